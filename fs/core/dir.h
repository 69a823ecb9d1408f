/* SPDX-License-Identifier: Apache-2.0
 *
 * The names of an open directory, taken at once: positions
 * stay valid whatever is created and removed meanwhile, and every name that
 * was there is given exactly once.
 */
#ifndef TALLY_FS_CORE_DIR_H
#define TALLY_FS_CORE_DIR_H

#include "fs/util/caller.h"
#include "fs/core/fs.h"
#include "fs/core/inode.h"
#include "fs/util/tree.h"

enum { DIR_BYTES_MAX = 512 << 20 }; /* of one snapshot */

struct dir;
struct remote_page;

struct dir *dir_new(void);
void dir_free(struct dir *d); /* NULL is fine */

/* Take the names of n, anew at position 0. */
int dir_load(struct fs *fs, struct caller *c, struct inode *n, struct dir *d,
    uint64_t position) TALLY_MUST_CHECK;

/* Into a new d: only one page of entries of keys. */
int dir_load_some(struct fs *fs, struct caller *c, struct inode *n,
    struct dir *d, struct remote_page *page) TALLY_MUST_CHECK;

struct dir_entry {
	char name[256];
	uint64_t ino;
	uint32_t type; /* S_IFREG and so on */
	bool has_attr; /* of an entry of keys */
	struct tally_attr attr;
	struct tally_bytes value; /* in d; at NULL unless it came along */
	struct caller_seen seen;  /* the answer that this is from */
};
/* The entry at a position; false behind the last. */
bool dir_get(const struct dir *d, uint64_t position, struct dir_entry *out);

/* For what is not below keys: add a name to a snapshot. */
void dir_add(struct dir *d, const char *name, uint64_t ino, uint32_t type);

#endif
