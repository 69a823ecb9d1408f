// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/pending.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/mem.h"
#include "fs/blob/transfer.h"

enum {
	BUFFERS = 4, /* chunks in memory */
	UPLOADS = 2, /* chunks in transit */
};

struct buffer {
	uint8_t *p;    /* BLOB_CHUNK bytes, or NULL */
	size_t filled; /* the bytes after these count as zeros */
	uint64_t index;
	uint64_t used; /* clock at the last use; 0 = holds no chunk */
	bool is_dirty;
	bool is_complete; /* the last write reached its end */
};

struct upload {
	uint64_t index;
	struct transfer job; /* idle if it has no data */
};

struct pending {
	struct remote *remote;
	uint64_t size;
	struct tally_buf hashes; /* not valid for dirty or uploading chunks */
	struct buffer buffers[BUFFERS];
	struct buffer *current;
	uint64_t clock;
	struct upload uploads[UPLOADS];
	unsigned oldest_upload;
	bool has_long_tail; /* the last chunk may be stored with extra zeros */
};

struct pending *pending_new(struct remote *remote, const struct blob_list *list)
{
	struct pending *d = tally_new(struct pending);

	d->remote = remote;
	d->size = list->size;
	d->current = d->buffers;
	tally_buf_init(&d->hashes, (size_t)BLOB_CHUNKS_MAX * BLOB_HASH_LEN);
	tally_buf_put(
	    &d->hashes, list->hashes, (size_t)list->n * BLOB_HASH_LEN);
	tally_assert(!d->hashes.err);
	return d;
}

void pending_free(struct pending *d)
{
	if (!d)
		return;
	for (int i = 0; i < UPLOADS; i++) {
		transfer_stop(&d->uploads[i].job);
		tally_buf_fini(&d->uploads[i].job.data);
	}
	for (int i = 0; i < BUFFERS; i++)
		free(d->buffers[i].p);
	tally_buf_fini(&d->hashes);
	free(d);
}

uint64_t pending_size(const struct pending *d)
{
	return d->size;
}

static uint8_t *hash_of(const struct pending *d, uint64_t index)
{
	return d->hashes.p + index * BLOB_HASH_LEN;
}

static int set_size(struct pending *d, uint64_t size)
{
	size_t len = (size_t)blob_chunks(size) * BLOB_HASH_LEN;

	if (len > d->hashes.len &&
	    !tally_buf_reserve(&d->hashes, len - d->hashes.len)) {
		d->hashes.err = 0;
		return TALLY_ENOMEM;
	}
	d->hashes.len = len;
	d->size = size;
	return 0;
}

static void fill(struct buffer *b, size_t len)
{
	if (len > b->filled) {
		memset(b->p + b->filled, 0, len - b->filled);
		b->filled = len;
	}
}

static struct tally_bytes chunk_of(const struct pending *d, struct buffer *b)
{
	size_t len = blob_chunk_len(d->size, b->index);

	fill(b, len);
	return tally_bytes(b->p, len);
}

/* --- uploads */

/* A failed upload retains its data, and is repeated by the next call. */
static int finish_upload(struct pending *d, struct caller *c, struct upload *u)
{
	int err = u->job.data.p ? transfer_wait(&u->job, c) : 0;

	if (!err && u->job.data.p) {
		memcpy(hash_of(d, u->index), u->job.hash, BLOB_HASH_LEN);
		tally_buf_fini(&u->job.data);
	}
	return err;
}

static int finish_uploads(struct pending *d, struct caller *c)
{
	int err = 0;

	for (unsigned i = 0; !err && i < UPLOADS; i++)
		err = finish_upload(
		    d, c, &d->uploads[(d->oldest_upload + i) % UPLOADS]);
	return err;
}

static bool is_uploading(const struct pending *d, uint64_t index)
{
	for (int i = 0; i < UPLOADS; i++)
		if (d->uploads[i].job.data.p && d->uploads[i].index == index)
			return true;
	return false;
}

/* If b is dirty, hand its memory to an upload. */
static int start_upload(struct pending *d, struct caller *c, struct buffer *b)
{
	struct upload *u = &d->uploads[d->oldest_upload];
	int err = b->is_dirty ? finish_upload(d, c, u) : 0;

	if (err || !b->is_dirty)
		return err;
	d->oldest_upload = (d->oldest_upload + 1) % UPLOADS;
	*u = (struct upload){.index = b->index,
	    .job = {.remote = d->remote,
		.is_upload = true,
		.data = {
		    .p = b->p, .len = chunk_of(d, b).len, .cap = BLOB_CHUNK}}};
	*b = (struct buffer){0};
	transfer_start(&u->job);
	return 0;
}

/* --- buffers */

/* Load a chunk into b. With is_new, its present content is not needed. */
static int fetch(struct pending *d, struct caller *c, struct buffer *b,
    uint64_t index, bool is_new)
{
	struct tally_buf old = {0};
	int err = start_upload(d, c, b);

	if (!err && (!is_new || is_uploading(d, index)))
		err = finish_uploads(d, c);
	if (!err && !is_new)
		err = remote_chunk_get(d->remote, c, hash_of(d, index), &old);
	if (!err && !b->p)
		b->p = tally_try_alloc(BLOB_CHUNK);
	if (!err && !b->p)
		err = TALLY_ENOMEM;
	if (!err) {
		if (old.len)
			memcpy(b->p, old.p, old.len);
		*b = (struct buffer){
		    .p = b->p, .filled = old.len, .index = index};
	}
	tally_buf_fini(&old);
	return err;
}

/* Make a chunk d->current. */
static int load(
    struct pending *d, struct caller *c, uint64_t index, bool is_new)
{
	struct buffer *b = d->buffers;
	int err = 0;

	while (b < d->buffers + BUFFERS && !(b->used && b->index == index))
		b++;
	if (b == d->buffers + BUFFERS) {
		if (d->current->is_complete)
			err = start_upload(d, c, d->current);
		b = d->buffers;
		for (int i = 1; i < BUFFERS; i++)
			if (d->buffers[i].used < b->used)
				b = &d->buffers[i];
		if (!err)
			err = fetch(d, c, b, index,
			    is_new || index >= blob_chunks(d->size));
	}
	if (!err) {
		b->used = ++d->clock;
		d->current = b;
	}
	return err;
}

/* --- changes */

static int shrink(struct pending *d, struct caller *c, uint64_t size)
{
	size_t rest = size % BLOB_CHUNK;
	int err = rest ? load(d, c, size / BLOB_CHUNK, false) : 0;

	if (!err)
		err = finish_uploads(d, c);
	if (err)
		return err;
	if (rest) {
		fill(d->current, rest);
		d->current->filled = rest;
		d->current->is_dirty = true;
	}
	for (struct buffer *b = d->buffers; b < d->buffers + BUFFERS; b++)
		if (b->index >= blob_chunks(size))
			*b = (struct buffer){.p = b->p};
	return set_size(d, size);
}

static int grow(struct pending *d, struct caller *c, uint64_t size)
{
	static uint8_t zeros[BLOB_CHUNK]; /* const would put it in the file */
	const uint64_t old_size = d->size, last = size / BLOB_CHUNK;
	uint64_t index = blob_chunks(old_size);
	uint8_t zero_hash[BLOB_HASH_LEN];
	int err = 0;

	if (old_size % BLOB_CHUNK) { /* the last chunk becomes longer */
		err = load(d, c, index - 1, false);
		d->current->is_dirty |= !err;
	}
	if (!err && index < last)
		err = remote_chunk_put(
		    d->remote, c, tally_bytes(zeros, sizeof(zeros)), zero_hash);
	if (!err)
		err = set_size(d, size);
	if (err)
		return err;
	for (; index < last; index++)
		memcpy(hash_of(d, index), zero_hash, BLOB_HASH_LEN);
	if (index == last && size % BLOB_CHUNK) {
		err = load(d, c, index, true);
		d->current->is_dirty |= !err;
	}
	if (err) {
		(void)set_size(d, old_size);
		d->has_long_tail = true;
	}
	return err;
}

static int check_size(struct caller *c, uint64_t offset, uint64_t len)
{
	if (offset <= BLOB_SIZE_MAX && len <= BLOB_SIZE_MAX - offset)
		return 0;
	return tally_fail(&c->msg, TALLY_ETOOBIG,
	    "a blob is limited to %llu bytes",
	    (unsigned long long)BLOB_SIZE_MAX);
}

int pending_resize(struct pending *d, struct caller *c, uint64_t size)
{
	int err = check_size(c, size, 0);

	if (err || size == d->size)
		return err;
	return size < d->size ? shrink(d, c, size) : grow(d, c, size);
}

/* Write within one chunk. */
static int put(struct pending *d, struct caller *c, uint64_t offset,
    struct tally_bytes part)
{
	size_t start = offset % BLOB_CHUNK, end = start + part.len;
	int err = load(d, c, offset / BLOB_CHUNK,
	    start == 0 && (end == BLOB_CHUNK || offset + part.len >= d->size));
	struct buffer *b = d->current;

	if (!err && offset + part.len > d->size)
		err = set_size(d, offset + part.len);
	if (err)
		return err;
	fill(b, start);
	memcpy(b->p + start, part.p, part.len);
	b->filled = MAX(b->filled, end);
	b->is_dirty = true;
	b->is_complete = end == BLOB_CHUNK;
	return 0;
}

int pending_write(struct pending *d, struct caller *c, uint64_t offset,
    struct tally_bytes body, size_t *out_done)
{
	int err = check_size(c, offset, body.len);

	*out_done = 0;
	if (!err && offset > d->size)
		err = grow(d, c, offset);
	while (!err && *out_done < body.len) {
		uint64_t at = offset + *out_done;
		size_t n =
		    MIN(body.len - *out_done, BLOB_CHUNK - at % BLOB_CHUNK);

		err = put(d, c, at, tally_bytes(body.p + *out_done, n));
		*out_done += err ? 0 : n;
	}
	return err;
}

bool pending_is_stored(
    const struct pending *d, uint64_t offset, size_t len, struct blob_list *out)
{
	const uint64_t first = offset / BLOB_CHUNK;
	uint64_t n = blob_chunks(d->size);

	for (const struct buffer *b = d->buffers; b < d->buffers + BUFFERS; b++)
		if (b->used && b->index >= first)
			n = MIN(n, b->index);
	for (const struct upload *u = d->uploads; u < d->uploads + UPLOADS; u++)
		if (u->job.data.p && u->index >= first)
			n = MIN(n, u->index);
	*out = (struct blob_list){.size = MIN(d->size, n * BLOB_CHUNK),
	    .n = (uint32_t)n,
	    .hashes = d->hashes.p};
	return !d->has_long_tail && MIN(offset + len, d->size) <= out->size;
}

int pending_read(struct pending *d, struct caller *c, uint64_t offset,
    size_t len, struct tally_buf *out)
{
	uint64_t end = MIN(offset + len, d->size);

	while (offset < end) {
		size_t start = offset % BLOB_CHUNK,
		       n = MIN(BLOB_CHUNK - start, end - offset);
		int err = load(d, c, offset / BLOB_CHUNK, false);

		if (err)
			return err;
		fill(d->current, start + n);
		tally_buf_put(out, d->current->p + start, n);
		offset += n;
	}
	return out->err;
}

int pending_upload(struct pending *d, struct caller *c, struct blob_list *out)
{
	int err = d->has_long_tail ? shrink(d, c, d->size) : 0;
	struct buffer *last = d->current;

	d->has_long_tail = err != 0;
	for (struct buffer *b = d->buffers; !err && b < d->buffers + BUFFERS;
	     b++)
		if (b != last)
			err = start_upload(d, c, b);
	/* The current chunk stays in memory, for a writer that continues. */
	if (!err && last->is_dirty)
		err = remote_chunk_put(
		    d->remote, c, chunk_of(d, last), hash_of(d, last->index));
	if (!err) {
		last->is_dirty = false;
		err = finish_uploads(d, c);
	}
	*out = (struct blob_list){.size = d->size,
	    .n = (uint32_t)blob_chunks(d->size),
	    .hashes = d->hashes.p};
	return err;
}

bool pending_inline(struct pending *d, struct remote_commit *out)
{
	struct buffer *b = d->current;

	if (blob_chunks(d->size) != 1 ||
	    d->size > remote_max_inline_blob(d->remote))
		return false;
	if (!b->is_dirty || b->index != 0 || d->has_long_tail)
		return false;
	/* The buffer stays dirty, since the commit may fail. */
	out->content = chunk_of(d, b);
	chunk_hash(out->content, hash_of(d, 0));
	out->list =
	    (struct blob_list){.size = d->size, .n = 1, .hashes = d->hashes.p};
	return true;
}
