/* SPDX-License-Identifier: Apache-2.0
 *
 * Line framing for topics, and command framing and word splitting for control
 * files.
 */
#ifndef TALLY_FS_UTIL_LINE_H
#define TALLY_FS_UTIL_LINE_H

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

/* Return the length of the first command in text, or 0 if its end is not there.
 * A command ends with a newline. A JSON object may contain newlines, and at the
 * end of text needs none after it. */
size_t line_command_len(struct tally_bytes text);

/* Consume one word, with sh(1) quoting but no expansion, and append it to out.
 * Return 0, TALLY_ENOTFOUND at the end of the line, TALLY_EINVAL for an
 * unterminated quote, or the buffer's error. */
int line_word(struct tally_bytes *rest, struct tally_buf *out) TALLY_MUST_CHECK;
/* Strip leading and trailing white space. */
struct tally_bytes line_trim(struct tally_bytes s);

#endif
