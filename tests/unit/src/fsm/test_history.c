// SPDX-License-Identifier: Apache-2.0
/* The history must reproduce what the queries returned at each revision. */
#include <config.h>

#include "fsm/history/history.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <xxhash.h>

#include "base/clock.h"
#include "lib/audit.h"
#include "lib/fsm.h"
#include "lib/gen.h"
#include "lib/run.h"
#include "lib/trial.h"

enum { SEQUENCES = 24, LENGTH = 250, POOL = 8, BIG = 900 << 10 };

static struct tfsm f;
static struct store_txn *t; /* a read transaction; see renew */
static struct tally_buf value;
static uint8_t noise[BIG];

static void on_open(void)
{
	uint64_t seed = 1;

	trial_open(&f);
	tally_buf_init(&value, 2 << 20);
	for (size_t i = 0; i < sizeof(noise); i++)
		noise[i] = (uint8_t)(run_rand(&seed) >> 32);
}

static void on_close(void)
{
	store_abort(t);
	t = NULL;
	tfsm_audit(&f);
	tally_buf_fini(&value);
	tfsm_close(&f);
}

static struct store_txn *renew(void)
{
	store_abort(t);
	RUN_MUST(store_begin_read(f.store, &t) == 0);
	return t;
}

static struct query_scope scope_of(enum tally_space space, const char *tenant)
{
	struct query_scope s;

	RUN_MUST(query_scope(renew(), space, tally_bytes_str(tenant), &s) == 0);
	return s;
}

static struct history_window window_of(const char *tenant)
{
	const uint32_t id = scope_of(TALLY_SPACE_KEYS, tenant).tenant;
	struct history_window w;

	RUN_MUST(history_window(t, id, &w) == 0);
	return w;
}

static void set_budget(uint64_t bytes)
{
	struct history_state s = window_of("default").state;
	struct store_txn *w;

	s.max_bytes = bytes;
	tally_buf_reset(&value);
	history_state_encode(&s, &value);
	RUN_MUST(store_begin_write(f.store, &w) == 0);
	RUN_MUST(store_put(w, STORE_HISTORY, HISTORY_STATE_KEY,
		     tally_buf_bytes(&value), tally_bytes(NULL, 0)) == 0);
	RUN_MUST(store_commit(w) == 0);
}

/* Read a key or blob at a revision, and compare it with expected. */
static int read_at(enum tally_space space, const char *path, uint64_t revision,
    struct tally_bytes expected)
{
	struct query_scope s = scope_of(space, "default");
	struct history_view view;
	struct entry e;
	int err = history_view_open(t, s.tenant, revision, &view);

	s.past = &view;
	if (!err)
		err = query_entry(t, &s, tally_bytes_str(path), &e);
	if (!err && expected.p && !tally_bytes_eq(e.value, expected))
		err = TALLY_ECOMPARE;
	history_view_close(&view);
	return err;
}

static int key_at(const char *path, uint64_t revision, const char *expected)
{
	return read_at(
	    TALLY_SPACE_KEYS, path, revision, tally_bytes_str(expected));
}

/* A blob whose chunk i has a hash that consists of the byte chunks[i]. */
static struct cmd blob_set(const char *path, const char *chunks)
{
	uint8_t hashes[POOL * BLOB_HASH_LEN];
	const uint32_t n = (uint32_t)strlen(chunks);
	struct cmd op = tfsm_op(CMD_SET, path);

	for (size_t i = 0; i < n; i++)
		memset(hashes + i * BLOB_HASH_LEN, chunks[i], BLOB_HASH_LEN);
	tally_buf_reset(&value);
	blob_list_encode(
	    &(struct blob_list){(uint64_t)n * BLOB_CHUNK, n, hashes}, &value);
	op.space = TALLY_SPACE_BLOBS;
	op.value = tally_buf_bytes(&value);
	return op;
}

static uint64_t must_run(struct cmd op)
{
	RUN_MUST(tfsm_run(&f, &op) == 0);
	return f.r.revision;
}

/* --- random sequences */

struct walk {
	const struct query_scope *scope;
	struct tally_bytes dir;
	uint64_t *digest;
};

static void mix(uint64_t *digest, struct tally_bytes b)
{
	*digest = XXH3_64bits_withSeed(b.p, b.len, *digest);
}

static int on_entry(struct tally_bytes path, const struct entry *e, void *arg)
{
	mix(arg, path);
	mix(arg, e->xattrs);
	mix(arg, e->value);
	return 0;
}

static int on_child(
    struct tally_bytes name, const struct tally_attr *attr, void *arg)
{
	struct walk below = *(struct walk *)arg;
	uint8_t raw[TALLY_ATTR_LEN];
	char path[TALLY_PATH_MAX + 1];

	(void)snprintf(path, sizeof(path), "%.*s%s%.*s", (int)below.dir.len,
	    (const char *)below.dir.p, below.dir.len ? "/" : "", (int)name.len,
	    (const char *)name.p);
	below.dir = tally_bytes_str(path);
	tally_attr_encode(attr, raw);
	mix(below.digest, below.dir);
	mix(below.digest, tally_bytes(raw, sizeof(raw)));
	return attr->kind == TALLY_KIND_DIR
		   ? query_list(t, below.scope, below.dir, tally_bytes(NULL, 0),
			 on_child, &below)
		   : 0;
}

/* Hash the default tenant as all queries show it;
 * a NULL view is the present. */
static int digest_of(struct history_view *view, uint64_t *out)
{
	const struct tally_bytes root = tally_bytes_str("");
	int err = 0;

	*out = 0;
	for (int i = 0; !err && i < 2; i++) {
		struct query_scope s = scope_of(
		    i ? TALLY_SPACE_BLOBS : TALLY_SPACE_KEYS, "default");
		struct walk w = {&s, root, out};

		s.past = view;
		err = query_list(t, &s, root, root, on_child, &w);
		if (!err)
			err = query_list(
			    t, &s, root, tally_bytes_str("a"), on_child, &w);
		if (!err)
			err = query_prefix(t, &s, root, root, on_entry, out);
		if (!err)
			err = query_prefix(t, &s, tally_bytes_str("a"),
			    tally_bytes_str("a/a"), on_entry, out);
	}
	return err;
}

/* Add what the generator lacks: values that are long enough for deltas, and
 * blobs that share chunks. */
static struct cmd random_op(struct gen *g)
{
	static const enum cmd_type edits[] = {
	    CMD_APPEND, CMD_WRITE_AT, CMD_WRITE_AT, CMD_TRUNCATE, CMD_SET};
	static const char *const paths[] = {"a/a", "b", "a-"};
	const char *path = paths[gen_below(g, 3)];
	const uint32_t choice = gen_below(g, 10);
	char chunks[POOL] = "abcdefg";
	struct cmd op;

	gen_op(g, &op);
	if (choice < 3) {
		op = tfsm_op(edits[gen_below(g, 5)], path);
		op.value = op.type == CMD_SET
			       ? tally_bytes(noise + gen_below(g, 3), 1500)
			       : tally_bytes(noise + gen_below(g, 999),
				     op.type == CMD_TRUNCATE ? 0 : 20);
		if (op.type == CMD_WRITE_AT)
			op.write_at.offset = gen_below(g, 2000);
		if (op.type == CMD_TRUNCATE)
			op.truncate.size = gen_below(g, 2000);
	} else if (choice == 3) {
		chunks[gen_below(g, POOL - 1)] = (char)('a' + gen_below(g, 9));
		chunks[gen_below(g, POOL)] = '\0';
		op = blob_set(path, chunks);
	} else if (choice == 4 && op.type != CMD_EXPIRE && op.type != CMD_TXN) {
		op.space = TALLY_SPACE_BLOBS;
	} else if (op.type == CMD_LIMITS) {
		op = tfsm_op(CMD_DELETE, path);
	}
	return op;
}

struct moment {
	uint64_t revision, digest;
	int64_t time_ns;
};

/* Return whether the moment is in the window. */
static bool check_moment(const struct moment *m, uint64_t seed)
{
	const struct history_window w = window_of("default");
	const uint32_t tenant = scope_of(TALLY_SPACE_KEYS, "default").tenant;
	uint64_t revisions[2] = {m->revision}, digest;
	const int covered =
	    history_revision_at(t, tenant, m->time_ns, f.now_ns, &revisions[1]);

	RUN_MUST(covered == (m->time_ns < w.first_ns ? TALLY_ERANGE : 0));
	for (int i = 0; i < (covered ? 1 : 2); i++) {
		struct history_view view;
		int err = history_view_open(t, tenant, revisions[i], &view);

		RUN_MUST(err == (revisions[i] < w.first ? TALLY_ERANGE : 0));
		RUN_MUST_MSG(
		    err || (err = digest_of(&view, &digest))
			? err == TALLY_ERANGE && (revisions[i] < w.first ||
						     w.account.omitted_revision)
			: digest == m->digest,
		    "TEST_SEED=%" PRIu64 ": revision %" PRIu64 " differs (%s)",
		    seed, revisions[i], tally_err_name(err));
		history_view_close(&view);
	}
	return !covered;
}

/* Compare the search with a walk over all changes. */
static void check_search(struct gen *g, const char *path)
{
	const struct history_window w = window_of("default");
	const struct history_search s = {
	    .tenant = scope_of(TALLY_SPACE_KEYS, "default").tenant,
	    .path = tally_bytes_str(path),
	    .from = {gen_below(g, (uint32_t)w.last), gen_below(g, 3)},
	    .until = w.last - gen_below(g, 20) % w.last,
	    .limit = 1 + gen_below(g, 60)};
	struct history_change c = {.id = s.from};
	struct history_id found;
	size_t count = 0;

	RUN_MUST(history_find(t, &s, &value) == 0);
	for (; count < s.limit && !history_change_seek(t, s.tenant, c.id, &c) &&
	       c.id.revision <= s.until;
	     c.id.number++) {
		if (c.id.revision <= w.first || c.kind == HISTORY_TOUCH ||
		    !tally_path_within(c.path, s.path))
			continue;
		RUN_MUST(count < value.len / sizeof(found));
		memcpy(
		    &found, value.p + count++ * sizeof(found), sizeof(found));
		RUN_MUST(history_id_compare(found, c.id) == 0);
	}
	RUN_MUST(count == value.len / sizeof(found));
}

static void run_sequence(uint64_t seed)
{
	static const uint64_t budgets[] = {1 << 30, 30 << 20, 20 << 10};
	static const char *const paths[] = {"", "a", "a/a", "a0/b", "b", "c"};
	static struct moment moments[LENGTH];
	unsigned covered = 0;
	struct gen g;

	f.on_entry = NULL; /* trials would make this slow */
	gen_init(&g, seed);
	RUN_MUST(tfsm_set(&f, "first", "") == 0);
	set_budget(budgets[seed % 3]);
	for (int i = 0; i < LENGTH; i++) {
		struct cmd op = random_op(&g);

		(void)tfsm_run(&f, &op);
		moments[i].revision = tfsm_state(&f).revision;
		moments[i].time_ns = f.now_ns - 1;
		RUN_MUST(digest_of(NULL, &moments[i].digest) == 0);
		RUN_MUST(window_of("default").state.bytes <= budgets[seed % 3]);
		(void)check_moment(
		    &moments[gen_below(&g, (uint32_t)i + 1)], seed);
		check_search(&g, paths[gen_below(&g, 6)]);
	}
	for (int i = 0; i < LENGTH; i++)
		covered += check_moment(&moments[i], seed);
	RUN_MUST(seed % 3 ? covered > 0 : covered == LENGTH);
	gen_fini(&g);
}

START_RANDOM_TEST(every_revision_and_time_reads_as_it_did_then, 1)
{
	const uint64_t seed = run_seed();

	for (int i = 0; i < SEQUENCES; i++) {
		run_sequence(seed + (uint64_t)i);
		on_close();
		on_open();
	}
}
END_TEST

/* --- sizes and limits */

START_TEST(small_edits_of_a_large_value_retain_little)
{
	struct cmd op = tfsm_op(CMD_SET, "log");
	uint64_t first;

	op.value = tally_bytes(noise, BIG);
	first = must_run(op);
	for (int i = 0; i < 200; i++) {
		op = tfsm_op_value(
		    i % 2 ? CMD_APPEND : CMD_WRITE_AT, "log", "line\n");
		op.write_at.offset = i % 2 ? 0 : i * 4000;
		(void)must_run(op);
	}
	ck_assert_uint_lt(window_of("default").state.bytes, 200 * 300);
	ck_assert_int_eq(
	    read_at(TALLY_SPACE_KEYS, "log", first, tally_bytes(noise, BIG)),
	    0);
}
END_TEST

START_TEST(a_busy_tenant_does_not_push_out_a_smaller_history)
{
	const uint64_t old = must_run(tfsm_op_value(CMD_SET, "k", "old"));

	(void)must_run(tfsm_op_value(CMD_SET, "k", "new"));
	set_budget(64 << 10);
	for (int i = 0; i < 300; i++) {
		struct cmd op = tfsm_op(CMD_SET, "k");

		op.tenant = tfsm_tenant(&f, "busy");
		op.value = tally_bytes(noise + i, 2000);
		(void)must_run(op);
	}
	ck_assert_int_eq(key_at("k", old, "old"), 0);
	ck_assert_uint_gt(window_of("busy").first, 250);
	ck_assert_uint_gt(window_of("busy").account.record_bytes, 56 << 10);
}
END_TEST

START_TEST(an_entry_that_ends_with_a_rollback_is_trimmed)
{
	enum { BUDGET = 16 << 10 };
	const struct cmd bump = tfsm_op(CMD_BUMP, "k"); /* not a number */
	const struct tfsm_branch none = {0}, fails = {&bump, 1};
	struct cmd ops[2] = {tfsm_op(CMD_SET, "k")};

	set_budget(BUDGET);
	for (int i = 0; i < 20; i++) {
		ops[0].value = tally_bytes(noise + i, 2000);
		ops[1] = tfsm_op_txn(&f, none, fails, none);
		ck_assert_int_eq(
		    tfsm_apply(&f, tfsm_pack(&f, ops, 2), 2, NULL), 0);
		ck_assert_uint_le(window_of("default").state.bytes, BUDGET);
	}
}
END_TEST

START_TEST(only_chunks_that_no_blob_has_are_charged)
{
	struct cmd op = tfsm_op(CMD_DELETE, "x");

	op.space = TALLY_SPACE_BLOBS;
	(void)must_run(blob_set("x", "abc"));
	(void)must_run(blob_set("y", "a"));
	(void)must_run(op);
	ck_assert_uint_eq(
	    window_of("default").account.chunk_bytes, 2 * BLOB_CHUNK);
	(void)must_run(blob_set("z", "bc"));
	ck_assert_uint_eq(window_of("default").account.chunk_bytes, 0);
}
END_TEST

START_TEST(a_version_beyond_the_budget_does_not_displace_the_others)
{
	const struct tally_bytes any = {NULL, 0};
	const uint64_t old = must_run(tfsm_op_value(CMD_SET, "k", "old"));
	const uint64_t shorter = must_run(blob_set("x", "ab"));
	const uint64_t longer = must_run(blob_set("x", "abcd"));

	set_budget(2 * BLOB_CHUNK);
	(void)must_run(tfsm_op_value(CMD_SET, "k", "new"));
	(void)must_run(blob_set("x", ""));
	ck_assert_int_eq(key_at("k", old, "old"), 0);
	ck_assert_int_eq(
	    read_at(TALLY_SPACE_BLOBS, "x", longer, any), TALLY_ERANGE);
	ck_assert_int_eq(
	    read_at(TALLY_SPACE_BLOBS, "x", shorter, any), TALLY_ERANGE);
}
END_TEST

START_TEST(a_listing_may_continue_after_the_longest_name)
{
	char dir[TALLY_PATH_MAX / 2 + 1] = "", path[sizeof(dir) + 2];
	struct history_view view;
	struct query_scope s;

	memset(dir, 'd', sizeof(dir) - 1);
	(void)snprintf(path, sizeof(path), "%s/a", dir);
	(void)must_run(tfsm_op_value(CMD_SET, path, "x"));
	s = scope_of(TALLY_SPACE_KEYS, "default");
	s.past = &view;
	ck_assert_int_eq(history_view_open(t, s.tenant, 1, &view), 0);
	ck_assert_int_eq(query_list(t, &s, tally_bytes_str(dir),
			     tally_bytes_str(dir), NULL, NULL),
	    0);
	history_view_close(&view);
}
END_TEST

/* --- points */

static uint64_t revision_at(int64_t time_ns)
{
	const uint32_t tenant = scope_of(TALLY_SPACE_KEYS, "default").tenant;
	uint64_t revision;

	return history_revision_at(t, tenant, time_ns, f.now_ns, &revision)
		   ? UINT64_MAX
		   : revision;
}

START_TEST(a_fast_clock_makes_only_its_own_period_ambiguous)
{
	const int64_t days_ms = INT64_C(3) * 86400 * MS_PER_S;
	uint64_t before, after;
	int64_t before_ns, wrong_ns, after_ns;

	before = must_run(tfsm_op_value(CMD_SET, "k", "before"));
	before_ns = f.now_ns - 1;
	(void)must_run(tfsm_op_value(CMD_SET, "k", "good"));
	wrong_ns = f.now_ns;
	tfsm_sleep_ms(&f, days_ms);
	for (int i = 0; i < 20; i++)
		(void)must_run(tfsm_op_value(CMD_SET, "k", "ahead"));
	tfsm_sleep_ms(&f, -days_ms);
	ck_assert_uint_eq(revision_at(f.now_ns), UINT64_MAX);
	after = must_run(tfsm_op_value(CMD_SET, "k", "after"));
	after_ns = f.now_ns;
	tfsm_sleep_ms(&f, 10);
	(void)must_run(tfsm_op_value(CMD_SET, "k", "last"));
	ck_assert_uint_eq(revision_at(before_ns), before);
	ck_assert_uint_eq(revision_at(wrong_ns), UINT64_MAX);
	ck_assert_uint_eq(revision_at(after_ns), after);
	ck_assert_uint_eq(revision_at(-INT64_C(3600) * NS_PER_S), UINT64_MAX);
}
END_TEST

START_TEST(a_slow_clock_does_not_move_changes_before_a_time)
{
	const int64_t days_ms = INT64_C(3) * 86400 * MS_PER_S;
	int64_t good_ns;

	tfsm_sleep_ms(&f, 2 * days_ms);
	(void)must_run(tfsm_op_value(CMD_SET, "k", "good"));
	good_ns = f.now_ns - 1;
	(void)must_run(tfsm_op_value(CMD_SET, "k", "mistake"));
	tfsm_sleep_ms(&f, -days_ms);
	(void)must_run(tfsm_op_value(CMD_SET, "other", "behind"));
	tfsm_sleep_ms(&f, days_ms);
	ck_assert_uint_eq(revision_at(good_ns), UINT64_MAX);
	ck_assert_uint_eq(revision_at(f.now_ns), f.r.revision);
}
END_TEST

START_TEST(revisions_that_a_recovery_skipped_are_refused)
{
	const uint64_t old = must_run(tfsm_op_value(CMD_SET, "k", "old"));
	uint64_t new;

	ck_assert_int_eq(store_revision_jump_now(f.store), 0);
	new = must_run(tfsm_op_value(CMD_SET, "k", "new"));
	ck_assert_int_eq(key_at("k", old, "old"), 0);
	ck_assert_int_eq(key_at("k", old + 1, "old"), TALLY_ERANGE);
	ck_assert_int_eq(key_at("k", new - 1, "old"), 0);
	ck_assert_int_eq(key_at("k", new + 1, "new"), TALLY_ERANGE);
}
END_TEST

/* --- encoding */

START_TEST(a_change_has_its_documented_encoding)
{
	static const uint8_t chunk[HISTORY_CHUNK_LEN] = {
	    7, [BLOB_HASH_LEN] = 9};
	const struct history_change in = {.id = {5, 1},
	    .kind = HISTORY_PUT,
	    .space = TALLY_SPACE_BLOBS,
	    .command = CMD_SET,
	    .time_ns = TFSM_START_NS,
	    .author = {1000, tally_bytes_str("12345678"),
		tally_bytes_str("deploy"), tally_bytes_str("node1")},
	    .path = tally_bytes_str("app/host"),
	    .image = HISTORY_DELTA,
	    .before = {.kind = TALLY_KIND_FILE,
		.mode = 0644,
		.value = tally_bytes_str("old")},
	    .size = 9,
	    .prefix = 100,
	    .suffix = 200,
	    .chunks = {chunk, sizeof(chunk)}};
	uint8_t buf[HISTORY_CHANGE_KEY_LEN];
	const struct tally_bytes key = history_change_key(buf, 1, in.id);
	struct history_change out;

	history_change_encode(&in, &value);
	run_golden("history-1.bin", value.p, value.len);
	ck_assert_int_eq(
	    history_change_decode(key, tally_buf_bytes(&value), &out), 0);
	ck_assert(tally_bytes_eq(out.author.node, in.author.node));
	ck_assert(tally_bytes_eq(out.before.value, in.before.value));
	ck_assert_uint_eq(out.suffix, in.suffix);
	value.p[0]++;
	ck_assert_int_eq(
	    history_change_decode(key, tally_buf_bytes(&value), &out),
	    TALLY_EVERSION);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {every_revision_and_time_reads_as_it_did_then,
	    small_edits_of_a_large_value_retain_little,
	    a_busy_tenant_does_not_push_out_a_smaller_history,
	    an_entry_that_ends_with_a_rollback_is_trimmed,
	    only_chunks_that_no_blob_has_are_charged,
	    a_version_beyond_the_budget_does_not_displace_the_others,
	    a_listing_may_continue_after_the_longest_name,
	    a_fast_clock_makes_only_its_own_period_ambiguous,
	    a_slow_clock_does_not_move_changes_before_a_time,
	    revisions_that_a_recovery_skipped_are_refused,
	    a_change_has_its_documented_encoding};

	return RUN_TESTS_WITHIN("history", on_open, on_close, tests);
}
