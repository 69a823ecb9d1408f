// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/virtual/virtual.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "base/json_reader.h"
#include "base/mem.h"
#include "client/client.h"
#include "fs/core/attr_cache.h"
#include "fs/core/dir.h"
#include "fs/core/kernel_attr.h"
#include "fs/util/tree.h"
#include "fs/virtual/past.h"
#include "fs/virtual/render.h"
#include "fs/rpc/target.h"

enum { HIDDEN_MS = 60000, HIDDEN_MAX = 1024 };
enum { CHECKSUM_SIZE = 64 + sizeof("  data\n") - 1 };

/* --- unlinked files of backups */

struct virtual_hidden {
	pthread_mutex_t lock;
	struct {
		uint64_t ino;
		tally_msec until_ms;
	} files[HIDDEN_MAX]; /* ring buffer */
	size_t next;
};

struct virtual_hidden *virtual_hidden_new(void)
{
	struct virtual_hidden *h = tally_new(struct virtual_hidden);

	(void)pthread_mutex_init(&h->lock, NULL);
	return h;
}

void virtual_hidden_free(struct virtual_hidden *h)
{
	(void)pthread_mutex_destroy(&h->lock);
	free(h);
}

static void hide(struct virtual_hidden *h, uint64_t ino)
{
	(void)pthread_mutex_lock(&h->lock);
	h->files[h->next].ino = ino;
	h->files[h->next].until_ms = tally_clock_mono_ms() + HIDDEN_MS;
	h->next = (h->next + 1) % HIDDEN_MAX;
	(void)pthread_mutex_unlock(&h->lock);
}

static bool is_hidden(struct virtual_hidden *h, uint64_t ino)
{
	tally_msec now = tally_clock_mono_ms();
	bool found = false;

	(void)pthread_mutex_lock(&h->lock);
	for (size_t i = 0; i < HIDDEN_MAX; i++)
		found |= h->files[i].ino == ino && h->files[i].until_ms > now;
	(void)pthread_mutex_unlock(&h->lock);
	return found;
}

/* --- attributes */

/* Return st_ino of a name, which is the same for every mount. */
static uint64_t ino_of(
    const struct inode *dir, const struct tree_row *row, const char *name)
{
	uint64_t hash = tally_hash(tally_bytes_str(name));

	if (!strchr(row->path, '*'))
		return tree_id(row);
	for (; dir; dir = dir->parent)
		hash = tally_hash_add(hash, tally_bytes_str(dir->name));
	return hash | INODE_PRIVATE | INODE_IMPLICIT;
}

static enum tally_kind kind_of(const struct tree_row *row)
{
	if (tree_is_dir(row))
		return TALLY_KIND_DIR;
	return row->kind == TREE_LINK || row->kind == TREE_POINT_LINK
		   ? TALLY_KIND_SYMLINK
		   : TALLY_KIND_FILE;
}

int virtual_getattr(
    struct fs *fs, struct caller *c, struct inode *n, struct inode_stat *out)
{
	struct stat *st = &out->st;
	int err;

	attr_to_stat(fs,
	    &(struct tally_attr){.kind = kind_of(n->row),
		.ino = ino_of(n->parent, n->row, n->name),
		.mode = n->row->mode,
		.uid = fs->uid,
		.gid = fs->gid,
		.nlink = 1,
		.mtime_ns = fs->began_ns},
	    st);
	err = render_mtime(fs, c, n, &st->st_mtim);
	st->st_atim = st->st_ctim = st->st_mtim;
	if (tree_is_fixed(n->row))
		out->attr_ms = out->name_ms = FS_ATTR_MS;
	return err;
}

static void set_size(struct stat *st, uint64_t size)
{
	st->st_size = (off_t)size;
	st->st_blocks = (st->st_size + 511) / 512;
}

/* --- directories */

/* Get the document that lists dir's IDs, and the name of that list. id is the
 * one that is needed, or "" for all. */
static int get_ids(struct fs *fs, struct caller *c, enum tree_kind dir,
    const char *id, cJSON **out, const char **out_list)
{
	*out = NULL;
	if (dir == TREE_MEMBERS) {
		*out_list = "members";
		return render_doc(fs, c, RENDER_CLUSTER, id, out);
	}
	if (dir == TREE_API_KEYS) {
		*out_list = "keys";
		return render_doc(fs, c, RENDER_KEYS, id, out);
	}
	*out_list = "backups";
	return render_doc(fs, c, RENDER_BACKUPS, id, out);
}

struct item {
	bool is_complete;
	uint64_t size;
};

static int find_id(struct fs *fs, struct caller *c, enum tree_kind dir,
    const char *id, struct item *out)
{
	const cJSON *item;
	const char *list, *state;
	cJSON *doc;
	int err = get_ids(fs, c, dir, id, &doc, &list);

	if (err)
		return err;
	item = render_find(doc, list, id);
	state = json_get_str(item, "state");
	*out = (struct item){state && (strcmp(state, "complete") == 0 ||
					  strcmp(state, "corrupt") == 0),
	    json_get_u64(item, "size")};
	err = item ? 0 : TALLY_ENOTFOUND;
	cJSON_Delete(doc);
	return err;
}

/* A backup that is not complete has only its status and manifest. */
static int check_backup_file(struct fs *fs, struct caller *c,
    const struct inode *dir, const struct tree_row *row)
{
	bool needs_complete = row->kind == TREE_DATA || tree_is_slow(row) ||
			      row->render == TREE_CHECKSUM;
	struct item backup = {0};
	int err;

	if (is_hidden(fs->hidden, ino_of(dir, row, tree_name(row))))
		return TALLY_ENOTFOUND;
	err = find_id(fs, c, TREE_BACKUPS, dir->name, &backup);
	if (err || !needs_complete)
		return err;
	if (!backup.is_complete) {
		render_forget(fs, RENDER_BACKUPS); /* its status may be newer */
		err = find_id(fs, c, TREE_BACKUPS, dir->name, &backup);
	}
	return err || backup.is_complete ? err : TALLY_ENOTFOUND;
}

static int check_label(struct fs *fs, struct caller *c, const char *name)
{
	const cJSON *item;
	cJSON *doc = NULL;
	bool exists = false;
	int err = render_doc(fs, c, RENDER_BACKUPS, name, &doc);

	cJSON_ArrayForEach(item, cJSON_GetObjectItem(doc, "backups"))
	{
		const char *label = json_get_str(item, "label");

		exists |= label && strcmp(label, name) == 0;
	}
	cJSON_Delete(doc);
	return err || exists ? err : TALLY_ENOTFOUND;
}

/* Check that a name which matches row exists. */
static int check_name(struct fs *fs, struct caller *c, const struct inode *dir,
    const struct tree_row *row, const char *name)
{
	struct remote_past past;
	struct item unused;

	if (!row)
		return TALLY_ENOTFOUND;
	if (fs->has_tenant && tree_spans_tenants(row))
		return TALLY_ENOTFOUND;
	if (row->kind == TREE_POINT)
		return past_check(fs, c, dir, name, &past);
	if (row->kind == TREE_POINT_LINK)
		return past_check(fs, c, NULL, name, &past);
	if (row->render == TREE_LABEL)
		return check_label(fs, c, name);
	if (tree_is_any(row) && row->kind != TREE_WATCH)
		return find_id(fs, c, dir->row->kind, name, &unused);
	return dir->row->kind == TREE_BACKUP
		   ? check_backup_file(fs, c, dir, row)
		   : 0;
}

struct inode *virtual_enter(struct fs *fs, struct inode *dir, const char *name)
{
	const struct tree_row *row = tree_child(dir->row, name);

	/* The kernel serializes the writes to an inode, and a slow command must
	 * not delay others. For logs, see log_file.h. */
	return inode_enter(fs->inodes,
	    &(struct inode_where){.parent = dir,
		.name = name,
		.row = row,
		.is_unshared = row->kind == TREE_CTL || row->kind == TREE_LOG});
}

static int virtual_lookup(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, struct inode **out)
{
	int err = check_name(fs, c, dir, tree_child(dir->row, name), name);

	if (!err)
		*out = virtual_enter(fs, dir, name);
	/* The kernel refuses an ordinary user's creation without asking. Names
	 * such as .git and HEAD are the probes of a shell's prompt. */
	if (err == TALLY_ENOTFOUND && islower((unsigned char)*name) &&
	    strncmp(dir->row->path, "ctl", 3) == 0)
		fs->record_error(fs, c, "lookup", name,
		    tally_fail(&c->msg, err, "%s", tree_hint(dir->row)));
	return err;
}

static int list_ids(struct fs *fs, struct caller *c, struct inode *dir,
    const struct tree_row *row, struct dir *out)
{
	const cJSON *item;
	const char *list;
	cJSON *doc;
	int err = get_ids(fs, c, dir->row->kind, "", &doc, &list);

	cJSON_ArrayForEach(item, cJSON_GetObjectItem(doc, list))
	{
		const char *id = render_name(doc, list, item);

		if (id)
			dir_add(out, id, ino_of(dir, row, id), TALLY_KIND_DIR);
	}
	cJSON_Delete(doc);
	return err;
}

static int virtual_list(
    struct fs *fs, struct caller *c, struct inode *dir, struct dir *out)
{
	const struct tree_row *row;
	size_t at = 0;
	int err = 0;

	while (!err && (row = tree_next(dir->row, &at))) {
		const char *name = tree_name(row);

		/* A program that reads every listed file would hang in a watch,
		 * and copy the store again for each point. A README describes
		 * these names instead. */
		if (row->kind == TREE_WATCH || row->kind == TREE_POINT ||
		    row->kind == TREE_POINT_LINK || row->render == TREE_LABEL)
			continue;
		if (row->kind == TREE_CREDENTIAL) /* it would copy a secret */
			continue;
		if (tree_is_any(row))
			err = list_ids(fs, c, dir, row, out);
		else if (!(err = check_name(fs, c, dir, row, name)))
			dir_add(
			    out, name, ino_of(dir, row, name), kind_of(row));
		else if (err == TALLY_ENOTFOUND)
			err = 0;
	}
	return err;
}

static int delete_backup(struct fs *fs, struct caller *c, const char *id)
{
	struct tally_request request = {0};
	struct remote_target target;
	struct tally_buf response = tally_buf(REMOTE_ANSWER_MAX);
	int err;

	remote_target_init(&target, "backup_delete", id);
	remote_target_apply(&target, &request);
	err = remote_send(fs->remote, c, &request, &response);
	tally_buf_fini(&response);
	remote_target_fini(&target);
	return err;
}

static int virtual_remove(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, bool is_dir)
{
	const struct tree_row *row = tree_child(dir->row, name);

	if (row && row->kind == TREE_BACKUP && is_dir)
		return delete_backup(fs, c, name);
	if (!row || dir->row->kind != TREE_BACKUP || is_dir)
		return TALLY_EPERM;
	hide(fs->hidden, ino_of(dir, row, name));
	return 0;
}

const struct inode_ops virtual_dir_ops = {
    .getattr = virtual_getattr,
    .open = dir_open,
    .lookup = virtual_lookup,
    .list = virtual_list,
    .remove = virtual_remove,
};

/* --- rendered files */

/* Programs such as tar expect st_size to match what they read, and fstat(2)
 * names no handle. Each lookup, and so each open,
 * therefore gets its own view. */
static unsigned file_choose_view(struct inode *n)
{
	return n->row->kind == TREE_LINK ? 0 : ++n->last_view % INODE_VIEWS;
}

/* Return a reference to the text that was last opened in a view, or NULL. */
static struct shared_buf *get_opened(struct inode *n, unsigned view)
{
	struct shared_buf *text = NULL;

	inode_lock(n);
	handle_each(h, n)
	{
		if (h->view == view && h->snapshot)
			text = h->snapshot;
	}
	text = shared_buf_ref(text);
	inode_unlock(n);
	return text;
}

static int file_getattr(
    struct fs *fs, struct caller *c, struct inode *n, struct inode_stat *out)
{
	struct shared_buf *text;
	struct caller quick = *c;
	int err = virtual_getattr(fs, c, n, out);

	/* ls must not verify backups. */
	if (err || tree_is_slow(n->row) || n->row->render == TREE_CHECKSUM) {
		set_size(&out->st,
		    tree_is_slow(n->row) ? RENDER_SLOW_SIZE : CHECKSUM_SIZE);
		return err;
	}
	quick.no_wait = n->row->render != TREE_BACKUP_ROUTE &&
			n->row->render != TREE_LATEST &&
			n->row->render != TREE_LABEL;
	text = get_opened(n, c->view);
	if (!text) {
		err = render_get(fs, &quick, n, RENDER_STAT, &text);
		if (!err)
			text->awaits_open = true;
	}
	if (err) /* otherwise it exists, but its size is unknown */
		return err == TALLY_ENOTFOUND || err == TALLY_EINTR ? err : 0;
	set_size(&out->st, text->len);
	fs_set_time(&out->st.st_mtim, text->mtime_ns);
	shared_buf_unref(text);
	err = render_mtime(fs, c, n, &out->st.st_mtim);
	out->st.st_atim = out->st.st_ctim = out->st.st_mtim;
	return err;
}

static int file_readlink(
    struct fs *fs, struct caller *c, struct inode *n, struct tally_buf *out)
{
	struct shared_buf *text;
	int err = n->row->kind == TREE_LINK
		      ? render_get(fs, c, n, RENDER_OPEN, &text)
		      : TALLY_EINVAL;

	if (!err) {
		tally_buf_put(out, text->p, text->len);
		shared_buf_unref(text);
	}
	return err;
}

static int file_open(struct fs *fs, struct caller *c, struct handle *h)
{
	static const struct file_ops ops = {.read = handle_read_snapshot};
	struct shared_buf *text;
	int err = handle_is_writable(h)
		      ? TALLY_EPERM
		      : render_get(fs, c, h->inode, RENDER_OPEN, &text);

	if (err)
		return err;
	h->ops = &ops;
	h->snapshot = text;
	text->awaits_open = false;
	if (!c->no_wait) /* a restarted worker does not answer reads yet */
		kernel_attr_cover(h, text->len);
	return 0;
}

const struct inode_ops virtual_file_ops = {
    .getattr = file_getattr,
    .readlink = file_readlink,
    .choose_view = file_choose_view,
    .open = file_open,
};

/* --- backup archives */

static int archive_getattr(
    struct fs *fs, struct caller *c, struct inode *n, struct inode_stat *out)
{
	struct item backup = {0};
	int err = virtual_getattr(fs, c, n, out);

	if (!err)
		err = find_id(fs, c, TREE_BACKUPS, n->parent->name, &backup);
	if (!err)
		set_size(&out->st, backup.size);
	return err;
}

static int read_range(struct fs *fs, struct caller *c, const struct inode *n,
    uint64_t offset, size_t len, struct tally_buf *out)
{
	struct remote_target target;
	char range[64];
	int err;

	(void)snprintf(range, sizeof(range), "bytes=%" PRIu64 "-%" PRIu64,
	    offset, offset + len - 1);
	remote_target_init(&target, "backup_data", n->parent->name);
	err = remote_get(fs->remote, c,
	    &(struct remote_ask){
		.target = remote_target_finish(&target), .range = range},
	    out);
	remote_target_fini(&target);
	if (err != TALLY_ERANGE)
		return err;
	tally_buf_reset(out); /* past the end */
	return 0;
}

static int archive_read(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct file_data *out)
{
	return read_range(fs, c, h->inode, offset, len, &out->buf);
}

static int archive_open(struct fs *fs, struct caller *c, struct handle *h)
{
	static const struct file_ops ops = {
	    .read = archive_read, .acts_as_opener = true};
	struct tally_buf probe;
	int err;

	/* Users share the page cache, so authorize each one here. */
	tally_buf_init(&probe, REMOTE_ANSWER_MAX);
	err = handle_is_writable(h) ? TALLY_EPERM
				    : read_range(fs, c, h->inode, 0, 1, &probe);
	tally_buf_fini(&probe);
	h->ops = &ops;
	h->uses_pages = h->keeps_pages = true;
	return err;
}

const struct inode_ops virtual_archive_ops = {
    .getattr = archive_getattr,
    .open = archive_open,
};
