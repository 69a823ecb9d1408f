// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/virtual/virtual.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "client/tally.h"
#include "fs/virtual/ctl.h"
#include "fs/supervisor/supervisor.h"
#include "fs/rpc/remote.h"
#include "fs/virtual/render.h"
#include "fs/virtual/topic.h"
#include "fs/virtual/watch.h"

/* --- removed files of backups */

struct virtual_hidden {
	pthread_mutex_t lock;
	struct gen_hide {
		char *id;
		const struct tree_row *row;
		tally_msec until_ms;
	} hides[VIRTUAL_HIDDEN_MAX]; /* a ring: the oldest is overwritten */
	size_t next;
};

struct virtual_hidden *virtual_hidden_new(void)
{
	struct virtual_hidden *h = tally_alloc(sizeof(*h));

	(void)pthread_mutex_init(&h->lock, NULL);
	return h;
}

void virtual_hidden_free(struct virtual_hidden *h)
{
	if (!h)
		return;
	for (size_t i = 0; i < VIRTUAL_HIDDEN_MAX; i++)
		free(h->hides[i].id);
	(void)pthread_mutex_destroy(&h->lock);
	free(h);
}

static void gen_hide(
    struct virtual_hidden *h, const char *id, const struct tree_row *row)
{
	struct gen_hide *hide;

	(void)pthread_mutex_lock(&h->lock);
	hide = &h->hides[h->next++ % VIRTUAL_HIDDEN_MAX];
	free(hide->id);
	hide->id = tally_strdup(id);
	hide->row = row;
	hide->until_ms = tally_clock_mono_ms() + VIRTUAL_HIDDEN_MS;
	(void)pthread_mutex_unlock(&h->lock);
}

static bool gen_is_hidden(
    struct virtual_hidden *h, const char *id, const struct tree_row *row)
{
	tally_msec now = tally_clock_mono_ms();
	bool hidden = false;

	(void)pthread_mutex_lock(&h->lock);
	for (size_t i = 0; i < VIRTUAL_HIDDEN_MAX && !hidden; i++) {
		const struct gen_hide *hide = &h->hides[i];

		hidden = hide->id && hide->row == row && hide->until_ms > now &&
			 strcmp(hide->id, id) == 0;
	}
	(void)pthread_mutex_unlock(&h->lock);
	return hidden;
}

/* --- names */

/* The list of an id directory: which document, and where in it. */
static const char *gen_doc(const struct tree_row *dir, enum render_doc *which)
{
	*which = dir->kind == TREE_MEMBERS    ? RENDER_CLUSTER
		 : dir->kind == TREE_API_KEYS ? RENDER_KEYS
					      : RENDER_BACKUPS;
	return dir->kind == TREE_MEMBERS    ? "members"
	       : dir->kind == TREE_API_KEYS ? "keys"
					    : "backups";
}

static int gen_check_id(
    struct fs *fs, struct caller *c, const struct tree_row *dir, const char *id)
{
	enum render_doc which;
	const char *list = gen_doc(dir, &which);
	cJSON *doc = NULL;
	int err = render_doc(fs, c, which, &doc);

	if (!err && !render_find(doc, list, id))
		err = TALLY_ENOTFOUND;
	cJSON_Delete(doc);
	return err;
}

/* State and size of a backup. */
static int gen_backup(struct fs *fs, struct caller *c, const char *id,
    bool *out_complete, uint64_t *out_size)
{
	const cJSON *b, *size;
	cJSON *doc = NULL;
	const char *state;
	int err = render_doc(fs, c, RENDER_BACKUPS, &doc);

	if (err)
		return err;
	b = render_find(doc, "backups", id);
	if (b) {
		state = cJSON_GetStringValue(
		    cJSON_GetObjectItemCaseSensitive(b, "state"));
		size = cJSON_GetObjectItemCaseSensitive(b, "size");
		*out_complete = state && strcmp(state, "complete") == 0;
		*out_size = cJSON_IsNumber(size) && size->valuedouble > 0
				? (uint64_t)size->valuedouble
				: 0;
	}
	cJSON_Delete(doc);
	return b ? 0 : TALLY_ENOTFOUND;
}

/* Is a file of a backup to be seen? Only status and manifest before it is
 * complete; and who has just read that it is must find the others. */
static int gen_check_backup_file(
    struct fs *fs, struct caller *c, const char *id, const struct tree_row *row)
{
	bool needs_all = row->kind == TREE_DATA || tree_is_slow(row);
	bool complete = false;
	uint64_t size;
	int err;

	if (gen_is_hidden(fs->hidden, id, row))
		return TALLY_ENOTFOUND;
	err = gen_backup(fs, c, id, &complete, &size);
	if (!err && needs_all && !complete) {
		render_forget(fs, RENDER_BACKUPS);
		err = gen_backup(fs, c, id, &complete, &size);
	}
	return !err && needs_all && !complete ? TALLY_ENOTFOUND : err;
}

/* Of what is not a value each open has something of its own. */
static bool gen_is_shown(const struct fs *fs, const struct tree_row *row)
{
	return !fs->no_open || row->kind == TREE_KEYS;
}

int virtual_lookup(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, struct inode **out)
{
	const struct tree_row *row = tree_child(dir->row, name);
	struct inode_where where = {.parent = dir, .name = name, .row = row};
	int err = 0;

	if (!row || !gen_is_shown(fs, row))
		return TALLY_ENOTFOUND;
	if (row->kind == TREE_TOPIC)
		err = topic_check(fs, c, name);
	else if (tree_is_any(row) && row->kind != TREE_WATCH)
		err = gen_check_id(fs, c, dir->row, name);
	else if (dir->row->kind == TREE_BACKUP)
		err = gen_check_backup_file(fs, c, dir->name, row);
	if (err)
		return err;
	if (!strchr(row->path, '*'))
		where.id = tree_id(row);
	/* Writes to one inode come one after the other: a command that takes
	 * long must not hold up others, so each may have its own. */
	where.unshared = row->kind == TREE_CTL;
	*out = inode_enter(fs->inodes, &where);
	return 0;
}

int virtual_create(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, uint32_t mode, int flags, struct inode **out,
    struct handle **out_handle)
{
	int err;

	if (dir->row->kind != TREE_TOPICS)
		return TALLY_EPERM;
	err = topic_create(fs, c, name, mode, flags & O_EXCL);
	if (!err)
		err = virtual_lookup(fs, c, dir, name, out);
	if (!err && out_handle) {
		err = topic_open(fs, c, *out, flags, out_handle);
		if (err)
			inode_put(fs->inodes, *out);
	}
	return err;
}

/* Numbers of names that are not rows of their own: the same in every run. */
static uint64_t gen_ino(struct fs *fs, struct inode *dir, const char *name)
{
	uint64_t h = UINT64_C(0xcbf29ce484222325);
	struct inode *n = dir;

	(void)fs;
	for (; n; n = n->parent)
		for (const char *p = n->name; *p; p++)
			h = (h ^ (unsigned char)*p) * UINT64_C(0x100000001b3);
	for (const char *p = name; *p; p++)
		h = (h ^ (unsigned char)*p) * UINT64_C(0x100000001b3);
	return h | INODE_PRIVATE | UINT64_C(1) << 62;
}

static uint64_t gen_row_ino(struct fs *fs, struct inode *dir,
    const struct tree_row *row, const char *name)
{
	return strchr(row->path, '*') ? gen_ino(fs, dir, name) : tree_id(row);
}

static uint32_t gen_type(const struct tree_row *row)
{
	if (tree_is_dir(row))
		return S_IFDIR;
	return row->kind == TREE_LINK ? S_IFLNK : S_IFREG;
}

static int gen_list_ids(
    struct fs *fs, struct caller *c, struct inode *n, struct dir *d)
{
	enum render_doc which;
	const char *list = gen_doc(n->row, &which);
	const cJSON *item;
	cJSON *doc = NULL;
	int err = render_doc(fs, c, which, &doc);

	cJSON_ArrayForEach(item, cJSON_GetObjectItemCaseSensitive(doc, list))
	{
		const char *id = render_id(item);

		if (id)
			dir_add(d, id, gen_ino(fs, n, id), S_IFDIR);
	}
	cJSON_Delete(doc);
	return err;
}

int virtual_list(
    struct fs *fs, struct caller *c, struct inode *n, struct dir *d)
{
	const struct tree_row *row;
	size_t at = 0;
	int err = 0;

	if (n->row->kind == TREE_TOPICS)
		return topic_list(fs, c, d);
	while (!err && (row = tree_next(n->row, &at))) {
		const char *name = tree_name(row);

		if (row->kind == TREE_WATCH) /* who reads all would hang */
			continue;
		if (!gen_is_shown(fs, row))
			continue;
		if (tree_is_any(row)) {
			err = gen_list_ids(fs, c, n, d);
			continue;
		}
		if (n->row->kind == TREE_BACKUP) {
			err = gen_check_backup_file(fs, c, n->name, row);
			if (err == TALLY_ENOTFOUND) {
				err = 0;
				continue;
			}
		}
		dir_add(d, name, gen_row_ino(fs, n, row, name), gen_type(row));
	}
	return err;
}

/* --- attributes */

static int gen_stat_bytes(
    struct fs *fs, struct caller *c, struct inode *n, struct stat *out)
{
	struct shared_buf *pin;
	struct caller look = *c;
	int err = 0;

	if (tree_is_slow(n->row)) { /* ls must not read whole backups */
		out->st_size = RENDER_SLOW_SIZE;
		return 0;
	}
	pin = handle_pinned(n, c);
	look.only_looks = true;
	if (!pin)
		err = render_get(fs, &look, n, RENDER_STAT, &pin);
	if (err == TALLY_ENOTFOUND || err == TALLY_EINTR)
		return err;
	if (err) { /* it exists; how large it is nobody knows now */
		out->st_size = 0;
		return 0;
	}
	out->st_size = (off_t)pin->len;
	fs_set_time(&out->st_mtim, pin->mtime_ns);
	shared_buf_unref(pin);
	return 0;
}

static int gen_stat_data(
    struct fs *fs, struct caller *c, struct inode *n, struct stat *out)
{
	struct inode *dir = inode_parent(fs->inodes, n);
	bool complete = false;
	uint64_t size = 0;
	int err = gen_backup(fs, c, dir->name, &complete, &size);

	inode_put(fs->inodes, dir);
	out->st_size = (off_t)size;
	return err;
}

int virtual_stat(
    struct fs *fs, struct caller *c, struct inode *n, struct stat *out)
{
	const struct tree_row *row = n->row;
	int err = 0;

	if (row->kind == TREE_TOPIC)
		return topic_stat(fs, c, n, out);
	c->keep = tree_is_fixed(row);
	*out = (struct stat){.st_nlink = 1,
	    .st_uid = fs->uid,
	    .st_gid = fs->gid,
	    .st_mode = gen_type(row) | (row->mode & ~fs->show.umask),
	    .st_blksize = FS_IO_BLOCK};
	if (n->parent)
		out->st_ino = gen_row_ino(fs, n->parent, row, n->name);
	else
		out->st_ino = INODE_ROOT;
	fs_set_time(&out->st_mtim, fs->began_ns);
	if (row->kind == TREE_DATA)
		err = gen_stat_data(fs, c, n, out);
	else if (!tree_is_dir(row) && row->kind != TREE_WATCH)
		err = gen_stat_bytes(fs, c, n, out);
	if (row->kind == TREE_DATA)
		out->st_blksize = FS_BLOCK;
	if (!err)
		err = render_mtime(fs, c, n, &out->st_mtim);
	out->st_atim = out->st_ctim = out->st_mtim;
	out->st_blocks = (out->st_size + 511) / 512;
	return err;
}

int virtual_readlink(
    struct fs *fs, struct caller *c, struct inode *n, struct tally_buf *out)
{
	struct shared_buf *pin;
	int err;

	if (n->row->kind != TREE_LINK)
		return TALLY_EINVAL;
	err = render_get(fs, c, n, RENDER_OPEN, &pin);
	if (err)
		return err;
	tally_buf_put(out, pin->p, pin->len);
	shared_buf_unref(pin);
	return out->err;
}

/* --- content */

int virtual_open(struct fs *fs, struct caller *c, struct inode *n, int flags,
    struct handle **out)
{
	bool reads = (flags & O_ACCMODE) == O_RDONLY;
	bool writes = (flags & O_ACCMODE) != O_RDONLY;
	struct watch *watch;
	struct shared_buf *pin = NULL;
	int err;

	if (n->row->kind == TREE_TOPIC)
		return topic_open(fs, c, n, flags, out);
	if (n->row->kind == TREE_CTL && writes) {
		*out = handle_new(fs, HANDLE_CTL, n, flags, c, NULL);
		(*out)->ctl = ctl_session_new(
		    fs, n->row, c, (flags & O_ACCMODE) == O_RDWR);
		return 0;
	}
	if (!reads)
		return TALLY_EPERM;
	if (n->row->kind == TREE_DATA) {
		*out = handle_new(fs, HANDLE_DATA, n, flags, c, NULL);
		return 0;
	}
	if (n->row->kind == TREE_WATCH) {
		err = watch_open(fs->watches, c, n->name, 0, &watch);
		if (err)
			return err;
		*out = handle_new(fs, HANDLE_WATCH, n, flags, c, NULL);
		(*out)->watch = watch;
		if ((*out)->note)
			watch_keep_revision(watch, &(*out)->note->revision);
		return 0;
	}
	err = render_get(fs, c, n, RENDER_OPEN, &pin);
	if (err)
		return err;
	*out = handle_new(fs, HANDLE_TEXT, n, flags, c, pin);
	return 0;
}

int virtual_read_data(struct fs *fs, struct caller *c, struct inode *n,
    uint64_t offset, size_t len, struct tally_buf *out)
{
	struct inode *dir = inode_parent(fs->inodes, n);
	struct remote_ask ask = {0};
	struct tally_buf target;
	char range[64];
	int err;

	(void)snprintf(range, sizeof(range), "bytes=%" PRIu64 "-%" PRIu64,
	    offset, offset + len - 1);
	ask.range = range;
	tally_buf_init(&target, 4096);
	tally_buf_printf(&target, "/db/api/v1/backups/%s/data", dir->name);
	tally_buf_u8(&target, 0);
	ask.target = (const char *)target.p;
	err = target.err ? TALLY_ENAMETOOLONG
			 : remote_get(fs->remote, c, &ask, out);
	if (err == TALLY_ERANGE) { /* behind the end */
		tally_buf_reset(out);
		err = 0;
	}
	tally_buf_fini(&target);
	inode_put(fs->inodes, dir);
	return err;
}

/* --- removal: only backups */

int virtual_unlink(
    struct fs *fs, struct caller *c, struct inode *dir, const char *name)
{
	const struct tree_row *row = tree_child(dir->row, name);
	int err;

	if (dir->row->kind == TREE_TOPICS) {
		err = topic_unlink(fs, c, name);
		if (!err)
			inode_unlinked(fs->inodes, dir, name);
		return err;
	}
	if (dir->row->kind != TREE_BACKUP || !row)
		return TALLY_EPERM;
	gen_hide(fs->hidden, dir->name, row);
	inode_unlinked(fs->inodes, dir, name);
	return 0;
}

int virtual_rmdir(
    struct fs *fs, struct caller *c, struct inode *dir, const char *name)
{
	const struct tree_row *row = tree_child(dir->row, name);
	struct tally_buf target;
	int err;

	if (dir->row->kind != TREE_BACKUPS || !row || !tree_is_any(row))
		return TALLY_EPERM;
	tally_buf_init(&target, 4096);
	tally_buf_printf(&target, "/db/api/v1/backups/%s", name);
	tally_buf_u8(&target, 0);
	err = target.err ? TALLY_ENAMETOOLONG
			 : remote_delete(fs->remote, c, (const char *)target.p);
	tally_buf_fini(&target);
	if (!err)
		inode_unlinked(fs->inodes, dir, name);
	return err;
}
