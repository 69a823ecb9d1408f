/* SPDX-License-Identifier: Apache-2.0
 *
 * Layers: runs of sorted records in pages, and reading several of them as one.
 *
 * The key of a record is a byte for its database, followed by the store's key.
 * In a delta, an empty value deletes the record.
 */
#ifndef TALLY_REPO_LAYER_H
#define TALLY_REPO_LAYER_H

#include "repo/object_priv.h"

enum { LAYER_KEY_MAX = 1 + STORE_KEY_MAX };

/* Build a key in buf (LAYER_KEY_MAX bytes). Tenants sort before entries. */
struct tally_bytes layer_key(
    uint8_t *buf, enum store_db db, struct tally_bytes key);
/* Split a key into its database and the store's key. */
enum store_db layer_key_split(struct tally_bytes key, struct tally_bytes *out);

struct layer_page {
	struct chunk_ref ref;
	struct tally_bytes first_key;
};

/* Zeroed before its first use. */
struct layer_index {
	struct layer_page *pages;
	size_t page_count;
	struct tally_buf blobs; /* a set of struct chunk_ref */
	struct tally_buf raw;
};

/* Decode x->raw. Returns 0 or TALLY_ECORRUPT. */
int layer_index_decode(struct layer_index *x) TALLY_MUST_CHECK;
/* Read an index. The caller finalizes *out, even after an error. */
int layer_index_load(struct repo *r, const struct timeline_id *t,
    const struct chunk_ref *ref, struct layer_index *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void layer_index_fini(struct layer_index *x);

/* Append the chunks of a layer to two lists: its index and pages, and its blob
 * chunks. They may be the same list. */
int layer_list_chunks(struct repo *r, const struct timeline_id *t,
    const struct chunk_ref *ref, struct tally_buf *records,
    struct tally_buf *blobs, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Append a record to a page. */
void layer_page_put(
    struct tally_buf *page, struct tally_bytes key, struct tally_bytes value);

/* The merged records of a manifest, in key order. It holds one page of each
 * layer in memory. */
struct layer_cursor;

/* The cursor is not yet on a record. r must outlive it. */
int layer_cursor_open(struct repo *r, const struct manifest *m,
    struct layer_cursor **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* c may be NULL. */
void layer_cursor_close(struct layer_cursor *c);

/* Valid until the cursor moves. At the end, the key is empty. */
struct layer_record {
	struct tally_bytes key, value;
};

/* Move forward to the first record at or after key. */
int layer_cursor_seek(struct layer_cursor *c, struct tally_bytes key,
    struct layer_record *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
int layer_cursor_next(struct layer_cursor *c, struct layer_record *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
