// SPDX-License-Identifier: Apache-2.0
/* Queries return what is stored, or else the error of the call that failed. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include <inttypes.h>
#include <stdio.h>

#include "fsm/history/history_paths.h"

enum { TENANT = 1 /* the ID of "default" */ };

#define TEXT(bytes) (int)(bytes).len, (const char *)(bytes).p

static struct tfsm f;
static uint64_t revision, number; /* arguments of the queries */
static const char *path;

static void on_open(void)
{
	trial_open(&f);
}

static void on_close(void)
{
	tfsm_audit(&f);
	tfsm_close(&f);
}

static uint64_t run(struct cmd op)
{
	RUN_MUST(tfsm_run(&f, &op) == 0);
	return f.r.revision;
}

static uint64_t set(const char *key, const char *value)
{
	return run(tfsm_op_value(CMD_SET, key, value));
}

/* --- entries */

static int on_child(
    struct tally_bytes name, const struct tally_attr *attr, void *out)
{
	tally_buf_printf(out, "%.*s:%" PRIu64 " ", TEXT(name), attr->size);
	return 0;
}

static int on_entry(struct tally_bytes key, const struct entry *e, void *out)
{
	tally_buf_printf(out, "%.*s=%.*s ", TEXT(key), TEXT(e->value));
	return 0;
}

/* Continue after each pause, as the daemon does. */
static int list(struct store_txn *t, struct tally_buf *out)
{
	const struct tally_bytes none = tally_bytes_str("");
	struct history_view view = {0};
	const struct query_scope s = {.space = TALLY_SPACE_KEYS,
	    .tenant = TENANT,
	    .past = revision ? &view : NULL};
	int err = history_view_open(t, TENANT, revision, &view);

	view.skip_max = number;
	while (!err || err == TALLY_EAGAIN) {
		tally_buf_reset(out);
		err = query_list(t, &s, none, none, on_child, out);
		if (!err)
			err = query_prefix(t, &s, none, none, on_entry, out);
		if (!err)
			break;
	}
	history_view_close(&view);
	return err;
}

START_TEST(listings_of_the_present_and_the_past)
{
	(void)set("a", "1");
	(void)set("d/b", "22");
	(void)set("z", "3");
	(void)run(tfsm_op_value(CMD_APPEND, "a", "x"));
	(void)run(tfsm_op(CMD_DELETE, "d/b"));
	(void)set("m", "4");
	revision = number = 0;
	ck_assert_str_eq(trial_query(&f, list), "a:2 m:1 z:1 a=1x m=4 z=3 ");
	revision = 3;
	ck_assert_str_eq(trial_query(&f, list), "a:1 d:0 z:1 a=1 d/b=22 z=3 ");
}
END_TEST

START_TEST(a_paused_listing_makes_progress_when_it_is_repeated)
{
	char name[2] = "b";

	(void)set("a", "1");
	revision = set("z", "2");
	for (; *name < 'i'; ++*name)
		(void)set(name, "later");
	number = 2;
	ck_assert_str_eq(trial_query(&f, list), "a:1 z:1 a=1 z=2 ");
}
END_TEST

static int on_change(const struct fsm_change *c, void *out)
{
	tally_buf_printf(
	    out, "%s %.*s;", fsm_change_name(c->kind), TEXT(c->path));
	return 0;
}

static int changes(struct store_txn *t, struct tally_buf *out)
{
	uint64_t oldest;

	return query_changes(t, 1, &oldest, on_change, out);
}

START_TEST(the_change_feed)
{
	(void)set("a", "1");
	(void)set("b", "1");
	(void)run(tfsm_op(CMD_DELETE, "a"));
	ck_assert_str_eq(trial_query(&f, changes), "set b;delete a;");
}
END_TEST

/* --- events */

static int on_block(uint64_t begin, const struct entry *block, void *out)
{
	(void)begin;
	tally_buf_put(out, block->value.p, block->value.len);
	return 0;
}

static int events(struct store_txn *t, struct tally_buf *out)
{
	const struct query_scope s = {
	    .space = TALLY_SPACE_EVENTS, .tenant = TENANT};
	const struct tally_bytes name = tally_bytes_str("t");
	struct query_topic topic;
	const int err = query_topic(t, &s, name, &topic);

	return err ? err
		   : query_events(
			 t, &s, name, topic.begin + number, on_block, out);
}

START_TEST(events_begin_with_the_block_that_holds_the_position)
{
	struct cmd op = tfsm_op_value(CMD_PUBLISH, "t", "a\nb\n");

	op.space = TALLY_SPACE_EVENTS;
	(void)run(op);
	op.value = tally_bytes_str("c\n");
	(void)run(op);
	number = 2;
	ck_assert_str_eq(trial_query(&f, events), "a\nb\nc\n");
	number = 5;
	ck_assert_str_eq(trial_query(&f, events), "c\n");
	number = 6;
	ck_assert_str_eq(trial_query(&f, events), "");
}
END_TEST

/* --- locks */

/* Lock ten bytes in a session, or in a new one. Returns the session. */
static uint64_t lock(
    uint64_t session, const char *key, uint64_t start, bool waits)
{
	struct cmd op = tfsm_op(CMD_LOCK, key);

	op.lock.is_posix = true;
	op.lock.session.id = session;
	op.lock.start = start;
	op.lock.wait = waits ? start : 0;
	op.lock.end = start + 9;
	op.lock.session.lease_ms = 60000;
	(void)run(op);
	return get_le64(f.r.data.p);
}

static int on_lock(
    enum lock_kind kind, uint64_t ino, const struct lock_entry *e, void *out)
{
	(void)kind;
	(void)ino;
	tally_buf_printf(out, "%" PRIu64 "%s ", e->start, e->fence ? "" : "?");
	return 0;
}

static int session_locks(struct store_txn *t, struct tally_buf *out)
{
	return query_session_locks(t, number, on_lock, out);
}

START_TEST(a_session_lists_only_its_own_locks_and_waits)
{
	const uint64_t first = lock(0, "a", 10, false),
		       second = lock(0, "a", 30, false);

	(void)lock(first, "b", 50, false);
	(void)lock(second, "b", 55, true);
	number = first;
	ck_assert_str_eq(trial_query(&f, session_locks), "10 50 ");
	number = second;
	ck_assert_str_eq(trial_query(&f, session_locks), "30 55? ");
}
END_TEST

static int conflict(struct store_txn *t, struct tally_buf *out)
{
	const struct lock_entry want = {
	    .start = number, .end = LOCK_END, .type = LOCK_EXCLUSIVE};
	struct lock_entry found;
	const int err = query_lock_test(t, LOCK_POSIX, revision, &want, &found);

	if (!err)
		tally_buf_printf(out, "%" PRIu64, found.start);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

START_TEST(a_lock_test_finds_the_lowest_conflicting_grant)
{
	(void)lock(0, "a", 30, false);
	(void)lock(0, "a", 10, false);
	(void)lock(0, "a", 50, false);
	(void)lock(0, "a", 55, true);
	revision = get_le64(f.r.data.p + 8); /* the inode number */
	number = 0;
	ck_assert_str_eq(trial_query(&f, conflict), "10");
	number = 20;
	ck_assert_str_eq(trial_query(&f, conflict), "30");
	number = 60;
	ck_assert_str_eq(trial_query(&f, conflict), "");
}
END_TEST

/* --- tenants */

static int on_holdings(
    struct tally_bytes name, const struct query_holdings *h, void *out)
{
	tally_buf_printf(out, "%.*s:%" PRIu64 ",%" PRIu64 " ", TEXT(name),
	    h->quotas.used[QUOTA_ENTRIES], h->locks);
	return 0;
}

static int holdings(struct store_txn *t, struct tally_buf *out)
{
	uint64_t deleted;
	int64_t deleted_ns;
	int err = query_holdings(t, on_holdings, out);

	if (!err && !(err = tenant_last_deletion(t, &deleted, &deleted_ns)))
		tally_buf_printf(out, "deleted:%" PRIu64, deleted);
	return err;
}

START_TEST(holdings_omit_a_tenant_that_is_being_deleted)
{
	struct cmd write = tfsm_op(CMD_SET, "k");
	struct cmd delete = tfsm_op(CMD_TENANT_DELETE, "");

	delete.tenant = write.tenant = tfsm_tenant(&f, "shop");
	(void)run(write);
	(void)lock(0, "a", 1, false);
	ck_assert_str_eq(
	    trial_query(&f, holdings), "default:1,1 shop:1,0 deleted:0");
	delete.tenant_delete.created = 1;
	delete.tenant_delete.max_records = 1;
	(void)run(delete);
	ck_assert_str_eq(trial_query(&f, holdings), "default:1,1 deleted:4");
}
END_TEST

/* --- the history by path */

static int summary(struct store_txn *t, struct tally_buf *out)
{
	uint8_t key[ENTRY_KEY_MAX];
	struct history_summary s;
	const int err = history_summarize(t,
	    entry_key(key, TALLY_SPACE_KEYS, TENANT, tally_bytes_str(path)),
	    revision, &s);

	if (err || !s.first.revision)
		return err;
	tally_buf_str(out, s.has_contents ? "contents<" : "attributes<");
	tally_buf_put(out, s.moved_from.p, s.moved_from.len);
	tally_buf_str(out, ">");
	tally_buf_put(out, s.moved_to.p, s.moved_to.len);
	return 0;
}

static const char *summary_of(const char *key)
{
	path = key;
	return trial_query(&f, summary);
}

START_TEST(a_summary_says_what_one_revision_did_to_a_path)
{
	struct cmd chmod = tfsm_op(CMD_SETATTR, "d/b");

	(void)run(tfsm_op(CMD_MKDIR, "d"));
	(void)set("d/a", "1");
	(void)set("d/b", "2");
	revision = run(tfsm_op_rename("d/a", "d/b"));
	ck_assert_str_eq(summary_of("d/a"), "contents<>d/b");
	ck_assert_str_eq(summary_of("d/b"), "contents<d/a>");
	ck_assert_str_eq(summary_of("d"), ""); /* only its times changed */
	chmod.setattr.mask = CMD_M_MODE;
	revision = run(chmod);
	ck_assert_str_eq(summary_of("d/b"), "attributes<>");
}
END_TEST

static struct path_batch batch;

static int describe_batch(int err, struct tally_buf *out)
{
	for (size_t i = 0; !err && i < batch.count; i++)
		tally_buf_printf(out, "%.*s ", (int)batch.paths[i].len,
		    (const char *)batch.paths[i].bytes);
	return err;
}

static int changed_paths(struct store_txn *t, struct tally_buf *out)
{
	return describe_batch(
	    path_batch_changed(&batch, t, TENANT, revision, number), out);
}

static int all_paths(struct store_txn *t, struct tally_buf *out)
{
	batch.count = 0;
	return describe_batch(path_batch_add_all(&batch, t, TENANT, NULL), out);
}

static void begin_batch(const char *top)
{
	batch.space = TALLY_SPACE_KEYS;
	batch.top = tally_bytes_str(top);
	batch.after = tally_bytes(NULL, 0);
}

START_TEST(a_batch_excludes_names_that_only_begin_like_its_top)
{
	(void)set("app/early", "1");
	revision = set("app/b", "1");
	(void)set("app-old/x", "1");
	(void)set("apple", "1");
	(void)set("app/b", "2");
	(void)set("app/b", "3");
	number = set("app/a", "1");
	(void)set("app/late", "1");
	begin_batch("app");
	ck_assert_str_eq(trial_query(&f, changed_paths), "app/a app/b ");
	ck_assert_str_eq(
	    trial_query(&f, all_paths), "app/a app/b app/early app/late ");
	batch.after = tally_bytes_str("app/a");
	ck_assert_str_eq(trial_query(&f, changed_paths), "app/b ");
	ck_assert_str_eq(
	    trial_query(&f, all_paths), "app/b app/early app/late ");
}
END_TEST

/* Check that consecutive batches hold app/0000 up to this count. */
static void expect_numbered(unsigned count, bool is_diff)
{
	char name[16] = "", after[16];
	struct store_txn *t;
	unsigned n = 0;

	begin_batch("app");
	RUN_MUST(store_begin_read(f.store, &t) == 0);
	do {
		batch.count = 0;
		RUN_MUST(
		    !(is_diff ? path_batch_changed(
				    &batch, t, TENANT, revision, number)
			      : path_batch_add_all(&batch, t, TENANT, NULL)));
		for (size_t i = 0; i < batch.count; i++) {
			(void)snprintf(name, sizeof(name), "app/%04u", n++);
			RUN_MUST(tally_bytes_eq(tally_bytes_str(name),
			    tally_bytes(
				batch.paths[i].bytes, batch.paths[i].len)));
		}
		batch.after =
		    tally_bytes_str(memcpy(after, name, sizeof(name)));
	} while (batch.count == PATH_BATCH);
	store_abort(t);
	ck_assert_uint_eq(n, count);
}

START_TEST(many_paths_are_returned_in_consecutive_batches)
{
	enum { PATHS = 2 * PATH_BATCH + 100 };
	char name[16];

	(void)set("app-old", "1");
	(void)set("apple", "1");
	revision = set("app/0000", "1");
	for (unsigned i = PATHS; i--;) {
		(void)snprintf(name, sizeof(name), "app/%04u", i);
		number = set(name, "2");
	}
	(void)set("app/9999", "1");
	expect_numbered(PATHS, true);
	(void)run(tfsm_op(CMD_DELETE, "app/9999"));
	expect_numbered(PATHS, false);
}
END_TEST

static int times(struct store_txn *t, struct tally_buf *out)
{
	uint64_t found = 0;
	int64_t oldest_ns;
	int err = history_oldest(t, &oldest_ns);

	if (!err)
		err =
		    history_revision_at(t, TENANT, oldest_ns, f.now_ns, &found);
	tally_buf_printf(out, "%" PRIu64, found);
	return err;
}

START_TEST(the_oldest_change_is_found_among_all_tenants)
{
	struct cmd op = tfsm_op(CMD_SET, "k");

	(void)set("k", "1");
	op.tenant = tfsm_tenant(&f, "shop");
	(void)run(op);
	(void)set("k", "2");
	ck_assert_str_eq(trial_query(&f, times), "1");
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {listings_of_the_present_and_the_past,
	    a_paused_listing_makes_progress_when_it_is_repeated,
	    the_change_feed,
	    events_begin_with_the_block_that_holds_the_position,
	    a_session_lists_only_its_own_locks_and_waits,
	    a_lock_test_finds_the_lowest_conflicting_grant,
	    holdings_omit_a_tenant_that_is_being_deleted,
	    a_summary_says_what_one_revision_did_to_a_path,
	    a_batch_excludes_names_that_only_begin_like_its_top,
	    many_paths_are_returned_in_consecutive_batches,
	    the_oldest_change_is_found_among_all_tenants};

	return RUN_TESTS_WITHIN("query_faults", on_open, on_close, tests);
}
