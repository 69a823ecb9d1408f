/* SPDX-License-Identifier: Apache-2.0
 *
 * Reading backups of formats 1 and 2, in which each backup is one file.
 */
#ifndef TALLY_REPO_LEGACY_H
#define TALLY_REPO_LEGACY_H

#include "repo/snapshot/manifest.h"
#include "repo/restore/point.h"

/* In the following, name is an object of store, or the path of a file if store
 * is NULL. The ancestors of an incremental backup are ../ID/data, relative to
 * its directory. Of opts, key, allows_plaintext and progress apply. With a key,
 * plaintext fails with TALLY_EAUTH unless it is allowed. */

/* Describe a backup from the manifest within its file, which is the only one
 * that a key authenticates. Sets id, label, parent, tenant, created_ns, state,
 * ancestry, size, added_bytes, is_legacy and is_trusted. Of the timeline, it
 * sets the cluster, and a nonzero key if the file is encrypted. */
int legacy_describe(struct object_store *store, const char *name,
    const struct repo_opts *opts, struct manifest *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Open a backup with its ancestors. A missing ancestor is TALLY_ECORRUPT. store
 * and the pointers in opts must outlive the point. */
int legacy_point_open(struct object_store *store, const char *name,
    const struct repo_opts *opts, struct recovery_point **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Fail with TALLY_EVERSION if r holds an archive in the layout of those
 * versions, which cannot be read. */
int legacy_check_archive(
    struct repo *r, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
