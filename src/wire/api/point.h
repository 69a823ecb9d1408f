/* SPDX-License-Identifier: Apache-2.0
 *
 * The syntax of a point in time, which the CLI, HTTP and the mount share. Only
 * the daemon resolves a point; see daemon/api/point.h. Any thread.
 */
#ifndef TALLY_WIRE_API_POINT_H
#define TALLY_WIRE_API_POINT_H

#include <stdint.h>

/* Marks the name of a backup that could be taken for another kind of point. */
#define POINT_BACKUP_PREFIX "backup:"
/* Marks a number as a revision, although a backup may have it as its label. */
#define POINT_REVISION_PREFIX "revision:"
/* For help texts and error messages. */
#define POINT_SYNTAX                                                           \
	"a revision, a time such as 2026-01-31 14:30 (UTC) or 10m-ago, or a backup's ID or label"

enum { POINT_TEXT_MAX = 263 }; /* the prefix and the longest label */

enum point_kind {
	POINT_REVISION, /* 4710, revision:4710 */
	POINT_TIME,     /* 2026-01-31 14:30; see tally_clock_parse */
	POINT_AGO,      /* 1h30m-ago, 10m, 5 minutes ago, yesterday, now */
	POINT_BACKUP,   /* anything else: an ID, a label or `latest` */
};

struct point_spec {
	enum point_kind kind;
	uint64_t revision;
	int64_t time_ns; /* since the epoch */
	uint64_t ago_s;
	const char *backup; /* without the prefix; points into the text */
};

/* Returns false if text is empty, too long, or a number that overflows. */
bool point_parse(const char *text, struct point_spec *out);

#endif
