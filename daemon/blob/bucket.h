/* SPDX-License-Identifier: Apache-2.0
 *
 * A cluster's chunks in an S3 bucket. See "Blobs on object storage" in
 * doc/dev/design/blobs.md for the protocol and doc/dev/FORMAT.md for the
 * objects.
 *
 * Each upload of a chunk creates a *copy*, whose name is never used again. A
 * copy is *live* until a collector *condemns* it, which is irrevocable and
 * precedes its deletion by the grace period.
 *
 * All functions are thread-safe and block. After a request has failed, the
 * alarm `bucket` is raised, and they return TALLY_EAGAIN without waiting until
 * bucket_probe succeeds.
 */
#ifndef TALLY_DAEMON_BLOB_BUCKET_H
#define TALLY_DAEMON_BLOB_BUCKET_H

#include "blob/chunk.h"
#include "object/object_store.h"
#include "wire/record/lineage.h"

struct bucket;

struct bucket_opts {
	const char *location;        /* s3://BUCKET[/PREFIX] */
	const char *key_file;        /* "" = no encryption */
	struct object_store_opts s3; /* the server and the credentials */
};

/* Create a handle without contacting the server. The strings are copied.
 * cluster_id has STORE_CLUSTER_ID_LEN bytes. */
int bucket_open(const struct bucket_opts *opts, const uint8_t *cluster_id,
    struct bucket **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Make current and future requests fail. */
void bucket_cancel(struct bucket *b);
void bucket_close(struct bucket *b); /* accepts NULL */

/* Contact the server unless it has responded within quiet_ms and has not
 * failed since. Returns whether the bucket is usable. */
bool bucket_probe(struct bucket *b, tally_msec quiet_ms);
bool bucket_is_failing(struct bucket *b);

/* Store a live copy of data, unless this process has just stored one. */
int bucket_put(struct bucket *b, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data) TALLY_MUST_CHECK;

enum bucket_scope {
	BUCKET_LIVE,     /* this cluster's live copies */
	BUCKET_OWN,      /* also its condemned ones */
	BUCKET_ANYWHERE, /* also those of other clusters at this location */
};
/* Read a chunk into buf (BLOB_CHUNK bytes) and verify it. Fails with
 * TALLY_ENOTFOUND if there is no copy and TALLY_ECORRUPT if none is valid. */
int bucket_get(struct bucket *b, const uint8_t hash[BLOB_HASH_LEN],
    enum bucket_scope scope, uint8_t *buf, uint32_t *out_len) TALLY_MUST_CHECK;

enum bucket_state { BUCKET_ABSENT, BUCKET_CONDEMNED, BUCKET_PRESENT };
/* Store the enum bucket_state of each of n sorted, distinct hashes in out. A
 * chunk that is BUCKET_PRESENT remains for at least the grace period. */
int bucket_inventory(struct bucket *b, const uint8_t *hashes, size_t n,
    uint8_t *out) TALLY_MUST_CHECK;

/* Append the positions that users of this cluster id have recorded to out, as
 * struct log_position. */
int bucket_list_positions(
    struct bucket *b, struct tally_buf *out) TALLY_MUST_CHECK;
int bucket_put_position(
    struct bucket *b, struct log_position at) TALLY_MUST_CHECK;
int bucket_delete_position(
    struct bucket *b, struct log_position at) TALLY_MUST_CHECK;

struct bucket_collector {
	tally_msec grace_ms;
	/* Omit the listing, and the counts, if it is unlikely
	 * to find anything. */
	bool is_routine;
	/* Append the hashes that a confirmed state refers to. */
	int (*mark)(struct tally_buf *out, void *arg);
	/* Return false to neither condemn nor delete in this pass. */
	bool (*is_sole_user)(void *arg);
	/* Return whether no node needs the chunks of an older state. */
	bool (*may_delete)(void *arg);
	/* Receive the n sorted, referenced hashes that a listing lacks. */
	void (*on_unlisted)(const uint8_t *hashes, size_t n, void *arg);
	void *arg;
};
/* Run one pass of garbage collection and add its counts to *stats. Calls on one
 * handle must not overlap. Passes of different nodes may. */
int bucket_collect(struct bucket *b, const struct bucket_collector *c,
    struct chunk_stats *stats) TALLY_MUST_CHECK;

#endif
