// SPDX-License-Identifier: Apache-2.0
/* Division of connections and buffer memory among the clients.
 *
 * An eighth of max_conns is reserved for the socket, and another for the
 * private listener if there is one. A TCP connection is anonymous until it has
 * authenticated. Every client begins that way, so refusing new anonymous
 * connections would lock out valid clients too;
 * the oldest are closed instead. */
#include <config.h>

#include "daemon/http/http_priv.h"

enum {
	/* A burst of connections may exceed the anonymous share this long. */
	ANONYMOUS_BURST_MS = 1000,
	BUFFER_BYTES_MAX = 256 << 20,
	DIVISIBLE_MIN = 16, /* a smaller max_conns is not divided into shares */
};

/* --- Connections */

/* Return the number of connections above which c's listener admits none. */
static unsigned conns_limit(const struct http_conn *c)
{
	const unsigned max = c->server->opts.max_conns;

	if (!c->is_tcp)
		return max;
	return max - max / 8 -
	       (c->server->has_private && !c->is_private ? max / 8 : 0);
}

/* Per listener. */
static unsigned anonymous_limit(const struct http_server *s)
{
	return s->opts.max_conns / 16 + 1;
}

static struct http_conn *anonymous_oldest(struct http_server *s, int listener)
{
	return list_of(
	    s->anonymous[listener].next, struct http_conn, anonymous);
}

static void anonymous_add(struct http_conn *c)
{
	struct http_server *s = c->server;

	c->anonymous_ms = uv_now(s->opts.loop);
	list_add_tail(&s->anonymous[c->is_private], &c->anonymous);
	s->n_anonymous[c->is_private]++;
}

static void anonymous_remove(struct http_conn *c)
{
	if (list_empty(&c->anonymous))
		return;
	list_del(&c->anonymous);
	c->server->n_anonymous[c->is_private]--;
}

/* Close up to max anonymous connections that exceed limit and are at least
 * min_age_ms old. */
static void anonymous_trim(
    struct http_server *s, unsigned limit, uint64_t min_age_ms, unsigned max)
{
	for (int i = 0; i < 2; i++) {
		while (max && s->n_anonymous[i] > limit) {
			struct http_conn *c = anonymous_oldest(s, i);

			if (c->anonymous_ms + min_age_ms >
			    uv_now(s->opts.loop)) {
				http_server_tick_by(
				    s, c->anonymous_ms + min_age_ms);
				break;
			}
			s->stats.refused++;
			http_conn_close(c);
			max--;
		}
	}
}

void http_limits_trim(struct http_server *s)
{
	/* A fleet's handshakes take many seconds, and closing them would only
	 * make its clients begin again. */
	const unsigned limit = anonymous_limit(s) * (s->tls ? 4 : 1);

	anonymous_trim(s, limit, ANONYMOUS_BURST_MS, UINT_MAX);
}

void http_limits_refresh(struct http_conn *c)
{
	if (list_empty(&c->anonymous))
		return;
	anonymous_remove(c);
	anonymous_add(c);
}

static void charge_to(struct http_conn *c, struct share *share)
{
	if (c->share) {
		share_add(c->share, SHARE_CONNECTIONS, -1);
		share_add(c->share, SHARE_BUFFER_BYTES, -(int64_t)c->charged);
		share_put(c->share);
	}
	c->share = share;
	if (share) {
		share_add(share, SHARE_CONNECTIONS, 1);
		share_add(share, SHARE_BUFFER_BYTES, (int64_t)c->charged);
	}
}

/* Excess connections get status 503, up to HTTP_REFUSE_MAX of them. */
static void refuse(struct http_conn *c, unsigned excess)
{
	const unsigned max = c->server->opts.max_conns;
	/* Refused TCP clients must not use up the reserves. */
	const unsigned refusing = c->is_tcp && max / 16 < HTTP_REFUSE_MAX
				      ? max / 16 + 1
				      : HTTP_REFUSE_MAX;

	c->server->stats.refused++;
	if (excess > refusing) {
		http_conn_close(c);
		return;
	}
	http_conn_fail(c, TALLY_EBUSY, "too many connections");
	http_conn_dirty(c);
}

static unsigned conns_excess(const struct http_conn *c)
{
	const unsigned open = c->server->stats.conns - c->server->n_closing;

	return open > conns_limit(c) ? open - conns_limit(c) : 0;
}

void http_limits_admit(struct http_conn *c)
{
	struct http_server *s = c->server;

	anonymous_trim(s, anonymous_limit(s), 0, conns_excess(c));
	if (conns_excess(c)) {
		refuse(c, conns_excess(c));
		return;
	}
	if (!s->opts.has_shares)
		return;
	charge_to(c, share_get(tally_bytes_str(
			 c->is_tcp ? SHARE_ANONYMOUS : SHARE_LOCAL)));
	if (!c->is_tcp)
		return;
	anonymous_add(c);
	http_limits_trim(s);
}

int http_req_identify(
    struct http_req *req, struct tally_bytes name, bool is_guest)
{
	struct http_conn *c = req->conn;
	unsigned capacity, anonymous;
	struct share *share;

	if (!c || !c->share)
		return 0;
	c->is_guest = is_guest;
	if (share_is(c->share, name))
		return 0;
	/* Anonymous connections give way, so they do not reduce the shares. */
	anonymous = c->server->n_anonymous[0] + c->server->n_anonymous[1];
	capacity = conns_limit(c) - anonymous_limit(c->server) + anonymous;
	share = share_get(name);
	if (c->is_tcp && c->server->opts.max_conns >= DIVISIBLE_MIN &&
	    !share_admits(share, is_guest, SHARE_CONNECTIONS, 1, capacity)) {
		share_put(share);
		c->close = true;
		return TALLY_EBUSY;
	}
	anonymous_remove(c);
	charge_to(c, share);
	return 0;
}

struct share *http_req_share(const struct http_req *req)
{
	return req->conn ? req->conn->share : NULL;
}

void http_limits_release(struct http_conn *c)
{
	anonymous_remove(c);
	charge_to(c, NULL);
}

/* --- Buffers */

/* Small buffers are part of the fixed cost of a connection. */
static size_t buffer_charge(const struct tally_buf *b)
{
	return b->cap > HTTP_RECYCLE_MAX ? b->cap : 0;
}

/* Update the charge for c's buffers, and return true if it has grown. */
static bool buffers_recount(struct http_conn *c)
{
	const size_t was = c->charged;

	c->charged = buffer_charge(&c->input) + buffer_charge(&c->out) +
		     buffer_charge(&c->wire) + buffer_charge(&c->writing);
	share_add(
	    c->share, SHARE_BUFFER_BYTES, (int64_t)c->charged - (int64_t)was);
	return c->charged > was;
}

bool http_limits_fit(struct http_conn *c, size_t len)
{
	if (!c->share || len <= HTTP_RECYCLE_MAX)
		return true;
	if (!share_admits(c->share, c->is_guest, SHARE_BUFFER_BYTES, len,
		BUFFER_BYTES_MAX))
		return false;
	/* Other connections may be served before this one is recounted. */
	c->charged += len;
	share_add(c->share, SHARE_BUFFER_BYTES, (int64_t)len);
	return true;
}

void http_limits_enforce(struct http_conn *c)
{
	if (!c->share || !buffers_recount(c))
		return;
	/* The operator's streams and results are never cut off. */
	if (share_is_exempt(c->share))
		return;
	if (!share_admits(
		c->share, c->is_guest, SHARE_BUFFER_BYTES, 0, BUFFER_BYTES_MAX))
		http_conn_close(c);
}

int http_limits_charge_body(struct http_req *req)
{
	const size_t more = buffer_charge(&req->body) - req->charged;

	if (!more || !req->conn->share)
		return 0;
	if (!req->share)
		req->share = share_ref(req->conn->share);
	if (!share_admits(req->share, req->conn->is_guest, SHARE_BUFFER_BYTES,
		more, BUFFER_BYTES_MAX))
		return TALLY_EBUSY;
	share_add(req->share, SHARE_BUFFER_BYTES, (int64_t)more);
	req->charged += more;
	return 0;
}

void http_limits_release_body(struct http_req *req)
{
	if (!req->share)
		return;
	share_add(req->share, SHARE_BUFFER_BYTES, -(int64_t)req->charged);
	share_put(req->share);
	req->share = NULL;
	req->charged = 0;
}
