/* SPDX-License-Identifier: Apache-2.0
 *
 * Fixture for snapshot transfer: in-process members, each with a store, an
 * apply thread and a transport, and stubs for the node_* functions.
 * SNAPSHOT_TCP selects loopback TCP instead of fake_transport.h. Every wait
 * fails the test after COPIES_WAIT_MS.
 */
#ifndef TALLY_TESTS_LIB_SNAPSHOTS_H
#define TALLY_TESTS_LIB_SNAPSHOTS_H

#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>

#include "base/clock.h"
#include "daemon/snapshot/snapshot.h"
#include "lib/applier.h"
#include "lib/run.h"

/* Member ids. Higher ids only send requests. */
enum {
	COPIES_LEADER = 1,
	COPIES_SPARE_LEADER = 2,
	COPIES_FOLLOWER = 3,
	COPIES_NODES = 9
};
enum { COPIES_WAIT_MS = 60000 };

/* Records the calls of the node_* stubs. */
struct node {
	_Atomic uint64_t applied;
	_Atomic unsigned pins;
};

/* One process of a cluster. */
struct member {
	struct applier f;
	struct node node;
	struct transport *link;
	struct snapshot *copy;
	unsigned port;
	_Atomic bool is_up;
	uint64_t min_free_bytes;
	unsigned keep_ms;
	unsigned full_ms;
	void (*on_full)(const void *arg);
};

extern struct member copies_members[COPIES_NODES];
extern struct member *const copies_leader;
extern struct member *const copies_follower;

/* Start a leader and a follower with empty stores. */
void copies_open(void);
void copies_close(void); /* all members */
/* Start a member with its current options. */
void copies_start(unsigned id);
void copies_stop(unsigned id); /* started or not */
/* Start only the transport, for sending requests. */
void copies_link(unsigned id);
/* Execute entries first to last. */
void copies_fill(struct member *m, uint64_t first, uint64_t last);
/* Count the files in a subdirectory of the data directory. */
unsigned copies_files(const struct member *m, const char *sub);
/* Return whether the follower is idle. */
bool copies_is_idle(void);
/* The thread that took the last request. */
pthread_t copies_served_by(void);

/* Wait for a condition. */
#define COPIES_UNTIL(cond)                                                     \
	do {                                                                   \
		int64_t copies_end_ = tally_clock_mono_ms() + COPIES_WAIT_MS;  \
		while (!(cond)) {                                              \
			RUN_MUST_MSG(                                          \
			    tally_clock_mono_ms() < copies_end_, "%s", #cond); \
			copies_nap();                                          \
		}                                                              \
	} while (0)
void copies_nap(void);

#endif
