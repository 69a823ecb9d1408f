// SPDX-License-Identifier: Apache-2.0
/* Verifies a backup against its manifest. */
#include <config.h>

#include "backup/verify.h"

#include "backup/blobs.h"
#include "backup/db.h"

#include <fcntl.h>
#include <inttypes.h>
#include <sodium.h>
#include <string.h>
#include <unistd.h>

/* Evict the file's clean pages so that verification reads the disk. */
static void verify_uncache(const char *path)
{
	int fd = open(path, O_RDONLY | O_CLOEXEC);

	if (fd < 0)
		return; /* backup_reader_open() reports the error */
	(void)posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
	(void)close(fd);
}

struct verify_run {
	struct state_hash hash;
	struct backup_blobs blobs;
};

static int verify_on_record(
    const char *db, struct tally_bytes key, struct tally_bytes value, void *arg)
{
	const struct backup_db *row = backup_db_find(db);
	struct verify_run *v = arg;

	if (strcmp(db, BACKUP_CHUNK_DB) == 0)
		return backup_blobs_chunk(&v->blobs, key, value);
	if (!row)
		return TALLY_EVERSION;
	state_hash_add(&v->hash, row->db, key, value);
	return row->db == STORE_ENTRY
		   ? backup_blobs_record(&v->blobs, key, value)
		   : 0;
}

static int verify_records(struct backup_reader *r, const char *path,
    struct backup_progress *progress, struct tally_errmsg *msg)
{
	const struct backup_manifest *m = backup_reader_manifest(r);
	struct verify_run v = {.hash = {{0}}};
	char hex[STATE_HASH_HEX_LEN];
	struct tally_errmsg text = {""};
	bool has_blobs;
	int rc;

	backup_blobs_init(&v.blobs);
	rc = backup_reader_run(r, progress, verify_on_record, &v, &text);
	has_blobs = rc == 0 && backup_blobs_complete(&v.blobs);
	backup_blobs_fini(&v.blobs);
	if (rc == TALLY_EVERSION)
		return tally_fail(msg, rc,
		    "%s: contains an unknown database; use a newer version of "
		    "tally",
		    path);
	if (rc == TALLY_ECORRUPT && !*text.text)
		return tally_fail(
		    msg, rc, "%s: a blob record or chunk is corrupt", path);
	if (rc)
		return tally_fail(msg, rc, "%s", text.text);
	if (!has_blobs)
		return tally_fail(
		    msg, TALLY_ECORRUPT, "%s: blob chunks are missing", path);
	state_hash_hex(&v.hash, hex);
	if (strcmp(hex, m->state_hash) != 0)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s: part %s or the source store is corrupt: the records "
		    "have the state hash %s, expected %s",
		    path, BACKUP_MANIFEST_NAME, hex, m->state_hash);
	return 0;
}

static int verify_outer(const struct backup_reader *r,
    const struct backup_verify_result *v, const struct backup_manifest *outer,
    struct tally_errmsg *msg)
{
	if (!backup_manifest_same(backup_reader_manifest(r), outer) ||
	    outer->size != v->size ||
	    memcmp(outer->data_hash, v->data_hash, BACKUP_HASH_LEN) != 0)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "the external manifest.json is corrupt or belongs to "
		    "another backup");
	return 0;
}

int backup_verify(const char *path, const struct backup_manifest *outer,
    struct backup_progress *progress, struct backup_verify_result *out,
    struct tally_errmsg *msg)
{
	struct backup_verify_result v = {.size = 0};
	const struct backup_manifest *m;
	struct backup_reader *r;
	int rc;

	verify_uncache(path);
	rc = backup_reader_open(path, &r, msg);
	if (rc)
		return rc;
	m = backup_reader_manifest(r);
	memcpy(v.id, m->id, sizeof(v.id));
	v.revision = m->revision;
	v.parts = m->part_count + 1;
	v.entries = m->entries;
	v.bytes = m->bytes;
	v.size = backup_reader_size(r);
	rc = verify_records(r, path, progress, msg);
	if (rc == 0)
		rc = backup_reader_data_hash(r, v.data_hash, msg);
	if (rc == 0 && outer)
		rc = verify_outer(r, &v, outer, msg);
	backup_reader_close(r);
	if (rc == 0)
		*out = v;
	return rc;
}

void backup_verify_json(
    const struct backup_verify_result *v, struct tally_buf *out)
{
	char hex[2 * BACKUP_HASH_LEN + 1];

	(void)sodium_bin2hex(
	    hex, sizeof(hex), v->data_hash, sizeof(v->data_hash));
	tally_buf_printf(out,
	    "{\"ok\":true,\"id\":\"%s\",\"revision\":%" PRIu64
	    ",\"parts\":%" PRIu64 ",\"entries\":%" PRIu64 ",\"bytes\":%" PRIu64
	    ",\"size\":%" PRIu64 ",\"data_hash\":\"%s\"}\n",
	    v->id, v->revision, v->parts, v->entries, v->bytes, v->size, hex);
}
