// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/dir.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "fs/virtual/virtual.h"
#include "fs/core/content_cache.h"
#include "fs/kv/keys_priv.h"
#include "fs/rpc/remote.h"
#include "wire/path.h"

enum { DIR_FOLLOW_MAX = 32 }; /* times that an open one is looked for */

/* A snapshot is a row of records as fs/list gives them: attributes, u16 length,
 * name. Names that are not keys use the same form, with no revision. */
struct dir {
	pthread_mutex_t lock;
	struct tally_buf bytes;
	struct tally_buf offsets; /* le64 of each record */
	uint64_t self;
	uint64_t parent;
	struct caller_seen seen; /* the first page */
	bool loaded;
	bool is_keys;
};

struct dir *dir_new(void)
{
	struct dir *d = tally_alloc(sizeof(*d));

	(void)pthread_mutex_init(&d->lock, NULL);
	tally_buf_init(&d->bytes, DIR_BYTES_MAX);
	tally_buf_init(&d->offsets, DIR_BYTES_MAX);
	return d;
}

void dir_free(struct dir *d)
{
	if (!d)
		return;
	tally_buf_fini(&d->bytes);
	tally_buf_fini(&d->offsets);
	(void)pthread_mutex_destroy(&d->lock);
	free(d);
}

void dir_add(struct dir *d, const char *name, uint64_t ino, uint32_t type)
{
	struct tally_attr a = {.kind = TALLY_KIND_FILE, .ino = ino};
	size_t len = strlen(name);

	if (S_ISDIR(type))
		a.kind = TALLY_KIND_DIR;
	if (S_ISLNK(type))
		a.kind = TALLY_KIND_SYMLINK;
	tally_buf_le64(&d->offsets, d->bytes.len);
	tally_attr_put(&a, &d->bytes);
	tally_buf_le16(&d->bytes, (uint16_t)len);
	tally_buf_put(&d->bytes, name, len);
}

/* The next record: its name, and attr and value of out. */
static struct tally_bytes dir_take(
    struct tally_reader *r, struct dir_entry *out)
{
	struct tally_bytes name;
	unsigned len;

	if (tally_attr_take(r, &out->attr))
		r->bad = true;
	len = rd_le16(r);
	name = rd_bytes(r, len & ~(unsigned)TALLY_LIST_VALUE);
	out->value = !r->bad && (len & TALLY_LIST_VALUE)
			 ? rd_bytes(r, out->attr.size)
			 : tally_bytes(NULL, 0);
	return name;
}

/* Index the records of a page that begin at start; last: where the next page
 * begins. What exists only by its content is passed with a '/'. */
static int dir_index(struct dir *d, size_t start, struct tally_buf *last)
{
	struct tally_reader r =
	    tally_reader(d->bytes.p + start, d->bytes.len - start);
	struct tally_bytes name = {0};
	struct dir_entry e = {0};

	while (r.left) {
		tally_buf_le64(&d->offsets, d->bytes.len - r.left);
		name = dir_take(&r, &e);
		if (r.bad || tally_path_check_name(name))
			return TALLY_EIO;
	}
	tally_buf_reset(last);
	tally_buf_put(last, name.p, name.len);
	if (e.attr.flags & TALLY_ATTR_IMPLICIT)
		tally_buf_u8(last, '/');
	return last->err;
}

/* Is it among the first `count`? */
static bool dir_has(const struct dir *d, const char *name, size_t count)
{
	struct dir_entry e;

	for (size_t i = 0; i < count && dir_get(d, i + 2, &e); i++)
		if (strcmp(e.name, name) == 0)
			return true;
	return false;
}

/* What is being created here is listed, too, before its first bytes make the
 * daemon know it; it may do so since the names were taken. */
static void dir_add_pending(struct dir *d, const struct tally_buf *names)
{
	size_t count = d->offsets.len / 8;

	for (size_t i = 0; i < names->len;) {
		uint64_t id = get_le64(names->p + i);
		const char *name = (const char *)names->p + i + 8;

		if (!dir_has(d, name, count))
			dir_add(d, name, id, S_IFREG);
		i += 8 + strlen(name) + 1;
	}
}

/* One page of n's entries: those behind `after`, at most limit (0: as many as
 * the daemon gives at once). last: see dir_index. */
static int dir_load_page(struct fs *fs, struct caller *c, struct inode *n,
    struct dir *d, struct remote_page *page, struct tally_buf *last)
{
	size_t start = d->bytes.len;
	struct keys_at a;
	int err;

	d->is_keys = true;
	err = keys_at_inode(fs, n, &a);
	if (!err)
		err = remote_list(fs->remote, c, &a.at, page, &d->bytes);
	keys_at_fini(&a);
	if (start == 0)
		d->seen = c->seen;
	return err ? err : dir_index(d, start, last);
}

/* All of them. after: room for a name. */
static int dir_load_pages(struct fs *fs, struct caller *c, struct inode *n,
    struct dir *d, struct tally_buf *after)
{
	struct remote_page page = {.more = true};
	int err = 0;

	while (!err && page.more) {
		err = dir_load_page(fs, c, n, d, &page, after);
		if (after->len == 0)
			page.more = false;
		page.after = tally_buf_bytes(after);
	}
	if (!err)
		content_cache_listed(
		    fs, n, &d->seen, tally_buf_bytes(&d->bytes));
	return err;
}

static int dir_load_keys(
    struct fs *fs, struct caller *c, struct inode *n, struct dir *d)
{
	struct tally_buf after, pending;
	int err;

	tally_buf_init(&after, TALLY_NAME_MAX + 1);
	tally_buf_init(&pending, DIR_BYTES_MAX);
	inode_pending_names(fs->inodes, n, &pending);
	if (content_cache_list(fs, c, n, &d->bytes)) {
		d->is_keys = true;
		d->seen = c->seen;
		err = dir_index(d, 0, &after);
	} else {
		err = dir_load_pages(fs, c, n, d, &after);
	}
	if (!err)
		dir_add_pending(d, &pending);
	tally_buf_fini(&pending);
	tally_buf_fini(&after);
	return err;
}

int dir_load_some(struct fs *fs, struct caller *c, struct inode *n,
    struct dir *d, struct remote_page *page)
{
	struct tally_buf last;
	int err;

	tally_buf_init(&last, TALLY_NAME_MAX + 1);
	err = dir_load_page(fs, c, n, d, page, &last);
	tally_buf_fini(&last);
	return err;
}

static void dir_reset(struct dir *d)
{
	d->bytes.len = d->offsets.len = 0;
	d->bytes.err = d->offsets.err = 0;
}

/* Others may have moved n since it was opened, and do so again.
 * TALLY_ENOTFOUND: removed it, and then readdir(3) finds nothing. */
static int dir_load_found(
    struct fs *fs, struct caller *c, struct inode *n, struct dir *d)
{
	int err = dir_load_keys(fs, c, n, d);

	for (int i = 0; i < DIR_FOLLOW_MAX && !n->row &&
			(err == TALLY_ESTALE || err == TALLY_ENOTFOUND);
	     i++) {
		keys_find_dir(fs, c, n);
		if (c->is_nowhere)
			return TALLY_ENOTFOUND;
		dir_reset(d);
		err = dir_load_keys(fs, c, n, d);
	}
	return err == TALLY_ENOTFOUND ? TALLY_ESTALE : err;
}

static int dir_load_locked(
    struct fs *fs, struct caller *c, struct inode *n, struct dir *d)
{
	struct inode *parent = inode_parent(fs->inodes, n);
	int err;

	d->loaded = false;
	dir_reset(d);
	d->self = n->id;
	d->parent = parent ? parent->id : n->id;
	inode_put(fs->inodes, parent);
	if (!keys_has(n))
		err = virtual_list(fs, c, n, d);
	else
		err = dir_load_found(fs, c, n, d);
	if (!err && (d->bytes.err || d->offsets.err))
		err = TALLY_ENOMEM;
	d->loaded = err == 0;
	return err;
}

int dir_load(struct fs *fs, struct caller *c, struct inode *n, struct dir *d,
    uint64_t position)
{
	int err = 0;

	(void)pthread_mutex_lock(&d->lock);
	if (!d->loaded || position == 0)
		err = dir_load_locked(fs, c, n, d);
	(void)pthread_mutex_unlock(&d->lock);
	return err;
}

static uint32_t dir_type(enum tally_kind kind)
{
	switch (kind) {
	case TALLY_KIND_FILE:
		return S_IFREG;
	case TALLY_KIND_DIR:
		return S_IFDIR;
	case TALLY_KIND_FIFO:
		return S_IFIFO;
	case TALLY_KIND_SOCKET:
		return S_IFSOCK;
	case TALLY_KIND_CHAR:
		return S_IFCHR;
	case TALLY_KIND_BLOCK:
		return S_IFBLK;
	case TALLY_KIND_SYMLINK:
		return S_IFLNK;
	}
	return S_IFREG;
}

bool dir_get(const struct dir *d, uint64_t position, struct dir_entry *out)
{
	struct tally_bytes name;
	struct tally_reader r;
	uint64_t at;

	if (position < 2) {
		*out = (struct dir_entry){.type = S_IFDIR};
		out->name[0] = '.';
		out->name[1] = position ? '.' : '\0';
		out->ino = position ? d->parent : d->self;
		return true;
	}
	position -= 2;
	if (position >= d->offsets.len / 8)
		return false;
	at = get_le64(d->offsets.p + position * 8);
	r = tally_reader(d->bytes.p + at, d->bytes.len - at);
	name = dir_take(&r, out);
	if (r.bad) /* checked */
		return false;
	memcpy(out->name, name.p, name.len);
	out->name[name.len] = '\0';
	out->ino = out->attr.ino;
	out->type = dir_type(out->attr.kind);
	out->has_attr = d->is_keys && out->attr.revision; /* the daemon's */
	out->seen = d->seen;
	return true;
}
