/* SPDX-License-Identifier: Apache-2.0
 *
 * Resumption of an interrupted change stream. The changes of a transaction
 * share a revision, and streams start only between revisions, so the client
 * requests the last revision again and skips the changes it already has.
 */
#ifndef TALLY_WIRE_API_RESUME_H
#define TALLY_WIRE_API_RESUME_H

#include <stdint.h>

/* Initialize to zero. */
struct tally_resume {
	uint64_t revision; /* of the last change */
	unsigned read;     /* changes received with that revision */
	unsigned again;    /* duplicates still to skip */
};

/* Record that a new stream starts after revision from. */
static inline void tally_resume_begin(struct tally_resume *r, uint64_t from)
{
	r->again = from + 1 == r->revision ? r->read : 0;
}

/* Count a received change. Returns true if it is a duplicate. */
static inline bool tally_resume_had(struct tally_resume *r, uint64_t revision)
{
	if (revision != r->revision)
		*r = (struct tally_resume){.revision = revision};
	if (r->again) {
		r->again--;
		return true;
	}
	r->read++;
	return false;
}

#endif
