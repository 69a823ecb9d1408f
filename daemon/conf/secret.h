/* SPDX-License-Identifier: Apache-2.0
 *
 * The instance secret: what all nodes of a cluster know and nobody else. It is
 * a text of at least SECRET_TEXT_MIN characters in the configuration or in a
 * file; the key that peer links use is its BLAKE2b-256. From the moment that
 * it is read the process leaves no core dumps, and the key is never swapped if
 * that can be had.
 */
#ifndef TALLY_DAEMON_CONF_SECRET_H
#define TALLY_DAEMON_CONF_SECRET_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

enum { SECRET_LEN = 32, SECRET_TEXT_MIN = 32, SECRET_TEXT_MAX = 1024 };

struct secret_opts {
	const char *text; /* from the configuration, "" = in a file */
	const char *file; /* "" = data_dir/secret */
	const char *data_dir;
	bool may_create; /* data_dir/secret, if it is not there */
};

/* *out_key has SECRET_LEN bytes; give it to secret_free. */
int secret_load(const struct secret_opts *opts, uint8_t **out_key,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* The one before, from the same file with ".old" behind its name: NULL if there
 * is none. */
int secret_load_old(const struct secret_opts *opts, uint8_t **out_key,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void secret_free(uint8_t *key);

#endif
