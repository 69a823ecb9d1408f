// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/kv/truncation.h"

#include "fs/core/attr_cache.h"
#include "fs/core/handle.h"

bool truncation_spares_changes(const struct inode_truncated *t)
{
	return !t->size || t->has_outlasted_lock;
}

bool truncation_is_overtaken(
    const struct inode_truncated *t, const struct tally_attr *now)
{
	if (now->revision <= t->revision)
		return false;
	if (attr_generation(now) != t->generation)
		return true;
	if (!truncation_spares_changes(t))
		return false;
	return now->size != t->size || now->mtime_ns != t->mtime_ns;
}

/* Return true if an O_TRUNC of n is to empty this version. n->lock is held. */
static bool will_be_emptied(struct inode *n, const struct tally_attr *version)
{
	return handle_has_truncation(n) &&
	       !truncation_is_overtaken(&n->truncated, version);
}

struct truncation_search {
	struct tally_attr version;
	bool is_found;
};

static void find_truncation(struct inode *n, void *arg)
{
	struct truncation_search *s = arg;

	inode_lock(n);
	s->is_found |= will_be_emptied(n, &s->version);
	inode_unlock(n);
}

bool truncation_is_in_effect(struct fs *fs, struct inode *n)
{
	struct truncation_search s = {0};

	attr_cache_last(n, &s.version);
	find_truncation(n, &s);
	if (!n->is_pending)
		inode_each_other(fs->inodes, n, find_truncation, &s);
	return s.is_found;
}
