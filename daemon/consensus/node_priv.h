/* SPDX-License-Identifier: Apache-2.0
 *
 * The design of daemon/consensus, and the state that its files share.
 *
 * One thread, the Raft thread, runs libraft on its own event loop. It owns all
 * fields except the atomics, through which it publishes its state, and those
 * protected by a lock. Other threads send it proposals and tasks.
 *
 * A proposal is one operation, and a batch is the proposals of one log entry.
 * A write passes through these files:
 *
 *   queue.c     admits it (budget.h), and packs it into an entry (pipeline.h)
 *   log_mark.c  records the end of the log, and protects committed entries
 *   adapter.h   writes and sends the entry
 *   fsm.c       passes the committed entry to the apply thread
 *   member.c    announces the commit to the followers
 *
 * node.c tracks leadership, change.c changes the membership, failover.c hastens
 * elections, and truncate.c compacts the log on request.
 *
 * libraft reports no change of its state. The adapter therefore calls node_step
 * after every step, which compares that state with what it saw last. Work that
 * depends on time runs on the tick, once per heartbeat.
 *
 * Invariants:
 *
 * - The store holds only committed entries. It may be ahead of the log, after a
 *   snapshot transfer, but not on a leader: the adapter withholds the votes for
 *   such a log, and a node that is elected nevertheless restarts.
 * - The store is durable up to the index of every Raft snapshot (fsm.c).
 * - Only a ready leader submits commands or serves reads (node.c).
 * - The term is published before the node acts in it, and a commit index before
 *   another node learns of it. Linearizable reads rely on both.
 * - Every proposal ends exactly once, and never with a definite failure after
 *   it has entered the log (queue.c).
 *
 * Alarms are raised from this state. No decision here reads one.
 */
#ifndef TALLY_DAEMON_CONSENSUS_NODE_PRIV_H
#define TALLY_DAEMON_CONSENSUS_NODE_PRIV_H

#include <pthread.h>
#include <stdatomic.h>

#include "base/list.h"
#include "daemon/consensus/node.h"
#include "daemon/consensus/adapter.h"
#include "daemon/util/disk_space.h"
#include "daemon/consensus/budget.h"
#include "daemon/consensus/pipeline.h"
#include "daemon/consensus/workarounds.h"
#include "offline/raftdir.h"
#include "daemon/util/cluster_clock.h"

enum {
	NODE_LAG_RING = 1024,
	NODE_RESERVATIONS = 1024, /* unexecuted entries of this leader */
	NODE_WRITTEN_RING = 256,
	NODE_ADDRESS_LEN =
	    MSG_ADDRESS_MAX + 48 + MSG_NAME_MAX, /* includes the id prefix */
};

static_assert((int)MSG_ROLE_STANDBY == RAFT_STANDBY &&
		  (int)MSG_ROLE_VOTER == RAFT_VOTER &&
		  (int)MSG_ROLE_SPARE == RAFT_SPARE,
    "roles are converted by casting");

/* Work for the Raft thread. run frees the task. */
struct node_task {
	struct list node;
	void (*run)(struct node *n, struct node_task *t);
};

/* The monotonic time at which the log reached index. */
struct node_stamp {
	uint64_t index;
	int64_t ms;
};

/* Replication lag of one follower. */
struct node_lag {
	uint64_t id;
	uint64_t match;
	int64_t since_ms; /* 0 = caught up */
};

/* How far this node has come as the leader of one term; see node.c. */
enum node_lead {
	LEAD_NONE,       /* not the leader, or its barrier is not appended */
	LEAD_COMMITTING, /* the barrier is in the log */
	LEAD_APPLYING,   /* it is committed, but not visible to readers */
	LEAD_READY,
};

/* See change.c. In the states between the first and the last, node.op points to
 * the change. */
enum node_op_state {
	OP_CHECKING,      /* within node_op_run */
	OP_AWAITS_QUORUM, /* too few of the future voters are responsive */
	OP_AWAITS_PROOF,  /* too few have acknowledged its barrier */
	OP_SUBMITTED,     /* libraft has the new configuration */
	OP_TRANSFERRING,  /* libraft is transferring the leadership */
	OP_ENDED,
};

/* One change of membership or leadership. */
struct node_op {
	struct node_task task;
	enum node_op_state state;
	struct node *n;
	struct node_change c;
	struct raft_change change;
	/* Barrier that the remaining voters must acknowledge before one is
	 * removed. */
	uint64_t proof_index; /* 0 = not appended yet */
	uint64_t proof_term;
	/* Deadline for confirming that a quorum is reachable. */
	int64_t until_ms;
	/* Match index and lag of a standby when its promotion began. */
	uint64_t had_index; /* 0 = not known yet */
	uint64_t had_lag;
	uint64_t has_index; /* latest match index, and when it changed */
	int64_t has_ms;
	char done[MSG_TEXT_MAX + 1]; /* success message */
};

/* What the leader has reserved for one entry; see budget.h. */
struct node_reservation {
	uint64_t index;
	struct cmd_effect effect;
	uint64_t margin;
};

/* The reservations of one term, oldest first. */
struct node_ledger {
	uint64_t term;
	struct node_reservation ring[NODE_RESERVATIONS];
	uint64_t head, tail;      /* totals ever removed and added */
	struct cmd_effect effect; /* sums over the ring */
	uint64_t margins;
};

/* apply_view.written_bytes after the entry at index. */
struct node_written {
	uint64_t index;
	uint64_t bytes;
};

/* A request of node_truncate. */
struct node_truncation {
	struct node_task task;
	uint64_t index; /* that the snapshot must include */
	uint64_t retain_after;
	bool is_compaction; /* see node_compact_log */
	int64_t until_ms;
	node_truncate_fn cb;
	void *arg;
};

/* State of log_mark.c. */
struct log_mark {
	struct raft_io wrapped;
	int fd; /* -1 if the file cannot be written */
	struct raftdir_mark value;
	uint64_t next_index;      /* of the next append */
	struct log_position tail; /* last command entry; index 0 = unknown */
	uint64_t rewinds;         /* invalidates appends that are in flight */
};

/* State of failover.c; valid while adapter.is_leader_gone is set. */
struct failover {
	uv_timer_t timer;
	uint64_t leader_id;
	uint64_t term;
	uint64_t stream;   /* the leader's last inbound stream */
	uint64_t until_ms; /* in the time of the loop */
};

/* See history_trim.c. */
struct node_history {
	struct age_clock clock;
	_Atomic bool is_busy; /* a trim has been proposed */
};

struct node {
	struct node_opts opts;
	pthread_t thread;
	uv_loop_t loop;
	uv_async_t wake;
	uv_timer_t announce_timer;
	uv_timer_t leave_timer;
	struct adapter adapter;
	struct raft raft;
	struct raft_fsm fsm;
	struct log_mark mark;
	struct failover failover;

	pthread_mutex_t lock; /* protects the three lists below */
	struct list inbox;
	struct list again; /* retries; see node_propose */
	struct list tasks;

	/* queue.c */
	struct list waiting;  /* proposals not yet packed */
	struct list inflight; /* batches not yet committed */
	struct pipeline pipeline;
	uv_timer_t pace_timer;
	uint64_t seq;        /* of the last entry; see wire/record/lineage.h */
	int64_t submit_ms;   /* of the last entry */
	int64_t no_space_ms; /* first RAFT_NOSPACE in a row; 0 = none */
	struct node_ledger ledger;
	uint64_t sampled_bytes; /* apply_view.committed_bytes as of space */
	struct node_written written[NODE_WRITTEN_RING];
	uint64_t nwritten; /* total ever recorded */
	struct budget_quorum quorum;
	int64_t no_room_ms; /* start of a lack of room; 0 = none */
	bool is_stuck;      /* node_is_stuck at the last check */
	/* The store counts as full from this size, at which it has refused a
	 * write; 0 = max_store_bytes. */
	uint64_t full_bytes;

	/* leadership */
	enum node_lead lead;
	uint64_t lead_term;     /* 0 in LEAD_NONE */
	uint64_t barrier_index; /* barrier of lead_term */
	uint64_t seen_leader;   /* at the last step */
	uint64_t seen_term;

	/* fsm.c */
	uint64_t applied; /* last index in the store or the apply queue */
	uint64_t log_disk_bytes; /* 0 while the disk has ample space */
	int64_t snapshot_not_before_ms;
	unsigned flush_late_ms; /* last flush timeout that expired; 0 = none */
	int64_t long_flush_at_ms; /* earliest time of the next long flush */
	unsigned pins_broken;     /* consecutive pins broken by log growth */
	struct node_truncation *truncation; /* pending, or NULL */

	/* member.c, change.c */
	uint64_t conf_index; /* configuration published in members */
	struct node_op *op;  /* in progress, or NULL */
	struct raft_transfer transfer;
	uint64_t transfer_id; /* its target; 0 unless libraft has it */
	void (*on_left)(void *arg);
	void *left_arg;
	struct node_stamp stamps[NODE_LAG_RING];
	uint64_t nstamps; /* total ever recorded */
	struct node_lag lags[MSG_MEMBERS_MAX];

	pthread_mutex_t members_lock; /* protects the five fields below */
	struct node_disk disks[MSG_MEMBERS_MAX]; /* see node_set_disks */
	size_t ndisks;
	struct node_member members[MSG_MEMBERS_MAX];
	size_t nmembers;
	struct log_position committed; /* the newest in this log */

	struct node_history history;

	_Atomic bool stop;
	_Atomic bool expire_busy;
	bool has_evicted; /* the last node_expire evicted cache entries */
	_Atomic uint64_t disk_missing; /* space.missing */
	_Atomic bool disk_full;
	_Atomic bool is_quorum_spent; /* quorum.allowance is 0 */
	_Atomic bool store_full;
	_Atomic uint64_t checked_bytes; /* the size that store_full reflects */
	_Atomic uint64_t marked_term;   /* term whose barrier is visible */
	_Atomic uint64_t ready_term;    /* lead_term in LEAD_READY; else 0 */
	_Atomic uint64_t term;          /* see node_term */
	_Atomic uint64_t waiting_ops;
	_Atomic uint64_t waiting_bytes;
	_Atomic uint64_t leader_id;
	_Atomic uint64_t commit_index;
	_Atomic uint64_t announced_index;
	_Atomic uint64_t last_index;
	_Atomic uint64_t leaving;
	_Atomic uint64_t disk_free;
	_Atomic uint64_t disk_allowance, disk_index; /* struct node_disk */
	_Atomic uint64_t max_cache_bytes;
	struct disk_space space;
	_Atomic int64_t pinned_until_ms;
	_Atomic bool is_leader;
	_Atomic bool is_voter;
	_Atomic unsigned voters;
	_Atomic unsigned nmembers_view;
};

/* Queue t for the Raft thread, in order. Takes ownership. Any thread. */
void node_post(struct node *n, struct node_task *t);

/* Return true if libraft still leads in n->lead_term. Within a step, n->lead
 * alone may be outdated. */
bool node_is_in_lead_term(struct node *n);

/* --- log_mark.c */

/* Install the wrappers. Call between adapter_init and raft_init. */
void node_mark_wrap(struct node *n);
/* Record that the command entry at is committed. */
void node_mark_commit(struct node *n, struct log_position at);

/* --- failover.c */

/* End an early election if the term has changed, the leader has reconnected or
 * the ordinary election timeout has passed. */
void node_failover_check(struct node *n);

/* --- queue.c */

void node_queue_init(struct node *n);
/* Fail every queued or submitted proposal, once the thread has ended. */
void node_queue_stop(struct node *n);
/* Return true if the log has refused entries for longer than segment allocation
 * can explain. */
bool node_log_is_full(struct node *n);
/* Update n->store_full for a store of this size. */
void node_check_store(struct node *n, uint64_t bytes);
/* Update n->quorum from the latest reports. */
void node_check_quorum(struct node *n);
/* Submit waiting proposals, or forward them to the leader. */
void node_pump(struct node *n);
/* Move proposals awaiting a retry to the front of the queue. */
void node_retry(struct node *n);
void node_expire(struct node *n);
/* Propose to trim the history if that is due. */
void node_check_history(struct node *n);
void node_time_out(struct node *n);
void node_refuse_growth(struct node *n);
/* Remove and return the batch of an entry that this process proposed, or
 * NULL. */
struct proposal_batch *node_take_batch(
    struct node *n, uint64_t index, uint64_t seq);

/* --- fsm.c */

void node_fsm_init(struct node *n);
/* Set libraft's snapshot threshold. Called on every tick. */
void node_plan_snapshot(struct node *n);
bool node_can_accept(uint64_t from_id, uint64_t need, void *arg);
/* Advance the apply thread past barriers and configuration entries. */
void node_skip_applied(struct node *n);

/* --- truncate.c */

uint64_t node_first_index(const struct node *n);
/* Return the least number of entries up to index that the pending truncation
 * retains. */
uint64_t node_retain_min(struct node *n, uint64_t index);
/* Return index, or the match index of a reachable follower if that is lower. */
uint64_t node_lowest_match(struct node *n, uint64_t index);
/* End a pending truncation if it is complete or late. Called on every tick. */
void node_check_truncation(struct node *n);

/* --- member.c */

void node_member_init(struct node *n);
/* Format the id, predecessor, name and address of m for the Raft configuration.
 * libraft requires unique addresses. */
void node_put_address(const struct msg_member *m, char out[NODE_ADDRESS_LEN]);
void node_publish_members(struct node *n);
void node_stamp_append(void *arg);
void node_member_tick(struct node *n);
/* Leader only: return true if a follower is catching up and compaction could
 * discard entries that it still needs. */
bool node_is_followed(struct node *n);
/* Return true if id sent a Raft message within two election timeouts. */
bool node_is_reachable(struct node *n, uint64_t id);
/* Send the commit index to the followers that lack it, now or after a delay. */
void node_announce_commit(struct node *n);
/* Announce commits to follower id without delay until index is reached. */
void node_set_awaited(struct node *n, uint64_t id, uint64_t index);

/* --- change.c */

/* Fail the current change if libraft has silently dropped it. */
void node_check_op(struct node *n);
/* Re-evaluate a change that is waiting for its quorum check. */
void node_retry_op(struct node *n);
/* Leader only: return true if new entries must wait for a promotee. */
bool node_is_throttled(struct node *n);

#endif
