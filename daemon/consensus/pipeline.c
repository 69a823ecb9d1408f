// SPDX-License-Identifier: Apache-2.0
/* The window of uncommitted log entries. */
#include <config.h>

#include "daemon/consensus/pipeline.h"

#include <sys/param.h>

#include "base/clock.h"
#include "base/err.h"

void pipeline_add(struct pipeline *p, size_t bytes)
{
	p->entries++;
	p->bytes += bytes;
}

void pipeline_remove(struct pipeline *p, size_t bytes)
{
	tally_assert(p->entries > 0 && p->bytes >= bytes);
	p->entries--;
	p->bytes -= bytes;
}

void pipeline_sample(struct pipeline *p, int64_t commit_ns)
{
	p->commit_ms[p->next_sample++ % PIPELINE_SAMPLES] =
	    commit_ns / NS_PER_MS;
}

int64_t pipeline_pause_ms(const struct pipeline *p, int64_t elapsed_ms)
{
	int64_t round_trip_ms = INT64_MAX, window;

	if (p->entries < PIPELINE_ENTRIES_MIN)
		return 0;
	for (unsigned i = 0; i < PIPELINE_SAMPLES; i++)
		round_trip_ms = MIN(round_trip_ms, p->commit_ms[i]);
	window = MIN(round_trip_ms, PIPELINE_ENTRIES_MAX);
	if (p->entries >= window || p->bytes >= PIPELINE_BYTES_MAX)
		return PIPELINE_FULL;
	return MAX(howmany(round_trip_ms, window) - elapsed_ms, 0);
}
