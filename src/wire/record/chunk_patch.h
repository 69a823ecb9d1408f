/* SPDX-License-Identifier: Apache-2.0
 *
 * A patch turns one blob chunk, its base, into another; see doc/dev/FORMAT.md.
 * It is a sequence of extents, each a le32 offset, a le32 length and the bytes
 * to write there. Bytes never move, so the patch for undoing an append is
 * empty.
 *
 * The functions are pure. Encoders record failures in out->err.
 */
#ifndef TALLY_WIRE_RECORD_CHUNK_PATCH_H
#define TALLY_WIRE_RECORD_CHUNK_PATCH_H

#include "wire/record/blob.h"

enum {
	CHUNK_EXTENT_HEAD_LEN = 8,
	/* Limits for one command. */
	CHUNK_PATCHES_MAX = 64,
	CHUNK_PATCH_BYTES_MAX = 512 << 10,
};

/* A request for a new chunk: the stored chunk base, cut or padded with zeros to
 * len bytes, and overwritten with the extents. */
struct chunk_edit {
	const uint8_t *base; /* its hash */
	uint32_t len;
	struct tally_bytes extents;
};

/* The chunk that the result of an edit is stored as a difference from. */
struct chunk_base {
	uint8_t hash[BLOB_HASH_LEN];
	uint32_t spent; /* bytes on disk of the earlier differences */
};

/* Append one extent. data is not empty. */
void chunk_patch_put_extent(
    size_t offset, struct tally_bytes data, struct tally_buf *out);
/* Append the extents in which data differs from base. Returns false, and
 * appends nothing, if they would take more than max bytes. */
bool chunk_patch_make(struct tally_bytes data, struct tally_bytes base,
    size_t max, struct tally_buf *out);
/* Write the extents to chunk, which has BLOB_CHUNK bytes. Returns 0 or
 * TALLY_ECORRUPT. The caller knows the length, and verifies the hash. */
int chunk_patch_apply(
    struct tally_bytes extents, uint8_t *chunk) TALLY_MUST_CHECK;
/* Report whether the extents are well formed, and end within len bytes. */
bool chunk_patch_is_valid(struct tally_bytes extents, size_t len);
/* Report whether valid extents, if there are any, contain only zeros. */
bool chunk_patch_is_zero(struct tally_bytes extents);
/* Return the lowest offset of valid extents,
 * or BLOB_CHUNK if there are none. */
size_t chunk_patch_start(struct tally_bytes extents);
/* Add extents to a chain in memory, which is then applied in reverse order. */
void chunk_patch_chain(struct tally_bytes extents, struct tally_buf *chain);
int chunk_patch_apply_chain(
    struct tally_bytes chain, uint8_t *chunk) TALLY_MUST_CHECK;

/* Report whether e yields 1 to BLOB_CHUNK bytes, which contain its extents. */
bool chunk_edit_is_valid(const struct chunk_edit *e);
/* buf has BLOB_CHUNK bytes, and begins with the base_len bytes of the base of
 * e, which must be valid. Replace them by the result. */
void chunk_edit_apply(
    const struct chunk_edit *e, uint8_t *buf, uint32_t base_len);
/* Append the extents that turn the result of the valid edit e back into its
 * base. Returns false if e cuts that, or they exceed the limit of out. */
bool chunk_edit_invert(
    const struct chunk_edit *e, struct tally_bytes base, struct tally_buf *out);

/* An item of cmd_set.patches. */
struct chunk_patch {
	const uint8_t *hash; /* of the result */
	const uint8_t *base;
	struct tally_bytes extents;
};

void chunk_patch_put(const struct chunk_patch *p, struct tally_buf *out);
/* Consume an item. Returns false at the end of the input, or if it is cut. */
bool chunk_patch_take(struct tally_reader *in, struct chunk_patch *out);

#endif
