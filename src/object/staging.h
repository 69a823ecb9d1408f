/* SPDX-License-Identifier: Apache-2.0
 *
 * Staging directories, in which the directory backend writes objects before
 * they have their names.
 */
#ifndef TALLY_OBJECT_STAGING_H
#define TALLY_OBJECT_STAGING_H

#include "base/file.h"

struct staging {
	struct tally_dir root; /* the location's directory */
	struct tally_dir dir;  /* the staging directory, which is locked */
	char name[64];
};

/* Create a staging directory in root, which need not remain open. */
int staging_open(struct staging *s, const struct tally_dir *root,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Remove the directory and the files that remain in it. */
void staging_close(struct staging *s);

/* Remove what crashed processes have left in root. Errors are ignored. */
void staging_clean(const struct tally_dir *root);

#endif
