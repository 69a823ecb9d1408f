// SPDX-License-Identifier: Apache-2.0
/* Parsing and printing of the names of entries. */
#include <config.h>

#include "wire/api/name.h"

#include <string.h>
#include <sys/param.h>

#include "base/text.h"

enum { QUOTE_MAX = 60 }; /* bytes of a name in a message */

#define QUOTED(text) (int)MIN((text).len, QUOTE_MAX), (const char *)(text).p

static const struct {
	const char *name, *root;
} spaces[] = {
    [0] = {"keys", "/keys/"},
    [TALLY_SPACE_KEYS] = {"keys", "/keys/"},
    [TALLY_SPACE_CACHE] = {"cache", "/cache/"},
    [TALLY_SPACE_BLOBS] = {"blobs", "/blobs/"},
    [TALLY_SPACE_EVENTS] = {"events", "/events/"},
};

const char *tally_space_name(enum tally_space space)
{
	tally_assert(space <= TALLY_SPACE_EVENTS);
	return spaces[space].name;
}

enum tally_space tally_space_find(struct tally_bytes word)
{
	for (enum tally_space s = TALLY_SPACE_KEYS; s <= TALLY_SPACE_BLOBS; s++)
		if (tally_bytes_eq(word, tally_bytes_str(spaces[s].name)))
			return s;
	return 0;
}

/* The user may have given a path in a mount, such as /mnt/tally/keys/a. */
static int refuse_absolute(struct tally_bytes word, enum tally_space relative,
    struct tally_errmsg *msg)
{
	struct tally_bytes path = tally_bytes(word.p + 1, word.len - 1);
	enum tally_space space = 0;

	for (struct tally_bytes rest = path; rest.len && !space;)
		if ((space = tally_space_find(tally_bytes_cut(&rest, '/'))))
			path = rest;
	return tally_fail(msg, TALLY_EINVAL,
	    "'%.*s' is not in /keys, /blobs or /cache; did you mean %s%.*s?",
	    QUOTED(word), spaces[space ? space : relative].root, QUOTED(path));
}

int tally_name_parse(struct tally_bytes word, enum tally_space relative,
    enum tally_space *out_space, struct tally_bytes *out_path,
    struct tally_errmsg *msg)
{
	const bool is_absolute = word.len && *word.p == '/';
	struct tally_bytes rest =
	    is_absolute ? tally_bytes(word.p + 1, word.len - 1) : word;
	enum tally_space first;

	*out_space = relative;
	*out_path = rest;
	if (!rest.len)
		return 0;
	first = tally_space_find(tally_bytes_cut(&rest, '/'));
	if (is_absolute && !first)
		return refuse_absolute(word, relative, msg);
	if (!is_absolute && first)
		return tally_fail(msg, TALLY_EINVAL,
		    "'%.*s' is ambiguous; write /%.*s or %s%.*s", QUOTED(word),
		    QUOTED(word), spaces[relative].root, QUOTED(word));
	if (is_absolute) {
		*out_space = first;
		*out_path = tally_bytes(word.p + word.len - rest.len, rest.len);
	} else if (!relative) {
		*out_space = TALLY_SPACE_KEYS;
	}
	return 0;
}

const char *tally_name_prefix(enum tally_space space, struct tally_bytes path)
{
	/* A word that starts with one of these is an option, JSON, or in a
	 * control file a comment. */
	const bool is_plain = path.len && !strchr("-{#", *path.p) &&
			      !tally_space_find(tally_bytes_cut(&path, '/'));

	tally_assert(space <= TALLY_SPACE_EVENTS);
	return is_plain && space <= TALLY_SPACE_KEYS ? "" : spaces[space].root;
}

static bool is_printable(struct tally_bytes path)
{
	/* The C1 controls begin with 0xc2. */
	for (size_t i = 0; i < path.len; i++)
		if (path.p[i] < ' ' || strchr("`\x7f\xc2", path.p[i]))
			return false;
	return tally_utf8_valid(path);
}

void tally_name_quote(
    enum tally_space space, struct tally_bytes path, struct tally_buf *out)
{
	tally_buf_str(out, tally_name_prefix(space, path));
	if (!path.len)
		return;
	if (is_printable(path)) {
		tally_shell_word(out, path);
		return;
	}
	tally_buf_str(out, "\"$(printf '");
	for (const uint8_t *p = path.p; p < path.p + path.len; p++)
		tally_buf_printf(out,
		    *p < ' ' || *p > '~' || strchr("`'\\%-!", *p) ? "\\%03o"
								  : "%c",
		    *p);
	/* Without the slash, the shell would remove a final newline. */
	tally_buf_str(out, "/')\"");
}
