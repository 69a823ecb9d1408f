/* SPDX-License-Identifier: Apache-2.0
 *
 * The one place that decides which stored state a request means.
 *
 * It never guesses. A request that names no backup by its ID is refused if more
 * than one cluster is a candidate, or if something that cannot be read may be
 * newer than the best state that can.
 *
 * After a rollback, only the live branch has the newest state and gives
 * revisions their meaning. IDs, labels and times reach earlier branches too.
 */
#ifndef TALLY_REPO_RESOLVE_H
#define TALLY_REPO_RESOLVE_H

#include "repo/restore/point.h"
#include "repo/journal/timeline.h"

struct timeline_inventory;

/* A location to search. The caller owns repo and catalog. */
struct repo_site {
	const char *name;
	/* NULL if it is unreachable. Otherwise, catalog has been loaded. */
	struct repo *repo;
	struct catalog catalog;
	struct tally_errmsg error; /* why it is unreachable */
	/* The newest backup of all tenants that it is known to have held, or
	 * "". Without has_head, an unreachable site may hold anything. */
	bool has_head;
	bool
	    is_retired; /* receives no backups, so it cannot hide a newer one */
	char head[BACKUP_ID_LEN + 1];
	/* Optional and borrowed: inventories that were just made from the
	 * completed catalog, which a search then does not repeat. */
	const struct timeline_inventory *inventories;
	size_t inventory_count;
};

enum repo_target_kind {
	REPO_NEWEST,        /* of the backups and the archive */
	REPO_NEWEST_BACKUP, /* likewise, without the archive */
	REPO_NEWEST_ARCHIVED,
	REPO_NAME,     /* the ID of a backup, or the newest with this label */
	REPO_TIME,     /* includes the changes made at this instant */
	REPO_REVISION, /* from the archive, or a backup of just that revision */
};

struct repo_query {
	enum repo_target_kind kind;
	const char *name;
	tally_nsec time_ns;
	uint64_t revision;
	/* The state must include this tenant, or all tenants if it is NULL.
	 * Only REPO_NAME may yield a single tenant without it. */
	const char *tenant;
	/* The cluster, or NULL to accept the only candidate. An ID is found
	 * whatever its cluster. */
	const uint8_t *cluster;
	/* Optional. If the cluster lacks a label, time or revision, search its
	 * ancestors, and their journals up to the fork points. */
	const struct store_ancestry *ancestry;
};

/* A plain value, without pointers. */
struct repo_choice {
	size_t site;
	struct manifest manifest; /* a backup, or the base to replay onto */
	/* For a base: replay up to this revision or this time, whichever comes
	 * first, and fail with TALLY_ERANGE beyond revision_max. */
	uint64_t revision, revision_max;
	tally_nsec time_ns;
	bool stops_at_time;
	/* Something that was passed over, for the user to see; or "". */
	struct tally_errmsg warning;
};

/* Choose a state. Fails with TALLY_ENOTFOUND if there is none; TALLY_ERANGE and
 * the available ranges for a time or revision that is not covered, or a hole
 * before the end of the journal; TALLY_EINVAL and the choices if the request is
 * ambiguous; TALLY_EAGAIN if an unreachable site may hold a newer state;
 * TALLY_ESTALE if a site is behind its head; and TALLY_EAUTH or TALLY_ECORRUPT
 * if an unreadable manifest may be newer. An ID yields its manifest in any
 * status, even an untrusted one, so that it can be shown or deleted. */
int repo_resolve(struct repo_site *sites, size_t count,
    const struct repo_query *query, struct repo_choice *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Where a replay puts its unlinked temporary files. */
struct repo_scratch {
	const char *dir;
	uint64_t
	    min_free_bytes; /* fail with TALLY_EFULL rather than use them */
};

/* Open a chosen state in the repository of its site, which must outlive the
 * point unless the caller hands it over in (*out)->repo. */
int repo_point_open(struct repo *r, const struct repo_choice *choice,
    const struct repo_scratch *scratch, struct recovery_point **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Check that every revision of t from the chosen base up to the chosen revision
 * can be restored, by replaying them and reading the chunks that their records
 * need. The chunks in verified, a set of struct chunk_ref, are not read again.
 * Fails as a restore would. */
int replay_verify(struct repo *r, struct timeline *t,
    const struct repo_choice *choice, const struct tally_buf *verified,
    const struct repo_scratch *scratch,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
