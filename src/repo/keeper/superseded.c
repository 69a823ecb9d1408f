// SPDX-License-Identifier: Apache-2.0
/* Surveys a cluster's other timelines. */
#include <config.h>

#include "repo/keeper/superseded.h"

#include <stdlib.h>

#include "base/mem.h"

void superseded_fini(struct superseded_list *l)
{
	for (size_t i = 0; i < l->count; i++)
		survey_fini(&l->items[i].survey);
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
	l->items[l->count] =
	    (struct superseded){.summary.id = *id, .survey.timeline.id = *id};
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
		struct survey *cache = &add(&old, &s->summary.id)->survey;

		s->survey = *cache;
		*cache = (struct survey){.range_count = 0};
	}
	superseded_fini(&old);
}

int superseded_survey(struct repo *r, struct catalog *c,
    struct superseded_list *l, struct tally_errmsg *msg)
{
	int err = 0;

	for (struct superseded *s = l->items; !err && s != l->items + l->count;
	     s++) {
		if (s->summary.is_readable) {
			err = survey_run(r, c, &s->survey, msg);
			s->is_rival = timeline_is_rival(&s->survey.timeline, c,
			    s->summary.branch, r->opts.branch);
		} else {
			survey_fini(&s->survey);
			err = repo_purge_timeline(
			    r, c, &s->summary.id, true, &s->survey.bytes, msg);
		}
	}
	return err;
}
