// SPDX-License-Identifier: Apache-2.0
/* A call that a hung FUSE server has received cannot be ended, even by SIGKILL,
 * and would keep this process from exiting. Each query is therefore made by a
 * child process, which can be left behind. */
#include <config.h>

#include "cli/entry/mounts.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/prctl.h>
#include <sys/statvfs.h>
#include <sys/wait.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "base/backoff.h"
#include "base/file.h"
#include "base/libc.h"
#include "base/mem.h"
#include "base/process_group.h"
#include "client/mount_table.h"
#include "client/settings.h"

enum {
	MOUNTS_POLL_MS = 50,
	MOUNTS_RETRY_MAX_MS = 1000,
	MOUNTS_IDENTIFY_MS = 1000, /* for each attempt to learn a cluster */
	MOUNTS_CONNECT_MS = 50,    /* to retry a source that is not listening */
	MOUNTS_RESULT_FD = STDERR_FILENO + 1,
};

/* --- queries */

struct query_result {
	int error; /* an errno value */
	char text[TALLY_CLUSTER_ID_MAX];
};

typedef void query_fn(
    const struct mounts *m, const char *subject, struct query_result *out);

static void query_attribute(
    const char *path, const char *name, struct query_result *out)
{
	struct statvfs st;

	/* FUSE protects us from another user's private mount in most calls, but
	 * not in getxattr(2). For such a mount, statvfs(3) reports zeros. */
	if (statvfs(path, &st) == 0 && st.f_namemax == 0)
		out->error = EACCES;
	else if (getxattr(path, name, out->text, sizeof(out->text) - 1) < 0)
		out->error = errno;
}

static void query_cluster(
    const struct mounts *m, const char *path, struct query_result *out)
{
	(void)m;
	query_attribute(path, TALLY_MOUNT_CLUSTER, out);
}

static void query_barrier(
    const struct mounts *m, const char *path, struct query_result *out)
{
	char *inside = tally_format("%s/.", path);

	(void)m;
	if (access(inside, F_OK) && errno == EACCES)
		out->error = EACCES;
	else
		query_attribute(path, TALLY_MOUNT_BARRIER, out);
	free(inside);
}

/* The shell has opened standard input before the wait for the lock. If that is
 * a file of the cluster, have it show its present content. */
static void query_input(
    const struct mounts *m, const char *cluster, struct query_result *out)
{
	const int fd = STDIN_FILENO;

	(void)m;
	if (fgetxattr(
		fd, TALLY_MOUNT_CLUSTER, out->text, sizeof(out->text) - 1) < 0)
		return;
	if (strcmp(out->text, cluster) == 0 && fsync(fd))
		out->error = errno;
}

/* No API key is sent, since another user may have chosen the source. */
static void query_source(
    const struct mounts *m, const char *source, struct query_result *out)
{
	const struct tally_request request = {.method = "GET",
	    .target = "/livez",
	    .is_read = true,
	    .connect_ms = MOUNTS_CONNECT_MS};
	struct tally_response response = {0};
	struct tally_opts opts = {.source = source, .tenant = "default"};
	struct tally_settings settings;
	struct tally *t = NULL;

	(void)m;
	if (tally_settings_init(&settings, &opts, TALLY_SETTINGS_NO_KEY, NULL))
		return;
	opts.ca_file = settings.ca_file;
	if (!tally_open(&opts, &t, &response.error) &&
	    !tally_do(t, &request, &response))
		tally_cluster_id(t, out->text);
	tally_response_fini(&response);
	tally_close(t);
	tally_settings_fini(&settings);
}

[[noreturn]] static void query_main(
    const struct mounts *m, query_fn *fn, const char *subject, int fd)
{
	struct query_result result = {0};

	(void)prctl(PR_SET_PDEATHSIG, SIGKILL);
	process_group_exempt();
	/* A reader of the output of tally must not wait for this process. */
	(void)dup2(fd, MOUNTS_RESULT_FD);
	closefrom(MOUNTS_RESULT_FD + 1);
	(void)close(STDOUT_FILENO);
	(void)close(STDERR_FILENO);
	fn(m, subject, &result);
	if (write(MOUNTS_RESULT_FD, &result, sizeof(result)) < 0)
		_exit(1);
	_exit(0);
}

/* Returns 0 once fd is readable, or else EINTR or ETIMEDOUT. fd may be -1. */
static int query_wait(const struct mounts *m, int fd, tally_msec until_ms)
{
	struct pollfd ready = {.fd = fd, .events = POLLIN};

	while (poll(&ready, 1, MOUNTS_POLL_MS) <= 0) {
		if (tally_clock_mono_ms() >= until_ms)
			return ETIMEDOUT;
		if (m->interrupted(m->arg))
			return EINTR;
	}
	return 0;
}

static struct query_result query_run(const struct mounts *m, query_fn *fn,
    const char *subject, tally_msec timeout_ms)
{
	struct query_result result = {0};
	int fds[2];
	pid_t pid;

	if (pipe2(fds, O_CLOEXEC))
		return (struct query_result){.error = errno};
	pid = fork();
	if (pid == 0)
		query_main(m, fn, subject, fds[1]);
	if (pid < 0)
		result.error = errno;
	(void)close(fds[1]);
	if (!result.error)
		result.error =
		    query_wait(m, fds[0], tally_clock_mono_ms() + timeout_ms);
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

/* --- lists of strings */

static void strings_add(struct tally_buf *list, const char *text)
{
	tally_buf_put(list, text, strlen(text) + 1);
	tally_assert(!list->err);
}

/* Return the string at *offset and advance that, or return NULL at the end. */
static const char *strings_next(const struct tally_buf *list, size_t *offset)
{
	const char *text;

	if (*offset == list->len)
		return NULL;
	text = (const char *)list->p + *offset;
	*offset += strlen(text) + 1;
	return text;
}

static bool strings_have(const struct tally_buf *list, const char *wanted)
{
	size_t offset = 0;

	for (const char *text; (text = strings_next(list, &offset));)
		if (strcmp(text, wanted) == 0)
			return true;
	return false;
}

/* --- the barrier */

static bool has_died(int error)
{
	return error == ENOTCONN || error == ECONNABORTED;
}

/* Whether the command could not read through this mount point either. */
static bool is_unusable(int error)
{
	switch (error) {
	case EACCES: /* it is another user's, or its key is revoked */
	case ENXIO:  /* its tenant has been deleted */
	case ENOENT: /* it is unmounted, or hidden by another mount */
	case ENOTDIR:
	case ENAMETOOLONG:
	case EOPNOTSUPP:
		return true;
	default:
		return has_died(error);
	}
}

/* Find the cluster of a mount; the text is empty if it remains unknown. One
 * that is hung, or has not connected yet, is judged by its source. */
static struct query_result identify(
    const struct mounts *m, const struct mount_entry *e)
{
	struct query_result result =
	    query_run(m, query_cluster, e->path, MOUNTS_IDENTIFY_MS);

	if (*result.text || is_unusable(result.error))
		return result;
	result = query_run(m, query_source, e->source, MOUNTS_IDENTIFY_MS);
	if (*result.text)
		return result;
	/* It may only have been slow. */
	return query_run(m, query_cluster, e->path, MOUNTS_IDENTIFY_MS);
}

/* Returns an errno value. A mount fails promptly until it has noticed the end
 * of an outage, so this tries again. */
static int pass_barrier(const struct mounts *m, const char *path)
{
	const tally_msec until_ms = tally_clock_mono_ms() + m->timeout_ms;
	struct tally_backoff backoff = {
	    .first_ms = MOUNTS_POLL_MS, .max_ms = MOUNTS_RETRY_MAX_MS};

	for (;;) {
		const tally_msec left_ms = until_ms - tally_clock_mono_ms();
		const int error =
		    query_run(m, query_barrier, path, left_ms).error;
		tally_msec retry_ms;

		if (error != EAGAIN || left_ms <= 0 || m->interrupted(m->arg))
			return error;
		retry_ms = tally_clock_mono_ms() +
			   tally_backoff_next(&backoff, tally_clock_mono_ns());
		if (query_wait(m, -1, MIN(retry_ms, until_ms)) == EINTR)
			return EINTR;
	}
}

static int fail_barrier(const char *path, int error, struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_EAGAIN,
	    "the command was not started, because the mount %s cannot catch up with the cluster (%s); "
	    "check it and its node, or unmount it",
	    path, strerror(error));
}

static int warn_of_stale_data(const char *path, const char *reason)
{
	(void)fprintf(stderr, "tally: warning: %s may show outdated data: %s\n",
	    path, reason);
	return 0;
}

static bool is_foreign(const struct query_result *id, const char *cluster)
{
	return *id->text && strcmp(id->text, cluster) != 0;
}

/* Returns TALLY_ENOTFOUND if the mount cannot be used by this path. */
static int sync_mount(struct mounts *m, const struct mount_entry *e,
    const char *cluster, struct tally_errmsg *msg)
{
	struct query_result id = identify(m, e);
	int error = id.error;

	if (is_foreign(&id, cluster))
		return 0;
	/* One that has never connected may yet turn out to be ours. */
	if (!error)
		error = pass_barrier(m, e->path);
	if (!error && !*id.text)
		id = query_run(m, query_cluster, e->path, MOUNTS_IDENTIFY_MS);
	if (is_foreign(&id, cluster))
		return 0;
	if (m->interrupted(m->arg))
		return TALLY_EINTR;
	if (is_unusable(error))
		return TALLY_ENOTFOUND;
	if (error && !*id.text)
		return warn_of_stale_data(e->path,
		    "neither it nor its source says which cluster it belongs to");
	if (error)
		return fail_barrier(e->path, error, msg);
	strings_add(&m->paths, e->path);
	return 0;
}

static int sync_input(
    const struct mounts *m, const char *cluster, struct tally_errmsg *msg)
{
	int error;

	/* A file that is partly read, as by a loop, keeps its version. */
	if (!m->paths.len || lseek(STDIN_FILENO, 0, SEEK_CUR) != 0)
		return 0;
	error = query_run(m, query_input, cluster, m->timeout_ms).error;
	if (!error)
		return 0;
	return tally_fail(msg, TALLY_EAGAIN,
	    "the command was not started, because its standard input cannot catch up with the cluster: %s",
	    strerror(error));
}

int mounts_sync(struct mounts *m, const char *cluster, struct tally_errmsg *msg)
{
	static const char table_path[] = MOUNT_TABLE_PATH;
	FILE *table = fopen(table_path, "re");
	struct tally_buf devices = tally_buf(SIZE_MAX);
	char *line = NULL;
	size_t size = 0;
	int err = 0;

	if (!table && errno == ENOENT)
		return warn_of_stale_data(
		    "a mount", "without /proc, none can be found");
	if (!table)
		return tally_fail_errno(msg, "find the mounts in", table_path);
	tally_buf_reset(&m->paths);
	while (!err && getline(&line, &size, table) > 0) {
		struct mount_entry e;

		if (!mount_table_parse(line, &e) ||
		    strings_have(&devices, e.device))
			continue;
		err = sync_mount(m, &e, cluster, msg);
		if (err == TALLY_ENOTFOUND)
			err = 0;
		else
			strings_add(&devices, e.device);
	}
	if (!err && ferror(table))
		err = tally_fail_errno(msg, "find the mounts in", table_path);
	free(line);
	tally_buf_fini(&devices);
	(void)fclose(table);
	return err ? err : sync_input(m, cluster, msg);
}

int mounts_sync_again(
    const struct mounts *m, const char *cluster, struct tally_errmsg *msg)
{
	size_t offset = 0;

	for (const char *path; (path = strings_next(&m->paths, &offset));) {
		const int error = pass_barrier(m, path);

		if (error && !is_unusable(error))
			return fail_barrier(path, error, msg);
	}
	return sync_input(m, cluster, msg);
}

/* --- the job */

static void query_job(const struct mounts *m, const char *path,
    const char *prefix, struct query_result *out)
{
	char *name =
	    tally_format("%s%" PRIu64 ".%s", prefix, m->session, m->tenant);

	query_attribute(path, name, out);
	free(name);
}

static void query_begin(
    const struct mounts *m, const char *path, struct query_result *out)
{
	query_job(m, path, TALLY_MOUNT_JOB_BEGIN, out);
}

static bool on_never(void *arg)
{
	(void)arg;
	return false;
}

static void warn_if_unfenced(
    const struct query_result *result, const char *path, const char *reason)
{
	if (strcmp(result->text, TALLY_MOUNT_JOB_UNFENCED) == 0)
		(void)fprintf(stderr,
		    "tally: warning: writes through %s are not fenced: %s\n",
		    path, reason);
}

int mounts_begin_job(const struct mounts *m, struct tally_errmsg *msg)
{
	struct mounts own = *m;
	size_t offset = 0;

	own.interrupted = on_never;
	for (const char *path; (path = strings_next(&m->paths, &offset));) {
		const struct query_result result =
		    query_run(&own, query_begin, path, m->timeout_ms);

		warn_if_unfenced(&result, path,
		    "the command is outside that mount's PID namespace; use flock(1) on the mount instead");
		if (result.error && !is_unusable(result.error))
			return tally_fail(msg, TALLY_EAGAIN,
			    "the command was not started, because the mount %s cannot fence it (%s); "
			    "check it, or unmount it",
			    path, strerror(result.error));
	}
	return 0;
}

static void query_end(
    const struct mounts *m, const char *path, struct query_result *out)
{
	query_job(m, path, TALLY_MOUNT_JOB_END, out);
}

int mounts_end_job(const struct mounts *m, struct tally_errmsg *msg)
{
	size_t offset = 0;

	for (const char *path; (path = strings_next(&m->paths, &offset));) {
		/* A mount handles any request only after earlier closes. */
		const struct query_result result =
		    query_run(m, query_end, path, m->timeout_ms);
		const int error = result.error;
		int loss;

		warn_if_unfenced(&result, path,
		    "it has restarted during the command; see its log");
		if (error == EINTR)
			return TALLY_EINTR;
		if (sscanf(result.text, TALLY_MOUNT_JOB_LOST "%d", &loss) == 1)
			return tally_fail(msg, TALLY_EUNKNOWN,
			    "the mount %s could not store a change that the command made (%s); "
			    "see its ctl/last_error, and check the command's files",
			    path, strerror(loss));
		if (has_died(error) || (error && !is_unusable(error)))
			return tally_fail(msg, TALLY_EUNKNOWN,
			    "the mount %s may not have stored the command's last changes: %s",
			    path, strerror(error));
	}
	return 0;
}
