// SPDX-License-Identifier: Apache-2.0
/* The `tally member` and `tally leader` commands. */
#include <config.h>

#include "cli/cli.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "wire/text.h"

enum {
	MEMBER_MS = 70000, /* allows for catch-up and commit */
	/* Retry periods while another change is in progress, and while there is
	 * no leader. */
	MEMBER_BUSY_MS = 30000,
	MEMBER_LEADER_MS = 10000,
	MEMBER_COLS = 8,
};

/* --- showing */

static void member_print_row(const cJSON *m, const char *self)
{
	static const char *const cols[MEMBER_COLS] = {"id", "role", "state",
	    "status", "lag_entries", "lag_ms", "version", "address"};
	const char *text[MEMBER_COLS];
	char bufs[MEMBER_COLS][32];

	for (size_t i = 0; i < MEMBER_COLS; i++)
		text[i] = cli_scalar(
		    cJSON_GetObjectItem(m, cols[i]), bufs[i], sizeof(bufs[i]));
	(void)printf("%c %-20s %-8s %-9s %-12s %11s %8s %-8s %s\n",
	    strcmp(text[0], self) == 0 ? '*' : ' ', text[0], text[1], text[2],
	    text[3], text[4], text[5], text[6], text[7]);
}

void cli_print_members(const struct cli *c, const cJSON *cluster)
{
	const char *self =
	    cJSON_GetStringValue(cJSON_GetObjectItem(cluster, "self"));
	const cJSON *member;

	(void)c;
	(void)printf("  %-20s %-8s %-9s %-12s %11s %8s %-8s %s\n", "id", "role",
	    "state", "status", "lag_entries", "lag_ms", "version", "address");
	cJSON_ArrayForEach(member, cJSON_GetObjectItem(cluster, "members"))
	{
		member_print_row(member, self ? self : "");
	}
	if (cJSON_GetArraySize(cJSON_GetObjectItem(cluster, "members")) == 0)
		(void)puts("  no members known yet: the node is starting or "
			   "joining; see `tally health`");
}

int cli_member_list(struct cli *c)
{
	return cli_show(c, "/db/api/v1/member", cli_print_members);
}

static void member_print_leader(const struct cli *c, const cJSON *json)
{
	const char *id =
	    cJSON_GetStringValue(cJSON_GetObjectItem(json, "leader"));
	const char *address =
	    cJSON_GetStringValue(cJSON_GetObjectItem(json, "address"));

	(void)c;
	if (!id || strcmp(id, "0") == 0)
		(void)puts("none");
	else
		(void)printf("%s %s\n", id, address ? address : "");
}

int cli_leader_show(struct cli *c)
{
	return cli_show(c, "/db/api/v1/leader", member_print_leader);
}

/* --- changing */

/* Wait and return true if err means that nothing was done and time remains. */
static bool member_is_later(struct cli *c, int err)
{
	tally_msec most_ms = MEMBER_BUSY_MS;

	if (err != TALLY_EBUSY && err != TALLY_ENOQUORUM && err != TALLY_EAGAIN)
		return false;
	if (err != TALLY_EBUSY)
		most_ms = MEMBER_LEADER_MS;
	if (c->number[CLI_TIMEOUT])
		most_ms = (tally_msec)c->number[CLI_TIMEOUT] * 1000;
	return cli_wait_again(c, err, most_ms);
}

static int member_post(
    struct cli *c, const char *what, const char *target, struct tally_buf *body)
{
	struct tally_request call = {.method = "POST",
	    .target = target,
	    .body = tally_buf_bytes(body),
	    .deadline_ms = c->given[CLI_TIMEOUT] ? 0 : MEMBER_MS,
	    .once = true};
	int err, status = CLI_DONE;
	cJSON *json;
	const char *text;

	cli_wait_begin(c);
	do
		err = cli_do(c, &call);
	while (err && member_is_later(c, err));
	if (err)
		return cli_fail(c, what, err, c->a.error.text);
	if (c->given[CLI_JSON])
		return cli_print_answer(c);
	json = cli_answer_json(c, &status);
	text = cJSON_GetStringValue(cJSON_GetObjectItem(json, "message"));
	if (text)
		(void)puts(text);
	cJSON_Delete(json);
	return status;
}

static int member_change(struct cli *c, const char *verb)
{
	struct tally_buf body;
	uint64_t id;
	int status;

	if (!cli_to_number(c->args[0], &id) || id == 0)
		return cli_misuse(
		    c, c->args[0], "the id of a member is a number");
	tally_buf_init(&body, 4096);
	tally_buf_printf(&body,
	    "{\"verb\":\"%s\",\"id\":\"%" PRIu64 "\",\"force\":%s", verb, id,
	    c->given[CLI_FORCE] ? "true" : "false");
	if (c->n_args > 1) {
		tally_buf_str(&body, ",");
		tally_json_member(
		    &body, "address", tally_bytes_str(c->args[1]));
	}
	tally_buf_str(&body, "}");
	status = body.err
		     ? cli_misuse(c, c->args[0], tally_err_text(body.err))
		     : member_post(c, c->args[0], "/db/api/v1/member", &body);
	tally_buf_fini(&body);
	return status;
}

int cli_member_add(struct cli *c)
{
	return member_change(c, "add");
}

int cli_member_promote(struct cli *c)
{
	return member_change(c, "promote");
}

int cli_member_demote(struct cli *c)
{
	return member_change(c, "demote");
}

int cli_member_remove(struct cli *c)
{
	return member_change(c, "remove");
}

int cli_leader_transfer(struct cli *c)
{
	struct tally_buf body;
	uint64_t id = 0;
	int status;

	if (c->n_args && !cli_to_number(c->args[0], &id))
		return cli_misuse(
		    c, c->args[0], "the id of a member is a number");
	tally_buf_init(&body, 100);
	tally_buf_printf(&body, "{\"transfer\":\"%" PRIu64 "\"}", id);
	status = member_post(c, NULL, "/db/api/v1/leader", &body);
	tally_buf_fini(&body);
	return status;
}
