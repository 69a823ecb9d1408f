/* SPDX-License-Identifier: Apache-2.0
 *
 * When the leader may submit another log entry. These functions do no I/O.
 *
 * Each entry costs every node a sync and several wake-ups, so commands should
 * share entries. But a command that waits for an earlier entry's commit loses
 * up to a round trip. Therefore two entries may always be uncommitted, and one
 * for each millisecond of the round trip if that is more. The additional ones
 * are spread evenly over the round trip, so that a burst cannot use them up.
 *
 * The round trip is the shortest of the recent commit times, as in TCP BBR
 * (Cardwell et al. 2016). A mean would grow with the load, and shrink the
 * batches when they are needed most. The window cannot grow while commits
 * stall, so a leader that is cut off leaves few outcomes unknown.
 */
#ifndef TALLY_DAEMON_CONSENSUS_PIPELINE_H
#define TALLY_DAEMON_CONSENSUS_PIPELINE_H

#include <stddef.h>
#include <stdint.h>

enum {
	PIPELINE_ENTRIES_MIN = 2,
	PIPELINE_ENTRIES_MAX = 64,
	PIPELINE_BYTES_MAX = 2 << 20, /* no additional entries from here on */
	PIPELINE_SAMPLES = 16,
	PIPELINE_FULL = -1,
};

/* All zeros is an empty pipeline. */
struct pipeline {
	unsigned entries; /* submitted, but not yet committed or failed */
	size_t bytes;
	int64_t commit_ms[PIPELINE_SAMPLES];
	unsigned next_sample;
};

/* Count an entry of this size as submitted, or as committed or failed. */
void pipeline_add(struct pipeline *p, size_t bytes);
void pipeline_remove(struct pipeline *p, size_t bytes);
/* Record the time from the submission of an entry to its commit. */
void pipeline_sample(struct pipeline *p, int64_t commit_ns);
/* Return how much longer the next entry must wait if the last one was submitted
 * elapsed_ms ago, or PIPELINE_FULL if it must wait for a commit. */
int64_t pipeline_pause_ms(const struct pipeline *p, int64_t elapsed_ms);

#endif
