// SPDX-License-Identifier: Apache-2.0
/* Encoding of the journal of effects. */
#include <config.h>

#include "store/journal.h"

#include <xxhash.h>

#include "wire/replication/cmd.h"
#include "wire/record/chunk_patch.h"
#include "wire/record/entry.h"

enum {
	REVISION_FIXED_LEN = 43, /* after the length field */
	PATCH_SAVING_MIN = 128,  /* smaller records are stored whole */
	COMPARE_BLOCK = 256,
};

static void effect_begin(struct tally_buf *out, enum journal_kind kind,
    enum store_db db, struct tally_bytes key)
{
	tally_buf_u8(out, (uint8_t)kind);
	tally_buf_u8(out, (uint8_t)db);
	tally_buf_le16(out, (uint16_t)key.len);
	tally_buf_put(out, key.p, key.len);
}

void journal_encode_chunk(struct tally_buf *out, const struct journal_effect *e)
{
	effect_begin(out, e->kind, STORE_ENTRY, e->key);
	if (e->kind == JOURNAL_CHUNK)
		return;
	tally_buf_put(out, e->head.p, e->head.len);
	if (e->kind == JOURNAL_RENAMED)
		return;
	tally_buf_le32(out, e->kind == JOURNAL_EXTEND ? e->prefix : e->length);
	tally_buf_le32(out, (uint32_t)e->data.len);
	tally_buf_put(out, e->data.p, e->data.len);
}

/* Count the equal bytes that follow a and b, up to max. */
static size_t common_prefix(const uint8_t *a, const uint8_t *b, size_t max)
{
	size_t n = 0;

	while (max - n >= COMPARE_BLOCK && !memcmp(a + n, b + n, COMPARE_BLOCK))
		n += COMPARE_BLOCK;
	while (n < max && a[n] == b[n])
		n++;
	return n;
}

/* Count the equal bytes that precede a and b, up to max. */
static size_t common_suffix(const uint8_t *a, const uint8_t *b, size_t max)
{
	size_t n = 0;

	while (max - n >= COMPARE_BLOCK &&
	       !memcmp(
		   a - n - COMPARE_BLOCK, b - n - COMPARE_BLOCK, COMPARE_BLOCK))
		n += COMPARE_BLOCK;
	while (n < max && *(a - n - 1) == *(b - n - 1))
		n++;
	return n;
}

void journal_encode_put(struct tally_buf *out, enum store_db db,
    struct tally_bytes key, struct tally_bytes value, struct tally_bytes old)
{
	size_t shared = old.len < value.len ? old.len : value.len;
	size_t prefix = 0, suffix = 0;
	struct tally_bytes data = value;

	if (db == STORE_ENTRY && shared >= ENTRY_HEAD_LEN + PATCH_SAVING_MIN) {
		shared -= ENTRY_HEAD_LEN;
		prefix = common_prefix(
		    value.p + ENTRY_HEAD_LEN, old.p + ENTRY_HEAD_LEN, shared);
		suffix = common_suffix(
		    value.p + value.len, old.p + old.len, shared - prefix);
	}
	if (prefix + suffix >= PATCH_SAVING_MIN) {
		effect_begin(out, JOURNAL_PATCH, db, key);
		tally_buf_put(out, value.p, ENTRY_HEAD_LEN);
		tally_buf_le32(out, (uint32_t)prefix);
		tally_buf_le32(out, (uint32_t)suffix);
		tally_buf_le32(out, (uint32_t)XXH3_64bits(value.p, value.len));
		data.p += ENTRY_HEAD_LEN + prefix;
		data.len -= ENTRY_HEAD_LEN + prefix + suffix;
	} else {
		effect_begin(out, JOURNAL_PUT, db, key);
	}
	tally_buf_le32(out, (uint32_t)data.len);
	tally_buf_put(out, data.p, data.len);
}

void journal_encode_delete(
    struct tally_buf *out, enum store_db db, struct tally_bytes key)
{
	effect_begin(out, JOURNAL_DELETE, db, key);
}

void journal_encode_revision_head(
    struct tally_buf *out, const struct journal_revision *r)
{
	tally_buf_le32(out, (uint32_t)(REVISION_FIXED_LEN + r->key_id.len +
				       r->tenant.len + r->effects.left));
	tally_buf_le64(out, r->revision);
	tally_buf_le64(out, (uint64_t)r->time_ns);
	tally_buf_le64(out, (uint64_t)r->clock_ns);
	tally_buf_le64(out, r->next_ino);
	tally_buf_le16(out, (uint16_t)r->next_tenant);
	tally_buf_u8(out, (uint8_t)(r->next_tenant >> 16));
	tally_buf_u8(out, r->voters);
	tally_buf_le32(out, r->uid);
	tally_buf_u8(out, r->command);
	tally_buf_u8(out, (uint8_t)r->key_id.len);
	tally_buf_put(out, r->key_id.p, r->key_id.len);
	tally_buf_u8(out, (uint8_t)r->tenant.len);
	tally_buf_put(out, r->tenant.p, r->tenant.len);
}

int journal_next_head(
    struct tally_reader *in, struct journal_revision *out, size_t *out_len)
{
	const size_t len = rd_le32(in), left = in->left;

	*out = (struct journal_revision){.revision = rd_le64(in)};
	out->time_ns = (int64_t)rd_le64(in);
	out->clock_ns = (int64_t)rd_le64(in);
	out->next_ino = rd_le64(in);
	out->next_tenant = rd_le16(in);
	out->next_tenant |= (uint32_t)rd_u8(in) << 16;
	out->voters = rd_u8(in);
	out->uid = rd_le32(in);
	out->command = rd_u8(in);
	out->key_id = rd_bytes(in, rd_u8(in));
	out->tenant = rd_bytes(in, rd_u8(in));
	if (in->bad || len < left - in->left || out->time_ns < 0 ||
	    out->clock_ns < 0)
		return TALLY_ECORRUPT;
	*out_len = len - (left - in->left);
	return 0;
}

int journal_next_revision(struct tally_reader *in, struct journal_revision *out)
{
	struct tally_bytes effects;
	size_t len;

	if (journal_next_head(in, out, &len))
		return TALLY_ECORRUPT;
	effects = rd_bytes(in, len);
	out->effects = tally_reader(effects.p, effects.len);
	return in->bad ? TALLY_ECORRUPT : 0;
}

static bool overwrite_is_valid(const struct journal_effect *e)
{
	return e->length && e->length <= BLOB_CHUNK &&
	       chunk_patch_is_valid(e->data, e->length);
}

static bool effect_is_valid(const struct journal_effect *e)
{
	if (e->kind == JOURNAL_OVERWRITE && !overwrite_is_valid(e))
		return false;
	if (journal_is_about_chunk(e))
		return e->key.len == BLOB_HASH_LEN &&
		       e->prefix + (uint64_t)e->data.len <= BLOB_CHUNK;
	if (e->key.len > STORE_KEY_MAX || e->data.len > CMD_RESULT_DATA_MAX)
		return false;
	if (e->db == STORE_TENANT)
		return e->key.len && e->kind != JOURNAL_PATCH;
	return e->key.len >= ENTRY_KEY_HEAD_LEN;
}

int journal_next_effect(struct tally_reader *in, struct journal_effect *out)
{
	uint8_t kind = rd_u8(in), db = rd_u8(in);

	if (kind < JOURNAL_PUT || kind > JOURNAL_RENAMED ||
	    (db != STORE_ENTRY && db != STORE_TENANT))
		return TALLY_ECORRUPT;
	*out = (struct journal_effect){
	    .kind = (enum journal_kind)kind, .db = (enum store_db)db};
	out->key = rd_bytes(in, rd_le16(in));
	if (kind == JOURNAL_PATCH) {
		out->head = rd_bytes(in, ENTRY_HEAD_LEN);
		out->prefix = rd_le32(in);
		out->suffix = rd_le32(in);
		out->checksum = rd_le32(in);
	}
	if (kind > JOURNAL_CHUNK)
		out->head = rd_bytes(in, BLOB_HASH_LEN);
	if (kind == JOURNAL_EXTEND)
		out->prefix = rd_le32(in);
	if (kind == JOURNAL_OVERWRITE)
		out->length = rd_le32(in);
	if (kind != JOURNAL_DELETE && kind != JOURNAL_CHUNK &&
	    kind != JOURNAL_RENAMED)
		out->data = rd_bytes(in, rd_le32(in));
	return !in->bad && effect_is_valid(out) ? 0 : TALLY_ECORRUPT;
}

int journal_patch(const struct journal_effect *e, struct tally_bytes old,
    struct tally_buf *out)
{
	if ((uint64_t)ENTRY_HEAD_LEN + e->prefix + e->suffix > old.len)
		return TALLY_ECORRUPT;
	tally_buf_reset(out);
	tally_buf_put(out, e->head.p, e->head.len);
	tally_buf_put(out, old.p + ENTRY_HEAD_LEN, e->prefix);
	tally_buf_put(out, e->data.p, e->data.len);
	tally_buf_put(out, old.p + old.len - e->suffix, e->suffix);
	if (out->err == TALLY_ENOMEM)
		return out->err;
	return out->err ||
		       (uint32_t)XXH3_64bits(out->p, out->len) != e->checksum
		   ? TALLY_ECORRUPT
		   : 0;
}

int journal_patch_chunk(
    const struct journal_effect *e, uint8_t *chunk, uint32_t *len)
{
	if (e->kind == JOURNAL_OVERWRITE) {
		if (e->length > *len)
			memset(chunk + *len, 0, e->length - *len);
		*len = e->length;
		return chunk_patch_apply(e->data, chunk);
	}
	if (e->prefix != *len || !e->data.len)
		return TALLY_ECORRUPT;
	memcpy(chunk + *len, e->data.p, e->data.len);
	*len += (uint32_t)e->data.len;
	return 0;
}
