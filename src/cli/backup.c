// SPDX-License-Identifier: Apache-2.0
/* The backup commands. */
#include <config.h>

#include "cli/cli.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"

/* Start a request about one backup. */
static void backup_begin(struct cli *c, const char *op_name, const char *id)
{
	cli_begin(c, op_name);
	call_put_text(&c->call, "id", id);
}

/* Wait until the backup has finished, and report a failure. */
static int backup_wait(struct cli *c, const char *id)
{
	int status;

	backup_begin(c, "backup_status", id);
	status = cli_poll(c, "entries_done", "entries_total");
	if (!status && !cli_state_is(c, "complete")) {
		const char *reason = cli_field(cli_json(c), "error");

		status = cli_fail(
		    c, id, TALLY_EIO, *reason ? reason : "the backup failed");
	}
	return status;
}

/* The backup always starts asynchronously, so that progress can be shown. */
int cli_backup_new(struct cli *c)
{
	const char *async = call_get(&c->call, "async");
	bool waits = !async || strcmp(async, "false") == 0;
	int status;
	char *id;

	call_put_text(&c->call, "async", "true");
	if (c->given[CLI_TENANT])
		call_put_text(&c->call, "tenant", c->given[CLI_TENANT]);
	status = cli_send(c, NULL);
	if (status)
		return status;
	c->subject = id = tally_strdup(cli_field(cli_json(c), "id"));
	if (waits)
		status = backup_wait(c, id);
	if (!status && waits && c->given[CLI_JSON]) {
		backup_begin(c, "backup_show", id);
		status = cli_send(c, NULL);
	}
	if (!status && c->given[CLI_JSON])
		status = cli_print_response(c);
	else if (!status)
		(void)puts(id);
	c->subject = NULL;
	free(id);
	return status;
}

int cli_backup_verify(struct cli *c)
{
	int status = cli_send_with_progress(c);

	return status ? status : cli_print_response(c);
}

int cli_backup_drill(struct cli *c)
{
	int status;

	call_put_text(&c->call, "wait", "false");
	status = cli_send(c, NULL);
	if (status)
		return status;
	cli_begin(c, "backup_drill_status");
	status = cli_poll(c, "done", "total");
	if (status || cli_state_is(c, "done"))
		return status ? status : cli_print_response(c);
	return cli_fail(c, NULL, TALLY_EIO,
	    cli_state_is(c, "failed") ? cli_field(cli_json(c), "message")
				      : "the node restarted during the drill");
}

#define BACKUP_ROW "%-24s %-9s %-24s %10s %13s %-11s %-12s %-20s %-16.16s "

void cli_print_backups(const cJSON *json)
{
	const cJSON *b;

	cJSON_ArrayForEach(b, cJSON_GetObjectItem(json, "unreachable"))
	{
		(void)fprintf(stderr,
		    "tally: warning: the backups on %s are not listed, because "
		    "it is unreachable\n",
		    cJSON_IsString(b) ? b->valuestring : "");
	}
	(void)printf(BACKUP_ROW "label\n", "id", "state", "created", "entries",
	    "bytes", "type", "tenant", "location", "checksum");
	cJSON_ArrayForEach(b, cJSON_GetObjectItem(json, "backups"))
	{
		const char *type =
		    *cli_field(b, "parent") ? "incremental" : "full";
		const char *tenant = cli_field(b, "tenant");
		bool is_known = cJSON_HasObjectItem(b, "size");

		(void)printf(BACKUP_ROW, cli_field(b, "id"),
		    cli_field(b, "state"), cli_field(b, "created"),
		    cli_field(b, "entries"), cli_field(b, "size"),
		    is_known ? type : "",
		    *tenant || !is_known ? tenant : "(all)",
		    cli_field(b, "location"), cli_field(b, "data_hash"));
		cli_print_name(tally_bytes_str(cli_field(b, "label")));
		(void)putchar('\n');
	}
}

void cli_print_manifest(const cJSON *json)
{
	cJSON *summary = cJSON_Duplicate(json, true);

	cJSON_DeleteItemFromObject(summary, "counters");
	cJSON_DeleteItemFromObject(summary, "parts");
	cli_print_flat(summary);
	cJSON_Delete(summary);
}
