/* SPDX-License-Identifier: Apache-2.0
 *
 * The plan of an online restore: what must be staged so that the keys and blobs
 * of the live store become those of a materialized recovery point.
 */
#ifndef TALLY_REPO_PLAN_H
#define TALLY_REPO_PLAN_H

#include "store/store.h"
#include "wire/stage.h"

/* Valid during the callback. */
struct plan_item {
	enum undo_action action; /* even UNDO_KEEP must be staged */
	struct tally_bytes tenant;
	enum tally_space space;
	struct tally_bytes path;
	struct tally_bytes record; /* empty if the path must not exist */
	struct entry entry;        /* the record, or else the live entry */
	int64_t growth;            /* of the store, in bytes */
	bool is_live;              /* the live store has the same value */
};

struct plan {
	struct store_txn *live;
	struct store_txn *point;
	const char *tenant; /* NULL for all */
	const char *prefix; /* a path with everything below it; NULL for all */
	int64_t now_ms; /* entries that have expired by then count as absent */
	/* A nonzero result ends the walk and is returned. */
	int (*on_item)(const struct plan_item *item, void *arg);
	void *arg;

	uint64_t matches; /* result: entries in the scope, in either store */
	uint64_t entries; /* result: those of the point */
	uint64_t expired; /* result: those of the point that have expired */
};

/* Call on_item for each difference, grouped by tenant and namespace. Tenants
 * are matched by name. Blocks. Returns 0 or a store error. */
int plan_walk(struct plan *p) TALLY_MUST_CHECK;

#endif
