// SPDX-License-Identifier: Apache-2.0
/* Permission checks, following path_resolution(7) and inode(7). Writes are
 * checked when they are applied, so no chmod or rename can come in between.
 *
 * A topic is stored as a directory, but is a file for all of these rules. A
 * TALLY_ATTR_COMMON directory is like a sticky one that is writable for the
 * callers with CMD_CALLER_SHARES_TOP. */
#include <config.h>

#include <sodium.h>
#include <string.h>
#include <sys/stat.h>

#include "base/clock.h"
#include "fsm/fsm_priv.h"
#include "fsm/query.h"
#include "base/clock.h"
#include "wire/record/api_key.h"

int query_check_mode(
    const struct cmd_caller *caller, const struct tally_attr *a, unsigned want)
{
	unsigned granted = a->mode;

	if (a->uid == caller->uid && caller->flags & CMD_CALLER_HAS_OPEN)
		return 0;
	if (a->uid == caller->uid)
		granted >>= 6;
	else if (cmd_caller_in_group(caller, a->gid))
		granted >>= 3;
	return (granted & want) == want ? 0 : TALLY_EACCES;
}

struct lookup {
	struct tally_attr dir; /* the deepest ancestor that exists */
	struct tally_attr entry;
	bool exists;
};

/* Walk from the root to path, requiring search permission on the way. */
static int access_lookup(struct store_txn *t, const struct query_scope *s,
    const struct cmd_caller *caller, struct tally_bytes path,
    struct lookup *out)
{
	int err;

	*out = (struct lookup){0};
	err = query_stat(t, s, tally_bytes(path.p, 0), &out->entry);
	for (size_t len = 1; !err && len <= path.len; len++) {
		if (len < path.len && path.p[len] != '/')
			continue;
		out->dir = out->entry;
		if (out->dir.kind != TALLY_KIND_DIR)
			return 0;
		err = query_check_mode(caller, &out->dir, QUERY_SEARCH);
		if (!err)
			err = query_stat(
			    t, s, tally_bytes(path.p, len), &out->entry);
	}
	out->exists = !err;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int access_check_entry(
    const struct cmd_caller *caller, const struct entry *e, unsigned want)
{
	struct tally_attr a;

	entry_attr(e, &a);
	/* A file may have taken the place of a directory. */
	return query_check_mode(caller, &a,
	    want == QUERY_SEARCH && a.kind != TALLY_KIND_DIR ? QUERY_READ
							     : want);
}

/* Check an entry that has left path, and its directories at that moment. */
static int access_departed(struct store_txn *t, const struct query_scope *s,
    const struct cmd_caller *caller, struct tally_bytes path,
    const struct history_departed *d, unsigned want)
{
	struct history_view then = *s->past;
	int err;

	if (d->entry.uid == caller->uid)
		return 0;
	err = access_check_entry(caller, &d->entry, want);
	/* The entry below this one has its directories checked. */
	if (want == QUERY_SEARCH)
		return err;
	then.revision = d->revision - 1;
	while (!err && path.len) {
		uint8_t buf[ENTRY_KEY_MAX];
		struct entry dir;

		path.len = tally_path_parent(path);
		err = history_get(t, &then,
		    entry_key(buf, s->space, s->tenant, path),
		    HISTORY_ATTRIBUTES, &dir);
		if (!err && dir.uid != caller->uid)
			err = access_check_entry(caller, &dir, QUERY_SEARCH);
		if (err == TALLY_ENOTFOUND)
			err = 0;
	}
	return err;
}

/* Get the attributes that a file which has left a path has now, or last had. */
static int find_latest(struct store_txn *t, const struct query_scope *s,
    struct history_departed d, struct entry *out)
{
	struct tally_bytes names, key, raw;
	int err = query_names(t, d.entry.ino, &names);

	if (!err && entry_names_take(&names, &key)) {
		err = store_get(t, STORE_ENTRY, key, &raw);
		return err ? err : entry_decode(raw, out);
	}
	for (unsigned i = 0;
	     !err && d.moved_to.len && i < HISTORY_DEPARTURES_MAX; i++)
		err = history_follow(t, s->space, s->tenant, &d);
	*out = d.entry;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* rsync and editors write a file under another name, before any chmod. */
static int access_latest(struct store_txn *t, const struct query_scope *s,
    const struct cmd_caller *caller, const struct history_departed *d)
{
	struct entry latest;
	const int err = find_latest(t, s, *d, &latest);

	if (err || latest.uid == caller->uid)
		return err;
	return access_check_entry(caller, &latest, QUERY_READ);
}

int history_check_departures(struct store_txn *t, const struct query_scope *s,
    const struct cmd_caller *caller, struct tally_bytes path, unsigned want)
{
	uint8_t buf[ENTRY_KEY_MAX];
	struct history_departures d;
	int err;

	if (s->past->ignores_departures)
		return 0;
	err = history_departures(t, entry_key(buf, s->space, s->tenant, path),
	    s->past->revision, &d);
	/* Later users of the path do not take the caller's own entry away. */
	if (err || (d.count && d.all[0].entry.uid == caller->uid))
		return err;
	/* An entry's successors count, because an editor replaces a file.
	 * Without a record, there was at most an implicit directory. */
	for (unsigned i = 0; !err && i < d.count; i++)
		if (d.existed || d.all[i].entry.kind == TALLY_KIND_DIR)
			err = access_departed(
			    t, s, caller, path, &d.all[i], want);
	if (!err && d.count && d.existed && want == QUERY_READ &&
	    d.all[0].entry.kind != TALLY_KIND_DIR)
		err = access_latest(t, s, caller, &d.all[0]);
	s->past->has_withheld |= err == TALLY_EACCES;
	return err;
}

/* Without a record, the component is either missing or an implicit directory,
 * which anyone may search and list. */
int query_access_past_component(struct store_txn *t,
    const struct query_scope *s, const struct cmd_caller *caller,
    struct tally_bytes path, unsigned want)
{
	uint8_t buf[ENTRY_KEY_MAX];
	const struct tally_bytes key =
	    entry_key(buf, s->space, s->tenant, path);
	struct tally_bytes raw;
	struct entry e;
	int err = store_get(t, STORE_ENTRY, key, &raw);

	s->past->access_steps++;
	if (!err && !(err = entry_decode(raw, &e)))
		err = access_check_entry(caller, &e, want);
	if (!err || err == TALLY_ENOTFOUND)
		err = history_get(t, s->past, key, HISTORY_ATTRIBUTES, &e);
	if (!err)
		err = access_check_entry(caller, &e, want);
	if (!err || err == TALLY_ENOTFOUND)
		err = history_check_departures(t, s, caller, path, want);
	return err;
}

static int access_past(struct store_txn *t, const struct query_scope *s,
    const struct cmd_caller *caller, struct tally_bytes path, unsigned want)
{
	int err = path.len > TALLY_PATH_MAX ? TALLY_ENAMETOOLONG : 0;

	for (size_t len = 0; !err && len < path.len; len++)
		if (!len || path.p[len] == '/')
			err = query_access_past_component(t, s, caller,
			    tally_bytes(path.p, len), QUERY_SEARCH);
	return err || !want
		   ? err
		   : query_access_past_component(t, s, caller, path, want);
}

int query_access(struct store_txn *t, const struct query_scope *s,
    const struct cmd_caller *caller, struct tally_bytes path, unsigned want)
{
	struct lookup l;
	int err;

	if (!(caller->flags & CMD_CALLER_CHECK_MODES))
		return 0;
	if (s->past)
		return access_past(t, s, caller, path, want);
	/* The blocks below a topic are its contents. */
	if (s->space == TALLY_SPACE_EVENTS && tally_path_parent(path)) {
		struct tally_bytes rest = path;

		path = tally_bytes_cut(&rest, '/');
		want = QUERY_READ;
	}
	err = access_lookup(t, s, caller, path, &l);
	if (err)
		return err;
	return l.exists ? query_check_mode(caller, &l.entry, want)
			: TALLY_ENOTFOUND;
}

int query_access_listed(struct store_txn *t, const struct query_scope *s,
    const struct cmd_caller *caller, struct tally_bytes path, size_t named)
{
	int err = 0;

	if (!(caller->flags & CMD_CALLER_CHECK_MODES))
		return 0;
	while (path.len && (!err || err == TALLY_ENOTFOUND)) {
		const bool is_named = path.len <= named;

		path.len = tally_path_parent(path);
		err = query_access(
		    t, s, caller, path, is_named ? QUERY_SEARCH : QUERY_READ);
		if (is_named) /* that has covered the directories above */
			break;
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Check that the caller may know the last name in path, which leads to a gap.
 * The modes that protected a purged name are unknown, so the caller must have
 * supplied it or be able to find it now. Its directory must not have been
 * closed to the caller either, or the reply would confirm a guess. oldest is
 * the beginning of the window. A gap stands for both namespaces. */
static int access_gap_name(struct store_txn *t, struct history_view *oldest,
    const struct cmd_caller *caller, struct tally_bytes path, bool is_supplied)
{
	static const enum tally_space spaces[] = {
	    TALLY_SPACE_KEYS, TALLY_SPACE_BLOBS};
	const struct tally_bytes dir = {path.p, tally_path_parent(path)};
	bool is_known = is_supplied;

	for (size_t i = 0; i < sizeof(spaces) / sizeof(*spaces); i++) {
		const struct query_scope now = {
		    .space = spaces[i], .tenant = oldest->tenant};
		struct query_scope then = now;
		struct tally_attr unused;
		int err;

		then.past = oldest;
		err = query_access_past_component(t, &then, caller, dir,
		    is_supplied ? QUERY_SEARCH : QUERY_READ | QUERY_SEARCH);
		if (!err)
			err = query_stat(t, &now, path, &unused);
		if (err && err != TALLY_ENOTFOUND)
			return err;
		is_known |= !err;
	}
	return is_known ? 0 : TALLY_EACCES;
}

/* Check each name in a gap's path. *out_known is the length of the part that
 * has passed, with its final slash. */
static int access_gap_names(struct store_txn *t, uint32_t tenant,
    const struct cmd_caller *caller, struct tally_bytes top,
    struct tally_bytes path, size_t *out_known)
{
	struct history_view oldest = {0};
	struct history_window w;
	int err = history_window(t, tenant, &w);

	*out_known = 0;
	if (!err)
		err = history_view_open(t, tenant, w.first, &oldest);
	for (size_t len = 1; !err && len <= path.len; len++) {
		const struct tally_bytes part = {path.p, len};
		const bool is_supplied = *out_known < top.len;

		if (len < path.len && path.p[len] != '/')
			continue;
		err = access_gap_name(t, &oldest, caller, part, is_supplied);
		if (!err && is_supplied && !tally_path_within(top, part))
			err = TALLY_ENOTFOUND;
		if (!err)
			*out_known = len + 1;
	}
	history_view_close(&oldest);
	return err;
}

static bool paths_overlap(struct tally_bytes a, struct tally_bytes b)
{
	return tally_path_within(a, b) || tally_path_within(b, a);
}

int history_disclose_gap(struct store_txn *t, uint32_t tenant,
    const struct cmd_caller *caller, struct tally_bytes top,
    uint8_t buf[HISTORY_DISCLOSED_MAX], struct tally_bytes *path)
{
	const struct tally_bytes prefix = caller->prefix;
	const struct tally_bytes home = {prefix.p, tally_path_parent(prefix)};
	const struct tally_bytes hidden = tally_bytes_str(HISTORY_HIDDEN_NAME);
	size_t known;
	int err;

	if (!tally_bytes_starts(*path, prefix) &&
	    !tally_path_within(home, *path))
		return TALLY_ENOTFOUND;
	if (!(caller->flags & CMD_CALLER_CHECK_MODES) || !path->len)
		return paths_overlap(*path, top) ? 0 : TALLY_ENOTFOUND;
	if (tally_path_under(home, top))
		top = home;
	err = access_gap_names(t, tenant, caller, top, *path, &known);
	/* TALLY_ERANGE means that a directory lies in another gap. */
	if (err != TALLY_EACCES && err != TALLY_ERANGE)
		return err;
	memcpy(buf, path->p, known);
	memcpy(buf + known, hidden.p, hidden.len);
	*path = tally_bytes(buf, known + hidden.len);
	return 0;
}

/* Check the modes that the file and its directories had at its removal. */
static int access_removed(struct store_txn *t, const struct query_scope *s,
    const struct cmd_caller *caller, uint64_t ino, unsigned want)
{
	struct fsm_change last;
	struct tally_reader r;
	const int err = query_removal(t, s, ino, &last);

	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	for (r = tally_reader(last.modes.p, last.modes.len); r.left;
	     want = QUERY_SEARCH) {
		struct tally_attr a = {.mode = rd_le16(&r)};
		bool is_granted = false;

		a.uid = rd_le32(&r);
		a.gid = rd_le32(&r);
		for (unsigned one = QUERY_SEARCH; one <= QUERY_READ; one <<= 1)
			if (want & one && !query_check_mode(caller, &a, one))
				is_granted = true;
		if (!is_granted)
			return TALLY_EACCES;
	}
	return 0;
}

int query_access_ino(struct store_txn *t, const struct query_scope *s,
    const struct cmd_caller *caller, uint64_t ino, unsigned want)
{
	struct tally_bytes names, key;
	struct query_scope in = *s;
	int err;

	if (!(caller->flags & CMD_CALLER_CHECK_MODES))
		return 0;
	err = query_names(t, ino, &names);
	if (err)
		return err;
	if (!names.len)
		return access_removed(t, s, caller, ino, want);
	if (get_be32(names.p + 1) != s->tenant)
		return TALLY_EACCES;
	in.space = (enum tally_space)names.p[0];
	while (entry_names_take(&names, &key)) {
		for (unsigned one = QUERY_WRITE; one <= QUERY_READ; one <<= 1) {
			err = want & one ? query_access(t, &in, caller,
					       entry_key_path(key), one)
					 : TALLY_EACCES;
			if (err != TALLY_EACCES)
				return err;
		}
	}
	return TALLY_EACCES;
}

static bool is_sticky(const struct tally_attr *dir)
{
	return dir->mode & S_ISVTX || dir->flags & TALLY_ATTR_COMMON;
}

/* Check that the caller may add, remove or replace the name. */
static int access_check_name(
    const struct cmd_caller *caller, const struct lookup *l)
{
	int err = 0;

	if (l->dir.kind != TALLY_KIND_DIR)
		return TALLY_ENOTDIR;
	if (!(l->dir.flags & TALLY_ATTR_COMMON &&
		caller->flags & CMD_CALLER_SHARES_TOP))
		err = query_check_mode(caller, &l->dir, QUERY_WRITE);
	if (err || !l->exists || !is_sticky(&l->dir))
		return err;
	/* A sticky directory reserves a name for these two owners. */
	if (l->dir.uid != caller->uid && l->entry.uid != caller->uid)
		return TALLY_EPERM;
	return 0;
}

int query_access_name(struct store_txn *t, const struct query_scope *s,
    const struct cmd_caller *caller, struct tally_bytes path)
{
	struct lookup l;
	int err = access_lookup(t, s, caller, path, &l);

	if (!err)
		err = access_check_name(caller, &l);
	/* A file in the way must be replaced,
	 * which is checked for that name. */
	return err == TALLY_ENOTDIR && path.len ? 0 : err;
}

static int access_check_rename(
    struct fsm_ctx *c, const struct cmd *op, const struct lookup *from)
{
	const struct query_scope s = fsm_query_scope(c);
	const struct tally_bytes dir = {op->key.p, tally_path_parent(op->key)};
	struct lookup to = {0};
	int err = tally_path_check(op->to.key);

	if (!err)
		err = access_lookup(c->txn, &s, &c->caller, op->to.key, &to);
	if (!err)
		err = access_check_name(&c->caller, &to);
	if (err || tally_bytes_eq(dir, tally_bytes(op->to.key.p,
					   tally_path_parent(op->to.key))))
		return err;
	/* A directory that changes its parent must be writable (rename(2)). */
	if (from->entry.kind == TALLY_KIND_DIR)
		err = query_check_mode(&c->caller, &from->entry, QUERY_WRITE);
	if (!err && op->to.is_exchange && to.exists &&
	    to.entry.kind == TALLY_KIND_DIR)
		err = query_check_mode(&c->caller, &to.entry, QUERY_WRITE);
	return err;
}

static bool is_ordinary_file(const struct tally_attr *a)
{
	const uint32_t setgid = S_ISGID | S_IXGRP;

	return a->kind == TALLY_KIND_FILE && !(a->mode & S_ISUID) &&
	       (a->mode & setgid) != setgid;
}

/* As with fs.protected_hardlinks (proc(5)), a user may link another's file only
 * if it is an ordinary one that the user can read and write. */
static int access_check_link(
    struct fsm_ctx *c, const struct cmd *op, const struct tally_attr *from)
{
	const struct query_scope s = fsm_query_scope(c);
	struct lookup to = {0};
	int err = tally_path_check(op->to.key);

	if (!err)
		err = access_lookup(c->txn, &s, &c->caller, op->to.key, &to);
	if (err || to.exists)
		return err ? err : TALLY_EEXIST;
	if (from->uid != c->caller.uid &&
	    (!is_ordinary_file(from) ||
		query_check_mode(&c->caller, from, QUERY_READ | QUERY_WRITE)))
		return TALLY_EPERM;
	return access_check_name(&c->caller, &to);
}

/* The client's clock supplies "now", which is the only time that a user other
 * than the owner may set (utimensat(2)). */
static bool is_now(const struct fsm_ctx *c, int64_t time_ns)
{
	const int64_t margin_ns = (int64_t)60 * NS_PER_S;

	return time_ns > c->file_time_ns - margin_ns &&
	       time_ns < c->file_time_ns + margin_ns;
}

static bool only_drops_setid(const struct tally_attr *a, uint32_t mode)
{
	const uint32_t setid = a->mode & (S_ISUID | S_ISGID);

	return setid && a->kind == TALLY_KIND_FILE && (mode | setid) == a->mode;
}

/* Report whether the right to write suffices for a SETATTR. Before a write, the
 * kernel removes the set-ID bits in the writer's name. */
static bool access_suits_writer(
    const struct fsm_ctx *c, const struct cmd *op, const struct tally_attr *a)
{
	const uint32_t mask = op->setattr.mask;
	const bool has_open = c->caller.flags & CMD_CALLER_HAS_OPEN;

	if (mask & CMD_M_MODE && !(has_open && only_drops_setid(a, op->mode)))
		return false;
	if (mask & CMD_M_ATIME && !is_now(c, op->setattr.atime_ns))
		return false;
	return !(mask & (CMD_M_UID | CMD_M_GID)) &&
	       !(a->flags & TALLY_ATTR_COMMON) &&
	       (!(mask & CMD_M_MTIME) || is_now(c, op->setattr.mtime_ns));
}

static int access_check_setattr(
    const struct fsm_ctx *c, const struct cmd *op, const struct tally_attr *a)
{
	const uint32_t mask = op->setattr.mask;
	const struct cmd_caller *caller = &c->caller;
	const bool is_owner = a->uid == caller->uid;
	const bool changes_group = mask & CMD_M_GID && op->gid != a->gid;

	if (!is_owner && !access_suits_writer(c, op, a))
		return TALLY_EPERM;
	if ((mask & CMD_M_UID) && op->uid != a->uid)
		return TALLY_EPERM;
	if (changes_group && !cmd_caller_in_group(caller, op->gid))
		return TALLY_EPERM;
	/* New entries of a set-group-ID directory would get that group. */
	if ((mask & CMD_M_MODE) && (op->mode & ~a->mode & S_ISGID) &&
	    !changes_group && !cmd_caller_in_group(caller, a->gid))
		return TALLY_EPERM;
	if (is_owner && !(mask & (CMD_M_SIZE | CMD_M_TTL)))
		return 0;
	return query_check_mode(caller, a, QUERY_WRITE);
}

/* Setting a time to live removes an existing entry later. Entries of the cache
 * can disappear at any time, so they are exempt. */
static bool access_sets_expiry(const struct fsm_ctx *c, const struct cmd *op)
{
	if (!op->ttl_ms || c->space == TALLY_SPACE_CACHE)
		return false;
	if (op->type == CMD_SETATTR)
		return op->setattr.mask & CMD_M_TTL;
	return op->type == CMD_BUMP ||
	       (op->type == CMD_SET && !op->set.keeps_ttl);
}

/* See "User extended attributes" in xattr(7). */
static int access_check_xattr(
    const struct cmd_caller *caller, const struct tally_attr *a)
{
	if (a->kind == TALLY_KIND_DIR)
		return is_sticky(a) && a->uid != caller->uid ? TALLY_EPERM : 0;
	return a->kind == TALLY_KIND_FILE ? 0 : TALLY_EPERM;
}

/* flock(2) needs any open file, and fcntl(2) one that suits the lock's type. */
static int access_check_lock(
    struct fsm_ctx *c, const struct cmd *op, uint64_t ino)
{
	const struct query_scope s = fsm_query_scope(c);
	unsigned want = QUERY_READ | QUERY_WRITE;

	if (op->lock.is_posix)
		want = op->lock.is_shared ? QUERY_READ : QUERY_WRITE;
	return query_access_ino(c->txn, &s, &c->caller, ino, want);
}

/* Apply the rules that only one type of command has. */
static int access_check_specific(
    struct fsm_ctx *c, const struct cmd *op, const struct lookup *l)
{
	if (op->type == CMD_RENAME)
		return access_check_rename(c, op, l);
	if (op->type == CMD_LINK)
		return access_check_link(c, op, &l->entry);
	if (op->type == CMD_SETATTR)
		return access_check_setattr(c, op, &l->entry);
	if (op->type == CMD_SETXATTR)
		return access_check_xattr(&c->caller, &l->entry);
	return 0;
}

static int access_check_modes(struct fsm_ctx *c, const struct cmd *op)
{
	const struct query_scope s = fsm_query_scope(c);
	const bool creates = cmd_has(op->type, CMD_T_CREATES);
	unsigned want = 0;
	struct lookup l;
	int err = access_lookup(c->txn, &s, &c->caller, op->key, &l);

	if (err)
		return err;
	if (!l.exists)
		return creates && !(op->flags & CMD_F_MUST_EXIST)
			   ? access_check_name(&c->caller, &l)
			   : 0;
	if (op->type == CMD_LOCK)
		return access_check_lock(
		    c, op, op->key.len ? l.entry.ino : op->ino);
	/* MKDIR would otherwise take over an implicit directory. */
	if ((op->type == CMD_MKDIR && !op->mkdir.may_exist) ||
	    (creates && (op->flags & CMD_F_CREATE_ONLY)))
		return TALLY_EEXIST;
	if (cmd_has(op->type, CMD_T_READS) ||
	    (op->flags & (CMD_F_OLD_VALUE | CMD_F_OLD_HASH)))
		want |= QUERY_READ;
	if (cmd_has(op->type, CMD_T_WRITES))
		want |= QUERY_WRITE;
	err = query_check_mode(&c->caller, &l.entry, want);
	if (!err &&
	    (cmd_has(op->type, CMD_T_REMOVES) || access_sets_expiry(c, op)))
		err = access_check_name(&c->caller, &l);
	return err ? err : access_check_specific(c, op, &l);
}

static bool access_in_scope(const struct cmd *op, struct tally_bytes prefix)
{
	/* A session may always release its own locks. */
	if (op->type == CMD_UNLOCK && !op->key.len)
		return true;
	/* A key for "app/" may create the directory "app". */
	if (op->type == CMD_MKDIR && op->key.len + 1 == prefix.len &&
	    prefix.p[op->key.len] == '/')
		return tally_bytes_starts(prefix, op->key);
	return tally_bytes_starts(op->key, prefix) &&
	       (!cmd_has(op->type, CMD_T_TARGET) ||
		   tally_bytes_starts(op->to.key, prefix));
}

/* Expiry removes all names of a file, so it needs the right to each. */
static int access_check_links(struct fsm_ctx *c, const struct cmd *op)
{
	const struct query_scope s = fsm_query_scope(c);
	struct tally_bytes names, key;
	struct fsm_entry cur;
	int err = fsm_load(c, op->key, &cur);

	if (err || !cur.e.links)
		return err;
	err = query_names(c->txn, cur.e.ino, &names);
	while (!err && entry_names_take(&names, &key))
		if (!tally_bytes_starts(entry_key_path(key), c->caller.prefix))
			err = TALLY_EPERM;
		else if (c->caller.flags & CMD_CALLER_CHECK_MODES)
			err = query_access_name(
			    c->txn, &s, &c->caller, entry_key_path(key));
	return err;
}

int fsm_check_access(struct fsm_ctx *c, const struct cmd *op)
{
	const bool checks_modes = c->caller.flags & CMD_CALLER_CHECK_MODES;
	int err;

	if (!cmd_has(op->type, CMD_T_PATH) ||
	    (!checks_modes && !c->caller.prefix.len))
		return 0;
	if (c->caller.prefix.len && !access_in_scope(op, c->caller.prefix))
		return TALLY_EPERM;
	err = checks_modes ? access_check_modes(c, op) : 0;
	return !err && access_sets_expiry(c, op) ? access_check_links(c, op)
						 : err;
}

/* Check the record of an API key or, unless revision is 0, of the alias that
 * was created then. keys is the context of their tenant. */
static int access_check_key(
    struct fsm_ctx *keys, struct tally_bytes id, uint64_t revision)
{
	char name[2 * APIKEY_ID_LEN + 1];
	struct tally_bytes unused;
	struct fsm_entry key;
	int err;

	if (id.len != APIKEY_ID_LEN)
		return TALLY_EAUTH;
	(void)sodium_bin2hex(name, sizeof(name), id.p, id.len);
	err = fsm_load(keys, tally_bytes_str(name), &key);
	if (err)
		return err;
	if (!key.exists || key.e.create_revision <= keys->tenant.ended)
		return TALLY_EAUTH;
	/* The alias has been removed and created again. */
	if (revision && key.e.create_revision != revision)
		return TALLY_EAUTH;
	if (entry_is_expired(&key.e, keys->entry_ns / NS_PER_MS) ||
	    !entry_xattr_get(
		key.e.xattrs, tally_bytes_str(KEY_XATTR_DISABLED), &unused))
		return TALLY_EAUTH;
	return 0;
}

int fsm_check_api_key(struct fsm_ctx *c)
{
	const struct cmd_caller *caller = &c->caller;
	struct fsm_ctx keys;
	int err;

	if (!caller->key_id.len)
		return 0;
	keys = (struct fsm_ctx){.fsm = c->fsm,
	    .txn = c->txn,
	    .entry_ns = c->entry_ns,
	    .space = TALLY_SPACE_AUTH};
	err = fsm_tenant_get(&keys, tally_bytes_str(KEY_STORE_TENANT));
	if (!err)
		err = access_check_key(&keys, caller->key_id, 0);
	if (!err && caller->alias_id.len)
		err = access_check_key(
		    &keys, caller->alias_id, caller->alias_revision);
	return err;
}

void fsm_end_access(struct fsm_ctx *c)
{
	static const uint8_t tag = FSM_ACCESS_TAG;

	if (c->fsm->on_touch)
		c->fsm->on_touch(tally_bytes(&tag, 1), c->fsm->touch_arg);
}

/* Callers with one of these flags do not have the privileges of root. */
enum { RESTRICTED = CMD_CALLER_UNPRIVILEGED | CMD_CALLER_FOREIGN };

static bool is_file(const struct fsm_ctx *c, const struct entry *e)
{
	return e->kind == TALLY_KIND_FILE || c->space == TALLY_SPACE_EVENTS;
}

int fsm_check_privilege(const struct fsm_ctx *c, const struct entry *e)
{
	static const struct cmd_caller nobody = {
	    .uid = CMD_NOBODY, .gid = CMD_NOBODY};
	const struct cmd_caller *caller =
	    c->caller.flags & CMD_CALLER_FOREIGN ? &nobody : &c->caller;

	if (!(c->caller.flags & RESTRICTED))
		return 0;
	if (tally_kind_is_device(e->kind))
		return TALLY_EPERM;
	if (!is_file(c, e))
		return 0;
	if ((e->mode & S_ISUID) && e->uid != caller->uid)
		return TALLY_EPERM;
	return (e->mode & S_ISGID) && !cmd_caller_in_group(caller, e->gid)
		   ? TALLY_EPERM
		   : 0;
}

void fsm_drop_setid(const struct fsm_ctx *c, struct entry *e)
{
	if ((c->caller.flags & RESTRICTED) && is_file(c, e))
		e->mode &= ~(uint32_t)(S_ISUID | S_ISGID);
}
