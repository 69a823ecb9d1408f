// SPDX-License-Identifier: Apache-2.0
/* The tenants' debts of execution time, and the writes that wait for them. */
#include <config.h>

#include "daemon/service/pace.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "fsm/query.h"

enum {
	FREE_MS = 1,   /* of each request; the rate bounds that part */
	SLOWDOWN = 10, /* the charge for one unit of execution time */
	/* The charges that an idle tenant need not wait for. */
	CREDIT_MS = 10000,
	/* Less than a client's default timeout, so that one large rename after
	 * another is delayed, but does not fail. */
	CHARGE_MAX_MS = 7000,
	/* The window is what the rate admits during a slow commit. */
	WINDOW_MS = 10,
	WINDOW_MIN = 4,
	POLL_MS = 10,
};

/* A tenant that has unpaid charges, or writes that are waiting or in flight. */
struct account {
	struct list node;
	struct list waiting;         /* tickets, oldest first */
	int64_t paid_ns[PACE_DEBTS]; /* monotonic; when each will be paid */
	unsigned in_flight;
	bool is_visiting; /* one of those has may_visit_tree */
	bool is_reported;
	uint8_t tenant_len;
	uint8_t tenant[TALLY_TENANT_MAX];
};

struct pacer {
	struct list accounts;
	uv_timer_t poll; /* runs while there are accounts */
};

/* --- Accounts */

static struct tally_bytes tenant_of(const struct pace_ticket *t)
{
	return tally_bytes(t->tenant, t->tenant_len);
}

static struct account *account_find(struct host *h, struct tally_bytes tenant)
{
	struct pacer *s = host_state(h, &pace_service);

	list_each(i, &s->accounts)
	{
		struct account *a = list_of(i, struct account, node);

		if (tally_bytes_eq(
			tally_bytes(a->tenant, a->tenant_len), tenant))
			return a;
	}
	return NULL;
}

static void on_poll(uv_timer_t *timer);

static struct account *account_get(struct host *h, struct tally_bytes tenant)
{
	struct account *a = account_find(h, tenant);
	struct pacer *s = host_state(h, &pace_service);

	if (a)
		return a;
	tally_assert(tenant.len <= sizeof(a->tenant));
	a = tally_new(struct account);
	list_init(&a->waiting);
	a->tenant_len = (uint8_t)tenant.len;
	if (tenant.len)
		memcpy(a->tenant, tenant.p, tenant.len);
	if (list_empty(&s->accounts))
		(void)uv_timer_start(&s->poll, on_poll, POLL_MS, POLL_MS);
	list_add_tail(&s->accounts, &a->node);
	return a;
}

/* Return the time until a debt is within the credit, or 0. */
static int64_t delay_ns(
    const struct account *a, enum pace_debt debt, int64_t now_ns)
{
	return MAX(
	    a->paid_ns[debt] - now_ns - (int64_t)CREDIT_MS * NS_PER_MS, 0);
}

static bool is_in_debt(
    const struct account *a, const struct pace_ticket *t, int64_t now_ns)
{
	return delay_ns(a, t->debt, now_ns) > 0;
}

static void charge(struct account *a, enum pace_debt debt, int64_t cost_ns)
{
	const int64_t excess_ns = cost_ns - FREE_MS * NS_PER_MS;
	const int64_t now_ns = tally_clock_mono_ns();

	if (excess_ns <= 0)
		return;
	a->paid_ns[debt] =
	    MAX(a->paid_ns[debt], now_ns) +
	    MIN(excess_ns * SLOWDOWN, (int64_t)CHARGE_MAX_MS * NS_PER_MS);
	if (a->is_reported || !delay_ns(a, debt, now_ns))
		return;
	a->is_reported = true;
	tally_log(TALLY_LOG_WARN,
	    "delaying a tenant's requests, because they have held up all others and it has a rate limit",
	    F_BYTES("tenant_id", tally_bytes(a->tenant, a->tenant_len)), F_END);
}

static bool is_settled(const struct account *a)
{
	const int64_t now_ns = tally_clock_mono_ns();

	for (enum pace_debt debt = 0; debt < PACE_DEBTS; debt++)
		if (a->paid_ns[debt] > now_ns)
			return false;
	return !a->in_flight && list_empty(&a->waiting);
}

/* --- Submission */

static bool must_wait(
    const struct account *a, const struct pace_ticket *t, int64_t now_ns)
{
	return is_in_debt(a, t, now_ns) || a->in_flight >= t->window ||
	       (t->may_visit_tree && a->is_visiting);
}

static int submit(struct account *a, struct pace_ticket *t)
{
	struct tally_errmsg unused;
	int err = host_check_serving(t->host, TALLY_ENOQUORUM, &unused);

	if (!err)
		err = node_propose(t->host->parts.node, t->proposal);
	if (err)
		return err;
	a->in_flight++;
	a->is_visiting |= t->may_visit_tree;
	return 0;
}

/* Fail a write that has not been submitted. The mailbox completes it, so that
 * no callback runs while a queue is traversed. */
static void refuse(struct pace_ticket *t, int err)
{
	t->proposal->err = err;
	t->proposal->on_done = t->on_done;
	host_on_failed(t->proposal, t->host);
}

/* Likewise, but at once, because the mailbox may not run again. */
static void refuse_now(struct pace_ticket *t, int err)
{
	t->proposal->err = err;
	t->on_done(t->proposal);
}

/* A client that has given up cannot be told from one that has only finished
 * sending. Neither has its write applied seconds later. */
static bool is_overdue(
    const struct account *a, const struct pace_ticket *t, int64_t now_ns)
{
	return t->waited_ns >= (int64_t)NODE_WAIT_MS * NS_PER_MS ||
	       (http_req_has_eof(t->http) && is_in_debt(a, t, now_ns));
}

static int explain_overdue(struct pace_ticket *t)
{
	if (!node_view(t->host->parts.node).leader_id)
		return TALLY_ENOQUORUM;
	t->proposal->limit = WRITE_LIMIT_PACE;
	return TALLY_EBUSY;
}

/* Submit the waiting writes whose turn has come, and refuse overdue ones. */
static void release(struct account *a)
{
	const int64_t now_ns = tally_clock_mono_ns();

	list_each_safe(i, next, &a->waiting)
	{
		struct pace_ticket *t =
		    list_of(i, struct pace_ticket, task.node);
		int err;

		t->waited_ns = now_ns - t->since_ns;
		if (http_req_is_over(t->http))
			err = TALLY_EBUSY;
		else if (t->host->is_stopping)
			err = TALLY_ENOQUORUM;
		else if (!must_wait(a, t, now_ns))
			err = submit(a, t);
		else if (is_overdue(a, t, now_ns))
			err = explain_overdue(t);
		else
			continue;
		list_del(i);
		if (err)
			refuse(t, err);
	}
}

static void on_result(struct proposal *p)
{
	struct pace_ticket *t = p->arg;
	struct account *a = account_find(t->host, tenant_of(t));

	/* The service may have closed. */
	if (a) {
		charge(a, t->debt, p->cost_ns);
		a->in_flight--;
		a->is_visiting &= !t->may_visit_tree;
		release(a);
	}
	t->on_done(p);
}

static int admit(struct pace_ticket *t)
{
	struct account *a;

	if (t->host->is_stopping)
		return TALLY_ENOQUORUM;
	a = account_get(t->host, tenant_of(t));
	/* It must not overtake writes whose wait has ended since the poll. */
	if (!must_wait(a, t, tally_clock_mono_ns()))
		release(a);
	if (!must_wait(a, t, tally_clock_mono_ns()))
		return submit(a, t);
	if (!t->http)
		return TALLY_ERATE;
	list_add_tail(&a->waiting, &t->task.node);
	return 0;
}

/* --- Commands */

/* These can search for a deadlock, or serve the queues of many files. */
static bool is_on_locks(const struct cmd *cmd)
{
	return cmd->type == CMD_LOCK || cmd->type == CMD_UNLOCK ||
	       cmd->type == CMD_SESSION_CLOSE;
}

static bool is_exempt(const struct cmd *cmd)
{
	if (is_on_locks(cmd))
		return false;
	if (cmd->space == TALLY_SPACE_AUTH || cmd->type == CMD_LOCK_REVOKE)
		return true;
	return cmd->type != CMD_TXN &&
	       !cmd_has(cmd->type, CMD_T_PATH | CMD_T_SCOPE);
}

static bool is_on_tree(const struct cmd *cmd)
{
	return cmd_has(cmd->type, CMD_T_SCOPE) &&
	       cmd->type != CMD_ROLLOUT_REPORT;
}

static bool is_directory(struct store_txn *t, const struct query_scope *s,
    uint64_t at, struct tally_bytes path)
{
	uint8_t buf[TALLY_PATH_MAX];
	struct tally_attr attr;

	return !query_resolve(t, s, at, buf, &path) &&
	       !query_stat(t, s, path, &attr) && attr.kind == TALLY_KIND_DIR;
}

/* This can be wrong by the time of execution, so it only selects the debt. */
static bool renames_directory(struct host *h, const struct cmd *cmd)
{
	struct query_scope s;
	struct store_txn *t;

	if (cmd->type != CMD_RENAME || host_snapshot_latest(h, &t) ||
	    query_scope(t, cmd->space, cmd->tenant, &s))
		return false;
	return is_directory(t, &s, cmd->at, cmd->key) ||
	       is_directory(t, &s, cmd->to.at, cmd->to.key);
}

static int prepare(struct host *h, const struct cmd *cmd, struct proposal *p,
    struct pace_ticket *t)
{
	tally_buf_init(&p->op, CMD_ENTRY_MAX);
	cmd_encode(cmd, &p->op);
	*t = (struct pace_ticket){.host = h,
	    .proposal = p,
	    .on_done = p->on_done,
	    .since_ns = tally_clock_mono_ns(),
	    .window = UINT64_MAX,
	    .debt = is_on_tree(cmd) ? PACE_TREES : PACE_ENTRIES,
	    .may_visit_tree = is_on_tree(cmd) || cmd->type == CMD_RENAME,
	    .tenant_len = (uint8_t)MIN(cmd->tenant.len, sizeof(t->tenant))};
	if (t->tenant_len)
		memcpy(t->tenant, cmd->tenant.p, t->tenant_len);
	p->on_done = on_result;
	p->arg = t;
	return p->op.err;
}

int pace_propose(struct host *h, const struct cmd *cmd, struct proposal *p,
    struct pace_ticket *t, uint64_t rate, const struct http_req *http)
{
	int err;

	if (is_exempt(cmd))
		return host_propose(h, cmd, p);
	err = prepare(h, cmd, p, t);
	t->http = http;
	t->window = WINDOW_MIN + rate / (MS_PER_S / WINDOW_MS);
	if (is_on_locks(cmd))
		t->debt = PACE_LOCKS;
	else if (renames_directory(h, cmd))
		t->debt = PACE_TREES;
	if (!err)
		err = admit(t);
	if (err) {
		tally_buf_fini(&p->op);
		p->err = err;
	}
	return err;
}

static void run_posted(struct task *task)
{
	struct pace_ticket *t = list_of(task, struct pace_ticket, task);
	const int err = admit(t);

	if (err)
		refuse_now(t, err);
}

int pace_post(struct host *h, const struct cmd *cmd, struct proposal *p,
    struct pace_ticket *t)
{
	const int err = prepare(h, cmd, p, t);

	if (err)
		return err;
	t->task.run = run_posted;
	host_post(h, &t->task);
	return 0;
}

/* --- Reads */

int64_t pace_read_delay_ns(struct host *h, struct tally_bytes tenant)
{
	const struct account *a = account_find(h, tenant);

	return a ? delay_ns(a, PACE_READS, tally_clock_mono_ns()) : 0;
}

void pace_charge_read(
    struct host *h, struct tally_bytes tenant, int64_t cost_ns)
{
	if (cost_ns > FREE_MS * NS_PER_MS && !h->is_stopping)
		charge(account_get(h, tenant), PACE_READS, cost_ns);
}

/* --- Life cycle */

static void on_poll(uv_timer_t *timer)
{
	struct pacer *s = timer->data;

	list_each_safe(i, next, &s->accounts)
	{
		struct account *a = list_of(i, struct account, node);

		release(a);
		if (is_settled(a)) {
			list_del(i);
			free(a);
		}
	}
	if (list_empty(&s->accounts))
		(void)uv_timer_stop(timer);
}

static void on_init(struct host *h, void *state)
{
	struct pacer *s = state;

	list_init(&s->accounts);
	(void)uv_timer_init(h->opts.loop, &s->poll);
	s->poll.data = s;
}

static void on_close(struct host *h, void *state)
{
	struct pacer *s = state;
	struct list *i;

	(void)h;
	while ((i = list_pop(&s->accounts))) {
		struct account *a = list_of(i, struct account, node);

		while ((i = list_pop(&a->waiting)))
			refuse_now(list_of(i, struct pace_ticket, task.node),
			    TALLY_ENOQUORUM);
		free(a);
	}
}

const struct service pace_service = {
    .size = sizeof(struct pacer),
    .init = on_init,
    .on = {[SERVICE_CLOSE] = on_close},
};
