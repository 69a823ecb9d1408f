/* SPDX-License-Identifier: Apache-2.0
 *
 * The state of one mount. It may be used from any thread.
 */
#ifndef TALLY_FS_CORE_FS_H
#define TALLY_FS_CORE_FS_H

#include <stdatomic.h>
#include <stdint.h>
#include <sys/stat.h>

#include "base/clock.h"
#include "fs/util/caller.h"

enum {
	FS_BLOCK = 4096,       /* unit of statfs(2) */
	FS_IO_BLOCK = 1 << 20, /* st_blksize, so tools write a value at once */
	/* That of a larger file that is read through the page cache. Python,
	 * for example, reads st_blksize bytes after every seek. Also that of a
	 * value that fits into it, while it has no writer. */
	FS_READ_BLOCK = 16 << 10,
	FS_DIRECT_BLOCK = 64 << 10, /* likewise if each call may be a request */
	/* How long the kernel may cache attributes that the change feed
	 * invalidates, and names that never change. */
	FS_ATTR_MS = 3600000,
};

/* The mount options that override stored owners and modes. */
struct fs_show {
	bool set_uid;
	bool set_gid;
	uint32_t uid;
	uint32_t gid;
	uint32_t umask;
};

enum inode_space { SPACE_VIRTUAL, SPACE_KEYS, SPACE_CACHE, SPACE_BLOBS };
enum { SPACES = SPACE_BLOBS + 1 };

struct fs {
	struct remote *remote;
	/* By namespace; NULL for virtual files, or if caching is disabled. */
	struct invalidation_map *cache[SPACES];
	struct invalidator *invalidators[SPACES];
	struct inode_table *inodes;
	struct content_cache *content;
	struct writeback *writeback;
	struct barrier *barrier;
	struct kernel_names *names;
	struct missing *missing; /* NULL without -o nocto */
	struct removals *removals;
	struct trimmer *trimmer;
	/* Features, which are opaque to the core. */
	struct incomplete *incomplete;
	struct chunk_keepalive *keepalive;
	struct locks *locks;
	struct job_pool *grant_pool; /* completes locks that had to wait */
	struct ctl *ctl;
	struct render *render;
	struct virtual_hidden *hidden;
	struct watches *watches;

	char *settings; /* the value of TALLY_MOUNT_SETTINGS, or NULL */
	struct fs_show show;
	uint32_t uid; /* owner of virtual files */
	uint32_t gid;
	tally_nsec began_ns;
	bool has_tenant;  /* a tenant other than the default */
	bool maps_shared; /* MAP_SHARED is allowed on direct_io files */
	bool is_read_only;
	bool is_nocto;           /* opens trust the cache */
	bool is_sync;            /* every open has O_SYNC */
	bool has_lost_changes;   /* that the previous worker had buffered */
	_Atomic uint64_t grants; /* number of barriers (barrier.h) */
	_Atomic uint64_t granted_revision; /* the newest that one required */
	_Atomic uint64_t owed_barrier;     /* its number; 0 = none */
	_Atomic tally_msec unlimited_ms;   /* when blobs last had no quota */
	_Atomic bool is_writer;     /* its own role is known to allow writes */
	_Atomic uint64_t rollbacks; /* see invalidator_check_history() */

	/* Make the kernel drop the cached attributes of a node ID. Does not
	 * block. Returns 0 or -errno. Use it through kernel_attr.h. */
	int (*invalidate)(uint64_t id);
	/* Make the kernel forget those node IDs that are not in use. Does not
	 * block, and has no effect before Linux 6.18. */
	void (*prune)(uint64_t *ids, size_t count);
	/* Record a failure in the caller's ctl/last_error. name may be NULL. */
	void (*record_error)(struct fs *fs, const struct caller *c,
	    const char *what, const char *name, int err);
	/* Record that a change was discarded which was made under this job of
	 * `tally lock` (struct caller_fence). job may be 0. */
	void (*fail_job)(
	    struct fs *fs, uint64_t job, uint32_t job_uid, int err);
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
