/* SPDX-License-Identifier: Apache-2.0
 *
 * A random workload on the first replica of repo_fix.h, which is generated from
 * the table of commands, and a record of the state after each revision.
 *
 * A new command needs a row in the table in workload.c, or every use fails.
 * TEST_COPIES_TRACE=1 prints each command, and audits the store after it.
 */
#ifndef TALLY_TESTS_WORKLOAD_H
#define TALLY_TESTS_WORKLOAD_H

#include "lib/repo_fix.h"

enum { WORKLOAD_REVISIONS_MAX = 4096 };

/* The tenants that have keys and blobs. The second comes and goes. */
extern const char *const workload_tenants[2];

void workload_open(uint64_t seed);
void workload_close(void);
/* Return a random number below n. */
unsigned workload_pick(uint64_t n);
/* Run a command, and any that it needs. A revert or restore must reproduce the
 * state that it returns to. */
void workload_step(void);
/* Name something that the workload has yet to achieve, or return NULL. */
const char *workload_missing(void);

/* Append the tenants and entries of a store, for stage_keyed_take. The key of a
 * tenant is its name after ENTRY_KEY_HEAD_LEN zeros. */
void workload_capture(struct store_txn *t, struct tally_buf *out);
/* Return them as they were at a revision, or NULL if a command passed it. */
const struct tally_buf *workload_state(uint64_t revision);
/* Get an entry of such a state. Returns false if there is none. */
bool workload_find(
    const struct tally_buf *state, struct tally_bytes key, struct entry *out);

#endif
