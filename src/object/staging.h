/* SPDX-License-Identifier: Apache-2.0
 *
 * Staging directories, in which the directory backend writes objects before
 * they have their names.
 */
#ifndef TALLY_OBJECT_STAGING_H
#define TALLY_OBJECT_STAGING_H

struct staging {
	int root; /* the location's directory */
	int fd;   /* the staging directory, which is locked */
	char name[64];
};

/* Create a staging directory in root, which is duplicated. Returns -1 with
 * errno set on failure. */
int staging_open(struct staging *s, int root);
/* Remove the directory and the files that remain in it. */
void staging_close(struct staging *s);

/* Remove what crashed processes have left in root. Errors are ignored. */
void staging_clean(int root);

#endif
