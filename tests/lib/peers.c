// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/peers.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/clock.h"
#include "base/mem.h"
#include "daemon/snapshot/snapshot.h"
#include "lib/run.h"
#include "lib/test_clock.h"

enum { PEERS_INDEX = 10 };

struct side peers[PEERS_MAX];
const uint8_t peers_cluster[16] = {1, 2, 3};
const uint8_t peers_secret[32] = {4, 5, 6};

int64_t peers_end(void)
{
	return tally_clock_mono_ms() + PEERS_WAIT_MS;
}

void peers_nap(int64_t end_ms, const char *what)
{
	const struct timespec ms = {.tv_nsec = 1000000};

	if (tally_clock_mono_ms() > end_ms)
		ck_abort_msg("not in time: %s", what);
	(void)nanosleep(&ms, NULL);
}

int64_t peers_since_ms;

/* --- Fake node */

struct node_view node_view(struct node *n)
{
	struct node_view v;

	pthread_mutex_lock(&n->lock);
	v = n->view;
	pthread_mutex_unlock(&n->lock);
	return v;
}

uint64_t node_term(struct node *n)
{
	uint64_t term;

	pthread_mutex_lock(&n->lock);
	n->at_gate++;
	(void)pthread_cond_broadcast(&n->changed);
	while (n->is_gated)
		(void)pthread_cond_wait(&n->changed, &n->lock);
	n->at_gate--;
	term = n->view.term;
	pthread_mutex_unlock(&n->lock);
	return term;
}

bool node_leads(struct node *n, uint64_t *out_term)
{
	bool leads;

	pthread_mutex_lock(&n->lock);
	leads = n->leads && !(n->is_flickering && n->nasked++ % 2);
	*out_term = n->view.term;
	pthread_mutex_unlock(&n->lock);
	return leads;
}

void node_set_disks(struct node *n, const struct node_disk *disks, size_t count)
{
	(void)n;
	(void)disks;
	(void)count;
}

void node_retry_now(struct node *n)
{
	n->retried++;
}

void node_announce_now(struct node *n, uint64_t id, uint64_t index)
{
	(void)id;
	(void)index;
	pthread_mutex_lock(&n->lock);
	n->hurried++;
	pthread_mutex_unlock(&n->lock);
}

size_t node_members(struct node *n, struct node_member *out, size_t max)
{
	size_t count;

	pthread_mutex_lock(&n->lock);
	count = n->nmembers < max ? n->nmembers : max;
	memcpy(out, n->members, count * sizeof(*out));
	pthread_mutex_unlock(&n->lock);
	return count;
}

uint64_t node_leaving(struct node *n)
{
	uint64_t id;

	pthread_mutex_lock(&n->lock);
	id = n->leaving;
	pthread_mutex_unlock(&n->lock);
	return id;
}

static void node_end_proposal(struct node *n, struct proposal *p, int err)
{
	p->err = err;
	if (!err) {
		uint8_t *data;

		cmd_result_init(&p->result);
		p->result.revision = p->op.len;
		data = tally_buf_reserve(&p->result.data, n->data_len);
		memset(data, 'd', n->data_len);
		p->result.data.len = n->data_len;
		tally_buf_fini(&p->op);
	}
	p->on_done(p);
}

int node_propose(struct node *n, struct proposal *p)
{
	int err;

	pthread_mutex_lock(&n->lock);
	n->nproposed++;
	if (p->is_awaited)
		n->awaited_by = p->from_id;
	err = n->refuse;
	if (!err && n->refuse_every && n->nproposed % n->refuse_every == 0)
		err = TALLY_EFULL;
	if (!err && !p->direct) {
		list_add_tail(&n->again, &p->node);
		n->nagain++;
	} else if (!err && n->is_keeping) {
		list_add_tail(&n->kept, &p->node);
		n->nkept++;
	} else if (!err) {
		node_end_proposal(n, p, n->is_deposed ? TALLY_ENOQUORUM : 0);
	}
	pthread_mutex_unlock(&n->lock);
	return err;
}

void node_change(struct node *n, const struct node_change *c)
{
	int err;

	pthread_mutex_lock(&n->lock);
	n->change = c->m;
	n->nchanges++;
	err = n->change_err;
	pthread_mutex_unlock(&n->lock);
	c->cb(err, n->change_text, c->arg);
}

/* --- the state machine */

struct log_position node_position(struct node *n)
{
	(void)n;
	return (struct log_position){0};
}

struct log_position apply_position(struct apply *a)
{
	return (struct log_position){a->executed, 0};
}

enum lineage_relation apply_relate(struct apply *a, struct log_position at)
{
	return at.index > a->executed ? LINEAGE_BEHIND : LINEAGE_INCLUDES;
}

uint64_t apply_executed(struct apply *a)
{
	return atomic_load(&a->executed);
}

uint32_t apply_log_format(struct apply *a)
{
	(void)a;
	return CMD_VERSION;
}

uint64_t apply_visible(struct apply *a)
{
	return atomic_load(&a->visible);
}

uint64_t apply_effective(struct apply *a)
{
	return apply_visible(a);
}

uint64_t apply_visible_revision(struct apply *a)
{
	return atomic_load(&a->visible);
}

size_t apply_hashes(struct apply *a, struct apply_hash *out, size_t max)
{
	size_t n;

	pthread_mutex_lock(&a->lock);
	n = a->nhashes < max ? a->nhashes : max;
	memcpy(out, a->hashes, n * sizeof(*out));
	pthread_mutex_unlock(&a->lock);
	return n;
}

bool snapshot_is_fetching(struct snapshot *c, unsigned *out_percent)
{
	(void)c;
	*out_percent = 0;
	return false;
}

void snapshot_refuse(struct snapshot *c, bool is_wrong)
{
	atomic_store(&c->is_refused, is_wrong);
}

/* --- Test controls */

static struct node *peers_lock(int i)
{
	pthread_mutex_lock(&peers[i].node.lock);
	return &peers[i].node;
}

static void peers_unlock(int i)
{
	(void)pthread_cond_broadcast(&peers[i].node.changed);
	pthread_mutex_unlock(&peers[i].node.lock);
}

void peers_lead(int i, uint64_t term, int n)
{
	for (int k = 0; k < n; k++) {
		struct node *o = peers_lock(k);

		o->view.term = term;
		o->view.leader_id = (uint64_t)i + 1;
		o->view.is_leader = o->leads = o->view.ready = k == i;
		peers_unlock(k);
	}
}

void peers_set_term(int i, uint64_t term)
{
	peers_lock(i)->view.term = term;
	peers_unlock(i);
}

void peers_commit(int i, uint64_t index)
{
	peers_lock(i)->view.commit_index = index;
	peers_unlock(i);
}

void peers_apply(int i, uint64_t index)
{
	atomic_store(&peers[i].apply.executed, index);
	atomic_store(&peers[i].apply.visible, index);
}

void peers_hash(int i, uint64_t index, uint64_t hash)
{
	struct apply *a = &peers[i].apply;

	pthread_mutex_lock(&a->lock);
	a->hashes[0] = (struct apply_hash){index, {{hash, 1}}};
	a->nhashes = 1;
	pthread_mutex_unlock(&a->lock);
}

void peers_gate(int i, bool is_closed)
{
	peers_lock(i)->is_gated = is_closed;
	peers_unlock(i);
}

struct msg_member peers_change(int i)
{
	struct msg_member m = peers_lock(i)->change;

	peers_unlock(i);
	return m;
}

void peers_at_gate(int i, unsigned n)
{
	struct node *o = peers_lock(i);
	struct timespec end;

	(void)clock_gettime(CLOCK_REALTIME, &end);
	end.tv_sec += PEERS_WAIT_MS / 1000;
	while (o->at_gate < n)
		ck_assert_int_eq(
		    pthread_cond_timedwait(&o->changed, &o->lock, &end), 0);
	peers_unlock(i);
}

/* --- sides */

static void on_request(struct transport_req *r, void *arg)
{
	struct side *s = arg;
	struct cluster *cl = atomic_load(&s->cluster);

	if (cl)
		cluster_on_request(r, cl);
	else
		transport_reply(r, TALLY_EAGAIN, tally_bytes(NULL, 0));
}

static void on_state(void *arg)
{
	struct side *s = arg;

	atomic_fetch_add(&s->states, 1);
}

static void peers_free_proposal(struct proposal *p)
{
	tally_buf_fini(&p->op);
	cmd_result_fini(&p->result);
	free(p);
}

static void on_failed(struct proposal *p, void *arg)
{
	struct side *s = arg;

	atomic_store(&s->failed_err, p->err);
	atomic_fetch_add(&s->failed, 1);
	peers_free_proposal(p);
}

static void on_results(struct proposal_batch *b, void *arg)
{
	struct side *s = arg;
	unsigned n = 0;

	for (struct list *i = list_pop(&b->proposals); i;
	     i = list_pop(&b->proposals), n++) {
		struct proposal *p = list_of(i, struct proposal, node);

		atomic_fetch_add(
		    &s->results_sum, p->result.revision + p->result.data.len);
		peers_free_proposal(p);
	}
	RUN_MUST(n == b->count);
	atomic_fetch_add(&s->results, n);
	free(b);
}

static void peers_init_side(int i)
{
	const struct transport_opts lo = {.secrets.current = peers_secret,
	    .cluster = peers_cluster,
	    .id = (uint64_t)i + 1,
	    .listen = "127.0.0.1:0",
	    .on_request = on_request,
	    .arg = &peers[i]};
	struct side *s = &peers[i];
	struct tally_errmsg msg = {""};

	memset(s, 0, sizeof(*s));
	s->dir = run_tmpdir();
	(void)pthread_mutex_init(&s->node.lock, NULL);
	(void)pthread_cond_init(&s->node.changed, NULL);
	(void)pthread_mutex_init(&s->apply.lock, NULL);
	list_init(&s->node.kept);
	list_init(&s->node.again);
	s->node.view.id = (uint64_t)i + 1;
	s->node.view.commit_index = PEERS_INDEX;
	s->node.view.last_index = PEERS_INDEX;
	s->node.change_text = "done";
	peers_apply(i, PEERS_INDEX);
	ck_assert_msg(
	    transport_start(&lo, &s->link, &msg) == 0, "%s", msg.text);
}

static char peers_addresses[PEERS_MAX][32];

static void peers_start(int i, bool is_joining, const char *const *contacts)
{
	struct side *s = &peers[i];
	char advertise[32];
	const struct cluster_opts po = {.transport = s->link,
	    .node = &s->node,
	    .apply = &s->apply,
	    .snapshot = &s->copy,
	    .id = (uint64_t)i + 1,
	    .cluster_id = peers_cluster,
	    .advertise = advertise,
	    .data_dir = s->dir,
	    .contacts = contacts,
	    .is_joining = is_joining,
	    .on_state = on_state,
	    .arg = s,
	    .on_failed = on_failed,
	    .on_results = on_results,
	    .proposal_arg = s};
	struct tally_errmsg msg = {""};
	struct cluster *cl;

	(void)snprintf(
	    advertise, sizeof(advertise), ":%u", transport_port(s->link));
	ck_assert_int_eq(cluster_start(&po, &cl, &msg), 0);
	atomic_store(&s->cluster, cl);
}

/* Return true if side i has the correct address of side k. */
typedef bool (*peers_knows_fn)(int i, int k);

static bool peers_knows_all(int i, int k)
{
	(void)i;
	(void)k;
	return true;
}

static bool peers_knows_none(int i, int k)
{
	(void)i;
	(void)k;
	return false;
}

static bool peers_knows_last(int i, int k)
{
	return k == i - 1;
}

static void peers_configure(int n, int joining, peers_knows_fn knows)
{
	test_clock_start();
	peers_since_ms = 0;
	for (int i = 0; i < n; i++)
		peers_init_side(i);
	for (int i = 0; i < n; i++)
		(void)snprintf(peers_addresses[i], sizeof(peers_addresses[i]),
		    "127.0.0.1:%u", transport_port(peers[i].link));
	for (int i = 0; i < n; i++) {
		struct node *o = &peers[i].node;

		for (int k = 0; k < n; k++) {
			struct node_member *m = &o->members[o->nmembers++];

			m->id = (uint64_t)k + 1;
			m->role =
			    k == joining ? MSG_ROLE_SPARE : MSG_ROLE_VOTER;
			m->match_index = PEERS_INDEX;
			(void)snprintf(m->address, sizeof(m->address), "%s",
			    knows(i, k) ? peers_addresses[k] : "127.0.0.1:1");
		}
	}
}

void peers_open(int n, int joining)
{
	peers_configure(n, joining, peers_knows_all);
	peers_lead(0, 1, n);
	for (int i = 0; i < n; i++)
		peers_start(i, i == joining, NULL);
}

static const char *const *peers_contacts(int n)
{
	static const char *contacts[PEERS_MAX + 2] = {"127.0.0.1:1"};

	for (int i = 0; i < n; i++)
		contacts[i + 1] = peers_addresses[i];
	contacts[n + 1] = NULL;
	return contacts;
}

void peers_open_lost(int n)
{
	peers_configure(n, -1, peers_knows_none);
	for (int i = 0; i < n; i++)
		peers_start(i, false, peers_contacts(n));
}

void peers_open_removed(int n)
{
	peers_configure(n, -1, peers_knows_all);
	peers_lead(0, 1, n);
	for (int i = 0; i < n; i++)
		peers[i].node.nmembers = i < n - 1 ? (size_t)n - 1 : 0;
	peers[n - 1].node.view.leader_id = 0;
	for (int i = 0; i < n - 1; i++)
		peers_start(i, false, NULL);
	peers_start(n - 1, true, peers_contacts(n - 1));
}

void peers_open_chain(int n)
{
	peers_configure(n, -1, peers_knows_last);
	for (int i = 0; i < n; i++)
		peers_start(i, false, NULL);
}

static bool peers_hears_all(int i, size_t n)
{
	struct peer_info info[MSG_MEMBERS_MAX];
	size_t count = cluster_members(peers[i].cluster, info);
	size_t heard = 0;

	for (size_t k = 0; k < count; k++)
		heard += info[k].is_self || info[k].rtt_us > 0;
	return heard >= n;
}

void peers_meet(int n)
{
	for (int i = 0; i < n; i++)
		PEERS_UNTIL(peers_hears_all(i, (size_t)n));
}

static void peers_drop(struct list *proposals)
{
	for (struct list *i = list_pop(proposals); i; i = list_pop(proposals))
		peers_free_proposal(list_of(i, struct proposal, node));
}

void peers_cut(int i)
{
	struct side *s = &peers[i];
	struct cluster *cl = atomic_exchange(&s->cluster, NULL);

	peers_gate(i, false);
	cluster_stop(cl);
	transport_stop(s->link);
	peers_end_kept(i, TALLY_EUNKNOWN);
	cluster_free(cl);
	transport_free(s->link);
	s->link = NULL;
}

void peers_close(void)
{
	for (int i = 0; i < PEERS_MAX; i++)
		if (peers[i].link)
			peers_gate(i, false);
	for (int i = 0; i < PEERS_MAX; i++) {
		struct side *s = &peers[i];

		if (s->link)
			peers_cut(i);
		if (!s->dir)
			continue;
		peers_drop(&s->node.again);
		(void)pthread_mutex_destroy(&s->node.lock);
		(void)pthread_cond_destroy(&s->node.changed);
		(void)pthread_mutex_destroy(&s->apply.lock);
		run_rmtree(s->dir);
		free(s->dir);
		memset(s, 0, sizeof(*s));
	}
}

/* --- Requests */

struct peers_index {
	_Atomic bool is_done;
	int err;
	uint64_t index;
};

static void on_index(int err, uint64_t index, void *arg)
{
	struct peers_index *a = arg;

	a->err = err;
	a->index = index;
	atomic_store(&a->is_done, true);
}

int peers_read(int i, uint64_t *out_index)
{
	struct peers_index a = {.is_done = false};

	cluster_read_index(peers[i].cluster, on_index, &a);
	PEERS_UNTIL(atomic_load(&a.is_done));
	*out_index = a.index;
	return a.err;
}

static void on_raw(int err, struct tally_bytes body, void *arg)
{
	struct peers_answer *a = arg;

	a->err = err;
	msg_text(body, a->text);
	a->len = body.len < sizeof(a->bytes) ? body.len : sizeof(a->bytes);
	if (a->len)
		memcpy(a->bytes, body.p, a->len);
	atomic_store(&a->is_done, true);
}

struct peers_answer peers_ask(struct transport *l, uint64_t id,
    enum msg_type type, struct tally_buf *body)
{
	struct peers_answer a = {.is_done = false};
	char address[32];
	const struct transport_call c = {.id = id,
	    .address = address,
	    .type = (uint16_t)type,
	    .body = tally_buf_bytes(body),
	    .timeout_ms = PEERS_WAIT_MS,
	    .cb = on_raw,
	    .arg = &a};

	(void)snprintf(address, sizeof(address), "127.0.0.1:%u",
	    transport_port(peers[id ? id - 1 : 0].link));
	transport_call(l, &c);
	PEERS_UNTIL(atomic_load(&a.is_done));
	tally_buf_fini(body);
	return a;
}

void peers_send(int i, int to, unsigned n, enum cmd_type type)
{
	static const uint8_t empty_txn[6];
	struct cmd op = {.type = type,
	    .space = 1,
	    .tenant = tally_bytes_str("default"),
	    .key = tally_bytes_str("key")};
	struct list list;

	if (type == CMD_TXN)
		op.txn.steps = tally_bytes(empty_txn, sizeof(empty_txn));
	if (!peers_since_ms)
		peers_since_ms = tally_clock_mono_ms();
	list_init(&list);
	while (n--) {
		struct proposal *p = tally_new(struct proposal);

		tally_buf_init(&p->op, CMD_ENTRY_MAX);
		cmd_encode(&op, &p->op);
		p->since_ms = peers_since_ms;
		p->is_awaited = true;
		list_add_tail(&list, &p->node);
	}
	cluster_forward(peers[i].cluster, (uint64_t)to + 1, &list);
	ck_assert(list_empty(&list));
}

void peers_end_kept(int i, int err)
{
	struct node *o = peers_lock(i);

	for (struct list *k = list_pop(&o->kept); k; k = list_pop(&o->kept))
		node_end_proposal(o, list_of(k, struct proposal, node), err);
	o->nkept = 0;
	peers_unlock(i);
}
