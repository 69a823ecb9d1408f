// SPDX-License-Identifier: Apache-2.0
/* Finds the mounts of a cluster, and passes their barriers. */
#include <config.h>

#include "client/mount_sync.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/statvfs.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "base/backoff.h"
#include "base/file.h"
#include "base/mem.h"
#include "client/settings.h"

enum {
	MOUNT_SYNC_POLL_MS = 50,
	MOUNT_SYNC_RETRY_MAX_MS = 1000,
	MOUNT_SYNC_IDENTIFY_MS = 1000, /* for each attempt to learn a cluster */
	MOUNT_SYNC_CONNECT_MS =
	    50, /* to retry a source that is not listening */
};

/* --- queries */

static void query_attribute(
    const char *path, const char *name, struct mount_reply *out)
{
	struct statvfs st;

	/* FUSE protects us from another user's private mount in most calls, but
	 * not in getxattr(2). For such a mount, statvfs(3) reports zeros. */
	if (statvfs(path, &st) == 0 && st.f_namemax == 0)
		out->error = EACCES;
	else if (getxattr(path, name, out->text, sizeof(out->text) - 1) < 0)
		out->error = errno;
}

static void query_barrier(
    const char *path, const char *name, struct mount_reply *out)
{
	char *inside = tally_format("%s/.", path);

	if (faccessat(AT_FDCWD, inside, F_OK, AT_EACCESS) && errno == EACCES)
		out->error = EACCES;
	else
		query_attribute(path, name, out);
	free(inside);
}

/* No API key is sent, since another user may have chosen the source. */
static void query_source(
    const char *source, const char *ca_file, struct mount_reply *out)
{
	const struct tally_request request = {.method = "GET",
	    .target = "/livez",
	    .is_read = true,
	    .deadline_ms = MOUNT_SYNC_IDENTIFY_MS,
	    .connect_ms = MOUNT_SYNC_CONNECT_MS};
	struct tally_response response = {0};
	struct tally_opts opts = {
	    .source = source, .tenant = "default", .ca_file = ca_file};
	struct tally_settings settings;
	struct tally *t = nullptr;

	if (tally_settings_init(
		&settings, &opts, TALLY_SETTINGS_NO_KEY, nullptr))
		return;
	opts.ca_file = settings.ca_file;
	if (!tally_open(&opts, &t, &response.error) &&
	    !tally_do(t, &request, &response))
		tally_cluster_id(t, out->text);
	tally_response_fini(&response);
	tally_close(t);
	tally_settings_fini(&settings);
}

static struct mount_reply run_on(const struct mount_sync *s,
    const struct mount_entry *e, mount_query_fn *fn, const char *name,
    tally_msec timeout_ms)
{
	const struct mount_query q = {
	    .fn = fn, .subject = e->path, .detail = name, .server = e->device};

	return s->run(s, &q, timeout_ms);
}

struct mount_reply mount_sync_read(
    const struct mount_sync *s, const struct mount_entry *e, const char *name)
{
	return run_on(s, e, query_attribute, name, s->timeout_ms);
}

static struct mount_reply read_cluster(
    const struct mount_sync *s, const struct mount_entry *e)
{
	return run_on(
	    s, e, query_attribute, TALLY_MOUNT_CLUSTER, MOUNT_SYNC_IDENTIFY_MS);
}

int mount_sync_wait(const struct mount_sync *s, int fd, tally_msec until_ms)
{
	struct pollfd ready = {.fd = fd, .events = POLLIN};

	while (poll(&ready, 1, MOUNT_SYNC_POLL_MS) <= 0) {
		if (tally_clock_mono_ms() >= until_ms)
			return ETIMEDOUT;
		if (s->interrupted(s->arg))
			return EINTR;
	}
	return 0;
}

/* --- lists of strings */

static void strings_add(struct tally_buf *list, const char *text)
{
	tally_buf_put(list, text, strlen(text) + 1);
	tally_assert(!list->err);
}

/* Return the string at *offset and advance that; nullptr at the end. */
static const char *strings_next(const struct tally_buf *list, size_t *offset)
{
	const char *text;

	if (*offset == list->len)
		return nullptr;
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

bool mount_sync_next(
    const struct mount_sync *s, size_t *offset, struct mount_entry *out)
{
	*out = (struct mount_entry){.device = strings_next(&s->synced, offset)};
	out->path = strings_next(&s->synced, offset);
	return out->path;
}

/* --- the barrier */

static bool has_died(int error)
{
	return error == ENOTCONN || error == ECONNABORTED;
}

bool mount_sync_is_unusable(int error)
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

bool mount_sync_is_in_doubt(int error)
{
	return has_died(error) || (error && !mount_sync_is_unusable(error));
}

/* Find the cluster of a mount; the text is empty if it remains unknown. One
 * that is hung, or has not connected yet, is judged by its source. */
static struct mount_reply identify(
    const struct mount_sync *s, const struct mount_entry *e)
{
	const struct mount_query source = {.fn = query_source,
	    .subject = e->source,
	    .detail = s->ca_file,
	    .server = e->source};
	struct mount_reply result = read_cluster(s, e);

	if (*result.text || mount_sync_is_unusable(result.error))
		return result;
	result = s->run(s, &source, MOUNT_SYNC_IDENTIFY_MS);
	if (*result.text)
		return result;
	/* It may only have been slow. */
	return read_cluster(s, e);
}

/* Returns an errno value. A mount fails promptly until it has noticed the end
 * of an outage, so this tries again. */
static int pass_barrier(const struct mount_sync *s, const struct mount_entry *e)
{
	const tally_msec until_ms = tally_clock_mono_ms() + s->timeout_ms;
	struct tally_backoff backoff = {
	    .first_ms = MOUNT_SYNC_POLL_MS, .max_ms = MOUNT_SYNC_RETRY_MAX_MS};

	for (;;) {
		const tally_msec left_ms = until_ms - tally_clock_mono_ms();
		const int error =
		    run_on(s, e, query_barrier, TALLY_MOUNT_BARRIER, left_ms)
			.error;
		tally_msec retry_ms;

		if (error != EAGAIN || left_ms <= 0 || s->interrupted(s->arg))
			return error;
		retry_ms = tally_clock_mono_ms() +
			   tally_backoff_next(&backoff, tally_clock_mono_ns());
		if (mount_sync_wait(s, -1, MIN(retry_ms, until_ms)) == EINTR)
			return EINTR;
	}
}

static int fail_barrier(const struct mount_sync *s, const char *path, int error,
    struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_EAGAIN,
	    "%s, because the mount %s cannot catch up with the cluster (%s); "
	    "check it and its node, or unmount it",
	    s->refusal, path, strerror(error));
}

static int warn_of_stale_data(
    const struct mount_sync *s, const char *path, const char *reason)
{
	if (s->warn)
		s->warn(path, reason);
	return 0;
}

static bool is_foreign(const struct mount_reply *id, const char *cluster)
{
	return *id->text && strcmp(id->text, cluster) != 0;
}

/* Returns TALLY_ENOTFOUND if the mount cannot be used by this path. */
static int sync_mount(struct mount_sync *s, const struct mount_entry *e,
    const char *cluster, struct tally_errmsg *msg)
{
	struct mount_reply id = identify(s, e);
	int error = id.error;

	if (is_foreign(&id, cluster))
		return 0;
	/* One that has never connected may yet turn out to be ours. */
	if (!error)
		error = pass_barrier(s, e);
	if (!error && !*id.text)
		id = read_cluster(s, e);
	if (is_foreign(&id, cluster))
		return 0;
	if (s->interrupted(s->arg))
		return TALLY_EINTR;
	if (mount_sync_is_unusable(error))
		return TALLY_ENOTFOUND;
	/* A query that could not start says nothing about the mount. */
	if (error && error != ENOMEM && !*id.text)
		return warn_of_stale_data(s, e->path,
		    "neither it nor its source says which cluster it belongs to");
	if (error)
		return fail_barrier(s, e->path, error, msg);
	strings_add(&s->synced, e->device);
	strings_add(&s->synced, e->path);
	return 0;
}

/* Read the whole table at once, since it may change during a wait. The caller
 * frees *out, which remains nullptr if there is no table. */
static int read_table(
    const struct mount_sync *s, char **out, struct tally_errmsg *msg)
{
	FILE *table = fopen(MOUNT_TABLE_PATH, "re");
	size_t size = 0;
	int err = 0;

	/* A chroot has no /proc, and a sandbox may deny access to it. */
	if (!table && (errno == ENOENT || errno == EACCES))
		return warn_of_stale_data(
		    s, "a mount", "without /proc, none can be found");
	if (!table)
		return tally_fail_errno(
		    msg, "find the mounts in", MOUNT_TABLE_PATH);
	if (getdelim(out, &size, '\0', table) < 0 || ferror(table)) {
		if (!feof(table))
			err = tally_fail_errno(
			    msg, "find the mounts in", MOUNT_TABLE_PATH);
		free(*out);
		*out = nullptr;
	}
	(void)fclose(table);
	return err;
}

int mount_sync_all(
    struct mount_sync *s, const char *cluster, struct tally_errmsg *msg)
{
	struct tally_buf devices = tally_buf(SIZE_MAX);
	char *table = nullptr;
	int err = read_table(s, &table, msg);
	char *rest = table;

	tally_buf_reset(&s->synced);
	while (!err && rest) {
		struct mount_entry e;

		if (!mount_table_parse(strsep(&rest, "\n"), &e) ||
		    strings_have(&devices, e.device))
			continue;
		err = sync_mount(s, &e, cluster, msg);
		if (err == TALLY_ENOTFOUND)
			err = 0;
		else
			strings_add(&devices, e.device);
	}
	tally_buf_fini(&devices);
	free(table);
	return err;
}

int mount_sync_again(const struct mount_sync *s, struct tally_errmsg *msg)
{
	struct mount_entry e;

	for (size_t offset = 0; mount_sync_next(s, &offset, &e);) {
		const int error = pass_barrier(s, &e);

		if (error && !mount_sync_is_unusable(error))
			return fail_barrier(s, e.path, error, msg);
	}
	return 0;
}

int mount_sync_closes(const struct mount_sync *s, struct tally_errmsg *msg)
{
	struct mount_entry e;
	int err = 0;

	for (size_t offset = 0; mount_sync_next(s, &offset, &e);) {
		/* A mount handles any request only after earlier closes, and
		 * this one costs no round trip to the cluster. */
		const int error =
		    mount_sync_read(s, &e, TALLY_MOUNT_CLUSTER).error;

		if (mount_sync_is_in_doubt(error))
			err = tally_fail(msg, TALLY_EUNKNOWN,
			    "the mount %s may not have stored the last changes under the lock: %s",
			    e.path, strerror(error));
	}
	return err;
}
