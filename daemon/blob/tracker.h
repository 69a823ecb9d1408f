/* SPDX-License-Identifier: Apache-2.0
 *
 * The chunk tracker: which referenced chunks this node lacks.
 *
 * Its thread never waits for another node or for the bucket, so it reports even
 * while transfers are stuck. Twice per second, it
 *
 *  - looks up the chunks of the blobs in the change feed;
 *  - lists all blobs if any has changed, which yields their size and drops the
 *    chunks that are no longer referenced (large stores pause in between);
 *  - lists the chunks of the history too, and looks up the new ones. That gets
 *    0.5 % of the time, unless a chunk that needs work is in no current blob;
 *  - looks up the next TRACKER_AUDIT_STEP chunks of the lists, to find deleted
 *    files. It looks up all of them when another directory appears at the path.
 *
 * The maintenance thread takes the chunks that were not found, and notes what
 * has become of them. With the S3 backend, it also performs the lookups.
 *
 * A blob commits once a majority has its chunks, so on the other nodes they may
 * still be in transit. A chunk therefore counts as missing only after
 * TRACKER_TRANSIT_MS, unless the node has been out of date.
 *
 * A chunk that only the history retains is missing like any other while it can
 * be fetched. Once it is lost, it is counted apart and raises no alarm.
 *
 * A lookup does not read the chunk. Those that a read or a scrub has found to
 * be bad are therefore saved in TRACKER_BAD_FILE, and stay missing after a
 * restart.
 *
 * The results are the report of daemon/cluster/coverage.h, the alarms
 * chunk_missing and chunk_lost, and the metrics. Any thread, unless noted.
 */
#ifndef TALLY_DAEMON_BLOB_TRACKER_H
#define TALLY_DAEMON_BLOB_TRACKER_H

#include "daemon/blob/blob.h"

#define TRACKER_BAD_FILE "blobs-corrupt" /* in the data directory */

enum {
	TRACKER_TRANSIT_MS = 3000,
	TRACKER_AUDIT_STEP = 2048,
};

struct chunk_tracker;

enum tracker_state {
	TRACKER_STORED,
	TRACKER_UNCHECKED,  /* not looked up in the bucket yet */
	TRACKER_UNMIGRATED, /* has a local replica,
			     * which is to be moved there */
	TRACKER_MISSING,
	TRACKER_LOST, /* missing, and no reachable member has it */
};

struct chunk_tracker *tracker_new(struct blob *b);
void tracker_free(struct chunk_tracker *c);
/* The thread's function. It returns when blob_stop is called. */
void *tracker_main(void *tracker);

/* Replace out with the sorted hashes of the chunks that need work and were not
 * taken in the last seconds. Returns true if the node's state is current and no
 * other chunk needs work. */
bool tracker_take(struct chunk_tracker *c, struct tally_buf *out);
/* Record the state of a chunk. Ignored unless the chunk needs work. */
void tracker_mark(struct chunk_tracker *c, const uint8_t hash[BLOB_HASH_LEN],
    enum tracker_state state);
/* Record that a chunk is unreadable. It is missing until it is noted as stored,
 * even if a file or object of its name exists. */
void tracker_mark_bad(
    struct chunk_tracker *c, const uint8_t hash[BLOB_HASH_LEN]);
bool tracker_is_bad(struct chunk_tracker *c, const uint8_t hash[BLOB_HASH_LEN]);
/* Return whether the chunk is on the local disk and not known to be bad, and
 * restart its grace period. Blocks. */
bool tracker_has(struct chunk_tracker *c, const uint8_t hash[BLOB_HASH_LEN]);
/* Return whether the last count was made on a current state. */
bool tracker_is_current(struct chunk_tracker *c);
/* Return true once after each audit pass, when chunk_recount is due. */
bool tracker_wants_recount(struct chunk_tracker *c);

/* Have n sorted chunks looked up in the bucket if they are still referenced.
 * Any thread. */
void tracker_check(struct chunk_tracker *c, const uint8_t *hashes, size_t n);

#endif
