// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/forge.h"

#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>
#include <zstd.h>

#include "base/file.h"
#include "base/mem.h"
#include "wire/blob.h"

enum { BLOCK = 512, TRAILER_LEN = 44 };

#define ZERO32 "00000000000000000000000000000000"
#define ZERO64 ZERO32 ZERO32

const char *forge_manifest(void)
{
	return "{\"id\":\"20261121T113200Z-000001\",\"label\":\"x\","
	       "\"created\":\"2026-11-21T11:32:00.000Z\",\"format\":1,"
	       "\"cluster_id\":\"000102030405060708090a0b0c0d0e0f\","
	       "\"ancestry\":\"101112131415161718191a1b1c1d1e1f"
	       "0807060504030201\",\"state_hash\":\"" ZERO64 "\","
	       "\"counters\":\"" ZERO32 "6612000000000000"
	       "0000000000000000" ZERO64 ZERO64 ZERO64 "\","
	       "\"parts\":[{\"db\":\"node\",\"entries\":2,\"hash\":\"HASH\"}]}";
}

static void put_zeros(struct tally_buf *out, size_t len)
{
	while (len--)
		tally_buf_u8(out, 0);
}

static void put_member(
    const char *name, struct tally_bytes content, struct tally_buf *out)
{
	char header[BLOCK] = "";

	(void)snprintf(header, 100, "%s", name);
	(void)snprintf(header + 124, 12, "%011o", (unsigned)content.len);
	tally_buf_put(out, header, sizeof(header));
	tally_buf_put(out, content.p, content.len);
	put_zeros(out, (BLOCK - content.len % BLOCK) % BLOCK);
}

void forge_part(struct tally_bytes records, struct tally_buf *out)
{
	put_member("records/000000", records, out);
}

/* Append a compressed part to file, and its entry to index. */
static void put_frame(const char *name, struct tally_bytes raw,
    struct tally_buf *file, struct tally_buf *index, uint8_t *out_hash)
{
	const size_t bound = ZSTD_compressBound(raw.len);
	uint8_t *frame = tally_buf_reserve(file, bound);
	const size_t len = ZSTD_compress(frame, bound, raw.p, raw.len, 1);

	(void)crypto_generichash(
	    out_hash, BACKUP_HASH_LEN, frame, len, NULL, 0);
	tally_buf_le64(index, file->len);
	tally_buf_le64(index, len);
	tally_buf_le32(index, (uint32_t)raw.len);
	tally_buf_put(index, out_hash, BACKUP_HASH_LEN);
	tally_buf_u8(index, (uint8_t)strlen(name));
	tally_buf_str(index, name);
	file->len += len;
}

void forge_file(
    struct tally_bytes part, const char *manifest, struct tally_buf *out)
{
	const char *at = strstr(manifest, "HASH");
	char *text, hex[2 * BACKUP_HASH_LEN + 1];
	uint8_t hash[BACKUP_HASH_LEN];
	struct tally_buf index, raw;
	uint32_t len;

	tally_buf_init(&index, SIZE_MAX);
	tally_buf_init(&raw, SIZE_MAX);
	put_frame("records/000000", part, out, &index, hash);
	(void)sodium_bin2hex(hex, sizeof(hex), hash, sizeof(hash));
	text = at ? tally_format(
			"%.*s%s%s", (int)(at - manifest), manifest, hex, at + 4)
		  : tally_strdup(manifest);
	put_member("manifest.json", tally_bytes_str(text), &raw);
	put_zeros(&raw, 2 * BLOCK);
	put_frame("manifest.json", tally_buf_bytes(&raw), out, &index, hash);
	len = (uint32_t)(16 + index.len + TRAILER_LEN);
	tally_buf_le32(out, 0x184D2A50);
	tally_buf_le32(out, len - 8);
	tally_buf_le32(out, 1);
	tally_buf_le32(out, 2);
	tally_buf_put(out, index.p, index.len);
	tally_buf_le32(out, len);
	tally_buf_str(out, "TALLYBAK");
	put_zeros(out, BACKUP_HASH_LEN);
	forge_sign(out);
	free(text);
	tally_buf_fini(&index);
	tally_buf_fini(&raw);
}

void forge_sign(struct tally_buf *file)
{
	const size_t len = file->len < TRAILER_LEN
			       ? 0
			       : get_le32(file->p + file->len - TRAILER_LEN);

	if (len >= TRAILER_LEN && len <= file->len)
		(void)crypto_generichash(file->p + file->len - BACKUP_HASH_LEN,
		    BACKUP_HASH_LEN, file->p + file->len - len,
		    len - BACKUP_HASH_LEN, NULL, 0);
}

static int on_record(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	(void)value;
	(void)arg;
	tally_assert(db == STORE_TENANT || db == STORE_ENTRY);
	tally_assert(key.len >= 1 && key.len <= STORE_KEY_MAX);
	return 0;
}

/* The lookup may fail at a defect that the scan has not reached yet. */
static int on_chunk(const uint8_t *hash, struct tally_bytes data, void *arg)
{
	static uint8_t buf[BLOB_CHUNK];
	struct recovery_point *p = arg;
	uint32_t len = 0;

	if (p->get_chunk(p, hash, buf, &len, NULL) == 0)
		tally_assert(tally_bytes_eq(data, tally_bytes(buf, len)));
	return 0;
}

int forge_read(
    struct tally_bytes file, struct crypt_key *key, struct tally_errmsg *msg)
{
	const int fd = memfd_create("forge", MFD_CLOEXEC);
	char *path = tally_format("/proc/self/fd/%d", fd);
	struct recovery_point *p = NULL;
	int err = tally_file_write(fd, file);

	if (!err)
		err = legacy_point_open(
		    NULL, path, &(struct repo_opts){.key = key}, &p, msg);
	if (!err)
		err = p->scan(p, on_record, NULL, msg);
	if (!err)
		err = p->scan_chunks(p, on_chunk, p, msg);
	recovery_close(p);
	(void)close(fd);
	free(path);
	return err;
}
