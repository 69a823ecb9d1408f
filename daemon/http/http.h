/* SPDX-License-Identifier: Apache-2.0
 *
 * An HTTP/1.1 server on libuv and llhttp, with limits, deadlines, pipelining
 * and draining. Routing is left to the caller. API thread only. These functions
 * never invoke a callback synchronously.
 *
 * Each request is passed to on_request once, with its body. The handler
 * responds exactly once, with http_reply() or a stream; to respond later it
 * takes a reference. If the client disconnects first, on_gone is called once
 * and further calls on the request do nothing.
 */
#ifndef TALLY_DAEMON_HTTP_HTTP_H
#define TALLY_DAEMON_HTTP_HTTP_H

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
	/* Pipelined input buffered while a response is pending. */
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

struct http_conn;
struct http_server;
struct http_req;
struct share;
struct tls_keys;

/* The client's identity: SO_PEERCRED on a Unix socket, uid and gid 65534 on
 * TCP. */
struct http_peer {
	bool is_unix;
	bool is_private; /* accepted by the private listener */
	uid_t uid;
	gid_t gid;
	pid_t pid;
	uint8_t address[16]; /* TCP only; IPv4 is mapped to IPv6 */
};

struct http_opts {
	uv_loop_t *loop;
	const char *name; /* of its TCP listeners in the log; may be NULL */
	/* Limits; 0 = the default in brackets. */
	unsigned header_ms; /* deadline for the request head [10,000] */
	unsigned idle_ms;   /* idle time between requests [3,600,000] */
	unsigned io_ms;     /* deadline per 4 KiB of body [30,000] */
	unsigned max_conns; /* further connections get 503 [1024] */
	unsigned
	    queued_max;   /* unsent bytes before large GETs get 503 [512 MiB] */
	unsigned spin_us; /* poll this long after a request before sleeping */
	/* Divide connections and buffers among the clients that
	 * http_req_identify names, and restrict the others. */
	bool has_shares;
	/* Optional filter for new TCP connections. */
	bool (*may_connect)(const struct http_peer *peer, void *arg);
	/* Called when the head has been parsed. Returns the maximum body size;
	 * a larger body gets 413. May reject the request by responding and
	 * returning 0. */
	size_t (*on_head)(struct http_req *req, void *arg);
	void (*on_request)(struct http_req *req, void *arg);
	/* Optional. Reports that the server or its filter has refused a request
	 * that no handler holds. req is NULL if its head is unavailable. */
	void (*on_refused)(const struct http_peer *peer, struct http_req *req,
	    int status, void *arg);
	void *arg;
};

/* Counters for metrics. */
struct http_stats {
	uint64_t accepted;
	uint64_t refused; /* over max_conns */
	uint64_t requests;
	uint64_t responses_1xx, responses_2xx, responses_3xx;
	uint64_t errors_4xx;
	uint64_t errors_5xx;
	uint64_t timeouts;
	uint64_t bytes_in;
	uint64_t bytes_out;
	unsigned conns;
};

/* Create a server, copying opts. Makes the process ignore SIGPIPE. */
struct http_server *http_server_new(const struct http_opts *opts);
/* Listen on a Unix socket with the given mode and group ((gid_t)-1 leaves it
 * unchanged). Replaces a stale socket file; returns TALLY_EEXIST for a live one
 * or another file type. */
int http_server_listen_unix(struct http_server *s, const char *path,
    mode_t mode, gid_t gid, struct tally_errmsg *msg);
/* Listen on HOST:PORT or [ADDR]:PORT and log the bound address. Port 0 selects
 * a free port. */
int http_server_listen_tcp(struct http_server *s, const char *address,
    bool is_private, struct tally_errmsg *msg);
/* Check that path is unused or a stale socket; with allow_in_use, any socket.
 * Returns TALLY_EEXIST otherwise. */
int http_check_unix(
    const char *path, bool allow_in_use, struct tally_errmsg *msg);
/* Resolve a listening address. Blocks. Release *out with freeaddrinfo(). */
int http_resolve(
    const char *address, struct addrinfo **out, struct tally_errmsg *msg);
/* Change header_ms, idle_ms, io_ms and max_conns to those of opts, which must
 * not be 0. Running deadlines and open connections are unaffected. */
void http_server_set_limits(
    struct http_server *s, const struct http_opts *opts);
/* Use TLS for new TCP connections. Takes ownership of keys. */
void http_server_set_tls(struct http_server *s, struct tls_keys *keys);
/* Pass each request to filter before on_head. The filter either returns true,
 * or responds and returns false. */
void http_server_set_filter(struct http_server *s,
    bool (*filter)(struct http_req *req, void *arg), void *arg);
/* Add up to HTTP_EXTRA_HEADERS_MAX bytes of CRLF-terminated header lines to
 * every response, replacing those of an earlier call. */
void http_server_set_headers(struct http_server *s, const char *lines);
/* Close the connections of evictable requests that await their response or
 * receive a chunked stream. Unlike the other functions, this one calls on_gone
 * synchronously. */
void http_server_evict(struct http_server *s);
/* Stop accepting and close each connection after its current response. Chunked
 * streams are terminated and get on_gone; fixed-length ones continue. After
 * hard_ms, all connections are closed. Then on_drained is called once, after
 * which the server may be freed. */
void http_server_drain(struct http_server *s, unsigned hard_ms,
    void (*on_drained)(void *arg), void *arg);
void http_server_free(struct http_server *s);
const struct http_stats *http_server_stats(const struct http_server *s);
bool http_server_draining(const struct http_server *s);

/* Request accessors. Returned bytes do not change while the handler runs or
 * holds a reference, even after the response or a disconnect. */
enum http_method http_req_method(const struct http_req *req);
/* The path, still percent-encoded. */
struct tally_bytes http_req_path(const struct http_req *req);
/* The query string without '?'; may be empty. */
struct tally_bytes http_req_query(const struct http_req *req);
/* The trimmed value of the first header with this case-insensitive name; .p is
 * NULL if there is none. */
struct tally_bytes http_req_header(
    const struct http_req *req, const char *name);
/* Likewise for the last such header, which the nearest proxy added. */
struct tally_bytes http_req_header_last(
    const struct http_req *req, const char *name);
/* Get the nth header field, from 0. Returns false if there are fewer. */
bool http_req_field(const struct http_req *req, unsigned nth,
    struct tally_bytes *out_name, struct tally_bytes *out_value);
/* Store up to max supplementary groups of a client on the Unix socket and
 * return their number; -1 if there are more, or for other clients. */
ssize_t http_req_peer_groups(
    const struct http_req *req, gid_t *out, size_t max);
/* A request id, counted from a random start. */
uint64_t http_req_number(const struct http_req *req);
struct tally_bytes http_req_body(const struct http_req *req);
/* Stream the body to on_body instead of buffering it. Call from on_head, whose
 * size limit still applies. A part is valid only during its call. on_request
 * follows with an empty body. */
void http_req_take_body(struct http_req *req,
    void (*on_body)(struct http_req *req, struct tally_bytes part, void *arg),
    void *arg);
/* Return the arg registered with on_body, or NULL if the body was buffered. */
void *http_req_taker(const struct http_req *req);
/* Pause or resume reading the body. Up to 64 KiB that were already read are
 * still delivered. */
void http_req_pause(struct http_req *req, bool is_paused);
const struct http_peer *http_req_peer(const struct http_req *req);

/* Declare that the client is authenticated, and charge its connection to the
 * named share (daemon/util/share.h) from now on. Returns TALLY_EBUSY, and
 * closes the connection after the response, if that share has too many.
 * is_guest is as for share_admits. */
int http_req_identify(
    struct http_req *req, struct tally_bytes name, bool is_guest);

/* Return the share that req's connection is charged to, without a reference.
 * Only with has_shares, and before req is over. */
struct share *http_req_share(const struct http_req *req);

/* Regard the end of a TCP client's input as a disconnect. Only a write would
 * distinguish it from a half-close, and a long request may never write. */
void http_req_end_on_eof(struct http_req *req);
/* Return true if the client has left, or has at least finished sending. */
bool http_req_has_eof(const struct http_req *req);

/* Declare that the client can repeat req elsewhere; see http_server_evict. */
void http_req_set_evictable(struct http_req *req);

/* Take a reference so that req outlives the handler. */
struct http_req *http_req_ref(struct http_req *req);
void http_req_unref(struct http_req *req);
/* Return true if req is detached from its connection, after the response or a
 * disconnect. on_gone will not be called then. */
bool http_req_is_over(const struct http_req *req);
/* Return the status of the response, or 0 if it has not begun. */
int http_req_status(const struct http_req *req);
/* Return true if the response began with http_stream_begin(). */
bool http_req_was_streamed(const struct http_req *req);
/* Register a callback for a disconnect before the response is complete. */
void http_req_on_gone(struct http_req *req,
    void (*on_gone)(struct http_req *req, void *arg), void *arg);

/* Marks the refusal of a request for its form, as opposed to its values. */
#define HTTP_MALFORMED "X-Tally-Malformed: 1\r\n"

/* Add CRLF-terminated header lines to the eventual response. Lines beyond
 * HTTP_EXTRA_HEADERS_MAX bytes in total are dropped. */
enum { HTTP_EXTRA_HEADERS_MAX = 767 };
void http_req_add_headers(struct http_req *req, const char *lines);
/* Send a complete response, copying the arguments. extra holds CRLF-terminated
 * header lines, or is NULL. */
void http_reply(struct http_req *req, int status, const char *type,
    const char *extra, struct tally_bytes body);
/* Respond with err's status and {"error","code"}. text may be NULL. */
void http_reply_err(
    struct http_req *req, int err, const char *text, const char *extra);

/* Start a streamed response; length -1 selects chunked encoding. */
void http_stream_begin(struct http_req *req, int status, const char *type,
    const char *extra, int64_t length);
/* Switch protocols with status 101 and the headers in extra (RFC 9110, section
 * 7.8). on_bytes receives raw input and http_stream_send() writes raw output.
 * Ending the stream closes the connection. */
void http_upgrade(struct http_req *req, const char *extra,
    void (*on_bytes)(struct http_req *req, struct tally_bytes part, void *arg),
    void *arg);
void http_stream_send(struct http_req *req, struct tally_bytes part);
/* Bytes accepted but not yet written to the socket. */
size_t http_stream_queued(const struct http_req *req);
/* Call on_writable soon, and again each time sent data has been flushed. */
void http_stream_on_writable(struct http_req *req,
    void (*on_writable)(struct http_req *req, void *arg), void *arg);
void http_stream_end(struct http_req *req);
/* Close the connection, so the client cannot mistake a failed stream for a
 * complete one. */
void http_stream_abort(struct http_req *req);

/* --- Inspection */

enum { HTTP_KEY_ID_LEN = 8 };

/* What the handler has recorded about a connection's requests. */
struct http_label {
	uint64_t requests;
	const char *operation; /* of the latest one; NULL before the first */
	bool has_key;
	uint8_t key_id[HTTP_KEY_ID_LEN];
};

struct http_conn_info {
	uint64_t id;
	struct http_peer peer;
	unsigned port;     /* of a TCP client */
	const char *state; /* idle, receiving, active, streaming or closing */
	uint64_t age_ms;
	size_t queued_bytes; /* of unsent responses */
	struct http_label label;
};

/* Label the connection of req. operation is static; key_id may be NULL. */
void http_req_label(
    struct http_req *req, const char *operation, const uint8_t *key_id);
/* Return the id of the connection, or 0 if req is detached. */
uint64_t http_req_connection(const struct http_req *req);
/* Call fn for the connections whose id exceeds after, in order, until it
 * returns false. */
void http_server_each(struct http_server *s, uint64_t after,
    bool (*fn)(const struct http_conn_info *info, void *arg), void *arg);
/* Close a connection at once, calling on_gone synchronously. Returns 0 or
 * TALLY_ENOTFOUND. */
int http_server_disconnect(struct http_server *s, uint64_t id);

/* --- Supervision. Functions on a connection may be called only by a visitor,
 * and call on_gone synchronously. */

enum { HTTP_CONTEXT_MAX = 128 };

/* Set the object that serves req, or NULL, and copy size bytes of context to
 * the connection. They remain there until the next call with a nonzero size. */
void http_req_set_owner(
    struct http_req *req, void *owner, const void *context, size_t size);
/* Call fn for each open connection. context is initially zero, and owner is
 * NULL unless a response is incomplete. */
void http_server_visit(struct http_server *s,
    void (*fn)(struct http_conn *c, void *context, void *owner, void *arg),
    void *arg);
/* Send what the client accepts now, and report whether output remains, here or
 * in the kernel's TCP queue. */
bool http_conn_is_backlogged(struct http_conn *c);
/* Discard that output and reset the connection. */
void http_conn_cut(struct http_conn *c);
/* Respond with an error in place of the owner, and close the connection. */
void http_conn_refuse(struct http_conn *c, int err, const char *text);

/* --- Stateless parsing helpers */

const char *http_method_name(enum http_method method);
/* Percent-decode in and append it to out; TALLY_EINVAL for
 * an invalid escape. */
int http_unescape(struct tally_bytes in, struct tally_buf *out);
/* Likewise for a value in a query, where "+" is a space (WHATWG URL Standard,
 * application/x-www-form-urlencoded). */
int http_unescape_query(struct tally_bytes in, struct tally_buf *out);
/* Resolve a single byte range (RFC 9110, section 14.1.2) against size. Returns
 * TALLY_ENOTFOUND if the header is absent or unusable and TALLY_ERANGE if the
 * range is unsatisfiable. */
int http_range(struct tally_bytes header, uint64_t size, uint64_t *out_first,
    uint64_t *out_count);

#endif
