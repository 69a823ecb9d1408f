// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/util/write_buffer.h"

#include <stdatomic.h>
#include <string.h>

static _Atomic size_t stage_total;

void stage_init(struct stage *s)
{
	*s = (struct stage){.state = STAGE_NONE};
	tally_buf_init(&s->content, SIZE_MAX);
}

/* Bring the total up to date with what this stage holds. */
static void stage_count(struct stage *s)
{
	atomic_fetch_add(&stage_total, s->content.cap);
	atomic_fetch_sub(&stage_total, s->counted);
	s->counted = s->content.cap;
}

void stage_fini(struct stage *s)
{
	tally_buf_fini(&s->content);
	stage_count(s);
}

void stage_drop(struct stage *s)
{
	stage_fini(s);
	stage_init(s);
}

/* Make the content size bytes long; new ones are zero. */
static int stage_size(struct stage *s, size_t size)
{
	size_t old = s->content.len;

	if (size > old) {
		size_t more = size - old;

		if (size > s->content.cap &&
		    atomic_load(&stage_total) + more > STAGE_TOTAL_MAX)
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

int stage_load(
    struct stage *s, enum stage_state state, struct tally_bytes value)
{
	int err;

	s->content.len = 0;
	err = stage_size(s, value.len);
	if (err) {
		stage_drop(s);
		return err;
	}
	if (value.len)
		memcpy(s->content.p, value.p, value.len);
	s->state = state;
	return 0;
}

enum stage_plan stage_plan(
    const struct stage *s, bool first, uint64_t offset, size_t len)
{
	bool now = first && len <= STAGE_SMALL_MAX && len % STAGE_BLOCK != 0;
	bool whole = offset == 0 && s->content.len == 0;

	switch (s->state) {
	case STAGE_NONE:
		return now ? STAGE_SEND_AT : STAGE_FETCH;
	case STAGE_EMPTY:
		return now && whole ? STAGE_SEND_WHOLE : STAGE_KEEP;
	case STAGE_CLEAN:
		if (now)
			return whole ? STAGE_SEND_WHOLE : STAGE_SEND_AT;
		return STAGE_KEEP;
	case STAGE_DIRTY:
	case STAGE_ORPHAN:
		return STAGE_KEEP;
	}
	return STAGE_KEEP;
}

static void stage_soil(struct stage *s)
{
	if (s->state != STAGE_ORPHAN)
		s->state = STAGE_DIRTY;
}

int stage_write(struct stage *s, uint64_t offset, struct tally_bytes bytes,
    size_t max_bytes)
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

int stage_resize(struct stage *s, uint64_t size, size_t max_bytes)
{
	int err;

	if (size > max_bytes)
		return TALLY_ETOOBIG;
	err = stage_size(s, (size_t)size);
	if (!err)
		stage_soil(s);
	return err;
}

bool stage_waits(const struct stage *s)
{
	return s->state == STAGE_EMPTY || s->state == STAGE_DIRTY;
}
