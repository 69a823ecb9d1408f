// SPDX-License-Identifier: Apache-2.0
/* `tally restore` without --data-dir. */
#include <config.h>

#include "cli/restore.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "backup/pack.h"
#include "base/mem.h"

enum { PIECE_BYTES = 1 << 20 };

static void print_change(const cJSON *change)
{
	const char *tenant =
	    cJSON_GetStringValue(cJSON_GetObjectItem(change, "tenant"));
	struct tally_buf key;

	tally_buf_init(&key, TALLY_PATH_MAX + 1);
	if (cli_json_member(change, "key", &key) && key.len &&
	    strcmp(cli_field(change, "type"),
		tally_kind_name(TALLY_KIND_DIR)) == 0)
		tally_buf_u8(&key, '/');
	(void)printf("%-6s  ", cli_field(change, "op"));
	if (tenant && strcmp(tenant, "default") != 0)
		(void)printf("%s:", tenant);
	(void)printf("%s/", cli_field(change, "space"));
	cli_print_name(tally_buf_bytes(&key));
	(void)putchar('\n');
	tally_buf_fini(&key);
}

static bool is_nonzero(const cJSON *json, const char *name)
{
	return cJSON_GetNumberValue(cJSON_GetObjectItem(json, name)) > 0;
}

static void print_result(
    const struct cli *c, const cJSON *json, const char *source)
{
	const cJSON *change;

	cJSON_ArrayForEach(change, cJSON_GetObjectItem(json, "changes"))
	    print_change(change);
	if (cJSON_IsTrue(cJSON_GetObjectItem(json, "truncated")))
		(void)puts("(further changes are not listed)");
	(void)printf("%s %s: %s added, %s changed, %s removed\n",
	    c->given[CLI_DRY_RUN] ? "would restore" : "restored",
	    source ? source : cli_field(json, "source"),
	    cli_field(json, "added"), cli_field(json, "changed"),
	    cli_field(json, "removed"));
	if (is_nonzero(json, "expired"))
		(void)printf("not restored: %s entries that have expired\n",
		    cli_field(json, "expired"));
	if (is_nonzero(json, "api_keys_not_restored"))
		(void)printf("not restored: %s API keys that are revoked or "
			     "unknown in this cluster\n",
		    cli_field(json, "api_keys_not_restored"));
	if (*cli_field(json, "safety_backup"))
		(void)printf(
		    "safety backup: %s\n", cli_field(json, "safety_backup"));
}

static void put_given(struct cli *c, const char *name, enum cli_opt_id id)
{
	if (c->given[id])
		call_put_text(
		    &c->call, name, *c->given[id] ? c->given[id] : "true");
}

/* Complete and send the request. source overrides the name in the result. */
static int send_restore(struct cli *c, const char *source)
{
	int status;

	put_given(c, "prefix", CLI_PREFIX);
	put_given(c, "dry_run", CLI_DRY_RUN);
	put_given(c, "yes", CLI_YES);
	status = cli_send_with_progress(c);
	if (status || c->given[CLI_JSON])
		return status ? status : cli_print_response(c);
	print_result(c, cli_json(c), source);
	return CLI_DONE;
}

int cli_restore_remote(struct cli *c)
{
	cli_begin(c, "restore");
	put_given(c, "from", CLI_FROM_FILE);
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
