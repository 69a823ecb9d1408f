/* SPDX-License-Identifier: Apache-2.0
 *
 * Construction of a new store from a corrupt data directory, in three steps:
 * copy the intact records, apply the log entries that follow them, and load the
 * result as a restore does. The last step rebuilds all indexes, and omits the
 * cache, sessions, locks and the history, except for its limits and exclusions.
 * Offline only; the source is never modified.
 */
#ifndef TALLY_OFFLINE_SALVAGE_H
#define TALLY_OFFLINE_SALVAGE_H

#include <stdio.h>

#include "base/bytes.h"
#include "base/err.h"

#define SALVAGE_RESULT "new" /* subdirectory that receives the new store */

struct salvage;

enum salvage_source {
	SALVAGE_LAST,     /* the last commit of the store file */
	SALVAGE_PREVIOUS, /* the commit before it */
	SALVAGE_EMPTY,    /* nothing, in order to apply the whole log */
};

struct salvage_info {
	uint64_t index;    /* of the last log entry included */
	bool has_index;    /* if false, no log entry may be applied */
	bool is_exact;     /* no record is lost or uncertain */
	bool was_restored; /* conclusive if set, or if has_index is set */
	int64_t oldest_ns; /* earliest ctime of an entry, or INT64_MAX */
	bool has_data;     /* some record or counter was readable */
	uint64_t entries;  /* in the new store; set by salvage_finish */
	uint64_t lost;     /* entries, whether or not their names are known */
	uint64_t named;    /* lines that salvage_print writes */
};

/* Copy the records of the store file at path into the existing directory
 * work_dir, replacing any earlier attempt there. log_bytes is the size of the
 * log. The caller frees *out, even after a failure. */
int salvage_begin(const char *path, enum salvage_source source,
    const char *work_dir, uint64_t log_bytes, struct salvage **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void salvage_free(struct salvage *s);
/* Return the current progress, valid as long as s. */
const struct salvage_info *salvage_info(const struct salvage *s);

/* Apply the next log entry, which is empty unless it holds commands. Fails with
 * TALLY_ECORRUPT, changing nothing, if it needs a lost index record. */
int salvage_apply(struct salvage *s, struct tally_bytes entry) TALLY_MUST_CHECK;
/* Write the new store durably to work_dir/SALVAGE_RESULT. */
int salvage_finish(
    struct salvage *s, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* After salvage_finish, describe at most max lost or uncertain records, one per
 * line. */
void salvage_print(const struct salvage *s, FILE *out, uint64_t max);
/* After salvage_finish, return the limits and exclusions of the new history as
 * indented lines, valid as long as s. An unreadable setting has its default. */
const char *salvage_history_settings(const struct salvage *s);

#endif
