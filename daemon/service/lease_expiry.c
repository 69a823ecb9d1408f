// SPDX-License-Identifier: Apache-2.0
/* Scans the sessions once per second and proposes to end the expired ones.
 *
 * Ending a session serves the queues of all its files, while other writes wait.
 * Each tenant therefore has only a few expiries in flight, and a budget of
 * execution time per scan. The next scan finds the remaining sessions again. */
#include <config.h>

#include "daemon/service/lease_expiry.h"

#include <stdlib.h>

#include "base/log.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"
#include "daemon/service/lease.h"
#include "fsm/query.h"

enum { IN_FLIGHT_MAX = 4, BUDGET_MS = LEASE_TICK_MS / 10 };

struct lease_expiry {
	struct host *host;
	struct lease_timers *leases;
	uint64_t term; /* of the latest scan */
	struct list backlogs;
};

/* The expired sessions of one tenant. */
struct backlog {
	struct list node;
	struct lease_expiry *service;
	uint32_t tenant;
	struct list due; /* expiries that have not been proposed */
	unsigned in_flight;
	int64_t cost_ns; /* of those that have ended since the scan */
};

struct expiry {
	struct task task; /* its node also links backlog.due */
	struct proposal proposal;
	uint64_t session;
	uint64_t renewals;
	char holder[LOCK_NAME_MAX + 1];
};

/* --- Proposals */

static void on_result(struct proposal *p);

static bool may_propose(const struct backlog *b)
{
	const struct host *h = b->service->host;
	uint64_t term;

	if (b->in_flight >= IN_FLIGHT_MAX ||
	    b->cost_ns >= (int64_t)BUDGET_MS * NS_PER_MS)
		return false;
	/* A new term restarts every lease. */
	return h->parts.node && node_leads(h->parts.node, &term) &&
	       term == b->service->term;
}

static void propose_due(struct backlog *b)
{
	while (!list_empty(&b->due) && may_propose(b)) {
		struct expiry *e =
		    list_of(b->due.next, struct expiry, task.node);
		const struct cmd cmd = {.type = CMD_SESSION_EXPIRE,
		    .space = TALLY_SPACE_KEYS,
		    .session = {.id = e->session, .renewals = e->renewals}};

		/* A direct proposal is never forwarded to a new leader. */
		e->proposal = (struct proposal){
		    .direct = true, .on_done = on_result, .arg = b};
		list_del(&e->task.node);
		if (host_propose(b->service->host, &cmd, &e->proposal)) {
			free(e);
			return;
		}
		b->in_flight++;
	}
}

static void on_expired(struct task *t)
{
	struct expiry *e = list_of(t, struct expiry, task);
	struct proposal *p = &e->proposal;
	struct backlog *b = p->arg;

	if (!p->err && !p->result.err) {
		metrics_add(METRIC_LEASES_EXPIRED, 1);
		tally_log(TALLY_LOG_WARN,
		    "a session was not renewed in time, its locks are released",
		    F_U64("session", e->session), F_STR("holder", e->holder),
		    F_U64("locks", (uint64_t)p->result.number), F_END);
	}
	b->in_flight--;
	b->cost_ns += p->cost_ns;
	if (!p->err)
		propose_due(b);
	host_proposal_fini(p);
	free(e);
}

/* Runs on any thread. */
static void on_result(struct proposal *p)
{
	struct expiry *e = list_of(p, struct expiry, proposal);
	const struct backlog *b = p->arg;

	e->task.run = on_expired;
	host_post(b->service->host, &e->task);
}

/* --- Scans */

static struct backlog *backlog_get(struct lease_expiry *s, uint32_t tenant)
{
	struct backlog *b;

	list_each(i, &s->backlogs)
	{
		b = list_of(i, struct backlog, node);
		if (b->tenant == tenant)
			return b;
	}
	b = tally_new(struct backlog);
	b->service = s;
	b->tenant = tenant;
	list_init(&b->due);
	list_add_tail(&s->backlogs, &b->node);
	return b;
}

static void forget_scan(struct lease_expiry *s)
{
	list_each_safe(i, next, &s->backlogs)
	{
		struct backlog *b = list_of(i, struct backlog, node);
		struct list *due;

		while ((due = list_pop(&b->due)))
			free(list_of(due, struct expiry, task.node));
		b->cost_ns = 0;
		if (b->in_flight)
			continue;
		list_del(i);
		free(b);
	}
}

static int on_session(const struct lock_session *session, void *arg)
{
	struct lease_expiry *s = arg;
	struct expiry *e;

	if (!lease_is_due(s->leases, session))
		return 0;
	e = tally_new(struct expiry);
	e->session = session->id;
	e->renewals = session->renewals;
	if (session->name.len)
		memcpy(e->holder, session->name.p, session->name.len);
	list_add_tail(&backlog_get(s, session->tenant)->due, &e->task.node);
	return 0;
}

static void on_second(struct host *h, void *state)
{
	struct lease_expiry *s = state;
	struct store_txn *t;
	int err;

	forget_scan(s);
	/* Avoid needless reads, which would block on a hung disk. */
	if (!apply_view(h->parts.apply).sessions ||
	    !node_leads(h->parts.node, &s->term) || host_refusal(h)) {
		lease_forget(s->leases);
		return;
	}
	if (host_snapshot_latest(h, &t))
		return;
	lease_begin(s->leases, s->term, tally_clock_mono_ms());
	err = query_sessions(t, on_session, s);
	lease_end(s->leases);
	if (err)
		tally_log(TALLY_LOG_ERROR, "cannot read the lock sessions",
		    F_STR("reason", tally_err_text(err)), F_END);
	list_each(i, &s->backlogs)
	{
		propose_due(list_of(i, struct backlog, node));
	}
}

/* --- Life cycle */

static void on_init(struct host *h, void *state)
{
	struct lease_expiry *s = state;

	s->host = h;
	s->leases = lease_new();
	list_init(&s->backlogs);
}

/* Every proposal has completed by now. */
static void on_close(struct host *h, void *state)
{
	struct lease_expiry *s = state;

	(void)h;
	forget_scan(s);
	lease_free(s->leases);
}

const struct service lease_expiry_service = {
    .size = sizeof(struct lease_expiry),
    .init = on_init,
    .on = {[SERVICE_SECOND] = on_second, [SERVICE_CLOSE] = on_close},
};
