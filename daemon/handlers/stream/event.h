/* SPDX-License-Identifier: Apache-2.0
 *
 * Reading a topic, for listings and subscriptions.
 */
#ifndef TALLY_DAEMON_HANDLERS_STREAM_EVENT_H
#define TALLY_DAEMON_HANDLERS_STREAM_EVENT_H

#include "daemon/handlers/handlers.h"

/* Look up the request's topic in r->view. For a missing topic, *out is zeroed
 * and TALLY_ENOTFOUND is returned. Unless from is NULL, check that this
 * sequence number is not in the future (TALLY_ERANGE), and update one that is
 * from before a restore. */
int event_find_topic(struct request *r, uint64_t *from,
    struct query_topic *out) TALLY_MUST_CHECK;
/* Write up to max events after *sequence to r->json, and advance *sequence.
 * They become elements if an array is open, and otherwise lines. Returns
 * TALLY_EINTR if there are more. */
int event_put(
    struct request *r, uint64_t *sequence, uint64_t max) TALLY_MUST_CHECK;

#endif
