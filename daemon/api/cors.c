// SPDX-License-Identifier: Apache-2.0
/* Decides whether a web page may use the API. */
#include <config.h>

#include "daemon/api/cors.h"

#include <stdio.h>
#include <strings.h>
#include <sys/param.h>

enum { ORIGIN_MAX = 200 };

#define FOREIGN_ORIGIN                                                         \
	"origin \"%.*s\" is not listed in cors_origins in tally.yaml"

static bool equal_nocase(struct tally_bytes a, struct tally_bytes b)
{
	return a.len && a.len == b.len &&
	       strncasecmp((const char *)a.p, (const char *)b.p, a.len) == 0;
}

static bool strip_prefix(struct tally_bytes *text, const char *prefix)
{
	const size_t len = strlen(prefix);

	if (text->len < len || strncasecmp((const char *)text->p, prefix, len))
		return false;
	*text = tally_bytes(text->p + len, text->len - len);
	return true;
}

/* Remove the port from an origin or a host if it is the scheme's default. */
static struct tally_bytes strip_port(struct tally_bytes text, bool is_https)
{
	const char *port = is_https ? ":443" : ":80";
	const size_t len = strlen(port);

	if (text.len > len && memcmp(text.p + text.len - len, port, len) == 0)
		text.len -= len;
	return text;
}

static bool is_listed(const struct conf *conf, struct tally_bytes origin)
{
	struct tally_bytes list = tally_bytes_str(conf->cors_origins);
	struct tally_bytes host = origin;
	const bool is_https = strip_prefix(&host, "https://");

	while (list.len && origin.len <= ORIGIN_MAX) {
		const struct tally_bytes one = tally_bytes_cut(&list, ',');

		if (tally_bytes_eq(one, tally_bytes_str("*")) ||
		    equal_nocase(strip_port(one, is_https),
			strip_port(origin, is_https)))
			return true;
	}
	return false;
}

/* Return true if the page came from the address that this request was sent to.
 * The headers need not come from a trusted proxy: a page cannot set Host or
 * Sec-Fetch-Site at all, and X-Forwarded-Host only after
 * a preflight request. */
static bool is_same_origin(const struct conf *conf, const struct http_req *req,
    struct tally_bytes origin)
{
	struct tally_bytes forwarded = http_req_header(req, "x-forwarded-host");
	const bool is_https = strip_prefix(&origin, "https://");
	const bool has_tls = *conf->tls.cert && !http_req_peer(req)->is_unix;

	if (!is_https && !strip_prefix(&origin, "http://"))
		return false;
	if (equal_nocase(http_req_header(req, "sec-fetch-site"),
		tally_bytes_str("same-origin")))
		return true;
	origin = strip_port(origin, is_https);
	if (forwarded.len)
		return equal_nocase(origin,
		    strip_port(tally_bytes_cut(&forwarded, ','), is_https));
	return (is_https || !has_tls) &&
	       equal_nocase(
		   origin, strip_port(http_req_header(req, "host"), is_https));
}

static void reply_preflight(struct http_req *req)
{
	/* A wildcard does not cover Authorization. */
	http_reply(req, 204, NULL,
	    "Access-Control-Allow-Methods: GET, HEAD, POST, PUT, DELETE\r\n"
	    "Access-Control-Allow-Headers: Authorization, *\r\n"
	    "Access-Control-Max-Age: 600\r\n",
	    tally_bytes(NULL, 0));
}

bool cors_on_head(const struct conf *conf, struct http_req *req)
{
	const struct tally_bytes origin = http_req_header(req, "origin");
	char text[ORIGIN_MAX + 128];
	bool is_preflight;

	if (!origin.p)
		return false;
	is_preflight = http_req_method(req) == HTTP_M_OTHER &&
		       http_req_header(req, "access-control-request-method").p;
	if (is_listed(conf, origin)) {
		(void)snprintf(text, sizeof(text),
		    "Access-Control-Allow-Origin: %.*s\r\n"
		    "Access-Control-Expose-Headers: *\r\nVary: Origin\r\n",
		    (int)origin.len, (const char *)origin.p);
		http_req_add_headers(req, text);
		if (is_preflight)
			reply_preflight(req);
	} else if (is_preflight) {
		(void)snprintf(text, sizeof(text), FOREIGN_ORIGIN,
		    (int)MIN(origin.len, ORIGIN_MAX), (const char *)origin.p);
		http_reply_err(req, TALLY_EPERM, text, NULL);
	}
	return is_preflight;
}

int cors_check(struct request *r)
{
	const struct tally_bytes origin = http_req_header(r->http, "origin");
	const struct conf *conf = r->host->opts.conf;

	if (!origin.p)
		return 0;
	if (http_req_header_last(r->http, "origin").p != origin.p)
		return request_fail(
		    r, TALLY_EPERM, "header Origin is repeated");
	if (is_same_origin(conf, r->http, origin) || is_listed(conf, origin))
		return 0;
	return request_fail(r, TALLY_EPERM, FOREIGN_ORIGIN,
	    (int)MIN(origin.len, ORIGIN_MAX), (const char *)origin.p);
}
