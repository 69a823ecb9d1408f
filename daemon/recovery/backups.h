/* SPDX-License-Identifier: Apache-2.0
 *
 * The backup service. It creates backups on demand and on schedule, and
 * presents those of this node's directory, of the other members' directories
 * and of the S3 location as one catalog.
 */
#ifndef TALLY_DAEMON_RECOVERY_BACKUPS_H
#define TALLY_DAEMON_RECOVERY_BACKUPS_H

#include "backup/chain.h"
#include "backup/inventory.h"
#include "backup/verify.h"
#include "base/job.h"
#include "daemon/service/host.h"

extern const struct service backup_service;
/* Runs backup.schedule; must be added after backup_service. */
extern const struct service backup_schedule_service;

struct backups;

/* --- API thread */

struct backups *backups_of(struct host *h);

/* Start work that blocks on disks, peers or S3, like job_submit on a pool of
 * the host. Sets j->arg. */
int backups_submit(struct backups *b, struct job *j) TALLY_MUST_CHECK;

/* Return the service to which j was submitted. Any thread. */
static inline struct backups *job_backups(const struct job *j)
{
	return j->arg;
}

/* A request for a backup, which must stay valid until on_done. */
struct backup_order {
	const char *label;
	const char *tenant; /* NULL for all tenants */
	/* Extend the newest chain if it is shorter than this; 0 or 1 selects a
	 * full backup. */
	size_t chain_max;
	/* Skip the backup if one with this label was started since this time,
	 * unless it is 0. The result is TALLY_EEXIST if that one is complete,
	 * and TALLY_EBUSY if it is running. */
	int64_t unless_since_s;
	/* Optional; called once the backup has an ID. */
	void (*on_started)(struct backup_order *o, const char *id);
	/* m is NULL after an error, and is valid only during the call. */
	void (*on_done)(struct backup_order *o, int err,
	    const struct backup_manifest *m, const char *reason);
};

/* Back up the state that is visible on this node, and then apply the retention
 * limits. Fails with TALLY_EBUSY if a backup is running. */
int backups_create(struct backups *b, struct backup_order *o,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Restore a backup into a scratch directory and verify the result. name is an
 * ID or "latest". Fails with TALLY_EBUSY if a drill is running. on_done may be
 * NULL. */
int backups_drill(struct backups *b, const char *name,
    void (*on_done)(int err, const char *reason, void *arg), void *arg,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Append the state of the current or last drill as JSON. */
void backups_drill_status(struct backups *b, struct tally_buf *out);

/* --- Any thread */

/* Append the JSON object that describes the progress of a step. */
void backups_progress_json(const char *step, const char *unit, uint64_t done,
    uint64_t total, struct tally_buf *out);

/* Handle a MSG_BACKUP request. */
void backups_on_request(struct host *h, struct transport_req *r);
/* Return true and the progress if this node is creating the backup id. */
bool backups_running(
    struct backups *b, const char *id, struct backup_status *out);

/* --- Blocking functions, for jobs. A name is an ID or "latest". */

/* List the backups of all reachable locations, sorted. The names of the others
 * are added to the array `unreachable` unless it is NULL. The caller finalizes
 * *out, even after an error. */
int backups_list(struct backups *b, struct backup_inventory *out,
    cJSON *unreachable, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* A backup and access to its location. */
struct backup_ref {
	struct backup_inventory inventory;
	const struct backup_info *info;
	struct object_store *store;
};

/* Find a backup. If needs_data, it must have been completed. The caller
 * finalizes *out, even after an error. */
int backups_find(struct backups *b, const char *name, bool needs_data,
    struct backup_ref *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
void backup_ref_fini(struct backup_ref *ref);
/* Open a backup and its ancestors with the configured key. progress may be
 * NULL. The chain must be closed before the host is drained. */
int backups_open(struct backups *b, const char *name,
    struct backup_progress *progress, struct backup_chain **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Verify a backup with its chain. TALLY_ECORRUPT marks it and its corrupt
 * ancestors and raises an alarm; success removes the marks. progress may be
 * NULL. */
int backups_verify(struct backups *b, const char *name,
    struct backup_progress *progress, struct backup_verify_result *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Delete a backup. Fails with TALLY_EBUSY if it is running, and with
 * TALLY_ENOTEMPTY if another backup depends on it. */
int backups_delete(struct backups *b, const char *name,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
