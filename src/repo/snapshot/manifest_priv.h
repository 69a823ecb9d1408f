/* SPDX-License-Identifier: Apache-2.0
 *
 * The objects that store a manifest and its verdicts.
 */
#ifndef TALLY_REPO_MANIFEST_PRIV_H
#define TALLY_REPO_MANIFEST_PRIV_H

#include "repo/object_priv.h"

#define MANIFEST_BACKUPS "2" /* the prefix of every ID */
#define MANIFEST_BASES "bases/"
#define MANIFEST_BARE_FILES "tally-"

struct repo_name manifest_name(const struct manifest *m);
/* Return the name of a file in the directory of a backup. */
struct repo_name backup_file_name(const char *id, const char *file);
/* Return the name of the data file of m, which has is_file. */
struct repo_name manifest_data_name(const struct manifest *m);
/* Parse the name of a manifest into a zeroed *out. */
bool manifest_parse_name(const char *name, struct manifest *out);

/* known holds the names of the cluster's other manifests, each with a NUL. */
void manifest_encode(
    const struct manifest *m, struct tally_bytes known, struct tally_buf *out);
/* Decode into m, whose id, is_base and is_old are set. Returns 0 or
 * TALLY_ECORRUPT. */
int manifest_decode(struct tally_bytes in, struct manifest *m,
    struct tally_bytes *out_known) TALLY_MUST_CHECK;
/* Read the manifest whose name is set in m, and append its known names to
 * known unless that is NULL. One that cannot be trusted is not an error. */
int manifest_load(struct repo *r, struct manifest *m, struct tally_buf *known,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Reduce m to its name, because reading it has failed with err. */
void manifest_distrust(
    struct manifest *m, int err, const struct tally_errmsg *why);
/* Return err, the result of reading m's objects. A missing or corrupt object
 * gives TALLY_ENOTFOUND if m has been deleted, and TALLY_ECORRUPT otherwise. */
int manifest_check_deleted(struct repo *r, const struct manifest *m, int err,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Delete m with its verdicts. */
int manifest_delete(struct repo *r, const struct manifest *m,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Store m's status and error, or its digest. */
int manifest_put_error(struct repo *r, struct manifest *m,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
int manifest_put_digest(struct repo *r, const struct manifest *m,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Read them. A verdict that cannot be trusted is ignored. */
int manifest_get_error(struct repo *r, struct manifest *m,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
int manifest_get_digest(struct repo *r, struct manifest *m,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Record the name of a manifest that is about to be published. */
int catalog_announce(struct repo *r, const struct manifest *m,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Add the manifests that were announced last or that the newest ones of cluster
 * mention, but that the listing omitted. */
int catalog_complete(struct repo *r, struct catalog *c, const uint8_t *cluster,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Remove an item. */
void catalog_drop(struct catalog *c, size_t i);

#endif
