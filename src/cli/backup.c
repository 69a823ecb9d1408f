// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "cli/cli.h"

#include <poll.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "wire/text.h"

enum {
	BACKUP_TARGET_MAX = 4096,
	BACKUP_QUIET_MS = 2000,  /* progress is shown after this */
	BACKUP_VERIFY_S = 86400, /* reads every byte: only --timeout ends it */
};

static const char *backup_text(const cJSON *json, const char *name)
{
	const char *text =
	    cJSON_GetStringValue(cJSON_GetObjectItem(json, name));

	return text ? text : "";
}

/* A route of one backup: "backups/ID" and suffix. */
static int backup_call(struct cli *c, const char *method, const char *id,
    const char *suffix, unsigned deadline_ms)
{
	struct tally_buf target;
	int status;

	if (!*id || strpbrk(id, "/?#%"))
		return cli_misuse(c, id, "this is no id of a backup");
	tally_buf_init(&target, BACKUP_TARGET_MAX);
	tally_buf_printf(&target, "/db/api/v1/backups/%s%s", id, suffix);
	tally_buf_u8(&target, 0);
	if (target.err)
		status = cli_misuse(c, NULL, "the id is too long");
	else
		status = cli_call(c, id,
		    &(struct tally_request){
			.method = method,
			.target = (const char *)target.p,
			.is_read = *method == 'G',
			.deadline_ms = deadline_ms,
		    });
	tally_buf_fini(&target);
	return status;
}

/* Start one; its id is appended to id. */
static int backup_begin(struct cli *c, struct tally_buf *id)
{
	struct tally_buf body;
	int status;
	cJSON *json;

	tally_buf_init(&body, BACKUP_TARGET_MAX);
	tally_buf_u8(&body, '{');
	tally_json_member(&body, "label", tally_bytes_str(c->args[0]));
	tally_buf_str(&body, ",\"async\":true}");
	if (body.err)
		status = cli_misuse(c, NULL, "the label is too long");
	else
		status = cli_call(c, c->args[0],
		    &(struct tally_request){
			.method = "POST",
			.target = c->given[CLI_LOCAL]
				      ? "/db/api/v1/backups?consistency=local"
				      : "/db/api/v1/backups",
			.body = tally_buf_bytes(&body),
		    });
	tally_buf_fini(&body);
	if (status != CLI_DONE)
		return status;
	json = cli_answer_json(c, &status);
	if (json)
		tally_buf_str(id, backup_text(json, "id"));
	cJSON_Delete(json);
	tally_buf_u8(id, 0);
	return status;
}

static void backup_show_progress(const char *id, const cJSON *json)
{
	char done[32], total[32], percent[32];

	(void)fprintf(stderr, "\r%s: %s of %s entries, %s %%\033[K", id,
	    cli_scalar(
		cJSON_GetObjectItem(json, "entries_done"), done, sizeof(done)),
	    cli_scalar(cJSON_GetObjectItem(json, "entries_total"), total,
		sizeof(total)),
	    cli_scalar(cJSON_GetObjectItem(json, "percent"), percent,
		sizeof(percent)));
}

/* Ask once how far it is; *out_running says whether to ask again. */
static int backup_poll(
    struct cli *c, const char *id, bool show, bool *out_running)
{
	int status = backup_call(c, "GET", id, "/status", 0);
	const char *state;
	cJSON *json;

	*out_running = false;
	if (status != CLI_DONE)
		return status;
	json = cli_answer_json(c, &status);
	if (!json)
		return status;
	state = backup_text(json, "state");
	*out_running = strcmp(state, "running") == 0;
	if (*out_running && show)
		backup_show_progress(id, json);
	else if (!*out_running && strcmp(state, "complete") != 0)
		status = cli_fail(c, id, TALLY_EIO,
		    *backup_text(json, "error") ? backup_text(json, "error")
						: "the backup failed");
	cJSON_Delete(json);
	return status;
}

static int backup_follow(struct cli *c, const char *id)
{
	tally_msec begin = tally_clock_mono_ms();
	bool tty = isatty(STDERR_FILENO), shown = false, running = true;
	int status, pause_ms = 10;

	for (;;) {
		bool show =
		    tty && tally_clock_mono_ms() - begin >= BACKUP_QUIET_MS;

		status = backup_poll(c, id, show, &running);
		shown |= show && running;
		if (status != CLI_DONE || !running)
			break;
		(void)poll(NULL, 0, pause_ms);
		if (pause_ms < 500)
			pause_ms *= 2;
	}
	if (shown)
		(void)fputs("\r\033[K", stderr);
	return status;
}

int cli_backup_new(struct cli *c)
{
	struct tally_buf id;
	int status;

	tally_buf_init(&id, BACKUP_TARGET_MAX);
	status = backup_begin(c, &id);
	if (status == CLI_DONE)
		status = backup_follow(c, (const char *)id.p);
	if (status == CLI_DONE && c->given[CLI_JSON]) {
		status = backup_call(c, "GET", (const char *)id.p, "", 0);
		if (status == CLI_DONE)
			(void)cli_print_answer(c);
	} else if (status == CLI_DONE) {
		(void)puts((const char *)id.p);
	}
	tally_buf_fini(&id);
	return status;
}

static void backup_print_row(const cJSON *backup)
{
	char entries[32], size[32];

	(void)printf("%-28s %-9s %-24s %12s %14s ", backup_text(backup, "id"),
	    backup_text(backup, "state"), backup_text(backup, "created"),
	    cli_scalar(cJSON_GetObjectItem(backup, "entries"), entries,
		sizeof(entries)),
	    cli_scalar(
		cJSON_GetObjectItem(backup, "size"), size, sizeof(size)));
	cli_print_name(tally_bytes_str(backup_text(backup, "label")));
	(void)putchar('\n');
}

static void backup_print_all(const struct cli *c, const cJSON *json)
{
	const cJSON *backup;

	(void)c;
	(void)printf("%-28s %-9s %-24s %12s %14s %s\n", "id", "state",
	    "created", "entries", "bytes", "label");
	cJSON_ArrayForEach(backup, cJSON_GetObjectItem(json, "backups"))
	{
		backup_print_row(backup);
	}
}

int cli_backup_list(struct cli *c)
{
	return cli_show(c, "/db/api/v1/backups", backup_print_all);
}

int cli_backup_show(struct cli *c)
{
	int status = backup_call(c, "GET", c->args[0], "", 0);
	cJSON *json;

	if (status != CLI_DONE)
		return status;
	if (c->given[CLI_JSON])
		return cli_print_answer(c);
	json = cli_answer_json(c, &status);
	if (!json)
		return status;
	/* for programs only: --json has them */
	cJSON_DeleteItemFromObject(json, "counters");
	cJSON_DeleteItemFromObject(json, "parts");
	cli_print_flat(json);
	cJSON_Delete(json);
	return CLI_DONE;
}

int cli_backup_verify(struct cli *c)
{
	unsigned deadline_ms =
	    c->given[CLI_TIMEOUT] ? 0 : BACKUP_VERIFY_S * 1000u;
	int status = backup_call(c, "GET", c->args[0], "/verify", deadline_ms);

	if (status != CLI_DONE)
		return status;
	if (c->given[CLI_JSON])
		return cli_print_answer(c);
	(void)puts("ok");
	return CLI_DONE;
}

int cli_backup_delete(struct cli *c)
{
	return backup_call(c, "DELETE", c->args[0], "", 0);
}
