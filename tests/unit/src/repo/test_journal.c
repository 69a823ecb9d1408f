// SPDX-License-Identifier: Apache-2.0
/* Tests of the journal, its writer and its replay. */
#include <config.h>

#include "lib/repo_fix.h"

#include <sodium.h>

#include "repo/journal/segment_priv.h"
#include "repo/restore/sorter.h"
#include "wire/record/api_key.h"

enum { POINTS = 60 };

static void assert_newest(struct replica *r)
{
	fix_assert_state(NEWEST, tfsm_state(&r->f));
}

static void drop_result(uint32_t op, struct cmd_result *r, void *arg)
{
	(void)op;
	(void)arg;
	cmd_result_fini(r);
}

/* Apply an entry, sometimes after an aborted attempt as on a full disk. */
static void apply_with_faults(
    struct replica *r, struct tally_bytes entry, struct gen *g)
{
	struct store_txn *t;

	if (gen_below(g, 10) == 0) {
		OK(store_begin_write(r->f.store, &t));
		OK(fsm_apply(r->f.fsm, t, entry, drop_result, NULL));
		store_abort(t);
	}
	OK(tfsm_apply(&r->f, entry, 1, NULL));
	if (gen_below(g, 200) == 0)
		fix_restart(r);
	/* The previous writer loses the race for the next segment. */
	if (gen_below(g, 60) == 0)
		fix_flush(r);
}

START_RANDOM_TEST(random_revisions_match_the_model, 1)
{
	struct model_state *points = tally_alloc(POINTS * sizeof(*points));
	struct model *m = model_new();
	struct cmd_result result;
	struct gen g;

	gen_init(&g, run_seed());
	g.peek = model_peek;
	g.arg = m;
	fix_base(one);
	for (int n = 0; n < POINTS;) {
		const uint64_t before = m->s.revision;
		struct tally_bytes entry;
		struct cmd op;

		gen_op(&g, &op);
		model_run(m, &op, one->f.now_ns, &result);
		entry = tfsm_pack(&one->f, &op, 1);
		apply_with_faults(one, entry, &g);
		apply_with_faults(two, entry, &g);
		tfsm_sleep_ms(&one->f, gen_below(&g, 12));
		if (m->s.revision == before || gen_below(&g, 10))
			continue;
		points[n++] = m->s;
		if (n % 25 == 0)
			fix_base(one);
	}
	fix_flush(two);
	for (int n = 0; n < POINTS; n++)
		fix_assert_model(AT_REVISION(points[n].revision), &points[n]);
	gen_fini(&g);
	model_free(m);
	free(points);
}
END_TEST

static uint64_t journal_bytes(struct replica *r)
{
	struct store_txn *t;
	uint64_t bytes;

	OK(store_begin_read(r->f.store, &t));
	OK(store_journal_bytes(t, &bytes));
	store_abort(t);
	return bytes;
}

START_TEST(an_append_is_journaled_as_the_appended_bytes)
{
	struct cmd op = tfsm_op(CMD_SET, "log");
	static uint8_t value[500000];
	uint64_t before;

	fix_base(one);
	randombytes_buf(value, sizeof(value));
	op.value = tally_bytes(value, sizeof(value));
	OK(tfsm_run(&one->f, &op));
	before = journal_bytes(one);
	op = tfsm_op_value(CMD_APPEND, "log", "one more line\n");
	OK(tfsm_run(&one->f, &op));
	op.type = CMD_WRITE_AT;
	op.write_at.offset = 1000;
	OK(tfsm_run(&one->f, &op));
	ck_assert_uint_lt(journal_bytes(one) - before, 400);
	fix_flush(one);
	assert_newest(one);
	fix_set(one, "a", "1");
	ck_assert_uint_lt(journal_bytes(one), 1000);
	one->f.journal_bytes = 0;
	fix_restart(one);
	fix_set(one, "a", "2");
	ck_assert_uint_eq(journal_bytes(one), 0);
}
END_TEST

/* Chunk i was written by revision i + 1. */
static void assert_versions_from(size_t first)
{
	static uint8_t buf[BLOB_CHUNK];

	for (size_t i = first; i < fix.chunk_count; i++) {
		const struct fix_chunk *c = &fix.chunks[i];
		struct recovery_point *p;
		uint32_t len;

		OK(fix_point(AT_REVISION(i + 1), &p));
		OK(p->get_chunk(p, c->hash, buf, &len, &fix.msg));
		ck_assert(tally_bytes_eq(
		    tally_bytes(buf, len), tally_bytes(c->data, c->len)));
		recovery_close(p);
	}
}

START_TEST(a_blob_append_is_archived_as_the_appended_bytes)
{
	static uint8_t data[BLOB_CHUNK];
	uint64_t before, after;
	size_t len = 100000;

	randombytes_buf(data, sizeof(data));
	fix_base(one);
	fix_set_blob("log", tally_bytes(data, len));
	fix_flush(one);
	fix_count("", &before);
	for (int i = 0; i < 10; i++) {
		fix_set_blob("log", tally_bytes(data, len += 1000));
		if (i % 2)
			fix_flush(one);
	}
	fix_count("", &after);
	ck_assert_uint_lt(after - before, 14000);
	assert_versions_from(0);

	/* Later appends do not depend on anything before their base. */
	fix.limits.archive_max_age_ns = fix_base(one).created_ns;
	fix_set_blob("log", tally_bytes(data, len + 1));
	fix_set_blob("log", tally_bytes(data, BLOB_CHUNK));
	fix_set_blob("log", tally_bytes(data + 1, len));     /* shorter */
	fix_set_blob("log", tally_bytes(data + 2, len + 1)); /* not an append */
	fix_set_blob("log", tally_bytes(data + 2, len + 2));
	fix_flush(one);
	one->f.now_ns = 2 * fix.limits.archive_max_age_ns;
	fix_keep(one);
	fix_assert_ranges("11-16 ");
	assert_versions_from(10);
}
END_TEST

/* Sort random effects in many runs. Each value holds its sequence number. */
START_RANDOM_TEST(the_sorter_merges_runs_in_the_order_of_arrival, 1)
{
	enum { KEYS = 50, EFFECTS = 5000 };
	struct sorter *s = sorter_new(fix.dir, 1000, 0);
	uint32_t last[KEYS] = {0}, seen[KEYS] = {0};
	const struct journal_effect *e;
	struct tally_buf encoded;
	uint8_t previous = 0;
	struct gen g;

	gen_init(&g, run_seed());
	tally_buf_init(&encoded, 4096);
	for (uint32_t i = 1; i <= EFFECTS; i++) {
		const uint8_t key = (uint8_t)gen_below(&g, KEYS);
		struct journal_effect added;
		struct tally_reader in;
		uint8_t value[4];

		put_le32(value, last[key] = i);
		tally_buf_reset(&encoded);
		journal_encode_put(&encoded, STORE_TENANT, tally_bytes(&key, 1),
		    tally_bytes(value, sizeof(value)), tally_bytes(NULL, 0));
		in = tally_reader(encoded.p, encoded.len);
		OK(journal_next_effect(&in, &added));
		OK(sorter_add(s, &added, tally_buf_bytes(&encoded)));
	}
	OK(sorter_finish(s));
	while ((e = sorter_peek(s))) {
		RUN_MUST(e->key.p[0] >= previous);
		previous = e->key.p[0];
		RUN_MUST(get_le32(e->data.p) > seen[previous]);
		seen[previous] = get_le32(e->data.p);
		OK(sorter_pop(s));
	}
	ck_assert_mem_eq(seen, last, sizeof(last));
	tally_buf_fini(&encoded);
	sorter_free(s);
	gen_fini(&g);
}
END_TEST

START_TEST(a_replay_leaves_the_reserved_space)
{
	struct sorter *s = sorter_new(fix.dir, 1000, INT64_MAX);
	const struct journal_effect e = {.key = tally_bytes_str("key")};

	OK(sorter_add(s, &e, e.key));
	FAILS(sorter_finish(s), TALLY_EFULL);
	sorter_free(s);

	fix_set(one, "a", "1");
	fix_base(one);
	fix.scratch.min_free_bytes = INT64_MAX;
	FAILS(fix_resolve(NEWEST), TALLY_EFULL);
	SAYS(fix.dir);
	fix.scratch.min_free_bytes = 1;
	assert_newest(one);
}
END_TEST

START_TEST(a_replay_of_many_records_takes_several_transactions)
{
	static struct cmd ops[12500];
	static char keys[12500][8];

	fix_base(one);
	for (size_t i = 0; i < 12500; i++) {
		(void)snprintf(keys[i], sizeof(keys[i]), "%zu", i);
		ops[i] = tfsm_op_value(CMD_SET, keys[i], "1");
	}
	for (size_t i = 0; i < 12500; i += 250)
		OK(tfsm_apply(
		    &one->f, tfsm_pack(&one->f, ops + i, 250), 250, NULL));
	fix_flush(one);
	assert_newest(one);
}
END_TEST

START_TEST(a_tenant_created_without_a_revision_is_restored)
{
	struct cmd op = tfsm_op(CMD_SESSION_OPEN, "");
	struct recovery_result result;

	fix_base(one);
	op.session.lease_ms = FSM_LEASE_MAX_MS;
	op.session.id = 7;
	OK(tfsm_run(&one->f, &op));
	ck_assert_uint_eq(tfsm_state(&one->f).revision, 0);
	fix_set(one, "a", "1");
	fix_flush(one);
	OK(fix_restore(
	    NEWEST, (struct recovery_opts){.tenant = "default"}, &result));
	ck_assert_uint_ge(result.entries, 1);
}
END_TEST

/* Take a step as the only member, while nothing is being written. */
static void step_idle(tally_nsec time_ns, bool is_urgent)
{
	const struct writer_facts facts = {.now_ms = fix.now_ms,
	    .time_ns = time_ns,
	    .revision = tfsm_state(&one->f).revision,
	    .is_current = true,
	    .is_alone = true,
	    .is_urgent = is_urgent};
	bool has_more;

	OK(journal_writer_step(one->writer, &facts, &has_more, &fix.msg));
}

START_TEST(a_time_selects_the_last_revision_before_it)
{
	const tally_nsec start = one->f.now_ns;
	tally_nsec first, second;

	fix_base(one);
	fix_set(one, "a", "1");
	first = one->f.r.time_ns;
	fix_set(one, "a", "2");
	second = one->f.r.time_ns;
	fix_flush(one);
	ck_assert_int_eq(fix_resolve(AT_TIME(start - 1)), TALLY_ERANGE);
	ck_assert_ptr_nonnull(strstr(fix.msg.text, "(revisions 0 to 2)"));
	ck_assert_int_eq(fix_resolve(AT_TIME(first - 1)), 0);
	ck_assert_int_eq(fix_resolve(AT_TIME(first)), 1);
	ck_assert_int_eq(fix_resolve(AT_TIME(second - 1)), 1);
	ck_assert_int_eq(fix_resolve(AT_TIME(second)), 2);
	ck_assert_int_eq(fix_resolve(AT_TIME(second + 1)), TALLY_ERANGE);
	ck_assert_int_eq(fix_resolve(AT_REVISION(3)), TALLY_ERANGE);
	step_idle(second + 5, true);
	ck_assert_int_eq(fix_resolve(AT_TIME(second + 5)), 2);
	ck_assert_int_eq(fix_resolve(AT_TIME(second + 6)), TALLY_ERANGE);
}
END_TEST

START_TEST(an_idle_hour_takes_at_most_twelve_uploads)
{
	fix_base(one);
	fix_set(one, "a", "1");
	fix_flush(one);
	for (int s = 0; s < 60 + 3600; s++) {
		if (s == 60) /* marks follow a change closely at first */
			fix.uploads = 0;
		if (s % 60 == 0)
			fix_keep(one);
		step_idle(one->f.now_ns, false);
		tfsm_sleep_ms(&one->f, 1000);
		fix.now_ms += 1000;
	}
	ck_assert_uint_le(fix.uploads, 12);
	FAILS(fix_resolve(AT_TIME(one->f.now_ns - (tally_nsec)400 * NS_PER_S)),
	    1);
}
END_TEST

START_TEST(a_journal_overflow_becomes_a_hole)
{
	tally_nsec during;

	one->f.journal_bytes = 2000;
	fix_restart(one);
	fix_base(one);
	fix_set(one, "a", "1");
	fix_flush(one);
	ck_assert(fix_keep(one)->is_sound);
	during = one->f.now_ns + 1;
	for (int i = 0; i < 49; i++)
		fix_set(one, "b", "lost");
	ck_assert_uint_le(journal_bytes(one), 2000);
	fix_flush(one);
	ck_assert_uint_eq(journal_writer_view(one->writer)->holes, 1);
	ck_assert(!retention_vouches_for(retention_report(one->retention),
	    journal_writer_view(one->writer)));
	FAILS(fix_resolve(NEWEST), TALLY_ERANGE);

	ck_assert(retention_vouches_for(
	    fix_keep(one), journal_writer_view(one->writer)));
	fix_set(one, "c", "3");
	fix_flush(one);
	fix_assert_ranges("0-1 50-51 ");
	FAILS(fix_resolve(AT_REVISION(1)), 1);
	FAILS(fix_resolve(AT_REVISION(2)), TALLY_ERANGE);
	FAILS(fix_resolve(AT_REVISION(49)), TALLY_ERANGE);
	FAILS(fix_resolve(AT_TIME(during)), TALLY_ERANGE);
	assert_newest(one);
	OK(fix_verify());
}
END_TEST

START_TEST(the_archive_continues_without_a_lost_chunk)
{
	struct recovery_result result;
	struct manifest m;

	fix_base(one);
	fix_set_blob("b", tally_bytes_str("lost"));
	fix.chunk_count = 0;
	FAILS(
	    fix_try_take(one, (struct snapshot_order){0}, &m), TALLY_ECORRUPT);
	SAYS("tally blob lost");
	fix_flush(one);
	ck_assert_uint_eq(journal_writer_view(one->writer)->holes, 1);
	fix_assert_ranges("0-0 ");
	ck_assert(fix_keep(one)->is_sound);
	OK(fix_restore(NEWEST, (struct recovery_opts){0}, &result));
	ck_assert_uint_eq(result.revision, 1);
	ck_assert_uint_eq(result.lost_chunks, 1);
}
END_TEST

START_TEST(a_rolled_back_store_does_not_extend_the_archive)
{
	fix_base(one);
	fix_set(one, "a", "1");
	fix_set(one, "a", "2");
	fix_flush(one);
	fix_flush(two); /* it only lags */
	two->f.now_ns = one->f.now_ns;
	for (int i = 0; i < 3; i++) {
		OK(tfsm_set(&two->f, "b", "1"));
		FAILS(fix_try_flush(two), TALLY_ESTALE);
	}
	assert_newest(one);
}
END_TEST

static int add_part(const struct journal_revision *r, void *arg)
{
	ck_assert_uint_lt(r->effects.left, 7 << 20);
	tally_buf_u8(arg, r->is_partial ? 'p' : 'w');
	return 0;
}

START_TEST(a_large_revision_is_split_but_replayed_whole)
{
	static uint8_t value[1000000];
	struct timeline t = {.count = 0};
	struct store_state st;
	struct tally_buf parts;
	tally_nsec after_ns;

	fix_use_key(FIX_SECRET, NULL);
	t.id = fix_base(one).timeline;
	for (int i = 0; i < 15; i++) {
		const char key[] = {'a', '/', (char)('a' + i), 0};
		struct cmd op = tfsm_op(CMD_SET, key);

		memset(value, i, sizeof(value));
		op.value = tally_bytes(value, sizeof(value));
		OK(tfsm_run(&one->f, &op));
	}
	OK(tfsm_rename(&one->f, "a", "b"));
	st = tfsm_state(&one->f);
	after_ns = one->f.now_ns;
	tfsm_sleep_ms(&one->f, 10);
	fix_set(one, "c", "1");
	fix_flush(one);

	tally_buf_init(&parts, 100);
	OK(timeline_load(one->repo, NULL, &t, &fix.msg));
	OK(timeline_walk(one->repo, &t, st.revision - 1, st.revision + 1,
	    add_part, &parts, &fix.msg));
	tally_buf_u8(&parts, 0);
	ck_assert_str_eq((char *)parts.p, "wppww");
	tally_buf_fini(&parts);
	timeline_fini(&t);

	fix_assert_state(AT_REVISION(st.revision), st);
	FAILS(fix_resolve(AT_TIME(after_ns)), (int64_t)st.revision);
	FAILS(fix_resolve(AT_REVISION(st.revision - 1)),
	    (int64_t)st.revision - 1);
	assert_newest(one);
	OK(fix_verify());
}
END_TEST

START_TEST(the_journal_matches_its_golden_file)
{
	struct cmd op = tfsm_op(CMD_APPEND, "a");
	struct cmd key = tfsm_op_value(CMD_SET, "0000000000000000", "record");
	static const uint8_t zeros[200];
	struct tally_buf data;
	struct store_txn *t;

	fix_base(one);
	key.space = TALLY_SPACE_AUTH;
	key.tenant = tally_bytes_str(KEY_STORE_TENANT);
	OK(tfsm_run(&one->f, &key));
	op.value = tally_bytes(zeros, sizeof(zeros));
	op.caller = (struct cmd_caller){.uid = 7, .key_id = {zeros, 8}};
	OK(tfsm_run(&one->f, &op));
	OK(tfsm_run(&one->f, &op));
	OK(tfsm_rename(&one->f, "a", "b"));
	fix_set_blob("c", tally_bytes("\1", 1));
	tally_buf_init(&data, 1 << 20);
	OK(store_begin_read(one->f.store, &t));
	OK(store_journal_read(
	    t, &(struct journal_position){1, 0}, data.limit, &data));
	store_abort(t);
	run_golden("journal-1.bin", data.p, data.len);
	tally_buf_fini(&data);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {random_revisions_match_the_model,
	    an_append_is_journaled_as_the_appended_bytes,
	    a_blob_append_is_archived_as_the_appended_bytes,
	    the_sorter_merges_runs_in_the_order_of_arrival,
	    a_replay_leaves_the_reserved_space,
	    a_replay_of_many_records_takes_several_transactions,
	    a_tenant_created_without_a_revision_is_restored,
	    a_time_selects_the_last_revision_before_it,
	    an_idle_hour_takes_at_most_twelve_uploads,
	    a_journal_overflow_becomes_a_hole,
	    the_archive_continues_without_a_lost_chunk,
	    a_rolled_back_store_does_not_extend_the_archive,
	    a_large_revision_is_split_but_replayed_whole,
	    the_journal_matches_its_golden_file};

	return RUN_TESTS_WITHIN("repo_journal", fix_open, fix_close, tests);
}
