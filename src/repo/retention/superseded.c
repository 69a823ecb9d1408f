// SPDX-License-Identifier: Apache-2.0
/* Scans a cluster's other timelines. */
#include <config.h>

#include "repo/retention/superseded.h"

#include <stdlib.h>

#include "base/mem.h"

void superseded_fini(struct superseded_list *l)
{
	for (size_t i = 0; i < l->count; i++)
		inventory_fini(&l->items[i].inventory);
	free(l->items);
	*l = (struct superseded_list){.count = 0};
}

/* Find a timeline in l, or else append it. */
static struct superseded *add(
    struct superseded_list *l, const struct timeline_id *id)
{
	for (size_t i = 0; i < l->count; i++)
		if (timeline_id_eq(&l->items[i].summary.id, id))
			return &l->items[i];
	l->items = tally_realloc(l->items, (l->count + 1) * sizeof(*l->items));
	l->items[l->count] = (struct superseded){
	    .summary.id = *id, .inventory.timeline.id = *id};
	return &l->items[l->count++];
}

void superseded_load(const struct catalog *c, const struct timeline_id *own,
    struct superseded_list *l)
{
	struct superseded_list old = *l;
	struct timeline_summary *found;
	const size_t count = catalog_timelines(c, own->cluster, &found);

	*l = (struct superseded_list){.count = 0};
	for (size_t i = 0; i < count; i++)
		if (!timeline_id_eq(&found[i].id, own))
			add(l, &found[i].id)->summary = found[i];
	free(found);
	for (struct superseded *s = l->items; s != l->items + l->count; s++) {
		struct timeline_inventory *cache =
		    &add(&old, &s->summary.id)->inventory;

		s->inventory = *cache;
		*cache = (struct timeline_inventory){.range_count = 0};
	}
	superseded_fini(&old);
}

int superseded_inventory(struct repo *r, struct catalog *c,
    struct superseded_list *l, enum chunk_evidence evidence,
    struct tally_errmsg *msg)
{
	int err = 0;

	for (struct superseded *s = l->items; !err && s != l->items + l->count;
	     s++) {
		if (s->summary.is_readable) {
			err = inventory_update(
			    r, c, &s->inventory, evidence, msg);
			s->is_divergent =
			    timeline_is_divergent(&s->inventory.timeline, c,
				s->summary.branch, r->opts.branch);
		} else if (!s->inventory.bytes ||
			   s->inventory.cache.has_listing) {
			inventory_fini(&s->inventory);
			err = repo_purge_timeline(r, c, &s->summary.id, true,
			    &s->inventory.bytes, msg);
			if (err)
				s->inventory.bytes = 0;
		}
	}
	return err;
}
