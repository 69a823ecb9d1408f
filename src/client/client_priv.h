/* SPDX-License-Identifier: Apache-2.0
 *
 * Internal interfaces of libtally, grouped by the file that implements them.
 */
#ifndef TALLY_CLIENT_PRIV_H
#define TALLY_CLIENT_PRIV_H

#include <llhttp.h>
#include <openssl/types.h>

#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/socket.h>
#include <sys/uio.h>

#include "base/backoff.h"
#include "base/clock.h"
#include "base/list.h"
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
	CLIENT_VALUE_MAX = 48,     /* size of a response header's value */
	CLIENT_ADDRESSES_MAX = 16, /* of one host name */
	CLIENT_RESOLVE_MS = 30000, /* for the first lookup of a name */
	/* With a single source: the timeout of connecting and
	 * of a handshake. */
	CLIENT_CONNECT_MAX_MS = 3000,
	CLIENT_HANDSHAKE_MS =
	    30000,              /* with several, which are probed meanwhile */
	CLIENT_SLACK_MS = 4000, /* see client_probe.c */
	/* With several sources: the connect timeout, the silence after which a
	 * health probe starts, the probe timeout, and the longest interval
	 * between probes. */
	CLIENT_CONNECT_MS = 500,
	CLIENT_PROBE_DELAY_MS = 200,
	CLIENT_HEALTH_MS = 500,
	CLIENT_PROBE_MAX_MS = 5000,
};

#define CLIENT_PORT "8080"                /* default for http://HOST */
#define CLIENT_SOCKET "/tally/tally.sock" /* within a runtime directory */

/* --- client_fork.c: the state of the process, and fork(2) */

/* Call this before the others. */
void tally_shared_init(void);
/* One mutex protects the mutable state of all clients. Its holder must not
 * block, except in tally_shared_wait, which tally_shared_notify ends. */
void tally_shared_lock(void);
void tally_shared_unlock(void);
void tally_shared_wait(tally_msec at_most_ms);
void tally_shared_notify(void);
/* Bracket calls of OpenSSL, during which fork(2) waits. These do not nest, and
 * the caller must not hold the mutex. */
void tally_fork_block(void);
void tally_fork_unblock(void);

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
	bool is_final;                         /* X-Tally-Final */
	bool is_descendant;                    /* X-Tally-Descendant */
	char server[CLIENT_VALUE_MAX];         /* Server, or "" */
	bool is_tallyd;                        /* a header has identified it */
	bool is_foreign;  /* the response does not come from tallyd */
	bool wants_range; /* the request has the header Range */
	/* Optional; called with head_arg once the headers are complete. */
	void (*on_head)(const struct tally_parse *ps, void *arg);
	void *head_arg;
	bool head_done; /* and it is tallyd's */
	bool complete;
	bool keep_alive; /* the connection may be reused */
	bool delivered;  /* on_part was called */
	int err;
};

/* Prepare to parse one response into a, reusing its body buffer. */
void tally_parse_begin(struct tally_parse *ps, struct tally_response *a,
    tally_part_fn on_part, void *arg);
/* Parse len bytes and set ps->complete at the end of the response. Return 0,
 * TALLY_ECONN with ps->is_foreign, TALLY_EIO for invalid HTTP from tallyd,
 * TALLY_ETOOBIG, TALLY_ENOMEM, or the result of on_part. */
int tally_parse_feed(
    struct tally_parse *ps, const void *p, size_t len) TALLY_MUST_CHECK;
/* Describe the foreign response that came from source. */
void tally_parse_describe_foreign(
    const struct tally_parse *ps, const char *source, struct tally_errmsg *msg);
/* Return 0 for a successful response. Otherwise set a->error and return the
 * code named in the body or implied by the status. */
int tally_parse_code(struct tally_response *a);

/* --- client_conn.c: connections and deadlines */

struct tally_address {
	struct sockaddr_storage storage;
	socklen_t len;
};

struct tally_wait {
	tally_nsec deadline_ns;
	/* Progress of a body moves the deadline this far ahead; may be NULL. */
	const unsigned *quiet_ms;
	_Atomic int *waiting_fd;         /* see struct tally_request */
	struct tally_probe *probe;       /* NULL disables health probes */
	struct tally_conn *conn;         /* whose server they address */
	const struct pollfd *preempting; /* interrupts if ready; may be NULL */
	bool checks_late; /* call interrupted() only before timing out */
	bool (*interrupted)(void *arg);
	void *arg;
};

struct tally_conn {
	struct tally_conn *next; /* pool list */
	struct list link;        /* among all connections of the process */
	struct tally_source *source;
	struct tally_address address;
	int fd;      /* -1 if it belongs to the parent process */
	SSL *tls;    /* NULL for plain HTTP */
	bool reused; /* taken from the pool */
	bool sent;   /* the server may have received the whole request */
	tally_nsec opened_ns;    /* when its handshake began */
	tally_nsec handshake_ns; /* the deadline of an unfinished one, or 0 */
	bool is_upload;    /* the request is large enough to be slow to send */
	uint32_t segments; /* the last sample of its progress, or 0 */
	tally_nsec sample_ns; /* when the next one is due */
	uint8_t buf[CLIENT_RECV];
};

/* Wait until fd is ready for events, or for at_most_ns if that is nonzero. fd
 * may be -1. Return 0, TALLY_ETIMEDOUT at the deadline, TALLY_EINTR, or
 * TALLY_ECONN if a health probe failed. */
int tally_wait_fd(const struct tally_wait *w, int fd, short events,
    tally_nsec at_most_ns) TALLY_MUST_CHECK;
/* Record progress; see w->quiet_ms. */
void tally_wait_restart(struct tally_wait *w);
/* Return a copy of w without probes, which ends within ms milliseconds. */
struct tally_wait tally_wait_within(const struct tally_wait *w, unsigned ms);

/* Connect to s. Every connect failure is the retryable TALLY_ECONN, because a
 * starting daemon causes ENOENT, ECONNREFUSED and EACCES in turn.
 * TALLY_ETIMEDOUT means that the lookup is still pending. */
int tally_conn_open(struct tally *t, struct tally_source *s,
    const struct tally_wait *w, struct tally_conn **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Continue any unfinished handshake, with the errors of tally_tls_begin. This
 * can be repeated after TALLY_ETIMEDOUT and TALLY_EINTR. */
int tally_conn_handshake(struct tally_conn *c, const struct tally_wait *w,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Open another connection to the address of c, without TLS. */
int tally_conn_open_beside(const struct tally_conn *c,
    const struct tally_wait *w, struct tally_conn **out) TALLY_MUST_CHECK;
/* Return a count that changes when TCP has received data, even out of order, or
 * has delivered more of an upload. It is 0 on a Unix socket. */
uint32_t tally_conn_segments(const struct tally_conn *c);
/* In a forked child, close the descriptors of all connections. */
void tally_conns_disown(void);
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

struct tally_tls;

struct tally_source {
	char *text; /* as given by the caller */
	char *path; /* Unix socket, or NULL to use host and port */
	char *host;
	char *port;
	char *authority; /* the value of the header Host */
	bool is_tls;
	struct tally_tls *tls; /* owned by the client; NULL unless is_tls */
	_Atomic tally_nsec dead_ns;  /* time of the last failed probe */
	_Atomic tally_nsec alive_ns; /* and of the last sign of life */
	/* The process in which a request has the turn to connect, or 0. */
	_Atomic pid_t opener;
	/* client_cluster.c; protected by tally_shared_lock() */
	char cluster[CLIENT_VALUE_MAX];  /* in the last response */
	char instance[CLIENT_VALUE_MAX]; /* the server process */
	uint64_t revision;               /* the highest that it reported */
	bool is_restarting; /* the last response named no instance */
	uint64_t changes;   /* of instance or is_restarting */
};

/* Parse a nonempty comma-separated list. The caller frees *out with
 * tally_sources_free. */
int tally_sources_parse(const char *list, struct tally_source **out,
    unsigned *out_n, struct tally_errmsg *msg) TALLY_MUST_CHECK;
void tally_sources_free(struct tally_source *all, unsigned n);
/* Report whether a list, which may be NULL or invalid, has the address of s. */
bool tally_sources_have(const char *list, const struct tally_source *s);
/* Put the URLs in a random order. Sockets retain their places. */
void tally_sources_shuffle(struct tally_source *all, unsigned n);
/* Return the source that new requests use. */
struct tally_source *tally_source_current(struct tally *t);
/* If s is still the current source, advance to the next one. */
void tally_source_fail_over(struct tally *t, const struct tally_source *s);
/* Connect to s, allowing timeout_ms for each of its addresses. Return a
 * nonblocking socket and its address, or fail like tally_conn_open. */
int tally_source_connect(const struct tally_source *s,
    const struct tally_wait *w, unsigned timeout_ms, int *out_fd,
    struct tally_address *out_address,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Likewise, for one address that is known. */
int tally_source_connect_to(const struct tally_source *s,
    const struct tally_address *address, const struct tally_wait *w,
    unsigned timeout_ms, int *out_fd,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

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
    const struct tally_parse *ps, const struct tally_epoch *epoch);

/* --- client_credential.c: credentials from the host's mount */

struct tally_credentials;

/* Prepare to use a mount of these sources in place of a key file that this user
 * may not read. The path is absolute. Does not block. Returns 0, or
 * TALLY_EACCES if root has mounted no TallyFS. Release *out with
 * tally_credentials_close. */
int tally_credentials_open(const char *sources, const char *key_file,
    struct tally_credentials **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
void tally_credentials_close(struct tally_credentials *c); /* may be NULL */
/* Get a credential that has not expired; the caller frees *out. Returns 0,
 * TALLY_EINTR, TALLY_EACCES if no mount gives this user one, or TALLY_ECONN if
 * none has responded by the deadline, or has reached a node by the time
 * retry_until_ns. */
int tally_credentials_get(struct tally_credentials *c,
    const struct tally_wait *w, tally_nsec retry_until_ns, char **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Stop returning a credential that a node has refused. */
void tally_credentials_discard(struct tally_credentials *c, const char *text);

/* --- client_lookup.c: host name resolution */

struct tally_addresses {
	unsigned count;
	struct tally_address all[CLIENT_ADDRESSES_MAX];
};

/* Look up all sources at once, so that a later failover needs no name server.
 * Wait until one has an address, or each has been looked up once. Return 0,
 * TALLY_ETIMEDOUT or TALLY_EINTR. */
int tally_lookup_first(
    const struct tally *t, const struct tally_wait *w) TALLY_MUST_CHECK;

/* Return the person who has become this process's user through sudo, or NULL.
 * The result belongs to the environment. */
const char *tally_lookup_sudo_user(void);
/* Wait briefly for a helper thread, with the shared mutex held before and
 * after. Return 0, TALLY_ETIMEDOUT or TALLY_EINTR. */
int tally_lookup_wait(const struct tally_wait *w) TALLY_MUST_CHECK;
/* Run fn(arg) in a detached thread with all signals blocked. */
bool tally_lookup_start_thread(void *(*fn)(void *), void *arg);

/* Get the addresses of a TCP source. Return 0, TALLY_ECONN if it has none,
 * TALLY_ETIMEDOUT if its first lookup is still pending, or TALLY_EINTR. */
int tally_lookup(const struct tally_source *s, const struct tally_wait *w,
    struct tally_addresses *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Make an address that has failed the last of later results. */
void tally_lookup_avoid(
    const struct tally_source *s, const struct tally_address *address);
/* For fork(2), with the mutex held: report whether a lookup has just begun, and
 * so may hold a lock of the C library; forget the parent's pending lookups. */
bool tally_lookups_are_busy(void);
void tally_lookups_disown(void);

/* --- client_probe.c: the health of the sources */

/* Record that tallyd has responded, that a connection has been opened, or that
 * an attempt on s has got no response. */
void tally_health_responded(struct tally *t, tally_nsec took_ns);
void tally_health_connected(struct tally *t, tally_nsec took_ns);
void tally_health_failed(struct tally *t, const struct tally_source *s);
/* Return true if s has shown no sign of life since began_ns, nor within the
 * time that a slow node is allowed. */
bool tally_health_is_silent(
    const struct tally *t, const struct tally_source *s, tally_nsec began_ns);

struct tally_probe {
	struct tally *t;
	struct tally_source *source;
	bool is_streaming;  /* on_part has received data */
	bool is_dead;       /* a probe failed */
	tally_nsec data_ns; /* when the attempt began or last received data */
	tally_nsec due_ns;  /* the next probe */
	struct tally_backoff backoff;
};

void tally_probe_begin(
    struct tally_probe *p, struct tally *t, struct tally_source *s);
/* Record that data arrived on the request's own connection. */
void tally_probe_reset(struct tally_probe *p);
/* Wait until the server of the new connection c responds to a probe. Return 0,
 * or fail like tally_wait_fd. */
int tally_probe_first(struct tally_probe *p, struct tally_conn *c,
    const struct tally_wait *w) TALLY_MUST_CHECK;
/* Run w->probe if it is due, but return as soon as awaited is ready. Return 0,
 * TALLY_EINTR, or TALLY_ECONN if the node is considered dead. */
int tally_probe_poll(
    const struct tally_wait *w, const struct pollfd *awaited) TALLY_MUST_CHECK;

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
	_Atomic unsigned current;       /* index of the current source */
	_Atomic tally_nsec switched_ns; /* when that last changed */
	char *tenant;
	struct tally_key *_Atomic key; /* the newest, or NULL */
	char *key_file;
	struct tally_credentials *credentials; /* in place of key; or NULL */
	char *fence;                           /* tally_opts.fence */
	struct tally_tls *tls;
	unsigned deadline_ms;
	unsigned connect_ms;
	unsigned resolve_ms; /* the limit for tally_lookup_first */
	unsigned health_ms;  /* CLIENT_HEALTH_MS except in tests */
	bool outlasts_distrust;
	bool is_mount;
	bool has_umask; /* see tally_fix_umask */
	unsigned umask;
	_Atomic uint64_t abandoned; /* a mount's X-Tally-Abandoned */
	bool linearizable;
	bool cache;
	int failure; /* see tally_open_failing; otherwise 0 */
	struct tally_errmsg failure_msg;
	_Atomic uint64_t seen; /* highest revision seen by any means */
	_Atomic uint64_t rollbacks;
	_Atomic bool is_resolved; /* tally_lookup_first has succeeded */
	/* client_probe.c */
	_Atomic unsigned
	    failed; /* bit set of sources, since the last response */
	_Atomic tally_msec outage_ms; /* when it became complete, or 0 */
	_Atomic unsigned slack_ms; /* added to timeouts other than deadlines */
	_Atomic unsigned congestion_ms;
	_Atomic tally_msec congested_ms; /* when that was measured */
	/* tally_shared_lock() protects the remaining fields. */
	char cluster[CLIENT_VALUE_MAX]; /* the pinned cluster id, or "" */
	char key_tenant[TALLY_TENANT_MAX + 1]; /* that keys need, or "" */
	struct tally_conn *idle;
	unsigned idle_count;
};

/* Return the socket of the user's own daemon, or that of the system's if only
 * the latter exists. The caller frees it. */
char *tally_default_source(void);
/* Read the key file again, and return the newest key. The previous one remains
 * if the file is missing or incomplete. */
const struct tally_key *tally_key_reload(struct tally *t);
void tally_raise(_Atomic uint64_t *at, uint64_t revision);
/* Return the most recently used idle connection to s, or NULL. */
struct tally_conn *tally_pool_take(
    struct tally *t, const struct tally_source *s);
/* Return true if one has completed its handshake. */
bool tally_pool_has_ready(struct tally *t, const struct tally_source *s);
void tally_pool_put(struct tally *t, struct tally_conn *c);
/* Close the idle connections to s, or all of them if s is NULL. */
void tally_pool_flush(struct tally *t, const struct tally_source *s);

/* --- client.c */

/* Like tally_do, for an operation that honors Idempotency-Key. A write gets a
 * random one, unless the only source is a socket. */
int tally_do_idempotent(struct tally *t, const struct tally_request *request,
    struct tally_response *response) TALLY_MUST_CHECK;

#endif
