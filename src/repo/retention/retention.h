/* SPDX-License-Identifier: Apache-2.0
 *
 * Looks after this cluster's objects in one location: it scans them, writes
 * the archive's bases, applies retention, merges segments and collects chunks.
 *
 * A pass is retention_check, which only reads and records verdicts, followed by
 * retention_act. Any number of nodes may run retention workers for the same
 * location.
 */
#ifndef TALLY_REPO_RETENTION_RETENTION_H
#define TALLY_REPO_RETENTION_RETENTION_H

#include "repo/journal/journal_writer.h"
#include "repo/retention/policy.h"

/* Why a pass runs, in descending order of the scan that it needs. */
enum pass_reason {
	PASS_REQUESTED, /* by a command, so it relies on no earlier scan */
	PASS_CHANGED,   /* the manifests or the facts may have changed */
	PASS_ROUTINE,   /* only time has passed */
};

/* What the node knows at the start of a pass. */
struct retention_facts {
	enum pass_reason reason;
	bool is_bucket;    /* requests and downloads have a price */
	uint64_t revision; /* of the store */
	tally_msec now_ms; /* monotonic */
	struct repo_time time;
	struct repo_limits limits;
	uint32_t log_format; /* of the cluster; the store may lag behind */
	/* The leader and the journal's writer act at once. Another node waits
	 * a moment, and yields to any node that is writing. */
	bool is_leader;
	char head[BACKUP_ID_LEN + 1]; /* see catalog_check_head */
	/* The location holds this node's journal, whose writer was in this
	 * state before the pass began. */
	bool has_archive;
	struct writer_view writer;
	bool is_diverged; /* its last step failed with TALLY_ESTALE */
};

/* The evidence of the last successful check. A plain value. Texts are "" if
 * there is nothing to report. */
struct retention_report {
	bool is_valid;
	uint64_t bytes; /* of this cluster's chunks and segments */

	/* The oldest base, or else backup: a time that has certainly come. */
	tally_nsec oldest_ns;
	struct timeline_name superseded; /* the largest such timeline, or "" */
	tally_nsec
	    divergence_ns; /* when the latest divergent timeline began, or 0 */
	/* Of the clusters that were restored or recovered from this one, the
	 * one with the newest manifest; or zeros. */
	uint8_t descendant[STORE_CLUSTER_ID_LEN];

	/* What is not encrypted, although the live timeline is: backups, bases,
	 * and whether there are objects that no such manifest pins. */
	size_t plain_backups, plain_bases;
	bool has_plain_remains;

	/* The timeline's newest complete backup of all tenants,
	 * if has_backup. */
	bool has_backup;
	struct manifest backup;
	struct tally_errmsg corrupt; /* a backup that cannot be restored */
	struct tally_errmsg lost;    /* the location is behind its head */
	struct tally_errmsg blocked; /* why space cannot be reclaimed */

	/* Whatever the writer of this generation archives can be restored, from
	 * the revision sound_from on. */
	bool is_sound;
	uint64_t generation, sound_from;
	struct timeline_range range; /* the newest; zero if there is none */
	uint64_t base_revision;      /* of the newest intact base */
	tally_nsec base_ns;
	/* Counts discoveries of lost objects, and describes the last one. */
	uint64_t holes;
	struct tally_errmsg hole;
	struct tally_errmsg short_window; /* than archive_max_age_ns */
};

struct retention_worker;

/* r and the pointers in origin must outlive the retention worker. */
struct retention_worker *retention_new(
    struct repo *r, const struct repo_origin *origin);
/* worker may be NULL. */
void retention_free(struct retention_worker *worker);

/* Scan the location as deeply as is due, and update the report. After a
 * success, call retention_act without delay, because the first check holds a
 * snapshot of the store. */
int retention_check(struct retention_worker *worker,
    const struct retention_facts *facts,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Act on that check. Retention runs even if a base cannot be written. The
 * origin must not collect chunks meanwhile. *out_wait_ms is the time until the
 * next pass is due, also after an error; it is 0 if something has changed. */
int retention_act(struct retention_worker *worker,
    const struct retention_facts *facts, tally_msec *out_wait_ms,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
const struct retention_report *retention_report(
    const struct retention_worker *worker);

/* Report whether the writer's last revision is known to be restorable. */
static inline bool retention_vouches_for(
    const struct retention_report *report, const struct writer_view *writer)
{
	return writer->role != WRITER_CLOSED && report->is_sound &&
	       report->generation == writer->generation &&
	       writer->archived >= report->sound_from;
}

#endif
