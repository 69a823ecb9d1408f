/* SPDX-License-Identifier: Apache-2.0
 *
 * The blobs that lack data which a process on this mount has written to them.
 * Many programs ignore the result of close(2), so rename(2) is the last chance
 * to keep such a blob from replacing a good one.
 *
 * Blobs are recorded by inode number, which outlives the kernel's inode. Beyond
 * INCOMPLETE_MAX, the oldest record is dropped.
 * All functions are thread-safe. */
#ifndef TALLY_FS_BLOB_INCOMPLETE_H
#define TALLY_FS_BLOB_INCOMPLETE_H

#include "fs/util/shared_buf.h"

enum { INCOMPLETE_MAX = 4096 };

enum incomplete_cause {
	INCOMPLETE_REFUSED = 1, /* write(2) failed, and may yet be repeated */
	INCOMPLETE_DISCARDED,   /* write(2) had succeeded */
};

struct incomplete;

struct incomplete *incomplete_new(void);
void incomplete_free(struct incomplete *t);

/* Record a blob. list is its stored chunk list, or NULL if that is unknown. */
void incomplete_add(struct incomplete *t, uint64_t ino,
    enum incomplete_cause cause, const struct shared_buf *list);
/* Forget a blob, unless it was recorded for a worse cause. */
void incomplete_remove(
    struct incomplete *t, uint64_t ino, enum incomplete_cause cause);
/* Record that this mount has changed a part of the blob, resulting in list. */
void incomplete_update(
    struct incomplete *t, uint64_t ino, const struct shared_buf *list);
/* Return true if the blob is recorded and, unless list is NULL, no other client
 * has given it that content since. */
bool incomplete_has(
    struct incomplete *t, uint64_t ino, const struct shared_buf *list);

#endif
