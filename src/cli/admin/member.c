// SPDX-License-Identifier: Apache-2.0
/* The cluster, member, leader, upgrade and rotate-secret commands. */
#include <config.h>

#include "cli/columns.h"

#include <string.h>

enum {
	MEMBER_DEADLINE_MS = 70000, /* allows for catch-up and commit */
	/* Retry periods while another change is in progress, and while there is
	 * no leader. */
	MEMBER_BUSY_MS = 30000,
	MEMBER_LEADER_MS = 10000,
};

const char *cli_leader(const cJSON *json)
{
	const char *id = json_get_str(json, "leader");

	return id && strcmp(id, "0") != 0 ? id : NULL;
}

void cli_print_members(const cJSON *json)
{
	const cJSON *m, *members = cJSON_GetObjectItem(json, "members");
	struct columns t;

	columns_begin(&t,
	    "  id|role|state|status|>lag_entries|>lag_ms|version|name|address");
	cJSON_ArrayForEach(m, members)
	{
		const char *id = cli_field(m, "id");

		columns_addf(&t, "%c %s",
		    strcmp(id, cli_field(json, "self")) == 0 ? '*' : ' ', id);
		columns_add_members(&t, m,
		    "role|state|status|lag_entries|lag_ms|version|name|"
		    "address");
	}
	columns_end(&t);
	if (cJSON_GetArraySize(members) == 0)
		(void)puts(
		    "  no members known yet: the node is starting or joining; see `tally health`");
}

void cli_print_cluster_state(const cJSON *json)
{
	(void)putchar('\n');
	cli_print_members(json);
	if (!cli_leader(json))
		(void)puts(
		    "\nThere is no leader, so nothing can be written. A majority of the voters must\n"
		    "be able to reach each other: start the unreachable ones, or repair the network.\n"
		    "If they are permanently lost, see `tally help recover`. A node whose log\n"
		    "reports a different cluster ID, as it does after a recovery elsewhere, needs\n"
		    "an empty data directory and --join.");
}

static void print_cluster(const cJSON *json)
{
	(void)printf("cluster_id          %s\n"
		     "leader              %s\n"
		     "term                %s\n"
		     "failures_tolerated  %s\n",
	    cli_field(json, "cluster_id"),
	    cli_leader(json) ? cli_leader(json) : "none",
	    cli_field(json, "term"), cli_field(json, "failures_tolerated"));
	cli_print_cluster_state(json);
}

static void print_upgrade(const cJSON *json)
{
	static const char names[] = "id|status|version|format_max|name";

	columns_print(cJSON_GetObjectItem(json, "members"), names, names);
	(void)printf("\nformat %s: %s\n", cli_field(json, "format"),
	    cli_field(json, "message"));
}

static void print_leader(const cJSON *json)
{
	const char *name = cli_field(json, "name");

	if (cli_leader(json))
		(void)printf("%s %s%s%s\n", cli_leader(json),
		    cli_field(json, "address"), *name ? " " : "", name);
	else
		(void)puts("none");
}

int cli_cluster(struct cli *c)
{
	if (!c->n_args)
		return cli_run_as(c, "cluster", 0, print_cluster);
	if (strcmp(c->args[0], "members") == 0)
		return cli_run_as(c, "cluster", 1, cli_print_members);
	if (strcmp(c->args[0], "leader") == 0)
		return cli_run_as(c, "leader_show", 1, print_leader);
	return cli_misuse(c, c->args[0], "expected members or leader");
}

int cli_upgrade(struct cli *c)
{
	if (!c->n_args)
		return cli_run_as(c, "upgrade_status", 0, print_upgrade);
	if (strcmp(c->args[0], "finalize") == 0)
		return cli_run_as(c, "upgrade_finalize", 1, NULL);
	return cli_misuse(c, c->args[0], "expected finalize");
}

/* Pause and return true if err means that nothing was done and time remains. */
static bool member_should_retry(struct cli *c, int err)
{
	tally_msec limit_ms =
	    err == TALLY_EBUSY ? MEMBER_BUSY_MS : MEMBER_LEADER_MS;

	if (err != TALLY_EBUSY && err != TALLY_ENOQUORUM && err != TALLY_EAGAIN)
		return false;
	if (c->given[CLI_TIMEOUT])
		limit_ms = (tally_msec)c->number[CLI_TIMEOUT] * MS_PER_S;
	return cli_wait_again(c, err, limit_ms);
}

int cli_member_change(struct cli *c)
{
	const struct tally_request settings = {
	    .deadline_ms = c->given[CLI_TIMEOUT] ? 0 : MEMBER_DEADLINE_MS,
	    .once = true};
	int err;

	cli_wait_begin(c);
	do
		err = cli_request(c, &settings);
	while (member_should_retry(c, err));
	return err ? cli_fail(c, c->subject, err, c->response.error.text)
		   : cli_print_response(c);
}

/* The request is not repeated, since each one would choose another secret. */
int cli_rotate_secret(struct cli *c)
{
	int status = cli_send(c, &(struct tally_request){.once = true});

	if (!status)
		status = cli_print_response(c);
	if (!status && !c->given[CLI_JSON])
		cli_print_list(cli_json(c), "missing", "missing: ");
	return status;
}
