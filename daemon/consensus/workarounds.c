// SPDX-License-Identifier: Apache-2.0
/* Workarounds for defects in libraft 0.22.1. Each comment describes the defect,
 * with libraft's file and function, and why the workaround is safe. Those that
 * need the state of a peer or a write are in adapter_peer.c and adapter.c. */
#include <config.h>

#include "daemon/consensus/workarounds.h"

#include <stdlib.h>
#include <string.h>

#include "base/log.h"
#include "base/mem.h"

/* configure checks this too, but does not run again after an upgrade. */
static_assert(RAFT_VERSION_NUMBER == 2201, "libraft 0.22.1 is required");

/* --- loading */

static bool workaround_votes_alone(
    const struct raft_configuration *c, raft_id id)
{
	bool votes = false;

	for (unsigned i = 0; i < c->n; i++) {
		if (c->servers[i].role != RAFT_VOTER)
			continue;
		if (c->servers[i].id != id)
			return false;
		votes = true;
	}
	return votes;
}

/* A sole voter resumes leadership in its previous term (convert.c,
 * convertToCandidate). A standby may hold entries of that term which the leader
 * lost in a crash, and would mistake their replacements for them. Start a new
 * term instead. */
bool workarounds_needs_term(raft_id id, const struct raft_snapshot *snapshot,
    const struct raft_entry *entries, size_t n)
{
	struct raft_configuration c;
	bool is_alone;

	for (size_t i = n; i; i--) {
		if (entries[i - 1].type != RAFT_CHANGE)
			continue;
		if (raft_configuration_decode(&entries[i - 1].buf, &c))
			return false; /* raft_start reports the error */
		is_alone = workaround_votes_alone(&c, id);
		raft_configuration_close(&c);
		return is_alone;
	}
	return snapshot && workaround_votes_alone(&snapshot->configuration, id);
}

/* Entries loaded together share one allocation, which is freed twice if two
 * messages still reference it after compaction (log.c, logRelease). Give each
 * entry its own allocation. */
void workarounds_unbatch(struct raft_entry *entries, size_t n)
{
	void *batch = NULL;

	for (size_t i = 0; i < n; i++) {
		struct raft_entry *e = &entries[i];
		void *own = raft_malloc(e->buf.len + 1);

		tally_assert(own && "out of memory");
		memcpy(own, e->buf.base, e->buf.len);
		e->buf.base = own;
		/* The entries of a batch are consecutive. */
		if (e->batch != batch)
			raft_free(batch);
		batch = e->batch;
		e->batch = NULL;
	}
	raft_free(batch);
}

/* --- snapshots */

struct workaround_get {
	struct raft_io_snapshot_get req;
	struct adapter *adapter;
	struct raft_io_snapshot_get *orig;
	raft_io_snapshot_get_cb cb;
};

/* After a failed load, libraft frees uninitialized pointers (legacy.c,
 * legacyLoadSnapshotCb). Discard its request instead. The leader tries again
 * when the InstallSnapshot message times out. */
static void on_got(struct raft_io_snapshot_get *req,
    struct raft_snapshot *snapshot, int status)
{
	struct workaround_get *g = req->data;
	struct adapter *s = g->adapter;

	tally_assert(s->snapshot_loads > 0);
	s->snapshot_loads--;
	if (status == 0) {
		s->loaded_index = snapshot->index;
		s->loaded_term = snapshot->term;
		g->cb(g->orig, snapshot, 0); /* sends it */
	} else {
		tally_log(TALLY_LOG_WARN,
		    "cannot read the Raft snapshot for another node; retrying",
		    F_STR("file", s->dir), F_ERR(adapter_err(status)), F_END);
		raft_free(snapshot);
		raft_free(g->orig->data);
	}
	free(g);
}

int workarounds_snapshot_get(struct raft_io *io,
    struct raft_io_snapshot_get *req, raft_io_snapshot_get_cb cb)
{
	struct adapter *s = list_of(io, struct adapter, io);
	struct workaround_get *g = tally_new(struct workaround_get);
	int rc;

	if (s->on_snapshot_get)
		s->on_snapshot_get(s->arg);
	*g = (struct workaround_get){.adapter = s, .orig = req, .cb = cb};
	g->req.data = g;
	req->cb = cb;
	rc = s->backend.snapshot_get(io, &g->req, on_got);
	if (rc)
		free(g);
	else
		s->snapshot_loads++;
	return rc;
}

bool workarounds_may_snapshot(const struct adapter *s)
{
	/* libraft records a configuration as committed in a later event than
	 * the one that applies it, and may take a snapshot in between
	 * (legacy.c, legacyHandleEvent). That would hold the previous
	 * configuration. */
	if (s->raft->configuration_uncommitted_index)
		return false;
	/* raft_uv could delete the snapshot that it is loading, and would then
	 * send uninitialized memory (uv_snapshot.c, uvSnapshotGetWorkCb). */
	return !s->snapshot_loads;
}

/* libraft dereferences NULL if a snapshot arrives while it is taking one
 * (legacy.c, takeSnapshotCb), and leaks it while installing one. The leader
 * sends it again after a timeout. */
bool workarounds_may_install(const struct raft *r)
{
	return !r->legacy.snapshot_taking && !r->snapshot.installing;
}

/* --- sending */

/* If a snapshot is taken while an older one is being loaded for sending, the
 * newer one is sent with the older term (legacy.c, legacyLoadSnapshotCb), and
 * the receiver's log never matches again. */
static void workaround_snapshot(
    const struct adapter *s, struct raft_install_snapshot *p)
{
	if (p->last_index == s->loaded_index)
		p->last_term = s->loaded_term;
}

/* A pre-vote rejection echoes the candidate's term (recv_request_vote.c), so
 * the candidate never learns of a higher one. If only its log is long enough,
 * no leader is ever elected. */
static void workaround_refusal(
    const struct adapter *s, struct raft_request_vote_result *p)
{
	raft_term term = raft_current_term(s->raft);

	if (p->pre_vote && !p->vote_granted && p->term < term)
		p->term = term;
}

void workarounds_correct_term(const struct adapter *s, struct raft_message *m)
{
	if (m->type == RAFT_INSTALL_SNAPSHOT)
		workaround_snapshot(s, &m->install_snapshot);
	else if (m->type == RAFT_REQUEST_VOTE_RESULT)
		workaround_refusal(s, &m->request_vote_result);
}

/* libraft replicates a configuration before it is durable locally. If only the
 * demoted voter has it when the leader crashes, that node neither campaigns nor
 * votes for a shorter log, and elections deadlock. Send a change to non-voters
 * only after it is committed. */
bool workarounds_is_early(const struct raft *r, const struct raft_message *m)
{
	const struct raft_append_entries *a = &m->append_entries;
	const struct raft_configuration *c = &r->configuration;
	raft_index change = r->configuration_uncommitted_index;

	if (!change || a->prev_log_index + a->n_entries < change)
		return false;
	for (unsigned i = 0; i < c->n; i++)
		if (c->servers[i].id == m->server_id)
			return c->servers[i].role != RAFT_VOTER;
	return true;
}

/* --- receiving */

/* A rolled-back majority can elect a second leader for a term, which corrupts
 * libraft's memory (recv_append_entries.c treats a leader as a follower).
 * Ignore it; the status exchange exposes the conflict. */
bool workarounds_is_second_leader(
    struct adapter *s, const struct raft_message *m)
{
	raft_term term;

	if (raft_state(s->raft) == RAFT_LEADER &&
	    raft_current_term(s->raft) >= s->led_term) {
		s->led_term = raft_current_term(s->raft);
		s->led_by = s->raft->id;
	}
	if (m->type != RAFT_APPEND_ENTRIES && m->type != RAFT_INSTALL_SNAPSHOT)
		return false;
	term = m->type == RAFT_APPEND_ENTRIES ? m->append_entries.term
					      : m->install_snapshot.term;
	if (term > s->led_term || !s->led_by) {
		s->led_term = term;
		s->led_by = m->server_id;
	}
	return term == s->led_term && m->server_id != s->led_by;
}

/* Return the term of an entry, or 0 if it was compacted. Each record
 * of the trail holds the last index of a term. */
static raft_term workaround_term_at(
    const struct raft_trail *t, raft_index index)
{
	if (index == t->snapshot.index)
		return t->snapshot.term;
	if (index <= t->offset)
		return 0;
	for (unsigned i = t->front; i != t->back; i = (i + 1) % t->size)
		if (t->records[i].index >= index)
			return t->records[i].term;
	return 0;
}

/* libraft deems a conflict with a committed entry impossible, and frees the
 * message twice (recv_append_entries.c and legacy.c, recvCb). It happens if a
 * majority has lost data. */
bool workarounds_contradicts(
    const struct raft *r, const struct raft_append_entries *a)
{
	if (a->term < raft_current_term(r)) /* libraft rejects it */
		return false;
	for (unsigned i = 0;
	     i <= a->n_entries && a->prev_log_index + i <= raft_commit_index(r);
	     i++) {
		raft_term own =
		    workaround_term_at(&r->trail, a->prev_log_index + i);

		if (own &&
		    own != (i ? a->entries[i - 1].term : a->prev_log_term))
			return true;
	}
	return false;
}

/* libraft treats entries already compacted into a snapshot as new, and then
 * reads past their end (replication.c, checkConflictingEntries). Skipping them
 * is safe because a snapshot holds only committed entries, which every later
 * leader has too. */
unsigned workarounds_skip_compacted(
    const struct raft *r, struct raft_append_entries *a)
{
	const struct raft_trail *t = &r->trail;

	if (a->prev_log_index >= t->offset)
		return 0;
	if (a->prev_log_index + a->n_entries > t->snapshot.index)
		return (unsigned)(t->snapshot.index - a->prev_log_index);
	if (a->n_entries) {
		raft_free(a->entries[0].batch);
		raft_free(a->entries);
	}
	a->entries = NULL;
	a->n_entries = 0;
	a->prev_log_index = t->snapshot.index;
	a->prev_log_term = t->snapshot.term;
	return 0;
}

/* libraft cannot store an entry again that it has truncated while a write or a
 * message still references it (log.c, refsTryInsert). It ignores this and any
 * other failure to store entries (legacy.c, recvCb), although its trail already
 * lists them, and would later acknowledge them. The disk is intact, so the next
 * process receives them again. */
static void workaround_store_or_die(struct adapter *s, struct raft_message *m)
{
	const raft_index last = raft_last_index(s->raft);
	const raft_term term = workaround_term_at(&s->raft->trail, last);
	const uint64_t appends = s->appends;

	s->recv(&s->io, m);
	if (s->appends != appends)
		return;
	if (raft_last_index(s->raft) != last ||
	    workaround_term_at(&s->raft->trail, last) != term)
		adapter_die(s, "store the leader's entries");
}

/* A follower sets its commit index to the end of the message if the leader's is
 * higher, even if that lowers it (replication.c, replicationAppend). Its next
 * snapshot would then be older than the last, and have the configuration of a
 * later index. Such a message can commit nothing, so withhold its index. */
void workarounds_recv_entries(struct adapter *s, struct raft_message *m)
{
	struct raft_append_entries *a = &m->append_entries;

	if (a->prev_log_index + a->n_entries < raft_commit_index(s->raft))
		a->leader_commit = 0;
	workaround_store_or_die(s, m);
}

/* A node unaware of its promotion refuses to vote, which can prevent any
 * election. Let it vote.
 *
 * A follower also refuses votes until its randomized timeout expires, which
 * prolongs failover. The minimum timeout suffices (Ongaro 2014, section
 * 4.2.3). */
void workarounds_recv_vote(struct adapter *s, struct raft_message *m)
{
	const struct raft_configuration *c = &s->raft->configuration;
	struct raft_server *own = NULL;
	int role;

	for (unsigned i = 0; i < c->n; i++)
		if (c->servers[i].id == s->raft->id)
			own = &c->servers[i];
	role = own ? own->role : RAFT_VOTER;
	if (role != RAFT_VOTER)
		own->role = RAFT_VOTER; /* restored below */
	if (raft_state(s->raft) == RAFT_FOLLOWER &&
	    (s->is_leader_gone || s->io.time(&s->io) - s->leader_seen >=
				      s->raft->election_timeout))
		m->request_vote.disrupt_leader = true;
	s->recv(&s->io, m);
	if (role != RAFT_VOTER)
		own->role = role;
}

/* --- probe mode
 *
 * The leader sends entries at once to a follower in pipeline mode, but only
 * with the next heartbeat to one in probe mode. The next two workarounds ensure
 * that a follower whose log matches does not stay in probe mode, so that no
 * write waits for a heartbeat. */

/* Each tick puts the followers that have been silent since the previous one
 * into probe mode (timeout.c, checkContactQuorum). But it omits the heartbeat
 * if anything was sent within the last interval, so a healthy follower is
 * silent for one tick whenever writes pause. Send a heartbeat on every tick. */
void workarounds_tick(struct adapter *s)
{
	const unsigned heartbeat_ms = s->raft->heartbeat_timeout;

	raft_set_heartbeat_timeout(s->raft, 0);
	s->tick(&s->io);
	raft_set_heartbeat_timeout(s->raft, heartbeat_ms);
}

/* The layout of libraft's private struct raft_progress (progress.h). */
struct workaround_progress {
	unsigned short mode;
	unsigned short unused_flags[3];
	raft_index next_index;
	raft_index match_index;
	uint64_t unused[4];
};

enum { WORKAROUND_PROBE = 0 };

/* Probe mode ends only when a response raises the match index (replication.c,
 * replicationUpdate), which the response to an empty heartbeat does not. If the
 * response confirms the match index, lower that by one. libraft restores it in
 * the same step, resumes the pipeline and sends the entries that
 * are waiting. */
static void workaround_end_probe(struct raft *r, const struct raft_message *m)
{
	const struct raft_append_entries_result *result =
	    &m->append_entries_result;
	struct workaround_progress *p;
	raft_index match;

	if (result->rejected || result->term != raft_current_term(r))
		return;
	if (raft_match_index(r, m->server_id, &match) || !match)
		return;
	if (result->last_log_index != match)
		return;
	p = (void *)r->leader_state.progress;
	for (unsigned i = 0; r->configuration.servers[i].id != m->server_id;
	     i++)
		p++;
	tally_assert(p->match_index == match); /* checks the layout */
	if (p->mode == WORKAROUND_PROBE)
		p->match_index--;
}

/* libraft takes any progress of the target of a leadership transfer as proof
 * that it has caught up, and sends TimeoutNow only then (replication.c,
 * replicationUpdate). A target that is still storing entries ignores that, and
 * nothing is written until the transfer times out. Send it again after each
 * advance. A target that has already begun its election ignores the copies. */
static void workaround_repeat_transfer(
    struct raft *r, const struct raft_message *m)
{
	if (raft_state(r) == RAFT_LEADER && raft_transferee(r) == m->server_id)
		r->leader_state.transferring = false;
}

void workarounds_recv_result(struct adapter *s, struct raft_message *m)
{
	workaround_repeat_transfer(s->raft, m);
	workaround_end_probe(s->raft, m);
	s->recv(&s->io, m);
}

/* --- the election timeout */

/* Choose a new election timeout for each term and leader. libraft keeps its
 * first choice, so survivors tend to have long timeouts. Half of its range
 * suffices to avoid split votes. One heartbeat is added because other voters
 * may have received the last one later and would refuse.
 *
 * libraft also picks a timeout within a term, for a non-voter or a node with
 * pending writes; that choice is replaced too. */
void workarounds_draw_timeout(struct adapter *s)
{
	struct raft *r = s->raft;
	unsigned *ms = &r->follower_state.randomized_election_timeout;
	const raft_id leader = r->follower_state.current_leader.id;
	const int least = (int)(r->election_timeout + r->heartbeat_timeout);

	if (raft_state(r) != RAFT_FOLLOWER ||
	    (*ms == s->drawn_ms && raft_current_term(r) == s->drawn_term &&
		leader == s->drawn_leader))
		return;
	s->drawn_term = raft_current_term(r);
	s->drawn_leader = leader;
	*ms = s->drawn_ms = (unsigned)s->io.random(
	    &s->io, least, least + (int)r->election_timeout / 2 + 1);
}

/* --- requests of the leader */

/* libraft refuses entries until a majority has preallocated segments. But if
 * the first allocation has failed, raft_uv retries it only while an entry is
 * waiting, so a new leader would never write one. */
int workarounds_barrier(
    struct raft *r, struct raft_barrier *req, raft_barrier_cb cb)
{
	const unsigned short threshold_kib = r->capacity_threshold;
	int rc;

	raft_set_capacity_threshold(r, 0);
	rc = raft_barrier(r, req, cb);
	raft_set_capacity_threshold(r, threshold_kib);
	return rc;
}

/* A pre-vote result carries the term that the candidate proposed, which nobody
 * has begun. libraft tells it from a real one by candidate_state, even if the
 * node has meanwhile heard from its leader and that member of the union holds
 * part of a pointer (recv_request_vote_result.c). If the byte is zero, the node
 * adopts the term and so deposes the leader.
 * Only a candidate needs a result. */
static bool workaround_is_late_result(
    struct raft *r, const struct raft_request_vote_result *result)
{
	return result->pre_vote && raft_state(r) != RAFT_CANDIDATE;
}

/* The vote that elects a leader makes libraft append a barrier of its own. If
 * that is refused too, libraft leads but discards the rest of the step
 * (convert.c, convertToLeader). It then fails no pending request when it steps
 * down, and their callers wait forever. */
void workarounds_recv_vote_result(struct adapter *s, struct raft_message *m)
{
	const unsigned short threshold_kib = s->raft->capacity_threshold;

	if (workaround_is_late_result(s->raft, &m->request_vote_result))
		return;
	raft_set_capacity_threshold(s->raft, 0);
	s->recv(&s->io, m);
	raft_set_capacity_threshold(s->raft, threshold_kib);
}

/* libraft retains the request of some changes that it has refused (legacy.c,
 * raft_assign), and would use it after the caller has freed it. */
void workarounds_forget_change(struct raft *r, const struct raft_change *req)
{
	if (r->legacy.change == req)
		r->legacy.change = NULL;
}

/* libraft silently drops a promotion if a full disk prevents appending its
 * entry (legacy.c, legacyCheckChangeRequest). The request then has neither a
 * node that is catching up nor a configuration that awaits its commit. */
bool workarounds_is_dropped(struct raft *r, const struct raft_change *req)
{
	return r->legacy.change == req && raft_state(r) == RAFT_LEADER &&
	       !r->leader_state.promotee_id &&
	       !r->configuration_uncommitted_index;
}
