/* SPDX-License-Identifier: Apache-2.0
 *
 * The index of the blob chunks that each tenant has: those that its blobs
 * reference, and those that it has recently uploaded or released. The records
 * are in STORE_USAGE; see doc/dev/FORMAT.md. The functions run on the thread
 * that owns the transaction, and return 0 or a store error.
 */
#ifndef TALLY_STORE_CHUNK_INDEX_H
#define TALLY_STORE_CHUNK_INDEX_H

#include "store/store.h"
#include "wire/record/blob.h"

struct chunk_record {
	uint32_t refs;    /* occurrences in the tenant's blobs */
	uint32_t len;     /* bytes; 0 if the tenant does not have the chunk */
	int64_t since_ms; /* without references: start of the grace period */
	/* If it shares a base with other chunks: the bytes that it takes
	 * besides that, or else 0. See fsm/entry/fsm_chunk.c. */
	uint32_t cost;
	uint8_t base[BLOB_HASH_LEN];
	/* The rest applies only with a cost. */
	int64_t shared_ms; /* since when it shares that base */
	/* Not 0 if it stands for a base, not for a chunk: the sum of the costs
	 * of the patches that were made against that. */
	uint32_t spent;
};

/* Look up a chunk. An unknown one yields a record of zeros. */
int chunk_index_get(struct store_txn *t, uint32_t tenant,
    const uint8_t hash[BLOB_HASH_LEN],
    struct chunk_record *out) TALLY_MUST_CHECK;

/* Advance hash to the tenant's next chunk, or return TALLY_ENOTFOUND. Begin
 * with zeros. */
int chunk_index_next(struct store_txn *t, uint32_t tenant,
    uint8_t hash[BLOB_HASH_LEN]) TALLY_MUST_CHECK;

/* Store a record, or delete an existing one if record is NULL. */
int chunk_index_put(struct store_txn *t, uint32_t tenant,
    const uint8_t hash[BLOB_HASH_LEN],
    const struct chunk_record *record) TALLY_MUST_CHECK;

#endif
