// SPDX-License-Identifier: Apache-2.0
/* Finds what still has an expired state, and words the command
 * to restore it. */
#include <config.h>

#include "daemon/recovery/restore_advice.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>

#include "daemon/recovery/location.h"
#include "daemon/recovery/scheduler.h"
#include "fsm/query.h"
#include "wire/api/name.h"
#include "wire/api/point.h"

enum {
	FLUSH_MS = 2000,
	/* Of a message, with space left for a prefix,
	 * and of the advice in it. */
	TEXT_MAX = sizeof(struct tally_errmsg) - 32,
	ADVICE_MAX = TEXT_MAX - 64,
};

int restore_need_init(struct restore_need *out, struct store_txn *t,
    const struct cmd_caller *caller, struct tally_bytes tenant,
    enum tally_space space, struct tally_bytes path)
{
	struct query_scope scope = {.space = space ? space : TALLY_SPACE_KEYS};
	struct fsm_tenant record = {0};
	struct history_window w;
	struct entry e;
	int err = tenant.len ? tenant_get(t, tenant, &record) : 0;

	*out = (struct restore_need){.space = space,
	    .tenant_created = record.created,
	    .tenant_created_ns = record.created_ns};
	if (err || (err = history_window(t, record.id, &w)))
		return err;
	if (tenant.len)
		memcpy(
		    out->tenant, tenant.p, MIN(tenant.len, TALLY_TENANT_MAX));
	out->needs_saving =
	    !history_is_on(&w.state) ||
	    history_gaps_until(w.gaps, path) == HISTORY_EXCLUDED;
	path = tally_path_trim(path);
	if (!path.len || tally_path_check(path))
		return 0;
	memcpy(out->path, path.p, path.len);
	out->path_len = path.len;
	if (!tally_bytes_starts(path, caller->prefix))
		return 0;
	scope.tenant = record.id;
	err = query_access(t, &scope, caller, path, QUERY_READ);
	if (!err)
		err = query_entry(t, &scope, path, &e);
	if (err == TALLY_ENOTFOUND || err == TALLY_ENOTDIR ||
	    err == TALLY_EACCES)
		return 0;
	if (err)
		return err;
	out->needs_saving |= entry_size(&e) > w.state.max_bytes / 2;
	return 0;
}

/* --- The search */

static bool may_serve(struct host *h, const struct restore_need *n,
    const struct repo_site *site, const struct manifest *m)
{
	if (m->is_base || m->status != BACKUP_COMPLETE ||
	    !manifest_is_of(m, store_cluster_id(h->opts.store)))
		return false;
	if (*m->tenant && strcmp(m->tenant, n->tenant) != 0)
		return false;
	/* It has no tenant of this name, or an earlier one. */
	if (m->state.revision < n->tenant_created)
		return false;
	if (n->time_ns)
		return MIN(m->state.clock_ns, m->created_ns) <= n->time_ns;
	/* Before a rollback, revisions had another meaning. */
	return m->branch == site->repo->opts.branch &&
	       m->state.revision <= n->revision;
}

/* Fails with TALLY_ENOTFOUND only if every site could be searched. */
static int find_backup(struct host *h, const struct restore_need *n,
    const struct site_list *sites, struct manifest *out,
    struct tally_errmsg *msg)
{
	const struct manifest *best = NULL;
	int err = TALLY_ENOTFOUND;

	for (size_t i = 0; i < sites->count; i++) {
		const struct repo_site *site = &sites->items[i];

		if (!site->repo)
			err = tally_fail(
			    msg, TALLY_EIO, "%s is unreachable", site->name);
		for (size_t k = 0; site->repo && k < site->catalog.count; k++) {
			const struct manifest *m = &site->catalog.items[k];

			if (may_serve(h, n, site, m) &&
			    (!best || strcmp(m->id, best->id) > 0))
				best = m;
		}
	}
	if (best)
		*out = *best;
	return best ? 0 : err;
}

static bool may_use_archive(struct host *h, const struct restore_need *n)
{
	if (!location_path(h, LOCATION_ARCHIVE))
		return false;
	/* As in location_resolve, which the restore will call. */
	return scheduler_flush_archive(h, FLUSH_MS, NULL) != TALLY_ESTALE ||
	       n->time_ns;
}

/* Get a base if the archive has the state, and otherwise a backup. */
static int find_source(struct host *h, const struct restore_need *n,
    struct job_progress *progress, struct manifest *out,
    struct tally_errmsg *msg)
{
	const struct repo_query query = {
	    .kind = n->time_ns ? REPO_TIME : REPO_REVISION,
	    .time_ns = n->time_ns,
	    .revision = n->revision,
	    .tenant = *n->tenant ? n->tenant : NULL};
	const bool uses_archive = may_use_archive(h, n);
	struct repo_choice choice = {0};
	struct site_list sites;
	int archive_err = TALLY_ENOTFOUND;
	int err = sites_open(h, uses_archive, progress, &sites, msg);

	if (!err && uses_archive)
		archive_err = sites_resolve(h, &sites, &query, &choice, msg);
	*out = choice.manifest;
	if (!err && archive_err)
		err = find_backup(h, n, &sites, out, msg);
	sites_close(&sites);
	if (err == TALLY_ENOTFOUND && archive_err != TALLY_ERANGE)
		return archive_err;
	return err;
}

/* Like find_source, but from the last scan of the archive, since any client
 * could otherwise cause downloads, and occupy a worker while a location hangs.
 * Fails with TALLY_EPERM if only a search can tell. */
static int recall_source(
    struct host *h, const struct restore_need *n, struct manifest *out)
{
	struct retention_report r;

	scheduler_report(h, LOCATION_ARCHIVE, &r);
	*out = (struct manifest){.is_base = true};
	if (!r.is_sound)
		return TALLY_EPERM;
	if (n->time_ns)
		return n->time_ns >= r.range.first_ns ? 0 : TALLY_EPERM;
	return n->revision >= r.range.first ? 0 : TALLY_EPERM;
}

/* --- The command */

static void put_scope(const struct restore_need *n, struct tally_buf *out)
{
	const struct tally_bytes path = {n->path, n->path_len};

	if (path.len || n->space == TALLY_SPACE_BLOBS) {
		tally_buf_str(out, " ");
		tally_name_quote(
		    n->space ? n->space : TALLY_SPACE_KEYS, path, out);
	}
}

static void put_advice(const struct restore_need *n, const struct manifest *m,
    bool has_path, struct tally_buf *out)
{
	char time[32];

	tally_buf_printf(out, "; to restore it from %s, %srun `tally restore ",
	    m->is_base ? "the archive" : "the last backup until then",
	    n->is_admin ? "" : "an administrator can ");
	tally_clock_rfc3339(n->time_ns, time);
	if (!m->is_base)
		tally_buf_str(out, m->id);
	else if (n->time_ns)
		tally_buf_str(out, time);
	else /* a bare number may also be a label */
		tally_buf_printf(
		    out, POINT_REVISION_PREFIX "%" PRIu64, n->revision);
	if (has_path)
		put_scope(n, out);
	else
		tally_buf_str(out, " PATH");
	if (*n->tenant)
		tally_buf_printf(out, " -t %s", n->tenant);
	if (n->needs_saving)
		tally_buf_str(out, " --saved \"$(tally backup create)\"");
	tally_buf_str(out, "`, check its preview, and add --yes");
}

/* A command must never be cut, since the rest would have a wider scope. */
static void append(struct tally_errmsg *msg, struct tally_bytes advice)
{
	const size_t whole = strlen(msg->text);
	size_t len = MIN(whole, TEXT_MAX - advice.len);

	while (len && (msg->text[len] & 0xc0) == 0x80) /* within a character */
		len--;
	(void)snprintf(msg->text + len, sizeof(msg->text) - len, "%s%.*s",
	    len < whole ? "..." : "", (int)advice.len, (const char *)advice.p);
}

void restore_advise(struct host *h, const struct restore_need *need,
    struct job_progress *progress, struct tally_errmsg *msg)
{
	struct tally_buf text = tally_buf(SIZE_MAX);
	struct tally_errmsg why = {""};
	struct manifest source;
	int err;

	/* The name may have belonged to another tenant then. */
	if (need->time_ns ? need->time_ns < need->tenant_created_ns
			  : need->revision < need->tenant_created)
		return;
	err = need->is_admin ? find_source(h, need, progress, &source, &why)
			     : recall_source(h, need, &source);
	if (!err)
		put_advice(need, &source, true, &text);
	if (text.len > ADVICE_MAX) {
		tally_buf_reset(&text);
		put_advice(need, &source, false, &text);
	}
	if (err == TALLY_ENOTFOUND)
		tally_buf_str(
		    &text, "; no archive or backup reaches back that far");
	else if (err && !need->is_admin)
		tally_buf_str(&text,
		    "; a backup may have it, and the same command shows an administrator how to restore it");
	else if (err)
		tally_buf_printf(&text, "; cannot search the backups: %.200s",
		    *why.text ? why.text : tally_err_text(err));
	if (!text.err)
		append(msg, tally_buf_bytes(&text));
	tally_buf_fini(&text);
}
