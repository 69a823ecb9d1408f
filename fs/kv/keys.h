/* SPDX-License-Identifier: Apache-2.0
 *
 * Operations on entries: one call of the daemon each, and what this mount has
 * to know about its own writers. Reading and writing content is handle.h.
 */
#ifndef TALLY_FS_KV_KEYS_H
#define TALLY_FS_KV_KEYS_H

#include "fs/util/caller.h"
#include "fs/core/fs.h"
#include "fs/core/handle.h"
#include "fs/rpc/remote.h"

/* Is it keys itself, or below; or blobs or cache, which have entries, too? */
bool keys_has(const struct inode *n);
/* Which of these: for caller.space. */
const char *keys_space(const struct inode *n);

/* The number by which the daemon knows the directory of a new entry again; 0 of
 * those that are always there, or only while something is in them. */
uint64_t keys_dir_ino(struct fs *fs, const struct inode *dir);

/* *out: a reference. */
int keys_lookup(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, struct inode **out) TALLY_MUST_CHECK;
/* May this user, whose process it is, do that (of S_IRWXO) with an entry? */
bool keys_may(const struct fs *fs, const struct tally_attr *attr, uint32_t uid,
    int32_t pid, unsigned rights);
/* Others have moved n. */
void keys_doubt_name(struct inode *n);
/* Have they just now, so that the kernel may still know it by its old name?
 * TALLY_ESTALE is the answer then to who comes by a name: the next try of c is
 * good. */
bool keys_is_old_name(struct fs *fs, struct inode *n, const struct caller *c);
/* n is not where it was: find it where others have moved it. TALLY_ENOTFOUND:
 * it has been removed; TALLY_EIO: that cannot be told any more. */
int keys_follow(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* n was found by its name, but has lost it since: what was found. */
void keys_show_found(struct fs *fs, struct inode *n, struct stat *out);
/* c is told that n has this name, and will ask for its attributes next, unless
 * it may keep them (c->keep). */
void keys_found(struct inode *n, const struct caller *c);
int keys_stat(struct fs *fs, struct caller *c, struct inode *n,
    struct stat *out) TALLY_MUST_CHECK;
/* An entry of a listing: its inode, and what is known about it. NULL if this
 * mount knows better (it is being created here). */
struct inode *keys_enter(struct fs *fs, struct inode *dir, const char *name,
    const struct tally_attr *attr, const struct caller_seen *seen);
void keys_show(
    const struct fs *fs, const struct tally_attr *attr, struct stat *out);

struct keys_change {
	unsigned set; /* enum remote_set */
	uint32_t perm;
	uint32_t uid;
	uint32_t gid;
	int64_t mtime_ns;
	int64_t atime_ns;
	uint64_t size;
};
/* h: the handle that the caller names, or NULL. */
int keys_change(struct fs *fs, struct caller *c, struct inode *n,
    struct handle *h, const struct keys_change *change) TALLY_MUST_CHECK;

/* c changes what is in n, which takes its suid and sgid bits away: a program
 * with somebody's rights must not become another program. h may be NULL. */
int keys_drop_suid(struct fs *fs, struct caller *c, struct inode *n,
    struct handle *h) TALLY_MUST_CHECK;

/* flags: of open(2). *out_inode: a reference. */
int keys_create(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, uint32_t perm, int flags, struct inode **out_inode,
    struct handle **out) TALLY_MUST_CHECK;
int keys_mknod(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, uint32_t perm, struct inode **out) TALLY_MUST_CHECK;
int keys_mkdir(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, uint32_t perm, struct inode **out) TALLY_MUST_CHECK;
int keys_symlink(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, const char *target, struct inode **out) TALLY_MUST_CHECK;
int keys_unlink(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name) TALLY_MUST_CHECK;
int keys_rmdir(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name) TALLY_MUST_CHECK;

/* n is not at its name any more: is something else? */
bool keys_is_replaced(struct fs *fs, struct caller *c, struct inode *n);

/* c has the directory n open, or works in it. If others have moved that it is
 * found where it is now; if they have removed it, c->is_nowhere says so. */
void keys_find_dir(struct fs *fs, struct caller *c, struct inode *n);

struct keys_rename {
	struct inode *from_dir;
	const char *from;
	struct inode *to_dir;
	const char *to;
	unsigned flags; /* RENAME_NOREPLACE or RENAME_EXCHANGE, or none */
};
int keys_rename(struct fs *fs, struct caller *c,
    const struct keys_rename *r) TALLY_MUST_CHECK;
/* Both change places. */
int keys_exchange(struct fs *fs, struct caller *c,
    const struct keys_rename *r) TALLY_MUST_CHECK;
int keys_readlink(struct fs *fs, struct caller *c, struct inode *n,
    struct tally_buf *out) TALLY_MUST_CHECK;

/* name NULL: the names. */
int keys_getxattr(struct fs *fs, struct caller *c, struct inode *n,
    const char *name, struct tally_buf *out) TALLY_MUST_CHECK;
/* x->at is filled in. */
int keys_setxattr(struct fs *fs, struct caller *c, struct inode *n,
    struct remote_setxattr *x) TALLY_MUST_CHECK;

#endif
