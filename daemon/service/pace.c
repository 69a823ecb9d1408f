// SPDX-License-Identifier: Apache-2.0
/* The tenants' debts of execution time, and the writes that wait for them. */
#include <config.h>

#include "daemon/service/pace.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"

enum {
	FREE_MS = 1,   /* of each write; the rate bounds that part */
	SLOWDOWN = 10, /* the charge for one unit of execution time */
	CREDIT_MS =
	    10000, /* of charges that an idle tenant need not wait for */
	/* One large command alone must not make the next write fail. */
	CHARGE_MAX_MS = CREDIT_MS + NODE_WAIT_MS - 500,
	POLL_MS = 10,
};

/* A tenant that has unpaid charges, or writes that are waiting or visiting. */
struct account {
	struct list node;
	struct list waiting; /* tickets, oldest first */
	int64_t paid_ns;  /* monotonic; when its charges will have been paid */
	bool is_visiting; /* a command with visits_tree is in flight */
	bool is_reported;
	uint8_t tenant_len;
	uint8_t tenant[TALLY_TENANT_MAX];
};

struct pacer {
	struct list accounts;
	uv_timer_t poll; /* runs while there are accounts */
};

/* --- Accounts */

static struct pacer *pacer_of(const struct pace_ticket *t)
{
	return host_state(t->host, &pace_service);
}

static struct account *account_find(const struct pace_ticket *t)
{
	list_each(i, &pacer_of(t)->accounts)
	{
		struct account *a = list_of(i, struct account, node);

		if (tally_bytes_eq(tally_bytes(a->tenant, a->tenant_len),
			tally_bytes(t->tenant, t->tenant_len)))
			return a;
	}
	return NULL;
}

static void on_poll(uv_timer_t *timer);

static struct account *account_get(const struct pace_ticket *t)
{
	struct account *a = account_find(t);
	struct pacer *s = pacer_of(t);

	if (a)
		return a;
	a = tally_new(struct account);
	list_init(&a->waiting);
	a->tenant_len = t->tenant_len;
	memcpy(a->tenant, t->tenant, t->tenant_len);
	if (list_empty(&s->accounts) && !uv_is_closing((uv_handle_t *)&s->poll))
		(void)uv_timer_start(&s->poll, on_poll, POLL_MS, POLL_MS);
	list_add_tail(&s->accounts, &a->node);
	return a;
}

static bool is_in_debt(const struct account *a)
{
	return a->paid_ns - tally_clock_mono_ns() >
	       (int64_t)CREDIT_MS * NS_PER_MS;
}

static void charge(struct account *a, int64_t executed_ns)
{
	const int64_t now_ns = tally_clock_mono_ns();

	a->paid_ns = MAX(a->paid_ns, now_ns) +
		     MIN((executed_ns - FREE_MS * NS_PER_MS) * SLOWDOWN,
			 (int64_t)CHARGE_MAX_MS * NS_PER_MS);
	if (a->is_reported || !is_in_debt(a))
		return;
	a->is_reported = true;
	tally_log(TALLY_LOG_WARN,
	    "delaying a tenant's writes, because they have held up all others",
	    F_BYTES("tenant_id", tally_bytes(a->tenant, a->tenant_len)), F_END);
}

/* --- Submission */

static bool must_wait(const struct account *a, const struct pace_ticket *t)
{
	return is_in_debt(a) || (t->visits_tree && a->is_visiting);
}

static int submit(struct pace_ticket *t)
{
	struct tally_errmsg unused;
	int err = host_check_serving(t->host, TALLY_ENOQUORUM, &unused);

	if (!err)
		err = node_propose(t->host->parts.node, t->proposal);
	if (!err && t->visits_tree)
		account_get(t)->is_visiting = true;
	return err;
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

/* Submit the waiting writes whose turn has come, and refuse overdue ones. */
static void release(struct account *a)
{
	const tally_msec now_ms = tally_clock_mono_ms();

	list_each_safe(i, next, &a->waiting)
	{
		struct pace_ticket *t =
		    list_of(i, struct pace_ticket, task.node);
		int err = 0;

		if (t->http && http_req_is_over(t->http)) {
			err = TALLY_EINTR;
		} else if (t->host->is_stopping) {
			err = TALLY_ENOQUORUM;
		} else if (!must_wait(a, t)) {
			err = submit(t);
		} else if (now_ms - t->since_ms >= NODE_WAIT_MS) {
			t->proposal->limit = WRITE_LIMIT_PACE;
			err = TALLY_EBUSY;
		} else {
			continue;
		}
		list_del(i);
		if (err)
			refuse(t, err);
	}
}

static void on_result(struct proposal *p)
{
	struct pace_ticket *t = p->arg;

	if (p->executed_ns > FREE_MS * NS_PER_MS)
		charge(account_get(t), p->executed_ns);
	if (t->visits_tree) {
		struct account *a = account_get(t);

		a->is_visiting = false;
		release(a);
	}
	t->on_done(p);
}

static int admit(struct pace_ticket *t)
{
	struct account *a = account_find(t);

	if (!a || t->host->is_stopping)
		return submit(t);
	/* It must not overtake writes whose wait has ended since the poll. */
	if (!is_in_debt(a))
		release(a);
	if (!must_wait(a, t))
		return submit(t);
	list_add_tail(&a->waiting, &t->task.node);
	return 0;
}

static bool is_exempt(const struct cmd *cmd)
{
	if (cmd->space == TALLY_SPACE_AUTH || cmd->type == CMD_LOCK ||
	    cmd->type == CMD_UNLOCK || cmd->type == CMD_LOCK_REVOKE)
		return true;
	return cmd->type != CMD_TXN &&
	       !cmd_has(cmd->type, CMD_T_PATH | CMD_T_SCOPE);
}

static bool visits_tree(const struct cmd *cmd)
{
	return cmd->type == CMD_RENAME || (cmd_has(cmd->type, CMD_T_SCOPE) &&
					      cmd->type != CMD_ROLLOUT_REPORT);
}

static int prepare(struct host *h, const struct cmd *cmd, struct proposal *p,
    struct pace_ticket *t)
{
	tally_buf_init(&p->op, CMD_ENTRY_MAX);
	cmd_encode(cmd, &p->op);
	*t = (struct pace_ticket){.host = h,
	    .proposal = p,
	    .on_done = p->on_done,
	    .since_ms = tally_clock_mono_ms(),
	    .visits_tree = visits_tree(cmd),
	    .tenant_len = (uint8_t)MIN(cmd->tenant.len, sizeof(t->tenant))};
	if (t->tenant_len)
		memcpy(t->tenant, cmd->tenant.p, t->tenant_len);
	p->on_done = on_result;
	p->arg = t;
	return p->op.err;
}

int pace_propose(struct host *h, const struct cmd *cmd, struct proposal *p,
    struct pace_ticket *t, const struct http_req *http)
{
	int err;

	if (is_exempt(cmd))
		return host_propose(h, cmd, p);
	err = prepare(h, cmd, p, t);
	t->http = http;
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

/* --- Life cycle */

static void on_poll(uv_timer_t *timer)
{
	struct pacer *s = timer->data;

	list_each_safe(i, next, &s->accounts)
	{
		struct account *a = list_of(i, struct account, node);

		release(a);
		if (!a->is_visiting && list_empty(&a->waiting) &&
		    a->paid_ns <= tally_clock_mono_ns()) {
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
