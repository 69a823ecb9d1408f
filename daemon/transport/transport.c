// SPDX-License-Identifier: Apache-2.0
/*
 * The peer thread: lifecycle, work queue and deadlines.
 */
#include <config.h>

#include "daemon/transport/transport_priv.h"

#include <sodium.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "base/thread.h"
#include "base/hash.h"

static thread_local const struct transport *transport_of_thread;

struct transport_post {
	struct transport_work work;
	void (*fn)(void *arg);
	void *arg;
};

struct transport_timer {
	struct transport_work work;
	uv_timer_t timer;
	struct list node;
	struct transport *transport;
	unsigned period_ms;
	void (*fn)(void *arg);
	void *arg;
};

bool transport_is_here(const struct transport *l)
{
	/* Only its own thread makes calls on a branch. */
	return transport_of_thread == l || l->loop != &l->own_loop;
}

/* --- work queue */

bool transport_push(struct transport *l, struct transport_work *w)
{
	bool is_first, ok;

	tally_assert(pthread_mutex_lock(&l->lock) == 0);
	ok = !l->is_stopped;
	is_first = list_empty(&l->inbox);
	if (ok)
		list_add_tail(&l->inbox, &w->node);
	/* Signal under the lock, because the handle may be closed once it is
	 * released. */
	if (ok && is_first)
		(void)uv_async_send(&l->wake);
	tally_assert(pthread_mutex_unlock(&l->lock) == 0);
	return ok;
}

static void on_wake(uv_async_t *h)
{
	struct transport *l = h->data;
	struct list work;

	transport_enter(l);
	list_init(&work);
	tally_assert(pthread_mutex_lock(&l->lock) == 0);
	list_splice_tail(&work, &l->inbox);
	tally_assert(pthread_mutex_unlock(&l->lock) == 0);
	for (struct list *n = list_pop(&work); n; n = list_pop(&work)) {
		struct transport_work *w =
		    list_of(n, struct transport_work, node);

		w->fn(l, w);
	}
	transport_leave(l);
}

static void do_post(struct transport *l, struct transport_work *w)
{
	struct transport_post *p = list_of(w, struct transport_post, work);

	(void)l;
	p->fn(p->arg);
	free(p);
}

void transport_post(struct transport *l, void (*fn)(void *arg), void *arg)
{
	struct transport_post *p = tally_new(struct transport_post);

	p->work.fn = do_post;
	p->fn = fn;
	p->arg = arg;
	if (!transport_push(l, &p->work))
		free(p);
}

static void on_every(uv_timer_t *h)
{
	struct transport_timer *t = h->data;

	transport_enter(t->transport);
	t->fn(t->arg);
	transport_leave(t->transport);
}

static void on_timer_closed(uv_handle_t *h)
{
	free(h->data);
}

static void do_every(struct transport *l, struct transport_work *w)
{
	struct transport_timer *t = list_of(w, struct transport_timer, work);

	if (l->is_stopping) {
		free(t);
		return;
	}
	(void)uv_timer_init(l->loop, &t->timer);
	t->timer.data = t;
	(void)uv_timer_start(&t->timer, on_every, t->period_ms, t->period_ms);
	list_add_tail(&l->timers, &t->node);
}

void transport_every(
    struct transport *l, unsigned period_ms, void (*fn)(void *arg), void *arg)
{
	struct transport_timer *t = tally_new(struct transport_timer);

	*t = (struct transport_timer){.work.fn = do_every,
	    .transport = l,
	    .period_ms = period_ms,
	    .fn = fn,
	    .arg = arg};
	if (!transport_push(l, &t->work))
		free(t);
}

/* --- around each callback */

void transport_enter(struct transport *l)
{
	l->depth++;
}

static void on_wake_closed(uv_handle_t *h)
{
	const struct transport *l = h->data;

	if (l->on_stopped)
		l->on_stopped(l->stopped_arg);
}

/* End the event loop, unless more work arrived during shutdown. */
static void transport_finish(struct transport *l)
{
	bool is_done;

	tally_assert(pthread_mutex_lock(&l->lock) == 0);
	is_done = !l->is_stopped && list_empty(&l->inbox);
	if (is_done)
		l->is_stopped = true;
	tally_assert(pthread_mutex_unlock(&l->lock) == 0);
	if (is_done)
		uv_close((uv_handle_t *)&l->wake, on_wake_closed);
}

static struct list *transport_pop_work(struct transport *l)
{
	struct list *n = list_pop(&l->dirty);

	if (n) {
		transport_conn_settle(list_of(n, struct transport_conn, dirty));
		return n;
	}
	n = list_pop(&l->failed);
	if (n) {
		transport_call_finish(
		    list_of(n, struct transport_call_full, node));
		return n;
	}
	n = list_pop(&l->doomed);
	if (n)
		transport_conn_free(list_of(n, struct transport_conn, dirty));
	return n;
}

void transport_leave(struct transport *l)
{
	if (l->depth == 1)
		while (transport_pop_work(l))
			;
	l->depth--;
	if (l->depth == 0 && l->is_stopping && list_empty(&l->conns))
		transport_finish(l);
}

/* --- deadlines */

static void on_tick(uv_timer_t *h)
{
	struct transport *l = h->data;
	tally_msec now = tally_clock_mono_ms();
	bool is_needed = false;

	transport_enter(l);
	list_each_safe(n, tmp, &l->conns)
	{
		struct transport_conn *c =
		    list_of(n, struct transport_conn, node);

		if (c->due_ms == 0 || c->state == TRANSPORT_CLOSED)
			continue;
		if (now >= c->due_ms)
			transport_conn_on_due(c);
		else
			is_needed = true;
	}
	transport_call_tick(l, now);
	if (l->is_accept_paused)
		transport_listen_again(l);
	transport_leave(l);
	if (is_needed || l->is_accept_paused || l->ncalls || l->is_stopping)
		return;
	l->is_ticking = false;
	(void)uv_timer_stop(&l->tick);
}

void transport_need_tick(struct transport *l)
{
	if (l->is_ticking || l->is_stopping)
		return;
	l->is_ticking = true;
	(void)uv_timer_start(
	    &l->tick, on_tick, TRANSPORT_TICK_MS, TRANSPORT_TICK_MS);
}

bool transport_log_limit_is_due(
    struct transport_log_limit log_limits[TRANSPORT_LOG_LIMIT_MAX],
    uint64_t what, tally_msec now)
{
	struct transport_log_limit *t = log_limits;
	tally_msec gap = TRANSPORT_LOG_LIMIT_MS;

	for (int i = 0; i < TRANSPORT_LOG_LIMIT_MAX && t->what != what; i++)
		if (log_limits[i].what == what ||
		    log_limits[i].until_ms < t->until_ms)
			t = &log_limits[i];
	if (t->what == what && now < t->until_ms)
		return false;
	if (t->what == what && now < t->until_ms + t->gap_ms)
		gap = 2 * t->gap_ms;
	if (gap > TRANSPORT_LOG_LIMIT_MAX_MS)
		gap = TRANSPORT_LOG_LIMIT_MAX_MS;
	*t = (struct transport_log_limit){what, now + gap, gap};
	return true;
}

bool transport_should_log(
    struct transport *l, const char *peer_name, const char *what)
{
	uint64_t h = tally_hash_add(
	    tally_hash(tally_bytes_str(peer_name)), tally_bytes_str(what));

	return transport_log_limit_is_due(
	    l->log_limits, h, tally_clock_mono_ms());
}

/* --- lifecycle */

static void *transport_main(void *arg)
{
	struct transport *l = arg;

	transport_of_thread = l;
	(void)uv_run(l->loop, UV_RUN_DEFAULT);
	return NULL;
}

/* Without a loop, the transport gets one of its own. */
static struct transport *transport_new(
    const struct transport_opts *opts, uv_loop_t *loop)
{
	struct transport *l = tally_new(struct transport);

	l->opts = *opts;
	if (!opts->max_handshakes ||
	    opts->max_handshakes > TRANSPORT_HANDSHAKES_MAX)
		l->opts.max_handshakes = TRANSPORT_HANDSHAKES_MAX;
	l->opts.cluster = NULL;
	l->self.version = HELLO_VERSION;
	l->self.id = opts->id;
	memcpy(l->self.cluster, opts->cluster, HELLO_CLUSTER_LEN);
	l->listener.fd = -1;
	atomic_init(&l->refs, 1);
	list_init(&l->inbox);
	list_init(&l->conns);
	list_init(&l->handshakes);
	list_init(&l->dirty);
	list_init(&l->doomed);
	list_init(&l->failed);
	list_init(&l->dests);
	list_init(&l->addrs);
	list_init(&l->timers);
	tally_assert(pthread_mutex_init(&l->lock, NULL) == 0);
	l->loop = loop ? loop : &l->own_loop;
	tally_assert(loop || uv_loop_init(l->loop) == 0);
	tally_assert(uv_async_init(l->loop, &l->wake, on_wake) == 0);
	tally_assert(uv_timer_init(l->loop, &l->tick) == 0);
	l->wake.data = l->tick.data = l;
	return l;
}

void transport_unref(struct transport *l)
{
	if (atomic_fetch_sub(&l->refs, 1) != 1)
		return;
	if (l->branch) {
		transport_call_free_all(l->branch);
		transport_tls_fini(l->branch);
		transport_unref(l->branch);
	}
	sodium_memzero(l->plain, sizeof(l->plain));
	tally_assert(pthread_mutex_destroy(&l->lock) == 0);
	free(l);
}

/* Close all handles. The event loop must run afterwards to complete this. */
static void do_stop(struct transport *l, struct transport_work *w)
{
	struct list *n;

	free(w);
	l->is_stopping = true;
	if (l->listener.is_on)
		transport_listen_end(l);
	uv_close((uv_handle_t *)&l->tick, NULL);
	for (n = list_pop(&l->timers); n; n = list_pop(&l->timers)) {
		struct transport_timer *t =
		    list_of(n, struct transport_timer, node);

		uv_close((uv_handle_t *)&t->timer, on_timer_closed);
	}
	list_each_safe(i, tmp, &l->conns)
	    transport_conn_kill(list_of(i, struct transport_conn, node),
		TALLY_EAGAIN, "this node is stopping");
	transport_call_stop(l);
}

static void transport_begin_stop(struct transport *l)
{
	struct transport_work *w = tally_new(struct transport_work);

	w->fn = do_stop;
	tally_assert(transport_push(l, w));
}

static void transport_close_loop(struct transport *l)
{
	tally_assert(uv_loop_close(l->loop) == 0);
	transport_call_free_all(l);
	transport_tls_fini(l);
}

static struct transport *transport_new_branch(const struct transport_opts *opts)
{
	struct transport *l = transport_new(opts, opts->branch_loop);
	const int err = transport_tls_init(l, NULL);

	tally_assert(!err && "out of memory"); /* it worked for the parent */
	l->opts = (struct transport_opts){.was_member = opts->was_member};
	return l;
}

int transport_start(const struct transport_opts *opts, struct transport **out,
    struct tally_errmsg *msg)
{
	struct transport *l;
	int rc;

	if (sodium_init() < 0)
		return tally_fail(
		    msg, TALLY_EINTERNAL, "cannot initialize libsodium");
	l = transport_new(opts, NULL);
	rc = transport_tls_init(l, msg);
	l->opts.secrets = (struct transport_secrets){0};
	if (rc == 0 && opts->listen)
		rc = transport_listen(l, msg);
	l->opts.listen = NULL;
	if (rc == 0 &&
	    tally_thread_start(&l->thread, "peer", transport_main, l) != 0)
		rc = tally_fail(
		    msg, TALLY_ENOMEM, "cannot start the peer thread");
	if (rc) {
		transport_begin_stop(l);
		(void)uv_run(l->loop, UV_RUN_DEFAULT);
		transport_close_loop(l);
		transport_unref(l);
		return rc;
	}
	if (opts->branch_loop)
		l->branch = transport_new_branch(opts);
	*out = l;
	return 0;
}

struct transport *transport_branch(const struct transport *l)
{
	return l->branch;
}

void transport_branch_run(
    struct transport *branch, void (*fn)(void *arg), void *arg)
{
	transport_enter(branch);
	fn(arg);
	transport_leave(branch);
}

void transport_branch_stop(
    struct transport *branch, void (*cb)(void *arg), void *arg)
{
	branch->on_stopped = cb;
	branch->stopped_arg = arg;
	transport_begin_stop(branch);
}

void transport_stop(struct transport *l)
{
	transport_begin_stop(l);
	tally_assert(pthread_join(l->thread, NULL) == 0);
	transport_close_loop(l);
}

void transport_free(struct transport *l)
{
	if (l)
		transport_unref(l);
}

unsigned transport_port(const struct transport *l)
{
	return l->port;
}
