/* SPDX-License-Identifier: Apache-2.0
 *
 * The O_TRUNC of a value or blob, which waits for the first write so that
 * "command >file" replaces the content at once. Each handle is in one state:
 *
 *             open                 its first write fails
 *   NONE ------------> PENDING -----------------------------> REFUSED
 *     ^                  |  |                                  |   |
 *     +------------------+  | another handle's O_TRUNC         |   |
 *     |  a change or a      v is stored                        |   |
 *     |  commit        SUPERSEDED <----------------------------+   |
 *     |                     |                                      |
 *     +---------------------+--------------------------------------+
 *                              its first write, or a change in place
 *
 * A PENDING truncation is stored at the last close. The others are not, but the
 * first write to a value still replaces it, unless truncation_resume() says
 * otherwise.
 *
 * If that store fails for a while, the file *owes* the truncation, and the
 * timer repeats it (writeback.h).
 *
 * A truncation took place at its open, so it removes only the bytes that it
 * found (kv/cut.h). It is *overtaken* once they are gone.
 *
 * Invariants:
 *
 * 1. Only a writable handle leaves NONE.
 * 2. A state changes only with both locks of the file (file.h), so a change in
 *    flight cannot settle a truncation that it has not stored.
 *
 * These functions make no request, and need the file lock unless noted.
 */
#ifndef TALLY_FS_CORE_TRUNCATION_H
#define TALLY_FS_CORE_TRUNCATION_H

#include "fs/core/handle.h"

/* Record h's O_TRUNC, and the version that it has found. content is that
 * version's value or chunk list, or NULL for the last known attributes. */
void truncation_begin(struct handle *h, struct shared_buf *content);
/* After that, record where the history has that version, since the file may be
 * renamed. Needs only the I/O lock, and takes that of the inode table. */
void truncation_record_path(struct fs *fs, struct inode *n);
/* Record that the pending file n has joined one that another client has created
 * since the O_TRUNC. */
void truncation_adopt(struct inode *n);
/* Record a change through writer, which may be NULL, that includes the
 * truncations of n's file. supersedes says that it was itself an O_TRUNC. */
void truncation_settle(
    struct inode *n, const struct handle *writer, bool supersedes);
/* Record that the first write of writer has failed, or with NULL a commit. */
void truncation_refuse(
    struct fs *fs, struct inode *n, const struct handle *writer, int err);

/* Record that h's first write is not to replace the file after all. If that was
 * refused before, its truncation is PENDING again. */
void truncation_resume(struct handle *h);
/* Record whether n's file owes its truncation. */
void truncation_set_owed(struct inode *n, bool is_owed);

/* Return true if n's file owes a truncation, or has a PENDING handle. */
bool truncation_is_pending(const struct inode *n);
/* Return true if this version shows that what t found is gone. */
bool truncation_is_overtaken(
    const struct file_truncation *t, const struct tally_attr *now);
/* Return how many bytes are known to have been appended to n since its
 * truncation; 0 if that is overtaken. */
uint64_t truncation_remainder(const struct inode *n);
/* Return true if the writers of n must not see the stored content, because a
 * truncation is pending and not known to be overtaken. Takes the file lock. */
bool truncation_is_in_effect(struct inode *n);

#endif
