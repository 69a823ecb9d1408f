// SPDX-License-Identifier: Apache-2.0
/* `tally revert`, and `tally restore` without --data-dir. */
#include <config.h>

#include "cli/restore.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "backup/pack.h"
#include "base/mem.h"

enum { PIECE_BYTES = 1 << 20 };

static void print_path(const cJSON *change)
{
	const char *tenant =
	    cJSON_GetStringValue(cJSON_GetObjectItem(change, "tenant"));
	struct tally_buf key;

	tally_buf_init(&key, TALLY_PATH_MAX + 1);
	if (cli_json_member(change, "key", &key) && key.len &&
	    strcmp(cli_field(change, "type"),
		tally_kind_name(TALLY_KIND_DIR)) == 0)
		tally_buf_u8(&key, '/');
	if (tenant && strcmp(tenant, "default") != 0)
		(void)printf("%s:", tenant);
	if (*cli_field(change, "space"))
		(void)printf("%s/", cli_field(change, "space"));
	cli_print_name(tally_buf_bytes(&key));
	tally_buf_fini(&key);
}

static bool is_nonzero(const cJSON *json, const char *name)
{
	return cJSON_GetNumberValue(cJSON_GetObjectItem(json, name)) > 0;
}

static void print_entries(const cJSON *json)
{
	const cJSON *item;

	cJSON_ArrayForEach(item, cJSON_GetObjectItem(json, "changes"))
	{
		(void)printf("%-6s  ", cli_field(item, "op"));
		print_path(item);
		(void)putchar('\n');
	}
	cJSON_ArrayForEach(item, cJSON_GetObjectItem(json, "conflicts"))
	{
		(void)fputs(is_nonzero(json, "skipped") ? "skipped conflict  "
							: "conflict  ",
		    stdout);
		print_path(item);
		(void)printf(" %s\n", cli_field(item, "message"));
	}
	if (cJSON_IsTrue(cJSON_GetObjectItem(json, "truncated")))
		(void)puts("(further entries are not listed)");
	cJSON_ArrayForEach(item, cJSON_GetObjectItem(json, "gaps"))
	{
		(void)fputs("not covered: ", stdout);
		print_path(item);
		(void)puts(", whose history was purged or is excluded");
	}
}

static void print_option(const struct cli *c, char letter, enum cli_opt_id id)
{
	const char *value = c->given[id];
	bool is_plain = true;

	if (!value)
		return;
	for (const char *p = value; *p; p++)
		is_plain &= isalnum((unsigned char)*p) || strchr("/.,:_-", *p);
	(void)printf(" -%c %s", letter, is_plain ? "" : "'");
	for (; *value; value++)
		(void)printf(*value == '\'' ? "'\\'%c" : "%c", *value);
	(void)fputs(is_plain ? "" : "'", stdout);
}

static void print_connection(const struct cli *c)
{
	print_option(c, 's', CLI_SOCKET);
	print_option(c, 'u', CLI_URL);
	print_option(c, 'k', CLI_KEY);
}

/* Add the options without which the command would reach another cluster or
 * tenant, and undo its revision of that number. */
static void print_undo(const struct cli *c, const char *command)
{
	const char *nested_end = strstr(command, ")\"");
	const int len = nested_end ? (int)(nested_end - command) : 0;

	(void)printf("to undo this: %.*s", len, command);
	if (nested_end)
		print_connection(c);
	(void)fputs(command + len, stdout);
	if (getenv("TALLY_TENANT") && !strstr(command, " -t "))
		print_option(c, 't', CLI_TENANT);
	print_connection(c);
	(void)putchar('\n');
}

static void print_result(
    const struct cli *c, const cJSON *json, const char *source)
{
	const bool is_preview =
	    cJSON_IsTrue(cJSON_GetObjectItem(json, "dry_run"));

	if (*cli_field(json, "since_revision"))
		(void)printf("changes after revision %s\n",
		    cli_field(json, "since_revision"));
	if (*cli_field(json, "until_revision"))
		(void)printf("changes up to revision %s\n",
		    cli_field(json, "until_revision"));
	print_entries(json);
	if (*cli_field(json, "refusal"))
		return;
	if (*cli_field(json, "source"))
		(void)printf("%s %s", is_preview ? "would restore" : "restored",
		    source ? source : cli_field(json, "source"));
	else
		(void)fputs(is_preview ? "would revert" : "reverted", stdout);
	(void)printf(": %s added, %s changed, %s removed\n",
	    cli_field(json, "added"), cli_field(json, "changed"),
	    cli_field(json, "removed"));
	if (is_nonzero(json, "skipped"))
		(void)printf("not restored: %s entries that have a conflict\n",
		    cli_field(json, "skipped"));
	if (is_nonzero(json, "expired"))
		(void)printf("not restored: %s entries that have expired\n",
		    cli_field(json, "expired"));
	if (is_nonzero(json, "api_keys_not_restored"))
		(void)printf("not restored: %s API keys that are revoked or "
			     "unknown in this cluster\n",
		    cli_field(json, "api_keys_not_restored"));
	if (*cli_field(json, "undo"))
		print_undo(c, cli_field(json, "undo"));
}

/* Print the last response. A preview fails if the real command would, or if it
 * stands in for a confirmation. */
static int conclude(struct cli *c, const char *source, bool lacks_confirmation)
{
	const cJSON *json = cli_json(c);
	int status = c->given[CLI_JSON] ? cli_print_response(c) : CLI_DONE;

	if (!c->given[CLI_JSON])
		print_result(c, json, source);
	(void)fflush(stdout);
	if (!status && *cli_field(json, "refusal"))
		return cli_fail(c, c->cmd->name, TALLY_ECOMPARE,
		    cli_field(json, "refusal"));
	if (status || !lacks_confirmation)
		return status;
	(void)cli_fail(c, c->cmd->name, TALLY_EINVAL,
	    "this was a preview, and nothing has changed; add --yes to "
	    "confirm");
	return CLI_USAGE;
}

/* The error names only the first conflict, so list them all. */
static void list_conflicts(struct cli *c)
{
	const cJSON *item;

	call_put_text(&c->call, "dry_run", "true");
	if (c->given[CLI_JSON] || cli_request(c, NULL))
		return;
	cJSON_ArrayForEach(item, cJSON_GetObjectItem(cli_json(c), "conflicts"))
	{
		(void)fputs("conflict  ", stdout);
		print_path(item);
		(void)printf(" %s\n", cli_field(item, "message"));
	}
}

static bool is_true(const struct cli *c, const char *name)
{
	const char *value = call_get(&c->call, name);

	return value && strcmp(value, "true") == 0;
}

/* Send c->call. source overrides the name in the result. */
static int send_undo(struct cli *c, const char *source)
{
	const bool is_confirmed = is_true(c, "yes") || is_true(c, "dry_run");
	const bool is_restore = c->call.op == op_find("restore");
	int status;

	c->subject = c->cmd->name;
	if (!is_confirmed)
		call_put_text(&c->call, "dry_run", "true");
	status = is_restore ? cli_send_with_progress(c) : cli_send(c, NULL);
	if (status == CLI_REFUSED && !source &&
	    strstr(c->response.error.text, " conflicts, "))
		list_conflicts(c);
	return status ? status : conclude(c, source, !is_confirmed);
}

int cli_revert(struct cli *c)
{
	static const char *const filters[] = {
	    "revisions", "path", "since", "until", "author"};

	for (size_t i = 0; i < sizeof(filters) / sizeof(*filters); i++)
		if (call_get(&c->call, filters[i]))
			return send_undo(c, NULL);
	return cli_misuse(c, "revert",
	    "select changes by revision, path, --since, --until or --author");
}

static void put_given(struct cli *c, const char *name, enum cli_opt_id id)
{
	if (c->given[id])
		call_put_text(
		    &c->call, name, *c->given[id] ? c->given[id] : "true");
}

static int send_restore(struct cli *c, const char *source)
{
	put_given(c, "prefix", CLI_PREFIX);
	put_given(c, "saved", CLI_SAVED);
	put_given(c, "skip_conflicts", CLI_SKIP_CONFLICTS);
	put_given(c, "dry_run", CLI_DRY_RUN);
	put_given(c, "yes", CLI_YES);
	return send_undo(c, source);
}

int cli_restore_remote(struct cli *c, const char *point)
{
	cli_begin(c, "restore");
	if (point)
		call_put_text(&c->call, "from", point);
	put_given(c, "time", CLI_TIME);
	put_given(c, "revision", CLI_REVISION);
	return send_restore(c, NULL);
}

/* --- Sources that only this process can read */

static int upload(struct cli *c, int fd, const char *name)
{
	const off_t size = lseek(fd, 0, SEEK_END);
	const bool shows = isatty(STDERR_FILENO);
	uint8_t *piece = tally_alloc(PIECE_BYTES);
	int status = CLI_DONE;
	ssize_t n;

	for (off_t at = 0; !status && at < size; at += n) {
		n = pread(fd, piece, PIECE_BYTES, at);
		if (n <= 0) {
			status = cli_fail(c, NULL, TALLY_EIO,
			    "cannot read the temporary backup");
			break;
		}
		cli_begin(c, "restore_upload");
		call_put_text(&c->call, "upload", name);
		call_put_number(&c->call, "offset", (uint64_t)at);
		status = cli_send(
		    c, &(struct tally_request){.body = {piece, (size_t)n},
			   .type = "application/octet-stream"});
		if (shows && !status)
			(void)fprintf(stderr,
			    "restore: %jd of %jd MiB uploaded\033[K\r",
			    (intmax_t)(at >> 20), (intmax_t)(size >> 20));
	}
	if (shows)
		(void)fputs("\033[K", stderr);
	free(piece);
	return status;
}

int cli_restore_pack(const struct cli *c, struct recovery_point *p,
    const char *scratch_dir, struct recovery_opts *opts, int *out_fd,
    struct tally_errmsg *msg)
{
	struct recovery_result result;
	int err;

	/* With a prefix alone, the tenant may be that of the API key. */
	opts->prefix = c->tenant ? c->given[CLI_PREFIX] : NULL;
	opts->may_be_empty = opts->with_chunks = true;
	err = recovery_check_tenant(p, &opts->tenant, msg);
	if (!err)
		err = recovery_materialize(p, scratch_dir, opts, &result, msg);
	if (!err)
		err = backup_pack(scratch_dir, out_fd, msg);
	return err == TALLY_ECONN ? TALLY_EIO : err;
}

int cli_restore_upload(
    struct cli *c, int fd, const char *source, const char *tenant)
{
	char name[CLI_ID_LEN];
	int status;

	memcpy(name, cli_random_id(c), sizeof(name));
	status = upload(c, fd, name);
	(void)close(fd);
	if (status)
		return status;
	cli_begin(c, "restore");
	call_put_text(&c->call, "upload", name);
	if (tenant)
		call_put_text(&c->call, "tenant", tenant);
	return send_restore(c, source);
}
