/* SPDX-License-Identifier: Apache-2.0
 *
 * The spans of a request. The node that received it exports all of them; for a
 * forwarded write, the leader reports how long its stages took. Spans contain
 * no keys or values. API thread only.
 */
#ifndef TALLY_DAEMON_API_REQUEST_TRACE_H
#define TALLY_DAEMON_API_REQUEST_TRACE_H

#include "daemon/api/request.h"

/* Runs the exporter if tracing.endpoint is set. */
extern const struct service trace_service;

/* Read the traceparent header, which the logs show even without an exporter,
 * and decide whether to sample the request. */
void request_trace_begin(struct request *r);
/* Export the spans "forward", "replicate" and "apply"
 * of a finished proposal. */
void request_trace_write(const struct request *r, const struct proposal *p);
/* Export the span of a request that is about to be freed. */
void request_trace_end(const struct request *r);

#endif
