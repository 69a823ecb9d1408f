// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/kv/prefetch.h"

#include <string.h>

#include "base/mem.h"
#include "fs/core/attr_cache.h"
#include "fs/core/content_cache.h"
#include "fs/core/dir.h"
#include "fs/kv/entry.h"
#include "fs/util/invalidation_map.h"

enum {
	MISSES_MIN = 8, /* before the first prefetch */
	BACKOFF = 8, /* factor by which that grows if a prefetch was useless */
	PAGE_ENTRIES = 1024,
	VALUE_MAX = 16384, /* bytes */
};

/* A directory's inode.data holds two of these, for names and for values. */
struct prefetch {
	unsigned misses; /* since the last prefetch */
	unsigned hits;
	unsigned threshold; /* 0 until the first prefetch */
};

static bool is_due(
    struct inode *dir, bool for_values, bool is_miss, bool *out_first)
{
	struct prefetch *p;
	bool due;

	inode_lock(dir);
	if (!dir->data)
		dir->data = tally_alloc(2 * sizeof(*p));
	p = (struct prefetch *)dir->data + for_values;
	p->misses += is_miss;
	p->hits += !is_miss;
	*out_first = p->threshold == 0;
	due = p->misses >= (*out_first ? MISSES_MIN : p->threshold);
	if (due) {
		if (*out_first || p->hits > PAGE_ENTRIES / BACKOFF)
			p->threshold = MISSES_MIN;
		else if (p->threshold < PAGE_ENTRIES * BACKOFF)
			p->threshold *= BACKOFF;
		p->misses = p->hits = 0;
	}
	inode_unlock(dir);
	return due;
}

static void cache_entry(
    struct fs *fs, struct inode *dir, const struct dir_entry *e)
{
	struct inode_where where = {
	    .parent = dir, .name = e->name, .is_unrequested = true};
	struct shared_buf *buf;
	struct inode *n;

	/* A directory that cannot be searched lists only names. */
	n = e->attr.revision ? entry_enter(fs, &where, &e->attr, &e->seen)
			     : NULL;
	if (!n)
		return;
	buf = e->value.p ? shared_buf_copy(e->value, &e->attr)
			 : content_cache_get(fs->content, n);
	content_cache_put(fs->content, n, buf);
	shared_buf_unref(buf);
	inode_put(fs->inodes, n);
}

/* Count an access, and fetch the entries after name if that is due. The first
 * prefetch starts at the beginning, to cover a small directory in any order. */
static void prefetch(struct fs *fs, const struct caller *c, struct inode *dir,
    const char *name, bool for_values, bool is_miss)
{
	struct remote_page page = {
	    .limit = PAGE_ENTRIES, .values_max = for_values ? VALUE_MAX : 0};
	struct caller quick;
	struct dir_entry e;
	struct remote_at at;
	struct dir d;
	bool is_first;

	if (!invalidation_map_is_on(fs->cache[dir->space]) ||
	    !is_due(dir, for_values, is_miss, &is_first) ||
	    entry_address(fs, dir, NULL, &at))
		return;
	quick = *c;
	quick.no_wait = true;
	page.after = is_first ? "" : name;
	dir_init(&d);
	if (!dir_fetch(fs, &quick, &at, &page, &d))
		for (uint64_t i = 0; dir_get(&d, i, &e); i++)
			cache_entry(fs, dir, &e);
	dir_fini(&d);
}

void prefetch_lookup(struct fs *fs, const struct caller *c, struct inode *dir,
    const char *name, bool is_miss)
{
	prefetch(fs, c, dir, name, false, is_miss);
}

void prefetch_read(struct fs *fs, const struct caller *c, struct inode *n)
{
	struct tally_attr attr;
	struct shared_buf *cached;
	struct remote_at at;
	struct inode *dir;
	const char *slash;

	attr_cache_last(n, &attr);
	if (attr.size > VALUE_MAX ||
	    inode_address(fs->inodes, n, NULL, INODE_BY_LAST_NAME, &at))
		return;
	slash = strrchr(at.path, '/');
	cached = content_cache_get(fs->content, n);
	dir = inode_parent(fs->inodes, n);
	prefetch(fs, c, dir, slash ? slash + 1 : at.path, true, !cached);
	inode_put(fs->inodes, dir);
	shared_buf_unref(cached);
}
