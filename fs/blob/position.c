// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/position.h"

#include <string.h>
#include <sys/param.h>

#include "fs/blob/blob_priv.h"
#include "fs/core/kernel_attr.h"
#include "fs/core/overwrite.h"

/* The kernel's default, which one read(2) at the start can make it fetch. */
constexpr uint64_t READAHEAD = 128 << 10;

/* The file lock is held. */
static void reach_end(struct handle *h)
{
	const bool is_executable =
	    h->inode->attr.last.mode & (S_IXUSR | S_IXGRP | S_IXOTH);

	/* Replaced content must outlast the pages that were fetched ahead. */
	if (h->position < READ_ALL)
		handle_set_position(
		    h, h->snapshot || is_executable ? READ_ALL : READ_EOF);
}

void position_open(struct handle *h, uint64_t size)
{
	struct inode *n = h->inode;
	const struct blob_inode *cached = blob_inode_of(n);

	inode_lock(n);
	if (h->keeps_pages && cached->has_program)
		handle_set_mapped(h);
	if (!size || (h->keeps_pages && size <= READAHEAD)) {
		reach_end(h);
	} else if (h->keeps_pages && !h->may_be_mapped) {
		kernel_attr_drop_page(n, 0);
		kernel_attr_drop_page(n, size - 1);
	}
	inode_unlock(n);
}

/* Readers that start together are served by each other's requests. The file
 * lock is held. */
static void start_others(const struct handle *h)
{
	handle_each(other, h->inode)
	{
		if (!other->uses_pages || other->position != READ_NOTHING)
			continue;
		if (tally_clock_mono_ms() - other->position_ms <
		    OVERWRITE_IDLE_MS)
			handle_set_position(other, h->position);
	}
}

/* The file lock is held. */
static uint64_t size_for(const struct handle *h)
{
	const struct blob *b = h->inode->file->data;

	if (h->snapshot)
		return h->snapshot->attr.size;
	return b->is_dirty ? b->size : b->base->attr.size;
}

void position_begin_read(
    const struct caller *c, struct handle *h, uint64_t offset, size_t len)
{
	struct blob_file *f = h->data;
	uint64_t size;

	inode_lock(h->inode);
	size = size_for(h);
	if (c->fills_pages && !h->uses_pages)
		handle_set_mapped(h);
	/* Requests overtake each other, so the last may not reach the end. */
	f->fetched = offset ? f->fetched + len : len;
	if (offset + len >= size ||
	    f->fetched == roundup(size, (uint64_t)FS_BLOCK)) {
		f->tail_offset = offset;
		reach_end(h);
	} else if (h->position < READ_ALL) {
		handle_set_position(h, READ_MIDDLE);
	} else if (offset + len + READAHEAD >= f->tail_offset) {
		/* tail(1) searches backwards for the start of a line. */
		f->tail_offset = MIN(f->tail_offset, offset);
	} else {
		handle_set_position(h, READ_MIDDLE);
		if (h->uses_pages) /* or it could finish again unnoticed */
			kernel_attr_drop_page(h->inode, size - 1);
	}
	if (h->uses_pages && offset == 0)
		start_others(h);
	inode_unlock(h->inode);
}

static bool starts_with(struct tally_bytes head, const char *magic)
{
	return head.len >= strlen(magic) &&
	       memcmp(head.p, magic, strlen(magic)) == 0;
}

void position_see_head(struct handle *h, struct tally_bytes head)
{
	/* Libraries, and scripts that are given to a shell, need no mode. */
	const bool is_program =
	    starts_with(head, "\177ELF") || starts_with(head, "#!");
	struct blob_inode *cached = blob_inode_of(h->inode);

	inode_lock(h->inode);
	cached->has_program = is_program;
	handle_each(other, h->inode)
	{
		if (is_program && !handle_is_writable(other))
			handle_set_mapped(other);
	}
	inode_unlock(h->inode);
}
