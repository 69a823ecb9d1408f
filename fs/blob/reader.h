/* SPDX-License-Identifier: Apache-2.0
 *
 * Reads committed blob content. A reader retains a few chunks, identified by
 * hash, and fetches ahead during sequential reads. Thread-safe.
 */
#ifndef TALLY_FS_BLOB_READER_H
#define TALLY_FS_BLOB_READER_H

#include "fs/core/ops_table.h"
#include "fs/rpc/remote_fs.h"

struct reader;

struct reader *reader_new(struct remote *remote);
void reader_free(struct reader *r); /* accepts NULL */

/* Return up to len bytes at offset of the blob that list describes. */
int reader_read(struct reader *r, struct caller *c,
    const struct blob_list *list, uint64_t offset, size_t len,
    struct file_data *out) TALLY_MUST_CHECK;

#endif
