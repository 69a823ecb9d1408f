// SPDX-License-Identifier: Apache-2.0
/* Writes in flight: submission, deadlines, and the text of refusals. */
#include <config.h>

#include "daemon/api/propose.h"

#include <inttypes.h>
#include <sodium.h>
#include <sys/param.h>
#include <sys/stat.h>

#include "daemon/api/audit.h"
#include "daemon/api/reply.h"
#include "daemon/api/request_trace.h"
#include "daemon/consensus/budget.h"
#include "daemon/metrics/metrics.h"
#include "daemon/service/feed.h"
#include "daemon/service/pace.h"
#include "daemon/util/user_name.h"
#include "fsm/fsm.h"

enum {
	RESULT_WAIT_MS = 10000, /* then the client gets TALLY_EUNKNOWN */
	NOTIFY_WAIT_MS = 1000,  /* for early watchers to be notified */
	MEMBERS_POLL_MS = 20,   /* while a change to API keys spreads */
	/* Leaves space in a log entry for the command's other fields. */
	COMMAND_VALUE_MAX = CMD_ENTRY_MAX - (32 << 10),
	/* The capacities that tenants share. The leader's queue also takes the
	 * writes of the other nodes. */
	WRITE_BYTES_MAX = NODE_QUEUE_BYTES_MAX / 3,
	/* Deletes have their own pool, so that writes cannot keep them out. */
	REMOVAL_BYTES_MAX = 8 << 20,
	RESULT_BYTES_MAX = 128 << 20,
	WRITE_OVERHEAD = 2048, /* bytes of a write besides its values */
};

struct writes {
	struct list unanswered; /* oldest first */
	struct list delayed;    /* executed, but see must_delay */
	uint64_t notified;      /* revision that early watchers have received */
	uint64_t overdue;       /* revision whose wait last timed out */
	struct host *host;
	uv_timer_t poll;
	bool is_closing;
};

/* Allocated in the arena of its request, to which it holds a reference. */
struct write {
	struct proposal proposal;
	struct pace_ticket ticket;
	struct list unanswered;
	struct list delayed;
	struct request *request;
	propose_done_fn on_done; /* NULL once the client has its response */
	int64_t start_ns;
	bool changes_api_keys;
	tally_msec committed_ms; /* when its result arrived */
	struct cmd summary;      /* see audit_summarize */
};

/* --- Refusals */

static_assert(FSM_RENAME_ENTRIES_MAX == 100000 &&
		  FSM_RENAME_BYTES_MAX == 64 << 20 && ENTRY_NAMES_MAX == 128,
    "refusal_text names these limits");

static const char *refusal_text(const struct request *r, int err)
{
	switch (err) {
	case TALLY_EINVAL:
		return "the request is invalid for this entry, "
		       "or its Idempotency-Key (\"id\") was used for a different request";
	case TALLY_EPERM:
		if (r->client.caller.flags & CMD_CALLER_FOREIGN &&
		    r->args.common.perm & (S_ISUID | S_ISGID))
			return "permission denied; this API key may set the set-ID bits of directories, but not of files";
		return r->client.caller.prefix.len
			   ? "permission denied, or the path is outside this API key's prefix"
			   : NULL;
	case TALLY_EAUTH:
		return "the API key was revoked or disabled, or has expired";
	case TALLY_ECOMPARE:
		return "compare failed: the value has changed";
	case TALLY_ENOKEY:
		return "compare failed: key does not exist; create it with setnx";
	case TALLY_EPRECOND:
		return r->args.common.strict_perm && !r->headers.has_if_match
			   ? "nothing was stored, because the entry exists with another mode or owner; "
			     "delete it, use chmod or chown first, or use `tally set` without --perm"
			   : NULL;
	case TALLY_EEXIST:
		return "key already exists";
	case TALLY_ENOTINT:
		return "the existing value is not a valid integer, or the sum does not fit in 64 bits";
	case TALLY_ENOQUORUM:
		return "no leader within the deadline, or it is overloaded; the write was not applied, try again";
	case TALLY_EUNKNOWN:
		return "outcome unknown: read the entry, or repeat the request with the same idempotency key";
	case TALLY_EAGAIN:
		return r->chunk_epoch && !r->headers.fence.abandoned
			   ? "`tally gc` ran during the upload; the write was not applied, try again"
			   : "X-Tally-Abandoned is lower than in a lock request of the session; the write was not applied, try again";
	case TALLY_EBUSY:
		return "too many writes are queued; this one was not applied, try again";
	case TALLY_EXDEV:
		return "too large for one atomic operation: a rename is limited to 100,000 entries and 64 MiB; "
		       "move the parts one by one";
	case TALLY_EMLINK:
		return "a file is limited to 128 names; make a copy instead";
	case TALLY_ELOCKED:
		return "the lock is held by another owner (GET lock?key= lists the holders)";
	case TALLY_EDEADLOCK:
		return "deadlock: the holder of this lock is waiting for a lock that the caller holds; "
		       "release that one first";
	case TALLY_ENOLOCK:
		return "too many sessions, or too many locks in this session, on this file or in this tenant";
	case TALLY_ESESSION:
		return "the session has ended or no longer holds the lock; "
		       "another client may have acquired it, or it is another tenant's";
	default:
		return NULL;
	}
}

int propose_fail_quota(struct request *r, const struct cmd_result *result)
{
	static const struct {
		const char *name, *usage_header, *limit_header;
	} quotas[] = {
	    [QUOTA_BYTES] = {"bytes", "Disk-Usage", "Disk-Usage"},
	    [QUOTA_ENTRIES] = {"entries", "Entries-Usage", "Entries"},
	    [QUOTA_CACHE] = {"cache", "Memory-Usage", "Memory-Usage"},
	    [QUOTA_EVENTS] = {"events", "Events", "Events"},
	    [QUOTA_SUBSCRIBERS] = {"subscribers", "Subscribers", "Subscribers"},
	    [QUOTA_CHURN] = {"churn", "Churn", "Churn"},
	};
	const enum quota q = result->limited;

	if (q >= QUOTAS || !quotas[q].name)
		return TALLY_EQUOTA;
	reply_header(
	    r, "X-Current-%s: %" PRIu64, quotas[q].usage_header, result->usage);
	reply_header(
	    r, "X-%s-Limit: %" PRIu64, quotas[q].limit_header, result->limit);
	return request_fail(r, TALLY_EQUOTA,
	    "quota exceeded: the tenant uses %" PRIu64 " of %" PRIu64
	    " %s; %s, or raise the limit with `tally limits %s=NUMBER`",
	    result->usage, result->limit,
	    q == QUOTA_CHURN
		? "bytes for replaced, deleted and unfinished blobs"
	    : q == QUOTA_CACHE ? "bytes of cache"
			       : quotas[q].name,
	    q == QUOTA_CHURN ? "wait for blobs.grace" : "reduce the usage",
	    quotas[q].name);
}

static int fail_newline(struct request *r, const struct cmd_result *result)
{
	return request_fail(r, TALLY_ECOMPARE,
	    "compare failed: the values differ only by a trailing newline, which %s",
	    result->number == CMD_NEWLINE_STORED
		? "the stored value has (echo adds one; printf does not)"
		: "the expected value has");
}

/* Explain the refusals that concern a tenant. Returns 0 for any other. */
static int fail_tenant(const struct write *w, int err)
{
	struct request *r = w->request;
	const struct tally_bytes name = r->named_tenant;

	if (err == TALLY_ENOTENANT)
		return err; /* see reply_error */
	if (w->summary.type != CMD_TENANT_CREATE)
		return 0;
	if (err == TALLY_EEXIST)
		return request_fail(r, err,
		    "tenant \"%.*s\" exists already, or is still being deleted; see `tally tenant list`",
		    (int)name.len, (const char *)name.p);
	return err != TALLY_EQUOTA
		   ? 0
		   : request_fail(r, err,
			 "the cluster has %d tenants; remove one with `tally tenant delete`",
			 STORE_TENANTS_MAX);
}

static int fail(struct request *r, int err)
{
	const char *text = refusal_text(r, err);

	return text ? request_fail(r, err, "%s", text) : err;
}

/* Report whether p was refused by a full leader that is about to step down. */
static bool awaits_new_leader(struct request *r, const struct proposal *p)
{
	if (p->limit != WRITE_LIMIT_LEADER && p->limit != WRITE_LIMIT_EXHAUSTED)
		return false;
	return node_has_other_voters(r->host->parts.node) &&
	       host_majority_free_bytes(r->host, TALLY_SPACE_KEYS);
}

int propose_fail(struct request *r, const struct proposal *p)
{
	if (http_req_header(r->http, "x-tally-failover").p &&
	    awaits_new_leader(r, p))
		return request_fail(r, TALLY_ENOQUORUM,
		    "the leader's disk is full, and no other node has taken over yet; try again");
	return budget_explain(p, &r->msg) ? p->err : fail(r, p->err);
}

/* --- The tenant's share of the queue */

/* Return the most bytes of values that the result of cmd can contain. */
static uint32_t result_bytes(const struct request *r, const struct cmd *cmd)
{
	uint64_t bytes = 0;
	struct cmd_txn txn;
	struct cmd step;

	if (cmd->type != CMD_TXN || cmd_txn_decode(cmd->txn.steps, &txn))
		return 0;
	while (txn.ops.left && !cmd_txn_next(&txn.ops, &step))
		if (step.type == CMD_GET)
			bytes += r->host->opts.conf->max_value_size;
	return (uint32_t)MIN(bytes, CMD_RESULT_DATA_MAX);
}

static bool adds_data(const struct request *r, const struct cmd *cmd)
{
	return r->op->flags & OP_GROWS && cmd_grows(cmd);
}

static int hold_share(struct request *r, const struct cmd *cmd)
{
	const uint32_t reads = result_bytes(r, cmd);
	const uint32_t len = (uint32_t)(WRITE_OVERHEAD + cmd_data_len(cmd));
	int err =
	    adds_data(r, cmd) || len > BUDGET_SMALL_BYTES
		? request_hold(r, SHARE_WRITE_BYTES, len, WRITE_BYTES_MAX)
		: request_hold(r, SHARE_REMOVAL_BYTES, len, REMOVAL_BYTES_MAX);

	if (!err && reads)
		err = request_hold(
		    r, SHARE_RESULT_BYTES, reads, RESULT_BYTES_MAX);
	return err;
}

static void release_share(struct request *r)
{
	request_release(r, SHARE_WRITE_BYTES);
	request_release(r, SHARE_REMOVAL_BYTES);
	request_release(r, SHARE_RESULT_BYTES);
}

/* --- Completion */

/* Report whether the state machine's refusal of a command is also the result of
 * every other attempt with its idempotency key, earlier or still on its way. */
static bool is_final(const struct request *r, int refusal)
{
	if (!refusal || r->op->kind != OP_WRITE)
		return false;
	switch (refusal) {
	/* These may precede the lookup of the key. */
	case TALLY_ENOTENANT:
	case TALLY_ENOTSUP:
	/* A node of another release may derive another command from the
	 * request, to which the key then does not belong. */
	case TALLY_EINVAL:
	/* These are not saved; see fsm_is_transient. */
	case TALLY_EAGAIN:
	case TALLY_EAUTH:
	case TALLY_EBUSY:
	case TALLY_ECLOCK:
		return false;
	default:
		return true;
	}
}

/* Respond with err if it is nonzero, and otherwise with the result. */
static void answer(struct write *w, int err)
{
	const struct cmd_result *result = &w->proposal.result;
	const propose_done_fn on_done = w->on_done;
	struct request *r = w->request;
	int refusal;

	list_del(&w->unanswered);
	w->on_done = NULL;
	metrics_sub(METRIC_TXN_ACTIVE, 1);
	if (err == TALLY_EUNKNOWN)
		metrics_add(METRIC_TXN_UNKNOWN, 1);
	else if (err || result->err)
		metrics_add(METRIC_TXN_ABORTED, 1);
	else
		metrics_add(METRIC_TXN_COMMITTED, 1);
	if (!err)
		request_set_revision(r, result->revision);
	if (!err && is_final(r, result->err))
		reply_header(r, "X-Tally-Final: 1");
	if (!err && (refusal = fail_tenant(w, result->err)))
		err = refusal;
	else if (!err && result->err == TALLY_EQUOTA)
		err = propose_fail_quota(r, result);
	else if (!err && result->err == TALLY_ECOMPARE && r->on_mismatch)
		err = r->on_mismatch(r, result);
	else if (!err && result->err == TALLY_ECOMPARE && result->has_number)
		err = fail_newline(r, result);
	else if (err == TALLY_EFULL || err == TALLY_EBUSY)
		err = propose_fail(r, &w->proposal);
	else if (err || result->err)
		err = fail(r, err ? err : result->err);
	else
		err = on_done(r, result);
	if (err)
		reply_error(r, err);
	/* A deliberate delay says nothing about the health of the node. */
	request_observe(r, w->start_ns + w->ticket.waited_ns);
}

static void complete(struct write *w)
{
	struct proposal *p = &w->proposal;

	release_share(w->request);
	if (w->on_done)
		answer(w, p->err);
	if (!p->err && !p->result.err)
		audit_change(w->request, &w->summary, &p->result);
	request_trace_write(w->request, p);
	host_proposal_fini(p);
	request_unref(w->request);
}

/* Report whether another member may still be using the API keys as they were
 * before w. A spare has no data and serves no client. */
static bool others_are_behind(const struct write *w)
{
	struct cluster *cluster = w->request->host->parts.cluster;
	struct peer_info members[MSG_MEMBERS_MAX];
	size_t count;

	if (!cluster || tally_clock_mono_ms() - w->committed_ms > KEY_LEASE_MS)
		return false;
	count = cluster_members(cluster, members);
	for (size_t i = 0; i < count; i++)
		if (!members[i].is_self && members[i].role != MSG_ROLE_SPARE &&
		    members[i].revision < w->proposal.result.revision)
			return true;
	return false;
}

/* Report whether the response must wait for nodes to catch up. A change to
 * an API key must be in effect everywhere when it is acknowledged. And a mount
 * of this node must be notified of a write before the writer can look for it
 * there. */
static bool must_delay(const struct writes *s, const struct write *w)
{
	const struct cmd_result *result = &w->proposal.result;
	struct host *h = w->request->host;

	if (w->proposal.err || result->err || !h->parts.apply)
		return false;
	if (w->changes_api_keys && !s->is_closing && others_are_behind(w))
		return true;
	if (w->summary.space == TALLY_SPACE_AUTH &&
	    w->summary.type != CMD_SLOTS)
		return host_revision(h) < result->revision;
	if (s->notified >= result->revision)
		return feed_is_notifying(
		    h, w->request->client.tenant, result->revision);
	return feed_has_early(h) && s->notified >= s->overdue &&
	       !apply_stalled(h->parts.apply);
}

static void on_poll(uv_timer_t *timer);

static void on_result(struct proposal *p)
{
	struct write *w = list_of(p, struct write, proposal);
	struct host *h = w->request->host;
	struct writes *s = host_state(h, &propose_service);

	if (w->changes_api_keys)
		w->committed_ms = tally_clock_mono_ms();
	if (!must_delay(s, w)) {
		complete(w);
		return;
	}
	if (w->changes_api_keys && !uv_is_closing((uv_handle_t *)&s->poll))
		(void)uv_timer_start(
		    &s->poll, on_poll, MEMBERS_POLL_MS, MEMBERS_POLL_MS);
	list_add_tail(&s->delayed, &w->delayed);
	if (w->summary.space == TALLY_SPACE_AUTH)
		apply_want(h->parts.apply, apply_executed(h->parts.apply));
}

static int64_t age_ms(const struct write *w)
{
	return (tally_clock_mono_ns() - w->start_ns) / NS_PER_MS;
}

/* Runs before the watches send what has been executed up to now. */
static void on_executed(struct host *h, void *state)
{
	struct writes *s = state;

	s->notified = apply_executed_revision(h->parts.apply);
}

static void complete_delayed(struct host *h, void *state)
{
	struct writes *s = state;

	(void)h;
	list_each_safe(i, next, &s->delayed)
	{
		struct write *w = list_of(i, struct write, delayed);

		if (must_delay(s, w)) {
			if (w->summary.space == TALLY_SPACE_AUTH ||
			    age_ms(w) < NOTIFY_WAIT_MS)
				continue;
			s->overdue = w->proposal.result.revision;
		}
		list_del(i);
		complete(w);
	}
}

static void on_poll(uv_timer_t *timer)
{
	struct writes *s = timer->data;

	complete_delayed(s->host, s);
	if (list_empty(&s->delayed))
		(void)uv_timer_stop(timer);
}

static void on_close(struct host *h, void *state)
{
	struct writes *s = state;

	s->is_closing = true;
	complete_delayed(h, s);
}

/* A disk may hang or stay full, so clients do not wait indefinitely. */
static void on_second(struct host *h, void *state)
{
	struct writes *s = state;

	complete_delayed(h, s);
	list_each_safe(i, next, &s->unanswered)
	{
		struct write *w = list_of(i, struct write, unanswered);

		if (age_ms(w) < RESULT_WAIT_MS)
			break;
		answer(w, TALLY_EUNKNOWN);
	}
}

static void on_init(struct host *h, void *state)
{
	struct writes *s = state;

	s->host = h;
	(void)uv_timer_init(h->opts.loop, &s->poll);
	s->poll.data = s;
	list_init(&s->unanswered);
	list_init(&s->delayed);
}

const struct service propose_service = {
    .size = sizeof(struct writes),
    .init = on_init,
    .on = {[SERVICE_EXECUTED] = on_executed,
	[SERVICE_VISIBLE] = complete_delayed,
	[SERVICE_SECOND] = on_second,
	[SERVICE_CLOSE] = on_close},
};

/* --- Submission */

uint32_t propose_default_mode(const struct request *r, enum tally_kind kind)
{
	const uint32_t mask = r->headers.has_umask ? (uint32_t)r->headers.umask
						   : TALLY_DEFAULT_UMASK;

	return (kind == TALLY_KIND_DIR ? 0777 : 0666) & ~mask;
}

/* Return the value of cmd_caller.parent_mode. */
static uint32_t parent_mode(const struct request *r)
{
	/* A set-group-ID directory must not override the choice of root. */
	if (r->args.common.has_gid &&
	    !(r->client.caller.flags & CMD_CALLER_OWNS_PARENTS))
		return 0;
	/* As in mkdir(1), the owner must be able to fill them. */
	return propose_default_mode(r, TALLY_KIND_DIR) | S_IWUSR | S_IXUSR;
}

void propose_set_target(const struct request *r, struct cmd *cmd)
{
	const struct common_args *a = &r->args.common;
	const struct conf *conf = r->host->opts.conf;

	cmd->space = (uint8_t)r->space;
	cmd->key = r->args.path;
	cmd->at = a->at;
	cmd->ino = a->ino;
	if (cmd_has(cmd->type, CMD_T_TARGET))
		cmd->to.parent = a->parent;
	else
		cmd->parent = a->parent;
	cmd->uid = r->client.uid;
	cmd->gid = r->client.gid;
	if (a->has_perm)
		cmd->mode = a->perm;
	if (a->has_perm && a->strict_perm && !(cmd->flags & CMD_F_CREATE_ONLY))
		cmd->flags |= CMD_F_SAME_MODE;
	cmd->max_size = conf->max_value_size;
	if (r->space == TALLY_SPACE_CACHE)
		cmd->default_ttl_ms = ttl_to_ms(conf->cache.default_ttl_s);
	if (r->headers.has_if_match) {
		cmd->flags |= CMD_F_IF_MATCH;
		cmd->revision = r->headers.if_match;
	}
	if (r->headers.if_absent)
		cmd->flags |= CMD_F_CREATE_ONLY;
}

int propose_expect_revision(
    struct request *r, struct cmd *cmd, uint64_t revision)
{
	if (r->headers.has_if_match)
		return request_fail(r, TALLY_EINVAL,
		    "argument \"revision\" conflicts with If-Match; give only one");
	cmd->flags |= CMD_F_OLD_REVISION;
	cmd->revision = revision;
	return 0;
}

/* Return the user in X-Tally-Caller, for whom a mount acts. */
static struct history_claim mount_user(const struct request *r)
{
	struct tally_bytes text = r->headers.caller;
	uint64_t uid;

	if (!text.len || !args_parse_u64(tally_bytes_cut(&text, ':'), 10, &uid))
		return (struct history_claim){0};
	return (struct history_claim){.is_set = true, .uid = (uint32_t)uid};
}

/* Add what the client says about its user to the name of the node. */
static void add_claim(struct request *r, struct cmd_caller *caller)
{
	struct history_claim claim =
	    r->headers.user.is_set ? r->headers.user : mount_user(r);
	struct tally_buf node = tally_buf(UINT8_MAX);

	if (!r->client.has_key)
		claim =
		    (struct history_claim){.is_set = r->headers.sudo_user.len,
			.uid = caller->author_uid};
	if (!claim.is_set)
		return;
	claim.sudo_user = r->headers.sudo_user;
	tally_buf_put(&node, caller->node.p, caller->node.len);
	history_claim_encode(&claim, &node);
	if (!node.err)
		caller->node = arena_copy(&r->arena, tally_buf_bytes(&node));
	tally_buf_fini(&node);
}

struct tally_bytes propose_idempotency_key(struct request *r)
{
	const struct common_args *a = &r->args.common;
	const struct tally_bytes key =
	    a->has_id ? a->id : r->headers.idempotency_key;
	const uint32_t uid = mount_user(r).uid;
	uint8_t salt[crypto_generichash_KEYBYTES_MIN] = {0}, hash[CMD_HASH_LEN];

	/* A mount's own keys are unique. */
	if (!a->has_id && !r->client.has_credential)
		return key;
	/* Root holds the API key, and may repeat the write without
	 * the mount. */
	if (uid == 0 || !key.len || !r->client.has_key)
		return key;
	put_le32(salt, uid);
	(void)crypto_generichash(
	    hash, sizeof(hash), key.p, key.len, salt, sizeof(salt));
	return arena_copy(&r->arena, tally_bytes(hash, sizeof(hash)));
}

void propose_set_author(struct request *r, struct cmd_caller *caller)
{
	const struct http_peer *peer = http_req_peer(r->http);
	const struct client *c = &r->client;
	const struct node *node = r->host->parts.node;
	char name[MAX((int)USER_NAME_MAX, (int)NET_TEXT_MAX)];

	caller->key_id = c->caller.key_id;
	caller->author_uid = c->has_user ? c->user : peer->uid;
	caller->node = tally_bytes_str(
	    node && *node_name(node) ? node_name(node) : "unnamed");
	caller->name = c->key_name;
	if (!c->has_key) {
		if (peer->is_unix)
			user_name(caller->author_uid, name);
		else
			net_text(c->address, name);
		caller->name = arena_copy(&r->arena, tally_bytes_str(name));
	}
	/* An address is the same author on every node. */
	if (!c->has_key && !peer->is_unix)
		caller->node = tally_bytes("", 1);
	add_claim(r, caller);
}

int propose(struct request *r, struct cmd *cmd, propose_done_fn on_done)
{
	struct writes *s = host_state(r->host, &propose_service);
	struct write *w;
	int err = host_check_writable(r->host, &r->msg);

	if (err)
		return err;
	if (cmd_data_len(cmd) > COMMAND_VALUE_MAX)
		return TALLY_ETOOBIG;
	err = hold_share(r, cmd);
	if (err)
		return err;
	/* Idempotency records belong to the caller,
	 * even in an internal tenant. */
	cmd->caller.key_id = r->client.caller.key_id;
	cmd->caller.alias_id = r->client.caller.alias_id;
	cmd->caller.alias_revision = r->client.caller.alias_revision;
	if (r->client.is_confined)
		cmd->caller.tenant = r->client.tenant;
	if (!cmd->tenant.len) {
		cmd->tenant = r->client.tenant;
		cmd->space = (uint8_t)r->space;
		cmd->caller = r->client.caller;
		cmd->caller.parent_mode = parent_mode(r);
	}
	if (cmd->space != TALLY_SPACE_CACHE && cmd->space != TALLY_SPACE_EVENTS)
		propose_set_author(r, &cmd->caller);
	if (r->op->kind == OP_WRITE) {
		cmd->idem = propose_idempotency_key(r);
		cmd->fence = r->headers.fence;
	}
	cmd->chunk_epoch = r->chunk_epoch;
	w = arena_alloc(&r->arena, sizeof(*w));
	w->proposal.on_done = on_result;
	w->proposal.grows = adds_data(r, cmd);
	w->proposal.is_awaited = feed_has_early(r->host); /* must_delay */
	w->request = r;
	w->changes_api_keys =
	    cmd->type == CMD_TENANT_CREATE || cmd->type == CMD_TENANT_DELETE ||
	    (cmd->space == TALLY_SPACE_AUTH &&
		tally_bytes_eq(cmd->tenant, tally_bytes_str(KEY_STORE_TENANT)));
	w->on_done = on_done;
	w->start_ns = tally_clock_mono_ns();
	audit_summarize(r, cmd, &w->summary);
	if (r->client.data_rate)
		err = pace_propose(r->host, cmd, &w->proposal, &w->ticket,
		    r->client.data_rate, r->http);
	else
		err = host_propose(r->host, cmd, &w->proposal);
	if (err)
		return propose_fail(r, &w->proposal);
	request_ref(r)->has_proposed = true;
	list_add_tail(&s->unanswered, &w->unanswered);
	metrics_add(METRIC_TXN_ACTIVE, 1);
	return 0;
}

int propose_on_target(
    struct request *r, struct cmd *cmd, propose_done_fn on_done)
{
	propose_set_target(r, cmd);
	return propose(r, cmd, on_done);
}

int reply_revision(struct request *r, const struct cmd_result *result)
{
	if (result->has_attr)
		reply_entry_headers(r, &result->attr);
	if (!r->out.len)
		(void)reply_begin(r);
	json_u64(&r->json, "revision", result->revision);
	json_u64(
	    &r->json, "version", result->has_attr ? result->attr.version : 0);
	return reply_send(
	    r, r->op->flags & OP_ACCEPTED ? 202 : 200, REPLY_JSON);
}

int reply_result_attr(struct request *r, const struct cmd_result *result)
{
	if (result->has_attr)
		return reply_attr(r, &result->attr);
	if (r->headers.accepts_raw)
		return reply_send(r, 200, REPLY_RAW);
	json_u64(reply_begin(r), "revision", r->revision);
	return reply_json(r);
}
