/* SPDX-License-Identifier: Apache-2.0
 *
 * The leader's decision whether a command may enter the log, given its effect
 * (fsm/effect.h). The functions are pure; queue.c supplies the facts.
 *
 * An admitted effect is *reserved* until its entry has been executed. Its
 * growth is then part of the store's size, and its writes are *unmeasured*
 * until they have been committed and the free space has been sampled again. No
 * byte is ever uncounted, so a burst cannot overshoot a limit.
 *
 * Invariants:
 *
 * - A command is refused only if it would not fit on an idle node. If only
 *   other commands are in its way, it waits.
 * - A removal is neither refused nor made to wait.
 * - The store and the reserved growth together stay within max_store_bytes.
 * - Pending writes exceed the disk's allowance by at most one value. That
 *   lets the disk become full, which moves the leadership.
 * - The same holds for the disks of a majority of the voters, which can
 *   therefore always apply deletes.
 */
#ifndef TALLY_DAEMON_CONSENSUS_BUDGET_H
#define TALLY_DAEMON_CONSENSUS_BUDGET_H

#include "base/err.h"
#include "daemon/apply/apply.h"

enum {
	/* Writes of one entry, unless it holds a single command. */
	BUDGET_ENTRY_BYTES = 16 << 20,
	/* Reserved writes at which further large commands wait. This bounds the
	 * time for which a small command queues behind them. */
	BUDGET_BACKLOG_BYTES = 32 << 20,
	BUDGET_SMALL_BYTES = 64 << 10,
	/* An entry's margin for estimates that are too low. */
	BUDGET_MARGIN_MIN = 128 << 10,
	BUDGET_MARGIN_MAX = 8 << 20,
	/* Disk space per written byte: the journal, and partly filled pages. */
	BUDGET_DISK_FACTOR = 2,
	/* Allowance of a full disk for rewriting small records. */
	BUDGET_REWRITE_BYTES = 2 << 20,
};

/* All in bytes. */
struct budget {
	uint64_t store_bytes; /* after the last executed entry */
	uint64_t max_store_bytes;
	uint64_t disk_allowance;    /* see struct disk_space */
	uint64_t unmeasured;        /* writes that the allowance predates */
	struct cmd_effect reserved; /* estimates of unexecuted commands */
	uint64_t margins;           /* of their entries */
};

/* Another voter's disk, in bytes. */
struct budget_disk {
	uint64_t allowance; /* see struct disk_space */
	uint64_t
	    measured; /* our apply_view.written_bytes that it accounts for */
};

/* What the other voters of a majority can take, in bytes. */
struct budget_quorum {
	uint64_t allowance;
	uint64_t written_max; /* apply_view.written_bytes that exhaust it */
};

/* Combine the disks of the count other voters that are reachable, out of voters
 * including this node. If they are too few for a majority, all of them count,
 * so that no write waits for a first report. */
struct budget_quorum budget_quorum(
    const struct budget_disk *disks, size_t count, unsigned voters);
/* Narrow b from this node's disk to q. written is apply_view.written_bytes. */
void budget_narrow(struct budget *b, struct budget_quorum q, uint64_t written);

enum budget_verdict { BUDGET_ADMIT, BUDGET_WAIT, BUDGET_REFUSE };

/* Decide on a command with effect e; adds_data is proposal.grows. Unless it is
 * admitted, *out_limit is the limit in its way. */
enum budget_verdict budget_decide(const struct budget *b, struct cmd_effect e,
    bool adds_data, enum write_limit *out_limit);
/* The same for a command that writes a record again without enlarging it. It
 * passes a full store, and a full disk if the record is small. */
enum budget_verdict budget_decide_rewrite(
    const struct budget *b, struct cmd_effect e, enum write_limit *out_limit);
/* Return the margin for the next entry, whose commands b includes. */
uint64_t budget_margin(const struct budget *b);
/* Return cmd_budget.retains for disks with this allowance. A removal is never
 * refused, so this is all that keeps its copies in the history from exhausting
 * the disk, after which not even a purge could be applied. */
uint64_t budget_retains(uint64_t disk_allowance);
/* Return the new estimate of a command that was deferred with need. */
struct cmd_effect budget_correct(struct cmd_effect was, struct cmd_effect need);

/* Describe the limit that failed p in msg, and return p->err. Returns 0 if no
 * limit is recorded in p. */
int budget_explain(const struct proposal *p, struct tally_errmsg *msg);

#endif
