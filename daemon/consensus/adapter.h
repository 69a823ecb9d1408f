/* SPDX-License-Identifier: Apache-2.0
 *
 * The raft_io adapter between libraft and its disk and network. Private to
 * daemon/consensus; Raft thread only unless stated otherwise.
 *
 * Disk errors are fail-stop: a failed write of the log, term or vote ends the
 * process before libraft can act on state that is not durable.
 *
 * libraft's streams are socket pairs that the transport encrypts
 * (adapter_net.c). The transport resolves node ids to addresses, so libraft
 * sees one placeholder address. adapter_peer.c timestamps, bounds and filters
 * each peer's messages.
 */
#ifndef TALLY_DAEMON_CONSENSUS_ADAPTER_H
#define TALLY_DAEMON_CONSENSUS_ADAPTER_H

#include <pthread.h>
#include <raft.h>
#include <raft/uv.h>
#include <stdbool.h>

#include "base/err.h"
#include "base/list.h"

enum {
	ADAPTER_PEERS_MAX = 128,
	ADAPTER_QUEUE_MAX = 32
			    << 20, /* bytes of entries waiting for one peer */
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
	struct raft_io io;
	struct raft_uv_transport network;
	struct raft_tracer tracer;
	struct raft *raft;
	struct uv_loop_s *loop;
	const char *dir;
	uint64_t append_bytes; /* since the last snapshot; node.c resets it */
	uint64_t append_entries;
	uint64_t join_index;     /* see node_opts */
	const uint64_t *applied; /* the store's log index; may be NULL */

	/* Callbacks set by node.c. */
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

	struct adapter_peer peers[ADAPTER_PEERS_MAX];

	/* adapter_net.c */
	struct transport *transport;
	raft_uv_accept_cb accept;
	uint64_t accepted; /* streams so far */
	uv_async_t wake;
	pthread_mutex_t lock; /* protects streams */
	struct list streams;

	/* The wrapped libraft functions. */
	int (*append)(struct raft_io *io, struct raft_io_append *req,
	    const struct raft_entry entries[], unsigned n,
	    raft_io_append_cb cb);
	int (*start)(struct raft_io *io, unsigned msecs, raft_io_tick_cb tick,
	    raft_io_recv_cb recv);
	int (*send)(struct raft_io *io, struct raft_io_send *req,
	    const struct raft_message *m, raft_io_send_cb cb);
	int (*set_term)(struct raft_io *io, raft_term term);
	int (*set_vote)(struct raft_io *io, raft_id id);
	raft_io_tick_cb tick;
	raft_io_recv_cb recv;
	raft_term led_term; /* the newest term with a known leader */
	raft_id led_by;
	bool drops_entries; /* can_accept refused the last ones */

	/* workarounds.c */
	raft_term disk_term;
	raft_time leader_seen;   /* last message from a leader */
	bool is_leader_gone;     /* set by failover.c */
	raft_index loaded_index; /* most recently loaded snapshot */
	raft_term loaded_term;
	unsigned snapshot_loads; /* in progress */
	int (*load)(struct raft_io *io, raft_term *term, raft_id *vote,
	    struct raft_snapshot **snapshot, raft_index *first,
	    struct raft_entry *entries[], size_t *n);
	int (*snapshot_get)(struct raft_io *io,
	    struct raft_io_snapshot_get *req, raft_io_snapshot_get_cb cb);
	int (*wrapped_set_term)(struct raft_io *io, raft_term term);
	int (*wrapped_send)(struct raft_io *io, struct raft_io_send *req,
	    const struct raft_message *m, raft_io_send_cb cb);
	int (*wrapped_start)(struct raft_io *io, unsigned msecs,
	    raft_io_tick_cb tick, raft_io_recv_cb recv);
	raft_io_tick_cb raft_tick;
	raft_io_recv_cb raft_recv;
};

/* Initialize the adapter for the log in dir, which must outlive it. transport
 * is NULL for a node without peers. Returns 0, or an error described in msg. */
int adapter_init(struct adapter *s, struct uv_loop_s *loop, struct raft *raft,
    const char *dir, struct transport *transport, struct tally_errmsg *msg);

/* Translate a libraft status to a TALLY_E code. */
int adapter_err(int raft);

/* --- adapter_peer.c */

void adapter_peer_wrap(struct adapter *s);
/* Find or add a peer, evicting the one silent for longest if necessary. Returns
 * NULL if every slot has sends in progress. */
struct adapter_peer *adapter_peer(struct adapter *s, uint64_t id);
void adapter_recv(struct raft_io *io, struct raft_message *m);
/* libraft tracer callback. Ends the process if the trace reports a failed
 * write. */
void adapter_emit(struct raft_tracer *t, int type, const void *info);
/* Return the monotonic time of the last message from id, or 0. */
int64_t adapter_last_recv_ms(struct adapter *s, uint64_t id);
/* Return the highest commit index sent to id since the last reset. */
uint64_t adapter_sent_commit(struct adapter *s, uint64_t id);
void adapter_reset_sent_commit(struct adapter *s);
/* Leader only: send id an empty AppendEntries that commits up to index. The
 * follower must have acknowledged index, and that entry must be of the current
 * term. */
void adapter_announce_commit(struct adapter *s, uint64_t id, uint64_t index);

/* --- workarounds.c */

/* Install the workarounds. Call after all other wrappers. */
void workarounds_wrap(struct adapter *s);
/* libraft treats entries already compacted into a snapshot as new and then
 * reads past their end (replication.c, checkConflictingEntries). Return how
 * many leading entries of a to skip; if all are compacted, empty a instead.
 * Skipping is safe because a snapshot holds only committed entries. */
unsigned workarounds_entries(
    const struct raft *r, struct raft_append_entries *a);
/* Return true if a has other terms than entries that libraft has committed.
 * libraft deems that impossible, and frees the message twice. */
bool workarounds_contradicts(
    const struct raft *r, const struct raft_append_entries *a);

/* Return true if the AppendEntries message m must not be sent yet. */
bool workarounds_early(const struct raft *r, const struct raft_message *m);

/* Deliver a RequestVote message to libraft. */
void workarounds_vote(struct adapter *s, struct raft_message *m);

/* --- adapter_net.c */

int adapter_net_init(struct adapter *s, struct transport *transport);
/* Take ownership of a stream that peer id opened. Any thread. */
void adapter_net_accept(struct adapter *s, uint64_t id, int fd);

#endif
