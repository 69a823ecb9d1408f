/* SPDX-License-Identifier: Apache-2.0
 *
 * A seeded disk and network for raft_fixture, whose own I/O preserves a killed
 * server's memory. Writes are delayed and ordered; a crash retains the
 * completed ones and a prefix of the rest. Messages are delayed or lost, but
 * not reordered. Connections can be cut in either direction, and a server can
 * hang or die at any write.
 */
#ifndef TALLY_TESTS_SIMIO_H
#define TALLY_TESTS_SIMIO_H

#include <raft.h>
#include <raft/fixture.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/list.h"
#include "lib/gen.h"

enum { SIMIO_SERVERS_MAX = 5, SIMIO_STEP_MS = 5, SIMIO_DATA_MAX = 64 };

struct simio_snapshot {
	raft_index index; /* 0: none */
	raft_term term;
	struct raft_configuration conf;
	raft_index conf_index;
	uint8_t data[SIMIO_DATA_MAX];
	size_t len;
};

/* State that survives a crash. */
struct simio_disk {
	raft_term term;
	raft_id vote;
	struct simio_snapshot snapshot;
	raft_index first; /* of entries */
	struct raft_entry *entries;
	unsigned n;
};

struct simio_server {
	struct raft_io *io;
	struct simio *net;
	unsigned index;
	struct simio_disk disk;
	struct list ops; /* pending I/O */
	raft_io_tick_cb tick;
	raft_io_recv_cb recv;
	raft_time next_tick;
	raft_time hang_until;
	unsigned disk_ms;
	unsigned net_ms;
	unsigned loss;          /* percentage of sent messages dropped */
	unsigned freeze_in;     /* writes until a crash; 0 = never */
	raft_time last_contact; /* last leader contact */
	raft_term voted_term;   /* term of the last vote */
	raft_id voted_for;      /* its candidate */
	raft_term loaded;       /* term of the snapshot that was read last */
	bool is_up;
	bool is_frozen; /* crashed, but libraft is still open */
};

struct simio {
	struct raft_fixture *fixture;
	struct gen *gen;
	unsigned n;
	struct simio_server servers[SIMIO_SERVERS_MAX];
	struct list messages;
	bool cut[SIMIO_SERVERS_MAX][SIMIO_SERVERS_MAX]; /* from, to */
	/* Decide whether an InstallSnapshot message may be delivered. */
	bool (*on_install)(unsigned to, unsigned from, raft_index index);
	/* Called after each server step. */
	void (*on_step)(unsigned server);
};

void simio_init(struct simio *s, struct raft_fixture *f, struct gen *g);
void simio_fini(struct simio *s);
/* For each server after raft_fixture_grow, in order. */
void simio_add(struct simio *s);
/* libraft has been started (again). */
void simio_up(struct simio *s, unsigned i);
/* Discard unwritten data. raft_close() may be called afterwards. */
void simio_crash(struct simio *s, unsigned i);
/* Return true if the server is running and responsive. */
bool simio_is_well(const struct simio *s, unsigned i);

#endif
