// SPDX-License-Identifier: Apache-2.0
/* Turns, halts and the bounds on reports. */
#include <config.h>

#include <stdio.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

enum { OLD = 1, NEW = 2, REFUSED = -1 };

static struct tfsm f;
static struct rollout seen; /* by load */
static struct rollout_report seen_report;
static struct tally_bytes tenant;
static uint32_t instance;

static void on_open(void)
{
	trial_open(&f);
	tenant = tally_bytes_str("default");
	instance = 0;
}

static void on_close(void)
{
	tfsm_audit(&f);
	tfsm_close(&f);
}

static struct cmd report_op(
    struct rollout_report r, unsigned host, struct tally_buf *b)
{
	struct cmd op = tfsm_op(CMD_ROLLOUT_REPORT, "app/");

	(void)snprintf(r.host, sizeof(r.host), "h%u", host);
	tally_buf_init(b, 4096);
	rollout_report_encode(&r, b);
	op.tenant = tenant;
	op.rollout_report.report = tally_buf_bytes(b);
	op.rollout_report.lease_ms = 15000;
	op.rollout_report.instance = instance;
	return op;
}

/* Return the verdict, or REFUSED. */
static int send_report(struct rollout_report r, unsigned host)
{
	struct tally_buf b;
	const struct cmd op = report_op(r, host, &b);
	const int err = tfsm_run(&f, &op);

	ck_assert(!cmd_grows(&op)); /* so a full store admits it */
	tally_buf_fini(&b);
	return err ? REFUSED : f.r.data.p[0];
}

static int report(unsigned host, enum rollout_state state, uint32_t limit)
{
	return send_report((struct rollout_report){.state = state,
			       .limit = limit,
			       .version = state == ROLLOUT_IDLE ? NEW : OLD,
			       .candidate = state == ROLLOUT_IDLE ? 0 : NEW},
	    host);
}

static int on_record(
    const struct rollout *rollout, const struct rollout_report *r, void *arg)
{
	seen = *rollout;
	if (r)
		seen_report = *r;
	++*(unsigned *)arg;
	return 0;
}

/* Return the number of records. */
static unsigned load(void)
{
	struct store_txn *t;
	unsigned n = 0;

	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(
	    query_rollouts(t, tally_bytes_str("r"), 0, on_record, &n), 0);
	store_abort(t);
	return n;
}

static void expire_first_turn(void)
{
	struct cmd op = tfsm_op(CMD_SESSION_EXPIRE, "");

	(void)load();
	op.session.id = seen.turns[0].session;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
}

static void control(enum rollout_action action)
{
	struct cmd op = tfsm_op(CMD_ROLLOUT_CONTROL, "app/");

	op.tenant = tenant;
	op.rollout_control.verb = action;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
}

START_TEST(the_lowest_limit_applies)
{
	ck_assert_int_eq(report(1, ROLLOUT_WAITING, 2), ROLLOUT_PROCEED);
	ck_assert_int_eq(report(1, ROLLOUT_WAITING, 2), ROLLOUT_PROCEED);
	ck_assert_int_eq(report(2, ROLLOUT_WAITING, 1), ROLLOUT_WAIT);
	ck_assert_int_eq(report(3, ROLLOUT_WAITING, 9), ROLLOUT_PROCEED);
	ck_assert_int_eq(report(4, ROLLOUT_WAITING, 9), ROLLOUT_WAIT);
	ck_assert_int_eq(report(1, ROLLOUT_IDLE, 2), ROLLOUT_NONE);
	ck_assert_int_eq(report(4, ROLLOUT_WAITING, 9), ROLLOUT_PROCEED);
	ck_assert_uint_eq(tfsm_state(&f).revision, 0);
}
END_TEST

START_TEST(only_a_turn_can_halt)
{
	ck_assert_int_eq(report(1, ROLLOUT_FAILED, 1), ROLLOUT_NONE);
	ck_assert_int_eq(report(2, ROLLOUT_WAITING, 1), ROLLOUT_PROCEED);
	ck_assert_int_eq(report(2, ROLLOUT_FAILED, 1), ROLLOUT_HALTED);
	ck_assert_int_eq(report(3, ROLLOUT_WAITING, 0), ROLLOUT_HALTED);
	control(ROLLOUT_RESUME);
	ck_assert_int_eq(report(2, ROLLOUT_FAILED, 1), ROLLOUT_NONE);
	ck_assert_int_eq(report(3, ROLLOUT_WAITING, 1), ROLLOUT_PROCEED);
}
END_TEST

START_TEST(a_failure_counts_after_the_lease_has_expired)
{
	ck_assert_int_eq(report(1, ROLLOUT_WAITING, 1), ROLLOUT_PROCEED);
	expire_first_turn();
	ck_assert_int_eq(report(1, ROLLOUT_TRYING, 1), ROLLOUT_NONE);
	ck_assert_int_eq(report(1, ROLLOUT_FAILED, 1), ROLLOUT_HALTED);
}
END_TEST

START_TEST(several_lost_turns_halt)
{
	for (unsigned host = 1; host <= ROLLOUT_LOSSES_MAX; host++) {
		ck_assert_int_eq(
		    report(host, ROLLOUT_WAITING, 1), ROLLOUT_PROCEED);
		expire_first_turn();
	}
	ck_assert_int_eq(report(0, ROLLOUT_WAITING, 1), ROLLOUT_HALTED);
}
END_TEST

START_TEST(a_new_host_cannot_halt_a_proven_version)
{
	ck_assert_int_eq(report(1, ROLLOUT_WAITING, 1), ROLLOUT_PROCEED);
	ck_assert_int_eq(report(1, ROLLOUT_IDLE, 1), ROLLOUT_NONE);
	ck_assert_int_eq(report(2, ROLLOUT_WAITING, 1), ROLLOUT_PROCEED);
	ck_assert_int_eq(
	    send_report(
		(struct rollout_report){
		    .state = ROLLOUT_FAILED, .version = NEW, .candidate = NEW},
		2),
	    ROLLOUT_NONE);
	/* After a failed check, it has no version at all. */
	ck_assert_int_eq(report(3, ROLLOUT_WAITING, 1), ROLLOUT_PROCEED);
	ck_assert_int_eq(
	    send_report((struct rollout_report){.state = ROLLOUT_FAILED,
			    .candidate = NEW},
		3),
	    ROLLOUT_NONE);
}
END_TEST

START_TEST(hosts_with_one_name_do_not_share_a_turn)
{
	ck_assert_int_eq(report(1, ROLLOUT_WAITING, 1), ROLLOUT_PROCEED);
	instance = 1;
	ck_assert_int_eq(report(1, ROLLOUT_IDLE, 1), ROLLOUT_NONE);
	ck_assert_int_eq(report(1, ROLLOUT_WAITING, 1), ROLLOUT_WAIT);
	instance = 0;
	ck_assert_int_eq(report(1, ROLLOUT_TRYING, 1), ROLLOUT_PROCEED);
	ck_assert_int_eq(report(1, ROLLOUT_FAILED, 1), ROLLOUT_HALTED);
}
END_TEST

static int try_version(
    unsigned host, uint64_t version, enum rollout_state state)
{
	return send_report((struct rollout_report){.state = state,
			       .limit = 1,
			       .version = OLD,
			       .candidate = version},
	    host);
}

START_TEST(reports_never_lift_a_halt)
{
	(void)try_version(1, NEW, ROLLOUT_WAITING);
	ck_assert_int_eq(try_version(1, NEW, ROLLOUT_FAILED), ROLLOUT_HALTED);
	for (uint64_t v = 100; v < 100 + 2 * ROLLOUT_HALTS_MAX; v++) {
		(void)try_version(1, v, ROLLOUT_WAITING);
		(void)try_version(1, v, ROLLOUT_FAILED);
	}
	ck_assert_int_eq(try_version(2, NEW, ROLLOUT_WAITING), ROLLOUT_HALTED);
	ck_assert_int_eq(try_version(2, 99, ROLLOUT_WAITING), ROLLOUT_PAUSED);

	/* Only the halts that no mirror meets make way for others. */
	for (int i = 0; i < 2; i++) {
		tfsm_sleep_ms(&f, ROLLOUT_RETAIN_MS / 2 + 1);
		ck_assert_int_eq(
		    try_version(2, NEW, ROLLOUT_WAITING), ROLLOUT_HALTED);
	}
	ck_assert_int_eq(try_version(1, 99, ROLLOUT_WAITING), ROLLOUT_PROCEED);
	ck_assert_int_eq(try_version(1, 99, ROLLOUT_FAILED), ROLLOUT_HALTED);
	ck_assert_int_eq(try_version(2, NEW, ROLLOUT_WAITING), ROLLOUT_HALTED);
}
END_TEST

START_TEST(a_halt_outlasts_the_reports)
{
	(void)report(1, ROLLOUT_WAITING, 1);
	ck_assert_int_eq(report(1, ROLLOUT_FAILED, 1), ROLLOUT_HALTED);
	tfsm_sleep_ms(&f, ROLLOUT_TURN_MAX_MS);
	control(ROLLOUT_FORGET);
	ck_assert_uint_eq(load(), 1);
	ck_assert_int_eq(report(2, ROLLOUT_WAITING, 1), ROLLOUT_HALTED);
}
END_TEST

static int canary(unsigned host, enum rollout_state state, uint64_t version)
{
	return send_report((struct rollout_report){.state = state,
			       .is_canary = true,
			       .limit = 9,
			       .version = version,
			       .candidate = state == ROLLOUT_IDLE ? 0 : NEW},
	    host);
}

START_TEST(running_canaries_go_first)
{
	(void)canary(1, ROLLOUT_IDLE, OLD);
	(void)canary(2, ROLLOUT_IDLE, OLD);
	ck_assert_int_eq(report(3, ROLLOUT_WAITING, 9), ROLLOUT_CANARY);
	ck_assert_int_eq(canary(1, ROLLOUT_WAITING, OLD), ROLLOUT_PROCEED);
	(void)canary(1, ROLLOUT_IDLE, NEW);
	ck_assert_int_eq(report(3, ROLLOUT_WAITING, 0), ROLLOUT_CANARY);
	ck_assert_int_eq(canary(2, ROLLOUT_WAITING, OLD), ROLLOUT_PROCEED);
	ck_assert_int_eq(canary(2, ROLLOUT_TRYING, NEW), ROLLOUT_PROCEED);
	ck_assert_int_eq(report(3, ROLLOUT_WAITING, 9), ROLLOUT_CANARY);
	(void)canary(2, ROLLOUT_IDLE, NEW);
	ck_assert_int_eq(report(3, ROLLOUT_WAITING, 9), ROLLOUT_PROCEED);

	/* A canary that has died delays the others only until it is stale. */
	(void)canary(4, ROLLOUT_IDLE, OLD);
	ck_assert_int_eq(report(5, ROLLOUT_WAITING, 9), ROLLOUT_CANARY);
	tfsm_sleep_ms(&f, 60000);
	(void)canary(1, ROLLOUT_IDLE, NEW);
	ck_assert_int_eq(report(5, ROLLOUT_WAITING, 9), ROLLOUT_PROCEED);
}
END_TEST

START_TEST(the_last_good_version_is_not_the_halted_one)
{
	const struct rollout_report has[] = {{.version = 7, .good_at = 10},
	    {.version = OLD, .good_at = 20}, {.version = NEW, .good_at = 30},
	    {.version = 8 /* which does not work there */}};

	for (unsigned i = 0; i < 4; i++)
		(void)send_report(has[i], 10 + i);
	(void)report(1, ROLLOUT_WAITING, 1);
	(void)report(1, ROLLOUT_FAILED, 1);
	ck_assert_int_eq(
	    send_report((struct rollout_report){.state = ROLLOUT_WAITING,
			    .candidate = NEW},
		2),
	    ROLLOUT_HALTED);
	ck_assert_uint_eq(get_le64(f.r.data.p + f.r.data.len - 16), OLD);
	ck_assert_uint_eq(get_le64(f.r.data.p + f.r.data.len - 8), 20);
}
END_TEST

START_TEST(reports_are_bounded_per_owner_and_expire)
{
	enum { BATCH = 256 };
	static struct tally_buf values[BATCH];
	static struct cmd ops[BATCH];
	const struct rollout_report idle = {0};

	for (unsigned n = 0; n < ROLLOUT_OWNER_REPORTS_MAX; n += BATCH) {
		for (unsigned i = 0; i < BATCH; i++)
			ops[i] = report_op(idle, n + i, &values[i]);
		ck_assert_int_eq(
		    tfsm_apply(&f, tfsm_pack(&f, ops, BATCH), BATCH, NULL), 0);
		for (unsigned i = 0; i < BATCH; i++)
			tally_buf_fini(&values[i]);
	}
	ck_assert_int_eq(send_report(idle, ROLLOUT_OWNER_REPORTS_MAX), REFUSED);
	ck_assert_int_eq(send_report(idle, 0), ROLLOUT_NONE);
	ck_assert_int_eq(
	    send_report((struct rollout_report){.owner = 1}, 0), ROLLOUT_NONE);
	tfsm_sleep_ms(&f, ROLLOUT_RETAIN_MS + 1);
	for (int i = 0; i < 3; i++)
		(void)send_report(idle, 0);
	ck_assert_int_eq(
	    send_report(idle, ROLLOUT_OWNER_REPORTS_MAX), ROLLOUT_NONE);
}
END_TEST

START_TEST(a_deleted_tenant_leaves_nothing)
{
	struct cmd op = tfsm_op(CMD_TENANT_DELETE, "");

	op.tenant = tenant = tfsm_tenant(&f, "shop");
	op.tenant_delete.created = tfsm_state(&f).revision;
	op.tenant_delete.max_records = 100;
	ck_assert_int_eq(report(1, ROLLOUT_WAITING, 1), ROLLOUT_PROCEED);
	control(ROLLOUT_PAUSE);
	ck_assert_int_eq(report(2, ROLLOUT_WAITING, 1), ROLLOUT_PAUSED);
	ck_assert_uint_eq(load(), 3);
	do
		ck_assert_int_eq(tfsm_run(&f, &op), 0);
	while (f.r.number);
	ck_assert_uint_eq(load(), 0);
}
END_TEST

START_TEST(the_encodings_are_stable)
{
	struct tally_buf b;

	(void)report(1, ROLLOUT_WAITING, 2);
	(void)report(2, ROLLOUT_WAITING, 2);
	(void)report(1, ROLLOUT_FAILED, 2);
	(void)load();
	tally_buf_init(&b, 4096);
	rollout_encode(&seen, &b);
	run_golden("rollout-1.bin", b.p, b.len);
	tally_buf_reset(&b);
	rollout_report_encode(&seen_report, &b);
	run_golden("rollout-report-1.bin", b.p, b.len);
	tally_buf_fini(&b);
}
END_TEST

START_TEST(forgetting_removes_only_stopped_and_stale_mirrors)
{
	const struct rollout_report stopped = {.has_stopped = true};

	ck_assert_int_eq(report(1, ROLLOUT_WAITING, 1), ROLLOUT_PROCEED);
	tfsm_sleep_ms(&f, ROLLOUT_TURN_MAX_MS - 1000);
	ck_assert_int_eq(send_report(stopped, 2), ROLLOUT_NONE);
	ck_assert_int_eq(report(3, ROLLOUT_IDLE, 1), ROLLOUT_NONE);
	control(ROLLOUT_FORGET);
	ck_assert_int_eq(f.r.number, 2);
	ck_assert_uint_eq(load(), 2);
	ck_assert_str_eq(seen_report.host, "h3");
	ck_assert_uint_eq(seen.n_turns, 0);
}
END_TEST

START_TEST(a_turn_ends_at_its_time_limit_despite_renewals)
{
	ck_assert_int_eq(report(1, ROLLOUT_WAITING, 1), ROLLOUT_PROCEED);
	ck_assert_int_eq(report(1, ROLLOUT_TRYING, 1), ROLLOUT_PROCEED);
	tfsm_sleep_ms(&f, ROLLOUT_TURN_MAX_MS + 1);
	ck_assert_int_eq(report(2, ROLLOUT_WAITING, 1), ROLLOUT_PROCEED);
	ck_assert_int_eq(report(1, ROLLOUT_TRYING, 1), ROLLOUT_NONE);
}
END_TEST

START_TEST(a_pause_precedes_the_first_report)
{
	control(ROLLOUT_RESUME);
	ck_assert_uint_eq(load(), 0);
	control(ROLLOUT_PAUSE);
	ck_assert_int_eq(report(1, ROLLOUT_WAITING, 0), ROLLOUT_PAUSED);
	control(ROLLOUT_RESUME);
	ck_assert_int_eq(report(1, ROLLOUT_WAITING, 0), ROLLOUT_PROCEED);
}
END_TEST

static int control_as(
    struct cmd_caller caller, const char *prefix, uint32_t action)
{
	struct cmd op = tfsm_op(CMD_ROLLOUT_CONTROL, prefix);

	op.caller = caller;
	op.rollout_control.verb = action;
	return tfsm_run(&f, &op);
}

START_TEST(control_needs_a_valid_prefix_and_the_right_to_write)
{
	const struct cmd_caller root = {0};
	const struct cmd_caller key = {.prefix = tally_bytes_str("web/")};
	const struct cmd_caller user = {
	    .flags = CMD_CALLER_CHECK_MODES, .uid = 1000};

	ck_assert_int_eq(tfsm_set(&f, "app/f", "1"), 0);
	ck_assert_int_eq(control_as(root, "app", ROLLOUT_PAUSE), TALLY_EINVAL);
	ck_assert_int_eq(control_as(root, "../", ROLLOUT_PAUSE), TALLY_EINVAL);
	ck_assert_int_eq(control_as(root, "app/", 99), TALLY_EINVAL);
	ck_assert_int_eq(control_as(key, "app/", ROLLOUT_PAUSE), TALLY_EPERM);
	ck_assert_int_eq(control_as(user, "app/", ROLLOUT_PAUSE), TALLY_EACCES);
	ck_assert_int_eq(control_as(user, "new/", ROLLOUT_PAUSE), TALLY_EACCES);
	ck_assert_uint_eq(load(), 0);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {the_lowest_limit_applies,
	    only_a_turn_can_halt, a_failure_counts_after_the_lease_has_expired,
	    several_lost_turns_halt, a_new_host_cannot_halt_a_proven_version,
	    hosts_with_one_name_do_not_share_a_turn, reports_never_lift_a_halt,
	    a_halt_outlasts_the_reports, running_canaries_go_first,
	    the_last_good_version_is_not_the_halted_one,
	    reports_are_bounded_per_owner_and_expire,
	    a_deleted_tenant_leaves_nothing, the_encodings_are_stable,
	    forgetting_removes_only_stopped_and_stale_mirrors,
	    a_turn_ends_at_its_time_limit_despite_renewals,
	    a_pause_precedes_the_first_report,
	    control_needs_a_valid_prefix_and_the_right_to_write};

	return RUN_TESTS_WITHIN("fsm_rollout", on_open, on_close, tests);
}
