/* SPDX-License-Identifier: Apache-2.0
 *
 * Reads stored blob content. A reader caches pieces of chunks, identified by
 * hash, and fetches what its plan (fs/util/read_plan.h) decides.
 * Thread-safe. */
#ifndef TALLY_FS_BLOB_READER_H
#define TALLY_FS_BLOB_READER_H

#include "fs/core/ops_table.h"
#include "fs/rpc/remote_fs.h"

struct reader;

struct reader *reader_new(struct remote *remote);
void reader_free(struct reader *r); /* accepts NULL */

/* Cache the first bytes of a blob in a reader that has not been used yet. Takes
 * over the memory of head, which may be empty. */
void reader_set_head(
    struct reader *r, const struct blob_list *list, struct tally_buf *head);

/* Return up to len bytes at offset of the blob that list describes. */
int reader_read(struct reader *r, struct caller *c,
    const struct blob_list *list, uint64_t offset, size_t len,
    struct file_data *out) TALLY_MUST_CHECK;

#endif
