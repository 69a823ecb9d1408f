/* SPDX-License-Identifier: Apache-2.0
 *
 * Trial runs of a state machine under faults. Replicas stay equal only if a
 * fault on one of them never changes a result. Before the fixture applies a log
 * entry, it is therefore run in transactions that are aborted:
 *
 * - with each allocation and LMDB call failing in turn. The run reports that
 *   error or has the normal outcome, and so does its repetition;
 * - with each record of the store corrupt in turn, or intact but undecodable.
 *   The run reports corruption or has the normal outcome.
 *
 * The outcome is all results, counters and records. To save time, an entry that
 * resembles an earlier one is not tried, and neither is a very large one or the
 * rest of a long test. Programs need fail_ldflags; see fail.h.
 */
#ifndef TALLY_TESTS_TRIAL_H
#define TALLY_TESTS_TRIAL_H

#include "lib/fsm.h"

/* Like tfsm_open, for a fixture whose entries are tried. */
void trial_open(struct tfsm *f);
/* Try one entry, without applying it. */
void trial_entry(struct tfsm *f, struct tally_bytes entry);

/* Like run_seed, and end the trials of f. They would make a randomized test
 * slow. */
uint64_t trial_seed(struct tfsm *f);

/* Run a query with each call failing in turn. It describes what it has read in
 * out. Returns the description without faults,
 * which is valid until the next call. */
typedef int (*trial_query_fn)(struct store_txn *t, struct tally_buf *out);
const char *trial_query(struct tfsm *f, trial_query_fn query);

#endif
