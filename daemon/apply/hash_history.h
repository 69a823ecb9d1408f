/* SPDX-License-Identifier: Apache-2.0
 *
 * State hashes that are remembered, for comparison with those of other members
 * at the same index. Any thread.
 */
#ifndef TALLY_DAEMON_APPLY_HASH_HISTORY_H
#define TALLY_DAEMON_APPLY_HASH_HISTORY_H

#include <pthread.h>

#include "daemon/apply/apply.h"

struct hash_ring {
	pthread_mutex_t lock;
	struct apply_hash last[APPLY_HASHES - 1]; /* a ring */
	size_t count;                             /* ever put into it */
	struct apply_hash newest;
};

void hash_ring_init(struct hash_ring *r);
void hash_ring_fini(struct hash_ring *r);
/* After an entry. Executed again after a full disk it gives the same again. */
void hash_ring_keep(
    struct hash_ring *r, uint64_t index, const struct state_hash *hash);
/* Of what is visible. */
void hash_ring_newest(
    struct hash_ring *r, uint64_t index, const struct state_hash *hash);
/* They are of a state that was replaced. */
void hash_ring_forget(struct hash_ring *r);
/* As apply_hashes. */
size_t hash_ring_get(struct hash_ring *r, struct apply_hash *out, size_t max);

#endif
