// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/kv/directory.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include "base/libc.h"
#include "fs/core/attr_cache.h"
#include "fs/core/content_cache.h"
#include "fs/core/dir.h"
#include "fs/core/invalidator.h"
#include "fs/core/kernel_attr.h"
#include "fs/core/kernel_name.h"
#include "fs/core/missing.h"
#include "fs/core/removals.h"
#include "fs/core/writeback.h"
#include "fs/kv/entry.h"
#include "fs/kv/prefetch.h"
#include "fs/util/invalidation_map.h"
#include "fs/util/tree.h"

enum { LOOKUP_ATTEMPTS = 32 /* while responses are already outdated */ };

/* The root of a namespace never waits for an unreachable daemon. */
static int directory_getattr(
    struct fs *fs, struct caller *c, struct inode *n, struct inode_stat *out)
{
	struct caller quick = *c;
	struct tally_attr attr;

	if (!n->row)
		return entry_getattr(fs, c, n, out);
	quick.no_wait = true;
	quick.has_attr = !remote_is_prompt(fs->remote);
	if (entry_get_attr(fs, &quick, n, &attr))
		attr_cache_last(n, &attr);
	if (!attr.ino && !attr.mode) /* never received */
		attr = (struct tally_attr){.kind = TALLY_KIND_DIR,
		    .mode = n->row->mode,
		    .uid = fs->uid,
		    .gid = fs->gid,
		    .nlink = 1,
		    .mtime_ns = fs->began_ns,
		    .ctime_ns = fs->began_ns};
	entry_stat(fs, n, &attr, true, out);
	out->name_ms = FS_ATTR_MS;
	return 0;
}

/* Neither does listing its attributes, as "ls -l" does, if it had none. */
static int directory_getxattr(struct fs *fs, struct caller *c, struct inode *n,
    const char *name, struct tally_buf *out)
{
	struct caller quick = *c;
	struct tally_attr last;

	attr_cache_last(n, &last);
	if (!n->row || name || last.xattr_bytes)
		return entry_getxattr(fs, c, n, name, out);
	quick.no_wait = true;
	if (remote_is_prompt(fs->remote) &&
	    entry_getxattr(fs, &quick, n, NULL, out))
		tally_buf_reset(out);
	return 0;
}

static bool is_subdir(const struct fs *fs, const struct inode *dir)
{
	return dir->row && *inode_root_path(fs->inodes);
}

/* The root of -o subdir must have attributes even while nothing has
 * its path. */
static int check_subdir(struct fs *fs, struct caller *c, struct inode *dir)
{
	struct tally_attr attr;
	int err = is_subdir(fs, dir) ? entry_get_attr(fs, c, dir, &attr) : 0;

	if (err != TALLY_ENOTFOUND && err != TALLY_ESTALE &&
	    err != TALLY_ENOTDIR)
		return err;
	/* An implicit directory comes and goes with its entries. */
	attr_cache_last(dir, &attr);
	return attr.flags & TALLY_ATTR_IMPLICIT ? 0 : TALLY_ENOTFOUND;
}

static bool is_implicit(const struct inode *dir)
{
	return !dir->row && !inode_is_addressable(dir->ino);
}

/* df(1) opens the mount point, so an outage is left for the listing to report.
 * A missing root is not, since readdir(3) takes ENOENT for an empty listing. */
static int directory_open(struct fs *fs, struct caller *c, struct handle *h)
{
	struct caller quick = *c;
	int err;

	if (c->no_wait || !remote_is_prompt(fs->remote))
		return dir_open(fs, c, h);
	quick.no_wait = true;
	if (is_implicit(h->inode) &&
	    !c->by_number) /* the feed does not report its end */
		err = entry_get_attr(
		    fs, &quick, h->inode, &(struct tally_attr){0});
	else
		err = check_subdir(fs, &quick, h->inode);
	if (!err || err == TALLY_EAGAIN)
		return dir_open(fs, c, h);
	c->msg = quick.msg;
	return err;
}

/* --- finding entries */

static struct inode *directory_enter(
    struct fs *fs, struct inode *dir, const struct dir_entry *e)
{
	struct inode_where where = {.parent = dir, .name = e->name};

	return e->attr.revision && e->attr.nlink <= 1
		   ? entry_enter(fs, &where, &e->attr, &e->seen)
		   : NULL;
}

/* Get the attributes at a name and, if it has any that is readable, the
 * content.
 */
static int fetch_name(struct fs *fs, struct caller *c,
    const struct remote_at *at, struct tally_attr *out,
    struct shared_buf **out_content)
{
	int err = entry_fetch(fs, c, at, out_content);

	if (!err)
		*out = (*out_content)->attr;
	if (!err || err == TALLY_ENOTFOUND || err == TALLY_EINTR ||
	    err == TALLY_EAGAIN)
		return err;
	c->msg.text[0] = '\0';
	return remote_stat(fs->remote, c, at, out);
}

/* Ask the daemon for a name. *out is NULL if the response was outdated. With
 * "confirms", the lookup is a confirmed one (fuse/ops_path.c). */
static int request_name(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, bool confirms, struct inode **out)
{
	struct inode_where where = {.parent = dir, .name = name};
	struct shared_buf *content = NULL;
	struct tally_attr attr;
	struct remote_at at;
	int err = entry_address(fs, dir, name, &at);

	if (!err)
		err = confirms ? fetch_name(fs, c, &at, &attr, &content)
			       : remote_stat(fs->remote, c, &at, &attr);
	if (err == TALLY_ENOTFOUND && fs->missing)
		missing_add(fs->missing, dir, name, c->seen);
	if (err)
		return err == TALLY_ENOTFOUND
			   ? err
			   : entry_check(fs, c, dir, &at, err);
	*out = entry_enter(fs, &where, &attr, &c->seen);
	/* Another thread has found a later generation. */
	if (*out && content && attr.kind == TALLY_KIND_FILE &&
	    (*out)->generation != where.generation) {
		inode_put(fs->inodes, *out);
		*out = NULL;
	}
	if (*out && confirms)
		inode_record_lookup(fs->inodes, *out, name, true);
	if (*out && content)
		content_cache_put(fs->content, *out, content);
	shared_buf_unref(content);
	return 0;
}

/* Return the inode at a name if that needs no request. */
static struct inode *find_cached(
    struct fs *fs, struct inode *dir, const char *name, bool confirms)
{
	struct inode *n = inode_child(fs->inodes, dir, name);
	struct tally_attr attr;

	if (n && (n->is_pending ? !inode_is_detached(fs->inodes, n)
				: !confirms && attr_cache_get(fs, n, &attr)))
		return n;
	inode_put(fs->inodes, n);
	return NULL;
}

static int directory_lookup(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, struct inode **out)
{
	const bool confirms = inode_is_contended(fs->inodes, name);
	struct inode *old = inode_child(fs->inodes, dir, name);
	int attempts = 0, err = 0;

	*out = NULL;
	invalidator_open(fs->invalidators[dir->space]);
	entry_verify_path(fs, c, dir);
	if (!old && !confirms && c->is_caught_up &&
	    !entry_is_close_to_open(fs, dir) &&
	    attr_cache_is_absent(fs, dir, name))
		return TALLY_ENOTFOUND;
	while (!err && !*out && !(*out = find_cached(fs, dir, name, confirms)))
		err = attempts++ < LOOKUP_ATTEMPTS
			  ? request_name(fs, c, dir, name, confirms, out)
			  : TALLY_EAGAIN;
	/* The kernel does not repeat a call because a name that it knows gives
	 * ESTALE. It looks the name up once more,
	 * so save the refusal for then. */
	if (old && err == TALLY_ESTALE)
		err = TALLY_ENOTFOUND;
	if (old && err == TALLY_ENOTFOUND &&
	    inode_detach(fs->inodes, old, c->seen.revision))
		(void)kernel_attr_recall(fs, old);
	if (old && old != *out && (!err || err == TALLY_ENOTFOUND))
		inode_drop_name(fs->inodes, old);
	inode_put(fs->inodes, old);
	c->has_attr = !err;
	if (!err && (!confirms || (*out)->is_pending))
		inode_record_lookup(fs->inodes, *out, name, confirms);
	if (!err)
		prefetch_lookup(fs, c, dir, name, attempts > 0);
	return err;
}

/* Return true if the feed shows no change in dir since a listing was seen. */
static bool is_list_current(struct fs *fs, const struct caller *c,
    struct inode *dir, const struct caller_seen *seen)
{
	struct invalidation_map *map = fs->cache[dir->space];
	struct remote_at at;

	if (attr_cache_address(fs, dir, NULL, &at))
		return false;
	/* A lookup may have found a name before the feed reported it. */
	if (!invalidation_map_wait(map, c, remote_seen_revision(fs->remote), 0))
		return false;
	return invalidation_map_is_valid_list(
	    map, tally_bytes_str(at.path), seen);
}

/* Append dir's cached listing if it is valid. */
static bool list_cached(
    struct fs *fs, const struct caller *c, struct inode *dir, struct dir *out)
{
	struct shared_buf *list = content_cache_get(fs->content, dir);
	bool is_valid;

	if (!list)
		return false;
	out->seen = (struct caller_seen){list->attr.revision, list->made_ms};
	is_valid = attr_lifetime_ms(&list->attr, FS_ATTR_MS) &&
		   is_list_current(fs, c, dir, &out->seen) &&
		   !dir_add_records(out, tally_bytes(list->p, list->len));
	if (!is_valid)
		out->seen = (struct caller_seen){0};
	shared_buf_unref(list);
	return is_valid;
}

/* Return when the first entry of d expires, or 0 if none does. */
static int64_t first_expiry_ms(const struct dir *d)
{
	struct dir_entry e;
	int64_t first = 0;

	for (uint64_t i = 0; dir_get(d, i, &e); i++) {
		const int64_t expiry = e.attr.expires_at_ms;

		if (expiry && (!first || expiry < first))
			first = expiry;
	}
	return first;
}

static int list_stored(
    struct fs *fs, struct caller *c, struct inode *dir, struct dir *out)
{
	struct shared_buf *list = NULL;
	struct remote_at at;
	int err = entry_address(fs, dir, NULL, &at);

	if (!err)
		err = dir_fetch(fs, c, &at, NULL, out);
	if (out->records.len > CONTENT_CACHE_ITEM_MAX)
		content_cache_drop(fs->content, dir);
	else if (!err && invalidation_map_is_on(fs->cache[dir->space]))
		list = shared_buf_copy(tally_buf_bytes(&out->records),
		    &(struct tally_attr){.revision = out->seen.revision,
			.expires_at_ms = first_expiry_ms(out)});
	if (list) {
		list->made_ms = out->seen.asked_ms;
		content_cache_put(fs->content, dir, list);
		shared_buf_unref(list);
	}
	return entry_check(fs, c, dir, &at, err);
}

static void add_pending(const struct inode *n, void *arg)
{
	dir_add(arg, n->name, n->ino, TALLY_KIND_FILE);
}

static bool is_listed(const struct dir *d, const char *name)
{
	struct dir_entry e;

	for (uint64_t i = 0; dir_get(d, i, &e); i++)
		if (strcmp(e.name, name) == 0)
			return true;
	return false;
}

static int directory_list(
    struct fs *fs, struct caller *c, struct inode *dir, struct dir *out)
{
	struct dir_entry e;
	struct dir pending;
	int err;

	invalidator_open(fs->invalidators[dir->space]);
	entry_verify_path(fs, c, dir);
	/* Take these first, because they may be stored during the request. */
	dir_init(&pending);
	inode_each_pending(fs->inodes, dir, add_pending, &pending);
	err = list_cached(fs, c, dir, out) ? 0 : list_stored(fs, c, dir, out);
	for (uint64_t i = 0; !err && dir_get(&pending, i, &e); i++)
		if (!is_listed(out, e.name))
			dir_add(out, e.name, e.attr.ino, e.attr.kind);
	dir_fini(&pending);
	return err;
}

/* --- changing entries */

/* Give an implicit directory a record before changing it, so that it outlives
 * its last entry as programs such as rm -r expect. A failure is harmless. */
static void make_explicit(struct fs *fs, struct caller *c, struct inode *dir)
{
	struct remote_setattr same = {.set = REMOTE_SET_PERM};
	struct tally_attr attr;
	struct remote_at at;

	attr_cache_last(dir, &attr);
	if ((dir->row && !is_subdir(fs, dir)) ||
	    !(attr.flags & TALLY_ATTR_IMPLICIT) ||
	    entry_address(fs, dir, NULL, &at))
		return;
	same.perm = attr.mode;
	at.ino = attr.ino;
	if (!remote_setattr(fs->remote, c, &at, &same, &attr))
		entry_changed(fs, c, dir, &attr);
	c->msg.text[0] = '\0';
}

/* Address a name that is to change. The kernel may have found dir through our
 * cache, so have the daemon verify its path unless c->by_number. */
static int address_change(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, struct remote_at *out)
{
	int err = check_subdir(fs, c, dir);

	if (err)
		return err;
	make_explicit(fs, c, dir);
	if (c->by_number)
		return entry_address(fs, dir, name, out);
	if (dir->is_removed ||
	    inode_address(fs->inodes, dir, name, INODE_BY_PATH, out))
		return TALLY_ESTALE;
	if (!dir->row && inode_is_addressable(dir->ino))
		out->parent = dir->ino;
	return 0;
}

/* These failures show that the cache is behind the store. If the feed cannot
 * tell which directory has moved, any may have. */
static int check_change(
    struct fs *fs, const struct caller *c, struct inode *dir, int err)
{
	invalidator_check_history(fs);
	/* The daemon checks a user's rights before it verifies the parent. They
	 * may be those at dir's old path, so repeat the call by number. */
	if ((err == TALLY_EACCES || err == TALLY_ENOTDIR) && !c->by_number)
		return TALLY_ESTALE;
	if (err != TALLY_ESTALE && err != TALLY_ENOTFOUND &&
	    err != TALLY_EEXIST)
		return err;
	if (attr_cache_catch_up(fs, c, dir->space))
		return err;
	if (err == TALLY_ESTALE && !dir->row)
		(void)inode_detach(fs->inodes, dir, 0);
	return err;
}

/* Create a file in this mount only. Its first write stores it (value.h), under
 * the inode number that is chosen here. */
static int make_pending(struct fs *fs, struct caller *c,
    const struct inode_where *name, uint32_t perm, struct inode **out)
{
	struct inode_where where = *name;
	tally_nsec now = tally_clock_real_ns();
	uint32_t uid = c->uid, gid = c->gid;
	struct tally_attr dir;

	(void)remote_key_owner(fs->remote, &uid, &gid);
	if (getentropy(&where.ino_seed, sizeof(where.ino_seed)))
		return tally_fail(
		    &c->msg, TALLY_EIO, "cannot get random numbers");
	where.ino_seed |= 1;
	where.ino = tally_ino_from_seed(where.ino_seed);
	where.kind = TALLY_KIND_FILE;
	attr_cache_last(where.parent, &dir);
	*out = inode_enter(fs->inodes, &where);
	attr_cache_set_local(
	    *out, &(struct tally_attr){.kind = TALLY_KIND_FILE,
		      .ino = where.ino,
		      .mode = perm,
		      .uid = uid,
		      .gid = dir.mode & S_ISGID ? dir.gid : gid,
		      .mtime_ns = now,
		      .ctime_ns = now});
	return 0;
}

static int make_entry(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, const struct remote_make *m, int flags,
    struct inode **out)
{
	struct inode_where where = {
	    .parent = dir, .name = name, .is_created = true};
	struct tally_attr attr;
	struct remote_at at;
	int err = address_change(fs, c, dir, name, &at);

	if (err)
		return err;
	c->has_attr = true;
	if ((flags & (O_TRUNC | O_EXCL)) == O_TRUNC &&
	    (flags & O_ACCMODE) != O_RDONLY && dir->space != SPACE_BLOBS &&
	    attr_key_may_write(fs, dir))
		return make_pending(fs, c, &where, m->perm, out);
	err = remote_make(fs->remote, c, &at, m, &attr);
	if (err) {
		err = check_change(fs, c, dir, err);
		/* The daemon verifies the parent only for a free name. Another
		 * directory may have dir's old path, so repeat it by number. */
		return err == TALLY_EEXIST && at.parent ? TALLY_ESTALE : err;
	}
	attr_cache_record_change(fs, c, dir, name, true);
	attr_cache_touch_dir(dir, attr.revision, attr.ctime_ns);
	*out = entry_enter(fs, &where, &attr, &c->seen);
	if (*out && m->kind == TALLY_KIND_DIR)
		attr_cache_set_empty(*out,
		    &(struct caller_seen){attr.revision, c->seen.asked_ms});
	return *out ? 0 : TALLY_ESTALE;
}

/* n was replaced after a confirmed lookup. Link what has
 * its name now; the kernel has not checked the caller's rights to that. */
static int link_replacement(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_at *to, struct tally_attr *out)
{
	struct remote_at from;
	int err = inode_address(fs->inodes, n, NULL, INODE_BY_LAST_NAME, &from);

	if (c->uid != 0 && c->uid != fs->uid)
		c->identity = CALLER_USER;
	return err ? err : remote_link(fs->remote, c, &from, to, out);
}

/* As in address_change(), the daemon verifies the path of n. */
static int link_stored(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_at *to, struct tally_attr *out)
{
	struct tally_attr last;
	struct remote_at from;
	int err = 0;

	if (c->by_number)
		err = entry_address(fs, n, NULL, &from);
	else if (n->is_removed ||
		 inode_address(fs->inodes, n, NULL, INODE_BY_PATH, &from))
		return TALLY_ESTALE;
	from.ino = n->ino;
	if (!err)
		err = entry_check_binding(c, n);
	if (!err)
		err = remote_link(fs->remote, c, &from, to, out);
	attr_cache_last(n, &last);
	if (err == TALLY_ESTALE && c->by_number && inode_is_reserved(n) &&
	    last.nlink == 1)
		return link_replacement(fs, c, n, to, out);
	if (err == TALLY_ESTALE)
		(void)inode_detach(fs->inodes, n, 0);
	if (err)
		return err;
	entry_changed(fs, c, n, out);
	entry_keep_content(fs, n, out);
	return 0;
}

static int link_entry(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, struct inode *n, struct inode **out)
{
	struct inode_where where = {
	    .parent = dir, .name = name, .is_created = true};
	struct tally_attr attr;
	struct remote_at to;
	int err = writeback_sync(fs, c, n);

	if (!err)
		err = address_change(fs, c, dir, name, &to);
	if (!err)
		err = link_stored(fs, c, n, &to, &attr);
	if (err)
		return check_change(fs, c, dir, err);
	attr_cache_record_change(fs, c, dir, name, true);
	attr_cache_touch_dir(dir, attr.revision, attr.ctime_ns);
	*out = entry_enter(fs, &where, &attr, &c->seen);
	c->has_attr = true;
	return *out ? 0 : TALLY_ESTALE;
}

/* The inode, if any, that has a name which is to change. */
struct named {
	struct inode *n; /* referenced */
	bool is_extra;
};

static struct named find_named(
    struct fs *fs, const struct inode *dir, const char *name)
{
	struct named f;

	f.n = inode_named(fs->inodes, dir, name, &f.is_extra);
	return f;
}

/* Return the number of the blob whose only name this is, or 0. n is from
 * find_named(), which can be wrong if the name was used through a twin. */
static uint64_t find_blob_to_remove(struct fs *fs, const struct caller *c,
    struct inode *dir, const char *name, struct inode *n)
{
	struct caller probe = *c;
	struct tally_attr attr = {0};
	struct remote_at at;

	if (dir->space != SPACE_BLOBS)
		return 0;
	if (inode_has_twin(fs->inodes, dir)) {
		if (entry_address(fs, dir, name, &at))
			return 0;
		if (remote_stat(fs->remote, &probe, &at, &attr))
			return 0;
	} else if (n) {
		attr_cache_last(n, &attr);
	}
	return attr.kind == TALLY_KIND_FILE && attr.nlink <= 1 ? attr.ino : 0;
}

static void count_pending(const struct inode *n, void *arg)
{
	(void)n;
	++*(unsigned *)arg;
}

/* Prepare n, which may be NULL, for losing its name. On success its I/O lock is
 * held until unlink_end(). */
static int unlink_begin(struct fs *fs, struct caller *c, struct inode *n)
{
	unsigned pending = 0;
	int err;

	if (!n)
		return 0;
	inode_each_pending(fs->inodes, n, count_pending, &pending);
	err = pending ? TALLY_ENOTEMPTY : inode_begin_io(c, n);
	if (!err && n->opens && n->ops->retain)
		n->ops->retain(fs, c, n);
	return err;
}

/* removed_ino is the file that has lost its last name, or 0 if unknown. */
static void unlink_end(struct fs *fs, const struct caller *c, struct named f,
    bool is_unlinked, uint64_t removed_ino)
{
	struct inode *n = f.n;

	if (!n)
		return;
	if (is_unlinked && (n->is_pending || n->ino == removed_ino))
		n->is_removed = true;
	if (is_unlinked && f.is_extra) { /* its link count has changed */
		attr_cache_record_change(fs, c, n, NULL, false);
	} else if (is_unlinked) {
		(void)inode_detach(
		    fs->inodes, n, n->is_pending ? 0 : c->seen.revision);
		inode_drop_name(fs->inodes, n);
		if (!inode_is_reserved(n))
			content_cache_drop(fs->content, n);
	}
	inode_end_io(n);
}

static int remove_stored(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, bool is_dir, struct inode *n, struct tally_attr *out)
{
	struct tally_attr parent;
	struct remote_at at;
	uint64_t blob;
	int err = address_change(fs, c, dir, name, &at);

	if (err)
		return err;
	/* In a sticky directory the kernel has checked the owner of n. */
	attr_cache_last(dir, &parent);
	if ((parent.mode & S_ISVTX) && c->uid != 0 && !is_dir) {
		if (!n || !n->lookups)
			return TALLY_ESTALE;
		at.ino = n->ino;
	}
	blob = find_blob_to_remove(fs, c, dir, name, n);
	removals_record(fs->removals, blob);
	err = remote_remove(fs->remote, c, &at, is_dir, out);
	if (err || out->ino != blob || out->nlink)
		removals_cancel(fs->removals, blob);
	if (err == TALLY_ESTALE && at.ino)
		(void)inode_detach(fs->inodes, n, 0);
	if (err)
		return check_change(fs, c, dir, err);
	attr_cache_record_change(fs, c, dir, name, true);
	if (out->ino && out->nlink == 0)
		attr_cache_touch_dir(dir, c->seen.revision, out->ctime_ns);
	return 0;
}

static int remove_entry(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, bool is_dir)
{
	const struct named f = find_named(fs, dir, name);
	struct inode *n = f.n;
	struct tally_attr removed = {0};
	int err = unlink_begin(fs, c, n);

	if (!err) {
		if (!n || !n->is_pending || inode_is_detached(fs->inodes, n))
			err = remove_stored(
			    fs, c, dir, name, is_dir, n, &removed);
		unlink_end(
		    fs, c, f, !err, is_dir || !removed.nlink ? removed.ino : 0);
	}
	if (!err)
		kernel_name_removed(fs->names, dir, name);
	inode_put(fs->inodes, n);
	return err;
}

static int rename_stored(struct fs *fs, struct caller *c,
    const struct inode_rename *r, struct tally_attr *out)
{
	struct remote_at from, to;
	int err = address_change(fs, c, r->from_dir, r->from, &from);

	if (!err)
		err = address_change(fs, c, r->to_dir, r->to, &to);
	if (err)
		return err;
	err = remote_rename(fs->remote, c, &from, &to, r->flags, out);
	if (err)
		return check_change(fs, c, r->from_dir, err);
	attr_cache_record_change(fs, c, r->from_dir, r->from, true);
	attr_cache_record_change(fs, c, r->to_dir, r->to, true);
	if (fs->cache[r->to_dir->space] &&
	    (!out->ino || out->kind == TALLY_KIND_DIR ||
		(r->flags & RENAME_EXCHANGE)))
		invalidation_map_raise(
		    fs->cache[r->to_dir->space], c->seen.revision);
	if (out->ino) {
		attr_cache_touch_dir(r->from_dir, out->revision, out->ctime_ns);
		attr_cache_touch_dir(r->to_dir, out->revision, out->ctime_ns);
	}
	return 0;
}

/* The kernel has moved n to a name at which the store has "attr". They differ
 * if another client replaced n just before. */
static void rename_inode(struct fs *fs, const struct caller *c, struct named f,
    struct inode *dir, const char *name, const struct tally_attr *attr)
{
	struct inode *n = f.n;

	if (f.is_extra)
		attr_cache_record_change(fs, c, n, NULL, false);
	if (!n || f.is_extra)
		return;
	inode_move(fs->inodes, n, dir, name, c->seen.revision);
	if (inode_is_addressable(n->ino) ? attr->ino != n->ino
					 : attr->kind && attr->kind != n->kind)
		(void)inode_detach(fs->inodes, n, 0);
	if (attr->ino == n->ino) {
		attr_cache_set(fs, n, attr, &c->seen, true);
		entry_keep_content(fs, n, attr);
	}
}

static int check_complete(struct fs *fs, struct caller *c, struct inode *n)
{
	return n && n->ops->check_complete ? n->ops->check_complete(fs, c, n)
					   : 0;
}

/* A file that lacks written data may only move to a name that is free. */
static int rename_complete(struct fs *fs, struct caller *c,
    const struct inode_rename *r, struct inode *n, struct tally_attr *out)
{
	struct inode_rename careful = *r;
	int refusal = r->flags ? 0 : check_complete(fs, c, n), err;
	struct tally_errmsg msg = c->msg;

	if (refusal)
		careful.flags = RENAME_NOREPLACE;
	err = rename_stored(fs, c, &careful, out);
	if (!refusal || err != TALLY_EEXIST)
		return err;
	c->msg = msg;
	return refusal;
}

static int exchange(struct fs *fs, struct caller *c,
    const struct inode_rename *r, struct named a, struct named b)
{
	struct tally_attr attr;
	struct remote_at at;
	int err = b.n ? writeback_sync(fs, c, b.n) : 0;

	if (!err)
		err = check_complete(fs, c, a.n);
	if (!err)
		err = check_complete(fs, c, b.n);
	if (!err)
		err = rename_stored(fs, c, r, &attr);
	if (err)
		return err;
	rename_inode(fs, c, a, r->to_dir, r->to, &attr);
	if (entry_address(fs, r->from_dir, r->from, &at) ||
	    remote_stat(fs->remote, c, &at, &attr))
		attr = (struct tally_attr){0};
	rename_inode(fs, c, b, r->from_dir, r->from, &attr);
	return 0;
}

static int rename_entry(
    struct fs *fs, struct caller *c, const struct inode_rename *r)
{
	const struct named from = find_named(fs, r->from_dir, r->from);
	const struct named to = find_named(fs, r->to_dir, r->to);
	struct inode *n = from.n, *old = to.n;
	int err = n ? writeback_sync(fs, c, n) : 0;
	struct tally_attr attr;

	if (!err && (r->flags & RENAME_EXCHANGE)) {
		err = exchange(fs, c, r, from, to);
	} else if (!err && !(err = unlink_begin(fs, c, old))) {
		const uint64_t blob =
		    find_blob_to_remove(fs, c, r->to_dir, r->to, old);

		removals_record(fs->removals, blob);
		err = rename_complete(fs, c, r, n, &attr);
		if (err || attr.ino == blob) /* or renamed onto itself */
			removals_cancel(fs->removals, blob);
		unlink_end(fs, c, to, !err, 0);
		if (!err)
			rename_inode(fs, c, from, r->to_dir, r->to, &attr);
	}
	if (!err)
		kernel_name_renamed(fs->names, r, from.is_extra ? NULL : n);
	inode_put(fs->inodes, n);
	inode_put(fs->inodes, old);
	return err;
}

/* --- one change at a time in a directory, by whichever route */

static int lock_names(
    struct fs *fs, const struct caller *c, struct inode *a, struct inode *b)
{
	kernel_name_changing(fs->names, a);
	kernel_name_changing(fs->names, b);
	return inode_lock_names(fs->inodes, c, a, b);
}

static int directory_make(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, const struct remote_make *m, int flags,
    struct inode **out)
{
	int err = lock_names(fs, c, dir, dir);

	if (err)
		return err;
	err = make_entry(fs, c, dir, name, m, flags, out);
	inode_unlock_names(fs->inodes, dir, dir);
	return err;
}

static int directory_link(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, struct inode *n, struct inode **out)
{
	int err = lock_names(fs, c, dir, dir);

	if (err)
		return err;
	err = link_entry(fs, c, dir, name, n, out);
	inode_unlock_names(fs->inodes, dir, dir);
	return err;
}

static int directory_remove(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, bool is_dir)
{
	int err = lock_names(fs, c, dir, dir);

	if (err)
		return err;
	err = remove_entry(fs, c, dir, name, is_dir);
	inode_unlock_names(fs->inodes, dir, dir);
	return err;
}

static int directory_rename(
    struct fs *fs, struct caller *c, const struct inode_rename *r)
{
	int err = lock_names(fs, c, r->from_dir, r->to_dir);

	if (err)
		return err;
	err = rename_entry(fs, c, r);
	inode_unlock_names(fs->inodes, r->from_dir, r->to_dir);
	return err;
}

static void directory_free(struct inode *n)
{
	free(n->data); /* see prefetch.c */
}

const struct inode_ops directory_ops = {
    .getattr = directory_getattr,
    .setattr = entry_setattr,
    .getxattr = directory_getxattr,
    .setxattr = entry_setxattr,
    .open = directory_open,
    .free = directory_free,
    .lookup = directory_lookup,
    .list = directory_list,
    .enter = directory_enter,
    .make = directory_make,
    .link = directory_link,
    .remove = directory_remove,
    .rename = directory_rename,
};
