// SPDX-License-Identifier: Apache-2.0
/* Voluntary step-down. All writes pass through the leader, so a leader that has
 * diverged, is draining, or has a full or hanging disk transfers leadership to
 * a healthy voter. Every node also tracks the other disks, which limit what it
 * admits as leader.
 *
 * A diverged leader leaves in any case, because it serves nothing. The others
 * leave only for a voter that has none of these conditions, so leadership does
 * not rotate when all nodes have the same one. */
#include <config.h>

#include "base/log.h"
#include "daemon/cluster/cluster_priv.h"
#include "daemon/util/disk_watch.h"

enum {
	STEP_DOWN_MS = 2000,     /* between tries */
	STEP_DOWN_FULL_MS = 500, /* ignore a disk that is only briefly full */
};

static void on_step_down(int err, const char *text, void *arg)
{
	(void)arg;
	if (err)
		tally_log(TALLY_LOG_WARN, "cannot transfer leadership yet",
		    F_STR("reason", *text ? text : tally_err_text(err)), F_END);
}

/* Transfer leadership to id, or to the best voter if id is 0. */
static void step_down_to(struct cluster *cl, uint64_t id, int64_t now_ms)
{
	const struct msg_member m = {.verb = MSG_TRANSFER, .id = id};

	if (now_ms - cl->step_down_ms < STEP_DOWN_MS)
		return;
	cl->step_down_ms = now_ms;
	cluster_change_member(cl, &m, on_step_down, cl);
}

static bool step_down_can_lead(
    const struct peer_entry *e, const struct node_view *v, int64_t now_ms)
{
	if (!e->is_member || e->role != MSG_ROLE_VOTER)
		return false;
	/* It may be down. */
	if (!e->has_status || now_ms - e->seen_ms > PEER_LOST_MS)
		return false;
	/* It would have to step down in turn. */
	if (e->status.is_full || e->status.is_diverged || e->status.is_draining)
		return false;
	/* Followers cannot be ready while their leader is not. */
	return !v->ready || e->status.is_ready;
}

/* Return the healthy voter with the longest log, or 0. */
static uint64_t step_down_target(
    struct cluster *cl, const struct node_view *v, int64_t now_ms)
{
	const struct peer_entry *best = NULL;

	list_each(i, &cl->entries)
	{
		const struct peer_entry *e =
		    list_of(i, struct peer_entry, node);

		if (e->id == cl->opts.id || !step_down_can_lead(e, v, now_ms))
			continue;
		if (!best || e->status.last_index > best->status.last_index)
			best = e;
	}
	return best ? best->id : 0;
}

static void report_disks(struct cluster *cl, int64_t now_ms)
{
	struct node_disk disks[MSG_MEMBERS_MAX];
	size_t count = 0;

	list_each(i, &cl->entries)
	{
		const struct peer_entry *e =
		    list_of(i, struct peer_entry, node);

		if (!e->is_member || e->role != MSG_ROLE_VOTER ||
		    e->id == cl->opts.id)
			continue;
		if (e->has_status && !e->is_disconnected &&
		    now_ms - e->seen_ms <= PEER_LOST_MS &&
		    count < MSG_MEMBERS_MAX)
			disks[count++] = (struct node_disk){
			    e->status.disk_allowance, e->status.disk_index};
	}
	node_set_disks(cl->opts.node, disks, count);
}

void cluster_step_down_tick(struct cluster *cl, int64_t now_ms)
{
	uint64_t next_leader;
	bool is_stalled = disk_watch_is_stalled();
	bool is_full;
	const struct node_view v = node_view(cl->opts.node);
	const char *why;

	report_disks(cl, now_ms);
	if (!v.is_leader || !(v.disk_full || is_stalled))
		cl->full_ms = 0;
	else if (cl->full_ms == 0)
		cl->full_ms = now_ms;
	if (v.is_leader && cluster_is_diverged(&cl->state))
		step_down_to(cl, 0, now_ms);
	is_full = cl->full_ms && now_ms - cl->full_ms >= STEP_DOWN_FULL_MS;
	if (!is_full && !(v.is_leader && cl->is_draining))
		return;
	next_leader = step_down_target(cl, &v, now_ms);
	if (next_leader == 0 || now_ms - cl->step_down_ms < STEP_DOWN_MS)
		return;
	if (!is_full)
		why = "the node is draining; transferring leadership";
	else if (is_stalled)
		why = "the disk hangs; transferring leadership";
	else
		why = "the disk is full; transferring leadership";
	tally_log(is_full ? TALLY_LOG_WARN : TALLY_LOG_INFO, why,
	    F_U64("to", next_leader), F_END);
	step_down_to(cl, next_leader, now_ms);
}
