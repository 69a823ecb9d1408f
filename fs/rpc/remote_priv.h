/* SPDX-License-Identifier: Apache-2.0
 *
 * The engine of remote.c, for remote_fs.c: run one call with the deadline,
 * interruption and error rules of remote.h.
 */
#ifndef TALLY_FS_RPC_REMOTE_PRIV_H
#define TALLY_FS_RPC_REMOTE_PRIV_H

#include "client/tally.h"
#include "fs/rpc/remote.h"

void remote_answer_init(struct tally_response *a);
/* For tally_call.min_revision of what is read at this path: what this mount did
 * to others may be stored later. */
uint64_t remote_least(
    struct remote *r, const struct caller *c, struct tally_bytes path);
/* What c's last answer says has been done to this path; above: so that the
 * directories above may have changed. */
void remote_own(struct remote *r, const struct caller *c,
    struct tally_bytes path, bool above);
/* That answer was err: what is known of the path from before is not true if
 * nothing is there, or another entry. The feed may be later than this. */
void remote_missed(
    struct remote *r, const struct caller *c, struct tally_bytes path, int err);
/* Fills in deadline (call->deadline_ms 0 = REMOTE_AWAY_MS), interruption and,
 * for a write without one, the idempotency key. */
int remote_run(struct remote *r, struct caller *c, struct tally_request *call,
    struct tally_response *a) TALLY_MUST_CHECK;

#endif
