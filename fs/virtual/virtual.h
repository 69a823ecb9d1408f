/* SPDX-License-Identifier: Apache-2.0
 *
 * Operations on what is not a key: the fixed names of the tree, members,
 * backups. What keys.h does for entries.
 */
#ifndef TALLY_FS_VIRTUAL_VIRTUAL_H
#define TALLY_FS_VIRTUAL_VIRTUAL_H

#include "fs/util/caller.h"
#include "fs/core/dir.h"
#include "fs/core/fs.h"
#include "fs/core/handle.h"

enum {
	VIRTUAL_HIDDEN_MS = 60000, /* a removed file of a backup stays away */
	VIRTUAL_HIDDEN_MAX = 1024,
};

struct virtual_hidden; /* files of backups that rm has removed */
struct virtual_hidden *virtual_hidden_new(void);
void virtual_hidden_free(struct virtual_hidden *h);

/* *out: a reference. */
int virtual_lookup(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, struct inode **out) TALLY_MUST_CHECK;
int virtual_stat(struct fs *fs, struct caller *c, struct inode *n,
    struct stat *out) TALLY_MUST_CHECK;
int virtual_list(struct fs *fs, struct caller *c, struct inode *n,
    struct dir *d) TALLY_MUST_CHECK;
int virtual_open(struct fs *fs, struct caller *c, struct inode *n, int flags,
    struct handle **out) TALLY_MUST_CHECK;
/* The target, appended. */
int virtual_readlink(struct fs *fs, struct caller *c, struct inode *n,
    struct tally_buf *out) TALLY_MUST_CHECK;
/* Bytes of a TREE_DATA file, appended. */
int virtual_read_data(struct fs *fs, struct caller *c, struct inode *n,
    uint64_t offset, size_t len, struct tally_buf *out) TALLY_MUST_CHECK;
/* Only topics of events; out_handle NULL: not opened. */
int virtual_create(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, uint32_t mode, int flags, struct inode **out,
    struct handle **out_handle) TALLY_MUST_CHECK;
int virtual_unlink(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name) TALLY_MUST_CHECK;
int virtual_rmdir(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name) TALLY_MUST_CHECK;

#endif
