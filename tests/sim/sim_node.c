// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "sim/sim_priv.h"

#include <fcntl.h>
#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/bytes.h"
#include "base/mem.h"
#include "lib/model.h"
#include "lib/run.h"

/* Context of the entry being applied. */
struct sim_run {
	crypto_generichash_state results;
	struct sim_batch *batch;     /* the waiting proposal, or NULL */
	struct cmd_result *expected; /* the model's, or NULL */
	uint64_t index;
};

/* --- the store */

void node_open(struct sim_node *n)
{
	struct store_opts opts = {
	    .map_bytes = SIM_MAP_BYTES, .create = true, .nosync = true};
	struct tally_errmsg msg = {""};
	struct store_txn *t;

	if (store_open(n->dir, &opts, &n->store, &msg)) {
		(void)fprintf(stderr, "node %u: %s\n", n->index + 1, msg.text);
		abort();
	}
	tally_assert(store_begin_read(n->store, &t) == 0);
	n->applied = store_state(t)->applied_index;
	store_abort(t);
	n->fsm = fsm_new();
}

static void node_close(struct sim_node *n)
{
	store_abort(n->txn);
	n->txn = NULL;
	store_close(n->store);
	fsm_free(n->fsm);
	n->store = NULL;
	n->fsm = NULL;
}

void node_commit(struct sim_node *n)
{
	if (!n->txn)
		return;
	tally_assert(store_commit(n->txn) == 0);
	n->txn = NULL;
	n->may_lose_commit = true;
}

static void node_file(const struct sim_node *n, char out[512])
{
	(void)snprintf(out, 512, "%s/data.mdb", n->dir);
}

/* Simulate a power failure under MDB_NOMETASYNC, which may undo the last write
 * to LMDB's two alternating meta pages. The restored page must have the commit
 * number that it had before; LMDB ignores its other fields. */
static void node_undo_commit(const struct sim_node *n)
{
	enum { TXNID_AT = 144, PGNO_LEN = 8 }; /* of the meta page, LMDB 0.9 */
	size_t size = (size_t)sysconf(_SC_PAGESIZE);
	uint8_t *meta = tally_alloc(2 * size);
	char path[512];
	size_t older;
	int fd;

	node_file(n, path);
	fd = open(path, O_RDWR | O_CLOEXEC);
	tally_assert(fd >= 0);
	tally_assert(pread(fd, meta, 2 * size, 0) == (ssize_t)(2 * size));
	older = get_le64(meta + TXNID_AT) < get_le64(meta + size + TXNID_AT)
		    ? 0
		    : 1;
	put_le64(meta + older * size + TXNID_AT,
	    get_le64(meta + older * size + TXNID_AT) - 1);
	tally_assert(pwrite(fd, meta + older * size + PGNO_LEN, size - PGNO_LEN,
			 (off_t)((1 - older) * size + PGNO_LEN)) ==
		     (ssize_t)(size - PGNO_LEN));
	(void)close(fd);
	free(meta);
}

void node_crash(struct sim_node *n, bool is_cut)
{
	node_close(n);
	if (is_cut && n->may_lose_commit)
		node_undo_commit(n);
	n->may_lose_commit = false;
	n->is_fetching = false;
	n->ready_term = n->barrier_term = 0;
	n->pinned_until = n->busy_until = 0;
	n->seq = n->announced = 0;
}

/* --- Snapshot transfer */

static void node_copy_file(const struct sim_node *from, struct sim_node *to)
{
	uint8_t buf[65536];
	char a[512], b[512];
	ssize_t len;
	int in, out;

	node_file(from, a);
	node_file(to, b);
	in = open(a, O_RDONLY | O_CLOEXEC);
	out = open(b, O_WRONLY | O_TRUNC | O_CLOEXEC);
	tally_assert(in >= 0 && out >= 0);
	while ((len = read(in, buf, sizeof(buf))) > 0)
		tally_assert(write(out, buf, (size_t)len) == len);
	tally_assert(len == 0);
	(void)close(in);
	(void)close(out);
}

/* Install the fetched snapshot if it is newer than the local store. */
void node_fetch(struct sim_node *n)
{
	struct sim_node *from = &sim->nodes[n->fetch_from];
	struct store_txn *t;
	uint64_t index;

	n->is_fetching = false;
	if (!sim_is_running(n->fetch_from))
		return;
	node_commit(from);
	tally_assert(store_begin_read(from->store, &t) == 0);
	index = store_state(t)->applied_index;
	store_abort(t);
	if (index <= n->applied)
		return;
	node_close(n);
	node_copy_file(from, n);
	n->may_lose_commit = false;
	node_open(n);
	tally_assert(n->applied == index);
	sim->stats.copies++;
}

/* As in the daemon, fetch the store before libraft installs a snapshot, and
 * before a joining node receives its first entry. */
bool node_may_accept(uint64_t from_id, uint64_t need, void *arg)
{
	const unsigned from = (unsigned)from_id - 1;
	struct sim_node *n = arg;

	if (need <= n->applied || (need == 1 && n->index < sim->founders))
		return n->busy_until <= sim_now();
	if (!n->is_fetching) {
		n->is_fetching = true;
		n->fetch_from = from;
		n->fetch_due = sim_now() + 20 + gen_below(&sim->gen, 800);
		sim->nodes[from].pinned_until = n->fetch_due + 2000;
	}
	return false;
}

/* --- executing */

static void same_as_model(
    const struct cmd_result *r, const struct cmd_result *w, uint64_t index)
{
	uint8_t a[TALLY_ATTR_LEN], b[TALLY_ATTR_LEN];

	SIM_CHECK(r->err == w->err && r->revision == w->revision &&
		      r->changed == w->changed &&
		      r->succeeded == w->succeeded &&
		      r->has_attr == w->has_attr && r->number == w->number &&
		      r->usage == w->usage && r->limit == w->limit,
	    "entry %" PRIu64 ": result %s, the model has %s", index,
	    tally_err_name(r->err), tally_err_name(w->err));
	if (!w->has_attr)
		return;
	tally_attr_encode(&r->attr, a);
	tally_attr_encode(&w->attr, b);
	SIM_CHECK(memcmp(a, b, sizeof(a)) == 0,
	    "entry %" PRIu64 ": attributes differ from the model's", index);
}

static void on_result(uint32_t op, struct cmd_result *r, void *arg)
{
	struct sim_run *run = arg;
	struct tally_buf b;

	tally_buf_init(&b, CMD_RESULT_DATA_MAX + 1024);
	cmd_result_encode(r, &b);
	tally_assert(b.err == 0);
	(void)crypto_generichash_update(&run->results, b.p, b.len);
	tally_buf_fini(&b);
	if (run->expected)
		same_as_model(r, &run->expected[op], run->index);
	if (run->batch && run->batch->client && op == run->batch->client_op) {
		sim->acked = run->index > sim->acked ? run->index : sim->acked;
		client_result(run->batch->client, run->batch->client_number, r);
	}
	cmd_result_fini(r);
}

static void node_compare(
    struct sim_node *n, uint64_t index, const uint8_t results[32])
{
	struct sim_entry *e = &sim->log[index];
	const struct state_hash *hash = &store_state(n->txn)->hash;
	struct history_window w;

	tally_assert(history_window(n->txn, 0, &w) == 0);
	if (!e->is_done) {
		e->is_done = true;
		memcpy(e->results, results, sizeof(e->results));
		e->hash = *hash;
		e->history = w.state;
		sim->stats.trimmed = w.state.removed;
		if (index > sim->last)
			sim->last = index;
	}
	SIM_CHECK(memcmp(e->results, results, sizeof(e->results)) == 0,
	    "node %u: different results for entry %" PRIu64, n->index + 1,
	    index);
	SIM_CHECK(memcmp(&e->hash, hash, sizeof(*hash)) == 0,
	    "node %u: different state hash after entry %" PRIu64, n->index + 1,
	    index);
	/* The records themselves are compared at the end. */
	SIM_CHECK(e->history.bytes == w.state.bytes &&
		      e->history.changes == w.state.changes &&
		      e->history.removed == w.state.removed,
	    "node %u: different history after entry %" PRIu64, n->index + 1,
	    index);
}

static void node_execute(
    struct sim_node *n, uint64_t index, struct sim_run *run)
{
	struct sim_entry *e = &sim->log[index];
	uint8_t results[32];

	if (!n->txn)
		tally_assert(store_begin_write(n->store, &n->txn) == 0);
	run->index = index;
	(void)crypto_generichash_init(&run->results, NULL, 0, sizeof(results));
	n->executed++;
	if (sim->flaw != SIM_SKIPS_ENTRY || n->index != 1 || n->executed != 30)
		tally_assert(
		    fsm_apply(n->fsm, n->txn, tally_bytes(e->p, e->len),
			on_result, run) == 0);
	(void)crypto_generichash_final(&run->results, results, sizeof(results));
	store_state(n->txn)->applied_index = n->applied = index;
	node_compare(n, index, results);
}

/* --- libraft callbacks */

static struct sim_batch *node_batch(struct sim_node *n, uint64_t seq)
{
	list_each(i, &n->batches)
	{
		struct sim_batch *b = list_of(i, struct sim_batch, node);

		if (b->seq == seq)
			return b;
	}
	return NULL;
}

static int on_apply(
    struct raft_fsm *vtable, const struct raft_buffer *buf, void **result)
{
	struct sim_node *n = vtable->data;
	uint64_t index = raft_last_applied(sim_raft(n->index)) + 1;
	struct sim_run run = {.batch = NULL};
	struct sim_entry *e;
	struct cmd_entry head;

	*result = NULL;
	if (sim->io.servers[n->index].is_frozen)
		return 0;
	tally_assert(index < SIM_ENTRIES_MAX);
	e = &sim->log[index];
	if (!e->p) {
		e->p = (uint8_t *)tally_memdup(buf->base, buf->len);
		e->len = buf->len;
	}
	SIM_CHECK(e->len == buf->len && memcmp(e->p, buf->base, e->len) == 0,
	    "node %u has a different entry %" PRIu64, n->index + 1, index);
	if (index <= n->applied)
		return 0;
	tally_assert(
	    cmd_entry_decode(tally_bytes(buf->base, buf->len), &head) == 0);
	if (head.origin == n->index + 1)
		run.batch = node_batch(n, head.seq);
	if (run.batch)
		list_del(&run.batch->node);
	node_execute(n, index, &run);
	if (raft_state(&n->raft) != RAFT_LEADER && index > sim->followed)
		sim->followed = index;
	if (gen_below(&sim->gen, 4) == 0)
		node_commit(n);
	return 0;
}

static int on_snapshot(
    struct raft_fsm *vtable, struct raft_buffer *bufs[], unsigned *n_bufs)
{
	struct sim_node *n = vtable->data;
	uint64_t index = raft_last_applied(sim_raft(n->index));
	uint8_t *d;

	if (sim->io.servers[n->index].is_frozen ||
	    n->pinned_until > sim_now() ||
	    !workarounds_may_snapshot(&n->adapter))
		return RAFT_BUSY;
	if (index > n->applied) {
		if (!n->txn)
			tally_assert(store_begin_write(n->store, &n->txn) == 0);
		store_state(n->txn)->applied_index = n->applied = index;
	}
	node_commit(n);
	n->may_lose_commit = false; /* synced */
	*bufs = raft_malloc(sizeof(**bufs));
	d = raft_malloc(SIM_DESC_LEN);
	tally_assert(*bufs && d);
	memset(d, 0, SIM_DESC_LEN);
	put_le64(d + 8, index);
	(*bufs)[0] = (struct raft_buffer){d, SIM_DESC_LEN};
	*n_bufs = 1;
	sim->stats.snapshots++;
	return 0;
}

static int on_restore(struct raft_fsm *vtable, struct raft_buffer *buf)
{
	struct sim_node *n = vtable->data;
	uint64_t index = get_le64((uint8_t *)buf->base + 8);

	SIM_CHECK(index <= n->applied,
	    "node %u: its store is at %" PRIu64 ", its snapshot at %" PRIu64,
	    n->index + 1, n->applied, index);
	raft_free(buf->base);
	return 0;
}

void node_init(struct sim_node *n, unsigned index)
{
	n->index = index;
	n->vtable = (struct raft_fsm){
	    .version = 2,
	    .data = n,
	    .apply = on_apply,
	    .snapshot = on_snapshot,
	    .restore = on_restore,
	};
	n->dir = run_tmpdir();
	list_init(&n->batches);
}

void node_fini(struct sim_node *n)
{
	if (n->store)
		node_close(n);
	run_rmtree(n->dir);
	free(n->dir);
}

/* --- at the end */

static void replay_entry(struct sim_node *n, struct model *m, uint64_t index)
{
	struct cmd_result expected[SIM_OPS_MAX + 1];
	struct sim_run run = {.expected = expected};
	struct sim_entry *e = &sim->log[index];
	struct cmd_entry head;
	struct cmd op;

	if (!e->p)
		return;
	tally_assert(cmd_entry_decode(tally_bytes(e->p, e->len), &head) == 0);
	for (uint32_t i = 0; i < head.nops; i++) {
		tally_assert(cmd_decode(&head.ops, &op) == 0);
		m->nth = i;
		model_run(m, &op, head.time_ns, &expected[i]);
	}
	node_execute(n, index, &run);
}

void node_replay(uint8_t out[AUDIT_DIGEST_LEN])
{
	struct sim_node n = {.index = SIM_NODES};
	struct model *m = model_new();

	n.dir = run_tmpdir();
	node_open(&n);
	for (uint64_t i = 1; i <= sim->last && !sim->violation[0]; i++)
		replay_entry(&n, m, i);
	node_digest(&n, out);
	model_free(m);
	node_fini(&n);
}

void node_digest(struct sim_node *n, uint8_t out[AUDIT_DIGEST_LEN])
{
	if (!n->txn)
		tally_assert(store_begin_write(n->store, &n->txn) == 0);
	store_state(n->txn)->applied_index = SIM_ENTRIES_MAX;
	node_commit(n);
	audit_digest(n->store, out);
}
