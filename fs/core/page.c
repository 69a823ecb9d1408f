// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/page.h"

#include "base/clock.h"
#include "fs/kv/file.h"

enum { PAGE_RESERVED_MS = 250 }; /* for an open that is tried again */

/* A blob always has a list, so without one no pages are good. */
static void page_set(struct page *p, struct tally_bytes value)
{
	tally_buf_fini(&p->value);
	tally_buf_init(&p->value, SIZE_MAX);
	tally_buf_put(&p->value, value.p, value.len);
}

/* n->lock is held. */
static bool page_is_reserved(const struct page *p)
{
	return p->reserved_ms &&
	       tally_clock_mono_ms() - p->reserved_ms < PAGE_RESERVED_MS;
}

/* n->lock is held. */
static enum page_use page_go_past(struct page *p)
{
	p->past++;
	p->is_whole = false;
	page_set(p, tally_bytes(NULL, 0));
	return PAGE_PAST;
}

enum page_use page_pass(struct inode *n)
{
	(void)pthread_mutex_lock(&n->lock);
	(void)page_go_past(&n->page);
	(void)pthread_mutex_unlock(&n->lock);
	return PAGE_PAST;
}

bool page_reserve(struct inode *n)
{
	bool is_free;

	(void)pthread_mutex_lock(&n->lock);
	is_free = !n->page.opens;
	if (is_free)
		n->page.reserved_ms = tally_clock_mono_ms();
	else
		n->page.is_left = true;
	(void)pthread_mutex_unlock(&n->lock);
	return is_free;
}

enum page_use page_open(
    struct inode *n, const struct tally_attr *attr, struct tally_bytes value)
{
	struct page *p = &n->page;
	enum page_use use;

	(void)pthread_mutex_lock(&n->lock);
	if (!p->writers && !p->past && !page_is_reserved(p) &&
	    !(n->file && n->file->draft) &&
	    n->attr.revision == attr->revision &&
	    (!p->told_revision || p->told_revision == attr->revision) &&
	    (!p->opens || p->attr.revision == attr->revision)) {
		use = !p->is_dropping &&
			      tally_bytes_eq(tally_buf_bytes(&p->value), value)
			  ? PAGE_SAME
			  : PAGE_NEW;
		if (use == PAGE_NEW) {
			page_set(p, value);
			p->is_dropping = true;
		}
		if (!p->opens++)
			p->attr = *attr;
	} else if (p->opens && p->attr.revision != attr->revision) {
		p->is_left = true;
		use = PAGE_LEFT;
	} else {
		use = page_go_past(p);
	}
	(void)pthread_mutex_unlock(&n->lock);
	return use;
}

enum page_use page_read(struct inode *n, enum page_use use)
{
	if (use != PAGE_NEW)
		return use;
	(void)pthread_mutex_lock(&n->lock);
	n->page.is_dropping = false;
	(void)pthread_mutex_unlock(&n->lock);
	return PAGE_SAME;
}

int page_write(struct inode *n)
{
	struct page *p = &n->page;
	int err = 0;

	(void)pthread_mutex_lock(&n->lock);
	if (p->opens) {
		p->is_left = true;
		err = TALLY_ESTALE;
	} else {
		p->writers++;
		p->reserved_ms = 0;
		p->is_whole = false;
		page_set(p, tally_bytes(NULL, 0));
	}
	(void)pthread_mutex_unlock(&n->lock);
	return err;
}

void page_made(struct inode *n)
{
	(void)pthread_mutex_lock(&n->lock);
	n->page.writers++;
	n->page.is_whole = false;
	(void)pthread_mutex_unlock(&n->lock);
}

enum page_use page_fill(struct inode *n)
{
	bool is_whole;

	(void)pthread_mutex_lock(&n->lock);
	is_whole = n->page.is_whole = n->page.writers == 1 && !n->page.past;
	(void)pthread_mutex_unlock(&n->lock);
	return is_whole ? PAGE_FILLED : PAGE_WRITTEN;
}

void page_begin(struct inode *n, bool is_empty)
{
	(void)pthread_mutex_lock(&n->lock);
	n->page.is_whole = n->page.is_whole && is_empty;
	page_set(&n->page, tally_bytes(NULL, 0));
	(void)pthread_mutex_unlock(&n->lock);
}

void page_stored(struct inode *n, struct tally_bytes value)
{
	(void)pthread_mutex_lock(&n->lock);
	if (n->page.is_whole)
		page_set(&n->page, value);
	n->page.is_whole = false;
	(void)pthread_mutex_unlock(&n->lock);
}

bool page_is_written(struct inode *n)
{
	bool is_written;

	(void)pthread_mutex_lock(&n->lock);
	is_written = n->page.writers != 0;
	(void)pthread_mutex_unlock(&n->lock);
	return is_written;
}

void page_close(struct inode *n, enum page_use use)
{
	struct page *p = &n->page;

	(void)pthread_mutex_lock(&n->lock);
	if (use == PAGE_WRITTEN || use == PAGE_FILLED)
		p->writers--;
	else if (use == PAGE_PAST)
		p->past--;
	else if (use > PAGE_PAST && --p->opens == 0)
		p->is_left = false;
	(void)pthread_mutex_unlock(&n->lock);
}

bool page_is_other(struct inode *n, const struct tally_attr *attr)
{
	const struct page *p = &n->page;
	bool other;

	(void)pthread_mutex_lock(&n->lock);
	other = p->opens ? p->is_left || p->attr.revision != attr->revision
			 : p->past && !p->writers && !page_is_reserved(p);
	(void)pthread_mutex_unlock(&n->lock);
	return other;
}

bool page_attr(struct inode *n, struct tally_attr *out)
{
	bool used;

	(void)pthread_mutex_lock(&n->lock);
	used = n->page.opens;
	if (used)
		*out = n->page.attr;
	(void)pthread_mutex_unlock(&n->lock);
	return used;
}

void page_told(struct inode *n, const struct tally_attr *attr, bool keep)
{
	(void)pthread_mutex_lock(&n->lock);
	n->page.told_revision = keep ? attr->revision : 0;
	(void)pthread_mutex_unlock(&n->lock);
}

void page_changed(
    struct inode *n, const struct tally_attr *attr, bool mtime_set)
{
	struct tally_attr *a = &n->page.attr;

	a->mode = attr->mode;
	a->uid = attr->uid;
	a->gid = attr->gid;
	a->ctime_ns = attr->ctime_ns;
	a->atime_ns = attr->atime_ns;
	a->has_atime = attr->has_atime;
	if (mtime_set)
		a->mtime_ns = attr->mtime_ns;
	else if (a->mtime_ns == attr->mtime_ns) /* no other content either */
		a->revision = attr->revision;
}
