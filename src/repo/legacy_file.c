// SPDX-License-Identifier: Apache-2.0
/* Reads the index of a legacy backup file, and unpacks its parts. */
#include <config.h>

#include "repo/legacy_priv.h"

#include <fcntl.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include <zstd.h>

#include "base/file.h"
#include "base/mem.h"

enum {
	INDEX_MAGIC = 0x184D2A50,
	INDEX_HEAD_LEN = 16,
	INDEX_ENTRY_LEN = 53, /* without the name */
	INDEX_TRAILER_LEN = 44,
	INDEX_MAX = 5 << 20, /* enough for 65,537 parts */
	PART_RAW_MAX = 24 << 20,
	PART_STORED_MAX = 25 << 20,
	MANIFEST_BASE_MAX = 16 << 10,
	MANIFEST_PART_MAX = 320,
	TAR_BLOCK = 512,
	TAR_SIZE_AT = 124,
	TAR_SIZE_DIGITS = 11,
	SEAL_SEGMENT_LEN = 64 << 10,
	SEAL_TAG_LEN = crypto_secretstream_xchacha20poly1305_ABYTES,
	SEAL_STREAM_LEN = crypto_secretstream_xchacha20poly1305_HEADERBYTES,
};

#define SEAL_MAGIC "TALLYENC"

int legacy_corrupt(const struct legacy_file *f, size_t part, const char *why,
    struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_ECORRUPT, "%s: part %s is corrupt: %s",
	    f->name, f->parts[part].name, why);
}

static int no_index(const struct legacy_file *f, struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_ECORRUPT,
	    "%s: index is corrupt or the file is truncated", f->name);
}

static int no_memory(struct tally_errmsg *msg)
{
	return tally_fail(
	    msg, TALLY_ENOMEM, "%s", tally_err_text(TALLY_ENOMEM));
}

/* Replace the contents of out with exactly len bytes, where len > 0. */
static int read_at(const struct legacy_file *f, uint64_t offset, size_t len,
    struct tally_buf *out, struct tally_errmsg *msg)
{
	int err;

	tally_buf_reset(out);
	if (!tally_buf_reserve(out, len))
		return no_memory(msg);
	if (!f->store) {
		out->len = len;
		return tally_file_read_at(
		    f->fd, offset, out->p, len, f->name, msg);
	}
	err = object_read(f->store, f->name, offset, len, out, msg);
	return !err && out->len != len ? no_index(f, msg) : err;
}

static bool has_hash(struct tally_bytes data, const uint8_t *expected)
{
	uint8_t hash[BACKUP_HASH_LEN];

	(void)crypto_generichash(hash, sizeof(hash), data.p, data.len, NULL, 0);
	return memcmp(hash, expected, sizeof(hash)) == 0;
}

/* --- sealed messages */

/* Find the secret whose check value matches. The caller erases *out. */
static int find_key(const struct legacy_file *f, enum crypt_kdf kdf,
    const uint8_t *salt, const uint8_t *check, struct crypt_derived *out,
    struct tally_errmsg *msg)
{
	const char *noun = kdf == CRYPT_ARGON2ID ? "passphrase" : "key file";
	bool has_kind = false;
	int err;

	for (size_t i = 0; !(err = crypt_derive(f->opts.key, i, salt, out));
	     i++) {
		if (sodium_memcmp(out->check, check, CRYPT_CHECK_LEN) == 0)
			return 0;
		has_kind |= out->kdf == kdf;
	}
	if (err != TALLY_ENOTFOUND)
		return no_memory(msg);
	if (!has_kind)
		return tally_fail(msg, TALLY_EAUTH,
		    "%s: the data is encrypted; its %s is required", f->name,
		    noun);
	return tally_fail(msg, TALLY_EAUTH,
	    "%s: wrong %s: the data was encrypted with another one", f->name,
	    noun);
}

/* Decrypt a stream into out, which has space for in.left bytes. */
static bool decrypt(const uint8_t *key, const char *context,
    struct tally_reader in, struct tally_buf *out)
{
	crypto_secretstream_xchacha20poly1305_state stream;
	const struct tally_bytes head = rd_bytes(&in, SEAL_STREAM_LEN);
	uint8_t tag = 0;
	bool ok = !in.bad && !crypto_secretstream_xchacha20poly1305_init_pull(
				 &stream, head.p, key);

	while (ok && in.left) {
		const size_t full = SEAL_SEGMENT_LEN + SEAL_TAG_LEN;
		const struct tally_bytes segment =
		    rd_bytes(&in, in.left < full ? in.left : full);

		ok = !crypto_secretstream_xchacha20poly1305_pull(&stream,
		    out->p + out->len, NULL, &tag, segment.p, segment.len,
		    (const uint8_t *)context, strlen(context));
		out->len += ok ? segment.len - SEAL_TAG_LEN : 0;
	}
	sodium_memzero(&stream, sizeof(stream));
	return ok && tag == crypto_secretstream_xchacha20poly1305_TAG_FINAL;
}

/* Replace the sealed message of part i with its contents. */
static int unseal(const struct legacy_file *f, size_t i, struct tally_buf *data,
    struct tally_errmsg *msg)
{
	struct tally_reader in = tally_reader(data->p, data->len);
	const struct tally_bytes magic = rd_bytes(&in, strlen(SEAL_MAGIC));
	const uint8_t version = rd_u8(&in);
	const enum crypt_kdf kdf = (enum crypt_kdf)rd_u8(&in);
	const struct tally_bytes salt = rd_bytes(&in, CRYPT_SALT_LEN);
	const struct tally_bytes check = rd_bytes(&in, CRYPT_CHECK_LEN);
	struct crypt_derived derived;
	struct tally_buf plain;
	int err;

	if (in.bad || !tally_bytes_eq(magic, tally_bytes_str(SEAL_MAGIC)) ||
	    version != 1)
		return legacy_corrupt(f, i, "invalid encryption header", msg);
	tally_buf_init(&plain, PART_STORED_MAX);
	err = tally_buf_reserve(&plain, data->len)
		  ? find_key(f, kdf, salt.p, check.p, &derived, msg)
		  : no_memory(msg);
	if (!err && !decrypt(derived.key, f->parts[i].name, in, &plain))
		err = legacy_corrupt(
		    f, i, "the encrypted data fails authentication", msg);
	sodium_memzero(&derived, sizeof(derived));
	tally_buf_fini(data);
	*data = plain;
	return err;
}

/* --- parts */

/* Locate the content of the tar member that is part i. */
static bool find_content(const struct legacy_file *f, size_t i,
    struct tally_bytes raw, struct tally_bytes *out)
{
	const char *name = f->parts[i].name;
	/* The last part also has the two blocks that end the archive. */
	const size_t overhead = (i == f->part_count ? 3 : 1) * TAR_BLOCK;
	uint64_t size = 0;

	if (raw.len < overhead || raw.len % TAR_BLOCK ||
	    memcmp(raw.p, name, strlen(name) + 1) != 0)
		return false;
	for (size_t at = TAR_SIZE_AT; at < TAR_SIZE_AT + TAR_SIZE_DIGITS;
	     at++) {
		if (raw.p[at] < '0' || raw.p[at] > '7')
			return false;
		size = size << 3 | (uint64_t)(raw.p[at] - '0');
	}
	*out = tally_bytes(raw.p + TAR_BLOCK, (size_t)size);
	return size <= raw.len - overhead &&
	       raw.len - overhead - size < TAR_BLOCK;
}

static int decompress(const struct legacy_file *f, size_t i,
    struct tally_bytes frame, struct tally_buf *raw, struct tally_errmsg *msg)
{
	const size_t len = f->parts[i].raw_length;
	size_t n;

	tally_buf_reset(raw);
	raw->limit = PART_RAW_MAX;
	if (!tally_buf_reserve(raw, len))
		return no_memory(msg);
	n = ZSTD_decompress(raw->p, len, frame.p, frame.len);
	if (ZSTD_isError(n))
		return legacy_corrupt(f, i, ZSTD_getErrorName(n), msg);
	if (n != len)
		return legacy_corrupt(f, i, "decompressed size mismatch", msg);
	raw->len = len;
	return 0;
}

int legacy_file_load(const struct legacy_file *f, size_t i,
    struct tally_buf *raw, struct tally_bytes *out, struct tally_errmsg *msg)
{
	const struct legacy_part *p = &f->parts[i];
	struct tally_buf data;
	int err;

	if (job_is_cancelled(f->opts.progress))
		return tally_fail(msg, TALLY_EINTR, "cancelled");
	tally_buf_init(&data, PART_STORED_MAX);
	err = read_at(f, p->offset, (size_t)p->length, &data, msg);
	if (!err && !has_hash(tally_buf_bytes(&data), p->hash))
		err = legacy_corrupt(f, i, "hash mismatch", msg);
	if (!err && f->is_sealed)
		err = unseal(f, i, &data, msg);
	if (!err)
		err = decompress(f, i, tally_buf_bytes(&data), raw, msg);
	if (!err && !find_content(f, i, tally_buf_bytes(raw), out))
		err = legacy_corrupt(f, i, "invalid tar header", msg);
	tally_buf_fini(&data);
	return err;
}

/* --- the index */

/* Decode the entry of part i, which must begin at offset. */
static bool decode_entry(
    struct legacy_file *f, size_t i, uint64_t offset, struct tally_reader *in)
{
	struct legacy_part *p = &f->parts[i];
	struct tally_bytes hash, name;

	if (i == f->part_count)
		(void)snprintf(p->name, sizeof(p->name), "manifest.json");
	else
		(void)snprintf(p->name, sizeof(p->name), "records/%06zu", i);
	p->offset = rd_le64(in);
	p->length = rd_le64(in);
	p->raw_length = rd_le32(in);
	hash = rd_bytes(in, BACKUP_HASH_LEN);
	name = rd_bytes(in, rd_u8(in));
	if (in->bad)
		return false;
	memcpy(p->hash, hash.p, hash.len);
	return tally_bytes_eq(name, tally_bytes_str(p->name)) &&
	       p->offset == offset && p->length &&
	       p->length <= PART_STORED_MAX && p->raw_length &&
	       p->raw_length <= PART_RAW_MAX;
}

static bool decode_index(struct legacy_file *f, struct tally_bytes index)
{
	const size_t hashed = index.len - BACKUP_HASH_LEN;
	struct tally_reader in =
	    tally_reader(index.p, index.len - INDEX_TRAILER_LEN);
	uint64_t offset = 0;
	size_t count;

	if (!has_hash(tally_bytes(index.p, hashed), index.p + hashed) ||
	    rd_le32(&in) != INDEX_MAGIC || rd_le32(&in) != index.len - 8 ||
	    rd_le32(&in) != 1)
		return false;
	count = rd_le32(&in);
	if (!count || count > in.left / INDEX_ENTRY_LEN)
		return false;
	f->parts = tally_alloc(count * sizeof(*f->parts));
	f->part_count = count - 1;
	for (size_t i = 0; i < count; offset += f->parts[i++].length)
		if (!decode_entry(f, i, offset, &in))
			return false;
	return !in.left && offset == f->manifest.size - index.len;
}

static int read_index(
    struct legacy_file *f, struct tally_buf *b, struct tally_errmsg *msg)
{
	const uint64_t size = f->manifest.size;
	uint32_t len;
	int err;

	if (size < INDEX_TRAILER_LEN)
		return no_index(f, msg);
	err = read_at(f, size - INDEX_TRAILER_LEN, INDEX_TRAILER_LEN, b, msg);
	if (err)
		return err;
	len = get_le32(b->p);
	if (memcmp(b->p + 4, "TALLYBAK", 8) != 0 || len > INDEX_MAX ||
	    len > size || len < INDEX_HEAD_LEN + INDEX_TRAILER_LEN)
		return no_index(f, msg);
	err = read_at(f, size - len, len, b, msg);
	if (!err && !decode_index(f, tally_buf_bytes(b)))
		return no_index(f, msg);
	return err;
}

/* --- opening */

static int open_path(struct legacy_file *f, struct tally_errmsg *msg)
{
	struct stat st;
	int err =
	    tally_file_open(NULL, f->name, O_RDONLY | O_NONBLOCK, &f->fd, msg);

	if (err)
		return err;
	if (fstat(f->fd, &st))
		return tally_fail_errno(msg, "open", f->name);
	if (!S_ISREG(st.st_mode))
		return tally_fail(
		    msg, TALLY_EINVAL, "%s is not a regular file", f->name);
	f->manifest.size = (uint64_t)st.st_size;
	return 0;
}

static int read_manifest(
    struct legacy_file *f, struct tally_buf *b, struct tally_errmsg *msg)
{
	const size_t last = f->part_count;
	struct tally_bytes text;
	int err = read_at(f, f->parts[last].offset, strlen(SEAL_MAGIC), b, msg);

	if (err)
		return err;
	f->is_sealed = memcmp(b->p, SEAL_MAGIC, b->len) == 0;
	err = legacy_file_load(f, last, b, &text, msg);
	if (err)
		return err;
	if (!f->is_sealed && f->opts.key && !f->opts.allows_plaintext)
		return tally_fail(msg, TALLY_EAUTH,
		    "%s is not encrypted, so the key cannot authenticate it; "
		    "--allow-plaintext or backup.allow_plaintext accepts it",
		    f->name);
	if (text.len > MANIFEST_BASE_MAX + last * MANIFEST_PART_MAX)
		return legacy_corrupt(f, last, "too large", msg);
	return legacy_manifest_decode(f, text, msg);
}

int legacy_file_open(struct object_store *store, const char *name,
    const struct repo_opts *opts, struct legacy_file *out,
    struct tally_errmsg *msg)
{
	struct tally_buf b;
	int err;

	*out = (struct legacy_file){.store = store,
	    .fd = -1,
	    .name = tally_strdup(name),
	    .opts = *opts};
	tally_buf_init(&b, PART_RAW_MAX);
	err = store ? object_stat(store, name, &out->manifest.size, msg)
		    : open_path(out, msg);
	if (!err)
		err = read_index(out, &b, msg);
	if (!err)
		err = read_manifest(out, &b, msg);
	tally_buf_fini(&b);
	return err;
}

void legacy_file_close(struct legacy_file *f)
{
	if (f->fd >= 0)
		(void)close(f->fd);
	for (size_t i = 0; i < f->part_count; i++)
		tally_buf_fini(&f->parts[i].keys);
	free(f->parts);
	free(f->name);
}
