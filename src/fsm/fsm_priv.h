/* SPDX-License-Identifier: Apache-2.0
 *
 * For the files of src/fsm only: the context of one operation, and the few
 * primitives through which every change goes, so that quota, feed, expiry,
 * counters and hash can never disagree with the records.
 */
#ifndef TALLY_FSM_FSM_PRIV_H
#define TALLY_FSM_FSM_PRIV_H

#include "fsm/fsm.h"
#include "fsm/query.h"
#include "fsm/query.h"
#include "wire/entry.h"
#include "wire/lock.h"

struct fsm_tenant {
	uint32_t id;
	uint64_t max[QUOTAS]; /* 0 = no limit */
	uint64_t events;      /* published since ... */
	int64_t events_ns;    /* ... that time */
	uint64_t ended;       /* keys and subscriptions from before this
				 revision are good for nothing */
};

struct fsm_usage {
	uint64_t used[QUOTA_CACHE + 1];
};

/* Locks of one file, while an operation works on them. */
struct fsm_locks {
	enum lock_kind kind;
	uint64_t ino;
	uint32_t n;
	struct lock_entry v[FSM_LOCKS_CAP];
	uint32_t nwas; /* when they were loaded */
	uint32_t waits_were;
	uint64_t was[FSM_LOCKS_CAP]; /* sessions */
	uint64_t is[FSM_LOCKS_CAP];
};

/* A session with its name copied. */
struct fsm_session {
	struct lock_session s;
	uint8_t name[LOCK_NAME_MAX];
};

struct fsm {
	struct tally_buf record; /* scratch for the record being written */
	struct tally_buf value;  /* scratch for a value being made */
	struct fsm_locks locks;
	uint64_t lock_events;
	bool has_expired; /* some entry is overdue at this log entry's time */
	fsm_touch_fn on_touch; /* NULL: nobody asks */
	void *touch_arg;
	int64_t oldest_ns; /* a change kept is no older; 0 = not known. Of one
			      log entry: the next may meet another store */
};

/* One operation, or one transaction of several. */
struct fsm_ctx {
	struct fsm *fsm;
	struct store_txn *txn;
	int64_t entry_ns;  /* leader's clock in the entry */
	int64_t now_ns;    /* strictly rising */
	int64_t shown_ns;  /* of entries: the same, unless CMD_F_CLOCK */
	uint64_t revision; /* of what this changes; 0 until the first change */
	uint32_t changes;  /* change records written under revision */
	enum tally_space space;
	struct fsm_tenant tenant;
	struct tally_bytes tenant_name;
	struct cmd_caller caller;
	struct fsm_usage usage;
	bool usage_loaded;
	bool usage_dirty;
	int64_t cached; /* bytes that the cache has more than is stored */
};

/* An entry as found. */
struct fsm_entry {
	bool exists;
	struct entry e;         /* valid until the next change */
	struct tally_bytes raw; /* record as stored, likewise */
};

/* Local failures of the functions below are returned as codes that
 * fsm_is_local tells from refusals. */
bool fsm_is_local(int err);

int fsm_load(struct fsm_ctx *c, struct tally_bytes path, struct fsm_entry *out);
/* Is there anything below path/ ? (Nobody asks about the root.) */
int fsm_has_children(struct fsm_ctx *c, struct tally_bytes path, bool *out);
/* Find the first path below path, valid until the next change, or return
 * TALLY_ENOTFOUND. */
int fsm_first_child(
    struct fsm_ctx *c, struct tally_bytes path, struct tally_bytes *out);
/* TALLY_ENOTDIR if something above path is not a directory, TALLY_ESTALE if it
 * is not in the one with this inode number; 0 = any. */
int fsm_check_parents(struct fsm_ctx *c, uint64_t ino, struct tally_bytes path);

/* The state's clock is no earlier than the operation. It may be later: fencing
 * numbers are times, too (fsm_fence). */
void fsm_clock(struct fsm_ctx *c);
/* Take the operation's revision and time; call before the first change. */
int fsm_touch(struct fsm_ctx *c);
/* Write e (revision, version and ctime are set here) over old. Checks the
 * quota when it grows. cur gives the record now stored, or !exists. */
int fsm_store(struct fsm_ctx *c, struct tally_bytes path,
    const struct fsm_entry *cur, struct entry *e, enum fsm_change_kind kind,
    struct cmd_result *r);
int fsm_remove(struct fsm_ctx *c, struct tally_bytes path,
    const struct fsm_entry *cur, enum fsm_change_kind kind);
/* May what costs `was` bytes come to cost `is`? Fills r for TALLY_EQUOTA. */
int fsm_check_quota(
    struct fsm_ctx *c, uint64_t was, uint64_t is, struct cmd_result *r);
/* Move a record as it is (rename of what lies below a directory), without a
 * look at the quota. */
int fsm_move(struct fsm_ctx *c, struct tally_bytes from, struct tally_bytes to,
    const struct fsm_entry *cur, struct entry *e);
int fsm_change_put(struct fsm_ctx *c, enum fsm_change_kind kind,
    struct tally_bytes path, struct tally_bytes from, const struct entry *e);
/* Times of an explicit parent directory follow what happens in it. */
int fsm_touch_parent(struct fsm_ctx *c, struct tally_bytes path);

/* Records as stored: TALLY_ECORRUPT or TALLY_EVERSION if they are none. */
int fsm_tenant_decode(struct tally_bytes rec, struct fsm_tenant *out);
int fsm_usage_get(struct store_txn *t, uint32_t tenant, struct fsm_usage *out);
/* A tenant that nobody has written to has id 0, under which nothing is
 * stored; it comes into being with the first write. */
int fsm_tenant_get(struct fsm_ctx *c, struct tally_bytes name);
int fsm_tenant_create(struct fsm_ctx *c);
/* Write c->tenant, which has been created. */
int fsm_tenant_update(struct fsm_ctx *c);
/* Count so many events in it, if it may have them. */
int fsm_tenant_events(struct fsm_ctx *c, uint64_t n, struct cmd_result *r);
int fsm_usage_flush(struct fsm_ctx *c);
/* What the cache has of all tenants, as bytes: its record has the number of
 * none. */
enum { FSM_USAGE_CACHE = 0 };

/* Kept changes and idempotency keys: a bounded step of forgetting. */
int fsm_change_trim(struct fsm_ctx *c);

enum { FSM_IDEM_HASH_LEN = 16 };
/* Hash the fields of op that the client chose, to recognize a retry. */
int fsm_idem_hash(
    struct fsm_ctx *c, const struct cmd *op, uint8_t out[FSM_IDEM_HASH_LEN]);
/* Look up, or save, the result for op's idempotency key. */
int fsm_idem_find(struct fsm_ctx *c, const struct cmd *op,
    const uint8_t request[FSM_IDEM_HASH_LEN], struct cmd_result *r,
    bool *out_found);
int fsm_idem_keep(struct fsm_ctx *c, const struct cmd *op,
    const uint8_t request[FSM_IDEM_HASH_LEN], const struct cmd_result *r);

/* Operations: 0 with r filled, a refusal, or a local failure. */
typedef int fsm_op_fn(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r);
fsm_op_fn fsm_op;
#define X(type, number, name, function, traits) fsm_op_fn fsm_op_##function;
#include "wire/cmd_table.h"
#undef X

/* fsm_event.c: a topic gets more events, or goes with all of them */
int fsm_op_forget(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r);

/* fsm_session.c, for fsm_lock.c: */

/* Write or remove a record of a hashed database. */
int fsm_record_put(struct fsm_ctx *c, enum store_db db, struct tally_bytes key,
    struct tally_bytes value);
int fsm_record_del(struct fsm_ctx *c, enum store_db db, struct tally_bytes key);
/* A number greater than all before it, also after a restore: it is the time in
 * nanoseconds, by the state's own clock. */
uint64_t fsm_fence(struct fsm_ctx *c);
/* The session of op: TALLY_ESESSION, or TALLY_EPERM if it is of another user.
 */
int fsm_session_load(
    struct fsm_ctx *c, const struct cmd *op, struct fsm_session *out);
/* May op open one? Then do. */
int fsm_session_check_new(struct fsm_ctx *c, const struct cmd *op);
int fsm_session_new(struct fsm_ctx *c, const struct cmd *op, uint64_t *out_id);
int fsm_session_adjust(
    struct fsm_ctx *c, uint64_t id, int64_t held, uint64_t grants);
int fsm_lock_count(
    struct fsm_ctx *c, int64_t sessions, int64_t locks, int64_t waits);
/* fsm_lock.c: take all that a session has of a file. */
int fsm_lock_drop(
    struct fsm_ctx *c, enum lock_kind kind, uint64_t ino, uint64_t session);
/* fsm_deadlock.c: TALLY_EDEADLOCK if `request`, a fcntl lock that would wait
 * behind all of l, would wait for its own owner. l is as it is stored. */
int fsm_lock_check_deadlock(struct fsm_ctx *c, const struct fsm_locks *l,
    const struct lock_entry *request);

/* Largest value that the operation may make: the leader's limit, and never
 * more than a record can hold. */
uint64_t fsm_max_size(const struct cmd *op);
/* Preconditions that name an entry: ino, If-Match, old value/revision. */
int fsm_check_old(const struct cmd *op, const struct fsm_entry *cur);
/* A new entry with the operation's owner and mode, not yet stored. */
void fsm_fresh(struct fsm_ctx *c, const struct cmd *op, enum tally_kind kind,
    struct entry *out);
int64_t fsm_expires(const struct fsm_ctx *c, const struct cmd *op);
void fsm_result_entry(struct cmd_result *r, const struct entry *e);
/* Inode number of a directory that exists only by its content. */
uint64_t fsm_implicit_ino(
    enum tally_space space, uint32_t tenant, struct tally_bytes path);

/* The command's namespace and tenant, for use with query.h. */
struct query_scope fsm_query_scope(const struct fsm_ctx *c);
/* Check the quota for this many additional bytes and entries. */
int fsm_check_growth(
    struct fsm_ctx *c, uint64_t bytes, uint64_t entries, struct cmd_result *r);
/* Return TALLY_EEXIST if any entry has this inode number. */
int fsm_check_ino_unused(struct fsm_ctx *c, uint64_t ino);
/* Return TALLY_ESESSION unless the lock that the fence names is held. */
int fsm_check_fence(struct fsm_ctx *c, const struct cmd_fence *fence);
/* Remove the expired entries that op would otherwise see. */
int fsm_expire_targets(struct fsm_ctx *c, const struct cmd *op);
/* Remove the expired event block at path. */
int fsm_event_expire(struct fsm_ctx *c, struct tally_bytes path);

/* Check the caller's prefix and file modes for a command with resolved paths.
 * Refuses with TALLY_EPERM or TALLY_EACCES. */
int fsm_check_access(struct fsm_ctx *c, const struct cmd *op);
/* Return TALLY_EPERM if an unprivileged caller would produce e, and e is a
 * device or a set-ID file of another user or group. */
int fsm_check_privilege(const struct fsm_ctx *c, const struct entry *e);
/* Clear the set-ID bits of a file if the caller is unprivileged. */
void fsm_drop_setid(const struct fsm_ctx *c, struct entry *e);

/* Store e as a new entry at op->key, with its missing parents if the caller
 * has CMD_CALLER_OWNS_PARENTS. A refusal changes nothing. */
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
