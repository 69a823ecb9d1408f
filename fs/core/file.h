/* SPDX-License-Identifier: Apache-2.0
 *
 * The owner of a stored file's state in the mount.
 *
 * The kernel can know a regular file by several inodes at once (inode.h). They
 * share one struct file, which has the handles, the locks, the buffer and the
 * truncation. Any other inode has a struct file to itself.
 *
 * The *file lock* is a mutex, which is never held during a request to the
 * daemon, nor together with that of another file. It also protects the state of
 * the file's inodes and handles. The *I/O lock* serializes changes, and may be
 * held during requests.
 *
 * Invariants:
 *
 * 1. Regular files with the same inode number have the same struct file, except
 *    across a rollback of the store.
 * 2. An inode changes its file only in file_join(), which holds both locks of
 *    both files. Either lock therefore suffices to use inode.file, as does a
 *    handle of a stored file.
 * 3. A handle is listed in the file of its inode.
 *
 * All functions are thread-safe.
 */
#ifndef TALLY_FS_CORE_FILE_H
#define TALLY_FS_CORE_FILE_H

#include "base/list.h"
#include "fs/core/ops_table.h"

/* Owned by writeback.c. Changed with both its lock and the I/O lock held. */
struct file_deferred {
	struct list link;
	struct inode *inode; /* referenced; the timer commits through it */
	tally_msec due_ms;
	tally_msec since_ms; /* 0 = there are no deferred changes */
	uint32_t uid;        /* of the last writer */
	uint32_t gid;
	uint32_t opener;  /* of that writer's descriptor */
	uint64_t session; /* as in struct caller_fence */
	uint64_t job;
	uint32_t job_uid;
	bool has_several_writers; /* users, as with a shared descriptor */
	bool is_postponed; /* they have outlasted a failed close or unlock */
};

/* Owned by kv/entry.c. */
struct file_batch {
	bool is_open;     /* attribute changes are batched ... */
	uint32_t creator; /* ... if this user makes them */
	struct remote_setattr changes;
};

/* The version that the latest O_TRUNC found. Owned by truncation.c, and changed
 * with both locks held. */
struct file_truncation {
	uint64_t revision; /* 0 = the file was not stored yet */
	uint64_t version;
	uint64_t generation;
	uint64_t size;
	int64_t mtime_ns;
	/* A value or chunk list; NULL = not at hand. */
	struct shared_buf *content;
	/* Its path and the store's revision at the open. The history may no
	 * longer cover its own revision. These need only the I/O lock. */
	char *path; /* NULL = nowhere */
	uint64_t point;
	bool is_owed; /* a value's could not be stored, and awaits the timer */
};

struct file {
	/* Changed under the lock of the index. */
	uint64_t ino; /* 0 = it is not in the index */
	_Atomic unsigned inodes;

	/* Protected by the file lock. */
	bool io_busy;
	bool is_replacing; /* a new generation is this mount's own */
	struct list handles;
	struct file_batch batch;
	struct file_truncation truncation;
	void *data; /* private to the inodes' ops */

	struct file_deferred deferred;
};

/* Give a new inode its file. ino is 0 unless it is a regular file. */
void file_attach(struct inode *n, uint64_t ino);
/* Release the file of an inode that is being freed. Can block. */
void file_detach(struct inode *n);
/* Move n and its handles to the regular file ino. The caller holds n's I/O
 * lock, and has that of the new file on return. */
void file_join(struct inode *n, uint64_t ino);
/* After a rollback of the store, let numbers refer to new files. */
void file_forget_numbers();

/* Take or release the file lock of n. */
void inode_lock(const struct inode *n);
void inode_unlock(const struct inode *n);

/* How often a wait for an I/O lock checks for an interruption. */
enum { INODE_POLL_MS = 50 };

/* Take the I/O lock of n's file. Returns TALLY_EINTR if c is interrupted while
 * waiting, and TALLY_ENOQUORUM if it stops waiting out an outage. */
[[nodiscard]] int inode_begin_io(const struct caller *c, struct inode *n);
/* The same with another error for an outage: TALLY_EAGAIN for a read, and
 * TALLY_EUNKNOWN for a commit, which the lock's holder may still complete. */
[[nodiscard]] int inode_begin_io_or(
    const struct caller *c, struct inode *n, int outage_err);
void inode_end_io(struct inode *n);

/* Return the number of handles on all inodes of n's file. Takes the file
 * lock. */
unsigned file_count_opens(struct inode *n);

#endif
