/* SPDX-License-Identifier: Apache-2.0
 *
 * The keys of a repository: the secret that seals new objects, and earlier ones
 * for reading. All functions are thread-safe.
 */
#ifndef TALLY_REPO_CRYPT_H
#define TALLY_REPO_CRYPT_H

#include "base/buf.h"
#include "base/err.h"

struct crypt_key;

/* Load a key file (32 to 1024 bytes of random data) or a passphrase file (8 to
 * 1024 bytes, stretched with Argon2id). Trailing newlines are ignored. NULL or
 * "" means not given; if neither is given, *out is NULL. Returns TALLY_EINVAL
 * if both are given or the length is wrong, or a file system error. */
int crypt_key_load(const char *key_file, const char *passphrase_file,
    struct crypt_key **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Add earlier secrets, of either kind. files is a list of paths separated by
 * colons, and may be NULL or "". Call this before key is shared. */
int crypt_key_add_old(struct crypt_key *key, const char *files,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Erase and free key, which may be NULL. */
void crypt_key_free(struct crypt_key *key);

enum {
	CRYPT_SALT_LEN = 16,
	CRYPT_KEY_LEN = 32,
	CRYPT_CHECK_LEN = 16,
	CRYPT_ID_LEN = 8,
};

enum crypt_kdf { CRYPT_BLAKE2B = 1, CRYPT_ARGON2ID = 2 };

struct crypt_derived {
	enum crypt_kdf kdf;
	uint8_t key[CRYPT_KEY_LEN];
	uint8_t check[CRYPT_CHECK_LEN]; /* tells a wrong key from corruption */
};

/* Derive a key from secret number i, where 0 is the current one. The first
 * derivation from a passphrase takes about 0.2 s and 64 MiB for each salt.
 * Fails with TALLY_ENOTFOUND after the last secret or if key is NULL, and with
 * TALLY_ENOMEM. The caller erases *out. */
int crypt_derive(struct crypt_key *key, size_t i,
    const uint8_t salt[CRYPT_SALT_LEN],
    struct crypt_derived *out) TALLY_MUST_CHECK;

/* Independent keys for each purpose. */
struct crypt_subkeys {
	uint8_t id[CRYPT_ID_LEN]; /* public, and never zero */
	uint8_t seal[CRYPT_KEY_LEN];
	uint8_t nonce[CRYPT_KEY_LEN];
	uint8_t name[CRYPT_KEY_LEN];
};

/* Like crypt_derive. */
int crypt_subkeys(struct crypt_key *key, size_t i,
    const uint8_t salt[CRYPT_SALT_LEN],
    struct crypt_subkeys *out) TALLY_MUST_CHECK;

#endif
