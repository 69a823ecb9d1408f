/* SPDX-License-Identifier: Apache-2.0
 *
 * Removes the compression and archives in which a user has wrapped a backup.
 */
#ifndef TALLY_REPO_UNPACK_H
#define TALLY_REPO_UNPACK_H

#include "repo/restore/resolve.h"

/* Replace *fd, a file or a stream at its beginning, with a regular file that
 * holds the bare data file. Each layer that is removed needs an unlinked file
 * in scratch. name is for messages, and progress, which may be NULL, can
 * cancel.
 *
 * The caller closes *fd, even after an error. Fails with TALLY_EINVAL if the
 * input is intact but does not hold exactly one backup, and with TALLY_ECORRUPT
 * if a layer cannot be decoded. The data file itself is not verified. */
int repo_unpack(int *fd, const char *name, const struct repo_scratch *scratch,
    struct job_progress *progress, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
