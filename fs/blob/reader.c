// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/reader.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/list.h"
#include "base/mem.h"
#include "fs/blob/transfer.h"
#include "fs/util/read_plan.h"

enum {
	CHUNKS_KEPT = 2, /* the kernel reads several parts concurrently */
	CHUNKS_AHEAD = 2,
	SPARE_BYTES =
	    1 << 20,     /* so that a small piece does not evict a chunk */
	STREAMS_MAX = 8, /* readers in this process that fetch ahead */
};

/* A range of the chunk job.hash. Only whole chunks are fetched ahead. */
struct piece {
	struct list link;
	uint32_t start, len;
	struct transfer job;
	struct shared_buf *shared; /* owns job.data while it is lent */
};

struct reader {
	struct remote *remote;
	pthread_mutex_t lock; /* held during requests */
	bool is_stream;
	struct read_plan plan;
	struct list pieces; /* least recently used first */
	size_t bytes;       /* the sum of their costs */
};

static _Atomic int streams;

struct reader *reader_new(struct remote *remote)
{
	struct reader *r = tally_new(struct reader);

	r->remote = remote;
	list_init(&r->pieces);
	(void)pthread_mutex_init(&r->lock, NULL);
	return r;
}

/* Rounding up bounds the number of pieces. */
static size_t cost(uint32_t len)
{
	return roundup(len, (size_t)BLOB_BLOCK);
}

/* Free k, and return its buffer unless a reply still needs that. */
static struct tally_buf evict(struct reader *r, struct piece *k)
{
	struct tally_buf data;

	transfer_stop(&k->job);
	if (k->shared)
		shared_buf_reclaim(k->shared, &k->job.data);
	data = k->job.data;
	r->bytes -= cost(k->len);
	list_del(&k->link);
	free(k);
	return data;
}

void reader_free(struct reader *r)
{
	if (!r)
		return;
	streams -= r->is_stream;
	list_each_safe(p, next, &r->pieces)
	{
		struct tally_buf data =
		    evict(r, list_of(p, struct piece, link));

		tally_buf_fini(&data);
	}
	(void)pthread_mutex_destroy(&r->lock);
	free(r);
}

static const uint8_t *hash_of(const struct blob_list *list, uint64_t i)
{
	return list->hashes + i * BLOB_HASH_LEN;
}

/* Return a piece with the byte at offset of the blob, and mark it as used. */
static struct piece *find(
    struct reader *r, const struct blob_list *list, uint64_t offset)
{
	const uint8_t *hash = hash_of(list, offset / BLOB_CHUNK);
	const uint32_t at = offset % BLOB_CHUNK;

	for (struct list *p = r->pieces.prev; p != &r->pieces; p = p->prev) {
		struct piece *k = list_of(p, struct piece, link);

		if (at < k->start || at >= k->start + k->len)
			continue;
		if (memcmp(k->job.hash, hash, BLOB_HASH_LEN) != 0)
			continue;
		list_del(p);
		list_add_tail(&r->pieces, p);
		return k;
	}
	return NULL;
}

/* Evict pieces until len more bytes fit. Returns a buffer for those, which has
 * the memory of a piece of that length if there was one. */
static struct tally_buf make_space(struct reader *r, uint32_t len)
{
	const size_t chunks = CHUNKS_KEPT + (r->is_stream ? CHUNKS_AHEAD : 0);
	struct tally_buf spare = {0};

	list_each_safe(p, next, &r->pieces)
	{
		struct tally_buf data;

		if (r->bytes + cost(len) <= chunks * BLOB_CHUNK + SPARE_BYTES)
			break;
		data = evict(r, list_of(p, struct piece, link));
		if (data.len == len && !spare.p)
			spare = data;
		else
			tally_buf_fini(&data);
	}
	return spare;
}

/* Add a piece, which takes over data. */
static struct piece *add(struct reader *r, const uint8_t *hash, uint32_t start,
    uint32_t len, struct tally_buf data)
{
	struct piece *k = tally_new(struct piece);

	k->start = start;
	k->len = len;
	k->job.remote = r->remote;
	k->job.data = data;
	memcpy(k->job.hash, hash, BLOB_HASH_LEN);
	list_add_tail(&r->pieces, &k->link);
	r->bytes += cost(len);
	return k;
}

void reader_set_head(
    struct reader *r, const struct blob_list *list, struct tally_buf *head)
{
	if (head->len && list->n)
		(void)add(r, hash_of(list, 0), 0, (uint32_t)head->len, *head);
	else
		tally_buf_fini(head);
}

static bool become_stream(struct reader *r)
{
	if (!r->is_stream) {
		r->is_stream = streams++ < STREAMS_MAX;
		streams -= !r->is_stream;
	}
	return r->is_stream;
}

/* Start fetching the chunks after chunk i that the plan covers. */
static void fetch_ahead(struct reader *r, const struct caller *c,
    const struct blob_list *list, uint64_t i)
{
	for (uint64_t next = i + 1; next < list->n && next <= i + CHUNKS_AHEAD;
	     next++) {
		const uint32_t len = blob_chunk_len(list->size, next);
		struct transfer *t;

		if (next * BLOB_CHUNK + len > r->plan.prefetch_end ||
		    !become_stream(r))
			return;
		if (find(r, list, next * BLOB_CHUNK))
			continue;
		t = &add(r, hash_of(list, next), 0, len, make_space(r, len))
			 ->job;
		t->has_reader = c->identity != CALLER_MOUNT;
		t->reader = c->uid;
		transfer_start(t);
	}
}

/* End range where a cached piece begins, as after a read that overtook this. */
static struct read_range clip(
    const struct reader *r, const uint8_t *hash, struct read_range range)
{
	const uint32_t start = range.offset % BLOB_CHUNK;

	list_each(p, &r->pieces)
	{
		const struct piece *k = list_of(p, struct piece, link);

		/* What follows a piece within range would need
		 * another request. */
		if (k->start <= start || k->start + k->len < start + range.len)
			continue;
		if (memcmp(k->job.hash, hash, BLOB_HASH_LEN) == 0)
			range.len = MIN(range.len, k->start - start);
	}
	return range;
}

/* Fetch the range that the plan has for offset. */
static int fetch(struct reader *r, struct caller *c,
    const struct blob_list *list, uint64_t offset, struct piece **out)
{
	const uint8_t *hash = hash_of(list, offset / BLOB_CHUNK);
	const struct read_range range =
	    clip(r, hash, read_plan_range(&r->plan, offset));
	const uint32_t chunk_len =
	    blob_chunk_len(list->size, offset / BLOB_CHUNK);
	struct tally_buf data = make_space(r, range.len);
	uint32_t start = range.offset % BLOB_CHUNK;
	/* A request for the rest also exposes a chunk that is too long. */
	uint32_t len = start + range.len == chunk_len ? 0 : range.len;
	int err = remote_chunk_get_range(r->remote, c, hash, start, len, &data);

	if (err)
		tally_buf_fini(&data);
	else
		*out = add(r, hash, start, range.len, data);
	return err;
}

/* Get a piece with the byte at offset. *out is valid until the next call. */
static int get_piece(struct reader *r, struct caller *c,
    const struct blob_list *list, uint64_t offset, struct piece **out)
{
	int err;

	/* This comes first, so that the requests overlap. */
	fetch_ahead(r, c, list, offset / BLOB_CHUNK);
	*out = find(r, list, offset);
	err = *out ? transfer_wait(&(*out)->job, c)
		   : fetch(r, c, list, offset, out);
	if (!err && (*out)->job.data.len != (*out)->len)
		err = tally_fail(&c->msg, TALLY_EIO,
		    "a chunk of this blob has the wrong length; run tally blob verify");
	return err;
}

int reader_read(struct reader *r, struct caller *c,
    const struct blob_list *list, uint64_t offset, size_t len,
    struct file_data *out)
{
	uint64_t end = MIN(offset + len, list->size);
	int err = 0;

	(void)pthread_mutex_lock(&r->lock);
	read_plan_add(&r->plan, list->size, offset, len);
	while (offset < end) {
		struct piece *k;
		size_t start, n;

		err = get_piece(r, c, list, offset, &k);
		if (err)
			break;
		start = offset % BLOB_CHUNK - k->start;
		n = MIN(k->len - start, end - offset);
		if (n == len) { /* within one piece, so no copy is needed */
			if (!k->shared)
				k->shared = shared_buf_lend(&k->job.data);
			out->shared = shared_buf_ref(k->shared);
			out->bytes = tally_bytes(k->job.data.p + start, n);
		} else {
			tally_buf_put(&out->buf, k->job.data.p + start, n);
		}
		offset += n;
	}
	(void)pthread_mutex_unlock(&r->lock);
	return err ? err : out->buf.err;
}
