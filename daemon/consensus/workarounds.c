// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/consensus/adapter.h"

#include <stdlib.h>
#include <string.h>

#include "base/log.h"
#include "base/mem.h"

/* Workarounds for defects in libraft 0.22.1, most of them found by tests/sim.
 * See also adapter_peer.c. */

/* configure checks this too, but does not run again after an upgrade. */
_Static_assert(RAFT_VERSION_NUMBER == 2201, "libraft 0.22.1 is required");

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

/* Return true if this node is the only voter in the last loaded
 * configuration. */
static bool workaround_is_alone(const struct adapter *s,
    const struct raft_snapshot *snapshot, const struct raft_entry *entries,
    size_t n)
{
	struct raft_configuration c;
	bool is_alone;

	for (size_t i = n; i; i--) {
		if (entries[i - 1].type != RAFT_CHANGE)
			continue;
		if (raft_configuration_decode(&entries[i - 1].buf, &c))
			return false; /* raft_start reports the error */
		is_alone = workaround_votes_alone(&c, s->raft->id);
		raft_configuration_close(&c);
		return is_alone;
	}
	return snapshot &&
	       workaround_votes_alone(&snapshot->configuration, s->raft->id);
}

/* A sole voter resumes leadership in its previous term (convert.c,
 * convertToCandidate). A standby may hold entries of that term which the leader
 * lost in a crash, and would mistake their replacements for them. Start a new
 * term instead. */
static int workaround_new_term(
    struct raft_io *io, raft_term *term, raft_id *vote)
{
	struct adapter *s = list_of(io, struct adapter, io);
	int rc = s->wrapped_set_term(io, *term + 1);

	if (rc)
		return rc;
	*term += 1;
	*vote = 0;
	return 0;
}

/* Entries loaded together share one allocation, which is freed twice if two
 * messages still reference it after compaction (log.c, logRelease). Give each
 * entry its own allocation. */
static int workaround_load(struct raft_io *io, raft_term *term, raft_id *vote,
    struct raft_snapshot **snapshot, raft_index *first,
    struct raft_entry *entries[], size_t *n)
{
	struct adapter *s = list_of(io, struct adapter, io);
	int rc = s->load(io, term, vote, snapshot, first, entries, n);
	void *batch = NULL;

	if (rc)
		return rc;
	if (workaround_is_alone(s, *snapshot, *entries, *n))
		rc = workaround_new_term(io, term, vote);
	tally_assert(rc == 0); /* set_term ends the process */
	s->disk_term = *term;
	for (size_t i = 0; i < *n; i++) {
		struct raft_entry *e = &(*entries)[i];
		void *own = raft_malloc(e->buf.len + 1);

		tally_assert(own && "out of memory");
		memcpy(own, e->buf.base, e->buf.len);
		e->buf.base = own;
		if (e->batch != batch)
			raft_free(batch);
		batch = e->batch;
		e->batch = NULL;
	}
	raft_free(batch);
	return 0;
}

/* libraft rewrites an unchanged term, clearing the vote, before it writes a
 * vote. A crash in between would forget the earlier vote, so skip that
 * write. */
static int workaround_set_term(struct raft_io *io, raft_term term)
{
	struct adapter *s = list_of(io, struct adapter, io);
	int rc = term == s->disk_term ? 0 : s->wrapped_set_term(io, term);

	s->disk_term = rc ? s->disk_term : term;
	return rc;
}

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

static int workaround_snapshot_get(struct raft_io *io,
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
	rc = s->snapshot_get(io, &g->req, on_got);
	if (rc)
		free(g);
	else
		s->snapshot_loads++;
	return rc;
}

/* If a snapshot is taken while an older one is being loaded for sending, the
 * newer one is sent with the older term (legacy.c, legacyLoadSnapshotCb), and
 * the receiver's log never matches again. */
static void workaround_snapshot(
    struct adapter *s, struct raft_install_snapshot *p)
{
	if (p->last_index == s->loaded_index)
		p->last_term = s->loaded_term;
}

/* A pre-vote rejection echoes the candidate's term (recv_request_vote.c), so
 * the candidate never learns of a higher one. If only its log is long enough,
 * no leader is ever elected. */
static void workaround_refusal(
    struct adapter *s, struct raft_request_vote_result *p)
{
	raft_term term = raft_current_term(s->raft);

	if (p->pre_vote && !p->vote_granted && p->term < term)
		p->term = term;
}

static int workaround_send(struct raft_io *io, struct raft_io_send *req,
    const struct raft_message *m, raft_io_send_cb cb)
{
	struct adapter *s = list_of(io, struct adapter, io);
	struct raft_message to = *m;

	if (m->type == RAFT_INSTALL_SNAPSHOT)
		workaround_snapshot(s, &to.install_snapshot);
	else if (m->type == RAFT_REQUEST_VOTE_RESULT)
		workaround_refusal(s, &to.request_vote_result);
	return s->wrapped_send(io, req, &to, cb);
}

/* libraft replicates a configuration before it is durable locally. If only the
 * demoted voter has it when the leader crashes, that node neither campaigns nor
 * votes for a shorter log, and elections deadlock. Send a change to non-voters
 * only after it is committed. */
bool workarounds_early(const struct raft *r, const struct raft_message *m)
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

/* A node unaware of its promotion refuses to vote, which can prevent any
 * election. Let it vote.
 *
 * A follower also refuses votes until its randomized timeout expires, which
 * prolongs failover. The minimum timeout suffices (Ongaro 2014, section
 * 4.2.3). */
void workarounds_vote(struct adapter *s, struct raft_message *m)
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
static void workaround_tick(struct raft_io *io)
{
	struct adapter *s = list_of(io, struct adapter, io);
	const unsigned heartbeat_ms = s->raft->heartbeat_timeout;

	raft_set_heartbeat_timeout(s->raft, 0);
	s->raft_tick(io);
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
 * the same step, resumes the pipeline and sends the entries that are waiting.
 *
 * It would also take the response as proof that the target of a leadership
 * transfer has caught up, so that node is left alone. */
static void workaround_end_probe(struct raft *r, const struct raft_message *m)
{
	const struct raft_append_entries_result *result =
	    &m->append_entries_result;
	struct workaround_progress *p;
	raft_index match;

	if (result->rejected || result->term != raft_current_term(r) ||
	    raft_match_index(r, m->server_id, &match) || !match ||
	    result->last_log_index != match ||
	    raft_transferee(r) == m->server_id)
		return;
	p = (void *)r->leader_state.progress;
	for (unsigned i = 0; r->configuration.servers[i].id != m->server_id;
	     i++)
		p++;
	tally_assert(p->match_index == match); /* checks the layout */
	if (p->mode == WORKAROUND_PROBE)
		p->match_index--;
}

static void workaround_recv(struct raft_io *io, struct raft_message *m)
{
	struct adapter *s = list_of(io, struct adapter, io);

	if (m->type == RAFT_APPEND_ENTRIES_RESULT)
		workaround_end_probe(s->raft, m);
	s->raft_recv(io, m);
}

static int workaround_start(struct raft_io *io, unsigned msecs,
    raft_io_tick_cb tick, raft_io_recv_cb recv)
{
	struct adapter *s = list_of(io, struct adapter, io);

	s->raft_tick = tick;
	s->raft_recv = recv;
	return s->wrapped_start(io, msecs, workaround_tick, workaround_recv);
}

void workarounds_wrap(struct adapter *s)
{
	s->wrapped_start = s->io.start;
	s->io.start = workaround_start;
	s->load = s->io.load;
	s->wrapped_set_term = s->io.set_term;
	s->snapshot_get = s->io.snapshot_get;
	s->wrapped_send = s->io.send;
	s->io.load = workaround_load;
	s->io.set_term = workaround_set_term;
	s->io.snapshot_get = workaround_snapshot_get;
	s->io.send = workaround_send;
}

/* Return the term of a committed entry, or 0 if it was compacted. Each record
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

unsigned workarounds_entries(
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
