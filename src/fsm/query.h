/* SPDX-License-Identifier: Apache-2.0
 *
 * Queries on the replicated state. They run on the thread that owns the
 * transaction. Returned strings point into the store and are valid until it
 * ends. Functions return 0, TALLY_ENOTFOUND or a store error unless noted. A
 * nonzero result from a callback stops the iteration and is returned.
 */
#ifndef TALLY_FSM_QUERY_H
#define TALLY_FSM_QUERY_H

#include "fsm/fsm.h"
#include "fsm/history/history.h"
#include "fsm/tenant/tenant.h"
#include "store/store.h"
#include "wire/record/chunk_patch.h"
#include "wire/attr.h"
#include "wire/record/entry.h"
#include "wire/record/lock.h"
#include "wire/quota.h"
#include "wire/record/rollout.h"

/* The namespace and tenant of a query. A tenant that is not active has ID 0
 * and is empty. */
struct query_scope {
	enum tally_space space;
	uint32_t tenant;
	uint64_t max[QUOTAS]; /* limits of the tenant, 0 = none */
	uint64_t ended;       /* older API keys and subscriptions are revoked */
	uint64_t created;     /* the tenant's first revision; see tenant.h */

	/* Zero after query_scope; the caller may set them. */
	int64_t now_ms;   /* hide entries that have expired by this time */
	uint32_t dir_uid; /* owner to report for directories without a record */
	uint32_t dir_gid;
	/* query_resolve prefers a name that this caller may use. */
	const struct cmd_caller *caller;
	/* Read this past state of keys or blobs. The queries on entries then
	 * also fail with TALLY_ERANGE, and a value is valid only until the next
	 * one is read. Listings pass over gaps. */
	struct history_view *past;
	bool omits_values; /* query_prefix need not provide them */
};

struct query_limits {
	uint64_t used[QUOTAS]; /* 0 for subscribers, rates and churn */
	uint64_t max[QUOTAS];  /* 0 = no limit */
};

int query_scope(struct store_txn *t, enum tally_space space,
    struct tally_bytes tenant, struct query_scope *out) TALLY_MUST_CHECK;
/* Get the record at path. */
int query_entry(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes path, struct entry *out) TALLY_MUST_CHECK;
/* Get the attributes of path, which may also be an implicit directory or the
 * root (the empty path). */
int query_stat(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes path, struct tally_attr *out) TALLY_MUST_CHECK;
/* Replace *path, which is relative to the entry with inode number "at", by the
 * full path, built in buf. buf may be where *path is. Does nothing if at is 0.
 * Returns TALLY_ESTALE if the scope has no such inode,
 * or TALLY_ENAMETOOLONG. */
int query_resolve(struct store_txn *t, const struct query_scope *s, uint64_t at,
    uint8_t buf[TALLY_PATH_MAX], struct tally_bytes *path) TALLY_MUST_CHECK;
/* Get the names of an inode for entry_names_take; *out is empty if it does not
 * exist. */
int query_names(struct store_txn *t, uint64_t ino,
    struct tally_bytes *out) TALLY_MUST_CHECK;

enum { QUERY_SEARCH = 1, QUERY_WRITE = 2, QUERY_READ = 4 };
/* Check the permission bits of one entry. Returns 0 or TALLY_EACCES. */
int query_check_mode(const struct cmd_caller *caller,
    const struct tally_attr *a, unsigned want) TALLY_MUST_CHECK;
/* Like access(2), for a caller with CMD_CALLER_CHECK_MODES: returns 0,
 * TALLY_EACCES or TALLY_ENOTFOUND. Returns 0 for any other caller. In a past
 * state, the path and its ancestors must grant the right under both the modes
 * of that time and the present ones of the same paths, and must pass
 * history_check_departures. A missing entry passes. */
int query_access(struct store_txn *t, const struct query_scope *s,
    const struct cmd_caller *caller, struct tally_bytes path,
    unsigned want) TALLY_MUST_CHECK;
/* Likewise in a past state, for only the last component of the path. */
int query_access_past_component(struct store_txn *t,
    const struct query_scope *s, const struct cmd_caller *caller,
    struct tally_bytes path, unsigned want) TALLY_MUST_CHECK;
/* Check that the caller could learn of path by listing directories, given that
 * it has supplied the first `named` bytes. Returns 0, TALLY_EACCES or a store
 * error, whether or not path exists. */
int query_access_listed(struct store_txn *t, const struct query_scope *s,
    const struct cmd_caller *caller, struct tally_bytes path,
    size_t named) TALLY_MUST_CHECK;
/* Check that the caller could open an inode of the tenant, in any namespace,
 * with at least one of the rights in want. A removed file has the modes of
 * query_removal, and passes without them. */
int query_access_ino(struct store_txn *t, const struct query_scope *s,
    const struct cmd_caller *caller, uint64_t ino,
    unsigned want) TALLY_MUST_CHECK;
/* Check that the caller may now add, remove or replace the name, whose missing
 * parents it would create. Refuses with TALLY_EACCES or TALLY_EPERM. */
int query_access_name(struct store_txn *t, const struct query_scope *s,
    const struct cmd_caller *caller, struct tally_bytes path) TALLY_MUST_CHECK;
typedef int (*query_child_fn)(
    struct tally_bytes name, const struct tally_attr *attr, void *arg);
/* Visit the children of dir whose names sort after "after", in name order. */
int query_list(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes dir, struct tally_bytes after, query_child_fn on_child,
    void *arg) TALLY_MUST_CHECK;
typedef int (*query_entry_fn)(
    struct tally_bytes path, const struct entry *e, void *arg);
/* Visit the non-directories whose paths start with prefix and sort after
 * "after". */
int query_prefix(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes prefix, struct tally_bytes after,
    query_entry_fn on_entry, void *arg) TALLY_MUST_CHECK;
typedef int (*query_change_fn)(const struct fsm_change *c, void *arg);
/* Visit the changes after revision from. Returns TALLY_ERANGE if some have been
 * discarded; *out_oldest is the oldest retained revision. */
int query_changes(struct store_txn *t, uint64_t from, uint64_t *out_oldest,
    query_change_fn on_change, void *arg) TALLY_MUST_CHECK;
/* Get the change that last removed a name of the tenant's file ino, in any
 * namespace. Returns TALLY_ENOTFOUND if the feed no longer has it. */
int query_removal(struct store_txn *t, const struct query_scope *s,
    uint64_t ino, struct fsm_change *out) TALLY_MUST_CHECK;
/* A topic of events, positions as in topic.h. */
struct query_topic {
	uint64_t begin;  /* start of the oldest retained event */
	uint64_t end;    /* end of the newest */
	uint64_t events; /* number retained */
	struct tally_attr attr;
};
int query_topic(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes name, struct query_topic *out) TALLY_MUST_CHECK;
/* Visit the blocks of a topic that end after position from. */
typedef int (*query_event_fn)(
    uint64_t begin, const struct entry *block, void *arg);
int query_events(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes name, uint64_t from, query_event_fn on_block,
    void *arg) TALLY_MUST_CHECK;
/* Get the position at which the first event of a topic after a revision began,
 * even if it has been deleted. Returns TALLY_ENOTFOUND if there was none, or
 * TALLY_ERANGE if a bounded search of the change feed cannot determine that. */
int query_first_event(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes name, uint64_t revision, uint64_t *out) TALLY_MUST_CHECK;
/* If *position is from before the last restore or recovery, and that has not
 * lost its event, raise it as that has raised the topic's positions. */
int query_event_position(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes name, uint64_t *position) TALLY_MUST_CHECK;
/* Get the total numbers of sessions, grants and waits. */
int query_lock_counts(
    struct store_txn *t, struct lock_counts *out) TALLY_MUST_CHECK;
/* Get a session. Returns TALLY_ESESSION if it does not exist. */
int query_session(struct store_txn *t, uint64_t id,
    struct lock_session *out) TALLY_MUST_CHECK;
int query_sessions(struct store_txn *t,
    int (*on_session)(const struct lock_session *s, void *arg),
    void *arg) TALLY_MUST_CHECK;
typedef int (*query_lock_fn)(
    enum lock_kind kind, uint64_t ino, const struct lock_entry *e, void *arg);
/* Open the record of a file or a name. Without one, *out has no entries. */
int query_lock_record(struct store_txn *t, enum lock_kind kind, uint64_t ino,
    struct lock_reader *out) TALLY_MUST_CHECK;
int query_locks(struct store_txn *t, enum lock_kind kind, uint64_t ino,
    query_lock_fn on_lock, void *arg) TALLY_MUST_CHECK;
int query_session_locks(struct store_txn *t, uint64_t id, query_lock_fn on_lock,
    void *arg) TALLY_MUST_CHECK;
/* Visit all locks of each file on which one of the tenant's sessions has any,
 * in order of the inode numbers. */
int query_tenant_locks(struct store_txn *t, uint32_t tenant,
    query_lock_fn on_lock, void *arg) TALLY_MUST_CHECK;
/* Find the grant with the lowest offset that conflicts with want, as F_GETLK
 * does. */
int query_lock_test(struct store_txn *t, enum lock_kind kind, uint64_t ino,
    const struct lock_entry *want, struct lock_entry *out) TALLY_MUST_CHECK;
/* Get the highest fencing number among a file's holders. Returns TALLY_ENODATA
 * if it is not locked. */
int query_fence(
    struct store_txn *t, uint64_t ino, uint64_t *out) TALLY_MUST_CHECK;
int query_limits(struct store_txn *t, struct tally_bytes tenant,
    struct query_limits *out) TALLY_MUST_CHECK;
/* Get the number of seconds before now_ns for which the tenant's writes still
 * have all their idempotency records. */
int query_idem_window(struct store_txn *t, struct tally_bytes tenant,
    int64_t now_ns, uint64_t *out_s) TALLY_MUST_CHECK;
/* Get the result that is saved under op's idempotency key, for any request of
 * its caller, or fail with TALLY_ENOTFOUND. The caller initializes out. */
int query_idem_result(struct store_txn *t, const struct cmd *op, int64_t now_ns,
    struct cmd_result *out) TALLY_MUST_CHECK;
/* Everything that a tenant holds in the replicated state. */
struct query_holdings {
	struct query_limits quotas;
	uint64_t loose_bytes;     /* of chunks that no blob references */
	uint64_t loose_bytes_max; /* 0 = no limit */
	uint64_t idem_bytes;      /* of idempotency records */
	uint64_t idem_bytes_max;
	uint64_t sessions;
	uint64_t locks; /* grants and waits */
};

typedef int (*query_holdings_fn)(
    struct tally_bytes tenant, const struct query_holdings *h, void *arg);

/* Find the name of the tenant with this ID; *out points into t. Searches all
 * tenants, and returns TALLY_ENOTFOUND if none has it. */
int query_tenant_name(
    struct store_txn *t, uint32_t id, struct tally_bytes *out) TALLY_MUST_CHECK;
/* Visit the active tenants, including the internal ones, in name order. */
int query_holdings(struct store_txn *t, query_holdings_fn on_tenant,
    void *arg) TALLY_MUST_CHECK;

/* Check that a blob of the tenant references the chunk, or that the tenant has
 * uploaded, retained or released it within grace_ms before s->now_ms. The
 * history does not count: it is read by path, under the modes. */
int query_chunk(struct store_txn *t, const struct query_scope *s,
    const uint8_t hash[BLOB_HASH_LEN], uint64_t grace_ms) TALLY_MUST_CHECK;

/* Get the base for a change to a chunk: the one that the tenant has recently
 * stored it with, or else the chunk itself. */
int query_chunk_base(struct store_txn *t, const struct query_scope *s,
    const uint8_t hash[BLOB_HASH_LEN], uint64_t grace_ms,
    struct chunk_base *out) TALLY_MUST_CHECK;

/* Get the tenant's usage of QUOTA_CHURN at now_ms, and the limit that applies
 * even if none is set. The usage may include chunks whose grace has ended. */
int query_churn(struct store_txn *t, struct tally_bytes tenant, int64_t now_ms,
    uint64_t grace_ms, uint64_t *out_used, uint64_t *out_max) TALLY_MUST_CHECK;
/* Get a number that starts at 1 and grows with each CMD_COLLECT. */
int query_chunk_epoch(struct store_txn *t, uint64_t *out) TALLY_MUST_CHECK;

/* Sum a tenant's subscribers over all nodes. s is the scope in which the counts
 * are stored. */
int query_slots(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes tenant, uint64_t *out) TALLY_MUST_CHECK;

/* Visit the rollouts whose keys start with prefix: each once with report NULL,
 * and then with each of its reports, unless that is too old at now_ms or its
 * API key has been revoked. */
typedef int (*query_rollout_fn)(const struct rollout *rollout,
    const struct rollout_report *report, void *arg);
int query_rollouts(struct store_txn *t, struct tally_bytes prefix,
    int64_t now_ms, query_rollout_fn on_record, void *arg) TALLY_MUST_CHECK;
/* Check that the caller may have these rights to the directory or file that a
 * rollout concerns. Returns as query_access does. */
int query_rollout_access(struct store_txn *t, const struct query_scope *s,
    const struct cmd_caller *caller, struct tally_bytes path,
    unsigned want) TALLY_MUST_CHECK;

/* Get the rows of the table of heads (wire/record/head.h),
 * which may be empty. */
int query_heads(struct store_txn *t, struct tally_bytes *out) TALLY_MUST_CHECK;

#endif
