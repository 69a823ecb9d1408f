// SPDX-License-Identifier: Apache-2.0
/* The skew-tolerant time of day. */
#include <config.h>

#include "daemon/util/cluster_clock.h"

#include <stdatomic.h>
#include <stdlib.h>

#include "base/clock.h"

/* Larger than the measurement error of the agreed time. */
enum { CLOCK_TOLERANCE_MS = 250 };

static _Atomic int64_t clock_offset_ms; /* 0 = use the system clock */
static _Atomic bool clock_is_unconfirmed;

int64_t cluster_clock_ns(void)
{
	int64_t offset_ms = atomic_load(&clock_offset_ms);
	int64_t real_ns = tally_clock_real_ns();
	int64_t agreed_ns;

	if (!offset_ms)
		return real_ns;
	agreed_ns = tally_clock_mono_ns() + offset_ms * NS_PER_MS;
	return llabs(real_ns - agreed_ns) / NS_PER_MS < CLOCK_TOLERANCE_MS
		   ? real_ns
		   : agreed_ns;
}

void cluster_clock_reset(void)
{
	atomic_store(&clock_is_unconfirmed, true);
}

bool cluster_clock_is_confirmed(void)
{
	return !atomic_load(&clock_is_unconfirmed);
}

void cluster_clock_set(int64_t offset_ms)
{
	atomic_store(&clock_offset_ms, offset_ms);
	atomic_store(&clock_is_unconfirmed, false);
}
