/* SPDX-License-Identifier: Apache-2.0
 *
 * Line framing and word splitting for control files. Shells may split a command
 * across writes or combine several in one, so only a newline ends a command.
 */
#ifndef TALLY_FS_UTIL_LINE_H
#define TALLY_FS_UTIL_LINE_H

#include <stdbool.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

struct line {
	struct tally_buf part; /* incomplete line */
	size_t max;            /* maximum length, excluding the newline */
};

void line_init(struct line *l, size_t max_bytes);
void line_fini(struct line *l);
/* Return true if an incomplete line is buffered. */
bool line_began(const struct line *l);
/* Change the maximum length for subsequent input. */
void line_limit(struct line *l, size_t max_bytes);

enum line_what {
	LINE_NONE,     /* no newline; all of *rest was buffered */
	LINE_READY,    /* *out is a line without its newline */
	LINE_TOO_LONG, /* the line exceeds the limit and was discarded */
	LINE_NOMEM,
};

/* Consume the next line from *rest. *out points into *rest or l and is valid
 * until the next call on l. */
enum line_what line_next(
    struct line *l, struct tally_bytes *rest, struct tally_bytes *out);
/* Take the buffered incomplete line, returning false if there is none. *out is
 * valid until the next call on l. */
bool line_last(struct line *l, struct tally_bytes *out);

/* Consume one word, with sh(1) quoting but no expansion, and append it to out.
 * Return 0, TALLY_ENOTFOUND at the end of the line, TALLY_EINVAL for an
 * unterminated quote, or the buffer's error. */
int line_word(struct tally_bytes *rest, struct tally_buf *out) TALLY_MUST_CHECK;
/* Strip leading and trailing white space. */
struct tally_bytes line_trim(struct tally_bytes s);

#endif
