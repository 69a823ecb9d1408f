/* SPDX-License-Identifier: Apache-2.0
 *
 * The cluster secret, given in the configuration or in a file. The peer
 * transport key is its BLAKE2b-256 hash. Loading it disables core dumps and, if
 * possible, locks the key in memory.
 */
#ifndef TALLY_DAEMON_CONF_SECRET_H
#define TALLY_DAEMON_CONF_SECRET_H

#include <stdint.h>

#include "base/bytes.h"
#include "base/err.h"

enum {
	SECRET_LEN = 32,
	SECRET_TEXT_MIN = 32,
	SECRET_TEXT_MAX = 1024,
	SECRET_RANDOM_LEN = 2 * SECRET_LEN,
};

struct secret_opts {
	const char *text; /* the secret itself; "" = read a file */
	const char *file; /* "" = data_dir/secret */
	const char *data_dir;
	bool may_create; /* generate data_dir/secret if missing */
	bool check_only; /* succeed without generating it */
};

/* Return text without surrounding white space. */
struct tally_bytes secret_trim(struct tally_bytes text);
/* Derive the key from a secret. Fails with TALLY_EINVAL if it is too short or
 * too long; where names its origin for the message. */
int secret_derive(struct tally_bytes text, const char *where,
    uint8_t key[SECRET_LEN], struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Generate a secret of hexadecimal digits. */
void secret_generate(char out[SECRET_RANDOM_LEN + 1]);

/* Load the secret and derive a key of SECRET_LEN bytes. Release *out_key with
 * secret_free(). Returns TALLY_ENOTFOUND if the file is missing. */
int secret_load(const struct secret_opts *opts, uint8_t **out_key,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Load the previous secret from FILE.old. *out_key is NULL if there is none. */
int secret_load_old(const struct secret_opts *opts, uint8_t **out_key,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void secret_free(uint8_t *key);

#endif
