/* SPDX-License-Identifier: Apache-2.0
 *
 * Brings the host's mounts up to date for the holder of a lock by name, in
 * `tally lock` and libtally. No function here hangs with a mount: each call on
 * one is a query, which runs in a thread or process that can be abandoned.
 * src/python/tallyfs/_mounts.py follows the same rules.
 */
#ifndef TALLY_CLIENT_MOUNT_SYNC_H
#define TALLY_CLIENT_MOUNT_SYNC_H

#include "base/clock.h"
#include "client/client.h"
#include "client/mount_table.h"

struct mount_reply {
	int error; /* an errno value */
	char text[TALLY_CLUSTER_ID_MAX];
};

typedef void mount_query_fn(
    const char *subject, const char *detail, struct mount_reply *out);

struct mount_query {
	mount_query_fn *fn;
	const char *subject, *detail;
	const char *server; /* identifies what the query may hang with */
};

struct mount_sync {
	tally_msec timeout_ms; /* for each mount of the cluster */
	const char *ca_file;   /* for the source of a hung mount, or nullptr */
	const char *refusal;   /* begins a message: "the lock was released" */
	/* Run a query. The error is ETIMEDOUT or EINTR if it is abandoned. */
	struct mount_reply (*run)(const struct mount_sync *s,
	    const struct mount_query *q, tally_msec timeout_ms);
	/* Called about every 50 ms of a wait. Returning true ends it. */
	bool (*interrupted)(void *arg);
	void *arg;
	/* Optional; called for a mount that is skipped but may be outdated. */
	void (*warn)(const char *path, const char *reason);
	/* For mount_sync_next. The caller initializes and finalizes it. */
	struct tally_buf synced;
};

/* Pass the barrier of each mount that this process can use and that belongs to
 * the cluster with this ID. Returns TALLY_EAGAIN if one fails, or
 * TALLY_EINTR. */
[[nodiscard]] int mount_sync_all(
    struct mount_sync *s, const char *cluster, struct tally_errmsg *msg);
/* The same for the mounts that it found, without a wait for any other. */
[[nodiscard]] int mount_sync_again(
    const struct mount_sync *s, struct tally_errmsg *msg);
/* Wait until those mounts have handled all earlier closes, which close(2) does
 * not do for an emptied file. Returns TALLY_EUNKNOWN if one has died, or the
 * wait for it has timed out or was interrupted. */
[[nodiscard]] int mount_sync_closes(
    const struct mount_sync *s, struct tally_errmsg *msg);

/* Get the device and path of the next of those mounts, or return false. *offset
 * begins at 0. */
bool mount_sync_next(
    const struct mount_sync *s, size_t *offset, struct mount_entry *out);
/* Read an extended attribute of a mount point, within s->timeout_ms. */
struct mount_reply mount_sync_read(
    const struct mount_sync *s, const struct mount_entry *e, const char *name);
/* Whether a job could not read through a mount with this error either. */
bool mount_sync_is_unusable(int error);
/* Whether this error at the end of a job leaves its last changes in doubt. */
bool mount_sync_is_in_doubt(int error);

/* Returns 0 once fd is readable, or else EINTR or ETIMEDOUT. fd may be -1. */
int mount_sync_wait(const struct mount_sync *s, int fd, tally_msec until_ms);
/* A value for s->run that starts no process. A client must have been opened. */
struct mount_reply mount_sync_run_in_thread(const struct mount_sync *s,
    const struct mount_query *q, tally_msec timeout_ms);

#endif
