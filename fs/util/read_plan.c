// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/util/read_plan.h"

#include <sys/param.h>

#include "wire/record/blob.h"

enum {
	GROWTH = 8, /* bytes fetched ahead for each that a run has read */
	PROOF = 256 << 10, /* more than the kernel reads for one page fault */
	GAP_MAX = 1 << 20,
	SHORT_BLOB = 2 * BLOB_CHUNK,
};

/* The kernel's concurrent reads arrive in any order, and omit cached pages. */
static bool continues(const struct read_run *r, uint64_t offset)
{
	const uint64_t gap = MAX(offset, r->end) - MIN(offset, r->end);

	return gap < MIN(r->bytes, (uint64_t)GAP_MAX);
}

/* Return how far to fetch for a read up to end that follows bytes of r. */
static uint64_t reach(
    const struct read_run *r, uint64_t size, uint64_t end, uint64_t bytes)
{
	/* Scattered reads can be adjacent by chance, but most sequential
	 * readers begin at the start. */
	if (bytes >= (r->start ? (uint64_t)PROOF : (uint64_t)BLOB_BLOCK))
		end += GROWTH * bytes;
	end = MAX(end, (uint64_t)BLOB_HEAD_MAX);
	return MIN(size, roundup(end, (uint64_t)BLOB_BLOCK));
}

void read_plan_add(
    struct read_plan *p, uint64_t size, uint64_t offset, size_t len)
{
	const uint64_t end = offset + len;
	struct read_run *r = &p->current;

	if (!continues(r, offset)) {
		const struct read_run other = p->previous;

		p->previous = *r;
		*r = continues(&other, offset)
			 ? other
			 : (struct read_run){.start = offset};
		p->uninterrupted = 0;
	}
	p->fetch_end = reach(r, size, end, r->bytes);
	/* Alternating runs would evict what was prefetched for each other. */
	p->prefetch_end = reach(r, size, end, p->uninterrupted);
	r->start = MIN(r->start, offset);
	r->end = MAX(r->end, end);
	/* Reading the same bytes again proves nothing. */
	r->bytes = MIN(r->bytes + len, r->end - r->start);
	p->uninterrupted = MIN(p->uninterrupted + len, r->bytes);
	/* The copy of a short blob could not make up for another round trip. */
	if (size <= SHORT_BLOB && r->start == 0 && r->bytes > BLOB_HEAD_MAX)
		p->fetch_end = p->prefetch_end = size;
}

struct read_range read_plan_range(const struct read_plan *p, uint64_t offset)
{
	const uint64_t start = offset - offset % BLOB_BLOCK;
	const uint64_t chunk_end = offset - offset % BLOB_CHUNK + BLOB_CHUNK;

	return (struct read_range){
	    start, (uint32_t)(MIN(p->fetch_end, chunk_end) - start)};
}
