/* SPDX-License-Identifier: Apache-2.0
 *
 * The context of one request: the user it acts for, how to detect that it was
 * interrupted, and the message that describes its failure.
 */
#ifndef TALLY_FS_UTIL_CALLER_H
#define TALLY_FS_UTIL_CALLER_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include "base/err.h"

/* When a response was current: the store's revision, and the monotonic time at
 * which the request was sent. Revision 0 means that there was no response. */
struct caller_seen {
	uint64_t revision;
	int64_t asked_ms;
};

/* The lock under which a change is made; see X-Tally-Fence in doc/API.md. */
struct caller_fence {
	uint64_t session; /* 0 = not fenced */
	uint64_t ino;     /* 0 = only the session is checked */
};

/* How the daemon is to treat the user; see X-Tally-Caller in doc/API.md. */
enum caller_identity {
	CALLER_MOUNT,   /* the mount acts for itself */
	CALLER_CHECKED, /* the kernel checked the modes; writes name the user */
	CALLER_USER,    /* the daemon checks the user's rights */
};

struct handle;
struct shared_buf;

struct caller {
	enum caller_identity identity;
	uint32_t uid;
	uint32_t gid;
	const char *groups; /* supplementary groups as "G1,G2", or NULL */
	int32_t pid;        /* thread ID; 0 for the kernel */
	struct caller_fence fence;

	uint64_t request; /* FUSE request number, for idempotency keys */
	unsigned writes;  /* sent for this request so far */
	bool (*interrupted)(void *arg); /* NULL = never */
	void *arg;
	bool at_once;    /* an interrupt aborts even a write without delay */
	bool is_job;     /* runs on a background thread */
	bool only_looks; /* do not wait for an unreachable daemon */
	bool is_retry;   /* the kernel has just resolved the path (retry.h) */
	bool has_attr;   /* the inode's attributes were just received */
	/* The retry has reached the refused inode without a lookup, as it does
	 * through a bind mount or /proc/PID/fd. */
	bool is_nameless;
	bool wants_content; /* a lookup is to set "found" */
	/* The version that the lookup of this system call found, or NULL. It
	 * serves the call even if it has been replaced since. */
	struct shared_buf *found;
	const struct handle *handle; /* that a GETATTR names, or NULL */
	bool has_extra_name; /* out: the kernel must not cache it (inode.h) */
	unsigned rebinds;    /* of the inode, when the call was authorized */

	struct caller_seen seen; /* out: the last response */
	struct tally_errmsg msg; /* out: may be empty */
};

static inline bool caller_is_interrupted(const struct caller *c)
{
	return c->interrupted && c->interrupted(c->arg);
}

/* Return the device number of the file system at path, or 0, without sending a
 * request to that file system. */
dev_t caller_device(const char *path);

/* Return true if thread pid has a descriptor of inode ino on device dev, or if
 * /proc does not reveal it. */
bool caller_has_open(int32_t pid, dev_t dev, uint64_t ino);

/* Return true if thread pid, whose request is unanswered, is in a call such as
 * stat(2) or chmod(2) that takes a path; false if /proc does not reveal it.
 * Waits until the thread sleeps. */
bool caller_names_path(int32_t pid);

#endif
