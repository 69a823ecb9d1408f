/* SPDX-License-Identifier: Apache-2.0
 *
 * The names and encoding of a cluster's blob chunks in a bucket (blobs.s3), for
 * the daemon and for an offline restore. See doc/dev/FORMAT.md. A cluster is
 * given as its ID in hexadecimal. key is NULL without encryption. Calls that
 * take a store block.
 */
#ifndef TALLY_REPO_BLOB_BUCKET_H
#define TALLY_REPO_BLOB_BUCKET_H

#include "object/object_store.h"
#include "repo/envelope.h"
#include "wire/record/blob.h"

enum {
	BUCKET_NONCE_LEN = 16, /* be64 time in ms, and 8 random bytes */
	BUCKET_NAME_LEN = 192,
};

/* The name of a copy. Bytewise order sorts a chunk's copies by age. */
struct bucket_copy {
	uint8_t hash[BLOB_HASH_LEN];
	uint8_t nonce[BUCKET_NONCE_LEN];
};

void bucket_new_nonce(uint8_t out[BUCKET_NONCE_LEN]);
/* Write the prefix of the copies whose hash starts with that many digits. */
void bucket_copy_prefix(const char *cluster, const uint8_t *hash, int digits,
    char out[BUCKET_NAME_LEN]);
void bucket_copy_name(const char *cluster, const struct bucket_copy *copy,
    char out[BUCKET_NAME_LEN]);

/* Create the cluster's descriptor, or check key against it, so that no node
 * stores chunks that the others cannot read. Fails with TALLY_EAUTH if the key
 * differs. */
int bucket_attach(struct object_store *s, const char *cluster,
    struct crypt_key *key, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* The following are for a new cluster, of which no node has started. */

/* Like bucket_attach. Without a key, fails with TALLY_EINVAL if another cluster
 * encrypts its chunks at this location. */
int bucket_seed_begin(struct object_store *s, const char *cluster,
    struct crypt_key *key, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Store a copy of a chunk. */
int bucket_seed_put(struct object_store *s, const char *cluster,
    struct crypt_key *key, const uint8_t *hash, struct tally_bytes data,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Delete what these have stored, as far as possible. */
void bucket_seed_abort(struct object_store *s, const char *cluster);

#endif
