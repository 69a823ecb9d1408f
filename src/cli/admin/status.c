// SPDX-License-Identifier: Apache-2.0
/* `tally status`: the daemon's verdict and a summary of the node. */
#include <config.h>

#include "cli/cli.h"

#include <stdlib.h>
#include <string.h>

#include "base/duration.h"
#include "wire/api/units.h"

enum { LABEL_COLUMNS = 10, LINE_COLUMNS = 79 };

/* Print a label, and the words of first and rest filled into lines. A command
 * in backquotes stays on one line, so that it can be copied. */
static void print_filled(const char *label, const char *first, const char *rest)
{
	int column = printf("%-*s%s", LABEL_COLUMNS, label, first);

	for (rest += strspn(rest, " "); *rest; rest += strspn(rest, " ")) {
		const size_t quoted =
		    *rest == '`' ? 1 + strcspn(rest + 1, "`") : 0;
		const int len = (int)(quoted + strcspn(rest + quoted, " "));

		if (column + 1 + len > LINE_COLUMNS)
			column = printf("\n%*s", LABEL_COLUMNS, "") - 1;
		else if (column > LABEL_COLUMNS)
			column += printf(" ");
		column += printf("%.*s", len, rest);
		rest += len;
	}
	(void)putchar('\n');
}

/* Report whether a and b are the same alarm about a location. Every member
 * raises it when a bucket fails, with the details of its own last request. */
static bool is_same_failure(const cJSON *a, const cJSON *b)
{
	const char *kind = cli_field(a, "kind");

	return cli_field_is(b, "kind", kind) &&
	       op_choice("archive|backup_failed|backup_location|bucket",
		   tally_bytes_str(kind)) >= 0;
}

static bool repeats_earlier(const cJSON *reasons, const cJSON *reason)
{
	for (const cJSON *r = reasons->child; r != reason; r = r->next)
		if (is_same_failure(r, reason))
			return true;
	return false;
}

/* Name the members of the later reasons that repeat this one. */
static void print_repeats(const cJSON *reason)
{
	struct tally_buf text = tally_buf(SIZE_MAX);

	for (const cJSON *r = reason->next; r; r = r->next)
		if (is_same_failure(r, reason))
			tally_buf_printf(&text, "%s%s", text.len ? ", " : "",
			    cli_field(r, "name"));
	if (!text.len)
		return;
	tally_buf_str(&text, "; `tally doctor` shows each message");
	tally_buf_u8(&text, 0);
	if (!text.err)
		print_filled("", "Also on", (const char *)text.p);
	tally_buf_fini(&text);
}

static void print_reasons(const struct cli *c, const cJSON *json)
{
	const cJSON *r, *reasons = cJSON_GetObjectItem(json, "reasons");

	cJSON_ArrayForEach(r, reasons)
	{
		const char *name = cli_field(r, "name");
		char subject[128], *action;

		if (repeats_earlier(reasons, r))
			continue;
		(void)snprintf(subject, sizeof(subject),
		    "%s%s%s:", cli_field(r, "kind"), *name ? " on " : "", name);
		(void)putchar('\n');
		print_filled(
		    cli_field(r, "severity"), subject, cli_field(r, "message"));
		print_repeats(r);
		action = cli_complete_advice(c, cli_field(r, "action"));
		print_filled("", "Next step:", action);
		free(action);
	}
}

static void print_blobs(const cJSON *json)
{
	const cJSON *blobs = cJSON_GetObjectItem(json, "blobs");

	if (cli_field_is(blobs, "backend", "s3"))
		(void)printf("blobs     %s in S3, %s on this node\n",
		    units_bytes(cli_number(blobs, "total_bytes")).text,
		    units_bytes(cli_number(blobs, "bytes")).text);
	else
		(void)printf("blobs     %s\n",
		    units_bytes(cli_number(blobs, "bytes")).text);
}

static void print_history(const cJSON *history)
{
	const double oldest_s = cli_number(history, "oldest_s");
	char oldest[32];

	if (cli_number(history, "max_bytes") < 1) {
		(void)puts("history   off");
		return;
	}
	tally_clock_rfc3339((int64_t)oldest_s * NS_PER_S, oldest);
	(void)printf("history   %s of %s",
	    units_bytes(cli_number(history, "bytes")).text,
	    units_bytes(cli_number(history, "max_bytes")).text);
	if (oldest_s > 0)
		(void)printf(", oldest change %.19sZ", oldest);
	(void)putchar('\n');
	cli_print_history_shortfall(history, "          ");
}

static void print_backup(const cJSON *json)
{
	const char *id = json_get_str(json, "last_backup");

	if (!id) /* the node is starting */
		(void)puts("backup    unknown");
	else if (!*id)
		(void)puts("backup    none");
	else
		(void)printf("backup    %s, %s ago\n", id,
		    tally_duration_format(cli_number(json, "last_backup_age_s"))
			.text);
}

static void print_figures(const cJSON *json)
{
	const cJSON *store = cJSON_GetObjectItem(json, "store");
	const cJSON *disk = cJSON_GetObjectItem(json, "disk");
	const double tolerated = cli_number(json, "failures_tolerated");
	const char *leader = cli_field(json, "leader_name");

	if (!cli_leader(json))
		leader = "none";
	else if (!*leader)
		leader = cli_leader(json);
	(void)printf("leader    %s\n", leader);
	(void)printf(
	    "cluster   %s of %s voters healthy, tolerates %.0f failure%s, lag up to %s\n",
	    cli_field(json, "healthy_voters"), cli_field(json, "voters"),
	    tolerated, tolerated == 1 ? "" : "s",
	    units_ms(cli_number(json, "max_lag_ms")).text);
	(void)printf("store     %s %s, %s of %s, revision %s\n",
	    units_count(cli_number(store, "entries")).text,
	    cli_number(store, "entries") == 1 ? "entry" : "entries",
	    units_bytes(cli_number(store, "bytes")).text,
	    units_bytes(cli_number(store, "max_bytes")).text,
	    cJSON_HasObjectItem(json, "revision")
		? units_count(cli_number(json, "revision")).text
		: "unknown");
	print_blobs(json);
	print_history(cJSON_GetObjectItem(json, "history"));
	(void)printf("disk      %s free, %.0f%% used\n",
	    units_bytes(cli_number(disk, "free_bytes")).text,
	    cli_number(disk, "used_percent"));
	print_backup(json);
}

static void print_summary(const struct cli *c, const cJSON *json)
{
	const char *name = cli_field(json, "name");

	(void)printf("status    %s\n", cli_field(json, "verdict"));
	(void)printf("node      %s, %s, up %s, version %s\n",
	    *name ? name : cli_field(json, "node_id"), cli_field(json, "role"),
	    tally_duration_format(cli_number(json, "uptime_s")).text,
	    cli_field(json, "version"));
	/* A node that is still joining has no store to show. */
	if (cJSON_HasObjectItem(json, "store"))
		print_figures(json);
	print_reasons(c, json);
}

/* Print the first line of a monitoring plug-in, without its end. */
static int print_check(enum cli_nagios state, const char *text)
{
	static const char *const names[] = {
	    "OK", "WARNING", "CRITICAL", "UNKNOWN"};

	(void)printf("TALLY %s - %s", names[state], text);
	return (int)state;
}

static int check_verdict(const cJSON *json)
{
	const char *verdict = cli_field(json, "verdict"), *separator = ": ";
	/* These are in the order of enum cli_nagios. */
	int state =
	    op_choice("healthy|degraded|unavailable", tally_bytes_str(verdict));
	const cJSON *r;

	if (state < 0)
		return print_check(NAGIOS_UNKNOWN,
		    "an API key of one tenant or prefix receives no verdict");
	(void)print_check((enum cli_nagios)state, verdict);
	cJSON_ArrayForEach(r, cJSON_GetObjectItem(json, "reasons"))
	{
		const char *name = cli_field(r, "name");

		(void)printf("%s%s%s%s", separator, cli_field(r, "kind"),
		    *name ? " on " : "", name);
		separator = ", ";
	}
	return state;
}

static int check(struct cli *c)
{
	int state, err;

	if (c->given[CLI_JSON] || c->given[CLI_LONG])
		return cli_misuse(
		    c, "--check", "cannot be combined with --json or --long");
	err = cli_request(c, NULL);
	if (!err)
		state = check_verdict(cli_json(c));
	else
		state =
		    print_check(cli_nagios_status(err, c->response.error.text),
			c->response.error.text);
	(void)putchar('\n');
	return state;
}

int cli_node_status(struct cli *c)
{
	int status;

	if (c->given[CLI_NAGIOS])
		return check(c);
	status = cli_send(c, NULL);
	if (status)
		return status;
	/* A tenant's API key receives only a few fields, and no verdict. */
	if (!c->given[CLI_JSON] && !c->given[CLI_LONG] &&
	    cJSON_HasObjectItem(cli_json(c), "verdict")) {
		print_summary(c, cli_json(c));
		return CLI_DONE;
	}
	status = cli_print_response(c);
	if (status || c->given[CLI_JSON])
		return status;
	/* A node that is still joining has no cluster to show. */
	cli_begin(c, "cluster");
	if (cli_request(c, &(struct tally_request){.once = true}) == 0)
		cli_print_cluster_state(cli_json(c));
	return CLI_DONE;
}
