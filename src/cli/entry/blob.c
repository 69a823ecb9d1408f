// SPDX-License-Identifier: Apache-2.0
/* Blob upload and download. Uploads send chunks individually and then commit
 * them, so a failover repeats at most one chunk. */
#include <config.h>

#include "cli/columns.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"
#include "wire/record/blob.h"
#include "wire/path.h"

enum {
	BLOB_DEADLINE_MS = 60000, /* time to replicate a chunk */
	BLOB_KEEPALIVE_MS = 300000,
};

static unsigned blob_deadline_ms(const struct cli *c)
{
	return c->given[CLI_TIMEOUT] ? 0 : BLOB_DEADLINE_MS;
}

/* --- put */

/* Upload one chunk and append its hash to hashes. */
static int blob_send(
    struct cli *c, struct tally_bytes chunk, struct tally_buf *hashes)
{
	uint8_t hash[BLOB_HASH_LEN];
	int status;

	cli_begin(c, "blob_chunk_set");
	status = cli_send(c, &(struct tally_request){.body = chunk,
				 .idempotency = cli_random_id(c),
				 .is_preparatory = true,
				 .deadline_ms = blob_deadline_ms(c)});
	if (status)
		return status;
	if (!blob_unhex(tally_bytes_str(cli_field(cli_json(c), "hash")), hash))
		return cli_fail(
		    c, NULL, TALLY_EIO, "the response contains no chunk hash");
	tally_buf_put(hashes, hash, sizeof(hash));
	return CLI_DONE;
}

/* Read the next chunk, which is short or empty at end of file. */
static int blob_read(struct cli *c, FILE *in, uint8_t *buf, size_t *out_len)
{
	*out_len = fread(buf, 1, BLOB_CHUNK, in);
	if (!ferror(in))
		return CLI_DONE;
	return cli_fail(c, c->file ? c->file : "standard input",
	    tally_err_from_errno(errno), strerror(errno));
}

/* Send the write in c->call with the options of cli_store. */
static int store_send(struct cli *c, const struct cli_store_opts *opts)
{
	if (opts->ttl)
		call_put_text(&c->call, "ttl", opts->ttl);
	if (opts->perm)
		call_put_text(&c->call, "perm", opts->perm);
	if (opts->is_perm_strict)
		call_put_text(&c->call, "strict_perm", "true");
	return cli_send(c, &(struct tally_request){.if_match = opts->if_match,
			       .if_none_match = opts->if_none_match,
			       .deadline_ms = blob_deadline_ms(c)});
}

/* Create the blob that c names. */
static int blob_commit(struct cli *c, const struct cli_upload *u,
    const struct cli_store_opts *opts)
{
	cli_begin(c, "blob_commit");
	call_put_number(&c->call, "size", u->size);
	call_put(&c->call, "hashes", tally_buf_bytes(&u->hashes));
	call_put_text(&c->call, "key", c->path);
	return store_send(c, opts);
}

/* Protect the chunks of a slow upload from garbage collection. */
static int blob_retain(struct cli *c, const struct cli_upload *u)
{
	cli_begin(c, "blob_retain");
	call_put(&c->call, "hashes", tally_buf_bytes(&u->hashes));
	return cli_send(c, &(struct tally_request){.is_preparatory = true,
			       .idempotency = cli_random_id(c),
			       .deadline_ms = blob_deadline_ms(c)});
}

void cli_upload_init(struct cli_upload *u)
{
	*u = (struct cli_upload){.retained_ms = tally_clock_mono_ms()};
	tally_buf_init(&u->hashes, (size_t)BLOB_CHUNKS_MAX * BLOB_HASH_LEN);
}

int cli_upload_chunk(
    struct cli *c, struct cli_upload *u, struct tally_bytes chunk)
{
	const int status = blob_send(c, chunk, &u->hashes);

	u->size += chunk.len;
	if (u->hashes.err)
		return cli_fail(c, c->subject, TALLY_ETOOBIG,
		    "the file exceeds the maximum blob size");
	if (status || chunk.len < BLOB_CHUNK ||
	    tally_clock_mono_ms() - u->retained_ms < BLOB_KEEPALIVE_MS)
		return status;
	u->retained_ms = tally_clock_mono_ms();
	return blob_retain(c, u);
}

static int store_blob(
    struct cli *c, FILE *in, uint8_t *buf, const struct cli_store_opts *opts)
{
	size_t len = BLOB_CHUNK;
	struct cli_upload u;
	int status = CLI_DONE;

	cli_upload_init(&u);
	while (status == CLI_DONE && len == BLOB_CHUNK) {
		status = blob_read(c, in, buf, &len);
		if (status == CLI_DONE && len)
			status = cli_upload_chunk(c, &u, tally_bytes(buf, len));
	}
	if (status == CLI_DONE)
		status = blob_commit(c, &u, opts);
	tally_buf_fini(&u.hashes);
	return status;
}

static int store_value(
    struct cli *c, FILE *in, uint8_t *buf, const struct cli_store_opts *opts)
{
	size_t len;
	const int status = blob_read(c, in, buf, &len);

	if (status)
		return status;
	if (len > TALLY_VALUE_HARD_MAX)
		return cli_fail(c, c->name, TALLY_ETOOBIG,
		    "this is too large for a key; use a name in /blobs");
	cli_begin(c, "fs_write");
	cli_put_space(c, c->space);
	call_put_text(&c->call, "path", c->path);
	call_put(&c->call, "data", tally_bytes(buf, len));
	return store_send(c, opts);
}

int cli_store(struct cli *c, FILE *in, const struct cli_store_opts *opts)
{
	uint8_t *buf = tally_alloc(BLOB_CHUNK);
	const int status = c->space == TALLY_SPACE_BLOBS
			       ? store_blob(c, in, buf, opts)
			       : store_value(c, in, buf, opts);

	free(buf);
	return status;
}

static int put_descriptor(struct cli *c, int fd, const char *ttl)
{
	const struct cli_source from = {fd, 0666, cli_is_private_file(fd)};

	return cli_store_file(c, &from, ttl);
}

static int put_file(struct cli *c, const char *file, const char *ttl)
{
	struct tally_errmsg msg;
	int fd, status;

	/* A script's `set NAME "$value"` must never disclose a local file. */
	if (strcmp(c->verb, "put") != 0)
		return cli_misuse(c, file,
		    "this would store the file's name; to store its contents, use `tally put NAME FILE`");
	if (tally_file_open(NULL, file, O_RDONLY, &fd, &msg))
		return cli_fail(c, NULL, TALLY_EIO, msg.text);
	status = put_descriptor(c, fd, ttl);
	(void)close(fd);
	if (!status && !c->given[CLI_JSON])
		(void)fprintf(stderr, "tally: copied the local file %s to %s\n",
		    file, c->name);
	return status;
}

/* Store the blob of `tally set`, `tally put` or `tally blob put`. */
static int put_blob(struct cli *c, const char *value, const char *ttl)
{
	const struct cli_store_opts opts = {.ttl = ttl};
	struct stat st;
	FILE *in;
	int status;

	/* The file of `tally blob put` has become the standard input. */
	if (c->file && strcmp(c->file, "-") != 0)
		return put_descriptor(c, STDIN_FILENO, ttl);
	if (strcmp(value, "-") == 0)
		return cli_store(c, stdin, &opts);
	if (stat(value, &st) == 0 && S_ISREG(st.st_mode))
		return put_file(c, value, ttl);
	in = fmemopen((void *)(uintptr_t)value, strlen(value), "r");
	if (!in)
		return cli_fail(c, value, TALLY_EIO, strerror(errno));
	status = cli_store(c, in, &opts);
	(void)fclose(in);
	return status;
}

int cli_set(struct cli *c)
{
	const char *given;
	char *ttl;
	int status;

	if (c->space != TALLY_SPACE_BLOBS)
		return cli_execute(c);
	/* The upload replaces c->call. */
	given = call_get(&c->call, "ttl");
	ttl = given ? tally_strdup(given) : NULL;
	status = put_blob(c, c->args[1], ttl);
	free(ttl);
	return status ? status : cli_print_response(c);
}

/* --- get */

struct blob_out {
	const char *path; /* NULL: standard output */
	int fd;           /* -1 until the first write */
	bool is_new_file; /* fd belongs to file */
	struct tally_new_file file;
	mode_t mode; /* see cli_download */
	bool is_private;
	uint64_t done;
	int err; /* of the output, described by msg */
	struct tally_errmsg msg;
};

/* Open the output, unless it is open already. */
static int out_open(struct blob_out *o)
{
	int err;

	/* Opening /dev/stdout again would truncate the file of a ">>". */
	if (!o->path || strcmp(o->path, "/dev/stdout") == 0)
		o->fd = STDOUT_FILENO;
	if (o->fd >= 0)
		return 0;
	err = tally_new_file_open_output(o->path,
	    o->is_private ? o->mode & S_IRWXU : o->mode, &o->file, &o->msg);
	if (err)
		return err;
	o->fd = o->file.fd;
	o->is_new_file = true;
	return 0;
}

static int on_part(struct tally_bytes part, void *arg)
{
	struct blob_out *o = arg;

	o->err = out_open(o);
	if (!o->err)
		o->err = tally_file_write_all(o->fd, part,
		    o->path ? o->path : "standard output", &o->msg);
	o->done += part.len;
	return o->err ? TALLY_EIO : 0;
}

/* Make a complete download durable under its name; discard any other. */
static void out_close(struct blob_out *o, bool is_complete)
{
	if (is_complete) /* an empty blob has not opened the file yet */
		o->err = out_open(o);
	if (o->is_new_file && is_complete && !o->err)
		o->err = tally_new_file_commit(&o->file, &o->msg);
	else if (o->is_new_file)
		tally_new_file_discard(&o->file);
}

/* Download the blob, resuming at the same revision after a lost connection. */
static int blob_stream(
    struct cli *c, struct tally_request *request, struct blob_out *o)
{
	char range[48], etag[32];
	uint64_t was;
	int err;

	do {
		was = o->done;
		cli_put_point(c);
		err = call_encode(&c->call, request, &c->response.error);
		if (!err)
			err = tally_stream(
			    c->t, request, on_part, o, &c->response);
		cli_take_point(c);
		if (!request->if_match)
			(void)snprintf(etag, sizeof(etag), "\"%" PRIu64 "\"",
			    c->response.etag);
		(void)snprintf(
		    range, sizeof(range), "bytes=%" PRIu64 "-", o->done);
		request->if_match = etag;
		request->range = range;
	} while (err == TALLY_ECONN && o->done > was &&
		 c->call.op->flags & OP_RANGE);
	request->if_match = request->range = NULL;
	return err;
}

/* Explain a mode that allows less than the replaced file or the source did. */
static void report_mode(const struct cli *c, const struct blob_out *o)
{
	const mode_t expected = o->file.old_mode ? o->file.old_mode : o->mode;
	const mode_t lost = expected & ~o->file.mode;

	if (o->is_private && lost & (S_IRWXG | S_IRWXO))
		cli_report_narrowed(c, o->path, o->file.mode);
	else if (lost && !c->given[CLI_JSON])
		(void)fprintf(stderr,
		    "tally: %s has the mode %04o instead of %04o, because of its source or the umask; "
		    "see `tally help chmod`\n",
		    o->path, (unsigned)o->file.mode, (unsigned)expected);
}

/* Close the output of a download that ended with err, and report the result.
 * command and operand would write the same data to standard output. */
static int get_finish(struct cli *c, struct blob_out *o, int err,
    const char *command, const char *operand)
{
	out_close(o, !err);
	if (o->err == TALLY_EEXIST && o->path)
		return cli_fail_replace(c, o->msg.text,
		    &(struct cli_redirection){.command = command,
			.operand = operand,
			.path = o->path,
			.is_private = o->is_private});
	if (o->err)
		return cli_fail(c, c->subject, TALLY_EIO, o->msg.text);
	if (err)
		return cli_fail(c, c->subject, err, c->response.error.text);
	if (o->is_new_file && !o->file.is_in_place)
		report_mode(c, o);
	return CLI_DONE;
}

int cli_download(struct cli *c, const char *path, mode_t mode, bool is_private)
{
	struct blob_out o = {
	    .path = path, .fd = -1, .mode = mode, .is_private = is_private};
	struct tally_request request = {
	    .raw = true, .deadline_ms = blob_deadline_ms(c)};

	if (o.path && strcmp(o.path, "-") == 0)
		o.path = NULL;
	if (c->given[CLI_JSON] && !o.path)
		return cli_misuse(c, c->subject,
		    "a blob cannot be printed as JSON; omit --json, or use `tally dump`");
	return get_finish(c, &o, blob_stream(c, &request, &o), "get", c->name);
}

int cli_backup_download(struct cli *c)
{
	struct blob_out o = {.path = c->n_args > 1 ? c->args[1] : NULL,
	    .fd = -1,
	    .mode = 0600, /* a backup has the data of every user */
	    .is_private = true};
	struct tally_request request = {.deadline_ms = blob_deadline_ms(c)};
	int err;

	if (o.path && strcmp(o.path, "-") == 0)
		o.path = NULL;
	if (!o.path && isatty(STDOUT_FILENO))
		return cli_misuse(c, c->args[0],
		    "a backup is binary; give a FILE or redirect the output");
	call_put_text(&c->call, "id", cli_backup_name(c->args[0]));
	err = call_encode(&c->call, &request, &c->response.error);
	if (!err)
		err = tally_stream(c->t, &request, on_part, &o, &c->response);
	cli_take_point(c);
	return get_finish(c, &o, err, "backup download", c->args[0]);
}

/* --- verify */

int cli_blob_verify(struct cli *c)
{
	int status = cli_execute(c);

	if (!status && cli_number(cli_json(c), "damaged") >
			   cli_number(cli_json(c), "repaired"))
		return cli_fail(c, c->subject, TALLY_ECORRUPT,
		    "a chunk is corrupt, and no other node has an intact copy");
	return status;
}

static void print_lost_names(const cJSON *blobs)
{
	const cJSON *item;
	struct tally_buf name = tally_buf(SIZE_MAX);
	struct columns t;

	columns_begin(&t, "tenant|key");
	cJSON_ArrayForEach(item, blobs)
	{
		tally_buf_reset(&name);
		(void)cli_json_name(item, "key", TALLY_SPACE_BLOBS, &name);
		columns_add_members(&t, item, "tenant");
		columns_add(&t, tally_buf_bytes(&name));
	}
	columns_end(&t);
	tally_buf_fini(&name);
}

void cli_print_lost_blobs(const cJSON *json)
{
	const cJSON *blobs = cJSON_GetObjectItem(json, "blobs");
	const double more =
	    cli_number(json, "total") - cJSON_GetArraySize(blobs);
	const double past = cli_number(json, "history_chunks");

	print_lost_names(blobs);
	if (more > 0)
		(void)fprintf(stderr, "and %.0f more\n", more);
	if (past > 0)
		(void)fprintf(stderr,
		    "lost chunks that only the history retains: %.0f; "
		    "the earlier versions that have them cannot be read\n",
		    past);
}
