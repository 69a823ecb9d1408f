// SPDX-License-Identifier: Apache-2.0
/* Reads an entry in two states. */
#include <config.h>

#include "daemon/handlers/history/compare.h"

#include <sys/stat.h>

#include "daemon/api/reply.h"

/* --- Reading */

int compare_init(
    struct comparison *out, struct request *r, struct tally_bytes path)
{
	const struct tally_bytes prefix = r->client.caller.prefix;
	const struct tally_bytes dir = {prefix.p, tally_path_parent(prefix)};

	if (r->space != TALLY_SPACE_KEYS && r->space != TALLY_SPACE_BLOBS)
		return request_fail(
		    r, TALLY_EINVAL, "only keys and blobs have a history");
	path = tally_path_trim(path);
	if (path.len && tally_path_check(path))
		return request_fail(r, tally_path_check(path),
		    "the path must be relative, have at most %d bytes, and have no empty, \".\" or \"..\" components",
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

/* --- Results */

void pair_put_name(const struct pair *p, struct json_writer *out)
{
	json_str(
	    out, "space", p->space == TALLY_SPACE_BLOBS ? "blobs" : "keys");
	json_bytes(out, "path", p->path);
	json_str(out, "kind",
	    tally_kind_name(p->has_new ? p->new.kind : p->old.kind));
}

/* Return whether an entry has left path since a past state, and was then closed
 * to other users. */
static bool has_left_private(struct store_txn *t,
    const struct query_scope *scope, struct tally_bytes path, unsigned want)
{
	static const struct cmd_caller other = {
	    .uid = CMD_NOBODY, .gid = CMD_NOBODY};

	return scope->past && path.len &&
	       history_check_departures(t, scope, &other, path, want);
}

bool path_is_private(struct store_txn *t, const struct query_scope *scope,
    struct tally_bytes path)
{
	for (size_t len = 0; len <= path.len; len++) {
		struct tally_attr attr;
		int err;

		if (len && len < path.len && path.p[len] != '/')
			continue;
		if (has_left_private(t, scope, tally_bytes(path.p, len),
			len < path.len ? QUERY_SEARCH : QUERY_READ))
			return true;
		err = query_stat(t, scope, tally_bytes(path.p, len), &attr);
		if (err)
			return err != TALLY_ENOTFOUND && err != TALLY_ENOTDIR;
		if (attr.kind != TALLY_KIND_DIR)
			return !(attr.mode & S_IROTH);
		/* The top is normally open only to the group of the socket. */
		if (!(attr.mode & (len ? S_IXOTH : S_IXGRP | S_IXOTH)))
			return true;
	}
	return false;
}

void pair_put_patch(
    const struct comparison *c, const struct pair *p, struct json_writer *out)
{
	const struct side *sides[] = {&c->old, &c->new, &c->now};
	const bool has_value = (p->has_old && p->old.kind != TALLY_KIND_DIR) ||
			       (p->has_new && p->new.kind != TALLY_KIND_DIR);
	struct tally_buf text = tally_buf(REPLY_MAX);

	for (int i = 0; c->now.txn && has_value && i < 3; i++) {
		struct query_scope scope = sides[i]->scope;

		scope.space = p->space;
		if (path_is_private(sides[i]->txn, &scope, p->path)) {
			json_bool(out, "private", true);
			return;
		}
	}
	pair_patch(p, &text);
	json_bytes(out, "patch", tally_buf_bytes(&text));
	if (!out->buf->err)
		out->buf->err = text.err;
	tally_buf_fini(&text);
}

/* --- Gaps */

int compare_put_gaps(const struct comparison *c, struct store_txn *t,
    uint32_t tenant, uint64_t revision, struct json_writer *out)
{
	struct history_window w = {0};
	struct tally_reader in;
	struct history_gap g;
	int err = history_window(t, tenant, &w);

	json_array(out, "gaps");
	in = tally_reader(w.gaps.p, w.gaps.len);
	while (!err && revision < w.last && history_gap_take(&in, &g)) {
		uint8_t buf[HISTORY_DISCLOSED_MAX];

		if (g.until <= revision)
			continue;
		err = history_disclose_gap(
		    t, tenant, c->caller, c->top, buf, &g.path);
		if (err) {
			err = err == TALLY_ENOTFOUND ? 0 : err;
			continue;
		}
		json_object(out, NULL);
		json_bytes(out, "path",
		    tally_path_within(c->top, g.path) ? c->top : g.path);
		if (g.until != HISTORY_EXCLUDED)
			json_u64(out, "until_revision", g.until);
		json_end(out);
	}
	json_end(out);
	return err;
}
