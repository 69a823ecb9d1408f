/* SPDX-License-Identifier: Apache-2.0
 *
 * A command that runs in a process group of its own, so that everything it
 * starts can be signalled and waited for. Single-threaded use only.
 */
#ifndef TALLY_BASE_PROCESS_GROUP_H
#define TALLY_BASE_PROCESS_GROUP_H

#include <signal.h>
#include <stdbool.h>
#include <sys/types.h>

#include "base/clock.h"
#include "base/err.h"

enum { PROCESS_GROUP_NO_EXEC = 127 }; /* exit status, as in sh(1) */

struct process_group {
	pid_t id;    /* also the command's process ID */
	pid_t guard; /* ends the group if this process dies */
	int guard_fd;
	int terminal; /* -1 if there is none */
	int status;   /* of the command, as from waitpid(2) */
};

/* Run argv with the signals in "blocked" unblocked. If this process dies, the
 * group receives SIGTERM, and SIGKILL after kill_ms. Unless prepare is NULL,
 * the group's leader calls it with arg before it executes argv. Returns 0 or an
 * errno. */
int process_group_start(struct process_group *g, char **argv,
    const sigset_t *blocked, unsigned kill_ms, void (*prepare)(void *arg),
    void *arg);
/* Send a signal to every process, including those that are stopped. */
void process_group_signal(const struct process_group *g, int sig);
/* Send SIGKILL to every descendant of this process, including those that have
 * left the group, as timeout(1) and setsid(1) do. Does not wait for them. */
void process_group_kill(const struct process_group *g);
/* Stop the group and this process, until this one is continued. */
void process_group_suspend(struct process_group *g);
/* Collect the processes that have ended, and return true if any is left. Call
 * this after SIGCHLD, and now and then, until it returns false. */
bool process_group_poll(struct process_group *g);

/* Run a command line with sh(1), with its output on standard error. What
 * remains of its group is killed when the shell exits, unless it has succeeded
 * and may_start_daemon is set. interrupted may be NULL, and is called about
 * every 50 ms.
 *
 * Returns 0 for exit status 0. Otherwise fails with TALLY_ETIMEDOUT after
 * limit_ms (0 = no limit), with TALLY_EINTR if interrupted returns true, or
 * with TALLY_EPRECOND. msg is then a predicate such as "exited with
 * status 1". */
int process_group_run(const char *command, tally_msec limit_ms,
    bool may_start_daemon, bool (*interrupted)(void *arg), void *arg,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
