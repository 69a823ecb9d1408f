/* SPDX-License-Identifier: Apache-2.0
 *
 * Open files. A handle corresponds to an open file description; its behaviour
 * comes from its operations table. All functions are thread-safe.
 */
#ifndef TALLY_FS_CORE_HANDLE_H
#define TALLY_FS_CORE_HANDLE_H

#include <fcntl.h>

#include "fs/core/inode.h"

/* The progress of an O_TRUNC; see truncation.h. */
enum handle_truncation {
	TRUNC_NONE,
	TRUNC_PENDING, /* is applied at the last close if nothing is written */
	TRUNC_REFUSED, /* the first write failed, so a close does nothing */
	TRUNC_SUPERSEDED, /* another handle has replaced the content */
};

/* How far the content has been read. A new snapshot takes a handle from the
 * last three back to READ_MIDDLE. For a blob, see blob/position.h. */
enum handle_position {
	READ_NOTHING,
	READ_MIDDLE,
	READ_ALL,       /* the last byte has been returned */
	READ_EOF,       /* and then the end has been reported */
	READ_FOLLOWING, /* again, so the reader is waiting for more */
};

/* When and by whom a handle was truncated or locked; see writeback.h. */
struct handle_actor {
	_Atomic uint64_t
	    grants; /* fs->grants at that time; for a lock, 0 = never */
	_Atomic pid_t session; /* process_session() */
};

struct handle {
	/* Constant once the file is open. */
	const struct file_ops *ops;
	struct inode *inode; /* referenced */
	int flags;           /* of open(2) */
	unsigned view;       /* of the inode; see inode.h */
	uint32_t uid;        /* the opener's */
	uint32_t gid;
	char *groups;     /* only if ops->acts_as_opener */
	uint64_t session; /* the lock session that covered O_TRUNC, or 0 */
	uint64_t job;     /* likewise, that of a job */
	uint32_t job_uid; /* as in struct caller_fence */
	bool uses_pages;  /* the kernel reads through its page cache */
	bool keeps_pages; /* and the pages that it has are valid */
	bool is_stream;   /* not seekable */
	struct supervisor_handle *record; /* recovery record; never NULL */
	bool has_private_record;  /* the supervisor had no space for it */
	struct list barrier_link; /* owned by barrier.c */
	struct list closing_link; /* likewise */
	uint64_t closing_number;
	void *data; /* private to ops */

	/* Set before the kernel learns the handle, and read by each request for
	 * it, which orders the members above for the other threads. */
	atomic_bool is_published;
	/* The lock session that covered a buffered, unterminated line, or 0. */
	_Atomic uint64_t line_session;
	_Atomic uint64_t line_job; /* likewise, that of a job */

	struct handle_actor truncator;
	struct handle_actor locker;

	/* The revision of the first write after O_TRUNC, or 0. Protected by the
	 * I/O lock. */
	uint64_t replaced_at;

	/* Protected by the file lock. */
	struct list link; /* in file.handles */
	enum handle_truncation truncation;
	int error;       /* buffered writes were discarded for this reason */
	int sync_error;  /* was reported, but not to the process that
			  * lost data */
	bool appends;    /* O_APPEND, as of the last write */
	uint64_t writer; /* the last one's lock owner, until it closes; or 0 */
	bool has_failed_close;       /* that process has received the error */
	bool has_resumed;            /* with O_RDWR, after an error */
	struct shared_buf *snapshot; /* the version being read, or NULL */
	uint64_t grants; /* fs->grants when it was last brought up to date */
	enum handle_position position;
	tally_msec position_ms; /* when that last changed, or of the open */
	unsigned polls;         /* owned by overwrite.c */
	/* Its first read was not at the start of the snapshot, and no later one
	 * has reached the end. tail(1) and Zip readers work backwards. */
	bool began_inside;
	bool may_be_mapped; /* or executed */
	bool keeps_old; /* it was overwritten through another view (value.h) */
	bool is_outdated; /* the next read must use the current version */
};

static inline struct handle *handle_of(struct list *link)
{
	return list_of(link, struct handle, link);
}

/* Iterate over the handles of n's file, with the file lock held. */
#define handle_each_of_file(h, n)                                              \
	for (struct handle *h = handle_of((n)->file->handles.next);            \
	     &h->link != &(n)->file->handles; h = handle_of(h->link.next))
/* The same for those of n alone. */
#define handle_each(h, n) handle_each_of_file(h, n) if (h->inode == (n))

static inline bool handle_is_writable(const struct handle *h)
{
	return (h->flags & O_ACCMODE) != O_RDONLY;
}

/* Open n. flags include O_CREAT only if n was created for this open. record is
 * the recovery record to continue, or NULL. */
int handle_open(struct fs *fs, struct caller *c, struct inode *n, int flags,
    struct supervisor_handle *record, struct handle **out) TALLY_MUST_CHECK;
/* Add h to its file's handles. An open operation that cannot fail any more may
 * do this early, while it holds the I/O lock. */
void handle_attach(struct handle *h);
/* Return a handle that fails with EIO, for one that a crash has destroyed. */
struct handle *handle_open_lost(
    struct fs *fs, struct inode *n, struct supervisor_handle *record);
/* Store what h still buffers, logging a failure, and free h. */
void handle_release(struct fs *fs, struct caller *c, struct handle *h);
/* Free h but not its recovery record. */
void handle_free(struct fs *fs, struct handle *h);

/* Return the error that a write, close or fsync on h must report because
 * earlier data was lost. With "clear", it is reported for the last time. */
int handle_check(
    struct caller *c, struct handle *h, bool clear) TALLY_MUST_CHECK;

/* A lost append leaves no hole, so a log continues after an outage. The first
 * write(2) or fsync(2) that returns the error clears it. close(2) does not,
 * because shells ignore its result. If another process's write has cleared
 * it, the next fsync(2) still fails.
 *
 * A database must be able to roll back, so the same holds with O_RDWR. There,
 * the next fsync(2) or close(2) fails after any write has cleared the error. */

/* Record the result of a write(2), or of an fsync(2) if w is NULL. */
void handle_record_result(
    struct handle *h, const struct file_write *w, int err);
/* Return the result of a close(2) by the process with this lock owner, whose
 * commit has returned err. */
int handle_check_close(struct caller *c, struct handle *h, uint64_t owner,
    int err) TALLY_MUST_CHECK;

/* Change those members and their recovery record, with the file lock held. */
void handle_set_position(struct handle *h, enum handle_position to);
void handle_set_mapped(struct handle *h);
/* Make a new reference to buf h's snapshot, with the file lock held. */
void handle_set_snapshot(struct handle *h, struct shared_buf *buf);
/* A read operation that serves h's snapshot. */
int handle_read_snapshot(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct file_data *out);

/* Return true if h is TRUNC_PENDING. Takes the file lock. */
bool handle_is_truncating(const struct handle *h);
/* With both locks held: tell a restarted worker whether h has lost changes. */
void handle_record_unstored(struct handle *h);
/* Return true if any handle of n can read. Takes the file lock. */
bool handle_has_reader(struct inode *n);
/* With the file lock held: return a writable handle of n, or NULL. */
const struct handle *handle_find_writer(const struct inode *n);
/* With the file lock held: return true if h keeps content that was replaced. */
bool handle_reads_old_generation(const struct handle *h);
/* With the file lock held: return a bit for each view of the stored file n that
 * has any other handle. */
uint64_t handle_present_views(struct inode *n);
/* Likewise for each view that has a writer. */
uint64_t handle_writer_views(struct inode *n);

#endif
