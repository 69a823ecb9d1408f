/* SPDX-License-Identifier: Apache-2.0
 *
 * Reads with the argument `point`, which see a past state of the store. API
 * thread only.
 */
#ifndef TALLY_DAEMON_API_PAST_READ_H
#define TALLY_DAEMON_API_PAST_READ_H

#include "daemon/api/request.h"

enum {
	/* Each rebuilt point may keep another copy of the store on disk. */
	PAST_READS_MAX = 8,
	/* Paths created after the point that one turn of the loop
	 * passes over. */
	PAST_SKIP_MAX = 4096,
};

/* Like read_barrier_run, but r->view shows the point: in scope.past if the
 * history covers it, and otherwise in view.point. The client's present role,
 * tenant and prefix apply. A handler that fails with the TALLY_EAGAIN of a
 * paused history_view is run again. */
int past_read_run(struct request *r) TALLY_MUST_CHECK;

/* Report whether a page of a listing that is not empty should end, because it
 * has passed over many paths. */
static inline bool past_read_ends_page(const struct request *r)
{
	return r->view.scope.past &&
	       r->view.scope.past->skipped > PAST_SKIP_MAX;
}

/* Fail with TALLY_ERANGE, and explain in r->msg why a query on the past state s
 * has refused path: it is in a gap, or its contents were omitted. */
int past_read_fail(struct request *r, struct store_txn *t,
    const struct query_scope *s, struct tally_bytes path);

/* Receives a reference to the point (service/past.h), with r->view on the
 * present state, or NULL and an error that r->msg describes. It must call
 * request_finish.
 */
typedef void past_rebuilt_fn(
    struct request *r, struct past_point *point, int err);

/* Rebuild a point that request_point has just refused with TALLY_ERANGE, from a
 * backup or the archive. Returns TALLY_ERANGE again if the point does not
 * precede the history. After 0, done is called once, possibly within this call,
 * unless the request is refused with the command that restores the point: the
 * archive lacks it, or the client is not a cluster administrator. */
int past_read_rebuild(struct request *r, const char *text,
    past_rebuilt_fn *done) TALLY_MUST_CHECK;

#endif
