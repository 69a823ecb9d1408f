/* SPDX-License-Identifier: Apache-2.0
 *
 * Files of events/: each is a topic. What is appended is published, a line an
 * event; what is read is the events that are kept, as they were written. Safe
 * from any thread.
 *
 * Old events go while the file is open. So byte 0 is the oldest event that was
 * there when somebody opened the file first, as long as it is open; the size
 * never falls meanwhile, and who follows the end gets each event once. A reader
 * of what is gone by now goes on with what is still there.
 */
#ifndef TALLY_FS_VIRTUAL_TOPIC_H
#define TALLY_FS_VIRTUAL_TOPIC_H

#include "base/buf.h"
#include "fs/util/caller.h"
#include "fs/core/dir.h"
#include "fs/core/fs.h"
#include "fs/core/handle.h"

/* TALLY_ENOTFOUND: there is no such topic. */
int topic_check(
    struct fs *fs, struct caller *c, const char *name) TALLY_MUST_CHECK;
int topic_list(struct fs *fs, struct caller *c, struct dir *d) TALLY_MUST_CHECK;
int topic_stat(struct fs *fs, struct caller *c, struct inode *n,
    struct stat *out) TALLY_MUST_CHECK;
/* A topic without events. */
int topic_create(struct fs *fs, struct caller *c, const char *name,
    uint32_t perm, bool excl) TALLY_MUST_CHECK;
/* Owner, mode and times: TALLY_EPERM for a size. */
struct keys_change;
int topic_change(struct fs *fs, struct caller *c, struct inode *n,
    const struct keys_change *change) TALLY_MUST_CHECK;
int topic_unlink(
    struct fs *fs, struct caller *c, const char *name) TALLY_MUST_CHECK;

/* O_TRUNC does nothing: `echo x > events/t` publishes, too. */
int topic_open(struct fs *fs, struct caller *c, struct inode *n, int flags,
    struct handle **out) TALLY_MUST_CHECK;
/* It was open in the process before this one, and began there. */
void topic_go_on(struct handle *h, uint64_t base);
int topic_read(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct tally_buf *out) TALLY_MUST_CHECK;
/* Whole lines are published before it returns. */
int topic_write(struct fs *fs, struct caller *c, struct handle *h,
    struct tally_bytes body) TALLY_MUST_CHECK;
/* Is there the beginning of a line? */
bool topic_began(struct handle *h);
/* A line without its end is an event when who opened the file closes it. */
int topic_flush(
    struct fs *fs, struct caller *c, struct handle *h) TALLY_MUST_CHECK;
void topic_release(struct fs *fs, struct caller *c, struct handle *h);

#endif
