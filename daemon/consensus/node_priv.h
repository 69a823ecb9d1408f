/* SPDX-License-Identifier: Apache-2.0
 *
 * What node*.c share. Glossary. proposal: one operation, from H or a peer.
 * batch: the proposals of one log entry. in flight: given to raft, not yet
 * committed. barrier: an empty entry of the leader's own term; when it is
 * committed, so is everything before it. ready: leader whose barrier is
 * executed and visible.
 *
 * Everything in struct node belongs to R, but what stands under a lock, and the
 * atomics.
 */
#ifndef TALLY_DAEMON_CONSENSUS_NODE_PRIV_H
#define TALLY_DAEMON_CONSENSUS_NODE_PRIV_H

#include <pthread.h>
#include <stdatomic.h>

#include "base/list.h"
#include "daemon/consensus/node.h"
#include "daemon/consensus/adapter.h"
#include "daemon/util/disk_space.h"

enum {
	NODE_LAG_RING = 1024,
	NODE_ADDRESS_LEN = MSG_ADDRESS_MAX + 32, /* with the id before it */
	NODE_DESC_LEN = 48,
	/* Entries kept behind a snapshot at least. Never 0: raft_uv takes that
	 * for a snapshot of somebody else's. */
	NODE_TRAILING_MIN = 64,
};

/* Something to do on R. run frees it. */
struct node_task {
	struct list node;
	void (*run)(struct node *n, struct node_task *t);
};

/* When the log had grown to index. */
struct node_stamp {
	uint64_t index;
	int64_t ms;
};

/* What a follower lacks, and since when. */
struct node_lag {
	uint64_t id;
	uint64_t match;
	int64_t since_ms; /* 0 = nothing */
};

/* One change of membership or leadership. */
struct node_op {
	struct node_task task;
	struct node *n;
	struct node_change c;
	struct raft_change change;
	/* A voter is to go: who has this entry of this term is there. */
	uint64_t proof_index; /* 0 = not made yet */
	uint64_t proof_term;
	/* It waits for enough voters to prove to be there, until then. */
	int64_t until_ms;
	bool is_waiting;
	/* A standby is to be a voter: what it had at first, and lacked. */
	uint64_t had_index; /* 0 = not known yet */
	uint64_t had_lag;
	uint64_t has_index; /* and what it has got since, and when */
	int64_t has_ms;
	char done[MSG_TEXT_MAX + 1]; /* what to say when it is done */
};

struct node {
	struct node_opts opts;
	pthread_t thread;
	uv_loop_t loop;
	uv_async_t wake;
	uv_timer_t tell_timer;
	uv_timer_t leave_timer;
	struct adapter adapter;
	struct raft raft;
	struct raft_fsm fsm;

	pthread_mutex_t lock; /* of these three */
	struct list inbox;
	struct list again; /* proposals that have been around already: they
			      wait for the next tick, or another leader */
	struct list tasks;

	/* queue.c */
	struct list waiting;  /* proposals not yet packed */
	struct list inflight; /* batches not yet committed */
	unsigned ninflight;
	uint64_t seq;
	int64_t submit_ms;  /* of the last entry */
	int64_t no_room_ms; /* since when raft has taken none; 0 = it does */

	/* leadership */
	uint64_t lead_term; /* 0 = not leading */
	struct raft_barrier barrier;
	bool barrier_busy;
	uint64_t barrier_index; /* of lead_term; entries behind it are ours */
	uint64_t seen_leader;   /* at the last step */
	uint64_t seen_term;
	unsigned drawn_ms; /* the election timeout, as we have set it */

	/* fsm.c */
	uint64_t applied; /* index up to which entries are to be skipped, then
			     the last one given to F */
	int64_t snapshot_not_before_ms;
	unsigned flush_late_ms;   /* too short for the last flush; 0 = none */
	int64_t long_flush_at_ms; /* R may wait for long again */
	unsigned pins_broken; /* one after the other: the log was too long */

	/* member.c, change.c */
	uint64_t conf_index; /* of what members shows */
	struct node_op *op;  /* under way */
	bool transfer_busy;
	struct raft_transfer transfer;
	uint64_t transfer_id;
	void (*on_left)(void *arg);
	void *left_arg;
	struct node_stamp stamps[NODE_LAG_RING];
	uint64_t nstamps; /* ever made */
	struct node_lag lags[MSG_MEMBERS_MAX];

	pthread_mutex_t members_lock; /* of these two */
	struct node_member members[MSG_MEMBERS_MAX];
	size_t nmembers;

	_Atomic bool stop;
	_Atomic bool hurry;
	_Atomic bool expire_busy;
	bool has_evicted; /* the last time; of node_expire */
	_Atomic bool disk_full;
	_Atomic bool store_full;
	_Atomic uint64_t marked_term; /* F: the barrier of it is visible */
	_Atomic uint64_t ready_term;  /* 0 = not ready */
	_Atomic uint64_t term;        /* as adopted, before it is acted upon */
	_Atomic uint64_t waiting_ops;
	_Atomic uint64_t waiting_bytes;
	_Atomic uint64_t leader_id;
	_Atomic uint64_t commit_index;
	_Atomic uint64_t last_index;
	_Atomic uint64_t leaving;
	_Atomic uint64_t disk_free;
	struct disk_space space; /* R */
	_Atomic int64_t pinned_until_ms;
	_Atomic bool is_leader;
	_Atomic bool is_voter;
	_Atomic unsigned voters;
	_Atomic unsigned nmembers_view;
};

/* Run t on R, in order; takes t. */
void node_post(struct node *n, struct node_task *t);

/* --- queue.c */

void node_queue_init(struct node *n);
/* Has the log had no room for so long that it is not only raft allocating
 * segments, for which it refuses entries as well? */
bool node_lacks_room(struct node *n);
/* Give raft, or the leader, what waits. */
void node_pump(struct node *n);
/* What has been around may go again. */
void node_retry(struct node *n);
void node_expire(struct node *n);
void node_time_out(struct node *n);
void node_refuse_growth(struct node *n);
/* The batch of one of our own entries, taken out; NULL: none of ours. */
struct proposal_batch *node_take_batch(
    struct node *n, uint64_t index, uint64_t seq);

/* --- fsm.c */

void node_fsm_init(struct node *n);
/* A tick: when the next snapshot is due. */
void node_plan_snapshot(struct node *n);
bool node_may_have(uint64_t from_id, uint64_t need, void *arg);
/* raft may have applied what F does not see. */
void node_skip_applied(struct node *n);

/* --- member.c */

void node_member_init(struct node *n);
/* As an address of raft's configuration, which must be unique there. */
void node_put_address(
    uint64_t id, const char *address, char out[NODE_ADDRESS_LEN]);
void node_publish_members(struct node *n);
void node_stamp_append(void *arg);
void node_member_tick(struct node *n);
/* Leader: has a follower come nearer since the last tick that is still so far
 * behind that a snapshot might cut the log before it? */
bool node_is_followed(struct node *n);
/* Has raft heard of it within two election timeouts? */
bool node_is_heard(struct node *n, uint64_t id);
/* Leader: is there a follower that does not know what is committed? Then tell
 * it now, if now is true. */
bool node_tell(struct node *n, bool now);

/* --- change.c */

/* A tick: is the change under way one that raft has forgotten? */
void node_check_op(struct node *n);
/* A step or a tick: has the change that waits for it been proven harmless? */
void node_retry_op(struct node *n);
/* Leader: must new entries wait for a standby that is to be a voter? */
bool node_is_ahead(struct node *n);

#endif
