// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/reader.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/mem.h"
#include "fs/blob/transfer.h"

enum {
	CHUNKS_KEPT = 2, /* the kernel reads several parts concurrently */
	CHUNKS_AHEAD = 2,
	CHUNKS = CHUNKS_KEPT + CHUNKS_AHEAD,
	STREAMS_MAX = 8, /* readers in this process that fetch ahead */
};

struct reader {
	struct remote *remote;
	pthread_mutex_t lock; /* held during requests */
	bool is_stream;
	uint64_t clock;
	struct reader_chunk {
		uint64_t used; /* clock at the last use; 0 = empty */
		struct transfer job;
		struct shared_buf *shared; /* owns job.data while it is lent */
	} chunks[CHUNKS];
};

static _Atomic int streams;

struct reader *reader_new(struct remote *remote)
{
	struct reader *r = tally_new(struct reader);

	r->remote = remote;
	(void)pthread_mutex_init(&r->lock, NULL);
	return r;
}

/* Stop using the chunk. Its buffer is reused unless a reply still needs it. */
static void release(struct reader_chunk *k)
{
	transfer_stop(&k->job);
	if (k->shared)
		shared_buf_reclaim(k->shared, &k->job.data);
	k->shared = NULL;
}

void reader_free(struct reader *r)
{
	if (!r)
		return;
	streams -= r->is_stream;
	for (int i = 0; i < CHUNKS; i++) {
		release(&r->chunks[i]);
		tally_buf_fini(&r->chunks[i].job.data);
	}
	(void)pthread_mutex_destroy(&r->lock);
	free(r);
}

static const uint8_t *hash_of(const struct blob_list *list, uint64_t i)
{
	return list->hashes + i * BLOB_HASH_LEN;
}

static struct reader_chunk *find(struct reader *r, const uint8_t *hash)
{
	for (struct reader_chunk *k = r->chunks; k < r->chunks + CHUNKS; k++)
		if (k->used && memcmp(k->job.hash, hash, BLOB_HASH_LEN) == 0)
			return k;
	return NULL;
}

/* Assign the least recently used buffer to a chunk. */
static struct reader_chunk *assign(struct reader *r, const uint8_t *hash)
{
	struct reader_chunk *k = r->chunks;

	for (int i = 1; i < (r->is_stream ? CHUNKS : CHUNKS_KEPT); i++)
		if (r->chunks[i].used < k->used)
			k = &r->chunks[i];
	release(k);
	k->used = ++r->clock;
	k->job.remote = r->remote;
	memcpy(k->job.hash, hash, BLOB_HASH_LEN);
	return k;
}

static void fetch_ahead(struct reader *r, const struct caller *c,
    const struct blob_list *list, uint64_t i)
{
	if (!r->is_stream) {
		r->is_stream = streams++ < STREAMS_MAX;
		streams -= !r->is_stream;
	}
	for (uint64_t next = i + 1;
	     r->is_stream && next < list->n && next <= i + CHUNKS_AHEAD;
	     next++) {
		struct transfer *t;

		if (find(r, hash_of(list, next)))
			continue;
		t = &assign(r, hash_of(list, next))->job;
		t->has_reader = c->identity != CALLER_MOUNT;
		t->reader = c->uid;
		transfer_start(t);
	}
}

/* *out is valid until the next call. */
static int get_chunk(struct reader *r, struct caller *c,
    const struct blob_list *list, uint64_t i, struct reader_chunk **out)
{
	struct reader_chunk *k = find(r, hash_of(list, i));
	bool is_sequential = i > 0 && find(r, hash_of(list, i - 1));
	int err;

	if (k) {
		k->used = ++r->clock;
		err = transfer_wait(&k->job, c);
	} else {
		k = assign(r, hash_of(list, i));
		err = transfer_run(&k->job, c);
	}
	if (!err && k->job.data.len != blob_chunk_len(list->size, i))
		err = tally_fail(&c->msg, TALLY_EIO,
		    "a chunk of this blob has the wrong length; run tally blob "
		    "verify");
	if (!err && is_sequential)
		fetch_ahead(r, c, list, i);
	if (!err)
		*out = k;
	return err;
}

int reader_read(struct reader *r, struct caller *c,
    const struct blob_list *list, uint64_t offset, size_t len,
    struct file_data *out)
{
	uint64_t end = MIN(offset + len, list->size);
	int err = 0;

	(void)pthread_mutex_lock(&r->lock);
	while (!err && offset < end) {
		size_t start = offset % BLOB_CHUNK,
		       n = MIN(BLOB_CHUNK - start, end - offset);
		struct reader_chunk *k;

		err = get_chunk(r, c, list, offset / BLOB_CHUNK, &k);
		if (err)
			break;
		if (n == len) { /* within one chunk, so no copy is needed */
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
