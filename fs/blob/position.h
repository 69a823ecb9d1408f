/* SPDX-License-Identifier: Apache-2.0
 *
 * Infers how far a blob has been read (core/overwrite.h).
 *
 * The kernel reports only the pages that it lacks, and fetches them ahead. Of a
 * small blob, that shows nothing, so its reader counts as finished soon after
 * it may have begun. Of a larger one, the kernel is made to fetch the first and
 * the last page again after each open. Mappings look like reads, so a program
 * is recognized by its first bytes. An execute bit is weaker evidence, since
 * logs can have one too: its reader does not count as finished until it polls.
 *
 * Any thread. These functions take the file lock.
 */
#ifndef TALLY_FS_BLOB_POSITION_H
#define TALLY_FS_BLOB_POSITION_H

#include "fs/core/handle.h"

/* Begin with the reader h, which is being opened on content of this size. The
 * reply must wait for kernel_attr_wait(). */
void position_open(struct handle *h, uint64_t size);
/* Record a read of len bytes, before it is served. */
void position_begin_read(
    const struct caller *c, struct handle *h, uint64_t offset, size_t len);
/* Record the first bytes of the content that h reads. */
void position_see_head(struct handle *h, struct tally_bytes head);

#endif
