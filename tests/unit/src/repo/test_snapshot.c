// SPDX-License-Identifier: Apache-2.0
/* Tests of snapshots and deltas. */
#include <config.h>

#include "lib/repo_fix.h"

enum { FILES = 500 };

static void add_files(const char *value)
{
	for (int i = 0; i < FILES; i++) {
		char key[32];

		(void)snprintf(key, sizeof(key), "files/%04d", i);
		OK(tfsm_set(&one->f, key, value));
	}
}

START_RANDOM_TEST(every_backup_of_a_chain_matches_the_model, 1)
{
	enum { BACKUPS = MANIFEST_LAYERS_MAX + 4 };
	struct model_state *states = tally_alloc(BACKUPS * sizeof(*states));
	struct manifest *backups = tally_alloc(BACKUPS * sizeof(*backups));
	struct model *m = model_new();
	struct cmd_result result;
	struct gen g;

	gen_init(&g, run_seed());
	g.peek = model_peek;
	g.arg = m;
	for (size_t n = 0; n < BACKUPS; n++) {
		for (uint32_t ops = gen_below(&g, 60); ops; ops--) {
			struct cmd op;

			gen_op(&g, &op);
			model_run(m, &op, one->f.now_ns, &result);
			(void)tfsm_run(&one->f, &op);
			tfsm_sleep_ms(&one->f, gen_below(&g, 12));
		}
		states[n] = m->s;
		backups[n] = fix_delta(one);
		ck_assert_uint_eq(
		    backups[n].layer_count, n % MANIFEST_LAYERS_MAX + 1);
	}
	for (size_t n = 0; n < BACKUPS; n++)
		fix_assert_model(NAMED(backups[n].id), &states[n]);
	OK(fix_verify());
	gen_fini(&g);
	model_free(m);
	free(backups);
	free(states);
}
END_TEST

/* Take and check a delta. Returns the number of entries that it compared. */
static uint64_t compared_by_delta(void)
{
	struct job_progress progress = {0};
	struct manifest m;

	one->repo->opts.progress = &progress;
	m = fix_delta(one);
	one->repo->opts.progress = NULL;
	ck_assert_uint_gt(m.layer_count, 1);
	fix_assert_state(NAMED(m.id), tfsm_state(&one->f));
	return progress.done;
}

static void assert_hinted(struct cmd op)
{
	uint64_t compared;

	RUN_MUST_MSG(!tfsm_run(&one->f, &op), "%s failed", cmd_name(op.type));
	compared = compared_by_delta();
	ck_assert_msg(compared < 20, "%d entries were compared after %s",
	    (int)compared, cmd_name(op.type));
}

START_TEST(a_delta_compares_only_what_has_changed)
{
	char longest[TALLY_PATH_MAX + 1] = "";
	struct cmd op;

	add_files("1");
	fix_backup(one);
	ck_assert_uint_eq(compared_by_delta(), 0);
	assert_hinted(tfsm_op_value(CMD_SET, "files/0007", "2"));
	assert_hinted(tfsm_op_value(CMD_SET, "new/deep/key", "2"));
	assert_hinted(tfsm_op_value(CMD_APPEND, "files/0008", "2"));
	assert_hinted(tfsm_op(CMD_DELETE, "files/0009"));
	assert_hinted(tfsm_op_rename("files/0010", "files/0011"));
	assert_hinted(tfsm_op_rename("new", "files/moved"));
	assert_hinted(tfsm_op(CMD_DELETE, "files/moved/deep/key"));
	assert_hinted(tfsm_op(CMD_MKDIR, "empty"));
	assert_hinted(tfsm_op(CMD_RMDIR, "empty"));

	for (size_t i = 0; i < TALLY_PATH_MAX; i++)
		longest[i] = i % 200 == 150 ? '/' : 'x';
	assert_hinted(tfsm_op_value(CMD_SET, longest, "1"));

	op = tfsm_op_value(CMD_SETXATTR, "files/0012", "1");
	op.xattr.name = tally_bytes_str("user.x");
	assert_hinted(op);

	op = tfsm_op_value(CMD_PUBLISH, "topic", "event\n");
	op.space = TALLY_SPACE_EVENTS;
	op.publish.max_events = 2;
	op.ttl_ms = 1000;
	for (int i = 0; i < 4; i++)
		assert_hinted(op);
	op.key = tally_bytes_str("another");
	assert_hinted(op);

	op = tfsm_op_value(CMD_SET, "files/brief", "1");
	op.ttl_ms = 1000;
	assert_hinted(op);
	tfsm_sleep_ms(&one->f, 2000);
	op = tfsm_op(CMD_EXPIRE, "");
	op.tenant.len = 0;
	op.expire.max_entries = 10;
	assert_hinted(op);
	ck_assert(!tfsm_has(&one->f, "files/brief", "1"));
}
END_TEST

START_TEST(a_delta_after_a_restore_compares_only_what_has_changed)
{
	struct cmd op = tfsm_op(CMD_RESTORE, "");

	add_files("1");
	fix_set(one, "dir/a", "1");
	fix_backup(one);
	op.undo.revision = tfsm_state(&one->f).revision;
	assert_hinted(tfsm_op_value(CMD_SET, "files/0001", "2"));
	assert_hinted(tfsm_op_value(CMD_SET, "files/new", "2"));
	assert_hinted(tfsm_op(CMD_DELETE, "dir/a"));
	assert_hinted(op);
	ck_assert(tfsm_has(&one->f, "dir/a", "1"));
}
END_TEST

/* The feed of the second replica does not name what the first one changed. */
START_TEST(a_wrong_hint_causes_a_full_comparison)
{
	add_files("1");
	for (int i = 0; i < FILES; i++)
		OK(tfsm_set(&two->f, "other", "1"));
	fix_backup(two);
	fix_set(one, "files/0001", "2");
	ck_assert_uint_ge(compared_by_delta(), FILES);
}
END_TEST

START_TEST(unchanged_pages_and_blobs_are_stored_once)
{
	static char value[8000];
	struct manifest first, second;

	fix.opts.level = 0;
	fix_restart(one);
	memset(value, 'x', sizeof(value) - 1);
	add_files(value);
	fix_set_blob("blob", tally_bytes(value, sizeof(value)));
	first = fix_backup(one);
	ck_assert_uint_eq(fix_backup(one).added_bytes, 0);
	fix_set(one, "files/0250", "shorter");
	second = fix_backup(one);
	ck_assert_uint_lt(second.added_bytes, first.added_bytes * 2 / 3);
	fix_assert_state(NEWEST, tfsm_state(&one->f));

	/* A delta seeks across pages. */
	assert_hinted(tfsm_op(CMD_DELETE, "files/0499"));
	assert_hinted(tfsm_op(CMD_DELETE, "files/0000"));
}
END_TEST

START_TEST(a_backup_is_the_state_of_its_transaction)
{
	struct snapshot_order order = {0};
	struct store_state before;

	fix_set(one, "a", "1");
	before = tfsm_state(&one->f);
	OK(store_begin_read(one->f.store, &order.txn));
	fix_set(one, "a", "2");
	fix_take(one, order);
	fix_assert_state(NEWEST, before);
}
END_TEST

START_TEST(the_cache_and_sessions_are_omitted)
{
	struct cmd op = tfsm_op_value(CMD_SET, "cached", "1");
	struct recovery_result result;
	uint64_t entries;

	fix_set(one, "a", "1");
	entries = fix_backup(one).state.entries;
	op.space = TALLY_SPACE_CACHE;
	OK(tfsm_run(&one->f, &op));
	op = tfsm_op(CMD_SESSION_OPEN, "");
	op.session.lease_ms = FSM_LEASE_MAX_MS;
	op.session.id = 7;
	OK(tfsm_run(&one->f, &op));
	ck_assert_uint_eq(fix_delta(one).layer_count, 2);
	ck_assert_uint_eq(fix_backup(one).state.entries, entries);
	OK(fix_restore(NEWEST, (struct recovery_opts){0}, &result));
	ck_assert_uint_eq(result.entries, entries);
	OK(fix_verify());
}
END_TEST

static void set_in_shop(const char *key)
{
	struct cmd op = tfsm_op_value(CMD_SET, key, "1");

	op.tenant = tfsm_tenant(&one->f, "shop");
	OK(tfsm_run(&one->f, &op));
}

START_TEST(a_backup_of_a_tenant_equals_a_filtered_restore)
{
	struct snapshot_order order = {
	    .tenant = "shop", .layers_max = SIZE_MAX};
	struct recovery_opts opts = {.tenant = "shop"};
	struct recovery_result whole, part;
	struct manifest m;

	fix_set_blob("blob", tally_bytes_str("of another tenant"));
	FAILS(fix_try_take(one, order, &m), TALLY_ENOTFOUND);
	for (size_t layers = 1; layers <= 2; layers++) {
		set_in_shop(layers == 1 ? "a/b" : "c");
		fix_set(one, "other", "1");
		m = fix_take(one, order);
		ck_assert_uint_eq(m.layer_count, layers);
		OK(fix_restore(NAMED(m.id), (struct recovery_opts){0}, &part));
		m = fix_backup(one);
		OK(fix_restore(NAMED(m.id), opts, &whole));
		ck_assert_str_eq(part.state_hash, whole.state_hash);
		ck_assert_uint_eq(part.chunks + whole.chunks, 0);
	}
	opts.prefix = "a";
	OK(fix_restore(NEWEST, opts, &part));
	ck_assert_uint_eq(part.entries, whole.entries - 1);
	opts.prefix = "missing";
	FAILS(fix_restore(NEWEST, opts, &part), TALLY_ENOTFOUND);
}
END_TEST

START_TEST(a_corrupt_store_is_not_backed_up)
{
	struct store_txn *t;
	struct manifest m;

	fix_set(one, "a", "1");
	fix_backup(one);
	OK(store_begin_write(one->f.store, &t));
	store_state(t)->hash.lane[1] ^= 1;
	OK(store_commit(t));
	for (size_t layers = 1; layers <= 2; layers++) {
		FAILS(fix_try_take(one,
			  (struct snapshot_order){.layers_max = layers}, &m),
		    TALLY_ECORRUPT);
		SAYS("state hash");
	}
	ck_assert_uint_eq(fix_count("manifest", NULL), 1);
}
END_TEST

/* A writer could bring about the earlier hash by its choice of records. */
START_TEST(an_equal_hash_does_not_hide_a_change)
{
	const struct snapshot_order order = {.may_repeat = true};
	struct store_txn *t;
	struct manifest first, m;

	fix_set(one, "a", "1");
	first = fix_backup(one);
	fix_set(one, "a", "2");
	OK(store_begin_write(one->f.store, &t));
	store_state(t)->hash = first.state.hash;
	OK(store_commit(t));
	/* It reads the records, and notices that this hash is not theirs. */
	FAILS(fix_try_take(one, order, &m), TALLY_ECORRUPT);
}
END_TEST

START_TEST(invalid_orders_are_refused)
{
	char label[BACKUP_LABEL_MAX + 2] = "";
	struct snapshot_order order = {.label = label};
	struct job_progress progress = {0};
	struct manifest m;

	memset(label, 'x', sizeof(label) - 1);
	FAILS(fix_try_take(one, order, &m), TALLY_EINVAL);
	order.label = "a\x01z";
	FAILS(fix_try_take(one, order, &m), TALLY_EINVAL);
	SAYS("label");

	order.label = NULL;
	*fix.last_id = '\0';
	fix_set(one, "a", "1");
	fix_backup(one);
	*fix.last_id = '\0';
	FAILS(fix_try_take(one, order, &m), TALLY_EEXIST);

	job_progress_cancel(&progress);
	one->repo->opts.progress = &progress;
	FAILS(fix_try_take(one, order, &m), TALLY_EINTR);
	one->repo->opts.progress = NULL;
	ck_assert_uint_eq(fix_count("manifest", NULL), 1);
	ck_assert_uint_eq(fix_count("lock-", NULL), 0);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {every_backup_of_a_chain_matches_the_model,
	    a_delta_compares_only_what_has_changed,
	    a_delta_after_a_restore_compares_only_what_has_changed,
	    a_wrong_hint_causes_a_full_comparison,
	    unchanged_pages_and_blobs_are_stored_once,
	    a_backup_is_the_state_of_its_transaction,
	    the_cache_and_sessions_are_omitted,
	    a_backup_of_a_tenant_equals_a_filtered_restore,
	    a_corrupt_store_is_not_backed_up,
	    an_equal_hash_does_not_hide_a_change, invalid_orders_are_refused};

	return RUN_TESTS_WITHIN("repo_snapshot", fix_open, fix_close, tests);
}
