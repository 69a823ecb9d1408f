// SPDX-License-Identifier: Apache-2.0
/* Reads and validates backup files part by part. */
#include <config.h>

#include "backup/archive_read.h"

#include <errno.h>
#include <fcntl.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <zstd.h>

#include "base/file.h"
#include "base/mem.h"

#define NO_PART SIZE_MAX

struct backup_reader {
	crypto_generichash_state data_hash; /* of the checked parts */
	struct object_store *store;         /* NULL if fd is used */
	struct crypt_key *key;
	char *name;
	int fd;
	uint64_t size;
	size_t index_len;
	struct backup_part *parts; /* part_count, the last is the manifest */
	size_t part_count;
	struct backup_manifest m;
	bool is_sealed;
	uint8_t *raw;  /* the decompressed part `loaded` */
	size_t loaded; /* or NO_PART */
	struct tally_bytes content;
	/* The parts read in sequence, their total, and their last key. */
	size_t checked;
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

/* Read exactly len bytes. The caller finalizes out, also after a failure. */
static int reader_read(struct backup_reader *r, uint64_t offset, size_t len,
    struct tally_buf *out, struct tally_errmsg *msg)
{
	int rc;

	tally_buf_init(out, len);
	if (!tally_buf_room(out, len))
		return reader_no_memory(msg);
	if (!r->store) {
		out->len = len;
		return tally_file_read_at(
		    r->fd, offset, out->p, len, r->name, msg);
	}
	rc = object_read(r->store, r->name, offset, len, out, msg);
	return rc == 0 && out->len != len ? reader_no_index(msg) : rc;
}

/* Read a part as it is stored and verify its hash. */
static int reader_load(struct backup_reader *r, const struct backup_part *p,
    struct tally_buf *out, struct tally_errmsg *msg)
{
	uint8_t hash[BACKUP_HASH_LEN];
	int rc = reader_read(r, p->offset, (size_t)p->length, out, msg);

	if (rc)
		return rc;
	(void)crypto_generichash(hash, sizeof(hash), out->p, out->len, NULL, 0);
	if (memcmp(hash, p->hash, sizeof(hash)) != 0)
		return reader_corrupt(msg, p->name, "hash mismatch");
	return 0;
}

/* Decompress part i into r->raw and locate the tar member's content. */
static int reader_decompress(struct backup_reader *r, size_t i,
    struct tally_bytes frame, struct tally_errmsg *msg)
{
	const struct backup_part *p = &r->parts[i];
	size_t n;

	r->raw = tally_try_alloc((size_t)p->raw_length);
	if (!r->raw)
		return reader_no_memory(msg);
	n = ZSTD_decompress(r->raw, (size_t)p->raw_length, frame.p, frame.len);
	if (ZSTD_isError(n))
		return reader_corrupt(msg, p->name, ZSTD_getErrorName(n));
	if (n != p->raw_length)
		return reader_corrupt(
		    msg, p->name, "decompressed size mismatch");
	if (backup_part_content(tally_bytes(r->raw, n), p->name,
		i + 1 == r->part_count, &r->content) != 0)
		return reader_corrupt(msg, p->name, "invalid tar header");
	return 0;
}

static int reader_unpack(struct backup_reader *r, size_t i,
    struct tally_bytes stored, struct tally_errmsg *msg)
{
	struct tally_buf frame;
	int rc;

	if (!r->is_sealed)
		return reader_decompress(r, i, stored, msg);
	tally_buf_init(&frame, stored.len);
	rc = crypt_open(r->key, r->parts[i].name, stored, &frame, msg);
	if (rc == 0)
		rc = reader_decompress(r, i, tally_buf_bytes(&frame), msg);
	tally_buf_fini(&frame);
	return rc;
}

static int reader_open_file(struct backup_reader *r, struct tally_errmsg *msg)
{
	struct stat st;

	r->fd = open(r->name, O_RDONLY | O_CLOEXEC);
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
	struct tally_buf b;
	int rc;

	if (r->size < BACKUP_TRAILER_LEN)
		return reader_no_index(msg);
	rc = reader_read(
	    r, r->size - BACKUP_TRAILER_LEN, BACKUP_TRAILER_LEN, &b, msg);
	if (rc == 0 && backup_index_find(b.p, r->size, &r->index_len) != 0)
		rc = reader_no_index(msg);
	tally_buf_fini(&b);
	if (rc == 0)
		rc = reader_read(
		    r, r->size - r->index_len, r->index_len, &b, msg);
	if (rc) {
		tally_buf_fini(&b);
		return rc;
	}
	rc = backup_index_decode(tally_buf_bytes(&b), r->size - r->index_len,
	    &r->parts, &r->part_count);
	tally_buf_fini(&b);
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
	same = same && r->m.bytes <= raw && r->m.is_encrypted == r->is_sealed;
	return same && r->m.state == BACKUP_COMPLETE
		   ? 0
		   : reader_corrupt(
			 msg, BACKUP_MANIFEST_NAME, "does not match the index");
}

static int reader_open_manifest(
    struct backup_reader *r, struct tally_errmsg *msg)
{
	size_t last = r->part_count - 1;
	struct tally_buf stored;
	int rc = reader_load(r, &r->parts[last], &stored, msg);

	if (rc == 0) {
		r->is_sealed = crypt_is_sealed(tally_buf_bytes(&stored));
		rc = reader_unpack(r, last, tally_buf_bytes(&stored), msg);
	}
	tally_buf_fini(&stored);
	if (rc)
		return rc;
	if (r->content.len > BACKUP_MANIFEST_BASE + last * BACKUP_MANIFEST_PART)
		return reader_corrupt(msg, BACKUP_MANIFEST_NAME, "too large");
	rc = backup_manifest_decode(r->content, &r->m, msg);
	backup_reader_release(r);
	if (rc) {
		tally_fail_prefix(msg, "part %s is %s", BACKUP_MANIFEST_NAME,
		    rc == TALLY_ECORRUPT ? "corrupt" : "not readable");
		return rc;
	}
	return reader_compare(r, msg);
}

int backup_reader_open_at(struct object_store *store, const char *name,
    struct crypt_key *key, struct backup_reader **out, struct tally_errmsg *msg)
{
	struct backup_reader *r = tally_new_aligned(struct backup_reader);
	int rc;

	r->store = store;
	r->key = key;
	r->name = tally_strdup(name);
	r->fd = -1;
	r->loaded = NO_PART;
	(void)crypto_generichash_init(&r->data_hash, NULL, 0, BACKUP_HASH_LEN);
	rc = store ? object_stat(store, name, &r->size, msg)
		   : reader_open_file(r, msg);
	if (rc == 0)
		rc = reader_open_index(r, msg);
	if (rc == 0)
		rc = reader_open_manifest(r, msg);
	if (rc) {
		tally_fail_prefix(msg, "%s", name);
		backup_reader_close(r);
		return rc;
	}
	*out = r;
	return 0;
}

int backup_reader_open(
    const char *path, struct backup_reader **out, struct tally_errmsg *msg)
{
	return backup_reader_open_at(NULL, path, NULL, out, msg);
}

void backup_reader_release(struct backup_reader *r)
{
	free(r->raw);
	r->raw = NULL;
	r->loaded = NO_PART;
}

void backup_reader_close(struct backup_reader *r)
{
	if (!r)
		return;
	if (r->fd >= 0)
		(void)close(r->fd);
	backup_manifest_fini(&r->m);
	free(r->parts);
	free(r->raw);
	free(r->name);
	free(r);
}

const struct backup_manifest *backup_reader_manifest(
    const struct backup_reader *r)
{
	return &r->m;
}

const char *backup_reader_name(const struct backup_reader *r)
{
	return r->name;
}

uint64_t backup_reader_size(const struct backup_reader *r)
{
	return r->size;
}

/* Validate the records of part i, which has just been unpacked from stored. */
static int reader_check_records(struct backup_reader *r, size_t i,
    struct tally_bytes stored, struct tally_errmsg *msg)
{
	const struct backup_part *p = &r->m.parts[i];
	struct tally_reader in = tally_reader(r->content.p, r->content.len);
	struct tally_bytes key, value, last = tally_bytes(r->last, 0);
	uint64_t n = 0, bytes = 0;

	if (i == r->checked && i > 0 && strcmp(p->db, p[-1].db) == 0)
		last.len = r->last_len;
	for (; in.left; n++) {
		if (backup_part_next(&in, &key, &value) != 0 ||
		    (last.len && tally_bytes_cmp(last, key) >= 0))
			return reader_corrupt(msg, p->name, "invalid records");
		last = key;
		bytes += key.len + value.len;
	}
	if (n == 0 || n != p->entries)
		return reader_corrupt(msg, p->name, "invalid records");
	if (i != r->checked)
		return 0;
	if (i + 1 == r->m.part_count && r->bytes + bytes != r->m.bytes)
		return reader_corrupt(
		    msg, BACKUP_MANIFEST_NAME, "record count mismatch");
	(void)crypto_generichash_update(&r->data_hash, stored.p, stored.len);
	memcpy(r->last, last.p, last.len);
	r->last_len = last.len;
	r->bytes += bytes;
	r->checked++;
	return 0;
}

int backup_reader_part(struct backup_reader *r, size_t i,
    struct tally_reader *out, struct tally_errmsg *msg)
{
	struct tally_buf stored;
	int rc;

	tally_assert(i < r->m.part_count);
	if (i != r->loaded || i == r->checked) {
		backup_reader_release(r);
		rc = reader_load(r, &r->parts[i], &stored, msg);
		if (rc == 0)
			rc = reader_unpack(r, i, tally_buf_bytes(&stored), msg);
		if (rc == 0)
			rc = reader_check_records(
			    r, i, tally_buf_bytes(&stored), msg);
		tally_buf_fini(&stored);
		if (rc) {
			tally_fail_prefix(msg, "%s", r->name);
			return rc;
		}
		r->loaded = i;
	}
	*out = tally_reader(r->content.p, r->content.len);
	return 0;
}

int backup_reader_run(struct backup_reader *r, struct backup_progress *progress,
    backup_record_fn on_record, void *arg, struct tally_errmsg *msg)
{
	struct tally_bytes key, value;
	struct tally_reader in;
	int rc = 0;

	for (size_t i = 0; rc == 0 && i < r->m.part_count; i++) {
		if (backup_progress_cancelled(progress))
			return tally_fail(msg, TALLY_EINTR, "cancelled");
		rc = backup_reader_part(r, i, &in, msg);
		while (rc == 0 && in.left) {
			rc = backup_part_next(&in, &key, &value);
			if (rc == 0)
				rc = on_record(
				    r->m.parts[i].db, key, value, arg);
		}
	}
	return rc;
}

int backup_reader_data_hash(struct backup_reader *r,
    uint8_t out[BACKUP_HASH_LEN], struct tally_errmsg *msg)
{
	uint64_t at = r->parts[r->part_count - 1].offset;
	struct tally_reader in;
	struct tally_buf end;
	int rc = 0;

	while (rc == 0 && r->checked < r->m.part_count)
		rc = backup_reader_part(r, r->checked, &in, msg);
	if (rc)
		return rc;
	rc = reader_read(r, at, (size_t)(r->size - at), &end, msg);
	if (rc == 0) {
		(void)crypto_generichash_update(&r->data_hash, end.p, end.len);
		(void)crypto_generichash_final(
		    &r->data_hash, out, BACKUP_HASH_LEN);
	} else {
		tally_fail_prefix(msg, "%s", r->name);
	}
	tally_buf_fini(&end);
	return rc;
}
