// SPDX-License-Identifier: Apache-2.0
/* Recording and trimming of the history; see history.h for its invariants.
 *
 * The cluster's state and one tenant's account are cached while a log entry is
 * applied, so that a batch of commands writes them once. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <string.h>
#include <sys/param.h>

#include "base/clock.h"

enum {
	/* LMDB's node header and the checksum, for a change and for a pack that
	 * holds only its version, and that pack. */
	CHANGE_OVERHEAD = 2 * (10 + STORE_CHECKSUM_LEN) + 15,
	DELTA_SHARED_MIN = 64, /* bytes that a delta must save */
	/* A whole value ends a chain of deltas after this many of its bytes per
	 * version, or after so many deltas that move a long suffix. */
	CHAIN_BYTES_PER_DELTA = 64,
	CHAIN_MOVES_MAX = 256,
	CHAIN_SUFFIX_SHORT = 4096,
	TRIM_SLACK_MAX = 64 << 10, /* bytes freed beyond the need */
	TRIM_STEP = 1024, /* changes per log entry, beyond twice its own */
	SHED_SKIPS_PER_WORK = 8, /* changes that are only read */
	/* A new cluster is known to have been empty for this long. */
	EMPTY_BEFORE_S = 10,
};

static const struct tally_bytes none = {NULL, 0};

/* --- the cache */

static int put_scratch(struct fsm_ctx *c, struct tally_bytes key)
{
	const struct tally_buf *b = &c->fsm->history.encoded;

	return b->err ? TALLY_ENOMEM
		      : store_put(c->txn, STORE_HISTORY, key,
			    tally_buf_bytes(b), none);
}

static int account_flush(struct fsm_ctx *c)
{
	struct fsm_history *h = &c->fsm->history;
	uint8_t key[HISTORY_TENANT_KEY_LEN];

	if (!h->is_account_dirty)
		return 0;
	h->is_account_dirty = false;
	tally_buf_reset(&h->encoded);
	history_account_encode(&h->account, &h->encoded);
	return put_scratch(
	    c, history_tenant_key(key, HISTORY_TAG_ACCOUNT, h->tenant));
}

int fsm_history_flush(struct fsm_ctx *c)
{
	struct fsm_history *h = &c->fsm->history;
	int err = account_flush(c);

	if (err || !h->is_state_dirty)
		return err;
	h->is_state_dirty = false;
	tally_buf_reset(&h->encoded);
	history_state_encode(&h->state, &h->encoded);
	return put_scratch(c, HISTORY_STATE_KEY);
}

void fsm_history_forget(struct fsm *f)
{
	struct fsm_history *h = &f->history;

	h->has_state = h->is_state_dirty = h->is_account_dirty = false;
	h->tenant = 0;
}

int fsm_history_load(struct fsm_ctx *c)
{
	struct fsm_history *h = &c->fsm->history;
	const uint64_t revision = store_state(c->txn)->revision;
	int err = h->has_state ? 0 : history_state_get(c->txn, &h->state);

	if (err == TALLY_ENOTFOUND) {
		h->state = history_state_new(revision,
		    c->file_time_ns -
			(revision ? 0 : (int64_t)EMPTY_BEFORE_S * NS_PER_S));
		h->is_state_dirty = true;
		err = 0;
	}
	c->fsm->meter.has_history |= !err;
	h->has_state = !err;
	return err;
}

int fsm_history_select(struct fsm_ctx *c, uint32_t tenant)
{
	struct fsm_history *h = &c->fsm->history;
	struct tally_bytes gaps;
	int err = fsm_history_load(c);

	if (err || h->tenant == tenant)
		return err;
	err = account_flush(c);
	h->tenant = 0;
	if (!err)
		err = history_account_get(c->txn, tenant, &h->account);
	if (!err)
		err = history_gaps_get(c->txn, tenant, &gaps);
	if (err)
		return err;
	tally_buf_reset(&h->gaps);
	tally_buf_put(&h->gaps, gaps.p, gaps.len);
	h->tenant = tenant;
	return h->gaps.err ? TALLY_ENOMEM : 0;
}

void fsm_history_charge(struct fsm_history *h, uint64_t *counter, int64_t bytes)
{
	if (bytes < 0 && (uint64_t)-bytes > *counter)
		bytes = -(int64_t)*counter;
	*counter += (uint64_t)bytes;
	h->state.bytes += (uint64_t)bytes;
	if (counter == &h->account.chunk_bytes)
		h->state.chunk_bytes += (uint64_t)bytes;
	h->is_account_dirty = h->is_state_dirty = true;
}

/* --- recording */

/* Return how many bytes a and b share at their start (direction 1) or before
 * their end (direction -1), at most max. */
static size_t shared_len(
    const uint8_t *a, const uint8_t *b, ptrdiff_t direction, size_t max)
{
	size_t len = 0;

	for (size_t step = 4096; step; step /= 16)
		while (len + step <= max) {
			const ptrdiff_t at = direction > 0
						 ? (ptrdiff_t)len
						 : -(ptrdiff_t)(len + step);

			if (memcmp(a + at, b + at, step) != 0)
				break;
			len += step;
		}
	return len;
}

/* Reduce a full image to a delta from the next value, if that is worthwhile. */
static void image_reduce(struct history_change *c, struct tally_bytes next)
{
	const struct tally_bytes old = c->before.value;
	const size_t max = MIN(old.len, next.len);
	size_t prefix, suffix;
	uint64_t chain = 1;

	if (max < DELTA_SHARED_MIN)
		return;
	prefix = shared_len(old.p, next.p, 1, max);
	suffix =
	    shared_len(old.p + old.len, next.p + next.len, -1, max - prefix);
	while (chain * CHAIN_BYTES_PER_DELTA < old.len)
		chain *= 2;
	if (old.len != next.len && suffix > CHAIN_SUFFIX_SHORT)
		chain = MIN(chain, CHAIN_MOVES_MAX);
	if (prefix + suffix < DELTA_SHARED_MIN ||
	    c->before.version % chain == 0)
		return;
	c->image = HISTORY_DELTA;
	c->prefix = (uint32_t)prefix;
	c->suffix = (uint32_t)suffix;
	c->before.is_blob = false;
	c->before.value =
	    tally_bytes(old.p + prefix, old.len - prefix - suffix);
}

static void image_omit(struct history_change *c)
{
	c->image = HISTORY_OMITTED;
	c->prefix = c->suffix = 0;
	c->before.is_blob = false;
	c->before.value.len = c->chunks.len = 0;
}

/* Describe was in change, with copies of its strings in copy. */
static int image_make(struct history_change *change, const struct entry *was,
    const struct entry *is, struct tally_buf *copy)
{
	struct entry *e = &change->before;
	size_t chunks_len;
	int err;

	change->image = HISTORY_FULL;
	change->size = entry_size(was);
	*e = *was;
	if (is && was->kind == TALLY_KIND_FILE && is->kind == TALLY_KIND_FILE)
		image_reduce(change, is->value);
	tally_buf_reset(copy);
	err = fsm_history_list_chunks(was, is, copy);
	chunks_len = copy->len;
	tally_buf_put(copy, e->xattrs.p, e->xattrs.len);
	tally_buf_put(copy, e->value.p, e->value.len);
	if (err || !tally_buf_reserve(copy, 1))
		return err ? err : TALLY_ENOMEM;
	change->chunks = tally_bytes(copy->p, chunks_len);
	e->xattrs.p = copy->p + chunks_len;
	e->value.p = e->xattrs.p + e->xattrs.len;
	return 0;
}

int fsm_history_remember(struct fsm_ctx *c, struct history_change *change,
    const struct fsm_entry *cur, const struct entry *e)
{
	struct fsm_history *h = &c->fsm->history;
	int err;

	change->space = c->space;
	if (c->tenant.is_deleting ||
	    (c->space != TALLY_SPACE_KEYS && c->space != TALLY_SPACE_BLOBS)) {
		change->kind = 0;
		return 0;
	}
	err = fsm_history_load(c);
	if (err || !history_is_on(&h->state)) {
		change->kind = 0;
		return err;
	}
	return cur->exists ? image_make(change, &cur->e, e, &h->image) : 0;
}

/* Return the time for a change of the selected tenant. */
static int64_t change_time(struct fsm_ctx *c)
{
	struct history_account *a = &c->fsm->history.account;

	if (a->last_ns - c->file_time_ns > FSM_CLOCK_BACK_NS) {
		a->ambiguous_ns =
		    a->step_revision > a->floor ? c->file_time_ns : 0;
		a->step_revision = c->revision;
		a->step_ns = a->last_ns = c->file_time_ns;
	}
	a->last_ns = MAX(a->last_ns, c->file_time_ns);
	return a->last_ns;
}

/* Omit the contents if the revision has retained as much as it may. */
static int change_bound(struct fsm_ctx *c, struct history_change *change)
{
	const uint64_t len = change->before.value.len + change->chunks.len;
	uint64_t chunk_bytes;
	int err = fsm_history_chunks_cost(c, change->chunks, &chunk_bytes);

	if (err || !len || change->before.kind != TALLY_KIND_FILE)
		return err;
	if (c->retained.record_bytes + len > fsm_history_records_max(c->fsm) ||
	    c->retained.record_bytes + c->retained.chunk_bytes + len +
		    chunk_bytes >
		fsm_history_revision_max(c->fsm))
		image_omit(change);
	else
		c->retained.chunk_bytes += chunk_bytes;
	return 0;
}

int64_t fsm_history_change_charge(size_t path_len, size_t record_len)
{
	return (int64_t)(CHANGE_OVERHEAD + HISTORY_CHANGE_KEY_LEN + record_len +
			 ENTRY_KEY_HEAD_LEN + path_len);
}

static int change_store(struct fsm_ctx *c, const struct history_change *change)
{
	struct fsm_history *h = &c->fsm->history;
	uint8_t key[HISTORY_CHANGE_KEY_LEN], path[ENTRY_KEY_MAX];
	int64_t bytes;
	int err;

	tally_buf_reset(&h->encoded);
	history_change_encode(change, &h->encoded);
	if (h->encoded.err)
		return TALLY_ENOMEM;
	bytes = fsm_history_change_charge(change->path.len, h->encoded.len);
	err = store_insert(c->txn, STORE_HISTORY,
	    history_change_key(key, h->tenant, change->id),
	    tally_buf_bytes(&h->encoded));
	if (!err)
		err = history_index_put(c->txn,
		    entry_key(path, change->space, h->tenant, change->path),
		    (struct history_version){
			change->id, change->kind, change->image});
	if (change->image == HISTORY_OMITTED)
		h->account.omitted_revision =
		    MAX(h->account.omitted_revision, change->id.revision);
	h->account.changes++;
	h->state.changes++;
	if (!h->state.oldest_ns || change->time_ns < h->state.oldest_ns)
		h->state.oldest_ns = change->time_ns;
	fsm_history_charge(h, &h->account.record_bytes, bytes);
	c->retained.record_bytes += (uint64_t)bytes;
	c->fsm->meter.history_bytes += (uint64_t)bytes;
	c->fsm->meter.history_changes++;
	return err ? err : fsm_history_reference(c, change->chunks, 1);
}

int fsm_history_add(struct fsm_ctx *c, struct history_change *change)
{
	struct fsm_history *h = &c->fsm->history;
	int err = change->kind ? fsm_history_select(c, c->tenant.id) : 0;

	if (err || !change->kind ||
	    history_gaps_until(tally_buf_bytes(&h->gaps), change->path) ==
		HISTORY_EXCLUDED)
		return err;
	tally_assert(c->revision);
	change->id = (struct history_id){c->revision, c->retained.changes++};
	change->command = (uint8_t)c->command;
	change->first_batch = c->first_batch;
	change->time_ns = change_time(c);
	if (c->command != CMD_EXPIRE)
		change->author = (struct history_author){
		    .uid = c->caller.node.len ? c->caller.author_uid
					      : c->caller.uid,
		    .key_id = c->caller.key_id,
		    .name = c->caller.name,
		    .node = c->caller.node};
	/* The later changes of the new path retain the chunks. */
	if (change->kind == HISTORY_MOVE_OUT &&
	    history_gaps_until(tally_buf_bytes(&h->gaps), change->other) !=
		HISTORY_EXCLUDED)
		change->chunks.len = 0;
	err = c->retained.is_planned ? 0 : change_bound(c, change);
	return err ? err : change_store(c, change);
}

/* --- trimming */

/* Delete a change, at which the cursor is unless that is NULL. len is the
 * length of its record in that case. Its version remains in the index. */
static int record_remove(struct fsm_ctx *c, const struct history_change *change,
    struct store_iter *it, size_t len)
{
	struct fsm_history *h = &c->fsm->history;
	uint8_t buf[HISTORY_CHANGE_KEY_LEN];
	const struct tally_bytes key =
	    history_change_key(buf, h->tenant, change->id);
	int err;

	tally_buf_reset(&h->image);
	tally_buf_put(&h->image, change->chunks.p, change->chunks.len);
	if (h->image.err)
		return TALLY_ENOMEM;
	err = it ? store_iter_del(it)
		 : store_remove(c->txn, STORE_HISTORY, key, &len);
	if (err)
		return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
	h->account.changes--;
	h->state.changes--;
	h->state.removed++;
	fsm_history_charge(h, &h->account.record_bytes,
	    -fsm_history_change_charge(change->path.len, len));
	return fsm_history_reference(c, tally_buf_bytes(&h->image), -1);
}

/* Likewise, with its version. Only trimming uses a cursor. */
static int change_remove(struct fsm_ctx *c, const struct history_change *change,
    struct store_iter *it, size_t len)
{
	uint8_t buf[ENTRY_KEY_MAX];
	const struct tally_bytes key =
	    entry_key(buf, change->space, c->fsm->history.tenant, change->path);
	const int err = record_remove(c, change, it, len);

	return err ? err
		   : history_index_remove(c->txn, key, change->id, it != NULL);
}

int fsm_history_remove(struct fsm_ctx *c, const struct history_change *change)
{
	return change_remove(c, change, NULL, 0);
}

int fsm_history_omit(struct fsm_ctx *c, const struct history_change *change)
{
	struct fsm_history *h = &c->fsm->history;
	struct tally_buf *copy = &c->fsm->value;
	struct history_change bare = *change;
	uint8_t key[HISTORY_CHANGE_KEY_LEN];
	int err;

	if (change->before.kind != TALLY_KIND_FILE ||
	    (!change->before.xattrs.len &&
		(!change->size || change->image == HISTORY_OMITTED)))
		return 0;
	image_omit(&bare);
	bare.before.xattrs.len = 0;
	tally_buf_reset(copy);
	history_change_encode(&bare, copy);
	err = copy->err ? TALLY_ENOMEM
			: history_change_decode(
			      history_change_key(key, h->tenant, change->id),
			      tally_buf_bytes(copy), &bare);
	if (err || (err = record_remove(c, change, NULL, 0)))
		return err;
	h->state.removed--;
	return change_store(c, &bare);
}

int fsm_history_drop_oldest(struct fsm_ctx *c, uint64_t bytes, int64_t *work)
{
	struct fsm_history *h = &c->fsm->history;
	const uint64_t before = h->state.bytes;
	uint8_t buf[HISTORY_TENANT_KEY_LEN];
	const struct tally_bytes prefix =
	    history_tenant_key(buf, HISTORY_TAG_CHANGE, h->tenant);
	struct history_change oldest;
	struct tally_bytes key, raw;
	struct store_iter *it;
	bool must_seek = true;
	int err = store_iter_open(c->txn, STORE_HISTORY, &it);

	if (err)
		return err;
	store_iter_limit(it, prefix);
	do {
		err = must_seek ? store_iter_seek(it, prefix, &key, &raw)
				: store_iter_next(it, &key, &raw);
		if (err || (err = history_change_decode(key, raw, &oldest)))
			break;
		h->account.floor = oldest.id.revision;
		h->account.floor_ns = oldest.time_ns;
		*work -= fsm_history_work(&oldest);
		/* Releasing chunks modifies the cursor's database. */
		must_seek = oldest.chunks.len;
		err = change_remove(c, &oldest, it, raw.len);
	} while (!err && *work > 0 && before - h->state.bytes < bytes);
	store_iter_close(it);
	return err;
}

/* A revert or restore has promised that it can be undone (undo.h). */
bool fsm_history_may_shed(const struct history_change *change)
{
	return change->chunks.len && change->command != CMD_REVERT &&
	       change->command != CMD_RESTORE &&
	       change->command != CMD_RESTORE_COMMIT;
}

/* Omit the selected tenant's oldest blob contents until so many bytes are freed
 * or *work is used up. Returns TALLY_ENOTFOUND if there are no more. Each
 * change is examined only once in its life. */
static int shed_blobs(struct fsm_ctx *c, uint64_t bytes, int64_t *work)
{
	struct fsm_history *h = &c->fsm->history;
	struct history_account *a = &h->account;
	const uint64_t goal = h->state.bytes - MIN(bytes, h->state.bytes);
	struct history_change change;
	int err = 0;

	for (unsigned seen = 1; !err && *work > 0 && h->state.bytes > goal &&
				!(err = history_change_seek(c->txn, h->tenant,
				      a->shed_from, &change));
	     seen++) {
		a->shed_from = change.id;
		a->shed_from.number++;
		h->is_account_dirty = true;
		*work -= seen % SHED_SKIPS_PER_WORK == 0;
		if (!fsm_history_may_shed(&change))
			continue;
		a->shed_ns = change.time_ns;
		h->state.shed_ns = MAX(h->state.shed_ns, change.time_ns);
		*work -= fsm_history_work(&change);
		err = fsm_history_omit(c, &change);
	}
	return err;
}

/* Free so many bytes of the selected tenant's history. One old version of a
 * large file can outweigh all changes of keys, so such contents go first. */
static int free_bytes(struct fsm_ctx *c, uint64_t bytes, int64_t *work)
{
	struct fsm_history *h = &c->fsm->history;
	const uint64_t before = h->state.bytes;
	int err = shed_blobs(c, bytes, work);

	/* The caller decides whether what was freed is enough. */
	if (err != TALLY_ENOTFOUND || h->state.bytes < before)
		return err == TALLY_ENOTFOUND ? 0 : err;
	h->account.cause = HISTORY_BY_BYTES;
	err = fsm_history_drop_oldest(c, bytes, work);
	h->state.cut_ns = MAX(h->state.cut_ns, h->account.floor_ns);
	return err;
}

static uint64_t account_bytes(const struct history_account *a)
{
	return a->record_bytes + a->chunk_bytes;
}

/* Select the tenant with the largest history, and get the size of the next. */
static int select_largest(struct fsm_ctx *c, uint64_t *out_second)
{
	const uint8_t tag = HISTORY_TAG_ACCOUNT;
	struct tally_bytes key, raw;
	struct history_account a;
	struct store_iter *it;
	uint32_t tenant = 0;
	uint64_t most = 0;
	int err = account_flush(c);

	*out_second = 0;
	if (err)
		return err;
	for (err = store_iter_start(
		 c->txn, STORE_HISTORY, tally_bytes(&tag, 1), &it, &key, &raw);
	     !err && !(err = history_account_decode(raw, &a));
	     err = store_iter_next(it, &key, &raw)) {
		*out_second = MAX(*out_second, MIN(most, account_bytes(&a)));
		if (account_bytes(&a) > most && a.changes) {
			most = account_bytes(&a);
			tenant = get_be32(key.p + 1);
		}
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND && tenant ? fsm_history_select(c, tenant)
						: err;
}

/* A rollback empties the cache, but earlier commands of the log entry may have
 * added to the history. */
static int reload_state(struct fsm_ctx *c)
{
	struct fsm_history *h = &c->fsm->history;
	int err;

	if (h->has_state || !c->fsm->meter.has_history)
		return 0;
	err = history_state_get(c->txn, &h->state);
	h->has_state = !err;
	return err;
}

int fsm_history_trim(struct fsm_ctx *c)
{
	struct fsm_history *h = &c->fsm->history;
	int err = reload_state(c); /* before the limit, which depends on it */
	const uint64_t limit = history_max_bytes(&h->state);
	const uint64_t slack = MIN(limit / 64, TRIM_SLACK_MAX);
	int64_t work = TRIM_STEP + 2 * (int64_t)c->fsm->meter.history_changes;
	uint64_t second;

	while (!err && h->has_state && h->state.bytes > limit && work-- > 0) {
		uint64_t most;

		err = select_largest(c, &second);
		if (err)
			break;
		most = account_bytes(&h->account);
		err = free_bytes(c,
		    slack +
			MIN(h->state.bytes - limit, most - MIN(most, second)),
		    &work);
		if (err == TALLY_ENOTFOUND && second)
			err = 0;
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}
