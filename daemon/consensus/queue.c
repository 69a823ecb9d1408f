// SPDX-License-Identifier: Apache-2.0
/* The proposal queue. A leader batches proposals into log entries and a
 * follower forwards them. Without a leader they time out. */
#include <config.h>

#include "daemon/consensus/node_priv.h"

#include <stdlib.h>
#include <string.h>

#include "base/bytes.h"
#include "base/clock.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"
#include "wire/entry.h"
#include "daemon/util/cluster_clock.h"

enum {
	NODE_EXPIRE_MAX = 1000, /* entries in one expire operation */
	NODE_NO_ROOM_MS = 2000, /* then the disk counts as full */
};

static struct proposal *node_proposal(struct list *i)
{
	return list_of(i, struct proposal, node);
}

static void node_fail(struct node *n, struct proposal *p, int err)
{
	p->err = err;
	n->opts.on_failed(p, n->opts.arg);
}

static void node_fail_list(struct node *n, struct list *proposals, int err)
{
	for (struct list *i = list_pop(proposals); i; i = list_pop(proposals))
		node_fail(n, node_proposal(i), err);
}

static void node_forget_waiting(struct node *n, struct proposal *p)
{
	atomic_fetch_sub(&n->waiting_ops, 1);
	atomic_fetch_sub(&n->waiting_bytes, p->op.len);
}

/* --- packing */

/* Pack waiting proposals into one entry. */
static struct proposal_batch *node_pack(struct node *n, struct tally_buf *out)
{
	struct proposal_batch *b = tally_new(struct proposal_batch);
	const struct proposal_times times = {
	    .leader_id = n->opts.id, .submit_ns = tally_clock_mono_ns()};

	list_init(&b->proposals);
	list_init(&b->node);
	b->seq = ++n->seq;
	cmd_entry_begin(out, n->opts.id, b->seq, cluster_clock_ns());
	cmd_entry_set_version(out, apply_log_format(n->opts.apply));
	while (!list_empty(&n->waiting) && b->count < CMD_ENTRY_OPS_MAX) {
		struct proposal *p = node_proposal(n->waiting.next);

		if (b->count && out->len + p->op.len > CMD_ENTRY_SOFT_MAX)
			break;
		list_del(&p->node);
		node_forget_waiting(n, p);
		tally_buf_put(out, p->op.p, p->op.len);
		tally_buf_fini(&p->op);
		p->times = times;
		list_add_tail(&b->proposals, &p->node);
		b->count++;
	}
	cmd_entry_end(out, b->count);
	return b;
}

static struct proposal_batch *node_find_batch(struct node *n, uint64_t seq)
{
	list_each(i, &n->inflight)
	{
		struct proposal_batch *b =
		    list_of(i, struct proposal_batch, node);

		if (b->seq == seq)
			return b;
	}
	return NULL;
}

/* Sequence numbers restart with the process, so trust them only after the
 * current term's barrier. */
struct proposal_batch *node_take_batch(
    struct node *n, uint64_t index, uint64_t seq)
{
	struct proposal_batch *b;
	int64_t now_ns;

	if (!n->lead_term || raft_state(&n->raft) != RAFT_LEADER ||
	    raft_current_term(&n->raft) != n->lead_term ||
	    index <= n->barrier_index)
		return NULL;
	b = node_find_batch(n, seq);
	if (!b)
		return NULL;
	list_del(&b->node);
	now_ns = tally_clock_mono_ns();
	list_each(i, &b->proposals) node_proposal(i)->times.commit_ns = now_ns;
	return b;
}

struct node_apply_req {
	struct raft_apply req;
	struct node *node;
	uint64_t seq;
};

static void on_applied(struct raft_apply *req, int status, void *result)
{
	struct node_apply_req *r = req->data;
	struct node *n = r->node;
	struct proposal_batch *b = node_find_batch(n, r->seq);

	(void)result;
	(void)status;
	n->ninflight--;
	if (b) { /* it may still be committed */
		list_del(&b->node);
		node_fail_list(n, &b->proposals, TALLY_EUNKNOWN);
		free(b);
	}
	raft_free(r);
	node_pump(n);
}

/* Return the proposals of a refused entry to the front of the queue. */
static void node_unpack(
    struct node *n, struct proposal_batch *b, const struct tally_buf *entry)
{
	struct tally_reader ops = tally_reader(
	    entry->p + CMD_ENTRY_HEAD_LEN, entry->len - CMD_ENTRY_HEAD_LEN);

	list_each(i, &b->proposals)
	{
		struct proposal *p = node_proposal(i);
		uint32_t len = get_le32(ops.p);

		tally_buf_put(&p->op, rd_bytes(&ops, len).p, len);
		tally_assert(!p->op.err);
		atomic_fetch_add(&n->waiting_ops, 1);
		atomic_fetch_add(&n->waiting_bytes, len);
	}
	list_splice_tail(&b->proposals, &n->waiting);
	list_splice_tail(&n->waiting, &b->proposals);
	free(b);
}

static int node_submit(struct node *n)
{
	struct node_apply_req *r = raft_malloc(sizeof(*r));
	struct tally_buf entry;
	struct proposal_batch *b;
	struct raft_buffer buf;
	int rc;

	tally_assert(r && "out of memory");
	tally_buf_init(&entry, CMD_ENTRY_MAX);
	b = node_pack(n, &entry);
	tally_assert(!entry.err);
	buf.len = entry.len;
	buf.base = raft_malloc(entry.len);
	tally_assert(buf.base && "out of memory");
	memcpy(buf.base, entry.p, entry.len);
	*r = (struct node_apply_req){.node = n, .seq = b->seq};
	r->req.data = r;
	list_add_tail(&n->inflight, &b->node);
	n->ninflight++;
	rc = raft_apply(&n->raft, &r->req, &buf, 1, on_applied);
	if (rc) {
		n->ninflight--;
		list_del(&b->node);
		n->seq--; /* the entries of an epoch are numbered without gaps
			   */
		node_unpack(n, b, &entry);
		raft_free(buf.base);
		raft_free(r);
	}
	n->submit_ms = tally_clock_mono_ms();
	if (rc != RAFT_NOSPACE)
		n->no_space_ms = 0;
	else if (!n->no_space_ms)
		n->no_space_ms = n->submit_ms;
	tally_buf_fini(&entry);
	return rc;
}

/* With an empty queue the state is unknown until the next submission. */
bool node_log_is_full(struct node *n)
{
	if (list_empty(&n->waiting))
		n->no_space_ms = 0;
	return n->no_space_ms &&
	       tally_clock_mono_ms() - n->no_space_ms >= NODE_NO_ROOM_MS;
}

/* --- dispatch */

/* Forward local proposals to the leader. Fail direct ones: their sender finds
 * the new leader itself, and only the leader proposes expiry. */
static void node_forward(struct node *n)
{
	uint64_t leader = atomic_load(&n->leader_id);
	struct list ours;

	if (!leader || leader == n->opts.id || !n->opts.on_forward)
		return;
	list_init(&ours);
	for (struct list *i = list_pop(&n->waiting); i;
	     i = list_pop(&n->waiting)) {
		struct proposal *p = node_proposal(i);

		node_forget_waiting(n, p);
		if (p->direct)
			node_fail(n, p, TALLY_ENOQUORUM);
		else
			list_add_tail(&ours, i);
	}
	if (!list_empty(&ours))
		n->opts.on_forward(leader, &ours, n->opts.peer_arg);
	tally_assert(list_empty(&ours));
}

void node_pump(struct node *n)
{
	if (list_empty(&n->waiting))
		return;
	if (raft_state(&n->raft) != RAFT_LEADER) {
		node_forward(n);
		return;
	}
	while (node_ready(n) && cluster_clock_is_confirmed() &&
	       !raft_transferee(&n->raft) && !list_empty(&n->waiting) &&
	       n->ninflight < NODE_INFLIGHT_MAX && !node_is_throttled(n) &&
	       apply_queue_bytes(n->opts.apply) < NODE_BACKLOG_BYTES_MAX)
		if (node_submit(n))
			return;
}

void node_retry(struct node *n)
{
	struct list again;

	list_init(&again);
	pthread_mutex_lock(&n->lock);
	list_splice_tail(&again, &n->again);
	pthread_mutex_unlock(&n->lock);
	list_splice_tail(&again, &n->waiting); /* retries go first */
	list_splice_tail(&n->waiting, &again);
}

/* Fail proposals that found no leader in time. The API thread times out
 * submitted ones, since this thread may be blocked on the disk. */
void node_time_out(struct node *n)
{
	int64_t now = tally_clock_mono_ms();
	/* A full disk is the cause only if this node is the leader. */
	bool full =
	    atomic_load(&n->disk_full) && raft_state(&n->raft) == RAFT_LEADER;

	list_each_safe(i, tmp, &n->waiting)
	{
		struct proposal *p = node_proposal(i);

		if (now - p->since_ms < NODE_WAIT_MS)
			continue;
		list_del(i);
		node_forget_waiting(n, p);
		node_fail(n, p, full ? TALLY_EFULL : TALLY_ENOQUORUM);
	}
}

static bool node_is_full(struct node *n)
{
	return atomic_load(&n->disk_full) || atomic_load(&n->store_full) ||
	       apply_stalled(n->opts.apply);
}

/* On becoming leader, apply the space check to proposals queued before. */
void node_refuse_growth(struct node *n)
{
	if (!node_is_full(n))
		return;
	list_each_safe(i, tmp, &n->waiting)
	{
		struct proposal *p = node_proposal(i);

		if (!p->grows)
			continue;
		list_del(i);
		node_forget_waiting(n, p);
		node_fail(n, p, TALLY_EFULL);
	}
}

/* --- expiry and eviction */

static void expire_end(struct proposal *p, enum metric counter)
{
	struct node *n = p->arg;

	if (p->err == 0) {
		metrics_add(counter, (uint64_t)p->result.number);
		cmd_result_fini(&p->result);
	}
	atomic_store(&n->expire_busy, false);
	tally_buf_fini(&p->op);
	free(p);
}

static void on_expired(struct proposal *p)
{
	expire_end(p, METRIC_EXPIRED);
}

static void on_evicted(struct proposal *p)
{
	expire_end(p, METRIC_CACHE_EVICTED);
}

/* Propose expiry or cache eviction, alternating so that neither starves. */
void node_expire(struct node *n)
{
	struct cmd op = {.type = CMD_EXPIRE,
	    .space = TALLY_SPACE_KEYS,
	    .number = NODE_EXPIRE_MAX};
	struct apply_view v;
	struct proposal *p;
	bool is_due, evicts;

	apply_view(n->opts.apply, &v);
	is_due = v.next_expiry_ms &&
		 v.next_expiry_ms <= cluster_clock_ns() / 1000000;
	evicts = v.cache_bytes > atomic_load(&n->max_cache_bytes) &&
		 (!is_due || !n->has_evicted);
	if (!node_ready(n) || atomic_load(&n->expire_busy) ||
	    (!is_due && !evicts))
		return;
	n->has_evicted = evicts;
	if (evicts) {
		op.space = TALLY_SPACE_CACHE;
		op.size = atomic_load(&n->max_cache_bytes) / 10 * 9;
	}
	p = tally_new(struct proposal);
	tally_buf_init(&p->op, CMD_ENTRY_MAX);
	cmd_encode(&op, &p->op);
	p->since_ms = tally_clock_mono_ms();
	p->direct = true;
	p->on_done = evicts ? on_evicted : on_expired;
	p->arg = n;
	atomic_store(&n->expire_busy, true);
	atomic_fetch_add(&n->waiting_ops, 1);
	atomic_fetch_add(&n->waiting_bytes, p->op.len);
	list_add_tail(&n->waiting, &p->node);
}

/* --- from other threads */

int node_propose(struct node *n, struct proposal *p)
{
	bool is_again = p->since_ms != 0;

	/* Only the leader's free space matters; a follower forwards the
	 * proposal. */
	if (p->grows && atomic_load(&n->leader_id) == n->opts.id &&
	    node_is_full(n))
		return TALLY_EFULL;
	if (atomic_load(&n->waiting_ops) >= NODE_QUEUE_OPS_MAX ||
	    atomic_load(&n->waiting_bytes) >= NODE_QUEUE_BYTES_MAX)
		return TALLY_EBUSY;
	if (!is_again)
		p->since_ms = tally_clock_mono_ms();
	atomic_fetch_add(&n->waiting_ops, 1);
	atomic_fetch_add(&n->waiting_bytes, p->op.len);
	pthread_mutex_lock(&n->lock);
	list_add_tail(is_again ? &n->again : &n->inbox, &p->node);
	pthread_mutex_unlock(&n->lock);
	if (!is_again)
		(void)uv_async_send(&n->wake);
	return 0;
}

/* Apply thread: the backlog that blocked node_pump has drained. */
static void on_drained(void *arg)
{
	struct node *n = arg;

	(void)uv_async_send(&n->wake);
}

void node_queue_init(struct node *n)
{
	list_init(&n->inbox);
	list_init(&n->again);
	list_init(&n->waiting);
	list_init(&n->inflight);
	apply_on_drained(n->opts.apply, NODE_BACKLOG_BYTES_MAX,
	    NODE_BACKLOG_BYTES_MAX / 2, on_drained, n);
}
