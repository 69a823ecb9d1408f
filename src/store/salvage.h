/* SPDX-License-Identifier: Apache-2.0
 *
 * Extraction of the intact records of a corrupt store file. Offline only.
 */
#ifndef TALLY_STORE_SALVAGE_H
#define TALLY_STORE_SALVAGE_H

#include "store/store.h"

enum store_loss {
	STORE_LOST,      /* the record is unreadable */
	STORE_UNCERTAIN, /* it was copied, but may be outdated or deleted */
};

struct store_salvage {
	bool use_previous; /* read the commit before the last one */
	/* Called, possibly repeatedly, for each affected record of STORE_ENTRY
	 * or STORE_TENANT whose key is known. */
	void (*on_loss)(enum store_loss loss, enum store_db db,
	    struct tally_bytes key, void *arg);
	void *arg;

	/* Results. */
	/* The cluster of the file and its ancestors, if they are readable. */
	struct store_ancestry ancestry;
	bool is_exact;     /* the copy has the recorded state hash */
	bool has_state;    /* the counters belong to the copied records */
	uint64_t missing;  /* entries not copied, if has_state */
	int64_t oldest_ns; /* earliest ctime of a copied entry, or INT64_MAX */
};

/* Copy every intact record of the file at path into the new store to, and
 * commit. A missing file yields no records. Safe on any input. Fails only with
 * TALLY_EVERSION or a system error. The indexes of the copy may be incomplete,
 * so it must be passed through store_load_put before it serves clients. */
int store_salvage(const char *path, struct store *to,
    struct store_salvage *s) TALLY_MUST_CHECK;

#endif
