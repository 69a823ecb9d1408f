// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"

#include <stdlib.h>

#include "daemon/service/lease.h"

/* Lease measurement by the leader, and a simulation with leader changes, clock
 * drift and unresponsive holders. */

static struct lease_timers *k;

static void on_open(void)
{
	k = lease_new();
}

static void on_close(void)
{
	lease_free(k);
}

/* Check one session once. */
static bool check_session(uint64_t term, tally_msec now, uint64_t renewals)
{
	struct lock_session s = {
	    .id = 7, .ttl_ms = 10000, .renewals = renewals};
	bool due;

	lease_begin(k, term, now);
	due = lease_is_due(k, &s);
	lease_end(k);
	return due;
}

START_TEST(a_lease_ends_when_it_was_not_renewed)
{
	ck_assert(!check_session(1, 1000, 0));
	for (tally_msec now = 2000; now < 11000; now += 1000)
		ck_assert(!check_session(1, now, 0));
	ck_assert(check_session(1, 11000, 0));
	ck_assert(check_session(1, 12000, 0)); /* until it is closed */
	ck_assert(!check_session(1, 13000, 1));
}
END_TEST

START_TEST(a_renewal_begins_a_lease)
{
	ck_assert(!check_session(1, 0, 0));
	for (tally_msec now = 1000; now <= 60000; now += 1000)
		ck_assert(!check_session(1, now, (uint64_t)now / 9000));
}
END_TEST

START_TEST(a_new_leader_grants_a_whole_lease)
{
	ck_assert(!check_session(1, 0, 0));
	for (tally_msec now = 1000; now < 10000; now += 1000)
		ck_assert(!check_session(1, now, 0));
	for (tally_msec now = 10000; now < 20000; now += 1000)
		ck_assert(!check_session(2, now, 0));
	ck_assert(check_session(2, 20000, 0));
	lease_forget(k); /* leadership was interrupted within the term */
	ck_assert(!check_session(2, 21000, 0));
}
END_TEST

/* The leader was paused, so renewals are waiting in its sockets. */
START_TEST(time_that_stood_still_is_not_counted)
{
	ck_assert(!check_session(1, 0, 0));
	for (tally_msec now = 1000; now <= 9000; now += 1000)
		ck_assert(!check_session(1, now, 0));
	ck_assert(!check_session(1, 69000, 0));
	ck_assert(check_session(1, 70000, 0));
}
END_TEST

START_TEST(each_session_has_its_own)
{
	struct lock_session s = {.ttl_ms = 5000};

	for (tally_msec now = 0; now <= 20000; now += 1000) {
		lease_begin(k, 1, now);
		for (uint64_t id = 1; id <= 300; id++) {
			s.id = id;
			s.renewals = id % 3 ? 0 : (uint64_t)now / 3000;
			if (id % 5 == 0 && now >= 3000)
				continue; /* closed */
			RUN_MUST(lease_is_due(k, &s) ==
				 (id % 3 != 0 && now >= 5000));
		}
		lease_end(k);
	}
}
END_TEST

/* --- Simulation. A step is 100 ms of real time. */

enum {
	SIM_STEPS = 20000,
	SIM_STEP_MS = 100,
	SIM_HOLDERS = 5,
	SIM_LEASE_MS = 5000,
};

struct holder {
	uint64_t session;
	uint64_t wait;
	bool holds;       /* according to the last response */
	int64_t until_ms; /* end of the lease on the holder's clock */
	int64_t renew_ms;
	int64_t deaf_ms; /* partitioned until this time */
};

struct sim {
	struct tfsm f;
	uint64_t seed;
	int64_t ms;
	uint64_t term;
	int64_t clock_ms; /* the leader's clock, with an arbitrary origin */
	int64_t no_leader_ms;
	int64_t look_ms;
	uint64_t ino;
	struct holder h[SIM_HOLDERS];
	unsigned granted;
	unsigned expired;
	unsigned lost;
};

static struct cmd sim_op(
    const struct sim *s, enum cmd_type type, const struct holder *h)
{
	struct cmd op = tfsm_op(type, "");

	if (type == CMD_LOCK || type == CMD_UNLOCK) {
		op.lock.session.id = h->session;
		op.ino = s->ino;
	} else {
		op.session.id = h->session;
	}
	return op;
}

static bool sim_chance(struct sim *s, unsigned one_in)
{
	return run_rand(&s->seed) % one_in == 0;
}

/* Change the leader. Each leader has its own clock. */
static void sim_leader(struct sim *s)
{
	if (!sim_chance(s, 150))
		return;
	s->term++;
	s->no_leader_ms = s->ms + (int64_t)(run_rand(&s->seed) % 1500);
	s->clock_ms = (int64_t)(run_rand(&s->seed) % 1000000);
	s->look_ms = s->no_leader_ms;
}

struct due {
	uint64_t id[SIM_HOLDERS * 4];
	uint64_t renewals[SIM_HOLDERS * 4];
	size_t n;
};

static int on_due(const struct lock_session *ls, void *arg)
{
	struct due *d = arg;

	if (lease_is_due(k, ls)) {
		d->id[d->n] = ls->id;
		d->renewals[d->n++] = ls->renewals;
	}
	return 0;
}

static void sim_look(struct sim *s)
{
	struct due d = {.n = 0};
	struct store_txn *t;

	if (s->ms < s->no_leader_ms || s->ms < s->look_ms)
		return;
	s->look_ms = s->ms + LEASE_TICK_MS;
	ck_assert_int_eq(store_begin_read(s->f.store, &t), 0);
	lease_begin(k, s->term, s->clock_ms + s->ms);
	ck_assert_int_eq(query_sessions(t, on_due, &d), 0);
	lease_end(k);
	store_abort(t);
	for (size_t i = 0; i < d.n; i++) {
		struct cmd op = tfsm_op(CMD_SESSION_EXPIRE, "");

		op.session.id = d.id[i];
		op.session.renewals = d.renewals[i];
		op.tenant.len = 0;
		ck_assert_int_eq(tfsm_run(&s->f, &op), 0);
		s->expired++;
	}
}

/* At most one client may believe that it holds the lock. */
static void sim_check(struct sim *s)
{
	unsigned believers = 0;

	for (int i = 0; i < SIM_HOLDERS; i++)
		believers += s->h[i].holds && s->ms < s->h[i].until_ms;
	RUN_MUST_MSG(believers <= 1, "%u hold one lock at %lld ms", believers,
	    (long long)s->ms);
}

static void sim_drop(struct holder *h)
{
	*h = (struct holder){.deaf_ms = h->deaf_ms};
}

static bool sim_is_reached(const struct sim *s, const struct holder *h)
{
	return s->ms >= s->no_leader_ms && s->ms >= h->deaf_ms;
}

static void sim_renew(struct sim *s, struct holder *h)
{
	struct cmd op = sim_op(s, CMD_SESSION_RENEW, h);
	int err = tfsm_run(&s->f, &op);

	if (err == TALLY_ESESSION) {
		s->lost++;
		sim_drop(h);
		return;
	}
	ck_assert_int_eq(err, 0);
	/* A lost response does not extend the lease. */
	if (sim_chance(s, 10))
		return;
	h->until_ms = s->ms + SIM_LEASE_MS;
	h->renew_ms = s->ms + SIM_LEASE_MS / 3;
}

static void sim_request(struct sim *s, struct holder *h)
{
	struct cmd op = tfsm_op(CMD_SESSION_OPEN, "");

	if (!h->session) {
		op.session.lease_ms = SIM_LEASE_MS;
		ck_assert_int_eq(tfsm_run(&s->f, &op), 0);
		h->session = (uint64_t)s->f.r.number;
		h->until_ms = s->ms + SIM_LEASE_MS;
		h->renew_ms = s->ms + SIM_LEASE_MS / 3;
	}
	op = sim_op(s, CMD_LOCK, h);
	op.lock.wait = h->wait = 1;
	if (tfsm_run(&s->f, &op) == TALLY_ESESSION) {
		sim_drop(h);
		return;
	}
	h->holds = s->f.r.succeeded;
	s->granted += h->holds;
}

static void sim_holder(struct sim *s, struct holder *h)
{
	struct cmd op;

	if (h->session && s->ms >= h->until_ms) { /* expired locally */
		s->lost += h->holds;
		sim_drop(h);
	}
	if (sim_chance(s, 400))
		h->deaf_ms = s->ms + (int64_t)(run_rand(&s->seed) % 20000);
	if (!sim_is_reached(s, h))
		return;
	if (h->session && s->ms >= h->renew_ms)
		sim_renew(s, h);
	if (!h->holds && (h->wait || sim_chance(s, 20))) {
		sim_request(s, h); /* a retry is the same request */
	} else if (h->holds && sim_chance(s, 15)) {
		op = sim_op(s, CMD_SESSION_CLOSE, h);
		(void)tfsm_run(&s->f, &op);
		sim_drop(h);
	}
}

START_RANDOM_TEST(no_two_believe_to_hold_one_lock, 1)
{
	struct sim s = {.seed = run_seed(), .term = 1};

	tfsm_open(&s.f);
	ck_assert_int_eq(tfsm_set(&s.f, "f", ""), 0);
	s.ino = s.f.r.attr.ino;
	for (int i = 0; i < SIM_STEPS; i++, s.ms += SIM_STEP_MS) {
		sim_leader(&s);
		sim_look(&s);
		for (int n = 0; n < SIM_HOLDERS; n++) {
			sim_holder(&s, &s.h[n]);
			sim_check(&s);
		}
		if (i % 1000 == 0)
			tfsm_audit(&s.f);
	}
	/* Every kind of event has occurred. */
	ck_assert_uint_gt(s.granted, 100);
	ck_assert_uint_gt(s.expired, 5);
	ck_assert_uint_gt(s.lost, 5);
	/* A silent holder expires under any leader. */
	s.no_leader_ms = 0;
	for (int i = 0; i < 200; i++, s.ms += SIM_STEP_MS)
		sim_look(&s);
	for (int n = 0; n < SIM_HOLDERS; n++) {
		struct cmd op = sim_op(&s, CMD_SESSION_RENEW, &s.h[n]);

		ck_assert_int_eq(tfsm_run(&s.f, &op), TALLY_ESESSION);
	}
	tfsm_close(&s.f);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {a_lease_ends_when_it_was_not_renewed,
	    a_renewal_begins_a_lease, a_new_leader_grants_a_whole_lease,
	    time_that_stood_still_is_not_counted, each_session_has_its_own,
	    no_two_believe_to_hold_one_lock};

	return RUN_TESTS_WITHIN("lease", on_open, on_close, tests);
}
