// SPDX-License-Identifier: Apache-2.0
/* A validating JSON scanner that copies values verbatim. */
#include <config.h>

#include "wire/json.h"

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

int tally_json_find(
    struct tally_bytes in, const char *name, struct tally_buf *out)
{
	struct json j = {in.p, in.p + in.len, NULL};
	int err = TALLY_ENOTFOUND;

	json_skip_space(&j);
	if (!json_char(&j, '{'))
		return TALLY_EINVAL;
	json_skip_space(&j);
	while (!json_is(&j, '}')) {
		const uint8_t *key = j.p + 1;
		bool matches;

		if (!json_string(&j))
			return TALLY_EINVAL;
		matches = err && tally_bytes_eq(tally_bytes_str(name),
				     tally_bytes(key, (size_t)(j.p - key) - 1));
		json_skip_space(&j);
		j.out = NULL;
		if (!json_char(&j, ':'))
			return TALLY_EINVAL;
		j.out = matches ? out : NULL;
		/* The enclosing object does not count toward the depth. */
		if (!json_value(&j, 0))
			return TALLY_EINVAL;
		j.out = NULL;
		if (matches)
			err = 0;
		json_skip_space(&j);
		if (!json_char(&j, ',') && !json_is(&j, '}'))
			return TALLY_EINVAL;
		json_skip_space(&j);
	}
	return err ? err : out->err;
}
