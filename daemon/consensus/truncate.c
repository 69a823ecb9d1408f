// SPDX-License-Identifier: Apache-2.0
/* Log truncation on request. libraft truncates only when it takes a snapshot,
 * so fsm.c lowers the threshold while a request is pending.
 *
 * One request is pending at most. It ends on a tick, once a snapshot includes
 * the commit index of its arrival, or at its deadline. */
#include <config.h>

#include "daemon/consensus/node_priv.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"

enum { NODE_TRUNCATE_MS = 10000 };

uint64_t node_first_index(const struct node *n)
{
	return n->raft.trail.offset + 1;
}

uint64_t node_lowest_match(struct node *n, uint64_t index)
{
	const struct raft_configuration *c = &n->raft.configuration;

	for (unsigned i = 0; i < c->n; i++) {
		const struct raft_server *s = &c->servers[i];
		raft_index match;

		if (s->role != RAFT_SPARE && node_is_reachable(n, s->id) &&
		    raft_match_index(&n->raft, s->id, &match) == 0)
			index = MIN(index, match);
	}
	return index;
}

uint64_t node_retain_min(struct node *n, uint64_t index)
{
	tally_assert(n->truncation);
	if (!n->truncation->is_compaction)
		return NODE_TRAILING_MIN;
	return index - node_lowest_match(n, MIN(index, n->truncation->index)) +
	       1;
}

static void truncation_end(struct node *n, struct node_truncation *t, int err)
{
	tally_assert(n->truncation != t);
	if (!err)
		tally_log(TALLY_LOG_INFO, "log truncated",
		    F_U64("first_index", node_first_index(n)),
		    F_U64("last_index", raft_last_index(&n->raft)), F_END);
	t->cb(err, node_first_index(n), raft_last_index(&n->raft), t->arg);
	free(t);
}

void node_check_truncation(struct node *n)
{
	struct node_truncation *t = n->truncation;
	bool is_done;

	if (!t)
		return;
	is_done = n->raft.trail.snapshot.index >= t->index;
	if (!is_done && tally_clock_mono_ms() < t->until_ms)
		return;
	n->truncation = NULL;
	truncation_end(n, t, is_done ? 0 : TALLY_EBUSY);
}

static void truncation_begin(struct node *n, struct node_task *task)
{
	struct node_truncation *t =
	    list_of(&task->node, struct node_truncation, task.node);

	if (n->truncation) {
		truncation_end(n, t, TALLY_EBUSY);
		return;
	}
	t->index = raft_commit_index(&n->raft);
	t->until_ms = tally_clock_mono_ms() + NODE_TRUNCATE_MS;
	n->truncation = t;
}

static void truncation_post(struct node *n, uint64_t retain_after,
    bool is_compaction, node_truncate_fn cb, void *arg)
{
	struct node_truncation *t = tally_new(struct node_truncation);

	*t = (struct node_truncation){.task.run = truncation_begin,
	    .retain_after = retain_after,
	    .is_compaction = is_compaction,
	    .cb = cb,
	    .arg = arg};
	node_post(n, &t->task);
}

void node_truncate(
    struct node *n, uint64_t retain_after, node_truncate_fn cb, void *arg)
{
	truncation_post(n, retain_after, false, cb, arg);
}

void node_compact_log(struct node *n, node_truncate_fn cb, void *arg)
{
	truncation_post(n, NODE_RETAIN_NONE, true, cb, arg);
}
