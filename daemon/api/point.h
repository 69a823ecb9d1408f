/* SPDX-License-Identifier: Apache-2.0
 *
 * Resolves points in time (wire/api/point.h) to revisions in a tenant's
 * history.
 *
 * Finding a backup takes I/O, so it is not done here. Before a handler runs,
 * the core replaces a backup's name in each ARG_POINT argument by its revision,
 * provided that the backup holds a state of this store. A name that remains is
 * outside the history.
 */
#ifndef TALLY_DAEMON_API_POINT_H
#define TALLY_DAEMON_API_POINT_H

#include "daemon/api/request.h"
#include "fsm/history/history_edit.h"
#include "wire/api/point.h"

struct resolved_point {
	uint64_t revision;
	/* The time that the point names, or 0 if it names a revision. */
	int64_t time_ns;
	/* With TALLY_ERANGE: the point precedes the window, whose first
	 * revision is then in revision. Otherwise the point is in the future
	 * or was never a state of this store. */
	bool is_too_old;
	/* With TALLY_ERANGE: a recovery may have lost changes up to this time.
	 * revision is the last that survived, which can bound a selection. */
	bool is_lost;
};

/* Resolve a point for the tenant with this ID (0 if unknown). Relative times
 * use the cluster's clock. Fails with TALLY_EINVAL, a store error, or
 * TALLY_ERANGE, for which msg states the range. On the thread that owns t. */
int point_resolve(struct store_txn *t, uint32_t tenant, const char *text,
    struct resolved_point *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Fail with TALLY_ERANGE, because the tenant's history does not cover the point
 * in text, and state the range in msg. May return a store error instead. */
int point_fail_range(struct store_txn *t, uint32_t tenant, const char *text,
    struct tally_errmsg *msg);

/* A listing shows an edit at the time of its last change. Lower *after, to
 * which the point in text has resolved, so that it precedes the changes and the
 * whole edits in scope that are listed with exactly that time. Returns 0 or a
 * store error. This reads whole edits, so it is for a job's thread. */
int point_include_listed(struct store_txn *t, const struct edit_scope *scope,
    const char *text, uint64_t *after) TALLY_MUST_CHECK;

/* Get the part of its tenant's history that r's client may see. On the thread
 * that owns t. */
int request_window(const struct request *r, struct store_txn *t,
    uint32_t tenant, struct history_window *out) TALLY_MUST_CHECK;

/* Resolve a point, or fail, within that part, for a request that has a view.
 * These set r->msg. */
int request_resolve(struct request *r, const char *text,
    struct resolved_point *out) TALLY_MUST_CHECK;
int request_point(struct request *r, const char *text,
    uint64_t *out_revision) TALLY_MUST_CHECK;
int request_fail_range(struct request *r, const char *text);

/* Fail with TALLY_ERANGE, because the named backup is unrelated to this cluster
 * or holds only another tenant. */
int point_fail_foreign(struct tally_errmsg *msg, const char *name);
int point_fail_tenant(
    struct tally_errmsg *msg, const char *name, const char *tenant);

/* Add the warning from choosing a backup, which may be "", to the response. */
void point_warn(struct request *r, const struct tally_errmsg *warning);
/* Fail with TALLY_ERANGE unless the tenant's history covers the state of a
 * backup of this store. On the thread that owns t. */
int point_check_backup(struct store_txn *t, uint32_t tenant,
    const struct store_state *state) TALLY_MUST_CHECK;

/* Replace the names of backups in r's points, and then call next, which returns
 * as a handler does. For the core. */
int request_find_backups(
    struct request *r, int (*next)(struct request *r)) TALLY_MUST_CHECK;

#endif
