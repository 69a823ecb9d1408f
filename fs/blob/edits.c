// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/edits.h"

#include <sys/param.h>

void edits_reset(struct edits *e)
{
	ranges_reset(&e->written);
	*e = (struct edits){0};
}

void edits_truncate(struct edits *e, uint64_t size)
{
	edits_reset(e);
	e->truncates = true;
	e->truncated_size = size;
}

void edits_write(struct edits *e, uint64_t offset, size_t len, bool is_append)
{
	uint64_t end = offset + len;

	if (is_append && !e->appends) {
		e->appends = true;
		e->append_offset = offset;
	}
	if (e->appends)
		end = MIN(end, e->append_offset);
	if (offset < end)
		ranges_add(&e->written, (struct range){offset, end});
	if (!len)
		e->min_size = MAX(e->min_size, end);
}

static int copy_range(struct caller *c, struct pending *from, struct range r,
    struct pending *to, uint64_t offset)
{
	struct tally_buf part = tally_buf(BLOB_CHUNK);
	size_t done = 0;
	int err = 0;

	for (; !err && r.start < r.end; r.start += done, offset += done) {
		tally_buf_reset(&part);
		err = pending_read(from, c, r.start,
		    MIN(r.end - r.start, (uint64_t)BLOB_CHUNK), &part);
		tally_assert(err || part.len);
		if (!err)
			err = pending_write(
			    to, c, offset, tally_buf_bytes(&part), &done);
	}
	tally_buf_fini(&part);
	return err;
}

uint64_t edits_span(const struct edits *e, uint64_t size)
{
	const struct ranges *w = &e->written;
	const uint64_t appended = e->appends ? size - e->append_offset : 0;

	if (!w->count)
		return appended;
	return appended + w->items[w->count - 1].end - w->items[0].start;
}

int edits_rebase(
    struct edits *e, struct caller *c, struct pending *from, struct pending *to)
{
	int err = e->truncates ? pending_resize(to, c, e->truncated_size) : 0;
	uint64_t end;

	for (size_t i = 0; !err && i < e->written.count; i++)
		err = copy_range(c, from, e->written.items[i], to,
		    e->written.items[i].start);
	if (!err && pending_size(to) < e->min_size)
		err = pending_resize(to, c, e->min_size);
	end = pending_size(to);
	if (!err && e->appends)
		err = copy_range(c, from,
		    (struct range){e->append_offset, pending_size(from)}, to,
		    end);
	if (!err)
		e->append_offset = end;
	return err;
}
