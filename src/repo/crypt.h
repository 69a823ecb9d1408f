/* SPDX-License-Identifier: Apache-2.0
 *
 * Authenticated encryption of backups and archives with libsodium's
 * secretstream (XChaCha20-Poly1305). Data is sealed in self-contained messages
 * of bounded size; see "Sealed messages" in doc/FORMAT.md. All functions are
 * thread-safe.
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
/* Erase and free key, which may be NULL. */
void crypt_key_free(struct crypt_key *key);

/* Return the size of the sealed form of len bytes. */
size_t crypt_sealed_size(size_t len);
/* Report whether data starts like a sealed message. */
bool crypt_is_sealed(struct tally_bytes data);

/* Append the sealed form of plain to out. context, such as the object's name,
 * is authenticated but not stored. With a passphrase, the first call takes
 * about 0.2 s and 64 MiB. Errors: TALLY_ENOMEM, TALLY_ETOOBIG. */
int crypt_seal(struct crypt_key *key, const char *context,
    struct tally_bytes plain, struct tally_buf *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Append the contents of exactly one sealed message to out, which is unchanged
 * on failure. Errors: TALLY_EAUTH if key is NULL or wrong, TALLY_ECORRUPT if
 * the message was modified or has another context, TALLY_EVERSION. */
int crypt_open(struct crypt_key *key, const char *context,
    struct tally_bytes sealed, struct tally_buf *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
