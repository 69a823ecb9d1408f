/* SPDX-License-Identifier: Apache-2.0
 *
 * The part of `tally restore` that restores into the running cluster. These
 * functions report their errors and return an exit status.
 */
#ifndef TALLY_CLI_RESTORE_H
#define TALLY_CLI_RESTORE_H

#include "backup/point.h"
#include "cli/cli.h"

/* Restore from one of the daemon's own backups, or from its archive. */
int cli_restore_remote(struct cli *c);
/* Verify p and upload the selected part of it as one backup, using the existing
 * directory scratch_dir. Then restore from that. */
int cli_restore_upload(
    struct cli *c, struct recovery_point *p, const char *scratch_dir);

#endif
