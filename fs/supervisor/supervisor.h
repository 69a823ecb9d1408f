/* SPDX-License-Identifier: Apache-2.0
 *
 * The mount outlives the process that serves it. The one that has mounted (the
 * holder) keeps /dev/fuse open and has a child serve. When that dies by a
 * signal, another child goes on: what the kernel refers to by numbers, inodes
 * and open files, is noted in memory that both share, and the kernel sends
 * again what was not answered (FUSE_NOTIFY_RESEND, Linux 6.9). On older ones,
 * and when a request may be what kills one child after the other, the child has
 * a clone of /dev/fuse: then what it has not answered fails with ECONNABORTED.
 *
 * A note is written by the serving process, under the locks of what it
 * describes, and read by its successor before it has threads.
 *
 * As a service, the holder gives /dev/fuse and the notes to the service
 * manager, too (sd_notify(3), FDSTORE): so the next process of the service goes
 * on when both have died, or another version has been installed.
 */
#ifndef TALLY_FS_SUPERVISOR_SUPERVISOR_H
#define TALLY_FS_SUPERVISOR_SUPERVISOR_H

#include <stdbool.h>
#include <stdint.h>

#include "fs/fuse/ops.h"

enum {
	SUPERVISOR_INODES_MAX =
	    1 << 20, /* noted; what is beyond is lost (ESTALE) */
	SUPERVISOR_HANDLES_MAX = 1 << 16,
	SUPERVISOR_NAME_MAX = 255,
	SUPERVISOR_CRASHES_MAX =
	    5, /* in SUPERVISOR_CALM_S seconds: then the mount ends */
	SUPERVISOR_CALM_S = 60,
};

struct supervisor_inode {
	uint64_t id; /* 0: not a note (yet) */
	uint64_t ino;
	uint64_t parent;
	uint64_t lookups;
	uint32_t row; /* tree_number */
	bool gone;
	bool is_blob;
	bool is_cache;
	char name[SUPERVISOR_NAME_MAX + 1];
};

struct supervisor_handle {
	uint64_t fh; /* as the kernel has it; 0: not a note (yet) */
	uint64_t inode;
	uint64_t revision; /* of what is read; 0 = none */
	int32_t flags;
	int32_t pid;
	bool unstored; /* something written waits to be stored */
	bool locked;
	bool is_paged; /* the kernel reads it through its pages */
};

/* Before everything else; without it there are no notes. Returns the /dev/fuse
 * of a mount that the service has left, or -1: there is none. is_mounted: it is
 * still where this process is to mount, or it is not gone on with. */
int supervisor_init(bool is_mounted);
void supervisor_fini(void);
/* Is that mount one to go on with? Another version may have made the notes, or
 * callers wait for ever. */
bool supervisor_is_left(void);
/* The mount stands: the service manager keeps it from now on, if there is one.
 */
void supervisor_keep(int fuse_fd);
void supervisor_forget(void); /* it is over */
/* Has this process lost its holder, while the service manager keeps the mount?
 * Then that is for the next one. */
bool supervisor_is_kept(void);
/* The same for all who serve this mount; 0: nobody else ever does. */
uint64_t supervisor_id(void);

/* After the mount. Returns true in each process that is to serve; now it may
 * make threads. The holder leaves with the exit status of the one that ends by
 * itself; only if the last one has died once too often does it return false:
 * the mount is still there, and nobody serves it. */
bool supervisor_serve(void);
/* 1 for the first process that serves, 2 for its successor, and so on. */
uint64_t supervisor_generation(void);
/* A successor, before it reads requests: have the kernel send again what was
 * not answered. */
void supervisor_go_on(struct fuse_session *se);

/* Of every request that a thread reads, before it is looked at and before
 * the next is read. */
void supervisor_take_request(int fuse_fd, const void *buf, size_t len);
/* Where requests are read (answers: 0), or the one of this number is answered:
 * fuse_fd or its clone, which stays ours. */
int supervisor_device(int fuse_fd, uint64_t answers);
/* The number of the last one of this thread, the same when it is sent again. */
uint64_t supervisor_request(void);

/* A new note, or NULL if there is no room. */
struct supervisor_inode *supervisor_inode_new(void);
void supervisor_inode_free(struct supervisor_inode *n); /* NULL is fine */
struct supervisor_handle *supervisor_handle_new(void);
void supervisor_handle_free(struct supervisor_handle *h); /* likewise */
/* Notes of the one before, from *at = 0; NULL at the end. */
struct supervisor_inode *supervisor_inode_next(uint32_t *at);
struct supervisor_handle *supervisor_handle_next(uint32_t *at);

/* The session of this mount's locks, of whom a successor frees them. */
uint64_t *supervisor_session(void);

/* What the kernel is given for an object, and back. A successor adopts the
 * numbers of the one before, before it has threads, for objects of its own;
 * NULL for one that it has not. */
uint64_t supervisor_number(const void *p);
void supervisor_adopt(uint64_t number, void *object);
void *supervisor_object(uint64_t number);

#endif
