// SPDX-License-Identifier: Apache-2.0
/* Creating, listing and deleting tenants.
 *
 * A deletion is one command that is repeated until nothing is left
 * (fsm/tenant/tenant.h). The node that received the request repeats it while
 * the client waits. The leader also searches for unfinished deletions, so that
 * one survives its client, its node, and a restore from a backup that was taken
 * meanwhile. */
#include <config.h>

#include "daemon/handlers/tenant/account.h"

#include <inttypes.h>
#include <stdio.h>

#include "wire/api/units.h"

enum {
	DELETE_BATCH = 2000, /* records per command */
	SEARCH_BATCH = 2048, /* tenants that the leader examines per second */
};

struct tenant_id {
	uint8_t name[TALLY_TENANT_MAX];
	size_t len;
	uint64_t created;
};

/* In the arena of its request, to which it holds a reference while it waits. */
struct deletion {
	struct list node;
	struct request *request;
	struct tenant_id tenant;
	struct query_limits usage;
	uint64_t changes, api_keys;
};

struct deletions {
	struct host *host;
	struct list waiting; /* they take turns */
	struct proposal proposal;
	bool is_proposing;
	struct tenant_id proposed;
	struct tenant_id searched; /* the last tenant that was examined */
	bool has_found;            /* and it is being deleted */
	unsigned search_left;
};

static struct tally_bytes name_of(const struct tenant_id *t)
{
	return tally_bytes(t->name, t->len);
}

static void set_id(struct tenant_id *out, struct tally_bytes name,
    const struct fsm_tenant *tenant)
{
	out->len = name.len < sizeof(out->name) ? name.len : sizeof(out->name);
	memcpy(out->name, name.p, out->len);
	out->created = tenant->created;
}

static bool is_same(const struct tenant_id *a, const struct tenant_id *b)
{
	return a->created == b->created &&
	       tally_bytes_eq(name_of(a), name_of(b));
}

/* --- Creating and listing */

static int on_created(struct request *r, const struct cmd_result *result)
{
	json_bytes(reply_begin(r), "tenant", r->named_tenant);
	json_u64(&r->json, "revision", result->revision);
	return reply_json(r);
}

int handle_tenant_create(struct request *r, const struct tenant_create_args *a)
{
	struct cmd cmd = {.type = CMD_TENANT_CREATE,
	    .space = TALLY_SPACE_AUTH,
	    .tenant = a->tenant};

	r->named_tenant = a->tenant;
	return propose(r, &cmd, on_created);
}

static int put_tenant(
    struct tally_bytes name, const struct fsm_tenant *tenant, void *arg)
{
	struct request *r = arg;
	struct query_limits l;
	int err = query_limits(r->view.txn, name, &l);

	if (err || tenant_is_internal(name))
		return err;
	json_object(&r->json, NULL);
	json_bytes(&r->json, "name", name);
	json_str(
	    &r->json, "state", tenant->is_deleting ? "deleting" : "active");
	json_u64(&r->json, "entries", l.used[QUOTA_ENTRIES]);
	json_u64(&r->json, "bytes", l.used[QUOTA_BYTES]);
	if (tenant->created)
		json_time(&r->json, "created", tenant->created_ns);
	json_end(&r->json);
	return r->out.err;
}

static int put_other(
    struct tally_bytes name, const struct fsm_tenant *tenant, void *arg)
{
	return tally_tenant_is_default(name) ? 0
					     : put_tenant(name, tenant, arg);
}

/* The default tenant is first, and need not have a record. */
int handle_tenant_list(struct request *r)
{
	int err;

	json_array(reply_begin(r), "tenants");
	err =
	    put_tenant(tally_bytes_str("default"), &(struct fsm_tenant){0}, r);
	if (!err)
		err = tenant_each(
		    r->view.txn, tally_bytes(NULL, 0), put_other, r);
	json_end(&r->json);
	return err ? err : reply_json_line(r);
}

/* --- Repeating the command */

static struct cmd delete_command(const struct tenant_id *t)
{
	return (struct cmd){.type = CMD_TENANT_DELETE,
	    .space = TALLY_SPACE_AUTH,
	    .tenant = name_of(t),
	    .tenant_delete = {
		.created = t->created, .max_records = DELETE_BATCH}};
}

static int reply_deletion(const struct deletion *d, bool is_preview)
{
	struct request *r = d->request;
	const uint64_t *used = d->usage.used;
	char message[400];

	(void)snprintf(message, sizeof(message),
	    "%s tenant \"%.*s\" with %" PRIu64 " entries (%s), %" PRIu64
	    " changes in its history and %" PRIu64 " API keys; %s",
	    is_preview ? "would delete" : "deleted", (int)d->tenant.len,
	    (const char *)d->tenant.name, used[QUOTA_ENTRIES],
	    units_bytes((double)used[QUOTA_BYTES]).text, d->changes,
	    d->api_keys,
	    is_preview ? "only a backup can undo this; add --yes to confirm"
		       : "backups and the archive retain their copies");
	json_bool(reply_begin(r), "dry_run", is_preview);
	json_bytes(&r->json, "tenant", name_of(&d->tenant));
	json_u64(&r->json, "entries", used[QUOTA_ENTRIES]);
	json_u64(&r->json, "bytes", used[QUOTA_BYTES]);
	json_u64(&r->json, "changes", d->changes);
	json_u64(&r->json, "api_keys", d->api_keys);
	json_u64(&r->json, "revision", r->revision);
	json_str(&r->json, "message", message);
	return reply_json(r);
}

static void finish(struct deletion *d, int err)
{
	list_del(&d->node);
	request_finish(d->request,
	    err ? request_fail(d->request, err,
		      "the deletion has begun, but was interrupted (%s); "
		      "the leader continues it, see `tally tenant list`",
		      tally_err_text(err))
		: reply_deletion(d, false));
}

static void on_batch(struct proposal *p);

static void propose_next(struct deletions *s)
{
	struct list *next;
	struct cmd cmd;

	if (s->is_proposing || s->host->is_stopping)
		return;
	if ((next = list_pop(&s->waiting))) {
		list_add_tail(&s->waiting, next);
		s->proposed = list_of(next, struct deletion, node)->tenant;
	} else if (s->has_found) {
		s->proposed = s->searched;
	} else {
		return;
	}
	cmd = delete_command(&s->proposed);
	s->proposal = (struct proposal){.on_done = on_batch};
	s->is_proposing = !host_propose(s->host, &cmd, &s->proposal);
}

/* A batch that was not replicated is repeated within a second. */
static void on_batch(struct proposal *p)
{
	struct deletions *s = list_of(p, struct deletions, proposal);
	const bool has_ended = !p->err && (p->result.err || !p->result.number);
	const bool was_replicated = !p->err;

	list_each_safe(i, next, &s->waiting)
	{
		struct deletion *d = list_of(i, struct deletion, node);

		if (!has_ended || !is_same(&d->tenant, &s->proposed))
			continue;
		request_set_revision(d->request, p->result.revision);
		finish(d, p->result.err);
	}
	if (has_ended && is_same(&s->searched, &s->proposed))
		s->has_found = false;
	host_proposal_fini(p);
	s->is_proposing = false;
	if (was_replicated)
		propose_next(s);
}

static int on_searched(
    struct tally_bytes name, const struct fsm_tenant *tenant, void *arg)
{
	struct deletions *s = arg;

	set_id(&s->searched, name, tenant);
	s->has_found = tenant->is_deleting;
	return s->has_found || !--s->search_left ? TALLY_EINTR : 0;
}

static void search(struct deletions *s)
{
	const struct tenant_id after = s->searched;
	struct store_txn *t;

	s->search_left = SEARCH_BATCH;
	if (host_snapshot_latest(s->host, &t) ||
	    tenant_each(t, name_of(&after), on_searched, s) != TALLY_EINTR)
		s->searched.len = 0;
}

static void on_second(struct host *h, void *state)
{
	struct deletions *s = state;

	list_each_safe(i, next, &s->waiting)
	{
		struct deletion *d = list_of(i, struct deletion, node);

		if (http_req_is_over(d->request->http))
			finish(d, TALLY_EINTR);
	}
	if (!node_ready(h->parts.node))
		s->has_found = false;
	else if (!s->has_found)
		search(s);
	propose_next(s);
}

static void on_drain(struct host *h, void *state)
{
	struct deletions *s = state;

	(void)h;
	list_each_safe(i, next, &s->waiting)
	{
		finish(list_of(i, struct deletion, node), TALLY_EUNKNOWN);
	}
}

static void on_init(struct host *h, void *state)
{
	struct deletions *s = state;

	s->host = h;
	list_init(&s->waiting);
}

const struct service tenant_service = {.size = sizeof(struct deletions),
    .init = on_init,
    .on = {[SERVICE_SECOND] = on_second,
	[SERVICE_DRAIN] = on_drain,
	[SERVICE_CLOSE] = on_drain}};

/* --- The request to delete */

static int on_marked(struct request *r, const struct cmd_result *result)
{
	struct deletions *s = host_state(r->host, &tenant_service);
	struct deletion *d = r->context;

	if (!result->number)
		return reply_deletion(d, false);
	(void)request_ref(r);
	list_add_tail(&s->waiting, &d->node);
	if (r->host->is_stopping)
		on_drain(r->host, s);
	propose_next(s);
	return 0;
}

static int count_key(const struct stored_key *key, void *arg)
{
	struct deletion *d = arg;

	d->api_keys += tally_bytes_eq(key->record.tenant, name_of(&d->tenant));
	return 0;
}

static int measure(struct deletion *d, uint32_t id)
{
	struct store_txn *t = d->request->view.txn;
	struct history_window w = {0};
	int err = query_limits(t, name_of(&d->tenant), &d->usage);

	if (!err)
		err = history_window(t, id, &w);
	d->changes = w.account.changes;
	return err ? err : key_list(t, count_key, d);
}

int handle_tenant_delete(struct request *r, const struct tenant_delete_args *a)
{
	struct deletion *d = r->context = arena_alloc(&r->arena, sizeof(*d));
	struct fsm_tenant tenant;
	struct cmd cmd;
	int err = tenant_get(r->view.txn, a->tenant, &tenant);

	if (tally_tenant_is_default(a->tenant))
		return request_fail(r, TALLY_EINVAL,
		    "the default tenant cannot be deleted; `tally clear default` empties it");
	if (!err && !tenant.id)
		err = request_fail(r, TALLY_ENOTENANT,
		    "there is no tenant \"%.*s\"; see `tally tenant list`",
		    (int)a->tenant.len, (const char *)a->tenant.p);
	d->request = r;
	set_id(&d->tenant, a->tenant, &tenant);
	if (err || (err = measure(d, tenant.id)))
		return err;
	cmd = delete_command(&d->tenant);
	cmd.fence = r->headers.fence;
	return a->yes ? propose(r, &cmd, on_marked) : reply_deletion(d, true);
}
