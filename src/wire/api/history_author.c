// SPDX-License-Identifier: Apache-2.0
/* Formatting and matching of the authors of changes. */
#include <config.h>

#include "wire/api/history_author.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "wire/record/api_key.h"
#include "wire/replication/cmd.h"

enum { NUMBER_MAX = HISTORY_NUMBER_MAX, ESCAPED_MAX = 3 * UINT8_MAX };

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
	if (!claim->sudo_user.len)
		return;
	tally_buf_u8(out, 0);
	tally_buf_put(out, claim->sudo_user.p, claim->sudo_user.len);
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
	struct history_claim claim = {.is_set = true};

	if (a->node.len < name_at)
		return (struct history_claim){0};
	claim.uid = get_le32(a->node.p + uid_at);
	claim.sudo_user =
	    tally_bytes(a->node.p + name_at, a->node.len - name_at);
	claim.name = tally_bytes_cut(&claim.sudo_user, '\0');
	return claim;
}

bool history_claims_agree(
    const struct history_author *a, const struct history_author *b)
{
	const struct history_claim x = history_author_claim(a);
	const struct history_claim y = history_author_claim(b);

	if (x.is_set != y.is_set || x.uid != y.uid)
		return false;
	if (!tally_bytes_eq(x.sudo_user, y.sudo_user))
		return false;
	/* A client omits the name while its name service is slow. */
	if (!x.name.len || !y.name.len)
		return true;
	/* Two hosts may share the key, and number their users differently. */
	return tally_bytes_eq(x.name, y.name);
}

/* --- The parts of an author */

/* A user, host or key. It is absent if it has neither a name nor a number. */
struct part {
	struct tally_bytes name;
	char number[NUMBER_MAX];
};

struct parts {
	struct part person;
	struct part host; /* the API key, or else the node of the socket */
	struct part user; /* that the person has become through sudo */
	/* The user if there is one, unless that is root. Only root's claim of a
	 * person can be believed, so no other may hide behind it. */
	struct part accountable;
};

static struct part user_part(struct tally_bytes name, uint32_t uid)
{
	struct part p = {.name = name};

	(void)snprintf(p.number, NUMBER_MAX, "%" PRIu32, uid);
	return p;
}

static struct parts parts_of(const struct history_author *a)
{
	const struct history_claim claim = history_author_claim(a);
	struct parts p = {0};

	if (a->key_id.len != APIKEY_ID_LEN) {
		p.person = user_part(a->name, a->uid);
		p.host.name = history_author_node(a);
	} else {
		if (claim.is_set)
			p.person = user_part(claim.name, claim.uid);
		p.host.name = a->name;
		(void)snprintf(p.host.number, NUMBER_MAX, "%016" PRIx64,
		    get_be64(a->key_id.p));
	}
	if (claim.sudo_user.len) {
		p.user = p.person;
		p.person = (struct part){.name = claim.sudo_user};
	}
	p.accountable = claim.sudo_user.len && claim.uid ? p.user : p.person;
	return p;
}

static struct tally_bytes part_text(const struct part *p)
{
	return p->name.len ? p->name : tally_bytes_str(p->number);
}

/* --- Formatting */

/* Escape the separators too, except in the place that precedes them all. */
static struct tally_bytes escape(
    struct tally_bytes name, bool is_person, uint8_t buf[ESCAPED_MAX])
{
	static const uint8_t digits[] = "0123456789ABCDEF";
	const char *special = is_person ? "%/" : "%/@";
	size_t len = 0;

	for (size_t i = 0; i < name.len && i < UINT8_MAX; i++) {
		const uint8_t byte = name.p[i];

		if (byte > ' ' && byte <= '~' && !strchr(special, byte)) {
			buf[len++] = byte;
			continue;
		}
		buf[len++] = '%';
		buf[len++] = digits[byte >> 4];
		buf[len++] = digits[byte & 15];
	}
	return tally_bytes(buf, len);
}

static void put_part(
    const char *separator, const struct part *p, struct tally_buf *out)
{
	uint8_t buf[ESCAPED_MAX];
	const struct tally_bytes text = escape(part_text(p), !*separator, buf);

	if (!text.len)
		return;
	tally_buf_str(out, separator);
	tally_buf_put(out, text.p, text.len);
}

void history_author_format(
    const struct history_change *c, struct tally_buf *out)
{
	const struct parts p = parts_of(&c->author);

	if (history_is_expiry(c)) {
		tally_buf_str(out, EXPIRY);
		return;
	}
	put_part("", &p.person, out);
	put_part(part_text(&p.person).len ? "@" : KEY, &p.host, out);
	put_part("/", &p.user, out);
}

struct tally_bytes history_author_person(
    const struct history_author *a, struct history_person *buf)
{
	const struct part person = parts_of(a).accountable;

	memcpy(buf->text, person.number, sizeof(buf->text));
	return person.name.len ? person.name : tally_bytes_str(buf->text);
}

/* --- Matching */

static bool part_matches(const struct part *p, struct tally_bytes pattern)
{
	uint8_t buf[ESCAPED_MAX];

	if (!pattern.len)
		return false;
	return tally_bytes_eq(p->name, pattern) ||
	       tally_bytes_eq(tally_bytes_str(p->number), pattern) ||
	       tally_bytes_eq(escape(p->name, true, buf), pattern) ||
	       tally_bytes_eq(escape(p->name, false, buf), pattern);
}

static bool take_prefix(struct tally_bytes *text, const char *prefix)
{
	const size_t len = strlen(prefix);

	if (!tally_bytes_starts(*text, tally_bytes(prefix, len)))
		return false;
	*text = tally_bytes(text->p + len, text->len - len);
	return true;
}

/* Remove the last separator and what follows it from *text. Returns false,
 * and changes nothing, unless that is the part p. */
static bool take_part(
    struct tally_bytes *text, char separator, const struct part *p)
{
	const uint8_t *at = memrchr(text->p, separator, text->len);
	const size_t len = at ? (size_t)(at - text->p) : 0;

	if (!at || !part_matches(p, tally_bytes(at + 1, text->len - len - 1)))
		return false;
	text->len = len;
	return true;
}

/* Match NAME or PERSON@HOST[/USER]. A name may contain "@". */
static bool user_matches(const struct parts *p, struct tally_bytes pattern)
{
	bool has_user;

	if (part_matches(&p->person, pattern) ||
	    part_matches(&p->user, pattern))
		return true;
	has_user = take_part(&pattern, '/', &p->user);
	if (!take_part(&pattern, '@', &p->host))
		return false;
	return part_matches(&p->person, pattern) ||
	       (!has_user && part_matches(&p->accountable, pattern));
}

static bool matches(const struct history_change *c, struct tally_bytes pattern)
{
	const bool wants_expiry =
	    tally_bytes_eq(pattern, tally_bytes_str(EXPIRY));
	const bool has_key = c->author.key_id.len;
	struct parts p;

	if (wants_expiry || history_is_expiry(c))
		return wants_expiry && history_is_expiry(c);
	p = parts_of(&c->author);
	if (take_prefix(&pattern, KEY))
		return has_key && part_matches(&p.host, pattern);
	if (take_prefix(&pattern, USER))
		return user_matches(&p, pattern);
	return user_matches(&p, pattern) ||
	       (has_key && part_matches(&p.host, pattern));
}

bool history_author_matches(
    const struct history_change *c, struct tally_bytes pattern)
{
	if (!pattern.len || matches(c, tally_bytes_cut(&pattern, '\0')))
		return true;
	if (c->author.name.len || c->author.key_id.len)
		return false;
	return pattern.len && matches(c, pattern);
}
