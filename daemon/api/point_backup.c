// SPDX-License-Identifier: Apache-2.0
/*
 * Replaces the names of backups in a request's points.
 *
 * A label or `latest` selects only among the backups that hold the request's
 * tenant in a state that this store has had. Other tenants' backups do not
 * exist for a client that may not list them. A client can therefore learn only
 * the IDs and revisions of backups of its own data.
 */
#include <config.h>

#include "daemon/api/point.h"

#include <inttypes.h>
#include <stdio.h>

#include "backup/catalog.h"
#include "daemon/api/auth.h"
#include "daemon/api/past_read.h"
#include "daemon/recovery/backups.h"
#include "daemon/recovery/past.h"

struct search {
	struct job job;
	struct request *request;
	int (*next)(struct request *r);
	const char **arg; /* that is being resolved */
	size_t position;  /* of the next argument to examine */

	/* For the job. */
	struct host *host;
	const char *name;
	const char *tenant;
	bool sees_all;

	/* Its result. */
	char id[BACKUP_ID_LEN + 1];
	enum past_relation relation;
	struct store_state state;
};

int point_fail_foreign(struct tally_errmsg *msg, const char *name)
{
	return tally_fail(msg, TALLY_ERANGE,
	    "%s is from another cluster, which is not an ancestor of this one; "
	    "use `tally restore --from` to read it",
	    name);
}

int point_fail_tenant(
    struct tally_errmsg *msg, const char *name, const char *tenant)
{
	return tally_fail(msg, TALLY_ERANGE,
	    "%s contains only the tenant \"%s\"", name, tenant);
}

/* --- On the thread of a job */

static bool has_tenant(const struct search *s, const struct backup_info *b)
{
	return !*b->tenant || !s->tenant || strcmp(b->tenant, s->tenant) == 0;
}

static int relate(
    struct search *s, const struct backup_info *b, enum past_relation *out)
{
	const double revision =
	    cJSON_GetNumberValue(cJSON_GetObjectItem(b->doc, "revision"));

	return past_relate(
	    s->host, b->cluster_id, revision > 0 ? (uint64_t)revision : 0, out);
}

/* Set s->id to the backup that a label or "latest" names. */
static int choose(struct search *s, const struct backup_inventory *inv)
{
	const bool is_latest = strcmp(s->name, "latest") == 0;
	char ids[8 * (BACKUP_ID_LEN + 2)] = "";
	size_t count = 0, len = 0;

	for (size_t i = inv->count; i-- > 0 && !(is_latest && count);) {
		const struct backup_info *b = &inv->items[i];
		enum past_relation relation;
		int err;

		if ((b->state != BACKUP_COMPLETE &&
			b->state != BACKUP_CORRUPT) ||
		    !has_tenant(s, b) ||
		    (is_latest ? b->is_safety : strcmp(b->label, s->name) != 0))
			continue;
		if ((err = relate(s, b, &relation)))
			return err;
		if (relation != PAST_OWN)
			continue;
		(void)snprintf(s->id, sizeof(s->id), "%s", b->id);
		if (len + BACKUP_ID_LEN + 2 < sizeof(ids))
			len += (size_t)snprintf(ids + len, sizeof(ids) - len,
			    "%s%s", count ? ", " : "", s->id);
		count++;
	}
	if (count > 1)
		return tally_fail(&s->job.msg, TALLY_EINVAL,
		    "%zu backups have the label \"%.100s\"; give the ID of one "
		    "(newest first): %s%s",
		    count, s->name, ids, count > 8 ? ", ..." : "");
	return count ? 0 : TALLY_ENOTFOUND;
}

int point_find_label(struct backups *b, struct host *h, const char *label,
    const char *tenant, char out[BACKUP_ID_LEN + 1], struct tally_errmsg *msg)
{
	struct search s = {.host = h, .name = label, .tenant = tenant};
	struct backup_inventory inv = {0};
	int err = backups_list(b, &inv, NULL, &s.job.msg);

	if (!err && (err = choose(&s, &inv)) == TALLY_ENOTFOUND)
		(void)tally_fail(
		    &s.job.msg, err, "\"%.100s\" is not " POINT_SYNTAX, label);
	backup_inventory_fini(&inv);
	memcpy(out, s.id, sizeof(s.id));
	return err ? tally_fail(msg, err, "%s", s.job.msg.text) : 0;
}

int point_check_backup(
    struct store_txn *t, uint32_t tenant, const struct store_state *state)
{
	struct history_view view;
	int err = history_view_open(t, tenant, state->revision, &view);

	if (!err && view.has_changes && view.time_ns > state->clock_ns)
		err = TALLY_ERANGE;
	history_view_close(&view);
	return err;
}

static int describe(struct search *s, const struct backup_ref *ref)
{
	const struct backup_info *b = ref->info;
	struct tally_errmsg *msg = &s->job.msg;
	struct backup_manifest m;
	char name[PAST_NAME_MAX];
	int err = relate(s, b, &s->relation);

	(void)snprintf(name, sizeof(name), "backup %s", s->id);
	if (err)
		return err;
	if (!has_tenant(s, b))
		return s->sees_all ? point_fail_tenant(msg, name, b->tenant)
				   : TALLY_ENOTFOUND;
	if (s->relation == PAST_FOREIGN)
		return s->sees_all ? point_fail_foreign(msg, name)
				   : TALLY_ENOTFOUND;
	err = backup_store_manifest(ref->store, s->id, &m, msg);
	if (err)
		return err;
	err = backup_manifest_state(&m, &s->state);
	backup_manifest_fini(&m);
	return err;
}

static int run_search(struct job *j)
{
	struct search *s = list_of(j, struct search, job);
	struct backup_inventory inv = {0};
	struct backup_ref ref = {0};
	int err = 0;

	if (backup_id_valid(s->name))
		(void)snprintf(s->id, sizeof(s->id), "%s", s->name);
	else if (!(err = backups_list(job_backups(j), &inv, NULL, &j->msg)))
		err = choose(s, &inv);
	if (!err)
		err = backups_find(job_backups(j), s->id, true, &ref, &j->msg);
	if (!err)
		err = describe(s, &ref);
	backup_ref_fini(&ref);
	backup_inventory_fini(&inv);
	return err;
}

/* --- On the API thread */

/* Report whether the backup's revision stands for its state. It does not if the
 * cluster was rolled back, and has since used that number again. */
static bool is_in_history(const struct search *s)
{
	const struct view *v = &s->request->view;

	if (s->relation != PAST_OWN || s->request->args.common.rebuild)
		return false;
	/* The barrier will wait for it, unless it does not exist. */
	if (s->state.revision > store_state(v->txn)->revision)
		return true;
	return !point_check_backup(v->txn, v->scope.tenant, &s->state);
}

static int fail_search(struct search *s)
{
	struct request *r = s->request;
	const int err = s->job.err;
	char what[100];

	if (err == TALLY_ENOTFOUND && s->name == *s->arg &&
	    !backup_id_valid(s->name) && strcmp(s->name, "latest") != 0)
		return request_fail(r, TALLY_EINVAL,
		    "\"%.100s\" is not " POINT_SYNTAX, s->name);
	if (err == TALLY_ENOTFOUND) {
		(void)snprintf(what, sizeof(what),
		    "backup \"%.60s\" was not found, and so", s->name);
		return request_fail_range(r, what);
	}
	/* Other messages name locations, and a client must not mistake a
	 * bucket's key for its own. */
	if (s->sees_all || err == TALLY_EINVAL)
		r->msg = s->job.msg;
	else
		(void)request_fail(r, err, "cannot search the backups: %s",
		    tally_err_text(err));
	return err == TALLY_EAUTH ? TALLY_EIO : err;
}

static int search_next(struct search *s);

static void on_searched(struct job *j)
{
	struct search *s = list_of(j, struct search, job);
	struct request *r = s->request;
	char *text = arena_alloc(&r->arena, PAST_NAME_MAX);
	struct stored_key key;
	int err = request_open_view(r, 0);

	request_release(r, SHARE_PAST_READS);
	if (!err)
		err = auth_recheck_key(r, r->view.txn, &key);
	if (!err && j->err)
		err = fail_search(s);
	if (!err && !http_req_is_over(r->http)) {
		if (is_in_history(s))
			(void)snprintf(
			    text, PAST_NAME_MAX, "%" PRIu64, s->state.revision);
		else
			(void)snprintf(text, PAST_NAME_MAX,
			    POINT_BACKUP_PREFIX "%s", s->id);
		*s->arg = text;
		err = search_next(s);
	}
	request_finish(r, err);
}

/* Find the next argument from *position on that names a backup to be found. */
static const char **next_backup(
    struct request *r, size_t *position, struct point_spec *out)
{
	const struct op_schema *schema = r->op->schema();

	while (*position <= schema->count) {
		const size_t i = (*position)++;
		const char **arg = &r->args.common.point;

		if (i < schema->count && !(schema->args[i].flags & ARG_POINT))
			continue;
		if (i < schema->count)
			arg = (void *)((char *)r->args.own +
				       schema->args[i].offset);
		if (*arg && point_parse(*arg, out) &&
		    out->kind == POINT_BACKUP &&
		    !(r->args.common.rebuild && backup_id_valid(out->backup)))
			return arg;
	}
	return NULL;
}

static int search_next(struct search *s)
{
	struct request *r = s->request;
	struct point_spec spec;
	int err;

	s->arg = next_backup(r, &s->position, &spec);
	if (!s->arg)
		return s->next(r);
	s->name = spec.backup;
	s->job = (struct job){.run = run_search, .done = on_searched};
	err = host_check_serving(r->host, TALLY_EAGAIN, &r->msg);
	if (!err)
		err = request_hold(r, SHARE_PAST_READS, 1, PAST_READS_MAX);
	if (!err && (err = backups_submit(backups_of(r->host), &s->job)))
		r->msg = s->job.msg;
	if (!err)
		request_ref(r);
	return err;
}

int request_find_backups(struct request *r, int (*next)(struct request *r))
{
	struct point_spec spec;
	size_t position = 0;
	struct search *s;

	if (!next_backup(r, &position, &spec))
		return next(r);
	s = arena_alloc(&r->arena, sizeof(*s));
	*s = (struct search){.request = r,
	    .next = next,
	    .host = r->host,
	    .tenant = (const char *)arena_copy(&r->arena, r->client.tenant).p,
	    .sees_all = request_is_cluster_admin(r) || r->client.may_back_up};
	return search_next(s);
}
