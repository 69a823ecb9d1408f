// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/virtual/topic.h"

#include <stdlib.h>
#include <string.h>

#include "base/log.h"
#include "base/mem.h"
#include "fs/supervisor/supervisor.h"
#include "fs/kv/keys.h"
#include "fs/util/line.h"
#include "fs/rpc/remote.h"
#include "wire/path.h"

/* Of an open file. */
struct topic_view {
	pthread_mutex_t lock; /* of what is not fixed, also during calls */
	uint64_t base; /* the position of byte 0 for all who have it open */
	uint64_t
	    shift; /* and how many more have gone before this reader came */
	struct line line;
};

static int topic_ask(struct fs *fs, struct caller *c, const char *name,
    struct remote_topic *t, struct tally_buf *out)
{
	t->name = tally_bytes_str(name);
	return remote_topic(fs->remote, c, t, out);
}

int topic_check(struct fs *fs, struct caller *c, const char *name)
{
	struct remote_topic t = {0};

	return topic_ask(fs, c, name, &t, NULL);
}

int topic_list(struct fs *fs, struct caller *c, struct dir *d)
{
	struct remote_page page = {.more = true};
	struct remote_at top = {0};
	struct tally_buf names, after;
	int err = 0;

	c->space = REMOTE_EVENTS;
	tally_buf_init(&names, REMOTE_ANSWER_MAX);
	tally_buf_init(&after, TALLY_NAME_MAX);
	while (!err && page.more) {
		struct tally_reader r;

		tally_buf_reset(&names);
		page.after = tally_buf_bytes(&after);
		err = remote_list(fs->remote, c, &top, &page, &names);
		r = tally_reader(names.p, names.len);
		page.more = page.more && r.left;
		while (!err && r.left) {
			char name[TALLY_NAME_MAX + 1] = "";
			struct tally_attr attr;
			struct tally_bytes b;

			err = tally_attr_take(&r, &attr);
			b = rd_bytes(&r, rd_le16(&r));
			if (err || r.bad || tally_path_check_name(b)) {
				err = TALLY_EIO;
				break;
			}
			memcpy(name, b.p, b.len);
			dir_add(d, name, attr.ino, S_IFREG);
			tally_buf_reset(&after);
			tally_buf_put(&after, b.p, b.len);
		}
	}
	tally_buf_fini(&names);
	tally_buf_fini(&after);
	return err;
}

/* The base of those who have it open; `begin` if nobody has. */
static uint64_t topic_base(struct inode *n, uint64_t begin)
{
	(void)pthread_mutex_lock(&n->lock);
	list_each(i, &n->handles)
	{
		const struct handle *h = list_of(i, struct handle, link);

		if (h->topic) {
			begin = h->topic->base;
			break;
		}
	}
	(void)pthread_mutex_unlock(&n->lock);
	return begin;
}

int topic_stat(
    struct fs *fs, struct caller *c, struct inode *n, struct stat *out)
{
	struct remote_topic t = {0};
	int err = topic_ask(fs, c, n->name, &t, NULL);

	if (err)
		return err;
	t.attr.kind = TALLY_KIND_FILE;
	t.attr.size = topic_base(n, t.begin);
	t.attr.size = t.end > t.attr.size ? t.end - t.attr.size : 0;
	keys_show(fs, &t.attr, out);
	return 0;
}

int topic_create(
    struct fs *fs, struct caller *c, const char *name, uint32_t perm, bool excl)
{
	struct remote_publish p = {.topic = tally_bytes_str(name),
	    .perm = perm,
	    .create = true,
	    .excl = excl};

	return remote_publish(fs->remote, c, &p);
}

int topic_change(struct fs *fs, struct caller *c, struct inode *n,
    const struct keys_change *change)
{
	const struct remote_setattr s = {.at.path = tally_bytes_str(n->name),
	    .set = change->set,
	    .perm = change->perm,
	    .uid = change->uid,
	    .gid = change->gid,
	    .mtime_ns = change->mtime_ns,
	    .atime_ns = change->atime_ns};

	if (change->set & REMOTE_SET_SIZE)
		return TALLY_EPERM;
	c->space = REMOTE_EVENTS;
	return remote_setattr(fs->remote, c, &s, NULL);
}

int topic_unlink(struct fs *fs, struct caller *c, const char *name)
{
	c->space = REMOTE_EVENTS;
	return remote_unlink(fs->remote, c,
	    &(struct remote_at){.path = tally_bytes_str(name)}, NULL);
}

int topic_open(struct fs *fs, struct caller *c, struct inode *n, int flags,
    struct handle **out)
{
	struct remote_topic t = {0};
	struct topic_view *v;
	struct handle *h;
	int err = topic_ask(fs, c, n->name, &t, NULL);

	if (err)
		return err;
	v = tally_new(struct topic_view);
	(void)pthread_mutex_init(&v->lock, NULL);
	v->base = topic_base(n, t.begin);
	line_init(&v->line, remote_max_value(fs->remote) - 1);
	h = handle_new(fs, HANDLE_TOPIC, n, flags, c, NULL);
	if (h->note)
		h->note->revision = v->base;
	(void)pthread_mutex_lock(&n->lock);
	h->topic = v;
	(void)pthread_mutex_unlock(&n->lock);
	*out = h;
	return 0;
}

void topic_go_on(struct handle *h, uint64_t base)
{
	(void)pthread_mutex_lock(&h->inode->lock);
	h->topic->base = base;
	(void)pthread_mutex_unlock(&h->inode->lock);
	if (h->note)
		h->note->revision = base;
}

int topic_read(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct tally_buf *out)
{
	struct topic_view *v = h->topic;
	struct remote_topic t = {.len = len};
	uint64_t begin;
	int err;

	(void)pthread_mutex_lock(&v->lock);
	begin = v->base + v->shift;
	(void)pthread_mutex_unlock(&v->lock);
	t.from = begin + offset;
	err = topic_ask(fs, c, h->inode->name, &t, out);
	(void)pthread_mutex_lock(&v->lock);
	if (!err && t.from - offset > v->base + v->shift)
		v->shift = t.from - offset - v->base;
	(void)pthread_mutex_unlock(&v->lock);
	/* it was deleted: what is there now is another one */
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int topic_publish(
    struct fs *fs, struct caller *c, struct handle *h, struct tally_buf *lines)
{
	struct remote_publish p = {.topic = tally_bytes_str(h->inode->name),
	    .perm = 0644,
	    .lines = tally_buf_bytes(lines)};
	int err = lines->err;

	if (!err && lines->len)
		err = remote_publish(fs->remote, c, &p);
	tally_buf_reset(lines);
	return err;
}

int topic_write(
    struct fs *fs, struct caller *c, struct handle *h, struct tally_bytes body)
{
	size_t max = remote_max_value(fs->remote);
	struct line *l = &h->topic->line;
	struct tally_bytes line;
	struct tally_buf lines, began;
	enum line_what what;
	int err = 0;

	tally_buf_init(&lines, max);
	tally_buf_init(&began, SIZE_MAX);
	(void)pthread_mutex_lock(&h->topic->lock);
	tally_buf_put(&began, l->part.p, l->part.len);
	while (!err && (what = line_next(l, &body, &line)) != LINE_NONE) {
		if (what != LINE_READY) {
			err = what == LINE_TOO_LONG ? TALLY_ETOOBIG
						    : TALLY_ENOMEM;
			break;
		}
		if (lines.len + line.len + 1 > max)
			err = topic_publish(fs, c, h, &lines);
		tally_buf_put(&lines, line.p, line.len);
		tally_buf_u8(&lines, '\n');
	}
	if (!err)
		err = topic_publish(fs, c, h, &lines);
	if (err) { /* who is told so writes the same again, unless it is too
		      long: then nothing of it is an event */
		tally_buf_reset(&l->part);
		if (err == TALLY_ETOOBIG)
			tally_buf_reset(&began);
		tally_buf_put(&l->part, began.p, began.len);
	}
	(void)pthread_mutex_unlock(&h->topic->lock);
	tally_buf_fini(&began);
	tally_buf_fini(&lines);
	return err;
}

bool topic_began(struct handle *h)
{
	bool began;

	(void)pthread_mutex_lock(&h->topic->lock);
	began = line_began(&h->topic->line);
	(void)pthread_mutex_unlock(&h->topic->lock);
	return began;
}

static int topic_finish(struct fs *fs, struct caller *c, struct handle *h)
{
	struct tally_bytes line;
	struct tally_buf lines;
	int err;

	tally_buf_init(&lines, SIZE_MAX);
	(void)pthread_mutex_lock(&h->topic->lock);
	if (line_last(&h->topic->line, &line)) {
		tally_buf_put(&lines, line.p, line.len);
		tally_buf_u8(&lines, '\n');
	}
	err = topic_publish(fs, c, h, &lines);
	(void)pthread_mutex_unlock(&h->topic->lock);
	tally_buf_fini(&lines);
	return err;
}

int topic_flush(struct fs *fs, struct caller *c, struct handle *h)
{
	return caller_same(h->pid, c->pid) ? topic_finish(fs, c, h) : 0;
}

void topic_release(struct fs *fs, struct caller *c, struct handle *h)
{
	struct topic_view *v = h->topic;
	int err;

	if (!v)
		return;
	err = topic_finish(fs, c, h);
	if (err)
		tally_log(TALLY_LOG_WARN, "an event was not published",
		    F_STR("topic", h->inode->name), F_ERR(err),
		    F_STR("text", c->msg.text), F_END);
	(void)pthread_mutex_lock(&h->inode->lock);
	h->topic = NULL;
	(void)pthread_mutex_unlock(&h->inode->lock);
	line_fini(&v->line);
	(void)pthread_mutex_destroy(&v->lock);
	free(v);
}
