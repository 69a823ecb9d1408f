/* SPDX-License-Identifier: Apache-2.0
 *
 * Locks that keep the collector of a timeline apart from its writers, after
 * restic's.
 *
 * A lock is an empty object. Its holder creates it and then lists the others,
 * so of two that conflict at least one sees the other. The holder renews it
 * under a new name. A lock is stale once an observer has seen the same name for
 * LOCK_STALE_MS on its own monotonic clock, or if an earlier run of the same
 * node created it. A holder that has not renewed for two thirds of that time
 * must assume that it has been overruled.
 */
#ifndef TALLY_REPO_LOCK_H
#define TALLY_REPO_LOCK_H

#include "repo/object_priv.h"

enum { LOCK_STALE_MS = 30000 };

/* Zeroed while it is not held. */
struct repo_lock {
	struct repo *repo;
	struct timeline_id timeline;
	struct repo_name name, old_name;
	bool is_exclusive;
	bool is_unwritten; /* an exclusive lock, because the location is full */
	tally_msec renewed_ms;
	/* A shared lock was acquired anew, so chunks may have been deleted. */
	bool has_lapsed;
};

/* A shared lock waits for an exclusive one. An exclusive lock waits only
 * briefly, and then fails with TALLY_EBUSY. */
int repo_lock(struct repo *r, const struct timeline_id *t, bool is_exclusive,
    struct repo_lock *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Call before each step that needs the lock; it is cheap until a renewal is
 * due. An exclusive lock that has lapsed fails with TALLY_EBUSY. */
int repo_lock_renew(
    struct repo_lock *l, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Call before each deletion. Like repo_lock_renew, but this also fails with
 * TALLY_EBUSY once a location that was too full for the lock has space. */
int repo_lock_confirm(
    struct repo_lock *l, struct tally_errmsg *msg) TALLY_MUST_CHECK;
void repo_unlock(struct repo_lock *l);
/* Fail with TALLY_EBUSY if another node holds a lock that is not stale. */
int repo_check_idle(struct repo *r, const struct timeline_id *t,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
