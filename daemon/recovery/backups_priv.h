/* SPDX-License-Identifier: Apache-2.0
 *
 * The state of the backup service, shared by its files.
 */
#ifndef TALLY_DAEMON_RECOVERY_BACKUPS_PRIV_H
#define TALLY_DAEMON_RECOVERY_BACKUPS_PRIV_H

#include "daemon/recovery/backups.h"

/* Below the data directory. */
#define DRILL_DIR "drill.tmp"

struct backups {
	/* Constant after startup, as are the backup settings. */
	struct host *host;
	const struct conf *conf;

	/* API thread. */
	struct job_pool *pool;
	struct job_pool *schedule_pool; /* which clients cannot fill */
	struct job_pool *peer_pool;     /* serves the other members */
	struct drill *drill;            /* the current or last one, or NULL */
	bool is_stopping;

	pthread_mutex_t lock; /* protects the rest; never held across I/O */
	struct list attempts; /* of backup_create.c, oldest first */
	char last_id[BACKUP_ID_LEN + 1];
	char unverified_id[BACKUP_ID_LEN + 1]; /* of ALARM_VERIFY_FAILED */
};

/* A backup that has no manifest, because it is running or has failed. */
struct backup_attempt {
	char id[BACKUP_ID_LEN + 1];
	char label[BACKUP_LABEL_MAX + 1];
	struct tally_errmsg error; /* "" while it is running */
	uint64_t entries_done, entries_total, bytes;
	/* Set only in a list of all members' attempts. */
	uint64_t node_id;
	char location[MSG_NAME_MAX + 1];
};

/* --- backups.c */

/* Like backups_submit, for the one job of the schedule. API thread. */
int backups_submit_scheduled(struct backups *b, struct job *j) TALLY_MUST_CHECK;
/* Save the metrics and the drill's alarm for a restart. Blocks; any thread. */
void backups_save_metrics(struct backups *b);

/* --- backup_create.c; any thread */

/* Add the members of PROGRESS to the open object. state may be NULL for that of
 * a running or failed backup. */
void attempt_put_json(
    const struct backup_attempt *a, const char *state, struct json_writer *w);
/* Append this node's attempts as a JSON array. */
void attempts_encode(struct backups *b, struct tally_buf *out);
/* Discard the record of a failure. */
void attempts_forget(struct backups *b, const char *id);
void attempts_fini(struct backups *b);

#endif
