// SPDX-License-Identifier: Apache-2.0
/* llhttp callbacks and the checks that llhttp 8.1 omits. A head is parsed in
 * one call, so its items are stored as spans. Trailers are validated and
 * discarded. */
#include <config.h>

#include "daemon/http/http_priv.h"

#include <string.h>
#include <strings.h>
#include <ctype.h>
#include <sys/param.h>

/* Record an error and return the value that stops llhttp. */
static int parse_refuse(struct http_conn *c, int err, const char *text)
{
	c->fault = err;
	c->fault_text = text;
	return -1;
}

ssize_t http_parse_scan(const uint8_t *p, size_t len, size_t *scanned)
{
	size_t i = *scanned;

	for (; i < len; i++) {
		if (p[i] > '\r' || p[i] == '\t')
			continue;
		if (p[i] != '\r')
			return -1;
		/* Look ahead for LF and for a folded line. */
		if (len - i < 2)
			break;
		if (p[i + 1] != '\n')
			return -1;
		if (i == 0 || p[i - 1] == '\n')
			return (ssize_t)i + 2;
		if (len - i < 3)
			break;
		if (p[i + 2] == ' ' || p[i + 2] == '\t')
			return -1;
		i++;
	}
	*scanned = i;
	return 0;
}

static struct http_req *parse_req(const llhttp_t *p)
{
	return ((struct http_conn *)p->data)->req;
}

static struct http_span parse_span(
    const struct http_req *req, const char *at, size_t len)
{
	return (struct http_span){
	    (uint16_t)((const uint8_t *)at - req->head.p), (uint16_t)len};
}

/* Split an origin-form or absolute-form target into path and query. */
static bool parse_target(
    struct http_req *req, const char *at, size_t len, bool is_connect)
{
	const char *end = at + len, *q;

	for (size_t i = 0; i < len; i++)
		if ((uint8_t)at[i] <= ' ' || at[i] == 0x7f)
			return false;
	if (len && *at != '/' && *at != '*' && !is_connect) {
		q = memmem(at, len, "://", 3);
		if (!q)
			return false;
		for (at = q + 3; at < end && *at != '/' && *at != '?'; at++)
			;
	}
	len = (size_t)(end - at);
	q = len ? memchr(at, '?', len) : NULL;
	req->path = parse_span(req, at, q ? (size_t)(q - at) : len);
	req->query =
	    parse_span(req, q ? q + 1 : end, q ? (size_t)(end - q - 1) : 0);
	return true;
}

static int on_url(llhttp_t *p, const char *at, size_t len)
{
	if (!parse_target(parse_req(p), at, len, p->method == HTTP_CONNECT))
		return parse_refuse(
		    p->data, TALLY_EINVAL, "malformed request target");
	return 0;
}

static int on_field(llhttp_t *p, const char *at, size_t len)
{
	struct http_req *req = parse_req(p);

	if (((struct http_conn *)p->data)->has_head)
		return 0; /* a trailer */
	if (req->n_fields == HTTP_HEADERS_MAX)
		return parse_refuse(
		    p->data, TALLY_EHEADERS, "too many header fields");
	if (len == 0 || at[len - 1] == ' ')
		return parse_refuse(
		    p->data, TALLY_EINVAL, "malformed header field name");
	req->fields[req->n_fields].name = parse_span(req, at, len);
	req->fields[req->n_fields].value = parse_span(req, at + len, 0);
	return 0;
}

static int on_value(llhttp_t *p, const char *at, size_t len)
{
	struct http_req *req = parse_req(p);

	if (((struct http_conn *)p->data)->has_head)
		return 0;
	while (len && (at[len - 1] == ' ' || at[len - 1] == '\t'))
		len--;
	req->fields[req->n_fields].value = parse_span(req, at, len);
	return 0;
}

static int on_value_complete(llhttp_t *p)
{
	if (!((struct http_conn *)p->data)->has_head)
		parse_req(p)->n_fields++;
	return 0;
}

static bool parse_is(struct tally_bytes v, const char *text)
{
	return v.len == strlen(text) &&
	       strncasecmp((const char *)v.p, text, v.len) == 0;
}

/* Count the header fields called name. */
static unsigned parse_count(const struct http_req *req, const char *name)
{
	unsigned n = 0;

	for (unsigned i = 0; i < req->n_fields; i++) {
		struct http_span s = req->fields[i].name;

		n += parse_is(tally_bytes(req->head.p + s.at, s.len), name);
	}
	return n;
}

/* Validate Host and Transfer-Encoding. */
static int parse_check_fields(struct http_conn *c)
{
	static const char coding[] = "transfer-encoding";
	unsigned n_codings = parse_count(c->req, coding);

	if (!c->is_http10 && parse_count(c->req, "host") != 1)
		return parse_refuse(
		    c, TALLY_EINVAL, "exactly one Host header field is needed");
	if (n_codings == 0)
		return 0;
	if (c->is_http10 || n_codings > 1 ||
	    !parse_is(http_req_header(c->req, coding), "chunked"))
		return parse_refuse(c, TALLY_ENOTSUP,
		    "the only supported transfer coding is \"chunked\"");
	return 0;
}

static enum http_method parse_method(unsigned method)
{
	switch (method) {
	case HTTP_GET:
		return HTTP_M_GET;
	case HTTP_HEAD:
		return HTTP_M_HEAD;
	case HTTP_POST:
		return HTTP_M_POST;
	case HTTP_PUT:
		return HTTP_M_PUT;
	case HTTP_DELETE:
		return HTTP_M_DELETE;
	default:
		return HTTP_M_OTHER;
	}
}

static int on_headers_complete(llhttp_t *p)
{
	struct http_conn *c = p->data;

	c->has_head = true;
	c->is_http10 = p->http_major == 1 && p->http_minor == 0;
	if (p->http_major != 1 || p->http_minor > 1)
		return parse_refuse(c, TALLY_EINVAL,
		    "the only supported versions are HTTP/1.1 and HTTP/1.0");
	if (parse_check_fields(c))
		return -1;
	c->req->method = parse_method(p->method);
	c->is_head = p->method == HTTP_HEAD;
	c->is_chunked = p->flags & F_CHUNKED;
	c->length = p->content_length;
	/* what follows a CONNECT is not HTTP */
	if (!llhttp_should_keep_alive(p) || p->method == HTTP_CONNECT)
		c->close = true;
	c->expects =
	    !c->is_http10 &&
	    parse_is(http_req_header(c->req, "expect"), "100-continue");
	p->upgrade = 0; /* continue parsing as HTTP */
	return 0;
}

/* Reject an oversized chunk before reading its data. */
static int on_chunk_header(llhttp_t *p)
{
	struct http_conn *c = p->data;

	c->chunk_left = p->content_length;
	c->chunk_state = c->chunk_left ? HTTP_CHUNK_DATA : HTTP_CHUNK_TRAILER;
	if (c->req->response == HTTP_RESPONSE_NONE &&
	    p->content_length > c->body_max - c->req->taken)
		return parse_refuse(
		    c, TALLY_ETOOBIG, tally_err_text(TALLY_ETOOBIG));
	return 0;
}

static int on_body(llhttp_t *p, const char *at, size_t len)
{
	struct http_conn *c = p->data;
	int rc = 0;

	c->step += len;
	if (c->req->response == HTTP_RESPONSE_NONE)
		rc = http_req_add_body(
		    c->req, (const uint8_t *)at, len, c->body_max);
	if (rc == TALLY_EBUSY)
		return parse_refuse(c, rc,
		    "this tenant's requests and responses have used up its share of buffer_bytes; try again");
	return rc ? parse_refuse(c, rc, tally_err_text(rc)) : 0;
}

static int on_message_complete(llhttp_t *p)
{
	((struct http_conn *)p->data)->is_complete = true;
	return HPE_PAUSED;
}

void http_parse_setup(llhttp_settings_t *settings)
{
	llhttp_settings_init(settings);
	settings->on_url = on_url;
	settings->on_header_field = on_field;
	settings->on_header_value = on_value;
	settings->on_header_value_complete = on_value_complete;
	settings->on_headers_complete = on_headers_complete;
	settings->on_chunk_header = on_chunk_header;
	settings->on_body = on_body;
	settings->on_message_complete = on_message_complete;
}

/* Translate the result of llhttp_execute(). */
static int parse_result(
    struct http_conn *c, enum llhttp_errno rc, const char **out_text)
{
	if (rc == HPE_OK || (rc == HPE_PAUSED && c->is_complete))
		return 0;
	*out_text =
	    c->fault ? c->fault_text : llhttp_get_error_reason(&c->parser);
	return c->fault ? c->fault : TALLY_EINVAL;
}

int http_parse_head(
    struct http_conn *c, const uint8_t *p, size_t len, const char **out_text)
{
	struct tally_buf *head = &c->req->head;
	enum llhttp_errno rc;
	const char *at;
	int err;

	tally_assert(head->len == 0);
	tally_buf_put(head, p, len);
	if (head->err)
		return head->err;
	at = (const char *)head->p;
	c->has_head = c->is_complete = false;
	c->is_head = c->is_http10 = false;
	c->fault = 0;
	c->step = 0;
	c->chunk_state = HTTP_CHUNK_SIZE;
	c->chunk_prev = 0;
	llhttp_reset(&c->parser);
	rc = llhttp_execute(&c->parser, at, len);
	err = parse_result(c, rc, out_text);
	if (err)
		return err;
	/* llhttp and the scanner must agree on the end of the head, or requests
	 * could be smuggled. */
	if (!c->has_head ||
	    (c->is_complete && llhttp_get_error_pos(&c->parser) != at + len)) {
		*out_text = "malformed request";
		return TALLY_EINVAL;
	}
	return 0;
}

/* Validate one byte of chunk framing before llhttp sees it. llhttp 8.1 accepts
 * any bytes in place of CRLF, which allows request smuggling through a proxy.
 * Its strict build is no remedy: it also rejects UTF-8 in request targets. */
static bool parse_chunk_framing(struct http_conn *c, uint8_t byte)
{
	uint8_t prev = c->chunk_prev;
	bool is_eol = byte == '\r' || byte == '\n';

	c->chunk_prev = byte;
	if ((prev == '\r') != (byte == '\n'))
		return false;
	switch (c->chunk_state) {
	case HTTP_CHUNK_SIZE:
		if (byte == ';')
			c->chunk_state = HTTP_CHUNK_EXTENSION;
		return is_eol || byte == ';' || isxdigit(byte);
	case HTTP_CHUNK_EXTENSION: /* no line break in a quoted string */
		return prev != '\n';
	case HTTP_CHUNK_DATA:
		if (byte == '\n')
			c->chunk_state = HTTP_CHUNK_SIZE;
		return is_eol;
	case HTTP_CHUNK_TRAILER: /* no folded lines */
		return prev != '\n' || !isblank(byte);
	}
	return false;
}

int http_parse_body(struct http_conn *c, const uint8_t *p, size_t len,
    size_t *out_used, const char **out_text)
{
	const char *at = (const char *)p;
	enum llhttp_errno rc;

	if (c->chunk_left) {
		len = MIN(len, c->chunk_left);
		c->chunk_left -= len;
	} else if (c->is_chunked) {
		len = 1;
		if (!parse_chunk_framing(c, *p)) {
			*out_text = "malformed chunk framing";
			return TALLY_EINVAL;
		}
	}
	rc = llhttp_execute(&c->parser, at, len);
	*out_used = len;
	if (c->is_complete)
		*out_used = (size_t)(llhttp_get_error_pos(&c->parser) - at);
	return parse_result(c, rc, out_text);
}
