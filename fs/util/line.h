/* SPDX-License-Identifier: Apache-2.0
 *
 * Line framing of the command files: shells split a
 * command over several writes and put several commands into one, so only a
 * line end ends a command. Pure: no I/O.
 */
#ifndef TALLY_FS_UTIL_LINE_H
#define TALLY_FS_UTIL_LINE_H

#include <stdbool.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

struct line {
	struct tally_buf part; /* a line whose end has not come yet */
	size_t max;            /* most bytes of a line, without its end */
};

void line_init(struct line *l, size_t max_bytes);
void line_fini(struct line *l);
/* Is there the beginning of a line? */
bool line_began(const struct line *l);
/* Most bytes of a line; for what is read from now on. */
void line_limit(struct line *l, size_t max_bytes);

enum line_what {
	LINE_NONE,     /* no line end in *rest, all of it was taken in */
	LINE_READY,    /* *out is a line without its end */
	LINE_TOO_LONG, /* over the limit; what there was of it is dropped */
	LINE_NOMEM,
};

/* Take the next line from *rest, which moves behind it. *out is valid until the
 * next call on l, or until the bytes of *rest go. */
enum line_what line_next(
    struct line *l, struct tally_bytes *rest, struct tally_bytes *out);
/* What is left without a line end; true if there is something. The line is
 * valid until the next call on l. */
bool line_last(struct line *l, struct tally_bytes *out);

/* The next word of a line in the manner of a shell: blanks separate, '...',
 * "..." and \ quote. Appended to out. 0, TALLY_ENOTFOUND at the end of the
 * line, TALLY_EINVAL for a quote that is not closed, or the buffer's error. */
int line_word(struct tally_bytes *rest, struct tally_buf *out) TALLY_MUST_CHECK;
/* Without blanks at either end. */
struct tally_bytes line_trim(struct tally_bytes s);

#endif
