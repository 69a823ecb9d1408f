/* SPDX-License-Identifier: Apache-2.0
 *
 * The names that the kernel caches.
 *
 * A reply may *lend* a name for less than a second, within the lease of the
 * change feed. If the name changes meanwhile, it is *recalled*. A barrier must
 * not be followed by an old name, and two things stand in the way.
 *
 * The kernel applies a reply only when the calling thread, its *borrower*, runs
 * again, and for a name that it knows, it holds no lock meanwhile. The reply
 * could therefore undo a recall. So a recall waits until the borrowers of its
 * name have sent another request, ended, slept or run for a while.
 *
 * A recall needs the directory's lock. The dropper takes that risk, and a
 * barrier waits for it, unless its own caller holds such a lock, as mkdir(2)
 * does. That barrier closes the directory's *gate* instead: it takes back the
 * attributes, which needs no lock. The kernel checks the mode before it uses
 * any name in a directory, so it sends a GETATTR, and that request waits.
 *
 * A second writer can reach a closed gate with the lock that the dropper needs.
 * A GETATTR that is stuck is therefore refused, and the kernel releases the
 * lock and starts the call again. That is not possible while the directory is
 * open, so such a call waits for the loan to run out.
 *
 *   HELD ---- no borrower is left ----> SENT ---- the dropper is done ----> end
 *
 * A recall also ends when the loan has run out. That is the only way before
 * Linux 6.5, where a recall would detach the mounts below the name. Only
 * directories are lent there, and only briefly.
 *
 * Invariants:
 *
 * 1. Nothing is lent in a directory while it has a recall, so each one ends.
 * 2. So that writers rarely meet a gate, nothing is lent in a directory that
 *    this mount is changing, and the mount's own changes close none.
 * 3. The lock of this module is taken after that of the inode table.
 *
 * All functions are thread-safe.
 */
#ifndef TALLY_FS_CORE_KERNEL_NAME_H
#define TALLY_FS_CORE_KERNEL_NAME_H

#include "fs/core/inode.h"

struct inode_rename;

/* fs->inodes must exist. */
struct kernel_names *kernel_names_new(struct fs *fs);
void kernel_names_free(struct kernel_names *k);
/* Begin to lend, after the last fork. can_expire says that the kernel supports
 * FUSE_EXPIRE_ONLY. */
void kernel_names_start(struct kernel_names *k, bool can_expire);
void kernel_names_stop(struct kernel_names *k);
/* In a restarted worker, recall whatever its predecessor may have lent. */
void kernel_names_restore(struct kernel_names *k);

/* --- loans; thread is the calling one, or 0 if it has no ID */

/* Record a loan, for a reply that gives n this name and lends its attributes
 * for attr_ms. is_listed says that it is a listing, which the kernel applies
 * with dir locked. Returns the milliseconds of the loan, which may be 0. */
unsigned kernel_name_lend(struct kernel_names *k, pid_t thread,
    struct inode *dir, const char *name, struct inode *n, unsigned attr_ms,
    bool is_listed);
/* Record that the reply to a request that may have lent names is sent. */
void kernel_name_replied(struct kernel_names *k, pid_t thread);
/* Record that a thread has sent another request. */
void kernel_name_applied(struct kernel_names *k, pid_t thread);

/* --- barriers; the inode table begins the recalls (inode_recall_name()) */

/* Return true if no recall is in progress. */
bool kernel_name_is_settled(struct kernel_names *k);
/* Keep later system calls from using the names that were recalled so far. */
void kernel_name_settle(struct kernel_names *k, const struct caller *c);
/* Return true if dir's gate is closed, so its attributes must not be lent. */
bool kernel_name_is_gated(struct kernel_names *k, const struct inode *dir);
/* Wait until it is open. With may_give_up, returns false if the request is to
 * be refused instead. */
bool kernel_name_pass_gate(
    struct kernel_names *k, const struct inode *dir, bool may_give_up);

/* --- this mount's own changes */

/* Make later system calls look up n's name, although it is still right. */
void kernel_name_expire(
    struct kernel_names *k, const struct caller *c, struct inode *n);
/* Record that a name in dir is about to change. */
void kernel_name_changing(struct kernel_names *k, const struct inode *dir);
/* Follow the kernel in a successful removal or rename, after the inode table
 * has. n is the inode that it takes for the renamed one, or nullptr. */
void kernel_name_removed(
    struct kernel_names *k, const struct inode *dir, const char *name);
void kernel_name_renamed(
    struct kernel_names *k, const struct inode_rename *r, struct inode *n);

#endif
