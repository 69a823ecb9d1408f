/* SPDX-License-Identifier: Apache-2.0
 *
 * A seeded clock, disk and network: the backend under each node's adapter, in
 * place of raft_uv. It knows nothing about libraft's defects.
 *
 * Writes are delayed and ordered; a crash retains the completed ones and a
 * prefix of the rest. Messages are delayed or lost. A failed send breaks its
 * stream, and only the messages of the next stream can overtake others.
 * Connections can be cut in either direction, and a server can hang or die at
 * any write.
 */
#ifndef TALLY_TESTS_SIMIO_H
#define TALLY_TESTS_SIMIO_H

#include <raft.h>
#include <stdint.h>

#include "base/list.h"
#include "lib/gen.h"

enum {
	SIMIO_SERVERS_MAX = 5,
	SIMIO_DATA_MAX = 64,
	SIMIO_ADDRESS_LEN = 24,
	SIMIO_CAPACITY_KIB = 16 << 10, /* raft_io.capacity with ample space */
};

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
	unsigned tick_ms;
	raft_time next_tick;
	raft_time hang_until;
	unsigned disk_ms;
	unsigned net_ms;
	unsigned loss;        /* percentage of sent messages dropped */
	unsigned freeze_in;   /* writes until a crash; 0 = never */
	raft_term voted_term; /* term of the last vote */
	raft_id voted_for;    /* its candidate */
	bool is_up;
	bool is_frozen; /* crashed, but libraft is still open */
};

/* The streams from one server to another, numbered in the order of opening. */
struct simio_link {
	unsigned opened;
	unsigned accepted;
	char address[SIMIO_ADDRESS_LEN];     /* of the accepted stream */
	char old_address[SIMIO_ADDRESS_LEN]; /* of an earlier one */
};

struct simio {
	struct gen *gen;
	raft_time now;
	struct simio_server servers[SIMIO_SERVERS_MAX];
	struct list messages;
	struct simio_link links[SIMIO_SERVERS_MAX][SIMIO_SERVERS_MAX];
	bool cut[SIMIO_SERVERS_MAX][SIMIO_SERVERS_MAX]; /* from, to */
	/* A server accepts a stream. Choose the address of its messages. */
	void (*on_stream)(
	    unsigned to, unsigned from, char out[SIMIO_ADDRESS_LEN]);
};

void simio_init(struct simio *s, struct gen *g);
void simio_fini(struct simio *s);
/* Fill io with the functions of server i, whose Raft id is i + 1. */
void simio_attach(struct simio *s, unsigned i, struct raft_io *io);
/* Advance the clock by one millisecond, and run everything that is due. */
void simio_step(struct simio *s);
/* libraft has been started (again). */
void simio_up(struct simio *s, unsigned i);
/* Discard unwritten data. raft_close() may be called afterwards. */
void simio_crash(struct simio *s, unsigned i);
/* Return true if the server is running and responsive. */
bool simio_is_well(const struct simio *s, unsigned i);

#endif
