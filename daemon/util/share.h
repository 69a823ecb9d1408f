/* SPDX-License-Identifier: Apache-2.0
 *
 * The tenants' shares of this node's limited resources. API thread only.
 *
 * One rule covers every pool: a tenant may hold three quarters of what the
 * others leave. A single tenant can thus use most of a pool, and yet some is
 * always left for the next one. This is the dynamic threshold of Choudhury and
 * Hahne, "Dynamic Queue Length Thresholds for Shared-Memory Packet Switches"
 * (IEEE/ACM Transactions on Networking, 1998), with alpha = 3.
 */
#ifndef TALLY_DAEMON_UTIL_SHARE_H
#define TALLY_DAEMON_UTIL_SHARE_H

#include <stdint.h>

#include "base/buf.h"
#include "base/bytes.h"

/* doc/dev/RESOURCES.md lists the pools and their capacities. */
enum share_pool {
	SHARE_CONNECTIONS,
	SHARE_BUFFER_BYTES,  /* of request bodies and unsent responses */
	SHARE_WRITE_BYTES,   /* of proposals that await their result */
	SHARE_REMOVAL_BYTES, /* of small ones that add no data */
	SHARE_RESULT_BYTES,  /* that pending transactions may read */
	SHARE_STREAMS,
	SHARE_LOCK_WAITS,
	SHARE_UPLOADS,
	SHARE_DOWNLOADS,
	SHARE_VERIFICATIONS,
	SHARE_DUMPS,
	SHARE_LOADS,
	SHARE_HISTORY_SCANS,
	SHARE_REVERTS,
	SHARE_PAST_READS,
	SHARE_KEY_CREATIONS,
	SHARE_BACKUP_JOBS,
	SHARE_BACKUP_DOWNLOADS,
	SHARE_POOLS
};

/* Names for clients without an API key; no tenant can have them. */
#define SHARE_ANONYMOUS "(anonymous)" /* on TCP, not authenticated */
#define SHARE_PUBLIC "(public)"       /* on TCP, admitted by public_role */
#define SHARE_LOCAL "(local)"         /* on the socket, in the default tenant */

/* What one tenant holds. SHARE_LOCAL is counted, but refused only results and
 * buffers that would together exceed 256 MiB. */
struct share;

/* Return a reference to the share with this name, creating it if necessary. */
struct share *share_get(struct tally_bytes name);
struct share *share_ref(struct share *s);

/* Drop a reference, after returning what was taken through it.
 * s may be NULL. */
void share_put(struct share *s);

bool share_is(const struct share *s, struct tally_bytes name);
/* Report whether s is SHARE_LOCAL. */
bool share_is_exempt(const struct share *s);

/* Report whether s may take n more units of a pool that has the given capacity.
 * A guest, who holds a user's credential, may fill only half of the share, and
 * so cannot lock out the mounts. A refusal is counted in the metrics. */
bool share_admits(const struct share *s, bool is_guest, enum share_pool pool,
    uint64_t n, uint64_t capacity);

/* Record that s has taken units or, if delta is negative, returned them. */
void share_add(struct share *s, enum share_pool pool, int64_t delta);

/* Return the name of a pool, as used in metrics and messages. */
const char *share_pool_name(enum share_pool pool);

/* Append the holdings and refusals in Prometheus text format. */
void share_put_metrics(struct tally_buf *out);

#endif
