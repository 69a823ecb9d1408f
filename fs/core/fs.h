/* SPDX-License-Identifier: Apache-2.0
 *
 * What one mount consists of. Everything in it is safe from any thread.
 */
#ifndef TALLY_FS_CORE_FS_H
#define TALLY_FS_CORE_FS_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/stat.h>

#include "base/clock.h"
#include "fs/util/estale.h"

enum {
	FS_BLOCK = 4096,       /* of statfs */
	FS_IO_BLOCK = 1 << 20, /* st_blksize: tools write a value at once */
	FS_THREADS_SPARE = 2,  /* workers that rest, above one a CPU */
	FS_THREADS_MAX = 64,
	FS_SLOW_MAX = 48, /* of which may wait for a daemon that is away */

	/* So long the kernel may keep what the feed watches over; and that a
	 * name is a directory, or is not, which it believes without asking for
	 * attributes. */
	FS_KEEP_MS = 3600000,
	FS_KEEP_NAME_MS = 3000,
	/* The mode of a new file, which its maker is asked for at once. */
	FS_KEEP_NEW_MS = 20,
};

/* How owners and modes are shown. */
struct fs_show {
	bool set_uid;
	bool set_gid;
	uint32_t uid;
	uint32_t gid;
	uint32_t umask;
};

struct fs {
	struct remote *remote;
	struct invalidation_map *cache; /* NULL: nothing is kept */
	struct inode_table *inodes;
	struct ctl *ctl;
	struct render *render;
	struct virtual_hidden *hidden;
	struct locks *locks;
	struct coalesce *fresh;
	struct keepalive *remind;
	struct prefetch *ahead;
	struct watches *watches;
	struct fs_show show;
	uint32_t uid; /* owner of what is not a key */
	uint32_t gid;
	tally_nsec began_ns;
	dev_t device; /* this mount */
	struct estale retry;
	/* The kernel is to read the pages of a mapped file again; NULL: it has
	 * none. */
	void (*drop_pages)(uint64_t id);
	bool no_open; /* see ops_noopen.c */
};

static inline void fs_set_time(struct timespec *t, tally_nsec ns)
{
	t->tv_sec = ns / 1000000000;
	t->tv_nsec = ns % 1000000000;
	if (t->tv_nsec < 0) { /* before 1970 */
		t->tv_sec--;
		t->tv_nsec += 1000000000;
	}
}

#endif
