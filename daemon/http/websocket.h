/* SPDX-License-Identifier: Apache-2.0
 *
 * WebSockets (RFC 6455) on which this side tells and the other listens: each
 * text is a message. What the peer says is read and forgotten, but for pings
 * and its close. Frames are wslay's business. Belongs to H.
 */
#ifndef TALLY_DAEMON_HTTP_WEBSOCKET_H
#define TALLY_DAEMON_HTTP_WEBSOCKET_H

#include <stdbool.h>

#include "base/bytes.h"
#include "base/err.h"
#include "daemon/http/http.h"

enum {
	WS_CLOSE_DONE = 1000,
	WS_CLOSE_AWAY = 1001, /* the daemon stops */
	WS_RECV_MAX = 65536,  /* bytes of a message from the peer */
};

struct ws;

/* What the head of a request says about it, to be used when the head is gone.
 */
enum { WS_KEY_LEN = 24 };
struct ws_ask {
	bool is_asked;
	bool is_good; /* version and key are as they must be */
	uint8_t key[WS_KEY_LEN];
};
void ws_read_head(const struct http_req *req, struct ws_ask *out);
/* Answer it with 101, or return TALLY_EINVAL with a text. extra: header lines.
 * on_end: the peer has closed it in good order; if its connection breaks,
 * http_req_on_gone tells. */
int ws_accept(struct http_req *req, const struct ws_ask *ask, const char *extra,
    void (*on_end)(void *arg), void *arg, struct ws **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void ws_send(struct ws *ws, struct tally_bytes text);
void ws_ping(struct ws *ws);
/* Say why, and end the answer. */
void ws_close(struct ws *ws, unsigned code);
void ws_free(struct ws *ws); /* NULL is fine */

#endif
