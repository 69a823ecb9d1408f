// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/http/websocket.h"

#include <openssl/evp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <wslay/wslay.h>

#include "base/mem.h"
#include "base/text.h"

enum {
	WS_VERSION = 13,
	WS_KEY_LEN = 24,
	WS_SHA1_LEN = 20,
	WS_HEADERS_MAX = 1024
};

struct ws {
	wslay_event_context_ptr ctx;
	struct http_req *req;
	struct tally_bytes in; /* input not yet consumed by wslay */
	void (*on_end)(void *arg);
	void *arg;
};

/* --- Handshake */

/* Return true if the comma-separated list contains word. */
static bool ws_has_word(struct tally_bytes list, const char *word)
{
	size_t len = strlen(word);

	while (list.len) {
		const uint8_t *comma = memchr(list.p, ',', list.len);
		size_t n = comma ? (size_t)(comma - list.p) : list.len;
		struct tally_bytes w = {list.p, n};

		while (w.len && (*w.p == ' ' || *w.p == '\t'))
			w = tally_bytes(w.p + 1, w.len - 1);
		while (
		    w.len && (w.p[w.len - 1] == ' ' || w.p[w.len - 1] == '\t'))
			w.len--;
		if (w.len == len &&
		    strncasecmp((const char *)w.p, word, len) == 0)
			return true;
		n += comma != NULL;
		list = tally_bytes(list.p + n, list.len - n);
	}
	return false;
}

bool ws_is_requested(const struct http_req *req)
{
	return ws_has_word(http_req_header(req, "upgrade"), "websocket") &&
	       ws_has_word(http_req_header(req, "connection"), "upgrade");
}

/* Compute Sec-WebSocket-Accept (RFC 6455, section 4.2.2). */
static int ws_accept_key(const uint8_t key[WS_KEY_LEN], struct tally_buf *out)
{
	static const char guid[] = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
	char text[WS_KEY_LEN + sizeof(guid)];
	uint8_t hash[WS_SHA1_LEN];

	memcpy(text, key, WS_KEY_LEN);
	memcpy(text + WS_KEY_LEN, guid, sizeof(guid));
	if (!EVP_Digest(text, sizeof(text) - 1, hash, NULL, EVP_sha1(), NULL))
		return TALLY_EINTERNAL;
	tally_base64_encode(tally_bytes(hash, sizeof(hash)), out);
	return out->err;
}

/* --- wslay I/O callbacks */

static ssize_t on_ws_recv(
    wslay_event_context_ptr ctx, uint8_t *buf, size_t len, int flags, void *arg)
{
	struct ws *ws = arg;

	(void)flags;
	if (!ws->in.len) {
		wslay_event_set_error(ctx, WSLAY_ERR_WOULDBLOCK);
		return -1;
	}
	if (len > ws->in.len)
		len = ws->in.len;
	memcpy(buf, ws->in.p, len);
	ws->in = tally_bytes(ws->in.p + len, ws->in.len - len);
	return (ssize_t)len;
}

static ssize_t on_ws_send(wslay_event_context_ptr ctx, const uint8_t *p,
    size_t len, int flags, void *arg)
{
	struct ws *ws = arg;

	(void)ctx;
	(void)flags;
	http_stream_send(ws->req, tally_bytes(p, len));
	return (ssize_t)len;
}

/* on_end may free ws, so it must be called last. */
static void on_bytes(struct http_req *req, struct tally_bytes part, void *arg)
{
	struct ws *ws = arg;
	bool is_bad;

	ws->in = part;
	is_bad =
	    wslay_event_recv(ws->ctx) != 0 || wslay_event_send(ws->ctx) != 0;
	/* wslay stops reading after a protocol violation. */
	if (!is_bad && !wslay_event_get_close_received(ws->ctx) &&
	    wslay_event_get_read_enabled(ws->ctx))
		return;
	http_stream_end(req);
	ws->on_end(ws->arg);
}

int ws_accept(struct http_req *req, const char *extra,
    void (*on_end)(void *arg), void *arg, struct ws **out,
    struct tally_errmsg *msg)
{
	static const struct wslay_event_callbacks callbacks = {
	    .recv_callback = on_ws_recv, .send_callback = on_ws_send};
	const struct tally_bytes key =
	    http_req_header(req, "sec-websocket-key");
	const struct tally_bytes version =
	    http_req_header(req, "sec-websocket-version");
	struct tally_buf headers = tally_buf(WS_HEADERS_MAX);
	struct ws *ws;
	int err;

	if (!tally_bytes_eq(version, tally_bytes_str("13")) ||
	    key.len != WS_KEY_LEN)
		return tally_fail(msg, TALLY_EINVAL,
		    "a WebSocket needs Sec-WebSocket-Version: %d and a key of 16 bytes",
		    WS_VERSION);
	tally_buf_printf(&headers,
	    "%sUpgrade: websocket\r\nConnection: Upgrade\r\n"
	    "Sec-WebSocket-Accept: ",
	    extra);
	err = ws_accept_key(key.p, &headers);
	tally_buf_str(&headers, "\r\n");
	tally_buf_u8(&headers, 0);
	ws = tally_new(struct ws);
	if (!err && !headers.err &&
	    wslay_event_context_server_init(&ws->ctx, &callbacks, ws) == 0) {
		wslay_event_config_set_max_recv_msg_length(
		    ws->ctx, WS_RECV_MAX);
		ws->req = http_req_ref(req);
		ws->on_end = on_end;
		ws->arg = arg;
		http_upgrade(req, (const char *)headers.p, on_bytes, ws);
		*out = ws;
	} else {
		free(ws);
		err = err ? err : TALLY_ENOMEM;
	}
	tally_buf_fini(&headers);
	return err;
}

/* --- Sending */

static void ws_put(struct ws *ws, uint8_t opcode, struct tally_bytes text)
{
	const struct wslay_event_msg m = {opcode, text.p, text.len};

	if (wslay_event_queue_msg(ws->ctx, &m) == 0)
		(void)wslay_event_send(ws->ctx);
}

void ws_send(struct ws *ws, struct tally_bytes text)
{
	ws_put(ws, WSLAY_TEXT_FRAME, text);
}

void ws_ping(struct ws *ws)
{
	ws_put(ws, WSLAY_PING, tally_bytes(NULL, 0));
}

void ws_close(struct ws *ws, unsigned code)
{
	if (wslay_event_queue_close(ws->ctx, (uint16_t)code, NULL, 0) == 0)
		(void)wslay_event_send(ws->ctx);
	http_stream_end(ws->req);
}

void ws_free(struct ws *ws)
{
	if (!ws)
		return;
	wslay_event_context_free(ws->ctx);
	http_req_unref(ws->req);
	free(ws);
}
