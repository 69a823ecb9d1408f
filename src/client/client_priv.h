/* SPDX-License-Identifier: Apache-2.0
 *
 * Internal interfaces of libtally, grouped by the file that implements them.
 */
#ifndef TALLY_CLIENT_PRIV_H
#define TALLY_CLIENT_PRIV_H

#include <llhttp.h>
#include <openssl/types.h>

#include <pthread.h>
#include <stdatomic.h>
#include <sys/socket.h>
#include <sys/uio.h>

#include "base/backoff.h"
#include "base/clock.h"
#include "client/client.h"
#include "wire/path.h"

enum {
	CLIENT_DEADLINE_MS = 10000,
	CLIENT_POLL_MS = 50,              /* interval for interrupted() */
	CLIENT_IDLE_MAX = 64,             /* pooled connections */
	CLIENT_KEY_MAX = 4096,            /* key file size in bytes */
	CLIENT_HEAD_MAX = 65536,          /* request headers */
	CLIENT_RESPONSE_HEAD_MAX = 65536, /* response headers */
	CLIENT_RESPONSE_MAX = 256 << 20,  /* response body */
	CLIENT_RECV = 65536,              /* receive buffer */
	CLIENT_SOURCES_MAX = 16,
	CLIENT_VALUE_MAX = 48,        /* size of a response header's value */
	CLIENT_CONNECT_MAX_MS = 3000, /* connect timeout with a single source */
	/* With several sources: the connect timeout, the silence after which a
	 * health probe starts, the probe timeout, and the longest interval
	 * between probes. */
	CLIENT_CONNECT_MS = 500,
	CLIENT_PROBE_DELAY_MS = 200,
	CLIENT_HEALTH_MS = 500,
	CLIENT_PROBE_MAX_MS = 5000,
};

#define CLIENT_PORT "8080" /* default for http://HOST */

/* --- client_parse.c: response parser */

typedef int (*tally_part_fn)(struct tally_bytes part, void *arg);

struct tally_parse {
	llhttp_t http;
	struct tally_response *a; /* owned by the caller */
	tally_part_fn on_part;    /* NULL: the body goes into a->body */
	void *arg;
	char name[24]; /* current header; longer names are ignored */
	size_t name_len;
	char value[sizeof(((struct tally_response *)0)->gaps)];
	size_t value_len;
	size_t head_len; /* bytes fed before the headers were complete */
	char cluster[CLIENT_VALUE_MAX];        /* X-Tally-Cluster, or "" */
	char instance[CLIENT_VALUE_MAX];       /* X-Tally-Instance, or "" */
	char key_tenant[TALLY_TENANT_MAX + 1]; /* X-Tally-Key-Tenant, or "" */
	bool is_rollback;                      /* X-Tally-Rollback */
	/* Optional; called with head_arg once the headers are complete. */
	void (*on_head)(const struct tally_parse *ps, void *arg);
	void *head_arg;
	bool head_done;
	bool complete;
	bool keep_alive; /* the connection may be reused */
	bool delivered;  /* on_part was called */
	int err;
};

/* Prepare to parse one response into a, reusing its body buffer. */
void tally_parse_begin(struct tally_parse *ps, struct tally_response *a,
    tally_part_fn on_part, void *arg);
/* Parse len bytes and set ps->complete at the end of the response. Return 0,
 * TALLY_EIO for invalid HTTP, TALLY_ETOOBIG, TALLY_ENOMEM, or the result of
 * on_part. */
int tally_parse_feed(
    struct tally_parse *ps, const void *p, size_t len) TALLY_MUST_CHECK;
/* Return 0 for a successful response. Otherwise set a->error and return the
 * code named in the body or implied by the status. */
int tally_parse_code(struct tally_response *a);

/* --- client_conn.c: connections and deadlines */

struct tally_wait {
	tally_nsec deadline_ns;
	const unsigned *quiet_ms;  /* the idle timeout of a stream, or NULL */
	struct tally_probe *probe; /* NULL disables health probes */
	bool (*interrupted)(void *arg);
	void *arg;
};

struct tally_conn {
	struct tally_conn *next; /* pool list */
	struct tally_source *source;
	int fd;
	SSL *tls;    /* NULL for plain HTTP */
	bool reused; /* taken from the pool */
	bool sent;   /* the server may have received the whole request */
	uint8_t buf[CLIENT_RECV];
};

/* Wait until fd is ready for events, or for at_most_ns if that is nonzero. fd
 * may be -1. Return 0, TALLY_ETIMEDOUT at the deadline, TALLY_EINTR, or
 * TALLY_ECONN if a health probe failed. */
int tally_wait_fd(const struct tally_wait *w, int fd, short events,
    tally_nsec at_most_ns) TALLY_MUST_CHECK;

/* Connect to s; hurry selects the short connect timeout. Every connect failure
 * is the retryable TALLY_ECONN, because a starting daemon causes ENOENT,
 * ECONNREFUSED and EACCES in turn. */
int tally_conn_open(struct tally_source *s, const struct tally_wait *w,
    bool hurry, struct tally_conn **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void tally_conn_close(struct tally_conn *c);
/* Return false if an idle connection is known to be closed. */
bool tally_conn_is_usable(const struct tally_conn *c);
/* Send head and body and read one response into ps. On error the connection
 * must be closed: TALLY_ECONN (see c->sent), TALLY_ETIMEDOUT, TALLY_EINTR, or
 * an error of tally_parse_feed. */
int tally_conn_call(struct tally_conn *c, struct tally_bytes head,
    struct tally_bytes body, struct tally_wait *w,
    struct tally_parse *ps) TALLY_MUST_CHECK;

/* --- client_source.c: server addresses and failover */

struct addrinfo;
struct tally_lookup;
struct tally_tls;

struct tally_source {
	char *text; /* as given by the caller */
	char *path; /* Unix socket, or NULL to use host and port */
	char *host;
	char *port;
	bool is_tls;
	struct tally_tls *tls; /* owned by the client; NULL unless is_tls */
	_Atomic tally_nsec dead_ns; /* time of the last failed probe */
	_Atomic unsigned open_ms;   /* how long the last connection took */
	/* client_cluster.c; protected by tally.lock */
	char cluster[CLIENT_VALUE_MAX];  /* in the last response */
	char instance[CLIENT_VALUE_MAX]; /* the server process */
	uint64_t revision;               /* the highest that it reported */
	bool is_restarting; /* the last response named no instance */
	uint64_t changes;   /* of instance or is_restarting */
	/* client_lookup.c */
	struct tally_lookup *lookup; /* latest lookup, or NULL */
	struct sockaddr_storage last;
	socklen_t last_len;
};

/* Parse a nonempty comma-separated list. The caller frees *out with
 * tally_sources_free. */
int tally_sources_parse(const char *list, struct tally_source **out,
    unsigned *out_n, struct tally_errmsg *msg) TALLY_MUST_CHECK;
void tally_sources_free(struct tally_source *all, unsigned n);
/* Return the source that new requests use. */
struct tally_source *tally_source_current(struct tally *t);
/* If s is still the current source, advance to the next one. */
void tally_source_fail_over(struct tally *t, const struct tally_source *s);
/* Connect to s and return a nonblocking socket. */
int tally_source_connect(struct tally_source *s, const struct tally_wait *w,
    int *out_fd, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Start connecting to the last working address of s. The socket becomes
 * writable once connected. */
int tally_source_begin(struct tally_source *s, int *out_fd) TALLY_MUST_CHECK;

/* --- client_cluster.c: cluster identity and rollbacks */

/* What the client knew when it sent a request. */
struct tally_epoch {
	uint64_t rollbacks; /* when the request began */
	uint64_t changes;   /* of the source, when the attempt began */
};

/* Append the header lines for a request to s, and set epoch->changes. */
void tally_cluster_put_headers(struct tally *t, const struct tally_source *s,
    struct tally_buf *head, struct tally_epoch *epoch);
/* Record the identity and revision in a response from s, unless a rollback has
 * been detected since the request began. */
void tally_cluster_observe(struct tally *t, struct tally_source *s,
    const struct tally_parse *ps, bool is_read,
    const struct tally_epoch *epoch);

/* --- client_lookup.c: host name resolution */

/* Resolve a TCP source. The caller releases *out with tally_lookup_unref.
 * Return 0, TALLY_ECONN on failure or timeout, or TALLY_EINTR. */
int tally_lookup(struct tally_source *s, const struct tally_wait *w,
    struct tally_lookup **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
const struct addrinfo *tally_lookup_all(const struct tally_lookup *l);
void tally_lookup_unref(struct tally_lookup *l);
/* Save and fetch the last working address. Its length is 0 if there is none. */
void tally_lookup_save(struct tally_source *s, const struct addrinfo *ai);
socklen_t tally_lookup_last(
    struct tally_source *s, struct sockaddr_storage *out);

/* --- client_probe.c: health probes during slow requests */

struct tally_probe {
	struct tally_source *source;
	int fd;              /* socket of the pending probe, or -1 */
	short events;        /* poll events for fd */
	bool is_alive;       /* the node sent data during this request */
	bool is_dead;        /* a probe failed */
	tally_nsec alive_ns; /* last data received, or start of the request */
	tally_nsec data_ns;  /* when the request last received data */
	tally_nsec due_ns;   /* next probe, or timeout of the pending one */
	struct tally_backoff backoff;
	unsigned health_ms; /* probe timeout */
};

void tally_probe_begin(
    struct tally_probe *p, struct tally_source *s, unsigned health_ms);
void tally_probe_end(struct tally_probe *p);
/* Record that data arrived on the request's own connection. */
void tally_probe_reset(struct tally_probe *p);
/* Advance the probe after each poll(2); ready is true if p->fd has events.
 * Return TALLY_ECONN if the node is considered dead. */
int tally_probe_poll(struct tally_probe *p, bool ready) TALLY_MUST_CHECK;

/* --- client_tls.c */

/* Create the TLS context if any source uses https. ca is a PEM file, or NULL
 * for the system trust store. */
int tally_tls_setup(
    struct tally *t, const char *ca, struct tally_errmsg *msg) TALLY_MUST_CHECK;
void tally_tls_free(struct tally_tls *tls);
/* Perform the TLS handshake if the connection's source uses https, with the CA
 * certificates that the file has now. Fails with TALLY_EAUTH if the server is
 * not trusted, TALLY_EINVAL if it does not speak TLS, or like tally_wait_fd. */
int tally_tls_begin(struct tally_conn *c, const struct tally_wait *w,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void tally_tls_end(struct tally_conn *c);
/* Equivalents of sendmsg(2) with two buffers and of recv(2) into c->buf. */
ssize_t tally_tls_send(struct tally_conn *c, const struct iovec *iov);
ssize_t tally_tls_recv(struct tally_conn *c);
/* For a readable socket, return false if only TLS control records arrived. */
bool tally_tls_has_data(struct tally_conn *c);

/* --- client_open.c: options and connection pool */

/* An API key. Requests may still use one that was replaced. */
struct tally_key {
	struct tally_key *older;
	char *text;
};

struct tally {
	struct tally_source *sources;
	unsigned n_sources;
	_Atomic unsigned current; /* index of the current source */
	char *tenant;
	struct tally_key *_Atomic key; /* the newest, or NULL */
	char *key_file;
	char *fence; /* tally_opts.fence */
	struct tally_tls *tls;
	unsigned deadline_ms;
	unsigned connect_ms;
	unsigned health_ms; /* CLIENT_HEALTH_MS except in tests */
	bool linearizable;
	bool cache;
	_Atomic uint64_t seen; /* highest revision seen by any means */
	_Atomic uint64_t read; /* highest revision returned by a read */
	_Atomic uint64_t rollbacks;
	pthread_mutex_t lock;           /* protects the remaining fields */
	char cluster[CLIENT_VALUE_MAX]; /* the pinned cluster id, or "" */
	char key_tenant[TALLY_TENANT_MAX + 1]; /* of the first key, or "" */
	struct tally_conn *idle;
	unsigned idle_count;
};

/* Read the key file again, and return the newest key. The previous one remains
 * if the file is missing or incomplete. */
const struct tally_key *tally_key_reload(struct tally *t);
void tally_raise(_Atomic uint64_t *at, uint64_t revision);
/* Return the most recently used idle connection to s, or NULL. */
struct tally_conn *tally_pool_take(
    struct tally *t, const struct tally_source *s);
void tally_pool_put(struct tally *t, struct tally_conn *c);
/* Close the idle connections to s, or all of them if s is NULL. */
void tally_pool_flush(struct tally *t, const struct tally_source *s);

#endif
