/* SPDX-License-Identifier: Apache-2.0
 *
 * A patch file stands for a chunk: it names another chunk, its base, and holds
 * the differences from that. Those are compressed, since logs and journals
 * repeat themselves. Nodes store and exchange the same bytes; see
 * doc/dev/FORMAT.md. The functions are pure.
 */
#ifndef TALLY_BLOB_PATCH_FILE_H
#define TALLY_BLOB_PATCH_FILE_H

#include "wire/record/chunk_patch.h"

enum { PATCH_FILE_MAX = 512 << 10 }; /* bytes */

/* After decoding, the base points into the file. */
struct patch_file {
	struct chunk_edit edit; /* turns the base into the chunk */
	uint32_t spent;    /* the costs of this patch and its predecessors */
	uint64_t checksum; /* chunk_checksum of the chunk */
	uint8_t *extents;  /* owned */
};

/* Return the XXH3 of a chunk. It is seeded with the hash, which exposes a
 * misplaced file. */
uint64_t chunk_checksum(
    const uint8_t hash[BLOB_HASH_LEN], struct tally_bytes data);

/* Return the bytes that a patch file of len bytes takes on a disk. */
uint32_t patch_file_cost(size_t len);
/* Write the patch file for the chunk data to out, which must be empty.
 * base_data has BLOB_CHUNK bytes, begins with the base_len bytes of the base,
 * and is overwritten.
 *
 * Returns false, and leaves out empty, if the chunk should be stored whole.
 * Since each patch repeats the previous one, that is so once the patches would
 * cost more than the chunk. */
bool patch_file_make(const uint8_t hash[BLOB_HASH_LEN], struct tally_bytes data,
    const struct chunk_base *base, uint8_t *base_data, uint32_t base_len,
    struct tally_buf *out);
/* Returns 0, TALLY_ECORRUPT or TALLY_ENOMEM. Always call patch_file_fini. */
int patch_file_decode(
    struct tally_bytes file, struct patch_file *out) TALLY_MUST_CHECK;
void patch_file_fini(struct patch_file *p);
/* buf has BLOB_CHUNK bytes, and begins with the base_len bytes of the base.
 * Replace them by the chunk, and return whether that has p's checksum. */
bool patch_file_apply(const struct patch_file *p,
    const uint8_t hash[BLOB_HASH_LEN], uint8_t *buf, uint32_t base_len);

#endif
