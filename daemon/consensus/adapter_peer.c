// SPDX-License-Identifier: Apache-2.0
/* Accounting and filtering of individual Raft messages; see adapter.h.
 *
 * An outgoing message has its terms corrected. An AppendEntries then loses the
 * entries that were already sent, and is dropped if the rest is not yet due or
 * exceeds the peer's queue.
 *
 * An incoming message is dropped if its stream was superseded, if it comes from
 * a second leader, or if this node is not ready for it. An AppendEntries then
 * loses the entries that are compacted, and is split into pieces. Its
 * memory belongs to the adapter until it is passed to libraft or dropped. */
#include <config.h>

#include "daemon/consensus/adapter.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/mem.h"
#include "daemon/consensus/workarounds.h"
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
	struct raft_io_send req; /* passed to the backend */
	struct adapter *adapter;
	struct raft_io_send *orig; /* libraft's request, or NULL */
	raft_io_send_cb cb;
	struct raft_message m;
	uint64_t bytes;   /* counted in the peer's queued_bytes */
	unsigned resends; /* that remain */
};

static void on_sent(struct raft_io_send *req, int status);

/* After a synchronous failure libraft abandons its step halfway, and frees the
 * message that it is answering twice. Report it through the callback. */
static void adapter_write(struct adapter_send *x)
{
	struct adapter *s = x->adapter;
	int rc = s->backend.send(&s->io, &x->req, &x->m, on_sent);

	if (rc)
		on_sent(&x->req, rc);
}

static void on_sent(struct raft_io_send *req, int status)
{
	struct adapter_send *x = req->data;
	struct adapter_peer *p = adapter_find(x->adapter, x->m.server_id);

	/* raft_uv accepts no messages while closing. */
	if (status == RAFT_IOERR && x->resends &&
	    !x->adapter->raft->legacy.closing) {
		x->resends--;
		adapter_write(x);
		return;
	}
	if (x->bytes) { /* they protect the peer from eviction */
		tally_assert(p && p->queued_bytes >= x->bytes);
		p->queued_bytes -= x->bytes;
	}
	if (p && status)
		p->sent_index = 0;
	if (x->orig)
		x->cb(x->orig, status);
	free(x);
}

/* Pass m to the backend, and call cb with req afterwards unless that is NULL.
 * bytes is what the caller has added to the peer's queued_bytes. */
static void adapter_transmit(struct adapter *s, struct raft_io_send *req,
    const struct raft_message *m, raft_io_send_cb cb, uint64_t bytes)
{
	struct adapter_send *x = tally_new(struct adapter_send);

	*x = (struct adapter_send){.req.data = x,
	    .adapter = s,
	    .orig = req,
	    .cb = cb,
	    .m = *m,
	    .bytes = bytes};
	x->m.server_address = adapter_address;
	/* raft_uv never reads from outbound streams, so the first write after a
	 * peer restarts is lost. An election would wait for another timeout. */
	if (m->type == RAFT_REQUEST_VOTE || m->type == RAFT_REQUEST_VOTE_RESULT)
		x->resends = 1;
	adapter_write(x);
}

/* A follower commits no further than the end of the message. */
static void adapter_record_commit(
    struct adapter_peer *p, const struct raft_append_entries *a)
{
	uint64_t last = a->prev_log_index + a->n_entries;

	if (last > a->leader_commit)
		last = a->leader_commit;
	if (p && last > p->sent_commit)
		p->sent_commit = last;
}

/* Remove the entries from a that were already sent to p, which may be NULL.
 *
 * If a follower is silent for one tick, libraft repeats all unacknowledged
 * entries with every heartbeat. On a reliable stream the copies only delay the
 * response and cause more copies, until the follower makes no progress at all.
 * What remains is still a valid AppendEntries, so a follower that lacks the
 * entries rejects it. Only such a rejection, a failed send or a new term makes
 * the leader send them again. */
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

/* Count the entries of m as queued for p, and set *out_bytes to their size.
 * Returns false if m must be dropped instead. */
static bool adapter_queue_entries(struct adapter *s, struct adapter_peer *p,
    const struct raft_message *m, uint64_t *out_bytes)
{
	const struct raft_append_entries *a = &m->append_entries;
	uint64_t bytes = 0;

	if (workarounds_is_early(s->raft, m))
		return false;
	for (unsigned i = 0; i < a->n_entries; i++)
		bytes += a->entries[i].buf.len;
	/* libraft limits the number of entries queued for a peer, but not their
	 * size. An empty queue takes any message, or it could never be sent. */
	if (!p ||
	    (p->queued_bytes && p->queued_bytes + bytes > ADAPTER_QUEUE_MAX)) {
		metrics_add(METRIC_RAFT_DROPPED, 1);
		return false;
	}
	p->queued_bytes += bytes;
	p->sent_term = a->term;
	p->sent_index = a->prev_log_index + a->n_entries;
	*out_bytes = bytes;
	return true;
}

static void adapter_send_entries(struct adapter *s, struct raft_io_send *req,
    struct raft_message *m, raft_io_send_cb cb)
{
	struct adapter_peer *p = adapter_peer(s, m->server_id);
	struct raft_append_entries *a = &m->append_entries;
	uint64_t bytes = 0;

	s->on_announce(a->leader_commit, s->arg);
	adapter_omit_sent(p, a);
	if (a->n_entries && !adapter_queue_entries(s, p, m, &bytes)) {
		/* The follower rejects the next heartbeat, and libraft then
		 * tries again. */
		cb(req, RAFT_NOCONNECTION);
		return;
	}
	adapter_record_commit(p, a);
	adapter_transmit(s, req, m, cb, bytes);
}

int adapter_send(struct raft_io *io, struct raft_io_send *req,
    const struct raft_message *m, raft_io_send_cb cb)
{
	struct adapter *s = list_of(io, struct adapter, io);
	struct raft_message copy = *m; /* libraft releases the original */

	workarounds_correct_term(s, &copy);
	if (m->type == RAFT_APPEND_ENTRIES)
		adapter_send_entries(s, req, &copy, cb);
	else
		adapter_transmit(s, req, &copy, cb, 0);
	return 0;
}

void adapter_announce_commit(struct adapter *s, uint64_t id, uint64_t index)
{
	struct raft_message m = {.type = RAFT_APPEND_ENTRIES, .server_id = id};

	tally_assert(raft_state(s->raft) == RAFT_LEADER);
	m.append_entries =
	    (struct raft_append_entries){.term = raft_current_term(s->raft),
		.prev_log_index = index,
		.prev_log_term = raft_current_term(s->raft),
		.leader_commit = raft_commit_index(s->raft)};
	adapter_send_entries(s, NULL, &m, NULL);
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

	tally_assert(from <= to && to <= a->n_entries);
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

/* libraft records a configuration under the index of the first entry in its
 * message (replication.c, replicationAppend) and then never sees it committed.
 * The next snapshot holds the previous configuration, so a restarted node
 * counts the wrong voters. Split m so that each configuration comes first in
 * its piece. The piece before it may be empty: it delivers the commit index, so
 * that the previous configuration is committed before it is replaced.
 *
 * raft_uv writes all entries of a message into one segment, even beyond its
 * preallocated size (uv_append.c, uvAppendEnqueueRequest). On a full disk that
 * write fails, whereas the allocation of another segment would wait. So split
 * a large message too. */
static void adapter_recv_entries(struct adapter *s, struct raft_message *m)
{
	struct raft_append_entries *a = &m->append_entries;
	unsigned from = workarounds_skip_compacted(s->raft, a);
	bool is_cut = from > 0;
	struct raft_message piece;
	size_t bytes = 0; /* of entries [from, i] */

	for (unsigned i = from; i < a->n_entries; i++) {
		bytes += a->entries[i].buf.len;
		if (a->entries[i].type != RAFT_CHANGE &&
		    bytes <= ADAPTER_APPEND_MAX)
			continue;
		piece = adapter_piece(m, from, i);
		workarounds_recv_entries(s, &piece);
		from = i;
		bytes = a->entries[i].buf.len;
		is_cut = true;
	}
	if (!is_cut) {
		workarounds_recv_entries(s, m);
		return;
	}
	piece = adapter_piece(m, from, a->n_entries);
	workarounds_recv_entries(s, &piece);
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
	return workarounds_may_install(s->raft) &&
	       s->can_accept(
		   m->server_id, m->install_snapshot.last_index, s->arg);
}

void adapter_new_stream(
    struct adapter *s, uint64_t id, char out[ADAPTER_ADDRESS_LEN])
{
	struct adapter_peer *p = adapter_peer(s, id);

	s->accepted++;
	if (p)
		p->stream = s->accepted;
	/* The address is all that raft_uv reports about a message's stream. */
	(void)snprintf(out, ADAPTER_ADDRESS_LEN, "%" PRIu64, s->accepted);
}

/* libraft assumes ordered delivery: an old rejection would reset a follower's
 * progress. Drop messages from a stream that has been superseded. */
static bool adapter_is_late(
    const struct adapter_peer *p, const struct raft_message *m)
{
	return p && p->stream && m->server_address &&
	       strtoull(m->server_address, NULL, 10) < p->stream;
}

static void adapter_deliver(struct adapter *s, struct raft_message *m)
{
	if (m->type == RAFT_APPEND_ENTRIES)
		adapter_recv_entries(s, m);
	else if (m->type == RAFT_APPEND_ENTRIES_RESULT)
		workarounds_recv_result(s, m);
	else if (m->type == RAFT_REQUEST_VOTE)
		workarounds_recv_vote(s, m);
	else if (m->type == RAFT_REQUEST_VOTE_RESULT)
		workarounds_recv_vote_result(s, m);
	else
		s->recv(&s->io, m);
}

void adapter_recv(struct raft_io *io, struct raft_message *m)
{
	struct adapter *s = list_of(io, struct adapter, io);
	struct adapter_peer *p = adapter_peer(s, m->server_id);

	if (adapter_is_late(p, m) || workarounds_is_second_leader(s, m)) {
		adapter_drop(m);
		return;
	}
	/* A message that this node is not ready for still proves that its
	 * sender is alive. */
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
		    "the leader would replace entries that this node has applied");
	if (adapter_wants(s, m))
		adapter_deliver(s, m);
	else
		adapter_drop(m);
	adapter_step(s);
}
