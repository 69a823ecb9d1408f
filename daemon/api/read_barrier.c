// SPDX-License-Identifier: Apache-2.0
/*
 * Reads that must see something: what was acknowledged before they came
 * (linearizable), what a caller has seen before (min_revision), or what is no
 * older than so long (bounded).
 *
 * A node that leads alone knows what was acknowledged: what it has executed.
 * Others ask for a confirmed read index (peer.h). One round is under way at a
 * time, and it serves all reads that came before it began; those that come
 * meanwhile share the next one. Rounds begin when the loop is about to sleep,
 * so that what arrived together is asked for together.
 */
#include <config.h>

#include "daemon/api/api_priv.h"

#include <stdlib.h>

#include "base/mem.h"

enum {
	WAIT_TICK_MS = 50,  /* between looks at the deadlines */
	WAIT_RETRY_MS = 20, /* between rounds while there is no leader */
};

struct api_wait {
	struct list node;
	struct http_req *req;
	bool gone;
	struct api_in in;
};

/* Does this node know, without asking, what was acknowledged? */
static bool wait_is_alone(struct api *a)
{
	struct node_view v;

	if (!a->peer)
		return true;
	node_view(a->node, &v);
	return v.ready && v.is_voter && v.voters == 1;
}

/* Is what can be read here new enough for a bounded read? */
static bool wait_is_fresh(struct api *a, const struct api_in *in)
{
	int64_t since;

	if (!a->peer)
		return node_ready(a->node);
	since = peer_fresh_since(a->peer);
	return since > 0 && (uint64_t)(in->since_ms - since) <= in->bound_ms;
}

/* Are commits to come often from now on? A mount looks a name up before each
 * file that it makes, and lists what it removes: its writes would wait behind
 * syncs that nobody needs. Such a look asks for a commit if it needs one, which
 * it can for what is executed or has a read index. */
static bool wait_is_reader(struct api *a, const struct api_in *in)
{
	return in->route->waits != API_FOR_NAME ||
	       in->consistency == API_BOUNDED ||
	       in->min_revision > apply_executed_revision(a->apply);
}

/* What must be visible before this read may run? */
static void wait_aim(struct api *a, struct api_in *in)
{
	in->target_index = wait_is_reader(a, in) ? apply_read(a->apply) : 0;
	in->round = 0;
	in->needs_ready = false;
	if (in->consistency == API_LOCAL) {
		/* of its path all that this node has executed, or who writes
		 * by one door and looks by the other finds nothing */
		if (in->route->waits >= API_FOR_PATH)
			in->target_index = apply_executed(a->apply);
		return;
	}
	if (in->consistency == API_BOUNDED && wait_is_fresh(a, in)) {
		/* what was judged, not what this turn of the loop has seen */
		in->target_index = apply_visible(a->apply);
		return;
	}
	if (wait_is_alone(a)) {
		in->needs_ready = true;
		in->target_index = apply_executed(a->apply);
		return;
	}
	in->round = a->round + 1;
	a->round_wanted = true;
}

/* What is visible is too old, but may be true for one path. */
static bool wait_is_untouched(struct api *a, struct api_in *in)
{
	uint64_t revision = apply_executed_revision(a->apply);
	struct tally_bytes path = api_bytes(&in->path), key;
	uint8_t buf[ENTRY_KEY_MAX], full[TALLY_PATH_MAX];
	struct query_scope s;
	struct store_txn *t;

	if (in->route->waits < API_FOR_PATH || in->of_locks ||
	    revision < in->min_revision ||
	    apply_executed(a->apply) < in->target_index)
		return false;
	/* the root has attributes of its own, and so has a new tenant */
	if (path.len > TALLY_PATH_MAX || api_reader(a, 0, &t) ||
	    query_scope(t, in->space, api_bytes(&in->tenant), &s) ||
	    !s.tenant || query_resolve(t, &s, in->at, full, &path) ||
	    path.len == 0 || in->caller.flags & CMD_CALLER_CHECK_MODES)
		return false;
	key = entry_key(buf, s.space, s.tenant, path);
	if (api_check_parent(in, t, &s))
		return false;
	if (apply_touched(a->apply, key) > store_state(t)->applied_index) {
		/* who has written it last knows how it is */
		in->is_same = in->route->handler == api_fs_stat && !in->at &&
			      in->has_from && !apply_stalled(a->apply) &&
			      in->from <= revision &&
			      apply_changed(a->apply, key) <= in->from;
		if (!in->is_same)
			return false;
	}
	in->target_index = 0;
	/* a client asks for no less from then on: no more is promised than it
	 * needs, for a full disk shows nothing newer */
	in->as_of =
	    in->consistency == API_LINEARIZABLE ? revision : in->min_revision;
	return true;
}

/* Would what is visible do, if nothing newer comes? */
static bool wait_takes_any(struct api *a, const struct api_in *in)
{
	return in->consistency == API_LOCAL &&
	       apply_visible_revision(a->apply) >= in->min_revision;
}

static bool wait_is_over(struct api *a, struct api_in *in)
{
	if (in->round || (in->needs_ready && !node_ready(a->node)))
		return false;
	if (wait_takes_any(a, in) && apply_stalled(a->apply))
		return true;
	if (apply_visible(a->apply) >= in->target_index &&
	    apply_visible_revision(a->apply) >= in->min_revision)
		return true;
	return wait_is_untouched(a, in);
}

static void on_wait_gone(struct http_req *req, void *arg)
{
	struct api_wait *w = arg;

	(void)req;
	w->gone = true;
}

static void wait_free(struct api_wait *w)
{
	http_req_unref(w->req);
	free(w);
}

static void on_tick(uv_timer_t *h)
{
	struct api *a = h->data;

	api_wake_waiting(a);
}

static void wait_add(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct api_wait *w = tally_new(struct api_wait);

	w->req = http_req_ref(req);
	w->in = *in;
	http_req_on_gone(req, on_wait_gone, w);
	if (list_empty(&a->waiting))
		(void)uv_timer_start(
		    &a->wait_tick, on_tick, WAIT_TICK_MS, WAIT_TICK_MS);
	list_add_tail(&a->waiting, &w->node);
	if (!in->round || wait_is_reader(a, in))
		apply_want(a->apply, apply_executed(a->apply));
}

void api_read(struct api *a, struct http_req *req, struct api_in *in)
{
	if (!a->node) {
		api_reply_err(a, req, TALLY_EAGAIN, api_starting(a));
		return;
	}
	if (a->out_of_service) {
		api_reply_err(a, req, TALLY_EAGAIN, a->out_of_service);
		return;
	}
	wait_aim(a, in);
	if (wait_is_over(a, in))
		api_run(a, req, in);
	else
		wait_add(a, req, in);
}

static const char *wait_why(const struct api_wait *w)
{
	return w->in.round || w->in.needs_ready
		   ? "no leader that a majority confirms, so nothing newer "
		     "than the local state can be read: try again, or read "
		     "with consistency=local"
		   : "what this read must see is not here yet: try again";
}

void api_wake_waiting(struct api *a)
{
	int64_t now = tally_clock_mono_ms();

	list_each_safe(i, tmp, &a->waiting)
	{
		struct api_wait *w = list_of(i, struct api_wait, node);
		bool ok = wait_is_over(a, &w->in);
		bool late = now - w->in.since_ms >= API_READ_WAIT_MS;

		if (!ok && !late && !w->gone && !a->out_of_service) {
			if (!w->in.round)
				apply_want(a->apply, w->in.target_index);
			continue;
		}
		/* any state would do: the disk may hang */
		ok |= wait_takes_any(a, &w->in);
		list_del(i);
		if (w->gone) { /* what it begins now nobody would end */
			wait_free(w);
			continue;
		}
		http_req_on_gone(w->req, NULL, NULL);
		if (a->out_of_service)
			api_reply_err(
			    a, w->req, TALLY_EAGAIN, a->out_of_service);
		else if (ok)
			api_run(a, w->req, &w->in);
		else
			api_reply_err(a, w->req, TALLY_EAGAIN, wait_why(w));
		wait_free(w);
	}
	if (list_empty(&a->waiting))
		(void)uv_timer_stop(&a->wait_tick);
}

/* --- rounds */

/* On P. */
static void on_read_index(int err, uint64_t index, void *arg)
{
	struct api *a = arg;

	pthread_mutex_lock(&a->lock);
	a->round_ended = true;
	a->round_err = err;
	a->round_index = index;
	pthread_mutex_unlock(&a->lock);
	(void)uv_async_send(&a->wake);
}

void api_round_begin(struct api *a)
{
	if (!a->round_wanted || a->round_busy ||
	    tally_clock_mono_ms() < a->round_after_ms)
		return;
	a->round_wanted = false;
	a->round_busy = true;
	a->round++;
	peer_read_index(a->peer, on_read_index, a);
}

static void on_retry(uv_timer_t *h)
{
	(void)h; /* the loop turns, and a round begins */
}

void api_round_end(struct api *a)
{
	uint64_t index;
	bool ended;
	int err;

	pthread_mutex_lock(&a->lock);
	ended = a->round_ended;
	err = a->round_err;
	index = a->round_index;
	a->round_ended = false;
	pthread_mutex_unlock(&a->lock);
	if (!ended)
		return;
	a->round_busy = false;
	list_each(i, &a->waiting)
	{
		struct api_wait *w = list_of(i, struct api_wait, node);

		if (w->in.round != a->round)
			continue;
		w->in.round = err ? a->round + 1 : 0;
		w->in.target_index = err ? 0 : index;
		a->round_wanted |= err != 0;
	}
	if (!err)
		return;
	a->round_after_ms = tally_clock_mono_ms() + WAIT_RETRY_MS;
	(void)uv_timer_start(&a->round_retry, on_retry, WAIT_RETRY_MS, 0);
}

void api_wait_close(struct api *a)
{
	for (struct list *i = list_pop(&a->waiting); i;
	     i = list_pop(&a->waiting))
		wait_free(list_of(i, struct api_wait, node));
}
