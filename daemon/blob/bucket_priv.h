/* SPDX-License-Identifier: Apache-2.0
 *
 * The objects in a bucket, as its garbage collector needs them. Errors are
 * those of bucket.h.
 */
#ifndef TALLY_DAEMON_BLOB_BUCKET_PRIV_H
#define TALLY_DAEMON_BLOB_BUCKET_PRIV_H

#include "daemon/blob/bucket.h"
#include "repo/blob_bucket.h"

enum { BUCKET_CONDEMN_MAX = 1 << 18 }; /* copies in one list */

struct bucket_object {
	struct bucket_copy copy;
	uint64_t size;
};

/* The lists of condemned copies. The set of lists never returns to an earlier
 * value, so equal sets show that no copy was condemned in between. */
struct bucket_view {
	struct tally_buf lists;     /* their nonces, sorted */
	struct tally_buf condemned; /* struct bucket_copy[], sorted */
};

/* The view that the collector has observed since since_ms (0 = none). */
struct bucket_wait {
	uint8_t lists_hash[BLOB_HASH_LEN];
	tally_msec since_ms;
	/* Passes that need no listing while the references have this hash. */
	uint64_t idle_passes;
	uint8_t used_hash[BLOB_HASH_LEN];
};
struct bucket_wait *bucket_wait(struct bucket *b);

/* Read the current view. Call bucket_view_fini even after a failure. */
int bucket_view_load(
    struct bucket *b, struct bucket_view *out) TALLY_MUST_CHECK;
void bucket_view_fini(struct bucket_view *v);
bool bucket_view_condemns(
    const struct bucket_view *v, const struct bucket_copy *copy);
/* Publish copies (struct bucket_copy[]) as a list, then delete those of v. */
int bucket_view_replace(struct bucket *b, const struct bucket_view *v,
    struct tally_bytes copies) TALLY_MUST_CHECK;

/* Append all of the cluster's copies to out, as sorted struct bucket_object. */
int bucket_list_copies(
    struct bucket *b, struct tally_buf *out) TALLY_MUST_CHECK;
/* Make the next inventory of this chunk list its copies. */
void bucket_forget(struct bucket *b, const uint8_t hash[BLOB_HASH_LEN]);
int bucket_read_copy(struct bucket *b, const struct bucket_copy *copy,
    uint8_t *buf, uint32_t *out_len) TALLY_MUST_CHECK;
int bucket_write_copy(struct bucket *b, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data) TALLY_MUST_CHECK;
int bucket_delete_copy(
    struct bucket *b, const struct bucket_copy *copy) TALLY_MUST_CHECK;

#endif
