// SPDX-License-Identifier: Apache-2.0
/* The `tally restore` command. */
#include <config.h>

#include "cli/cli.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "audit/audit.h"
#include "base/file.h"
#include "base/guard.h"
#include "base/mem.h"
#include "cli/offline/dir.h"
#include "cli/backup/restore.h"
#include "object/backend.h"
#include "repo/restore/restore.h"
#include "wire/api/point.h"

/* A read-only object store whose objects are named ID/data. */
struct daemon_store {
	struct object_store base;
	struct cli *cli;
};

struct restore {
	struct cli *cli;
	const char *from;
	char name[POINT_TEXT_MAX + 1]; /* from, if POINT names the source */
	const char *dir; /* the data directory, or a temporary one */
	struct cli_repo repo;
	struct repo_query query;
	struct daemon_store daemon;
	struct recovery_point *point;
	struct tally_errmsg msg;
};

/* ---- Backups that the running daemon serves ---- */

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
		err = tally_fail(msg, TALLY_ECORRUPT, "backup %.*s is %s: %s",
		    BACKUP_ID_LEN, name, cli_field(cli_json(c), "state"),
		    cli_field(cli_json(c), "error"));
	return err;
}

static int daemon_read(struct object_store *s, const char *name,
    uint64_t offset, size_t len, struct tally_buf *out,
    struct tally_errmsg *msg)
{
	struct cli *c = ((struct daemon_store *)s)->cli;
	char *range = tally_format(
	    "bytes=%" PRIu64 "-%" PRIu64, offset, offset + len - 1);
	int err = daemon_request(c, "backup_data", name,
	    &(struct tally_request){.range = range, .all_tenants = true}, msg);

	free(range);
	if (err)
		return err;
	tally_buf_put(out, c->response.body.p, c->response.body.len);
	return out->err
		   ? tally_fail(msg, out->err, "%s", tally_err_text(out->err))
		   : 0;
}

/* Return the ID, label or "latest" in from, or NULL if it names a file. */
static const char *backup_name(const char *from)
{
	const size_t len = strlen(POINT_BACKUP_PREFIX);

	if (strncmp(from, POINT_BACKUP_PREFIX, len) == 0)
		return from + len;
	return !*from || strchr(from, '/') || strcmp(from, "-") == 0 ||
		       access(from, F_OK) == 0
		   ? NULL
		   : from;
}

static int open_from_daemon(struct restore *r, const char *name)
{
	static const struct object_backend backend = {
	    .stat = daemon_stat, .read = daemon_read};
	char object[BACKUP_ID_LEN + sizeof("/data")];
	struct tally_errmsg warning;
	struct cli *c = r->cli;
	int err;

	cli_begin(c, "backup_show");
	call_put_text(&c->call, "id", name);
	err = cli_request(c, NULL);
	if (err == TALLY_ECONN)
		return tally_fail(&r->msg, err,
		    "there is no file \"%s\", and without a running daemon, use --from DIR/ID: %s",
		    name, c->response.error.text);
	if (err)
		return tally_fail(&r->msg, err, "%s", c->response.error.text);
	(void)snprintf(object, sizeof(object), "%.*s/data", BACKUP_ID_LEN,
	    cli_field(cli_json(c), "id"));
	(void)tally_fail(&warning, 0, "%s", cli_field(cli_json(c), "warning"));
	r->daemon = (struct daemon_store){{.backend = &backend}, c};
	err = repo_file_point(
	    &r->daemon.base, object, &r->repo.opts, &r->point, &r->msg);
	if (!err && *warning.text)
		r->point->warning = warning;
	return err;
}

/* ---- Other sources ---- */

static bool is_stream(const char *from)
{
	struct stat st;

	return strcmp(from, "-") == 0 ||
	       (stat(from, &st) == 0 && S_ISFIFO(st.st_mode));
}

static int open_point(struct restore *r)
{
	const char *name = backup_name(r->from);
	const struct repo_scratch scratch = {.dir = r->dir};
	struct manifest m;
	int err;

	cli_repo_show_progress(&r->repo, "restore");
	if (!name && !is_stream(r->from))
		return cli_repo_point(
		    &r->repo, r->from, r->query, r->dir, &r->point, &r->msg);
	err = name ? open_from_daemon(r, name)
		   : repo_wrapped_point(r->from, &r->repo.opts, &scratch, &m,
			 &r->point, &r->msg);
	return err ? err : cli_repo_check_cluster(&r->repo, r->point, &r->msg);
}

/* Report whether the only operand is a label that --from has not yielded. */
static bool may_have_meant_path(const struct restore *r)
{
	const struct cli *c = r->cli;

	return !r->point && c->given[CLI_FROM_FILE] && c->n_args == 1 &&
	       r->query.kind == REPO_NAME && r->query.name == c->args[0];
}

static int fail(struct restore *r, int err)
{
	cli_repo_hide_progress(&r->repo);
	if (may_have_meant_path(r) &&
	    (err == TALLY_EINVAL || err == TALLY_ENOTFOUND))
		tally_fail_prefix(&r->msg,
		    "'%s' is the POINT (for a PATH, write %s/)", r->query.name,
		    r->query.name);
	/* Any other name is more likely a mistyped file than a label. */
	if (err == TALLY_ECONN &&
	    (r->from == r->name || backup_id_valid(r->from) ||
		strcmp(r->from, "latest") == 0))
		return cli_fail(r->cli, NULL, err, r->msg.text);
	return cli_repo_fail(r->cli, err, &r->msg);
}

/* ---- The offline restore ---- */

/* Return the option's value, or that of the daemon's variable if it applies. */
static const char *blobs_setting(
    const struct cli *c, enum cli_opt_id id, const char *variable)
{
	const char *backend = getenv("TALLY_BLOBS_BACKEND");

	if (c->given[id])
		return c->given[id];
	return c->given[CLI_BLOBS_S3] || (backend && strcmp(backend, "s3") == 0)
		   ? cli_getenv(variable)
		   : NULL;
}

static const char *blobs_url(const struct cli *c)
{
	return blobs_setting(c, CLI_BLOBS_S3, "TALLY_BLOBS_S3");
}

static int open_bucket(struct restore *r, struct restore_bucket *out)
{
	const struct cli *c = r->cli;
	int err;

	if (!blobs_url(c))
		return 0;
	err = crypt_key_load(
	    blobs_setting(c, CLI_BLOBS_KEY_FILE, "TALLY_BLOBS_KEY_FILE"), NULL,
	    &out->key, &r->msg);
	return err ? err
		   : object_store_open(blobs_url(c), &r->repo.opts.store,
			 &out->objects, &r->msg);
}

static void put_result(const struct restore *r,
    const struct recovery_opts *opts, const struct recovery_result *result,
    struct tally_buf *out)
{
	struct restore_facts facts = {
	    .entries = result->entries, .lost_chunks = result->lost_chunks};
	char *dir = tally_format("%s/" RESTORE_STATE, r->dir);
	struct store *store = NULL;
	struct json_writer w;

	restore_facts_set(&facts, r->point);
	(void)store_open(dir, &(struct store_opts){0}, &store, NULL);
	json_begin(&w, out);
	json_bool(&w, "dry_run", r->cli->given[CLI_DRY_RUN]);
	json_str(&w, "id", r->point->name);
	json_u64(&w, "revision", result->revision);
	restore_facts_put_json(&facts, store,
	    tally_bytes_str(opts->tenant ? opts->tenant : ""),
	    tally_path_trim(tally_bytes_str(opts->prefix ? opts->prefix : "")),
	    tally_clock_real_ns(), &w);
	json_u64(&w, "bytes", result->bytes);
	json_str(&w, "state_hash", result->state_hash);
	if (result->chunks && blobs_url(r->cli) && !r->cli->given[CLI_DRY_RUN])
		json_str(&w, "blobs_s3", blobs_url(r->cli));
	(void)json_finish_line(&w);
	store_close(store);
	free(dir);
}

static int print_result(const struct cli *c, const struct tally_buf *text)
{
	cJSON *json = json_parse(text);
	int status;

	if (c->given[CLI_JSON]) {
		(void)fwrite(text->p, 1, text->len, stdout);
	} else {
		(void)printf("%s %s: %s entries, revision %s\n",
		    c->given[CLI_DRY_RUN] ? "would restore" : "restored",
		    cli_field(json, "id"), cli_field(json, "entries"),
		    cli_field(json, "revision"));
		cli_restore_print_source(json);
		if (*cli_field(json, "blobs_s3"))
			(void)printf(
			    "the blobs are in the bucket; start with blobs.backend s3 and blobs.s3 %s\n",
			    cli_field(json, "blobs_s3"));
		(void)printf("state_hash %s\n", cli_field(json, "state_hash"));
		cli_restore_print_keys(json);
	}
	status = cli_restore_conclude(c, json);
	cJSON_Delete(json);
	return status;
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

static int build_directory(
    struct restore *r, struct recovery_opts *opts, struct recovery_result *out)
{
	struct restore_bucket bucket = {0};
	int err = restore_check_target(r->dir, &r->msg);

	if (!err && !opts->on_chunk)
		err = open_bucket(r, &bucket);
	if (!err)
		err = open_point(r);
	if (!err)
		err = recovery_check_tenant(r->point, &opts->tenant, &r->msg);
	if (!err)
		err = restore_point(
		    r->point, r->dir, opts, &bucket, out, &r->msg);
	if (err == TALLY_EFULL && !bucket.objects && !opts->on_chunk)
		tally_fail_prefix(&r->msg,
		    "%s is too small; if the blobs belong in a bucket, add --blobs-s3 s3://BUCKET/PREFIX",
		    r->dir);
	cli_repo_hide_progress(&r->repo);
	object_store_close(bucket.objects);
	crypt_key_free(bucket.key);
	return err;
}

static int restore_offline(struct restore *r)
{
	const bool is_dry_run = r->cli->given[CLI_DRY_RUN];
	struct recovery_opts opts = {.tenant = r->query.tenant,
	    .prefix = r->cli->given[CLI_PREFIX],
	    .space = r->cli->space,
	    .on_chunk = is_dry_run ? recovery_discard_chunk : NULL,
	    .progress = &r->repo.progress};
	struct recovery_result result = {0};
	struct tally_buf text = tally_buf(SIZE_MAX);
	int status, err = tally_dir_create(NULL, r->dir, &r->msg);
	const bool is_dir_ours = !err;

	if (!err || err == TALLY_EEXIST)
		err = guard_path(r->dir, GUARD_UNSHARED, &r->msg);
	if (!err)
		err = build_directory(r, &opts, &result);
	if (err && is_dir_ours)
		(void)rmdir(r->dir);
	if (err)
		return fail(r, err);
	if (!is_dry_run && record_restore(r, &result))
		(void)fprintf(stderr,
		    "tally: warning: the restore is not audited: %s\n",
		    r->msg.text);
	put_result(r, &opts, &result, &text);
	dir_give_to_owner(r->dir);
	status = print_result(r->cli, &text);
	tally_buf_fini(&text);
	return status;
}

/* Run a function with a temporary directory in r->dir. */
static int run_in_tmpdir(struct restore *r, int (*run)(struct restore *r))
{
	const int err = tally_tmpdir_check(&r->msg);
	char *dir;
	int status;

	if (err)
		return fail(r, err);
	dir = tally_format("%s/tally-restore-XXXXXX", tally_tmpdir());
	r->dir = mkdtemp(dir);
	status =
	    r->dir ? run(r) : fail(r, tally_fail_errno(&r->msg, "create", dir));
	if (r->dir)
		(void)tally_file_remove_tree(NULL, dir, NULL);
	free(dir);
	return status;
}

/* A dry run restores the records elsewhere, and only reads the chunks. The
 * data directory may still be in use while the operator decides. */
static int preview_offline(struct restore *r)
{
	if (restore_check_target(r->dir, &r->msg))
		(void)fprintf(stderr, "tally: warning: %s\n", r->msg.text);
	*r->msg.text = '\0';
	return run_in_tmpdir(r, restore_offline);
}

/* ---- The online restore ---- */

enum { PROBE_MS = 5000 };

static int fail_file_or_label(const char *word, struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_EINVAL,
	    "write ./%s for the file, or " POINT_BACKUP_PREFIX "%s for a label",
	    word, word);
}

static bool daemon_has_backup(struct cli *c, const char *name)
{
	cli_begin(c, "backup_show");
	call_put_text(&c->call, "id", name);
	/* An unavailable location must not delay a restore from elsewhere. */
	return cli_request(c, &(struct tally_request){
				  .once = true, .deadline_ms = PROBE_MS}) == 0;
}

/* Report whether from names a local file, and also a backup of the daemon. */
static bool is_also_backup(struct cli *c, const char *from)
{
	return !cli_is_local(from) && access(from, F_OK) == 0 &&
	       daemon_has_backup(c, from);
}

/* Open the source here, with the user's files, key and credentials. */
static int restore_online(struct restore *r)
{
	int err;

	if (is_also_backup(r->cli, r->from)) {
		(void)fail_file_or_label(r->from, &r->msg);
		return cli_misuse(r->cli, "restore", r->msg.text);
	}
	err = open_point(r);
	return err ? fail(r, err)
		   : cli_restore_upload(r->cli, &r->repo, r->point, r->dir);
}

static int restore_by_name(struct cli *c, const char *name)
{
	char *point = tally_format(POINT_BACKUP_PREFIX "%s", name);
	struct point_spec spec;
	const int status = cli_restore_remote(
	    c, point_parse(name, &spec) && spec.backup == name ? name : point);

	free(point);
	return status;
}

/* Have the daemon find the point. A label such as a build number may have the
 * form of a revision. The daemon itself refuses one that is also a time. */
static int restore_by_point(struct restore *r)
{
	struct cli *c = r->cli;
	const char *point = c->given[CLI_AT];
	const size_t marked = strlen(POINT_REVISION_PREFIX);

	if (r->query.kind != REPO_REVISION)
		return cli_restore_remote(c, point);
	if (strncmp(point, POINT_REVISION_PREFIX, marked) == 0)
		return cli_restore_remote(c, point + marked);
	if (daemon_has_backup(c, point)) {
		(void)tally_fail(&r->msg, 0,
		    "a backup has this label; write '" POINT_BACKUP_PREFIX
		    "%s' for it, or else '" POINT_REVISION_PREFIX "%s'",
		    point, point);
		return cli_misuse(c, point, r->msg.text);
	}
	return cli_restore_remote(c, point);
}

/* ---- The command ---- */

/* Report whether an option requires this process to read the source. */
static bool reads_source(const struct cli *c)
{
	return c->given[CLI_KEY_FILE] || c->given[CLI_PASSPHRASE_FILE] ||
	       c->given[CLI_OLD_KEY_FILES] || c->given[CLI_CLUSTER] ||
	       c->given[CLI_TIMELINE];
}

/* Any word may be a label, unless a slash at either end marks it as a path. */
static bool may_be_point(const char *word)
{
	return !*word || (*word != '/' && word[strlen(word) - 1] != '/');
}

static bool looks_like_file(const char *word)
{
	const char *suffix = strrchr(word, '.');

	if (cli_is_local(word))
		return true;
	return suffix && op_choice(".tar|.tgz|.gz|.bz2|.xz|.zst|.zip",
			     tally_bytes_str(suffix)) >= 0;
}

/* If the first operand is a file or a URL, store it as the option --from. */
static int take_source(struct cli *c, struct tally_errmsg *msg)
{
	const char *word = c->args[0];
	struct stat st;
	const bool exists = stat(word, &st) == 0;
	const bool is_location =
	    object_store_is_s3(word) || (exists && S_ISDIR(st.st_mode));

	if (call_is_point(tally_bytes_str(word)))
		return 0;
	if (!exists && !object_store_is_s3(word) && looks_like_file(word))
		return tally_fail(msg, TALLY_EINVAL,
		    "%s: %s; for a label, write " POINT_BACKUP_PREFIX "%s",
		    word, strerror(errno), word);
	if (exists && S_ISREG(st.st_mode) && !strpbrk(word, "./"))
		return fail_file_or_label(word, msg);
	if (!object_store_is_s3(word) && strcmp(word, "-") != 0 &&
	    !(exists && strpbrk(word, "./")))
		return 0;
	/* A single backup is itself the point, so a path follows it. */
	if (c->n_args > 1 && is_location && may_be_point(c->args[1]))
		return tally_fail(msg, TALLY_EINVAL,
		    "'%s' may be a point or a path; "
		    "write `tally restore %s --from %s` or `tally restore %s %s/`",
		    c->args[1], c->args[1], word, word, c->args[1]);
	c->given[CLI_FROM_FILE] = word;
	memmove(c->args, c->args + 1, c->n_args-- * sizeof(*c->args));
	return 0;
}

static bool begins_with_point(const struct cli *c, bool has_from_option)
{
	if (!c->given[CLI_FROM_FILE] || c->n_args > 1)
		return true;
	/* A source has a default point, which applies if no operand can
	 * be one. */
	return has_from_option && may_be_point(c->args[0]);
}

/* Store POINT as CLI_AT, and PATH as CLI_PREFIX. */
static int take_operands(struct cli *c, struct tally_errmsg *msg)
{
	const char **point = &c->given[CLI_AT], **path = &c->given[CLI_PREFIX];
	const char *from;
	const bool has_from_option = c->given[CLI_FROM_FILE];
	unsigned next = 0;

	if (c->n_args && !has_from_option && take_source(c, msg))
		return TALLY_EINVAL;
	from = c->given[CLI_FROM_FILE];
	if (c->n_args && begins_with_point(c, has_from_option))
		*point = c->args[next++];
	if (next < c->n_args && *c->args[next]) {
		if (cli_take_name(c, c->args[next++], msg))
			return TALLY_EINVAL;
		*path = *c->path ? c->path : "/";
	}
	if (c->shorthand && !c->path)
		return tally_fail(msg, TALLY_EINVAL, "PATH is missing");
	if (next < c->n_args)
		return tally_fail(msg, TALLY_EINVAL, "unexpected operand '%s'",
		    c->args[next]);
	if (!from && !*point)
		return tally_fail(
		    msg, TALLY_EINVAL, "a POINT or --from SOURCE is required");
	return 0;
}

static int check_usage(struct restore *r, struct tally_errmsg *msg)
{
	const struct cli *c = r->cli;
	const char *point = c->given[CLI_AT];
	const bool is_offline = r->dir;

	if (!cli_repo_query(point, &r->query))
		return tally_fail(
		    msg, TALLY_EINVAL, "'%s' is not " POINT_SYNTAX, point);
	if (r->from && point && (backup_name(r->from) || is_stream(r->from)))
		return tally_fail(msg, TALLY_EINVAL,
		    "--from names one backup, so POINT does not apply; end a PATH with a slash");
	/* This process can read a backup that the daemon serves. */
	if (!r->from && (is_offline || reads_source(c))) {
		if (!r->query.name)
			return tally_fail(msg, TALLY_EINVAL,
			    "--from SOURCE is required for a time or revision with --data-dir, --cluster, --timeline or a key");
		(void)snprintf(r->name, sizeof(r->name),
		    POINT_BACKUP_PREFIX "%s", r->query.name);
		r->from = r->name;
	}
	if (blobs_url(c) ? is_offline && !object_store_is_s3(blobs_url(c))
			 : !!c->given[CLI_BLOBS_KEY_FILE])
		return tally_fail(msg, TALLY_EINVAL,
		    "the bucket for blobs must be given as --blobs-s3 s3://BUCKET[/PREFIX]");
	if (!is_offline &&
	    (c->given[CLI_BLOBS_S3] || c->given[CLI_BLOBS_KEY_FILE]))
		return tally_fail(msg, TALLY_EINVAL,
		    "--blobs-s3 and --blobs-encryption-key-file require --data-dir");
	if (is_offline && (c->given[CLI_FORCE] || c->given[CLI_SAVED] ||
			      c->given[CLI_SKIP_CONFLICTS]))
		return tally_fail(msg, TALLY_EINVAL,
		    "--force, --saved and --skip-conflicts cannot be combined with --data-dir");
	if (is_offline)
		return cli_check_options(
		    c, backup_name(r->from) ? UINT64_MAX : ~CLI_ONLINE, msg);
	return 0;
}

/* Read the source in this process. */
static int restore_from_source(struct restore *r, struct cli *c)
{
	int status, err;

	r->query.tenant = r->dir ? c->given[CLI_TENANT] : c->tenant;
	if (r->dir && c->given[CLI_PREFIX] && !r->query.tenant)
		r->query.tenant = "default";
	/* The daemon chooses by the connection's tenant. */
	if (r->dir && backup_name(r->from)) {
		c->ignores_default_tenant = true;
		c->given[CLI_TENANT] = r->query.tenant;
		status = cli_reopen(c, "restore");
		if (status)
			return status;
	}
	err = store_check_libraries(&r->msg);
	if (err)
		return cli_fail(c, NULL, err, r->msg.text);
	err = cli_repo_init(&r->repo, c, &r->msg);
	if (err)
		status = fail(r, err);
	else if (!r->dir)
		status = run_in_tmpdir(r, restore_online);
	else if (c->given[CLI_DRY_RUN])
		status = preview_offline(r);
	else
		status = restore_offline(r);
	recovery_close(r->point);
	cli_repo_fini(&r->repo);
	return status;
}

int cli_restore(struct cli *c)
{
	struct restore r = {.cli = c, .dir = c->given[CLI_DATA_DIR]};
	int status, err = take_operands(c, &r.msg);

	r.from = c->given[CLI_FROM_FILE];
	if (err || check_usage(&r, &r.msg))
		return cli_misuse(c, "restore", r.msg.text);
	cli_warn_of_zone(c->given[CLI_AT]);
	/* The guard may give up the right to read root's files. */
	if (r.dir)
		(void)node_settings();
	err = r.dir ? guard_path(r.dir, GUARD_IF_POSSIBLE, &r.msg) : 0;
	if (err)
		return cli_fail(c, NULL, err, r.msg.text);
	/* The operation determines whether a tenant applies. */
	status = r.dir ? CLI_DONE : cli_reopen(c, "restore");
	if (status)
		return status;
	if (!r.from)
		return restore_by_point(&r);
	if (!r.dir && backup_name(r.from) && !reads_source(c))
		return restore_by_name(c, backup_name(r.from));
	return restore_from_source(&r, c);
}
