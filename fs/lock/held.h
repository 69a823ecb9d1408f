/* SPDX-License-Identifier: Apache-2.0
 *
 * The byte ranges that this mount has locked. The daemon decides conflicts;
 * this list only determines which writes to fence and what to release on close.
 * Changes are mirrored in the recovery records.
 * The caller serializes access. */
#ifndef TALLY_FS_LOCK_HELD_H
#define TALLY_FS_LOCK_HELD_H

#include "base/list.h"
#include "fs/lock/lock.h"

struct held {
	struct list link;
	struct lock_request rq; /* the ranges of one owner never overlap */
	bool lost;
	uint64_t expired; /* the session to reclaim it from, or 0 */
	bool closing;     /* the file is closed, and the release is under way */
	bool is_done; /* and has committed or discarded the buffered writes */
};

#define held_of(node) list_of(node, struct held, link)

/* Whether a and b have the same inode, kind and owner. */
bool held_same_owner(
    const struct lock_request *a, const struct lock_request *b);
/* Add rq's range, replacing what its owner had there. */
struct held *held_add(struct list *all, const struct lock_request *rq);
/* Remove rq's range from those of its owner, splitting them as needed. */
void held_remove(struct list *all, const struct lock_request *rq);
/* Find a range of rq's owner, preferring a lost one. Returns NULL if none. */
struct held *held_by_owner(
    const struct list *all, const struct lock_request *rq);
/* Find a range locked through file, preferring a lost one. */
struct held *held_by_file(const struct list *all, const void *file);
/* Find a range that covers changes by uid, preferring a lost one. */
struct held *held_by_user(const struct list *all, uint32_t uid);

#endif
