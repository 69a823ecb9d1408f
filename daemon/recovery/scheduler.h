/* SPDX-License-Identifier: Apache-2.0
 *
 * Runs the journal writer and the retention workers of this node's locations,
 * and watches them from the API thread, which never waits for a destination.
 *
 * It also maintains the *head* of each location in the replicated state: what
 * the location is known to have held, and on which volume. A bucket has one
 * head. A directory has one for each node, since it need not be shared.
 *
 * Any thread may call these functions after host_connect, unless noted. Those
 * that take a message block.
 */
#ifndef TALLY_DAEMON_RECOVERY_SCHEDULER_H
#define TALLY_DAEMON_RECOVERY_SCHEDULER_H

#include "daemon/recovery/location.h"
#include "repo/retention/retention.h"

/* Must be added after location_service. */
extern const struct service scheduler_service;

/* Get the newest backup of all tenants that a member's backup location is known
 * to have held, or "". Returns false if that member has recorded no head. */
bool scheduler_backup_head(
    struct host *h, uint64_t node_id, char out[BACKUP_ID_LEN + 1]);
/* Get the ID of the cluster's newest backup of all tenants according to the
 * heads, or "". Returns false until this node has them. Does not block. */
bool scheduler_last_backup(struct host *h, char out[BACKUP_ID_LEN + 1]);
/* Fail with TALLY_EIO if the directory at the location's path is not the one
 * that this node has used, or with a system error. Blocks. */
int scheduler_check_volume(struct host *h, enum location_kind kind,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Likewise before each change; see object_store_opts.check_root. */
int scheduler_check_change(struct host *h, enum location_kind kind,
    const struct tally_dir *dir, bool will_store,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Use this node's locations as they are now, and forget the backups that they
 * lack, and a rollback. *out_has_accepted is false if nothing was missing.
 * Fails with a system error if a directory cannot be examined or marked, and
 * with TALLY_EUNKNOWN if the cluster takes no writes. Blocks. */
int scheduler_accept(struct host *h, bool *out_has_accepted,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Return the branch on which the cluster has agreed; see repo/repo.h. */
uint32_t scheduler_branch(struct host *h);
/* Wait, for some seconds at most, while a rollback may be about to change that
 * branch. Fails with TALLY_EIO if another copy of the cluster writes it. */
int scheduler_wait_for_branch(struct host *h, struct job_progress *progress,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* If a backup has failed with err for lack of space, and a superseded timeline
 * could be dropped, replace msg with that advice. */
void scheduler_explain_full(struct host *h, int err, struct tally_errmsg *msg);
/* Record a backup that this node has just published in the head. Blocks until
 * that is replicated, or briefly if there is no quorum. */
void scheduler_record_backup(struct host *h, const struct manifest *m);

/* Have the retention workers run a PASS_REQUESTED soon. Does not block. */
void scheduler_wake(struct host *h);
/* Have a location's retention worker run a pass that begins after this call,
 * and wait for it. Returns its error, or TALLY_EINTR once progress is
 * cancelled. */
int scheduler_run(struct host *h, enum location_kind kind,
    enum pass_reason reason, struct job_progress *progress,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Copy the last report of a location's retention worker. Does not block. */
void scheduler_report(
    struct host *h, enum location_kind kind, struct retention_report *out);

/* Wait until the archive includes the present moment and every write that this
 * node has executed. Fails with TALLY_EAGAIN after timeout_ms, with
 * TALLY_ESTALE if the archive holds revisions that this store has rolled back,
 * and with TALLY_ENOTSUP if it is disabled. */
int scheduler_flush_archive(struct host *h, unsigned timeout_ms,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* The rest is for the API thread, and does not block. */

/* Have all retention workers run a pass, as scheduler_run does. */
void scheduler_scrub(struct host *h);
/* Return NULL until those passes have ended and the alarms reflect them, and
 * then the first defect that they have found, or "". */
const char *scheduler_scrub_finding(struct host *h);
/* Return "disabled", "starting", "ok" or "failing". */
const char *scheduler_archive_state(struct host *h);
/* Add the members of the archive's status to the open object; see doc/API.md.
 * These two also work before host_connect. */
void scheduler_put_archive_status(struct host *h, struct json_writer *w);

#endif
