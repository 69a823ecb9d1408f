// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/kv/cut.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "fs/core/attr_cache.h"
#include "fs/core/content_cache.h"
#include "fs/core/truncation.h"
#include "fs/core/writeback.h"
#include "fs/kv/entry.h"

enum {
	/* A write that follows its open so soon replaces the file without a
	 * further request, as if both had happened together. */
	PROMPT_MS = 20,
	VERSIONS_MAX = 64, /* that cut_check_done() examines */
	CONFLICTS_MS = 3000,
};

bool cut_precedes_write(struct fs *fs, const struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	struct caller probe = *c;
	bool is_prompt, replaces, has_remainder;

	inode_lock(n);
	is_prompt = tally_clock_mono_ms() - h->position_ms < PROMPT_MS &&
		    h->truncator.grants == fs->grants;
	replaces = h->truncation != TRUNC_NONE;
	inode_unlock(n);
	if (!replaces || (is_prompt && !(h->flags & O_APPEND)))
		return false;
	if (n->is_pending && entry_adopt(fs, &probe, n))
		return false; /* the write reports that */
	if (!n->is_pending)
		entry_revalidate(fs, &probe, n);
	inode_lock(n);
	has_remainder = truncation_remainder(n) > 0;
	inode_unlock(n);
	return has_remainder;
}

/* Get the attributes that n had at a revision, and its content unless out is
 * NULL. Returns TALLY_ENODATA if the history does not show them at "at". */
static int read_past_at(struct fs *fs, struct caller *c, const struct inode *n,
    struct remote_at at, uint64_t revision, struct tally_attr *out_attr,
    struct tally_buf *out)
{
	struct caller reader = *c;
	char point[24];
	int err;

	(void)snprintf(point, sizeof(point), "%" PRIu64, revision);
	at.point = point;
	at.is_recent = true;
	err = out ? remote_read(fs->remote, &reader, &at, 0, out_attr, out)
		  : remote_stat(fs->remote, &reader, &at, out_attr);
	if (!err && out_attr->ino == n->ino)
		return 0;
	if (out)
		tally_buf_fini(out);
	if (!writeback_is_transient(err))
		return TALLY_ENODATA;
	c->msg = reader.msg;
	return err;
}

/* The same under the path that the truncation found, or else the present one,
 * because the history has no inode numbers. */
static int read_past(struct fs *fs, struct caller *c, const struct inode *n,
    uint64_t revision, struct tally_attr *out_attr, struct tally_buf *out)
{
	const char *path = n->file->truncation.path;
	struct remote_at at = {.space = inode_space_name(n->space)};
	int err;

	if (!path)
		return TALLY_ENODATA;
	(void)snprintf(at.path, sizeof(at.path), "%s", path);
	err = read_past_at(fs, c, n, at, revision, out_attr, out);
	if (err != TALLY_ENODATA ||
	    inode_address(fs->inodes, n, nullptr, INODE_BY_PATH, &at) ||
	    strcmp(at.path, path) == 0)
		return err;
	return read_past_at(fs, c, n, at, revision, out_attr, out);
}

int cut_check_done(struct fs *fs, struct caller *c, const struct inode *n,
    const struct tally_attr *now, bool *out)
{
	const struct file_truncation *found = &n->file->truncation;
	struct tally_attr attr = *now;

	*out = false;
	for (int i = 0; i < VERSIONS_MAX && attr.version > found->version + 1;
	     i++) {
		const int err =
		    read_past(fs, c, n, attr.revision - 1, &attr, nullptr);

		if (err)
			return err == TALLY_ENODATA ? 0 : err;
		*out = attr.size < found->size;
		if (*out)
			break;
	}
	return 0;
}

/* Get the content that the truncation found. Its size alone would not do, since
 * another client may have emptied the value and appended to it. */
static int get_found(struct fs *fs, struct caller *c, const struct inode *n,
    struct tally_buf *out)
{
	const struct file_truncation *found = &n->file->truncation;
	struct tally_attr attr;
	int err;

	if (found->content) {
		*out = tally_buf(SIZE_MAX);
		tally_buf_put(out, found->content->p, found->content->len);
		return out->err;
	}
	err = read_past(fs, c, n, found->point, &attr, out);
	/* A response can give a later revision than its attributes have. */
	if (!err && attr.revision != found->revision) {
		tally_buf_fini(out);
		err = read_past(fs, c, n, found->revision, &attr, out);
	}
	if (err != TALLY_ENODATA)
		return err;
	return tally_fail(&c->msg, TALLY_EIO,
	    "another client changed this value after it was opened for overwriting, "
	    "and the history does not show which bytes are old; use `truncate -s 0` and `>>`");
}

static int empty(struct fs *fs, struct caller *c, const struct remote_at *at,
    uint64_t revision, struct tally_attr *out)
{
	return remote_setattr(fs->remote, c, at,
	    &(struct remote_setattr){
		.set = REMOTE_SET_SIZE, .revision = revision},
	    out);
}

/* Record a version that another client has stored, and return true if it may
 * still begin with what the truncation found. */
static bool may_continue(struct fs *fs, const struct caller *c, struct inode *n,
    const struct tally_attr *now)
{
	attr_cache_set_replacing(n, false);
	attr_cache_set(fs, n, now, &c->seen, false);
	attr_cache_set_replacing(n, true);
	return !truncation_is_overtaken(&n->file->truncation, now);
}

/* Make one attempt to cut off the prefix old. *out_is_needless is set if the
 * value does not begin with it. */
static int try_cut(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_at *at, struct tally_bytes old, struct tally_attr *out,
    struct tally_buf *rest, bool *out_is_needless)
{
	struct tally_buf now;
	int err = remote_read(fs->remote, c, at, 0, out, &now);

	if (!err && (!may_continue(fs, c, n, out) ||
			!tally_bytes_starts(tally_buf_bytes(&now), old))) {
		*out_is_needless = true;
		err = TALLY_EPRECOND;
	}
	tally_buf_reset(rest);
	if (!err && now.len > old.len) {
		tally_buf_put(rest, now.p + old.len, now.len - old.len);
		err = rest->err;
	}
	tally_buf_fini(&now);
	if (err)
		return err;
	if (!rest->len)
		return empty(fs, c, at, out->revision, out);
	return remote_write(fs->remote, c, at,
	    &(struct remote_write){.mode = REMOTE_REPLACE,
		.body = tally_buf_bytes(rest),
		.revision = out->revision},
	    out);
}

static int cut_changed(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_at *at, struct tally_attr *out, struct tally_buf *rest)
{
	struct tally_buf old = {};
	tally_msec until_ms;
	bool is_needless;
	int err = cut_check_done(fs, c, n, out, &is_needless);

	if (!err && !is_needless)
		err = get_found(fs, c, n, &old);
	if (!err)
		err = TALLY_EPRECOND;
	until_ms = tally_clock_mono_ms() + CONFLICTS_MS;
	while (err == TALLY_EPRECOND && !is_needless) {
		if (tally_clock_mono_ms() < until_ms)
			err = try_cut(fs, c, n, at, tally_buf_bytes(&old), out,
			    rest, &is_needless);
		else
			err = tally_fail(&c->msg, TALLY_EBUSY,
			    "other clients change this value too often to remove its old content; take a lock");
	}
	tally_buf_fini(&old);
	return err;
}

int cut_value(struct fs *fs, struct caller *c, struct inode *n,
    struct remote_at *at, struct tally_attr *out, struct tally_buf *rest)
{
	const struct file_truncation *found = &n->file->truncation;
	int err = found->revision ? empty(fs, c, at, found->revision, out)
				  : TALLY_EPRECOND;

	if (err != TALLY_EPRECOND)
		return err;
	at->is_for_write = true;
	err = remote_stat(fs->remote, c, at, out);
	if (err)
		return err;
	if (!may_continue(fs, c, n, out) || !found->size)
		return TALLY_EPRECOND;
	/* Only its attributes have changed, and it may not be readable. */
	if (out->size == found->size && out->mtime_ns == found->mtime_ns) {
		err = empty(fs, c, at, out->revision, out);
		if (err != TALLY_EPRECOND)
			return err;
	}
	return cut_changed(fs, c, n, at, out, rest);
}
