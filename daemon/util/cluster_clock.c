// SPDX-License-Identifier: Apache-2.0
/* The skew-tolerant time of day. */
#include <config.h>

#include "daemon/util/cluster_clock.h"

#include <pthread.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/clock.h"

enum { CATCH_UP_FACTOR = 10 };

struct clock_state {
	enum { STATE_STANDALONE, STATE_UNCONFIRMED, STATE_DECIDED } kind;
	int64_t earliest_ms; /* offsets from the monotonic clock */
	int64_t latest_ms;
};

static pthread_mutex_t clock_lock = PTHREAD_MUTEX_INITIALIZER;
static struct clock_state clock_state;

static struct clock_state clock_load(void)
{
	struct clock_state s;

	(void)pthread_mutex_lock(&clock_lock);
	s = clock_state;
	(void)pthread_mutex_unlock(&clock_lock);
	return s;
}

static void clock_store(struct clock_state s)
{
	(void)pthread_mutex_lock(&clock_lock);
	clock_state = s;
	(void)pthread_mutex_unlock(&clock_lock);
}

struct cluster_time cluster_clock_read(void)
{
	const struct clock_state s = clock_load();
	struct cluster_time t = {.is_confirmed = s.kind != STATE_UNCONFIRMED,
	    .earliest_ns = tally_clock_real_ns(),
	    .margin_ms = s.latest_ms - s.earliest_ms};
	int64_t decided_ns;

	if (s.kind != STATE_DECIDED)
		return t;
	decided_ns = tally_clock_mono_ns() + s.earliest_ms * NS_PER_MS;
	if (t.margin_ms ||
	    llabs(t.earliest_ns - decided_ns) / NS_PER_MS >= CLOCK_TOLERANCE_MS)
		t.earliest_ns = decided_ns;
	return t;
}

int64_t cluster_clock_ns(void)
{
	return cluster_clock_read().earliest_ns;
}

int64_t cluster_clock_passed_ms(int64_t stored_ns)
{
	const struct cluster_time t = cluster_clock_read();

	if (!t.is_confirmed && stored_ns < t.earliest_ns)
		return stored_ns / NS_PER_MS;
	return t.earliest_ns / NS_PER_MS;
}

int64_t age_clock_read(struct age_clock *c, int64_t floor_ns)
{
	const int64_t boot_ms = tally_clock_boot_ms();
	const int64_t system_ns = tally_clock_real_ns();
	const int64_t cluster_ns = cluster_clock_ns();

	if (c->now_ns)
		c->now_ns +=
		    CATCH_UP_FACTOR * (boot_ms - c->boot_ms) * NS_PER_MS;
	c->boot_ms = boot_ms;
	/* After a suspend, the system clock is right before
	 * the cluster's is. */
	c->now_ns = MIN(MAX(c->now_ns, floor_ns), MAX(cluster_ns, system_ns));
	return MIN(c->now_ns, cluster_ns);
}

void cluster_clock_reset(void)
{
	clock_store((struct clock_state){.kind = STATE_UNCONFIRMED});
}

bool cluster_clock_is_confirmed(void)
{
	return clock_load().kind != STATE_UNCONFIRMED;
}

void cluster_clock_set(int64_t earliest_ms, int64_t latest_ms)
{
	clock_store(
	    (struct clock_state){STATE_DECIDED, earliest_ms, latest_ms});
}
