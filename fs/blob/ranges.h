/* SPDX-License-Identifier: Apache-2.0
 *
 * A set of byte ranges.
 */
#ifndef TALLY_FS_BLOB_RANGES_H
#define TALLY_FS_BLOB_RANGES_H

#include <stddef.h>
#include <stdint.h>

struct range {
	uint64_t start;
	uint64_t end; /* exclusive */
};

/* All zero is an empty set. */
struct ranges {
	struct range *items; /* sorted, and not adjacent */
	size_t count;
};

/* Empty the set and free its memory. */
void ranges_reset(struct ranges *r);
/* Add a range that is not empty. */
void ranges_add(struct ranges *r, struct range new);
/* Return the first part of within that is not in the set. If there is none, the
 * result starts at within.end. */
struct range ranges_gap(const struct ranges *r, struct range within);

#endif
