/* SPDX-License-Identifier: Apache-2.0
 *
 * Decides whether the disk is full. A plain free-space threshold would flap,
 * for two reasons.
 *
 * The Raft log preallocates segments and deletes them in batches, so it is
 * charged a fixed size.
 *
 * The free pages in the store file count as available, but they are
 * fragmented and a large value may still grow the file. When space runs low,
 * live data is therefore capped at its current size; the cap is reset after
 * each further substantial drop.
 */
#ifndef TALLY_DAEMON_UTIL_DISK_SPACE_H
#define TALLY_DAEMON_UTIL_DISK_SPACE_H

#include <stdint.h>

enum {
	DISK_SPACE_SEGMENT_BYTES = 8 << 20, /* of the Raft log */
	/* Size of a promptly compacted log: one active segment, two
	 * preallocated, and one retained for followers. */
	DISK_SPACE_LOG_BYTES = 4 * DISK_SPACE_SEGMENT_BYTES,
};

/* A measurement, in bytes. */
struct disk_space_now {
	uint64_t free;     /* free in the file system */
	uint64_t log;      /* used by the Raft log */
	uint64_t copy;     /* used by a compaction, which will return it */
	uint64_t live;     /* used pages in the store file */
	uint64_t reusable; /* free pages in the store file */
	uint64_t map_free; /* by which live may grow within the store's map */
};

/* Initialize to zero. */
struct disk_space {
	uint64_t max_live;  /* cap on live bytes; 0 = none */
	uint64_t low_avail; /* available bytes when the cap was set */
	uint64_t allowance; /* bytes that writes may use; 0 if is_full */
	/* If free pages in the store cannot help, the bytes (whole MiB) to free
	 * in the file system so that it is no longer full; otherwise 0. */
	uint64_t missing;
	bool is_full;
};

/* Update *s. min_free is the number of bytes to leave
 * free, and is raised to one segment; its last quarter is reserved for the log
 * and in-flight writes. */
void disk_space_update(
    struct disk_space *s, uint64_t min_free, const struct disk_space_now *now);

/* Return the disk usage of the files in dir in bytes, or 0 on error. */
uint64_t disk_space_of_files(const char *dir);
/* Return the used bytes of the file system that holds dir, or 0 on error. */
uint64_t disk_space_used(const char *dir);

#endif
