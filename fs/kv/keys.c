// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/kv/keys_priv.h"

#include <string.h>

#include "fs/util/invalidation_map.h"
#include "fs/kv/coalesce.h"
#include "fs/util/tree.h"
#include "wire/path.h"

enum {
	KEYS_TRACE_MAX = 32, /* times that an entry is looked for */
	/* st_blksize: databases take it for their pages, and a value has at
	 * most 1 MiB */
	KEYS_IO_BLOCK = 1 << 16,
};

void keys_at_fini(struct keys_at *a)
{
	tally_buf_fini(&a->path);
}

int keys_at_inode(struct fs *fs, struct inode *n, struct keys_at *a)
{
	struct tally_attr attr;
	int err;

	tally_buf_init(&a->path, TALLY_PATH_MAX + 1);
	handle_last_attr(n, &attr);
	err = inode_path(fs->inodes, n, NULL, &a->path);
	a->at = (struct remote_at){.path = tally_buf_bytes(&a->path)};
	if (!n->row && !(attr.flags & TALLY_ATTR_IMPLICIT))
		a->at.ino = inode_ino(fs->inodes, n);
	return err;
}

uint64_t keys_dir_ino(struct fs *fs, const struct inode *dir)
{
	uint64_t ino = dir->row ? 0 : inode_ino(fs->inodes, dir);

	return ino < INODE_IMPLICIT ? ino : 0;
}

int keys_at_name(
    struct fs *fs, struct inode *dir, const char *name, struct keys_at *a)
{
	int err;

	tally_buf_init(&a->path, TALLY_PATH_MAX + 256);
	err = strlen(name) > TALLY_NAME_MAX
		  ? TALLY_ENAMETOOLONG
		  : inode_path(fs->inodes, dir, name, &a->path);
	a->at = (struct remote_at){
	    .path = tally_buf_bytes(&a->path), .parent = keys_dir_ino(fs, dir)};
	return err;
}

bool keys_has(const struct inode *n)
{
	return !n->row || n->row->kind == TREE_KEYS ||
	       n->row->kind == TREE_BLOBS || n->row->kind == TREE_CACHE;
}

const char *keys_space(const struct inode *n)
{
	if (n->is_blob)
		return REMOTE_BLOBS;
	return n->is_cache ? REMOTE_CACHE : NULL;
}

void keys_show(
    const struct fs *fs, const struct tally_attr *attr, struct stat *out)
{
	static const uint32_t types[] = {0, S_IFREG, S_IFDIR, S_IFLNK};
	const struct fs_show *show = &fs->show;

	*out = (struct stat){.st_ino = attr->ino,
	    .st_nlink = attr->nlink,
	    .st_mode = types[attr->kind] | (attr->mode & ~show->umask),
	    .st_uid = show->set_uid ? show->uid : attr->uid,
	    .st_gid = show->set_gid ? show->gid : attr->gid,
	    .st_size = (off_t)attr->size,
	    .st_blocks = ((off_t)attr->size + 511) / 512,
	    .st_blksize = KEYS_IO_BLOCK};
	fs_set_time(&out->st_mtim, attr->mtime_ns);
	fs_set_time(&out->st_ctim, attr->ctime_ns);
	fs_set_time(
	    &out->st_atim, attr->has_atime ? attr->atime_ns : attr->mtime_ns);
}

bool keys_may(const struct fs *fs, const struct tally_attr *attr, uint32_t uid,
    int32_t pid, unsigned rights)
{
	struct stat st;
	unsigned mode;

	keys_show(fs, attr, &st);
	if (st.st_uid == uid)
		mode = st.st_mode >> 6;
	else if (caller_has_group(pid, st.st_gid))
		mode = st.st_mode >> 3;
	else
		mode = st.st_mode;
	return uid == 0 || (mode & rights) == rights;
}

static struct inode *keys_pending_child(
    struct fs *fs, struct inode *dir, const char *name)
{
	struct inode *n = inode_child(fs->inodes, dir, name);

	if (n && handle_is_pending(fs, n))
		return n;
	inode_put(fs->inodes, n);
	return NULL;
}

/* This answer found an entry at a name: is it known from a newer one that the
 * entry is elsewhere by now, or nowhere? */
static bool keys_is_late(struct fs *fs, struct inode *dir, const char *name,
    const struct tally_attr *attr, const struct caller_seen *seen)
{
	struct inode *n = inode_entry(fs->inodes, attr->ino);
	struct inode *here = inode_child(fs->inodes, dir, name);
	bool late = n && n != here && handle_is_newer(n, seen);

	inode_put(fs->inodes, n);
	inode_put(fs->inodes, here);
	return late;
}

/* Is the inode that the kernel has of this entry in use for another version? */
static bool keys_is_other(
    struct fs *fs, const struct inode *dir, const struct tally_attr *attr)
{
	struct inode *n =
	    dir->is_blob ? inode_entry(fs->inodes, attr->ino) : NULL;
	bool other = n && page_is_other(n, attr);

	inode_put(fs->inodes, n);
	return other;
}

/* Others have moved n: changes below it were noted for other paths. */
static void keys_doubt_below(struct fs *fs, struct inode *n, uint64_t revision)
{
	if (fs->cache && !keys_space(n) && handle_is_dir(n))
		invalidation_map_raise(fs->cache, revision);
}

struct inode *keys_answered(struct fs *fs, struct inode *dir, const char *name,
    const struct tally_attr *attr, const struct caller_seen *seen)
{
	struct inode_where where = {.parent = dir,
	    .name = name,
	    .ino = attr->ino,
	    .is_dir = attr->kind == TALLY_KIND_DIR};
	struct inode *n = inode_child(fs->inodes, dir, name);
	struct inode *was = n;

	where.unshared = keys_is_other(fs, dir, attr);
	/* a late answer does not take the name from who has it since */
	if (n && !where.unshared && handle_is_newer(n, seen))
		return n;
	where.answered = !n || !handle_is_refused(n);
	n = inode_enter(fs->inodes, &where);
	/* others have moved it, and it is open; of a directory the kernel has
	 * one name at a time */
	if (n != was && !where.is_dir && inode_is_told(fs->inodes, n))
		keys_doubt_name(n);
	if (n != was)
		keys_doubt_below(fs, n, seen->revision);
	inode_put(fs->inodes, was);
	if (!handle_is_pending(fs, n))
		handle_seen(n, attr, seen);
	return n;
}

/* The daemon answered that nobody has this name. */
static void keys_missed(struct fs *fs, struct inode *dir, const char *name,
    const struct caller_seen *seen)
{
	struct inode *n = inode_child(fs->inodes, dir, name);

	if (n && !handle_is_newer(n, seen) &&
	    (!handle_is_pending(fs, n) || handle_is_refused(n)))
		inode_set_gone(fs->inodes, n);
	inode_put(fs->inodes, n);
}

struct inode *keys_enter(struct fs *fs, struct inode *dir, const char *name,
    const struct tally_attr *attr, const struct caller_seen *seen)
{
	struct inode *pending = keys_pending_child(fs, dir, name);

	if (!pending && !keys_is_late(fs, dir, name, attr, seen))
		return keys_answered(fs, dir, name, attr, seen);
	inode_put(fs->inodes, pending);
	return NULL;
}

void keys_show_found(struct fs *fs, struct inode *n, struct stat *out)
{
	struct tally_attr attr;

	handle_last_attr(n, &attr);
	keys_show(fs, &attr, out);
	out->st_ino = inode_show_ino(n, attr.ino);
}

void keys_found(struct inode *n, const struct caller *c)
{
	(void)pthread_mutex_lock(&n->lock);
	n->attr_pid = c->keep ? 0 : c->pid;
	n->is_name_kept = c->keep && !n->is_blob;
	(void)pthread_mutex_unlock(&n->lock);
}

static void keys_reserve(struct fs *fs, uint64_t ino)
{
	struct inode *n = inode_entry(fs->inodes, ino);

	if (n)
		(void)page_reserve(n);
	inode_put(fs->inodes, n);
}

/* The inode that this answer is of. false: it is a blob that c is to write, and
 * somebody reads it already. */
static bool keys_take(struct fs *fs, const struct caller *c, struct inode *dir,
    const char *name, const struct tally_attr *attr, struct inode **out)
{
	bool reserves = c->comes_again && dir->is_blob;

	if (reserves)
		keys_reserve(fs, attr->ino);
	*out = keys_answered(fs, dir, name, attr, &c->seen);
	if (!reserves || page_reserve(*out))
		return true;
	inode_put(fs->inodes, *out);
	*out = NULL;
	return false;
}

static _Atomic tally_msec keys_followed_ms; /* the last time */

void keys_doubt_name(struct inode *n)
{
	tally_msec now = tally_clock_mono_ms();

	atomic_store(&keys_followed_ms, now);
	(void)pthread_mutex_lock(&n->lock);
	n->followed_ms = now;
	(void)pthread_mutex_unlock(&n->lock);
}

static bool keys_is_followed(struct inode *n)
{
	tally_msec at;

	(void)pthread_mutex_lock(&n->lock);
	at = n->followed_ms;
	(void)pthread_mutex_unlock(&n->lock);
	return at && tally_clock_mono_ms() - at < FS_KEEP_NAME_MS;
}

bool keys_is_old_name(struct fs *fs, struct inode *n, const struct caller *c)
{
	tally_msec last = atomic_load(&keys_followed_ms);
	struct inode *up, *at = n;
	bool is;

	if (!last || tally_clock_mono_ms() - last >= FS_KEEP_NAME_MS ||
	    !c->pid || estale_is_on(&fs->retry, c->pid) ||
	    estale_may_be_open(&fs->retry, c->pid, n->id))
		return false;
	/* or what is above it, by whose old name the kernel may have come */
	is = keys_is_followed(n);
	while (!is && at && !at->row) {
		up = inode_parent(fs->inodes, at);
		if (at != n)
			inode_put(fs->inodes, at);
		at = up;
		is = at && keys_is_followed(at);
	}
	if (at != n)
		inode_put(fs->inodes, at);
	return is;
}

int keys_lookup(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, struct inode **out)
{
	struct inode *n = keys_pending_child(fs, dir, name);
	struct tally_attr attr;
	struct keys_at a;
	int err;

	if (n) { /* perhaps it is just being written */
		handle_settle(fs, c, n);
		if (handle_is_pending(fs, n) && !handle_is_refused(n)) {
			*out = n;
			return 0;
		}
	} else {
		n = inode_child(fs->inodes, dir, name);
		if (n)
			handle_settle(fs, c, n);
		if (n && attr_cache_get(fs, n, &attr)) {
			*out = n;
			return 0;
		}
	}
	*out = NULL;
	err = keys_at_name(fs, dir, name, &a);
	do { /* the next answer is newer than all that is known now */
		if (!err)
			err = remote_stat(fs->remote, c, &a.at, &attr);
	} while (!err && (keys_is_late(fs, dir, name, &attr, &c->seen) ||
			     !keys_take(fs, c, dir, name, &attr, out)));
	keys_at_fini(&a);
	inode_put(fs->inodes, n);
	if (err == TALLY_ENOTFOUND)
		keys_missed(fs, dir, name, &c->seen);
	if (!err)
		keys_found(*out, c);
	return err;
}

/* Enter n at a path below dir, whose reference is taken. */
static int keys_put_at(struct fs *fs, struct caller *c, struct inode *n,
    struct inode *dir, char *path)
{
	struct inode *was, *next;
	char *slash;
	int err = 0;

	while (!err && (slash = strchr(path, '/'))) {
		*slash = '\0';
		was = inode_child(fs->inodes, dir, path);
		err = keys_lookup(fs, c, dir, path, &next);
		if (!err && next != was)
			keys_doubt_name(next);
		inode_put(fs->inodes, was);
		if (!err) {
			inode_put(fs->inodes, dir);
			dir = next;
		}
		path = slash + 1;
	}
	if (!err) {
		keys_doubt_below(fs, n, c->seen.revision);
		inode_rename(fs->inodes, n, dir, path);
	}
	inode_put(fs->inodes, dir);
	return err;
}

/* TALLY_ESTALE: it, or what is above it, has just been moved again. */
static int keys_trace(struct fs *fs, struct caller *c, struct inode *n)
{
	struct tally_buf was, now;
	struct inode *dir;
	bool is_lost;
	uint64_t from;
	int err = TALLY_ERANGE;

	(void)pthread_mutex_lock(&n->lock);
	from = n->seen.revision;
	is_lost = n->is_lost && n->lost_from == from;
	(void)pthread_mutex_unlock(&n->lock);
	if (is_lost) /* that is not kept any more, and never will be */
		return TALLY_ERANGE;
	tally_buf_init(&was, TALLY_PATH_MAX + 1);
	tally_buf_init(&now, TALLY_PATH_MAX + 1);
	dir = inode_trail(fs->inodes, n, &was);
	if (dir)
		err = remote_trace(fs->remote, c,
		    &(struct remote_at){.path = tally_buf_bytes(&was),
			.ino = inode_ino(fs->inodes, n)},
		    from, &now);
	tally_buf_u8(&now, 0);
	if (!err)
		err = now.err;
	if (err == TALLY_ERANGE) {
		(void)pthread_mutex_lock(&n->lock);
		n->is_lost = true;
		n->lost_from = from;
		(void)pthread_mutex_unlock(&n->lock);
	}
	if (err) {
		inode_put(fs->inodes, dir);
	} else {
		err = keys_put_at(fs, c, n, dir, (char *)now.p);
		if (err == TALLY_ENOTFOUND || err == TALLY_ENOTDIR)
			err = TALLY_ESTALE;
	}
	tally_buf_fini(&was);
	tally_buf_fini(&now);
	return err;
}

bool keys_is_replaced(struct fs *fs, struct caller *c, struct inode *n)
{
	struct inode *top = NULL;
	struct tally_attr attr;
	struct tally_buf path;
	bool is = false;

	tally_buf_init(&path, TALLY_PATH_MAX + 1);
	if (!n->row)
		top = inode_trail(fs->inodes, n, &path);
	if (top)
		is = remote_stat(fs->remote, c,
			 &(struct remote_at){.path = tally_buf_bytes(&path)},
			 &attr) == 0;
	inode_put(fs->inodes, top);
	tally_buf_fini(&path);
	return is;
}

int keys_follow(struct fs *fs, struct caller *c, struct inode *n)
{
	int err = TALLY_ESTALE;

	for (int i = 0; err == TALLY_ESTALE && i < KEYS_TRACE_MAX; i++)
		err = keys_trace(fs, c, n);
	if (!err)
		keys_doubt_name(n);
	(void)pthread_mutex_lock(&n->lock);
	if (err == TALLY_ERANGE && n->removed) /* we know better */
		err = TALLY_ENOTFOUND;
	(void)pthread_mutex_unlock(&n->lock);
	return err == TALLY_ERANGE || err == TALLY_ESTALE
		   ? tally_fail(&c->msg, TALLY_EIO,
			 "others have moved this file, and it cannot be told "
			 "any more where to: open it again")
		   : err;
}

/* The kernel looks a name up and then asks for its attributes, for one system
 * call of one thread: that is one question. */
static bool keys_just_seen(
    struct inode *n, const struct caller *c, struct tally_attr *out)
{
	bool seen;

	(void)pthread_mutex_lock(&n->lock);
	seen = n->attr_pid && n->attr_pid == c->pid &&
	       tally_clock_mono_ms() - n->attr_at_ms < 5;
	n->attr_pid = 0;
	*out = n->attr;
	(void)pthread_mutex_unlock(&n->lock);
	return seen;
}

/* keys itself never waits for a daemon that is away. */
static int keys_stat_root(
    struct fs *fs, struct caller *c, struct inode *n, struct stat *out)
{
	struct remote_at at = {0};
	struct caller look = *c;
	struct tally_attr attr;

	look.only_looks = true;
	if (!attr_cache_get(fs, n, &attr) && remote_is_up(fs->remote) &&
	    remote_stat(fs->remote, &look, &at, &attr) == 0)
		handle_seen(n, &attr, &look.seen);
	handle_last_attr(n, &attr);
	c->keep = handle_tell(fs, n, &attr);
	if (attr.kind != TALLY_KIND_DIR) /* never seen */
		attr = (struct tally_attr){.kind = TALLY_KIND_DIR,
		    .mode = n->row->mode,
		    .uid = fs->uid,
		    .gid = fs->gid,
		    .nlink = 1,
		    .mtime_ns = fs->began_ns,
		    .ctime_ns = fs->began_ns};
	keys_show(fs, &attr, out);
	out->st_ino = n->id;
	return 0;
}

/* n is not where it was. Who has it open goes on with it; and when the kernel
 * looks the name up each time, who asks has just found n there, or is in it. */
static int keys_stat_gone(struct fs *fs, const struct caller *c,
    struct inode *n, struct tally_attr *attr)
{
	bool is_name_kept;

	(void)pthread_mutex_lock(&n->lock);
	is_name_kept = n->is_name_kept;
	(void)pthread_mutex_unlock(&n->lock);
	handle_last_attr(n, attr);
	if (!handle_is_open(n) && !c->is_nowhere) {
		/* The kernel does not look a third time: what it has just found
		 * for c is as it was then. */
		if (attr->kind && estale_may_be_open(&fs->retry, c->pid, n->id))
			return 0;
		/* an answer without a type would spoil it for the kernel */
		if (!attr->kind || is_name_kept || handle_is_dir(n))
			return TALLY_ESTALE;
	}
	(void)handle_orphan_size(n, &attr->size);
	attr->nlink = 0;
	return 0;
}

/* The daemon is asked by path, and may have done what another thread of this
 * mount, which is moving n or what is above it, waits to be told. */
static int keys_ask_where(
    struct fs *fs, struct caller *c, struct inode *n, struct tally_attr *out)
{
	bool moved = true;
	int err = 0;

	while (moved) {
		struct keys_at a, now;

		err = keys_at_inode(fs, n, &a);
		if (!err)
			err = remote_stat(fs->remote, c, &a.at, out);
		moved = false;
		if (err == TALLY_ESTALE || err == TALLY_ENOTFOUND) {
			moved = keys_at_inode(fs, n, &now) == 0 &&
				!tally_bytes_eq(now.at.path, a.at.path);
			keys_at_fini(&now);
		}
		keys_at_fini(&a);
	}
	return err;
}

void keys_find_dir(struct fs *fs, struct caller *c, struct inode *n)
{
	struct tally_attr attr;
	int err;

	if (n->row || !handle_is_dir(n))
		return;
	err = keys_ask_where(fs, c, n, &attr);
	if (err != TALLY_ESTALE && err != TALLY_ENOTFOUND)
		return;
	inode_set_gone(fs->inodes, n);
	c->is_nowhere = keys_follow(fs, c, n) == TALLY_ENOTFOUND;
}

static bool keys_is_opened_by(struct inode *n, int32_t pid)
{
	bool is = false;

	(void)pthread_mutex_lock(&n->lock);
	list_each(p, &n->handles)
	{
		is |= list_of(p, struct handle, link)->pid == pid;
	}
	(void)pthread_mutex_unlock(&n->lock);
	return is;
}

/* n is open, and others have taken its name. Does c ask by that name, which the
 * kernel keeps? Surely if it has n not open itself, and the kernel has not just
 * looked all names up. */
static bool keys_is_by_old_name(
    struct fs *fs, const struct caller *c, struct inode *n)
{
	bool is_name_kept;

	if ((!inode_is_gone(fs->inodes, n) && !keys_is_old_name(fs, n, c)) ||
	    estale_is_on(&fs->retry, c->pid))
		return false;
	(void)pthread_mutex_lock(&n->lock);
	is_name_kept = n->is_name_kept;
	(void)pthread_mutex_unlock(&n->lock);
	return is_name_kept && !c->is_nowhere && handle_is_open(n) &&
	       !keys_is_opened_by(n, c->pid) &&
	       !caller_holds(c->pid, n->id, inode_ino(fs->inodes, n));
}

static int keys_ask_attr(
    struct fs *fs, struct caller *c, struct inode *n, struct tally_attr *attr)
{
	struct shared_buf *pin;
	int err;

	if (page_attr(n, attr)) {
		if (inode_is_gone(fs->inodes, n))
			attr->nlink = 0;
		c->keep = true;
		return 0;
	}
	if (keys_is_by_old_name(fs, c, n))
		return TALLY_ESTALE;
	if (inode_is_gone(fs->inodes, n) &&
	    (n->is_blob || !handle_is_open(n) || handle_find(fs, c, n)))
		return keys_stat_gone(fs, c, n, attr);
	pin = handle_pinned(n, c);
	if (pin) {
		(void)pthread_mutex_lock(&n->lock);
		*attr = pin->attr;
		(void)pthread_mutex_unlock(&n->lock);
		shared_buf_unref(pin);
		return 0;
	}
	if (handle_is_pending(fs, n)) {
		handle_last_attr(n, attr);
		attr->ino = n->id;
		return 0;
	}
	if (keys_just_seen(n, c, attr) || attr_cache_get(fs, n, attr))
		return 0;
	err = keys_ask_where(fs, c, n, attr);
	if (err == TALLY_ESTALE || err == TALLY_ENOTFOUND) {
		inode_set_gone(fs->inodes, n);
		return keys_stat_gone(fs, c, n, attr);
	}
	if (!err) {
		inode_explicit(fs->inodes, n, attr->ino);
		handle_seen(n, attr, &c->seen);
		handle_last_attr(n, attr); /* a newer answer may be there */
	}
	return err;
}

int keys_stat(
    struct fs *fs, struct caller *c, struct inode *n, struct stat *out)
{
	struct tally_attr attr;
	uint64_t size;
	int err;

	if (n->row)
		return keys_stat_root(fs, c, n, out);
	if (coalesce_shows(n, c)) {
		keys_show_found(fs, n, out);
		return 0;
	}
	handle_settle(fs, c, n);
	err = keys_ask_attr(fs, c, n, &attr);
	/* The kernel looks the name up again, but only once: the answer must be
	 * as new as the whole cluster, for then an open for writing asks that.
	 */
	if (err == TALLY_ESTALE && fs->cache &&
	    remote_stat_newest(
		fs->remote, c, &(struct remote_at){0}, 0, &attr) == TALLY_EINTR)
		err = TALLY_EINTR;
	if (err)
		return err;
	if (n->is_blob)
		page_told(n, &attr, c->keep);
	if (handle_own_size(fs, n, c, &size))
		attr.size = size;
	else if (!n->is_blob)
		c->keep = handle_tell(fs, n, &attr);
	keys_show(fs, &attr, out);
	if (n->is_blob)
		out->st_blksize = FS_IO_BLOCK;
	out->st_ino = inode_show_ino(n, attr.ino);
	return 0;
}
