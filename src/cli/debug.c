// SPDX-License-Identifier: Apache-2.0
/* Tables of threads, connections, circuit breakers and usage by API key. */
#include <config.h>

#include "cli/cli.h"

#include <string.h>

enum { COLUMNS_MAX = 16 };

static const char *cell(const cJSON *item, char buf[CLI_FIELD_MAX])
{
	const char *text = cli_scalar(item, buf, CLI_FIELD_MAX);

	return *text ? text : "-";
}

/* Print the cells of row, or their names. */
static void print_line(const cJSON *row, const int *widths, bool is_heading)
{
	char buf[CLI_FIELD_MAX];
	const cJSON *item = row->child;

	for (int i = 0; item && i < COLUMNS_MAX; i++, item = item->next)
		(void)printf("%-*s%s", item->next ? widths[i] : 0,
		    is_heading ? item->string : cell(item, buf),
		    item->next ? "  " : "");
	(void)putchar('\n');
}

void cli_print_rows(const cJSON *json)
{
	const cJSON *rows = json ? json->child : NULL, *row;
	int widths[COLUMNS_MAX] = {0};
	char buf[CLI_FIELD_MAX];

	while (rows && !cJSON_IsArray(rows))
		rows = rows->next;
	if (!rows || !cJSON_IsObject(rows->child))
		return;
	cJSON_ArrayForEach(row, rows)
	{
		const cJSON *item = cJSON_IsObject(row) ? row->child : NULL;

		for (int i = 0; item && i < COLUMNS_MAX;
		     i++, item = item->next) {
			int name = (int)strlen(item->string);
			int value = (int)strlen(cell(item, buf));

			widths[i] = name > widths[i] ? name : widths[i];
			widths[i] = value > widths[i] ? value : widths[i];
		}
	}
	print_line(rows->child, widths, true);
	cJSON_ArrayForEach(row, rows)
	{
		print_line(row, widths, false);
	}
	if (cJSON_IsTrue(cJSON_GetObjectItem(json, "more")))
		(void)fprintf(stderr,
		    "tally: more follow; continue with --after %s\n",
		    cli_field(rows->child->prev, "id"));
}

void cli_print_key_usage(const cJSON *json)
{
	if (cJSON_GetArraySize(cJSON_GetObjectItem(json, "keys")))
		cli_print_rows(json);
	else
		(void)fputs("tally: no API key has been used on this node "
			    "since it started\n",
		    stderr);
}
