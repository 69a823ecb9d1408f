// SPDX-License-Identifier: Apache-2.0
/*
 * Samples the other voters' clocks against this node's monotonic clock
 * (Cristian's algorithm), and publishes the time that clock_vote.h derives.
 */
#include <config.h>

#include <inttypes.h>
#include <stdlib.h>

#include "base/clock.h"
#include "daemon/cluster/cluster_priv.h"
#include "daemon/util/alarm.h"

enum {
	CLOCK_RTT_US = 200000, /* slower responses give poor samples */
	CLOCK_SKEW_MS = 500,
};

static int64_t clock_own_offset_ms(void)
{
	return tally_clock_real_ns() / NS_PER_MS - tally_clock_mono_ms();
}

void cluster_sample_clock(
    struct cluster *cl, struct peer_entry *e, int64_t rtt_us)
{
	int64_t error_ms = rtt_us / 2 / US_PER_MS;
	int64_t now_ms = tally_clock_mono_ms();
	int64_t offset_ms = e->status.clock_ms - (now_ms - error_ms);
	int64_t own_ms = clock_own_offset_ms();
	int64_t prior_ms = e->has_clock ? e->clock.system_ms : own_ms;

	/* Use a poor sample only if it contradicts the prior estimate. */
	if (rtt_us > CLOCK_RTT_US &&
	    llabs(offset_ms - prior_ms) <= error_ms + CLOCK_RTT_US / US_PER_MS)
		offset_ms = prior_ms;
	pthread_mutex_lock(&cl->lock);
	e->rtt_us = rtt_us;
	e->clock_ms = offset_ms - own_ms;
	e->has_clock = true;
	pthread_mutex_unlock(&cl->lock);
	e->clock_read_ms = now_ms;
	e->clock = (struct clock_reading){.is_known = true,
	    .has_agreed = e->status.cluster_clock_ms != 0,
	    .system_ms = offset_ms,
	    .agreed_ms =
		offset_ms + e->status.cluster_clock_ms - e->status.clock_ms};
	cluster_update_clock(cl);
}

/* Store one reading for each voter, and return their number. */
static size_t clock_collect(struct cluster *cl, int64_t own_ms,
    struct clock_reading out[MSG_MEMBERS_MAX])
{
	struct node_member members[MSG_MEMBERS_MAX];
	size_t count = node_members(cl->opts.node, members, MSG_MEMBERS_MAX);
	size_t n = 0;

	for (size_t i = 0; i < count; i++) {
		const struct peer_entry *e =
		    cluster_find_peer(cl, members[i].id);
		struct clock_reading r = {0};

		if (members[i].role != MSG_ROLE_VOTER)
			continue;
		if (members[i].id == cl->opts.id) {
			r = (struct clock_reading){.is_known = true,
			    .has_agreed = cl->clock.is_agreed,
			    .system_ms = own_ms,
			    .agreed_ms = cl->clock.earliest_ms};
		} else if (e) {
			r = e->clock;
			r.age_ms = tally_clock_mono_ms() - e->clock_read_ms;
		}
		out[n++] = r;
	}
	return n;
}

static void clock_check_skew(const struct clock_decision *d, int64_t own_ms)
{
	const int64_t margin_ms = d->latest_ms - d->earliest_ms;
	const int64_t skew_ms = own_ms - d->earliest_ms;

	if (margin_ms >= CLOCK_SKEW_MS)
		alarm_raise(ALARM_CLOCK_SKEW,
		    "the only two clocks in contact differ by %" PRId64
		    " ms, so expiry is delayed and shorter TTLs may be refused",
		    margin_ms);
	else if (llabs(skew_ms) >= CLOCK_SKEW_MS)
		alarm_raise(ALARM_CLOCK_SKEW,
		    "the system clock is %lld ms %s the cluster's time",
		    llabs(skew_ms), skew_ms > 0 ? "ahead of" : "behind");
	else
		alarm_clear(ALARM_CLOCK_SKEW);
}

void cluster_update_clock(struct cluster *cl)
{
	const int64_t own_ms = clock_own_offset_ms();
	struct clock_reading voters[MSG_MEMBERS_MAX];
	const size_t n = clock_collect(cl, own_ms, voters);

	cl->clock = clock_vote(&cl->clock, voters, n);
	if (!cl->clock.is_known)
		return;
	cluster_clock_set(cl->clock.earliest_ms, cl->clock.latest_ms);
	clock_check_skew(&cl->clock, own_ms);
}
