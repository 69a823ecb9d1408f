// SPDX-License-Identifier: Apache-2.0
/* Describes how an entry differs between two states. */
#include <config.h>

#include "diff/pair.h"

#include <inttypes.h>
#include <sys/param.h>

#include "base/clock.h"
#include "base/text.h"
#include "base/text_diff.h"
#include "wire/api/name.h"

/* --- Comparing */

/* Visit the extended attributes of a that b lacks or has with another value.
 * The pointer of out[2], the value in b, is NULL in the first case. */
static bool xattr_next_other(const struct entry *a, const struct entry *b,
    size_t *pos, struct tally_bytes out[3])
{
	while (entry_xattr_next(a->xattrs, pos, &out[0], &out[1])) {
		if (tally_bytes_eq(out[0], ENTRY_ATIME))
			continue;
		if (entry_xattr_get(b->xattrs, out[0], &out[2]))
			out[2] = tally_bytes(NULL, 0);
		if (!out[2].p || !tally_bytes_eq(out[1], out[2]))
			return true;
	}
	return false;
}

static bool contents_differ(const struct pair *p)
{
	if (!p->has_old || !p->has_new)
		return p->has_old != p->has_new;
	if (p->is_lost)
		return p->old.ino != p->new.ino ||
		       p->old.revision != p->new.revision;
	return p->old.kind != p->new.kind ||
	       !tally_bytes_eq(p->old.value, p->new.value);
}

bool pair_differs(const struct pair *p)
{
	const struct entry *a = &p->old, *b = &p->new;
	struct tally_bytes xattr[3];

	if (!p->has_old || !p->has_new)
		return p->has_old != p->has_new;
	return contents_differ(p) || a->mode != b->mode || a->uid != b->uid ||
	       a->gid != b->gid || a->expires_at_ms != b->expires_at_ms ||
	       xattr_next_other(a, b, &(size_t){0}, xattr) ||
	       xattr_next_other(b, a, &(size_t){0}, xattr);
}

/* --- Patches */

/* Append a prefix and text, quoted as by diff(1) if necessary. */
static void put_quoted(
    struct tally_buf *out, const char *prefix, struct tally_bytes text)
{
	const bool is_utf8 = tally_utf8_valid(text);
	bool is_plain = is_utf8 && (*prefix || text.len);

	for (size_t i = 0; i < text.len; i++)
		is_plain &= text.p[i] > ' ' && !strchr("\"\\\x7f", text.p[i]);
	tally_buf_printf(out, "%s%s", is_plain ? "" : "\"", prefix);
	for (size_t i = 0; i < text.len; i++) {
		const uint8_t ch = text.p[i];

		if (ch < ' ' || ch == 0x7f || (ch > 0x7f && !is_utf8))
			tally_buf_printf(out, "\\%03o", ch);
		else if (ch == '"' || ch == '\\')
			tally_buf_printf(out, "\\%c", ch);
		else
			tally_buf_u8(out, ch);
	}
	tally_buf_str(out, is_plain ? "" : "\"");
}

/* Append "old WHAT VALUE" and the like for the attributes of e that differ in
 * other, which may be NULL. */
static void put_attributes(struct tally_buf *out, const char *side,
    const struct entry *e, const struct entry *other)
{
	static const struct entry none = {0};
	struct tally_bytes xattr[3];
	char time[32] = "never";

	if (!other || e->kind != other->kind)
		tally_buf_printf(
		    out, "%s type %s\n", side, tally_kind_name(e->kind));
	if (!other || e->mode != other->mode)
		tally_buf_printf(out, "%s mode %04" PRIo32 "\n", side, e->mode);
	if (!other || e->uid != other->uid || e->gid != other->gid)
		tally_buf_printf(out, "%s owner %" PRIu32 ":%" PRIu32 "\n",
		    side, e->uid, e->gid);
	other = other ? other : &none;
	if (e->expires_at_ms)
		tally_clock_rfc3339(
		    MIN(e->expires_at_ms, INT64_MAX / NS_PER_MS) * NS_PER_MS,
		    time);
	if (e->expires_at_ms != other->expires_at_ms)
		tally_buf_printf(out, "%s expiry %s\n", side, time);
	for (size_t pos = 0; xattr_next_other(e, other, &pos, xattr);) {
		tally_buf_printf(out, "%s xattr ", side);
		put_quoted(out, "", xattr[0]);
		tally_buf_str(out, " ");
		put_quoted(out, "", xattr[1]);
		tally_buf_str(out, "\n");
	}
	if (e->kind == TALLY_KIND_FILE ||
	    (e->kind == other->kind && tally_bytes_eq(e->value, other->value)))
		return;
	if (e->kind == TALLY_KIND_SYMLINK) {
		tally_buf_printf(out, "%s target ", side);
		put_quoted(out, "", e->value);
		tally_buf_str(out, "\n");
	} else if (tally_kind_is_device(e->kind) && e->value.len == 8) {
		tally_buf_printf(out, "%s device %#" PRIx64 "\n", side,
		    get_le64(e->value.p));
	}
}

static void put_file_name(struct tally_buf *out, const char *before,
    const char *prefix, const struct pair *p, bool exists)
{
	tally_buf_str(out, before);
	if (exists)
		put_quoted(out, prefix, p->path);
	else
		tally_buf_str(out, "/dev/null");
}

static void put_contents(struct tally_buf *out, const struct pair *p)
{
	static const struct entry empty = {.value = {(const uint8_t *)"", 0}};
	const bool has_old = p->has_old && p->old.kind == TALLY_KIND_FILE;
	const bool has_new = p->has_new && p->new.kind == TALLY_KIND_FILE;
	const struct entry *old = has_old ? &p->old : &empty;
	const struct entry *new = has_new ? &p->new : &empty;

	if (!contents_differ(p) || (!entry_size(old) && !entry_size(new)))
		return;
	if (!p->is_lost && p->space != TALLY_SPACE_BLOBS &&
	    tally_json_can(old->value) && tally_json_can(new->value)) {
		put_file_name(out, "--- ", "a/", p, has_old);
		put_file_name(out, "\n+++ ", "b/", p, has_new);
		tally_buf_str(out, "\n");
		text_diff(old->value, new->value, out);
		return;
	}
	put_file_name(
	    out, p->is_lost ? "Files " : "Binary files ", "a/", p, has_old);
	put_file_name(out, " and ", "b/", p, has_new);
	tally_buf_printf(out, " %s (%" PRIu64 " and %" PRIu64 " bytes)\n",
	    p->is_lost ? "cannot be compared: the contents were not retained"
		       : "differ",
	    entry_size(old), entry_size(new));
}

void pair_patch(const struct pair *p, struct tally_buf *out)
{
	const char *root = tally_name_prefix(p->space, p->path);

	put_file_name(out, "diff ", *root ? root : "a/", p, true);
	put_file_name(out, " ", *root ? root : "b/", p, true);
	tally_buf_str(out, "\n");
	if (p->has_old)
		put_attributes(out, p->has_new ? "old" : "deleted", &p->old,
		    p->has_new ? &p->new : NULL);
	if (p->has_new)
		put_attributes(out, p->has_old ? "new" : "added", &p->new,
		    p->has_old ? &p->old : NULL);
	put_contents(out, p);
}
