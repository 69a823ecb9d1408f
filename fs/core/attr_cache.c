// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/attr_cache.h"

#include <sys/param.h>
#include <unistd.h>

#include "fs/core/content_cache.h"
#include "fs/core/handle.h"
#include "fs/core/invalidator.h"
#include "fs/core/kernel_attr.h"
#include "fs/core/missing.h"
#include "fs/core/overwrite.h"
#include "fs/util/invalidation_map.h"

/* The kernel rounds a timeout up by as much as two ticks. */
enum { EXPIRY_MARGIN_MS = 50 };
static const uint32_t file_types[] = {
    [TALLY_KIND_FILE] = S_IFREG,
    [TALLY_KIND_DIR] = S_IFDIR,
    [TALLY_KIND_SYMLINK] = S_IFLNK,
    [TALLY_KIND_FIFO] = S_IFIFO,
    [TALLY_KIND_SOCKET] = S_IFSOCK,
    [TALLY_KIND_CHAR] = S_IFCHR,
    [TALLY_KIND_BLOCK] = S_IFBLK,
};

uint32_t attr_file_type(enum tally_kind kind)
{
	return kind <= TALLY_KIND_BLOCK ? file_types[kind] : 0;
}

enum tally_kind attr_kind(uint32_t mode)
{
	enum tally_kind kind = TALLY_KIND_BLOCK;

	while (kind && file_types[kind] != (mode & S_IFMT))
		kind--;
	return kind;
}

void attr_to_stat(
    const struct fs *fs, const struct tally_attr *attr, struct stat *out)
{
	const struct fs_show *show = &fs->show;

	*out = (struct stat){.st_ino = attr->ino,
	    .st_nlink = attr->nlink,
	    .st_mode = attr_file_type(attr->kind) | (attr->mode & ~show->umask),
	    .st_uid = show->set_uid ? show->uid : attr->uid,
	    .st_gid = show->set_gid ? show->gid : attr->gid,
	    .st_rdev = attr->rdev,
	    .st_size = (off_t)attr->size,
	    .st_blocks = ((off_t)attr->size + 511) / 512,
	    /* opendir(3) allocates a buffer of this size. */
	    .st_blksize = attr->kind == TALLY_KIND_DIR ? 65536 : FS_IO_BLOCK};
	/* The right to write belongs to the socket's users. But the kernel
	 * applies fs.protected_symlinks only to a sticky directory that
	 * everyone may write to, so there ops_check_create enforces
	 * that right. */
	if (attr->flags & TALLY_ATTR_COMMON && attr->mode & S_ISVTX)
		out->st_mode |= S_IWOTH & ~show->umask;
	else if (attr->flags & TALLY_ATTR_COMMON && out->st_gid != attr->gid)
		out->st_mode &= ~(mode_t)S_IWGRP;
	fs_set_time(&out->st_mtim, attr->mtime_ns);
	fs_set_time(&out->st_ctim, attr->ctime_ns);
	fs_set_time(
	    &out->st_atim, attr->has_atime ? attr->atime_ns : attr->mtime_ns);
}

/* Return the permission bits that apply to a user in one group. */
static unsigned rights_of(
    const struct tally_attr *attr, uint32_t uid, uint32_t gid)
{
	if (attr->uid == uid)
		return attr->mode >> 6 & 7;
	return attr->mode >> (attr->gid == gid ? 3 : 0) & 7;
}

bool attr_key_may_write(const struct fs *fs, struct inode *n)
{
	struct tally_attr attr;
	uint32_t uid, gid;

	if (n->space == SPACE_VIRTUAL ||
	    !remote_key_owner(fs->remote, &uid, &gid))
		return true;
	attr_cache_last(n, &attr);
	return rights_of(&attr, uid, gid) & W_OK;
}

bool attr_may_be_denied(
    const struct fs *fs, const struct tally_attr *attr, unsigned want)
{
	uint32_t uid, gid;

	if (remote_key_owner(fs->remote, &uid, &gid))
		return want & ~rights_of(attr, uid, gid);
	/* The user who runs the mount may be in any group. */
	return fs->uid && want & ~rights_of(attr, fs->uid, attr->gid) &&
	       want & ~rights_of(attr, fs->uid, ~attr->gid);
}

bool attr_is_same_version(
    const struct tally_attr *a, const struct tally_attr *b)
{
	return a->revision == b->revision && a->ino == b->ino &&
	       a->mtime_ns == b->mtime_ns;
}

unsigned attr_lifetime_ms(const struct tally_attr *attr, unsigned max_ms)
{
	int64_t left_ms;

	if (!attr->expires_at_ms)
		return max_ms;
	left_ms = attr->expires_at_ms - EXPIRY_MARGIN_MS -
		  tally_clock_real_ns() / NS_PER_MS;
	return left_ms > 0 ? (unsigned)MIN(left_ms, (int64_t)max_ms) : 0;
}

uint64_t attr_generation(const struct tally_attr *attr)
{
	return attr->create_revision * TALLY_GENERATIONS + attr->generation;
}

/* Adopt attr's generation or mark n as superseded, and return true if either
 * was necessary. */
static bool track_generation(struct inode *n, const struct tally_attr *attr)
{
	struct inode_attr *a = &n->attr;

	if (n->kind != TALLY_KIND_FILE || n->is_superseded)
		return false;
	if (attr->ino != n->ino || n->generation == attr_generation(attr))
		return false;
	/* A late response describes an earlier generation. */
	if (n->generation && attr->revision < a->last.revision)
		return false;
	if (!n->generation || n->file->is_replacing ||
	    !overwrite_supersedes(n)) {
		if (n->generation && !n->file->is_replacing &&
		    attr->size > a->last.size)
			n->kernel.short_views = UINT64_MAX;
		n->generation = attr_generation(attr);
		a->generation_revision = attr->revision;
	} else {
		a->kept_size = a->last.size;
		a->kept_mtime_ns = a->last.mtime_ns;
		n->is_kept_long = overwrite_is_lasting(n);
		n->is_superseded = true;
	}
	return true;
}

/* Return true if the kernel may not know of the change that has led to attr.
 * The file lock is held. */
static bool bypasses_kernel(
    const struct inode *n, const struct tally_attr *attr, bool is_own)
{
	if (!n->lookups)
		return false;
	/* A change of its own reaches only one view. */
	if (!is_own || n->last_view)
		return true;
	return attr->version != n->attr.last.version + 1;
}

/* Store attributes in n alone. Returns true if n has siblings. */
static bool store(struct fs *fs, struct inode *n, const struct tally_attr *attr,
    const struct caller_seen *seen, bool is_own)
{
	struct inode_attr *a = &n->attr;
	bool is_outdated = false, has_moved_on = false, has_siblings;

	inode_lock(n);
	has_siblings = n->file->inodes > 1;
	if (seen->revision >= a->seen.revision &&
	    (n->kind != TALLY_KIND_FILE || attr->ino == n->ino ||
		!has_siblings)) {
		if (a->last.revision != attr->revision) {
			is_outdated =
			    a->lent_revision && (!is_own || n->last_view);
			if (bypasses_kernel(n, attr, is_own))
				n->kernel.outdated_views = UINT64_MAX;
		}
		has_moved_on = track_generation(n, attr);
		if (n->is_superseded &&
		    attr_generation(attr) != attr_generation(&a->last))
			a->generation_revision = attr->revision;
		a->last = *attr;
		a->seen = *seen;
		if (n->is_superseded)
			overwrite_update(n, false);
	}
	inode_unlock(n);
	if (has_moved_on)
		inode_record_generation(fs->inodes, n, attr->revision);
	if (has_moved_on && n->is_superseded) {
		is_outdated = true;
		if (!n->rebinds &&
		    !inode_is_reserved(n)) /* an open may follow */
			content_cache_drop(fs->content, n);
	}
	/* The feed may be slower, and fstat(2) must match what is read. */
	if (is_outdated)
		(void)kernel_attr_recall(fs, n);
	return has_siblings;
}

struct response {
	struct fs *fs;
	const struct tally_attr *attr;
	const struct caller_seen *seen;
};

static void store_in_sibling(struct inode *n, void *response)
{
	const struct response *r = response;

	if (!n->is_removed && n->rebinds % 2 == 0)
		(void)store(r->fs, n, r->attr, r->seen, false);
}

void attr_cache_set(struct fs *fs, struct inode *n,
    const struct tally_attr *attr, const struct caller_seen *seen, bool is_own)
{
	if (store(fs, n, attr, seen, is_own))
		inode_each_other(fs->inodes, n, store_in_sibling,
		    &(struct response){fs, attr, seen});
}

void attr_cache_set_replacing(struct inode *n, bool is_replacing)
{
	inode_lock(n);
	n->file->is_replacing = is_replacing;
	inode_unlock(n);
}

void attr_cache_forget_generation(struct inode *n)
{
	inode_lock(n);
	n->generation = 0;
	n->is_superseded = n->is_kept_long = false;
	inode_unlock(n);
}

void attr_cache_last(struct inode *n, struct tally_attr *out)
{
	inode_lock(n);
	*out = n->attr.last;
	inode_unlock(n);
}

void attr_cache_set_local(struct inode *n, const struct tally_attr *attr)
{
	inode_lock(n);
	n->attr.last = *attr;
	inode_unlock(n);
}

static void set_removed(struct inode *n, void *attr)
{
	n->is_removed = true;
	attr_cache_set_local(n, attr);
}

void attr_cache_set_removed(
    struct fs *fs, struct inode *n, struct tally_attr attr)
{
	tally_assert(n->is_removed);
	set_removed(n, &attr);
	inode_each_other(fs->inodes, n, set_removed, &attr);
}

void attr_cache_reset(struct inode *n)
{
	inode_lock(n);
	n->attr = (struct inode_attr){.last = n->attr.last};
	inode_unlock(n);
}

static bool is_watched(const struct fs *fs, const struct inode *n)
{
	return invalidation_map_is_on(fs->cache[n->space]);
}

struct inode *attr_cache_find_unverified(
    struct fs *fs, struct inode *n, struct tally_bytes path)
{
	struct invalidation_map *map = fs->cache[n->space];

	if (!map || !invalidation_map_latest_tree(map))
		return NULL;
	n = inode_ref(fs->inodes, n);
	while (!n->row) {
		struct inode *parent;

		if (n->name_revision < invalidation_map_last_tree(map, path))
			return n;
		parent = inode_parent(fs->inodes, n);
		inode_put(fs->inodes, n);
		n = parent;
		path.len = tally_path_parent(path);
	}
	inode_put(fs->inodes, n);
	return NULL;
}

int attr_cache_address(
    struct fs *fs, struct inode *n, const char *name, struct remote_at *out)
{
	struct tally_bytes path;
	struct inode *unverified;
	int err = inode_address(fs->inodes, n, name, INODE_BY_PATH, out);

	if (err)
		return err;
	path = tally_bytes_str(out->path);
	if (name)
		path.len = tally_path_parent(path);
	unverified = attr_cache_find_unverified(fs, n, path);
	inode_put(fs->inodes, unverified);
	return unverified ? TALLY_ESTALE : 0;
}

bool attr_cache_get(struct fs *fs, struct inode *n, struct tally_attr *out)
{
	struct inode_attr a;
	struct remote_at at;
	uint64_t known = 0;

	inode_lock(n);
	a = n->attr;
	inode_unlock(n);
	*out = a.last;
	if (!is_watched(fs, n) || inode_is_stale(n) ||
	    !attr_lifetime_ms(out, FS_ATTR_MS) ||
	    attr_cache_address(fs, n, NULL, &at))
		return false;
	if (a.own_revision > a.seen.revision && a.own_ns > a.last.ctime_ns &&
	    !(a.last.flags & TALLY_ATTR_IMPLICIT)) {
		out->mtime_ns = out->ctime_ns = a.own_ns;
		known = a.own_revision;
	}
	return invalidation_map_is_valid(
	    fs->cache[n->space], tally_bytes_str(at.path), &a.seen, known);
}

bool attr_cache_was_current(struct fs *fs, struct inode *n,
    const struct tally_attr *attr, uint64_t revision)
{
	struct remote_at at;
	uint64_t seen;

	if (fs->owed_barrier) /* its revision is not known yet */
		return false;
	inode_lock(n);
	seen = attr_is_same_version(attr, &n->attr.last) ? n->attr.seen.revision
							 : 0;
	inode_unlock(n);
	return seen && fs->cache[n->space] &&
	       !attr_cache_address(fs, n, NULL, &at) &&
	       invalidation_map_was_valid(fs->cache[n->space],
		   tally_bytes_str(at.path), seen, revision);
}

bool attr_cache_catch_up(
    struct fs *fs, const struct caller *c, enum inode_space space)
{
	uint64_t seen = remote_seen_revision(fs->remote);

	if (!invalidation_map_is_on(fs->cache[space]))
		return false;
	if (invalidator_wait(fs->invalidators[space], c, seen))
		return true;
	invalidation_map_raise(fs->cache[space], seen);
	return false;
}

static bool is_stored_directory(const struct inode *n)
{
	return !n->row && n->kind == TALLY_KIND_DIR &&
	       inode_is_addressable(n->ino);
}

/* An implicit parent may appear or disappear with the entry at path. */
static bool has_explicit_parent(
    struct fs *fs, enum inode_space space, struct tally_bytes path)
{
	struct inode *dir;
	bool is_exact, is_explicit;

	path.len = tally_path_parent(path);
	dir = inode_nearest(fs->inodes, space, path, &is_exact);
	is_explicit = dir && is_exact && is_stored_directory(dir) &&
		      !inode_is_detached(fs->inodes, dir);
	inode_put(fs->inodes, dir);
	return is_explicit;
}

void attr_cache_record_path(struct fs *fs, enum inode_space space,
    uint64_t revision, struct tally_bytes path, bool is_name)
{
	if (is_name && has_explicit_parent(fs, space, path))
		invalidation_map_add_child(fs->cache[space], revision, path);
	else
		invalidation_map_add(fs->cache[space], revision, path, is_name);
}

void attr_cache_record_change(struct fs *fs, const struct caller *c,
    struct inode *n, const char *name, bool is_name)
{
	struct remote_at at;

	if (!fs->cache[n->space])
		return;
	if (attr_cache_address(fs, n, name, &at))
		/* The feed knows the path. */
		(void)attr_cache_catch_up(fs, c, n->space);
	else
		attr_cache_record_path(fs, n->space, c->seen.revision,
		    tally_bytes_str(at.path), is_name);
}

void attr_cache_touch_dir(struct inode *dir, uint64_t revision, int64_t ns)
{
	inode_lock(dir);
	if (revision > dir->attr.own_revision) {
		dir->attr.own_revision = revision;
		dir->attr.own_ns = ns;
	}
	inode_unlock(dir);
}

void attr_cache_set_empty(struct inode *dir, const struct caller_seen *seen)
{
	inode_lock(dir);
	dir->attr.empty = *seen;
	inode_unlock(dir);
}

bool attr_cache_is_absent(struct fs *fs, struct inode *dir, const char *name)
{
	struct caller_seen seen = {0};
	struct remote_at at;

	if (fs->missing)
		seen = missing_find(fs->missing, dir, name);
	inode_lock(dir);
	if (dir->attr.empty.revision > seen.revision)
		seen = dir->attr.empty;
	inode_unlock(dir);
	if (!seen.revision || !is_watched(fs, dir))
		return false;
	if (!fs->is_nocto &&
	    !invalidator_is_current(fs->invalidators[dir->space]))
		return false;
	return !attr_cache_address(fs, dir, name, &at) &&
	       invalidation_map_is_valid(
		   fs->cache[dir->space], tally_bytes_str(at.path), &seen, 0);
}

bool attr_cache_lend(
    struct fs *fs, struct inode *n, const struct tally_attr *attr)
{
	struct inode_attr *a = &n->attr;
	struct tally_attr valid;

	if (!is_watched(fs, n))
		return false;
	inode_lock(n);
	if (!a->lent_revision)
		a->lent_revision = a->seen.revision;
	inode_unlock(n);
	/* In this order, either the feed sees the loan or we see the change. */
	return invalidator_may_lend(fs->invalidators[n->space]) &&
	       attr_cache_get(fs, n, &valid) &&
	       attr_is_same_version(&valid, attr);
}

void attr_cache_lend_any(struct inode *n)
{
	inode_lock(n);
	n->attr.lent_revision = 1;
	inode_unlock(n);
}

bool attr_cache_recall(struct inode *n, uint64_t revision)
{
	bool is_lent;

	inode_lock(n);
	is_lent = n->attr.lent_revision && n->attr.lent_revision < revision;
	if (is_lent)
		n->attr.lent_revision = 0;
	inode_unlock(n);
	return is_lent;
}
