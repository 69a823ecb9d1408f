// SPDX-License-Identifier: Apache-2.0
/* Publishing, retaining and reading events. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include <string.h>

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

static struct cmd event_op(
    enum cmd_type type, const char *topic, const char *lines)
{
	struct cmd op = tfsm_op_value(type, topic, lines);

	op.space = TALLY_SPACE_EVENTS;
	return op;
}

static int publish(const char *topic, const char *lines)
{
	struct cmd op = event_op(CMD_PUBLISH, topic, lines);

	return tfsm_run(&f, &op);
}

static int forget(const char *topic)
{
	struct cmd op = event_op(CMD_DELETE, topic, "");

	op.flags = CMD_F_MUST_EXIST;
	return tfsm_run(&f, &op);
}

static int on_block(uint64_t begin, const struct entry *block, void *arg)
{
	struct tally_buf *out = arg;

	(void)begin;
	tally_buf_put(out, block->value.p, block->value.len);
	return out->err;
}

static struct store_txn *look(struct query_scope *scope)
{
	struct store_txn *t;

	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(query_scope(t, TALLY_SPACE_EVENTS,
			     tally_bytes_str("default"), scope),
	    0);
	return t;
}

/* Compare the blocks that end after a position. */
static bool has_from(const char *topic, uint64_t from, const char *lines)
{
	struct query_scope scope;
	struct store_txn *t = look(&scope);
	struct tally_buf out;
	bool has;

	tally_buf_init(&out, 65536);
	ck_assert_int_eq(query_events(t, &scope, tally_bytes_str(topic), from,
			     on_block, &out),
	    0);
	has = tally_bytes_eq(tally_buf_bytes(&out), tally_bytes_str(lines));
	tally_buf_fini(&out);
	store_abort(t);
	return has;
}

static struct query_topic topic_of(const char *name)
{
	struct query_topic topic = {0};
	struct query_scope scope;
	struct store_txn *t = look(&scope);

	ck_assert_int_eq(
	    query_topic(t, &scope, tally_bytes_str(name), &topic), 0);
	store_abort(t);
	return topic;
}

START_TEST(events_come_back_in_order)
{
	uint64_t first, second;

	ck_assert_int_eq(publish("t", "one\n"), 0);
	first = (uint64_t)f.r.number;
	ck_assert_int_eq(publish("t!", "other\n"), 0);
	ck_assert_int_eq(publish("s", "other\n"), 0);
	ck_assert_int_eq(publish("t", "two\nthree\n"), 0);
	second = (uint64_t)f.r.number;
	ck_assert_uint_eq(second, first + 10);
	ck_assert(has_from("t", 0, "one\ntwo\nthree\n"));
	ck_assert(has_from("t", first - 1, "one\ntwo\nthree\n"));
	ck_assert(has_from("t", first, "two\nthree\n"));
	ck_assert(has_from("t", first + 4, "two\nthree\n"));
	ck_assert(has_from("t", second - 1, "two\nthree\n"));
	ck_assert(has_from("t", second, ""));
	ck_assert(has_from("none", 0, ""));
	ck_assert_uint_eq(topic_of("t").events, 3);
	ck_assert_uint_eq(topic_of("t").begin, first - 4);
	ck_assert_uint_eq(topic_of("t").end, second);
}
END_TEST

START_TEST(invalid_event_is_refused)
{
	struct cmd keys = tfsm_op_value(CMD_PUBLISH, "t", "x\n");
	struct cmd big = event_op(CMD_PUBLISH, "t", "12345\n");

	ck_assert_int_eq(publish("t", "no end"), TALLY_EINVAL);
	ck_assert_int_eq(publish("a/b", "x\n"), TALLY_EINVAL);
	ck_assert_int_eq(tfsm_run(&f, &keys), TALLY_EINVAL);
	big.max_size = 5;
	ck_assert_int_eq(tfsm_run(&f, &big), TALLY_ETOOBIG);
	keys = event_op(CMD_SET, "t", "x\n");
	ck_assert_int_eq(tfsm_run(&f, &keys), TALLY_ENOTSUP);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_ENTRIES], 0);
}
END_TEST

START_TEST(a_topic_may_have_no_events)
{
	struct cmd op = event_op(CMD_PUBLISH, "t", "");
	struct cmd mode = event_op(CMD_SETATTR, "t", "");

	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_uint_eq(topic_of("t").events, 0);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	op.flags = CMD_F_CREATE_ONLY;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EEXIST);
	mode.setattr.mask = CMD_M_MODE;
	mode.mode = 0600;
	ck_assert_int_eq(tfsm_run(&f, &mode), 0);
	ck_assert_int_eq(publish("t", "a\n"), 0);
	ck_assert_uint_eq(topic_of("t").events, 1);
	ck_assert_uint_eq(topic_of("t").attr.mode, 0600);
}
END_TEST

START_TEST(retention_drops_old_events)
{
	struct cmd op = event_op(CMD_PUBLISH, "t", "d\ne\n");

	ck_assert_int_eq(publish("t", "a\n"), 0);
	ck_assert_int_eq(publish("t", "b\n"), 0);
	ck_assert_int_eq(publish("t", "c\n"), 0);
	op.publish.max_events = 3;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert(has_from("t", 0, "c\nd\ne\n"));
	op.publish.max_events = 0;
	op.publish.max_bytes = 7;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert(has_from("t", 0, "d\ne\n"));
	op.publish.max_bytes = 1; /* the newest stays */
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert(has_from("t", 0, "d\ne\n"));
	ck_assert_uint_eq(topic_of("t").events, 2);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_ENTRIES], 2);
}
END_TEST

START_TEST(events_expire)
{
	struct cmd op = event_op(CMD_PUBLISH, "t", "a\n");
	struct cmd expire = {
	    .type = CMD_EXPIRE, .space = 1, .expire.max_entries = 10};
	uint64_t end;

	op.ttl_ms = 1000;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	op.ttl_ms = 5000;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	end = (uint64_t)f.r.number;
	tfsm_sleep_ms(&f, 2000);
	ck_assert_int_eq(tfsm_run(&f, &expire), 0);
	ck_assert_int_eq(f.r.number, 1);
	ck_assert_uint_eq(topic_of("t").events, 1);
	ck_assert(has_from("t", 0, "a\n"));
	tfsm_sleep_ms(&f, 5000);
	ck_assert_int_eq(tfsm_run(&f, &expire), 0);
	ck_assert_uint_eq(topic_of("t").events, 0);
	ck_assert_uint_eq(topic_of("t").begin, end); /* Positions continue. */
	ck_assert_uint_eq(topic_of("t").end, end);
}
END_TEST

START_TEST(recreated_topic_has_new_positions)
{
	uint64_t end;

	ck_assert_int_eq(forget("t"), TALLY_ENOTFOUND);
	ck_assert_int_eq(publish("t", "a\n"), 0);
	ck_assert_int_eq(publish("t", "b\n"), 0);
	end = (uint64_t)f.r.number;
	ck_assert_int_eq(forget("t"), 0);
	ck_assert(has_from("t", 0, ""));
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_ENTRIES], 0);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_BYTES], 0);
	ck_assert_int_eq(publish("t", "c\n"), 0);
	ck_assert_int_ge(f.r.number, (int64_t)end);
}
END_TEST

/* The topic's position is ahead of the clock. */
START_TEST(recreated_large_topic_has_new_positions)
{
	static char lines[100001];
	struct cmd match = event_op(CMD_DELETE, "t", "");
	uint64_t end;

	memset(lines, 'x', sizeof(lines) - 2);
	lines[sizeof(lines) - 2] = '\n';
	ck_assert_int_eq(publish("t", lines), 0);
	end = (uint64_t)f.r.number;
	match.flags = CMD_F_IF_MATCH;
	match.revision = 12345;
	ck_assert_int_eq(tfsm_run(&f, &match), TALLY_EPRECOND);
	ck_assert_int_eq(forget("t"), 0);
	ck_assert_int_eq(publish("t", "c\n"), 0);
	ck_assert_uint_eq((uint64_t)f.r.number, end + 2);
	ck_assert_int_eq(publish("u", "c\n"), 0);
	ck_assert_uint_eq((uint64_t)f.r.number, end + 2);
}
END_TEST

START_TEST(a_quota_holds)
{
	struct cmd limits = tfsm_op(CMD_LIMITS, "");

	ck_assert_int_eq(publish("t", "a\n"), 0);
	limits.limits.max[QUOTA_BYTES] = tfsm_usage(&f).used[QUOTA_BYTES];
	ck_assert_int_eq(tfsm_run(&f, &limits), 0);
	ck_assert_int_eq(publish("t", "b\n"), TALLY_EQUOTA);
	ck_assert_int_eq(publish("u", "b\n"), TALLY_EQUOTA);
	ck_assert(has_from("t", 0, "a\n"));
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {events_come_back_in_order,
	    invalid_event_is_refused, retention_drops_old_events,
	    a_topic_may_have_no_events, events_expire,
	    recreated_topic_has_new_positions,
	    recreated_large_topic_has_new_positions, a_quota_holds};

	return RUN_TESTS_WITHIN("fsm_event", on_open, on_close, tests);
}
