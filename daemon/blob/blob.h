/* SPDX-License-Identifier: Apache-2.0
 *
 * Replication of blob chunks.
 *
 * A blob's record is proposed only after a majority of the voters has stored
 * all its chunks (blob_ensure_quorum). Other members fetch missing chunks in
 * the background. With the S3 backend (offload.h), the bucket takes the place
 * of that majority, and calls fail with TALLY_EAGAIN while it is unavailable.
 *
 * Blocking work runs in job pools, one each for writes, reads, peer requests
 * and inventories. Maintenance and the chunk tracker have a thread each.
 * Workers for peer requests never wait for another node, which rules out
 * distributed deadlock.
 */
#ifndef TALLY_DAEMON_BLOB_BLOB_H
#define TALLY_DAEMON_BLOB_BLOB_H

#include "daemon/apply/apply.h"
#include "base/job.h"
#include "blob/chunk.h"
#include "daemon/blob/bucket.h"
#include "daemon/blob/directory.h"
#include "daemon/transport/transport.h"
#include "daemon/consensus/node.h"
#include "daemon/cluster/cluster.h"
#include "store/store.h"
#include "wire/record/chunk_patch.h"

enum {
	BLOB_WORKERS = 3,         /* per kind; a peer queue holds 3 chunks */
	BLOB_READ_AHEAD = 4,      /* chunks */
	BLOB_TRANSFER_MS = 30000, /* timeout for transferring a chunk */
	BLOB_QUERY_MS = 5000,     /* timeout for MSG_BLOB_HAVE */
	BLOB_NOTICE_MS = 12000,   /* see blob_collect */
};

/* For clients, during BLOB_BUCKET_FAILING. */
#define BLOB_OUTAGE_TEXT                                                       \
	"the object storage for blobs (blobs.s3) is unavailable; "             \
	"see `tally status`, and try again"

/* Likewise for BLOB_VOLUME_MISSING. */
#define BLOB_DETACHED_TEXT                                                     \
	"this node's volume for blobs is missing; see `tally status`, or use another node"

/* Likewise for TALLY_EFULL. */
#define BLOB_FULL_TEXT                                                                     \
	"the disk for blobs is full (min_free_bytes) on this node or on too many voters; " \
	"`tally status` shows what takes the space, and how to free it"

struct blob;

struct blob_opts {
	struct store *store;
	struct apply *apply;
	struct node *node;
	struct transport *transport; /* NULL on a standalone node */
	struct cluster *cluster;     /* likewise */
	uint64_t id;
	struct blob_directory directory; /* after blob_directory_open */
	struct bucket_opts
	    bucket;               /* the location is "" for the local backend */
	uint64_t cache_bytes;     /* for chunks from the bucket */
	const char *scrub_cursor; /* file; must outlive the service */
	uint64_t min_free_bytes;
	const char *archive;   /* its location, or "" */
	unsigned grace_s;      /* retention of unreferenced chunks */
	unsigned scrub_s;      /* duration of a scrub pass; 0 = never */
	bool is_scrub_limited; /* in a bucket, take longer to save traffic */
	/* As in job_pool_opts, for the jobs of blob_submit. */
	void (*on_accepted)(void *arg);
	void (*on_finished)(struct job *j, void *arg);
	void *arg;
};

int blob_start(const struct blob_opts *opts, struct blob **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Finish the queued jobs and join the threads. Call before cluster_stop, and
 * not on the peer thread. Later peer requests are refused. */
void blob_stop(struct blob *b);
void blob_free(struct blob *b); /* after transport_stop */
/* Handle a MSG_BLOB_* request. Peer thread only. */
void blob_on_request(struct blob *b, struct transport_req *r);
/* Take an inventory on a worker. Any thread. Returns false, without calling
 * back, if the service is stopping or busy. */
bool blob_start_inventory(struct blob *b, struct chunk_inventory *s);
/* Add members to the open object: "blobs", the first 1,000 of the "total" that
 * have a chunk that no reachable member has, and "history_chunks", the number
 * of such chunks that only the history retains. Fails with TALLY_EAGAIN instead
 * of finding none in a state that is not current. Any thread;
 * does not block. */
struct json_writer;
int blob_put_lost(struct blob *b, struct json_writer *out) TALLY_MUST_CHECK;

enum blob_kind { BLOB_WRITES, BLOB_READS };

/* Queue j for a worker of that kind. API thread only. done is always called,
 * and never from within this call; a refusal by the pool is in j->err. */
void blob_submit(struct blob *b, enum blob_kind kind, struct job *j);

/* Why calls fail with TALLY_EAGAIN on this node,
 * whatever the other members do. */
enum blob_outage {
	BLOB_NO_OUTAGE,
	BLOB_BUCKET_FAILING,
	BLOB_VOLUME_MISSING, /* or another cluster has claimed it */
};
/* Return what was last observed. Any thread; does not block. b may be NULL. */
enum blob_outage blob_outage(struct blob *b);
/* Likewise for the bytes that uploads may still use on this node's disk. With a
 * bucket, that is UINT64_MAX. */
uint64_t blob_free_bytes(struct blob *b);

/* --- blocking operations, for use within jobs */

/* Store a chunk locally and on a majority of the voters. Fails with
 * TALLY_EFULL, TALLY_EIO or TALLY_ENOQUORUM, or with TALLY_EAGAIN while the
 * directory is not this node's. */
int blob_put(struct blob *b, struct tally_bytes data,
    uint8_t out_hash[BLOB_HASH_LEN]) TALLY_MUST_CHECK;
/* Like blob_put, but an upload to the bucket may continue in the background.
 * The chunk is stored only when blob_ensure_quorum has succeeded. */
int blob_put_deferred(struct blob *b, struct tally_bytes data,
    uint8_t out_hash[BLOB_HASH_LEN]) TALLY_MUST_CHECK;
/* Build the result of a valid edit in buf (BLOB_CHUNK bytes) and compute its
 * hash. Unless it is to be stored whole, write its patch file to the empty
 * out_patch; see chunk_make_patch for patch_base. Stores nothing. Fails like
 * blob_get for the edited chunk. */
int blob_edit(struct blob *b, const struct chunk_edit *e,
    const struct chunk_base *patch_base, uint8_t *buf,
    uint8_t out_hash[BLOB_HASH_LEN],
    struct tally_buf *out_patch) TALLY_MUST_CHECK;
/* Like blob_put for the results of blob_edit. Every member stores it in the
 * same form, so it takes the same space on each. */
int blob_put_edited(struct blob *b, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data, struct tally_bytes patch) TALLY_MUST_CHECK;
/* Restart the grace periods of the local replicas of l, for a reader. */
void blob_touch(struct blob *b, const struct blob_list *l);
/* Announce that a chunk will be read soon. Does not wait for it. */
void blob_prefetch(struct blob *b, const uint8_t hash[BLOB_HASH_LEN]);
/* Read a chunk into buf (BLOB_CHUNK bytes), repairing a missing or corrupt one
 * from another member, or rebuilding one that the history retains as a patch.
 * Fails with TALLY_EAGAIN if a member that may have it is unreachable, or with
 * TALLY_ECORRUPT if no valid replica exists. */
int blob_get(struct blob *b, const uint8_t hash[BLOB_HASH_LEN], uint8_t *buf,
    uint32_t *out_len) TALLY_MUST_CHECK;
/* Like blob_get, but only from the local disk. */
int blob_get_local(struct blob *b, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t *buf, uint32_t *out_len) TALLY_MUST_CHECK;
/* The same for part of a chunk; see chunk_get_range. */
int blob_get_local_range(struct blob *b, const uint8_t hash[BLOB_HASH_LEN],
    struct chunk_range range, uint8_t *buf, uint32_t *out_len) TALLY_MUST_CHECK;
/* Return the value for cmd.chunk_epoch. Get it before the chunks of the command
 * are stored or passed to blob_ensure_quorum. Any thread; b may be NULL. */
uint64_t blob_epoch(struct blob *b);
/* Replicate the chunks of l to a majority of the voters where necessary, and
 * restart their grace periods. Fails like blob_put, or with TALLY_ECORRUPT if a
 * chunk exists nowhere. */
int blob_ensure_quorum(
    struct blob *b, const struct blob_list *l) TALLY_MUST_CHECK;
/* Likewise, but first store those that the history retains only as patches.
 * They are stored whole, so the caller has claimed them. */
int blob_ensure_rebuilt(
    struct blob *b, const struct blob_list *l) TALLY_MUST_CHECK;
/* Fail with TALLY_EINVAL if the lengths of the chunks contradict l->size, or
 * like blob_get. With a bucket, only the last chunk is compared, since the
 * others might have to be downloaded. */
int blob_check_lengths(
    struct blob *b, const struct blob_list *l) TALLY_MUST_CHECK;
/* Check that each chunk of l exists or can be rebuilt, without storing it on a
 * majority. Fails like blob_get. */
int blob_find(struct blob *b, const struct blob_list *l) TALLY_MUST_CHECK;
/* The blob that a command will replace, named as in struct cmd. */
struct blob_target {
	struct tally_bytes tenant;
	uint64_t at;
	struct tally_bytes path;
	bool is_update; /* the client has edited that blob */
};
/* Append the patches of a CMD_SET for replacing the target with l, whose
 * chunks are stored. What cannot be patched, for any reason, is left out. */
void blob_make_patches(struct blob *b, const struct blob_target *target,
    const struct blob_list *l, struct tally_buf *out);
/* The result of verifying chunks. */
struct blob_check {
	uint64_t bytes; /* of the intact chunks; only for a bucket */
	uint64_t chunks;
	uint64_t corrupt; /* or missing */
	uint64_t repaired;
	/* An intact copy exists elsewhere, but this node cannot store it. */
	uint64_t unstored;
	/* Not in corrupt: beyond repair, but only the history retains them. */
	uint64_t lost_past;
};
/* Return the number of corrupt chunks of which no intact copy was found. */
static inline uint64_t blob_check_lost(const struct blob_check *c)
{
	return c->corrupt - c->repaired - c->unstored;
}
/* Describe the unstored chunks of c, and return the error for them. */
int blob_fail_unstored(const struct blob_check *c, struct tally_errmsg *msg);
/* Verify the local replicas of the chunks of l, and repair bad ones. */
int blob_verify(struct blob *b, const struct blob_list *l,
    struct blob_check *out) TALLY_MUST_CHECK;
/* Reduce hashes to the chunks that blob_verify finds to be lost. Unless
 * is_thorough, only those that are absent or known to be corrupt are read. */
int blob_filter_lost(struct blob *b, struct tally_buf *hashes, bool is_thorough,
    struct job_progress *progress) TALLY_MUST_CHECK;
/* Like blob_verify, for all blobs. Any thread that may block. Calls fn before
 * the first chunk and after each one; a nonzero result aborts and is
 * returned. */
int blob_scrub_all(struct blob *b,
    int (*fn)(const struct blob_check *done, uint64_t total, void *arg),
    void *arg) TALLY_MUST_CHECK;

/* Remove the chunks that have been unused for the grace period. Any thread that
 * may block. Fails with TALLY_EAGAIN without a quorum or while the directory
 * is not this node's, or with TALLY_EBUSY during blob_hold and while a member
 * is held for writes that this node lacks.
 *
 * Two CMD_COLLECT that are BLOB_NOTICE_MS apart shorten that period. After each
 * one, every node collects by itself. The second collection removes what the
 * first found unused, unless it has been used since. */
int blob_collect(struct blob *b, struct chunk_stats *out) TALLY_MUST_CHECK;
/* See chunk_usage. Any thread. */
struct chunk_stats blob_usage(struct blob *b);
/* Return the grace period that clients can count on now, in seconds. Between
 * those two collections, it is BLOB_NOTICE_MS. Any thread. */
unsigned blob_grace_s(struct blob *b);
/* Suspend or resume garbage collection. Calls nest. Any thread. */
void blob_hold(struct blob *b, bool is_held);
/* Its two halves. The first does not block, and lets a running collection
 * continue. The second waits for the end of that collection. */
void blob_hold_later(struct blob *b, bool is_held);
void blob_wait_for_collection(struct blob *b);

#endif
