// SPDX-License-Identifier: Apache-2.0
/* The log mark and the other files of the log, in a running node. */
#include <config.h>

#include "lib/nodes.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/bytes.h"
#include "base/file.h"
#include "daemon/consensus/node_priv.h"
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

static struct raft_io wrapped;
static uint64_t payload;

static int record_payload(struct raft_io *io, struct raft_io_append *req,
    const struct raft_entry entries[], unsigned n, raft_io_append_cb cb)
{
	payload = get_le64(entries[0].buf.base);
	return wrapped.append(io, req, entries, n, cb);
}

static void append_barrier(struct node *n)
{
	static struct raft_barrier barrier;

	wrapped = n->mark.wrapped;
	n->mark.wrapped.append = record_payload;
	ck_assert_int_eq(workarounds_barrier(&n->raft, &barrier, NULL), 0);
	n->mark.wrapped = wrapped;
	ck_assert_uint_eq(payload, barrier.index);
}

START_TEST(barrier_holds_its_index)
{
	nodes_start_all(1);
	nodes_call(0, append_barrier);
}
END_TEST

/* libraft writes the term first, and then the first entry. */
START_TEST(interrupted_bootstrap_is_repeated)
{
	struct tnode *t = &nodes.n[0];
	uint8_t metadata[32] = {0};

	t->id = 1;
	t->dir = run_tmpdir();
	(void)snprintf(t->raft_dir, sizeof(t->raft_dir), "%s/raft", t->dir);
	(void)snprintf(t->state_dir, sizeof(t->state_dir), "%s/state", t->dir);
	put_le64(metadata, 1);      /* format */
	put_le64(metadata + 8, 1);  /* version */
	put_le64(metadata + 16, 1); /* term */
	ck_assert_int_eq(mkdir(t->raft_dir, 0700), 0);
	ck_assert_int_eq(tally_file_put(t->raft_dir, "metadata1",
			     tally_bytes(metadata, sizeof(metadata))),
	    0);
	nodes_start(0, false);
	nodes_must_set(0, "key", "value");
}
END_TEST

/* Run a shell command in the data directory of a node. */
static void run_in(const struct tnode *t, const char *command)
{
	char line[PATH_MAX];

	(void)snprintf(line, sizeof(line), "cd '%s' && %s", t->dir, command);
	ck_assert_int_eq(system(line), 0);
}

static bool has_snapshot(void *arg)
{
	struct raftdir_snapshot s;

	return !raftdir_read_snapshot(((struct tnode *)arg)->raft_dir, &s) &&
	       s.index > 1;
}

/* libraft writes the snapshot first, and then deletes the segments. */
START_TEST(interrupted_installation_is_finished)
{
	struct tnode *t = &nodes.n[0];

	nodes.snapshot_entries = 30;
	nodes_start_all(2);
	run_in(t, "mkdir saved && cp raft/0*1-0*1 saved");
	nodes_must_set_many(0, 40);
	nodes_wait(has_snapshot, t, "a snapshot");
	nodes_stop(1);
	nodes_stop(0);
	run_in(t,
	    "rm -f raft/0* raft/open-* && cp saved/* raft && touch raft/open-1");
	nodes_start(0, false);
}
END_TEST

/* A restart aborts in a test program. */
static void must_not_load_snapshot(struct node *n)
{
	struct raft_io_snapshot_get req;
	int status = 0;
	pid_t pid = fork();

	if (pid == 0) {
		(void)close(STDERR_FILENO);
		n->adapter.backend.snapshot_get = NULL;
		(void)n->adapter.io.snapshot_get(&n->adapter.io, &req, NULL);
		_exit(0);
	}
	ck_assert_int_eq(waitpid(pid, &status, 0), pid);
	ck_assert(WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT);
}

START_TEST(missing_snapshot_is_not_loaded)
{
	nodes_start_all(1); /* which takes no snapshot */
	nodes_call(0, must_not_load_snapshot);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {appends_do_not_sync_the_log_mark,
	    barrier_holds_its_index, interrupted_bootstrap_is_repeated,
	    interrupted_installation_is_finished,
	    missing_snapshot_is_not_loaded};

	return RUN_TESTS_WITHIN("log_mark", nodes_open, nodes_close, tests);
}
