/* SPDX-License-Identifier: Apache-2.0
 *
 * Decides how much of a changed path the feed of a mount may name, if file
 * modes apply to that mount.
 *
 * A name may be sent if the caller could list its directory, and search that
 * and those above it, at the time of the change. The feed does not record
 * modes, and the snapshot can be older or newer than the change. A directory is
 * therefore "settled" only if no change after the earlier of the two may have
 * concerned it. The snapshot then has the right mode. Any other directory is
 * treated as closed. API thread only.
 */
#ifndef TALLY_DAEMON_HANDLERS_STREAM_REDACTION_H
#define TALLY_DAEMON_HANDLERS_STREAM_REDACTION_H

#include "daemon/api/request.h"

enum { REDACTION_MARKS = 256 };

struct redaction {
	/* Any directory may have changed up to this revision. The owner may
	 * raise it instead of recording changes. */
	uint64_t floor;
	unsigned lookups; /* in the store; the owner may reset it */

	/* Private: a ring of the paths that may have been directories. */
	struct redaction_mark {
		uint64_t hash;
		uint64_t revision;
	} marks[REDACTION_MARKS];
	unsigned next;
};

/* Report whether c can be the change of a directory. */
bool redaction_may_be_directory(const struct fsm_change *c);
/* Record a change. Call this in order for every change after x->floor that may
 * concern a directory above the paths that are to be judged. */
void redaction_record(
    struct redaction *x, const struct request *r, const struct fsm_change *c);

enum redaction_result {
	REDACTION_NAMED,
	REDACTION_CLOSED,  /* a directory's mode hides the rest */
	REDACTION_UNKNOWN, /* a directory's mode is unknown, or too deep */
};

/* Shorten *path, which changed at revision, to the part that r's caller may
 * know. The caller has supplied the first `named` bytes itself. All changes
 * must have been recorded up to that revision, and up to that of r->view if it
 * is newer. */
enum redaction_result redaction_shorten(struct redaction *x,
    const struct request *r, uint64_t revision, size_t named,
    struct tally_bytes *path);

#endif
