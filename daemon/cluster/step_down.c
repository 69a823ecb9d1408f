// SPDX-License-Identifier: Apache-2.0
/* Voluntary step-down. All writes pass through the leader, so a leader that has
 * diverged, is draining, or has a full or hanging disk transfers leadership to
 * a healthy voter. Every node also tracks the other disks, which limit what it
 * admits as leader. */
#include <config.h>

#include "base/log.h"
#include "daemon/cluster/peer_priv.h"
#include "daemon/util/alarm.h"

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
static void step_down_to(struct peer *p, uint64_t id, int64_t now_ms)
{
	const struct msg_member m = {.verb = MSG_TRANSFER, .id = id};

	if (now_ms - p->step_down_ms < STEP_DOWN_MS)
		return;
	p->step_down_ms = now_ms;
	peer_member(p, &m, on_step_down, p);
}

/* Return the healthy voter with the longest log, or 0. Followers cannot be
 * ready while their leader is not, so readiness is then ignored. */
static uint64_t step_down_successor(
    struct peer *p, const struct node_view *v, int64_t now_ms)
{
	const struct peer_entry *best = NULL;

	list_each(i, &p->entries)
	{
		const struct peer_entry *e =
		    list_of(i, struct peer_entry, node);

		if (!e->is_member || e->role != MSG_ROLE_VOTER ||
		    e->id == p->opts.id || !e->has_status ||
		    now_ms - e->seen_ms > PEER_LOST_MS || e->status.is_full ||
		    e->status.is_diverged ||
		    peer_has_alarm(e, ALARM_DRAINING) ||
		    (v->ready && !e->status.is_ready))
			continue;
		if (!best || e->status.last_index > best->status.last_index)
			best = e;
	}
	return best ? best->id : 0;
}

static void report_disks(struct peer *p, int64_t now_ms)
{
	struct node_disk disks[MSG_MEMBERS_MAX];
	size_t count = 0;

	list_each(i, &p->entries)
	{
		const struct peer_entry *e =
		    list_of(i, struct peer_entry, node);

		if (!e->is_member || e->role != MSG_ROLE_VOTER ||
		    e->id == p->opts.id)
			continue;
		if (e->has_status && !e->is_disconnected &&
		    now_ms - e->seen_ms <= PEER_LOST_MS &&
		    count < MSG_MEMBERS_MAX)
			disks[count++] = (struct node_disk){
			    e->status.disk_allowance, e->status.disk_index};
	}
	node_set_disks(p->opts.node, disks, count);
}

void peer_step_down_tick(struct peer *p, int64_t now_ms)
{
	struct node_view v;
	uint64_t successor;
	bool is_stalled = alarm_get(ALARM_DISK_STALLED, NULL);
	bool is_full;

	node_view(p->opts.node, &v);
	report_disks(p, now_ms);
	if (!v.is_leader || !(v.disk_full || is_stalled))
		p->full_ms = 0;
	else if (p->full_ms == 0)
		p->full_ms = now_ms;
	if (v.is_leader && p->is_diverged)
		step_down_to(p, 0, now_ms);
	is_full = p->full_ms && now_ms - p->full_ms >= STEP_DOWN_FULL_MS;
	if (!is_full && !(v.is_leader && alarm_get(ALARM_DRAINING, NULL)))
		return;
	successor = step_down_successor(p, &v, now_ms);
	if (successor == 0 || now_ms - p->step_down_ms < STEP_DOWN_MS)
		return;
	tally_log(is_full ? TALLY_LOG_WARN : TALLY_LOG_INFO,
	    !is_full     ? "the node is draining; transferring leadership"
	    : is_stalled ? "the disk hangs; transferring leadership"
			 : "the disk is full; transferring leadership",
	    F_U64("to", successor), F_END);
	step_down_to(p, successor, now_ms);
}
