// SPDX-License-Identifier: Apache-2.0
/* Names, encoding and I/O of archive objects. */
#include <config.h>

#include "archive/object.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <xxhash.h>
#include <zstd.h>

#include "blob/chunk.h"

#define ARCHIVE_MAGIC "TLAR"

enum {
	HEADER_BODY_LEN = ARCHIVE_HEADER_LEN - 8,
	STORED_MAX = ARCHIVE_FRAME_MAX + (8 << 20), /* compressed and sealed */
	COMPRESSION_LEVEL = 1,
	CONTEXT_MAX = 2 * ARCHIVE_HEADER_LEN + 32,
	READ_AHEAD = 8 << 20,
	BASES_BYTES_MAX = 32 << 20,
};

static const uint32_t FRAME_LAST = UINT32_C(1) << 31;

/* --- encoding */

static void codec_init(struct archive_codec *c, struct crypt_key *key)
{
	*c = (struct archive_codec){.key = key};
	tally_buf_init(&c->plain, STORED_MAX);
	tally_buf_init(&c->raw, ARCHIVE_FRAME_MAX + 1);
}

void archive_codec_fini(struct archive_codec *c)
{
	tally_buf_fini(&c->plain);
	tally_buf_fini(&c->raw);
}

static bool kind_has_frames(enum archive_kind kind)
{
	return kind != ARCHIVE_GAP && kind != ARCHIVE_MARK;
}

/* The checksum and the seal bind a frame to its header and position. */
static uint64_t frame_checksum(
    const struct archive_codec *c, uint32_t raw_field, struct tally_bytes data)
{
	return XXH3_64bits_withSeed(data.p, data.len,
	    get_le64(c->encoded + HEADER_BODY_LEN) + (c->frames << 32) +
		raw_field);
}

static void frame_context(
    const struct archive_codec *c, uint32_t raw_field, char out[CONTEXT_MAX])
{
	const size_t len = 2 * sizeof(c->encoded);

	sodium_bin2hex(out, CONTEXT_MAX, c->encoded, sizeof(c->encoded));
	(void)snprintf(out + len, CONTEXT_MAX - len, "/%" PRIx64 "/%" PRIx32,
	    c->frames, raw_field);
}

void archive_encode_header(struct archive_codec *c,
    const struct archive_header *h, struct crypt_key *key,
    struct tally_buf *out)
{
	uint8_t *p = c->encoded;

	codec_init(c, key);
	c->header = *h;
	c->is_done = !kind_has_frames(h->kind);
	memcpy(p, ARCHIVE_MAGIC, 4);
	p[4] = ARCHIVE_VERSION;
	p[5] = (uint8_t)h->kind;
	p[6] = key != NULL;
	memcpy(p + 8, h->cluster, STORE_CLUSTER_ID_LEN);
	put_le64(p + 24, h->first);
	put_le64(p + 32, h->last);
	put_le64(p + 40, (uint64_t)h->time_ns);
	put_le64(p + 48, (uint64_t)h->clock_ns);
	put_le64(p + HEADER_BODY_LEN, XXH3_64bits(p, HEADER_BODY_LEN));
	tally_buf_put(out, p, ARCHIVE_HEADER_LEN);
}

static int out_of_memory(struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_ENOMEM, "out of memory");
}

int archive_encode_frame(struct archive_codec *c, struct tally_bytes raw,
    bool is_last, struct tally_buf *out, struct tally_errmsg *msg)
{
	const uint32_t raw_field =
	    (uint32_t)raw.len | (is_last ? FRAME_LAST : 0);
	const size_t bound = ZSTD_compressBound(raw.len), start = out->len;
	struct tally_buf *packed = c->key ? &c->plain : out;
	char context[CONTEXT_MAX];
	struct tally_bytes stored;
	uint8_t *room;
	size_t len;
	int err = 0;

	tally_buf_reset(&c->plain);
	tally_buf_le64(out, 0);
	tally_buf_le64(out, 0);
	room = tally_buf_room(packed, bound);
	if (!room || out->err)
		return out_of_memory(msg);
	len = ZSTD_compress(room, bound, raw.p, raw.len, COMPRESSION_LEVEL);
	if (ZSTD_isError(len))
		return out_of_memory(msg);
	packed->len += len;
	frame_context(c, raw_field, context);
	if (c->key)
		err = crypt_seal(
		    c->key, context, tally_buf_bytes(packed), out, msg);
	if (err)
		return err;
	stored = tally_bytes(out->p + start + ARCHIVE_FRAME_HEAD_LEN,
	    out->len - start - ARCHIVE_FRAME_HEAD_LEN);
	put_le32(out->p + start, (uint32_t)stored.len);
	put_le32(out->p + start + 4, raw_field);
	put_le64(out->p + start + 8, frame_checksum(c, raw_field, stored));
	c->frames++;
	c->is_done = is_last;
	return 0;
}

int archive_decode_header(struct archive_codec *c, struct tally_bytes in,
    struct crypt_key *key, struct tally_errmsg *msg)
{
	struct archive_header *h = &c->header;
	const uint8_t *p = in.p;

	codec_init(c, key);
	if (in.len < ARCHIVE_HEADER_LEN || memcmp(p, ARCHIVE_MAGIC, 4) != 0 ||
	    get_le64(p + HEADER_BODY_LEN) != XXH3_64bits(p, HEADER_BODY_LEN))
		return tally_fail(msg, TALLY_ECORRUPT, "the header is corrupt");
	if (p[4] != ARCHIVE_VERSION || p[5] < ARCHIVE_CLUSTER ||
	    p[5] > ARCHIVE_CHUNK)
		return tally_fail(msg, TALLY_EVERSION,
		    "unknown format; use a newer version of TallyFS");
	memcpy(c->encoded, p, ARCHIVE_HEADER_LEN);
	*h = (struct archive_header){.kind = (enum archive_kind)p[5],
	    .is_sealed = p[6],
	    .first = get_le64(p + 24),
	    .last = get_le64(p + 32),
	    .time_ns = (int64_t)get_le64(p + 40),
	    .clock_ns = (int64_t)get_le64(p + 48)};
	memcpy(h->cluster, p + 8, STORE_CLUSTER_ID_LEN);
	c->is_done = !kind_has_frames(h->kind);
	if (h->first > h->last || h->last > INT64_MAX || h->time_ns < 0)
		return tally_fail(msg, TALLY_ECORRUPT, "the header is invalid");
	if (h->is_sealed != (key != NULL))
		return tally_fail(msg, TALLY_EAUTH,
		    key ? "a key was given, but the archive is not encrypted"
			: "the archive is encrypted; give its key file or "
			  "passphrase file");
	return 0;
}

int archive_decode_frame(
    struct archive_codec *c, struct tally_reader *in, struct tally_errmsg *msg)
{
	const uint32_t len = rd_le32(in), raw_field = rd_le32(in);
	const uint64_t checksum = rd_le64(in);
	const size_t raw_len = raw_field & ~FRAME_LAST;
	struct tally_bytes data = rd_bytes(in, len);
	char context[CONTEXT_MAX];
	uint8_t *room;

	if (in->bad)
		return tally_fail(
		    msg, TALLY_ECORRUPT, "the object is truncated");
	if (raw_len > ARCHIVE_FRAME_MAX ||
	    checksum != frame_checksum(c, raw_field, data))
		return tally_fail(msg, TALLY_ECORRUPT, "checksum mismatch");
	tally_buf_reset(&c->plain);
	tally_buf_reset(&c->raw);
	if (c->key) {
		int err;

		frame_context(c, raw_field, context);
		err = crypt_open(c->key, context, data, &c->plain, msg);
		if (err)
			return err;
		data = tally_buf_bytes(&c->plain);
	}
	room = tally_buf_room(&c->raw, raw_len + 1);
	if (!room)
		return out_of_memory(msg);
	if (ZSTD_decompress(room, raw_len, data.p, data.len) != raw_len)
		return tally_fail(
		    msg, TALLY_ECORRUPT, "the compressed data is invalid");
	c->raw.len = raw_len;
	c->frames++;
	c->is_done = raw_field & FRAME_LAST;
	return 0;
}

/* --- names */

struct archive_name archive_name(const struct archive *a, const char *fmt, ...)
{
	struct archive_name name;
	size_t len = (size_t)snprintf(
	    name.s, sizeof(name.s), "%s%s", a->cluster, *a->cluster ? "/" : "");
	va_list ap;

	va_start(ap, fmt);
	(void)vsnprintf(name.s + len, sizeof(name.s) - len, fmt, ap);
	va_end(ap);
	return name;
}

struct archive_name archive_cluster_name(const struct archive *a)
{
	return archive_name(&(struct archive){.objects = a->objects},
	    ARCHIVE_CLUSTERS "%s", a->cluster);
}

struct archive_name archive_base_name(
    const struct archive *a, const struct archive_base *b)
{
	return archive_name(a, "base/%016" PRIx64 "-%016" PRIx64 "-%016" PRIx64,
	    b->revision, (uint64_t)b->time_ns, b->resume);
}

/* The split limits a directory to 65,536 files. */
struct archive_name archive_segment_name(
    const struct archive *a, uint64_t first)
{
	return archive_name(a, "journal/%012" PRIx64 "/%04" PRIx64, first >> 16,
	    first & 0xffff);
}

struct archive_name archive_chunk_name(
    const struct archive *a, const uint8_t *hash)
{
	char hex[BLOB_HEX_LEN + 1];

	blob_hex(hash, hex);
	return archive_name(a, "chunks/%.2s/%s", hex, hex);
}

bool archive_parse_hex(const char *s, unsigned digits, uint64_t *out)
{
	static const char alphabet[] = "0123456789abcdef";

	*out = 0;
	for (unsigned i = 0; i < digits; i++) {
		const char *p = s[i] ? strchr(alphabet, s[i]) : NULL;

		if (!p)
			return false;
		*out = *out << 4 | (uint64_t)(p - alphabet);
	}
	return true;
}

/* --- I/O */

int archive_put(const struct archive *a, const char *name,
    struct archive_header h, struct tally_bytes raw, bool is_exclusive,
    uint64_t *out_bytes, struct tally_errmsg *msg)
{
	struct archive_codec c = {0};
	struct tally_buf out;
	int err = 0;

	(void)sodium_hex2bin(h.cluster, sizeof(h.cluster), a->cluster,
	    strlen(a->cluster), NULL, NULL, NULL);
	tally_buf_init(&out, SIZE_MAX);
	archive_encode_header(&c, &h, a->key, &out);
	if (!c.is_done)
		err = archive_encode_frame(&c, raw, true, &out, msg);
	archive_codec_fini(&c);
	if (!err && out.err)
		err = out_of_memory(msg);
	if (!err)
		err = (is_exclusive ? object_create : object_put)(
		    a->objects, name, tally_buf_bytes(&out), msg);
	if (out_bytes)
		*out_bytes = out.len;
	tally_buf_fini(&out);
	return err;
}

/* A window into an object that is being read. */
struct window {
	struct object_store *objects;
	const char *name;
	struct tally_buf buf;
	size_t pos;      /* in buf */
	uint64_t offset; /* of the end of buf */
	bool is_at_end;
};

/* Make at least len bytes available, unless the object ends first. */
static int window_fill(
    struct window *w, size_t len, size_t ahead, struct tally_errmsg *msg)
{
	size_t had = w->buf.len - w->pos, want = len + ahead - had;
	int err;

	if (had >= len || w->is_at_end)
		return 0;
	if (w->pos)
		tally_buf_drop(&w->buf, w->pos);
	w->pos = 0;
	err = object_read(w->objects, w->name, w->offset, want, &w->buf, msg);
	w->offset += w->buf.len - had;
	w->is_at_end = w->buf.len - had < want;
	return err;
}

static int read_frame(
    struct window *w, struct archive_codec *c, struct tally_errmsg *msg)
{
	struct tally_reader in;
	int err = window_fill(w, ARCHIVE_FRAME_HEAD_LEN, READ_AHEAD, msg);
	size_t len = w->buf.len - w->pos >= 4 ? get_le32(w->buf.p + w->pos) : 0;

	/* One more byte reveals trailing data. */
	if (!err && len <= STORED_MAX)
		err = window_fill(
		    w, ARCHIVE_FRAME_HEAD_LEN + len + 1, READ_AHEAD, msg);
	if (err)
		return err;
	in = tally_reader(w->buf.p + w->pos, w->buf.len - w->pos);
	err = archive_decode_frame(c, &in, msg);
	w->pos = w->buf.len - in.left;
	if (!err && c->is_done && in.left)
		err = tally_fail(msg, TALLY_ECORRUPT, "data after the end");
	if (err)
		tally_fail_prefix(msg, "archive object %s", w->name);
	return err;
}

static bool header_matches(const struct archive *a,
    const struct archive_header *h, enum archive_kind kind)
{
	char hex[ARCHIVE_CLUSTER_HEX_LEN + 1];

	sodium_bin2hex(hex, sizeof(hex), h->cluster, sizeof(h->cluster));
	return (!*a->cluster || strcmp(hex, a->cluster) == 0) &&
	       (h->kind == kind ||
		   (kind == ARCHIVE_SEGMENT && h->kind == ARCHIVE_GAP));
}

int archive_get(const struct archive *a, const char *name,
    enum archive_kind kind, struct archive_header *out, archive_frame_fn fn,
    void *arg, struct tally_errmsg *msg)
{
	struct window w = {.objects = a->objects, .name = name};
	struct archive_codec c = {0};
	int err;

	tally_buf_init(&w.buf, SIZE_MAX);
	err = window_fill(&w, ARCHIVE_HEADER_LEN, fn ? READ_AHEAD : 0, msg);
	if (!err) {
		err = archive_decode_header(
		    &c, tally_buf_bytes(&w.buf), a->key, msg);
		if (!err && !header_matches(a, &c.header, kind))
			err = tally_fail(msg, TALLY_ECORRUPT,
			    "it does not belong under this name");
		if (err)
			tally_fail_prefix(msg, "archive object %s", name);
	}
	w.pos = ARCHIVE_HEADER_LEN;
	if (!err && out)
		*out = c.header;
	while (!err && fn && !c.is_done) {
		err = read_frame(&w, &c, msg);
		if (out)
			out->has_more_frames = !c.is_done;
		if (!err)
			err = fn(tally_buf_bytes(&c.raw), arg);
	}
	archive_codec_fini(&c);
	tally_buf_fini(&w.buf);
	return err;
}

struct chunk_copy {
	uint8_t *buf;
	uint32_t len;
};

static int on_chunk(struct tally_bytes raw, void *arg)
{
	struct chunk_copy *c = arg;

	c->len = raw.len <= BLOB_CHUNK ? (uint32_t)raw.len : 0;
	memcpy(c->buf, raw.p, c->len);
	return 0;
}

int archive_get_chunk(const struct archive *a, const uint8_t *hash,
    uint8_t *buf, uint32_t *out_len, struct tally_errmsg *msg)
{
	const struct archive_name name = archive_chunk_name(a, hash);
	struct chunk_copy c = {.buf = buf};
	uint8_t actual[BLOB_HASH_LEN];
	int err =
	    archive_get(a, name.s, ARCHIVE_CHUNK, NULL, on_chunk, &c, msg);

	if (err == TALLY_ENOTFOUND)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "archive object %s is missing", name.s);
	if (err)
		return err;
	chunk_hash(tally_bytes(buf, c.len), actual);
	if (memcmp(actual, hash, sizeof(actual)) != 0)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "archive object %s does not match its hash", name.s);
	*out_len = c.len;
	return 0;
}

/* --- listings; names of another form are ignored */

struct listing {
	size_t prefix_len;
	struct tally_buf bases;
	archive_segment_fn fn;
	void *arg;
};

static int on_base_name(const char *name, uint64_t size, void *arg)
{
	struct listing *l = arg;
	struct archive_base b = {.bytes = size};
	uint64_t time;

	name += l->prefix_len;
	if (strlen(name) != 50 || !archive_parse_hex(name, 16, &b.revision) ||
	    !archive_parse_hex(name + 17, 16, &time) ||
	    !archive_parse_hex(name + 34, 16, &b.resume) || time > INT64_MAX)
		return 0;
	b.time_ns = (tally_nsec)time;
	tally_buf_put(&l->bases, &b, sizeof(b));
	return l->bases.err;
}

int archive_list_bases(const struct archive *a, struct archive_bases *out,
    struct tally_errmsg *msg)
{
	const struct archive_name prefix = archive_name(a, "base/");
	struct listing l = {.prefix_len = strlen(prefix.s)};
	int err;

	tally_buf_init(&l.bases, BASES_BYTES_MAX);
	err = object_list(a->objects, prefix.s, NULL, on_base_name, &l, msg);
	if (l.bases.err)
		tally_fail(msg, err, "the archive has too many bases");
	if (err)
		tally_buf_fini(&l.bases);
	out->items = (void *)l.bases.p;
	out->count = l.bases.len / sizeof(*out->items);
	return err;
}

static int on_segment_name(const char *name, uint64_t size, void *arg)
{
	struct listing *l = arg;
	uint64_t high, low;

	name += l->prefix_len;
	if (strlen(name) != 17 || !archive_parse_hex(name, 12, &high) ||
	    !archive_parse_hex(name + 13, 4, &low))
		return 0;
	return l->fn(high << 16 | low, size, l->arg);
}

int archive_list_segments(const struct archive *a, uint64_t from,
    archive_segment_fn fn, void *arg, struct tally_errmsg *msg)
{
	const struct archive_name prefix = archive_name(a, "journal/");
	const struct archive_name after = archive_segment_name(a, from - 1);
	struct listing l = {
	    .prefix_len = strlen(prefix.s), .fn = fn, .arg = arg};

	return object_list(a->objects, prefix.s, from ? after.s : NULL,
	    on_segment_name, &l, msg);
}
