// SPDX-License-Identifier: Apache-2.0
/*
 * Supervision of running requests; see doc/dev/design/access.md.
 *
 * The state machine announces the log index of each command that may end an
 * authorization (apply_access_index). As long as there is none, supervision
 * costs one comparison per read of the store, and nothing for an idle stream.
 *
 * 1. No request reads a state in which its authorization has ended, because
 *    request_set_view checks it in that transaction.
 * 2. No command runs in such a state, because the state machine checks its key
 *    (fsm_check_api_key). A request that has proposed a command is therefore
 *    left alone: its response states truthfully which came first.
 * 3. Everything else is ended by a sweep over the connections, as soon as the
 *    announced command is visible. A connection retains a copy of its last
 *    request's `struct access`, since unsent output outlives the request.
 * 4. A node without contact to a majority learns of no such command, so it
 *    sweeps every second, and ends what its trust no longer covers.
 */
#include <config.h>

#include "daemon/api/revocation.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>

#include "daemon/api/audit.h"
#include "daemon/api/read_barrier.h"
#include "daemon/util/alarm.h"
#include "daemon/util/cluster_clock.h"
#include "fsm/history/history.h"

static_assert(
    sizeof(struct access) <= HTTP_CONTEXT_MAX, "each connection holds a copy");

struct supervisor {
	uint64_t swept_index; /* of the snapshot of the last sweep */
	/* The last confirmation on the monotonic clock, and on the one that
	 * includes suspend; 0 if there was none. */
	tally_msec confirmed_mono_ms, confirmed_boot_ms;
	tally_msec suspended_ms; /* their difference when last read */
	bool has_refused;        /* a key, since the last tick */
};

static struct supervisor *supervisor_of(struct host *h)
{
	return host_state(h, &revocation_service);
}

/* --- Trust */

enum key_trust revocation_trust(struct host *h)
{
	struct supervisor *s;
	tally_msec mono_ms, now_ms;

	if (!h->parts.cluster)
		return KEYS_CONFIRMED;
	s = supervisor_of(h);
	mono_ms = read_barrier_current_at(h);
	now_ms = tally_clock_boot_ms();
	/* A suspend since the last call may have followed the confirmation. */
	if (mono_ms > s->confirmed_mono_ms) {
		s->confirmed_mono_ms = mono_ms;
		s->confirmed_boot_ms = mono_ms + s->suspended_ms;
	}
	s->suspended_ms = now_ms - tally_clock_mono_ms();
	if (!s->confirmed_mono_ms)
		return KEYS_REFUSED;
	now_ms -= s->confirmed_boot_ms;
	if (now_ms < KEY_LEASE_MS)
		return KEYS_CONFIRMED;
	return now_ms <
		       (tally_msec)h->opts.conf->timeouts.key_grace_s * MS_PER_S
		   ? KEYS_IN_GRACE
		   : KEYS_REFUSED;
}

static int explain_trust(
    const struct supervisor *s, int err, struct tally_errmsg *msg)
{
	char age[32] = "since it started";

	if (s->confirmed_mono_ms)
		(void)snprintf(age, sizeof(age), "for %" PRId64 " s",
		    (tally_clock_boot_ms() - s->confirmed_boot_ms) / MS_PER_S);
	return tally_fail(msg, err,
	    "cannot verify the API key: this node has not been in step with a majority %s; "
	    "try again or use another node, and run `tally status` on this node's socket for the cause",
	    age);
}

int revocation_fail_unconfirmed(struct request *r)
{
	struct supervisor *s = supervisor_of(r->host);

	s->has_refused = true;
	return explain_trust(s,
	    r->op->kind == OP_WRITE ? TALLY_ENOQUORUM : TALLY_EAGAIN, &r->msg);
}

/* --- Admission */

/* Report whether r only reads the present state of this node. */
static bool is_local_read(const struct request *r)
{
	const struct op *op = r->op;

	if (op->role < OP_READONLY || !(op->methods & OP_GET) || op->slow)
		return false;
	/* Backups and earlier points are not the present state. */
	return !(op->flags & OP_BACKUP_GROUP) && !r->args.common.point;
}

static bool needs_majority(const struct request *r)
{
	const char *consistency = r->args.common.consistency;

	return r->op->barrier &&
	       (!consistency || strcmp(consistency, "linearizable") == 0);
}

int revocation_admit(struct request *r)
{
	const struct client *c = &r->client;
	struct apply *apply = r->host->parts.apply;
	struct access *a = &r->access;

	a->is_local_read = is_local_read(r);
	if (c->key_may_be_revoked && (!a->is_local_read || needs_majority(r)))
		return revocation_fail_unconfirmed(r);
	if (!apply)
		return 0;
	a->op = r->op;
	a->revision = apply_executed_revision(apply);
	a->is_repeatable = http_req_method(r->http) <= HTTP_M_HEAD;
	a->tenant_len = (uint8_t)MIN(c->tenant.len, sizeof(a->tenant));
	memcpy(a->tenant, c->tenant.p, a->tenant_len);
	if (!a->has_key)
		a->index = apply_visible(apply);
	http_req_set_owner(r->http, r, a, sizeof(*a));
	return 0;
}

/* --- Checks */

static int check_key(
    const struct access *a, struct store_txn *t, struct tally_errmsg *msg)
{
	struct stored_key key;
	const int err = key_find_root(t, a->key, &key);

	if (err && err != TALLY_ENOTFOUND)
		return err;
	/* A new alias may have the ID of a revoked one. */
	if (err || key.state != KEY_ACTIVE ||
	    key.alias_revision != a->alias_revision)
		return tally_fail(msg, TALLY_EAUTH,
		    "the API key was revoked or disabled, or has expired");
	return 0;
}

/* A request never passes from a tenant to its successor. */
static int check_identity(const struct access *a,
    const struct query_scope *scope, struct tally_errmsg *msg)
{
	if (a->has_seen_tenant &&
	    (!scope->tenant || scope->created != a->tenant_created))
		return tally_fail(
		    msg, TALLY_ENOTENANT, "the tenant has been deleted");
	return 0;
}

static int check_tenant(
    const struct access *a, struct store_txn *t, struct tally_errmsg *msg)
{
	struct history_window window;
	struct query_scope scope;
	int err = query_scope(
	    t, TALLY_SPACE_KEYS, tally_bytes(a->tenant, a->tenant_len), &scope);

	if (!err)
		err = check_identity(a, &scope, msg);
	/* Watches survive a clearing, since they report its deletions. */
	if (err || !(a->op->flags & OP_TENANT) || !op_is_transfer(a->op))
		return err;
	err = history_window(t, scope.tenant, &window);
	if (!err && window.account.last_clear > a->revision)
		return tally_fail(msg, TALLY_EAGAIN,
		    "the tenant was cleared during the transfer");
	return err;
}

static int check(
    struct access *a, struct store_txn *t, struct tally_errmsg *msg)
{
	int err = a->has_key ? check_key(a, t, msg) : 0;

	if (!err)
		err = check_tenant(a, t, msg);
	if (!err)
		a->index = store_state(t)->applied_index;
	return err;
}

/* The command that removes an expired key follows a little later. */
static bool has_expired(const struct access *a)
{
	return a->expires_at_ms &&
	       a->expires_at_ms <= cluster_clock_ns() / NS_PER_MS;
}

static bool is_outdated(const struct request *r)
{
	return apply_access_index(r->host->parts.apply) > r->access.index;
}

bool revocation_is_pending(const struct request *r)
{
	return r->access.has_key && (is_outdated(r) || has_expired(&r->access));
}

/* Bind r to the tenant of its view. */
static int check_view(struct request *r)
{
	const struct query_scope *scope = &r->view.scope;
	struct access *a = &r->access;

	if (tally_tenant_is_default(r->client.tenant) || r->op->may_lack_tenant)
		return 0;
	if (a->has_seen_tenant)
		return check_identity(a, scope, &r->msg);
	/* The view of a write may be outdated, so the state machine decides. */
	if (!scope->tenant)
		return r->op->kind == OP_WRITE
			   ? 0
			   : request_fail_tenant(r, r->client.tenant);
	a->has_seen_tenant = true;
	a->tenant_created = scope->created;
	a->index = MAX(a->index, store_state(r->view.txn)->applied_index);
	if (a->op)
		http_req_set_owner(r->http, r, a, sizeof(*a));
	return 0;
}

static bool needs_recheck(struct request *r, struct store_txn *t)
{
	const struct access *a = &r->access;

	/* A refusal would hide the result of a change that was proposed. */
	if (!a->op || r->has_proposed)
		return false;
	if (!is_outdated(r) && !has_expired(a))
		return false;
	/* An older state cannot overrule the last check. */
	return store_state(t)->applied_index >= a->index;
}

int revocation_check(struct request *r, struct store_txn *t)
{
	struct access *a = &r->access;
	int err = 0;

	if (needs_recheck(r, t))
		err = check(a, t, &r->msg);
	return err ? err : check_view(r);
}

/* --- Sweeps */

struct sweep {
	struct host *host;
	enum key_trust trust;
};

/* Report whether a request with an API key may continue at this trust. */
static bool may_continue(const struct access *a, enum key_trust trust)
{
	/* A change that has begun is not interrupted by a mere election. */
	if (trust == KEYS_IN_GRACE)
		return !a->is_repeatable || a->is_local_read;
	return trust != KEYS_REFUSED;
}

static int judge(
    const struct sweep *w, struct access *a, struct tally_errmsg *msg)
{
	struct store_txn *t;
	int err;

	if (a->has_key && !may_continue(a, w->trust))
		return explain_trust(supervisor_of(w->host),
		    a->is_repeatable ? TALLY_EAGAIN : TALLY_EUNKNOWN, msg);
	/* Handlers that were ended may have renewed the shared snapshot. */
	err = host_snapshot_latest(w->host, &t);
	if (!err && store_state(t)->applied_index < a->index)
		return 0; /* it was checked in a borrowed transaction */
	return err ? err : check(a, t, msg);
}

static void end_request(
    struct http_conn *c, struct request *r, int err, struct tally_errmsg *msg)
{
	const bool is_backlogged = http_conn_is_backlogged(c);

	if (err == TALLY_EAUTH)
		audit_refusal(r, err);
	/* Its job may have proposed commands. */
	if (err == TALLY_EAUTH && r->op->slow && r->op->kind == OP_WRITE)
		tally_fail_prefix(msg, "the request may be partly done");
	if (r->on_revoked && !is_backlogged && tally_err_http(err) < 500)
		r->on_revoked(r->revoked_arg, msg->text);
	else if (is_backlogged || http_req_status(r->http))
		http_conn_cut(c);
	else
		http_conn_refuse(c, err, *msg->text ? msg->text : NULL);
}

static void on_connection(
    struct http_conn *c, void *context, void *owner, void *arg)
{
	struct request *r = owner;
	struct access *a = r ? &r->access : context;
	struct tally_errmsg msg;
	int err;

	msg.text[0] = '\0';
	if (!a->op || (r && r->has_proposed && !http_req_status(r->http)))
		return;
	err = judge(arg, a, &msg);
	if (!err)
		return;
	if (r) {
		end_request(c, request_ref(r), err, &msg);
		request_unref(r);
	} else if (http_conn_is_backlogged(c)) {
		http_conn_cut(c);
	}
}

static void sweep(struct host *h, struct supervisor *s, enum key_trust trust)
{
	s->swept_index = apply_visible(h->parts.apply);
	http_server_visit(h->http, on_connection, &(struct sweep){h, trust});
}

static void on_visible(struct host *h, void *state)
{
	struct supervisor *s = state;
	struct apply *apply = h->parts.apply;

	if (apply_access_index(apply) > s->swept_index &&
	    apply_visible(apply) > s->swept_index)
		sweep(h, s, revocation_trust(h));
}

static void on_second(struct host *h, void *state)
{
	struct supervisor *s = state;
	const enum key_trust trust = revocation_trust(h);

	if (trust == KEYS_CONFIRMED)
		alarm_clear(ALARM_KEYS_REFUSED);
	else
		sweep(h, s, trust);
	if (trust == KEYS_REFUSED && s->has_refused)
		alarm_raise(ALARM_KEYS_REFUSED,
		    "API keys are refused, because this node cannot confirm them with a majority");
	s->has_refused = false;
}

const struct service revocation_service = {
    .size = sizeof(struct supervisor),
    .on = {[SERVICE_VISIBLE] = on_visible, [SERVICE_SECOND] = on_second},
};
