// SPDX-License-Identifier: Apache-2.0
/* Fetching a version. Until it is complete, the copy is private to this user
 * and has no symbolic links, so no name from the store can lead out of it. */
#include <config.h>

#include "mirror/fetch.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cjson/cJSON.h>

#include "base/json_reader.h"
#include "base/mem.h"
#include "client/call.h"
#include "mirror/layout.h"
#include "wire/api/dump.h"

enum { HAVE_MAX = 65536 }; /* digests; further files are fetched again */

struct reader {
	struct fetch *f;
	struct tally_errmsg *msg;
	struct tally_buf line;
	struct dump_decoder decoder;
	uint64_t entries;
	bool is_complete;
	bool was_busy; /* the node, when it last responded */
	struct tally_dir staging;
	/* The file being received, which is the last entry of the tree. */
	int fd;
	uint64_t left;
	struct tree_hasher hasher;
};

void fetch_put_subject(
    enum tally_space space, const char *prefix, struct tally_buf *out)
{
	tally_buf_printf(
	    out, "the %s \"%s\" in ", tally_space_name(space), prefix);
}

static int open_staging(
    struct fetch *f, struct tally_dir *out, struct tally_errmsg *msg)
{
	if (f->has_staging)
		return tally_dir_open(
		    &f->layout->work, LAYOUT_STAGING, out, msg);
	f->has_staging = true;
	return layout_stage(f->layout, out, msg);
}

/* Return the first component of every path in the tree. */
static const char *top_name(const struct fetch *f)
{
	return f->layout ? f->layout->target.leaf : "top";
}

static void record_progress(const struct fetch *f)
{
	if (f->on_progress)
		f->on_progress(f->arg);
}

/* --- Receiving */

static int malformed(struct reader *r)
{
	return tally_fail(r->msg, TALLY_EIO, "the node sent a malformed dump");
}

static int take_header(struct reader *r, const struct dump_record *record)
{
	struct fetch *f = r->f;
	const struct layout *l = f->layout;

	f->revision = record->revision;
	fetch_put_subject(f->space, f->prefix, &f->origin);
	tally_buf_put(&f->origin, record->origin.p, record->origin.len);
	if (f->origin.err || !record->origin.len)
		return malformed(r);
	if (!l || f->accepts_any_origin)
		return 0;
	/* There are no files of a known origin to protect. */
	if (!*l->current.name || !l->origin.len)
		return 0;
	if (tally_bytes_eq(
		tally_buf_bytes(&l->origin), tally_buf_bytes(&f->origin)))
		return 0;
	/* The remedy comes first, because a report has only the start
	 * of this. */
	return tally_fail(r->msg, TALLY_EPRECOND,
	    "this is another cluster or tenant; "
	    "if that is intended, start the mirror once with --force: "
	    "the directory mirrors %.*s, not %.*s",
	    (int)l->origin.len, (const char *)l->origin.p,
	    (int)record->origin.len, (const char *)record->origin.p);
}

static int take_data(struct reader *r, struct tally_bytes data)
{
	struct tree_entry *e;
	int err;

	if (r->fd < 0 || data.len > r->left)
		return malformed(r);
	e = &r->f->tree.v[r->f->tree.n - 1];
	err = tally_file_write_all(r->fd, data, e->path, r->msg);
	tree_hasher_add(&r->hasher, data);
	r->left -= data.len;
	if (err || r->left)
		return err;
	tree_hasher_end(&r->hasher, e->digest);
	if (close(r->fd))
		err = tally_fail_errno(r->msg, "write", e->path);
	r->fd = -1;
	return err;
}

static int take_file(
    struct reader *r, const char *path, const struct dump_record *record)
{
	char *parent =
	    tally_memdup(path, tally_path_parent(tally_bytes_str(path)));
	int err = r->f->layout ? 0 : malformed(r);

	r->left = dump_is_blob(record) ? record->size : record->value.len;
	if (!err && r->staging.fd < 0)
		err = open_staging(r->f, &r->staging, r->msg);
	if (!err && record->size &&
	    record->size > tally_file_free_bytes(r->staging.path))
		err = tally_fail(r->msg, TALLY_EFULL,
		    "no space left for the %" PRIu64 " bytes of %s",
		    record->size, path);
	if (!err && *parent)
		err = tally_dir_make(&r->staging, parent, 0700, r->msg);
	if (!err)
		err = tally_file_open(&r->staging, path,
		    O_WRONLY | O_CREAT | O_EXCL, &r->fd, r->msg);
	free(parent);
	tree_hasher_init(&r->hasher);
	return err ? err : take_data(r, record->value);
}

static int take_entry(struct reader *r, const struct dump_record *record)
{
	const struct tally_bytes prefix = tally_bytes_str(r->f->prefix);
	struct tally_bytes path = tally_bytes_str("");
	struct tree_entry *e;
	char *name;

	r->entries++;
	if (record->key.len > prefix.len &&
	    tally_bytes_starts(record->key, prefix))
		path = tally_bytes(
		    record->key.p + prefix.len, record->key.len - prefix.len);
	else if (record->kind > TALLY_KIND_DIR || r->entries > 1)
		return malformed(r);
	if (record->kind > TALLY_KIND_SYMLINK) {
		r->f->skipped++;
		return 0;
	}
	name = tally_format("%s%s%.*s", top_name(r->f), path.len ? "/" : "",
	    (int)path.len, (const char *)path.p);
	e = tree_add(&r->f->tree, tally_bytes_str(name), record->kind);
	free(name);
	e->mode = (uint32_t)record->mode;
	e->is_omitted = record->digest.len;
	if (e->kind == TALLY_KIND_SYMLINK)
		e->target = tally_memdup(record->value.p, record->value.len);
	else if (e->is_omitted)
		memcpy(e->digest, record->digest.p, BLOB_HASH_LEN);
	else if (e->kind == TALLY_KIND_FILE)
		return take_file(r, e->path, record);
	return 0;
}

static int take_line(struct reader *r)
{
	struct dump_record record;
	const int err = dump_decode(
	    &r->decoder, tally_buf_bytes(&r->line), &record, r->msg);

	tally_buf_reset(&r->line);
	if (err)
		return err;
	if (record.type == DUMP_ERROR)
		return tally_fail(r->msg, TALLY_EIO, "%.*s",
		    (int)record.value.len, (const char *)record.value.p);
	if (record.type == DUMP_DATA)
		return take_data(r, record.value);
	if (r->fd >= 0 || r->is_complete ||
	    (record.type == DUMP_HEADER) == (r->f->origin.len > 0))
		return malformed(r);
	if (record.type == DUMP_HEADER)
		return take_header(r, &record);
	if (record.type == DUMP_ENTRY)
		return take_entry(r, &record);
	r->is_complete = true;
	return record.entries == r->entries ? 0 : malformed(r);
}

static int on_part(struct tally_bytes part, void *arg)
{
	struct reader *r = arg;
	int err = 0;

	record_progress(r->f);
	while (!err && part.len && tally_buf_line(&r->line, &part))
		err = r->line.err ? malformed(r) : take_line(r);
	return err;
}

static int compare_digests(const void *a, const void *b)
{
	return memcmp(a, b, BLOB_HASH_LEN);
}

static void put_have(struct call *call, const struct tree *local)
{
	uint8_t *have = tally_alloc(local->n * BLOB_HASH_LEN + 1);
	size_t n = 0;

	for (size_t i = 0; i < local->n && n < HAVE_MAX; i++)
		if (local->v[i].kind == TALLY_KIND_FILE)
			memcpy(have + BLOB_HASH_LEN * n++, local->v[i].digest,
			    BLOB_HASH_LEN);
	qsort(have, n, BLOB_HASH_LEN, compare_digests);
	call_put(call, "have", tally_bytes(have, n * BLOB_HASH_LEN));
	free(have);
}

static bool is_interrupted(void *arg)
{
	const struct fetch *f = ((struct reader *)arg)->f;

	return f->interrupted && f->interrupted(f->arg);
}

static void on_retry(int code, const char *text, void *arg)
{
	(void)text;
	((struct reader *)arg)->was_busy = code == TALLY_EBUSY;
}

static int receive(struct reader *r)
{
	const struct fetch *f = r->f;
	struct tally_request request = {.deadline_ms = f->idle_ms,
	    .interrupted = is_interrupted,
	    .on_retry = on_retry,
	    .arg = r};
	struct tally_response response = {0};
	struct call call;
	int err;

	call_init(&call, op_find("dump_missing"));
	call_put_text(&call, "prefix", f->prefix);
	call_put_text(&call, "space", tally_space_name(f->space));
	if (f->at)
		call_put_number(&call, "point", f->at);
	if (f->layout)
		put_have(&call, &f->layout->tree);
	else
		call_put_text(&call, "outline", "true");
	err = call_encode(&call, &request, r->msg);
	request.is_read = true;
	request.linearizable = f->layout;
	*r->msg->text = '\0';
	if (!err)
		err = tally_stream(f->client, &request, on_part, r, &response);
	/* The deadline has cut the last attempt short. */
	if (err == TALLY_ECONN && r->was_busy && !f->origin.len)
		err = TALLY_EBUSY;
	if (err && !*r->msg->text)
		(void)tally_fail(r->msg, err, "%s",
		    *response.error.text ? response.error.text
					 : tally_err_text(err));
	if (!err && !r->is_complete)
		err = tally_fail(r->msg, TALLY_ECONN,
		    "the connection was closed before the end of the prefix");
	tally_response_fini(&response);
	call_fini(&call);
	return err;
}

/* Get the users that can search a directory of the store. */
static int read_readers(const struct fetch *f, struct tally_bytes path,
    enum tree_readers *out, struct tally_errmsg *msg)
{
	struct tally_request request = {
	    .interrupted = f->interrupted, .arg = f->arg};
	struct tally_response response = {0};
	struct call call;
	const char *mode;
	cJSON *json;
	int err;

	call_init(&call, op_find("fs_stat"));
	call_put(&call, "path", path);
	call_put_text(&call, "space", tally_space_name(f->space));
	if (f->at)
		call_put_number(&call, "point", f->at);
	err = call_encode(&call, &request, &response.error);
	request.linearizable = true;
	if (!err)
		err = tally_do(f->client, &request, &response);
	json = json_parse(&response.body);
	mode = json_get_str(json, "mode");
	if (err || !mode)
		err = tally_fail(msg, err ? err : TALLY_EIO,
		    "cannot read the mode of \"%.*s/\": %s", (int)path.len,
		    (const char *)path.p,
		    err ? response.error.text : "malformed response");
	else
		*out = tree_readers(TALLY_KIND_DIR,
		    tree_portable_mode((uint32_t)strtoul(mode, NULL, 8)));
	cJSON_Delete(json);
	tally_response_fini(&response);
	call_fini(&call);
	return err;
}

/* The directories above the prefix are not copied, so the top entry must
 * exclude the users that they exclude. */
static int narrow_top(struct fetch *f, struct tally_errmsg *msg)
{
	struct tally_bytes path = tally_path_trim(tally_bytes_str(f->prefix));
	struct tree_entry *top = f->tree.v;
	enum tree_readers allowed = TREE_EVERYONE;

	do {
		enum tree_readers readers = TREE_OWNER;
		int err;

		path.len = tally_path_parent(path);
		err = read_readers(f, path, &readers, msg);
		if (err)
			return err;
		allowed = MIN(allowed, readers);
	} while (path.len);
	if (tree_readers(top->kind, top->mode) <= allowed)
		return 0;
	f->narrowed_from = top->mode;
	top->mode &= allowed == TREE_GROUP ? ~007U : ~077U;
	return 0;
}

int fetch_read(struct fetch *f, struct tally_errmsg *msg)
{
	struct reader r = {.f = f, .msg = msg, .staging.fd = -1, .fd = -1};
	int err;

	tally_buf_init(&f->origin, PATH_MAX);
	tally_buf_init(&r.line, DUMP_RECORD_MAX);
	dump_decoder_init(&r.decoder);
	r.decoder.accepts_digests = true;
	err = receive(&r);
	if (r.fd >= 0)
		(void)close(r.fd);
	tally_dir_close(&r.staging);
	dump_decoder_fini(&r.decoder);
	tally_buf_fini(&r.line);
	if (err)
		return err;
	if (!f->tree.n)
		return tally_fail(msg, TALLY_ENOTFOUND,
		    "the prefix \"%s%s\" has no %s",
		    tally_name_prefix(f->space, tally_bytes_str(f->prefix)),
		    f->prefix,
		    f->space == TALLY_SPACE_BLOBS ? "blobs" : "keys");
	tree_sort(&f->tree);
	tree_add_parents(&f->tree);
	f->version = tree_version(&f->tree, strlen(top_name(f)));
	for (size_t i = 0; i < f->tree.n; i++)
		tree_localize(&f->tree.v[i], f->uid, f->gid);
	return f->layout ? narrow_top(f, msg) : 0;
}

void fetch_fini(struct fetch *f)
{
	tally_buf_fini(&f->origin);
	tree_fini(&f->tree);
}

/* --- Building */

struct builder {
	const struct tree *local;
	struct tally_dir current, staging;
	struct tally_errmsg *msg;
};

static const struct tree_entry *find_source(
    const struct tree *local, const struct tree_entry *wanted)
{
	const struct tree_entry *e = tree_find(local, wanted->path);

	for (size_t i = 0; !e || compare_digests(e->digest, wanted->digest);
	     i++) {
		if (i == local->n)
			return NULL;
		e = &local->v[i];
	}
	return e;
}

/* Copy rather than link, so that no command can alter the good version through
 * the new one. A file that is unchanged retains its modification time. */
static int copy_file(struct builder *b, const struct tree_entry *e)
{
	const struct tree_entry *source = find_source(b->local, e);
	uint8_t digest[BLOB_HASH_LEN] = {0};
	int from = -1, to = -1, err = 0;
	struct stat st;

	if (source) {
		err = tally_file_open(
		    &b->current, source->path, O_RDONLY, &from, b->msg);
		if (!err)
			err = tally_file_open(&b->staging, e->path,
			    O_WRONLY | O_CREAT | O_EXCL, &to, b->msg);
		if (!err)
			err = tree_read_file(from, to, e->path, digest, b->msg);
		if (!err && strcmp(source->path, e->path) == 0 &&
		    !fstat(from, &st))
			(void)futimens(
			    to, (struct timespec[]){st.st_atim, st.st_mtim});
	}
	if (from >= 0)
		(void)close(from);
	if (to >= 0)
		(void)close(to);
	if (err || !compare_digests(digest, e->digest))
		return err;
	return tally_fail(b->msg, TALLY_ECORRUPT,
	    "the local copy of %s has changed", e->path);
}

static int set_mode(struct builder *b, const struct tree_entry *e)
{
	const char *name;
	const int fd = tree_open_parent(&b->staging, e->path, &name);
	int err = 0;

	if (fd < 0 || fchmodat(fd, name, e->mode, 0))
		err = tally_fail_errno(b->msg, "create", e->path);
	if (fd >= 0)
		(void)close(fd);
	return err;
}

int fetch_build(
    struct fetch *f, struct layout_copy *out, struct tally_errmsg *msg)
{
	struct layout *l = f->layout;
	struct builder b = {
	    .local = &l->tree, .current.fd = -1, .staging.fd = -1, .msg = msg};
	int err = open_staging(f, &b.staging, msg);

	if (!err && *l->current.name)
		err = tally_dir_open(&l->dir, l->current.name, &b.current, msg);
	for (size_t i = 0; !err && i < f->tree.n; i++) {
		const struct tree_entry *e = &f->tree.v[i];

		if (e->kind == TALLY_KIND_DIR)
			err = tally_dir_make(&b.staging, e->path, 0700, msg);
		else if (e->is_omitted)
			err = copy_file(&b, e);
		record_progress(f);
	}
	if (err == TALLY_ECORRUPT) /* so that all files are read again */
		tree_fini(&l->tree);
	for (size_t i = f->tree.n; !err && i--;)
		if (f->tree.v[i].kind != TALLY_KIND_SYMLINK)
			err = set_mode(&b, &f->tree.v[i]);
	tally_dir_close(&b.current);
	tally_dir_close(&b.staging);
	return err ? err : layout_seal(l, f->version, out, msg);
}
