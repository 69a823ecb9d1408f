// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "store/store.h"

#include <errno.h>
#include <lmdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/run.h"

/* Tests of transactions, savepoints, readers and the store format. */

static char *dir;
static struct store *s;

static int try_open(uint64_t map_bytes, struct tally_errmsg *msg)
{
	struct store_opts opts = {
	    .map_bytes = map_bytes, .create = true, .nosync = true};

	return store_open(dir, &opts, &s, msg);
}

static void on_open(void)
{
	dir = run_tmpdir();
	ck_assert_int_eq(try_open(64 << 20, NULL), 0);
}

static void on_close(void)
{
	store_close(s);
	run_rmtree(dir);
	free(dir);
}

static void reopen(void)
{
	store_close(s);
	s = NULL;
	ck_assert_int_eq(try_open(64 << 20, NULL), 0);
}

static struct store_txn *begin(void)
{
	struct store_txn *t;

	ck_assert_int_eq(store_begin_write(s, &t), 0);
	return t;
}

static struct store_txn *begin_read(void)
{
	struct store_txn *t;

	ck_assert_int_eq(store_begin_read(s, &t), 0);
	return t;
}

static const struct tally_bytes none = {NULL, 0};

static void put(
    struct store_txn *t, enum store_db db, const char *key, const char *value)
{
	struct tally_bytes k = tally_bytes_str(key), old = none;
	int err = store_get(t, db, k, &old);

	ck_assert(err == 0 || err == TALLY_ENOTFOUND);
	ck_assert_int_eq(store_put(t, db, k, tally_bytes_str(value), old), 0);
}

static void del(struct store_txn *t, enum store_db db, const char *key)
{
	struct tally_bytes k = tally_bytes_str(key), old;

	ck_assert_int_eq(store_get(t, db, k, &old), 0);
	ck_assert_int_eq(store_del(t, db, k, old), 0);
}

static bool has(
    struct store_txn *t, enum store_db db, const char *key, const char *value)
{
	struct tally_bytes v;

	return store_get(t, db, tally_bytes_str(key), &v) == 0 &&
	       tally_bytes_eq(v, tally_bytes_str(value));
}

static bool hash_is_zero(struct store_txn *t)
{
	static const struct state_hash zero;

	return state_hash_eq(&store_state(t)->hash, &zero);
}

START_TEST(a_new_store_begins_at_zero)
{
	struct store_txn *t = begin_read();

	ck_assert_uint_eq(store_state(t)->revision, 0);
	ck_assert_uint_eq(store_state(t)->applied_index, 0);
	ck_assert_uint_eq(store_state(t)->next_ino, 16);
	ck_assert_uint_eq(store_state(t)->next_tenant, 1);
	ck_assert(hash_is_zero(t));
	store_abort(t);
	ck_assert_uint_eq(store_map_bytes(s), 64 << 20);
	ck_assert_uint_gt(store_used_bytes(s), 0);
}
END_TEST

START_TEST(a_store_has_an_identity)
{
	uint8_t id[STORE_CLUSTER_ID_LEN], zero[STORE_CLUSTER_ID_LEN] = {0};

	memcpy(id, store_cluster_id(s), sizeof(id));
	ck_assert_mem_ne(id, zero, sizeof(id));
	reopen();
	ck_assert_mem_eq(id, store_cluster_id(s), sizeof(id));
}
END_TEST

START_TEST(commits_stay_and_aborts_do_not)
{
	struct store_txn *t = begin();

	put(t, STORE_ENTRY, "a", "1");
	store_state(t)->revision = 7;
	ck_assert_int_eq(store_commit(t), 0);
	t = begin();
	put(t, STORE_ENTRY, "a", "2");
	put(t, STORE_ENTRY, "b", "2");
	store_state(t)->revision = 8;
	store_abort(t);
	ck_assert_int_eq(store_sync(s), 0);
	reopen();
	t = begin_read();
	ck_assert(has(t, STORE_ENTRY, "a", "1"));
	ck_assert(!has(t, STORE_ENTRY, "b", "2"));
	ck_assert_uint_eq(store_state(t)->revision, 7);
	store_abort(t);
}
END_TEST

START_TEST(a_state_block_is_as_documented)
{
	struct store_state st = {.applied_index = 0x0102030405060708,
	    .applied_term = 0x1112131415161718,
	    .revision = 0x2122232425262728,
	    .next_ino = 0x3132333435363738,
	    .clock_ns = -2,
	    .entries = 0x4142434445464748,
	    .bytes = 0x5152535455565758,
	    .change_count = 0x6162636465666768,
	    .change_bytes = 0x7172737475767778,
	    .idem_count = 0x8182838485868788,
	    .idem_bytes = 0x9192939495969798,
	    .next_tenant = 0xa1a2a3a4,
	    .hash = {{1, 0xc1c2c3c4c5c6c7c8}}};
	uint8_t raw[STORE_STATE_LEN], again[STORE_STATE_LEN];
	struct store_state d;

	store_state_encode(&st, raw);
	run_golden("state-1.bin", raw, sizeof(raw));
	ck_assert_int_eq(store_state_decode(tally_bytes(raw, 112), &d), 0);
	store_state_encode(&d, again);
	ck_assert_mem_eq(raw, again, sizeof(raw));
	ck_assert_int_eq(
	    store_state_decode(tally_bytes(raw, 111), &d), TALLY_ECORRUPT);
	ck_assert_int_eq(
	    store_state_decode(tally_bytes(raw, 0), &d), TALLY_ECORRUPT);
}
END_TEST

START_TEST(the_hash_follows_two_databases)
{
	struct store_txn *t = begin();
	struct state_hash h;

	put(t, STORE_USAGE, "a", "1");
	put(t, STORE_IDEM, "a", "1");
	put(t, STORE_CHANGE, "a", "1");
	put(t, STORE_EXPIRY, "a", "1");
	ck_assert(hash_is_zero(t));
	put(t, STORE_ENTRY, "a", "1");
	h = store_state(t)->hash;
	put(t, STORE_ENTRY, "a", "2");
	ck_assert(!state_hash_eq(&h, &store_state(t)->hash));
	put(t, STORE_ENTRY, "a", "1");
	ck_assert(state_hash_eq(&h, &store_state(t)->hash));
	put(t, STORE_TENANT, "a", "1");
	ck_assert(!state_hash_eq(&h, &store_state(t)->hash));
	del(t, STORE_TENANT, "a");
	del(t, STORE_ENTRY, "a");
	ck_assert(hash_is_zero(t));
	store_abort(t);
}
END_TEST

START_TEST(the_hash_does_not_depend_on_order)
{
	struct store_txn *t = begin();
	char hex[STATE_HASH_HEX_LEN];
	struct state_hash h;

	put(t, STORE_ENTRY, "a", "1");
	put(t, STORE_ENTRY, "b", "2");
	put(t, STORE_TENANT, "c", "3");
	h = store_state(t)->hash;
	store_abort(t);
	t = begin();
	put(t, STORE_TENANT, "c", "3");
	put(t, STORE_ENTRY, "b", "2");
	put(t, STORE_ENTRY, "a", "1");
	ck_assert(state_hash_eq(&h, &store_state(t)->hash));
	/* The boundary between key and value is part of the hash. */
	del(t, STORE_ENTRY, "a");
	put(t, STORE_ENTRY, "a1", "");
	ck_assert(!state_hash_eq(&h, &store_state(t)->hash));
	store_abort(t);
	state_hash_hex(&h, hex);
	ck_assert_uint_eq(strlen(hex), STATE_HASH_HEX_LEN - 1);
	ck_assert_uint_eq(strspn(hex, "0123456789abcdef"), 32);
}
END_TEST

START_TEST(a_savepoint_undoes_state_and_hash)
{
	struct store_txn *t = begin();
	struct store_state before;

	put(t, STORE_ENTRY, "a", "1");
	store_state(t)->revision = 5;
	before = *store_state(t);
	ck_assert_int_eq(store_savepoint(t), 0);
	put(t, STORE_ENTRY, "a", "2");
	put(t, STORE_ENTRY, "b", "3");
	put(t, STORE_CHANGE, "c", "4");
	store_state(t)->revision = 6;
	store_state(t)->next_ino = 99;
	store_rollback(t);
	ck_assert(has(t, STORE_ENTRY, "a", "1"));
	ck_assert(!has(t, STORE_ENTRY, "b", "3"));
	ck_assert(!has(t, STORE_CHANGE, "c", "4"));
	ck_assert_mem_eq(&before, store_state(t), sizeof(before));
	ck_assert_int_eq(store_savepoint(t), 0);
	put(t, STORE_ENTRY, "a", "7");
	store_state(t)->revision = 8;
	ck_assert_int_eq(store_release(t), 0);
	ck_assert_int_eq(store_commit(t), 0);
	t = begin_read();
	ck_assert(has(t, STORE_ENTRY, "a", "7"));
	ck_assert_uint_eq(store_state(t)->revision, 8);
	store_abort(t);
}
END_TEST

START_TEST(an_abort_undoes_an_open_savepoint)
{
	struct store_txn *t = begin();

	put(t, STORE_ENTRY, "a", "1");
	ck_assert_int_eq(store_savepoint(t), 0);
	put(t, STORE_ENTRY, "b", "1");
	store_abort(t);
	t = begin_read();
	ck_assert(!has(t, STORE_ENTRY, "a", "1"));
	store_abort(t);
	t = begin();
	ck_assert_int_eq(store_commit(t), 0);
}
END_TEST

START_TEST(readers_see_one_state_until_they_renew)
{
	struct store_txn *r = begin_read();
	struct store_txn *t = begin();

	put(t, STORE_ENTRY, "a", "1");
	store_state(t)->revision = 3;
	ck_assert_int_eq(store_commit(t), 0);
	ck_assert(!has(r, STORE_ENTRY, "a", "1"));
	ck_assert_uint_eq(store_state(r)->revision, 0);
	store_reset(r);
	ck_assert_int_eq(store_renew(r), 0);
	ck_assert(has(r, STORE_ENTRY, "a", "1"));
	ck_assert_uint_eq(store_state(r)->revision, 3);
	store_reset(r);
	store_abort(r);
}
END_TEST

/* An open reader pins pages; a reset one does not. */
START_TEST(a_reset_reader_pins_nothing)
{
	static char big[100000];
	struct store_txn *r = begin_read();
	uint64_t used;

	memset(big, 'x', sizeof(big) - 1);
	store_reset(r);
	for (int i = 0; i < 200; i++) {
		struct store_txn *t = begin();

		put(t, STORE_ENTRY, "big", big);
		ck_assert_int_eq(store_commit(t), 0);
	}
	used = store_used_bytes(s);
	ck_assert_uint_lt(used, 2 << 20);
	store_abort(r);
}
END_TEST

START_TEST(many_readers_are_possible_and_then_refused)
{
	struct store_txn *r[STORE_READERS_MAX], *one_more;

	for (int i = 0; i < STORE_READERS_MAX; i++)
		r[i] = begin_read();
	ck_assert_int_eq(store_begin_read(s, &one_more), TALLY_EIO);
	for (int i = 0; i < STORE_READERS_MAX; i++)
		store_abort(r[i]);
	store_abort(begin_read());
}
END_TEST

START_TEST(cursors_walk_in_order)
{
	struct store_txn *t = begin();
	struct tally_bytes k, v;
	struct store_iter *it;

	put(t, STORE_ENTRY, "b", "2");
	put(t, STORE_ENTRY, "a", "1");
	put(t, STORE_ENTRY, "c", "3");
	ck_assert_int_eq(store_iter_open(t, STORE_ENTRY, &it), 0);
	ck_assert_int_eq(store_iter_first(it, &k, &v), 0);
	ck_assert(tally_bytes_eq(k, tally_bytes_str("a")));
	ck_assert_int_eq(store_iter_next(it, &k, &v), 0);
	ck_assert(tally_bytes_eq(v, tally_bytes_str("2")));
	ck_assert_int_eq(store_iter_next(it, &k, &v), 0);
	ck_assert(tally_bytes_eq(k, tally_bytes_str("c")));
	ck_assert_int_eq(store_iter_next(it, &k, &v), TALLY_ENOTFOUND);
	ck_assert_int_eq(store_iter_seek(it, tally_bytes_str("aa"), &k, &v), 0);
	ck_assert(tally_bytes_eq(k, tally_bytes_str("b")));
	ck_assert_int_eq(
	    store_iter_seek(it, tally_bytes_str("d"), &k, &v), TALLY_ENOTFOUND);
	store_iter_close(it);
	ck_assert_int_eq(store_iter_open(t, STORE_EXPIRY, &it), 0);
	ck_assert_int_eq(store_iter_first(it, &k, &v), TALLY_ENOTFOUND);
	store_iter_close(it);
	/* none of these was a failure */
	ck_assert_int_eq(store_commit(t), 0);
}
END_TEST

START_TEST(cursors_delete_where_they_stand)
{
	struct store_txn *t = begin();
	struct tally_bytes k, v;
	struct store_iter *it;

	put(t, STORE_CHANGE, "a", "1");
	put(t, STORE_CHANGE, "b", "2");
	ck_assert_int_eq(store_append(t, STORE_CHANGE, tally_bytes_str("c"),
			     tally_bytes_str("3")),
	    0);
	ck_assert_int_eq(store_iter_open(t, STORE_CHANGE, &it), 0);
	for (int i = 0; i < 3; i++) {
		ck_assert_int_eq(store_iter_first(it, &k, &v), 0);
		ck_assert_int_eq(store_iter_del(it), 0);
	}
	ck_assert_int_eq(store_iter_first(it, &k, &v), TALLY_ENOTFOUND);
	store_iter_close(it);
	ck_assert_int_eq(store_commit(t), 0);
}
END_TEST

enum { MODEL_KEYS = 400, MODEL_STEPS = 40000 };

/* The length of each key's value, or 0 if it is absent. */
struct lengths {
	size_t of[MODEL_KEYS];
};

/* Long keys make a deep tree, whose pages often split and merge. */
static struct tally_bytes model_key(unsigned n)
{
	static uint8_t key[300];

	put_be32(key, n);
	return tally_bytes(key, sizeof(key));
}

/* Check the result of a seek to key n. */
static void check_seek(
    const struct lengths *m, unsigned n, int err, struct tally_bytes found)
{
	while (n < MODEL_KEYS && !m->of[n])
		n++;
	RUN_MUST(err == (n < MODEL_KEYS ? 0 : TALLY_ENOTFOUND));
	RUN_MUST(err || get_be32(found.p) == n);
}

/* Read key n in every way, and then write it or, if len is 0, delete it. */
static void model_step(struct store_txn *t, struct store_iter *it,
    struct lengths *m, unsigned n, size_t len)
{
	static const uint8_t zeros[5000];
	const struct tally_bytes key = model_key(n);
	struct tally_bytes found = none, value = none;
	int err = store_seek(t, STORE_IDEM, key, 0, &found, NULL);

	check_seek(m, n, err, found);
	err = store_iter_seek(it, key, &found, NULL);
	check_seek(m, n, err, found);
	err = store_get(t, STORE_IDEM, key, &value);
	RUN_MUST(err == (m->of[n] ? 0 : TALLY_ENOTFOUND));
	RUN_MUST(value.len == m->of[n]);
	if (len)
		RUN_MUST(!store_put(
		    t, STORE_IDEM, key, tally_bytes(zeros, len), none));
	else if (!err && n % 3 == 0)
		RUN_MUST(!store_iter_del(it));
	else if (n % 3 == 1)
		RUN_MUST(store_remove(t, STORE_IDEM, key, NULL) == err);
	else
		RUN_MUST(store_del(t, STORE_IDEM, key, none) == err);
	m->of[n] = len;
}

/* The transaction's own cursors must follow the changes of an iterator, and
 * must not outlive a savepoint. The database fills and empties in turn. */
START_RANDOM_TEST(records_match_a_model, 3)
{
	struct lengths m = {{0}}, saved = m;
	struct store_txn *t = begin();
	unsigned seed = (unsigned)run_seed(), n = 0;
	bool has_savepoint = false;

	for (int step = 0; step < MODEL_STEPS;) {
		const bool fills = step / 4000 % 2 == 0;
		struct store_iter *it;

		RUN_MUST(!store_iter_open(t, STORE_IDEM, &it));
		for (int i = rand_r(&seed) % 100; i >= 0; i--, step++) {
			const unsigned r = (unsigned)rand_r(&seed);
			const size_t len = r % 50 ? 1 + r % 200 : 5000;

			n = (n + (r % 7 ? 1 : r)) % MODEL_KEYS;
			model_step(t, it, &m, n, fills && r % 3 ? len : 0);
		}
		store_iter_close(it);
		if (has_savepoint && step % 3) {
			RUN_MUST(!store_release(t));
		} else if (has_savepoint) {
			store_rollback(t);
			m = saved;
		} else if (step % 3) {
			RUN_MUST(!store_savepoint(t));
			saved = m;
			has_savepoint = true;
			continue;
		} else {
			RUN_MUST(!store_commit(t));
			t = begin();
		}
		has_savepoint = false;
	}
	store_abort(t);
}
END_TEST

START_TEST(the_first_failure_sticks)
{
	struct store_txn *t = begin();
	struct tally_bytes v;

	put(t, STORE_CHANGE, "b", "1");
	ck_assert_int_eq(store_append(t, STORE_CHANGE, tally_bytes_str("a"),
			     tally_bytes_str("0")),
	    TALLY_ECORRUPT);
	ck_assert_int_eq(
	    store_get(t, STORE_CHANGE, tally_bytes_str("b"), &v), 0);
	ck_assert_int_eq(store_commit(t), TALLY_ECORRUPT);
	t = begin_read();
	ck_assert(!has(t, STORE_CHANGE, "b", "1"));
	store_abort(t);
}
END_TEST

START_TEST(a_failure_within_a_savepoint_sticks)
{
	struct store_txn *t = begin();

	put(t, STORE_ENTRY, "a", "1");
	ck_assert_int_eq(store_savepoint(t), 0);
	put(t, STORE_CHANGE, "b", "1");
	ck_assert_int_eq(store_append(t, STORE_CHANGE, tally_bytes_str("a"),
			     tally_bytes_str("0")),
	    TALLY_ECORRUPT);
	store_rollback(t);
	ck_assert_int_eq(store_commit(t), TALLY_ECORRUPT);
}
END_TEST

START_TEST(a_full_store_keeps_what_it_has)
{
	static char big[100000];
	struct store_txn *t;
	char key[16];
	int err = 0;
	int n = 0;

	store_close(s);
	s = NULL;
	ck_assert_int_eq(try_open(2 << 20, NULL), 0);
	memset(big, 'x', sizeof(big) - 1);
	while (!err) {
		ck_assert_int_lt(n, 100);
		(void)snprintf(key, sizeof(key), "k%d", n);
		t = begin();
		err = store_put(t, STORE_ENTRY, tally_bytes_str(key),
		    tally_bytes_str(big), none);
		if (err)
			ck_assert_int_eq(store_commit(t), TALLY_EFULL);
		else
			err = store_commit(t);
		n += err ? 0 : 1;
	}
	ck_assert_int_eq(err, TALLY_EFULL);
	t = begin();
	ck_assert(!has(t, STORE_ENTRY, key, big));
	ck_assert(has(t, STORE_ENTRY, "k0", big));
	del(t, STORE_ENTRY, "k0");
	ck_assert_int_eq(store_commit(t), 0);
	t = begin();
	ck_assert_int_eq(store_commit(t), 0);
	t = begin();
	put(t, STORE_ENTRY, key, big);
	ck_assert_int_eq(store_commit(t), 0);
}
END_TEST

/* Deletes reduce the live size, but not the file size. */
START_TEST(live_bytes_follow_deletes)
{
	static char big[100000];
	struct store_txn *t = begin();
	uint64_t empty = store_live_bytes(t), full;

	memset(big, 'x', sizeof(big) - 1);
	put(t, STORE_ENTRY, "big", big);
	full = store_live_bytes(t);
	ck_assert_uint_ge(full, empty + sizeof(big) - 1);
	ck_assert_uint_lt(full, empty + sizeof(big) + 16384);
	ck_assert_int_eq(store_commit(t), 0);
	ck_assert_uint_ge(store_used_bytes(s), full);
	t = begin();
	del(t, STORE_ENTRY, "big");
	ck_assert_uint_le(store_live_bytes(t), empty + 4096);
	store_abort(t);
}
END_TEST

START_TEST(dirty_bytes_are_counted)
{
	struct store_txn *t = begin();
	size_t before;

	ck_assert_uint_eq(store_dirty_bytes(t), 0);
	put(t, STORE_ENTRY, "a", "12345");
	before = store_dirty_bytes(t);
	ck_assert_uint_ge(before, 6);
	ck_assert_uint_le(before, 4096);
	del(t, STORE_ENTRY, "a");
	ck_assert_uint_gt(store_dirty_bytes(t), before);
	store_abort(t);
}
END_TEST

/* Put a value into the meta database, as another program would. */
static void write_meta(const char *key, const void *p, size_t len)
{
	MDB_val k = {strlen(key), (void *)(uintptr_t)key};
	MDB_val v = {len, (void *)(uintptr_t)p};
	MDB_env *env;
	MDB_txn *txn;
	MDB_dbi dbi;

	store_close(s);
	s = NULL;
	ck_assert_int_eq(mdb_env_create(&env), 0);
	ck_assert_int_eq(mdb_env_set_maxdbs(env, 8), 0);
	ck_assert_int_eq(mdb_env_open(env, dir, MDB_NOSYNC, 0600), 0);
	ck_assert_int_eq(mdb_txn_begin(env, NULL, 0, &txn), 0);
	ck_assert_int_eq(mdb_dbi_open(txn, "meta", 0, &dbi), 0);
	if (p)
		ck_assert_int_eq(mdb_put(txn, dbi, &k, &v, 0), 0);
	else
		ck_assert_int_eq(mdb_del(txn, dbi, &k, NULL), 0);
	ck_assert_int_eq(mdb_txn_commit(txn), 0);
	mdb_env_close(env);
}

START_TEST(a_newer_format_is_refused_by_name)
{
	static const uint8_t newer[] = {
	    STORE_FORMAT + 1, 0, 0, 0, 254 - STORE_FORMAT, 255, 255, 255};
	static const uint8_t now[] = {
	    STORE_FORMAT, 0, 0, 0, 255 - STORE_FORMAT, 255, 255, 255};
	struct tally_errmsg msg;

	write_meta("format", newer, sizeof(newer));
	ck_assert_int_eq(try_open(64 << 20, &msg), TALLY_EVERSION);
	ck_assert_ptr_nonnull(strstr(msg.text, "newer"));
	ck_assert_ptr_nonnull(strstr(msg.text, dir));
	write_meta("format", now, sizeof(now));
	ck_assert_int_eq(try_open(64 << 20, &msg), 0);
}
END_TEST

START_TEST(a_damaged_meta_record_is_refused)
{
	static const uint8_t now[] = {
	    STORE_FORMAT, 0, 0, 0, 255 - STORE_FORMAT, 255, 255, 255};
	static const uint8_t zero[STORE_STATE_LEN];
	struct tally_errmsg msg;

	write_meta("format", zero, sizeof(now));
	ck_assert_int_eq(try_open(64 << 20, &msg), TALLY_ECORRUPT);
	write_meta("format", now, 3);
	ck_assert_int_eq(try_open(64 << 20, &msg), TALLY_ECORRUPT);
	write_meta("format", now, sizeof(now));
	write_meta("cluster_id", zero, 15);
	ck_assert_int_eq(try_open(64 << 20, &msg), TALLY_ECORRUPT);
	ck_assert_ptr_nonnull(strstr(msg.text, dir));
	ck_assert_ptr_nonnull(strstr(msg.text, "is corrupt"));
	on_close();
	on_open();
	write_meta("state", zero, STORE_STATE_LEN - 1);
	ck_assert_int_eq(try_open(64 << 20, &msg), TALLY_ECORRUPT);
	write_meta("state", NULL, 0);
	ck_assert_int_eq(try_open(64 << 20, &msg), TALLY_ECORRUPT);
}
END_TEST

START_TEST(a_file_that_is_no_store_is_refused)
{
	char path[600], junk[8192];
	struct tally_errmsg msg;
	FILE *file;

	store_close(s);
	s = NULL;
	memset(junk, 'j', sizeof(junk));
	(void)snprintf(path, sizeof(path), "%s/data.mdb", dir);
	file = fopen(path, "wb");
	ck_assert_ptr_nonnull(file);
	ck_assert_uint_eq(fwrite(junk, 1, sizeof(junk), file), sizeof(junk));
	ck_assert_int_eq(fclose(file), 0);
	ck_assert_int_eq(try_open(64 << 20, &msg), TALLY_ECORRUPT);
	ck_assert_ptr_nonnull(strstr(msg.text, "data.mdb"));
}
END_TEST

START_TEST(missing_store_is_not_created)
{
	struct store_opts opts = {.map_bytes = 1 << 20};
	char path[600];
	struct tally_errmsg msg;
	struct store *other;
	struct stat st;

	(void)snprintf(path, sizeof(path), "%s/none", dir);
	ck_assert_int_eq(
	    store_open(path, &opts, &other, &msg), TALLY_ENOTFOUND);
	ck_assert_ptr_nonnull(strstr(msg.text, path));
	ck_assert_int_ne(stat(path, &st), 0);
	(void)snprintf(path, sizeof(path), "%s/none/below", dir);
	opts.create = true;
	ck_assert_int_eq(
	    store_open(path, &opts, &other, &msg), TALLY_ENOTFOUND);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {a_new_store_begins_at_zero,
	    a_store_has_an_identity, commits_stay_and_aborts_do_not,
	    a_state_block_is_as_documented, the_hash_follows_two_databases,
	    the_hash_does_not_depend_on_order,
	    a_savepoint_undoes_state_and_hash,
	    an_abort_undoes_an_open_savepoint,
	    readers_see_one_state_until_they_renew, a_reset_reader_pins_nothing,
	    many_readers_are_possible_and_then_refused, cursors_walk_in_order,
	    cursors_delete_where_they_stand, records_match_a_model,
	    the_first_failure_sticks, a_failure_within_a_savepoint_sticks,
	    a_full_store_keeps_what_it_has, live_bytes_follow_deletes,
	    dirty_bytes_are_counted, a_newer_format_is_refused_by_name,
	    a_damaged_meta_record_is_refused,
	    a_file_that_is_no_store_is_refused, missing_store_is_not_created};

	return RUN_TESTS_WITHIN("store", on_open, on_close, tests);
}
