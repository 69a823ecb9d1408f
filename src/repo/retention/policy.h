/* SPDX-License-Identifier: Apache-2.0
 *
 * The decisions of the journal writer and the retention worker. These functions
 * perform no I/O and read no clock.
 */
#ifndef TALLY_REPO_RETENTION_POLICY_H
#define TALLY_REPO_RETENTION_POLICY_H

#include "repo/retention/inventory.h"

/* A limit of 0 is no limit. */
struct repo_limits {
	/* Of each scope: the newest backups, and the latest days whose first
	 * backup is retained as well. */
	size_t keep;
	tally_nsec backup_max_age_ns;
	tally_nsec archive_max_age_ns;
	uint64_t archive_max_bytes;
	tally_nsec base_every_ns;
};

/* The cluster's time. Nothing expires by age unless it is confirmed. */
struct repo_time {
	tally_nsec ns;
	bool is_confirmed;
	/* By how much the clock for ages trails it, as it does after a jump. */
	tally_nsec lag_ns;
};

/* Report whether item i of a scanned catalog is a backup of cluster that has
 * expired. Each scope and branch counts separately, and only complete backups
 * count. The newest complete one never expires, nor does a copied data file. */
bool policy_backup_is_expired(const struct catalog *c, size_t i,
    const uint8_t *cluster, const struct repo_limits *limits,
    struct repo_time now);

/* Likewise for an unencrypted backup that precedes the encrypted timeline own.
 * Its scope and state are unknown, so only the complete backups of all tenants
 * in own count, and it is taken for the first of its day. */
bool policy_plain_backup_is_expired(const struct catalog *c, size_t i,
    const struct timeline_id *own, const struct repo_limits *limits,
    struct repo_time now);

/* Return the base before which everything has expired, or NULL: the newest
 * intact one that precedes the window, or a later one that satisfies the size
 * limit. *out_is_cut reports that this limit shortens the window. */
const struct manifest *policy_oldest_base(const struct catalog *c,
    const struct timeline_inventory *s, const struct repo_limits *limits,
    struct repo_time now, bool *out_is_cut);

/* Return the intact base with the highest revision, or NULL. */
const struct manifest *policy_newest_base(
    const struct catalog *c, const struct timeline *t);
/* Report whether the age of the newest base, or the amount of journal after it,
 * calls for a new one. revision is the store's. */
bool policy_base_is_due(const struct catalog *c,
    const struct timeline_inventory *s, const struct repo_limits *limits,
    uint64_t revision, tally_nsec now_ns);

enum { MERGE_SEGMENTS = 32 };

/* Find adjacent small segments of one level, beginning the search at index
 * *from and advancing it. They include neither the newest segment nor the
 * revision of a base. */
bool policy_find_merge(const struct catalog *c, const struct timeline *t,
    size_t *from, const struct segment *out[MERGE_SEGMENTS]);

/* Return when the next mark is due, if the last change was at changed_ns and
 * the time up to marked_ns is covered. */
tally_nsec policy_mark_due_ns(tally_nsec changed_ns, tally_nsec marked_ns);

/* The ways to examine a location. Each includes the ones before it. */
enum scan_depth {
	SCAN_NONE,
	SCAN_PROBE,    /* the newest backup and the known segments exist */
	SCAN_PINS,     /* list manifests and segments, and read the new ones */
	SCAN_CHUNKS,   /* list the chunks */
	SCAN_CONTENTS, /* read all manifests and indexes again */
	SCAN_DEPTHS
};

/* What determines the price of a scan. */
struct scan_size {
	uint64_t manifests, segments, chunks;
	uint64_t own_segments;   /* in the live timeline */
	uint64_t extra_requests; /* for other timelines, unreadable manifests */
	uint64_t content_bytes;  /* of the manifests and indexes */
};

/* Return the time between routine scans of this depth, which is proportional
 * to their price, or INT64_MAX if there are none. */
tally_msec policy_scan_period_ms(enum scan_depth depth,
    const struct scan_size *size, bool is_bucket, bool is_leader);
/* Report whether every node can afford SCAN_CONTENTS of a bucket each night. */
bool policy_scan_is_cheap(const struct scan_size *size);

#endif
