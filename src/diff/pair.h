/* SPDX-License-Identifier: Apache-2.0
 *
 * The difference between two states of an entry. Any thread.
 */
#ifndef TALLY_DIFF_PAIR_H
#define TALLY_DIFF_PAIR_H

#include "wire/record/entry.h"

/* An entry in both states. The root of a namespace has the empty path. */
struct pair {
	enum tally_space space;
	struct tally_bytes path;
	bool has_old, has_new;
	struct entry old, new;
	bool is_lost; /* the history has omitted the contents of one */
};

/* Return true if a pair with contents differs in more than its times, inode
 * number and revisions. */
bool pair_differs(const struct pair *p);
/* Append the patch for a pair that differs. Blocks; see text_diff. */
void pair_patch(const struct pair *p, struct tally_buf *out);

#endif
