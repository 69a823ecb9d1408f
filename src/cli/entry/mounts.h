/* SPDX-License-Identifier: Apache-2.0
 *
 * The mounts through which a command under `tally lock` may reach its data.
 * No function here hangs with a mount.
 */
#ifndef TALLY_CLI_ENTRY_MOUNTS_H
#define TALLY_CLI_ENTRY_MOUNTS_H

#include "client/mount_sync.h"
#include "wire/path.h"

struct mounts {
	struct mount_sync sync;
	/* Of the lock; the caller sets them before the job begins. */
	uint64_t session;
	char tenant[TALLY_TENANT_MAX + 1];
};

/* timeout_ms applies to each mount of the cluster. interrupted is called about
 * every 50 ms of a wait. Returning true ends it, with TALLY_EINTR. */
void mounts_init(struct mounts *m, tally_msec timeout_ms,
    bool (*interrupted)(void *arg), void *arg);
void mounts_fini(struct mounts *m);

/* Pass the barrier of each mount that this process can use and that belongs to
 * the cluster with this ID. Returns TALLY_EAGAIN if one fails. Prints a warning
 * for a mount whose cluster cannot be determined, or that has no barrier. */
int mounts_sync(struct mounts *m, const char *cluster,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* The same for those mounts alone, without a wait for any other. */
int mounts_sync_again(const struct mounts *m, const char *cluster,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Have those of the lock's tenant fence the caller's process group. This is for
 * a child process, so it does not call interrupted. Returns TALLY_EAGAIN if
 * one fails. Prints a warning for one that cannot see the group. */
int mounts_begin_job(
    const struct mounts *m, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Wait until the mounts have stored the job's changes, which close(2) does not
 * do for an emptied file. Returns TALLY_EUNKNOWN if any was discarded, or after
 * the timeout. Prints a warning for one that has restarted during the job. */
int mounts_end_job(
    const struct mounts *m, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
