// SPDX-License-Identifier: Apache-2.0
/* The leader's part in bounding the history (fsm/history/fsm_history_limit.c):
 * the disk space that it reports in each log entry, and the trimming that it
 * proposes.
 *
 * Ages are measured with a clock that follows the cluster's, but advances at
 * most CATCH_UP_FACTOR times as fast as the monotonic one. It starts from the
 * last time that the history itself vouches for. A clock that is days ahead for
 * a minute thus costs ten minutes of history, also across a restart. */
#include <config.h>

#include "daemon/consensus/node_priv.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/clock.h"
#include "base/mem.h"
#include "daemon/util/cluster_clock.h"
#include "fsm/history/history.h"

enum {
	CATCH_UP_FACTOR = 10,
	/* The history uses at least this part of the space, even if that is
	 * short of what blobs require. */
	SPACE_DIVISOR = 4,
};

uint64_t node_history_space(const struct node *n)
{
	const struct node_opts *o = &n->opts;
	/* Otherwise blobs and the history would displace each other. */
	const uint64_t for_blobs =
	    o->blob_free_bytes - MIN(o->blob_free_bytes, o->min_free_bytes);
	uint64_t space = MIN(n->space.allowance, n->quorum.allowance);

	space = MIN(space, n->history.peer_allowance);
	space = MAX(space - MIN(space, for_blobs), space / SPACE_DIVISOR);
	return MAX(MIN(space, n->history.map_free), 1);
}

static void on_trimmed(struct proposal *p)
{
	struct node *n = p->arg;

	if (!p->err)
		cmd_result_fini(&p->result);
	if (p->direct)
		atomic_store(&n->history.is_busy, false);
	tally_buf_fini(&p->op);
	free(p);
}

static void propose(struct node *n, const struct cmd *op, bool is_direct)
{
	struct proposal *p = tally_new(struct proposal);

	*p = (struct proposal){
	    .direct = is_direct, .on_done = on_trimmed, .arg = n};
	tally_buf_init(&p->op, CMD_ENTRY_MAX);
	cmd_encode(op, &p->op);
	if (node_propose(n, p)) {
		p->err = TALLY_EBUSY;
		on_trimmed(p);
	}
}

void node_propose_detached(struct node *n, const struct cmd *op)
{
	propose(n, op, false);
}

void node_check_history(struct node *n)
{
	const struct history_state s = apply_history(n->opts.apply);
	const int64_t mono_ns = tally_clock_mono_ns();
	struct node_history *h = &n->history;

	if (h->now_ns)
		h->now_ns += CATCH_UP_FACTOR * (mono_ns - h->mono_ns);
	h->mono_ns = mono_ns;
	h->now_ns = MAX(h->now_ns, MAX(s.aged_ns, s.oldest_ns));
	h->now_ns = MIN(h->now_ns, cluster_clock_ns());
	if (!node_ready(n) || !history_is_due(&s, h->now_ns) ||
	    atomic_exchange(&h->is_busy, true))
		return;
	propose(n,
	    &(struct cmd){.type = CMD_HISTORY_TRIM,
		.space = TALLY_SPACE_KEYS,
		.mtime_ns = h->now_ns},
	    true);
}
