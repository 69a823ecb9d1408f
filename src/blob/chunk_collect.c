// SPDX-License-Identifier: Apache-2.0
/* Enumeration and garbage collection of chunk files. */
#include <config.h>

#include "blob/chunk_priv.h"

#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "base/buf.h"

/* --- sorted hashes */

static int chunk_cmp(const void *a, const void *b)
{
	return memcmp(a, b, BLOB_HASH_LEN);
}

bool chunk_among(
    const uint8_t *hashes, size_t n, const uint8_t hash[BLOB_HASH_LEN])
{
	return n && bsearch(hash, hashes, n, BLOB_HASH_LEN, chunk_cmp);
}

size_t chunk_sort(uint8_t *hashes, size_t n)
{
	size_t left = 0;

	if (n == 0)
		return 0;
	qsort(hashes, n, BLOB_HASH_LEN, chunk_cmp);
	for (size_t i = 1; i < n; i++) {
		const uint8_t *h = hashes + i * BLOB_HASH_LEN;

		if (memcmp(hashes + left * BLOB_HASH_LEN, h, BLOB_HASH_LEN) !=
		    0)
			memmove(
			    hashes + ++left * BLOB_HASH_LEN, h, BLOB_HASH_LEN);
	}
	return left + 1;
}

void chunk_restart_grace(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN])
{
	struct chunk_mark *m = NULL;

	if (c->nmarks)
		m = bsearch(hash, c->marks, c->nmarks, sizeof(*m), chunk_cmp);
	if (m)
		m->since_ms = tally_clock_mono_ms();
}

/* --- enumeration and garbage collection */

/* Return the bytes that the split chunk name in dir occupies: its tail, and its
 * share of the base. */
static uint64_t chunk_split_len(int dir, const char *name)
{
	static const char *const parts[] = {CHUNK_BASE, CHUNK_TAIL};
	char path[CHUNK_PART_PATH_MAX];
	uint64_t len = 0;
	struct stat st;

	for (size_t i = 0; i < sizeof(parts) / sizeof(parts[0]); i++) {
		chunk_part_path(name, parts[i], path);
		if (fstatat(dir, path, &st, 0) == 0 && st.st_nlink)
			len += (uint64_t)st.st_size / st.st_nlink;
	}
	return len;
}

static int chunk_walk_dir(
    const char *top, const char *name, chunk_fn fn, void *arg)
{
	char hex[BLOB_HEX_LEN + 1], path[CHUNK_PATH_MAX];
	uint8_t hash[BLOB_HASH_LEN];
	const struct dirent *e;
	struct stat st;
	int err = 0;
	DIR *dir;

	(void)snprintf(path, sizeof(path), "%s/%s", top, name);
	dir = opendir(path);
	if (!dir)
		return errno == ENOENT ? 0 : chunk_err("cannot read", path);
	while (!err && (e = readdir(dir))) {
		if (strlen(e->d_name) != BLOB_HEX_LEN - CHUNK_DIR_LEN)
			continue;
		memcpy(hex, name, CHUNK_DIR_LEN);
		memcpy(hex + CHUNK_DIR_LEN, e->d_name,
		    sizeof(hex) - CHUNK_DIR_LEN);
		if (!blob_unhex(tally_bytes(hex, BLOB_HEX_LEN), hash) ||
		    fstatat(dirfd(dir), e->d_name, &st, 0))
			continue;
		err = fn(hash,
		    S_ISDIR(st.st_mode) ? chunk_split_len(dirfd(dir), e->d_name)
					: (uint64_t)st.st_size,
		    arg);
	}
	(void)closedir(dir);
	return err;
}

static int chunk_walk_top(const char *top, chunk_fn fn, void *arg)
{
	char name[CHUNK_DIR_LEN + 1];
	int err = 0;

	for (unsigned i = 0; !err && i < 256; i++) {
		(void)snprintf(name, sizeof(name), "%02x", i);
		err = chunk_walk_dir(top, name, fn, arg);
	}
	return err;
}

int chunk_walk(struct chunks *c, chunk_fn fn, void *arg)
{
	return chunk_walk_top(c->dir, fn, arg);
}

static int on_any(const uint8_t hash[BLOB_HASH_LEN], uint64_t len, void *arg)
{
	(void)hash, (void)len, (void)arg;
	return TALLY_EEXIST;
}

bool chunks_exist(const char *dir)
{
	return chunk_walk_top(dir, on_any, NULL) != 0;
}

struct chunk_stats chunk_usage(struct chunks *c)
{
	const int64_t count = c->count, bytes = c->bytes;

	return (struct chunk_stats){.chunks = count > 0 ? (uint64_t)count : 0,
	    .bytes = bytes > 0 ? (uint64_t)bytes : 0};
}

static void chunk_set_usage(struct chunks *c, const struct chunk_stats *s)
{
	c->count = (int64_t)(s->chunks - s->removed);
	c->bytes = (int64_t)(s->bytes - s->removed_bytes);
}

static int on_count(const uint8_t hash[BLOB_HASH_LEN], uint64_t len, void *arg)
{
	struct chunk_stats *s = arg;

	(void)hash;
	s->chunks++;
	s->bytes += len;
	return 0;
}

void chunk_recount(struct chunks *c)
{
	struct chunk_stats s = {0};

	if (chunk_walk(c, on_count, &s) == 0)
		chunk_set_usage(c, &s);
}

struct chunk_sweep {
	struct chunks *c;
	const uint8_t *used;
	size_t n;
	struct tally_bytes spared;
	tally_msec now_ms;
	tally_msec grace_ms;
	struct tally_buf marks; /* struct chunk_mark[], for the next sweep */
	struct chunk_stats stats;
};

/* Mark an unreferenced chunk, or remove it if its grace period has elapsed. */
static int on_sweep(const uint8_t hash[BLOB_HASH_LEN], uint64_t len, void *arg)
{
	struct chunk_sweep *s = arg;
	struct chunk_mark next = {.since_ms = s->now_ms}, *m = NULL;
	struct chunks *c = s->c;
	char path[CHUNK_PATH_MAX];
	bool is_spared, is_due, is_expired;

	s->stats.chunks++;
	s->stats.bytes += len;
	if (chunk_among(s->used, s->n, hash))
		return 0;
	is_spared =
	    chunk_among(s->spared.p, s->spared.len / BLOB_HASH_LEN, hash);
	s->stats.unused += !is_spared;
	chunk_path(c, hash, path);
	memcpy(next.hash, hash, sizeof(next.hash));
	pthread_mutex_lock(&c->lock);
	if (c->nmarks)
		m = bsearch(hash, c->marks, c->nmarks, sizeof(*m), chunk_cmp);
	if (m)
		next.since_ms = m->since_ms;
	is_due =
	    (m || s->grace_ms == 0) && s->now_ms - next.since_ms >= s->grace_ms;
	is_expired = is_due && !is_spared && chunk_unlink(c, path);
	pthread_mutex_unlock(&c->lock);
	if (is_expired) {
		s->stats.removed++;
		s->stats.removed_bytes += len;
	} else {
		tally_buf_put(&s->marks, &next, sizeof(next));
	}
	return s->marks.err;
}

/* Merge touches made during the sweep into m. The caller holds c->lock. */
static void chunk_merge_marks(
    const struct chunks *c, struct chunk_mark *m, size_t n)
{
	for (size_t i = 0; c->nmarks && i < n; i++) {
		const struct chunk_mark *was = bsearch(
		    m[i].hash, c->marks, c->nmarks, sizeof(*m), chunk_cmp);

		if (was && was->since_ms > m[i].since_ms)
			m[i].since_ms = was->since_ms;
	}
}

int chunk_collect(struct chunks *c, const uint8_t *used, size_t n,
    struct tally_bytes spared, tally_msec grace_ms, struct chunk_stats *out)
{
	struct chunk_sweep s = {.c = c,
	    .spared = spared,
	    .used = used,
	    .n = n,
	    .now_ms = tally_clock_mono_ms(),
	    .grace_ms = grace_ms};
	struct chunk_mark *marks;
	size_t len = 0;
	int err;

	tally_buf_init(&s.marks, SIZE_MAX);
	err = chunk_walk(c, on_sweep, &s);
	*out = s.stats;
	if (err) {
		tally_buf_fini(&s.marks);
		return err;
	}
	chunk_set_usage(c, &s.stats);
	marks = (struct chunk_mark *)(void *)tally_buf_take(&s.marks, &len);
	len /= sizeof(*marks);
	if (len)
		qsort(marks, len, sizeof(*marks), chunk_cmp);
	pthread_mutex_lock(&c->lock);
	chunk_merge_marks(c, marks, len);
	free(c->marks);
	c->marks = marks;
	c->nmarks = len;
	pthread_mutex_unlock(&c->lock);
	return 0;
}
