/* SPDX-License-Identifier: Apache-2.0
 *
 * The replicated state machine: executes log entries against the store. A
 * function of its arguments and the store only: same log, same state, byte for
 * byte, on every node. No clock, no random, no thread of its own.
 *
 * Two kinds of failure: an operation refused by the rules puts its code into
 * its result, the same on every node, and fsm_apply returns 0. A local failure
 * (I/O, damage) is fsm_apply's return value: the caller must not guess.
 */
#ifndef TALLY_FSM_FSM_H
#define TALLY_FSM_FSM_H

#include "base/bytes.h"
#include "store/store.h"
#include "wire/cmd.h"

/* Part of the replicated state's meaning: every node must have the same. */
enum {
	FSM_CHANGES_MAX = 200000,         /* kept change records */
	FSM_CHANGE_BYTES_MAX = 64 << 20,  /* their bytes */
	FSM_CHANGE_AGE_MAX_S = 24 * 3600, /* and their age */
	FSM_IDEM_MAX = 1000000,           /* kept idempotency keys */
	FSM_IDEM_BYTES_MAX = 256 << 20,   /* with their answers */
	FSM_IDEM_AGE_MAX_S = 24 * 3600,
	FSM_CACHE_AGE_MAX_S = 30 * 24 * 3600, /* of what is given no ttl */
	FSM_RENAME_ENTRIES_MAX = 100000,      /* more: TALLY_EXDEV */
	FSM_RENAME_BYTES_MAX = 64 << 20,
	FSM_TENANTS_MAX = 65536,
	FSM_SESSIONS_MAX = 10000,     /* of locks; more: TALLY_ENOLOCK */
	FSM_LOCKS_SESSION_MAX = 4096, /* grants and waits of one session */
	FSM_LOCKS_FILE_MAX = 1024,    /* and of one file */
	/* Grants may split others: never more than one more for each wait. */
	FSM_LOCKS_CAP = 2 * FSM_LOCKS_FILE_MAX + 2,
	FSM_LEASE_MIN_MS = 1000,
	FSM_LEASE_MAX_MS = 300000,
	FSM_IMPLICIT_MODE = 0755, /* mode of an implicit directory */
	FSM_INLINE_INO_BIT = 62,  /* inode numbers of implicit directories */
};

/* More than clocks of nodes differ, or change of their own. */
static const int64_t FSM_CLOCK_BACK_NS = INT64_C(60000000000);

struct fsm;

struct fsm *fsm_new(void);
void fsm_free(struct fsm *f);
/* fn is called for the key of each entry (entry_key) that is written or
 * removed, before fsm_apply returns. What is read at this revision has it. */
typedef void (*fsm_touch_fn)(
    struct tally_bytes key, uint64_t revision, void *arg);
void fsm_on_touch(struct fsm *f, fsm_touch_fn fn, void *arg);

/* The callback also receives two pseudo-keys per inode: one when the entry
 * changes in any way, the other only when it is renamed or removed. */
enum fsm_inode_event { FSM_INODE_CHANGED = 0xfe, FSM_INODE_MOVED = 0xff };
enum { FSM_INODE_EVENT_LEN = 13 };
struct tally_bytes fsm_inode_event_key(uint8_t buf[FSM_INODE_EVENT_LEN],
    enum fsm_inode_event event, uint32_t tenant, uint64_t ino);

/* Called once for each operation, in order; the result is the callee's to
 * keep: it must call cmd_result_fini. */
typedef void (*fsm_result_fn)(uint32_t op, struct cmd_result *r, void *arg);

/* Execute a log entry within t. Nothing is remembered between calls but what
 * the store holds, so after store_abort the same entries give the same again.
 */
int fsm_apply(struct fsm *f, struct store_txn *t, struct tally_bytes entry,
    fsm_result_fn on_result, void *arg) TALLY_MUST_CHECK;

/* Rises when one who waits for a lock is granted it, or a session ends: who
 * waits for such a thing should look. Not part of the state. */
uint64_t fsm_lock_events(const struct fsm *f);

/* The expiry index has the cache behind all else: its times have this bit. */
static const uint64_t FSM_EXPIRY_CACHE = (uint64_t)1 << 63;
/* When the next entry expires: milliseconds since 1970, 0 = never. */
int fsm_next_expiry(struct store_txn *t, int64_t *out_ms) TALLY_MUST_CHECK;

/* What the cache counts against quotas, of all tenants. */
int fsm_cache_bytes(struct store_txn *t, uint64_t *out) TALLY_MUST_CHECK;

/* --- change records, as the feed reads them */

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
};

enum { FSM_CHANGE_KEY_LEN = 12 }; /* be64 revision, be32 number */
int fsm_change_decode(
    struct tally_bytes key, struct tally_bytes value, struct fsm_change *out);
const char *fsm_change_name(enum fsm_change_kind kind);

#endif
