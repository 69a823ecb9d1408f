/* SPDX-License-Identifier: Apache-2.0
 *
 * The last values that were read or written through this mount, for who opens
 * them next: as long as the feed says that they are true (attr_cache_get), that
 * needs no call. inode.value holds them; that of a directory is its listing.
 */
#ifndef TALLY_FS_CORE_CONTENT_CACHE_H
#define TALLY_FS_CORE_CONTENT_CACHE_H

#include "fs/core/fs.h"
#include "fs/core/inode.h"
#include "fs/util/shared_buf.h"

enum {
	CONTENT_CACHE_READ_MAX = 1 << 20,  /* bytes of one that was read */
	CONTENT_CACHE_WRITTEN_MAX = 65536, /* and of one that was written */
	CONTENT_CACHE_LIST_MAX = 16 << 20, /* of a listing */
	CONTENT_CACHE_ALL_MAX = 64 << 20,  /* of all; then it begins anew */
};

void content_cache_read(struct fs *fs, struct inode *n, struct shared_buf *pin);
/* The daemon has this value of n now, and says attr of it. */
void content_cache_written(struct fs *fs, struct inode *n,
    const struct tally_attr *attr, struct tally_bytes value);
/* All entries of dir as fs/list has given them; they are copied. */
void content_cache_listed(struct fs *fs, struct inode *dir,
    const struct caller_seen *seen, struct tally_bytes list);
/* Append them to out if they are still true; c->seen is then their answer. */
bool content_cache_list(
    struct fs *fs, struct caller *c, struct inode *dir, struct tally_buf *out);
/* Is any version of n kept? */
bool content_cache_has(struct inode *n);
void content_cache_drop(struct inode *n);

#endif
