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

void history_claim_encode(
    const struct history_claim *claim, struct tally_buf *out)
{
	tally_buf_u8(out, 0); /* which no node's name contains */
	tally_buf_le32(out, claim->uid);
	tally_buf_put(out, claim->name.p, claim->name.len);
}

struct tally_bytes history_author_node(const struct history_author *a)
{
	struct tally_bytes rest = a->node;

	return rest.len ? tally_bytes_cut(&rest, '\0') : rest;
}

struct history_claim history_author_claim(const struct history_author *a)
{
	const size_t uid_at = history_author_node(a).len + 1;
	const size_t name_at = uid_at + sizeof(uint32_t);

	if (a->node.len < name_at)
		return (struct history_claim){0};
	return (struct history_claim){.is_set = true,
	    .uid = get_le32(a->node.p + uid_at),
	    .name = tally_bytes(a->node.p + name_at, a->node.len - name_at)};
}

bool history_claims_agree(
    const struct history_author *a, const struct history_author *b)
{
	const struct history_claim x = history_author_claim(a);
	const struct history_claim y = history_author_claim(b);

	if (x.is_set != y.is_set || x.uid != y.uid)
		return false;
	/* A client omits the name while its name service is slow. */
	if (!x.name.len || !y.name.len)
		return true;
	/* Two hosts may share the key, and number their users differently. */
	return tally_bytes_eq(x.name, y.name);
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
	const struct history_claim claim = history_author_claim(a);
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
	text = escape(history_author_node(a), buf);
	tally_buf_put(out, text.p, text.len);
	if (!claim.is_set)
		return;
	tally_buf_str(out, "/");
	text = escape(claim.name, buf);
	tally_buf_put(out, text.p, text.len);
	if (!text.len)
		tally_buf_printf(out, "%" PRIu32, claim.uid);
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

/* Match ID[@NODE]. */
static bool id_matches(
    const struct history_author *a, struct tally_bytes pattern)
{
	const uint8_t *at = memrchr(pattern.p, '@', pattern.len);
	size_t len;

	if (who_matches(a, pattern)) /* a name may contain "@" */
		return true;
	if (!at)
		return false;
	len = (size_t)(at - pattern.p);
	return who_matches(a, tally_bytes(pattern.p, len)) &&
	       name_matches(history_author_node(a),
		   tally_bytes(at + 1, pattern.len - len - 1));
}

/* Match ID[@NODE]/USER or, if may_omit_key, USER[@NODE]. */
static bool claim_matches(const struct history_author *a,
    struct tally_bytes pattern, bool may_omit_key)
{
	const struct history_claim claim = history_author_claim(a);
	const struct history_author user = {
	    .uid = claim.uid, .name = claim.name, .node = a->node};
	const uint8_t *slash = memrchr(pattern.p, '/', pattern.len);
	size_t len;

	if (!claim.is_set)
		return false;
	if (!slash)
		return may_omit_key && id_matches(&user, pattern);
	len = (size_t)(slash - pattern.p);
	return id_matches(a, tally_bytes(pattern.p, len)) &&
	       who_matches(
		   &user, tally_bytes(slash + 1, pattern.len - len - 1));
}

static bool matches(const struct history_change *c, struct tally_bytes pattern)
{
	const struct history_author *a = &c->author;
	const bool wants_expiry =
	    tally_bytes_eq(pattern, tally_bytes_str(EXPIRY));
	const bool wants_key = take_prefix(&pattern, KEY);

	if (wants_expiry || history_is_expiry(c))
		return wants_expiry && history_is_expiry(c);
	if (wants_key) {
		if (!a->key_id.len)
			return false;
	} else if (take_prefix(&pattern, USER) && a->key_id.len) {
		return false;
	}
	return id_matches(a, pattern) || claim_matches(a, pattern, !wants_key);
}

bool history_author_matches(
    const struct history_change *c, struct tally_bytes pattern)
{
	if (!pattern.len || matches(c, tally_bytes_cut(&pattern, '\0')))
		return true;
	return pattern.len && !c->author.name.len && matches(c, pattern);
}
