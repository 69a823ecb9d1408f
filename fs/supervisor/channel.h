/* SPDX-License-Identifier: Apache-2.0
 *
 * Reads requests from /dev/fuse. libfuse only decodes them and sends replies.
 *
 * Its own loops cannot be used, because the close barrier (core/barrier.h) must
 * learn of a RELEASE before a later request is read, and crash recovery needs
 * the INIT request and the number of each other one. One thread at a time, that
 * which has the *turn*, therefore reads. Threads are started on demand.
 */
#ifndef TALLY_FS_SUPERVISOR_CHANNEL_H
#define TALLY_FS_SUPERVISOR_CHANNEL_H

#define FUSE_USE_VERSION 312
#include <fuse_lowlevel.h>
#include <stdint.h>

/* The most data in one request. */
enum { CHANNEL_DATA_PAGES = 256 };

/* Answer the INIT of a new mount, or replay that of an inherited one to
 * libfuse. Call before forking workers. Returns 0 or a negative errno.
 *
 * Unless maps_shared, MAP_SHARED fails with ENODEV on direct_io files. That is
 * the only way to refuse a mapping, because mmap(2) sends no request. */
int channel_init(struct fuse_session *se, bool maps_shared);
/* After that, return true if the kernel can expire a name without detaching
 * the mounts below it (Linux 6.5). */
bool channel_can_expire_names(void);

struct channel_opts {
	unsigned threads_max;
	unsigned idle_max;
	/* Gets the file handle of each RELEASE, before any thread reads another
	 * request. It must not block. */
	void (*on_release)(uint64_t fh, void *arg);
	void *arg;
};

/* Serve requests until an unmount or one of libfuse's signal handlers ends the
 * session. Main thread. Returns 0 or a negative errno. */
int channel_serve(struct fuse_session *se, const struct channel_opts *opts);

/* Let another thread read requests; call this before anything that may wait.
 *
 * Reading a cached value takes less time than waking a thread. The thread that
 * has received a LOOKUP, OPEN, READ or RELEASE therefore remains the only
 * reader until it calls this. It has no effect otherwise. Any thread. */
void channel_pass_turn(void);

/* Make the kernel forget those of count node IDs that are not in use. This has
 * no effect before Linux 6.18. Any thread. */
void channel_prune(struct fuse_session *se, uint64_t *ids, size_t count);

#endif
