/* SPDX-License-Identifier: Apache-2.0
 *
 * A backup together with the earlier ones that it depends on, read as a single
 * state. The records of a later backup replace those of earlier ones, and an
 * empty value deletes a record. Errors are those of archive_read.h.
 */
#ifndef TALLY_BACKUP_CHAIN_H
#define TALLY_BACKUP_CHAIN_H

#include "backup/archive_read.h"
#include "repo/point.h"

/* Bounds the memory of a merge, which holds one part of each backup. */
enum { BACKUP_CHAIN_MAX = 32 };

struct backup_chain;

/* Open the object ID/data of store and its ancestors. id may start with a
 * directory, in which the ancestors are then expected too. key and progress may
 * be NULL; they and store must outlive the chain. A missing ancestor is
 * TALLY_ECORRUPT. */
int backup_chain_open(struct object_store *store, const char *id,
    struct crypt_key *key, struct backup_progress *progress,
    struct backup_chain **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Open a data file. Its ancestors are ../ID/data, relative to its directory. */
int backup_chain_open_file(const char *path, struct crypt_key *key,
    struct backup_progress *progress, struct backup_chain **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Append the data file of a child of the last backup. */
int backup_chain_extend(struct backup_chain *c, const char *path,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Close store together with c. */
void backup_chain_adopt(struct backup_chain *c, struct object_store *store);
/* Free c, which may be NULL. */
void backup_chain_close(struct backup_chain *c);

/* Return the chain as a recovery point. Closing either closes both. */
struct recovery_point *backup_chain_point(struct backup_chain *c);
/* Return the last backup, which is owned by c. */
struct backup_reader *backup_chain_last(const struct backup_chain *c);
size_t backup_chain_length(const struct backup_chain *c);
/* Return the uncompressed size of all backups in the chain. */
uint64_t backup_chain_bytes(const struct backup_chain *c);

struct backup_record {
	enum store_db db;
	struct tally_bytes key;
	struct tally_bytes value;
};

/* Compare the positions of two records in a scan, like memcmp(). */
int backup_record_cmp(
    const struct backup_record *a, const struct backup_record *b);
/* Iterate over the merged records. *out is valid until the next call on c, and
 * has an empty key at the end. */
void backup_chain_rewind(struct backup_chain *c);
int backup_chain_next(struct backup_chain *c, struct backup_record *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Verify and deliver the chunks of the backups from position `first` on. */
int backup_chain_scan_chunks(struct backup_chain *c, size_t first,
    recovery_chunk_fn fn, void *arg, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
