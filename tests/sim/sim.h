/* SPDX-License-Identifier: Apache-2.0
 *
 * A deterministic cluster simulation, driven by one seed. Each node runs the
 * daemon's own libraft, raft_io adapter, workarounds, state machine and store
 * on simio. The rest of the daemon is a model: proposals, snapshot transfer,
 * reads, and the choice of membership changes. Invariants:
 *
 * - A term has at most one leader, and a node casts one vote in it.
 * - A node's snapshot is never replaced by an older one.
 * - All nodes have the same entry, results and state hash at each index.
 * - An acknowledged operation is applied exactly once, a rejected one never.
 * - A read confirmed by a majority sees all earlier acknowledged writes, and
 *   all that another node may have served.
 * - Finally, all stores equal a replay of the log, and all results match
 * tests/lib/model.
 */
#ifndef TALLY_TESTS_SIM_H
#define TALLY_TESTS_SIM_H

#include <stdint.h>

/* Deliberate defects that the invariants must detect. */
enum sim_flaw {
	SIM_SOUND,
	SIM_SKIPS_ENTRY,     /* a node leaves out one entry */
	SIM_FORGETS_IDEM,    /* idempotency keys get lost */
	SIM_READS_ALONE,     /* a leader reads without a quorum check */
	SIM_IGNORES_STANDBY, /* a sole voter reads what it has executed */
	SIM_FLAWS,
};

struct sim_stats {
	uint64_t entries;
	uint64_t revisions;
	uint64_t acks;
	uint64_t repeats; /* operations that were proposed again */
	uint64_t reads;
	uint64_t crashes;
	uint64_t snapshots;
	uint64_t copies;  /* snapshot transfers */
	uint64_t changes; /* membership changes */
	uint64_t elections;
	uint64_t trimmed; /* changes of the history */
};

/* Run one seed and add to stats. Returns NULL or a static failure message.
 * $TEST_SIM_TRACE enables libraft tracing. */
const char *sim_run(uint64_t seed, enum sim_flaw flaw, struct sim_stats *stats);

#endif
