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

#define BACKUP_ROW "%-28s %-9s %-24s %12s %14s "

void cli_print_backups(const cJSON *json)
{
	const cJSON *b;

	(void)printf(
	    BACKUP_ROW "label\n", "id", "state", "created", "entries", "bytes");
	cJSON_ArrayForEach(b, cJSON_GetObjectItem(json, "backups"))
	{
		(void)printf(BACKUP_ROW, cli_field(b, "id"),
		    cli_field(b, "state"), cli_field(b, "created"),
		    cli_field(b, "entries"), cli_field(b, "size"));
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
