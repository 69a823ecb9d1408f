// SPDX-License-Identifier: Apache-2.0
/* Split records: stubs, pieces and the allocation of slots. */
#include <config.h>

#include "store/store_priv.h"

#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/mem.h"

enum {
	STUB_VERSION = 1,
	OWNER =
	    0, /* number of the record with the entry's key; pieces follow */
};

static const struct tally_bytes none = {NULL, 0};

/* --- encoding */

void split_stub_encode(const struct split_stub *s, uint8_t out[SPLIT_STUB_LEN])
{
	out[0] = STUB_VERSION;
	out[1] = s->slot;
	put_le32(out + 2, s->len);
	put_le64(out + 6, s->checksum);
	put_le64(out + 14, (uint64_t)s->written_ns);
	memcpy(out + 22, s->head, ENTRY_HEAD_LEN);
}

bool split_stub_decode(struct tally_bytes in, struct split_stub *out)
{
	if (in.len != SPLIT_STUB_LEN || in.p[0] != STUB_VERSION)
		return false;
	out->slot = in.p[1];
	out->len = get_le32(in.p + 2);
	out->checksum = get_le64(in.p + 6);
	out->written_ns = (int64_t)get_le64(in.p + 14);
	memcpy(out->head, in.p + 22, ENTRY_HEAD_LEN);
	return out->slot < SPLIT_SLOTS && out->len >= SPLIT_MIN &&
	       out->len <= SPLIT_MAX && out->written_ns >= 0;
}

bool split_is_stub(unsigned db, struct tally_bytes key, struct tally_bytes raw,
    struct split_stub *out)
{
	return db == STORE_ENTRY &&
	       raw.len == STORE_CHECKSUM_LEN + SPLIT_STUB_LEN &&
	       store_record_is_valid(SPLIT_STUB_DB, key, raw) &&
	       split_stub_decode(store_payload(raw), out);
}

static struct tally_bytes slot_key(
    uint8_t buf[SPLIT_KEY_LEN], unsigned slot, unsigned number)
{
	buf[0] = SPLIT_TAG;
	buf[1] = (uint8_t)slot;
	buf[2] = (uint8_t)(number >> 8);
	buf[3] = (uint8_t)number;
	return tally_bytes(buf, SPLIT_KEY_LEN);
}

/* Return piece number (from 1) of a record; it is empty after the last one. */
static struct tally_bytes piece_of(struct tally_bytes record, unsigned number)
{
	const size_t at = ENTRY_HEAD_LEN + (size_t)(number - 1) * SPLIT_PIECE;

	if (at >= record.len)
		return none;
	return tally_bytes(record.p + at,
	    record.len - at < SPLIT_PIECE ? record.len - at : SPLIT_PIECE);
}

/* --- reading */

/* Report a record as corrupt if another one that it needs is missing. */
static int must_exist(int err)
{
	return err == TALLY_ENOTFOUND ? store_err(STORE_BAD_CHECKSUM, "piece")
				      : err;
}

int split_assemble(struct store_txn *t, struct tally_bytes key,
    const struct split_stub *s, uint8_t **out_raw)
{
	uint8_t *raw = tally_try_alloc(STORE_CHECKSUM_LEN + (size_t)s->len);
	uint8_t buf[SPLIT_KEY_LEN], *record;
	struct tally_bytes piece;
	size_t at = ENTRY_HEAD_LEN;
	int err = 0;

	if (!raw)
		return TALLY_ENOMEM;
	record = raw + STORE_CHECKSUM_LEN;
	put_le64(raw, s->checksum);
	memcpy(record, s->head, ENTRY_HEAD_LEN);
	for (unsigned n = 1; !err && at < s->len; n++) {
		err = store_get(
		    t, STORE_USAGE, slot_key(buf, s->slot, n), &piece);
		if (!err &&
		    piece.len != piece_of(tally_bytes(record, s->len), n).len)
			err = TALLY_ENOTFOUND;
		if (!err) {
			memcpy(record + at, piece.p, piece.len);
			at += piece.len;
		}
	}
	if (!err && store_checksum(STORE_ENTRY, key,
			tally_bytes(record, s->len)) != s->checksum)
		err = TALLY_ENOTFOUND;
	if (err)
		free(raw);
	else
		*out_raw = raw;
	return err;
}

int split_get(struct store_txn *t, struct tally_bytes key,
    const struct split_stub *s, struct tally_bytes *out)
{
	struct split_copy *copy;

	if (!t->copies)
		t->copies = tally_alloc(SPLIT_SLOTS * sizeof(*t->copies));
	copy = &t->copies[s->slot];
	if (!copy->is_current) {
		uint8_t *raw;
		int err = split_assemble(t, key, s, &raw);

		if (err)
			return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
		free(copy->raw);
		*copy = (struct split_copy){raw, true};
	} else if (get_le64(copy->raw) != s->checksum) {
		return TALLY_ECORRUPT; /* two stubs for one slot */
	}
	*out = tally_bytes(copy->raw + STORE_CHECKSUM_LEN, s->len);
	return 0;
}

void split_invalidate(struct store_txn *t)
{
	for (unsigned i = 0; t->copies && i < SPLIT_SLOTS; i++)
		t->copies[i].is_current = false;
}

void split_release(struct store_txn *t)
{
	for (unsigned i = 0; t->copies && i < SPLIT_SLOTS; i++)
		free(t->copies[i].raw);
	free(t->copies);
	t->copies = NULL;
}

/* --- writing */

/* Fails with TALLY_ENOTFOUND if the entry is absent or not split. */
static int stub_get(
    struct store_txn *t, struct tally_bytes key, struct split_stub *out)
{
	MDB_val k = store_val(key), v;
	int err = STORE_CALL(
	    mdb_get(t->txn, t->env->dbi[STORE_ENTRY], &k, &v), "stub");

	if (err || split_is_stub(STORE_ENTRY, key, store_bytes(v), out))
		return err;
	return store_key_matches(SPLIT_STUB_DB, key, store_bytes(v))
		   ? store_err(STORE_BAD_CHECKSUM, "stub")
		   : TALLY_ENOTFOUND;
}

/* Change the pieces in a slot from those of old to those of value. */
static int pieces_replace(struct store_txn *t, unsigned slot,
    struct tally_bytes old, struct tally_bytes value)
{
	uint8_t buf[SPLIT_KEY_LEN];
	int err = 0;

	if (t->copies)
		t->copies[slot].is_current = false;
	for (unsigned n = 1; !err; n++) {
		const struct tally_bytes key = slot_key(buf, slot, n);
		const struct tally_bytes was = piece_of(old, n);
		const struct tally_bytes is = piece_of(value, n);

		if (!was.len && !is.len)
			break;
		if (!is.len)
			err = store_del(t, STORE_USAGE, key, none);
		else if (!tally_bytes_eq(was, is))
			err = store_put(t, STORE_USAGE, key, is, none);
	}
	return must_exist(err);
}

/* Delete the records of a slot that holds old. */
static int slot_free(struct store_txn *t, unsigned slot, struct tally_bytes old)
{
	uint8_t buf[SPLIT_KEY_LEN];
	int err = pieces_replace(t, slot, old, none);

	return err ? err
		   : must_exist(store_del(
			 t, STORE_USAGE, slot_key(buf, slot, OWNER), none));
}

/* The entry in a slot. */
struct owner {
	uint8_t key[STORE_KEY_MAX];
	size_t key_len;
	struct split_stub stub;
};

/* Fails with TALLY_ENOTFOUND if the slot is free. */
static int owner_get(struct store_txn *t, unsigned slot, struct owner *out)
{
	uint8_t buf[SPLIT_KEY_LEN];
	struct tally_bytes key;
	int err = store_get(t, STORE_USAGE, slot_key(buf, slot, OWNER), &key);

	if (err)
		return err;
	if (!key.len || key.len > sizeof(out->key))
		return must_exist(TALLY_ENOTFOUND);
	memcpy(out->key, key.p, key.len);
	out->key_len = key.len;
	err = stub_get(t, key, &out->stub);
	if (err != TALLY_ENOTFOUND)
		return err;
	err = store_get(t, STORE_ENTRY, key, &key); /* reports a bad key */
	return must_exist(err ? err : TALLY_ENOTFOUND);
}

/* Store the entry of a slot as a whole record again. Fails with
 * TALLY_ENOTFOUND if it is corrupt, which must not fail the write of another
 * entry. */
static int owner_evict(struct store_txn *t, const struct owner *o)
{
	const struct tally_bytes key = tally_bytes(o->key, o->key_len);
	struct tally_bytes record;
	const int before = t->err;
	int err = split_get(t, key, &o->stub, &record);

	if (err == TALLY_ECORRUPT) {
		t->err = before;
		return TALLY_ENOTFOUND;
	}
	if (!err)
		err =
		    store_write(t, STORE_ENTRY, key, record, o->stub.checksum);
	return err ? err : slot_free(t, o->stub.slot, record);
}

/* Find a free slot, or free the least recently written one. A slot in active
 * use is not taken, because more files than slots would then displace each
 * other on every append. Fails with TALLY_ENOTFOUND if there is none. */
static int slot_find(struct store_txn *t, uint8_t *out)
{
	struct owner o = {0}, oldest = {.stub.written_ns = INT64_MAX};

	for (unsigned slot = 0; slot < SPLIT_SLOTS; slot++) {
		const int before = t->err;
		int err = owner_get(t, slot, &o);

		if (err == TALLY_ECORRUPT) { /* as in owner_evict */
			t->err = before;
			continue;
		}
		*out = (uint8_t)slot;
		if (err)
			return err == TALLY_ENOTFOUND ? 0 : err;
		if (o.stub.written_ns < oldest.stub.written_ns)
			oldest = o;
	}
	if (oldest.stub.written_ns >
	    t->state.clock_ns - (int64_t)SPLIT_IDLE_S * NS_PER_S)
		return TALLY_ENOTFOUND;
	*out = oldest.stub.slot;
	return owner_evict(t, &oldest);
}

/* Return whether value is longer than old and has most of its pieces. This also
 * covers a chunk list, whose first and last bytes change when it grows. */
static bool is_append(struct tally_bytes old, struct tally_bytes value)
{
	size_t same = 0;

	if (value.len <= old.len)
		return false;
	for (unsigned n = 1; piece_of(old, n).len; n++)
		if (tally_bytes_eq(piece_of(old, n), piece_of(value, n)))
			same += SPLIT_PIECE;
	return same > old.len / 2;
}

int split_put(struct store_txn *t, struct tally_bytes key,
    struct tally_bytes value, uint64_t checksum, struct tally_bytes old,
    bool *out_is_stored)
{
	const bool fits = value.len >= SPLIT_MIN && value.len <= SPLIT_MAX;
	uint8_t buf[SPLIT_KEY_LEN], raw[SPLIT_STUB_LEN];
	const struct tally_bytes stub = {raw, sizeof(raw)};
	struct split_stub s;
	int err;

	*out_is_stored = false;
	if (old.len < SPLIT_MIN)
		return 0;
	err = stub_get(t, key, &s);
	if (!err && !fits)
		return slot_free(t, s.slot, old);
	if (err == TALLY_ENOTFOUND && fits && is_append(old, value)) {
		old = none;
		err = slot_find(t, &s.slot);
		if (!err)
			err = store_put(t, STORE_USAGE,
			    slot_key(buf, s.slot, OWNER), key, none);
	}
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	s.len = (uint32_t)value.len;
	s.checksum = checksum;
	s.written_ns = t->state.clock_ns;
	memcpy(s.head, value.p, ENTRY_HEAD_LEN);
	split_stub_encode(&s, raw);
	*out_is_stored = true;
	err = pieces_replace(t, s.slot, old, value);
	return err ? err
		   : store_write(t, STORE_ENTRY, key, stub,
			 store_checksum(SPLIT_STUB_DB, key, stub));
}

int split_del(
    struct store_txn *t, struct tally_bytes key, struct tally_bytes old)
{
	struct split_stub s;
	int err = old.len < SPLIT_MIN ? TALLY_ENOTFOUND : stub_get(t, key, &s);

	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return slot_free(t, s.slot, old);
}

int split_clear(struct store_txn *t)
{
	const uint8_t tag = SPLIT_TAG;
	struct tally_bytes key, value;
	struct store_iter *it = NULL;
	int err = store_iter_open(t, STORE_USAGE, &it);

	while (
	    !err &&
	    !(err = store_iter_seek(it, tally_bytes(&tag, 1), &key, &value)) &&
	    key.p[0] == tag)
		err = store_iter_del(it);
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}
