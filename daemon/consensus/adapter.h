/* SPDX-License-Identifier: Apache-2.0
 *
 * The raft_io adapter between libraft and its disk and network. Private to
 * daemon/consensus; Raft thread only unless stated otherwise.
 *
 * libraft does all its I/O through a table of functions, which a backend fills:
 * raft_uv in the daemon, and simio in tests/sim. The adapter replaces some of
 * them with its own, so that it sees every write, tick and message:
 *
 *   libraft - log_mark.c (daemon only) - adapter - backend
 *
 * adapter.c has the disk operations, adapter_peer.c the messages, and both call
 * workarounds.c. They make no decision by any other clock or random source than
 * the backend's, so a simulation is repeatable. adapter_net.c connects raft_uv
 * to the peer transport.
 *
 * Invariants:
 *
 * - libraft never continues after a failed write of the log, term or vote. The
 *   process ends first, so nothing that is not durable is acknowledged.
 * - The adapter may drop any message, as the network may. It alters an
 *   AppendEntries only to another one that the same leader could have sent.
 *   Raft's safety tolerates both.
 * - libraft sees each peer's messages in the order of sending.
 * - on_step follows every tick, delivery and completed append.
 */
#ifndef TALLY_DAEMON_CONSENSUS_ADAPTER_H
#define TALLY_DAEMON_CONSENSUS_ADAPTER_H

#include <pthread.h>
#include <raft.h>
#include <raft/uv.h>

#include "base/err.h"
#include "base/list.h"

enum {
	ADAPTER_PEERS_MAX = 128,
	ADAPTER_ADDRESS_LEN = 24, /* a stream number, in decimal */
	/* Bytes of entries that may wait for one peer. */
	ADAPTER_QUEUE_MAX = 32 << 20,
	/* Bytes of entries in one write of a follower: half a log segment. */
	ADAPTER_APPEND_MAX = 4 << 20,
};

struct transport;

/* A node that libraft has exchanged messages with. */
struct adapter_peer {
	uint64_t id; /* 0 = free */
	int64_t last_recv_ms;
	uint64_t sent_commit; /* highest commit index sent */
	uint64_t awaited;     /* a client of that node waits for this index */
	uint64_t queued_bytes;
	uint64_t sent_index; /* last entry sent; 0 after a possible loss */
	uint64_t sent_term;  /* in which this node sent it */
	uint64_t stream;     /* sequence number of its newest inbound stream */
	bool try_hint; /* dial the address in the Raft configuration next */
};

struct adapter {
	struct raft_io io;      /* libraft's table, and the backend's state */
	struct raft_io backend; /* the backend's functions; call with &io */
	raft_io_tick_cb tick;   /* libraft's callbacks */
	raft_io_recv_cb recv;
	struct raft *raft;
	const char *dir;       /* for messages */
	uint64_t append_bytes; /* since the last snapshot; node.c resets it */
	uint64_t append_entries;
	uint64_t join_index;     /* see node_opts */
	const uint64_t *applied; /* the store's log index; may be NULL */

	/* Callbacks of the owner. */
	void (*on_tick)(void *arg);   /* every heartbeat_ms */
	void (*on_step)(void *arg);   /* raft's state may have changed */
	void (*on_append)(void *arg); /* the log has grown */
	/* The term is about to be adopted. */
	void (*on_term)(uint64_t term, void *arg);
	/* commit_index is about to be sent to another node. */
	void (*on_announce)(uint64_t commit_index, void *arg);
	/* Return true if libraft may receive entries or a snapshot that require
	 * the store to have applied index need. On false the message is
	 * dropped. */
	bool (*can_accept)(uint64_t from_id, uint64_t need, void *arg);
	/* A snapshot is about to be read for another node. May be NULL. */
	void (*on_snapshot_get)(void *arg);
	void *arg;

	/* adapter.c */
	raft_term disk_term;
	uint64_t appends; /* begun so far */
	struct raft_tracer tracer;

	/* adapter_peer.c */
	struct adapter_peer peers[ADAPTER_PEERS_MAX];
	uint64_t accepted;     /* inbound streams so far */
	bool drops_entries;    /* can_accept refused the last ones */
	raft_time leader_seen; /* last message from a leader */
	bool is_leader_gone;   /* grant votes at once; set by failover.c */

	/* workarounds.c */
	raft_term led_term; /* the newest term with a known leader */
	raft_id led_by;
	raft_index loaded_index; /* most recently loaded snapshot */
	raft_term loaded_term;
	unsigned snapshot_loads; /* in progress */
	unsigned drawn_ms;       /* the election timeout that was drawn last */
	raft_term drawn_term;    /* and for which term and leader */
	raft_id drawn_leader;

	/* adapter_net.c */
	struct raft_uv_transport network;
	struct uv_loop_s *loop;
	struct transport *transport;
	raft_uv_accept_cb accept;
	uv_async_t wake;
	pthread_mutex_t lock; /* protects streams */
	struct list streams;
};

/* Interpose the adapter between raft and the backend that has filled s->io. The
 * other fields must be zero, except for those that the owner sets. Afterwards,
 * pass &s->io to raft_init. */
void adapter_wrap(struct adapter *s, struct raft *raft);
/* Fill s->io with raft_uv for the log in dir, which must outlive s, and call
 * adapter_wrap. transport is NULL for a node without peers. Returns 0, or an
 * error described in msg. */
int adapter_init(struct adapter *s, struct uv_loop_s *loop, struct raft *raft,
    const char *dir, struct transport *transport, struct tally_errmsg *msg);

/* Finish a step of libraft, and call on_step. */
void adapter_step(struct adapter *s);
/* End the process, because the operation `what` on the log has failed. */
[[noreturn]] void adapter_die(struct adapter *s, const char *what);
/* Expire the election timer, so that a voter starts a pre-vote now. Not for the
 * leader. */
void adapter_campaign(struct adapter *s);
/* libraft tracer callback. Ends the process if the trace reports a failed
 * write. */
void adapter_emit(struct raft_tracer *t, int type, const void *info);
/* Translate a libraft status to a TALLY_E code. */
int adapter_err(int raft);

/* --- adapter_peer.c */

/* Implement raft_io.send and the backend's receive callback. adapter_send
 * always returns 0; it reports failure through cb, possibly at once. */
int adapter_send(struct raft_io *io, struct raft_io_send *req,
    const struct raft_message *m, raft_io_send_cb cb);
void adapter_recv(struct raft_io *io, struct raft_message *m);
/* Record that peer id has opened a stream, which supersedes its earlier ones.
 * The backend must give its messages the server_address written to out. */
void adapter_new_stream(
    struct adapter *s, uint64_t id, char out[ADAPTER_ADDRESS_LEN]);
/* Find or add a peer, evicting the one silent for longest if necessary. Returns
 * NULL if every slot has sends in progress. */
struct adapter_peer *adapter_peer(struct adapter *s, uint64_t id);
/* Return the monotonic time of the last message from id, or 0. */
int64_t adapter_last_recv_ms(struct adapter *s, uint64_t id);
/* Return the highest commit index sent to id since the last reset. */
uint64_t adapter_sent_commit(struct adapter *s, uint64_t id);
void adapter_reset_sent_commit(struct adapter *s);
/* Leader only: send id an empty AppendEntries that commits up to index. The
 * follower must have acknowledged index, and that entry must be of the current
 * term. */
void adapter_announce_commit(struct adapter *s, uint64_t id, uint64_t index);

/* --- adapter_net.c */

/* Fill s->network. Returns 0 or TALLY_ENOMEM. */
int adapter_net_init(
    struct adapter *s, struct uv_loop_s *loop, struct transport *transport);
/* Take ownership of a stream that peer id opened. Any thread. */
void adapter_net_accept(struct adapter *s, uint64_t id, int fd);

#endif
