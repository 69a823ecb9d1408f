// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/kernel_attr.h"

#include <sys/param.h>

#include "fs/core/attr_cache.h"
#include "fs/core/kernel_name.h"
#include "fs/supervisor/channel.h"
#include "fs/supervisor/dropper.h"
#include "fs/util/invalidation_map.h"

/* Nothing reports when the kernel has applied a reply. */
enum { SETTLE_MS = 1000 };
enum { REFRESH_ATTEMPTS = 3 /* while the file keeps changing */ };

static bool is_shown(const struct inode_kernel *k, const struct stat *st)
{
	return k->size == (uint64_t)st->st_size &&
	       k->mtime.tv_sec == st->st_mtim.tv_sec &&
	       k->mtime.tv_nsec == st->st_mtim.tv_nsec;
}

int kernel_attr_get(
    struct fs *fs, struct caller *c, struct inode *n, struct inode_stat *out)
{
	struct inode_kernel *k = &n->kernel;
	const unsigned recalls = k->recalls;
	int err;

	/* A seek or a read depends on this reply. Taking back an earlier one
	 * now would cancel it too. */
	if (c->handle)
		k->revision = 0;
	err = n->ops->getattr(fs, c, n, out);
	if (err)
		return err;
	if (n->kind == TALLY_KIND_DIR && kernel_name_is_gated(fs->names, n))
		out->attr_ms = 0;
	inode_lock(n);
	if (n->kind != TALLY_KIND_FILE || !n->opens)
		k->settled_ms = 0;
	else if (!is_shown(k, &out->st))
		k->settled_ms = tally_clock_mono_ms() + SETTLE_MS;
	if (k->settled_ms && tally_clock_mono_ms() < k->settled_ms)
		out->attr_ms = 0;
	/* A recall during the call may have been meant for this loan. */
	if (k->recalls != recalls)
		out->attr_ms = 0;
	k->is_lent |= out->attr_ms != 0;
	k->size = (uint64_t)out->st.st_size;
	k->mtime = out->st.st_mtim;
	k->view = c->view;
	k->revision = n->attr.seen.revision;
	inode_unlock(n);
	return 0;
}

void kernel_attr_set_lent(struct inode *n)
{
	inode_lock(n);
	n->kernel.is_lent = true;
	inode_unlock(n);
}

void kernel_attr_set_paged(const struct handle *h)
{
	struct inode *n = h->inode;

	inode_lock(n);
	n->kernel.paged_views |= inode_view_bit(h->view);
	if (handle_reads_old_generation(h))
		n->kernel.stale_views |= inode_view_bit(h->view);
	inode_unlock(n);
}

void kernel_attr_set_stale(struct inode *n)
{
	inode_lock(n);
	n->kernel.paged_views = n->kernel.stale_views = UINT64_MAX;
	inode_unlock(n);
}

/* Also take back a reply that predates the revision changed_at. */
static int recall(struct fs *fs, struct inode *n, uint64_t changed_at)
{
	struct inode_kernel *k = &n->kernel;
	int rc = 0;

	/* With the lock held, a caller that finds no loan knows that the kernel
	 * has none, and that no invalidation is still to come. */
	inode_lock(n);
	k->recalls++;
	if (k->is_lent || (k->revision && k->revision < changed_at)) {
		rc = fs->invalidate(n->id);
		k->is_lent &= rc != 0;
		k->revision = 0;
	}
	inode_unlock(n);
	return rc;
}

int kernel_attr_recall(struct fs *fs, struct inode *n)
{
	return recall(fs, n, 0);
}

static void recall_sibling(struct inode *n, void *fs)
{
	inode_lock(n);
	n->kernel.outdated_views = UINT64_MAX;
	n->kernel.sibling_writes++;
	inode_unlock(n);
	(void)recall(fs, n, UINT64_MAX);
}

void kernel_attr_after_write(struct fs *fs, struct inode *n)
{
	inode_lock(n);
	n->kernel.stale_views |= n->kernel.paged_views;
	inode_unlock(n);
	inode_each_other(fs->inodes, n, recall_sibling, fs);
}

void kernel_attr_expire(struct fs *fs, struct inode *n)
{
	struct invalidation_map *map = fs->cache[n->space];
	uint64_t changed_at = 0;
	struct remote_at at;

	/* The process that receives a reply applies it, whenever it runs next.
	 * An old reply would then displace one that the holder is awaiting. */
	if (n->kernel.revision && invalidation_map_is_on(map) &&
	    !inode_address(fs->inodes, n, NULL, INODE_BY_PATH, &at))
		changed_at =
		    invalidation_map_last(map, tally_bytes_str(at.path));
	(void)recall(fs, n, changed_at);
}

static bool is_outdated(const struct inode *n, unsigned view)
{
	return n->kernel.outdated_views >> view & 1;
}

static bool has_pages(const struct inode *n, unsigned view)
{
	return n->kernel.paged_views & inode_view_bit(view);
}

/* Drop a view's pages, and raise its size unless s is NULL. The file lock is
 * held. */
static void send_drop(struct inode *n, unsigned view, const struct stat *s)
{
	struct inode_kernel *k = &n->kernel;
	const uint64_t size = s ? (uint64_t)s->st_size : 0;

	if (is_outdated(n, view)) /* the next reply carries a change */
		k->mtime = (struct timespec){0};
	/* Otherwise it could only cancel a reply that lowers the size. */
	if (size || has_pages(n, view))
		k->ticket = dropper_send(inode_node_id(n, view), size);
	k->paged_views &= ~inode_view_bit(view);
	k->stale_views &= ~inode_view_bit(view);
	k->size = MAX(k->size, size);
	k->drops++;
	if (s)
		k->outdated_views &= ~(UINT64_C(1) << view);
}

void kernel_attr_refresh(struct fs *fs, struct caller *c, struct inode *n)
{
	struct inode_stat s = {0};
	const bool has_size =
	    is_outdated(n, c->view) && !n->ops->getattr(fs, c, n, &s);

	/* Of several holders, only the first invalidates, and all wait. */
	inode_lock(n);
	if (is_outdated(n, c->view) ||
	    (n->kernel.stale_views & inode_view_bit(c->view)))
		send_drop(n, c->view, has_size ? &s.st : NULL);
	inode_unlock(n);
	kernel_attr_wait(c, n);
}

void kernel_attr_refresh_other(struct fs *fs, struct caller *c, struct inode *n)
{
	for (int i = 0; i < REFRESH_ATTEMPTS && is_outdated(n, c->view); i++) {
		const unsigned writes = n->kernel.sibling_writes;
		struct inode_stat s = {0};
		struct tally_attr attr;

		attr_cache_last(n, &attr);
		if (n->ops->getattr(fs, c, n, &s))
			break;
		inode_lock(n);
		if (n->attr.last.revision == attr.revision &&
		    n->kernel.sibling_writes == writes &&
		    is_outdated(n, c->view) &&
		    (handle_present_views(n) >> c->view & 1))
			send_drop(n, c->view, &s.st);
		inode_unlock(n);
	}
	kernel_attr_wait(c, n);
}

void kernel_attr_wait(const struct caller *c, struct inode *n)
{
	const uint64_t ticket = n->kernel.ticket;

	if (!ticket)
		return;
	channel_pass_turn();
	dropper_wait(c, ticket);
}

void kernel_attr_cover(struct handle *h, uint64_t size)
{
	struct inode *n = h->inode;
	bool is_covered;

	inode_lock(n);
	is_covered = n->kernel.view == h->view && n->kernel.size >= size;
	inode_unlock(n);
	if (size && !is_covered)
		dropper_wait(
		    NULL, dropper_send(inode_node_id(n, h->view), size));
}

void kernel_attr_cover_overwrite(struct handle *h, uint64_t size)
{
	struct inode *n = h->inode;
	struct inode_kernel *k = &n->kernel;
	const uint64_t view = inode_view_bit(h->view);

	/* Replies overtake each other, so the last one proves nothing. */
	inode_lock(n);
	if (size && k->short_views & view && !(handle_writer_views(n) & view)) {
		k->ticket = dropper_send(inode_node_id(n, h->view), size);
		k->short_views &= ~view;
	}
	inode_unlock(n);
}

void kernel_attr_drop_page(struct inode *n, uint64_t offset)
{
	/* It could cancel a reply that the writer is awaiting. */
	if (!handle_find_writer(n))
		n->kernel.ticket = dropper_send_page(n->id, offset);
}
