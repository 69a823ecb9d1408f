// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/truncation.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"
#include "fs/core/attr_cache.h"

static void move(struct handle *h, enum handle_truncation to)
{
	static const unsigned allowed[] = {
	    [TRUNC_NONE] = 1 << TRUNC_PENDING,
	    [TRUNC_PENDING] =
		1 << TRUNC_NONE | 1 << TRUNC_REFUSED | 1 << TRUNC_SUPERSEDED,
	    [TRUNC_REFUSED] =
		1 << TRUNC_NONE | 1 << TRUNC_PENDING | 1 << TRUNC_SUPERSEDED,
	    [TRUNC_SUPERSEDED] = 1 << TRUNC_NONE | 1 << TRUNC_SUPERSEDED,
	};

	tally_assert(allowed[h->truncation] & 1U << to);
	tally_assert(handle_is_writable(h));
	tally_assert(h->inode->file->io_busy);
	h->truncation = to;
	handle_record_unstored(h);
}

static void set_found(struct inode *n, struct file_truncation found)
{
	tally_assert(n->file->io_busy);
	shared_buf_unref(n->file->truncation.content);
	free(n->file->truncation.path);
	n->file->truncation = found;
}

static struct file_truncation describe(
    const struct inode *n, const struct tally_attr *found)
{
	return (struct file_truncation){
	    .revision = n->is_pending ? 0 : found->revision,
	    .version = found->version,
	    .generation = attr_generation(found),
	    .size = found->size,
	    .mtime_ns = found->mtime_ns};
}

void truncation_begin(struct handle *h, struct shared_buf *content)
{
	struct inode *n = h->inode;
	struct file_truncation found =
	    describe(n, content ? &content->attr : &n->attr.last);

	found.content = shared_buf_ref(content);
	found.point = MAX(found.revision, n->attr.seen.revision);
	move(h, TRUNC_PENDING);
	set_found(n, found);
}

void truncation_record_path(struct fs *fs, struct inode *n)
{
	struct file_truncation *found = &n->file->truncation;
	struct remote_at at;

	tally_assert(!found->path);
	if (n->space != SPACE_CACHE && found->size &&
	    !inode_address(fs->inodes, n, nullptr, INODE_BY_PATH, &at))
		found->path = tally_strdup(at.path);
}

void truncation_adopt(struct inode *n)
{
	const struct tally_attr *theirs = &n->attr.last;
	/* "echo >>" creates a file before it writes, and "echo >" does not. */
	const bool began_empty = theirs->version > 1 && !theirs->generation;

	handle_each_of_file(h, n)
	{
		/* That truncation is later, and has found more. */
		if (h->inode != n && h->truncation == TRUNC_PENDING)
			return;
	}
	if (n->file->truncation.is_owed)
		return;
	set_found(
	    n, (struct file_truncation){
		   .generation = began_empty ? attr_generation(theirs) : 0});
}

void truncation_resume(struct handle *h)
{
	if (h->truncation == TRUNC_REFUSED)
		move(h, TRUNC_PENDING);
	else if (h->truncation == TRUNC_SUPERSEDED)
		move(h, TRUNC_NONE);
}

void truncation_set_owed(struct inode *n, bool is_owed)
{
	tally_assert(n->file->io_busy);
	n->file->truncation.is_owed = is_owed;
}

void truncation_settle(
    struct inode *n, const struct handle *writer, bool supersedes)
{
	handle_each_of_file(h, n)
	{
		if (h->truncation == TRUNC_NONE)
			continue;
		move(h,
		    supersedes && h != writer ? TRUNC_SUPERSEDED : TRUNC_NONE);
	}
	/* This is what a SUPERSEDED handle will replace. */
	set_found(n, describe(n, &n->attr.last));
}

void truncation_refuse(
    struct fs *fs, struct inode *n, const struct handle *writer, int err)
{
	handle_each_of_file(h, n)
	{
		if (h->truncation != TRUNC_PENDING || (writer && h != writer))
			continue;
		move(h, TRUNC_REFUSED);
		fs->fail_job(fs, h->job, h->job_uid, err);
	}
}

bool truncation_is_pending(const struct inode *n)
{
	handle_each_of_file(h, n)
	{
		if (h->truncation == TRUNC_PENDING)
			return true;
	}
	return n->file->truncation.is_owed;
}

bool truncation_is_overtaken(
    const struct file_truncation *t, const struct tally_attr *now)
{
	if (now->revision <= t->revision)
		return false;
	return attr_generation(now) != t->generation || now->size < t->size;
}

uint64_t truncation_remainder(const struct inode *n)
{
	const struct file_truncation *t = &n->file->truncation;
	const struct tally_attr *now = &n->attr.last;

	if (now->revision <= t->revision || truncation_is_overtaken(t, now))
		return 0;
	return now->size - t->size;
}

bool truncation_is_in_effect(struct inode *n)
{
	bool is_in_effect;

	inode_lock(n);
	is_in_effect =
	    truncation_is_pending(n) &&
	    !truncation_is_overtaken(&n->file->truncation, &n->attr.last);
	inode_unlock(n);
	return is_in_effect;
}
