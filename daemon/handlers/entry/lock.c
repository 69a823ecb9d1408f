// SPDX-License-Identifier: Apache-2.0
/* Sessions and locks. A request that must wait is queued and answered at once;
 * the client then waits for the grant with lock/wait. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <inttypes.h>
#include <sys/param.h>

#include "daemon/api/rate_limit.h"
#include "daemon/api/read_barrier.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/cluster_clock.h"
#include "wire/api/name.h"

enum {
	LEASE_DEFAULT_S = 15,
	WAITERS_MAX = 4096, /* concurrent lock/wait requests */
	WAIT_MAX_MS = 30000,
	LIST_DEFAULT = 1000,
	LIST_MAX = 10000,
};

struct lock_state {
	struct list all; /* struct lock_waiter */
	unsigned count;
	uint64_t lock_events; /* apply_view's counter at the last examination */
};

/* Return the identity that owns the client's sessions. It is that of the
 * connection, because a mount has one session for all its users. An API key and
 * its aliases share a number above those of ordinary users. Each user with a
 * credential of that key has another. */
static uint32_t session_uid(const struct request *r)
{
	const struct client *c = &r->client;
	uint32_t number = get_le32(c->root_key.bytes);

	if (!c->has_key)
		return http_req_peer(r->http)->uid;
	if (c->has_credential)
		number += r->headers.user.uid % INT32_MAX + 1;
	return number | UINT32_C(1) << 31;
}

static int propose_in_session(
    struct request *r, struct cmd *cmd, propose_done_fn on_done)
{
	struct cmd_session *session =
	    cmd->type == CMD_LOCK || cmd->type == CMD_UNLOCK
		? &cmd->lock.session
		: &cmd->session;

	session->uid = session_uid(r);
	return propose_on_target(r, cmd, on_done);
}

/* --- Sessions */

static uint64_t lease_ms(uint64_t ttl_s)
{
	return ttl_to_ms(ttl_s ? ttl_s : LEASE_DEFAULT_S);
}

static int on_opened(struct request *r, const struct cmd_result *result)
{
	json_i64_str(reply_begin(r), "session", result->number);
	return reply_json(r);
}

int handle_lock_open(struct request *r, const struct lock_open_args *a)
{
	struct cmd cmd = {.type = CMD_SESSION_OPEN,
	    .session = {.holder = a->name, .lease_ms = lease_ms(a->ttl)}};

	return propose_in_session(r, &cmd, on_opened);
}

static int on_renewed(struct request *r, const struct cmd_result *result)
{
	json_i64(reply_begin(r), "held", result->number);
	return reply_json(r);
}

int handle_lock_renew(struct request *r, const struct lock_renew_args *a)
{
	struct cmd cmd = {.type = CMD_SESSION_RENEW,
	    .session = {.id = a->session, .min_changes = a->changes}};

	/* Renewals are idempotent, so their results need not be stored. */
	r->args.common.has_id = false;
	r->headers.idempotency_key.len = 0;
	return propose_in_session(r, &cmd, on_renewed);
}

/* --- Locking and unlocking */

/* r->context points to the number of the request. */
static int on_locked(struct request *r, const struct cmd_result *result)
{
	struct tally_reader in = tally_reader(result->data.p, result->data.len);
	const uint64_t session = rd_le64(&in);
	const uint64_t ino = rd_le64(&in);
	const uint64_t *wait = r->context;
	struct json_writer *w = reply_begin(r);

	json_bool(w, "granted", result->succeeded);
	json_u64_str(w, "session", session);
	json_u64_str(w, "ino", ino);
	json_u64_str(w, result->succeeded ? "fence" : "wait",
	    result->succeeded ? (uint64_t)result->number : *wait);
	return reply_send(r, result->succeeded ? 200 : 202, REPLY_JSON);
}

/* Shorten text before it enters the log, which must not have any argument. */
static struct tally_bytes to_label(struct request *r, struct tally_bytes text)
{
	char *label = arena_alloc(&r->arena, LOCK_LABEL_MAX + 1);

	lock_set_label(label, text);
	return tally_bytes_str(label);
}

/* Return the person whom the history would name for r. */
static struct tally_bytes label_person(struct request *r)
{
	struct cmd_caller c = {0};
	struct history_person buf;

	propose_set_author(r, &c);
	return to_label(
	    r, history_author_person(&(struct history_author){c.author_uid,
					 c.key_id, c.name, c.node},
		   &buf));
}

static int propose_lock(struct request *r, struct cmd *cmd, bool is_shared,
    struct tally_bytes command)
{
	uint64_t *wait = r->context = arena_alloc(&r->arena, sizeof(*wait));

	if (!cmd->lock.user.len)
		cmd->lock.user = label_person(r);
	cmd->lock.command = to_label(r, command);
	*wait = cmd->lock.wait;
	cmd->type = CMD_LOCK;
	cmd->lock.is_shared = is_shared;
	return propose_in_session(r, cmd, on_locked);
}

static int on_released(struct request *r, const struct cmd_result *result)
{
	(void)result;
	return reply_ok(r);
}

int handle_lock_acquire(struct request *r, const struct lock_acquire_args *a)
{
	struct cmd cmd = {.mode = propose_default_mode(r, TALLY_KIND_FILE),
	    .lock.session = {.id = a->session,
		.holder = a->name,
		.lease_ms = a->session ? 0 : lease_ms(a->ttl)},
	    .lock.owner = a->owner,
	    .lock.wait = a->wait};

	if (a->session && (a->has_ttl || a->has_name))
		return request_reject(
		    r, a->has_ttl ? "ttl" : "name", "a new session");
	return propose_lock(r, &cmd, a->shared, a->command);
}

int handle_lock_release(struct request *r, const struct lock_release_args *a)
{
	struct cmd close = {
	    .type = CMD_SESSION_CLOSE, .session.id = a->session};
	struct cmd unlock = {.type = CMD_UNLOCK,
	    .lock = {.session.id = a->session, .owner = a->owner}};

	if (a->has_owner && !a->has_key)
		return request_reject(r, "owner", "\"key\"");
	return propose_in_session(
	    r, a->has_key ? &unlock : &close, on_released);
}

static int on_revoked(struct request *r, const struct cmd_result *result)
{
	json_i64(reply_begin(r), "ttl", result->number / MS_PER_S);
	return reply_json(r);
}

int handle_lock_revoke(struct request *r, const struct lock_revoke_args *a)
{
	struct cmd cmd = {
	    .type = CMD_LOCK_REVOKE, .lock.session.id = a->session};

	return propose_on_target(r, &cmd, on_revoked);
}

/* Translate the arguments that the operations on fs/lock share. In the state
 * machine 0 to 0 is the whole file, so byte 0 becomes positions 0 and 1, and
 * byte N becomes N + 1. */
static int range_command(
    struct request *r, const struct fs_lock_args *a, struct cmd *out)
{
	*out = (struct cmd){.lock = {.session.id = a->session,
				.owner = a->owner,
				.wait = a->wait,
				.pid = (uint32_t)a->pid,
				.reclaim = a->reclaim,
				.is_posix = a->posix}};
	if (a->reclaim && (a->wait || r->op->methods != OP_POST))
		return request_reject(r, "reclaim", "POST without \"wait\"");
	if (!r->args.common.ino && !r->args.common.at && !a->has_path)
		return request_fail(r, TALLY_EINVAL,
		    "argument \"ino\", \"at\" or \"path\" is missing");
	if (!a->posix && (a->has_start || a->has_end))
		return request_reject(
		    r, a->has_start ? "start" : "end", "posix=1");
	if (a->start > a->end)
		return request_fail(r, TALLY_EINVAL,
		    "\"end\" must be given, and not be less than \"start\"");
	if (a->has_end && (a->start || a->end != LOCK_END)) {
		out->lock.start =
		    a->start + (a->start > 0 && a->start < LOCK_END);
		out->lock.end = a->end + (a->end < LOCK_END);
	}
	return 0;
}

/* A bare inode number could belong to any tenant or path. */
static bool must_check_inode(const struct request *r)
{
	if (r->args.path.len || r->args.common.at)
		return false;
	return r->client.has_key || request_checks_modes(r);
}

/* A mount returns ENOLCK for either. From fcntl(2), EACCES would mean that the
 * file is locked. */
static int refuse_bare_inode(struct request *r)
{
	if (!r->client.has_key)
		return request_fail(r, TALLY_ESTALE,
		    "the file has been removed; open it again");
	return request_fail(r, TALLY_EPERM,
	    "an API key must name the file with \"path\" or \"at\", unless it was removed recently; "
	    "open the file again");
}

/* Check that the client could have locked the file just before its removal. All
 * refusals are alike, so that they do not reveal whether it existed. */
static int check_removed(struct request *r, uint64_t ino)
{
	const struct view *v = &r->view;
	struct fsm_change last;
	int err = query_removal(v->txn, &v->scope, ino, &last);

	if (err)
		return err == TALLY_ENOTFOUND ? refuse_bare_inode(r) : err;
	if (!tally_bytes_starts(last.path, r->client.caller.prefix))
		return refuse_bare_inode(r);
	/* A mount names the namespace only if it has an API key. */
	if (r->client.has_key && last.space != r->space)
		return refuse_bare_inode(r);
	err = query_access_ino(v->txn, &v->scope, &r->client.caller, ino,
	    QUERY_READ | QUERY_WRITE);
	return err == TALLY_EACCES ? refuse_bare_inode(r) : err;
}

static int check_inode(struct request *r)
{
	const uint64_t ino = r->args.common.ino;
	struct tally_bytes names;
	const int err = query_names(r->view.txn, ino, &names);

	if (err)
		return err;
	if (!names.len)
		return check_removed(r, ino);
	if (r->client.has_key)
		return refuse_bare_inode(r);
	return query_access_ino(r->view.txn, &r->view.scope, &r->client.caller,
	    ino, QUERY_READ | QUERY_WRITE);
}

static int need_session(struct request *r, const struct fs_lock_args *a)
{
	return a->session ? 0
			  : request_fail(r, TALLY_EINVAL,
				"argument \"session\" is missing");
}

static int lock_range(struct request *r, const struct fs_lock_args *a)
{
	struct cmd cmd;
	int err = range_command(r, a, &cmd);

	if (!err)
		err = need_session(r, a);
	if (!err && a->has_user && r->client.has_credential)
		err = request_reject(r, "user", "an API key");
	if (!err && must_check_inode(r)) {
		/* This runs the handler again, with a current view. */
		if (r->view.barrier != OP_BARRIER_LOCKS)
			return read_barrier_run(r, OP_BARRIER_LOCKS);
		err = check_inode(r);
		/* The state machine has no path to compare with it. */
		r->client.caller.prefix.len = 0;
	}
	cmd.flags |= CMD_F_MUST_EXIST;
	cmd.lock.user = to_label(r, a->user);
	return err ? err : propose_lock(r, &cmd, a->shared, a->command);
}

static int unlock_range(struct request *r, const struct fs_lock_args *a)
{
	struct cmd cmd;
	int err = range_command(r, a, &cmd);

	if (!err)
		err = need_session(r, a);
	cmd.type = CMD_UNLOCK;
	return err ? err : propose_in_session(r, &cmd, on_released);
}

/* --- Listing */

/* Begin a LOCK object, and leave it open. */
static void put_lock(
    struct json_writer *out, enum lock_kind kind, const struct lock_entry *e)
{
	json_object(out, NULL);
	json_str(out, "kind", kind == LOCK_POSIX ? "posix" : "flock");
	json_str(out, "type", e->type == LOCK_SHARED ? "shared" : "exclusive");
	json_bool(out, "granted", e->fence != 0);
	json_u64_str(out, "session", e->session);
	json_u64_str(out, "owner", e->owner);
	json_u64(out, "pid", e->pid);
	json_u64_str(out, "wait", e->wait);
	if (*e->user)
		json_bytes(out, "user", tally_bytes_str(e->user));
	if (*e->command)
		json_bytes(out, "command", tally_bytes_str(e->command));
	if (e->fence) { /* which is the time of the grant; see fsm_fence */
		const int64_t age_ns = cluster_clock_ns() - (int64_t)e->fence;

		json_u64_str(out, "fence", e->fence);
		json_i64(out, "age", MAX(age_ns, 0) / NS_PER_S);
	}
	if (kind == LOCK_POSIX) { /* the inverse of range_command */
		json_u64_str(out, "start", e->start - (e->start > 0));
		json_u64_str(out, "end", e->end - (e->end < LOCK_END));
	}
}

static void put_lock_with_ino(struct json_writer *out, enum lock_kind kind,
    uint64_t ino, const struct lock_entry *e)
{
	put_lock(out, kind, e);
	json_u64_str(out, "ino", ino);
	json_end(out);
}

static void put_holder(struct json_writer *out, const struct lock_session *s)
{
	json_bytes(out, "holder", s->name);
	if (s->key_id)
		json_strf(out, "key_id", "%016" PRIx64, s->key_id);
	if (s->is_revoked)
		json_bool(out, "revoked", true);
}

static int on_file_lock(
    enum lock_kind kind, uint64_t ino, const struct lock_entry *e, void *arg)
{
	struct request *r = arg;
	struct lock_session session;

	(void)ino;
	put_lock(&r->json, kind, e);
	if (query_session(r->view.txn, e->session, &session) == 0)
		put_holder(&r->json, &session);
	json_end(&r->json);
	return r->out.err;
}

/* r->context points to the number of the file whose locks are listed anyway. */
static int on_name_lock(
    enum lock_kind kind, uint64_t id, const struct lock_entry *e, void *arg)
{
	struct request *r = arg;
	const uint64_t *ino = r->context;

	return e->partner == *ino ? 0 : on_file_lock(kind, id, e, r);
}

int handle_lock_show(struct request *r, const struct lock_show_args *a)
{
	const uint64_t name = lock_name_id(r->view.scope.tenant, r->view.path);
	uint64_t *ino = r->context = arena_alloc(&r->arena, sizeof(*ino));
	struct store_txn *t = r->view.txn;
	struct lock_reader by_name = {0};
	struct tally_attr attr;
	int err = 0;

	(void)a;
	if (r->space == TALLY_SPACE_KEYS)
		err = query_lock_record(t, LOCK_BY_NAME, name, &by_name);
	if (!err)
		err = request_stat(r, &attr);
	*ino = err ? 0 : attr.ino;
	/* A name can be locked while no file has it. */
	if (err && !(err == TALLY_ENOTFOUND && by_name.left))
		return err;
	json_u64_str(reply_begin(r), "ino", *ino);
	json_array(&r->json, "locks");
	err = by_name.left ? query_locks(t, LOCK_BY_NAME, name, on_name_lock, r)
			   : 0;
	if (!err)
		err = query_locks(t, LOCK_FLOCK, *ino, on_file_lock, r);
	if (!err)
		err = query_locks(t, LOCK_POSIX, *ino, on_file_lock, r);
	return err ? err : reply_json(r);
}

struct lock_listing {
	struct request *request;
	uint64_t skip;
	uint64_t left;
};

/* Find the path of an inode in the tenant's namespaces, and make that the
 * namespace of r->view. *out_space is NULL if the file has been deleted. */
static int find_locked_file(struct request *r, uint64_t ino,
    uint8_t buf[TALLY_PATH_MAX], struct tally_bytes *out_path,
    const char **out_space)
{
	struct view *v = &r->view;

	*out_path = tally_bytes(NULL, 0);
	*out_space = NULL;
	for (enum tally_space s = TALLY_SPACE_KEYS; s <= TALLY_SPACE_BLOBS;
	     s++) {
		int err;

		v->scope.space = s;
		err = query_resolve(v->txn, &v->scope, ino, buf, out_path);
		if (err == TALLY_ESTALE)
			continue;
		*out_space = tally_space_name(s);
		return err;
	}
	return 0;
}

/* The same for the lock_name_id() of a lock that was taken by name. */
static int find_locked_name(struct request *r, uint64_t id,
    struct tally_bytes *out_path, const char **out_space)
{
	struct lock_reader record;
	const int err =
	    query_lock_record(r->view.txn, LOCK_BY_NAME, id, &record);

	r->view.scope.space = TALLY_SPACE_KEYS;
	*out_space = tally_space_name(TALLY_SPACE_KEYS);
	*out_path = record.name;
	return err;
}

/* path and space are the results of find_locked_file. */
static bool is_in_listing(
    const struct request *r, struct tally_bytes path, const char *space)
{
	if (!tally_bytes_starts(path, r->args.path) ||
	    !tally_bytes_starts(path, r->client.caller.prefix))
		return false;
	if (!r->args.common.has_space)
		return true;
	return space && r->view.scope.space == r->space;
}

/* A client sees the locks of the files whose names it could list. */
static int on_listed_lock(
    enum lock_kind kind, uint64_t ino, const struct lock_entry *e, void *arg)
{
	struct lock_listing *l = arg;
	struct request *r = l->request;
	struct lock_session session;
	uint8_t buf[TALLY_PATH_MAX];
	struct tally_bytes path;
	const char *space;
	int err = e->partner ? find_locked_name(r, e->partner, &path, &space)
			     : find_locked_file(r, ino, buf, &path, &space);

	if (!err && space)
		err = query_access_listed(r->view.txn, &r->view.scope,
		    &r->client.caller, path, r->args.path.len);
	if (err)
		return err == TALLY_EACCES ? 0 : err;
	if (!is_in_listing(r, path, space))
		return 0;
	err = query_session(r->view.txn, e->session, &session);
	if (err || session.tenant != r->view.scope.tenant)
		return err;
	if (l->skip) {
		l->skip--;
		return 0;
	}
	if (!l->left--)
		return TALLY_EINTR;
	put_lock(&r->json, kind, e);
	put_holder(&r->json, &session);
	if (space) {
		json_str(&r->json, "space", space);
		json_bytes(&r->json, "key", path);
	}
	json_u64_str(&r->json, "ino", ino);
	json_end(&r->json);
	return r->out.err;
}

int handle_lock_list(struct request *r, const struct lock_list_args *a)
{
	struct lock_listing l = {.request = r,
	    .skip = a->offset,
	    .left = page_size(a->limit, LIST_DEFAULT, LIST_MAX)};
	int err;

	json_array(reply_begin(r), "locks");
	err = query_tenant_locks(
	    r->view.txn, r->view.scope.tenant, on_listed_lock, &l);
	return err && err != TALLY_EINTR ? err : reply_page(r, err != 0);
}

static int test_range(struct request *r, const struct fs_lock_args *a)
{
	const enum lock_kind kind = a->posix ? LOCK_POSIX : LOCK_FLOCK;
	struct tally_attr attr = {.ino = r->args.common.ino};
	struct lock_entry want, other;
	struct cmd range;
	int err = range_command(r, a, &range);

	if (!err && must_check_inode(r))
		err = check_inode(r);
	if (!err && (a->has_path || r->args.common.at))
		err = request_stat(r, &attr);
	if (!err)
		err = query_access_ino(r->view.txn, &r->view.scope,
		    &r->client.caller, attr.ino, QUERY_READ | QUERY_WRITE);
	if (err)
		return err == TALLY_ENOTFOUND ? TALLY_ESTALE : err;
	want = (struct lock_entry){.session = a->session,
	    .owner = a->owner,
	    .type = a->shared ? LOCK_SHARED : LOCK_EXCLUSIVE,
	    .start = range.lock.start,
	    .end = range.lock.end ? range.lock.end : LOCK_END};
	json_array(reply_begin(r), "locks");
	err = query_lock_test(r->view.txn, kind, attr.ino, &want, &other);
	if (!err)
		put_lock_with_ino(&r->json, kind, attr.ino, &other);
	return err && err != TALLY_ENOTFOUND ? err : reply_json(r);
}

/* As in fcntl(2), one set of arguments serves all three actions. */
int handle_fs_lock(struct request *r, const struct fs_lock_args *a)
{
	if (r->op->methods == OP_GET)
		return test_range(r, a);
	return r->op->methods == OP_DELETE ? unlock_range(r, a)
					   : lock_range(r, a);
}

/* --- Waiting for a grant. Waiters are examined once per second, and whenever
 * a queued request has been granted or a session has ended. */

struct lock_waiter {
	struct list node;
	struct request *request;
	const struct lock_wait_args *args;
	tally_msec deadline_ms;
};

static int fail_session(struct request *r)
{
	return request_fail(r, TALLY_ESESSION,
	    "the session has ended or its lease has expired; "
	    "other clients may have acquired its locks");
}

static int on_session_lock(
    enum lock_kind kind, uint64_t ino, const struct lock_entry *e, void *arg)
{
	struct json_writer *out = arg;

	if (e->wait)
		put_lock_with_ino(out, kind, ino, e);
	return out->buf->err;
}

/* Respond with the session's requests that are or were queued. */
static int reply_waits(struct request *r, struct store_txn *t, uint64_t id)
{
	struct lock_session session;
	int err;

	request_set_revision(r, store_state(t)->revision);
	if (query_session(t, id, &session) || session.is_revoked)
		return fail_session(r);
	json_u64_str(reply_begin(r), "seen", session.grants);
	json_array(&r->json, "locks");
	err = query_session_locks(t, id, on_session_lock, &r->json);
	return err ? err : reply_json(r);
}

static bool has_news(struct store_txn *t, const struct lock_wait_args *a)
{
	struct lock_session session;

	return query_session(t, a->session, &session) || session.is_revoked ||
	       session.grants != a->seen;
}

static void count_waiters(struct host *h, int delta)
{
	struct lock_state *s = host_state(h, &lock_wait_service);

	s->count += (unsigned)delta;
	metrics_set(METRIC_LOCK_POLLS, s->count);
	if (h->parts.apply)
		apply_want_locks(h->parts.apply, s->count > 0);
}

static void waiter_end(struct lock_waiter *w, int err)
{
	list_del(&w->node);
	count_waiters(w->request->host, -1);
	http_req_on_gone(w->request->http, NULL, NULL);
	request_finish(w->request, err);
}

static void on_gone(struct http_req *req, void *arg)
{
	(void)req;
	waiter_end(arg, 0);
}

/* r->context points to the waiter. */
static int reply_to_waiter(struct request *r)
{
	const struct lock_waiter *w = r->context;

	return reply_waits(r, r->view.txn, w->args->session);
}

/* Respond to the waiters that have news or whose deadline is before now_ms. */
static void examine(struct host *h, struct lock_state *s, tally_msec now_ms)
{
	struct store_txn *t;

	if (!s->count || host_snapshot_latest(h, &t))
		return;
	list_each_safe(i, next, &s->all)
	{
		struct lock_waiter *w = list_of(i, struct lock_waiter, node);
		int err;

		if (now_ms < w->deadline_ms && !has_news(t, w->args))
			continue;
		/* The news may be the deletion of its tenant, which passes each
		 * lock to a waiter before it ends that one's session too. */
		err = request_set_view(w->request, t);
		if (!err)
			err = rate_limit_run(w->request, reply_to_waiter);
		waiter_end(w, err);
	}
}

static void on_second(struct host *h, void *state)
{
	examine(h, state, tally_clock_mono_ms());
}

static void on_visible(struct host *h, void *state)
{
	struct lock_state *s = state;
	struct apply_view view;

	if (!s->count)
		return;
	view = apply_view(h->parts.apply);
	if (view.lock_events != s->lock_events)
		on_second(h, s);
	s->lock_events = view.lock_events;
}

static void on_detached(struct host *h, void *state)
{
	examine(h, state, INT64_MAX);
}

static void on_init(struct host *h, void *state)
{
	struct lock_state *s = state;

	(void)h;
	list_init(&s->all);
}

const struct service lock_wait_service = {
    .size = sizeof(struct lock_state),
    .init = on_init,
    .on = {[SERVICE_VISIBLE] = on_visible,
	[SERVICE_SECOND] = on_second,
	[SERVICE_DETACHED] = on_detached},
};

/* API keys and ordinary users may wait only for their own sessions. */
static bool may_await_session(struct request *r, uint64_t id)
{
	const bool is_restricted =
	    r->client.has_key ||
	    (request_checks_modes(r) && !r->client.is_trusted);
	struct lock_session session;

	if (!is_restricted)
		return true;
	if (query_session(r->view.txn, id, &session))
		return false;
	return session.tenant == r->view.scope.tenant &&
	       session.uid == session_uid(r);
}

int handle_lock_wait(struct request *r, const struct lock_wait_args *a)
{
	struct lock_state *s = host_state(r->host, &lock_wait_service);
	struct lock_waiter *w;
	/* An older snapshot could miss a grant that was already announced. */
	int err = request_open_view(r, apply_visible(r->host->parts.apply));

	if (err)
		return err;
	if (!may_await_session(r, a->session))
		return fail_session(r);
	if (!a->timeout_ms || has_news(r->view.txn, a) || request_is_head(r))
		return reply_waits(r, r->view.txn, a->session);
	if (s->count >= WAITERS_MAX)
		return request_fail(r, TALLY_EBUSY,
		    "%u clients are already waiting for locks; try again",
		    s->count);
	err = request_hold(r, SHARE_LOCK_WAITS, 1, WAITERS_MAX);
	if (err)
		return err;
	w = r->context = arena_alloc(&r->arena, sizeof(*w));
	w->request = request_ref(r);
	w->args = a;
	w->deadline_ms =
	    tally_clock_mono_ms() + (tally_msec)MIN(a->timeout_ms, WAIT_MAX_MS);
	list_add_tail(&s->all, &w->node);
	count_waiters(r->host, 1);
	http_req_on_gone(r->http, on_gone, w);
	return 0;
}
