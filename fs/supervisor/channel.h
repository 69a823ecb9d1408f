/* SPDX-License-Identifier: Apache-2.0
 *
 * What libfuse says to the kernel, with one word more: that files which are
 * read and written by us alone (direct_io) may be mapped into memory all the
 * same, where the kernel knows how (6.6). libfuse has no name for it before
 * 3.17. Without it mmap(2) with MAP_SHARED fails with ENODEV.
 */
#ifndef TALLY_FS_SUPERVISOR_CHANNEL_H
#define TALLY_FS_SUPERVISOR_CHANNEL_H

#define FUSE_USE_VERSION 312
#include <fuse_lowlevel.h>

/* After fuse_session_mount. 0, or what libfuse says. */
int channel_start(struct fuse_session *se);

#endif
