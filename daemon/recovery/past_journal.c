// SPDX-License-Identifier: Apache-2.0
/* Reads the changes that this cluster's ancestors have archived. */
#include <config.h>

#include "daemon/recovery/past.h"

#include <stdlib.h>
#include <sys/param.h>

struct walk {
	struct past_journal *order;
	struct repo *repo;
	struct catalog catalog;
	struct tally_errmsg *msg;
};

static int walk_timeline(
    struct walk *w, const struct timeline_id *id, uint64_t fork)
{
	struct past_journal *o = w->order;
	struct timeline_range *ranges = NULL;
	struct timeline t = {.id = *id};
	int err = timeline_load(w->repo, &w->catalog, &t, w->msg);
	const size_t count =
	    err ? 0 : timeline_ranges(&t, &w->catalog, &ranges);

	for (size_t i = 0; !err && i < count; i++) {
		const uint64_t after = MAX(ranges[i].first, o->after);
		const uint64_t last = MIN(ranges[i].last, MIN(fork, o->until));

		if (after >= last)
			continue;
		err = timeline_walk(
		    w->repo, &t, after + 1, last, o->fn, o->arg, w->msg);
		o->after = last;
	}
	free(ranges);
	timeline_fini(&t);
	return err;
}

int past_walk_journal(struct host *h, struct past_journal *order,
    struct job_progress *progress, struct tally_errmsg *msg)
{
	const struct store_ancestry *a = order->ancestry;
	struct walk w = {.order = order, .msg = msg};
	int err =
	    location_open(h, LOCATION_ARCHIVE, false, progress, &w.repo, msg);

	if (!err)
		err = catalog_load(w.repo, &w.catalog, msg);
	for (size_t i = a->count; !err && i-- > 0;) {
		const uint32_t branch = store_ancestor_branch(
		    a, i, catalog_last_branch(&w.catalog, a->items[i]));
		struct timeline_summary *list;
		const size_t count =
		    catalog_timelines(&w.catalog, a->items[i], &list);

		for (size_t k = 0; !err && k < count; k++)
			if (list[k].is_readable && list[k].branch == branch)
				err = walk_timeline(
				    &w, &list[k].id, store_ancestor_last(a, i));
		free(list);
	}
	catalog_fini(&w.catalog);
	repo_close(w.repo);
	return err;
}
