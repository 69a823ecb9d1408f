// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "repo/envelope.h"

#include <sodium.h>
#include <string.h>

enum {
	CRYPT_VERSION = 1,
	TAG_LEN = crypto_secretstream_xchacha20poly1305_ABYTES,
	SEGMENT_LEN = 64 << 10,
	/* Offsets in the header. */
	AT_VERSION = 8,
	AT_KDF = 9,
	AT_SALT = 10,
	AT_CHECK = AT_SALT + CRYPT_SALT_LEN,
	AT_STREAM = AT_CHECK + CRYPT_CHECK_LEN,
	HEADER_LEN =
	    AT_STREAM + crypto_secretstream_xchacha20poly1305_HEADERBYTES,
};

static const char magic[8] = {'T', 'A', 'L', 'L', 'Y', 'E', 'N', 'C'};

static const char *kdf_noun(enum crypt_kdf kdf)
{
	return kdf == CRYPT_ARGON2ID ? "passphrase" : "key file";
}

/* The final segment is the first one that is not full, and may be empty. */
size_t crypt_sealed_size(size_t len)
{
	return HEADER_LEN + len + (len / SEGMENT_LEN + 1) * TAG_LEN;
}

static bool crypt_is_sealed(struct tally_bytes data)
{
	return data.len >= sizeof(magic) &&
	       memcmp(data.p, magic, sizeof(magic)) == 0;
}

static uint8_t segment_tag(size_t len)
{
	return len < SEGMENT_LEN
		   ? crypto_secretstream_xchacha20poly1305_TAG_FINAL
		   : crypto_secretstream_xchacha20poly1305_TAG_MESSAGE;
}

int crypt_seal(struct crypt_key *key, const char *context,
    struct tally_bytes plain, struct tally_buf *out, struct tally_errmsg *msg)
{
	crypto_secretstream_xchacha20poly1305_state stream;
	const uint8_t *in = plain.len ? plain.p : (const uint8_t *)"";
	size_t n, left = plain.len;
	struct crypt_derived d;
	uint8_t *p = tally_buf_reserve(out, crypt_sealed_size(plain.len));
	int rc = out->err;

	if (p) {
		randombytes_buf(p + AT_SALT, CRYPT_SALT_LEN);
		rc = crypt_derive(key, 0, p + AT_SALT, &d);
	}
	if (!p || rc)
		return tally_fail(msg, rc, "cannot encrypt %s: %s", context,
		    tally_err_text(rc));
	memcpy(p, magic, sizeof(magic));
	p[AT_VERSION] = CRYPT_VERSION;
	p[AT_KDF] = (uint8_t)d.kdf;
	memcpy(p + AT_CHECK, d.check, CRYPT_CHECK_LEN);
	(void)crypto_secretstream_xchacha20poly1305_init_push(
	    &stream, p + AT_STREAM, d.key);
	p += HEADER_LEN;
	do {
		n = left < SEGMENT_LEN ? left : SEGMENT_LEN;
		(void)crypto_secretstream_xchacha20poly1305_push(&stream, p,
		    NULL, in, n, (const uint8_t *)context, strlen(context),
		    segment_tag(n));
		p += n + TAG_LEN;
		in += n;
		left -= n;
	} while (n == SEGMENT_LEN);
	out->len += crypt_sealed_size(plain.len);
	sodium_memzero(&d, sizeof(d));
	sodium_memzero(&stream, sizeof(stream));
	return 0;
}

/* Decrypt the segments of sealed into out, which has space for all of them. */
static bool open_segments(const struct crypt_derived *d, const char *context,
    struct tally_bytes sealed, uint8_t *out)
{
	crypto_secretstream_xchacha20poly1305_state stream;
	const uint8_t *in = sealed.p + HEADER_LEN;
	size_t n = SEGMENT_LEN, left = sealed.len - HEADER_LEN;
	uint8_t tag;
	bool ok = crypto_secretstream_xchacha20poly1305_init_pull(
		      &stream, sealed.p + AT_STREAM, d->key) == 0;

	while (ok && n == SEGMENT_LEN && left >= TAG_LEN) {
		n = left - TAG_LEN < SEGMENT_LEN ? left - TAG_LEN : SEGMENT_LEN;
		ok = crypto_secretstream_xchacha20poly1305_pull(&stream, out,
			 NULL, &tag, in, n + TAG_LEN, (const uint8_t *)context,
			 strlen(context)) == 0 &&
		     tag == segment_tag(n);
		in += n + TAG_LEN;
		left -= n + TAG_LEN;
		out += n;
	}
	sodium_memzero(&stream, sizeof(stream));
	return ok && n < SEGMENT_LEN;
}

static int open_corrupt(struct tally_errmsg *msg, const char *context)
{
	return tally_fail(msg, TALLY_ECORRUPT,
	    "%s is corrupt: the encrypted data fails authentication", context);
}

static int find_secret(struct crypt_key *key, const uint8_t *header,
    struct crypt_derived *out, struct tally_errmsg *msg)
{
	int rc;

	for (size_t i = 0; !(rc = crypt_derive(key, i, header + AT_SALT, out));
	     i++)
		if (sodium_memcmp(
			out->check, header + AT_CHECK, CRYPT_CHECK_LEN) == 0)
			return 0;
	if (rc != TALLY_ENOTFOUND)
		return tally_fail(
		    msg, rc, "out of memory while deriving the key");
	return tally_fail(msg, TALLY_EAUTH,
	    "wrong %s: the data was encrypted with another one",
	    kdf_noun((enum crypt_kdf)header[AT_KDF]));
}

int crypt_open(struct crypt_key *key, const char *context,
    struct tally_bytes sealed, struct tally_buf *out, struct tally_errmsg *msg)
{
	size_t body = sealed.len - HEADER_LEN, len;
	struct crypt_derived d;
	uint8_t *p, empty;
	enum crypt_kdf kdf;
	int rc;

	if (sealed.len < HEADER_LEN + TAG_LEN || !crypt_is_sealed(sealed))
		return open_corrupt(msg, context);
	if (sealed.p[AT_VERSION] > CRYPT_VERSION)
		return tally_fail(msg, TALLY_EVERSION,
		    "the encryption format is newer than this program");
	kdf = (enum crypt_kdf)sealed.p[AT_KDF];
	len = body - (body / (SEGMENT_LEN + TAG_LEN) + 1) * TAG_LEN;
	if (sealed.p[AT_VERSION] != CRYPT_VERSION ||
	    (kdf != CRYPT_BLAKE2B && kdf != CRYPT_ARGON2ID) ||
	    crypt_sealed_size(len) != sealed.len)
		return open_corrupt(msg, context);
	if (!key)
		return tally_fail(msg, TALLY_EAUTH,
		    "the data is encrypted; its %s is required", kdf_noun(kdf));
	p = len ? tally_buf_reserve(out, len) : &empty;
	if (!p)
		return tally_fail(msg, out->err, "cannot decrypt %s: %s",
		    context, tally_err_text(out->err));
	rc = find_secret(key, sealed.p, &d, msg);
	if (rc == 0 && !open_segments(&d, context, sealed, p))
		rc = open_corrupt(msg, context);
	if (rc == 0)
		out->len += len;
	sodium_memzero(&d, sizeof(d));
	return rc;
}
