// SPDX-License-Identifier: Apache-2.0
/* The index of feed readers, and the queues from which they run.
 *
 * Readers with the same tenant ID, namespace and prefix form a group, and the
 * groups are sorted by that key. The changes up to `dispatched` have been
 * looked up. For each reader:
 *
 * 1. No dispatched change after `last` concerns it.
 * 2. If sent < last, it is pending, and no change in (sent, quiet] concerns it.
 * 3. A pending reader is in a queue, unless its owner is waiting for the
 *    client.
 *
 * Changes that cannot be examined any longer concern every reader. */
#include <config.h>

#include "daemon/service/feed.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/hash.h"
#include "base/mem.h"
#include "daemon/apply/change_buffer.h"

enum {
	TENANT_LEN = 4,             /* a key is the tenant ID, ... */
	SCOPE_LEN = TENANT_LEN + 1, /* the namespace and the prefix */
	KEY_MAX = SCOPE_LEN + TALLY_PATH_MAX + 1,
	DEPARTURES = 0x80,  /* in the namespace: only_departures is set */
	RUNS_PER_TURN = 32, /* other clients are served in between */
	/* Early readers of one tenant that run at once. The rest enter the
	 * backlog, which delays only that tenant's writes. */
	IMMEDIATE_MAX = 128,
	SLOTS = 256, /* for tenants, by the hash of their names */
};

struct feed_group {
	struct list readers;
	unsigned refs;
	struct list changed_node;
	uint64_t first, last; /* revisions of its changes in this dispatch */
	size_t key_len;
	uint8_t key[];
};

struct feed {
	struct host *host;
	struct feed_group **groups;
	size_t count;
	unsigned early;
	uint64_t dispatched;
	uint64_t visible;    /* when `waiting` was last emptied */
	struct list changed; /* groups, during a dispatch */
	/* The queues of readers. */
	struct list waiting; /* for a commit */
	struct list ready;
	struct list backlog; /* ordered by backlog_after */
	unsigned in_backlog[SLOTS];
	uv_idle_t idle; /* runs while some are ready or in the backlog */
};

/* --- The index */

static struct tally_bytes make_key(uint8_t key[KEY_MAX], uint32_t tenant,
    uint8_t space, struct tally_bytes path)
{
	const size_t len = MIN(path.len, (size_t)TALLY_PATH_MAX);

	put_be32(key, tenant);
	key[TENANT_LEN] = space;
	if (len)
		memcpy(key + SCOPE_LEN, path.p, len);
	return tally_bytes(key, SCOPE_LEN + len);
}

static struct tally_bytes key_of(const struct feed_group *g)
{
	return tally_bytes(g->key, g->key_len);
}

/* Return the number of groups whose key is at most key. */
static size_t rank(const struct feed *f, struct tally_bytes key)
{
	size_t low = 0, high = f->count;

	while (low < high) {
		const size_t middle = low + (high - low) / 2;

		if (tally_bytes_cmp(key_of(f->groups[middle]), key) <= 0)
			low = middle + 1;
		else
			high = middle;
	}
	return low;
}

static struct feed_group *group_get(struct feed *f, struct tally_bytes key)
{
	const size_t at = rank(f, key);
	struct feed_group *g = at ? f->groups[at - 1] : NULL;

	if (!g || !tally_bytes_eq(key_of(g), key)) {
		g = tally_alloc(sizeof(*g) + key.len);
		list_init(&g->readers);
		list_init(&g->changed_node);
		g->key_len = key.len;
		memcpy(g->key, key.p, key.len);
		f->groups =
		    tally_realloc(f->groups, (f->count + 1) * sizeof(g));
		memmove(f->groups + at + 1, f->groups + at,
		    (f->count++ - at) * sizeof(g));
		f->groups[at] = g;
	}
	g->refs++;
	return g;
}

static void group_put(struct feed *f, struct feed_group *g)
{
	size_t at;

	if (!g || --g->refs)
		return;
	at = rank(f, key_of(g));
	memmove(
	    f->groups + at - 1, f->groups + at, (f->count-- - at) * sizeof(g));
	free(g);
}

static void mark_group(
    struct feed *f, struct feed_group *g, uint64_t first, uint64_t last)
{
	if (list_empty(&g->changed_node)) {
		list_add_tail(&f->changed, &g->changed_node);
		g->first = first;
	}
	g->last = last;
}

/* Mark the groups whose key is a prefix of key. None is longer than what key
 * has in common with its predecessor in the index. */
static void mark_above(
    struct feed *f, struct tally_bytes key, uint64_t revision)
{
	size_t at;

	while (key.len >= SCOPE_LEN && (at = rank(f, key))) {
		struct feed_group *g = f->groups[at - 1];
		size_t n = 0;

		while (n < MIN(key.len, g->key_len) && key.p[n] == g->key[n])
			n++;
		if (n == g->key_len) {
			mark_group(f, g, revision, revision);
			n--;
		}
		key.len = n;
	}
}

/* Mark the groups whose key starts with key. */
static void mark_below(
    struct feed *f, struct tally_bytes key, uint64_t revision)
{
	size_t at = rank(f, key);

	if (at && tally_bytes_eq(key_of(f->groups[at - 1]), key))
		at--;
	while (at < f->count && tally_bytes_starts(key_of(f->groups[at]), key))
		mark_group(f, f->groups[at++], revision, revision);
}

/* An empty path is a top directory, or the tenant's own record. */
static void mark_path(struct feed *f, uint32_t tenant, uint8_t space,
    struct tally_bytes path, uint64_t revision)
{
	uint8_t buf[KEY_MAX];
	struct tally_bytes key = make_key(buf, tenant, space, path);

	mark_above(f, key, revision);
	buf[key.len] = '/';
	mark_below(
	    f, tally_bytes(buf, path.len ? key.len + 1 : TENANT_LEN), revision);
}

bool feed_is_departure(const struct fsm_change *c)
{
	return c->kind == FSM_CHANGE_DELETE || c->kind == FSM_CHANGE_EXPIRE ||
	       c->kind == FSM_CHANGE_RMDIR || c->kind == FSM_CHANGE_RENAME;
}

static void mark_change(
    struct feed *f, const struct fsm_change *c, uint32_t tenant)
{
	const uint8_t spaces[] = {c->space, c->space | DEPARTURES};

	for (int i = 0; i < 1 + feed_is_departure(c); i++) {
		mark_path(f, tenant, spaces[i], c->path, c->revision);
		if (c->from.len)
			mark_path(f, tenant, spaces[i], c->from, c->revision);
	}
}

static int on_change(const struct fsm_change *c, void *arg)
{
	struct feed *f = arg;

	mark_change(f, c, c->tenant);
	/* A tenant without an ID may have been given this one. */
	if (!get_be32(f->groups[0]->key))
		mark_change(f, c, 0);
	return 0;
}

/* --- The queues */

static void dequeue(struct feed_reader *r)
{
	list_del(&r->queue_node);
	r->feed->in_backlog[r->slot] -= r->is_in_backlog;
	r->is_in_backlog = false;
}

static void run_some(struct list *queue, unsigned max)
{
	while (max-- && !list_empty(queue)) {
		struct feed_reader *r =
		    list_of(queue->next, struct feed_reader, queue_node);

		dequeue(r);
		r->run(r);
	}
}

static void on_idle(uv_idle_t *idle)
{
	struct feed *f = idle->data;

	if (!list_empty(&f->backlog))
		host_on_progress(f->host);
	run_some(&f->backlog, RUNS_PER_TURN);
	run_some(&f->ready, RUNS_PER_TURN);
	if (list_empty(&f->ready) && list_empty(&f->backlog))
		(void)uv_idle_stop(idle);
}

void feed_schedule(struct feed_reader *r)
{
	if (r->is_in_backlog)
		return;
	list_del(&r->queue_node);
	list_add_tail(&r->feed->ready, &r->queue_node);
	(void)uv_idle_start(&r->feed->idle, on_idle);
}

void feed_wait(struct feed_reader *r)
{
	if (r->last <= r->sent || !list_empty(&r->queue_node))
		return;
	list_add_tail(&r->feed->waiting, &r->queue_node);
	apply_want_soon(r->feed->host->parts.apply);
}

/* Add an early reader to `now`, or to the backlog. */
static void queue_early(
    struct feed_reader *r, struct list *now, uint8_t immediate[SLOTS])
{
	struct feed *f = r->feed;

	if (r->is_in_backlog)
		return;
	list_del(&r->queue_node);
	if (!f->in_backlog[r->slot] && immediate[r->slot] < IMMEDIATE_MAX) {
		immediate[r->slot]++;
		list_add_tail(now, &r->queue_node);
		return;
	}
	r->is_in_backlog = true;
	r->backlog_after = f->dispatched;
	f->in_backlog[r->slot]++;
	list_add_tail(&f->backlog, &r->queue_node);
	(void)uv_idle_start(&f->idle, on_idle);
}

/* --- Dispatching */

/* Record that the revisions from first to last may concern r. */
static void mark_reader(struct feed_reader *r, uint64_t first, uint64_t last)
{
	if (r->last <= r->sent)
		r->quiet = first - 1;
	r->last = MAX(r->last, last);
}

static void wake_readers(
    struct feed_group *g, struct list *now, uint8_t immediate[SLOTS])
{
	list_each(i, &g->readers)
	{
		struct feed_reader *r =
		    list_of(i, struct feed_reader, group_node);

		mark_reader(r, g->first, g->last);
		if (r->is_early)
			queue_early(r, now, immediate);
		else if (r->needs_snapshot && g->first > r->feed->visible)
			feed_wait(r);
		else if (list_empty(&r->queue_node))
			feed_schedule(r);
	}
}

/* Mark the groups that the next changes concern, and return the revision up to
 * which that was possible. */
static uint64_t examine(struct feed *f)
{
	struct apply *apply = f->host->parts.apply;
	uint64_t from = f->dispatched, to, oldest;
	struct store_txn *t;

	if (!change_buffer_read(apply_recent(apply), from, &to, on_change, f))
		return MAX(from, to);
	/* The buffer has overflowed, so the changes come from the store. */
	to = host_revision(f->host);
	if (to > from) {
		int err = host_snapshot(f->host, 0, to, &t);

		if (!err) {
			to = store_state(t)->revision;
			err = query_changes(t, from, &oldest, on_change, f);
		}
		for (size_t i = 0; err && i < f->count; i++) {
			list_del(&f->groups[i]->changed_node);
			mark_group(f, f->groups[i], from + 1, to);
		}
		from = to;
	}
	if (!change_buffer_read(apply_recent(apply), from, &to, on_change, f))
		return MAX(from, to);
	apply_want(apply, apply_executed(apply));
	return from;
}

/* Early readers run here, before the writers get their responses. */
static void on_executed(struct host *h, void *state)
{
	struct feed *f = state;
	uint8_t immediate[SLOTS] = {0};
	struct list now, *i;
	uint64_t examined;

	if (!f->count ||
	    f->dispatched >= apply_executed_revision(h->parts.apply))
		return;
	examined = examine(f);
	list_init(&now);
	while ((i = list_pop(&f->changed)))
		wake_readers(list_of(i, struct feed_group, changed_node), &now,
		    immediate);
	f->dispatched = examined;
	run_some(&now, UINT_MAX);
}

static void on_visible(struct host *h, void *state)
{
	const uint64_t revision = host_revision(h);
	struct feed *f = state;

	if (revision == f->visible)
		return;
	f->visible = revision;
	if (!list_empty(&f->waiting))
		(void)uv_idle_start(&f->idle, on_idle);
	list_splice_tail(&f->ready, &f->waiting);
}

static void on_init(struct host *h, void *state)
{
	struct feed *f = state;

	f->host = h;
	list_init(&f->changed);
	list_init(&f->waiting);
	list_init(&f->ready);
	list_init(&f->backlog);
	(void)uv_idle_init(h->opts.loop, &f->idle);
	f->idle.data = f;
}

const struct service feed_service = {
    .size = sizeof(struct feed),
    .init = on_init,
    .on = {[SERVICE_EXECUTED] = on_executed, [SERVICE_VISIBLE] = on_visible},
};

/* --- Readers */

void feed_set_scope(struct feed_reader *r, const struct query_scope *scope)
{
	struct feed_group *old = r->group;
	uint8_t key[KEY_MAX];

	if (old && get_be32(old->key) == scope->tenant)
		return;
	r->group = group_get(r->feed,
	    make_key(key, scope->tenant,
		(uint8_t)(scope->space | (r->only_departures ? DEPARTURES : 0)),
		r->prefix));
	list_del(&r->group_node);
	list_add_tail(&r->group->readers, &r->group_node);
	group_put(r->feed, old);
}

void feed_open(
    struct host *h, struct feed_reader *r, const struct query_scope *scope)
{
	struct feed *f = host_state(h, &feed_service);

	if (!f->count) {
		change_buffer_want(apply_recent(h->parts.apply), true);
		f->dispatched = host_revision(h);
		host_on_progress(h); /* more may have been executed */
	}
	r->feed = f;
	r->slot = (unsigned)(tally_hash(r->tenant) % SLOTS);
	r->last = f->dispatched;
	list_init(&r->group_node);
	list_init(&r->queue_node);
	feed_set_scope(r, scope);
	f->early += r->is_early;
}

void feed_close(struct feed_reader *r)
{
	struct feed *f = r->feed;

	if (r->is_in_backlog && f->host->parts.apply)
		host_on_progress(f->host);
	dequeue(r);
	list_del(&r->group_node);
	group_put(f, r->group);
	f->early -= r->is_early;
	if (f->count)
		return;
	free(f->groups);
	f->groups = NULL;
	if (f->host->parts.apply)
		change_buffer_want(apply_recent(f->host->parts.apply), false);
}

bool feed_skip(struct feed_reader *r)
{
	struct apply *apply = r->feed->host->parts.apply;
	const uint64_t newest = r->needs_snapshot
				    ? apply_visible_revision(apply)
				    : apply_executed_revision(apply);
	const uint64_t quiet =
	    r->sent < r->last ? r->quiet : r->feed->dispatched;

	r->sent = MAX(r->sent, MIN(quiet, newest));
	return r->sent < r->last;
}

uint64_t feed_catch_up(struct feed_reader *r)
{
	const struct feed *f = r->feed;
	const uint64_t executed = apply_executed_revision(f->host->parts.apply);

	mark_reader(r, f->dispatched + 1, executed);
	return executed;
}

bool feed_has_early(struct host *h)
{
	const struct feed *f = host_state(h, &feed_service);

	return f->early;
}

bool feed_is_notifying(
    struct host *h, struct tally_bytes tenant, uint64_t revision)
{
	const struct feed *f = host_state(h, &feed_service);

	return !list_empty(&f->backlog) &&
	       f->in_backlog[tally_hash(tenant) % SLOTS] &&
	       list_of(f->backlog.next, struct feed_reader, queue_node)
		       ->backlog_after < revision;
}
