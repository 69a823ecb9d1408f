/* SPDX-License-Identifier: Apache-2.0
 *
 * Names that lookups have not found, on a mount with -o nocto. Programs such as
 * git look for the same ones in every run. attr_cache.h decides whether such a
 * result is still valid. All functions are thread-safe.
 */
#ifndef TALLY_FS_CORE_MISSING_H
#define TALLY_FS_CORE_MISSING_H

#include "fs/core/inode.h"

struct missing *missing_new();
void missing_free(struct missing *m); /* accepts nullptr */

/* Record that the response "seen" had no such name in dir. */
void missing_add(struct missing *m, const struct inode *dir, const char *name,
    struct caller_seen seen);
/* Return that response. Its revision is 0 if there is none, or no longer. */
struct caller_seen missing_find(
    struct missing *m, const struct inode *dir, const char *name);

#endif
