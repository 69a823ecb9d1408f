// SPDX-License-Identifier: Apache-2.0
//
// What is known of an inode, how true that is, and what the kernel was told.
#include <config.h>

#include "fs/core/handle.h"

#include <fcntl.h>
#include <pthread.h>

#include "fs/blob/blob.h"
#include "fs/util/invalidation_map.h"
#include "fs/kv/file.h"
#include "fs/supervisor/supervisor.h"
#include "fs/kv/keys.h"
#include "wire/path.h"

bool handle_is_open(struct inode *n)
{
	bool open;

	(void)pthread_mutex_lock(&n->lock);
	open = !list_empty(&n->handles);
	(void)pthread_mutex_unlock(&n->lock);
	return open;
}

bool handle_is_pending(struct fs *fs, const struct inode *n)
{
	return !n->row && inode_ino(fs->inodes, n) == 0;
}

static bool handle_is_kind(
    struct inode *n, enum tally_kind kind, unsigned flags)
{
	struct tally_attr attr;

	handle_last_attr(n, &attr);
	return attr.kind == kind && (attr.flags & flags) == flags;
}

bool handle_is_dir(struct inode *n)
{
	return handle_is_kind(n, TALLY_KIND_DIR, 0);
}

bool handle_is_implicit(struct inode *n)
{
	return handle_is_kind(n, TALLY_KIND_DIR, TALLY_ATTR_IMPLICIT);
}

void handle_seen(struct inode *n, const struct tally_attr *attr,
    const struct caller_seen *seen)
{
	(void)pthread_mutex_lock(&n->lock);
	if (!seen->revision || seen->revision >= n->seen.revision) {
		n->attr = *attr;
		n->seen = *seen;
		n->attr_at_ms = tally_clock_mono_ms();
		n->attr_pid = 0;
	}
	(void)pthread_mutex_unlock(&n->lock);
}

void handle_see_moved(struct inode *n, uint64_t revision)
{
	(void)pthread_mutex_lock(&n->lock);
	if (revision > n->seen.revision)
		n->seen = (struct caller_seen){.revision = revision};
	(void)pthread_mutex_unlock(&n->lock);
}

bool handle_is_newer(struct inode *n, const struct caller_seen *seen)
{
	bool newer;

	(void)pthread_mutex_lock(&n->lock);
	newer = n->seen.revision > seen->revision;
	(void)pthread_mutex_unlock(&n->lock);
	return newer;
}

/* Is attr, which n has, true? n->lock is held. */
static bool handle_is_true(struct fs *fs, const struct inode *n,
    struct tally_bytes path, struct tally_attr *attr)
{
	const struct caller_seen *seen = &n->seen;

	if (seen->revision >= n->moved_revision)
		return invalidation_map_is_true(
		    fs->cache, path, seen->revision, seen->asked_ms);
	/* this mount has done something in it since: that is its time now, if
	 * nothing else has happened */
	if ((attr->flags & TALLY_ATTR_IMPLICIT) ||
	    n->moved_ns <= attr->mtime_ns || n->moved_ns <= attr->ctime_ns)
		return false;
	attr->mtime_ns = attr->ctime_ns = n->moved_ns;
	return invalidation_map_is_true_but(
	    fs->cache, path, seen->revision, seen->asked_ms, n->moved_revision);
}

bool attr_cache_get(struct fs *fs, struct inode *n, struct tally_attr *out)
{
	struct tally_buf path;
	bool knows;

	if (keys_space(n) || !invalidation_map_is_on(fs->cache))
		return false;
	tally_buf_init(&path, TALLY_PATH_MAX + 1);
	knows = inode_path(fs->inodes, n, NULL, &path) == 0;
	(void)pthread_mutex_lock(&n->lock);
	*out = n->attr;
	knows = knows && handle_is_true(fs, n, tally_buf_bytes(&path), out);
	(void)pthread_mutex_unlock(&n->lock);
	tally_buf_fini(&path);
	return knows;
}

void handle_moved(struct inode *dir, uint64_t revision, int64_t ns)
{
	(void)pthread_mutex_lock(&dir->lock);
	if (revision > dir->moved_revision) {
		dir->moved_revision = revision;
		dir->moved_ns = ns;
	}
	(void)pthread_mutex_unlock(&dir->lock);
}

bool handle_is_version(const struct tally_attr *a, const struct tally_attr *b)
{
	return a->revision == b->revision && a->ino == b->ino &&
	       a->kind == b->kind && a->mtime_ns == b->mtime_ns;
}

bool handle_tell(struct fs *fs, struct inode *n, const struct tally_attr *attr)
{
	struct tally_attr now;
	bool tell;

	if (keys_space(n) || !invalidation_map_is_on(fs->cache))
		return false;
	(void)pthread_mutex_lock(&n->lock);
	tell = n->seen.revision &&
	       !(n->file &&
		   (n->file->busy || write_buffer_waits(&n->file->stage)));
	if (tell && (!n->told_revision || n->seen.revision < n->told_revision))
		n->told_revision = n->seen.revision;
	(void)pthread_mutex_unlock(&n->lock);
	/* in this order: either the feed sees that it was told, or this sees
	 * what the feed has said */
	return tell && attr_cache_get(fs, n, &now) &&
	       handle_is_version(&now, attr);
}

void handle_tell_pages(struct inode *n)
{
	(void)pthread_mutex_lock(&n->lock);
	n->told_revision = 1;
	(void)pthread_mutex_unlock(&n->lock);
}

bool attr_cache_invalidate(struct inode *n, uint64_t revision)
{
	bool told;

	(void)pthread_mutex_lock(&n->lock);
	n->foreign += revision != n->own_revision;
	told = n->told_revision && n->told_revision < revision;
	if (told)
		n->told_revision = 0;
	(void)pthread_mutex_unlock(&n->lock);
	return told;
}

void handle_last_attr(struct inode *n, struct tally_attr *out)
{
	(void)pthread_mutex_lock(&n->lock);
	*out = n->attr;
	(void)pthread_mutex_unlock(&n->lock);
}

bool handle_own_size(
    struct fs *fs, struct inode *n, const struct caller *c, uint64_t *out_size)
{
	int32_t writer = file_writer(n);
	bool own;

	if (n->is_blob)
		return blob_own_size(n, c, out_size) ||
		       (file_is_mapped(fs, n) &&
			   blob_own_size(n, NULL, out_size));
	own = writer && (file_is_own(n, writer, c) || file_may_write(n, c) ||
			    file_is_mapped(fs, n));
	if (!own)
		return false;
	(void)pthread_mutex_lock(&n->lock);
	own = write_buffer_waits(&n->file->stage);
	if (own)
		*out_size = n->file->stage.content.len;
	(void)pthread_mutex_unlock(&n->lock);
	return own;
}

bool handle_orphan_size(struct inode *n, uint64_t *out_size)
{
	bool is;

	(void)pthread_mutex_lock(&n->lock);
	is = n->file && n->file->stage.state == WRITE_BUFFER_ORPHAN;
	if (is)
		*out_size = n->file->stage.content.len;
	(void)pthread_mutex_unlock(&n->lock);
	return is;
}

struct shared_buf *handle_pinned(struct inode *n, const struct caller *c)
{
	tally_msec now = tally_clock_mono_ms();
	struct shared_buf *pin = NULL;

	(void)pthread_mutex_lock(&n->lock);
	list_each(p, &n->handles)
	{
		struct handle *h = list_of(p, struct handle, link);

		if (h->pin && !h->at_end && !h->refresh && h->pid == c->pid &&
		    (h->flags & O_ACCMODE) == O_RDONLY &&
		    now - h->opened_ms < HANDLE_STAT_MS) {
			pin = h->pin;
			h->sized = true;
		}
	}
	if (pin)
		(void)shared_buf_ref(pin);
	(void)pthread_mutex_unlock(&n->lock);
	return pin;
}

/* Was that the only change since this version? Then it has the same bytes. */
static bool handle_is_next(
    const struct shared_buf *pin, const struct tally_attr *attr)
{
	return pin->attr.ino == attr->ino &&
	       pin->attr.version + 1 == attr->version;
}

/* The bytes of a pinned version are still the same, and so is their time
 * unless it was what was set. */
void handle_changed(
    struct inode *n, const struct tally_attr *attr, bool mtime_set)
{
	(void)pthread_mutex_lock(&n->lock);
	page_changed(n, attr, mtime_set);
	if (n->value && handle_is_next(n->value, attr))
		n->value->attr = *attr;
	list_each(p, &n->handles)
	{
		struct handle *h = list_of(p, struct handle, link);

		if (!h->pin)
			continue;
		if (handle_is_next(h->pin, attr)) {
			h->pin->attr = *attr;
			if (h->note)
				h->note->revision = attr->revision;
			continue;
		}
		h->pin->attr.mode = attr->mode;
		h->pin->attr.uid = attr->uid;
		h->pin->attr.gid = attr->gid;
		h->pin->attr.ctime_ns = attr->ctime_ns;
		h->pin->attr.atime_ns = attr->atime_ns;
		h->pin->attr.has_atime = attr->has_atime;
		if (mtime_set)
			h->pin->attr.mtime_ns = attr->mtime_ns;
	}
	(void)pthread_mutex_unlock(&n->lock);
}

bool handle_has_bytes(struct inode *n)
{
	bool has;

	(void)pthread_mutex_lock(&n->lock);
	has = n->file && n->file->stage.state == WRITE_BUFFER_DIRTY;
	(void)pthread_mutex_unlock(&n->lock);
	return has;
}

bool handle_is_refused(struct inode *n)
{
	bool refused;

	(void)pthread_mutex_lock(&n->lock);
	refused = n->file && n->file->err;
	(void)pthread_mutex_unlock(&n->lock);
	return refused;
}
