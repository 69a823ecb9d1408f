/* SPDX-License-Identifier: Apache-2.0
 *
 * The positions that describe a part of a log. They precede the part in the raw
 * response of the operation "logs". A position is a byte offset from an
 * arbitrary origin.
 */
#ifndef TALLY_WIRE_API_LOG_PAGE_H
#define TALLY_WIRE_API_LOG_PAGE_H

#include "base/buf.h"

struct log_page {
	uint64_t oldest, newest; /* the range that the node retains */
	uint64_t start, end;     /* the range that was read */
};

static inline void log_page_put(const struct log_page *p, struct tally_buf *out)
{
	tally_buf_le64(out, p->oldest);
	tally_buf_le64(out, p->newest);
	tally_buf_le64(out, p->start);
	tally_buf_le64(out, p->end);
}

/* Remove the positions from the front of *body. Returns false if they are
 * missing or inconsistent. */
static inline bool log_page_take(struct tally_bytes *body, struct log_page *out)
{
	struct tally_reader in = tally_reader(body->p, body->len);

	out->oldest = rd_le64(&in);
	out->newest = rd_le64(&in);
	out->start = rd_le64(&in);
	out->end = rd_le64(&in);
	*body = tally_bytes(in.p, in.left);
	return !in.bad && out->oldest <= out->start && out->start <= out->end &&
	       out->end <= out->newest && in.left <= out->end - out->start;
}

#endif
