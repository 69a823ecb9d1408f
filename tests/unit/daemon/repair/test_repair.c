// SPDX-License-Identifier: Apache-2.0
/* The replacement of a store, and the retention of the replaced files. The
 * other member and the snapshot transfer are test doubles. */
#include <config.h>

#include "lib/run.h"

#include <errno.h>
#include <setjmp.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>
#include <utime.h>

#include "base/log.h"
#include "daemon/repair/quarantine.h"
#include "daemon/repair/repair.h"
#include "daemon/snapshot/snapshot.h"
#include "daemon/util/data_dir.h"

#define PATH(name) data_dir_path(dir, name).s

static char *dir;
static jmp_buf restarted;
/* The member's successive responses, which end with LINEAGE_INCLUDES. */
static const enum lineage_relation *responses;
static bool is_fetched, is_disk_full;

static void put_store(const char *place, const char *text)
{
	ck_assert(
	    !tally_file_put(PATH(place), "data.mdb", tally_bytes_str(text)));
}

static bool has_store(const char *place, const char *text)
{
	struct tally_buf b = tally_buf(100);
	const bool has =
	    !tally_file_get(
		data_dir_path(PATH(place), "data.mdb").s, &b, NULL) &&
	    tally_bytes_eq(tally_buf_bytes(&b), tally_bytes_str(text));

	tally_buf_fini(&b);
	return has;
}

/* --- test doubles */

#define WRAP(name) typeof(name) __wrap_##name
WRAP(apply_new);
WRAP(apply_visible);
WRAP(snapshot_start);
WRAP(snapshot_is_fetching);
WRAP(snapshot_fetch);
WRAP(transport_call_wait);
WRAP(restart_now);
WRAP(mkdir), __real_mkdir;

int __wrap_apply_new(const struct apply_opts *opts, struct apply **out)
{
	(void)opts;
	*out = NULL;
	return 0;
}

uint64_t __wrap_apply_visible(struct apply *a)
{
	(void)a;
	return is_fetched;
}

int __wrap_snapshot_start(const struct snapshot_opts *opts,
    struct snapshot **out, struct tally_errmsg *msg)
{
	(void)opts;
	(void)msg;
	*out = NULL;
	return 0;
}

bool __wrap_snapshot_is_fetching(struct snapshot *c, unsigned *out_percent)
{
	(void)c;
	*out_percent = 0;
	return false;
}

void __wrap_snapshot_fetch(struct snapshot *c, uint64_t id, uint64_t index)
{
	(void)c;
	(void)id;
	(void)index;
	put_store("state/repair/state",
	    responses[-1] == LINEAGE_INCLUDES ? "complete" : "lacks writes");
	is_fetched = true;
}

int __wrap_transport_call_wait(struct transport *l,
    const struct transport_call *c, struct tally_buf *response)
{
	const struct msg_lineage m = {
	    .relation = *responses++, .position = {.index = 5, .epoch = 1}};

	(void)l;
	(void)c;
	msg_lineage_encode(&m, response);
	return 0;
}

[[noreturn]] void __wrap_restart_now(
    enum restart_cause cause, const char *reason)
{
	ck_assert_msg(cause == RESTART_NONE, "%s", reason);
	longjmp(restarted, 1);
}

int __wrap_mkdir(const char *path, mode_t mode)
{
	if (!is_disk_full)
		return __real_mkdir(path, mode);
	errno = ENOSPC;
	return -1;
}

static void setup(void)
{
	is_fetched = is_disk_full = false;
	dir = run_tmpdir();
	ck_assert(!mkdir(PATH("raft"), 0700));
	ck_assert(!mkdir(PATH("state"), 0700));
	ck_assert(!mkdir(PATH("state/repair"), 0700));
	ck_assert(!mkdir(PATH("state/repair/state"), 0700));
	put_store("state", "old");
}

static void teardown(void)
{
	run_rmtree(dir);
	free(dir);
}

/* --- replacement */

/* Returns 0 if the process would restart. The log continues no older store. */
static int replace_store(void)
{
	static const struct inspection inspection = {
	    .verdict = INSPECT_BAD_STORE,
	    .facts = {.store = INSPECT_STORE_CORRUPT,
		.has_log_files = true,
		.is_log_complete = true},
	    .member = {
		.npeers = 1, .peers = {{.id = 2, .role = MSG_ROLE_VOTER}}}};
	const struct conf conf = {.data_dir = dir};
	const struct repair_opts opts = {
	    .conf = &conf, .inspection = &inspection};
	struct tally_errmsg msg;

	if (setjmp(restarted))
		return 0;
	return repair_run(&opts, &msg);
}

START_TEST(store_is_not_replaced_by_one_that_lacks_writes)
{
	static const enum lineage_relation script[] = {
	    LINEAGE_BEHIND, LINEAGE_CONFLICTS, LINEAGE_INCLUDES};

	responses = script;
	ck_assert_int_eq(replace_store(), 0);
	ck_assert(has_store("state", "complete"));
	ck_assert(has_store("corrupt/state", "old"));
}
END_TEST

START_TEST(store_that_cannot_be_set_aside_is_not_replaced)
{
	static const enum lineage_relation script[] = {LINEAGE_INCLUDES};

	responses = script;
	is_disk_full = true;
	ck_assert_int_eq(replace_store(), TALLY_EFULL);
	ck_assert(has_store("state", "old"));
}
END_TEST

/* --- retention */

static void set_aside(bool is_redundant)
{
	const struct quarantine q = {
	    .data_dir = dir, .reason = "test", .is_redundant = is_redundant};
	struct tally_errmsg msg;

	put_store("state", "old");
	ck_assert(!quarantine_files(&q, &msg));
}

START_TEST(full_disk_deletes_only_redundant_files)
{
	set_aside(false);
	set_aside(true);
	quarantine_shrink(dir);
	ck_assert(has_store("corrupt-1/state", "old"));
	ck_assert(!has_store("corrupt/state", "old"));
}
END_TEST

START_TEST(redundant_files_expire_after_a_day_if_they_are_replaced)
{
	for (unsigned i = 0; i < 4; i++) {
		const bool is_old = i & 1, is_replaced = i & 2;
		const time_t since = time(NULL) - (is_old ? 25 : 23) * 3600;

		set_aside(true);
		ck_assert(!utime(PATH("corrupt/redundant"),
		    &(struct utimbuf){since, since}));
		ck_assert(!quarantine_tick(dir, is_replaced, &(bool){false}));
		ck_assert_int_eq(has_store("corrupt/state", "old"),
		    !(is_old && is_replaced));
	}
}
END_TEST

START_TEST(unreadable_directory_may_hold_unique_files)
{
	const uint64_t warnings = tally_log_count(TALLY_LOG_WARN);
	bool is_failing = false;

	ck_assert(!rmdir(PATH("raft")));
	ck_assert(!quarantine_tick(dir, true, &is_failing));
	ck_assert(!symlink("raft", PATH("raft"))); /* fails even for root */
	for (int i = 0; i < 2; i++)
		ck_assert(quarantine_tick(dir, true, &is_failing));
	ck_assert_uint_eq(tally_log_count(TALLY_LOG_WARN), warnings + 1);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {store_is_not_replaced_by_one_that_lacks_writes,
	    store_that_cannot_be_set_aside_is_not_replaced,
	    full_disk_deletes_only_redundant_files,
	    redundant_files_expire_after_a_day_if_they_are_replaced,
	    unreadable_directory_may_hold_unique_files};

	return RUN_TESTS_WITHIN("repair", setup, teardown, tests);
}
