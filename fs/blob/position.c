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

void position_open(struct handle *h, uint64_t size)
{
	struct inode *n = h->inode;
	const struct blob_inode *cached = blob_inode_of(n);

	inode_lock(n);
	if (n->attr.last.mode & (S_IXUSR | S_IXGRP | S_IXOTH))
		handle_set_mapped(h);
	if (h->keeps_pages && cached->has_program)
		handle_set_mapped(h);
	if (!size || (h->keeps_pages && size <= READAHEAD))
		handle_set_position(h, READ_EOF);
	else if (h->keeps_pages && !h->may_be_mapped)
		kernel_attr_drop_ends(n, size);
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

void position_begin_read(struct handle *h, uint64_t offset, size_t len)
{
	struct blob_file *f = h->data;

	inode_lock(h->inode);
	if (offset + len >= size_for(h)) {
		f->tail_offset = offset;
		/* Replaced content must outlast the pages that are ahead. */
		if (h->position < READ_ALL)
			handle_set_position(
			    h, h->snapshot ? READ_ALL : READ_EOF);
	} else if (h->position >= READ_ALL &&
		   offset + len + READAHEAD >= f->tail_offset) {
		/* tail(1) searches backwards for the start of a line. */
		f->tail_offset = MIN(f->tail_offset, offset);
	} else {
		handle_set_position(h, READ_MIDDLE);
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
