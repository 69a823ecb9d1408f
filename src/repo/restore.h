/* SPDX-License-Identifier: Apache-2.0
 *
 * Offline restore into a new data directory. The store is built in
 * DATA_DIR/state.tmp and renamed to DATA_DIR/state once it is durable and
 * matches the manifest's state hash.
 */
#ifndef TALLY_REPO_RESTORE_H
#define TALLY_REPO_RESTORE_H

#include "backup/manifest.h"
#include "repo/point.h"

#define RESTORE_TMP "state.tmp"
#define RESTORE_STATE "state"

struct restore_result {
	char id[BACKUP_ID_LEN + 1];
	char state_hash[STATE_HASH_HEX_LEN];
	uint64_t revision; /* of the backup */
	uint64_t entries;
	uint64_t bytes;
};

/* Check that data_dir is absent, or empty except for lost+found. Returns
 * TALLY_ENOTEMPTY otherwise. */
int restore_check_target(
    const char *data_dir, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Restore a point into such a directory, creating it if needed. with_chunks and
 * is_new_cluster are implied. A failed restore leaves no files. */
int restore_point(struct recovery_point *p, const char *data_dir,
    const struct recovery_opts *opts, struct recovery_result *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Restore all of the unencrypted backup file `from`. progress may be NULL. */
int restore_run(const char *from, const char *data_dir,
    struct backup_progress *progress, struct restore_result *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
