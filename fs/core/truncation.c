// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/truncation.h"

#include "fs/core/attr_cache.h"

static void move(struct handle *h, enum handle_truncation to)
{
	static const unsigned allowed[] = {
	    [TRUNC_NONE] = 1 << TRUNC_PENDING,
	    [TRUNC_PENDING] =
		1 << TRUNC_NONE | 1 << TRUNC_REFUSED | 1 << TRUNC_SUPERSEDED,
	    [TRUNC_REFUSED] = 1 << TRUNC_NONE | 1 << TRUNC_SUPERSEDED,
	    [TRUNC_SUPERSEDED] = 1 << TRUNC_NONE | 1 << TRUNC_SUPERSEDED,
	};

	tally_assert(allowed[h->truncation] & 1U << to);
	tally_assert(handle_is_writable(h));
	tally_assert(h->inode->file->io_busy);
	h->truncation = to;
	handle_record_unstored(h);
}

void truncation_begin(struct handle *h)
{
	const struct inode *n = h->inode;
	const struct tally_attr *found = &n->attr.last;

	move(h, TRUNC_PENDING);
	n->file->truncation = (struct file_truncation){
	    .revision = n->is_pending ? 0 : found->revision,
	    .generation = attr_generation(found),
	    .size = found->size,
	    .mtime_ns = found->mtime_ns};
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
	return false;
}

bool truncation_spares_changes(const struct file_truncation *t)
{
	return !t->size || t->has_outlasted_lock;
}

bool truncation_is_overtaken(
    const struct file_truncation *t, const struct tally_attr *now)
{
	if (now->revision <= t->revision)
		return false;
	if (attr_generation(now) != t->generation)
		return true;
	if (!truncation_spares_changes(t))
		return false;
	return now->size != t->size || now->mtime_ns != t->mtime_ns;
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
