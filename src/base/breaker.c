// SPDX-License-Identifier: Apache-2.0
/* The state of the circuit breakers. */
#include <config.h>

#include "base/breaker.h"

#include <pthread.h>

#include "base/clock.h"

struct breaker {
	struct breaker_view counts; /* without the state */
	bool is_tripped;
	tally_msec probe_ms; /* monotonic time at which the cool-down ends */
};

static pthread_mutex_t breaker_lock = PTHREAD_MUTEX_INITIALIZER;
static struct breaker breakers[BREAKER_SERVICES];

static enum breaker_state breaker_state(const struct breaker *b)
{
	if (b->is_tripped)
		return BREAKER_TRIPPED;
	if (b->counts.consecutive_failures < BREAKER_THRESHOLD)
		return BREAKER_CLOSED;
	return tally_clock_mono_ms() < b->probe_ms ? BREAKER_OPEN
						   : BREAKER_HALF_OPEN;
}

bool breaker_allow(enum breaker_service service)
{
	struct breaker *b = &breakers[service];
	enum breaker_state state;
	bool is_allowed;

	pthread_mutex_lock(&breaker_lock);
	state = breaker_state(b);
	is_allowed = state == BREAKER_CLOSED || state == BREAKER_HALF_OPEN;
	if (state == BREAKER_HALF_OPEN)
		b->probe_ms = tally_clock_mono_ms() + BREAKER_COOL_DOWN_MS;
	b->counts.refusals += !is_allowed;
	pthread_mutex_unlock(&breaker_lock);
	return is_allowed;
}

void breaker_record(enum breaker_service service, bool was_available)
{
	struct breaker *b = &breakers[service];

	pthread_mutex_lock(&breaker_lock);
	if (was_available) {
		b->counts.successes++;
		b->counts.consecutive_failures = 0;
	} else {
		b->counts.failures++;
		if (++b->counts.consecutive_failures == BREAKER_THRESHOLD)
			b->probe_ms =
			    tally_clock_mono_ms() + BREAKER_COOL_DOWN_MS;
	}
	pthread_mutex_unlock(&breaker_lock);
}

void breaker_trip(enum breaker_service service)
{
	pthread_mutex_lock(&breaker_lock);
	breakers[service].is_tripped = true;
	pthread_mutex_unlock(&breaker_lock);
}

void breaker_reset(enum breaker_service service)
{
	pthread_mutex_lock(&breaker_lock);
	breakers[service].is_tripped = false;
	breakers[service].counts.consecutive_failures = 0;
	pthread_mutex_unlock(&breaker_lock);
}

void breaker_view(enum breaker_service service, struct breaker_view *out)
{
	pthread_mutex_lock(&breaker_lock);
	*out = breakers[service].counts;
	out->state = breaker_state(&breakers[service]);
	pthread_mutex_unlock(&breaker_lock);
}

const char *breaker_service_name(enum breaker_service service)
{
	static const char *const names[BREAKER_SERVICES] = {
	    [BREAKER_S3] = "s3", [BREAKER_TRACING] = "tracing"};

	return names[service];
}

const char *breaker_state_name(enum breaker_state state)
{
	static const char *const names[] = {[BREAKER_CLOSED] = "closed",
	    [BREAKER_OPEN] = "open",
	    [BREAKER_HALF_OPEN] = "half_open",
	    [BREAKER_TRIPPED] = "tripped"};

	return names[state];
}
