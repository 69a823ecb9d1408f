// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/kv/entry.h"

#include <string.h>
#include <sys/param.h>
#include <unistd.h>
#include <sys/xattr.h>

#include "fs/core/attr_cache.h"
#include "fs/core/content_cache.h"
#include "fs/core/invalidator.h"
#include "fs/core/kernel_attr.h"
#include "fs/core/kernel_name.h"
#include "fs/core/truncation.h"
#include "fs/core/writeback.h"
#include "fs/util/invalidation_map.h"
#include "wire/record/entry.h"

enum { SET_TIMES = REMOTE_SET_MTIME | REMOTE_SET_ATIME };

int entry_address(
    struct fs *fs, struct inode *n, const char *name, struct remote_at *out)
{
	int err = inode_address(fs->inodes, n, name, INODE_BY_NUMBER, out);

	if (n->is_removed)
		return TALLY_ESTALE;
	return n->is_pending ? TALLY_ENOTFOUND : err;
}

int entry_check_binding(const struct caller *c, const struct inode *n)
{
	return c->uid == 0 || (c->rebinds == n->rebinds && c->rebinds % 2 == 0)
		   ? 0
		   : TALLY_ESTALE;
}

int entry_check(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_at *at, int err)
{
	/* The caller may have used another hard link than the one in at, whose
	 * directory has been closed since. The next lookup replaces that. */
	if (err == TALLY_EACCES && !at->at && inode_forget_extra(fs->inodes, n))
		err = TALLY_ESTALE;
	if (err != TALLY_ESTALE && err != TALLY_ENOTFOUND &&
	    err != TALLY_ENOTDIR)
		return err;
	invalidator_check_history(fs);
	if (n->row || n->is_removed || n->is_pending)
		return err;
	if (at->at && at->at == n->ino)
		n->is_removed = true;
	(void)inode_detach(fs->inodes, n, 0);
	(void)kernel_attr_recall(fs, n);
	/* The lookups that follow must not be served from the cache. */
	(void)attr_cache_catch_up(fs, c, n->space);
	return TALLY_ESTALE;
}

/* Store attributes from the last response. A directory that is addressed by
 * name takes the inode number that it has now. */
static void entry_update(struct fs *fs, const struct caller *c, struct inode *n,
    const struct tally_attr *attr, bool is_own)
{
	if (!n->row && n->kind == TALLY_KIND_DIR && attr->ino != n->ino &&
	    !inode_is_addressable(n->ino))
		inode_set_ino(fs->inodes, n, attr->ino);
	attr_cache_set(fs, n, attr, &c->seen, is_own);
}

struct inode *entry_enter(struct fs *fs, struct inode_where *where,
    const struct tally_attr *attr, const struct caller_seen *seen)
{
	struct inode *n;

	where->kind = attr->kind;
	where->ino = attr->ino;
	where->generation = attr_generation(attr);
	where->is_linked = attr->nlink > 1;
	where->revision = seen->revision;
	/* The attributes may show that the name needs a new inode. */
	while ((n = inode_enter(fs->inodes, where))) {
		attr_cache_set(fs, n, attr, seen, false);
		if (!n->is_superseded)
			break;
		inode_put(fs->inodes, n);
	}
	if (!n)
		return NULL;
	/* The feed may have reported a rename before the inode existed. */
	if (fs->cache[n->space] &&
	    invalidation_map_last_move(fs->cache[n->space], attr->ino) >
		n->name_revision &&
	    where->is_new && !where->is_extra)
		(void)inode_detach(fs->inodes, n, 0);
	return n;
}

void entry_changed(struct fs *fs, const struct caller *c, struct inode *n,
    const struct tally_attr *attr)
{
	attr_cache_record_change(fs, c, n, NULL, attr->version == 1);
	/* The feed reports this too, but perhaps after the next lookup. */
	if (n->kind == TALLY_KIND_DIR && attr_may_be_denied(fs, attr, X_OK)) {
		(void)attr_cache_catch_up(fs, c, n->space);
		kernel_name_settle(fs->names, c);
	}
	entry_update(fs, c, n, attr, true);
}

void entry_verify_path(struct fs *fs, const struct caller *c, struct inode *dir)
{
	struct invalidation_map *map = fs->cache[dir->space];
	struct caller quick;
	struct tally_attr attr;
	struct remote_at at;
	struct inode *n;

	if (!invalidation_map_is_on(map) ||
	    !invalidation_map_latest_tree(map) ||
	    inode_address(fs->inodes, dir, NULL, INODE_BY_PATH, &at))
		return;
	n = attr_cache_find_unverified(fs, dir, tally_bytes_str(at.path));
	if (n && !inode_address(fs->inodes, n, NULL, INODE_BY_PATH, &at)) {
		int err;

		quick = *c;
		quick.no_wait = true;
		at.ino = inode_is_addressable(n->ino) ? n->ino : 0;
		err = remote_stat(fs->remote, &quick, &at, &attr);
		if (!entry_check(fs, &quick, n, &at, err))
			inode_verify_name(fs->inodes, n, quick.seen.revision);
	}
	inode_put(fs->inodes, n);
}

/* --- attributes */

static void apply_changes(
    struct tally_attr *attr, const struct remote_setattr *s)
{
	if (s->set & REMOTE_SET_PERM)
		attr->mode = s->perm;
	if (s->set & REMOTE_SET_UID)
		attr->uid = s->uid;
	if (s->set & REMOTE_SET_GID)
		attr->gid = s->gid;
	if (s->set & REMOTE_SET_MTIME)
		attr->mtime_ns = s->mtime_ns;
	if (s->set & REMOTE_SET_ATIME) {
		attr->atime_ns = s->atime_ns;
		attr->has_atime = true;
	}
}

/* Returns TALLY_ESTALE if this shows that n is removed or superseded. */
static int fetch_attr(struct fs *fs, struct caller *c, struct inode *n)
{
	struct tally_attr attr;
	struct remote_at at;
	bool was_superseded = n->is_superseded;
	int err = entry_address(fs, n, NULL, &at);

	if (!err)
		err = remote_stat(fs->remote, c, &at, &attr);
	if (!err && attr.kind != n->kind)
		err = TALLY_ESTALE;
	if (err)
		return entry_check(fs, c, n, &at, err);
	entry_update(fs, c, n, &attr, false);
	return n->is_superseded && !was_superseded ? TALLY_ESTALE : 0;
}

void entry_revalidate(struct fs *fs, struct caller *c, struct inode *n)
{
	struct tally_attr unused;

	if (!attr_cache_get(fs, n, &unused) && !n->is_removed)
		(void)fetch_attr(fs, c, n);
	c->has_attr = true;
}

/* Return the handle that c's GETATTR is about, or NULL. The kernel has one size
 * for all, so a writer comes first, since it may write there. fstat(2) names no
 * handle, and gets the newest reader. */
static const struct handle *choose_handle(
    const struct caller *c, struct inode *n)
{
	const struct handle *best = handle_find_writer(n);

	if (best)
		return best;
	if (c->handle)
		return c->handle;
	handle_each(h, n)
	{
		if (!handle_reads_old_generation(h))
			return h;
		if (!best ||
		    h->snapshot->attr.revision > best->snapshot->attr.revision)
			best = h;
	}
	return best;
}

bool entry_get_kept(
    const struct caller *c, struct inode *n, struct tally_attr *attr)
{
	const struct handle *h;
	bool is_kept;

	if (!n->is_superseded)
		return false;
	inode_lock(n);
	h = choose_handle(c, n);
	is_kept = !h || handle_reads_old_generation(h);
	if (is_kept) {
		n->kernel.outdated_views = UINT64_MAX;
		attr->size = h ? h->snapshot->attr.size : n->attr.kept_size;
		attr->mtime_ns =
		    h ? h->snapshot->attr.mtime_ns : n->attr.kept_mtime_ns;
	}
	inode_unlock(n);
	return is_kept;
}

/* Get the last known attributes, and return true if they need no request. */
static bool get_local_attr(
    struct fs *fs, struct caller *c, struct inode *n, struct tally_attr *out)
{
	if (attr_cache_get(fs, n, out) || c->has_attr)
		return true;
	/* The daemon does not have this file. */
	if (n->is_pending || n->is_removed)
		return true;
	return entry_get_kept(c, n, out);
}

int entry_get_attr(
    struct fs *fs, struct caller *c, struct inode *n, struct tally_attr *out)
{
	if (inode_is_stale(n) && !n->opens && !c->has_attr)
		return TALLY_ESTALE;
	if (!get_local_attr(fs, c, n, out)) {
		int err = fetch_attr(fs, c, n);

		if (err)
			return err;
		attr_cache_last(n, out);
	}
	inode_lock(n);
	apply_changes(out, &n->file->batch.changes);
	inode_unlock(n);
	out->kind = n->kind;
	/* The kernel would not link a file that has no names. */
	out->nlink = n->is_removed && (n->opens || n->kind == TALLY_KIND_DIR ||
					  !inode_is_reserved(n))
			 ? 0
			 : MAX(out->nlink, 1);
	return 0;
}

void entry_stat(struct fs *fs, struct inode *n, const struct tally_attr *attr,
    bool may_cache, struct inode_stat *out)
{
	attr_to_stat(fs, attr, &out->st);
	out->st.st_ino = inode_st_ino(n);
	if (may_cache && !entry_has_batch(n) && attr_cache_lend(fs, n, attr))
		out->attr_ms = attr_lifetime_ms(attr, FS_ATTR_MS);
}

int entry_getattr(
    struct fs *fs, struct caller *c, struct inode *n, struct inode_stat *out)
{
	struct tally_attr attr;
	int err = entry_get_attr(fs, c, n, &attr);

	if (!err)
		entry_stat(fs, n, &attr, true, out);
	return err;
}

static bool is_next_version(
    const struct tally_attr *old, const struct tally_attr *attr)
{
	return old->ino == attr->ino && old->version + 1 == attr->version;
}

void entry_keep_content(
    struct fs *fs, struct inode *n, const struct tally_attr *attr)
{
	struct shared_buf *old = content_cache_get(fs->content, n), *new = NULL;

	if (old && n->kind != TALLY_KIND_DIR &&
	    is_next_version(&old->attr, attr) && old->len <= ENTRY_COPY_MAX)
		new = shared_buf_copy(tally_bytes(old->p, old->len), attr);
	if (new)
		content_cache_put(fs->content, n, new);
	shared_buf_unref(new);
	shared_buf_unref(old);
}

/* Check with a quorum that n exists and, unless c->by_number, that it still has
 * its name. */
static int verify_name(struct fs *fs, struct caller *c, struct inode *n)
{
	struct tally_attr attr;
	struct remote_at at;
	int err = 0;

	if (c->by_number)
		err = inode_address(fs->inodes, n, NULL, INODE_BY_NUMBER, &at);
	else if (inode_address(fs->inodes, n, NULL, INODE_BY_PATH, &at))
		err =
		    inode_address(fs->inodes, n, NULL, INODE_BY_LAST_NAME, &at);
	at.ino = n->ino;
	at.is_for_write = true;
	if (!err)
		err = remote_stat(fs->remote, c, &at, &attr);
	if (!err)
		entry_update(fs, c, n, &attr, false);
	return entry_check(fs, c, n, &at, err);
}

/* Return true if the kernel may have found n by a cached path that it has lost.
 * has_lost_path() covers a detached inode. */
static bool has_unverified_path(
    struct fs *fs, const struct caller *c, const struct inode *n)
{
	if (!c->by_path || c->by_number)
		return false;
	if (n->row || n->is_pending || !inode_is_addressable(n->ino))
		return false;
	if (inode_is_detached(fs->inodes, n))
		return false;
	/* That lookup verified the last name, but not the directories above it.
	 * If only the name is lost, ops_run() repeats the call by number. */
	if (n->lookup == LOOKUP_CONFIRMED)
		return n->ops->rebind != NULL;
	return n->lookup == LOOKUP_CACHED;
}

/* Return true if n has lost the caller's path since ops_run() checked it. The
 * daemon cannot verify that path, so call this after choosing an address. */
static bool has_lost_path(
    struct fs *fs, const struct caller *c, struct inode *n)
{
	if (!c->by_path || c->by_number || entry_has_batch(n))
		return false;
	return inode_is_misnamed(fs->inodes, n) ||
	       inode_was_corrected(fs->inodes, n, c->corrections);
}

/* Address n for a change of attributes, so that the daemon verifies
 * its path. */
static int address_change(struct fs *fs, const struct caller *c,
    struct inode *n, struct remote_at *out)
{
	/* The changes in a batch were made through a descriptor. */
	if (entry_has_batch(n) || !has_unverified_path(fs, c, n) ||
	    inode_address(fs->inodes, n, NULL, INODE_BY_PATH, out))
		return entry_address(fs, n, NULL, out);
	out->ino = n->ino;
	return 0;
}

/* s must not include the size. */
static int send_changes(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_setattr *s, struct tally_attr *out)
{
	struct remote_at at;
	int err = address_change(fs, c, n, &at);

	if (!err && has_lost_path(fs, c, n))
		return TALLY_ESTALE;
	if (!err)
		err = remote_setattr(fs->remote, c, &at, s, out);
	if (!err) {
		entry_changed(fs, c, n, out);
		entry_keep_content(fs, n, out);
	}
	return entry_check(fs, c, n, &at, err);
}

/* Like send_changes, with the I/O lock held. */
static int store_changes(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_setattr *s)
{
	struct tally_attr attr;
	int err = send_changes(fs, c, n, s, &attr);

	if (!err && n->ops->keep_content)
		n->ops->keep_content(n, &attr);
	return err;
}

int entry_drop_setid(struct fs *fs, struct caller *c, struct inode *n)
{
	struct tally_attr attr;

	attr_cache_last(n, &attr);
	if (c->uid == 0 || !(attr.mode & (S_ISUID | S_ISGID)) ||
	    n->is_removed || n->is_pending)
		return 0;
	return send_changes(fs, c, n,
	    &(struct remote_setattr){.set = REMOTE_SET_PERM,
		.perm = attr.mode & ~(uint32_t)(S_ISUID | S_ISGID)},
	    &attr);
}

bool entry_has_batch(struct inode *n)
{
	bool has;

	inode_lock(n);
	has = n->file->batch.changes.set != 0;
	inode_unlock(n);
	return has;
}

void entry_end_batching(struct inode *n)
{
	inode_lock(n);
	n->file->batch.is_open = false;
	inode_unlock(n);
}

void entry_discard_batch(struct fs *fs, struct inode *n)
{
	(void)fs;
	inode_lock(n);
	n->file->batch.changes.set = 0;
	inode_unlock(n);
}

/* Store the batch in the name of the user who made its changes. */
static int store_batch(struct fs *fs, struct caller *c, struct inode *n)
{
	struct caller writer = caller_begin_deferred(
	    c, n->file->deferred.uid, n->file->deferred.gid);

	if (writer.uid == c->uid)
		return store_changes(fs, c, n, &n->file->batch.changes);
	return caller_end_deferred(
	    c, &writer, store_changes(fs, &writer, n, &n->file->batch.changes));
}

int entry_commit_batch(struct fs *fs, struct caller *c, struct inode *n)
{
	int err = entry_has_batch(n) ? store_batch(fs, c, n) : 0;

	if (err == TALLY_ESTALE && !n->is_obsolete)
		err = 0; /* the file was removed */
	if (!err) {
		entry_discard_batch(fs, n);
		writeback_remove(fs, n);
	}
	return err;
}

/* Changes that the daemon might refuse are not batched. */
static bool can_batch(struct fs *fs, const struct caller *c, struct inode *n,
    const struct remote_setattr *s)
{
	struct tally_attr old, new;
	bool is_creator;

	attr_cache_last(n, &old);
	new = old;
	apply_changes(&new, s);
	inode_lock(n);
	is_creator = n->file->batch.is_open && n->file->batch.creator == c->uid;
	inode_unlock(n);
	if (!is_creator || writeback_is_foreign(c, n))
		return false;
	if (c->uid == 0 && remote_is_root(fs->remote))
		return true;
	if (new.mode &(S_ISUID | S_ISGID))
		return false;
	/* A key that could give the file to root can give it to anyone. */
	if (c->uid == 0 && old.uid == 0 && remote_has_key(fs->remote))
		return true;
	return new.uid == old.uid &&new.gid == old.gid;
}

static int add_to_batch(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_setattr *s)
{
	struct remote_setattr *b = &n->file->batch.changes;
	struct tally_attr merged = {0};
	int err = writeback_add(fs, c, n);

	if (err)
		return err;
	inode_lock(n);
	apply_changes(&merged, b);
	apply_changes(&merged, s);
	*b = (struct remote_setattr){.set = b->set | s->set,
	    .perm = merged.mode,
	    .uid = merged.uid,
	    .gid = merged.gid,
	    .mtime_ns = merged.mtime_ns,
	    .atime_ns = merged.atime_ns};
	inode_unlock(n);
	return 0;
}

/* After mkstemp(3), programs such as rsync set the mode that the file was
 * created with. */
static bool repeats_creation(
    struct fs *fs, struct inode *n, const struct remote_setattr *s)
{
	struct tally_attr attr;

	/* Another host may have changed the mode since. */
	if (!attr_cache_get(fs, n, &attr))
		return false;
	if (attr.version != 1 || entry_has_batch(n))
		return false;
	return s->set == REMOTE_SET_PERM && s->perm == attr.mode;
}

/* Change anything but the size, with the I/O lock held. */
static int change_attr(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_setattr *s)
{
	struct tally_attr attr;
	int err = 0;

	if (n->is_removed || (n->is_pending && s->set == REMOTE_SET_PERM)) {
		attr_cache_last(n, &attr);
		apply_changes(&attr, s);
		attr_cache_set_local(n, &attr);
		return 0;
	}
	if (can_batch(fs, c, n, s))
		return repeats_creation(fs, n, s) ? 0
						  : add_to_batch(fs, c, n, s);
	/* A later commit must not overwrite what is set now. */
	if ((s->set & SET_TIMES) || n->is_pending || entry_has_batch(n))
		err = writeback_commit(fs, c, n);
	return err ? err : store_changes(fs, c, n, s);
}

int entry_setattr(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_setattr *s)
{
	struct remote_setattr rest = *s;
	int err;

	if (n->is_obsolete || (n->is_removed && !n->opens))
		return TALLY_ESTALE;
	err = inode_begin_io(c, n);
	if (err)
		return err;
	rest.set &= ~(unsigned)REMOTE_SET_SIZE;
	err = entry_check_binding(c, n);
	if (!err && (s->set & REMOTE_SET_SIZE) && has_unverified_path(fs, c, n))
		err = verify_name(fs, c, n);
	if (!err && has_lost_path(fs, c, n))
		err = TALLY_ESTALE;
	if (!err && (s->set & REMOTE_SET_SIZE))
		err = n->ops->truncate ? n->ops->truncate(fs, c, n, s->size)
				       : TALLY_EINVAL;
	if (!err && rest.set)
		err = change_attr(fs, c, n, &rest);
	inode_end_io(n);
	return err;
}

/* --- content */

static int fail_no_memory(struct caller *c)
{
	return tally_fail(&c->msg, TALLY_ENOMEM,
	    "too much data is open on this mount; close some files");
}

static int read_at(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_at *at, struct shared_buf *known,
    struct shared_buf **out)
{
	struct tally_attr attr;
	struct tally_buf body;
	int err;

	err = remote_read(fs->remote, c, at,
	    known && known->attr.ino == n->ino ? known->attr.revision : 0,
	    &attr, &body);
	if (!err)
		*out =
		    attr.kind ? shared_buf_new(&body) : shared_buf_ref(known);
	tally_buf_fini(&body);
	if (err)
		return entry_check(fs, c, n, at, err);
	if (!*out)
		return fail_no_memory(c);
	if (attr.kind)
		(*out)->attr = attr;
	entry_update(fs, c, n, &(*out)->attr, false);
	return 0;
}

/* Return true if the cache shows that known is n's present content. */
static bool is_known_current(
    struct fs *fs, struct inode *n, const struct shared_buf *known)
{
	struct tally_attr attr;

	if (entry_is_close_to_open(fs, n) ||
	    attr_may_be_denied(fs, &known->attr, R_OK))
		return false;
	return attr_cache_get(fs, n, &attr) &&
	       attr_is_same_version(&attr, &known->attr);
}

int entry_read(struct fs *fs, struct caller *c, struct inode *n,
    struct shared_buf *known, bool is_for_write, struct shared_buf **out)
{
	struct remote_at at;
	int err;

	if (known && !is_for_write && is_known_current(fs, n, known)) {
		*out = shared_buf_ref(known);
		return 0;
	}
	err = entry_address(fs, n, NULL, &at);
	if (err)
		return err;
	at.is_for_write = is_for_write;
	return read_at(fs, c, n, &at, known, out);
}

bool entry_must_verify_path(
    const struct fs *fs, const struct caller *c, const struct inode *n)
{
	return entry_is_close_to_open(fs, n) && !c->by_number && !c->no_wait &&
	       !inode_is_stale(n);
}

/* Detach the directories above n that have lost their paths. The feed may not
 * have reported that, and each link and file below them would otherwise cost a
 * call another refusal. */
static void verify_ancestors(struct fs *fs, struct caller *c, struct inode *n)
{
	struct inode *dir = inode_parent(fs->inodes, n);

	while (!dir->row && verify_name(fs, c, dir) == TALLY_ESTALE) {
		struct inode *parent = inode_parent(fs->inodes, dir);

		inode_put(fs->inodes, dir);
		dir = parent;
	}
	inode_put(fs->inodes, dir);
}

int entry_read_named(struct fs *fs, struct caller *c, struct inode *n,
    struct shared_buf *known, struct tally_buf *head, struct shared_buf **out)
{
	struct remote_at at;
	int err;

	if (inode_address(fs->inodes, n, NULL, INODE_BY_PATH, &at)) {
		/* The repeated call may need a GETATTR, to rebind n. */
		(void)kernel_attr_recall(fs, n);
		return TALLY_ESTALE;
	}
	at.ino = n->ino;
	at.head = head;
	err = read_at(fs, c, n, &at, known, out);
	if (err == TALLY_ESTALE && n->kind == TALLY_KIND_SYMLINK)
		verify_ancestors(fs, c, n);
	return err;
}

int entry_fetch(struct fs *fs, struct caller *c, const struct remote_at *at,
    struct shared_buf **out)
{
	struct tally_attr attr;
	struct tally_buf body;
	int err;

	err = remote_read(fs->remote, c, at, 0, &attr, &body);
	if (!err && !(*out = shared_buf_new(&body)))
		err = fail_no_memory(c);
	if (!err)
		(*out)->attr = attr;
	tally_buf_fini(&body);
	return err;
}

static bool is_better(const struct shared_buf *a, const struct shared_buf *best,
    uint64_t generation)
{
	if (!a)
		return false;
	if (generation && attr_generation(&a->attr) != generation)
		return false;
	return !best || a->attr.revision > best->attr.revision;
}

struct shared_buf *entry_newest_known(
    struct fs *fs, struct inode *n, uint64_t generation)
{
	struct shared_buf *cached = content_cache_get(fs->content, n);
	struct shared_buf *best =
	    is_better(cached, NULL, generation) ? cached : NULL;

	inode_lock(n);
	handle_each_of_file(h, n)
	{
		if (is_better(h->snapshot, best, generation))
			best = h->snapshot;
	}
	best = shared_buf_ref(best);
	inode_unlock(n);
	shared_buf_unref(cached);
	return best;
}

struct shared_buf *entry_fallback(struct fs *fs, struct inode *n)
{
	bool is_current = n->lookup == LOOKUP_CONFIRMED || n->rebinds;

	/* The content cache alone may be older than the lookup. */
	inode_lock(n);
	handle_each(h, n)
	{
		is_current |= !handle_is_writable(h);
	}
	inode_unlock(n);
	return is_current && !n->is_obsolete
		   ? entry_newest_known(
			 fs, n, n->is_superseded ? n->generation : 0)
		   : NULL;
}

static int entry_readlink(
    struct fs *fs, struct caller *c, struct inode *n, struct tally_buf *out)
{
	struct shared_buf *known = content_cache_get(fs->content, n),
			  *target = NULL;
	int err;

	if (n->kind != TALLY_KIND_SYMLINK)
		err = TALLY_EINVAL;
	else if (entry_must_verify_path(fs, c, n))
		err = entry_read_named(fs, c, n, known, NULL, &target);
	else
		err = entry_read(fs, c, n, known, false, &target);
	if (!err)
		content_cache_put(fs->content, n, target);
	else if (err == TALLY_ESTALE && (target = entry_fallback(fs, n)))
		err = 0;
	if (!err)
		tally_buf_put(out, target->p, target->len);
	shared_buf_unref(target);
	shared_buf_unref(known);
	return err;
}

int entry_open(struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	struct shared_buf *kept;
	int err = 0;

	if (h->flags & O_CREAT) {
		inode_lock(n);
		n->file->batch.is_open =
		    (h->flags & O_EXCL) && handle_is_writable(h);
		n->file->batch.creator = c->uid;
		inode_unlock(n);
		return 0;
	}
	/* The kernel's size may be that of the previous binding. */
	if ((n->rebinds || n->is_superseded) && !c->by_number)
		return TALLY_ESTALE;
	if (handle_is_writable(h) && !n->is_pending && !n->is_removed &&
	    !c->no_wait)
		err = verify_name(fs, c, n);
	if (!err && (h->flags & O_TRUNC))
		err = entry_drop_setid(fs, c, n);
	/* A removed file can be reopened through /proc/PID/fd. */
	if (!n->is_removed)
		return err;
	kept = entry_fallback(fs, n);
	err = c->by_number && (kept || (n->opens && !n->is_obsolete))
		  ? 0
		  : TALLY_ESTALE;
	shared_buf_unref(kept);
	return err;
}

int entry_adopt(struct fs *fs, struct caller *c, struct inode *n)
{
	unsigned wanted = S_IWOTH | (handle_has_reader(n) ? S_IROTH : 0);
	struct tally_attr mine, theirs;
	struct stat st;
	struct remote_at at;
	int err = inode_address(fs->inodes, n, NULL, INODE_BY_LAST_NAME, &at);

	at.is_for_write = true;
	if (!err)
		err = remote_stat(fs->remote, c, &at, &theirs);
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	if (theirs.kind != TALLY_KIND_FILE)
		return TALLY_EEXIST;
	attr_cache_last(n, &mine);
	attr_to_stat(fs, &theirs, &st);
	/* Move the bits that apply to the caller to the place of S_IRWXO. */
	if (st.st_uid == mine.uid)
		st.st_mode >>= 6;
	else if (st.st_gid == c->gid)
		st.st_mode >>= 3;
	if (mine.uid != 0 && (st.st_mode & wanted) != wanted)
		return tally_fail(&c->msg, TALLY_EACCES,
		    "another user has just created this file, and its mode does not permit the write");
	inode_set_ino(fs->inodes, n, theirs.ino);
	attr_cache_set(fs, n, &theirs, &c->seen, false);
	inode_lock(n);
	truncation_adopt(n);
	inode_unlock(n);
	return 0;
}

static bool may_open(const struct caller *c, const struct handle *h)
{
	const struct inode *n = h->inode;

	if (c->rebinds != n->rebinds || c->rebinds % 2)
		return false;
	return !n->is_superseded || (h->flags & O_CREAT) || c->by_number;
}

int entry_finish_open(struct fs *fs, const struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;

	/* Before, so that no GETATTR describes h; after, so that whatever
	 * changes n later sees h. */
	if (!may_open(c, h))
		return TALLY_ESTALE;
	handle_attach(h);
	if (!may_open(c, h))
		return TALLY_ESTALE;
	/* Its replacement may exist already, with the same st_ino. */
	if (n->is_superseded && n->opens == 1 && !handle_is_writable(h) &&
	    inode_is_reserved(n))
		inode_separate(fs->inodes, n);
	return 0;
}

/* Read the present generation of n or, if it is removed, what has its name. */
static int fetch_replacement(
    struct fs *fs, struct caller *c, struct inode *n, struct shared_buf **out)
{
	struct remote_at at;
	int err = entry_address(fs, n, NULL, &at);

	if (!err)
		err = entry_check(fs, c, n, &at, entry_fetch(fs, c, &at, out));
	if (err != TALLY_ESTALE)
		return err;
	err = inode_address(fs->inodes, n, NULL, INODE_BY_LAST_NAME, &at);
	if (!err)
		err = entry_fetch(fs, c, &at, out);
	if (err == TALLY_ESTALE || err == TALLY_ENOTDIR)
		return TALLY_ENOTFOUND;
	return err == TALLY_EISDIR || err == TALLY_ENOTREG ||
		       (!err && (*out)->attr.kind != n->kind)
		   ? TALLY_ESTALE
		   : err;
}

/* The content stays in the cache for the open that may follow, even if it is
 * replaced again. */
int entry_rebind(struct fs *fs, struct caller *c, struct inode *n)
{
	struct shared_buf *next = NULL;
	int err = inode_begin_io_or(c, n, TALLY_EAGAIN);

	if (err)
		return err;
	if (inode_is_stale(n) && !n->opens)
		err = fetch_replacement(fs, c, n, &next);
	if (err)
		content_cache_drop(fs->content, n);
	if (!err && next) {
		/* In this order, either an open sees the count or we see the
		 * handle. */
		n->rebinds++;
		if (!n->opens) {
			/* Changes of a removed file must not reach its
			 * replacement. */
			if (n->is_removed || next->attr.ino != n->ino)
				writeback_leave(fs, n);
			inode_lock(n);
			tally_buf_reset(&n->local_xattrs);
			inode_unlock(n);
			inode_set_ino(fs->inodes, n, next->attr.ino);
			inode_retire(fs->inodes, n);
			attr_cache_forget_generation(n);
			attr_cache_set(fs, n, &next->attr, &c->seen, false);
			content_cache_put(fs->content, n, next);
			c->has_attr = true;
		}
		n->rebinds++;
	}
	inode_end_io(n);
	shared_buf_unref(next);
	return err;
}

/* --- extended attributes */

static bool has_prefix(const char *s, const char *prefix)
{
	return strncmp(s, prefix, strlen(prefix)) == 0;
}

/* Return true if n is known, without a request, to store no extended
 * attributes. */
static bool lacks_xattrs(struct fs *fs, const struct caller *c, struct inode *n)
{
	struct tally_attr attr;
	const bool is_known = attr_cache_get(fs, n, &attr) ||
			      (n->is_removed && n->opens) || c->has_attr;

	return is_known && !attr.xattr_bytes;
}

/* Append the value of an attribute that was set after n's removal, or return
 * false. */
static bool get_local_xattr(
    struct inode *n, const char *name, struct tally_buf *out)
{
	struct tally_bytes value;
	bool is_found;

	inode_lock(n);
	is_found = !entry_xattr_get(
	    tally_buf_bytes(&n->local_xattrs), tally_bytes_str(name), &value);
	if (is_found)
		tally_buf_put(out, value.p, value.len);
	inode_unlock(n);
	return is_found;
}

static int list_local_xattrs(struct inode *n, struct tally_buf *out)
{
	struct tally_bytes name, value;
	size_t pos = 0;

	inode_lock(n);
	while (
	    n->is_removed && entry_xattr_next(tally_buf_bytes(&n->local_xattrs),
				 &pos, &name, &value)) {
		tally_buf_put(out, name.p, name.len);
		tally_buf_u8(out, 0);
	}
	inode_unlock(n);
	return out->err;
}

/* Append n's local attributes to out, as x changes them. The file lock is
 * held. */
static int edit_local_xattrs(const struct inode *n,
    const struct remote_setxattr *x, struct tally_buf *out)
{
	const struct tally_bytes block = tally_buf_bytes(&n->local_xattrs);
	const struct tally_bytes name = tally_bytes_str(x->name);
	struct tally_bytes old, new = {0};
	const bool exists = !entry_xattr_get(block, name, &old);

	/* The result depends on stored attributes, which went with the file. */
	if (!exists && (x->flags || x->removes) && n->attr.last.xattr_bytes)
		return TALLY_ESTALE;
	if (exists && (x->flags & XATTR_CREATE))
		return TALLY_EEXIST;
	if (!exists && (x->flags & XATTR_REPLACE))
		return TALLY_ENODATA;
	if (!x->removes)
		new = x->value.len ? x->value : tally_bytes_str("");
	return entry_xattr_set(block, name, new, out);
}

/* Like its mode, the attributes of a removed file change only in memory. */
static int set_local_xattr(struct inode *n, const struct remote_setxattr *x)
{
	struct tally_buf block = tally_buf(TALLY_XATTRS_MAX);
	int err;

	inode_lock(n);
	err = edit_local_xattrs(n, x, &block);
	if (err) {
		tally_buf_fini(&block);
	} else {
		tally_buf_fini(&n->local_xattrs);
		n->local_xattrs = block;
	}
	inode_unlock(n);
	return err;
}

int entry_getxattr(struct fs *fs, struct caller *c, struct inode *n,
    const char *name, struct tally_buf *out)
{
	bool is_computed = name && has_prefix(name, "user.tally.");
	struct remote_at at;
	int err = 0;

	if (name && n->is_removed && n->opens && get_local_xattr(n, name, out))
		return out->err;
	if (n->is_pending || (lacks_xattrs(fs, c, n) && !is_computed))
		return name ? TALLY_ENODATA : list_local_xattrs(n, out);
	err = entry_address(fs, n, NULL, &at);
	if (!err && entry_check_binding(c, n))
		return TALLY_ESTALE;
	if (!err)
		err = remote_getxattr(fs->remote, c, &at, name, out);
	return entry_check(fs, c, n, &at, err);
}

static int store_xattr(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_setxattr *x)
{
	struct remote_at at = {0};
	int err = n->is_pending ? writeback_sync(fs, c, n) : 0;

	if (!err)
		err = address_change(fs, c, n, &at);
	if (!err && (has_lost_path(fs, c, n) || entry_check_binding(c, n)))
		return TALLY_ESTALE;
	if (!err)
		err = remote_setxattr(fs->remote, c, &at, x);
	if (!err)
		attr_cache_record_change(
		    fs, c, n, NULL, n->kind == TALLY_KIND_DIR);
	return entry_check(fs, c, n, &at, err);
}

int entry_setxattr(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_setxattr *x)
{
	int err;

	if (!has_prefix(x->name, "user."))
		return TALLY_ENOTSUP;
	/* After a confirmed lookup, the call means this very file. After any
	 * other, it may mean the replacement, and ESTALE leads it there. */
	if (c->has_attr && n->is_removed && !n->is_obsolete)
		err = entry_check_binding(c, n) ? TALLY_ESTALE
						: set_local_xattr(n, x);
	else
		err = store_xattr(fs, c, n, x);
	if (err == TALLY_ETOOBIG) /* setxattr(2) specifies ENOSPC */
		return tally_fail(&c->msg, TALLY_EFULL,
		    "the extended attributes of an entry are limited to %d bytes",
		    TALLY_XATTRS_MAX);
	return err;
}

const struct inode_ops entry_ops = {
    .getattr = entry_getattr,
    .setattr = entry_setattr,
    .readlink = entry_readlink,
    .getxattr = entry_getxattr,
    .setxattr = entry_setxattr,
    .rebind = entry_rebind,
};
