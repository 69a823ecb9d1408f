// SPDX-License-Identifier: Apache-2.0
/* The history's index by path, and what writes and past reads cost. These tests
 * count pages and lookups, because times are too noisy to show a regression. */
#include <config.h>

#include "fsm/history/history.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "lib/fail.h"
#include "lib/fsm.h"
#include "lib/run.h"

enum { BATCH = 1000, VALUE_LEN = 100, NAME_MAX_LEN = 32 };

static struct tfsm f;
static struct cmd ops[BATCH];
static char names[BATCH][NAME_MAX_LEN], values[BATCH][VALUE_LEN + 1];

static void on_open(void)
{
	tfsm_open(&f);
}

static void on_close(void)
{
	tfsm_audit(&f);
	tfsm_close(&f);
}

/* Make ops[i] set a key. Values differ only in their number, so that the
 * history retains deltas. */
static void prepare(unsigned i, unsigned key, unsigned number)
{
	(void)snprintf(names[i], sizeof(names[i]), "app/k%06u", key);
	(void)snprintf(values[i], sizeof(values[i]), "%0*u", VALUE_LEN, number);
	ops[i] = tfsm_op_value(CMD_SET, names[i], values[i]);
}

/* Apply the first count of ops as one log entry, and commit. */
static void commit(unsigned count)
{
	RUN_MUST(!tfsm_apply(&f, tfsm_pack(&f, ops, count), count, NULL));
}

static void must_run(struct cmd op)
{
	RUN_MUST(tfsm_run(&f, &op) == 0);
}

static void limit_history(uint64_t bytes)
{
	struct cmd op = tfsm_op(CMD_HISTORY_LIMITS, "");

	op.history_limits.sets_bytes = true;
	op.history_limits.max_bytes = bytes;
	must_run(op);
}

static struct history_window window(void)
{
	struct history_window w;
	struct store_txn *t;

	RUN_MUST(store_begin_read(f.store, &t) == 0);
	RUN_MUST(history_window(t, 1, &w) == 0);
	store_abort(t);
	return w;
}

/* --- writes */

/* Return the bytes that this process has passed to write(2) and the like. */
static unsigned long long bytes_written(void)
{
	FILE *io = fopen("/proc/self/io", "re");
	unsigned long long bytes = 0;

	RUN_MUST(io && fscanf(io, "rchar: %*u wchar: %llu", &bytes) == 1);
	RUN_MUST(fclose(io) == 0);
	return bytes;
}

/* Commit batches of sets of random keys. Returns the mean number of pages that
 * one commit wrote. */
static unsigned write_batches(unsigned batches)
{
	enum { KEYS = 1000 };
	const unsigned long long before = bytes_written();
	static uint64_t seed = 1;
	static unsigned number;

	for (unsigned n = 0; n < batches; n++) {
		for (unsigned i = 0; i < BATCH; i++)
			prepare(i, (unsigned)(run_rand(&seed) >> 32) % KEYS,
			    number++);
		commit(BATCH);
	}
	return (unsigned)((bytes_written() - before) / batches /
			  (unsigned long)sysconf(_SC_PAGESIZE));
}

/* It writes 311 pages of 4 KiB, and 314 while trimming. With an index record
 * per change, it wrote 895 and 1,301. */
START_TEST(a_commit_of_a_thousand_sets_writes_few_pages)
{
	unsigned growing, trimming;

	f.journal_bytes = 1 << 20; /* as with the archive */
	tfsm_reopen(&f);
	(void)write_batches(60);
	growing = write_batches(20);
	limit_history(window().state.bytes);
	trimming = write_batches(20);
	(void)printf(
	    "pages per commit: %u, and %u while trimming\n", growing, trimming);
	ck_assert_uint_gt(window().first, 19 * BATCH);
	ck_assert_uint_le(growing, 350);
	ck_assert_uint_le(trimming, 350);
}
END_TEST

/* --- past reads */

/* Give key 0 so many versions. The one at revision r has the number r. */
static void write_versions(unsigned count)
{
	for (unsigned done = 0; done < count; done += BATCH) {
		for (unsigned i = 0; i < BATCH; i++)
			prepare(i, 0, done + i + 1);
		commit(BATCH);
	}
	RUN_MUST(window().last == count);
}

/* Check key 0 at a revision, and return the number of calls of LMDB. */
static unsigned long read_at(unsigned revision)
{
	struct history_view view;
	struct query_scope scope;
	unsigned long calls;
	struct store_txn *t;
	struct entry e;

	prepare(0, 0, revision);
	RUN_MUST(store_begin_read(f.store, &t) == 0);
	RUN_MUST(!query_scope(t, TALLY_SPACE_KEYS, ops[0].tenant, &scope));
	RUN_MUST(history_view_open(t, scope.tenant, revision, &view) == 0);
	scope.past = &view;
	(void)fail_nth(FAIL_LMDB_READ, 0, 0);
	RUN_MUST(query_entry(t, &scope, ops[0].key, &e) == 0);
	calls = fail_nth(FAIL_LMDB_READ, 0, 0);
	RUN_MUST_MSG(tally_bytes_eq(e.value, ops[0].value), "at %u", revision);
	history_view_close(&view);
	store_abort(t);
	return calls;
}

START_TEST(a_past_read_does_not_depend_on_the_number_of_versions)
{
	enum { VERSIONS = 100000, CALLS_MAX = 40 };

	write_versions(VERSIONS);
	for (unsigned revision = 1; revision <= VERSIONS; revision += 41)
		RUN_MUST(read_at(revision) <= CALLS_MAX);
}
END_TEST

START_TEST(a_search_finds_the_versions_of_all_packs)
{
	enum { FROM = 10, UNTIL = BATCH - 10 };
	const struct history_search search = {.tenant = 1,
	    .path = tally_bytes_str("app/k000000"),
	    .from = {FROM, 0},
	    .until = UNTIL,
	    .limit = BATCH};
	const struct history_id *ids;
	struct tally_buf found;
	struct store_txn *t;

	/* Most changes are of another key, so the index is the shorter way. */
	for (unsigned i = 0; i < BATCH; i++)
		prepare(i, (i + 1) % 5, i);
	commit(BATCH);
	tally_buf_init(&found, SIZE_MAX);
	RUN_MUST(store_begin_read(f.store, &t) == 0);
	ck_assert_int_eq(history_find(t, &search, &found), 0);
	ids = (const void *)found.p;
	ck_assert_uint_eq(found.len / sizeof(*ids), (UNTIL - FROM) / 5 + 1);
	for (size_t i = 0; i < found.len / sizeof(*ids); i++)
		RUN_MUST(ids[i].revision == FROM + 5 * i);
	store_abort(t);
	tally_buf_fini(&found);
}
END_TEST

/* --- removal */

START_TEST(a_purge_removes_the_versions_that_trimming_has_left)
{
	struct cmd purge = tfsm_op(CMD_HISTORY_GAP, "app");
	struct history_index x;
	struct store_txn *t;
	uint64_t floor;

	write_versions(BATCH);
	limit_history(window().state.bytes * 2 / 3);
	floor = window().account.floor;
	ck_assert_uint_gt(floor % HISTORY_PACK_MAX, 0);
	for (unsigned revision = (unsigned)floor; revision <= BATCH; revision++)
		(void)read_at(revision);
	tfsm_audit(&f);
	purge.history_gap.action = HISTORY_PURGE;
	must_run(purge);
	ck_assert_uint_eq(window().account.changes, 0);
	RUN_MUST(store_begin_read(f.store, &t) == 0);
	RUN_MUST(history_index_open(t, &x) == 0);
	ck_assert_int_eq(
	    history_index_seek(&x, tally_bytes(NULL, 0), tally_bytes("\0", 1)),
	    TALLY_ENOTFOUND);
	history_index_close(&x);
	store_abort(t);
}
END_TEST

/* --- the format */

START_TEST(a_pack_has_a_stable_encoding)
{
	const struct history_pack in = {
	    3, {{{5, 0}, HISTORY_PUT, HISTORY_ABSENT},
		   {{5, 300}, HISTORY_ATTR, HISTORY_DELTA},
		   {{UINT64_MAX, 1}, HISTORY_TOUCH, HISTORY_OMITTED}}};
	uint8_t buf[HISTORY_PACK_BYTES_MAX];
	struct tally_bytes raw = history_pack_encode(&in, buf);
	struct history_pack out;

	run_golden("history-pack-1.bin", raw.p, raw.len);
	ck_assert_int_eq(history_pack_decode(raw, &out), 0);
	ck_assert_uint_eq(out.count, in.count);
	for (unsigned i = 0; i < in.count; i++) {
		const struct history_version *a = &in.versions[i],
					     *b = &out.versions[i];

		ck_assert_int_eq(history_id_compare(a->id, b->id), 0);
		ck_assert(a->kind == b->kind && a->image == b->image);
	}
	raw.len--;
	ck_assert_int_eq(history_pack_decode(raw, &out), TALLY_ECORRUPT);
	buf[0]++;
	ck_assert_int_eq(history_pack_decode(raw, &out), TALLY_EVERSION);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    a_commit_of_a_thousand_sets_writes_few_pages,
	    a_past_read_does_not_depend_on_the_number_of_versions,
	    a_search_finds_the_versions_of_all_packs,
	    a_purge_removes_the_versions_that_trimming_has_left,
	    a_pack_has_a_stable_encoding,
	};

	return RUN_TESTS_WITHIN("history_index", on_open, on_close, tests);
}
