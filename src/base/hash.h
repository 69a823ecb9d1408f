/* SPDX-License-Identifier: Apache-2.0
 *
 * 64-bit FNV-1a (draft-eastlake-fnv). It is not collision resistant; use
 * crypto_shorthash() where a client could profit from collisions.
 */
#ifndef TALLY_BASE_HASH_H
#define TALLY_BASE_HASH_H

#include "base/bytes.h"

#define TALLY_HASH_INIT UINT64_C(0xcbf29ce484222325)

/* Extend hash, initially TALLY_HASH_INIT, with data. */
static inline uint64_t tally_hash_add(uint64_t hash, struct tally_bytes data)
{
	for (size_t i = 0; i < data.len; i++)
		hash = (hash ^ data.p[i]) * UINT64_C(0x100000001b3);
	return hash;
}

static inline uint64_t tally_hash(struct tally_bytes data)
{
	return tally_hash_add(TALLY_HASH_INIT, data);
}

#endif
