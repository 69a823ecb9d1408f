/* SPDX-License-Identifier: Apache-2.0
 *
 * S3 settings, request signing, error classification and retries.
 */
#include <config.h>

#include "object/request.h"

#include <inttypes.h>
#include <poll.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>

#include "base/breaker.h"
#include "base/clock.h"
#include "base/libcurl.h"
#include "base/mem.h"
#include "object/xml.h"

#define NAME_CHARS                                                             \
	"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._"

enum {
	DEFAULT_ATTEMPTS = 8,
	BACKOFF_FIRST_MS = 100,
	BACKOFF_MAX_MS = 5000,
	CONNECT_TIMEOUT_S = 5,
	STALL_TIMEOUT_S = 30,
	TEXT_MAX = 64 << 10, /* bytes of a URL, header or error document */
};

struct s3_client {
	CURL *curl;
	char *bucket;
	char *prefix;
	char *base_url;     /* of the bucket, without a trailing slash */
	char *token_header; /* or NULL */
	unsigned attempts;
	bool (*is_cancelled)(void *arg);
	void *arg;

	/* The current attempt. */
	struct s3_request *request;
	struct tally_buf error_body;
	char curl_error[CURL_ERROR_SIZE];
};

/* Return value, else the environment variable, else fallback. */
static const char *setting(
    const char *value, const char *variable, const char *fallback)
{
	if (!value || !value[0])
		value = getenv(variable);
	return value && value[0] ? value : fallback;
}

static int trimmed_length(const char *path)
{
	size_t len = strlen(path);

	while (len > 0 && path[len - 1] == '/')
		len--;
	return (int)len;
}

static int parse_url(
    struct s3_client *c, const char *url, struct tally_errmsg *msg)
{
	const char *bucket = url + strlen("s3://");
	const char *prefix = bucket + strspn(bucket, NAME_CHARS);
	int len;

	if (prefix == bucket || (*prefix && *prefix != '/') ||
	    strstr(prefix, "/.") || strstr(prefix, "//") ||
	    strlen(url) > OBJECT_NAME_MAX)
		return tally_fail(msg, TALLY_EINVAL,
		    "invalid S3 location \"%s\"; use s3://BUCKET[/PREFIX]",
		    url);
	c->bucket = tally_memdup(bucket, (size_t)(prefix - bucket));
	prefix += *prefix == '/';
	len = trimmed_length(prefix);
	c->prefix = tally_format("%.*s%s", len, prefix, len ? "/" : "");
	return 0;
}

static int set_endpoint(struct s3_client *c,
    const struct object_store_opts *opts, struct tally_errmsg *msg)
{
	const char *endpoint = setting(opts->endpoint, "AWS_ENDPOINT_URL_S3",
	    setting(NULL, "AWS_ENDPOINT_URL", NULL));
	const char *region = setting(opts->region, "AWS_REGION",
	    setting(NULL, "AWS_DEFAULT_REGION", "us-east-1"));
	char *scope;

	if (region[strspn(region, NAME_CHARS)])
		return tally_fail(
		    msg, TALLY_EINVAL, "invalid S3 region \"%s\"", region);
	if (endpoint && strncmp(endpoint, "http://", 7) &&
	    strncmp(endpoint, "https://", 8))
		return tally_fail(msg, TALLY_EINVAL,
		    "S3 endpoint \"%s\" must start with https:// or http://",
		    endpoint);
	if (endpoint)
		c->base_url = tally_format(
		    "%.*s/%s", trimmed_length(endpoint), endpoint, c->bucket);
	else if (strchr(c->bucket, '.')) /* No wildcard certificate matches. */
		c->base_url = tally_format(
		    "https://s3.%s.amazonaws.com/%s", region, c->bucket);
	else
		c->base_url = tally_format(
		    "https://%s.s3.%s.amazonaws.com", c->bucket, region);
	scope = tally_format("aws:amz:%s:s3", region);
	libcurl.easy_setopt(c->curl, CURLOPT_AWS_SIGV4, scope);
	free(scope);
	return 0;
}

static int set_credentials(struct s3_client *c,
    const struct object_store_opts *opts, struct tally_errmsg *msg)
{
	const char *id = setting(opts->access_key, "AWS_ACCESS_KEY_ID", NULL);
	const char *secret =
	    setting(opts->secret_key, "AWS_SECRET_ACCESS_KEY", NULL);
	const char *token = setting(NULL, "AWS_SESSION_TOKEN", NULL);
	const char *bundle = setting(NULL, "AWS_CA_BUNDLE", NULL);

	if (!id || !secret)
		return tally_fail(msg, TALLY_EINVAL,
		    "no credentials for s3://%s; set AWS_ACCESS_KEY_ID and "
		    "AWS_SECRET_ACCESS_KEY",
		    c->bucket);
	libcurl.easy_setopt(c->curl, CURLOPT_USERNAME, id);
	libcurl.easy_setopt(c->curl, CURLOPT_PASSWORD, secret);
	/* The token belongs to the credentials in the environment. */
	if (token && id != opts->access_key)
		c->token_header =
		    tally_format("x-amz-security-token: %s", token);
	if (bundle)
		libcurl.easy_setopt(c->curl, CURLOPT_CAINFO, bundle);
	return 0;
}

static int set_attempts(
    struct s3_client *c, unsigned attempts, struct tally_errmsg *msg)
{
	const char *text = setting(NULL, "AWS_MAX_ATTEMPTS", NULL);
	unsigned long n;
	char *end;

	c->attempts = attempts ? attempts : DEFAULT_ATTEMPTS;
	if (attempts || !text)
		return 0;
	n = strtoul(text, &end, 10);
	if (*end || n < 1 || n > 1000)
		return tally_fail(msg, TALLY_EINVAL,
		    "AWS_MAX_ATTEMPTS must be a number from 1 to 1000");
	c->attempts = (unsigned)n;
	return 0;
}

static bool is_cancelled(const struct s3_client *c)
{
	return c->is_cancelled && c->is_cancelled(c->arg);
}

static int on_progress(void *arg, curl_off_t to_receive, curl_off_t received,
    curl_off_t to_send, curl_off_t sent)
{
	(void)to_receive, (void)received, (void)to_send, (void)sent;
	return is_cancelled(arg);
}

static size_t on_body(char *p, size_t size, size_t n, void *arg)
{
	struct s3_client *c = arg;
	struct s3_request *r = c->request;

	libcurl.easy_getinfo(c->curl, CURLINFO_RESPONSE_CODE, &r->status);
	if (r->status / 100 != 2 || !r->response) {
		tally_buf_put(&c->error_body, p, size * n);
		return n;
	}
	tally_buf_put(r->response, p, size * n);
	return r->response->err ? 0 : n;
}

static void set_transfer_options(struct s3_client *c)
{
	CURL *h = c->curl;

	libcurl.easy_setopt(h, CURLOPT_NOSIGNAL, 1L);
	libcurl.easy_setopt(h, CURLOPT_USERAGENT, "tallyfs/" PACKAGE_VERSION);
	libcurl.easy_setopt(h, CURLOPT_ERRORBUFFER, c->curl_error);
	libcurl.easy_setopt(h, CURLOPT_CONNECTTIMEOUT, (long)CONNECT_TIMEOUT_S);
	libcurl.easy_setopt(h, CURLOPT_LOW_SPEED_LIMIT, 1L);
	libcurl.easy_setopt(h, CURLOPT_LOW_SPEED_TIME, (long)STALL_TIMEOUT_S);
	libcurl.easy_setopt(h, CURLOPT_WRITEFUNCTION, on_body);
	libcurl.easy_setopt(h, CURLOPT_WRITEDATA, c);
	libcurl.easy_setopt(h, CURLOPT_XFERINFOFUNCTION, on_progress);
	libcurl.easy_setopt(h, CURLOPT_XFERINFODATA, c);
	libcurl.easy_setopt(h, CURLOPT_NOPROGRESS, 0L);
}

int s3_client_new(const char *url, const struct object_store_opts *opts,
    struct s3_client **out, struct tally_errmsg *msg)
{
	struct s3_client *c;
	int err = libcurl_load(msg);

	if (err)
		return err;
	c = tally_new(struct s3_client);
	c->is_cancelled = opts->is_cancelled;
	c->arg = opts->arg;
	tally_buf_init(&c->error_body, TEXT_MAX);
	c->curl = libcurl.easy_init();
	if (!c->curl)
		err =
		    tally_fail(msg, TALLY_ENOMEM, "cannot create an S3 client");
	if (!err)
		err = parse_url(c, url, msg);
	if (!err)
		err = set_endpoint(c, opts, msg);
	if (!err)
		err = set_credentials(c, opts, msg);
	if (!err)
		err = set_attempts(c, opts->attempts, msg);
	if (err) {
		s3_client_free(c);
		return err;
	}
	set_transfer_options(c);
	*out = c;
	return 0;
}

void s3_client_free(struct s3_client *c)
{
	libcurl.easy_cleanup(c->curl);
	tally_buf_fini(&c->error_body);
	free(c->bucket);
	free(c->prefix);
	free(c->base_url);
	free(c->token_header);
	free(c);
}

const char *s3_client_prefix(const struct s3_client *c)
{
	return c->prefix;
}

/* libcurl 7.88 signs the URL as written, so it must be in canonical form. */
static void put_encoded(struct tally_buf *url, const char *text, bool is_path)
{
	for (; *text; text++) {
		if (strchr(NAME_CHARS "~", *text) || (is_path && *text == '/'))
			tally_buf_put(url, text, 1);
		else
			tally_buf_printf(url, "%%%02X", (uint8_t)*text);
	}
}

static int set_url(struct s3_client *c, const struct s3_request *r)
{
	struct tally_buf url;
	char separator = '?';
	int err;

	tally_buf_init(&url, TEXT_MAX);
	tally_buf_printf(&url, "%s/", c->base_url);
	if (r->name) {
		put_encoded(&url, c->prefix, true);
		put_encoded(&url, r->name, true);
	}
	for (size_t i = 0; r->query[i][0]; i++) {
		if (!r->query[i][1])
			continue;
		tally_buf_printf(&url, "%c%s=", separator, r->query[i][0]);
		put_encoded(&url, r->query[i][1], false);
		separator = '&';
	}
	tally_buf_u8(&url, 0);
	err = url.err;
	if (!err && libcurl.easy_setopt(c->curl, CURLOPT_URL, url.p))
		err = TALLY_ENOMEM;
	tally_buf_fini(&url);
	return err;
}

/* The payload hash is signed, so the server also detects a corrupted upload. */
static int set_headers(
    struct s3_client *c, const struct s3_request *r, struct curl_slist **list)
{
	uint8_t hash[crypto_hash_sha256_BYTES];
	char hash_header[128] = "x-amz-content-sha256: ";
	const char *lines[] = {hash_header,
	    "Content-Type: application/octet-stream", c->token_header,
	    r->header};

	crypto_hash_sha256(hash, r->body.p, r->body.len);
	sodium_bin2hex(hash_header + strlen(hash_header), 2 * sizeof(hash) + 1,
	    hash, sizeof(hash));
	for (size_t i = 0; i < sizeof(lines) / sizeof(*lines); i++) {
		struct curl_slist *longer =
		    lines[i] ? libcurl.slist_append(*list, lines[i]) : *list;

		if (!longer)
			return TALLY_ENOMEM;
		*list = longer;
	}
	libcurl.easy_setopt(c->curl, CURLOPT_HTTPHEADER, *list);
	return 0;
}

static void set_method(CURL *h, const struct s3_request *r)
{
	libcurl.easy_setopt(h, CURLOPT_NOBODY, 0L);
	libcurl.easy_setopt(
	    h, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)r->body.len);
	libcurl.easy_setopt(
	    h, CURLOPT_POSTFIELDS, r->body.len ? (const char *)r->body.p : "");
	if (strcmp(r->method, "PUT") && strcmp(r->method, "POST"))
		libcurl.easy_setopt(h, CURLOPT_HTTPGET, 1L);
	if (!strcmp(r->method, "HEAD"))
		libcurl.easy_setopt(h, CURLOPT_NOBODY, 1L);
	libcurl.easy_setopt(h, CURLOPT_CUSTOMREQUEST, r->method);
}

bool s3_parse_size(const char *text, uint64_t *out)
{
	size_t digits = strspn(text, "0123456789");

	*out = strtoull(text, NULL, 10);
	return digits > 0 && digits < 20 && !text[digits];
}

static const char *response_header(CURL *h, const char *name)
{
	struct curl_header *header;

	if (libcurl.easy_header(h, name, 0, CURLH_HEADER, -1, &header))
		return "";
	return header->value;
}

/* Translate an error response. TALLY_ECONN marks transient errors. */
static int status_error(
    long status, struct tally_bytes body, struct tally_errmsg *msg)
{
	char code[S3_XML_TEXT_MAX], text[S3_XML_TEXT_MAX];
	int err = TALLY_EIO;

	s3_xml_find(body, "Code", code);
	s3_xml_find(body, "Message", text);
	if (status == 404 && (!code[0] || !strcmp(code, "NoSuchKey")))
		err = TALLY_ENOTFOUND;
	else if (status == 401 || status == 403)
		err = TALLY_EPERM;
	else if (status == 412)
		err = TALLY_EEXIST;
	else if (status == 416)
		err = TALLY_ERANGE;
	else if (status == 507)
		err = TALLY_EFULL;
	else if (status == 501 || !strcmp(code, "NotImplemented"))
		err = TALLY_ENOTSUP;
	else if (status >= 500 || status == 200 || status == 408 ||
		 status == 409 || status == 429 ||
		 !strcmp(code, "RequestTimeout"))
		err = TALLY_ECONN;
	return tally_fail(msg, err, "HTTP %ld %s%s%s", status, code,
	    text[0] ? ": " : "", text);
}

static int attempt(struct s3_client *c, struct tally_errmsg *msg)
{
	struct s3_request *r = c->request;
	char text[S3_XML_TEXT_MAX];
	CURLcode rc;

	tally_buf_reset(&c->error_body);
	rc = libcurl.easy_perform(c->curl);
	if (rc == CURLE_ABORTED_BY_CALLBACK)
		return tally_fail(msg, TALLY_EINTR, "cancelled");
	if (r->response && r->response->err)
		return tally_fail(msg, r->response->err, "response too large");
	if (rc)
		return tally_fail(msg, TALLY_ECONN, "%s",
		    c->curl_error[0] ? c->curl_error
				     : libcurl.easy_strerror(rc));
	libcurl.easy_getinfo(c->curl, CURLINFO_RESPONSE_CODE, &r->status);
	if (r->status / 100 != 2)
		return status_error(
		    r->status, tally_buf_bytes(&c->error_body), msg);
	/* CompleteMultipartUpload can fail after it has sent status 200. */
	if (r->response && !strcmp(r->method, "POST") &&
	    s3_xml_find(tally_buf_bytes(r->response), "Error", text))
		return status_error(
		    r->status, tally_buf_bytes(r->response), msg);
	r->content_length =
	    strtoull(response_header(c->curl, "Content-Length"), NULL, 10);
	snprintf(
	    r->etag, sizeof(r->etag), "%s", response_header(c->curl, "ETag"));
	return 0;
}

/* Wait for between half of delay_ms and all of it. */
static int back_off(
    const struct s3_client *c, unsigned delay_ms, struct tally_errmsg *msg)
{
	tally_msec end_ms = tally_clock_mono_ms() + delay_ms -
			    randombytes_uniform(delay_ms / 2);

	while (tally_clock_mono_ms() < end_ms) {
		if (is_cancelled(c))
			return tally_fail(msg, TALLY_EINTR, "cancelled");
		poll(NULL, 0, BACKOFF_FIRST_MS / 2);
	}
	return 0;
}

/* Make an attempt if the circuit breaker allows it. An open breaker counts as a
 * transient error, so that a request with enough attempts outlasts it. */
static int attempt_if_allowed(
    struct s3_client *c, bool *was_sent, struct tally_errmsg *msg)
{
	struct breaker_view v;

	if (breaker_allow(BREAKER_S3)) {
		*was_sent = true;
		return attempt(c, msg);
	}
	breaker_view(BREAKER_S3, &v);
	if (v.state == BREAKER_TRIPPED)
		return tally_fail(msg, TALLY_EAGAIN,
		    "the circuit breaker is tripped; run `tally breaker reset "
		    "s3` on this node");
	if (*was_sent) /* msg has the server's error */
		return TALLY_ECONN;
	return tally_fail(msg, TALLY_ECONN,
	    "the circuit breaker is open, because the server was unavailable "
	    "for the last %" PRIu64 " requests",
	    v.consecutive_failures);
}

int s3_send(struct s3_client *c, struct s3_request *r, struct tally_errmsg *msg)
{
	struct curl_slist *headers = NULL;
	size_t initial_len = r->response ? r->response->len : 0;
	unsigned attempts = r->no_retry ? 1 : c->attempts;
	unsigned delay_ms = BACKOFF_FIRST_MS;
	bool was_sent = false;
	int err = set_url(c, r);

	if (!err)
		err = set_headers(c, r, &headers);
	if (err)
		tally_fail(msg, err, "%s", tally_err_text(err));
	set_method(c->curl, r);
	c->request = r;
	while (!err && (err = attempt_if_allowed(c, &was_sent, msg))) {
		if (r->response)
			r->response->len = initial_len;
		if (err == TALLY_ECONN && --attempts > 0)
			err = back_off(c, delay_ms, msg);
		delay_ms = delay_ms < BACKOFF_MAX_MS / 2 ? 2 * delay_ms
							 : BACKOFF_MAX_MS;
	}
	if (was_sent && err != TALLY_EINTR && err != TALLY_EAGAIN)
		breaker_record(BREAKER_S3, err != TALLY_ECONN);
	libcurl.slist_free_all(headers);
	if (err)
		tally_fail_prefix(msg, "%s s3://%s/%s%s", r->method, c->bucket,
		    c->prefix, r->name ? r->name : "");
	return err;
}
