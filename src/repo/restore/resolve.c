// SPDX-License-Identifier: Apache-2.0
/* Chooses a cluster, and then a backup or a point in its archive. */
#include <config.h>

#include "repo/restore/resolve.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"
#include "repo/snapshot/manifest_priv.h"
#include "repo/retention/inventory.h"

enum { SHOWN_MAX = 3 }; /* ranges or clusters in a message */

struct search {
	struct repo_site *sites;
	size_t count;
	const struct repo_query *query;
	uint8_t cluster[STORE_CLUSTER_ID_LEN];
	uint32_t branch;      /* the live one */
	bool is_in_abandoned; /* the search is in earlier branches instead */
	struct repo_choice *choice;
	bool is_found;

	/* Of the archive: its newest range, and the last revision with
	 * a trace. */
	struct timeline_range newest;
	uint64_t end;
	struct timeline_range shown[SHOWN_MAX]; /* a ring */
	size_t range_count;
	struct tally_errmsg
	    corruption; /* one reason for missing ranges, or "" */
	struct tally_errmsg *msg;
};

/* Iterates over the manifests of all reachable sites. Initially zero. */
struct position {
	size_t site, next;
};

static struct manifest *next_manifest(
    const struct search *s, struct position *at)
{
	for (; at->site < s->count; at->site++, at->next = 0)
		if (s->sites[at->site].repo &&
		    at->next < s->sites[at->site].catalog.count)
			return &s->sites[at->site].catalog.items[at->next++];
	return NULL;
}

static bool is_cluster(const struct manifest *m, const uint8_t *cluster)
{
	return memcmp(m->timeline.cluster, cluster, STORE_CLUSTER_ID_LEN) == 0;
}

static bool has_no_cluster(const struct manifest *m)
{
	return sodium_is_zero(m->timeline.cluster, STORE_CLUSTER_ID_LEN);
}

static bool is_label(const struct search *s, const struct manifest *m)
{
	return m->is_trusted && !m->is_base &&
	       strcmp(m->label, s->query->name) == 0;
}

static void choose(struct search *s, size_t site, const struct manifest *m)
{
	s->choice->site = site;
	s->choice->manifest = *m;
	s->choice->revision = s->choice->manifest.state.revision;
	s->choice->time_ns = s->choice->manifest.created_ns;
	s->is_found = true;
}

static const char *first_unreachable(const struct search *s)
{
	for (size_t i = 0; i < s->count; i++)
		if (!s->sites[i].repo)
			return s->sites[i].name;
	return NULL;
}

/* Return a backup or a base that cannot be read, or NULL. */
static const struct manifest *any_unreadable(
    const struct search *s, bool is_base)
{
	struct position at = {0, 0};
	const struct manifest *m;

	while ((m = next_manifest(s, &at)))
		if (m->status == BACKUP_UNREADABLE && m->is_base == is_base)
			break;
	return m;
}

static int name_not_found(const struct search *s)
{
	const struct repo_query *q = s->query;
	const bool is_id = backup_id_valid(q->name);
	const struct manifest *m = is_id ? NULL : any_unreadable(s, false);
	const char *down = first_unreachable(s);
	const char *tenant = is_id ? NULL : q->tenant;

	if (m)
		return tally_fail(s->msg, TALLY_ENOTFOUND,
		    "backup \"%.64s\" not found, unless it is one that cannot be read, such as %s: %s",
		    q->name, m->id, m->error.text);
	return tally_fail(s->msg, TALLY_ENOTFOUND,
	    "backup \"%.64s\" not found%s%s%s%s; see `tally backup list`",
	    q->name, tenant ? " for tenant " : "", tenant ? tenant : "",
	    down ? ", and a location is unreachable: " : "", down ? down : "");
}

static int not_found(const struct search *s)
{
	const struct repo_query *q = s->query;
	const char *where = s->count == 1 ? s->sites->name : "the location";
	const char *advice =
	    q->ancestry && q->ancestry->count
		? "for a backup of its predecessor, take the ID from `tally backup list`, as in `tally restore ID`"
		: "see `tally backup list`";
	char cluster[64] = "";

	if (q->cluster)
		(void)snprintf(cluster, sizeof(cluster), " of cluster %s",
		    repo_cluster_hex(q->cluster).s);
	if (q->kind == REPO_NAME)
		return name_not_found(s);
	if (q->kind != REPO_NEWEST && q->kind != REPO_NEWEST_BACKUP)
		return tally_fail(s->msg, TALLY_ENOTFOUND,
		    "%s holds no archive%s", where, cluster);
	if (s->branch)
		advice =
		    "for one from before the rollback, take its ID from `tally backup list`";
	if (q->tenant)
		return tally_fail(s->msg, TALLY_ENOTFOUND,
		    "%s holds no backups%s with tenant \"%s\"; %s", where,
		    cluster, q->tenant, advice);
	return tally_fail(s->msg, TALLY_ENOTFOUND,
	    "%s holds no backups%s with all tenants; %s", where, cluster,
	    advice);
}

/* --- the cluster */

/* One that cannot be read is a candidate too, except that plaintext means
 * nothing to the holder of a key. */
static bool is_candidate(const struct search *s, const struct manifest *m)
{
	if (s->query->kind == REPO_NAME)
		return is_label(s, m);
	return m->is_trusted || timeline_is_sealed(&m->timeline);
}

/* A cluster that has used the sites. An inventory changes the catalogs, so this
 * holds copies. */
struct candidate {
	struct manifest manifest; /* its newest, a trusted one if possible */
	/* What a restore with --cluster would yield, if is_restorable. */
	struct repo_choice choice;
	bool is_restorable;
};

/* The caller frees *out. */
static size_t list_clusters(const struct search *s, struct candidate **out)
{
	struct position at = {0, 0};
	struct candidate *list = NULL;
	const struct manifest *m;
	size_t n = 0;

	while ((m = next_manifest(s, &at))) {
		size_t i = 0;

		if (!is_candidate(s, m))
			continue;
		while (i < n &&
		       !is_cluster(&list[i].manifest, m->timeline.cluster))
			i++;
		if (i == n)
			list = tally_realloc(list, ++n * sizeof(*list)),
			list[i] = (struct candidate){.manifest = *m};
		else if (m->is_trusted > list[i].manifest.is_trusted ||
			 (m->is_trusted == list[i].manifest.is_trusted &&
			     strcmp(m->id, list[i].manifest.id) > 0))
			list[i].manifest = *m;
	}
	*out = list;
	return n;
}

static int search_cluster(struct search *s, const uint8_t *cluster);

/* Find the newest state of c that can be restored, even if a later one is lost.
 * For a label or "latest", that is the backup which it names. */
static void examine(const struct search *s, struct candidate *c)
{
	struct repo_query query = *s->query;
	struct tally_errmsg ignored;
	struct search own = {.sites = s->sites,
	    .count = s->count,
	    .query = &query,
	    .choice = &c->choice,
	    .msg = &ignored};

	query.ancestry = NULL;
	if (query.kind == REPO_TIME || query.kind == REPO_REVISION)
		query.kind = REPO_NEWEST;
	c->choice.revision_max = UINT64_MAX;
	(void)search_cluster(&own, c->manifest.timeline.cluster);
	c->is_restorable =
	    own.is_found && c->choice.manifest.status == BACKUP_COMPLETE;
}

static int compare_newest_first(const void *a, const void *b)
{
	const tally_nsec x = ((const struct candidate *)a)->choice.time_ns;
	const tally_nsec y = ((const struct candidate *)b)->choice.time_ns;

	return (x < y) - (x > y);
}

static void describe(const struct candidate *c, struct tally_buf *out)
{
	const struct store_state *stored = &c->choice.manifest.state;
	const struct manifest *m = &c->manifest;
	char time[32];

	tally_clock_rfc3339(c->choice.time_ns, time);
	tally_buf_printf(out, "%s (", repo_cluster_hex(m->timeline.cluster).s);
	if (!m->is_trusted)
		tally_buf_str(out, "encrypted with a key that was not given");
	else if (!c->is_restorable)
		tally_buf_str(out, "nothing to restore for this request");
	else if (stored->revision == c->choice.revision)
		tally_buf_printf(
		    out, "%" PRIu64 " entries at %s", stored->entries, time);
	else /* only a replay could count the entries */
		tally_buf_printf(out, "archived to revision %" PRIu64 " at %s",
		    c->choice.revision, time);
	if (m->ancestry.count)
		tally_buf_printf(out, ", restored from %.8s",
		    repo_cluster_hex(m->ancestry.items[0]).s);
	tally_buf_u8(out, ')');
}

static int refuse_clusters(
    const struct search *s, struct candidate *list, size_t n)
{
	struct tally_buf text;

	for (size_t i = 0; i < n; i++)
		examine(s, &list[i]);
	qsort(list, n, sizeof(*list), compare_newest_first);
	tally_buf_init(&text, sizeof(s->msg->text));
	for (size_t i = 0; i < MIN(n, SHOWN_MAX); i++) {
		tally_buf_str(&text, i ? ", " : "");
		describe(&list[i], &text);
	}
	(void)tally_fail(s->msg, 0,
	    "%zu clusters have used this location; "
	    "see `tally backup status`, and choose one with %s--cluster: %.*s%s",
	    n, s->query->ancestry ? "--from LOCATION and " : "", (int)text.len,
	    (const char *)text.p, n > SHOWN_MAX ? ", ..." : "");
	tally_buf_fini(&text);
	return TALLY_EINVAL;
}

/* Get the last revision that a cluster shares with all others, if they descend
 * from it. */
static bool find_shared(
    const struct candidate *list, size_t n, size_t root, uint64_t *out)
{
	*out = UINT64_MAX;
	for (size_t i = 0; i < n; i++) {
		const struct store_ancestry *a = &list[i].manifest.ancestry;
		size_t j = 0;

		while (j < a->count &&
		       !is_cluster(&list[root].manifest, a->items[j]))
			j++;
		if (j < a->count)
			*out = MIN(*out, store_ancestor_last(a, j));
		else if (i != root)
			return false;
	}
	return true;
}

/* --- backups */

static int find_id(struct search *s)
{
	struct position at = {0, 0};
	const struct manifest *m;

	while ((m = next_manifest(s, &at)))
		if (!m->is_base && strcmp(m->id, s->query->name) == 0 &&
		    (!s->is_found || m->status < s->choice->manifest.status))
			choose(s, at.site, m);
	return s->is_found ? 0 : not_found(s);
}

/* Report whether a backup could serve the query. */
static bool is_eligible(
    const struct search *s, const struct manifest *m, const char *tenant)
{
	const struct repo_query *q = s->query;

	if (m->is_base || !manifest_is_of(m, s->cluster))
		return false;
	/* The backup of one tenant serves only that tenant. */
	if (*m->tenant && (!tenant || strcmp(m->tenant, tenant) != 0))
		return false;
	if (q->kind == REPO_NAME)
		return is_label(s, m);
	if (m->branch != s->branch)
		return false;
	return q->kind != REPO_REVISION || m->state.revision == q->revision;
}

/* Return the newest backup that is complete, or that is not. */
static const struct manifest *find_backup(const struct search *s,
    const char *tenant, bool is_complete, size_t *out_site)
{
	struct position at = {0, 0};
	const struct manifest *m, *best = NULL;

	while ((m = next_manifest(s, &at))) {
		if (!is_eligible(s, m, tenant) ||
		    (m->status == BACKUP_COMPLETE) != is_complete ||
		    (best && strcmp(m->id, best->id) <= 0))
			continue;
		best = m;
		*out_site = at.site;
	}
	return best;
}

/* A label may stand for the backups of one tenant without naming it. */
static int find_label_scope(const struct search *s, const char **out)
{
	struct position at = {0, 0};
	const struct manifest *m;
	const char *other = NULL;

	*out = NULL;
	while ((m = next_manifest(s, &at))) {
		if (!is_label(s, m) || !is_cluster(m, s->cluster))
			continue;
		if (!*m->tenant)
			return *out = NULL, 0;
		if (*out && strcmp(*out, m->tenant) != 0)
			other = *out;
		*out = m->tenant;
	}
	return other
		   ? tally_fail(s->msg, TALLY_EINVAL,
			 "backups of the tenants \"%s\" and \"%s\" have this label; name the tenant or an ID",
			 other, *out)
		   : 0;
}

/* The newer state has the higher revision and the later clock, unless the data
 * directory was rolled back between the two. */
static int compare_with_archive(
    struct search *s, const struct manifest *m, bool *out_is_newer)
{
	*out_is_newer = m->state.revision > s->newest.last;
	if (m->state.revision == s->newest.last ||
	    *out_is_newer == (m->state.clock_ns > s->newest.clock_ns))
		return 0;
	return tally_fail(s->msg, TALLY_EINVAL,
	    "the cluster was rolled back, so either backup %s (revision %" PRIu64
	    ") or the archive (revision %" PRIu64
	    ") may be meant; name the ID or the revision",
	    m->id, m->state.revision, s->newest.last);
}

static void record_older_label(struct search *s, const char *tenant)
{
	struct position at = {0, 0};
	const struct manifest *m;

	while ((m = next_manifest(s, &at)))
		if (is_eligible(s, m, tenant) &&
		    strcmp(m->id, s->choice->manifest.id) < 0)
			(void)tally_fail(&s->choice->warning, 0,
			    "several backups have this label; %s is the newest",
			    s->choice->manifest.id);
}

/* Report whether the backup m holds a later state than the chosen one. */
static bool is_after_choice(const struct search *s, const struct manifest *m)
{
	return s->choice->manifest.is_base
		   ? m->state.revision > s->choice->revision
		   : strcmp(m->id, s->choice->manifest.id) > 0;
}

/* The user may have meant the newest backup of a single tenant. A query that
 * names a tenant has considered its backups, and must not learn of others. */
static void record_newer_of_tenant(struct search *s)
{
	struct position at = {0, 0};
	const struct manifest *m, *best = NULL;

	if (s->query->tenant || *s->choice->warning.text)
		return;
	while ((m = next_manifest(s, &at)))
		if (*m->tenant && m->status == BACKUP_COMPLETE &&
		    is_eligible(s, m, m->tenant) &&
		    (!best || strcmp(m->id, best->id) > 0))
			best = m;
	if (best && is_after_choice(s, best))
		(void)tally_fail(&s->choice->warning, 0,
		    "the newer backup %s holds only tenant \"%s\", and was passed over",
		    best->id, best->tenant);
}

static int search_backups(struct search *s)
{
	const char *tenant = s->query->tenant;
	const struct manifest *best, *corrupt;
	size_t site = 0, corrupt_site = 0;
	bool is_newer = true;
	int err = s->query->kind == REPO_NAME && !tenant
		      ? find_label_scope(s, &tenant)
		      : 0;

	best = find_backup(s, tenant, true, &site);
	corrupt = find_backup(s, tenant, false, &corrupt_site);
	if (!err && best && s->is_found)
		err = compare_with_archive(s, best, &is_newer);
	if (err)
		return err;
	if (best && is_newer)
		choose(s, site, best);
	if (best && s->query->kind == REPO_NAME)
		record_older_label(s, tenant);
	if (!corrupt)
		return 0;
	if (!s->is_found && s->query->kind == REPO_NAME)
		choose(s, corrupt_site, corrupt);
	else if (!s->is_found)
		return tally_fail(s->msg, TALLY_ECORRUPT,
		    "backup %s is corrupt, and no other is usable: %s",
		    corrupt->id, corrupt->error.text);
	else if (is_after_choice(s, corrupt))
		(void)tally_fail(&s->choice->warning, 0,
		    "the newer backup %s is corrupt, and was passed over",
		    corrupt->id);
	return 0;
}

/* --- the archive */

static bool range_serves(const struct search *s, const struct timeline_range *r)
{
	const struct repo_query *q = s->query;

	if (q->kind == REPO_TIME)
		return r->first_ns <= q->time_ns && q->time_ns <= r->last_ns &&
		       r->first <= s->choice->revision_max;
	if (q->kind == REPO_REVISION)
		return r->first <= q->revision &&
		       q->revision <= MIN(r->last, s->choice->revision_max);
	return !s->is_found || r->last > s->newest.last ||
	       (r->last == s->newest.last && r->last_ns > s->newest.last_ns);
}

static void choose_base(struct search *s, size_t site, const struct timeline *t,
    const struct timeline_range *r)
{
	const struct repo_query *q = s->query;
	const struct catalog *c = &s->sites[site].catalog;
	const uint64_t last = q->kind == REPO_REVISION ? q->revision : r->last;
	const struct manifest *best = NULL;

	for (const struct manifest *m = c->items; m != c->items + c->count;
	     m++) {
		if (!timeline_has_base(t, m) || m->state.revision < r->first ||
		    m->state.revision > last)
			continue;
		if (q->kind == REPO_TIME && m->created_ns > q->time_ns)
			continue;
		/* The latest base leaves the least to replay. */
		if (!best || m->state.revision >= best->state.revision)
			best = m;
	}
	tally_assert(best);
	choose(s, site, best);
	s->newest = *r;
	s->choice->revision = last;
	s->choice->stops_at_time = q->kind == REPO_TIME;
	if (q->kind == REPO_TIME)
		s->choice->time_ns = q->time_ns;
	else if (q->kind == REPO_REVISION)
		s->choice->time_ns = 0;
	else
		s->choice->time_ns = r->last_ns;
}

static void search_inventory(
    struct search *s, size_t site, const struct timeline_inventory *inventory)
{
	s->end = MAX(s->end,
	    timeline_end(&inventory->timeline, &s->sites[site].catalog));
	if (inventory->corrupt)
		s->corruption = inventory->corruption;
	for (size_t i = 0; i < inventory->range_count; i++) {
		s->shown[s->range_count++ % SHOWN_MAX] = inventory->ranges[i];
		if (range_serves(s, &inventory->ranges[i]))
			choose_base(s, site, &inventory->timeline,
			    &inventory->ranges[i]);
	}
}

static int search_timeline(
    struct search *s, size_t site, const struct timeline_id *id)
{
	struct repo_site *at = &s->sites[site];
	struct timeline_inventory inventory = {.timeline.id = *id};
	bool has_base = false;
	int err;

	for (size_t i = 0; i < at->catalog.count; i++)
		has_base |= at->catalog.items[i].is_base &&
			    timeline_id_eq(&at->catalog.items[i].timeline, id);
	for (size_t i = 0; has_base && i < at->inventory_count; i++) {
		if (timeline_id_eq(&at->inventories[i].timeline.id, id)) {
			search_inventory(s, site, &at->inventories[i]);
			return 0;
		}
	}
	err = has_base
		  ? inventory_run(at->repo, &at->catalog, &inventory, s->msg)
		  : timeline_load(at->repo, NULL, &inventory.timeline, s->msg);
	if (!err)
		search_inventory(s, site, &inventory);
	inventory_fini(&inventory);
	return err;
}

/* A daemon knows its branch. Otherwise the last one is live. */
static bool knows_branch(const struct search *s)
{
	return s->query->ancestry && s->query->cluster &&
	       memcmp(s->query->cluster, s->cluster, sizeof(s->cluster)) == 0;
}

static int find_branch(struct search *s)
{
	int err = 0;

	s->branch = 0;
	for (struct repo_site *at = s->sites; !err && at < s->sites + s->count;
	     at++) {
		if (!at->repo)
			continue;
		/* The listing may have omitted the first base of a branch. */
		if (!at->inventory_count && s->query->kind != REPO_NAME &&
		    s->query->kind != REPO_NEWEST_BACKUP)
			err = catalog_complete(
			    at->repo, &at->catalog, s->cluster, s->msg);
		s->branch = MAX(s->branch,
		    knows_branch(s)
			? at->repo->opts.branch
			: catalog_last_branch(&at->catalog, s->cluster));
	}
	return err;
}

/* Refuse to choose if an earlier branch has gone on beside the last one. */
static int check_divergence(const struct search *s, const struct repo_site *at)
{
	const struct manifest *live = catalog_live(&at->catalog, s->cluster);
	struct timeline_summary *list;
	const size_t n = catalog_timelines(&at->catalog, s->cluster, &list);
	int err = 0;

	for (size_t i = 0; !err && i < n; i++) {
		struct timeline t = {.id = list[i].id};

		if (!list[i].is_readable || list[i].branch == s->branch)
			continue;
		err = timeline_load(at->repo, &at->catalog, &t, s->msg);
		if (!err && timeline_is_divergent(
				&t, &at->catalog, list[i].branch, s->branch))
			err = tally_fail(s->msg, TALLY_EINVAL,
			    "two copies of this cluster have written here; "
			    "see `tally backup status`, and choose --timeline %s, which began first, or --timeline %s",
			    timeline_name(&t.id).s,
			    timeline_name(&live->timeline).s);
		timeline_fini(&t);
	}
	free(list);
	return err;
}

static int search_archive(struct search *s)
{
	int err = 0;

	for (size_t site = 0; !err && site < s->count; site++) {
		struct repo_site *at = &s->sites[site];
		struct timeline_summary *list = NULL;
		size_t n = 0;

		if (at->repo)
			n = catalog_timelines(&at->catalog, s->cluster, &list);
		for (size_t i = 0; !err && i < n; i++)
			if (list[i].is_readable &&
			    (s->is_in_abandoned ? list[i].branch < s->branch
						: list[i].branch == s->branch))
				err = search_timeline(s, site, &list[i].id);
		free(list);
	}
	return err;
}

/* Fail with TALLY_ERANGE, and list the newest ranges after the problem. */
static int refuse_range(const struct search *s, const char *problem)
{
	const size_t first =
	    s->range_count > SHOWN_MAX ? s->range_count - SHOWN_MAX : 0;
	struct tally_buf text;

	tally_buf_init(&text, sizeof(s->msg->text));
	for (size_t i = first; i < s->range_count; i++) {
		const struct timeline_range *r = &s->shown[i % SHOWN_MAX];
		char from[32], to[32];

		/* Round inwards, so that the printed times are accepted. */
		tally_clock_rfc3339(r->first_ns + NS_PER_MS - 1, from);
		tally_clock_rfc3339(r->last_ns, to);
		tally_buf_printf(&text,
		    "%s%s to %s (revisions %" PRIu64 " to %" PRIu64 ")",
		    i > first ? ", " : "", from, to, r->first, r->last);
	}
	if (!s->range_count)
		tally_buf_str(
		    &text, "only backups, if any (see `tally backup list`)");
	(void)tally_fail(s->msg, 0, "%s%s%s; available: %.*s%s", problem,
	    *s->corruption.text ? "; " : "", s->corruption.text, (int)text.len,
	    (const char *)text.p,
	    first ? ", and older ranges (see `tally backup list --archive`)"
		  : "");
	tally_buf_fini(&text);
	return TALLY_ERANGE;
}

static int refuse_point(struct search *s)
{
	const struct repo_query *q = s->query;
	const struct manifest *m = any_unreadable(s, true);
	char problem[160], time[32];

	if (!s->range_count)
		return not_found(s);
	if (m && !*s->corruption.text)
		(void)tally_fail(&s->corruption, 0, "a part cannot be read: %s",
		    m->error.text);
	tally_clock_rfc3339(q->time_ns, time);
	if (q->kind == REPO_REVISION)
		(void)snprintf(problem, sizeof(problem),
		    "revision %" PRIu64 " is outside the archive%s",
		    q->revision,
		    s->branch
			? "; for one from before the rollback, add --timeline from `tally backup status`"
			: "");
	else if (q->time_ns >
		 s->shown[(s->range_count - 1) % SHOWN_MAX].last_ns)
		(void)snprintf(problem, sizeof(problem),
		    "for the newest state, omit the time: %s is outside the archive",
		    time);
	else
		(void)snprintf(problem, sizeof(problem),
		    "%s is outside the archive", time);
	return refuse_range(s, problem);
}

/* --- what may be newer than the choice */

/* IDs are unique, so a site that lists a member's head shares its directory. */
static bool is_shared(const struct search *s, const struct repo_site *down)
{
	for (size_t i = 0; i < s->count; i++)
		if (s->sites[i].repo &&
		    catalog_find(&s->sites[i].catalog, down->head))
			return true;
	return false;
}

static bool has_chosen_backup(const struct search *s)
{
	return s->is_found && !s->choice->manifest.is_base;
}

static int fail_unreachable(
    const struct search *s, const struct repo_site *at, bool is_ahead)
{
	const bool is_backup = has_chosen_backup(s);

	return tally_fail(s->msg, TALLY_EAGAIN,
	    "%s is unreachable, and may hold a newer backup%s%s; bring it back, or name an ID%s%s%s",
	    at->name, is_ahead ? ", such as " : "", is_ahead ? at->head : "",
	    is_backup ? " (the newest reachable one is " : "",
	    is_backup ? s->choice->manifest.id : "", is_backup ? ")" : "");
}

/* Check that a site neither hides nor has lost a better choice. */
static int check_site(const struct search *s, struct repo_site *at)
{
	const struct manifest *m = &s->choice->manifest;
	const bool is_ahead = at->has_head && strcmp(at->head, m->id) > 0;
	const bool is_cluster_backup =
	    has_chosen_backup(s) && !s->query->tenant && !*m->tenant;
	struct tally_errmsg lost;
	int err;

	if (at->is_retired || (!at->repo && is_shared(s, at)))
		return 0;
	/* Its head shows that it has nothing newer. */
	if (is_cluster_backup && at->has_head && !is_ahead)
		return 0;
	if (!at->repo)
		return fail_unreachable(s, at, is_ahead);
	if (!is_ahead || m->is_base)
		return 0;
	err = catalog_check_head(
	    at->repo, &at->catalog, s->cluster, at->head, &lost);
	if (!err)
		return 0;
	if (s->query->kind != REPO_NAME)
		return tally_fail(s->msg, err, "%s", lost.text);
	(void)tally_fail(&s->choice->warning, 0,
	    "a newer backup may have had this label: %s", lost.text);
	return 0;
}

static int check_sites(const struct search *s)
{
	int err = 0;

	for (size_t i = 0; !err && i < s->count; i++)
		err = check_site(s, &s->sites[i]);
	return err;
}

/* The journal of another key goes on after its bases. The names of its segments
 * tell how far. One that was begun before this branch is of another history. */
static int check_other_journals(const struct search *s)
{
	struct timeline_id checked = {{0}, {0}};
	struct position at = {0, 0};
	const struct manifest *m;
	uint64_t first = 0;
	int err = 0;

	while (!err && (m = next_manifest(s, &at))) {
		if (!m->is_base || m->status != BACKUP_UNREADABLE ||
		    !is_cluster(m, s->cluster) ||
		    backup_id_time(m->id) < branch_start_ns(s->branch) ||
		    timeline_id_eq(&m->timeline, &checked))
			continue;
		checked = m->timeline;
		err = timeline_peek_end(
		    s->sites[at.site].repo, &checked, &first, s->msg);
		if (!err && first > s->choice->revision)
			err = tally_fail(s->msg, TALLY_EAUTH,
			    "revision %" PRIu64
			    " may be the newest state, but cannot be read: %s",
			    first, m->error.text);
	}
	return err;
}

static bool uses_archive(const struct repo_query *q)
{
	return q->kind != REPO_NEWEST_BACKUP && q->kind != REPO_NAME;
}

/* Return the highest ID that the choice includes, which may be stored in end.
 * The chosen archive includes the backups from before its end. */
static const char *newest_included(
    const struct search *s, char end[BACKUP_ID_LEN + 1])
{
	const char *newest = s->choice->manifest.id;
	struct position at = {0, 0};

	backup_id_next("", s->choice->time_ns - NS_PER_S, 0, 1, end);
	if (!s->choice->manifest.is_base)
		return newest;
	if (strcmp(end, newest) > 0)
		newest = end;
	if (!uses_archive(s->query))
		return newest;
	for (const struct manifest *m = next_manifest(s, &at); m;
	     m = next_manifest(s, &at))
		if (manifest_is_of(m, s->cluster) &&
		    m->state.revision <= s->choice->revision &&
		    strcmp(m->id, newest) > 0)
			newest = m->id;
	return newest;
}

static bool may_be_newer(
    const struct search *s, const struct manifest *m, const char *newest)
{
	if (!m->is_base)
		return strcmp(m->id, newest) > 0;
	if (!uses_archive(s->query) || m->status == BACKUP_CORRUPT)
		return false;
	/* The journal of another key goes on for an unknown time, so only a
	 * later base supersedes its base. */
	return strcmp(m->id, s->choice->manifest.id) > 0;
}

static int fail_unreadable(const struct search *s, const struct manifest *m)
{
	const bool is_backup = has_chosen_backup(s);

	return tally_fail(s->msg,
	    m->status == BACKUP_CORRUPT ? TALLY_ECORRUPT : TALLY_EAUTH,
	    "%s %s may be the newest state, but cannot be read: %s%s%s",
	    m->is_base ? "the base" : "backup", m->id, m->error.text,
	    is_backup ? "; the newest readable backup is " : "",
	    is_backup ? s->choice->manifest.id : "");
}

/* IDs increase, so the name of an unreadable manifest tells its age. */
static int check_unreadable(const struct search *s)
{
	char end[BACKUP_ID_LEN + 1];
	const char *newest = newest_included(s, end);
	struct position at = {0, 0};

	for (const struct manifest *m = next_manifest(s, &at); m;
	     m = next_manifest(s, &at)) {
		if (m->is_trusted || !may_be_newer(s, m, newest))
			continue;
		if (is_cluster(m, s->cluster) || has_no_cluster(m))
			return fail_unreadable(s, m);
	}
	return 0;
}

/* A replacement machine that has started once is a new, empty cluster. */
static int check_not_replacement(const struct search *s)
{
	struct candidate *list;
	const size_t n = s->query->ancestry && !s->choice->revision
			     ? list_clusters(s, &list)
			     : 0;
	const int err = n > 1 ? refuse_clusters(s, list, n) : 0;

	if (n)
		free(list);
	return err;
}

static int search_newest(struct search *s)
{
	const enum repo_target_kind kind = s->query->kind;
	char problem[160];
	int err = kind == REPO_NEWEST_BACKUP ? 0 : search_archive(s);

	if (!err && kind != REPO_NEWEST_ARCHIVED)
		err = search_backups(s);
	if (!err)
		err = check_unreadable(s);
	if (!err && kind != REPO_NEWEST_BACKUP)
		err = check_other_journals(s);
	if (!err && kind != REPO_NEWEST_ARCHIVED)
		err = check_sites(s);
	if (err)
		return err;
	if (s->end > s->choice->revision) {
		(void)snprintf(problem, sizeof(problem),
		    "the archive reached revision %" PRIu64
		    ", but objects are missing or corrupt; name a revision or a backup",
		    s->end);
		return refuse_range(s, problem);
	}
	if (s->is_found && kind != REPO_NEWEST_ARCHIVED)
		record_newer_of_tenant(s);
	return s->is_found ? check_not_replacement(s) : not_found(s);
}

/* --- a label, a time or a revision */

static bool may_use_backup(const struct search *s)
{
	const struct repo_query *q = s->query;

	/* Only the archive can stop at a given time. */
	if (q->kind == REPO_TIME)
		return false;
	return q->kind == REPO_NAME || q->revision <= s->choice->revision_max;
}

static int search_one(struct search *s)
{
	const struct repo_query *q = s->query;
	int err = q->kind == REPO_NAME ? 0 : search_archive(s);

	if (!err && !s->is_found && may_use_backup(s))
		err = search_backups(s);
	/* A revision may mean another state there, but a time is unique. */
	if (err || s->is_found || q->kind != REPO_TIME || !s->branch)
		return err;
	s->is_in_abandoned = true;
	err = search_archive(s);
	s->is_in_abandoned = false;
	if (s->is_found)
		(void)tally_fail(&s->choice->warning, 0,
		    "this state is from timeline %s, which a rollback has superseded",
		    timeline_name(&s->choice->manifest.timeline).s);
	return err;
}

static int search_lineage(struct search *s)
{
	const struct store_ancestry *a = s->query->ancestry;
	int err = search_one(s);

	for (size_t i = 0; !err && !s->is_found && a && i < a->count; i++) {
		struct search older =
		    *s; /* so that a refusal shows our own ranges */

		memcpy(older.cluster, a->items[i], sizeof(older.cluster));
		s->choice->revision_max = store_ancestor_last(a, i);
		err = find_branch(&older);
		older.branch = store_ancestor_branch(a, i, older.branch);
		if (!err)
			err = search_one(&older);
		s->is_found = older.is_found;
	}
	if (!err && s->is_found && s->query->kind == REPO_NAME)
		err = check_unreadable(s);
	if (err)
		return err;
	if (s->query->kind == REPO_NAME)
		return s->is_found ? check_sites(s) : not_found(s);
	if (!s->is_found && !s->range_count)
		err = check_unreadable(s);
	return err || s->is_found ? err : refuse_point(s);
}

static int search_cluster(struct search *s, const uint8_t *cluster)
{
	const enum repo_target_kind kind = s->query->kind;
	int err;

	memcpy(s->cluster, cluster, sizeof(s->cluster));
	err = find_branch(s);
	for (size_t i = 0; !err && !knows_branch(s) && i < s->count; i++)
		if (s->sites[i].repo && kind != REPO_NAME)
			err = check_divergence(s, &s->sites[i]);
	if (err)
		return err;
	return kind == REPO_NAME || kind == REPO_TIME || kind == REPO_REVISION
		   ? search_lineage(s)
		   : search_newest(s);
}

/* Of several clusters, only a point that all of them share is unambiguous. */
static int search_any_cluster(struct search *s)
{
	const enum repo_target_kind kind = s->query->kind;
	const struct manifest *m;
	struct candidate *list;
	const size_t n = list_clusters(s, &list);
	struct position at = {0, 0};
	size_t root = 0;
	int err = TALLY_ERANGE;

	if (!n) {
		m = kind == REPO_NAME ? NULL : next_manifest(s, &at);
		return m ? manifest_check_trusted(m, s->msg) : not_found(s);
	}
	while (
	    root < n && !find_shared(list, n, root, &s->choice->revision_max))
		root++;
	if (n == 1 ||
	    (root < n && (kind == REPO_TIME || kind == REPO_REVISION)))
		err = search_cluster(s, list[root].manifest.timeline.cluster);
	if (n > 1 && (err == TALLY_ERANGE || err == TALLY_ENOTFOUND))
		err = refuse_clusters(s, list, n);
	free(list);
	return err;
}

int repo_resolve(struct repo_site *sites, size_t count,
    const struct repo_query *query, struct repo_choice *out,
    struct tally_errmsg *msg)
{
	struct search s = {.sites = sites,
	    .count = count,
	    .query = query,
	    .choice = out,
	    .msg = msg};

	*out = (struct repo_choice){.revision_max = UINT64_MAX};
	if (query->kind == REPO_NAME && !*query->name)
		return not_found(&s);
	if (query->kind == REPO_NAME && backup_id_valid(query->name))
		return find_id(&s);
	return query->cluster ? search_cluster(&s, query->cluster)
			      : search_any_cluster(&s);
}
