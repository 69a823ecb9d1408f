/* SPDX-License-Identifier: Apache-2.0
 *
 * Files that a program has just made, exclusively, and goes on with: tar, cp,
 * rsync, editors. Others know of such a file only that it is there. So its
 * first bytes and the attributes that it is given are stored in one step, when
 * it is closed, or when anybody looks at it here; but not later than
 * COALESCE_MS. A shell that redirects has closed a descriptor before it writes:
 * then nothing waits, for it would not hear of a failure.
 */
#ifndef TALLY_FS_KV_COALESCE_H
#define TALLY_FS_KV_COALESCE_H

#include "fs/core/handle.h"
#include "fs/kv/keys.h"

enum { COALESCE_MS = 20 };

struct coalesce;

struct coalesce *coalesce_new(struct fs *fs);
void coalesce_free(struct coalesce *f); /* after remote_stop; NULL is fine */
/* The thread that stores what nobody asks for; after the last fork. */
void coalesce_start(struct coalesce *f);

/* n->file->late was set. */
void coalesce_add(struct coalesce *f, struct inode *n);
/* Take over a change of attributes, but for the size. false: n is not fresh, or
 * not c's. */
bool coalesce_change(struct fs *fs, const struct caller *c, struct inode *n,
    const struct keys_change *change);
/* Are n's last attributes what c, who has set them, is to see? The kernel asks
 * for them before each change of the owner. */
bool coalesce_shows(struct inode *n, const struct caller *c);
/* Somebody looks at n. */
void coalesce_look(struct fs *fs, struct caller *c, struct inode *n);

#endif
