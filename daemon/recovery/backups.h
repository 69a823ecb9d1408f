/* SPDX-License-Identifier: Apache-2.0
 *
 * The backup service. It creates backups on demand and on schedule, verifies
 * them and runs drills. It presents the backups of all sites (location.h) as
 * one list, together with those that members are taking or have failed
 * to take. */
#ifndef TALLY_DAEMON_RECOVERY_BACKUPS_H
#define TALLY_DAEMON_RECOVERY_BACKUPS_H

#include "daemon/recovery/location.h"

/* Must be added after scheduler_service. */
extern const struct service backup_service;
/* Runs backup.schedule; must be added after backup_service. */
extern const struct service backup_schedule_service;

enum { BACKUP_JOBS_MAX = 64 }; /* that backups_submit accepts at a time */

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

/* Each can have one backup running, so that none can keep out another. */
enum backup_requester {
	BACKUP_BY_SCHEDULE,
	BACKUP_BY_ADMINISTRATOR,
	BACKUP_BY_USER, /* backup.group, or an API key with "backups" */
};

/* A request for a backup, which must stay valid until on_done. */
struct backup_order {
	enum backup_requester requester;
	const char *label;
	const char *tenant; /* NULL for all tenants */
	size_t layers_max;  /* as in struct snapshot_order */
	bool yields;        /* likewise */
	/* Likewise; set only by the schedule. arg is the order. */
	bool (*is_needed)(const struct catalog *c, void *arg);
	/* Optional; called once the backup has an ID. */
	void (*on_started)(struct backup_order *o, const char *id);
	/* m is NULL after an error, and is valid only during the call. */
	void (*on_done)(struct backup_order *o, int err,
	    const struct manifest *m, const char *reason);
};

/* Back up the state that is visible on this node, and then apply the retention
 * limits. Fails with TALLY_EBUSY if a backup of the same requester is
 * running. */
int backups_create(struct backups *b, struct backup_order *o,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Restore a backup into the data directory and verify the result. If name is
 * NULL, do so for the latest backup and the newest archived state. Fails with
 * TALLY_EBUSY if a drill is running. on_done may be NULL. */
int backups_drill(struct backups *b, const char *name,
    void (*on_done)(int err, const char *reason, void *arg), void *arg,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Append the state of the current or last drill as JSON. */
void backups_drill_status(struct backups *b, struct tally_buf *out);

/* --- Any thread */

/* Append the JSON object that describes the progress of a step. */
void backups_progress_json(const char *step, const char *unit, uint64_t done,
    uint64_t total, struct json_writer *w);
/* Handle a MSG_BACKUP request. */
void backups_on_request(struct host *h, struct transport_req *r);
/* If this node is taking the backup id, or has failed to, add its progress to
 * the open object and return true. */
bool backups_put_attempt(
    struct backups *b, const char *id, struct json_writer *w);

/* --- Blocking functions, for jobs */

struct backup_request {
	struct backups *backups;
	struct repo_query query; /* from location_query */
	struct job_progress *progress;
	struct tally_errmsg *msg;
	const char *only; /* the ID or label that backups_list lists, or NULL */
};

/* These add the members of the operation's result to the open object; see
 * doc/API.md. The caller translates errors with location_error. */
int backups_list(
    const struct backup_request *r, struct json_writer *w) TALLY_MUST_CHECK;
int backups_inventory(
    const struct backup_request *r, struct json_writer *w) TALLY_MUST_CHECK;
int backups_show(
    const struct backup_request *r, struct json_writer *w) TALLY_MUST_CHECK;
int backups_status(
    const struct backup_request *r, struct json_writer *w) TALLY_MUST_CHECK;
int backups_verify(
    const struct backup_request *r, struct json_writer *w) TALLY_MUST_CHECK;
int backups_delete(
    const struct backup_request *r, struct json_writer *w) TALLY_MUST_CHECK;

/* Find a backup whose manifest is readable. The caller closes *out_repo. */
int backups_find(const struct backup_request *r, struct repo_choice *out,
    struct repo **out_repo) TALLY_MUST_CHECK;

#endif
