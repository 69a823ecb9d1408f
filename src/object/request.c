/* SPDX-License-Identifier: Apache-2.0
 *
 * S3 settings, request signing, error classification and retries.
 */
#include <config.h>

#include "object/request.h"

#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/backoff.h"
#include "base/breaker.h"
#include "base/clock.h"
#include "base/libcurl.h"
#include "base/mem.h"
#include "base/openssl.h"
#include "object/credentials.h"
#include "object/sigv4.h"
#include "object/xml.h"

#define NAME_CHARS                                                             \
	"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._"
#define LABEL_CHARS "abcdefghijklmnopqrstuvwxyz0123456789-"

enum {
	DEFAULT_ATTEMPTS = 8,
	BACKOFF_FIRST_MS = 100,
	BACKOFF_MAX_MS = 5000,
	CONNECT_TIMEOUT_MS = 5000,
	LOOKUP_TIMEOUT_MS = 60000,
	RETRY_AFTER_MAX_S = 60,
	STALL_TIMEOUT_S = 30,
	STALL_BYTES_PER_S = 1024, /* anything slower is no progress */
	STALL_ATTEMPTS = 4,       /* that a stalled attempt counts as */
	HEADERS_MAX = 8,
	TEXT_MAX = 64 << 10, /* bytes of a URL, header or error document */
};

struct s3_client {
	CURL *curl;
	char *bucket;
	char *prefix;
	char *base_url;    /* of the bucket, without a trailing slash */
	char *virtual_url; /* replaces it if the server demands that; or NULL */
	char *region, *credentials_file;
	struct object_store_opts opts; /* of the strings, only region is set */
	unsigned throttled_attempts;
	struct s3_credentials keys;
	bool has_fixed_keys;

	/* The current request. */
	struct s3_request *request;
	struct tally_buf url;
	char body_hash[2 * crypto_hash_sha256_BYTES + 1], checksum_header[128];
	bool was_sent;
	/* Its current attempt. */
	struct tally_buf error_body;
	struct tally_buf headers; /* of the response; NUL ends each */
	char curl_error[CURL_ERROR_SIZE];
	struct outcome {
		bool is_throttled, is_stalled, has_bad_keys, needs_virtual_host;
		curl_off_t retry_after_s;
	} outcome;
};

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

char *s3_amazon_url(const char *service, const char *region)
{
	/* The start of a region's name, and the domain of its partition. */
	static const char *const partitions[][2] = {{"cn-", "amazonaws.com.cn"},
	    {"eusc-", "amazonaws.eu"}, {"us-iso-", "c2s.ic.gov"},
	    {"us-isob-", "sc2s.sgov.gov"}, {"eu-isoe-", "cloud.adc-e.uk"},
	    {"us-isof-", "csp.hci.ic.gov"}, {"", "amazonaws.com"}};
	size_t i = 0;

	while (strncmp(region, partitions[i][0], strlen(partitions[i][0])))
		i++;
	return tally_format(
	    "https://%s.%s.%s", service, region, partitions[i][1]);
}

static bool is_among(const char *code, const char *const *list)
{
	while (*list && strcmp(*list, code))
		list++;
	return *list != NULL;
}

/* Return the URL that has the bucket in its host name, or NULL if there can be
 * none. No wildcard certificate matches a bucket with a dot. */
static char *make_virtual_url(const char *server, const char *bucket)
{
	const char *at = strrchr(server, '@');
	const char *host = at ? at + 1 : strstr(server, "://") + 3;
	const bool is_address =
	    *host == '[' || strspn(host, "0123456789.") == strcspn(host, ":/");
	const bool is_tls = !strncmp(server, "https", 5);

	if (is_address ||
	    bucket[strspn(bucket, is_tls ? LABEL_CHARS : LABEL_CHARS ".")])
		return NULL;
	return tally_format(
	    "%.*s%s.%s", (int)(host - server), server, bucket, host);
}

static void use_virtual_host(struct s3_client *c)
{
	free(c->base_url);
	c->base_url = c->virtual_url;
	c->virtual_url = NULL;
}

/* As in the AWS CLI, only Amazon's buckets are virtual hosts by default. */
static int set_endpoint(struct s3_client *c, const char *endpoint,
    const char *style, struct tally_errmsg *msg)
{
	static const char *const styles[] = {"auto", "path", "virtual", NULL};
	const char *region = c->region;
	char *server;

	if (region[strspn(region, NAME_CHARS)])
		return tally_fail(
		    msg, TALLY_EINVAL, "invalid S3 region \"%s\"", region);
	if (endpoint && strncmp(endpoint, "http://", 7) &&
	    strncmp(endpoint, "https://", 8))
		return tally_fail(msg, TALLY_EINVAL,
		    "S3 endpoint \"%s\" must start with https:// or http://",
		    strchr(endpoint, '@') ? strrchr(endpoint, '@') + 1
					  : endpoint);
	if (style && !is_among(style, styles))
		return tally_fail(msg, TALLY_EINVAL,
		    "addressing_style in the AWS profile must be auto, path or virtual");
	server = endpoint
		     ? tally_memdup(endpoint, (size_t)trimmed_length(endpoint))
		     : s3_amazon_url("s3", region);
	c->base_url = tally_format("%s/%s", server, c->bucket);
	if (!style || strcmp(style, "path"))
		c->virtual_url = make_virtual_url(server, c->bucket);
	if (c->virtual_url &&
	    (!endpoint || (style && !strcmp(style, "virtual"))))
		use_virtual_host(c);
	free(server);
	return 0;
}

static int set_server(struct s3_client *c, const struct object_store_opts *opts,
    struct tally_errmsg *msg)
{
	const char *bundle = s3_setting(NULL, "AWS_CA_BUNDLE", NULL);
	/* Keys in the environment may be for another server than
	 * the profile's. */
	const bool uses_profile = !c->has_fixed_keys || getenv("AWS_PROFILE");
	char *region = uses_profile ? s3_profile_setting(opts, "region") : NULL;
	char *endpoint = s3_profile_setting(opts, "endpoint_url");
	/* A profile without a server is the only place to choose a style. */
	char *style = uses_profile || !endpoint
			  ? s3_profile_setting(opts, "addressing_style")
			  : NULL;
	int err;

	c->opts.region = c->region =
	    tally_strdup(s3_setting(opts->region, "AWS_REGION",
		s3_setting(NULL, "AWS_DEFAULT_REGION",
		    region ? region : "us-east-1")));
	err = set_endpoint(c,
	    s3_setting(opts->endpoint, "AWS_ENDPOINT_URL_S3",
		s3_setting(
		    NULL, "AWS_ENDPOINT_URL", uses_profile ? endpoint : NULL)),
	    style, msg);
	if (bundle)
		libcurl.easy_setopt(c->curl, CURLOPT_CAINFO, bundle);
	free(region);
	free(endpoint);
	free(style);
	return err;
}

static int set_attempts(
    struct s3_client *c, unsigned attempts, struct tally_errmsg *msg)
{
	const char *text = s3_setting(NULL, "AWS_MAX_ATTEMPTS", NULL);
	uint64_t n = DEFAULT_ATTEMPTS;

	if (text && (!s3_parse_size(text, &n) || n < 1 || n > 1000))
		return tally_fail(msg, TALLY_EINVAL,
		    "AWS_MAX_ATTEMPTS must be a number from 1 to 1000");
	c->opts.attempts = attempts ? attempts : (unsigned)n;
	c->throttled_attempts = attempts > n ? attempts : (unsigned)n;
	return 0;
}

static bool is_cancelled(const struct s3_client *c)
{
	return c->opts.is_cancelled && c->opts.is_cancelled(c->opts.arg);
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

static size_t on_header(char *p, size_t size, size_t n, void *arg)
{
	struct s3_client *c = arg;
	size_t len = size * n;

	while (len > 0 && (uint8_t)p[len - 1] <= ' ')
		len--;
	/* A proxy's response, or "100 Continue", may precede the final one. */
	if (len > 5 && !memcmp(p, "HTTP/", 5))
		tally_buf_reset(&c->headers);
	tally_buf_printf(&c->headers, "%.*s%c", (int)len, p, 0);
	return c->headers.err ? 0 : n;
}

/* Most clients are short-lived, so they share the results of their lookups. */
static CURLSH *dns_cache;
static pthread_mutex_t share_locks[CURL_LOCK_DATA_LAST];

static void on_lock(CURL *, curl_lock_data data, curl_lock_access, void *)
{
	pthread_mutex_lock(&share_locks[data]);
}

static void on_unlock(CURL *, curl_lock_data data, void *)
{
	pthread_mutex_unlock(&share_locks[data]);
}

static void create_dns_cache(void)
{
	for (int i = 0; i < CURL_LOCK_DATA_LAST; i++)
		pthread_mutex_init(&share_locks[i], nullptr);
	dns_cache = libcurl.share_init();
	libcurl.share_setopt(dns_cache, CURLSHOPT_LOCKFUNC, on_lock);
	libcurl.share_setopt(dns_cache, CURLSHOPT_UNLOCKFUNC, on_unlock);
	libcurl.share_setopt(dns_cache, CURLSHOPT_SHARE, CURL_LOCK_DATA_DNS);
}

static void set_transfer_options(struct s3_client *c)
{
	static pthread_once_t once = PTHREAD_ONCE_INIT;
	CURL *h = c->curl;

	pthread_once(&once, create_dns_cache);
	libcurl.easy_setopt(h, CURLOPT_SHARE, dns_cache);
	libcurl.easy_setopt(h, CURLOPT_NOSIGNAL, 1L);
	libcurl.easy_setopt(h, CURLOPT_USERAGENT, "tallyfs/" PACKAGE_VERSION);
	libcurl.easy_setopt(h, CURLOPT_ERRORBUFFER, c->curl_error);
	libcurl.easy_setopt(h, CURLOPT_LOW_SPEED_TIME, (long)c->opts.stall_s);
	libcurl.easy_setopt(h, CURLOPT_WRITEFUNCTION, on_body);
	libcurl.easy_setopt(h, CURLOPT_WRITEDATA, c);
	libcurl.easy_setopt(h, CURLOPT_HEADERFUNCTION, on_header);
	libcurl.easy_setopt(h, CURLOPT_HEADERDATA, c);
	libcurl.easy_setopt(h, CURLOPT_XFERINFOFUNCTION, on_progress);
	libcurl.easy_setopt(h, CURLOPT_XFERINFODATA, c);
	libcurl.easy_setopt(h, CURLOPT_NOPROGRESS, 0L);
}

int s3_client_new(const char *url, const struct object_store_opts *opts,
    struct s3_client **out, struct tally_errmsg *msg)
{
	struct s3_client *c;
	int err = libcurl_load(msg);

	if (err || (err = openssl_load(msg)))
		return err;
	c = tally_new(struct s3_client);
	c->opts.is_cancelled = opts->is_cancelled;
	c->opts.arg = opts->arg;
	c->opts.credentials_file = c->credentials_file =
	    tally_strdup(opts->credentials_file ? opts->credentials_file : "");
	c->opts.refuses_process = opts->refuses_process;
	c->opts.stall_s = opts->stall_s ? opts->stall_s : STALL_TIMEOUT_S;
	tally_buf_init(&c->url, TEXT_MAX);
	tally_buf_init(&c->headers, TEXT_MAX);
	tally_buf_init(&c->error_body, TEXT_MAX);
	c->curl = libcurl.easy_init();
	if (!c->curl)
		err =
		    tally_fail(msg, TALLY_ENOMEM, "cannot create an S3 client");
	if (!err)
		err = parse_url(c, url, msg);
	if (!err)
		err = s3_credentials_fixed(&c->keys, msg);
	c->has_fixed_keys = c->keys.id[0];
	if (!err)
		err = set_server(c, opts, msg);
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
	tally_buf_fini(&c->url);
	tally_buf_fini(&c->headers);
	tally_buf_fini(&c->error_body);
	free(c->bucket);
	free(c->prefix);
	free(c->base_url);
	free(c->virtual_url);
	free(c->region);
	free(c->credentials_file);
	sodium_memzero(&c->keys, sizeof(c->keys));
	free(c);
}

const char *s3_client_prefix(const struct s3_client *c)
{
	return c->prefix;
}

/* The URL is signed as written, so it must be in canonical form. */
void s3_put_encoded(struct tally_buf *url, const char *text, bool is_path)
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
	struct tally_buf *url = &c->url;
	char separator = '?';

	tally_buf_reset(url);
	tally_buf_printf(url, "%s/", c->base_url);
	if (r->name) {
		s3_put_encoded(url, c->prefix, true);
		s3_put_encoded(url, r->name, true);
	}
	for (size_t i = 0; r->query[i][0]; i++) {
		if (!r->query[i][1])
			continue;
		tally_buf_printf(url, "%c%s=", separator, r->query[i][0]);
		s3_put_encoded(url, r->query[i][1], false);
		separator = '&';
	}
	tally_buf_u8(url, 0);
	if (!url->err && libcurl.easy_setopt(c->curl, CURLOPT_URL, url->p))
		return TALLY_ENOMEM;
	return url->err;
}

/* The server verifies the signed hash. Object Lock also requires a checksum:
 * Content-MD5, which all servers accept, unless OpenSSL's policy forbids it. */
static int set_checksums(struct s3_client *c, struct tally_bytes body)
{
	uint8_t sha[crypto_hash_sha256_BYTES], md5[16], base64[48];
	bool has_md5;

	if (!openssl.EVP_Q_digest(
		NULL, "SHA256", NULL, body.p, body.len, sha, NULL))
		return TALLY_ENOMEM;
	sodium_bin2hex(c->body_hash, sizeof(c->body_hash), sha, sizeof(sha));
	c->checksum_header[0] = '\0';
	if (!body.len && strcmp(c->request->method, "PUT"))
		return 0;
	has_md5 = openssl.EVP_Q_digest(
	    NULL, "MD5", "-fips", body.p, body.len, md5, NULL);
	openssl.EVP_EncodeBlock(base64, has_md5 ? md5 : sha,
	    has_md5 ? (int)sizeof(md5) : (int)sizeof(sha));
	snprintf(c->checksum_header, sizeof(c->checksum_header), "%s: %s",
	    has_md5 ? "Content-MD5" : "x-amz-checksum-sha256", (char *)base64);
	return 0;
}

static int compare_lines(const void *a, const void *b)
{
	return strcasecmp(*(char *const *)a, *(char *const *)b);
}

/* Set lines to the header lines of an attempt, signed with the current keys,
 * and return their number. The caller frees them. lines must be all NULL. */
static size_t make_headers(struct s3_client *c, char *lines[HEADERS_MAX])
{
	const char *host = strstr((char *)c->url.p, "://") + 3;
	const char *target = strchrnul(host, '/');
	const char *user_end = memrchr(host, '@', (size_t)(target - host));
	const time_t now = time(NULL);
	char date[sizeof("20130524T000000Z")];
	const struct sigv4_request signed_part = {
	    c->request->method, target, lines, c->body_hash, date, c->region};
	struct tm tm;
	size_t n = 0;

	host = user_end ? user_end + 1 : host;
	strftime(date, sizeof(date), "%Y%m%dT%H%M%SZ", gmtime_r(&now, &tm));
	lines[n++] = tally_format("Host: %.*s", (int)(target - host), host);
	lines[n++] = tally_strdup("Content-Type: application/octet-stream");
	lines[n++] = tally_format("x-amz-content-sha256: %s", c->body_hash);
	lines[n++] = tally_format("x-amz-date: %s", date);
	if (c->keys.token[0])
		lines[n++] =
		    tally_format("x-amz-security-token: %s", c->keys.token);
	if (c->checksum_header[0])
		lines[n++] = tally_strdup(c->checksum_header);
	if (c->request->header)
		lines[n++] = tally_strdup(c->request->header);
	qsort(lines, n, sizeof(*lines), compare_lines);
	lines[n] = sigv4_sign(&signed_part, &c->keys);
	return n + 1;
}

static int refuse_socket(void *needs_connection, curl_socket_t, curlsocktype)
{
	*(bool *)needs_connection = true;
	return CURL_SOCKOPT_ERROR;
}

/* libcurl's timeouts include the lookup, which each dead name server delays by
 * up to five seconds. So the first transfer is patient, but may only reuse a
 * connection. If it needs a new one, it leaves the addresses in the handle's
 * cache for the second. */
CURLcode s3_perform(CURL *h, CURLoption limit, long limit_ms)
{
	bool needs_connection = false;
	CURLcode rc;

	libcurl.easy_setopt(h, limit, (long)LOOKUP_TIMEOUT_MS);
	libcurl.easy_setopt(h, CURLOPT_SOCKOPTFUNCTION, refuse_socket);
	libcurl.easy_setopt(h, CURLOPT_SOCKOPTDATA, &needs_connection);
	rc = libcurl.easy_perform(h);
	libcurl.easy_setopt(h, CURLOPT_SOCKOPTFUNCTION, nullptr);
	libcurl.easy_setopt(h, limit, limit_ms);
	return needs_connection ? libcurl.easy_perform(h) : rc;
}

static CURLcode perform(struct s3_client *c)
{
	char *lines[HEADERS_MAX] = {0};
	const size_t n = make_headers(c, lines);
	struct curl_slist *list = NULL, *longer;
	CURLcode rc = CURLE_OK;

	for (size_t i = 0; i < n; i++) {
		longer = libcurl.slist_append(list, lines[i]);
		if (longer)
			list = longer;
		else
			rc = CURLE_OUT_OF_MEMORY;
		free(lines[i]);
	}
	libcurl.easy_setopt(c->curl, CURLOPT_HTTPHEADER, list);
	c->curl_error[0] = '\0';
	if (!rc)
		rc = s3_perform(
		    c->curl, CURLOPT_CONNECTTIMEOUT_MS, CONNECT_TIMEOUT_MS);
	libcurl.slist_free_all(list);
	return rc;
}

static void set_method(CURL *h, const struct s3_request *r)
{
	libcurl.easy_setopt(h, CURLOPT_NOBODY, 0L);
	libcurl.easy_setopt(
	    h, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)r->body.len);
	libcurl.easy_setopt(
	    h, CURLOPT_POSTFIELDS, r->body.len ? (const char *)r->body.p : "");
	if (strcmp(r->method, "PUT"))
		libcurl.easy_setopt(h, CURLOPT_HTTPGET, 1L);
	if (!strcmp(r->method, "HEAD"))
		libcurl.easy_setopt(h, CURLOPT_NOBODY, 1L);
	libcurl.easy_setopt(h, CURLOPT_CUSTOMREQUEST, r->method);
	libcurl.easy_setopt(
	    h, CURLOPT_LOW_SPEED_LIMIT, (long)STALL_BYTES_PER_S);
}

bool s3_parse_size(const char *text, uint64_t *out)
{
	size_t digits = strspn(text, "0123456789");

	*out = strtoull(text, NULL, 10);
	return digits > 0 && digits < 20 && !text[digits];
}

static const char *response_header(const struct s3_client *c, const char *name)
{
	const size_t len = strlen(name);

	for (size_t at = 0; at < c->headers.len;) {
		const char *line = (const char *)c->headers.p + at;

		if (!strncasecmp(line, name, len) && line[len] == ':')
			return line + len + 1 + strspn(line + len + 1, " \t");
		at += strlen(line) + 1;
	}
	return "";
}

bool s3_is_archive_class(const char *name)
{
	static const char *const classes[] = {"GLACIER", "DEEP_ARCHIVE", NULL};

	return is_among(name, classes);
}

/* Status 404 may also mean that the bucket is missing. */
static bool is_object_missing(const struct s3_request *r, const char *code)
{
	if (!r->name || !strcmp(r->method, "PUT"))
		return false;
	return !code[0] || !strcmp(code, "NoSuchKey");
}

/* Translate an error response. TALLY_ECONN marks transient errors. */
static int classify(
    const struct s3_request *r, const char *code, struct outcome *out)
{
	static const char *const throttled[] = {"SlowDown", "Throttling",
	    "ThrottlingException", "RequestThrottled", "RequestLimitExceeded",
	    "TooManyRequests", NULL};
	static const char *const transient[] = {"RequestTimeout", "BadDigest",
	    "IncompleteBody", "XAmzContentSHA256Mismatch", NULL};
	static const char *const bad_keys[] = {
	    "ExpiredToken", "InvalidToken", "TokenRefreshRequired", NULL};
	/* Of Alibaba, Tencent, Huawei, Volcengine and CoreWeave. */
	static const char *const path_refused[] = {"SecondLevelDomainForbidden",
	    "PathStyleDomainForbidden", "VirtualHostDomainRequired",
	    "InvalidPathAccess", "PathStyleRequestNotAllowed", NULL};
	const long status = r->status;

	out->needs_virtual_host = is_among(code, path_refused);
	out->is_throttled =
	    status == 429 || status == 503 || is_among(code, throttled);
	if (out->is_throttled || is_among(code, transient))
		return TALLY_ECONN;
	if (!strcmp(code, "InvalidObjectState"))
		return TALLY_ECORRUPT;
	/* The response to HEAD has no body that could say ExpiredToken. */
	out->has_bad_keys = status == 401 || status == 403 ||
			    is_among(code, bad_keys) ||
			    (status == 400 && !strcmp(r->method, "HEAD"));
	if (out->has_bad_keys)
		return TALLY_EPERM;
	if (status == 404 && is_object_missing(r, code))
		return TALLY_ENOTFOUND;
	if (status == 412)
		return TALLY_EEXIST;
	if (status == 416)
		return TALLY_ERANGE;
	if (status == 507)
		return TALLY_EFULL;
	if (status == 501 || !strcmp(code, "NotImplemented"))
		return TALLY_ENOTSUP;
	/* 409 reports a concurrent conditional write, which may still fail. */
	if (status >= 500 || status == 200 || status == 408 || status == 409)
		return TALLY_ECONN;
	return TALLY_EIO;
}

static int status_error(
    struct s3_client *c, struct tally_bytes body, struct tally_errmsg *msg)
{
	const char *region = response_header(c, "x-amz-bucket-region");
	char code[S3_XML_TEXT_MAX], text[S3_XML_TEXT_MAX];

	s3_xml_find(body, "Code", code);
	s3_xml_find(body, "Message", text);
	if (region[0] && strcmp(region, c->region))
		snprintf(text, sizeof(text),
		    "the bucket is in the region %s, not %s", region,
		    c->region);
	libcurl.easy_getinfo(
	    c->curl, CURLINFO_RETRY_AFTER, &c->outcome.retry_after_s);
	return tally_fail(msg, classify(c->request, code, &c->outcome),
	    "HTTP %ld %s%s%s", c->request->status, code, text[0] ? ": " : "",
	    text);
}

static bool is_error_document(struct tally_bytes body)
{
	char text[S3_XML_TEXT_MAX];

	return body.len && memmem(body.p, body.len, "<Error", 6) &&
	       s3_xml_find(body, "Error", text);
}

/* A server can fail after it has sent status 200. Only an object's contents may
 * look like an error document without being one. */
static int check_response(struct s3_client *c, struct tally_errmsg *msg)
{
	struct s3_request *r = c->request;
	const bool is_object = r->name && !strcmp(r->method, "GET");
	const bool is_ok = r->status == 200 ||
			   r->status == (is_object ? 206 : 204) ||
			   (r->status == 201 && !is_object);
	const struct tally_bytes body = tally_buf_bytes(
	    is_ok && r->response ? r->response : &c->error_body);

	if (!is_ok || (!is_object && is_error_document(body)))
		return status_error(c, body, msg);
	if (!s3_parse_size(
		response_header(c, "Content-Length"), &r->content_length))
		r->content_length = S3_UNKNOWN;
	r->is_delimited =
	    r->content_length != S3_UNKNOWN ||
	    strstr(response_header(c, "Transfer-Encoding"), "chunked");
	snprintf(r->content_range, sizeof(r->content_range), "%s",
	    response_header(c, "Content-Range"));
	r->may_be_cold =
	    s3_is_archive_class(response_header(c, "x-amz-storage-class")) ||
	    *response_header(c, "x-amz-archive-status");
	return 0;
}

static int exchange(struct s3_client *c, struct tally_errmsg *msg)
{
	struct s3_request *r = c->request;
	const size_t initial_len = r->response ? r->response->len : 0;
	const tally_msec start_ms = tally_clock_mono_ms();
	CURLcode rc;
	int err;

	c->was_sent = true;
	c->outcome = (struct outcome){0};
	tally_buf_reset(&c->error_body);
	rc = perform(c);
	c->outcome.is_stalled =
	    rc == CURLE_OPERATION_TIMEDOUT &&
	    tally_clock_mono_ms() - start_ms >= c->opts.stall_s * 1000LL;
	libcurl.easy_getinfo(c->curl, CURLINFO_RESPONSE_CODE, &r->status);
	if (rc == CURLE_ABORTED_BY_CALLBACK)
		err = tally_fail(msg, TALLY_EINTR, "cancelled");
	else if (r->response && r->response->err)
		err = tally_fail(msg, r->response->err, "response too large");
	else if (c->outcome.is_stalled)
		err = tally_fail(msg, TALLY_ECONN,
		    "timed out: the server made no progress for %u s",
		    c->opts.stall_s);
	else if (rc)
		err = tally_fail(msg, TALLY_ECONN, "%s",
		    c->curl_error[0] ? c->curl_error
				     : libcurl.easy_strerror(rc));
	else
		err = check_response(c, msg);
	if (err && r->response)
		r->response->len = initial_len;
	return err;
}

/* Move to the virtual host only if the server demands it. One that has no
 * virtual hosts would take the start of the object's name for the bucket. */
static int exchange_in_any_style(struct s3_client *c, struct tally_errmsg *msg)
{
	int err = exchange(c, msg);

	if (!c->virtual_url)
		return err;
	if (c->outcome.needs_virtual_host) {
		use_virtual_host(c);
		err = set_url(c, c->request);
		return err ? err : exchange(c, msg);
	}
	if (!err || err == TALLY_ENOTFOUND) { /* The path style works. */
		free(c->virtual_url);
		c->virtual_url = NULL;
	} else if (msg && (err == TALLY_EPERM || err == TALLY_EIO)) {
		const struct tally_errmsg why = *msg;

		tally_fail(msg, err,
		    "%s (if the server needs virtual hosts, set addressing_style = virtual in the AWS profile)",
		    why.text);
	}
	return err;
}

/* Send the request with the current keys, and again if they are rejected and
 * their source has new ones. */
static int attempt(struct s3_client *c, struct tally_errmsg *msg)
{
	struct s3_credentials rejected;
	struct tally_errmsg why;
	int find_err, err = c->has_fixed_keys ? 0
					      : s3_credentials_find(&c->opts,
						    false, &c->keys, msg);

	if (!err)
		err = exchange_in_any_style(c, msg);
	if (c->has_fixed_keys || !c->outcome.has_bad_keys)
		return err;
	rejected = c->keys;
	find_err = s3_credentials_find(&c->opts, true, &c->keys, &why);
	if (find_err) {
		tally_fail_prefix(
		    msg, "%s; with the previous credentials", why.text);
		return find_err;
	}
	return s3_credentials_equal(&rejected, &c->keys)
		   ? err
		   : exchange_in_any_style(c, msg);
}

/* Make an attempt if the circuit breaker allows it. An open breaker counts as a
 * transient error, so that a request with enough attempts outlasts it. */
static int attempt_if_allowed(struct s3_client *c, struct tally_errmsg *msg)
{
	struct breaker_view v;

	c->outcome = (struct outcome){0};
	if (breaker_allow(BREAKER_S3))
		return attempt(c, msg);
	breaker_view(BREAKER_S3, &v);
	if (v.state == BREAKER_TRIPPED)
		return tally_fail(msg, TALLY_EAGAIN,
		    "the circuit breaker is tripped; run `tally breaker reset s3` on this node");
	if (c->was_sent) /* msg has the server's error */
		return TALLY_ECONN;
	return tally_fail(msg, TALLY_ECONN,
	    "the circuit breaker is open, because the server was unavailable for the last %" PRIu64
	    " requests",
	    v.consecutive_failures);
}

/* Wait for the next delay of b, or for longer if the server requested that. */
static int back_off(const struct s3_client *c, struct tally_backoff *b,
    struct tally_errmsg *msg)
{
	const curl_off_t after_s = c->outcome.retry_after_s;
	const tally_msec after_ms =
	    1000 * (after_s < RETRY_AFTER_MAX_S ? after_s : RETRY_AFTER_MAX_S);
	const tally_msec delay_ms =
	    tally_backoff_next(b, tally_clock_mono_ns());
	const tally_msec end_ms =
	    tally_clock_mono_ms() + (after_ms > delay_ms ? after_ms : delay_ms);

	while (tally_clock_mono_ms() <= end_ms) {
		if (is_cancelled(c))
			return tally_fail(msg, TALLY_EINTR, "cancelled");
		poll(NULL, 0, BACKOFF_FIRST_MS / 2);
	}
	return 0;
}

int s3_send(struct s3_client *c, struct s3_request *r, struct tally_errmsg *msg)
{
	struct tally_backoff backoff = {
	    .first_ms = BACKOFF_FIRST_MS, .max_ms = BACKOFF_MAX_MS};
	unsigned attempts = 0;
	int err = set_url(c, r);

	c->request = r;
	c->was_sent = false;
	if (!err)
		err = set_checksums(c, r->body);
	if (err)
		tally_fail(msg, err, "%s", tally_err_text(err));
	set_method(c->curl, r);
	while (!err && (err = attempt_if_allowed(c, msg))) {
		attempts += c->outcome.is_stalled ? STALL_ATTEMPTS : 1;
		if (err == TALLY_ECONN &&
		    attempts < (c->outcome.is_throttled ? c->throttled_attempts
							: c->opts.attempts))
			err = back_off(c, &backoff, msg);
	}
	if (c->was_sent && err != TALLY_EINTR && err != TALLY_EAGAIN)
		breaker_record(BREAKER_S3, err != TALLY_ECONN);
	if (err)
		tally_fail_prefix(msg, "%s s3://%s/%s%s", r->method, c->bucket,
		    c->prefix, r->name ? r->name : "");
	return err;
}
