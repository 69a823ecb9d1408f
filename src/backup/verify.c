// SPDX-License-Identifier: Apache-2.0
/* Verifies a backup against its manifest. */
#include <config.h>

#include "backup/verify.h"

#include <fcntl.h>
#include <inttypes.h>
#include <sodium.h>
#include <string.h>
#include <unistd.h>

#include "backup/blobs.h"

void backup_verify_uncache(const char *path)
{
	int fd = open(path, O_RDONLY | O_CLOEXEC);

	if (fd < 0)
		return; /* the reader reports the error */
	(void)posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
	(void)close(fd);
}

static int verify_on_chunk(
    const uint8_t *hash, struct tally_bytes data, void *arg)
{
	(void)data;
	(void)backup_blobs_mark(arg, hash);
	return 0;
}

static int verify_contents(
    struct backup_chain *c, bool is_deep, struct tally_errmsg *msg)
{
	const struct backup_reader *r = backup_chain_last(c);
	const struct backup_manifest *m = backup_reader_manifest(r);
	size_t first = is_deep ? 0 : backup_chain_length(c) - 1;
	struct state_hash hash = {{0}};
	struct backup_blobs blobs;
	struct backup_record rec;
	char hex[STATE_HASH_HEX_LEN];
	int rc;

	backup_blobs_init(&blobs);
	backup_chain_rewind(c);
	while ((rc = backup_chain_next(c, &rec, msg)) == 0 && rec.key.len) {
		state_hash_add(&hash, rec.db, rec.key, rec.value);
		if (rec.db == STORE_ENTRY &&
		    backup_blobs_record(&blobs, rec.key, rec.value) != 0) {
			rc = tally_fail(msg, TALLY_ENOMEM, "%s",
			    tally_err_text(TALLY_ENOMEM));
			break;
		}
	}
	if (rc == 0)
		rc = backup_chain_scan_chunks(
		    c, first, verify_on_chunk, &blobs, msg);
	if (rc == 0 && first == 0 && !backup_blobs_complete(&blobs))
		rc = tally_fail(msg, TALLY_ECORRUPT,
		    "%s: blob chunks are missing", backup_reader_name(r));
	backup_blobs_fini(&blobs);
	state_hash_hex(&hash, hex);
	if (rc == 0 && strcmp(hex, m->state_hash) != 0)
		rc = tally_fail(msg, TALLY_ECORRUPT,
		    "%s: part %s or the source store is corrupt: the records "
		    "have the state hash %s, expected %s",
		    backup_reader_name(r), BACKUP_MANIFEST_NAME, hex,
		    m->state_hash);
	return rc;
}

int backup_verify_chain(struct backup_chain *c,
    const struct backup_manifest *outer, bool is_deep,
    struct backup_verify_result *out, struct tally_errmsg *msg)
{
	struct backup_reader *r = backup_chain_last(c);
	const struct backup_manifest *m = backup_reader_manifest(r);
	struct backup_verify_result v = {.revision = m->revision,
	    .parts = m->part_count + 1,
	    .entries = m->entries,
	    .bytes = m->bytes,
	    .size = backup_reader_size(r)};
	int rc = verify_contents(c, is_deep, msg);

	memcpy(v.id, m->id, sizeof(v.id));
	if (rc == 0)
		rc = backup_reader_data_hash(r, v.data_hash, msg);
	if (rc == 0 && outer &&
	    (!backup_manifest_same(m, outer) || outer->size != v.size ||
		memcmp(outer->data_hash, v.data_hash, BACKUP_HASH_LEN) != 0))
		rc = tally_fail(msg, TALLY_ECORRUPT,
		    "the external manifest.json is corrupt or belongs to "
		    "another backup");
	if (rc == 0)
		*out = v;
	return rc;
}

int backup_verify(const char *path, const struct backup_manifest *outer,
    struct backup_progress *progress, struct backup_verify_result *out,
    struct tally_errmsg *msg)
{
	struct backup_chain *c;
	int rc;

	backup_verify_uncache(path);
	rc = backup_chain_open_file(path, NULL, progress, &c, msg);
	if (rc)
		return rc;
	rc = backup_verify_chain(c, outer, true, out, msg);
	backup_chain_close(c);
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
