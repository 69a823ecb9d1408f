// SPDX-License-Identifier: Apache-2.0
/* Finds the backup that a path or URL designates. */
#include <config.h>

#include "backup/source.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "backup/catalog.h"
#include "backup/inventory.h"
#include "base/mem.h"

static bool has_type(const char *dir, const char *name, mode_t type)
{
	char *path = tally_format("%s%s", dir, name);
	struct stat st;
	bool result = stat(path, &st) == 0 && (st.st_mode & S_IFMT) == type;

	free(path);
	return result;
}

static int choose_newest(const struct backup_source *source,
    struct object_store *store, char id[BACKUP_ID_LEN + 1],
    struct tally_errmsg *msg)
{
	struct backup_inventory inv = {.count = 0};
	int rc = backup_inventory_add_store(&inv, store, NULL, 0, NULL, msg);

	backup_inventory_sort(&inv);
	for (size_t i = 0; i < inv.count; i++) {
		const struct backup_info *b = &inv.items[i];

		if (b->depth && !b->is_safety &&
		    (!*b->tenant ||
			(source->tenant &&
			    strcmp(b->tenant, source->tenant) == 0)))
			memcpy(id, b->id, BACKUP_ID_LEN + 1);
	}
	if (rc == 0 && !*id && inv.count == 0)
		rc = tally_fail(
		    msg, TALLY_ENOTFOUND, "%s holds no backups", source->from);
	else if (rc == 0 && !*id)
		rc = tally_fail(msg, TALLY_ENOTFOUND,
		    "%s holds no usable backup of %s%s; append /ID to choose "
		    "one of its %zu backups",
		    source->from, source->tenant ? "tenant " : "all tenants",
		    source->tenant ? source->tenant : "", inv.count);
	backup_inventory_fini(&inv);
	return rc;
}

/* Remove a trailing /ID, /ID/data or /latest from location, and copy the ID. */
static void split_id(char *location, char id[BACKUP_ID_LEN + 1])
{
	char *slash = strrchr(location, '/');

	if (slash && strcmp(slash, "/data") == 0 &&
	    slash - location > BACKUP_ID_LEN) {
		*slash = '\0';
		split_id(location, id);
		if (!*id)
			*slash = '/';
	} else if (slash && backup_id_valid(slash + 1)) {
		memcpy(id, slash + 1, BACKUP_ID_LEN + 1);
		*slash = '\0';
	} else if (slash && strcmp(slash, "/latest") == 0) {
		*slash = '\0';
	}
}

static int open_location(const struct backup_source *source, char *location,
    struct backup_chain **out, struct tally_errmsg *msg)
{
	char id[BACKUP_ID_LEN + 1] = "";
	struct object_store *store = NULL;
	int rc;

	for (size_t n = strlen(location); n > 1 && location[n - 1] == '/'; n--)
		location[n - 1] = '\0';
	split_id(location, id);
	rc = object_store_open(location, source->s3, &store, msg);
	if (rc == 0 && !*id)
		rc = choose_newest(source, store, id, msg);
	if (rc == 0)
		rc = backup_chain_open(
		    store, id, source->key, source->progress, out, msg);
	if (rc == 0)
		backup_chain_adopt(*out, store);
	else
		object_store_close(store);
	return rc;
}

int backup_source_open(const struct backup_source *source,
    struct backup_chain **out, struct tally_errmsg *msg)
{
	const char *from = source->from, *base = strrchr(from, '/');
	bool is_file = !object_store_is_s3(from) &&
		       !has_type(from, "", S_IFDIR) &&
		       (!base || strcmp(base, "/latest") != 0 ||
			   has_type(from, "", S_IFREG));
	char *path;
	int rc;

	if (has_type(from, "/data", S_IFREG)) {
		path = tally_format("%s/data", from);
		is_file = true;
	} else {
		path = tally_format("%s%s", from,
		    has_type(from, "/backups", S_IFDIR) ? "/backups" : "");
	}
	rc = is_file ? backup_chain_open_file(
			   path, source->key, source->progress, out, msg)
		     : open_location(source, path, out, msg);
	free(path);
	return rc;
}
