// SPDX-License-Identifier: Apache-2.0
/* Derives keys, and seals and opens messages. */
#include <config.h>

#include "repo/crypt.h"

#include <pthread.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>

#include "base/file.h"
#include "base/mem.h"

enum {
	CRYPT_VERSION = 1,
	SECRET_MAX = 1024,
	KEY_FILE_MIN = 32,
	PASSPHRASE_MIN = 8,
	SALT_LEN = 16,
	CHECK_LEN = 16,
	KEY_LEN = crypto_secretstream_xchacha20poly1305_KEYBYTES,
	TAG_LEN = crypto_secretstream_xchacha20poly1305_ABYTES,
	SEGMENT_LEN = 64 << 10,
	/* Offsets in the header. */
	AT_VERSION = 8,
	AT_KDF = 9,
	AT_SALT = 10,
	AT_CHECK = AT_SALT + SALT_LEN,
	AT_STREAM = AT_CHECK + CHECK_LEN,
	HEADER_LEN =
	    AT_STREAM + crypto_secretstream_xchacha20poly1305_HEADERBYTES,
	/* Part of the format; see RFC 9106, section 4. */
	ARGON_PASSES = 3,
	ARGON_BYTES = 64 << 20,
	CACHE_SLOTS = 64,
};

enum kdf { KDF_BLAKE2B = 1, KDF_ARGON2ID = 2 };

static const char magic[8] = {'T', 'A', 'L', 'L', 'Y', 'E', 'N', 'C'};

struct derived {
	uint8_t salt[SALT_LEN];
	uint8_t key[KEY_LEN];
	uint8_t check[CHECK_LEN]; /* tells a wrong key from corrupt data */
};

struct crypt_key {
	enum kdf kdf;
	uint8_t secret[SECRET_MAX];
	size_t secret_len;
	uint8_t salt[SALT_LEN]; /* of the messages that this handle seals */
	pthread_mutex_t lock;   /* protects the cache */
	struct derived cache[CACHE_SLOTS];
	size_t derivations;
};

static const char *kdf_noun(enum kdf kdf)
{
	return kdf == KDF_ARGON2ID ? "passphrase" : "key file";
}

int crypt_key_load(const char *key_file, const char *passphrase_file,
    struct crypt_key **out, struct tally_errmsg *msg)
{
	bool has_key = key_file && *key_file;
	bool has_passphrase = passphrase_file && *passphrase_file;
	const char *path = has_key ? key_file : passphrase_file;
	enum kdf kdf = has_key ? KDF_BLAKE2B : KDF_ARGON2ID;
	size_t len, min = has_key ? KEY_FILE_MIN : PASSPHRASE_MIN;
	struct tally_buf text;
	int rc;

	*out = NULL;
	if (has_key && has_passphrase)
		return tally_fail(msg, TALLY_EINVAL,
		    "give either a key file or a passphrase file, not both");
	if (!has_key && !has_passphrase)
		return 0;
	if (sodium_init() < 0)
		return tally_fail(
		    msg, TALLY_EINTERNAL, "cannot initialize libsodium");
	tally_buf_init(&text, SECRET_MAX + 2);
	rc = tally_file_get(path, &text, msg);
	len = text.len;
	/* A binary key of the minimum length may end with a newline byte. */
	while (len > (has_key ? min : 0) &&
	       (text.p[len - 1] == '\n' || text.p[len - 1] == '\r'))
		len--;
	if (rc == TALLY_ETOOBIG || (!rc && (len < min || len > SECRET_MAX)))
		rc = tally_fail(msg, TALLY_EINVAL,
		    "%s: a %s must have %zu to %d bytes", path, kdf_noun(kdf),
		    min, SECRET_MAX);
	if (rc == 0) {
		struct crypt_key *key = tally_new(struct crypt_key);

		key->kdf = kdf;
		memcpy(key->secret, text.p, len);
		key->secret_len = len;
		randombytes_buf(key->salt, SALT_LEN);
		(void)pthread_mutex_init(&key->lock, NULL);
		*out = key;
	}
	if (text.p)
		sodium_memzero(text.p, text.len);
	tally_buf_fini(&text);
	return rc;
}

void crypt_key_free(struct crypt_key *key)
{
	if (!key)
		return;
	(void)pthread_mutex_destroy(&key->lock);
	sodium_memzero(key, sizeof(*key));
	free(key);
}

static int derive_uncached(
    const struct crypt_key *key, const uint8_t *salt, struct derived *out)
{
	uint8_t raw[KEY_LEN + CHECK_LEN];
	int rc;

	if (key->kdf == KDF_ARGON2ID)
		rc = crypto_pwhash(raw, sizeof(raw), (const char *)key->secret,
		    key->secret_len, salt, ARGON_PASSES, ARGON_BYTES,
		    crypto_pwhash_ALG_ARGON2ID13);
	else
		rc = crypto_generichash(raw, sizeof(raw), key->secret,
		    key->secret_len, salt, SALT_LEN);
	if (rc)
		return TALLY_ENOMEM;
	memcpy(out->salt, salt, SALT_LEN);
	memcpy(out->key, raw, KEY_LEN);
	memcpy(out->check, raw + KEY_LEN, CHECK_LEN);
	sodium_memzero(raw, sizeof(raw));
	return 0;
}

/* The lock also limits Argon2id to one instance of its memory per key. */
static int derive(struct crypt_key *key, const uint8_t *salt,
    struct derived *out, struct tally_errmsg *msg)
{
	size_t i = 0, used;
	int rc = 0;

	(void)pthread_mutex_lock(&key->lock);
	used = key->derivations < CACHE_SLOTS ? key->derivations : CACHE_SLOTS;
	while (i < used && memcmp(key->cache[i].salt, salt, SALT_LEN) != 0)
		i++;
	if (i == used) {
		i = key->derivations % CACHE_SLOTS;
		rc = derive_uncached(key, salt, &key->cache[i]);
		key->derivations += rc == 0;
	}
	*out = key->cache[i];
	(void)pthread_mutex_unlock(&key->lock);
	return rc ? tally_fail(msg, rc, "out of memory while deriving the key")
		  : 0;
}

/* The final segment is the first one that is not full, and may be empty. */
size_t crypt_sealed_size(size_t len)
{
	return HEADER_LEN + len + (len / SEGMENT_LEN + 1) * TAG_LEN;
}

bool crypt_is_sealed(struct tally_bytes data)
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
	struct derived d;
	uint8_t *p = tally_buf_room(out, crypt_sealed_size(plain.len));
	int rc = p ? derive(key, key->salt, &d, msg)
		   : tally_fail(msg, out->err, "cannot encrypt %s: %s", context,
			 tally_err_text(out->err));

	if (!p || rc)
		return rc;
	memcpy(p, magic, sizeof(magic));
	p[AT_VERSION] = CRYPT_VERSION;
	p[AT_KDF] = (uint8_t)key->kdf;
	memcpy(p + AT_SALT, d.salt, SALT_LEN);
	memcpy(p + AT_CHECK, d.check, CHECK_LEN);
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
static bool open_segments(const struct derived *d, const char *context,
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

int crypt_open(struct crypt_key *key, const char *context,
    struct tally_bytes sealed, struct tally_buf *out, struct tally_errmsg *msg)
{
	size_t body = sealed.len - HEADER_LEN, len;
	struct derived d;
	uint8_t *p, empty;
	enum kdf kdf;
	int rc;

	if (sealed.len < HEADER_LEN + TAG_LEN || !crypt_is_sealed(sealed))
		return open_corrupt(msg, context);
	if (sealed.p[AT_VERSION] > CRYPT_VERSION)
		return tally_fail(msg, TALLY_EVERSION,
		    "the encryption format is newer than this program");
	kdf = (enum kdf)sealed.p[AT_KDF];
	len = body - (body / (SEGMENT_LEN + TAG_LEN) + 1) * TAG_LEN;
	if (sealed.p[AT_VERSION] != CRYPT_VERSION ||
	    (kdf != KDF_BLAKE2B && kdf != KDF_ARGON2ID) ||
	    crypt_sealed_size(len) != sealed.len)
		return open_corrupt(msg, context);
	if (!key || key->kdf != kdf)
		return tally_fail(msg, TALLY_EAUTH,
		    "the data is encrypted; its %s is required", kdf_noun(kdf));
	p = len ? tally_buf_room(out, len) : &empty;
	if (!p)
		return tally_fail(msg, out->err, "cannot decrypt %s: %s",
		    context, tally_err_text(out->err));
	rc = derive(key, sealed.p + AT_SALT, &d, msg);
	if (rc == 0 && sodium_memcmp(d.check, sealed.p + AT_CHECK, CHECK_LEN))
		rc = tally_fail(msg, TALLY_EAUTH,
		    "wrong %s: the data was encrypted with another one",
		    kdf_noun(kdf));
	if (rc == 0 && !open_segments(&d, context, sealed, p))
		rc = open_corrupt(msg, context);
	if (rc == 0)
		out->len += len;
	sodium_memzero(&d, sizeof(d));
	return rc;
}
