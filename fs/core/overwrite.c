// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/overwrite.h"

#include "fs/core/attr_cache.h"

enum claim { CLAIM_NONE, CLAIM_WAITS, CLAIM_USES };

static bool is_idle(const struct handle *h)
{
	return tally_clock_mono_ms() - h->position_ms >= OVERWRITE_IDLE_MS;
}

/* The kernel fetches a blob's pages ahead, so its reader is behind h->position
 * by an unknown distance. */
static bool reads_ahead(const struct handle *h)
{
	return h->inode->space == SPACE_BLOBS;
}

static enum claim claim_of(const struct handle *h)
{
	if (handle_is_writable(h) || h->is_outdated)
		return CLAIM_NONE;
	if (h->may_be_mapped)
		return CLAIM_USES;
	switch (h->position) {
	case READ_NOTHING:
		return CLAIM_WAITS;
	case READ_MIDDLE:
		return CLAIM_USES;
	case READ_ALL:
		return reads_ahead(h) ? CLAIM_USES : CLAIM_NONE;
	case READ_EOF:
	case READ_FOLLOWING:
		break;
	}
	return reads_ahead(h) && !is_idle(h) ? CLAIM_WAITS : CLAIM_NONE;
}

bool overwrite_supersedes(const struct inode *n)
{
	bool is_claimed = false;

	handle_each(h, n)
	{
		/* The readers must follow this writer's size, and with a second
		 * inode, tail -F would show the new content twice. */
		if (handle_is_writable(h) && h->truncation == TRUNC_NONE)
			return false;
		is_claimed |= claim_of(h) != CLAIM_NONE;
	}
	return is_claimed;
}

bool overwrite_is_lasting(const struct inode *n)
{
	handle_each(h, n)
	{
		if (claim_of(h) != CLAIM_USES)
			continue;
		if (h->may_be_mapped ||
		    (h->uses_pages && h->position == READ_MIDDLE))
			return true;
	}
	return false;
}

bool overwrite_awaits_barrier(const struct handle *h)
{
	if (handle_is_writable(h) || h->is_outdated)
		return false;
	return claim_of(h) != CLAIM_USES;
}

static bool has_replaced_content(const struct handle *h)
{
	if (!h->snapshot || h->is_outdated || handle_is_writable(h))
		return false;
	return attr_generation(&h->snapshot->attr) !=
	       attr_generation(&h->inode->attr.last);
}

/* Return true if h depends on the size or pages of its inode. */
static bool uses_inode(const struct handle *h)
{
	return claim_of(h) == CLAIM_USES && (h->may_be_mapped || h->uses_pages);
}

/* Return true if h keeps the other readers of its inode from moving on. */
static bool holds_inode(const struct handle *h, bool is_fstat)
{
	if (!has_replaced_content(h))
		return false;
	/* tail(1) polls in this way, and a slow copy does not. */
	if (is_fstat && h->position == READ_ALL && !h->may_be_mapped)
		return reads_ahead(h) && !is_idle(h);
	return uses_inode(h) || (claim_of(h) == CLAIM_WAITS && !is_idle(h));
}

void overwrite_update(struct inode *n, bool is_fstat)
{
	n->attr.is_held = false;
	handle_each(h, n)
	{
		n->attr.is_held |= holds_inode(h, is_fstat);
	}
}

/* A value's reader moves on by itself once it has begun to read. */
static bool needs_release(const struct handle *h)
{
	if (reads_ahead(h))
		return h->position != READ_MIDDLE;
	return h->position == READ_NOTHING;
}

static void advance(struct fs *fs, struct handle *h)
{
	h->inode->ops->advance(fs, h);
	h->inode->kernel.outdated_views = UINT64_MAX;
	if (reads_ahead(h) && h->position == READ_ALL)
		handle_set_position(h, READ_EOF);
}

/* Return true if h shows that the readers of its inode are waiting for a
 * change. polled is the handle that the request names. */
static bool follows_blob(struct handle *h, const struct handle *polled)
{
	if (!reads_ahead(h) || !has_replaced_content(h))
		return false;
	if (claim_of(h) == CLAIM_NONE)
		return true;
	/* The kernel requests no page for a read at the end. */
	return h == polled && h->position == READ_NOTHING && ++h->polls > 1;
}

void overwrite_release_idle(
    struct fs *fs, const struct caller *c, struct inode *n)
{
	const bool is_fstat = c->is_getattr && !c->handle;
	bool is_wanted = is_fstat;

	if (!n->is_superseded)
		return;
	inode_lock(n);
	overwrite_update(n, is_fstat);
	handle_each(h, n)
	{
		is_wanted |= follows_blob(h, c->handle);
	}
	handle_each(h, n)
	{
		if (is_wanted && !n->attr.is_held && has_replaced_content(h) &&
		    needs_release(h))
			advance(fs, h);
	}
	inode_unlock(n);
}

void overwrite_rewind(struct fs *fs, struct handle *h)
{
	struct inode *n = h->inode;

	inode_lock(n);
	if (has_replaced_content(h) && h->position != READ_NOTHING &&
	    !h->may_be_mapped && !n->attr.is_held)
		advance(fs, h);
	inode_unlock(n);
}

void overwrite_release(
    struct fs *fs, struct inode *n, uint32_t uid, bool is_current)
{
	bool is_used = false;

	inode_lock(n);
	handle_each(h, n)
	{
		if (!is_current || has_replaced_content(h))
			is_used |= uses_inode(h);
	}
	handle_each(h, n)
	{
		if (h->uid != uid && h->uid != 0)
			continue;
		if (!overwrite_awaits_barrier(h))
			continue;
		if (!reads_ahead(h) && h->position == READ_EOF)
			handle_set_position(h, READ_FOLLOWING);
		if (is_used || !needs_release(h))
			continue;
		if (!is_current || has_replaced_content(h))
			advance(fs, h);
	}
	inode_unlock(n);
	overwrite_release_idle(fs, &(struct caller){}, n);
}
