/* SPDX-License-Identifier: Apache-2.0
 *
 * Online backup creation. A single read transaction yields one consistent
 * revision while writes continue. The file is verified before it is published.
 */
#ifndef TALLY_BACKUP_CREATE_H
#define TALLY_BACKUP_CREATE_H

#include "backup/chain.h"

struct backup_take {
	const char *dir;   /* DIR/backups */
	const char *id;    /* from backup_catalog_new_id() */
	const char *label; /* UTF-8 */
	tally_nsec created_ns;
	const char *tenant; /* NULL for all tenants */
	/* For an incremental backup: a chain of the same tenant and encryption,
	 * shorter than BACKUP_CHAIN_MAX. Afterwards it can only be closed. */
	struct backup_chain *parent;
	struct crypt_key *key; /* NULL for no encryption */
	int level;             /* as in backup_writer_opts */
	/* If set, the backup is only staged in dir, and is published here. */
	struct object_store *upload_to;
	uint64_t min_free_bytes;          /* disk space to leave free */
	struct backup_progress *progress; /* may be NULL */
	/* Read a chunk into buf (BLOB_CHUNK bytes); may block. May be NULL if
	 * the store has no blobs. */
	int (*on_chunk)(
	    const uint8_t *hash, uint8_t *buf, uint32_t *out_len, void *arg);
	void *arg;
};

/* Create a backup, blocking until it is verified and durable. Release *out_m
 * with backup_manifest_fini(). On failure only a status file with the reason
 * remains. */
int backup_take(struct store *s, const struct backup_take *params,
    struct backup_manifest *out_m, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
