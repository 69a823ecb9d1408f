// SPDX-License-Identifier: Apache-2.0
/* The incremental state hash. */
#include <config.h>

#include "store/state_hash.h"

#include <sodium.h>
#include <xxhash.h>

static XXH128_hash_t hash_record(
    unsigned db, struct tally_bytes key, struct tally_bytes value)
{
	return XXH3_128bits_withSeed(
	    value.p, value.len, XXH3_64bits_withSeed(key.p, key.len, db));
}

void state_hash_add(struct state_hash *h, unsigned db, struct tally_bytes key,
    struct tally_bytes value)
{
	const XXH128_hash_t record = hash_record(db, key, value);

	h->lane[0] += record.low64;
	h->lane[1] += record.high64;
}

void state_hash_sub(struct state_hash *h, unsigned db, struct tally_bytes key,
    struct tally_bytes value)
{
	const XXH128_hash_t record = hash_record(db, key, value);

	h->lane[0] -= record.low64;
	h->lane[1] -= record.high64;
}

void state_hash_merge(struct state_hash *h, const struct state_hash *other)
{
	h->lane[0] += other->lane[0];
	h->lane[1] += other->lane[1];
}

bool state_hash_eq(const struct state_hash *a, const struct state_hash *b)
{
	return a->lane[0] == b->lane[0] && a->lane[1] == b->lane[1];
}

void state_hash_encode(const struct state_hash *h, uint8_t out[STATE_HASH_LEN])
{
	put_le64(out, h->lane[0]);
	put_le64(out + 8, h->lane[1]);
}

struct state_hash state_hash_decode(const uint8_t in[STATE_HASH_LEN])
{
	return (struct state_hash){{get_le64(in), get_le64(in + 8)}};
}

void state_hash_hex(const struct state_hash *h, char out[STATE_HASH_HEX_LEN])
{
	uint8_t raw[STATE_HASH_LEN];

	state_hash_encode(h, raw);
	(void)sodium_bin2hex(out, STATE_HASH_HEX_LEN, raw, sizeof(raw));
}
