/* SPDX-License-Identifier: Apache-2.0
 *
 * The index of the history by path, in STORE_VERSION.
 *
 * With a record per change, each write would modify a page that few others
 * share. The versions of a path are therefore stored in *packs*. Its newest are
 * in its *open* pack, and the open packs of all paths are adjacent. A pack that
 * is full moves to a second range of keys, where a path's packs are ordered by
 * their last IDs. Any version is thus found with two searches.
 *
 * Invariants:
 *
 * 1. A path that has a change has an open pack, and no pack is empty.
 * 2. Every change has its version. Trimming rewrites no pack, so versions up to
 *    the tenant's floor may lack their changes, but never the last of a pack.
 *
 * The conventions of history.h apply. Keys are those of entries.
 */
#ifndef TALLY_FSM_HISTORY_INDEX_H
#define TALLY_FSM_HISTORY_INDEX_H

#include "store/store.h"
#include "wire/record/history.h"

/* A cursor over paths, and over the versions of the path at which it is. Any
 * modification of the store invalidates that position. */
struct history_index {
	struct tally_bytes key;    /* of the path; empty if there is none */
	struct history_version at; /* after a successful move among versions */

	/* Private. */
	struct store_txn *txn;
	struct store_iter *paths;
	struct tally_bytes open_pack;
	struct history_pack pack; /* that holds at; empty after a new path */
	bool is_open;             /* pack is the open one */
	unsigned position;        /* of at in pack */
};

/* --- paths. These fail with TALLY_ENOTFOUND if there is no such path. */

/* Get a cursor at one path, which needs no closing. It borrows key. */
int history_index_get(struct store_txn *t, struct tally_bytes key,
    struct history_index *out) TALLY_MUST_CHECK;
/* Open a cursor over many paths. The caller closes out in any case. */
int history_index_open(
    struct store_txn *t, struct history_index *out) TALLY_MUST_CHECK;
void history_index_close(struct history_index *x);
/* Move to the first path whose key, followed by a zero byte, is at least from.
 * The cursor ends where that no longer starts with prefix, which it borrows. */
int history_index_seek(struct history_index *x, struct tally_bytes prefix,
    struct tally_bytes from) TALLY_MUST_CHECK;
int history_index_next_path(struct history_index *x) TALLY_MUST_CHECK;

/* --- versions. These fail with TALLY_ENOTFOUND if the path has no such one. */

/* Move to the first version with at least this ID. */
int history_index_find(
    struct history_index *x, struct history_id id) TALLY_MUST_CHECK;
int history_index_last(struct history_index *x) TALLY_MUST_CHECK;
int history_index_next(struct history_index *x) TALLY_MUST_CHECK;
int history_index_prev(struct history_index *x) TALLY_MUST_CHECK;
/* Get the change of x->at, which must lie after the floor. */
int history_index_change(
    const struct history_index *x, struct history_change *out) TALLY_MUST_CHECK;

/* --- writing. key must not point into the store. */

/* Add the newest version of a path, or replace the one with that ID. */
int history_index_put(struct store_txn *t, struct tally_bytes key,
    struct history_version v) TALLY_MUST_CHECK;
/* Remove the versions of a path up to id. If is_trimmed, the floor covers them,
 * and they may remain until the rest of their pack is removed. */
int history_index_remove(struct store_txn *t, struct tally_bytes key,
    struct history_id id, bool is_trimmed) TALLY_MUST_CHECK;

#endif
