// SPDX-License-Identifier: Apache-2.0
/* Divergence check. Members exchange state hashes and compare them at equal log
 * indexes. After a mismatch, each node first recomputes its hash from its
 * records, which removes a corrupt node without any vote. Only between nodes
 * that pass does the majority decide; the others stop serving and are repaired.
 *
 * In a tie, the half that agrees with the leader continues, because clients
 * have seen the leader's results. A diverged node that is elected steps down
 * (step_down.c), so the halves never swap. If no half agrees, no node
 * serves. */
#include <config.h>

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

/* --- verdict */

struct hash_count {
	unsigned all; /* members that hold state, including this node */
	unsigned agree;
	unsigned differ;
	unsigned unverified; /* differ, but either side has yet to rehash */
	const struct peer_entry *leader; /* if it is another node */
};

static struct hash_count hash_count(struct peer *p, uint64_t leader_id)
{
	struct hash_count n = {.all = 1, .agree = 1};

	list_each(i, &p->entries)
	{
		const struct peer_entry *e =
		    list_of(i, struct peer_entry, node);

		if (!e->is_member || e->role == MSG_ROLE_SPARE)
			continue;
		n.all++;
		n.agree += e->hash == PEER_HASH_AGREES;
		if (e->hash == PEER_HASH_DIFFERS && p->is_rehashed &&
		    e->status.is_rehashed)
			n.differ++;
		else if (e->hash == PEER_HASH_DIFFERS)
			n.unverified++;
		if (e->id == leader_id)
			n.leader = e;
	}
	return n;
}

/* Break a tie: return true if this node is on the losing side. */
static bool hash_is_overruled(
    const struct peer *p, const struct peer_entry *leader)
{
	if (!leader || leader->hash == PEER_HASH_UNKNOWN)
		return p->is_diverged;
	return (leader->hash == PEER_HASH_DIFFERS) !=
	       leader->status.is_diverged;
}

static bool hash_is_diverged(const struct peer *p, const struct hash_count *n)
{
	if (2 * n->differ > n->all)
		return true;
	if (2 * n->differ == n->all)
		return hash_is_overruled(p, n->leader);
	if (2 * n->agree > n->all)
		return false;
	return p->is_diverged; /* too few comparisons */
}

/* Request a repair once a majority that includes a serving leader has
 * contradicted this node for long enough to have settled. */
static void hash_check_outvoted(struct peer *p, const struct hash_count *n)
{
	int64_t now_ms = tally_clock_mono_ms();

	if (2 * n->differ <= n->all || !n->leader ||
	    !n->leader->status.is_ready)
		p->outvoted_ms = 0;
	else if (!p->outvoted_ms)
		p->outvoted_ms = now_ms;
	else if (now_ms - p->outvoted_ms >= PEER_LOST_MS && p->opts.on_invalid)
		p->opts.on_invalid(
		    "the state differs from that of the majority");
}

void peer_hash_tick(struct peer *p)
{
	bool was = p->is_diverged, had = p->hash_mismatch, is, has;
	struct hash_count n;
	struct node_view v;

	node_view(p->opts.node, &v);
	n = hash_count(p, v.leader_id);
	hash_refresh(p);
	is = hash_is_diverged(p, &n);
	has = n.differ + n.unverified > 0;
	p->is_rehashed =
	    !p->opts.rehash || p->opts.rehash(has, p->opts.rehash_arg);
	pthread_mutex_lock(&p->lock);
	p->is_diverged = is;
	p->hash_mismatch = has;
	pthread_mutex_unlock(&p->lock);
	metrics_set(METRIC_DIVERGED, is);
	if (p->opts.snapshot)
		snapshot_refuse(p->opts.snapshot, is);
	if (is && !was)
		tally_log(TALLY_LOG_ERROR,
		    "the state of this node differs from that of the other "
		    "members; it has stopped serving",
		    F_U64("node_id", p->opts.id), F_U64("differ", n.differ),
		    F_U64("of", n.all), F_END);
	if (is != was || had != has)
		peer_on_state(p);
	hash_check_outvoted(p, &n);
}
