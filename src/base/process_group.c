// SPDX-License-Identifier: Apache-2.0
/* The group gets the terminal only when it tries to use it, because other
 * members of a pipeline may need it. Until then, the caller forwards the
 * terminal's signals. */
#include <config.h>

#include "base/process_group.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/duration.h"
#include "base/libc.h"
#include "base/mem.h"

enum { GUARD_POLL_MS = 50, RUN_KILL_MS = 1000, STATUS_NONE = -1 };

/* Receive the group's ID, and end the group at the end of the pipe. The guard
 * is in neither group, so it survives a signal to either. */
static _Noreturn void guard_main(int fd, unsigned kill_ms)
{
	pid_t id;
	char end;

	(void)setpgid(0, 0);
	(void)dup2(fd, STDIN_FILENO);
	closefrom(STDIN_FILENO + 1);
	if (read(STDIN_FILENO, &id, sizeof(id)) != sizeof(id) ||
	    read(STDIN_FILENO, &end, 1) != 0)
		_exit(0);
	(void)kill(-id, SIGTERM);
	for (unsigned ms = 0; kill(-id, SIGCONT) == 0; ms += GUARD_POLL_MS) {
		if (ms >= kill_ms) {
			(void)kill(-id, SIGKILL);
			break;
		}
		(void)poll(NULL, 0, GUARD_POLL_MS);
	}
	_exit(0);
}

static void become_leader(const sigset_t *blocked, int guard_fd, pid_t parent)
{
	const pid_t id = getpid();

	/* The parent's handlers would consume a signal for the command. */
	for (int sig = 1; sig < NSIG; sig++)
		if (sigismember(blocked, sig) == 1 &&
		    signal(sig, SIG_DFL) == SIG_IGN)
			(void)signal(sig, SIG_IGN);
	(void)sigprocmask(SIG_UNBLOCK, blocked, NULL);
	(void)prctl(PR_SET_PDEATHSIG, SIGTERM); /* if the guard is killed too */
	if (setpgid(0, 0) || getppid() != parent ||
	    write(guard_fd, &id, sizeof(id)) != sizeof(id))
		_exit(PROCESS_GROUP_NO_EXEC);
}

static _Noreturn void execute(char **argv)
{
	(void)execvp(argv[0], argv);
	(void)fprintf(stderr, "tally: %s: %s\n", argv[0], strerror(errno));
	_exit(PROCESS_GROUP_NO_EXEC);
}

static void dismiss_guard(struct process_group *g)
{
	if (g->guard > 0 && kill(g->guard, SIGKILL) == 0)
		(void)waitpid(g->guard, NULL, 0);
	(void)close(g->guard_fd);
}

int process_group_start(struct process_group *g, char **argv,
    const sigset_t *blocked, unsigned kill_ms, void (*prepare)(void *arg),
    void *arg)
{
	const pid_t parent = getpid();
	int fds[2], error;

	/* An orphan that has ended stays in the group until it is collected. */
	if (prctl(PR_SET_CHILD_SUBREAPER, 1) || pipe2(fds, O_CLOEXEC))
		return errno;
	*g = (struct process_group){
	    .guard_fd = fds[1], .guard = fork(), .status = STATUS_NONE};
	if (g->guard == 0) {
		(void)close(fds[1]);
		guard_main(fds[0], kill_ms);
	}
	g->id = g->guard < 0 ? -1 : fork();
	if (g->id == 0) {
		become_leader(blocked, fds[1], parent);
		/* The guard waits for the end of the pipe. */
		(void)close(fds[1]);
		if (prepare)
			prepare(arg);
		execute(argv);
	}
	error = errno;
	(void)close(fds[0]);
	if (g->id < 0) {
		dismiss_guard(g);
		return error;
	}
	(void)setpgid(g->id, g->id);
	g->terminal = open("/dev/tty", O_RDWR | O_CLOEXEC);
	(void)signal(SIGTTOU, SIG_IGN); /* this may be in the background now */
	return 0;
}

void process_group_signal(const struct process_group *g, int sig)
{
	(void)kill(-g->id, sig);
	if (sig != SIGWINCH)
		(void)kill(-g->id, SIGCONT);
}

/* Kill the descendants of parent, except for spared. Each is stopped first, so
 * that it cannot fork or leave orphans while its children are listed. */
static void kill_descendants(pid_t parent, pid_t spared)
{
	char *pattern = tally_format("/proc/%d/task/*/children", (int)parent);
	glob_t lists = {0};

	(void)glob(pattern, GLOB_NOSORT, NULL, &lists);
	for (size_t i = 0; i < lists.gl_pathc; i++) {
		FILE *list = fopen(lists.gl_pathv[i], "re");
		char *word = NULL;
		size_t size = 0;

		while (list && getdelim(&word, &size, ' ', list) > 0) {
			const pid_t pid = (pid_t)strtol(word, NULL, 10);

			if (pid <= 0 || pid == spared)
				continue;
			(void)kill(pid, SIGSTOP);
			kill_descendants(pid, spared);
			(void)kill(pid, SIGKILL);
		}
		free(word);
		if (list)
			(void)fclose(list);
	}
	globfree(&lists);
	free(pattern);
}

void process_group_kill(const struct process_group *g)
{
	/* Orphans are found too, because this process is their subreaper. */
	kill_descendants(getpid(), g->guard);
	(void)kill(-g->id, SIGKILL);
}

static bool move_terminal(const struct process_group *g, pid_t from, pid_t to)
{
	return tcgetpgrp(g->terminal) == from && !tcsetpgrp(g->terminal, to);
}

/* Have the shell see the job as stopped, along with the rest of "who". */
static void stop_job(const struct process_group *g, pid_t who)
{
	sigset_t stop, old;

	(void)move_terminal(g, g->id, getpgrp());
	(void)sigemptyset(&stop);
	(void)sigaddset(&stop, SIGTSTP);
	(void)kill(who, SIGTSTP);
	(void)sigprocmask(SIG_UNBLOCK, &stop, &old);
	(void)sigprocmask(SIG_SETMASK, &old, NULL);
}

void process_group_suspend(struct process_group *g)
{
	(void)kill(-g->id, SIGSTOP);
	stop_job(g, getpid());
	(void)kill(-g->id, SIGCONT);
}

static void on_stopped(const struct process_group *g, int sig)
{
	const pid_t owner = tcgetpgrp(g->terminal);

	if (sig == SIGSTOP || owner < 0)
		return;
	if (sig == SIGTSTP || (owner != g->id && owner != getpgrp()))
		stop_job(g, 0);
	if (sig != SIGTSTP)
		(void)move_terminal(g, getpgrp(), g->id);
	/* In an orphaned background job, it would only stop again. */
	if (sig == SIGTSTP || tcgetpgrp(g->terminal) == g->id)
		(void)kill(-g->id, SIGCONT);
}

static void release(struct process_group *g)
{
	dismiss_guard(g);
	(void)move_terminal(g, g->id, getpgrp());
	if (g->terminal >= 0)
		(void)close(g->terminal);
}

bool process_group_poll(struct process_group *g)
{
	int status;
	pid_t pid;

	while ((pid = waitpid(-1, &status, WNOHANG | WUNTRACED)) > 0) {
		if (WIFSTOPPED(status) && getpgid(pid) == g->id)
			on_stopped(g, WSTOPSIG(status));
		else if (!WIFSTOPPED(status) && pid == g->id)
			g->status = status;
		else if (!WIFSTOPPED(status) && pid == g->guard)
			g->guard = 0;
	}
	/* The command itself may have moved to another group. */
	if (kill(-g->id, 0) == 0 || errno == EPERM ||
	    waitid(P_PID, (id_t)g->id, &(siginfo_t){0},
		WEXITED | WNOHANG | WNOWAIT) == 0)
		return true;
	release(g);
	return false;
}

/* Wait until the shell has exited or must end, and then end its group. */
static int supervise(struct process_group *g, const sigset_t *child,
    tally_msec limit_ms, bool may_start_daemon, bool (*interrupted)(void *arg),
    void *arg)
{
	const struct timespec pause = {.tv_nsec = GUARD_POLL_MS * NS_PER_MS};
	const tally_msec start_ms = tally_clock_mono_ms();
	tally_msec killed_ms = 0;
	int err = 0;

	while (process_group_poll(g)) {
		const tally_msec now_ms = tally_clock_mono_ms();
		const bool is_running = !err && g->status == STATUS_NONE;

		if (is_running && limit_ms && now_ms - start_ms >= limit_ms) {
			err = TALLY_ETIMEDOUT;
		} else if (is_running && interrupted && interrupted(arg)) {
			err = TALLY_EINTR;
		} else if (!err && !g->status && may_start_daemon) {
			release(g);
			break;
		} else if (!is_running && !killed_ms) {
			process_group_signal(g, SIGKILL);
			killed_ms = now_ms;
		} else if (!is_running && now_ms - killed_ms > RUN_KILL_MS) {
			release(g); /* it waits for a frozen file system */
			break;
		} else {
			(void)sigtimedwait(child, NULL, &pause);
		}
	}
	return err;
}

int process_group_run(const char *command, tally_msec limit_ms,
    bool may_start_daemon, bool (*interrupted)(void *arg), void *arg,
    struct tally_errmsg *msg)
{
	char shell[] = "/bin/sh", option[] = "-c";
	char *argv[] = {
	    shell, option, tally_format("exec >&2; %s", command), NULL};
	struct process_group g = {0};
	sigset_t child, old;
	int err = 0, sys;

	(void)fflush(stdout);
	(void)signal(SIGCHLD, SIG_DFL); /* SIG_IGN would discard the status */
	(void)sigemptyset(&child);
	(void)sigaddset(&child, SIGCHLD);
	(void)sigprocmask(SIG_BLOCK, &child, &old);
	sys = process_group_start(&g, argv, &child, RUN_KILL_MS, NULL, NULL);
	if (!sys)
		err = supervise(
		    &g, &child, limit_ms, may_start_daemon, interrupted, arg);
	(void)sigprocmask(SIG_SETMASK, &old, NULL);
	free(argv[2]);
	if (sys)
		return tally_fail(
		    msg, TALLY_EPRECOND, "could not be run: %s", strerror(sys));
	if (err == TALLY_ETIMEDOUT)
		return tally_fail(msg, err, "exceeded its time limit of %s",
		    tally_duration_format((double)limit_ms / MS_PER_S).text);
	if (err)
		return tally_fail(msg, err, "was interrupted");
	if (WIFSIGNALED(g.status))
		return tally_fail(msg, TALLY_EPRECOND,
		    "was killed by signal %d", WTERMSIG(g.status));
	return g.status ? tally_fail(msg, TALLY_EPRECOND,
			      "exited with status %d", WEXITSTATUS(g.status))
			: 0;
}
