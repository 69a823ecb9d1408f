/* SPDX-License-Identifier: Apache-2.0
 *
 * Programs that open or stat many files of a directory one after the other,
 * without listing it. When they have asked for some, the next ones are fetched
 * in one call, and are there when the kernel looks them up. What is known of
 * them is as true as all that is known (attr_cache_get). Likewise, for who
 * reads one after the other, with the values that are small.
 */
#ifndef TALLY_FS_KV_PREFETCH_H
#define TALLY_FS_KV_PREFETCH_H

#include "fs/util/caller.h"
#include "fs/core/fs.h"
#include "fs/core/inode.h"

enum {
	PREFETCH_FIRST = 8,   /* names that were asked for before it begins */
	PREFETCH_PAGE = 1024, /* entries that are fetched at once */
	PREFETCH_VALUE_MAX = 16384, /* bytes of a value that comes along */
	PREFETCH_MAX = 4096,        /* that are kept in memory for it */
};

struct prefetch;

struct prefetch *prefetch_new(void);
void prefetch_free(struct prefetch *a, struct inode_table *inodes);

/* This name in dir was found for c; c->seen tells whether by a call. */
void prefetch_looked(
    struct fs *fs, const struct caller *c, struct inode *dir, const char *name);
/* c is about to read the value of n. */
void prefetch_read(struct fs *fs, const struct caller *c, struct inode *n);

#endif
