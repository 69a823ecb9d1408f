/* SPDX-License-Identifier: Apache-2.0
 *
 * The process that makes the kernel drop a file's cached pages, or a name.
 *
 * That notification waits, uninterruptibly, for each READ of the file that is
 * in progress. A worker that sent it could not exit or dump core while one was
 * unanswered, and so could never be replaced by a worker that answers it.
 *
 * A drop cannot deadlock, because:
 *
 * 1. Only the dropper waits in the kernel, and no READ waits for the dropper.
 * 2. Workers wait for it without holding locks, for a limited time, and with at
 *    most half of their threads. They stop waiting when the mount ends.
 * 3. After a crash, the next worker answers the READ, or the kernel aborts it.
 * 4. If the supervisor is gone too, the dropper fails the READ itself.
 *
 * The same holds for a name, whose notification waits for any request that has
 * locked its directory. Names have a thread of their own, and so delay no drop.
 *
 * Only if all three processes are killed during such a wait does the READ
 * remain, until the service is started again or "umount -f" aborts it.
 */
#ifndef TALLY_FS_SUPERVISOR_DROPPER_H
#define TALLY_FS_SUPERVISOR_DROPPER_H

#include <stdint.h>

#include "base/clock.h"

struct caller;
struct fuse_session;

/* Observe on a trial mount that the kernel lets the dropper raise a size, which
 * FUSE does not promise. That mount is made in /tmp, or else on mountpoint.
 * Call before starting threads. Returns false after printing a message. */
bool dropper_check_kernel(const char *mountpoint);
/* Fork the dropper, before supervisor_serve(). A failure is logged. */
void dropper_start(struct fuse_session *se);

/* Queue a drop of all pages of node ID id. Unless size is 0, the kernel's size
 * is then raised to it. Does not block. Returns a ticket, or 0 if there is no
 * dropper. Any thread. */
uint64_t dropper_send(uint64_t id, uint64_t size);
/* The same for only the page at offset. */
uint64_t dropper_send_page(uint64_t id, uint64_t offset);
/* Wait for the drop with this ticket, which may be 0, within the limits above,
 * or until c, unless it is NULL, is interrupted.
 * Any thread, with no lock held. */
void dropper_wait(const struct caller *c, uint64_t ticket);

/* Queue the expiry of a name in the directory with this node ID. Does not
 * block. Returns a ticket, or 0 if the queue is full. One thread only. */
uint64_t dropper_send_name(uint64_t dir, const char *name);
/* Return true if that has been done; false for ticket 0. */
bool dropper_has_expired(uint64_t ticket);
/* Wait for that, for about timeout_ms at most. */
void dropper_wait_for_name(uint64_t ticket, tally_msec timeout_ms);

#endif
