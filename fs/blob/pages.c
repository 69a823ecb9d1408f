// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/pages.h"

#include <sys/param.h>

#include "fs/core/handle.h"
#include "fs/supervisor/dropper.h"

/* Nothing reports when the kernel has applied a truncation. */
enum { PREVIOUS_MS = 1000 };

/* Return true if n's pages show the present content to a reader. The file lock
 * is held. */
static bool has_reader(struct inode *n)
{
	handle_each(h, n)
	{
		if (h->uses_pages && !h->snapshot)
			return true;
	}
	return false;
}

bool pages_admit(struct inode *n, struct pages *p, uint64_t size)
{
	/* A later reader drops outdated pages when it opens the file. */
	if (size > p->safe_size && p->were_read && has_reader(n))
		return false;
	p->safe_size = size;
	return true;
}

void pages_shrink(
    struct inode *n, struct pages *p, struct pending *old, uint64_t size)
{
	struct pending *unused = p->previous;
	bool is_needed;

	inode_lock(n);
	is_needed = old && has_reader(n);
	p->safe_size = MIN(p->safe_size, size);
	p->drops = n->kernel.drops;
	p->previous = is_needed ? old : NULL;
	p->previous_ms = is_needed ? tally_clock_mono_ms() + PREVIOUS_MS : 0;
	inode_unlock(n);
	pending_free(unused);
	if (!is_needed)
		pending_free(old);
}

void pages_limit_safe_size(struct inode *n, struct pages *p, uint64_t size)
{
	inode_lock(n);
	p->safe_size = MIN(p->safe_size, size);
	p->previous_ms = MIN(p->previous_ms, tally_clock_mono_ms());
	inode_unlock(n);
}

void pages_drop(struct inode *n, struct pages *p)
{
	inode_lock(n);
	if (p->were_read && has_reader(n)) {
		p->ticket = dropper_send(n->id, 0);
		p->were_read = false;
	}
	inode_unlock(n);
}

void pages_wait(const struct caller *c, struct inode *n, const struct pages *p)
{
	uint64_t ticket;

	inode_lock(n);
	ticket = p->ticket;
	inode_unlock(n);
	dropper_wait(c, ticket);
}

void pages_begin_write(struct inode *n, struct pages *p, uint64_t size)
{
	pages_shrink(n, p, NULL, size);
	inode_lock(n);
	p->is_growing = true;
	p->grows_from = size;
	inode_unlock(n);
}

void pages_end_write(struct inode *n, struct pages *p, uint64_t size)
{
	inode_lock(n);
	if (!pages_admit(n, p, size)) {
		p->ticket = dropper_send(n->id, 0);
		p->were_read = false;
		p->safe_size = size;
	}
	inode_unlock(n);
	pages_wait(NULL, n, p);
	inode_lock(n);
	p->is_growing = false;
	inode_unlock(n);
}

uint64_t pages_limit(const struct pages *p, uint64_t size)
{
	return p->is_growing ? MIN(size, p->grows_from) : size;
}

void pages_grow(struct inode *n, struct pages *p, uint64_t size)
{
	inode_lock(n);
	if (!p->is_growing && !pages_admit(n, p, size)) {
		p->ticket = dropper_send(n->id, size);
		p->safe_size = size;
	}
	inode_unlock(n);
}

void pages_begin_read(struct inode *n, struct pages *p)
{
	inode_lock(n);
	p->were_read = true;
	/* After a lock, sendfile(2) relies on a short READ to find the end. */
	if (p->drops != n->kernel.drops)
		p->previous_ms = MIN(p->previous_ms, tally_clock_mono_ms());
	inode_unlock(n);
}

void pages_end_read(struct caller *c, struct inode *n, struct pages *p,
    uint64_t offset, size_t len, struct file_data *data)
{
	const struct tally_bytes now =
	    data->shared ? data->bytes
			 : tally_bytes(data->buf.p, data->buf.len);
	struct tally_buf old;

	if (now.len == len || tally_clock_mono_ms() >= p->previous_ms ||
	    inode_begin_io(c, n))
		return;
	tally_buf_init(&old, len);
	/* Unless the content was only cut off, the two must not be joined. */
	if (p->previous && !pending_read(p->previous, c, offset, len, &old) &&
	    old.len > now.len &&
	    tally_bytes_eq(now, tally_bytes(old.p, now.len))) {
		shared_buf_unref(data->shared);
		tally_buf_fini(&data->buf);
		*data = (struct file_data){.buf = old};
	} else {
		tally_buf_fini(&old);
	}
	inode_end_io(n);
}
