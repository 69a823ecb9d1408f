/* SPDX-License-Identifier: Apache-2.0
 *
 * Tenants: their records and their life cycle.
 *
 *     unknown -- CMD_TENANT_CREATE --> active
 *     active  -- CMD_TENANT_DELETE --> deleting -- the same, repeated -->
 * unknown
 *
 * Invariants:
 *
 * 1. Only an active tenant can be addressed. The built-in tenants are always
 *    active. They get a record with their first write, and an ID that no other
 *    tenant can have taken.
 * 2. The record is removed last, so an ID or a name is reused only when no
 *    entry, history, session, chunk, API key or saved result refers to it.
 * 3. The change feed, backups and the archive outlive a tenant. The revision of
 *    its creation distinguishes it there from any other of its name or ID.
 *
 * The functions run on the thread that owns the transaction, and return 0 or a
 * store error unless noted.
 */
#ifndef TALLY_FSM_TENANT_H
#define TALLY_FSM_TENANT_H

#include "store/store.h"
#include "wire/quota.h"

/* The internal tenant that holds the numbers of subscribers. */
#define SUBSCRIBERS_TENANT "_subscribers"

enum { TENANT_ID_MAX = STORE_TENANTS_MAX + 16 }; /* with the built-in ones */

struct fsm_tenant {
	uint32_t id;
	uint64_t max[QUOTAS]; /* 0 = no limit */
	uint64_t events;      /* published in the current 24-hour window */
	int64_t events_ns;    /* start of that window */
	uint64_t ended;       /* older API keys and subscriptions are revoked */
	/* Revision and time; 0 if it is built in, or from an old backup. */
	uint64_t created;
	int64_t created_ns;
	bool is_deleting;
	int64_t origin; /* if a restore has created it, its identity; or 0 */
};

/* Return what distinguishes a tenant from others of its name, in any cluster.
 * It is never 0, and a restore that creates the tenant again preserves it. */
static inline int64_t tenant_identity(const struct fsm_tenant *t)
{
	if (t->origin)
		return t->origin;
	return t->created_ns ? t->created_ns : 1;
}

/* Return the limit on entries, or 0 for none. Unless it is set, it follows from
 * those on bytes, which omit the size of an entry's record. Pure. */
uint64_t tenant_entries_limit(const struct fsm_tenant *t);

/* Report whether the tenant holds the daemon's own records. Pure. */
bool tenant_is_internal(struct tally_bytes name);
/* Report whether it is internal or the default one. Pure. */
bool tenant_is_built_in(struct tally_bytes name);

enum { TENANT_RECORD_MAX = 8 * QUOTAS + 57 }; /* of the longest record */

/* Build the record of t in rec. */
struct tally_bytes fsm_tenant_encode(
    const struct fsm_tenant *t, uint8_t rec[TENANT_RECORD_MAX]);
/* Decode a stored record. Returns 0, TALLY_ECORRUPT or TALLY_EVERSION. */
int fsm_tenant_decode(
    struct tally_bytes rec, struct fsm_tenant *out) TALLY_MUST_CHECK;
/* Get a tenant in any state. *out is all zero if it has no record. */
int tenant_get(struct store_txn *t, struct tally_bytes name,
    struct fsm_tenant *out) TALLY_MUST_CHECK;
/* Likewise, but fail with TALLY_ENOTENANT, and zero *out,
 * unless it is active. */
int tenant_get_active(struct store_txn *t, struct tally_bytes name,
    struct fsm_tenant *out) TALLY_MUST_CHECK;

typedef int (*tenant_fn)(
    struct tally_bytes name, const struct fsm_tenant *tenant, void *arg);
/* Visit the records whose names sort after "after", until on_tenant returns
 * nonzero, and return that. */
int tenant_each(struct store_txn *t, struct tally_bytes after,
    tenant_fn on_tenant, void *arg) TALLY_MUST_CHECK;

/* Get the revision and the time at which a tenant was last deleted, or zeros.
 * The history cannot reproduce that tenant's state before then. */
int tenant_last_deletion(struct store_txn *t, uint64_t *out_revision,
    int64_t *out_ns) TALLY_MUST_CHECK;

#endif
