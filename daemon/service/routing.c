// SPDX-License-Identifier: Apache-2.0
/*
 * Refusal of requests that belong to another cluster, to a lost history, or on
 * a healthier node.
 *
 * A revision that a process has reported is committed, so the node must have it
 * as soon as it has caught up after a restart. If a client has seen a later one
 * before the restart, the node's data was replaced by an older copy.
 */
#include <config.h>

#include "daemon/service/routing.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/mem.h"
#include "wire/api/op.h"
#include "daemon/cluster/cluster.h"
#include "daemon/http/http.h"
#include "daemon/util/disk_watch.h"

enum {
	ROUTING_EVICT_MS = 5000, /* between evictions while unhealthy */
	ROUTING_SEEN_MAX = 80,   /* length of X-Tally-Seen */
};

struct routing {
	struct host *host;
	struct http_server *http;
	struct node *node;
	struct apply *apply;
	struct cluster *cluster;
	char cluster_id[2 * MSG_CLUSTER_LEN + 1];
	uint64_t node_id;
	uint32_t process; /* random; distinguishes the starts of this node */
	bool has_caught_up;
	uint64_t start_revision; /* when the node first caught up */
	const char *unhealthy;   /* the reason, or NULL */
	int64_t evict_ms;        /* time of the next eviction */
};

static void routing_set_headers(struct routing *r)
{
	char lines[HTTP_EXTRA_HEADERS_MAX + 1];
	int n = snprintf(
	    lines, sizeof(lines), "X-Tally-Cluster: %s\r\n", r->cluster_id);

	if (r->has_caught_up)
		(void)snprintf(lines + n, sizeof(lines) - (size_t)n,
		    "X-Tally-Instance: %" PRIu64 ".%" PRIu32 "\r\n", r->node_id,
		    r->process);
	http_server_set_headers(r->http, lines);
}

static void routing_check_caught_up(struct routing *r)
{
	if (r->has_caught_up ||
	    !(node_ready(r->node) ||
		(r->cluster && cluster_fresh_since(r->cluster))))
		return;
	r->has_caught_up = true;
	r->start_revision = apply_executed_revision(r->apply);
	routing_set_headers(r);
}

/* Return the revision in "X-Tally-Seen: NODE.PROCESS REVISION" if an earlier
 * process of this node reported it, and otherwise 0. */
static uint64_t routing_seen_before_start(
    const struct routing *r, const struct http_req *req)
{
	struct tally_bytes header = http_req_header(req, "x-tally-seen");
	char text[ROUTING_SEEN_MAX + 1], *end;

	if (!header.len || header.len > ROUTING_SEEN_MAX)
		return 0;
	memcpy(text, header.p, header.len);
	text[header.len] = '\0';
	if (strtoull(text, &end, 10) != r->node_id || *end != '.' ||
	    strtoull(end + 1, &end, 10) == r->process)
		return 0;
	return strtoull(end, NULL, 10);
}

/* Return true for a node that expects peers but has none. It may be a member
 * that lost its data and its secret, and then bootstrapped. */
static bool routing_is_isolated(const struct routing *r)
{
	return r->cluster && node_view(r->node).members == 1;
}

static bool routing_refuse(
    struct http_req *req, const char *reason, const char *headers)
{
	http_reply_err(req, TALLY_EAGAIN, reason, headers);
	return false;
}

static enum op_kind routing_kind(const struct http_req *req)
{
	struct op_capture capture;
	const struct op *op = op_route(http_req_path(req),
	    http_req_method(req) == HTTP_M_GET ? OP_GET
					       : OP_POST | OP_PUT | OP_DELETE,
	    &capture);

	return op ? op->kind : OP_SYSTEM;
}

static bool routing_check_history(struct routing *r, struct http_req *req)
{
	uint64_t seen = routing_seen_before_start(r, req);
	enum op_kind kind;

	if (r->has_caught_up)
		return seen <= r->start_revision ||
		       routing_refuse(req,
			   "this node's data was rolled back to an earlier revision",
			   "X-Tally-Rollback: 1\r\n");
	/* Data must not be served until it is known whether the revision will
	 * arrive. */
	if (!seen)
		return true;
	/* A stream must wait in any case. Its headers would not name this
	 * process, so a later rollback of what it delivers could not be
	 * detected. */
	kind = routing_kind(req);
	if (kind == OP_SYSTEM ||
	    (kind != OP_WATCH && seen <= apply_executed_revision(r->apply)))
		return true;
	http_reply_err(req, kind == OP_WRITE ? TALLY_ENOQUORUM : TALLY_EAGAIN,
	    "the node has not caught up with a leader since its restart", NULL);
	return false;
}

/* Return true for a read, and for a write that the cluster deduplicates. */
static bool routing_is_repeatable(const struct http_req *req)
{
	return http_req_method(req) == HTTP_M_GET ||
	       (http_req_header(req, "idempotency-key").p &&
		   routing_kind(req) == OP_WRITE);
}

/* Report whether this cluster was recovered or restored from the one that has
 * this hexadecimal id. A node that joins receives the ancestry with a snapshot,
 * so it cannot be read once at startup. */
static bool routing_descends_from(struct routing *r, struct tally_bytes id)
{
	char hex[sizeof(r->cluster_id)];
	struct store_ancestry a;
	struct store_txn *t;

	if (host_snapshot_latest(r->host, &t) || store_get_ancestry(t, &a))
		return false;
	for (size_t i = 0; i < a.count; i++) {
		(void)sodium_bin2hex(
		    hex, sizeof(hex), a.items[i], MSG_CLUSTER_LEN);
		if (tally_bytes_eq(id, tally_bytes_str(hex)))
			return true;
	}
	return false;
}

static bool on_filter(struct http_req *req, void *arg)
{
	struct routing *r = arg;
	struct tally_bytes cluster = http_req_header(req, "x-tally-cluster");
	struct tally_bytes failover = http_req_header(req, "x-tally-failover");
	bool may_refuse = tally_bytes_eq(failover, tally_bytes_str("refuse"));

	routing_check_caught_up(r);
	if (cluster.p &&
	    !tally_bytes_eq(cluster, tally_bytes_str(r->cluster_id)))
		return routing_refuse(req,
		    "this node belongs to a different cluster",
		    routing_descends_from(r, cluster)
			? "X-Tally-Descendant: 1\r\n"
			: NULL);
	if (may_refuse && r->unhealthy)
		return routing_refuse(req, r->unhealthy, NULL);
	if (may_refuse && !cluster.p && routing_is_isolated(r))
		return routing_refuse(
		    req, "this node is the only member of its cluster", NULL);
	if (failover.p && routing_is_repeatable(req))
		http_req_set_evictable(req);
	return routing_check_history(r, req);
}

static const char *routing_unhealthy(const struct routing *r)
{
	const struct cluster_self self = cluster_self(r->cluster);

	if (!r->cluster) /* every address of the client leads to this node */
		return NULL;
	if (disk_watch_is_stalled())
		return "this node's disk is not responding";
	if (self.is_superseded || self.is_removed || self.is_diverged)
		return "this node is out of service";
	return self.is_stale
		   ? "this node lags the leader or has lost contact with it"
		   : NULL;
}

void routing_tick(struct routing *r)
{
	int64_t now_ms = tally_clock_mono_ms();

	routing_check_caught_up(r);
	r->unhealthy = routing_unhealthy(r);
	if (!r->unhealthy) {
		r->evict_ms = 0;
	} else if (now_ms >= r->evict_ms) {
		http_server_evict(r->http);
		r->evict_ms = now_ms + ROUTING_EVICT_MS;
	}
}

struct routing *routing_new(struct host *h)
{
	struct routing *r = tally_new(struct routing);

	*r = (struct routing){.host = h,
	    .http = h->http,
	    .node = h->parts.node,
	    .apply = h->parts.apply,
	    .cluster = h->parts.cluster,
	    .node_id = node_view(h->parts.node).id,
	    .process = randombytes_random()};
	(void)sodium_bin2hex(r->cluster_id, sizeof(r->cluster_id),
	    store_cluster_id(h->opts.store), MSG_CLUSTER_LEN);
	routing_set_headers(r);
	http_server_set_filter(h->http, on_filter, r);
	return r;
}

void routing_free(struct routing *r)
{
	free(r);
}
