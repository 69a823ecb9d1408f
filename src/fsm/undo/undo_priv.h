/* SPDX-License-Identifier: Apache-2.0
 *
 * The steps of planning; see undo.h. They return 0 or a store error, and record
 * a refusal in the summary.
 */
#ifndef TALLY_FSM_UNDO_PRIV_H
#define TALLY_FSM_UNDO_PRIV_H

#include "fsm/fsm_priv.h"
#include "fsm/undo/undo.h"

static const uint32_t UNDO_NO_ITEM = UINT32_MAX;

enum undo_flags {
	/* Set by the selection. */
	UNDO_SELECTED = 1 << 0,  /* otherwise only an ancestor */
	UNDO_MOVED = 1 << 1,     /* by a selected rename */
	UNDO_HALF = 1 << 2,      /* whose other path is in a gap */
	UNDO_REVIVED = 1 << 3,   /* its expiry is undone, so it gets no TTL */
	UNDO_OVERTAKEN = 1 << 4, /* an unselected change is still in effect */
	/* Set by the comparison. */
	UNDO_EXPIRED = 1 << 5,
	UNDO_SKIPPED = 1 << 6,
	/* Set anew in each round of settling the tree. */
	UNDO_FILLED = 1 << 7,    /* an entry is added below it */
	UNDO_EMPTIED = 1 << 8,   /* an entry is removed below it */
	UNDO_STAYS = 1 << 9,     /* a directory that is not removed after all */
	UNDO_IMPLIED = 1 << 10,  /* a directory that loses only its record */
	UNDO_RELINKED = 1 << 11, /* it moves to another inode */
	UNDO_HOSTS = 1 << 12,    /* its inode is the host of a family */
	/* Set by the comparison if the entry or its target has
	 * several names. */
	UNDO_LINKED = 1 << 13,
	/* Set by the comparison if any other file takes the place of one that
	 * undo_may_reown denies. It gets a new inode, or the user could write
	 * to it through a descriptor that is still open. */
	UNDO_REOWNED = 1 << 14,
	/* Set by the selection of a batch: the lowest ancestor that the whole
	 * plan leaves with a record, or removes explicitly. It does not go with
	 * its last entry, and those below it get no record. */
	UNDO_KEPT = 1 << 15,
};

/* Return true if the entry of i, if any, retains its inode. */
static inline bool undo_is_in_place(const struct undo_item *i)
{
	return i->kind_now == i->kind_wanted &&
	       !(i->flags & (UNDO_RELINKED | UNDO_REOWNED));
}

/* Return true if the targets do not come from the history. */
static inline bool undo_is_staged(const struct undo_plan *p)
{
	return p->op.type == CMD_RESTORE_COMMIT ||
	       p->op.type == CMD_TREE_COMMIT;
}

static inline bool undo_is_batch(const struct undo_plan *p)
{
	return p->op.type == CMD_REVERT && p->op.undo.batch.totals.len;
}

/* Return the revision after which changes are left alone, or 0 unless the plan
 * continues a revert in batches. */
static inline uint64_t undo_base(const struct undo_plan *p)
{
	if (p->op.type != CMD_REVERT)
		return 0;
	return undo_is_batch(p) ? p->op.undo.batch.planned
				: p->op.undo.batch.base;
}

static inline int undo_refuse(struct undo_plan *p, enum undo_problem problem)
{
	p->summary.n[UNDO_F_PROBLEM] = problem;
	return 0;
}

static inline bool undo_is_refused(const struct undo_plan *p)
{
	return p->summary.n[UNDO_F_PROBLEM] != UNDO_OK;
}

static inline struct undo_item *undo_at(
    const struct undo_plan *p, uint32_t index)
{
	return index == UNDO_NO_ITEM ? NULL : &p->items[index];
}

/* --- undo_select.c */

/* Fill in the items with their keys, targets, parents and groups. */
int undo_select(struct undo_plan *p);
/* Clear UNDO_OVERTAKEN, unless the entry has changed since the base. */
int undo_force(struct undo_plan *p, struct undo_item *i);
/* Return the item with this key, or NULL. */
struct undo_item *undo_find(const struct undo_plan *p, struct tally_bytes key);
/* Return the item that represents all those that were renamed with i. */
struct undo_item *undo_group(struct undo_plan *p, struct undo_item *i);

/* --- undo_plan.c */

/* Point one of the plan's views at a revision inside the window. */
struct history_view *undo_view(
    struct undo_plan *p, int which, struct tally_bytes key, uint64_t revision);
/* Load the current record of an entry key. */
int undo_current(
    const struct undo_plan *p, struct tally_bytes key, struct fsm_entry *out);

/* --- undo_link.c */

enum { UNDO_FAMILY_LEN = 32 };

/* An item with UNDO_LINKED. */
struct undo_link {
	uint8_t family[UNDO_FAMILY_LEN]; /* hash of the target; zero if none */
	struct undo_item *item;
	uint64_t ino_now; /* 0 if there is no entry */
	uint64_t ino_wanted;
	uint64_t host;  /* in the first of a family; 0 = a new inode */
	uint8_t action; /* that the contents need */
};

/* Note i if it has or had links. cur is zero, or wanted NULL, without one. */
int undo_link_add(struct undo_plan *p, struct undo_item *i,
    const struct entry *cur, const struct entry *wanted);
/* Choose the inode of each such item, given the conflicts so far. */
int undo_link_plan(struct undo_plan *p);
/* Return where the number of that inode is. It is 0 until a new one exists. */
uint64_t *undo_link_host(const struct undo_plan *p, const struct undo_item *i);
/* Call fn once for each inode that such an item changes, leaves or joins. i has
 * the inode's namespace and tenant. */
typedef int undo_inode_fn(
    struct undo_plan *p, const struct undo_item *i, uint64_t ino, void *arg);
int undo_link_each(struct undo_plan *p, undo_inode_fn *fn, void *arg);

/* --- undo_batch.c */

struct undo_pair {
	uint64_t number; /* a revision, a time or an inode number */
	uint32_t item;
};

void undo_pair_add(struct tally_buf *pairs, uint64_t number, size_t item);
/* Append the items that the batches list to out, as pairs with their times, in
 * the order in which they change. A batch may end wherever the time does. */
int undo_batch_order(struct undo_plan *p, struct tally_buf *out);
/* Append i to the items of a batch, or take its key, target, flags and group
 * from them, with the key of its UNDO_KEPT ancestor, which may be empty. The
 * latter returns false if they are malformed. */
int undo_batch_put(
    struct undo_plan *p, struct undo_item *i, struct tally_buf *out);
bool undo_batch_take(struct tally_reader *in, struct undo_item *out,
    struct tally_bytes *out_kept);
/* Record that the revert op has succeeded, and has these totals if further
 * batches are to follow; see undo_unfinished_get. */
int undo_unfinished_put(
    struct fsm_ctx *c, const struct cmd *op, struct tally_bytes totals);

/* --- undo_tree.c; op is a CMD_TREE_COMMIT, except for the last function */

/* Set *out if the tree does not have the digest that op expects. Refuses with
 * TALLY_EPERM or TALLY_EACCES if the caller cannot reach it. */
int undo_tree_check(
    struct fsm_ctx *c, const struct cmd *op, enum undo_problem *out);
/* Append valid items to out, with entry keys and the attributes that the client
 * omits. Refuses with TALLY_EINVAL or TALLY_EPERM if one is outside the tree or
 * the caller's prefix, and with TALLY_ETOOBIG if out is full. record is a
 * scratch buffer. */
int undo_tree_complete(struct fsm_ctx *c, const struct cmd *op,
    struct tally_bytes items, struct tally_buf *record, struct tally_buf *out);
/* Set the members of op that the client of an apply cannot choose. */
void undo_tree_set_policy(struct cmd *op);
/* Like undo_target. The target of a selected item is its offset in op. */
int undo_tree_target(
    struct undo_plan *p, const struct undo_item *i, struct entry *out);

/* --- undo_check.c */

/* Return true if chown(2) and chmod(2) would let the caller's user give cur the
 * owner and mode of wanted, and some other group if that differs. */
bool undo_may_reown(const struct undo_plan *p, const struct entry *cur,
    const struct entry *wanted);
/* Check whether the caller may know of a change. */
int undo_may_see(
    struct undo_plan *p, const struct history_change *change, bool *out);
/* Return true if the caller's user has made a change, or is claimed to have. */
bool undo_is_by_caller(
    const struct undo_plan *p, const struct history_change *c);
/* Check whether a change is the half of a rename that concerns the temporary
 * file of an editor, which saved the file that a revert names. */
int undo_is_temporary(struct undo_plan *p, uint32_t tenant,
    const struct history_change *c, bool *out);
/* Find what prevents the action of i, apart from other items and changes. */
int undo_check_item(struct undo_plan *p, struct undo_item *i);

/* --- undo_totals.c */

/* Compute the effect, and check it against the quota and the history. Divide
 * the plan if it is large and p->opts allow that. */
int undo_check_totals(struct undo_plan *p);

#endif
