// SPDX-License-Identifier: Apache-2.0
/* The incremental state hash. */
#include <config.h>

#include "store/state_hash.h"

#include <sodium.h>
#include <string.h>

static void state_hash_record(unsigned db, struct tally_bytes key,
    struct tally_bytes value, uint8_t out[STATE_HASH_LEN])
{
	crypto_generichash_state st;
	uint8_t head[5];

	head[0] = (uint8_t)db;
	put_le32(head + 1, (uint32_t)key.len);
	(void)crypto_generichash_init(&st, NULL, 0, STATE_HASH_LEN);
	(void)crypto_generichash_update(&st, head, sizeof(head));
	(void)crypto_generichash_update(&st, key.p, key.len);
	(void)crypto_generichash_update(&st, value.p, value.len);
	(void)crypto_generichash_final(&st, out, STATE_HASH_LEN);
}

void state_hash_add(struct state_hash *h, unsigned db, struct tally_bytes key,
    struct tally_bytes value)
{
	uint8_t d[STATE_HASH_LEN];

	state_hash_record(db, key, value, d);
	for (int i = 0; i < 4; i++)
		h->lane[i] += get_le64(d + 8 * i);
}

void state_hash_sub(struct state_hash *h, unsigned db, struct tally_bytes key,
    struct tally_bytes value)
{
	uint8_t d[STATE_HASH_LEN];

	state_hash_record(db, key, value, d);
	for (int i = 0; i < 4; i++)
		h->lane[i] -= get_le64(d + 8 * i);
}

void state_hash_merge(struct state_hash *h, const struct state_hash *other)
{
	for (int i = 0; i < 4; i++)
		h->lane[i] += other->lane[i];
}

bool state_hash_eq(const struct state_hash *a, const struct state_hash *b)
{
	return memcmp(a->lane, b->lane, sizeof(a->lane)) == 0;
}

void state_hash_hex(const struct state_hash *h, char out[STATE_HASH_HEX_LEN])
{
	uint8_t d[STATE_HASH_LEN];

	for (int i = 0; i < 4; i++)
		put_le64(d + 8 * i, h->lane[i]);
	(void)sodium_bin2hex(out, STATE_HASH_HEX_LEN, d, sizeof(d));
}
