// SPDX-License-Identifier: Apache-2.0
/* Storing, finding and reading the copies of chunks in a bucket. */
#include <config.h>

#include "daemon/blob/bucket_priv.h"

#include <inttypes.h>
#include <pthread.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/log.h"
#include "base/mem.h"
#include "daemon/blob/bucket_io.h"
#include "store/store.h"

enum {
	ATTEMPTS = 3,
	CLUSTER_HEX_LEN = 2 * STORE_CLUSTER_ID_LEN,
	NONCE_HEX_LEN = 2 * BUCKET_NONCE_LEN,
	LISTING_MAX = 1 << 30, /* bytes */
	KNOWN_SLOTS = 1 << 16,
	KNOWN_MS = 600000, /* bounds the trust in a bucket that loses objects */
	LOOKUPS_MAX = 8,   /* per directory; beyond that, it is listed whole */
};

/* A copy that was live in a generation of the view. */
struct known {
	struct bucket_copy copy;
	uint64_t generation; /* 0 = empty slot */
	tally_msec seen_ms;
	bool is_written; /* by this process */
};

struct bucket {
	struct bucket_io *io;
	char cluster[CLUSTER_HEX_LEN + 1];
	struct crypt_key *key; /* or NULL */
	struct bucket_wait wait;
	pthread_mutex_t loading; /* orders replacements of the view */
	pthread_mutex_t lock;    /* protects the members below */
	struct bucket_view view;
	uint64_t generation; /* of view */
	struct known *known; /* KNOWN_SLOTS, direct-mapped */
};

/* --- names */

static bool unhex(const char *hex, uint8_t *out, size_t len)
{
	return strlen(hex) == 2 * len &&
	       sodium_hex2bin(out, len, hex, 2 * len, NULL, NULL, NULL) == 0;
}

static void list_name(
    const struct bucket *b, const uint8_t *nonce, char out[BUCKET_NAME_LEN])
{
	char hex[NONCE_HEX_LEN + 1] = "";

	if (nonce)
		(void)sodium_bin2hex(hex, sizeof(hex), nonce, BUCKET_NONCE_LEN);
	(void)snprintf(
	    out, BUCKET_NAME_LEN, "%s/condemned/%s", b->cluster, hex);
}

static void parse_copy(const char *base, uint64_t size, struct tally_buf *out)
{
	struct bucket_object o = {.size = size};

	if (strlen(base) > BLOB_HEX_LEN && base[BLOB_HEX_LEN] == '.' &&
	    blob_unhex(tally_bytes(base, BLOB_HEX_LEN), o.copy.hash) &&
	    unhex(base + BLOB_HEX_LEN + 1, o.copy.nonce, BUCKET_NONCE_LEN))
		tally_buf_put(out, &o, sizeof(o));
}

static void parse_nonce(const char *base, uint64_t size, struct tally_buf *out)
{
	uint8_t nonce[BUCKET_NONCE_LEN];

	(void)size;
	if (unhex(base, nonce, sizeof(nonce)))
		tally_buf_put(out, nonce, sizeof(nonce));
}

static void parse_cluster(
    const char *base, uint64_t size, struct tally_buf *out)
{
	(void)size;
	if (strlen(base) == CLUSTER_HEX_LEN)
		tally_buf_put(out, base, CLUSTER_HEX_LEN + 1);
}

static int copy_cmp(const void *a, const void *b)
{
	return memcmp(a, b, sizeof(struct bucket_copy));
}

/* Replace out with the sorted copies below prefix. */
static int list_copies(
    struct bucket *b, const char *prefix, struct tally_buf *out)
{
	int err;

	tally_buf_reset(out);
	err = bucket_io_list(b->io, prefix, parse_copy, out);
	if (!err && out->len)
		qsort(out->p, out->len / sizeof(struct bucket_object),
		    sizeof(struct bucket_object), copy_cmp);
	return err;
}

int bucket_list_copies(struct bucket *b, struct tally_buf *out)
{
	char prefix[BUCKET_NAME_LEN];

	(void)snprintf(prefix, sizeof(prefix), "%s/chunks/", b->cluster);
	return list_copies(b, prefix, out);
}

/* --- the lists of condemned copies */

static void view_init(struct bucket_view *v)
{
	tally_buf_init(&v->lists, LISTING_MAX);
	tally_buf_init(&v->condemned, LISTING_MAX);
}

void bucket_view_fini(struct bucket_view *v)
{
	tally_buf_fini(&v->lists);
	tally_buf_fini(&v->condemned);
}

static int view_list(struct bucket *b, struct bucket_view *v)
{
	char prefix[BUCKET_NAME_LEN];

	list_name(b, NULL, prefix);
	tally_buf_reset(&v->lists);
	return bucket_io_list(b->io, prefix, parse_nonce, &v->lists);
}

static int view_read(struct bucket *b, struct bucket_view *v)
{
	int err = view_list(b, v);
	char name[BUCKET_NAME_LEN];

	tally_buf_reset(&v->condemned);
	for (size_t i = 0; !err && i < v->lists.len; i += BUCKET_NONCE_LEN) {
		list_name(b, v->lists.p + i, name);
		err = bucket_io_get(b->io, name, &v->condemned);
		if (!err && v->condemned.len % sizeof(struct bucket_copy)) {
			tally_log(TALLY_LOG_ERROR,
			    "a list of condemned chunks is corrupt; delete it",
			    F_STR("object", name), F_END);
			err = TALLY_EIO;
		}
	}
	return err;
}

int bucket_view_load(struct bucket *b, struct bucket_view *out)
{
	int err = TALLY_ENOTFOUND;

	view_init(out);
	/* A collector may replace a list between the listing and the read. */
	for (int i = 0; err == TALLY_ENOTFOUND && i < ATTEMPTS; i++)
		err = view_read(b, out);
	if (!err && out->condemned.len)
		qsort(out->condemned.p,
		    out->condemned.len / sizeof(struct bucket_copy),
		    sizeof(struct bucket_copy), copy_cmp);
	return err == TALLY_ENOTFOUND ? TALLY_EAGAIN : err;
}

bool bucket_view_condemns(
    const struct bucket_view *v, const struct bucket_copy *copy)
{
	return v->condemned.len &&
	       bsearch(copy, v->condemned.p, v->condemned.len / sizeof(*copy),
		   sizeof(*copy), copy_cmp);
}

int bucket_view_replace(
    struct bucket *b, const struct bucket_view *v, struct tally_bytes copies)
{
	uint8_t nonce[BUCKET_NONCE_LEN];
	char name[BUCKET_NAME_LEN];
	int err;

	/* Every node would reject the list, and with it all uploads. */
	tally_assert(copies.len % sizeof(struct bucket_copy) == 0);
	bucket_new_nonce(nonce);
	list_name(b, nonce, name);
	err = bucket_io_put(b->io, name, copies);
	for (size_t i = 0; !err && i < v->lists.len; i += BUCKET_NONCE_LEN) {
		list_name(b, v->lists.p + i, name);
		err = bucket_io_delete(b->io, name);
	}
	return err;
}

/* Bring b->view up to date and return its generation. */
static int refresh(struct bucket *b, uint64_t *out_generation)
{
	struct bucket_view v, old;
	bool is_same;
	int err;

	view_init(&v);
	err = view_list(b, &v);
	pthread_mutex_lock(&b->lock);
	is_same = tally_bytes_eq(
	    tally_buf_bytes(&v.lists), tally_buf_bytes(&b->view.lists));
	*out_generation = b->generation;
	pthread_mutex_unlock(&b->lock);
	bucket_view_fini(&v);
	if (err || is_same)
		return err;
	pthread_mutex_lock(&b->loading);
	err = bucket_view_load(b, &v);
	pthread_mutex_lock(&b->lock);
	if (!err && !tally_bytes_eq(tally_buf_bytes(&v.lists),
			tally_buf_bytes(&b->view.lists))) {
		old = b->view;
		b->view = v;
		v = old;
		b->generation++;
	}
	*out_generation = b->generation;
	pthread_mutex_unlock(&b->lock);
	pthread_mutex_unlock(&b->loading);
	bucket_view_fini(&v);
	return err;
}

static bool is_condemned(struct bucket *b, const struct bucket_copy *copy)
{
	bool is;

	pthread_mutex_lock(&b->lock);
	is = bucket_view_condemns(&b->view, copy);
	pthread_mutex_unlock(&b->lock);
	return is;
}

/* --- positions */

static void position_name(
    const struct bucket *b, struct log_position at, char out[BUCKET_NAME_LEN])
{
	(void)snprintf(out, BUCKET_NAME_LEN,
	    "%s/positions/%016" PRIx64 "%08" PRIx32, b->cluster, at.index,
	    at.epoch);
}

static void parse_position(
    const char *base, uint64_t size, struct tally_buf *out)
{
	uint8_t raw[LOG_POSITION_LEN];
	struct log_position at = {0};

	(void)size;
	if (!unhex(base, raw, sizeof(raw)))
		return;
	at.index = get_be64(raw);
	at.epoch = get_be32(raw + sizeof(at.index));
	tally_buf_put(out, &at, sizeof(at));
}

int bucket_list_positions(struct bucket *b, struct tally_buf *out)
{
	char prefix[BUCKET_NAME_LEN];

	(void)snprintf(prefix, sizeof(prefix), "%s/positions/", b->cluster);
	return bucket_io_list(b->io, prefix, parse_position, out);
}

int bucket_put_position(struct bucket *b, struct log_position at)
{
	char name[BUCKET_NAME_LEN];

	position_name(b, at, name);
	return bucket_io_put(b->io, name, tally_bytes("", 0));
}

int bucket_delete_position(struct bucket *b, struct log_position at)
{
	char name[BUCKET_NAME_LEN];

	position_name(b, at, name);
	return bucket_io_delete(b->io, name);
}

/* --- known copies, which save requests */

static struct known *known_slot(struct bucket *b, const uint8_t *hash)
{
	return &b->known[get_le64(hash) % KNOWN_SLOTS];
}

/* generation is that of the view before the copy was seen, or 0 to forget. */
static void known_set(struct bucket *b, const struct bucket_copy *copy,
    uint64_t generation, bool is_written)
{
	pthread_mutex_lock(&b->lock);
	*known_slot(b, copy->hash) = (struct known){.copy = *copy,
	    .generation = generation,
	    .seen_ms = tally_clock_mono_ms(),
	    .is_written = is_written};
	pthread_mutex_unlock(&b->lock);
}

void bucket_forget(struct bucket *b, const uint8_t hash[BLOB_HASH_LEN])
{
	pthread_mutex_lock(&b->lock);
	*known_slot(b, hash) = (struct known){0};
	pthread_mutex_unlock(&b->lock);
}

/* The result has the generation 0 if no copy is known. */
static struct known known_get(struct bucket *b, const uint8_t *hash)
{
	struct known k;

	pthread_mutex_lock(&b->lock);
	k = *known_slot(b, hash);
	pthread_mutex_unlock(&b->lock);
	if (memcmp(k.copy.hash, hash, BLOB_HASH_LEN) != 0 ||
	    tally_clock_mono_ms() - k.seen_ms > KNOWN_MS)
		return (struct known){0};
	return k;
}

/* --- writing */

int bucket_write_copy(struct bucket *b, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data)
{
	char name[BUCKET_NAME_LEN], hex[BLOB_HEX_LEN + 1];
	struct bucket_copy copy;
	struct tally_errmsg msg;
	struct tally_buf sealed;
	uint64_t generation;
	int err = 0;

	pthread_mutex_lock(&b->lock);
	generation = b->generation;
	pthread_mutex_unlock(&b->lock);
	memcpy(copy.hash, hash, BLOB_HASH_LEN);
	bucket_new_nonce(copy.nonce);
	bucket_copy_name(b->cluster, &copy, name);
	blob_hex(hash, hex);
	tally_buf_init(&sealed, crypt_sealed_size(BLOB_CHUNK));
	if (b->key)
		err = crypt_seal(b->key, hex, data, &sealed, &msg);
	if (!err)
		err = bucket_io_put(
		    b->io, name, b->key ? tally_buf_bytes(&sealed) : data);
	tally_buf_fini(&sealed);
	if (!err)
		known_set(b, &copy, generation, true);
	return err;
}

int bucket_put(struct bucket *b, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data)
{
	const struct known k = known_get(b, hash);
	uint64_t generation;

	/* Other copies may be corrupt, which a new upload must repair. */
	if (k.is_written) {
		int err = refresh(b, &generation);

		if (err || generation == k.generation)
			return err;
	}
	return bucket_write_copy(b, hash, data);
}

int bucket_delete_copy(struct bucket *b, const struct bucket_copy *copy)
{
	char name[BUCKET_NAME_LEN];

	bucket_copy_name(b->cluster, copy, name);
	return bucket_io_delete(b->io, name);
}

/* --- reading */

static bool is_intact(struct tally_bytes chunk, const uint8_t *hash)
{
	uint8_t actual[BLOB_HASH_LEN];

	chunk_hash(chunk, actual);
	return chunk.len && chunk.len <= BLOB_CHUNK &&
	       memcmp(actual, hash, sizeof(actual)) == 0;
}

static int read_copy(struct bucket *b, const char *cluster,
    const struct bucket_copy *copy, uint8_t *buf, uint32_t *out_len)
{
	char name[BUCKET_NAME_LEN], hex[BLOB_HEX_LEN + 1];
	struct tally_buf stored = {0}, plain = {0};
	const struct tally_buf *data = b->key ? &plain : &stored;
	struct tally_errmsg msg;
	int err;

	bucket_copy_name(cluster, copy, name);
	blob_hex(copy->hash, hex);
	tally_buf_init(&stored, crypt_sealed_size(BLOB_CHUNK));
	tally_buf_init(&plain, 2 * BLOB_CHUNK);
	err = bucket_io_get(b->io, name, &stored);
	if (!err && b->key)
		err = crypt_open(
		    b->key, hex, tally_buf_bytes(&stored), &plain, &msg);
	/* An altered envelope looks like another key or format. */
	if (err == TALLY_EAUTH || err == TALLY_EVERSION)
		err = TALLY_ECORRUPT;
	if (!err && !is_intact(tally_buf_bytes(data), copy->hash))
		err = TALLY_ECORRUPT;
	if (!err) {
		memcpy(buf, data->p, data->len);
		*out_len = (uint32_t)data->len;
	}
	if (err == TALLY_ECORRUPT)
		tally_log(TALLY_LOG_WARN,
		    "a blob chunk in the bucket is corrupt",
		    F_STR("object", name), F_END);
	if (err == TALLY_ECORRUPT || err == TALLY_ENOTFOUND)
		known_set(b, copy, 0, false);
	tally_buf_fini(&stored);
	tally_buf_fini(&plain);
	return err;
}

int bucket_read_copy(struct bucket *b, const struct bucket_copy *copy,
    uint8_t *buf, uint32_t *out_len)
{
	return read_copy(b, b->cluster, copy, buf, out_len);
}

static bool is_unreadable(int err)
{
	return err == TALLY_ENOTFOUND || err == TALLY_ECORRUPT;
}

/* Try a cluster's copies, newest first. */
static int read_newest(struct bucket *b, const char *cluster,
    const uint8_t *hash, bool is_live, uint8_t *buf, uint32_t *out_len)
{
	const struct bucket_object *o;
	char prefix[BUCKET_NAME_LEN];
	struct tally_buf found = tally_buf(LISTING_MAX);
	int err;

	bucket_copy_prefix(cluster, hash, BLOB_HEX_LEN, prefix);
	err = list_copies(b, prefix, &found);
	err = err ? err : TALLY_ENOTFOUND;
	o = (const void *)found.p;
	for (size_t i = found.len / sizeof(*o); is_unreadable(err) && i-- > 0;)
		/* A cold copy is not live, even while it is thawed. */
		if (!is_live || (o[i].size && !is_condemned(b, &o[i].copy)))
			err = read_copy(b, cluster, &o[i].copy, buf, out_len);
	tally_buf_fini(&found);
	return err;
}

/* After `tally recover`, the chunks are under the previous cluster id. */
static int read_from_others(struct bucket *b, const uint8_t *hash, int own_err,
    uint8_t *buf, uint32_t *out_len)
{
	struct tally_buf ids = tally_buf(LISTING_MAX);
	int err;

	err = bucket_io_list(b->io, "clusters/", parse_cluster, &ids);
	err = err ? err : own_err;
	for (size_t i = 0; is_unreadable(err) && i < ids.len;
	     i += CLUSTER_HEX_LEN + 1) {
		const char *id = (const char *)ids.p + i;

		if (strcmp(id, b->cluster) != 0)
			err = read_newest(b, id, hash, false, buf, out_len);
	}
	tally_buf_fini(&ids);
	return is_unreadable(err) ? own_err : err;
}

int bucket_get(struct bucket *b, const uint8_t hash[BLOB_HASH_LEN],
    enum bucket_scope scope, uint8_t *buf, uint32_t *out_len)
{
	const struct known k = known_get(b, hash);
	const bool is_live = scope == BUCKET_LIVE;
	int err = TALLY_ENOTFOUND;
	uint64_t generation;

	if (is_live) {
		int refreshed = refresh(b, &generation);

		if (refreshed)
			return refreshed;
	} else if (k.generation) {
		err = bucket_read_copy(b, &k.copy, buf, out_len);
	}
	if (is_unreadable(err))
		err = read_newest(b, b->cluster, hash, is_live, buf, out_len);
	if (is_unreadable(err) && scope == BUCKET_ANYWHERE)
		err = read_from_others(b, hash, err, buf, out_len);
	return err;
}

/* --- inventories */

struct bucket_scan {
	struct bucket *bucket;
	const uint8_t *hashes;
	size_t n;
	uint8_t *states;
	uint64_t generation;
	bool has_listed;
};

static const uint8_t *scan_hash(const struct bucket_scan *s, size_t i)
{
	return s->hashes + i * BLOB_HASH_LEN;
}

static int hash_cmp(const void *a, const void *b)
{
	return memcmp(a, b, BLOB_HASH_LEN);
}

/* Record the copies that share that many digits with hash i. */
static int scan_list(struct bucket_scan *s, size_t i, int digits)
{
	const struct bucket_object *o;
	char prefix[BUCKET_NAME_LEN];
	struct tally_buf found = tally_buf(LISTING_MAX);
	int err;

	s->has_listed = true;
	bucket_copy_prefix(s->bucket->cluster, scan_hash(s, i), digits, prefix);
	err = list_copies(s->bucket, prefix, &found);
	o = (const void *)found.p;
	for (size_t k = 0; !err && k < found.len / sizeof(*o); k++) {
		const uint8_t *hash = bsearch(
		    o[k].copy.hash, s->hashes, s->n, BLOB_HASH_LEN, hash_cmp);
		uint8_t *state;

		if (!hash || !o[k].size) /* a cold copy counts as absent */
			continue;
		state = &s->states[(size_t)(hash - s->hashes) / BLOB_HASH_LEN];
		if (!is_condemned(s->bucket, &o[k].copy)) {
			*state = BUCKET_PRESENT;
			known_set(s->bucket, &o[k].copy, s->generation, false);
		} else if (*state == BUCKET_ABSENT) {
			*state = BUCKET_CONDEMNED;
		}
	}
	tally_buf_fini(&found);
	return err;
}

/* Scan the hashes from first to end, which are in one directory. */
static int scan_directory(struct bucket_scan *s, size_t first, size_t end)
{
	size_t unknown = 0;
	int err = 0;

	for (size_t i = first; i < end; i++) {
		bool is_known =
		    known_get(s->bucket, scan_hash(s, i)).generation ==
		    s->generation;

		s->states[i] = is_known ? BUCKET_PRESENT : BUCKET_ABSENT;
		unknown += !is_known;
	}
	if (unknown > LOOKUPS_MAX)
		return scan_list(s, first, 0);
	for (size_t i = first; !err && i < end; i++)
		if (s->states[i] == BUCKET_ABSENT)
			err = scan_list(s, i, BLOB_HEX_LEN);
	return err;
}

int bucket_inventory(
    struct bucket *b, const uint8_t *hashes, size_t n, uint8_t *out)
{
	struct bucket_scan s = {
	    .bucket = b, .hashes = hashes, .n = n, .states = out};
	uint64_t now;
	int err = refresh(b, &now);

	/* The result holds only if nothing was condemned during
	 * the inventory. */
	for (int i = 0; !err && s.generation != now; i++) {
		if (i == ATTEMPTS)
			return TALLY_EAGAIN;
		s.generation = now;
		s.has_listed = false;
		for (size_t first = 0, end = 0; !err && end < n; first = end) {
			while (end < n &&
			       *scan_hash(&s, end) == *scan_hash(&s, first))
				end++;
			err = scan_directory(&s, first, end);
		}
		if (!err && s.has_listed)
			err = refresh(b, &now);
	}
	return err;
}

/* --- opening and closing */

int bucket_open(const struct bucket_opts *opts, const uint8_t *cluster_id,
    struct bucket **out, struct tally_errmsg *msg)
{
	struct crypt_key *key;
	struct bucket *b;
	int err = crypt_key_load(opts->key_file, NULL, &key, msg);

	if (err)
		return err;
	b = tally_new(struct bucket);
	b->key = key;
	(void)sodium_bin2hex(
	    b->cluster, sizeof(b->cluster), cluster_id, STORE_CLUSTER_ID_LEN);
	b->io = bucket_io_new(opts, b->cluster, key);
	(void)pthread_mutex_init(&b->loading, NULL);
	(void)pthread_mutex_init(&b->lock, NULL);
	view_init(&b->view);
	b->generation = 1;
	b->known = tally_alloc(KNOWN_SLOTS * sizeof(*b->known));
	*out = b;
	return 0;
}

struct bucket_wait *bucket_wait(struct bucket *b)
{
	return &b->wait;
}

void bucket_cancel(struct bucket *b)
{
	bucket_io_cancel(b->io);
}

bool bucket_probe(struct bucket *b, tally_msec quiet_ms)
{
	return bucket_io_probe(b->io, quiet_ms);
}

bool bucket_is_failing(struct bucket *b)
{
	return bucket_io_is_failing(b->io);
}

void bucket_close(struct bucket *b)
{
	if (!b)
		return;
	bucket_io_free(b->io);
	bucket_view_fini(&b->view);
	(void)pthread_mutex_destroy(&b->loading);
	(void)pthread_mutex_destroy(&b->lock);
	crypt_key_free(b->key);
	free(b->known);
	free(b);
}
