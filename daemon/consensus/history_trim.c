// SPDX-License-Identifier: Apache-2.0
/* The leader's part in bounding the history (fsm/history/fsm_history_limit.c):
 * the trimming that it proposes. */
#include <config.h>

#include "daemon/consensus/node_priv.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"
#include "daemon/util/cluster_clock.h"
#include "fsm/history/history.h"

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
	struct node_history *h = &n->history;
	const int64_t now_ns =
	    age_clock_read(&h->clock, MAX(s.aged_ns, s.oldest_ns));

	if (!node_ready(n) || !history_is_due(&s, now_ns) ||
	    atomic_exchange(&h->is_busy, true))
		return;
	propose_trim(n, now_ns);
}
