// SPDX-License-Identifier: Apache-2.0
/*
 * Who comes by TCP: from which address, and may that be; the number of the
 * request, by which people find it again in the logs of both sides.
 */
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/log.h"
#include "daemon/util/net.h"
#include "daemon/util/tls.h"

enum {
	WHO_ID_MAX = 64,
	WHO_TELL_MS = 1000, /* between lines about refused connections */
};

static bool who_is_allowed(const struct conf *c, const uint8_t address[NET_LEN])
{
	return !*c->listen.allow || net_list_has(c->listen.allow, address);
}

bool api_may_connect(const struct http_peer *peer, void *arg)
{
	struct api *a = arg;
	int64_t now = tally_clock_mono_ms();
	char address[NET_TEXT_MAX];

	if (who_is_allowed(a->opts.conf, peer->address))
		return true;
	if (now - a->refused_told_ms >= WHO_TELL_MS) {
		a->refused_told_ms = now;
		net_text(peer->address, address);
		tally_log(TALLY_LOG_WARN,
		    "connection refused: the address is not in listen.allow",
		    F_STR("remote_addr", address), F_END);
	}
	return false;
}

/* The last address in X-Forwarded-For that no proxy of ours has: what is before
 * it anybody can write. */
static void who_forwarded(
    const struct conf *c, struct tally_bytes list, uint8_t address[NET_LEN])
{
	while (list.len && net_list_has(c->listen.proxies, address)) {
		const uint8_t *comma = memrchr(list.p, ',', list.len);
		size_t at = comma ? (size_t)(comma - list.p) + 1 : 0;
		struct tally_bytes one =
		    tally_bytes(list.p + at, list.len - at);

		while (one.len && *one.p == ' ')
			one = tally_bytes(one.p + 1, one.len - 1);
		while (one.len && one.p[one.len - 1] == ' ')
			one.len--;
		if (!net_parse(one, address)) { /* he is nobody we know */
			memset(address, 0, NET_LEN);
			return;
		}
		list.len = comma ? at - 1 : 0;
	}
}

/* Given by the client, or by us to who comes by TCP. */
static void who_number(
    struct http_req *req, struct tally_bytes given, char out[WHO_ID_MAX + 1])
{
	char line[WHO_ID_MAX + 32];
	bool is_good = given.len && given.len <= WHO_ID_MAX;

	for (size_t i = 0; i < given.len && is_good; i++)
		is_good = given.p[i] > ' ' && given.p[i] < 0x7f;
	if (is_good)
		(void)snprintf(out, WHO_ID_MAX + 1, "%.*s", (int)given.len,
		    (const char *)given.p);
	else
		(void)snprintf(
		    out, WHO_ID_MAX + 1, "%016" PRIx64, http_req_number(req));
	(void)snprintf(line, sizeof(line), "X-Request-Id: %s\r\n", out);
	http_req_note(req, line);
}

int api_who(struct api *a, struct http_req *req, struct api_in *in,
    struct tally_errmsg *msg)
{
	const struct conf *c = a->opts.conf;
	const struct http_peer *peer = http_req_peer(req);
	struct tally_bytes id = http_req_header(req, "x-request-id");

	if (!peer->is_unix || id.p)
		who_number(req, id, in->request_id);
	if (peer->is_unix)
		return 0;
	memcpy(in->address, peer->address, sizeof(in->address));
	if (!*c->listen.proxies)
		return 0;
	who_forwarded(
	    c, http_req_header_last(req, "x-forwarded-for"), in->address);
	return who_is_allowed(c, in->address)
		   ? 0
		   : tally_fail(msg, TALLY_EPERM,
			 "this address may not come here (listen.allow in "
			 "tally.yaml)");
}

int api_tls(struct api *a, struct tally_errmsg *msg)
{
	const struct conf *c = a->opts.conf;
	struct tls_keys *keys = NULL;
	int err = *c->tls.cert
		      ? tls_keys_load(c->tls.cert, c->tls.key, &keys, msg)
		      : 0;

	if (!err)
		http_server_set_tls(a->http, keys);
	return err;
}
