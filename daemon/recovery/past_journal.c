// SPDX-License-Identifier: Apache-2.0
/* Reads the changes that this cluster's ancestors have archived. */
#include <config.h>

#include "daemon/recovery/past.h"

#include <stdlib.h>
#include <sys/param.h>

#include "repo/keeper/survey.h"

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
	struct timeline_id *ids = NULL;
	size_t count = 0;
	int err =
	    location_open(h, LOCATION_ARCHIVE, false, progress, &w.repo, msg);

	if (!err && !(err = catalog_load(w.repo, &w.catalog, msg)))
		count = survey_timelines(&w.catalog, &ids);
	for (size_t i = a->count; i-- > 0;)
		for (size_t k = 0; !err && k < count; k++)
			if (memcmp(ids[k].cluster, a->items[i],
				STORE_CLUSTER_ID_LEN) == 0)
				err = walk_timeline(
				    &w, &ids[k], store_ancestor_last(a, i));
	free(ids);
	catalog_fini(&w.catalog);
	repo_close(w.repo);
	return err;
}
