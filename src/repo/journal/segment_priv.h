/* SPDX-License-Identifier: Apache-2.0
 *
 * The objects of the journal: segments, which consist of a header frame and the
 * frames of their revisions, and the mark.
 */
#ifndef TALLY_REPO_SEGMENT_PRIV_H
#define TALLY_REPO_SEGMENT_PRIV_H

#include "repo/object_priv.h"
#include "repo/journal/timeline.h"

struct repo_name segment_name(
    const struct timeline_id *t, unsigned level, uint64_t first);
void segment_fini(struct segment *s);

/* Decode the data of a header frame into s, whose first revision is set. */
int segment_decode_header(
    struct tally_bytes raw, struct segment *s) TALLY_MUST_CHECK;
/* Read the header of the segment whose level and first revision are set in s.
 * Fails with TALLY_ENOTFOUND if it does not exist. */
int segment_load(struct repo *r, const struct timeline_id *t, struct segment *s,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Call fn with each frame of whole journal records. If there are several, they
 * are parts of one revision. Fails with TALLY_ENOTFOUND before any call. */
typedef int (*segment_frame_fn)(
    struct tally_bytes raw, bool is_last, void *arg);
int segment_read(struct repo *r, const struct timeline_id *t,
    const struct segment *s, segment_frame_fn fn, void *arg,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Append a frame to the body of s, whose revisions and clocks are set. */
int segment_add_frame(struct repo *r, const struct timeline_id *t,
    struct segment *s, struct tally_bytes raw, struct tally_buf *body,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Store s with that body. Fails with TALLY_EEXIST if another was first. */
int segment_create(struct repo *r, const struct timeline_id *t,
    const struct segment *s, struct tally_bytes body,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Replace n adjacent segments of one frame each with one of the next level. The
 * caller holds a shared lock. */
int segment_merge(struct repo *r, const struct timeline_id *t,
    const struct segment *const *parts, size_t n,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Archive the next few megabytes of the origin's journal, and their chunks, as
 * *s. Its first revision and previous clock are set, and the caller finalizes
 * it. Fails with TALLY_EEXIST if another node was first, and with TALLY_ENODATA
 * if the origin cannot supply that revision; *out_next is then a later one that
 * it may supply. */
int segment_append(struct repo *r, const struct timeline_id *t,
    const struct repo_origin *origin, struct segment *s, uint64_t *out_next,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Fail with TALLY_ESTALE, without a message, if the store has another history
 * than an archive whose state clock after this revision was clock_ns, or later
 * unless is_exact. */
int segment_check_history(struct store *store, uint64_t revision,
    tally_nsec clock_ns, bool is_exact,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* A mark that is missing or corrupt reads as zero. */
int mark_get(struct repo *r, const struct timeline_id *t,
    struct timeline_mark *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
int mark_put(struct repo *r, const struct timeline_id *t,
    const struct timeline_mark *mark,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Return the intact segment that holds revision and reaches furthest, or NULL.
 * If clock_ns is not 0, it is the state clock before that revision. */
const struct segment *timeline_find(
    const struct timeline *t, uint64_t revision, tally_nsec clock_ns);

#endif
