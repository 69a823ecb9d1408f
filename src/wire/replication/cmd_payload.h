/* SPDX-License-Identifier: Apache-2.0
 *
 * The payloads of struct cmd (cmd.h): what a command, or a family of commands,
 * has besides the shared members. Each struct is named after its command.
 *
 * The table cmd_payloads in cmd.c lists the members that each command encodes.
 * The state machine validates their values. */
#ifndef TALLY_WIRE_REPLICATION_CMD_PAYLOAD_H
#define TALLY_WIRE_REPLICATION_CMD_PAYLOAD_H

#include "base/bytes.h"
#include "wire/quota.h"

enum { CMD_PAYLOAD_SIZE = 256 }; /* no payload is larger in memory */

/* --- entries */

struct cmd_set {
	bool keeps_ttl; /* of an existing entry */
	bool in_place;  /* an edit, which keeps the entry's generation */
	/* Of a blob: items of wire/record/chunk_patch.h for the history. An
	 * idempotent retry may differ in them. */
	struct tally_bytes patches;
};

struct cmd_unlink {
	bool keeps_parents; /* even automatic ones that become empty */
};

struct cmd_bump {
	int64_t increment;
};

struct cmd_write_at {
	int64_t offset;
};

struct cmd_truncate {
	uint64_t size;
};

struct cmd_mkdir {
	bool may_exist; /* then it succeeds without a change */
};

struct cmd_mknod {
	uint32_t kind; /* enum tally_kind */
	uint64_t rdev; /* device number */
};

/* The new name of an entry, addressed like the entry itself. */
struct cmd_target {
	struct tally_bytes key;
	uint64_t at;
	uint64_t parent;
	/* Only for CMD_RENAME. */
	bool no_replace;  /* TALLY_EEXIST if the target exists */
	bool is_exchange; /* swap the two entries */
};

enum cmd_mask {
	CMD_M_MODE = 1 << 0,
	CMD_M_UID = 1 << 1,
	CMD_M_GID = 1 << 2,
	CMD_M_MTIME = 1 << 3,
	CMD_M_SIZE = 1 << 4,
	CMD_M_TTL = 1 << 5,
	CMD_M_ATIME = 1 << 6,
	CMD_M_ALL = (1 << 7) - 1,
};

/* The mode, owner and TTL are those in struct cmd. */
struct cmd_setattr {
	uint32_t mask; /* enum cmd_mask: the attributes to change */
	uint64_t size;
	int64_t mtime_ns;
	int64_t atime_ns;
	bool keeps_setgid; /* CMD_M_MODE does not clear that bit */
};

struct cmd_xattr {
	struct tally_bytes name;
	struct tally_bytes value;
	bool create_only;  /* TALLY_EEXIST if the attribute exists */
	bool replace_only; /* TALLY_ENODATA if it does not */
	bool removes;      /* remove it rather than set it */
};

struct cmd_compare {
	bool must_be_missing; /* instead of the usual preconditions */
};

struct cmd_transaction {
	struct tally_bytes steps; /* see cmd_txn_decode */
	bool has_else; /* otherwise a failed comparison is TALLY_ECOMPARE */
};

/* The retention of the topic, which is the configuration of the proposing node
 * like the TTL of the events. 0 = unlimited. */
struct cmd_publish {
	uint64_t max_events;
	uint64_t max_bytes;
};

/* The length of an item of CMD_CHUNKS that is no chunk, but records a client's
 * right to one. It is free of charge, and need not be indexed already. */
#define CMD_CHUNK_GRANT UINT32_MAX
/* Likewise for one that must be indexed already. */
#define CMD_CHUNK_GRANTED (CMD_CHUNK_GRANT - 1)

/* By how many quarters a claim may exceed QUOTA_CHURN. A database needs
 * overwrites for its rollback, and then cuts its journal or writes zeros. */
enum cmd_margin { CMD_MARGIN_NONE, CMD_MARGIN_OVERWRITE, CMD_MARGIN_ERASE };

/* Add chunks to the tenant's index, or restart their grace periods. At
 * QUOTA_CHURN, a new one is refused. If there is none, the result has a number:
 * 1 at that limit, where the chunks must not be stored again, and else 0. */
struct cmd_chunks {
	struct tally_bytes items; /* of CMD_CHUNK_LEN bytes each */
	uint64_t grace_ms;
	uint64_t blob_size;   /* so far; refused if it exceeds the quota */
	bool must_be_indexed; /* TALLY_ENOTFOUND for a chunk that is new */
	uint32_t margin;      /* enum cmd_margin */
	/* If the first item is stored as a patch: the hash of its base, and the
	 * bytes that it takes. */
	struct tally_bytes base;
	uint32_t patch_cost;
};

/* Remove the entries that are due or, in the cache namespace, evict entries. */
struct cmd_expire {
	int64_t max_entries;
	uint64_t cache_bytes; /* the size at which eviction stops */
};

/* --- sessions and locks */

struct cmd_session {
	uint64_t id;
	uint32_t uid; /* of its owner; 0 may use any session of the tenant */
	/* To open one. */
	uint64_t lease_ms;
	struct tally_bytes holder; /* a name for listings */
	/* CMD_SESSION_RENEW: the locks and unlocks that the client has seen
	 * succeed. Fewer mean that the store has been rolled back. */
	uint64_t min_changes;
	/* CMD_SESSION_EXPIRE: the count at which the leader found it due. */
	uint64_t renewals;
};

struct cmd_lock {
	struct cmd_session session; /* with the ID 0, CMD_LOCK opens one */
	uint64_t owner;             /* distinguishes holders in a session */
	bool is_posix;              /* fcntl(2) rather than flock(2) */
	uint64_t start; /* first byte; 0 with end 0 = the whole file */
	uint64_t end;   /* last byte */
	/* The client's number for a request that waits on a conflict, or 0.
	 * CMD_UNLOCK cancels that request. */
	uint64_t wait;
	/* Only for CMD_LOCK. */
	bool is_shared;
	uint32_t pid;
	struct tally_bytes user, command; /* their names, for display */
	uint64_t reclaim; /* an expired session that held the lock, or 0 */
};

/* --- tenants */

struct cmd_limits {
	uint32_t mask;        /* 1 << enum quota for each limit to set */
	uint64_t max[QUOTAS]; /* 0 = unlimited */
	/* Only for CMD_LIMITS: end the existing API keys and subscriptions. */
	bool revokes;
	int64_t origin; /* only for CMD_TENANT_CREATE; see struct fsm_tenant */
};

/* Store a node's number of subscribers at the key TENANT/NODE. */
struct cmd_slots {
	uint64_t count;
	uint64_t limit; /* for all nodes together; 0 = none */
};

struct cmd_clear {
	int64_t max_entries;
};

struct cmd_tenant_delete {
	uint64_t created; /* revision; a later tenant of that name is spared */
	int64_t max_records;
};

/* --- the history */

struct cmd_history_limits {
	bool sets_age;
	bool sets_bytes;
	uint64_t max_age_s;
	uint64_t max_bytes;
};

struct cmd_history_trim {
	int64_t
	    now_ns; /* from which ages count; at most the log entry's time */
};

struct cmd_history_gap {
	uint32_t action; /* enum history_action */
};

/* An upload in parts; see fsm/undo/fsm_tree.c. */
struct cmd_tree {
	uint64_t id;
	uint64_t parts;           /* that precede this command */
	struct tally_bytes items; /* see wire/record/stage.h */
	bool only_removes;        /* so a full store admits these items */
	bool is_for_restore;      /* CMD_TREE_STAGE: rather than for an apply */
	/* That a commit expects of the scope. It may be empty if only_removes,
	 * and the commit is then a batch of a deletion. */
	struct tally_bytes digest;
};

/* One batch of a large revert; see fsm/undo/undo.h. */
struct cmd_batch {
	/* The revision at which the revert was first planned, or 0 if it is
	 * atomic. Whatever has changed since then is left alone. */
	uint64_t base;
	uint64_t planned; /* the same, or that at which it was resumed */
	/* The revision of the first batch, or 0 if none has been applied. The
	 * batches of a deletion have only this; see struct cmd_tree. */
	uint64_t first;
	/* The struct undo_summary of the earlier batches, encoded. If this is
	 * empty, the command is no batch, and selects as usual. */
	struct tally_bytes totals;
	struct tally_bytes items; /* see undo_batch_put */
	bool has_more;
	struct tally_bytes request; /* the client's idempotency key, if any */
};

/* The commands that share the planner of fsm/undo/undo.h, which may read all of
 * these members. Without a tenant, a revert or restore covers all tenants. */
struct cmd_undo {
	uint32_t policy; /* enum undo_policy */
	bool omits_keys; /* leave that namespace as it is */
	bool omits_blobs;
	/* The revision of a backup that has what is overwritten, so that the
	 * history need not retain it; 0 = none. */
	uint64_t saved_revision;
	/* The bytes that the proposer's plan writes. The leader reserves them,
	 * so that the nodes need not plan once only to defer the command. */
	uint64_t planned_writes;

	/* CMD_RESTORE, CMD_REVERT: the points and revisions as the client gave
	 * them. A retry must repeat these, but may resolve them differently. */
	struct tally_bytes points;
	uint64_t revision; /* CMD_RESTORE: the state to return to */

	/* CMD_REVERT: the changes must meet all of these. */
	uint64_t first;            /* revision; 0 = the oldest retained */
	uint64_t last;             /* revision */
	struct tally_bytes ranges; /* of UNDO_RANGE_LEN bytes; empty = any */
	struct tally_bytes author; /* empty = any */
	uint64_t key_revision;     /* that created the caller's API key, or 0 */
	struct cmd_batch batch;

	struct cmd_tree tree; /* CMD_TREE_*, CMD_RESTORE_COMMIT */
	/* Not encoded: the items of all parts, for stage_keyed_take. Set for
	 * the plan of a commit. */
	struct tally_bytes targets;
};

/* --- rollouts and the cluster */

struct cmd_rollout_report {
	struct tally_bytes report; /* see wire/record/rollout.h */
	uint32_t instance;         /* distinguishes the processes of a mirror */
	uint64_t lease_ms;         /* of a turn */
};

struct cmd_rollout_control {
	uint32_t verb; /* ROLLOUT_PAUSE, ROLLOUT_RESUME or ROLLOUT_FORGET */
};

struct cmd_heads {
	struct tally_bytes rows; /* see wire/record/head.h */
	/* For each of them, the row that it must replace, or be skipped. */
	struct tally_bytes expected;
	uint64_t removed_node; /* whose rows are deleted first, or 0 */
};

/* Record how many voters the cluster should have. */
struct cmd_voters {
	uint32_t count; /* at most UINT8_MAX */
	bool may_lower; /* otherwise a higher number remains */
};

struct cmd_format {
	uint32_t version; /* of the log from now on, unless it is lower */
};

#endif
