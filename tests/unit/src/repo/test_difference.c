// SPDX-License-Identifier: Apache-2.0
/* Tests of blob chunks that the archive stores as differences. A restore checks
 * each chunk against its hash, so an equal state hash proves equal contents. */
#include <config.h>

#include "lib/repo_fix.h"

#include "repo/journal/segment_priv.h"

enum { SIZE = 20000, STEPS = 150, REVISIONS_MAX = 8 * STEPS };

static struct store_state states[REVISIONS_MAX]; /* by revision */
static uint8_t data[BLOB_CHUNK];
static size_t len;
static struct gen g;

/* Apply a command to both replicas. It may be refused. */
static void apply(struct cmd op)
{
	const struct tally_bytes entry = tfsm_pack(&one->f, &op, 1);
	struct store_state st;

	OK(tfsm_apply(&one->f, entry, 1, NULL));
	OK(tfsm_apply(&two->f, entry, 1, NULL));
	tfsm_sleep_ms(&one->f, 10);
	two->f.now_ns = one->f.now_ns;
	st = tfsm_state(&one->f);
	RUN_MUST(st.revision < REVISIONS_MAX);
	states[st.revision] = st;
}

static struct cmd blob_op(enum cmd_type type, const char *key)
{
	struct cmd op = tfsm_op(type, key);

	op.space = TALLY_SPACE_BLOBS;
	return op;
}

static void save(const char *key)
{
	struct cmd op = blob_op(CMD_SET, key);
	struct tally_buf list = tally_buf(4096);

	blob_list_encode(
	    &(struct blob_list){len, 1, fix_add_chunk(tally_bytes(data, len))},
	    &list);
	op.value = tally_buf_bytes(&list);
	apply(op);
	tally_buf_fini(&list);
}

static void move(const char *from, const char *to, bool is_exchange)
{
	struct cmd op = blob_op(CMD_RENAME, from);

	op.to.key = tally_bytes_str(to);
	op.to.is_exchange = is_exchange;
	apply(op);
}

static void scramble(size_t at, size_t count)
{
	while (count--)
		data[at++] += (uint8_t)(1 + gen_below(&g, 255));
}

static void begin(size_t size, uint64_t seed)
{
	gen_init(&g, seed);
	memset(data, 0, sizeof(data));
	fix_base(one);
	scramble(0, len = size);
	save("db");
	fix_flush(one);
}

static void end(void)
{
	gen_fini(&g);
	fix_close();
}

static void assert_restorable_from(uint64_t first)
{
	for (uint64_t r = first; r <= tfsm_state(&one->f).revision; r++) {
		struct recovery_point *p;

		OK(fix_point(AT_REVISION(r), &p));
		OK(snapshot_check_point(p, &fix.msg));
		RUN_MUST(state_hash_eq(&p->state.hash, &states[r].hash));
		recovery_close(p);
	}
	OK(fix_verify());
}

/* --- small changes */

static void overwrite(void)
{
	scramble(gen_below(&g, (uint32_t)len - 8), 8);
	save("db");
}

static void append(void)
{
	scramble(len, 50);
	len += 50;
	save("db");
}

static void transact(void)
{
	scramble(24, 4);
	for (int i = 0; i < 3; i++)
		scramble(gen_below(&g, (uint32_t)len - 40), 40);
	append();
}

static void shorten(void)
{
	len -= 1 + gen_below(&g, 70);
	save("db");
}

static void change_and_undo(void)
{
	for (int i = 0; i < 2; i++) {
		data[100] ^= 1;
		save("db");
	}
}

static void replace_by_rename(void)
{
	scramble(200, 8);
	save("tmp");
	move("tmp", "db", false);
}

static void change_and_move(void)
{
	overwrite();
	move("db", "dir/db", false);
	move("dir", "other", false);
	move("other/db", "db", false);
}

static void (*const small_changes[])(void) = {overwrite, append, transact,
    shorten, change_and_undo, replace_by_rename, change_and_move};

enum { SMALL_CHANGES = sizeof(small_changes) / sizeof(*small_changes) };

START_TEST(a_small_change_adds_little_whichever_node_archives_it)
{
	begin(200000, 1);
	for (int i = 0; i < 2 * SMALL_CHANGES; i++) {
		struct replica *r = i % 2 ? two : one;
		uint64_t before, after;

		if (i % 3 == 0)
			fix_restart(r);
		if (i % 5 == 0)
			fix_base(r);
		fix_count("", &before);
		small_changes[i / 2]();
		fix_flush(r);
		fix_count("", &after);
		ck_assert_msg(after - before < 1500, "change %d adds %d bytes",
		    i / 2, (int)(after - before));
	}
	assert_restorable_from(1);
}
END_TEST

/* --- the model */

static void change_at_random(void)
{
	static const char *const names[] = {"db", "tmp", "copy"};
	const char *a = names[gen_below(&g, 3)], *b = names[gen_below(&g, 3)];
	const struct fix_chunk *old =
	    &fix.chunks[gen_below(&g, (uint32_t)fix.chunk_count)];

	switch (gen_below(&g, 14)) {
	case 0: /* its object may have been collected */
		memcpy(data, old->data, len = old->len);
		save(a);
		break;
	case 1:
		scramble(0, len = SIZE + gen_below(&g, 1000));
		save(a);
		break;
	case 2:
		save(a);
		break;
	case 3:
		move(a, b, gen_below(&g, 2));
		break;
	case 4:
		apply(blob_op(CMD_DELETE, a));
		break;
	case 5: /* the target changes before it is replaced */
		scramble(300, 8);
		save("new");
		overwrite();
		move("new", "db", false);
		break;
	case 6: /* a base has both files */
		scramble(300, 8);
		save("new");
		fix_base(one);
		move("new", "db", false);
		break;
	default:
		small_changes[gen_below(&g, SMALL_CHANGES)]();
	}
}

START_RANDOM_TEST(random_changes_of_blobs_survive_retention, 1)
{
	uint64_t first = 1;

	fix_use_key(FIX_SECRET, NULL);
	begin(SIZE, run_seed());
	for (int i = 1; i <= STEPS; i++) {
		struct replica *r = gen_below(&g, 2) ? two : one;

		change_at_random();
		if (gen_below(&g, 20) == 0)
			fix_restart(r);
		if (gen_below(&g, 3) == 0)
			fix_flush(r);
		if (i % 30)
			continue;
		fix_flush(one);
		assert_restorable_from(first);
		/* Let everything before a new base expire. */
		first = fix_base(one).state.revision;
		overwrite();
		fix_flush(one);
		fix.limits.archive_max_age_ns = 1;
		ck_assert_uint_eq(fix_keep(one)->range.first, first);
	}
	assert_restorable_from(first);
}
END_TEST

/* --- limits */

START_TEST(a_backlog_is_archived_as_differences_in_several_segments)
{
	size_t objects;

	begin(1000000, 1);
	objects = fix_count("chunks/", NULL);
	for (int i = 0; i < 45; i++) {
		memset(data, i, 450000);
		save("db");
	}
	fix_flush(one);
	ck_assert_uint_eq(fix_count("chunks/", NULL), objects);
	ck_assert_uint_gt(fix_count("journal/", NULL), 4);
	assert_restorable_from(45);
}
END_TEST

START_TEST(a_chunk_is_stored_whole_if_its_predecessor_was_collected)
{
	size_t objects;

	begin(SIZE, 1);
	objects = fix_count("chunks/", NULL);
	fix.chunk_count = 0;
	overwrite();
	overwrite();
	fix_flush(one);
	ck_assert_uint_eq(fix_count("chunks/", NULL), objects + 1);
	assert_restorable_from(1);
}
END_TEST

/* --- formats */

START_TEST(differences_survive_a_merge)
{
	begin(SIZE, 1);
	for (int i = 0; i <= MERGE_SEGMENTS; i++) {
		small_changes[i % SMALL_CHANGES]();
		fix_flush(one);
	}
	fix_keep(one);
	ck_assert_uint_eq(fix_count("journal/1/", NULL), 1);
	assert_restorable_from(1);
}
END_TEST

static int copy_revision(const struct journal_revision *r, void *arg)
{
	journal_encode_revision_head(arg, r);
	tally_buf_put(arg, r->effects.p, r->effects.left);
	return 0;
}

/* The file has the same revisions twice: from the store and from
 * the archive. */
START_TEST(differences_match_their_golden_file)
{
	struct tally_buf records = tally_buf(SIZE_MAX);
	struct timeline t = {.count = 0};
	struct store_txn *txn;

	begin(1000, 1);
	t.id = fix_base(one).timeline;
	transact();
	shorten();
	replace_by_rename();
	OK(store_begin_read(one->f.store, &txn));
	OK(store_journal_read(
	    txn, &(struct journal_position){1, 0}, SIZE_MAX, &records));
	store_abort(txn);
	fix_flush(one);
	OK(timeline_load(one->repo, NULL, &t, &fix.msg));
	OK(timeline_walk(
	    one->repo, &t, 1, 5, copy_revision, &records, &fix.msg));
	run_golden("journal-2.bin", records.p, records.len);
	timeline_fini(&t);
	tally_buf_fini(&records);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {
	    a_small_change_adds_little_whichever_node_archives_it,
	    random_changes_of_blobs_survive_retention,
	    a_backlog_is_archived_as_differences_in_several_segments,
	    a_chunk_is_stored_whole_if_its_predecessor_was_collected,
	    differences_survive_a_merge, differences_match_their_golden_file};

	return RUN_TESTS_WITHIN("repo_difference", fix_open, end, tests);
}
