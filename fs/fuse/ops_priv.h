/* SPDX-License-Identifier: Apache-2.0
 *
 * What the handlers in this directory share.
 */
#ifndef TALLY_FS_FUSE_OPS_PRIV_H
#define TALLY_FS_FUSE_OPS_PRIV_H

#include "fs/core/handle.h"
#include "fs/fuse/ops.h"

/* One request. */
struct ops_call {
	fuse_req_t req;
	struct fs *fs;
	struct caller c;
	struct inode *inodes[2]; /* referenced by ops_inode() */
	char *groups;
	tally_nsec began_ns;  /* monotonic */
	unsigned open_rights; /* R_OK, W_OK and X_OK, as an open needs them */
	bool is_change;       /* of attributes, which returns no data */
	uint64_t job_call;    /* from jobs_fence(), or 0 */
	bool is_reported;     /* ctl/last_error has the failure already */
};

/* Begin a request, once the truncations that were closed before are stored. */
void ops_begin(struct ops_call *o, fuse_req_t req);
/* Begin a request on an open file, and return its handle. */
struct handle *ops_begin_file(
    struct ops_call *o, fuse_req_t req, const struct fuse_file_info *fi);
/* Act for the opener of h, in a request that carries no credentials. */
void ops_act_as_opener(struct ops_call *o, const struct handle *h);
/* After replying, release what ops_inode() and ops_load_groups() acquired. */
void ops_end(struct ops_call *o);
/* Reply with err, which may be 0, and end the request. A failure is recorded in
 * ctl/last_error as "what name"; with what NULL, only if it is unusual. */
void ops_done(struct ops_call *o, const char *what, const char *name, int err);

/* Get an inode that the request names, which is valid until its end. */
int ops_inode(
    struct ops_call *o, fuse_ino_t id, struct inode **out) TALLY_MUST_CHECK;
/* Add the caller's supplementary groups to o->c. */
void ops_load_groups(struct ops_call *o);

/* Check that a user other than the mount's own has a role that may read n. The
 * daemon cannot check this, because all users share the mount's caches. */
int ops_check_reader(
    struct ops_call *o, const struct inode *n) TALLY_MUST_CHECK;
/* Return true if n's mode or owner is no longer the one that the kernel has
 * checked, and now denies o->open_rights. */
bool ops_has_lost_rights(
    struct ops_call *o, struct inode *n, const struct tally_attr *checked);
/* Check that the caller has a role that may change n. The daemon cannot check
 * this for locks, which belong to the mount's session, or for buffered writes,
 * which share one commit; and it would refuse a truncation only
 * after close(2). */
int ops_check_writer(
    struct ops_call *o, const struct inode *n) TALLY_MUST_CHECK;
bool ops_is_in_group(struct ops_call *o, uint32_t gid);
/* Check that the caller may add a name to dir, if that is a top directory which
 * the kernel is shown as writable for everyone (attr_to_stat). */
int ops_check_create(struct ops_call *o, struct inode *dir) TALLY_MUST_CHECK;
/* Before a change to n or to a name in it, have the daemon check the modes if n
 * is a common top directory, whose rules the kernel does not know. name is to
 * be removed or replaced, and may be NULL. */
int ops_check_top(
    struct ops_call *o, struct inode *n, const char *name) TALLY_MUST_CHECK;
/* Set the fence for a change, made through h unless that is NULL. */
int ops_fence(struct ops_call *o, const struct handle *h) TALLY_MUST_CHECK;

/* The same for a close or fsync, which fails only if it has something to store
 * under a lost lock. */
void ops_fence_close(struct ops_call *o, const struct handle *h);

/* Return the calling thread, or 0 if it is in another PID namespace. It may be
 * used only to store earlier, to fence, to refuse or to save requests. */
pid_t ops_thread(const struct ops_call *o);
/* Add the caller's job of `tally lock`, if it has one, to the fence. */
void ops_job_fence(struct ops_call *o);
/* Whether an attribute is TALLY_MOUNT_JOB_BEGIN or TALLY_MOUNT_JOB_END. */
bool ops_job_is_query(const char *name);
/* Serve such an attribute, and append its value to out. */
int ops_job_query(struct ops_call *o, const char *name,
    struct tally_buf *out) TALLY_MUST_CHECK;

/* --- requests that may have come through an outdated name; see ops_path.c */

enum ops_access {
	OPS_BY_PATH,   /* the system call has resolved a path */
	OPS_BY_ANY,    /* it may also be one such as fchmod(2) */
	OPS_BY_HANDLE, /* it has, or may well have, used a descriptor */
};

typedef int ops_inode_fn(struct ops_call *o, struct inode *n, void *arg);

/* Call fn for an inode. TALLY_ESTALE has the kernel resolve the path again; the
 * second attempt is served as ops_path.c describes. */
int ops_run(struct ops_call *o, fuse_ino_t id, enum ops_access access,
    ops_inode_fn *fn, void *arg) TALLY_MUST_CHECK;
/* The same for the inode n of the request, from ops_inode(). */
int ops_run_on(struct ops_call *o, struct inode *n, enum ops_access access,
    ops_inode_fn *fn, void *arg) TALLY_MUST_CHECK;
/* The same for an open or a readlink, which begin with their barrier. */
int ops_run_open(struct ops_call *o, fuse_ino_t id, ops_inode_fn *fn,
    void *arg) TALLY_MUST_CHECK;
enum { OPS_OWNER = 010 }; /* a right besides R_OK, W_OK and X_OK */

/* Return the rights of a caller other than root, as the kernel derives them. */
unsigned ops_rights(struct ops_call *o, const struct tally_attr *attr);
/* Return true if the call may have reached an inode by a path that it has
 * lost. */
bool ops_is_misnamed(const struct ops_call *o);
/* Set o->c.rebinds and, if n was ever rebound, check that the caller has all of
 * these rights to it. Returns TALLY_EACCES otherwise. */
int ops_authorize(
    struct ops_call *o, struct inode *n, unsigned rights) TALLY_MUST_CHECK;
/* Return true if n, an entry of dir, is a regular file that the kernel would
 * let the caller open with O_CREAT and o->open_rights. */
bool ops_may_open(struct ops_call *o, struct inode *dir, struct inode *n);
/* Process the result of an operation on names in the request's directories.
 * Returns true if it must be repeated, which then addresses them by number. */
bool ops_must_repeat(struct ops_call *o, int *err);
/* Return TALLY_ESTALE, and expect the second attempt. */
int ops_refuse(struct ops_call *o) TALLY_MUST_CHECK;

/* Fill in an entry for the kernel, which counts as a lookup of n. */
int ops_entry(struct ops_call *o, struct inode *n,
    struct fuse_entry_param *out) TALLY_MUST_CHECK;

/* Let the kernel cache the name in such an entry, if that is safe. The reply
 * must be followed by kernel_name_replied(). */
void ops_lend_name(struct ops_call *o, struct inode *dir, const char *name,
    struct inode *n, bool is_listed, struct fuse_entry_param *e);

/* Write through h, with the checks and the fence of a WRITE request. */
int ops_write_file(struct ops_call *o, struct handle *h,
    struct file_write *w) TALLY_MUST_CHECK;

/* After a user's barrier, give the kernel the sizes of that user's open files,
 * and move the locked handle h, unless it is NULL, on to the present content.
 * Call it without locks. Logs a warning and returns after REMOTE_AWAY_MS. */
void ops_refresh_files(
    struct fs *fs, uint32_t uid, uint32_t gid, struct handle *h);
/* The same for the open files of all users. */
void ops_refresh_all_files(struct fs *fs);
/* The same for a file's other views and siblings, after a change through this
 * view of n. */
void ops_refresh_siblings(struct ops_call *o, struct inode *n, unsigned view);

/* --- the barriers of opens; see ops_barrier.c */

/* Return true if an open by the calling thread needs no barrier. */
bool ops_is_caught_up(const struct ops_call *o);
/* Before an open, a creation in, or a readlink of o->inodes[0]. Returns
 * TALLY_ESTALE if the kernel must resolve the path again. */
int ops_barrier_open(struct ops_call *o) TALLY_MUST_CHECK;
/* After an open. If it has asked the cluster, that may count as a barrier. */
void ops_barrier_renew(struct ops_call *o);
/* Before the first part of a listing. */
int ops_barrier_list(struct ops_call *o, struct inode *dir) TALLY_MUST_CHECK;
/* After a lookup has not found name in dir. Returns TALLY_ENOTFOUND, the error
 * of the barrier, or 0 and an entry that leads the kernel to start again. */
int ops_barrier_missing(struct ops_call *o, struct inode *dir, const char *name,
    struct fuse_entry_param *out) TALLY_MUST_CHECK;
/* Before a GETATTR, by which the kernel may check a mode. Returns TALLY_ESTALE
 * if it must resolve the path again. */
int ops_barrier_getattr(struct ops_call *o, struct inode *n) TALLY_MUST_CHECK;
/* Record that the kernel will do that, and that it will not do so twice. */
void ops_barrier_refused(const struct ops_call *o);
/* After the exclusive creation of a name for n, which may serve as a lock. */
void ops_barrier_created(struct ops_call *o, const struct inode *n);

/* Set the handlers that each file defines. */
void ops_add_file(struct fuse_lowlevel_ops *t);
void ops_add_name(struct fuse_lowlevel_ops *t);
void ops_add_lock(struct fuse_lowlevel_ops *t);
void ops_add_allocate(struct fuse_lowlevel_ops *t);

/* On FLUSH, release owner's fcntl locks on h's file. Returns the error of the
 * commit that precedes the unlock. */
int ops_lock_flush(struct ops_call *o, struct handle *h, uint64_t owner);
/* On RELEASE, before h is freed: commit, then release h's locks. */
void ops_lock_release(struct ops_call *o, struct handle *h);
/* Show every earlier change, as locking h would. h may be NULL. */
int ops_lock_barrier(struct ops_call *o, struct handle *h) TALLY_MUST_CHECK;
/* The same for `tally lock`, whose barrier may be owed (core/barrier.h). */
int ops_lock_job_barrier(struct ops_call *o) TALLY_MUST_CHECK;
/* Try to pass an owed barrier. This is for LOOKUP, since a request about an
 * open file would block that file's refresh, or have its reply cancelled. */
void ops_lock_pass_owed(struct ops_call *o);

#endif
