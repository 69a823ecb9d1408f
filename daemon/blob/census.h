/* SPDX-License-Identifier: Apache-2.0
 *
 * The census: which referenced chunks this node lacks.
 *
 * Its thread never waits for another node or for the bucket, so it reports even
 * while transfers are stuck. Twice per second, it
 *
 *  - looks up the chunks of the blobs in the change feed;
 *  - lists all blobs if any has changed, which yields their size and drops the
 *    chunks that are no longer referenced (large stores pause in between);
 *  - lists the chunks of the history too, and looks up the new ones. That gets
 *    0.5 % of the time, unless a chunk that needs work is in no current blob;
 *  - looks up the next CENSUS_AUDIT_STEP chunks of the lists, to find deleted
 *    files. It looks up all of them when another directory appears at the path.
 *
 * The maintenance thread takes the chunks that were not found, and notes what
 * has become of them. With the S3 backend, it also performs the lookups.
 *
 * A blob commits once a majority has its chunks, so on the other nodes they may
 * still be in transit. A chunk therefore counts as missing only after
 * CENSUS_TRANSIT_MS, unless the node has been out of date.
 *
 * A chunk that only the history retains is missing like any other while it can
 * be fetched. Once it is lost, it is counted apart and raises no alarm.
 *
 * A lookup does not read the chunk. Those that a read or a scrub has found to
 * be bad are therefore saved in CENSUS_BAD_FILE, and stay missing after a
 * restart.
 *
 * The results are the report of daemon/cluster/coverage.h, the alarms
 * chunk_missing and chunk_lost, and the metrics. Any thread, unless noted.
 */
#ifndef TALLY_DAEMON_BLOB_CENSUS_H
#define TALLY_DAEMON_BLOB_CENSUS_H

#include "daemon/blob/blob.h"

#define CENSUS_BAD_FILE "blobs-corrupt" /* in the data directory */

enum {
	CENSUS_TRANSIT_MS = 3000,
	CENSUS_AUDIT_STEP = 2048,
};

struct census;

enum census_state {
	CENSUS_STORED,
	CENSUS_UNCHECKED,  /* not looked up in the bucket yet */
	CENSUS_UNMIGRATED, /* has a local replica, which is to be moved there */
	CENSUS_MISSING,
	CENSUS_LOST, /* missing, and no reachable member has it */
};

struct census *census_new(struct blob *b);
void census_free(struct census *c);
/* The thread's function. It returns when blob_stop is called. */
void *census_main(void *census);

/* Replace out with the sorted hashes of the chunks that need work and were not
 * taken in the last seconds. Returns true if the node's state is current and no
 * other chunk needs work. */
bool census_take(struct census *c, struct tally_buf *out);
/* Record the state of a chunk. Ignored unless the chunk needs work. */
void census_mark(struct census *c, const uint8_t hash[BLOB_HASH_LEN],
    enum census_state state);
/* Record that a chunk is unreadable. It is missing until it is noted as stored,
 * even if a file or object of its name exists. */
void census_mark_bad(struct census *c, const uint8_t hash[BLOB_HASH_LEN]);
bool census_is_bad(struct census *c, const uint8_t hash[BLOB_HASH_LEN]);
/* Return whether the chunk is on the local disk and not known to be bad, and
 * restart its grace period. Blocks. */
bool census_has(struct census *c, const uint8_t hash[BLOB_HASH_LEN]);
/* Return whether the last count was made on a current state. */
bool census_is_current(struct census *c);
/* Return true once after each audit pass, when chunk_recount is due. */
bool census_wants_recount(struct census *c);

#endif
