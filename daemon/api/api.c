// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "daemon/handlers/blob.h"
#include "audit/audit.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/service/lease.h"
#include "daemon/metrics/metrics.h"
#include "base/notify.h"
#include "daemon/util/fd_limit.h"

enum {
	API_MS_PER_S = 1000,
	API_NS_PER_MS = 1000000,
	API_SMALL_DIGITS = 4, /* of the length of a body */
};

/* --- answers */

const char *api_headers(
    struct api_headers *h, uint64_t revision, const struct tally_attr *attr)
{
	char date[32];
	int n = snprintf(h->text, sizeof(h->text),
	    "X-Tally-Revision: %" PRIu64 "\r\n", revision);

	if (!attr)
		return h->text;
	tally_clock_http_date(attr->mtime_ns, date);
	n += snprintf(h->text + n, sizeof(h->text) - (size_t)n,
	    "ETag: \"%" PRIu64 "\"\r\nLast-Modified: %s\r\n"
	    "X-Tally-Version: %" PRIu64 "\r\n",
	    attr->revision, date, attr->version);
	if (attr->expires_at_ms)
		(void)snprintf(h->text + n, sizeof(h->text) - (size_t)n,
		    "X-Tally-Expires-At: %" PRId64 "\r\n", attr->expires_at_ms);
	return h->text;
}

uint64_t api_revision(struct api *a)
{
	uint64_t revision = a->apply ? apply_visible_revision(a->apply) : 0;

	return revision > a->as_of ? revision : a->as_of;
}

void api_reply_err(
    struct api *a, struct http_req *req, int err, const char *text)
{
	struct api_headers h;

	http_reply_err(req, err, text && *text ? text : NULL,
	    api_headers(&h, api_revision(a), NULL));
}

void api_reply_json(
    struct api *a, struct http_req *req, int status, struct tally_bytes body)
{
	struct api_headers h;

	http_reply(req, status, "application/json",
	    api_headers(&h, api_revision(a), NULL), body);
}

/* --- reading the store */

int api_reader(struct api *a, uint64_t at_least_index, struct store_txn **out)
{
	int err;

	if (a->reading &&
	    store_state(a->reader)->applied_index < at_least_index) {
		store_reset(a->reader);
		a->reading = false;
	}
	if (!a->reading) {
		err = store_renew(a->reader);
		if (err)
			return err;
		a->reading = true;
	}
	*out = a->reader;
	return 0;
}

int api_scope(struct api *a, const struct api_in *in, struct store_txn **out_t,
    struct query_scope *out_s)
{
	int err = api_reader(a, in->target_index, out_t);

	if (err)
		return err;
	err = query_scope(*out_t, in->space, api_bytes(&in->tenant), out_s);
	if (in->is_store_owner) {
		out_s->dir_uid = geteuid();
		out_s->dir_gid = getegid();
	}
	return err;
}

int api_check_parent(
    const struct api_in *in, struct store_txn *t, const struct query_scope *s)
{
	struct tally_bytes path = api_bytes(&in->path);
	struct tally_attr attr;
	int err;

	path.len = tally_path_parent(path);
	if (!in->parent || !path.len)
		return 0;
	err = query_stat(t, s, path, &attr);
	return err == TALLY_ENOTFOUND || (!err && attr.ino != in->parent)
		   ? TALLY_ESTALE
		   : err;
}

/* A snapshot must not be held while the loop sleeps: it pins pages. */
static void on_prepare(uv_prepare_t *h)
{
	struct api *a = h->data;

	if (a->reading)
		store_reset(a->reader);
	a->reading = false;
	api_round_begin(a);
}

void api_set_watched(struct api *a)
{
	if (a->apply)
		apply_set_watched(
		    a->apply, a->nwatches - a->nearly + a->nlock_polls > 0);
}

static void api_observe(const struct api_in *in)
{
	static const enum metric_hist hist[] = {
	    [API_C_READ] = METRIC_H_REQUEST_READ,
	    [API_C_WRITE] = METRIC_H_REQUEST_WRITE,
	    [API_C_LIST] = METRIC_H_REQUEST_LIST,
	    [API_C_WATCH] = METRIC_H_REQUEST_WATCH,
	    [API_C_OTHER] = METRIC_H_REQUEST_OTHER,
	};

	metrics_observe(hist[in->route->class],
	    (uint64_t)(tally_clock_mono_ns() - in->since_ns));
}

static bool api_reads_in_reach(const struct api_in *in);

/* Resolve the target of a read and check the caller's access to it. */
static int api_resolve(struct api *a, struct api_in *in)
{
	const struct cmd_caller caller = api_caller(in);
	struct tally_bytes path = api_bytes(&in->path);
	struct query_scope s;
	struct store_txn *t;
	int err = api_scope(a, in, &t, &s);

	if (!err)
		err = query_resolve(t, &s, in->at, in->path.p, &path);
	in->path.len = (uint16_t)path.len;
	in->at = 0;
	if (!err && !api_reads_in_reach(in))
		err = TALLY_EPERM;
	if (err || in->route->class == API_C_WATCH ||
	    in->route->class == API_C_OTHER)
		return err;
	err = query_access(t, &s, &caller, path,
	    in->route->handler == api_fs_stat ? 0 : QUERY_READ);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

void api_run(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct api_in resolved;
	int err = 0;

	/* the snapshot of this turn may have been taken before that revision */
	if (a->reading && store_state(a->reader)->revision < in->min_revision) {
		store_reset(a->reader);
		a->reading = false;
	}
	a->as_of = in->as_of;
	if (in->route->class != API_C_WRITE &&
	    (in->at || in->caller.flags & CMD_CALLER_CHECK_MODES)) {
		resolved = *in;
		err = api_resolve(a, &resolved);
		in = &resolved;
	}
	if (err)
		api_reply_err(a, req, err, NULL);
	else
		in->route->handler(a, req, in);
	a->as_of = 0;
	if (in->route->class != API_C_WRITE) /* told when it is done */
		api_observe(in);
}

/* --- requests */

static void api_allow(unsigned methods, char *out, size_t len)
{
	size_t n = (size_t)snprintf(out, len, "Allow:");

	for (int i = 0; i < HTTP_M_OTHER; i++)
		if (methods & 1u << i && n < len)
			n += (size_t)snprintf(out + n, len - n, "%s %s",
			    out[n - 1] == ':' ? "" : ",",
			    http_method_name((enum http_method)i));
	if (n < len)
		(void)snprintf(out + n, len - n, "\r\n");
}

static const struct api_route *api_find(
    struct api *a, struct http_req *req, struct tally_bytes *out_tail)
{
	const struct api_route *r;
	unsigned allowed;
	char allow[96];

	r = api_route_find(
	    http_req_path(req), http_req_method(req), out_tail, &allowed);
	if (r)
		return r;
	if (allowed) {
		api_allow(allowed, allow, sizeof(allow));
		http_reply_err(req, TALLY_EMETHOD,
		    "this route does not take that method", allow);
	} else {
		api_reply_err(a, req, TALLY_ENOTFOUND,
		    "no such route: doc/API.md lists them");
	}
	return NULL;
}

static bool api_may(const struct api_route *r, enum conf_role role)
{
	switch (r->right) {
	case API_FREE:
		return true;
	case API_READ:
		return role >= CONF_ROLE_READONLY;
	case API_WRITE:
		return role >= CONF_ROLE_READWRITE;
	case API_ADMIN:
		return role >= CONF_ROLE_ADMIN;
	}
	return false;
}

/* A directory above what the key may use can be seen, or a mount could not go
 * there; what is in it, and what changes there, only as far as the key may
 * use that, or it leads there, too. */
static bool api_leads_to_reach(const struct api_in *in)
{
	const struct api_text *path = &in->path, *reach = &in->reach;

	return path->len < reach->len &&
	       memcmp(path->p, reach->p, path->len) == 0 &&
	       (path->len == 0 || reach->p[path->len] == '/' ||
		   path->p[path->len - 1] == '/') &&
	       (in->route->handler == api_fs_stat ||
		   in->route->handler == api_fs_list ||
		   in->route->handler == api_watch);
}

/* Of writes api_propose knows better, for their names may be in the body. */
static bool api_reads_in_reach(const struct api_in *in)
{
	enum api_class class = in->route->class;

	/* waiting tells of nothing but the caller's own requests */
	return !in->reach.len || in->at || class == API_C_WRITE ||
	       class == API_C_OTHER || in->route->handler == api_lock_wait ||
	       api_in_reach(in, api_bytes(&in->path)) || api_leads_to_reach(in);
}

static int api_refuse(const struct http_req *req, const struct api_in *in,
    struct tally_errmsg *msg)
{
	bool is_unix = http_req_peer(req)->is_unix;

	if (in->has_key)
		return tally_fail(msg, TALLY_EPERM,
		    "the role of this API key does not allow it");
	if (in->role == CONF_ROLE_NONE)
		return tally_fail(msg, TALLY_EAUTH,
		    is_unix ? "this user may not use the socket (socket_role "
			      "in tally.yaml)"
			    : "an API key is needed here: `tally key create` "
			      "makes one, to be sent as Authorization: Bearer "
			      "KEY");
	return tally_fail(msg, TALLY_EPERM,
	    is_unix ? "this user's role does not allow it (socket_role in "
		      "tally.yaml)"
		    : "the role of this address does not allow it "
		      "(public_role in tally.yaml)");
}

/* All that is in the head: 0, or it has been answered. */
static int api_prepare(struct api *a, struct http_req *req,
    const struct api_route *r, struct tally_bytes tail, struct api_in *in)
{
	struct tally_errmsg msg = {""};
	int err;

	memset(in, 0, sizeof(*in));
	in->route = r;
	in->method = http_req_method(req);
	in->since_ns = tally_clock_mono_ns();
	in->since_ms = in->since_ns / API_NS_PER_MS;
	err = api_who(a, req, in, &msg);
	if (!err)
		err = api_parse(a, req, in, &msg);
	if (!err)
		err = api_key_check(a, req, in, &msg);
	if (!err)
		err = api_parse_owner(a, req, in, &msg);
	/* a read that waits has no body any more when its turn comes */
	if (!err && r->right == API_ADMIN && r->waits)
		err = api_parse_account(http_req_body(req), in, &msg);
	if (!err && tail.len > sizeof(in->tail.p))
		err = TALLY_ENAMETOOLONG;
	if (!err && !api_may(r, in->role))
		err = api_refuse(req, in, &msg);
	if (!err && r->right == API_ADMIN && !http_req_peer(req)->is_unix &&
	    !http_req_peer(req)->is_private)
		err = tally_fail(&msg, TALLY_EPERM,
		    "this is served on the socket and on the private listener "
		    "only (listen.private in tally.yaml)");
	if (!err && r->right == API_ADMIN && in->reach.len)
		err = tally_fail(&msg, TALLY_EPERM,
		    "an API key with a prefix does not administer the node");
	if (!err && !api_reads_in_reach(in))
		err = tally_fail(&msg, TALLY_EPERM,
		    "this API key may use other names only (its prefix)");
	if (err) {
		if (!in->caller.flags)
			in->caller.uid = http_req_peer(req)->uid;
		if (err == TALLY_EAUTH || err == TALLY_EPERM)
			api_audit_refused(a, in, err);
		api_reply_err(a, req, err, msg.text);
		return err;
	}
	if (in->has_key && !http_req_peer(req)->is_unix)
		api_audit_key(a, in);
	in->tail.len = (uint16_t)tail.len;
	memcpy(in->tail.p, tail.p, tail.len);
	return 0;
}

/* Who comes by TCP has to say who he is before we gather much of his. */
static bool api_is_large(const struct http_req *req)
{
	struct tally_bytes length = http_req_header(req, "content-length");

	return !http_req_peer(req)->is_unix &&
	       (http_req_header(req, "transfer-encoding").p ||
		   length.len > API_SMALL_DIGITS);
}

static size_t on_head(struct http_req *req, void *arg)
{
	struct api *a = arg;
	struct tally_bytes tail;
	const struct api_route *r = api_find(a, req, &tail);
	size_t value = a->opts.conf->max_value_size;
	struct api_in in;

	if (!r)
		return 0;
	if (api_blob_takes(r))
		return api_prepare(a, req, r, tail, &in) ||
			       !api_rate_lets(a, req, &in, METRICS_BLOBS)
			   ? 0
			   : api_blob_head(a, req, &in);
	if (api_is_large(req) && api_prepare(a, req, r, tail, &in))
		return 0;
	if (r->handler == api_blob_commit)
		return (size_t)BLOB_CHUNKS_MAX * BLOB_HASH_LEN;
	if (http_req_method(req) == HTTP_M_GET ||
	    http_req_method(req) == HTTP_M_HEAD)
		return API_JSON_EXTRA;
	/* escapes and base64 make a value longer, and cas carries two */
	return 4 * value + API_JSON_EXTRA;
}

static void api_dispatch(struct api *a, struct http_req *req, struct api_in *in)
{
	if (in->route->class == API_C_WRITE || !in->route->waits)
		api_run(a, req, in);
	else
		api_read(a, req, in);
}

static enum metrics_category api_category(const struct api_in *in)
{
	return in->route->class == API_C_OTHER       ? METRICS_SYSTEM
	       : in->route->handler == api_subscribe ? METRICS_SUBSCRIPTIONS
	       : in->space == TALLY_SPACE_CACHE      ? METRICS_CACHE
	       : in->space == TALLY_SPACE_BLOBS      ? METRICS_BLOBS
	       : in->space == TALLY_SPACE_EVENTS     ? METRICS_EVENTS
						     : METRICS_VALUES;
}

static void on_request(struct http_req *req, void *arg)
{
	struct api *a = arg;
	struct api_in in;
	struct tally_bytes tail;
	const struct api_route *r = api_find(a, req, &tail);

	if (!r)
		return;
	if (api_prepare(a, req, r, tail, &in)) {
		if (api_blob_takes(r)) /* its key has ended meanwhile */
			api_blob_refused(req);
		return;
	}
	/* of what it takes as it comes it was asked before */
	if (!api_blob_takes(r) &&
	    !api_rate_lets(a, req, &in, api_category(&in)))
		return;
	if (r->right == API_ADMIN)
		api_audit_admin(a, &in, http_req_body(req));
	metrics_ops(api_category(&in), 1);
	api_dispatch(a, req, &in);
}

/* --- from the other threads */

void api_on_results(struct proposal_batch *b, void *arg)
{
	struct api *a = arg;
	struct list ours;

	list_init(&ours);
	for (struct list *i = list_pop(&b->proposals); i;
	     i = list_pop(&b->proposals)) {
		struct proposal *p = list_of(i, struct proposal, node);

		if (p->direct)
			p->on_done(p);
		else
			list_add_tail(&ours, i);
	}
	free(b);
	if (list_empty(&ours))
		return;
	pthread_mutex_lock(&a->lock);
	list_splice_tail(&a->done, &ours);
	pthread_mutex_unlock(&a->lock);
	(void)uv_async_send(&a->wake);
}

void api_on_failed(struct proposal *p, void *arg)
{
	struct api *a = arg;

	if (p->direct) {
		p->on_done(p);
		return;
	}
	pthread_mutex_lock(&a->lock);
	list_add_tail(&a->done, &p->node);
	pthread_mutex_unlock(&a->lock);
	(void)uv_async_send(&a->wake);
}

void api_on_visible(void *arg)
{
	struct api *a = arg;

	(void)uv_async_send(&a->wake);
}

void api_on_state(void *arg)
{
	struct api *a = arg;

	(void)uv_async_send(&a->wake);
}

static void api_run_done(struct list *done)
{
	for (struct list *i = list_pop(done); i; i = list_pop(done)) {
		struct proposal *p = list_of(i, struct proposal, node);

		p->on_done(p);
	}
}

static void on_wake(uv_async_t *h)
{
	struct api *a = h->data;
	struct list done;

	list_init(&done);
	pthread_mutex_lock(&a->lock);
	list_splice_tail(&done, &a->done);
	pthread_mutex_unlock(&a->lock);
	a->told_revision = a->apply ? apply_executed_revision(a->apply) : 0;
	api_watch_executed(a);
	api_run_done(&done);
	api_changes_done(a);
	api_blob_done(a);
	if (!a->node)
		return;
	api_look_at_self(a);
	api_round_end(a);
	api_wake_waiting(a);
	api_write_visible(a);
	api_watch_visible(a);
	api_lock_visible(a);
}

static void on_second(uv_timer_t *h)
{
	struct api *a = h->data;

	metrics_tick(tally_clock_mono_ms(), tally_clock_real_ns());
	api_publish_metrics(a);
	if (a->node) {
		api_look_at_self(a);
		api_wake_waiting(a);
		api_lease_second(a);
		api_lock_look(a);
		api_slot_second(a);
	}
	api_write_second(a);
	api_watch_tick(a);
	if (a->notify_ms && !http_server_draining(a->http))
		(void)notify_send("WATCHDOG=1");
}

/* --- life */

static int api_handles(struct api *a)
{
	if (uv_async_init(a->opts.loop, &a->wake, on_wake) ||
	    uv_prepare_init(a->opts.loop, &a->prepare) ||
	    uv_idle_init(a->opts.loop, &a->more) ||
	    uv_timer_init(a->opts.loop, &a->second) ||
	    uv_timer_init(a->opts.loop, &a->watch_tick) ||
	    uv_timer_init(a->opts.loop, &a->wait_tick) ||
	    uv_timer_init(a->opts.loop, &a->round_retry))
		return TALLY_ENOMEM;
	a->wake.data = a->prepare.data = a->second.data = a->more.data = a;
	a->wait_tick.data = a->round_retry.data = a->watch_tick.data = a;
	(void)uv_prepare_start(&a->prepare, on_prepare);
	(void)uv_timer_start(&a->second, on_second, API_MS_PER_S, API_MS_PER_S);
	return 0;
}

int api_new(
    const struct api_opts *opts, struct api **out, struct tally_errmsg *msg)
{
	struct api *a = tally_new(struct api);
	struct http_opts http = {
	    .loop = opts->loop,
	    .max_conns = fd_limit_clients(opts->conf->max_conns),
	    .spin_us = opts->conf->spin_us,
	    .may_connect = api_may_connect,
	    .on_head = on_head,
	    .on_request = on_request,
	    .arg = a,
	};
	int err;

	a->opts = *opts;
	a->start_ns = tally_clock_real_ns();
	a->notify_ms = notify_watchdog_ms();
	list_init(&a->waiting);
	list_init(&a->writes);
	list_init(&a->unseen);
	api_watch_init(a);
	list_init(&a->slots);
	list_init(&a->lock_polls);
	a->leases = lease_new();
	list_init(&a->done);
	list_init(&a->changes);
	list_init(&a->blob_done);
	(void)pthread_mutex_init(&a->lock, NULL);
	*out = a;
	err = api_handles(a);
	if (!err)
		err = store_begin_read(opts->store, &a->reader);
	if (err)
		return tally_fail(
		    msg, err, "cannot read the store: %s", tally_err_text(err));
	store_reset(a->reader);
	err = http_server_new(&http, &a->http);
	if (err)
		return tally_fail(msg, err, "HTTP: %s", tally_err_text(err));
	a->status = status_new(&(struct status_opts){.loop = opts->loop,
	    .conf = opts->conf,
	    .store = opts->store,
	    .http = a->http,
	    .node_id = opts->node_id});
	metrics_tick(tally_clock_mono_ms(), tally_clock_real_ns());
	err = api_audit_open(a, msg);
	return err ? err : api_backup_open(a, msg);
}

void api_connect(struct api *a, const struct api_parts *parts)
{
	a->apply = parts->apply;
	a->node = parts->node;
	a->peer = parts->peer;
	a->copy = parts->copy;
	a->blob = parts->blob;
	status_connect(a->status, &(struct status_parts){.node = a->node,
				      .apply = a->apply,
				      .peer = a->peer,
				      .snapshot = a->copy});
	api_look_at_self(a);
	(void)uv_async_send(&a->wake); /* results may be there already */
}

void api_stopping(struct api *a)
{
	a->stopping = true;
	status_stopping(a->status);
}

int api_listen(struct api *a, struct tally_errmsg *msg)
{
	const struct conf *c = a->opts.conf;
	int err = http_server_listen_unix(
	    a->http, c->socket, c->socket_mode, c->socket_gid, msg);

	if (!err)
		err = api_tls(a, msg);
	if (!err && *c->listen.public)
		err = http_server_listen_tcp(
		    a->http, c->listen.public, false, msg);
	if (!err && *c->listen.private)
		err = http_server_listen_tcp(
		    a->http, c->listen.private, true, msg);
	return err;
}

void api_job_begin(struct api *a)
{
	a->njobs++;
}

void api_job_end(struct api *a)
{
	a->njobs--;
	if (a->drained && a->njobs == 0)
		a->on_drained(a->drained_arg);
}

static void on_http_drained(void *arg)
{
	struct api *a = arg;

	a->drained = true;
	api_backup_cancel(a);
	api_job_end(a); /* the server itself */
}

void api_drain(struct api *a, void (*on_drained)(void *arg), void *arg)
{
	a->on_drained = on_drained;
	a->drained_arg = arg;
	api_job_begin(a);
	api_watch_close(a);
	api_lock_close(a);
	http_server_drain(a->http, a->opts.conf->drain_timeout_s * API_MS_PER_S,
	    on_http_drained, a);
}

void api_free(struct api *a)
{
	if (!a)
		return;
	a->apply = NULL; /* has ended, and so has whoever could add to done */
	api_wait_close(a);
	api_write_close(a);
	api_changes_done(a);
	api_run_done(&a->done);
	api_slot_close(a);
	api_backup_close(a);
	http_server_free(a->http);
	status_free(a->status);
	store_abort(a->reader);
	lease_free(a->leases);
	(void)pthread_mutex_destroy(&a->lock);
	rate_free(a->rate);
	audit_close(a->audit);
	free(a->seen);
	free(a->changed_topics);
	free(a);
}
