// SPDX-License-Identifier: Apache-2.0
/*
 * Agreement on the time of day, so that one wrong clock cannot expire TTLs
 * early.
 *
 * Each node samples the other voters' clocks against its own monotonic clock
 * (Cristian's algorithm) and uses the median. The last sample of an unreachable
 * voter still counts. With an even number of samples, any time between the two
 * middle ones is plausible: the node keeps the time already agreed, which it
 * learns from a peer after a restart, or else takes the earlier one.
 */
#include <config.h>

#include <inttypes.h>
#include <stdlib.h>

#include "base/clock.h"
#include "daemon/cluster/peer_priv.h"
#include "daemon/util/alarm.h"
#include "daemon/util/cluster_clock.h"

enum {
	CLOCK_RTT_US = 200000, /* slower responses give poor samples */
	CLOCK_SKEW_MS = 500,
};

void peer_clock_sample(struct peer *p, struct peer_entry *e, int64_t rtt_us)
{
	int64_t error_ms = rtt_us / 2 / US_PER_MS;
	int64_t read_ms = tally_clock_mono_ms() - error_ms;
	int64_t offset_ms = e->status.clock_ms - read_ms;
	int64_t own_ms =
	    tally_clock_real_ns() / NS_PER_MS - tally_clock_mono_ms();
	int64_t prior_ms = e->has_clock ? e->clock_offset_ms : own_ms;

	/* Use a poor sample only if it contradicts the prior estimate. */
	if (rtt_us > CLOCK_RTT_US &&
	    llabs(offset_ms - prior_ms) <= error_ms + CLOCK_RTT_US / US_PER_MS)
		offset_ms = prior_ms;
	pthread_mutex_lock(&p->lock);
	e->rtt_us = rtt_us;
	e->clock_offset_ms = offset_ms;
	e->clock_ms = offset_ms - own_ms;
	e->has_clock = true;
	pthread_mutex_unlock(&p->lock);
	if (p->clock_offset_ms)
		return;
	if (e->status.cluster_clock_ms)
		p->clock_offset_ms =
		    offset_ms + e->status.cluster_clock_ms - e->status.clock_ms;
	peer_clock_update(p);
}

static int clock_compare(const void *a, const void *b)
{
	int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;

	return (x > y) - (x < y);
}

/* Store the voters' offsets in ascending order and return their number, or 0
 * without a majority. */
static size_t clock_collect(
    struct peer *p, int64_t own_ms, int64_t out[MSG_MEMBERS_MAX])
{
	struct node_member members[MSG_MEMBERS_MAX];
	size_t count = node_members(p->opts.node, members, MSG_MEMBERS_MAX);
	size_t voters = 0, n = 0;

	for (size_t i = 0; i < count; i++) {
		const struct peer_entry *e = peer_find(p, members[i].id);

		if (members[i].role != MSG_ROLE_VOTER)
			continue;
		voters++;
		if (members[i].id == p->opts.id)
			out[n++] = own_ms;
		else if (e && e->has_clock)
			out[n++] = e->clock_offset_ms;
	}
	if (!n || 2 * n <= voters)
		return 0;
	qsort(out, n, sizeof(*out), clock_compare);
	return n;
}

void peer_clock_update(struct peer *p)
{
	int64_t own_ms =
	    tally_clock_real_ns() / NS_PER_MS - tally_clock_mono_ms();
	int64_t offsets[MSG_MEMBERS_MAX], skew_ms;
	size_t n = clock_collect(p, own_ms, offsets);

	if (n &&
	    (!p->clock_offset_ms || p->clock_offset_ms < offsets[(n - 1) / 2]))
		p->clock_offset_ms = offsets[(n - 1) / 2];
	else if (n && p->clock_offset_ms > offsets[n / 2])
		p->clock_offset_ms = offsets[n / 2];
	else if (!p->clock_offset_ms)
		return;
	cluster_clock_set(p->clock_offset_ms);
	skew_ms = own_ms - p->clock_offset_ms;
	if (llabs(skew_ms) >= CLOCK_SKEW_MS)
		alarm_raise(ALARM_CLOCK_SKEW,
		    "the system clock is %lld ms %s the cluster's time",
		    llabs(skew_ms), skew_ms > 0 ? "ahead of" : "behind");
	else
		alarm_clear(ALARM_CLOCK_SKEW);
}
