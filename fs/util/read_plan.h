/* SPDX-License-Identifier: Apache-2.0
 *
 * Decides how much of a blob to fetch for each read of an open file.
 *
 * A scattered read gets the blocks that it touches. Reads that follow each
 * other form a run, which also gets a multiple of what it has read so far. That
 * bounds the waste, and a sequential reader reaches whole chunks after a few
 * requests. A plan does no I/O and has one user at a time.
 */
#ifndef TALLY_FS_UTIL_READ_PLAN_H
#define TALLY_FS_UTIL_READ_PLAN_H

#include <stddef.h>
#include <stdint.h>

/* Initially zero. Offsets and counts are in bytes. */
struct read_plan {
	/* Reads elsewhere, such as in an index, need not end a run. */
	struct read_run {
		uint64_t start, end;
		uint64_t bytes; /* that were read between them */
	} current, previous;
	uint64_t uninterrupted; /* bytes read since the runs last alternated */
	/* The decisions for the last read. */
	uint64_t fetch_end;    /* of a fetch for which the reader must wait */
	uint64_t prefetch_end; /* of what is worth fetching in the background */
};

/* Record a read of len bytes at offset, in a blob of size bytes. */
void read_plan_add(
    struct read_plan *p, uint64_t size, uint64_t offset, size_t len);

struct read_range {
	uint64_t offset; /* in the blob */
	uint32_t len;
};

/* Return what to fetch if the byte at offset, which is part of the last read
 * and of the blob, is not cached. The range lies within one chunk. */
struct read_range read_plan_range(const struct read_plan *p, uint64_t offset);

#endif
