// SPDX-License-Identifier: Apache-2.0
/* Loads secrets and derives keys from them. */
#include <config.h>

#include "repo/crypt.h"

#include <errno.h>
#include <pthread.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>

#include "base/file.h"
#include "base/mem.h"
#include "base/redact.h"
#include "wire/record/api_key.h"

enum {
	SECRET_MAX = 1024,
	KEY_FILE_MIN = 32,
	PASSPHRASE_MIN = 8,
	/* Part of the format; see RFC 9106, section 4. */
	ARGON_PASSES = 3,
	ARGON_BYTES = 64 << 20,
	CACHE_SLOTS = 64,
};

struct crypt_key {
	enum crypt_kdf kdf;
	uint8_t secret[SECRET_MAX];
	size_t secret_len;
	struct crypt_key *older;

	pthread_mutex_t lock; /* protects the cache */
	struct {
		uint8_t salt[CRYPT_SALT_LEN];
		struct crypt_derived derived;
	} cache[CACHE_SLOTS];
	size_t derivations;
};

static int load_secret(const char *path, enum crypt_kdf kdf,
    struct crypt_key **out, struct tally_errmsg *msg)
{
	const bool is_key = kdf == CRYPT_BLAKE2B;
	const size_t min = is_key ? KEY_FILE_MIN : PASSPHRASE_MIN;
	struct tally_buf text = tally_buf(SECRET_MAX + 2);
	size_t len;
	int err;

	if (sodium_init() < 0)
		return tally_fail(
		    msg, TALLY_EINTERNAL, "cannot initialize libsodium");
	err = tally_file_get(path, &text, msg);
	if (err && tally_redact_file_name(path) != path)
		(void)tally_fail(msg, err, "cannot open %s: %s",
		    tally_redact_file_name(path), strerror(ENOENT));
	len = text.len;
	/* A binary key of the minimum length may end with a newline byte. */
	while (len > (is_key ? min : 0) &&
	       (text.p[len - 1] == '\n' || text.p[len - 1] == '\r'))
		len--;
	if (err == TALLY_ETOOBIG || (!err && (len < min || len > SECRET_MAX)))
		err = tally_fail(msg, TALLY_EINVAL,
		    "%s: a %s must have %zu to %d bytes", path,
		    is_key ? "key file" : "passphrase", min, SECRET_MAX);
	if (!err) {
		struct crypt_key *key = tally_new(struct crypt_key);

		key->kdf = kdf;
		memcpy(key->secret, text.p, len);
		key->secret_len = len;
		(void)pthread_mutex_init(&key->lock, NULL);
		*out = key;
	}
	if (text.p)
		sodium_memzero(text.p, text.len);
	tally_buf_fini(&text);
	return err;
}

int crypt_key_load(const char *key_file, const char *passphrase_file,
    struct crypt_key **out, struct tally_errmsg *msg)
{
	const bool has_key = key_file && *key_file;
	const bool has_passphrase = passphrase_file && *passphrase_file;
	const char *path = has_key ? key_file : passphrase_file;
	uint8_t raw[APIKEY_RAW_LEN];
	int err;

	*out = NULL;
	if (has_key && has_passphrase)
		return tally_fail(msg, TALLY_EINVAL,
		    "give either a key file or a passphrase file, not both");
	if (!has_key && !has_passphrase)
		return 0;
	err = load_secret(
	    path, has_key ? CRYPT_BLAKE2B : CRYPT_ARGON2ID, out, msg);
	if (err ||
	    !apikey_parse(tally_bytes((*out)->secret, (*out)->secret_len), raw))
		return err;
	sodium_memzero(raw, sizeof(raw));
	crypt_key_free(*out);
	*out = NULL;
	return tally_fail(msg, TALLY_EINVAL,
	    "%s contains an API key, not an encryption key; "
	    "clients give an API key with --api-key-file",
	    path);
}

/* The file does not say which kind of secret it is, so add it as both. */
static int add_secret(
    struct crypt_key *key, const char *path, struct tally_errmsg *msg)
{
	int err;

	while (key->older)
		key = key->older;
	err = load_secret(path, CRYPT_BLAKE2B, &key->older, msg);
	if (!err)
		key = key->older;
	else if (err != TALLY_EINVAL) /* other than too short for a key file */
		return err;
	return load_secret(path, CRYPT_ARGON2ID, &key->older, msg);
}

int crypt_key_add_old(
    struct crypt_key *key, const char *files, struct tally_errmsg *msg)
{
	char *copy, *rest = NULL;
	int err = 0;

	if (!files || !*files)
		return 0;
	if (!key)
		return tally_fail(msg, TALLY_EINVAL,
		    "old keys require a current key file or passphrase file");
	copy = tally_strdup(files);
	for (const char *path = strtok_r(copy, ":", &rest); !err && path;
	     path = strtok_r(NULL, ":", &rest))
		err = add_secret(key, path, msg);
	free(copy);
	return err;
}

void crypt_key_free(struct crypt_key *key)
{
	while (key) {
		struct crypt_key *older = key->older;

		(void)pthread_mutex_destroy(&key->lock);
		sodium_memzero(key, sizeof(*key));
		free(key);
		key = older;
	}
}

static int derive_uncached(
    const struct crypt_key *key, const uint8_t *salt, struct crypt_derived *out)
{
	uint8_t raw[CRYPT_KEY_LEN + CRYPT_CHECK_LEN];
	int rc;

	if (key->kdf == CRYPT_ARGON2ID)
		rc = crypto_pwhash(raw, sizeof(raw), (const char *)key->secret,
		    key->secret_len, salt, ARGON_PASSES, ARGON_BYTES,
		    crypto_pwhash_ALG_ARGON2ID13);
	else
		rc = crypto_generichash(raw, sizeof(raw), key->secret,
		    key->secret_len, salt, CRYPT_SALT_LEN);
	if (rc)
		return TALLY_ENOMEM;
	out->kdf = key->kdf;
	memcpy(out->key, raw, CRYPT_KEY_LEN);
	memcpy(out->check, raw + CRYPT_KEY_LEN, CRYPT_CHECK_LEN);
	sodium_memzero(raw, sizeof(raw));
	return 0;
}

/* The lock also limits Argon2id to one instance of its memory per secret. */
int crypt_derive(struct crypt_key *key, size_t i,
    const uint8_t salt[CRYPT_SALT_LEN], struct crypt_derived *out)
{
	size_t slot = 0, used;
	int err = 0;

	for (; key && i; i--)
		key = key->older;
	if (!key)
		return TALLY_ENOTFOUND;
	(void)pthread_mutex_lock(&key->lock);
	used = key->derivations < CACHE_SLOTS ? key->derivations : CACHE_SLOTS;
	while (slot < used &&
	       memcmp(key->cache[slot].salt, salt, CRYPT_SALT_LEN) != 0)
		slot++;
	if (slot == used) {
		slot = key->derivations % CACHE_SLOTS;
		err = derive_uncached(key, salt, &key->cache[slot].derived);
		if (!err)
			memcpy(key->cache[slot].salt, salt, CRYPT_SALT_LEN);
		key->derivations += !err;
	}
	*out = key->cache[slot].derived;
	(void)pthread_mutex_unlock(&key->lock);
	return err;
}

int crypt_subkeys(struct crypt_key *key, size_t i,
    const uint8_t salt[CRYPT_SALT_LEN], struct crypt_subkeys *out)
{
	static const char context[crypto_kdf_CONTEXTBYTES + 1] = "tallyrep";
	uint8_t id[CRYPT_KEY_LEN] = {0};
	uint8_t *const keys[] = {id, out->seal, out->nonce, out->name};
	struct crypt_derived d;
	int err = crypt_derive(key, i, salt, &d);

	if (err)
		return err;
	for (size_t n = 0; n < sizeof(keys) / sizeof(*keys); n++)
		(void)crypto_kdf_derive_from_key(
		    keys[n], CRYPT_KEY_LEN, n, context, d.key);
	memcpy(out->id, id, sizeof(out->id));
	out->id[0] |= 0x80;
	sodium_memzero(&d, sizeof(d));
	return 0;
}
