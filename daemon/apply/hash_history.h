/* SPDX-License-Identifier: Apache-2.0
 *
 * Recent state hashes, for comparison with other members. Thread-safe.
 */
#ifndef TALLY_DAEMON_APPLY_HASH_HISTORY_H
#define TALLY_DAEMON_APPLY_HASH_HISTORY_H

#include <pthread.h>

#include "daemon/apply/apply.h"

struct hash_history {
	pthread_mutex_t lock;
	struct apply_hash last[APPLY_HASHES - 1]; /* a ring */
	size_t count;                             /* total insertions */
	struct apply_hash newest;
};

void hash_history_init(struct hash_history *r);
void hash_history_fini(struct hash_history *r);
/* Record the hash after entry index, if it is a checkpoint. Idempotent. */
void hash_history_add(
    struct hash_history *r, uint64_t index, const struct state_hash *hash);
/* Record the hash of the visible state. */
void hash_history_newest(
    struct hash_history *r, uint64_t index, const struct state_hash *hash);
/* Discard the checkpoints after the store has been replaced. */
void hash_history_clear(struct hash_history *r);
/* See apply_hashes. */
size_t hash_history_get(
    struct hash_history *r, struct apply_hash *out, size_t max);

#endif
