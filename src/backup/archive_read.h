/* SPDX-License-Identifier: Apache-2.0
 *
 * Reader for untrusted backup files. Each part's hash is verified before its
 * records are delivered. Errors are TALLY_ECORRUPT, with a message naming the
 * part, or TALLY_EVERSION. A helper thread prefetches the next part, so one
 * compressed and two decompressed parts are in memory.
 */
#ifndef TALLY_BACKUP_ARCHIVE_READ_H
#define TALLY_BACKUP_ARCHIVE_READ_H

#include "backup/manifest.h"
#include "backup/part.h"
#include "backup/progress.h"

struct backup_reader;

/* Open a backup file and validate its index and manifest. */
int backup_reader_open(const char *path, struct backup_reader **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Free the reader. r may be NULL. */
void backup_reader_close(struct backup_reader *r);
/* Return the embedded manifest, owned by r. Its size and data_hash are zero. */
const struct backup_manifest *backup_reader_manifest(
    const struct backup_reader *r);
uint64_t backup_reader_size(const struct backup_reader *r);

/* Call on_record for every record, checking key order and counts. Call at most
 * once per reader. progress may be NULL. An error from on_record is returned
 * without changing msg. */
int backup_reader_run(struct backup_reader *r, struct backup_progress *progress,
    backup_record_fn on_record, void *arg,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Return the hash of the whole file after a successful backup_reader_run(). */
int backup_reader_data_hash(struct backup_reader *r,
    uint8_t out[BACKUP_HASH_LEN], struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
