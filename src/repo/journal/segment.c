// SPDX-License-Identifier: Apache-2.0
/* Reads, stores and merges the segments of the journal, and its mark. */
#include <config.h>

#include "repo/journal/segment_priv.h"

#include <inttypes.h>
#include <stdio.h>

enum {
	HEADER_READ_BYTES = 4096,
	HEADER_MAX = 256 << 20,
	BODY_FRAME_MAX = 64 << 20,
};

struct repo_name segment_name(
    const struct timeline_id *t, unsigned level, uint64_t first)
{
	return repo_name(t, "journal/%u/%016" PRIx64, level, first);
}

void segment_fini(struct segment *s)
{
	tally_buf_fini(&s->chunks);
}

/* A frame of the body is valid only at its position, and with this header. */
struct context {
	char s[REPO_NAME_SIZE + 64];
};

static struct context frame_context(
    const struct timeline_id *t, const struct segment *s, uint32_t frame)
{
	struct context c;

	(void)snprintf(c.s, sizeof(c.s),
	    "%s (frame %" PRIu32 " up to %" PRIu64 " at %" PRId64 ")",
	    segment_name(t, s->level, s->first).s, frame, s->last, s->clock_ns);
	return c;
}

/* --- reading */

int segment_decode_header(struct tally_bytes raw, struct segment *s)
{
	struct tally_reader in = tally_reader(raw.p, raw.len);
	int err;

	s->last = rd_le64(&in);
	s->time_ns = (tally_nsec)rd_le64(&in);
	s->clock_ns = (tally_nsec)rd_le64(&in);
	s->previous_clock_ns = (tally_nsec)rd_le64(&in);
	s->raw_bytes = rd_le64(&in);
	s->body_bytes = rd_le64(&in);
	s->frames = rd_le32(&in);
	tally_buf_init(&s->chunks, SIZE_MAX);
	while (!in.bad && in.left) {
		struct chunk_ref ref;

		chunk_ref_decode(&in, &ref);
		tally_buf_put(&s->chunks, &ref, sizeof(ref));
	}
	if (!in.bad && !s->chunks.err && s->frames && s->last >= s->first &&
	    s->last < UINT64_MAX)
		return 0;
	err = s->chunks.err ? TALLY_ENOMEM : TALLY_ECORRUPT;
	segment_fini(s);
	s->last = 0;
	return err;
}

/* Consume the header frame, and set s->size to what the object must have. */
static int take_header(struct repo *r, const struct timeline_id *t,
    struct tally_reader *in, struct segment *s, struct tally_errmsg *msg)
{
	const struct repo_name name = segment_name(t, s->level, s->first);
	const size_t before = in->left;
	struct tally_buf raw = tally_buf(HEADER_MAX);
	int err;

	err = frame_decode(r, t, name.s, in, &raw, msg);
	if (!err && (err = segment_decode_header(tally_buf_bytes(&raw), s)))
		(void)tally_fail(msg, err, "cannot decode %s: %s", name.s,
		    tally_err_text(err));
	tally_buf_fini(&raw);
	s->size = before - in->left + s->body_bytes;
	return err == TALLY_EVERSION ? TALLY_ECORRUPT : err;
}

int segment_load(struct repo *r, const struct timeline_id *t, struct segment *s,
    struct tally_errmsg *msg)
{
	const struct repo_name name = segment_name(t, s->level, s->first);
	struct tally_buf *b = &r->stored;
	struct tally_reader in;
	struct frame_head head;
	int err = repo_check_cancel(r, msg);

	tally_buf_reset(b);
	if (!err)
		err = object_read(
		    r->objects, name.s, 0, HEADER_READ_BYTES, b, msg);
	if (!err && !frame_peek(tally_buf_bytes(b), &head) &&
	    head.len > b->len && head.len <= HEADER_MAX)
		err = object_read(
		    r->objects, name.s, b->len, head.len - b->len, b, msg);
	s->is_cold = err == TALLY_ECORRUPT;
	in = tally_reader(b->p, b->len);
	return err ? err : take_header(r, t, &in, s, msg);
}

/* Decode an object without recording corruption.
 * Sets *out_stop to fn's result. */
static int read_frames(struct repo *r, const struct timeline_id *t,
    const struct segment *known, struct tally_bytes object, segment_frame_fn fn,
    void *arg, int *out_stop, struct tally_errmsg *msg)
{
	struct tally_reader in = tally_reader(object.p, object.len);
	struct segment s = {.level = known->level, .first = known->first};
	struct tally_buf raw = tally_buf(BODY_FRAME_MAX);
	int err = take_header(r, t, &in, &s, msg);

	/* The name was free again for a while, and has been reused. */
	if (!err && (s.last != known->last || s.clock_ns != known->clock_ns))
		err = tally_fail(msg, TALLY_ENOTFOUND, "%s has been replaced",
		    segment_name(t, s.level, s.first).s);
	for (uint32_t i = 0; !err && !*out_stop && i < s.frames; i++) {
		err = frame_decode(
		    r, t, frame_context(t, &s, i).s, &in, &raw, msg);
		if (!err)
			*out_stop =
			    fn(tally_buf_bytes(&raw), i + 1 == s.frames, arg);
	}
	tally_buf_fini(&raw);
	segment_fini(&s);
	return err == TALLY_EVERSION ? TALLY_ECORRUPT : err;
}

int segment_read(struct repo *r, const struct timeline_id *t,
    const struct segment *s, segment_frame_fn fn, void *arg,
    struct tally_errmsg *msg)
{
	const struct repo_name name = segment_name(t, s->level, s->first);
	struct tally_buf object = tally_buf(FRAME_RAW_MAX);
	int stop = 0, err;

	err = repo_fetch(r, name.s, &object, msg);
	if (!err)
		err = read_frames(
		    r, t, s, tally_buf_bytes(&object), fn, arg, &stop, msg);
	tally_buf_fini(&object);
	if (!stop)
		repo_record_corruption(r, t, name.s, err);
	return err ? err : stop;
}

/* --- writing */

int segment_add_frame(struct repo *r, const struct timeline_id *t,
    struct segment *s, struct tally_bytes raw, struct tally_buf *body,
    struct tally_errmsg *msg)
{
	s->raw_bytes += raw.len;
	return frame_encode(
	    r, t, frame_context(t, s, s->frames++).s, raw, body, msg);
}

int segment_create(struct repo *r, const struct timeline_id *t,
    const struct segment *s, struct tally_bytes body, struct tally_errmsg *msg)
{
	const struct repo_name name = segment_name(t, s->level, s->first);
	struct tally_buf raw = tally_buf(HEADER_MAX);
	struct tally_buf object = tally_buf(FRAME_RAW_MAX);
	int err;

	/* Readers would reject it, and its name would be taken. */
	tally_assert(s->frames);
	tally_assert(s->level < SEGMENT_LEVELS);
	tally_buf_le64(&raw, s->last);
	tally_buf_le64(&raw, (uint64_t)s->time_ns);
	tally_buf_le64(&raw, (uint64_t)s->clock_ns);
	tally_buf_le64(&raw, (uint64_t)s->previous_clock_ns);
	tally_buf_le64(&raw, s->raw_bytes);
	tally_buf_le64(&raw, body.len);
	tally_buf_le32(&raw, s->frames);
	for (size_t i = 0; i < chunk_refs_count(&s->chunks); i++)
		chunk_ref_encode(chunk_refs_at(&s->chunks, i), &raw);
	err = repo_buf_error(s->chunks.err ? &s->chunks : &raw, msg);
	if (!err)
		err = frame_encode(
		    r, t, name.s, tally_buf_bytes(&raw), &object, msg);
	tally_buf_put(&object, body.p, body.len);
	if (!err)
		err = repo_buf_error(&object, msg);
	if (!err)
		err = object_create(
		    r->objects, name.s, tally_buf_bytes(&object), msg);
	if (!err) {
		job_progress_add(r->opts.progress, 0, object.len);
		repo_record_corruption(r, t, name.s, 0);
	}
	tally_buf_fini(&raw);
	tally_buf_fini(&object);
	return err;
}

/* --- merging */

static int append_frame(struct tally_bytes raw, bool is_last, void *arg)
{
	(void)is_last;
	tally_buf_put(arg, raw.p, raw.len);
	return 0;
}

/* The parts will be deleted, so the result must hold exactly their revisions,
 * under a name that none of them has. */
static void assert_mergeable(const struct segment *const *parts, size_t n)
{
	for (size_t i = 0; i < n; i++) {
		tally_assert(!parts[i]->is_corrupt && parts[i]->frames == 1);
		tally_assert(parts[i]->level == parts[0]->level);
		tally_assert(!i || parts[i]->first == parts[i - 1]->last + 1);
	}
}

int segment_merge(struct repo *r, const struct timeline_id *t,
    const struct segment *const *parts, size_t n, struct tally_errmsg *msg)
{
	struct segment s = {.level = parts[0]->level + 1,
	    .first = parts[0]->first,
	    .previous_clock_ns = parts[0]->previous_clock_ns,
	    .last = parts[n - 1]->last,
	    .clock_ns = parts[n - 1]->clock_ns,
	    .time_ns = parts[n - 1]->time_ns};
	struct tally_buf raw = tally_buf(BODY_FRAME_MAX);
	struct tally_buf body = tally_buf(FRAME_RAW_MAX);
	int err = 0;

	tally_assert(r->lock);
	assert_mergeable(parts, n);
	tally_buf_init(&s.chunks, SIZE_MAX);
	for (size_t i = 0; !err && i < n; i++) {
		err = segment_read(r, t, parts[i], append_frame, &raw, msg);
		tally_buf_put(
		    &s.chunks, parts[i]->chunks.p, parts[i]->chunks.len);
	}
	chunk_refs_sort(&s.chunks);
	if (!err)
		err = repo_buf_error(&raw, msg);
	if (!err)
		err = segment_add_frame(
		    r, t, &s, tally_buf_bytes(&raw), &body, msg);
	if (!err)
		err = segment_create(r, t, &s, tally_buf_bytes(&body), msg);
	tally_buf_reset(&raw);
	if (!err) /* the parts are deleted only on this proof */
		err = segment_read(r, t, &s, append_frame, &raw, msg);
	for (size_t i = 0; !err && i < n; i++)
		err = repo_delete(r, t,
		    segment_name(t, parts[i]->level, parts[i]->first).s, msg);
	tally_buf_fini(&raw);
	tally_buf_fini(&body);
	segment_fini(&s);
	return err;
}

/* --- the mark */

int mark_get(struct repo *r, const struct timeline_id *t,
    struct timeline_mark *out, struct tally_errmsg *msg)
{
	struct tally_buf raw;
	int err;

	*out = (struct timeline_mark){0, 0};
	tally_buf_init(&raw, sizeof(*out));
	err = repo_get(r, t, repo_name(t, "mark").s, &raw, msg);
	if (!err && raw.len == sizeof(*out))
		*out = (struct timeline_mark){
		    get_le64(raw.p), (tally_nsec)get_le64(raw.p + 8)};
	tally_buf_fini(&raw);
	return err == TALLY_ENOTFOUND || repo_is_untrusted(err) ? 0 : err;
}

int mark_put(struct repo *r, const struct timeline_id *t,
    const struct timeline_mark *mark, struct tally_errmsg *msg)
{
	uint8_t raw[sizeof(*mark)];

	put_le64(raw, mark->revision);
	put_le64(raw + 8, (uint64_t)mark->time_ns);
	return repo_put(
	    r, t, repo_name(t, "mark").s, tally_bytes(raw, sizeof(raw)), msg);
}
