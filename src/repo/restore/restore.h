/* SPDX-License-Identifier: Apache-2.0
 *
 * What every restore reports, and the offline restore into a new data
 * directory. The store is built in DATA_DIR/state.tmp and renamed to
 * DATA_DIR/state once it is durable and matches the manifest's state hash.
 */
#ifndef TALLY_REPO_RESTORE_H
#define TALLY_REPO_RESTORE_H

#include "base/json_writer.h"
#include "repo/restore/point.h"
#include "repo/repo.h"

#define RESTORE_TMP "state.tmp"
#define RESTORE_STATE "state"

/* A plain value, without pointers. */
struct restore_facts {
	uint8_t cluster[STORE_CLUSTER_ID_LEN];
	tally_nsec time_ns;
	uint64_t entries; /* that the source has in the scope */
	/* Chunks that the cluster had lost, and that the source supplies or
	 * also lacks. */
	uint64_t repaired_chunks, lost_chunks;
	struct tally_errmsg warning;
};

/* Set the cluster and the time, and add the point's warning. */
void restore_facts_set(struct restore_facts *f, const struct recovery_point *p);
/* Add text, which may be "", to the warning. */
void restore_facts_warn(struct restore_facts *f, const char *text);
/* Add the members that doc/API.md describes to the open object. An empty tenant
 * or path stands for all. store is the restored one, whose valid API keys are
 * listed; if it is NULL or cannot be read, f gets a warning. */
void restore_facts_put_json(struct restore_facts *f, struct store *store,
    struct tally_bytes tenant, struct tally_bytes path, tally_nsec now_ns,
    struct json_writer *w);

/* The bucket (blobs.s3) of the restored cluster. Its chunks are stored under
 * its own, new ID, where no other cluster collects them. */
struct restore_bucket {
	struct object_store *objects; /* NULL for the data directory */
	struct crypt_key *key;        /* may be NULL */
};

/* Check that data_dir is absent, or empty except for lost+found. Returns
 * TALLY_ENOTEMPTY otherwise. */
int restore_check_target(
    const char *data_dir, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Restore a point into such a directory, creating it if needed. with_chunks and
 * is_new_cluster are implied. bucket may be NULL. A failed restore leaves no
 * files. */
int restore_point(struct recovery_point *p, const char *data_dir,
    const struct recovery_opts *opts, const struct restore_bucket *bucket,
    struct recovery_result *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
