// SPDX-License-Identifier: Apache-2.0
/* Divergence check. Members exchange the positions of their newest committed
 * entries, and state hashes, which they compare at equal log indexes.
 * divergence_policy.h draws the conclusions.
 *
 * The state machine is deterministic, so equal logs must give equal hashes. The
 * positions show whether the logs are equal (enum cluster_lineage), and only
 * then do the hashes show corruption (enum cluster_hashes). Members run at
 * different speeds, so each retains its recent hashes to find a common index.
 *
 * A node only ever takes itself out of service. It stops serving as soon as it
 * is outvoted, but discards its store only if that verdict lasts. */
#include <config.h>

#include <inttypes.h>
#include <string.h>

#include "base/bytes.h"
#include "base/clock.h"
#include "base/log.h"
#include "daemon/snapshot/snapshot.h"
#include "daemon/metrics/metrics.h"
#include "daemon/cluster/cluster_priv.h"
#include "daemon/util/alarm.h"

/* --- own hashes */

static const struct msg_hash *hash_find(
    const struct cluster *cl, uint64_t index)
{
	for (unsigned i = cl->nhashes; i-- > 0;)
		if (cl->hashes[i].index == index)
			return &cl->hashes[i];
	return NULL;
}

static void hash_record(struct cluster *cl, const struct apply_hash *h)
{
	struct msg_hash *to;

	if (h->index == 0 || hash_find(cl, h->index))
		return;
	if (cl->nhashes == CLUSTER_HASHES) {
		cl->nhashes--;
		memmove(cl->hashes, cl->hashes + 1,
		    cl->nhashes * sizeof(cl->hashes[0]));
	}
	tally_assert(cl->nhashes < CLUSTER_HASHES);
	to = &cl->hashes[cl->nhashes++];
	to->index = h->index;
	state_hash_encode(&h->hash, to->hash);
}

static void hash_refresh(struct cluster *cl)
{
	struct apply_hash own[APPLY_HASHES];
	size_t n = apply_hashes(cl->opts.apply, own, APPLY_HASHES);

	for (size_t i = 0; i < n; i++)
		hash_record(cl, &own[i]);
}

void cluster_hash_report(struct cluster *cl, struct msg_status *m)
{
	unsigned n;

	hash_refresh(cl);
	n = cl->nhashes < MSG_HASHES_MAX ? cl->nhashes : MSG_HASHES_MAX;
	memcpy(
	    m->hashes, cl->hashes + cl->nhashes - n, n * sizeof(m->hashes[0]));
	m->nhashes = n;
	m->is_rehashed = cl->state.hashes == CLUSTER_HASHES_VERIFIED;
}

/* --- comparison */

static void hash_set(struct cluster *cl, struct peer_entry *e, uint64_t index,
    enum cluster_hash hash)
{
	enum cluster_hash was = e->hash;

	pthread_mutex_lock(&cl->lock);
	e->hash = hash;
	e->hash_index = index;
	pthread_mutex_unlock(&cl->lock);
	if (hash == was)
		return;
	if (hash == PEER_HASH_DIFFERS) {
		metrics_add(METRIC_HASH_MISMATCHES, 1);
		tally_log(TALLY_LOG_ERROR,
		    "two nodes have different states at the same index; one of them is corrupt",
		    F_U64("node_id", cl->opts.id), F_U64("other", e->id),
		    F_U64("index", index), F_END);
	} else if (was == PEER_HASH_DIFFERS) {
		tally_log(TALLY_LOG_INFO, "states agree again",
		    F_U64("other", e->id), F_U64("index", index), F_END);
	}
}

void cluster_hash_compare(struct cluster *cl, struct peer_entry *e)
{
	const struct msg_status *m = &e->status;

	for (uint32_t i = m->nhashes; i-- > 0;) {
		const struct msg_hash *own = hash_find(cl, m->hashes[i].index);

		if (!own)
			continue;
		/* A restarted member can have another state at
		 * the same index. */
		if (own->index >= e->hash_index)
			hash_set(cl, e, own->index,
			    memcmp(own->hash, m->hashes[i].hash,
				MSG_STATE_HASH_LEN) == 0
				? PEER_HASH_AGREES
				: PEER_HASH_DIFFERS);
		return;
	}
}

/* --- lineage */

bool cluster_has_conflict(struct cluster *cl, const struct peer_entry *e)
{
	if (!e->has_status ||
	    tally_clock_mono_ms() - e->seen_ms >= PEER_LOST_MS)
		return false;
	return e->is_ours_refuted ||
	       apply_relate(cl->opts.apply, e->status.committed) ==
		   LINEAGE_CONFLICTS;
}

/* A node reports the same position until its leader has confirmed it. A later
 * one could be that of the leader's own entry, applied on top of lost ones. */
void cluster_lineage_receive(struct cluster *cl, struct peer_entry *e)
{
	const struct node_view v = node_view(cl->opts.node);

	e->is_ours_refuted = e->status.relation == LINEAGE_CONFLICTS;
	if (e->id == v.leader_id && e->status.relation == LINEAGE_INCLUDES)
		cl->unconfirmed = node_position(cl->opts.node);
}

void cluster_on_lineage(struct cluster *cl, struct transport_req *r)
{
	struct tally_buf body = tally_buf(MSG_STATUS_MAX);
	struct msg_lineage m;
	int err = msg_lineage_decode(r->body, &m);

	if (err) {
		cluster_reply_text(r, err, "malformed lineage request");
		return;
	}
	m.relation = apply_relate(cl->opts.apply, m.position);
	m.position = apply_position(cl->opts.apply);
	msg_lineage_encode(&m, &body);
	cluster_reply(r, &body);
}

void cluster_on_held(struct cluster *cl, struct peer_entry *e)
{
	pthread_mutex_lock(&cl->lock);
	cl->held_ms = tally_clock_mono_ms();
	e->hash = PEER_HASH_UNKNOWN; /* a difference is explained */
	pthread_mutex_unlock(&cl->lock);
	alarm_raise(ALARM_LOST_WRITES,
	    "node %" PRIu64
	    " at %s has acknowledged writes that this node lacks, and has stopped to preserve them",
	    e->id, e->address);
}

static void on_read_index(int err, uint64_t index, void *arg)
{
	struct cluster *cl = arg;

	tally_assert(cl->state.lineage == CLUSTER_DOUBTED);
	/* After an error, the next tick raises the doubt again. */
	if (!cl->is_stopped)
		(void)cluster_set_lineage(cl, !err && index < cl->doubted_index
						  ? CLUSTER_AHEAD
						  : CLUSTER_INCLUDED);
}

/* A leader that seems to lack a committed entry has usually reported before the
 * entry was written, or has been deposed. A read index settles the question,
 * because it covers every entry that was committed before it was requested. */
static void lineage_check_leader(struct cluster *cl, const struct node_view *v)
{
	const struct log_position own = node_position(cl->opts.node);

	if (v->ready)
		cl->unconfirmed = own;
	if (cl->state.lineage != CLUSTER_INCLUDED || !cl->leader.id ||
	    cl->leader.id != v->leader_id || cl->leader.last_index >= own.index)
		return;
	cl->doubted_index = own.index;
	(void)cluster_set_lineage(cl, CLUSTER_DOUBTED);
	cluster_read_index(cl, on_read_index, cl);
}

/* --- verdict */

static struct divergence_decision divergence_judge(
    struct cluster *cl, const struct node_view *v)
{
	struct divergence_member others[PEER_TABLE_MAX];
	struct divergence_facts f = {.others = others,
	    .is_voter = v->is_voter,
	    .is_rehashed = cl->state.hashes == CLUSTER_HASHES_VERIFIED,
	    .was_diverged = cluster_is_diverged(&cl->state),
	    .is_ahead_of_majority = cl->state.lineage == CLUSTER_AHEAD};

	list_each(i, &cl->entries)
	{
		const struct peer_entry *e =
		    list_of(i, struct peer_entry, node);

		if (!e->is_member || e->role == MSG_ROLE_SPARE)
			continue;
		tally_assert(f.nothers < PEER_TABLE_MAX);
		others[f.nothers++] = (struct divergence_member){
		    .is_voter = e->role == MSG_ROLE_VOTER,
		    .is_leader = e->id == v->leader_id,
		    .is_ready = e->status.is_ready,
		    .has_conflict = cluster_has_conflict(cl, e),
		    .hash = e->hash,
		    .is_rehashed = e->status.is_rehashed,
		    .is_diverged = e->status.is_diverged};
	}
	return divergence_decide(&f);
}

/* A repair begins once its verdict has lasted long enough to have settled. */
static void divergence_act(struct cluster *cl, enum divergence_verdict verdict)
{
	int64_t now_ms = tally_clock_mono_ms();

	if (verdict == DIVERGENCE_HOLD && cl->opts.restart)
		cl->opts.restart(RESTART_CONFLICT,
		    "the other voters lack writes that this node has applied");
	if (verdict != DIVERGENCE_REPAIR)
		cl->outvoted_ms = 0;
	else if (!cl->outvoted_ms)
		cl->outvoted_ms = now_ms;
	else if (now_ms - cl->outvoted_ms >= PEER_LOST_MS && cl->opts.restart)
		cl->opts.restart(RESTART_INVALID,
		    "the state differs from that of the majority");
	if (cl->held_ms && now_ms - cl->held_ms >= PEER_LOST_MS) {
		pthread_mutex_lock(&cl->lock);
		cl->held_ms = 0;
		pthread_mutex_unlock(&cl->lock);
		alarm_clear(ALARM_LOST_WRITES);
	}
}

void cluster_hash_tick(struct cluster *cl)
{
	bool was = cluster_is_diverged(&cl->state), is, is_verified;
	struct divergence_decision d;
	const struct node_view v = node_view(cl->opts.node);

	lineage_check_leader(cl, &v);
	d = divergence_judge(cl, &v);
	hash_refresh(cl);
	is = d.verdict != DIVERGENCE_SERVE;
	/* Called without a mismatch too, so that the next one is
	 * verified anew. */
	is_verified = !cl->opts.rehash ||
		      cl->opts.rehash(d.has_mismatch, cl->opts.rehash_arg);
	if (!d.has_mismatch)
		(void)cluster_set_hashes(cl, CLUSTER_HASHES_MATCH);
	else if (is_verified)
		(void)cluster_set_hashes(cl, CLUSTER_HASHES_VERIFIED);
	else
		(void)cluster_set_hashes(cl, CLUSTER_HASHES_VERIFYING);
	(void)cluster_set_verdict(cl, d.verdict);
	metrics_set(METRIC_DIVERGED, is);
	/* A snapshot would spread the suspect state to other members. */
	if (cl->opts.snapshot)
		snapshot_refuse(cl->opts.snapshot, is);
	if (is && !was)
		tally_log(TALLY_LOG_ERROR,
		    "the state of this node differs from that of the other members; it has stopped serving",
		    F_U64("node_id", cl->opts.id), F_END);
	divergence_act(cl, d.verdict);
}
