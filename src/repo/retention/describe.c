// SPDX-License-Identifier: Apache-2.0
/* Describes what the sites hold. Which state a restore would choose is always
 * left to repo_resolve. */
#include <config.h>

#include "repo/retention/describe.h"

#include <stdlib.h>

#include "base/mem.h"
#include "base/redact.h"
#include "base/text.h"
#include "repo/snapshot/manifest_priv.h"

static bool is_cluster(const struct timeline_id *t, const uint8_t *cluster)
{
	return !cluster || memcmp(t->cluster, cluster, sizeof(t->cluster)) == 0;
}

/* The newest backup of a timeline remains, since it shows which one is live. */
static void drop_other_backups(struct catalog *c, const char *id)
{
	for (size_t i = c->count; i-- > 0;) {
		const struct manifest *m = &c->items[i];
		const struct manifest *newest =
		    catalog_newest_in(c, &m->timeline);

		if (m->is_base || strcmp(m->id, id) == 0)
			continue;
		if (newest && m < newest)
			catalog_drop(c, i);
	}
}

int inventory_list_run(struct repo_site *site, const uint8_t *cluster,
    const char *only_id, struct inventory_list *out, struct tally_errmsg *msg)
{
	struct timeline_id *ids;
	size_t count = inventory_timelines(&site->catalog, &ids);
	int err = 0;

	for (size_t i = 0; !err && i < count; i++)
		if (is_cluster(&ids[i], cluster))
			err = catalog_complete(
			    site->repo, &site->catalog, ids[i].cluster, msg);
	free(ids);
	if (only_id)
		drop_other_backups(&site->catalog, only_id);
	count = inventory_timelines(&site->catalog, &ids);
	*out = (struct inventory_list){
	    .items = tally_alloc((count + 1) * sizeof(*out->items))};
	for (size_t i = 0; !err && i < count; i++) {
		struct timeline_inventory *s = &out->items[out->count];

		if (!is_cluster(&ids[i], cluster))
			continue;
		out->count++;
		s->timeline.id = ids[i];
		err = inventory_run(site->repo, &site->catalog, s, msg);
	}
	free(ids);
	return err;
}

void inventory_list_fini(struct inventory_list *l)
{
	for (size_t i = 0; i < l->count; i++)
		inventory_fini(&l->items[i]);
	free(l->items);
	*l = (struct inventory_list){NULL, 0};
}

void describe_ranges(const struct timeline_inventory *s, struct json_writer *w)
{
	for (size_t i = 0; i < s->range_count; i++) {
		const struct timeline_range *r = &s->ranges[i];

		json_object(w, NULL);
		json_str(
		    w, "timeline", repo_cluster_hex(s->timeline.id.cluster).s);
		json_str(w, "timeline_id", timeline_name(&s->timeline.id).s);
		/* Round inwards, so that a restore accepts both times. */
		json_time(w, "from", r->first_ns + NS_PER_MS - 1);
		json_time(w, "to", r->last_ns);
		json_u64(w, "first_revision", r->first);
		json_u64(w, "last_revision", r->last);
		json_bool(w, "after_gap", i > 0);
		json_u64(w, "bases", r->bases);
		json_u64(w, "segments", r->segments);
		json_u64(w, "bytes", r->bytes);
		json_end(w);
	}
}

struct description {
	const struct describe_opts *opts;
	struct json_writer *w;
	struct repo_site *sites;
	struct inventory_list *inventories; /* of each site */
	size_t site_count;
	struct tally_buf clusters; /* their IDs, in the order of the document */
	bool is_corrupt, is_restorable;
};

/* Return the only cluster to describe, or NULL. */
static const uint8_t *only(const struct description *d)
{
	return d->opts->is_daemon ? NULL : d->opts->cluster;
}

static void add_cluster(struct description *d, const uint8_t *cluster)
{
	for (size_t at = 0; at < d->clusters.len; at += STORE_CLUSTER_ID_LEN)
		if (!memcmp(d->clusters.p + at, cluster, STORE_CLUSTER_ID_LEN))
			return;
	tally_buf_put(&d->clusters, cluster, STORE_CLUSTER_ID_LEN);
}

static void put_age(const struct description *d, tally_nsec time_ns)
{
	const tally_nsec age_ns = d->opts->now_ns - time_ns;

	json_i64(d->w, "age_s", age_ns > 0 ? age_ns / NS_PER_S : 0);
}

/* --- one site */

/* Add the newest complete backup of each scope, and count all. */
static void put_backups(const struct description *d, const struct catalog *c,
    const uint8_t *cluster)
{
	uint64_t count = 0;

	json_array(d->w, "newest_backups");
	for (size_t i = c->count; i-- > 0;) {
		const struct manifest *m = &c->items[i];

		if (m->is_base || !manifest_is_of(m, cluster))
			continue;
		count += m->status == BACKUP_COMPLETE;
		if (m != catalog_newest(c, cluster, m->tenant))
			continue;
		json_object(d->w, NULL);
		manifest_put_json(m, d->w);
		put_age(d, m->created_ns);
		json_end(d->w);
	}
	json_end(d->w);
	json_u64(d->w, "backups", count);
}

/* Add the timelines of a cluster in site i, readable or not. */
static void put_timelines(
    const struct description *d, size_t i, const uint8_t *cluster)
{
	const struct catalog *c = &d->sites[i].catalog;
	const struct inventory_list *l = &d->inventories[i];
	struct repo *r = d->sites[i].repo;
	struct timeline_id live = catalog_live(c, cluster)->timeline;
	uint32_t branch = catalog_last_branch(c, cluster);
	struct timeline_summary *list;
	const size_t n = catalog_timelines(c, cluster, &list);

	if (d->opts->is_daemon && is_cluster(&live, d->opts->cluster) &&
	    !repo_own_timeline(r, cluster, &live, NULL))
		branch = r->opts.branch;
	json_array(d->w, "timelines");
	for (const struct timeline_summary *s = list; s < list + n; s++) {
		bool is_divergent = false;
		uint64_t bytes;

		for (size_t k = 0; k < l->count; k++)
			is_divergent |=
			    timeline_id_eq(&l->items[k].timeline.id, &s->id) &&
			    timeline_is_divergent(
				&l->items[k].timeline, c, s->branch, branch);
		json_object(d->w, NULL);
		json_str(d->w, "timeline_id", timeline_name(&s->id).s);
		if (timeline_id_eq(&s->id, &live))
			json_str(d->w, "state", "live");
		else if (is_divergent)
			json_str(d->w, "state", "rival");
		else
			json_str(d->w, "state", "superseded");
		json_bool(d->w, "readable", s->is_readable);
		if (s->is_refused_plaintext)
			json_bool(d->w, "not_encrypted", true);
		json_u64(d->w, "backups", s->backups);
		json_u64(d->w, "bases", s->bases);
		json_time(d->w, "time", s->newest_ns);
		/* What a prune would free. The size is left out if the listing
		 * fails. */
		if (!timeline_id_eq(&s->id, &live) &&
		    !repo_purge_timeline(r, c, &s->id, true, &bytes, NULL))
			json_u64(d->w, "bytes", bytes);
		json_end(d->w);
	}
	json_end(d->w);
	free(list);
}

/* Describe a cluster in site i, unless it has nothing there. */
static void put_cluster(
    const struct description *d, size_t i, const uint8_t *cluster)
{
	const struct catalog *c = &d->sites[i].catalog;
	const struct inventory_list *l = &d->inventories[i];
	const struct manifest *newest = NULL;
	uint64_t bytes = 0;

	for (size_t k = 0; k < c->count; k++) {
		if (!manifest_is_of(&c->items[k], cluster))
			continue;
		newest = &c->items[k];
		bytes += newest->stored_size;
		bytes += newest->is_file ? newest->size : 0;
	}
	if (!newest)
		return;
	json_object(d->w, NULL);
	json_str(d->w, "cluster_id", repo_cluster_hex(cluster).s);
	if (newest->ancestry.count) {
		json_str(d->w, "parent_cluster_id",
		    repo_cluster_hex(newest->ancestry.items[0]).s);
		json_u64(d->w, "fork_revision",
		    store_ancestor_last(&newest->ancestry, 0));
	}
	put_backups(d, c, cluster);
	put_timelines(d, i, cluster);
	json_array(d->w, "ranges");
	for (size_t k = 0; k < l->count; k++) {
		if (!is_cluster(&l->items[k].timeline.id, cluster))
			continue;
		describe_ranges(&l->items[k], d->w);
		bytes += l->items[k].bytes;
	}
	json_end(d->w);
	json_u64(d->w, "bytes", bytes);
	json_end(d->w);
}

/* Leave the problem's object open. t, which may be zero, is whose it is. */
static void begin_problem(struct description *d, const char *kind,
    const struct timeline_id *t, const char *message)
{
	static const uint8_t unknown[STORE_CLUSTER_ID_LEN];
	const bool has_owner = t && !is_cluster(t, unknown);

	if (strcmp(kind, "corrupt") == 0 || strcmp(kind, "lost") == 0)
		d->is_corrupt |= !has_owner || is_cluster(t, d->opts->cluster);
	json_object(d->w, NULL);
	json_str(d->w, "kind", kind);
	if (has_owner)
		json_str(d->w, "cluster_id", repo_cluster_hex(t->cluster).s);
	json_str(d->w, "message", message);
}

static void put_problem(struct description *d, const char *kind,
    const struct timeline_id *t, const char *message)
{
	begin_problem(d, kind, t, message);
	json_end(d->w);
}

static void put_corruption(struct description *d, size_t i)
{
	const struct catalog *c = &d->sites[i].catalog;
	const struct inventory_list *l = &d->inventories[i];

	for (size_t k = 0; k < c->count; k++) {
		const struct manifest *m = &c->items[k];

		/* The inventories report their bases. */
		if (m->status == BACKUP_COMPLETE ||
		    (m->is_trusted &&
			(m->is_base || !is_cluster(&m->timeline, only(d)))))
			continue;
		begin_problem(
		    d, backup_state_name(m), &m->timeline, m->error.text);
		json_str(d->w, m->is_base ? "base" : "backup", m->id);
		json_end(d->w);
	}
	for (size_t k = 0; k < l->count; k++)
		if (l->items[k].corrupt)
			put_problem(d, "corrupt", &l->items[k].timeline.id,
			    l->items[k].corruption.text);
}

/* Scan site i, and add its problems to the open array. */
static int check_site(struct description *d, size_t i, struct tally_errmsg *msg)
{
	struct repo_site *site = &d->sites[i];
	const uint8_t *cluster = d->opts->cluster;
	int err = 0;

	if (cluster && site->has_head)
		err = catalog_check_head(
		    site->repo, &site->catalog, cluster, site->head, msg);
	if (err == TALLY_ESTALE)
		put_problem(d, "lost", NULL, msg->text);
	else if (err)
		return err;
	err = inventory_list_run(site, only(d), NULL, &d->inventories[i], msg);
	if (err)
		return err;
	site->inventories = d->inventories[i].items;
	site->inventory_count = d->inventories[i].count;
	put_corruption(d, i);
	return 0;
}

static int put_site(struct description *d, size_t i, struct tally_errmsg *msg)
{
	struct repo_site *site = &d->sites[i];
	int err = TALLY_ECONN;

	json_object(d->w, NULL);
	json_str(d->w, "location", site->name);
	if (site->repo && strcmp(site->repo->location, site->name) != 0)
		json_str(d->w, "path", site->repo->location);
	json_array(d->w, "problems");
	if (site->repo)
		err = check_site(d, i, msg);
	if (err) {
		put_problem(d, "unreachable", NULL,
		    site->repo ? msg->text : site->error.text);
		inventory_list_fini(&d->inventories[i]);
	}
	json_end(d->w);
	for (size_t k = 0; !err && k < site->catalog.count; k++) {
		const struct manifest *m = &site->catalog.items[k];

		if (m->is_trusted && is_cluster(&m->timeline, only(d)))
			add_cluster(d, m->timeline.cluster);
	}
	json_array(d->w, "clusters");
	for (size_t at = 0; !err && at < d->clusters.len;
	     at += STORE_CLUSTER_ID_LEN)
		put_cluster(d, i, d->clusters.p + at);
	json_end(d->w);
	json_end(d->w);
	return err == TALLY_EINTR ? err : 0;
}

/* --- the newest state of each cluster */

static void put_option(
    struct tally_buf *out, const char *prefix, const char *value)
{
	char *shown;

	if (!value || !*value)
		return;
	shown = tally_strdup(value);
	tally_redact_string(shown);
	tally_buf_str(out, prefix);
	tally_shell_word(out, tally_bytes_str(shown));
	free(shown);
}

/* Append the start of the command, after a space. */
static void put_source(const struct description *d, const struct repo *r,
    const struct manifest *m, struct tally_buf *out)
{
	const bool is_s3 = object_store_is_s3(r->location);
	const bool is_member =
	    d->opts->is_daemon && !is_s3 && *r->location != '/';

	if (is_member && !m->is_base) {
		tally_buf_printf(out,
		    " tally backup download %s backup.tar && tally restore --from backup.tar",
		    m->id);
		return;
	}
	if (is_s3) {
		put_option(out, " AWS_ENDPOINT_URL=", r->opts.store.endpoint);
		put_option(out, " AWS_REGION=", r->opts.store.region);
	}
	put_option(out, " tally restore --from ",
	    is_member ? "ITS_BACKUP_DIR" : r->location);
	if (m->is_base)
		put_option(out, " --cluster ",
		    repo_cluster_hex(m->timeline.cluster).s);
	else
		put_option(out, "/", m->id);
}

static void put_command(
    const struct description *d, const struct repo_choice *choice)
{
	const struct manifest *m = &choice->manifest;
	struct tally_buf text = tally_buf(SIZE_MAX);

	put_source(d, d->sites[choice->site].repo, m, &text);
	if (m->is_base)
		put_option(&text, " --timeline ",
		    d->sites[choice->site].repo->opts.timeline);
	if (timeline_is_sealed(&m->timeline)) {
		put_option(&text, " --encryption-key-file ", d->opts->key_file);
		put_option(
		    &text, " --passphrase-file ", d->opts->passphrase_file);
		put_option(&text, " --old-encryption-key-files ",
		    d->opts->old_key_files);
	}
	tally_buf_str(&text, " --data-dir DIR");
	tally_buf_drop(&text, text.len > 0);
	json_text(d->w, "command", tally_buf_bytes(&text));
	if (text.err)
		d->w->buf->err = text.err;
	tally_buf_fini(&text);
}

static void put_choice(
    const struct description *d, const struct repo_choice *choice)
{
	const struct manifest *m = &choice->manifest;

	json_str(d->w, "location", d->sites[choice->site].name);
	json_str(d->w, "source", m->is_base ? "archive" : m->id);
	json_u64(d->w, "revision", choice->revision);
	json_time(d->w, "time", choice->time_ns);
	put_age(d, choice->time_ns);
	if (*choice->warning.text)
		json_str(d->w, "warning", choice->warning.text);
	put_command(d, choice);
}

static int put_newest(
    struct description *d, const uint8_t *cluster, struct tally_errmsg *msg)
{
	static const struct store_ancestry no_ancestors;
	const bool counts = !d->opts->cluster || cluster == d->clusters.p;
	/* An ancestry marks the cluster as the daemon's, and not as chosen. */
	const struct repo_query query = {.kind = REPO_NEWEST,
	    .cluster = cluster,
	    .ancestry = d->opts->is_daemon && counts ? &no_ancestors : NULL};
	struct repo_choice choice;
	int err = repo_resolve(d->sites, d->site_count, &query, &choice, msg);

	json_object(d->w, NULL);
	if (cluster)
		json_str(d->w, "cluster_id", repo_cluster_hex(cluster).s);
	if (err)
		json_str(d->w, "error", msg->text);
	else
		put_choice(d, &choice);
	json_end(d->w);
	d->is_restorable |= !err && counts;
	/* The heads are those of the first cluster. */
	for (size_t i = 0; i < d->site_count; i++)
		*d->sites[i].head = '\0';
	return err == TALLY_EINTR ? err : 0;
}

int describe_sites(struct repo_site *sites, size_t count,
    const struct describe_opts *opts, struct json_writer *w,
    struct tally_errmsg *msg)
{
	struct description d = {.opts = opts,
	    .w = w,
	    .sites = sites,
	    .inventories = tally_alloc((count + 1) * sizeof(*d.inventories)),
	    .site_count = count};
	int err = 0;

	tally_buf_init(&d.clusters, SIZE_MAX);
	if (opts->cluster)
		add_cluster(&d, opts->cluster);
	if (opts->is_daemon)
		json_str(w, "cluster_id", repo_cluster_hex(opts->cluster).s);
	json_array(w, "locations");
	for (size_t i = 0; !err && i < count; i++)
		err = put_site(&d, i, msg);
	json_end(w);
	json_array(w, "newest");
	if (!err)
		err = repo_buf_error(&d.clusters, msg);
	if (!err && !d.clusters.len)
		err = put_newest(&d, NULL, msg);
	for (size_t at = 0; !err && at < d.clusters.len;
	     at += STORE_CLUSTER_ID_LEN)
		err = put_newest(&d, d.clusters.p + at, msg);
	json_end(w);
	json_bool(w, "restorable", d.is_restorable);
	json_bool(w, "damaged", d.is_corrupt);
	for (size_t i = 0; i < count; i++) {
		sites[i].inventory_count = 0;
		inventory_list_fini(&d.inventories[i]);
	}
	free(d.inventories);
	tally_buf_fini(&d.clusters);
	return err;
}
