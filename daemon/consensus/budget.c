// SPDX-License-Identifier: Apache-2.0
/* Admission of commands by their effect. */
#include <config.h>

#include "daemon/consensus/budget.h"

#include <inttypes.h>
#include <sys/param.h>

#include "fsm/effect.h"

enum { MARGIN_DIVISOR = 8 }; /* of the disk's remaining allowance */

static uint64_t disk_writes_max(const struct budget *b)
{
	return b->disk_allowance / BUDGET_DISK_FACTOR;
}

static uint64_t pending_writes(const struct budget *b)
{
	return b->unmeasured + b->reserved.writes + b->margins;
}

static enum write_limit find_limit(const struct budget *b, struct cmd_effect e)
{
	const uint64_t on_disk = e.writes > CMD_ENTRY_MAX ? e.writes : 1;

	if (e.grows &&
	    b->store_bytes + b->reserved.grows + e.grows > b->max_store_bytes)
		return WRITE_LIMIT_STORE;
	if (pending_writes(b) + on_disk > disk_writes_max(b))
		return WRITE_LIMIT_DISK;
	if (e.writes > BUDGET_SMALL_BYTES &&
	    b->reserved.writes >= BUDGET_BACKLOG_BYTES)
		return WRITE_LIMIT_BACKLOG;
	return WRITE_LIMIT_NONE;
}

enum budget_verdict budget_decide(const struct budget *b, struct cmd_effect e,
    bool adds_data, enum write_limit *out_limit)
{
	const struct budget idle = {.store_bytes = b->store_bytes,
	    .max_store_bytes = b->max_store_bytes,
	    .disk_allowance = b->disk_allowance};

	if (e.writes > EFFECT_COMMAND_MAX)
		*out_limit = WRITE_LIMIT_COMMAND;
	else
		*out_limit =
		    adds_data ? find_limit(&idle, e) : WRITE_LIMIT_NONE;
	if (*out_limit)
		return BUDGET_REFUSE;
	if (adds_data)
		*out_limit = find_limit(b, e);
	return *out_limit ? BUDGET_WAIT : BUDGET_ADMIT;
}

enum budget_verdict budget_decide_rewrite(
    const struct budget *b, struct cmd_effect e, enum write_limit *out_limit)
{
	struct budget eased = *b;

	if (e.writes <= BUDGET_SMALL_BYTES)
		eased.disk_allowance =
		    MAX(b->disk_allowance, BUDGET_REWRITE_BYTES);
	e.grows = 0;
	return budget_decide(&eased, e, true, out_limit);
}

static uint64_t disk_written_max(const struct budget_disk *d)
{
	return d->measured + d->allowance / BUDGET_DISK_FACTOR;
}

struct budget_quorum budget_quorum(
    const struct budget_disk *disks, size_t count, unsigned voters)
{
	const size_t needed = MIN(count, voters / 2);
	struct budget_quorum q = {0};

	if (!needed)
		return (struct budget_quorum){UINT64_MAX, UINT64_MAX};
	for (size_t i = 0; i < count; i++) {
		const uint64_t max = disk_written_max(&disks[i]);
		size_t as_large = 0, as_late = 0;

		for (size_t k = 0; k < count; k++) {
			as_large += disks[k].allowance >= disks[i].allowance;
			as_late += disk_written_max(&disks[k]) >= max;
		}
		if (as_large >= needed)
			q.allowance = MAX(q.allowance, disks[i].allowance);
		if (as_late >= needed)
			q.written_max = MAX(q.written_max, max);
	}
	return q;
}

void budget_narrow(struct budget *b, struct budget_quorum q, uint64_t written)
{
	const uint64_t own = disk_writes_max(b);
	const uint64_t left = MIN(own - MIN(own, b->unmeasured),
	    q.written_max - MIN(q.written_max, written));

	b->disk_allowance = MIN(b->disk_allowance, q.allowance);
	/* Nothing remains to be narrowed on a full disk. */
	if (b->disk_allowance)
		b->unmeasured =
		    disk_writes_max(b) - MIN(disk_writes_max(b), left);
}

uint64_t budget_margin(const struct budget *b)
{
	const uint64_t max = disk_writes_max(b);
	const uint64_t share =
	    (max - MIN(max, pending_writes(b))) / MARGIN_DIVISOR;

	return MAX(MIN(share, BUDGET_MARGIN_MAX), BUDGET_MARGIN_MIN);
}

uint64_t budget_retains(uint64_t disk_allowance)
{
	/* Until the disk is full, any single value is retained. */
	return disk_allowance
		   ? MAX(disk_allowance / BUDGET_DISK_FACTOR, CMD_ENTRY_MAX)
		   : BUDGET_SMALL_BYTES;
}

/* A transaction reports its need only up to the step that did not fit. Doubling
 * bounds the number of attempts. */
struct cmd_effect budget_correct(struct cmd_effect was, struct cmd_effect need)
{
	if (need.writes > was.writes)
		was.writes =
		    MAX(need.writes, MIN(2 * was.writes, EFFECT_COMMAND_MAX));
	was.grows = MAX(was.grows, need.grows);
	return was;
}

int budget_explain(const struct proposal *p, struct tally_errmsg *msg)
{
	if (!p->err)
		return 0;
	switch (p->limit) {
	case WRITE_LIMIT_STORE:
		return tally_fail(msg, p->err,
		    "store full: the write would exceed max_store_bytes (%" PRIu64
		    "); delete entries, or raise it on every node",
		    p->limit_bytes);
	case WRITE_LIMIT_DISK:
	case WRITE_LIMIT_LEADER:
		return tally_fail(msg, p->err,
		    "disk full: free disk space, "
		    "or delete entries and shrink the history with `tally history purge PATH` or `tally history limits --bytes SIZE`; "
		    "the write would leave the leader or too many voters less than min_free_bytes (%" PRIu64
		    ")",
		    p->limit_bytes);
	case WRITE_LIMIT_EXHAUSTED:
		return tally_fail(msg, p->err,
		    "disk full: free %" PRIu64
		    " MiB on the file system of the leader's data directory to meet min_free_bytes; "
		    "the log cannot use free space inside the store",
		    p->limit_bytes >> 20);
	case WRITE_LIMIT_COMMAND:
		return tally_fail(msg, p->err,
		    "the operation would write more than the limit of %" PRIu64
		    " bytes for one atomic change; divide it into smaller ones",
		    p->limit_bytes);
	case WRITE_LIMIT_BACKLOG:
		return tally_fail(msg, p->err,
		    "earlier writes use the leader's write budget (%" PRIu64
		    " bytes); this one was not applied, try again",
		    p->limit_bytes);
	case WRITE_LIMIT_PACE:
		return tally_fail(msg, p->err,
		    "this tenant has a rate limit, and its earlier writes have taken too much of the leader's time; "
		    "this one was not applied, try again");
	case WRITE_LIMIT_NONE:
		break;
	}
	return 0;
}
