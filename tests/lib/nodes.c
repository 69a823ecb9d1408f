// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/nodes.h"

#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include <uv.h>

#include "base/clock.h"
#include "base/mem.h"
#include "lib/run.h"
#include "daemon/consensus/node_priv.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/reserve.h"
#include "lib/test_clock.h"
#include "wire/record/entry.h"

enum { NODES_MIB = 1 << 20, NODES_PIN_MS = 500, NODES_POOL = 4 };

struct nodes nodes;

/* Stopped nodes are never freed; these references satisfy leak checkers. */
static struct node *volatile gone[64];
static unsigned ngone;

void nodes_wait(bool (*cond)(void *arg), void *arg, const char *what)
{
	const struct timespec t = {.tv_nsec = 1000000};
	int64_t end = tally_clock_mono_ms() + NODES_DEADLINE_MS;

	while (!cond(arg)) {
		RUN_MUST_MSG(tally_clock_mono_ms() < end, "no %s", what);
		(void)nanosleep(&t, NULL);
	}
}

static struct tnode *tnode_of(uint64_t id)
{
	RUN_MUST(id && id <= NODES_MAX);
	return &nodes.n[id - 1];
}

bool nodes_is_open(uint64_t a, uint64_t b)
{
	const struct tnode *x = tnode_of(a), *y = tnode_of(b);

	return x->is_up && y->is_up && !x->is_cut && !y->is_cut;
}

void nodes_cut(unsigned i, bool is_cut)
{
	nodes.n[i].is_cut = is_cut;
	nodes_net_cut(&nodes.n[i]);
}

/* --- proposals */

struct tset {
	struct proposal p;
	_Atomic bool is_done;
	int err;
};

static void on_set_done(struct proposal *p)
{
	struct tset *s = p->arg;

	s->err = p->err ? p->err : p->result.err;
	if (!p->err)
		cmd_result_fini(&p->result);
	tally_buf_fini(&p->op);
	atomic_store(&s->is_done, true);
}

static void on_failed(struct proposal *p, void *arg)
{
	(void)arg;
	p->on_done(p);
}

static void on_results(struct proposal_batch *b, void *arg)
{
	(void)arg;
	for (struct list *i = list_pop(&b->proposals); i;
	     i = list_pop(&b->proposals)) {
		struct proposal *p = list_of(i, struct proposal, node);

		p->on_done(p);
	}
	free(b);
}

/* A forwarded proposal. */
struct tforward {
	struct proposal p;
	struct proposal *orig;
	struct tnode *from;
};

static void on_forward_done(struct proposal *p)
{
	struct tforward *f = p->arg;
	struct proposal *orig = f->orig;

	orig->err = p->err;
	orig->result = p->result;
	tally_buf_fini(&p->op);
	if (p->err != TALLY_ENOQUORUM || node_propose(f->from->node, orig))
		orig->on_done(orig);
	free(f);
}

static void on_forward(uint64_t leader_id, struct list *proposals, void *arg)
{
	struct tnode *from = arg;

	for (struct list *i = list_pop(proposals); i; i = list_pop(proposals)) {
		struct tforward *f = tally_new(struct tforward);

		atomic_fetch_add(&from->forwarded, 1);
		f->orig = list_of(i, struct proposal, node);
		f->from = from;
		tally_buf_init(&f->p.op, CMD_ENTRY_MAX);
		tally_buf_put(&f->p.op, f->orig->op.p, f->orig->op.len);
		f->p.direct = true;
		f->p.is_awaited = f->orig->is_awaited;
		f->p.from_id = from->id;
		f->p.on_done = on_forward_done;
		f->p.arg = f;
		f->p.err = TALLY_ENOQUORUM;
		if (!nodes_is_open(from->id, leader_id) ||
		    node_propose(tnode_of(leader_id)->node, &f->p))
			on_forward_done(&f->p);
	}
}

struct tset *nodes_begin(unsigned i, const char *key, const char *value)
{
	struct cmd c = {.type = CMD_SET,
	    .space = TALLY_SPACE_KEYS,
	    .mode = 0644,
	    .max_size = NODES_MIB,
	    .tenant = tally_bytes_str("default"),
	    .key = tally_bytes_str(key),
	    .value = tally_bytes_str(value)};
	struct tset *s = tally_new(struct tset);

	tally_buf_init(&s->p.op, CMD_ENTRY_MAX);
	cmd_encode(&c, &s->p.op);
	s->p.grows = true;
	s->p.is_awaited = nodes.is_awaited;
	s->p.on_done = on_set_done;
	s->p.arg = s;
	ck_assert_int_eq(node_propose(nodes.n[i].node, &s->p), 0);
	return s;
}

static bool tset_is_done(void *arg)
{
	struct tset *s = arg;

	return atomic_load(&s->is_done);
}

int nodes_finish(struct tset *s)
{
	int err;

	nodes_wait(tset_is_done, s, "end of a proposal");
	err = s->err;
	free(s);
	return err;
}

void nodes_must_set(unsigned i, const char *key, const char *value)
{
	int err;

	do {
		err = nodes_set(i, key, value);
	} while (err == TALLY_EUNKNOWN || err == TALLY_ENOQUORUM);
	ck_assert_int_eq(err, 0);
}

void nodes_must_set_many(unsigned i, unsigned count)
{
	char key[32];

	for (unsigned k = 0; k < count; k++) {
		(void)snprintf(key, sizeof(key), "k/%u/%u", i, k);
		nodes_must_set(i, key, "value");
	}
}

int nodes_set(unsigned i, const char *key, const char *value)
{
	return nodes_finish(nodes_begin(i, key, value));
}

/* --- snapshot transfer */

static void on_swapped(int err, uint64_t index, void *arg)
{
	struct tnode *t = arg;

	if (!err)
		node_set_applied(t->node, index);
	atomic_store(&t->is_copying, false);
}

static int on_piece(const void *p, size_t len, void *arg)
{
	const int *fd = arg;

	return write(*fd, p, len) == (ssize_t)len ? 0 : TALLY_EIO;
}

static void on_need_snapshot(uint64_t leader_id, uint64_t index, void *arg)
{
	struct tnode *t = arg;
	struct tnode *leader = tnode_of(leader_id);
	char path[300];
	int fd;

	(void)index;
	if (!leader->is_up || atomic_exchange(&t->is_copying, true))
		return;
	atomic_fetch_add(&t->copies, 1);
	node_pin(leader->node, nodes.pin_ms);
	(void)snprintf(
	    path, sizeof(path), "%s/%s", t->state_dir, STORE_NEW_DIR);
	RUN_MUST(mkdir(path, 0700) == 0 || access(path, F_OK) == 0);
	(void)snprintf(
	    path, sizeof(path), "%s/%s/data.mdb", t->state_dir, STORE_NEW_DIR);
	fd = open(path, O_CREAT | O_TRUNC | O_WRONLY, 0600);
	RUN_MUST(fd >= 0);
	RUN_MUST(store_copy(leader->store, true, on_piece, &fd) == 0);
	RUN_MUST(fsync(fd) == 0 && close(fd) == 0);
	apply_swap(t->apply, on_swapped, t);
}

/* --- nodes */

static void on_state(void *arg)
{
	(void)arg;
}

/* Runs on the apply thread during a commit. */
static void on_visible(void *arg)
{
	(void)arg;
	(void)poll(NULL, 0, (int)atomic_load(&nodes.commit_ms));
}

static int tnode_start_node(
    struct tnode *t, bool is_joining, struct tally_errmsg *msg)
{
	struct node_opts o = {.raft_dir = t->raft_dir,
	    .data_dir = t->dir,
	    .id = t->id,
	    .election_timeout_ms = nodes.election_ms,
	    .heartbeat_ms = nodes.heartbeat_ms,
	    .snapshot_entries = nodes.snapshot_entries,
	    .snapshot_log_bytes = nodes.snapshot_log_bytes,
	    .pinned_log_bytes = nodes.pinned_log_bytes,
	    .max_store_bytes = (uint64_t)1 << 40,
	    .cluster_id = store_cluster_id(t->store),
	    .applied_index = apply_visible(t->apply),
	    .apply = t->apply,
	    .reserve = t->reserve,
	    .on_failed = on_failed,
	    .on_state = on_state,
	    .transport = t->link,
	    .address = "127.0.0.1:1",
	    .is_joining = is_joining,
	    .on_need_snapshot = on_need_snapshot,
	    .on_forward = on_forward,
	    .peer_arg = t};
	struct node *node = NULL;
	int err = node_start(&o, &node, msg);

	t->node = node;
	t->is_up = node != NULL;
	return err;
}

int nodes_try_start(unsigned i, bool is_joining, struct tally_errmsg *msg)
{
	struct tnode *t = &nodes.n[i];
	struct store_opts so = {.create = true, .map_bytes = 64 * NODES_MIB};
	struct apply_opts ao = {.commit_delay_us = 1000,
	    .on_results = on_results,
	    .on_visible = on_visible};

	if (!t->id) {
		t->id = i + 1;
		t->dir = run_tmpdir();
		(void)snprintf(
		    t->raft_dir, sizeof(t->raft_dir), "%s/raft", t->dir);
		(void)snprintf(
		    t->state_dir, sizeof(t->state_dir), "%s/state", t->dir);
	}
	t->reserve = reserve_new(t->dir, 0);
	ck_assert_msg(store_open(t->state_dir, &so, &t->store, msg) == 0, "%s",
	    msg->text);
	if (is_joining)
		ck_assert_int_eq(store_set_cluster_id(t->store,
				     store_cluster_id(nodes.n[0].store)),
		    0);
	ao.store = t->store;
	ao.store_path = t->state_dir;
	ao.reserve = t->reserve;
	ck_assert_int_eq(apply_new(&ao, &t->apply), 0);
	nodes_net_up(t);
	return tnode_start_node(t, is_joining, msg);
}

void nodes_start(unsigned i, bool is_joining)
{
	struct tally_errmsg msg = {""};

	ck_assert_msg(
	    nodes_try_start(i, is_joining, &msg) == 0, "%s", msg.text);
}

static void on_pool(uv_work_t *w)
{
	(void)pthread_barrier_wait(w->data);
}

/* Drain libuv's pool by making all of its threads meet at a barrier. */
static void nodes_drain_pool(void)
{
	uv_work_t work[NODES_POOL];
	pthread_barrier_t all;
	uv_loop_t loop;

	RUN_MUST(pthread_barrier_init(&all, NULL, NODES_POOL) == 0);
	RUN_MUST(uv_loop_init(&loop) == 0);
	for (unsigned i = 0; i < NODES_POOL; i++) {
		work[i].data = &all;
		RUN_MUST(uv_queue_work(&loop, &work[i], on_pool, NULL) == 0);
	}
	(void)uv_run(&loop, UV_RUN_DEFAULT);
	(void)uv_loop_close(&loop);
	(void)pthread_barrier_destroy(&all);
}

void nodes_stop(unsigned i)
{
	struct tnode *t = &nodes.n[i];

	if (!t->is_up)
		return;
	t->is_up = false;
	node_stop(t->node);
	nodes_net_down(t);
	nodes_drain_pool();
	apply_stop(t->apply);
	gone[ngone++] = t->node;
	t->node = NULL;
	store_close(t->store);
	reserve_free(t->reserve);
}

void nodes_open(void)
{
	test_clock_start();
	(void)signal(SIGPIPE, SIG_IGN);
	(void)setenv("UV_THREADPOOL_SIZE", "4", 1);
	metrics_init(tally_clock_real_ns());
	memset(&nodes, 0, sizeof(nodes));
	nodes.election_ms = NODES_CALM_MS;
	nodes.heartbeat_ms = NODES_HEARTBEAT_MS;
	nodes.snapshot_entries = 8192;
	nodes.snapshot_log_bytes = 64 * NODES_MIB;
	nodes.pinned_log_bytes = 256 * NODES_MIB;
	nodes.pin_ms = NODES_PIN_MS;
}

void nodes_close(void)
{
	for (unsigned i = 0; i < NODES_MAX; i++)
		nodes_stop(i);
	for (unsigned i = 0; i < NODES_MAX; i++) {
		if (!nodes.n[i].id)
			continue;
		run_rmtree(nodes.n[i].dir);
		free(nodes.n[i].dir);
	}
}

/* --- leaders and members */

struct leader_arg {
	unsigned but;
	unsigned found;
};

static bool leader_is_found(void *arg)
{
	struct leader_arg *l = arg;

	for (unsigned i = 0; i < NODES_MAX; i++) {
		const struct tnode *t = &nodes.n[i];

		if (i == l->but || !t->is_up || t->is_cut ||
		    !node_ready(t->node))
			continue;
		l->found = i;
		return true;
	}
	return false;
}

unsigned nodes_leader(unsigned but)
{
	struct leader_arg l = {.but = but};

	nodes_wait(leader_is_found, &l, "leader");
	return l.found;
}

unsigned nodes_follower_of(unsigned leader)
{
	return leader == 0 ? 1 : 0;
}

bool nodes_is_follower(void *arg)
{
	uint64_t term;

	return !node_leads(((struct tnode *)arg)->node, &term);
}

static struct {
	_Atomic bool is_done;
	int err;
	char text[MSG_TEXT_MAX + 1];
} change;

static void on_change(int err, const char *text, void *arg)
{
	(void)arg;
	change.err = err;
	(void)snprintf(change.text, sizeof(change.text), "%s", text);
	atomic_store(&change.is_done, true);
}

static bool change_is_done(void *arg)
{
	(void)arg;
	return atomic_load(&change.is_done);
}

int nodes_change(unsigned i, struct msg_member m)
{
	struct node_change c = {.m = m, .cb = on_change};

	atomic_store(&change.is_done, false);
	node_change(nodes.n[i].node, &c);
	nodes_wait(change_is_done, NULL, "end of a change");
	return change.err;
}

const char *nodes_text(void)
{
	return change.text;
}

static bool change_is_over(void *arg)
{
	const struct msg_member *m = arg;
	int err = nodes_change(nodes_leader(NODES_MAX), *m);

	return err != TALLY_EBUSY && err != TALLY_ENOQUORUM &&
	       err != TALLY_EAGAIN;
}

int nodes_must_change(struct msg_member m)
{
	nodes_wait(change_is_over, &m, "change");
	return change.err;
}

void nodes_refused(struct msg_member m, int err, const char *text)
{
	int got = nodes_must_change(m);

	ck_assert_msg(got == err && strstr(nodes_text(), text), "%d: %s", got,
	    nodes_text());
}

struct msg_member nodes_verb(enum msg_verb v, uint64_t id)
{
	struct msg_member m = {.verb = v, .id = id};

	(void)snprintf(m.address, sizeof(m.address), "127.0.0.1:1");
	return m;
}

struct msg_member nodes_assign(uint64_t id, enum msg_role role)
{
	return (struct msg_member){.verb = MSG_ASSIGN, .id = id, .role = role};
}

enum msg_role nodes_role(unsigned at, uint64_t id)
{
	struct node_member m[MSG_MEMBERS_MAX];
	size_t count = node_members(nodes.n[at].node, m, MSG_MEMBERS_MAX);

	for (size_t i = 0; i < count; i++)
		if (m[i].id == id)
			return m[i].role;
	ck_abort_msg("no member %d", (int)id);
	return MSG_ROLE_SPARE;
}

static bool voters_are_known(void *arg)
{
	const unsigned *count = arg;

	for (unsigned i = 0; i < *count; i++) {
		const struct node_view v = node_view(nodes.n[i].node);

		if (v.voters != *count)
			return false;
	}
	return true;
}

void nodes_start_all(unsigned count)
{
	nodes_start(0, false);
	(void)nodes_leader(NODES_MAX);
	for (unsigned i = 1; i < count; i++) {
		struct msg_member m = {.verb = MSG_ADD, .id = i + 1};

		nodes_start(i, true);
		(void)snprintf(m.address, sizeof(m.address), "127.0.0.1:1");
		ck_assert_msg(nodes_must_change(m) == 0, "%s", nodes_text());
		m.verb = MSG_ASSIGN;
		m.role = MSG_ROLE_STANDBY;
		ck_assert_msg(nodes_must_change(m) == 0, "%s", nodes_text());
		m.role = MSG_ROLE_VOTER;
		do { /* until the leader has contact */
			(void)nodes_must_change(m);
		} while (change.err == TALLY_EMEMBER &&
			 strstr(change.text, "cannot be reached"));
		ck_assert_msg(change.err == 0, "%s", nodes_text());
	}
	/* The last change needed only a majority. */
	nodes_wait(voters_are_known, &count, "configuration on every node");
}

/* --- the Raft thread */

struct tcall {
	struct node_task task;
	void (*fn)(struct node *n);
	_Atomic bool is_done;
};

static raft_io_tick_cb tick;

static void run_call(struct node *n, struct node_task *t)
{
	struct tcall *c = list_of(t, struct tcall, task);

	c->fn(n);
	c->is_done = true;
}

static bool call_is_done(void *arg)
{
	return ((struct tcall *)arg)->is_done;
}

void nodes_call(unsigned i, void (*fn)(struct node *n))
{
	struct tcall c = {.task.run = run_call, .fn = fn};

	node_post(nodes.n[i].node, &c.task);
	nodes_wait(call_is_done, &c, "a task of the Raft thread");
}

static void skip_tick(struct raft_io *io)
{
	(void)io;
}

static void stop_ticks(struct node *n)
{
	tick = n->adapter.tick;
	n->adapter.tick = skip_tick;
	raft_set_heartbeat_timeout(&n->raft, NODES_NEVER_MS);
	n->opts.election_timeout_ms = NODES_NEVER_MS; /* node_is_reachable */
}

void nodes_stop_ticks(void)
{
	for (unsigned i = 0; i < NODES_MAX; i++)
		if (nodes.n[i].is_up)
			nodes_call(i, stop_ticks);
}

void nodes_tick(struct node *n)
{
	n->adapter.tick = tick;
	workarounds_tick(&n->adapter);
	n->adapter.tick = skip_tick;
}

/* --- the state */

struct state {
	struct state_hash hash;
	uint64_t revision;
};

static struct state state_of(const struct tnode *t)
{
	struct state s;
	struct store_txn *txn;

	apply_want(t->apply, apply_executed(t->apply));
	RUN_MUST(store_begin_read(t->store, &txn) == 0);
	s.hash = store_state(txn)->hash;
	s.revision = store_state(txn)->revision;
	store_abort(txn);
	return s;
}

static bool same_everywhere(void *arg)
{
	const uint64_t *revision = arg;
	struct state first = {.revision = 0};

	for (unsigned i = 0; i < NODES_MAX; i++) {
		struct state s;

		if (!nodes.n[i].is_up)
			continue;
		s = state_of(&nodes.n[i]);
		if (!first.revision)
			first = s;
		if (s.revision < *revision || s.revision != first.revision ||
		    !state_hash_eq(&s.hash, &first.hash))
			return false;
	}
	return true;
}

void nodes_same(uint64_t revision)
{
	nodes_wait(same_everywhere, &revision, "same state everywhere");
}
