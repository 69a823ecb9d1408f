// SPDX-License-Identifier: Apache-2.0
/*
 * Read barriers.
 *
 * A linearizable read must observe every write that was acknowledged or read,
 * on any node, before it arrived. A sole voter knows their index. Any other
 * node obtains a ReadIndex (Ongaro's dissertation, section 6.4). One ReadIndex
 * round runs at a time and serves the reads that arrived before it began.
 * Rounds begin when the event loop is about to sleep, so that concurrent reads
 * share one.
 *
 * A read of one path needs no commit of the store. It uses the last snapshot if
 * the path has not changed since, and otherwise borrows the apply thread's open
 * transaction.
 */
#include <config.h>

#include "daemon/api/read_barrier.h"

#include <string.h>
#include <sys/param.h>

#include "base/test_hooks.h"
#include "daemon/api/audit.h"
#include "daemon/api/rate_limit.h"
#include "fsm/fsm.h"
#include "wire/api/op_args.h"

enum {
	WAIT_MAX_MS = 2000,
	REPORT_WAIT_MS = 500,
	WAIT_TICK_MS = 50,   /* interval of deadline checks */
	ROUND_RETRY_MS = 20, /* pause after a failed round */
	BORROW_MS = 5,       /* then the apply thread pauses for a read */
};

enum consistency { LINEARIZABLE, LOCAL, BOUNDED };

struct barriers {
	struct host *host;
	struct list waiting; /* struct read, oldest first */
	uv_timer_t tick;
	uv_timer_t retry;

	uint64_t round; /* the last one that began */
	bool round_wanted;
	bool round_running;
};

struct read {
	struct list node;
	struct request *request;
	enum op_barrier barrier;
	enum consistency consistency;
	uint64_t bound_ms;
	uint64_t index;    /* the log index that must be visible */
	uint64_t round;    /* that will determine the index; 0 if it is known */
	bool needs_leader; /* this node must be an established leader */
	/* A revision for which an older snapshot is valid for the target. */
	uint64_t valid_revision;
	int64_t excused_ms; /* of its wait, while is_paused */
	bool may_borrow;
	struct store_txn *borrowed; /* by is_satisfied, until run_handler */
	read_report_fn *report;     /* only with read_barrier_try */
};

static int parse_consistency(struct request *r, struct read *out)
{
	const char *text = r->args.common.consistency;
	struct tally_bytes bound;

	if (!text || strcmp(text, "linearizable") == 0)
		return 0;
	out->consistency = strcmp(text, "local") == 0 ? LOCAL : BOUNDED;
	bound = tally_bytes_str(text);
	if (out->consistency == LOCAL ||
	    (tally_bytes_eq(
		 tally_bytes_cut(&bound, ':'), tally_bytes_str("bounded")) &&
		args_parse_u64(bound, 10, &out->bound_ms)))
		return 0;
	return request_fail(r, TALLY_EINVAL,
	    "\"consistency\" must be linearizable, local or bounded:MS");
}

int read_barrier_check(struct request *r)
{
	return parse_consistency(r, &(struct read){0});
}

/* --- What a read must observe */

static bool is_sole_voter(const struct host *h)
{
	struct node_view v;

	if (!h->parts.cluster)
		return true;
	v = node_view(h->parts.node);
	return v.ready && v.is_voter && v.voters == 1;
}

/* A sole voter has executed every write that was acknowledged. But a standby
 * may be faster, and serve whatever it knows to be committed. The current
 * members do not tell whether one has, since it may have been removed
 * meanwhile. */
static uint64_t sole_voter_index(const struct host *h)
{
	const uint64_t announced = node_view(h->parts.node).announced_index;
	const uint64_t executed = apply_executed(h->parts.apply);

	return MAX(announced, executed);
}

int64_t read_barrier_current_at(const struct host *h)
{
	return is_sole_voter(h) ? tally_clock_mono_ms()
				: cluster_current_since(h->parts.cluster);
}

static bool is_within_bound(const struct host *h, const struct read *rd)
{
	int64_t since_ms;

	if (!h->parts.cluster)
		return node_ready(h->parts.node);
	/* Other local reads may fall back on a snapshot (accepts_visible). */
	since_ms = rd->may_borrow ? cluster_current_since(h->parts.cluster)
				  : cluster_fresh_since(h->parts.cluster);
	return since_ms > 0 && (uint64_t)(rd->request->start_ns / NS_PER_MS -
					  since_ms) <= rd->bound_ms;
}

static void choose_index(struct barriers *b, struct read *rd)
{
	const struct host *h = b->host;
	struct apply *apply = h->parts.apply;

	rd->may_borrow = rd->barrier >= OP_BARRIER_PATH;
	if (rd->consistency == BOUNDED && is_within_bound(h, rd))
		rd->consistency = LOCAL;
	if (rd->consistency == LOCAL) {
		/* Observe what this node has acknowledged, or reported to a
		 * watch. */
		rd->index = apply_executed(apply);
	} else if (is_sole_voter(h)) {
		rd->needs_leader = true;
		rd->index = sole_voter_index(h);
	} else {
		rd->round = b->round + 1;
		b->round_wanted = true;
	}
}

/* Resolve the target into r->view.path and apply the `parent` argument. */
static int resolve_target(struct request *r, uint8_t buf[TALLY_PATH_MAX])
{
	const struct common_args *a = &r->args.common;
	struct view *v = &r->view;
	struct tally_bytes dir;
	struct tally_attr attr;
	int err;

	v->path = r->args.path;
	err = query_resolve(v->txn, &v->scope, a->at, buf, &v->path);
	/* The message of request_check_target would disclose the path. */
	if (!err && a->at && request_check_target(r, v->path))
		err = request_fail(r, TALLY_EPERM,
		    "the target of \"at\" is outside this API key's prefix");
	dir = tally_bytes(v->path.p, tally_path_parent(v->path));
	if (err || !a->parent || !dir.len)
		return err;
	err = request_access(r, v->path, 0);
	if (!err)
		err = query_stat(v->txn, &v->scope, dir, &attr);
	if (err == TALLY_ENOTFOUND || (!err && attr.ino != a->parent))
		return TALLY_ESTALE;
	return err;
}

/* Report whether key may have been modified after r->view. */
static bool is_newer(const struct request *r, struct tally_bytes key)
{
	return apply_touched(r->host->parts.apply, key) >
	       store_state(r->view.txn)->applied_index;
}

/* Report whether ino, unless 0, may have left the path that r->view shows. */
static bool has_moved(const struct request *r, uint64_t ino)
{
	uint8_t buf[FSM_MOVED_KEY_LEN];

	return ino && is_newer(r, fsm_moved_key(buf, ino));
}

/* Report whether the response depends on the modes
 * of the target's ancestors. */
static bool depends_on_ancestors(const struct request *r)
{
	const struct fs_read_args *a = r->args.own;

	return r->client.caller.flags & CMD_CALLER_CHECK_MODES ||
	       (strcmp(r->op->name, "fs_read") == 0 && a->hide_private);
}

/* Report whether an outdated snapshot can serve the read, because its target
 * has not been modified since. */
static bool is_current_for_target(struct read *rd)
{
	struct request *r = rd->request;
	const struct common_args *a = &r->args.common;
	struct apply *apply = r->host->parts.apply;
	const uint64_t revision = apply_executed_revision(apply);
	uint8_t path[TALLY_PATH_MAX], buf[ENTRY_KEY_MAX];
	struct view *v = &r->view;
	struct tally_bytes key;

	if (rd->barrier < OP_BARRIER_PATH || revision < a->min_revision ||
	    apply_executed(apply) < rd->index || depends_on_ancestors(r))
		return false;
	/* The index does not cover the root or a new tenant. */
	if (request_open_view(r, 0) || !v->scope.tenant ||
	    resolve_target(r, path) || !v->path.len)
		return false;
	key = entry_key(buf, v->scope.space, v->scope.tenant, v->path);
	if (is_newer(r, key) || has_moved(r, a->at) || has_moved(r, a->parent))
		return false;
	/* The tenant itself may have been deleted. */
	if (!tally_tenant_is_default(r->client.tenant) &&
	    is_newer(r, fsm_tenant_key(buf, v->scope.tenant)))
		return false;
	rd->index = 0;
	/* The client will demand the reported revision from now on, and a node
	 * with a full disk could not provide it. So report no more than
	 * necessary. */
	rd->valid_revision =
	    rd->consistency == LINEARIZABLE ? revision : a->min_revision;
	return true;
}

/* Report whether the visible state will do if nothing newer can be had. It will
 * not for a borrower, since an earlier read may have returned a newer state. */
static bool accepts_visible(const struct read *rd)
{
	return rd->consistency == LOCAL && !rd->may_borrow &&
	       host_revision(rd->request->host) >=
		   rd->request->args.common.min_revision;
}

static bool awaits_standby(const struct read *rd)
{
	return rd->consistency != LOCAL &&
	       cluster_self(rd->request->host->parts.cluster).awaits_standby;
}

/* Report whether a leader has confirmed rd->index, or none needs to. */
static bool has_index(const struct read *rd)
{
	if (rd->round)
		return false;
	return !rd->needs_leader ||
	       (node_ready(rd->request->host->parts.node) &&
		   !awaits_standby(rd));
}

/* If this returns true, run_handler must follow. */
static bool is_satisfied(struct read *rd)
{
	const struct host_parts *parts = &rd->request->host->parts;

	if (!has_index(rd))
		return false;
	if (accepts_visible(rd) && apply_stalled(parts->apply))
		return true;
	if (apply_visible(parts->apply) >= rd->index &&
	    apply_visible_revision(parts->apply) >=
		rd->request->args.common.min_revision)
		return true;
	if (is_current_for_target(rd))
		return true;
	if (rd->may_borrow)
		rd->borrowed = apply_borrow(parts->apply, rd->index,
		    rd->request->args.common.min_revision);
	return rd->borrowed != NULL;
}

/* --- Running and waiting */

static int run_on_view(const struct read *rd)
{
	struct request *r = rd->request;
	const struct op_arg *target = r->args.target;
	uint8_t path[TALLY_PATH_MAX];
	int err = rd->borrowed ? request_set_view(r, rd->borrowed)
			       : request_open_view(r, rd->index);

	r->view.barrier = rd->barrier;
	if (err)
		return err;
	*r->msg.text = '\0';
	request_set_revision(
	    r, MAX(store_state(r->view.txn)->revision, rd->valid_revision));
	err = resolve_target(r, path);
	if (r->args.common.at) /* the handler may use it after a wait */
		r->view.path = arena_copy(&r->arena, r->view.path);
	if (!err)
		audit_resolved(r);
	/* Handlers filter the entries under a prefix themselves. */
	if (!err && target && target->type == ARG_PATH)
		err = request_access(r, r->view.path,
		    r->op->flags & OP_METADATA ? 0 : QUERY_READ);
	if (!err)
		err = rate_limit_run(r, r->handler);
	request_observe(r, r->start_ns);
	return err;
}

static int run_handler(const struct read *rd)
{
	const int err = run_on_view(rd);

	if (rd->borrowed)
		apply_return(rd->request->host->parts.apply);
	return err;
}

/* Report whether a waiting read lacks only a pause of the apply thread. */
static bool needs_loan(const struct read *rd)
{
	const struct host_parts *parts = &rd->request->host->parts;

	return rd->may_borrow && has_index(rd) &&
	       apply_executed(parts->apply) >= rd->index &&
	       apply_executed_revision(parts->apply) >=
		   rd->request->args.common.min_revision;
}

/* Ask for the commit that a waiting read needs. */
static void want_commit(const struct read *rd)
{
	struct apply *apply = rd->request->host->parts.apply;

	if (rd->round || rd->may_borrow)
		return;
	if (rd->request->args.common.min_revision >
	    apply_visible_revision(apply))
		apply_want(apply, MAX(rd->index, apply_executed(apply)));
	else
		apply_want(apply, rd->index);
}

static int fail_late(const struct read *rd)
{
	if (awaits_standby(rd))
		return request_fail(
		    rd->request, TALLY_EAGAIN, "%s", host_awaits_standby);
	return request_fail(rd->request, TALLY_EAGAIN, "%s",
	    rd->round || rd->needs_leader
		? "no leader is confirmed by a majority; "
		  "try again, or read possibly stale data with consistency=local"
		: "this node has not yet applied the writes that this read must observe; try again");
}

static int check_node(struct request *r)
{
	return r->op->kind == OP_WATCH ? request_check_following(r)
				       : host_check_readable(r->host, &r->msg);
}

/* Return true if this node lags for a reason that ends by itself. */
static bool is_paused(const struct host *h)
{
	return apply_is_in_large_entry(h->parts.apply) &&
	       !apply_stalled(h->parts.apply);
}

/* A pause of this node does not count toward the time limit of a read that
 * waits only for it, and cannot do with the visible state. */
static void excuse_pause(struct host *h, struct read *rd, int64_t waited_ms)
{
	if (is_paused(h) && !rd->round && !accepts_visible(rd))
		rd->excused_ms = waited_ms;
}

static bool should_borrow(struct read *rd, int64_t waited_ms)
{
	return waited_ms >= BORROW_MS && needs_loan(rd);
}

static bool has_executed(const struct read *rd)
{
	return has_index(rd) &&
	       apply_executed(rd->request->host->parts.apply) >= rd->index;
}

static bool may_become_current(struct host *h)
{
	struct tally_errmsg unused;

	if (h->is_stopping || !h->parts.node || host_check_readable(h, &unused))
		return false;
	return node_view(h->parts.node).leader_id != 0;
}

static void check_report(struct read *rd, int64_t waited_ms)
{
	struct request *r = rd->request;
	const bool is_possible = may_become_current(r->host);
	const bool is_current = is_possible && has_executed(rd);

	if (is_possible && !is_current && waited_ms < REPORT_WAIT_MS) {
		want_commit(rd); /* only for its notification */
		return;
	}
	list_del(&rd->node);
	request_finish(
	    r, http_req_is_over(r->http) ? 0 : rd->report(r, is_current));
}

static void check_waiting(struct host *h, void *state)
{
	struct barriers *b = state;
	const int64_t now_ns = tally_clock_mono_ns();
	bool wants_loan = false;

	if (list_empty(&b->waiting))
		return;
	list_each_safe(i, next, &b->waiting)
	{
		struct read *rd = list_of(i, struct read, node);
		struct request *r = rd->request;
		const bool is_gone = http_req_is_over(r->http);
		const int64_t waited_ms = (now_ns - r->start_ns) / NS_PER_MS;
		int err;

		if (rd->report) {
			check_report(rd, waited_ms);
			continue;
		}
		err = check_node(r);
		if (!err && !is_gone && !is_satisfied(rd)) {
			excuse_pause(h, rd, waited_ms);
			if (waited_ms - rd->excused_ms < WAIT_MAX_MS) {
				want_commit(rd);
				wants_loan |= should_borrow(rd, waited_ms);
				continue;
			}
			err = accepts_visible(rd) ? 0 : fail_late(rd);
		}
		list_del(i);
		request_finish(r, err || is_gone ? err : run_handler(rd));
	}
	apply_want_loan(h->parts.apply, wants_loan);
	if (list_empty(&b->waiting))
		(void)uv_timer_stop(&b->tick);
}

static void on_tick(uv_timer_t *timer)
{
	struct barriers *b = timer->data;

	check_waiting(b->host, b);
}

static void begin_wait(struct barriers *b, const struct read *first)
{
	struct read *rd =
	    arena_alloc(&request_ref(first->request)->arena, sizeof(*rd));

	*rd = *first;
	if (list_empty(&b->waiting))
		(void)uv_timer_start(
		    &b->tick, on_tick, WAIT_TICK_MS, WAIT_TICK_MS);
	list_add_tail(&b->waiting, &rd->node);
}

/* Return true if a test has deferred the read to the loop's next iteration. */
static bool begin_forced_wait(struct barriers *b, const struct read *first)
{
	if (!tally_wait_is_forced())
		return false;
	begin_wait(b, first);
	(void)uv_timer_start(&b->tick, on_tick, 0, WAIT_TICK_MS);
	return true;
}

int read_barrier_run(struct request *r, enum op_barrier barrier)
{
	struct barriers *b = host_state(r->host, &read_barrier_service);
	struct read first = {.request = r, .barrier = barrier};
	struct apply *apply = r->host->parts.apply;
	int err = parse_consistency(r, &first);

	if (!err)
		err = check_node(r);
	if (err)
		return err;
	/* Locks have no revision that min_revision could refer to. */
	if (barrier == OP_BARRIER_LOCKS)
		first.consistency = LINEARIZABLE;
	choose_index(b, &first);
	if (begin_forced_wait(b, &first))
		return 0;
	if (is_satisfied(&first))
		return run_handler(&first);
	begin_wait(b, &first);
	if (!first.may_borrow)
		apply_want(apply, apply_executed(apply));
	return 0;
}

int read_barrier_try(struct request *r, read_report_fn *fn)
{
	struct barriers *b = host_state(r->host, &read_barrier_service);
	struct read first = {.request = r, .report = fn};
	const int err = parse_consistency(r, &first);

	if (err)
		return err;
	if (first.consistency != LINEARIZABLE || !may_become_current(r->host))
		return fn(r, false);
	choose_index(b, &first);
	if (begin_forced_wait(b, &first))
		return 0;
	if (has_executed(&first))
		return fn(r, true);
	begin_wait(b, &first);
	want_commit(&first);
	return 0;
}

/* --- ReadIndex rounds */

static void on_retry(uv_timer_t *timer)
{
	struct barriers *b = timer->data;

	b->round_running = false;
}

static void end_round(int err, uint64_t index, void *arg)
{
	struct barriers *b = arg;

	list_each(i, &b->waiting)
	{
		struct read *rd = list_of(i, struct read, node);

		if (rd->round != b->round)
			continue;
		rd->round = err ? b->round + 1 : 0;
		rd->index = err ? 0 : index;
		b->round_wanted |= err != 0;
	}
	if (err)
		(void)uv_timer_start(&b->retry, on_retry, ROUND_RETRY_MS, 0);
	else
		b->round_running = false;
	check_waiting(b->host, b);
}

static void begin_round(struct host *h, void *state)
{
	struct barriers *b = state;

	if (!b->round_wanted || b->round_running)
		return;
	b->round_wanted = false;
	b->round_running = true;
	b->round++;
	cluster_read_index_direct(h->parts.cluster, end_round, b);
}

static void on_rounds_stopped(void *host)
{
	host_job_end(host);
}

static void stop_rounds(struct host *h, void *state)
{
	(void)state;
	if (!h->parts.cluster)
		return;
	host_job_begin(h);
	cluster_stop_direct(h->parts.cluster, on_rounds_stopped, h);
}

static void on_init(struct host *h, void *state)
{
	struct barriers *b = state;

	b->host = h;
	list_init(&b->waiting);
	(void)uv_timer_init(h->opts.loop, &b->tick);
	(void)uv_timer_init(h->opts.loop, &b->retry);
	b->tick.data = b->retry.data = b;
}

static void on_close(struct host *h, void *state)
{
	struct barriers *b = state;
	struct list *i;

	(void)h;
	while ((i = list_pop(&b->waiting)))
		request_unref(list_of(i, struct read, node)->request);
}

const struct service read_barrier_service = {
    .size = sizeof(struct barriers),
    .init = on_init,
    .on = {[SERVICE_VISIBLE] = check_waiting,
	[SERVICE_IDLE] = begin_round,
	[SERVICE_CANCEL] = stop_rounds,
	[SERVICE_CLOSE] = on_close},
};
