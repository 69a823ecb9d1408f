// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "sim/sim_priv.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/mem.h"
#include "fsm/query.h"

struct sim *sim;

void sim_violation(const char *fmt, ...)
{
	va_list ap;

	if (sim->violation[0])
		return;
	va_start(ap, fmt);
	(void)vsnprintf(sim->violation, sizeof(sim->violation), fmt, ap);
	va_end(ap);
}

struct raft *sim_raft(unsigned i)
{
	return &sim->nodes[i].raft;
}

raft_time sim_now(void)
{
	return sim->io.now;
}

bool sim_is_running(unsigned i)
{
	return simio_is_well(&sim->io, i);
}

/* Look up an entry in the proposer's store for the operation generator. */
static bool sim_peek(const struct cmd *op, struct tally_attr *out, void *arg)
{
	struct sim_node *n = &sim->nodes[sim->proposer];
	struct query_scope scope;
	struct store_txn *t;
	bool found;

	(void)arg;
	if (op->tenant.len == 0 || n->txn)
		return false;
	tally_assert(store_begin_read(n->store, &t) == 0);
	tally_assert(query_scope(t, TALLY_SPACE_KEYS, op->tenant, &scope) == 0);
	found = query_stat(t, &scope, op->key, out) == 0;
	store_abort(t);
	return found;
}

/* --- leadership */

static void on_barrier(struct raft_barrier *req, int status)
{
	struct sim_node *n = req->data;
	struct raft *r = sim_raft(n->index);

	if (status == 0 && raft_state(r) == RAFT_LEADER)
		n->ready_term = raft_current_term(r);
	free(req);
}

static void sim_check_leader(const struct raft *r)
{
	const raft_term term = raft_current_term(r);

	tally_assert(term < SIM_TERMS_MAX);
	SIM_CHECK(!sim->leaders[term] || sim->leaders[term] == r->id,
	    "nodes %llu and %llu lead term %llu", sim->leaders[term], r->id,
	    term);
	sim->leaders[term] = r->id;
}

/* A new leader appends a barrier, as in the daemon. */
static void on_step(void *arg)
{
	struct sim_node *n = arg;
	struct raft *r = &n->raft;
	struct raft_barrier *b;

	if (!sim_is_running(n->index) || raft_state(r) != RAFT_LEADER ||
	    n->barrier_term == raft_current_term(r))
		return;
	sim_check_leader(r);
	SIM_CHECK(n->applied <= raft_last_index(r),
	    "node %u is the leader, but its store is ahead of its log",
	    n->index + 1);
	b = tally_new(struct raft_barrier);
	b->data = n;
	if (workarounds_barrier(r, b, on_barrier)) {
		free(b);
		return;
	}
	n->barrier_term = raft_current_term(r);
	n->barrier_index = b->index;
	sim->stats.elections++;
}

static void on_tick(void *arg)
{
	struct sim_node *n = arg;

	if (n->is_fetching && n->fetch_due <= sim_now())
		node_fetch(n);
	if (n->gone_until <= sim_now())
		n->adapter.is_leader_gone = false;
	if (n->change && workarounds_is_dropped(&n->raft, n->change)) {
		workarounds_forget_change(&n->raft, n->change);
		n->change->cb(n->change, RAFT_NOSPACE);
	}
}

static void on_append(void *arg)
{
	(void)arg;
}

static void on_term(uint64_t term, void *arg)
{
	(void)term;
	(void)arg;
}

static void on_announce(uint64_t commit_index, void *arg)
{
	struct sim_node *n = arg;

	n->announced = MAX(n->announced, commit_index);
}

static void on_stream(unsigned to, unsigned from, char out[SIMIO_ADDRESS_LEN])
{
	adapter_new_stream(&sim->nodes[to].adapter, from + 1, out);
}

static bool sim_leads(unsigned i)
{
	struct raft *r = sim_raft(i);

	return sim_is_running(i) && raft_state(r) == RAFT_LEADER &&
	       sim->nodes[i].ready_term == raft_current_term(r);
}

/* Send node j the commit index without waiting for a heartbeat. */
static void sim_announce(unsigned leader, unsigned j)
{
	struct sim_node *n = &sim->nodes[leader];
	raft_index index;

	if (!sim_leads(leader) || j == leader ||
	    raft_match_index(&n->raft, j + 1, &index))
		return;
	index = MIN(index, raft_commit_index(&n->raft));
	if (index >= n->barrier_index)
		adapter_announce_commit(&n->adapter, j + 1, index);
}

/* --- Fault injection */

static void on_trace(struct raft_tracer *t, int type, const void *info)
{
	const struct raft_tracer_info *i = info;

	if (type == RAFT_TRACER_DIAGNOSTIC)
		(void)fprintf(stderr, "%llu node %u: %s\n", sim_now(),
		    ((struct sim_node *)t->impl)->index + 1,
		    i->diagnostic.message);
}

static void sim_settings(unsigned i)
{
	struct raft_tracer *t = &sim->nodes[i].tracer;
	struct raft *r = sim_raft(i);

	*t = (struct raft_tracer){
	    .version = 2, .impl = &sim->nodes[i], .emit = on_trace};
	r->tracer = getenv("TEST_SIM_TRACE") ? t : NULL;
	raft_set_pre_vote(r, true);
	raft_set_snapshot_threshold(r, 4 + gen_below(&sim->gen, 60));
	raft_set_snapshot_trailing(r, 1 + gen_below(&sim->gen, 20));
	raft_set_max_inflight_entries(r, 1 + gen_below(&sim->gen, 64));
	raft_set_install_snapshot_timeout(r, 3000);
}

/* Create what a process has in memory before raft_start. */
static void sim_boot(unsigned i)
{
	struct sim_node *n = &sim->nodes[i];
	char address[8];

	n->adapter = (struct adapter){.dir = n->dir,
	    .applied = &n->applied,
	    .on_tick = on_tick,
	    .on_step = on_step,
	    .on_append = on_append,
	    .on_term = on_term,
	    .on_announce = on_announce,
	    .can_accept = node_may_accept,
	    .arg = n};
	simio_attach(&sim->io, i, &n->adapter.io);
	adapter_wrap(&n->adapter, &n->raft);
	(void)snprintf(address, sizeof(address), "%u", i + 1);
	n->raft = (struct raft){0};
	tally_assert(raft_init(&n->raft, &n->adapter.io, &n->vtable, i + 1,
			 address) == 0);
	sim_settings(i);
}

static void sim_stop(unsigned i)
{
	simio_crash(&sim->io, i);
	raft_close(sim_raft(i), NULL);
	node_crash(&sim->nodes[i], gen_below(&sim->gen, 2));
	sim_boot(i);
	sim->stats.crashes++;
}

static void sim_start(unsigned i)
{
	node_open(&sim->nodes[i]);
	tally_assert(raft_start(sim_raft(i)) == 0);
	simio_up(&sim->io, i);
	adapter_step(&sim->nodes[i].adapter);
}

static void sim_stop_or_start(unsigned i)
{
	if (sim->io.servers[i].is_up)
		sim_stop(i);
	else
		sim_start(i);
}

static void sim_cut(unsigned i, unsigned j, uint32_t what)
{
	if (what < 2)
		sim->io.cut[i][j] = true;
	if (what < 1)
		sim->io.cut[j][i] = true;
	if (what >= 2)
		sim->io.cut[i][j] = sim->io.cut[j][i] = false;
}

/* Isolate a node in one or both directions. */
static void sim_isolate(unsigned i, bool is_deaf)
{
	for (unsigned j = 0; j < SIM_NODES; j++) {
		sim->io.cut[i][j] |= i != j;
		sim->io.cut[j][i] |= i != j && is_deaf;
	}
}

static void sim_heal(void)
{
	memset(sim->io.cut, 0, sizeof(sim->io.cut));
	for (unsigned i = 0; i < SIM_NODES; i++) {
		struct simio_server *s = &sim->io.servers[i];

		s->freeze_in = 0; /* first, because starting may write */
		if (s->is_frozen)
			sim_stop(i);
		if (!s->is_up)
			sim_start(i);
		s->disk_ms = 5;
		s->net_ms = 10;
		s->loss = 0;
		s->io->capacity = SIMIO_CAPACITY_KIB;
		s->hang_until = 0;
		sim->nodes[i].busy_until = 0;
	}
}

/* --- members */

static void on_change(struct raft_change *req, int status)
{
	struct sim_node *n = req->data;

	n->change = NULL;
	if (status == 0)
		sim->stats.changes++;
	free(req);
}

unsigned sim_voters(const struct raft_configuration *c)
{
	unsigned n = 0;

	for (unsigned i = 0; i < c->n; i++)
		n += c->servers[i].role == RAFT_VOTER;
	return n;
}

/* A node votes only if it knows that it is a voter. All voters must therefore
 * have the previous change first, or an election could become impossible. */
static bool sim_may_change(struct raft *r)
{
	const struct raft_configuration *c = &r->configuration;
	raft_index match;

	if (sim->nodes[r->id - 1].change ||
	    r->configuration_uncommitted_index || raft_transferee(r))
		return false;
	for (unsigned i = 0; i < c->n; i++)
		if (c->servers[i].role == RAFT_VOTER &&
		    (raft_match_index(r, c->servers[i].id, &match) ||
			match < r->configuration_committed_index))
			return false;
	return true;
}

static int sim_draw_role(void)
{
	static const int roles[] = {
	    RAFT_VOTER, RAFT_VOTER, RAFT_STANDBY, RAFT_SPARE};

	return roles[gen_below(&sim->gen, 4)];
}

static void sim_change(unsigned leader, unsigned j)
{
	struct raft *r = sim_raft(leader);
	const struct raft_server *s = NULL;
	int role = sim_draw_role();
	struct raft_change *req;
	char address[8];
	int rc;

	for (unsigned i = 0; i < r->configuration.n; i++)
		if (r->configuration.servers[i].id == j + 1)
			s = &r->configuration.servers[i];
	if (!sim_leads(leader) || j == leader || !sim_may_change(r) ||
	    (s && s->role == RAFT_VOTER && sim_voters(&r->configuration) < 2) ||
	    (s && s->role == role))
		return;
	(void)snprintf(address, sizeof(address), "%u", j + 1);
	req = sim->nodes[leader].change = tally_new(struct raft_change);
	req->data = &sim->nodes[leader];
	if (!s)
		rc = raft_add(r, req, j + 1, address, on_change);
	else if (gen_below(&sim->gen, 4) == 0)
		rc = raft_remove(r, req, j + 1, on_change);
	else
		rc = raft_assign(r, req, j + 1, role, on_change);
	if (rc) {
		workarounds_forget_change(r, req);
		on_change(req, rc);
	}
}

static void on_transfer(struct raft_transfer *req)
{
	free(req);
}

static void sim_transfer(unsigned leader)
{
	struct raft_transfer *req;

	if (!sim_leads(leader) || raft_transferee(sim_raft(leader)))
		return;
	req = tally_new(struct raft_transfer);
	if (raft_transfer(sim_raft(leader), req, 0, on_transfer))
		free(req);
}

/* --- one seed */

/* A follower believes, rightly or not, that the leader's process has ended. */
static void sim_suspect(unsigned i)
{
	struct sim_node *n = &sim->nodes[i];

	if (!sim_is_running(i) || raft_state(&n->raft) == RAFT_LEADER)
		return;
	n->adapter.is_leader_gone = true;
	n->gone_until = sim_now() + n->raft.election_timeout;
	adapter_campaign(&n->adapter);
}

/* Half of the time, the other nodes are healthy and make progress. */
static void sim_hang(unsigned i)
{
	if (gen_below(&sim->gen, 2))
		sim_heal();
	sim->io.servers[i].hang_until = sim_now() + gen_below(&sim->gen, 8000);
}

static void sim_trouble(unsigned i, unsigned j, uint32_t what)
{
	struct gen *g = &sim->gen;
	struct simio_server *s;

	if (gen_below(g, 3) == 0) /* the worst case */
		for (unsigned k = 0; k < SIM_NODES; k++)
			i = sim_leads(k) ? k : i;
	s = &sim->io.servers[i];
	if (what < 20)
		sim_cut(i, j, gen_below(g, 4));
	else if (what < 24)
		sim_isolate(i, gen_below(g, 2));
	else if (what < 40)
		sim_stop_or_start(i);
	else if (what < 54)
		s->freeze_in = 1 + gen_below(g, 12);
	else if (what < 60)
		sim_hang(i);
	else if (what < 66)
		s->net_ms = 1 + gen_below(g, 120);
	else if (what < 72)
		s->disk_ms = 1 + gen_below(g, 300);
	else if (what < 78)
		s->loss = gen_below(g, 2) ? 0 : gen_below(g, 40);
	else if (what < 82)
		sim->nodes[i].skew_ms = (int64_t)gen_below(g, 2000) - 1000;
	else if (what < 86)
		sim_suspect(i);
	else if (what < 88)
		sim->nodes[i].busy_until = sim_now() + gen_below(g, 3000);
	else if (what < 91)
		node_commit(&sim->nodes[i]);
	else if (what < 94)
		s->io->capacity = gen_below(g, 3) ? 0 : SIMIO_CAPACITY_KIB;
	else if (what < 97)
		sim_settings(i);
	else
		sim_heal();
}

static void sim_steps(uint32_t n)
{
	while (n-- && !sim->violation[0]) {
		simio_step(&sim->io);
		if (gen_below(&sim->gen, 3) == 0)
			read_event();
	}
}

/* Repair faults over time. */
static void sim_recover(void)
{
	for (unsigned i = 0; i < SIM_NODES; i++) {
		if (sim->io.servers[i].is_frozen)
			sim_stop(i);
		if (!sim->io.servers[i].is_up && gen_below(&sim->gen, 15) == 0)
			sim_start(i);
	}
	if (gen_below(&sim->gen, 40) == 0)
		memset(sim->io.cut, 0, sizeof(sim->io.cut));
}

static void sim_event(void)
{
	struct gen *g = &sim->gen;
	unsigned i = gen_below(g, SIM_NODES);
	unsigned j = gen_below(g, SIM_NODES);
	uint32_t what = gen_below(g, 100);

	sim_recover();
	for (unsigned k = 0; k < SIM_NODES; k++)
		sim_announce(k, j);
	if (what < sim->trouble)
		sim_trouble(i, j, gen_below(g, 100));
	else if (what < 90)
		for (i = 0; i < SIM_NODES; i++)
			if (sim_leads(i))
				sim_propose(&sim->nodes[i],
				    1 + gen_below(g, SIM_OPS_MAX - 1));
	if (what == 98)
		sim_transfer(i);
	else if (what >= 90)
		for (i = 0; i < SIM_NODES; i++)
			sim_change(i, j);
	sim_steps(gen_below(g, 8) ? gen_below(g, 20) : gen_below(g, 500));
}

static void sim_found(uint64_t seed, enum sim_flaw flaw)
{
	struct raft_configuration conf;
	unsigned voters; /* at least */

	sim = tally_new(struct sim);
	sim->flaw = flaw;
	gen_init(&sim->gen, seed);
	sim->gen.peek = sim_peek;
	sim->gen.has_foreign_keys = true;
	sim->trouble = 3 + gen_below(&sim->gen, 25);
	sim->founders = 1 + gen_below(&sim->gen, SIM_NODES);
	voters = gen_below(&sim->gen, 2) ? 3 : 1;
	simio_init(&sim->io, &sim->gen);
	sim->io.on_stream = on_stream;
	for (unsigned i = 0; i < SIM_CLIENTS; i++)
		client_init(&sim->clients[i], i);
	raft_configuration_init(&conf);
	for (unsigned i = 0; i < SIM_NODES; i++) {
		node_init(&sim->nodes[i], i);
		sim_boot(i);
		if (i < sim->founders)
			tally_assert(raft_configuration_add(&conf, i + 1,
					 sim_raft(i)->address,
					 i < voters ? RAFT_VOTER
						    : sim_draw_role()) == 0);
	}
	for (unsigned i = 0; i < sim->founders; i++)
		tally_assert(raft_bootstrap(sim_raft(i), &conf) == 0);
	raft_configuration_close(&conf);
	for (unsigned i = 0; i < SIM_NODES; i++)
		sim_start(i);
}

/* Return true if all members have applied the leader's whole log. */
static bool sim_settled(void)
{
	const struct raft_configuration *c;
	unsigned leader = SIM_NODES;

	for (unsigned i = 0; i < SIM_NODES; i++)
		if (sim_leads(i))
			leader = i;
	if (leader == SIM_NODES)
		return false;
	for (unsigned i = 0; i < SIM_CLIENTS; i++)
		if (sim->clients[i].is_busy || sim->clients[i].is_repeat)
			return false;
	c = &sim_raft(leader)->configuration;
	for (unsigned i = 0; i < c->n; i++)
		if (c->servers[i].role != RAFT_SPARE &&
		    raft_last_applied(
			sim_raft((unsigned)c->servers[i].id - 1)) !=
			raft_last_index(sim_raft(leader)))
			return false;
	return true;
}

static bool sim_is_member(unsigned node)
{
	for (unsigned i = 0; i < SIM_NODES; i++) {
		const struct raft_configuration *c =
		    &sim_raft(i)->configuration;

		for (unsigned k = 0; sim_leads(i) && k < c->n; k++)
			if (c->servers[k].id == node + 1)
				return c->servers[k].role != RAFT_SPARE;
	}
	return false;
}

static void sim_compare(void)
{
	uint8_t expected[AUDIT_DIGEST_LEN], got[AUDIT_DIGEST_LEN];
	struct store_txn *t;

	node_replay(expected);
	for (unsigned i = 0; i < SIM_NODES && !sim->violation[0]; i++) {
		struct sim_node *n = &sim->nodes[i];
		const char *violation;

		if (!sim_is_member(i))
			continue;
		node_digest(n, got);
		violation = audit_store(n->store);
		SIM_CHECK(!violation, "node %u: %s", i + 1, violation);
		SIM_CHECK(memcmp(got, expected, sizeof(got)) == 0,
		    "node %u differs from the log", i + 1);
		tally_assert(store_begin_read(n->store, &t) == 0);
		client_check(t);
		sim->stats.revisions = store_state(t)->revision;
		store_abort(t);
	}
	sim->stats.entries = sim->last;
}

static void sim_settle(void)
{
	raft_time end;

	sim_heal();
	end = sim_now() + SIM_HEAL_MS;
	while (!sim->violation[0] && !sim_settled()) {
		for (unsigned i = 0; i < SIM_NODES; i++)
			if (sim_leads(i))
				sim_propose(&sim->nodes[i], 0);
		sim_steps(10);
		SIM_CHECK(sim_now() < end, "the cluster does not converge");
	}
}

static void sim_end(void)
{
	for (unsigned i = 0; i < SIM_NODES; i++) {
		simio_crash(&sim->io, i);
		raft_close(sim_raft(i), NULL);
	}
	simio_fini(&sim->io);
	for (unsigned i = 0; i < SIM_NODES; i++)
		node_fini(&sim->nodes[i]);
	for (size_t i = 0; i < SIM_ENTRIES_MAX; i++)
		free(sim->log[i].p);
	gen_fini(&sim->gen);
	free(sim);
}

const char *sim_run(uint64_t seed, enum sim_flaw flaw, struct sim_stats *stats)
{
	static char violation[sizeof(sim->violation)];

	sim_found(seed, flaw);
	for (int step = 0; step < SIM_STEPS && !sim->violation[0]; step++)
		sim_event();
	sim_settle();
	if (!sim->violation[0])
		sim_compare();
	memcpy(violation, sim->violation, sizeof(violation));
	for (size_t i = 0; i < sizeof(*stats) / sizeof(uint64_t); i++)
		((uint64_t *)stats)[i] += ((uint64_t *)&sim->stats)[i];
	sim_end();
	return violation[0] ? violation : NULL;
}
