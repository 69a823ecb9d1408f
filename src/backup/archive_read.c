// SPDX-License-Identifier: Apache-2.0
/* Reads and validates backup files part by part. */
#include <config.h>

#include "backup/archive_read.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <zstd.h>

#include "backup/io.h"
#include "base/mem.h"
#include "base/thread.h"

/* A scratch buffer; growing it discards the contents. */
struct reader_buffer {
	uint8_t *p;
	size_t cap;
};

enum { READER_SLOTS = 2 /* current and prefetched part */ };

struct backup_reader {
	crypto_generichash_state data_hash; /* of the parts read so far */
	char *path;
	int fd;
	uint64_t size;
	size_t index_len;
	struct backup_part *parts; /* part_count, the last is the manifest */
	size_t part_count;
	struct backup_manifest m;
	ZSTD_DCtx *zstd;
	struct reader_buffer stored;
	struct reader_buffer raw[READER_SLOTS];
	/* Running totals, and the previous key for the order check. */
	uint64_t entries;
	uint64_t bytes;
	uint8_t last[BACKUP_KEY_MAX];
	size_t last_len;
};

static int reader_no_index(struct tally_errmsg *msg)
{
	return tally_fail(
	    msg, TALLY_ECORRUPT, "index is corrupt or the file is truncated");
}

static int reader_corrupt(
    struct tally_errmsg *msg, const char *part, const char *why)
{
	return tally_fail(
	    msg, TALLY_ECORRUPT, "part %s is corrupt: %s", part, why);
}

static int reader_no_memory(struct tally_errmsg *msg)
{
	return tally_fail(
	    msg, TALLY_ENOMEM, "%s", tally_err_text(TALLY_ENOMEM));
}

static int reader_reserve(
    struct reader_buffer *s, size_t len, struct tally_errmsg *msg)
{
	if (len <= s->cap)
		return 0;
	free(s->p);
	s->cap = 0;
	s->p = tally_try_alloc(len);
	if (!s->p)
		return reader_no_memory(msg);
	s->cap = len;
	return 0;
}

/* Read a compressed part into r->stored and verify its hash. */
static int reader_load(struct backup_reader *r, const struct backup_part *p,
    struct tally_errmsg *msg)
{
	uint8_t hash[BACKUP_HASH_LEN];
	size_t len = (size_t)p->length;
	int rc = reader_reserve(&r->stored, len, msg);

	if (rc)
		return rc;
	rc =
	    backup_io_read_at(r->fd, p->offset, r->stored.p, len, r->path, msg);
	if (rc == TALLY_ECORRUPT)
		return reader_corrupt(msg, p->name, "unexpected end of file");
	if (rc)
		return rc;
	(void)crypto_generichash(hash, sizeof(hash), r->stored.p, len, NULL, 0);
	if (memcmp(hash, p->hash, sizeof(hash)) != 0)
		return reader_corrupt(msg, p->name, "hash mismatch");
	return 0;
}

/* Load part i, decompress it into raw and locate the tar member's content. */
static int reader_part(struct backup_reader *r, size_t i,
    struct reader_buffer *raw, struct tally_bytes *out_content,
    struct tally_errmsg *msg)
{
	const struct backup_part *p = &r->parts[i];
	bool last = i + 1 == r->part_count;
	size_t n;
	int rc = reader_load(r, p, msg);

	if (rc == 0)
		rc = reader_reserve(raw, (size_t)p->raw_length, msg);
	if (rc)
		return rc;
	n = ZSTD_decompressDCtx(r->zstd, raw->p, (size_t)p->raw_length,
	    r->stored.p, (size_t)p->length);
	if (ZSTD_isError(n))
		return reader_corrupt(msg, p->name, ZSTD_getErrorName(n));
	if (n != p->raw_length)
		return reader_corrupt(
		    msg, p->name, "decompressed size mismatch");
	if (backup_part_content(
		tally_bytes(raw->p, n), p->name, last, out_content) != 0)
		return reader_corrupt(msg, p->name, "invalid tar header");
	return 0;
}

static int reader_open_file(struct backup_reader *r, struct tally_errmsg *msg)
{
	struct stat st;

	r->fd = open(r->path, O_RDONLY | O_CLOEXEC);
	if (r->fd < 0 || fstat(r->fd, &st) != 0)
		return tally_fail(msg, tally_err_from_errno(errno),
		    "cannot open: %s", strerror(errno));
	if (!S_ISREG(st.st_mode))
		return tally_fail(msg, TALLY_EINVAL, "not a regular file");
	r->size = (uint64_t)st.st_size;
	(void)posix_fadvise(r->fd, 0, 0, POSIX_FADV_SEQUENTIAL);
	return 0;
}

static int reader_open_index(struct backup_reader *r, struct tally_errmsg *msg)
{
	uint8_t trailer[BACKUP_TRAILER_LEN];
	uint64_t at;
	int rc;

	if (r->size < sizeof(trailer))
		return reader_no_index(msg);
	rc = backup_io_read_at(r->fd, r->size - sizeof(trailer), trailer,
	    sizeof(trailer), r->path, msg);
	if (rc)
		return rc;
	if (backup_index_find(trailer, r->size, &r->index_len) != 0)
		return reader_no_index(msg);
	rc = reader_reserve(&r->stored, r->index_len, msg);
	if (rc)
		return rc;
	at = r->size - r->index_len;
	rc = backup_io_read_at(
	    r->fd, at, r->stored.p, r->index_len, r->path, msg);
	if (rc)
		return rc;
	rc = backup_index_decode(tally_bytes(r->stored.p, r->index_len), at,
	    &r->parts, &r->part_count);
	if (rc == TALLY_EVERSION)
		return tally_fail(
		    msg, rc, "the backup's format is newer than this program");
	if (rc == TALLY_ENOMEM)
		return reader_no_memory(msg);
	return rc ? reader_no_index(msg) : 0;
}

/* Check that the manifest and the index describe the same parts. */
static int reader_compare(
    const struct backup_reader *r, struct tally_errmsg *msg)
{
	bool same = r->m.part_count + 1 == r->part_count;
	uint64_t raw = 0;

	for (size_t i = 0; same && i < r->m.part_count; i++) {
		const struct backup_part *a = &r->m.parts[i];
		const struct backup_part *b = &r->parts[i];

		same = strcmp(a->name, b->name) == 0 &&
		       a->offset == b->offset && a->length == b->length &&
		       a->raw_length == b->raw_length &&
		       memcmp(a->hash, b->hash, sizeof(a->hash)) == 0;
		raw += b->raw_length;
	}
	same = same && r->m.bytes <= raw;
	return same && r->m.state == BACKUP_COMPLETE
		   ? 0
		   : reader_corrupt(
			 msg, BACKUP_MANIFEST_NAME, "does not match the index");
}

static int reader_open_manifest(
    struct backup_reader *r, struct tally_errmsg *msg)
{
	size_t limit =
	    BACKUP_MANIFEST_BASE + (r->part_count - 1) * BACKUP_MANIFEST_PART;
	struct tally_bytes content;
	int rc = reader_part(r, r->part_count - 1, &r->raw[0], &content, msg);

	if (rc)
		return rc;
	if (content.len > limit)
		return reader_corrupt(msg, BACKUP_MANIFEST_NAME, "too large");
	rc = backup_manifest_decode(content, &r->m, msg);
	if (rc) {
		tally_fail_prefix(msg, "part %s is %s", BACKUP_MANIFEST_NAME,
		    rc == TALLY_ECORRUPT ? "corrupt" : "not readable");
		return rc;
	}
	return reader_compare(r, msg);
}

int backup_reader_open(
    const char *path, struct backup_reader **out, struct tally_errmsg *msg)
{
	struct backup_reader *r = tally_new_aligned(struct backup_reader);
	int rc;

	r->path = tally_strdup(path);
	r->fd = -1;
	r->zstd = ZSTD_createDCtx();
	rc = r->zstd ? 0 : reader_no_memory(msg);
	if (rc == 0)
		rc = reader_open_file(r, msg);
	if (rc == 0)
		rc = reader_open_index(r, msg);
	if (rc == 0)
		rc = reader_open_manifest(r, msg);
	if (rc) {
		tally_fail_prefix(msg, "%s", path);
		backup_reader_close(r);
		return rc;
	}
	*out = r;
	return 0;
}

void backup_reader_close(struct backup_reader *r)
{
	if (!r)
		return;
	if (r->fd >= 0)
		(void)close(r->fd);
	(void)ZSTD_freeDCtx(r->zstd);
	backup_manifest_fini(&r->m);
	free(r->parts);
	free(r->stored.p);
	for (size_t i = 0; i < READER_SLOTS; i++)
		free(r->raw[i].p);
	free(r->path);
	free(r);
}

const struct backup_manifest *backup_reader_manifest(
    const struct backup_reader *r)
{
	return &r->m;
}

uint64_t backup_reader_size(const struct backup_reader *r)
{
	return r->size;
}

/* Returns TALLY_ECORRUPT for invalid records. An error from on_record is stored
 * in *out_cb_err instead. */
static int reader_records(struct backup_reader *r, const struct backup_part *p,
    struct tally_bytes content, backup_record_fn on_record, void *arg,
    int *out_cb_err)
{
	struct tally_reader in = tally_reader(content.p, content.len);
	struct tally_bytes last = tally_bytes(r->last, r->last_len);
	struct tally_bytes key, value;
	uint64_t n = 0;

	for (; in.left; n++) {
		if (backup_part_next(&in, &key, &value) != 0)
			return TALLY_ECORRUPT;
		if (last.len && tally_bytes_cmp(last, key) >= 0)
			return TALLY_ECORRUPT;
		last = key;
		r->bytes += key.len + value.len;
		*out_cb_err = on_record ? on_record(p->db, key, value, arg) : 0;
		if (*out_cb_err)
			return 0;
	}
	if (strcmp(p->db, BACKUP_MAIN_DB) == 0)
		r->entries += n;
	memmove(r->last, last.p, last.len);
	r->last_len = last.len;
	return n && n == p->entries ? 0 : TALLY_ECORRUPT;
}

static int reader_take_part(struct backup_reader *r, size_t i,
    struct tally_bytes content, backup_record_fn on_record, void *arg,
    int *out_cb_err, struct tally_errmsg *msg)
{
	const struct backup_part *p = &r->m.parts[i];

	if (i == 0 || strcmp(p->db, r->m.parts[i - 1].db) != 0)
		r->last_len = 0;
	if (reader_records(r, p, content, on_record, arg, out_cb_err) != 0)
		return reader_corrupt(msg, p->name, "invalid records");
	return 0;
}

/* Publish progress and check for cancellation. */
static int reader_tick(const struct backup_reader *r, uint64_t bytes,
    struct backup_progress *progress, struct tally_errmsg *msg)
{
	if (!progress)
		return 0;
	backup_progress_set(&progress->entries_done, r->entries);
	backup_progress_set(&progress->bytes_done, bytes);
	if (backup_progress_cancelled(progress))
		return tally_fail(msg, TALLY_EINTR, "cancelled");
	return 0;
}

/* ---- Prefetch thread ---- */

struct reader_slot {
	struct tally_bytes content;
	int rc;
	struct tally_errmsg msg;
};

/* While it runs, the prefetch thread owns r->stored, r->zstd, r->data_hash and
 * the unfilled slots. */
struct prefetch {
	struct backup_reader *r;
	pthread_t thread;
	pthread_mutex_t lock; /* protects the fields below */
	pthread_cond_t changed;
	size_t filled; /* parts prefetched */
	size_t taken;  /* parts consumed */
	bool stop;
	struct reader_slot slots[READER_SLOTS];
};

static bool prefetch_wait_slot(struct prefetch *a, size_t i)
{
	bool stop;

	(void)pthread_mutex_lock(&a->lock);
	while (!a->stop && i - a->taken >= READER_SLOTS)
		(void)pthread_cond_wait(&a->changed, &a->lock);
	stop = a->stop;
	(void)pthread_mutex_unlock(&a->lock);
	return !stop;
}

static void prefetch_publish(struct prefetch *a, size_t n)
{
	(void)pthread_mutex_lock(&a->lock);
	a->filled = n;
	(void)pthread_cond_signal(&a->changed);
	(void)pthread_mutex_unlock(&a->lock);
}

static void *prefetch_main(void *arg)
{
	struct prefetch *a = arg;
	struct backup_reader *r = a->r;

	for (size_t i = 0; i < r->m.part_count; i++) {
		struct reader_slot *s = &a->slots[i % READER_SLOTS];

		if (!prefetch_wait_slot(a, i))
			break;
		s->rc = reader_part(
		    r, i, &r->raw[i % READER_SLOTS], &s->content, &s->msg);
		if (s->rc == 0)
			(void)crypto_generichash_update(&r->data_hash,
			    r->stored.p, (size_t)r->parts[i].length);
		prefetch_publish(a, i + 1);
		if (s->rc)
			break;
	}
	return NULL;
}

/* Allocate all buffers up front, then start the prefetch thread. */
static int prefetch_start(
    struct prefetch *a, struct backup_reader *r, struct tally_errmsg *msg)
{
	uint64_t stored = 0, raw = 0;
	int rc;

	for (size_t i = 0; i < r->m.part_count; i++) {
		if (stored < r->parts[i].length)
			stored = r->parts[i].length;
		if (raw < r->parts[i].raw_length)
			raw = r->parts[i].raw_length;
	}
	rc = reader_reserve(&r->stored, (size_t)stored, msg);
	for (size_t i = 0; rc == 0 && i < READER_SLOTS; i++)
		rc = reader_reserve(&r->raw[i], (size_t)raw, msg);
	if (rc)
		return rc;
	*a = (struct prefetch){.r = r,
	    .lock = PTHREAD_MUTEX_INITIALIZER,
	    .changed = PTHREAD_COND_INITIALIZER};
	rc = tally_thread_start(&a->thread, "backup-read", prefetch_main, a);
	return rc ? tally_fail(msg, rc, "cannot start the prefetch thread") : 0;
}

static void prefetch_stop(struct prefetch *a)
{
	(void)pthread_mutex_lock(&a->lock);
	a->stop = true;
	(void)pthread_cond_signal(&a->changed);
	(void)pthread_mutex_unlock(&a->lock);
	(void)pthread_join(a->thread, NULL);
	(void)pthread_cond_destroy(&a->changed);
	(void)pthread_mutex_destroy(&a->lock);
}

/* Wait for part i. Its content is valid until the next call. */
static int prefetch_next(struct prefetch *a, size_t i,
    struct tally_bytes *out_content, struct tally_errmsg *msg)
{
	const struct reader_slot *s = &a->slots[i % READER_SLOTS];

	(void)pthread_mutex_lock(&a->lock);
	a->taken = i;
	(void)pthread_cond_signal(&a->changed);
	while (a->filled <= i)
		(void)pthread_cond_wait(&a->changed, &a->lock);
	(void)pthread_mutex_unlock(&a->lock);
	if (s->rc)
		return tally_fail(msg, s->rc, "%s", s->msg.text);
	*out_content = s->content;
	return 0;
}

static int reader_run(struct backup_reader *r, struct prefetch *a,
    struct backup_progress *progress, backup_record_fn on_record, void *arg,
    int *out_cb_err, struct tally_errmsg *msg)
{
	struct tally_bytes content = {NULL, 0};
	int rc = 0;

	for (size_t i = 0; rc == 0 && i < r->m.part_count; i++) {
		rc = prefetch_next(a, i, &content, msg);
		if (rc == 0)
			rc = reader_take_part(
			    r, i, content, on_record, arg, out_cb_err, msg);
		if (rc || *out_cb_err)
			return rc;
		rc = reader_tick(r, r->parts[i + 1].offset, progress, msg);
	}
	if (rc == 0 && (r->entries != r->m.entries || r->bytes != r->m.bytes))
		rc = reader_corrupt(
		    msg, BACKUP_MANIFEST_NAME, "record count mismatch");
	return rc;
}

int backup_reader_run(struct backup_reader *r, struct backup_progress *progress,
    backup_record_fn on_record, void *arg, struct tally_errmsg *msg)
{
	struct prefetch a;
	int cb_err = 0;
	int rc;

	rc = crypto_generichash_init(&r->data_hash, NULL, 0, BACKUP_HASH_LEN);
	tally_assert(rc == 0 && r->entries == 0);
	if (progress)
		backup_progress_set(&progress->entries_total, r->m.entries);
	rc = prefetch_start(&a, r, msg);
	if (rc == 0) {
		rc = reader_run(r, &a, progress, on_record, arg, &cb_err, msg);
		prefetch_stop(&a);
	}
	if (rc)
		tally_fail_prefix(msg, "%s", r->path);
	return rc ? rc : cb_err;
}

int backup_reader_data_hash(struct backup_reader *r,
    uint8_t out[BACKUP_HASH_LEN], struct tally_errmsg *msg)
{
	const struct backup_part *p = &r->parts[r->part_count - 1];
	uint64_t at = r->size - r->index_len;
	int rc = reader_load(r, p, msg);

	if (rc == 0) {
		(void)crypto_generichash_update(
		    &r->data_hash, r->stored.p, (size_t)p->length);
		rc = reader_reserve(&r->stored, r->index_len, msg);
	}
	if (rc == 0)
		rc = backup_io_read_at(
		    r->fd, at, r->stored.p, r->index_len, r->path, msg);
	if (rc) {
		tally_fail_prefix(msg, "%s", r->path);
		return rc;
	}
	(void)crypto_generichash_update(
	    &r->data_hash, r->stored.p, r->index_len);
	(void)crypto_generichash_final(&r->data_hash, out, BACKUP_HASH_LEN);
	return 0;
}
