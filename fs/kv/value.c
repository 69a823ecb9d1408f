// SPDX-License-Identifier: Apache-2.0
/* Values: which version each descriptor reads, and which the kernel shows.
 *
 * value.h has the rules as a user sees them, and core/inode.h the states of an
 * inode. The kernel has one size and one page cache per node ID, so descriptors
 * that need different contents need different node IDs. If a replacement by
 * another client supersedes the inode, the new *generation* gets a new one.
 * A replacement through this inode keeps it, and uses its *views*:
 *
 *         open with O_TRUNC          it succeeds
 *   FREE -------------------> CLAIMED ----------> TRUNCATED ---> FREE
 *                                                    first write, or commit
 *
 *         replacement through another view
 *   FREE ----------------------------------> HELD -------------> FREE
 *                                     its readers finish, or a writer joins
 *
 * CLAIMED is a bit in inode.claimed_views. The other states follow from the
 * view's handles: TRUNC_PENDING, and holds_view().
 *
 * Invariants:
 *
 * 1. A replacement by this mount never supersedes an inode, because change()
 *    brackets it with attr_cache_set_replacing(). core/overwrite.h decides
 *    about the others.
 * 2. A read never moves its handle to an older revision, because can_advance()
 *    refuses a response that a newer one has overtaken.
 * 3. A reader in the middle of a stored value stays in its generation until it
 *    is marked as outdated, as by a lock. Both can_move_on() and publish() pass
 *    over it. A truncation without a write is not a new value, and a read that
 *    fills pages counts as starting again unless its view is HELD.
 * 4. Every writer of the file sees an O_TRUNC at once, through any view or
 *    generation, unless another client's change has overtaken it. Readers in
 *    views without a writer do not see it until it is stored.
 * 5. A lookup gets a view that can show the stored value: not a HELD one, nor,
 *    unless the value is empty, one that shows an O_TRUNC or is CLAIMED. Only
 *    if all 64 are taken does value_choose_view() fall back to view 0.
 * 6. A HELD view has no writer, which would need the present size. publish()
 *    does not hold a view that has one, and join_view() releases it.
 * 7. The size of a HELD or TRUNCATED view does not outlast that state in the
 *    kernel. value_getattr() permits caching only for view 0, and only while
 *    that is not HELD and no view is TRUNCATED.
 */
#include <config.h>

#include "base/text.h"
#include "fs/kv/value.h"

#include <ctype.h>
#include <inttypes.h>
#include <string.h>
#include <sys/param.h>

#include "fs/core/attr_cache.h"
#include "fs/core/content_cache.h"
#include "fs/core/kernel_attr.h"
#include "fs/core/kernel_name.h"
#include "fs/core/overwrite.h"
#include "fs/core/truncation.h"
#include "fs/core/writeback.h"
#include "fs/kv/cut.h"
#include "fs/kv/entry.h"
#include "fs/kv/prefetch.h"
#include "fs/supervisor/supervisor.h"
#include "wire/api/name.h"

enum {
	CREATE_ATTEMPTS = 8, /* while other clients create and remove it */
};

/* --- reading */

/* Get a reference to the current version of n. */
static int value_get(
    struct fs *fs, struct caller *c, struct inode *n, struct shared_buf **out)
{
	struct shared_buf *known = entry_newest_known(fs, n, 0);
	int err;

	err = entry_read(fs, c, n, known, false, out);
	if (!err && *out != known && !n->is_superseded)
		content_cache_put(fs->content, n, *out);
	shared_buf_unref(known);
	return err;
}

/* Like value_get(), but also for a file that is not in the store. *out is NULL
 * if such a file is empty. */
static int get_open(
    struct fs *fs, struct caller *c, struct inode *n, struct shared_buf **out)
{
	struct tally_attr attr;
	int err;

	*out = NULL;
	err = n->is_pending ? 0 : value_get(fs, c, n, out);
	if (*out || !n->is_removed)
		return err;
	*out = entry_newest_known(fs, n, 0);
	attr_cache_last(n, &attr);
	return *out || !attr.size
		   ? 0
		   : tally_fail(&c->msg, TALLY_EIO,
			 "another client removed this file before it was read");
}

/* Return true if h's view must show its snapshot. The file lock is held. */
static bool holds_view(const struct handle *h)
{
	return h->keeps_old && h->position < READ_ALL && !h->is_outdated;
}

/* Return true if any handle holds h's view. The file lock is held. */
static bool is_view_held(const struct handle *h)
{
	handle_each(other, h->inode)
	{
		if (other->view == h->view && holds_view(other))
			return true;
	}
	return false;
}

/* Return the first of 64 views that can show the stored value. */
static unsigned value_choose_view(struct inode *n)
{
	uint64_t truncated = n->claimed_views, unusable = 0;
	unsigned view;

	inode_lock(n);
	handle_each(h, n)
	{
		unusable |= (uint64_t)holds_view(h) << h->view;
	}
	if (truncated || truncation_is_pending(n))
		truncated |= handle_writer_views(n);
	if (n->attr.last.size)
		unusable |= truncated;
	inode_unlock(n);
	view = ~unusable ? (unsigned)__builtin_ctzll(~unusable) : 0;
	if (view)
		n->last_view = view;
	return view;
}

/* Return false if the reader h keeps a value that was replaced from elsewhere.
 * The file lock is held. */
static bool follows_replacement(const struct handle *h)
{
	struct inode *n = h->inode;

	if (!n->is_superseded)
		return true;
	if (h->position == READ_NOTHING)
		return false;
	/* Beside a writer it has the present size, and tail(1) would loop or
	 * stall if the content never matched that. */
	return !n->attr.is_held || handle_find_writer(n);
}

/* Return true if a read at offset may take a version of any generation.
 * The file lock is held. */
static bool can_move_on(const struct handle *h, uint64_t offset)
{
	if (!h->snapshot || h->is_outdated || handle_is_writable(h))
		return true;
	if (holds_view(h) || !follows_replacement(h))
		return false;
	if (h->position == READ_MIDDLE && h->began_inside && !h->may_be_mapped)
		return false; /* it reaches the start for the first time */
	return offset == 0 || h->position == READ_NOTHING ||
	       h->position >= READ_EOF;
}

/* Buffered readers test for the end twice, and must not get the rest of another
 * value. The file lock is held. */
static bool tests_end_again(
    const struct handle *h, uint64_t offset, const struct shared_buf *new)
{
	if (h->position != READ_EOF || !offset || offset < h->snapshot->len)
		return false;
	if (h->is_outdated || handle_is_writable(h))
		return false;
	/* A follower may not read again while that value is being extended. */
	return new->attr.revision <= h->inode->attr.generation_revision;
}

/* Return true if a read at offset may use new. The file lock is held. */
static bool can_advance(
    const struct handle *h, uint64_t offset, const struct shared_buf *new)
{
	if (!h->snapshot)
		return true;
	if (new->attr.revision < h->snapshot->attr.revision)
		return false;
	if (attr_generation(&new->attr) == attr_generation(&h->snapshot->attr))
		return true;
	if (tests_end_again(h, offset, new))
		return false;
	return can_move_on(h, offset);
}

/* Move h's snapshot to new, which may be NULL, if the rule in value.h allows
 * it. */
static void advance(struct handle *h, uint64_t offset, struct shared_buf *new)
{
	inode_lock(h->inode);
	if (new &&can_advance(h, offset, new))
		handle_set_snapshot(h, new);
	inode_unlock(h->inode);
	shared_buf_unref(new);
}

/* Return true if a read at offset can use h's snapshot when the daemon is
 * unavailable, so that a running program or a copy in progress outlasts an
 * outage. The file lock is held. */
static bool can_skip_update(const struct handle *h, uint64_t offset)
{
	if (!h->snapshot || h->is_outdated || handle_is_writable(h))
		return false;
	/* A reader that starts again is asking for the present value. */
	if (offset == 0)
		return h->position == READ_NOTHING;
	/* So is one that has seen the end, and reads on. */
	return h->position < READ_EOF || offset < h->snapshot->len;
}

/* Bring h's snapshot up to date for a read at offset. */
static int update(
    struct fs *fs, struct caller *c, struct handle *h, uint64_t offset)
{
	struct inode *n = h->inode;
	struct shared_buf *current = NULL;
	uint64_t grants = fs->grants, generation;
	struct tally_attr held = {0};
	bool is_needed, is_optional, follows_barrier;
	/* Pages are shared, so they never come from a version
	 * being finished. */
	const uint64_t position = c->fills_pages ? 0 : offset;
	int err = 0;

	overwrite_release_idle(fs, c, n);
	inode_lock(n);
	generation = h->snapshot ? attr_generation(&h->snapshot->attr) : 0;
	is_needed = can_move_on(h, position) ||
		    generation == attr_generation(&n->attr.last);
	is_optional = can_skip_update(h, offset);
	follows_barrier = is_optional && h->grants != grants;
	if (follows_barrier)
		held = h->snapshot->attr;
	inode_unlock(n);
	if (follows_barrier)
		is_optional =
		    attr_cache_was_current(fs, n, &held, fs->granted_revision);
	c->no_wait = is_optional;
	if (is_needed)
		err = get_open(fs, c, n, &current);
	c->no_wait = false;
	if (err && !is_optional)
		return err;
	advance(h, position, current);
	if (n->is_superseded)
		advance(h, offset, entry_newest_known(fs, n, generation));
	inode_lock(n);
	h->is_outdated = false;
	h->grants = grants;
	inode_unlock(n);
	return 0;
}

/* Return true if h has finished an old value, but shares its pages with readers
 * that have not. The file lock is held. */
static bool shares_old_pages(const struct handle *h)
{
	return h->keeps_old && h->position >= READ_ALL && !h->is_outdated &&
	       is_view_held(h);
}

static uint64_t remainder_of(struct inode *n)
{
	uint64_t size;

	inode_lock(n);
	size = truncation_remainder(n);
	inode_unlock(n);
	return size;
}

static int value_read(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct file_data *out)
{
	bool fills_old_pages;
	int err;

	if (handle_is_writable(h) && truncation_is_in_effect(h->inode)) {
		entry_revalidate(fs, c, h->inode);
		if (truncation_is_in_effect(h->inode) &&
		    !remainder_of(h->inode))
			return 0;
		err = remainder_of(h->inode) ? writeback_sync(fs, c, h->inode)
					     : 0;
		if (err)
			return err;
	}
	inode_lock(h->inode);
	if (c->fills_pages) /* sendfile(2) looks the same */
		handle_set_mapped(h);
	/* A short read of an old generation would lower the writer's size. */
	if (c->fills_pages && h->inode->is_superseded &&
	    handle_find_writer(h->inode))
		h->is_outdated = true;
	fills_old_pages = c->fills_pages && shares_old_pages(h);
	inode_unlock(h->inode);
	err = fills_old_pages ? 0 : update(fs, c, h, offset);
	return err ? err : handle_read_snapshot(fs, c, h, offset, len, out);
}

static int value_getattr(
    struct fs *fs, struct caller *c, struct inode *n, struct inode_stat *out)
{
	struct tally_attr attr;
	bool may_cache = !c->view, is_owed;
	uint64_t writer_views;
	int err;

	if (c->is_getattr)
		overwrite_release_idle(fs, c, n);
	err = entry_get_attr(fs, c, n, &attr);
	if (err)
		return err;
	if (entry_get_kept(c, n, &attr)) {
		entry_stat(fs, n, &attr, false, out);
		return 0;
	}
	inode_lock(n);
	handle_each(h, n)
	{
		may_cache &= h->truncation != TRUNC_PENDING &&
			     !(holds_view(h) && !h->view);
		if (h->view == c->view && holds_view(h)) {
			attr.size = h->snapshot->attr.size;
			attr.mtime_ns = h->snapshot->attr.mtime_ns;
		}
	}
	writer_views = handle_writer_views(n);
	is_owed = n->file->truncation.is_owed;
	inode_unlock(n);
	if ((is_owed || writer_views & inode_view_bit(c->view)) &&
	    truncation_is_in_effect(n)) {
		attr.size = remainder_of(n);
		may_cache = false;
	}
	entry_stat(fs, n, &attr, may_cache, out);
	/* The kernel faults in a reader's whole buffer, and cat(1) allocates
	 * one of this size for each file. */
	if (!writer_views && attr.size < FS_READ_BLOCK)
		out->st.st_blksize = FS_READ_BLOCK;
	return 0;
}

/* --- changes, with the I/O lock held */

/* A write, or a change of the size if body.p is NULL. */
struct change {
	enum remote_mode mode;
	uint64_t offset; /* or the new size */
	struct tally_bytes body;
	bool is_deferred; /* an O_TRUNC that no write has followed */
	bool is_at_close; /* and whose descriptor has been closed */
};

/* Return the version that results from applying ch to old,
 * which may be NULL. */
static struct shared_buf *patch(const struct shared_buf *old,
    const struct change *ch, const struct tally_attr *attr)
{
	size_t size = (size_t)attr->size,
	       kept =
		   old && ch->mode != REMOTE_REPLACE ? MIN(old->len, size) : 0;
	struct shared_buf *new;
	struct tally_buf b = tally_buf(SIZE_MAX);
	uint8_t *p;

	p = size ? tally_buf_reserve(&b, size) : NULL;
	if (p) {
		if (kept)
			memcpy(p, old->p, kept);
		memset(p + kept, 0, size - kept);
		if (ch->body.len)
			memcpy(
			    p + (ch->mode == REMOTE_AT ? ch->offset
						       : size - ch->body.len),
			    ch->body.p, ch->body.len);
		b.len = size;
	}
	new = shared_buf_new(&b);
	if (new)
		new->attr = *attr;
	return new;
}

/* Return true if a writer shares h's view, and needs the present size. The file
 * lock is held. */
static bool shares_view(const struct handle *h)
{
	return handle_writer_views(h->inode) & inode_view_bit(h->view);
}

/* Return true if the reader h stays with the value that ch replaces. The file
 * lock is held. */
static bool finishes_old_value(const struct handle *h, const struct change *ch)
{
	if (ch->mode != REMOTE_REPLACE)
		return false;
	/* An O_TRUNC without a write is a truncation, which followers see. */
	if (!ch->body.p && !ch->offset)
		return false;
	/* It cannot fetch a removed file later, so only a read in progress is
	 * worth missing the new value. */
	if (h->inode->is_removed)
		return h->position != READ_NOTHING && h->position < READ_EOF;
	return true;
}

/* Show a new version, or NULL if it is not in memory, to the file's handles.
 * Readers of a replaced value finish the old one. The others take that of a
 * removed file now, because it exists only in the snapshots. */
static void publish(
    struct inode *n, const struct change *ch, struct shared_buf *new)
{
	inode_lock(n);
	handle_each_of_file(h, n)
	{
		const bool is_reader = !handle_is_writable(h);

		if (is_reader && (h->inode->is_superseded || holds_view(h)))
			continue;
		if (is_reader && finishes_old_value(h, ch)) {
			h->keeps_old =
			    h->snapshot && h->snapshot->len && !shares_view(h);
			continue;
		}
		/* A change of a later generation does not concern it. */
		if (is_reader && !n->is_removed && h->snapshot &&
		    attr_generation(&h->snapshot->attr) != h->inode->generation)
			continue;
		if (new)
			handle_set_snapshot(h, new);
		h->is_outdated = !new;
	}
	inode_unlock(n);
}

#define TOO_LARGE                                                              \
	"a value is limited to %zu bytes (max_value_size); store larger files in blobs/"

static int fail_too_large(struct fs *fs, struct caller *c)
{
	return tally_fail(
	    &c->msg, TALLY_ETOOBIG, TOO_LARGE, remote_max_value(fs->remote));
}

static int change_removed(
    struct fs *fs, struct caller *c, struct inode *n, const struct change *ch)
{
	struct shared_buf *old, *new;
	struct tally_attr attr;

	attr_cache_last(n, &attr);
	if (ch->mode == REMOTE_APPEND)
		attr.size += ch->body.len;
	else if (ch->mode == REMOTE_REPLACE || !ch->body.p ||
		 ch->offset + ch->body.len > attr.size)
		attr.size = ch->offset + ch->body.len;
	if (attr.size > remote_max_value(fs->remote))
		return fail_too_large(fs, c);
	attr.revision++;
	attr.generation += ch->mode == REMOTE_REPLACE;
	attr.mtime_ns = attr.ctime_ns = tally_clock_real_ns();
	old = entry_newest_known(fs, n, 0);
	new = patch(old, ch, &attr);
	shared_buf_unref(old);
	if (!new)
		return TALLY_ENOMEM;
	attr_cache_set_removed(fs, n, attr);
	publish(n, ch, new);
	shared_buf_unref(new);
	return 0;
}

static int send_change(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_at *at, const struct change *ch, struct tally_attr *out)
{
	struct remote_write w = {.mode = ch->mode,
	    .offset = ch->offset,
	    .body = ch->body,
	    .creates = n->is_pending,
	    .ino_seed = n->ino_seed};
	struct shared_buf *padded = NULL;
	struct tally_attr last;
	int err;

	attr_cache_last(n, &last);
	w.perm = last.mode;
	/* An O_TRUNC without a write is a truncation, which followers see. */
	if (!ch->body.p &&
	    (ch->mode == REMOTE_AT || (!ch->offset && !n->is_pending)))
		return remote_setattr(fs->remote, c, at,
		    &(struct remote_setattr){
			.set = REMOTE_SET_SIZE, .size = ch->offset},
		    out);
	if (ch->mode == REMOTE_REPLACE && ch->offset) {
		padded = patch(NULL, ch,
		    &(struct tally_attr){.size = ch->offset + ch->body.len});
		if (!padded)
			return TALLY_ENOMEM;
		w.body = tally_bytes(padded->p, padded->len);
	}
	err = remote_write(fs->remote, c, at, &w, out);
	shared_buf_unref(padded);
	return err;
}

/* Store a pending file with ch as its content, or adopt an existing one. */
static int create(struct fs *fs, struct caller *c, struct inode *n,
    const struct change *ch, struct tally_attr *out)
{
	struct remote_at at;
	struct inode *dir;
	int err = inode_address(fs->inodes, n, NULL, INODE_BY_LAST_NAME, &at);

	if (!err)
		err = send_change(fs, c, n, &at, ch, out);
	if (err == TALLY_EEXIST)
		return entry_adopt(fs, c, n);
	if (err == TALLY_ESTALE)
		return tally_fail(&c->msg, TALLY_ENOTFOUND,
		    "another client has removed the directory of this new file");
	if (err)
		return err;
	inode_set_ino(fs->inodes, n, out->ino);
	n->name_revision = out->revision;
	dir = inode_parent(fs->inodes, n);
	attr_cache_touch_dir(dir, out->revision, out->ctime_ns);
	inode_put(fs->inodes, dir);
	return 0;
}

static bool is_worth_copying(struct inode *n, const struct tally_attr *attr)
{
	return attr->size <= ENTRY_COPY_MAX || handle_has_reader(n);
}

/* Return true if applying ch to old, which may be NULL, gives the version that
 * attr describes. */
static bool can_patch(const struct shared_buf *old, const struct change *ch,
    const struct tally_attr *attr)
{
	if (ch->mode == REMOTE_REPLACE)
		return true;
	/* Another change may have come between them. */
	return old && old->attr.version + 1 == attr->version;
}

/* Cache and publish the version that ch has stored, without reading it back. */
static void publish_stored(struct fs *fs, struct inode *n,
    const struct change *ch, const struct tally_attr *attr)
{
	struct shared_buf *old = entry_newest_known(fs, n, 0), *new = NULL;

	/* A lookup may have fetched that version already, for an open. */
	if (old && attr_is_same_version(&old->attr, attr))
		new = shared_buf_ref(old);
	else if (is_worth_copying(n, attr) && can_patch(old, ch, attr))
		new = patch(old, ch, attr);
	content_cache_put(fs->content, n, new);
	publish(n, ch, new);
	shared_buf_unref(new);
	shared_buf_unref(old);
}

/* Store an O_TRUNC that no write has followed. */
static int cut(
    struct fs *fs, struct caller *c, struct inode *n, struct remote_at *at)
{
	struct change ch = {.mode = REMOTE_REPLACE};
	struct tally_buf rest = tally_buf(SIZE_MAX);
	struct tally_attr attr;
	const int err = cut_value(fs, c, n, at, &attr, &rest);

	if (!err) {
		if (rest.len)
			ch.body = tally_buf_bytes(&rest);
		entry_changed(fs, c, n, &attr);
		publish_stored(fs, n, &ch, &attr);
	}
	tally_buf_fini(&rest);
	return err == TALLY_EPRECOND ? 0 : err;
}

/* Returns TALLY_ESTALE if n turns out to be removed. */
static int change_stored(
    struct fs *fs, struct caller *c, struct inode *n, const struct change *ch)
{
	struct tally_attr attr = {0};
	struct remote_at at;
	int err = 0;

	for (int i = 0; !err && n->is_pending; i++)
		err = i < CREATE_ATTEMPTS ? create(fs, c, n, ch, &attr)
					  : TALLY_EBUSY;
	/* Unless the creation has stored ch already. */
	if (!err && !(attr.revision && attr.ino == n->ino)) {
		err = entry_address(fs, n, NULL, &at);
		if (!err && ch->is_deferred)
			return entry_check(fs, c, n, &at, cut(fs, c, n, &at));
		if (!err)
			err = send_change(fs, c, n, &at, ch, &attr);
		err = entry_check(fs, c, n, &at, err);
	}
	if (err)
		return err == TALLY_ETOOBIG ? fail_too_large(fs, c) : err;
	entry_changed(fs, c, n, &attr);
	publish_stored(fs, n, ch, &attr);
	return 0;
}

/* Forget the name of a new file that nothing is going to store. */
static void abandon_if_unwanted(struct fs *fs, struct inode *n)
{
	bool is_abandoned;

	inode_lock(n);
	is_abandoned = n->is_pending && !truncation_is_pending(n);
	inode_unlock(n);
	if (is_abandoned)
		(void)inode_detach(fs->inodes, n, 0);
}

/* Return true if ch, once stored, is another's O_TRUNC to the handles whose own
 * is pending. Concurrent replacements then each remain atomic. The file lock is
 * held. */
static bool supersedes(const struct handle *writer, const struct change *ch)
{
	if (ch->is_deferred)
		return ch->is_at_close;
	if (ch->mode != REMOTE_REPLACE)
		return false;
	/* A size that ftruncate(2) has set must outlast the first write. */
	return writer ? writer->truncation != TRUNC_NONE : !ch->offset;
}

/* Update the truncations of n's file after a change by "writer", or by a commit
 * if that is NULL. */
static void settle_truncations(struct fs *fs, struct caller *c, struct inode *n,
    struct handle *writer, const struct change *ch, int err)
{
	const bool is_commit = ch->is_deferred && !writer;
	const bool is_owed = is_commit && writeback_is_transient(err) &&
			     !writeback_add(fs, c, n);

	if (is_owed)
		writeback_postpone(fs, n);
	inode_lock(n);
	if (err)
		truncation_refuse(fs, n, writer, err);
	else
		truncation_settle(n, writer, supersedes(writer, ch));
	if (is_commit)
		truncation_set_owed(n, is_owed);
	inode_unlock(n);
	abandon_if_unwanted(fs, n);
}

/* Return true if ch must replace the whole value. writer may be NULL. The file
 * lock is held. */
static bool becomes_replacement(
    struct inode *n, const struct handle *writer, const struct change *ch)
{
	const enum handle_truncation own =
	    writer ? writer->truncation : TRUNC_NONE;

	/* A creation or an O_TRUNC is merged with the first change. */
	if (n->is_pending || truncation_is_pending(n))
		return true;
	/* The first write failed, so the old value is still there. */
	if (own == TRUNC_REFUSED)
		return true;
	/* Of two concurrent replacements, the later must not keep the end of
	 * the earlier. */
	return own == TRUNC_SUPERSEDED && ch->mode == REMOTE_AT &&
	       ch->offset == 0;
}

/* Apply a change, merged with any truncation that is waiting for it. Unless
 * may_be_removed, a removed file gives TALLY_ESTALE. */
static int change(struct fs *fs, struct caller *c, struct inode *n,
    struct handle *writer, struct change ch, bool may_be_removed)
{
	int err = entry_commit_batch(fs, c, n);

	inode_lock(n);
	if (becomes_replacement(n, writer, &ch))
		ch.mode = REMOTE_REPLACE;
	inode_unlock(n);
	if (!err && ch.offset + ch.body.len > TALLY_VALUE_HARD_MAX)
		err = fail_too_large(fs, c);
	attr_cache_set_replacing(n, ch.mode == REMOTE_REPLACE);
	if (!err)
		err =
		    n->is_removed ? TALLY_ESTALE : change_stored(fs, c, n, &ch);
	attr_cache_set_replacing(n, false);
	if (err == TALLY_ESTALE && may_be_removed && n->is_removed &&
	    !n->is_obsolete)
		err = change_removed(fs, c, n, &ch);
	if (writer || ch.is_deferred || err != TALLY_EINTR)
		settle_truncations(fs, c, n, writer, &ch, err);
	return err;
}

/* Explain a write that exceeds the limit when the old value may be gone:
 * earlier writes have replaced it, or the writer has unlinked it and created
 * the key again, as mv(1) does. Returns TALLY_ETOOBIG. */
static int fail_partway(struct fs *fs, struct caller *c, const struct handle *h)
{
	struct remote_at at;
	struct tally_buf name = tally_buf(SIZE_MAX);

	if (inode_address(fs->inodes, h->inode, NULL, INODE_BY_PATH, &at))
		return TALLY_ETOOBIG;
	tally_buf_str(
	    &name, isdigit((unsigned char)*at.path) /* it is not a revision */
		       ? "/keys/"
		       : tally_name_prefix(
			     TALLY_SPACE_KEYS, tally_bytes_str(at.path)));
	tally_shell_word(&name, tally_bytes_str(at.path));
	tally_buf_u8(&name, 0);
	if (!name.err && h->replaced_at)
		(void)tally_fail(&c->msg, TALLY_ETOOBIG,
		    TOO_LARGE
		    ". Only the start of this one is stored; undo that with `tally revert --since %" PRIu64
		    " %s --yes`",
		    remote_max_value(fs->remote), h->replaced_at - 1, name.p);
	else if (!name.err)
		(void)tally_fail(&c->msg, TALLY_ETOOBIG,
		    TOO_LARGE
		    ". If this replaced a key, find its last good revision with `tally history %s`, "
		    "and run `tally revert --since REVISION %s --yes`",
		    remote_max_value(fs->remote), name.p, name.p);
	tally_buf_fini(&name);
	return TALLY_ETOOBIG;
}

static void value_refuse(struct fs *fs, struct handle *h, int err)
{
	inode_lock(h->inode);
	truncation_refuse(fs, h->inode, h, err);
	inode_unlock(h->inode);
	abandon_if_unwanted(fs, h->inode);
}

/* Store a pending O_TRUNC or batch. If that is for the sake of a write through
 * "other", which may be NULL, a failure leaves it to its opener's close. */
static int commit_for(struct fs *fs, struct caller *c, struct inode *n,
    struct handle *other, bool is_at_close)
{
	struct caller writer = *c;
	bool truncates;
	int err;

	inode_lock(n);
	truncates = truncation_is_pending(n);
	/* The change is the opener's, even if another user's call stores it. */
	handle_each_of_file(h, n)
	{
		if (h->truncation == TRUNC_PENDING && h->uid != c->uid)
			writer = caller_begin_deferred(c, h->uid, h->gid);
	}
	inode_unlock(n);
	if (!truncates)
		return entry_commit_batch(fs, c, n);
	err = change(fs, &writer, n, other,
	    (struct change){.mode = REMOTE_REPLACE,
		.is_deferred = true,
		.is_at_close = is_at_close},
	    true);
	(void)kernel_attr_recall(fs, n);
	c->seen = writer.seen;
	return caller_end_deferred(c, &writer, err);
}

static int value_commit(struct fs *fs, struct caller *c, struct inode *n)
{
	return commit_for(fs, c, n, NULL, false);
}

static bool value_is_owed(struct inode *n)
{
	bool is_owed;

	inode_lock(n);
	is_owed = n->file->truncation.is_owed;
	inode_unlock(n);
	return is_owed;
}

static void value_discard(struct fs *fs, struct inode *n)
{
	entry_discard_batch(fs, n);
	inode_lock(n);
	truncation_set_owed(n, false);
	inode_unlock(n);
	abandon_if_unwanted(fs, n);
}

/* Before another use of n, store a truncation that is owed. Fails only if it
 * still is. */
static int commit_owed(struct fs *fs, struct caller *c, struct inode *n)
{
	const int err = value_is_owed(n) ? writeback_commit(fs, c, n) : 0;

	return value_is_owed(n) ? err : 0;
}

/* Before a change through h, which may be NULL, store or drop a pending
 * O_TRUNC, unless the two can be merged. */
static int commit_unless_merged(
    struct fs *fs, struct caller *c, struct inode *n, struct handle *h)
{
	const int err = commit_owed(fs, c, n);
	bool must_commit;

	if (err)
		return err;
	must_commit = h && cut_precedes_write(fs, c, h);
	inode_lock(n);
	if (must_commit) {
		truncation_resume(h);
	} else if (h) {
		must_commit = h->truncation == TRUNC_NONE;
	} else { /* ftruncate(2) does not say whose it is */
		must_commit = truncation_remainder(n) ||
			      truncation_is_overtaken(
				  &n->file->truncation, &n->attr.last);
	}
	must_commit &= truncation_is_pending(n);
	inode_unlock(n);
	return must_commit ? commit_for(fs, c, n, h, false) : 0;
}

static int value_write(
    struct fs *fs, struct caller *c, struct handle *h, struct file_write *w)
{
	struct change ch = {.mode = w->appends ? REMOTE_APPEND : REMOTE_AT,
	    .offset = w->appends ? 0 : w->offset,
	    .body = w->bytes};
	int err = inode_begin_io(c, h->inode);
	struct tally_attr attr;

	if (err)
		return err;
	err = commit_unless_merged(fs, c, h->inode, h);
	if (!err)
		err = change(fs, c, h->inode, h, ch, true);
	if (!err && !h->replaced_at && h->flags & O_TRUNC &&
	    h->inode->space == SPACE_KEYS) { /* cache/ has no history */
		attr_cache_last(h->inode, &attr);
		h->replaced_at = attr.revision;
	}
	if (err == TALLY_ETOOBIG && h->inode->space == SPACE_KEYS &&
	    (h->replaced_at || h->flags & O_CREAT))
		err = fail_partway(fs, c, h);
	inode_end_io(h->inode);
	return err;
}

static int value_truncate(
    struct fs *fs, struct caller *c, struct inode *n, uint64_t size)
{
	/* If it was removed just now, the caller may have meant the name. */
	const bool was_removed = n->is_removed;
	const struct change ch = {.mode = REMOTE_AT, .offset = size};
	const int err = commit_unless_merged(fs, c, n, NULL);

	return err ? err : change(fs, c, n, NULL, ch, was_removed);
}

static void value_retain(struct fs *fs, struct caller *c, struct inode *n)
{
	struct shared_buf *current;

	if (n->is_pending || !handle_has_reader(n) ||
	    value_get(fs, c, n, &current))
		return;
	/* A reader in the middle of an older generation still finishes that. */
	inode_lock(n);
	handle_each(h, n)
	{
		if (can_move_on(
			h, h->position != READ_NOTHING ? UINT64_MAX : 0) ||
		    attr_generation(&h->snapshot->attr) ==
			attr_generation(&current->attr))
			handle_set_snapshot(h, current);
	}
	inode_unlock(n);
	shared_buf_unref(current);
}

static void value_refresh(
    struct fs *fs, struct caller *c, struct handle *locked)
{
	struct inode *n = locked->inode;
	struct tally_attr attr;
	const bool is_valid = attr_cache_get(fs, n, &attr);

	/* A replacement that follows the grant must not move the reader. */
	inode_lock(n);
	locked->is_outdated |= !(
	    is_valid && locked->snapshot &&
	    attr_generation(&locked->snapshot->attr) == attr_generation(&attr));
	inode_unlock(n);
	entry_revalidate(fs, c, n);
}

static void value_advance(struct fs *, struct handle *h)
{
	h->is_outdated = true;
}

/* --- opening and closing */

static int value_flush(
    struct fs *fs, struct caller *c, struct handle *h, uint64_t owner)
{
	(void)owner;
	entry_end_batching(h->inode);
	return entry_has_batch(h->inode) ? writeback_sync(fs, c, h->inode) : 0;
}

static int value_release(struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	int err;

	if (!handle_is_writable(h))
		return 0;
	entry_end_batching(n);
	if (!handle_is_truncating(h) && !entry_has_batch(n))
		return 0;
	err = inode_begin_io(c, n);
	if (err)
		return err;
	if (entry_has_batch(n))
		err = writeback_close(fs, c, n);
	else if (handle_is_truncating(h))
		err = commit_for(fs, c, n, NULL, true);
	inode_end_io(n);
	return err;
}

static int value_fsync(struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	const bool truncates = handle_is_truncating(h);
	int err = inode_begin_io_or(c, n, TALLY_EUNKNOWN);

	if (err)
		return err;
	err = writeback_commit(fs, c, n);
	/* Its opener now knows that the truncation has failed. */
	if (err && truncates && !entry_has_batch(n)) {
		value_discard(fs, n);
		writeback_remove(fs, n);
	}
	inode_end_io(n);
	return err;
}

static const struct file_ops value_file_ops = {
    .read = value_read,
    .write = value_write,
    .refuse = value_refuse,
    .flush = value_flush,
    .fsync = value_fsync,
    .release = value_release,
};

/* Return true if an open means the removed file itself, as through
 * /proc/PID/fd, and not whatever has its name now. */
static bool may_open_removed(
    const struct caller *c, const struct inode *n, bool was_removed)
{
	const bool is_reopened = was_removed || (c->by_number && n->opens);

	return is_reopened && !n->is_obsolete;
}

/* Fetch the version that h starts with, so that it survives a removal. */
static int get_first(
    struct fs *fs, struct caller *c, struct handle *h, struct shared_buf **out)
{
	struct inode *n = h->inode;
	struct shared_buf *kept = entry_fallback(fs, n);
	bool was_removed = n->is_removed;
	int err;

	prefetch_read(fs, c, n);
	err =
	    n->is_pending ? get_open(fs, c, n, out) : value_get(fs, c, n, out);
	if (kept && (err ? n->is_removed
			 : n->is_superseded && !handle_is_writable(h))) {
		shared_buf_unref(*out);
		*out = kept;
		return 0;
	}
	shared_buf_unref(kept);
	/* Only writers have it open, or else its own content is lost. */
	if (!err && n->is_superseded && !handle_is_writable(h) && !n->opens)
		return TALLY_ESTALE;
	if (err == TALLY_ESTALE && may_open_removed(c, n, was_removed))
		err = get_open(fs, c, n, out);
	/* Its content is gone, but the name may have a replacement. */
	return err && n->is_removed ? TALLY_ESTALE : err;
}

static bool defers_truncation(const struct handle *h)
{
	if (h->inode->is_pending)
		return handle_is_writable(h) && (h->flags & O_TRUNC);
	return (h->flags & (O_TRUNC | O_CREAT)) == O_TRUNC;
}

/* A reader joins a view that shows an old value; a writer ends that. The file
 * lock is held. */
static void join_view(struct handle *h)
{
	handle_each(other, h->inode)
	{
		if (other == h || other->view != h->view || !holds_view(other))
			continue;
		if (handle_is_writable(h)) {
			other->keeps_old = false;
		} else {
			handle_set_snapshot(h, other->snapshot);
			h->keeps_old = true;
		}
	}
}

static int finish_open(struct fs *fs, struct caller *c, struct handle *h)
{
	const int err = entry_finish_open(fs, c, h);

	if (err)
		return err;
	inode_lock(h->inode);
	join_view(h);
	inode_unlock(h->inode);
	return 0;
}

/* Return the value that an O_TRUNC finds, or NULL to leave it to the history,
 * which cache/ does not have. */
static struct shared_buf *find_truncated(
    struct fs *fs, const struct caller *c, struct inode *n)
{
	struct caller reader = *c;
	struct shared_buf *found = NULL;
	struct tally_attr last;

	if (n->space == SPACE_CACHE && !n->is_pending &&
	    !value_get(fs, &reader, n, &found))
		return found;
	found = entry_newest_known(fs, n, 0);
	attr_cache_last(n, &last);
	if (!found || attr_is_same_version(&found->attr, &last))
		return found;
	shared_buf_unref(found);
	return NULL;
}

/* Like finish_open(), for an O_TRUNC. The I/O lock is held. */
static int begin_truncation(struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	struct shared_buf *found = find_truncated(fs, c, n);
	const int err = entry_finish_open(fs, c, h);

	if (!err) {
		inode_lock(n);
		truncation_begin(h, found);
		n->kernel.outdated_views |=
		    handle_writer_views(n) & ~inode_view_bit(h->view);
		join_view(h);
		inode_unlock(n);
		truncation_record_path(fs, n);
	}
	shared_buf_unref(found);
	return err;
}

/* An overwrite in place may have come after the kernel's lookup, or after the
 * reader h has fetched its snapshot. From now on, h has a claim. */
static int join_generation(struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	uint64_t size;
	bool is_behind;
	int err;

	inode_lock(n);
	is_behind = !n->is_superseded && handle_reads_old_generation(h);
	inode_unlock(n);
	err = is_behind ? update(fs, c, h, 0) : 0;
	inode_lock(n);
	size = h->snapshot ? h->snapshot->len : 0;
	inode_unlock(n);
	kernel_attr_cover_overwrite(h, size);
	return err;
}

static int open_view(struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	struct shared_buf *first = NULL;
	struct tally_attr attr;
	bool truncates = false;
	int err = value_is_owed(n) ? writeback_sync(fs, c, n) : 0;

	if (!err || !value_is_owed(n))
		err = entry_open(fs, c, h);
	if (err)
		return err;
	h->ops = &value_file_ops;
	h->grants = fs->grants;
	if (defers_truncation(h)) {
		truncates = true;
	} else if ((h->flags & O_CREAT) && !n->is_pending) {
		attr_cache_last(n, &attr);
		first = attr.size
			    ? NULL
			    : shared_buf_copy(tally_bytes(NULL, 0), &attr);
	} else if ((h->flags & O_ACCMODE) != O_WRONLY) {
		err = get_first(fs, c, h, &first);
	}
	handle_set_snapshot(h, first);
	shared_buf_unref(first);
	if (err)
		return err;
	if (!truncates) {
		err = finish_open(fs, c, h);
		return err || handle_is_writable(h) ? err
						    : join_generation(fs, c, h);
	}
	/* A change in flight would settle it without storing it. */
	err = inode_begin_io(c, n);
	if (err)
		return err;
	err = commit_owed(fs, c, n);
	if (!err)
		err = begin_truncation(fs, c, h);
	inode_end_io(n);
	return err;
}

/* Claim the view of a truncation before asking the daemon, so that its readers
 * can finish in the meantime. */
static int value_open(struct fs *fs, struct caller *c, struct handle *h)
{
	const uint64_t claim = (uint64_t) !!(h->flags & O_TRUNC) << h->view;
	int err;

	h->inode->claimed_views |= claim;
	if (claim) /* only a lookup can give other programs another view */
		kernel_name_expire(fs->names, c, h->inode);
	err = open_view(fs, c, h);
	h->inode->claimed_views &= ~claim;
	return err;
}

const struct inode_ops value_ops = {
    .getattr = value_getattr,
    .setattr = entry_setattr,
    .getxattr = entry_getxattr,
    .setxattr = entry_setxattr,
    .choose_view = value_choose_view,
    .open = value_open,
    .rebind = entry_rebind,
    .truncate = value_truncate,
    .commit = value_commit,
    .discard = value_discard,
    .is_unchecked = value_is_owed,
    .retain = value_retain,
    .refresh = value_refresh,
    .advance = value_advance,
};
