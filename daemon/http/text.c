// SPDX-License-Identifier: Apache-2.0
/* Stateless helpers: percent-decoding, queries, ranges and status lines. */
#include <config.h>

#include "daemon/http/http_priv.h"

#include <string.h>
#include <strings.h>

static int text_hex(uint8_t c)
{
	if (c >= '0' && c <= '9')
		return c - '0';
	c |= 0x20;
	return c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

/* Compute the decoded length; TALLY_EINVAL for a truncated escape. */
static int text_plain_len(struct tally_bytes in, size_t *out)
{
	size_t len = 0;

	for (size_t i = 0; i < in.len; i++, len++) {
		if (in.p[i] != '%')
			continue;
		if (in.len - i < 3)
			return TALLY_EINVAL;
		i += 2;
	}
	*out = len;
	return 0;
}

const char *http_method_name(enum http_method method)
{
	static const char *const names[] = {[HTTP_M_GET] = "GET",
	    [HTTP_M_HEAD] = "HEAD",
	    [HTTP_M_POST] = "POST",
	    [HTTP_M_PUT] = "PUT",
	    [HTTP_M_DELETE] = "DELETE",
	    [HTTP_M_OTHER] = "other"};

	return names[method];
}

/* `plus` is the byte that "+" stands for. */
static int text_unescape(
    struct tally_bytes in, uint8_t plus, struct tally_buf *out)
{
	size_t len = 0, need = 0;
	int err = text_plain_len(in, &need);
	uint8_t *q = err ? NULL : tally_buf_reserve(out, need);

	if (!q)
		return err ? err : out->err;
	for (size_t i = 0; i < in.len; i++, len++) {
		int hi, lo;

		q[len] = in.p[i] == '+' ? plus : in.p[i];
		if (in.p[i] != '%')
			continue;
		hi = text_hex(in.p[i + 1]);
		lo = text_hex(in.p[i + 2]);
		if (hi < 0 || lo < 0)
			return TALLY_EINVAL;
		q[len] = (uint8_t)(hi << 4 | lo);
		i += 2;
	}
	out->len += len;
	return 0;
}

int http_unescape(struct tally_bytes in, struct tally_buf *out)
{
	return text_unescape(in, '+', out);
}

int http_unescape_query(struct tally_bytes in, struct tally_buf *out)
{
	return text_unescape(in, ' ', out);
}

/* Parse a decimal number at *at, saturating on overflow. */
static bool text_number(struct tally_bytes in, size_t *at, uint64_t *out)
{
	size_t from = *at;
	uint64_t v = 0;

	for (; *at < in.len && in.p[*at] >= '0' && in.p[*at] <= '9'; ++*at) {
		unsigned digit = in.p[*at] - (unsigned)'0';

		v = v > (UINT64_MAX - digit) / 10 ? UINT64_MAX : v * 10 + digit;
	}
	*out = v;
	return *at > from;
}

int http_range(struct tally_bytes header, uint64_t size, uint64_t *out_first,
    uint64_t *out_count)
{
	static const char unit[] = "bytes=";
	size_t at = sizeof(unit) - 1;
	uint64_t first, last;
	bool has_first, has_last;

	if (header.len <= at ||
	    strncasecmp((const char *)header.p, unit, at) != 0)
		return TALLY_ENOTFOUND;
	has_first = text_number(header, &at, &first);
	if (at == header.len || header.p[at++] != '-')
		return TALLY_ENOTFOUND;
	has_last = text_number(header, &at, &last);
	/* A server may ignore multiple or malformed ranges. */
	if (at != header.len || (!has_first && !has_last))
		return TALLY_ENOTFOUND;
	if (has_first && has_last && last < first)
		return TALLY_ENOTFOUND;
	if (!has_first) { /* suffix range */
		if (last == 0 || size == 0)
			return TALLY_ERANGE;
		first = last < size ? size - last : 0;
		last = size - 1;
	}
	if (first >= size)
		return TALLY_ERANGE;
	if (!has_last || last >= size)
		last = size - 1;
	*out_first = first;
	*out_count = last - first + 1;
	return 0;
}

const char *http_status_line(int status)
{
	static const struct {
		int status;
		const char *line;
	} lines[] = {
#define L(n, text) {n, "HTTP/1.1 " #n " " text "\r\n"}
	    L(101, "Switching Protocols"), L(200, "OK"), L(201, "Created"),
	    L(202, "Accepted"), L(204, "No Content"), L(206, "Partial Content"),
	    L(303, "See Other"), L(304, "Not Modified"),
	    L(307, "Temporary Redirect"), L(400, "Bad Request"),
	    L(401, "Unauthorized"), L(403, "Forbidden"), L(404, "Not Found"),
	    L(405, "Method Not Allowed"), L(408, "Request Timeout"),
	    L(409, "Conflict"), L(410, "Gone"), L(412, "Precondition Failed"),
	    L(413, "Content Too Large"), L(416, "Range Not Satisfiable"),
	    L(429, "Too Many Requests"),
	    L(431, "Request Header Fields Too Large"),
	    L(503, "Service Unavailable"), L(504, "Gateway Timeout"),
	    L(507, "Insufficient Storage"), L(500, "Internal Server Error")
#undef L
	};
	size_t i = 0;

	while (lines[i].status != status && lines[i].status != 500)
		i++;
	return lines[i].line;
}
