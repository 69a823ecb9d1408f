/* SPDX-License-Identifier: Apache-2.0
 *
 * The most recent lines of each log, as JSON in a ring buffer. Any thread.
 *
 * A position is a byte offset in everything that was added to a log. It starts
 * at the Unix time in nanoseconds, so that a position from an earlier run or
 * from another node is recognized as out of range.
 */
#ifndef TALLY_BASE_LOG_RECENT_H
#define TALLY_BASE_LOG_RECENT_H

#include "base/buf.h"
#include "base/log.h"

/* The positions of the first retained line and of the end of the last. */
struct log_range {
	uint64_t begin, end;
};

/* In place of a position: the last bytes of the log. */
#define LOG_TAIL UINT64_MAX

/* Return the position in range at which a read of max bytes starts. One outside
 * of the range moves to its beginning. */
static inline uint64_t log_range_clamp(
    struct log_range range, uint64_t position, size_t max)
{
	if (position == LOG_TAIL && range.end - range.begin > max)
		return range.end - max;
	return position < range.begin || position > range.end ? range.begin
							      : position;
}

/* Begin to retain lines. Call once, before other threads start. */
void log_recent_init(void);
/* Append a line, including its newline, and evict the oldest as necessary. */
void log_recent_add(enum tally_log_name log, struct tally_bytes line);
/* Likewise, but omit the line if the log is locked. For signal handlers. */
void log_recent_try_add(enum tally_log_name log, struct tally_bytes line);
/* Append up to max bytes at *position to out, and return the retained range.
 * *position is first adjusted with log_range_clamp. */
struct log_range log_recent_read(enum tally_log_name log, uint64_t *position,
    size_t max, struct tally_buf *out);

#endif
