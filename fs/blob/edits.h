/* SPDX-License-Identifier: Apache-2.0
 *
 * The record of what was changed in a pending upload, so that the changes can
 * be applied again to a version that another client has committed meanwhile:
 * first a truncation, then writes at fixed offsets, then appended bytes.
 */
#ifndef TALLY_FS_BLOB_EDITS_H
#define TALLY_FS_BLOB_EDITS_H

#include "fs/blob/pending.h"
#include "fs/blob/ranges.h"

/* All zero is an empty record. */
struct edits {
	bool is_mapped; /* some were made through a shared mapping */
	bool truncates;
	uint64_t truncated_size;
	struct ranges written; /* at fixed offsets */
	uint64_t min_size;     /* from writes of no bytes; see ops_allocate.c */
	bool appends;
	uint64_t append_offset; /* everything from here moves with the end */
};

void edits_reset(struct edits *e);
/* Record a truncation. It replaces the record, which must be empty unless size
 * is 0. */
void edits_truncate(struct edits *e, uint64_t size);
void edits_write(struct edits *e, uint64_t offset, size_t len, bool is_append);

/* Apply the changes made in "from" to "to". On success e describes "to". */
int edits_rebase(struct edits *e, struct caller *c, struct pending *from,
    struct pending *to) TALLY_MUST_CHECK;
/* Return the bytes appended to content that now has this size, plus the
 * distance between the other writes. That bounds the cost of edits_rebase(). */
uint64_t edits_span(const struct edits *e, uint64_t size);

#endif
