/* SPDX-License-Identifier: Apache-2.0
 *
 * Encoding of a blob's chunk list, which is stored in place of a value; see
 * doc/dev/FORMAT.md. The chunks themselves are files (blob/chunk.h).
 */
#ifndef TALLY_WIRE_RECORD_BLOB_H
#define TALLY_WIRE_RECORD_BLOB_H

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

enum {
	BLOB_LIST_VERSION = 1,
	BLOB_CHUNK = 4 << 20, /* bytes of every chunk but the last */
	BLOB_HASH_LEN = 32,   /* BLAKE2b-256 */
	BLOB_HEX_LEN = 2 * BLOB_HASH_LEN,
	BLOB_CHUNKS_MAX = 32768, /* 128 GiB: the list is 1 MiB */
	BLOB_INLINE_MAX = 65536, /* bytes that blob/commit accepts as content */
	BLOB_HEAD_MAX = 128 << 10, /* bytes of content that fs/read adds */
	BLOB_BLOCK = 64 << 10, /* the unit in which parts of chunks are read */
};

static const uint64_t BLOB_SIZE_MAX = (uint64_t)BLOB_CHUNKS_MAX * BLOB_CHUNK;

struct blob_list {
	uint64_t size;
	uint32_t n;
	const uint8_t *hashes; /* n * BLOB_HASH_LEN */
};

/* Return the number of chunks in a blob of size bytes. */
static inline uint64_t blob_chunks(uint64_t size)
{
	return size / BLOB_CHUNK + (size % BLOB_CHUNK != 0);
}

/* Return the length in bytes of chunk i. */
static inline uint32_t blob_chunk_len(uint64_t size, uint64_t i)
{
	uint64_t left = size - i * BLOB_CHUNK;

	return left < BLOB_CHUNK ? (uint32_t)left : (uint32_t)BLOB_CHUNK;
}

void blob_list_encode(const struct blob_list *l, struct tally_buf *out);
/* Decode a list; the hashes point into in. Returns 0, TALLY_EVERSION or
 * TALLY_ECORRUPT. */
int blob_list_decode(
    struct tally_bytes in, struct blob_list *out) TALLY_MUST_CHECK;

/* Compute the name of a chunk from its content (RFC 7693). */
void chunk_hash(struct tally_bytes data, uint8_t out[BLOB_HASH_LEN]);
bool chunk_has_hash(struct tally_bytes data, const uint8_t hash[BLOB_HASH_LEN]);
void blob_hex(const uint8_t hash[BLOB_HASH_LEN], char out[BLOB_HEX_LEN + 1]);
/* Parse a lower-case hexadecimal hash. Returns false if it is malformed. */
bool blob_unhex(struct tally_bytes hex, uint8_t out[BLOB_HASH_LEN]);

#endif
