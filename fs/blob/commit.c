// SPDX-License-Identifier: Apache-2.0
/* Stores the pending upload of a blob exactly once. A commit expects the
 * revision of its base; after a conflict, the edits are applied to the newer
 * version. */
#include <config.h>

#include "fs/blob/blob_priv.h"

#include <string.h>
#include <sys/param.h>
#include <unistd.h>

#include "fs/blob/chunk_list.h"
#include "fs/blob/incomplete.h"
#include "fs/core/attr_cache.h"
#include "fs/core/truncation.h"
#include "fs/core/writeback.h"
#include "fs/kv/cut.h"
#include "fs/kv/entry.h"

enum {
	CONFLICTS_MS = 60000,   /* how long a commit competes with others */
	BACKOFF_STEP_US = 1000, /* random delay per conflict so far ... */
	BACKOFF_STEPS = 20,     /* ... up to this many */
};

int commit_rebase(struct fs *fs, struct caller *c, struct inode *n)
{
	struct blob *b = blob_of(n);
	struct shared_buf *new;
	int err = blob_fetch_list(fs, c, n, VERIFY_QUORUM, &new);

	if (err)
		return err;
	/* Postponed writes are older than that change, and must not hit it. */
	if (n->file->deferred.is_postponed && b->edits.written.count &&
	    !chunk_list_eq(b->base, new)) {
		shared_buf_unref(new);
		err = tally_fail(&c->msg, TALLY_EIO,
		    "another client changed this blob before the data written to it could be stored");
		return err;
	}
	if (!chunk_list_eq(b->base, new)) {
		struct blob_list list = chunk_list_of(new);
		struct pending *d = pending_new(fs->remote, &list);

		err = edits_rebase(&b->edits, c, b->pending, d);
		if (err) {
			pending_free(d);
			shared_buf_unref(new);
			return err;
		}
		if (pending_size(d) < pending_size(b->pending))
			blob_shrink(fs, n, b->pending, pending_size(d));
		else
			pending_free(b->pending);
		b->pending = d;
		blob_set_dirty(n, true);
	}
	blob_set_base(n, new, false);
	return 0;
}

/* Store a late truncation if that shows what other clients have written. */
static int update_truncation(struct fs *fs, struct caller *c, struct inode *n)
{
	struct caller probe = *c;
	bool has_remainder;

	entry_revalidate(fs, &probe, n);
	inode_lock(n);
	has_remainder =
	    truncation_remainder(n) ||
	    truncation_is_overtaken(&n->file->truncation, &n->attr.last);
	inode_unlock(n);
	return has_remainder ? writeback_commit(fs, c, n) : 0;
}

/* Let a reader see other clients' changes, with or without postponed writes. */
static int update_postponed(struct fs *fs, struct caller *c, struct inode *n)
{
	struct blob *b = blob_of(n);
	int err = b->commit_id[0] ? 0 : commit_rebase(fs, c, n);

	if (err != TALLY_EIO)
		return err;
	writeback_report(fs, c, n, err);
	writeback_discard(fs, n, err);
	return blob_load(fs, c, n, VERIFY_NOTHING);
}

int commit_update_base(struct fs *fs, struct caller *c, struct inode *n)
{
	struct blob *b = blob_of(n);
	const uint64_t grants = fs->grants;
	const bool is_empty = b->edits.truncates && !b->edits.truncated_size;
	int err = 0;

	if (blob_has_late_truncation(n))
		err = update_truncation(fs, c, n);
	else if (n->file->deferred.is_postponed)
		err = update_postponed(fs, c, n);
	else if (!b->commit_id[0] && !is_empty)
		err = commit_rebase(fs, c, n);
	inode_lock(n);
	b->grants = err ? b->grants : grants;
	inode_unlock(n);
	return err;
}

int blob_renew_grants(struct fs *fs, struct caller *c, struct inode *n)
{
	struct shared_buf *list = NULL;
	int err = entry_read(fs, c, n, NULL, false, &list);

	shared_buf_unref(list);
	return err;
}

int commit_renew_base(struct fs *fs, struct caller *c, struct inode *n)
{
	int err = blob_renew_grants(fs, c, n);

	/* After an unknown outcome, the newest version may contain
	 * the edits. */
	return err || blob_of(n)->commit_id[0] ? err : commit_rebase(fs, c, n);
}

static int upload(
    struct fs *fs, struct caller *c, struct inode *n, struct blob_list *out)
{
	struct blob *b = blob_of(n);
	int err = pending_upload(b->pending, c, out);

	if (!pending_lacks_base(err))
		return err;
	err = commit_renew_base(fs, c, n);
	return err ? err : pending_upload(b->pending, c, out);
}

static int send_commit(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_at *at, const struct remote_commit *m,
    struct tally_attr *out)
{
	int err = remote_commit(fs->remote, c, at, m, out);

	if (err == TALLY_EACCES && !blob_renew_grants(fs, c, n))
		err = remote_commit(fs->remote, c, at, m, out);
	return err;
}

static bool is_stored_empty(const struct blob *b)
{
	return b->base && !b->base->attr.size;
}

/* Return true if err does not show whether this attempt at a write, or an
 * earlier one with the same idempotency key, has taken effect. */
static bool leaves_outcome_open(int err)
{
	switch (err) {
	case TALLY_EUNKNOWN:
	case TALLY_EINTR:
	case TALLY_ENOQUORUM:
	case TALLY_EBUSY:
	case TALLY_ERATE:
	case TALLY_ENOMEM:
		return true;
	default:
		return false;
	}
}

/* Before repeating a commit of unknown outcome, check that it cannot be applied
 * twice. Otherwise discard the changes, and return TALLY_EUNKNOWN. */
static int check_repeatable(struct fs *fs, struct caller *c, struct inode *n)
{
	struct blob *b = blob_of(n);
	struct shared_buf *now;
	int err = remote_check_repeatable(fs->remote, c, b->sent_ms);

	if (err != TALLY_ENODATA)
		return err;
	err = blob_fetch_list(fs, c, n, VERIFY_QUORUM, &now);
	if (err)
		return err;
	b->is_in_doubt = now != b->base;
	shared_buf_unref(now);
	if (!b->is_in_doubt) { /* the blob has not changed */
		b->commit_id[0] = '\0';
		return 0;
	}
	writeback_discard(fs, n, TALLY_EUNKNOWN);
	return TALLY_EUNKNOWN;
}

static int try_commit(struct fs *fs, struct caller *c, struct inode *n)
{
	struct blob *b = blob_of(n);
	bool replaces = b->edits.truncates && !b->edits.truncated_size &&
			!blob_has_late_truncation(n);
	struct remote_commit m = {.in_place = !b->is_replacement,
	    .id = b->commit_id,
	    .attempts = &b->attempts};
	struct tally_attr attr;
	struct remote_at at = {0};
	int err = 0;

	/* The first content of a small file needs only one round trip. */
	if (!is_stored_empty(b) || !pending_inline(b->pending, &m))
		err = upload(fs, c, n, &m.list);
	m.revision = replaces ? 0 : b->base->attr.revision;
	if (!err && b->is_in_doubt)
		err = check_repeatable(fs, c, n);
	if (!err)
		err = entry_address(fs, n, NULL, &at);
	if (err)
		return err;
	if (!b->is_in_doubt) {
		b->sent_ms = tally_clock_mono_ms();
		b->attempts = (struct tally_attempts){
		    .rollbacks = remote_rollbacks(fs->remote)};
	}
	if (!b->commit_id[0])
		remote_new_id(fs->remote, b->commit_id);
	attr_cache_set_replacing(n, b->is_replacement);
	err = send_commit(fs, c, n, &at, &m, &attr);
	if (!err) {
		entry_changed(fs, c, n, &attr);
		err = blob_set_base_to_list(n, &m.list, &attr);
		incomplete_update(fs->incomplete, n->ino, b->base);
	}
	attr_cache_set_replacing(n, false);
	b->is_in_doubt |= err == TALLY_EUNKNOWN || err == TALLY_EINTR;
	/* Until the outcome is known, a retry needs the same idempotency key,
	 * or it could append the same bytes again. */
	if (!leaves_outcome_open(err))
		b->commit_id[0] = '\0';
	b->is_in_doubt &= b->commit_id[0] != '\0';
	return entry_check(fs, c, n, &at, err);
}

/* --- conflicts */

/* Set *out to whether the content "all" begins with the version "found". */
static int compare_start(struct fs *fs, struct caller *c,
    const struct blob_list *found, const struct blob_list *list,
    struct pending *all, bool *out)
{
	const uint64_t whole = found->size / BLOB_CHUNK;
	const size_t len = found->size % BLOB_CHUNK;
	struct tally_buf before = tally_buf(BLOB_CHUNK),
			 now = tally_buf(BLOB_CHUNK);
	struct pending *old;
	int err;

	*out = !whole ||
	       memcmp(found->hashes, list->hashes, whole * BLOB_HASH_LEN) == 0;
	if (!*out || !len)
		return 0;
	old = pending_new(fs->remote, found);
	err = pending_read(old, c, whole * BLOB_CHUNK, len, &before);
	if (!err)
		err = pending_read(all, c, whole * BLOB_CHUNK, len, &now);
	*out = tally_bytes_eq(tally_buf_bytes(&before), tally_buf_bytes(&now));
	pending_free(old);
	tally_buf_fini(&before);
	tally_buf_fini(&now);
	return err;
}

/* Make the newest version the base of a late truncation, and the buffer what is
 * to remain of it (kv/cut.h). *out_is_needed is false if that is all of it. */
static int rebase_truncation(struct fs *fs, struct caller *c, struct inode *n,
    bool is_first, bool *out_is_needed)
{
	const struct file_truncation *t = &n->file->truncation;
	const struct blob_list found = chunk_list_of(t->content);
	struct edits later = {.appends = true, .append_offset = found.size};
	struct blob *b = blob_of(n);
	struct pending *rest;
	struct shared_buf *new;
	struct blob_list list;
	bool is_done;
	int err = blob_fetch_list(fs, c, n, VERIFY_QUORUM, &new);

	if (err)
		return err;
	list = chunk_list_of(new);
	rest = pending_new(fs->remote, &list);
	is_done = !found.size || truncation_is_overtaken(t, &new->attr);
	if (!is_done && is_first)
		err = cut_check_done(fs, c, n, &new->attr, &is_done);
	*out_is_needed = !is_done;
	if (!err && *out_is_needed)
		err = compare_start(fs, c, &found, &list, rest, out_is_needed);
	if (!err && *out_is_needed) {
		struct pending *all = rest;

		rest = pending_new(fs->remote, &(struct blob_list){0});
		err = edits_rebase(&later, c, all, rest);
		pending_free(all);
	}
	if (err) {
		pending_free(rest);
		shared_buf_unref(new);
		return err;
	}
	pending_free(b->pending);
	b->pending = rest;
	/* Other late truncations must see that their bytes have moved. */
	b->is_replacement |= pending_size(rest) > 0;
	blob_set_dirty(n, true);
	blob_set_base(n, new, false);
	return 0;
}

static int commit_again(
    struct fs *fs, struct caller *c, struct inode *n, bool is_first)
{
	bool is_needed = true;
	int err;

	if (blob_has_late_truncation(n))
		err = rebase_truncation(fs, c, n, is_first, &is_needed);
	else
		err = commit_rebase(fs, c, n);
	return err || !is_needed ? err : try_commit(fs, c, n);
}

int commit_pending(struct fs *fs, struct caller *c, struct inode *n)
{
	tally_msec until = tally_clock_mono_ms() + CONFLICTS_MS +
			   remote_patience_ms(fs->remote);
	int err = try_commit(fs, c, n);

	for (unsigned conflicts = 0; err == TALLY_EPRECOND; conflicts++) {
		if (tally_clock_mono_ms() > until)
			return tally_fail(&c->msg, TALLY_EBUSY,
			    "other clients change this blob too often; take a lock");
		if (conflicts)
			(void)usleep(
			    (useconds_t)(tally_clock_mono_ns() %
					 (MIN(conflicts,
					      (unsigned)BACKOFF_STEPS) *
					     BACKOFF_STEP_US)));
		err = commit_again(fs, c, n, conflicts == 0);
	}
	return err;
}
