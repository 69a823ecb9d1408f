// SPDX-License-Identifier: Apache-2.0
/* Encoding and strict decoding of the records of a dump. */
#include <config.h>

#include "wire/api/dump.h"

#include <inttypes.h>
#include <sodium.h>
#include <string.h>

#include "base/json_writer.h"
#include "base/text.h"
#include "wire/api/json.h"
#include "wire/api/name.h"

enum { LINK_TARGET_MAX = 4095, QUOTED_MAX = 80 };

/* The values of "type": enum tally_kind from 1, then enum dump_type from 1. */
static const char *const types[] = {"file", "dir", "symlink", "fifo", "socket",
    "char", "block", "header", "data", "end", "error", "removal"};

enum member {
	M_TYPE,
	M_SPACE,
	M_KEY,
	M_VALUE,
	M_TARGET,
	M_CHUNKS,
	M_SIZE,
	M_FIXED,
	M_RDEV,
	M_MODE,
	M_UID,
	M_GID,
	M_MTIME,
	M_ATIME,
	M_EXPIRES,
	M_TTL,
	M_XATTRS,
	M_REVISION,
	M_VERSION,
	M_ENTRIES,
	M_NAME,
	M_DIGEST,
	M_ORIGIN,
	MEMBERS,
};

static const char *const members[MEMBERS] = {"type", "space", "key", "value",
    "target", "chunks", "size", "fixed", "rdev", "mode", "uid", "gid",
    "mtime_ns", "atime_ns", "expires_at_ms", "ttl_ms", "xattrs", "revision",
    "version", "entries", "name", "digest", "origin"};

bool dump_has_xattr(struct tally_bytes name)
{
	return name.len > strlen("user.") &&
	       tally_bytes_starts(name, tally_bytes_str("user.")) &&
	       !tally_bytes_starts(name, tally_bytes_str("user.tally."));
}

unsigned dump_load_cost(const struct dump_record *r)
{
	/* Create it and set its attributes; a link may replace an entry. */
	unsigned cost = r->kind <= TALLY_KIND_DIR ? 2 : 3;
	struct tally_bytes name, value;

	for (size_t at = 0; entry_xattr_next(r->xattrs, &at, &name, &value);)
		cost++;
	return cost;
}

int dump_check_key(struct tally_bytes key, struct tally_errmsg *msg)
{
	const int err = tally_path_check(key);

	if (err == TALLY_ENAMETOOLONG)
		return tally_fail(msg, TALLY_EINVAL,
		    "a key may have at most %d bytes, and each of its components at most %d",
		    TALLY_PATH_MAX, TALLY_NAME_MAX);
	return err ? tally_fail(msg, TALLY_EINVAL,
			 "a key must be a relative path without NUL and without empty, \".\" or \"..\" components")
		   : 0;
}

/* --- Encoding */

void dump_describe(enum tally_space space, struct tally_bytes path,
    const struct entry *e, struct dump_record *out)
{
	struct tally_attr a;

	entry_attr(e, &a);
	*out = (struct dump_record){.space = space,
	    .kind = e->kind,
	    .key = path,
	    .xattrs = e->xattrs,
	    .size = e->is_blob ? e->blob_size : 0,
	    .rdev = a.rdev,
	    .has = DUMP_HAS_MODE | DUMP_HAS_OWNER | DUMP_HAS_MTIME |
		   (a.has_atime ? (unsigned)DUMP_HAS_ATIME : 0),
	    .mode = e->mode,
	    .uid = e->uid,
	    .gid = e->gid,
	    .mtime_ns = e->mtime_ns,
	    .atime_ns = a.atime_ns,
	    /* In the cache other types expire too, which is not recorded. */
	    .expires_at_ms =
		e->kind == TALLY_KIND_FILE ? (uint64_t)e->expires_at_ms : 0,
	    .revision = e->revision};
	if (!e->is_blob && !tally_kind_is_device(e->kind))
		out->value = e->value;
}

void dump_digest(const struct entry *e, uint8_t out[BLOB_HASH_LEN])
{
	uint8_t chunk[BLOB_HASH_LEN];
	struct blob_list list = {.n = e->value.len > 0, .hashes = chunk};

	if (!e->is_blob || blob_list_decode(e->value, &list))
		(void)crypto_generichash(
		    chunk, sizeof(chunk), e->value.p, e->value.len, NULL, 0);
	(void)crypto_generichash(out, BLOB_HASH_LEN, list.hashes,
	    (size_t)list.n * BLOB_HASH_LEN, NULL, 0);
}

static void put_xattrs(struct json_writer *w, struct tally_bytes block)
{
	struct tally_bytes name, value;
	bool is_open = false;

	for (size_t at = 0; entry_xattr_next(block, &at, &name, &value);) {
		if (!dump_has_xattr(name))
			continue;
		if (!is_open)
			json_array(w, "xattrs");
		is_open = true;
		json_object(w, NULL);
		json_bytes(w, "name", name);
		json_bytes(w, members[M_VALUE], value);
		json_end(w);
	}
	if (is_open)
		json_end(w);
}

static void put_entry(const struct dump_record *r, struct json_writer *w)
{
	json_str(w, members[M_SPACE], tally_space_name(r->space));
	json_bytes(w, members[M_KEY], r->key);
	if (r->digest.len)
		json_bytes(w, members[M_DIGEST], r->digest);
	else if (dump_is_blob(r))
		json_u64(w, members[M_SIZE], r->size);
	else if (r->kind == TALLY_KIND_FILE)
		json_bytes(w, members[M_VALUE], r->value);
	else if (r->kind == TALLY_KIND_SYMLINK)
		json_bytes(w, members[M_TARGET], r->value);
	else if (tally_kind_is_device(r->kind))
		json_u64(w, members[M_RDEV], r->rdev);
	if (r->chunks.len)
		json_bytes(w, members[M_CHUNKS], r->chunks);
	if (r->has & DUMP_HAS_MODE)
		json_strf(w, members[M_MODE], "%04" PRIo64, r->mode);
	if (r->has & DUMP_HAS_UID)
		json_u64(w, members[M_UID], r->uid);
	if (r->has & DUMP_HAS_GID)
		json_u64(w, members[M_GID], r->gid);
	if (r->has & DUMP_HAS_MTIME)
		json_i64(w, members[M_MTIME], r->mtime_ns);
	if (r->has & DUMP_HAS_ATIME)
		json_i64(w, members[M_ATIME], r->atime_ns);
	if (r->expires_at_ms)
		json_u64(w, members[M_EXPIRES], r->expires_at_ms);
	if (r->ttl_ms)
		json_u64(w, members[M_TTL], r->ttl_ms);
	put_xattrs(w, r->xattrs);
	if (r->revision)
		json_u64(w, members[M_REVISION], r->revision);
}

/* Add what the header of a base says about the entries that may be applied. */
static void put_limits(const struct dump_record *r, struct json_writer *w)
{
	json_u64(w, members[M_SIZE], r->size);
	json_u64(w, members[M_UID], r->uid);
	json_u64(w, members[M_GID], r->gid);
}

void dump_encode(const struct dump_record *r, struct tally_buf *out)
{
	struct json_writer w;

	json_begin(&w, out);
	json_str(&w, "type",
	    types[r->type == DUMP_ENTRY ? (int)r->kind - 1
					: TALLY_KIND_BLOCK + (int)r->type - 1]);
	if (r->type == DUMP_ENTRY) {
		put_entry(r, &w);
	} else if (r->type == DUMP_HEADER) {
		json_u64(&w, members[M_VERSION], DUMP_VERSION);
		if (r->has & DUMP_HAS_OWNER)
			put_limits(r, &w);
		json_u64(&w, members[M_REVISION], r->revision);
		if (r->origin.len)
			json_bytes(&w, members[M_ORIGIN], r->origin);
	} else if (r->type == DUMP_END) {
		json_u64(&w, members[M_ENTRIES], r->entries);
		if (r->value.len)
			json_bytes(&w, members[M_VALUE], r->value);
	} else if (r->type == DUMP_REMOVAL) {
		json_bytes(&w, members[M_KEY], r->key);
	} else if (r->type == DUMP_DATA) {
		json_base64(&w, "value_base64", r->value);
	} else {
		json_bytes(&w, members[M_VALUE], r->value);
	}
	if (r->has & DUMP_IS_FIXED)
		json_bool(&w, members[M_FIXED], true);
	(void)json_finish_line(&w);
}

/* --- Decoding */

/* A JSON object whose members are consumed one by one. Only the first failure
 * is reported. */
struct object {
	struct dump_decoder *decoder;
	struct tally_bytes text[MEMBERS]; /* NULL if absent or consumed */
	bool is_base64[MEMBERS];
	struct tally_errmsg *msg;
	int err;
};

static void reject(struct object *o, enum member m, const char *problem)
{
	if (!o->err)
		o->err = tally_fail(o->msg, TALLY_EINVAL, "\"%s%s\" %s",
		    members[m], o->is_base64[m] ? "_base64" : "", problem);
}

static void object_add(
    struct object *o, struct tally_bytes quoted, struct tally_bytes value)
{
	const struct tally_bytes suffix = tally_bytes_str("_base64");
	struct tally_bytes name = {quoted.p + 1, quoted.len - 2};
	const bool is_base64 =
	    name.len > suffix.len &&
	    !memcmp(name.p + name.len - suffix.len, suffix.p, suffix.len);

	name.len -= is_base64 ? suffix.len : 0;
	for (enum member m = 0; m < MEMBERS; m++) {
		if (!tally_bytes_eq(name, tally_bytes_str(members[m])))
			continue;
		if (o->text[m].p)
			reject(o, m, "is given more than once");
		o->text[m] = value;
		o->is_base64[m] = is_base64;
		return;
	}
	o->err = tally_fail(o->msg, TALLY_EINVAL, "unknown member %.*s",
	    (int)(quoted.len < QUOTED_MAX ? quoted.len : QUOTED_MAX),
	    (const char *)quoted.p);
}

static void object_open(struct object *o, struct tally_bytes text)
{
	struct tally_json_iter it = {.rest = text};

	while (!o->err && tally_json_next(&it) && it.is_object)
		object_add(o, it.name, it.value);
	if (!o->err && !(it.is_object && it.is_complete))
		o->err =
		    tally_fail(o->msg, TALLY_EINVAL, "not a valid JSON object");
}

static int object_close(struct object *o)
{
	for (enum member m = 0; m < MEMBERS; m++)
		if (o->text[m].p)
			reject(o, m, "does not apply to this type of record");
	return o->err;
}

static void require(struct object *o, enum member m)
{
	if (!o->text[m].p)
		reject(o, m, "is missing");
}

static struct tally_bytes take(struct object *o, enum member m)
{
	const struct tally_bytes text = o->text[m];

	o->text[m] = tally_bytes(NULL, 0);
	return o->err ? o->text[m] : text;
}

/* Decode a string into out. The result has a NULL pointer if it is absent. */
static struct tally_bytes take_bytes(
    struct object *o, enum member m, struct tally_buf *out)
{
	const struct tally_bytes text = take(o, m);
	bool is_valid;

	tally_buf_reset(out);
	if (!text.p)
		return text;
	if (*text.p != '"') {
		reject(o, m, "must be a string");
		return tally_bytes_str("");
	}
	if (o->is_base64[m])
		is_valid = !tally_base64_decode(
		    tally_bytes(text.p + 1, text.len - 2), out);
	else
		is_valid = tally_json_unquote(text, out);
	if (out->err)
		reject(o, m, "is too long");
	else if (!is_valid && o->is_base64[m])
		reject(o, m, "is not valid base64");
	else if (!is_valid)
		reject(o, m,
		    "has a NUL or an unpaired surrogate; use the _base64 form");
	return out->len ? tally_buf_bytes(out) : tally_bytes_str("");
}

static bool parse_digits(
    struct tally_bytes text, unsigned base, uint64_t max, uint64_t *out)
{
	*out = 0;
	for (size_t i = 0; i < text.len; i++) {
		const unsigned digit = (unsigned)text.p[i] - '0';

		if (digit >= base || *out > (max - digit) / base)
			return false;
		*out = *out * base + digit;
	}
	return text.len > 0;
}

/* These return true if the member is present. */

static bool take_number(
    struct object *o, enum member m, uint64_t max, uint64_t *out)
{
	const struct tally_bytes text = take(o, m);

	if (text.p && (o->is_base64[m] || !parse_digits(text, 10, max, out)))
		reject(o, m, "is not an integer in the valid range");
	return text.p;
}

static bool take_time(struct object *o, enum member m, int64_t *out)
{
	struct tally_bytes *text = &o->text[m];
	const bool is_negative = text->p && *text->p == '-';
	uint64_t n = 0;

	if (is_negative)
		*text = tally_bytes(text->p + 1, text->len - 1);
	if (!take_number(o, m, (uint64_t)INT64_MAX + is_negative, &n))
		return false;
	*out = (int64_t)(is_negative ? 0 - n : n);
	return true;
}

/* Add one element of "xattrs" to the decoder's block. */
static int add_xattr(struct object *parent, struct tally_bytes text)
{
	struct dump_decoder *d = parent->decoder;
	struct object o = {.msg = parent->msg};
	struct tally_buf block = d->scratch[2];
	struct tally_bytes name, value;

	object_open(&o, text);
	require(&o, M_NAME);
	require(&o, M_VALUE);
	name = take_bytes(&o, M_NAME, &d->scratch[0]);
	value = take_bytes(&o, M_VALUE, &d->scratch[1]);
	if (object_close(&o))
		return o.err;
	if (!dump_has_xattr(name) || memchr(name.p, 0, name.len))
		return tally_fail(o.msg, TALLY_EINVAL,
		    "the name of an extended attribute must start with \"user.\", but not with \"user.tally.\"");
	tally_buf_reset(&block);
	if (entry_xattr_set(tally_buf_bytes(&d->xattrs), name, value, &block))
		o.err = tally_fail(o.msg, TALLY_EINVAL,
		    "the extended attributes exceed %d bytes",
		    TALLY_XATTRS_MAX);
	d->scratch[2] = d->xattrs;
	d->xattrs = block;
	return o.err;
}

static struct tally_bytes take_xattrs(struct object *o)
{
	struct tally_json_iter it = {.rest = take(o, M_XATTRS)};

	tally_buf_reset(&o->decoder->xattrs);
	if (it.rest.p && *it.rest.p != '[')
		reject(o, M_XATTRS, "must be an array");
	while (it.rest.p && !o->err && tally_json_next(&it))
		o->err = add_xattr(o, it.value);
	return tally_buf_bytes(&o->decoder->xattrs);
}

static void take_contents(struct object *o, struct dump_record *r)
{
	struct dump_decoder *d = o->decoder;

	if (r->kind == TALLY_KIND_FILE && d->accepts_digests &&
	    o->text[M_DIGEST].p) {
		r->digest = take_bytes(o, M_DIGEST, &d->chunks);
		if (r->digest.len != BLOB_HASH_LEN)
			reject(o, M_DIGEST, "has the wrong length");
	} else if (dump_is_blob(r)) {
		require(o, M_SIZE);
		(void)take_number(o, M_SIZE, BLOB_SIZE_MAX, &r->size);
		r->chunks = take_bytes(o, M_CHUNKS, &d->chunks);
	} else if (r->kind == TALLY_KIND_FILE) {
		require(o, M_VALUE);
		r->value = take_bytes(o, M_VALUE, &d->value);
	} else if (r->kind == TALLY_KIND_SYMLINK) {
		require(o, M_TARGET);
		r->value = take_bytes(o, M_TARGET, &d->value);
		if (!r->value.len || r->value.len > LINK_TARGET_MAX ||
		    memchr(r->value.p, 0, r->value.len))
			reject(o, M_TARGET, "is not a valid link target");
	} else if (tally_kind_is_device(r->kind)) {
		(void)take_number(o, M_RDEV, UINT64_MAX, &r->rdev);
	}
	if (r->kind == TALLY_KIND_FILE &&
	    !take_number(o, M_EXPIRES, INT64_MAX, &r->expires_at_ms))
		(void)take_number(o, M_TTL, INT64_MAX, &r->ttl_ms);
}

static void take_entry(struct object *o, struct dump_record *r)
{
	struct tally_buf *scratch = o->decoder->scratch;
	struct tally_bytes text = take_bytes(o, M_SPACE, scratch);
	const enum tally_space space =
	    text.p ? tally_space_find(text) : TALLY_SPACE_KEYS;

	if (!space)
		reject(o, M_SPACE, "must be keys, cache or blobs");
	r->space = space ? space : TALLY_SPACE_KEYS;
	require(o, M_KEY);
	r->key = take_bytes(o, M_KEY, &o->decoder->key);
	if (!o->err && (r->key.len || r->kind != TALLY_KIND_DIR))
		o->err = dump_check_key(r->key, o->msg);
	take_contents(o, r);
	text = take_bytes(o, M_MODE, scratch);
	if (text.p && !parse_digits(text, 8, 07777, &r->mode))
		reject(o, M_MODE, "must be octal permission bits");
	if (text.p)
		r->has |= DUMP_HAS_MODE;
	if (take_number(o, M_UID, UINT32_MAX - 1, &r->uid))
		r->has |= DUMP_HAS_UID;
	if (take_number(o, M_GID, UINT32_MAX - 1, &r->gid))
		r->has |= DUMP_HAS_GID;
	if (take_time(o, M_MTIME, &r->mtime_ns))
		r->has |= DUMP_HAS_MTIME;
	if (take_time(o, M_ATIME, &r->atime_ns))
		r->has |= DUMP_HAS_ATIME;
	r->xattrs = take_xattrs(o);
	(void)take_number(o, M_REVISION, UINT64_MAX, &r->revision);
}

static void take_header(struct object *o, struct dump_record *r)
{
	uint64_t version = 0;

	require(o, M_VERSION);
	(void)take_number(o, M_VERSION, UINT32_MAX, &version);
	(void)take_number(o, M_REVISION, UINT64_MAX, &r->revision);
	if (o->decoder->accepts_digests)
		r->origin = take_bytes(o, M_ORIGIN, &o->decoder->value);
	if (!o->err && version != DUMP_VERSION)
		o->err = tally_fail(o->msg, TALLY_EVERSION,
		    "dump format %" PRIu64 " is not supported; upgrade tally",
		    version);
}

/* Take the members that only a base has. */
static void take_base(struct object *o, struct dump_record *r)
{
	if (tally_bytes_eq(take(o, M_FIXED), tally_bytes_str("true")))
		r->has |= DUMP_IS_FIXED;
	if (r->type == DUMP_END)
		r->value = take_bytes(o, M_VALUE, &o->decoder->value);
	if (r->type != DUMP_HEADER)
		return;
	(void)take_number(o, M_SIZE, UINT64_MAX, &r->size);
	if (take_number(o, M_UID, UINT32_MAX, &r->uid) &&
	    take_number(o, M_GID, UINT32_MAX, &r->gid))
		r->has |= DUMP_HAS_OWNER;
}

static void take_type(struct object *o, struct dump_record *r)
{
	const struct tally_bytes name =
	    take_bytes(o, M_TYPE, o->decoder->scratch);

	for (unsigned i = 0; i < sizeof(types) / sizeof(types[0]); i++) {
		if (name.p && !tally_bytes_eq(name, tally_bytes_str(types[i])))
			continue;
		if (i < TALLY_KIND_BLOCK)
			r->kind = i + 1;
		else
			r->type = i + 1 - TALLY_KIND_BLOCK;
		return;
	}
	reject(o, M_TYPE, "is not a known type of record");
}

int dump_decode(struct dump_decoder *d, struct tally_bytes text,
    struct dump_record *out, struct tally_errmsg *msg)
{
	struct object o = {.decoder = d, .msg = msg};

	*out = (struct dump_record){.type = DUMP_ENTRY};
	if (!text.len || !tally_utf8_valid(text))
		return tally_fail(msg, TALLY_EINVAL, "not JSON text in UTF-8");
	object_open(&o, text);
	take_type(&o, out);
	if (d->is_base)
		take_base(&o, out);
	if (out->type == DUMP_ENTRY) {
		take_entry(&o, out);
	} else if (out->type == DUMP_HEADER) {
		take_header(&o, out);
	} else if (out->type == DUMP_END) {
		require(&o, M_ENTRIES);
		(void)take_number(&o, M_ENTRIES, UINT64_MAX, &out->entries);
	} else if (out->type == DUMP_REMOVAL) {
		require(&o, M_KEY);
		out->key = take_bytes(&o, M_KEY, &d->key);
		if (!o.err)
			o.err = dump_check_key(out->key, msg);
	} else {
		require(&o, M_VALUE);
		out->value = take_bytes(&o, M_VALUE, &d->value);
	}
	return object_close(&o);
}

void dump_decoder_init(struct dump_decoder *d)
{
	d->accepts_digests = false;
	tally_buf_init(&d->key, DUMP_RECORD_MAX);
	tally_buf_init(&d->value, DUMP_RECORD_MAX);
	tally_buf_init(&d->xattrs, DUMP_RECORD_MAX);
	tally_buf_init(&d->chunks, DUMP_RECORD_MAX);
	d->is_base = false;
	for (size_t i = 0; i < sizeof(d->scratch) / sizeof(*d->scratch); i++)
		tally_buf_init(&d->scratch[i], DUMP_RECORD_MAX);
}

void dump_decoder_fini(struct dump_decoder *d)
{
	tally_buf_fini(&d->key);
	tally_buf_fini(&d->value);
	tally_buf_fini(&d->xattrs);
	tally_buf_fini(&d->chunks);
	for (size_t i = 0; i < sizeof(d->scratch) / sizeof(*d->scratch); i++)
		tally_buf_fini(&d->scratch[i]);
}
