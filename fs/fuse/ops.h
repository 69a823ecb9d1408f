/* SPDX-License-Identifier: Apache-2.0
 *
 * The requests of the kernel. Each is an inner function that returns a code
 * and an outer one that replies exactly once; the user data of the session is
 * the struct fs.
 */
#ifndef TALLY_FS_FUSE_OPS_H
#define TALLY_FS_FUSE_OPS_H

#define FUSE_USE_VERSION 312
#include <fuse_lowlevel.h>
#include <stdint.h>

extern const struct fuse_lowlevel_ops ops_table;

/* While it runs: its end interrupts requests. NULL: it is over. */
void ops_set_session(struct fuse_session *se);
/* The table for a mount without opens. */
void ops_without_open(struct fuse_lowlevel_ops *out);
/* How invalidator.h tells the kernel; arg is the session. The second also takes back
 * what was read, and waits for those who just read it. */
int ops_forget_attr(void *session, uint64_t id);
int ops_forget_pages(void *session, uint64_t id);
/* For fs.drop_pages. This may wait for what was changed there to be written, by
 * other threads: so only of files that others have changed, and behind a lock.
 */
void ops_drop_pages(uint64_t id);
/* Commit what open files still hold, when the session is over. */
struct fs;
void ops_commit_all(struct fs *fs);
/* Know what the process that served before knew (supervisor.h). */
void ops_restore(struct fs *fs, struct fuse_session *se);

#endif
