// SPDX-License-Identifier: Apache-2.0
/* Turns tallyd into a baseline without metrics and request logs, which cannot
 * be disabled by a setting. The linker's --wrap option redirects the calls that
 * every request makes to these empty functions. */
#include <config.h>

#include "daemon/api/request_log.h"
#include "daemon/api/request_trace.h"
#include "daemon/metrics/metrics.h"

#pragma GCC diagnostic ignored "-Wunused-parameter"

#define EMPTY(name, ...)                                                       \
	__typeof__(name) __wrap_##name;                                        \
	void __wrap_##name(__VA_ARGS__)                                        \
	{                                                                      \
	}

EMPTY(metrics_add, enum metric m, uint64_t n)
EMPTY(metrics_sub, enum metric m, uint64_t n)
EMPTY(metrics_observe, enum metric_hist h, uint64_t v)
EMPTY(request_count, struct request *r)
EMPTY(request_observe, const struct request *r, int64_t start_ns)
EMPTY(request_log_end, const struct request *r)
EMPTY(request_trace_begin, struct request *r)
EMPTY(request_trace_end, const struct request *r)
