// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/ranges.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/mem.h"

void ranges_reset(struct ranges *r)
{
	free(r->items);
	*r = (struct ranges){0};
}

/* Return the index of the first range that ends at or after offset. */
static size_t find(const struct ranges *r, uint64_t offset)
{
	size_t first = 0, last = r->count;

	while (first < last) {
		size_t middle = first + (last - first) / 2;

		if (r->items[middle].end < offset)
			first = middle + 1;
		else
			last = middle;
	}
	return first;
}

struct range ranges_gap(const struct ranges *r, struct range within)
{
	size_t i = find(r, within.start);

	if (i < r->count && r->items[i].start <= within.start) {
		within.start = MIN(r->items[i].end, within.end);
		i++;
	}
	if (i < r->count)
		within.end = MIN(r->items[i].start, within.end);
	return within;
}

void ranges_add(struct ranges *r, struct range new)
{
	size_t first = find(r, new.start), last = first;

	for (; last < r->count && r->items[last].start <= new.end; last++) {
		new.start = MIN(new.start, r->items[last].start);
		new.end = MAX(new.end, r->items[last].end);
	}
	if (first == last)
		r->items =
		    tally_realloc(r->items, (r->count + 1) * sizeof(new));
	memmove(r->items + first + 1, r->items + last,
	    (r->count - last) * sizeof(new));
	r->items[first] = new;
	r->count = r->count + 1 - (last - first);
}
