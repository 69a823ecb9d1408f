/* SPDX-License-Identifier: Apache-2.0
 *
 * What keys.c, which finds entries and tells what they are, has for
 * keys_change.c, which changes them, and dir.c, which lists them.
 */
#ifndef TALLY_FS_KV_KEYS_PRIV_H
#define TALLY_FS_KV_KEYS_PRIV_H

#include "fs/kv/keys.h"

/* A path, and its number: what an operation names an entry by. */
struct keys_at {
	struct tally_buf path;
	struct remote_at at;
};

/* Both make a->path, also when they fail; the caller ends it. An implicit
 * directory has another number as soon as it is explicit: only its path names
 * it. */
int keys_at_inode(
    struct fs *fs, struct inode *n, struct keys_at *a) TALLY_MUST_CHECK;
int keys_at_name(struct fs *fs, struct inode *dir, const char *name,
    struct keys_at *a) TALLY_MUST_CHECK;
void keys_at_fini(struct keys_at *a);

/* Enter what the daemon answered about a name. */
struct inode *keys_answered(struct fs *fs, struct inode *dir, const char *name,
    const struct tally_attr *attr, const struct caller_seen *seen);

#endif
