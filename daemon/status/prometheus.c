// SPDX-License-Identifier: Apache-2.0
/* The alarms and members of the status document, as Prometheus metrics. */
#include <config.h>

#include "daemon/status/status.h"

#include <inttypes.h>

static const struct {
	const char *name, *type, *help;
} member_families[] = {
    {"tally_peer_match_index", "gauge",
	"Highest log index replicated to a member."},
    {"tally_peer_lag_entries", "gauge",
	"Committed entries that a member does not have; -1 if unknown."},
    {"tally_peer_lag_seconds", "gauge",
	"Age of the first entry that a member does not have; -1 if unknown."},
    {"tally_peer_last_contact_seconds", "gauge",
	"Time since the last status from a member; -1 if none."},
    {"tally_peer_rtt_seconds", "gauge",
	"Round-trip time of the last status request; -1 if none."},
    {"tally_peer_up", "gauge", "Whether a member is reachable."},
    {"tally_peer_errors_total", "counter",
	"Failed status requests to a member."},
};

enum { MEMBER_FAMILIES = sizeof(member_families) / sizeof(*member_families) };

/* A negative duration is unknown. */
static double seconds(int64_t duration, double per_s)
{
	return duration < 0 ? -1 : (double)duration / per_s;
}

static double member_value(const struct peer_info *m, size_t family)
{
	const double values[MEMBER_FAMILIES] = {(double)m->match_index,
	    m->is_lag_unknown ? -1 : (double)m->lag_entries,
	    seconds(m->is_lag_unknown ? -1 : m->lag_ms, MS_PER_S),
	    seconds(m->last_contact_ms, MS_PER_S), seconds(m->rtt_us, US_PER_S),
	    m->state != PEER_UNREACHABLE, (double)m->errors};

	return values[family];
}

static void put_family(
    struct tally_buf *out, const char *name, const char *type, const char *help)
{
	tally_buf_printf(
	    out, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, type);
}

static void put_members(const struct status *s, struct tally_buf *out)
{
	const struct status_member *m, *end = s->members + s->n_members;

	for (size_t i = 0; i < MEMBER_FAMILIES; i++) {
		put_family(out, member_families[i].name,
		    member_families[i].type, member_families[i].help);
		for (m = s->members; m < end; m++)
			tally_buf_printf(out, "%s{id=\"%" PRIu64 "\"} %.15g\n",
			    member_families[i].name, m->info.id,
			    member_value(&m->info, i));
	}
	put_family(out, "tally_peer_info", "gauge", "The name of a member.");
	for (m = s->members; m < end; m++)
		tally_buf_printf(out,
		    "tally_peer_info{id=\"%" PRIu64 "\",name=\"%s\"} 1\n",
		    m->info.id, m->info.name);
	put_family(out, "tally_staleness_seconds", "gauge",
	    "Upper bound on the age of the local state; -1 if unknown.");
	tally_buf_printf(out, "tally_staleness_seconds %.15g\n",
	    seconds(s->cluster.staleness_ms, MS_PER_S));
}

void status_put_metrics(const struct status *s, struct tally_buf *out)
{
	put_family(out, "tally_alarm", "gauge", "An active alarm of a member.");
	for (size_t i = 0; i < s->n_alarms; i++)
		tally_buf_printf(out,
		    "tally_alarm{kind=\"%s\",id=\"%" PRIu64
		    "\",name=\"%s\"} 1\n",
		    s->alarms[i].alarm.kind, s->alarms[i].member->info.id,
		    s->alarms[i].member->info.name);
	if (!s->is_standalone)
		put_members(s, out);
}
