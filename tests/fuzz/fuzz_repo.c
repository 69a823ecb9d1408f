// SPDX-License-Identifier: Apache-2.0
/* Fuzz the decoders of a repository. The input serves as a whole object, and as
 * the contents of a valid frame, so that mutations get past the checksums. */
#include <config.h>

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "object/backend.h"
#include "repo/snapshot/layer.h"
#include "repo/snapshot/manifest_priv.h"
#include "repo/journal/segment_priv.h"
#include "repo/tar/tar.h"
#include "wire/record/blob.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { OBJECTS_MAX = 4, RAW_MAX = 1 << 20 };

static const struct timeline_id timeline = {{0xab}, {0}};

/* --- an object store in memory */

static struct object {
	char *name;
	struct tally_buf data;
} objects[OBJECTS_MAX];
static size_t object_count;

static int memory_put(struct object_store *s, const char *name,
    struct tally_bytes data, bool exclusive, struct tally_errmsg *msg)
{
	struct object *o = &objects[object_count++];

	(void)s;
	(void)exclusive;
	(void)msg;
	tally_assert(object_count <= OBJECTS_MAX);
	o->name = tally_strdup(name);
	tally_buf_init(&o->data, SIZE_MAX);
	tally_buf_put(&o->data, data.p, data.len);
	return 0;
}

static const struct tally_buf *find(const char *name)
{
	for (size_t i = 0; i < object_count; i++)
		if (strcmp(objects[i].name, name) == 0)
			return &objects[i].data;
	return NULL;
}

static int memory_stat(struct object_store *s, const char *name,
    uint64_t *out_size, struct tally_errmsg *msg)
{
	const struct tally_buf *data = find(name);

	(void)s;
	*out_size = data ? data->len : 0;
	return data ? 0 : tally_fail(msg, TALLY_ENOTFOUND, "no %s", name);
}

static int memory_read(struct object_store *s, const char *name,
    uint64_t offset, size_t len, struct tally_buf *out,
    struct tally_errmsg *msg)
{
	const struct tally_buf *data = find(name);
	uint64_t size;
	const int err = memory_stat(s, name, &size, msg);

	if (data && offset < size)
		tally_buf_put(out, data->p + offset,
		    len < size - offset ? len : size - offset);
	return err ? err : out->err;
}

static int memory_list(
    struct object_store *s, struct object_listing *l, struct tally_errmsg *msg)
{
	int err = 0;

	(void)s;
	for (size_t i = 0; !err && i < object_count; i++)
		err = object_listing_add(
		    l, objects[i].name, objects[i].data.len, msg);
	return err;
}

static void memory_close(struct object_store *s)
{
	(void)s;
	while (object_count) {
		free(objects[--object_count].name);
		tally_buf_fini(&objects[object_count].data);
	}
}

/* --- decoders */

/* Whatever the decoder accepts must encode as it was, and fit into a chunk. */
static void check_chunk_effect(const struct journal_effect *e)
{
	static uint8_t chunk[BLOB_CHUNK];
	uint32_t len = e->kind == JOURNAL_EXTEND ? e->prefix : e->length / 2;
	struct tally_buf out = tally_buf(SIZE_MAX);
	const size_t key_at = 4;

	journal_encode_chunk(&out, e);
	tally_assert(!memcmp(out.p + key_at, e->key.p, out.len - key_at));
	tally_buf_fini(&out);
	if (e->kind == JOURNAL_OVERWRITE && journal_patch_chunk(e, chunk, &len))
		abort();
	if (e->kind == JOURNAL_EXTEND)
		(void)!journal_patch_chunk(e, chunk, &len);
	tally_assert(len <= BLOB_CHUNK);
}

static void decode_journal(struct tally_bytes raw)
{
	struct tally_reader in = tally_reader(raw.p, raw.len);
	struct tally_bytes old = {NULL, 0};
	struct journal_revision r;
	struct journal_effect e;
	struct tally_buf out;

	tally_buf_init(&out, 1 << 20);
	while (journal_next_revision(&in, &r) == 0) {
		while (journal_next_effect(&r.effects, &e) == 0) {
			if (journal_is_about_chunk(&e))
				check_chunk_effect(&e);
			if (e.kind == JOURNAL_PUT)
				old = e.data;
			if (e.kind == JOURNAL_PATCH &&
			    journal_patch(&e, old, &out) == 0)
				tally_assert(out.len == e.head.len + e.prefix +
							    e.data.len +
							    e.suffix);
		}
	}
	tally_buf_fini(&out);
}

static void decode_frame(struct repo *r, struct tally_bytes object)
{
	struct tally_reader in = tally_reader(object.p, object.len);
	struct tally_buf raw;

	tally_buf_init(&raw, RAW_MAX);
	(void)!frame_decode(r, NULL, "name", &in, &raw, NULL);
	tally_buf_fini(&raw);
}

/* Wrap the payload of what may be a frame again, to reach its decompression. */
static void decode_frames(struct repo *r, struct tally_bytes in)
{
	struct frame_head head;
	struct tally_buf frame;

	decode_frame(r, in);
	if (frame_peek(in, &head) || head.len > in.len)
		return;
	tally_buf_init(&frame, SIZE_MAX);
	if (!frame_wrap(r, &timeline, "name",
		tally_bytes(in.p + FRAME_HEAD_LEN, head.payload_len),
		head.raw_len, &frame, NULL))
		decode_frame(r, tally_buf_bytes(&frame));
	tally_buf_fini(&frame);
}

static void decode_heads(struct tally_bytes in)
{
	struct manifest m = {.is_trusted = true};
	struct layer_index x = {.pages = NULL};
	struct segment s = {.first = 1};
	struct tally_bytes known;

	if (!manifest_decode(in, &m, &known))
		(void)tar_file_bytes(&m);
	tally_buf_init(&x.raw, SIZE_MAX);
	tally_buf_put(&x.raw, in.p, in.len);
	(void)!layer_index_decode(&x);
	layer_index_fini(&x);
	if (!segment_decode_header(in, &s))
		segment_fini(&s);
}

static void put_chunk(
    struct repo *r, const struct chunk_ref *ref, struct tally_bytes raw)
{
	if (repo_put(r, &timeline, chunk_ref_name(&timeline, ref).s, raw, NULL))
		abort();
}

/* Read two layers that consist of this page. */
static void decode_page(struct repo *r, struct tally_bytes page)
{
	const struct manifest m = {.timeline = timeline, .layer_count = 2};
	const struct chunk_ref ref = {{1}, 0};
	struct tally_reader in = tally_reader(page.p, page.len);
	const uint16_t key_len = rd_le16(&in);
	struct layer_record record;
	struct layer_cursor *c;
	struct tally_bytes key;
	struct tally_buf index;
	int err;

	(void)rd_le32(&in);
	key = rd_bytes(&in, key_len);
	tally_buf_init(&index, SIZE_MAX);
	tally_buf_le32(&index, 1);
	chunk_ref_encode(&ref, &index);
	tally_buf_le16(&index, (uint16_t)key.len);
	tally_buf_put(&index, key.p, key.len);
	put_chunk(r, m.layers, tally_buf_bytes(&index));
	put_chunk(r, &ref, page);
	err = layer_cursor_open(r, &m, &c, NULL);
	if (!err)
		err = layer_cursor_seek(c, key, &record, NULL);
	while (!err && record.key.len)
		err = layer_cursor_next(c, &record, NULL);
	layer_cursor_close(c);
	tally_buf_fini(&index);
}

static int on_revision(const struct journal_revision *r, void *arg)
{
	tally_assert(r->revision == ++*(uint64_t *)arg);
	return 0;
}

static void decode_segment(struct repo *r, struct tally_bytes journal)
{
	struct segment s = {.first = 1, .last = 4};
	struct timeline t = {.id = timeline};
	struct tally_buf body;
	uint64_t walked = 0;

	tally_buf_init(&body, SIZE_MAX);
	if (segment_add_frame(r, &timeline, &s, journal, &body, NULL) ||
	    segment_create(r, &timeline, &s, tally_buf_bytes(&body), NULL) ||
	    timeline_load(r, NULL, &t, NULL))
		abort();
	if (!timeline_walk(r, &t, s.first, s.last, on_revision, &walked, NULL))
		tally_assert(walked == s.last);
	timeline_fini(&t);
	tally_buf_fini(&body);
}

static void decode_tar(struct repo *r, struct tally_bytes file)
{
	struct catalog c = {NULL, 0};
	struct object_store *members;
	struct repo *inner;

	if (object_put(r->objects, "data", file, NULL) ||
	    tar_store_open(r->objects, "data", &members, NULL))
		return;
	inner = repo_adopt(members, "data", &r->opts);
	(void)!catalog_load(inner, &c, NULL);
	catalog_fini(&c);
	repo_close(inner);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const struct object_backend backend = {.close = memory_close,
	    .put = memory_put,
	    .stat = memory_stat,
	    .read = memory_read,
	    .list = memory_list};
	struct object_store store = {.backend = &backend};
	struct repo *r = repo_adopt(&store, "memory", &(struct repo_opts){0});
	const struct tally_bytes in = tally_bytes(data, size);

	decode_journal(in);
	decode_frames(r, in);
	decode_heads(in);
	decode_page(r, in);
	decode_segment(r, in);
	decode_tar(r, in);
	repo_close(r);
	return 0;
}
