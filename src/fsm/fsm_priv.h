/* SPDX-License-Identifier: Apache-2.0
 *
 * Internals of the state machine. Every change goes through the primitives
 * declared here, so that usage, indexes, the change feed and the state hash
 * stay consistent with the records.
 */
#ifndef TALLY_FSM_FSM_PRIV_H
#define TALLY_FSM_FSM_PRIV_H

#include "fsm/effect.h"
#include "fsm/fsm.h"
#include "fsm/history/history.h"
#include "fsm/query.h"
#include "wire/record/entry.h"
#include "wire/record/lock.h"

struct fsm_usage {
	uint64_t used[QUOTA_CACHE + 1];
};

/* Working copy of one file's locks. */
struct fsm_locks {
	enum lock_kind kind;
	uint64_t ino; /* or the lock_name_id() */
	uint8_t name[TALLY_PATH_MAX];
	size_t name_len; /* 0 for a file */
	uint32_t n;
	struct lock_entry v[FSM_LOCKS_CAP];
	uint32_t old_n; /* n when loaded */
	uint32_t old_waits;
	uint64_t was[FSM_LOCKS_CAP]; /* session IDs before and after */
	uint64_t is[FSM_LOCKS_CAP];
	/* The waits that were granted since it was loaded. */
	uint32_t served_n;
	struct lock_entry served[FSM_LOCKS_CAP];
};

/* A session with its name copied. */
struct fsm_session {
	struct lock_session s;
	uint8_t name[LOCK_NAME_MAX];
};

/* The measured effect of the current log entry, in bytes. */
struct fsm_meter {
	struct cmd_budget budget;
	uint64_t writes;
	uint64_t history_bytes;
	uint64_t history_changes;
	bool has_history; /* the entry has loaded its state */
	/* When the current command began. */
	uint64_t writes_before;
	uint64_t store_bytes_before;
	struct cmd_effect need; /* of the current command, if it is deferred */
};

/* Records of the history, cached while a log entry is applied. */
struct fsm_history {
	struct history_state state;
	bool has_state;
	bool is_state_dirty;
	uint32_t tenant; /* the selected one; 0 = none */
	struct history_account account;
	bool is_account_dirty;
	struct tally_buf gaps;
	struct tally_buf image;   /* scratch for a replaced entry */
	struct tally_buf encoded; /* scratch for the record being written */
};

/* What the current revision has added to the history. */
struct fsm_retained {
	uint32_t changes;
	uint64_t record_bytes;
	uint64_t chunk_bytes;
	bool is_planned; /* the whole revision is known to fit */
};

struct fsm {
	struct fsm_meter meter;
	struct fsm_history history;
	struct tally_buf record; /* scratch for the record being written */
	struct tally_buf value;  /* scratch for a new value */
	struct tally_buf chunks; /* scratch for the list of a replaced blob */
	struct fsm_locks name_locks;
	struct fsm_locks locks;
	uint64_t lock_events;
	uint64_t lease_starts;
	bool has_expired; /* some entry is overdue at this log entry's time */
	fsm_touch_fn on_touch; /* may be NULL */
	void *touch_arg;
	int64_t oldest_ns;       /* lower bound of change times; 0 = unknown */
	struct tally_buf staged; /* scratch for a staged record */
};

/* The context of one command or transaction. */
struct fsm_ctx {
	struct fsm *fsm;
	struct store_txn *txn;
	int64_t entry_ns;      /* earliest possible time: decides what is due */
	int64_t latest_ns;     /* latest possible time: deadlines start here */
	int64_t now_ns;        /* strictly increasing */
	int64_t file_time_ns;  /* for mtime and ctime */
	uint64_t revision;     /* 0 until the first change */
	uint32_t changes;      /* change records written under revision */
	enum cmd_type command; /* that causes the changes */
	uint64_t first_batch;  /* see struct history_change */
	struct fsm_retained retained;
	struct tally_bytes moved_to; /* while an undo moves an entry back */
	bool defers_links;           /* see fsm_link.c */
	struct tally_bytes patches;  /* of the CMD_SET being executed */
	enum tally_space space;
	struct fsm_tenant tenant;
	struct tally_bytes tenant_name;
	struct cmd_caller caller;
	struct fsm_usage usage;
	bool usage_loaded;
	bool usage_dirty;
	int64_t cached; /* change in cache size not yet stored */
};

/* The result of a lookup. */
struct fsm_entry {
	bool exists;
	struct entry e;         /* valid until the next change */
	struct tally_bytes raw; /* record as stored, likewise */
};

/* Return true if err is a local failure rather than a deterministic refusal.
 * The functions below return both kinds. */
bool fsm_is_local(int err);

int fsm_load(struct fsm_ctx *c, struct tally_bytes path, struct fsm_entry *out);
/* Check whether there are entries below path, which must not be the root. */
int fsm_has_children(struct fsm_ctx *c, struct tally_bytes path, bool *out);
/* Find the first path below path, valid until the next change, or return
 * TALLY_ENOTFOUND. */
int fsm_first_child(
    struct fsm_ctx *c, struct tally_bytes path, struct tally_bytes *out);
/* Return TALLY_ENOTDIR if an ancestor of path is not a directory, or
 * TALLY_ESTALE if ino is neither 0 nor the parent's inode number. */
int fsm_check_parents(struct fsm_ctx *c, uint64_t ino, struct tally_bytes path);

/* Return true if the entry has exceeded its budget. */
bool fsm_is_spent(const struct fsm *f);
/* Check that the command may have the further effect e, or return TALLY_EBUSY
 * to defer it. Call before the first change that would not be rolled back. */
int fsm_afford(struct fsm_ctx *c, struct cmd_effect e);
/* Likewise for replacing cur, which need not exist, with e. */
int fsm_afford_entry(struct fsm_ctx *c, struct tally_bytes path,
    const struct fsm_entry *cur, const struct entry *e);

/* Advance the state clock to at least the command's time. */
void fsm_clock(struct fsm_ctx *c);
/* Allocate the command's revision. Call before the first change. */
int fsm_touch(struct fsm_ctx *c);
/* Replace cur, which need not exist, with e. Checks the quota, sets revision,
 * version and ctime, and records the change, for all names of the file. If cur
 * does not exist and e has links, path becomes another name of e->ino. */
int fsm_store(struct fsm_ctx *c, struct tally_bytes path,
    const struct fsm_entry *cur, struct entry *e, enum fsm_change_kind kind,
    struct cmd_result *r);
/* Write fsm->record, the encoding of e, to one name that has been charged. */
int fsm_store_name(struct fsm_ctx *c, struct tally_bytes path,
    const struct fsm_entry *cur, const struct entry *e,
    enum fsm_change_kind kind);
int fsm_remove(struct fsm_ctx *c, struct tally_bytes path,
    const struct fsm_entry *cur, enum fsm_change_kind kind);
/* Check that a charge may go from was to is bytes. On TALLY_EQUOTA, fills in
 * the details in r. */
int fsm_check_quota(
    struct fsm_ctx *c, uint64_t was, uint64_t is, struct cmd_result *r);
/* Move a record without checking the quota or recording a change. */
int fsm_move(struct fsm_ctx *c, struct tally_bytes from, struct tally_bytes to,
    const struct fsm_entry *cur, struct entry *e);
int fsm_change_put(struct fsm_ctx *c, enum fsm_change_kind kind,
    struct tally_bytes path, struct tally_bytes from, const struct entry *e);
/* Update the times of path's parent, if it has a record. */
int fsm_touch_parent(struct fsm_ctx *c, struct tally_bytes path);

/* Add key to the names of e in the inode index, or remove it. */
int fsm_index_name(
    struct fsm_ctx *c, struct tally_bytes key, const struct entry *e, bool add);
/* Copy fsm->record, which was stored at path, to the file's other names. */
int fsm_links_spread(
    struct fsm_ctx *c, struct tally_bytes path, enum fsm_change_kind kind);
/* Make the records of an inode agree after it has gained or lost names. */
int fsm_links_recount(struct fsm_ctx *c, uint64_t ino);
/* Return the effect of a change on the file's other names. */
struct cmd_effect fsm_links_effect(
    const struct entry *was, const struct entry *is);

/* If path was the last entry below a directory of the cache that has no expiry
 * time, give the directory one. */
int fsm_expire_emptied(struct fsm_ctx *c, struct tally_bytes path);

int fsm_usage_get(struct store_txn *t, uint32_t tenant, struct fsm_usage *out);
/* Load c->tenant, or refuse with TALLY_ENOTENANT. A built-in tenant has the ID
 * 0 and no entries until fsm_tenant_create stores it. */
int fsm_tenant_get(struct fsm_ctx *c, struct tally_bytes name);
int fsm_tenant_create(struct fsm_ctx *c);
/* Refuse with TALLY_ENOTENANT if op stores an API key of an inactive tenant. */
int fsm_tenant_check_key(struct fsm_ctx *c, const struct cmd *op);
/* Give a change of c->tenant a revision, and add it to the change feed. */
int fsm_tenant_change(struct fsm_ctx *c);
/* Store c->tenant, which must exist. */
int fsm_tenant_update(struct fsm_ctx *c);
/* Charge n events to c->tenant, or return TALLY_EQUOTA. */
int fsm_tenant_events(struct fsm_ctx *c, uint64_t n, struct cmd_result *r);
int fsm_usage_flush(struct fsm_ctx *c);
/* The unused tenant ID under which the total cache size is stored. */
enum { FSM_USAGE_CACHE = 0 };

/* Per-tenant figures besides the quota usage. The values are stored on disk. */
enum fsm_counter {
	FSM_COUNT_LOOSE = 'b', /* bytes of unreferenced chunks */
	FSM_COUNT_EPOCH = 'e', /* CMD_COLLECT so far; the owner is 0 */
	FSM_COUNT_GRACE = 'g', /* blobs.grace at the last upload, in ms */
	FSM_COUNT_IDEM = 'i',  /* bytes of idempotency records */
	FSM_COUNT_LOCKS = 'l', /* grants and waits */
	FSM_COUNT_SESSIONS = 's',
	FSM_COUNT_DELETED = 'z',  /* see tenant_last_deletion */
	FSM_COUNT_ROLLOUTS = 'm', /* rollouts and their reports */
	FSM_COUNT_REPORTS = 'o',  /* by rollout_report.owner, not by tenant */
	FSM_COUNT_TURNS = 't',    /* likewise */
};

enum { FSM_DELETED_REVISION, FSM_DELETED_TIME }; /* owners of the last */

/* Read or adjust a counter. owner is the tenant's ID or, for FSM_COUNT_IDEM,
 * the result of fsm_idem_owner. A counter does not fall below zero. */
int fsm_counter_get(
    struct store_txn *t, enum fsm_counter which, uint64_t owner, uint64_t *out);
int fsm_counter_add(
    struct store_txn *t, enum fsm_counter which, uint64_t owner, int64_t delta);
int fsm_counter_set(struct store_txn *t, enum fsm_counter which, uint64_t owner,
    uint64_t value);

/* Remove one record of c->tenant's rollouts, or return TALLY_ENOTFOUND. */
int fsm_rollout_remove_one(struct fsm_ctx *c);

/* Return true for a client of the default tenant without an API key, to which
 * the tenants' shares of sessions and locks do not apply. */
bool fsm_is_operator(const struct fsm_ctx *c);

/* Bracket the replacement or removal of an entry in the blob namespace, to
 * maintain the chunk index. The first does not modify the store. e is NULL for
 * a removal, and must not point into the store. */
int fsm_chunks_remember(struct fsm_ctx *c, const struct fsm_entry *cur);
int fsm_chunks_update(struct fsm_ctx *c, const struct entry *e);

/* Empty the index of a tenant without blobs. Subtracts its cost from *work, and
 * has finished if that is still positive. */
int fsm_chunks_purge(struct fsm_ctx *c, int64_t *work);

/* Fail with TALLY_ENOTFOUND if e has a chunk that the tenant's history retains
 * as a patch, and that was neither referenced nor claimed within its grace
 * period. Its file may have been collected. */
int fsm_chunks_check_stored(
    struct fsm_ctx *c, uint32_t tenant, const struct entry *e);

/* Fail with TALLY_EAGAIN unless this is the current query_chunk_epoch. */
int fsm_chunks_check_epoch(struct fsm_ctx *c, uint64_t epoch);

/* Return the QUOTA_CHURN that applies to a tenant, or 0 if there is none. */
uint64_t fsm_churn_limit(const struct fsm_tenant *t);
/* Return the limit on a tenant's idempotency records, given its quota. Both are
 * in bytes. */
uint64_t fsm_idem_limit(uint64_t quota);

/* Identify a set of idempotency records that evict each other. The second name
 * is that in struct cmd_caller, and usually empty. */
uint64_t fsm_idem_owner(
    struct tally_bytes tenant, struct tally_bytes caller_tenant);

/* Bracket every change of an entry, to add it to the history. The caller sets
 * the kind and the paths in change, and zeroes the rest. e is NULL for a
 * removal. The first call does not modify the store. */
int fsm_history_remember(struct fsm_ctx *c, struct history_change *change,
    const struct fsm_entry *cur, const struct entry *e);
int fsm_history_add(struct fsm_ctx *c, struct history_change *change);
/* Account for a chunk that has gained its first reference from a current blob,
 * or lost its last. */
int fsm_history_chunk_used(
    struct fsm_ctx *c, const uint8_t *hash, bool is_used);
/* Append the items of history_change.chunks for replacing was with is, which
 * may be NULL. */
int fsm_history_list_chunks(
    const struct entry *was, const struct entry *is, struct tally_buf *out);
/* Report whether trimming may omit the chunks of a change before its turn. */
bool fsm_history_may_shed(const struct history_change *change);
/* Estimate the bytes that retaining such items will cost
 * the selected tenant. */
int fsm_history_chunks_cost(
    struct fsm_ctx *c, struct tally_bytes items, uint64_t *out);
/* Add (sign 1) or remove (sign -1) that tenant's references to them. */
int fsm_history_reference(
    struct fsm_ctx *c, struct tally_bytes items, int sign);
/* Retain c->patches in place of the chunks that a blob has just released. */
int fsm_history_patch(struct fsm_ctx *c);
/* Add bytes to a counter of the selected account, and to the total. */
void fsm_history_charge(
    struct fsm_history *h, uint64_t *counter, int64_t bytes);
/* Load the state into the cache. Does not modify the store. */
int fsm_history_load(struct fsm_ctx *c);
/* Likewise load a tenant's account and gaps. May modify the store. */
int fsm_history_select(struct fsm_ctx *c, uint32_t tenant);
/* Write the cache, which must precede any use of history.h in a command. */
int fsm_history_flush(struct fsm_ctx *c);
/* Empty the cache without writing it. */
void fsm_history_forget(struct fsm *f);
/* Return the bytes of records and chunks that one revision may retain. The
 * state must be loaded. */
uint64_t fsm_history_revision_max(const struct fsm *f);
/* Return the bytes of those that may be records, which are copies. */
uint64_t fsm_history_records_max(const struct fsm *f);
/* Discard the contents that a change of the selected tenant retains. */
int fsm_history_omit(struct fsm_ctx *c, const struct history_change *change);
/* Remove changes that gaps cover, and prune the gaps. Subtracts its cost from
 * *work, and has finished if that is still positive. */
int fsm_history_sweep(struct fsm_ctx *c, int64_t *work);
/* The work of one command, and that of removing a change. */
enum { FSM_HISTORY_BATCH = 4096 };
int64_t fsm_history_work(const struct history_change *change);
/* Return the bytes that a change takes from the budget, without its chunks. */
int64_t fsm_history_change_charge(size_t path_len, size_t record_len);
/* Delete a change of the selected tenant. The caller ensures that a floor or a
 * gap covers it. */
int fsm_history_remove(struct fsm_ctx *c, const struct history_change *change);
/* Delete the selected tenant's oldest change and raise its floor. Repeat that
 * until so many bytes are freed, or *work, which it reduces by
 * fsm_history_work, is used up. Returns TALLY_ENOTFOUND if it finds no further
 * change. */
int fsm_history_drop_oldest(struct fsm_ctx *c, uint64_t bytes, int64_t *work);
/* Do a bounded amount of work to fit the history into its limit. The tenant
 * with the largest history loses its oldest changes (max-min fairness). */
int fsm_history_trim(struct fsm_ctx *c);
/* Read a tenant's records, which are empty if they do not exist. */
int history_account_get(
    struct store_txn *t, uint32_t tenant, struct history_account *out);
int history_gaps_get(
    struct store_txn *t, uint32_t tenant, struct tally_bytes *out);

/* Like store_savepoint and store_rollback, but the second also resets c to
 * before, its copy from the time of the first. */
int fsm_savepoint(struct fsm_ctx *c);
void fsm_rollback(struct fsm_ctx *c, const struct fsm_ctx *before);

/* Return TALLY_EEXIST if the feed has the removal of any tenant's file ino. */
int fsm_check_not_removed(struct fsm_ctx *c, uint64_t ino);
/* Discard a bounded number of old change records. */
int fsm_change_trim(struct fsm_ctx *c);

enum { FSM_IDEM_HASH_LEN = 16 };
/* Hash the fields of op that the client chose, to recognize a retry. */
int fsm_idem_hash(
    struct fsm_ctx *c, const struct cmd *op, uint8_t out[FSM_IDEM_HASH_LEN]);
/* Look up, or save, the result for op's idempotency key. */
int fsm_idem_find(struct fsm_ctx *c, const struct cmd *op,
    const uint8_t request[FSM_IDEM_HASH_LEN], struct cmd_result *r,
    bool *out_found);
int fsm_idem_save(struct fsm_ctx *c, const struct cmd *op,
    const uint8_t request[FSM_IDEM_HASH_LEN], const struct cmd_result *r);
/* Remove the record for op's idempotency key, if there is one. */
int fsm_idem_drop(struct fsm_ctx *c, const struct cmd *op);
/* Remove an owner's records, with *work as for fsm_chunks_purge. */
int fsm_idem_purge(struct fsm_ctx *c, uint64_t owner, int64_t *work);

/* Commands return 0 with r filled in, a refusal, or a local failure. A refused
 * command changes nothing. fsm_op resolves paths, checks access and
 * dispatches. */
typedef int fsm_op_fn(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r);
fsm_op_fn fsm_op;
#define X(type, number, name, function, traits) fsm_op_fn fsm_op_##function;
#include "wire/replication/cmd_table.h"
#undef X

/* Delete the parts of one apply or restore, if any has expired. */
int fsm_tree_expire(struct store_txn *t, int64_t now_ms);
/* Likewise for an apply of c->tenant. Returns TALLY_ENOTFOUND if it
 * has none. */
int fsm_tree_purge(struct fsm_ctx *c);

/* Delete a topic with all its events. */
int fsm_delete_topic(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r);

/* Write or remove a record of a hashed database. */
int fsm_record_put(struct fsm_ctx *c, enum store_db db, struct tally_bytes key,
    struct tally_bytes value);
int fsm_record_del(struct fsm_ctx *c, enum store_db db, struct tally_bytes key);
/* Return a new fencing number. It is the state clock in nanoseconds, so it also
 * increases across a restore. */
uint64_t fsm_fence(struct fsm_ctx *c);
/* Load the session that s names. Returns TALLY_ESESSION if it has ended, or
 * TALLY_EPERM if it belongs to another user. */
int fsm_session_load(
    struct fsm_ctx *c, const struct cmd_session *s, struct fsm_session *out);
/* Check that s may be opened; fsm_session_new then opens it. */
int fsm_session_check_new(struct fsm_ctx *c, const struct cmd_session *s);
int fsm_session_new(
    struct fsm_ctx *c, const struct cmd_session *s, uint64_t *out_id);
int fsm_session_adjust(
    struct fsm_ctx *c, uint64_t id, int64_t held, uint64_t grants);
/* Record the successful lock or unlock command op in its session. */
int fsm_session_count_change(struct fsm_ctx *c, const struct cmd *op);
/* Set lock_session.is_revoked, and store the lease in ms as r->number. */
int fsm_session_revoke(struct fsm_ctx *c, uint64_t id, struct cmd_result *r);
int fsm_lock_count(
    struct fsm_ctx *c, int64_t sessions, int64_t locks, int64_t waits);
/* How many more grants of a session may be recorded as expired. */
struct fsm_reclaim_share {
	uint32_t tenant;
	uint32_t left;
};
/* Remove a session's grants and waits on one file, and pass each grant to
 * fsm_reclaim_add. */
int fsm_lock_drop(struct fsm_ctx *c, enum lock_kind kind, uint64_t ino,
    uint64_t session, struct fsm_reclaim_share *share);
/* Drop old expired grants, and return the share of a session that expires. */
int fsm_reclaim_trim(struct fsm_ctx *c, const struct lock_session *session,
    struct fsm_reclaim_share *out);
/* Record a grant on l's file as expired, unless the share is used up. */
int fsm_reclaim_add(struct fsm_ctx *c, const struct fsm_locks *l,
    const struct lock_entry *grant, struct fsm_reclaim_share *share);
/* Return TALLY_ELOCKED unless an expired grant of session covers request. */
int fsm_reclaim_check(struct fsm_ctx *c, const struct fsm_locks *l,
    const struct lock_entry *request, uint64_t session);
/* Remove the expired grants of l's file that one of n new ones supersedes.
 * session is the one from which those were reclaimed, or 0. */
int fsm_reclaim_revoke(struct fsm_ctx *c, const struct fsm_locks *l,
    const struct lock_entry *grants, uint32_t n, uint64_t session);
/* Return TALLY_EDEADLOCK if queuing the fcntl request would close a cycle. l
 * must match the stored record. */
int fsm_lock_check_deadlock(struct fsm_ctx *c, const struct fsm_locks *l,
    const struct lock_entry *request);

/* Return the value size limit for op, capped at TALLY_VALUE_HARD_MAX. */
uint64_t fsm_max_size(const struct cmd *op);
/* Check op's preconditions: inode number, revision, version and old value. */
int fsm_check_old(const struct cmd *op, const struct fsm_entry *cur);
/* Report whether cur violates the precondition CMD_F_SAME_MODE of op. */
bool fsm_mode_differs(const struct cmd *op, const struct fsm_entry *cur);
/* Initialize a new entry with op's owner, mode and TTL. */
void fsm_entry_init(struct fsm_ctx *c, const struct cmd *op,
    enum tally_kind kind, struct entry *out);
int64_t fsm_expires(const struct fsm_ctx *c, const struct cmd *op);
/* Return the time from which the age of a new record counts. */
int64_t fsm_age_start_ns(const struct fsm_ctx *c);
/* Record in e that its whole value is replaced; see tally_attr.generation. */
void fsm_mark_replaced(struct entry *e);
void fsm_result_entry(struct cmd_result *r, const struct entry *e);
/* Return the inode number of a directory without a record. */
uint64_t fsm_implicit_ino(
    enum tally_space space, uint32_t tenant, struct tally_bytes path);

/* The command's namespace and tenant, for use with query.h. */
struct query_scope fsm_query_scope(const struct fsm_ctx *c);
/* Check the quota for this many additional bytes and entries. */
int fsm_check_growth(
    struct fsm_ctx *c, uint64_t bytes, uint64_t entries, struct cmd_result *r);
/* Return TALLY_EEXIST if an entry, a lock or a removal in the change feed has
 * this inode number. */
int fsm_check_ino_unused(struct fsm_ctx *c, uint64_t ino);
/* Return TALLY_ESESSION unless every lock that the fence names is held. */
int fsm_check_fence(struct fsm_ctx *c, const struct cmd_fence *fence);
/* Remove the expired entries that op would otherwise see. Returns TALLY_EBUSY
 * if the budget ended before the last one. */
int fsm_expire_targets(struct fsm_ctx *c, const struct cmd *op);
/* Remove the expired event block at path. */
int fsm_event_expire(struct fsm_ctx *c, struct tally_bytes path);

/* Check the caller's prefix and file modes for a command with resolved paths.
 * Refuses with TALLY_EPERM or TALLY_EACCES. */
int fsm_check_access(struct fsm_ctx *c, const struct cmd *op);
/* Return TALLY_EAUTH if the API key or alias that sent the command has since
 * been revoked or disabled, or has expired. */
int fsm_check_api_key(struct fsm_ctx *c);
/* Make every node check its running requests again; see FSM_ACCESS_TAG. */
void fsm_end_access(struct fsm_ctx *c);
/* Return TALLY_EPERM if an unprivileged caller would produce e, and e is a
 * device or a set-ID file of another user or group. */
int fsm_check_privilege(const struct fsm_ctx *c, const struct entry *e);
/* Clear the set-ID bits of a file if the caller is unprivileged. */
void fsm_drop_setid(const struct fsm_ctx *c, struct entry *e);

/* Check that op->key is unused, and that its ancestors are directories. */
int fsm_check_new_name(struct fsm_ctx *c, const struct cmd *op);
/* Set the mode and is_automatic of a missing ancestor that is to be stored. */
void fsm_parent_mode(const struct cmd_caller *caller, struct entry *e);
/* Return true if the missing ancestors of a path that the caller may create are
 * stored, with the owner of the new entry. */
bool fsm_stores_parents(const struct cmd_caller *caller, bool inherits_group);
/* Return true if that includes the ancestor dir. */
bool fsm_owns_parent(const struct cmd_caller *caller, struct tally_bytes dir);
/* Store e as a new entry at op->key, with the missing parents that the caller
 * owns. A refusal changes nothing. */
int fsm_create(struct fsm_ctx *c, const struct cmd *op, struct entry *e,
    enum fsm_change_kind kind, struct cmd_result *r);
/* Likewise store the parents of a rename's target, if the quota also allows
 * more_bytes for the rename itself. */
int fsm_create_target_parents(struct fsm_ctx *c, const struct cmd *op,
    uint64_t more_bytes, struct cmd_result *r);
/* Remove an entry and the automatic directories that it leaves empty. */
int fsm_remove_and_prune(struct fsm_ctx *c, struct tally_bytes path,
    const struct fsm_entry *cur, enum fsm_change_kind kind);

#endif
