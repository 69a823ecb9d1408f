// SPDX-License-Identifier: Apache-2.0
/* UTF-8 validation and base64. */
#include <config.h>

#include "base/text.h"

#include <ctype.h>
#include <sodium.h>

#include <string.h>

/* Restricting the second byte excludes overlong forms, surrogates and values
 * above U+10FFFF. */
size_t tally_utf8_len(const uint8_t *p, size_t left)
{
	uint8_t low = 0x80, high = 0xbf;
	size_t len;

	if (p[0] < 0x80)
		return 1;
	if (p[0] < 0xc2 || p[0] > 0xf4)
		return 0;
	if (p[0] < 0xe0)
		len = 2;
	else if (p[0] < 0xf0)
		len = 3;
	else
		len = 4;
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
		n = tally_utf8_len(s.p + i, s.len - i);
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
	uint8_t *p = tally_buf_reserve(out, capacity);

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
	p = tally_buf_reserve(out, capacity);
	if (!p)
		return out->err;
	if (sodium_base642bin(p, capacity, (const char *)in.p, in.len, NULL,
		&len, NULL, sodium_base64_VARIANT_ORIGINAL) != 0)
		return TALLY_EINVAL;
	out->len += len;
	return 0;
}

/* These could redraw a command that the user is about to paste. A newline
 * cannot, and a command substitution would remove it. */
static bool is_terminal_control(uint8_t c)
{
	return c == 0x7f || (c < ' ' && c != '\n');
}

void tally_shell_word(struct tally_buf *out, struct tally_bytes word)
{
	bool is_plain = word.len > 0;

	for (size_t i = 0; i < word.len; i++)
		is_plain &= word.p[i] && word.p[i] < 0x80 &&
			    (isalnum(word.p[i]) || strchr("-_./:", word.p[i]));
	tally_buf_str(out, is_plain ? "" : "'");
	for (size_t i = 0; i < word.len; i++)
		if (word.p[i] == '\'')
			tally_buf_str(out, "'\\''");
		else if (is_terminal_control(word.p[i]))
			tally_buf_printf(
			    out, "'\"$(printf '\\%03o')\"'", word.p[i]);
		else
			tally_buf_u8(out, word.p[i]);
	tally_buf_str(out, is_plain ? "" : "'");
}
