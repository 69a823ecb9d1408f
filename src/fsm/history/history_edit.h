/* SPDX-License-Identifier: Apache-2.0
 *
 * Edits: the revisions that together are one action of a person or program.
 * They are inferred while reading the history, in two steps.
 *
 * A *save* is the system calls that produce one version of one file. It begins
 * with any change, and continues with what only completes that: filling the
 * empty file, writing at an offset, setting attributes, creating the file again
 * after removing it or renaming it to a backup, and renaming a temporary file
 * into place, with the backup that precedes this. A save is never divided.
 *
 * An *edit* is a series of saves by one author, without a pause. It ends before
 * a save that replaces a version that the edit has produced, so that each such
 * version can be returned to. A revert, restore or apply is an edit of its own,
 * and so are all batches of one large recursive delete or revert. The swap
 * files of editors, which outlive any number of saves, belong to no edit.
 *
 * Invariants:
 *
 * 1. An edit does not depend on what precedes its first revision, so that its
 *    range identifies it. The ranges of different edits may overlap.
 * 2. Only the changes at or below the reader's path are grouped, so the cost is
 *    that of history_find. A save still includes its temporary files elsewhere.
 *
 * The conventions of history.h apply. No replicated state depends on
 * this file. */
#ifndef TALLY_FSM_HISTORY_EDIT_H
#define TALLY_FSM_HISTORY_EDIT_H

#include "fsm/history/history.h"

struct history_edit {
	/* Where a reader finds it again. It may follow the first revision. */
	uint64_t start;
	uint64_t first, last;       /* revisions */
	struct tally_buf revisions; /* uint64_t, ascending */
	bool is_piecewise; /* a file is incomplete at some of the revisions */
};

/* Which changes a reader groups. The strings are borrowed. */
struct edit_scope {
	uint32_t tenant;
	struct tally_bytes path;   /* with everything below it; empty for all */
	enum tally_space space;    /* 0 for both */
	struct tally_bytes author; /* a pattern of history_author.h */
};

/* Yields the edits in the order of their start. It needs a read transaction. */
struct edit_reader {
	struct history_edit edit; /* valid until the next call */

	/* The rest is private. */
	struct store_txn *txn;
	struct edit_scope scope;
	struct history_search search; /* for the steps not yet loaded */
	struct tally_buf steps, ids;
	size_t next; /* index in steps */
	bool is_loaded;
};

/* Read the revisions after "after", up to and including until. */
void edit_reader_init(struct edit_reader *r, struct store_txn *t,
    const struct edit_scope *scope, uint64_t after, uint64_t until);
void edit_reader_fini(struct edit_reader *r);
/* Advance to the next revision with a change in the scope, which becomes
 * r->edit.start, or return TALLY_ENOTFOUND. If no edit starts there, then
 * r->edit.first is 0. */
int edit_reader_next(struct edit_reader *r) TALLY_MUST_CHECK;
/* Leave out the rest of an edit that an earlier reader has yielded with this
 * start, and get its last revision. */
int edit_reader_omit(
    struct edit_reader *r, uint64_t start, uint64_t *out_last) TALLY_MUST_CHECK;

/* Lower *after to a revision from which a reader yields whole edits, including
 * the last one that has begun by the old value. */
int edit_rewind(struct store_txn *t, const struct edit_scope *scope,
    uint64_t *after) TALLY_MUST_CHECK;

/* The next three initialize out and set out->edit, or fail with TALLY_ENOTFOUND
 * if there is no such edit. The first and the last fail with TALLY_ERANGE if
 * the history lacks its beginning. The caller calls edit_reader_fini in any
 * case. */

/* Find the edit in a scope that has ended last. */
int edit_find_latest(struct store_txn *t, const struct edit_scope *scope,
    struct edit_reader *out) TALLY_MUST_CHECK;
/* Find the edit that a listing of the scope, or of any path that its first
 * revision has changed, shows with this range. */
int edit_find_range(struct store_txn *t, const struct edit_scope *scope,
    uint64_t first, uint64_t last, struct edit_reader *out) TALLY_MUST_CHECK;
/* Find the piecewise save that includes a revision. */
int edit_find_save(struct store_txn *t, uint32_t tenant, uint64_t revision,
    struct edit_reader *out) TALLY_MUST_CHECK;

/* Like edit_find_range, for the batches of one revert or deletion, however far
 * apart. With the tenant 0 it searches all, and then yields the revisions in no
 * order. */
int edit_find_batches(struct store_txn *t, uint32_t tenant, uint64_t first,
    uint64_t last, struct edit_reader *out) TALLY_MUST_CHECK;

/* The range of an edit as "FIRST-LAST", or its only revision. */
struct edit_name {
	char text[48];
};
struct edit_name edit_name(const struct history_edit *e);

static inline const uint64_t *edit_revisions(
    const struct history_edit *e, size_t *out_count)
{
	*out_count = e->revisions.len / sizeof(uint64_t);
	return (const void *)e->revisions.p;
}

#endif
