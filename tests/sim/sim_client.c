// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "sim/sim_priv.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/mem.h"
#include "fsm/query.h"
#include "wire/record/entry.h"

/* Each client sequentially increments its counter or creates a new key. Without
 * a response it retries at the current leader with the same idempotency key. */

static bool client_is_bump(unsigned number)
{
	return number % 3 != 2;
}

void client_init(struct sim_client *c, unsigned id)
{
	*c = (struct sim_client){.id = id};
}

static void client_key(char out[16], unsigned id, unsigned number)
{
	if (client_is_bump(number))
		(void)snprintf(out, 16, "t/%u", id);
	else
		(void)snprintf(out, 16, "t/%u-%u", id, number);
}

void client_op(struct sim_client *c, struct cmd *out)
{
	client_key(c->key, c->id, c->number);
	(void)snprintf(c->idem, sizeof(c->idem), "c%u-%u", c->id, c->number);
	*out = (struct cmd){
	    .type = client_is_bump(c->number) ? CMD_BUMP : CMD_SET,
	    .space = TALLY_SPACE_KEYS,
	    .tenant = tally_bytes_str("default"),
	    .key = tally_bytes_str(c->key),
	    .idem = tally_bytes_str(c->idem),
	    .mode = 0600,
	    .max_size = GEN_VALUE_MAX,
	};
	if (sim->flaw == SIM_FORGETS_IDEM)
		out->idem.len = 0;
	if (client_is_bump(c->number)) {
		out->bump.increment = 1;
	} else {
		out->flags = CMD_F_CREATE_ONLY;
		out->value = tally_bytes_str("x");
	}
}

void client_result(
    struct sim_client *c, unsigned number, const struct cmd_result *r)
{
	if (number != c->number)
		return; /* already completed by another proposal */
	if (r->err == 0 && client_is_bump(number))
		SIM_CHECK(r->number == (int64_t)++c->bumps,
		    "client %u: its operation %u was executed more than once",
		    c->id, number);
	else if (r->err == 0)
		c->is_created[number] = true;
	else
		SIM_CHECK(r->err == TALLY_EQUOTA,
		    "client %u: operation %u failed with %s", c->id, number,
		    tally_err_name(r->err));
	c->number++;
	c->is_busy = c->is_repeat = false;
	sim->stats.acks++;
}

void client_unknown(struct sim_client *c, unsigned number)
{
	if (number != c->number)
		return;
	c->is_busy = false;
	c->is_repeat = true;
}

struct sim_client *client_idle(bool only_open)
{
	uint32_t first = gen_below(&sim->gen, SIM_CLIENTS);

	for (uint32_t i = 0; i < SIM_CLIENTS; i++) {
		struct sim_client *c = &sim->clients[(first + i) % SIM_CLIENTS];

		if (!c->is_busy && c->number < SIM_CLIENT_OPS_MAX &&
		    (c->is_repeat || !only_open))
			return c;
	}
	return NULL;
}

static int64_t client_count(struct store_txn *t, const char *key)
{
	struct query_scope scope;
	char text[24] = "";
	struct entry e;

	tally_assert(query_scope(t, TALLY_SPACE_KEYS,
			 tally_bytes_str("default"), &scope) == 0);
	if (query_entry(t, &scope, tally_bytes_str(key), &e))
		return -1;
	if (e.value.len < sizeof(text))
		memcpy(text, e.value.p, e.value.len);
	return strtoll(text, NULL, 10);
}

void client_check(struct store_txn *t)
{
	char key[16];

	for (unsigned i = 0; i < SIM_CLIENTS; i++) {
		const struct sim_client *c = &sim->clients[i];
		int64_t n;

		client_key(key, i, 0);
		n = client_count(t, key);
		SIM_CHECK(n == (int64_t)c->bumps || (n < 0 && !c->bumps),
		    "client %u counted to %u and reads %lld", i, c->bumps,
		    (long long)n);
		for (unsigned k = 2; k < SIM_CLIENT_OPS_MAX; k += 3) {
			client_key(key, i, k);
			SIM_CHECK(
			    (client_count(t, key) >= 0) == c->is_created[k],
			    "client %u: the state contradicts the result for %s",
			    i, key);
		}
	}
}

/* --- proposals */

static void on_applied(struct raft_apply *req, int status, void *result)
{
	struct sim_batch *b = req->data;

	(void)status;
	(void)result;
	if (!list_empty(&b->node)) { /* not executed here */
		list_del(&b->node);
		if (b->client)
			client_unknown(b->client, b->client_number);
	}
	free(b);
}

/* Batch one client operation with random ones. */
static uint32_t propose_pack(
    struct sim_batch *b, uint32_t n_random, struct tally_buf *out)
{
	uint32_t at = gen_below(&sim->gen, n_random + 1);
	uint32_t n = 0;
	struct cmd op;

	for (uint32_t i = 0; i <= n_random; i++) {
		if (i == at && b->client) {
			client_op(b->client, &op);
			b->client_op = n++;
			cmd_encode(&op, out);
		}
		if (i < n_random) {
			gen_op(&sim->gen, &op);
			/* Each leader sets another small budget, so the history
			 * is trimmed. */
			if (i == 0 && b->seq % 8 == 1)
				op = (struct cmd){.type = CMD_HISTORY_LIMITS,
				    .space = TALLY_SPACE_KEYS,
				    .history_limits = {.sets_bytes = true,
					.max_bytes = (b->owner->index + 1) *
						     UINT64_C(4096)}};
			cmd_encode(&op, out);
			n++;
		}
	}
	return n;
}

void sim_propose(struct sim_node *n, uint32_t n_random)
{
	struct raft *r = sim_raft(n->index);
	struct sim_batch *b;
	struct raft_buffer buf;
	struct tally_buf e;
	int64_t now_ms = (int64_t)sim_now() + n->skew_ms;
	uint32_t n_ops;

	b = tally_new(struct sim_batch);
	list_init(&b->node);
	b->owner = n;
	b->seq = ++n->seq;
	b->req.data = b;
	if (n_random == 0 || gen_below(&sim->gen, 2))
		b->client = client_idle(n_random == 0);
	if (!b->client && n_random == 0) {
		free(b);
		return;
	}
	sim->proposer = n->index;
	tally_buf_init(&e, CMD_ENTRY_MAX);
	cmd_entry_begin(&e, n->index + 1, b->seq, now_ms * SIM_NS_PER_MS);
	n_ops = propose_pack(b, n_random, &e);
	cmd_entry_end(&e, n_ops);
	tally_assert(e.err == 0);
	buf = (struct raft_buffer){raft_malloc(e.len), e.len};
	tally_assert(buf.base);
	memcpy(buf.base, e.p, e.len);
	tally_buf_fini(&e);
	if (b->client) {
		sim->stats.repeats += b->client->is_repeat;
		b->client_number = b->client->number;
		b->client->is_busy = true;
	}
	list_add_tail(&n->batches, &b->node);
	if (raft_apply(r, &b->req, &buf, 1, on_applied) != 0) {
		raft_free(buf.base);
		on_applied(&b->req, RAFT_NOTLEADER, NULL);
	}
}

/* --- reads */

/* Reads and term queries are served even while the Raft thread hangs. */
static bool read_is_alive(unsigned i)
{
	return sim->io.servers[i].is_up && !sim->io.servers[i].is_frozen;
}

static bool read_has_majority(const struct sim_read *rd)
{
	const struct raft_configuration *c = &sim_raft(rd->node)->configuration;
	unsigned voters = 0, yes = 0;

	for (unsigned i = 0; i < c->n; i++) {
		if (c->servers[i].role != RAFT_VOTER)
			continue;
		voters++;
		yes += rd->confirmed[c->servers[i].id - 1];
	}
	return yes > voters / 2;
}

/* As in the daemon, whose apply thread may have executed no more than the
 * barrier and what was acknowledged. */
static uint64_t read_index(const struct sim_node *n)
{
	const uint64_t executed =
	    MAX(n->barrier_index, MIN(sim->acked, n->applied));

	if (sim_voters(&n->raft.configuration) > 1)
		return n->applied;
	return sim->flaw == SIM_IGNORES_STANDBY ? executed
						: MAX(executed, n->announced);
}

static void read_begin(unsigned i)
{
	struct sim_node *n = &sim->nodes[i];
	struct raft *r = sim_raft(i);

	if (!read_is_alive(i) || raft_state(r) != RAFT_LEADER ||
	    n->ready_term != raft_current_term(r))
		return;
	sim->read = (struct sim_read){.is_open = true,
	    .node = i,
	    .term = n->ready_term,
	    .index = read_index(n),
	    .need = MAX(sim->acked, sim->followed)};
	sim->read.confirmed[i] = true;
}

/* Query one more node; each is queried at a different time. */
void read_event(void)
{
	struct sim_read *rd = &sim->read;
	unsigned j = gen_below(&sim->gen, SIM_NODES);

	if (!rd->is_open) {
		read_begin(j);
		if (!rd->is_open)
			return;
	}
	if (!read_is_alive(rd->node) ||
	    raft_state(sim_raft(rd->node)) != RAFT_LEADER ||
	    raft_current_term(sim_raft(rd->node)) != rd->term) {
		rd->is_open = false;
		return;
	}
	if (read_is_alive(j) && raft_current_term(sim_raft(j)) == rd->term)
		rd->confirmed[j] = true;
	if (sim->flaw != SIM_READS_ALONE && !read_has_majority(rd))
		return;
	SIM_CHECK(rd->index >= rd->need,
	    "a read in term %llu sees %llu, but %llu was already served",
	    rd->term, (unsigned long long)rd->index,
	    (unsigned long long)rd->need);
	rd->is_open = false;
	sim->stats.reads++;
}
