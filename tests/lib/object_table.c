// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/object_table.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"

struct object *table_find(const struct object_table *t, const char *name)
{
	for (size_t i = t->count; i-- > 0;)
		if (strcmp(t->items[i].name, name) == 0)
			return &t->items[i];
	return NULL;
}

void table_put(
    struct object_table *t, const char *name, struct tally_bytes data)
{
	const struct object o = {
	    tally_strdup(name), tally_memdup(data.p, data.len), data.len};

	table_drop(t, table_find(t, name));
	t->items = tally_realloc(t->items, (t->count + 1) * sizeof(o));
	t->items[t->count++] = o;
}

void table_drop(struct object_table *t, struct object *o)
{
	if (!o)
		return;
	free(o->name);
	free(o->data);
	memmove(o, o + 1, (size_t)(t->items + --t->count - o) * sizeof(*o));
}

void table_clear(struct object_table *t)
{
	while (t->count)
		table_drop(t, &t->items[t->count - 1]);
	free(t->items);
	t->items = NULL;
}

void table_copy(const struct object_table *from, struct object_table *to)
{
	table_clear(to);
	to->items = tally_alloc(from->count * sizeof(*to->items));
	for (; to->count < from->count; to->count++) {
		const struct object *o = &from->items[to->count];

		to->items[to->count] = (struct object){tally_strdup(o->name),
		    tally_memdup(o->data, o->len), o->len};
	}
}

size_t table_count(const struct object_table *t, const char *text)
{
	size_t n = 0;

	for (size_t i = 0; i < t->count; i++)
		n += strstr(t->items[i].name, text) != NULL;
	return n;
}

static int missing(const char *name, struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_ENOTFOUND, "%s does not exist", name);
}

int table_stat(const struct object_table *t, const char *name,
    uint64_t *out_size, struct tally_errmsg *msg)
{
	const struct object *o = table_find(t, name);

	if (!o)
		return missing(name, msg);
	*out_size = o->len;
	return 0;
}

int table_read(const struct object_table *t, const char *name, uint64_t offset,
    size_t len, struct tally_buf *out, struct tally_errmsg *msg)
{
	const struct object *o = table_find(t, name);

	if (!o)
		return missing(name, msg);
	if (offset < o->len)
		tally_buf_put(out, o->data + offset, MIN(len, o->len - offset));
	return out->err ? tally_fail(msg, out->err, "cannot read %s: %s", name,
			      tally_err_text(out->err))
			: 0;
}
