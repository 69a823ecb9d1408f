// SPDX-License-Identifier: Apache-2.0
/* Retention: deleting old bases and whatever only they need.
 *
 * Chunks are collected by mark and sweep over the refs objects. A writer stores
 * its refs before it checks whether a chunk exists. If it relies on a chunk
 * that the sweep then deletes, a second pass over the refs therefore finds that
 * chunk and stores it again. Expired refs are deleted last, so an interrupted
 * sweep is repeated. */
#include <config.h>

#include "archive/writer.h"

#include <stdlib.h>

#include "archive/timeline.h"
#include "base/mem.h"
#include "blob/chunk.h"

enum { SWEEP_BATCH_BYTES = 16 << 20 }; /* of hashes */

struct sweep {
	const struct archive_source *source;
	const struct archive *archive;
	struct archive_base oldest; /* that is retained */
	uint64_t bytes;             /* in the timeline */
	struct tally_buf hashes;    /* candidates, sorted */
	struct tally_buf names;     /* of their refs objects */
	bool *is_used;              /* per candidate */
	bool is_second_pass;
	uint8_t *chunk;
	struct tally_errmsg *msg;
};

static int sweep_delete(struct sweep *s, const char *name, uint64_t bytes)
{
	s->bytes -= bytes < s->bytes ? bytes : s->bytes;
	return object_delete(s->archive->objects, name, s->msg);
}

static int on_size(const char *name, uint64_t size, void *arg)
{
	(void)name;
	((struct sweep *)arg)->bytes += size;
	return 0;
}

static int on_segment(uint64_t first, uint64_t bytes, void *arg)
{
	struct sweep *s = arg;

	if (first >= s->oldest.resume)
		return ARCHIVE_STOP;
	return sweep_delete(
	    s, archive_segment_name(s->archive, first).s, bytes);
}

static bool refs_are_expired(const struct sweep *s, const char *name)
{
	uint64_t revision;

	return archive_parse_hex(strrchr(name, '/') + 1, 16, &revision) &&
	       revision < s->oldest.revision;
}

static int on_candidates(struct tally_bytes raw, void *arg)
{
	struct sweep *s = arg;

	tally_buf_put(&s->hashes, raw.p, raw.len - raw.len % BLOB_HASH_LEN);
	return s->hashes.err
		   ? tally_fail(s->msg, s->hashes.err, "out of memory")
		   : 0;
}

static int on_expired_refs(const char *name, uint64_t size, void *arg)
{
	struct sweep *s = arg;

	if (!refs_are_expired(s, name) ||
	    s->hashes.len + s->names.len >= SWEEP_BATCH_BYTES)
		return ARCHIVE_STOP;
	s->bytes -= size < s->bytes ? size : s->bytes;
	tally_buf_put(&s->names, name, strlen(name) + 1);
	return archive_get(
	    s->archive, name, ARCHIVE_REFS, NULL, on_candidates, s, s->msg);
}

static int compare_hashes(const void *a, const void *b)
{
	return memcmp(a, b, BLOB_HASH_LEN);
}

static int on_used(struct tally_bytes raw, void *arg)
{
	struct sweep *s = arg;
	int err = 0;

	for (size_t i = 0; !err && i + BLOB_HASH_LEN <= raw.len;
	     i += BLOB_HASH_LEN) {
		const uint8_t *hash = bsearch(raw.p + i, s->hashes.p,
		    s->hashes.len / BLOB_HASH_LEN, BLOB_HASH_LEN,
		    compare_hashes);

		if (!hash)
			continue;
		s->is_used[(hash - s->hashes.p) / BLOB_HASH_LEN] = true;
		if (s->is_second_pass)
			err = archive_ensure_chunk(
			    s->source, hash, s->chunk, s->msg);
		if (err == TALLY_ENODATA)
			err = 0;
	}
	return err;
}

static int on_retained_refs(const char *name, uint64_t size, void *arg)
{
	struct sweep *s = arg;

	(void)size;
	return refs_are_expired(s, name)
		   ? 0
		   : archive_get(s->archive, name, ARCHIVE_REFS, NULL, on_used,
			 s, s->msg);
}

static int sweep_list_refs(struct sweep *s, object_list_fn fn)
{
	int err = object_list(s->archive->objects,
	    archive_name(s->archive, "refs/").s, NULL, fn, s, s->msg);

	return err == ARCHIVE_STOP ? 0 : err;
}

static int sweep_delete_chunk(struct sweep *s, const uint8_t *hash)
{
	const struct archive_name name = archive_chunk_name(s->archive, hash);
	uint64_t size;
	int err = object_stat(s->archive->objects, name.s, &size, s->msg);

	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return sweep_delete(s, name.s, size);
}

static int sweep_candidates(struct sweep *s)
{
	size_t count = chunk_sort(s->hashes.p, s->hashes.len / BLOB_HASH_LEN);
	int err;

	s->hashes.len = count * BLOB_HASH_LEN;
	s->is_used = tally_alloc(count);
	s->is_second_pass = false;
	err = sweep_list_refs(s, on_retained_refs);
	for (size_t i = 0; !err && i < count; i++)
		if (!s->is_used[i])
			err = sweep_delete_chunk(
			    s, s->hashes.p + i * BLOB_HASH_LEN);
	s->is_second_pass = true;
	if (!err)
		err = sweep_list_refs(s, on_retained_refs);
	free(s->is_used);
	return err;
}

/* Delete everything that precedes s->oldest. */
static int sweep_run(struct sweep *s)
{
	int err = archive_list_segments(s->archive, 0, on_segment, s, s->msg);

	if (err == ARCHIVE_STOP)
		err = 0;
	while (!err) {
		tally_buf_reset(&s->hashes);
		tally_buf_reset(&s->names);
		err = sweep_list_refs(s, on_expired_refs);
		if (err || !s->names.len)
			break;
		if (s->hashes.len)
			err = sweep_candidates(s);
		for (size_t i = 0; !err && i < s->names.len;
		     i += strlen((const char *)s->names.p + i) + 1)
			err = sweep_delete(s, (const char *)s->names.p + i, 0);
	}
	return err;
}

int archive_expire(const struct archive_source *source, tally_nsec oldest_ns,
    uint64_t max_bytes, struct tally_errmsg *msg)
{
	const struct archive *a = &source->archive;
	struct sweep s = {.source = source, .archive = a, .msg = msg};
	struct archive_bases bases;
	int err = archive_list_bases(a, &bases, msg);

	tally_buf_init(&s.hashes, SIZE_MAX);
	tally_buf_init(&s.names, SIZE_MAX);
	s.chunk = tally_alloc(BLOB_CHUNK);
	if (!err && max_bytes)
		err = object_list(a->objects, archive_name(a, "%s", "").s, NULL,
		    on_size, &s, msg);
	for (size_t i = 0; !err && i < bases.count; i++) {
		const struct archive_base *b = &bases.items[i];
		const bool is_newest = i + 1 == bases.count;

		if (is_newest || b[1].time_ns > oldest_ns) {
			s.oldest = *b;
			err = sweep_run(&s);
			if (is_newest || !max_bytes || s.bytes <= max_bytes)
				break;
		}
		if (!err)
			err = sweep_delete(
			    &s, archive_base_name(a, b).s, b->bytes);
	}
	free(s.chunk);
	tally_buf_fini(&s.hashes);
	tally_buf_fini(&s.names);
	free(bases.items);
	return err;
}
