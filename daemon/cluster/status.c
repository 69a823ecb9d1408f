// SPDX-License-Identifier: Apache-2.0
/* The periodic status exchange between all nodes.
 *
 * Every node polls each entry of its table, with one call at a time, and both
 * the request and the response carry a status. Only a response proves that the
 * sender was running after a known time, and that it has seen our status. So
 * addresses are confirmed, clocks sampled and rollbacks detected from responses
 * alone.
 *
 * Invariants:
 *
 * 1. cl->leader comes from a node that claims to lead in a term no older than
 *    any seen here, and whose log does not conflict with ours. A deposed leader
 *    therefore cannot report this node as removed (enum cluster_listing).
 * 2. An address that works is never replaced; see identity.c.
 * 3. cl->format never decreases, because an upgrade cannot be undone. */
#include <config.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/snapshot/snapshot.h"
#include "daemon/cluster/cluster_priv.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/alarm.h"
#include "daemon/util/disk_watch.h"

/* An outstanding MSG_STATUS request. */
struct cluster_status_call {
	struct cluster *cluster;
	uint64_t id;
	tally_nsec sent_ns;
};

/* --- sending */

static bool status_is_ready(struct cluster *cl, const struct node_view *v)
{
	int64_t fresh = cluster_current_since(cl);

	if (cluster_is_diverged(&cl->state) ||
	    cl->state.listing == CLUSTER_REMOVED ||
	    cl->state.freshness != CLUSTER_CURRENT || disk_watch_is_stalled())
		return false;
	if (v->is_leader)
		return v->ready;
	return fresh && tally_clock_mono_ms() - fresh < PEER_LOST_MS;
}

static void status_members(
    struct cluster *cl, uint64_t to, bool is_leader, struct msg_status *m)
{
	struct node_member members[MSG_MEMBERS_MAX];
	size_t n = node_members(cl->opts.node, members, MSG_MEMBERS_MAX);

	for (size_t i = 0; i < n; i++) {
		const struct peer_entry *e =
		    cluster_find_peer(cl, members[i].id);
		int64_t lag = members[i].lag_ms;

		if (members[i].id == to) {
			m->has_you = true;
			m->your_role = members[i].role;
		}
		if (!is_leader)
			continue;
		if (lag < 0)
			lag = 0;
		else if (lag > UINT32_MAX)
			lag = UINT32_MAX;
		m->lags[m->nlags++] = (struct msg_lag){members[i].id,
		    members[i].match_index, (uint32_t)lag,
		    e && cluster_is_concurrent(e, PEER_LOST_MS)};
	}
	/* Report a removal only once it is committed. */
	m->has_you = m->has_you || node_leaving(cl->opts.node) == to;
}

static void status_alarms(struct msg_status *m)
{
	static_assert(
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

static void status_chunks(struct cluster *cl, struct msg_status *m)
{
	struct coverage_report r;

	pthread_mutex_lock(&cl->lock);
	r = cluster_own_chunks(cl);
	pthread_mutex_unlock(&cl->lock);
	m->is_candidate =
	    cl->state.join == CLUSTER_JOIN_STANDBY && !cl->opts.is_standby;
	m->has_chunk_counts = r.is_current;
	m->chunks_missing = r.missing;
	m->chunks_lost = r.lost;
}

static void status_fill(struct cluster *cl, uint64_t to, struct msg_status *m)
{
	const struct peer_entry *e = cluster_find_peer(cl, to);
	unsigned percent = 0;
	const struct node_view v = node_view(cl->opts.node);

	*m = (struct msg_status){
	    .id = cl->opts.id,
	    .committed = cl->unconfirmed,
	    .term = v.term,
	    .leader_id = v.leader_id,
	    .commit_index = v.commit_index,
	    .last_index = v.last_index,
	    .executed_index = apply_executed(cl->opts.apply),
	    .visible_index = apply_visible(cl->opts.apply),
	    .revision = apply_visible_revision(cl->opts.apply),
	    .format_min = CMD_VERSION,
	    .format_max = cmd_version_max(),
	    .format = cl->format,
	    .is_ready = status_is_ready(cl, &v),
	    .is_diverged = cluster_is_diverged(&cl->state),
	    .is_full = v.disk_full || v.is_quorum_full,
	    .is_draining = cl->is_draining,
	    .is_stalled = disk_watch_is_stalled(),
	    .is_lagging = cl->state.freshness == CLUSTER_LAGGING,
	    .disk_allowance = v.disk.allowance,
	    .disk_index = v.disk.index,
	    .blob_free_bytes = cl->blob_free_bytes,
	    .backup_ns = metrics_get(METRIC_BACKUP_LAST_SUCCESS),
	    .backup_bytes = metrics_get(METRIC_BACKUP_LAST_SIZE),
	};
	m->is_copying = cl->opts.snapshot &&
			snapshot_is_fetching(cl->opts.snapshot, &percent);
	m->copy_percent = (uint8_t)(percent > 100 ? 100 : percent);
	memcpy(m->address, cl->advertise, sizeof(m->address));
	(void)snprintf(m->version, sizeof(m->version), "%s", PACKAGE_VERSION);
	m->stamp = cl->stamp;
	m->clock_ms = tally_clock_real_ns() / NS_PER_MS;
	if (cl->clock.is_agreed)
		m->cluster_clock_ms =
		    tally_clock_mono_ms() + cl->clock.earliest_ms;
	m->uptime_ms = (uint64_t)(tally_clock_mono_ms() - cl->start_ms);
	(void)snprintf(m->name, sizeof(m->name), "%s", cl->opts.name);
	status_alarms(m);
	status_chunks(cl, m);
	status_members(cl, to, v.is_leader, m);
	cluster_hash_report(cl, m);
	cluster_contact_report(cl, e, m);
	m->relation = e ? apply_relate(cl->opts.apply, e->status.committed)
			: LINEAGE_BEHIND;
}

void cluster_status_encode(
    struct cluster *cl, uint64_t to, struct tally_buf *out)
{
	struct msg_status *m = tally_new(struct msg_status);

	status_fill(cl, to, m);
	tally_buf_init(out, MSG_STATUS_MAX);
	msg_status_encode(m, out);
	free(m);
}

/* --- receiving */

/* Within a term, a follower's log never falls below what it has acknowledged to
 * the leader, unless the data directory was replaced by an older copy. m must
 * be a response, which shows that the sender has no conflict with this node: a
 * rolled-back majority may have used the sender's term again. */
static void status_check_rollback(
    struct cluster *cl, const struct msg_status *m)
{
	const struct node_view v = node_view(cl->opts.node);

	if (!cl->opts.restart || !m->is_ready)
		return;
	/* Only this node's leader knows what it has acknowledged. */
	if (v.leader_id && v.leader_id != m->id)
		return;
	/* Read the term last: a later leader may have truncated the log. */
	if (node_term(cl->opts.node) > m->term)
		return;
	for (uint32_t i = 0; i < m->nlags; i++)
		if (m->lags[i].id == cl->opts.id &&
		    m->lags[i].match_index > v.last_index)
			cl->opts.restart(RESTART_OUTDATED,
			    "the log lacks entries that this node has acknowledged; "
			    "the data directory was rolled back");
}

static void status_from_leader(struct cluster *cl, const struct msg_status *m,
    bool is_response, int64_t now_ms)
{
	bool has_changed;

	if (m->leader_id != m->id || m->term < cl->leader.term ||
	    m->term < node_term(cl->opts.node))
		return;
	if (is_response)
		status_check_rollback(cl, m);
	pthread_mutex_lock(&cl->lock);
	if (cl->leader.id != m->id || cl->leader.term != m->term)
		cl->leader_since_ms = now_ms;
	cl->leader = *m;
	cl->leader_ms = now_ms;
	pthread_mutex_unlock(&cl->lock);
	has_changed = cluster_set_listing(
	    cl, m->has_you ? CLUSTER_LISTED : CLUSTER_REMOVED);
	if (!m->has_you && cl->opts.is_replacing && cl->opts.restart)
		cl->opts.restart(RESTART_OUTDATED,
		    "the files returned after the cluster had begun to replace this node");
	if (!has_changed)
		return;
	tally_log(!m->has_you ? TALLY_LOG_WARN : TALLY_LOG_INFO,
	    !m->has_you
		? "this node was removed from the cluster and has stopped serving; "
		  "to rejoin, start it with an empty data directory and --join"
		: "this node is a member of the cluster",
	    F_U64("leader_id", m->id), F_END);
}

/* Note a finalized log format, and report it if this build cannot read it. */
static void status_set_format(struct cluster *cl, uint32_t format)
{
	if (format <= cl->format)
		return;
	pthread_mutex_lock(&cl->lock);
	cl->format = format;
	pthread_mutex_unlock(&cl->lock);
	tally_log(TALLY_LOG_INFO, "the cluster writes a newer format",
	    F_U64("format", format), F_END);
	if (format > cmd_version_max())
		tally_log(TALLY_LOG_ERROR,
		    "this tallyd is too old for the cluster's log format; install a newer version",
		    F_U64("format", format), F_U64("known", cmd_version_max()),
		    F_END);
}

void cluster_status_receive(
    struct cluster *cl, uint64_t id, const struct msg_status *m, int64_t rtt_us)
{
	struct peer_entry *e = m->id == id ? cluster_get_peer(cl, id) : NULL;
	int64_t now = tally_clock_mono_ms();

	if (!e)
		return;
	pthread_mutex_lock(&cl->lock);
	e->status = *m;
	e->has_status = true;
	e->seen_ms = now;
	pthread_mutex_unlock(&cl->lock);
	e->is_disconnected = false;
	if (rtt_us >= 0)
		cluster_sample_clock(cl, e, rtt_us);
	if (rtt_us >= 0) /* only a response refers to our current position */
		cluster_lineage_receive(cl, e);
	if (!cluster_has_conflict(cl, e))
		status_from_leader(cl, m, rtt_us >= 0, now);
	status_set_format(cl, m->format);
	cluster_hash_compare(cl, e);
	cluster_contact_receive(cl, m, now);
}

void cluster_on_status(struct cluster *cl, struct transport_req *r)
{
	struct msg_status *m = tally_new(struct msg_status);
	char address[MSG_ADDRESS_MAX + 1];
	struct peer_entry *e;
	struct tally_buf body;
	int err = msg_status_decode(r->body, m);

	if (err) {
		cluster_reply_text(r, err, "malformed status message");
		free(m);
		return;
	}
	peer_full_address(r->from, m->address, address);
	if (!cluster_identity_check(cl, r, m, address)) {
		free(m);
		return;
	}
	e = cluster_get_peer(cl, r->peer_id);
	/* Never give up an address that works. */
	if (e && m->id == e->id && (e->is_disconnected || !e->confirmed_ms))
		peer_set_address(cl, e, address, m->stamp);
	cluster_status_receive(cl, r->peer_id, m, -1);
	free(m);
	cluster_status_encode(cl, r->peer_id, &body);
	cluster_reply(r, &body);
}

static void status_failed(
    struct cluster *cl, struct peer_entry *e, int err, struct tally_bytes body)
{
	char text[MSG_TEXT_MAX + 1];

	e->errors++;
	/* A timeout does not count: the process may only be slow, and so must
	 * not lose its address or be replaced. */
	e->is_disconnected = err == TALLY_EAGAIN;
	if (e->is_disconnected)
		cluster_invite(cl, e);
	if (err == TALLY_EPRECOND)
		cluster_on_held(cl, e);
	if (err == TALLY_EMEMBER && cl->opts.on_clone) {
		msg_text(body, text);
		cl->opts.on_clone(text);
	}
}

static void on_status(int err, struct tally_bytes body, void *arg)
{
	struct cluster_status_call *c = arg;
	struct cluster *cl = c->cluster;
	struct peer_entry *e = cluster_find_peer(cl, c->id);
	struct msg_status *m = tally_new(struct msg_status);
	int64_t rtt = (tally_clock_mono_ns() - c->sent_ns) / NS_PER_US;

	/* See status_is_forgotten. */
	tally_assert(e && e->is_polling);
	e->is_polling = false;
	if (!cl->is_stopped && err)
		status_failed(cl, e, err, body);
	if (!cl->is_stopped && !err && !msg_status_decode(body, m)) {
		cluster_status_receive(cl, c->id, m, rtt);
		if (m->id == c->id) {
			/* It was running at some time after the call began. */
			e->confirmed_ms = c->sent_ns / NS_PER_MS;
			peer_set_address(cl, e, m->address, m->stamp);
			e->stamp = m->stamp; /* the dialed address works */
		}
	}
	free(m);
	free(c);
}

static void status_poll(struct cluster *cl, struct peer_entry *e)
{
	struct cluster_status_call *c = tally_new(struct cluster_status_call);
	struct cluster_request request = {.id = e->id,
	    .type = MSG_STATUS,
	    .timeout_ms = PEER_CALL_MS,
	    .cb = on_status,
	    .arg = c};
	struct tally_buf body;

	*c = (struct cluster_status_call){cl, e->id, tally_clock_mono_ns()};
	tally_assert(!e->is_polling);
	e->is_polling = true;
	cluster_status_encode(cl, e->id, &body);
	cluster_call(cl, &request, &body);
}

/* --- the peer table */

static void status_configured(struct cluster *cl)
{
	struct node_member members[MSG_MEMBERS_MAX];
	size_t n = node_members(cl->opts.node, members, MSG_MEMBERS_MAX);

	list_each(i, &cl->entries)
	{
		struct peer_entry *e = list_of(i, struct peer_entry, node);
		bool is_member = false;

		for (size_t k = 0; k < n; k++)
			is_member = is_member || members[k].id == e->id;
		e->is_member = is_member;
	}
	for (size_t k = 0; k < n; k++) {
		struct peer_entry *e = cluster_get_peer(cl, members[k].id);

		if (!e)
			continue;
		e->is_member = true;
		e->role = members[k].role;
		if (!*e->address)
			peer_set_address(cl, e, members[k].address, 0);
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

static void status_forget(struct cluster *cl, struct peer_entry *e)
{
	tally_assert(!e->is_polling && cl->nentries > 0);
	pthread_mutex_lock(&cl->lock);
	list_del(&e->node);
	cl->nentries--;
	pthread_mutex_unlock(&cl->lock);
	transport_set_address(cl->opts.transport, e->id, NULL);
	free(e);
}

/* Forget the previous leader's status. */
static void status_lead(struct cluster *cl)
{
	pthread_mutex_lock(&cl->lock);
	cl->leader.id = 0;
	pthread_mutex_unlock(&cl->lock);
	(void)cluster_set_listing(cl, CLUSTER_LISTED);
}

void cluster_status_tick(struct cluster *cl, int64_t now_ms)
{
	struct node_view v;
	bool is_ready;

	status_configured(cl);
	list_each_safe(i, tmp, &cl->entries)
	{
		struct peer_entry *e = list_of(i, struct peer_entry, node);

		if (status_is_forgotten(e, now_ms))
			status_forget(cl, e);
		else if (!e->is_polling && (*e->address || e->seen_ms))
			status_poll(cl, e);
	}
	v = node_view(cl->opts.node);
	if (v.is_leader)
		status_lead(cl);
	/* The store of another node may not have the log's first entry yet. */
	if (v.ready)
		status_set_format(cl, apply_log_format(cl->opts.apply));
	is_ready = status_is_ready(cl, &v);
	if (is_ready != cl->was_ready)
		cluster_on_state(cl);
	cl->was_ready = is_ready;
}
