/* SPDX-License-Identifier: Apache-2.0
 *
 * Circuit breakers for the external services that this process calls (Nygard,
 * "Release It!", chapter 5). After BREAKER_THRESHOLD consecutive failures, only
 * one request per BREAKER_COOL_DOWN_MS is sent, until one succeeds. A breaker
 * that an operator has tripped lets nothing through until it is reset.
 *
 * Any thread may call these functions; none of them waits for I/O.
 */
#ifndef TALLY_BASE_BREAKER_H
#define TALLY_BASE_BREAKER_H

#include <stdint.h>

enum { BREAKER_THRESHOLD = 5, BREAKER_COOL_DOWN_MS = 5000 };

enum breaker_service { BREAKER_S3, BREAKER_TRACING, BREAKER_SERVICES };

enum breaker_state {
	BREAKER_CLOSED,    /* requests are sent */
	BREAKER_OPEN,      /* requests are refused during the cool-down */
	BREAKER_HALF_OPEN, /* the next request is sent as a probe */
	BREAKER_TRIPPED,   /* requests are refused until breaker_reset */
};

struct breaker_view {
	enum breaker_state state;
	uint64_t consecutive_failures;
	/* Since the process started. */
	uint64_t successes, failures, refusals;
};

/* Return true if a request may be sent now. The caller reports its outcome with
 * breaker_record, or not at all if the request was cancelled. */
bool breaker_allow(enum breaker_service service);
/* Record whether the service was available. A response that rejects the
 * request, such as status 404, shows that it was. */
void breaker_record(enum breaker_service service, bool was_available);

void breaker_trip(enum breaker_service service);
/* Close the breaker, whether it was tripped or opened by failures. */
void breaker_reset(enum breaker_service service);

void breaker_view(enum breaker_service service, struct breaker_view *out);
/* Return "s3" or "tracing". */
const char *breaker_service_name(enum breaker_service service);
/* Return "closed", "open", "half_open" or "tripped". */
const char *breaker_state_name(enum breaker_state state);

#endif
