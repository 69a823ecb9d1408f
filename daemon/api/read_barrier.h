/* SPDX-License-Identifier: Apache-2.0
 *
 * Delays reads until the writes that they must observe are visible.
 */
#ifndef TALLY_DAEMON_API_READ_BARRIER_H
#define TALLY_DAEMON_API_READ_BARRIER_H

#include "daemon/api/request.h"

extern const struct service read_barrier_service;

/* Once the barrier and the request's `consistency` and `min_revision` are
 * satisfied, set up r->view, check the client's access to the target and call
 * the handler. That happens within this call if possible. A request that waits
 * for 2 s gets TALLY_EAGAIN. Returns an error for the caller to send, or 0. */
int read_barrier_run(
    struct request *r, enum op_barrier barrier) TALLY_MUST_CHECK;
/* For reports, which must be available whatever has failed: call fn as a
 * handler, without a view, as soon as this node has executed every write that
 * was acknowledged before r. If that is not established within half a second,
 * or r does not ask for a linearizable read, is_current is false. */
typedef int read_report_fn(struct request *r, bool is_current);
int read_barrier_try(struct request *r, read_report_fn *fn) TALLY_MUST_CHECK;
/* Validate the `consistency` argument of a request that has no barrier. */
int read_barrier_check(struct request *r) TALLY_MUST_CHECK;
/* Return the latest time, in monotonic milliseconds, such that all writes
 * committed before it are known to be in effect here, or 0.
 * Sends no message. */
int64_t read_barrier_current_at(const struct host *h);

#endif
