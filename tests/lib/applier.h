/* SPDX-License-Identifier: Apache-2.0
 *
 * Fixture: a store with an apply thread that can be paused. Log entries depend
 * only on their index, so two fixtures reach the same state.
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
	bool is_held;      /* a pause is requested */
	bool is_at_gate;   /* the thread is paused */
	unsigned answered; /* proposals, by on_results */
	unsigned unknown;  /* of them with TALLY_EUNKNOWN */
	unsigned visible;  /* calls */
};

/* cluster: 16 bytes to join, or NULL. */
void applier_open(struct applier *a, const uint8_t *cluster);
void applier_stop(struct applier *a);
/* Restart after a stop. */
void applier_reopen(struct applier *a);
void applier_close(struct applier *a); /* stops it if necessary */
/* Entries first to last, each with a batch of one proposal if is_mine. */
void applier_push(
    struct applier *a, uint64_t first, uint64_t last, bool is_mine);
/* Wait until index is visible and durable. */
void applier_flush(struct applier *a, uint64_t index);
/* Pause the apply thread after its next commit, and wait for that. */
void applier_hold(struct applier *a, uint64_t entry);
void applier_go(struct applier *a);
/* Wait until *n, which this applier counts, is at least want. */
void applier_wait(struct applier *a, const unsigned *n, unsigned want);
struct store_state applier_state(struct applier *a);
/* Stage a snapshot of from for store_swap. */
void applier_fetch(struct applier *a, struct applier *from);

#endif
