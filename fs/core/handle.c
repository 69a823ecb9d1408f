// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/handle.h"

#include <fcntl.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "base/log.h"
#include "base/mem.h"
#include "fs/blob/blob.h"
#include "fs/util/invalidation_map.h"
#include "fs/virtual/ctl.h"
#include "fs/core/dir.h"
#include "fs/core/invalidator.h"
#include "fs/kv/file.h"
#include "fs/supervisor/supervisor.h"
#include "fs/core/content_cache.h"
#include "fs/kv/keys.h"
#include "fs/rpc/remote.h"
#include "fs/virtual/topic.h"
#include "fs/virtual/watch.h"
#include "wire/path.h"

static void handle_take_note(struct handle *h)
{
	struct supervisor_handle *note = supervisor_handle_new();

	h->note = note;
	if (!note)
		return;
	note->inode = h->inode->id;
	note->revision = h->pin ? h->pin->attr.revision : 0;
	note->flags = h->flags;
	note->pid = h->pid;
	note->unstored = note->locked = note->is_paged = false;
	atomic_thread_fence(memory_order_release);
	note->fh = supervisor_number(h);
}

struct handle *handle_new(struct fs *fs, enum handle_kind kind, struct inode *n,
    int flags, const struct caller *c, struct shared_buf *pin)
{
	struct handle *h = tally_alloc(sizeof(*h));
	struct inode *again = inode_get(fs->inodes, n->id);

	tally_assert(again == n);
	h->kind = kind;
	h->inode = n;
	h->flags = flags;
	h->pid = c->pid;
	h->pin = pin;
	h->opened_ms = tally_clock_mono_ms();
	handle_take_note(h);
	inode_opened(fs->inodes, n, true);
	(void)pthread_mutex_lock(&n->lock);
	n->attr_pid = 0;
	list_add_tail(&n->handles, &h->link);
	(void)pthread_mutex_unlock(&n->lock);
	return h;
}

static void handle_fini(struct handle *h)
{
	shared_buf_unref(h->pin);
	ctl_session_free(h->ctl);
	dir_free(h->dir);
	watch_close(h->watch);
	supervisor_handle_free(h->note);
	blob_view_free(h->blob);
	page_close(h->inode, h->page);
	free(h);
}

static void handle_free(struct fs *fs, struct handle *h)
{
	struct inode *n = h->inode;
	bool last;

	(void)pthread_mutex_lock(&n->lock);
	list_del(&h->link);
	last = list_empty(&n->handles);
	if (last && n->file && !n->file->busy)
		file_forget(n->file);
	(void)pthread_mutex_unlock(&n->lock);
	if (last && handle_is_pending(fs, n)) /* it was refused */
		inode_set_gone(fs->inodes, n);
	handle_fini(h);
	inode_opened(fs->inodes, n, false);
	inode_put(fs->inodes, n);
}

void handle_free_inode(struct inode *n)
{
	struct list *p;

	while ((p = list_pop(&n->handles))) /* open until the very end */
		handle_fini(list_of(p, struct handle, link));
	file_free(n->file);
	shared_buf_unref(n->text);
	tally_buf_fini(&n->page.value);
	content_cache_drop(n);
}

/* Has nobody else written anything that waits? n->lock is held. */
static bool handle_is_last_writer(const struct handle *h)
{
	bool is_last = true;

	list_each(p, &h->inode->handles)
	{
		const struct handle *o = list_of(p, struct handle, link);

		is_last = is_last && (o == h || !(o->dirtied || o->waits));
	}
	return is_last;
}

/* The last chance of what h wrote, whose writer was told nothing bad so far. */
static void handle_commit_last(
    struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	enum write_buffer_state state;
	int err = file_enter(c, n), told;
	bool mine, was_said = false;

	if (!err) {
		state = n->file->stage.state;
		told = n->file->err;
		was_said = n->file->too_big; /* by the write itself */
		mine = state == WRITE_BUFFER_DIRTY ? h->dirtied : h->waits;
		if (mine && !told)
			err = file_commit(fs, c, n);
		else if (mine)
			err = told; /* and it stays undone */
		if (err) {
			(void)pthread_mutex_lock(&n->lock);
			if (handle_is_last_writer(h))
				file_forget(n->file);
			else
				n->file->err = 0; /* the others try it, too */
			(void)pthread_mutex_unlock(&n->lock);
		}
		file_leave(n);
	}
	if (err && !was_said)
		tally_log(TALLY_LOG_WARN, "a written file was not stored",
		    F_U64("ino", inode_ino(fs->inodes, n)), F_ERR(err),
		    F_STR("text", c->msg.text), F_END);
}

void handle_release(struct fs *fs, struct caller *c, struct handle *h)
{
	if (h->kind == HANDLE_KEY && file_waits(h->inode))
		handle_commit_last(fs, c, h);
	if (h->kind == HANDLE_BLOB)
		blob_release(fs, c, h);
	if (h->kind == HANDLE_TOPIC)
		topic_release(fs, c, h);
	if (h->kind == HANDLE_CTL)
		ctl_release(fs, c, h->ctl);
	handle_free(fs, h);
}

struct shared_buf *handle_newest(struct inode *n)
{
	struct shared_buf *pin;

	(void)pthread_mutex_lock(&n->lock);
	pin = n->value;
	list_each(p, &n->handles)
	{
		struct handle *h = list_of(p, struct handle, link);

		if (h->pin && !h->pin->is_other &&
		    (!pin || h->pin->attr.revision > pin->attr.revision))
			pin = h->pin;
	}
	if (pin)
		(void)shared_buf_ref(pin);
	(void)pthread_mutex_unlock(&n->lock);
	return pin;
}

int handle_load(
    struct fs *fs, struct caller *c, struct inode *n, struct remote_value *v)
{
	struct tally_buf path;
	int err;

	tally_buf_init(&path, TALLY_PATH_MAX + 1);
	tally_buf_init(&v->bytes, SIZE_MAX);
	err = inode_path(fs->inodes, n, NULL, &path);
	if (!err)
		err = remote_read(fs->remote, c,
		    &(struct remote_at){.path = tally_buf_bytes(&path),
			.ino = inode_ino(fs->inodes, n)},
		    v);
	tally_buf_fini(&path);
	return err;
}

int handle_load_name(
    struct fs *fs, struct caller *c, struct inode *n, struct remote_value *v)
{
	struct remote_at at = {.ino = 0};
	struct tally_buf path;
	int err;

	tally_buf_init(&path, TALLY_PATH_MAX + 1);
	tally_buf_init(&v->bytes, SIZE_MAX);
	err = inode_last_path(fs->inodes, n, &at.parent, &path);
	at.path = tally_buf_bytes(&path);
	if (at.parent >= INODE_IMPLICIT)
		at.parent = 0;
	if (!err)
		err = remote_read(fs->remote, c, &at, v);
	tally_buf_fini(&path);
	/* its directory was moved, and n with it */
	for (int i = 0; err == TALLY_ESTALE && i < FILE_FOLLOW_MAX; i++) {
		inode_set_gone(fs->inodes, n);
		err = handle_find(fs, c, n);
		if (!err)
			err = handle_load(fs, c, n, v);
		if (err == TALLY_ENOTFOUND) /* and has been moved again */
			err = TALLY_ESTALE;
	}
	if (err || v->attr.kind != TALLY_KIND_FILE)
		return err;
	/* Not as seen of n: that has to be traced from where it was. */
	(void)pthread_mutex_lock(&n->lock);
	n->attr = v->attr;
	(void)pthread_mutex_unlock(&n->lock);
	return 0;
}

/* The kernel may still keep attributes that are older than what was just read:
 * whoever opens a file asks for its size next, and that must fit. (Of what was
 * written here it has none.) */
static void handle_wait_told(
    struct fs *fs, const struct caller *c, struct inode *n, uint64_t revision)
{
	bool behind;

	(void)pthread_mutex_lock(&n->lock);
	behind = n->told_revision && n->told_revision < revision &&
		 n->own_revision != revision;
	(void)pthread_mutex_unlock(&n->lock);
	if (behind)
		(void)invalidation_map_wait(
		    fs->cache, c, revision, HANDLE_STAT_MS);
}

int handle_fetch(
    struct fs *fs, struct caller *c, struct inode *n, struct shared_buf **out)
{
	struct shared_buf *known = handle_newest(n);
	struct remote_value v = {.have = known ? known->attr.revision : 0};
	struct tally_attr attr;
	int err;

	if (known && attr_cache_get(fs, n, &attr) &&
	    handle_is_version(&known->attr, &attr)) {
		*out = known;
		return 0;
	}
	err = handle_load(fs, c, n, &v);
	if (!err && v.same) {
		*out = known;
		known = NULL;
	} else if (!err) {
		*out = shared_buf_new(&v.bytes);
		if (*out)
			(*out)->attr = v.attr;
		else
			err = tally_fail(&c->msg, TALLY_ENOMEM,
			    "too much is open for reading on this mount");
	}
	if (!err) {
		handle_seen(n, &(*out)->attr, &c->seen);
		content_cache_read(fs, n, *out);
		if (!fs->no_open) /* else the feed waits for the reader */
			handle_wait_told(fs, c, n, (*out)->attr.revision);
	}
	shared_buf_unref(known);
	tally_buf_fini(&v.bytes);
	return err;
}

static void handle_set_pin(struct handle *h, struct shared_buf *pin)
{
	struct inode *n = h->inode;
	struct shared_buf *old;

	(void)pthread_mutex_lock(&n->lock);
	old = h->pin;
	if (old != pin)
		h->at_end = false;
	h->pin = pin;
	if (h->note)
		h->note->revision = pin ? pin->attr.revision : 0;
	(void)pthread_mutex_unlock(&n->lock);
	shared_buf_unref(old);
}

/* Who has n mapped reads it again. By which descriptor it is read then, the
 * kernel chooses. */
static void handle_drop_pages(
    struct fs *fs, const struct handle *h, uint64_t foreign)
{
	struct inode *n = h->inode;

	(void)pthread_mutex_lock(&n->lock);
	list_each(p, &n->handles)
	{
		struct handle *o = list_of(p, struct handle, link);

		o->refresh |= o->pid == h->pid;
	}
	(void)pthread_mutex_unlock(&n->lock);
	fs->drop_pages(n->id);
	(void)pthread_mutex_lock(&n->lock);
	n->dropped = foreign; /* not before: another lock may be granted */
	(void)pthread_mutex_unlock(&n->lock);
}

void handle_refresh(struct fs *fs, const struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	/* the feed tells of keys only */
	bool is_told = invalidator_catch_up(fs, c) && !keys_space(n);
	uint64_t foreign;
	bool drops;

	(void)pthread_mutex_lock(&n->lock);
	foreign = n->foreign;
	drops = fs->drop_pages && (!is_told || foreign != n->dropped);
	h->refresh = true;
	/* a copy of what was written here may be older than that */
	if (n->file && !n->file->busy &&
	    n->file->stage.state == WRITE_BUFFER_CLEAN)
		write_buffer_drop(&n->file->stage);
	(void)pthread_mutex_unlock(&n->lock);
	if (drops)
		handle_drop_pages(fs, h, foreign);
}

void handle_refresh_own(struct inode *n, const struct caller *c)
{
	(void)pthread_mutex_lock(&n->lock);
	list_each(p, &n->handles)
	{
		struct handle *h = list_of(p, struct handle, link);

		if (h->pid == c->pid)
			h->refresh = true;
	}
	(void)pthread_mutex_unlock(&n->lock);
}

/* Does h, or others of its inode, need what n has now when its name is gone? */
static bool handle_needs_pin(const struct handle *h)
{
	return h->kind == HANDLE_KEY && ((h->flags & O_ACCMODE) != O_RDONLY ||
					    h->refresh || !h->was_read);
}

/* One that has nothing of it yet. */
static struct handle *handle_without_pin(struct inode *n)
{
	struct handle *found = NULL;

	(void)pthread_mutex_lock(&n->lock);
	list_each(p, &n->handles)
	{
		struct handle *h = list_of(p, struct handle, link);

		if (handle_needs_pin(h) &&
		    (!h->pin || h->pin->attr.revision != n->attr.revision))
			found = h;
	}
	(void)pthread_mutex_unlock(&n->lock);
	return found;
}

void handle_keep(struct fs *fs, struct caller *c, struct inode *n)
{
	struct shared_buf *pin;

	if (handle_is_pending(fs, n) || !handle_without_pin(n) ||
	    handle_fetch(fs, c, n, &pin))
		return;
	(void)pthread_mutex_lock(&n->lock);
	list_each(p, &n->handles)
	{
		struct handle *h = list_of(p, struct handle, link);

		if (handle_needs_pin(h)) {
			shared_buf_unref(h->pin);
			h->pin = shared_buf_ref(pin);
		}
	}
	(void)pthread_mutex_unlock(&n->lock);
	shared_buf_unref(pin);
}

/* For reading: everything that this process wrote must be there. */
static int handle_open_read(
    struct fs *fs, struct caller *c, struct inode *n, struct shared_buf **out)
{
	int32_t writer;
	int err = 0;

	handle_settle(fs, c, n);
	writer = file_writer(n);
	if (file_is_own(n, writer, c))
		err = handle_sync(fs, c, n);
	if (err)
		return err;
	if (handle_is_pending(fs, n))
		return tally_fail(&c->msg, TALLY_ENOTFOUND,
		    "nothing was written to this new file yet");
	return handle_fetch(fs, c, n, out);
}

int handle_see_newest(struct fs *fs, struct caller *c, struct inode *n)
{
	struct remote_at at = {.ino = inode_ino(fs->inodes, n)};
	struct tally_attr attr;
	struct tally_buf path;
	uint64_t since = attr_cache_get(fs, n, &attr) && attr.ino == at.ino
			     ? attr.revision
			     : 0;
	int err;

	tally_buf_init(&path, TALLY_PATH_MAX + 1);
	err = inode_path(fs->inodes, n, NULL, &path);
	at.path = tally_buf_bytes(&path);
	if (!err)
		err = remote_stat_newest(fs->remote, c, &at, since, &attr);
	tally_buf_fini(&path);
	if (!err)
		handle_seen(n, &attr, &c->seen);
	return err;
}

/* For writing: what the kernel remembers may have been replaced before the
 * open, and what is written to it would be lost. */
static int handle_open_write(struct fs *fs, struct caller *c, struct inode *n,
    int flags, struct shared_buf **out)
{
	int err;

	if (!inode_ino(fs->inodes, n))
		return 0;
	err = fs->cache ? handle_see_newest(fs, c, n) : 0;
	/* it is there to be read, whatever others do to it */
	return err || (flags & O_ACCMODE) == O_WRONLY || (flags & O_TRUNC)
		   ? err
		   : handle_fetch(fs, c, n, out);
}

/* n was replaced right after it was looked up: what is at its name now, or
 * TALLY_ENOTFOUND. */
static int handle_read_name(
    struct fs *fs, struct caller *c, struct inode *n, struct shared_buf **out)
{
	struct remote_value v = {.have = 0};
	int err = handle_load_name(fs, c, n, &v);

	if (!err && v.attr.kind != TALLY_KIND_FILE)
		err = TALLY_ESTALE;
	if (!err) {
		*out = shared_buf_new(&v.bytes);
		err = *out ? 0 : TALLY_ENOMEM;
	}
	if (!err) {
		(*out)->attr = v.attr;
		(*out)->is_other = true;
	}
	tally_buf_fini(&v.bytes);
	return err;
}

/* The entry that the kernel means is not there any more: it is to look again.
 * If it has, somebody was faster again. Who reads gets what is there now; who
 * writes has opened it before. */
static int handle_open_gone(struct fs *fs, struct caller *c, struct inode *n,
    bool reads, struct shared_buf **out)
{
	inode_set_gone(fs->inodes, n);
	if (reads && (!c->pid || estale_may_be_open(&fs->retry, c->pid, n->id)))
		return handle_read_name(fs, c, n, out);
	return estale_is_second_open(&fs->retry, c->pid, n->id) ? 0
								: TALLY_ESTALE;
}

bool handle_is_unlinked(struct inode *n)
{
	bool is;

	(void)pthread_mutex_lock(&n->lock);
	is = n->unlinked && !list_empty(&n->handles);
	(void)pthread_mutex_unlock(&n->lock);
	return is;
}

/* n has no name, and whoever opens it comes by a descriptor that somebody has
 * (/proc/PID/fd/N): it is what that has. NULL: nothing is known of it. */
static struct shared_buf *handle_unlinked_pin(struct inode *n)
{
	struct shared_buf *pin = handle_newest(n);
	struct tally_buf copy;
	bool is_orphan;

	tally_buf_init(&copy, SIZE_MAX);
	(void)pthread_mutex_lock(&n->lock);
	is_orphan = n->file && n->file->stage.state == WRITE_BUFFER_ORPHAN;
	if (is_orphan)
		tally_buf_put(&copy, n->file->stage.content.p,
		    n->file->stage.content.len);
	(void)pthread_mutex_unlock(&n->lock);
	if (!is_orphan)
		return pin;
	shared_buf_unref(pin);
	pin = shared_buf_new(&copy);
	if (pin)
		handle_last_attr(n, &pin->attr);
	return pin;
}

static int handle_open_linked(struct fs *fs, struct caller *c, struct inode *n,
    int flags, struct shared_buf **out)
{
	bool reads = (flags & O_ACCMODE) == O_RDONLY;
	int err = reads ? handle_open_read(fs, c, n, out)
			: handle_open_write(fs, c, n, flags, out);

	if (err == TALLY_ESTALE ||
	    (err == TALLY_ENOTFOUND && !handle_is_pending(fs, n)))
		err = handle_open_gone(fs, c, n, reads, out);
	return err;
}

int handle_open(struct fs *fs, struct caller *c, struct inode *n, int flags,
    struct handle **out)
{
	bool reads = (flags & O_ACCMODE) == O_RDONLY;
	bool is_unlinked = handle_is_unlinked(n);
	bool cuts = (flags & O_TRUNC) && (!reads || is_unlinked);
	struct shared_buf *pin = NULL;
	int err = 0;

	if (!is_unlinked)
		err = handle_open_linked(fs, c, n, flags, &pin);
	else if (!cuts)
		pin = handle_unlinked_pin(n);
	if (is_unlinked && !cuts && !pin && reads)
		err = TALLY_ESTALE;
	if (!err && cuts)
		err = file_enter(c, n);
	if (err)
		return err;
	*out = handle_new(fs, HANDLE_KEY, n, flags, c, pin);
	if (cuts) {
		(*out)->waits = true;
		file_set_empty(n, c->pid);
		if (is_unlinked)
			file_make_orphan(n, NULL);
		file_leave(n);
	}
	return 0;
}

struct handle *handle_created(
    struct fs *fs, const struct caller *c, struct inode *n, int flags)
{
	struct handle *h = handle_new(fs, HANDLE_KEY, n, flags, c, NULL);
	struct caller nobody = {.pid = c->pid};

	/* Nobody else knows the inode yet, unless two create it at once. */
	if (file_enter(&nobody, n))
		return h;
	if (handle_is_pending(fs, n)) {
		h->waits = true;
		if (n->file->stage.state == WRITE_BUFFER_NONE ||
		    (flags & O_TRUNC)) {
			file_set_empty(n, c->pid);
			n->file->adds = !(flags & O_TRUNC);
		}
	} else {
		(void)pthread_mutex_lock(&n->lock);
		n->file->stage.state = WRITE_BUFFER_CLEAN;
		n->file->fresh = true;
		n->file->made = n->attr.create_revision;
		n->file->writer_pid = c->pid;
		(void)pthread_mutex_unlock(&n->lock);
	}
	file_leave(n);
	return h;
}

void handle_read_done(struct handle_read *out)
{
	shared_buf_unref(out->pin);
	tally_buf_fini(&out->copy);
}

/* h has read what it has of an orphan: there may be more by now, if it begins
 * so. n->lock is held. */
static bool handle_reads_on(
    const struct handle *h, uint64_t offset, const struct write_buffer *s)
{
	return h->pin && offset >= h->pin->len &&
	       s->content.len > h->pin->len &&
	       memcmp(s->content.p, h->pin->p, h->pin->len) == 0;
}

/* Bytes of the stage, for those who are to see them: who writes what waits,
 * and everybody who may write to an orphan. */
static bool handle_read_stage(const struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct handle_read *out)
{
	bool may_write = (h->flags & O_ACCMODE) != O_RDONLY;
	struct inode *n = h->inode;
	int32_t writer = file_writer(n);
	bool sees = writer && (may_write || file_is_own(n, writer, c));
	struct write_buffer *s;

	(void)pthread_mutex_lock(&n->lock);
	s = n->file ? &n->file->stage : NULL;
	if (s && s->state == WRITE_BUFFER_ORPHAN)
		sees = may_write || handle_reads_on(h, offset, s);
	else
		sees = sees && s && write_buffer_waits(s);
	if (sees && offset < s->content.len) {
		if (len > s->content.len - offset)
			len = (size_t)(s->content.len - offset);
		tally_buf_put(&out->copy, s->content.p + offset, len);
	}
	(void)pthread_mutex_unlock(&n->lock);
	out->p = out->copy.p;
	out->len = out->copy.len;
	return sees;
}

/* Is it time to ask whether there is a newer version? Not within the first
 * pass over a version: that would tear it. */
static bool handle_read_again(struct handle *h, uint64_t offset)
{
	struct inode *n = h->inode;
	bool again;

	(void)pthread_mutex_lock(&n->lock);
	if (!h->pin || h->refresh) {
		again = true;
		h->refresh = false;
	} else if (h->pin->is_other) {
		again = false;
	} else if ((h->flags & O_ACCMODE) != O_RDONLY) {
		again =
		    h->pin->attr.revision != n->attr.revision || offset == 0;
	} else if (offset == 0) {
		again =
		    h->was_read ||
		    (n->file && n->file->stage.state == WRITE_BUFFER_ORPHAN) ||
		    (!h->sized && h->pin->attr.revision < n->attr.revision);
	} else {
		again = offset >= h->pin->len && h->at_end;
	}
	if (!again && offset >= h->pin->len)
		h->at_end = true;
	h->was_read = true;
	(void)pthread_mutex_unlock(&n->lock);
	return again;
}

/* h reads the newest version, where others have moved it. If they have removed
 * it, it gets what was written here since then, or keeps the one that it has.
 */
static int handle_read_newest(struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	struct shared_buf *pin = NULL;
	uint64_t size;
	int err = 0;

	for (int i = 0; i < FILE_FOLLOW_MAX; i++) {
		err = handle_find(fs, c, n);
		if (err)
			break;
		err = handle_fetch(fs, c, n, &pin);
		if (!err)
			handle_set_pin(h, pin);
		if (err != TALLY_ESTALE && err != TALLY_ENOTFOUND)
			return err;
		inode_set_gone(fs->inodes, n);
		err = file_fail_moving(c);
	}
	if (err != TALLY_ESTALE || (h->pin && !handle_orphan_size(n, &size)))
		return h->pin ? 0 : err;
	err = file_enter(c, n);
	if (err)
		return err;
	pin = handle_unlinked_pin(n);
	if (pin && pin->attr.revision >= n->attr.revision)
		handle_set_pin(h, pin);
	else
		shared_buf_unref(pin);
	handle_orphaned(n);
	file_leave(n);
	return 0;
}

int handle_read(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct handle_read *out)
{
	struct inode *n = h->inode;
	int err = 0;

	*out = (struct handle_read){0};
	tally_buf_init(&out->copy, SIZE_MAX);
	if (h->kind == HANDLE_KEY && handle_read_stage(c, h, offset, len, out))
		return out->copy.err;
	/* what others have made of a pending one may be not for c */
	if (h->kind == HANDLE_KEY && handle_read_again(h, offset) &&
	    !handle_is_pending(fs, n))
		err = handle_read_newest(fs, c, h);
	if (err)
		return err;
	if (h->kind == HANDLE_KEY && !h->pin) {
		if (handle_read_stage(c, h, offset, len, out))
			return out->copy.err;
		if (inode_is_gone(fs->inodes, n) && n->attr.size)
			return tally_fail(&c->msg, TALLY_EIO,
			    "others have removed this file before anything was "
			    "read of it");
	}
	(void)pthread_mutex_lock(&n->lock);
	if (h->pin)
		out->pin = shared_buf_ref(h->pin);
	if (out->pin && offset >= out->pin->len)
		h->at_end = true;
	(void)pthread_mutex_unlock(&n->lock);
	if (out->pin && offset < out->pin->len) {
		out->p = out->pin->p + offset;
		out->len = out->pin->len - (size_t)offset;
		if (out->len > len)
			out->len = len;
	}
	return 0;
}
