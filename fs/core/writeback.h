/* SPDX-License-Identifier: Apache-2.0
 *
 * Tracks the files that have deferred changes, namely buffered blob data and
 * batched attributes, and commits them when they are due.
 *
 * A commit is sent in the name of the last writer and under the lock session in
 * which the changes were made. If it fails, the changes are retained for
 * another attempt, unless that session has ended or the failure is the result
 * of close(2), fsync(2) or an unlock: what those report as lost is never
 * stored.
 *
 * A shell checks neither close(2) nor an unlock, so its lines and truncations
 * are *postponed* instead. The timer repeats them until they are stored, or
 * refused for a reason that will not pass.
 */
#ifndef TALLY_FS_CORE_WRITEBACK_H
#define TALLY_FS_CORE_WRITEBACK_H

#include "fs/core/handle.h"

enum {
	WRITEBACK_IDLE_MS = 5000, /* commit after this long without a change */
	WRITEBACK_AGE_MS = 28000, /* or this long after the first one */
};

struct writeback;

struct writeback *writeback_new(struct fs *fs);
/* Start the timer thread, after the last fork. */
void writeback_start(struct writeback *w);
/* Stop the thread and try to commit everything. */
void writeback_stop(struct writeback *w);
void writeback_free(struct writeback *w);

/* Commit n's deferred changes, if it has any, within delay_ms. The next change
 * restores the usual delay. Needs no lock. */
void writeback_hasten(
    struct fs *fs, const struct inode *n, tally_msec delay_ms);
/* Return true if a change that has failed with err may succeed later. */
bool writeback_is_transient(int err);

/* The following need n's I/O lock. */

/* Return true if n has deferred changes of another user, which c's must not
 * join. Users who share a descriptor, as in `sudo COMMAND >FILE`, produce one
 * version together, of which no part may be stored early. */
bool writeback_is_foreign(const struct caller *c, const struct inode *n);
/* Prepare for a deferred change by c, first committing any that were made under
 * another lock session. */
int writeback_add(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* Record that n has no deferred changes. */
void writeback_remove(struct fs *fs, struct inode *n);
/* Before n leaves its removed file, pass the changes to a sibling that is open,
 * or else discard them. */
void writeback_leave(struct fs *fs, struct inode *n);
int writeback_commit(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* Like writeback_commit(), but discard the changes if they cannot be stored. */
int writeback_settle(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* Record that n's deferred changes have outlasted a failure. */
void writeback_postpone(struct fs *fs, struct inode *n);
/* Like writeback_settle(), for a close or an unlock, which postpones unchecked
 * changes. */
int writeback_close(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* Have the job that made n's deferred changes, if any, report their loss. */
void writeback_fail_job(struct fs *fs, const struct inode *n, int err);
/* Drop n's deferred changes, and have its writable handles and that job report
 * err. */
void writeback_discard(struct fs *fs, struct inode *n, int err);

/* Take the I/O lock and commit n. */
int writeback_sync(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* Before an unlock through h, commit its file and the changes that a lock of
 * the user holder covers. Other changes than a shell's are discarded if they
 * cannot be stored now, because they must not overwrite those of the next
 * holder. Returns the first failure to store h's file or the changes of c's
 * user.
 *
 * The O_TRUNC of another value is stored only if it was made during the lock,
 * and in the locker's session (setsid(2)). Any other may be part of an
 * unrelated `command >key`, which must remain atomic. */
int writeback_sync_locked(struct fs *fs, struct caller *c,
    const struct handle *h, uint32_t holder) TALLY_MUST_CHECK;
/* The same for the changes that were made under the job in c->fence, including
 * every pending O_TRUNC. `tally lock` reports a failure, so none is postponed.
 * Returns the first error. */
int writeback_sync_job(struct fs *fs, struct caller *c) TALLY_MUST_CHECK;

/* Try to commit the changes that are overdue after a failure. */
void writeback_retry(struct fs *fs, struct caller *c);

/* Log and count a failure that no system call can return, and record it in
 * ctl/last_error. */
void writeback_report(
    struct fs *fs, const struct caller *c, const struct inode *n, int err);

/* Return true if n has buffered changes. Needs no lock. */
bool writeback_has_changes(struct fs *fs, const struct inode *n);

#endif
