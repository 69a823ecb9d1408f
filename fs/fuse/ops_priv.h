/* SPDX-License-Identifier: Apache-2.0
 *
 * What the two halves of the request table share.
 */
#ifndef TALLY_FS_FUSE_OPS_PRIV_H
#define TALLY_FS_FUSE_OPS_PRIV_H

#include "fs/util/caller.h"
#include "fs/core/fs.h"
#include "fs/core/handle.h"
#include "fs/core/inode.h"
#include "fs/fuse/ops.h"

/* One request. */
struct ops_call {
	fuse_req_t req;
	struct fs *fs;
	struct caller c;
	fuse_ino_t ids[2];     /* what it is about, 0 = an open file */
	enum estale_what what; /* for a second ESTALE */
};

void ops_begin(struct ops_call *o, fuse_req_t req);
/* The same for a request on an open file. */
void ops_begin_file(struct ops_call *o, fuse_req_t req, const struct handle *h);
/* Reply a failure. what is for ctl/last_error: what was wanted of name (may be
 * NULL); NULL = worth a note only when the daemon is in trouble. */
void ops_fail(struct ops_call *o, const char *what, const char *name, int err);
/* Reply success or a failure without anything else. */
void ops_done(struct ops_call *o, const char *what, const char *name, int err);
/* The inode of a request with a reference; TALLY_ESTALE if it is not ours. */
int ops_inode(
    struct ops_call *o, fuse_ino_t id, struct inode **out) TALLY_MUST_CHECK;
/* Does its caller come by a name that dir had before others moved it? */
bool ops_is_by_old_name(struct ops_call *o, struct inode *dir);
int ops_stat(
    struct ops_call *o, struct inode *n, struct stat *out) TALLY_MUST_CHECK;
/* Attributes of n for an entry reply, which counts as a lookup. */
int ops_entry(struct ops_call *o, struct inode *n,
    struct fuse_entry_param *out) TALLY_MUST_CHECK;
/* For how many seconds the kernel may keep what it is told now. Not for answers
 * to a change of what it knows: these it takes even if it was told of a newer
 * one since. */
double ops_keep(const struct ops_call *o);
struct handle *ops_handle(const struct fuse_file_info *fi);
/* Why a descriptor is of no use any more; 0: it is good. */
int ops_check(struct ops_call *o, const struct handle *h) TALLY_MUST_CHECK;
/* The kernel is to ask for the attributes of id again. Safe in a request, as it
 * is not about names or pages. */
void ops_doubt_attr(uint64_t id);

/* ops_lock.c */
void ops_flock(
    fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi, int op);
void ops_setlk(fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi,
    struct flock *lock, int sleep);
void ops_getlk(fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi,
    struct flock *lock);
/* On FLUSH, release owner's fcntl locks on h's file. Returns the error of the
 * commit that precedes the unlock. */
int ops_lock_flush(struct ops_call *o, struct handle *h, uint64_t owner);
/* On RELEASE, before h is freed: commit, then release h's locks. */
void ops_lock_release(struct ops_call *o, struct handle *h);

/* ops_watch.c */
void ops_read_watch(struct ops_call *o, struct watch *w, size_t size);
void ops_poll(fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi,
    struct fuse_pollhandle *ph);

/* ops_name.c */
void ops_lookup(fuse_req_t req, fuse_ino_t parent, const char *name);
void ops_forget(fuse_req_t req, fuse_ino_t id, uint64_t count);
void ops_forget_multi(
    fuse_req_t req, size_t count, struct fuse_forget_data *forgets);
void ops_getattr(fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi);
void ops_setattr(fuse_req_t req, fuse_ino_t id, struct stat *st, int set,
    struct fuse_file_info *fi);
void ops_readlink(fuse_req_t req, fuse_ino_t id);
void ops_mknod(fuse_req_t req, fuse_ino_t parent, const char *name, mode_t mode,
    dev_t rdev);
void ops_mkdir(
    fuse_req_t req, fuse_ino_t parent, const char *name, mode_t mode);
void ops_symlink(
    fuse_req_t req, const char *target, fuse_ino_t parent, const char *name);
void ops_unlink(fuse_req_t req, fuse_ino_t parent, const char *name);
void ops_rmdir(fuse_req_t req, fuse_ino_t parent, const char *name);
void ops_rename(fuse_req_t req, fuse_ino_t parent, const char *name,
    fuse_ino_t newparent, const char *newname, unsigned flags);
void ops_link(
    fuse_req_t req, fuse_ino_t id, fuse_ino_t newparent, const char *newname);
void ops_getxattr(fuse_req_t req, fuse_ino_t id, const char *name, size_t size);
void ops_listxattr(fuse_req_t req, fuse_ino_t id, size_t size);
void ops_setxattr(fuse_req_t req, fuse_ino_t id, const char *name,
    const char *value, size_t size, int flags);
void ops_removexattr(fuse_req_t req, fuse_ino_t id, const char *name);

#endif
