/* SPDX-License-Identifier: Apache-2.0
 *
 * The effect of a command: what it makes a node write and hold in memory.
 *
 * The encoded size says little about that. A truncation of 60 bytes writes a
 * megabyte, and a rename rewrites a whole tree. The effect also depends on the
 * state, which may change while the command waits, so it is bounded twice:
 *
 * 1. effect_estimate derives it from the command alone. The leader reserves the
 *    estimate (daemon/consensus/budget.h), and records the total of each log
 *    entry, and max_store_bytes, in that entry.
 * 2. The state machine measures what it really does. A command that would
 *    exceed either figure is *deferred*: it has no effect, and its result is
 *    TALLY_EBUSY with what it needs. The leader corrects the estimate, and
 *    proposes the command again or refuses it.
 *
 * Invariants:
 *
 * - The measure counts only replicated records, so every node and every replay
 *   defers the same commands.
 * - No command takes the store beyond the max_store_bytes of its entry.
 * - An entry exceeds its budget by at most the last command that it executes.
 *   That is a removal, a read or a lock operation, which cannot know its effect
 *   in advance; the limits in fsm.h keep each below EFFECT_COMMAND_MAX.
 * - The history is measured apart, since no estimate could cover it. Once an
 *   entry has added EFFECT_HISTORY_MAX, its other commands are deferred.
 * - A removal that comes first in an entry makes progress under any budget.
 *   Expiry and clearing a tenant end their batch early instead of waiting.
 */
#ifndef TALLY_FSM_EFFECT_H
#define TALLY_FSM_EFFECT_H

#include "wire/replication/cmd.h"

/* These affect the replicated state and must be equal on all nodes. */
enum {
	EFFECT_COMMAND_MAX = 192 << 20, /* bytes of one atomic command */
	EFFECT_HISTORY_MAX = 16 << 20,  /* bytes of history that end an entry */
	EFFECT_PUT_BYTES = 192,         /* overhead of writing a record */
	EFFECT_DEL_BYTES = 64,          /* overhead of removing one */
};

/* Return the bytes charged for writing an entry. Its key is repeated in the
 * indexes and the change feed. */
static inline uint64_t effect_of_put(uint64_t key_len, uint64_t record_len)
{
	return 3 * key_len + record_len + EFFECT_PUT_BYTES;
}

/* Return the bytes charged for removing an entry. */
static inline uint64_t effect_of_del(uint64_t key_len)
{
	return key_len + EFFECT_DEL_BYTES;
}

/* Estimate the effect of op, assuming that the entries it names are small and
 * that those it writes do not exist yet. Pure. */
struct cmd_effect effect_estimate(const struct cmd *op);

#endif
