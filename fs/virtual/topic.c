// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/virtual/topic.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"
#include "fs/core/attr_cache.h"
#include "fs/core/dir.h"
#include "fs/supervisor/supervisor.h"
#include "fs/util/line.h"
#include "fs/virtual/virtual.h"

enum {
	TOP_ATTR_MS = 1000,
	/* Writers' buffers are multiples of the first; see ctl.c. */
	BLOCK_BYTES = 512,
	PAGE_BYTES = 4096,
};

struct topic_file {
	uint64_t ino;  /* of the topic that was opened */
	uint64_t base; /* position of offset 0; protected by inode.lock */
	pthread_mutex_t lock; /* protects the rest; held while publishing */
	uint64_t skipped;     /* bytes dropped before this handle was opened */
	uint64_t opened_end;  /* the end of the topic at that time */
	uint64_t first_begin; /* its beginning at the first read, or 0 */
	uint64_t rollbacks;   /* remote_rollbacks() when it was opened */
	struct line line;
	bool lacks_newline; /* the last write was published without one */
	uint64_t writer;    /* file_write.owner of the last write */
};

static const struct file_ops topic_file_ops;

static struct remote_at address(const char *name)
{
	struct remote_at at = {.space = REMOTE_EVENTS};

	(void)snprintf(at.path, sizeof(at.path), "%s", name);
	return at;
}

/* A topic is addressed by name, and so may have been replaced since the kernel
 * checked its mode. The daemon therefore checks it too, except for the user
 * whom the mount shows as the owner of everything. */
static void check_modes(const struct fs *fs, struct caller *c)
{
	const bool owns_all =
	    c->uid == (fs->show.set_uid ? fs->show.uid : fs->uid);

	c->identity = owns_all ? CALLER_CHECKED : CALLER_USER;
}

/* Get the attributes, which the kernel caches for all users. */
static int look_up(
    struct fs *fs, struct caller *c, const char *name, struct remote_topic *t)
{
	struct remote_at at = address(name);

	c->identity = CALLER_CHECKED;
	return remote_topic(fs->remote, c, &at, t, NULL);
}

/* --- the directory */

/* The daemon decides who may create topics. Like the other top directories,
 * this one never waits for it. */
static int dir_getattr(
    struct fs *fs, struct caller *c, struct inode *n, struct inode_stat *out)
{
	struct caller quick = *c;
	struct remote_at at = address("");
	struct tally_attr attr;
	int err = virtual_getattr(fs, c, n, out);
	struct stat st;

	quick.identity = CALLER_CHECKED;
	quick.no_wait = true;
	out->attr_ms = 0;
	if (!err && remote_is_prompt(fs->remote) &&
	    !remote_stat(fs->remote, &quick, &at, &attr)) {
		inode_lock(n);
		n->attr.last = attr;
		inode_unlock(n);
		out->attr_ms = TOP_ATTR_MS;
	}
	attr_cache_last(n, &attr);
	if (err || !attr.ino) /* never received */
		return err;
	attr_to_stat(fs, &attr, &st);
	out->st.st_mode = st.st_mode;
	out->st.st_gid = st.st_gid;
	if (!(attr.flags & TALLY_ATTR_COMMON))
		out->st.st_uid = st.st_uid;
	return 0;
}

static int dir_lookup(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, struct inode **out)
{
	int err = look_up(fs, c, name, &(struct remote_topic){0});

	if (!err)
		*out = virtual_enter(fs, dir, name);
	return err;
}

static int dir_list(
    struct fs *fs, struct caller *c, struct inode *dir, struct dir *out)
{
	struct remote_at at = address("");
	struct dir_entry e;
	struct dir stored;
	int err;

	(void)dir;
	check_modes(fs, c);
	dir_init(&stored);
	err = dir_fetch(fs, c, &at, NULL, &stored);
	for (uint64_t i = 0; !err && dir_get(&stored, i, &e); i++)
		dir_add(out, e.name, e.attr.ino, TALLY_KIND_FILE);
	dir_fini(&stored);
	return err;
}

static int dir_make(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, const struct remote_make *m, int flags,
    struct inode **out)
{
	int err = TALLY_EPERM;

	check_modes(fs, c);
	if (m->kind == TALLY_KIND_FILE) /* the kernel checks an existing one */
		err = remote_publish(fs->remote, c, name, tally_bytes(NULL, 0),
		    m->perm, c->uid || (flags & O_EXCL));
	if (!err)
		*out = virtual_enter(fs, dir, name);
	return err;
}

static int dir_remove(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, bool is_dir)
{
	struct remote_at at = address(name);
	struct tally_attr unused;
	struct inode *n;
	int err;

	check_modes(fs, c);
	err = is_dir ? TALLY_EPERM
		     : remote_remove(fs->remote, c, &at, false, &unused);
	n = err ? NULL : inode_child(fs->inodes, dir, name);
	if (n)
		inode_retire(fs->inodes, n);
	inode_put(fs->inodes, n);
	return err;
}

/* Change the attributes of the directory or of a topic. */
static int topic_setattr(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_setattr *s)
{
	struct remote_at at = address(n->ops == &topic_ops ? n->name : "");
	struct tally_attr unused;

	if (s->set & REMOTE_SET_SIZE)
		return TALLY_EPERM;
	check_modes(fs, c);
	return s->set ? remote_setattr(fs->remote, c, &at, s, &unused) : 0;
}

const struct inode_ops topic_dir_ops = {
    .getattr = dir_getattr,
    .setattr = topic_setattr,
    .open = dir_open,
    .lookup = dir_lookup,
    .list = dir_list,
    .make = dir_make,
    .remove = dir_remove,
};

/* --- topics */

/* Return the base of n's handles, or "oldest" if there are none. */
static uint64_t current_base(struct inode *n, uint64_t oldest)
{
	inode_lock(n);
	handle_each(h, n)
	{
		if (h->ops == &topic_file_ops)
			oldest = ((const struct topic_file *)h->data)->base;
	}
	inode_unlock(n);
	return oldest;
}

static int topic_getattr(
    struct fs *fs, struct caller *c, struct inode *n, struct inode_stat *out)
{
	struct remote_topic t = {0};
	int err = look_up(fs, c, n->name, &t);
	uint64_t base;

	if (err)
		return err;
	base = current_base(n, t.begin);
	t.attr.kind = TALLY_KIND_FILE;
	t.attr.size = t.end > base ? t.end - base : 0;
	attr_to_stat(fs, &t.attr, &out->st);
	return 0;
}

/* O_TRUNC is ignored, so "echo x >events/t" publishes too. */
static int topic_open(struct fs *fs, struct caller *c, struct handle *h)
{
	struct remote_topic t = {0};
	struct topic_file *f;
	int err = look_up(fs, c, h->inode->name, &t);

	if (err)
		return err;
	f = h->data = tally_new(struct topic_file);
	(void)pthread_mutex_init(&f->lock, NULL);
	f->ino = t.attr.ino;
	f->opened_end = t.end;
	f->rollbacks = remote_rollbacks(fs->remote);
	line_init(&f->line, remote_max_value(fs->remote) - 1);
	h->record->resume_point = f->base = current_base(h->inode, t.begin);
	h->ops = &topic_file_ops;
	return 0;
}

const struct inode_ops topic_ops = {
    .getattr = topic_getattr,
    .setattr = topic_setattr,
    .open = topic_open,
};

static int topic_resume(
    struct fs *fs, struct caller *c, struct handle *h, uint64_t base)
{
	struct topic_file *f = h->data;

	(void)fs;
	(void)c;
	h->record->resume_point = f->base = base;
	f->first_begin = base; /* it may have been read */
	return 0;
}

/* A descriptor keeps the access with which it was opened, but only to that
 * topic. Return true if a request that ended with err may be repeated without
 * the check, which c is then set to skip. */
static bool retains_access(
    struct fs *fs, struct caller *c, const struct handle *h, int err)
{
	const struct topic_file *f = h->data;
	struct remote_topic t = {0};

	return err == TALLY_EACCES && !look_up(fs, c, h->inode->name, &t) &&
	       t.attr.ino == f->ino;
}

/* Return true if a read at the position from has missed events. Those that were
 * deleted before the handle began to read are merely not part of the file. */
static bool has_missed(
    const struct topic_file *f, uint64_t from, const struct remote_topic *t)
{
	if (t->from <= from)
		return false;
	if (t->from > f->opened_end)
		return true;
	return f->first_begin && t->begin > MAX(from, f->first_begin);
}

/* After a loss, a read fails for as long as it begins before the lost events,
 * because the kernel and some programs would repeat it in silence. */
static int topic_read(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct file_data *out)
{
	struct topic_file *f = h->data;
	struct remote_at at = address(h->inode->name);
	struct remote_topic t = {.len = len};
	uint64_t from;
	int err;

	(void)pthread_mutex_lock(&f->lock);
	t.from = from = f->base + f->skipped + offset;
	(void)pthread_mutex_unlock(&f->lock);
	check_modes(fs, c);
	err = remote_topic(fs->remote, c, &at, &t, &out->buf);
	if (retains_access(fs, c, h, err)) {
		err = remote_topic(fs->remote, c, &at, &t, &out->buf);
		err = !err && t.attr.ino != f->ino ? TALLY_EACCES : err;
	}
	if (err == TALLY_ENOTFOUND)
		return tally_fail(&c->msg, TALLY_ENODATA,
		    "the topic was deleted, with any events that this reader had not read");
	if (!err && f->rollbacks != remote_rollbacks(fs->remote))
		return tally_fail(&c->msg, TALLY_ENODATA,
		    "the topic was rolled back or replaced; open it again");
	(void)pthread_mutex_lock(&f->lock);
	if (!err && has_missed(f, from, &t))
		err = tally_fail(&c->msg, TALLY_ENODATA,
		    "events were missed: they are no longer retained; open the topic again");
	if (!err && !f->first_begin)
		f->first_begin = t.begin;
	if (!err && t.from - offset > f->base + f->skipped)
		f->skipped = t.from - offset - f->base;
	(void)pthread_mutex_unlock(&f->lock);
	return err;
}

/* Publish and clear lines. */
static int publish(struct fs *fs, struct caller *c, const struct handle *h,
    struct tally_buf *lines)
{
	const char *name = h->inode->name;
	const struct tally_bytes data = tally_buf_bytes(lines);
	int err = lines->err;

	check_modes(fs, c);
	if (!err && data.len)
		err = remote_publish(fs->remote, c, name, data, 0644, false);
	if (retains_access(fs, c, h, err))
		err = remote_publish(fs->remote, c, name, data, 0644, false);
	tally_buf_reset(lines);
	return err;
}

static int publish_lines(
    struct fs *fs, struct caller *c, struct handle *h, struct tally_bytes rest)
{
	size_t max = remote_max_value(fs->remote);
	struct topic_file *f = h->data;
	struct tally_bytes line;
	struct tally_buf lines;
	enum line_what what;
	int err = 0;

	tally_buf_init(&lines, max);
	while (
	    !err && (what = line_next(&f->line, &rest, &line)) != LINE_NONE) {
		if (what != LINE_READY) {
			err = what == LINE_TOO_LONG ? TALLY_ETOOBIG
						    : TALLY_ENOMEM;
			break;
		}
		if (lines.len + line.len + 1 > max)
			err = publish(fs, c, h, &lines);
		tally_buf_put(&lines, line.p, line.len);
		tally_buf_u8(&lines, '\n');
	}
	if (!err)
		err = publish(fs, c, h, &lines);
	tally_buf_fini(&lines);
	return err;
}

/* Return true if body is an event that lacks only its newline. */
static bool is_whole_event(struct tally_bytes body)
{
	/* The writer's buffer may have been full. */
	if (body.len >= PAGE_BYTES || body.len % BLOCK_BYTES == 0)
		return false;
	/* This writer does terminate its lines. */
	if (memchr(body.p, '\n', body.len))
		return false;
	/* dash writes the words that precede a long one separately. */
	return !isblank(body.p[body.len - 1]);
}

/* Shells ignore errors at close, so a short write without a newline is a whole
 * event, as it is a whole command in a control file. */
static int publish_write(
    struct fs *fs, struct caller *c, struct handle *h, struct tally_bytes body)
{
	struct topic_file *f = h->data;
	bool is_whole;
	int err;

	if (f->lacks_newline && body.len && tally_bytes_cut(&body, '\n').len)
		return tally_fail(&c->msg, TALLY_EINVAL,
		    "the previous write was published as a whole event; "
		    "write each line at once, with its newline");
	is_whole = !line_began(&f->line) && is_whole_event(body);
	err = publish_lines(fs, c, h, body);
	if (!err && is_whole)
		err = publish_lines(fs, c, h, tally_bytes_str("\n"));
	if (!err)
		f->lacks_newline = is_whole;
	return err;
}

static int topic_write(
    struct fs *fs, struct caller *c, struct handle *h, struct file_write *w)
{
	struct topic_file *f = h->data;
	struct tally_buf *part = &f->line.part, before;
	int err;

	tally_buf_init(&before, SIZE_MAX);
	(void)pthread_mutex_lock(&f->lock);
	tally_buf_put(&before, part->p, part->len);
	err = publish_write(fs, c, h, w->bytes);
	/* Allow the write to be repeated, unless its line is too long. */
	if (err) {
		tally_buf_reset(part);
		tally_buf_put(
		    part, before.p, err == TALLY_ETOOBIG ? 0 : before.len);
	}
	f->writer = w->owner;
	h->record->unstored = line_began(&f->line);
	h->line_session = h->record->unstored ? c->fence.session : 0;
	h->line_job = h->record->unstored ? c->fence.job : 0;
	(void)pthread_mutex_unlock(&f->lock);
	tally_buf_fini(&before);
	return err;
}

/* Publish an unterminated line, unless "owner" is given and did not
 * write it. */
static int end_line(
    struct fs *fs, struct caller *c, struct handle *h, const uint64_t *owner)
{
	struct topic_file *f = h->data;
	int err = 0;

	(void)pthread_mutex_lock(&f->lock);
	if (line_began(&f->line) && (!owner || *owner == f->writer)) {
		err = publish_lines(fs, c, h, tally_bytes_str("\n"));
		if (err)
			fs->fail_job(fs, h->line_job, c->fence.job_uid, err);
		h->record->unstored = false;
		h->line_session = 0;
		h->line_job = 0;
	}
	(void)pthread_mutex_unlock(&f->lock);
	return err;
}

static int topic_flush(
    struct fs *fs, struct caller *c, struct handle *h, uint64_t owner)
{
	return end_line(fs, c, h, &owner);
}

static int topic_release(struct fs *fs, struct caller *c, struct handle *h)
{
	return end_line(fs, c, h, NULL);
}

static void topic_free(struct handle *h)
{
	struct topic_file *f = h->data;

	line_fini(&f->line);
	(void)pthread_mutex_destroy(&f->lock);
	free(f);
}

static const struct file_ops topic_file_ops = {
    .read = topic_read,
    .write = topic_write,
    .flush = topic_flush,
    .release = topic_release,
    .free = topic_free,
    .resume = topic_resume,
    .acts_as_opener = true,
};
