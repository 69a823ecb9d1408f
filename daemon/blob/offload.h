/* SPDX-License-Identifier: Apache-2.0
 *
 * The S3 backend of a node: the bucket, the cache in front of it, and the
 * migration of local chunks. The operations of blob.h call these functions if
 * blob.offload is set. They block, and fail with TALLY_EAGAIN while the bucket
 * is unavailable.
 */
#ifndef TALLY_DAEMON_BLOB_OFFLOAD_H
#define TALLY_DAEMON_BLOB_OFFLOAD_H

#include "daemon/blob/blob.h"

struct offload;

/* Set b->offload. Does not contact the bucket. */
int offload_start(struct blob *b, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Cancel the requests and join the threads. Both accept NULL. */
void offload_stop(struct offload *o);
void offload_free(struct offload *o);
/* Trim the cache, and return whether the bucket is usable. Call regularly. */
bool offload_tick(struct offload *o);
/* Like bucket_is_failing. Any thread. */
bool offload_is_failing(struct offload *o);

/* Store a chunk in the bucket and the cache. With may_defer, the upload may
 * continue in the background, and only offload_ensure reports its failure. */
int offload_put(struct offload *o, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data, bool may_defer) TALLY_MUST_CHECK;
/* Read a chunk into buf (BLOB_CHUNK bytes) from this node's disk or the bucket,
 * but not from a peer. Fails with TALLY_ENOTFOUND or TALLY_ECORRUPT. */
int offload_get(struct offload *o, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t *buf, uint32_t *out_len) TALLY_MUST_CHECK;
/* Like chunk_get_range, from the cache or the rest of this node's disk. */
int offload_get_local(struct offload *o, const uint8_t hash[BLOB_HASH_LEN],
    struct chunk_range range, uint8_t *buf, uint32_t *out_len) TALLY_MUST_CHECK;
/* Start downloading a chunk into the cache, if a thread is idle. */
void offload_prefetch(struct offload *o, const uint8_t hash[BLOB_HASH_LEN]);
/* Give each of the n chunks a live copy. Fails with TALLY_ECORRUPT if one
 * exists nowhere. */
int offload_ensure(
    struct offload *o, const uint8_t *hashes, size_t n) TALLY_MUST_CHECK;
/* Append the le32 position of each of the n chunks that has neither a live copy
 * nor a local replica. */
int offload_missing(struct offload *o, const uint8_t *hashes, size_t n,
    struct tally_buf *out) TALLY_MUST_CHECK;
/* Put n sorted, referenced chunks in the bucket and remove their local
 * replicas. Continues after a chunk that cannot be found, and notes the state
 * of each in the chunk tracker. */
int offload_migrate(struct offload *o, const uint8_t *hashes, size_t n,
    uint8_t *buf) TALLY_MUST_CHECK;
/* Verify a chunk in the bucket, repair it if possible, and count it in *out.
 * Without must_exist, a missing chunk is TALLY_ENOTFOUND instead. */
int offload_verify(struct offload *o, const uint8_t hash[BLOB_HASH_LEN],
    bool must_exist, uint8_t *buf, struct blob_check *out) TALLY_MUST_CHECK;
/* Record this cluster's position in the bucket, and compare it with the others
 * there. Returns true if its history includes them all. If one proves that a
 * copy of the cluster uses the bucket, raises the alarm bucket_shared. */
bool offload_check_history(struct offload *o);
/* Collect garbage in the bucket, adding to *stats. Calls must not overlap.
 * See struct bucket_collector for is_routine. */
int offload_collect(struct offload *o, bool is_routine,
    struct chunk_stats *stats) TALLY_MUST_CHECK;

#endif
