// SPDX-License-Identifier: Apache-2.0
/* Controls of one node: draining, shutdown, garbage collection, log truncation
 * and circuit breakers. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <inttypes.h>
#include <malloc.h>
#include <sys/param.h>

#include "base/breaker.h"
#include "base/libc.h"
#include "base/log.h"
#include "daemon/recovery/job_command.h"

enum {
	DRAIN_POLL_MS = 20,
	DRAIN_WAIT_MS = 8000,
	HOLD_POLL_MS = 500,
	HOLD_WAIT_MS = 5000, /* for a brief suspension of the collection */
	/* After a refused upload, the free space hovers around the limit. */
	ALMOST_FULL_BYTES = 4 * BLOB_CHUNK,
};

struct control {
	struct list drains; /* requests that wait for another leader */
	uv_timer_t timer;
	bool is_collecting;
};

/* --- Draining. The alarm is the state; daemon/cluster/step_down.c acts
 * on it. */

struct drain {
	struct list node;
	struct request *request;
};

static int reply_drained(struct request *r)
{
	struct node_view v = {0};

	if (r->host->parts.node)
		v = node_view(r->host->parts.node);
	if (!r->host->is_draining)
		return request_fail(
		    r, TALLY_EPRECOND, "another request has ended the drain");
	(void)request_fail(r, 0,
	    "the node is draining%s; `tally undrain` returns it to rotation",
	    v.is_leader ? ", but still leads because no other voter is ready"
			: "");
	json_str(reply_begin(r), "status", "ok");
	json_bool(&r->json, "is_leader", v.is_leader);
	return reply_message(r);
}

static bool drain_is_waiting(const struct request *r)
{
	const struct node_view v = node_view(r->host->parts.node);

	return r->host->is_draining && (v.is_leader || !v.leader_id) &&
	       tally_clock_mono_ns() - r->start_ns <
		   (tally_nsec)DRAIN_WAIT_MS * NS_PER_MS;
}

static void drain_finish(struct control *c, bool is_stopping)
{
	list_each_safe(i, next, &c->drains)
	{
		struct request *r = list_of(i, struct drain, node)->request;

		if (!is_stopping && drain_is_waiting(r))
			continue;
		list_del(i);
		request_finish(r, reply_drained(r));
	}
	if (list_empty(&c->drains))
		(void)uv_timer_stop(&c->timer);
}

static void on_drain_timer(uv_timer_t *timer)
{
	drain_finish(timer->data, false);
}

int handle_drain(struct request *r)
{
	struct control *c = host_state(r->host, &control_service);
	struct node_view v = {0};
	struct drain *d;

	host_set_draining(r->host, true);
	if (r->host->parts.node)
		v = node_view(r->host->parts.node);
	if (!v.is_leader || v.voters < 2)
		return reply_drained(r);
	d = arena_alloc(&r->arena, sizeof(*d));
	d->request = request_ref(r);
	list_add_tail(&c->drains, &d->node);
	(void)uv_timer_start(
	    &c->timer, on_drain_timer, DRAIN_POLL_MS, DRAIN_POLL_MS);
	return 0;
}

int handle_undrain(struct request *r)
{
	host_set_draining(r->host, false);
	return reply_ok(r);
}

/* --- Shutdown */

int handle_shutdown(struct request *r, const struct shutdown_args *a)
{
	struct host *h = r->host;
	struct node_view v = {.id = h->opts.node_id};
	const char *name =
	    h->parts.node ? node_name(h->parts.node) : h->opts.conf->name;
	uint64_t id;
	int err;

	if (h->parts.node)
		v = node_view(h->parts.node);
	/* Such a client would repeat the request on another node. */
	if (!a->has_node && http_req_header(r->http, "x-tally-failover").p)
		return request_fail(r, TALLY_EINVAL,
		    "the client has the addresses of several nodes; "
		    "to stop the one that it uses now, add --node %s",
		    name);
	id = v.id;
	err = a->has_node ? host_find_member(h, a->node, &id, &r->msg) : 0;
	if (err)
		return err;
	if (id != v.id)
		return request_fail(r, TALLY_EPRECOND,
		    "this node is %s, not %s; connect to that node to stop it",
		    name, a->node);
	(void)request_fail(r, 0, "node %s is stopping", name);
	json_str(reply_begin(r), "status", "ok");
	err = reply_message(r);
	if (!err)
		h->opts.on_shutdown(h->opts.arg);
	return err;
}

/* --- Garbage collection */

/* In the arena of its request. */
struct collection {
	struct job job;
	struct request *request;
	bool is_early; /* on every node; see blob_collect */
	struct chunk_stats stats;
};

static int collect(struct job *j, struct chunk_stats *out)
{
	const tally_msec until_ms = tally_clock_mono_ms() + HOLD_WAIT_MS;
	int err;

	do
		err = blob_collect(job_host(j)->parts.blob, out);
	while (err == TALLY_EBUSY && tally_clock_mono_ms() < until_ms &&
	       job_sleep(&j->progress, HOLD_POLL_MS));
	return err;
}

static int collect_in_new_epoch(struct job *j, struct chunk_stats *out)
{
	struct cmd_result result;
	const int err = job_execute(j,
	    &(struct cmd){.type = CMD_COLLECT, .space = TALLY_SPACE_KEYS}, 0,
	    &result, NULL);

	cmd_result_fini(&result);
	return err ? TALLY_EAGAIN : collect(j, out);
}

/* Runs on a blob worker. */
static int run_collection(struct job *j)
{
	struct collection *c = list_of(j, struct collection, job);
	struct blob *blob = job_host(j)->parts.blob;
	struct chunk_stats *s = &c->stats, last, before, after;
	int err = collect(j, s);

	(void)malloc_trim(0);
	/* That has measured the disk, which may just have filled. */
	c->is_early |= blob_free_bytes(blob) < ALMOST_FULL_BYTES;
	if (err || !c->is_early)
		return err;
	before = blob_usage(blob);
	err = collect_in_new_epoch(j, &last);
	if (!err && !job_sleep(&j->progress, BLOB_NOTICE_MS))
		err = TALLY_EAGAIN;
	if (!err)
		err = collect_in_new_epoch(j, &last);
	if (err)
		return err;
	/* The node's own thread may have removed them first. */
	after = blob_usage(blob);
	s->removed += after.removed - before.removed;
	s->removed_bytes += after.removed_bytes - before.removed_bytes;
	s->unused = s->removed + last.unused - last.removed;
	return 0;
}

static bool has_full_peer(struct host *h)
{
	struct peer_info m[MSG_MEMBERS_MAX];
	const size_t n = host_members(h, m);
	bool has = false;

	for (size_t i = 0; i < n; i++)
		has |= !m[i].is_self && m[i].state != PEER_UNREACHABLE &&
		       m[i].blob_free_bytes < ALMOST_FULL_BYTES;
	return has;
}

static int reply_collected(struct request *r, const struct collection *c)
{
	const struct chunk_stats *s = &c->stats;
	const int err = c->job.err;

	/* Clients would repeat the request for as long as that lasts. */
	if (err == TALLY_EBUSY)
		return request_fail(r, TALLY_EPRECOND,
		    "chunks are not collected while a backup or the archive reads them, "
		    "or while the files named by an alarm lost_writes or repaired may need them; "
		    "see `tally status`, and try again later");
	if (err == TALLY_EAGAIN)
		return request_fail(r, err, "chunks are not collected %s",
		    blob_outage(r->host->parts.blob) == BLOB_BUCKET_FAILING
			? "while blobs.s3 is unavailable"
			: "without a quorum");
	if (err)
		return err;
	json_u64(reply_begin(r), "removed_chunks", s->removed);
	json_u64(&r->json, "removed_bytes", s->removed_bytes);
	json_u64(&r->json, "retained_chunks", s->unused - s->removed);
	if (c->is_early)
		(void)request_fail(r, 0,
		    "removed %" PRIu64 " chunks (%" PRIu64
		    " bytes) here; since a disk was full, every node removes its unused chunks now, "
		    "except for %" PRIu64 " that are in use",
		    s->removed, s->removed_bytes, s->unused - s->removed);
	else
		(void)request_fail(r, 0,
		    "removed %" PRIu64 " chunks (%" PRIu64 " bytes); %" PRIu64
		    " unused chunks are retained for blobs.grace (%u s)",
		    s->removed, s->removed_bytes, s->unused - s->removed,
		    r->host->opts.conf->blobs.grace_s);
	return reply_message(r);
}

static void on_collected(struct job *j)
{
	struct collection *c = list_of(j, struct collection, job);
	struct host *h = c->request->host;
	struct control *control = host_state(h, &control_service);

	control->is_collecting = false;
	request_finish(c->request, reply_collected(c->request, c));
}

int handle_gc(struct request *r)
{
	struct control *control = host_state(r->host, &control_service);
	int err = host_check_serving(r->host, TALLY_EAGAIN, &r->msg);
	struct collection *c;

	if (err)
		return err;
	if (control->is_collecting)
		return request_fail(
		    r, TALLY_EBUSY, "a collection is already running");
	control->is_collecting = true;
	c = arena_alloc(&r->arena, sizeof(*c));
	*c = (struct collection){.request = request_ref(r),
	    .is_early = has_full_peer(r->host),
	    .job = {
		.run = run_collection, .done = on_collected, .arg = r->host}};
	blob_submit(r->host->parts.blob, BLOB_READS, &c->job);
	return 0;
}

/* --- Log truncation */

/* In the arena of its request. */
struct truncation {
	struct task done;
	struct request *request;
	uint64_t first_index, last_index;
	int err;
};

static int reply_truncated(struct request *r, const struct truncation *t)
{
	if (t->err)
		return request_fail(r, t->err,
		    "cannot take a snapshot during a snapshot transfer, a membership change or another truncation, "
		    "or on a full or slow disk; try again later");
	json_u64(reply_begin(r), "first_index", t->first_index);
	json_u64(&r->json, "last_index", t->last_index);
	(void)request_fail(r, 0,
	    "the log now holds entries %" PRIu64 " to %" PRIu64
	    "; at least the last %d are always retained",
	    t->first_index, t->last_index, NODE_TRAILING_MIN);
	return reply_message(r);
}

static void on_truncated(struct task *task)
{
	struct truncation *t = list_of(task, struct truncation, done);
	struct host *h = t->request->host;

	request_finish(t->request, reply_truncated(t->request, t));
	host_job_end(h);
}

/* Runs on the Raft thread. */
static void on_truncation_result(
    int err, uint64_t first_index, uint64_t last_index, void *arg)
{
	struct truncation *t = arg;

	t->err = err;
	t->first_index = first_index;
	t->last_index = last_index;
	host_post(t->request->host, &t->done);
}

/* Set *index to the last entry that every member has. */
static int find_replicated(struct request *r, uint64_t *index)
{
	struct peer_info members[MSG_MEMBERS_MAX];
	const struct node_view v = node_view(r->host->parts.node);

	*index = v.last_index;
	for (size_t n = host_members(r->host, members); n--;) {
		const struct peer_info *m = &members[n];

		if (m->is_self || m->is_leader || m->role == MSG_ROLE_SPARE)
			continue;
		if (m->state != PEER_HEALTHY &&
		    m->lag_entries > NODE_TRAILING_MIN)
			return request_fail(r, TALLY_EMEMBER,
			    "member %s is %s and still needs %" PRIu64
			    " log entries; wait until it has caught up, or use --force to make it fetch a snapshot",
			    m->name, peer_state_name(m->state), m->lag_entries);
		*index = MIN(*index, m->match_index);
	}
	return 0;
}

int handle_log_truncate(struct request *r, const struct log_truncate_args *a)
{
	int err = host_check_serving(r->host, TALLY_EAGAIN, &r->msg);
	uint64_t replicated = NODE_RETAIN_NONE;
	struct truncation *t;

	if (!err && !a->force)
		err = find_replicated(r, &replicated);
	if (err)
		return err;
	t = arena_alloc(&r->arena, sizeof(*t));
	*t = (struct truncation){
	    .done.run = on_truncated, .request = request_ref(r)};
	host_job_begin(r->host);
	node_truncate(r->host->parts.node, replicated, on_truncation_result, t);
	return 0;
}

/* --- Circuit breakers. The choices of "service" are in the enum's order. */

static int reply_breakers(struct request *r, unsigned first, unsigned last)
{
	struct json_writer *w = reply_begin(r);

	json_array(w, "breakers");
	for (enum breaker_service s = first; s <= last; s++) {
		struct breaker_view v;

		breaker_view(s, &v);
		json_object(w, NULL);
		json_str(w, "service", breaker_service_name(s));
		json_str(w, "state", breaker_state_name(v.state));
		json_u64(w, "consecutive_failures", v.consecutive_failures);
		json_u64(w, "successes", v.successes);
		json_u64(w, "failures", v.failures);
		json_u64(w, "refusals", v.refusals);
		json_end(w);
	}
	return reply_json_line(r);
}

int handle_breaker_status(
    struct request *r, const struct breaker_status_args *a)
{
	return a->has_service ? reply_breakers(r, a->service, a->service)
			      : reply_breakers(r, 0, BREAKER_SERVICES - 1);
}

int handle_breaker_trip(struct request *r, const struct breaker_trip_args *a)
{
	breaker_trip(a->service);
	tally_log(TALLY_LOG_WARN, "circuit breaker tripped by a request",
	    F_STR("service", breaker_service_name(a->service)), F_END);
	return reply_breakers(r, a->service, a->service);
}

int handle_breaker_reset(struct request *r, const struct breaker_reset_args *a)
{
	breaker_reset(a->service);
	tally_log(TALLY_LOG_INFO, "circuit breaker reset by a request",
	    F_STR("service", breaker_service_name(a->service)), F_END);
	return reply_breakers(r, a->service, a->service);
}

/* --- The service */

static void on_init(struct host *h, void *state)
{
	struct control *c = state;

	list_init(&c->drains);
	(void)uv_timer_init(h->opts.loop, &c->timer);
	c->timer.data = c;
}

static void on_stop(struct host *h, void *state)
{
	(void)h;
	drain_finish(state, true);
}

const struct service control_service = {
    .size = sizeof(struct control),
    .init = on_init,
    .on = {[SERVICE_DRAIN] = on_stop, [SERVICE_CANCEL] = on_stop},
};
