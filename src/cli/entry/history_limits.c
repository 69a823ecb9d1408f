// SPDX-License-Identifier: Apache-2.0
/* The commands that show and bound the extent of the history. */
#include <config.h>

#include "cli/cli.h"

#include <string.h>

#include "base/duration.h"
#include "wire/api/units.h"

static void print_size(const char *label, const cJSON *json)
{
	(void)printf("%-10s %s changes, %s (%s in blob chunks)\n", label,
	    units_count(cli_number(json, "changes")).text,
	    units_bytes(cli_number(json, "bytes")).text,
	    units_bytes(cli_number(json, "chunk_bytes")).text);
}

static const char *cause_text(const char *cause)
{
	static const char *const texts[][2] = {
	    {"start", "nothing; the history began there"},
	    {"age", "the age limit"},
	    {"bytes", "the byte budget"},
	    {"off", "the history is off; see `tally history limits`"},
	};

	for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
		if (strcmp(cause, texts[i][0]) == 0)
			return texts[i][1];
	return cause;
}

static void print_gap(const cJSON *gap)
{
	const bool is_excluded = cli_flag(gap, "excluded");
	struct tally_buf path = tally_buf(CLI_NAME_MAX);

	(void)cli_json_name(gap, "path", 0, &path);
	(void)printf("%-10s ", is_excluded ? "excluded" : "gap");
	cli_print_name(tally_buf_bytes(&path));
	if (!is_excluded)
		(void)printf(" has no history before revision %s",
		    cli_field(gap, "first_revision"));
	(void)putchar('\n');
	tally_buf_fini(&path);
}

void cli_print_history_shortfall(const cJSON *json, const char *label)
{
	static const char *const parts[][2] = {
	    {"changes_since", "changes"}, {"blobs_since", "old blob contents"}};

	for (size_t i = 0; i < sizeof(parts) / sizeof(parts[0]); i++) {
		if (!*cli_field(json, parts[i][0]))
			continue;
		(void)printf(
		    "%sshorter than the configured %s: %s only since %.19sZ\n",
		    label,
		    tally_duration_format(cli_number(json, "max_age_s")).text,
		    parts[i][1], cli_field(json, parts[i][0]));
	}
}

void cli_print_history_status(const cJSON *json)
{
	const cJSON *gap;

	(void)printf("%-10s revision %s, %s\n", "begins",
	    cli_field(json, "first_revision"), cli_field(json, "first_time"));
	(void)printf(
	    "%-10s revision %s\n", "ends", cli_field(json, "revision"));
	(void)printf("%-10s %s\n", "limited by",
	    cause_text(cli_field(json, "limited_by")));
	print_size("retained", json);
	if (cJSON_HasObjectItem(json, "total"))
		print_size("cluster", cJSON_GetObjectItem(json, "total"));
	(void)printf("%-10s %s, %s\n", "limits",
	    tally_duration_format(cli_number(json, "max_age_s")).text,
	    units_bytes(cli_number(json, "max_bytes")).text);
	cli_print_history_shortfall(json, "window     ");
	if (*cli_field(json, "changes_since") ||
	    *cli_field(json, "blobs_since"))
		(void)printf(
		    "%-10s to retain more, run `tally history limits --bytes SIZE`\n",
		    "");
	if (cJSON_HasObjectItem(json, "omitted_revision"))
		(void)printf(
		    "%-10s some contents before revision %s did not fit the budget, or were purged\n",
		    "omitted", cli_field(json, "omitted_revision"));
	cJSON_ArrayForEach(gap, cJSON_GetObjectItem(json, "gaps"))
	    print_gap(gap);
}

int cli_history_bound(struct cli *c)
{
	int status = cli_send(c, NULL);

	if (status)
		return status;
	if (c->given[CLI_JSON])
		status = cli_print_response(c);
	else
		(void)puts(cli_field(cli_json(c), "message"));
	/* A script must not take a preview for the change. */
	if (!status && cli_flag(cli_json(c), "dry_run"))
		status = CLI_USAGE;
	return status;
}
