// SPDX-License-Identifier: Apache-2.0
/* Subscriptions: streams of the events of one topic. There may be thousands, so
 * they are hashed by topic and only those of changed topics are run. */
#include <config.h>

#include "daemon/handlers/stream.h"

#include "daemon/handlers/event.h"
#include "daemon/metrics/metrics.h"
#include "daemon/service/subscribers.h"

enum { BUCKETS = 1024 };

struct subscriptions {
	struct list buckets[BUCKETS];
	unsigned count;    /* including those that wait for the quota check */
	uint64_t revision; /* changes up to this one have been dispatched */
};

struct subscription {
	struct stream stream;
	uint64_t progress_ms;
	uint64_t start_revision;
	uint64_t sequence; /* of the last event that was sent */
};

static struct subscription *subscription_of(struct stream *s)
{
	return list_of(s, struct subscription, stream);
}

static unsigned bucket_of(struct tally_bytes topic)
{
	uint32_t hash = 2166136261; /* FNV-1a */

	for (size_t i = 0; i < topic.len; i++)
		hash = (hash ^ topic.p[i]) * 16777619;
	return hash % BUCKETS;
}

/* --- Output */

static void put_progress(struct stream *s)
{
	struct json_writer *w = reply_begin(s->request);

	json_u64(w, "revision", s->sent);
	json_str(w, "op", "progress");
	json_u64(w, "sequence", subscription_of(s)->sequence);
	(void)json_finish_line(w);
}

static int end_with(struct stream *s, const char *reason)
{
	stream_put_ended(s, reason);
	s->is_ending = true;
	return 0;
}

static int fill(struct stream *s)
{
	struct subscription *sub = subscription_of(s);
	struct request *r = s->request;
	struct query_topic topic;
	int err = request_access(r, r->args.path, QUERY_READ);

	if (err == TALLY_EACCES)
		return end_with(s, "the topic's mode does not permit reading");
	if (r->view.scope.ended > sub->start_revision)
		return end_with(s,
		    "all subscribers of this tenant were "
		    "disconnected (events/shake); subscribe again");
	if (!err)
		err = event_find_topic(r, 0, &topic);
	if (!err && sub->sequence && sub->sequence < topic.begin) {
		metrics_add(METRIC_WATCH_LAGGED, 1);
		json_str(reply_begin(r), "op", "lost");
		json_u64(&r->json, "sequence", sub->sequence);
		json_u64(&r->json, "oldest", topic.begin);
		json_str(&r->json, "error",
		    "the events between these sequence numbers are no longer "
		    "retained");
		(void)json_finish_line(&r->json);
		sub->sequence = topic.begin;
	}
	if (!err)
		err = event_put(r, &sub->sequence, STREAM_SLICE);
	if (err && err != TALLY_ENOTFOUND)
		return err;
	s->sent = store_state(r->view.txn)->revision;
	return 0;
}

/* --- Dispatching changes */

static int on_change(const struct fsm_change *c, void *arg)
{
	struct tally_bytes path = c->path;
	bool *is_changed = arg;

	if (!path.len) /* a tenant's limits, which events/shake also changes */
		return TALLY_EINTR;
	if (c->space == TALLY_SPACE_EVENTS)
		is_changed[bucket_of(tally_bytes_cut(&path, '/'))] = true;
	return 0;
}

static void dispatch(struct host *h, struct subscriptions *s)
{
	bool is_changed[BUCKETS] = {false};
	struct store_txn *t;
	uint64_t oldest;
	bool all_changed;

	if (host_snapshot_latest(h, &t))
		return; /* the next change retries */
	all_changed =
	    query_changes(t, s->revision, &oldest, on_change, is_changed);
	s->revision = store_state(t)->revision;
	for (unsigned b = 0; b < BUCKETS; b++) {
		if (!all_changed && !is_changed[b])
			continue;
		list_each(i, &s->buckets[b])
		{
			stream_schedule(list_of(i, struct stream, owner_node));
		}
	}
}

static void on_visible(struct host *h, void *state)
{
	const uint64_t revision = host_revision(h);
	struct subscriptions *s = state;

	if (s->count && revision > s->revision)
		dispatch(h, s);
	else
		s->revision = revision;
}

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	struct subscriptions *s = state;

	(void)h;
	(void)msg;
	for (unsigned b = 0; b < BUCKETS; b++)
		list_init(&s->buckets[b]);
	return 0;
}

const struct service subscribe_service = {
    .size = sizeof(struct subscriptions),
    .open = on_open,
    .on = {[SERVICE_VISIBLE] = on_visible},
};

/* --- Handlers */

static void count(struct request *r, int delta)
{
	struct subscriptions *s = host_state(r->host, &subscribe_service);

	s->count += (unsigned)delta;
	subscribers_add(r->host, r->client.tenant, delta);
}

static void on_free(struct request *r)
{
	count(r, -1);
}

static int begin(struct request *r)
{
	struct subscriptions *s = host_state(r->host, &subscribe_service);
	struct subscription *sub = r->context;

	return stream_begin(&sub->stream, r,
	    &s->buckets[bucket_of(r->args.path)], sub->progress_ms);
}

static int on_admitted(struct request *r, const struct cmd_result *result)
{
	(void)result;
	return http_req_is_over(r->http) ? 0 : begin(r);
}

int handle_subscribe(struct request *r, const struct subscribe_args *a)
{
	static const struct stream_ops ops = {fill, put_progress};
	const uint64_t limit = r->view.scope.max[QUOTA_SUBSCRIBERS];
	struct subscription *sub = arena_alloc(&r->arena, sizeof(*sub));
	struct query_topic topic;
	struct cmd claim;
	int err = event_find_topic(r, a->from, &topic);

	if (err && err != TALLY_ENOTFOUND) /* its first event will create it */
		return err;
	*sub = (struct subscription){.stream.ops = &ops,
	    .progress_ms = a->progress,
	    .start_revision = r->revision,
	    .sequence = a->has_from ? a->from : topic.end};
	r->context = sub;
	r->on_free = on_free;
	count(r, 1);
	if (!limit || request_is_head(r))
		return begin(r);
	subscribers_claim(r->host, r->client.tenant, limit, &claim);
	return propose(r, &claim, on_admitted);
}

static int reply_disconnected(struct request *r, uint64_t n)
{
	json_bool(reply_begin(r), "success", true);
	json_u64(&r->json, "disconnected_sessions", n);
	return reply_json(r);
}

static int refuse_user(struct request *r)
{
	return request_fail(r, TALLY_EPERM,
	    "an ordinary user may not disconnect other users' subscriptions; "
	    "run this as root");
}

int handle_disconnect_local(struct request *r)
{
	struct subscriptions *all = host_state(r->host, &subscribe_service);
	uint64_t n = 0;

	if (request_checks_modes(r))
		return refuse_user(r);
	for (unsigned b = 0; b < BUCKETS; b++) {
		list_each_safe(i, next, &all->buckets[b])
		{
			struct stream *s =
			    list_of(i, struct stream, owner_node);

			if (!tally_bytes_eq(
				s->request->client.tenant, r->client.tenant))
				continue;
			stream_end(s);
			n++;
		}
	}
	return reply_disconnected(r, n);
}

static int on_disconnected(struct request *r, const struct cmd_result *result)
{
	(void)result;
	return reply_disconnected(r, *(const uint64_t *)r->context);
}

/* Every node ends the subscriptions that are older than this command. */
int handle_disconnect_all(struct request *r)
{
	struct cmd cmd = {.type = CMD_LIMITS, .flags = CMD_F_REMOVE};
	int err =
	    request_checks_modes(r) ? refuse_user(r) : request_open_view(r, 0);

	r->context = arena_alloc(&r->arena, sizeof(uint64_t));
	if (!err)
		err = subscribers_total(
		    r->view.txn, r->client.tenant, r->context);
	return err ? err : propose(r, &cmd, on_disconnected);
}
