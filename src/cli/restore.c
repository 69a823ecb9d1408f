// SPDX-License-Identifier: Apache-2.0
/* The `tally restore` command. */
#include <config.h>

#include "cli/cli.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "audit/audit.h"
#include "backup/catalog.h"
#include "backup/restore.h"
#include "backup/source.h"
#include "base/file.h"
#include "base/mem.h"
#include "base/thread.h"
#include "cli/archive.h"
#include "cli/dir.h"
#include "cli/restore.h"
#include "object/backend.h"
#include "wire/point.h"

enum { PROGRESS_MS = 500, COPY_BYTES = 64 << 10 };

struct restore {
	struct cli *cli;
	const char *dir;
	bool is_dir_ours; /* this command created it */
	int spool_fd;     /* a copy of standard input, or -1 */
	struct crypt_key *key;
	struct backup_progress progress;
	struct recovery_opts opts;
	struct archive archive; /* if that is the source */
	struct recovery_point *point;
	struct tally_errmsg msg;

	pthread_mutex_t lock; /* protects is_done */
	pthread_cond_t changed;
	bool is_done;
};

/* ---- Backups that the running daemon serves ---- */

/* A read-only object store whose objects are named ID/data. */
struct daemon_store {
	struct object_store base;
	struct cli *cli;
};

static int daemon_request(struct cli *c, const char *op, const char *name,
    const struct tally_request *settings, struct tally_errmsg *msg)
{
	char id[BACKUP_ID_LEN + 1];
	int err;

	(void)snprintf(id, sizeof(id), "%.*s", (int)strcspn(name, "/"), name);
	cli_begin(c, op);
	call_put_text(&c->call, "id", id);
	err = cli_request(c, settings);
	return err ? tally_fail(msg, err, "%s", c->response.error.text) : 0;
}

static int daemon_stat(struct object_store *s, const char *name,
    uint64_t *out_size, struct tally_errmsg *msg)
{
	struct cli *c = ((struct daemon_store *)s)->cli;
	int err = daemon_request(c, "backup_show", name, NULL, msg);

	if (!err && !cli_to_number(cli_field(cli_json(c), "size"), out_size))
		err =
		    tally_fail(msg, TALLY_ECORRUPT, "the manifest has no size");
	return err;
}

static int daemon_read(struct object_store *s, const char *name,
    uint64_t offset, size_t len, struct tally_buf *out,
    struct tally_errmsg *msg)
{
	struct cli *c = ((struct daemon_store *)s)->cli;
	char *range = tally_format("Range: bytes=%" PRIu64 "-%" PRIu64 "\r\n",
	    offset, offset + len - 1);
	int err = daemon_request(c, "backup_data", name,
	    &(struct tally_request){.headers = range}, msg);

	free(range);
	if (err)
		return err;
	tally_buf_put(out, c->response.body.p, c->response.body.len);
	return out->err
		   ? tally_fail(msg, out->err, "%s", tally_err_text(out->err))
		   : 0;
}

static void daemon_close(struct object_store *s)
{
	free(s);
}

static int open_from_daemon(
    struct restore *r, const char *name, struct backup_chain **out)
{
	static const struct object_backend backend = {
	    .close = daemon_close, .stat = daemon_stat, .read = daemon_read};
	struct daemon_store *store;
	char id[BACKUP_ID_LEN + 1];
	int err = daemon_request(r->cli, "backup_show", name, NULL, &r->msg);

	if (err == TALLY_ECONN)
		tally_fail_prefix(
		    &r->msg, "without a running daemon, use --from DIR/ID");
	if (err)
		return err;
	(void)snprintf(id, sizeof(id), "%.*s", BACKUP_ID_LEN,
	    cli_field(cli_json(r->cli), "id"));
	store = tally_new(struct daemon_store);
	*store = (struct daemon_store){{&backend}, r->cli};
	err = backup_chain_open(
	    &store->base, id, r->key, &r->progress, out, &r->msg);
	if (err)
		free(store);
	else
		backup_chain_adopt(*out, &store->base);
	return err;
}

/* ---- Other sources ---- */

/* A backup's index is at its end, so copy a stream to an unlinked file on the
 * target's file system. */
static int spool(struct restore *r, int fd)
{
	uint8_t block[COPY_BYTES];
	int err = tally_file_scratch(NULL, r->dir, &r->spool_fd, &r->msg);
	ssize_t n;

	while (!err && (n = read(fd, block, sizeof(block))) != 0) {
		if (n < 0 && errno != EINTR)
			err = tally_fail_errno(&r->msg, "read", "the backup");
		else if (n > 0 && tally_file_write(r->spool_fd,
				      tally_bytes(block, (size_t)n)))
			err = tally_fail_errno(
			    &r->msg, "write a copy in", r->dir);
	}
	return err;
}

static int open_stream(
    struct restore *r, const char *from, struct backup_chain **out)
{
	bool is_stdin = strcmp(from, "-") == 0;
	int fd = is_stdin ? STDIN_FILENO : open(from, O_RDONLY | O_CLOEXEC);
	int err =
	    fd < 0 ? tally_fail_errno(&r->msg, "open", from) : spool(r, fd);
	char path[32];
	size_t len;

	if (!is_stdin && fd >= 0)
		(void)close(fd);
	if (err)
		return err;
	len = (size_t)snprintf(
	    path, sizeof(path), "/proc/self/fd/%d", r->spool_fd);
	err = backup_chain_open_file(path, r->key, &r->progress, out, &r->msg);
	if (err && strncmp(r->msg.text, path, len) == 0) {
		struct tally_errmsg rest = r->msg;

		(void)tally_fail(&r->msg, err, "%s%s",
		    is_stdin ? "standard input" : from, rest.text + len);
	}
	return err;
}

/* Report whether from names a backup of the daemon rather than a file. */
static bool is_backup_name(const char *from)
{
	return (backup_id_valid(from) || strcmp(from, "latest") == 0) &&
	       access(from, F_OK) != 0;
}

static int open_point(struct restore *r, const char *from)
{
	const struct backup_source source = {.from = from,
	    .tenant = r->opts.tenant,
	    .key = r->key,
	    .progress = &r->progress};
	struct backup_chain *chain;
	struct stat st;
	int err;

	if (cli_is_archive(r->cli, from)) {
		r->archive.key = r->key;
		return cli_archive_point(r->cli, from, &r->archive, r->dir,
		    &r->progress, &r->point, &r->msg);
	}
	if (is_backup_name(from))
		err = open_from_daemon(r, from, &chain);
	else if (strcmp(from, "-") == 0 ||
		 (stat(from, &st) == 0 && S_ISFIFO(st.st_mode)))
		err = open_stream(r, from, &chain);
	else
		err = backup_source_open(&source, &chain, &r->msg);
	if (err)
		return err;
	r->point = backup_chain_point(chain);
	if (r->key &&
	    !backup_reader_manifest(backup_chain_last(chain))->is_encrypted)
		(void)fprintf(stderr,
		    "tally: warning: backup %s is not encrypted, so the key "
		    "does not authenticate it\n",
		    r->point->name);
	return 0;
}

/* ---- Reading the source ---- */

static void *show_progress(void *arg)
{
	struct restore *r = arg;

	(void)pthread_mutex_lock(&r->lock);
	while (!r->is_done)
		if (!tally_cond_wait_ms(&r->changed, &r->lock, PROGRESS_MS))
			(void)fprintf(stderr,
			    "restore: %" PRIu64 " of %" PRIu64
			    " entries, %" PRIu64 " MiB read\033[K\r",
			    backup_progress_get(&r->progress.entries_done),
			    backup_progress_get(&r->progress.entries_total),
			    backup_progress_get(&r->progress.bytes_done) >> 20);
	(void)pthread_mutex_unlock(&r->lock);
	(void)fputs("\033[K", stderr);
	return NULL;
}

/* Open the source, and write the data directory, or else the file to upload. */
static int read_source(struct restore *r, const char *from,
    struct recovery_result *out, int *out_fd)
{
	pthread_t thread;
	bool is_shown;
	int err;

	(void)pthread_mutex_init(&r->lock, NULL);
	tally_cond_init(&r->changed);
	is_shown =
	    isatty(STDERR_FILENO) &&
	    tally_thread_start(&thread, "progress", show_progress, r) == 0;
	err = open_point(r, from);
	if (!err)
		err = out ? restore_point(
				r->point, r->dir, &r->opts, out, &r->msg)
			  : cli_restore_pack(r->cli, r->point, r->dir, &r->opts,
				out_fd, &r->msg);
	if (is_shown) {
		(void)pthread_mutex_lock(&r->lock);
		r->is_done = true;
		(void)pthread_cond_signal(&r->changed);
		(void)pthread_mutex_unlock(&r->lock);
		(void)pthread_join(thread, NULL);
	}
	(void)pthread_cond_destroy(&r->changed);
	(void)pthread_mutex_destroy(&r->lock);
	return err;
}

/* ---- The offline restore ---- */

static void print_result(
    const struct restore *r, const struct recovery_result *result)
{
	if (r->cli->given[CLI_JSON])
		(void)printf("{\"id\":\"%s\",\"revision\":%" PRIu64
			     ",\"entries\":%" PRIu64 ",\"bytes\":%" PRIu64
			     ",\"state_hash\":\"%s\"}\n",
		    r->point->name, result->revision, result->entries,
		    result->bytes, result->state_hash);
	else
		(void)printf("restored %s: %" PRIu64
			     " entries, revision %" PRIu64 "\nstate_hash %s\n",
		    r->point->name, result->entries, result->revision,
		    result->state_hash);
}

/* Begin the audit trail of the new data directory. */
static int record_restore(
    struct restore *r, const struct recovery_result *result)
{
	char *dir = tally_format("%s/audit", r->dir);
	struct json_writer *line;
	struct audit *trail;
	int err = audit_open(
	    &(struct audit_opts){.dir = dir, .max_bytes = UINT64_MAX}, &trail,
	    &r->msg);

	free(dir);
	if (err)
		return err;
	line = audit_begin(trail, "restore");
	json_u64(line, "user_id", getuid());
	json_bool(line, "offline", true);
	json_u64(line, "revision", result->revision);
	json_bytes(line, "source", tally_bytes_str(r->point->name));
	audit_end(trail);
	(void)audit_begin(trail, "stop");
	audit_end(trail);
	audit_close(trail);
	return 0;
}

static int restore_offline(struct restore *r, const char *from)
{
	struct recovery_result result;
	int err;

	r->is_dir_ours = mkdir(r->dir, 0700) == 0;
	if (!r->is_dir_ours && errno != EEXIST)
		return tally_fail_errno(&r->msg, "create", r->dir);
	err = restore_check_target(r->dir, &r->msg);
	if (!err)
		err = read_source(r, from, &result, NULL);
	if (err)
		return err;
	dir_act_as_owner(r->dir);
	if (record_restore(r, &result))
		(void)fprintf(stderr,
		    "tally: warning: the restore is not audited: %s\n",
		    r->msg.text);
	dir_give_to_owner(r->dir);
	print_result(r, &result);
	return 0;
}

/* ---- The online restore ---- */

/* Open the source here, with the user's files, key and credentials. A failure
 * after that has been reported and is returned in *out_status. */
static int restore_online(struct restore *r, const char *from, int *out_status)
{
	const char *tmp = getenv("TMPDIR");
	char *dir = tally_format(
	    "%s/tally-restore-XXXXXX", tmp && *tmp ? tmp : "/var/tmp");
	int err = mkdtemp(dir) ? 0 : tally_fail_errno(&r->msg, "create", dir);
	int fd = -1;

	if (!err) {
		r->dir = dir;
		r->opts.tenant = r->cli->tenant;
		err = read_source(r, from, NULL, &fd);
		(void)tally_file_remove_tree(NULL, dir, NULL);
	}
	if (!err)
		*out_status = cli_restore_upload(
		    r->cli, fd, r->point->name, r->opts.tenant);
	r->dir = NULL;
	free(dir);
	return err;
}

/* ---- The command ---- */

static bool has_key(const struct cli *c)
{
	return c->given[CLI_KEY_FILE] || c->given[CLI_PASSPHRASE_FILE];
}

/* Assign the operands. *out_point is NULL if an option names the source. */
static int take_operands(
    struct cli *c, const char **out_point, struct tally_errmsg *msg)
{
	const bool has_source = c->given[CLI_FROM_FILE] || c->given[CLI_TIME] ||
				c->given[CLI_REVISION];
	unsigned next = 0;

	*out_point = c->given[CLI_AT];
	if (c->given[CLI_AT] && has_source)
		return tally_fail(msg, TALLY_EINVAL,
		    "--at conflicts with --from, --time and --revision");
	if (!*out_point && !has_source && c->n_args)
		*out_point = c->args[next++];
	if (next < c->n_args && !c->given[CLI_PREFIX] && *c->args[next])
		c->given[CLI_PREFIX] = c->args[next++];
	if (next < c->n_args)
		return tally_fail(msg, TALLY_EINVAL, "unexpected operand '%s'",
		    c->args[next]);
	if (*out_point &&
	    (**out_point == '/' || object_store_is_s3(*out_point)))
		return tally_fail(
		    msg, TALLY_EINVAL, "name a file or a URL with --from");
	if (!has_source && !*out_point)
		return tally_fail(msg, TALLY_EINVAL,
		    "a POINT, or one of --from, --time and --revision, is "
		    "required");
	return 0;
}

static int check_usage(const struct cli *c, struct tally_errmsg *msg)
{
	const uint64_t online_only = CLI_BIT(CLI_DRY_RUN) | CLI_BIT(CLI_SAVED) |
				     CLI_BIT(CLI_SKIP_CONFLICTS);
	const char *from = c->given[CLI_FROM_FILE], *time = c->given[CLI_TIME];
	const bool is_offline = c->given[CLI_DATA_DIR];
	struct point_spec spec;
	int err = 0;

	/* Only the daemon resolves a relative time. */
	if (from || !time || c->given[CLI_REVISION] ||
	    !point_parse(time, &spec) || spec.kind != POINT_AGO)
		err = cli_archive_target(c, &(struct archive_target){0}, msg);
	if (err)
		return err;
	if (!from && (is_offline || has_key(c)))
		return tally_fail(msg, TALLY_EINVAL,
		    "--from SOURCE is required with --data-dir or a key");
	if (from && (time || c->given[CLI_REVISION]) && is_backup_name(from))
		return tally_fail(msg, TALLY_EINVAL,
		    "--time and --revision require an archive, not a backup");
	if (is_offline)
		return cli_check_options(c,
		    cli_options(c->cmd) & ~online_only &
			~(is_backup_name(from) ? 0 : CLI_ONLINE),
		    msg);
	return 0;
}

int cli_restore(struct cli *c)
{
	const char *point, *from = c->given[CLI_FROM_FILE];
	struct restore r = {.cli = c,
	    .dir = c->given[CLI_DATA_DIR],
	    .spool_fd = -1,
	    .opts = {.tenant = c->given[CLI_TENANT], .progress = &r.progress}};
	struct tally_errmsg misuse;
	int err, status = CLI_DONE;

	if (take_operands(c, &point, &misuse) || check_usage(c, &misuse))
		return cli_misuse(c, "restore", misuse.text);
	r.opts.prefix = c->given[CLI_PREFIX];
	if (!r.dir) /* the operation determines whether a tenant applies */
		status = cli_reopen(c, "restore");
	if (status)
		return status;
	if (!r.dir && (!from || (is_backup_name(from) && !has_key(c))))
		return cli_restore_remote(c, from ? from : point);
	if (r.opts.prefix && !r.opts.tenant)
		r.opts.tenant = "default";
	err = crypt_key_load(c->given[CLI_KEY_FILE],
	    c->given[CLI_PASSPHRASE_FILE], &r.key, &r.msg);
	if (!err)
		err = r.dir ? restore_offline(&r, from)
			    : restore_online(&r, from, &status);
	recovery_close(r.point);
	object_store_close(r.archive.objects);
	crypt_key_free(r.key);
	if (r.spool_fd >= 0)
		(void)close(r.spool_fd);
	if (!err)
		return status;
	if (r.is_dir_ours)
		(void)rmdir(r.dir);
	if (err == TALLY_ECONN && object_store_is_s3(from))
		err = TALLY_EIO;
	if (err == TALLY_EAUTH && !r.key && strstr(r.msg.text, "encrypted"))
		tally_fail_prefix(
		    &r.msg, "use --key-file or --passphrase-file");
	return cli_fail(
	    c, NULL, err, *r.msg.text ? r.msg.text : tally_err_text(err));
}
