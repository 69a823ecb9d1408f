/* SPDX-License-Identifier: Apache-2.0
 *
 * Recovery points: a past state of the store, whatever holds it, and its
 * materialization as a store directory. Every call blocks, and a point is used
 * by one thread at a time.
 */
#ifndef TALLY_REPO_POINT_H
#define TALLY_REPO_POINT_H

#include "base/buf.h"
#include "base/clock.h"
#include "base/job_progress.h"
#include "store/store.h"
#include "wire/record/entry.h"

/* The subdirectory of a materialized point that holds its chunks. */
#define RECOVERY_BLOBS "blobs"

/* Receive a record or chunk, which is valid only during the call. A nonzero
 * result ends the scan and is returned, with the message left unchanged. */
typedef int (*recovery_record_fn)(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *arg);
typedef int (*recovery_chunk_fn)(
    const uint8_t *hash, struct tally_bytes data, void *arg);

/* A recovery_chunk_fn for a caller that only checks that the chunks exist. */
int recovery_discard_chunk(
    const uint8_t *hash, struct tally_bytes data, void *arg);

/* An implementation embeds this as its first member. */
struct recovery_point {
	char name[64];      /* for messages, such as a backup ID */
	const char *tenant; /* the only one that it covers; NULL for all */
	tally_nsec time_ns; /* at which it was the cluster's state */
	/* Something that was passed over in choosing it; or "". */
	struct tally_errmsg warning;
	struct repo *repo, *outer_repo; /* optional; closed after the point */
	/* The counters, and the hash of the records that scan delivers. A
	 * backup of 0.13.0 has that hash only after a complete scan. */
	struct store_state state;
	/* Its cluster with its revision, and that cluster's ancestors. */
	struct store_ancestry ancestry;
	/* Optional: a store that already holds these records, though perhaps
	 * without derived databases. Callers may read it until close. */
	struct store *store;
	/* Deliver STORE_TENANT and then STORE_ENTRY, each in key order, without
	 * cache entries. May be called repeatedly. */
	int (*scan)(struct recovery_point *p, recovery_record_fn fn, void *arg,
	    struct tally_errmsg *msg);
	/* Read and verify a chunk into buf (BLOB_CHUNK bytes). Fails with
	 * TALLY_ENODATA if the cluster had already lost it. */
	int (*get_chunk)(struct recovery_point *p, const uint8_t *hash,
	    uint8_t *buf, uint32_t *out_len, struct tally_errmsg *msg);
	void (*close)(struct recovery_point *p);
};

struct recovery_opts {
	/* Retain only this tenant and its API keys; NULL retains all. */
	const char *tenant;
	/* Retain only the keys and blobs whose path starts with this, and their
	 * parent directories. NULL retains all. */
	const char *prefix;
	enum tally_space space; /* of the prefix; 0: keys and blobs */
	bool may_be_empty;      /* the filter need not match anything */
	/* Also copy the referenced chunks to dir/RECOVERY_BLOBS. */
	bool with_chunks;
	/* Optional: deliver them here instead, each once. A nonzero result is
	 * returned, with the message left unchanged. */
	recovery_chunk_fn on_chunk;
	void *arg;
	/* Perform the revision jump that a new cluster needs. Otherwise the
	 * records and the revision are exactly those of the point. */
	bool is_new_cluster;
	struct job_progress *progress; /* may be NULL */
};

struct recovery_result {
	char state_hash[STATE_HASH_HEX_LEN]; /* of the retained records */
	uint64_t revision;                   /* of the point */
	uint64_t entries;
	uint64_t bytes; /* of keys, values and chunks */
	uint64_t chunks;
	uint64_t lost_chunks; /* that the cluster had lost; see get_chunk */
};

/* Build a durable store for store_open() in the existing, empty directory dir,
 * with its derived databases. All records are checked against p->state.hash.
 * Errors: TALLY_ECORRUPT, TALLY_ENOTFOUND if the filter matches nothing,
 * TALLY_EINTR, and I/O errors. After a failure the caller removes dir. */
int recovery_materialize(struct recovery_point *p, const char *dir,
    const struct recovery_opts *opts, struct recovery_result *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* If p covers a single tenant, store its name in *tenant, which is NULL or the
 * requested one. Fails with TALLY_ENOTFOUND if that is another. */
int recovery_check_tenant(const struct recovery_point *p, const char **tenant,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Implement scan for a store, such as one on which a journal was replayed. */
int recovery_scan_store(struct store_txn *txn, recovery_record_fn fn, void *arg,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Append the hashes of the blob chunks that a record references. */
void recovery_record_chunks(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, struct tally_buf *hashes);

/* Deliver each of these chunks once, and count them in *result. This sorts the
 * hashes. */
int recovery_each_chunk(struct recovery_point *p, struct tally_buf *hashes,
    recovery_chunk_fn fn, void *arg, struct recovery_result *result,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* p may be NULL. */
void recovery_close(struct recovery_point *p);

#endif
