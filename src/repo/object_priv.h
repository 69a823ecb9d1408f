/* SPDX-License-Identifier: Apache-2.0
 *
 * The objects of a repository. Each consists of frames, which are compressed
 * and then either checksummed or sealed, together with a context that includes
 * the object's name.
 */
#ifndef TALLY_REPO_OBJECT_PRIV_H
#define TALLY_REPO_OBJECT_PRIV_H

#include "repo/snapshot/manifest.h"
#include "store/journal.h"

enum {
	FRAME_VERSION = 2,
	FRAME_VERSION_OLD = 1, /* is only read; see repo_check_writable */
	FRAME_HEAD_LEN = 64,
	FRAME_RAW_MAX = 1 << 30,
	REPO_NAME_SIZE = 160,
};

struct repo_name {
	char s[REPO_NAME_SIZE];
};

/* Return the name of an object within the directory of a timeline. */
struct repo_name repo_name(const struct timeline_id *t, const char *fmt, ...)
    TALLY_PRINTF(2, 3);
/* Parse such a directory at the start of name. Returns the text after its
 * slash, or NULL. */
const char *repo_parse_timeline(const char *name, struct timeline_id *out);
/* Parse 2 * len lower-case hexadecimal digits at the start of text. */
bool repo_parse_hex(const char *text, uint8_t *out, size_t len);

/* Check that r may read t, and load its keys into r->keys. */
int repo_select_keys(struct repo *r, const struct timeline_id *t,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Return the branch of the timeline whose keys were selected last. */
uint32_t repo_branch_of(const struct repo *r, const struct timeline_id *t);

/* Report whether err means that an object exists, but cannot be believed. */
static inline bool repo_is_untrusted(int err)
{
	return err == TALLY_ECORRUPT || err == TALLY_EAUTH ||
	       err == TALLY_EVERSION;
}

static inline int repo_buf_error(
    const struct tally_buf *b, struct tally_errmsg *msg)
{
	return b->err ? tally_fail(msg, b->err, "%s", tally_err_text(b->err))
		      : 0;
}

tally_msec repo_now_ms(const struct repo *r);
/* These fail with TALLY_EINTR on cancellation. */
int repo_sleep(
    struct repo *r, tally_msec ms, struct tally_errmsg *msg) TALLY_MUST_CHECK;
int repo_check_cancel(
    struct repo *r, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* --- frames */

/* The unauthenticated head of a frame. */
struct frame_head {
	uint16_t version;
	struct timeline_id timeline;
	uint32_t raw_len;
	uint32_t payload_len;
	size_t len; /* of the whole frame */
};

/* Returns 0, TALLY_ECORRUPT or TALLY_EVERSION. */
int frame_peek(struct tally_bytes in, struct frame_head *out) TALLY_MUST_CHECK;
/* Compress raw. *out is raw itself, or is valid until r is used again. */
int frame_compress(struct repo *r, struct tally_bytes raw,
    struct tally_bytes *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Append a frame for a result of frame_compress. */
int frame_wrap(struct repo *r, const struct timeline_id *t, const char *context,
    struct tally_bytes payload, size_t raw_len, struct tally_buf *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Compress raw and append its frame. */
int frame_encode(struct repo *r, const struct timeline_id *t,
    const char *context, struct tally_bytes raw, struct tally_buf *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Consume and verify a frame of timeline t, or of any if t is NULL. Replace the
 * contents of raw with its data, unless raw is NULL. */
int frame_decode(struct repo *r, const struct timeline_id *t,
    const char *context, struct tally_reader *in, struct tally_buf *raw,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* --- objects of one frame */

/* Store raw, replacing any object of that name. */
int repo_put(struct repo *r, const struct timeline_id *t, const char *name,
    struct tally_bytes raw, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Replace the contents of out with an object as it is stored. */
int repo_fetch(struct repo *r, const char *name, struct tally_buf *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Read an object into r->stored, and decode it like frame_decode. Fails with
 * TALLY_ENOTFOUND if it does not exist. */
int repo_get(struct repo *r, const struct timeline_id *t, const char *name,
    struct tally_buf *raw, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* --- records of corruption. A recorded object counts as missing. */

int repo_load_corruption(
    struct repo *r, struct tally_errmsg *msg) TALLY_MUST_CHECK;
bool repo_is_corrupt(const struct repo *r, const char *name);
/* Update the record after a read or deletion whose result is err. */
void repo_record_corruption(
    struct repo *r, const struct timeline_id *t, const char *name, int err);
/* Delete an object with its record. */
int repo_delete(struct repo *r, const struct timeline_id *t, const char *name,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* --- chunks */

struct repo_name chunk_ref_name(
    const struct timeline_id *t, const struct chunk_ref *ref);
/* Set the tag of the chunk whose contents have this hash. */
int chunk_ref_init(struct repo *r, const struct timeline_id *t,
    const uint8_t *hash, struct chunk_ref *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void chunk_ref_encode(const struct chunk_ref *ref, struct tally_buf *out);
void chunk_ref_decode(struct tally_reader *in, struct chunk_ref *out);
/* Like repo_get, but a missing chunk is corrupt. */
int chunk_ref_get(struct repo *r, const struct timeline_id *t,
    const struct chunk_ref *ref, struct tally_buf *raw,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Likewise for a chunk of a blob, whose hash is verified too. */
int chunk_ref_get_blob(struct repo *r, const struct timeline_id *t,
    const struct chunk_ref *ref, struct tally_buf *raw,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Likewise by its hash, into buf (BLOB_CHUNK bytes). */
int repo_get_blob_chunk(struct repo *r, const struct timeline_id *t,
    const uint8_t *hash, uint8_t *buf, uint32_t *out_len,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Store a result of frame_compress, and set ref->size. It is durable after
 * object_sync. The caller holds a lock. */
int chunk_ref_put(struct repo *r, const struct timeline_id *t,
    struct chunk_ref *ref, struct tally_bytes payload, size_t raw_len,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Likewise for a blob chunk of the origin. Fails with TALLY_ENODATA if that has
 * lost it. */
int repo_put_blob_chunk(struct repo *r, const struct timeline_id *t,
    const struct repo_origin *origin, const uint8_t *hash,
    struct chunk_ref *ref, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* A buffer of struct chunk_ref is a list; it is a set once it is sorted. */

static inline size_t chunk_refs_count(const struct tally_buf *refs)
{
	return refs->len / sizeof(struct chunk_ref);
}

static inline struct chunk_ref *chunk_refs_at(
    const struct tally_buf *refs, size_t i)
{
	return (struct chunk_ref *)(void *)refs->p + i;
}

/* Compare the tags of two references, for qsort(). */
int chunk_ref_compare(const void *a, const void *b);
/* Sort by tag and remove duplicates. */
void chunk_refs_sort(struct tally_buf *refs);
/* Look up the tag of ref in a set. Returns NULL if it is absent. */
struct chunk_ref *chunk_refs_find(
    const struct tally_buf *refs, const struct chunk_ref *ref);
/* Initialize out with the set of all chunks in a timeline. */
int chunk_refs_list(struct repo *r, const struct timeline_id *t,
    struct tally_buf *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Check that a chunk exists with its size and has no record of corruption.
 * listed is a result of chunk_refs_list; it spares a request if it has the
 * chunk. */
int chunk_ref_check(struct repo *r, const struct timeline_id *t,
    const struct tally_buf *listed, const struct chunk_ref *ref,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
