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
#include "daemon/cluster/cluster_priv.h"
#include "daemon/util/cluster_clock.h"

enum { READ_BODY_MAX = 64, READ_VOTERS_FEW = 3 };

/* An outstanding MSG_TERM request. */
struct cluster_term {
	struct list node; /* cluster_rounds.terms */
	struct cluster_round *round;
	uint64_t id;
};

/* --- staleness */

/* Add a confirmed index. It replaces the newest one if there is no space, or if
 * that follows its predecessor by less than spacing_ms. */
static void staleness_add(
    struct cluster_staleness *s, struct cluster_fresh fresh, int64_t spacing_ms)
{
	const unsigned n = s->count;
	const bool is_dense =
	    spacing_ms && n >= 2 &&
	    s->pending[n - 1].since_ms - s->pending[n - 2].since_ms <
		spacing_ms;

	if (n < PEER_FRESH && !is_dense)
		s->count++;
	s->pending[s->count - 1] = fresh;
}

/* Note that this node has reached index, and return s->since_ms. */
static int64_t staleness_advance(
    struct cluster *cl, struct cluster_staleness *s, uint64_t index)
{
	unsigned left = 0;
	int64_t ms;

	pthread_mutex_lock(&cl->lock);
	for (unsigned i = 0; i < s->count; i++)
		if (s->pending[i].index > index)
			s->pending[left++] = s->pending[i];
		else if (s->pending[i].since_ms > s->since_ms)
			s->since_ms = s->pending[i].since_ms;
	s->count = left;
	ms = s->since_ms;
	pthread_mutex_unlock(&cl->lock);
	return ms;
}

static void read_fresh(struct cluster *cl, uint64_t index, int64_t since_ms)
{
	const struct cluster_fresh fresh = {index, since_ms};

	pthread_mutex_lock(&cl->lock);
	staleness_add(&cl->effective, fresh, 0);
	/* These must span the time between two commits. */
	staleness_add(&cl->visible, fresh, CLUSTER_STATUS_MS);
	pthread_mutex_unlock(&cl->lock);
}

int64_t cluster_fresh_since(struct cluster *cl)
{
	return staleness_advance(
	    cl, &cl->visible, apply_visible(cl->opts.apply));
}

int64_t cluster_current_since(struct cluster *cl)
{
	return staleness_advance(
	    cl, &cl->effective, apply_effective(cl->opts.apply));
}

/* --- rounds */

static void read_complete(
    struct cluster_reader *r, const struct cluster_round *round, int err)
{
	struct tally_buf body;

	metrics_add(
	    err ? METRIC_READ_INDEX_FAILED : METRIC_READ_INDEX_SERVED, 1);
	if (!r->req) {
		r->cb(err, err ? 0 : round->index, r->arg);
	} else if (err) {
		cluster_reply_text(r->req, err, "");
	} else {
		struct msg_read m = {round->term, round->index};

		if (round->index > r->visible)
			node_announce_now(r->rounds->cluster->opts.node,
			    r->req->peer_id, round->index);
		tally_buf_init(&body, READ_BODY_MAX);
		msg_read_encode(&m, &body);
		cluster_reply(r->req, &body);
	}
	free(r);
}

static void read_complete_all(
    struct list *readers, const struct cluster_round *round, int err)
{
	for (struct list *i = list_pop(readers); i; i = list_pop(readers))
		read_complete(
		    list_of(i, struct cluster_reader, node), round, err);
}

static void read_call(struct cluster_round *r, struct transport_call *call,
    struct tally_buf *body)
{
	call->body = tally_buf_bytes(body);
	call->timeout_ms = PEER_CALL_MS;
	r->calls++;
	transport_call(r->rounds->transport, call);
	tally_buf_fini(body);
}

static void read_start(struct cluster_rounds *s);

/* Notify all readers. r is freed when its last call completes. */
static void read_end(struct cluster_round *r, int err)
{
	struct cluster_rounds *s = r->rounds;

	tally_assert(s->round == r && !r->is_over);
	r->is_over = true;
	s->round = NULL;
	if (!err)
		read_fresh(s->cluster, r->index, r->since_ms);
	read_complete_all(&r->readers, r, err);
	if (r->calls == 0)
		free(r);
	if (!s->is_stopped && !s->round && !list_empty(&s->readers))
		read_start(s);
}

/* Leader only: end the round once a majority has confirmed or no calls
 * remain. */
static void read_count(struct cluster_round *r)
{
	struct node *node = r->rounds->cluster->opts.node;
	uint64_t term;

	tally_assert(r->yes <= r->voters);
	/* Leadership is checked again, now that the index has been read. */
	if (2 * r->yes > r->voters)
		read_end(r, node_leads(node, &term) && term == r->term
				? 0
				: TALLY_EAGAIN);
	else if (r->calls == 0)
		read_end(r, TALLY_EAGAIN);
}

static void on_term(int err, struct tally_bytes body, void *arg)
{
	struct cluster_term *t = arg;
	struct cluster_round *r = t->round;
	uint64_t term;

	list_del(&t->node);
	free(t);
	tally_assert(r->calls > 0);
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
static unsigned read_outstanding(struct cluster_rounds *s, uint64_t id)
{
	unsigned count = 0;

	list_each(i, &s->terms)
	{
		count += list_of(i, struct cluster_term, node)->id == id;
	}
	return count;
}

static void read_request_term(struct cluster_round *r, uint64_t id)
{
	struct cluster_term *t = tally_new(struct cluster_term);
	struct transport_call call = {
	    .id = id, .type = MSG_TERM, .cb = on_term, .arg = t};
	struct tally_buf body = tally_buf(READ_BODY_MAX);

	*t = (struct cluster_term){.round = r, .id = id};
	list_add_tail(&r->rounds->terms, &t->node);
	msg_term_encode(r->term, &body);
	read_call(r, &call, &body);
}

static uint64_t read_committed(struct cluster *cl)
{
	uint64_t executed = apply_executed(cl->opts.apply);
	const struct node_view v = node_view(cl->opts.node);

	return v.commit_index > executed ? v.commit_index : executed;
}

static void read_lead(struct cluster_round *r)
{
	struct node_member members[MSG_MEMBERS_MAX];
	struct cluster *cl = r->rounds->cluster;
	size_t n = node_members(cl->opts.node, members, MSG_MEMBERS_MAX);

	r->index = read_committed(cl);
	for (size_t i = 0; i < n; i++) {
		if (members[i].role != MSG_ROLE_VOTER)
			continue;
		r->voters++;
		if (members[i].id == cl->opts.id)
			r->yes++;
		/* Calls to a voter that hangs must not pile up. */
		else if (read_outstanding(r->rounds, members[i].id) <
			 CLUSTER_TERMS_MAX)
			read_request_term(r, members[i].id);
	}
	read_count(r);
}

static void on_read_index(int err, struct tally_bytes body, void *arg)
{
	struct cluster_round *r = arg;
	struct msg_read m = {0};

	tally_assert(r->calls > 0);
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

static void read_follow(struct cluster_round *r)
{
	struct cluster *cl = r->rounds->cluster;
	struct msg_read m = {r->term, apply_visible(cl->opts.apply)};
	struct transport_call call = {
	    .type = MSG_READ_INDEX, .cb = on_read_index, .arg = r};
	const struct node_view v = node_view(cl->opts.node);
	struct tally_buf body = tally_buf(READ_BODY_MAX);

	if (!v.leader_id || v.leader_id == cl->opts.id) {
		read_end(r, TALLY_EAGAIN);
		return;
	}
	call.id = v.leader_id;
	msg_read_encode(&m, &body);
	read_call(r, &call, &body);
}

/* Start a round for all waiting readers. */
static void read_start(struct cluster_rounds *s)
{
	struct cluster_round *r = tally_new(struct cluster_round);
	struct cluster *cl = s->cluster;

	/* A reader cannot join a running round, whose index may be older than
	 * a write that the reader has seen. */
	tally_assert(!s->round && !s->is_stopped);
	r->rounds = s;
	r->since_ms = tally_clock_mono_ms();
	list_init(&r->readers);
	list_splice_tail(&r->readers, &s->readers);
	s->round = r;
	s->round_ms = r->since_ms;
	metrics_add(METRIC_READ_INDEX_ROUNDS, 1);
	if (node_leads(cl->opts.node, &r->term)) {
		read_lead(r);
		return;
	}
	r->term = node_term(cl->opts.node);
	read_follow(r);
}

/* --- readers */

static void read_add(void *reader)
{
	struct cluster_reader *r = reader;
	struct cluster_rounds *s = r->rounds;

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

void cluster_read_index(struct cluster *cl,
    void (*cb)(int err, uint64_t index, void *arg), void *arg)
{
	struct cluster_reader *r = tally_new(struct cluster_reader);

	*r = (struct cluster_reader){
	    .cb = cb, .arg = arg, .rounds = &cl->rounds};
	transport_post(cl->opts.transport, read_add, r);
}

void cluster_read_index_direct(struct cluster *cl,
    void (*cb)(int err, uint64_t index, void *arg), void *arg)
{
	struct cluster_reader *r = tally_new(struct cluster_reader);

	*r = (struct cluster_reader){
	    .cb = cb, .arg = arg, .rounds = &cl->direct};
	transport_branch_run(cl->direct.transport, read_add, r);
}

/* Return true if the requester and this node form a majority. */
static bool read_is_enough(struct cluster *cl, uint64_t requester)
{
	struct node_member members[MSG_MEMBERS_MAX];
	size_t n = node_members(cl->opts.node, members, MSG_MEMBERS_MAX);
	unsigned voters = 0, yes = 0;

	for (size_t i = 0; i < n; i++) {
		if (members[i].role != MSG_ROLE_VOTER)
			continue;
		voters++;
		yes +=
		    members[i].id == requester || members[i].id == cl->opts.id;
	}
	return voters <= READ_VOTERS_FEW && 2 * yes > voters;
}

void cluster_on_read_index(struct cluster *cl, struct transport_req *req)
{
	struct cluster_round now = {0};
	struct cluster_reader *r;
	uint64_t term;
	struct msg_read m;
	int err = msg_read_decode(req->body, &m);

	if (!err &&
	    (cl->awaits_standby || !node_leads(cl->opts.node, &now.term)))
		err = TALLY_EAGAIN;
	if (err) {
		cluster_reply_text(req, err, "");
		return;
	}
	r = tally_new(struct cluster_reader);
	*r = (struct cluster_reader){
	    .rounds = &cl->rounds, .req = req, .visible = m.index};
	now.index = read_committed(cl);
	if (m.term == now.term && read_is_enough(cl, req->peer_id) &&
	    node_leads(cl->opts.node, &term) && term == now.term)
		read_complete(r, &now, 0);
	else
		read_add(r);
}

void cluster_on_term(struct cluster *cl, struct transport_req *r)
{
	struct tally_buf body = tally_buf(READ_BODY_MAX);
	uint64_t term;
	int err = msg_term_decode(r->body, &term);

	if (err) {
		cluster_reply_text(r, err, "");
		return;
	}
	msg_term_encode(node_term(cl->opts.node), &body);
	cluster_reply(r, &body);
}

/* --- timeouts and lifecycle */

static void read_time_out(struct cluster_rounds *s, int64_t now_ms)
{
	list_each_safe(i, tmp, &s->readers)
	{
		struct cluster_reader *r =
		    list_of(i, struct cluster_reader, node);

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
	struct cluster_rounds *s = rounds;
	const int64_t now_ms = tally_clock_mono_ms();

	if (s->is_stopped)
		return;
	if (s->round && node_term(s->cluster->opts.node) != s->round->term)
		read_end(s->round, TALLY_EAGAIN);
	read_time_out(s, now_ms);
	if (!s->round && now_ms - s->round_ms >= CLUSTER_STATUS_MS)
		read_start(s);
}

static void read_open(
    struct cluster_rounds *s, struct cluster *cl, struct transport *transport)
{
	s->cluster = cl;
	s->transport = transport;
	list_init(&s->readers);
	list_init(&s->terms);
	if (transport)
		transport_every(transport, CLUSTER_TICK_MS, on_tick, s);
}

void cluster_read_start(struct cluster *cl)
{
	read_open(&cl->rounds, cl, cl->opts.transport);
	read_open(&cl->direct, cl, transport_branch(cl->opts.transport));
}

static void read_stop(struct cluster_rounds *s)
{
	s->is_stopped = true;
	if (s->round)
		read_end(s->round, TALLY_EAGAIN);
	read_complete_all(&s->readers, NULL, TALLY_EAGAIN);
}

void cluster_read_stop(struct cluster *cl)
{
	read_stop(&cl->rounds);
}

void cluster_stop_direct(struct cluster *cl, void (*cb)(void *arg), void *arg)
{
	read_stop(&cl->direct);
	transport_branch_stop(cl->direct.transport, cb, arg);
}
