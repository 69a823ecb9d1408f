// SPDX-License-Identifier: Apache-2.0
/* Lists backups and decides which to retain. */
#include <config.h>

#include "backup/inventory.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "backup/catalog.h"
#include "base/mem.h"
#include "wire/op.h"

struct object_name {
	char s[BACKUP_ID_LEN + 1 + BACKUP_NAME_SIZE];
};

static const char *object_name(
    struct object_name *n, const char *id, const char *file)
{
	(void)snprintf(n->s, sizeof(n->s), "%s/%s", id, file);
	return n->s;
}

/* ---- Single backups ---- */

int backup_store_manifest(struct object_store *store, const char *id,
    struct backup_manifest *out, struct tally_errmsg *msg)
{
	struct object_name name = {""};
	struct tally_buf b;
	int rc;

	tally_buf_init(&b, BACKUP_PART_RAW_MAX);
	rc = object_get(
	    store, object_name(&name, id, BACKUP_MANIFEST_NAME), &b, msg);
	if (rc == 0) {
		rc = backup_manifest_decode(tally_buf_bytes(&b), out, msg);
		if (rc == 0 && strcmp(out->id, id) != 0) {
			rc = tally_fail(msg, TALLY_ECORRUPT,
			    "it describes backup %s", out->id);
			backup_manifest_fini(out);
		}
		if (rc)
			tally_fail_prefix(msg, "%s is %s", name.s,
			    rc == TALLY_ECORRUPT ? "corrupt" : "not readable");
	}
	tally_buf_fini(&b);
	return rc;
}

int backup_store_mark(struct object_store *store, const char *id,
    const char *reason, struct tally_errmsg *msg)
{
	struct object_name name = {""};

	(void)object_name(&name, id, BACKUP_MARK_NAME);
	return reason ? object_put(store, name.s, tally_bytes_str(reason), msg)
		      : object_delete(store, name.s, msg);
}

int backup_store_delete(
    struct object_store *store, const char *id, struct tally_errmsg *msg)
{
	static const char *const files[] = {
	    BACKUP_MANIFEST_NAME, BACKUP_MARK_NAME, "status", "data"};
	struct object_name name = {""};
	int rc = 0;

	for (size_t i = 0; rc == 0 && i < sizeof(files) / sizeof(*files); i++)
		rc =
		    object_delete(store, object_name(&name, id, files[i]), msg);
	return rc;
}

/* ---- Building the list ---- */

void backup_inventory_fini(struct backup_inventory *inv)
{
	for (size_t i = 0; i < inv->count; i++)
		cJSON_Delete(inv->items[i].doc);
	free(inv->items);
	*inv = (struct backup_inventory){.count = 0};
}

static const char *get_text(const cJSON *doc, const char *name)
{
	const char *text = cJSON_GetStringValue(cJSON_GetObjectItem(doc, name));

	return text ? text : "";
}

struct backup_info *backup_inventory_add(
    struct backup_inventory *inv, cJSON *doc, uint64_t site)
{
	struct backup_info b = {.doc = doc,
	    .id = get_text(doc, "id"),
	    .parent = get_text(doc, "parent"),
	    .tenant = get_text(doc, "tenant"),
	    .cluster_id = get_text(doc, "cluster_id"),
	    .label = get_text(doc, "label"),
	    .error = get_text(doc, "error"),
	    .is_encrypted = cJSON_IsTrue(cJSON_GetObjectItem(doc, "encrypted")),
	    .site = site};
	struct tm tm = {.tm_mday = 1};

	b.is_safety = strcmp(b.label, OP_SAFETY_LABEL) == 0;
	while (b.state <= BACKUP_CORRUPT &&
	       strcmp(backup_state_name(b.state), get_text(doc, "state")) != 0)
		b.state++;
	if (b.state > BACKUP_CORRUPT || !backup_id_valid(b.id)) {
		cJSON_Delete(doc);
		return NULL;
	}
	if (strptime(get_text(doc, "created"), "%Y-%m-%dT%H:%M:%S", &tm))
		b.created_s = timegm(&tm);
	inv->items = tally_realloc(inv->items, (inv->count + 1) * sizeof(b));
	inv->items[inv->count] = b;
	return &inv->items[inv->count++];
}

void backup_inventory_drop_running(struct backup_inventory *inv, const char *id)
{
	for (size_t i = inv->count; i-- > 0;) {
		struct backup_info *b = &inv->items[i];

		if (b->state == BACKUP_RUNNING && strcmp(b->id, id) == 0) {
			cJSON_Delete(b->doc);
			*b = inv->items[--inv->count];
		}
	}
}

static uint64_t get_number(const cJSON *doc, const char *name)
{
	double value = cJSON_GetNumberValue(cJSON_GetObjectItem(doc, name));

	return value > 0 && value <= (double)BACKUP_NUMBER_MAX ? (uint64_t)value
							       : 0;
}

void backup_info_status(const struct backup_info *b, struct backup_status *out)
{
	const bool has_manifest = cJSON_HasObjectItem(b->doc, "size");

	*out = (struct backup_status){.state = b->state,
	    .entries_done =
		get_number(b->doc, has_manifest ? "entries" : "entries_done"),
	    .entries_total =
		get_number(b->doc, has_manifest ? "entries" : "entries_total"),
	    .bytes_written =
		get_number(b->doc, has_manifest ? "size" : "bytes_written")};
	memcpy(out->id, b->id, sizeof(out->id));
	(void)snprintf(out->error, sizeof(out->error), "%s", b->error);
}

enum { SCAN_END = 1 }; /* the listing has passed all IDs */

/* The objects of one backup, as a listing reveals them. */
struct scan {
	struct backup_inventory *inv;
	const struct backup_inventory *cache;
	struct object_store *store;
	uint64_t site;
	char id[BACKUP_ID_LEN + 1];
	bool has_manifest, has_mark;
	struct tally_errmsg *msg;
};

/* Return a manifest without the members that grow with the backup. */
static cJSON *summarize(struct backup_manifest *m)
{
	struct tally_buf b;
	cJSON *doc;

	backup_manifest_fini(m);
	tally_buf_init(&b, BACKUP_MANIFEST_BASE);
	backup_manifest_encode(m, &b);
	doc = cJSON_ParseWithLength((const char *)b.p, b.len);
	tally_buf_fini(&b);
	cJSON_DeleteItemFromObject(doc, "parts");
	cJSON_DeleteItemFromObject(doc, "counters");
	cJSON_DeleteItemFromObject(doc, "ancestry");
	return doc;
}

/* Store the state and the reason in doc, which may be NULL. */
static cJSON *describe_defect(
    cJSON *doc, const char *id, enum backup_state state, char *reason)
{
	for (char *p = reason; *p; p++)
		if (*p < ' ' || *p > '~')
			*p = '?';
	if (!doc) {
		doc = cJSON_CreateObject();
		(void)cJSON_AddStringToObject(doc, "id", id);
	}
	cJSON_DeleteItemFromObject(doc, "state");
	(void)cJSON_AddStringToObject(doc, "state", backup_state_name(state));
	(void)cJSON_AddStringToObject(doc, "error", reason);
	return doc;
}

/* Replace out with the text of the mark, if that can be read. */
static void read_mark(const struct scan *s, struct tally_errmsg *out)
{
	struct object_name name = {""};
	struct tally_buf b;

	tally_buf_init(&b, sizeof(out->text));
	if (object_read(s->store, object_name(&name, s->id, BACKUP_MARK_NAME),
		0, sizeof(out->text), &b, NULL) == 0 &&
	    b.len)
		(void)tally_fail(out, 0, "%.*s", (int)b.len, (const char *)b.p);
	tally_buf_fini(&b);
}

static int scan_finish_backup(struct scan *s)
{
	const struct backup_info *old =
	    s->cache ? backup_inventory_find(s->cache, s->id) : NULL;
	struct tally_errmsg why = {"verification failed"};
	struct backup_manifest m;
	cJSON *doc = NULL;
	int rc = TALLY_ENOTFOUND;

	if (s->has_manifest && old && old->state == BACKUP_COMPLETE) {
		doc = cJSON_Duplicate(old->doc, true);
		rc = 0;
	} else if (s->has_manifest) {
		rc = backup_store_manifest(s->store, s->id, &m, &why);
		if (rc == TALLY_ENOTFOUND)
			return 0; /* it has just been deleted */
		doc = rc ? NULL : summarize(&m);
	} else {
		(void)tally_fail(&why, rc, "manifest.json is missing");
	}
	if (rc == TALLY_ECONN || rc == TALLY_EINTR || rc == TALLY_ENOMEM)
		return tally_fail(s->msg, rc, "%s", why.text);
	if (rc == 0 && s->has_mark)
		read_mark(s, &why);
	if (rc || s->has_mark)
		doc = describe_defect(doc, s->id,
		    rc && rc != TALLY_ECORRUPT ? BACKUP_FAILED : BACKUP_CORRUPT,
		    why.text);
	(void)backup_inventory_add(s->inv, doc, s->site);
	return 0;
}

static int on_object(const char *name, uint64_t size, void *arg)
{
	struct scan *s = arg;
	char id[BACKUP_ID_LEN + 1];
	int rc = 0;

	(void)size;
	if (name[0] > '9')
		return SCAN_END;
	if (strcspn(name, "/") != BACKUP_ID_LEN || !name[BACKUP_ID_LEN])
		return 0;
	(void)snprintf(id, sizeof(id), "%.*s", BACKUP_ID_LEN, name);
	if (!backup_id_valid(id))
		return 0;
	if (strcmp(id, s->id) != 0) {
		if (*s->id)
			rc = scan_finish_backup(s);
		memcpy(s->id, id, sizeof(id));
		s->has_manifest = s->has_mark = false;
	}
	name += BACKUP_ID_LEN + 1;
	s->has_manifest |= strcmp(name, BACKUP_MANIFEST_NAME) == 0;
	s->has_mark |= strcmp(name, BACKUP_MARK_NAME) == 0;
	return rc;
}

int backup_inventory_add_store(struct backup_inventory *inv,
    struct object_store *store, const char *id, uint64_t site,
    const struct backup_inventory *cache, struct tally_errmsg *msg)
{
	struct scan s = {.inv = inv,
	    .cache = cache,
	    .store = store,
	    .site = site,
	    .msg = msg};
	int rc = object_list(store, id ? id : "", NULL, on_object, &s, msg);

	rc = rc == SCAN_END ? 0 : rc;
	return rc || !*s.id ? rc : scan_finish_backup(&s);
}

/* ---- Relations between backups ---- */

static int state_rank(enum backup_state state)
{
	return state == BACKUP_RUNNING ? 0 : state == BACKUP_FAILED ? 2 : 1;
}

static int compare_infos(const void *pa, const void *pb)
{
	const struct backup_info *a = pa, *b = pb;
	int order = strcmp(a->id, b->id);

	if (order == 0)
		order = state_rank(a->state) - state_rank(b->state);
	return order ? order : (a->site > b->site) - (a->site < b->site);
}

static int compare_id(const void *id, const void *info)
{
	return strcmp(id, ((const struct backup_info *)info)->id);
}

static struct backup_info *find_id(
    const struct backup_inventory *inv, const char *id)
{
	return inv->count ? bsearch(id, inv->items, inv->count,
				sizeof(*inv->items), compare_id)
			  : NULL;
}

void backup_inventory_sort(struct backup_inventory *inv)
{
	size_t n = inv->count;

	if (n)
		qsort(inv->items, n, sizeof(*inv->items), compare_infos);
	inv->count = 0;
	for (size_t i = 0; i < n; i++) {
		struct backup_info b = inv->items[i];
		const struct backup_info *parent = find_id(inv, b.parent);

		if (find_id(inv, b.id)) {
			cJSON_Delete(b.doc);
			continue;
		}
		b.depth = 0;
		if (b.state == BACKUP_COMPLETE && !*b.parent)
			b.depth = 1;
		else if (b.state == BACKUP_COMPLETE && parent && parent->depth)
			b.depth = parent->depth + 1;
		inv->items[inv->count++] = b;
	}
}

static bool was_completed(const struct backup_info *b)
{
	return b->state == BACKUP_COMPLETE || b->state == BACKUP_CORRUPT;
}

struct backup_info *backup_inventory_find(
    const struct backup_inventory *inv, const char *name)
{
	if (strcmp(name, "latest") != 0)
		return find_id(inv, name);
	for (size_t i = inv->count; i-- > 0;)
		if (was_completed(&inv->items[i]) && !inv->items[i].is_safety)
			return &inv->items[i];
	return NULL;
}

void backup_inventory_encode(
    const struct backup_inventory *inv, struct tally_buf *out)
{
	tally_buf_str(out, "[");
	for (size_t i = 0; i < inv->count; i++) {
		char *text = cJSON_PrintUnformatted(inv->items[i].doc);

		if (!text) {
			out->err = TALLY_ENOMEM;
			return;
		}
		tally_buf_printf(out, "%s%s", i ? "," : "", text);
		free(text);
	}
	tally_buf_str(out, "]");
}

static bool exceeds_limits(const struct backup_inventory *inv, size_t at,
    const struct backup_retention *rules)
{
	const struct backup_info *b = &inv->items[at];
	size_t newer = 0;

	if (!was_completed(b) || strcmp(b->cluster_id, rules->cluster_id) != 0)
		return false;
	for (const struct backup_info *n = b + 1; n < inv->items + inv->count;
	     n++)
		newer += n->depth && (b->is_safety || !n->is_safety) &&
			 strcmp(n->tenant, b->tenant) == 0 &&
			 strcmp(n->cluster_id, b->cluster_id) == 0;
	return newer && ((rules->keep && newer >= rules->keep) ||
			    (rules->max_age_s && rules->now_s - b->created_s >
						     rules->max_age_s));
}

void backup_inventory_expire(
    struct backup_inventory *inv, const struct backup_retention *rules)
{
	for (size_t i = 0; i < inv->count; i++)
		inv->items[i].is_expired = exceeds_limits(inv, i, rules);
	for (size_t i = inv->count; i-- > 0;) {
		struct backup_info *parent = find_id(inv, inv->items[i].parent);

		if (parent && !inv->items[i].is_expired)
			parent->is_expired = false;
	}
}
