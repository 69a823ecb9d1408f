/* SPDX-License-Identifier: Apache-2.0
 *
 * The hash indexes of the inode table, chained through inode.next. They hold no
 * references, and the caller holds the table's lock.
 */
#ifndef TALLY_FS_CORE_INODE_HASH_H
#define TALLY_FS_CORE_INODE_HASH_H

#include "fs/core/inode.h"

/* Zero it, and call inode_hash_fit() before any other function. */
struct inode_hash {
	struct inode **slots[INODE_INDEXES];
	size_t nslots;
};

/* Resize the indexes, if necessary, for count inodes. This reorders chains. */
void inode_hash_fit(struct inode_hash *h, size_t count);
void inode_hash_fini(struct inode_hash *h);

/* Return the key of n in an index, or that of a name in INODE_BY_NAME. */
uint64_t inode_hash_key(const struct inode *n, enum inode_index by);
uint64_t inode_hash_name(const struct inode *dir, const char *name);

/* The key must not change while n is in the index. Removal is idempotent. */
void inode_hash_add(struct inode_hash *h, struct inode *n, enum inode_index by);
void inode_hash_remove(
    struct inode_hash *h, struct inode *n, enum inode_index by);

/* Return the first inode of the chain for key, which has other keys too. */
struct inode *inode_hash_chain(
    const struct inode_hash *h, enum inode_index by, uint64_t key);
/* Return the inode after n in INODE_BY_ID, with NULL the first, and NULL at the
 * end. */
struct inode *inode_hash_next(
    const struct inode_hash *h, const struct inode *n);

#endif
