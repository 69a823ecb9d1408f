/* SPDX-License-Identifier: Apache-2.0
 *
 * Selects the records of one tenant, or of a path prefix within it, from a scan
 * that delivers the tenants before the entries.
 */
#ifndef TALLY_REPO_FILTER_H
#define TALLY_REPO_FILTER_H

#include "store/store.h"
#include "wire/record/entry.h"

/* Initialize tenant and prefix, and zero the rest. */
struct record_filter {
	const char *tenant; /* NULL selects every tenant */
	const char *prefix; /* NULL selects the whole tenant and its API keys */
	enum tally_space space; /* of the prefix; 0 selects keys and blobs */
	uint32_t tenant_id;     /* 0 until the tenant's record has been seen */
	uint32_t api_key_tenant_id;
	uint64_t prefix_matches;
};

/* Report whether the next record of the scan is selected. */
bool record_filter_accepts(struct record_filter *f, enum store_db db,
    struct tally_bytes key, struct tally_bytes value);
/* After the scan, return TALLY_ENOTFOUND if the tenant or prefix is absent. */
int record_filter_finish(
    const struct record_filter *f, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Get the ID in the keys of the default tenant's entries, or 0 if it has never
 * had one. Fails only if the store cannot be read. */
int record_default_tenant(
    struct store_txn *txn, uint32_t *out) TALLY_MUST_CHECK;

#endif
