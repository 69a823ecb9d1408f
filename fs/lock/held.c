// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/lock/held.h"

#include <stdlib.h>

#include "base/mem.h"
#include "fs/supervisor/supervisor.h"

bool held_same_owner(const struct lock_request *a, const struct lock_request *b)
{
	return a->ino == b->ino && a->kind == b->kind && a->owner == b->owner;
}

/* Make the recovery record of rq's file describe one of its locks, if any. */
static void held_record(const struct list *all, const struct lock_request *rq)
{
	const struct held *h = held_by_file(all, rq->file);

	if (!rq->record)
		return;
	if (h)
		rq->record->lock = (struct supervisor_lock){.ino = h->rq.ino,
		    .owner = h->rq.owner,
		    .kind = h->rq.kind,
		    .pid = h->rq.pid,
		    .uid = h->rq.uid};
	rq->record->locked = h != NULL;
}

struct held *held_add(struct list *all, const struct lock_request *rq)
{
	struct held *h = tally_new(struct held);

	h->rq = *rq;
	held_remove(all, rq);
	list_add_tail(all, &h->link);
	held_record(all, rq);
	return h;
}

void held_remove(struct list *all, const struct lock_request *rq)
{
	list_each_safe(p, next, all)
	{
		struct held *h = held_of(p);

		if (!held_same_owner(&h->rq, rq) || h->rq.end < rq->start ||
		    h->rq.start > rq->end)
			continue;
		if (h->rq.end > rq->end) {
			struct held *tail = tally_new(struct held);

			*tail = *h;
			tail->rq.start = rq->end + 1;
			list_add_tail(all, &tail->link);
		}
		if (h->rq.start < rq->start) {
			h->rq.end = rq->start - 1;
			continue;
		}
		list_del(p);
		held_record(all, &h->rq);
		free(h);
	}
}

static struct held *held_prefer_lost(struct held *best, struct held *h)
{
	return best && (best->lost || !h->lost) ? best : h;
}

struct held *held_by_owner(
    const struct list *all, const struct lock_request *rq)
{
	struct held *best = NULL;

	list_each(p, all)
	{
		if (held_same_owner(&held_of(p)->rq, rq))
			best = held_prefer_lost(best, held_of(p));
	}
	return best;
}

struct held *held_by_file(const struct list *all, const void *file)
{
	struct held *best = NULL;

	list_each(p, all)
	{
		if (held_of(p)->rq.file == file)
			best = held_prefer_lost(best, held_of(p));
	}
	return best;
}

struct held *held_by_user(const struct list *all, uint32_t uid)
{
	struct held *best = NULL;

	list_each(p, all)
	{
		struct held *h = held_of(p);

		if (!h->closing && (h->rq.uid == uid || h->rq.uid == 0))
			best = held_prefer_lost(best, h);
	}
	return best;
}
