/* SPDX-License-Identifier: Apache-2.0
 *
 * The operations tables that each file type provides, as in the kernel's VFS.
 *
 * Operations run on FUSE worker threads, may block on the daemon, and return 0
 * or a TALLY_E code with details in c->msg. Any member may be NULL unless
 * noted. TALLY_ESTALE means that the inode is no longer at the name through
 * which the kernel found it.
 */
#ifndef TALLY_FS_CORE_OPS_TABLE_H
#define TALLY_FS_CORE_OPS_TABLE_H

#include <sys/stat.h>

#include "fs/core/fs.h"
#include "fs/rpc/remote_fs.h"
#include "fs/util/shared_buf.h"

struct dir;
struct dir_entry;
struct handle;
struct inode;
struct supervisor_handle;

/* Attributes for the kernel, and how long it may cache them and the name. */
struct inode_stat {
	struct stat st;
	unsigned attr_ms;
	unsigned name_ms;
};

struct inode_rename {
	struct inode *from_dir;
	const char *from;
	struct inode *to_dir;
	const char *to;
	unsigned flags; /* of renameat2(2) */
};

struct inode_ops {
	/* Required. *out is initially zero. */
	int (*getattr)(struct fs *fs, struct caller *c, struct inode *n,
	    struct inode_stat *out);
	int (*setattr)(struct fs *fs, struct caller *c, struct inode *n,
	    const struct remote_setattr *s);
	int (*readlink)(struct fs *fs, struct caller *c, struct inode *n,
	    struct tally_buf *out);
	/* name begins with "user.", or is NULL to list the names. */
	int (*getxattr)(struct fs *fs, struct caller *c, struct inode *n,
	    const char *name, struct tally_buf *out);
	int (*setxattr)(struct fs *fs, struct caller *c, struct inode *n,
	    const struct remote_setxattr *x);
	/* Return the view of n (inode.h) that a lookup is to give
	 * the kernel. */
	unsigned (*choose_view)(struct inode *n);
	/* Set h->ops and initialize the rest of h. */
	int (*open)(struct fs *fs, struct caller *c, struct handle *h);
	/* Unless n is open, make it refer to what has its name now. */
	int (*rebind)(struct fs *fs, struct caller *c, struct inode *n);
	void (*free)(struct inode *n); /* release n->data */
	void (*free_file)(void *data); /* release n->file->data */

	/* Directories. Inodes are returned with a reference. */
	int (*lookup)(struct fs *fs, struct caller *c, struct inode *dir,
	    const char *name, struct inode **out);
	int (*list)(struct fs *fs, struct caller *c, struct inode *dir,
	    struct dir *out);
	/* Return the inode of a listed entry without a request, or NULL. */
	struct inode *(*enter)(
	    struct fs *fs, struct inode *dir, const struct dir_entry *e);
	/* flags are those of open(2), or O_EXCL if the entry is not opened. */
	int (*make)(struct fs *fs, struct caller *c, struct inode *dir,
	    const char *name, const struct remote_make *m, int flags,
	    struct inode **out);
	int (*link)(struct fs *fs, struct caller *c, struct inode *dir,
	    const char *name, struct inode *n, struct inode **out);
	int (*remove)(struct fs *fs, struct caller *c, struct inode *dir,
	    const char *name, bool is_dir);
	int (*rename)(
	    struct fs *fs, struct caller *c, const struct inode_rename *r);

	/* Regular files in the store; these can also be locked. The first six
	 * are called with the I/O lock held. */
	int (*truncate)(
	    struct fs *fs, struct caller *c, struct inode *n, uint64_t size);
	/* This mount has changed only n's attributes, to attr. May be NULL. */
	void (*keep_content)(struct inode *n, const struct tally_attr *attr);
	/* Store all deferred changes; see writeback.h. */
	int (*commit)(struct fs *fs, struct caller *c, struct inode *n);
	void (*discard)(struct fs *fs, struct inode *n);
	/* Return true if the author of those changes does not check close(2),
	 * so that they must outlast its failure. */
	bool (*is_unchecked)(struct inode *n);
	/* Fetch what open handles will need once n is unlinked. */
	void (*retain)(struct fs *fs, struct caller *c, struct inode *n);
	/* Before a rename: TALLY_EIO if n must not replace another file. */
	int (*check_complete)(struct fs *fs, struct caller *c, struct inode *n);
	/* After a lock was granted: make reads observe the newest version, and
	 * try to get its attributes. */
	void (*refresh)(struct fs *fs, struct caller *c, struct handle *locked);
	/* Let the reader h move on to the present content. The file lock is
	 * held. */
	void (*advance)(struct fs *fs, struct handle *h);
};

/* The result of a read: "bytes" points into one of the other members. */
struct file_data {
	struct tally_bytes bytes;
	struct shared_buf *shared;
	struct tally_buf buf; /* is the result if shared is NULL */
};

struct file_write {
	uint64_t offset;
	struct tally_bytes bytes;
	bool appends;    /* ignore offset */
	bool is_mapping; /* writeback of a shared mapping; cannot be short */
	uint64_t owner;  /* identifies the writer's descriptor table */
	size_t done;     /* out; initially bytes.len */
};

/* A read that completes later. reply is called once, from any thread. */
struct file_waiter {
	uint64_t id; /* unique in this process */
	size_t size;
	bool (*is_interrupted)(void *arg);
	void (*reply)(int err, struct tally_bytes data, void *arg);
	void *arg;
};

struct file_ops {
	int (*read)(struct fs *fs, struct caller *c, struct handle *h,
	    uint64_t offset, size_t len, struct file_data *out);
	int (*write)(struct fs *fs, struct caller *c, struct handle *h,
	    struct file_write *w);
	/* Cancel h's pending truncation, because a lost lock has refused the
	 * write that it awaited. Called with the I/O lock held. */
	void (*refuse)(struct fs *fs, struct handle *h, int err);
	/* Called at each close(2) of a writable descriptor. */
	int (*flush)(
	    struct fs *fs, struct caller *c, struct handle *h, uint64_t owner);
	int (*fsync)(struct fs *fs, struct caller *c, struct handle *h);
	/* Called after the last close. A failure can only be logged. */
	int (*release)(struct fs *fs, struct caller *c, struct handle *h);
	void (*free)(struct handle *h); /* release h->data */
	/* After a crash: continue where the previous worker stopped. By default
	 * that requires h->record->resume_point to be unchanged. */
	int (*resume)(struct fs *fs, struct caller *c, struct handle *h,
	    uint64_t resume_point);

	/* Streams use these instead of read. poll returns true if a read would
	 * not block; otherwise it calls wake, unless NULL, once it may not. */
	void (*wait)(struct handle *h, const struct file_waiter *w);
	bool (*poll)(struct handle *h, void (*wake)(void *arg), void *arg);

	bool acts_as_opener; /* the daemon checks the rights of the opener */
	bool reports_errors; /* write and flush update ctl/last_error */
};

#endif
