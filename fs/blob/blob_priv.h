/* SPDX-License-Identifier: Apache-2.0
 *
 * The state of a blob, of its inodes and of its handles.
 */
#ifndef TALLY_FS_BLOB_BLOB_PRIV_H
#define TALLY_FS_BLOB_BLOB_PRIV_H

#include "fs/blob/chunk_keepalive.h"
#include "fs/blob/edits.h"
#include "fs/blob/pages.h"
#include "fs/core/attr_cache.h"

/* What a request for the chunk list also verifies. */
enum verify { VERIFY_NOTHING, VERIFY_QUORUM };

/* file.data, from the first open or truncation. */
struct blob {
	/* Changed with both the I/O lock and the file lock held. */
	struct shared_buf *base; /* the chunk list that reads and edits use */
	bool is_dirty;
	uint64_t size; /* of the pending upload, if is_dirty */
	int64_t mtime_ns;
	uint64_t generation;      /* identifies the content in this process */
	uint64_t locked_revision; /* of the last lock on this file */
	uint64_t grants;          /* fs->grants when base was loaded */

	/* Protected by the I/O lock. */
	struct pending *pending; /* equals base unless is_dirty; may be NULL */
	struct edits edits;
	tally_msec created_ms; /* with O_EXCL; 0 after the first check */
	bool is_checked;       /* a quorum was seen since the last commit ... */
	uint64_t size_max;     /* ... and the quota allowed this size */
	bool is_at_churn_limit; /* ... or no growth at all */
	bool has_failed;
	bool has_lines; /* the edits include a shell's; see blob.h */
	bool is_owed;   /* the edits were accepted before a removal was known */
	bool is_in_doubt;    /* an attempt to commit them may have succeeded */
	bool is_replacement; /* the edits began with O_TRUNC */
	char commit_id[REMOTE_ID_LEN]; /* of a commit with unknown outcome */
	tally_msec sent_ms;            /* its first attempt */
	struct tally_attempts attempts;
};

/* inode.data: what the kernel has cached of one inode. */
struct blob_inode {
	struct pages pages;
	_Atomic uint64_t paged_generation; /* content of the page cache */
	bool has_program; /* in those pages; protected by the file lock */
	uint64_t opened_generation; /* at the last load_named(); I/O lock */
};

/* handle.data */
struct blob_file {
	struct reader *reader;
	struct chunk_keepalive_entry retained;
	uint64_t generation; /* when it was opened */

	/* Owned by position.c, and protected by the file lock. */
	uint64_t tail_offset; /* all from here on has been read */
	uint64_t fetched;     /* bytes, since the last read at the start */

	/* Protected by the I/O lock. */
	bool has_lost;            /* writes, to a removal */
	bool was_closed;          /* in a copy, as by a shell after dup2(2) */
	tally_msec busy_until_ms; /* short writes are buffered until then */
	tally_msec burst_ms;      /* a pause this long ends a burst of them */
};

/* --- blob.c, getattr.c and read.c; these take the locks that they need */

/* Return the state of n's file, creating it if necessary. The caller has the
 * I/O lock or a handle (core/file.h). */
struct blob *blob_of(struct inode *n);
/* Return that of n itself, likewise, but without a condition. */
struct blob_inode *blob_inode_of(struct inode *n);
/* Count the writers of all inodes of n's file. */
unsigned blob_count_writers(struct inode *n);
/* Load a newer version if a lock demands it, or if compares_attr and the
 * attributes show one. A lock on any file can protect this one. */
int blob_update(struct fs *fs, struct caller *c, struct inode *n,
    bool compares_attr) TALLY_MUST_CHECK;
/* See inode_ops.getattr. */
int blob_getattr(struct fs *fs, struct caller *c, struct inode *n,
    struct inode_stat *out) TALLY_MUST_CHECK;
/* See file_ops.read. */
int blob_read(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct file_data *out) TALLY_MUST_CHECK;

/* --- blob.c, with the I/O lock held */

/* Get a reference to the current chunk list. TALLY_ESTALE if n is removed. */
int blob_fetch_list(struct fs *fs, struct caller *c, struct inode *n,
    enum verify verify, struct shared_buf **out) TALLY_MUST_CHECK;
/* Bring a blob without changes up to date. TALLY_ESTALE if it is removed. */
int blob_load(struct fs *fs, struct caller *c, struct inode *n,
    enum verify verify) TALLY_MUST_CHECK;
/* Make new the base, taking over the reference to it. */
void blob_set_base(
    struct inode *n, struct shared_buf *new, bool has_new_content);
/* Call pages_shrink() for n with old, and for its siblings. */
void blob_shrink(
    struct fs *fs, struct inode *n, struct pending *old, uint64_t size);
/* Likewise with a copy of list. Fails with TALLY_ENOMEM. */
int blob_set_base_to_list(struct inode *n, const struct blob_list *list,
    const struct tally_attr *attr);
/* Record that the pending upload has changed, or that it equals the base. */
void blob_set_dirty(struct inode *n, bool is_dirty);

/* Return a new pending upload that equals the base. */
struct pending *blob_pending_of_base(struct fs *fs, const struct blob *b);
/* Record that the buffer has taken the place of all pending truncations. */
void blob_settle_truncations(struct inode *n);
/* Forget the edits and batched attributes. */
void blob_drop_changes(struct fs *fs, struct inode *n);
/* See inode_ops.commit. */
int blob_commit(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* Commit h's changes, and return the result that the system call reports. If
 * is_sync is set, a failed commit is not repeated later. */
int blob_settle(struct fs *fs, struct caller *c, struct handle *h,
    bool is_sync) TALLY_MUST_CHECK;

/* --- write.c, with the I/O lock held */

/* Return true if the edits empty the blob, and do nothing else. */
bool blob_has_only_truncation(const struct blob *b);
/* The same, if that is an O_TRUNC. */
bool blob_has_late_truncation(struct inode *n);
/* Have a late truncation stored as a change in place, which followers see. */
void blob_keep_followers(struct inode *n);
/* Replace the pending upload, including any changes, by an empty one. */
int blob_begin_replacement(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* See inode_ops and file_ops; blob_write() takes the lock itself. */
bool blob_is_unchecked(struct inode *n);
int blob_truncate(struct fs *fs, struct caller *c, struct inode *n,
    uint64_t size) TALLY_MUST_CHECK;
void blob_refuse(struct fs *fs, struct handle *h, int err);
int blob_write(struct fs *fs, struct caller *c, struct handle *h,
    struct file_write *w) TALLY_MUST_CHECK;

/* --- commit.c, with the I/O lock held */

/* Read the chunk list, which entitles a restricted client to its chunks. A node
 * forgets that when it restarts, and other nodes learn it only later
 * (daemon/handlers/blob/chunk_grant.h). */
int blob_renew_grants(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* Apply the edits to the newest version, which becomes the base. */
int commit_rebase(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* The same for a reader, unless that version may contain the edits already. */
int commit_update_base(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* Recover from an error for which pending_lacks_base() holds: renew the grants,
 * and leave a base that another client has replaced. */
int commit_renew_base(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* Commit the edits. Fails with TALLY_EBUSY if the conflicts do not end. */
int commit_pending(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;

#endif
