// SPDX-License-Identifier: Apache-2.0
/* Reads an entry in two states, and describes how it differs. */
#include <config.h>

#include "daemon/handlers/compare.h"

#include <inttypes.h>
#include <sys/param.h>

#include "base/text.h"
#include "daemon/api/reply.h"
#include "daemon/util/text_diff.h"

/* --- Reading */

int compare_init(
    struct comparison *out, struct request *r, struct tally_bytes path)
{
	const struct tally_bytes prefix = r->client.caller.prefix;
	const struct tally_bytes dir = {prefix.p, tally_path_parent(prefix)};

	while (path.len && path.p[path.len - 1] == '/')
		path.len--;
	if (path.len && tally_path_check(path))
		return request_fail(r, tally_path_check(path),
		    "the path must be relative, have at most %d bytes, and "
		    "have no empty, \".\" or \"..\" components",
		    TALLY_PATH_MAX);
	out->caller = &r->client.caller;
	out->top =
	    arena_copy(&r->arena, tally_path_under(dir, path) ? dir : path);
	return path.len ? request_access(r, path, QUERY_READ) : 0;
}

int side_open(
    struct side *s, struct store_txn *t, uint32_t tenant, uint64_t revision)
{
	if (s->scope.past && s->view.revision == revision)
		return 0;
	side_close(s);
	s->txn = t;
	s->scope = (struct query_scope){.tenant = tenant, .past = &s->view};
	return history_view_open(t, tenant, revision, &s->view);
}

void side_close(struct side *s)
{
	if (s->scope.past)
		history_view_close(&s->view);
	s->scope.past = NULL;
}

static int side_access(const struct comparison *c, const struct side *s,
    enum tally_space space, struct tally_bytes path, unsigned want)
{
	struct query_scope scope = s->scope;
	int err;

	scope.space = space;
	err = query_access(s->txn, &scope, c->caller, path, want);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Check that the client may learn the name of path. */
static int side_access_name(const struct comparison *c, const struct side *s,
    enum tally_space space, struct tally_bytes path)
{
	const size_t named = tally_path_within(path, c->top) ? c->top.len : 0;
	int err = 0;

	if (!tally_bytes_starts(path, c->caller->prefix))
		return TALLY_EACCES;
	/* It takes the right to list each directory that it did not name. */
	for (size_t len = named; !err && len < path.len; len++)
		if (!len || path.p[len] == '/')
			err = side_access(
			    c, s, space, tally_bytes(path.p, len), QUERY_READ);
	return err;
}

static int side_get(struct side *s, const struct pair *p,
    enum history_detail detail, struct entry *out, bool *out_exists)
{
	uint8_t buf[ENTRY_KEY_MAX];
	const struct tally_bytes key =
	    entry_key(buf, p->space, s->scope.tenant, p->path);
	struct tally_bytes raw;
	int err;

	if (s->scope.past)
		err = history_get(s->txn, &s->view, key, detail, out);
	else if (!(err = store_get(s->txn, STORE_ENTRY, key, &raw)))
		err = entry_decode(raw, out);
	*out_exists = err != TALLY_ENOTFOUND;
	return *out_exists ? err : 0;
}

int pair_get(struct comparison *c, enum tally_space space,
    struct tally_bytes path, struct pair *out)
{
	const struct side *sides[] = {&c->old, &c->new};
	int err = 0;

	*out = (struct pair){.space = space, .path = path};
	for (int i = 0; !err && i < 2; i++)
		if (!(err = side_access_name(c, sides[i], space, path)))
			err = side_access(c, sides[i], space, path, QUERY_READ);
	if (!err)
		err = side_get(
		    &c->old, out, HISTORY_ATTRIBUTES, &out->old, &out->has_old);
	return err ? err
		   : side_get(&c->new, out, HISTORY_ATTRIBUTES, &out->new,
			 &out->has_new);
}

int pair_get_contents(struct comparison *c, struct pair *p)
{
	struct entry old = {0}, new = {0};
	int err = side_get(&c->old, p, HISTORY_CONTENTS, &old, &p->has_old);

	if (!err)
		err = side_get(&c->new, p, HISTORY_CONTENTS, &new, &p->has_new);
	p->is_lost = err == TALLY_ERANGE;
	if (!err && p->has_old)
		p->old = old;
	if (!err && p->has_new)
		p->new = new;
	return p->is_lost ? 0 : err;
}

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

void pair_put_name(const struct pair *p, struct json_writer *out)
{
	json_str(
	    out, "space", p->space == TALLY_SPACE_BLOBS ? "blobs" : "keys");
	json_bytes(out, "path", p->path);
	json_str(out, "kind",
	    tally_kind_name(p->has_new ? p->new.kind : p->old.kind));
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

void pair_put_patch(const struct pair *p, struct json_writer *out)
{
	struct tally_buf text;

	tally_buf_init(&text, REPLY_MAX);
	put_file_name(&text, "diff ", "a/", p, true);
	put_file_name(&text, " ", "b/", p, true);
	tally_buf_str(
	    &text, p->space == TALLY_SPACE_BLOBS ? " (blob)\n" : "\n");
	if (p->has_old)
		put_attributes(&text, p->has_new ? "old" : "deleted", &p->old,
		    p->has_new ? &p->new : NULL);
	if (p->has_new)
		put_attributes(&text, p->has_old ? "new" : "added", &p->new,
		    p->has_old ? &p->old : NULL);
	put_contents(&text, p);
	json_bytes(out, "patch", tally_buf_bytes(&text));
	if (!out->buf->err)
		out->buf->err = text.err;
	tally_buf_fini(&text);
}

/* --- Gaps */

/* Return the part of a gap that lies within the top, in *path. Its modes of the
 * past are unknown, so the current ones decide whether the client may see it.
 */
static int gap_access(const struct comparison *c, const struct side *now,
    struct tally_bytes *path)
{
	int err;

	if (tally_path_within(c->top, *path)) {
		*path = c->top;
		return 0;
	}
	if (!tally_path_within(*path, c->top))
		return TALLY_EACCES;
	err = side_access_name(c, now, TALLY_SPACE_KEYS, *path);
	return err ? err : side_access_name(c, now, TALLY_SPACE_BLOBS, *path);
}

int compare_put_gaps(const struct comparison *c, struct store_txn *t,
    uint32_t tenant, uint64_t revision, struct json_writer *out)
{
	const struct side now = {.txn = t, .scope.tenant = tenant};
	struct history_window w = {0};
	struct tally_reader in;
	struct history_gap g;
	int err = history_window(t, tenant, &w);

	json_array(out, "gaps");
	in = tally_reader(w.gaps.p, w.gaps.len);
	while (!err && revision < w.last && history_gap_take(&in, &g)) {
		if (g.until <= revision)
			continue;
		err = gap_access(c, &now, &g.path);
		if (err) {
			err = err == TALLY_EACCES ? 0 : err;
			continue;
		}
		json_object(out, NULL);
		json_bytes(out, "path", g.path);
		if (g.until != HISTORY_EXCLUDED)
			json_u64(out, "until_revision", g.until);
		json_end(out);
	}
	json_end(out);
	return err;
}
