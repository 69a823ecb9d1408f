// SPDX-License-Identifier: Apache-2.0
/* The leader's part in bounding the history (fsm/history/fsm_history_limit.c):
 * the trimming that it proposes.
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

enum { CATCH_UP_FACTOR = 10 };

static void on_trimmed(struct proposal *p)
{
	struct node *n = p->arg;

	if (!p->err)
		cmd_result_fini(&p->result);
	atomic_store(&n->history.is_busy, false);
	tally_buf_fini(&p->op);
	free(p);
}

static void propose_trim(struct node *n, int64_t now_ns)
{
	const struct cmd op = {.type = CMD_HISTORY_TRIM,
	    .space = TALLY_SPACE_KEYS,
	    .history_trim.now_ns = now_ns};
	struct proposal *p = tally_new(struct proposal);

	*p = (struct proposal){.direct = true, .on_done = on_trimmed, .arg = n};
	tally_buf_init(&p->op, CMD_ENTRY_MAX);
	cmd_encode(&op, &p->op);
	if (node_propose(n, p)) {
		p->err = TALLY_EBUSY;
		on_trimmed(p);
	}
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
	propose_trim(n, h->now_ns);
}
