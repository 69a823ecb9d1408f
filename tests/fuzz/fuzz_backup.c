// SPDX-License-Identifier: Apache-2.0
/* Fuzzes the backup parsers; the first byte selects one. Hashes are
 * recomputed first, as an attacker would do. */
#include <config.h>

#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "backup/manifest.h"
#include "backup/part.h"
#include "daemon/recovery/remote.h"
#include "repo/schedule.h"
#include "backup/verify.h"
#include "base/mem.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { FUZZ_MAX = 1 << 20 };

/* ---- Individual parsers: accepted input must round-trip ---- */

static void fuzz_rehash(uint8_t *p, size_t len)
{
	if (len >= BACKUP_HASH_LEN)
		(void)crypto_generichash(p + len - BACKUP_HASH_LEN,
		    BACKUP_HASH_LEN, p, len - BACKUP_HASH_LEN, NULL, 0);
}

/* Input: a u32 index offset followed by the index. */
static void fuzz_index(uint8_t *p, size_t len)
{
	struct backup_part *parts;
	struct tally_buf b;
	size_t n;

	if (len < 4)
		return;
	fuzz_rehash(p + 4, len - 4);
	if (backup_index_decode(
		tally_bytes(p + 4, len - 4), get_le32(p), &parts, &n) != 0)
		return;
	tally_buf_init(&b, FUZZ_MAX);
	backup_index_encode(parts, n, &b);
	tally_assert(
	    tally_bytes_eq(tally_buf_bytes(&b), tally_bytes(p + 4, len - 4)));
	tally_buf_fini(&b);
	free(parts);
}

/* The same bytes are in the store, in a manifest and in the archive. */
static void fuzz_ancestry(const uint8_t *p, size_t len)
{
	struct store_ancestry a;

	store_ancestry_decode(tally_bytes(p, len), &a);
	tally_assert(a.count <= STORE_ANCESTORS_MAX);
	tally_assert(
	    tally_bytes_starts(tally_bytes(p, len), store_ancestry_bytes(&a)));
}

static void fuzz_manifest(const uint8_t *p, size_t len)
{
	struct backup_manifest m, again;
	struct store_ancestry ancestry;
	struct tally_errmsg msg;
	struct tally_buf b;
	int rc;

	fuzz_ancestry(p, len);
	if (backup_manifest_decode(tally_bytes(p, len), &m, &msg) != 0)
		return;
	backup_manifest_ancestry(&m, &ancestry);
	tally_assert(ancestry.count <= STORE_ANCESTORS_MAX);
	tally_buf_init(&b, FUZZ_MAX);
	backup_manifest_encode(&m, &b);
	rc = backup_manifest_decode(tally_buf_bytes(&b), &again, &msg);
	tally_assert(rc == 0 && backup_manifest_same(&m, &again));
	backup_manifest_fini(&again);
	backup_manifest_fini(&m);
	tally_buf_fini(&b);
}

static void fuzz_status(const uint8_t *p, size_t len)
{
	struct backup_status s, again;
	struct tally_errmsg msg;
	struct tally_buf b;
	int rc;

	if (backup_status_decode(tally_bytes(p, len), &s, &msg) != 0)
		return;
	tally_buf_init(&b, FUZZ_MAX);
	backup_status_encode(&s, &b);
	rc = backup_status_decode(tally_buf_bytes(&b), &again, &msg);
	tally_assert(rc == 0 && again.entries_done == s.entries_done);
	tally_buf_fini(&b);
}

static void fuzz_records(const uint8_t *p, size_t len)
{
	struct tally_reader r = tally_reader(p, len);
	struct tally_bytes key, value;
	size_t used = 0;

	while (r.left && backup_part_next(&r, &key, &value) == 0) {
		used += BACKUP_RECORD_HEAD + key.len + value.len;
		tally_assert(value.p == key.p + key.len);
		tally_assert(value.p + value.len == p + used);
	}
}

static void fuzz_tar(uint8_t *p, size_t len)
{
	struct tally_bytes content;
	unsigned sum = 0;

	if (len >= BACKUP_TAR_BLOCK) {
		memset(p + 148, ' ', 8);
		for (size_t i = 0; i < BACKUP_TAR_BLOCK; i++)
			sum += p[i];
		(void)snprintf((char *)p + 148, 8, "%06o", sum);
	}
	for (int last = 0; last < 2; last++)
		if (backup_part_content(tally_bytes(p, len), "records/000000",
			last, &content) == 0)
			tally_assert(
			    content.p >= p &&
			    content.len <= len - (size_t)(content.p - p));
}

static void fuzz_schedule(const uint8_t *p, size_t len)
{
	char *text = tally_memdup(p, len);
	struct schedule s;

	if (schedule_parse(text, &s, NULL) == 0)
		tally_assert(schedule_next(&s, 1795260720) > 1795260720);
	free(text);
}

static void fuzz_request(const uint8_t *p, size_t len)
{
	struct backup_remote r;
	struct tally_buf b;

	if (backup_remote_decode(tally_bytes(p, len), &r) != 0)
		return;
	tally_assert(!strstr(r.name, ".."));
	tally_buf_init(&b, FUZZ_MAX);
	backup_remote_encode(&r, &b);
	tally_assert(tally_bytes_eq(tally_buf_bytes(&b), tally_bytes(p, len)));
	tally_buf_fini(&b);
}

static struct crypt_key *fuzz_key(void)
{
	static struct crypt_key *key;
	static const char secret[] = "0123456789abcdef0123456789abcdef";
	char path[64];
	int fd;

	if (key)
		return key;
	fd = memfd_create("fuzz_key", MFD_CLOEXEC);
	tally_assert(write(fd, secret, strlen(secret)) > 0);
	(void)snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
	tally_assert(crypt_key_load(path, NULL, &key, NULL) == 0);
	(void)close(fd);
	return key;
}

/* The input must round-trip as plaintext, and fail behind a genuine header. */
static void fuzz_sealed(const uint8_t *p, size_t len)
{
	struct tally_buf sealed, plain;

	tally_buf_init(&sealed, crypt_sealed_size(FUZZ_MAX));
	tally_buf_init(&plain, FUZZ_MAX);
	tally_assert(crypt_seal(fuzz_key(), "", tally_bytes(p, len), &sealed,
			 NULL) == 0);
	tally_assert(crypt_open(fuzz_key(), "", tally_buf_bytes(&sealed),
			 &plain, NULL) == 0);
	tally_assert(
	    tally_bytes_eq(tally_buf_bytes(&plain), tally_bytes(p, len)));
	tally_buf_reset(&plain);
	sealed.len = len ? p[0] % crypt_sealed_size(0) : 0;
	tally_buf_put(&sealed, p, len);
	tally_assert(crypt_open(fuzz_key(), "", tally_buf_bytes(&sealed),
			 &plain, NULL) != 0);
	tally_buf_fini(&sealed);
	tally_buf_fini(&plain);
}

/* ---- A whole file ---- */

/* Recompute the part hashes in the index. */
static void fuzz_sign(struct tally_buf *b)
{
	const size_t tail = BACKUP_TRAILER_LEN;
	struct backup_part *parts;
	size_t at, len, n;

	if (b->len < tail ||
	    backup_index_find(b->p + b->len - tail, b->len, &len) != 0)
		return;
	at = b->len - len;
	fuzz_rehash(b->p + at, len);
	if (backup_index_decode(tally_bytes(b->p + at, len), at, &parts, &n))
		return;
	for (size_t i = 0; i < n; i++)
		(void)crypto_generichash(parts[i].hash, BACKUP_HASH_LEN,
		    b->p + parts[i].offset, (size_t)parts[i].length, NULL, 0);
	b->len = at;
	backup_index_encode(parts, n, b);
	free(parts);
}

static void fuzz_file(const uint8_t *p, size_t len)
{
	struct backup_verify_result v;
	struct tally_errmsg msg = {.text = ""};
	struct tally_buf b;
	char path[64];
	ssize_t n;
	int fd = memfd_create("fuzz_backup", MFD_CLOEXEC);
	int rc;

	tally_assert(fd >= 0);
	tally_buf_init(&b, FUZZ_MAX + 4096);
	tally_buf_put(&b, p, len);
	fuzz_sign(&b);
	n = write(fd, b.p, b.len);
	tally_assert(n == (ssize_t)b.len);
	(void)snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
	rc = backup_verify(path, NULL, NULL, &v, &msg);
	tally_assert((rc == 0) == (*msg.text == '\0'));
	(void)close(fd);
	tally_buf_fini(&b);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	uint8_t *p;
	size_t len;

	if (size < 1 || size > FUZZ_MAX)
		return 0;
	len = size - 1;
	p = malloc(len ? len : 1); /* exact-size, mutable copy */
	tally_assert(p);
	memcpy(p, data + 1, len);
	switch (data[0]) {
	case 'i':
		fuzz_index(p, len);
		break;
	case 'm':
		fuzz_manifest(p, len);
		break;
	case 's':
		fuzz_status(p, len);
		break;
	case 'r':
		fuzz_records(p, len);
		break;
	case 't':
		fuzz_tar(p, len);
		break;
	case 'c':
		fuzz_schedule(p, len);
		break;
	case 'q':
		fuzz_request(p, len);
		break;
	case 'e':
		fuzz_sealed(p, len);
		break;
	default:
		fuzz_file(p, len);
		break;
	}
	free(p);
	return 0;
}
