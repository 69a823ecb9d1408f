/* SPDX-License-Identifier: Apache-2.0
 *
 * A list of the backups in one or more locations, and the rules that relate
 * them: which are usable, and which have expired. A location holds
 *
 *     ID/data
 *     ID/manifest.json  stored last, so it marks a complete backup
 *     ID/corrupt        the reason, if the last verification failed
 */
#ifndef TALLY_BACKUP_INVENTORY_H
#define TALLY_BACKUP_INVENTORY_H

#include <cjson/cJSON.h>

#include "backup/manifest.h"
#include "object/object_store.h"

#define BACKUP_MARK_NAME "corrupt"

struct backup_info {
	/* The summary that the API lists. It owns the strings below, which are
	 * "" if absent. */
	cJSON *doc;
	const char *id, *parent, *tenant, *cluster_id, *label, *error;
	enum backup_state state;
	int64_t created_s;
	bool is_encrypted;
	bool is_safety; /* has OP_SAFETY_LABEL */
	uint64_t site;  /* the caller's number for the location */
	/* Set by backup_inventory_sort(): the length of its chain, or 0 unless
	 * it and all its ancestors are complete. */
	size_t depth;
	bool is_expired; /* set by backup_inventory_expire() */
};

/* Initialize with zeros. */
struct backup_inventory {
	struct backup_info *items;
	size_t count;
};

void backup_inventory_fini(struct backup_inventory *inv);

/* Add a manifest or status document and take ownership of it. Returns NULL if
 * doc is NULL or lacks a valid ID or state. The result is valid until the
 * inventory changes. */
struct backup_info *backup_inventory_add(
    struct backup_inventory *inv, cJSON *doc, uint64_t site);
/* Add the backups in store, or only the one with this ID unless it is NULL.
 * Manifests are taken from cache, an earlier result that may be NULL, when
 * possible. Blocks. */
int backup_inventory_add_store(struct backup_inventory *inv,
    struct object_store *store, const char *id, uint64_t site,
    const struct backup_inventory *cache,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Remove the entry that shows this backup as running. */
void backup_inventory_drop_running(
    struct backup_inventory *inv, const char *id);
/* Sort by ID, which is oldest first, remove duplicates and compute depths. Of
 * duplicates, a running backup wins, a failed one loses, and otherwise the
 * lowest site wins. */
void backup_inventory_sort(struct backup_inventory *inv);

/* Describe a backup in the form of a status document. */
void backup_info_status(const struct backup_info *b, struct backup_status *out);

/* The following functions need a sorted inventory. */

/* Look up an ID, or "latest" for the newest backup that was completed and is
 * not a safety backup. Returns NULL if there is none. */
struct backup_info *backup_inventory_find(
    const struct backup_inventory *inv, const char *name);
/* Append the documents as a JSON array. */
void backup_inventory_encode(
    const struct backup_inventory *inv, struct tally_buf *out);

struct backup_retention {
	const char *cluster_id; /* backups of other clusters never expire */
	size_t keep;            /* 0 = any number */
	int64_t max_age_s;      /* 0 = any age */
	int64_t now_s;
};

/* Set is_expired on the backups that exceed either limit. Backups of the whole
 * cluster and of each tenant are counted separately, and only usable ones
 * count; safety backups count only against each other. The newest usable
 * backup, any newer one, and the ancestors of retained or running backups never
 * expire. Delete the newest first. */
void backup_inventory_expire(
    struct backup_inventory *inv, const struct backup_retention *rules);

/* Read the external manifest. Release *out with backup_manifest_fini(). */
int backup_store_manifest(struct object_store *store, const char *id,
    struct backup_manifest *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Mark a backup as corrupt, or remove the mark if reason is NULL. */
int backup_store_mark(struct object_store *store, const char *id,
    const char *reason, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Delete the objects of a backup, starting with its manifest. */
int backup_store_delete(struct object_store *store, const char *id,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
