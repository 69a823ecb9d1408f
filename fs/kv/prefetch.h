/* SPDX-License-Identifier: Apache-2.0
 *
 * Prefetching for programs that visit many files of a directory without listing
 * it. After several cache misses, one request fetches the attributes of the
 * following entries, or their values if they are small, into the cache.
 */
#ifndef TALLY_FS_KV_PREFETCH_H
#define TALLY_FS_KV_PREFETCH_H

#include "fs/core/inode.h"

/* Report that name was found in dir; is_miss means that it took a request. */
void prefetch_lookup(struct fs *fs, const struct caller *c, struct inode *dir,
    const char *name, bool is_miss);
/* Report that the value of n is about to be read. */
void prefetch_read(struct fs *fs, const struct caller *c, struct inode *n);

#endif
