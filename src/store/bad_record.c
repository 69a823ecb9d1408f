// SPDX-License-Identifier: Apache-2.0
/* Replacing a bad record with its original, or with a substitute.
 *
 * Half of a checksum covers the key and the length, and the other half also the
 * value. A correction is accepted only if the remaining bits confirm it:
 *
 *   defect                     candidates   bits that match
 *   checksum, key's half       1            32
 *   checksum, one other bit    32           32 (of the value's hash)
 *   one byte of the key        2^17         32, and the rest unless the value
 *                                           is bad too
 *   one bit of a small value   2^13         32
 *   one bit of the journal     2^15         32
 *
 * The value of an entry is never corrected: clients can replace it. */
#include <config.h>

#include "store/store_priv.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"

#define BLOCKAGE_KEY "blockage" /* in the meta database */

enum {
	CORRECT_VALUE_MAX = 1024,
	RECORD_MAX = 8 << 20, /* a greater length is itself corrupt */
	BLOCKAGE_LEN = 24,
};

static const struct tally_bytes none = {NULL, 0};

/* --- unverified access */

int store_raw_get(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes *out)
{
	MDB_val k = store_val(key), v = {0};
	int err = STORE_CALL(mdb_get(t->txn, t->env->dbi[db], &k, &v), "get");

	*out = store_bytes(v);
	return !err && out->len < STORE_CHECKSUM_LEN
		   ? store_err(STORE_BAD_CHECKSUM, "get")
		   : err;
}

static int raw_next(MDB_cursor *cursor, MDB_val *k, MDB_val *v)
{
	return STORE_CALL(mdb_cursor_get(cursor, k, v, MDB_NEXT), "cursor");
}

int store_raw_walk(
    struct store_txn *t, enum store_db db, store_raw_fn fn, void *arg)
{
	MDB_cursor *cursor;
	MDB_val k, v;
	int err = STORE_CALL(
	    mdb_cursor_open(t->txn, t->env->dbi[db], &cursor), "cursor");

	if (err)
		return err;
	while (!err && !(err = raw_next(cursor, &k, &v)))
		err = fn(db, store_bytes(k), store_bytes(v), arg);
	mdb_cursor_close(cursor);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* --- correction */

/* Return true if raw may be a record whose checksum has that database number.
 */
static bool has_shape(unsigned number, struct tally_bytes raw)
{
	return number == SPLIT_STUB_DB
		   ? raw.len == STORE_CHECKSUM_LEN + SPLIT_STUB_LEN
		   : raw.len >= STORE_CHECKSUM_LEN && raw.len <= RECORD_MAX;
}

/* key is modified only on success. */
static bool key_correct(
    unsigned number, uint8_t *key, size_t len, struct tally_bytes raw)
{
	const struct tally_bytes candidate = {key, len};

	if (!has_shape(number, raw))
		return false;
	if (store_checksum(number, candidate, store_payload(raw)) >> 32 ==
	    get_le64(raw.p) >> 32)
		return true;
	for (size_t i = 0; i < len; i++)
		for (unsigned step = 1; step <= UINT8_MAX + 1; step++) {
			key[i]++;
			if (store_key_matches(number, candidate, raw))
				return true;
		}
	return false;
}

int store_key_correct(enum store_db db, struct tally_bytes key,
    struct tally_bytes raw, uint8_t out[STORE_KEY_MAX])
{
	memcpy(out, key.p, key.len);
	if (key_correct(db, out, key.len, raw))
		return (int)db;
	return db == STORE_ENTRY &&
		       key_correct(SPLIT_STUB_DB, out, key.len, raw)
		   ? SPLIT_STUB_DB
		   : -1;
}

/* Append a record with a bad key to out in its original form: key, checksum
 * and value. */
static int key_save(enum store_db db, struct tally_bytes key,
    struct tally_bytes raw, struct tally_buf *out)
{
	uint8_t original[STORE_KEY_MAX];
	const int number = key.len <= STORE_KEY_MAX
			       ? store_key_correct(db, key, raw, original)
			       : -1;
	uint64_t checksum;

	if (number < 0)
		return store_err(STORE_BAD_CHECKSUM, "key");
	/* With another key, the stored checksum goes on to judge the value. */
	checksum =
	    memcmp(original, key.p, key.len)
		? get_le64(raw.p)
		: store_checksum((unsigned)number, key, store_payload(raw));
	key.p = original;
	raw = store_payload(raw);
	tally_buf_le16(out, (uint16_t)key.len);
	tally_buf_put(out, key.p, key.len);
	tally_buf_le64(out, checksum);
	tally_buf_le32(out, (uint32_t)raw.len);
	tally_buf_put(out, raw.p, raw.len);
	return out->err;
}

/* A bad key misdirects searches. So walk the whole database, and remove all
 * such keys before any is inserted again. */
static int correct_keys(struct store_txn *t, enum store_db db)
{
	struct tally_reader r;
	struct tally_buf saved;
	MDB_cursor *cursor;
	MDB_val k, v;
	int err = STORE_CALL(
	    mdb_cursor_open(t->txn, t->env->dbi[db], &cursor), "cursor");

	if (err)
		return err;
	tally_buf_init(&saved, SIZE_MAX);
	while (!err && !(err = raw_next(cursor, &k, &v))) {
		if (store_key_is_valid(db, store_bytes(k), store_bytes(v)))
			continue;
		err = key_save(db, store_bytes(k), store_bytes(v), &saved);
		if (!err)
			err = STORE_CALL(mdb_cursor_del(cursor, 0), "delete");
	}
	mdb_cursor_close(cursor);
	if (err == TALLY_ENOTFOUND && saved.len)
		err = 0;
	for (r = tally_reader(saved.p, saved.len); !err && r.left;) {
		const struct tally_bytes key = rd_bytes(&r, rd_le16(&r));
		const uint64_t checksum = rd_le64(&r);

		err = store_write(
		    t, db, key, rd_bytes(&r, rd_le32(&r)), checksum);
	}
	tally_buf_fini(&saved);
	return err;
}

bool store_value_correct(unsigned number, struct tally_bytes key,
    uint8_t *value, size_t len, uint64_t checksum)
{
	for (size_t bit = 0; bit < 8 * len; bit++) {
		value[bit / 8] ^= (uint8_t)(1 << bit % 8);
		if (store_checksum(number, key, tally_bytes(value, len)) ==
		    checksum)
			return true;
		value[bit / 8] ^= (uint8_t)(1 << bit % 8);
	}
	return false;
}

/* Get the stored form of a record with an intact key. Fails with
 * TALLY_ENOTFOUND if the record is absent or intact. */
static int bad_get(
    struct store_txn *t, const struct store_bad *b, struct tally_bytes *out_raw)
{
	struct tally_bytes value;
	const int before = t->err;
	int err = store_raw_get(t, b->db, store_bad_key(b), out_raw);

	if (err)
		return err;
	if (!store_key_is_valid(b->db, store_bad_key(b), *out_raw))
		return store_bad_report(t, b->db, store_bad_key(b), *out_raw);
	err = store_record_read(t, b->db, store_bad_key(b), *out_raw, &value);
	if (err != TALLY_ECORRUPT)
		return err ? err : TALLY_ENOTFOUND;
	t->err = before;
	return 0;
}

static bool is_stub_key(
    enum store_db db, struct tally_bytes key, struct tally_bytes raw)
{
	return db == STORE_ENTRY && store_key_matches(SPLIT_STUB_DB, key, raw);
}

static int correct_value(struct store_txn *t, const struct store_bad *b)
{
	const struct tally_bytes key = store_bad_key(b);
	struct tally_bytes raw, value;
	unsigned number;
	uint64_t stored;
	uint8_t *copy;
	int err = bad_get(t, b, &raw);

	if (err)
		return err;
	number = is_stub_key(b->db, key, raw) ? SPLIT_STUB_DB : b->db;
	if (store_record_is_valid(number, key, raw))
		return TALLY_ECORRUPT; /* the defect is in a piece */
	stored = get_le64(raw.p);
	value = store_payload(raw);
	value.p = copy = memcpy(tally_alloc(value.len + 1), value.p, value.len);
	if (b->is_value_proven ||
	    __builtin_popcountll(stored ^ store_checksum(number, key, value)) ==
		1 ||
	    (number != STORE_ENTRY && value.len <= CORRECT_VALUE_MAX &&
		store_value_correct(number, key, copy, value.len, stored)))
		err = store_write(
		    t, b->db, key, value, store_checksum(number, key, value));
	else
		err = TALLY_ECORRUPT;
	free(copy);
	return err;
}

int store_bad_correct(struct store_txn *t, const struct store_bad *b)
{
	return b->is_key_bad ? correct_keys(t, b->db) : correct_value(t, b);
}

/* --- replacement */

/* Get the checksum and length that the record had, as far as raw shows them. */
static void bad_describe(enum store_db db, struct tally_bytes key,
    struct tally_bytes raw, uint64_t *out_checksum, size_t *out_len)
{
	struct split_stub stub;
	const bool is_split = split_is_stub(db, key, raw, &stub);

	*out_checksum = is_split ? stub.checksum : get_le64(raw.p);
	*out_len = is_split ? stub.len : store_payload(raw).len;
}

/* Store value as a whole record. The totals keep the one that it replaces. */
static int bad_overwrite(struct store_txn *t, enum store_db db,
    struct tally_bytes key, struct tally_bytes raw, struct tally_bytes value)
{
	int err = is_stub_key(db, key, raw) ? split_purge(t, key, raw) : 0;

	return err ? err
		   : store_write(
			 t, db, key, value, store_checksum(db, key, value));
}

int store_bad_restore(struct store_txn *t, const struct store_bad *b,
    struct tally_bytes value, const struct store_state *source)
{
	const struct tally_bytes key = store_bad_key(b);
	struct tally_bytes raw;
	uint64_t checksum;
	size_t len;
	int err = b->is_key_bad || store_bad_is_local(b) ? TALLY_ECORRUPT
							 : bad_get(t, b, &raw);

	if (err)
		return err;
	bad_describe(b->db, key, raw, &checksum, &len);
	if (store_checksum(b->db, key, value) != checksum &&
	    (source->applied_index != t->state.applied_index ||
		!state_hash_eq(&source->hash, &t->state.hash)))
		return TALLY_ECORRUPT;
	return bad_overwrite(t, b->db, key, raw, value);
}

int store_entry_length(struct store_txn *t, struct tally_bytes key, size_t *out)
{
	struct tally_bytes raw;
	uint64_t checksum;
	int err = store_raw_get(t, STORE_ENTRY, key, &raw);

	if (err == TALLY_ENOTFOUND ||
	    (!err && !store_key_is_valid(STORE_ENTRY, key, raw)))
		return TALLY_ECORRUPT;
	if (!err)
		bad_describe(STORE_ENTRY, key, raw, &checksum, out);
	return err;
}

int store_bad_substitute(
    struct store_txn *t, struct tally_bytes key, struct tally_bytes value)
{
	struct tally_bytes raw;
	uint64_t checksum;
	size_t len;
	int err = store_raw_get(t, STORE_ENTRY, key, &raw);

	if (err)
		return err;
	bad_describe(STORE_ENTRY, key, raw, &checksum, &len);
	t->integrity.sum += store_checksum(STORE_ENTRY, key, value) - checksum;
	t->has_substitute = true;
	return bad_overwrite(t, STORE_ENTRY, key, raw, value);
}

int store_bad_discard(
    struct store_txn *t, enum store_db db, struct tally_buf *out)
{
	MDB_cursor *cursor;
	MDB_val k, v;
	int err = STORE_CALL(
	    mdb_cursor_open(t->txn, t->env->dbi[db], &cursor), "cursor");

	if (err)
		return err;
	while (!err && !(err = raw_next(cursor, &k, &v))) {
		const struct tally_bytes raw = store_bytes(v);
		struct tally_bytes key = store_bytes(k);

		if (store_record_is_valid(db, key, raw))
			continue;
		if (!store_key_is_valid(db, key, raw))
			key = none;
		if (raw.len >= STORE_CHECKSUM_LEN)
			t->integrity.sum -= get_le64(raw.p);
		tally_buf_u8(out, (uint8_t)db);
		tally_buf_le32(out, (uint32_t)(raw.len - STORE_CHECKSUM_LEN));
		tally_buf_le16(out, (uint16_t)key.len);
		tally_buf_put(out, key.p, key.len);
		err = STORE_CALL(mdb_cursor_del(cursor, 0), "delete");
	}
	mdb_cursor_close(cursor);
	store_scrub_rewind(t);
	return err == TALLY_ENOTFOUND ? out->err : err;
}

static int on_rehash(
    enum store_db db, struct tally_bytes key, struct tally_bytes raw, void *txn)
{
	struct store_txn *t = txn;
	struct tally_bytes value = none;
	const int before = t->err;
	int err = store_record_read(t, db, key, raw, &value);

	if (!err)
		state_hash_add(&t->state.hash, db, key, value);
	if (err != TALLY_ECORRUPT)
		return err;
	t->err = before;
	return 0;
}

int store_bad_rehash(struct store_txn *t)
{
	int err = 0;

	t->state.hash = (struct state_hash){{0}};
	store_scrub_rewind(t);
	for (enum store_db db = 0; !err && db < STORE_DB_COUNT; db++)
		if (store_db_hashed(db))
			err = store_raw_walk(t, db, on_rehash, t);
	return err;
}

/* --- the blockage record */

int store_blockage_get(struct store_txn *t, struct store_blockage *out)
{
	struct tally_bytes raw = none;
	int err = store_meta_get(t->txn, t->env->meta, BLOCKAGE_KEY, &raw);
	struct tally_reader r = tally_reader(raw.p, raw.len);

	out->unexecuted_index = rd_le64(&r);
	out->decided_index = rd_le64(&r);
	out->decided_digest = rd_le64(&r);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int store_blockage_write(struct store *s, const struct store_blockage *in)
{
	uint8_t raw[BLOCKAGE_LEN];
	struct store_txn *t;
	int err = store_begin_write(s, &t);

	if (err)
		return err;
	put_le64(raw, in->unexecuted_index);
	put_le64(raw + 8, in->decided_index);
	put_le64(raw + 16, in->decided_digest);
	t->err = store_meta_put(
	    t->txn, t->env->meta, BLOCKAGE_KEY, tally_bytes(raw, sizeof(raw)));
	err = store_commit(t);
	return err ? err : store_sync(s);
}
