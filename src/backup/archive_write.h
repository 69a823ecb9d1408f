/* SPDX-License-Identifier: Apache-2.0
 *
 * Backup writer: turns sorted records into
 * DIR/<id>/{data,manifest.json,status}. The files stay in DIR/.tmp-<id>/ until
 * they are published. Call order:
 *
 *     open, (begin_db, put...)..., finish, [verify], publish or upload
 *
 * Call abort after any failure. A writer is used by one thread and buffers one
 * uncompressed part (16 MiB) plus zstd's state.
 */
#ifndef TALLY_BACKUP_ARCHIVE_WRITE_H
#define TALLY_BACKUP_ARCHIVE_WRITE_H

#include "repo/crypt.h"
#include "backup/manifest.h"
#include "backup/progress.h"
#include "base/bytes.h"
#include "object/object_store.h"

struct backup_writer;

/* Zero selects the default given in parentheses. */
struct backup_writer_opts {
	int level;   /* zstd level (BACKUP_LEVEL) */
	int workers; /* compression threads, < 0 for none (BACKUP_WORKERS) */
	size_t part_bytes;       /* target part size (BACKUP_PART_TARGET) */
	uint64_t entries_total;  /* for progress reporting */
	uint64_t min_free_bytes; /* fail with TALLY_EFULL below this */
	struct crypt_key *key;   /* NULL for no encryption */
	struct backup_progress *progress; /* may be NULL; outlives the writer */
};

enum {
	BACKUP_LEVEL = 1,
	BACKUP_LEVEL_NONE = -(1 << 17), /* zstd frames of stored blocks */
	BACKUP_WORKERS = 2,
	/* Part size for the records of an incremental backup, which are merged
	 * with those of the whole chain in memory. */
	BACKUP_PART_INCREMENTAL = 1 << 20,
};

/* Start a backup in dir, copying its identity, counters and log position from
 * base. opts may be NULL. Errors: TALLY_EINVAL (invalid base), TALLY_EEXIST (id
 * in use), TALLY_EFULL, TALLY_EIO. */
int backup_writer_open(const char *dir, const struct backup_manifest *base,
    const struct backup_writer_opts *opts, struct backup_writer **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Start a database; subsequent records belong to it. */
int backup_writer_begin_db(
    struct backup_writer *w, const char *name) TALLY_MUST_CHECK;
/* Append a record. Returns TALLY_ECORRUPT unless keys strictly increase within
 * the database, TALLY_ETOOBIG above BACKUP_KEY_MAX or BACKUP_VALUE_MAX, or an
 * I/O error. After an error all further calls fail. */
int backup_writer_put(struct backup_writer *w, struct tally_bytes key,
    struct tally_bytes value) TALLY_MUST_CHECK;
/* Replace the counters and the state hash that base provided. */
void backup_writer_set_state(
    struct backup_writer *w, const struct store_state *st);
/* Return the message of the first error. */
const char *backup_writer_error(const struct backup_writer *w);
/* Write the manifest and index and sync all files. *out_m, if requested, is the
 * external manifest and is owned by w. */
int backup_writer_finish(struct backup_writer *w,
    const struct backup_manifest **out_m,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Return the temporary path of the data file, for verification. */
const char *backup_writer_data_path(const struct backup_writer *w);
/* Durably rename a finished backup into place and free w. On failure the caller
 * must abort w. */
int backup_writer_publish(
    struct backup_writer *w, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Copy a finished backup to store as ID/data and then ID/manifest.json, delete
 * the local files and free w. On failure the caller must abort w. */
int backup_writer_upload(struct backup_writer *w, struct object_store *store,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Delete the partial backup, record why in its status file, and free w. w may
 * be NULL. */
void backup_writer_abort(struct backup_writer *w, const char *why);

#endif
