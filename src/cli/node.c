// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "cli/cli.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "wire/text.h"

enum { NODE_BODY_MAX = 8192, CLEAR_MS = 3600000 };

static bool node_has_leader(const cJSON *json)
{
	const char *id =
	    cJSON_GetStringValue(cJSON_GetObjectItem(json, "leader"));

	return id && strcmp(id, "0") != 0;
}

/* A copy for people: no leader is "none". */
static cJSON *node_for_people(const cJSON *json)
{
	cJSON *copy = cJSON_Duplicate(json, true);

	if (cJSON_HasObjectItem(copy, "leader") && !node_has_leader(copy))
		(void)cJSON_ReplaceItemInObject(
		    copy, "leader", cJSON_CreateString("none"));
	return copy;
}

static void print_all(const struct cli *c, const cJSON *json)
{
	cJSON *copy = node_for_people(json);

	(void)c;
	cli_print_flat(copy);
	cJSON_Delete(copy);
}

static void print_no_leader(const cJSON *cluster)
{
	if (!node_has_leader(cluster))
		(void)puts(
		    "\nThere is no leader, so nothing can be written: more "
		    "than half of the voters\nmust reach each other. Start "
		    "those that are unreachable, or mend the network.\nIf "
		    "they are lost for good, see `tally help recover`. A node "
		    "whose log says that\nanother one belongs to another "
		    "cluster, as after a recover there, needs a new data\n"
		    "directory and --join.");
}

/* What it knows of itself, then of the others. */
int cli_status_cmd(struct cli *c)
{
	int status = cli_show(c, "/status", print_all);
	const struct tally_request call = {.method = "GET",
	    .target = "/cluster",
	    .is_read = true,
	    .once = true};
	cJSON *json;

	if (status != CLI_DONE || c->given[CLI_JSON])
		return status;
	if (tally_do(c->t, &call, &c->a))
		return status; /* it is joining: there is no cluster yet */
	json = cli_answer_json(c, &status);
	if (json) {
		(void)putchar('\n');
		cli_print_members(c, json);
		print_no_leader(json);
	}
	cJSON_Delete(json);
	return status;
}

int cli_ping(struct cli *c)
{
	tally_nsec begin = tally_clock_mono_ns(), took;
	int status = cli_show(c, "/db/api/v1/ping", print_all);

	took = tally_clock_mono_ns() - begin;
	if (status == CLI_DONE && !c->given[CLI_JSON])
		(void)printf("answered in %.3f ms\n", (double)took / 1e6);
	return status;
}

int cli_health(struct cli *c)
{
	int status = cli_call(c, NULL,
	    &(struct tally_request){
		.method = "GET",
		.target = "/readyz",
		.once = true,
	    });

	/* A node that is not ready says so by any 5xx. */
	if (status == CLI_REFUSED && c->a.status >= 500)
		status = CLI_UNREACHED;
	if (status != CLI_DONE)
		return status;
	if (c->given[CLI_JSON])
		return cli_print_answer(c);
	(void)puts("ready");
	return CLI_DONE;
}

/* What the answer calls them, and people. */
static const char *const limit_names[][2] = {{"bytes_on_disk", "bytes"},
    {"entries", "entries"}, {"bytes_in_memory", "cache"},
    {"events_emitted", "events"}, {"subscribers", "subscribers"},
    {"rate_per_second_data_limit", "rate"},
    {"rate_per_second_event_limit", "event-rate"}};
enum { LIMITS = sizeof(limit_names) / sizeof(limit_names[0]) };

void cli_print_limits(const struct cli *c, const cJSON *json)
{
	const cJSON *used = cJSON_GetObjectItem(json, "usage");
	const cJSON *most = cJSON_GetObjectItem(json, "max_limits");

	(void)c;
	(void)printf("%-12s %16s %16s\n", "", "used", "limit");
	for (size_t i = 0; i < LIMITS; i++) {
		const cJSON *now = cJSON_GetObjectItem(used, limit_names[i][0]);
		const cJSON *max = cJSON_GetObjectItem(most, limit_names[i][0]);
		char a[32], b[32];

		(void)printf("%-12s %16s %16s\n", limit_names[i][1],
		    now ? cli_scalar(now, a, sizeof(a)) : "-",
		    cJSON_GetNumberValue(max) > 0
			? cli_scalar(max, b, sizeof(b))
			: "none");
	}
}

/* NAME=NUMBER as a member of "limits". */
static bool limits_put(struct tally_buf *b, const char *arg)
{
	size_t len = strcspn(arg, "=");
	uint64_t n;

	for (size_t i = 0; i < LIMITS; i++) {
		const char *name = limit_names[i][1];

		if (strlen(name) != len || strncmp(arg, name, len) != 0 ||
		    !arg[len] || !cli_to_number(arg + len + 1, &n))
			continue;
		tally_buf_printf(b, "%s\"%s\":%" PRIu64,
		    b->p[b->len - 1] == '{' ? "" : ",", limit_names[i][0], n);
		return true;
	}
	return false;
}

static int limits_set(struct cli *c)
{
	const char *tenant = c->given[CLI_TENANT];
	struct tally_buf b;
	int status;

	tally_buf_init(&b, NODE_BODY_MAX);
	tally_buf_str(&b, "{");
	tally_json_member(
	    &b, "tenant", tally_bytes_str(tenant ? tenant : "default"));
	tally_buf_str(&b, ",\"limits\":{");
	for (unsigned i = 0; i < c->n_args; i++)
		if (!limits_put(&b, c->args[i])) {
			tally_buf_fini(&b);
			return cli_misuse(c, c->args[i],
			    "it must be NAME=NUMBER, with a name that `tally "
			    "limits` shows");
		}
	tally_buf_str(&b, "}}");
	status = cli_call(c, tenant,
	    &(struct tally_request){.method = "POST",
		.target = "/db/api/v1/admin/limits/set",
		.body = tally_buf_bytes(&b)});
	tally_buf_fini(&b);
	return status;
}

int cli_limits(struct cli *c)
{
	return c->n_args ? limits_set(c)
			 : cli_show(c, "/db/api/v1/limits", cli_print_limits);
}

int cli_clear(struct cli *c)
{
	struct tally_buf b;
	int status;

	if (!c->given[CLI_YES])
		return cli_misuse(c, c->args[0],
		    "all that this tenant has would be gone for good: --yes "
		    "does it");
	tally_buf_init(&b, NODE_BODY_MAX);
	tally_buf_str(&b, "{");
	tally_json_member(&b, "tenant", tally_bytes_str(c->args[0]));
	tally_buf_str(&b, "}");
	status = cli_call(c, c->args[0],
	    &(struct tally_request){.method = "POST",
		.target = "/db/api/v1/admin/tenant/clear",
		.deadline_ms = c->given[CLI_TIMEOUT] ? 0 : CLEAR_MS,
		.body = tally_buf_bytes(&b)});
	tally_buf_fini(&b);
	return status == CLI_DONE ? cli_print_answer(c) : status;
}

/* {"name":{"value":...,"source":...},...}, also nested */
static int print_fields(const cJSON *json, const char *name, int width)
{
	const cJSON *item, *value = cJSON_GetObjectItem(json, "value");
	const cJSON *source = cJSON_GetObjectItem(json, "source");
	int longest = (int)strlen(name);

	if (value && cJSON_IsString(source)) {
		char *text = cJSON_IsString(value)
				 ? NULL
				 : cJSON_PrintUnformatted(value);

		if (width)
			(void)printf("%-*s  %s  (%s)\n", width, name,
			    text ? text : value->valuestring,
			    source->valuestring);
		cJSON_free(text);
		return longest;
	}
	longest = 0;
	cJSON_ArrayForEach(item, json)
	{
		char sub[200];
		int n;

		(void)snprintf(sub, sizeof(sub), "%.150s%s%.40s", name,
		    *name ? "." : "", item->string ? item->string : "");
		n = print_fields(item, sub, width);
		longest = n > longest ? n : longest;
	}
	return longest;
}

static void print_config(const struct cli *c, const cJSON *json)
{
	int width = print_fields(json, "", 0);

	(void)c;
	(void)print_fields(json, "", width ? width : 1);
}

int cli_config(struct cli *c)
{
	struct tally_buf b;
	int status;

	if (c->n_args == 0)
		return cli_show(c, "/db/api/v1/config", print_config);
	if (c->n_args != 2)
		return cli_usage(c);
	tally_buf_init(&b, NODE_BODY_MAX);
	tally_buf_str(&b, "{");
	tally_json_member(&b, "name", tally_bytes_str(c->args[0]));
	tally_buf_str(&b, ",");
	tally_json_member(&b, "value", tally_bytes_str(c->args[1]));
	tally_buf_str(&b, "}");
	status = cli_call(c, c->args[0],
	    &(struct tally_request){.method = "POST",
		.target = "/db/api/v1/admin/config",
		.body = tally_buf_bytes(&b)});
	tally_buf_fini(&b);
	return status;
}

static void print_names(const cJSON *json, const char *list, const char *what)
{
	const cJSON *item;

	cJSON_ArrayForEach(item, cJSON_GetObjectItem(json, list))
	{
		if (cJSON_IsString(item))
			(void)printf("%s  %s\n", what, item->valuestring);
	}
}

int cli_reload(struct cli *c)
{
	cJSON *json;
	int status = cli_call(c, NULL,
	    &(struct tally_request){
		.method = "POST", .target = "/db/api/v1/admin/reload"});

	if (status != CLI_DONE)
		return status;
	if (c->given[CLI_JSON])
		return cli_print_answer(c);
	json = cli_answer_json(c, &status);
	print_names(json, "changed", "changed        ");
	print_names(json, "needs_restart", "needs a restart");
	cJSON_Delete(json);
	return status;
}

static void print_cluster(const struct cli *c, const cJSON *json)
{
	static const char *const heads[] = {
	    "cluster_id", "leader", "term", "failures_tolerated"};
	cJSON *copy = node_for_people(json);
	char buf[32];

	for (size_t i = 0; i < sizeof(heads) / sizeof(heads[0]); i++)
		(void)printf("%-18s  %s\n", heads[i],
		    cli_scalar(
			cJSON_GetObjectItem(copy, heads[i]), buf, sizeof(buf)));
	cJSON_Delete(copy);
	(void)putchar('\n');
	cli_print_members(c, json);
	print_no_leader(json);
}

int cli_cluster(struct cli *c)
{
	return cli_show(c, "/cluster", print_cluster);
}
