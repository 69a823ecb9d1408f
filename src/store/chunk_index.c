// SPDX-License-Identifier: Apache-2.0
/* Encoding of the records of the chunk index. */
#include <config.h>

#include "store/chunk_index.h"

#include <string.h>

enum {
	KEY_LEN = 1 + 4 + BLOB_HASH_LEN,
	RECORD_LEN = 16,
	SHARING_RECORD_LEN = RECORD_LEN + 16 + BLOB_HASH_LEN,
};

static struct tally_bytes index_key(
    uint8_t buf[KEY_LEN], uint32_t tenant, const uint8_t hash[BLOB_HASH_LEN])
{
	buf[0] = 'c';
	put_be32(buf + 1, tenant);
	memcpy(buf + 5, hash, BLOB_HASH_LEN);
	return tally_bytes(buf, KEY_LEN);
}

int chunk_index_get(struct store_txn *t, uint32_t tenant,
    const uint8_t hash[BLOB_HASH_LEN], struct chunk_record *out)
{
	uint8_t key[KEY_LEN];
	struct tally_bytes raw;
	int err = store_get(t, STORE_USAGE, index_key(key, tenant, hash), &raw);

	*out = (struct chunk_record){0};
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	if (raw.len != RECORD_LEN && raw.len != SHARING_RECORD_LEN)
		return TALLY_ECORRUPT;
	out->refs = get_le32(raw.p);
	out->len = get_le32(raw.p + 4);
	out->since_ms = (int64_t)get_le64(raw.p + 8);
	if (raw.len == RECORD_LEN)
		return 0;
	out->cost = get_le32(raw.p + RECORD_LEN);
	out->spent = get_le32(raw.p + RECORD_LEN + 4);
	out->shared_ms = (int64_t)get_le64(raw.p + RECORD_LEN + 8);
	memcpy(out->base, raw.p + RECORD_LEN + 16, BLOB_HASH_LEN);
	return 0;
}

int chunk_index_next(
    struct store_txn *t, uint32_t tenant, uint8_t hash[BLOB_HASH_LEN])
{
	uint8_t after[KEY_LEN + 1] = {0};
	struct tally_bytes key;
	int err;

	(void)index_key(after, tenant, hash);
	err = store_seek(t, STORE_USAGE, tally_bytes(after, sizeof(after)),
	    KEY_LEN - BLOB_HASH_LEN, &key, NULL);
	if (!err && key.len != KEY_LEN)
		err = TALLY_ECORRUPT;
	if (!err)
		memcpy(hash, key.p + KEY_LEN - BLOB_HASH_LEN, BLOB_HASH_LEN);
	return err;
}

int chunk_index_put(struct store_txn *t, uint32_t tenant,
    const uint8_t hash[BLOB_HASH_LEN], const struct chunk_record *record)
{
	const struct tally_bytes none = {NULL, 0};
	uint8_t buf[KEY_LEN], raw[SHARING_RECORD_LEN];
	const struct tally_bytes key = index_key(buf, tenant, hash);

	if (!record)
		return store_del(t, STORE_USAGE, key, none);
	put_le32(raw, record->refs);
	put_le32(raw + 4, record->len);
	put_le64(raw + 8, (uint64_t)record->since_ms);
	put_le32(raw + RECORD_LEN, record->cost);
	put_le32(raw + RECORD_LEN + 4, record->spent);
	put_le64(raw + RECORD_LEN + 8, (uint64_t)record->shared_ms);
	memcpy(raw + RECORD_LEN + 16, record->base, BLOB_HASH_LEN);
	return store_put(t, STORE_USAGE, key,
	    tally_bytes(raw, record->cost ? sizeof(raw) : RECORD_LEN), none);
}
