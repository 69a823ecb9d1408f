/* SPDX-License-Identifier: Apache-2.0
 *
 * The store databases included in a backup, and their archive names. The others
 * are derived or transient.
 */
#ifndef TALLY_BACKUP_DB_H
#define TALLY_BACKUP_DB_H

#include "store/store.h"

struct backup_db {
	enum store_db db;
	const char *name;
};

enum { BACKUP_DB_COUNT = 2 };
/* In the order in which they are written. */
extern const struct backup_db backup_dbs[BACKUP_DB_COUNT];
/* Look up a database by archive name; NULL if unknown. */
const struct backup_db *backup_db_find(const char *name);

#endif
