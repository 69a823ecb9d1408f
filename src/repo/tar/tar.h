/* SPDX-License-Identifier: Apache-2.0
 *
 * The data file of a backup: an uncompressed POSIX (ustar) archive of its
 * manifest and chunks, under their names in the repository. It is generated on
 * demand and can be read at any offset. Extracting it yields a repository.
 */
#ifndef TALLY_REPO_TAR_H
#define TALLY_REPO_TAR_H

#include "repo/snapshot/manifest.h"

/* The name of the first member, which describes the backup for people. */
#define TAR_SUMMARY "manifest.json"

struct tar_export;

/* Return the bytes that an object of this size takes in the file. */
uint64_t tar_member_bytes(uint64_t size);
/* Return the size of the file of m, whose stored_size is set. */
uint64_t tar_file_bytes(const struct manifest *m);

/* Open the file of a trusted backup, which has m->size bytes. With
 * m->is_file, this is its stored file. r must outlive the export. */
int tar_export_open(struct repo *r, const struct manifest *m,
    struct tar_export **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Append len bytes from offset to out, or fewer at the end. Each object is
 * verified before any of it is delivered. Fails with TALLY_ENOTFOUND if one is
 * missing because the backup has been deleted. */
int tar_export_read(struct tar_export *e, uint64_t offset, size_t len,
    struct tally_buf *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* e may be NULL. */
void tar_export_close(struct tar_export *e);

/* Read all objects of m, verify the hashes of its blob chunks, and set its
 * digest. This continues after a corrupt object, so that all are recorded.
 * manifest is the manifest's object, and is copied before r is used. */
int tar_verify(struct repo *r, struct manifest *m, struct tally_bytes manifest,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Open the object `name` of outer as a read-only object store, reading only the
 * headers of its members. If outer is NULL, name is the path of a file. outer
 * must outlive the result. Fails with TALLY_ENOTSUP if it is not a tar file,
 * and with TALLY_ECORRUPT if it is truncated. */
int tar_store_open(struct object_store *outer, const char *name,
    struct object_store **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
