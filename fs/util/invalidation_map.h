/* SPDX-License-Identifier: Apache-2.0
 *
 * Decides which cached responses are still valid.
 *
 * Every response carries the revision at which it was read, and the change feed
 * reports the revision at which each path changed. A response is valid while
 * the feed is connected and has reported no later change. The map stores only
 * revisions, in fixed arrays indexed by hash, so a collision costs a request
 * but never gives a stale result. All functions are thread-safe.
 */
#ifndef TALLY_FS_UTIL_INVALIDATION_MAP_H
#define TALLY_FS_UTIL_INVALIDATION_MAP_H

#include <stdint.h>

#include "base/bytes.h"
#include "fs/util/caller.h"

enum { INVALIDATION_MAP_SLOTS = 1 << 16 };

struct invalidation_map;

struct invalidation_map *invalidation_map_new(void);
void invalidation_map_free(struct invalidation_map *m); /* accepts NULL */

/* The feed is connected and will report every change after revision. */
void invalidation_map_begin(struct invalidation_map *m, uint64_t revision);
/* The feed has reported every change up to revision. */
void invalidation_map_reach(struct invalidation_map *m, uint64_t revision);
/* The feed is disconnected, so nothing is valid. */
void invalidation_map_end(struct invalidation_map *m);
/* Like invalidation_map_end(), but also forget all revisions. */
void invalidation_map_reset(struct invalidation_map *m);
/* Return true if the feed is connected. m may be NULL. */
bool invalidation_map_is_on(struct invalidation_map *m);

/* Record a change of path. If the name was added or removed (is_name), the
 * directories above it have changed too. */
void invalidation_map_add(struct invalidation_map *m, uint64_t revision,
    struct tally_bytes path, bool is_name);
/* Record that a name was added to or removed from a directory that has a record
 * of its own. The attributes of the directories above that one remain valid. */
void invalidation_map_add_child(
    struct invalidation_map *m, uint64_t revision, struct tally_bytes path);
/* Record that every path below dir may have changed. Return the revision of the
 * last such change that covers path, or that of the last one anywhere. */
void invalidation_map_add_tree(
    struct invalidation_map *m, uint64_t revision, struct tally_bytes dir);
uint64_t invalidation_map_last_tree(
    struct invalidation_map *m, struct tally_bytes path);
uint64_t invalidation_map_latest_tree(struct invalidation_map *m);
/* Record that every path may have changed. */
void invalidation_map_raise(struct invalidation_map *m, uint64_t revision);
/* Record that inode ino was renamed or removed; return when it last was. */
void invalidation_map_add_move(
    struct invalidation_map *m, uint64_t revision, uint64_t ino);
uint64_t invalidation_map_last_move(struct invalidation_map *m, uint64_t ino);

/* Return the revision of the last known change of path or of a name
 * below it. */
uint64_t invalidation_map_last(
    struct invalidation_map *m, struct tally_bytes path);
/* Return the highest revision that was recorded for any path. */
uint64_t invalidation_map_latest(struct invalidation_map *m);

/* Return true if attributes of path from the response "seen" are valid. Changes
 * to names below path up to revision "known" are ignored. */
bool invalidation_map_is_valid(struct invalidation_map *m,
    struct tally_bytes path, const struct caller_seen *seen, uint64_t known);
/* The same for a listing of path, including the attributes of its entries. */
bool invalidation_map_is_valid_list(struct invalidation_map *m,
    struct tally_bytes path, const struct caller_seen *seen);

/* Return true if the feed, even if it is disconnected now, has shown that what
 * was seen of path at revision "seen" was still valid at revision. */
bool invalidation_map_was_valid(struct invalidation_map *m,
    struct tally_bytes path, uint64_t seen, uint64_t revision);

/* Wait until the feed has reached revision. Returns false after timeout_ms, on
 * an interrupt of c, or if the feed disconnects first. */
bool invalidation_map_wait(struct invalidation_map *m, const struct caller *c,
    uint64_t revision, unsigned timeout_ms);

#endif
