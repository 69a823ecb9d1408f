// SPDX-License-Identifier: Apache-2.0
/* Scans the sessions once per second and proposes to end the expired ones. */
#include <config.h>

#include "daemon/service/lease_expiry.h"

#include <stdlib.h>

#include "base/log.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"
#include "daemon/service/lease.h"
#include "fsm/query.h"

enum { EXPIRIES_PER_SCAN = 256 };

struct lease_expiry {
	struct host *host;
	struct lease_timers *leases;
	unsigned proposed; /* in the current scan */
};

struct expiry {
	struct proposal proposal;
	uint64_t session;
	char holder[LOCK_NAME_MAX + 1];
};

/* Runs on any thread. */
static void on_expired(struct proposal *p)
{
	struct expiry *e = list_of(p, struct expiry, proposal);

	if (!p->err && !p->result.err) {
		metrics_add(METRIC_LEASES_EXPIRED, 1);
		tally_log(TALLY_LOG_WARN,
		    "a session was not renewed in time, its locks are released",
		    F_U64("session", e->session), F_STR("holder", e->holder),
		    F_U64("locks", (uint64_t)p->result.number), F_END);
	}
	host_proposal_fini(p);
	free(e);
}

static int on_session(const struct lock_session *session, void *arg)
{
	const struct cmd cmd = {.type = CMD_SESSION_EXPIRE,
	    .space = TALLY_SPACE_KEYS,
	    .session = {.id = session->id, .renewals = session->renewals}};
	struct lease_expiry *s = arg;
	struct expiry *e;

	if (!lease_is_due(s->leases, session) ||
	    s->proposed == EXPIRIES_PER_SCAN)
		return 0;
	s->proposed++;
	e = tally_new(struct expiry);
	e->proposal = (struct proposal){.direct = true, .on_done = on_expired};
	e->session = session->id;
	if (session->name.len)
		memcpy(e->holder, session->name.p, session->name.len);
	if (host_propose(s->host, &cmd, &e->proposal))
		free(e); /* the next scan retries */
	return 0;
}

static void on_second(struct host *h, void *state)
{
	struct lease_expiry *s = state;
	struct store_txn *t;
	uint64_t term;
	int err;

	/* Avoid needless reads, which would block on a hung disk. */
	if (!apply_view(h->parts.apply).sessions ||
	    !node_leads(h->parts.node, &term) || host_refusal(h)) {
		lease_forget(s->leases);
		return;
	}
	if (host_snapshot_latest(h, &t))
		return;
	s->proposed = 0;
	lease_begin(s->leases, term, tally_clock_mono_ms());
	err = query_sessions(t, on_session, s);
	lease_end(s->leases);
	if (err)
		tally_log(TALLY_LOG_ERROR, "cannot read the lock sessions",
		    F_STR("reason", tally_err_text(err)), F_END);
}

static void on_init(struct host *h, void *state)
{
	struct lease_expiry *s = state;

	s->host = h;
	s->leases = lease_new();
}

static void on_close(struct host *h, void *state)
{
	struct lease_expiry *s = state;

	(void)h;
	lease_free(s->leases);
}

const struct service lease_expiry_service = {
    .size = sizeof(struct lease_expiry),
    .init = on_init,
    .on = {[SERVICE_SECOND] = on_second, [SERVICE_CLOSE] = on_close},
};
