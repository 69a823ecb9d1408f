// SPDX-License-Identifier: Apache-2.0
/* Subscriptions: streams of the events of one topic. */
#include <config.h>

#include "daemon/handlers/stream/stream.h"

#include <sys/param.h>

#include "daemon/handlers/stream/event.h"
#include "daemon/metrics/metrics.h"
#include "daemon/service/subscribers.h"

struct subscription {
	struct stream stream;
	uint64_t progress_ms;
	uint64_t start_revision;
	struct event_reader reader;
};

static struct subscription *subscription_of(struct stream *s)
{
	return list_of(s, struct subscription, stream);
}

/* --- Output */

static void put_progress(struct stream *s)
{
	struct json_writer *w = reply_begin(s->request);

	json_u64(w, "revision", s->feed.sent);
	json_str(w, "op", "progress");
	json_u64(w, "sequence", subscription_of(s)->reader.sequence);
	(void)json_finish_line(w);
}

static int end_with(struct stream *s, const char *reason)
{
	stream_put_ended(s, reason);
	s->is_ending = true;
	return 0;
}

/* A topic that did not exist may since have been created, and have lost events
 * or been deleted. Begin where it began. */
static int await_topic(
    struct subscription *sub, const struct query_topic *topic)
{
	const uint64_t seen = MAX(sub->stream.feed.sent, sub->start_revision);
	struct request *r = sub->stream.request;
	int err = TALLY_ENOTFOUND;

	if (!topic->end || topic->attr.create_revision > seen)
		err = query_first_event(r->view.txn, &r->view.scope,
		    r->args.path, seen, &sub->reader.sequence);
	if (err != TALLY_ENOTFOUND && err != TALLY_ERANGE)
		return err;
	return event_seek(r, topic, EVENT_BEFORE_FIRST, &sub->reader);
}

/* Send a notice if the next events are lost, and continue after them. */
static int put_lost(struct subscription *sub, const struct query_topic *topic)
{
	struct request *r = sub->stream.request;
	const uint64_t after = sub->reader.sequence;
	int err = 0;

	/* Where a deleted topic ended is unknown. */
	if (!topic->end)
		sub->reader = (struct event_reader){EVENT_BEFORE_FIRST, 0};
	else
		err = event_skip_lost(r, topic, &sub->reader);
	if (err || sub->reader.sequence == after)
		return err;
	metrics_add(METRIC_WATCH_LAGGED, 1);
	json_str(reply_begin(r), "op", "lost");
	event_put_lost(&r->json, after, sub->reader.sequence);
	(void)json_finish_line(&r->json);
	return 0;
}

static int fill(struct stream *s)
{
	struct subscription *sub = subscription_of(s);
	struct request *r = s->request;
	struct query_topic topic = {0};
	int err = request_access(r, r->args.path, QUERY_READ);

	if (err == TALLY_EACCES)
		return end_with(s, "the topic's mode does not permit reading");
	if (r->view.scope.ended > sub->start_revision)
		return end_with(s,
		    "all subscribers of this tenant were disconnected (events/shake); subscribe again");
	if (!err)
		err = event_find_topic(r, &topic);
	if (err == TALLY_ENOTFOUND)
		err = 0;
	if (!err && sub->reader.sequence == EVENT_BEFORE_FIRST)
		err = await_topic(sub, &topic);
	if (!err)
		err = put_lost(sub, &topic);
	if (!err)
		err = event_put(r, &topic, &sub->reader, STREAM_SLICE);
	if (err)
		return err;
	s->feed.sent = MAX(s->feed.sent, store_state(r->view.txn)->revision);
	return 0;
}

static const struct stream_ops ops = {fill, put_progress};

/* --- Handlers */

static void on_free(struct request *r)
{
	subscribers_add(r->host, r->client.tenant, -1);
}

static int begin(struct request *r)
{
	struct subscription *sub = r->context;

	return stream_begin(&sub->stream, r, sub->progress_ms);
}

static int on_admitted(struct request *r, const struct cmd_result *result)
{
	(void)result;
	return http_req_is_over(r->http) ? 0 : begin(r);
}

int handle_subscribe(struct request *r, const struct subscribe_args *a)
{
	const uint64_t limit = r->view.scope.max[QUOTA_SUBSCRIBERS];
	struct subscription *sub = arena_alloc(&r->arena, sizeof(*sub));
	struct query_topic topic;
	struct cmd claim;
	struct event_reader reader;
	int err = event_find_topic(r, &topic);

	if (!err || err == TALLY_ENOTFOUND) /* its first event will create it */
		err = event_seek(
		    r, &topic, a->has_from ? a->from : topic.end, &reader);
	if (err)
		return err;
	*sub = (struct subscription){.stream.ops = &ops,
	    .stream.feed.prefix = r->args.path,
	    .stream.feed.needs_snapshot = true,
	    .progress_ms = a->progress,
	    .start_revision = r->revision,
	    .reader = reader};
	r->context = sub;
	r->on_free = on_free;
	subscribers_add(r->host, r->client.tenant, 1);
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
	    "an ordinary user may not disconnect other users' subscriptions; run this as root");
}

int handle_disconnect_local(struct request *r)
{
	if (request_checks_modes(r))
		return refuse_user(r);
	return reply_disconnected(r, stream_end_all(r, &ops));
}

static int on_disconnected(struct request *r, const struct cmd_result *result)
{
	(void)result;
	return reply_disconnected(r, *(const uint64_t *)r->context);
}

/* Every node ends the subscriptions that are older than this command. */
int handle_disconnect_all(struct request *r)
{
	struct cmd cmd = {.type = CMD_LIMITS, .limits.revokes = true};
	int err =
	    request_checks_modes(r) ? refuse_user(r) : request_open_view(r, 0);

	r->context = arena_alloc(&r->arena, sizeof(uint64_t));
	if (!err)
		err = subscribers_total(
		    r->view.txn, r->client.tenant, r->context);
	return err ? err : propose(r, &cmd, on_disconnected);
}
