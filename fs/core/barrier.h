/* SPDX-License-Identifier: Apache-2.0
 *
 * The barrier that follows every way of taking a lock: a granted flock(2) or
 * fcntl(2) lock, and the exclusive creation of a name. After it, no cache of
 * the mount or the kernel serves a state older than the lock:
 *
 * - keys/: the change feed has been applied up to the lock's revision, or else
 *   everything cached has been dropped.
 * - blobs/ and cache/ have no feed. Lookups always ask the daemon, and an open
 *   file asks when it finds that fs->grants has changed. The kernel is made to
 *   request the attributes of open blobs, and drops their pages if they differ.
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

/* Record that RELEASE has arrived for h, before the next request is read. */
void barrier_begin_close(struct barrier *b, struct handle *h);
/* Wait for the truncations that were closed so far, or until c is interrupted.
 */
void barrier_wait_for_closes(struct barrier *b, const struct caller *c);

/* Make later reads observe every change up to a revision that this mount has
 * seen. Waits for the change feed for up to a second. */
void barrier_pass(struct fs *fs, uint64_t revision);

#endif
