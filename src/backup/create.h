/* SPDX-License-Identifier: Apache-2.0
 *
 * Takes a backup of a store: one read transaction, so one revision, while
 * writes go on; then the file is verified, and only then it gets its name.
 */
#ifndef TALLY_BACKUP_CREATE_H
#define TALLY_BACKUP_CREATE_H

#include "backup/manifest.h"
#include "backup/progress.h"
#include "store/store.h"

struct backup_take {
	const char *dir;   /* DIR/backups */
	const char *id;    /* of backup_catalog_new_id */
	const char *label; /* UTF-8 */
	tally_nsec created_ns;
	uint64_t min_free_bytes;          /* that it leaves on the disk */
	struct backup_progress *progress; /* may be NULL */
	/* A chunk of a blob into buf, which has room for BLOB_CHUNK bytes; may
	 * block. NULL: there are no blobs. */
	int (*on_chunk)(
	    const uint8_t *hash, uint8_t *buf, uint32_t *out_len, void *arg);
	void *arg;
};

/* Returns when the backup is complete, verified and durable, or is gone but for
 * a status that says why. *out_m belongs to the caller (backup_manifest_fini).
 * The read transaction lasts as long as records are written. */
int backup_take(struct store *s, const struct backup_take *how,
    struct backup_manifest *out_m, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
