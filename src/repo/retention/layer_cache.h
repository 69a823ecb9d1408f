/* SPDX-License-Identifier: Apache-2.0
 *
 * Remembers which chunks the layers of one timeline need. An index is named by
 * its contents, so this never becomes outdated. It does not show whether the
 * index is still intact.
 *
 * Backups share most of their chunks. The cache therefore numbers the distinct
 * chunks, and holds one bit per chunk for each layer: about 8 MB for 100 layers
 * of 100,000 chunks, whose indexes take 360 MB.
 */
#ifndef TALLY_REPO_RETENTION_LAYER_CACHE_H
#define TALLY_REPO_RETENTION_LAYER_CACHE_H

#include "repo/snapshot/manifest.h"

/* Zeroed before its first use. */
struct layer_cache {
	uint64_t index_bytes; /* stored size of the cached indexes */

	/* Private. */
	struct cached_chunk *chunks;
	size_t chunk_count;
	uint32_t *slots; /* a hash table of their numbers plus 1 */
	size_t slot_count;
	struct cached_layer *layers;
	size_t layer_count;
};

/* Begin a round, and forget the layers that no manifest of catalog has. */
void layer_cache_begin(struct layer_cache *c, const struct catalog *catalog);
/* Like layer_list_chunks for all layers of m, but this reads only unknown
 * indexes, and omits the chunks that have been settled in this round. */
int layer_cache_list(struct layer_cache *c, struct repo *r,
    const struct manifest *m, struct tally_buf *records,
    struct tally_buf *blobs, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Settle the chunks of m, for which layer_cache_list has succeeded. */
void layer_cache_settle(struct layer_cache *c, const struct manifest *m);
/* Empty c, which remains usable. */
void layer_cache_fini(struct layer_cache *c);

#endif
