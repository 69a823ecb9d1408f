/* SPDX-License-Identifier: Apache-2.0
 *
 * The working copy of a blob: its chunk list, and the few chunks that are being
 * changed. Other chunks are uploaded as the writer moves on, so memory use does
 * not grow with the file. A pending upload has one user at a time.
 */
#ifndef TALLY_FS_BLOB_PENDING_H
#define TALLY_FS_BLOB_PENDING_H

#include "fs/rpc/remote_fs.h"

struct pending;

/* Start with a copy of list. */
struct pending *pending_new(
    struct remote *remote, const struct blob_list *list);
void pending_free(struct pending *d); /* accepts NULL */
uint64_t pending_size(const struct pending *d);

/* Append up to len bytes at offset to out. */
int pending_read(struct pending *d, struct caller *c, uint64_t offset,
    size_t len, struct tally_buf *out) TALLY_MUST_CHECK;
/* Return true if the len bytes at offset lie in stored chunks that d does not
 * hold in memory. A reader can then read them with *out, which describes the
 * content up to the next chunk in memory and is valid until d is changed. */
bool pending_is_stored(const struct pending *d, uint64_t offset, size_t len,
    struct blob_list *out);
/* Write at offset, filling a gap with zeros. *out_done is the number of bytes
 * written, also after a failure. */
int pending_write(struct pending *d, struct caller *c, uint64_t offset,
    struct tally_bytes body, size_t *out_done) TALLY_MUST_CHECK;
int pending_resize(
    struct pending *d, struct caller *c, uint64_t size) TALLY_MUST_CHECK;
/* Upload all changed chunks. *out is valid until d is changed. */
int pending_upload(struct pending *d, struct caller *c,
    struct blob_list *out) TALLY_MUST_CHECK;
/* If d is one changed chunk that a commit may carry, set out->list and
 * out->content, and return true. They are valid until d is changed. */
bool pending_inline(struct pending *d, struct remote_commit *out);

/* Return true if err can mean that a stored chunk, on which changes are based,
 * has been collected or is no longer granted to this client. */
static inline bool pending_lacks_base(int err)
{
	return err == TALLY_ECORRUPT || err == TALLY_EACCES;
}

#endif
