/* SPDX-License-Identifier: Apache-2.0
 *
 * The part of `tally restore` that restores into the running cluster. These
 * functions report their errors and return an exit status.
 */
#ifndef TALLY_CLI_RESTORE_H
#define TALLY_CLI_RESTORE_H

#include "cli/backup/repo.h"

/* Restore a point that the daemon resolves. */
int cli_restore_remote(struct cli *c, const char *point);
/* Upload the part of p that the options select, and restore it. This ends the
 * progress display, and removes scratch_dir before the daemon begins. */
int cli_restore_upload(struct cli *c, struct cli_repo *repo,
    struct recovery_point *p, const char *scratch_dir);

/* For the result of any restore (restore_facts_put_json): print the line that
 * describes its source; list its API keys; and report its warning and its lost
 * chunks. */
void cli_restore_print_source(const cJSON *json);
void cli_restore_print_keys(const cJSON *json);
int cli_restore_conclude(const struct cli *c, const cJSON *json);
/* Return the command that undoes a change, with the options without which it
 * would reach another cluster or tenant. The caller frees it. */
char *cli_undo_command(const struct cli *c, const char *command);
/* Print that on a line of its own. */
void cli_print_undo(const struct cli *c, const char *command);
/* Print a label, and a command that a preview offers, likewise. */
void cli_print_command(
    const struct cli *c, const char *label, struct tally_bytes command);
/* List the edits that the member "recent" of a refused revert bounds, each with
 * the command that returns the path to the moment before it. */
int cli_print_recent_edits(const struct cli *c, const cJSON *recent);

/* Entries that one command can change without a noticeable pause. */
enum { CLI_LARGE_CHANGE = 10000 };

#endif
