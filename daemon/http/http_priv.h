/* SPDX-License-Identifier: Apache-2.0
 *
 * What the files of the HTTP layer share: server, connection and request.
 * Everything belongs to the loop's thread. No handler is ever called from
 * inside a function that a handler called: what an answer starts (writing,
 * the next pipelined request) is done by http_conn_settle, which runs at the
 * end of a read or write callback, or from the loop's check phase for the
 * connections on the server's dirty list.
 *
 * Glossary. kept: bytes read but not yet parsed. queue: bytes of answers not
 * yet written. whole: the request's last byte has been parsed. linger: our
 * side is shut, the peer's bytes are discarded until it closes, so that no
 * reset eats the answer.
 */
#ifndef TALLY_DAEMON_HTTP_HTTP_PRIV_H
#define TALLY_DAEMON_HTTP_HTTP_PRIV_H

#include "daemon/http/http.h"

#include <llhttp.h>

#include "base/list.h"
#include "daemon/util/tls.h"

enum {
	HTTP_READ_BUF = 65536,  /* one per server: reads are synchronous */
	HTTP_QUEUE_MAX = 65536, /* over it no further request is parsed */
	HTTP_LARGE = 1 << 18,   /* an answer that queued_max is for */
	HTTP_REST_CAP = 16384,  /* larger buffers are freed after use */
	HTTP_SKIP_MAX = 65536,  /* of a refused body, read to keep alive */
	HTTP_BODY_STEP = 4096,  /* of body in io_ms, else 408 */
	HTTP_REFUSE_MAX = 64,   /* connections over max_conns to answer 503 */
	HTTP_LINGER_MS = 2000,  /* most of a lingering close */
	HTTP_NOBODY = 65534,    /* uid and gid of who is not known */
	HTTP_KEEPALIVE_S = 60,  /* of TCP: a peer that is gone is noticed */
	HTTP_TICK_LEAST_MS =
	    10, /* deadlines are looked at this often at most */
};

enum http_conn_state {
	HTTP_CONN_IDLE,   /* nothing of a request is there */
	HTTP_CONN_HEAD,   /* part of a head is kept */
	HTTP_CONN_BODY,   /* on_head was asked, the body is coming */
	HTTP_CONN_WAIT,   /* the request is whole, its answer is due */
	HTTP_CONN_LAST,   /* the last answer is complete: only write */
	HTTP_CONN_LINGER, /* all is written, our side is shut */
	HTTP_CONN_CLOSED, /* uv_close was called */
};

enum http_answer { HTTP_ANSWER_NONE, HTTP_ANSWER_STREAM, HTTP_ANSWER_DONE };

struct http_span {
	uint16_t at; /* from http_req.head; a head is at most HTTP_HEAD_MAX */
	uint16_t len;
};

struct http_field {
	struct http_span name;
	struct http_span value;
};

struct http_req {
	struct http_conn *conn; /* NULL: answered or lost, calls do nothing */
	unsigned refs;
	uint64_t number;
	enum http_method method;
	enum http_answer answer;
	bool is_chunked;       /* the streamed answer */
	bool is_upgraded;      /* on_body gets what comes behind the request */
	bool wants_writable;   /* something was queued since on_writable */
	int64_t answer_left;   /* bytes of a streamed answer with a length */
	struct http_peer peer; /* survives the connection */
	char note[HTTP_NOTE_MAX + 1]; /* for the head of the answer */
	void (*on_gone)(struct http_req *req, void *arg);
	void *gone_arg;
	void (*on_writable)(struct http_req *req, void *arg);
	void *writable_arg;
	void (*on_body)(
	    struct http_req *req, struct tally_bytes part, void *arg);
	void *body_arg;

	const uint8_t *head; /* NULL outside of the handler */
	size_t head_len;
	struct tally_bytes body;
	size_t taken; /* of the body, whether it is gathered or not */
	struct tally_buf head_copy; /* used when a body comes in later reads */
	struct tally_buf body_copy;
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
	int fd; /* of h, for what libuv has no call for */
	struct http_server *server;
	struct list node;  /* server->conns */
	struct list dirty; /* server->dirty, or alone */
	uint64_t id;       /* for the log */
	struct http_peer peer;
	enum http_conn_state state;
	uint64_t due_ms;       /* of the reading side; 0 = none */
	uint64_t spared_ms;    /* a due_ms that was put off already */
	uint64_t write_due_ms; /* of the write under way; 0 = none */
	size_t write_left;     /* what it had left when that was set */

	llhttp_t parser;
	struct http_req *req; /* the current one, or a free one, or NULL */
	struct tally_buf kept;
	size_t kept_at;  /* bytes of kept already used */
	size_t scanned;  /* bytes of the partial head already checked */
	size_t body_max; /* what on_head allowed */
	size_t step;     /* body bytes since the deadline was set */
	uint64_t length; /* Content-Length of the request */

	struct tls *tls;          /* NULL: as it is */
	struct tally_buf out;     /* answers, gathered */
	struct tally_buf wire;    /* the same as TLS has it */
	struct tally_buf writing; /* under way in write */
	uv_write_t write;

	int fault; /* why a callback of the parser refused */
	const char *fault_text;

	/* of the request, from its head */
	bool is_head;
	bool is_old; /* HTTP/1.0 */
	bool is_chunked;
	bool expects; /* 100-continue */
	bool has_head;
	bool is_whole;
	/* of the connection */
	bool is_tcp;
	bool is_private; /* of the listener */
	bool close;      /* after this answer */
	bool is_stuck;   /* kept is a partial head: more input is needed */
	bool is_eof;     /* the peer sends nothing more */
	bool is_reading; /* uv_read_start is on */
	bool is_paused;  /* the handler cannot take more of the body now */
	bool in_settle;  /* what an answer starts will happen anyway */
};

struct http_server {
	struct http_opts opts;
	struct http_stats stats;
	llhttp_settings_t parser_settings;
	struct list listeners;
	struct list conns;
	struct list dirty;    /* connections to settle in the check phase */
	struct tls_keys *tls; /* NULL: none */
	uint64_t last_id;
	uint64_t last_number; /* of a request */

	uv_timer_t tick; /* at the nearest deadline */
	uint64_t tick_at_ms;
	uv_timer_t drain;
	uv_check_t check;
	uv_idle_t idle; /* active = the loop does not sleep */
	bool is_idle_on;
	uint64_t active_ns; /* time of the last request */
	unsigned n_handles; /* of the server, not yet closed */

	bool is_draining;
	bool is_soft_done; /* drain: the polite part */
	bool is_closing;   /* drain: own handles are being closed */
	unsigned hard_ms;
	void (*on_drained)(void *arg);
	void *drained_arg;

	char date[48]; /* header line */
	uint64_t date_until_ms;
	uint8_t read_buf[HTTP_READ_BUF];
	uint8_t open_buf[HTTP_READ_BUF]; /* what TLS made of it */
};

struct http_listener {
	union http_handle h;
	struct http_server *server;
	struct list node;
	bool is_private;
	char *path; /* of a Unix socket; NULL: TCP */
	ino_t ino;  /* of the socket file that we made */
	void (*on_closed)(struct http_server *s);
};

/* http.c */
/* Make the loop pass through the check phase without sleeping. */
void http_server_wake(struct http_server *s);
/* A request has come: time to spin from here. */
void http_server_active(struct http_server *s);
void http_server_tick_by(struct http_server *s, uint64_t due_ms);
void http_server_conn_gone(struct http_server *s);
const char *http_server_date(struct http_server *s);

/* listen.c */
/* Take over a connected Unix socket (closed on failure too). */
int http_server_adopt(struct http_server *s, int fd);
void http_listener_close(
    struct http_listener *l, void (*on_closed)(struct http_server *s));

/* conn.c */
struct http_conn *http_conn_new(struct http_server *s, bool is_tcp);
/* The handle is connected: find out who it is and read. */
void http_conn_start(struct http_conn *c);
/* Have c settled before the loop sleeps. */
void http_conn_dirty(struct http_conn *c);
void http_conn_settle(struct http_conn *c);
/* Refuse: an error answer if none has begun, and close. */
void http_conn_fail(struct http_conn *c, int err, const char *text);
/* At once; a request that is due is lost. */
void http_conn_close(struct http_conn *c);
void http_conn_on_deadline(struct http_conn *c);
void http_conn_on_drain(struct http_conn *c);

/* parse.c */
void http_parse_setup(llhttp_settings_t *settings);
/* Length of the head at p, 0 if it is not whole, -1 if it is malformed. What
 * llhttp lets pass is found here: lone CR or LF, NUL, folded lines. */
ssize_t http_parse_scan(const uint8_t *p, size_t len, size_t *scanned);
/* One whole head, or bytes of a body. Returns 0 or TALLY_E with out_text. */
int http_parse_head(
    struct http_conn *c, const uint8_t *p, size_t len, const char **out_text);
int http_parse_body(struct http_conn *c, const uint8_t *p, size_t len,
    size_t *out_used, const char **out_text);

/* request.c */
struct http_req *http_req_new(struct http_conn *c);
/* Ready for the next request. */
void http_req_reset(struct http_req *req);
int http_req_add_body(
    struct http_req *req, const uint8_t *p, size_t len, size_t max);
/* Copy what points into the input, which is about to be overwritten. */
int http_req_keep(struct http_req *req);
/* The handler has returned: what it was given is no longer valid. */
void http_req_forget(struct http_req *req);
/* Cut the current request off its connection; tell a handler that waits. */
void http_req_lose(struct http_conn *c);

/* response.c */
/* Bytes queued: gathered and under way. */
size_t http_out_queued(const struct http_conn *c);
void http_out_flush(struct http_conn *c);
/* An error answer that needs no request. */
void http_out_error(
    struct http_conn *c, int err, const char *text, const char *extra);
void http_out_continue(struct http_conn *c);
/* Last chunk of a chunked answer, or nothing if it is not one. */
void http_out_end_chunks(struct http_conn *c);

/* text.c */
const char *http_status_line(int status);

#endif
