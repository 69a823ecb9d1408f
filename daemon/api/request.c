// SPDX-License-Identifier: Apache-2.0
/* The lifetime of a request, and checks that handlers share. */
#include <config.h>

#include "daemon/api/request.h"

#include <stdlib.h>
#include <unistd.h>

#include "base/mem.h"
#include "daemon/api/reply.h"
#include "daemon/api/request_log.h"
#include "daemon/api/request_trace.h"
#include "daemon/api/revocation.h"
#include "daemon/metrics/metrics.h"
#include "daemon/metrics/usage.h"
#include "daemon/recovery/past.h"
#include "daemon/util/cluster_clock.h"

/* Return true for a watch or a subscription, but not for a wait for a lock. */
static bool is_subscription(const struct op *op)
{
	return op->kind == OP_WATCH && op->barrier != OP_BARRIER_LOCKS;
}

struct request *request_new(
    struct host *host, struct http_req *http, const struct op *op)
{
	struct request *r = tally_new(struct request);

	r->host = host;
	r->http = http_req_ref(http);
	r->op = op;
	r->start_ns = tally_clock_mono_ns();
	r->space = op->space ? op->space : TALLY_SPACE_KEYS;
	r->refs = 1;
	metrics_add(METRIC_HTTP_ACTIVE, 1);
	tally_buf_init(&r->response_headers, HTTP_HEAD_MAX);
	tally_buf_init(&r->out, REPLY_MAX);
	json_init(&r->json, &r->out);
	request_trace_begin(r);
	return r;
}

struct request *request_ref(struct request *r)
{
	r->refs++;
	return r;
}

void request_unref(struct request *r)
{
	if (--r->refs)
		return;
	/* Otherwise only the head was checked, and the body will arrive as a
	 * new request. */
	if (http_req_status(r->http) || http_req_is_over(r->http)) {
		request_log_end(r);
		request_trace_end(r);
	}
	if (r->on_free)
		r->on_free(r);
	metrics_sub(METRIC_HTTP_ACTIVE, 1);
	if (r->usage) {
		r->usage->subscriptions -= is_subscription(r->op);
		usage_key_put(r->usage);
	}
	for (enum share_pool pool = 0; pool < SHARE_POOLS; pool++)
		request_release(r, pool);
	share_put(r->share);
	past_put(r->view.point);
	http_req_set_owner(r->http, NULL, NULL, 0);
	http_req_unref(r->http);
	tally_buf_fini(&r->response_headers);
	tally_buf_fini(&r->out);
	arena_fini(&r->arena);
	free(r);
}

void request_finish(struct request *r, int err)
{
	if (err)
		reply_error(r, err);
	request_unref(r);
}

static_assert((int)HTTP_KEY_ID_LEN == (int)APIKEY_ID_LEN,
    "connections are labelled with key IDs");

void request_count(struct request *r)
{
	const struct client *c = &r->client;
	const uint8_t *key_id = c->has_key ? c->root_key.bytes : NULL;
	const bool is_write = r->op->kind == OP_WRITE;
	struct tally_bytes owner;

	if (r->is_counted)
		return;
	r->is_counted = true;
	usage_count_request(r->op);
	http_req_label(r->http, r->op->name, key_id);
	/* An administrator's key may have selected a tenant that is not its
	 * own. */
	owner = c->is_confined ? c->tenant : tally_bytes_str("default");
	r->usage = key_id ? usage_key_get(key_id, owner) : NULL;
	if (!r->usage)
		return;
	r->usage->requests++;
	r->usage->writes += is_write;
	r->usage->events += is_write && r->op->space == TALLY_SPACE_EVENTS;
	r->usage->subscriptions += is_subscription(r->op);
	r->usage->received_bytes += http_req_body(r->http).len;
}

void request_observe(const struct request *r, int64_t start_ns)
{
	static const enum metric_hist histograms[] = {
	    [OP_SYSTEM] = METRIC_H_REQUEST_OTHER,
	    [OP_READ] = METRIC_H_REQUEST_READ,
	    [OP_WRITE] = METRIC_H_REQUEST_WRITE,
	    [OP_LIST] = METRIC_H_REQUEST_LIST,
	    [OP_WATCH] = METRIC_H_REQUEST_WATCH,
	};
	const uint64_t duration_ns =
	    (uint64_t)(tally_clock_mono_ns() - start_ns);

	metrics_observe(histograms[r->op->kind], duration_ns);
	usage_observe(r->op, duration_ns);
}

int request_hold(
    struct request *r, enum share_pool pool, uint32_t n, uint64_t capacity)
{
	if (!share_admits(
		r->share, r->client.has_credential, pool, n, capacity))
		return request_fail(r, TALLY_EBUSY,
		    "this tenant has used up its share of the node's %s; "
		    "try again when some of its requests have ended",
		    share_pool_name(pool));
	share_add(r->share, pool, n);
	r->held[pool] += n;
	return 0;
}

void request_release(struct request *r, enum share_pool pool)
{
	if (r->held[pool])
		share_add(r->share, pool, -(int64_t)r->held[pool]);
	r->held[pool] = 0;
}

int request_reject(struct request *r, const char *name, const char *requires)
{
	return request_fail(r, TALLY_EINVAL,
	    "argument \"%s\" is valid only with %s", name, requires);
}

int request_fail_tenant(struct request *r, struct tally_bytes name)
{
	return request_fail(r, TALLY_ENOTENANT,
	    "there is no tenant \"%.*s\"; "
	    "check the name, or have a cluster administrator run `tally tenant create %.*s`",
	    (int)name.len, (const char *)name.p, (int)name.len,
	    (const char *)name.p);
}

int request_check_tenant(
    struct request *r, struct store_txn *t, struct tally_bytes name)
{
	struct fsm_tenant unused;
	const int err = tenant_get_active(t, name, &unused);

	return err == TALLY_ENOTENANT ? request_fail_tenant(r, name) : err;
}

int request_check_prefix(struct request *r, struct tally_bytes path)
{
	const struct tally_bytes prefix = r->client.caller.prefix;

	if (tally_bytes_starts(path, prefix))
		return 0;
	return request_fail(r, TALLY_EPERM,
	    "path \"%.*s\" is outside this API key's prefix \"%.*s\"",
	    (int)path.len, path.len ? (const char *)path.p : "",
	    (int)prefix.len, (const char *)prefix.p);
}

/* Report whether path, which may end with a slash,
 * is a directory above prefix. */
static bool is_ancestor(struct tally_bytes path, struct tally_bytes prefix)
{
	if (path.len >= prefix.len || !tally_bytes_starts(prefix, path))
		return false;
	if (!path.len) /* the root */
		return true;
	return prefix.p[path.len] == '/' || path.p[path.len - 1] == '/';
}

int request_check_target(struct request *r, struct tally_bytes path)
{
	const struct tally_bytes prefix = r->client.caller.prefix;

	/* A mount must be able to walk down to the prefix. */
	if (r->op->flags & OP_ANCESTORS && is_ancestor(path, prefix))
		return 0;
	return request_check_prefix(r, path);
}

int request_check_following(struct request *r)
{
	const int err = host_check_following(r->host, &r->msg);

	/* A client with other addresses must keep trying those. */
	return err && http_req_header(r->http, "x-tally-failover").p
		   ? TALLY_EAGAIN
		   : err;
}

bool request_should_leave_full_node(struct request *r)
{
	struct host *h = r->host;

	if (!h->parts.cluster ||
	    !http_req_header(r->http, "x-tally-failover").p)
		return false;
	if (blob_free_bytes(h->parts.blob) &&
	    node_view(h->parts.node).disk_free >=
		2 * h->opts.conf->min_free_bytes)
		return false;
	/* Unless a majority has space, the other nodes would fail too. */
	return host_majority_free_bytes(h, TALLY_SPACE_BLOBS) &&
	       host_majority_free_bytes(h, TALLY_SPACE_KEYS);
}

int request_open_view(struct request *r, uint64_t min_index)
{
	struct store_txn *t;
	int err =
	    host_snapshot(r->host, min_index, r->args.common.min_revision, &t);

	return err ? err : request_set_view(r, t);
}

int request_set_view(struct request *r, struct store_txn *t)
{
	const struct http_peer *peer = http_req_peer(r->http);
	struct view *v = &r->view;
	int err = query_scope(t, r->space, r->client.tenant, &v->scope);

	v->txn = t;
	v->scope.caller = &r->client.caller;
	v->scope.now_ms = cluster_clock_passed_ms(store_state(t)->clock_ns);
	/* A user who runs a private daemon owns its top directories. */
	if (peer->is_unix && peer->uid && peer->uid == geteuid()) {
		v->scope.dir_uid = peer->uid;
		v->scope.dir_gid = peer->gid;
	}
	return err ? err : revocation_check(r, t);
}

int request_access(
    const struct request *r, struct tally_bytes path, unsigned want)
{
	int err = query_access(
	    r->view.txn, &r->view.scope, &r->client.caller, path, want);

	return err == TALLY_ENOTFOUND ? 0 : err;
}

int request_access_prefix(struct request *r, struct tally_bytes prefix)
{
	const bool is_whole = !prefix.len || prefix.p[prefix.len - 1] == '/';

	return request_access(r,
	    tally_bytes(prefix.p, tally_path_parent(prefix)),
	    is_whole ? QUERY_READ : QUERY_SEARCH);
}

int request_stat(struct request *r, struct tally_attr *out)
{
	const uint64_t ino = r->args.common.ino;
	int err = query_stat(r->view.txn, &r->view.scope, r->view.path, out);

	return !err && ino && ino != out->ino ? TALLY_ESTALE : err;
}
