// SPDX-License-Identifier: Apache-2.0
/*
 * So many requests a second of each API key, or of each address without one.
 * Only for who comes by TCP: mounts and people on this machine use the socket,
 * and other nodes have ways of their own.
 */
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <limits.h>
#include <sodium.h>
#include <stdio.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "daemon/util/net.h"

enum {
	RATE_NET_LEN = 8, /* of IPv6, that one client has for itself */
	RATE_TELL_MS = 1000,
	RATE_TENANT_MAX = 1000000,
	RATE_TEXT_MAX = 64,
	RATE_LOCKS = METRICS_CATEGORIES + 2, /* from there on */
};

static const char *const rate_names[] = {
    [METRICS_VALUES] = "values",
    [METRICS_CACHE] = "cache",
    [METRICS_EVENTS] = "events",
    [METRICS_SUBSCRIPTIONS] = "events",
    [METRICS_BLOBS] = "blobs",
    [METRICS_SYSTEM] = "system",
};

static const struct rate_limit *rate_of(
    const struct conf *c, enum metrics_category category)
{
	const struct rate_limit *l = &c->rate_limiters.others;

	switch (category) {
	case METRICS_VALUES:
		l = &c->rate_limiters.values;
		break;
	case METRICS_CACHE:
		l = &c->rate_limiters.cache;
		break;
	case METRICS_EVENTS:
	case METRICS_SUBSCRIPTIONS:
		l = &c->rate_limiters.events;
		break;
	case METRICS_BLOBS:
		l = &c->rate_limiters.blobs;
		break;
	case METRICS_SYSTEM:
		l = &c->rate_limiters.system;
		break;
	case METRICS_CATEGORIES:
		break;
	}
	return l->limit ? l : &c->rate_limiters.others;
}

static void rate_who(const struct api_in *in, uint8_t out[RATE_WHO_LEN])
{
	const uint8_t *address = in->address;
	static const uint8_t four[12] = {[10] = 0xff, 0xff};

	memset(out, 0, RATE_WHO_LEN);
	if (in->has_key) {
		out[0] = 0xff; /* no address of a client begins so */
		memcpy(out + 1, in->root_id, sizeof(in->root_id));
	} else if (memcmp(address, four, sizeof(four)) == 0) {
		memcpy(out, address, RATE_WHO_LEN);
	} else {
		memcpy(out, address, RATE_NET_LEN);
	}
}

/* Not each time: there may be many. */
static void rate_tell(struct api *a, const struct http_req *req,
    const struct api_in *in, enum metrics_category category)
{
	int64_t now = tally_clock_mono_ms();
	struct tally_bytes path = http_req_path(req);
	char address[NET_TEXT_MAX], text[64];

	metrics_add((enum metric)(METRIC_RATE_VALUES + (int)category), 1);
	if (now - a->rate_told_ms < RATE_TELL_MS)
		return;
	a->rate_told_ms = now;
	(void)snprintf(
	    text, sizeof(text), "%.*s", (int)path.len, (const char *)path.p);
	net_text(in->address, address);
	tally_log(TALLY_LOG_WARN, "Rate limit exceeded",
	    F_STR("category", rate_names[category]), F_STR("path", text),
	    F_STR("remote_addr", address), F_END);
}

/* A bucket from which the request needs a token. */
struct rate_ask {
	struct rate_limit l;
	unsigned kind;
	uint8_t who[RATE_WHO_LEN];
};

/* What all API keys of a tenant may ask at this node. */
static unsigned rate_tenant(const struct api_in *in,
    enum metrics_category category, struct rate_ask *out)
{
	bool is_event =
	    category == METRICS_EVENTS || category == METRICS_SUBSCRIPTIONS;
	uint64_t most = in->rates[is_event];

	if (!most || category == METRICS_SYSTEM)
		return 0;
	out->kind = METRICS_CATEGORIES + is_event;
	out->l = (struct rate_limit){
	    .limit = most < RATE_TENANT_MAX ? (unsigned)most : RATE_TENANT_MAX};
	(void)crypto_generichash(
	    out->who, RATE_WHO_LEN, in->tenant.p, in->tenant.len, NULL, 0);
	out->who[0] = 0xfe; /* nor does an API key begin so */
	return 1;
}

/* What this client may ask, if it comes by TCP. */
static unsigned rate_client(struct api *a, const struct http_req *req,
    const struct api_in *in, enum metrics_category category,
    struct rate_ask *out)
{
	out->l = *rate_of(a->opts.conf, category);
	out->kind = category;
	rate_who(in, out->who);
	return out->l.limit && !http_req_peer(req)->is_unix;
}

/* Who has a lock can keep and release it, whatever else is asked: that has a
 * bucket of its own. */
static bool rate_is_of_locks(const struct api_in *in)
{
	return in->route->handler == api_lock_renew ||
	       in->route->handler == api_lock_release ||
	       in->route->handler == api_fs_lock_unset;
}

bool api_rate_lets(struct api *a, struct http_req *req, const struct api_in *in,
    enum metrics_category category)
{
	struct rate_ask ask[2];
	const struct rate_limit *l = NULL; /* that leaves least */
	struct rate_answer least = {.left = UINT_MAX}, is;
	char head[HTTP_NOTE_MAX + 1], after[40];
	bool lets = true;
	unsigned n;

	if (in->route->right == API_FREE)
		return true;
	/* what a client may not do takes nothing from the others of its tenant
	 */
	n = rate_client(a, req, in, category, &ask[0]);
	n += rate_tenant(in, category, &ask[n]);
	for (unsigned i = 0; i < n && rate_is_of_locks(in); i++)
		ask[i].kind += RATE_LOCKS;
	if (!n)
		return true;
	if (!a->rate)
		a->rate = rate_new();
	for (unsigned i = 0; i < n && lets; i++) {
		lets = rate_take(a->rate, ask[i].who, ask[i].kind, &ask[i].l,
		    tally_clock_mono_ns(), &is);
		if (!lets || is.left < least.left) {
			least = is;
			l = &ask[i].l;
		}
	}
	(void)snprintf(head, sizeof(head),
	    "X-RateLimit-Limit: %u\r\nX-RateLimit-Burst: %u\r\n"
	    "X-RateLimit-Remaining: %u\r\n",
	    l->limit, l->burst ? l->burst : l->limit, least.left);
	http_req_note(req, head);
	if (lets)
		return true;
	rate_tell(a, req, in, category);
	(void)snprintf(
	    after, sizeof(after), "Retry-After: %u\r\n", least.wait_s);
	http_reply_err(req, TALLY_ERATE,
	    "too many requests of this client: wait as Retry-After says",
	    after);
	return false;
}

/* Of the query, or of a JSON body. Appends nothing if it is not there. */
static int rate_param(const struct http_req *req, const cJSON *json,
    const char *name, struct tally_buf *out, struct tally_errmsg *msg)
{
	uint64_t n;
	int err = http_query_get(http_req_query(req), name, out);

	if (err != TALLY_ENOTFOUND)
		return err;
	err = api_json_u64(json, name, &n, msg);
	if (!err)
		tally_buf_printf(out, "%" PRIu64, n);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* ops_per_sec, burst, and category: values, cache, events, blobs, system or
 * default; without one all that is about data. */
void api_rate_set(struct api *a, struct http_req *req, const struct api_in *in)
{
	static const char *const all[] = {"values", "cache", "events", "blobs"};
	struct tally_bytes body = http_req_body(req);
	const char *only = NULL;
	struct tally_errmsg msg = {""};
	char name[64], category[32] = "";
	struct tally_buf limit;
	cJSON *json = NULL;
	int err = body.len ? api_json(body, &json, &msg) : 0;

	if (!err)
		only = cJSON_GetStringValue(
		    cJSON_GetObjectItemCaseSensitive(json, "category"));
	(void)snprintf(category, sizeof(category), "%.*s",
	    only ? (int)strlen(only) : (int)in->name.len,
	    only ? only : (const char *)in->name.p);
	tally_buf_init(&limit, RATE_TEXT_MAX);
	if (!err)
		err = rate_param(req, json, "ops_per_sec", &limit, &msg);
	if (!err && !limit.len)
		err = tally_fail(&msg, TALLY_EINVAL,
		    "\"ops_per_sec\" is missing; 0 is no limit");
	tally_buf_str(&limit, "/");
	if (!err)
		err = rate_param(req, json, "burst", &limit, &msg);
	if (limit.len && limit.p[limit.len - 1] == '/')
		limit.len--;
	tally_buf_u8(&limit, 0);
	if (!err)
		err = limit.err;
	for (size_t i = 0; !err && i < sizeof(all) / sizeof(all[0]); i++) {
		(void)snprintf(name, sizeof(name), "rate_limiters.%s",
		    *category ? category : all[i]);
		err = a->opts.on_change(
		    a->opts.arg, name, (const char *)limit.p, &msg);
		if (*category)
			break;
	}
	cJSON_Delete(json);
	tally_buf_fini(&limit);
	if (err)
		api_reply_err(a, req, err, msg.text);
	else
		api_reply_json(
		    a, req, 200, tally_bytes_str("{\"status\":\"ok\"}"));
}
