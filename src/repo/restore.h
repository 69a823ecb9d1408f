/* SPDX-License-Identifier: Apache-2.0
 *
 * Offline restore into a new data directory. The store is built in
 * DATA_DIR/state.tmp and renamed to DATA_DIR/state once it is durable and
 * matches the manifest's state hash.
 */
#ifndef TALLY_REPO_RESTORE_H
#define TALLY_REPO_RESTORE_H

#include "repo/point.h"

#define RESTORE_TMP "state.tmp"
#define RESTORE_STATE "state"

/* Check that data_dir is absent, or empty except for lost+found. Returns
 * TALLY_ENOTEMPTY otherwise. */
int restore_check_target(
    const char *data_dir, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Restore a point into such a directory, creating it if needed. with_chunks and
 * is_new_cluster are implied. A failed restore leaves no files. */
int restore_point(struct recovery_point *p, const char *data_dir,
    const struct recovery_opts *opts, struct recovery_result *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
