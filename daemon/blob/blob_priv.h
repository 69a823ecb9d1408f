/* SPDX-License-Identifier: Apache-2.0
 *
 * Internal definitions of chunk replication and maintenance.
 */
#ifndef TALLY_DAEMON_BLOB_BLOB_PRIV_H
#define TALLY_DAEMON_BLOB_BLOB_PRIV_H

#include "daemon/blob/blob.h"

#include <pthread.h>

#include "daemon/blob/editor.h"
#include "daemon/blob/tracker.h"
#include "daemon/blob/offload.h"
#include "wire/record/entry.h"
#include "wire/replication/msg.h"

/* The pools after those of enum blob_kind. */
enum { BLOB_PEERS = BLOB_READS + 1, BLOB_INVENTORIES, BLOB_POOLS };

struct blob {
	struct blob_opts opts;
	struct chunks *chunks;
	struct chunk_tracker *tracker;
	struct chunk_editor *editor;
	struct offload *offload; /* NULL for the local backend */
	_Atomic enum blob_directory_state directory; /* as last observed */
	_Atomic uint64_t free_bytes;                 /* likewise */
	struct job_pool *pools[BLOB_POOLS];
	struct completion stopping;
	pthread_mutex_t lock;
	pthread_cond_t replied; /* a peer has replied */
	unsigned holds;
	bool is_started; /* the threads are running */
	pthread_t maintenance, tracker_thread;
	pthread_mutex_t marking; /* one blob_collect at a time */
	/* When the first collection after the latest CMD_COLLECT ended (0 =
	 * none has), and the epoch that a majority confirmed after that, or
	 * else the one at the start. Changed under marking. */
	_Atomic tally_msec marked_ms;
	_Atomic uint64_t marked_epoch;
	pthread_mutex_t collecting;
	pthread_mutex_t
	    fetching;          /* one fetch at a time, to fit the peer queue */
	uint64_t fetched_from; /* last source; protected by fetching */
};

bool blob_is_stopping(struct blob *b);
/* Wait for ms. Returns false, possibly earlier, if the service is stopping. */
bool blob_sleep(struct blob *b, unsigned ms);
/* Update the metrics of the local chunks, and blob_free_bytes. */
void blob_set_usage(struct blob *b);
/* Fail with TALLY_EAGAIN unless the directory is this node's. */
int blob_check_directory(struct blob *b) TALLY_MUST_CHECK;
/* Return whether this node reads no state older than revision: it has applied
 * that revision, and blob_hold is not in effect. */
bool blob_is_idle(struct blob *b, uint64_t revision);
/* Durably store a chunk on the local disk, whole if patch is empty; see
 * chunk_put_patch. The caller checks the directory first unless the chunk comes
 * from another member. */
int blob_put_local(struct blob *b, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data, struct tally_bytes patch) TALLY_MUST_CHECK;
#define BLOB_NO_PATCH ((struct tally_bytes){NULL, 0})
/* Append the le32 position of each of n chunks that this node's backend lacks,
 * and restart the grace periods of the others. */
int blob_missing(struct blob *b, const uint8_t *hashes, uint32_t n,
    struct tally_buf *out) TALLY_MUST_CHECK;

/* --- replication.c */

/* Like blob_get, but without the use of patches. */
int blob_get_whole(struct blob *b, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t *buf, uint32_t *out_len) TALLY_MUST_CHECK;
/* Fetch a chunk from any member into buf and store it locally. */
int blob_fetch(struct blob *b, const uint8_t hash[BLOB_HASH_LEN], uint8_t *buf,
    uint32_t *out_len) TALLY_MUST_CHECK;
/* Where the chunks of a list are. */
struct blob_placement {
	coverage_set asked; /* the members that are reachable */
	coverage_set responded;
	coverage_set *holders; /* per chunk; the caller frees it */
};
/* Ask nids members, which may include this node, which of n chunks they have. A
 * member is bit i of the sets if it is ids[i]. */
struct blob_placement blob_locate(struct blob *b, const uint64_t *ids,
    size_t nids, const uint8_t *hashes, size_t n);
/* Return whether blob_is_idle holds on every member for the current state. */
bool blob_members_are_idle(struct blob *b);
/* Return whether this node collects and scrubs the bucket, as the leader. */
bool blob_owns_bucket(struct blob *b);
enum { BLOB_USED_MAX = 1 << 30 }; /* bytes of hashes: 128 TiB of blobs */

/* Wait until all previously acknowledged writes are visible locally. Fails with
 * TALLY_EAGAIN without a quorum. */
int blob_catch_up(struct blob *b) TALLY_MUST_CHECK;
/* Wait until this log index is visible locally, or fail with TALLY_EAGAIN. */
int blob_wait_visible(struct blob *b, uint64_t index) TALLY_MUST_CHECK;

/* --- patch.c */

/* Build a chunk in buf (BLOB_CHUNK bytes) from the patches in the history, and
 * verify it. Fails like blob_get, or with TALLY_ENOTFOUND if there are none. */
int blob_rebuild(struct blob *b, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t *buf, uint32_t *out_len) TALLY_MUST_CHECK;

/* --- maintenance.c */

void *blob_maintenance_main(void *blob);
/* --- references.c */

/* Sort a list of hashes and remove duplicates; search such a list. */
void blob_sort(struct tally_buf *hashes);
bool blob_is_among(const struct tally_buf *hashes, const uint8_t *hash);
/* Append the hashes of e, if it is a blob. */
int blob_list_entry(
    const struct entry *e, struct tally_buf *out) TALLY_MUST_CHECK;
/* Likewise for all current and staged blobs, including duplicates. */
int blob_list_current(
    struct store_txn *t, struct tally_buf *out) TALLY_MUST_CHECK;
/* Write to the empty buffer the sorted hashes of the chunks that the archive
 * has yet to store. If the journal is unreadable, it cannot store any. */
void blob_list_unarchived(struct blob *b, struct tally_buf *out);
/* Replace out with the sorted hashes of those chunks and of the history's. If
 * out_current is not NULL, it receives only the former. */
int blob_list_all(struct blob *b, struct tally_buf *out,
    struct tally_buf *out_current) TALLY_MUST_CHECK;
/* Likewise, after blob_catch_up. */
int blob_used(struct blob *b, struct tally_buf *out,
    struct tally_buf *out_current) TALLY_MUST_CHECK;

/* --- scrub.c */

/* The background scrub's current pass. */
struct blob_scrub {
	struct tally_buf hashes; /* sorted */
	size_t first, next;      /* positions at start_ms and now */
	tally_msec start_ms;     /* 0 = no pass has begun */
	tally_msec resume_ms;    /* see blob_opts.is_scrub_limited */
};

/* Verify the chunks that are due; buf holds one chunk. */
void blob_scrub_tick(struct blob *b, struct blob_scrub *s, uint8_t *buf);

#endif
