// SPDX-License-Identifier: Apache-2.0
/* Tenants, quotas, expiry and change feed retention. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "wire/record/api_key.h"
#include "wire/path.h"

static struct tfsm f;

static void on_open(void)
{
	trial_open(&f);
}

static void on_close(void)
{
	tfsm_audit(&f);
	tfsm_close(&f);
}

static int do_limits(uint64_t bytes, uint64_t entries)
{
	struct cmd op = tfsm_op(CMD_LIMITS, "");

	op.limits.max[QUOTA_BYTES] = bytes;
	op.limits.max[QUOTA_ENTRIES] = entries;
	return tfsm_run(&f, &op);
}

static int do_set_ttl(const char *key, const char *tenant, uint64_t ttl_ms)
{
	struct cmd op = tfsm_op_value(CMD_SET, key, "v");

	op.tenant = tfsm_tenant(&f, tenant);
	op.ttl_ms = ttl_ms;
	return tfsm_run(&f, &op);
}

static int do_expire(int64_t most)
{
	struct cmd op = tfsm_op(CMD_EXPIRE, "");

	op.expire.max_entries = most;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert(f.r.has_number);
	return (int)f.r.number;
}

static int64_t next_expiry(void)
{
	struct store_txn *t;
	int64_t ms;

	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(fsm_next_expiry(t, &ms), 0);
	store_abort(t);
	return ms;
}

static uint64_t oldest_change(void)
{
	uint64_t oldest = 0;
	struct store_txn *t;

	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(
	    query_changes(t, UINT64_MAX - 1, &oldest, NULL, NULL), 0);
	store_abort(t);
	return oldest;
}

START_TEST(bytes_are_charged_and_given_back)
{
	struct query_limits l;

	ck_assert_int_eq(do_limits(10, 0), 0);
	ck_assert_int_eq(tfsm_set(&f, "k", "123456789"), 0);
	l = tfsm_usage(&f);
	ck_assert_uint_eq(l.used[QUOTA_BYTES], 10);
	ck_assert_uint_eq(l.used[QUOTA_ENTRIES], 1);
	ck_assert_uint_eq(l.max[QUOTA_BYTES], 10);
	ck_assert_int_eq(tfsm_set(&f, "k", "1234567890"), TALLY_EQUOTA);
	ck_assert_uint_eq(f.r.usage, 10);
	ck_assert_uint_eq(f.r.limit, 10);
	ck_assert_int_eq(f.r.limited, QUOTA_BYTES);
	ck_assert_int_eq(tfsm_set(&f, "l", ""), TALLY_EQUOTA);
	ck_assert_int_eq(tfsm_set(&f, "k", "987654321"), 0);
	ck_assert_int_eq(tfsm_set(&f, "k", "1"), 0);
	ck_assert_int_eq(tfsm_set(&f, "l", "1"), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "k"), 0);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_BYTES], 2);
}
END_TEST

START_TEST(entries_are_counted_and_given_back)
{
	ck_assert_int_eq(do_limits(0, 2), 0);
	ck_assert_int_eq(tfsm_set(&f, "a", "1"), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_MKDIR, "d"), 0);
	ck_assert_int_eq(tfsm_set(&f, "b", "1"), TALLY_EQUOTA);
	ck_assert_int_eq(f.r.limited, QUOTA_ENTRIES);
	ck_assert_uint_eq(f.r.usage, 2);
	ck_assert_uint_eq(f.r.limit, 2);
	ck_assert_int_eq(tfsm_set(&f, "a", "much longer"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "a", "d/a"), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "d/a"), 0);
	ck_assert_int_eq(tfsm_set(&f, "b", "1"), 0);
}
END_TEST

START_TEST(tenant_over_quota_can_shrink)
{
	struct cmd xattr = tfsm_op_value(CMD_SETXATTR, "k", "");

	ck_assert_int_eq(tfsm_set(&f, "k", "1234567890"), 0);
	ck_assert_int_eq(do_limits(5, 1), 0);
	ck_assert_int_eq(tfsm_set(&f, "k", "12345678901"), TALLY_EQUOTA);
	xattr.xattr.name = tally_bytes_str("user.x");
	ck_assert_int_eq(tfsm_run(&f, &xattr), TALLY_EQUOTA);
	ck_assert_int_eq(tfsm_set(&f, "k", "123456789"), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_BUMP, "k"), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "k"), 0);
	ck_assert_int_eq(do_limits(0, 0), 0);
	ck_assert_int_eq(tfsm_set(&f, "k", "12345678901"), 0);
}
END_TEST

/* Nodes compare hashes by revision, so a hash change needs a new revision. */
START_TEST(limits_take_a_revision)
{
	struct store_state before = tfsm_state(&f), after;

	ck_assert_int_eq(do_limits(5, 1), 0);
	ck_assert(f.r.changed);
	after = tfsm_state(&f);
	ck_assert(!state_hash_eq(&before.hash, &after.hash));
	ck_assert_uint_eq(after.revision, 1);
	ck_assert_uint_eq(f.r.revision, 1);
	ck_assert_int_gt(after.clock_ns, before.clock_ns);
	/* A watch from revision 0 must see no gap. */
	ck_assert_int_eq(tfsm_set(&f, "k", ""), 0);
	ck_assert_str_eq(tfsm_changes(&f, 0), "attr ;set k;");
}
END_TEST

START_TEST(tenants_do_not_see_each_other)
{
	struct cmd op = tfsm_op_value(CMD_SET, "k", "theirs");
	struct query_scope scope;
	struct store_txn *t;
	struct entry e;

	ck_assert_int_eq(tfsm_set(&f, "k", "ours"), 0);
	op.tenant = tfsm_tenant(&f, "other");
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert(tfsm_has(&f, "k", "ours"));
	op.type = CMD_DELETE;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert(tfsm_has(&f, "k", "ours"));
	op.tenant = tally_bytes_str("nobody");
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ENOTENANT);
	ck_assert(!f.r.changed);
	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(
	    query_scope(t, TALLY_SPACE_KEYS, tally_bytes_str("nobody"), &scope),
	    0);
	ck_assert_uint_eq(scope.tenant, 0);
	ck_assert_int_eq(
	    query_entry(t, &scope, tally_bytes_str("k"), &e), TALLY_ENOTFOUND);
	store_abort(t);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_ENTRIES], 1);
}
END_TEST

START_TEST(entries_expire_in_order_and_not_early)
{
	ck_assert_int_eq(next_expiry(), 0);
	ck_assert_int_eq(do_set_ttl("late", "default", 3000), 0);
	ck_assert_int_eq(do_set_ttl("soon", "default", 1000), 0);
	ck_assert_int_eq(do_set_ttl("mid", "default", 2000), 0);
	ck_assert_int_eq(do_set_ttl("never", "default", 0), 0);
	ck_assert_int_eq(
	    next_expiry(), (TFSM_START_NS + TFSM_TICK_NS) / 1000000 + 1000);
	f.now_ns = next_expiry() * 1000000 - 1;
	ck_assert_int_eq(do_expire(10), 0);
	ck_assert(!f.r.changed);
	f.now_ns = next_expiry() * 1000000;
	ck_assert_int_eq(do_expire(10), 1);
	tfsm_sleep_ms(&f, 5000);
	ck_assert_int_eq(do_expire(10), 2);
	ck_assert_uint_eq(f.r.revision, 6);
	ck_assert_str_eq(
	    tfsm_changes(&f, 4), "expire soon;expire mid;expire late;");
	ck_assert_int_eq(next_expiry(), 0);
	ck_assert(tfsm_has(&f, "never", "v"));
}
END_TEST

START_TEST(the_longest_path_expires)
{
	char key[TALLY_PATH_MAX + 1];

	memset(key, 'x', sizeof(key));
	key[TALLY_NAME_MAX] = '/';
	key[TALLY_PATH_MAX] = '\0';
	ck_assert_int_eq(do_set_ttl(key, "default", 10), 0);
	tfsm_sleep_ms(&f, 100);
	ck_assert_int_eq(do_expire(10), 1);
	ck_assert_uint_eq(tfsm_state(&f).entries, 0);
}
END_TEST

START_TEST(expiry_batch_is_limited)
{
	char key[16];

	for (int i = 0; i < 5; i++) {
		(void)snprintf(key, sizeof(key), "k%d", i);
		ck_assert_int_eq(do_set_ttl(key, "default", 1), 0);
	}
	tfsm_sleep_ms(&f, 10);
	ck_assert_int_eq(do_expire(0), 0);
	ck_assert_int_eq(do_expire(3), 3);
	ck_assert_int_eq(do_expire(-1), 0);
	ck_assert_int_eq(do_expire(3), 2);
	ck_assert_int_eq(do_expire(3), 0);
}
END_TEST

START_TEST(expiry_counts_for_each_tenant)
{
	ck_assert_int_eq(do_set_ttl("a", "default", 10), 0);
	ck_assert_int_eq(do_set_ttl("b", "other", 20), 0);
	ck_assert_int_eq(do_set_ttl("c", "default", 30), 0);
	ck_assert_int_eq(do_set_ttl("d", "other", 40), 0);
	ck_assert_int_eq(do_set_ttl("keep", "default", 0), 0);
	tfsm_sleep_ms(&f, 100);
	ck_assert_int_eq(do_expire(100), 4);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_ENTRIES], 1);
	ck_assert_uint_eq(tfsm_state(&f).entries, 1);
}
END_TEST

START_TEST(renewed_entry_does_not_expire)
{
	struct cmd op = tfsm_op(CMD_SETATTR, "b");

	ck_assert_int_eq(do_set_ttl("a", "default", 10), 0);
	ck_assert_int_eq(do_set_ttl("a", "default", 1000), 0);
	ck_assert_int_eq(do_set_ttl("b", "default", 10), 0);
	op.setattr.mask = CMD_M_TTL;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(do_set_ttl("c", "default", 10), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "c"), 0);
	tfsm_sleep_ms(&f, 100);
	ck_assert_int_eq(do_expire(10), 0);
	tfsm_audit(&f);
	tfsm_sleep_ms(&f, 1000);
	ck_assert_int_eq(do_expire(10), 1);
	ck_assert(tfsm_has(&f, "b", "v"));
}
END_TEST

/* Replace the first record of the expiry index. */
static void corrupt_expiry(struct tally_bytes other)
{
	const struct tally_bytes none = {NULL, 0};
	struct tally_bytes key, value;
	struct store_iter *it;
	struct store_txn *t;

	ck_assert_int_eq(store_begin_write(f.store, &t), 0);
	ck_assert_int_eq(store_iter_open(t, STORE_EXPIRY, &it), 0);
	ck_assert_int_eq(store_iter_first(it, &key, &value), 0);
	ck_assert_int_eq(store_iter_del(it), 0);
	store_iter_close(it);
	if (other.p)
		ck_assert_int_eq(
		    store_put(t, STORE_EXPIRY, other, none, none), 0);
	ck_assert_int_eq(store_commit(t), 0);
}

static int apply_one(struct cmd op)
{
	return tfsm_apply(&f, tfsm_pack(&f, &op, 1), 1, NULL);
}

/* Corruption must not be reported as an ordinary refusal. */
START_TEST(a_corrupt_expiry_index_is_a_local_failure)
{
	static const uint8_t missing[] = {
	    0, 0, 0, 0, 0, 0, 0, 1, 1, 0, 0, 0, 1, 'm'};
	struct cmd expire = tfsm_op(CMD_EXPIRE, "");
	struct store_txn *t;
	int64_t ms;

	expire.expire.max_entries = 10;
	ck_assert_int_eq(do_set_ttl("k", "default", 10), 0);
	corrupt_expiry(tally_bytes(NULL, 0));
	ck_assert_int_eq(apply_one(tfsm_op(CMD_DELETE, "k")), TALLY_ECORRUPT);
	ck_assert_int_eq(
	    apply_one(tfsm_op_value(CMD_SET, "k", "v")), TALLY_ECORRUPT);
	ck_assert(tfsm_has(&f, "k", "v"));
	ck_assert_int_eq(do_set_ttl("l", "default", 10), 0);
	corrupt_expiry(tally_bytes(missing, sizeof(missing)));
	ck_assert_int_eq(apply_one(expire), TALLY_ECORRUPT);
	corrupt_expiry(tally_bytes(missing, 4));
	ck_assert_int_eq(apply_one(expire), TALLY_ECORRUPT);
	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(fsm_next_expiry(t, &ms), TALLY_ECORRUPT);
	store_abort(t);
	tfsm_close(&f);
	tfsm_open(&f);
}
END_TEST

static void set_counters(uint64_t count, uint64_t bytes)
{
	struct store_txn *t;

	ck_assert_int_eq(store_begin_write(f.store, &t), 0);
	store_state(t)->change_count = count;
	store_state(t)->change_bytes = bytes;
	ck_assert_int_eq(store_commit(t), 0);
}

START_TEST(feed_is_trimmed_by_count)
{
	struct store_state st;

	for (int i = 0; i < 10; i++)
		ck_assert_int_eq(tfsm_set(&f, "k", "v"), 0);
	st = tfsm_state(&f);
	ck_assert_uint_eq(st.change_count, 10);
	ck_assert_uint_eq(oldest_change(), 1);
	set_counters(FSM_CHANGES_MAX, st.change_bytes);
	ck_assert_int_eq(tfsm_set(&f, "k", "v"), 0);
	ck_assert_uint_eq(tfsm_state(&f).change_count, FSM_CHANGES_MAX);
	ck_assert_uint_eq(oldest_change(), 2);
	/* An oversized feed shrinks gradually. */
	set_counters(FSM_CHANGES_MAX + 5, st.change_bytes);
	ck_assert_int_eq(tfsm_set(&f, "k", "v"), 0);
	ck_assert_uint_eq(tfsm_state(&f).change_count, FSM_CHANGES_MAX + 3);
	ck_assert_int_eq(tfsm_set(&f, "k", "v"), 0);
	ck_assert_int_eq(tfsm_set(&f, "k", "v"), 0);
	ck_assert_uint_eq(tfsm_state(&f).change_count, FSM_CHANGES_MAX);
	set_counters(5, 5 * st.change_bytes / 10);
}
END_TEST

START_TEST(feed_is_trimmed_by_size)
{
	struct store_state st;
	uint64_t one;

	for (int i = 0; i < 10; i++)
		ck_assert_int_eq(tfsm_set(&f, "k", "v"), 0);
	st = tfsm_state(&f);
	one = st.change_bytes / 10;
	set_counters(10, FSM_CHANGE_BYTES_MAX - one + 1);
	ck_assert_int_eq(tfsm_set(&f, "k", "v"), 0);
	ck_assert_uint_eq(
	    tfsm_state(&f).change_bytes, FSM_CHANGE_BYTES_MAX - one + 1);
	ck_assert_uint_eq(oldest_change(), 2);
	set_counters(10, 10 * one);
}
END_TEST

START_TEST(feed_is_trimmed_by_age)
{
	for (int i = 0; i < 5; i++)
		ck_assert_int_eq(tfsm_set(&f, "k", "v"), 0);
	tfsm_sleep_ms(&f, FSM_CHANGE_AGE_MAX_S * 1000LL - 60000);
	ck_assert_int_eq(tfsm_set(&f, "k", "v"), 0);
	ck_assert_uint_eq(oldest_change(), 1);
	tfsm_sleep_ms(&f, 62000);
	ck_assert_int_eq(tfsm_set(&f, "k", "v"), 0);
	ck_assert_uint_eq(oldest_change(), 4);
	ck_assert_int_eq(tfsm_set(&f, "k", "v"), 0);
	ck_assert_uint_eq(oldest_change(), 6);
}
END_TEST

START_TEST(partly_trimmed_revision_is_unavailable)
{
	struct cmd ops[4];
	static const char *const keys[] = {"a", "b", "c", "d"};
	struct tfsm_branch none = {NULL, 0};
	struct store_txn *t;
	uint64_t oldest;
	struct cmd txn;

	for (int i = 0; i < 4; i++)
		ops[i] = tfsm_op_value(CMD_SET, keys[i], "v");
	txn = tfsm_op_txn(&f, none, (struct tfsm_branch){ops, 4}, none);
	ck_assert_int_eq(tfsm_run(&f, &txn), 0);
	ck_assert_str_eq(tfsm_changes(&f, 0), "set a;set b;set c;set d;");
	tfsm_sleep_ms(&f, FSM_CHANGE_AGE_MAX_S * 1000LL + 60000);
	ck_assert_int_eq(tfsm_set(&f, "e", "v"), 0);
	ck_assert_uint_eq(tfsm_state(&f).change_count, 2);
	ck_assert_uint_eq(oldest_change(), 2);
	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(
	    query_changes(t, 0, &oldest, NULL, NULL), TALLY_ERANGE);
	store_abort(t);
	ck_assert_str_eq(tfsm_changes(&f, 1), "set e;");
}
END_TEST

/* --- limits of other kinds */

static int do_limit(enum quota which, uint64_t max)
{
	struct cmd op = tfsm_op(CMD_LIMITS, "");

	op.limits.mask = 1U << which;
	op.limits.max[which % QUOTAS] = max;
	return tfsm_run(&f, &op);
}

static int publish(const char *lines)
{
	struct cmd op = tfsm_op_value(CMD_PUBLISH, "topic", lines);

	op.space = TALLY_SPACE_EVENTS;
	return tfsm_run(&f, &op);
}

START_TEST(each_limit_is_set_alone)
{
	ck_assert_int_eq(do_limits(100, 3), 0);
	ck_assert_int_eq(do_limit(QUOTA_CACHE, 7), 0);
	ck_assert_int_eq(do_limit(QUOTA_ENTRIES, 4), 0);
	ck_assert_int_eq(do_limit(QUOTAS, 1), TALLY_EINVAL);
	ck_assert_uint_eq(tfsm_usage(&f).max[QUOTA_BYTES], 100);
	ck_assert_uint_eq(tfsm_usage(&f).max[QUOTA_ENTRIES], 4);
	ck_assert_uint_eq(tfsm_usage(&f).max[QUOTA_CACHE], 7);
	ck_assert_int_eq(do_limits(1, 2), 0);
	ck_assert_uint_eq(tfsm_usage(&f).max[QUOTA_CACHE], 7);
}
END_TEST

START_TEST(the_cache_has_a_limit_of_its_own)
{
	struct cmd op = tfsm_op_value(CMD_SET, "k", "12345678");

	op.space = TALLY_SPACE_CACHE;
	ck_assert_int_eq(do_limit(QUOTA_CACHE, 9), 0);
	ck_assert_int_eq(do_limit(QUOTA_BYTES, 2), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_CACHE], 9);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_BYTES], 0);
	op.key = tally_bytes_str("l");
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EQUOTA);
	ck_assert_int_eq(f.r.limited, QUOTA_CACHE);
	ck_assert_uint_eq(f.r.limit, 9);
	ck_assert_int_eq(tfsm_set(&f, "a", "1"), 0);
}
END_TEST

START_TEST(events_are_counted_for_a_day)
{
	ck_assert_int_eq(do_limit(QUOTA_EVENTS, 3), 0);
	ck_assert_int_eq(publish("1\n2\n"), 0);
	tfsm_sleep_ms(&f, 23 * 3600 * 1000);
	ck_assert_int_eq(publish("3\n4\n"), TALLY_EQUOTA);
	ck_assert_int_eq(f.r.limited, QUOTA_EVENTS);
	ck_assert_uint_eq(f.r.usage, 2);
	ck_assert_int_eq(publish("3\n"), 0);
	ck_assert_int_eq(publish("4\n"), TALLY_EQUOTA);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_EVENTS], 3);
	tfsm_sleep_ms(&f, 2 * 3600 * 1000);
	ck_assert_int_eq(publish("4\n5\n"), 0);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_EVENTS], 2);
}
END_TEST

/* Set a node's subscriber count, with a limit of 5. */
static int do_slots(const char *key, uint64_t n)
{
	struct cmd op = tfsm_op(CMD_SLOTS, key);

	op.space = TALLY_SPACE_AUTH;
	op.tenant = tally_bytes_str("_subscribers");
	op.slots.count = n;
	op.slots.limit = 5;
	op.ttl_ms = 1000;
	return tfsm_run(&f, &op);
}

START_TEST(subscribers_of_all_nodes_count_together)
{
	struct cmd expire = tfsm_op(CMD_EXPIRE, "");

	ck_assert_int_eq(do_slots("t/1", 3), 0);
	ck_assert_int_eq(do_slots("t/2", 3), TALLY_EQUOTA);
	ck_assert_int_eq(f.r.limited, QUOTA_SUBSCRIBERS);
	ck_assert_uint_eq(f.r.usage, 3);
	ck_assert_int_eq(do_slots("t/2", 2), 0);
	ck_assert_int_eq(do_slots("other/2", 5), 0);
	ck_assert_int_eq(do_slots("t/1", 4), TALLY_EQUOTA);
	ck_assert_int_eq(do_slots("t/1", 3), 0);
	ck_assert_int_eq(do_slots("t/1", 1), 0);
	ck_assert_int_eq(do_slots("t/2", 4), 0);
	ck_assert_int_eq(do_slots("t/2", 0), 0);
	ck_assert_int_eq(do_slots("t/2", 0), 0);
	ck_assert_int_eq(do_slots("t/1", 5), 0);
	ck_assert_int_eq(do_slots("t", 1), TALLY_EINVAL);
	tfsm_sleep_ms(&f, 2000); /* node 1 has died */
	expire.expire.max_entries = 10;
	ck_assert_int_eq(tfsm_run(&f, &expire), 0);
	ck_assert_int_eq(do_slots("t/2", 5), 0);
}
END_TEST

START_TEST(clear_removes_all_entries)
{
	struct cmd cached = tfsm_op_value(CMD_SET, "c", "1");
	struct cmd clear = tfsm_op(CMD_CLEAR, "");

	cached.space = TALLY_SPACE_CACHE;
	ck_assert_int_eq(tfsm_do(&f, CMD_MKDIR, "dir"), 0);
	ck_assert_int_eq(tfsm_set(&f, "dir/a", "1"), 0);
	ck_assert_int_eq(tfsm_set(&f, "dir/b", "1"), 0);
	ck_assert_int_eq(do_set_ttl("x", "other", 5000), 0);
	ck_assert_int_eq(tfsm_run(&f, &cached), 0);
	ck_assert_int_eq(publish("1\n2\n"), 0);
	clear.space = TALLY_SPACE_AUTH;
	clear.clear.max_entries = 2;
	ck_assert_int_eq(tfsm_run(&f, &clear), 0);
	ck_assert_int_eq(f.r.number, 2);
	tfsm_audit(&f);
	clear.clear.max_entries = 10;
	ck_assert_int_eq(tfsm_run(&f, &clear), 0);
	ck_assert_int_eq(f.r.number, 3);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_ENTRIES], 0);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_BYTES], 0);
	ck_assert_uint_eq(tfsm_state(&f).entries, 1);
	ck_assert_int_eq(tfsm_run(&f, &clear), 0);
	ck_assert_int_eq(f.r.number, 0);
}
END_TEST

START_TEST(revocation_records_its_revision)
{
	struct cmd op = tfsm_op(CMD_LIMITS, "");
	struct query_scope scope;
	struct store_txn *t;

	ck_assert_int_eq(do_limit(QUOTA_BYTES, 100), 0);
	op.limits = (struct cmd_limits){.revokes = true};
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(query_scope(t, TALLY_SPACE_KEYS,
			     tally_bytes_str("default"), &scope),
	    0);
	ck_assert_uint_eq(scope.ended, store_state(t)->revision);
	ck_assert_uint_eq(scope.max[QUOTA_BYTES], 100);
	store_abort(t);
}
END_TEST

/* Apply op to the API keys, on behalf of the key with this ID unless it
 * is "". */
static int change_keys(struct cmd op, const char *key_id)
{
	op.space = TALLY_SPACE_AUTH;
	op.tenant = tally_bytes_str(KEY_STORE_TENANT);
	op.caller.key_id = tally_bytes_str(key_id);
	return tfsm_run(&f, &op);
}

START_TEST(only_a_valid_api_key_changes_api_keys)
{
	static const char id[] = "AAAAAAAA", name[] = "4141414141414141";
	const struct cmd create = tfsm_op_value(CMD_SET, name, "record");
	const struct cmd successor = tfsm_op_value(CMD_SET, "new", "record");
	struct cmd disable = tfsm_op(CMD_SETXATTR, name), enable;
	struct cmd revoke_all = tfsm_op(CMD_LIMITS, "");

	disable.xattr.name = tally_bytes_str(KEY_XATTR_DISABLED);
	enable = disable;
	enable.xattr.removes = revoke_all.limits.revokes = true;
	ck_assert_int_eq(change_keys(create, ""), 0);
	ck_assert_int_eq(change_keys(successor, id), 0);

	ck_assert_int_eq(change_keys(disable, id), 0);
	ck_assert_int_eq(change_keys(enable, id), TALLY_EAUTH);
	ck_assert_int_eq(change_keys(enable, ""), 0);
	ck_assert_int_eq(change_keys(successor, id), 0);

	ck_assert_int_eq(
	    change_keys(tfsm_op_rename(name, "old" KEY_REVOKED_SUFFIX), ""), 0);
	ck_assert_int_eq(change_keys(successor, id), TALLY_EAUTH);

	ck_assert_int_eq(change_keys(create, ""), 0);
	ck_assert_int_eq(change_keys(revoke_all, id), 0);
	ck_assert_int_eq(change_keys(successor, id), TALLY_EAUTH);
	ck_assert(!f.r.changed);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {bytes_are_charged_and_given_back,
	    entries_are_counted_and_given_back, tenant_over_quota_can_shrink,
	    limits_take_a_revision, tenants_do_not_see_each_other,
	    entries_expire_in_order_and_not_early, the_longest_path_expires,
	    expiry_batch_is_limited, expiry_counts_for_each_tenant,
	    renewed_entry_does_not_expire,
	    a_corrupt_expiry_index_is_a_local_failure, feed_is_trimmed_by_count,
	    feed_is_trimmed_by_size, feed_is_trimmed_by_age,
	    partly_trimmed_revision_is_unavailable, each_limit_is_set_alone,
	    the_cache_has_a_limit_of_its_own, events_are_counted_for_a_day,
	    subscribers_of_all_nodes_count_together, clear_removes_all_entries,
	    revocation_records_its_revision,
	    only_a_valid_api_key_changes_api_keys};

	return RUN_TESTS_WITHIN("fsm_limits", on_open, on_close, tests);
}
