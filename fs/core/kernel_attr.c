// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/kernel_attr.h"

#include <sys/param.h>

#include "fs/supervisor/channel.h"
#include "fs/supervisor/dropper.h"
#include "fs/util/invalidation_map.h"

/* Nothing reports when the kernel has applied a reply. */
enum { SETTLE_MS = 1000 };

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

void kernel_attr_set_paged(struct inode *n)
{
	inode_lock(n);
	n->kernel.has_pages = true;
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
		rc = fs->invalidate(n->id, false);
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

void kernel_attr_after_write(struct fs *fs, const struct inode *n)
{
	struct inode *current =
	    n->is_superseded ? inode_by_ino(fs->inodes, n->ino) : NULL;

	if (current)
		(void)recall(fs, current, UINT64_MAX);
	inode_put(fs->inodes, current);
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

/* Raising the size stores a last byte in the kernel's pages for a moment. */
struct file_end {
	uint64_t size;
	uint8_t byte;
	bool has_byte;
};

static int read_end(
    struct fs *fs, struct caller *c, struct handle *h, struct file_end *out)
{
	struct file_data last = {.buf = tally_buf(REMOTE_ANSWER_MAX)};
	struct inode_stat s = {0};
	int err = h->inode->ops->getattr(fs, c, h->inode, &s);

	out->size = (uint64_t)s.st.st_size;
	/* Do not fetch a whole value for a program that only appends to it. */
	if (err || !out->size || !handle_has_reader(h->inode))
		return err;
	err = h->ops->read(fs, c, h, out->size - 1, 1, &last);
	if (!last.shared)
		last.bytes = tally_buf_bytes(&last.buf);
	out->has_byte = !err && last.bytes.len;
	if (out->has_byte)
		out->byte = last.bytes.p[0];
	shared_buf_unref(last.shared);
	tally_buf_fini(&last.buf);
	return err;
}

/* Return true if no reader of n can see a wrong byte. n->lock is held. */
static bool may_store(struct inode *n, const struct file_end *end)
{
	handle_each(h, n)
	{
		if ((h->flags & O_ACCMODE) == O_WRONLY)
			continue;
		if (!end->has_byte)
			return false;
		/* It may have mapped the pages of that generation. */
		if (n->is_superseded && handle_reads_old_generation(h) &&
		    h->snapshot->attr.size >= end->size)
			return false;
	}
	return true;
}

void kernel_attr_refresh(struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	struct inode_kernel *k = &n->kernel;
	struct file_end end = {0};
	int err = 0;

	if (atomic_exchange(&k->locked_view, h->view) != h->view)
		k->is_outdated = true;
	if (k->is_outdated)
		err = read_end(fs, c, h, &end);
	/* Of several holders, only the first invalidates, and all wait. */
	inode_lock(n);
	if (err || !may_store(n, &end))
		end.size = 0;
	if (k->is_outdated) /* the next reply carries a change */
		k->mtime = (struct timespec){0};
	if (k->is_outdated || k->has_pages) {
		k->ticket =
		    dropper_send(inode_node_id(n, h->view), end.size, end.byte);
		k->size = MAX(k->size, end.size);
		k->is_outdated = err != 0;
		k->has_pages = false;
	}
	inode_unlock(n);
	kernel_attr_wait(n);
}

void kernel_attr_wait(struct inode *n)
{
	const uint64_t ticket = n->kernel.ticket;

	if (!ticket)
		return;
	channel_pass_turn();
	dropper_wait(ticket);
}

void kernel_attr_cover(struct handle *h, struct tally_bytes content)
{
	struct inode *n = h->inode;
	bool is_covered;

	inode_lock(n);
	is_covered = n->kernel.view == h->view && n->kernel.size >= content.len;
	inode_unlock(n);
	if (content.len && !is_covered)
		dropper_wait(dropper_send(inode_node_id(n, h->view),
		    content.len, content.p[content.len - 1]));
}
