// SPDX-License-Identifier: Apache-2.0
/* The targets of an online restore. test_fsm_restore.c applies them. */
#include <config.h>

#include "lib/fsm.h"

#include <errno.h>
#include <stdio.h>

#include "base/clock.h"
#include "base/log.h"
#include "fsm/query.h"
#include "lib/fail.h"
#include "lib/run.h"
#include "repo/restore/diff.h"

static struct tfsm live, point;
static struct diff diff;
static char steps[1024];

/* List each target as +TENANT:PATH, or with a minus if it is to be absent. */
static void list_targets(const struct tally_buf *targets)
{
	struct tally_reader in = tally_reader(targets->p, targets->len);
	struct tally_bytes key, record, name;

	while (in.left && stage_keyed_take(&in, &key, &record)) {
		const struct tally_bytes path = entry_key_path(key);
		const uint32_t id = get_be32(key.p + 1);
		const size_t len = strlen(steps);

		RUN_MUST(!query_tenant_name(
		    id < DIFF_NEW_TENANT ? diff.live : diff.point,
		    id % DIFF_NEW_TENANT, &name));
		(void)snprintf(steps + len, sizeof(steps) - len, "%c%.*s:%.*s ",
		    record.len ? '+' : '-', (int)name.len, (const char *)name.p,
		    (int)path.len, (const char *)path.p);
	}
}

static void set_up(void)
{
	tally_log_setup("critical", TALLY_LOG_TEXT);
	tfsm_open(&live);
	tfsm_open(&point);
	diff = (struct diff){0};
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

/* List the targets in steps, while loop fails a call. */
static int walk(struct fail_loop *loop)
{
	struct tally_buf targets;
	int err;

	*steps = '\0';
	tally_buf_init(&targets, SIZE_MAX);
	RUN_MUST(!store_begin_read(live.store, &diff.live));
	RUN_MUST(!store_begin_read(point.store, &diff.point));
	fail_begin(loop);
	err = diff_collect(&diff, &targets);
	(void)fail_end(loop);
	list_targets(&targets);
	tally_buf_fini(&targets);
	store_abort(diff.live);
	store_abort(diff.point);
	return err;
}

/* A read that fails must end the walk, and never count as an absent entry. */
static void assert_targets(const char *expected)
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
	set(&point, "old", "b", "2");
	assert_targets("+both:changed +both:deleted +old:b -new:a ");
	diff.tenant = tally_bytes_str("new");
	assert_targets("-new:a ");
}
END_TEST

START_TEST(a_prefix_is_a_path_and_brings_its_parents)
{
	ck_assert_int_eq(tfsm_do(&live, CMD_MKDIR, "a"), 0);
	ck_assert_int_eq(tfsm_do(&point, CMD_MKDIR, "a"), 0);
	ck_assert_int_eq(tfsm_do(&point, CMD_MKDIR, "a/b"), 0);
	set(&point, "default", "a/b/c", "1");
	set(&point, "default", "a/b/c2", "1");
	diff.prefix = tally_bytes_str("a/b/c");
	assert_targets("+default:a +default:a/b +default:a/b/c ");
	ck_assert_uint_eq(diff.entries, 1);
	diff.prefix = tally_bytes_str("a/b/absent");
	assert_targets("");
	ck_assert_uint_eq(diff.matches, 0);
}
END_TEST

START_TEST(an_entry_that_has_expired_since_is_not_restored)
{
	struct cmd op = tfsm_op_value(CMD_SET, "brief", "1");

	op.ttl_ms = 1000;
	ck_assert_int_eq(tfsm_run(&point, &op), 0);
	assert_targets("+default:brief ");
	diff.now_ms = point.now_ns / NS_PER_MS + 2000;
	assert_targets("");
	ck_assert_uint_eq(diff.expired, 1);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {tenants_are_matched_by_name,
	    a_prefix_is_a_path_and_brings_its_parents,
	    an_entry_that_has_expired_since_is_not_restored};

	return RUN_TESTS_WITHIN("repo_diff", set_up, tear_down, tests);
}
