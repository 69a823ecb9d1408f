// SPDX-License-Identifier: Apache-2.0
/* The cost of the log mark in a running node. */
#include <config.h>

#include "lib/nodes.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "lib/run.h"
#include "offline/raftdir.h"

static _Atomic unsigned mark_syncs;

/* Replaces the function of the C library. */
int fdatasync(int fd)
{
	char link[32], path[PATH_MAX] = "";

	(void)snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
	if (readlink(link, path, sizeof(path) - 1) > 0 &&
	    strstr(path, RAFTDIR_MARK_FILE))
		mark_syncs++;
	return (int)syscall(SYS_fdatasync, fd);
}

START_TEST(appends_do_not_sync_the_log_mark)
{
	unsigned at_start;

	nodes_start_all(1);
	at_start = mark_syncs;
	ck_assert_uint_gt(at_start, 0);
	nodes_must_set_many(0, 20);
	ck_assert_uint_eq(mark_syncs, at_start);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {appends_do_not_sync_the_log_mark};

	return RUN_TESTS_WITHIN("log_mark", nodes_open, nodes_close, tests);
}
