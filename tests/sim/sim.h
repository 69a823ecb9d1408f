/* SPDX-License-Identifier: Apache-2.0
 *
 * A simulated cluster: libraft on simio, real stores and state machines used
 * as the daemon uses them, clients that repeat what was not answered. One seed
 * decides everything that happens. What is promised and checked all the time:
 *
 * - The same entry at the same index everywhere, and the same answers, and the
 *   same state hash after it.
 * - An operation that was answered is in the state, once, however often its
 *   client had to repeat it; refused is refused.
 * - A read that a majority confirmed sees all that was answered before it.
 * - At the end all stores are equal byte for byte to one that executes the log
 *   from its beginning, and each answer is the one of tests/lib/model.
 */
#ifndef TALLY_TESTS_SIM_H
#define TALLY_TESTS_SIM_H

#include <stdint.h>

/* What is broken on purpose, to see that it is found. */
enum sim_flaw {
	SIM_SOUND,
	SIM_SKIPS_ENTRY,  /* a node leaves out one entry */
	SIM_FORGETS_IDEM, /* idempotency keys get lost */
	SIM_READS_ALONE,  /* a leader asks nobody before a read */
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
	uint64_t copies;  /* of the state, to nodes that were behind */
	uint64_t changes; /* of the members */
	uint64_t elections;
};

/* $TEST_SIM_TRACE: libraft tells what it does. NULL, or what went wrong
 * (static memory); stats are added up. */
const char *sim_run(uint64_t seed, enum sim_flaw flaw, struct sim_stats *stats);

#endif
