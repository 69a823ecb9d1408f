// SPDX-License-Identifier: Apache-2.0
/* Builds a segment from the journal in a node's store. */
#include <config.h>

#include "repo/journal/segment_priv.h"

#include <inttypes.h>
#include <sys/param.h>

#include "blob/chunk.h"
#include "repo/journal/difference.h"
#include "repo/lock.h"

enum {
	/* Before compression. A buffer of 4 MiB then has room for the last
	 * revision too, unless that is large. */
	SEGMENT_BYTES = (4 << 20) - (64 << 10),
	/* A larger revision is split into frames. Any single effect fits. */
	PART_BYTES = 6 << 20,
	TAKE_BYTES = 256 << 10,
};

/* A window into the local journal. */
struct window {
	struct store_txn *txn;
	struct journal_position position; /* of its end */
	struct tally_buf bytes;
	size_t consumed;
	struct tally_errmsg *msg;
};

struct building {
	struct repo *repo;
	const struct timeline_id *id;
	const struct repo_origin *origin;
	struct segment *segment;
	struct window window;
	struct tally_buf raw; /* the next frame */
	struct tally_buf body;
	struct tally_buf hashes; /* of the chunks that it introduces */
	struct tally_errmsg *msg;
};

/* --- the local journal */

static int unreadable(struct tally_errmsg *msg, int err)
{
	return tally_fail(msg, err == TALLY_ECORRUPT ? TALLY_ENODATA : err,
	    "cannot read the local journal: %s", tally_err_text(err));
}

/* Get the next len bytes, or fewer at the end. They remain valid until the next
 * call. */
static int window_peek(struct window *w, size_t len, struct tally_reader *out)
{
	int err = 0;

	if (w->bytes.len - w->consumed < len) {
		if (w->consumed)
			tally_buf_drop(&w->bytes, w->consumed);
		w->consumed = 0;
		err = store_journal_read(w->txn, &w->position, len, &w->bytes);
	}
	len = MIN(len, w->bytes.len - w->consumed);
	*out = tally_reader(len ? w->bytes.p + w->consumed : NULL, len);
	return err ? unreadable(w->msg, err) : 0;
}

/* Consume len bytes, and append them to copy unless it is NULL. */
static int window_take(struct window *w, size_t len, struct tally_buf *copy)
{
	while (len) {
		struct tally_reader in;
		int err = window_peek(w, MIN(len, TAKE_BYTES), &in);

		if (err || !in.left)
			return err ? err : unreadable(w->msg, TALLY_ECORRUPT);
		if (copy)
			tally_buf_put(copy, in.p, in.left);
		w->consumed += in.left;
		len -= in.left;
	}
	return 0;
}

struct head {
	struct journal_revision r; /* its revision is 0 at the end */
	size_t len, effects_len;
};

/* Move to the first record of this revision or a later one. */
static int window_seek(struct window *w, uint64_t revision, struct head *out)
{
	for (;;) {
		struct tally_reader in;
		int err = window_peek(w, JOURNAL_HEAD_MAX, &in);

		out->len = in.left;
		if (err || journal_next_head(&in, &out->r, &out->effects_len)) {
			out->r.revision = 0;
			return err;
		}
		out->len -= in.left;
		if (out->r.revision >= revision ||
		    (err = window_take(w, out->len + out->effects_len, NULL)))
			return err;
	}
}

static int window_open(struct window *w, struct store *store, uint64_t revision,
    struct tally_errmsg *msg)
{
	int err;

	*w = (struct window){.position.revision = revision, .msg = msg};
	tally_buf_init(&w->bytes, FRAME_RAW_MAX);
	err = store_begin_read(store, &w->txn);
	return err ? tally_fail(msg, err, "cannot read the store: %s",
			 tally_err_text(err))
		   : 0;
}

static void window_close(struct window *w)
{
	store_abort(w->txn);
	tally_buf_fini(&w->bytes);
}

/* A store that merely lags has an earlier clock than the archive. */
int segment_check_history(struct store *store, uint64_t revision,
    tally_nsec clock_ns, bool is_exact, struct tally_errmsg *msg)
{
	struct window w;
	struct head h;
	bool has_diverged = false;
	int err = window_open(&w, store, revision, msg);

	if (!err && store_state(w.txn)->revision < revision)
		has_diverged = store_state(w.txn)->clock_ns > clock_ns;
	else if (!err && revision && !(err = window_seek(&w, revision, &h)) &&
		 h.r.revision == revision)
		has_diverged = is_exact ? h.r.clock_ns != clock_ns
					: h.r.clock_ns > clock_ns;
	if (err == TALLY_ENODATA) /* a corrupt journal proves nothing */
		err = 0;
	window_close(&w);
	return has_diverged ? TALLY_ESTALE : err;
}

/* --- frames */

/* Copy effects. Each new chunk either receives its difference, or becomes a
 * reference to an object. */
static int copy_effects(struct building *b, struct differ *d,
    struct tally_reader in, struct tally_buf *out)
{
	tally_buf_reset(out);
	while (in.left) {
		const uint8_t *start = in.p;
		struct journal_effect e;

		if (journal_next_effect(&in, &e))
			return TALLY_ECORRUPT;
		if (!journal_is_about_chunk(&e)) {
			tally_buf_put(out, start, (size_t)(in.p - start));
			continue;
		}
		if (e.kind == JOURNAL_RENAMED)
			continue;
		if (job_is_cancelled(b->repo->opts.progress))
			return TALLY_EINTR;
		differ_convert(d, &e);
		if (e.kind == JOURNAL_CHUNK)
			tally_buf_put(&b->hashes, e.key.p, e.key.len);
		journal_encode_chunk(out, &e);
	}
	return out->err ? out->err : b->hashes.err;
}

/* Add the revisions in b->raw to the body. If their differences fill the
 * frame, the segment ends earlier than planned. */
static int flush(struct building *b)
{
	struct tally_reader in = tally_reader(b->raw.p, b->raw.len);
	struct tally_buf effects = tally_buf(FRAME_RAW_MAX);
	struct tally_buf frame = tally_buf(FRAME_RAW_MAX);
	struct differ *d = NULL;
	int err = b->raw.err;

	(void)tally_buf_reserve(&frame, b->raw.len);
	if (!err)
		err = differ_new(b->origin, tally_buf_bytes(&b->raw), &d);
	while (!err && in.left && !differ_is_full(d)) {
		struct journal_revision r;

		if ((err = journal_next_revision(&in, &r)) ||
		    (err = copy_effects(b, d, r.effects, &effects)))
			break;
		r.effects = tally_reader(effects.p, effects.len);
		journal_encode_revision_head(&frame, &r);
		tally_buf_put(&frame, effects.p, effects.len);
		err = frame.err;
		b->segment->last = r.revision;
		b->segment->time_ns = r.time_ns;
		b->segment->clock_ns = r.clock_ns;
	}
	differ_free(d);
	err = err ? unreadable(b->msg, err)
		  : segment_add_frame(b->repo, b->id, b->segment,
			tally_buf_bytes(&frame), &b->body, b->msg);
	tally_buf_fini(&effects);
	tally_buf_fini(&frame);
	tally_buf_reset(&b->raw);
	return err;
}

/* Write a large revision as one frame per part. The caller flushes the last. */
static int split(struct building *b, struct head h)
{
	uint8_t key_id[UINT8_MAX], tenant[UINT8_MAX];
	struct journal_revision *r = &h.r;
	int err = 0;

	r->key_id.p = memcpy(key_id, r->key_id.p, r->key_id.len);
	r->tenant.p = memcpy(tenant, r->tenant.p, r->tenant.len);
	b->window.consumed += h.len;
	while (!err && h.effects_len) {
		struct tally_reader in;
		struct journal_effect e;

		if ((err = window_peek(
			 &b->window, MIN(h.effects_len, PART_BYTES), &in)))
			break;
		/* The window usually ends within an effect. */
		r->effects = tally_reader(in.p, 0);
		while (in.left && !journal_next_effect(&in, &e))
			r->effects.left = (size_t)(in.p - r->effects.p);
		if (!r->effects.left)
			return unreadable(b->msg, TALLY_ECORRUPT);
		journal_encode_revision_head(&b->raw, r);
		h.effects_len -= r->effects.left;
		err = window_take(&b->window, r->effects.left, &b->raw);
		if (!err && h.effects_len)
			err = flush(b);
	}
	return err;
}

/* Collect consecutive revisions, or a single large one. */
static int fill(struct building *b, uint64_t *out_next)
{
	struct segment *s = b->segment;
	struct head h = {.len = 0};
	int err = 0;

	/* A buffer that grows leaves its smaller copies in the heap. */
	(void)tally_buf_reserve(&b->raw, SEGMENT_BYTES);
	s->last = s->first - 1;
	while (!err && b->raw.len < SEGMENT_BYTES) {
		err = window_seek(&b->window, s->last + 1, &h);
		if (err || h.r.revision != s->last + 1)
			break;
		/* A large revision needs a segment of its own. */
		if (h.effects_len > PART_BYTES && s->last >= s->first)
			break;
		s->last++;
		if (h.effects_len > PART_BYTES)
			return split(b, h);
		err = window_take(&b->window, h.len + h.effects_len, &b->raw);
	}
	if (err || s->last >= s->first)
		return err;
	if (h.r.revision)
		*out_next = h.r.revision;
	return tally_fail(b->msg, TALLY_ENODATA,
	    "revision %" PRIu64 " is not in the local journal", s->first);
}

/* --- chunks */

static int put_chunk(
    struct building *b, const uint8_t *hash, struct tally_buf *repaired)
{
	struct repo *r = b->repo;
	struct repo_name name;
	struct chunk_ref ref;
	uint64_t size = 0;
	int err = chunk_ref_init(r, b->id, hash, &ref, b->msg);

	name = chunk_ref_name(b->id, &ref);
	if (!err && repo_is_corrupt(r, name.s))
		tally_buf_put(repaired, &ref, sizeof(ref));
	else if (!err)
		err = object_stat(r->objects, name.s, &size, b->msg);
	ref.size = (uint32_t)size;
	if (err == TALLY_ENOTFOUND || (!err && size <= FRAME_HEAD_LEN))
		err = repo_put_blob_chunk(
		    r, b->id, b->origin, hash, &ref, b->msg);
	tally_buf_put(&b->segment->chunks, &ref, sizeof(ref));
	return err ? err : repo_lock_renew(r->lock, b->msg);
}

/* Store the chunks that the timeline lacks. The caller holds a lock. */
static int put_chunks(struct building *b)
{
	struct tally_buf repaired = tally_buf(SIZE_MAX);
	int err = 0;

	tally_assert(b->repo->lock);
	tally_buf_reset(&b->segment->chunks);
	for (size_t at = 0; !err && at < b->hashes.len; at += BLOB_HASH_LEN)
		err = put_chunk(b, b->hashes.p + at, &repaired);
	if (err) /* retain the progress for the next attempt */
		(void)!object_sync(b->repo->objects, NULL);
	else
		err = object_sync(b->repo->objects, b->msg);
	for (size_t i = 0; !err && i < chunk_refs_count(&repaired); i++)
		repo_record_corruption(b->repo, b->id,
		    chunk_ref_name(b->id, chunk_refs_at(&repaired, i)).s, 0);
	tally_buf_fini(&repaired);
	chunk_refs_sort(&b->segment->chunks);
	return err;
}

static int store_with_chunks(struct building *b)
{
	struct repo_lock lock;
	int err = repo_lock(b->repo, b->id, false, &lock, b->msg);

	b->hashes.len = BLOB_HASH_LEN *
			chunk_sort(b->hashes.p, b->hashes.len / BLOB_HASH_LEN);
	if (!err)
		err = repo_load_corruption(b->repo, b->msg);
	if (!err)
		err = put_chunks(b);
	if (!err)
		err = segment_create(b->repo, b->id, b->segment,
		    tally_buf_bytes(&b->body), b->msg);
	/* If the lock has lapsed, the collector may have deleted chunks. */
	while (!err && !(err = repo_lock_renew(&lock, b->msg)) &&
	       lock.has_lapsed) {
		lock.has_lapsed = false;
		err = put_chunks(b);
	}
	repo_unlock(&lock);
	return err;
}

int segment_append(struct repo *r, const struct timeline_id *t,
    const struct repo_origin *origin, struct segment *s, uint64_t *out_next,
    struct tally_errmsg *msg)
{
	struct building b = {
	    .repo = r, .id = t, .origin = origin, .segment = s, .msg = msg};
	int err = window_open(&b.window, origin->store, s->first, msg);

	tally_buf_init(&s->chunks, SIZE_MAX);
	tally_buf_init(&b.raw, FRAME_RAW_MAX);
	tally_buf_init(&b.body, FRAME_RAW_MAX);
	tally_buf_init(&b.hashes, FRAME_RAW_MAX);
	if (!err) {
		*out_next =
		    MAX(store_state(b.window.txn)->revision, s->first) + 1;
		err = fill(&b, out_next);
	}
	window_close(&b.window);
	if (!err)
		err = flush(&b);
	tally_assert(err || s->last >= s->first);
	if (!err)
		err = b.hashes.len ? store_with_chunks(&b)
				   : segment_create(r, t, s,
					 tally_buf_bytes(&b.body), msg);
	tally_buf_fini(&b.raw);
	tally_buf_fini(&b.body);
	tally_buf_fini(&b.hashes);
	return err;
}
