// SPDX-License-Identifier: Apache-2.0
/* A validating JSON scanner that copies values verbatim. */
#include <config.h>

#include "wire/api/json.h"

#include <string.h>

struct json {
	const uint8_t *p;
	const uint8_t *end;
	struct tally_buf *out; /* NULL = validate only */
};

static void json_skip_space(struct json *j)
{
	while (j->p < j->end && (*j->p == ' ' || *j->p == '\t' ||
				    *j->p == '\n' || *j->p == '\r'))
		j->p++;
}

static bool json_is(const struct json *j, char c)
{
	return j->p < j->end && *j->p == (uint8_t)c;
}

/* Copy the input between from and the current position to the output. */
static bool json_emit(struct json *j, const uint8_t *from)
{
	if (j->out)
		tally_buf_put(j->out, from, (size_t)(j->p - from));
	return true;
}

static bool json_char(struct json *j, char c)
{
	if (!json_is(j, c))
		return false;
	j->p++;
	return json_emit(j, j->p - 1);
}

static bool json_escape(struct json *j)
{
	unsigned digits = json_is(j, 'u') ? 4 : 0;

	if (j->p == j->end || !strchr("\"\\/bfnrtu", *j->p) || !*j->p)
		return false;
	for (j->p++; digits; digits--, j->p++)
		if (j->p == j->end || !*j->p ||
		    !strchr("0123456789abcdefABCDEF", *j->p))
			return false;
	return true;
}

static bool json_string(struct json *j)
{
	const uint8_t *from = j->p;

	if (!json_is(j, '"'))
		return false;
	j->p++;
	while (j->p < j->end && *j->p != '"') {
		uint8_t c = *j->p++;

		if (c < ' ' || (c == '\\' && !json_escape(j)))
			return false;
	}
	if (j->p == j->end)
		return false;
	j->p++;
	return json_emit(j, from);
}

static bool json_digits(struct json *j)
{
	const uint8_t *from = j->p;

	while (j->p < j->end && *j->p >= '0' && *j->p <= '9')
		j->p++;
	return j->p > from;
}

static bool json_number(struct json *j)
{
	const uint8_t *from = j->p;

	j->p += json_is(j, '-');
	if (json_is(j, '0'))
		j->p++; /* no digit may follow a leading zero */
	else if (!json_digits(j))
		return false;
	if (json_is(j, '.')) {
		j->p++;
		if (!json_digits(j))
			return false;
	}
	if (json_is(j, 'e') || json_is(j, 'E')) {
		j->p++;
		j->p += json_is(j, '+') || json_is(j, '-');
		if (!json_digits(j))
			return false;
	}
	return json_emit(j, from);
}

static bool json_word(struct json *j, const char *word)
{
	size_t len = strlen(word);
	const uint8_t *from = j->p;

	if ((size_t)(j->end - j->p) < len || memcmp(j->p, word, len) != 0)
		return false;
	j->p += len;
	return json_emit(j, from);
}

static bool json_value(struct json *j, unsigned depth);

/* Parse an array or an object. */
static bool json_list(struct json *j, char close, unsigned depth)
{
	if (depth == TALLY_JSON_DEPTH_MAX)
		return false;
	j->p++;
	(void)json_emit(j, j->p - 1);
	json_skip_space(j);
	if (json_char(j, close))
		return true;
	do {
		json_skip_space(j);
		if (close == '}') {
			if (!json_string(j))
				return false;
			json_skip_space(j);
			if (!json_char(j, ':'))
				return false;
		}
		if (!json_value(j, depth + 1))
			return false;
		json_skip_space(j);
	} while (json_char(j, ','));
	return json_char(j, close);
}

static bool json_value(struct json *j, unsigned depth)
{
	json_skip_space(j);
	if (j->p == j->end)
		return false;
	switch (*j->p) {
	case '{':
		return json_list(j, '}', depth);
	case '[':
		return json_list(j, ']', depth);
	case '"':
		return json_string(j);
	case 't':
		return json_word(j, "true");
	case 'f':
		return json_word(j, "false");
	case 'n':
		return json_word(j, "null");
	default:
		return json_number(j);
	}
}

bool tally_json_take(struct tally_bytes *in, struct tally_buf *out)
{
	struct json j = {in->p, in->p + in->len, out};

	if (!json_value(&j, 0))
		return false;
	*in = tally_bytes(j.p, (size_t)(j.end - j.p));
	return true;
}

/* Consume a value or a member name and return its text. */
static bool json_span(struct json *j, bool is_name, struct tally_bytes *out)
{
	json_skip_space(j);
	out->p = j->p;
	/* The enclosing container does not count toward the depth. */
	if (!(is_name ? json_string(j) : json_value(j, 0)))
		return false;
	out->len = (size_t)(j->p - out->p);
	json_skip_space(j);
	return true;
}

bool tally_json_next(struct tally_json_iter *it)
{
	struct json j = {it->rest.p, it->rest.p + it->rest.len, NULL};
	const bool is_first = !it->value.p;

	json_skip_space(&j);
	if (is_first) {
		it->is_object = json_char(&j, '{');
		if (!it->is_object && !json_char(&j, '['))
			return false;
		json_skip_space(&j);
	}
	if (json_char(&j, it->is_object ? '}' : ']')) {
		json_skip_space(&j);
		it->is_complete = j.p == j.end;
		return false;
	}
	if (!is_first && !json_char(&j, ','))
		return false;
	if (it->is_object &&
	    !(json_span(&j, true, &it->name) && json_char(&j, ':')))
		return false;
	if (!json_span(&j, false, &it->value))
		return false;
	it->rest = tally_bytes(j.p, (size_t)(j.end - j.p));
	return true;
}

int tally_json_find(
    struct tally_bytes in, const char *name, struct tally_buf *out)
{
	struct tally_json_iter it = {.rest = in};
	struct tally_bytes found = {0};

	while (tally_json_next(&it) && it.is_object)
		if (!found.p &&
		    tally_bytes_eq(tally_bytes(it.name.p + 1, it.name.len - 2),
			tally_bytes_str(name)))
			found = it.value;
	if (!it.is_object || !it.is_complete)
		return TALLY_EINVAL;
	return found.p && tally_json_take(&found, out) ? out->err
						       : TALLY_ENOTFOUND;
}

/* Decode the four digits of a \u escape. */
static uint32_t json_hex4(const uint8_t *p)
{
	uint32_t v = 0;

	for (int i = 0; i < 4; i++)
		v = v << 4 | ((p[i] & 0xfU) + (p[i] > '9' ? 9 : 0));
	return v;
}

static void json_put_utf8(struct tally_buf *out, uint32_t c)
{
	static const uint8_t lead[] = {0, 0xc0, 0xe0, 0xf0};
	int more = (c >= 0x80) + (c >= 0x800) + (c >= 0x10000);

	tally_buf_u8(out, (uint8_t)(lead[more] | c >> 6 * more));
	while (more--)
		tally_buf_u8(out, (uint8_t)(0x80 | (c >> 6 * more & 0x3f)));
}

bool tally_json_unquote(struct tally_bytes string, struct tally_buf *out)
{
	static const char escapes[] = "\"\\/bfnrt", plain[] = "\"\\/\b\f\n\r\t";
	const uint8_t *p = string.p + 1, *end = string.p + string.len - 1, *q;

	while ((q = memchr(p, '\\', (size_t)(end - p)))) {
		uint32_t c;

		tally_buf_put(out, p, (size_t)(q - p));
		p = q + (q[1] == 'u' ? 6 : 2);
		c = q[1] == 'u'
			? json_hex4(q + 2)
			: (uint8_t)plain[strchr(escapes, q[1]) - escapes];
		if (c >> 10 == 0x36 && p[0] == '\\' && p[1] == 'u' &&
		    json_hex4(p + 2) >> 10 == 0x37) { /* a surrogate pair */
			c = 0x10000 + ((c & 0x3ff) << 10) +
			    (json_hex4(p + 2) & 0x3ff);
			p += 6;
		}
		if (c == 0 || c >> 11 == 0x1b)
			return false;
		json_put_utf8(out, c);
	}
	tally_buf_put(out, p, (size_t)(end - p));
	return true;
}
