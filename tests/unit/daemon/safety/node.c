// SPDX-License-Identifier: Apache-2.0
/* How a node gathers the facts for each policy, and acts on its verdict. */
#include <config.h>

#include "daemon/cluster/admission_policy.h"
#include "daemon/cluster/bootstrap_policy.h"
#include "daemon/cluster/coverage.h"
#include "daemon/cluster/divergence_policy.h"
#include "daemon/service/startup_policy.h"
#include "lib/run.h"
#include "unit/daemon/safety/world.h"

static unsigned machine(const struct world *w, const struct node *n)
{
	return (unsigned)(n - w->nodes);
}

static bool has_join_list(const struct world *w, const struct node *n)
{
	return !w->has_founder || machine(w, n) > 0;
}

static unsigned count_voters(const struct config *c, uint64_t except_id)
{
	unsigned voters = 0;

	for (EACH_MEMBER(m, c))
		voters += m->role == MSG_ROLE_VOTER && m->id != except_id;
	return voters;
}

/* node_id_next */
static uint8_t next_id(struct world *w, struct disk *d, uint64_t used)
{
	if (!d->next_id || d->next_id == used)
		d->next_id = (uint8_t)(NODES + ++w->nids);
	RUN_MUST(d->next_id < 64);
	return d->next_id;
}

/* --- starting: main.c, repair/inspect.c and service/startup.c */

static enum inspect_verdict inspect(
    const struct world *w, const struct node *n, enum restart_cause cause)
{
	const struct disk *d = &n->disk;
	const struct config *c = &w->configs[d->peers.config];
	const bool is_corrupt =
	    d->is_store_corrupt && is_on(w, GUARD_STORE_CORRUPT);
	const bool is_log_corrupt =
	    d->raft.is_corrupt && is_on(w, GUARD_LOG_CORRUPT);
	const struct inspect_facts f = {.cause = cause,
	    .is_id_known = true,
	    .has_peers = c->n > 1 || d->peers.is_superseded,
	    .can_repair = count_voters(c, d->peers.self) > 0,
	    .has_joined = d->peers.has_joined,
	    .is_joining = d->peers.is_admitted,
	    .has_join_option = has_join_list(w, n),
	    .store = is_corrupt   ? INSPECT_STORE_CORRUPT
		     : d->cluster ? INSPECT_STORE_INTACT
				  : INSPECT_STORE_ABSENT,
	    .applied_index = is_corrupt ? 0 : d->store.last,
	    .has_log_files = d->raft.log.last > 0,
	    .had_log = d->mark.last_index > 0,
	    .is_log_corrupt = is_log_corrupt,
	    .is_log_complete = !is_log_corrupt && d->mark.last_index &&
			       d->raft.log.last >= d->mark.last_index,
	    .snapshot_index = d->raft.snapshot_index,
	    .last_index = d->raft.log.last};

	return inspect_decide(&f).verdict;
}

static enum startup_plan plan(
    const struct world *w, const struct node *n, enum inspect_verdict verdict)
{
	const struct disk *d = &n->disk;
	const struct startup_facts f = {.verdict = verdict,
	    .has_log_files = d->raft.log.last > 0,
	    .has_state = d->store.last > 0,
	    .was_in_cluster = d->peers.cluster != 0,
	    .has_saved_peers = w->configs[d->peers.config].n > 1,
	    .has_joined = d->peers.has_joined,
	    .is_founding = d->peers.is_founding,
	    .is_admitted = d->peers.is_admitted,
	    .has_join_option = has_join_list(w, n),
	    .has_peer_port = true,
	    .has_fixed_port = is_on(w, GUARD_DISCOVER)};

	if (!is_on(w, GUARD_LOG_MISSING) && f.has_state && !f.has_log_files)
		return STARTUP_RESUME;
	return startup_decide(&f);
}

static void bootstrap(struct world *w, struct node *n)
{
	struct disk *d = &n->disk;

	check_bootstrap(w, n);
	d->cluster = (uint8_t)++w->nclusters;
	d->peers = (struct peers_file){d->id, d->cluster, .is_founding = true};
	n->state = IN_RAFT;
	raft_bootstrap(w, n);
}

/* inspect_positions, main_join and discovery_new */
static void prepare_join(struct world *w, struct node *n)
{
	struct disk *d = &n->disk;

	n->known = d->peers.config;
	n->join = (struct msg_join){.id = d->id,
	    .replaces = d->peers.self,
	    .was_member = d->peers.self && !d->peers.is_superseded &&
			  is_on(w, GUARD_WAS_MEMBER),
	    .is_name_configured = w->variant & NAMED,
	    .cluster = {d->peers.cluster}};
	if (n->join.replaces == d->id)
		n->join.id = next_id(w, d, d->id);
	n->join.is_id_configured = n->join.id <= NODES;
	if (d->peers.is_superseded)
		return;
	n->join.committed =
	    d->is_store_corrupt ? d->mark.committed : raft_position(n);
	n->newest = lineage_later(n->join.committed, d->mark.appended);
}

void node_halt(struct world *w, struct node *n)
{
	for (EACH_NODE(other, w))
		other->leader = other->leader == n ? NULL : other->leader;
	*n = (struct node){.disk = n->disk};
	w->has_changed = true;
}

void node_boot(struct world *w, struct node *n, enum restart_cause cause)
{
	const enum inspect_verdict verdict = inspect(w, n, cause);
	struct disk *d = &n->disk;

	node_halt(w, n);
	if (verdict == INSPECT_REFUSED)
		return;
	if (!d->id)
		d->id = (uint8_t)(w->variant & NAMED ? machine(w, n) + 1
						     : NODES + ++w->nids);
	switch (plan(w, n, verdict)) {
	case STARTUP_RESUME:
	case STARTUP_JOINING:
		n->state = IN_RAFT;
		d->raft.log.last -= d->raft.is_corrupt; /* a torn write */
		d->raft.is_corrupt = false;
		n->tail = history_position(&d->raft.log);
		n->reported = raft_position(n);
		break;
	case STARTUP_REPAIR:
		n->is_bounded = cause != RESTART_INVALID;
		n->state = verdict == INSPECT_BAD_LOG ? GUEST : FETCHING;
		if (n->state == GUEST)
			prepare_join(w, n);
		break;
	case STARTUP_DISCOVER:
		n->state = GUEST;
		prepare_join(w, n);
		break;
	case STARTUP_BOOTSTRAP:
		bootstrap(w, n);
		break;
	case STARTUP_HOLD:
		n->state = HELD;
		break;
	case STARTUP_REFUSE_LOST_LOG:
	case STARTUP_REFUSE_OWN_DATA:
	case STARTUP_REFUSE_NO_DATA:
		break;
	}
}

/* --- membership: cluster/member.c and cluster/join.c */

/* Return true if the chunks permit the promotion or the removal of m. */
static bool is_covered(struct world *w, struct node *l, const struct member *m,
    bool is_promotion, bool has_heir)
{
	const struct config *c = raft_config(w, l);
	const unsigned position = (unsigned)(m - c->m);
	coverage_set holders[32] = {0};
	struct coverage_inventory s = {.holders = holders};

	for (unsigned i = 0; i < c->n; i++) {
		const struct node *n = raft_reach(w, l, &c->m[i]);

		s.voters |= (coverage_set)(c->m[i].role == MSG_ROLE_VOTER) << i;
		s.responded |= (coverage_set)(n != NULL) << i;
		s.nchunks = 0;
		for (write_set left = history_writes(&l->disk.store, 0); left;
		     left &= left - 1)
			holders[s.nchunks++] |=
			    (coverage_set)(n && n->disk.chunks & left & -left)
			    << i;
	}
	if (!is_on(w, is_promotion ? GUARD_MAY_VOTE : GUARD_MAY_LEAVE))
		return true;
	return (is_promotion ? coverage_may_vote(&s, position)
			     : coverage_may_leave(&s, position, has_heir))
		   .result == COVERAGE_OK;
}

static bool remove_member(
    struct world *w, struct node *l, uint64_t id, bool has_heir)
{
	const struct member *m = config_find(raft_config(w, l), id);

	return m && is_covered(w, l, m, false, has_heir) &&
	       raft_change(w, l, *m, true);
}

bool node_remove(struct world *w, struct node *l, uint64_t id)
{
	return remove_member(w, l, id, false);
}

unsigned node_tolerated(struct world *w, struct node *l)
{
	const write_set referenced = history_writes(&l->disk.store, 0);
	struct coverage_voter voters[MEMBERS_MAX] = {0};
	size_t count = 0;

	for (EACH_MEMBER(m, raft_config(w, l))) {
		const struct node *n = raft_reach(w, l, m);

		if (m->role == MSG_ROLE_VOTER)
			voters[count++] = (struct coverage_voter){n != NULL,
			    {.is_current = true,
				.missing = n && referenced & ~n->disk.chunks &&
					   is_on(w, GUARD_TOLERATED)}};
	}
	return coverage_tolerated(voters, count);
}

/* Return the chunks that n's state refers to and running members have. */
static write_set available_chunks(struct world *w, const struct node *n)
{
	write_set chunks = 0;

	for (EACH_MEMBER(m, raft_config(w, n)))
		if (raft_reach(w, n, m))
			chunks |= w->nodes[m->machine].disk.chunks;
	return chunks & history_writes(&n->disk.store, 0);
}

static void request_role(struct world *w, struct node *n, struct node *l)
{
	const struct member *self = config_find(raft_config(w, l), n->disk.id);
	struct member m;

	if (!self || !raft_reach(w, l, self) || self->role == MSG_ROLE_VOTER)
		return;
	m = *self;
	m.role = m.role == MSG_ROLE_SPARE ? MSG_ROLE_STANDBY : MSG_ROLE_VOTER;
	if (m.role == MSG_ROLE_VOTER && !is_covered(w, l, self, true, false))
		return;
	if (raft_change(w, l, m, false) && m.role == MSG_ROLE_VOTER)
		check_that(w, !(available_chunks(w, l) & ~n->disk.chunks),
		    UNFIT_VOTER, "promoting a node without chunks");
}

/* --- joining: cluster/admission.c, cluster/discovery.c and repair/repair.c */

/* Return the verdict, after making the changes that it calls for. */
static enum admission_verdict admit(
    struct world *w, struct node *l, const struct node *guest)
{
	struct admission_member members[MEMBERS_MAX];
	struct admission_facts f = {&guest->join,
	    history_relate(&l->disk.store, guest->join.committed), members, 0};
	struct member spare = {(uint8_t)guest->join.id, 0, MSG_ROLE_SPARE,
	    (uint8_t)machine(w, guest)};
	struct admission_decision d;

	if (!is_on(w, f.relation == LINEAGE_BEHIND ? GUARD_JOIN_BEHIND
						   : GUARD_JOIN_CONFLICT))
		f.relation = LINEAGE_INCLUDES;
	for (EACH_MEMBER(m, raft_config(w, l)))
		members[f.nmembers++] = (struct admission_member){m->id,
		    m->replaces, (enum msg_role)m->role,
		    raft_reach(w, l, m) ? ADMISSION_RUNNING : ADMISSION_DEAD,
		    m->machine == spare.machine, m->machine == spare.machine};
	d = admission_decide(&f);
	if (d.verdict == ADMISSION_NEW_ID && !is_on(w, GUARD_NEW_ID))
		return ADMISSION_ADMIT;
	if (d.verdict != ADMISSION_ADMIT)
		return d.verdict;
	spare.replaces = d.predecessor ? (uint8_t)d.predecessor->id : 0;
	if ((d.must_add && !raft_change(w, l, spare, false)) ||
	    (spare.replaces &&
		!remove_member(w, l, spare.replaces, guest->join.was_member)))
		return ADMISSION_WAIT_FOR_DEAD; /* the guest retries */
	return ADMISSION_ADMIT;
}

/* Set the files aside, let redundant ones expire, and start as a spare. */
static void begin_as_spare(struct world *w, struct node *n, struct node *l)
{
	const struct disk old = n->disk;
	const uint8_t id = (uint8_t)n->join.id;
	const bool is_redundant =
	    !is_on(w, GUARD_REDUNDANT) ||
	    (n->is_bounded &&
		history_relate(&l->disk.store, n->newest) == LINEAGE_INCLUDES);

	check_that(w, l->disk.cluster != 1 || !(w->used_ids >> id & 1),
	    UNFIT_VOTER, "admitting an id that has lost its log");
	check_that(w,
	    !(history_writes(&old.store, 0) & ~w->unwitnessed &
		~history_writes(&l->disk.store, 0)),
	    LOST_WRITE, "rejoining a cluster that lacks applied writes");
	node_halt(w, n);
	n->state = IN_RAFT;
	n->disk = (struct disk){.id = id,
	    .cluster = l->disk.cluster,
	    .secret = old.secret,
	    .peers = {id, l->disk.cluster,
		(uint8_t)(raft_config(w, l) - w->configs), .is_admitted = true},
	    .chunks = old.chunks,
	    .quarantine = old.quarantine};
	if (!is_redundant)
		n->disk.quarantine |=
		    history_writes(&old.store, 0) |
		    history_writes(&old.raft.log, old.raft.snapshot_index);
	check_copies(w, 0, "deleting quarantined files");
}

static bool lists(const struct config *c, unsigned address)
{
	for (EACH_MEMBER(m, c))
		if (m->machine == address)
			return true;
	return false;
}

/* Return the leader that a join request to this member reaches. */
static struct node *find_leader(
    struct world *w, const struct node *guest, const struct node *to)
{
	const bool is_listed =
	    has_join_list(w, guest) && (!w->has_founder || to == w->nodes);

	if ((!is_listed && !lists(&w->configs[guest->known], machine(w, to))) ||
	    !to->leader || to->disk.secret != guest->disk.secret ||
	    to->disk.peers.is_superseded ||
	    (*guest->join.cluster && *guest->join.cluster != to->disk.cluster))
		return NULL;
	return &w->nodes[machine(w, to->leader)];
}

static struct bootstrap_facts gather_bootstrap(
    struct world *w, struct node *guest)
{
	/* Held nodes connect to no address. */
	for (EACH_NODE(n, w))
		guest->has_sign |=
		    n != guest && n->state != DOWN && n->state != HELD &&
		    lists(&w->configs[n->disk.peers.config], machine(w, guest));
	return (struct bootstrap_facts){
	    .was_member = guest->disk.peers.self || guest->disk.mark.last_index,
	    .has_sign = guest->has_sign && is_on(w, GUARD_SIGN),
	    .has_join_list = has_join_list(w, guest),
	    .expected = w->has_founder ? 0 : NODES,
	    .is_first = guest == w->nodes,
	    .listened_ms = BOOTSTRAP_LISTEN_MS};
}

static bool should_bootstrap(struct world *w, struct node *guest)
{
	struct bootstrap_facts f = gather_bootstrap(w, guest);

	for (EACH_NODE(n, w)) {
		const struct bootstrap_facts other = gather_bootstrap(w, n);

		f.willing +=
		    !is_on(w, GUARD_WHOLE_LIST) ||
		    (n->state == GUEST && bootstrap_is_willing(&other) &&
			n->disk.secret == guest->disk.secret);
	}
	return bootstrap_decide(&f);
}

static void discover(struct world *w, struct node *n)
{
	struct node *l = NULL;

	for (EACH_NODE(to, w))
		l = l ? l : find_leader(w, n, to);
	if (!l) {
		if (should_bootstrap(w, n))
			bootstrap(w, n);
		return;
	}
	switch (admit(w, l, n)) {
	case ADMISSION_ADMIT:
		begin_as_spare(w, n, l);
		break;
	case ADMISSION_NEW_ID:
		n->join.replaces = n->join.id;
		n->join.id = next_id(w, &n->disk, n->join.id);
		n->join.is_id_configured = false;
		w->has_changed = true;
		break;
	case ADMISSION_CONFLICT:
		node_boot(w, n, RESTART_CONFLICT);
		break;
	case ADMISSION_DUPLICATE:
	case ADMISSION_REMOVED:
		node_halt(w, n);
		break;
	case ADMISSION_WAIT_FOR_DEAD:
	case ADMISSION_WAIT_FOR_LOG:
		break;
	}
}

/* repair_find_source and repair_store */
static void fetch_store(struct world *w, struct node *n)
{
	const struct config *c = raft_config(w, n);
	struct disk *d = &n->disk;
	unsigned conflicts = 0;

	for (unsigned k = 0; k < c->n; k++) {
		const struct member *m = &c->m[(w->favourite + k) % c->n];
		const struct node *peer = raft_reach(w, n, m);
		const struct history *store = peer ? &peer->disk.store : NULL;
		enum lineage_relation relation;
		struct log_position at;

		if (!peer)
			continue;
		at = history_position(store);
		relation = history_relate(store, d->mark.committed);
		conflicts +=
		    relation == LINEAGE_CONFLICTS && m->role == MSG_ROLE_VOTER;
		/* The log retains the last entries before its snapshot. */
		if (relation == LINEAGE_BEHIND &&
		    history_relate(&d->raft.log, at) == LINEAGE_INCLUDES)
			relation = LINEAGE_INCLUDES;
		if ((relation != LINEAGE_INCLUDES &&
			is_on(w, GUARD_REPAIR_SOURCE)) ||
		    peer->is_diverged || !store->last ||
		    store->last < d->raft.snapshot_index)
			continue;
		d->store = *store;
		d->is_store_corrupt = false;
		check_copies(w, 0, "replacing the store");
		node_boot(w, n, RESTART_NONE);
		return;
	}
	if (2 * conflicts > count_voters(c, 0))
		node_boot(w, n, RESTART_CONFLICT);
}

/* --- running: cluster/{status,identity,divergence,peer_file}.c */

static void invite(struct world *w, const struct node *from, struct node *n)
{
	struct disk *d = &n->disk;

	if (from->is_removed || d->secret != from->disk.secret)
		return;
	if (n->state == GUEST && !n->known &&
	    (!w->has_founder || !has_join_list(w, n))) {
		n->known = from->disk.peers.config;
		w->has_changed = true;
	} else if (n->state == IN_RAFT && d->peers.is_founding &&
		   d->cluster != from->disk.cluster &&
		   is_on(w, GUARD_SUPERSEDE)) {
		d->peers = (struct peers_file){d->id, from->disk.cluster,
		    from->disk.peers.config, .is_superseded = true};
		w->has_changed = true;
	}
}

static bool has_conflict(const struct node *a, const struct node *b)
{
	return history_relate(&a->disk.store, b->reported) ==
		   LINEAGE_CONFLICTS ||
	       history_relate(&b->disk.store, a->reported) == LINEAGE_CONFLICTS;
}

static struct divergence_member compare(struct world *w, const struct node *n,
    const struct node *peer, const struct member *m)
{
	struct divergence_member out = {.is_voter = m->role == MSG_ROLE_VOTER};

	if (!peer)
		return out;
	out.is_leader = peer == n->leader;
	out.is_ready = peer->leader && !peer->is_diverged;
	out.has_conflict =
	    is_on(w, GUARD_STATUS_CONFLICT) && has_conflict(n, peer);
	out.is_rehashed = true;
	out.is_diverged = peer->is_diverged;
	if (peer->disk.store.last == n->disk.store.last)
		out.hash = history_writes(&peer->disk.store, 0) ==
				   history_writes(&n->disk.store, 0)
			       ? PEER_HASH_AGREES
			       : PEER_HASH_DIFFERS;
	return out;
}

void node_exchange_status(struct world *w, struct node *n)
{
	struct divergence_member others[MEMBERS_MAX];
	struct divergence_facts f = {
	    others, .is_rehashed = true, .was_diverged = n->is_diverged};
	enum divergence_verdict verdict;

	if (n->state != IN_RAFT)
		return;
	if (!is_on(w, GUARD_SAME_POSITION) ||
	    (n->leader && history_relate(&n->leader->disk.store, n->reported) ==
			      LINEAGE_INCLUDES))
		n->reported = raft_position(n);
	for (EACH_MEMBER(m, raft_config(w, n))) {
		const struct node *peer = raft_reach(w, n, m);

		n->heard |= (unsigned)(peer != NULL) << m->machine;
		if (peer == n)
			f.is_voter = m->role == MSG_ROLE_VOTER;
		if (peer == n || m->role == MSG_ROLE_SPARE)
			continue;
		others[f.nothers++] = compare(w, n, peer, m);
		if (!peer)
			invite(w, n, &w->nodes[m->machine]);
		else if (peer->leader == peer && !has_conflict(n, peer))
			n->is_removed =
			    !config_find(raft_config(w, peer), n->disk.id);
	}
	f.is_ahead_of_majority =
	    n->leader && is_on(w, GUARD_STATUS_CONFLICT) &&
	    n->leader->disk.store.last < raft_position(n).index;
	verdict = divergence_decide(&f).verdict;
	n->is_diverged = verdict != DIVERGENCE_SERVE;
	w->has_changed |= n->is_diverged != f.was_diverged;
	if (verdict == DIVERGENCE_HOLD)
		node_boot(w, n, RESTART_CONFLICT);
	else if (verdict == DIVERGENCE_REPAIR)
		node_boot(w, n, RESTART_INVALID);
	else if ((n->is_removed && n->disk.next_id) ||
		 (n->disk.peers.is_superseded &&
		     !history_writes(&n->disk.store, 0)))
		node_boot(w, n, RESTART_OUTDATED);
}

static void save_peers(struct world *w, struct node *n)
{
	const struct config *c = raft_config(w, n);
	const struct member *self = config_find(c, n->disk.id);
	struct peers_file *p = &n->disk.peers;

	if (!self || p->is_superseded)
		return;
	p->config = (uint8_t)(c - w->configs);
	if (self->role == MSG_ROLE_VOTER && count_voters(c, self->id))
		*p = (struct peers_file){
		    p->self, p->cluster, p->config, .has_joined = true};
}

void node_step(struct world *w, struct node *n)
{
	if (n->state == GUEST) {
		discover(w, n);
	} else if (n->state == FETCHING) {
		fetch_store(w, n);
	} else if (n->state == IN_RAFT) {
		const write_set had = n->disk.chunks;

		if (!w->is_link_slow)
			n->disk.chunks |= available_chunks(w, n);
		w->has_changed |= n->disk.chunks != had;
		for (EACH_NODE(l, w))
			if (l->leader == l && n->disk.peers.is_admitted)
				request_role(w, n, l);
		save_peers(w, n);
	}
}

/* blob/maintenance.c, after the grace period */
void node_collect(struct world *w, struct node *n)
{
	if (!n->leader || (n->disk.quarantine && is_on(w, GUARD_KEEP_CHUNKS)))
		return;
	for (EACH_MEMBER(m, raft_config(w, n)))
		if (w->nodes[m->machine].state == HELD
			? is_on(w, GUARD_HELD_CHUNKS)
			: m->role == MSG_ROLE_VOTER &&
			      !(n->heard >> m->machine & 1) &&
			      is_on(w, GUARD_HEAR_VOTERS))
			return;
	n->disk.chunks &= history_writes(&n->disk.store, 0);
	check_copies(
	    w, w->unwitnessed & ~n->disk.quarantine, "collecting chunks");
}
