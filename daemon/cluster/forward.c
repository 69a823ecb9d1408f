// SPDX-License-Identifier: Apache-2.0
/* Forwarding of operations from a follower to the leader.
 *
 * A proposal has one owner at a time:
 *
 *     Raft thread -> [queued_txns] -> message in flight -> completed
 *          ^               |                 |
 *          +------------- held <-------------+
 *
 * Invariants:
 *
 * 1. A proposal is executed at most once. It is held for a retry only if it was
 *    never sent, or if the leader has responded that it did not execute it. If
 *    it was sent without a response, it fails with TALLY_EUNKNOWN.
 * 2. Every proposal completes. Messages time out, and so does the wait in
 *    either list, as a definite failure.
 * 3. The leader does not forward what it receives (proposal.direct), so a
 *    proposal cannot circulate between nodes that disagree on the leader.
 * 4. cl->txns counts the messages in cl->messages that have a transaction. */
#include <config.h>

#include <stdlib.h>

#include "base/clock.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"
#include "daemon/cluster/cluster_priv.h"

enum {
	FORWARD_BODY_MAX = MSG_BODY_MAX - TRANSPORT_SMALL_MAX,
	FORWARD_TXNS_MAX =
	    64, /* in flight; bounds the replies that the leader buffers */
	FORWARD_OP_TYPE = 4,    /* offset of the type in an encoded operation */
	FORWARD_DONE_MAX = 256, /* bytes of a result without its data */
};

/* Proposals passed from the Raft thread to the peer thread. */
struct cluster_handed {
	struct cluster *cluster;
	uint64_t leader_id;
	struct list proposals;
};

enum message_state {
	MESSAGE_SENT,      /* in cl->messages, with its proposals */
	MESSAGE_ABANDONED, /* they have failed, and it awaits its callback */
};

struct cluster_message {
	struct list node; /* cluster.messages */
	struct cluster *cluster;
	struct list proposals;
	uint32_t count;
	uint64_t leader_id;
	int64_t old_ms; /* when another leader appeared; 0 = none */
	bool is_txn;
	enum message_state state;
};

/* The leader's proposals for one received message. */
struct cluster_received {
	struct transport_req *req;
	_Atomic uint32_t left;
	uint32_t count;
	struct proposal proposals[];
};

static struct proposal *forward_proposal(struct list *n)
{
	return list_of(n, struct proposal, node);
}

/* --- completion */

static void forward_fail(struct cluster *cl, struct proposal *pr, int err)
{
	pr->err = err;
	cl->opts.on_failed(pr, cl->opts.proposal_arg);
}

/* Queue an unexecuted proposal for a retry, unless its deadline has passed. */
static void forward_hold(struct cluster *cl, struct proposal *pr)
{
	pr->err = 0;
	if (cl->is_stopped ||
	    tally_clock_mono_ms() - pr->since_ms >= NODE_WAIT_MS)
		forward_fail(cl, pr, TALLY_ENOQUORUM);
	else
		list_add_tail(&cl->held, &pr->node);
}

/* Complete or retry each proposal according to its err. */
static void forward_end(struct cluster_message *m)
{
	struct proposal_batch *b = tally_new(struct proposal_batch);
	const int64_t now_ns = tally_clock_mono_ns();
	struct cluster *cl = m->cluster;

	list_init(&b->proposals);
	list_init(&b->node);
	for (struct list *i = list_pop(&m->proposals); i;
	     i = list_pop(&m->proposals)) {
		struct proposal *pr = forward_proposal(i);

		pr->times.return_ns = now_ns;
		if (pr->err == 0) {
			tally_buf_fini(&pr->op);
			list_add_tail(&b->proposals, i);
			b->count++;
		} else if (pr->err == TALLY_ENOQUORUM ||
			   pr->err == TALLY_EAGAIN) {
			metrics_add(METRIC_FORWARD_AGAIN, 1);
			forward_hold(cl, pr);
		} else {
			if (pr->err == TALLY_EUNKNOWN)
				metrics_add(METRIC_FORWARD_UNKNOWN, 1);
			forward_fail(cl, pr, pr->err);
		}
	}
	metrics_add(METRIC_FORWARD_DONE, b->count);
	if (b->count)
		cl->opts.on_results(b, cl->opts.proposal_arg);
	else
		free(b);
}

static void forward_set_all(struct cluster_message *m, int err)
{
	list_each(i, &m->proposals) forward_proposal(i)->err = err;
}

/* The leader's clock is not comparable with this node's, so its stages are
 * placed in the middle of the round trip. */
static void forward_place_stages(
    struct proposal_times *t, const struct msg_stages *s, int64_t now_ns)
{
	const int64_t total_ns =
	    ((int64_t)s->replicate_us + s->wait_us + s->apply_us) * NS_PER_US;

	t->submit_ns = t->forward_ns + (now_ns - t->forward_ns - total_ns) / 2;
	t->commit_ns = t->submit_ns + (int64_t)s->replicate_us * NS_PER_US;
	t->apply_ns = t->commit_ns + (int64_t)s->wait_us * NS_PER_US;
	t->applied_ns = t->submit_ns + total_ns;
}

/* Decode the results. Outcomes after a decoding error are unknown. */
static void forward_read(struct cluster_message *m, struct tally_bytes body)
{
	const int64_t now_ns = tally_clock_mono_ns();
	struct msg_stages stages;
	struct tally_reader in;
	uint32_t count;
	int bad = msg_list_decode(body, &count, &in);

	if (!bad && count != m->count)
		bad = TALLY_ECORRUPT;
	list_each(i, &m->proposals)
	{
		struct proposal *pr = forward_proposal(i);

		cmd_result_init(&pr->result);
		if (!bad)
			bad = msg_done_decode(&in, &pr->err, &pr->result);
		if (bad)
			pr->err = TALLY_EUNKNOWN;
	}
	list_each(i, &m->proposals)
	{
		if (!bad)
			msg_when_decode(&in, &forward_proposal(i)->result);
	}
	list_each(i, &m->proposals)
	{
		struct proposal *pr = forward_proposal(i);

		if (bad || !msg_stages_decode(&in, &stages))
			continue;
		pr->cost_ns += (int64_t)stages.cost_us * NS_PER_US;
		if (!pr->err)
			forward_place_stages(&pr->times, &stages, now_ns);
	}
	list_each(i, &m->proposals)
	{
		struct proposal *pr = forward_proposal(i);
		const uint8_t limit = rd_u8(&in);

		pr->limit_bytes = limit ? rd_le64(&in) : 0;
		pr->limit =
		    bad || in.bad ? WRITE_LIMIT_NONE : (enum write_limit)limit;
	}
}

/* Return held proposals to the Raft thread, which knows the current leader.
 * Unless refused_by is 0, do so only if that node has been replaced. */
static void forward_release(struct cluster *cl, uint64_t refused_by)
{
	struct list held;

	if (cl->is_stopped || list_empty(&cl->held))
		return;
	if (refused_by && refused_by == node_view(cl->opts.node).leader_id)
		return;
	list_init(&held);
	list_splice_tail(&held, &cl->held);
	for (struct list *i = list_pop(&held); i; i = list_pop(&held)) {
		struct proposal *pr = forward_proposal(i);
		int err = node_propose(cl->opts.node, pr);

		if (err)
			forward_fail(cl, pr, err);
	}
	node_retry_now(cl->opts.node);
}

static void forward_resume(struct cluster *cl);

/* Take m out of flight, which frees its place in the window. */
static void forward_detach(struct cluster_message *m)
{
	tally_assert(m->state == MESSAGE_SENT);
	tally_assert(!m->is_txn || m->cluster->txns > 0);
	list_del(&m->node);
	m->cluster->txns -= m->is_txn;
}

static void on_message(int err, struct tally_bytes body, void *arg)
{
	struct cluster_message *m = arg;

	if (m->state == MESSAGE_SENT) {
		forward_detach(m);
		if (err)
			forward_set_all(m, err);
		else
			forward_read(m, body);
		forward_end(m);
		/* Retrying at the same leader at once would only spin. */
		forward_release(m->cluster, m->leader_id);
		if (m->is_txn)
			forward_resume(m->cluster);
	}
	tally_assert(list_empty(&m->proposals));
	free(m);
}

/* A deposed leader may be partitioned and never respond. Fail its messages
 * early so that clients can retry at the new leader. */
static void forward_give_up(struct cluster *cl, int64_t now_ms)
{
	struct node_view v;

	if (list_empty(&cl->messages))
		return;
	v = node_view(cl->opts.node);
	list_each_safe(i, tmp, &cl->messages)
	{
		struct cluster_message *m =
		    list_of(i, struct cluster_message, node);

		if (!v.leader_id || v.leader_id == m->leader_id)
			continue;
		/* After an orderly transfer, the old leader still responds. */
		if (!m->old_ms)
			m->old_ms = now_ms;
		if (now_ms - m->old_ms < CLUSTER_OLD_LEADER_MS)
			continue;
		forward_detach(m);
		m->state = MESSAGE_ABANDONED;
		forward_set_all(m, TALLY_EUNKNOWN);
		forward_end(m);
	}
}

/* --- sending */

/* A transaction's result can be megabytes, so it gets its own message. */
static bool forward_is_txn(const struct proposal *pr)
{
	return pr->op.len > FORWARD_OP_TYPE &&
	       pr->op.p[FORWARD_OP_TYPE] == CMD_TXN;
}

static bool forward_fits(const struct cluster_message *m,
    const struct tally_buf *body, const struct proposal *pr)
{
	if (m->count == 0)
		return true;
	return m->count < MSG_OPS_MAX &&
	       body->len + pr->op.len <= MSG_OPS_BYTES && !forward_is_txn(pr) &&
	       !forward_is_txn(forward_proposal(m->proposals.prev));
}

/* Send one message with proposals from the front of list. */
static void forward_send(
    struct cluster *cl, uint64_t leader_id, struct list *list)
{
	struct cluster_message *m = tally_new(struct cluster_message);
	struct cluster_request request = {.id = leader_id,
	    .type = MSG_FORWARD,
	    .timeout_ms = CLUSTER_FORWARD_MS,
	    .cb = on_message,
	    .arg = m};
	const struct proposal_times times = {
	    .leader_id = leader_id, .forward_ns = tally_clock_mono_ns()};
	struct tally_buf body = tally_buf(FORWARD_BODY_MAX);

	m->cluster = cl;
	m->leader_id = leader_id;
	list_init(&m->proposals);
	msg_list_begin(&body);
	while (!list_empty(list)) {
		struct proposal *pr = forward_proposal(list->next);
		struct msg_op op = {
		    pr->grows, tally_buf_bytes(&pr->op), pr->is_awaited};

		if (!forward_fits(m, &body, pr))
			break;
		list_del(&pr->node);
		list_add_tail(&m->proposals, &pr->node);
		m->count++;
		pr->times = times;
		msg_op_encode(&op, &body);
	}
	tally_assert(m->count > 0 && m->count <= MSG_OPS_MAX);
	msg_list_end(&body, 0, m->count);
	metrics_add(METRIC_FORWARD_MESSAGES, 1);
	if (body.err) {
		tally_buf_fini(&body);
		forward_set_all(m, TALLY_ENOMEM);
		forward_end(m);
		free(m);
		return;
	}
	list_add_tail(&cl->messages, &m->node);
	/* Large replies must not delay status and ReadIndex traffic. */
	m->is_txn = forward_is_txn(forward_proposal(m->proposals.next));
	request.is_bulk = m->is_txn;
	cl->txns += m->is_txn;
	tally_assert(cl->txns <= FORWARD_TXNS_MAX);
	cluster_call(cl, &request, &body);
}

/* Send queued transactions while the window allows. Those that cannot be sent
 * go to the retry list, which fails them as not executed when they expire. */
static void forward_resume(struct cluster *cl)
{
	while (!list_empty(&cl->queued_txns)) {
		struct proposal *pr = forward_proposal(cl->queued_txns.next);
		uint64_t leader_id = cl->is_stopped ? 0 : cl->txn_leader_id;

		if (!leader_id ||
		    tally_clock_mono_ms() - pr->since_ms >= NODE_WAIT_MS) {
			list_del(&pr->node);
			forward_hold(cl, pr);
		} else if (cl->txns < FORWARD_TXNS_MAX) {
			forward_send(cl, leader_id, &cl->queued_txns);
		} else {
			return;
		}
	}
}

static void on_handed(void *arg)
{
	struct cluster_handed *h = arg;
	struct cluster *cl = h->cluster;

	while (!cl->is_stopped && !list_empty(&h->proposals)) {
		struct proposal *pr = forward_proposal(h->proposals.next);

		if (forward_is_txn(pr)) {
			list_del(&pr->node);
			list_add_tail(&cl->queued_txns, &pr->node);
		} else {
			forward_send(cl, h->leader_id, &h->proposals);
		}
	}
	cl->txn_leader_id = h->leader_id;
	forward_resume(cl);
	for (struct list *i = list_pop(&h->proposals); i;
	     i = list_pop(&h->proposals))
		forward_hold(cl, forward_proposal(i));
	free(h);
}

/* Fail proposals that arrive after cluster_stop. */
static void forward_refuse(struct cluster_handed *h)
{
	for (struct list *i = list_pop(&h->proposals); i;
	     i = list_pop(&h->proposals))
		forward_fail(h->cluster, forward_proposal(i), TALLY_ENOQUORUM);
	free(h);
}

void cluster_forward(
    struct cluster *cl, uint64_t leader_id, struct list *proposals)
{
	struct cluster_handed *h = tally_new(struct cluster_handed);

	h->cluster = cl;
	h->leader_id = leader_id;
	list_init(&h->proposals);
	list_splice_tail(&h->proposals, proposals);
	if (!cluster_post(cl, on_handed, h))
		forward_refuse(h);
}

void cluster_forward_tick(struct cluster *cl, int64_t now_ms)
{
	forward_give_up(cl, now_ms);
	forward_resume(cl);
	forward_release(cl, 0);
}

void cluster_forward_stop(struct cluster *cl)
{
	forward_resume(cl);
	for (struct list *i = list_pop(&cl->held); i; i = list_pop(&cl->held))
		forward_fail(cl, forward_proposal(i), TALLY_ENOQUORUM);
}

/* --- at the leader */

static uint32_t elapsed_us(int64_t start_ns, int64_t end_ns)
{
	return end_ns ? (uint32_t)((end_ns - start_ns) / NS_PER_US) : 0;
}

static void received_reply(struct cluster_received *t)
{
	struct tally_buf body = tally_buf(FORWARD_BODY_MAX);

	msg_list_begin(&body);
	for (uint32_t i = 0; i < t->count; i++) {
		struct proposal *pr = &t->proposals[i];
		size_t len = FORWARD_DONE_MAX + pr->result.data.len;

		/* Executed, but the result does not fit. */
		if (!pr->err && body.len + len > FORWARD_BODY_MAX)
			msg_done_encode(TALLY_EUNKNOWN, NULL, &body);
		else
			msg_done_encode(pr->err, &pr->result, &body);
	}
	for (uint32_t i = 0; i < t->count; i++) {
		struct proposal *pr = &t->proposals[i];

		msg_when_encode(&pr->result, &body);
		cmd_result_fini(&pr->result);
		tally_buf_fini(&pr->op);
	}
	for (uint32_t i = 0; i < t->count; i++) {
		const struct proposal *pr = &t->proposals[i];
		const struct proposal_times *at = &pr->times;
		const struct msg_stages stages = {
		    .replicate_us = elapsed_us(at->submit_ns, at->commit_ns),
		    .wait_us = elapsed_us(at->commit_ns, at->apply_ns),
		    .apply_us = elapsed_us(at->apply_ns, at->applied_ns),
		    .cost_us = elapsed_us(0, pr->cost_ns)};

		msg_stages_encode(&stages, &body);
	}
	for (uint32_t i = 0; i < t->count; i++) {
		const struct proposal *pr = &t->proposals[i];

		tally_buf_u8(&body, (uint8_t)pr->limit);
		if (pr->limit)
			tally_buf_le64(&body, pr->limit_bytes);
	}
	msg_list_end(&body, 0, t->count);
	if (body.err)
		cluster_reply_text(t->req, TALLY_EUNKNOWN, "out of memory");
	else
		transport_reply(t->req, 0, tally_buf_bytes(&body));
	tally_buf_fini(&body);
	free(t);
}

static void received_end(struct cluster_received *t)
{
	const uint32_t left = atomic_fetch_sub(&t->left, 1);

	tally_assert(left > 0);
	if (left == 1)
		received_reply(t);
}

/* Runs on the apply, Raft or peer thread. */
static void on_received(struct proposal *pr)
{
	received_end(pr->arg);
}

/* Validate every operation before proposing any. */
static int received_read(struct transport_req *r, struct cluster_received **out)
{
	struct cluster_received *t;
	struct tally_reader in;
	struct msg_op op;
	uint32_t count;
	int err = msg_list_decode(r->body, &count, &in);

	if (err)
		return err;
	t = tally_try_alloc(sizeof(*t) + count * sizeof(t->proposals[0]));
	if (!t)
		return TALLY_ENOMEM;
	t->req = r;
	t->count = 0;
	/* One more, so that the reply waits until all have been proposed. */
	atomic_init(&t->left, count + 1);
	while (!err && t->count < count) {
		struct proposal *pr = &t->proposals[t->count];

		err = msg_op_decode(&in, &op);
		if (err)
			break;
		*pr = (struct proposal){.grows = op.grows,
		    .direct = true,
		    .is_awaited = op.is_awaited,
		    .from_id = r->peer_id,
		    .on_done = on_received,
		    .arg = t};
		tally_buf_init(&pr->op, CMD_ENTRY_MAX);
		tally_buf_put(&pr->op, op.op.p, op.op.len);
		err = pr->op.err;
		t->count++;
	}
	if (!err && in.left)
		err = TALLY_ECORRUPT;
	if (!err) {
		*out = t;
		return 0;
	}
	for (uint32_t i = 0; i < t->count; i++)
		tally_buf_fini(&t->proposals[i].op);
	free(t);
	return err;
}

void cluster_on_forward(struct cluster *cl, struct transport_req *r)
{
	struct cluster_received *t;
	int err = TALLY_ENOQUORUM;

	/* Followers forward as soon as they know a new leader. Until its
	 * barrier is visible, their operations wait in its queue like
	 * its own. */
	if (node_view(cl->opts.node).is_leader && !cl->awaits_standby &&
	    !cluster_is_diverged(&cl->state) &&
	    cl->state.origin != CLUSTER_FORMING &&
	    cl->state.origin != CLUSTER_SUPERSEDED)
		err = received_read(r, &t);
	if (err) {
		cluster_reply_text(r, err, "");
		return;
	}
	metrics_add(METRIC_FORWARD_TAKEN, t->count);
	for (uint32_t i = 0; i < t->count; i++) {
		struct proposal *pr = &t->proposals[i];
		int refused = node_propose(cl->opts.node, pr);

		if (!refused)
			continue; /* pr may already have completed */
		pr->err = refused;
		received_end(t);
	}
	received_end(t); /* drop the initial reference */
}
