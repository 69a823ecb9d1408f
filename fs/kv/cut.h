/* SPDX-License-Identifier: Apache-2.0
 *
 * Stores an O_TRUNC that no write has followed (core/truncation.h).
 *
 * On a disk, it would have emptied the file at the open. What other clients
 * have appended since must therefore remain, and whatever they have written
 * after a truncation of their own. The store cannot remove the start of a file,
 * so the remainder is written back on condition that nothing has changed again.
 *
 * These functions need the I/O lock.
 */
#ifndef TALLY_FS_KV_CUT_H
#define TALLY_FS_KV_CUT_H

#include "fs/core/handle.h"

/* Return true if the first write of h must not replace its file, because others
 * have appended to it since the truncation. */
bool cut_precedes_write(
    struct fs *fs, const struct caller *c, struct handle *h);
/* Set *out to whether the history shows that n was shortened between the
 * version that its truncation found and now. The same bytes may have been
 * written again. Fails if the history cannot be read at the moment. */
[[nodiscard]] int cut_check_done(struct fs *fs, struct caller *c,
    const struct inode *n, const struct tally_attr *now, bool *out);

/* Remove what the truncation found from the value at "at". *out receives the
 * new attributes, and rest the new content. Returns TALLY_EPRECOND if there is
 * nothing to remove, TALLY_EBUSY if the value keeps changing, and TALLY_EIO if
 * it has changed and the found content is unknown. */
[[nodiscard]] int cut_value(struct fs *fs, struct caller *c, struct inode *n,
    struct remote_at *at, struct tally_attr *out, struct tally_buf *rest);

#endif
