/* SPDX-License-Identifier: Apache-2.0
 *
 * Send-only WebSockets (RFC 6455) on wslay. Incoming messages other than ping
 * and close are discarded. API thread only.
 */
#ifndef TALLY_DAEMON_HTTP_WEBSOCKET_H
#define TALLY_DAEMON_HTTP_WEBSOCKET_H

#include "base/bytes.h"
#include "base/err.h"
#include "daemon/http/http.h"

enum {
	WS_CLOSE_DONE = 1000,
	WS_CLOSE_AWAY = 1001, /* the daemon is stopping */
	WS_RECV_MAX = 65536,  /* maximum incoming message size */
};

struct ws;

/* Report whether the client asks for a WebSocket. */
bool ws_is_requested(const struct http_req *req);
/* Complete the handshake, adding the header lines in extra, or return
 * TALLY_EINVAL. on_end reports a close frame or protocol error;
 * http_req_on_gone() reports a disconnect. Free *out with ws_free(). */
int ws_accept(struct http_req *req, const char *extra,
    void (*on_end)(void *arg), void *arg, struct ws **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void ws_send(struct ws *ws, struct tally_bytes text);
void ws_ping(struct ws *ws);
/* Send a close frame with this status code and end the response. */
void ws_close(struct ws *ws, unsigned code);
void ws_free(struct ws *ws); /* ws may be NULL */

#endif
