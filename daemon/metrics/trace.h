/* SPDX-License-Identifier: Apache-2.0
 *
 * Trace contexts (W3C Trace Context, level 1), and the encoding of spans as
 * Protocol Buffers (opentelemetry/proto/trace/v1/trace.proto). No I/O; any
 * thread.
 */
#ifndef TALLY_DAEMON_METRICS_TRACE_H
#define TALLY_DAEMON_METRICS_TRACE_H

#include "base/buf.h"
#include "base/clock.h"

enum { TRACE_ID_LEN = 16, TRACE_SPAN_ID_LEN = 8, TRACE_STATE_MAX = 512 };

struct trace_context {
	uint8_t trace_id[TRACE_ID_LEN];
	uint8_t span_id[TRACE_SPAN_ID_LEN]; /* zero: there is no such span */
	bool is_sampled;
};

/* Parse a traceparent header (section 3.2). Returns false, and leaves *out
 * unchanged, if it is invalid. */
bool trace_parse_parent(struct tally_bytes header, struct trace_context *out);

enum trace_kind { TRACE_INTERNAL = 1, TRACE_SERVER = 2, TRACE_CLIENT = 3 };

/* A string if text is not empty, otherwise a number; omitted if that is 0. */
struct trace_attribute {
	const char *key;         /* NULL ends a list */
	struct tally_bytes text; /* UTF-8 */
	int64_t number;
};

struct trace_span {
	const struct trace_context *parent;
	const uint8_t *id;        /* TRACE_SPAN_ID_LEN bytes */
	struct tally_bytes state; /* the tracestate header; ASCII */
	const char *name;
	enum trace_kind kind;
	tally_nsec start_ns, end_ns; /* since the Unix epoch */
	bool has_failed;
	const struct trace_attribute *attributes;
};

/* Append span in the form that trace_put_request expects. */
void trace_put_span(const struct trace_span *span, struct tally_buf *out);
/* Append an ExportTraceServiceRequest with the concatenated spans. resource
 * describes this process. */
void trace_put_request(const struct trace_attribute *resource,
    struct tally_bytes spans, struct tally_buf *out);

#endif
