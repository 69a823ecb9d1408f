/* SPDX-License-Identifier: Apache-2.0
 *
 * Files below blobs/. A reader holds the list of chunks of one version, so what
 * it reads is never torn, and a few chunks; the kernel keeps what was read
 * (page.h). Writers of a file share a draft: its list, and the few
 * chunks that are being changed; each is sent while the next ones are written,
 * so memory does not grow with the file. The draft becomes the blob in one step
 *
 *	on flush	of the process that opened the file, if it was written
 *	on fsync, and before anything else is done to the file
 *	on release	by whoever was last
 *
 * so others see the old file or the new one. handle.h has the same rules for
 * values; the stage of file.h is not used here, but who works on a draft enters
 * the file as there.
 */
#ifndef TALLY_FS_BLOB_BLOB_H
#define TALLY_FS_BLOB_BLOB_H

#include "fs/util/caller.h"
#include "fs/core/fs.h"
#include "fs/core/handle.h"

struct blob_view; /* of a handle */
struct remote_at;
struct blob_draft; /* of a file */

void blob_view_free(struct blob_view *v);
void blob_draft_free(struct blob_draft *d);

int blob_open(struct fs *fs, struct caller *c, struct inode *n, int flags,
    struct handle **out) TALLY_MUST_CHECK;
/* n was created just now: by blob_make, or it is pending. */
struct handle *blob_created(
    struct fs *fs, const struct caller *c, struct inode *n, int flags);
/* An empty one; TALLY_EEXIST if there is any. */
int blob_make(struct fs *fs, struct caller *c, const struct remote_at *at,
    uint32_t perm, struct tally_attr *out) TALLY_MUST_CHECK;
/* Appended to out. */
int blob_read(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct tally_buf *out) TALLY_MUST_CHECK;
/* *out_done: less than all where the rest failed. */
int blob_write(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, struct tally_bytes body,
    size_t *out_done) TALLY_MUST_CHECK;
int blob_flush(
    struct fs *fs, struct caller *c, struct handle *h) TALLY_MUST_CHECK;
/* Commit what was written to n. */
int blob_sync(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
int blob_truncate(struct fs *fs, struct caller *c, struct inode *n,
    struct handle *h, uint64_t size) TALLY_MUST_CHECK;
/* The last chance of what h wrote. */
void blob_release(struct fs *fs, struct caller *c, struct handle *h);
/* Somebody may be writing n, and rest: its chunks are still wanted. */
void blob_remind(struct fs *fs, struct inode *n);
/* Size of n as its own writer sees it. */
bool blob_own_size(struct inode *n, const struct caller *c, uint64_t *out_size);

#endif
