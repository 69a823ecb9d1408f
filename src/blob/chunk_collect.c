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
#include <unistd.h>

#include "base/buf.h"
#include "base/mem.h"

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

/* --- marks; the callers hold c->lock */

static int mark_cmp(const void *a, const void *b)
{
	const struct chunk_mark *x = a, *y = b;
	const int order = chunk_cmp(x->hash, y->hash);

	return order ? order : (int)x->form - (int)y->form;
}

static struct chunk_mark *mark_find(
    const struct chunks *c, const uint8_t *hash, enum chunk_form form)
{
	struct chunk_mark key = {.form = form};

	memcpy(key.hash, hash, sizeof(key.hash));
	return c->nmarks
		   ? bsearch(&key, c->marks, c->nmarks, sizeof(key), mark_cmp)
		   : NULL;
}

void chunk_restart_grace(
    struct chunks *c, const uint8_t hash[BLOB_HASH_LEN], enum chunk_form form)
{
	struct chunk_mark *m = mark_find(c, hash, form);

	if (m)
		m->since_ms = tally_clock_mono_ms();
}

/* --- enumeration and garbage collection */

/* Call fn for the files of one form in a subdirectory. */
static int chunk_walk_dir(const char *top, const char *name,
    enum chunk_form form, chunk_fn fn, void *arg)
{
	const char *suffix = form == CHUNK_IS_PATCH ? CHUNK_PATCH_SUFFIX : "";
	const size_t digits = BLOB_HEX_LEN - CHUNK_DIR_LEN;
	char hex[BLOB_HEX_LEN], path[CHUNK_PATH_MAX];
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
		if (strlen(e->d_name) < digits ||
		    strcmp(e->d_name + digits, suffix) != 0)
			continue;
		memcpy(hex, name, CHUNK_DIR_LEN);
		memcpy(hex + CHUNK_DIR_LEN, e->d_name, digits);
		if (blob_unhex(tally_bytes(hex, sizeof(hex)), hash) &&
		    fstatat(dirfd(dir), e->d_name, &st, 0) == 0)
			err = fn(hash, (uint64_t)st.st_size, arg);
	}
	(void)closedir(dir);
	return err;
}

static int chunk_walk_top(
    const char *top, enum chunk_form form, chunk_fn fn, void *arg)
{
	char name[CHUNK_DIR_LEN + 1];
	int err = 0;

	for (unsigned i = 0; !err && i < 256; i++) {
		(void)snprintf(name, sizeof(name), "%02x", i);
		err = chunk_walk_dir(top, name, form, fn, arg);
	}
	return err;
}

int chunk_walk(struct chunks *c, chunk_fn fn, void *arg)
{
	const int err = chunk_walk_top(c->dir, CHUNK_IS_PATCH, fn, arg);

	return err ? err : chunk_walk_top(c->dir, CHUNK_IS_WHOLE, fn, arg);
}

static int on_any(const uint8_t hash[BLOB_HASH_LEN], uint64_t len, void *arg)
{
	(void)hash, (void)len, (void)arg;
	return TALLY_EEXIST;
}

bool chunks_exist(const char *dir)
{
	return chunk_walk_top(dir, CHUNK_IS_WHOLE, on_any, NULL) != 0;
}

struct chunk_stats chunk_usage(struct chunks *c)
{
	const int64_t count = c->count, bytes = c->bytes;

	return (struct chunk_stats){.chunks = count > 0 ? (uint64_t)count : 0,
	    .bytes = bytes > 0 ? (uint64_t)bytes : 0,
	    .removed = c->removed,
	    .removed_bytes = c->removed_bytes};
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

static void sort_hashes(struct tally_buf *hashes)
{
	hashes->len =
	    chunk_sort(hashes->p, hashes->len / BLOB_HASH_LEN) * BLOB_HASH_LEN;
}

static bool is_listed(struct tally_bytes hashes, const uint8_t *hash)
{
	return chunk_among(hashes.p, hashes.len / BLOB_HASH_LEN, hash);
}

struct base_list {
	struct chunks *c;
	struct tally_buf *hashes;
};

static int on_base(const uint8_t hash[BLOB_HASH_LEN], uint64_t len, void *arg)
{
	const struct base_list *l = arg;
	uint8_t base[BLOB_HASH_LEN];
	const int err = chunk_find_base(l->c, hash, base);

	(void)len;
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	tally_buf_put(l->hashes, base, sizeof(base));
	return l->hashes->err;
}

int chunk_list_bases(struct chunks *c, struct tally_buf *out)
{
	const int err = chunk_walk_top(
	    c->dir, CHUNK_IS_PATCH, on_base, &(struct base_list){c, out});

	sort_hashes(out);
	return err;
}

struct chunk_sweep {
	struct chunks *c;
	struct chunk_collection what;
	tally_msec now_ms;
	struct tally_buf marks; /* struct chunk_mark[], for the next sweep */
	/* Those of the remaining patches, by the use of the patch. */
	struct tally_buf bases[CHUNK_USES];
	struct chunk_stats stats;
};

static enum chunk_use sweep_use(
    const struct chunk_sweep *s, const uint8_t *hash)
{
	if (is_listed(s->what.current, hash))
		return CHUNK_CURRENT;
	if (is_listed(s->what.retained, hash))
		return CHUNK_RETAINED;
	return is_listed(s->what.unarchived, hash) ? CHUNK_UNARCHIVED
						   : CHUNK_UNUSED;
}

/* Get the start of a file's grace period, and return whether that has ended.
 * The caller holds c->lock. */
static bool sweep_is_due(const struct chunk_sweep *s, const uint8_t *hash,
    enum chunk_form form, tally_msec *out_since_ms)
{
	const struct chunk_mark *m = mark_find(s->c, hash, form);

	*out_since_ms = m ? m->since_ms : s->now_ms;
	return m && m->since_ms < s->what.expired_ms && !s->what.only_counts;
}

/* Mark a chunk that is not current. Remove its file instead if the grace period
 * has ended and nothing needs it; returns true then. */
static bool sweep_file(struct chunk_sweep *s, const uint8_t *hash,
    enum chunk_form form, enum chunk_use use, bool is_base, uint64_t len)
{
	char path[CHUNK_PATH_MAX];
	struct chunk_mark next = {.form = form};
	bool is_removed = false;

	if (!is_listed(s->what.current, hash)) {
		chunk_path(s->c, hash, form, path);
		memcpy(next.hash, hash, sizeof(next.hash));
		pthread_mutex_lock(&s->c->lock);
		is_removed = sweep_is_due(s, hash, form, &next.since_ms) &&
			     use == CHUNK_UNUSED && !is_base && !unlink(path);
		pthread_mutex_unlock(&s->c->lock);
		if (!is_removed)
			tally_buf_put(&s->marks, &next, sizeof(next));
	}
	s->stats.chunks++;
	s->stats.bytes += len;
	s->stats.unused += use >= CHUNK_UNARCHIVED;
	s->stats.removed += is_removed;
	if (is_removed)
		s->stats.removed_bytes += len;
	else
		s->stats.bytes_by_use[use] += len;
	return is_removed;
}

/* Store a chunk whole if only patches keep its base from being removed. Returns
 * true if it no longer depends on that. */
static bool sweep_rewrite(
    struct chunk_sweep *s, const uint8_t *hash, const uint8_t *base)
{
	tally_msec since_ms;
	bool is_due;

	pthread_mutex_lock(&s->c->lock);
	is_due = sweep_is_due(s, base, CHUNK_IS_WHOLE, &since_ms);
	pthread_mutex_unlock(&s->c->lock);
	return is_due && sweep_use(s, base) == CHUNK_UNUSED &&
	       !chunk_make_whole(s->c, hash);
}

static int on_patch(const uint8_t hash[BLOB_HASH_LEN], uint64_t len, void *arg)
{
	struct chunk_sweep *s = arg;
	const enum chunk_use use = sweep_use(s, hash);
	uint8_t base[BLOB_HASH_LEN];
	const int err = chunk_find_base(s->c, hash, base);

	if (!err && use <= CHUNK_RETAINED && s->what.may_rewrite &&
	    sweep_rewrite(s, hash, base))
		return 0;
	if (sweep_file(
		s, hash, CHUNK_IS_PATCH, use, false, patch_file_cost(len)))
		return 0;
	/* Any whole chunk could be the base of an unreadable patch. */
	if (err && err != TALLY_ENOTFOUND && use != CHUNK_UNUSED)
		return err;
	if (!err)
		tally_buf_put(&s->bases[use], base, sizeof(base));
	return s->marks.err ? s->marks.err : s->bases[use].err;
}

static int on_whole(const uint8_t hash[BLOB_HASH_LEN], uint64_t len, void *arg)
{
	struct chunk_sweep *s = arg;
	enum chunk_use use = sweep_use(s, hash);
	bool is_base = false;

	for (enum chunk_use u = 0; !is_base && u < CHUNK_USES; u++) {
		is_base = is_listed(tally_buf_bytes(&s->bases[u]), hash);
		if (is_base && u < use)
			use = u;
	}
	(void)sweep_file(s, hash, CHUNK_IS_WHOLE, use, is_base, len);
	return s->marks.err;
}

/* A patch that is stored during the sweep has touched its base. */
static int sweep(struct chunk_sweep *s)
{
	int err;

	for (int u = 0; u < CHUNK_USES; u++)
		tally_buf_init(&s->bases[u], SIZE_MAX);
	err = chunk_walk_top(s->c->dir, CHUNK_IS_PATCH, on_patch, s);
	for (int u = 0; u < CHUNK_USES; u++)
		sort_hashes(&s->bases[u]);
	if (!err)
		err = chunk_walk_top(s->c->dir, CHUNK_IS_WHOLE, on_whole, s);
	for (int u = 0; u < CHUNK_USES; u++)
		tally_buf_fini(&s->bases[u]);
	return err;
}

/* Merge touches made during the sweep into m. The caller holds c->lock. */
static void chunk_merge_marks(
    const struct chunks *c, struct chunk_mark *m, size_t n)
{
	for (size_t i = 0; i < n; i++) {
		const struct chunk_mark *was =
		    mark_find(c, m[i].hash, m[i].form);

		if (was && was->since_ms > m[i].since_ms)
			m[i].since_ms = was->since_ms;
	}
}

int chunk_collect(struct chunks *c, const struct chunk_collection *what,
    struct chunk_stats *out)
{
	struct chunk_sweep s = {
	    .c = c, .what = *what, .now_ms = tally_clock_mono_ms()};
	struct chunk_mark *marks;
	size_t len = 0;
	int err;

	tally_buf_init(&s.marks, SIZE_MAX);
	err = sweep(&s);
	*out = s.stats;
	c->removed += s.stats.removed;
	c->removed_bytes += s.stats.removed_bytes;
	if (err || what->only_counts) {
		tally_buf_fini(&s.marks);
		return err;
	}
	chunk_set_usage(c, &s.stats);
	marks = (struct chunk_mark *)(void *)tally_buf_take(&s.marks, &len);
	len /= sizeof(*marks);
	if (len)
		qsort(marks, len, sizeof(*marks), mark_cmp);
	pthread_mutex_lock(&c->lock);
	chunk_merge_marks(c, marks, len);
	free(c->marks);
	c->marks = marks;
	c->nmarks = len;
	pthread_mutex_unlock(&c->lock);
	return 0;
}
