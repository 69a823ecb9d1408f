/* SPDX-License-Identifier: Apache-2.0
 *
 * Operations common to all entries in keys/, cache/ and blobs/. Functions that
 * match a member of struct inode_ops are described there.
 */
#ifndef TALLY_FS_KV_ENTRY_H
#define TALLY_FS_KV_ENTRY_H

#include "fs/core/handle.h"

enum { ENTRY_COPY_MAX = 65536 /* bytes copied to keep a value cached */ };

/* Symbolic links, FIFOs, sockets and devices. */
extern const struct inode_ops entry_ops;

/* Return true if an open must find what any host has closed. The feed may be
 * too slow for that, so neither content nor a missing name comes from the
 * cache. */
static inline bool entry_is_close_to_open(
    const struct fs *fs, const struct inode *n)
{
	return n->space == SPACE_BLOBS && !fs->is_nocto;
}

/* Address n, or name in it, by inode number. Returns TALLY_ESTALE if n is known
 * to be removed, and TALLY_ENOTFOUND if it is not stored yet. */
int entry_address(struct fs *fs, struct inode *n, const char *name,
    struct remote_at *out) TALLY_MUST_CHECK;
/* Return TALLY_ESTALE if n was rebound after c's rights were checked. Call this
 * after entry_address(), or with the I/O lock held. */
int entry_check_binding(
    const struct caller *c, const struct inode *n) TALLY_MUST_CHECK;
/* Process the result of a request for n. If n was not found, detach it and
 * return TALLY_ESTALE; otherwise return err. */
int entry_check(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_at *at, int err) TALLY_MUST_CHECK;
/* Find or create the inode for an entry from the response "seen", completing
 * *where from attr. Returns a reference, or NULL as inode_enter() does. */
struct inode *entry_enter(struct fs *fs, struct inode_where *where,
    const struct tally_attr *attr, const struct caller_seen *seen);
/* Nothing is cached below an unverified name (attr_cache.h), and no lookup
 * verifies those above a working directory. Try to verify one of them. */
void entry_verify_path(
    struct fs *fs, const struct caller *c, struct inode *dir);
/* Record that this mount has changed n, with the result attr. */
void entry_changed(struct fs *fs, const struct caller *c, struct inode *n,
    const struct tally_attr *attr);
/* Keep n's cached content valid after a change that affected only attr. */
void entry_keep_content(
    struct fs *fs, struct inode *n, const struct tally_attr *attr);

/* Get n's current attributes, including batched changes. A removed entry has
 * nlink 0 while it is open, and gives TALLY_ESTALE otherwise. */
int entry_get_attr(struct fs *fs, struct caller *c, struct inode *n,
    struct tally_attr *out) TALLY_MUST_CHECK;
/* Request n's attributes unless the cache is valid, and set c->has_attr. A
 * failure is left to the next call on the file. */
void entry_revalidate(struct fs *fs, struct caller *c, struct inode *n);
/* Fill *out from attr. With may_cache, the kernel can cache it while valid. */
void entry_stat(struct fs *fs, struct inode *n, const struct tally_attr *attr,
    bool may_cache, struct inode_stat *out);
/* If n is superseded and c's GETATTR is for its readers, put the size and mtime
 * of the old content into *attr and return true. Otherwise c needs the present
 * ones.
 */
bool entry_get_kept(
    const struct caller *c, struct inode *n, struct tally_attr *attr);
/* Return a reference to the newest content of a generation, or of any with 0,
 * that the file's handles or the cache hold; or NULL. */
struct shared_buf *entry_newest_known(
    struct fs *fs, struct inode *n, uint64_t generation);
/* Return a reference to the content with which a stale inode can be opened, or
 * NULL if the kernel has to look the name up again. */
struct shared_buf *entry_fallback(struct fs *fs, struct inode *n);
/* Read the attributes and content of the newest version at an address. */
int entry_fetch(struct fs *fs, struct caller *c, const struct remote_at *at,
    struct shared_buf **out) TALLY_MUST_CHECK;
/* Get a reference to the stored content of n. "known" is an earlier version or
 * NULL, and is returned if it is still current. For a write, only the cluster
 * can confirm that. */
int entry_read(struct fs *fs, struct caller *c, struct inode *n,
    struct shared_buf *known, bool is_for_write,
    struct shared_buf **out) TALLY_MUST_CHECK;

/* Return true if c must not rely on the cached names that have led to n. */
bool entry_must_verify_path(
    const struct fs *fs, const struct caller *c, const struct inode *n);
/* Like entry_read(), but always ask, and return TALLY_ESTALE unless n still has
 * the path under which it is cached. head is as in struct remote_at. */
int entry_read_named(struct fs *fs, struct caller *c, struct inode *n,
    struct shared_buf *known, struct tally_buf *head,
    struct shared_buf **out) TALLY_MUST_CHECK;

/* The common start of opening a regular file. For writing, it verifies the name
 * with a quorum, so that nothing is written to a file that was
 * just replaced. */
int entry_open(
    struct fs *fs, struct caller *c, struct handle *h) TALLY_MUST_CHECK;

/* The common end, which attaches h. Returns TALLY_ESTALE if the inode has been
 * rebound or superseded meanwhile. */
int entry_finish_open(
    struct fs *fs, const struct caller *c, struct handle *h) TALLY_MUST_CHECK;

/* If another client has created the file that is pending here, continue with
 * that one, provided that its mode would have let the creator open it. Needs
 * the I/O lock. */
int entry_adopt(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;

/* Clear the set-ID bits before c changes n's content, unless c is root. The
 * daemon does this too, but only when the change is stored. */
int entry_drop_setid(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;

/* Programs such as tar create a file with O_EXCL and then set its times, owner
 * and mode. Such changes by the same user are batched until the first close.
 * entry_commit_batch needs the I/O lock. */
bool entry_has_batch(struct inode *n);
void entry_end_batching(struct inode *n);
int entry_commit_batch(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
void entry_discard_batch(struct fs *fs, struct inode *n);

int entry_getattr(
    struct fs *fs, struct caller *c, struct inode *n, struct inode_stat *out);
int entry_setattr(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_setattr *s);
int entry_getxattr(struct fs *fs, struct caller *c, struct inode *n,
    const char *name, struct tally_buf *out);
int entry_setxattr(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_setxattr *x);
int entry_rebind(struct fs *fs, struct caller *c, struct inode *n);

#endif
