/* SPDX-License-Identifier: Apache-2.0
 *
 * The working copy of a blob: its chunk list, and the few chunks that are being
 * changed. Other chunks are uploaded as the writer moves on, so memory use does
 * not grow with the file. A draft has one user at a time.
 */
#ifndef TALLY_FS_BLOB_DRAFT_H
#define TALLY_FS_BLOB_DRAFT_H

#include "fs/rpc/remote_fs.h"

struct draft;

/* Start with a copy of list. */
struct draft *draft_new(struct remote *remote, const struct blob_list *list);
void draft_free(struct draft *d); /* accepts NULL */
uint64_t draft_size(const struct draft *d);

/* Append up to len bytes at offset to out. */
int draft_read(struct draft *d, struct caller *c, uint64_t offset, size_t len,
    struct tally_buf *out) TALLY_MUST_CHECK;
/* Write at offset, filling a gap with zeros. *out_done is the number of bytes
 * written, also after a failure. */
int draft_write(struct draft *d, struct caller *c, uint64_t offset,
    struct tally_bytes body, size_t *out_done) TALLY_MUST_CHECK;
int draft_resize(
    struct draft *d, struct caller *c, uint64_t size) TALLY_MUST_CHECK;
/* Upload all changed chunks. *out is valid until d is changed. */
int draft_upload(
    struct draft *d, struct caller *c, struct blob_list *out) TALLY_MUST_CHECK;

#endif
