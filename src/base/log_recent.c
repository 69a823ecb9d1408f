// SPDX-License-Identifier: Apache-2.0
/* Ring buffers of log lines. */
#include <config.h>

#include "base/log_recent.h"

#include <pthread.h>
#include <string.h>
#include <sys/param.h>

#include "base/clock.h"
#include "base/mem.h"

/* Powers of two. */
static const size_t sizes[TALLY_LOG_NAMES] = {
    [TALLY_LOG_SERVER] = 2 << 20,
    [TALLY_LOG_ACCESS] = 2 << 20,
    [TALLY_LOG_SLOW] = 512 << 10,
    [TALLY_LOG_SECURITY] = 1 << 20,
};

static struct ring {
	pthread_mutex_t lock; /* held only to copy memory */
	uint8_t *bytes;       /* NULL until log_recent_init */
	size_t size;
	uint64_t origin; /* position of the first byte that was ever added */
	uint64_t end;
} rings[TALLY_LOG_NAMES];

void log_recent_init(void)
{
	for (size_t i = 0; i < TALLY_LOG_NAMES; i++) {
		struct ring *r = &rings[i];

		(void)pthread_mutex_init(&r->lock, NULL);
		r->size = sizes[i];
		r->bytes = tally_alloc(r->size);
		r->origin = r->end = (uint64_t)tally_clock_real_ns();
	}
}

static size_t index_of(const struct ring *r, uint64_t position)
{
	return (size_t)(position & (r->size - 1));
}

static void add(
    struct ring *r, struct tally_bytes line, int (*lock)(pthread_mutex_t *))
{
	size_t at, first;

	if (!r->bytes || lock(&r->lock))
		return;
	at = index_of(r, r->end);
	first = MIN(line.len, r->size - at);
	memcpy(r->bytes + at, line.p, first);
	memcpy(r->bytes, line.p + first, line.len - first);
	r->end += line.len;
	(void)pthread_mutex_unlock(&r->lock);
}

void log_recent_add(enum tally_log_name log, struct tally_bytes line)
{
	add(&rings[log], line, pthread_mutex_lock);
}

void log_recent_try_add(enum tally_log_name log, struct tally_bytes line)
{
	add(&rings[log], line, pthread_mutex_trylock);
}

/* Return the position of the oldest line that is known to be complete. */
static uint64_t oldest_line(const struct ring *r)
{
	uint64_t position = r->end - r->size;

	if (r->end - r->origin <= r->size)
		return r->origin;
	while (r->bytes[index_of(r, position)] != '\n')
		position++;
	return position + 1;
}

struct log_range log_recent_read(enum tally_log_name log, uint64_t *position,
    size_t max, struct tally_buf *out)
{
	struct ring *r = &rings[log];
	struct log_range range = {0};
	size_t at, len, first;

	if (!r->bytes) {
		*position = 0;
		return range;
	}
	(void)tally_buf_reserve(out, MIN(max, r->size)); /* before locking */
	(void)pthread_mutex_lock(&r->lock);
	range = (struct log_range){oldest_line(r), r->end};
	*position = log_range_clamp(range, *position, max);
	at = index_of(r, *position);
	len = (size_t)MIN(max, range.end - *position);
	first = MIN(len, r->size - at);
	tally_buf_put(out, r->bytes + at, first);
	tally_buf_put(out, r->bytes, len - first);
	(void)pthread_mutex_unlock(&r->lock);
	return range;
}
