/* SPDX-License-Identifier: Apache-2.0
 *
 * The location on which a `backup` or `archive` command works by itself.
 */
#ifndef TALLY_CLI_LOCATION_H
#define TALLY_CLI_LOCATION_H

#include "cli/backup/repo.h"
#include "repo/retention/describe.h"

struct cli_location {
	struct cli *cli;
	struct cli_repo options;
	struct repo_source source;
	const uint8_t *cluster; /* from --cluster or the path; or NULL */
	struct inventory_list inventories;
	struct tally_errmsg msg;
};

/* Returns an exit status. */
typedef int (*cli_location_fn)(struct cli_location *l);

/* Refuse the options for a daemon if is_offline, and otherwise those for a
 * location. Returns an exit status. */
int cli_location_check_options(const struct cli *c, bool is_offline);
/* Load the keys, call fn, and release what it has opened. */
int cli_location_run(struct cli *c, cli_location_fn fn);
bool cli_location_is_file(const char *from);

/* These return a TALLY_E* code with l->msg. */

/* Open l->source and set l->cluster. The path may name a backup only if
 * allows_backup. */
int cli_location_open(struct cli_location *l, const char *from,
    bool allows_backup) TALLY_MUST_CHECK;
/* Open a whole location, and scan the timelines of l->cluster. */
int cli_location_inventory(
    struct cli_location *l, const char *from) TALLY_MUST_CHECK;

/* Report err, unless it is 0, with l->msg. Returns an exit status. */
int cli_location_status(struct cli_location *l, int err);
/* Free a document from cli_document_begin. Unless err has to be reported, print
 * it like a daemon's response, after which cli_json returns it. Returns an exit
 * status. */
int cli_location_finish(struct cli_location *l, int err, struct json_writer *w);

/* Print an array from describe_ranges, with each line after indent. */
void cli_print_ranges(const cJSON *ranges, const char *indent);

#endif
