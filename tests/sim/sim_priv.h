/* SPDX-License-Identifier: Apache-2.0
 *
 * Internal simulator state: the cluster, its nodes and its clients.
 */
#ifndef TALLY_TESTS_SIM_PRIV_H
#define TALLY_TESTS_SIM_PRIV_H

#include <raft.h>

#include "daemon/consensus/workarounds.h"
#include "fsm/fsm.h"
#include "fsm/history/history.h"
#include "lib/audit.h"
#include "lib/gen.h"
#include "sim/sim.h"
#include "sim/simio.h"
#include "store/store.h"

enum {
	SIM_NODES = SIMIO_SERVERS_MAX,
	SIM_CLIENTS = 4,
	SIM_CLIENT_OPS_MAX = 60,
	SIM_STEPS = 600,
	SIM_ENTRIES_MAX = 8192,
	SIM_TERMS_MAX = 4096,
	SIM_OPS_MAX = 5,
	SIM_HEAL_MS = 240000,
	SIM_MAP_BYTES = 256 << 20,
	SIM_DESC_LEN = 48,
	SIM_NS_PER_MS = 1000000,
};

/* A proposed log entry, like the daemon's struct proposal_batch. */
struct sim_batch {
	struct list node;
	struct raft_apply req;
	struct sim_node *owner;
	uint64_t seq;
	struct sim_client *client; /* the waiting client, or NULL */
	uint32_t client_op;        /* its position in the batch */
	unsigned client_number;
};

struct sim_client {
	unsigned id;
	unsigned number; /* of its next operation */
	unsigned bumps;  /* how many were done */
	bool is_created[SIM_CLIENT_OPS_MAX];
	bool is_busy; /* awaiting a response */
	bool is_repeat;
	char key[16];
	char idem[12];
};

struct sim_node {
	unsigned index;
	struct raft raft;
	struct adapter adapter;
	struct raft_fsm vtable;
	struct raft_tracer tracer; /* with $TEST_SIM_TRACE */
	char *dir;
	struct store *store;
	struct fsm *fsm;
	struct store_txn *txn; /* open group, NULL between groups */
	uint64_t applied;      /* of the store, with the open group */
	bool may_lose_commit;  /* the newest is not synced */
	int64_t skew_ms;       /* of its clock */
	uint64_t seq;          /* reset on restart, as in tallyd */
	struct list batches;
	raft_term barrier_term;
	raft_index barrier_index;
	raft_term ready_term;
	uint64_t announced;         /* highest commit index that it has sent */
	struct raft_change *change; /* in progress, or NULL */
	raft_time gone_until;       /* ends adapter.is_leader_gone */
	raft_time busy_until;       /* its apply queue is full */
	bool is_fetching;           /* snapshot transfer */
	unsigned fetch_from;
	raft_time fetch_due;
	raft_time pinned_until; /* no compaction during a transfer */
	unsigned executed;
};

/* An entry as the first node executed it. */
struct sim_entry {
	uint8_t *p; /* NULL: not a command */
	size_t len;
	bool is_done;
	uint8_t results[32];          /* hash of its results */
	struct state_hash hash;       /* after it */
	struct history_state history; /* likewise */
};

/* A read that waits for a majority. */
struct sim_read {
	bool is_open;
	unsigned node;
	raft_term term;
	uint64_t index; /* read index */
	uint64_t need;  /* minimum correct index */
	bool confirmed[SIM_NODES];
};

struct sim {
	enum sim_flaw flaw;
	struct simio io;
	struct gen gen;
	uint32_t trouble;  /* of 100 events */
	unsigned founders; /* the first nodes are the initial members */
	struct sim_node nodes[SIM_NODES];
	raft_id leaders[SIM_TERMS_MAX]; /* by term */
	struct sim_client clients[SIM_CLIENTS];
	struct sim_entry log[SIM_ENTRIES_MAX];
	uint64_t last;     /* highest index executed anywhere */
	uint64_t acked;    /* highest acknowledged index */
	uint64_t followed; /* highest index executed by a follower */
	unsigned proposer; /* node read by the generator */
	struct sim_read read;
	struct sim_stats stats;
	char violation[256];
};

extern struct sim *sim;

/* Record a violation; only the first is reported. */
void sim_violation(const char *fmt, ...) __attribute__((format(printf, 1, 2)));
#define SIM_CHECK(cond, ...)                                                   \
	do {                                                                   \
		if (!(cond))                                                   \
			sim_violation(__VA_ARGS__);                            \
	} while (0)

struct raft *sim_raft(unsigned i);
raft_time sim_now(void);
unsigned sim_voters(const struct raft_configuration *c);
bool sim_is_running(unsigned i);

/* sim_node.c */
void node_init(struct sim_node *n, unsigned index);
void node_fini(struct sim_node *n);
void node_open(struct sim_node *n);
/* Crash the node; is_cut simulates a power failure. */
void node_crash(struct sim_node *n, bool is_cut);
void node_commit(struct sim_node *n);
void node_fetch(struct sim_node *n);
/* Implements adapter.can_accept. */
bool node_may_accept(uint64_t from_id, uint64_t need, void *arg);
/* Replay the log into a new store and the model, and return the digest. */
void node_replay(uint8_t out[AUDIT_DIGEST_LEN]);
/* Digest a store after normalizing its applied index. */
void node_digest(struct sim_node *n, uint8_t out[AUDIT_DIGEST_LEN]);

/* sim_client.c */
void client_init(struct sim_client *c, unsigned id);
/* Build the client's next operation, valid until c changes. */
void client_op(struct sim_client *c, struct cmd *out);
void client_result(
    struct sim_client *c, unsigned number, const struct cmd_result *r);
/* Report an unknown outcome for the operation with this number. */
void client_unknown(struct sim_client *c, unsigned number);
struct sim_client *client_idle(bool only_open);
/* Check that all acknowledged operations are in the store. */
void client_check(struct store_txn *t);
void sim_propose(struct sim_node *n, uint32_t n_random);
void read_event(void);

#endif
