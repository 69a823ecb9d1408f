/* SPDX-License-Identifier: Apache-2.0
 *
 * The barrier that follows every way of taking a lock: a granted flock(2) or
 * fcntl(2) lock, and the exclusive creation of a name. For other locks, it can
 * be requested explicitly. After it, no cache of the mount or the kernel serves
 * a state older than the lock:
 *
 * - Each namespace's change feed is applied up to the lock's revision before
 *   its cache is used again, or else everything cached of it is dropped.
 * - The kernel uses no name that has changed (kernel_name.h).
 * - An open file checks its version when it finds that fs->grants has changed.
 *   The kernel must request its attributes again, and drops its pages if they
 *   differ (kernel_attr.h).
 *
 * An open is a barrier too, but leaves other descriptors alone, like a command
 * in ctl/ and a line from watch/ (fuse/ops_barrier.c).
 *
 * A mount that reaches no quorum *owes* the barrier of `tally lock` instead. It
 * drops its caches, which only linearizable reads can fill again. Whatever it
 * serves until it has passed a barrier is therefore newer than the lock, even
 * if its node returns with an old state.
 *
 * A close that stores a truncation is a barrier too. The kernel reports the
 * last close only with RELEASE, for which close(2) does not wait. It does queue
 * that request before any later one, so those wait until the handle is freed.
 *
 * All functions are thread-safe.
 */
#ifndef TALLY_FS_CORE_BARRIER_H
#define TALLY_FS_CORE_BARRIER_H

#include "fs/core/handle.h"

struct barrier *barrier_new(void);
void barrier_free(struct barrier *b);

/* Register a handle that has been opened, or is being freed. */
void barrier_add(struct barrier *b, struct handle *h);
void barrier_remove(struct barrier *b, struct handle *h);

/* A view of an open file. */
struct barrier_file {
	struct inode *inode; /* referenced; NULL ends the array */
	unsigned view;
};

/* Is called with the lock of h's inode. */
typedef bool barrier_select_fn(const struct handle *h, const void *arg);
/* Return the files of the selected handles. The last opened is first. The
 * caller releases each inode, and frees the array. */
struct barrier_file *barrier_select_files(
    struct fs *fs, barrier_select_fn *is_selected, const void *arg);
/* The same for the files that a lock of this user may protect: those that it or
 * root has opened, unless the descriptor is using replaced content. */
struct barrier_file *barrier_list_files(struct fs *fs, uint32_t uid);
#define BARRIER_ANY_USER UINT32_MAX

/* Record that RELEASE has arrived for h, before the next request is read. */
void barrier_begin_close(struct barrier *b, struct handle *h);
/* Wait for the truncations that were closed so far,
 * or until c is interrupted. */
void barrier_wait_for_closes(struct barrier *b, const struct caller *c);

/* Make later lookups and opens observe every change up to a revision that this
 * mount has seen. space is in use. Waits for each feed for up to a second. */
void barrier_reach(struct fs *fs, const struct caller *c,
    enum inode_space space, uint64_t revision);
/* The same for open files too. space is that of the lock. */
void barrier_pass(struct fs *fs, const struct caller *c, enum inode_space space,
    uint64_t revision);
/* The same for every change that the cluster has acknowledged to any client.
 * Returns TALLY_EAGAIN without a quorum, or another error of remote.h. */
int barrier_sync(struct fs *fs, struct caller *c) TALLY_MUST_CHECK;
/* The same, but if there is no quorum, or a barrier is owed already, owe this
 * one and return 0 without waiting out the outage. */
int barrier_sync_or_owe(
    struct fs *fs, struct caller *c, bool *out_is_owed) TALLY_MUST_CHECK;

#endif
