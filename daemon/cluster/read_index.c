// SPDX-License-Identifier: Apache-2.0
/* ReadIndex (Ongaro 2014, section 6.4): find a log index that covers every
 * write acknowledged or read before the request, without touching the disk.
 *
 * Let a round start at time t on leader L, which has applied its barrier of
 * term T. Let c be the greater of L's commit and applied indexes, read after t.
 * Suppose that a majority of voters confirm term T after t, and that L leads in
 * T both before and after reading c.
 *
 * 1. No later leader was elected before t. Its majority would intersect ours,
 * and node_term rises before a vote is cast. This also holds across
 * configurations, which change by one member at a time.
 * 2. So everything committed before t was committed by L or precedes L's
 * barrier (leader completeness). Both are covered by c.
 * 3. A follower exposes only entries that L or an earlier leader reported as
 * committed, so c covers those too. L's applied index alone would not, because
 * a follower may apply faster than L.
 *
 * A requesting follower reads its term after its reads arrived, so it counts
 * toward the majority. With up to three voters L can then reply immediately.
 * Otherwise L polls all voters, once for all readers already waiting.
 *
 * The peer thread runs the rounds for other nodes and for background work. The
 * API thread runs those of its clients itself, on the transport's branch. The
 * argument holds for each round alone, so the two need no coordination. */
#include <config.h>

#include <stdlib.h>

#include "base/clock.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"
#include "daemon/cluster/peer_priv.h"
#include "daemon/util/cluster_clock.h"

enum { READ_BODY_MAX = 64, READ_VOTERS_FEW = 3 };

/* An outstanding MSG_TERM request. */
struct peer_term {
	struct list node; /* peer_rounds.terms */
	struct peer_round *round;
	uint64_t id;
};

/* --- staleness */

static void read_fresh(struct peer *p, uint64_t index, int64_t since_ms)
{
	unsigned at;

	pthread_mutex_lock(&p->lock);
	at = p->nfresh < PEER_FRESH ? p->nfresh++ : PEER_FRESH - 1;
	p->fresh[at] = (struct peer_fresh){index, since_ms};
	pthread_mutex_unlock(&p->lock);
}

int64_t peer_fresh_since(struct peer *p)
{
	uint64_t visible = apply_visible(p->opts.apply);
	unsigned left = 0;
	int64_t ms;

	pthread_mutex_lock(&p->lock);
	for (unsigned i = 0; i < p->nfresh; i++)
		if (p->fresh[i].index > visible)
			p->fresh[left++] = p->fresh[i];
		else if (p->fresh[i].since_ms > p->fresh_ms)
			p->fresh_ms = p->fresh[i].since_ms;
	p->nfresh = left;
	ms = p->fresh_ms;
	pthread_mutex_unlock(&p->lock);
	return ms;
}

/* --- rounds */

static void read_complete(
    struct peer_reader *r, const struct peer_round *round, int err)
{
	struct tally_buf body;

	metrics_add(
	    err ? METRIC_READ_INDEX_FAILED : METRIC_READ_INDEX_SERVED, 1);
	if (!r->req) {
		r->cb(err, err ? 0 : round->index, r->arg);
	} else if (err) {
		peer_reply_text(r->req, err, "");
	} else {
		struct msg_read m = {round->term, round->index};

		if (round->index > r->visible)
			node_announce_now(r->rounds->peer->opts.node,
			    r->req->peer_id, round->index);
		tally_buf_init(&body, READ_BODY_MAX);
		msg_read_encode(&m, &body);
		peer_reply(r->req, &body);
	}
	free(r);
}

static void read_complete_all(
    struct list *readers, const struct peer_round *round, int err)
{
	for (struct list *i = list_pop(readers); i; i = list_pop(readers))
		read_complete(list_of(i, struct peer_reader, node), round, err);
}

static void read_call(
    struct peer_round *r, struct transport_call *call, struct tally_buf *body)
{
	call->body = tally_buf_bytes(body);
	call->timeout_ms = PEER_CALL_MS;
	r->calls++;
	transport_call(r->rounds->transport, call);
	tally_buf_fini(body);
}

static void read_start(struct peer_rounds *s);

/* Notify all readers. r is freed when its last call completes. */
static void read_end(struct peer_round *r, int err)
{
	struct peer_rounds *s = r->rounds;

	r->is_over = true;
	s->round = NULL;
	if (!err)
		read_fresh(s->peer, r->index, r->since_ms);
	read_complete_all(&r->readers, r, err);
	if (r->calls == 0)
		free(r);
	if (!s->is_stopped && !s->round && !list_empty(&s->readers))
		read_start(s);
}

/* Leader only: end the round once a majority has confirmed or no calls
 * remain. */
static void read_count(struct peer_round *r)
{
	struct node *node = r->rounds->peer->opts.node;
	uint64_t term;

	if (2 * r->yes > r->voters)
		read_end(r, node_leads(node, &term) && term == r->term
				? 0
				: TALLY_EAGAIN);
	else if (r->calls == 0)
		read_end(r, TALLY_EAGAIN);
}

static void on_term(int err, struct tally_bytes body, void *arg)
{
	struct peer_term *t = arg;
	struct peer_round *r = t->round;
	uint64_t term;

	list_del(&t->node);
	free(t);
	r->calls--;
	if (r->is_over) {
		if (r->calls == 0)
			free(r);
		return;
	}
	if (!err && msg_term_decode(body, &term) == 0 && term == r->term)
		r->yes++;
	read_count(r);
}

/* Count the MSG_TERM requests to which id has not responded. */
static unsigned read_outstanding(struct peer_rounds *s, uint64_t id)
{
	unsigned count = 0;

	list_each(i, &s->terms)
	{
		count += list_of(i, struct peer_term, node)->id == id;
	}
	return count;
}

static void read_request_term(struct peer_round *r, uint64_t id)
{
	struct peer_term *t = tally_new(struct peer_term);
	struct transport_call call = {
	    .id = id, .type = MSG_TERM, .cb = on_term, .arg = t};
	struct tally_buf body;

	*t = (struct peer_term){.round = r, .id = id};
	list_add_tail(&r->rounds->terms, &t->node);
	tally_buf_init(&body, READ_BODY_MAX);
	msg_term_encode(r->term, &body);
	read_call(r, &call, &body);
}

static uint64_t read_committed(struct peer *p)
{
	uint64_t executed = apply_executed(p->opts.apply);
	struct node_view v;

	node_view(p->opts.node, &v);
	return v.commit_index > executed ? v.commit_index : executed;
}

static void read_lead(struct peer_round *r)
{
	struct node_member members[MSG_MEMBERS_MAX];
	struct peer *p = r->rounds->peer;
	size_t n = node_members(p->opts.node, members, MSG_MEMBERS_MAX);

	r->index = read_committed(p);
	for (size_t i = 0; i < n; i++) {
		if (members[i].role != MSG_ROLE_VOTER)
			continue;
		r->voters++;
		if (members[i].id == p->opts.id)
			r->yes++;
		else if (read_outstanding(r->rounds, members[i].id) <
			 PEER_TERMS_MAX)
			read_request_term(r, members[i].id);
	}
	read_count(r);
}

static void on_read_index(int err, struct tally_bytes body, void *arg)
{
	struct peer_round *r = arg;
	struct msg_read m = {0};

	r->calls--;
	if (r->is_over) {
		free(r);
		return;
	}
	if (!err)
		err = msg_read_decode(body, &m);
	if (!err)
		r->index = m.index;
	read_end(r, err ? TALLY_EAGAIN : 0);
}

static void read_follow(struct peer_round *r)
{
	struct peer *p = r->rounds->peer;
	struct msg_read m = {r->term, apply_visible(p->opts.apply)};
	struct transport_call call = {
	    .type = MSG_READ_INDEX, .cb = on_read_index, .arg = r};
	struct node_view v;
	struct tally_buf body;

	node_view(p->opts.node, &v);
	if (!v.leader_id || v.leader_id == p->opts.id) {
		read_end(r, TALLY_EAGAIN);
		return;
	}
	call.id = v.leader_id;
	tally_buf_init(&body, READ_BODY_MAX);
	msg_read_encode(&m, &body);
	read_call(r, &call, &body);
}

/* Start a round for all waiting readers. */
static void read_start(struct peer_rounds *s)
{
	struct peer_round *r = tally_new(struct peer_round);
	struct peer *p = s->peer;

	r->rounds = s;
	r->since_ms = tally_clock_mono_ms();
	list_init(&r->readers);
	list_splice_tail(&r->readers, &s->readers);
	s->round = r;
	s->round_ms = r->since_ms;
	metrics_add(METRIC_READ_INDEX_ROUNDS, 1);
	if (node_leads(p->opts.node, &r->term)) {
		read_lead(r);
		return;
	}
	r->term = node_term(p->opts.node);
	read_follow(r);
}

/* --- readers */

static void read_add(void *reader)
{
	struct peer_reader *r = reader;
	struct peer_rounds *s = r->rounds;

	/* A wrong clock would hide keys that have not expired. */
	if (s->is_stopped || !cluster_clock_is_confirmed()) {
		read_complete(r, NULL, TALLY_EAGAIN);
		return;
	}
	r->since_ms = tally_clock_mono_ms();
	list_add_tail(&s->readers, &r->node);
	if (!s->round)
		read_start(s);
}

void peer_read_index(
    struct peer *p, void (*cb)(int err, uint64_t index, void *arg), void *arg)
{
	struct peer_reader *r = tally_new(struct peer_reader);

	*r = (struct peer_reader){.cb = cb, .arg = arg, .rounds = &p->rounds};
	transport_post(p->opts.transport, read_add, r);
}

void peer_read_index_direct(
    struct peer *p, void (*cb)(int err, uint64_t index, void *arg), void *arg)
{
	struct peer_reader *r = tally_new(struct peer_reader);

	*r = (struct peer_reader){.cb = cb, .arg = arg, .rounds = &p->direct};
	transport_branch_run(p->direct.transport, read_add, r);
}

/* Return true if the requester and this node form a majority. */
static bool read_is_enough(struct peer *p, uint64_t requester)
{
	struct node_member members[MSG_MEMBERS_MAX];
	size_t n = node_members(p->opts.node, members, MSG_MEMBERS_MAX);
	unsigned voters = 0, yes = 0;

	for (size_t i = 0; i < n; i++) {
		if (members[i].role != MSG_ROLE_VOTER)
			continue;
		voters++;
		yes +=
		    members[i].id == requester || members[i].id == p->opts.id;
	}
	return voters <= READ_VOTERS_FEW && 2 * yes > voters;
}

void peer_on_read_index(struct peer *p, struct transport_req *req)
{
	struct peer_round now = {0};
	struct peer_reader *r;
	uint64_t term;
	struct msg_read m;
	int err = msg_read_decode(req->body, &m);

	if (!err && !node_leads(p->opts.node, &now.term))
		err = TALLY_EAGAIN;
	if (err) {
		peer_reply_text(req, err, "");
		return;
	}
	r = tally_new(struct peer_reader);
	*r = (struct peer_reader){
	    .rounds = &p->rounds, .req = req, .visible = m.index};
	now.index = read_committed(p);
	if (m.term == now.term && read_is_enough(p, req->peer_id) &&
	    node_leads(p->opts.node, &term) && term == now.term)
		read_complete(r, &now, 0);
	else
		read_add(r);
}

void peer_on_term(struct peer *p, struct transport_req *r)
{
	struct tally_buf body;
	uint64_t term;
	int err = msg_term_decode(r->body, &term);

	if (err) {
		peer_reply_text(r, err, "");
		return;
	}
	tally_buf_init(&body, READ_BODY_MAX);
	msg_term_encode(node_term(p->opts.node), &body);
	peer_reply(r, &body);
}

/* --- timeouts and lifecycle */

static void read_time_out(struct peer_rounds *s, int64_t now_ms)
{
	list_each_safe(i, tmp, &s->readers)
	{
		struct peer_reader *r = list_of(i, struct peer_reader, node);

		if (now_ms - r->since_ms < PEER_CALL_MS)
			break;
		list_del(i);
		read_complete(r, NULL, TALLY_EAGAIN);
	}
}

/* Fail a round whose term has ended. When idle, run rounds to measure staleness
 * and to have the connections ready. */
static void on_tick(void *rounds)
{
	struct peer_rounds *s = rounds;
	const int64_t now_ms = tally_clock_mono_ms();

	if (s->is_stopped)
		return;
	if (s->round && node_term(s->peer->opts.node) != s->round->term)
		read_end(s->round, TALLY_EAGAIN);
	read_time_out(s, now_ms);
	if (!s->round && now_ms - s->round_ms >= PEER_STATUS_MS)
		read_start(s);
}

static void read_open(
    struct peer_rounds *s, struct peer *p, struct transport *transport)
{
	s->peer = p;
	s->transport = transport;
	list_init(&s->readers);
	list_init(&s->terms);
	if (transport)
		transport_every(transport, PEER_TICK_MS, on_tick, s);
}

void peer_read_start(struct peer *p)
{
	read_open(&p->rounds, p, p->opts.transport);
	read_open(&p->direct, p, transport_branch(p->opts.transport));
}

static void read_stop(struct peer_rounds *s)
{
	s->is_stopped = true;
	if (s->round)
		read_end(s->round, TALLY_EAGAIN);
	read_complete_all(&s->readers, NULL, TALLY_EAGAIN);
}

void peer_read_stop(struct peer *p)
{
	read_stop(&p->rounds);
}

void peer_stop_direct(struct peer *p, void (*cb)(void *arg), void *arg)
{
	read_stop(&p->direct);
	transport_branch_stop(p->direct.transport, cb, arg);
}
