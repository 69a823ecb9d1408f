// SPDX-License-Identifier: Apache-2.0
/* Tests of split records: they must be invisible to callers, and corruption of
 * any part must be detected and confined to that record. */
#include <config.h>

#include "store/split.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/file.h"
#include "lib/run.h"
#include "store/salvage.h"
#include "wire/cmd.h"

enum {
	KEYS = SPLIT_SLOTS + 8,
	LARGE = SPLIT_MIN + 2 * SPLIT_PIECE,
	VALUE_MAX = 2 * SPLIT_MIN,
	LINE = 80,
	PAGE = 4096,
	STEPS = 1500,
};

static char *dir, path[PATH_MAX];
static struct store *s;
static struct store_txn *t;
static uint64_t seed;
static unsigned faults, lost;

/* The expected records; len 0 means absent. */
static struct value {
	size_t len;
	uint8_t p[VALUE_MAX];
} model[KEYS];

static void on_fault(enum store_fault fault, const char *reason)
{
	(void)fault;
	(void)reason;
	faults++;
}

static void begin(void)
{
	RUN_MUST(store_begin_write(s, &t) == 0);
}

static void commit(void)
{
	RUN_MUST(store_commit(t) == 0);
	begin();
}

static void reopen(void)
{
	const struct store_opts opts = {.create = true, .nosync = true};

	store_abort(t);
	store_close(s);
	RUN_MUST(store_open(dir, &opts, &s, NULL) == 0);
	begin();
}

static void on_open(void)
{
	dir = run_tmpdir();
	(void)snprintf(path, sizeof(path), "%s/data.mdb", dir);
	s = NULL;
	t = NULL;
	seed = 1;
	faults = lost = 0;
	memset(model, 0, sizeof(model));
	store_on_corruption(on_fault);
	reopen();
}

static void on_close(void)
{
	store_abort(t);
	store_close(s);
	run_rmtree(dir);
	free(dir);
}

static unsigned below(size_t n)
{
	return (unsigned)((run_rand(&seed) >> 32) % n);
}

static struct tally_bytes key_of(unsigned i)
{
	static char key[32];

	(void)snprintf(key, sizeof(key), "key%05u", i);
	return tally_bytes_str(key);
}

static struct tally_bytes value_of(unsigned i)
{
	return tally_bytes(model[i].p, model[i].len);
}

/* Store the model's record i. */
static void save(unsigned i)
{
	struct tally_bytes old = {NULL, 0};
	int err = store_get(t, STORE_ENTRY, key_of(i), &old);

	RUN_MUST(!err || err == TALLY_ENOTFOUND);
	if (model[i].len)
		RUN_MUST(
		    !store_put(t, STORE_ENTRY, key_of(i), value_of(i), old));
	else if (!err)
		RUN_MUST(!store_del(t, STORE_ENTRY, key_of(i), old));
}

/* Truncate or extend a record, and change its head. */
static void resize(unsigned i, size_t len)
{
	struct value *v = &model[i];

	for (len = len < VALUE_MAX ? len : VALUE_MAX; v->len < len; v->len++)
		v->p[v->len] = (uint8_t)below(256);
	v->len = len;
	v->p[ENTRY_HEAD_LEN - 1]++;
	save(i);
}

static void append(unsigned i)
{
	resize(i, model[i].len + LINE);
}

/* Create the first n records and append to each. */
static void fill(unsigned n)
{
	for (unsigned i = 0; i < n; i++) {
		resize(i, LARGE);
		commit();
		store_state(t)->clock_ns++;
		append(i);
	}
	commit();
}

static bool is_split(unsigned i)
{
	struct tally_bytes owner;

	for (unsigned slot = 0; slot < SPLIT_SLOTS; slot++) {
		const uint8_t key[] = {SPLIT_TAG, (uint8_t)slot, 0, 0};

		if (!store_get(t, STORE_USAGE, tally_bytes(key, sizeof(key)),
			&owner) &&
		    tally_bytes_eq(owner, key_of(i)))
			return true;
	}
	return false;
}

static int get(struct store_txn *from, unsigned i)
{
	struct tally_bytes value;
	int err = store_get(from, STORE_ENTRY, key_of(i), &value);

	RUN_MUST(err ? err != TALLY_ENOTFOUND || !model[i].len
		     : tally_bytes_eq(value, value_of(i)));
	return err;
}

/* Compare the store with the model. Values are compared only after the cursor
 * is closed, since they must remain valid until the transaction ends. */
static void compare(struct store_txn *from)
{
	struct tally_bytes key, values[KEYS + 1];
	struct state_hash hash = {{0}};
	struct store_iter *it;
	unsigned n = 0;
	int err;

	RUN_MUST(store_iter_open(from, STORE_ENTRY, &it) == 0);
	for (err = store_iter_seek(it, key_of(0), &key, values); !err;
	     err = store_iter_next(it, &key, &values[n]))
		RUN_MUST(++n <= KEYS);
	store_iter_close(it);
	RUN_MUST(err == TALLY_ENOTFOUND);
	for (unsigned i = KEYS; i-- > 0;) {
		RUN_MUST(get(from, i) == (model[i].len ? 0 : TALLY_ENOTFOUND));
		if (!model[i].len)
			continue;
		RUN_MUST(n && tally_bytes_eq(values[--n], value_of(i)));
		state_hash_add(&hash, STORE_ENTRY, key_of(i), value_of(i));
	}
	RUN_MUST(!n && state_hash_eq(&hash, &store_state(from)->hash));
}

static void on_loss(
    enum store_loss loss, enum store_db db, struct tally_bytes key, void *arg)
{
	(void)arg;
	RUN_MUST(loss == STORE_LOST && db == STORE_ENTRY);
	RUN_MUST(tally_bytes_eq(key, key_of(0)));
	lost++;
}

/* Salvage the file, compare the copy with the model, and return is_exact. */
static bool salvage(void)
{
	const struct store_opts opts = {.create = true, .nosync = true};
	struct store_salvage result = {.on_loss = on_loss};
	char *to_dir = run_tmpdir();
	struct store_txn *reader;
	struct store *to;
	uint64_t records = 0;

	RUN_MUST(store_open(to_dir, &opts, &to, NULL) == 0);
	RUN_MUST(store_salvage(path, to, &result) == 0);
	RUN_MUST(store_begin_read(to, &reader) == 0);
	compare(reader);
	for (unsigned i = 0; i < KEYS; i++)
		records += model[i].len != 0;
	ck_assert_uint_eq(store_record_count(reader), records);
	store_abort(reader);
	store_close(to);
	run_rmtree(to_dir);
	free(to_dir);
	return result.is_exact;
}

/* Zero each occurrence of text in the file. */
static void corrupt(struct tally_bytes text)
{
	static const uint8_t zeros[PAGE];
	int fd = open(path, O_WRONLY | O_CLOEXEC);
	struct tally_buf file;
	unsigned found = 0;

	tally_buf_init(&file, SIZE_MAX);
	RUN_MUST(tally_file_get(path, &file, NULL) == 0);
	for (size_t at = 0; at + text.len <= file.len; at++)
		if (memcmp(file.p + at, text.p, text.len) == 0)
			found += pwrite(fd, zeros, text.len, (off_t)at) > 0;
	RUN_MUST(found);
	(void)close(fd);
	tally_buf_fini(&file);
	reopen();
}

START_TEST(stub_matches_its_golden_file)
{
	const struct split_stub stub = {.slot = 5,
	    .len = 500000,
	    .checksum = 0x0102030405060708,
	    .written_ns = 1700000000000000000,
	    .head = "head"};
	uint8_t raw[SPLIT_STUB_LEN], again[SPLIT_STUB_LEN];
	struct split_stub decoded;

	split_stub_encode(&stub, raw);
	run_golden("stub-1.bin", raw, sizeof(raw));
	ck_assert(split_stub_decode(tally_bytes(raw, sizeof(raw)), &decoded));
	split_stub_encode(&decoded, again);
	ck_assert_mem_eq(raw, again, sizeof(raw));
	raw[1] = SPLIT_SLOTS;
	ck_assert(!split_stub_decode(tally_bytes(raw, sizeof(raw)), &decoded));
}
END_TEST

START_TEST(append_writes_only_the_end)
{
	fill(1);
	append(0);
	ck_assert_uint_lt(store_dirty_bytes(t), 2 * PAGE);
	compare(t);
	resize(0, 0);
	ck_assert_uint_eq(store_record_count(t), 0);
}
END_TEST

START_TEST(only_large_appends_split_a_record)
{
	resize(0, LARGE);
	resize(0, LARGE);
	model[0].len = 0;
	resize(0, LARGE + LINE); /* other content */
	resize(1, SPLIT_MIN / 2);
	append(1);
	ck_assert_uint_eq(store_record_count(t), 2);
}
END_TEST

START_TEST(only_an_idle_record_loses_its_slot)
{
	fill(SPLIT_SLOTS + 1);
	ck_assert(!is_split(SPLIT_SLOTS));
	store_state(t)->clock_ns += (int64_t)SPLIT_IDLE_S * NS_PER_S;
	append(0);
	append(SPLIT_SLOTS);
	ck_assert(is_split(0) && !is_split(1) && is_split(SPLIT_SLOTS));
	compare(t);
}
END_TEST

START_TEST(reader_sees_its_snapshot_until_renewed)
{
	struct tally_bytes value;
	struct store_txn *reader;

	fill(1);
	ck_assert_int_eq(store_begin_read(s, &reader), 0);
	append(0);
	commit();
	ck_assert_int_eq(store_get(reader, STORE_ENTRY, key_of(0), &value), 0);
	ck_assert_uint_eq(value.len, LARGE + LINE);
	store_reset(reader);
	ck_assert_int_eq(store_renew(reader), 0);
	compare(reader);
	store_abort(reader);
}
END_TEST

static void random_change(unsigned i)
{
	const unsigned kind = below(40);
	const size_t len = model[i].len;

	if (!len || kind == 0) {
		model[i].len = 0;
		resize(i, LARGE + below(PAGE));
	} else if (kind == 1) {
		resize(i, below(2) * below(VALUE_MAX));
	} else if (kind == 2) { /* around the end of a piece */
		resize(i, ENTRY_HEAD_LEN + (8 + below(5)) * SPLIT_PIECE - 1 +
			      below(3));
	} else if (kind < 8) {
		model[i].p[below(len)]++;
		save(i);
	} else {
		resize(i, len + 1 + below(kind < 12 ? 3 * PAGE : LINE));
	}
	(void)get(t, i);
}

/* Change a record in a savepoint, and release it or roll it back. */
static void random_savepoint(unsigned i)
{
	static struct value before;

	before = model[i];
	RUN_MUST(store_savepoint(t) == 0);
	random_change(i);
	random_change(i);
	if (below(2)) {
		RUN_MUST(store_release(t) == 0);
		return;
	}
	store_rollback(t);
	model[i] = before;
	(void)get(t, i);
}

START_RANDOM_TEST(random_changes_match_the_model, 1)
{
	struct store_scrub_result scrub;
	struct store_info info;
	unsigned passes = 0;

	seed = run_seed();
	fill(KEYS);
	for (unsigned step = 1; step <= STEPS; step++) {
		store_state(t)->clock_ns += (int64_t)below(10) * NS_PER_S;
		(below(4) ? random_change : random_savepoint)(below(KEYS));
		RUN_MUST(store_scrub_step(t, 4 * PAGE, &scrub) == 0);
		passes += scrub.is_complete;
		if (below(8) == 0)
			commit();
		if (step % 250)
			continue;
		compare(t);
		RUN_MUST(store_commit(t) == 0);
		t = NULL;
		RUN_MUST(step % 500 || store_compact(s) == 0);
		RUN_MUST(store_verify(path, true, &info, NULL) == 0);
		RUN_MUST(salvage());
		reopen();
		compare(t);
	}
	for (unsigned i = 0; i < KEYS; i++)
		resize(i, 0);
	ck_assert_uint_eq(store_record_count(t), 0);
	ck_assert_uint_gt(passes, 1);
	ck_assert_uint_eq(faults, 0);
}
END_TEST

/* Check that record 0, and no other, is corrupt. */
static void assert_first_is_lost(void)
{
	struct store_scrub_result scrub;
	struct store_info info;

	ck_assert_int_eq(get(t, 0), TALLY_ECORRUPT);
	ck_assert_int_eq(get(t, 1), 0);
	ck_assert_uint_gt(faults, 0);
	ck_assert_int_eq(
	    store_scrub_step(t, UINT64_MAX, &scrub), TALLY_ECORRUPT);
	ck_assert_int_eq(store_verify(path, true, &info, NULL), TALLY_ECORRUPT);
	model[0].len = 0;
	ck_assert(!salvage());
	ck_assert_uint_gt(lost, 0);
}

START_TEST(corrupt_piece_loses_only_its_record)
{
	struct store_info info;

	fill(SPLIT_SLOTS + 1);
	corrupt(tally_bytes(model[0].p + 3 * PAGE, 16));
	ck_assert_int_eq(store_verify(path, true, &info, NULL), TALLY_ECORRUPT);
	store_state(t)->clock_ns += (int64_t)SPLIT_IDLE_S * NS_PER_S;
	append(SPLIT_SLOTS); /* cannot evict it, but succeeds */
	commit();
	assert_first_is_lost();
}
END_TEST

START_TEST(corrupt_stub_loses_only_its_record)
{
	fill(2);
	corrupt(tally_bytes(model[0].p, 16));
	resize(2, LARGE);
	append(2); /* passes over the corrupt slot */
	commit();
	assert_first_is_lost();
}
END_TEST

START_TEST(intact_piece_of_another_version_is_rejected)
{
	const uint8_t key[] = {SPLIT_TAG, 0, 0, 1};

	fill(2);
	ck_assert_int_eq(
	    store_put(t, STORE_USAGE, tally_bytes(key, sizeof(key)),
		tally_bytes(model[1].p, SPLIT_PIECE), tally_bytes(NULL, 0)),
	    0);
	commit();
	assert_first_is_lost();
}
END_TEST

START_TEST(salvage_finds_stubs_and_pieces_below_a_lost_page)
{
	enum { FLAGS_AT = 10, BRANCH = 1 }; /* in an LMDB page header */
	static const uint8_t zeros[PAGE];
	struct tally_buf file;
	unsigned branches = 0;
	int fd;

	fill(SPLIT_SLOTS);
	store_abort(t);
	t = NULL;
	ck_assert_int_eq(store_compact(s), 0);
	tally_buf_init(&file, SIZE_MAX);
	ck_assert_int_eq(tally_file_get(path, &file, NULL), 0);
	fd = open(path, O_WRONLY | O_CLOEXEC);
	for (size_t at = 0; at < file.len; at += PAGE)
		if (get_le16(file.p + at + FLAGS_AT) == BRANCH)
			branches += pwrite(fd, zeros, PAGE, (off_t)at) == PAGE;
	(void)close(fd);
	tally_buf_fini(&file);
	ck_assert_uint_eq(branches, 2);
	ck_assert(salvage());
}
END_TEST

int main(void)
{
	const TTest *tests[] = {stub_matches_its_golden_file,
	    append_writes_only_the_end, only_large_appends_split_a_record,
	    only_an_idle_record_loses_its_slot,
	    reader_sees_its_snapshot_until_renewed,
	    random_changes_match_the_model, corrupt_piece_loses_only_its_record,
	    corrupt_stub_loses_only_its_record,
	    intact_piece_of_another_version_is_rejected,
	    salvage_finds_stubs_and_pieces_below_a_lost_page};

	return RUN_TESTS_WITHIN("store_split", on_open, on_close, tests);
}
