/* SPDX-License-Identifier: Apache-2.0
 *
 * The directories and read-only files that util/tree.h defines.
 */
#ifndef TALLY_FS_VIRTUAL_VIRTUAL_H
#define TALLY_FS_VIRTUAL_VIRTUAL_H

#include "fs/core/inode.h"

extern const struct inode_ops virtual_dir_ops;
extern const struct inode_ops virtual_file_ops;    /* and symbolic links */
extern const struct inode_ops virtual_archive_ops; /* backups/ID/data */

/* rm -r unlinks a backup's files before it removes the directory, which deletes
 * the backup. This records the unlinked files, to hide them for a while. */
struct virtual_hidden *virtual_hidden_new(void);
void virtual_hidden_free(struct virtual_hidden *h);

/* Get the attributes of n's row, with size 0. */
int virtual_getattr(
    struct fs *fs, struct caller *c, struct inode *n, struct inode_stat *out);
/* Return the inode of a name in a virtual directory, with a reference. */
struct inode *virtual_enter(struct fs *fs, struct inode *dir, const char *name);

#endif
