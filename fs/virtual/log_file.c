// SPDX-License-Identifier: Apache-2.0
/* Maps file offsets to positions in one of the daemon's logs. */
#include <config.h>

#include "fs/virtual/log_file.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"
#include "client/client.h"
#include "fs/core/handle.h"
#include "fs/supervisor/supervisor.h"
#include "fs/util/tree.h"
#include "fs/virtual/virtual.h"
#include "wire/api/log_page.h"
#include "fs/rpc/target.h"

enum {
	READ_MAX = 1 << 20, /* the daemon's limit */
	/* After a read of data, stat reports the same size for this long or
	 * until the end is read. Otherwise tar would fail on the lines that its
	 * own requests have caused. */
	STABLE_MS = 1000,
};

/* The inode's data. Positions wrap around modulo 2^64. */
struct log_view {
	pthread_mutex_t lock; /* protects the rest; held during requests */
	unsigned handles;
	uint64_t base; /* the position of offset 0 */
	uint64_t size;
	tally_nsec grown_ns;
	tally_msec stable_until_ms;
	bool at_end; /* the last read reported the end of the file */
};

static struct log_view *lock_view(struct inode *n)
{
	struct log_view *v;

	inode_lock(n);
	if (!n->data) {
		v = n->data = tally_new(struct log_view);
		(void)pthread_mutex_init(&v->lock, NULL);
	}
	v = n->data;
	inode_unlock(n);
	(void)pthread_mutex_lock(&v->lock);
	return v;
}

static void unlock_view(struct log_view *v)
{
	(void)pthread_mutex_unlock(&v->lock);
}

static void free_view(struct inode *n)
{
	struct log_view *v = n->data;

	if (v)
		(void)pthread_mutex_destroy(&v->lock);
	free(v);
}

/* Append up to len bytes at position "from" to out, unless that is NULL. */
static int fetch(struct fs *fs, struct caller *c, const struct inode *n,
    uint64_t from, size_t len, struct log_page *page, struct tally_buf *out)
{
	struct remote_target target;
	struct tally_request request = {.is_read = true, .raw = true};
	struct tally_bytes text;
	struct tally_buf body = tally_buf(2 * READ_MAX);
	int err;

	remote_target_init(&target, "logs", tree_name(n->row));
	remote_target_u64(&target, "from", from);
	remote_target_u64(&target, "size", len);
	remote_target_apply(&target, &request);
	err = remote_send(fs->remote, c, &request, &body);
	text = tally_buf_bytes(&body);
	if (!err && (!log_page_take(&text, page) || text.len > len))
		err = tally_fail(&c->msg, TALLY_EIO,
		    "the response from %s is malformed", request.target);
	remote_target_fini(&target);
	if (!err && out) {
		tally_buf_put(out, text.p, text.len);
		err = out->err;
	}
	tally_buf_fini(&body);
	return err;
}

/* Extend the file by what was logged since the last call. If its end is no
 * longer a valid position, the daemon names the one to continue from. */
static int refresh(
    struct fs *fs, struct caller *c, const struct inode *n, struct log_view *v)
{
	const uint64_t size = v->handles ? v->size : 0;
	struct log_page page;
	int err =
	    fetch(fs, c, n, v->handles ? v->base + size : 0, 0, &page, NULL);

	if (err)
		return err;
	if (page.newest != v->base + v->size)
		v->grown_ns = tally_clock_real_ns();
	v->base = page.start - size;
	v->size = page.newest - v->base;
	return 0;
}

/* Refresh without waiting for an unreachable daemon. tail -f must outlast it,
 * so a failure leaves the file as it is. */
static void try_refresh(
    struct fs *fs, struct caller *c, const struct inode *n, struct log_view *v)
{
	struct caller quick = *c;

	quick.no_wait = true;
	if (remote_is_prompt(fs->remote))
		(void)refresh(fs, &quick, n, v);
}

static int log_getattr(
    struct fs *fs, struct caller *c, struct inode *n, struct inode_stat *out)
{
	const int err = virtual_getattr(fs, c, n, out);
	struct log_view *v = lock_view(n);

	if (!v->handles || tally_clock_mono_ms() >= v->stable_until_ms)
		try_refresh(fs, c, n, v);
	out->st.st_size = (off_t)v->size;
	out->st.st_blocks = (out->st.st_size + 511) / 512;
	if (v->grown_ns)
		fs_set_time(&out->st.st_mtim, v->grown_ns);
	unlock_view(v);
	return err;
}

/* Reads end at the known size, because they can cause more lines to be logged.
 * After the end was reported once, the next read continues. */
static int log_read(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct file_data *out)
{
	struct log_view *v = lock_view(h->inode);
	struct log_page page = {0};
	int err = 0;

	if (offset >= v->size && v->at_end)
		try_refresh(fs, c, h->inode, v);
	v->at_end = offset >= v->size;
	if (!v->at_end)
		err = fetch(fs, c, h->inode, v->base + offset,
		    (size_t)MIN(MIN(len, READ_MAX), v->size - offset), &page,
		    &out->buf);
	if (!v->at_end && !err && page.start != v->base + offset) {
		v->base = page.start - offset; /* skip the discarded lines */
		v->size = page.newest - v->base;
	}
	v->stable_until_ms = v->at_end ? 0 : tally_clock_mono_ms() + STABLE_MS;
	h->record->resume_point = v->base;
	unlock_view(v);
	return err;
}

static int log_resume(
    struct fs *fs, struct caller *c, struct handle *h, uint64_t base)
{
	struct log_view *v = lock_view(h->inode);

	(void)fs;
	(void)c;
	v->size += v->base - base;
	h->record->resume_point = v->base = base;
	unlock_view(v);
	return 0;
}

static void log_close(struct handle *h)
{
	struct log_view *v = lock_view(h->inode);

	v->handles--;
	unlock_view(v);
}

static int log_open(struct fs *fs, struct caller *c, struct handle *h)
{
	static const struct file_ops ops = {.read = log_read,
	    .free = log_close,
	    .resume = log_resume,
	    .acts_as_opener = true};
	struct log_view *v = lock_view(h->inode);
	const int err =
	    handle_is_writable(h) ? TALLY_EPERM : refresh(fs, c, h->inode, v);

	if (!err) {
		v->handles++;
		v->at_end = false;
		h->record->resume_point = v->base;
		h->ops = &ops;
	}
	unlock_view(v);
	return err;
}

const struct inode_ops log_file_ops = {
    .getattr = log_getattr,
    .open = log_open,
    .free = free_view,
};
