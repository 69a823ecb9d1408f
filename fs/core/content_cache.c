// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/content_cache.h"

#include <stdatomic.h>

#include "fs/util/invalidation_map.h"
#include "fs/kv/keys_priv.h"

static _Atomic size_t kept_bytes;

/* pin may be NULL. */
static void kept_set(struct inode *n, struct shared_buf *pin)
{
	struct shared_buf *old;

	if (pin)
		atomic_fetch_add(&kept_bytes, shared_buf_ref(pin)->len);
	(void)pthread_mutex_lock(&n->lock);
	old = n->value;
	n->value = pin;
	(void)pthread_mutex_unlock(&n->lock);
	if (old)
		atomic_fetch_sub(&kept_bytes, old->len);
	shared_buf_unref(old);
}

bool content_cache_has(struct inode *n)
{
	bool has;

	(void)pthread_mutex_lock(&n->lock);
	has = n->value;
	(void)pthread_mutex_unlock(&n->lock);
	return has;
}

void content_cache_drop(struct inode *n)
{
	kept_set(n, NULL);
}

static void kept_drop_one(struct inode *n, void *arg)
{
	(void)arg;
	content_cache_drop(n);
}

static void kept_add(struct fs *fs, struct inode *n, struct shared_buf *pin)
{
	if (atomic_load(&kept_bytes) > CONTENT_CACHE_ALL_MAX)
		inode_each(fs->inodes, kept_drop_one, NULL);
	kept_set(n, pin);
}

void content_cache_read(struct fs *fs, struct inode *n, struct shared_buf *pin)
{
	if (invalidation_map_is_on(fs->cache) &&
	    pin->len <= CONTENT_CACHE_READ_MAX)
		kept_add(fs, n, pin);
}

/* NULL: it is not to be kept. */
static struct shared_buf *kept_copy(
    struct fs *fs, const struct inode *n, struct tally_bytes bytes, size_t max)
{
	struct tally_buf copy;

	if (keys_space(n) || !invalidation_map_is_on(fs->cache) ||
	    bytes.len > max)
		return NULL;
	tally_buf_init(&copy, bytes.len);
	tally_buf_put(&copy, bytes.p, bytes.len);
	return shared_buf_new(&copy);
}

void content_cache_written(struct fs *fs, struct inode *n,
    const struct tally_attr *attr, struct tally_bytes value)
{
	struct shared_buf *pin =
	    kept_copy(fs, n, value, CONTENT_CACHE_WRITTEN_MAX);

	if (!pin)
		return;
	pin->attr = *attr;
	kept_add(fs, n, pin);
	shared_buf_unref(pin);
}

void content_cache_listed(struct fs *fs, struct inode *dir,
    const struct caller_seen *seen, struct tally_bytes list)
{
	struct shared_buf *pin =
	    kept_copy(fs, dir, list, CONTENT_CACHE_LIST_MAX);

	if (!pin)
		return;
	pin->attr.revision = seen->revision;
	pin->made_ms = seen->asked_ms;
	kept_add(fs, dir, pin);
	shared_buf_unref(pin);
}

bool content_cache_list(
    struct fs *fs, struct caller *c, struct inode *dir, struct tally_buf *out)
{
	struct shared_buf *pin = handle_newest(dir);
	struct keys_at a;
	bool is_true;

	if (!pin)
		return false;
	/* a name that was found before the feed tells of it is listed, too */
	is_true = keys_at_inode(fs, dir, &a) == 0 &&
		  invalidation_map_wait(
		      fs->cache, c, remote_seen_revision(fs->remote), 0) &&
		  invalidation_map_is_true_list(
		      fs->cache, a.at.path, pin->attr.revision, pin->made_ms);
	if (is_true) {
		tally_buf_put(out, pin->p, pin->len);
		c->seen =
		    (struct caller_seen){pin->attr.revision, pin->made_ms};
	}
	keys_at_fini(&a);
	shared_buf_unref(pin);
	return is_true;
}
