/* SPDX-License-Identifier: Apache-2.0
 *
 * Intercepts libfuse's I/O on /dev/fuse. This lets the supervisor see requests,
 * and can enable FUSE_DIRECT_IO_ALLOW_MMAP (Linux 6.6), which libfuse supports
 * only from 3.17. Without it, MAP_SHARED fails with ENODEV on direct_io files.
 * That is the only way to refuse a mapping, because mmap(2) sends
 * no request. */
#ifndef TALLY_FS_SUPERVISOR_CHANNEL_H
#define TALLY_FS_SUPERVISOR_CHANNEL_H

#define FUSE_USE_VERSION 312
#include <fuse_lowlevel.h>
#include <stdint.h>

/* Call after fuse_session_mount(). Returns 0 or a negative errno. on_release
 * gets the file handle of each RELEASE and the session's user data, before any
 * thread reads another request; it must not block. */
int channel_start(struct fuse_session *se, bool maps_shared,
    void (*on_release)(uint64_t fh, void *userdata));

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
