/* SPDX-License-Identifier: Apache-2.0
 *
 * Protects the chunks of open blobs from garbage collection.
 *
 * Once a blob is replaced or removed, the cluster retains its chunks for
 * blobs.grace. A thread restarts that period (blob/retain) for every open file,
 * four times per period. It does not need to know whether the blob has changed,
 * and the cluster does not need to know when a mount has crashed. To free a
 * full disk, a node shortens the period that it reports, so the thread also
 * watches that.
 * Thread-safe. */
#ifndef TALLY_FS_BLOB_CHUNK_KEEPALIVE_H
#define TALLY_FS_BLOB_CHUNK_KEEPALIVE_H

#include "fs/core/handle.h"

/* Return a reference to the encoded chunk list that h reads, or NULL. */
typedef struct shared_buf *chunk_keepalive_list_fn(struct handle *h);

/* An open file. The members are private. */
struct chunk_keepalive_entry {
	struct chunk_keepalive *owner;
	struct handle *handle;
	chunk_keepalive_list_fn *get_list;
	struct list link;
	tally_msec renewed_ms; /* or opened */
	tally_msec due_ms;     /* unless the period becomes shorter */
};

struct chunk_keepalive *chunk_keepalive_new(struct remote *remote);
/* Stop the thread. All entries must have been removed. */
void chunk_keepalive_free(struct chunk_keepalive *r);

/* Retain h's chunks until e is removed. get_list runs on the thread, and may
 * take the inode's lock, which the callers of these two must not hold. */
void chunk_keepalive_add(struct chunk_keepalive *r,
    struct chunk_keepalive_entry *e, struct handle *h,
    chunk_keepalive_list_fn *get_list);
void chunk_keepalive_remove(struct chunk_keepalive_entry *e);

#endif
