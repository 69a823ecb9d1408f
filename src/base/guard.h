/* SPDX-License-Identifier: Apache-2.0
 *
 * Protects root from the owner of a directory in which it works by path.
 */
#ifndef TALLY_BASE_GUARD_H
#define TALLY_BASE_GUARD_H

#include "base/err.h"

/* What to do about a shared directory: one in which a group or everyone can
 * replace the next name of the path. */
enum guard_level {
	/* Accept it even without the right to mount, as on a container's
	   volume. */
	GUARD_IF_POSSIBLE,
	GUARD_REQUIRED,
	/* Refuse it: a substituted directory would receive the data. */
	GUARD_UNSHARED,
};

/* If the process runs as root and path, which need not exist, leads through a
 * directory that another user can change, make sure that no link which that
 * user plants there gives access to root's files. This lasts until the process
 * exits, and may cost it root's access to files; see guard.c.
 *
 * Call it before any thread starts. Fails with TALLY_EPERM if path itself has
 * such a link, or if no protection is possible. */
int guard_path(const char *path, enum guard_level level,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
