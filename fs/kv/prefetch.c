// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/kv/prefetch.h"

#include <stdlib.h>

#include "base/mem.h"
#include "fs/util/invalidation_map.h"
#include "fs/core/dir.h"
#include "fs/core/content_cache.h"
#include "fs/kv/keys_priv.h"
#include "wire/path.h"

enum { AHEAD_PAUSE = 8 }; /* so much longer when it was of no use */

struct prefetch {
	pthread_mutex_t lock;
	unsigned next;
	struct inode *kept[PREFETCH_MAX]; /* a ring of references */
};

struct prefetch *prefetch_new(void)
{
	struct prefetch *a = tally_new(struct prefetch);

	(void)pthread_mutex_init(&a->lock, NULL);
	return a;
}

void prefetch_free(struct prefetch *a, struct inode_table *inodes)
{
	for (unsigned i = 0; i < PREFETCH_MAX; i++)
		inode_put(inodes, a->kept[i]);
	(void)pthread_mutex_destroy(&a->lock);
	free(a);
}

/* Takes the reference. */
static void ahead_keep(struct fs *fs, struct inode *n)
{
	struct prefetch *a = fs->ahead;
	struct inode *old;

	(void)pthread_mutex_lock(&a->lock);
	old = a->kept[a->next];
	a->kept[a->next] = n;
	a->next = (a->next + 1) % PREFETCH_MAX;
	(void)pthread_mutex_unlock(&a->lock);
	inode_put(fs->inodes, old);
}

/* Is it time to fetch some? *out_first: for the first time, which is for the
 * whole directory if that is small, whatever the order of who asks. */
static bool ahead_is_due(
    struct inode *dir, struct ahead_count *k, bool asked, bool *out_first)
{
	bool is_due;

	(void)pthread_mutex_lock(&dir->lock);
	k->asked += asked;
	k->known += !asked;
	*out_first = k->needed == 0;
	is_due = k->asked >= (*out_first ? PREFETCH_FIRST : k->needed);
	if (is_due) {
		if (*out_first || k->known > PREFETCH_PAGE / AHEAD_PAUSE)
			k->needed = PREFETCH_FIRST;
		else if (k->needed < PREFETCH_PAGE * AHEAD_PAUSE)
			k->needed *= AHEAD_PAUSE;
		k->asked = k->known = 0;
	}
	(void)pthread_mutex_unlock(&dir->lock);
	return is_due;
}

/* What is behind this name; values_max: as in struct remote_page. */
static void ahead_fetch(struct fs *fs, const struct caller *c,
    struct inode *dir, struct tally_bytes after, unsigned values_max)
{
	struct remote_page page = {
	    .after = after, .limit = PREFETCH_PAGE, .values_max = values_max};
	struct caller look = *c;
	struct dir *d = dir_new();
	struct dir_entry e;
	int err;

	look.only_looks = true;
	err = dir_load_some(fs, &look, dir, d, &page);
	for (uint64_t i = 2; !err && dir_get(d, i, &e); i++) {
		struct inode *n = keys_enter(fs, dir, e.name, &e.attr, &e.seen);
		struct tally_attr now;

		/* not while the kernel may keep the size of an older one */
		if (n && e.value.p &&
		    invalidation_map_wait(fs->cache, c, e.attr.revision, 0) &&
		    attr_cache_get(fs, n, &now) &&
		    handle_is_version(&now, &e.attr))
			content_cache_written(fs, n, &e.attr, e.value);
		ahead_keep(fs, n);
	}
	dir_free(d);
}

void prefetch_looked(
    struct fs *fs, const struct caller *c, struct inode *dir, const char *name)
{
	bool first;

	if (!keys_space(dir) && invalidation_map_is_on(fs->cache) &&
	    ahead_is_due(dir, &dir->ahead, c->seen.revision != 0, &first))
		ahead_fetch(fs, c, dir, tally_bytes_str(first ? "" : name), 0);
}

void prefetch_read(struct fs *fs, const struct caller *c, struct inode *n)
{
	struct tally_attr attr;
	struct inode *dir;
	struct keys_at a;
	bool first;

	handle_last_attr(n, &attr);
	if (keys_space(n) || !invalidation_map_is_on(fs->cache) ||
	    attr.size > PREFETCH_VALUE_MAX)
		return;
	dir = inode_parent(fs->inodes, n);
	/* one that has only changed says nothing of the others */
	if (ahead_is_due(
		dir, &dir->ahead_values, !content_cache_has(n), &first)) {
		if (keys_at_inode(fs, n, &a) == 0) {
			size_t up = tally_path_parent(a.at.path);
			size_t at = first ? a.path.len : up + (up > 0);

			ahead_fetch(fs, c, dir,
			    tally_bytes(a.path.p + at, a.path.len - at),
			    PREFETCH_VALUE_MAX);
		}
		keys_at_fini(&a);
	}
	inode_put(fs->inodes, dir);
}
