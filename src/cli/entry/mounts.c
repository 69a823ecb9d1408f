// SPDX-License-Identifier: Apache-2.0
/* A call that a hung FUSE server has received cannot be ended, even by SIGKILL,
 * and would keep this process from exiting. Each query is therefore made by a
 * child process, which can be left behind. */
#include <config.h>

#include "cli/entry/mounts.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "base/file.h"
#include "base/libc.h"
#include "base/mem.h"
#include "base/process_group.h"

enum { MOUNTS_RESULT_FD = STDERR_FILENO + 1 };

/* --- queries */

[[noreturn]] static void query_main(const struct mount_query *q, int fd)
{
	struct mount_reply result = {0};

	(void)prctl(PR_SET_PDEATHSIG, SIGKILL);
	process_group_exempt();
	/* A reader of the output of tally must not wait for this process. */
	(void)dup2(fd, MOUNTS_RESULT_FD);
	closefrom(MOUNTS_RESULT_FD + 1);
	(void)close(STDOUT_FILENO);
	(void)close(STDERR_FILENO);
	q->fn(q->subject, q->detail, &result);
	if (write(MOUNTS_RESULT_FD, &result, sizeof(result)) < 0)
		_exit(1);
	_exit(0);
}

static struct mount_reply query_run(const struct mount_sync *s,
    const struct mount_query *q, tally_msec timeout_ms)
{
	struct mount_reply result = {0};
	int fds[2];
	pid_t pid;

	if (pipe2(fds, O_CLOEXEC))
		return (struct mount_reply){.error = errno};
	pid = fork();
	if (pid == 0)
		query_main(q, fds[1]);
	if (pid < 0)
		result.error = errno;
	(void)close(fds[1]);
	if (!result.error)
		result.error = mount_sync_wait(
		    s, fds[0], tally_clock_mono_ms() + timeout_ms);
	if (!result.error) {
		if (read(fds[0], &result, sizeof(result)) != sizeof(result))
			result.error = EIO;
		(void)waitpid(pid, NULL, 0);
	} else if (pid > 0) {
		/* It must not remain in a job, which would keep its lock. */
		(void)setpgid(pid, pid);
		(void)kill(pid, SIGKILL);
	}
	(void)close(fds[0]);
	return result;
}

/* --- the barrier */

static void warn_of_stale_data(const char *path, const char *reason)
{
	(void)fprintf(stderr, "tally: warning: %s may show outdated data: %s\n",
	    path, reason);
}

void mounts_init(struct mounts *m, tally_msec timeout_ms,
    bool (*interrupted)(void *arg), void *arg)
{
	*m = (struct mounts){.sync = {.timeout_ms = timeout_ms,
				 .refusal = "the command was not started",
				 .run = query_run,
				 .interrupted = interrupted,
				 .arg = arg,
				 .warn = warn_of_stale_data,
				 .synced = tally_buf(SIZE_MAX)}};
}

void mounts_fini(struct mounts *m)
{
	tally_buf_fini(&m->sync.synced);
}

/* The shell has opened standard input before the wait for the lock. If that is
 * a file of the cluster, have it show its present content. */
static void query_input(const char *cluster,
    [[maybe_unused]] const char *detail, struct mount_reply *out)
{
	const int fd = STDIN_FILENO;

	if (fgetxattr(
		fd, TALLY_MOUNT_CLUSTER, out->text, sizeof(out->text) - 1) < 0)
		return;
	if (strcmp(out->text, cluster) == 0 && fsync(fd))
		out->error = errno;
}

static int sync_input(
    const struct mounts *m, const char *cluster, struct tally_errmsg *msg)
{
	const struct mount_query q = {.fn = query_input, .subject = cluster};
	int error;

	/* A file that is partly read, as by a loop, keeps its version. */
	if (!m->sync.synced.len || lseek(STDIN_FILENO, 0, SEEK_CUR) != 0)
		return 0;
	error = query_run(&m->sync, &q, m->sync.timeout_ms).error;
	if (!error)
		return 0;
	return tally_fail(msg, TALLY_EAGAIN,
	    "the command was not started, because its standard input cannot catch up with the cluster: %s",
	    strerror(error));
}

int mounts_sync(struct mounts *m, const char *cluster, struct tally_errmsg *msg)
{
	const int err = mount_sync_all(&m->sync, cluster, msg);

	return err ? err : sync_input(m, cluster, msg);
}

int mounts_sync_again(
    const struct mounts *m, const char *cluster, struct tally_errmsg *msg)
{
	const int err = mount_sync_again(&m->sync, msg);

	return err ? err : sync_input(m, cluster, msg);
}

/* --- the job */

static struct mount_reply query_job(
    const struct mounts *m, const struct mount_entry *e, const char *prefix)
{
	char *name =
	    tally_format("%s%" PRIu64 ".%s", prefix, m->session, m->tenant);
	const struct mount_reply reply = mount_sync_read(&m->sync, e, name);

	free(name);
	return reply;
}

static bool on_never(void *arg)
{
	(void)arg;
	return false;
}

static void warn_if_unfenced(
    const struct mount_reply *result, const char *path, const char *reason)
{
	if (strcmp(result->text, TALLY_MOUNT_JOB_UNFENCED) == 0)
		(void)fprintf(stderr,
		    "tally: warning: writes through %s are not fenced: %s\n",
		    path, reason);
}

int mounts_begin_job(const struct mounts *m, struct tally_errmsg *msg)
{
	struct mounts own = *m;
	struct mount_entry e;

	own.sync.interrupted = on_never;
	for (size_t offset = 0; mount_sync_next(&m->sync, &offset, &e);) {
		const struct mount_reply result =
		    query_job(&own, &e, TALLY_MOUNT_JOB_BEGIN);

		warn_if_unfenced(&result, e.path,
		    "the command is outside that mount's PID namespace; use flock(1) on the mount instead");
		if (result.error && !mount_sync_is_unusable(result.error))
			return tally_fail(msg, TALLY_EAGAIN,
			    "the command was not started, because the mount %s cannot fence it (%s); "
			    "check it, or unmount it",
			    e.path, strerror(result.error));
	}
	return 0;
}

int mounts_end_job(const struct mounts *m, struct tally_errmsg *msg)
{
	struct mount_entry e;

	for (size_t offset = 0; mount_sync_next(&m->sync, &offset, &e);) {
		/* A mount handles any request only after earlier closes. */
		const struct mount_reply result =
		    query_job(m, &e, TALLY_MOUNT_JOB_END);
		const int error = result.error;
		int loss;

		warn_if_unfenced(&result, e.path,
		    "it has restarted during the command; see its log");
		if (error == EINTR)
			return TALLY_EINTR;
		if (sscanf(result.text, TALLY_MOUNT_JOB_LOST "%d", &loss) == 1)
			return tally_fail(msg, TALLY_EUNKNOWN,
			    "the mount %s could not store a change that the command made (%s); "
			    "see its ctl/last_error, and check the command's files",
			    e.path, strerror(loss));
		if (mount_sync_is_in_doubt(error))
			return tally_fail(msg, TALLY_EUNKNOWN,
			    "the mount %s may not have stored the command's last changes: %s",
			    e.path, strerror(error));
	}
	return 0;
}
