/* SPDX-License-Identifier: Apache-2.0
 *
 * Generated files: the bytes that a row of the tree has now. A rendering is
 * kept with its inode until it is older than its row allows, so that stat and
 * read agree, and its time is when it last changed.
 */
#ifndef TALLY_FS_VIRTUAL_RENDER_H
#define TALLY_FS_VIRTUAL_RENDER_H

#include <cjson/cJSON.h>

#include "fs/util/caller.h"
#include "fs/core/fs.h"
#include "fs/core/inode.h"
#include "fs/util/shared_buf.h"

struct render; /* documents that several files are made of */

struct render *render_new(void);
void render_free(struct render *r);

enum { RENDER_SLOW_SIZE = 1024 /* of what takes long to make (verify) */ };

enum render_need {
	RENDER_STAT, /* an old one will do if the daemon cannot be asked */
	RENDER_OPEN, /* the caller waits for what is true now */
};
/* A rendering of n for this caller; a reference for the caller of this. */
int render_get(struct fs *fs, struct caller *c, struct inode *n,
    enum render_need need, struct shared_buf **out) TALLY_MUST_CHECK;

/* Documents that files and names are made of, at most age_ms old. cJSON_Delete
 * it. */
enum render_doc {
	RENDER_CLUSTER,
	RENDER_BACKUPS,
	RENDER_STATUS,
	RENDER_KEYS,
	RENDER_DOCS
};
int render_doc(struct fs *fs, struct caller *c, enum render_doc which,
    cJSON **out) TALLY_MUST_CHECK;
/* The next one is asked for anew. */
void render_forget(struct fs *fs, enum render_doc which);
/* The object with this id in a list; NULL if there is none. */
const cJSON *render_find(const cJSON *doc, const char *list, const char *id);
/* An id that a path component can be; NULL for anything else. */
const char *render_id(const cJSON *object);

#endif
