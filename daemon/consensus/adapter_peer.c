// SPDX-License-Identifier: Apache-2.0
/* Accounting and filtering of individual Raft messages.
 *
 * libraft 0.22.1 records a configuration under the index of the first entry in
 * its message (replication.c:861) and then never sees it committed. The next
 * snapshot holds the previous configuration, so a restarted node counts the
 * wrong voters. Messages are therefore split so that each configuration comes
 * first in its piece.
 *
 * If a follower is silent for one tick, libraft repeats all unacknowledged
 * entries with every heartbeat. On a reliable stream the copies only delay the
 * response and cause more copies, until the follower makes no progress at all.
 * Entries that were already sent are therefore omitted. What remains is still a
 * valid AppendEntries, so a follower that lacks them rejects it. Only such a
 * rejection, a failed send or a new term makes the leader send them again. */
#include <config.h>

#include "daemon/consensus/adapter.h"

#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/restart.h"

/* Placeholder for every peer: raft_uv reconnects whenever an address
 * changes. */
static const char adapter_address[] = "peer";

static struct adapter_peer *adapter_find(struct adapter *s, uint64_t id)
{
	for (size_t i = 0; i < ADAPTER_PEERS_MAX; i++)
		if (s->peers[i].id == id)
			return &s->peers[i];
	return NULL;
}

struct adapter_peer *adapter_peer(struct adapter *s, uint64_t id)
{
	struct adapter_peer *p = adapter_find(s, id);
	struct adapter_peer *old = NULL;

	if (p)
		return p;
	for (size_t i = 0; i < ADAPTER_PEERS_MAX; i++) {
		p = &s->peers[i];
		if (!p->id) {
			old = p;
			break;
		}
		if (!p->queued_bytes &&
		    (!old || p->last_recv_ms < old->last_recv_ms))
			old = p;
	}
	if (old)
		*old = (struct adapter_peer){.id = id};
	return old;
}

int64_t adapter_last_recv_ms(struct adapter *s, uint64_t id)
{
	const struct adapter_peer *p = adapter_find(s, id);

	return p ? p->last_recv_ms : 0;
}

uint64_t adapter_sent_commit(struct adapter *s, uint64_t id)
{
	const struct adapter_peer *p = adapter_find(s, id);

	return p ? p->sent_commit : 0;
}

void adapter_reset_sent_commit(struct adapter *s)
{
	for (size_t i = 0; i < ADAPTER_PEERS_MAX; i++)
		s->peers[i].sent_commit = s->peers[i].awaited = 0;
}

/* --- sending */

struct adapter_send {
	struct raft_io_send req; /* passed to raft_uv */
	struct adapter *adapter;
	struct raft_io_send *orig; /* libraft's request, or NULL */
	raft_io_send_cb cb;
	uint64_t id;
	uint64_t bytes;
};

static void on_sent(struct raft_io_send *req, int status)
{
	struct adapter_send *x = req->data;
	struct adapter_peer *p = adapter_find(x->adapter, x->id);

	if (p)
		p->queued_bytes -= x->bytes;
	if (p && status)
		p->sent_index = 0;
	if (x->orig)
		x->cb(x->orig, status);
	free(x);
}

static void adapter_record_commit(
    struct adapter_peer *p, const struct raft_append_entries *a)
{
	uint64_t last = a->prev_log_index + a->n_entries;

	if (last > a->leader_commit)
		last = a->leader_commit;
	if (p && last > p->sent_commit)
		p->sent_commit = last;
}

/* Remove the entries from a that were already sent to p, which may be NULL. */
static void adapter_omit_sent(
    const struct adapter_peer *p, struct raft_append_entries *a)
{
	if (!p || p->sent_term != a->term)
		return;
	while (a->n_entries && a->prev_log_index < p->sent_index) {
		a->prev_log_index++;
		a->prev_log_term = a->entries->term;
		a->entries++;
		a->n_entries--;
	}
}

/* libraft limits the number of entries queued for a peer, but not their size.
 * Drop messages beyond ADAPTER_QUEUE_MAX. */
static int adapter_send_entries(struct adapter *s, struct raft_io_send *req,
    const struct raft_message *m, raft_io_send_cb cb)
{
	struct adapter_peer *p = adapter_peer(s, m->server_id);
	struct adapter_send *x;
	uint64_t bytes = 0;
	int rc;

	if (workarounds_early(s->raft, m)) {
		cb(req, RAFT_NOCONNECTION);
		return 0;
	}
	for (unsigned i = 0; i < m->append_entries.n_entries; i++)
		bytes += m->append_entries.entries[i].buf.len;
	if (!p ||
	    (p->queued_bytes && p->queued_bytes + bytes > ADAPTER_QUEUE_MAX)) {
		metrics_add(METRIC_RAFT_DROPPED, 1);
		cb(req, RAFT_NOCONNECTION);
		return 0;
	}
	x = tally_new(struct adapter_send);
	*x = (struct adapter_send){.adapter = s,
	    .orig = req,
	    .cb = cb,
	    .id = m->server_id,
	    .bytes = bytes};
	x->req.data = x;
	req->cb = cb;
	p->queued_bytes += bytes;
	rc = s->send(&s->io, &x->req, m, on_sent);
	if (rc == 0) {
		p->sent_term = m->append_entries.term;
		p->sent_index = m->append_entries.prev_log_index +
				m->append_entries.n_entries;
		adapter_record_commit(p, &m->append_entries);
		return 0;
	}
	/* libraft double-frees after a synchronous failure, so use the
	 * callback. */
	p->queued_bytes -= bytes;
	free(x);
	cb(req, rc);
	return 0;
}

/* raft_uv never reads from outbound streams, so the first write after a peer
 * restarts is lost. Resend election messages once instead of waiting for
 * another election timeout. */
struct adapter_vote {
	struct raft_io_send req;
	struct adapter *adapter;
	struct raft_io_send *orig;
	raft_io_send_cb cb;
	struct raft_message m;
	bool is_again;
};

static void on_vote_sent(struct raft_io_send *req, int status)
{
	struct adapter_vote *v = req->data;
	struct adapter *s = v->adapter;

	/* raft_uv accepts no messages while closing. */
	if (status == RAFT_IOERR && !v->is_again && !s->raft->legacy.closing) {
		v->is_again = true;
		if (s->send(&s->io, &v->req, &v->m, on_vote_sent) == 0)
			return;
	}
	v->cb(v->orig, status);
	free(v);
}

static int adapter_send_vote(struct adapter *s, struct raft_io_send *req,
    const struct raft_message *m, raft_io_send_cb cb)
{
	struct adapter_vote *v = tally_new(struct adapter_vote);
	int rc;

	*v =
	    (struct adapter_vote){.adapter = s, .orig = req, .cb = cb, .m = *m};
	v->req.data = v;
	rc = s->send(&s->io, &v->req, m, on_vote_sent);
	if (rc)
		free(v);
	return rc;
}

static int adapter_send(struct raft_io *io, struct raft_io_send *req,
    const struct raft_message *m, raft_io_send_cb cb)
{
	struct adapter *s = list_of(io, struct adapter, io);
	struct adapter_peer *p = adapter_find(s, m->server_id);
	struct raft_message to = *m;

	to.server_address = adapter_address;
	if (m->type == RAFT_REQUEST_VOTE || m->type == RAFT_REQUEST_VOTE_RESULT)
		return adapter_send_vote(s, req, &to, cb);
	if (m->type != RAFT_APPEND_ENTRIES)
		return s->send(io, req, &to, cb);
	s->on_announce(to.append_entries.leader_commit, s->arg);
	adapter_omit_sent(p, &to.append_entries);
	if (to.append_entries.n_entries)
		return adapter_send_entries(s, req, &to, cb);
	adapter_record_commit(p, &to.append_entries);
	return s->send(io, req, &to, cb);
}

void adapter_announce_commit(struct adapter *s, uint64_t id, uint64_t index)
{
	struct raft_message m = {.type = RAFT_APPEND_ENTRIES,
	    .server_id = id,
	    .server_address = adapter_address};
	struct adapter_send *x = tally_new(struct adapter_send);

	m.append_entries =
	    (struct raft_append_entries){.term = raft_current_term(s->raft),
		.prev_log_index = index,
		.prev_log_term = raft_current_term(s->raft),
		.leader_commit = raft_commit_index(s->raft)};
	x->adapter = s;
	x->id = id;
	x->req.data = x;
	s->on_announce(m.append_entries.leader_commit, s->arg);
	adapter_record_commit(adapter_peer(s, id), &m.append_entries);
	if (s->send(&s->io, &x->req, &m, on_sent))
		free(x);
}

/* --- receiving */

static void adapter_drop(struct raft_message *m)
{
	if (m->type == RAFT_INSTALL_SNAPSHOT) {
		raft_configuration_close(&m->install_snapshot.conf);
		raft_free(m->install_snapshot.data.base);
	} else if (m->type == RAFT_APPEND_ENTRIES &&
		   m->append_entries.n_entries) {
		raft_free(m->append_entries.entries[0].batch);
		raft_free(m->append_entries.entries);
	}
}

/* Copy entries [from, to) of m into a message that owns its memory. */
static struct raft_message adapter_piece(
    const struct raft_message *m, unsigned from, unsigned to)
{
	const struct raft_append_entries *a = &m->append_entries;
	struct raft_message piece = *m;
	struct raft_append_entries *b = &piece.append_entries;
	size_t len = 0;
	uint8_t *batch;

	b->prev_log_index = a->prev_log_index + from;
	b->prev_log_term = from ? a->entries[from - 1].term : a->prev_log_term;
	b->n_entries = to - from;
	b->entries = NULL;
	if (from == to)
		return piece;
	for (unsigned i = from; i < to; i++)
		len += a->entries[i].buf.len;
	b->entries = raft_malloc((to - from) * sizeof(*b->entries));
	batch = raft_malloc(len + 1);
	tally_assert(b->entries && batch && "out of memory");
	for (unsigned i = from; i < to; i++) {
		struct raft_entry *e = &b->entries[i - from];

		*e = a->entries[i];
		e->buf.base = batch;
		e->batch = b->entries == e ? batch : b->entries[0].batch;
		memcpy(batch, a->entries[i].buf.base, e->buf.len);
		batch += e->buf.len;
	}
	return piece;
}

static void adapter_recv_entries(struct adapter *s, struct raft_message *m)
{
	struct raft_append_entries *a = &m->append_entries;
	unsigned from = workarounds_entries(s->raft, a);
	bool is_cut = from > 0;
	struct raft_message piece;

	for (unsigned i = from; i < a->n_entries; i++) {
		if (a->entries[i].type != RAFT_CHANGE)
			continue;
		piece = adapter_piece(m, from, i);
		s->recv(&s->io, &piece);
		from = i;
		is_cut = true;
	}
	if (!is_cut) {
		s->recv(&s->io, m);
		return;
	}
	piece = adapter_piece(m, from, a->n_entries);
	s->recv(&s->io, &piece);
	adapter_drop(m);
}

/* The store holds only committed entries, so a log that ends before it must not
 * win an election, even if this node's own log has lost those entries. */
static bool adapter_may_elect(struct adapter *s, const struct raft_message *m)
{
	uint64_t own = raft_last_index(s->raft);
	uint64_t candidate =
	    m->type == RAFT_REQUEST_VOTE ? m->request_vote.last_log_index : own;

	return own >= s->join_index &&
	       (!s->applied || own >= *s->applied || candidate >= *s->applied);
}

/* After dropping entries, ignore heartbeats too until entries are acceptable
 * again. A response would make the leader repeat them, and count this node as
 * reachable although it makes no progress. */
static bool adapter_may_append(struct adapter *s, const struct raft_message *m)
{
	if (m->append_entries.n_entries || s->drops_entries)
		s->drops_entries = !s->can_accept(m->server_id, 1, s->arg);
	return !s->drops_entries;
}

static bool adapter_wants(struct adapter *s, const struct raft_message *m)
{
	if (m->type == RAFT_REQUEST_VOTE || m->type == RAFT_REQUEST_VOTE_RESULT)
		return adapter_may_elect(s, m);
	if (m->type == RAFT_APPEND_ENTRIES)
		return adapter_may_append(s, m);
	if (m->type != RAFT_INSTALL_SNAPSHOT)
		return true;
	/* libraft 0.22.1 dereferences NULL if a snapshot arrives while it is
	 * taking one, and leaks it while installing one. The leader will
	 * resend. */
	return !s->raft->legacy.snapshot_taking &&
	       !s->raft->snapshot.installing &&
	       s->can_accept(
		   m->server_id, m->install_snapshot.last_index, s->arg);
}

/* libraft assumes ordered delivery: an old rejection would reset a follower's
 * progress. Drop messages from a stream that has been superseded. */
static bool adapter_is_late(
    const struct adapter_peer *p, const struct raft_message *m)
{
	return p && p->stream && m->server_address &&
	       strtoull(m->server_address, NULL, 10) < p->stream;
}

/* A rolled-back majority can elect a second leader for a term, which corrupts
 * libraft's memory. Ignore it; the status exchange exposes the conflict. */
static bool adapter_is_rival(struct adapter *s, const struct raft_message *m)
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

void adapter_recv(struct raft_io *io, struct raft_message *m)
{
	struct adapter *s = list_of(io, struct adapter, io);
	struct adapter_peer *p = adapter_peer(s, m->server_id);

	if (adapter_is_late(p, m) || adapter_is_rival(s, m)) {
		adapter_drop(m);
		return;
	}
	if (p)
		p->last_recv_ms = tally_clock_mono_ms();
	if (p && m->type == RAFT_APPEND_ENTRIES_RESULT &&
	    m->append_entries_result.rejected)
		p->sent_index = 0;
	if (m->type == RAFT_APPEND_ENTRIES || m->type == RAFT_INSTALL_SNAPSHOT)
		s->leader_seen = io->time(io);
	if (m->type == RAFT_APPEND_ENTRIES &&
	    workarounds_contradicts(s->raft, &m->append_entries))
		restart_now(RESTART_CONFLICT,
		    "the leader would replace entries that this node has "
		    "applied");
	if (!adapter_wants(s, m))
		adapter_drop(m);
	else if (m->type == RAFT_REQUEST_VOTE)
		workarounds_vote(s, m);
	else if (m->type == RAFT_APPEND_ENTRIES)
		adapter_recv_entries(s, m);
	else
		s->recv(io, m);
	s->on_step(s->arg);
}

void adapter_peer_wrap(struct adapter *s)
{
	s->send = s->io.send;
	s->io.send = adapter_send;
}
