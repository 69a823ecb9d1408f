/* SPDX-License-Identifier: Apache-2.0
 *
 * Interprets the SOURCE that a user names for a restore.
 */
#ifndef TALLY_REPO_SOURCE_H
#define TALLY_REPO_SOURCE_H

#include "repo/restore/resolve.h"

/* A location, and what its path has selected within it. */
struct repo_source {
	struct repo_site site;
	char name[BACKUP_LABEL_MAX + 1]; /* an ID or a label, or "" */
	bool has_cluster;
	uint8_t cluster[STORE_CLUSTER_ID_LEN];
};

/* Open a directory or s3:// URL, which may be followed by /CLUSTER, /ID,
 * /ID/data, /LABEL or /latest, or a node's data directory. The caller finalizes
 * *out, even after an error. */
int repo_source_open(const char *from, const struct repo_opts *opts,
    struct repo_source *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
void repo_source_fini(struct repo_source *s);

/* Open the state that query selects in such a location, or in a backup's data
 * file. The point owns everything that this opens. What the pointers in opts
 * refer to must outlive it. */
int repo_source_point(const char *from, const struct repo_opts *opts,
    const struct repo_query *query, const struct repo_scratch *scratch,
    struct recovery_point **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Open a backup's data file: the object `name` of store, which must
 * outlive the point, or the file `name` if store is NULL. */
int repo_file_point(struct object_store *store, const char *name,
    const struct repo_opts *opts, struct recovery_point **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Get the manifest of such a file, with is_file set. */
int repo_file_describe(struct object_store *store, const char *name,
    const struct repo_opts *opts, struct manifest *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Like repo_file_point, for a file or FIFO that a user names, or "-" for
 * standard input. It may be compressed, or be in an archive;
 * see repo_unpack. */
int repo_wrapped_point(const char *path, const struct repo_opts *opts,
    const struct repo_scratch *scratch, struct manifest *out_manifest,
    struct recovery_point **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
