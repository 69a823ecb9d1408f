// SPDX-License-Identifier: Apache-2.0
/* Writing segments, gaps, bases and chunks. */
#include <config.h>

#include "archive/writer.h"

#include <inttypes.h>
#include <stdlib.h>
#include <xxhash.h>

#include "base/mem.h"
#include "blob/chunk.h"

enum {
	SEGMENT_BYTES = 4 << 20, /* before compression */
	/* A larger revision is split into frames. Any single effect fits. */
	PART_BYTES = 6 << 20,
	/* Appended blob data per frame. Further chunks are stored whole. */
	APPENDED_BYTES = 8 << 20,
	TAKE_BYTES = 256 << 10,
	BASE_FRAME_BYTES = 1 << 20,
	/* Reading an object costs about as much as replaying this many bytes.
	 */
	SEGMENT_COST_MIN = 16 << 10,
};

static int may_write(const struct archive_source *s, struct tally_errmsg *msg)
{
	return s->may_write ? s->may_write(s->arg, msg) : 0;
}

/* --- chunks */

int archive_ensure_chunk(const struct archive_source *s, const uint8_t *hash,
    uint8_t *buf, struct tally_errmsg *msg)
{
	const struct archive_name name = archive_chunk_name(&s->archive, hash);
	uint64_t size;
	uint32_t len;
	int err = object_stat(s->archive.objects, name.s, &size, msg);

	if (err != TALLY_ENOTFOUND)
		return err;
	err = may_write(s, msg);
	if (err)
		return err;
	err = s->get_chunk(hash, buf, &len, s->arg);
	if (err)
		return tally_fail(msg,
		    err == TALLY_ECORRUPT ? TALLY_ENODATA : err,
		    "cannot read blob chunk %s: %s", strrchr(name.s, '/') + 1,
		    tally_err_text(err));
	return archive_put(&s->archive, name.s,
	    (struct archive_header){.kind = ARCHIVE_CHUNK},
	    tally_bytes(buf, len), false, NULL, msg);
}

/* Set the appended bytes of an extension, which point into buf (BLOB_CHUNK
 * bytes). Returns false if it is not an append, or cannot be read. */
static bool read_appended(
    const struct archive_source *s, struct journal_effect *e, uint8_t *buf)
{
	uint8_t hash[BLOB_HASH_LEN];
	uint32_t len;

	if (s->get_chunk(e->key.p, buf, &len, s->arg) || len <= e->prefix)
		return false;
	chunk_hash(tally_bytes(buf, e->prefix), hash);
	e->data = tally_bytes(buf + e->prefix, len - e->prefix);
	return memcmp(hash, e->head.p, sizeof(hash)) == 0;
}

/* Copy the revisions in raw to out. Each extension either receives its appended
 * bytes or becomes a reference to the whole chunk. Failures are recorded in
 * out->err. */
static void resolve_extensions(const struct archive_source *s,
    struct tally_bytes raw, struct tally_buf *out)
{
	struct tally_reader in = tally_reader(raw.p, raw.len);
	struct tally_buf effects;
	uint8_t *chunk = NULL;
	size_t appended = 0;
	int err = 0;

	tally_buf_init(&effects, ARCHIVE_FRAME_MAX);
	while (!err && in.left) {
		struct journal_revision r;
		struct journal_effect e;

		tally_buf_reset(&effects);
		err = journal_next_revision(&in, &r);
		for (const uint8_t *start = r.effects.p;
		     !err && r.effects.left &&
		     !(err = journal_next_effect(&r.effects, &e));
		     start = r.effects.p) {
			if (e.kind != JOURNAL_EXTEND) {
				tally_buf_put(&effects, start,
				    (size_t)(r.effects.p - start));
				continue;
			}
			if (!chunk)
				chunk = tally_alloc(BLOB_CHUNK);
			if (appended < APPENDED_BYTES &&
			    read_appended(s, &e, chunk))
				appended += e.data.len;
			else
				e.kind = JOURNAL_CHUNK;
			journal_encode_chunk(&effects, &e);
		}
		if (err || (err = effects.err))
			break;
		r.effects = tally_reader(effects.p, effects.len);
		journal_encode_revision_head(out, &r);
		tally_buf_put(out, effects.p, effects.len);
	}
	if (err)
		out->err = err;
	tally_buf_fini(&effects);
	free(chunk);
}

static int collect_hashes(
    struct tally_bytes raw, struct tally_buf *out, struct tally_errmsg *msg)
{
	struct tally_reader in = tally_reader(raw.p, raw.len);
	int err = 0;

	while (!err && in.left) {
		struct journal_revision r;
		struct journal_effect e;

		err = journal_next_revision(&in, &r);
		while (!err && r.effects.left) {
			err = journal_next_effect(&r.effects, &e);
			if (!err && e.kind == JOURNAL_CHUNK)
				tally_buf_put(out, e.key.p, e.key.len);
		}
	}
	if (!err)
		err = out->err;
	return err ? tally_fail(msg, err, "cannot list the blob chunks: %s",
			 tally_err_text(err))
		   : 0;
}

/* Store the chunks named in hashes, which bases up to revision last need, and
 * clear hashes. The list is stored first; retention.c depends on that order. */
static int store_chunks(const struct archive_source *s,
    struct tally_buf *hashes, uint64_t last, bool may_omit,
    struct tally_errmsg *msg)
{
	uint8_t *buf;
	int err;

	if (!hashes->len)
		return 0;
	hashes->len =
	    BLOB_HASH_LEN * chunk_sort(hashes->p, hashes->len / BLOB_HASH_LEN);
	buf = tally_alloc(BLOB_CHUNK);
	err = archive_put(&s->archive,
	    archive_name(&s->archive, "refs/%016" PRIx64 "-%016" PRIx64, last,
		(uint64_t)XXH3_64bits(hashes->p, hashes->len))
		.s,
	    (struct archive_header){.kind = ARCHIVE_REFS, .last = last},
	    tally_buf_bytes(hashes), false, NULL, msg);
	for (size_t i = 0; !err && i < hashes->len; i += BLOB_HASH_LEN) {
		err = archive_ensure_chunk(s, hashes->p + i, buf, msg);
		if (err == TALLY_ENODATA && may_omit)
			err = 0;
	}
	free(buf);
	tally_buf_reset(hashes);
	return err;
}

/* --- the tail */

static void tail_add_cost(struct archive_tail *tail, uint64_t bytes)
{
	tail->journal_cost +=
	    bytes > SEGMENT_COST_MIN ? bytes : SEGMENT_COST_MIN;
}

static void tail_advance(
    struct archive_tail *tail, const struct archive_header *h, uint64_t bytes)
{
	tail->last = *h;
	tail->next = h->last + 1;
	if (h->kind == ARCHIVE_GAP)
		tail->gap_last = h->last;
	tail_add_cost(tail, bytes);
}

/* Advance over the segment that starts at revision first. */
static int tail_read(const struct archive *a, struct archive_tail *tail,
    uint64_t first, struct tally_errmsg *msg)
{
	const struct archive_name name = archive_segment_name(a, first);
	struct archive_header h;
	int err = archive_get(a, name.s, ARCHIVE_SEGMENT, &h, NULL, NULL, msg);

	if (!err && h.first != first)
		err = tally_fail(msg, TALLY_ECORRUPT,
		    "archive object %s does not belong under this name",
		    name.s);
	if (!err)
		tail_advance(tail, &h, 0);
	return err;
}

struct locate {
	const struct archive *archive;
	struct archive_tail *tail;
	uint64_t newest; /* segment that has not been read; 0 = none */
	struct tally_errmsg *msg;
};

static int locate_on_segment(uint64_t first, uint64_t bytes, void *arg)
{
	struct locate *l = arg;

	l->newest = bytes == ARCHIVE_HEADER_LEN ? 0 : first;
	if (!l->newest)
		return tail_read(l->archive, l->tail, first, l->msg);
	tail_add_cost(l->tail, bytes);
	return 0;
}

/* Find the end of the journal with a listing, which reads few headers. */
static int tail_locate(const struct archive *a, struct archive_tail *tail,
    struct tally_errmsg *msg)
{
	struct archive_tail found = *tail;
	struct locate l = {.archive = a, .tail = &found, .msg = msg};
	int err =
	    archive_list_segments(a, tail->next, locate_on_segment, &l, msg);

	if (!err && l.newest)
		err = tail_read(a, &found, l.newest, msg);
	if (!err)
		*tail = found;
	return err;
}

static int ignore_frame(struct tally_bytes raw, void *arg)
{
	(void)raw;
	(void)arg;
	return 0;
}

static int begin_read(const struct archive_source *s, struct store_txn **out,
    struct tally_errmsg *msg)
{
	int err = store_begin_read(s->store, out);

	return err ? tally_fail(msg, err, "cannot read the store: %s",
			 tally_err_text(err))
		   : 0;
}

/* Check the key against the timeline. If there is none, create it. */
static int open_timeline(const struct archive_source *s,
    struct archive_tail *tail, struct tally_errmsg *msg)
{
	const struct archive *a = &s->archive;
	const struct archive_name name = archive_cluster_name(a);
	struct store_ancestry ancestry;
	struct store_txn *txn;
	int err = archive_get(
	    a, name.s, ARCHIVE_CLUSTER, NULL, ignore_frame, NULL, msg);

	if (err != TALLY_ENOTFOUND || (err = begin_read(s, &txn, msg)))
		return err;
	err = store_get_ancestry(txn, &ancestry);
	store_abort(txn);
	if (err)
		return tally_fail(
		    msg, err, "cannot read the store: %s", tally_err_text(err));
	*tail = (struct archive_tail){0};
	return archive_put(a, name.s,
	    (struct archive_header){.kind = ARCHIVE_CLUSTER},
	    store_ancestry_bytes(&ancestry), true, NULL, msg);
}

static int diverged(const struct archive_source *s,
    const struct archive_tail *tail, struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_ESTALE,
	    "its revision %" PRIu64 " is from another history, so the data "
	    "directory was rolled back; move %s and " ARCHIVE_CLUSTERS
	    "%s out of the archive",
	    tail->last.last, s->archive.cluster, s->archive.cluster);
}

/* A store that merely lags has an earlier clock than the archive. */
static int check_not_rolled_back(const struct archive_source *s,
    const struct archive_tail *tail, struct tally_errmsg *msg)
{
	struct store_txn *txn;
	int err = begin_read(s, &txn, msg);

	if (err)
		return err;
	if (store_state(txn)->revision < tail->last.last &&
	    store_state(txn)->clock_ns > tail->last.clock_ns)
		err = diverged(s, tail, msg);
	store_abort(txn);
	return err;
}

int archive_refresh(const struct archive_source *s, struct archive_tail *tail,
    struct tally_errmsg *msg)
{
	const struct archive *a = &s->archive;
	struct archive_bases bases = {0};
	int err = open_timeline(s, tail, msg);

	if (!err)
		err = archive_list_bases(a, &bases, msg);
	if (err)
		return err;
	tail->has_base = bases.count != 0;
	if (tail->has_base) {
		if (bases.items[bases.count - 1].revision !=
		    tail->base.revision)
			tail->journal_cost = 0;
		tail->base = bases.items[bases.count - 1];
	}
	free(bases.items);
	if (tail->has_base && tail->base.resume > tail->next) {
		tail->next = tail->base.resume;
		tail->last = (struct archive_header){0};
	}
	if (!tail->last.kind)
		err = tail_locate(a, tail, msg);
	if (!err && !tail->last.kind && tail->has_base &&
	    tail->base.revision + 1 == tail->next) {
		err = archive_get(a, archive_base_name(a, &tail->base).s,
		    ARCHIVE_BASE, &tail->last, NULL, NULL, msg);
		if (err)
			return err;
	}
	while (!err)
		err = tail_read(a, tail, tail->next, msg);
	return err == TALLY_ENOTFOUND ? check_not_rolled_back(s, tail, msg)
				      : err;
}

/* --- segments */

/* A segment that is being built from a window into the local journal. */
struct segment {
	const struct archive_source *source;
	struct store_txn *txn;
	struct journal_position position; /* of the end of window */
	struct tally_buf window;
	size_t consumed; /* of window */
	struct archive_header header;
	struct archive_codec codec;
	struct tally_buf raw; /* the next frame */
	struct tally_buf out; /* the object */
	struct tally_buf hashes;
	struct tally_errmsg *msg;
};

static int segment_unreadable(struct segment *g, int err)
{
	return tally_fail(g->msg, err == TALLY_ECORRUPT ? TALLY_ENODATA : err,
	    "cannot read the local journal: %s", tally_err_text(err));
}

/* Get the next len bytes of the journal, or fewer at its end. They remain valid
 * until the next call. */
static int segment_peek(struct segment *g, size_t len, struct tally_reader *out)
{
	int err = 0;

	if (g->window.len - g->consumed < len) {
		if (g->consumed)
			tally_buf_drop(&g->window, g->consumed);
		g->consumed = 0;
		err = store_journal_read(g->txn, &g->position, len, &g->window);
	}
	if (len > g->window.len - g->consumed)
		len = g->window.len - g->consumed;
	*out = tally_reader(len ? g->window.p + g->consumed : NULL, len);
	return err ? segment_unreadable(g, err) : 0;
}

/* Consume len bytes, and append them to copy unless it is NULL. */
static int segment_take(struct segment *g, size_t len, struct tally_buf *copy)
{
	while (len) {
		struct tally_reader in;
		int err =
		    segment_peek(g, len < TAKE_BYTES ? len : TAKE_BYTES, &in);

		if (err || !in.left)
			return err ? err
				   : segment_unreadable(g, TALLY_ECORRUPT);
		if (copy)
			tally_buf_put(copy, in.p, in.left);
		g->consumed += in.left;
		len -= in.left;
	}
	return 0;
}

/* Compress g->raw into the object. The first call fixes the header. */
static int segment_flush(struct segment *g, bool is_last)
{
	struct tally_buf frame;
	int err;

	tally_buf_init(&frame, ARCHIVE_FRAME_MAX);
	resolve_extensions(g->source, tally_buf_bytes(&g->raw), &frame);
	err = g->raw.err ? g->raw.err : frame.err;
	err = err ? segment_unreadable(g, err)
		  : collect_hashes(tally_buf_bytes(&frame), &g->hashes, g->msg);
	if (!err && !g->codec.frames)
		archive_encode_header(
		    &g->codec, &g->header, g->source->archive.key, &g->out);
	if (!err)
		err = archive_encode_frame(&g->codec, tally_buf_bytes(&frame),
		    is_last, &g->out, g->msg);
	tally_buf_fini(&frame);
	tally_buf_reset(&g->raw);
	return err;
}

/* Write a large revision as one frame per part. Its head has been consumed, and
 * len bytes of effects follow. The caller flushes the last part. */
static int segment_split(
    struct segment *g, struct journal_revision r, size_t len)
{
	uint8_t key_id[UINT8_MAX], tenant[UINT8_MAX];
	int err = 0;

	r.key_id.p = memcpy(key_id, r.key_id.p, r.key_id.len);
	r.tenant.p = memcpy(tenant, r.tenant.p, r.tenant.len);
	while (!err && len) {
		struct tally_reader in;
		struct journal_effect e;

		err = segment_peek(g, len < PART_BYTES ? len : PART_BYTES, &in);
		if (err)
			break;
		/* The window usually ends within an effect. */
		r.effects = tally_reader(in.p, 0);
		while (in.left && !journal_next_effect(&in, &e))
			r.effects.left = (size_t)(in.p - r.effects.p);
		if (!r.effects.left)
			return segment_unreadable(g, TALLY_ECORRUPT);
		journal_encode_revision_head(&g->raw, &r);
		len -= r.effects.left;
		err = segment_take(g, r.effects.left, &g->raw);
		if (!err && len)
			err = segment_flush(g, false);
	}
	return err;
}

/* Collect consecutive revisions from tail->next, or a single large one. The
 * last archived revision is read too, for comparison. */
static int segment_fill(struct segment *g, const struct archive_tail *tail)
{
	uint64_t next = tail->next;
	int err = 0;

	g->position.revision = next - 1;
	while (!err && g->raw.len < SEGMENT_BYTES) {
		struct journal_revision r;
		struct tally_reader in;
		size_t head_len, len;

		err = segment_peek(g, JOURNAL_HEAD_MAX, &in);
		head_len = in.left;
		if (err || journal_next_head(&in, &r, &len) ||
		    r.revision > next)
			break;
		head_len -= in.left;
		if (tail->last.kind && r.revision == tail->last.last &&
		    r.clock_ns > tail->last.clock_ns)
			return diverged(g->source, tail, g->msg);
		if (r.revision < next) {
			err = segment_take(g, head_len + len, NULL);
			continue;
		}
		if (len > PART_BYTES && next != tail->next)
			break;
		g->header.last = next++;
		g->header.time_ns = r.time_ns;
		g->header.clock_ns = r.clock_ns;
		if (len > PART_BYTES) {
			g->consumed += head_len;
			return segment_split(g, r, len);
		}
		err = segment_take(g, head_len + len, &g->raw);
	}
	return err || next != tail->next
		   ? err
		   : tally_fail(g->msg, TALLY_ENODATA,
			 "revision %" PRIu64 " is not in the local journal",
			 next);
}

static int segment_store(struct segment *g, struct archive_tail *tail)
{
	const struct archive *a = &g->source->archive;
	int err = may_write(g->source, g->msg);

	if (!err)
		err = segment_flush(g, true);
	if (!err)
		err = store_chunks(
		    g->source, &g->hashes, g->header.last - 1, false, g->msg);
	if (!err)
		err = object_create(a->objects,
		    archive_segment_name(a, g->header.first).s,
		    tally_buf_bytes(&g->out), g->msg);
	if (!err)
		tail_advance(tail, &g->header, g->out.len);
	return err;
}

int archive_append(const struct archive_source *s, struct archive_tail *tail,
    struct tally_errmsg *msg)
{
	struct segment g = {.source = s,
	    .header = {.kind = ARCHIVE_SEGMENT, .first = tail->next},
	    .msg = msg};
	bool is_idle;
	int err;

	if (!tail->next)
		return tally_fail(msg, TALLY_ENODATA, "the timeline is empty");
	err = begin_read(s, &g.txn, msg);
	if (err)
		return err;
	memcpy(g.header.cluster, store_cluster_id(s->store),
	    sizeof(g.header.cluster));
	tally_buf_init(&g.window, ARCHIVE_FRAME_MAX);
	tally_buf_init(&g.raw, ARCHIVE_FRAME_MAX);
	tally_buf_init(&g.out, SIZE_MAX);
	tally_buf_init(&g.hashes, ARCHIVE_FRAME_MAX);
	is_idle = store_state(g.txn)->revision < tail->next;
	if (!is_idle)
		err = segment_fill(&g, tail);
	store_abort(g.txn);
	if (!err && !is_idle)
		err = segment_store(&g, tail);
	archive_codec_fini(&g.codec);
	tally_buf_fini(&g.window);
	tally_buf_fini(&g.raw);
	tally_buf_fini(&g.out);
	tally_buf_fini(&g.hashes);
	return err;
}

int archive_append_gap(const struct archive_source *s,
    struct archive_tail *tail, const struct store_state *st,
    struct tally_errmsg *msg)
{
	const struct archive_header h = {.kind = ARCHIVE_GAP,
	    .first = tail->next,
	    .last = st->revision,
	    .time_ns = st->clock_ns,
	    .clock_ns = st->clock_ns};
	uint64_t bytes;
	int err;

	tally_assert(h.first <= h.last);
	err = archive_put(&s->archive,
	    archive_segment_name(&s->archive, h.first).s, h,
	    tally_bytes(NULL, 0), true, &bytes, msg);
	if (!err)
		tail_advance(tail, &h, bytes);
	return err;
}

int archive_mark(const struct archive_source *s,
    const struct archive_tail *tail, tally_nsec time_ns,
    struct tally_errmsg *msg)
{
	const struct archive_header h = {
	    .kind = ARCHIVE_MARK, .last = tail->next - 1, .time_ns = time_ns};

	return archive_put(&s->archive, archive_name(&s->archive, "mark").s, h,
	    tally_bytes(NULL, 0), false, NULL, msg);
}

/* --- bases */

struct base_writer {
	const struct archive_source *source;
	struct object_writer *object;
	struct archive_codec codec;
	struct journal_revision revision;
	struct tally_buf effects;
	struct tally_buf raw;
	struct tally_buf out;
	struct tally_buf hashes;
	struct tally_errmsg *msg;
};

static int base_flush(struct base_writer *b, bool is_last)
{
	int err = may_write(b->source, b->msg);

	b->revision.effects = tally_reader(b->effects.p, b->effects.len);
	journal_encode_revision_head(&b->raw, &b->revision);
	tally_buf_put(&b->raw, b->effects.p, b->effects.len);
	if (b->effects.err || b->raw.err)
		err = tally_fail(b->msg, TALLY_ENOMEM, "out of memory");
	if (!err)
		err = collect_hashes(
		    tally_buf_bytes(&b->raw), &b->hashes, b->msg);
	if (!err)
		err = store_chunks(
		    b->source, &b->hashes, b->revision.revision, true, b->msg);
	if (!err)
		err = archive_encode_frame(&b->codec, tally_buf_bytes(&b->raw),
		    is_last, &b->out, b->msg);
	if (!err)
		err = object_writer_write(
		    b->object, tally_buf_bytes(&b->out), b->msg);
	tally_buf_reset(&b->effects);
	tally_buf_reset(&b->raw);
	tally_buf_reset(&b->out);
	return err;
}

static int base_on_record(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	struct base_writer *b = arg;

	journal_encode_put(&b->effects, db, key, value, tally_bytes(NULL, 0));
	return b->effects.len < BASE_FRAME_BYTES ? 0 : base_flush(b, false);
}

/* Retention may already have deleted the journal after a superseded base. */
static int base_check_newest(
    const struct archive *a, uint64_t revision, struct tally_errmsg *msg)
{
	struct archive_bases bases;
	int err = archive_list_bases(a, &bases, msg);

	if (bases.count && bases.items[bases.count - 1].revision >= revision)
		err = tally_fail(msg, TALLY_EEXIST, "a newer base exists");
	free(bases.items);
	return err;
}

int archive_write_base(const struct archive_source *s, struct store_txn *txn,
    tally_nsec time_ns, uint64_t resume, struct tally_errmsg *msg)
{
	const struct archive *a = &s->archive;
	const struct store_state *st = store_state(txn);
	const struct archive_base base = {st->revision, time_ns, resume, 0};
	struct archive_header h = {.kind = ARCHIVE_BASE,
	    .last = st->revision,
	    .time_ns = time_ns,
	    .clock_ns = st->clock_ns};
	struct base_writer b = {.source = s,
	    .revision = {.revision = st->revision,
		.time_ns = time_ns,
		.clock_ns = st->clock_ns,
		.next_ino = st->next_ino,
		.next_tenant = st->next_tenant},
	    .msg = msg};
	int err = base_check_newest(a, st->revision, msg);

	tally_assert(resume <= st->revision + 1);
	if (!err)
		err = object_writer_open(
		    a->objects, archive_base_name(a, &base).s, &b.object, msg);
	if (err)
		return err;
	tally_buf_init(&b.effects, ARCHIVE_FRAME_MAX);
	tally_buf_init(&b.raw, ARCHIVE_FRAME_MAX);
	tally_buf_init(&b.out, SIZE_MAX);
	tally_buf_init(&b.hashes, ARCHIVE_FRAME_MAX);
	memcpy(h.cluster, store_cluster_id(s->store), sizeof(h.cluster));
	archive_encode_header(&b.codec, &h, a->key, &b.out);
	err = recovery_scan_store(txn, base_on_record, &b, msg);
	if (!err)
		err = base_flush(&b, true);
	if (!err)
		err = base_check_newest(a, st->revision, msg);
	if (err)
		object_writer_abort(b.object);
	else
		err = object_writer_commit(b.object, msg);
	archive_codec_fini(&b.codec);
	tally_buf_fini(&b.effects);
	tally_buf_fini(&b.raw);
	tally_buf_fini(&b.out);
	tally_buf_fini(&b.hashes);
	return err;
}
