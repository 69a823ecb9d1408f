// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/virtual/past.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "base/mem.h"
#include "fs/core/attr_cache.h"
#include "fs/core/dir.h"
#include "fs/util/read_plan.h"
#include "fs/util/tree.h"
#include "wire/api/point.h"

struct address {
	struct remote_at at;
	char point[TALLY_NAME_MAX + sizeof(POINT_BACKUP_PREFIX)];
};

static void address_set_point(
    struct address *a, const struct inode *dir, const char *name)
{
	const bool is_backup = dir && dir->row->kind == TREE_BACKUP;

	(void)snprintf(a->point, sizeof(a->point), "%s%s",
	    is_backup ? POINT_BACKUP_PREFIX : "", is_backup ? dir->name : name);
	a->at.point = a->point;
	a->at.rebuild = is_backup;
}

static int address_append(struct address *a, const char *name)
{
	size_t len = strlen(a->at.path), available = sizeof(a->at.path) - len;
	int n =
	    snprintf(a->at.path + len, available, "%s%s", len ? "/" : "", name);

	return (size_t)n < available ? 0 : TALLY_ENAMETOOLONG;
}

static int address_init(
    struct fs *fs, struct address *a, struct caller *c, const struct inode *n)
{
	int err;

	if (n->row->kind == TREE_PAST_ENTRY) {
		err = address_init(fs, a, c, n->parent);
		return err ? err : address_append(a, n->name);
	}
	/* The recovery record of an ancestor may have been lost in a crash. */
	if (n->row->kind != TREE_PAST_ROOT || !n->parent->parent)
		return TALLY_EIO;
	/* The options uid= and gid= give the mount's owner other rights than
	 * the stored modes do. */
	if (c->uid == fs->uid && (fs->show.set_uid || fs->show.set_gid))
		c->identity = CALLER_CHECKED;
	*a = (struct address){
	    .at.space = strcmp(n->name, "blobs") == 0 ? REMOTE_BLOBS : NULL};
	address_set_point(a, n->parent->parent, n->parent->name);
	return 0;
}

/* A point can expire, or its backup be deleted, while it is in use. */
static int translate(int err)
{
	return err == TALLY_ERANGE ? TALLY_ENOTFOUND : err;
}

int past_check(struct fs *fs, struct caller *c, const struct inode *dir,
    const char *name, struct remote_past *out)
{
	struct address a = {.at.past = out};
	struct tally_attr attr;
	int err;

	/* Shells and file managers probe for names such as .git. */
	if (*name == '.')
		return TALLY_ENOTFOUND;
	address_set_point(&a, dir, name);
	err = remote_stat(fs->remote, c, &a.at, &attr);
	if (err != TALLY_ERANGE && err != TALLY_ENOTSUP && err != TALLY_EINVAL)
		return err;
	fs->record_error(fs, c, "lookup", name, err);
	return TALLY_ENOTFOUND;
}

/* --- attributes; n->data caches them */

static void keep_attr(struct inode *n, const struct tally_attr *attr)
{
	inode_lock(n);
	if (!n->data) {
		n->data = tally_new(struct tally_attr);
		*(struct tally_attr *)n->data = *attr;
	}
	inode_unlock(n);
}

static int get_attr(
    struct fs *fs, struct caller *c, struct inode *n, struct tally_attr *out)
{
	const struct tally_attr *known;
	struct address a;
	int err;

	inode_lock(n);
	known = n->data;
	inode_unlock(n);
	if (known) {
		*out = *known;
		return 0;
	}
	err = address_init(fs, &a, c, n);
	if (!err)
		err = remote_stat(fs->remote, c, &a.at, out);
	if (!err)
		keep_attr(n, out);
	return translate(err);
}

static void past_free(struct inode *n)
{
	free(n->data);
}

/* Return st_ino of a name in dir. It must differ from that of the live entry,
 * or diff and cp would take the two for the same file. One version of a file
 * has the same number at every point, because a link such as 10m-ago may move
 * on between the stat(2) and the open(2) that cp compares. */
static uint64_t ino_of(
    const struct inode *dir, const char *name, const struct tally_attr *attr)
{
	const bool is_dir = attr->kind == TALLY_KIND_DIR;
	uint64_t hash = tally_hash(tally_bytes_str(name));

	for (; dir; dir = dir->parent) {
		hash =
		    tally_hash_add(tally_hash_add(hash, tally_bytes_str("/")),
			tally_bytes_str(dir->name));
		if (!is_dir && dir->row->kind == TREE_PAST_ROOT)
			break;
	}
	if (!is_dir) {
		const uint64_t version[] = {
		    attr->ino, attr->revision, (uint64_t)attr->ctime_ns};

		hash =
		    tally_hash_add(hash, tally_bytes(version, sizeof(version)));
	}
	return hash | INODE_PRIVATE | INODE_IMPLICIT;
}

static int past_getattr(
    struct fs *fs, struct caller *c, struct inode *n, struct inode_stat *out)
{
	struct tally_attr attr;
	int err = get_attr(fs, c, n, &attr);

	if (err)
		return err;
	attr.ino = ino_of(n->parent, n->name, &attr);
	attr_to_stat(fs, &attr, &out->st);
	if (attr.size > FS_IO_BLOCK)
		out->st.st_blksize = FS_READ_BLOCK;
	out->attr_ms = FS_ATTR_MS;
	return 0;
}

static int past_getxattr(struct fs *fs, struct caller *c, struct inode *n,
    const char *name, struct tally_buf *out)
{
	struct address a;
	int err = address_init(fs, &a, c, n);

	return err ? err
		   : translate(
			 remote_getxattr(fs->remote, c, &a.at, name, out));
}

/* --- directories */

static bool has_other_attr(struct inode *n, const struct tally_attr *attr)
{
	const struct tally_attr *known;

	inode_lock(n);
	known = n->data;
	inode_unlock(n);
	return known &&
	       (known->revision != attr->revision || known->kind != attr->kind);
}

static struct inode *enter(struct fs *fs, struct inode *dir, const char *name,
    const struct tally_attr *attr)
{
	struct inode_where w = {.parent = dir,
	    .name = name,
	    .row = dir->row->kind == TREE_PAST_ENTRY
		       ? dir->row
		       : tree_child(dir->row, name),
	    .kind = attr->kind};
	struct inode *n = inode_enter(fs->inodes, &w);

	/* The state at a time can change until that time has passed. */
	if (has_other_attr(n, attr)) {
		(void)inode_detach(fs->inodes, n, 0);
		inode_put(fs->inodes, n);
		n = inode_enter(fs->inodes, &w);
	}
	keep_attr(n, attr);
	return n;
}

static int past_lookup(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, struct inode **out)
{
	struct tally_attr attr;
	struct address a;
	int err = address_init(fs, &a, c, dir);

	if (!err)
		err = address_append(&a, name);
	if (!err)
		err = remote_stat(fs->remote, c, &a.at, &attr);
	if (!err)
		*out = enter(fs, dir, name, &attr);
	if (err == TALLY_ERANGE)
		fs->record_error(fs, c, "lookup", name, err);
	/* Names outside the prefix of an API key are not visible. */
	return err == TALLY_EPERM ? TALLY_ENOTFOUND : translate(err);
}

static int past_list(
    struct fs *fs, struct caller *c, struct inode *dir, struct dir *out)
{
	struct remote_past past = {0};
	struct dir_entry e;
	struct dir fetched;
	struct address a;
	int err = address_init(fs, &a, c, dir);

	dir_init(&fetched);
	if (!err) {
		a.at.past = &past;
		err = dir_fetch(fs, c, &a.at, NULL, &fetched);
	}
	if (!err && *past.gaps)
		fs->record_error(fs, c, "list", dir->name,
		    tally_fail(&c->msg, TALLY_ERANGE,
			"these paths were purged or excluded from the history, and are left out: %s",
			past.gaps));
	for (size_t i = 0; !err && dir_get(&fetched, i, &e); i++) {
		e.attr.ino = ino_of(dir, e.name, &e.attr);
		dir_add_attr(out, e.name, &e.attr);
	}
	dir_fini(&fetched);
	return translate(err);
}

static struct inode *past_enter(
    struct fs *fs, struct inode *dir, const struct dir_entry *e)
{
	return e->attr.revision ? enter(fs, dir, e->name, &e->attr) : NULL;
}

/* --- contents */

/* Append a value or a link target to out. */
static int read_value(
    struct fs *fs, struct caller *c, struct inode *n, struct tally_buf *out)
{
	struct tally_attr attr;
	struct tally_buf value;
	struct address a;
	int err = address_init(fs, &a, c, n);

	if (err)
		return err;
	err = remote_read(fs->remote, c, &a.at, 0, &attr, &value);
	if (!err)
		tally_buf_put(out, value.p, value.len);
	tally_buf_fini(&value);
	return err ? translate(err) : out->err;
}

/* The part of an open file that was read last: a value, or a blob's range. */
struct window {
	pthread_mutex_t lock;
	struct read_plan plan;
	uint64_t offset;
	struct tally_buf bytes;
};

static int window_move(struct fs *fs, struct caller *c, struct inode *n,
    struct window *w, uint64_t offset)
{
	const struct read_range range = read_plan_range(&w->plan, offset);
	struct address a;
	int err = address_init(fs, &a, c, n);

	if (err)
		return err;
	tally_buf_reset(&w->bytes);
	w->offset = a.at.space ? range.offset : 0;
	err = a.at.space ? remote_blob_range(fs->remote, c, &a.at, w->offset,
			       range.len, &w->bytes)
			 : read_value(fs, c, n, &w->bytes);
	if (!err && offset - w->offset >= w->bytes.len)
		err = TALLY_EIO;
	if (err)
		tally_buf_reset(&w->bytes);
	return translate(err);
}

static int past_read(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct file_data *out)
{
	struct window *w = h->data;
	struct tally_attr attr;
	int err = get_attr(fs, c, h->inode, &attr);

	(void)pthread_mutex_lock(&w->lock);
	if (!err)
		read_plan_add(&w->plan, attr.size, offset, len);
	while (!err && len && offset < attr.size) {
		size_t n;

		if (offset < w->offset || offset - w->offset >= w->bytes.len) {
			err = window_move(fs, c, h->inode, w, offset);
			continue;
		}
		n = w->bytes.len - (size_t)(offset - w->offset);
		n = n < len ? n : len;
		tally_buf_put(&out->buf, w->bytes.p + (offset - w->offset), n);
		offset += n;
		len -= n;
	}
	(void)pthread_mutex_unlock(&w->lock);
	return err;
}

static void window_free(struct handle *h)
{
	struct window *w = h->data;

	tally_buf_fini(&w->bytes);
	(void)pthread_mutex_destroy(&w->lock);
	free(w);
}

/* --- changes */

static int refuse(struct caller *c)
{
	return tally_fail(&c->msg, TALLY_EREADONLY,
	    "past states are read-only; use `tally restore` or copy the files to bring them back");
}

/* The pages that the kernel has cached may have been read by another user, or
 * before a purge. */
static int check_readable(struct fs *fs, struct caller *c, struct inode *n)
{
	struct tally_attr attr;
	struct tally_buf value;
	struct address a;
	int err = get_attr(fs, c, n, &attr);

	if (err || (err = address_init(fs, &a, c, n)))
		return err;
	err = remote_read(fs->remote, c, &a.at, attr.revision, &attr, &value);
	tally_buf_fini(&value);
	return err == TALLY_ERANGE ? TALLY_ENODATA : err;
}

static int past_open(struct fs *fs, struct caller *c, struct handle *h)
{
	static const struct file_ops ops = {
	    .read = past_read, .free = window_free, .acts_as_opener = true};
	struct window *w;
	int err;

	if (h->inode->kind == TALLY_KIND_DIR)
		return dir_open(fs, c, h);
	if (handle_is_writable(h))
		return refuse(c);
	/* A file that is recovered after a crash has been checked. */
	if (!c->no_wait && (err = check_readable(fs, c, h->inode)))
		return err;
	w = tally_new(struct window);
	(void)pthread_mutex_init(&w->lock, NULL);
	tally_buf_init(&w->bytes, REMOTE_ANSWER_MAX);
	h->data = w;
	h->ops = &ops;
	h->uses_pages = h->keeps_pages = true;
	return 0;
}

static int past_setattr(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_setattr *s)
{
	(void)fs, (void)n, (void)s;
	return refuse(c);
}

static int past_setxattr(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_setxattr *x)
{
	(void)fs, (void)n, (void)x;
	return refuse(c);
}

static int past_make(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, const struct remote_make *m, int flags,
    struct inode **out)
{
	(void)fs, (void)dir, (void)name, (void)m, (void)flags, (void)out;
	return refuse(c);
}

static int past_remove(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, bool is_dir)
{
	(void)fs, (void)dir, (void)name, (void)is_dir;
	return refuse(c);
}

static int past_rename(
    struct fs *fs, struct caller *c, const struct inode_rename *r)
{
	(void)fs, (void)r;
	return refuse(c);
}

const struct inode_ops past_ops = {
    .getattr = past_getattr,
    .setattr = past_setattr,
    .readlink = read_value,
    .getxattr = past_getxattr,
    .setxattr = past_setxattr,
    .open = past_open,
    .free = past_free,
    .lookup = past_lookup,
    .list = past_list,
    .enter = past_enter,
    .make = past_make,
    .remove = past_remove,
    .rename = past_rename,
};
