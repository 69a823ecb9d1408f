// SPDX-License-Identifier: Apache-2.0
/* The locations of backups, and the catalog that combines them. */
#include <config.h>

#include "daemon/recovery/backups_priv.h"

#include <stdlib.h>
#include <string.h>

#include "backup/catalog.h"
#include "base/mem.h"
#include "daemon/util/alarm.h"

/* A listing reports an unreachable bucket instead of waiting for it. */
enum { LIST_ATTEMPTS = 2 };

struct site {
	uint64_t id;
	char name[MSG_NAME_MAX + 1];
	bool is_down;
};

static bool is_stopping(void *arg)
{
	return ((struct backups *)arg)->is_stopping;
}

int site_open(struct backups *b, uint64_t site, bool is_patient,
    struct object_store **out, struct tally_errmsg *msg)
{
	struct object_store_opts opts = conf_s3_opts(b->conf);

	if (site == SITE_LOCAL)
		return object_store_open(b->conf->backup.dir, NULL, out, msg);
	if (site != SITE_S3) {
		*out = backup_peer_open(b, site);
		return 0;
	}
	opts.attempts = is_patient ? 0 : LIST_ATTEMPTS;
	opts.is_cancelled = is_stopping;
	opts.arg = b;
	return object_store_open(b->conf->backup.s3, &opts, out, msg);
}

/* --- Listing one site */

static cJSON *status_doc(const struct backup_status *status)
{
	struct tally_buf text;
	cJSON *doc;

	tally_buf_init(&text, BACKUP_STATUS_MAX);
	backup_status_encode(status, &text);
	doc = cJSON_ParseWithLength((const char *)text.p, text.len);
	tally_buf_fini(&text);
	return doc;
}

static void running_status(struct backups *b, struct backup_status *out)
{
	*out = (struct backup_status){.state = BACKUP_RUNNING,
	    .entries_done = backup_progress_get(&b->progress.entries_done),
	    .entries_total = backup_progress_get(&b->progress.entries_total),
	    .bytes_written = backup_progress_get(&b->progress.bytes_done)};
	memcpy(out->id, b->running_id, sizeof(out->id));
}

bool backups_running(
    struct backups *b, const char *id, struct backup_status *out)
{
	(void)pthread_mutex_lock(&b->lock);
	running_status(b, out);
	(void)pthread_mutex_unlock(&b->lock);
	return *out->id && strcmp(out->id, id) == 0;
}

/* Add the running backup, and return its ID in *status. */
static void add_running(struct backups *b, const char *id,
    struct backup_inventory *inv, struct backup_status *status)
{
	(void)pthread_mutex_lock(&b->lock);
	running_status(b, status);
	if (*status->id && (!id || strcmp(id, status->id) == 0)) {
		cJSON *doc = status_doc(status);

		(void)cJSON_AddStringToObject(doc, "label", b->running_label);
		if (*b->running_parent)
			(void)cJSON_AddStringToObject(
			    doc, "parent", b->running_parent);
		(void)backup_inventory_add(inv, doc, SITE_LOCAL);
	}
	(void)pthread_mutex_unlock(&b->lock);
}

/* Add the running and failed backups of the directory. */
static int add_incomplete(struct backups *b, const char *id,
    struct backup_inventory *inv, struct tally_errmsg *msg)
{
	const char *dir = b->conf->backup.dir;
	struct backup_status running, status;
	struct backup_entry *entries = NULL;
	size_t n = 0;
	int err;

	add_running(b, id, inv, &running);
	err = backup_catalog_list(dir, &entries, &n, msg);
	for (const struct backup_entry *e = entries; n > 0; e++, n--) {
		if (e->state == BACKUP_COMPLETE ||
		    strcmp(e->id, running.id) == 0 ||
		    (id && strcmp(id, e->id) != 0) ||
		    backup_catalog_status(dir, e, &status, NULL) != 0)
			continue;
		status.state =
		    e->state; /* not complete until it is published */
		(void)backup_inventory_add(
		    inv, status_doc(&status), SITE_LOCAL);
	}
	free(entries);
	return err;
}

static void update_alarm(
    struct backups *b, uint64_t site, const struct backup_inventory *found)
{
	struct tally_errmsg *slot = &b->corrupt[site == SITE_S3];
	const char *text;

	(void)pthread_mutex_lock(&b->lock);
	slot->text[0] = '\0';
	for (size_t i = 0; i < found->count; i++)
		if (found->items[i].state == BACKUP_CORRUPT)
			(void)tally_fail(slot, 0, "backup %s is corrupt: %s",
			    found->items[i].id, found->items[i].error);
	text = b->corrupt[*b->corrupt[0].text ? 0 : 1].text;
	if (*text)
		alarm_raise(ALARM_BACKUP_CORRUPT, "%s", text);
	else
		alarm_clear(ALARM_BACKUP_CORRUPT);
	(void)pthread_mutex_unlock(&b->lock);
}

/* Exchange *inv with the cached listing of S3. */
static void swap_cache(struct backups *b, struct backup_inventory *inv)
{
	struct backup_inventory old;

	(void)pthread_mutex_lock(&b->lock);
	old = b->s3_cache;
	b->s3_cache = *inv;
	*inv = old;
	(void)pthread_mutex_unlock(&b->lock);
}

static int add_stored(struct backups *b, uint64_t site, const char *id,
    struct backup_inventory *inv, struct tally_errmsg *msg)
{
	struct backup_inventory found = {.count = 0}, cache = {.count = 0};
	const bool uses_cache = site == SITE_S3 && !id;
	struct object_store *store;
	int err = site_open(b, site, false, &store, msg);

	if (err)
		return err;
	if (uses_cache)
		swap_cache(b, &cache);
	err = backup_inventory_add_store(&found, store, id, site, &cache, msg);
	object_store_close(store);
	backup_inventory_sort(&found);
	if (!err && !id)
		update_alarm(b, site, &found);
	for (size_t i = 0; !err && i < found.count; i++)
		(void)backup_inventory_add(
		    inv, cJSON_Duplicate(found.items[i].doc, true), site);
	if (uses_cache)
		swap_cache(b, &found);
	backup_inventory_fini(&found);
	backup_inventory_fini(&cache);
	return err;
}

int site_list(struct backups *b, uint64_t site, const char *id,
    struct backup_inventory *inv, struct tally_errmsg *msg)
{
	int err = 0;

	if (site != SITE_LOCAL && site != SITE_S3)
		return backup_peer_list(b, site, id, inv, msg);
	/* In this order, a backup that is just being published is not missed.
	 */
	if (site == SITE_LOCAL)
		err = add_incomplete(b, id, inv, msg);
	return err ? err : add_stored(b, site, id, inv, msg);
}

void site_refresh(struct backups *b, uint64_t site)
{
	struct backup_inventory inv = {.count = 0};

	if (site == SITE_LOCAL || site == SITE_S3)
		(void)add_stored(b, site, NULL, &inv, NULL);
	backup_inventory_fini(&inv);
}

int site_delete(
    struct backups *b, uint64_t site, const char *id, struct tally_errmsg *msg)
{
	struct object_store *store = NULL;
	struct backup_entry entry;
	int err;

	if (site == SITE_LOCAL) {
		err = backup_catalog_find(b->conf->backup.dir, id, &entry, msg);
		return err ? err
			   : backup_catalog_delete(
				 b->conf->backup.dir, &entry, msg);
	}
	if (site != SITE_S3)
		return backup_peer_delete(b, site, id, msg);
	err = site_open(b, site, true, &store, msg);
	if (!err)
		err = backup_store_delete(store, id, msg);
	object_store_close(store);
	return err;
}

/* --- All sites */

/* Return the sites in the order in which they are searched. S3 is last, because
 * a backup moves there from a directory. The caller frees the array. */
static struct site *get_sites(struct backups *b, size_t *out_count)
{
	struct peer *peer = b->host->parts.peer;
	struct peer_info *members =
	    tally_alloc(MSG_MEMBERS_MAX * sizeof(*members));
	size_t count = peer ? peer_members(peer, members, MSG_MEMBERS_MAX) : 0;
	struct site *sites = tally_alloc((count + 2) * sizeof(*sites));
	size_t n = 1;

	(void)snprintf(sites[0].name, sizeof(sites[0].name), "%s",
	    node_name(b->host->parts.node));
	for (const struct peer_info *m = members; m < members + count; m++) {
		if (m->is_self)
			continue;
		sites[n].id = m->id;
		sites[n].is_down = m->state == PEER_UNREACHABLE;
		memcpy(sites[n++].name, m->name, sizeof(m->name));
	}
	if (*b->conf->backup.s3)
		sites[n++].id = SITE_S3;
	free(members);
	*out_count = n;
	return sites;
}

/* List all backups, or search for one. Only the local directory is required. */
static int list_sites(struct backups *b, const char *id,
    struct backup_inventory *inv, cJSON *unreachable, struct tally_errmsg *msg)
{
	size_t n;
	struct site *sites = get_sites(b, &n);
	int err = 0;

	*inv = (struct backup_inventory){.count = 0};
	for (const struct site *s = sites;
	     !err && s < sites + n && !(id && inv->count); s++) {
		const char *name =
		    s->id == SITE_S3 ? b->conf->backup.s3 : s->name;
		size_t first = inv->count;

		if (s->id == SITE_LOCAL)
			err = site_list(b, s->id, id, inv, msg);
		else if ((s->is_down || site_list(b, s->id, id, inv, NULL)) &&
			 unreachable)
			(void)cJSON_AddItemToArray(
			    unreachable, cJSON_CreateString(name));
		for (size_t i = first; i < inv->count; i++)
			(void)cJSON_AddStringToObject(
			    inv->items[i].doc, "location", name);
	}
	backup_inventory_sort(inv);
	free(sites);
	return err;
}

int backups_list(struct backups *b, struct backup_inventory *out,
    cJSON *unreachable, struct tally_errmsg *msg)
{
	return list_sites(b, NULL, out, unreachable, msg);
}

/* Fill the inventory and info of ref, from a full listing unless is_alone. */
static int find_info(struct backups *b, const char *name, bool is_alone,
    struct backup_ref *ref, struct tally_errmsg *msg)
{
	cJSON *unreachable = cJSON_CreateArray();
	const char *down;
	int err;

	*ref = (struct backup_ref){.info = NULL};
	err = list_sites(b, is_alone && backup_id_valid(name) ? name : NULL,
	    &ref->inventory, unreachable, msg);
	ref->info = backup_inventory_find(&ref->inventory, name);
	down = cJSON_GetStringValue(cJSON_GetArrayItem(unreachable, 0));
	if (!err && !ref->info)
		err = tally_fail(msg, TALLY_ENOTFOUND,
		    "backup \"%.64s\" not found%s%s; see `tally backup list`",
		    name, down ? ", and a location is unreachable: " : "",
		    down ? down : "");
	cJSON_Delete(unreachable);
	return err;
}

int backups_find(struct backups *b, const char *name, bool needs_data,
    struct backup_ref *out, struct tally_errmsg *msg)
{
	int err = find_info(b, name, true, out, msg);

	if (err)
		return err;
	if (needs_data && (out->info->state == BACKUP_RUNNING ||
			      out->info->state == BACKUP_FAILED))
		return tally_fail(msg, TALLY_ENOTFOUND,
		    "backup %s has no data, because its state is %s",
		    out->info->id, backup_state_name(out->info->state));
	return site_open(b, out->info->site, true, &out->store, msg);
}

void backup_ref_fini(struct backup_ref *ref)
{
	object_store_close(ref->store);
	backup_inventory_fini(&ref->inventory);
	*ref = (struct backup_ref){.info = NULL};
}

int backups_delete(
    struct backups *b, const char *name, struct tally_errmsg *msg)
{
	struct backup_ref ref;
	int err = find_info(b, name, false, &ref, msg);

	if (!err && ref.info->state == BACKUP_RUNNING)
		err = tally_fail(msg, TALLY_EBUSY, "backup %s is still running",
		    ref.info->id);
	for (size_t i = 0; !err && i < ref.inventory.count; i++)
		if (strcmp(ref.inventory.items[i].parent, ref.info->id) == 0)
			err = tally_fail(msg, TALLY_ENOTEMPTY,
			    "the incremental backup %s depends on backup %s; "
			    "delete it first",
			    ref.inventory.items[i].id, ref.info->id);
	if (!err)
		err = site_delete(b, ref.info->site, ref.info->id, msg);
	if (!err && ref.info->state == BACKUP_CORRUPT)
		site_refresh(b, ref.info->site);
	backup_ref_fini(&ref);
	return err;
}
