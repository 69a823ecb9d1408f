// SPDX-License-Identifier: Apache-2.0
/* The layout of tables. */
#include <config.h>

#include "cli/columns.h"

#include <stdarg.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/log.h"

enum { GAP = 2, FORMATTED_MAX = 128, MEMBER_NAME_MAX = 48 };

/* Count the characters of valid UTF-8. */
static size_t width_of(struct tally_bytes text)
{
	size_t width = 0;

	for (size_t i = 0; i < text.len; i++)
		width += (text.p[i] & 0xc0) != 0x80;
	return width;
}

void columns_add(struct columns *t, struct tally_bytes text)
{
	const size_t start = t->cells.len;
	size_t *width = &t->widths[t->next];

	cli_escape(text.len ? text : tally_bytes_str("-"), &t->cells);
	if (!t->cells.err)
		*width = MAX(*width, width_of(tally_bytes(t->cells.p + start,
					 t->cells.len - start)));
	tally_buf_u8(&t->cells, 0);
	t->next = t->next + 1 == t->count ? 0 : t->next + 1;
	t->has_rows = true;
}

void columns_addf(struct columns *t, const char *fmt, ...)
{
	char text[FORMATTED_MAX];
	va_list ap;

	va_start(ap, fmt);
	(void)vsnprintf(text, sizeof(text), fmt, ap);
	va_end(ap);
	columns_add(t, tally_bytes_str(text));
}

void columns_add_members(
    struct columns *t, const cJSON *object, const char *names)
{
	struct tally_bytes rest = tally_bytes_str(names);
	struct tally_buf text = tally_buf(SIZE_MAX);

	while (rest.len) {
		const struct tally_bytes next = tally_bytes_cut(&rest, '|');
		char name[MEMBER_NAME_MAX];

		(void)snprintf(name, sizeof(name), "%.*s", (int)next.len,
		    (const char *)next.p);
		tally_buf_reset(&text);
		if (!cli_json_member(object, name, &text))
			tally_buf_str(&text, cli_field(object, name));
		columns_add(t, tally_buf_bytes(&text));
	}
	tally_buf_fini(&text);
}

void columns_begin(struct columns *t, const char *headings)
{
	struct tally_bytes rest = tally_bytes_str(headings);
	size_t i = 0;

	*t = (struct columns){0};
	tally_buf_init(&t->cells, SIZE_MAX);
	for (; rest.len; i++) {
		const struct tally_bytes name = tally_bytes_cut(&rest, '|');
		const bool is_right = name.len && *name.p == '>';

		tally_assert(i < COLUMNS_MAX);
		t->aligns_right[i] = is_right;
		columns_add(
		    t, tally_bytes(name.p + is_right, name.len - is_right));
	}
	t->count = i;
	t->next = 0;
	t->has_rows = false;
}

void columns_flush(struct columns *t)
{
	struct tally_bytes rest = tally_buf_bytes(&t->cells);

	if (!t->has_rows && !isatty(STDOUT_FILENO))
		return;
	if (t->cells.err)
		tally_die("out of memory", "table", t->cells.err);
	for (size_t i = 0; rest.len; i = (i + 1) % t->count) {
		const struct tally_bytes cell = tally_bytes_cut(&rest, '\0');
		const int padding = (int)(t->widths[i] - width_of(cell));
		const int before = t->aligns_right[i] ? padding : 0;

		(void)printf("%*s%s", before, "", (const char *)cell.p);
		if (i + 1 < t->count)
			(void)printf("%*s", padding - before + GAP, "");
		else
			(void)putchar('\n');
	}
	tally_buf_reset(&t->cells);
}

void columns_fini(struct columns *t)
{
	tally_buf_fini(&t->cells);
}

void columns_end(struct columns *t)
{
	columns_flush(t);
	columns_fini(t);
}

void columns_print(const cJSON *array, const char *headings, const char *names)
{
	const cJSON *row;
	struct columns t;

	columns_begin(&t, headings);
	cJSON_ArrayForEach(row, array) columns_add_members(&t, row, names);
	columns_end(&t);
}

void cli_print_rows(const cJSON *json)
{
	const cJSON *rows = json ? json->child : NULL, *item;
	struct tally_buf names = tally_buf(SIZE_MAX);
	size_t count = 0;

	while (rows && !cJSON_IsArray(rows))
		rows = rows->next;
	if (!rows || !cJSON_IsObject(rows->child) || !rows->child->child)
		return;
	cJSON_ArrayForEach(item, rows->child)
	{
		if (count++ < COLUMNS_MAX && !strpbrk(item->string, "|>"))
			tally_buf_printf(&names, "%s|", item->string);
	}
	tally_buf_u8(&names, 0);
	if (!names.err)
		columns_print(
		    rows, (const char *)names.p, (const char *)names.p);
	tally_buf_fini(&names);
	if (cli_flag(json, "more"))
		(void)fprintf(stderr,
		    "tally: more follow; continue with --from %s\n",
		    cli_field(rows->child->prev, "id"));
}
