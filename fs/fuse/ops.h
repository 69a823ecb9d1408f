/* SPDX-License-Identifier: Apache-2.0
 *
 * The handlers of FUSE requests. The session's user data is the struct fs.
 */
#ifndef TALLY_FS_FUSE_OPS_H
#define TALLY_FS_FUSE_OPS_H

#define FUSE_USE_VERSION 312
#include <fuse_lowlevel.h>

#include "fs/core/inode.h"

/* Get the handlers. */
void ops_get_table(struct fuse_lowlevel_ops *out);

/* Set the running session, whose end interrupts requests, or NULL. */
void ops_set_session(struct fuse_session *se);
/* Implements fs.invalidate. */
int ops_invalidate(uint64_t id);
/* Implements fs.prune. */
void ops_prune(uint64_t *ids, size_t count);
/* Implements channel_opts.on_release. */
void ops_announce_release(uint64_t fh, void *userdata);
/* Maps each inode to its file type. */
inode_select_fn ops_select;

/* In a restarted worker, recover the inodes and open files of the last one. */
void ops_restore(struct fs *fs);
/* Free the handles that are still open when the session has ended. */
void ops_free_handles(struct fs *fs);

#endif
