/* SPDX-License-Identifier: Apache-2.0
 *
 * A model of three machines, on which the daemon's policies make the decisions.
 *
 * The model supplies the environment: files, an abstract Raft (raft.c), and the
 * code that gathers facts and acts on verdicts (node.c). Each function names
 * the part of the daemon that it stands for. Steps are atomic, and running
 * nodes can reach each other. Every write is a blob with one chunk
 * of its own. */
#ifndef TALLY_TESTS_SAFETY_WORLD_H
#define TALLY_TESTS_SAFETY_WORLD_H

#include "daemon/util/restart.h"
#include "wire/replication/msg.h"

enum { NODES = 3, LOG_MAX = 48, MEMBERS_MAX = 6, CONFIGS_MAX = 48 };

typedef uint32_t write_set; /* also the chunks of these writes */

struct member {
	uint8_t id, replaces, role;
	uint8_t machine; /* determines the name and the address */
};

struct config {
	unsigned n;
	struct member m[MEMBERS_MAX];
};

struct entry {
	uint64_t seq; /* 0 unless it is a write */
	write_set write;
	uint8_t term;
	uint8_t config; /* in effect from here on; an index of world.configs */
};

struct history {
	unsigned last;
	struct entry at[LOG_MAX]; /* at[0] is zero */
};

struct raft_files {
	struct history log;
	unsigned term, snapshot_index; /* the entries up to it are deleted */
	bool is_corrupt;
};

struct peers_file {
	uint8_t self, cluster, config;
	bool has_joined, is_admitted, is_founding, is_superseded;
};

struct disk {
	uint8_t id, next_id, cluster, secret;
	struct history store;
	bool is_store_corrupt;
	struct raft_files raft;
	struct {
		unsigned last_index;
		struct log_position committed, appended;
	} mark;
	struct peers_file peers;
	write_set chunks;
	write_set quarantine; /* not marked as redundant */
};

enum state { DOWN, IN_RAFT, GUEST, FETCHING, HELD };

struct node {
	struct disk disk;
	enum state state;
	const struct node *leader; /* itself, if it leads */
	uint64_t seq;
	struct log_position tail;     /* see struct log_mark */
	struct log_position reported; /* see cluster_lineage_receive */
	unsigned heard; /* machines that responded since the start */
	bool is_removed, is_diverged, has_sign;
	/* Until Raft starts. */
	struct msg_join join;
	struct log_position newest;
	bool is_bounded;
	uint8_t known; /* the configuration that a guest contacts */
};

/* Circumstances that must not matter for safety. */
enum variant {
	STATUS_FIRST = 1 << 0, /* status messages overtake Raft's */
	SHORT_LOG = 1 << 1,    /* followers that lag need a snapshot */
	NAMED = 1 << 2,        /* --name and --node-id are set */
	TERM_REUSED = 1 << 3,  /* an election followed the older copies */
	UNCONFIRMED = 1 << 4,  /* only the leader knew of the last commit */
	TWO_WRITES = 1 << 5,   /* instead of one */
	REELECTION = 1 << 6,   /* an election follows, and then more writes */
	BLOBS_APART = 1 << 7,  /* an older copy has the current chunks */
	VARIANTS = 1 << 8,
};

enum guard {
	GUARD_LOG_MISSING,
	GUARD_LOG_CORRUPT,
	GUARD_STORE_CORRUPT,
	GUARD_FILES_RETURN,
	GUARD_DISCOVER,
	GUARD_SIGN,
	GUARD_WHOLE_LIST,
	GUARD_SUPERSEDE,
	GUARD_JOIN_CONFLICT,
	GUARD_JOIN_BEHIND,
	GUARD_WAS_MEMBER,
	GUARD_NEW_ID,
	GUARD_CONTRADICTS,
	GUARD_TRUNCATE,
	GUARD_EPOCH_FOLLOWS,
	GUARD_SNAPSHOT_STORE,
	GUARD_SNAPSHOT_LOG,
	GUARD_SAME_POSITION,
	GUARD_STATUS_CONFLICT,
	GUARD_REPAIR_SOURCE,
	GUARD_REDUNDANT,
	GUARD_KEEP_CHUNKS,
	GUARD_HEAR_VOTERS,
	GUARD_HELD_CHUNKS,
	GUARD_MAY_VOTE,
	GUARD_MAY_LEAVE,
	GUARD_TOLERATED,
	GUARDS
};

enum violation {
	NO_VIOLATION,
	LOST_WRITE,
	LOST_CHUNK,
	TWO_CLUSTERS,
	WRONG_DATA,
	NO_RECOVERY,
	REMOVED_RETURNS,
	UNFIT_VOTER,
};

struct world {
	struct node nodes[NODES];
	struct config configs[CONFIGS_MAX]; /* configs[0] is empty */
	unsigned nconfigs, nids, nclusters, nepochs, nwrites;
	bool has_founder; /* machine 0 has no --join, and the others join it */
	unsigned variant; /* enum variant */
	unsigned favourite; /* the machine that campaigns first */
	bool is_link_slow;  /* no chunk is fetched */
	bool has_changed;   /* in this round */
	unsigned disabled;  /* a set of enum guard */
	/* What only the checks may read. */
	write_set committed, first_writes, writes_left, chunks_left;
	write_set unwitnessed;    /* see find_unwitnessed */
	uint64_t used_ids;        /* have had a log in the first cluster */
	enum violation violation; /* the first */
	const char *step;         /* at which it occurred */
};

#define EACH_NODE(n, w)                                                        \
	struct node *n = (w)->nodes;                                           \
	n < (w)->nodes + NODES;                                                \
	n++
#define EACH_MEMBER(x, c)                                                      \
	const struct member *x = (c)->m;                                       \
	x < (c)->m + (c)->n;                                                   \
	x++

static inline bool is_on(const struct world *w, enum guard guard)
{
	return !(w->disabled >> guard & 1);
}

/* --- raft.c */

write_set history_writes(const struct history *h, unsigned after);
struct log_position history_position(const struct history *h);
enum lineage_relation history_relate(
    const struct history *h, struct log_position at);
/* Return the last entry that the node knows to be committed. */
struct log_position raft_position(const struct node *n);
const struct config *raft_config(const struct world *w, const struct node *n);
const struct member *config_find(const struct config *c, uint64_t id);
/* Return the node that runs Raft as m and accepts from's connections. */
struct node *raft_reach(
    struct world *w, const struct node *from, const struct member *m);
bool raft_is_serving(struct world *w, const struct node *n);
void raft_bootstrap(struct world *w, struct node *n);
/* Add or update m, or remove it. Returns true if that was committed. */
bool raft_change(
    struct world *w, struct node *leader, struct member m, bool remove);
void raft_write(struct world *w, struct node *leader, bool is_confirmed);
void raft_step(struct world *w, struct node *n);

/* --- node.c */

void node_boot(struct world *w, struct node *n, enum restart_cause cause);
void node_halt(struct world *w, struct node *n);
bool node_remove(struct world *w, struct node *leader, uint64_t id);
unsigned node_tolerated(struct world *w, struct node *leader);
void node_exchange_status(struct world *w, struct node *n);
void node_step(struct world *w, struct node *n);
void node_collect(struct world *w, struct node *n);

/* --- test_safety.c */

void check_that(
    struct world *w, bool holds, enum violation v, const char *step);
/* Call after a step that deletes writes or chunks. */
void check_copies(struct world *w, write_set excused, const char *step);
void check_bootstrap(struct world *w, const struct node *n);

#endif
