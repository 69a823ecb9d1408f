/* SPDX-License-Identifier: Apache-2.0
 *
 * Between libraft and its disk and network, for node*.c only.
 *
 * Disk: fail-stop. Any failed write of log,
 * term or vote ends the process with a message that names the directory, before
 * libraft can go on with a state that is not on disk.
 *
 * Network: libraft's streams are ends of socketpairs that the link opens
 * (adapter_net.c). Peers are known by their id alone; where they are is the
 * link's business, so libraft sees the same address for all of them. Messages
 * are counted, dated and bounded for each peer, and defects of libraft 0.22.1
 * in what it does with some of them are kept away from it (adapter_peer.c).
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

/* A node that raft has sent to or heard of. */
struct adapter_peer {
	uint64_t id; /* 0 = free */
	int64_t last_recv_ms;
	uint64_t told; /* highest commit index sent */
	uint64_t queued_bytes;
	uint64_t stream; /* number of the newest one that it opened */
	bool try_hint;   /* where the link knew it was, nobody answered */
};

struct adapter {
	struct raft_io io;
	struct raft_uv_transport transport;
	struct raft_tracer tracer;
	struct raft *raft;
	struct uv_loop_s *loop;
	const char *dir;
	uint64_t append_bytes; /* since the last snapshot; node.c resets it */
	uint64_t append_entries;

	/* node's; all run on R */
	void (*on_tick)(void *arg);   /* every heartbeat_ms */
	void (*on_step)(void *arg);   /* raft's state may have changed */
	void (*on_append)(void *arg); /* the log has grown */
	/* The term is about to be adopted. */
	void (*on_term)(uint64_t term, void *arg);
	/* Another node is about to be told that so much is committed. */
	void (*on_tell)(uint64_t commit_index, void *arg);
	/* Entries or a snapshot came that raft may only have when the state
	 * machine has executed everything up to need. False: it has not, or has
	 * too much to do already. */
	bool (*may_have)(uint64_t from_id, uint64_t need, void *arg);
	void *arg;

	struct adapter_peer peers[ADAPTER_PEERS_MAX];

	/* adapter_net.c */
	struct transport *link;
	raft_uv_accept_cb accept;
	uint64_t accepted; /* streams so far */
	uv_async_t wake;
	pthread_mutex_t lock; /* of the next */
	struct list streams;

	/* libraft's own */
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

	/* workarounds.c */
	raft_term disk_term;
	raft_time heard;         /* of a leader */
	raft_index loaded_index; /* the snapshot that was read last */
	raft_term loaded_term;
	int (*load)(struct raft_io *io, raft_term *term, raft_id *vote,
	    struct raft_snapshot **snapshot, raft_index *first,
	    struct raft_entry *entries[], size_t *n);
	int (*snapshot_get)(struct raft_io *io,
	    struct raft_io_snapshot_get *req, raft_io_snapshot_get_cb cb);
	int (*mended_set_term)(struct raft_io *io, raft_term term);
	int (*mended_send)(struct raft_io *io, struct raft_io_send *req,
	    const struct raft_message *m, raft_io_send_cb cb);
};

/* dir must live as long as the adapter; link NULL: no peers. 0, or a code with
 * its text. */
int adapter_init(struct adapter *s, struct uv_loop_s *loop, struct raft *raft,
    const char *dir, struct transport *link, struct tally_errmsg *msg);

/* raft's codes to ours; never pass them on untranslated. */
int adapter_err(int raft);

/* --- adapter_peer.c */

void adapter_peer_wrap(struct adapter *s);
/* A new one takes the place of the one that was silent for longest; NULL: all
 * of them are being written to. */
struct adapter_peer *adapter_peer(struct adapter *s, uint64_t id);
void adapter_recv(struct raft_io *io, struct raft_message *m);
/* What libraft traces; ends the process if it is a failed write. */
void adapter_emit(struct raft_tracer *t, int type, const void *info);
/* When raft last heard of it, monotonic; 0 = never. */
int64_t adapter_last_recv_ms(struct adapter *s, uint64_t id);
/* The highest commit index that it has been sent since adapter_forget_told. */
uint64_t adapter_told(struct adapter *s, uint64_t id);
void adapter_forget_told(struct adapter *s);
/* Leader: tell id that everything up to index is committed, of which it has
 * acknowledged to hold the entry at index, made in the present term. */
void adapter_tell(struct adapter *s, uint64_t id, uint64_t index);

/* --- workarounds.c */

/* After all other wraps. */
void workarounds_wrap(struct adapter *s);
/* Entries that a snapshot has replaced here are new ones to libraft, if they
 * reach back to the first, and then it reads beyond their end (replication.c,
 * checkConflictingEntries). How many of them to leave out at the front; if it
 * is all, a is empty now. What a snapshot has is committed, so the leader has
 * it, too. */
unsigned workarounds_entries(
    const struct raft *r, struct raft_append_entries *a);

/* Is m, which has entries, not to be sent yet? */
bool workarounds_early(const struct raft *r, const struct raft_message *m);

/* raft gets a request for its vote. */
void workarounds_vote(struct adapter *s, struct raft_message *m);

/* --- adapter_net.c */

int adapter_net_init(struct adapter *s, struct transport *link);
/* Any thread: a peer opened this stream. */
void adapter_net_accept(struct adapter *s, uint64_t id, int fd);

#endif
