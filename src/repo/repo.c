// SPDX-License-Identifier: Apache-2.0
/* The handle, the names of timelines, and frames. */
#include <config.h>

#include "repo/object_priv.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <xxhash.h>
#include <zstd.h>

#include "base/mem.h"
#include "repo/snapshot/manifest_priv.h"

#define TIMELINE_PREFIX "cluster-"

enum {
	/* Offsets in the head of a frame. */
	AT_VERSION = 4,
	AT_CHECK = 6,
	AT_CLUSTER = 8,
	AT_KEY = AT_CLUSTER + STORE_CLUSTER_ID_LEN,
	AT_RAW_LEN = AT_KEY + CRYPT_ID_LEN,
	AT_PAYLOAD_LEN = AT_RAW_LEN + 4,
	AT_NONCE = AT_PAYLOAD_LEN + 4, /* or the checksum */
	NONCE_LEN = crypto_aead_xchacha20poly1305_ietf_NPUBBYTES,
	TAG_LEN = crypto_aead_xchacha20poly1305_ietf_ABYTES,
	CONTEXT_MAX = 2 * REPO_NAME_SIZE,
	AT_BRANCH = CRYPT_ID_LEN / 2, /* in timeline_id.key */
};

static_assert(AT_NONCE + NONCE_LEN == FRAME_HEAD_LEN, "frame head");
static_assert((int)CRYPT_SALT_LEN == (int)STORE_CLUSTER_ID_LEN, "salt");

static const char magic[4] = {'T', 'L', 'R', 'O'};

/* --- the handle */

static bool is_cancelled(void *arg)
{
	return job_is_cancelled(((struct repo *)arg)->opts.progress);
}

struct version_scan {
	struct repo *repo;
	bool has_old;
	struct tally_errmsg *msg;
};

/* Ends the listing with TALLY_EEXIST at a manifest of the present version.
 * Other objects may belong to a location inside this one. */
static int on_versioned(const char *name, uint64_t size, void *arg)
{
	struct version_scan *s = arg;
	struct tally_buf raw = tally_buf(FRAME_HEAD_LEN);
	struct frame_head head;
	int err = object_read(
	    s->repo->objects, name, 0, FRAME_HEAD_LEN, &raw, s->msg);

	(void)size;
	if (!err && !frame_peek(tally_buf_bytes(&raw), &head)) {
		s->has_old |= head.version == FRAME_VERSION_OLD;
		if (head.version == FRAME_VERSION &&
		    manifest_parse_name(name, &(struct manifest){0}))
			err = TALLY_EEXIST;
	}
	tally_buf_fini(&raw);
	return err == TALLY_ENOTFOUND || err == TALLY_ECORRUPT ? 0 : err;
}

/* The version of a manifest can be read without its key. A stray backup by an
 * older node must not stop those of the cluster that uses the location. */
int repo_check_writable(struct repo *r, struct tally_errmsg *msg)
{
	struct version_scan s = {.repo = r, .msg = msg};
	int err = object_list(
	    r->objects, MANIFEST_BASES, NULL, on_versioned, &s, msg);

	if (!err)
		err = object_list(
		    r->objects, MANIFEST_BACKUPS, NULL, on_versioned, &s, msg);
	if (err || !s.has_old)
		return err == TALLY_EEXIST ? 0 : err;
	return tally_fail(msg, TALLY_EVERSION,
	    "%s is from TallyFS 0.13.0 or earlier, and is only read; "
	    "move it aside or use another location; "
	    "`tally restore --from %s -D NEW-DIR` migrates it",
	    r->location, r->location);
}

static int check_version(void *repo, struct tally_errmsg *msg)
{
	return repo_check_writable(repo, msg);
}

struct repo *repo_adopt(struct object_store *objects, const char *location,
    const struct repo_opts *opts)
{
	struct repo *r = tally_new(struct repo);

	if (sodium_init() < 0)
		abort();
	r->opts = *opts;
	r->objects = objects;
	if (objects)
		object_store_guard(objects, check_version, r);
	r->location = tally_strdup(location);
	tally_buf_init(&r->stored, FRAME_RAW_MAX);
	tally_buf_init(&r->packed, FRAME_RAW_MAX);
	tally_buf_init(&r->corrupt, SIZE_MAX);
	return r;
}

int repo_open(const char *location, const struct repo_opts *opts,
    struct repo **out, struct tally_errmsg *msg)
{
	struct repo *r = repo_adopt(NULL, location, opts);
	int err;

	r->opts.store.is_cancelled = is_cancelled;
	r->opts.store.arg = r;
	err = object_store_open(location, &r->opts.store, &r->objects, msg);
	if (err)
		repo_close(r);
	else
		object_store_guard(r->objects, check_version, r);
	*out = err ? NULL : r;
	return err;
}

void repo_close(struct repo *r)
{
	if (!r)
		return;
	object_store_close(r->objects);
	ZSTD_freeCCtx(r->compressor);
	ZSTD_freeDCtx(r->decompressor);
	tally_buf_fini(&r->stored);
	tally_buf_fini(&r->packed);
	tally_buf_fini(&r->corrupt);
	sodium_memzero(&r->keys, sizeof(r->keys));
	free(r->location);
	free(r);
}

tally_msec repo_now_ms(const struct repo *r)
{
	const struct repo_clock *clock = r->opts.clock;

	return clock ? clock->now_ms(clock->arg) : tally_clock_boot_ms();
}

int repo_check_cancel(struct repo *r, struct tally_errmsg *msg)
{
	return is_cancelled(r) ? tally_fail(msg, TALLY_EINTR, "cancelled") : 0;
}

int repo_sleep(struct repo *r, tally_msec ms, struct tally_errmsg *msg)
{
	const struct repo_clock *clock = r->opts.clock;

	if (clock)
		clock->sleep_ms(ms, clock->arg);
	else
		(void)job_sleep(r->opts.progress, ms);
	return repo_check_cancel(r, msg);
}

/* --- timelines */

bool timeline_id_eq(const struct timeline_id *a, const struct timeline_id *b)
{
	return memcmp(a, b, sizeof(*a)) == 0;
}

bool timeline_is_sealed(const struct timeline_id *t)
{
	return !sodium_is_zero(t->key, AT_BRANCH);
}

struct timeline_name timeline_name(const struct timeline_id *t)
{
	struct timeline_name name;

	(void)snprintf(name.s, sizeof(name.s), "%08" PRIx32,
	    (uint32_t)XXH3_64bits(t, sizeof(*t)));
	return name;
}

struct repo_cluster_hex repo_cluster_hex(const uint8_t *cluster)
{
	struct repo_cluster_hex hex;

	(void)sodium_bin2hex(
	    hex.s, sizeof(hex.s), cluster, STORE_CLUSTER_ID_LEN);
	return hex;
}

struct repo_name repo_name(const struct timeline_id *t, const char *fmt, ...)
{
	char key[2 * CRYPT_ID_LEN + 2] = "";
	struct repo_name name;
	va_list ap;
	size_t len;

	if (!sodium_is_zero(t->key, sizeof(t->key))) {
		key[0] = '-';
		(void)sodium_bin2hex(
		    key + 1, sizeof(key) - 1, t->key, sizeof(t->key));
	}
	len = (size_t)snprintf(name.s, sizeof(name.s), TIMELINE_PREFIX "%s%s/",
	    repo_cluster_hex(t->cluster).s, key);
	va_start(ap, fmt);
	(void)vsnprintf(name.s + len, sizeof(name.s) - len, fmt, ap);
	va_end(ap);
	return name;
}

bool repo_parse_hex(const char *text, uint8_t *out, size_t len)
{
	return strspn(text, "0123456789abcdef") >= 2 * len &&
	       !sodium_hex2bin(out, len, text, 2 * len, NULL, NULL, NULL);
}

const char *repo_parse_timeline(const char *name, struct timeline_id *out)
{
	const size_t len = strlen(TIMELINE_PREFIX);

	*out = (struct timeline_id){{0}, {0}};
	if (strncmp(name, TIMELINE_PREFIX, len) != 0 ||
	    !repo_parse_hex(name + len, out->cluster, sizeof(out->cluster)))
		return NULL;
	name += len + 2 * sizeof(out->cluster);
	if (*name == '-' &&
	    repo_parse_hex(name + 1, out->key, sizeof(out->key)) &&
	    !sodium_is_zero(out->key, sizeof(out->key)))
		name += 1 + 2 * sizeof(out->key);
	return *name == '/' ? name + 1 : NULL;
}

/* Make the keys of secret number i current. */
static int select_secret(
    struct repo *r, size_t i, const uint8_t *cluster, struct tally_errmsg *msg)
{
	int err = crypt_subkeys(r->opts.key, i, cluster, &r->keys);

	if (err == TALLY_ENOMEM)
		return tally_fail(
		    msg, err, "out of memory while deriving the key");
	if (!err) {
		memcpy(r->keys_of.cluster, cluster, STORE_CLUSTER_ID_LEN);
		memcpy(r->keys_of.key, r->keys.id, CRYPT_ID_LEN);
	}
	return err;
}

int repo_own_timeline(struct repo *r, const uint8_t *cluster,
    struct timeline_id *out, struct tally_errmsg *msg)
{
	const int err = r->opts.key ? select_secret(r, 0, cluster, msg) : 0;

	*out = r->opts.key ? r->keys_of : (struct timeline_id){{0}, {0}};
	memcpy(out->cluster, cluster, sizeof(out->cluster));
	put_be32(out->key + AT_BRANCH,
	    get_be32(out->key + AT_BRANCH) ^ r->opts.branch);
	return err;
}

struct timeline_id repo_plain_timeline(
    const struct repo *r, const uint8_t *cluster)
{
	struct timeline_id t = {};

	memcpy(t.cluster, cluster, sizeof(t.cluster));
	put_be32(t.key + AT_BRANCH, r->opts.branch);
	return t;
}

uint32_t repo_branch_of(const struct repo *r, const struct timeline_id *t)
{
	return get_be32(t->key + AT_BRANCH) ^
	       (timeline_is_sealed(t) ? get_be32(r->keys.id + AT_BRANCH) : 0);
}

static bool has_keys_of(const struct repo *r, const struct timeline_id *t)
{
	return memcmp(t->cluster, r->keys_of.cluster, sizeof(t->cluster)) ==
		   0 &&
	       memcmp(t->key, r->keys_of.key, AT_BRANCH) == 0;
}

int repo_select_keys(
    struct repo *r, const struct timeline_id *t, struct tally_errmsg *msg)
{
	int err = 0;

	if (!timeline_is_sealed(t))
		return !r->opts.key || r->opts.allows_plaintext
			   ? 0
			   : tally_fail(msg, TALLY_EAUTH,
				 "it is not encrypted, so the key cannot authenticate it; "
				 "if you trust it, use --allow-plaintext or backup.allow_plaintext");
	if (!r->opts.key)
		return tally_fail(msg, TALLY_EAUTH,
		    "it is encrypted, and its key file or passphrase is required");
	for (size_t i = 0; !err && !has_keys_of(r, t); i++)
		err = select_secret(r, i, t->cluster, msg);
	return err == TALLY_ENOTFOUND
		   ? tally_fail(msg, TALLY_EAUTH,
			 "wrong key or passphrase: it was encrypted with another one; "
			 "see --old-encryption-key-files and backup.old_key_files")
		   : err;
}

/* --- frames */

/* Without this, a corrupt timeline would look like another cluster or key. */
static uint16_t timeline_check(const uint8_t *head)
{
	return (uint16_t)XXH3_64bits(
	    head + AT_CLUSTER, AT_RAW_LEN - AT_CLUSTER);
}

int frame_peek(struct tally_bytes in, struct frame_head *out)
{
	if (in.len < FRAME_HEAD_LEN || memcmp(in.p, magic, sizeof(magic)) != 0)
		return TALLY_ECORRUPT;
	out->version = get_le16(in.p + AT_VERSION);
	if (out->version == FRAME_VERSION + 1)
		return TALLY_EVERSION;
	if (out->version != FRAME_VERSION && out->version != FRAME_VERSION_OLD)
		return TALLY_ECORRUPT;
	if (get_le16(in.p + AT_CHECK) != timeline_check(in.p))
		return TALLY_ECORRUPT;
	memcpy(out->timeline.cluster, in.p + AT_CLUSTER, STORE_CLUSTER_ID_LEN);
	memcpy(out->timeline.key, in.p + AT_KEY, CRYPT_ID_LEN);
	out->raw_len = get_le32(in.p + AT_RAW_LEN);
	out->payload_len = get_le32(in.p + AT_PAYLOAD_LEN);
	out->len = FRAME_HEAD_LEN + (size_t)out->payload_len +
		   (timeline_is_sealed(&out->timeline) ? TAG_LEN : 0);
	return out->raw_len > FRAME_RAW_MAX || out->payload_len > out->raw_len
		   ? TALLY_ECORRUPT
		   : 0;
}

static int no_memory(struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_ENOMEM, "out of memory");
}

/* A payload is compressed exactly if it is shorter than its data. */
int frame_compress(struct repo *r, struct tally_bytes raw,
    struct tally_bytes *out, struct tally_errmsg *msg)
{
	const size_t bound = ZSTD_compressBound(raw.len);
	uint8_t *p;
	size_t len;

	*out = raw;
	if (!r->opts.level || !raw.len)
		return 0;
	if (!r->compressor)
		r->compressor = ZSTD_createCCtx();
	tally_buf_reset(&r->packed);
	p = tally_buf_reserve(&r->packed, bound);
	if (!p || !r->compressor)
		return no_memory(msg);
	len = ZSTD_compressCCtx(
	    r->compressor, p, bound, raw.p, raw.len, r->opts.level);
	if (ZSTD_isError(len))
		return no_memory(msg);
	if (len < raw.len)
		*out = tally_bytes(p, len);
	return 0;
}

/* The data that is verified with a payload, but is not part of it. */
struct associated {
	uint8_t p[AT_NONCE + CONTEXT_MAX];
	size_t len;
};

static void associate(
    const uint8_t *head, const char *context, struct associated *out)
{
	const size_t len = strlen(context);

	tally_assert(len <= CONTEXT_MAX);
	memcpy(out->p, head, AT_NONCE);
	memcpy(out->p + AT_NONCE, context, len);
	out->len = AT_NONCE + len;
}

static void checksum(const struct associated *ad, struct tally_bytes payload,
    uint8_t out[NONCE_LEN])
{
	const XXH128_hash_t h = XXH3_128bits_withSeed(
	    payload.p, payload.len, XXH3_64bits(ad->p, ad->len));

	put_le64(out, h.low64);
	put_le64(out + 8, h.high64);
	put_le64(out + 16, 0);
}

/* The nonce is a keyed hash of all input, as in SIV (RFC 5297). Writers thus
 * agree on the bytes of an object, and a repair does not change a tar file. */
static void seal(const struct crypt_subkeys *keys, const struct associated *ad,
    struct tally_bytes payload, uint8_t *frame)
{
	crypto_generichash_state h;

	(void)crypto_generichash_init(
	    &h, keys->nonce, CRYPT_KEY_LEN, NONCE_LEN);
	(void)crypto_generichash_update(&h, ad->p, ad->len);
	(void)crypto_generichash_update(&h, payload.p, payload.len);
	(void)crypto_generichash_final(&h, frame + AT_NONCE, NONCE_LEN);
	(void)crypto_aead_xchacha20poly1305_ietf_encrypt(frame + FRAME_HEAD_LEN,
	    NULL, payload.p, payload.len, ad->p, ad->len, NULL,
	    frame + AT_NONCE, keys->seal);
}

int frame_wrap(struct repo *r, const struct timeline_id *t, const char *context,
    struct tally_bytes payload, size_t raw_len, struct tally_buf *out,
    struct tally_errmsg *msg)
{
	const bool is_sealed = timeline_is_sealed(t);
	const size_t len =
	    FRAME_HEAD_LEN + payload.len + (is_sealed ? TAG_LEN : 0);
	struct associated ad;
	uint8_t *p;
	int err;

	if (!is_sealed && r->opts.key)
		return tally_fail(msg, TALLY_EAUTH,
		    "refusing to write %s without encryption", context);
	if ((err = repo_select_keys(r, t, msg)))
		return err;
	if (raw_len > FRAME_RAW_MAX)
		return tally_fail(
		    msg, TALLY_ETOOBIG, "%s is too large", context);
	if (!(p = tally_buf_reserve(out, len)))
		return no_memory(msg);
	if (!payload.len)
		payload.p = p;
	memcpy(p, magic, sizeof(magic));
	put_le16(p + AT_VERSION, FRAME_VERSION);
	memcpy(p + AT_CLUSTER, t->cluster, sizeof(t->cluster));
	memcpy(p + AT_KEY, t->key, sizeof(t->key));
	put_le16(p + AT_CHECK, timeline_check(p));
	put_le32(p + AT_RAW_LEN, (uint32_t)raw_len);
	put_le32(p + AT_PAYLOAD_LEN, (uint32_t)payload.len);
	associate(p, context, &ad);
	if (is_sealed) {
		seal(&r->keys, &ad, payload, p);
	} else {
		checksum(&ad, payload, p + AT_NONCE);
		memcpy(p + FRAME_HEAD_LEN, payload.p, payload.len);
	}
	out->len += len;
	return 0;
}

int frame_encode(struct repo *r, const struct timeline_id *t,
    const char *context, struct tally_bytes raw, struct tally_buf *out,
    struct tally_errmsg *msg)
{
	struct tally_bytes payload;
	int err = frame_compress(r, raw, &payload, msg);

	return err ? err
		   : frame_wrap(r, t, context, payload, raw.len, out, msg);
}

/* Verify a whole frame. Returns 0, TALLY_ECORRUPT or TALLY_ENOMEM. */
static int unwrap(struct repo *r, const struct frame_head *head,
    const char *context, struct tally_bytes frame, struct tally_bytes *out)
{
	uint8_t sum[NONCE_LEN], *p;
	struct associated ad;

	associate(frame.p, context, &ad);
	*out = tally_bytes(frame.p + FRAME_HEAD_LEN, head->payload_len);
	if (!timeline_is_sealed(&head->timeline)) {
		checksum(&ad, *out, sum);
		return memcmp(sum, frame.p + AT_NONCE, NONCE_LEN)
			   ? TALLY_ECORRUPT
			   : 0;
	}
	tally_buf_reset(&r->packed);
	if (!(p = tally_buf_reserve(&r->packed, out->len + 1)))
		return TALLY_ENOMEM;
	if (crypto_aead_xchacha20poly1305_ietf_decrypt(p, NULL, NULL, out->p,
		out->len + TAG_LEN, ad.p, ad.len, frame.p + AT_NONCE,
		r->keys.seal))
		return TALLY_ECORRUPT;
	out->p = p;
	return 0;
}

static int decompress(struct repo *r, struct tally_bytes payload,
    size_t raw_len, struct tally_buf *raw)
{
	uint8_t *p;

	tally_buf_reset(raw);
	if (payload.len == raw_len) {
		tally_buf_put(raw, payload.p, payload.len);
		return raw->err;
	}
	if (ZSTD_getFrameContentSize(payload.p, payload.len) != raw_len)
		return TALLY_ECORRUPT;
	if (!r->decompressor && !(r->decompressor = ZSTD_createDCtx()))
		return TALLY_ENOMEM;
	if (!(p = tally_buf_reserve(raw, raw_len)))
		return raw->err;
	if (ZSTD_decompressDCtx(
		r->decompressor, p, raw_len, payload.p, payload.len) != raw_len)
		return TALLY_ECORRUPT;
	raw->len = raw_len;
	return 0;
}

int frame_decode(struct repo *r, const struct timeline_id *t,
    const char *context, struct tally_reader *in, struct tally_buf *raw,
    struct tally_errmsg *msg)
{
	struct tally_bytes payload = {NULL, 0};
	struct frame_head head;
	int err = frame_peek(tally_bytes(in->p, in->left), &head);

	if (err == TALLY_EVERSION)
		return tally_fail(
		    msg, err, "%s was written by a later version", context);
	if (!err &&
	    (head.len > in->left || (t && !timeline_id_eq(t, &head.timeline))))
		err = TALLY_ECORRUPT;
	if (!err && (err = repo_select_keys(r, &head.timeline, msg)))
		return err;
	if (!err)
		err =
		    unwrap(r, &head, context, rd_bytes(in, head.len), &payload);
	if (!err && raw)
		err = decompress(r, payload, head.raw_len, raw);
	if (err == TALLY_ENOMEM)
		return no_memory(msg);
	if (!err)
		return 0;
	return tally_fail(msg, TALLY_ECORRUPT, "%s is corrupt: it fails its %s",
	    context, r->opts.key ? "authentication" : "checksum");
}
