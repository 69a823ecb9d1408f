/* SPDX-License-Identifier: Apache-2.0
 *
 * Finding S3 credentials and settings where the AWS SDKs find them. Any thread;
 * all functions block. No message contains a secret.
 */
#ifndef TALLY_OBJECT_CREDENTIALS_H
#define TALLY_OBJECT_CREDENTIALS_H

#include "base/clock.h"
#include "object/object_store.h"
#include "object/xml.h"

struct s3_credentials {
	char id[256];
	char secret[256];
	char token[S3_XML_TEXT_MAX]; /* or "" */
	tally_nsec expires_ns;       /* real time, or 0 */
};

/* Return value, else the environment variable, else fallback. An empty string
 * counts as absent. */
const char *s3_setting(
    const char *value, const char *variable, const char *fallback);
/* Return a setting of the selected profile, which the caller frees, or NULL. */
char *s3_profile_setting(const struct object_store_opts *opts, const char *key);

/* Copy the keys that the environment gives; out->id is empty if there
 * are none. Returns TALLY_EINVAL if they are incomplete or malformed. */
int s3_credentials_fixed(
    struct s3_credentials *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Update *keys from the other sources, given the region and the cancellation
 * callback in opts. With was_rejected, the server has refused *keys, and they
 * are not taken from the cache again. Returns TALLY_EPERM if there are no
 * credentials, TALLY_ECONN if a retry may help, or TALLY_EINTR. */
int s3_credentials_find(const struct object_store_opts *opts, bool was_rejected,
    struct s3_credentials *keys, struct tally_errmsg *msg) TALLY_MUST_CHECK;

bool s3_credentials_equal(
    const struct s3_credentials *a, const struct s3_credentials *b);

/* --- Sources of temporary credentials (credential_sources.c) */

/* Validate and copy keys. token and expiry (RFC 3339) may be NULL or empty. */
int s3_credentials_set(struct s3_credentials *out, const char *id,
    const char *secret, const char *token, const char *expiry,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* `where` is a command, the path of a token, or a URL, respectively. */
typedef int s3_source_fn(const char *where,
    const struct object_store_opts *opts, struct s3_credentials *out,
    struct tally_errmsg *msg);
s3_source_fn s3_from_process, s3_from_web_identity, s3_from_container,
    s3_from_instance;

#endif
