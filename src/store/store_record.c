// SPDX-License-Identifier: Apache-2.0
/* Checksummed record access and cursors.
 *
 * A checksum alone cannot prove that a key is absent, because a corrupt key
 * misdirects the search. Every miss is therefore confirmed by two intact
 * neighbours that enclose the key. */
#include <config.h>

#include "store/store_priv.h"

#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "base/mem.h"

/* Estimated page overhead of modifying one record, in bytes. */
enum { RECORD_DIRTY_BYTES = 256 };

struct store_iter {
	struct store_txn *txn;
	MDB_cursor *cursor;
	enum store_db db;
	struct tally_bytes key;    /* current key; tracked for readers only */
	struct tally_bytes prefix; /* see store_iter_limit */
	struct tally_bytes found_key, found_raw; /* by the last move */
	struct store_scan scan;
};

/* --- checksums */

static uint64_t key_hash(
    unsigned db, struct tally_bytes key, struct tally_bytes value)
{
	const uint64_t hash =
	    XXH3_64bits_withSeed(key.p, key.len, (uint64_t)value.len << 8 | db);

	return value.len < STORE_LONG_LEN
		   ? hash
		   : XXH3_64bits_withSeed(value.p, STORE_HEAD_LEN, hash);
}

uint64_t store_checksum(
    unsigned db, struct tally_bytes key, struct tally_bytes value)
{
	return key_hash(db, key, value) ^ XXH3_64bits(value.p, value.len) << 32;
}

bool store_key_matches(
    unsigned db, struct tally_bytes key, struct tally_bytes raw)
{
	return key.len <= STORE_KEY_MAX && raw.len >= STORE_CHECKSUM_LEN &&
	       get_le32(raw.p) ==
		   (uint32_t)key_hash(db, key, store_payload(raw));
}

bool store_record_is_valid(
    unsigned db, struct tally_bytes key, struct tally_bytes raw)
{
	/* The key check covers the length, so it must come first. */
	return store_key_matches(db, key, raw) &&
	       get_le64(raw.p) == store_checksum(db, key, store_payload(raw));
}

/* --- verified LMDB operations; these return LMDB codes */

static int raw_get(MDB_txn *txn, MDB_dbi dbi, unsigned db,
    struct tally_bytes key, struct tally_bytes *out)
{
	MDB_val k = store_val(key), v;
	int rc = mdb_get(txn, dbi, &k, &v);

	if (rc)
		return rc;
	if (!store_record_is_valid(db, key, store_bytes(v)))
		return STORE_BAD_CHECKSUM;
	*out = store_payload(store_bytes(v));
	return 0;
}

/* Write a value into the space that LMDB has reserved for it. */
static void raw_fill(MDB_val space, struct tally_bytes value, uint64_t checksum)
{
	if (value.len)
		memmove((uint8_t *)space.mv_data + STORE_CHECKSUM_LEN, value.p,
		    value.len);
	put_le64(space.mv_data, checksum);
}

/* Open t->cursors[db] unless it is open. */
static int raw_open(struct store_txn *t, enum store_db db)
{
	if (t->cursors[db])
		return 0;
	return mdb_cursor_open(t->txn, t->env->dbi[db], &t->cursors[db]);
}

static int raw_put(struct store_txn *t, enum store_db db,
    struct tally_bytes key, struct tally_bytes value, uint64_t checksum,
    unsigned flags)
{
	MDB_val k = store_val(key);
	MDB_val v = {.mv_size = STORE_CHECKSUM_LEN + value.len};
	int rc = raw_open(t, db);

	if (!rc)
		rc =
		    mdb_cursor_put(t->cursors[db], &k, &v, flags | MDB_RESERVE);
	if (!rc)
		raw_fill(v, value, checksum);
	return rc;
}

static int raw_del(
    struct store_txn *t, enum store_db db, struct tally_bytes key)
{
	MDB_val k = store_val(key), v;
	int rc = raw_open(t, db);

	if (!rc)
		rc = mdb_cursor_get(t->cursors[db], &k, &v, MDB_SET);
	return rc ? rc : mdb_cursor_del(t->cursors[db], 0);
}

/* Check that the record k, v has an intact key that sorts before (side -1) or
 * after (side 1) key. */
static int raw_check_neighbour(
    enum store_db db, struct tally_bytes key, MDB_val k, MDB_val v, int side)
{
	if (!store_key_matches(db, store_bytes(k), store_bytes(v)))
		return STORE_BAD_CHECKSUM;
	return side * tally_bytes_cmp(store_bytes(k), key) > 0
		   ? 0
		   : STORE_BAD_ORDER;
}

/* Find key and its unverified value. Returns MDB_NOTFOUND if its absence is
 * confirmed. *out_key is then its successor, or empty if there is none. */
static int raw_find(struct store_txn *t, enum store_db db,
    struct tally_bytes key, struct tally_bytes *out_key,
    struct tally_bytes *out_raw)
{
	MDB_val k = store_val(key), v;
	MDB_cursor_op back = MDB_LAST;
	int rc = raw_open(t, db);

	*out_key = *out_raw = tally_bytes(NULL, 0);
	if (!rc)
		rc = mdb_cursor_get(t->cursors[db], &k, &v, MDB_SET_RANGE);
	if (!rc) {
		*out_key = store_bytes(k);
		*out_raw = store_bytes(v);
		if (tally_bytes_eq(*out_key, key))
			return 0;
		rc = raw_check_neighbour(db, key, k, v, 1);
		back = MDB_PREV;
	}
	if (!rc || rc == MDB_NOTFOUND)
		rc = mdb_cursor_get(t->cursors[db], &k, &v, back);
	if (!rc)
		rc = raw_check_neighbour(db, key, k, v, -1);
	return rc ? rc : MDB_NOTFOUND;
}

/* Return MDB_NOTFOUND if key is confirmed to be absent, and to be followed by
 * successor, which is empty at the end. */
static int raw_confirm_miss(struct store_txn *t, enum store_db db,
    struct tally_bytes key, struct tally_bytes successor)
{
	struct tally_bytes found, raw;
	const int rc = raw_find(t, db, key, &found, &raw);

	if (rc && rc != MDB_NOTFOUND)
		return rc;
	return rc && tally_bytes_eq(found, successor) ? rc : STORE_BAD_ORDER;
}

/* The caller must pass the result to iter_found. */
static int raw_move(struct store_iter *it, MDB_val k, MDB_cursor_op op)
{
	struct tally_bytes previous = it->key;
	MDB_val v;
	int rc = mdb_cursor_get(it->cursor, &k, &v, op);

	it->key.len = 0;
	if (rc)
		return rc;
	if (!store_key_matches(it->db, store_bytes(k), store_bytes(v)))
		return STORE_BAD_CHECKSUM;
	if (op == MDB_NEXT && tally_bytes_cmp(previous, store_bytes(k)) >= 0)
		return STORE_BAD_ORDER;
	it->found_key = store_bytes(k);
	it->found_raw = store_bytes(v);
	/* In a write transaction, a modification invalidates the pointer. */
	if (it->txn->phase == STORE_READING)
		it->key = it->found_key;
	if (op == MDB_NEXT)
		return store_scan_step(&it->scan, it->txn, it->db, it->prefix,
		    it->found_key, v.mv_size);
	store_scan_start(&it->scan, it->db, it->found_key);
	return 0;
}

/* --- metadata */

int store_meta_get(
    MDB_txn *txn, MDB_dbi meta, const char *key, struct tally_bytes *out)
{
	return STORE_CALL(
	    raw_get(txn, meta, STORE_META, tally_bytes_str(key), out), key);
}

int store_meta_put_bytes(MDB_txn *txn, MDB_dbi meta, struct tally_bytes key,
    struct tally_bytes value)
{
	MDB_val k = store_val(key);
	MDB_val v = {.mv_size = STORE_CHECKSUM_LEN + value.len};
	const uint64_t checksum = store_checksum(STORE_META, key, value);
	const int err =
	    STORE_CALL(mdb_put(txn, meta, &k, &v, MDB_RESERVE), "meta");

	store_log_key(
	    mdb_env_get_userctx(mdb_txn_env(txn)), STORE_META, key, value.len);
	if (!err)
		raw_fill(v, value, checksum);
	return err;
}

int store_meta_put(
    MDB_txn *txn, MDB_dbi meta, const char *key, struct tally_bytes value)
{
	return store_meta_put_bytes(txn, meta, tally_bytes_str(key), value);
}

/* --- records */

/* Record a storage error, which dooms the transaction. */
static int record_fail(struct store_txn *t, int err)
{
	if (!err || err == TALLY_ENOTFOUND)
		return err;
	/* A failed search may leave its cursor on any page. */
	store_close_cursors(t);
	if (!t->err && t->phase != STORE_LENT)
		t->err = err;
	return err;
}

/* Add a record (sign 1) to the running totals, or remove it (sign -1). */
static void record_account(struct store_txn *t, enum store_db db,
    struct tally_bytes key, struct tally_bytes value, uint64_t checksum,
    int sign)
{
	struct store_integrity *in = &t->integrity;
	struct state_hash delta = {{0}};

	tally_assert(store_txn_may_write(t));
	tally_assert(sign == 1 || sign == -1);
	store_log_key(t->store, db, key, value.len);
	if (store_db_hashed(db))
		(sign > 0 ? state_hash_add : state_hash_sub)(
		    &delta, db, key, value);
	if (sign < 0)
		checksum = -checksum;
	state_hash_merge(&t->state.hash, &delta);
	in->sum += checksum;
	/* The scrub will not visit this record again (store_scrub.c). */
	if (store_scrub_has_passed(&in->scrub, db, key)) {
		state_hash_merge(&in->scrub.hash, &delta);
		in->scrub.sum += checksum;
	}
}

/* Verify the LMDB value raw, and get the record that it holds. */
static int record_read(enum store_db db, struct tally_bytes key,
    struct tally_bytes raw, struct tally_bytes *out)
{
	/* STORE_CALL, because raw may lie outside a corrupt file. */
	const int err = STORE_CALL(
	    store_record_is_valid(db, key, raw) ? 0 : STORE_BAD_CHECKSUM,
	    "get");

	if (!err)
		*out = store_payload(raw);
	return err;
}

/* Like record_read, but verify only the head of a long value. */
static int record_read_head(enum store_db db, struct tally_bytes key,
    struct tally_bytes raw, struct tally_bytes *out)
{
	if (raw.len < STORE_CHECKSUM_LEN + STORE_LONG_LEN)
		return record_read(db, key, raw, out);
	*out = store_payload(raw);
	return STORE_CALL(
	    store_key_matches(db, key, raw) ? 0 : STORE_BAD_CHECKSUM, "get");
}

static int record_write(struct store_txn *t, enum store_db db,
    struct tally_bytes key, struct tally_bytes value, uint64_t checksum,
    unsigned flags)
{
	t->dirty += key.len + value.len + RECORD_DIRTY_BYTES;
	return record_fail(
	    t, STORE_CALL(raw_put(t, db, key, value, checksum, flags), "put"));
}

int store_write(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes value, uint64_t checksum)
{
	return record_write(t, db, key, value, checksum, 0);
}

static int record_get(struct store_txn *t, enum store_db db,
    struct tally_bytes key, bool is_whole, struct tally_bytes *out)
{
	struct tally_bytes found, raw;
	int err;

	tally_assert(store_txn_may_read(t));
	err = STORE_CALL(raw_find(t, db, key, &found, &raw), "get");
	if (!err)
		err = is_whole ? record_read(db, key, raw, out)
			       : record_read_head(db, key, raw, out);
	return record_fail(t, err);
}

int store_get(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes *out)
{
	return record_get(t, db, key, true, out);
}

int store_get_head(struct store_txn *t, enum store_db db,
    struct tally_bytes key, struct tally_bytes *out)
{
	return record_get(t, db, key, false, out);
}

int store_put(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes value, struct tally_bytes old)
{
	const uint64_t checksum = store_checksum(db, key, value);
	/* The old value must leave the sums. The caller supplies it for a
	 * hashed database, where it has always just read it. */
	int err = store_db_hashed(db) ? 0 : store_get(t, db, key, &old);

	if (err && err != TALLY_ENOTFOUND)
		return record_fail(t, err);
	if (!err && old.p)
		record_account(
		    t, db, key, old, store_checksum(db, key, old), -1);
	/* Before the write, which invalidates old. */
	store_journal_add(t, db, key, &value, old);
	record_account(t, db, key, value, checksum, 1);
	return store_write(t, db, key, value, checksum);
}

int store_del(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes old)
{
	int err = store_db_hashed(db) ? 0 : store_get(t, db, key, &old);

	if (err)
		return err;
	record_account(t, db, key, old, store_checksum(db, key, old), -1);
	store_journal_add(t, db, key, NULL, old);
	t->dirty += key.len + RECORD_DIRTY_BYTES;
	return record_fail(t, STORE_CALL(raw_del(t, db, key), "delete"));
}

static int record_add(struct store_txn *t, enum store_db db,
    struct tally_bytes key, struct tally_bytes value, unsigned flags)
{
	const uint64_t checksum = store_checksum(db, key, value);
	int err;

	record_account(t, db, key, value, checksum, 1);
	err = record_write(t, db, key, value, checksum, flags);
	/* Either the caller's order or the last stored key is wrong. */
	if (err == TALLY_EEXIST) {
		(void)!store_get(t, db, key, &value);
		err = t->err = TALLY_ECORRUPT;
	}
	return err;
}

int store_append(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes value)
{
	return record_add(t, db, key, value, MDB_APPEND);
}

int store_insert(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes value)
{
	tally_assert(!store_db_hashed(db)); /* it bypasses the journal */
	return record_add(t, db, key, value, MDB_NOOVERWRITE);
}

/* --- cursors */

int store_iter_open(
    struct store_txn *t, enum store_db db, struct store_iter **out)
{
	MDB_cursor *cursor;
	int err;

	tally_assert(store_txn_may_read(t));
	err = STORE_CALL(
	    mdb_cursor_open(t->txn, t->env->dbi[db], &cursor), "cursor");
	if (err)
		return record_fail(t, err);
	*out = tally_new(struct store_iter);
	**out = (struct store_iter){.txn = t, .cursor = cursor, .db = db};
	return 0;
}

void store_iter_close(struct store_iter *it)
{
	if (!it)
		return;
	store_scan_suspend(&it->scan, it->db);
	mdb_cursor_close(it->cursor);
	free(it);
}

void store_iter_limit(struct store_iter *it, struct tally_bytes prefix)
{
	it->prefix = prefix;
}

int store_iter_value(struct store_iter *it, struct tally_bytes *out)
{
	it->scan.reads_values = true;
	return record_fail(
	    it->txn, record_read(it->db, it->found_key, it->found_raw, out));
}

int store_iter_head(struct store_iter *it, struct tally_bytes *out)
{
	return record_fail(it->txn,
	    record_read_head(it->db, it->found_key, it->found_raw, out));
}

static int iter_found(struct store_iter *it, struct tally_bytes *out_key,
    struct tally_bytes *out_value)
{
	if (it->prefix.len && !tally_bytes_starts(it->found_key, it->prefix))
		return TALLY_ENOTFOUND;
	*out_key = it->found_key;
	return out_value ? store_iter_value(it, out_value) : 0;
}

static int iter_move(struct store_iter *it, MDB_cursor_op op,
    struct tally_bytes *out_key, struct tally_bytes *out_value)
{
	MDB_val none = {0};
	int err = STORE_CALL(raw_move(it, none, op), "cursor");

	if (!err)
		err = iter_found(it, out_key, out_value);
	return record_fail(it->txn, err);
}

int store_iter_seek(struct store_iter *it, struct tally_bytes key,
    struct tally_bytes *out_key, struct tally_bytes *out_value)
{
	int err =
	    STORE_CALL(raw_move(it, store_val(key), MDB_SET_RANGE), "seek");

	/* Any other result than key itself claims that key is absent. The
	 * prefix is applied afterwards, because key may exist outside it. */
	if (err == TALLY_ENOTFOUND ||
	    (!err && !tally_bytes_eq(key, it->found_key))) {
		const struct tally_bytes next =
		    err ? tally_bytes(NULL, 0) : it->found_key;
		const int miss = STORE_CALL(
		    raw_confirm_miss(it->txn, it->db, key, next), "seek");

		if (miss != TALLY_ENOTFOUND)
			err = miss;
	}
	if (!err)
		err = iter_found(it, out_key, out_value);
	return record_fail(it->txn, err);
}

int store_iter_first(struct store_iter *it, struct tally_bytes *out_key,
    struct tally_bytes *out_value)
{
	return iter_move(it, MDB_FIRST, out_key, out_value);
}

int store_iter_next(struct store_iter *it, struct tally_bytes *out_key,
    struct tally_bytes *out_value)
{
	return iter_move(it, MDB_NEXT, out_key, out_value);
}

int store_iter_prev(struct store_iter *it, struct tally_bytes *out_key,
    struct tally_bytes *out_value)
{
	return iter_move(it, MDB_PREV, out_key, out_value);
}

int store_iter_start(struct store_txn *t, enum store_db db,
    struct tally_bytes prefix, struct store_iter **out,
    struct tally_bytes *out_key, struct tally_bytes *out_value)
{
	int err;

	*out = NULL;
	err = store_iter_open(t, db, out);
	if (err)
		return err;
	store_iter_limit(*out, prefix);
	return store_iter_seek(*out, prefix, out_key, out_value);
}

int store_seek(struct store_txn *t, enum store_db db, struct tally_bytes key,
    size_t prefix_len, struct tally_bytes *out_key,
    struct tally_bytes *out_value)
{
	struct tally_bytes found, raw;
	int err;

	tally_assert(store_txn_may_read(t));
	err = STORE_CALL(raw_find(t, db, key, &found, &raw), "seek");
	if (!err)
		err = STORE_CALL(
		    store_key_matches(db, key, raw) ? 0 : STORE_BAD_CHECKSUM,
		    "seek");
	if (err && err != TALLY_ENOTFOUND)
		return record_fail(t, err);
	if (!found.len ||
	    !tally_bytes_starts(found, tally_bytes(key.p, prefix_len)))
		return TALLY_ENOTFOUND;
	*out_key = found;
	if (!out_value)
		return 0;
	return record_fail(t, record_read(db, found, raw, out_value));
}

int store_iter_del(struct store_iter *it)
{
	struct tally_bytes key = {0}, value = {0};
	const int err = iter_move(it, MDB_GET_CURRENT, &key, &value);

	tally_assert(!store_db_hashed(it->db)); /* it bypasses the journal */
	if (err)
		return err;
	record_account(
	    it->txn, it->db, key, value, get_le64(it->found_raw.p), -1);
	it->txn->dirty += RECORD_DIRTY_BYTES;
	return record_fail(
	    it->txn, STORE_CALL(mdb_cursor_del(it->cursor, 0), "delete"));
}

int store_remove(struct store_txn *t, enum store_db db, struct tally_bytes key,
    size_t *out_len)
{
	struct tally_bytes old;
	const int err = store_get(t, db, key, &old);

	tally_assert(!store_db_hashed(db)); /* it bypasses the journal */
	if (err)
		return err;
	if (out_len)
		*out_len = old.len;
	/* The checksum, which has just been verified, precedes the value. */
	record_account(
	    t, db, key, old, get_le64(old.p - STORE_CHECKSUM_LEN), -1);
	t->dirty += RECORD_DIRTY_BYTES;
	return record_fail(t, STORE_CALL(raw_del(t, db, key), "delete"));
}
