/* SPDX-License-Identifier: Apache-2.0
 *
 * The association of blobs.dir with one data directory.
 */
#ifndef TALLY_DAEMON_BLOB_DIRECTORY_H
#define TALLY_DAEMON_BLOB_DIRECTORY_H

#include "base/err.h"

/* Create dir if necessary and record that it belongs to data_dir, unless it is
 * the default. Fails with TALLY_EINVAL if it belongs to another node, whose
 * chunks this one would collect, or if chunks remain in the default directory.
 * Blocks. */
int blob_directory_claim(const char *dir, const char *data_dir,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
