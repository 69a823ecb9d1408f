/* SPDX-License-Identifier: Apache-2.0
 *
 * What inode.c provides for inode_name.c. Functions that take the table need
 * its lock.
 */
#ifndef TALLY_FS_CORE_INODE_PRIV_H
#define TALLY_FS_CORE_INODE_PRIV_H

#include "fs/core/inode.h"
#include "fs/core/inode_hash.h"

enum {
	EXTRA_NAMES = 1024,
	CONTENDED_NAMES = 1024, /* slots; a collision only costs requests */
};

/* A recent lookup of an extra name. */
struct extra_name {
	uint64_t key; /* inode_hash_name() */
	uint64_t id;
};

struct inode_table {
	pthread_mutex_t lock;
	inode_select_fn *select;
	struct inode *root;
	const char *root_path;
	struct inode_hash hash;
	size_t count;
	uint64_t next_id;
	struct list pending;
	struct list
	    recent; /* inodes of the kernel, least recently used first */
	size_t nrecent;
	struct extra_name extra[EXTRA_NAMES];
	pthread_cond_t names_unlocked;
	_Atomic uint64_t corrections;
	struct inode *dead; /* to be freed once the lock is released */
	_Atomic tally_msec contended_ms[CONTENDED_NAMES]; /* until when */
	inode_loan_fn *recall;
	void *recall_arg;
};

static inline bool inode_is_implicit(uint64_t ino)
{
	return ino >= INODE_IMPLICIT && ino < INODE_PRIVATE;
}

void table_lock(struct inode_table *t);
void table_unlock(struct inode_table *t);
/* By inode number, this passes over superseded and retired inodes. */
struct inode *table_find(
    struct inode_table *t, enum inode_index by, uint64_t number);
struct inode *table_find_name(
    struct inode_table *t, const struct inode *dir, const char *name);
/* Return the next inode of the directory ino, or with NULL the first. */
struct inode *table_next_twin(
    struct inode_table *t, uint64_t ino, const struct inode *previous);
bool inode_is_same_directory(const struct inode *a, const struct inode *b);
/* n has lost a reference. Remove it if that was the last, and then its
 * ancestors likewise. The first that remains counts as recently used. */
void table_collect(struct inode_table *t, struct inode *n);
/* Update n's recovery record. A partly written record has no ID. */
void inode_save(struct inode *n);
/* Create an inode in the root directory, without indexing its name. */
struct inode *table_add(struct inode_table *t, uint64_t id,
    const struct tree_row *row, enum inode_space space, enum tally_kind kind,
    uint64_t ino);
enum inode_space inode_space_of(const struct tree_row *row);

#endif
