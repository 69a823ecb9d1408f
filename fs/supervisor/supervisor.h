/* SPDX-License-Identifier: Apache-2.0
 *
 * Keeps a mount alive when the process that serves it crashes.
 *
 * The supervisor holds /dev/fuse open and forks a worker, which it restarts if
 * a signal kills it. The worker describes each inode and open file that the
 * kernel knows in a recovery record in shared memory. It writes a record under
 * the lock of the object; a restarted worker reads them before it has threads.
 *
 * The kernel resends unanswered requests (FUSE_NOTIFY_RESEND, Linux 6.9). On
 * older kernels, and when a request may be causing repeated crashes, the worker
 * reads from a clone of /dev/fuse, so that they fail with ECONNABORTED instead.
 *
 * Under systemd, the device and the records are also kept in the descriptor
 * store (sd_notify(3), FDSTORE), so the mount survives a restart of the
 * service.
 */
#ifndef TALLY_FS_SUPERVISOR_SUPERVISOR_H
#define TALLY_FS_SUPERVISOR_SUPERVISOR_H

#include <linux/fuse.h>
#include <stddef.h>
#include <stdint.h>

enum {
	/* Objects beyond these limits give ESTALE after a crash. */
	SUPERVISOR_INODES_MAX = 1 << 20,
	SUPERVISOR_HANDLES_MAX = 1 << 16,
	SUPERVISOR_NAME_MAX = 255,
	/* More crashes than this in SUPERVISOR_WINDOW_S seconds end
	 * the mount. */
	SUPERVISOR_CRASHES_MAX = 5,
	SUPERVISOR_WINDOW_S = 60,
	SUPERVISOR_NOTIFY_RESEND = 7, /* from FUSE 7.40 */
};

struct supervisor_init {
	struct fuse_in_header head;
	struct fuse_init_in in;
};

struct supervisor_inode {
	uint64_t id; /* the kernel's node ID; 0 = unused or incomplete */
	uint64_t ino;
	uint64_t generation;
	uint64_t st_ino;
	uint64_t parent;
	uint64_t lookups;
	uint32_t row;  /* tree_number() */
	uint8_t space; /* enum inode_space */
	uint8_t kind;  /* enum tally_kind */
	bool is_detached;
	char name[SUPERVISOR_NAME_MAX + 1];
};

/* One of the locks taken through an open file; see struct lock_request. */
struct supervisor_lock {
	uint64_t ino;
	uint64_t owner;
	uint32_t kind;
	uint32_t pid;
	uint32_t uid;
};

struct supervisor_handle {
	uint64_t fh; /* the kernel's file handle; 0 = unused or incomplete */
	uint64_t inode;
	/* What file_ops.resume continues from; its unit belongs to the type of
	 * file. It is the revision that a value, blob or watch is read at (0 =
	 * none), or the position in a log or topic that is at offset 0. */
	uint64_t resume_point;
	uint64_t
	    last_append; /* the FUSE request that last appended to a blob */
	int32_t flags;
	uint32_t view; /* of the inode */
	uint32_t uid;  /* the opener's */
	uint32_t gid;
	bool unstored;    /* there are uncommitted writes */
	bool locked;      /* lock is valid */
	uint8_t position; /* as in struct handle */
	bool may_be_mapped;
	struct supervisor_lock lock;
};

/* --- the service manager */

/* Map the recovery records; call first. is_mounted says whether the mount point
 * still has a mount. Returns the /dev/fuse descriptor inherited from the
 * previous instance of the service, or -1. */
int supervisor_init(bool is_mounted);
void supervisor_fini(void);
/* Whether supervisor_init inherited a mount that can be resumed. It cannot be
 * if another version wrote the records, or if its pending requests would never
 * complete. */
bool supervisor_is_inherited(void);
/* Whether a service manager stores the mount's descriptors across restarts. */
bool supervisor_is_service(void);
/* Give the device and the records to the service manager, if there is one. */
void supervisor_store_fds(int fuse_fd);
/* Remove them from the service manager after unmounting. */
void supervisor_remove_fds(void);
/* Whether the supervisor has exited while the service manager keeps the mount.
 * The worker must then exit without unmounting. */
bool supervisor_has_handed_over(void);

/* --- workers */

/* A random ID shared by all workers of this mount;
 * 0 if there are no records. */
uint64_t supervisor_id(void);
/* Fork workers; call after mounting and before starting threads. Returns true
 * in each worker. The supervisor exits with the status of a worker that exits
 * normally, and returns false, leaving the mount in place, if it gives up. */
bool supervisor_serve(void);
/* 1 in the first worker, 2 after the first restart, and so on. */
uint64_t supervisor_generation(void);
/* In each worker, before reading requests: have the kernel resend those that
 * are unanswered, and make fuse_fd a clone if necessary. */
void supervisor_attach(int fuse_fd);

/* Where the kernel's INIT request is kept for the service's next process. */
struct supervisor_init *supervisor_init_request(void);
/* Record the unique number of the request that this thread has read. */
void supervisor_take_request(uint64_t unique);
/* The unique number of this thread's request; a resent request keeps it. */
uint64_t supervisor_request(void);
/* Report whether an earlier worker has received this thread's request. */
bool supervisor_is_resent(void);

/* --- recovery records */

/* Allocate a record, whose fields are unspecified. Returns NULL if none is
 * free. The free functions accept NULL. Thread-safe. */
struct supervisor_inode *supervisor_inode_new(void);
void supervisor_inode_free(struct supervisor_inode *n);
struct supervisor_handle *supervisor_handle_new(void);
void supervisor_handle_free(struct supervisor_handle *h);
/* Return the pages of free inode records to the system. Thread-safe. */
void supervisor_release_records(void);
/* Iterate over the records in use, from *at = 0 until NULL is returned. */
struct supervisor_inode *supervisor_inode_next(uint32_t *at);
struct supervisor_handle *supervisor_handle_next(uint32_t *at);
/* Where the ID of the lock session is kept for a restarted worker to close. */
uint64_t *supervisor_session(void);

/* Return the number by which the kernel is to refer to an object. */
uint64_t supervisor_number(const void *p);
/* Bind a number issued by an earlier worker; call before starting threads. */
void supervisor_adopt(uint64_t number, void *object);
/* Return the object for a number, or NULL if it is old and was not adopted. */
void *supervisor_object(uint64_t number);

#endif
