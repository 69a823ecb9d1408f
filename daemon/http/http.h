/* SPDX-License-Identifier: Apache-2.0
 *
 * HTTP/1.1 connections on a libuv loop: llhttp parses, this file owns the
 * connection state machine, limits, deadlines, pipelining and drain. It knows
 * no route. Everything here belongs to the loop's thread (H). No handler is
 * called from inside a function below: what an answer starts comes later in
 * the same turn of the loop.
 *
 * A request is delivered once, complete with its body, to on_request. The
 * handler answers at once or later (http_req_ref keeps the memory), exactly
 * once: http_reply, or http_stream_begin ... http_stream_end. If the peer goes
 * away first, on_gone is called once and every later call is a no-op.
 */
#ifndef TALLY_DAEMON_HTTP_HTTP_H
#define TALLY_DAEMON_HTTP_HTTP_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>
#include <uv.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

enum {
	HTTP_HEAD_MAX = 16384,  /* bytes of request line and headers: 431 */
	HTTP_HEADERS_MAX = 100, /* header fields: 431 */
	/* unread bytes kept while an answer is due */
	HTTP_PIPELINE_MAX = 65536,
};

enum http_method {
	HTTP_M_GET,
	HTTP_M_HEAD,
	HTTP_M_POST,
	HTTP_M_PUT,
	HTTP_M_DELETE,
	HTTP_M_OTHER,
};

struct http_server;
struct http_req;
struct tls_keys;

/* Who is at the other end: SO_PEERCRED of a Unix socket; nobody is known who
 * comes over TCP (uid and gid of nobody). */
struct http_peer {
	bool is_unix;
	bool is_private; /* it came by a private listener */
	uid_t uid;
	gid_t gid;
	pid_t pid;
	uint8_t address[16]; /* of who came by TCP, as one of IPv6 */
};

struct http_opts {
	uv_loop_t *loop;
	/* Limits; 0 = the default in brackets. */
	unsigned header_ms;  /* whole head within this [10,000] */
	unsigned idle_ms;    /* between requests [3,600,000]: a mount's
				connections may rest for long */
	unsigned io_ms;      /* at least 4 KiB of body per this [30,000] */
	unsigned max_conns;  /* [1024]; over it a connection gets 503 */
	unsigned queued_max; /* bytes that wait for peers to read them
				[512 MiB]; over it a large answer is 503 */
	unsigned spin_us; /* poll this long after a request before sleeping */
	/* May who comes by TCP connect at all? NULL: everybody. */
	bool (*may_connect)(const struct http_peer *peer, void *arg);
	/* Largest body that this request may have, asked when its head is
	 * there (method, path, query, headers valid); more is 413. A handler
	 * may refuse early by http_reply and return 0. */
	size_t (*on_head)(struct http_req *req, void *arg);
	void (*on_request)(struct http_req *req, void *arg);
	void *arg;
};

/* Counters, for metrics; read on the loop's thread. */
struct http_stats {
	uint64_t accepted;
	uint64_t refused; /* over max_conns */
	uint64_t requests;
	uint64_t errors_4xx;
	uint64_t errors_5xx;
	uint64_t timeouts;
	uint64_t tls_failures; /* handshakes, and what was broken after */
	uint64_t bytes_in;
	uint64_t bytes_out;
	unsigned conns;
};

/* Copies opts. From here on the process ignores SIGPIPE. */
int http_server_new(const struct http_opts *opts, struct http_server **out);
/* Bind and listen; the path's length is checked (libuv would cut it). A stale
 * socket file is replaced, a live one refused (TALLY_EEXIST). mode as chmod;
 * gid (gid_t)-1 = unchanged. */
int http_server_listen_unix(struct http_server *s, const char *path,
    mode_t mode, gid_t gid, struct tally_errmsg *msg);
/* ADDR:PORT, [ADDR]:PORT or a name for ADDR; port 0 = any that is free. Logs
 * the address that it got. */
int http_server_listen_tcp(struct http_server *s, const char *address,
    bool is_private, struct tally_errmsg *msg);
/* Connections over TCP speak TLS from now on, with these keys, which are the
 * server's then. Those that stand go on. */
void http_server_set_tls(struct http_server *s, struct tls_keys *keys);
/* Stop accepting; idle connections close, others after their answer; chunked
 * streams get their last chunk and then on_gone, those with a length go on;
 * after hard_ms everything is closed. on_drained is called once,
 * from the loop, when nothing is left; then http_server_free is allowed. */
void http_server_drain(struct http_server *s, unsigned hard_ms,
    void (*on_drained)(void *arg), void *arg);
void http_server_free(struct http_server *s);
const struct http_stats *http_server_stats(const struct http_server *s);
bool http_server_draining(const struct http_server *s);

/* All of these are valid until the handler returns; copy what you keep. */
enum http_method http_req_method(const struct http_req *req);
/* Before the '?', still percent-encoded. */
struct tally_bytes http_req_path(const struct http_req *req);
/* Behind the '?', empty if there is none. */
struct tally_bytes http_req_query(const struct http_req *req);
/* Value without surrounding blanks; .p is NULL if there is no such header.
 * Names compare without case. */
struct tally_bytes http_req_header(
    const struct http_req *req, const char *name);
/* The last of several: what a proxy added. */
struct tally_bytes http_req_header_last(
    const struct http_req *req, const char *name);
/* No other request has it, also after a restart. */
uint64_t http_req_number(const struct http_req *req);
struct tally_bytes http_req_body(const struct http_req *req);
/* From on_head: do not gather the body, but give each piece of it to on_body as
 * it comes; on_request follows as ever, with an empty body. What on_head
 * returns is the most that it may have. */
void http_req_take_body(struct http_req *req,
    void (*on_body)(struct http_req *req, struct tally_bytes part, void *arg),
    void *arg);
/* The arg of that; NULL: the body was gathered. */
void *http_req_taker(const struct http_req *req);
/* Read no more of the body until it is called with false; what has been read
 * already (64 KiB at most) still comes. */
void http_req_pause(struct http_req *req, bool is_paused);
const struct http_peer *http_req_peer(const struct http_req *req);

/* Keep req valid beyond the handler; both on the loop's thread. */
struct http_req *http_req_ref(struct http_req *req);
void http_req_unref(struct http_req *req);
/* Was it answered, or has the peer gone away? Then on_gone is not called. */
bool http_req_is_over(const struct http_req *req);
/* Called once if the peer goes away before the answer is complete. */
void http_req_on_gone(struct http_req *req,
    void (*on_gone)(struct http_req *req, void *arg), void *arg);

/* More header lines for the answer, whatever it will be; each closed by CR LF.
 * At most HTTP_NOTE_MAX bytes in all: what does not fit is left out. */
enum { HTTP_NOTE_MAX = 255 };
void http_req_note(struct http_req *req, const char *lines);
/* A whole answer. extra: header lines, each closed by CR LF, or NULL. Copies.
 */
void http_reply(struct http_req *req, int status, const char *type,
    const char *extra, struct tally_bytes body);
/* The error table's answer: status, {"error","code"}. text may be NULL. */
void http_reply_err(
    struct http_req *req, int err, const char *text, const char *extra);

/* A streamed answer; length -1 = chunked. */
void http_stream_begin(struct http_req *req, int status, const char *type,
    const char *extra, int64_t length);
/* A streamed answer to a request that asked for another protocol (RFC 9110
 * 7.8): 101, then bytes as they are in both directions. on_bytes gets what the
 * peer says; the connection ends with the answer. extra says what it is. */
void http_upgrade(struct http_req *req, const char *extra,
    void (*on_bytes)(struct http_req *req, struct tally_bytes part, void *arg),
    void *arg);
void http_stream_send(struct http_req *req, struct tally_bytes part);
/* Bytes accepted but not yet written to the socket. */
size_t http_stream_queued(const struct http_req *req);
/* Call on_writable whenever the queue is empty and something was sent since
 * the last call; the first time soon after this call. */
void http_stream_on_writable(struct http_req *req,
    void (*on_writable)(struct http_req *req, void *arg), void *arg);
void http_stream_end(struct http_req *req);
/* Break the connection: the only honest end of a stream that failed. */
void http_stream_abort(struct http_req *req);

/* --- text helpers, no state */

const char *http_method_name(enum http_method method);
/* Decode percent-escapes and append; TALLY_EINVAL for a bad escape. '+' is a
 * blank only when plus_is_blank. */
int http_unescape(
    struct tally_bytes in, bool plus_is_blank, struct tally_buf *out);
/* Value of name in a query, decoded ('+' is a blank, as forms have it) and
 * appended to out. Returns 0, TALLY_ENOTFOUND or TALLY_EINVAL. The first of
 * several counts. */
int http_query_get(
    struct tally_bytes query, const char *name, struct tally_buf *out);
/* One byte range (RFC 9110 14.1.2) of a thing of size bytes. Returns 0 with
 * first and count, TALLY_ENOTFOUND if there is no usable Range header,
 * TALLY_ERANGE if it cannot be satisfied. */
int http_range(struct tally_bytes header, uint64_t size, uint64_t *out_first,
    uint64_t *out_count);

#endif
