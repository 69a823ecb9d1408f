// SPDX-License-Identifier: Apache-2.0
//
// What is done with an open blob. The draft itself is upload.c.
#include <config.h>

#include "fs/blob/blob.h"

#include <fcntl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "fs/blob/upload.h"
#include "fs/blob/job.h"
#include "fs/kv/file.h"
#include "fs/supervisor/supervisor.h"
#include "fs/rpc/remote.h"
#include "fs/rpc/remote_blob.h"
#include "wire/path.h"

enum {
	VIEW_KEPT = 2,  /* chunks: the kernel asks for several parts at once */
	VIEW_AHEAD = 2, /* that are fetched while one is read */
	VIEW_CHUNKS = VIEW_KEPT + VIEW_AHEAD,
	BLOB_REMIND_MS = 2000,
	VIEW_STREAMS_MAX = 8, /* files of which some are fetched ahead */
};

static _Atomic int view_streams;

struct blob_view {
	pthread_mutex_t lock;
	bool has_list;
	struct tally_buf value; /* what list points into */
	struct tally_attr attr;
	struct blob_list list;
	bool is_stream; /* read in order */
	uint64_t uses;
	struct view_chunk {
		uint64_t number; /* 1 for the first, 0 = none */
		uint64_t used;
		struct blob_job job;
	} chunks[VIEW_CHUNKS];
};

static struct blob_view *view_new(void)
{
	struct blob_view *v = tally_new(struct blob_view);

	(void)pthread_mutex_init(&v->lock, NULL);
	return v;
}

void blob_view_free(struct blob_view *v)
{
	if (!v)
		return;
	tally_buf_fini(&v->value);
	(void)pthread_mutex_destroy(&v->lock);
	view_streams -= v->is_stream;
	for (int i = 0; i < VIEW_CHUNKS; i++) {
		job_stop(&v->chunks[i].job);
		tally_buf_fini(&v->chunks[i].job.data);
	}
	free(v);
}

/* --- reading */

/* What was fetched of the version before is often that of this one, too. */
static bool view_has_same(
    const struct blob_list *list, const struct view_chunk *k)
{
	return k->number && k->number <= list->n &&
	       memcmp(k->job.hash,
		   list->hashes + (k->number - 1) * BLOB_HASH_LEN,
		   BLOB_HASH_LEN) == 0;
}

/* Takes list, unless it is none. */
static int view_set(
    struct blob_view *v, struct tally_buf *list, const struct tally_attr *attr)
{
	int err = blob_list_decode(tally_buf_bytes(list), &v->list);

	if (err)
		return err;
	tally_buf_fini(&v->value);
	v->value = *list;
	v->attr = *attr;
	tally_buf_init(list, 0);
	v->has_list = true;
	for (int i = 0; i < VIEW_CHUNKS; i++)
		if (!view_has_same(&v->list, &v->chunks[i]))
			v->chunks[i].number = 0;
	return 0;
}

/* handle_load, or handle_load_name. */
typedef int (*view_load_fn)(
    struct fs *fs, struct caller *c, struct inode *n, struct remote_value *v);

/* The version that the daemon has now. */
static int view_load(struct fs *fs, struct caller *c, struct inode *n,
    struct blob_view *v, view_load_fn load)
{
	struct remote_value got = {.have = 0};
	int err = load(fs, c, n, &got);

	if (!err && got.attr.kind != TALLY_KIND_FILE)
		err = TALLY_EISDIR;
	if (!err)
		err = view_set(v, &got.bytes, &got.attr);
	if (!err && load == handle_load)
		handle_seen(n, &v->attr, &c->seen);
	tally_buf_fini(&got.bytes);
	return err;
}

/* The daemon has n no more. What it had last is what was seen, or stored from
 * here. err: what loading it has said; 0 if there is any. */
static int view_load_removed(struct inode *n, struct blob_view *v, int err)
{
	struct tally_attr attr = v->attr;
	struct tally_buf list;

	tally_buf_init(&list, SIZE_MAX);
	(void)pthread_mutex_lock(&n->lock);
	if (n->file && n->file->list_revision > attr.revision) {
		attr.revision = n->file->list_revision;
		tally_buf_put(&list, n->file->list.p, n->file->list.len);
	}
	(void)pthread_mutex_unlock(&n->lock);
	if (list.err)
		err = list.err;
	else if (list.len)
		err = view_set(v, &list, &attr);
	else if (v->has_list)
		err = 0;
	tally_buf_fini(&list);
	return err;
}

static struct view_chunk *view_find(struct blob_view *v, uint64_t number)
{
	for (int i = 0; i < VIEW_CHUNKS; i++)
		if (v->chunks[i].number == number)
			return &v->chunks[i];
	return NULL;
}

/* The one that was not needed for longest is to hold another. */
static struct view_chunk *view_pick(
    struct fs *fs, struct blob_view *v, uint64_t number)
{
	int n = v->is_stream ? VIEW_CHUNKS : VIEW_KEPT;
	struct view_chunk *k = &v->chunks[0];

	for (int i = 1; i < n; i++)
		if (v->chunks[i].used < k->used)
			k = &v->chunks[i];
	job_stop(&k->job);
	k->number = number;
	k->used = ++v->uses;
	k->job.fs = fs;
	memcpy(k->job.hash, v->list.hashes + (number - 1) * BLOB_HASH_LEN,
	    BLOB_HASH_LEN);
	return k;
}

/* Chunk i is read, and the one before it was. */
static void view_go_on(struct fs *fs, struct blob_view *v, uint64_t i)
{
	if (!v->is_stream) {
		v->is_stream = view_streams++ < VIEW_STREAMS_MAX;
		view_streams -= !v->is_stream;
	}
	for (uint64_t next = i + 1;
	     v->is_stream && next < v->list.n && next <= i + VIEW_AHEAD; next++)
		if (!view_find(v, next + 1))
			job_start(&view_pick(fs, v, next + 1)->job);
}

static int view_chunk(struct fs *fs, struct caller *c, struct blob_view *v,
    uint64_t i, struct tally_bytes *out)
{
	struct view_chunk *k = view_find(v, i + 1);
	bool goes_on = i > 0 && view_find(v, i);
	int err;

	if (k) {
		k->used = ++v->uses;
		err = job_wait(&k->job, c);
	} else {
		k = view_pick(fs, v, i + 1);
		err = job_run(&k->job, c);
	}
	if (!err && k->job.data.len != blob_chunk_len(v->list.size, i))
		err = TALLY_EIO;
	if (err && !k->job.is_running)
		k->number = 0;
	if (err)
		return err;
	if (goes_on)
		view_go_on(fs, v, i);
	*out = tally_buf_bytes(&k->job.data);
	return 0;
}

static int view_read(struct fs *fs, struct caller *c, struct blob_view *v,
    uint64_t offset, size_t len, struct tally_buf *out)
{
	int err = 0;

	if (offset >= v->list.size)
		return 0;
	if (len > v->list.size - offset)
		len = (size_t)(v->list.size - offset);
	while (!err && len) {
		size_t at = (size_t)(offset % BLOB_CHUNK), n;
		struct tally_bytes chunk;

		err = view_chunk(fs, c, v, offset / BLOB_CHUNK, &chunk);
		if (err)
			break;
		n = chunk.len - at < len ? chunk.len - at : len;
		tally_buf_put(out, chunk.p + at, n);
		offset += n;
		len -= n;
		err = out->err;
	}
	return err;
}

static bool blob_is_removed(int err)
{
	return err == TALLY_ESTALE || err == TALLY_ENOTFOUND;
}

int blob_read(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct tally_buf *out)
{
	struct inode *n = h->inode;
	bool may_write = (h->flags & O_ACCMODE) != O_RDONLY;
	bool is_draft = false;
	int err = 0;

	c->space = REMOTE_BLOBS;
	if (may_write) { /* what it has written is there for it */
		err = file_enter(c, n);
		if (err)
			return err;
		is_draft = n->file->draft != NULL;
		if (is_draft)
			err = upload_read(
			    fs, c, n->file->draft, offset, len, out);
		file_leave(n);
	}
	if (err || is_draft)
		return err;
	(void)pthread_mutex_lock(&h->blob->lock);
	h->page = page_read(n, h->page);
	if (!h->blob->has_list || may_write)
		err = view_load(fs, c, n, h->blob, handle_load);
	if (blob_is_removed(err)) /* it lives on with who has it open */
		err = view_load_removed(n, h->blob, err);
	if (!err)
		err = view_read(fs, c, h->blob, offset, len, out);
	(void)pthread_mutex_unlock(&h->blob->lock);
	return err;
}

/* --- the draft of an inode; between file_enter and file_leave */

static void blob_set_draft(struct inode *n, struct blob_draft *d)
{
	struct blob_draft *old;

	(void)pthread_mutex_lock(&n->lock);
	old = n->file->draft;
	n->file->draft = d;
	file_clean(n);
	(void)pthread_mutex_unlock(&n->lock);
	blob_draft_free(old);
}

/* Others may have changed it a moment ago: that must not be lost. */
static int blob_load_newest(
    struct fs *fs, struct caller *c, struct inode *n, struct blob_view *v)
{
	int err = handle_see_newest(fs, c, n);

	return err ? err : view_load(fs, c, n, v, handle_load);
}

/* Begin with what h had when it was opened: it has been removed. */
static int blob_begin_removed(
    struct caller *c, struct inode *n, const struct handle *h, int err)
{
	if (!h)
		return err;
	(void)pthread_mutex_lock(&h->blob->lock);
	err = view_load_removed(n, h->blob, err);
	if (!err)
		blob_set_draft(n, upload_new(c->pid, &h->blob->list));
	(void)pthread_mutex_unlock(&h->blob->lock);
	return err;
}

/* Begin with what the daemon has, unless there is one already. h may be NULL.
 */
static int blob_begin(
    struct fs *fs, struct caller *c, struct inode *n, const struct handle *h)
{
	struct blob_view *v;
	int err = 0;

	if (n->file->draft)
		return 0;
	v = view_new();
	if (!handle_is_pending(fs, n))
		err = blob_load_newest(fs, c, n, v);
	for (int i = 0; i < FILE_FOLLOW_MAX && blob_is_removed(err); i++) {
		inode_set_gone(fs->inodes, n);
		if (file_find(fs, c, n))
			break;
		err = blob_load_newest(fs, c, n, v);
	}
	if (!err)
		blob_set_draft(n, upload_new(c->pid, &v->list));
	else if (blob_is_removed(err))
		err = blob_begin_removed(c, n, h, err);
	page_begin(n, v->list.size == 0);
	blob_view_free(v);
	return err;
}

/* Make it visible at the path that n has now. TALLY_ESTALE: it is not there. */
static int blob_send(struct fs *fs, struct caller *c, struct inode *n,
    struct remote_commit *m, struct tally_attr *out)
{
	struct tally_buf path;
	int err;

	m->at.ino = inode_ino(fs->inodes, n);
	m->at.parent = file_dir_ino(fs, n);
	tally_buf_init(&path, TALLY_PATH_MAX + 1);
	err = inode_path(fs->inodes, n, NULL, &path);
	m->at.path = tally_buf_bytes(&path);
	if (!err)
		err = remote_commit(fs->remote, c, m, out);
	tally_buf_fini(&path);
	if (err == TALLY_ENOTFOUND && m->at.ino)
		err = TALLY_ESTALE;
	if (err == TALLY_ESTALE)
		inode_set_gone(fs->inodes, n);
	return err;
}

/* What was stored of n, for its pages and for the time when it is removed. */
static void blob_keep_list(
    struct inode *n, const struct remote_commit *m, uint64_t revision)
{
	struct blob_list l = {.size = m->size,
	    .n = (uint32_t)blob_chunks(m->size),
	    .hashes = m->hashes.p};
	struct tally_buf *list = &n->file->list;

	(void)pthread_mutex_lock(&n->lock);
	tally_buf_reset(list);
	blob_list_encode(&l, list);
	n->file->list_revision = revision;
	(void)pthread_mutex_unlock(&n->lock);
	page_stored(n, tally_buf_bytes(list));
}

static int blob_commit(struct fs *fs, struct caller *c, struct inode *n)
{
	struct blob_draft *d = n->file->draft;
	struct remote_commit m = {.size = 0};
	struct tally_attr attr;
	int err;

	if (!d || !upload_is_changed(d))
		return 0;
	err = upload_finish(fs, c, d, &m);
	if (err)
		return err;
	handle_last_attr(n, &attr);
	m.perm = attr.mode;
	m.uid = attr.uid;
	m.gid = attr.gid;
	err = TALLY_ESTALE;
	for (int i = 0; err == TALLY_ESTALE && i < FILE_FOLLOW_MAX; i++) {
		err = file_find(fs, c, n);
		if (err == TALLY_ESTALE)
			return 0; /* it has no name any more: it goes nowhere,
				   * and that is right; who has it open reads
				   * on in the draft */
		if (err)
			return err;
		m.excl = handle_is_pending(fs, n);
		err = blob_send(fs, c, n, &m, &attr);
		if (err != TALLY_EEXIST || !m.excl)
			continue;
		err = file_adopt(fs, c, n);
		if (!err && n->file->adds && !m.size) { /* opened only */
			blob_set_draft(n, NULL);
			return 0;
		}
		if (!err)
			err = TALLY_ESTALE;
	}
	if (err)
		return err == TALLY_ESTALE ? file_fail_moving(c) : err;
	handle_seen(n, &attr, &c->seen);
	inode_settle(fs->inodes, n, attr.ino);
	blob_keep_list(n, &m, attr.revision);
	blob_set_draft(n, NULL);
	return 0;
}

int blob_sync(struct fs *fs, struct caller *c, struct inode *n)
{
	int err;

	if (!blob_own_size(n, NULL, &(uint64_t){0}))
		return 0;
	err = file_enter(c, n);
	if (err)
		return err;
	c->space = REMOTE_BLOBS;
	err = blob_commit(fs, c, n);
	file_leave(n);
	return err;
}

bool blob_own_size(struct inode *n, const struct caller *c, uint64_t *out_size)
{
	int32_t pid = 0;
	bool is_own;

	(void)pthread_mutex_lock(&n->lock);
	is_own = n->file && n->file->draft;
	if (is_own)
		upload_look(n->file->draft, out_size, &pid);
	(void)pthread_mutex_unlock(&n->lock);
	return is_own && (!c || file_is_own(n, pid, c));
}

/* The end of an open for writing. What the last one leaves was refused, or is
 * of a file without a name. */
static void blob_end_write(struct caller *c, struct inode *n, enum page_use use)
{
	page_close(n, use);
	if (file_enter(c, n))
		return;
	if (!page_is_written(n))
		blob_set_draft(n, NULL);
	file_leave(n);
}

static bool blob_is_late(void *arg)
{
	const tally_msec *until = arg;

	return tally_clock_mono_ms() >= *until;
}

void blob_remind(struct fs *fs, struct inode *n)
{
	tally_msec until = tally_clock_mono_ms() + BLOB_REMIND_MS;
	struct caller nobody = {.space = REMOTE_BLOBS,
	    .interrupted = blob_is_late, /* its writer waits */
	    .arg = &until};
	int err;
	bool has;

	(void)pthread_mutex_lock(&n->lock);
	has = n->file && n->file->draft;
	(void)pthread_mutex_unlock(&n->lock);
	if (!has || file_enter(&nobody, n))
		return;
	err = n->file->draft ? upload_remind(fs, &nobody, n->file->draft) : 0;
	(void)err; /* there is time to try again */
	file_leave(n);
}

/* --- opening */

/* Which version h reads, if it only does that, for a successor of this process.
 */
static void blob_note(struct handle *h)
{
	struct tally_attr attr;

	handle_last_attr(h->inode, &attr);
	if (!h->note || (h->flags & O_ACCMODE) != O_RDONLY)
		return;
	h->note->revision = attr.revision;
	h->note->is_paged = h->page == PAGE_NEW || h->page == PAGE_SAME;
}

/* Who has page_write of n, and finds nothing in it. */
static enum page_use blob_fills(const struct fs *fs, struct inode *n, int flags)
{
	return fs->cache && (flags & (O_ACCMODE | O_APPEND)) == O_WRONLY
		   ? page_fill(n)
		   : PAGE_WRITTEN;
}

static int blob_open_read(struct fs *fs, struct caller *c, struct inode *n,
    struct blob_view *v, enum page_use *out)
{
	uint64_t size;
	bool is_own = c->pid && blob_own_size(n, c, &size);
	int err = is_own ? blob_sync(fs, c, n) : 0;

	/* Its writer hears of that when it closes the file, or has. Who does
	 * not have it open reads what there is. */
	if (err && (err == TALLY_EINTR ||
		       caller_holds(c->pid, n->id, inode_ino(fs->inodes, n))))
		return err;
	if (handle_is_pending(fs, n))
		return tally_fail(&c->msg, TALLY_ENOTFOUND,
		    "nothing was written to this new file yet");
	err = view_load(fs, c, n, v, handle_load);
	if (!err && fs->cache)
		*out = page_open(n, &v->attr, tally_buf_bytes(&v->value));
	if (*out == PAGE_LEFT)
		err = TALLY_ESTALE;
	if (!blob_is_removed(err))
		return err;
	if (c->pid && !estale_may_be_open(&fs->retry, c->pid, n->id))
		return TALLY_ESTALE; /* the kernel looks the name up again */
	/* It has, and others were faster again. Some open a file without
	 * looking its name up. */
	err = *out == PAGE_LEFT ? 0 : view_load(fs, c, n, v, handle_load_name);
	if (!err)
		*out = page_pass(n);
	return err;
}

static int blob_open_write(struct fs *fs, struct caller *c, struct inode *n,
    bool truncate, struct blob_view *v)
{
	int err = inode_ino(fs->inodes, n) ? handle_see_newest(fs, c, n) : 0;

	if (blob_is_removed(err)) { /* the kernel looks the name up again */
		inode_set_gone(fs->inodes, n);
		if (!truncate ||
		    !estale_is_second_open(&fs->retry, c->pid, n->id))
			return TALLY_ESTALE;
		err = 0; /* it was opened before */
	}
	if (err)
		return err;
	if (truncate)
		err = file_enter(c, n);
	else if (!handle_is_pending(fs, n))
		err = view_load(fs, c, n, v, handle_load);
	if (!err && truncate) {
		blob_set_draft(n, upload_new(c->pid, NULL));
		file_leave(n);
	}
	return err;
}

int blob_open(struct fs *fs, struct caller *c, struct inode *n, int flags,
    struct handle **out)
{
	bool writes = (flags & O_ACCMODE) != O_RDONLY;
	enum page_use use = PAGE_NONE;
	struct blob_view *v;
	int err = writes ? page_write(n) : 0;

	if (err)
		return err;
	v = view_new();
	if (writes) {
		use = PAGE_WRITTEN;
		err = blob_open_write(fs, c, n, flags & O_TRUNC, v);
		if (!err && (flags & O_TRUNC))
			use = blob_fills(fs, n, flags);
	} else {
		err = blob_open_read(fs, c, n, v, &use);
	}
	if (err) {
		if (writes)
			blob_end_write(c, n, use);
		blob_view_free(v);
		return err;
	}
	*out = handle_new(fs, HANDLE_BLOB, n, flags, c, NULL);
	(*out)->blob = v;
	(*out)->page = use;
	(*out)->waits = writes && (flags & O_TRUNC);
	blob_note(*out);
	return 0;
}

struct handle *blob_created(
    struct fs *fs, const struct caller *c, struct inode *n, int flags)
{
	struct handle *h = handle_new(fs, HANDLE_BLOB, n, flags, c, NULL);
	struct caller nobody = {.pid = c->pid};

	page_made(n);
	h->page = blob_fills(fs, n, flags);
	h->blob = view_new();
	h->blob->has_list = true; /* of nothing */
	if (!handle_is_pending(fs, n) || file_enter(&nobody, n))
		return h;
	if (!n->file->draft || (flags & O_TRUNC)) {
		blob_set_draft(n, upload_new(c->pid, NULL));
		n->file->adds = !(flags & O_TRUNC);
	}
	h->waits = true;
	file_leave(n);
	return h;
}

int blob_make(struct fs *fs, struct caller *c, const struct remote_at *at,
    uint32_t perm, struct tally_attr *out)
{
	struct remote_commit m = {.at = *at,
	    .excl = true,
	    .perm = perm,
	    .uid = c->uid,
	    .gid = c->gid};

	return remote_commit(fs->remote, c, &m, out);
}

/* --- writing */

int blob_write(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, struct tally_bytes body, size_t *out_done)
{
	struct inode *n = h->inode;
	int err = file_enter(c, n);
	int32_t pid;

	if (err)
		return err;
	c->space = REMOTE_BLOBS;
	if (c->is_memory)
		c->pid = h->pid;
	err = blob_begin(fs, c, n, h);
	if (!err && (h->flags & O_APPEND) && !c->is_memory)
		upload_look(n->file->draft, &offset, &pid);
	if (!err)
		err =
		    upload_write(fs, c, n->file->draft, offset, body, out_done);
	if (!err)
		h->dirtied = true;
	else
		page_begin(n, false);
	if (!err && (h->flags & (O_SYNC | O_DSYNC)))
		err = blob_commit(fs, c, n);
	file_leave(n);
	return err;
}

static int blob_resize(struct fs *fs, struct caller *c, struct inode *n,
    struct handle *h, uint64_t size)
{
	int err = file_enter(c, n);
	bool had_draft;

	if (err)
		return err;
	c->space = REMOTE_BLOBS;
	n->file->adds = false;
	had_draft = n->file->draft != NULL;
	err = blob_begin(fs, c, n, h);
	page_begin(n, false);
	if (!err)
		err = upload_resize(fs, c, n->file->draft, size);
	if (!err && h)
		h->dirtied = true;
	else if (!err)
		err = blob_commit(fs, c, n);
	if (err && !had_draft) /* nobody would ever end it */
		blob_set_draft(n, NULL);
	file_leave(n);
	return err;
}

int blob_truncate(struct fs *fs, struct caller *c, struct inode *n,
    struct handle *h, uint64_t size)
{
	int err;

	if (h)
		return blob_resize(fs, c, n, h, size);
	err = page_write(n);
	if (err)
		return err;
	err = blob_resize(fs, c, n, NULL, size);
	page_close(n, PAGE_WRITTEN);
	return err;
}

/* Children of a shell close copies of its descriptor whenever they end, and a
 * shell itself does before anything is written: neither is the end. */
int blob_flush(struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;

	if ((!h->dirtied && !h->waits) || !caller_same(h->pid, c->pid))
		return 0;
	if (!h->dirtied &&
	    caller_holds(c->pid, n->id, inode_ino(fs->inodes, n)))
		return 0;
	return blob_sync(fs, c, n);
}

void blob_release(struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	int err = 0;

	if ((h->flags & O_ACCMODE) == O_RDONLY)
		return;
	/* what somebody has begun since is not whole yet */
	if (h->dirtied || h->waits)
		err = blob_sync(fs, c, n);
	if (err)
		tally_log(TALLY_LOG_WARN, "a written blob was not stored",
		    F_U64("ino", inode_ino(fs->inodes, n)), F_ERR(err),
		    F_STR("text", c->msg.text), F_END);
	blob_end_write(c, n, h->page);
	h->page = PAGE_NONE;
}
