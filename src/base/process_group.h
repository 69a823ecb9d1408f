/* SPDX-License-Identifier: Apache-2.0
 *
 * A command that runs in a process group of its own, so that everything it
 * starts can be signalled and waited for. Single-threaded use only.
 */
#ifndef TALLY_BASE_PROCESS_GROUP_H
#define TALLY_BASE_PROCESS_GROUP_H

#include <signal.h>
#include <sys/types.h>

#include "base/clock.h"
#include "base/err.h"

enum { PROCESS_GROUP_NO_EXEC = 127 }; /* exit status, as in sh(1) */
enum { PROCESS_GROUP_RUNNING = -1 };  /* in place of a status */

struct process_group {
	pid_t id;    /* also the command's process ID */
	pid_t guard; /* 0 once the command and its descendants have ended */
	int guard_fd;
	int terminal;       /* -1 if there is none */
	int status;         /* of the command, as from waitpid(2) */
	bool is_empty;      /* the group; descendants may remain outside it */
	bool is_suspended;  /* although this process has been continued */
	int interrupted_by; /* SIGINT or SIGQUIT from the terminal, or 0 */
};

/* Run argv with the signals in "blocked", which include SIGCHLD, unblocked. If
 * this process dies, the command and its descendants receive SIGTERM, and
 * SIGKILL after kill_ms. Unless prepare is NULL, the group's leader calls it
 * with arg before it executes argv. Returns an errno, or 0, after which the
 * caller calls process_group_release. */
int process_group_start(struct process_group *g, char **argv,
    const sigset_t *blocked, unsigned kill_ms, void (*prepare)(void *arg),
    void *arg);
/* Send a signal to the command and its descendants, including those that are
 * stopped, or have left the group as timeout(1) and setsid(1) do. One that is
 * being created may be missed, so repeat SIGKILL until g->guard is 0. */
void process_group_signal(const struct process_group *g, int sig);
/* Stop them and this process. Returns once this one is continued. */
void process_group_suspend(struct process_group *g);
/* Continue them if they are suspended, by that function or from the terminal
 * during process_group_poll. */
void process_group_resume(struct process_group *g);
/* Update g, and return true if the command or a process of its group is left.
 * Call this after SIGCHLD, and now and then. */
bool process_group_poll(struct process_group *g);
/* Take the terminal back, and let any remaining descendants run on. */
void process_group_release(struct process_group *g);
/* Have no guard wait for the calling process, which must change nothing. */
void process_group_exempt(void);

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
