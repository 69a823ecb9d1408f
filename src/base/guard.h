/* SPDX-License-Identifier: Apache-2.0
 *
 * Protects root from the owner of a directory in which it works by path.
 */
#ifndef TALLY_BASE_GUARD_H
#define TALLY_BASE_GUARD_H

#include "base/err.h"

/* If the process runs as root and path, which need not exist, leads through a
 * directory of another user, make sure that no link which that user plants
 * there gives access to root's files. This lasts until the process exits, and
 * may cost it root's access to files; see guard.c.
 *
 * Call it before any thread starts. Fails with TALLY_EPERM if path itself has
 * such a link, or if no protection is possible. */
int guard_path(const char *path, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
