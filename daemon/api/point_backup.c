// SPDX-License-Identifier: Apache-2.0
/*
 * Replaces the names of backups in a request's points.
 *
 * A label or `latest` selects only among the backups of this cluster and its
 * ancestors that hold the request's tenant. Other backups do not exist for a
 * client that may not list them. A client can therefore learn only the IDs and
 * revisions of backups of its own data.
 */
#include <config.h>

#include "daemon/api/point.h"

#include <inttypes.h>
#include <stdio.h>

#include "daemon/api/past_read.h"
#include "daemon/api/reply.h"
#include "daemon/recovery/past.h"

struct search {
	struct job job;
	struct request *request;
	int (*next)(struct request *r);
	const char **arg; /* that is being resolved */
	size_t position;  /* of the next argument to examine */

	/* For the job. */
	const char *name;
	const char *tenant;
	bool sees_all;
	struct past_backup found;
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

void point_warn(struct request *r, const struct tally_errmsg *warning)
{
	char text[200]; /* libtally accepts a little more */

	(void)snprintf(text, sizeof(text), "%.199s", warning->text);
	for (char *p = text; *p; p++)
		if (*p < ' ' || *p > '~')
			*p = '?';
	if (*text)
		reply_header(r, "X-Tally-Warning: %s", text);
}

/* --- On the thread of a job */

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

static int run_search(struct job *j)
{
	struct search *s = list_of(j, struct search, job);
	const struct manifest *m = &s->found.manifest;
	char name[PAST_NAME_MAX];
	int err = past_find_backup(
	    j->arg, s->name, s->tenant, &j->progress, &s->found, &j->msg);

	if (err)
		return err;
	(void)snprintf(name, sizeof(name), "backup %s", m->id);
	if (*m->tenant && s->tenant && strcmp(m->tenant, s->tenant) != 0)
		err = point_fail_tenant(&j->msg, name, m->tenant);
	else if (s->found.relation == PAST_FOREIGN)
		err = point_fail_foreign(&j->msg, name);
	return err && !s->sees_all ? TALLY_ENOTFOUND : err;
}

/* --- On the API thread */

/* Report whether the backup's revision stands for its state. It does not if the
 * cluster was rolled back, and has since used that number again. */
static bool is_in_history(const struct search *s)
{
	const struct view *v = &s->request->view;

	if (s->found.relation != PAST_OWN || s->request->args.common.rebuild)
		return false;
	/* The barrier will wait for it, unless it does not exist. */
	if (s->found.manifest.state.revision > store_state(v->txn)->revision)
		return true;
	return !point_check_backup(
	    v->txn, v->scope.tenant, &s->found.manifest.state);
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
	if (s->sees_all)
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
	int err = request_open_view(r, 0);

	request_release(r, SHARE_PAST_READS);
	if (!err && j->err)
		err = fail_search(s);
	if (!err && !http_req_is_over(r->http)) {
		if (is_in_history(s))
			(void)snprintf(text, PAST_NAME_MAX, "%" PRIu64,
			    s->found.manifest.state.revision);
		else
			(void)snprintf(text, PAST_NAME_MAX,
			    POINT_BACKUP_PREFIX "%s", s->found.manifest.id);
		*s->arg = text;
		if (s->sees_all)
			point_warn(r, &s->found.warning);
		err = search_next(s);
	}
	request_finish(r, err);
}

/* Parse a point into *out, and report whether it is a backup to be found. */
static bool needs_lookup(
    const struct request *r, const char *text, struct point_spec *out)
{
	if (!point_parse(text, out) || out->kind != POINT_BACKUP)
		return false;
	/* A rebuild takes a backup's ID as it is. */
	return !(r->args.common.rebuild && backup_id_valid(out->backup));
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
		if (*arg && needs_lookup(r, *arg, out))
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
	if (!err && (err = past_submit(r->host, &s->job)))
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
	    .tenant = arena_string(&r->arena, r->client.tenant),
	    .sees_all = request_is_cluster_admin(r) || r->client.may_back_up};
	return search_next(s);
}
