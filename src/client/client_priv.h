/* SPDX-License-Identifier: Apache-2.0
 *
 * What the files of libtally know of each other. client.c makes calls and
 * decides what is repeated; client_open.c holds the options and the idle
 * connections; client_source.c knows the nodes and which is the present one,
 * client_lookup.c where they are; client_conn.c speaks on one connection;
 * client_probe.c finds out whether a node that does not answer is alive;
 * client_parse.c reads answers (llhttp); client_tls.c is between it and the
 * socket for https:// (OpenSSL).
 */
#ifndef TALLY_CLIENT_PRIV_H
#define TALLY_CLIENT_PRIV_H

#include <llhttp.h>
#include <openssl/types.h>

#include <pthread.h>
#include <stdatomic.h>
#include <sys/socket.h>
#include <sys/uio.h>

#include "base/clock.h"
#include "client/tally.h"

enum {
	CLIENT_DEADLINE_MS = 10000,
	CLIENT_ASK_MS = 50,             /* between calls of interrupted() */
	CLIENT_IDLE_MAX = 64,           /* connections kept for later */
	CLIENT_KEY_MAX = 4096,          /* bytes of a key file */
	CLIENT_HEAD_MAX = 65536,        /* bytes of a request's head */
	CLIENT_ANSWER_HEAD_MAX = 65536, /* bytes of an answer's head */
	CLIENT_ANSWER_MAX = 256 << 20,  /* bytes of an answer's body */
	CLIENT_RECV = 65536,            /* bytes of one recv(2) */
	CLIENT_SOURCES_MAX = 16,
	CLIENT_PATIENCE_MS = 3000, /* for a TCP connection to stand */
	/* The same while there are others to go to; then, how long an answer
	 * may take before the node is asked for its health, how long that may
	 * take, and how rarely it is asked in a long call. */
	CLIENT_CONNECT_MS = 500,
	CLIENT_DOUBT_MS = 200,
	CLIENT_HEALTH_MS = 500,
	CLIENT_PULSE_MAX_MS = 5000,
};

#define CLIENT_PORT "8080" /* of http://HOST */

/* --- client_parse.c: one answer */

typedef int (*tally_part_fn)(struct tally_bytes part, void *arg);

struct tally_parse {
	llhttp_t http;
	struct tally_response *a; /* the caller's */
	tally_part_fn on_part;    /* NULL: the body goes into a->body */
	void *arg;
	char name[24]; /* header being read; longer ones are not ours */
	size_t name_len;
	char value[48];
	size_t value_len;
	size_t head_len; /* bytes taken before the head was complete */
	bool head_done;
	bool complete;
	bool keep;      /* the connection may be used again */
	bool delivered; /* on_part was called */
	int err;
};

/* Forget what is in a, but keep its memory, and wait for an answer. */
void tally_parse_begin(struct tally_parse *ps, struct tally_response *a,
    tally_part_fn on_part, void *arg);
/* 0 (look at complete), TALLY_EIO for what is no answer, TALLY_ETOOBIG,
 * TALLY_ENOMEM, or what on_part returned. */
int tally_parse_feed(
    struct tally_parse *ps, const void *p, size_t len) TALLY_MUST_CHECK;
/* The code of a complete answer: 0, or by its body, else by its status; writes
 * a->error. */
int tally_parse_code(struct tally_response *a);

/* --- client_conn.c: waiting, and one connection */

struct tally_wait {
	tally_nsec deadline_ns;
	tally_nsec piece_ns;       /* not 0: renew the deadline at each piece */
	struct tally_pulse *pulse; /* NULL: wait, whatever the node does */
	bool (*interrupted)(void *arg);
	void *arg;
};

struct tally_conn {
	struct tally_conn *next; /* while idle */
	struct tally_source *source;
	int fd;
	SSL *tls; /* NULL: as it is */
	unsigned spin_us;
	bool reused; /* it has carried an answer before */
	bool sent;   /* the daemon may have the whole request */
	uint8_t buf[CLIENT_RECV];
};

/* Sleep until fd is ready for events (fd -1: just sleep, at most at_most_ns).
 * Returns 0, TALLY_ETIMEDOUT at the deadline, TALLY_EINTR, or TALLY_ECONN from
 * the pulse. */
int tally_wait_fd(const struct tally_wait *w, int fd, short events,
    tally_nsec at_most_ns) TALLY_MUST_CHECK;

/* TALLY_ECONN: it cannot be reached now. A daemon that starts passes through
 * every kind of refusal (no file, nobody listening, not yet permitted), so all
 * are worth another try. */
int tally_conn_open(struct tally_source *s, const struct tally_wait *w,
    bool hurry, struct tally_conn **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void tally_conn_close(struct tally_conn *c);
/* Is an idle connection still of use, as far as one can see? */
bool tally_conn_rested(const struct tally_conn *c);
/* Send head and body, read one answer. 0 when ps is complete. Else the
 * connection is of no further use: TALLY_ECONN it broke (see c->sent),
 * TALLY_ETIMEDOUT, TALLY_EINTR, or what tally_parse_feed returned. */
int tally_conn_call(struct tally_conn *c, struct tally_bytes head,
    struct tally_bytes body, struct tally_wait *w,
    struct tally_parse *ps) TALLY_MUST_CHECK;

/* --- client_source.c: the nodes */

struct addrinfo;
struct tally_lookup;

struct tally_source {
	char *text; /* as it was given */
	char *path; /* of a Unix socket; NULL: host and port */
	char *host;
	char *port;
	bool is_tls;
	SSL_CTX *tls;               /* the client's; NULL: is_tls is false */
	_Atomic tally_nsec dead_ns; /* when it last failed to answer */
	/* client_lookup.c */
	struct tally_lookup *lookup; /* the newest one; NULL: none yet */
	struct sockaddr_storage last;
	socklen_t last_len;
};

/* list is not empty. The caller frees *out with tally_sources_free. */
int tally_sources_parse(const char *list, struct tally_source **out,
    unsigned *out_n, struct tally_errmsg *msg) TALLY_MUST_CHECK;
void tally_sources_free(struct tally_source *all, unsigned n);
/* Where calls go now. */
struct tally_source *tally_source_now(struct tally *t);
/* s is of no use: if it is the present one, the next one is from now on. */
void tally_source_leave(struct tally *t, const struct tally_source *s);
/* A connected socket that does not block. */
int tally_source_connect(struct tally_source *s, const struct tally_wait *w,
    int *out_fd, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Begin to connect, to where somebody answered before: the socket is writable
 * when it stands. */
int tally_source_begin(struct tally_source *s, int *out_fd) TALLY_MUST_CHECK;

/* --- client_lookup.c: names of hosts */

/* The addresses of s, which is no Unix socket; the caller gives *out back with
 * unref. TALLY_ECONN: there are none, or not in time; TALLY_EINTR. */
int tally_lookup(struct tally_source *s, const struct tally_wait *w,
    struct tally_lookup **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
const struct addrinfo *tally_lookup_all(const struct tally_lookup *l);
void tally_lookup_unref(struct tally_lookup *l);
/* Remember the one that answered; its length, or 0 if none did. */
void tally_lookup_keep(struct tally_source *s, const struct addrinfo *ai);
socklen_t tally_lookup_last(
    struct tally_source *s, struct sockaddr_storage *out);

/* --- client_probe.c: is a node that does not answer alive? */

struct tally_pulse {
	struct tally_source *source;
	int fd;              /* of the question under way, or -1 */
	short events;        /* that it waits for */
	bool is_alive;       /* it has said something since the call began */
	bool is_dead;        /* it was given up */
	tally_nsec heard_ns; /* when it did, or when the call began */
	tally_nsec due_ns;   /* of the next question, or of its answer */
	tally_nsec pause_ns;
	unsigned health_ms; /* for the answer */
};

void tally_pulse_begin(
    struct tally_pulse *p, struct tally_source *s, unsigned health_ms);
void tally_pulse_end(struct tally_pulse *p);
/* Something came on the call's own connection. */
void tally_pulse_heard(struct tally_pulse *p);
/* After each poll; ready: p->fd is. 0, or TALLY_ECONN: give up. */
int tally_pulse_beat(struct tally_pulse *p, bool ready) TALLY_MUST_CHECK;

/* --- client_tls.c */

/* For all sources that want it; ca: file, or NULL. */
int tally_tls_setup(
    struct tally *t, const char *ca, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* The handshake of a new connection, if its source wants one. */
int tally_tls_begin(struct tally_conn *c, const struct tally_wait *w,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void tally_tls_end(struct tally_conn *c);
/* As sendmsg of two parts, and recv into c->buf. */
ssize_t tally_tls_send(struct tally_conn *c, const struct iovec *iov);
ssize_t tally_tls_recv(struct tally_conn *c);
/* There is something to read: is it an answer, and not only TLS's own? */
bool tally_tls_answers(struct tally_conn *c);

/* --- client_open.c: the options, and the pool */

struct tally {
	struct tally_source *sources;
	unsigned n_sources;
	_Atomic unsigned now; /* the present source */
	char *tenant;
	char *key; /* NULL: none */
	SSL_CTX *tls;
	unsigned deadline_ms;
	unsigned connect_ms;
	unsigned health_ms; /* CLIENT_HEALTH_MS, but for tests */
	unsigned spin_us;
	bool linearizable;
	bool cache;
	_Atomic uint64_t seen; /* of all answers, and by other means */
	_Atomic uint64_t read; /* of reads: the nodes show that already */
	pthread_mutex_t lock;  /* of the two below */
	struct tally_conn *idle;
	unsigned idle_count;
};

void tally_raise(_Atomic uint64_t *at, uint64_t revision);
/* An idle connection to s, the last used first (its thread's caches are warm),
 * or NULL. */
struct tally_conn *tally_pool_take(
    struct tally *t, const struct tally_source *s);
void tally_pool_give(struct tally *t, struct tally_conn *c);
/* The node went away: what is idle is of no use. s NULL: all. */
void tally_pool_flush(struct tally *t, const struct tally_source *s);

#endif
