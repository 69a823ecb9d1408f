// SPDX-License-Identifier: Apache-2.0
/* The command's parent is a guard process. As their subreaper, the guard has
 * exactly the command's processes as its descendants, even after the caller has
 * died. It reports their events through a pipe, and exits after the last one.
 *
 * The group gets the terminal only when it tries to use it, because other
 * members of a pipeline may need it. Until then, the caller forwards the
 * terminal's signals. From then on, the guard is in the group to observe them.
 * Otherwise it is in neither group, so it survives a signal to either. */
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

#include "base/buf.h"
#include "base/duration.h"
#include "base/libc.h"
#include "base/mem.h"

enum { GUARD_POLL_MS = 50, RUN_KILL_MS = 1000, LIST_PASSES = 3 };

static const char exempt_name[] = "tally-exempt";

/* From the guard. The first one has the command's ID, or -1 and an errno. */
struct report {
	pid_t pid;  /* 0 for a signal from the terminal */
	int status; /* as from waitpid(2), or that signal */
};

/* --- descendants */

void process_group_exempt(void)
{
	(void)prctl(PR_SET_NAME, exempt_name);
}

static bool is_exempt(pid_t pid)
{
	char *path = tally_format("/proc/%d/comm", (int)pid);
	const int fd = open(path, O_RDONLY | O_CLOEXEC);
	char name[sizeof(exempt_name)] = "";

	free(path);
	if (fd < 0)
		return false;
	if (read(fd, name, sizeof(name) - 1) < 0)
		*name = '\0';
	(void)close(fd);
	return strcmp(name, exempt_name) == 0;
}

static bool is_listed(const struct tally_buf *pids, pid_t pid)
{
	for (size_t at = 0; at < pids->len; at += sizeof(uint32_t))
		if ((pid_t)get_le32(pids->p + at) == pid)
			return true;
	return false;
}

/* Append the IDs of parent's children to pids, unless it has them. */
static void list_children(pid_t parent, struct tally_buf *pids)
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

			if (pid > 0 && !is_listed(pids, pid))
				tally_buf_le32(pids, (uint32_t)pid);
		}
		free(word);
		if (list)
			(void)fclose(list);
	}
	globfree(&lists);
	free(pattern);
}

/* The children of a process that ends meanwhile move to the guard, so look
 * there again. The passes are limited, as a job may go on creating orphans. */
static void list_descendants(pid_t guard, struct tally_buf *pids)
{
	size_t at = 0;

	for (int pass = 0; pass < LIST_PASSES; pass++) {
		list_children(guard, pids);
		for (; at < pids->len; at += sizeof(uint32_t))
			list_children((pid_t)get_le32(pids->p + at), pids);
	}
}

/* Signal the guard's descendants outside the group, and the group too if
 * includes_group is set. All are listed first and parents are signalled first,
 * so that no script continues because its step has ended. */
static void signal_descendants(
    const struct process_group *g, int sig, bool includes_group)
{
	struct tally_buf pids = tally_buf(SIZE_MAX);

	if (g->guard)
		list_descendants(g->guard, &pids);
	if (includes_group && !g->is_empty)
		(void)kill(-g->id, sig);
	for (size_t at = 0; at < pids.len; at += sizeof(uint32_t)) {
		const pid_t pid = (pid_t)get_le32(pids.p + at);

		if (getpgid(pid) != g->id)
			(void)kill(pid, sig);
	}
	tally_buf_fini(&pids);
}

void process_group_signal(const struct process_group *g, int sig)
{
	if (sig == SIGKILL && g->guard) {
		(void)setpgid(g->guard, g->guard);
		(void)kill(g->guard, SIGCONT); /* if stopped with the group */
	}
	signal_descendants(g, sig, true);
	if (sig != SIGWINCH)
		signal_descendants(g, SIGCONT, true);
}

/* --- the guard */

static void guard_report(int fd, pid_t pid, int status)
{
	const struct report report = {pid, status};

	/* This fails only if the caller has died, which guard_main notices. */
	if (write(fd, &report, sizeof(report)) < 0)
		return;
}

/* Without /proc, no child is found, and so none is exempt. */
static bool guard_has_only_exempt_children(void)
{
	struct tally_buf pids = tally_buf(SIZE_MAX);
	bool are_exempt;

	list_children(getpid(), &pids);
	are_exempt = pids.len > 0;
	for (size_t at = 0; are_exempt && at < pids.len; at += sizeof(uint32_t))
		are_exempt = is_exempt((pid_t)get_le32(pids.p + at));
	tally_buf_fini(&pids);
	return are_exempt;
}

/* Collect the processes that have ended, and exit if none is left. */
static void guard_collect(pid_t id, int fd)
{
	int status;
	pid_t pid;

	while ((pid = waitpid(-1, &status, WNOHANG | WUNTRACED)) > 0)
		if (WIFSTOPPED(status) ? getpgid(pid) == id : pid == id)
			guard_report(fd, pid, status);
	if (pid < 0 || guard_has_only_exempt_children())
		_exit(0);
}

/* Supervise the command id until the caller dies, and then end the command. */
[[noreturn]] static void guard_main(
    pid_t id, int fd, pid_t caller, unsigned kill_ms)
{
	struct process_group g = {.id = id, .guard = getpid()};
	tally_msec kill_at;
	siginfo_t info;
	sigset_t all;

	(void)sigfillset(&all);
	(void)sigprocmask(SIG_SETMASK, &all, NULL);
	(void)prctl(PR_SET_PDEATHSIG, SIGCHLD);
	while (getppid() == caller) {
		const int sig = sigwaitinfo(&all, &info);

		if (sig == SIGCHLD)
			guard_collect(id, fd);
		if ((sig == SIGINT || sig == SIGQUIT) &&
		    info.si_code == SI_KERNEL)
			guard_report(fd, 0, sig);
		(void)kill(caller, SIGCHLD);
	}
	kill_at = tally_clock_mono_ms() + kill_ms;
	process_group_signal(&g, SIGTERM);
	for (;;) {
		guard_collect(id, fd);
		g.is_empty = g.is_empty || kill(-id, 0);
		if (tally_clock_mono_ms() >= kill_at)
			process_group_signal(&g, SIGKILL);
		(void)poll(NULL, 0, GUARD_POLL_MS);
	}
}

/* --- the command */

static void become_leader(const sigset_t *blocked, pid_t guard)
{
	/* The parent's handlers would consume a signal for the command. */
	for (int sig = 1; sig < NSIG; sig++)
		if (sigismember(blocked, sig) == 1 &&
		    signal(sig, SIG_DFL) == SIG_IGN)
			(void)signal(sig, SIG_IGN);
	(void)sigprocmask(SIG_UNBLOCK, blocked, NULL);
	(void)prctl(PR_SET_PDEATHSIG, SIGTERM); /* if the guard is killed */
	if (setpgid(0, 0) || getppid() != guard)
		_exit(PROCESS_GROUP_NO_EXEC);
}

/* Turn this process into the guard. Returns only in the command's process. */
static void fork_command(
    const sigset_t *blocked, int fd, pid_t caller, unsigned kill_ms)
{
	const pid_t guard = getpid();
	pid_t id;

	(void)setpgid(0, 0);
	(void)prctl(PR_SET_CHILD_SUBREAPER, 1);
	id = fork();
	if (id == 0) {
		become_leader(blocked, guard);
		return;
	}
	if (id > 0)
		(void)setpgid(id, id);
	guard_report(fd, id, errno);
	if (id < 0)
		_exit(0);
	(void)dup2(fd, STDIN_FILENO);
	closefrom(STDIN_FILENO + 1);
	guard_main(id, STDIN_FILENO, caller, kill_ms);
}

[[noreturn]] static void execute(char **argv)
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
	const pid_t caller = getpid();
	struct report first = {-1, ECHILD};
	int fds[2];

	/* An orphan that has ended stays in the group until it is collected,
	 * which this process does if the guard is killed. */
	if (prctl(PR_SET_CHILD_SUBREAPER, 1) || pipe2(fds, O_CLOEXEC))
		return errno;
	*g = (struct process_group){.guard_fd = fds[0],
	    .guard = fork(),
	    .status = PROCESS_GROUP_RUNNING};
	if (g->guard == 0) {
		fork_command(blocked, fds[1], caller, kill_ms);
		if (prepare)
			prepare(arg);
		execute(argv);
	}
	if (g->guard < 0)
		first.status = errno;
	(void)close(fds[1]);
	while (read(fds[0], &first, sizeof(first)) < 0 && errno == EINTR)
		continue;
	if (first.pid < 0) {
		dismiss_guard(g);
		return first.status;
	}
	g->id = first.pid;
	(void)fcntl(fds[0], F_SETFL, O_NONBLOCK);
	g->terminal = open("/dev/tty", O_RDWR | O_CLOEXEC);
	(void)signal(SIGTTOU, SIG_IGN); /* this may be in the background now */
	return 0;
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
	signal_descendants(g, SIGSTOP, true);
	stop_job(g, getpid());
	g->is_suspended = true;
}

void process_group_resume(struct process_group *g)
{
	if (g->is_suspended)
		signal_descendants(g, SIGCONT, true);
	g->is_suspended = false;
}

static void on_stopped(struct process_group *g, int sig)
{
	const pid_t owner = tcgetpgrp(g->terminal);

	if (sig == SIGSTOP || owner < 0)
		return;
	if (sig == SIGTSTP) {
		signal_descendants(g, SIGSTOP, false);
		stop_job(g, 0);
		g->is_suspended = true;
		return;
	}
	if (owner != g->id && owner != getpgrp())
		stop_job(g, 0);
	if (g->guard && g->status == PROCESS_GROUP_RUNNING)
		(void)setpgid(g->guard, g->id);
	(void)move_terminal(g, getpgrp(), g->id);
	/* In an orphaned background job, it would only stop again. */
	if (tcgetpgrp(g->terminal) == g->id)
		(void)kill(-g->id, SIGCONT);
}

void process_group_release(struct process_group *g)
{
	dismiss_guard(g);
	(void)move_terminal(g, g->id, getpgrp());
	if (g->terminal >= 0)
		(void)close(g->terminal);
}

static void on_report(struct process_group *g, struct report report)
{
	if (!report.pid) {
		g->interrupted_by = report.status;
		signal_descendants(g, report.status, false);
	} else if (WIFSTOPPED(report.status)) {
		on_stopped(g, WSTOPSIG(report.status));
	} else {
		g->status = report.status;
		if (g->guard) /* or the group would never be empty */
			(void)setpgid(g->guard, g->guard);
	}
}

bool process_group_poll(struct process_group *g)
{
	struct report report;

	while ((report.pid = waitpid(-1, &report.status, WNOHANG)) > 0) {
		if (report.pid == g->guard)
			g->guard = 0;
		else if (report.pid == g->id)
			on_report(g, report);
	}
	while (read(g->guard_fd, &report, sizeof(report)) == sizeof(report))
		on_report(g, report);
	/* The command itself may have moved to another group. */
	if (g->guard && g->status == PROCESS_GROUP_RUNNING)
		return true;
	if (!g->is_empty)
		g->is_empty = kill(-g->id, 0) && errno == ESRCH;
	return !g->is_empty;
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
		const bool is_running =
		    !err && g->status == PROCESS_GROUP_RUNNING;

		process_group_resume(g);
		if (is_running && limit_ms && now_ms - start_ms >= limit_ms) {
			err = TALLY_ETIMEDOUT;
		} else if (is_running && interrupted && interrupted(arg)) {
			err = TALLY_EINTR;
		} else if (!err && !g->status && may_start_daemon) {
			break;
		} else if (!is_running && !killed_ms) {
			(void)kill(-g->id, SIGKILL);
			killed_ms = now_ms;
		} else if (!is_running && now_ms - killed_ms > RUN_KILL_MS) {
			break; /* it waits for a frozen file system */
		} else {
			(void)sigtimedwait(child, NULL, &pause);
		}
	}
	process_group_release(g);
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
