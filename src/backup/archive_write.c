// SPDX-License-Identifier: Apache-2.0
/* Writes backups as a tar archive with one zstd frame per member. */
#include <config.h>

#include "backup/archive_write.h"

#include <archive.h>
#include <archive_entry.h>
#include <fcntl.h>
#include <openssl/evp.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include <zstd.h>

#include "backup/blobs.h"
#include "backup/part.h"
#include "base/file.h"
#include "base/mem.h"

enum {
	WRITER_OUT_LEN = 1 << 20, /* output buffer, bytes */
	/* Above this level, zstd's default tables and windows are too large. */
	WRITER_PLAIN_LEVEL_MAX = 3,
	WRITER_WINDOW_LOG = 20,
};

struct backup_writer {
	/* Two running hashes: of the frame being written, and of the file. */
	crypto_generichash_state part_hash;
	crypto_generichash_state data_hash;
	EVP_MD_CTX *sha256;     /* of the file, for sha256sum(1) */
	size_t part_bytes;      /* target size in the current database */
	struct tally_buf frame; /* collects a frame for encryption */
	struct backup_manifest m;
	struct backup_writer_opts opts;
	char *dir;
	struct tally_path tmp;    /* dir/.tmp-<id> */
	struct tally_path target; /* dir/<id> */
	struct tally_path data;   /* tmp/data */
	bool published;
	int fd;
	struct archive *tar;
	ZSTD_CCtx *zstd;
	struct tally_buf raw; /* records of the part being filled */
	uint64_t part_entries;
	struct backup_database *db; /* current database, in m */
	bool counts;                /* db counts towards m.entries */
	size_t last_at;             /* previous key in raw; survives a reset */
	size_t last_len;            /* 0: no key in this database yet */
	uint8_t *out;               /* compressed, not written yet */
	size_t out_len;
	uint64_t raw_done; /* bytes of the frame before compression */
	uint64_t written;
	size_t part_cap; /* capacity of m.parts */
	int err;         /* first error */
	struct tally_errmsg msg;
};

static int writer_fail(struct backup_writer *w, int err, const char *what)
{
	if (w->err == 0)
		w->err = tally_fail(&w->msg, err, "%s: %s", w->data.s, what);
	return w->err;
}

static int writer_write(struct backup_writer *w, struct tally_bytes data)
{
	w->err = tally_file_write_all(w->fd, data, w->data.s, &w->msg);
	if (w->err)
		return w->err;
	(void)crypto_generichash_update(&w->data_hash, data.p, data.len);
	if (!EVP_DigestUpdate(w->sha256, data.p, data.len))
		return writer_fail(
		    w, TALLY_EINTERNAL, "cannot compute SHA-256");
	w->written += data.len;
	if (w->opts.progress)
		backup_progress_set(&w->opts.progress->bytes_done, w->written);
	if (!backup_progress_pace(w->opts.progress, data.len))
		return writer_fail(w, TALLY_EINTR, "cancelled");
	return 0;
}

static int writer_write_part(struct backup_writer *w, struct tally_bytes data)
{
	(void)crypto_generichash_update(&w->part_hash, data.p, data.len);
	for (size_t at = 0; w->err == 0 && at < data.len;
	     at += WRITER_OUT_LEN) {
		size_t left = data.len - at;

		(void)writer_write(
		    w, tally_bytes(data.p + at,
			   left < WRITER_OUT_LEN ? left : WRITER_OUT_LEN));
	}
	return w->err;
}

static int writer_emit(struct backup_writer *w)
{
	struct tally_bytes data = tally_bytes(w->out, w->out_len);

	w->out_len = 0;
	if (!w->opts.key)
		return writer_write_part(w, data);
	tally_buf_put(&w->frame, data.p, data.len);
	return w->frame.err
		   ? writer_fail(w, w->frame.err, tally_err_text(w->frame.err))
		   : 0;
}

/* Encrypt and write the frame that writer_emit() has collected. */
static int writer_seal(struct backup_writer *w, const char *name)
{
	struct tally_buf sealed;

	tally_buf_init(&sealed, crypt_sealed_size(w->frame.len));
	w->err = crypt_seal(
	    w->opts.key, name, tally_buf_bytes(&w->frame), &sealed, &w->msg);
	tally_buf_fini(&w->frame);
	if (w->err == 0)
		(void)writer_write_part(w, tally_buf_bytes(&sealed));
	tally_buf_fini(&sealed);
	return w->err;
}

static int writer_compress(
    struct backup_writer *w, struct tally_bytes data, ZSTD_EndDirective end)
{
	ZSTD_inBuffer in = {data.p, data.len, 0};
	size_t left;

	w->raw_done += data.len;
	do {
		ZSTD_outBuffer out = {w->out, WRITER_OUT_LEN, w->out_len};

		left = ZSTD_compressStream2(w->zstd, &out, &in, end);
		if (ZSTD_isError(left))
			return writer_fail(
			    w, TALLY_ENOMEM, ZSTD_getErrorName(left));
		w->out_len = out.pos;
		if (w->out_len == WRITER_OUT_LEN && writer_emit(w) != 0)
			return w->err;
	} while (end == ZSTD_e_continue ? in.pos < in.size : left > 0);
	return 0;
}

static void writer_begin_frame(struct backup_writer *w)
{
	int rc =
	    crypto_generichash_init(&w->part_hash, NULL, 0, BACKUP_HASH_LEN);

	tally_assert(rc == 0 && w->out_len == 0);
	w->raw_done = 0;
}

/* Finish the zstd frame and record its length and hash in *p. */
static int writer_end_frame(struct backup_writer *w, struct backup_part *p)
{
	uint64_t start = p->offset;

	if (writer_compress(w, tally_bytes(NULL, 0), ZSTD_e_end) != 0 ||
	    writer_emit(w) != 0 ||
	    (w->opts.key && writer_seal(w, p->name) != 0))
		return w->err;
	p->length = w->written - start;
	p->raw_length = w->raw_done;
	(void)crypto_generichash_final(&w->part_hash, p->hash, BACKUP_HASH_LEN);
	/* Start writeback now to shorten the final fsync and concurrent Raft
	 * log syncs. The final fsync reports any error. */
	(void)sync_file_range(
	    w->fd, (off_t)start, (off_t)p->length, SYNC_FILE_RANGE_WRITE);
	return 0;
}

/* Always reports success, because libarchive 3.6.2 leaks after a failed write.
 * The error is stored in w->err and further output is discarded. */
static ssize_t writer_on_tar(
    struct archive *a, void *arg, const void *p, size_t len)
{
	struct backup_writer *w = arg;

	(void)a;
	if (w->err == 0)
		(void)writer_compress(w, tally_bytes(p, len), ZSTD_e_continue);
	return (ssize_t)len;
}

static int writer_tar_failed(struct backup_writer *w)
{
	const char *what = archive_error_string(w->tar);

	return writer_fail(w, TALLY_EINTERNAL, what ? what : "tar failed");
}

/* Write one tar member; libarchive passes the output to writer_on_tar(). */
static int writer_member(
    struct backup_writer *w, const char *name, struct tally_bytes content)
{
	struct archive_entry *e = archive_entry_new();
	struct tm tm = {.tm_mday = 1};

	tally_assert(e);
	(void)strptime(w->m.created, "%Y-%m-%dT%H:%M:%S", &tm);
	archive_entry_set_pathname(e, name);
	archive_entry_set_filetype(e, AE_IFREG);
	archive_entry_set_perm(e, 0600);
	archive_entry_set_size(e, (la_int64_t)content.len);
	archive_entry_set_mtime(e, timegm(&tm), 0);
	if (archive_write_header(w->tar, e) != ARCHIVE_OK ||
	    archive_write_data(w->tar, content.p, content.len) !=
		(la_ssize_t)content.len ||
	    archive_write_finish_entry(w->tar) != ARCHIVE_OK)
		(void)writer_tar_failed(w);
	archive_entry_free(e);
	return w->err;
}

static int writer_open_tar(struct backup_writer *w)
{
	w->tar = archive_write_new();
	tally_assert(w->tar);
	/* Disable tar blocking so that output is unbuffered and each frame can
	 * end at a member boundary. */
	if (archive_write_set_format_pax_restricted(w->tar) != ARCHIVE_OK ||
	    archive_write_set_bytes_per_block(w->tar, 0) != ARCHIVE_OK ||
	    archive_write_set_bytes_in_last_block(w->tar, 1) != ARCHIVE_OK ||
	    archive_write_open(w->tar, w, NULL, writer_on_tar, NULL) !=
		ARCHIVE_OK)
		return writer_tar_failed(w);
	return 0;
}

static int writer_open_zstd(struct backup_writer *w)
{
	static const ZSTD_cParameter sizes[] = {
	    ZSTD_c_windowLog, ZSTD_c_hashLog, ZSTD_c_chainLog};
	size_t rc;

	w->zstd = ZSTD_createCCtx();
	w->out = tally_try_alloc(WRITER_OUT_LEN);
	if (!w->zstd || !w->out)
		return writer_fail(
		    w, TALLY_ENOMEM, tally_err_text(TALLY_ENOMEM));
	rc = ZSTD_CCtx_setParameter(
	    w->zstd, ZSTD_c_compressionLevel, w->opts.level);
	if (!ZSTD_isError(rc))
		rc = ZSTD_CCtx_setParameter(w->zstd, ZSTD_c_checksumFlag, 1);
	if (ZSTD_isError(rc))
		return writer_fail(w, TALLY_EINVAL, ZSTD_getErrorName(rc));
	if (w->opts.level > WRITER_PLAIN_LEVEL_MAX)
		for (size_t i = 0; i < sizeof(sizes) / sizeof(*sizes); i++)
			(void)ZSTD_CCtx_setParameter(
			    w->zstd, sizes[i], WRITER_WINDOW_LOG);
	/* Fails harmlessly if libzstd was built without threads. */
	if (w->opts.workers > 0)
		(void)ZSTD_CCtx_setParameter(
		    w->zstd, ZSTD_c_nbWorkers, w->opts.workers);
	return 0;
}

static int writer_put_status(struct backup_writer *w, enum backup_state state,
    const char *why, bool durable, struct tally_errmsg *msg)
{
	struct backup_status s = {.state = state};
	struct tally_path path;
	struct tally_buf b;
	int rc;

	memcpy(s.id, w->m.id, sizeof(s.id));
	s.entries_done = w->m.entries;
	s.entries_total = w->opts.entries_total;
	if (state == BACKUP_COMPLETE)
		s.entries_total = s.entries_done;
	s.bytes_written = w->written;
	(void)snprintf(s.error, sizeof(s.error), "%s", why);
	tally_buf_init(&b, BACKUP_STATUS_MAX);
	backup_status_encode(&s, &b);
	rc = b.err ? tally_fail(msg, b.err, "status: %s", tally_err_text(b.err))
		   : tally_file_join(w->tmp.s, "status", &path, msg);
	if (rc == 0)
		rc = tally_file_store(NULL, path.s, tally_buf_bytes(&b),
		    durable ? 0 : TALLY_FILE_NO_SYNC, msg);
	tally_buf_fini(&b);
	return rc;
}

static int writer_open_dir(struct backup_writer *w, const char *dir)
{
	char name[BACKUP_ID_LEN + 8];
	int rc;

	(void)snprintf(name, sizeof(name), ".tmp-%s", w->m.id);
	w->dir = tally_strdup(dir);
	rc = tally_file_join(dir, w->m.id, &w->target, &w->msg);
	if (rc == 0)
		rc = tally_file_join(dir, name, &w->tmp, &w->msg);
	if (rc == 0)
		rc = tally_file_join(w->tmp.s, "data", &w->data, &w->msg);
	if (rc == 0 && access(w->target.s, F_OK) == 0)
		rc =
		    tally_fail(&w->msg, TALLY_EEXIST, "%s exists", w->target.s);
	if (rc == 0)
		rc = tally_dir_create(NULL, w->tmp.s, &w->msg);
	if (rc)
		w->tmp.s[0] = '\0'; /* abort must not remove it */
	if (rc == 0)
		rc = writer_put_status(w, BACKUP_RUNNING, "", false, &w->msg);
	if (rc == 0)
		rc = tally_file_open(NULL, w->data.s,
		    O_WRONLY | O_CREAT | O_EXCL, &w->fd, &w->msg);
	w->err = rc;
	return rc;
}

static void writer_free(struct backup_writer *w)
{
	if (w->fd >= 0)
		(void)close(w->fd);
	if (w->err == 0)
		w->err = TALLY_EINTR; /* discard the tar trailer */
	(void)archive_write_free(w->tar);
	(void)ZSTD_freeCCtx(w->zstd);
	EVP_MD_CTX_free(w->sha256);
	tally_buf_fini(&w->raw);
	tally_buf_fini(&w->frame);
	backup_manifest_fini(&w->m);
	free(w->out);
	free(w->dir);
	free(w);
}

static void writer_init(struct backup_writer *w,
    const struct backup_manifest *base, const struct backup_writer_opts *opts)
{
	w->m = *base;
	w->m.state = BACKUP_COMPLETE;
	w->m.entries = w->m.bytes = w->m.size = 0;
	w->m.parts = NULL;
	w->m.part_count = w->m.database_count = 0;
	if (opts)
		w->opts = *opts;
	w->m.is_encrypted = w->opts.key != NULL;
	tally_buf_init(&w->frame, BACKUP_PART_STORED_MAX);
	if (w->opts.level == 0)
		w->opts.level = BACKUP_LEVEL;
	if (w->opts.workers == 0)
		w->opts.workers = BACKUP_WORKERS;
	if (w->opts.part_bytes == 0)
		w->opts.part_bytes = BACKUP_PART_TARGET;
	if (w->opts.progress)
		backup_progress_set(
		    &w->opts.progress->entries_total, w->opts.entries_total);
	w->fd = -1;
	/* A single record may exceed the target part size. */
	tally_buf_init(&w->raw, w->opts.part_bytes + BACKUP_RECORD_HEAD +
				    BACKUP_KEY_MAX + BACKUP_VALUE_MAX);
}

int backup_writer_open(const char *dir, const struct backup_manifest *base,
    const struct backup_writer_opts *opts, struct backup_writer **out,
    struct tally_errmsg *msg)
{
	struct backup_writer *w;
	int rc = backup_manifest_check(base, msg);

	if (rc)
		return rc;
	w = tally_new_aligned(struct backup_writer);
	writer_init(w, base, opts);
	tally_assert(w->opts.part_bytes <= BACKUP_PART_TARGET);
	rc = crypto_generichash_init(&w->data_hash, NULL, 0, BACKUP_HASH_LEN);
	tally_assert(rc == 0);
	rc = writer_open_dir(w, dir);
	w->sha256 = EVP_MD_CTX_new();
	if (rc == 0 &&
	    (!w->sha256 || !EVP_DigestInit_ex(w->sha256, EVP_sha256(), NULL)))
		rc = writer_fail(w, TALLY_ENOMEM, "cannot compute SHA-256");
	if (rc == 0)
		rc = writer_open_zstd(w);
	if (rc == 0)
		rc = writer_open_tar(w);
	if (rc) {
		if (msg)
			*msg = w->msg;
		backup_writer_abort(w, w->msg.text);
		return rc;
	}
	*out = w;
	return 0;
}

/* Reserve the next element of m.parts without incrementing part_count. */
static struct backup_part *writer_new_part(struct backup_writer *w)
{
	size_t n = w->m.part_count;

	if (n >= w->part_cap) {
		w->part_cap = w->part_cap ? 2 * w->part_cap : 64;
		w->m.parts = tally_realloc(
		    w->m.parts, w->part_cap * sizeof(*w->m.parts));
	}
	w->m.parts[n] = (struct backup_part){.offset = w->written};
	return &w->m.parts[n];
}

/* Assumes that the pending part is incompressible. */
static bool writer_has_space(const struct backup_writer *w)
{
	return tally_file_free_bytes(w->tmp.s) >=
	       w->opts.min_free_bytes + w->raw.len;
}

/* Write the records gathered so far as one part. */
static int writer_flush(struct backup_writer *w)
{
	struct backup_part *p;

	if (w->err || w->raw.len == 0)
		return w->err;
	if (!writer_has_space(w))
		return writer_fail(w, TALLY_EFULL,
		    "the disk would have less than min_free_bytes left");
	if (backup_progress_cancelled(w->opts.progress))
		return writer_fail(w, TALLY_EINTR, "cancelled");
	if (w->m.part_count == BACKUP_PARTS_MAX)
		return writer_fail(w, TALLY_ETOOBIG, "too many parts");
	p = writer_new_part(w);
	backup_index_name(w->m.part_count, p->name);
	memcpy(p->db, w->db->name, sizeof(p->db));
	p->entries = w->part_entries;
	writer_begin_frame(w);
	if (writer_member(w, p->name, tally_buf_bytes(&w->raw)) != 0 ||
	    writer_end_frame(w, p) != 0)
		return w->err;
	w->m.part_count++;
	w->part_entries = 0;
	tally_buf_reset(&w->raw);
	w->err = writer_put_status(w, BACKUP_RUNNING, "", false, &w->msg);
	return w->err;
}

int backup_writer_begin_db(struct backup_writer *w, const char *name)
{
	if (writer_flush(w) != 0)
		return w->err;
	tally_assert(w->m.database_count < BACKUP_DATABASES_MAX);
	tally_assert(strlen(name) < BACKUP_NAME_SIZE);
	w->db = &w->m.databases[w->m.database_count++];
	*w->db = (struct backup_database){.entries = 0};
	memcpy(w->db->name, name, strlen(name) + 1);
	w->counts = strcmp(name, BACKUP_MAIN_DB) == 0;
	w->part_bytes = *w->m.parent && strcmp(name, BACKUP_CHUNK_DB) != 0 &&
				w->opts.part_bytes > BACKUP_PART_INCREMENTAL
			    ? BACKUP_PART_INCREMENTAL
			    : w->opts.part_bytes;
	w->last_len = 0;
	return 0;
}

static int writer_check(
    struct backup_writer *w, struct tally_bytes key, struct tally_bytes value)
{
	if (key.len == 0 || key.len > BACKUP_KEY_MAX ||
	    value.len > BACKUP_VALUE_MAX)
		return writer_fail(
		    w, TALLY_ETOOBIG, "a record is too large for a backup");
	if (w->last_len &&
	    tally_bytes_cmp(
		tally_bytes(w->raw.p + w->last_at, w->last_len), key) >= 0)
		return writer_fail(
		    w, TALLY_ECORRUPT, "store keys are not in order");
	return 0;
}

int backup_writer_put(
    struct backup_writer *w, struct tally_bytes key, struct tally_bytes value)
{
	size_t len = BACKUP_RECORD_HEAD + key.len + value.len;
	uint8_t *p;

	tally_assert(w->db);
	if (w->err || writer_check(w, key, value) != 0)
		return w->err;
	if (w->raw.len + len > w->part_bytes && writer_flush(w) != 0)
		return w->err;
	p = tally_buf_room(&w->raw, len);
	if (!p)
		return writer_fail(w, w->raw.err, tally_err_text(w->raw.err));
	put_le32(p, (uint32_t)key.len);
	put_le32(p + 4, (uint32_t)value.len);
	memcpy(p + BACKUP_RECORD_HEAD, key.p, key.len);
	if (value.len)
		memcpy(p + BACKUP_RECORD_HEAD + key.len, value.p, value.len);
	w->last_at = w->raw.len + BACKUP_RECORD_HEAD;
	w->last_len = key.len;
	w->raw.len += len;
	w->part_entries++;
	w->db->entries++;
	w->m.entries += w->counts;
	w->m.bytes += key.len + value.len;
	if (w->opts.progress && !*w->m.parent)
		backup_progress_set(
		    &w->opts.progress->entries_done, w->m.entries);
	return 0;
}

void backup_writer_set_state(
    struct backup_writer *w, const struct store_state *st)
{
	backup_manifest_set_state(&w->m, st);
}

const char *backup_writer_error(const struct backup_writer *w)
{
	return w->msg.text;
}

const char *backup_writer_data_path(const struct backup_writer *w)
{
	return w->data.s;
}

/* Write the manifest member, the tar trailer and the index. */
static int writer_put_end(struct backup_writer *w)
{
	struct backup_part *p = writer_new_part(w);
	struct tally_buf b;

	tally_buf_init(&b, BACKUP_PART_RAW_MAX);
	backup_manifest_encode(&w->m, &b);
	memcpy(p->name, BACKUP_MANIFEST_NAME, sizeof(BACKUP_MANIFEST_NAME));
	if (b.err)
		(void)writer_fail(w, b.err, tally_err_text(b.err));
	if (w->err)
		goto out;
	writer_begin_frame(w);
	if (writer_member(w, p->name, tally_buf_bytes(&b)) != 0)
		goto out;
	if (archive_write_close(w->tar) != ARCHIVE_OK)
		(void)writer_tar_failed(w);
	if (w->err || writer_end_frame(w, p) != 0)
		goto out;
	tally_buf_reset(&b);
	backup_index_encode(w->m.parts, w->m.part_count + 1, &b);
	if (b.err)
		(void)writer_fail(w, b.err, tally_err_text(b.err));
	else
		(void)writer_write(w, tally_buf_bytes(&b));
out:
	tally_buf_fini(&b);
	return w->err;
}

/* Write the external manifest, which adds the data file's size and hash. */
static int writer_put_manifest(struct backup_writer *w)
{
	struct tally_path path;
	struct tally_buf b;
	int rc;

	w->m.size = w->written;
	(void)crypto_generichash_final(
	    &w->data_hash, w->m.data_hash, BACKUP_HASH_LEN);
	if (!EVP_DigestFinal_ex(w->sha256, w->m.sha256, NULL))
		return writer_fail(
		    w, TALLY_EINTERNAL, "cannot compute SHA-256");
	tally_buf_init(&b, BACKUP_PART_RAW_MAX);
	backup_manifest_encode(&w->m, &b);
	rc = b.err ? tally_fail(
			 &w->msg, b.err, "manifest: %s", tally_err_text(b.err))
		   : tally_file_join(
			 w->tmp.s, BACKUP_MANIFEST_NAME, &path, &w->msg);
	if (rc == 0)
		rc = tally_file_store(
		    NULL, path.s, tally_buf_bytes(&b), 0, &w->msg);
	tally_buf_fini(&b);
	return rc;
}

int backup_writer_finish(struct backup_writer *w,
    const struct backup_manifest **out_m, struct tally_errmsg *msg)
{
	int rc = writer_flush(w);

	if (rc == 0)
		rc = writer_put_end(w);
	/* Leave the memory to the verification. */
	tally_buf_fini(&w->raw);
	(void)ZSTD_freeCCtx(w->zstd);
	w->zstd = NULL;
	if (rc == 0)
		rc = tally_file_sync(w->fd, w->data.s, &w->msg);
	if (rc == 0)
		rc = writer_put_manifest(w);
	if (rc == 0)
		rc = writer_put_status(w, BACKUP_COMPLETE, "", true, &w->msg);
	if (rc == 0)
		rc = tally_dir_sync(NULL, w->tmp.s, &w->msg);
	w->err = rc;
	if (rc && msg)
		*msg = w->msg;
	if (rc == 0 && out_m)
		*out_m = &w->m;
	return rc;
}

int backup_writer_publish(struct backup_writer *w, struct tally_errmsg *msg)
{
	int rc;

	tally_assert(w->m.size && w->err == 0);
	rc = tally_file_rename(NULL, w->tmp.s, w->target.s, msg);
	if (rc)
		return rc;
	w->published = true;
	rc = tally_dir_sync(NULL, w->dir, msg);
	if (rc)
		return rc;
	writer_free(w);
	return 0;
}

static int writer_upload_data(struct backup_writer *w,
    struct object_store *store, const char *name, struct tally_errmsg *msg)
{
	struct object_writer *to = NULL;
	int fd = open(w->data.s, O_RDONLY | O_CLOEXEC);
	int rc;

	if (fd < 0)
		return tally_fail_errno(msg, "open", w->data.s);
	rc = object_writer_open(store, name, &to, msg);
	for (uint64_t at = 0; rc == 0 && at < w->written;
	     at += WRITER_OUT_LEN) {
		uint64_t left = w->written - at;
		size_t len =
		    left < WRITER_OUT_LEN ? (size_t)left : WRITER_OUT_LEN;

		rc = tally_file_read_at(fd, at, w->out, len, w->data.s, msg);
		if (rc == 0)
			rc = object_writer_write(
			    to, tally_bytes(w->out, len), msg);
		if (rc == 0 && !backup_progress_pace(w->opts.progress, len))
			rc = tally_fail(msg, TALLY_EINTR, "cancelled");
	}
	(void)close(fd);
	if (rc == 0)
		return object_writer_commit(to, msg);
	object_writer_abort(to);
	return rc;
}

int backup_writer_upload(struct backup_writer *w, struct object_store *store,
    struct tally_errmsg *msg)
{
	char *data = tally_format("%s/data", w->m.id);
	char *manifest = tally_format("%s/%s", w->m.id, BACKUP_MANIFEST_NAME);
	struct tally_buf b;
	uint64_t size;
	int rc = object_stat(store, data, &size, msg);

	tally_assert(w->m.size && w->err == 0);
	tally_buf_init(&b, BACKUP_PART_RAW_MAX);
	backup_manifest_encode(&w->m, &b);
	if (rc == 0)
		rc = tally_fail(msg, TALLY_EEXIST,
		    "%s already exists; every cluster needs a location of its "
		    "own",
		    data);
	else if (rc == TALLY_ENOTFOUND && b.err)
		rc = tally_fail(msg, b.err, "%s", tally_err_text(b.err));
	else if (rc == TALLY_ENOTFOUND)
		rc = writer_upload_data(w, store, data, msg);
	if (rc == 0)
		rc = object_create(store, manifest, tally_buf_bytes(&b), msg);
	tally_buf_fini(&b);
	free(manifest);
	free(data);
	if (rc) {
		tally_fail_prefix(msg, "upload failed");
		return rc;
	}
	(void)tally_file_remove_tree(NULL, w->tmp.s, NULL);
	writer_free(w);
	return 0;
}

void backup_writer_abort(struct backup_writer *w, const char *why)
{
	static const char *const names[] = {
	    "data", BACKUP_MANIFEST_NAME, "status"};
	struct tally_path p;

	if (!w)
		return;
	/* Undo a rename that could not be made durable. */
	if (w->published)
		(void)rename(w->target.s, w->tmp.s);
	if (w->tmp.s[0]) {
		/* Remove the data first to free space for the status file. */
		for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++)
			if (tally_file_join(w->tmp.s, names[i], &p, NULL) == 0)
				(void)unlink(p.s);
		if (writer_put_status(w, BACKUP_FAILED, why, false, NULL) != 0)
			(void)tally_file_remove_tree(NULL, w->tmp.s, NULL);
	}
	writer_free(w);
}
