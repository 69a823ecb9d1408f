/* SPDX-License-Identifier: Apache-2.0
 *
 * The history of keys and blobs: an undo log in the replicated store.
 *
 * Every write or removal of an entry adds a *change* in the same transaction.
 * It holds the entry as it was before. STORE_HISTORY orders a tenant's changes
 * by revision, and history_index.h indexes them by path. The state of a path at
 * revision R is that before its first change after R or, if there is none, its
 * current state. Current reads therefore never touch the history, and trimming
 * only has to delete a tenant's oldest change. Before the budget does that, it
 * omits the contents of blobs, oldest first.
 *
 * Invariants:
 *
 * 1. A tenant has every change after its floor, except within its gaps. Its
 *    state at each revision from the floor on is therefore exact, and any other
 *    read is refused with TALLY_ERANGE.
 * 2. A change is removed only after all earlier changes of its path. The later
 *    version that a delta refers to therefore exists, and a change need only
 *    retain the chunks that this version lacks.
 * 3. Recording never refuses a command. If one revision would retain more than
 *    the budget, or copy more than the disks can take, its further changes omit
 *    the contents, which then cannot be read; see HISTORY_OMITTED.
 * 4. Everything derives from the log, so all nodes hold the same bytes.
 *
 * The functions here only read; fsm_history.c writes. They run on the thread
 * that owns the transaction and, unless noted, return 0 or a store error.
 * Results point into the store, as in query.h.
 */
#ifndef TALLY_FSM_HISTORY_H
#define TALLY_FSM_HISTORY_H

#include "fsm/history/history_index.h"
#include "store/store.h"
#include "wire/record/history.h"

/* --- the window */

struct history_window {
	struct history_state state;
	struct history_account account;
	struct tally_bytes gaps;
	uint64_t first;   /* the oldest revision that can be read */
	int64_t first_ns; /* the earliest time that can be read */
	uint64_t last;    /* the current revision */
};

/* Get the cluster's record, or TALLY_ENOTFOUND before the first change. */
int history_state_get(struct store_txn *t, struct history_state *out);
/* Get a tenant's window. An unknown tenant has the ID 0. */
int history_window(struct store_txn *t, uint32_t tenant,
    struct history_window *out) TALLY_MUST_CHECK;
/* Narrow w for an API key that was created at key_revision (0: no key). If the
 * tenant was cleared before, its name may have a new owner, who must not see
 * the data of the previous one. */
int history_window_narrow(struct store_txn *t, uint32_t tenant,
    uint64_t key_revision, struct history_window *w) TALLY_MUST_CHECK;

/* Find the revision that holds the tenant's state at a time, which the caller
 * has checked not to be in the future. Fails with TALLY_ERANGE outside the
 * window, and with TALLY_ECLOCK if a wrong clock has made
 * the time ambiguous. */
int history_revision_at(struct store_txn *t, uint32_t tenant, int64_t time_ns,
    int64_t now_ns, uint64_t *out) TALLY_MUST_CHECK;

/* Find the first tenant after *tenant that has a record with this tag, or
 * return TALLY_ENOTFOUND. Begin with 0. */
int history_tenant_next(struct store_txn *t, enum history_tag tag,
    uint32_t *tenant) TALLY_MUST_CHECK;
/* Get the time of the oldest change of any tenant, or 0 if there is none. */
int history_oldest(struct store_txn *t, int64_t *out_ns) TALLY_MUST_CHECK;
/* Return true if CMD_HISTORY_TRIM has work to do at this time. Pure. */
bool history_is_due(const struct history_state *s, int64_t now_ns);

/* --- past states */

/* One tenant's keys and blobs at a revision. The queries of query.h read it if
 * it is in query_scope.past. It may be used with later transactions, and then
 * fails with TALLY_ERANGE once the window has moved past it. */
struct history_view {
	uint32_t tenant;
	uint64_t revision;
	int64_t time_ns;  /* of the tenant's last change up to the revision */
	bool has_changes; /* otherwise that is the beginning of the window */
	struct tally_buf value; /* holds the last value built from deltas */

	/* Unless skip_max is 0, a cursor that has passed over this many
	 * consecutive paths sets is_paused and fails with TALLY_EAGAIN. Either
	 * history_iter_next or a repetition of the query then
	 * makes progress. */
	size_t skip_max;
	size_t skipped; /* by all cursors; the caller may reset these two */
	bool is_paused;
	size_t access_steps;    /* entries that query_access has examined */
	struct tally_buf voids; /* private: the ranges that were passed over */

	/* The caller may set this to omit history_check_departures, which sets
	 * has_withheld whenever it refuses. */
	bool ignores_departures;
	bool has_withheld;

	/* While the caller sets this, all lookups must use one transaction that
	 * does not change. They then read a tenant's window only once. */
	bool is_frozen;
	uint32_t window_tenant; /* private: that of window; 0 = none */
	struct history_window window;
};

/* Fails with TALLY_ERANGE outside the window. The caller closes out in any
 * case. */
int history_view_open(struct store_txn *t, uint32_t tenant, uint64_t revision,
    struct history_view *out) TALLY_MUST_CHECK;
void history_view_close(struct history_view *v);

enum history_detail {
	/* The value must not be read, but entry_size and entry_attr work. */
	HISTORY_ATTRIBUTES,
	/* The value is valid until the next such call with the same view. */
	HISTORY_CONTENTS,
};

/* Get the record that had this entry key, whether or not it had expired. Fails
 * with TALLY_ENOTFOUND, or with TALLY_ERANGE if the path is in a gap or its
 * contents were omitted. */
int history_get(struct store_txn *t, struct history_view *v,
    struct tally_bytes key, enum history_detail detail,
    struct entry *out) TALLY_MUST_CHECK;

/* If the entry that had this key and inode number before the change from has
 * since been removed or renamed, get its last change under that key. Otherwise
 * fail with TALLY_ENOTFOUND. */
int history_departure(struct store_txn *t, struct tally_bytes key, uint64_t ino,
    struct history_id from, struct history_change *out) TALLY_MUST_CHECK;

enum { HISTORY_DEPARTURES_MAX = 16 };

/* The entries that have left a path after a revision, each as it was when it
 * was removed, renamed or replaced. Only their attributes are valid. */
struct history_departures {
	bool existed; /* the path had a record at that revision */
	unsigned count;
	struct history_departed {
		uint64_t revision;
		struct entry entry;
		struct tally_bytes moved_to; /* empty unless it was renamed */
	} all[HISTORY_DEPARTURES_MAX + 1];
};

/* Get the first HISTORY_DEPARTURES_MAX of them in order, and also the last if
 * the path is now vacant. The limit bounds the cost for a file that is replaced
 * every second. The revision must lie in the window. */
int history_departures(struct store_txn *t, struct tally_bytes key,
    uint64_t revision, struct history_departures *out) TALLY_MUST_CHECK;
/* Replace *d, a rename, with the entry's departure from its new path. Fails
 * with TALLY_ENOTFOUND if the history has none. */
int history_follow(struct store_txn *t, enum tally_space space, uint32_t tenant,
    struct history_departed *d) TALLY_MUST_CHECK;

/* A cursor over the entry keys that begin with a prefix, in the current or a
 * past state. It passes over gaps. The members are private. */
struct history_iter {
	struct store_txn *txn;
	struct history_view *view;
	struct tally_bytes prefix;
	struct tally_bytes gaps;
	struct store_iter *entries;
	struct tally_bytes entry; /* its key; empty at the end */
	struct history_index versions;
	struct tally_bytes key;
	bool has_changed; /* key, since the view's revision */
};

/* view is NULL for the current state. prefix is borrowed, and includes at least
 * the namespace and tenant. The caller closes out in any case. */
int history_iter_open(struct store_txn *t, struct history_view *view,
    struct tally_bytes prefix, struct history_iter *out) TALLY_MUST_CHECK;
void history_iter_close(struct history_iter *it);
/* Move to the first key >= from, or to the next one. Both return
 * TALLY_ENOTFOUND at the end. Their cost includes the skipped paths that did
 * not exist then. */
int history_iter_seek(struct history_iter *it, struct tally_bytes from,
    struct tally_bytes *out_key) TALLY_MUST_CHECK;
int history_iter_next(
    struct history_iter *it, struct tally_bytes *out_key) TALLY_MUST_CHECK;
/* Get the record at the cursor, as by history_get. */
int history_iter_entry(struct history_iter *it, enum history_detail detail,
    struct entry *out) TALLY_MUST_CHECK;

/* --- access, with the other permission checks in fsm_access.c */

struct cmd_caller;
struct query_scope;

/* Check the modes with which entries have left path since the state s->past,
 * and those of their directories then, so that removing or renaming a private
 * entry does not reveal its earlier versions. A file's latest mode counts too,
 * whatever its name. An owner passes, who could have changed the mode.
 * want and the result are as for query_access. */
int history_check_departures(struct store_txn *t, const struct query_scope *s,
    const struct cmd_caller *caller, struct tally_bytes path,
    unsigned want) TALLY_MUST_CHECK;

#define HISTORY_HIDDEN_NAME "(hidden)"
enum { HISTORY_DISCLOSED_MAX = TALLY_PATH_MAX + sizeof(HISTORY_HIDDEN_NAME) };

/* Prepare the *path of a gap for a caller that has supplied the path top. If
 * the caller may not learn all of it, replace the rest with
 * HISTORY_HIDDEN_NAME, in buf. Fails with TALLY_ENOTFOUND if the gap lies
 * outside top or the caller's prefix. */
int history_disclose_gap(struct store_txn *t, uint32_t tenant,
    const struct cmd_caller *caller, struct tally_bytes top,
    uint8_t buf[HISTORY_DISCLOSED_MAX],
    struct tally_bytes *path) TALLY_MUST_CHECK;

/* --- changes */

/* Get one change. Fails with TALLY_ENOTFOUND if there is none with that ID. */
int history_change_get(struct store_txn *t, uint32_t tenant,
    struct history_id id, struct history_change *out) TALLY_MUST_CHECK;
/* Get the tenant's first change with at least this ID, or TALLY_ENOTFOUND. */
int history_change_seek(struct store_txn *t, uint32_t tenant,
    struct history_id id, struct history_change *out) TALLY_MUST_CHECK;

struct history_search {
	uint32_t tenant;
	struct tally_bytes path; /* with everything below it; empty for all */
	struct history_id from;  /* the first ID to consider */
	uint64_t until;          /* the last revision to consider */
	size_t limit;            /* at least 1 */
	bool only_blobs;
};

/* Replace out with the first IDs, as an ascending array of struct history_id,
 * of the changes of keys and blobs that match. HISTORY_TOUCH, gaps and whatever
 * precedes the window are left out. The cost is the smaller of the tenant's
 * changes in that range and the paths below s->path that have a history. Also
 * fails with out->err. */
int history_find(struct store_txn *t, const struct history_search *s,
    struct tally_buf *out) TALLY_MUST_CHECK;

/* --- chunks */

/* A chunk that the tenant does not retain yields zeros. */
int history_chunk_get(struct store_txn *t, uint32_t tenant,
    const uint8_t hash[BLOB_HASH_LEN],
    struct history_chunk *out) TALLY_MUST_CHECK;
/* Append the hashes of the chunks that any tenant retains whole. */
int history_chunks(struct store_txn *t, struct tally_buf *out) TALLY_MUST_CHECK;

/* How to build a chunk from a whole one. */
struct history_chain {
	uint32_t len; /* of the result */
	uint8_t base[BLOB_HASH_LEN];
	struct tally_buf patches; /* for chunk_patch_apply_chain */
};

/* Fails with TALLY_ENOTFOUND unless some tenant retains the chunk as a patch.
 * The caller frees out->patches in any case. */
int history_chain(struct store_txn *t, const uint8_t hash[BLOB_HASH_LEN],
    struct history_chain *out) TALLY_MUST_CHECK;

#endif
