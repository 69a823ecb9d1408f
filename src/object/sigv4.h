/* SPDX-License-Identifier: Apache-2.0
 *
 * AWS Signature Version 4 for S3 ("Authenticating Requests: Using the
 * Authorization Header", Amazon S3 API Reference). libcurl can sign for S3 only
 * since 7.86, which RHEL 9 and Ubuntu 22.04 lack.
 */
#ifndef TALLY_OBJECT_SIGV4_H
#define TALLY_OBJECT_SIGV4_H

#include "object/credentials.h"

struct sigv4_request {
	const char *method;
	const char *target;    /* path and query, both in canonical form */
	char *const *headers;  /* "Name: value", sorted by name; NULL ends it */
	const char *body_hash; /* SHA-256, in hexadecimal */
	const char *time;      /* 20130524T000000Z, as in x-amz-date */
	const char *region;
};

/* Return the Authorization header line, which the caller frees. */
char *sigv4_sign(
    const struct sigv4_request *r, const struct s3_credentials *keys);

#endif
