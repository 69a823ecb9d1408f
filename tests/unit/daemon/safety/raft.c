// SPDX-License-Identifier: Apache-2.0
/* Raft without messages, and the checks of the log and of the apply thread. */
#include <config.h>

#include "lib/run.h"
#include "unit/daemon/safety/world.h"

write_set history_writes(const struct history *h, unsigned after)
{
	write_set writes = 0;

	for (unsigned i = after + 1; i <= h->last; i++)
		writes |= h->at[i].write;
	return writes;
}

struct log_position history_position(const struct history *h)
{
	unsigned i = h->last;

	while (i && !h->at[i].seq)
		i--;
	return lineage_position(i, h->at[i].seq);
}

enum lineage_relation history_relate(
    const struct history *h, struct log_position at)
{
	static struct lineage l;

	l.n = 0;
	for (unsigned i = 1; i <= h->last; i++)
		if (h->at[i].seq)
			lineage_add(&l, lineage_position(i, h->at[i].seq));
	return lineage_relate(&l, h->last, at);
}

struct log_position raft_position(const struct node *n)
{
	return lineage_later(
	    n->disk.mark.committed, history_position(&n->disk.store));
}

const struct config *raft_config(const struct world *w, const struct node *n)
{
	const struct history *log = &n->disk.raft.log;

	return &w->configs[log->at[log->last].config];
}

const struct member *config_find(const struct config *c, uint64_t id)
{
	for (EACH_MEMBER(m, c))
		if (m->id == id)
			return m;
	return NULL;
}

struct node *raft_reach(
    struct world *w, const struct node *from, const struct member *m)
{
	struct node *n = &w->nodes[m->machine];

	return n->state == IN_RAFT && n->disk.id == m->id &&
		       n->disk.cluster == from->disk.cluster &&
		       n->disk.secret == from->disk.secret
		   ? n
		   : NULL;
}

/* Return true if a majority of the voters of c follows the leader. */
static bool has_quorum(
    struct world *w, const struct node *leader, const struct config *c)
{
	int balance = 0;

	for (EACH_MEMBER(m, c)) {
		const struct node *n = raft_reach(w, leader, m);

		if (m->role == MSG_ROLE_VOTER)
			balance += n && n->leader == leader ? 1 : -1;
	}
	return balance > 0;
}

/* service/routing.c. A cluster that is still forming refuses requests. */
bool raft_is_serving(struct world *w, const struct node *n)
{
	return n->leader == n && !n->is_diverged &&
	       !n->disk.peers.is_superseded &&
	       (w->has_founder || !n->disk.peers.is_founding) &&
	       has_quorum(w, n, raft_config(w, n));
}

static void append(struct world *w, struct node *n, struct entry e)
{
	struct disk *d = &n->disk;

	RUN_MUST(d->raft.log.last + 1 < LOG_MAX);
	d->raft.log.at[d->mark.last_index = ++d->raft.log.last] = e;
	if (e.seq)
		n->tail = d->mark.appended =
		    lineage_position(d->raft.log.last, e.seq);
	w->used_ids |= (uint64_t)(d->cluster == 1) << d->id;
	w->has_changed = true;
}

static void apply(struct world *w, struct node *n, unsigned commit_index)
{
	struct disk *d = &n->disk;

	for (unsigned i = d->store.last + 1; i <= commit_index; i++) {
		const struct entry e = d->raft.log.at[i];

		d->store.at[d->store.last = i] = e;
		if (e.seq)
			d->mark.committed = lineage_later(
			    d->mark.committed, lineage_position(i, e.seq));
		w->has_changed = true;
	}
}

/* Restart n as held, unless that guard is disabled. */
static bool hold(struct world *w, struct node *n, enum guard guard)
{
	if (is_on(w, guard))
		node_boot(w, n, RESTART_CONFLICT);
	return is_on(w, guard);
}

/* apply_swap_store and mark_snapshot_put */
static bool install_snapshot(struct world *w, struct node *l, struct node *n)
{
	const unsigned index = l->disk.raft.snapshot_index;
	struct disk *d = &n->disk;

	if (d->store.last < index) {
		if (history_relate(&l->disk.store,
			history_position(&d->store)) == LINEAGE_CONFLICTS &&
		    hold(w, n, GUARD_SNAPSHOT_STORE))
			return false;
		d->store = l->disk.store;
	}
	if (index <= d->mark.committed.index && index <= d->raft.log.last &&
	    hold(w, n, GUARD_SNAPSHOT_LOG))
		return false;
	d->raft.log = l->disk.raft.log;
	d->raft.log.last = d->raft.snapshot_index = index;
	n->tail = (struct log_position){0};
	w->has_changed = true;
	return true;
}

/* Make n's log equal to the leader's: mark_truncate and mark_extend. */
static void replicate(struct world *w, struct node *l, struct node *n)
{
	const struct history *from = &l->disk.raft.log;
	struct history *to = &n->disk.raft.log;
	unsigned match = to->last < from->last ? to->last : from->last;

	while (to->at[match].term != from->at[match].term)
		match--;
	if (match < l->disk.raft.snapshot_index) {
		if (!install_snapshot(w, l, n))
			return;
		check_copies(w, w->unwitnessed, "installing a snapshot");
	} else if (match < n->disk.raft.snapshot_index && match < from->last) {
		if (!hold(w, n, GUARD_CONTRADICTS)) /* workarounds.c */
			node_halt(w, n);            /* libraft aborts */
		return;
	} else if (match < to->last && match < from->last) {
		if (match < n->disk.mark.committed.index &&
		    hold(w, n, GUARD_TRUNCATE))
			return;
		to->last = match;
		n->tail = (struct log_position){0};
		check_copies(w, w->unwitnessed, "truncating the log");
	}
	while (to->last < from->last) {
		const struct entry e = from->at[to->last + 1];

		if (e.seq && n->tail.index &&
		    !lineage_may_follow(n->tail, e.seq) &&
		    hold(w, n, GUARD_EPOCH_FOLLOWS))
			return;
		append(w, n, e);
	}
}

/* One round of AppendEntries. Returns true if the whole log is committed. */
static bool lead(struct world *w, struct node *l, bool is_confirmed)
{
	const struct config *c = raft_config(w, l);

	for (EACH_MEMBER(m, c)) {
		struct node *n = raft_reach(w, l, m);

		if (!n || n == l || m->role == MSG_ROLE_SPARE)
			continue;
		if (n->disk.raft.term > l->disk.raft.term) {
			l->disk.raft.term = n->disk.raft.term;
			l->leader = NULL;
			break;
		}
		n->disk.raft.term = l->disk.raft.term;
		w->has_changed |= n->leader != l;
		n->leader = l;
		replicate(w, l, n);
	}
	if (!l->leader || !has_quorum(w, l, c)) {
		for (EACH_NODE(n, w))
			n->leader = n->leader == l ? NULL : n->leader;
		w->has_changed = true;
		return false;
	}
	for (EACH_NODE(n, w))
		if (n == l || (n->leader == l && is_confirmed))
			apply(w, n, l->disk.raft.log.last);
	return true;
}

static bool propose(
    struct world *w, struct node *l, struct entry e, bool is_confirmed)
{
	e.term = (uint8_t)l->disk.raft.term;
	if (!e.config)
		e.config = (uint8_t)(raft_config(w, l) - w->configs);
	append(w, l, e);
	return lead(w, l, is_confirmed);
}

static unsigned log_rank(const struct node *n)
{
	const struct history *log = &n->disk.raft.log;

	return log->at[log->last].term * LOG_MAX + log->last;
}

/* An election with pre-vote. */
static void campaign(struct world *w, struct node *l)
{
	const struct member *self = config_find(raft_config(w, l), l->disk.id);
	unsigned term = 0;
	int balance = 0;

	for (EACH_MEMBER(m, raft_config(w, l))) {
		const struct node *n = raft_reach(w, l, m);
		bool grants = n && !n->leader && log_rank(n) <= log_rank(l);

		if (m->role == MSG_ROLE_VOTER)
			balance += grants ? 1 : -1;
		if (grants && n->disk.raft.term > term)
			term = n->disk.raft.term;
	}
	if (!self || self->role != MSG_ROLE_VOTER || balance <= 0)
		return;
	l->disk.raft.term = term + 1;
	l->leader = l;
	l->seq = lineage_seq_base(++w->nepochs);
	(void)propose(w, l, (struct entry){0}, true);
}

void raft_step(struct world *w, struct node *n)
{
	if (n->leader == n)
		(void)lead(w, n, true);
	else if (n->state == IN_RAFT && !n->leader)
		campaign(w, n);
}

static uint8_t add_config(struct world *w, const struct config *c)
{
	RUN_MUST(w->nconfigs + 1 < CONFIGS_MAX);
	w->configs[++w->nconfigs] = *c;
	return (uint8_t)w->nconfigs;
}

void raft_bootstrap(struct world *w, struct node *n)
{
	const struct config c = {
	    1, {{n->disk.id, 0, MSG_ROLE_VOTER, (uint8_t)(n - w->nodes)}}};

	n->disk.raft.term = 1;
	append(w, n, (struct entry){.term = 1, .config = add_config(w, &c)});
}

bool raft_change(struct world *w, struct node *l, struct member m, bool remove)
{
	struct config c = {0};

	for (EACH_MEMBER(old, raft_config(w, l)))
		if (old->id != m.id)
			c.m[c.n++] = *old;
	RUN_MUST(c.n < MEMBERS_MAX);
	if (!remove)
		c.m[c.n++] = m;
	return has_quorum(w, l, &c) &&
	       propose(w, l, (struct entry){.config = add_config(w, &c)}, true);
}

/* Upload a chunk to the running members, and commit the blob. */
void raft_write(struct world *w, struct node *l, bool is_confirmed)
{
	const write_set write = (write_set)1 << w->nwrites++;

	RUN_MUST(w->nwrites < 32);
	for (EACH_NODE(n, w)) {
		if (n->leader != l)
			continue;
		n->disk.chunks |= write;
		if (w->variant & SHORT_LOG)
			n->disk.raft.snapshot_index = l->disk.store.last;
	}
	if (propose(w, l, (struct entry){.seq = ++l->seq, .write = write},
		is_confirmed))
		w->committed |= write;
	check_copies(w, w->unwitnessed, "compacting the log");
}
