/* SPDX-License-Identifier: Apache-2.0
 *
 * A validated and authorized request, as handlers see it. API thread only.
 *
 * A handler returns an error code, which the core sends with r->msg as its
 * text, or 0 once it has responded or arranged to respond later. To do the
 * latter it takes a reference. The head, the body and the decoded arguments
 * live as long as the request, however it waits, and its jobs may read them.
 */
#ifndef TALLY_DAEMON_API_REQUEST_H
#define TALLY_DAEMON_API_REQUEST_H

#include "base/json_writer.h"
#include "daemon/api/args.h"
#include "daemon/http/http.h"
#include "daemon/metrics/trace.h"
#include "daemon/service/host.h"
#include "daemon/service/key_store.h"
#include "daemon/util/net.h"
#include "daemon/util/share.h"
#include "wire/api/history_author.h"

struct past_point;
struct past_read;
struct usage_key;

enum { REQUEST_ID_MAX = 64 };

/* The request headers; see headers.c. Absent strings have a NULL pointer. */
struct request_headers {
	struct tally_bytes authorization;
	struct tally_bytes holder; /* the uid that presents the API key */
	struct tally_bytes caller;
	struct tally_bytes reader; /* a uid, only for the audit trail */
	struct tally_bytes tenant;
	struct tally_bytes idempotency_key;
	struct history_claim user; /* X-Tally-User */
	struct tally_bytes sudo_user;
	struct tally_bytes range;
	struct tally_bytes if_range;
	struct cmd_fence fence;
	uint64_t if_match;   /* revision, if has_if_match */
	uint64_t if_changed; /* If-None-Match: "REVISION", if has_if_changed */
	uint64_t umask;      /* if has_umask */
	bool has_umask;
	bool has_if_match;
	bool has_if_changed;
	bool if_absent;     /* If-None-Match: * */
	bool modes_checked; /* X-Tally-Modes: checked */
	bool accepts_raw;   /* Accept: application/octet-stream */
	bool sends_raw;     /* Content-Type likewise */
};

/* The identity and rights of the client; see auth.c. */
struct client {
	uint8_t address[NET_LEN]; /* zero on the Unix socket */
	struct tally_bytes tenant;
	enum conf_role role;
	bool may_back_up; /* member of backup.group */
	bool is_on_metrics_port;

	bool has_key;
	/* The API key belongs to a tenant other than the operator's, or has a
	 * prefix. It has no access to the cluster as a whole. */
	bool is_confined;
	/* The API key has "backups", and so has the user that it acts for. */
	bool key_backs_up;
	uint32_t key_uid, key_gid;   /* the API key's owner; uid 0 = none */
	bool key_may_be_revoked;     /* KEY_LEASE_MS has run out on this node */
	struct key_id key;           /* the key or alias that was presented */
	struct key_id root_key;      /* the same, unless that is an alias */
	struct tally_bytes key_name; /* of the root key; may be empty */
	/* When that was created; 0 in the default tenant. */
	uint64_t key_revision;
	uint64_t data_rate; /* limits of its tenant per second; 0 = none */
	uint64_t event_rate;
	/* It has presented a user's credential in place of the API key. The
	 * headers "caller" and "user" then come from that; see credential.h. */
	bool has_credential;
	int64_t credential_expires_ms; /* on the cluster's clock */

	/* The verified local user: the socket's peer, or the user that root or
	 * the daemon's user acts for. A client on TCP has none. */
	bool has_user;
	uint32_t user;

	/* Credentials for permission checks, and the API key's prefix. */
	struct cmd_caller caller;
	bool names_caller; /* X-Tally-Caller names another user ... */
	bool is_trusted;   /* ... and the connection may act as any user */
	bool names_owners; /* it may give entries to any user */
	uint32_t uid, gid; /* the owner of new entries */
};

/* What a request's authorization depends on; see revocation.c. It points to
 * nothing that the request owns. */
struct access {
	const struct op *op; /* NULL until the request is admitted */
	uint64_t index;      /* of the newest state in which it was valid */
	uint64_t revision;   /* when the request arrived */
	struct key_id key;   /* the key or alias that was presented */
	uint64_t alias_revision;
	int64_t expires_at_ms; /* of the key; 0 = never */
	/* Identifies the tenant, if has_seen_tenant;
	 * see fsm/tenant/tenant.h. */
	uint64_t tenant_created;
	bool has_seen_tenant;
	bool has_key;
	bool is_local_read;
	bool is_repeatable; /* the method is GET or HEAD */
	uint8_t tenant_len;
	uint8_t tenant[TALLY_TENANT_MAX];
};

/* The state that a read sees. Set by the read barrier before the handler of an
 * operation with a barrier runs. txn is valid until that handler returns. */
struct view {
	enum op_barrier barrier; /* that was passed */
	struct store_txn *txn;
	struct past_point *point;    /* or NULL; lives as long as the request */
	struct past_read *past_read; /* private to past_read.c */
	struct query_scope scope;
	struct tally_bytes path; /* the target, with `at` resolved */
};

/* See request_trace.h. */
struct request_trace {
	bool has_id; /* parent is valid */
	bool is_exported;
	struct trace_context parent;
	uint8_t span_id[TRACE_SPAN_ID_LEN];
	struct tally_bytes state;
	tally_nsec epoch_ns; /* the Unix time at monotonic time 0 */
};

struct request {
	struct host *host;
	struct http_req *http;
	const struct op *op;
	int (*handler)(struct request *r);
	int64_t start_ns;            /* monotonic */
	char id[REQUEST_ID_MAX + 1]; /* X-Request-Id; may be empty */
	struct request_headers headers;
	struct client client;
	struct access access;
	bool has_proposed;
	uint64_t chunk_epoch; /* for its command; 0 = it needs no chunks */
	struct args args;
	struct tally_bytes named_tenant; /* by the arguments; may be empty */
	enum tally_space space;
	struct view view;
	struct share *share; /* of the client, once it is admitted */
	uint32_t held[SHARE_POOLS];

	/* The response; see reply.h. */
	uint64_t revision; /* for X-Tally-Revision */
	bool has_revision; /* otherwise the newest readable one is reported */
	struct tally_buf response_headers;
	struct tally_buf out;
	struct json_writer json; /* appends to out */
	struct tally_errmsg msg;

	/* For the handler. */
	struct arena arena;
	void *context;
	void (*on_free)(struct request *r);
	/* Fails like a handler for a command refused with TALLY_ECOMPARE. */
	int (*on_mismatch)(struct request *r, const struct cmd_result *result);
	/* Optional. Ends a stream whose authorization has ended with a last
	 * message. Otherwise the connection is reset. */
	void (*on_revoked)(void *arg, const char *reason);
	void *revoked_arg;
	struct { /* an OP_STREAMED body */
		size_t max;
		void (*on_part)(struct request *r, struct tally_bytes part);
		void (*on_end)(struct request *r);
	} body;

	/* For the logs; see request_log.h. */
	struct request_trace trace;
	bool is_quiet;        /* omit it from the access log */
	bool is_admin_action; /* the audit trail has recorded it as one */

	bool is_counted;         /* see request_count */
	struct usage_key *usage; /* of the API key; may be NULL */
	unsigned refs;
};

struct request *request_new(
    struct host *host, struct http_req *http, const struct op *op);
struct request *request_ref(struct request *r);
void request_unref(struct request *r);
/* Send an error response if err is nonzero, and drop a reference. */
void request_finish(struct request *r, int err);
/* Count r for its operation, API key and connection, unless that was done. */
void request_count(struct request *r);
/* Record the time since start_ns in the operation's latency histogram. */
void request_observe(const struct request *r, int64_t start_ns);

/* Take n units of a pool with the given capacity for the client's share, until
 * request_release or the end of the request. Fails with TALLY_EBUSY. */
int request_hold(struct request *r, enum share_pool pool, uint32_t n,
    uint64_t capacity) TALLY_MUST_CHECK;
void request_release(struct request *r, enum share_pool pool);

/* Set the text of an error response and return err. */
#define request_fail(r, err, ...) tally_fail(&(r)->msg, err, __VA_ARGS__)
/* Fail with TALLY_EINVAL: the argument is meaningless in this request. */
int request_reject(struct request *r, const char *name, const char *requires);
/* Fail with TALLY_ENOTENANT and a message about that tenant. */
int request_fail_tenant(struct request *r, struct tally_bytes name);
/* Likewise, unless the tenant is active in t. */
int request_check_tenant(struct request *r, struct store_txn *t,
    struct tally_bytes name) TALLY_MUST_CHECK;
/* Fail with TALLY_EPERM unless path starts with the API key's prefix. */
int request_check_prefix(
    struct request *r, struct tally_bytes path) TALLY_MUST_CHECK;
/* Like request_check_prefix, but honor OP_ANCESTORS. */
int request_check_target(
    struct request *r, struct tally_bytes path) TALLY_MUST_CHECK;
/* Like host_check_following, but the error is always TALLY_EAGAIN for a
 * client that has other addresses. */
int request_check_following(struct request *r) TALLY_MUST_CHECK;
/* Report whether a disk of this node is full, and the client should try another
 * node. reply_error then turns TALLY_EFULL into TALLY_EAGAIN. */
bool request_should_leave_full_node(struct request *r);
/* Set r->view.txn and r->view.scope from the shared snapshot. Fails like
 * revocation_check if the client's key or tenant is not valid in that state. */
int request_open_view(struct request *r, uint64_t min_index) TALLY_MUST_CHECK;
/* Likewise from t, which the caller keeps open while the view is used. */
int request_set_view(struct request *r, struct store_txn *t) TALLY_MUST_CHECK;
/* Check the caller's QUERY_* permissions on path in r->view. A missing entry
 * passes. Returns 0, TALLY_EACCES or a store error. */
int request_access(const struct request *r, struct tally_bytes path,
    unsigned want) TALLY_MUST_CHECK;
/* Check that the caller may list the directory in which a prefix ends or, if
 * the prefix goes on to spell out part of a name, search it. */
int request_access_prefix(
    struct request *r, struct tally_bytes prefix) TALLY_MUST_CHECK;
/* Get the attributes of r->view.path, honoring the `ino` argument. */
int request_stat(struct request *r, struct tally_attr *out) TALLY_MUST_CHECK;

/* Set the revision that the response reflects. */
static inline void request_set_revision(struct request *r, uint64_t revision)
{
	r->revision = revision;
	r->has_revision = true;
}

/* Report whether the client may see the configuration and the figures of every
 * tenant. Among API keys, only the cluster administrator's may. A client
 * without one can select any tenant anyway. */
static inline bool request_sees_tenants(const struct request *r)
{
	const struct client *c = &r->client;

	return !c->has_key || (!c->is_confined && c->role == CONF_ROLE_ADMIN);
}

static inline bool request_checks_modes(const struct request *r)
{
	return r->client.caller.flags & CMD_CALLER_CHECK_MODES;
}

static inline bool request_is_cluster_admin(const struct request *r)
{
	return r->client.role == CONF_ROLE_ADMIN && !r->client.is_confined;
}

/* Report whether the client may administer every tenant over
 * this connection. */
static inline bool request_may_administer(const struct request *r)
{
	const struct http_peer *peer = http_req_peer(r->http);

	if (!peer->is_unix && !peer->is_private)
		return false;
	return request_is_cluster_admin(r) &&
	       !(r->client.caller.flags & CMD_CALLER_UNPRIVILEGED);
}

/* Report whether the client is the operator's: it has no API key, and acts on
 * the default tenant. */
static inline bool request_is_operator(const struct request *r)
{
	return !r->client.has_key && tally_tenant_is_default(r->client.tenant);
}

static inline bool request_is_head(const struct request *r)
{
	return http_req_method(r->http) == HTTP_M_HEAD;
}

/* Convert a time to live to milliseconds, saturating. */
static inline uint64_t ttl_to_ms(uint64_t seconds)
{
	return seconds > UINT64_MAX / MS_PER_S ? UINT64_MAX
					       : seconds * MS_PER_S;
}

/* Apply the default and the cap to a `limit` argument. */
static inline uint64_t page_size(uint64_t limit, uint64_t usual, uint64_t cap)
{
	if (!limit)
		return usual;
	return limit < cap ? limit : cap;
}

#endif
