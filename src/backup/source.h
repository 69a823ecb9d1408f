/* SPDX-License-Identifier: Apache-2.0
 *
 * Resolves the source of an offline restore to a backup.
 */
#ifndef TALLY_BACKUP_SOURCE_H
#define TALLY_BACKUP_SOURCE_H

#include "backup/chain.h"

struct backup_source {
	/* A data file; a directory or s3:// URL that holds backups, or that
	 * followed by /ID, /ID/data or /latest; or a node's data directory. */
	const char *from;
	/* If no ID is named, use the newest usable backup that contains this
	 * tenant, or all tenants if it is NULL. */
	const char *tenant;
	const struct object_store_opts *s3; /* may be NULL */
	struct crypt_key *key;              /* may be NULL */
	struct backup_progress *progress;   /* may be NULL */
};

/* Open the backup and its ancestors. key and progress must outlive the chain.
 * Blocks. Returns TALLY_ENOTFOUND if there is no such backup, or an error of
 * chain.h. */
int backup_source_open(const struct backup_source *source,
    struct backup_chain **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
