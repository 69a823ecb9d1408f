// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/fake_transport.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/clock.h"
#include "base/list.h"
#include "base/mem.h"
#include "lib/run.h"

enum { FAKE_LINKS = 16, FAKE_TIMERS = 4 };

struct fake_work {
	struct list node;
	void (*fn)(void *arg);
	void *arg;
};

struct fake_timer {
	unsigned period_ms;
	int64_t due_ms;
	void (*fn)(void *arg);
	void *arg;
};

struct transport {
	uint64_t id;
	bool is_cut;
	bool is_guest;
	bool is_stopped; /* queued work still runs */
	bool is_done;    /* its thread has ended */
	fake_transport_request_fn on_request;
	void *arg;
	pthread_t thread;
	struct list works;
	struct list calls; /* awaiting a response */
	struct fake_timer timers[FAKE_TIMERS];
	unsigned ntimers;
};

/* A request and its response, referenced by both ends. */
struct fake_call {
	struct transport_req req; /* at the peer */
	struct list node;         /* in from->calls until complete */
	unsigned refs;
	struct transport *from, *to;
	transport_reply_fn cb;
	void *arg;
	struct tally_buf body;
	int err;
	struct tally_buf answer;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t wake = PTHREAD_COND_INITIALIZER;
static pthread_mutex_t answer_lock = PTHREAD_MUTEX_INITIALIZER;
static struct transport *links[FAKE_LINKS];
static fake_transport_answer_fn on_answer;

static void link_unref_call(struct fake_call *k)
{
	if (--k->refs)
		return;
	tally_buf_fini(&k->body);
	tally_buf_fini(&k->answer);
	free(k);
}

/* Under the lock. */
static void transport_push(
    struct transport *l, void (*fn)(void *arg), void *arg)
{
	struct fake_work *w;

	if (l->is_done)
		return;
	w = tally_new(struct fake_work);
	w->fn = fn;
	w->arg = arg;
	list_add_tail(&l->works, &w->node);
	pthread_cond_broadcast(&wake);
}

/* Called with the lock held; releases it around each callback. */
static int64_t link_run_timers(struct transport *l)
{
	int64_t next = INT64_MAX;

	for (unsigned i = 0; i < l->ntimers; i++) {
		struct fake_timer *t = &l->timers[i];
		int64_t now_ms = tally_clock_mono_ms();

		if (now_ms >= t->due_ms) {
			t->due_ms = now_ms + t->period_ms;
			pthread_mutex_unlock(&lock);
			t->fn(t->arg);
			pthread_mutex_lock(&lock);
		}
		next = t->due_ms < next ? t->due_ms : next;
	}
	return next;
}

static void *link_main(void *arg)
{
	struct transport *l = arg;

	pthread_mutex_lock(&lock);
	while (!l->is_stopped || !list_empty(&l->works)) {
		struct list *n = list_pop(&l->works);
		struct fake_work *w;
		struct timespec t;

		if (!n) {
			if (link_run_timers(l) < tally_clock_mono_ms() ||
			    !list_empty(&l->works))
				continue;
			(void)clock_gettime(CLOCK_REALTIME, &t);
			t.tv_nsec += 5000000;
			t.tv_sec += t.tv_nsec / 1000000000;
			t.tv_nsec %= 1000000000;
			if (!l->is_stopped)
				(void)pthread_cond_timedwait(&wake, &lock, &t);
			continue;
		}
		w = list_of(n, struct fake_work, node);
		pthread_mutex_unlock(&lock);
		w->fn(w->arg);
		free(w);
		pthread_mutex_lock(&lock);
	}
	l->is_done = true;
	pthread_mutex_unlock(&lock);
	return NULL;
}

struct transport *fake_transport_new(
    uint64_t id, fake_transport_request_fn on_request, void *arg)
{
	struct transport *l = tally_new(struct transport);

	l->id = id;
	l->on_request = on_request;
	l->arg = arg;
	list_init(&l->works);
	list_init(&l->calls);
	pthread_mutex_lock(&lock);
	RUN_MUST(id < FAKE_LINKS);
	links[id] = l;
	pthread_mutex_unlock(&lock);
	RUN_MUST(pthread_create(&l->thread, NULL, link_main, l) == 0);
	return l;
}

void fake_transport_set_guest(struct transport *l)
{
	l->is_guest = true;
}

void fake_transport_cut(uint64_t id, bool is_cut)
{
	pthread_mutex_lock(&lock);
	links[id]->is_cut = is_cut;
	pthread_mutex_unlock(&lock);
}

void fake_transport_on_answer(fake_transport_answer_fn fn)
{
	pthread_mutex_lock(&answer_lock);
	on_answer = fn;
	pthread_mutex_unlock(&answer_lock);
}

void transport_post(struct transport *l, void (*fn)(void *arg), void *arg)
{
	pthread_mutex_lock(&lock);
	transport_push(l, fn, arg);
	pthread_mutex_unlock(&lock);
}

void transport_every(
    struct transport *l, unsigned period_ms, void (*fn)(void *arg), void *arg)
{
	pthread_mutex_lock(&lock);
	RUN_MUST(l->ntimers < FAKE_TIMERS);
	l->timers[l->ntimers++] = (struct fake_timer){period_ms, 0, fn, arg};
	pthread_mutex_unlock(&lock);
}

static void on_deliver(void *arg)
{
	struct fake_call *k = arg;

	k->cb(k->err, tally_buf_bytes(&k->answer), k->arg);
	pthread_mutex_lock(&lock);
	link_unref_call(k);
	pthread_mutex_unlock(&lock);
}

static void on_arrive(void *arg)
{
	struct fake_call *k = arg;

	k->to->on_request(&k->req, k->to->arg);
}

/* Complete the caller's side, with the lock held. */
static void link_end_call(struct fake_call *k, int err)
{
	if (list_empty(&k->node))
		return;
	list_del(&k->node);
	k->err = err;
	transport_push(k->from, on_deliver, k);
}

void transport_call(struct transport *l, const struct transport_call *c)
{
	struct fake_call *k = tally_new(struct fake_call);

	tally_buf_init(&k->body, TRANSPORT_MESSAGE_MAX);
	tally_buf_put(&k->body, c->body.p, c->body.len);
	k->req.body = tally_buf_bytes(&k->body);
	k->req.type = c->type;
	k->req.peer_id = l->id;
	k->req.is_guest = l->is_guest;
	k->cb = c->cb;
	k->arg = c->arg;
	k->from = l;
	k->refs = 1;
	pthread_mutex_lock(&lock);
	k->to = c->id < FAKE_LINKS ? links[c->id] : NULL;
	list_add_tail(&l->calls, &k->node);
	if (l->is_stopped || !k->to || k->to->is_stopped || k->to->is_cut ||
	    l->is_cut) {
		link_end_call(k, TALLY_EAGAIN);
	} else {
		k->refs = 2;
		transport_push(k->to, on_arrive, k);
	}
	pthread_mutex_unlock(&lock);
}

void transport_reply(struct transport_req *r, int err, struct tally_bytes body)
{
	struct fake_call *k = list_of(r, struct fake_call, req);
	struct tally_buf answer;

	tally_buf_init(&answer, TRANSPORT_MESSAGE_MAX);
	tally_buf_put(&answer, body.p, body.len);
	pthread_mutex_lock(&answer_lock);
	if (on_answer)
		on_answer(r->type, &err, &answer);
	pthread_mutex_unlock(&answer_lock);
	pthread_mutex_lock(&lock);
	if (!list_empty(&k->node) && !k->to->is_stopped) {
		k->answer = answer;
		link_end_call(k, err);
	} else {
		tally_buf_fini(&answer);
		link_end_call(k, TALLY_EUNKNOWN);
	}
	link_unref_call(k);
	pthread_mutex_unlock(&lock);
}

void transport_stop(struct transport *l)
{
	pthread_mutex_lock(&lock);
	list_each_safe(n, tmp, &l->calls)
	{
		link_end_call(
		    list_of(n, struct fake_call, node), TALLY_EUNKNOWN);
	}
	l->is_stopped = true;
	pthread_cond_broadcast(&wake);
	pthread_mutex_unlock(&lock);
	RUN_MUST(pthread_join(l->thread, NULL) == 0);
}

void transport_free(struct transport *l)
{
	if (!l)
		return;
	pthread_mutex_lock(&lock);
	if (links[l->id] == l)
		links[l->id] = NULL;
	pthread_mutex_unlock(&lock);
	free(l);
}
