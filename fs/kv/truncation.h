/* SPDX-License-Identifier: Apache-2.0
 *
 * Decides whether a value's O_TRUNC, which waits for a write or a close, still
 * applies. It took place at the open, so it is *overtaken* once all of the
 * present content is newer, or some may be that of a lock's next holder.
 *
 * These functions make no request. Any thread.
 */
#ifndef TALLY_FS_KV_TRUNCATION_H
#define TALLY_FS_KV_TRUNCATION_H

#include "fs/core/inode.h"

/* Return true if no change since the open that found t may be erased. */
bool truncation_spares_changes(const struct inode_truncated *t);
/* Return true if the O_TRUNC that found t must leave this version alone. */
bool truncation_is_overtaken(
    const struct inode_truncated *t, const struct tally_attr *now);
/* Return true if the writers of n must find it empty, because any inode of its
 * file has an O_TRUNC that is not known to be overtaken. Takes inode.lock. */
bool truncation_is_in_effect(struct fs *fs, struct inode *n);

#endif
