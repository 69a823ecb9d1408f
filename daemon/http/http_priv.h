/* SPDX-License-Identifier: Apache-2.0
 *
 * Internal server, connection and request state. API thread only.
 *
 * Handlers are never reentered. The work that follows a response (flushing it,
 * parsing the next pipelined request) is deferred to http_conn_settle(), which
 * runs from I/O callbacks or the loop's check phase.
 *
 * Connections close by lingering (RFC 9112, section 9.6): after shutdown(2),
 * input is discarded until the client closes, so that a reset cannot destroy
 * the response.
 */
#ifndef TALLY_DAEMON_HTTP_HTTP_PRIV_H
#define TALLY_DAEMON_HTTP_HTTP_PRIV_H

#include "daemon/http/http.h"

#include <llhttp.h>
#include <sodium.h>

#include "base/list.h"
#include "daemon/util/share.h"
#include "daemon/util/tls.h"

enum {
	HTTP_READ_BUF = 65536,    /* one per server: reads are synchronous */
	HTTP_QUEUE_MAX = 65536,   /* unsent bytes at which parsing pauses */
	HTTP_LARGE = 1 << 18,     /* minimum size subject to queued_max */
	HTTP_RECYCLE_MAX = 16384, /* larger buffers are freed after use */
	HTTP_SKIP_MAX = 65536,    /* largest rejected body to skip */
	HTTP_BODY_STEP = 4096,    /* body bytes required per io_ms */
	HTTP_REFUSE_MAX = 64,     /* excess connections that get a 503 */
	HTTP_LINGER_MS = 2000,    /* lingering close timeout */
	HTTP_NOBODY = 65534,      /* uid and gid of TCP clients */
	HTTP_KEEPALIVE_S = 60,    /* TCP keepalive idle time */
	HTTP_TICK_MIN_MS = 10,    /* timer resolution */
};

enum http_conn_state {
	HTTP_CONN_IDLE,   /* between requests */
	HTTP_CONN_HEAD,   /* reading the head */
	HTTP_CONN_BODY,   /* reading the body */
	HTTP_CONN_WAIT,   /* waiting for the response */
	HTTP_CONN_LAST,   /* flushing the final response */
	HTTP_CONN_LINGER, /* write side shut down */
	HTTP_CONN_CLOSED, /* uv_close was called */
};

enum http_response_state {
	HTTP_RESPONSE_NONE,
	HTTP_RESPONSE_STREAM,
	HTTP_RESPONSE_DONE
};

/* Position in a chunked request body (RFC 9112, section 7.1). */
enum http_chunk_state {
	HTTP_CHUNK_SIZE,
	HTTP_CHUNK_EXTENSION,
	HTTP_CHUNK_DATA, /* chunk_left bytes, then CRLF */
	HTTP_CHUNK_TRAILER,
};

struct http_span {
	uint16_t at; /* offset from http_req.head */
	uint16_t len;
};

struct http_field {
	struct http_span name;
	struct http_span value;
};

struct http_req {
	struct http_conn *conn; /* NULL once detached */
	unsigned refs;
	uint64_t number;
	enum http_method method;
	enum http_response_state response;
	bool is_chunked;  /* the response is chunked */
	bool is_upgraded; /* on_body receives all further input */
	bool is_evictable;
	bool ends_on_eof;
	bool was_streamed;
	int status;            /* of the response; 0 until it begins */
	bool wants_writable;   /* something was queued since on_writable */
	int64_t response_left; /* remaining Content-Length */
	struct http_peer peer; /* survives the connection */
	char headers[HTTP_EXTRA_HEADERS_MAX + 1]; /* extra response headers */
	void (*on_gone)(struct http_req *req, void *arg);
	void *gone_arg;
	void (*on_writable)(struct http_req *req, void *arg);
	void *writable_arg;
	void (*on_body)(
	    struct http_req *req, struct tally_bytes part, void *arg);
	void *body_arg;
	void *owner; /* see http_req_set_owner */

	struct tally_buf head;
	struct tally_buf body; /* empty if on_body receives it */
	size_t taken;          /* body bytes received */
	struct share *share;   /* that pays for a large body, or NULL */
	size_t charged;        /* bytes counted in it */
	struct http_span path;
	struct http_span query;
	unsigned n_fields;
	struct http_field fields[HTTP_HEADERS_MAX];
};

/* A Unix socket or TCP. */
union http_handle {
	uv_handle_t handle;
	uv_stream_t stream;
	uv_pipe_t pipe;
	uv_tcp_t tcp;
};

struct http_conn {
	union http_handle h;
	int fd; /* h's descriptor, for direct system calls */
	struct http_server *server;
	struct list node;   /* server->conns */
	struct list dirty;  /* server->dirty, or unlinked */
	uint64_t id;        /* for the log */
	uint64_t opened_ms; /* loop time */
	struct http_label label;
	uint64_t context[HTTP_CONTEXT_MAX / sizeof(uint64_t)];
	struct share *share;   /* NULL without has_shares */
	size_t charged;        /* buffer bytes counted in it */
	bool is_guest;         /* as for share_admits */
	struct list anonymous; /* server->anonymous, or unlinked */
	uint64_t anonymous_ms; /* loop time at which it joined that list */
	struct list handshake; /* a queue of handshake.c, or unlinked */
	uint64_t remaining_ms; /* until due_ms, which is suspended there */
	struct http_peer peer;
	enum http_conn_state state;
	uint64_t due_ms;       /* read deadline; 0 = none */
	uint64_t extended_ms;  /* due_ms after its one extension */
	uint64_t write_due_ms; /* write deadline; 0 = none */
	size_t write_left;     /* unsent bytes when it was set */

	llhttp_t parser;
	struct http_req *req; /* current or reusable; may be NULL */
	struct tally_buf input;
	size_t input_at; /* bytes of input already consumed */
	size_t scanned;  /* bytes of the partial head already checked */
	size_t body_max; /* limit returned by on_head */
	size_t step;     /* body bytes since the deadline was set */
	uint64_t length; /* Content-Length of the request */

	struct tls *tls;          /* NULL for plain HTTP */
	struct tally_buf out;     /* buffered responses */
	struct tally_buf wire;    /* encrypted output */
	struct tally_buf writing; /* owned by the pending write */
	uv_write_t write;

	int fault; /* error from a parser callback */
	const char *fault_text;

	/* Current request. */
	bool is_head;
	bool is_http10; /* HTTP/1.0 */
	bool is_chunked;
	bool expects; /* 100-continue */
	enum http_chunk_state chunk_state;
	uint64_t chunk_left;
	uint8_t chunk_prev; /* previous framing byte */
	bool has_head;
	bool is_complete;
	/* Connection. */
	bool is_tcp;
	bool is_private; /* inherited from the listener */
	bool close;      /* close after this response */
	bool is_stuck;   /* input holds only a partial head */
	bool is_eof;     /* the client closed its write side */
	bool is_reading; /* uv_read_start is on */
	bool is_paused;  /* see http_req_pause() */
	bool in_settle;  /* settling is already under way */
};

enum { HTTP_HANDSHAKE_QUEUES = 64 };

/* The state of handshake.c. Each list has its oldest connection first. */
struct http_handshakes {
	struct list begun;
	struct list by_address[HTTP_HANDSHAKE_QUEUES]; /* new ones */
	unsigned last; /* the index of the queue that was served last */
	uint8_t hash_key[crypto_shorthash_KEYBYTES];
};

struct http_server {
	struct http_opts opts;
	struct http_stats stats;
	llhttp_settings_t parser_settings;
	struct list listeners;
	struct list conns;
	struct list dirty; /* connections to settle in the check phase */
	struct http_handshakes handshakes;
	/* TCP connections that have not authenticated, oldest first. The index
	 * is is_private. */
	struct list anonymous[2];
	unsigned n_anonymous[2];
	unsigned n_closing;   /* of stats.conns; their descriptors are closed */
	bool has_private;     /* there is a private listener */
	struct tls_keys *tls; /* NULL: none */
	bool (*filter)(struct http_req *req, void *arg); /* may be NULL */
	void *filter_arg;
	char headers[HTTP_EXTRA_HEADERS_MAX + 1]; /* for every response */
	uint64_t last_id;
	uint64_t last_number; /* last request id */

	uv_timer_t tick; /* at the nearest deadline */
	uint64_t tick_at_ms;
	uv_timer_t drain;
	uv_check_t check;
	uv_idle_t idle; /* active = the loop does not sleep */
	bool is_idle_on;
	uint64_t active_ns; /* time of the last request */
	unsigned n_handles; /* open libuv handles */

	bool is_draining;
	bool is_soft_done; /* graceful phase has run */
	bool is_closing;   /* drain: own handles are being closed */
	unsigned hard_ms;
	void (*on_drained)(void *arg);
	void *drained_arg;

	char date[48]; /* header line */
	uint64_t date_until_ms;
	uint8_t read_buf[HTTP_READ_BUF];
	uint8_t plain_buf[HTTP_READ_BUF]; /* decrypted input */
};

struct http_listener {
	union http_handle h;
	struct http_server *server;
	struct list node;
	bool is_private;
	char *path; /* Unix socket path; NULL for TCP */
	ino_t ino;  /* identifies our socket file */
	void (*on_closed)(struct http_server *s);
};

/* http.c */
/* Make the loop pass through the check phase without sleeping. */
void http_server_wake(struct http_server *s);
/* Restart the busy-polling period after a request. */
void http_server_active(struct http_server *s);
void http_server_tick_by(struct http_server *s, uint64_t due_ms);
void http_server_conn_closed(struct http_server *s);
const char *http_server_date(struct http_server *s);

/* listen.c */
/* Take over a connected Unix socket (closed on failure too). */
int http_server_adopt(struct http_server *s, int fd);
void http_listener_close(
    struct http_listener *l, void (*on_closed)(struct http_server *s));

/* conn.c */
struct http_conn *http_conn_new(struct http_server *s, bool is_tcp);
/* Identify the client of an accepted connection and start reading. */
void http_conn_start(struct http_conn *c);
/* Schedule http_conn_settle() before the loop sleeps. */
void http_conn_dirty(struct http_conn *c);
void http_conn_settle(struct http_conn *c);
/* Send an error, unless a response has started, and close the connection. */
void http_conn_fail(struct http_conn *c, int err, const char *text);
/* Close immediately, abandoning any pending request. */
void http_conn_close(struct http_conn *c);
void http_conn_on_deadline(struct http_conn *c);
void http_conn_on_drain(struct http_conn *c);
/* Process the input that was fed to c->tls. */
void http_conn_decrypt(struct http_conn *c);
/* Return the socket's pending poll(2) events without waiting. */
int http_conn_poll(const struct http_conn *c, short events);

/* handshake.c */
void http_handshakes_init(struct http_server *s);
/* Defer the input that was fed to c->tls. */
void http_handshake_queue(struct http_conn *c);
bool http_handshakes_are_queued(const struct http_server *s);
/* Advance some of the queued handshakes. Call once per loop iteration. */
void http_handshakes_run(struct http_server *s);

/* limits.c */
/* Admit a new connection, or refuse it if there are too many. */
void http_limits_admit(struct http_conn *c);
/* Close the anonymous connections that exceed their share. */
void http_limits_trim(struct http_server *s);
/* If c is anonymous, make it the last to be closed. */
void http_limits_refresh(struct http_conn *c);
/* Report whether c's share has space for a response of len bytes. */
bool http_limits_fit(struct http_conn *c, size_t len);
/* Charge c's buffers to its share, and end c if they have outgrown it. */
void http_limits_enforce(struct http_conn *c);
/* Return everything that c holds. */
void http_limits_release(struct http_conn *c);
/* Charge req's body to the share of its connection, which it may outlast.
 * Returns TALLY_EBUSY if it has outgrown that share. */
int http_limits_charge_body(struct http_req *req);
void http_limits_release_body(struct http_req *req);

/* parse.c */
void http_parse_setup(llhttp_settings_t *settings);
/* Return the length of the head at p, 0 if incomplete, or -1 if malformed.
 * Rejects what llhttp 8.1 tolerates: bare CR or LF, NUL and folded lines. */
ssize_t http_parse_scan(const uint8_t *p, size_t len, size_t *scanned);
/* Parse a complete head, or a prefix of the given body bytes. On error,
 * *out_text is a static description. */
int http_parse_head(
    struct http_conn *c, const uint8_t *p, size_t len, const char **out_text);
int http_parse_body(struct http_conn *c, const uint8_t *p, size_t len,
    size_t *out_used, const char **out_text);

/* request.c */
/* Empty b, freeing its memory if it has grown large. */
void http_buf_recycle(struct tally_buf *b);
struct http_req *http_req_new(struct http_conn *c);
/* Prepare req for reuse. */
void http_req_reset(struct http_req *req);
int http_req_add_body(
    struct http_req *req, const uint8_t *p, size_t len, size_t max);
/* Detach the current request, calling on_gone if its response is incomplete. */
void http_req_detach(struct http_conn *c);

/* response.c */
/* Return the number of unsent bytes. */
size_t http_out_queued(const struct http_conn *c);
void http_out_flush(struct http_conn *c);
/* Queue an error response; works without a parsed request. */
void http_out_error(
    struct http_conn *c, int err, const char *text, const char *extra);
void http_out_continue(struct http_conn *c);
/* Queue the last chunk if the response is chunked. */
void http_out_end_chunks(struct http_conn *c);

/* text.c */
const char *http_status_line(int status);

#endif
