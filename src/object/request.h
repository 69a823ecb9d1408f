/* SPDX-License-Identifier: Apache-2.0
 *
 * Signed requests to one S3 bucket (sigv4.h), through libcurl, with retries.
 * A client is used by one thread at a time.
 */
#ifndef TALLY_OBJECT_REQUEST_H
#define TALLY_OBJECT_REQUEST_H

#include "base/libcurl.h"
#include "object/object_store.h"

#define S3_UNKNOWN UINT64_MAX

struct s3_client;

struct s3_request {
	const char *method;
	const char *name; /* below the client's prefix; NULL for the bucket */
	/* Name and value pairs, sorted by name as the signature requires, and
	 * terminated by a NULL name. Pairs with a NULL value are omitted. */
	const char *query[5][2];
	const char *header; /* one additional header line, or NULL */
	struct tally_bytes body;
	struct tally_buf *response; /* a successful body is appended, if set */

	/* Results. */
	long status;
	uint64_t content_length; /* or S3_UNKNOWN */
	char content_range[80];
	bool is_delimited; /* a truncated body would have been noticed */
	bool may_be_cold;  /* the object is in an archive class or tier */
};

/* Create a client for s3://BUCKET[/PREFIX]. Returns TALLY_EINVAL for invalid
 * settings, or TALLY_ENOTSUP if libcurl cannot be loaded. */
int s3_client_new(const char *url, const struct object_store_opts *opts,
    struct s3_client **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
void s3_client_free(struct s3_client *c);

/* Return the key prefix, which is empty or ends with a slash. */
const char *s3_client_prefix(const struct s3_client *c);

/* Return the URL of one of Amazon's services, which the caller frees. */
char *s3_amazon_url(const char *service, const char *region);
/* Append text to url in the percent-encoding that signatures require. */
void s3_put_encoded(struct tally_buf *url, const char *text, bool is_path);
/* Report whether objects of a storage class must be thawed to be read. */
bool s3_is_archive_class(const char *name);
/* Parse a decimal number of bytes. */
bool s3_parse_size(const char *text, uint64_t *out);

/* Like curl_easy_perform(), with limit_ms as the value of the timeout option
 * `limit`. The lookup of the host does not count towards it. */
CURLcode s3_perform(CURL *h, CURLoption limit, long limit_ms);

/* Send r and wait for the response. Returns the errors of object_store.h,
 * TALLY_EEXIST for status 412, TALLY_ERANGE for 416,
 * or TALLY_ENOTSUP for 501. */
int s3_send(
    struct s3_client *c, struct s3_request *r, struct tally_errmsg *msg);

#endif
