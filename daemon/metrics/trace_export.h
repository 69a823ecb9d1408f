/* SPDX-License-Identifier: Apache-2.0
 *
 * A thread that sends spans to a collector in batches (OTLP/HTTP with binary
 * Protocol Buffers). Spans are dropped and counted if the queue is full, if the
 * collector fails, or while the circuit breaker "tracing" is open.
 */
#ifndef TALLY_DAEMON_METRICS_TRACE_EXPORT_H
#define TALLY_DAEMON_METRICS_TRACE_EXPORT_H

#include "daemon/metrics/trace.h"

struct trace_exporter;

/* endpoint is an http or https URL; without a path, /v1/traces is appended.
 * Returns TALLY_ENOTSUP if libcurl is missing. */
int trace_exporter_start(const char *endpoint, uint64_t node_id,
    struct trace_exporter **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Queue a copy of span. Any thread; does not block. */
void trace_exporter_add(
    struct trace_exporter *e, const struct trace_span *span);
/* Send the remaining spans, giving up after about two seconds, and free e,
 * which may be NULL. */
void trace_exporter_stop(struct trace_exporter *e);

#endif
