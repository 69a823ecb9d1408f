/* SPDX-License-Identifier: Apache-2.0
 *
 * Protects the chunks of open blobs from garbage collection.
 *
 * Once a blob is replaced or removed, the cluster retains its chunks for
 * blobs.grace. A thread restarts that period (blob/retain) for every open file,
 * four times per period. It does not need to know whether the blob has changed,
 * and the cluster does not need to know when a mount has crashed. Thread-safe.
 */
#ifndef TALLY_FS_BLOB_RETENTION_H
#define TALLY_FS_BLOB_RETENTION_H

#include "fs/core/handle.h"

/* Return a reference to the encoded chunk list that h reads, or NULL. */
typedef struct shared_buf *retention_list_fn(struct handle *h);

/* An open file. The members are private. */
struct retention_entry {
	struct retention *owner;
	struct handle *handle;
	retention_list_fn *get_list;
	struct list link;
	tally_msec due_ms;
};

struct retention *retention_new(struct remote *remote);
/* Stop the thread. All entries must have been removed. */
void retention_free(struct retention *r);

/* Retain h's chunks until e is removed. get_list runs on the thread, and may
 * take the inode's lock, which the callers of these two must not hold. */
void retention_add(struct retention *r, struct retention_entry *e,
    struct handle *h, retention_list_fn *get_list);
void retention_remove(struct retention_entry *e);

#endif
