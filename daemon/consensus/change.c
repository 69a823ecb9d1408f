// SPDX-License-Identifier: Apache-2.0
/* Membership changes and leadership transfers, one at a time.
 *
 * A configuration takes effect when it is appended, before it is committed
 * (Ongaro's dissertation, section 4.1). If its voters have no quorum, it can be
 * neither committed nor undone. A change is therefore checked first:
 *
 *   CHECKING <-> AWAITS_QUORUM   until a majority of its voters is responsive
 *   CHECKING <-> AWAITS_PROOF    until they acknowledge a new barrier; only
 *                                if a node is to lose its vote
 *   CHECKING  -> SUBMITTED or TRANSFERRING
 *
 * and it ends with the result of libraft, or with a refusal.
 *
 * A waiting change repeats all checks after every step, because the leadership
 * and the members may have changed. It fails after two election timeouts.
 *
 * Invariants:
 *
 * - At most one change is outside CHECKING, and n->op points to it.
 * - Its callback runs exactly once, and then it is freed. libraft has no
 *   pointer to it by then.
 * - A failure before SUBMITTED has changed nothing.
 * - A leader never gives up its own vote. It transfers the leadership, and the
 *   client repeats the change there. */
#include <config.h>

#include "daemon/consensus/node_priv.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"

/* Return the libraft role of id, or -1 if it is not a member. */
static int node_role_of(const struct node *n, uint64_t id)
{
	const struct raft_configuration *c = &n->raft.configuration;

	for (unsigned i = 0; i < c->n; i++)
		if (c->servers[i].id == id)
			return c->servers[i].role;
	return -1;
}

static void node_op_set_state(struct node_op *op, enum node_op_state to)
{
	static const unsigned allowed[] = {
	    [OP_CHECKING] = 1U << OP_AWAITS_QUORUM | 1U << OP_AWAITS_PROOF |
			    1U << OP_SUBMITTED | 1U << OP_TRANSFERRING |
			    1U << OP_ENDED,
	    [OP_AWAITS_QUORUM] = 1U << OP_CHECKING,
	    [OP_AWAITS_PROOF] = 1U << OP_CHECKING | 1U << OP_ENDED,
	    [OP_SUBMITTED] = 1U << OP_ENDED,
	    [OP_TRANSFERRING] = 1U << OP_ENDED,
	    [OP_ENDED] = 0,
	};
	struct node *n = op->n;

	tally_assert(allowed[op->state] & 1U << to);
	tally_assert((n->op == op) == (op->state != OP_CHECKING));
	if (n->op == op) {
		n->op = NULL;
	} else if (to != OP_ENDED) {
		tally_assert(!n->op);
		n->op = op;
	}
	op->state = to;
}

/* --- completion */

static void node_op_end(struct node_op *op, int err, const char *text)
{
	struct node *n = op->n;

	tally_assert(n->raft.legacy.change != &op->change);
	node_op_set_state(op, OP_ENDED);
	/* The caller may list the members as soon as it has the result. */
	node_publish_members(n);
	if (!err)
		tally_log_event(TALLY_LOG_INFO, "membership_changed",
		    "membership", F_STR("what", text), F_END);
	op->c.cb(err, text, op->c.arg);
	free(op);
}

static void node_op_endf(struct node_op *op, int err, const char *fmt, ...)
    TALLY_PRINTF(3, 4);
static void node_op_endf(struct node_op *op, int err, const char *fmt, ...)
{
	char text[MSG_TEXT_MAX + 1];
	va_list ap;

	va_start(ap, fmt);
	(void)vsnprintf(text, sizeof(text), fmt, ap);
	va_end(ap);
	node_op_end(op, err, text);
}

static void node_op_lost(struct node_op *op)
{
	node_op_end(op, TALLY_EUNKNOWN,
	    "leadership was lost and the change may or may not be committed; "
	    "check `tally cluster members`");
}

static void on_changed(struct raft_change *req, int status)
{
	struct node_op *op = req->data;

	tally_assert(op->state == OP_SUBMITTED);
	if (status == 0)
		node_op_end(op, 0, op->done);
	else if (status == RAFT_NOCONNECTION)
		node_op_endf(op, TALLY_EAGAIN,
		    "node %" PRIu64
		    " does not keep up with the log and was not promoted; try again when it has caught up",
		    op->c.m.id);
	else
		node_op_lost(op);
}

void node_check_op(struct node *n)
{
	if (!n->op || n->op->state != OP_SUBMITTED ||
	    !workarounds_is_dropped(&n->raft, &n->op->change))
		return;
	workarounds_forget_change(&n->raft, &n->op->change);
	node_op_end(n->op, TALLY_EFULL,
	    "a majority has no disk space for the log; nothing changed");
}

/* Handle the return code of raft_add, raft_assign, raft_remove or
 * raft_transfer. */
static void node_op_begun(struct node_op *op, int rc)
{
	struct node *n = op->n;

	if (rc == 0) {
		node_op_set_state(op, op->c.m.verb == MSG_TRANSFER
					  ? OP_TRANSFERRING
					  : OP_SUBMITTED);
		return;
	}
	workarounds_forget_change(&n->raft, &op->change);
	switch (rc) {
	case RAFT_NOTLEADER:
		node_op_end(op, TALLY_ENOQUORUM, "this node is not the leader");
		return;
	case RAFT_CANTCHANGE:
		node_op_end(op, TALLY_EBUSY,
		    "another membership change is in progress; try again");
		return;
	case RAFT_NOSPACE:
		if (atomic_load(&n->disk_full))
			node_op_end(op, TALLY_EFULL,
			    "a majority has no disk space for the log");
		else
			node_op_end(op, TALLY_EBUSY,
			    "the log is allocating space; try again");
		return;
	default:
		node_op_endf(
		    op, adapter_err(rc), "membership: %s", raft_strerror(rc));
	}
}

/* --- leadership */

/* Return the reachable voter with the longest log, or 0. */
static uint64_t node_best_follower(struct node *n)
{
	const struct raft_configuration *c = &n->raft.configuration;
	uint64_t best = 0, best_match = 0;
	raft_index match;

	for (unsigned i = 0; i < c->n; i++) {
		uint64_t id = c->servers[i].id;

		if (id == n->opts.id || c->servers[i].role != RAFT_VOTER ||
		    !node_is_reachable(n, id) ||
		    raft_match_index(&n->raft, id, &match))
			continue;
		if (!best || match > best_match) {
			best = id;
			best_match = match;
		}
	}
	return best;
}

static void node_leave_end(struct node *n)
{
	void (*cb)(void *arg) = n->on_left;

	n->on_left = NULL;
	(void)uv_timer_stop(&n->leave_timer);
	if (cb)
		cb(n->left_arg);
}

static void on_transferred(struct raft_transfer *req)
{
	struct node *n = req->data;
	struct node_op *op = n->op;
	const uint64_t target = n->transfer_id;
	const char *address;
	raft_id leader;

	tally_assert(target);
	n->transfer_id = 0;
	raft_leader(&n->raft, &leader, &address);
	if (leader != n->opts.id)
		node_leave_end(n);
	/* A shutdown or a removal has no change that waits for this. */
	if (!op || op->state != OP_TRANSFERRING)
		return;
	if (leader == target)
		node_op_endf(op, 0, "node %" PRIu64 " leads", target);
	else if (leader == n->opts.id)
		node_op_endf(op, TALLY_EAGAIN,
		    "node %" PRIu64
		    " did not take over in time, this node still leads: try again",
		    target);
	else
		node_op_endf(op, TALLY_EAGAIN,
		    "node %" PRIu64 " did not take over, node %" PRIu64
		    " leads now",
		    target, (uint64_t)leader);
}

static int node_hand_over(struct node *n, uint64_t id)
{
	int rc;

	tally_assert(id && id != n->opts.id);
	if (n->transfer_id)
		return RAFT_CANTCHANGE;
	n->transfer.data = n;
	rc = raft_transfer(&n->raft, &n->transfer, id, on_transferred);
	if (rc)
		return rc;
	n->transfer_id = id;
	return 0;
}

static void node_transfer(struct node *n, struct node_op *op)
{
	uint64_t id = op->c.m.id ? op->c.m.id : node_best_follower(n);
	int role = node_role_of(n, id);

	if (id == n->opts.id)
		node_op_endf(
		    op, 0, "node %" PRIu64 " is already the leader", id);
	else if (!id)
		node_op_end(op, TALLY_EMEMBER,
		    "there is no other voter that can be reached");
	else if (role < 0)
		node_op_endf(op, TALLY_ENOTFOUND,
		    "there is no member with id %" PRIu64, id);
	else if (role != RAFT_VOTER)
		node_op_endf(op, TALLY_EMEMBER,
		    "node %" PRIu64
		    " is a %s: only a voter can lead, promote it first",
		    id, msg_role_name((enum msg_role)role));
	else if (!node_is_reachable(n, id))
		node_op_endf(op, TALLY_EMEMBER,
		    "node %" PRIu64
		    " cannot be reached and cannot become leader",
		    id);
	else
		node_op_begun(op, node_hand_over(n, id));
}

/* --- membership */

struct node_quorum {
	unsigned voters;
	unsigned here;
};

/* Use a strict liveness test: a false positive can cost the quorum, while a
 * false negative only costs a retry. */
static bool node_is_responsive(struct node *n, uint64_t id)
{
	int64_t last = adapter_last_recv_ms(&n->adapter, id);

	return last && tally_clock_mono_ms() - last <=
			   (int64_t)n->opts.election_timeout_ms / 2;
}

/* Return true if id has the committed configuration. A node unaware of its
 * promotion does not campaign, and cannot learn of it without a leader. */
static bool node_has_configuration(struct node *n, uint64_t id)
{
	raft_index match;

	return raft_match_index(&n->raft, id, &match) == 0 &&
	       match >= n->raft.configuration_committed_index;
}

/* Return true if id has acknowledged the barrier appended for op. */
static bool node_has_proof(
    struct node *n, const struct node_op *op, uint64_t id)
{
	raft_index match;

	return raft_match_index(&n->raft, id, &match) == 0 &&
	       match >= op->proof_index;
}

/* Count voters as they would be after op; votes is the target's new status. */
static struct node_quorum node_quorum_with(
    struct node *n, const struct node_op *op, bool votes)
{
	uint64_t id = op->c.m.id;
	const struct raft_configuration *c = &n->raft.configuration;
	struct node_quorum q = {0};

	for (unsigned i = 0; i < c->n; i++) {
		const struct raft_server *s = &c->servers[i];

		if (s->id == id ? !votes : s->role != RAFT_VOTER)
			continue;
		q.voters++;
		if (s->id == n->opts.id)
			q.here++;
		else if (op->proof_index) /* stronger than any recent contact */
			q.here += node_has_proof(n, op, s->id);
		else if (node_is_responsive(n, s->id))
			q.here +=
			    s->id == id || node_has_configuration(n, s->id);
	}
	return q;
}

/* Return true if a quorum remains reachable after op. Otherwise defer op (a new
 * leader has no liveness data yet) or, past its deadline, fail it. */
static bool node_keeps_quorum(struct node *n, struct node_op *op, bool votes)
{
	struct node_quorum q = node_quorum_with(n, op, votes);
	unsigned need = q.voters / 2 + 1;

	if (!q.voters) {
		node_op_endf(op, TALLY_EMEMBER,
		    "node %" PRIu64
		    " is the last voter: promote another one first",
		    op->c.m.id);
		return false;
	}
	if (q.here >= need || op->c.m.force)
		return true;
	if (tally_clock_mono_ms() < op->until_ms) {
		node_op_set_state(
		    op, op->proof_index ? OP_AWAITS_PROOF : OP_AWAITS_QUORUM);
		return false;
	}
	node_op_endf(op, TALLY_EMEMBER,
	    "the cluster would lose its quorum: "
	    "of %u voters, %u are needed and only %u can be reached; "
	    "restart or remove the unreachable ones first",
	    q.voters, need, q.here);
	return false;
}

/* Validate HOST:PORT, which is copied unescaped into messages and files. */
static bool node_is_address(const char *s)
{
	const char *colon = strrchr(s, ':');

	if (!colon || colon == s || !colon[1])
		return false;
	for (; *s; s++)
		if (*s <= ' ' || *s > '~' || *s == '"' || *s == '\\')
			return false;
	return true;
}

static void node_add(struct node *n, struct node_op *op)
{
	const struct msg_member *m = &op->c.m;
	int role = node_role_of(n, m->id);
	char address[NODE_ADDRESS_LEN];

	if (!m->id || !node_is_address(m->address)) {
		node_op_end(op, TALLY_EINVAL,
		    "a member needs an id and an address (HOST:PORT)");
		return;
	}
	if (role == RAFT_SPARE) {
		node_op_endf(
		    op, 0, "node %" PRIu64 " is already a spare", m->id);
		return;
	}
	if (role >= 0) {
		node_op_endf(op, TALLY_EMEMBER,
		    "node %" PRIu64
		    " is already a %s; a node that lost its data must join under a new id",
		    m->id, msg_role_name((enum msg_role)role));
		return;
	}
	if (n->raft.configuration.n >= MSG_MEMBERS_MAX) {
		node_op_endf(op, TALLY_EMEMBER,
		    "a cluster has at most %d members: remove one first",
		    MSG_MEMBERS_MAX);
		return;
	}
	node_put_address(m, address);
	(void)snprintf(op->done, sizeof(op->done),
	    "node %" PRIu64 " added as spare", m->id);
	node_op_begun(
	    op, raft_add(&n->raft, &op->change, m->id, address, on_changed));
}

/* A leader does not remove or demote itself: it transfers leadership and the
 * client retries. Returns true if op was ended or deferred. */
static bool node_is_leaving(struct node *n, struct node_op *op)
{
	uint64_t next_leader = node_best_follower(n);

	if (op->c.m.id != n->opts.id)
		return false;
	if (!node_keeps_quorum(
		n, op, false)) /* the next leader would refuse too */
		return true;
	if (next_leader && node_hand_over(n, next_leader) == 0)
		node_op_endf(op, TALLY_EBUSY,
		    "node %" PRIu64
		    " is the leader and is transferring leadership to node %" PRIu64
		    "; try again",
		    op->c.m.id, next_leader);
	else
		node_op_endf(op, TALLY_EMEMBER,
		    "node %" PRIu64
		    " is the leader, and no other voter can be reached to take over",
		    op->c.m.id);
	return true;
}

static void on_proof(struct raft_barrier *req, int status)
{
	(void)status; /* match indexes are checked instead */
	free(req);
}

/* A voter seen a moment ago may have died since, leaving a change that can be
 * neither committed nor undone. Before removing a voter, append a new barrier
 * and require a majority of the remaining voters to acknowledge it. */
static void node_prove(struct node *n, struct node_op *op)
{
	struct raft_barrier *b = tally_new(struct raft_barrier);
	int rc = raft_barrier(&n->raft, b, on_proof);

	if (rc) {
		free(b);
		node_op_begun(op, rc);
		return;
	}
	op->proof_index = b->index;
	op->proof_term = raft_current_term(&n->raft);
	node_op_set_state(op, OP_AWAITS_PROOF);
}

/* Return true if op's target may lose its vote now. Otherwise op has been ended
 * or deferred. */
static bool node_may_drop_voter(struct node *n, struct node_op *op)
{
	if (node_is_leaving(n, op) || !node_keeps_quorum(n, op, false))
		return false;
	if (op->proof_index || op->c.m.force)
		return true;
	node_prove(n, op);
	return false;
}

/* libraft promotes a standby once it is near the end of the log (Ongaro 2014,
 * section 4.2.1), which never happens if clients write faster than it catches
 * up. Admit one new entry for every two that it receives. Delays are bounded,
 * and stop if the standby is silent or makes no progress. */
bool node_is_throttled(struct node *n)
{
	int64_t now = tally_clock_mono_ms();
	struct node_op *op = n->op;
	uint64_t lag, got;
	raft_index match;

	if (!op || !n->raft.leader_state.promotee_id ||
	    !node_is_reachable(n, op->c.m.id) ||
	    raft_match_index(&n->raft, op->c.m.id, &match))
		return false;
	lag = raft_last_index(&n->raft) - match;
	if (!op->had_index) {
		op->had_index = match;
		op->had_lag = lag;
	}
	if (op->has_index != match) {
		op->has_index = match;
		op->has_ms = now;
	}
	/* The lag must shrink by half of what the standby has received. */
	got = (match - op->had_index) / 2;
	return lag > (op->had_lag > got ? op->had_lag - got : 0) &&
	       now - n->submit_ms < NODE_HOLD_MS &&
	       now - op->has_ms < NODE_STUCK_MS;
}

static void node_promote(struct node *n, struct node_op *op)
{
	uint64_t id = op->c.m.id;

	if (!node_is_reachable(n, id) && !op->c.m.force) {
		node_op_endf(op, TALLY_EMEMBER,
		    node_role_of(n, id) == RAFT_SPARE
			? "node %" PRIu64
			  " is a spare and receives no log; make it a standby first"
			: "node %" PRIu64
			  " cannot be reached; promoting it would endanger the quorum",
		    id);
		return;
	}
	if (node_keeps_quorum(n, op, true))
		node_op_begun(op, raft_assign(&n->raft, &op->change, id,
				      RAFT_VOTER, on_changed));
}

static void node_assign(struct node *n, struct node_op *op)
{
	uint64_t id = op->c.m.id;
	int role = (int)op->c.m.role;
	int old = node_role_of(n, id);

	if (old == role) {
		node_op_endf(op, 0, "node %" PRIu64 " is already a %s", id,
		    msg_role_name((enum msg_role)role));
		return;
	}
	(void)snprintf(op->done, sizeof(op->done),
	    "node %" PRIu64 " is now a %s", id,
	    msg_role_name((enum msg_role)role));
	if (role == RAFT_VOTER) {
		node_promote(n, op);
		return;
	}
	if (old == RAFT_VOTER && !node_may_drop_voter(n, op))
		return;
	node_op_begun(
	    op, raft_assign(&n->raft, &op->change, id, role, on_changed));
}

static void node_remove(struct node *n, struct node_op *op)
{
	uint64_t id = op->c.m.id;

	if (node_role_of(n, id) == RAFT_VOTER && !node_may_drop_voter(n, op))
		return;
	(void)snprintf(
	    op->done, sizeof(op->done), "node %" PRIu64 " removed", op->c.m.id);
	node_op_begun(
	    op, raft_remove(&n->raft, &op->change, op->c.m.id, on_changed));
}

static void node_op_run(struct node *n, struct node_op *op)
{
	const struct msg_member *m = &op->c.m;

	tally_assert(op->state == OP_CHECKING);
	/* A leader that cannot serve must still be able to transfer
	 * leadership. */
	if ((!node_ready(n) && m->verb != MSG_TRANSFER) ||
	    raft_state(&n->raft) != RAFT_LEADER) {
		node_op_end(op, TALLY_ENOQUORUM, "this node is not the leader");
		return;
	}
	if (n->op || n->transfer_id ||
	    n->raft.configuration_uncommitted_index) {
		node_op_end(op, TALLY_EBUSY,
		    "another membership change is in progress; try again");
		return;
	}
	if ((m->verb == MSG_ASSIGN || m->verb == MSG_REMOVE) &&
	    node_role_of(n, m->id) < 0) {
		node_op_endf(op, TALLY_ENOTFOUND,
		    "there is no member with id %" PRIu64, m->id);
		return;
	}
	switch (m->verb) {
	case MSG_ADD:
		node_add(n, op);
		return;
	case MSG_ASSIGN:
		node_assign(n, op);
		return;
	case MSG_REMOVE:
		node_remove(n, op);
		return;
	case MSG_TRANSFER:
		node_transfer(n, op);
		return;
	}
	node_op_end(op, TALLY_EINVAL, "unknown membership change");
}

void node_retry_op(struct node *n)
{
	struct node_op *op = n->op;

	if (op && op->state == OP_TRANSFERRING &&
	    tally_clock_mono_ms() >= op->until_ms) {
		/* libraft reports only once a leader exists, which may never
		 * happen. */
		node_op_endf(op, TALLY_EAGAIN,
		    "node %" PRIu64
		    " did not take over in time and there is no leader; check that a majority is running",
		    n->transfer_id);
		return;
	}
	if (!op ||
	    (op->state != OP_AWAITS_QUORUM && op->state != OP_AWAITS_PROOF))
		return;
	/* In another term, the barrier's index may hold another entry. */
	if (op->state == OP_AWAITS_PROOF &&
	    raft_current_term(&n->raft) != op->proof_term) {
		node_op_end(op, TALLY_ENOQUORUM,
		    "leadership was lost, nothing changed");
		return;
	}
	node_op_set_state(op, OP_CHECKING);
	node_op_run(n, op);
}

/* --- from other threads */

static void node_run_op(struct node *n, struct node_task *t)
{
	struct node_op *op = list_of(&t->node, struct node_op, task.node);

	op->n = n;
	op->change.data = op;
	op->until_ms =
	    tally_clock_mono_ms() + 2 * (int64_t)n->opts.election_timeout_ms;
	node_op_run(n, op);
}

void node_change(struct node *n, const struct node_change *c)
{
	struct node_op *op = tally_new(struct node_op);

	op->c = *c;
	op->task.run = node_run_op;
	node_post(n, &op->task);
}

struct node_leave_task {
	struct node_task task;
	void (*cb)(void *arg);
	void *arg;
};

static void on_leave_timeout(uv_timer_t *h)
{
	node_leave_end(h->data);
}

static void node_run_leave(struct node *n, struct node_task *t)
{
	struct node_leave_task *l =
	    list_of(&t->node, struct node_leave_task, task.node);
	bool is_leader = raft_state(&n->raft) == RAFT_LEADER;
	uint64_t next_leader = is_leader ? node_best_follower(n) : 0;

	node_leave_end(n); /* complete any earlier request */
	n->on_left = l->cb;
	n->left_arg = l->arg;
	free(l);
	if (!next_leader ||
	    (!n->transfer_id && node_hand_over(n, next_leader))) {
		node_leave_end(n);
		return;
	}
	(void)uv_timer_start(&n->leave_timer, on_leave_timeout,
	    2 * (uint64_t)n->opts.election_timeout_ms, 0);
}

void node_leave(struct node *n, void (*cb)(void *arg), void *arg)
{
	struct node_leave_task *l = tally_new(struct node_leave_task);

	l->task.run = node_run_leave;
	l->cb = cb;
	l->arg = arg;
	node_post(n, &l->task);
}
