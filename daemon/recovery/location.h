/* SPDX-License-Identifier: Apache-2.0
 *
 * The repositories that this node is configured to use, and the search for a
 * stored state in them and in the directories of the other members.
 *
 * Any thread may call these functions after host_connect. Those that take a
 * message block. Handles must be closed before the host is drained.
 */
#ifndef TALLY_DAEMON_RECOVERY_LOCATION_H
#define TALLY_DAEMON_RECOVERY_LOCATION_H

#include "daemon/service/host.h"
#include "repo/restore/resolve.h"

/* Holds the key. Must be added before the other recovery services. */
extern const struct service location_service;

enum location_kind {
	LOCATION_BACKUPS, /* backup.s3, or else backup.dir */
	LOCATION_ARCHIVE, /* archive.s3, archive.dir, or else the same */
	LOCATION_KINDS,
};

/* Return the URL or absolute path, or NULL if the archive is disabled. If both
 * kinds are in one location, the results are the same pointer. */
const char *location_path(struct host *h, enum location_kind kind);
/* Fail with TALLY_ENOTSUP and name the settings that enable the archive. */
int location_no_archive(struct tally_errmsg *msg);
/* Get the options with which this node opens any repository. */
struct repo_opts location_opts(struct host *h, struct job_progress *progress);
/* Return this node's store and blobs, for a writer. */
struct repo_origin location_origin(struct host *h);
/* Open a location. If is_patient, requests to S3 are retried for a long time.
 * progress may be NULL. Fails with TALLY_ENOTSUP if the archive is disabled. */
int location_open(struct host *h, enum location_kind kind, bool is_patient,
    struct job_progress *progress, struct repo **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Initialize out with the catalog of r, an open LOCATION_BACKUPS. */
int location_catalog(struct host *h, struct repo *r, struct catalog *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Translate the errors of src/repo that a client would take for its own. */
int location_error(int err, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* All sites: this node's locations first, its backup directory if that is not
 * one of them, and then the backup directories of the other members. */
struct site_list {
	struct repo_site *items;
	size_t count;
	const char *only_id; /* if set, the catalogs have no other backup */
};

/* Open them and load their catalogs; that of a separate archive only if
 * with_archive. An unreachable site is not an error. The caller closes *out,
 * even after an error. */
int sites_open(struct host *h, bool with_archive, struct job_progress *progress,
    struct site_list *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Like sites_open without the archive, in order to find the backup with this
 * name, which out borrows and which may be NULL. For an ID, the other backups
 * are not listed. */
int sites_open_for(struct host *h, const char *name,
    struct job_progress *progress, struct site_list *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void sites_close(struct site_list *sites);

/* Return the query for an ID, a label or "latest", which is a backup. */
struct repo_query location_query(const char *name, const char *tenant);
/* Call repo_resolve for this cluster and its ancestors, unless the query names
 * a cluster. A revision beyond the store's is TALLY_ERANGE, and an unreachable
 * site that may hold a newer state is TALLY_EIO. */
int sites_resolve(struct host *h, struct site_list *sites,
    const struct repo_query *query, struct repo_choice *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Likewise on all sites. A query that may use the archive first gives it a few
 * seconds to catch up, and one that needs it fails with TALLY_ENOTSUP if it is
 * disabled. After a rollback, revisions are TALLY_ERANGE. The caller closes
 * *out_repo, the repository of the chosen site, which is NULL on error. */
int location_resolve(struct host *h, const struct repo_query *query,
    struct job_progress *progress, struct repo_choice *out,
    struct repo **out_repo, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
