/* SPDX-License-Identifier: Apache-2.0
 *
 * Scans: requests whose page of a JSON array is produced by a job. Until that
 * ends, the job owns request->out and may read the request's arguments and
 * client.
 */
#ifndef TALLY_DAEMON_HANDLERS_HISTORY_SCAN_H
#define TALLY_DAEMON_HANDLERS_HISTORY_SCAN_H

#include "base/job.h"
#include "daemon/api/request.h"

enum { SCAN_PAGE_MAX = 10000 };

struct scan {
	struct job job;
	struct request *request;
	bool has_more; /* set by run, for the member "more" */

	/* Private. */
	struct scans *all;
	uint64_t left;
	tally_msec end_ms;
};

/* Call run on another thread, and then respond. run leaves a JSON object open
 * in r->json, or fails with s->job.msg. Returns like a handler. API thread. */
int scan_start(struct scan *s, struct request *r, uint64_t limit,
    int (*run)(struct job *j)) TALLY_MUST_CHECK;

/* The rest is for run. */

/* Fail with TALLY_EAGAIN if the node is stopping. */
int scan_check(struct scan *s) TALLY_MUST_CHECK;
/* Return true if the page has used up its items, bytes or time. */
bool scan_is_full(const struct scan *s);
/* Begin an object in the array. */
void scan_begin_item(struct scan *s);

#endif
