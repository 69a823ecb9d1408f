/* SPDX-License-Identifier: Apache-2.0
 *
 * The options that select a point in the archive.
 */
#ifndef TALLY_CLI_ARCHIVE_H
#define TALLY_CLI_ARCHIVE_H

#include "archive/archive.h"
#include "cli/cli.h"

/* Parse --time and --revision; without either, select the latest point. Returns
 * 0, or TALLY_EINVAL with msg. */
int cli_archive_target(const struct cli *c, struct archive_target *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Report whether a restore from this source uses an archive. */
bool cli_is_archive(const struct cli *c, const char *from);
/* Open the archive at from, with the key already in *a, and then the point that
 * the options select. In any case, the caller closes a->objects after *out. */
int cli_archive_point(const struct cli *c, const char *from, struct archive *a,
    const char *scratch_dir, struct backup_progress *progress,
    struct recovery_point **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
