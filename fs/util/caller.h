/* SPDX-License-Identifier: Apache-2.0
 *
 * Who asked, how to notice that they do not wait any longer, and what they are
 * told when it fails. One for each request of the kernel.
 */
#ifndef TALLY_FS_UTIL_CALLER_H
#define TALLY_FS_UTIL_CALLER_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include "base/err.h"

/* When an answer of the daemon was true: its revision, and the time before it
 * was asked for. Revision 0: it is not the daemon's. */
struct caller_seen {
	uint64_t revision;
	int64_t asked_ms;
};

/* The lock under which a change is made (X-Tally-Fence); see lock/lock.h. */
struct caller_fence {
	uint64_t session; /* 0 = not fenced */
	uint64_t ino;     /* the locked file; 0 = check only the session */
};

struct caller {
	uint32_t uid;
	uint32_t gid;
	int32_t pid;      /* of the thread; 0 = the kernel itself (RELEASE) */
	uint64_t request; /* its number, 0 = none */
	unsigned writes;  /* that were made for it so far */
	bool (*interrupted)(void *arg); /* NULL: never */
	void *arg;
	bool at_once;      /* an interrupt ends a write, too, without delay */
	bool is_job;       /* no request of the kernel waits in this call */
	bool comes_again;  /* it was told ESTALE, and looks a name up */
	bool is_nowhere;   /* the directory that it works in is removed */
	bool only_looks;   /* will do without the daemon when that is away */
	const char *space; /* that paths are of; NULL: keys */
	bool is_memory;    /* it writes what a process changed in a mapping */
	bool waits;        /* out: what it changed is stored later */
	struct caller_seen seen; /* out: the last answer */
	bool keep; /* out: the kernel may keep the attributes that it gets */
	struct caller_fence fence;
	struct tally_errmsg msg; /* out: text of a failure, may be empty */
};

/* Do two threads (as FUSE names callers) belong to one process? A thread that
 * is gone counts as any: nobody else can be meant by it now. */
bool caller_same(int32_t pid, int32_t other);
/* The same, but both must be there. */
bool caller_is_one(int32_t pid, int32_t other);
/* Is it the same, or was it started by the other one or by one that was? Also
 * true when the other one is gone. */
bool caller_is_below(int32_t pid, int32_t other);
/* Has this thread ended, or can it not be seen from here? */
bool caller_is_gone(int32_t pid);
/* Is it in this group? false also when that cannot be told. */
bool caller_has_group(int32_t pid, uint32_t gid);
/* Does this process have a descriptor of an inode with one of these numbers?
 * Also true when that cannot be told. */
bool caller_holds(int32_t pid, uint64_t ino, uint64_t other);
/* Of a file, and its inode number; 0: there is none. Asks no file system. */
dev_t caller_device(int at, const char *path, uint64_t *out_ino);
/* Is one of these numbers that of its working directory, or of something that
 * it has open, on that device? Only if that is certain. */
bool caller_is_in(int32_t pid, dev_t dev, uint64_t ino, uint64_t other);
/* Has it mapped one, shared and to write to? */
bool caller_maps(int32_t pid, uint64_t ino, uint64_t other);

#endif
