/* SPDX-License-Identifier: Apache-2.0
 *
 * Content of virtual files. It is cached in the inode for tree_row.age_ms, so
 * that stat(2) and read(2) agree. All functions are thread-safe and may block
 * on the daemon.
 */
#ifndef TALLY_FS_VIRTUAL_RENDER_H
#define TALLY_FS_VIRTUAL_RENDER_H

#include <cjson/cJSON.h>

#include "fs/util/caller.h"
#include "fs/core/fs.h"
#include "fs/core/inode.h"
#include "fs/util/shared_buf.h"

struct render; /* cache of JSON documents shared by several files */

struct render *render_new(void);
void render_free(struct render *r);

enum { RENDER_SLOW_SIZE = 1024 /* fixed size of backups/ID/verify */ };

enum render_need {
	RENDER_STAT, /* accept stale content if the daemon is unreachable */
	RENDER_OPEN, /* wait for current content */
};
/* Return the content of n as seen by c. Release *out with shared_buf_unref. */
int render_get(struct fs *fs, struct caller *c, struct inode *n,
    enum render_need need, struct shared_buf **out) TALLY_MUST_CHECK;

/* If n belongs to a backup or an API key, set *mtime to the time that object
 * was created; otherwise leave it unchanged. Fails rather than guess, because
 * retention scripts delete by age. */
int render_mtime(struct fs *fs, struct caller *c, struct inode *n,
    struct timespec *mtime) TALLY_MUST_CHECK;

/* render_doc returns one of these documents, at most 200 ms old. Free *out with
 * cJSON_Delete. Unless name is "", its list may lack the elements that have
 * neither this ID nor this label. */
enum render_doc {
	RENDER_CLUSTER,
	RENDER_BACKUPS,
	RENDER_STATUS,
	RENDER_KEYS,
	RENDER_DOCS
};
int render_doc(struct fs *fs, struct caller *c, enum render_doc which,
    const char *name, cJSON **out) TALLY_MUST_CHECK;
/* Invalidate a cached document. */
void render_forget(struct fs *fs, enum render_doc which);
/* Return the element of the array doc[list] with this id, or else the only one
 * with this name, or NULL. */
const cJSON *render_find(const cJSON *doc, const char *list, const char *id);
/* Return the object's "id" if it is a valid file name, otherwise NULL. */
const char *render_id(const cJSON *object);
/* Return the file name under which an element of doc[list] is listed: its
 * "name" if render_find resolves that to it, and otherwise render_id. It lives
 * as long as doc. object may be NULL. */
const char *render_name(
    const cJSON *doc, const char *list, const cJSON *object);

#endif
