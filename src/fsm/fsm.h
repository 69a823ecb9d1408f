/* SPDX-License-Identifier: Apache-2.0
 *
 * The replicated state machine, which applies log entries to the store. It is
 * deterministic: the same log yields the same bytes on every node. An instance
 * must be used by one thread at a time.
 *
 * A refused command has the same error in its result on every node, and
 * fsm_apply returns 0. A local failure, such as an I/O error or corruption, is
 * returned by fsm_apply, and the transaction must be aborted. A command that
 * exceeds the budget of its entry has the result TALLY_EBUSY; see effect.h.
 */
#ifndef TALLY_FSM_FSM_H
#define TALLY_FSM_FSM_H

#include "base/bytes.h"
#include "store/store.h"
#include "wire/replication/cmd.h"
#include "wire/record/stage.h"

/* These limits affect the replicated state and must be equal on all nodes. */
enum {
	FSM_CHANGES_MAX = 200000, /* retained change records */
	FSM_CHANGE_BYTES_MAX = 64 << 20,
	FSM_CHANGE_AGE_MAX_S = 24 * 3600,
	/* A tenant's idempotency records may use as many bytes as its quota,
	 * within these bounds. */
	FSM_IDEM_BYTES_MIN = 8 << 20,
	FSM_IDEM_BYTES_MAX = 256 << 20,
	FSM_IDEM_AGE_MAX_S = 24 * 3600,
	/* No TTL is refused while the time is uncertain by at most
	 * this much. */
	FSM_MARGIN_HARMLESS_MS = 5000,
	FSM_CACHE_AGE_MAX_S = 30 * 24 * 3600, /* if no TTL is given */
	FSM_CACHE_EMPTIED_MS = 60000,         /* see fsm_expire_emptied */
	FSM_RENAME_ENTRIES_MAX = 100000,      /* above: TALLY_EXDEV */
	FSM_RENAME_BYTES_MAX = 64 << 20,
	/* A tenant with a quota may have unreferenced chunks of twice that size
	 * and this much more. Each counts as at least one disk block. */
	FSM_LOOSE_BYTES_EXTRA = 16 << 20,
	FSM_LOOSE_CHUNK_MIN = 4096,
	/* By how many bytes the names of empty blobs may exceed the quota. */
	FSM_EMPTY_BLOB_MARGIN = 4096,
	FSM_SESSIONS_MAX = 10000,         /* above: TALLY_ENOLOCK */
	FSM_LOCKS_SESSION_MAX = 4096,     /* grants and waits per session */
	FSM_LOCKS_TENANT_MAX = 65536,     /* per tenant, except the operator */
	FSM_LOCKS_OPERATOR_MAX = 1 << 20, /* bounds the end of a session */
	FSM_LOCKS_FILE_MAX = 1024,        /* grants and waits per file */
	/* Granting a wait can split one existing grant in two. */
	FSM_LOCKS_CAP = 2 * FSM_LOCKS_FILE_MAX + 2,
	FSM_LEASE_MIN_MS = 1000,
	FSM_LEASE_MAX_MS = 300000,
	FSM_IMPLICIT_MODE = 0755,  /* mode of an implicit directory */
	FSM_IMPLICIT_INO_BIT = 62, /* inode numbers of implicit directories */
};

/* A clock difference that is too large to be ordinary skew. */
static const int64_t FSM_CLOCK_BACK_NS = INT64_C(60000000000);

struct fsm;

struct fsm *fsm_new(void);
void fsm_free(struct fsm *f);
/* Register a callback that fsm_apply calls with the database key of each entry
 * that it writes or removes. */
typedef void (*fsm_touch_fn)(struct tally_bytes key, void *arg);
void fsm_on_touch(struct fsm *f, fsm_touch_fn fn, void *arg);

/* When an inode leaves its path, the callback also receives this pseudo-key,
 * which begins with FSM_MOVED_TAG. The result points into buf. */
enum { FSM_MOVED_TAG = 0xff, FSM_MOVED_KEY_LEN = 9 };
struct tally_bytes fsm_moved_key(uint8_t buf[FSM_MOVED_KEY_LEN], uint64_t ino);
/* The key that is touched when the deletion of a tenant begins. */
struct tally_bytes fsm_tenant_key(uint8_t buf[FSM_MOVED_KEY_LEN], uint32_t id);
/* It receives this single byte from a command that may end the authorization of
 * running requests, such as the revocation of an API key. */
enum { FSM_ACCESS_TAG = 0xfe };

/* Called once per command, in order. The callee takes ownership of the result
 * and must call cmd_result_fini. */
typedef void (*fsm_result_fn)(uint32_t op, struct cmd_result *r, void *arg);

/* Apply a log entry within the write transaction t. Returns 0 or a local
 * failure. All state is in the store, so after store_abort the same entries can
 * be applied again with the same results. */
int fsm_apply(struct fsm *f, struct store_txn *t, struct tally_bytes entry,
    fsm_result_fn on_result, void *arg) TALLY_MUST_CHECK;
/* The position, from 1, of the command that this thread's fsm_apply is
 * executing or has failed on; 0 during the work for the whole entry. */
extern thread_local volatile uint32_t fsm_position;

/* Return the bytes of records and history that the running entry has written
 * so far; see effect.h. */
uint64_t fsm_written_bytes(const struct fsm *f);

/* Return a local counter that increases whenever a wait is granted or a session
 * ends. */
uint64_t fsm_lock_events(const struct fsm *f);
/* Likewise whenever a session is opened or renewed. */
uint64_t fsm_lease_starts(const struct fsm *f);

/* Set in the expiry index keys of cache entries, so that they sort last. */
static const uint64_t FSM_EXPIRY_CACHE = (uint64_t)1 << 63;
/* Get the earliest expiry time in milliseconds since 1970, or 0 if none. */
int fsm_next_expiry(struct store_txn *t, int64_t *out_ms) TALLY_MUST_CHECK;

/* Get the size of the cache namespace over all tenants, as charged to
 * quotas. */
int fsm_cache_bytes(struct store_txn *t, uint64_t *out) TALLY_MUST_CHECK;

/* --- change feed records */

enum fsm_change_kind {
	FSM_CHANGE_SET = 1,
	FSM_CHANGE_DELETE = 2,
	FSM_CHANGE_EXPIRE = 3,
	FSM_CHANGE_MKDIR = 4,
	FSM_CHANGE_RMDIR = 5,
	FSM_CHANGE_RENAME = 6,
	FSM_CHANGE_SYMLINK = 7,
	FSM_CHANGE_ATTR = 8,
};

struct fsm_change {
	enum fsm_change_kind kind;
	uint64_t revision;
	uint32_t number; /* within the revision */
	uint8_t space;
	uint32_t tenant;
	uint64_t ino;
	uint64_t version;
	int64_t time_ns;
	struct tally_bytes path;
	struct tally_bytes from; /* RENAME */
	/* For the removal of a file: its u16 mode, u32 uid and u32 gid, and
	 * then those of the directories above it that not all may search. */
	struct tally_bytes modes;
};

enum { FSM_CHANGE_KEY_LEN = 12 }; /* be64 revision, be32 number */
int fsm_change_decode(
    struct tally_bytes key, struct tally_bytes value, struct fsm_change *out);
const char *fsm_change_name(enum fsm_change_kind kind);

#endif
