/* SPDX-License-Identifier: Apache-2.0
 *
 * Encrypted messages that carry their own salt: the blob chunks in a bucket.
 * See doc/dev/FORMAT.md. Thread-safe.
 */
#ifndef TALLY_REPO_ENVELOPE_H
#define TALLY_REPO_ENVELOPE_H

#include "repo/crypt.h"

size_t crypt_sealed_size(size_t len);

/* Append the sealed form of plain to out. context, such as the object's name,
 * is authenticated but not stored. Each call derives a key, so this is slow
 * with a passphrase. Errors: TALLY_ENOMEM, TALLY_ETOOBIG. */
int crypt_seal(struct crypt_key *key, const char *context,
    struct tally_bytes plain, struct tally_buf *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Append the contents of exactly one sealed message to out, which is unchanged
 * on failure. Errors: TALLY_EAUTH if key is NULL or none of its secrets fits,
 * TALLY_ECORRUPT if the message was modified or has another context,
 * TALLY_EVERSION. */
int crypt_open(struct crypt_key *key, const char *context,
    struct tally_bytes sealed, struct tally_buf *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
