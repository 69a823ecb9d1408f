/* SPDX-License-Identifier: Apache-2.0
 *
 * The commands, for ctl.c.
 */
#ifndef TALLY_FS_VIRTUAL_CTL_PRIV_H
#define TALLY_FS_VIRTUAL_CTL_PRIV_H

#include "fs/virtual/ctl.h"

enum { CTL_VERBS = 14 };

struct ctl_verb {
	const char *path; /* of its row in the tree */
	size_t index;
	bool may_be_empty;
	const char *usage;
	/* Run one line, without blanks at its ends. response gets the daemon's
	 * JSON, also of a refusal; it may stay empty when there is none. */
	int (*run)(struct fs *fs, struct caller *c, const struct ctl_verb *v,
	    struct tally_bytes line, struct tally_buf *response);
	const char *route;
	/* Words instead of JSON, made into the JSON body; NULL: there are
	 * none. */
	int (*words)(
	    struct caller *c, struct tally_bytes line, struct tally_buf *body);
};

/* Never NULL for a TREE_CTL row. */
const struct ctl_verb *ctl_verb_find(const struct tree_row *row);

#endif
