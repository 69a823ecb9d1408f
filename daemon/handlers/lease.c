// SPDX-License-Identifier: Apache-2.0
/*
 * The leader looks once a second for sessions that were not renewed in time,
 * and proposes their end.
 */
#include <config.h>

#include "daemon/api/api_priv.h"

#include <stdlib.h>

#include "base/log.h"
#include "base/mem.h"
#include "daemon/service/lease.h"
#include "daemon/metrics/metrics.h"

enum { LEASE_ENDS_MAX = 256 }; /* proposed at one look */

struct lease_end {
	struct proposal p; /* first: on_ended gets it */
	uint64_t session;
	char name[LOCK_NAME_MAX + 1];
};

/* On F or R. */
static void on_ended(struct proposal *p)
{
	struct lease_end *e = (struct lease_end *)(void *)p;

	if (!p->err && !p->result.err) {
		metrics_add(METRIC_LEASES_EXPIRED, 1);
		tally_log(TALLY_LOG_WARN,
		    "a session was not renewed in time, its locks are released",
		    F_U64("session", e->session), F_STR("holder", e->name),
		    F_U64("locks", (uint64_t)p->result.number), F_END);
	}
	if (!p->err)
		cmd_result_fini(&p->result);
	tally_buf_fini(&p->op);
	free(e);
}

static void lease_propose(struct api *a, const struct lock_session *s)
{
	struct cmd op = {.type = CMD_SESSION_EXPIRE,
	    .space = TALLY_SPACE_KEYS,
	    .session = s->id,
	    .version = s->renewals};
	struct lease_end *e = tally_alloc(sizeof(*e));

	e->session = s->id;
	for (size_t i = 0; i < s->name.len; i++)
		e->name[i] = (char)s->name.p[i];
	e->p.direct = true;
	e->p.on_done = on_ended;
	tally_buf_init(&e->p.op, CMD_ENTRY_MAX);
	cmd_encode(&op, &e->p.op);
	if (!node_propose(a->node, &e->p))
		return;
	tally_buf_fini(&e->p.op); /* the next look is soon */
	free(e);
}

struct lease_look {
	struct api *api;
	unsigned ended;
};

static int on_session(const struct lock_session *s, void *arg)
{
	struct lease_look *l = arg;

	if (lease_is_due(l->api->leases, s) && l->ended < LEASE_ENDS_MAX) {
		l->ended++;
		lease_propose(l->api, s);
	}
	return 0;
}

void api_lease_second(struct api *a)
{
	struct lease_look l = {.api = a};
	struct apply_view v;
	struct store_txn *t;
	uint64_t term;
	int err;

	apply_view(a->apply, &v);
	/* without need nothing is read: it waits for a disk that hangs */
	if (!v.sessions || !node_leads(a->node, &term) || a->out_of_service) {
		lease_forget(a->leases);
		return;
	}
	if (api_reader(a, apply_visible(a->apply), &t))
		return;
	lease_begin(a->leases, term, tally_clock_mono_ms());
	err = query_sessions(t, on_session, &l);
	lease_end(a->leases);
	if (err)
		tally_log(TALLY_LOG_ERROR, "sessions cannot be read",
		    F_STR("reason", tally_err_text(err)), F_END);
}
