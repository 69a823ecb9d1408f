// SPDX-License-Identifier: Apache-2.0
/* Line framing and word splitting. */
#include <config.h>

#include "fs/util/line.h"

#include <string.h>

void line_init(struct line *l, size_t max_bytes)
{
	*l = (struct line){.max = max_bytes};
	tally_buf_init(&l->part, max_bytes);
}

void line_fini(struct line *l)
{
	tally_buf_fini(&l->part);
}

/* Discard the line returned by the previous call. */
static void line_forget(struct line *l)
{
	if (l->part.len && l->part.p[l->part.len - 1] == '\n')
		tally_buf_reset(&l->part);
}

bool line_began(const struct line *l)
{
	return l->part.len && l->part.p[l->part.len - 1] != '\n';
}

/* Buffer *rest as part of an incomplete line. */
static enum line_what line_buffer(struct line *l, struct tally_bytes *rest)
{
	struct tally_bytes tail = *rest;
	int err;

	*rest = tally_bytes(rest->p + rest->len, 0);
	tally_buf_put(&l->part, tail.p, tail.len);
	err = l->part.err;
	if (!err)
		return LINE_NONE;
	tally_buf_reset(&l->part);
	return err == TALLY_ENOMEM ? LINE_NOMEM : LINE_TOO_LONG;
}

enum line_what line_next(
    struct line *l, struct tally_bytes *rest, struct tally_bytes *out)
{
	const uint8_t *nl = rest->len ? memchr(rest->p, '\n', rest->len) : NULL;
	struct tally_bytes head;

	line_forget(l);
	if (!nl)
		return rest->len ? line_buffer(l, rest) : LINE_NONE;
	head = tally_bytes(rest->p, (size_t)(nl - rest->p));
	rest->p += head.len + 1;
	rest->len -= head.len + 1;
	if (l->part.len == 0) {
		*out = head;
		return head.len > l->max ? LINE_TOO_LONG : LINE_READY;
	}
	l->part.limit = l->max + 1;
	tally_buf_put(&l->part, head.p, head.len + 1);
	l->part.limit = l->max;
	if (l->part.err) {
		bool nomem = l->part.err == TALLY_ENOMEM;

		tally_buf_reset(&l->part);
		return nomem ? LINE_NOMEM : LINE_TOO_LONG;
	}
	*out = tally_bytes(l->part.p, l->part.len - 1);
	return LINE_READY;
}

static bool line_blank(uint8_t c)
{
	return c == ' ' || c == '\t' || c == '\r' || c == '\n';
}

size_t line_command_len(struct tally_bytes text)
{
	const struct tally_bytes trimmed = line_trim(text);
	bool is_json = false, in_string = false;
	size_t depth = 0;

	for (size_t i = 0; i < text.len; i++) {
		const uint8_t c = text.p[i];

		if (c == '\n' && !depth)
			return i + 1;
		is_json |= c == '{' && text.p + i == trimmed.p;
		if (in_string && c == '\\')
			i++;
		else if (depth && c == '"')
			in_string = !in_string;
		else if (is_json && !in_string && c == '{')
			depth++;
		else if (depth && !in_string && c == '}')
			depth--;
	}
	return is_json && !depth ? text.len : 0;
}

/* Return true if a backslash escapes the first byte of rest. */
static bool line_is_escapable(struct tally_bytes rest)
{
	return rest.len && (*rest.p == '"' || *rest.p == '\\');
}

/* Parse a quoted string; *rest starts after the opening quote. */
static int line_quoted(
    struct tally_bytes *rest, uint8_t quote, struct tally_buf *out)
{
	while (rest->len) {
		uint8_t c = *rest->p++;

		rest->len--;
		if (c == quote)
			return 0;
		if (c == '\\' && quote == '"' && line_is_escapable(*rest)) {
			c = *rest->p++;
			rest->len--;
		}
		tally_buf_u8(out, c);
	}
	return TALLY_EINVAL;
}

int line_word(struct tally_bytes *rest, struct tally_buf *out)
{
	int err = 0;

	while (rest->len && line_blank(*rest->p)) {
		rest->p++;
		rest->len--;
	}
	if (!rest->len)
		return TALLY_ENOTFOUND;
	while (!err && rest->len && !line_blank(*rest->p)) {
		uint8_t c = *rest->p++;

		rest->len--;
		if (c == '\'' || c == '"') {
			err = line_quoted(rest, c, out);
			continue;
		}
		if (c == '\\' && rest->len) {
			c = *rest->p++;
			rest->len--;
		}
		tally_buf_u8(out, c);
	}
	return err ? err : out->err;
}

struct tally_bytes line_trim(struct tally_bytes s)
{
	while (s.len && line_blank(s.p[s.len - 1]))
		s.len--;
	while (s.len && line_blank(*s.p)) {
		s.p++;
		s.len--;
	}
	return s;
}
