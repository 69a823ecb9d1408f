// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/util/write_buffer.h"

#include <stdatomic.h>
#include <string.h>

static _Atomic size_t stage_total;

void write_buffer_init(struct write_buffer *s)
{
	*s = (struct write_buffer){.state = WRITE_BUFFER_NONE};
	tally_buf_init(&s->content, SIZE_MAX);
}

/* Bring the total up to date with what this stage holds. */
static void stage_count(struct write_buffer *s)
{
	atomic_fetch_add(&stage_total, s->content.cap);
	atomic_fetch_sub(&stage_total, s->counted);
	s->counted = s->content.cap;
}

void write_buffer_fini(struct write_buffer *s)
{
	tally_buf_fini(&s->content);
	stage_count(s);
}

void write_buffer_drop(struct write_buffer *s)
{
	write_buffer_fini(s);
	write_buffer_init(s);
}

/* Make the content size bytes long; new ones are zero. */
static int stage_size(struct write_buffer *s, size_t size)
{
	size_t old = s->content.len;

	if (size > old) {
		size_t more = size - old;

		if (size > s->content.cap &&
		    atomic_load(&stage_total) + more > WRITE_BUFFER_TOTAL_MAX)
			return TALLY_ENOMEM;
		if (!tally_buf_room(&s->content, more)) {
			s->content.err = 0;
			return TALLY_ENOMEM;
		}
		memset(s->content.p + old, 0, more);
	}
	s->content.len = size;
	stage_count(s);
	return 0;
}

int write_buffer_load(struct write_buffer *s, enum write_buffer_state state,
    struct tally_bytes value)
{
	int err;

	s->content.len = 0;
	err = stage_size(s, value.len);
	if (err) {
		write_buffer_drop(s);
		return err;
	}
	if (value.len)
		memcpy(s->content.p, value.p, value.len);
	s->state = state;
	return 0;
}

enum write_buffer_plan write_buffer_plan(
    const struct write_buffer *s, bool first, uint64_t offset, size_t len)
{
	bool now = first && len <= WRITE_BUFFER_SMALL_MAX &&
		   len % WRITE_BUFFER_BLOCK != 0;
	bool whole = offset == 0 && s->content.len == 0;

	switch (s->state) {
	case WRITE_BUFFER_NONE:
		return now ? WRITE_BUFFER_SEND_AT : WRITE_BUFFER_FETCH;
	case WRITE_BUFFER_EMPTY:
		return now && whole ? WRITE_BUFFER_SEND_WHOLE
				    : WRITE_BUFFER_KEEP;
	case WRITE_BUFFER_CLEAN:
		if (now)
			return whole ? WRITE_BUFFER_SEND_WHOLE
				     : WRITE_BUFFER_SEND_AT;
		return WRITE_BUFFER_KEEP;
	case WRITE_BUFFER_DIRTY:
	case WRITE_BUFFER_ORPHAN:
		return WRITE_BUFFER_KEEP;
	}
	return WRITE_BUFFER_KEEP;
}

static void stage_soil(struct write_buffer *s)
{
	if (s->state != WRITE_BUFFER_ORPHAN)
		s->state = WRITE_BUFFER_DIRTY;
}

int write_buffer_write(struct write_buffer *s, uint64_t offset,
    struct tally_bytes bytes, size_t max_bytes)
{
	int err = 0;

	if (offset > max_bytes || bytes.len > max_bytes - offset)
		return TALLY_ETOOBIG;
	if (offset + bytes.len > s->content.len)
		err = stage_size(s, (size_t)offset + bytes.len);
	if (err)
		return err;
	if (bytes.len)
		memcpy(s->content.p + offset, bytes.p, bytes.len);
	stage_soil(s);
	return 0;
}

int write_buffer_resize(struct write_buffer *s, uint64_t size, size_t max_bytes)
{
	int err;

	if (size > max_bytes)
		return TALLY_ETOOBIG;
	err = stage_size(s, (size_t)size);
	if (!err)
		stage_soil(s);
	return err;
}

bool write_buffer_waits(const struct write_buffer *s)
{
	return s->state == WRITE_BUFFER_EMPTY || s->state == WRITE_BUFFER_DIRTY;
}
