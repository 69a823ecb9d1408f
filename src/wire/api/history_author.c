// SPDX-License-Identifier: Apache-2.0
/* Formatting and matching of the authors of changes. */
#include <config.h>

#include "wire/api/history_author.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "wire/record/api_key.h"
#include "wire/replication/cmd.h"

enum { NUMBER_MAX = 24, ESCAPED_MAX = 3 * UINT8_MAX };

static const char EXPIRY[] = "expiry", KEY[] = "key:", USER[] = "user:";

bool history_is_expiry(const struct history_change *c)
{
	return c->kind == HISTORY_EXPIRE || c->command == CMD_EXPIRE;
}

/* Format the ID of the API key, or else the number of the user. */
static struct tally_bytes number(
    const struct history_author *a, char buf[NUMBER_MAX])
{
	if (a->key_id.len == APIKEY_ID_LEN)
		(void)snprintf(
		    buf, NUMBER_MAX, "%016" PRIx64, get_be64(a->key_id.p));
	else
		(void)snprintf(buf, NUMBER_MAX, "%" PRIu32, a->uid);
	return tally_bytes_str(buf);
}

static struct tally_bytes escape(
    struct tally_bytes name, uint8_t buf[ESCAPED_MAX])
{
	static const uint8_t digits[] = "0123456789ABCDEF";
	size_t len = 0;

	for (size_t i = 0; i < name.len && i < UINT8_MAX; i++) {
		const uint8_t byte = name.p[i];

		if (byte > ' ' && byte <= '~' && byte != '%') {
			buf[len++] = byte;
			continue;
		}
		buf[len++] = '%';
		buf[len++] = digits[byte >> 4];
		buf[len++] = digits[byte & 15];
	}
	return tally_bytes(buf, len);
}

void history_author_format(
    const struct history_change *c, struct tally_buf *out)
{
	const struct history_author *a = &c->author;
	uint8_t buf[ESCAPED_MAX];
	char digits[NUMBER_MAX];
	struct tally_bytes text;

	if (history_is_expiry(c)) {
		tally_buf_str(out, EXPIRY);
		return;
	}
	if (a->key_id.len)
		tally_buf_str(out, KEY);
	text = a->name.len ? escape(a->name, buf) : number(a, digits);
	tally_buf_put(out, text.p, text.len);
	if (!a->node.len)
		return;
	tally_buf_str(out, "@");
	text = escape(a->node, buf);
	tally_buf_put(out, text.p, text.len);
}

static bool name_matches(struct tally_bytes name, struct tally_bytes pattern)
{
	uint8_t buf[ESCAPED_MAX];

	return name.len && (tally_bytes_eq(name, pattern) ||
			       tally_bytes_eq(escape(name, buf), pattern));
}

static bool who_matches(const struct history_author *a, struct tally_bytes who)
{
	char digits[NUMBER_MAX];

	return name_matches(a->name, who) ||
	       tally_bytes_eq(number(a, digits), who);
}

static bool take_prefix(struct tally_bytes *text, const char *prefix)
{
	const size_t len = strlen(prefix);

	if (!tally_bytes_starts(*text, tally_bytes(prefix, len)))
		return false;
	*text = tally_bytes(text->p + len, text->len - len);
	return true;
}

static bool matches(const struct history_change *c, struct tally_bytes pattern)
{
	const struct history_author *a = &c->author;
	const bool wants_expiry =
	    tally_bytes_eq(pattern, tally_bytes_str(EXPIRY));
	const uint8_t *at;
	size_t len;

	if (wants_expiry || history_is_expiry(c))
		return wants_expiry && history_is_expiry(c);
	if (take_prefix(&pattern, KEY)) {
		if (!a->key_id.len)
			return false;
	} else if (take_prefix(&pattern, USER) && a->key_id.len) {
		return false;
	}
	if (who_matches(a, pattern)) /* a name may contain "@" */
		return true;
	at = memrchr(pattern.p, '@', pattern.len);
	if (!at)
		return false;
	len = (size_t)(at - pattern.p);
	return who_matches(a, tally_bytes(pattern.p, len)) &&
	       name_matches(
		   a->node, tally_bytes(at + 1, pattern.len - len - 1));
}

bool history_author_matches(
    const struct history_change *c, struct tally_bytes pattern)
{
	if (!pattern.len || matches(c, tally_bytes_cut(&pattern, '\0')))
		return true;
	return pattern.len && !c->author.name.len && matches(c, pattern);
}
