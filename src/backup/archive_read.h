/* SPDX-License-Identifier: Apache-2.0
 *
 * Reader for one untrusted backup file. Each part is verified before its
 * records are delivered, and one part is in memory at a time. Errors are
 * TALLY_ECORRUPT, with a message naming the part, TALLY_EVERSION, TALLY_EAUTH
 * for a missing or wrong key, and those of the storage.
 */
#ifndef TALLY_BACKUP_ARCHIVE_READ_H
#define TALLY_BACKUP_ARCHIVE_READ_H

#include "repo/crypt.h"
#include "backup/manifest.h"
#include "backup/part.h"
#include "backup/progress.h"
#include "object/object_store.h"

struct backup_reader;

/* Open the object `name` of store, or the file `name` if store is NULL, and
 * validate its index and manifest. key may be NULL. store and key must outlive
 * the reader. */
int backup_reader_open_at(struct object_store *store, const char *name,
    struct crypt_key *key, struct backup_reader **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Open an unencrypted file. */
int backup_reader_open(const char *path, struct backup_reader **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Free the reader. r may be NULL. */
void backup_reader_close(struct backup_reader *r);
/* Return the embedded manifest, owned by r. Its size and data_hash are zero. */
const struct backup_manifest *backup_reader_manifest(
    const struct backup_reader *r);
const char *backup_reader_name(const struct backup_reader *r);
uint64_t backup_reader_size(const struct backup_reader *r);

/* Load record part i. *out holds valid records for backup_part_next() until
 * another part is loaded or released. Key order across parts and the manifest's
 * totals are checked as the parts are first read in sequence. */
int backup_reader_part(struct backup_reader *r, size_t i,
    struct tally_reader *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Free the memory of the loaded part. */
void backup_reader_release(struct backup_reader *r);

/* Call on_record for every record. progress may be NULL. An error from
 * on_record is returned without changing msg. */
int backup_reader_run(struct backup_reader *r, struct backup_progress *progress,
    backup_record_fn on_record, void *arg,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Read any remaining parts and return the hash of the whole file. Call once. */
int backup_reader_data_hash(struct backup_reader *r,
    uint8_t out[BACKUP_HASH_LEN], struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
