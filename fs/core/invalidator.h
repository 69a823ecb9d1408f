/* SPDX-License-Identifier: Apache-2.0
 *
 * A thread that follows the change feed of one namespace. It updates the
 * invalidation map, detaches inodes that were renamed or removed, and recalls
 * attributes and names (kernel_name.h) from the kernel.
 *
 * attr_cache_is_absent() decides which missing names are cached. While the feed
 * is disconnected, nothing is.
 *
 * The kernel would retain a removed name that is never looked up again, and so
 * its inode here, until memory is short. Removed inodes are therefore pruned.
 *
 * A namespace that is not in use must not cost the daemon anything per write.
 * Only the feed of keys/, or of -o subdir, is opened before its first use. If
 * many changes arrive while it has no requests, it becomes dormant: it stops
 * caching and follows only removals and renames, which keep the names of its
 * inodes right. The next request waits until the full feed is open again.
 * Caching begins when a feed has caught up with the node.
 */
#ifndef TALLY_FS_CORE_INVALIDATOR_H
#define TALLY_FS_CORE_INVALIDATOR_H

#include "fs/core/fs.h"
#include "wire/api/event.h"

struct invalidator;
struct remote_at;

/* fs->cache[space] must exist. */
struct invalidator *invalidator_new(struct fs *fs, enum inode_space space);
/* Start the thread unless it runs, after the last fork. Accepts NULL. */
void invalidator_start(struct invalidator *f);
/* The same, but the first call waits for up to a second until
 * caching begins. */
void invalidator_open(struct invalidator *f);
/* After remote_stop(), join all threads before freeing any.
 * Both accept NULL. */
void invalidator_join(struct invalidator *f);
void invalidator_free(struct invalidator *f);

/* Print a warning if the daemon would refuse a feed.
 * For use before the fork. */
void invalidator_probe(struct remote *r, const struct remote_at *root);

/* The thread's steps: apply one event, and handle the end of the stream. The
 * error TALLY_ERANGE means that changes were missed. */
int invalidator_apply(
    struct invalidator *f, const struct tally_event *e) TALLY_MUST_CHECK;
void invalidator_disconnect(struct invalidator *f, int err);

/* Record a request in f's namespace, and complete a deferred barrier. If it is
 * dormant, wait for up to a second until it caches again. Accepts NULL. Any
 * thread that holds no lock. */
void invalidator_wake(struct invalidator *f);
/* Announce that the kernel is to cache attributes. Returns false if it must
 * not, because a barrier has been deferred. */
bool invalidator_may_lend(struct invalidator *f);
/* Return the monotonic time until which the feed counts as connected. */
tally_msec invalidator_lease_ms(const struct invalidator *f);

/* Return true if the node has just reported that the feed is complete, and all
 * that has arrived since has been applied. A node sends a change before it
 * acknowledges it, so the map then lacks only what is still in the network.
 * Does not block. Any thread. */
bool invalidator_is_current(struct invalidator *f);
/* Wait until the feed has been applied up to revision. Returns false if it is
 * too slow or disconnects, or if c is interrupted. Any thread. */
bool invalidator_wait(
    struct invalidator *f, const struct caller *c, uint64_t revision);
/* The same, but on failure drop what the mount and the kernel have cached of
 * the namespace instead. Accepts NULL. */
void invalidator_await(struct invalidator *f, uint64_t revision);
/* The same for all namespaces but one. Each wait can cost a request, so for an
 * idle namespace it is deferred until invalidator_wake(). The kernel then
 * caches none of its attributes, and so cannot use it without a request. */
void invalidator_await_others(
    struct fs *fs, enum inode_space except, uint64_t revision);
/* Apply all feeds up to the newest revision that the cluster has acknowledged,
 * and store that in c->seen. Takes one request, and returns its error. */
int invalidator_sync(struct fs *fs, struct caller *c) TALLY_MUST_CHECK;
/* Return true if each namespace that caches has been applied up to revision.
 * For UINT64_MAX, that means that none caches. */
bool invalidator_have_reached(struct fs *fs, uint64_t revision);

/* If libtally has detected a rollback of the store since the last call, drop
 * all caches, revisions and inode numbers. Any thread. */
void invalidator_check_history(struct fs *fs);

#endif
