// SPDX-License-Identifier: Apache-2.0
/* The manifests of a location, and their deletion on request. */
#include <config.h>

#include "repo/snapshot/manifest_priv.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"
#include "repo/restore/source.h"

static int compare_manifests(const void *a, const void *b)
{
	const struct manifest *x = a, *y = b;
	const int order = strcmp(x->id, y->id);

	return order ? order : strcmp(manifest_name(x).s, manifest_name(y).s);
}

static struct manifest *find(
    const struct catalog *c, const struct manifest *name)
{
	return c->count ? bsearch(name, c->items, c->count, sizeof(*name),
			      compare_manifests)
			: NULL;
}

static void insert(struct catalog *c, const struct manifest *m)
{
	size_t i = c->count++;

	/* The capacity is the next power of two. */
	if (!(i & (i - 1)))
		c->items =
		    tally_realloc(c->items, (i ? 2 * i : 1) * sizeof(*m));
	for (; i && compare_manifests(&c->items[i - 1], m) > 0; i--)
		c->items[i] = c->items[i - 1];
	c->items[i] = *m;
}

void catalog_drop(struct catalog *c, size_t i)
{
	memmove(&c->items[i], &c->items[i + 1],
	    (--c->count - i) * sizeof(*c->items));
}

void catalog_copy(const struct catalog *c, struct catalog *out)
{
	*out = (struct catalog){NULL, 0};
	for (size_t i = 0; i < c->count; i++)
		insert(out, &c->items[i]);
}

void catalog_fini(struct catalog *c)
{
	free(c->items);
	*c = (struct catalog){NULL, 0};
}

struct manifest *catalog_find(const struct catalog *c, const char *id)
{
	for (size_t i = 0; i < c->count; i++)
		if (!c->items[i].is_base && strcmp(c->items[i].id, id) == 0)
			return &c->items[i];
	return NULL;
}

struct manifest *catalog_newest(
    const struct catalog *c, const uint8_t *cluster, const char *tenant)
{
	for (size_t i = c->count; i-- > 0;) {
		struct manifest *m = &c->items[i];

		if (!m->is_base && manifest_is_of(m, cluster) &&
		    m->status == BACKUP_COMPLETE &&
		    strcmp(m->tenant, tenant) == 0)
			return m;
	}
	return NULL;
}

const struct manifest *catalog_newest_in(
    const struct catalog *c, const struct timeline_id *t)
{
	for (size_t i = c->count; i-- > 0;) {
		const struct manifest *m = &c->items[i];

		if (!m->is_base && timeline_id_eq(&m->timeline, t) &&
		    m->status == BACKUP_COMPLETE && !*m->tenant)
			return m;
	}
	return NULL;
}

/* --- timelines */

static bool claims_cluster(const struct manifest *m, const uint8_t *cluster)
{
	return memcmp(m->timeline.cluster, cluster, STORE_CLUSTER_ID_LEN) == 0;
}

size_t catalog_timelines(const struct catalog *c, const uint8_t *cluster,
    struct timeline_summary **out)
{
	struct timeline_summary *list = *out =
	    tally_alloc((c->count + 1) * sizeof(*list));
	size_t n = 0;

	for (const struct manifest *m = c->items; m != c->items + c->count;
	     m++) {
		struct timeline_summary s = {.id = m->timeline};
		size_t i = 0;

		if (m->is_file || !claims_cluster(m, cluster))
			continue;
		while (i < n && !timeline_id_eq(&list[i].id, &s.id))
			i++;
		if (i < n) {
			s = list[i];
			memmove(&list[i], &list[i + 1], (--n - i) * sizeof(s));
		}
		s.is_readable |= m->is_trusted;
		s.is_refused_plaintext |= m->is_refused_plaintext;
		s.branch = MAX(s.branch, m->branch);
		*(m->is_base ? &s.bases : &s.backups) += 1;
		s.newest_ns = backup_id_time(m->id);
		list[n++] = s;
	}
	return n;
}

uint32_t catalog_last_branch(const struct catalog *c, const uint8_t *cluster)
{
	uint32_t branch = 0;

	for (size_t i = 0; i < c->count; i++)
		if (manifest_is_of(&c->items[i], cluster))
			branch = MAX(branch, c->items[i].branch);
	return branch;
}

const struct manifest *catalog_live(
    const struct catalog *c, const uint8_t *cluster)
{
	const uint32_t branch = catalog_last_branch(c, cluster);

	for (size_t i = c->count; i-- > 0;) {
		const struct manifest *m = &c->items[i];

		if (claims_cluster(m, cluster) &&
		    (!m->is_trusted || m->branch == branch))
			return m;
	}
	return NULL;
}

/* --- loading */

static int load_file(
    struct repo *r, struct manifest *m, struct tally_errmsg *msg)
{
	struct tally_errmsg why = {""};
	const struct repo_name data = manifest_data_name(m);
	struct manifest found;
	int err =
	    object_stat(r->objects, manifest_name(m).s, &m->stored_size, msg);

	if (err)
		return err;
	if (m->is_bare) /* that size is the data file's */
		m->stored_size = 0;
	err = repo_file_describe(r->objects, data.s, &r->opts, &found, &why);
	if (!err && strcmp(found.id, m->id) != 0)
		err = tally_fail(&why, TALLY_ECORRUPT, "%s holds backup %s",
		    data.s, found.id);
	if (!err) {
		found.stored_size = m->stored_size;
		found.is_bare = m->is_bare;
		*m = found;
	} else if (err == TALLY_ENOTFOUND || repo_is_untrusted(err)) {
		manifest_distrust(
		    m, err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err, &why);
		err = 0;
	}
	return err ? tally_fail(msg, err, "%s", why.text) : 0;
}

/* Add the manifest with this name unless c has it, or it does not exist. */
static int request(struct repo *r, struct catalog *c, const char *name,
    struct tally_errmsg *msg)
{
	struct manifest m;
	int err;

	if (!manifest_parse_name(name, &m) || find(c, &m))
		return 0;
	err =
	    m.is_file ? load_file(r, &m, msg) : manifest_load(r, &m, NULL, msg);
	if (!err && (!r->opts.timeline || !strcmp(r->opts.timeline,
					      timeline_name(&m.timeline).s)))
		insert(c, &m);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

struct loading {
	struct repo *repo;
	const struct catalog *cache;
	struct catalog found;
	struct tally_buf verdicts; /* their names, each with a NUL */
	struct tally_errmsg *msg;
};

static int on_object(const char *name, uint64_t size, void *arg)
{
	struct loading *l = arg;
	const struct manifest *cached;
	struct manifest m;

	if (!manifest_parse_name(name, &m)) {
		tally_buf_put(&l->verdicts, name, strlen(name) + 1);
		return 0;
	}
	cached = find(l->cache, &m);
	if (!cached || !cached->is_trusted || cached->stored_size != size ||
	    repo_is_corrupt(l->repo, name))
		return request(l->repo, &l->found, name, l->msg);
	m = *cached;
	m.status = BACKUP_COMPLETE;
	m.is_error_stored = m.is_error_of_object = false;
	*m.error.text = '\0';
	insert(&l->found, &m);
	return 0;
}

static int on_bare_file(const char *name, uint64_t size, void *arg)
{
	struct loading *l = arg;

	(void)size;
	return request(l->repo, &l->found, name, l->msg);
}

static int load_verdict(struct loading *l, const char *name)
{
	char id[BACKUP_ID_LEN + 1];
	struct manifest *m;

	(void)snprintf(id, sizeof(id), "%s", name);
	m = catalog_find(&l->found, id);
	if (!m || !m->is_trusted)
		return 0;
	if (strcmp(name + BACKUP_ID_LEN, "/corrupt") == 0)
		return manifest_get_error(l->repo, m, l->msg);
	if (strcmp(name + BACKUP_ID_LEN, "/digest") == 0 && !m->has_digest)
		return manifest_get_digest(l->repo, m, l->msg);
	return 0;
}

/* No inventory covers a copied data file, so check that it is still there. */
static int check_file(struct loading *l, struct manifest *m)
{
	uint64_t size = 0;
	int err = object_stat(
	    l->repo->objects, manifest_data_name(m).s, &size, l->msg);

	if (err && err != TALLY_ENOTFOUND)
		return err;
	if (size == m->size)
		return 0;
	(void)tally_fail(&m->error, 0, "%s is missing or has changed",
	    manifest_data_name(m).s);
	m->status = BACKUP_CORRUPT;
	return 0;
}

/* Load the backups whose names have a prefix, unless it is NULL. */
static int load(struct repo *r, const char *prefix, bool with_bases,
    struct catalog *c, struct tally_errmsg *msg)
{
	struct loading l = {.repo = r, .cache = c, .msg = msg};
	int err = repo_load_corruption(r, msg);

	tally_buf_init(&l.verdicts, SIZE_MAX);
	if (!err && prefix)
		err = object_list(r->objects, prefix, NULL, on_object, &l, msg);
	if (!err && with_bases)
		err = object_list(
		    r->objects, MANIFEST_BASES, NULL, on_object, &l, msg);
	if (!err && prefix && r->opts.lists_bare_files)
		err = object_list(r->objects, MANIFEST_BARE_FILES, NULL,
		    on_bare_file, &l, msg);
	for (size_t i = 0; !err && i < c->count; i++)
		err = request(r, &l.found, manifest_name(&c->items[i]).s, msg);
	if (!err)
		err = repo_buf_error(&l.verdicts, msg);
	for (size_t at = 0; !err && at < l.verdicts.len;
	     at += strlen((char *)l.verdicts.p + at) + 1)
		err = load_verdict(&l, (char *)l.verdicts.p + at);
	for (size_t i = 0; !err && i < l.found.count; i++)
		if (l.found.items[i].is_file &&
		    l.found.items[i].status == BACKUP_COMPLETE)
			err = check_file(&l, &l.found.items[i]);
	tally_buf_fini(&l.verdicts);
	catalog_fini(err ? &l.found : c);
	if (!err)
		*c = l.found;
	return err;
}

int catalog_load(struct repo *r, struct catalog *c, struct tally_errmsg *msg)
{
	return load(r, MANIFEST_BACKUPS, true, c, msg);
}

int catalog_load_bases(
    struct repo *r, struct catalog *out, struct tally_errmsg *msg)
{
	*out = (struct catalog){.count = 0};
	return load(r, NULL, true, out, msg);
}

int catalog_load_backup(struct repo *r, const char *id, struct catalog *out,
    struct tally_errmsg *msg)
{
	int err;

	*out = (struct catalog){.count = 0};
	err = load(r, backup_file_name(id, "").s, false, out, msg);
	if (err || out->count)
		return err;
	/* The listing may have omitted it. */
	return request(r, out, backup_file_name(id, "manifest").s, msg);
}

/* No manifest mentions the newest ones, so a list of the latest names does. */

enum { RECENT_BYTES = 1024 };

static struct repo_name recent_name(const uint8_t *cluster)
{
	struct repo_name name;

	(void)snprintf(
	    name.s, sizeof(name.s), "recent/%s", repo_cluster_hex(cluster).s);
	return name;
}

static int get_recent(struct repo *r, const uint8_t *cluster,
    struct tally_buf *out, struct tally_errmsg *msg)
{
	int err = repo_get(r, NULL, recent_name(cluster).s, out, msg);

	if (err || !out->len || out->p[out->len - 1])
		tally_buf_reset(out);
	return err == TALLY_ENOTFOUND || repo_is_untrusted(err) ? 0 : err;
}

int catalog_announce(
    struct repo *r, const struct manifest *m, struct tally_errmsg *msg)
{
	const struct repo_name name = manifest_name(m);
	struct tally_buf names = tally_buf(2 * RECENT_BYTES);
	int err;

	err = get_recent(r, m->timeline.cluster, &names, msg);
	tally_buf_put(&names, name.s, strlen(name.s) + 1);
	while (names.len > RECENT_BYTES)
		tally_buf_drop(&names, strlen((char *)names.p) + 1);
	if (!err)
		err = repo_buf_error(&names, msg);
	if (!err)
		err = repo_put(r, &m->timeline,
		    recent_name(m->timeline.cluster).s, tally_buf_bytes(&names),
		    msg);
	tally_buf_fini(&names);
	return err;
}

static int request_all(struct repo *r, struct catalog *c,
    const struct tally_buf *names, struct tally_errmsg *msg)
{
	int err = repo_buf_error(names, msg);

	for (size_t at = 0; !err && at < names->len;
	     at += strlen((char *)names->p + at) + 1)
		err = request(r, c, (char *)names->p + at, msg);
	return err;
}

/* Backups and bases have separate IDs, so read the newest of each. */
int catalog_complete(struct repo *r, struct catalog *c, const uint8_t *cluster,
    struct tally_errmsg *msg)
{
	bool has_read[2] = {false, false};
	struct tally_buf known = tally_buf(SIZE_MAX);
	int err;

	err = get_recent(r, cluster, &known, msg);
	if (!err)
		err = request_all(r, c, &known, msg);
	tally_buf_reset(&known);
	for (size_t i = c->count; !err && i-- > 0;) {
		struct manifest m = c->items[i];

		if (!manifest_is_of(&m, cluster) || m.is_file ||
		    has_read[m.is_base])
			continue;
		err = manifest_load(r, &m, &known, msg);
		has_read[m.is_base] = !err && m.is_trusted;
		if (!err && !m.is_trusted)
			c->items[i] = m;
		if (err == TALLY_ENOTFOUND)
			err = 0;
	}
	if (!err)
		err = request_all(r, c, &known, msg);
	tally_buf_fini(&known);
	return err;
}

/* --- deletion on request
 *
 * It must not look like a loss to a node that remembers the backup. A record
 * therefore holds the highest ID that was deleted, and the newest backup of all
 * tenants that remained after the last deletion. */

struct deletion {
	char highest[BACKUP_ID_LEN + 1];
	char survivor[BACKUP_ID_LEN + 1];
};

static struct repo_name deletion_name(const uint8_t *cluster)
{
	struct repo_name name;

	(void)snprintf(
	    name.s, sizeof(name.s), "deleted/%s", repo_cluster_hex(cluster).s);
	return name;
}

static int get_deletion(struct repo *r, const uint8_t *cluster,
    struct deletion *out, struct tally_errmsg *msg)
{
	struct tally_buf raw;
	int err;

	*out = (struct deletion){"", ""};
	tally_buf_init(&raw, sizeof(*out));
	err = repo_get(r, NULL, deletion_name(cluster).s, &raw, msg);
	if (!err && raw.len == sizeof(*out))
		memcpy(out, raw.p, raw.len);
	if (!backup_id_valid(out->highest) ||
	    (*out->survivor && !backup_id_valid(out->survivor)))
		*out = (struct deletion){"", ""};
	tally_buf_fini(&raw);
	return err == TALLY_ENOTFOUND || repo_is_untrusted(err) ? 0 : err;
}

int catalog_check_downgrade(const struct repo *r, const struct catalog *c,
    const uint8_t *cluster, struct tally_errmsg *msg)
{
	size_t n = r->opts.key || r->opts.allows_plaintext ? 0 : c->count;

	while (n && memcmp(c->items[n - 1].timeline.cluster, cluster,
			STORE_CLUSTER_ID_LEN) != 0)
		n--;
	if (!n || !timeline_is_sealed(&c->items[n - 1].timeline))
		return 0;
	return tally_fail(msg, TALLY_EINVAL,
	    "this cluster's backups are encrypted, but this node has no key; "
	    "set backup.key_file or backup.passphrase_file, or backup.allow_plaintext to stop encrypting");
}

int catalog_deleted_id(struct repo *r, const uint8_t *cluster,
    char out[BACKUP_ID_LEN + 1], struct tally_errmsg *msg)
{
	struct deletion d;
	int err = get_deletion(r, cluster, &d, msg);

	memcpy(out, d.highest, sizeof(d.highest));
	return err;
}

/* Return the newest backup of all tenants in any status, except one. */
static const char *newest_id(
    const struct catalog *c, const uint8_t *cluster, const char *except)
{
	for (size_t i = c->count; i-- > 0;) {
		const struct manifest *m = &c->items[i];

		if (!m->is_base && manifest_is_of(m, cluster) && !*m->tenant &&
		    strcmp(m->id, except) != 0)
			return m->id;
	}
	return "";
}

static bool has_reached(
    const struct catalog *c, const uint8_t *cluster, const char *id)
{
	return strcmp(newest_id(c, cluster, ""), id) >= 0 ||
	       catalog_find(c, id);
}

int catalog_check_head(struct repo *r, struct catalog *c,
    const uint8_t *cluster, const char *head, struct tally_errmsg *msg)
{
	struct deletion d;
	int err;

	if (has_reached(c, cluster, head))
		return 0;
	err = get_deletion(r, cluster, &d, msg);
	if (strcmp(head, d.highest) <= 0)
		head = d.survivor;
	if (!err && *head)
		err = request(r, c, backup_file_name(head, "manifest").s, msg);
	if (err || has_reached(c, cluster, head))
		return err;
	return tally_fail(msg, TALLY_ESTALE,
	    "backup %s has disappeared from %s, so that location was rolled back or has lost objects",
	    head, r->location);
}

static int put_deletion(struct repo *r, const struct catalog *c,
    const struct manifest *m, struct tally_errmsg *msg)
{
	const uint8_t *cluster = m->timeline.cluster;
	struct timeline_id t;
	struct deletion d;
	int err = get_deletion(r, cluster, &d, msg);

	if (strcmp(m->id, d.highest) > 0)
		memcpy(d.highest, m->id, sizeof(d.highest));
	memset(d.survivor, 0, sizeof(d.survivor));
	(void)snprintf(
	    d.survivor, sizeof(d.survivor), "%s", newest_id(c, cluster, m->id));
	if (!err)
		err = repo_own_timeline(r, cluster, &t, msg);
	return err ? err
		   : repo_put(r, &t, deletion_name(cluster).s,
			 tally_bytes(&d, sizeof(d)), msg);
}

int backup_delete(struct repo *r, const struct catalog *c,
    const struct manifest *m, struct tally_errmsg *msg)
{
	int err = m->is_trusted ? put_deletion(r, c, m, msg) : 0;
	const bool is_full = err == TALLY_EFULL;

	if (!err || is_full)
		err = manifest_delete(r, m, msg);
	if (!err && is_full)
		(void)put_deletion(r, c, m, NULL);
	return err;
}

struct purge {
	struct repo *repo;
	bool is_dry_run;
	uint64_t *bytes;
	struct tally_errmsg *msg;
};

static int on_purged(const char *name, uint64_t size, void *arg)
{
	struct purge *p = arg;
	struct timeline_id t;

	if (!repo_parse_timeline(name, &t))
		return 0;
	*p->bytes += size;
	job_progress_add(p->repo->opts.progress, 1, size);
	return p->is_dry_run ? 0 : repo_delete(p->repo, &t, name, p->msg);
}

int repo_purge_timeline(struct repo *r, const struct catalog *c,
    const struct timeline_id *t, bool is_dry_run, uint64_t *out_bytes,
    struct tally_errmsg *msg)
{
	int err = 0;

	*out_bytes = 0;
	for (const struct manifest *m = c->items;
	     !err && m != c->items + c->count; m++) {
		if (m->is_file || !timeline_id_eq(&m->timeline, t))
			continue;
		*out_bytes += m->stored_size;
		err = is_dry_run ? 0 : manifest_delete(r, m, msg);
	}
	return err ? err
		   : object_list(r->objects, repo_name(t, "%s", "").s, NULL,
			 on_purged,
			 &(struct purge){r, is_dry_run, out_bytes, msg}, msg);
}

int repo_purge_cluster(struct repo *r, const uint8_t *cluster, bool is_dry_run,
    uint64_t *out_bytes, struct tally_errmsg *msg)
{
	struct purge p = {r, is_dry_run, out_bytes, msg};
	struct timeline_id t = {{0}, {0}};
	struct catalog c = {NULL, 0};
	struct repo_name prefix;
	int err = catalog_load(r, &c, msg);

	*out_bytes = 0;
	for (size_t i = c.count; !err && i-- > 0;) {
		const struct manifest *m = &c.items[i];

		if (!claims_cluster(m, cluster))
			continue;
		*out_bytes += m->stored_size + (m->is_file ? m->size : 0);
		err = is_dry_run ? 0 : manifest_delete(r, m, msg);
	}
	catalog_fini(&c);
	memcpy(t.cluster, cluster, sizeof(t.cluster));
	prefix = repo_name(&t, "%s", "");
	*strchr(prefix.s, '/') = '\0'; /* to include every key */
	if (!err)
		err =
		    object_list(r->objects, prefix.s, NULL, on_purged, &p, msg);
	if (err || is_dry_run)
		return err;
	err = object_delete(r->objects, recent_name(cluster).s, msg);
	return err ? err
		   : object_delete(r->objects, deletion_name(cluster).s, msg);
}
