// SPDX-License-Identifier: Apache-2.0
/* A write to a stored chunk, its base, does not download that chunk. The buffer
 * is then partial: of the first base_len bytes, it holds only those written.
 * Small changes are sent as a patch, which a node applies to the base. The base
 * is downloaded only if the chunk must be uploaded whole. */
#include <config.h>

#include "fs/blob/pending.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/mem.h"
#include "fs/blob/ranges.h"
#include "fs/blob/reader.h"
#include "fs/blob/transfer.h"

enum {
	BUFFERS = 4, /* chunks in memory */
	UPLOADS = 2, /* chunks in transit */
};

struct buffer {
	uint8_t *p;    /* BLOB_CHUNK bytes, or NULL */
	size_t filled; /* the bytes after these count as zeros */
	uint64_t index;
	uint64_t used;   /* clock at the last use; 0 = holds no chunk */
	size_t base_len; /* 0 = the chunk has no base */
	/* All differences from the base, except for added zeros. They outlast
	 * the upload, so that a conflicting commit can be redone
	 * from memory. */
	struct ranges written;
	bool is_partial;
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
	/* For a dirty chunk, that of its base; not valid during an upload. */
	struct tally_buf hashes;
	struct reader *reader; /* for the bytes that no buffer holds */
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
	d->reader = reader_new(remote);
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
	for (int i = 0; i < BUFFERS; i++) {
		free(d->buffers[i].p);
		ranges_reset(&d->buffers[i].written);
	}
	reader_free(d->reader);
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

/* Make b hold no chunk. It retains its memory. */
static void clear(struct buffer *b)
{
	ranges_reset(&b->written);
	*b = (struct buffer){.p = b->p};
}

/* --- bases and patches */

/* Return true if b lacks any of these bytes. */
static bool lacks(const struct buffer *b, size_t start, size_t end)
{
	end = MIN(end, b->base_len);
	if (!b->is_partial || start >= end)
		return false;
	return ranges_gap(&b->written, (struct range){start, end}).start < end;
}

/* Copy the bytes of the base at start into b, except where it was written. */
static void merge(struct buffer *b, size_t start, struct tally_bytes base)
{
	struct range rest = {start, start + base.len};

	while (rest.start < rest.end) {
		const struct range gap = ranges_gap(&b->written, rest);

		memcpy(b->p + gap.start, base.p + (gap.start - start),
		    gap.end - gap.start);
		rest.start = gap.end;
	}
}

/* Download whatever b lacks. */
static int make_whole(struct pending *d, struct caller *c, struct buffer *b)
{
	struct tally_buf base = {0};
	int err = 0;

	if (lacks(b, 0, BLOB_CHUNK)) {
		err =
		    remote_chunk_get(d->remote, c, hash_of(d, b->index), &base);
		if (!err && base.len < b->base_len)
			err = tally_fail(&c->msg, TALLY_EIO,
			    "a chunk of this blob is too short; run tally blob verify");
		if (!err)
			merge(b, 0, tally_bytes(base.p, b->base_len));
	}
	if (!err)
		b->is_partial = false;
	tally_buf_fini(&base);
	return err;
}

static bool fits_patch(const struct buffer *b)
{
	size_t len = 0;

	for (size_t i = 0; i < b->written.count; i++)
		len += CHUNK_EXTENT_HEAD_LEN + b->written.items[i].end -
		       b->written.items[i].start;
	return b->base_len && len <= CHUNK_PATCH_BYTES_MAX;
}

static int send_patch(struct pending *d, struct caller *c, struct buffer *b)
{
	struct tally_buf extents = tally_buf(CHUNK_PATCH_BYTES_MAX);
	struct chunk_edit e = {.base = hash_of(d, b->index),
	    .len = blob_chunk_len(d->size, b->index)};
	uint8_t hash[BLOB_HASH_LEN];
	int err;

	for (size_t i = 0; i < b->written.count; i++) {
		const struct range r = b->written.items[i];

		chunk_patch_put_extent(r.start,
		    tally_bytes(b->p + r.start, r.end - r.start), &extents);
	}
	e.extents = tally_buf_bytes(&extents);
	err = extents.err ? extents.err
			  : remote_chunk_patch(d->remote, c, &e, hash);
	if (!err)
		memcpy(hash_of(d, b->index), hash, sizeof(hash));
	tally_buf_fini(&extents);
	return err;
}

/* The content of b has been stored, and is the base of further changes. */
static void set_stored(const struct pending *d, struct buffer *b)
{
	b->base_len = chunk_of(d, b).len;
	b->is_dirty = false;
}

static void set_dirty(struct buffer *b)
{
	if (!b->is_dirty)
		ranges_reset(&b->written);
	b->is_dirty = true;
}

/* Store the changes in b as a patch if possible. If b is still dirty after a
 * success, it is whole, and the caller must upload it. */
static int try_patch(struct pending *d, struct caller *c, struct buffer *b)
{
	int err;

	if (!b->is_dirty)
		return 0;
	if (!fits_patch(b))
		return make_whole(d, c, b);
	err = send_patch(d, c, b);
	if (!err)
		set_stored(d, b);
	/* The node is too old, or cannot use a base that b may not need. */
	if (err == TALLY_ENOTFOUND) {
		c->msg.text[0] = '\0';
		return make_whole(d, c, b);
	}
	return err;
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

/* If b is dirty, store it as a patch or hand its memory to an upload. */
static int start_upload(struct pending *d, struct caller *c, struct buffer *b)
{
	struct upload *u = &d->uploads[d->oldest_upload];
	int err = try_patch(d, c, b);

	if (!err && b->is_dirty)
		err = finish_upload(d, c, u);
	if (err || !b->is_dirty)
		return err;
	d->oldest_upload = (d->oldest_upload + 1) % UPLOADS;
	*u = (struct upload){.index = b->index,
	    .job = {.remote = d->remote,
		.is_upload = true,
		.data = {
		    .p = b->p, .len = chunk_of(d, b).len, .cap = BLOB_CHUNK}}};
	b->p = NULL;
	clear(b);
	transfer_start(&u->job);
	return 0;
}

/* --- buffers */

/* Have a node verify the last chunk before a write extends it. A shell ignores
 * the errors of close(2), so it would not notice that the patch has failed. */
static int verify_base(struct pending *d, struct caller *c, struct buffer *b)
{
	struct tally_buf base = {0};
	int err = remote_chunk_get_range(d->remote, c, hash_of(d, b->index),
	    (uint32_t)b->base_len, 0, &base);

	tally_buf_fini(&base);
	return err;
}

/* Assign b to a chunk. With is_new, its present content is not needed. */
static int assign(struct pending *d, struct caller *c, struct buffer *b,
    uint64_t index, bool is_new)
{
	int err = start_upload(d, c, b);

	if (!err && is_uploading(d, index))
		err = finish_uploads(d, c);
	if (err)
		return err;
	if (!b->p)
		b->p = tally_try_alloc(BLOB_CHUNK);
	if (!b->p)
		return TALLY_ENOMEM;
	clear(b);
	b->index = index;
	b->is_partial = !is_new;
	b->filled = b->base_len = is_new ? 0 : blob_chunk_len(d->size, index);
	return b->base_len % BLOB_CHUNK ? verify_base(d, c, b) : 0;
}

static struct buffer *find(struct pending *d, uint64_t index)
{
	for (struct buffer *b = d->buffers; b < d->buffers + BUFFERS; b++)
		if (b->used && b->index == index)
			return b;
	return NULL;
}

/* Make a chunk d->current. */
static int load(
    struct pending *d, struct caller *c, uint64_t index, bool is_new)
{
	struct buffer *b = find(d, index);
	int err = 0;

	if (!b) {
		if (d->current->is_complete && !fits_patch(d->current))
			err = start_upload(d, c, d->current);
		b = d->buffers;
		for (int i = 1; i < BUFFERS; i++)
			if (d->buffers[i].used < b->used)
				b = &d->buffers[i];
		if (!err)
			err = assign(d, c, b, index,
			    is_new || index >= blob_chunks(d->size));
	}
	if (!err) {
		b->used = ++d->clock;
		d->current = b;
	}
	return err;
}

/* --- changes */

static int cut_in_memory(
    struct pending *d, struct caller *c, uint64_t index, uint32_t len)
{
	int err = load(d, c, index, false);

	if (!err)
		err = make_whole(d, c, d->current);
	if (!err) /* the load may have begun one */
		err = finish_uploads(d, c);
	if (err)
		return err;
	fill(d->current, len);
	d->current->filled = len;
	/* If the blob grows again, the base would not yield zeros. */
	d->current->base_len = 0;
	set_dirty(d->current);
	return 0;
}

/* Shorten a chunk that is not being uploaded. If it is stored, a node does. */
static int cut(
    struct pending *d, struct caller *c, uint64_t index, uint32_t len)
{
	const struct chunk_edit e = {.base = hash_of(d, index), .len = len};
	struct buffer *b = find(d, index);
	uint8_t hash[BLOB_HASH_LEN];
	const int err = b && b->is_dirty
			    ? TALLY_ENOTFOUND
			    : remote_chunk_patch(d->remote, c, &e, hash);

	if (err == TALLY_ENOTFOUND) {
		c->msg.text[0] = '\0';
		return cut_in_memory(d, c, index, len);
	}
	if (!err)
		memcpy(hash_of(d, index), hash, sizeof(hash));
	if (!err && b)
		clear(b);
	return err;
}

static int shrink(struct pending *d, struct caller *c, uint64_t size)
{
	int err = finish_uploads(d, c);

	if (!err && size % BLOB_CHUNK)
		err = cut(d, c, size / BLOB_CHUNK, size % BLOB_CHUNK);
	if (err)
		return err;
	for (struct buffer *b = d->buffers; b < d->buffers + BUFFERS; b++)
		if (b->index >= blob_chunks(size))
			clear(b);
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
		if (!err)
			set_dirty(d->current);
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
		if (!err)
			set_dirty(d->current);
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
	set_dirty(b);
	ranges_add(&b->written, (struct range){start, end});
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

/* Read within a stored chunk of chunk_len bytes,
 * and append the result to out. */
static int read_stored(struct pending *d, struct caller *c, size_t chunk_len,
    uint64_t offset, size_t len, struct tally_buf *out)
{
	const uint64_t index = offset / BLOB_CHUNK;
	/* The later chunks may not be stored,
	 * so they must not be prefetched. */
	const struct blob_list list = {.size = index * BLOB_CHUNK + chunk_len,
	    .n = (uint32_t)index + 1,
	    .hashes = d->hashes.p};
	struct file_data data = {.buf = *out};
	int err = reader_read(d->reader, c, &list, offset, len, &data);

	*out = data.buf;
	if (!err && data.shared)
		tally_buf_put(out, data.bytes.p, data.bytes.len);
	shared_buf_unref(data.shared);
	return err ? err : out->err;
}

/* Read within one chunk. */
static int get(struct pending *d, struct caller *c, uint64_t offset, size_t len,
    struct tally_buf *out)
{
	const uint64_t index = offset / BLOB_CHUNK;
	const size_t start = offset % BLOB_CHUNK;
	struct buffer *b = find(d, index);
	int err = 0;

	if (!b) {
		if (is_uploading(d, index))
			err = finish_uploads(d, c);
		return err ? err
			   : read_stored(d, c, blob_chunk_len(d->size, index),
				 offset, len, out);
	}
	if (lacks(b, start, start + len)) {
		struct tally_buf base = tally_buf(BLOB_CHUNK);

		err = read_stored(d, c, b->base_len, offset, len, &base);
		if (!err)
			merge(b, start, tally_buf_bytes(&base));
		tally_buf_fini(&base);
	}
	if (err)
		return err;
	fill(b, start + len);
	tally_buf_put(out, b->p + start, len);
	return out->err;
}

static int cut_long_tail(struct pending *d, struct caller *c)
{
	int err = d->has_long_tail ? shrink(d, c, d->size) : 0;

	d->has_long_tail = err != 0;
	return err;
}

int pending_read(struct pending *d, struct caller *c, uint64_t offset,
    size_t len, struct tally_buf *out)
{
	uint64_t end = MIN(offset + len, d->size);
	int err = cut_long_tail(d, c);

	while (!err && offset < end) {
		size_t n = MIN(BLOB_CHUNK - offset % BLOB_CHUNK, end - offset);

		err = get(d, c, offset, n, out);
		offset += n;
	}
	return err;
}

struct patch_job {
	struct transfer transfer;
	struct pending *pending;
	struct buffer *buffer;
};

static int run_patch(struct transfer *t, struct caller *c)
{
	const struct patch_job *j = list_of(t, struct patch_job, transfer);

	return try_patch(j->pending, c, j->buffer);
}

/* Like try_patch for the current buffer, and meanwhile for the others that fit.
 * A database changes its header along with every page. */
static int try_patches(struct pending *d, struct caller *c)
{
	struct patch_job jobs[BUFFERS];
	int err, n = 0;

	for (struct buffer *b = d->buffers; b < d->buffers + BUFFERS; b++) {
		if (b == d->current || !b->is_dirty || !fits_patch(b))
			continue;
		jobs[n] = (struct patch_job){
		    {.remote = d->remote, .request = run_patch}, d, b};
		transfer_start(&jobs[n++].transfer);
	}
	err = try_patch(d, c, d->current);
	for (int i = 0; i < n; i++) {
		if (!err)
			err = transfer_wait(&jobs[i].transfer, c);
		transfer_stop(&jobs[i].transfer);
	}
	return err;
}

int pending_upload(struct pending *d, struct caller *c, struct blob_list *out)
{
	int err = cut_long_tail(d, c);
	struct buffer *last = d->current;

	if (!err)
		err = try_patches(d, c);
	for (struct buffer *b = d->buffers; !err && b < d->buffers + BUFFERS;
	     b++)
		if (b != last)
			err = start_upload(d, c, b);
	/* The current chunk stays in memory, for a writer that continues. */
	if (!err && last->is_dirty) {
		err = remote_chunk_put(
		    d->remote, c, chunk_of(d, last), hash_of(d, last->index));
		if (!err)
			set_stored(d, last);
	}
	if (!err)
		err = finish_uploads(d, c);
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
	if (b->base_len) /* its hash is still needed */
		return false;
	/* The buffer stays dirty, since the commit may fail. */
	out->content = chunk_of(d, b);
	chunk_hash(out->content, hash_of(d, 0));
	out->list =
	    (struct blob_list){.size = d->size, .n = 1, .hashes = d->hashes.p};
	return true;
}
