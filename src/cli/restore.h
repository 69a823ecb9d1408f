/* SPDX-License-Identifier: Apache-2.0
 *
 * The part of `tally restore` that restores into the running cluster. These
 * functions report their errors and return an exit status.
 */
#ifndef TALLY_CLI_RESTORE_H
#define TALLY_CLI_RESTORE_H

#include "repo/point.h"
#include "cli/cli.h"

/* Restore a point that the daemon resolves. It is NULL with --time or
 * --revision. */
int cli_restore_remote(struct cli *c, const char *point);
/* Write the part of p that opts->tenant and the options select to an unlinked
 * backup file, using scratch_dir. Completes *opts. Returns 0 or an error. */
int cli_restore_pack(const struct cli *c, struct recovery_point *p,
    const char *scratch_dir, struct recovery_opts *opts, int *out_fd,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Upload that file, close it, and restore it. tenant may be NULL. Returns an
 * exit status. */
int cli_restore_upload(
    struct cli *c, int fd, const char *source, const char *tenant);

#endif
