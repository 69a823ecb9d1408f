// SPDX-License-Identifier: Apache-2.0
/* Encoding of chunk lists and chunk hashes. */
#include <config.h>

#include "wire/record/blob.h"

#include <sodium.h>

void blob_list_encode(const struct blob_list *l, struct tally_buf *out)
{
	tally_buf_le32(out, BLOB_LIST_VERSION);
	tally_buf_le32(out, l->n);
	tally_buf_le64(out, l->size);
	tally_buf_put(out, l->hashes, (size_t)l->n * BLOB_HASH_LEN);
}

int blob_list_decode(struct tally_bytes in, struct blob_list *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	uint32_t version = rd_le32(&r);
	struct blob_list l;

	l.n = rd_le32(&r);
	l.size = rd_le64(&r);
	if (r.bad || version < BLOB_LIST_VERSION)
		return TALLY_ECORRUPT;
	if (version > BLOB_LIST_VERSION)
		return TALLY_EVERSION;
	if (l.size > BLOB_SIZE_MAX || l.n != blob_chunks(l.size) ||
	    r.left != (size_t)l.n * BLOB_HASH_LEN)
		return TALLY_ECORRUPT;
	l.hashes = r.p;
	*out = l;
	return 0;
}

void chunk_hash(struct tally_bytes data, uint8_t out[BLOB_HASH_LEN])
{
	(void)crypto_generichash(out, BLOB_HASH_LEN, data.p, data.len, NULL, 0);
}

bool chunk_has_hash(struct tally_bytes data, const uint8_t hash[BLOB_HASH_LEN])
{
	uint8_t is[BLOB_HASH_LEN];

	chunk_hash(data, is);
	return memcmp(is, hash, sizeof(is)) == 0;
}

void blob_hex(const uint8_t hash[BLOB_HASH_LEN], char out[BLOB_HEX_LEN + 1])
{
	(void)sodium_bin2hex(out, BLOB_HEX_LEN + 1, hash, BLOB_HASH_LEN);
}

bool blob_unhex(struct tally_bytes hex, uint8_t out[BLOB_HASH_LEN])
{
	if (hex.len != BLOB_HEX_LEN)
		return false;
	for (size_t i = 0; i < hex.len; i++) {
		uint8_t c = hex.p[i];
		uint8_t v = (uint8_t)(c <= '9' ? c - '0' : c - 'a' + 10);

		if (!(c >= '0' && c <= '9') && !(c >= 'a' && c <= 'f'))
			return false;
		out[i / 2] = (uint8_t)(i % 2 ? out[i / 2] << 4 | v : v);
	}
	return true;
}
