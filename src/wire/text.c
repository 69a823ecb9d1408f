// SPDX-License-Identifier: Apache-2.0
/* UTF-8 validation, base64 and JSON string output. */
#include <config.h>

#include "wire/text.h"

#include <sodium.h>

#include <string.h>

/* Return the length of the character at p, or 0 if it is invalid. Restricting
 * the second byte excludes overlong forms, surrogates and values above
 * U+10FFFF. */
static size_t text_utf8_len(const uint8_t *p, size_t left)
{
	uint8_t low = 0x80, high = 0xbf;
	size_t len;

	if (p[0] < 0x80)
		return 1;
	if (p[0] < 0xc2 || p[0] > 0xf4)
		return 0;
	len = p[0] < 0xe0 ? 2 : p[0] < 0xf0 ? 3 : 4;
	if (len > left)
		return 0;
	if (p[0] == 0xe0)
		low = 0xa0;
	else if (p[0] == 0xed)
		high = 0x9f;
	else if (p[0] == 0xf0)
		low = 0x90;
	else if (p[0] == 0xf4)
		high = 0x8f;
	if (p[1] < low || p[1] > high)
		return 0;
	for (size_t i = 2; i < len; i++)
		if ((p[i] & 0xc0) != 0x80)
			return 0;
	return len;
}

bool tally_utf8_valid(struct tally_bytes s)
{
	for (size_t i = 0, n; i < s.len; i += n) {
		n = text_utf8_len(s.p + i, s.len - i);
		if (n == 0)
			return false;
	}
	return true;
}

bool tally_json_can(struct tally_bytes s)
{
	return s.len == 0 || (!memchr(s.p, 0, s.len) && tally_utf8_valid(s));
}

void tally_base64_encode(struct tally_bytes in, struct tally_buf *out)
{
	size_t capacity =
	    sodium_base64_encoded_len(in.len, sodium_base64_VARIANT_ORIGINAL);
	uint8_t *p = tally_buf_room(out, capacity);

	if (!p)
		return;
	(void)sodium_bin2base64(
	    (char *)p, capacity, in.p, in.len, sodium_base64_VARIANT_ORIGINAL);
	out->len += capacity - 1; /* exclude the terminating NUL */
}

int tally_base64_decode(struct tally_bytes in, struct tally_buf *out)
{
	size_t capacity = in.len / 4 * 3;
	uint8_t *p;
	size_t len;

	if (in.len % 4 != 0)
		return TALLY_EINVAL;
	for (size_t i = 1; i <= 2 && i < in.len; i++)
		capacity -= in.p[in.len - i] == '=';
	p = tally_buf_room(out, capacity);
	if (!p)
		return out->err;
	if (sodium_base642bin(p, capacity, (const char *)in.p, in.len, NULL,
		&len, NULL, sodium_base64_VARIANT_ORIGINAL) != 0)
		return TALLY_EINVAL;
	out->len += len;
	return 0;
}

static void text_json_escape(struct tally_buf *out, uint8_t c)
{
	static const char from[] = "\"\\\b\f\n\r\t";
	static const char to[] = "\"\\bfnrt";
	const char *at = c ? strchr(from, c) : NULL;

	if (at) {
		tally_buf_u8(out, '\\');
		tally_buf_u8(out, (uint8_t)to[at - from]);
	} else {
		tally_buf_printf(out, "\\u%04x", (unsigned)c);
	}
}

void tally_json_string(struct tally_buf *out, struct tally_bytes s)
{
	size_t begin = 0;

	tally_buf_u8(out, '"');
	for (size_t i = 0; i < s.len; i++) {
		const uint8_t c = s.p[i];
		/* Terminals also obey the C1 controls, U+0080 to U+009F. */
		const bool is_c1 =
		    c == 0xc2 && i + 1 < s.len && (s.p[i + 1] & 0xe0) == 0x80;

		if (c >= 0x20 && c != '"' && c != '\\' && c != 0x7f && !is_c1)
			continue;
		tally_buf_put(out, s.p + begin, i - begin);
		text_json_escape(out, is_c1 ? s.p[++i] : c);
		begin = i + 1;
	}
	if (begin < s.len)
		tally_buf_put(out, s.p + begin, s.len - begin);
	tally_buf_u8(out, '"');
}

void tally_json_member(
    struct tally_buf *out, const char *name, struct tally_bytes value)
{
	if (tally_json_can(value)) {
		tally_buf_printf(out, "\"%s\":", name);
		tally_json_string(out, value);
		return;
	}
	tally_buf_printf(out, "\"%s_base64\":\"", name);
	tally_base64_encode(value, out);
	tally_buf_u8(out, '"');
}
