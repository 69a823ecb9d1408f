// SPDX-License-Identifier: Apache-2.0
/* The backup commands. */
#include <config.h>

#include "cli/cli.h"

#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/mem.h"

enum {
	BACKUP_QUIET_MS = 2000, /* progress is shown after this time */
	BACKUP_POLL_MS = 10,
	BACKUP_POLL_MAX_MS = 500,
};

static int backup_get(struct cli *c, const char *op_name, const char *id)
{
	cli_begin(c, op_name);
	call_put_text(&c->call, "id", id);
	return cli_send(c, NULL);
}

static bool backup_state_is(struct cli *c, const char *state)
{
	return strcmp(cli_field(cli_json(c), "state"), state) == 0;
}

/* Poll until the backup has finished, showing progress on a terminal. */
static int backup_wait(struct cli *c, const char *id)
{
	tally_msec show_at = tally_clock_mono_ms() + BACKUP_QUIET_MS;
	int status, pause_ms = BACKUP_POLL_MS;
	bool is_shown = false;

	while (!(status = backup_get(c, "backup_status", id)) &&
	       backup_state_is(c, "running")) {
		const cJSON *json = cli_json(c);

		is_shown =
		    isatty(STDERR_FILENO) && tally_clock_mono_ms() >= show_at;
		if (is_shown)
			(void)fprintf(stderr,
			    "\r%s: %s of %s entries, %s %%\033[K", id,
			    cli_field(json, "entries_done"),
			    cli_field(json, "entries_total"),
			    cli_field(json, "percent"));
		(void)poll(NULL, 0, pause_ms);
		if (pause_ms < BACKUP_POLL_MAX_MS)
			pause_ms *= 2;
	}
	if (is_shown)
		(void)fputs("\r\033[K", stderr);
	if (!status && !backup_state_is(c, "complete")) {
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
	if (!status && waits && c->given[CLI_JSON])
		status = backup_get(c, "backup_show", id);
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
