/* SPDX-License-Identifier: Apache-2.0
 *
 * Tables on standard output: a heading, and rows in aligned columns. An empty
 * cell is printed as "-" and control characters are escaped, so a row is always
 * one line. A table without rows prints nothing, except on a terminal.
 */
#ifndef TALLY_CLI_COLUMNS_H
#define TALLY_CLI_COLUMNS_H

#include "cli/cli.h"

enum { COLUMNS_MAX = 16 };

/* The fields are private. */
struct columns {
	struct tally_buf cells; /* not yet printed; each ends with NUL */
	size_t count, next;     /* columns, and that of the next cell */
	size_t widths[COLUMNS_MAX];
	bool aligns_right[COLUMNS_MAX];
	bool has_rows;
};

/* headings has the form "name|>size", where ">" aligns a column right. */
void columns_begin(struct columns *t, const char *headings);
/* Print the remaining rows, and free t. */
void columns_end(struct columns *t);
/* Free t without printing. */
void columns_fini(struct columns *t);
/* Print the rows so far. Later ones may widen the columns. */
void columns_flush(struct columns *t);

/* Add a copy of the next cell. A row ends with its last column. */
void columns_add(struct columns *t, struct tally_bytes text);
void columns_addf(struct columns *t, const char *fmt, ...) TALLY_PRINTF(2, 3);
/* Add a cell for each of the members of object that are named as "a|b". */
void columns_add_members(
    struct columns *t, const cJSON *object, const char *names);

/* Print a table with a row of these members for each object in array. */
void columns_print(const cJSON *array, const char *headings, const char *names);

#endif
