// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/upload.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/mem.h"
#include "fs/blob/push.h"

enum {
	DRAFT_REMIND_MS_PER_S = 250, /* four times in the grace */
	DRAFT_PLACES = 4,            /* that are changed in turns, in memory */
};

/* A chunk in memory. */
struct draft_place {
	uint8_t *buf;    /* BLOB_CHUNK bytes, or NULL */
	size_t filled;   /* of them; the rest would be zeros */
	uint64_t loaded; /* 1 + number of the chunk; 0 = none */
	bool is_dirty;   /* not stored */
	bool is_written; /* up to its end: the next one is written now */
	uint64_t used;   /* draft's count then */
};

struct blob_draft {
	_Atomic uint64_t size;
	_Atomic int32_t pid;
	bool is_changed;
	struct tally_buf hashes;
	struct draft_place places[DRAFT_PLACES];
	struct draft_place *at; /* the last one that was used */
	uint64_t uses;
	bool is_long;      /* the last chunk may be stored with zeros behind */
	struct push *push; /* those before it; NULL: there are none */
	bool has_zero;
	uint8_t zero[BLOB_HASH_LEN]; /* of a whole chunk of zeros */
	tally_msec reminded_ms;
};

static _Atomic int drafts;

struct blob_draft *upload_new(int32_t pid, const struct blob_list *list)
{
	struct blob_draft *d = tally_new(struct blob_draft);

	atomic_fetch_add(&drafts, 1);
	d->pid = pid;
	d->at = d->places;
	d->is_changed = list == NULL;
	d->reminded_ms = tally_clock_mono_ms();
	tally_buf_init(&d->hashes, (size_t)BLOB_CHUNKS_MAX * BLOB_HASH_LEN);
	if (list) {
		d->size = list->size;
		tally_buf_put(
		    &d->hashes, list->hashes, (size_t)list->n * BLOB_HASH_LEN);
	}
	return d;
}

void blob_draft_free(struct blob_draft *d)
{
	if (!d)
		return;
	atomic_fetch_sub(&drafts, 1);
	push_free(d->push);
	tally_buf_fini(&d->hashes);
	for (int i = 0; i < DRAFT_PLACES; i++)
		free(d->places[i].buf);
	free(d);
}

int upload_count(void)
{
	return atomic_load(&drafts);
}

void upload_look(struct blob_draft *d, uint64_t *out_size, int32_t *out_pid)
{
	*out_size = d->size;
	*out_pid = d->pid;
}

bool upload_is_changed(const struct blob_draft *d)
{
	return d->is_changed;
}

/* The first so many bytes of the chunk are there. */
static void draft_fill(struct draft_place *p, size_t len)
{
	if (len <= p->filled)
		return;
	memset(p->buf + p->filled, 0, len - p->filled);
	p->filled = len;
}

/* The chunk, as long as it is by now. */
static struct tally_bytes draft_chunk(
    const struct blob_draft *d, struct draft_place *p)
{
	size_t len = blob_chunk_len(d->size, p->loaded - 1);

	draft_fill(p, len);
	return tally_bytes(p->buf, len);
}

/* Store a chunk, and go on with it. */
static int draft_store(struct fs *fs, struct caller *c, struct blob_draft *d,
    struct draft_place *p)
{
	uint64_t i = p->loaded - 1;
	int err;

	if (!p->loaded || !p->is_dirty)
		return 0;
	err = remote_chunk_put(
	    fs->remote, c, draft_chunk(d, p), d->hashes.p + i * BLOB_HASH_LEN);
	if (!err)
		p->is_dirty = false;
	return err;
}

/* The same without waiting for it: something else is to be there. */
static int draft_push(struct fs *fs, struct caller *c, struct blob_draft *d,
    struct draft_place *p)
{
	int err;

	if (!p->loaded || !p->is_dirty)
		return 0;
	if (!d->push)
		d->push = push_new(fs);
	err = push_add(d->push, c, p->loaded - 1,
	    &(struct tally_buf){
		.p = p->buf, .len = draft_chunk(d, p).len, .cap = BLOB_CHUNK},
	    d->hashes.p);
	if (!err)
		*p = (struct draft_place){.buf = NULL};
	return err;
}

static void draft_drop(struct draft_place *p)
{
	p->loaded = 0;
	p->is_dirty = false;
}

/* The list is complete but for the chunks in memory. */
static int draft_settle(struct caller *c, struct blob_draft *d)
{
	return d->push ? push_wait(d->push, c, d->hashes.p) : 0;
}

/* The first chunks of a slow writer must not be collected meanwhile. The last
 * one may be new, and have no hash yet. */
int upload_remind(struct fs *fs, struct caller *c, struct blob_draft *d)
{
	static const uint8_t none[BLOB_HASH_LEN];
	tally_msec every =
	    (tally_msec)remote_grace_s(fs->remote) * DRAFT_REMIND_MS_PER_S;
	tally_msec now = tally_clock_mono_ms();
	size_t len = d->hashes.len;
	uint64_t size = d->size;
	int err = 0;

	if (now - d->reminded_ms < every || len == 0)
		return 0;
	for (int i = 0; !err && i < DRAFT_PLACES; i++)
		err = draft_push(fs, c, d, &d->places[i]);
	if (!err)
		err = draft_settle(c, d);
	if (err)
		return err;
	if (memcmp(d->hashes.p + len - BLOB_HASH_LEN, none, sizeof(none)) ==
	    0) {
		len -= BLOB_HASH_LEN;
		size = (uint64_t)(len / BLOB_HASH_LEN) * BLOB_CHUNK;
	}
	if (len == 0)
		return 0;
	d->reminded_ms = now;
	return remote_remind(
	    fs->remote, c, size, tally_bytes(d->hashes.p, len));
}

/* Where another chunk may be: nothing was there for the longest time. */
static struct draft_place *draft_make_place(struct blob_draft *d)
{
	struct draft_place *old = d->places;

	for (int i = 0; i < DRAFT_PLACES; i++) {
		struct draft_place *p = &d->places[i];

		if (!p->loaded)
			return p;
		if (p->used < old->used)
			old = p;
	}
	return old;
}

static struct draft_place *draft_find(struct blob_draft *d, uint64_t i)
{
	for (int k = 0; k < DRAFT_PLACES; k++)
		if (d->places[k].loaded == i + 1)
			return &d->places[k];
	return NULL;
}

/* Chunk i is to be at p; is_new: nothing of what it holds now is needed. */
static int draft_fetch(struct fs *fs, struct caller *c, struct blob_draft *d,
    struct draft_place *p, uint64_t i, bool is_new)
{
	struct tally_buf was = {0};
	int err = draft_push(fs, c, d, p);

	if (!err && !p->buf)
		p->buf = tally_try_alloc(BLOB_CHUNK);
	if (!err && !p->buf)
		err = TALLY_ENOMEM;
	if (err)
		return err;
	draft_drop(p);
	/* an older one that arrives later would take its place in the list */
	if (!is_new || (d->push && push_has(d->push, i)))
		err = draft_settle(c, d);
	if (!err && !is_new)
		err = remote_chunk_get(
		    fs->remote, c, d->hashes.p + i * BLOB_HASH_LEN, &was);
	if (!err) {
		if (was.len)
			memcpy(p->buf, was.p, was.len);
		p->filled = was.len;
		p->loaded = i + 1;
		p->is_written = false;
	}
	tally_buf_fini(&was);
	return err;
}

/* Have chunk i in memory, at d->at; is_new as above. */
static int draft_load(struct fs *fs, struct caller *c, struct blob_draft *d,
    uint64_t i, bool is_new)
{
	int err = upload_remind(fs, c, d);
	struct draft_place *p = draft_find(d, i);

	if (!err && !p) {
		if (d->at->is_written)
			err = draft_push(fs, c, d, d->at);
		p = draft_make_place(d);
		if (!err)
			err = draft_fetch(fs, c, d, p, i,
			    is_new || i >= blob_chunks(d->size));
	}
	if (err)
		return err;
	p->used = ++d->uses;
	d->at = p;
	return 0;
}

/* Room for the hashes of so many bytes; new ones are of nothing yet. */
static int draft_set_size(struct blob_draft *d, uint64_t size)
{
	size_t need = (size_t)blob_chunks(size) * BLOB_HASH_LEN;
	uint8_t *p;

	if (need > d->hashes.len) {
		p = tally_buf_room(&d->hashes, need - d->hashes.len);
		if (!p)
			return TALLY_ENOMEM;
		memset(p, 0, need - d->hashes.len);
	}
	d->hashes.len = need;
	d->size = size;
	return 0;
}

static int draft_check_size(struct caller *c, uint64_t offset, uint64_t len)
{
	if (offset <= BLOB_SIZE_MAX && len <= BLOB_SIZE_MAX - offset)
		return 0;
	return tally_fail(&c->msg, TALLY_ETOOBIG, "larger than any blob");
}

static int draft_cut(
    struct fs *fs, struct caller *c, struct blob_draft *d, uint64_t size)
{
	size_t rest = (size_t)(size % BLOB_CHUNK);
	int err = 0;

	if (rest) {
		err = draft_load(fs, c, d, size / BLOB_CHUNK, false);
		if (err)
			return err;
		draft_fill(d->at, rest);
		d->at->filled = rest;
		d->at->is_dirty = true;
	}
	for (int i = 0; i < DRAFT_PLACES; i++)
		if (d->places[i].loaded > blob_chunks(size))
			draft_drop(&d->places[i]);
	return draft_set_size(d, size);
}

/* Take back draft_set_size. */
static void draft_ungrow(struct blob_draft *d, uint64_t size)
{
	d->hashes.len = (size_t)blob_chunks(size) * BLOB_HASH_LEN;
	d->size = size;
	d->is_long = true;
}

/* Zeros from the present end on. */
static int draft_grow(
    struct fs *fs, struct caller *c, struct blob_draft *d, uint64_t size)
{
	uint64_t i = d->size / BLOB_CHUNK, end = size / BLOB_CHUNK;
	const uint64_t was = d->size;
	int err = 0;

	if (d->size % BLOB_CHUNK) { /* the last one gets longer */
		err = draft_load(fs, c, d, i++, false);
		d->at->is_dirty = d->at->is_dirty || !err;
	}
	if (!err && i < end && !d->has_zero) {
		static const uint8_t zeros[BLOB_CHUNK];

		err = remote_chunk_put(
		    fs->remote, c, tally_bytes(zeros, sizeof(zeros)), d->zero);
		d->has_zero = !err;
	}
	if (!err)
		err = draft_set_size(d, size);
	for (; !err && i < end; i++)
		memcpy(d->hashes.p + i * BLOB_HASH_LEN, d->zero, BLOB_HASH_LEN);
	if (!err && i == end && size % BLOB_CHUNK) {
		err = draft_load(fs, c, d, i, true);
		if (err)
			draft_ungrow(d, was);
		else
			d->at->is_dirty = true;
	}
	return err;
}

int upload_resize(
    struct fs *fs, struct caller *c, struct blob_draft *d, uint64_t size)
{
	int err = draft_check_size(c, size, 0);

	if (!err)
		err = draft_settle(c, d);
	if (!err && size < d->size)
		err = draft_cut(fs, c, d, size);
	else if (!err && size > d->size)
		err = draft_grow(fs, c, d, size);
	if (!err) {
		d->is_changed = true;
		d->pid = c->pid;
	}
	return err;
}

/* The part of body that belongs to one chunk. */
static int draft_put(struct fs *fs, struct caller *c, struct blob_draft *d,
    uint64_t offset, struct tally_bytes part)
{
	size_t at = (size_t)(offset % BLOB_CHUNK);
	uint64_t i = offset / BLOB_CHUNK;
	bool is_new =
	    at == 0 && (part.len == BLOB_CHUNK || offset + part.len >= d->size);
	int err = draft_load(fs, c, d, i, is_new);

	if (!err && offset + part.len > d->size)
		err = draft_set_size(d, offset + part.len);
	if (err)
		return err;
	draft_fill(d->at, at);
	memcpy(d->at->buf + at, part.p, part.len);
	if (at + part.len > d->at->filled)
		d->at->filled = at + part.len;
	d->at->is_dirty = true;
	d->at->is_written = at + part.len == BLOB_CHUNK;
	return 0;
}

int upload_write(struct fs *fs, struct caller *c, struct blob_draft *d,
    uint64_t offset, struct tally_bytes body, size_t *out_done)
{
	int err = draft_check_size(c, offset, body.len);

	if (!err && offset > d->size)
		err = upload_resize(fs, c, d, offset);
	while (!err && body.len) {
		size_t room = BLOB_CHUNK - (size_t)(offset % BLOB_CHUNK);
		size_t n = body.len < room ? body.len : room;

		err = draft_put(fs, c, d, offset, tally_bytes(body.p, n));
		if (err)
			break;
		offset += n;
		*out_done += n;
		body = tally_bytes(body.p + n, body.len - n);
	}
	/* what a mapping has changed comes once: it must hear of it */
	if (err && (!*out_done || c->is_memory))
		return err;
	d->is_changed = true;
	d->pid = c->pid;
	return 0;
}

int upload_read(struct fs *fs, struct caller *c, struct blob_draft *d,
    uint64_t offset, size_t len, struct tally_buf *out)
{
	int err = 0;

	if (offset >= d->size)
		return 0;
	if (len > d->size - offset)
		len = (size_t)(d->size - offset);
	while (!err && len) {
		size_t at = (size_t)(offset % BLOB_CHUNK);
		size_t n = BLOB_CHUNK - at < len ? BLOB_CHUNK - at : len;

		err = draft_load(fs, c, d, offset / BLOB_CHUNK, false);
		if (!err) {
			draft_fill(d->at, at + n);
			tally_buf_put(out, d->at->buf + at, n);
		}
		offset += n;
		len -= n;
	}
	return err ? err : out->err;
}

int upload_finish(struct fs *fs, struct caller *c, struct blob_draft *d,
    struct remote_commit *m)
{
	int err = d->is_long ? draft_cut(fs, c, d, d->size) : 0;

	d->is_long = err != 0;
	for (int i = 0; !err && i < DRAFT_PLACES; i++)
		if (&d->places[i] != d->at)
			err = draft_push(fs, c, d, &d->places[i]);
	if (!err)
		err = draft_store(fs, c, d, d->at);
	if (!err)
		err = draft_settle(c, d);
	m->size = d->size;
	m->hashes = tally_buf_bytes(&d->hashes);
	return err;
}
