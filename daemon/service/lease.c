// SPDX-License-Identifier: Apache-2.0
/* Lease deadlines, merged from one sorted scan into the next. */
#include <config.h>

#include "daemon/service/lease.h"

#include <stdlib.h>

#include "base/mem.h"

struct lease {
	uint64_t session;
	uint64_t renewals;
	tally_msec until;
};

struct lease_list {
	struct lease *v;
	size_t n;
	size_t cap;
};

struct lease_timers {
	uint64_t term; /* 0 = not the leader */
	tally_msec now;
	tally_msec shift;       /* length of a suspension before this scan */
	struct lease_list was;  /* the previous scan */
	struct lease_list seen; /* the current scan */
	size_t at;              /* position in was */
};

struct lease_timers *lease_new(void)
{
	return tally_new(struct lease_timers);
}

void lease_free(struct lease_timers *k)
{
	if (!k)
		return;
	free(k->was.v);
	free(k->seen.v);
	free(k);
}

void lease_forget(struct lease_timers *k)
{
	k->term = 0;
	k->was.n = 0;
}

void lease_begin(struct lease_timers *k, uint64_t term, tally_msec now)
{
	tally_msec passed = now - k->now;

	if (term != k->term)
		lease_forget(k);
	k->shift = k->was.n && passed > LEASE_LATE_MS ? passed : 0;
	k->term = term;
	k->now = now;
	k->seen.n = 0;
	k->at = 0;
}

static void lease_add(struct lease_list *l, const struct lease *e)
{
	if (l->n == l->cap) {
		l->cap = l->cap ? 2 * l->cap : 64;
		l->v = tally_realloc(l->v, l->cap * sizeof(*l->v));
	}
	l->v[l->n++] = *e;
}

bool lease_is_due(struct lease_timers *k, const struct lock_session *s)
{
	struct lease e = {s->id, s->renewals, k->now + s->ttl_ms};
	const struct lease *old;

	while (k->at < k->was.n && k->was.v[k->at].session < s->id)
		k->at++;
	old = k->at < k->was.n ? &k->was.v[k->at] : NULL;
	if (old && old->session == s->id && old->renewals == s->renewals)
		e.until = old->until + k->shift;
	lease_add(&k->seen, &e);
	return e.until <= k->now;
}

void lease_end(struct lease_timers *k)
{
	struct lease_list was = k->was;

	k->was = k->seen;
	k->seen = was;
}
