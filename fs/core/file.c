// SPDX-License-Identifier: Apache-2.0
/* The index of files, and their locks. */
#include <config.h>

#include "fs/core/file.h"

#include <search.h>
#include <stdlib.h>

#include "base/mem.h"
#include "base/thread.h"
#include "fs/core/handle.h"
#include "fs/rpc/remote.h"

/* A prime, so that aligned addresses use them all. */
constexpr size_t STRIPES = 251;

/* An inode can leave its file while another thread waits for the lock, so the
 * locks outlive the files, which share them by address. */
struct stripe {
	pthread_mutex_t lock;
	pthread_cond_t io_done;
};

static struct stripe stripes[STRIPES];
static pthread_once_t stripes_once = PTHREAD_ONCE_INIT;

static pthread_mutex_t index_lock = PTHREAD_MUTEX_INITIALIZER;
static void *index_root; /* for tsearch(3) */

static void init_stripes()
{
	for (size_t i = 0; i < STRIPES; i++) {
		(void)pthread_mutex_init(&stripes[i].lock, nullptr);
		tally_cond_init(&stripes[i].io_done);
	}
}

static struct stripe *stripe_of(const struct file *f)
{
	return &stripes[(uintptr_t)f % STRIPES];
}

/* --- the index */

static int compare(const void *a, const void *b)
{
	const uint64_t x = ((const struct file *)a)->ino;
	const uint64_t y = ((const struct file *)b)->ino;

	return (x > y) - (x < y);
}

/* Return the file ino, or with 0 a private one, and count an inode for it. */
static struct file *file_get(uint64_t ino)
{
	struct file *created = tally_new(struct file), *f = created;

	(void)pthread_once(&stripes_once, init_stripes);
	f->ino = ino;
	list_init(&f->handles);
	list_init(&f->deferred.link);
	(void)pthread_mutex_lock(&index_lock);
	if (ino) {
		struct file **node = tsearch(f, &index_root, compare);

		if (!node) /* as tally_new() does without memory */
			abort();
		f = *node;
	}
	f->inodes++;
	(void)pthread_mutex_unlock(&index_lock);
	if (f != created)
		free(created);
	return f;
}

static void file_put(struct file *f, const struct inode_ops *ops)
{
	bool is_last;

	(void)pthread_mutex_lock(&index_lock);
	tally_assert(f->inodes > 0);
	is_last = --f->inodes == 0;
	if (is_last && f->ino)
		(void)tdelete(f, &index_root, compare);
	(void)pthread_mutex_unlock(&index_lock);
	if (!is_last)
		return;
	tally_assert(list_empty(&f->handles));
	shared_buf_unref(f->truncation.content);
	free(f->truncation.path);
	if (f->data)
		ops->free_file(f->data);
	free(f);
}

void file_attach(struct inode *n, uint64_t ino)
{
	tally_assert(!n->file);
	n->file = file_get(ino);
}

void file_detach(struct inode *n)
{
	file_put(n->file, n->ops);
}

static void forget_number(void *file)
{
	((struct file *)file)->ino = 0;
}

void file_forget_numbers()
{
	(void)pthread_mutex_lock(&index_lock);
	tdestroy(index_root, forget_number);
	index_root = nullptr;
	(void)pthread_mutex_unlock(&index_lock);
}

/* --- locks */

void inode_lock(const struct inode *n)
{
	for (;;) {
		const struct file *f = n->file;

		(void)pthread_mutex_lock(&stripe_of(f)->lock);
		if (f == n->file)
			return;
		(void)pthread_mutex_unlock(&stripe_of(f)->lock);
	}
}

void inode_unlock(const struct inode *n)
{
	(void)pthread_mutex_unlock(&stripe_of(n->file)->lock);
}

int inode_begin_io(const struct caller *c, struct inode *n)
{
	return inode_begin_io_or(c, n, TALLY_ENOQUORUM);
}

int inode_begin_io_or(const struct caller *c, struct inode *n, int outage_err)
{
	const tally_msec began_ms = tally_clock_mono_ms();

	for (inode_lock(n); n->file->io_busy; inode_lock(n)) {
		struct stripe *s = stripe_of(n->file);

		(void)tally_cond_wait_ms(&s->io_done, &s->lock, INODE_POLL_MS);
		(void)pthread_mutex_unlock(&s->lock);
		if (tally_clock_mono_ms() - began_ms < INODE_POLL_MS)
			continue;
		if (caller_is_interrupted(c))
			return TALLY_EINTR;
		if (remote_must_leave_queue(c))
			return outage_err;
	}
	n->file->io_busy = true;
	inode_unlock(n);
	return 0;
}

/* The file lock is held. */
static void end_io(struct file *f)
{
	tally_assert(f->io_busy);
	f->io_busy = false;
	(void)pthread_cond_broadcast(&stripe_of(f)->io_done);
}

void inode_end_io(struct inode *n)
{
	inode_lock(n);
	end_io(n->file);
	inode_unlock(n);
}

/* --- changing the file of an inode */

/* Take the I/O lock of a stored file while holding that of a removed or pending
 * one. No inode joins those, so this cannot deadlock. */
static void begin_second_io(struct file *f)
{
	struct stripe *s = stripe_of(f);

	(void)pthread_mutex_lock(&s->lock);
	while (f->io_busy)
		(void)pthread_cond_wait(&s->io_done, &s->lock);
	f->io_busy = true;
	(void)pthread_mutex_unlock(&s->lock);
}

static void move_inode(struct inode *n, struct file *from, struct file *to)
{
	struct stripe *a = stripe_of(from), *b = stripe_of(to);

	(void)pthread_mutex_lock(&(a < b ? a : b)->lock);
	if (a != b)
		(void)pthread_mutex_lock(&(a < b ? b : a)->lock);
	list_each_safe(p, next, &from->handles)
	{
		if (handle_of(p)->inode != n)
			continue;
		list_del(p);
		list_add_tail(&to->handles, p);
	}
	to->is_replacing = from->is_replacing;
	n->file = to;
	end_io(from);
	(void)pthread_mutex_unlock(&a->lock);
	if (a != b)
		(void)pthread_mutex_unlock(&b->lock);
}

void file_join(struct inode *n, uint64_t ino)
{
	struct file *from = n->file, *to = file_get(ino);

	if (to != from) {
		tally_assert(from->deferred.inode != n);
		begin_second_io(to);
		move_inode(n, from, to);
	}
	file_put(from, n->ops);
}

unsigned file_count_opens(struct inode *n)
{
	unsigned count = 0;

	inode_lock(n);
	handle_each_of_file(h, n)
	{
		count++;
	}
	inode_unlock(n);
	return count;
}
