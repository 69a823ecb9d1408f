/* SPDX-License-Identifier: Apache-2.0
 *
 * The plan of a revert, an online restore or an apply: which entries change,
 * and whether they may. The state machine makes the plan and applies it in one
 * command (fsm_undo.c). A preview makes the same plan on a read transaction.
 *
 * Each item of a plan is a path with a *target*: its state before the first
 * selected change (revert), at one revision (restore), or as it was staged.
 * The ancestors of these paths are items too, which change only if they are
 * missing, or are automatic directories that become empty.
 *
 * Invariants:
 *
 * 1. Planning only reads, and applying cannot be refused. The result is
 *    therefore all or nothing.
 * 2. Whatever is overwritten fits in the history even after trimming, or is in
 *    a backup that the caller has named. An apply only reports whether it fits.
 * 3. Missing data is never taken for an absent entry.
 * 4. No entry ends up below a file, and none leaves its path while it is
 *    locked.
 * 5. The paths that one revision renamed are changed together or not at all,
 *    except for an editor's temporary file (undo_is_temporary).
 * 6. A change that the caller may not see is not selected, or else refuses the
 *    whole plan without being named.
 * 7. No content changes at a path outside the plan. A path is separated from
 *    the other names of its file if that is necessary (undo_link.c).
 *
 * A large revert would stop other clients, so its preview divides the plan into
 * *batches* (undo_batch.c). Each is a command that lists paths with their
 * targets, and is planned and applied like any other. It leaves alone what has
 * changed since the preview's revision, the *base*. Until the last batch, a
 * record holds the selection and the base, so that the revert can be resumed.
 *
 * What a command does is frozen with its log format, and cannot be corrected.
 * A preview therefore has two further rules: history_check_departures, and the
 * target of a directory that follows its entries (undo_plan.c). Where one of
 * them applies, even a small revert is sent as a batch, which is the only one.
 *
 * The functions run on the thread that owns the transaction.
 */
#ifndef TALLY_FSM_UNDO_H
#define TALLY_FSM_UNDO_H

#include "fsm/query.h"

/* These limits affect the replicated state and must be equal on all nodes. */
enum {
	UNDO_ACCESS_STEPS_MAX = 1 << 20, /* see history_view */
	UNDO_KEY_BYTES_MAX = 128 << 20,
	UNDO_TREE_BYTES_MAX = 128 << 20, /* that one apply stages */
	UNDO_RANGE_LEN = 16, /* an item of CMD_REVERT: le64 first and last */
};

/* What to do about conflicts. */
enum undo_policy { UNDO_REFUSE, UNDO_FORCE, UNDO_SKIP };

/* Why an item cannot change. UNDO_FORCE overrides only the first two. */
enum undo_conflict {
	UNDO_NO_CONFLICT,
	UNDO_CHANGED_LATER,
	UNDO_NOT_EMPTY,  /* a directory has entries that would remain */
	UNDO_BLOCKED,    /* a file and a directory need the same path */
	UNDO_LOCKED,     /* it would leave its path while it is locked */
	UNDO_DENIED,     /* the caller could not do this by hand */
	UNDO_UNRETAINED, /* the history lacks the target */
	UNDO_UNRECORDED, /* the history would lack what is overwritten */
	UNDO_DEPENDENT,  /* skipped with its rename or its directory */
	UNDO_EXPOSED,    /* its directory was replaced by a more open one */
	UNDO_CONFLICTS
};

/* Why the plan is refused. */
enum undo_problem {
	UNDO_OK,
	UNDO_INVALID,
	UNDO_OUT_OF_RANGE,
	UNDO_IN_GAP,   /* the whole scope is purged or excluded */
	UNDO_NO_MATCH, /* no change is selected, or the path never existed */
	UNDO_HIDDEN,   /* see invariant 6 */
	UNDO_TOO_LARGE,
	UNDO_HAS_CONFLICTS,
	UNDO_OVER_QUOTA,
	UNDO_UNRECOVERABLE, /* see invariant 2 */
	UNDO_NEWER_THAN_BACKUP,
	UNDO_STORE_FULL, /* only in a preview; the leader decides */
	UNDO_UNSTORED,   /* likewise: a chunk has not been rebuilt from
			  * its patch */
	UNDO_OUTDATED,   /* for this and the next two, see fsm_tree.c */
	UNDO_UNSTAGED,
	UNDO_STAGING_FULL,
	UNDO_FOREIGN,       /* a listed revision has no change of the tenant */
	UNDO_DISK_FULL,     /* like UNDO_STORE_FULL */
	UNDO_PARTLY_IN_GAP, /* only in the preview of a restore */
	UNDO_PROBLEMS
};

/* The figures of a plan. The values are stored in idempotency records. */
enum undo_figure {
	UNDO_F_PROBLEM,
	UNDO_F_ADDED, /* this and the next two have their action's value */
	UNDO_F_CHANGED,
	UNDO_F_REMOVED,
	UNDO_F_EXPIRED,       /* targets whose expiry time has passed */
	UNDO_F_CONFLICTS,     /* that refuse the plan, or are skipped */
	UNDO_F_OTHER_TENANTS, /* changes outside the default tenant */
	UNDO_F_IS_RECORDED,   /* 1 if the history retains what is overwritten */
	UNDO_F_NEEDED,        /* history bytes, or the quota's usage */
	UNDO_F_LIMIT,         /* of these */
	UNDO_F_BY_DISK,       /* 1 if free disk space sets that limit */
	UNDO_F_CONFLICT,      /* the first one, an enum undo_conflict ... */
	UNDO_F_SPACE,         /* ... and its namespace */
	UNDO_F_FIRST_BATCH,   /* revisions; 0 until a batch has made a change */
	UNDO_F_LAST_BATCH,
	UNDO_FIGURES
};

struct undo_summary {
	uint64_t n[UNDO_FIGURES];
	uint16_t path_len; /* of the first conflict */
	uint8_t path[TALLY_PATH_MAX];
};

/* The data in the result of a command. Decoding returns 0 or TALLY_ECORRUPT. */
void undo_summary_encode(const struct undo_summary *s, struct tally_buf *out);
int undo_summary_decode(
    struct tally_bytes in, struct undo_summary *out) TALLY_MUST_CHECK;

static inline uint64_t undo_changes(const struct undo_summary *s)
{
	return s->n[UNDO_F_ADDED] + s->n[UNDO_F_CHANGED] + s->n[UNDO_F_REMOVED];
}

struct undo_item {
	struct tally_bytes key; /* of the entry; owned by the plan */
	uint64_t target;        /* a revision */
	uint8_t action;         /* enum undo_action */
	uint8_t conflict;       /* if set, the action is not applied */
	uint8_t kind_now;       /* enum tally_kind; 0 if there is no record */
	uint8_t kind_wanted;

	/* The rest is private. */
	uint16_t flags;
	uint8_t privacy; /* of a directory; see undo_plan.c */
	bool has_target; /* although it is no longer UNDO_SELECTED */
	uint32_t parent; /* indexes of items */
	uint32_t group;
	uint32_t from;   /* the one that has the wanted entry's inode now */
	uint32_t to;     /* the reverse */
	uint32_t family; /* index in undo_plan.links, with UNDO_LINKED */
	uint32_t copy;   /* 1 + its offset in undo_plan.copies, or 0 */
	/* Of an ancestor that is to remain without a record: a revision at
	 * which it was an implicit directory. */
	uint64_t implicit_at;
};

/* A revert that writes more, with its history, is divided. */
enum { UNDO_ATOMIC_BYTES = 32 << 20 };

/* What only a preview considers. */
struct undo_opts {
	/* A revert of more entries is divided into batches of about that many.
	 * With 0, the plan is atomic. */
	uint32_t atomic_entries, batch_entries;
	/* Of a deletion: the history_bytes of its earlier batches. */
	uint64_t pending_bytes;
};

struct undo_batch {
	size_t end; /* of its items in undo_plan.batch_items */
	size_t entries;
	uint64_t writes; /* as in struct cmd_effect */
	bool grows;
	bool has_blobs; /* among its targets */
};

struct undo_plan {
	struct undo_summary summary;
	struct undo_item *items; /* by key; none if selection was refused */
	size_t count;
	struct cmd_effect effect; /* with batches, grows is the peak */
	uint64_t history_bytes;   /* at most this much is added to it */
	uint64_t history_records; /* the part of that which is not chunks */
	/* Unless the plan is one atomic command: struct undo_batch[], and the
	 * values for cmd_batch.items. */
	struct tally_buf batches, batch_items;
	/* Each as be32 tenant and a struct history_gap: the gaps that overlap
	 * the selection, with their paths from history_disclose_gap. */
	struct tally_buf gaps;

	/* The rest is private. */
	struct store_txn *txn;
	struct cmd op;
	/* As requested. After a base, op has UNDO_SKIP instead. */
	enum undo_policy policy;
	struct undo_opts opts;
	bool is_preview;
	bool needs_batch; /* the state machine would make another plan */
	int64_t now_ms;
	uint64_t disk_bytes;
	struct query_scope scope; /* the tenant is 0 for all */
	uint64_t hidden_until;    /* see history_window_narrow */
	bool needs_backup;        /* it overwrites an excluded path */
	struct tally_buf keys;
	struct tally_buf links;   /* struct undo_link[] */
	struct tally_buf parents; /* keyed items above a restore's scope */
	struct tally_buf record;  /* see undo_target */
	/* Short targets, each as le64 revision, le32 length and record. Every
	 * check needs them, and the history takes several searches for one. */
	struct tally_buf copies;
	struct history_view views[2];
	size_t examined;         /* changes, by the selection */
	uint64_t first_selected; /* revision */
	/* struct undo_pair[]: the selected revisions of each path, and its
	 * first selected rename. */
	struct tally_buf changes, renames;
	size_t later_changes; /* examined to find who has removed entries */
};

/* Plan op, which is a CMD_REVERT or a CMD_RESTORE, or else a CMD_RESTORE_COMMIT
 * or CMD_TREE_COMMIT whose undo.targets are set.
 * disk_bytes is as cmd_budget.retains, but not 0. The plan borrows t and the
 * strings of op. Returns 0, also if the summary has a problem, or a store
 * error. The caller calls undo_plan_fini in any case. */
int undo_plan_make(struct store_txn *t, const struct cmd *op, int64_t now_ms,
    uint64_t disk_bytes, struct undo_plan *out) TALLY_MUST_CHECK;
/* The same, for a plan that is not applied. */
int undo_plan_preview(struct store_txn *t, const struct cmd *op, int64_t now_ms,
    uint64_t disk_bytes, struct undo_opts opts,
    struct undo_plan *out) TALLY_MUST_CHECK;
void undo_plan_fini(struct undo_plan *p);

/* Get the first item that the plan removes, and that its caller has no right to
 * bring back with a revert, or NULL. Returns a store error. */
int undo_find_irreversible(
    struct undo_plan *p, const struct undo_item **out) TALLY_MUST_CHECK;

/* Get the last batch of the unfinished revert that the caller of op has begun
 * at its path, with the same arguments unless is_any. It has the totals after
 * that batch, and no items. out points into record, which the caller
 * initializes and frees. Fails with TALLY_ENOTFOUND. */
int undo_unfinished_get(struct store_txn *t, const struct cmd *op, bool is_any,
    int64_t now_ns, struct cmd_result *record,
    struct cmd *out) TALLY_MUST_CHECK;

/* Make op, a CMD_TREE_COMMIT that carries all its items, ready for
 * undo_plan_make, as the commit does. op then points into targets. Returns 0,
 * also with a problem in *out, or a refusal of the command,
 * or a store error. */
int undo_tree_preview(struct store_txn *t, struct cmd *op, int64_t now_ms,
    struct tally_buf *targets, enum undo_problem *out) TALLY_MUST_CHECK;

/* Compute the digest that a CMD_RESTORE_COMMIT expects of its scope: the keys
 * and blobs at or below op->key, in op->tenant or else in all tenants. Entries
 * that have expired by now_ms do not count. Returns 0 or a store error. */
int undo_scope_digest(struct store_txn *t, const struct cmd *op, int64_t now_ms,
    uint8_t out[STAGE_DIGEST_LEN]) TALLY_MUST_CHECK;

static inline size_t undo_batches(const struct undo_plan *p)
{
	return p->batches.len / sizeof(struct undo_batch);
}

static inline bool undo_applies(const struct undo_item *i)
{
	return i->action && !i->conflict;
}

static inline uint32_t undo_tenant(const struct undo_item *i)
{
	return get_be32(i->key.p + 1);
}

/* Get the entry that an item is to become. It is a copy that stays valid until
 * the next call. Fails with TALLY_ENOTFOUND if there is to be none, or with
 * TALLY_ERANGE if it is not retained. */
int undo_target(struct undo_plan *p, const struct undo_item *i,
    struct entry *out) TALLY_MUST_CHECK;

/* Find a file that the plan of a CMD_RESTORE discards, and that came to its
 * path from one of the plan's gaps, to which it cannot return. *out is NULL if
 * there is none. Returns 0 or a store error. */
int undo_find_discarded(
    struct undo_plan *p, const struct undo_item **out) TALLY_MUST_CHECK;

/* Report whether the command leaves a namespace alone. */
static inline bool undo_omits(const struct cmd_undo *u, enum tally_space space)
{
	return space == TALLY_SPACE_BLOBS ? u->omits_blobs : u->omits_keys;
}

#endif
