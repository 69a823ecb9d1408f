/* SPDX-License-Identifier: Apache-2.0
 *
 * The state of the backup service, shared by its files.
 */
#ifndef TALLY_DAEMON_RECOVERY_BACKUPS_PRIV_H
#define TALLY_DAEMON_RECOVERY_BACKUPS_PRIV_H

#include "daemon/recovery/backups.h"

/* A site is a location of backups: one of these, or a member's node ID. */
#define SITE_LOCAL UINT64_C(0)
#define SITE_S3 UINT64_MAX

struct drill_status {
	enum { DRILL_IDLE, DRILL_RUNNING, DRILL_DONE, DRILL_FAILED } state;
	char id[BACKUP_ID_LEN + 1];
	struct tally_errmsg message;
	struct backup_progress progress;
};

struct backups {
	/* Constant after startup, as are the backup settings. */
	struct host *host;
	const struct conf *conf;
	struct crypt_key *key; /* may be NULL */
	atomic_bool is_stopping;

	/* API thread. */
	struct job_pool *pool;
	bool is_creating;
	struct job upkeep;
	bool is_upkeep_running;
	tally_msec upkeep_at_ms;
	struct drill_status drill;

	atomic_bool cancel_creation;
	struct backup_progress progress; /* of the running backup */

	pthread_mutex_t lock;               /* protects the rest */
	char running_id[BACKUP_ID_LEN + 1]; /* "" if there is none */
	char running_parent[BACKUP_ID_LEN + 1];
	char running_label[BACKUP_LABEL_MAX + 1];
	struct backup_inventory s3_cache;
	/* Describes a corrupt backup in the directory and in S3, or is "". */
	struct tally_errmsg corrupt[2];
};

/* --- backups.c; any thread */

/* Save the backup metrics, so that they survive a restart. Blocks. */
void backups_save_metrics(struct backups *b);
/* Return the space in bytes that must stay free in the backup directory. */
uint64_t backups_min_free(const struct backups *b);
void backups_cluster_id(
    const struct backups *b, char out[BACKUP_CLUSTER_ID_MAX + 1]);

/* --- backup_site.c; these block */

/* Open a site. If is_patient, requests to S3 are retried for a long time. */
int site_open(struct backups *b, uint64_t site, bool is_patient,
    struct object_store **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Add a site's backups, or only `id` unless it is NULL, to inv. A full listing
 * of the directory or S3 also updates the alarm. */
int site_list(struct backups *b, uint64_t site, const char *id,
    struct backup_inventory *inv, struct tally_errmsg *msg) TALLY_MUST_CHECK;
int site_delete(struct backups *b, uint64_t site, const char *id,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Update the alarm after a change at this site. */
void site_refresh(struct backups *b, uint64_t site);

/* --- backup_peer.c: another member's directory; these block */

struct object_store *backup_peer_open(struct backups *b, uint64_t node_id);
int backup_peer_list(struct backups *b, uint64_t node_id, const char *id,
    struct backup_inventory *inv, struct tally_errmsg *msg) TALLY_MUST_CHECK;
int backup_peer_delete(struct backups *b, uint64_t node_id, const char *id,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* --- backup_create.c */

/* Delete the backups that exceed the limits, and log failures. Blocks. */
void backups_retain(struct backups *b);

#endif
