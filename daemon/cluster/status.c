// SPDX-License-Identifier: Apache-2.0
/* The periodic status exchange between all nodes. */
#include <config.h>

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/snapshot/snapshot.h"
#include "daemon/cluster/peer_priv.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/alarm.h"

/* An outstanding MSG_STATUS request. */
struct peer_status_call {
	struct peer *peer;
	uint64_t id;
	tally_nsec sent_ns;
};

/* --- sending */

static bool status_is_ready(struct peer *p, const struct node_view *v)
{
	int64_t fresh = peer_fresh_since(p);

	if (p->is_diverged || p->is_removed || p->is_stale ||
	    alarm_get(ALARM_DISK_STALLED, NULL))
		return false;
	if (v->is_leader)
		return v->ready;
	return fresh && tally_clock_mono_ms() - fresh < PEER_LOST_MS;
}

static void status_members(
    struct peer *p, uint64_t to, bool is_leader, struct msg_status *m)
{
	struct node_member members[MSG_MEMBERS_MAX];
	size_t n = node_members(p->opts.node, members, MSG_MEMBERS_MAX);

	for (size_t i = 0; i < n; i++) {
		const struct peer_entry *e = peer_find(p, members[i].id);
		int64_t lag = members[i].lag_ms;

		if (members[i].id == to) {
			m->has_you = true;
			m->your_role = members[i].role;
		}
		if (!is_leader)
			continue;
		lag = lag < 0 ? 0 : lag > UINT32_MAX ? UINT32_MAX : lag;
		m->lags[m->nlags++] = (struct msg_lag){members[i].id,
		    members[i].match_index, (uint32_t)lag,
		    e && peer_is_concurrent(e, PEER_LOST_MS)};
	}
	/* Report a removal only once it is committed. */
	m->has_you = m->has_you || node_leaving(p->opts.node) == to;
}

static void status_alarms(struct msg_status *m)
{
	_Static_assert(
	    (int)ALARM_MESSAGE_MAX == MSG_ALARM_TEXT_MAX, "alarm size");

	for (enum alarm_kind kind = 0;
	     kind < ALARM_KINDS && m->nalarms < MSG_ALARMS_MAX; kind++) {
		struct msg_alarm *a = &m->alarms[m->nalarms];

		if (!alarm_get(kind, a->message))
			continue;
		(void)snprintf(
		    a->kind, sizeof(a->kind), "%s", alarm_name(kind));
		m->nalarms++;
	}
}

static void status_chunks(struct peer *p, struct msg_status *m)
{
	struct coverage_report r;

	pthread_mutex_lock(&p->lock);
	r = peer_own_chunks(p);
	pthread_mutex_unlock(&p->lock);
	m->is_candidate = p->join == PEER_JOIN_STANDBY && !p->opts.is_standby;
	m->has_chunk_counts = r.is_current;
	m->chunks_missing = r.missing;
	m->chunks_lost = r.lost;
}

static void status_fill(struct peer *p, uint64_t to, struct msg_status *m)
{
	const struct peer_entry *e = peer_find(p, to);
	unsigned percent = 0;
	struct node_view v;

	node_view(p->opts.node, &v);
	*m = (struct msg_status){
	    .id = p->opts.id,
	    .committed = p->unconfirmed,
	    .term = v.term,
	    .leader_id = v.leader_id,
	    .commit_index = v.commit_index,
	    .last_index = v.last_index,
	    .executed_index = apply_executed(p->opts.apply),
	    .visible_index = apply_visible(p->opts.apply),
	    .revision = apply_visible_revision(p->opts.apply),
	    .format_min = CMD_VERSION,
	    .format_max = cmd_version_max(),
	    .format = p->format,
	    .is_ready = status_is_ready(p, &v),
	    .is_diverged = p->is_diverged,
	    .is_full = v.disk_full,
	    .disk_allowance = v.disk.allowance,
	    .disk_index = v.disk.index,
	    .backup_ns = metrics_get(METRIC_BACKUP_LAST_SUCCESS),
	    .backup_bytes = metrics_get(METRIC_BACKUP_LAST_SIZE),
	};
	m->is_copying = p->opts.snapshot &&
			snapshot_is_fetching(p->opts.snapshot, &percent);
	m->copy_percent = (uint8_t)(percent > 100 ? 100 : percent);
	memcpy(m->address, p->advertise, sizeof(m->address));
	(void)snprintf(m->version, sizeof(m->version), "%s", PACKAGE_VERSION);
	m->stamp = p->stamp;
	m->clock_ms = tally_clock_real_ns() / NS_PER_MS;
	if (p->clock.is_agreed)
		m->cluster_clock_ms =
		    tally_clock_mono_ms() + p->clock.earliest_ms;
	m->uptime_ms = (uint64_t)(tally_clock_mono_ms() - p->start_ms);
	(void)snprintf(m->name, sizeof(m->name), "%s", p->opts.name);
	status_alarms(m);
	status_chunks(p, m);
	status_members(p, to, v.is_leader, m);
	peer_hash_report(p, m);
	peer_contact_report(p, e, m);
	m->relation = e ? apply_relate(p->opts.apply, e->status.committed)
			: LINEAGE_BEHIND;
}

void peer_status_encode(struct peer *p, uint64_t to, struct tally_buf *out)
{
	struct msg_status *m = tally_new(struct msg_status);

	status_fill(p, to, m);
	tally_buf_init(out, MSG_STATUS_MAX);
	msg_status_encode(m, out);
	free(m);
}

/* --- receiving */

/* Within a term, a follower's log never falls below what it has acknowledged to
 * the leader, unless the data directory was replaced by an older copy. m must
 * be a response, which shows that the sender has no conflict with this node: a
 * rolled-back majority may have used the sender's term again. */
static void status_check_rollback(struct peer *p, const struct msg_status *m)
{
	struct node_view v;

	node_view(p->opts.node, &v);
	/* Read the term last: a later leader may have truncated the log. */
	if (!p->opts.restart || !m->is_ready ||
	    (v.leader_id && v.leader_id != m->id) ||
	    node_term(p->opts.node) > m->term)
		return;
	for (uint32_t i = 0; i < m->nlags; i++)
		if (m->lags[i].id == p->opts.id &&
		    m->lags[i].match_index > v.last_index)
			p->opts.restart(RESTART_OUTDATED,
			    "the log lacks entries that this node has "
			    "acknowledged; the data directory was rolled back");
}

static void status_from_leader(struct peer *p, const struct msg_status *m,
    bool is_response, int64_t now_ms)
{
	bool was_removed = p->is_removed;

	if (m->leader_id != m->id || m->term < p->leader.term ||
	    m->term < node_term(p->opts.node))
		return;
	if (is_response)
		status_check_rollback(p, m);
	pthread_mutex_lock(&p->lock);
	if (p->leader.id != m->id || p->leader.term != m->term)
		p->leader_since_ms = now_ms;
	p->leader = *m;
	p->leader_ms = now_ms;
	p->is_removed = !m->has_you;
	pthread_mutex_unlock(&p->lock);
	if (p->is_removed && p->opts.is_replacing && p->opts.restart)
		p->opts.restart(RESTART_OUTDATED,
		    "the files returned after the cluster had begun "
		    "to replace this node");
	if (p->is_removed == was_removed)
		return;
	tally_log(p->is_removed ? TALLY_LOG_WARN : TALLY_LOG_INFO,
	    p->is_removed ? "this node was removed from the cluster and has "
			    "stopped serving; to rejoin, start it with an "
			    "empty data directory and --join"
			  : "this node is a member of the cluster",
	    F_U64("leader_id", m->id), F_END);
	peer_on_state(p);
}

/* Note a finalized log format, and report it if this build cannot read it. */
static void status_set_format(struct peer *p, uint32_t format)
{
	if (format <= p->format)
		return;
	pthread_mutex_lock(&p->lock);
	p->format = format;
	pthread_mutex_unlock(&p->lock);
	tally_log(TALLY_LOG_INFO, "the cluster writes a newer format",
	    F_U64("format", format), F_END);
	if (format > cmd_version_max() && !p->has_logged_version) {
		p->has_logged_version = true;
		tally_log(TALLY_LOG_ERROR,
		    "this tallyd is too old for the cluster's log format; "
		    "install a newer version",
		    F_U64("format", format), F_U64("known", cmd_version_max()),
		    F_END);
	}
}

void peer_status_receive(
    struct peer *p, uint64_t id, const struct msg_status *m, int64_t rtt_us)
{
	struct peer_entry *e = m->id == id ? peer_get(p, id) : NULL;
	int64_t now = tally_clock_mono_ms();

	if (!e)
		return;
	pthread_mutex_lock(&p->lock);
	e->status = *m;
	e->has_status = true;
	e->seen_ms = now;
	pthread_mutex_unlock(&p->lock);
	e->is_disconnected = false;
	if (rtt_us >= 0)
		peer_clock_sample(p, e, rtt_us);
	if (rtt_us >= 0) /* only a response refers to our current position */
		peer_lineage_receive(p, e);
	if (!peer_has_conflict(p, e))
		status_from_leader(p, m, rtt_us >= 0, now);
	status_set_format(p, m->format);
	peer_hash_compare(p, e);
	peer_contact_receive(p, m, now);
}

void peer_on_status(struct peer *p, struct transport_req *r)
{
	struct msg_status *m = tally_new(struct msg_status);
	char address[MSG_ADDRESS_MAX + 1];
	struct peer_entry *e;
	struct tally_buf body;
	int err = msg_status_decode(r->body, m);

	if (err) {
		peer_reply_text(r, err, "malformed status message");
		free(m);
		return;
	}
	peer_full_address(r->from, m->address, address);
	if (!peer_identity_check(p, r, m, address)) {
		free(m);
		return;
	}
	e = peer_get(p, r->peer_id);
	/* Never give up an address that works. */
	if (e && m->id == e->id && (e->is_disconnected || !e->confirmed_ms))
		peer_set_address(p, e, address, m->stamp);
	peer_status_receive(p, r->peer_id, m, -1);
	free(m);
	peer_status_encode(p, r->peer_id, &body);
	peer_reply(r, &body);
}

static void status_failed(
    struct peer *p, struct peer_entry *e, int err, struct tally_bytes body)
{
	char text[MSG_TEXT_MAX + 1];

	e->errors++;
	e->is_disconnected = err == TALLY_EAGAIN;
	if (e->is_disconnected)
		peer_invite(p, e);
	if (err == TALLY_EPRECOND)
		peer_on_held(p, e);
	if (err == TALLY_EMEMBER && p->opts.on_clone) {
		msg_text(body, text);
		p->opts.on_clone(text);
	}
}

static void on_status(int err, struct tally_bytes body, void *arg)
{
	struct peer_status_call *c = arg;
	struct peer *p = c->peer;
	struct peer_entry *e = peer_find(p, c->id);
	struct msg_status *m = tally_new(struct msg_status);
	int64_t rtt = (tally_clock_mono_ns() - c->sent_ns) / NS_PER_US;

	if (e)
		e->is_polling = false;
	if (e && !p->is_stopped && err)
		status_failed(p, e, err, body);
	if (e && !p->is_stopped && !err && !msg_status_decode(body, m)) {
		peer_status_receive(p, c->id, m, rtt);
		if (m->id == c->id) {
			e->confirmed_ms = c->sent_ns / NS_PER_MS;
			peer_set_address(p, e, m->address, m->stamp);
			e->stamp = m->stamp; /* the dialed address works */
		}
	}
	free(m);
	free(c);
}

static void status_poll(struct peer *p, struct peer_entry *e)
{
	struct peer_status_call *c = tally_new(struct peer_status_call);
	struct peer_request request = {.id = e->id,
	    .type = MSG_STATUS,
	    .timeout_ms = PEER_CALL_MS,
	    .cb = on_status,
	    .arg = c};
	struct tally_buf body;

	*c = (struct peer_status_call){p, e->id, tally_clock_mono_ns()};
	e->is_polling = true;
	peer_status_encode(p, e->id, &body);
	peer_call(p, &request, &body);
}

/* --- the peer table */

static void status_configured(struct peer *p)
{
	struct node_member members[MSG_MEMBERS_MAX];
	size_t n = node_members(p->opts.node, members, MSG_MEMBERS_MAX);

	list_each(i, &p->entries)
	{
		struct peer_entry *e = list_of(i, struct peer_entry, node);
		bool is_member = false;

		for (size_t k = 0; k < n; k++)
			is_member = is_member || members[k].id == e->id;
		e->is_member = is_member;
	}
	for (size_t k = 0; k < n; k++) {
		struct peer_entry *e = peer_get(p, members[k].id);

		if (!e)
			continue;
		e->is_member = true;
		e->role = members[k].role;
		if (!*e->address)
			peer_set_address(p, e, members[k].address, 0);
	}
}

/* An entry with outstanding calls must stay, because they update its
 * counters. */
static bool status_is_forgotten(const struct peer_entry *e, int64_t now_ms)
{
	int64_t last = e->seen_ms ? e->seen_ms : e->since_ms;

	return !e->is_member && !e->is_polling &&
	       now_ms - last >= PEER_FORGET_MS;
}

static void status_forget(struct peer *p, struct peer_entry *e)
{
	pthread_mutex_lock(&p->lock);
	list_del(&e->node);
	p->nentries--;
	pthread_mutex_unlock(&p->lock);
	transport_set_address(p->opts.transport, e->id, NULL);
	free(e);
}

/* Forget the previous leader's status. */
static void status_lead(struct peer *p)
{
	pthread_mutex_lock(&p->lock);
	p->leader.id = 0;
	p->is_removed = false;
	pthread_mutex_unlock(&p->lock);
}

void peer_status_tick(struct peer *p, int64_t now_ms)
{
	struct node_view v;
	bool is_ready;

	status_configured(p);
	list_each_safe(i, tmp, &p->entries)
	{
		struct peer_entry *e = list_of(i, struct peer_entry, node);

		if (status_is_forgotten(e, now_ms))
			status_forget(p, e);
		else if (!e->is_polling && (*e->address || e->seen_ms))
			status_poll(p, e);
	}
	node_view(p->opts.node, &v);
	if (v.is_leader)
		status_lead(p);
	status_set_format(p, apply_log_format(p->opts.apply));
	is_ready = status_is_ready(p, &v);
	if (is_ready != p->was_ready)
		peer_on_state(p);
	p->was_ready = is_ready;
}
