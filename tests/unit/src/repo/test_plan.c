// SPDX-License-Identifier: Apache-2.0
/* Tests of the plan of an online restore. test_fsm_restore.c applies plans. */
#include <config.h>

#include "lib/fsm.h"

#include <errno.h>
#include <stdio.h>

#include "base/clock.h"
#include "base/log.h"
#include "lib/fail.h"
#include "lib/run.h"
#include "repo/restore/plan.h"

static struct tfsm live, point;
static struct plan plan;
static char steps[1024];

static int on_item(const struct plan_item *item, void *arg)
{
	static const char signs[] = {[UNDO_KEEP] = '=',
	    [UNDO_ADD] = '+',
	    [UNDO_CHANGE] = '~',
	    [UNDO_REMOVE] = '-'};
	const size_t len = strlen(steps);

	(void)arg;
	(void)snprintf(steps + len, sizeof(steps) - len, "%c%.*s:%.*s ",
	    signs[item->action], (int)item->tenant.len,
	    (const char *)item->tenant.p, (int)item->path.len,
	    (const char *)item->path.p);
	return 0;
}

static void set_up(void)
{
	tally_log_setup("critical", TALLY_LOG_TEXT);
	tfsm_open(&live);
	tfsm_open(&point);
	plan = (struct plan){.on_item = on_item};
}

static void tear_down(void)
{
	tfsm_close(&live);
	tfsm_close(&point);
}

static void set(
    struct tfsm *f, const char *tenant, const char *key, const char *value)
{
	struct cmd op = tfsm_op_value(CMD_SET, key, value);

	op.tenant = tfsm_tenant(f, tenant);
	ck_assert_int_eq(tfsm_run(f, &op), 0);
}

/* Walk the plan into steps, while loop fails a call. */
static int walk(struct fail_loop *loop)
{
	int err;

	*steps = '\0';
	RUN_MUST(!store_begin_read(live.store, &plan.live));
	RUN_MUST(!store_begin_read(point.store, &plan.point));
	fail_begin(loop);
	err = plan_walk(&plan);
	(void)fail_end(loop);
	store_abort(plan.live);
	store_abort(plan.point);
	return err;
}

/* A read that fails must end the plan, and never count as an absent entry. */
static void assert_plan(const char *expected)
{
	struct fail_loop loop = {.kinds = FAIL_LMDB_READ, .code = EIO};

	while (fail_next(&loop)) {
		const int err = walk(&loop);

		RUN_MUST_MSG(err ? err == TALLY_EIO && loop.call &&
				       !strncmp(steps, expected, strlen(steps))
				 : !strcmp(steps, expected),
		    "call %lu gives %d and \"%s\"", loop.nth, err, steps);
	}
}

START_TEST(tenants_are_matched_by_name)
{
	set(&live, "both", "same", "1");
	set(&live, "both", "changed", "1");
	set(&live, "new", "a", "1");
	set(&point, "both", "same", "1");
	set(&point, "both", "changed", "2");
	set(&point, "both", "deleted", "2");
	assert_plan("~both:changed +both:deleted -new:a ");
	plan.tenant = "new";
	assert_plan("-new:a ");
}
END_TEST

START_TEST(a_prefix_is_a_path_and_brings_its_missing_parents)
{
	ck_assert_int_eq(tfsm_do(&live, CMD_MKDIR, "a"), 0);
	ck_assert_int_eq(tfsm_do(&point, CMD_MKDIR, "a"), 0);
	ck_assert_int_eq(tfsm_do(&point, CMD_MKDIR, "a/b"), 0);
	set(&point, "default", "a/b/c", "1");
	set(&point, "default", "a/b/c2", "1");
	plan.prefix = "a/b/c";
	assert_plan("+default:a/b/c =default:a +default:a/b ");
	ck_assert_uint_eq(plan.entries, 1);
	plan.prefix = "a/b/absent";
	assert_plan("");
	ck_assert_uint_eq(plan.matches, 0);
}
END_TEST

START_TEST(a_directory_that_was_implicit_only_loses_its_record)
{
	ck_assert_int_eq(tfsm_do(&live, CMD_MKDIR, "empty"), 0);
	ck_assert_int_eq(tfsm_do(&live, CMD_MKDIR, "used"), 0);
	set(&point, "default", "used/a", "1");
	assert_plan("+default:used/a -default:empty ~default:used ");
}
END_TEST

START_TEST(an_entry_that_has_expired_since_is_not_restored)
{
	struct cmd op = tfsm_op_value(CMD_SET, "brief", "1");

	op.ttl_ms = 1000;
	ck_assert_int_eq(tfsm_run(&point, &op), 0);
	assert_plan("+default:brief ");
	plan.now_ms = point.now_ns / NS_PER_MS + 2000;
	assert_plan("");
	ck_assert_uint_eq(plan.expired, 1);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {tenants_are_matched_by_name,
	    a_prefix_is_a_path_and_brings_its_missing_parents,
	    a_directory_that_was_implicit_only_loses_its_record,
	    an_entry_that_has_expired_since_is_not_restored};

	return RUN_TESTS_WITHIN("repo_plan", set_up, tear_down, tests);
}
