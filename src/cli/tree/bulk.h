/* SPDX-License-Identifier: Apache-2.0
 *
 * What dump, load, import and export share. As in cli.h, a function that
 * returns int reports its own errors and returns an exit status.
 */
#ifndef TALLY_CLI_BULK_H
#define TALLY_CLI_BULK_H

#include "cli/cli.h"
#include "cli/tree/dump_reader.h"

/* --- dump.c */

/* Counts what has been transferred. Zero it first. */
struct bulk_progress {
	uint64_t entries;
	uint64_t bytes;
	const char *unit;   /* what entries counts; NULL means "entries" */
	tally_msec next_ms; /* of the next update */
	bool is_shown;
};

/* Update the progress line if standard error is a terminal and it is due. */
void bulk_progress_show(const struct cli *c, struct bulk_progress *p);
/* Erase it. Call this before printing anything else. */
void bulk_progress_clear(struct bulk_progress *p);
/* Return the namespace of an import or export command. */
enum tally_space bulk_space(const struct cli *c);
/* Return the PREFIX operand of such a command with one trailing slash, or "".
 * The caller frees it. Reports an invalid one and returns NULL. */
char *bulk_directory(const struct cli *c);
/* Refuse the operands if they appear to be reversed. c->args[local] is the
 * local path, which the command reads if is_input, and else writes. */
int bulk_check_order(const struct cli *c, unsigned local, bool is_input);
/* Like cli_fail for an entry, whose untrusted name is printed safely. */
int bulk_fail(
    const struct cli *c, struct tally_bytes name, int err, const char *text);
/* Open a local file for reading. The caller closes *out. */
int bulk_open_input(const struct cli *c, const char *path, FILE **out);
/* Send c->call, a dump request, and pass every record with its text to
 * on_record, which returns an exit status. Fails unless the dump
 * is complete. */
typedef int (*bulk_record_fn)(
    const struct dump_record *r, struct tally_bytes text, void *arg);
int bulk_fetch(struct cli *c, bulk_record_fn on_record, void *arg);

/* --- loader.c */

struct loader;

/* Return the bits to clear from the modes of imported or exported files. As in
 * tar(1), they are those of the umask, except for root. */
mode_t bulk_umask(void);

/* Reads the input from its start and passes its records to loader_add. */
typedef int (*loader_source_fn)(struct cli *c, struct loader *l, void *arg);

/* Store everything from source in batches, and report what was stored. If
 * can_reread, source is first run once to validate the input, during which
 * nothing is stored. The bits in mask are cleared from each mode. */
int loader_run(struct cli *c, loader_source_fn source, void *arg,
    bool can_reread, mode_t mask);
/* A dump_record_fn whose arg is the loader. Returns an exit status. */
int loader_add(const struct dump_record *r, void *arg);
/* Fail unless the directory that r describes already keeps out those whom r
 * keeps out. why says why it is not changed. */
int loader_check_private(
    struct cli *c, const struct dump_record *r, const char *why);
/* Return true during validation, when blob data may be omitted. */
bool loader_is_checking(const struct loader *l);

#endif
