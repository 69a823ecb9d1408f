// SPDX-License-Identifier: Apache-2.0
/* Builds a data directory from a backup. */
#include <config.h>

#include "backup/restore.h"

#include <dirent.h>
#include <errno.h>
#include <sodium.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "backup/archive_read.h"
#include "backup/blobs.h"
#include "backup/db.h"
#include "backup/io.h"
#include "blob/chunk.h"

/* Map size per record byte, allowing for partly filled pages and derived
 * databases. */
enum { RESTORE_MAP_FACTOR = 8, RESTORE_MAP_EXTRA = 512 << 20 };
#define RESTORE_BLOBS "blobs"

static int restore_check_empty(
    const char *data_dir, DIR *d, struct tally_errmsg *msg)
{
	struct dirent *e;

	errno = 0;
	while ((e = readdir(d)) != NULL) {
		if (strcmp(e->d_name, RESTORE_TMP) == 0)
			return tally_fail(msg, TALLY_ENOTEMPTY,
			    "%s holds an unfinished restore: remove %s/%s and "
			    "run it again",
			    data_dir, data_dir, RESTORE_TMP);
		if (strcmp(e->d_name, ".") != 0 && strcmp(e->d_name, "..") != 0)
			return tally_fail(msg, TALLY_ENOTEMPTY,
			    "%s is not empty (contains %s); restore into a new "
			    "directory",
			    data_dir, e->d_name);
		errno = 0;
	}
	return errno ? tally_fail_errno(msg, "read", data_dir) : 0;
}

/* Create data_dir if needed and check that it is empty. */
static int restore_prepare(const char *data_dir, struct tally_errmsg *msg)
{
	DIR *d;
	int rc;

	if (mkdir(data_dir, 0700) != 0 && errno != EEXIST)
		return tally_fail_errno(msg, "create", data_dir);
	d = opendir(data_dir);
	if (!d)
		return tally_fail_errno(msg, "open", data_dir);
	rc = restore_check_empty(data_dir, d, msg);
	(void)closedir(d);
	return rc;
}

struct restore_load {
	struct store_load *load;
	bool unknown; /* an unknown database was found */
	struct backup_blobs blobs;
	struct backup_path dir; /* chunk directory, created on demand */
	struct chunks *chunks;
};

static int restore_chunk(
    struct restore_load *l, struct tally_bytes key, struct tally_bytes value)
{
	int rc = backup_blobs_chunk(&l->blobs, key, value);

	if (rc == 0 && !l->chunks)
		rc = chunks_open(l->dir.s, 0, &l->chunks, NULL);
	return rc ? rc : chunk_put(l->chunks, key.p, value);
}

static int restore_on_record(
    const char *db, struct tally_bytes key, struct tally_bytes value, void *arg)
{
	const struct backup_db *row = backup_db_find(db);
	struct restore_load *l = arg;
	int rc;

	if (strcmp(db, BACKUP_CHUNK_DB) == 0)
		return restore_chunk(l, key, value);
	if (!row) {
		l->unknown = true;
		return TALLY_EVERSION;
	}
	rc = store_load_put(l->load, row->db, key, value);
	if (rc == 0 && row->db == STORE_ENTRY)
		rc = backup_blobs_record(&l->blobs, key, value);
	return rc;
}

static int restore_records(struct backup_reader *r, const char *tmp,
    struct store_load *load, struct backup_progress *progress,
    struct tally_errmsg *msg)
{
	struct restore_load l = {.load = load};
	struct tally_errmsg text = {.text = ""};
	int rc = backup_io_join(tmp, RESTORE_BLOBS, &l.dir, msg);

	if (rc)
		return rc;
	backup_blobs_init(&l.blobs);
	rc = backup_reader_run(r, progress, restore_on_record, &l, &text);
	if (rc == 0 && !backup_blobs_complete(&l.blobs))
		rc = tally_fail(
		    &text, TALLY_ECORRUPT, "blob chunks are missing");
	backup_blobs_fini(&l.blobs);
	chunks_close(l.chunks);
	if (rc == 0)
		return 0;
	if (*text.text)
		return tally_fail(msg, rc, "%s", text.text);
	if (l.unknown)
		return tally_fail(msg, rc,
		    "the backup contains an unknown database; use a newer "
		    "version of tally");
	if (rc == TALLY_ECORRUPT || rc == TALLY_EVERSION)
		return tally_fail(msg, rc,
		    "the backup contains an invalid record: %s",
		    tally_err_text(rc));
	return tally_fail(
	    msg, rc, "cannot write %s: %s", tmp, tally_err_text(rc));
}

static int restore_counters(const struct backup_manifest *m,
    struct store_state *out, struct tally_errmsg *msg)
{
	uint8_t raw[STORE_STATE_LEN];
	size_t len;
	int rc = TALLY_ECORRUPT;

	if (sodium_hex2bin(raw, sizeof(raw), m->counters, strlen(m->counters),
		NULL, &len, NULL) == 0 &&
	    len == sizeof(raw))
		rc = store_state_decode(tally_bytes(raw, sizeof(raw)), out);
	if (rc)
		return tally_fail(msg, rc,
		    "part %s is corrupt: \"counters\" is not valid",
		    BACKUP_MANIFEST_NAME);
	return 0;
}

/* Build and close a complete store in the directory tmp. */
static int restore_build(struct backup_reader *r, const char *tmp,
    struct backup_progress *progress, struct restore_result *out,
    struct tally_errmsg *msg)
{
	const struct backup_manifest *m = backup_reader_manifest(r);
	struct state_hash hash;
	struct store_state saved;
	struct store_load *load;
	uint64_t map = m->bytes * RESTORE_MAP_FACTOR + RESTORE_MAP_EXTRA;
	int rc = restore_counters(m, &saved, msg);

	if (rc)
		return rc;
	rc = store_load_begin(tmp, map, &load, msg);
	if (rc)
		return rc;
	rc = restore_records(r, tmp, load, progress, msg);
	if (rc) {
		store_load_abort(load);
		return rc;
	}
	rc = store_load_finish(load, &saved, &hash);
	if (rc)
		return tally_fail(
		    msg, rc, "cannot write %s: %s", tmp, tally_err_text(rc));
	state_hash_hex(&hash, out->state_hash);
	if (strcmp(out->state_hash, m->state_hash) != 0)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "the restored state has the hash %s, expected %s",
		    out->state_hash, m->state_hash);
	return 0;
}

/* Move the chunks and then the store into place. The last rename commits the
 * restore. */
static int restore_publish(const char *data_dir, const char *tmp,
    const char *state, struct tally_errmsg *msg)
{
	struct backup_path from, to;
	bool has_blobs = false;
	int rc = backup_io_join(tmp, RESTORE_BLOBS, &from, msg);

	if (rc == 0)
		rc = backup_io_join(data_dir, RESTORE_BLOBS, &to, msg);
	if (rc == 0 && access(from.s, F_OK) == 0) {
		rc = backup_io_rename(from.s, to.s, msg);
		has_blobs = rc == 0;
	}
	if (rc == 0)
		rc = backup_io_sync_dir(tmp, msg);
	if (rc == 0)
		rc = backup_io_rename(tmp, state, msg);
	if (rc == 0) {
		rc = backup_io_sync_dir(data_dir, msg);
		if (rc)
			(void)backup_io_remove_tree(state, NULL);
	}
	if (rc && has_blobs)
		(void)backup_io_remove_tree(to.s, NULL);
	return rc;
}

static int restore_into(struct backup_reader *r, const char *data_dir,
    struct backup_progress *progress, struct restore_result *out,
    struct tally_errmsg *msg)
{
	struct backup_path tmp, state;
	int rc = backup_io_join(data_dir, RESTORE_TMP, &tmp, msg);

	if (rc == 0)
		rc = backup_io_join(data_dir, RESTORE_STATE, &state, msg);
	if (rc == 0)
		rc = restore_prepare(data_dir, msg);
	if (rc == 0)
		rc = backup_io_mkdir(tmp.s, msg);
	if (rc)
		return rc;
	rc = restore_build(r, tmp.s, progress, out, msg);
	if (rc == 0)
		rc = restore_publish(data_dir, tmp.s, state.s, msg);
	if (rc)
		(void)backup_io_remove_tree(tmp.s, NULL);
	return rc;
}

int restore_run(const char *from, const char *data_dir,
    struct backup_progress *progress, struct restore_result *out,
    struct tally_errmsg *msg)
{
	struct restore_result result = {.entries = 0};
	const struct backup_manifest *m;
	struct backup_reader *r;
	int rc = backup_reader_open(from, &r, msg);

	if (rc)
		return rc;
	m = backup_reader_manifest(r);
	memcpy(result.id, m->id, sizeof(result.id));
	result.revision = m->revision;
	result.entries = m->entries;
	result.bytes = m->bytes;
	rc = restore_into(r, data_dir, progress, &result, msg);
	backup_reader_close(r);
	if (rc == 0)
		*out = result;
	return rc;
}
