/* SPDX-License-Identifier: Apache-2.0
 *
 * The differences between the live store and a materialized recovery point: the
 * targets from which an online restore is planned (fsm/undo/undo.h).
 */
#ifndef TALLY_REPO_DIFF_H
#define TALLY_REPO_DIFF_H

#include "store/store.h"
#include "wire/record/stage.h"

/* Added to the point's ID of a tenant that the live store does not have yet, so
 * that its entries can be planned before it is created. */
static const uint32_t DIFF_NEW_TENANT = UINT32_C(1) << 31;

struct diff {
	struct store_txn *live;
	struct store_txn *point;
	struct tally_bytes tenant; /* empty for all */
	/* A path with everything below it, or empty. */
	struct tally_bytes prefix;
	bool omits_keys, omits_blobs;
	int64_t now_ms; /* entries that have expired by then count as absent */

	uint64_t matches; /* result: entries in the scope, in either store */
	uint64_t entries; /* result: those of the point */
	uint64_t expired; /* result: those of the point that have expired */
	/* Result: topics that only the point has, if whole tenants are
	 * compared. They are not among the targets. */
	uint64_t missing_topics;
};

/* Append the targets to out, for stage_keyed_take, grouped by tenant and
 * namespace. Tenants are matched by name, and the keys have the IDs of the live
 * store. Blocks. Returns 0, a store error, or TALLY_ETOOBIG if out is full. */
int diff_collect(struct diff *d, struct tally_buf *out) TALLY_MUST_CHECK;

#endif
