/* SPDX-License-Identifier: Apache-2.0
 *
 * For the api_*.c files only: parsed requests, the route table's rows, and
 * what the handlers share. Everything belongs to H.
 */
#ifndef TALLY_DAEMON_API_API_PRIV_H
#define TALLY_DAEMON_API_API_PRIV_H

#include "daemon/service/status.h"
#include "daemon/api/api.h"

#include <cjson/cJSON.h>
#include <pthread.h>

#include "base/clock.h"
#include "base/list.h"
#include "fsm/query.h"
#include "daemon/http/http.h"
#include "daemon/metrics/metrics.h"
#include "wire/cmd.h"
#include "wire/api_key.h"
#include "wire/path.h"
#include "daemon/http/websocket.h"

enum {
	API_READ_WAIT_MS = 2000,   /* for a revision, or for readiness */
	API_WRITE_WAIT_MS = 10000, /* for a result, before TALLY_EUNKNOWN */
	API_WRITE_SEEN_MS = 1000,  /* since it came, for it to be seen here */
	API_LIST_MAX = 4096,       /* entries of one fs/list page */
	API_LIST_BYTES = 1 << 20,  /* with values it ends when it has so many */
	API_ITERATE_MAX = 10000,
	API_ITERATE_DEFAULT = 100,
	API_ANSWER_MAX = 64 << 20, /* bytes of one answer */
	API_JSON_EXTRA = 64 << 10, /* of a JSON body besides its values */
	API_NAME_LEN = 512,
	API_KEY_PATH_LEN = 2 * APIKEY_ID_LEN,
	API_ALIASES_MAX = 16, /* of one API key */
	API_TOPICS = 1024,    /* lists of subscriptions, by topic */
};

/* Tenants of records that only the daemon reads and writes. */
#define API_KEY_TENANT "_keys"
#define API_SLOT_TENANT "_subscribers"

/* A short string with any bytes. */
struct api_text {
	bool is_set;
	uint16_t len;
	uint8_t p[API_NAME_LEN];
};

enum api_consistency { API_LINEARIZABLE, API_LOCAL, API_BOUNDED };
enum api_write_mode { API_WRITE_REPLACE, API_WRITE_APPEND, API_WRITE_AT };

/* The parameters of a request: no pointer into it, may be copied. */
struct api_in {
	const struct api_route *route;
	enum http_method method;
	struct api_text tenant;
	struct api_text path; /* path=, key=, from= (of rename), prefix= */
	struct api_text name; /* to=, name=, after=, category=, window= */
	struct api_text tail; /* what follows the route's own path */
	struct api_text idem;
	struct api_text range; /* Range: */
	struct ws_ask ws;
	uint8_t address[16]; /* of who came by TCP, as far as that is known */
	char request_id[65]; /* X-Request-Id; "" = none */
	struct cmd_caller caller; /* without groups and prefix */
	uint8_t groups[4 * CMD_GROUPS_MAX];
	size_t groups_len;
	uint32_t peer_uid;
	bool is_store_owner; /* the peer is the daemon's own user */
	struct cmd_fence fence;
	uint64_t at, to_at, rdev, ino_seed;
	struct api_text type;
	bool has_key; /* an API key says who it is */
	bool is_alias;
	uint8_t key_id[APIKEY_ID_LEN];
	uint8_t root_id[APIKEY_ID_LEN]; /* of the key whose alias it is, or its
					   own */
	uint64_t rates[2]; /* of its tenant, a second: data, events; 0: any */
	bool has_slot;     /* a subscriber that all nodes know of */
	struct api_text reach; /* what names must begin with */
	bool raw;              /* Accept: application/octet-stream */
	bool raw_body;         /* Content-Type likewise */
	enum tally_space space;
	bool is_secured; /* chunks of the blob: they are on a majority */
	enum api_consistency consistency;
	uint64_t bound_ms; /* of API_BOUNDED */
	bool if_none_match_any;
	bool excl;
	bool setattr;
	bool noreplace;
	bool exchange;
	bool create;
	bool replace;
	bool values;
	bool has_perm, has_uid, has_gid, has_mtime, has_size, has_ttl;
	bool has_atime;
	bool has_from;
	bool has_end;
	bool has_if_match, has_if_none_match, has_revision;
	enum api_write_mode mode;
	enum conf_role role;
	uint32_t perm, uid, gid;
	uint64_t min_revision;
	uint64_t if_match, if_none_match, revision;
	uint64_t values_max; /* bytes of those that come with a listing */
	uint64_t ino, new_ino, parent, from_parent, offset, limit, size, ttl_s,
	    from;
	bool of_locks; /* it reads locks, not only its path */
	bool posix, shared;
	uint64_t session, owner, start, end, wait, pid, seen, timeout_ms;
	uint64_t progress_ms; /* of a watch; 0: as ever */
	bool early;           /* likewise: before it is visible */
	int64_t mtime_ns;
	int64_t atime_ns;
	int64_t since_ns; /* monotonic, for the histograms */
	int64_t since_ms;
	/* of a read: */
	uint64_t target_index; /* sees at least this */
	uint64_t round;        /* of read indexes that tells it; 0 = known */
	bool needs_ready;      /* this node must lead */
	bool is_same;          /* its path has not changed since `from` */
	uint64_t as_of;        /* the revision that its path is read as of, if
				  that is newer than the snapshot */
};

typedef void (*api_handler)(
    struct api *a, struct http_req *req, const struct api_in *in);

enum api_right { API_FREE, API_READ, API_WRITE, API_ADMIN };
enum api_class {
	API_C_READ,
	API_C_WRITE,
	API_C_LIST,
	API_C_WATCH,
	API_C_OTHER
};

/* What must be visible before a read runs. */
enum api_waits {
	API_FOR_NOTHING,
	API_FOR_ALL,  /* that was done before */
	API_FOR_PATH, /* what was done to its path: it reads nothing else */
	API_FOR_NAME, /* likewise, and it comes between writes: wait_is_reader
		       */
};

/* One row a route and method; several rows may share a path. */
struct api_route {
	const char *path;
	unsigned methods; /* 1 << enum http_method, also HEAD with GET */
	enum api_right right;
	enum api_class class;
	enum api_waits waits;
	bool prefix; /* what follows the path is `tail` */
	api_handler handler;
	const char *help;
};

#define API_GET (1u << HTTP_M_GET | 1u << HTTP_M_HEAD)
#define API_POST (1u << HTTP_M_POST)
#define API_PUT (1u << HTTP_M_PUT)
#define API_DELETE (1u << HTTP_M_DELETE)

struct api_watch;
struct api_backup;
struct rate;
struct lease_keeper;

struct api {
	struct api_opts opts;
	struct http_server *http;
	struct apply *apply;
	struct node *node;
	struct peer *peer; /* NULL: alone */
	struct snapshot *copy;
	struct blob *blob; /* NULL until the node runs */
	unsigned nuploads;
	unsigned ndownloads;
	uv_async_t wake; /* from R, F and P: results, visibility, state */
	uv_prepare_t prepare;
	uv_timer_t second;
	uv_timer_t watch_tick; /* while a watch wants to hear often */
	uv_idle_t more;        /* watches that have more to send */
	uv_timer_t wait_tick;
	uv_timer_t round_retry;
	struct store_txn *reader;
	bool reading;   /* reader holds a snapshot for this turn of the loop */
	uint64_t as_of; /* of the read that runs, see api_in */
	struct list waiting; /* struct api_wait, oldest first */
	uint64_t round;      /* of read indexes, the last one begun */
	bool round_wanted;
	bool round_busy;
	int64_t round_after_ms; /* the next one begins no earlier */
	struct list writes;     /* struct api_write, oldest first */
	struct list unseen;     /* those that are told when visible */
	struct status *status;
	const char *out_of_service; /* why; NULL: serves */
	bool stopping;
	struct list watches;
	struct list topics[API_TOPICS]; /* subscriptions */
	struct list late;  /* of both, those that have more to send at once */
	unsigned nwatches; /* and subscriptions */
	unsigned nearly;   /* watches that are told before it is visible */
	uint64_t told_revision; /* what they have been told of */
	uint64_t late_revision; /* for which a write waited here in vain */
	unsigned nsubscribers;
	uint64_t topics_seen; /* revision */
	struct watch_changed *changed_topics;
	struct list slots;
	struct list lock_polls; /* struct lock_poll */
	unsigned nlock_polls;
	uint64_t lock_events; /* of apply, when polls were last looked at */
	struct lease_keeper *leases;
	unsigned nwatches_often;
	struct api_backup *backup;
	unsigned njobs; /* on the thread pool, or reading for an answer */
	bool drained;   /* the HTTP server is: end when there are no jobs */
	int64_t start_ns;
	tally_msec notify_ms;
	tally_msec refused_told_ms;
	struct audit *audit; /* NULL: no trail */
	struct audit_seen *seen;
	struct rate *rate; /* NULL until there is a limit */
	tally_msec rate_told_ms;

	pthread_mutex_t lock;
	struct list done;      /* proposals with results */
	struct list changes;   /* struct api_change, answered by P */
	struct list blob_done; /* struct api_blob_job */
	bool round_ended;
	int round_err;
	uint64_t round_index;
	/* not below it: */
	void (*on_drained)(void *arg);
	void *drained_arg;
};

/* --- api.c */

/* The newest revision that can be read; 0 before there is any. */
uint64_t api_revision(struct api *a);

/* Of the answer to a read of t. */
static inline uint64_t api_read_revision(
    const struct api *a, struct store_txn *t)
{
	uint64_t revision = store_state(t)->revision;

	return revision > a->as_of ? revision : a->as_of;
}

static inline struct tally_bytes api_bytes(const struct api_text *t)
{
	return tally_bytes(t->p, t->len);
}

static inline struct cmd_caller api_caller(const struct api_in *in)
{
	struct cmd_caller c = in->caller;

	c.groups = tally_bytes(in->groups, in->groups_len);
	c.prefix = api_bytes(&in->reach);
	return c;
}

/* The store as it is now, or was when this turn of the loop first asked. */
int api_reader(struct api *a, uint64_t at_least_index,
    struct store_txn **out) TALLY_MUST_CHECK;
/* Errors of reads: status, text, revision. */
void api_reply_err(
    struct api *a, struct http_req *req, int err, const char *text);
void api_reply_json(
    struct api *a, struct http_req *req, int status, struct tally_bytes body);
/* Header lines: X-Tally-Revision, and those of an entry. attr may be NULL. */
struct api_headers {
	char text[512];
};
const char *api_headers(
    struct api_headers *h, uint64_t revision, const struct tally_attr *attr);
int api_scope(struct api *a, const struct api_in *in, struct store_txn **out_t,
    struct query_scope *out_s) TALLY_MUST_CHECK;
/* TALLY_ESTALE: the directory of in->path is not the one that was meant. */
int api_check_parent(const struct api_in *in, struct store_txn *t,
    const struct query_scope *s) TALLY_MUST_CHECK;
/* What uses the store or the configuration while the loop turns: the daemon
 * does not stop before it has ended. */
void api_job_begin(struct api *a);
void api_job_end(struct api *a);

/* While somebody watches, what is executed becomes visible at once. */
void api_set_watched(struct api *a);

/* Hand a request to its handler. */
void api_run(struct api *a, struct http_req *req, const struct api_in *in);

/* --- read_barrier.c */

/* Run a read when what it must see is visible, or answer why not. */
void api_read(struct api *a, struct http_req *req, struct api_in *in);
void api_wake_waiting(struct api *a);
void api_round_begin(struct api *a);
void api_round_end(struct api *a);
void api_wait_close(struct api *a);

/* --- parse.c */

int api_parse(struct api *a, const struct http_req *req, struct api_in *in,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Whom it acts for: root, and who has an admin's API key, may say that;
 * everybody else acts for himself. After api_key_check. */
int api_parse_owner(struct api *a, const struct http_req *req,
    struct api_in *in, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Is it a name that a tenant may have? */
int api_check_tenant(struct tally_bytes name) TALLY_MUST_CHECK;
/* Whom a body is about: "tenant" into in->tenant, an API key into in->name;
 * "offset" and "limit". */
int api_parse_account(struct tally_bytes body, struct api_in *in,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* A JSON object of a body: TALLY_EINVAL with its text if it is none. The
 * caller frees it with cJSON_Delete. */
int api_json(struct tally_bytes body, cJSON **out, struct tally_errmsg *msg);
/* name or name_base64 of an object into out (owned by the caller, limit set).
 * TALLY_ENOTFOUND if neither is there. */
int api_json_bytes(const cJSON *obj, const char *name, struct tally_buf *out,
    struct tally_errmsg *msg);
/* A non-negative whole number, or a string of one. */
int api_json_u64(const cJSON *obj, const char *name, uint64_t *out,
    struct tally_errmsg *msg);

/* --- routes.c */

const struct api_route *api_route_find(struct tally_bytes path,
    enum http_method method, struct tally_bytes *out_tail,
    unsigned *out_allowed);
/* What blob/... and events... are about, whatever their parameters say; `given`
 * for all others. */
enum tally_space api_route_space(
    const struct api_route *r, enum tally_space given);

/* --- client_address.c */

bool api_may_connect(const struct http_peer *peer, void *arg);
/* From where does the request come really? TALLY_EPERM: from where it may not.
 */
int api_who(struct api *a, struct http_req *req, struct api_in *in,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* --- audit.c */

int api_audit_open(struct api *a, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* An operation has changed something. op: encoded, of a transaction. */
void api_audit_change(struct api *a, const struct api_in *in,
    enum cmd_type type, struct tally_bytes op, const struct cmd_result *r);
/* A request that only administrators may make is about to be served. */
void api_audit_admin(
    struct api *a, const struct api_in *in, struct tally_bytes body);
/* A request was refused for who makes it (TALLY_EAUTH, TALLY_EPERM). */
void api_audit_refused(struct api *a, const struct api_in *in, int err);
/* An API key is used, from in->address. */
void api_audit_key(struct api *a, const struct api_in *in);

/* --- api_key.c */

/* Who brings an API key is who that says: role, tenant and reach of in.
 * TALLY_EAUTH if it is no good, also where none would be needed. */
int api_key_check(struct api *a, const struct http_req *req, struct api_in *in,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void api_key_create(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_key_delete(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_alias_set(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_alias_delete(
    struct api *a, struct http_req *req, const struct api_in *in);
const char *api_key_role(enum apikey_role role);
struct tally_bytes api_key_path(
    const uint8_t id[APIKEY_ID_LEN], char out[API_KEY_PATH_LEN + 1]);
/* The number of a key, from that or from the key itself. */
int api_key_id(
    struct tally_bytes text, uint8_t out[APIKEY_ID_LEN]) TALLY_MUST_CHECK;
/* The id of a key's alias at each of API_ALIASES_MAX places. */
void api_alias_id(const uint8_t parent[APIKEY_ID_LEN], unsigned place,
    uint8_t out[APIKEY_ID_LEN]);
/* The record at a path, which is valid as long as t; TALLY_ENOTFOUND also if it
 * is good for nothing any more. s: where they are. */
int api_key_get(struct store_txn *t, struct tally_bytes path,
    struct apikey_record *out, struct query_scope *s) TALLY_MUST_CHECK;
bool api_key_is_good(const struct query_scope *s, const struct entry *e);

/* --- account.c */

/* Also admin/limits/get. */
void api_limits(struct api *a, struct http_req *req, const struct api_in *in);
void api_limits_set(
    struct api *a, struct http_req *req, const struct api_in *in);
/* All that a tenant has. in->limit: how much is gone already. */
void api_tenant_clear(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_tenant_cleared(struct api *a, struct http_req *req,
    const struct api_in *in, const struct cmd_result *r);
void api_key_list(struct api *a, struct http_req *req, const struct api_in *in);
void api_alias_list(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_entity(struct api *a, struct http_req *req, const struct api_in *in);
void api_entities(struct api *a, struct http_req *req, const struct api_in *in);

/* --- subscriber_quota.c */

void api_events_purge(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_events_shake(
    struct api *a, struct http_req *req, const struct api_in *in);
/* A subscription of this tenant begins (1) or ends (-1) here. */
void api_slot_count(struct api *a, const struct api_text *tenant, int change);
/* Subscribe when the others leave room for it, or answer why not. */
void api_slot_ask(
    struct api *a, struct http_req *req, const struct api_in *in, uint64_t max);
void api_slot_second(struct api *a);
void api_slot_close(struct api *a);

/* --- rate_limit.c */

void api_rate_set(struct api *a, struct http_req *req, const struct api_in *in);
/* Has this client not asked too much? Else it has been answered. */
bool api_rate_lets(struct api *a, struct http_req *req, const struct api_in *in,
    enum metrics_category category);

/* --- reply.c */

/* How the result of an operation is told. */
enum api_tell {
	API_TELL_ENTRY,
	API_TELL_BUMP,
	API_TELL_TXN,
	API_TELL_FILE,
	API_TELL_GONE, /* likewise, of what was removed */
	API_TELL_LAST, /* of the operations of a transaction: as FILE */
	API_TELL_EVENT,
	API_TELL_KEY,
	API_TELL_ALIAS,
	API_TELL_CLEARED, /* goes on until there is nothing left */
	API_TELL_SHAKEN,  /* how many subscriptions: in->limit */
	API_TELL_SLOT,    /* goes on with the subscription */
	API_TELL_SESSION, /* from here on: api_lock_tell */
	API_TELL_RENEWED,
	API_TELL_LOCK,
	API_TELL_RELEASED,
};

/* r: what a request that gets this answer has done. */
void api_tell(struct api *a, struct http_req *req, const struct api_in *in,
    enum api_tell tell, const struct cmd_result *r);
/* r: the result that refuses, or NULL if there is none. */
void api_tell_err(
    struct api *a, struct http_req *req, int err, const struct cmd_result *r);
void api_count_refusal(int err);

/* --- write.c */

/* Propose an operation and answer with its result. Values and keys of op are
 * copied. */
void api_propose(struct api *a, struct http_req *req, const struct api_in *in,
    struct cmd *op, enum api_tell tell);
/* Owner, tenant, idempotency and conditions of a request into op. */
void api_fill(struct api *a, const struct api_in *in, struct cmd *op);
void api_set(struct api *a, struct http_req *req, const struct api_in *in);
void api_setnx(struct api *a, struct http_req *req, const struct api_in *in);
void api_delete(struct api *a, struct http_req *req, const struct api_in *in);
void api_cas(struct api *a, struct http_req *req, const struct api_in *in);
void api_cad(struct api *a, struct http_req *req, const struct api_in *in);
void api_bump(struct api *a, struct http_req *req, const struct api_in *in);
void api_txn(struct api *a, struct http_req *req, const struct api_in *in);
void api_write_second(struct api *a);
/* How many wait for a place as a subscriber of this tenant. */
unsigned api_write_slots(struct api *a, const struct api_text *tenant);
/* More is visible. */
void api_write_visible(struct api *a);
void api_write_close(struct api *a);

/* --- op.c */

bool api_op_grows(const struct cmd *op);
bool api_op_can(const struct api_in *in, const struct cmd *op);
/* Does the name, or all that op names, begin as the API key wants it? */
bool api_in_reach(const struct api_in *in, struct tally_bytes name);
bool api_op_in_reach(const struct api_in *in, const struct cmd *op);
/* Does every member of the cluster read log entries of this format? */
bool api_has_format(struct api *a, uint32_t format);

/* --- lock.c */

/* Which bytes a lock is about, as the state machine counts them: there 0 and 0
 * are all, so byte 0 is 0 and 1, byte 1 is 2, and so on. */
void api_lock_range(
    const struct api_in *in, uint64_t *out_start, uint64_t *out_end);
void api_lock_open(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_lock_acquire(
    struct api *a, struct http_req *req, const struct api_in *in);
/* Who sessions belong to: a user, or an API key with its aliases, which is a
 * number that no user has. */
uint32_t api_lock_uid(struct api *a, const struct api_in *in);
void api_lock_renew(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_lock_release(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_lock_set(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_lock_unset(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_lock_tell(struct api *a, struct http_req *req, const struct api_in *in,
    enum api_tell tell, const struct cmd_result *r);

/* --- lock_read.c: who holds what, and waiting for it */

void api_lock_show(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_lock_wait(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_lock_test(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_lock_visible(struct api *a);
void api_lock_look(struct api *a);
void api_lock_close(struct api *a);

/* --- lease.c: the leader's part */

void api_lease_second(struct api *a);

/* --- read.c */

void api_get(struct api *a, struct http_req *req, const struct api_in *in);
void api_iterate(struct api *a, struct http_req *req, const struct api_in *in);

/* --- fs.c */

void api_fs_stat(struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_trace(struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_read(struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_list(struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_write(struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_truncate(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_unlink(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_mkdir(struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_mknod(struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_rmdir(struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_rename(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_symlink(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_setattr(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_xattr_get(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_xattr_set(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_xattr_delete(
    struct api *a, struct http_req *req, const struct api_in *in);

/* --- node.c */

void api_health(struct api *a, struct http_req *req, const struct api_in *in);
void api_ping(struct api *a, struct http_req *req, const struct api_in *in);
void api_metrics(struct api *a, struct http_req *req, const struct api_in *in);
void api_stats(struct api *a, struct http_req *req, const struct api_in *in);
void api_config(struct api *a, struct http_req *req, const struct api_in *in);
void api_rates(struct api *a, struct http_req *req, const struct api_in *in);
void api_history(struct api *a, struct http_req *req, const struct api_in *in);
void api_ops(struct api *a, struct http_req *req, const struct api_in *in);
void api_reload(struct api *a, struct http_req *req, const struct api_in *in);
void api_config_set(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_admin_ops(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_publish_metrics(struct api *a);

/* --- cluster.c */

void api_ready(struct api *a, struct http_req *req, const struct api_in *in);
void api_status(struct api *a, struct http_req *req, const struct api_in *in);
void api_cluster(struct api *a, struct http_req *req, const struct api_in *in);
/* Why there is no node yet. */
const char *api_starting(struct api *a);
/* Has this node to take itself out of service, or back? */
void api_look_at_self(struct api *a);
/* All members, also if this is the only one: at most MSG_MEMBERS_MAX. */
size_t api_members(struct api *a, struct peer_info out[MSG_MEMBERS_MAX]);

/* --- member.c */

void api_join(struct api *a, struct http_req *req, const struct api_in *in);
void api_member_list(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_member_change(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_leader_show(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_leader_transfer(
    struct api *a, struct http_req *req, const struct api_in *in);
/* Answer what P has finished. */
void api_changes_done(struct api *a);

/* --- event.c */

void api_publish(struct api *a, struct http_req *req, const struct api_in *in);
void api_events(struct api *a, struct http_req *req, const struct api_in *in);
void api_fs_topic(struct api *a, struct http_req *req, const struct api_in *in);

/* Somebody reads a topic, and has all up to this sequence number. */
struct api_events {
	struct tally_bytes topic;
	uint64_t at;
};
/* Where the request wants to begin: `from`, or the newest event.
 * TALLY_ENOTFOUND if there is no such topic; *out is from, or 0, then. */
int api_events_from(struct store_txn *t, const struct query_scope *s,
    const struct api_in *in, struct query_topic *topic, uint64_t *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Append what comes next as JSON, at most so many events and some megabytes,
 * `between` behind each. TALLY_EINTR: there is more. */
int api_events_put(struct store_txn *t, const struct query_scope *s,
    struct api_events *e, uint64_t most, const char *between,
    struct tally_buf *out) TALLY_MUST_CHECK;

/* --- watch.c */

void api_subscribe(
    struct api *a, struct http_req *req, const struct api_in *in);

void api_watch(struct api *a, struct http_req *req, const struct api_in *in);
/* What was executed, for those who want to hear of it before it is visible, and
 * before those are answered who have done it. */
void api_watch_executed(struct api *a);
void api_watch_visible(struct api *a);
/* Tell those who have heard nothing for long that there was nothing. */
void api_watch_tick(struct api *a);
void api_watch_init(struct api *a);
/* End the subscriptions of a tenant that this node has; how many. */
unsigned api_watch_end_of(struct api *a, const struct api_text *tenant);
void api_watch_close(struct api *a);

/* --- backup.c */

int api_backup_open(struct api *a, struct tally_errmsg *msg);
/* Have jobs end early: nobody waits for them any more. */
void api_backup_cancel(struct api *a);
void api_backup_close(struct api *a);
void api_backup_new(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_backup_list(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_backup_get(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_backup_delete(
    struct api *a, struct http_req *req, const struct api_in *in);

#endif
