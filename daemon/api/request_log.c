// SPDX-License-Identifier: Apache-2.0
/* Formats and rate-limits the log records of requests. */
#include <config.h>

#include "daemon/api/request_log.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>

enum {
	PATH_SHOWN_MAX = 128, /* bytes of the path in a URL */
	SECURITY_PER_S = 10,  /* records of one event */
	SLOW_PER_S = 100,
	EVENTS_MAX = 32, /* further events share the last limit */
};

static struct limit {
	const char *event;
	int64_t second;
	unsigned logged;     /* within that second */
	uint64_t suppressed; /* since the last record */
} limits[EVENTS_MAX];

/* Return true if event may be logged now, and how many were suppressed. */
static bool admit(const char *event, unsigned per_s, uint64_t *out_suppressed)
{
	const int64_t second = tally_clock_mono_ms() / MS_PER_S;
	struct limit *l = limits;

	while (l < limits + EVENTS_MAX - 1 && l->event &&
	       strcmp(l->event, event) != 0)
		l++;
	if (l->second != second)
		l->logged = 0;
	l->event = event;
	l->second = second;
	if (l->logged >= per_s) {
		l->suppressed++;
		return false;
	}
	l->logged++;
	*out_suppressed = l->suppressed;
	l->suppressed = 0;
	return true;
}

/* Describe the client as "key:ID", "uid:N" or "anonymous". */
static const char *actor(const struct request *r, char *out, size_t size)
{
	const struct http_peer *peer = http_req_peer(r->http);
	const struct client *c = &r->client;
	struct key_name name;

	if (c->has_key) {
		(void)key_name(c->key, &name);
		(void)snprintf(out, size, "key:%s", name.text);
	} else if (peer->is_unix) {
		(void)snprintf(out, size, "uid:%" PRIu32,
		    c->is_trusted ? c->caller.uid : peer->uid);
	} else {
		return "anonymous";
	}
	return out;
}

/* Cut text where a client has put an API key by mistake. */
static struct tally_bytes without_api_key(struct tally_bytes text)
{
	static const char prefix[] = "tally_";
	enum {
		PREFIX_LEN = sizeof(prefix) - 1,
		KEY_LEN = PREFIX_LEN + (4 * APIKEY_RAW_LEN + 2) / 3
	};
	uint8_t unused[APIKEY_RAW_LEN];

	for (size_t i = 0; i + KEY_LEN <= text.len; i++)
		if (memcmp(text.p + i, prefix, PREFIX_LEN) == 0 &&
		    apikey_parse(tally_bytes(text.p + i, KEY_LEN), unused))
			return tally_bytes(text.p, i + PREFIX_LEN);
	return text;
}

static struct tally_bytes shown_path(const struct request *r)
{
	struct tally_bytes path = http_req_path(r->http);

	if (path.len > PATH_SHOWN_MAX)
		path.len = PATH_SHOWN_MAX;
	return path;
}

static void write_record(const struct request *r, enum tally_log_name log,
    enum tally_log_level level, const char *event, const char *message,
    uint64_t suppressed)
{
	const struct http_peer *peer = http_req_peer(r->http);
	char address[NET_TEXT_MAX], who[sizeof(struct key_name) + 16], id[17];
	char trace_id[2 * TRACE_ID_LEN + 1];
	uint8_t number[8];

	if (!peer->is_unix)
		net_text(sodium_is_zero(r->client.address, NET_LEN)
			     ? peer->address
			     : r->client.address,
		    address);
	put_be64(number, http_req_number(r->http));
	(void)sodium_bin2hex(id, sizeof(id), number, sizeof(number));
	if (r->trace.has_id)
		(void)sodium_bin2hex(trace_id, sizeof(trace_id),
		    r->trace.parent.trace_id, TRACE_ID_LEN);
	tally_log_to(log, __FILE__, level, event, message,
	    F_STR("operation", r->op ? r->op->name : NULL),
	    F_STR("ip_address", peer->is_unix ? NULL : address),
	    F_STR("request_id", *r->id ? r->id : id),
	    F_BYTES("tenant_id", r->client.tenant),
	    F_STR("actor", actor(r, who, sizeof(who))),
	    F_STR("method", http_method_name(http_req_method(r->http))),
	    F_BYTES("path", without_api_key(shown_path(r))),
	    F_STR("endpoint", r->op ? r->op->routes[0] : NULL),
	    F_BYTES("key", without_api_key(r->args.path)),
	    F_COUNT("status", http_req_status(r->http)),
	    F_MS("duration_ms", tally_clock_mono_ns() - r->start_ns),
	    F_STR("trace_id", r->trace.has_id ? trace_id : NULL),
	    F_COUNT("suppressed", suppressed), F_END);
}

void request_log_security(const struct request *r, enum tally_log_level level,
    const char *event, const char *message)
{
	uint64_t suppressed;

	if (admit(event, SECURITY_PER_S, &suppressed))
		write_record(
		    r, TALLY_LOG_SECURITY, level, event, message, suppressed);
}

/* Report whether the client, and not the node, determines the duration. */
static bool waits_by_design(const struct request *r)
{
	return r->op->kind == OP_WATCH || r->op->slow ||
	       r->op->flags & OP_STREAMED || http_req_was_streamed(r->http);
}

static void write_access(const struct request *r)
{
	write_record(
	    r, TALLY_LOG_ACCESS, TALLY_LOG_INFO, "http_request", "request", 0);
}

void request_log_end(const struct request *r)
{
	const struct conf *conf = r->host->opts.conf;
	uint64_t suppressed;

	if (conf->log.access && r->op->role != OP_ANYONE && !r->is_quiet)
		write_access(r);
	if (conf->log.slow_ms &&
	    tally_clock_mono_ns() - r->start_ns >=
		(int64_t)conf->log.slow_ms * NS_PER_MS &&
	    !waits_by_design(r) && admit("slow_query", SLOW_PER_S, &suppressed))
		write_record(r, TALLY_LOG_SLOW, TALLY_LOG_WARN, "slow_query",
		    "slow request", suppressed);
}

static bool has_parent_component(struct tally_bytes url_path)
{
	struct tally_buf decoded = tally_buf(HTTP_HEAD_MAX);
	bool found;

	(void)http_unescape(url_path, &decoded);
	found = args_has_parent_component(tally_buf_bytes(&decoded));
	tally_buf_fini(&decoded);
	return found;
}

void request_log_unrouted(struct host *h, struct http_req *req)
{
	struct request r = {
	    .host = h, .http = req, .start_ns = tally_clock_mono_ns()};

	if (h->opts.conf->log.access)
		write_access(&r);
	if (has_parent_component(http_req_path(req)))
		request_log_security(&r, TALLY_LOG_WARN, "path_traversal",
		    "refused a path that contains \"..\"");
}

void request_log_unparsed(
    struct host *h, const struct http_peer *peer, int status)
{
	char address[NET_TEXT_MAX], who[32] = "anonymous";

	if (!h->opts.conf->log.access)
		return;
	if (peer->is_unix)
		(void)snprintf(who, sizeof(who), "uid:%" PRIu32, peer->uid);
	else
		net_text(peer->address, address);
	tally_log_to(TALLY_LOG_ACCESS, __FILE__, TALLY_LOG_INFO, "http_request",
	    "request", F_STR("ip_address", peer->is_unix ? NULL : address),
	    F_STR("actor", who), F_COUNT("status", status), F_END);
}
