// SPDX-License-Identifier: Apache-2.0
/* The used and free space of each namespace, as one client sees it. */
#include <config.h>

#include "daemon/status/space.h"

#include <sys/param.h>

#include "daemon/metrics/metrics.h"

/* What is free if nothing sets a limit, as in a bucket. */
#define SPACE_UNLIMITED (UINT64_C(1) << 50)

/* Only for an estimate of the free entries. */
enum { SPACE_ENTRY_BYTES = 4096 };

/* Narrow the figures of the whole cluster to the tenant, and add them. */
static void put_figures(struct json_writer *w, const char *name,
    const struct space_client *c, enum quota quota, uint64_t used,
    uint64_t left)
{
	const uint64_t max = c->limits.max[quota];

	if (max || c->is_confined)
		used = c->limits.used[quota];
	if (max)
		left = MIN(left, max - MIN(max, used));
	json_object(w, name);
	json_u64(w, "used", used);
	json_u64(w, "free", MIN(left, SPACE_UNLIMITED));
	json_end(w);
}

void space_put(
    struct host *h, const struct space_client *c, struct json_writer *w)
{
	const struct apply_view store = apply_view(h->parts.apply);
	const uint64_t max = h->opts.conf->max_store_bytes;
	const uint64_t keys = MIN(max - MIN(max, store.store_bytes),
	    host_majority_free_bytes(h, TALLY_SPACE_KEYS));
	const uint64_t blobs_used =
	    metrics_get(*h->opts.conf->blobs.s3 ? METRIC_BLOB_TOTAL_BYTES
						: METRIC_BLOB_BYTES);
	const uint64_t churn_max = c->limits.max[QUOTA_CHURN];
	uint64_t blobs = host_majority_free_bytes(h, TALLY_SPACE_BLOBS);

	/* The node that receives an upload must store it too. */
	if (!c->has_other_nodes)
		blobs = MIN(blobs, blob_free_bytes(h->parts.blob));
	if (churn_max)
		blobs = MIN(blobs,
		    churn_max - MIN(churn_max, c->limits.used[QUOTA_CHURN]));
	/* A blob also needs a record in the store. */
	if (!keys)
		blobs = 0;
	json_object(w, "space");
	put_figures(w, "keys", c, QUOTA_BYTES, store.store_bytes, keys);
	put_figures(w, "blobs", c, QUOTA_BYTES, blobs_used, blobs);
	put_figures(w, "cache", c, QUOTA_CACHE, store.cache_bytes, keys);
	put_figures(w, "entries", c, QUOTA_ENTRIES, store.entries,
	    keys / SPACE_ENTRY_BYTES);
	json_end(w);
}
