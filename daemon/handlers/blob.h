/* SPDX-License-Identifier: Apache-2.0
 *
 * What blob uploads and downloads share: a request whose chunks are processed
 * by the blob workers, one job at a time. API thread only.
 */
#ifndef TALLY_DAEMON_HANDLERS_BLOB_H
#define TALLY_DAEMON_HANDLERS_BLOB_H

#include "daemon/handlers/handlers.h"

/* Embedded in an upload or download, which lives in the request's arena. */
struct transfer {
	struct blob_task task;
	struct request *request;
	unsigned *count; /* of transfers in this direction */
	int (*run)(struct blob *b, struct transfer *t);
	int (*next)(struct transfer *t);
	void (*fini)(struct transfer *t);
	int err;         /* of run */
	bool is_busy;    /* a worker has it */
	bool is_over;    /* the request has been answered or abandoned */
	bool is_sending; /* the response has begun */
};

/* Start t, which takes a reference to r. The state of service counts the
 * transfers, and TALLY_EBUSY is returned if there are max already. fini is
 * called when t has ended and no worker uses it. */
int transfer_begin(struct transfer *t, struct request *r,
    const struct service *service, unsigned max,
    void (*fini)(struct transfer *t)) TALLY_MUST_CHECK;
/* Call run on a worker and, if it succeeds, next on the API thread. An error
 * from either ends the transfer. */
void transfer_submit(struct transfer *t, enum blob_kind kind,
    int (*run)(struct blob *b, struct transfer *t),
    int (*next)(struct transfer *t));
/* End the transfer, reporting err to the client if it is nonzero. t may be
 * freed. Returns 0, for use as the result of a handler or of `next`. */
int transfer_end(struct transfer *t, int err);

#endif
