// SPDX-License-Identifier: Apache-2.0
/* Maps requests to token buckets. */
#include <config.h>

#include "daemon/api/rate_limit.h"

#include <limits.h>
#include <sodium.h>
#include <stdio.h>
#include <sys/param.h>

#include "base/log.h"
#include "daemon/api/reply.h"
#include "daemon/service/pace.h"

enum {
	IPV6_CLIENT_LEN = 8, /* one client usually owns a whole /64 */
	LOG_INTERVAL_MS = 1000,
	TENANT_RATE_MAX = 1000000,
	/* Bucket kinds: the categories, the three of a tenant, and then
	 * all of these again for OP_OWN_BUCKET. */
	KIND_TENANT = METRICS_CATEGORIES,
	KIND_TENANT_SYSTEM = KIND_TENANT + 2,
	KIND_OWN,
	/* First bytes of bucket names; no client address starts with them. */
	NAME_TENANT = 0xfe,
	NAME_KEY = 0xff,
};

struct limiter {
	struct rate *rate; /* NULL until a limit applies */
	tally_msec logged_ms;
};

struct bucket {
	struct rate_limit limit;
	unsigned kind;
	uint8_t name[RATE_CLIENT_LEN];
};

static bool client_bucket(
    const struct request *r, enum metrics_category category, struct bucket *out)
{
	static const uint8_t ipv4[12] = {[10] = 0xff, 0xff};
	const struct conf *conf = r->host->opts.conf;
	const struct rate_limit *const limits[] = {
	    [METRICS_VALUES] = &conf->rate_limiters.values,
	    [METRICS_CACHE] = &conf->rate_limiters.cache,
	    [METRICS_EVENTS] = &conf->rate_limiters.events,
	    [METRICS_SUBSCRIPTIONS] = &conf->rate_limiters.events,
	    [METRICS_BLOBS] = &conf->rate_limiters.blobs,
	    [METRICS_SYSTEM] = &conf->rate_limiters.system};
	const struct client *c = &r->client;

	*out = (struct bucket){.kind = category,
	    .limit = limits[category]->limit ? *limits[category]
					     : conf->rate_limiters.others};
	if (c->has_key) {
		out->name[0] = NAME_KEY;
		memcpy(out->name + 1, c->root_key.bytes, APIKEY_ID_LEN);
	} else {
		memcpy(out->name, c->address,
		    memcmp(c->address, ipv4, sizeof(ipv4)) ? IPV6_CLIENT_LEN
							   : RATE_CLIENT_LEN);
	}
	return out->limit.limit && !http_req_peer(r->http)->is_unix;
}

static bool tenant_bucket(
    const struct request *r, enum metrics_category category, struct bucket *out)
{
	const struct client *c = &r->client;
	const bool is_event = r->space == TALLY_SPACE_EVENTS;
	const uint64_t rate = is_event ? c->event_rate : c->data_rate;

	if (!rate || (category == METRICS_SYSTEM && request_sees_tenants(r)))
		return false;
	/* A throttled tenant can still inspect its limits and manage
	 * its keys. */
	*out = (struct bucket){
	    .kind = category == METRICS_SYSTEM && r->space != TALLY_SPACE_BLOBS
			? KIND_TENANT_SYSTEM
			: (unsigned)KIND_TENANT + is_event};
	out->limit.limit = (unsigned)MIN(rate, TENANT_RATE_MAX);
	(void)crypto_generichash(
	    out->name, RATE_CLIENT_LEN, c->tenant.p, c->tenant.len, NULL, 0);
	out->name[0] = NAME_TENANT;
	return true;
}

static int refuse(struct limiter *l, struct request *r,
    enum metrics_category category, unsigned wait_s)
{
	const tally_msec now = tally_clock_mono_ms();
	char address[NET_TEXT_MAX];

	metrics_add((enum metric)(METRIC_RATE_VALUES + (int)category), 1);
	if (now - l->logged_ms >= LOG_INTERVAL_MS) {
		l->logged_ms = now;
		net_text(r->client.address, address);
		tally_log_security(TALLY_LOG_WARN, "rate_limited",
		    "request rate limit reached",
		    F_STR("category", metrics_category_name(category)),
		    F_STR("operation", r->op->name),
		    F_STR("ip_address", address),
		    F_BYTES("tenant_id", r->client.tenant), F_END);
	}
	reply_header(r, "Retry-After: %u", wait_s);
	return request_fail(r, TALLY_ERATE,
	    "too many requests from this client; retry in %u s", wait_s);
}

int rate_limit_charge(struct request *r, enum metrics_category category)
{
	struct rate_answer tightest = {.left = UINT_MAX}, answer;
	const struct rate_limit *limit;
	char lines[HTTP_EXTRA_HEADERS_MAX + 1];
	struct bucket buckets[2];
	struct limiter *l;
	bool is_allowed = true;
	unsigned n = 0;

	if (r->op->role == OP_ANYONE)
		return 0;
	/* In this order, a throttled client costs its tenant nothing. */
	n += client_bucket(r, category, &buckets[n]);
	n += tenant_bucket(r, category, &buckets[n]);
	if (!n)
		return 0;
	l = host_state(r->host, &rate_limit_service);
	if (!l->rate)
		l->rate = rate_new();
	limit = &buckets[0].limit;
	for (struct bucket *b = buckets; b < buckets + n && is_allowed; b++) {
		if (r->op->flags & OP_OWN_BUCKET)
			b->kind += KIND_OWN;
		is_allowed = rate_take(
		    l->rate, b->name, b->kind, &b->limit, r->start_ns, &answer);
		if (!is_allowed || answer.left < tightest.left) {
			tightest = answer;
			limit = &b->limit;
		}
	}
	(void)snprintf(lines, sizeof(lines),
	    "X-RateLimit-Limit: %u\r\nX-RateLimit-Burst: %u\r\n"
	    "X-RateLimit-Remaining: %u\r\n",
	    limit->limit, limit->burst ? limit->burst : limit->limit,
	    tightest.left);
	http_req_add_headers(r->http, lines);
	return is_allowed ? 0 : refuse(l, r, category, tightest.wait_s);
}

int rate_limit_run(struct request *r, int (*handler)(struct request *r))
{
	const struct client *c = &r->client;
	int64_t delay_ns, since_ns;
	int err;

	if (!c->data_rate || r->op->kind == OP_WRITE ||
	    r->op->kind == OP_SYSTEM)
		return handler(r);
	delay_ns = pace_read_delay_ns(r->host, c->tenant);
	if (delay_ns) {
		const unsigned wait_s = (unsigned)howmany(delay_ns, NS_PER_S);

		reply_header(r, "Retry-After: %u", wait_s);
		return request_fail(r, TALLY_ERATE,
		    "this tenant has a rate limit, and its earlier reads have taken too much of the node's time; retry in %u s",
		    wait_s);
	}
	since_ns = tally_clock_thread_ns();
	err = handler(r);
	pace_charge_read(
	    r->host, c->tenant, tally_clock_thread_ns() - since_ns);
	return err;
}

static void on_close(struct host *h, void *state)
{
	struct limiter *l = state;

	(void)h;
	rate_free(l->rate);
}

const struct service rate_limit_service = {
    .size = sizeof(struct limiter),
    .on = {[SERVICE_CLOSE] = on_close},
};
