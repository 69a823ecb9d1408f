/* SPDX-License-Identifier: Apache-2.0
 *
 * Is the disk full? Room is taken and given back all the time without anybody
 * writing or deleting, so free bytes alone would say yes and no by turns.
 *
 * - The log makes segments before it needs them, and removes many at once: what
 *   counts is what is free when it has all that it wants.
 * - The store's file never shrinks: room that deletes have made is inside it,
 *   and counts. But that is in pieces, and what does not fit into one makes the
 *   file grow: so when little is left outside, no more is taken in than is
 *   deleted from then on; and again when there is a good deal less.
 */
#ifndef TALLY_DAEMON_UTIL_DISK_SPACE_H
#define TALLY_DAEMON_UTIL_DISK_SPACE_H

#include <stdbool.h>
#include <stdint.h>

enum {
	/* Of a log that is cut as soon as it can be: one segment in use, two
	 * made before, and what followers may still need. */
	DISK_SPACE_LOG_BYTES = 4 * 8 << 20,
};

/* All in bytes. */
struct disk_space_now {
	uint64_t free;     /* on the disk */
	uint64_t log;      /* what the log's files take */
	uint64_t live;     /* of the store's file, in use */
	uint64_t reusable; /* the rest of it */
};

/* All 0 at first. */
struct disk_space {
	uint64_t max_live; /* 0: not low */
	uint64_t low_room; /* what was left outside when that was noted */
	bool is_full;
};

/* Sets s->is_full. need: what is to be left free; the last quarter of it is for
 * the log and for what is under way. */
void disk_space_update(
    struct disk_space *s, uint64_t need, const struct disk_space_now *now);

/* What the files in dir take on the disk; 0 if it cannot be read. */
uint64_t disk_space_of_files(const char *dir);

#endif
