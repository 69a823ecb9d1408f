// SPDX-License-Identifier: Apache-2.0
//
// The routes under /db/api/v1/fs/, in their raw form.
#include <config.h>

#include "fs/rpc/remote_priv.h"

#include <inttypes.h>
#include <stdio.h>

#include "wire/path.h"

#define REMOTE_FS "/db/api/v1/fs/"

enum { REMOTE_TARGET_MAX = 16384 };

static void remote_target(struct tally_buf *t, const char *route)
{
	tally_buf_init(t, REMOTE_TARGET_MAX);
	tally_buf_str(t, REMOTE_FS);
	tally_buf_str(t, route);
}

static void remote_add_u64(struct tally_buf *t, const char *name, uint64_t v)
{
	char text[24];

	(void)snprintf(text, sizeof(text), "%" PRIu64, v);
	tally_target_add(t, name, tally_bytes_str(text));
}

static void remote_add_perm(struct tally_buf *t, uint32_t perm)
{
	char text[24];

	(void)snprintf(text, sizeof(text), "%04" PRIo32, perm & 07777);
	tally_target_add(t, "perm", tally_bytes_str(text));
}

static void remote_add_owner(struct tally_buf *t, uint32_t uid, uint32_t gid)
{
	remote_add_u64(t, "uid", uid);
	remote_add_u64(t, "gid", gid);
}

static void remote_add_at(struct tally_buf *t, const struct remote_at *at)
{
	tally_target_add(t, "path", at->path);
	if (at->ino)
		remote_add_u64(t, "ino", at->ino);
}

static void remote_add_new(struct tally_buf *t, const struct remote_at *at)
{
	remote_add_at(t, at);
	if (at->parent && !at->ino)
		remote_add_u64(t, "parent", at->parent);
}

/* Run a call on a complete target. Frees the target. */
static int remote_run_target(struct remote *r, struct caller *c,
    struct tally_buf *target, struct tally_request *call,
    struct tally_response *a)
{
	int err;

	if (c->space)
		tally_target_add(target, "space", tally_bytes_str(c->space));
	tally_buf_u8(target, 0);
	err = target->err ? TALLY_ENAMETOOLONG : 0;
	remote_answer_init(a);
	call->target = (const char *)target->p;
	call->raw = true;
	if (!err)
		err = remote_run(r, c, call, a);
	tally_buf_fini(target);
	return err;
}

/* An answer that no version of the daemon gives. */
static int remote_nonsense(struct caller *c)
{
	return tally_fail(&c->msg, TALLY_EIO,
	    "the daemon's answer is not what this tallyfs knows: do their "
	    "versions fit?");
}

/* Takes them out of body. */
static int remote_take_attr(
    struct caller *c, struct tally_buf *body, struct tally_attr *out)
{
	struct tally_reader r = tally_reader(body->p, body->len);

	if (tally_attr_take(&r, out))
		return remote_nonsense(c);
	tally_buf_drop(body, body->len - r.left);
	return 0;
}

/* A call whose answer is the attributes of the entry; out may be NULL. */
static int remote_attr_call(struct remote *r, struct caller *c,
    struct tally_buf *target, struct tally_request *call,
    struct tally_attr *out)
{
	struct tally_response a;
	int err = remote_run_target(r, c, target, call, &a);

	if (!err && out)
		err = remote_take_attr(c, &a.body, out);
	tally_response_fini(&a);
	return err;
}

/* The same for a call that changes what is at this path. */
static int remote_change_call(struct remote *r, struct caller *c,
    struct tally_buf *target, struct tally_request *call,
    struct tally_bytes path, struct tally_attr *out)
{
	int err = remote_attr_call(r, c, target, call, out);

	if (!err)
		remote_own(r, c, path, true);
	else
		remote_missed(r, c, path, err);
	return err;
}

/* The directory that at names must be there, too. */
static uint64_t remote_least_at(
    struct remote *r, const struct caller *c, const struct remote_at *at)
{
	uint64_t least = remote_least(r, c, at->path), above = 0;
	struct tally_bytes dir = at->path;

	dir.len = tally_path_parent(dir);
	if (at->parent && !at->ino)
		above = remote_least(r, c, dir);
	return above > least ? above : least;
}

int remote_stat(struct remote *r, struct caller *c, const struct remote_at *at,
    struct tally_attr *out)
{
	struct tally_request call = {.method = "GET",
	    .is_read = true,
	    .min_revision = remote_least_at(r, c, at)};
	struct tally_buf t;
	int err;

	remote_target(&t, "stat");
	remote_add_new(&t, at);
	err = remote_attr_call(r, c, &t, &call, out);
	remote_missed(r, c, at->path, err);
	return err;
}

int remote_stat_newest(struct remote *r, struct caller *c,
    const struct remote_at *at, uint64_t since, struct tally_attr *out)
{
	struct tally_request call = {
	    .method = "GET", .is_read = true, .linearizable = true};
	struct tally_response a;
	struct tally_buf t;
	int err;

	remote_target(&t, "stat");
	remote_add_new(&t, at);
	if (since)
		remote_add_u64(&t, "from", since);
	err = remote_run_target(r, c, &t, &call, &a);
	if (!err && !(since && a.status == 304))
		err = remote_take_attr(c, &a.body, out);
	tally_response_fini(&a);
	remote_missed(r, c, at->path, err);
	return err == TALLY_EAGAIN ? TALLY_ENOQUORUM : err;
}

int remote_trace(struct remote *r, struct caller *c, const struct remote_at *at,
    uint64_t from, struct tally_buf *out)
{
	struct tally_request call = {
	    .method = "GET", .is_read = true, .linearizable = true};
	struct tally_response a;
	struct tally_buf t;
	int err;

	remote_target(&t, "trace");
	remote_add_at(&t, at);
	remote_add_u64(&t, "from", from);
	err = remote_run_target(r, c, &t, &call, &a);
	if (!err)
		tally_buf_put(out, a.body.p, a.body.len);
	tally_response_fini(&a);
	return err ? err : out->err;
}

int remote_read(struct remote *r, struct caller *c, const struct remote_at *at,
    struct remote_value *v)
{
	struct tally_request call = {.method = "GET",
	    .is_read = true,
	    .min_revision = remote_least_at(r, c, at)};
	struct tally_response a;
	struct tally_buf t;
	char have[32];
	int err;

	if (v->have) {
		(void)snprintf(have, sizeof(have), "\"%" PRIu64 "\"", v->have);
		call.if_none_match = have;
	}
	remote_target(&t, "read");
	remote_add_new(&t, at);
	err = remote_run_target(r, c, &t, &call, &a);
	remote_missed(r, c, at->path, err);
	v->same = !err && a.status == 304;
	if (!err && !v->same) {
		err = remote_take_attr(c, &a.body, &v->attr);
		if (!err) {
			tally_buf_fini(&v->bytes);
			v->bytes = a.body;
			tally_buf_init(&a.body, 0);
		}
	}
	tally_response_fini(&a);
	return err;
}

int remote_list(struct remote *r, struct caller *c, const struct remote_at *at,
    struct remote_page *page, struct tally_buf *out)
{
	struct tally_request call = {.method = "GET",
	    .is_read = true,
	    .min_revision = remote_least(r, c, at->path)};
	struct tally_response a;
	struct tally_buf t;
	int err;

	remote_target(&t, "list");
	remote_add_at(&t, at);
	if (page->after.len)
		tally_target_add(&t, "after", page->after);
	if (page->limit)
		remote_add_u64(&t, "limit", page->limit);
	if (page->values_max)
		remote_add_u64(&t, "values_max", page->values_max);
	err = remote_run_target(r, c, &t, &call, &a);
	if (!err) {
		tally_buf_put(out, a.body.p, a.body.len);
		err = out->err;
		page->more = a.more;
	}
	tally_response_fini(&a);
	return err;
}

static void remote_add_i64(struct tally_buf *t, const char *name, int64_t v)
{
	char text[24];

	(void)snprintf(text, sizeof(text), "%" PRId64, v);
	tally_target_add(t, name, tally_bytes_str(text));
}

static void remote_add_set(struct tally_buf *t, const struct remote_setattr *s)
{
	if (s->set & REMOTE_SET_PERM)
		remote_add_perm(t, s->perm);
	if (s->set & REMOTE_SET_UID)
		remote_add_u64(t, "uid", s->uid);
	if (s->set & REMOTE_SET_GID)
		remote_add_u64(t, "gid", s->gid);
	if (s->set & REMOTE_SET_MTIME)
		remote_add_i64(t, "mtime_ns", s->mtime_ns);
	if (s->set & REMOTE_SET_ATIME)
		remote_add_i64(t, "atime_ns", s->atime_ns);
}

int remote_write(struct remote *r, struct caller *c,
    const struct remote_write *w, struct tally_attr *out)
{
	static const char *const modes[] = {"replace", "append", "at"};
	struct tally_request call = {.method = "POST",
	    .body = w->body,
	    .type = "application/octet-stream"};
	struct tally_buf t;
	int err;

	remote_target(&t, "write");
	remote_add_new(&t, &w->at);
	tally_target_add(&t, "mode", tally_bytes_str(modes[w->mode]));
	if (w->mode == REMOTE_AT)
		remote_add_u64(&t, "offset", w->offset);
	if (w->revision)
		remote_add_u64(&t, "revision", w->revision);
	if (w->excl)
		remote_add_u64(&t, "excl", 1);
	if (!w->at.ino) {
		remote_add_perm(&t, w->perm);
		remote_add_owner(&t, w->uid, w->gid);
	} else if (w->also && w->also->set) {
		remote_add_u64(&t, "setattr", 1);
		remote_add_set(&t, w->also);
	}
	if (w->new_ino)
		remote_add_u64(&t, "new_ino", w->new_ino);
	err = remote_attr_call(r, c, &t, &call, out);
	if (!err)
		remote_own(r, c, w->at.path, !w->at.ino);
	else
		remote_missed(r, c, w->at.path, err);
	return err;
}

static int remote_path_call(struct remote *r, struct caller *c,
    const char *route, const struct remote_at *at, struct tally_attr *out)
{
	struct tally_request call = {.method = "POST"};
	struct tally_buf t;

	remote_target(&t, route);
	remote_add_at(&t, at);
	if (at->parent)
		remote_add_u64(&t, "parent", at->parent);
	return remote_change_call(r, c, &t, &call, at->path, out);
}

int remote_unlink(struct remote *r, struct caller *c,
    const struct remote_at *at, struct tally_attr *out)
{
	return remote_path_call(r, c, "unlink", at, out);
}

int remote_rmdir(struct remote *r, struct caller *c, const struct remote_at *at)
{
	return remote_path_call(r, c, "rmdir", at, NULL);
}

int remote_rename(struct remote *r, struct caller *c,
    const struct remote_at *from, const struct remote_at *to, unsigned flags,
    struct tally_attr *out)
{
	struct tally_request call = {.method = "POST"};
	struct tally_response a;
	struct tally_buf t;
	int err;

	remote_target(&t, "rename");
	tally_target_add(&t, "from", from->path);
	tally_target_add(&t, "to", to->path);
	if (from->parent)
		remote_add_u64(&t, "from_parent", from->parent);
	if (to->parent)
		remote_add_u64(&t, "parent", to->parent);
	if (flags)
		remote_add_u64(
		    &t, flags & RENAME_EXCHANGE ? "exchange" : "noreplace", 1);
	err = remote_run_target(r, c, &t, &call, &a);
	*out = (struct tally_attr){0};
	if (!err && a.body.len)
		err = remote_take_attr(c, &a.body, out);
	tally_response_fini(&a);
	if (err)
		return err;
	remote_own(r, c, from->path, true);
	remote_own(r, c, to->path, true);
	return 0;
}

int remote_mkdir(struct remote *r, struct caller *c, const struct remote_at *at,
    uint32_t perm, struct tally_attr *out)
{
	struct tally_request call = {.method = "POST"};
	struct tally_buf t;

	remote_target(&t, "mkdir");
	remote_add_new(&t, at);
	remote_add_perm(&t, perm);
	remote_add_owner(&t, c->uid, c->gid);
	return remote_change_call(r, c, &t, &call, at->path, out);
}

int remote_symlink(struct remote *r, struct caller *c,
    const struct remote_at *at, struct tally_bytes target,
    struct tally_attr *out)
{
	struct tally_request call = {.method = "POST"};
	struct tally_buf t;

	remote_target(&t, "symlink");
	remote_add_new(&t, at);
	tally_target_add(&t, "target", target);
	remote_add_owner(&t, c->uid, c->gid);
	return remote_change_call(r, c, &t, &call, at->path, out);
}

int remote_setattr(struct remote *r, struct caller *c,
    const struct remote_setattr *s, struct tally_attr *out)
{
	struct tally_request call = {.method = "POST"};
	struct tally_buf t;
	int err;

	remote_target(&t, "setattr");
	remote_add_at(&t, &s->at);
	remote_add_set(&t, s);
	if (s->set & REMOTE_SET_SIZE)
		remote_add_u64(&t, "size", s->size);
	err = remote_attr_call(r, c, &t, &call, out);
	if (!err) /* a directory may have got an entry of its own by it */
		remote_own(
		    r, c, s->at.path, !out || out->kind == TALLY_KIND_DIR);
	else
		remote_missed(r, c, s->at.path, err);
	return err;
}

int remote_xattr_get(struct remote *r, struct caller *c,
    const struct remote_at *at, const char *name, struct tally_buf *out)
{
	struct tally_request call = {.method = "GET", .is_read = true};
	struct tally_response a;
	struct tally_buf t;
	int err;

	remote_target(&t, "xattr");
	remote_add_at(&t, at);
	if (name)
		tally_target_add(&t, "name", tally_bytes_str(name));
	err = remote_run_target(r, c, &t, &call, &a);
	if (!err)
		tally_buf_put(out, a.body.p, a.body.len);
	tally_response_fini(&a);
	return err ? err : out->err;
}

int remote_xattr_set(
    struct remote *r, struct caller *c, const struct remote_setxattr *x)
{
	struct tally_request call = {.method = x->remove ? "DELETE" : "POST",
	    .type = x->remove ? NULL : "application/octet-stream",
	    .body = x->value};
	struct tally_buf t;

	remote_target(&t, "xattr");
	remote_add_at(&t, &x->at);
	tally_target_add(&t, "name", tally_bytes_str(x->name));
	if (x->how == REMOTE_X_CREATE)
		remote_add_u64(&t, "create", 1);
	if (x->how == REMOTE_X_REPLACE)
		remote_add_u64(&t, "replace", 1);
	return remote_change_call(r, c, &t, &call, x->at.path, NULL);
}

int remote_topic(struct remote *r, struct caller *c, struct remote_topic *t,
    struct tally_buf *out)
{
	struct tally_request call = {.method = "GET", .is_read = true};
	struct tally_reader in;
	struct tally_response a;
	struct tally_buf target;
	int err;

	remote_target(&target, "topic");
	tally_target_add(&target, "path", t->name);
	remote_add_u64(&target, "offset", t->from);
	remote_add_u64(&target, "size", t->len);
	err = remote_run_target(r, c, &target, &call, &a);
	in = tally_reader(a.body.p, a.body.len);
	if (!err && tally_attr_take(&in, &t->attr))
		err = remote_nonsense(c);
	if (!err) {
		t->begin = rd_le64(&in);
		t->end = rd_le64(&in);
		t->from = rd_le64(&in);
		err = in.bad || in.left > t->len ? remote_nonsense(c) : 0;
	}
	if (!err && in.left)
		tally_buf_put(out, in.p, in.left);
	tally_response_fini(&a);
	return err || !out ? err : out->err;
}

int remote_publish(
    struct remote *r, struct caller *c, const struct remote_publish *p)
{
	struct tally_request call = {.method = "POST",
	    .body = p->lines,
	    .type = "application/octet-stream"};
	struct tally_response a;
	struct tally_buf t;
	int err;

	tally_buf_init(&t, REMOTE_TARGET_MAX);
	tally_buf_str(&t, "/db/api/v1/events");
	tally_target_add(&t, "topic", p->topic);
	remote_add_perm(&t, p->perm);
	remote_add_owner(&t, c->uid, c->gid);
	if (p->create)
		remote_add_u64(&t, "create", 1);
	if (p->excl)
		remote_add_u64(&t, "excl", 1);
	err = remote_run_target(r, c, &t, &call, &a);
	tally_response_fini(&a);
	return err;
}
