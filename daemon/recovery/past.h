/* SPDX-License-Identifier: Apache-2.0
 *
 * States older than the history, opened for reading. A point is named by a
 * revision, by an RFC 3339 time, or as "backup:NAME". It is rebuilt on first
 * use in an unlinked file in the data directory, and the most recently used
 * ones are cached. API thread only, unless noted.
 */
#ifndef TALLY_DAEMON_RECOVERY_PAST_H
#define TALLY_DAEMON_RECOVERY_PAST_H

#include "base/job.h"
#include "daemon/recovery/location.h"
#include "wire/api/point.h"

#define PAST_BACKUP POINT_BACKUP_PREFIX

enum { PAST_NAME_MAX = POINT_TEXT_MAX + 1 };

/* Must be added after location_service. */
extern const struct service past_service;

/* Constant while it is referenced. */
struct past_point {
	char name[PAST_NAME_MAX]; /* with the ID of a backup */
	char fixed_name[32];      /* the same for a backup, or the revision */
	const char *tenant;       /* the only one that it holds; NULL for all */
	bool is_foreign;          /* a backup of an unrelated cluster */
	/* Holds the entries and tenants. Any thread may begin a read. */
	struct store *store;
	struct store_txn *txn; /* for the API thread */
	int64_t now_ms;        /* for the expiry of entries */
};

struct past_waiter {
	/* Receives a reference to the point, and in msg NULL or the warning
	 * from choosing it; or else NULL and an error. */
	void (*done)(struct past_waiter *w, struct past_point *point, int err,
	    const struct tally_errmsg *msg);
	struct list node; /* private */
};

/* Get a point. w->done is called once, within this call if the point is cached.
 * Its errors include TALLY_EINVAL for a malformed name, TALLY_ERANGE outside
 * the archive, TALLY_ENOTSUP without an archive, TALLY_ENOTFOUND for an unknown
 * backup, TALLY_EFULL and TALLY_EBUSY. Needs host_connect. */
void past_get(struct host *h, const char *name, struct past_waiter *w);
/* Release a reference. point may be NULL. */
void past_put(struct past_point *point);

/* Read and verify a chunk into buf (BLOB_CHUNK bytes). Blocks; any thread. */
int past_read_chunk(struct past_point *point, const uint8_t *hash, uint8_t *buf,
    uint32_t *out_len) TALLY_MUST_CHECK;

/* Start a short job that searches the locations, as job_submit does. Sets
 * j->arg to h. */
int past_submit(struct host *h, struct job *j) TALLY_MUST_CHECK;

/* --- For jobs. These block, and progress may be NULL. */

enum past_relation {
	PAST_FOREIGN,
	PAST_ANCESTOR, /* a state that an ancestor had after the fork */
	PAST_OWN,      /* this store has had it */
};

/* A plain value, without pointers. */
struct past_backup {
	struct manifest manifest; /* trusted, but possibly corrupt */
	enum past_relation relation;
	struct tally_errmsg warning;
};

/* Find the backup that an ID, a label or "latest" names. tenant is as in struct
 * repo_query, and so are the errors those of repo_resolve. */
int past_find_backup(struct host *h, const char *name, const char *tenant,
    struct job_progress *progress, struct past_backup *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Open the state that location_resolve chooses, replaying in scratch_dir if
 * necessary. Without an archive, a time or revision that nothing holds fails
 * with TALLY_ENOTSUP. progress must outlive the point. */
int past_open_point(struct host *h, const struct repo_query *query,
    const char *scratch_dir, struct job_progress *progress,
    struct recovery_point **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Fail with TALLY_EFULL unless the data directory has this much space beyond
 * what the node needs in order to write. */
int past_check_space(
    struct host *h, uint64_t bytes, struct tally_errmsg *msg) TALLY_MUST_CHECK;

struct past_journal {
	const struct store_ancestry *ancestry;
	uint64_t after, until; /* revisions; the walk advances the former */
	timeline_revision_fn fn;
	void *arg;
};

/* Visit, oldest first, what the archive holds of the revisions that this store
 * has inherited from its ancestors. */
int past_walk_journal(struct host *h, struct past_journal *order,
    struct job_progress *progress, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
