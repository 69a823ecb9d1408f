/* SPDX-License-Identifier: Apache-2.0
 *
 * The request engine, for the other files in this directory.
 */
#ifndef TALLY_FS_RPC_REMOTE_PRIV_H
#define TALLY_FS_RPC_REMOTE_PRIV_H

#include "client/client.h"
#include "fs/rpc/remote.h"

void remote_answer_init(struct tally_response *a);

/* Send a request for c under the rules of remote.h, adding the deadline, the
 * caller, the fence and an idempotency key as needed. */
int remote_run(struct remote *r, struct caller *c, struct tally_request *call,
    struct tally_response *a) TALLY_MUST_CHECK;
/* Send a read as linearizable, and again as local if there is no quorum. */
int remote_run_fresh(struct remote *r, struct caller *c,
    struct tally_request *call, struct tally_response *a) TALLY_MUST_CHECK;

#endif
