// SPDX-License-Identifier: Apache-2.0
/* Maps store databases to their names in a backup. */
#include <config.h>

#include "backup/db.h"

#include <string.h>

const struct backup_db backup_dbs[BACKUP_DB_COUNT] = {
    {STORE_TENANT, "tenant"},
    {STORE_ENTRY, "node"},
};

const struct backup_db *backup_db_find(const char *name)
{
	for (size_t i = 0; i < BACKUP_DB_COUNT; i++)
		if (strcmp(backup_dbs[i].name, name) == 0)
			return &backup_dbs[i];
	return NULL;
}
