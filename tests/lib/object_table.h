/* SPDX-License-Identifier: Apache-2.0
 *
 * Named objects in memory, from which tests build object stores.
 */
#ifndef TALLY_TESTS_OBJECT_TABLE_H
#define TALLY_TESTS_OBJECT_TABLE_H

#include "base/buf.h"

struct object {
	char *name, *data;
	size_t len;
};

/* Zeroed before its first use. */
struct object_table {
	struct object *items; /* oldest first */
	size_t count;
};

/* Return an object or NULL. It is valid until the table changes. */
struct object *table_find(const struct object_table *t, const char *name);
/* Store a copy of data, replacing any object of that name. */
void table_put(
    struct object_table *t, const char *name, struct tally_bytes data);
/* Remove an object, which may be NULL. */
void table_drop(struct object_table *t, struct object *o);
void table_clear(struct object_table *t);
/* Replace the contents of to with a copy of from. */
void table_copy(const struct object_table *from, struct object_table *to);
/* Count the objects whose names contain text. */
size_t table_count(const struct object_table *t, const char *text);

/* Get the size of an object, or append a range of it, as a backend does. */
int table_stat(const struct object_table *t, const char *name,
    uint64_t *out_size, struct tally_errmsg *msg);
int table_read(const struct object_table *t, const char *name, uint64_t offset,
    size_t len, struct tally_buf *out, struct tally_errmsg *msg);

#endif
