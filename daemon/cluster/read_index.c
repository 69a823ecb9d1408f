// SPDX-License-Identifier: Apache-2.0
/*
 * ReadIndex: an index such that a state that has executed it holds everything
 * that anybody was told, written or read, before the question came.
 *
 * Why it is one. Let a round begin at time t at the node L that leads in term
 * T and has executed its barrier of T, and let c be L's commit index, or what
 * L has executed if that is more, taken after t. Say that a majority of the
 * voters, each at a time after t, was still in term T, and that L led in T
 * before c was taken and after.
 * 1. No leader of a later term was elected before t: each majority that elected
 *    one has a node in common with ours, whose term was later from then on
 *    (node_term rises before a vote is given, and never falls). Configurations
 *    change by one member at a time, so this holds between neighbours as well.
 * 2. So what was committed before t was committed by L itself, or by a leader
 *    of an earlier term. The former is in c. The latter is in the log before
 *    L's barrier (Raft's leader completeness), and that is in c.
 * 3. What a follower can have shown to a reader before t it had learned to be
 *    committed from L or from an earlier leader; so it is in c, too. What L has
 *    executed alone would not do: F of a follower may be ahead of F of L.
 *
 * A follower that asks has read its own term after the reads came. If that is
 * T, it is one of the majority; with L itself this may be enough (three voters
 * or less), and then L need not ask anybody. With more voters L asks all of
 * them in a round, which serves who else has come meanwhile: those need
 * confirmations that are younger than they are.
 */
#include <config.h>

#include <stdlib.h>

#include "base/clock.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"
#include "daemon/cluster/peer_priv.h"

enum { READ_BODY_MAX = 64, READ_VOTERS_FEW = 3 };

/* A MSG_TERM that is unanswered. */
struct peer_term {
	struct peer_round *round;
	uint64_t id;
};

/* --- how new is the state here? */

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

static void read_tell(
    struct peer_reader *r, const struct peer_round *round, int err)
{
	struct tally_buf body;

	metrics_add(
	    err ? METRIC_READ_INDEX_FAILED : METRIC_READ_INDEX_SERVED, 1);
	if (!r->req) {
		r->cb(err, err ? 0 : round->index, r->arg);
	} else if (err) {
		peer_answer_text(r->req, err, "");
	} else {
		struct msg_read m = {round->term, round->index};

		if (round->index > r->visible)
			node_hurry(r->peer->opts.node);
		tally_buf_init(&body, READ_BODY_MAX);
		msg_read_encode(&m, &body);
		peer_answer(r->req, &body);
	}
	free(r);
}

static void read_tell_all(
    struct list *readers, const struct peer_round *round, int err)
{
	for (struct list *i = list_pop(readers); i; i = list_pop(readers))
		read_tell(list_of(i, struct peer_reader, node), round, err);
}

static void read_start(struct peer *p);

/* Tell all; r is freed with its last call. */
static void read_end(struct peer_round *r, int err)
{
	struct peer *p = r->peer;

	r->is_over = true;
	p->round = NULL;
	if (!err)
		read_fresh(p, r->index, r->since_ms);
	read_tell_all(&r->readers, r, err);
	if (r->calls == 0)
		free(r);
	if (!p->is_stopped && !list_empty(&p->readers))
		read_start(p);
}

/* As the leader: is there a majority, or no hope for one? */
static void read_count(struct peer_round *r)
{
	uint64_t term;

	if (2 * r->yes > r->voters)
		read_end(
		    r, node_leads(r->peer->opts.node, &term) && term == r->term
			   ? 0
			   : TALLY_EAGAIN);
	else if (r->calls == 0)
		read_end(r, TALLY_EAGAIN);
}

static void on_term(int err, struct tally_bytes body, void *arg)
{
	struct peer_term *t = arg;
	struct peer_round *r = t->round;
	struct peer_entry *e = peer_find(r->peer, t->id);
	uint64_t term;

	free(t);
	if (e)
		e->terms--;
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

static void read_ask_term(struct peer_round *r, struct peer_entry *e)
{
	struct peer_term *t = tally_new(struct peer_term);
	struct peer_ask ask = {.id = e->id,
	    .type = MSG_TERM,
	    .timeout_ms = PEER_CALL_MS,
	    .cb = on_term,
	    .arg = t};
	struct tally_buf body;

	*t = (struct peer_term){r, e->id};
	e->terms++;
	r->calls++;
	tally_buf_init(&body, READ_BODY_MAX);
	msg_term_encode(r->term, &body);
	peer_call(r->peer, &ask, &body);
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
	struct peer *p = r->peer;
	size_t n = node_members(p->opts.node, members, MSG_MEMBERS_MAX);

	r->index = read_committed(p);
	for (size_t i = 0; i < n; i++) {
		struct peer_entry *e;

		if (members[i].role != MSG_ROLE_VOTER)
			continue;
		r->voters++;
		if (members[i].id == p->opts.id) {
			r->yes++;
			continue;
		}
		e = peer_get(p, members[i].id);
		if (e && e->terms < PEER_TERMS_MAX)
			read_ask_term(r, e);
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
	struct peer *p = r->peer;
	struct msg_read m = {r->term, apply_visible(p->opts.apply)};
	struct peer_ask ask = {.type = MSG_READ_INDEX,
	    .timeout_ms = PEER_CALL_MS,
	    .cb = on_read_index,
	    .arg = r};
	struct node_view v;
	struct tally_buf body;

	node_view(p->opts.node, &v);
	if (!v.leader_id || v.leader_id == p->opts.id) {
		read_end(r, TALLY_EAGAIN);
		return;
	}
	ask.id = v.leader_id;
	r->calls = 1;
	tally_buf_init(&body, READ_BODY_MAX);
	msg_read_encode(&m, &body);
	peer_call(p, &ask, &body);
}

/* For all readers that are here now. */
static void read_start(struct peer *p)
{
	struct peer_round *r = tally_new(struct peer_round);

	r->peer = p;
	r->since_ms = tally_clock_mono_ms();
	list_init(&r->readers);
	list_splice_tail(&r->readers, &p->readers);
	p->round = r;
	p->round_ms = r->since_ms;
	metrics_add(METRIC_READ_INDEX_ROUNDS, 1);
	if (node_leads(p->opts.node, &r->term)) {
		read_lead(r);
		return;
	}
	r->term = node_term(p->opts.node);
	read_follow(r);
}

/* --- who asks */

static void read_add(struct peer *p, struct peer_reader *r)
{
	if (p->is_stopped) {
		read_tell(r, NULL, TALLY_EAGAIN);
		return;
	}
	r->since_ms = tally_clock_mono_ms();
	list_add_tail(&p->readers, &r->node);
	if (!p->round)
		read_start(p);
}

static void on_reader(void *arg)
{
	struct peer_reader *r = arg;

	read_add(r->peer, r);
}

void peer_read_index(
    struct peer *p, void (*cb)(int err, uint64_t index, void *arg), void *arg)
{
	struct peer_reader *r = tally_new(struct peer_reader);

	*r = (struct peer_reader){.cb = cb, .arg = arg, .peer = p};
	transport_post(p->opts.link, on_reader, r);
}

/* Are the one who asks and this node alone a majority? */
static bool read_is_enough(struct peer *p, uint64_t asks)
{
	struct node_member members[MSG_MEMBERS_MAX];
	size_t n = node_members(p->opts.node, members, MSG_MEMBERS_MAX);
	unsigned voters = 0, yes = 0;

	for (size_t i = 0; i < n; i++) {
		if (members[i].role != MSG_ROLE_VOTER)
			continue;
		voters++;
		yes += members[i].id == asks || members[i].id == p->opts.id;
	}
	return voters <= READ_VOTERS_FEW && 2 * yes > voters;
}

void peer_on_read_index(struct peer *p, struct transport_req *req)
{
	struct peer_round now = {.peer = p};
	struct peer_reader *r;
	uint64_t term;
	struct msg_read m;
	int err = msg_read_decode(req->body, &m);

	if (!err && !node_leads(p->opts.node, &now.term))
		err = TALLY_EAGAIN;
	if (err) {
		peer_answer_text(req, err, "");
		return;
	}
	r = tally_new(struct peer_reader);
	*r = (struct peer_reader){.peer = p, .req = req, .visible = m.index};
	now.index = read_committed(p);
	if (m.term == now.term && read_is_enough(p, req->peer_id) &&
	    node_leads(p->opts.node, &term) && term == now.term)
		read_tell(r, &now, 0);
	else
		read_add(p, r);
}

void peer_on_term(struct peer *p, struct transport_req *r)
{
	struct tally_buf body;
	uint64_t term;
	int err = msg_term_decode(r->body, &term);

	if (err) {
		peer_answer_text(r, err, "");
		return;
	}
	tally_buf_init(&body, READ_BODY_MAX);
	msg_term_encode(node_term(p->opts.node), &body);
	peer_answer(r, &body);
}

/* --- time */

static void read_time_out(struct peer *p, int64_t now_ms)
{
	list_each_safe(i, tmp, &p->readers)
	{
		struct peer_reader *r = list_of(i, struct peer_reader, node);

		if (now_ms - r->since_ms < PEER_CALL_MS)
			break;
		list_del(i);
		read_tell(r, NULL, TALLY_EAGAIN);
	}
}

/* A round whose term is over has no hope. One a quarter of a second tells how
 * new the state is, if nobody asks. */
void peer_read_tick(struct peer *p, int64_t now_ms)
{
	if (p->round && node_term(p->opts.node) != p->round->term)
		read_end(p->round, TALLY_EAGAIN);
	read_time_out(p, now_ms);
	if (!p->round && now_ms - p->round_ms >= PEER_STATUS_MS)
		read_start(p);
}

void peer_read_stop(struct peer *p)
{
	if (p->round)
		read_end(p->round, TALLY_EAGAIN);
	read_tell_all(&p->readers, NULL, TALLY_EAGAIN);
}
