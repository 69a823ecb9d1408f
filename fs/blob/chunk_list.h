/* SPDX-License-Identifier: Apache-2.0
 *
 * A blob's encoded chunk list, as the mount holds it in a shared buffer.
 */
#ifndef TALLY_FS_BLOB_CHUNK_LIST_H
#define TALLY_FS_BLOB_CHUNK_LIST_H

#include "fs/util/caller.h"
#include "fs/util/shared_buf.h"
#include "wire/record/blob.h"

/* Fail with TALLY_EIO, and a message in c, if buf is malformed. */
int chunk_list_check(
    struct caller *c, const struct shared_buf *buf) TALLY_MUST_CHECK;
/* Decode buf, which must be valid, or NULL for an empty list. The result points
 * into buf. */
struct blob_list chunk_list_of(const struct shared_buf *buf);
/* Return true if both lists are the same; false if a is NULL. */
bool chunk_list_eq(const struct shared_buf *a, const struct shared_buf *b);

#endif
