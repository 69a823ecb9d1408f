/* SPDX-License-Identifier: Apache-2.0
 *
 * The request engine, for the other files in this directory.
 */
#ifndef TALLY_FS_RPC_REMOTE_PRIV_H
#define TALLY_FS_RPC_REMOTE_PRIV_H

#include "base/clock.h"
#include "client/client.h"
#include "fs/rpc/remote.h"

void remote_answer_init(struct tally_response *a);

/* Return the value of X-Tally-Caller, or NULL. The caller frees it. */
char *remote_format_caller(const struct caller *c, bool is_read);

enum { REMOTE_READER_MAX = 32, REMOTE_FENCE_MAX = 48 };

/* Return the value of X-Tally-Fence for a write, or NULL. */
const char *remote_format_fence(
    const struct caller *c, char buf[REMOTE_FENCE_MAX]);

/* Return the header that names the user of a read which is made with the
 * mount's own rights, or NULL. */
const char *remote_format_reader(
    const struct caller *c, char buf[REMOTE_READER_MAX]);

/* Send a request for c under the rules of remote.h, adding the deadline, the
 * caller, the fence and an idempotency key as needed. */
int remote_run(struct remote *r, struct caller *c, struct tally_request *call,
    struct tally_response *a) TALLY_MUST_CHECK;

enum remote_role { REMOTE_READER, REMOTE_WRITER, REMOTE_ROLES };

/* Record that the daemon confirmed a user's role in a request sent at asked_ms,
 * which is monotonic; return true if it did so within the last second. */
void remote_record_role(
    struct remote *r, uint32_t uid, enum remote_role role, tally_msec asked_ms);
bool remote_had_role(struct remote *r, uint32_t uid, enum remote_role role);

#endif
