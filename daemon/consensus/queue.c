// SPDX-License-Identifier: Apache-2.0
/* The proposal queue. A leader batches proposals into log entries and a
 * follower forwards them. Without a leader they time out.
 *
 * The leader admits each proposal by its effect when it builds an entry
 * (budget.h). One that has to wait is overtaken by those that need not. One
 * that the state machine defers joins the end of the queue again.
 *
 * The state of a proposal is the list that holds it:
 *
 *   inbox, again  other threads add it here, under n->lock
 *   waiting       from here it is refused, forwarded or packed into a batch
 *   inflight      its batch is in the log, but not committed
 *
 * A committed batch passes to the apply thread with its entry. A batch that
 * libraft refuses returns to the front of waiting.
 *
 * Invariants:
 *
 * - A proposal is in one list, and has one outcome.
 * - Once in inflight, it fails only with TALLY_EUNKNOWN, because a later leader
 *   may still commit it. Every other failure means that it was not executed.
 * - waiting_ops and waiting_bytes count the first three lists.
 * - The ledger has a reservation for each entry of this term that is not yet
 *   executed, and its sums are those of its ring. */
#include <config.h>

#include "daemon/consensus/node_priv.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/bytes.h"
#include "base/clock.h"
#include "base/mem.h"
#include "daemon/consensus/budget.h"
#include "daemon/metrics/metrics.h"
#include "fsm/effect.h"
#include "wire/record/entry.h"
#include "daemon/util/cluster_clock.h"

enum {
	NODE_EXPIRE_MAX = 1000,  /* entries in one expire operation */
	NODE_NO_SPACE_MS = 2000, /* then the disk counts as full */
	NODE_FULL_DIVISOR = 8,   /* see node_record_store_full */
};

static struct proposal *node_proposal(struct list *i)
{
	return list_of(i, struct proposal, node);
}

static void node_fail(struct node *n, struct proposal *p, int err)
{
	tally_assert(err < 0);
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
	const uint64_t ops = atomic_fetch_sub(&n->waiting_ops, 1);
	const uint64_t bytes = atomic_fetch_sub(&n->waiting_bytes, p->op.len);

	tally_assert(ops > 0 && bytes >= p->op.len);
}

/* --- admission */

/* Record in p that it has reached limit. */
static void node_name_limit(
    const struct node *n, struct proposal *p, enum write_limit limit)
{
	const uint64_t bytes[] = {[WRITE_LIMIT_STORE] = n->opts.max_store_bytes,
	    [WRITE_LIMIT_DISK] = n->opts.min_free_bytes,
	    [WRITE_LIMIT_COMMAND] = EFFECT_COMMAND_MAX,
	    [WRITE_LIMIT_BACKLOG] = BUDGET_BACKLOG_BYTES,
	    [WRITE_LIMIT_LEADER] = n->opts.min_free_bytes,
	    [WRITE_LIMIT_EXHAUSTED] = atomic_load(&n->disk_missing)};

	if (limit == WRITE_LIMIT_DISK && bytes[WRITE_LIMIT_EXHAUSTED])
		limit = WRITE_LIMIT_EXHAUSTED;
	else if (limit == WRITE_LIMIT_DISK && atomic_load(&n->disk_full))
		limit = WRITE_LIMIT_LEADER;
	p->limit = limit;
	p->limit_bytes = bytes[limit];
}

/* Fail a waiting proposal. */
static void node_refuse(
    struct node *n, struct proposal *p, int err, enum write_limit limit)
{
	list_del(&p->node);
	node_forget_waiting(n, p);
	node_name_limit(n, p, limit);
	node_fail(n, p, err);
}

void node_check_store(struct node *n, uint64_t bytes)
{
	if (bytes < n->full_bytes)
		n->full_bytes = 0;
	atomic_store(&n->checked_bytes, bytes);
	atomic_store(
	    &n->store_full, n->full_bytes || bytes >= n->opts.max_store_bytes);
}

/* Writes are refused before the store reaches its limit exactly. If one is
 * refused close to it, the store counts as full until it shrinks. */
static void node_record_store_full(struct node *n, uint64_t bytes)
{
	const uint64_t max = n->opts.max_store_bytes;

	if (bytes + MIN(max / NODE_FULL_DIVISOR, CMD_ENTRY_MAX) < max)
		return;
	n->full_bytes = bytes;
	node_check_store(n, bytes);
}

/* Every node records its writes, so that a new leader knows them too. */
static void node_record_written(struct node *n)
{
	const struct node_written *last =
	    &n->written[(n->nwritten - 1) % NODE_WRITTEN_RING];
	const struct apply_view v = apply_view(n->opts.apply);

	if (v.written_bytes != last->bytes)
		n->written[n->nwritten++ % NODE_WRITTEN_RING] =
		    (struct node_written){
			apply_executed(n->opts.apply), v.written_bytes};
}

/* Return a lower bound of apply_view.written_bytes after the entry at index. */
static uint64_t node_written_at(const struct node *n, uint64_t index)
{
	for (uint64_t i = 1; i <= MIN(n->nwritten, NODE_WRITTEN_RING); i++) {
		const struct node_written *w =
		    &n->written[(n->nwritten - i) % NODE_WRITTEN_RING];

		if (w->index <= index)
			return w->bytes;
	}
	return 0;
}

void node_check_quorum(struct node *n)
{
	struct budget_disk disks[MSG_MEMBERS_MAX];
	size_t count;

	node_record_written(n);
	pthread_mutex_lock(&n->members_lock);
	count = n->ndisks;
	for (size_t i = 0; i < count; i++)
		disks[i] = (struct budget_disk){n->disks[i].allowance,
		    node_written_at(n, n->disks[i].index)};
	pthread_mutex_unlock(&n->members_lock);
	n->quorum = budget_quorum(disks, count, atomic_load(&n->voters));
	atomic_store(&n->is_quorum_spent, !n->quorum.allowance);
}

/* Release the reservations of executed entries, and gather the facts. */
static struct budget node_budget(struct node *n)
{
	const uint64_t executed = apply_executed(n->opts.apply);
	struct node_ledger *l = &n->ledger;
	struct apply_view v;
	struct budget b;

	for (; l->head < l->tail; l->head++) {
		const struct node_reservation *r =
		    &l->ring[l->head % NODE_RESERVATIONS];

		/* A ready leader has executed what remains of earlier terms. */
		if (l->term == n->lead_term && r->index > executed)
			break;
		l->effect.writes -= r->effect.writes;
		l->effect.grows -= r->effect.grows;
		l->margins -= r->margin;
	}
	tally_assert(l->head < l->tail ||
		     (!l->effect.writes && !l->effect.grows && !l->margins));
	l->term = n->lead_term;
	v = apply_view(n->opts.apply);
	if (v.executed_store_bytes < n->full_bytes)
		node_check_store(n, v.executed_store_bytes);
	b = (struct budget){.store_bytes = v.executed_store_bytes,
	    .max_store_bytes = n->opts.max_store_bytes,
	    .disk_allowance = n->space.allowance,
	    .unmeasured = v.written_bytes - n->sampled_bytes,
	    .reserved = l->effect,
	    .margins = l->margins};
	budget_narrow(&b, n->quorum, v.written_bytes);
	return b;
}

static void node_reserve(struct node *n, const struct node_reservation *r)
{
	struct node_ledger *l = &n->ledger;

	tally_assert(l->term == n->lead_term);
	tally_assert(l->tail - l->head < NODE_RESERVATIONS);
	l->ring[l->tail++ % NODE_RESERVATIONS] = *r;
	l->effect.writes += r->effect.writes;
	l->effect.grows += r->effect.grows;
	l->margins += r->margin;
}

/* Move the proposals of the next entry to admitted, and refuse those that
 * cannot fit. Returns what the entry must reserve. */
static struct node_reservation node_admit(struct node *n, struct list *admitted)
{
	struct budget b = node_budget(n);
	struct node_reservation r = {0};
	size_t count = 0, len = CMD_ENTRY_HEAD_LEN;
	bool awaits_disk = false;

	if (n->ledger.tail - n->ledger.head == NODE_RESERVATIONS)
		return r;
	list_each_safe(i, tmp, &n->waiting)
	{
		struct proposal *p = node_proposal(i);
		enum write_limit limit;
		const enum budget_verdict verdict =
		    p->rewrites
			? budget_decide_rewrite(&b, p->effect, &limit)
			: budget_decide(&b, p->effect, p->grows, &limit);

		if (verdict == BUDGET_REFUSE) {
			if (limit == WRITE_LIMIT_STORE)
				node_record_store_full(n, b.store_bytes);
			node_refuse(n, p, TALLY_EFULL, limit);
			continue;
		}
		if (verdict == BUDGET_WAIT) {
			p->limit = WRITE_LIMIT_BACKLOG;
			awaits_disk |= limit == WRITE_LIMIT_DISK;
			continue;
		}
		/* The first proposal may exceed the soft limits, or it would
		 * never be submitted. */
		if (count == CMD_ENTRY_OPS_MAX ||
		    (count && (len + p->op.len > CMD_ENTRY_SOFT_MAX ||
				  r.effect.writes + p->effect.writes >
				      BUDGET_ENTRY_BYTES)))
			break;
		list_del(i);
		list_add_tail(admitted, i);
		count++;
		len += p->op.len;
		r.effect.writes += p->effect.writes;
		r.effect.grows += p->effect.grows;
		/* Later proposals of this entry must count it too. */
		b.reserved.writes += p->effect.writes;
		b.reserved.grows += p->effect.grows;
	}
	if (awaits_disk) /* only committed writes are measured */
		apply_want(n->opts.apply, apply_executed(n->opts.apply));
	r.margin = budget_margin(&b);
	return r;
}

/* --- packing */

/* Pack admitted proposals into one entry, with the budget that r reserves. */
static struct proposal_batch *node_pack(struct node *n, struct list *admitted,
    const struct node_reservation *r, struct tally_buf *out)
{
	struct proposal_batch *b = tally_new(struct proposal_batch);
	const struct proposal_times times = {
	    .leader_id = n->opts.id, .submit_ns = tally_clock_mono_ns()};
	const struct cluster_time now = cluster_clock_read();

	list_init(&b->proposals);
	list_init(&b->node);
	b->seq = ++n->seq;
	cmd_entry_begin(out, n->opts.id, b->seq, now.earliest_ns);
	cmd_entry_set_margin(out, now.margin_ms);
	cmd_entry_set_version(out, apply_log_format(n->opts.apply));
	while (!list_empty(admitted)) {
		struct proposal *p = node_proposal(list_pop(admitted));

		node_forget_waiting(n, p);
		tally_buf_put(out, p->op.p, p->op.len);
		tally_buf_fini(&p->op);
		p->times = times;
		p->limit = WRITE_LIMIT_NONE;
		if (p->is_awaited && p->from_id)
			node_set_awaited(
			    n, p->from_id, raft_last_index(&n->raft) + 1);
		list_add_tail(&b->proposals, &p->node);
		b->count++;
	}
	cmd_entry_end(out, b->count);
	cmd_entry_put_budget(out,
	    &(struct cmd_budget){.writes = r->effect.writes + r->margin,
		.max_store_bytes = n->opts.max_store_bytes,
		.retains = budget_retains(MIN(
		    atomic_load(&n->disk_allowance), n->quorum.allowance))});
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

	if (!node_is_in_lead_term(n) || index <= n->barrier_index)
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
	size_t bytes;
	int64_t submit_ns;
};

static void on_applied(struct raft_apply *req, int status, void *result)
{
	struct node_apply_req *r = req->data;
	struct node *n = r->node;
	struct proposal_batch *b = node_find_batch(n, r->seq);

	(void)result;
	pipeline_remove(&n->pipeline, r->bytes);
	if (!status)
		pipeline_sample(
		    &n->pipeline, tally_clock_mono_ns() - r->submit_ns);
	/* node_take_batch has removed the batch if it was committed under this
	 * leader. Otherwise a later one may still commit it. */
	if (b) {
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

static int node_submit(
    struct node *n, struct list *admitted, struct node_reservation *reservation)
{
	struct node_apply_req *r = raft_malloc(sizeof(*r));
	struct tally_buf entry = tally_buf(CMD_ENTRY_MAX + CMD_BUDGET_LEN);
	struct proposal_batch *b;
	struct raft_buffer buf;
	int rc;

	tally_assert(r && "out of memory");
	tally_assert(n->lead == LEAD_READY && node_is_in_lead_term(n));
	b = node_pack(n, admitted, reservation, &entry);
	tally_assert(!entry.err);
	buf.len = entry.len;
	buf.base = raft_malloc(entry.len);
	tally_assert(buf.base && "out of memory");
	memcpy(buf.base, entry.p, entry.len);
	*r = (struct node_apply_req){.node = n,
	    .seq = b->seq,
	    .bytes = entry.len,
	    .submit_ns = tally_clock_mono_ns()};
	r->req.data = r;
	list_add_tail(&n->inflight, &b->node);
	pipeline_add(&n->pipeline, entry.len);
	reservation->index = raft_last_index(&n->raft) + 1;
	rc = raft_apply(&n->raft, &r->req, &buf, 1, on_applied);
	if (rc) {
		/* libraft does not take back an entry that it cannot store. */
		if (raft_last_index(&n->raft) >= reservation->index)
			adapter_die(&n->adapter, "store a new entry");
		pipeline_remove(&n->pipeline, entry.len);
		list_del(&b->node);
		/* The entries of an epoch are numbered without gaps. */
		n->seq--;
		node_unpack(n, b, &entry);
		raft_free(buf.base);
		raft_free(r);
	} else {
		tally_assert(r->req.index == reservation->index);
		node_reserve(n, reservation);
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
	       tally_clock_mono_ms() - n->no_space_ms >= NODE_NO_SPACE_MS;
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
		p->limit = WRITE_LIMIT_NONE;
		if (p->direct)
			node_fail(n, p, TALLY_ENOQUORUM);
		else
			list_add_tail(&ours, i);
	}
	if (!list_empty(&ours))
		n->opts.on_forward(leader, &ours, n->opts.peer_arg);
	tally_assert(list_empty(&ours));
}

/* Submit one entry. Returns false if no further one can follow now. */
static bool node_submit_next(struct node *n)
{
	const uint64_t executed = apply_executed(n->opts.apply);
	struct node_reservation r;
	struct list admitted;

	list_init(&admitted);
	r = node_admit(n, &admitted);
	if (!list_empty(&admitted))
		return node_submit(n, &admitted, &r) == 0;
	/* Everything waits for reservations, which execution releases. Request
	 * a wake-up, and then check that it has not just been missed. */
	apply_notify_next(n->opts.apply);
	return apply_executed(n->opts.apply) != executed;
}

static void on_paced(uv_timer_t *timer)
{
	node_pump(timer->data);
}

/* Return true if the pipeline accepts an entry now. If it will do so after a
 * pause, pump again then. */
static bool node_may_submit(struct node *n)
{
	const int64_t pause_ms = pipeline_pause_ms(
	    &n->pipeline, tally_clock_mono_ms() - n->submit_ms);

	if (pause_ms > 0 && !uv_is_active((uv_handle_t *)&n->pace_timer))
		(void)uv_timer_start(
		    &n->pace_timer, on_paced, (uint64_t)pause_ms, 0);
	return pause_ms == 0;
}

/* An entry needs a leader that remains one, and a time that can be trusted. */
static bool node_accepts_entries(struct node *n)
{
	return node_ready(n) && cluster_clock_is_confirmed() &&
	       !raft_transferee(&n->raft);
}

static bool node_has_capacity(struct node *n)
{
	return node_may_submit(n) && !node_is_throttled(n) &&
	       apply_queue_bytes(n->opts.apply) < NODE_BACKLOG_BYTES_MAX;
}

void node_pump(struct node *n)
{
	if (list_empty(&n->waiting))
		return;
	if (raft_state(&n->raft) != RAFT_LEADER) {
		node_forward(n);
		return;
	}
	while (node_accepts_entries(n) && !list_empty(&n->waiting) &&
	       node_has_capacity(n))
		if (!node_submit_next(n))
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

/* Report whether p has waited because the cluster is unavailable, and not just
 * busy. */
static bool node_is_unavailable(
    struct node *n, const struct proposal *p, bool is_full)
{
	/* No limit held it back, yet nothing was submitted meanwhile. */
	if (!p->limit && n->submit_ms <= p->since_ms)
		return true;
	if (!node_ready(n))
		return true;
	/* There is no space for it. */
	return (is_full && p->grows) || node_log_is_full(n);
}

/* Fail proposals that found no leader or no budget in time. The API thread
 * times out submitted ones, since this thread may be blocked on the disk. */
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
		/* If the cluster is only busy, a proposal that adds no data
		 * gets more time. */
		if (node_is_unavailable(n, p, full))
			node_refuse(n, p, full ? TALLY_EFULL : TALLY_ENOQUORUM,
			    full ? WRITE_LIMIT_DISK : WRITE_LIMIT_NONE);
		else if (p->grows || now - p->since_ms >= 2 * NODE_WAIT_MS)
			node_refuse(n, p, TALLY_EBUSY, WRITE_LIMIT_BACKLOG);
	}
}

void node_queue_stop(struct node *n)
{
	struct list *i;

	pthread_mutex_lock(&n->lock);
	list_splice_tail(&n->waiting, &n->again);
	list_splice_tail(&n->waiting, &n->inbox);
	pthread_mutex_unlock(&n->lock);
	while (!list_empty(&n->waiting))
		node_refuse(n, node_proposal(n->waiting.next), TALLY_ENOQUORUM,
		    WRITE_LIMIT_NONE);
	while ((i = list_pop(&n->inflight))) { /* they may still be committed */
		struct proposal_batch *b =
		    list_of(i, struct proposal_batch, node);

		node_fail_list(n, &b->proposals, TALLY_EUNKNOWN);
		free(b);
	}
}

/* Return the limit that currently refuses every write that adds data. */
static enum write_limit node_full_limit(struct node *n)
{
	if (atomic_load(&n->disk_full) || atomic_load(&n->is_quorum_spent) ||
	    apply_stalled(n->opts.apply))
		return WRITE_LIMIT_DISK;
	if (!atomic_load(&n->store_full))
		return WRITE_LIMIT_NONE;
	/* A write that follows a removal must not wait for the next check. */
	return apply_view(n->opts.apply).executed_store_bytes <
		       atomic_load(&n->checked_bytes)
		   ? WRITE_LIMIT_NONE
		   : WRITE_LIMIT_STORE;
}

/* On becoming leader, apply the space check to proposals queued before. */
void node_refuse_growth(struct node *n)
{
	const enum write_limit limit = node_full_limit(n);

	if (!limit)
		return;
	list_each_safe(i, tmp, &n->waiting)
	{
		struct proposal *p = node_proposal(i);

		if (p->grows)
			node_refuse(n, p, TALLY_EFULL, limit);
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
	    .expire.max_entries = NODE_EXPIRE_MAX};
	const struct apply_view v = apply_view(n->opts.apply);
	struct proposal *p;
	bool is_due, evicts;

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
		op.expire.cache_bytes =
		    atomic_load(&n->max_cache_bytes) / 10 * 9;
	}
	p = tally_new(struct proposal);
	tally_buf_init(&p->op, CMD_ENTRY_MAX);
	cmd_encode(&op, &p->op);
	p->effect = effect_estimate(&op);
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

static void node_enqueue(struct node *n, struct proposal *p, struct list *queue)
{
	atomic_fetch_add(&n->waiting_ops, 1);
	atomic_fetch_add(&n->waiting_bytes, p->op.len);
	pthread_mutex_lock(&n->lock);
	list_add_tail(queue, &p->node);
	pthread_mutex_unlock(&n->lock);
}

int node_propose(struct node *n, struct proposal *p)
{
	/* Writes that add data cannot take the whole queue. */
	const uint64_t factor = p->grows ? 1 : 2;
	struct tally_reader in = tally_reader(p->op.p, p->op.len);
	bool is_again = p->since_ms != 0;
	struct cmd op;

	/* Only the leader decides; a follower forwards the proposal. */
	node_name_limit(n, p,
	    p->grows && atomic_load(&n->leader_id) == n->opts.id
		? node_full_limit(n)
		: WRITE_LIMIT_NONE);
	if (p->limit)
		return TALLY_EFULL;
	if (atomic_load(&n->waiting_ops) >= factor * NODE_QUEUE_OPS_MAX ||
	    atomic_load(&n->waiting_bytes) >= factor * NODE_QUEUE_BYTES_MAX)
		return TALLY_EBUSY;
	if (!is_again && cmd_decode(&in, &op) == 0) {
		p->effect = effect_estimate(&op);
		p->rewrites = !p->grows && op.type == CMD_SETATTR;
	}
	if (!is_again)
		p->since_ms = tally_clock_mono_ms();
	node_enqueue(n, p, is_again ? &n->again : &n->inbox);
	if (!is_again)
		(void)uv_async_send(&n->wake);
	return 0;
}

void node_set_disks(struct node *n, const struct node_disk *disks, size_t count)
{
	pthread_mutex_lock(&n->members_lock);
	memcpy(n->disks, disks, count * sizeof(*disks));
	n->ndisks = count;
	pthread_mutex_unlock(&n->members_lock);
}

/* Apply thread: p was not executed, and needs to be admitted again. */
static void on_deferred(struct proposal *p, void *arg)
{
	struct node *n = arg;

	p->effect = budget_correct(p->effect, p->result.need);
	/* A restore that was taken for a removal may have come
	 * to need space. */
	p->grows |= p->result.need.grows > 0;
	p->limit = WRITE_LIMIT_BACKLOG;
	cmd_result_fini(&p->result);
	cmd_result_init(&p->result);
	node_enqueue(n, p, &n->inbox);
	(void)uv_async_send(&n->wake);
}

static void run_retry(struct node *n, struct node_task *t)
{
	free(t);
	node_retry(n);
}

void node_retry_now(struct node *n)
{
	struct node_task *t = tally_new(struct node_task);

	t->run = run_retry;
	node_post(n, t);
}

/* Apply thread: the backlog that blocked node_pump has drained. */
static void on_drained(void *arg)
{
	struct node *n = arg;

	(void)uv_async_send(&n->wake);
}

void node_queue_init(struct node *n)
{
	n->quorum = budget_quorum(NULL, 0, 1);
	list_init(&n->inbox);
	list_init(&n->again);
	list_init(&n->waiting);
	list_init(&n->inflight);
	apply_on_deferred(n->opts.apply, on_deferred, n);
	apply_on_drained(n->opts.apply, NODE_BACKLOG_BYTES_MAX,
	    NODE_BACKLOG_BYTES_MAX / 2, on_drained, n);
}
