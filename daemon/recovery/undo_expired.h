/* SPDX-License-Identifier: Apache-2.0
 *
 * What the store still knows about changes that have expired from the history:
 * each file has the revision of its last change, and the change feed, which has
 * limits of its own, may still list them.
 *
 * The functions reveal only what the caller of the revert may see. A refusal
 * sets msg and returns its code, normally TALLY_ERANGE; otherwise they return 0
 * or a store error. They may read the whole feed,
 * so they are for job threads. */
#ifndef TALLY_DAEMON_RECOVERY_UNDO_EXPIRED_H
#define TALLY_DAEMON_RECOVERY_UNDO_EXPIRED_H

#include "daemon/recovery/restore_advice.h"
#include "fsm/undo/undo.h"

struct undo_expired {
	/* Set by the caller. The pointers are borrowed. */
	struct store_txn *txn;
	const struct cmd *cmd; /* a CMD_REVERT */
	struct tally_errmsg *msg;
	uint64_t first; /* revision of the tenant's window */
	bool may_restore;

	bool has_need; /* the caller is to pass need to restore_advise */
	struct restore_need need;
};

/* Return the only namespace that cmd selects, or 0 for both. */
enum tally_space undo_space(const struct cmd *cmd);

/* Have the refusal offer to restore a path as it was at a revision. */
int expired_offer_restore(struct undo_expired *r, enum tally_space space,
    struct tally_bytes path, uint64_t revision) TALLY_MUST_CHECK;
/* Complete a refusal for which the time of the change is unknown. */
int expired_ask_for_time(struct undo_expired *r, int err) TALLY_MUST_CHECK;
/* Explain why the history has no edit at the path. */
int expired_refuse_latest(
    struct undo_expired *r, uint32_t tenant) TALLY_MUST_CHECK;
/* Refuse a save whose first pieces have expired. */
int expired_refuse_pieces(
    struct undo_expired *r, uint32_t tenant) TALLY_MUST_CHECK;
/* Refuse an edit that is the rest of an rm -r whose beginning has expired. */
int expired_check_removal(struct undo_expired *r, uint32_t tenant,
    uint64_t revision) TALLY_MUST_CHECK;
/* Refuse the command's sorted ranges, of which the first has expired. */
int expired_refuse_ranges(
    struct undo_expired *r, uint32_t tenant) TALLY_MUST_CHECK;
/* Offer to restore the first entry whose old contents the history
 * has omitted. */
int expired_offer_contents(
    struct undo_expired *r, const struct undo_plan *p) TALLY_MUST_CHECK;

#endif
