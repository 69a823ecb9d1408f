/* SPDX-License-Identifier: Apache-2.0
 *
 * Members of a cluster in one process, for tests of daemon/snapshot/snapshot.h:
 * each with a store and a state machine thread of its own, and a link to the
 * others. This file's node_* take the place of the real ones. With SNAPSHOT_TCP the
 * links are real ones on 127.0.0.1, without it those of fake_transport.h.
 * Whatever waits here does so for COPIES_WAIT_MS, then the test has failed.
 */
#ifndef TALLY_TESTS_LIB_SNAPSHOTS_H
#define TALLY_TESTS_LIB_SNAPSHOTS_H

#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/clock.h"
#include "daemon/snapshot/snapshot.h"
#include "lib/applier.h"

/* Ids. Above COPIES_FOLLOWER: who only asks. */
enum {
	COPIES_LEADER = 1,
	COPIES_SPARE_LEADER = 2,
	COPIES_FOLLOWER = 3,
	COPIES_NODES = 9
};
enum { COPIES_WAIT_MS = 60000 };

/* What the node would be told. */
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
};

extern struct member copies_members[COPIES_NODES];
extern struct member *const copies_leader;
extern struct member *const copies_follower;

/* Leader and follower of an empty state, started. */
void copies_open(void);
void copies_close(void); /* whoever there is */
/* With what its member says by now. */
void copies_start(unsigned id);
void copies_stop(unsigned id); /* started or not */
/* Only a link, for who only asks. */
void copies_link(unsigned id);
/* Execute entries first to last. */
void copies_fill(struct member *m, uint64_t first, uint64_t last);
/* How many files there are in this folder of its data directory. */
unsigned copies_files(const struct member *m, const char *sub);
/* Is the follower fetching nothing? */
bool copies_is_idle(void);
/* The thread that took the last request. */
pthread_t copies_served_by(void);

/* Wait for a condition. */
#define COPIES_UNTIL(cond)                                                     \
	do {                                                                   \
		int64_t copies_end_ = tally_clock_mono_ms() + COPIES_WAIT_MS;  \
		while (!(cond) && tally_clock_mono_ms() < copies_end_)         \
			copies_nap();                                          \
		ck_assert_msg((cond), "%s", #cond);                            \
	} while (0)
void copies_nap(void);

#endif
