// SPDX-License-Identifier: Apache-2.0
/* Divergence check. Members exchange the positions of their newest committed
 * entries, and state hashes, which they compare at equal log indexes.
 * divergence_policy.h draws the conclusions. */
#include <config.h>

#include <inttypes.h>
#include <string.h>

#include "base/bytes.h"
#include "base/clock.h"
#include "base/log.h"
#include "daemon/snapshot/snapshot.h"
#include "daemon/metrics/metrics.h"
#include "daemon/cluster/peer_priv.h"

/* --- own hashes */

static const struct msg_hash *hash_find(const struct peer *p, uint64_t index)
{
	for (unsigned i = p->nhashes; i-- > 0;)
		if (p->hashes[i].index == index)
			return &p->hashes[i];
	return NULL;
}

static void hash_record(struct peer *p, const struct apply_hash *h)
{
	struct msg_hash *to;

	if (h->index == 0 || hash_find(p, h->index))
		return;
	if (p->nhashes == PEER_HASHES) {
		p->nhashes--;
		memmove(p->hashes, p->hashes + 1,
		    p->nhashes * sizeof(p->hashes[0]));
	}
	to = &p->hashes[p->nhashes++];
	to->index = h->index;
	for (int i = 0; i < 4; i++)
		put_le64(to->hash + 8 * i, h->hash.lane[i]);
}

static void hash_refresh(struct peer *p)
{
	struct apply_hash own[APPLY_HASHES];
	size_t n = apply_hashes(p->opts.apply, own, APPLY_HASHES);

	for (size_t i = 0; i < n; i++)
		hash_record(p, &own[i]);
}

void peer_hash_report(struct peer *p, struct msg_status *m)
{
	unsigned n;

	hash_refresh(p);
	n = p->nhashes < MSG_HASHES_MAX ? p->nhashes : MSG_HASHES_MAX;
	memcpy(m->hashes, p->hashes + p->nhashes - n, n * sizeof(m->hashes[0]));
	m->nhashes = n;
	m->is_rehashed = p->is_rehashed;
}

/* --- comparison */

static void hash_set(
    struct peer *p, struct peer_entry *e, uint64_t index, enum peer_hash hash)
{
	enum peer_hash was = e->hash;

	pthread_mutex_lock(&p->lock);
	e->hash = hash;
	e->hash_index = index;
	pthread_mutex_unlock(&p->lock);
	if (hash == was)
		return;
	if (hash == PEER_HASH_DIFFERS) {
		metrics_add(METRIC_HASH_MISMATCHES, 1);
		tally_log(TALLY_LOG_ERROR,
		    "two nodes have different states at the same index; one of "
		    "them is corrupt",
		    F_U64("node_id", p->opts.id), F_U64("other", e->id),
		    F_U64("index", index), F_END);
	} else if (was == PEER_HASH_DIFFERS) {
		tally_log(TALLY_LOG_INFO, "states agree again",
		    F_U64("other", e->id), F_U64("index", index), F_END);
	}
}

void peer_hash_compare(struct peer *p, struct peer_entry *e)
{
	const struct msg_status *m = &e->status;

	for (uint32_t i = m->nhashes; i-- > 0;) {
		const struct msg_hash *own = hash_find(p, m->hashes[i].index);

		if (!own)
			continue;
		/* A restarted member can have another state at the same index.
		 */
		if (own->index >= e->hash_index)
			hash_set(p, e, own->index,
			    memcmp(
				own->hash, m->hashes[i].hash, MSG_HASH_LEN) == 0
				? PEER_HASH_AGREES
				: PEER_HASH_DIFFERS);
		return;
	}
}

/* --- lineage */

bool peer_has_conflict(struct peer *p, const struct peer_entry *e)
{
	if (!e->has_status ||
	    tally_clock_mono_ms() - e->seen_ms >= PEER_LOST_MS)
		return false;
	return e->is_ours_refuted ||
	       apply_relate(p->opts.apply, e->status.committed) ==
		   LINEAGE_CONFLICTS;
}

/* A node reports the same position until its leader has confirmed it. A later
 * one could be that of the leader's own entry, applied on top of lost ones. */
void peer_lineage_receive(struct peer *p, struct peer_entry *e)
{
	struct node_view v;

	node_view(p->opts.node, &v);
	e->is_ours_refuted = e->status.relation == LINEAGE_CONFLICTS;
	if (e->id == v.leader_id && e->status.relation == LINEAGE_INCLUDES)
		p->unconfirmed = node_position(p->opts.node);
}

void peer_on_lineage(struct peer *p, struct transport_req *r)
{
	struct tally_buf body;
	struct msg_lineage m;
	int err = msg_lineage_decode(r->body, &m);

	if (err) {
		peer_reply_text(r, err, "malformed lineage request");
		return;
	}
	m.relation = apply_relate(p->opts.apply, m.position);
	m.position = apply_position(p->opts.apply);
	tally_buf_init(&body, MSG_STATUS_MAX);
	msg_lineage_encode(&m, &body);
	peer_reply(r, &body);
}

void peer_on_held(struct peer *p, struct peer_entry *e)
{
	p->held_ms = tally_clock_mono_ms();
	pthread_mutex_lock(&p->lock);
	e->hash = PEER_HASH_UNKNOWN; /* a difference is explained */
	pthread_mutex_unlock(&p->lock);
	alarm_raise(ALARM_LOST_WRITES,
	    "node %" PRIu64 " at %s has acknowledged writes that this node "
	    "lacks, and has stopped to preserve them",
	    e->id, e->address);
}

static void on_read_index(int err, uint64_t index, void *arg)
{
	struct peer *p = arg;

	p->is_ahead_of_majority = !err && index < p->doubted_index;
	p->doubted_index = 0;
}

/* A leader that seems to lack a committed entry has usually reported before the
 * entry was written, or has been deposed. A read index settles the question,
 * because it covers every entry that was committed before it was requested. */
static void lineage_check_leader(struct peer *p, const struct node_view *v)
{
	const struct log_position own = node_position(p->opts.node);

	if (v->ready)
		p->unconfirmed = own;
	if (p->doubted_index || !p->leader.id || p->leader.id != v->leader_id ||
	    p->leader.last_index >= own.index)
		return;
	p->doubted_index = own.index;
	peer_read_index(p, on_read_index, p);
}

/* --- verdict */

static struct divergence_decision divergence_judge(
    struct peer *p, const struct node_view *v)
{
	struct divergence_member others[PEER_TABLE_MAX];
	struct divergence_facts f = {.others = others,
	    .is_voter = v->is_voter,
	    .is_rehashed = p->is_rehashed,
	    .was_diverged = p->is_diverged,
	    .is_ahead_of_majority = p->is_ahead_of_majority};

	list_each(i, &p->entries)
	{
		const struct peer_entry *e =
		    list_of(i, struct peer_entry, node);

		if (!e->is_member || e->role == MSG_ROLE_SPARE)
			continue;
		others[f.nothers++] = (struct divergence_member){
		    .is_voter = e->role == MSG_ROLE_VOTER,
		    .is_leader = e->id == v->leader_id,
		    .is_ready = e->status.is_ready,
		    .has_conflict = peer_has_conflict(p, e),
		    .hash = e->hash,
		    .is_rehashed = e->status.is_rehashed,
		    .is_diverged = e->status.is_diverged};
	}
	return divergence_decide(&f);
}

/* A repair begins once its verdict has lasted long enough to have settled. */
static void divergence_act(struct peer *p, enum divergence_verdict verdict)
{
	int64_t now_ms = tally_clock_mono_ms();

	if (verdict == DIVERGENCE_HOLD && p->opts.restart)
		p->opts.restart(RESTART_CONFLICT,
		    "the other voters lack writes that this node "
		    "has applied");
	if (verdict != DIVERGENCE_REPAIR)
		p->outvoted_ms = 0;
	else if (!p->outvoted_ms)
		p->outvoted_ms = now_ms;
	else if (now_ms - p->outvoted_ms >= PEER_LOST_MS && p->opts.restart)
		p->opts.restart(RESTART_INVALID,
		    "the state differs from that of the majority");
	if (p->held_ms && now_ms - p->held_ms >= PEER_LOST_MS)
		alarm_clear(ALARM_LOST_WRITES);
}

void peer_hash_tick(struct peer *p)
{
	bool was = p->is_diverged, had = p->hash_mismatch, is;
	struct divergence_decision d;
	struct node_view v;

	node_view(p->opts.node, &v);
	lineage_check_leader(p, &v);
	d = divergence_judge(p, &v);
	hash_refresh(p);
	is = d.verdict != DIVERGENCE_SERVE;
	p->is_rehashed = !p->opts.rehash ||
			 p->opts.rehash(d.has_mismatch, p->opts.rehash_arg);
	pthread_mutex_lock(&p->lock);
	p->is_diverged = is;
	p->hash_mismatch = d.has_mismatch;
	pthread_mutex_unlock(&p->lock);
	metrics_set(METRIC_DIVERGED, is);
	if (p->opts.snapshot)
		snapshot_refuse(p->opts.snapshot, is);
	if (is && !was)
		tally_log(TALLY_LOG_ERROR,
		    "the state of this node differs from that of the other "
		    "members; it has stopped serving",
		    F_U64("node_id", p->opts.id), F_END);
	if (is != was || had != d.has_mismatch)
		peer_on_state(p);
	divergence_act(p, d.verdict);
}
