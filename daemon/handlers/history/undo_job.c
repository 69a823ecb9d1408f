// SPDX-License-Identifier: Apache-2.0
/* The steps of a revert or restore that run on a job thread; see undo.h. */
#include <config.h>

#include "daemon/handlers/history/undo_priv.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>

#include "base/log.h"
#include "base/text.h"
#include "daemon/api/point.h"
#include "daemon/consensus/budget.h"
#include "daemon/recovery/job_command.h"
#include "daemon/util/cluster_clock.h"
#include "daemon/util/user_name.h"
#include "fsm/effect.h"
#include "fsm/history/history_edit.h"
#include "wire/api/name.h"

/* --- backups */

static int find_backup(struct run *r, const char *name, struct past_backup *out)
{
	struct undo *u = r->undo;
	int err = past_find_backup(u->host, name, *r->tenant ? r->tenant : NULL,
	    &u->job.progress, out, r->msg);

	if (err == TALLY_ENOTFOUND && name == u->point &&
	    !backup_id_valid(name) && strcmp(name, "latest") != 0)
		tally_fail_prefix(
		    r->msg, "\"%.100s\" is not " POINT_SYNTAX, name);
	/* Clients would repeat the request after a 503. */
	return err == TALLY_EAGAIN || err == TALLY_ECONN ? TALLY_EIO : err;
}

static bool holds_scope(const struct run *r, const struct past_backup *b)
{
	const char *tenant = b->manifest.tenant;

	return !*tenant ||
	       tally_bytes_eq(tally_bytes_str(tenant), r->cmd->tenant);
}

static int find_saved(struct run *r)
{
	struct past_backup *b = &r->undo->saved;
	int err = find_backup(r, r->undo->saved_name, b);

	if (!err &&
	    (b->relation != PAST_OWN || b->manifest.status != BACKUP_COMPLETE))
		return tally_fail(r->msg, TALLY_EINVAL,
		    "the --saved backup %s is corrupt or not from this cluster",
		    b->manifest.id);
	r->cmd->undo.saved_revision = b->manifest.state.revision;
	return err;
}

/* --- points */

/* A time resolves to a tenant's last change until then, so the state of all
 * tenants is at the highest of these revisions. */
struct resolution {
	struct run *run;
	const char *text;
	struct resolved_point *out;
	bool has_tenants;
};

static int on_tenant(
    struct tally_bytes name, const struct query_holdings *h, void *arg)
{
	struct resolution *e = arg;
	const struct manifest *backup = &e->run->undo->backup.manifest;
	struct resolved_point p = {0};
	struct query_scope s;
	int err = query_scope(e->run->txn, TALLY_SPACE_KEYS, name, &s);

	(void)h;
	if (!err && *backup->id)
		return point_check_backup(
		    e->run->txn, s.tenant, &backup->state);
	if (!err)
		err = point_resolve(
		    e->run->txn, s.tenant, e->text, &p, e->run->msg);
	if (err || !e->has_tenants || p.revision > e->out->revision)
		*e->out = p;
	e->has_tenants = true;
	return err;
}

static int resolve(struct run *r, const char *text, struct resolved_point *out)
{
	struct resolution e = {r, text, out, false};
	int err = r->cmd->tenant.len ? on_tenant(r->cmd->tenant, NULL, &e)
				     : query_holdings(r->txn, on_tenant, &e);

	if (err || e.has_tenants || *r->undo->backup.manifest.id)
		return err;
	return point_resolve(r->txn, 0, text, out, r->msg);
}

/* Like resolve, but a time before a complete history selects its beginning, and
 * one whose state was lost selects the revision before the loss. */
static int resolve_bound(struct run *r, const char *text, uint64_t *out)
{
	struct resolved_point p = {0};
	struct point_spec spec;
	int err = resolve(r, text, &p);

	*out = p.revision;
	if (p.is_too_old && p.revision && text == r->undo->since &&
	    point_parse(text, &spec)) {
		err = expired_offer_restore(&r->expired, undo_space(r->cmd),
		    r->cmd->key, spec.revision);
		r->expired.need.time_ns = p.time_ns;
		return err ? err : TALLY_ERANGE;
	}
	return err == TALLY_ERANGE &&
		       (p.is_lost || (p.is_too_old && !p.revision))
		   ? 0
		   : err;
}

/* --- edits */

static void add_range(struct run *r, uint64_t first, uint64_t last)
{
	tally_buf_le64(&r->ranges, first);
	tally_buf_le64(&r->ranges, last);
}

/* Select the edit that a search with the result err has found, unless the range
 * from first to last contains it, and finish the reader. Returns err. */
static int add_edit(struct run *r, struct edit_reader *found, int err,
    uint64_t first, uint64_t last)
{
	const struct history_edit *e = &found->edit;
	const struct edit_name name = edit_name(e);
	size_t count;
	const uint64_t *all = edit_revisions(e, &count);

	if (!err && (e->first < first || e->last > last)) {
		for (size_t i = 0, run = 0; i < count; i++)
			if (i + 1 == count || all[i + 1] != all[i] + 1) {
				add_range(r, all[run], all[i]);
				run = i + 1;
			}
		if (!r->edits.len ||
		    strcmp((char *)r->edits.p + r->edits.len - sizeof(name),
			name.text) != 0)
			tally_buf_put(&r->edits, &name, sizeof(name));
	}
	edit_reader_fini(found);
	return err;
}

/* Select all revisions of a range that is no edit's. The client must confirm
 * that, because it may mean an edit of which a purge has taken a part. */
static int add_whole_range(struct run *r, uint64_t first, uint64_t last)
{
	if (first < last && !r->cmd->undo.author.len)
		return tally_fail(r->msg, TALLY_EINVAL,
		    "%" PRIu64 "-%" PRIu64
		    " is not the range of an edit, or no longer; "
		    "take one from `tally history`, or add --author, or --exact to revert all these revisions",
		    first, last);
	add_range(r, first, last);
	return 0;
}

/* Select a range: if it is that of an edit, then only that edit. Either end may
 * lie within a save, of which a part must not be undone. In all tenants, the
 * only edits are those that have batches. */
static int resolve_range(
    struct run *r, uint32_t tenant, uint64_t first, uint64_t last)
{
	const struct edit_scope scope = {
	    .tenant = tenant, .path = r->cmd->key, .space = undo_space(r->cmd)};
	struct edit_reader found;
	int err = TALLY_ENOTFOUND;

	if (first < last && (tenant || !r->cmd->tenant.len))
		err = add_edit(r, &found,
		    edit_find_batches(r->txn, tenant, first, last, &found), 0,
		    0);
	if (err != TALLY_ENOTFOUND)
		return err;
	if (first < last && r->undo->selects_edits)
		err = add_edit(r, &found,
		    edit_find_range(r->txn, &scope, first, last, &found), 0, 0);
	if (err == TALLY_ENOTFOUND)
		err = add_whole_range(r, first, last);
	if (!r->undo->selects_edits)
		return err;
	for (int i = 0;
	     i < 1 + (first < last) && (!err || err == TALLY_ENOTFOUND); i++)
		err = add_edit(r, &found,
		    edit_find_save(r->txn, tenant, i ? last : first, &found),
		    first, last);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Replace the ranges of the command with the revisions of whole edits. */
static int resolve_edits(struct run *r, uint32_t tenant)
{
	struct cmd_undo *u = &r->cmd->undo;
	const struct edit_scope scope = {
	    .tenant = tenant, .path = r->cmd->key, .space = undo_space(r->cmd)};
	struct tally_reader in = tally_reader(u->ranges.p, u->ranges.len);
	struct edit_reader found;
	int err = 0;

	if (!in.left) {
		err = edit_find_latest(r->txn, &scope, &found);
		if (!err)
			err = expired_check_removal(
			    &r->expired, tenant, found.edit.first);
		if (!err)
			err =
			    undo_guard(r->txn, &scope, &found.edit, &r->doubt);
		err = add_edit(r, &found, err, 0, 0);
		if (err == TALLY_ENOTFOUND)
			return expired_refuse_latest(&r->expired, tenant);
	}
	while (!err && in.left) {
		const uint64_t first = rd_le64(&in), last = rd_le64(&in);

		if (first <= r->first) /* the plan refuses it */
			add_range(r, first, last);
		else
			err = resolve_range(r, tenant, first, last);
	}
	if (err == TALLY_ERANGE && !r->expired.has_need)
		return expired_refuse_pieces(&r->expired, tenant);
	if (err || (err = r->ranges.err) || (err = r->edits.err))
		return err;
	u->ranges = tally_bytes(r->ranges.p,
	    undo_merge_ranges(r->ranges.p, r->ranges.len / UNDO_RANGE_LEN));
	return 0;
}

/* --- the selection */

static int resolve_revert(struct run *r)
{
	const struct undo *u = r->undo;
	struct fsm_tenant tenant = {0};
	struct history_window w;
	int err = r->cmd->tenant.len
		      ? tenant_get_active(r->txn, r->cmd->tenant, &tenant)
		      : 0;

	r->expired = (struct undo_expired){.txn = r->txn,
	    .cmd = r->cmd,
	    .msg = r->msg,
	    .may_restore = u->may_restore};
	if (!err && u->since)
		err = resolve_bound(r, u->since, &r->cmd->undo.first);
	if (!err)
		err = point_include_listed(r->txn,
		    &(struct edit_scope){tenant.id, r->cmd->key,
			undo_space(r->cmd), r->cmd->undo.author},
		    u->since, &r->cmd->undo.first);
	r->cmd->undo.first += u->since != NULL;
	if (!err && !r->is_retry)
		err = undo_resume(r, tenant.id);
	if (err || r->cmd->undo.batch.base)
		return err;
	r->cmd->undo.last = UINT64_MAX;
	if (u->until)
		err = resolve_bound(r, u->until, &r->cmd->undo.last);
	/* Its confirmation must not select what is written afterwards. */
	if (u->is_dry_run && !u->until && !u->revisions && !u->selects_edits)
		r->cmd->undo.last = store_state(r->txn)->revision;
	if (!err && !(err = history_window(r->txn, tenant.id, &w)))
		r->first = r->expired.first = w.first;
	if (err || u->is_exact || (!u->selects_edits && !u->revisions))
		return err;
	return resolve_edits(r, tenant.id);
}

/* The history of a deleted tenant went with it. Fail if the restore may need
 * that: it covers all tenants, or one that did not exist at the point. */
static int check_deletions(struct run *r, const struct resolved_point *p)
{
	const struct tally_bytes name = r->cmd->tenant;
	struct fsm_tenant tenant = {0};
	uint64_t revision;
	int64_t time_ns;
	int err = tenant_last_deletion(r->txn, &revision, &time_ns);

	if (!err && name.len)
		err = tenant_get_active(r->txn, name, &tenant);
	if (err == TALLY_ENOTENANT) {
		r->undo->is_outside = true;
		return tally_fail(r->msg, TALLY_ERANGE,
		    "there is no tenant \"%.*s\" (see `tally tenant create`), so it has no history",
		    (int)name.len, (const char *)name.p);
	}
	if (name.len) {
		revision = MIN(revision, tenant.created);
		time_ns = MIN(time_ns, tenant.created_ns);
	}
	if (err || (p->time_ns ? p->time_ns >= time_ns
			       : r->cmd->undo.revision >= revision))
		return err;
	r->undo->is_outside = true;
	return tally_fail(r->msg, TALLY_ERANGE,
	    "a tenant was deleted with its history after that point, "
	    "so the history can restore only a tenant that existed then (-t NAME)");
}

static int resolve_restore(struct run *r)
{
	struct undo *u = r->undo;
	struct resolved_point p = {0};
	struct point_spec spec;
	int err;

	err = resolve(r, u->point, &p);
	r->cmd->undo.revision = p.revision;
	if (*u->backup.manifest.id) {
		r->cmd->undo.revision = u->backup.manifest.state.revision;
		u->is_outside = err == TALLY_ERANGE;
		return err ? err : check_deletions(r, &p);
	}
	u->query.kind = p.time_ns ? REPO_TIME : REPO_REVISION;
	u->query.time_ns = p.time_ns;
	if (!p.time_ns && point_parse(u->point, &spec))
		u->query.revision = spec.revision;
	u->is_outside = err == TALLY_ERANGE && p.is_too_old;
	return err ? err : check_deletions(r, &p);
}

/* Refuse a time that is also a label, as after `date +%F >backups/new`. A time
 * that ends in Z is never taken for one, so that it can be named. */
static int check_unambiguous(struct run *r, tally_nsec time_ns)
{
	struct undo *u = r->undo;
	struct past_backup backup;
	struct tally_errmsg ignored;
	char time[32];

	if (strchr(u->point, 'Z') ||
	    past_find_backup(u->host, u->point, *r->tenant ? r->tenant : NULL,
		&u->job.progress, &backup, &ignored))
		return 0;
	tally_clock_rfc3339(time_ns, time);
	return tally_fail(r->msg, TALLY_EINVAL,
	    "\"%s\" is both a time and the label of a backup; write %s or '" POINT_BACKUP_PREFIX
	    "%s'",
	    u->point, time, u->point);
}

/* Find the backups that a restore names, and decide whether it can use the
 * history at all. */
static int find_sources(struct run *r)
{
	struct undo *u = r->undo;
	struct point_spec spec = {0};
	int err = u->saved_name ? find_saved(r) : 0;

	if (!err && u->point && point_parse(u->point, &spec) &&
	    spec.kind == POINT_BACKUP)
		err = find_backup(r, spec.backup, &u->backup);
	if (!err && spec.kind == POINT_TIME)
		err = check_unambiguous(r, spec.time_ns);
	if (err)
		return err;
	if (*u->backup.manifest.id)
		u->query = location_query(u->backup.manifest.id, NULL);
	if (!r->cmd->tenant.len)
		r->cmd->tenant = tally_bytes_str(u->backup.manifest.tenant);
	u->is_outside = !u->point || (*u->backup.manifest.id &&
					 (u->backup.relation != PAST_OWN ||
					     !holds_scope(r, &u->backup)));
	if (!u->is_outside && !holds_scope(r, &u->saved))
		return tally_fail(r->msg, TALLY_EINVAL,
		    "the --saved backup holds only tenant \"%s\"",
		    u->saved.manifest.tenant);
	return 0;
}

/* --- the preview */

/* Note the chunks of a blob that the history retains as patches. */
static int list_patched(struct run *r, uint32_t tenant, const struct entry *e)
{
	struct blob_list l;
	int err = blob_list_decode(e->value, &l);

	for (size_t i = 0; !err && i < l.n; i++) {
		const uint8_t *hash = l.hashes + i * BLOB_HASH_LEN;
		struct history_chunk c;

		err = history_chunk_get(r->txn, tenant, hash, &c);
		if (err || !c.is_patched)
			continue;
		tally_buf_u8(&r->rebuilt, (uint8_t)r->preview.name.len);
		tally_buf_put(
		    &r->rebuilt, r->preview.name.p, r->preview.name.len);
		tally_buf_put(&r->rebuilt, hash, BLOB_HASH_LEN);
		tally_buf_le32(&r->rebuilt, c.len);
	}
	return err ? err : r->rebuilt.err;
}

/* Note the blob that an item brings back, even if it has a conflict, which may
 * have ended by the time of the command. */
static int list_blob(
    struct run *r, struct undo_plan *p, const struct undo_item *i)
{
	struct entry e;
	int err;

	if (!i->action || i->key.p[0] != TALLY_SPACE_BLOBS ||
	    i->kind_wanted != TALLY_KIND_FILE)
		return 0;
	err = undo_target(p, i, &e);
	if (err || !e.is_blob ||
	    (err = undo_preview_name(&r->preview, r->txn, undo_tenant(i))))
		return err;
	stage_item_put(&r->blobs, entry_key_path(i->key), e.value);
	return r->blobs.err ? r->blobs.err
			    : list_patched(r, undo_tenant(i), &e);
}

/* Whether the history has every version that the plan needs. */
static bool is_covered_by_history(const struct undo_plan *p)
{
	const uint64_t problem = p->summary.n[UNDO_F_PROBLEM];

	if (problem == UNDO_OUT_OF_RANGE || problem == UNDO_IN_GAP ||
	    p->gaps.len)
		return false;
	for (size_t i = 0; i < p->count; i++)
		if (p->items[i].conflict == UNDO_UNRETAINED)
			return false;
	return true;
}

/* A restore that leaves its gaps as they are cannot move a file back into one,
 * so it would only remove the file's new name. */
static int check_moved_from_gap(struct run *r, struct undo_plan *p)
{
	const struct undo_item *i;
	struct tally_bytes path;
	const int err = undo_find_discarded(p, &i);

	if (err || !i)
		return err;
	path = entry_key_path(i->key);
	return tally_fail(r->msg, TALLY_ECOMPARE,
	    "\"%.*s\" would be lost, because it comes from a path whose history was purged or is excluded; "
	    "move it back or delete it first, or restore from a backup",
	    (int)MIN(path.len, 200), (const char *)path.p);
}

/* Whether a restore to a time or revision needs contents that the history has
 * omitted, and can turn to the archive. What was purged is still refused. */
static bool needs_archive(const struct run *r, const struct undo_plan *p)
{
	if (r->cmd->type != CMD_RESTORE || r->undo->is_outside || p->gaps.len)
		return false;
	if (p->summary.n[UNDO_F_PROBLEM] != UNDO_HAS_CONFLICTS)
		return false;
	return !is_covered_by_history(p) &&
	       location_path(r->undo->host, LOCATION_ARCHIVE);
}

static int preview(struct run *r)
{
	struct undo_plan p;
	int err = undo_preview_make(&r->preview, r->undo->host, r->txn, &p);

	if (!err && r->cmd->type == CMD_RESTORE)
		err = undo_preview_check_locks(&r->preview, r->txn, &p);
	r->has_items = p.count > 0;
	for (size_t i = 0; !err && i < p.count; i++)
		err = list_blob(r, &p, &p.items[i]);
	/* A backup has what the history lacks. */
	if (!err && *r->undo->backup.manifest.id && !is_covered_by_history(&p))
		r->undo->is_outside = true;
	if (!err && needs_archive(r, &p)) {
		r->undo->is_outside = true;
		err = undo_explain(r->cmd, &p.summary, r->msg);
	}
	if (!err && r->cmd->type == CMD_REVERT &&
	    p.summary.n[UNDO_F_PROBLEM] == UNDO_HAS_CONFLICTS)
		err = expired_offer_contents(&r->expired, &p);
	/* A restore promises the whole scope, unlike a revert. */
	if (r->cmd->type == CMD_RESTORE && p.gaps.len &&
	    !r->preview.summary.n[UNDO_F_PROBLEM]) {
		if (r->cmd->undo.policy != UNDO_SKIP)
			r->preview.summary.n[UNDO_F_PROBLEM] =
			    UNDO_PARTLY_IN_GAP;
		else if (!err && !r->undo->is_outside)
			err = check_moved_from_gap(r, &p);
	}
	undo_plan_fini(&p);
	return err;
}

static int explain(struct run *r)
{
	const uint64_t problem = r->preview.summary.n[UNDO_F_PROBLEM];
	struct query_scope s = {0};

	/* With only an author or an end, the selection has no lower bound. */
	if (problem == UNDO_NO_MATCH && r->first && !r->undo->since &&
	    !r->cmd->undo.ranges.len)
		return expired_ask_for_time(&r->expired,
		    undo_explain(r->cmd, &r->preview.summary, r->msg));
	if (problem != UNDO_OUT_OF_RANGE ||
	    (r->cmd->tenant.len &&
		query_scope(r->txn, TALLY_SPACE_KEYS, r->cmd->tenant, &s)))
		return undo_explain(r->cmd, &r->preview.summary, r->msg);
	if (r->cmd->undo.ranges.len &&
	    get_le64(r->cmd->undo.ranges.p) <= r->first)
		return expired_refuse_ranges(&r->expired, s.tenant);
	return point_fail_range(r->txn, s.tenant,
	    r->cmd->type == CMD_REVERT
		? "the state before or after a selected revision"
		: r->undo->point,
	    r->msg);
}

/* --- the commands that a revert offers */

/* A command line cannot name one path in both namespaces. */
static bool has_command(const struct cmd *cmd)
{
	return !cmd->key.len || cmd->undo.omits_keys || cmd->undo.omits_blobs;
}

/* Append `tally revert` with the path and the tenant. */
static void put_scope(const struct cmd *cmd, struct tally_buf *out)
{
	const enum tally_space space =
	    cmd->undo.omits_keys ? TALLY_SPACE_BLOBS : TALLY_SPACE_KEYS;

	tally_buf_str(out, "tally revert");
	if (cmd->undo.omits_keys || cmd->undo.omits_blobs)
		tally_buf_printf(
		    out, " %s", tally_name_prefix(space, cmd->key));
	else /* so that no revision can be taken for the path */
		tally_buf_str(out, " /");
	if (cmd->key.len) {
		tally_shell_word(out, cmd->key);
		if (isdigit(*cmd->key.p)) /* it is not a revision */
			tally_buf_str(out, "/");
	}
	if (!cmd->tenant.len)
		tally_buf_str(out, " --all-tenants");
	else if (!tally_tenant_is_default(cmd->tenant))
		tally_buf_printf(out, " -t %.*s", (int)cmd->tenant.len,
		    (const char *)cmd->tenant.p);
}

/* Add the command that selects what this preview has selected. */
static void put_confirmation(const struct run *r, struct json_writer *out)
{
	const struct undo *u = r->undo;
	const struct cmd_undo *selection = &r->cmd->undo;
	struct tally_buf text = tally_buf(SIZE_MAX);

	put_scope(r->cmd, &text);
	if (u->revisions)
		tally_buf_printf(&text, " %s%s", u->revisions,
		    u->is_exact ? " --exact" : "");
	else if (u->selects_edits)
		tally_buf_printf(&text, " %s", (const char *)r->edits.p);
	if (u->since)
		tally_buf_printf(
		    &text, " --since %" PRIu64, selection->first - 1);
	if (selection->last != UINT64_MAX)
		tally_buf_printf(&text, " --until %" PRIu64, selection->last);
	if (r->given_author.len) {
		tally_buf_str(&text, " --author=");
		tally_shell_word(&text, r->given_author);
	}
	if (selection->policy != UNDO_REFUSE)
		tally_buf_str(&text, selection->policy == UNDO_FORCE
					 ? " --force"
					 : " --skip-conflicts");
	tally_buf_str(&text, " --yes");
	json_bytes(out, "command", tally_buf_bytes(&text));
	tally_buf_fini(&text);
}

/* Append the command that returns to a recent point, without --since and --yes.
 * An entry that keeps changing, such as a heartbeat, must not refuse it. */
static void put_return(const struct run *r, struct tally_buf *out)
{
	put_scope(r->cmd, out);
	tally_buf_printf(out, " %s --until %" PRIu64,
	    r->cmd->undo.policy == UNDO_SKIP ? "--skip-conflicts" : "--force",
	    r->doubt.last);
}

static void put_doubt(const struct run *r, struct json_writer *out)
{
	struct tally_buf text = tally_buf(SIZE_MAX);

	put_return(r, &text);
	json_object(out, "recent");
	json_u64(out, "since_revision", r->doubt.since);
	json_u64(out, "until_revision", r->doubt.last);
	if (has_command(r->cmd))
		json_bytes(out, "command", tally_buf_bytes(&text));
	json_end(out);
	tally_buf_fini(&text);
}

static int explain_doubt(struct run *r)
{
	enum { COMMAND_MAX = 110 }; /* so that two fit in a message */
	struct tally_buf command = tally_buf(SIZE_MAX);

	put_return(r, &command);
	if (!has_command(r->cmd) || command.len > COMMAND_MAX) {
		tally_buf_reset(&command);
		tally_buf_printf(&command, "--until %" PRIu64, r->doubt.last);
	}
	/* Beside a heartbeat, the first command goes back far. */
	(void)tally_fail(r->msg, TALLY_ECOMPARE,
	    "the latest edit may be only part of a command, since it ends %" PRId64
	    " s of changes; `tally revert PATH` lists points in between; "
	    "undo all of that time with `%.*s --since %" PRIu64
	    " --yes`, or the latest with `%.*s --since %" PRIu64 " --yes`",
	    r->doubt.span_ns / NS_PER_S + 1, (int)command.len,
	    (const char *)command.p, r->doubt.since, (int)command.len,
	    (const char *)command.p, r->doubt.first - 1);
	tally_buf_fini(&command);
	return TALLY_ECOMPARE;
}

/* --- the description of a restore */

static int on_counted(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	(void)db;
	(void)key;
	(void)value;
	++*(uint64_t *)arg;
	return 0;
}

/* Count a tenant's live keys and blobs in the scope. For a whole tenant, count
 * its other entries instead, so that the cost does not follow its size. */
static int count_entries(struct run *r, struct tally_bytes tenant)
{
	const struct restore_scope scope = {
	    .tenant = tenant, .path = r->cmd->key};
	const bool is_whole = !scope.path.len;
	struct query_limits limits;
	uint64_t n = 0;
	int err = query_limits(r->txn, tenant, &limits);

	if (!err)
		err = restore_scan_scope(r->txn,
		    is_whole ? TALLY_SPACE_CACHE : TALLY_SPACE_KEYS, &scope,
		    on_counted, &n);
	if (!err)
		err = restore_scan_scope(r->txn,
		    is_whole ? TALLY_SPACE_EVENTS : TALLY_SPACE_BLOBS, &scope,
		    on_counted, &n);
	r->facts.entries +=
	    is_whole ? MAX(limits.used[QUOTA_ENTRIES], n) - n : n;
	return err;
}

static int on_described(
    struct tally_bytes name, const struct query_holdings *h, void *arg)
{
	struct history_view view = {0};
	struct run *r = arg;
	struct query_scope s;
	int err = query_scope(r->txn, TALLY_SPACE_KEYS, name, &s);

	(void)h;
	if (!err &&
	    !history_view_open(r->txn, s.tenant, r->cmd->undo.revision, &view))
		r->facts.time_ns = MAX(r->facts.time_ns, view.time_ns);
	history_view_close(&view);
	return err ? err : count_entries(r, name);
}

/* The entries of the point are the live ones, adjusted by the plan. */
static int describe(struct run *r)
{
	const struct undo *u = r->undo;
	const struct manifest *backup = &u->backup.manifest;
	struct restore_facts *f = &r->facts;
	int err = r->cmd->tenant.len ? on_described(r->cmd->tenant, NULL, r)
				     : query_holdings(r->txn, on_described, r);

	f->entries += r->preview.summary.n[UNDO_F_ADDED];
	f->entries -= MIN(f->entries, r->preview.summary.n[UNDO_F_REMOVED]);
	memcpy(f->cluster,
	    *backup->id ? backup->timeline.cluster
			: store_cluster_id(u->host->opts.store),
	    sizeof(f->cluster));
	if (*backup->id || u->query.time_ns)
		f->time_ns =
		    *backup->id ? backup->created_ns : u->query.time_ns;
	if (!f->time_ns)
		f->time_ns = cluster_clock_ns();
	restore_facts_warn(f, u->backup.warning.text);
	restore_facts_warn(f, r->preview.lock_warning.text);
	return err;
}

static void repair(struct run *r)
{
	struct undo *u = r->undo;
	const struct restore_scope scope = {
	    r->cmd->tenant, r->cmd->key, u->is_dry_run};
	const struct repo_query revision = {.kind = REPO_REVISION,
	    .revision = r->cmd->undo.revision,
	    .tenant = *r->tenant ? r->tenant : NULL};

	restore_repair_query(&u->job, &scope,
	    *u->backup.manifest.id ? &u->query : &revision, &r->facts);
}

static int check_retry(struct run *r)
{
	struct cmd_result saved;
	int err;

	if (!r->cmd->idem.len || r->undo->is_dry_run)
		return 0;
	cmd_result_init(&saved);
	err = query_idem_result(r->txn, r->cmd, cluster_clock_ns(), &saved);
	cmd_result_fini(&saved);
	r->is_retry = !err;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Fails if the selection is refused. If only the plan is, r->msg says why. */
static int prepare(struct run *r)
{
	const uint64_t *problem = &r->preview.summary.n[UNDO_F_PROBLEM];
	int err = store_begin_read(r->undo->host->opts.store, &r->txn);

	if (!err)
		err = check_retry(r);
	if (!err)
		err = r->cmd->type == CMD_REVERT ? resolve_revert(r)
						 : resolve_restore(r);
	if (!err) {
		r->msg->text[0] = '\0';
		err = preview(r);
	}
	if (!err && r->cmd->type == CMD_RESTORE)
		err = describe(r);
	if (!err && *problem) {
		const int refusal = explain(r);

		err = r->has_items || *problem == UNDO_PARTLY_IN_GAP ? 0
								     : refusal;
		r->refusal = refusal;
	}
	/* This follows the preview, which fails if the client may not see the
	 * edit. */
	if (!err && r->doubt.last) {
		r->preview.summary.n[UNDO_F_PROBLEM] = UNDO_INVALID;
		r->refusal = explain_doubt(r);
		r->expired.has_need = false;
	}
	store_abort(r->txn);
	return err;
}

/* --- the command */

static const char *chunk_failure_text(int err)
{
	if (err == TALLY_ECORRUPT)
		return "a chunk of that version is lost; narrow the scope, or restore it from a backup";
	return err == TALLY_EFULL ? BLOB_FULL_TEXT : tally_err_text(err);
}

/* A majority must store the chunks of a blob before it becomes current. A dry
 * run only checks that they exist. */
static int ensure_chunks(struct run *r)
{
	struct tally_reader in = tally_reader(r->blobs.p, r->blobs.len);
	int (*const ensure)(struct blob * b, const struct blob_list *l) =
	    r->undo->is_dry_run ? blob_find : blob_ensure_rebuilt;
	int err = 0;

	while (!err && in.left) {
		const tally_msec deadline_ms =
		    tally_clock_mono_ms() + JOB_PATIENCE_MS;
		const struct tally_bytes path = rd_bytes(&in, rd_le16(&in));
		struct blob_list list;

		err = blob_list_decode(rd_bytes(&in, rd_le32(&in)), &list);
		while (!err &&
		       (err = ensure(r->undo->host->parts.blob, &list)) ==
			   TALLY_ENOQUORUM &&
		       job_pause(&r->undo->job, deadline_ms))
			err = 0;
		if (err)
			(void)tally_fail(r->msg, err,
			    "cannot bring back the blob \"%.*s\": %s",
			    (int)MIN(path.len, 200), (const char *)path.p,
			    chunk_failure_text(err));
	}
	/* The backup has its own copy. */
	r->undo->is_outside =
	    err == TALLY_ECORRUPT && *r->undo->backup.manifest.id;
	return err;
}

/* Charge the tenants for the chunks that ensure_chunks may rebuild. */
static int claim_rebuilt(struct run *r)
{
	struct tally_reader in = tally_reader(r->rebuilt.p, r->rebuilt.len);
	struct cmd cmd = {.type = CMD_CHUNKS,
	    .space = TALLY_SPACE_BLOBS,
	    .chunks.margin = CMD_MARGIN_OVERWRITE,
	    .chunks.grace_ms =
		ttl_to_ms(r->undo->host->opts.conf->blobs.grace_s)};
	struct cmd_result result;
	int err = 0;

	while (!err && in.left) {
		cmd.tenant = rd_bytes(&in, rd_u8(&in));
		cmd.chunks.items = rd_bytes(&in, CMD_CHUNK_LEN);
		err = job_execute(&r->undo->job, &cmd, 0, &result, r->msg);
		if (!err && result.number) /* it must not be stored */
			err = TALLY_EQUOTA;
		cmd_result_fini(&result);
	}
	if (err == TALLY_EQUOTA)
		return tally_fail(r->msg, err,
		    "tenant \"%.*s\" has reached its limit for replaced, deleted and unfinished blobs; "
		    "wait for blobs.grace, or raise the limit with `tally limits churn=NUMBER`",
		    (int)cmd.tenant.len, (const char *)cmd.tenant.p);
	return err == TALLY_EUNKNOWN ? TALLY_ENOQUORUM : err;
}

int undo_store_chunks(struct run *r)
{
	int err;

	r->cmd->chunk_epoch = blob_epoch(r->undo->host->parts.blob);
	err = claim_rebuilt(r);
	return err ? err : ensure_chunks(r);
}

int undo_send(struct run *r, const struct cmd *cmd, bool needs_space,
    struct undo_summary *out, uint64_t *out_revision)
{
	struct undo *u = r->undo;
	const unsigned flags = (needs_space ? JOB_NEEDS_SPACE : 0) |
			       (u->is_paced ? JOB_IS_PACED : 0);
	const tally_msec deadline_ms = tally_clock_mono_ms() + JOB_PATIENCE_MS;
	int err;

	while ((err = job_undo(&u->job, cmd, flags, out, out_revision,
		    r->msg)) == TALLY_ERATE) {
		if (!job_pause(&u->job, deadline_ms))
			return budget_explain(
			    &(struct proposal){
				.err = TALLY_EBUSY, .limit = WRITE_LIMIT_PACE},
			    r->msg);
		if (u->is_abandoned)
			return TALLY_EINTR;
	}
	return err;
}

/* Obtain the saved result of a revert, with a command that selects nothing. The
 * first attempt may have changed what the request would now select. */
static int repeat_result(struct run *r)
{
	struct undo *u = r->undo;

	r->cmd->undo.last = 0;
	r->cmd->undo.ranges.len = 0;
	if (!u->revisions)
		tally_buf_reset(&r->edits);
	return undo_send(r, r->cmd, false, &r->preview.summary, &u->revision);
}

static int execute(struct run *r)
{
	struct undo *u = r->undo;
	const struct undo_summary *s = &r->preview.summary;
	const uint64_t problem = s->n[UNDO_F_PROBLEM];
	int err = 0;

	if (r->is_retry && r->cmd->type == CMD_REVERT)
		return repeat_result(r);
	/* The first attempt may have given the plan conflicts. */
	if (problem && !(r->is_retry && problem == UNDO_HAS_CONFLICTS))
		return r->refusal;
	if (r->cmd->idem.len || undo_changes(s) || r->cmd->undo.batch.base) {
		r->cmd->undo.planned_writes = r->preview.writes;
		err = undo_store_chunks(r);
		if (!err && r->preview.batches.len)
			err = undo_run_batches(r);
		else if (!err)
			err = undo_send(r, r->cmd, r->preview.needs_space,
			    &r->preview.summary, &u->revision);
	}
	if (!err && u->revision)
		tally_log(TALLY_LOG_INFO,
		    r->cmd->type == CMD_REVERT ? "revert completed"
					       : "restore completed",
		    F_U64("changes", undo_changes(s)),
		    F_U64("revision", u->revision), F_END);
	return err;
}

/* A revert that has nothing left to bring back must not appear to succeed. */
static int check_expired(struct run *r)
{
	const struct undo_summary *s = &r->preview.summary;

	if (r->cmd->type != CMD_REVERT || s->n[UNDO_F_PROBLEM] ||
	    undo_changes(s) || !s->n[UNDO_F_EXPIRED])
		return 0;
	return tally_fail(r->msg, TALLY_ENOTFOUND,
	    "the earlier versions have expired; "
	    "to bring one back without its expiry time, name the revision of its expiry");
}

static void report(struct run *r, struct tally_buf *out)
{
	const struct undo *u = r->undo;
	const char *saved = *u->saved.manifest.id ? u->saved.manifest.id : NULL;
	const bool is_revert_preview =
	    u->is_dry_run && r->cmd->type == CMD_REVERT;
	struct json_writer w;

	json_begin(&w, out);
	if (*u->backup.manifest.id)
		json_str(&w, "source", u->backup.manifest.id);
	else if (r->cmd->type == CMD_RESTORE)
		json_strf(
		    &w, "source", "revision %" PRIu64, r->cmd->undo.revision);
	if (r->cmd->type == CMD_RESTORE) {
		json_u64(&w, "source_revision", r->cmd->undo.revision);
		json_u64(&w, "api_keys_not_restored", 0);
		restore_facts_put_json(&r->facts, u->host->opts.store,
		    r->cmd->tenant, r->cmd->key, cluster_clock_ns(), &w);
	}
	if (r->edits.len) {
		json_array(&w, "edits");
		for (size_t at = 0; at < r->edits.len;
		     at += sizeof(struct edit_name))
			json_str(&w, NULL, (const char *)r->edits.p + at);
		json_end(&w);
	}
	/* Say where the selection begins, unless revisions do. */
	if (u->since || (r->first && !r->cmd->undo.ranges.len))
		json_u64(&w, "since_revision",
		    u->since ? r->cmd->undo.first - 1 : r->first);
	if (u->until || (is_revert_preview && !r->cmd->undo.batch.base &&
			    r->cmd->undo.last != UINT64_MAX))
		json_u64(&w, "until_revision", r->cmd->undo.last);
	if (is_revert_preview && r->doubt.last)
		put_doubt(r, &w);
	if (r->cmd->undo.batch.base)
		json_u64(
		    &w, "resumed_revision", r->totals.n[UNDO_F_FIRST_BATCH]);
	else if (is_revert_preview && !r->refusal && has_command(r->cmd))
		put_confirmation(r, &w);
	undo_preview_put(&r->preview, u->revision, saved, r->msg->text, &w);
	(void)json_finish_line(&w);
	undo_explain_incomplete(r->cmd, &r->preview.summary, u->revision, saved,
	    r->facts.lost_chunks, &r->undo->incomplete);
}

/* --- the preview of an apply */

/* A revert cannot return a tenant to a usage that exceeds its quota. */
static int warn_of_quota(struct store_txn *t, struct tally_bytes tenant,
    struct tally_errmsg *warning)
{
	struct query_limits limits;
	const int err = query_limits(t, tenant, &limits);

	for (size_t q = QUOTA_BYTES; !err && q <= QUOTA_ENTRIES; q++)
		if (limits.max[q] && limits.used[q] > limits.max[q])
			(void)tally_fail(warning, TALLY_EQUOTA,
			    "the tenant is over its quota, so this cannot be undone until that is raised with `tally limits`");
	return err;
}

/* Set *warning if the client could not revert all removals. */
static int plan_tree(struct undo *u, struct undo_preview *v,
    struct store_txn *t, struct tally_errmsg *warning)
{
	const struct undo_item *irreversible = NULL;
	enum undo_problem problem;
	struct tally_buf targets = tally_buf(EFFECT_COMMAND_MAX);
	struct undo_plan plan;
	int err;

	err = undo_tree_preview(
	    t, &u->cmd, cluster_clock_ns() / NS_PER_MS, &targets, &problem);
	v->summary.n[UNDO_F_PROBLEM] = problem;
	if (!err && !problem) {
		err = undo_preview_make(v, u->host, t, &plan);
		if (!err)
			err = undo_find_irreversible(&plan, &irreversible);
		if (irreversible)
			undo_explain_irreversible(irreversible, warning);
		else if (!err && v->summary.n[UNDO_F_REMOVED])
			err = warn_of_quota(t, u->cmd.tenant, warning);
		undo_plan_fini(&plan);
	}
	tally_buf_fini(&targets);
	return err;
}

static bool is_retained(const struct undo_preview *v)
{
	/* The plan has compared only its own batch with the free space. */
	if (v->pending_bytes && v->history_bytes > v->disk_bytes)
		return false;
	return v->summary.n[UNDO_F_IS_RECORDED] || !undo_changes(&v->summary);
}

static int run_tree(struct undo *u)
{
	const tally_msec deadline_ms = tally_clock_mono_ms() + JOB_PATIENCE_MS;
	struct apply *apply = u->host->parts.apply;
	const uint64_t index = apply_executed(apply);
	struct tally_errmsg refusal = {""}, warning = {""};
	struct store_txn *t = NULL;
	struct undo_preview v;
	struct json_writer w;
	int err = 0;

	/* The client's comparison may not have had to wait for
	 * a recent lock. */
	apply_want(apply, index);
	while (!err && apply_visible(apply) < index)
		err = job_pause(&u->job, deadline_ms) ? 0 : TALLY_EAGAIN;
	undo_preview_init(&v, &u->cmd, true);
	v.pending_bytes = u->pending_bytes;
	if (!err && !(err = store_begin_read(u->host->opts.store, &t)))
		err = plan_tree(u, &v, t, &warning);
	store_abort(t);
	if (!err) {
		json_begin(&w, u->out);
		undo_put_result(&u->cmd, &v.summary, 0, NULL, &w);
		json_u64(&w, "history_bytes", v.history_bytes);
		json_bool(&w, "retained", is_retained(&v));
		if (!v.summary.n[UNDO_F_PROBLEM])
			undo_put_pause(undo_changes(&v.summary), v.writes, &w);
		if (*warning.text)
			json_bytes(
			    &w, "undo_warning", tally_bytes_str(warning.text));
		if (v.summary.n[UNDO_F_PROBLEM] &&
		    undo_explain_tree(&v.summary, &refusal))
			json_bytes(
			    &w, "refusal", tally_bytes_str(refusal.text));
		(void)json_finish_line(&w);
	}
	undo_preview_fini(&v);
	return err ? tally_fail(&u->job.msg, err, "%s", tally_err_text(err))
		   : 0;
}

/* --- the job */

/* Take the steps for as long as the point is not found to be outside the
 * history. */
static int run_steps(struct run *r)
{
	struct undo *u = r->undo;
	int err = u->is_outside ? 0 : prepare(r);

	if (!err && !u->is_outside) {
		if (!u->is_dry_run)
			err = execute(r);
		else if (!r->refusal)
			err = ensure_chunks(r);
	}
	if (r->expired.has_need && (err || u->is_dry_run))
		restore_advise(
		    u->host, &r->expired.need, &u->job.progress, r->msg);
	if (!err && !u->is_dry_run && !u->is_outside)
		err = undo_check_skipped(
		    r->cmd, &r->preview.summary, u->revision, r->msg);
	if (!err)
		err = check_expired(r);
	if (err || u->is_outside)
		return err;
	if (u->cmd.type == CMD_RESTORE)
		repair(r);
	report(r, u->out);
	return 0;
}

/* Complete the message, and say that nothing has changed if that is certain. */
static void explain_failure(struct undo *u, int err)
{
	struct tally_errmsg *msg = &u->job.msg;

	if (!*msg->text)
		(void)tally_fail(msg, err, "%s", tally_err_text(err));
	if (err == TALLY_EUNKNOWN || u->is_outside || u->is_dry_run ||
	    u->revision)
		return;
	tally_fail_prefix(msg, "nothing was %s",
	    u->cmd.type == CMD_REVERT ? "reverted" : "restored");
}

static int run_undo(struct undo *u)
{
	struct job *j = &u->job;
	struct run r = {.undo = u, .cmd = &u->cmd, .msg = &j->msg};
	const char *first = u->point ? u->point : u->since;
	int err;

	if (u->cmd.tenant.len)
		memcpy(r.tenant, u->cmd.tenant.p,
		    MIN(u->cmd.tenant.len, TALLY_TENANT_MAX));
	err = u->cmd.type == CMD_RESTORE ? find_sources(&r) : 0;
	tally_buf_init(&r.points, SIZE_MAX);
	tally_buf_init(&r.ranges, SIZE_MAX);
	tally_buf_init(&r.author, SIZE_MAX);
	tally_buf_init(&r.edits, SIZE_MAX);
	tally_buf_printf(&r.points, "%s\n%s\n%s\n%d", first ? first : "",
	    u->until ? u->until : "", u->revisions ? u->revisions : "",
	    u->selects_edits);
	if (!err)
		err = r.points.err;
	if (!err)
		err = user_name_widen(u->cmd.undo.author, &r.author, r.msg);
	u->cmd.undo.points = tally_buf_bytes(&r.points);
	r.given_author = u->cmd.undo.author;
	u->cmd.undo.author = tally_buf_bytes(&r.author);
	undo_preview_init(&r.preview, &u->cmd, u->is_dry_run);
	cmd_result_init(&r.unfinished);
	tally_buf_init(&r.blobs, SIZE_MAX);
	tally_buf_init(&r.rebuilt, SIZE_MAX);
	if (!err)
		err = run_steps(&r);
	if (err)
		explain_failure(u, err);
	u->cmd.undo.points.len = u->cmd.undo.author.len = 0;
	u->cmd.undo.ranges.len = 0;
	cmd_result_fini(&r.unfinished);
	tally_buf_fini(&r.points);
	tally_buf_fini(&r.ranges);
	tally_buf_fini(&r.author);
	tally_buf_fini(&r.edits);
	undo_preview_fini(&r.preview);
	tally_buf_fini(&r.blobs);
	tally_buf_fini(&r.rebuilt);
	return err == TALLY_EAUTH ? TALLY_EIO : err; /* of a bucket */
}

int undo_run(struct job *j)
{
	struct undo *u = list_of(j, struct undo, job);

	return u->cmd.type == CMD_TREE_COMMIT ? run_tree(u) : run_undo(u);
}
