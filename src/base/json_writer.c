// SPDX-License-Identifier: Apache-2.0
/* A streaming JSON writer (RFC 8259). */
#include <config.h>

#include "base/json_writer.h"

#include <float.h>
#include <math.h>
#include <stdarg.h>
#include <stdio.h>

#include "base/text.h"

static const char hex_digits[] = "0123456789abcdef";

static void put_char(struct tally_buf *b, char c)
{
	if (!b->err && b->len < b->cap && b->len < b->limit)
		b->p[b->len++] = (uint8_t)c;
	else
		tally_buf_u8(b, (uint8_t)c);
}

static void put_escape(struct tally_buf *b, unsigned c)
{
	static const char from[] = "\"\\\b\f\n\r\t", to[] = "\"\\bfnrt";
	const char *at = c && c < 0x80 ? strchr(from, (int)c) : NULL;

	put_char(b, '\\');
	if (at) {
		put_char(b, to[at - from]);
		return;
	}
	put_char(b, 'u');
	for (int shift = 12; shift >= 0; shift -= 4)
		put_char(b, hex_digits[c >> shift & 15]);
}

/* Append the contents of a string literal. DEL and the C1 controls, U+0080 to
 * U+009F, are escaped too, because terminals obey them. */
static void put_escaped(struct tally_buf *b, struct tally_bytes s)
{
	size_t begin = 0;

	for (size_t i = 0, n; i < s.len; i += n) {
		const uint8_t c = s.p[i];

		n = 1;
		if (c >= 0x20 && c < 0x7f && c != '"' && c != '\\')
			continue;
		n = tally_utf8_len(s.p + i, s.len - i);
		if (n > 1 && (c != 0xc2 || s.p[i + 1] >= 0xa0))
			continue;
		tally_buf_put(b, s.p + begin, i - begin);
		put_escape(b, n ? s.p[i + n - 1] : 0xfffd);
		n += !n;
		begin = i + n;
	}
	if (begin < s.len)
		tally_buf_put(b, s.p + begin, s.len - begin);
}

static bool is_in_array(const struct json_writer *w)
{
	return w->depth && w->arrays >> (w->depth - 1) & 1;
}

static void put_comma(struct json_writer *w)
{
	if (w->needs_comma && w->depth)
		put_char(w->buf, ',');
	w->needs_comma = true;
}

/* Append what precedes a value. The member's name is key followed by suffix,
 * which may be NULL. */
static void put_key(struct json_writer *w, const char *key, const char *suffix)
{
	tally_assert(!key == (!w->depth || is_in_array(w)));
	put_comma(w);
	if (!key)
		return;
	put_char(w->buf, '"');
	put_escaped(w->buf, tally_bytes_str(key));
	if (suffix)
		tally_buf_str(w->buf, suffix);
	put_char(w->buf, '"');
	put_char(w->buf, ':');
}

void json_init(struct json_writer *w, struct tally_buf *buf)
{
	*w = (struct json_writer){.buf = buf};
}

void json_begin(struct json_writer *w, struct tally_buf *buf)
{
	json_init(w, buf);
	json_object(w, NULL);
}

int json_finish(struct json_writer *w)
{
	while (w->depth)
		json_end(w);
	return w->buf->err;
}

int json_finish_line(struct json_writer *w)
{
	(void)json_finish(w);
	put_char(w->buf, '\n');
	return w->buf->err;
}

static void open_container(
    struct json_writer *w, const char *key, bool is_array)
{
	tally_assert(w->depth < 64);
	put_key(w, key, NULL);
	put_char(w->buf, is_array ? '[' : '{');
	w->arrays &= ~(UINT64_C(1) << w->depth);
	w->arrays |= (uint64_t)is_array << w->depth++;
	w->needs_comma = false;
}

void json_object(struct json_writer *w, const char *key)
{
	open_container(w, key, false);
}

void json_array(struct json_writer *w, const char *key)
{
	open_container(w, key, true);
}

void json_end(struct json_writer *w)
{
	tally_assert(w->depth);
	put_char(w->buf, is_in_array(w) ? ']' : '}');
	w->depth--;
	w->needs_comma = true;
}

void json_newline(struct json_writer *w)
{
	put_comma(w);
	put_char(w->buf, '\n');
	w->needs_comma = false;
}

void json_text(struct json_writer *w, const char *key, struct tally_bytes s)
{
	put_key(w, key, NULL);
	put_char(w->buf, '"');
	put_escaped(w->buf, s);
	put_char(w->buf, '"');
}

void json_str(struct json_writer *w, const char *key, const char *s)
{
	if (s)
		json_text(w, key, tally_bytes_str(s));
	else
		json_null(w, key);
}

void json_strf(struct json_writer *w, const char *key, const char *fmt, ...)
{
	char text[1024];
	va_list ap;

	va_start(ap, fmt);
	(void)vsnprintf(text, sizeof(text), fmt, ap);
	va_end(ap);
	json_str(w, key, text);
}

static void put_base64(struct tally_buf *b, struct tally_bytes s)
{
	put_char(b, '"');
	tally_base64_encode(s, b);
	put_char(b, '"');
}

void json_base64(struct json_writer *w, const char *key, struct tally_bytes s)
{
	put_key(w, key, NULL);
	put_base64(w->buf, s);
}

void json_bytes(struct json_writer *w, const char *key, struct tally_bytes s)
{
	if (tally_json_can(s)) {
		json_text(w, key, s);
	} else if (key) {
		put_key(w, key, "_base64");
		put_base64(w->buf, s);
	} else {
		json_object(w, NULL);
		json_base64(w, "base64", s);
		json_end(w);
	}
}

void json_hex(struct json_writer *w, const char *key, struct tally_bytes s)
{
	put_key(w, key, NULL);
	put_char(w->buf, '"');
	for (size_t i = 0; i < s.len; i++) {
		put_char(w->buf, hex_digits[s.p[i] >> 4]);
		put_char(w->buf, hex_digits[s.p[i] & 15]);
	}
	put_char(w->buf, '"');
}

void json_time(struct json_writer *w, const char *key, tally_nsec real_ns)
{
	char text[32];

	tally_clock_rfc3339(real_ns, text);
	json_str(w, key, text);
}

/* If is_negative, v is in two's complement. */
static void put_integer(struct json_writer *w, const char *key, uint64_t v,
    bool is_negative, bool is_quoted)
{
	char text[24], *const end = text + sizeof(text), *p = end;

	if (is_negative)
		v = ~v + 1;
	if (is_quoted)
		*--p = '"';
	do
		*--p = (char)('0' + v % 10);
	while (v /= 10);
	if (is_negative)
		*--p = '-';
	if (is_quoted)
		*--p = '"';
	json_raw(w, key, tally_bytes(p, (size_t)(end - p)));
}

void json_u64(struct json_writer *w, const char *key, uint64_t v)
{
	put_integer(w, key, v, false, false);
}

void json_i64(struct json_writer *w, const char *key, int64_t v)
{
	put_integer(w, key, (uint64_t)v, v < 0, false);
}

void json_u64_str(struct json_writer *w, const char *key, uint64_t v)
{
	put_integer(w, key, v, false, true);
}

void json_i64_str(struct json_writer *w, const char *key, int64_t v)
{
	put_integer(w, key, (uint64_t)v, v < 0, true);
}

void json_double(struct json_writer *w, const char *key, double v, int decimals)
{
	char text[DBL_MAX_10_EXP + 24] = "null";

	tally_assert(decimals >= 0 && decimals <= 17);
	if (isfinite(v))
		(void)snprintf(text, sizeof(text), "%.*f", decimals, v);
	json_raw(w, key, tally_bytes_str(text));
}

void json_bool(struct json_writer *w, const char *key, bool v)
{
	json_raw(w, key, tally_bytes_str(v ? "true" : "false"));
}

void json_null(struct json_writer *w, const char *key)
{
	json_raw(w, key, tally_bytes_str("null"));
}

void json_raw(struct json_writer *w, const char *key, struct tally_bytes json)
{
	put_key(w, key, NULL);
	tally_buf_put(w->buf, json.p, json.len);
}

void json_splice(struct json_writer *w, struct tally_bytes json)
{
	if (json.len <= 2)
		return;
	put_comma(w);
	tally_buf_put(w->buf, json.p + 1, json.len - 2);
}
