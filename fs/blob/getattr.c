// SPDX-License-Identifier: Apache-2.0
/* Reports the size and times of the content that a blob's reads return. */
#include <config.h>

#include "fs/blob/blob_priv.h"

#include <sys/param.h>

#include "fs/blob/chunk_list.h"
#include "fs/core/attr_cache.h"
#include "fs/core/overwrite.h"
#include "fs/kv/entry.h"
#include "fs/util/invalidation_map.h"

enum { ATTR_MS = 1000 }; /* how long the kernel caches attributes */

static int show_growth(struct caller *c, struct inode *n)
{
	const struct blob *b;
	int err = inode_begin_io_or(c, n, TALLY_EAGAIN);

	if (err)
		return err;
	b = blob_of(n);
	if (b->base)
		pages_grow(n, &blob_inode_of(n)->pages,
		    b->is_dirty ? b->size : chunk_list_of(b->base).size);
	inode_end_io(n);
	return 0;
}

/* Give attr the size and times of the content that reads return. The file lock
 * is held. */
static void describe_content(const struct inode *n, const struct blob *b,
    const struct pages *pages, struct tally_attr *attr)
{
	attr->size = b->is_dirty ? b->size : b->base->attr.size;
	if (pages)
		attr->size = pages_limit(pages, attr->size);
	/* A time that the user has set takes precedence. */
	if (!(n->file->batch.changes.set & REMOTE_SET_MTIME))
		attr->mtime_ns =
		    b->is_dirty ? b->mtime_ns : b->base->attr.mtime_ns;
	if (b->is_dirty)
		attr->ctime_ns = MAX(attr->ctime_ns, b->mtime_ns);
}

int blob_getattr(
    struct fs *fs, struct caller *c, struct inode *n, struct inode_stat *out)
{
	bool is_safe = true, may_cache;
	struct tally_attr attr;
	struct pages *pages = NULL;
	const struct blob *b;
	int err = entry_get_attr(fs, c, n, &attr);

	if (err)
		return err;
	err = blob_update(fs, c, n, true);
	if (!err && c->is_getattr && n->is_superseded) {
		overwrite_release_idle(fs, c, n);
		err = blob_update(fs, c, n, true);
	}
	if (err && err != TALLY_ESTALE)
		return err;
	if (entry_get_kept(c, n, &attr)) {
		entry_stat(fs, n, &attr, false, out);
		return 0;
	}
	inode_lock(n);
	b = n->file->data;
	if (n->data)
		pages = &((struct blob_inode *)n->data)->pages;
	if (b && (b->is_dirty || (n->opens && b->base))) {
		describe_content(n, b, pages, &attr);
		is_safe = !pages || pages_admit(n, pages, attr.size);
		/* A drop would cancel the reply,
		 * and can only raise the size. */
		is_safe |= attr.size <= n->kernel.size;
	}
	inode_unlock(n);
	if (!is_safe) {
		err = show_growth(c, n);
		if (err)
			return err;
	}
	if (pages)
		pages_wait(c, n, pages);
	may_cache = fs->cache[n->space] && !blob_count_writers(n) &&
		    !n->is_superseded && !n->rebinds;
	entry_stat(fs, n, &attr, may_cache, out);
	if (attr.size > FS_IO_BLOCK)
		out->st.st_blksize =
		    may_cache ? FS_READ_BLOCK : FS_DIRECT_BLOCK;
	/* Without a feed, each read from the page cache would cost
	 * a request. */
	if (may_cache &&
	    (out->attr_ms || !invalidation_map_is_on(fs->cache[n->space])))
		out->attr_ms = attr_lifetime_ms(&attr, ATTR_MS);
	return 0;
}
