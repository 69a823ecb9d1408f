// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/consensus/adapter.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"

/*
 * Defects of libraft 0.22.1 that tests/sim has found, each with what keeps it
 * from happening. (Those of messages with a membership change are in
 * adapter_peer.c.)
 */

static bool mend_votes_alone(const struct raft_configuration *c, raft_id id)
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

/* Is this node the only voter, by the last configuration that was loaded? */
static bool mend_is_alone(const struct adapter *s,
    const struct raft_snapshot *snapshot, const struct raft_entry *entries,
    size_t n)
{
	struct raft_configuration c;
	bool is_alone;

	for (size_t i = n; i; i--) {
		if (entries[i - 1].type != RAFT_CHANGE)
			continue;
		if (raft_configuration_decode(&entries[i - 1].buf, &c))
			return false; /* raft_start will tell */
		is_alone = mend_votes_alone(&c, s->raft->id);
		raft_configuration_close(&c);
		return is_alone;
	}
	return snapshot &&
	       mend_votes_alone(&snapshot->configuration, s->raft->id);
}

/* A single voter that starts is at once the leader, of the same term in which
 * it was before (convert.c, convertToCandidate). A standby may have entries of
 * that time which are not on this disk, and takes what is made now at their
 * places for the same. So it starts in a term of its own. */
static int mend_new_term(struct raft_io *io, raft_term *term, raft_id *vote)
{
	struct adapter *s = list_of(io, struct adapter, io);
	int rc = s->mended_set_term(io, *term + 1);

	if (rc)
		return rc;
	*term += 1;
	*vote = 0;
	return 0;
}

/* Entries that are loaded together share their memory, which is freed twice if
 * two messages with some of them are still being sent when the last of them
 * has left the log (log.c, logRelease): give each its own. */
static int mend_load(struct raft_io *io, raft_term *term, raft_id *vote,
    struct raft_snapshot **snapshot, raft_index *first,
    struct raft_entry *entries[], size_t *n)
{
	struct adapter *s = list_of(io, struct adapter, io);
	int rc = s->load(io, term, vote, snapshot, first, entries, n);
	void *batch = NULL;

	if (rc)
		return rc;
	if (mend_is_alone(s, *snapshot, *entries, *n))
		rc = mend_new_term(io, term, vote);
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

/* A vote in a term that is on disk already is written as that term without a
 * vote first, and then the vote: killed in between, a vote that was given
 * before is forgotten. */
static int mend_set_term(struct raft_io *io, raft_term term)
{
	struct adapter *s = list_of(io, struct adapter, io);
	int rc = term == s->disk_term ? 0 : s->mended_set_term(io, term);

	s->disk_term = rc ? s->disk_term : term;
	return rc;
}

struct mend_get {
	struct raft_io_snapshot_get req;
	struct adapter *adapter;
	struct raft_io_snapshot_get *orig;
	raft_io_snapshot_get_cb cb;
};

static void on_got(struct raft_io_snapshot_get *req,
    struct raft_snapshot *snapshot, int status)
{
	struct mend_get *g = req->data;
	struct adapter *s = g->adapter;

	if (status == 0) {
		s->loaded_index = snapshot->index;
		s->loaded_term = snapshot->term;
	}
	g->cb(g->orig, snapshot, status); /* sends it */
	free(g);
}

static int mend_snapshot_get(struct raft_io *io,
    struct raft_io_snapshot_get *req, raft_io_snapshot_get_cb cb)
{
	struct adapter *s = list_of(io, struct adapter, io);
	struct mend_get *g = tally_new(struct mend_get);
	int rc;

	*g = (struct mend_get){.adapter = s, .orig = req, .cb = cb};
	g->req.data = g;
	req->cb = cb;
	rc = s->snapshot_get(io, &g->req, on_got);
	if (rc)
		free(g);
	return rc;
}

/* If a newer snapshot has been taken before the one to send was loaded, that
 * is sent with the term of the older one (legacy.c, legacyLoadSnapshotCb), and
 * the receiver can never again agree with anybody. */
static void mend_snapshot(struct adapter *s, struct raft_install_snapshot *p)
{
	if (p->last_index == s->loaded_index)
		p->last_term = s->loaded_term;
}

/* Who refuses in a pre-vote says the candidate's own term (recv_request_vote.c,
 * "reply:"), so that one never learns of a term far ahead of its own; if it is
 * the only one whose log is long enough, there is no leader ever again. */
static void mend_refusal(struct adapter *s, struct raft_request_vote_result *p)
{
	raft_term term = raft_current_term(s->raft);

	if (p->pre_vote && !p->vote_granted && p->term < term)
		p->term = term;
}

static int mend_send(struct raft_io *io, struct raft_io_send *req,
    const struct raft_message *m, raft_io_send_cb cb)
{
	struct adapter *s = list_of(io, struct adapter, io);
	struct raft_message to = *m;

	if (m->type == RAFT_INSTALL_SNAPSHOT)
		mend_snapshot(s, &to.install_snapshot);
	else if (m->type == RAFT_REQUEST_VOTE_RESULT)
		mend_refusal(s, &to.request_vote_result);
	return s->mended_send(io, req, &to, cb);
}

/* libraft sends a membership change while it is still being written here. If
 * the voter that it takes the vote from has it, and this node dies before it is
 * on its own disk, they may never agree again: that one does not stand for
 * election any more, and refuses its vote to a log that is shorter than its
 * own. Who has no say in a change gets it when it is committed. */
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

/* Who has not yet been told that it is a voter would not vote: after a
 * promotion that only the leader has on its disk there might never be a leader
 * again.
 * A follower refuses its vote until its own election timeout, between one and
 * two times the minimum, is over; by then the first candidate has given up, and
 * the cluster was without a leader longer than it need be. The minimum is
 * enough (Ongaro, "Consensus: Bridging Theory and Practice", 4.2.3). */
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
		own->role = RAFT_VOTER; /* a vote changes no configuration */
	if (raft_state(s->raft) == RAFT_FOLLOWER &&
	    s->io.time(&s->io) - s->heard >= s->raft->election_timeout)
		m->request_vote.disrupt_leader = true;
	s->recv(&s->io, m);
	if (role != RAFT_VOTER)
		own->role = role;
}

void workarounds_wrap(struct adapter *s)
{
	s->load = s->io.load;
	s->mended_set_term = s->io.set_term;
	s->snapshot_get = s->io.snapshot_get;
	s->mended_send = s->io.send;
	s->io.load = mend_load;
	s->io.set_term = mend_set_term;
	s->io.snapshot_get = mend_snapshot_get;
	s->io.send = mend_send;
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
