/* SPDX-License-Identifier: Apache-2.0
 *
 * Incremental, order-independent hash of a set of records.
 *
 * The hash is the lane-wise sum modulo 2^64 of each record's XXH3-128. It
 * detects divergence and corruption. A writer of records can give it any
 * value, so it must authenticate nothing. Backup manifests contain it, so its
 * definition must not change.
 */
#ifndef TALLY_STORE_STATE_HASH_H
#define TALLY_STORE_STATE_HASH_H

#include <stdint.h>

#include "base/bytes.h"

enum {
	STATE_HASH_LEN = 16,
	STATE_HASH_HEX_LEN = 33, /* including the NUL */
};

struct state_hash {
	uint64_t lane[2];
};

/* Add a record to h, or remove it. db is an enum store_db. */
void state_hash_add(struct state_hash *h, unsigned db, struct tally_bytes key,
    struct tally_bytes value);
void state_hash_sub(struct state_hash *h, unsigned db, struct tally_bytes key,
    struct tally_bytes value);
/* Add all records of other to h. */
void state_hash_merge(struct state_hash *h, const struct state_hash *other);
bool state_hash_eq(const struct state_hash *a, const struct state_hash *b);
/* Convert to and from the stored form, in which the lanes are little-endian. */
void state_hash_encode(const struct state_hash *h, uint8_t out[STATE_HASH_LEN]);
struct state_hash state_hash_decode(const uint8_t in[STATE_HASH_LEN]);
/* Format the stored form as lower-case hexadecimal. */
void state_hash_hex(const struct state_hash *h, char out[STATE_HASH_HEX_LEN]);

#endif
