/* SPDX-License-Identifier: Apache-2.0
 *
 * Which of the daemon's answers are still true. Every answer carries the
 * revision that it was read at, and the change feed (invalidator.h) tells which
 * path changed at which revision: what is known of a path is true while the
 * feed is there and has told of no later change. Nothing is stored here but
 * that, so there is nothing to take back when something changes. Knows nothing
 * of FUSE. Safe from any thread.
 *
 * slot     where the revision of a path's last change is found, by its hash.
 *          Two paths in one slot cost a question, never a wrong answer.
 * below    likewise, of the last entry below a directory that came or went.
 * within   likewise, of the last change of an entry right in a directory.
 * floor    whatever is older is not true.
 */
#ifndef TALLY_FS_UTIL_INVALIDATION_MAP_H
#define TALLY_FS_UTIL_INVALIDATION_MAP_H

#include <stdbool.h>
#include <stdint.h>

#include "base/bytes.h"
#include "base/clock.h"
#include "fs/util/caller.h"

enum { INVALIDATION_MAP_SLOTS = 1 << 16 };

struct invalidation_map;

struct invalidation_map *invalidation_map_new(void);
void invalidation_map_free(struct invalidation_map *k); /* NULL is fine */

/* The feed tells everything behind this revision from now on; it has broken;
 * all up to here was told. */
void invalidation_map_begin(struct invalidation_map *k, uint64_t revision);
void invalidation_map_end(struct invalidation_map *k);
void invalidation_map_reach(struct invalidation_map *k, uint64_t revision);

/* This path changed, by others or by us. above: and with it what is known of
 * the directories above, because it came or went. */
void invalidation_map_note(struct invalidation_map *k, uint64_t revision,
    struct tally_bytes path, bool above);
/* Anything may have changed. */
void invalidation_map_raise(struct invalidation_map *k, uint64_t revision);

bool invalidation_map_is_on(struct invalidation_map *k);
/* Is what was read of this path at this revision, at this time, still true?
 * k NULL: no. */
bool invalidation_map_is_true(struct invalidation_map *k,
    struct tally_bytes path, uint64_t revision, tally_msec at_ms);
/* The same but for what came or went in this directory up to moved. */
bool invalidation_map_is_true_but(struct invalidation_map *k,
    struct tally_bytes path, uint64_t revision, tally_msec at_ms,
    uint64_t moved);
/* Likewise of the listing of this directory, with the attributes in it. */
bool invalidation_map_is_true_list(struct invalidation_map *k,
    struct tally_bytes path, uint64_t revision, tally_msec at_ms);
/* The last change of this path that is known of, which is also that of all that
 * this mount did to it; 0: that cannot be told. k NULL: likewise. */
uint64_t invalidation_map_last(
    struct invalidation_map *k, struct tally_bytes path);
/* Wait until the feed has told this revision; not if it has broken, or for
 * longer, or when the caller does not want to: then it was in vain. */
bool invalidation_map_wait(struct invalidation_map *k, const struct caller *c,
    uint64_t revision, unsigned ms);

#endif
