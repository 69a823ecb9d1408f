/* SPDX-License-Identifier: Apache-2.0
 *
 * Applying a log entry that needs a lost record: one that fails its checksum on
 * every member. The caller must have proof of that, because a node with the
 * intact record would get another result.
 *
 * A command that replaces or removes a lost entry without using its contents
 * runs on a substitute (query_lost). So does any command if the file has an
 * intact name, whose record is then the substitute. Any other command that
 * needs a lost record is refused with TALLY_ECORRUPT. Neither reads the corrupt
 * bytes, so members with the same lost records reach the same state. Lost
 * records of the history refuse nothing; see fsm_history_lost.c.
 *
 * A command cannot be undone halfway, so the treatment of each is planned in
 * trial runs:
 *
 *     fsm_lost_begin(f);
 *     repeat fsm_apply and store_abort while fsm_lost_has_replanned(f);
 *     fsm_apply and store_commit;
 *     fsm_lost_end(f);
 */
#ifndef TALLY_FSM_FSM_LOST_H
#define TALLY_FSM_FSM_LOST_H

#include "fsm/fsm.h"

void fsm_lost_begin(struct fsm *f);
/* Return whether fsm_apply has changed the plan since the last call. It has
 * then failed with TALLY_ECORRUPT. */
bool fsm_lost_has_replanned(struct fsm *f);
void fsm_lost_end(struct fsm *f);

/* Return false if op needs the contents of its target, whatever it is. */
bool fsm_lost_may_replace(const struct cmd *op);

#endif
