/* SPDX-License-Identifier: Apache-2.0
 *
 * The daemon's routes for blobs, as remote.h has those for all files.
 */
#ifndef TALLY_FS_RPC_REMOTE_BLOB_H
#define TALLY_FS_RPC_REMOTE_BLOB_H

#include "fs/rpc/remote.h"
#include "wire/blob.h"

/* Durable on a majority when it returns 0. */
int remote_chunk_put(struct remote *r, struct caller *c,
    struct tally_bytes data, uint8_t out_hash[BLOB_HASH_LEN]) TALLY_MUST_CHECK;
/* In place of what out has; its memory is used again. */
int remote_chunk_get(struct remote *r, struct caller *c,
    const uint8_t hash[BLOB_HASH_LEN], struct tally_buf *out) TALLY_MUST_CHECK;

struct remote_commit {
	struct remote_at at;
	bool excl;     /* TALLY_EEXIST if there is an entry */
	uint32_t perm; /* if it is created, with the owner */
	uint32_t uid;
	uint32_t gid;
	uint64_t size;
	struct tally_bytes hashes;
};
int remote_commit(struct remote *r, struct caller *c,
    const struct remote_commit *m, struct tally_attr *out) TALLY_MUST_CHECK;
/* Chunks that are still needed: they are not collected for a while. */
int remote_remind(struct remote *r, struct caller *c, uint64_t size,
    struct tally_bytes hashes) TALLY_MUST_CHECK;

#endif
