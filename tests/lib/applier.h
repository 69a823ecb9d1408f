/* SPDX-License-Identifier: Apache-2.0
 *
 * A store with an F thread, for tests: log entries that depend on their index
 * only, so that two of them agree, and a gate at which F can be held up.
 */
#ifndef TALLY_TESTS_APPLIER_H
#define TALLY_TESTS_APPLIER_H

#include <pthread.h>

#include "daemon/apply/apply.h"

struct applier {
	char *dir; /* the data directory, removed by close */
	char *state;
	struct store *store;
	struct apply *apply;
	unsigned commit_delay_us;
	uint32_t value_bytes; /* of each entry's value; 0 = a short text */

	pthread_mutex_t lock;
	pthread_cond_t moved;
	bool is_held;      /* F is to wait at the gate */
	bool is_at_gate;   /* and does */
	unsigned answered; /* proposals, by on_results */
	unsigned unknown;  /* of them with TALLY_EUNKNOWN */
	unsigned visible;  /* calls */
};

/* cluster: 16 bytes to join, or NULL. */
void applier_open(struct applier *a, const uint8_t *cluster);
void applier_stop(struct applier *a);
/* After a stop, and the store was closed. */
void applier_reopen(struct applier *a);
void applier_close(struct applier *a); /* all of it, stopped or not */
/* Entries first to last, each with a batch of one proposal if is_mine. */
void applier_push(
    struct applier *a, uint64_t first, uint64_t last, bool is_mine);
/* Until everything up to index is visible and durable. */
void applier_flush(struct applier *a, uint64_t index);
/* F waits after its next commit; returns when it does. */
void applier_hold(struct applier *a, uint64_t entry);
void applier_go(struct applier *a);
/* Wait until *n, which this applier counts, is at least want. */
void applier_wait(struct applier *a, const unsigned *n, unsigned want);
struct store_state applier_state(struct applier *a);
/* Put a copy of from's state where a swap looks for it. */
void applier_fetch(struct applier *a, struct applier *from);

#endif
