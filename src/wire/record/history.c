// SPDX-License-Identifier: Apache-2.0
/* Encoding of the history's keys, changes, counters and gaps. */
#include <config.h>

#include "wire/record/history.h"

#include <string.h>

/* --- keys */

static void id_put(uint8_t *p, struct history_id id)
{
	put_be64(p, id.revision);
	put_be32(p + 8, id.number);
}

struct history_id history_key_id(struct tally_bytes key)
{
	const uint8_t *p = key.p + key.len - HISTORY_ID_LEN;

	return (struct history_id){get_be64(p), get_be32(p + 8)};
}

int history_id_compare(struct history_id a, struct history_id b)
{
	if (a.revision != b.revision)
		return a.revision < b.revision ? -1 : 1;
	return (a.number > b.number) - (a.number < b.number);
}

struct tally_bytes history_tenant_key(
    uint8_t buf[HISTORY_TENANT_KEY_LEN], enum history_tag tag, uint32_t tenant)
{
	buf[0] = (uint8_t)tag;
	put_be32(buf + 1, tenant);
	return tally_bytes(buf, HISTORY_TENANT_KEY_LEN);
}

struct tally_bytes history_change_key(
    uint8_t buf[HISTORY_CHANGE_KEY_LEN], uint32_t tenant, struct history_id id)
{
	id_put(
	    buf + history_tenant_key(buf, HISTORY_TAG_CHANGE, tenant).len, id);
	return tally_bytes(buf, HISTORY_CHANGE_KEY_LEN);
}

struct tally_bytes history_chunk_key(uint8_t buf[HISTORY_CHUNK_KEY_LEN],
    uint32_t tenant, const uint8_t hash[BLOB_HASH_LEN], bool is_patched)
{
	buf[0] = is_patched ? HISTORY_TAG_PATCH : HISTORY_TAG_CHUNK;
	put_be32(buf + 1 + (is_patched ? BLOB_HASH_LEN : 0), tenant);
	memcpy(buf + (is_patched ? 1 : HISTORY_TENANT_KEY_LEN), hash,
	    BLOB_HASH_LEN);
	return tally_bytes(buf, HISTORY_CHUNK_KEY_LEN);
}

struct tally_bytes history_pack_key(uint8_t buf[HISTORY_INDEX_KEY_MAX],
    struct tally_bytes entry_key, const struct history_id *last)
{
	const uint8_t full_flag = 0x80; /* in the namespace */

	tally_assert(entry_key.len <= ENTRY_KEY_MAX);
	memmove(buf, entry_key.p, entry_key.len);
	buf[entry_key.len] = 0;
	if (!last)
		return tally_bytes(buf, entry_key.len + 1);
	buf[0] |= full_flag;
	id_put(buf + entry_key.len + 1, *last);
	return tally_bytes(buf, entry_key.len + 1 + HISTORY_ID_LEN);
}

/* --- changes */

static void put_short(struct tally_buf *out, struct tally_bytes b)
{
	tally_assert(b.len <= UINT8_MAX);
	tally_buf_u8(out, (uint8_t)b.len);
	tally_buf_put(out, b.p, b.len);
}

static void put_path(struct tally_buf *out, struct tally_bytes path)
{
	tally_buf_le16(out, (uint16_t)path.len);
	tally_buf_put(out, path.p, path.len);
}

static bool is_partial(enum history_image image)
{
	return image == HISTORY_DELTA || image == HISTORY_OMITTED;
}

/* Set in the image's byte if first_batch follows the time. */
enum { HAS_FIRST_BATCH = 0x80 };

void history_change_encode(
    const struct history_change *c, struct tally_buf *out)
{
	tally_buf_u8(out, HISTORY_VERSION);
	tally_buf_u8(out, (uint8_t)c->kind);
	tally_buf_u8(out, (uint8_t)c->space);
	tally_buf_u8(out, c->command);
	tally_buf_u8(
	    out, (uint8_t)(c->image | (c->first_batch ? HAS_FIRST_BATCH : 0)));
	tally_buf_le64(out, (uint64_t)c->time_ns);
	if (c->first_batch)
		tally_buf_le64(out, c->first_batch);
	tally_buf_le32(out, c->author.uid);
	put_short(out, c->author.key_id);
	put_short(out, c->author.name);
	put_short(out, c->author.node);
	put_path(out, c->path);
	put_path(out, c->other);
	if (c->image == HISTORY_ABSENT)
		return;
	if (is_partial(c->image)) {
		tally_buf_le64(out, c->size);
		tally_buf_le32(out, c->prefix);
		tally_buf_le32(out, c->suffix);
	}
	tally_buf_le32(out, (uint32_t)c->chunks.len);
	tally_buf_put(out, c->chunks.p, c->chunks.len);
	entry_encode(&c->before, out);
}

static int image_decode(struct tally_reader *r, struct history_change *c)
{
	int err;

	if (is_partial(c->image)) {
		c->size = rd_le64(r);
		c->prefix = rd_le32(r);
		c->suffix = rd_le32(r);
	}
	c->chunks = rd_bytes(r, rd_le32(r));
	if (r->bad || c->chunks.len % HISTORY_CHUNK_LEN)
		return TALLY_ECORRUPT;
	err = entry_decode(rd_bytes(r, r->left), &c->before);
	if (err)
		return err;
	if (!is_partial(c->image)) {
		c->size = entry_size(&c->before);
		return 0;
	}
	return c->before.is_blob || c->before.kind != TALLY_KIND_FILE ||
		       (uint64_t)c->prefix + c->suffix + c->before.value.len >
			   TALLY_VALUE_HARD_MAX
		   ? TALLY_ECORRUPT
		   : 0;
}

int history_change_decode(struct tally_bytes key, struct tally_bytes value,
    struct history_change *out)
{
	struct tally_reader r = tally_reader(value.p, value.len);
	const uint8_t version = rd_u8(&r), kind = rd_u8(&r), space = rd_u8(&r);
	const uint8_t command = rd_u8(&r), form = rd_u8(&r);
	const unsigned image = form & ~(unsigned)HAS_FIRST_BATCH;

	if (version > HISTORY_VERSION)
		return TALLY_EVERSION;
	if (!version || key.len != HISTORY_CHANGE_KEY_LEN ||
	    kind < HISTORY_PUT || kind > HISTORY_TOUCH ||
	    image > HISTORY_OMITTED ||
	    (space != TALLY_SPACE_KEYS && space != TALLY_SPACE_BLOBS))
		return TALLY_ECORRUPT;
	*out = (struct history_change){.id = history_key_id(key),
	    .kind = (enum history_kind)kind,
	    .space = (enum tally_space)space,
	    .command = command,
	    .image = (enum history_image)image};
	out->time_ns = (int64_t)rd_le64(&r);
	if (form & HAS_FIRST_BATCH && !(out->first_batch = rd_le64(&r)))
		return TALLY_ECORRUPT;
	out->author.uid = rd_le32(&r);
	out->author.key_id = rd_bytes(&r, rd_u8(&r));
	out->author.name = rd_bytes(&r, rd_u8(&r));
	out->author.node = rd_bytes(&r, rd_u8(&r));
	out->path = rd_bytes(&r, rd_le16(&r));
	out->other = rd_bytes(&r, rd_le16(&r));
	if (r.bad || out->path.len > TALLY_PATH_MAX ||
	    out->other.len > TALLY_PATH_MAX)
		return TALLY_ECORRUPT;
	if (out->image != HISTORY_ABSENT)
		return image_decode(&r, out);
	return r.left ? TALLY_ECORRUPT : 0;
}

/* --- packs. Their numbers are in unsigned LEB128 (DWARF 5, section 7.6). */

static uint8_t *leb128_put(uint8_t *p, uint64_t n)
{
	for (; n >= 0x80; n >>= 7)
		*p++ = (uint8_t)(n | 0x80);
	*p++ = (uint8_t)n;
	return p;
}

/* Consume a number of at most max, in its shortest form. */
static uint64_t leb128_take(struct tally_reader *r, uint64_t max)
{
	uint64_t n = 0;
	uint8_t byte = 0x80;

	for (unsigned shift = 0; byte & 0x80 && shift < 64; shift += 7) {
		byte = rd_u8(r);
		n |= (uint64_t)(byte & 0x7f) << shift;
		r->bad |= (shift && !byte) || (shift == 63 && byte > 1);
	}
	r->bad |= n > max;
	return n;
}

struct tally_bytes history_pack_encode(
    const struct history_pack *p, uint8_t buf[HISTORY_PACK_BYTES_MAX])
{
	uint64_t revision = 0;
	uint8_t *end = buf;

	*end++ = HISTORY_VERSION;
	for (unsigned i = 0; i < p->count; i++) {
		const struct history_version *v = &p->versions[i];

		*end++ = (uint8_t)(v->image << 4 | v->kind);
		end = leb128_put(end, v->id.revision - revision);
		end = leb128_put(end, v->id.number);
		revision = v->id.revision;
	}
	return tally_bytes(buf, (size_t)(end - buf));
}

int history_pack_decode(struct tally_bytes in, struct history_pack *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	const uint8_t version = rd_u8(&r);
	struct history_id id = {0, 0};

	if (version > HISTORY_VERSION)
		return TALLY_EVERSION;
	for (out->count = 0; r.left && out->count < HISTORY_PACK_MAX;) {
		const uint8_t bits = rd_u8(&r);
		const uint8_t kind = bits & 0xf, image = bits >> 4;
		const uint64_t step = leb128_take(&r, UINT64_MAX - id.revision);
		const uint32_t number =
		    (uint32_t)leb128_take(&r, UINT32_MAX - 1);

		if (kind < HISTORY_PUT || kind > HISTORY_TOUCH ||
		    image > HISTORY_OMITTED)
			return TALLY_ECORRUPT;
		/* The IDs must ascend. */
		if (!step && number <= id.number)
			return TALLY_ECORRUPT;
		id = (struct history_id){id.revision + step, number};
		out->versions[out->count++] = (struct history_version){
		    id, (enum history_kind)kind, (enum history_image)image};
	}
	return !version || r.bad || r.left || !out->count ? TALLY_ECORRUPT : 0;
}

/* --- retained chunks */

void history_chunk_encode(const struct history_chunk *c, struct tally_buf *out)
{
	tally_buf_u8(out, HISTORY_VERSION);
	tally_buf_le32(out, c->count);
	tally_buf_le32(out, c->len);
	tally_buf_le32(out, c->weight);
	if (!c->is_patched)
		return;
	tally_buf_put(out, c->base, sizeof(c->base));
	tally_buf_put(out, c->extents.p, c->extents.len);
}

int history_chunk_decode(struct tally_bytes in, struct history_chunk *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	const uint8_t version = rd_u8(&r);

	if (version > HISTORY_VERSION)
		return TALLY_EVERSION;
	*out = (struct history_chunk){.count = rd_le32(&r)};
	out->len = rd_le32(&r);
	out->weight = rd_le32(&r);
	out->is_patched = r.left >= BLOB_HASH_LEN;
	if (out->is_patched) {
		memcpy(out->base, rd_bytes(&r, BLOB_HASH_LEN).p, BLOB_HASH_LEN);
		out->extents = rd_bytes(&r, r.left);
	}
	return !version || r.bad || r.left || out->len > BLOB_CHUNK
		   ? TALLY_ECORRUPT
		   : 0;
}

/* --- counters and limits */

struct history_state history_state_new(uint64_t revision, int64_t time_ns)
{
	return (struct history_state){.max_age_s = HISTORY_AGE_DEFAULT_S,
	    .max_bytes = HISTORY_BYTES_DEFAULT,
	    .begin_revision = revision,
	    .begin_ns = time_ns};
}

static int check_end(const struct tally_reader *r, uint8_t version)
{
	if (version > HISTORY_VERSION)
		return TALLY_EVERSION;
	return !version || r->bad || r->left ? TALLY_ECORRUPT : 0;
}

void history_state_encode(const struct history_state *s, struct tally_buf *out)
{
	tally_buf_u8(out, HISTORY_VERSION);
	tally_buf_le64(out, s->max_age_s);
	tally_buf_le64(out, s->max_bytes);
	tally_buf_le64(out, s->bytes);
	tally_buf_le64(out, s->begin_revision);
	tally_buf_le64(out, (uint64_t)s->begin_ns);
	tally_buf_le64(out, s->jump_from);
	tally_buf_le64(out, s->jump_to);
	tally_buf_le64(out, (uint64_t)s->jump_from_ns);
	tally_buf_le64(out, (uint64_t)s->jump_to_ns);
	tally_buf_le64(out, s->changes);
	tally_buf_le64(out, s->chunk_bytes);
	tally_buf_le64(out, s->removed);
	tally_buf_le64(out, (uint64_t)s->cut_ns);
	tally_buf_le64(out, (uint64_t)s->shed_ns);
	tally_buf_le64(out, (uint64_t)s->oldest_ns);
	tally_buf_le64(out, (uint64_t)s->aged_ns);
	tally_buf_le64(out, s->is_behind);
	tally_buf_le64(out, (uint64_t)s->purged_ns);
}

int history_state_decode(struct tally_bytes in, struct history_state *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	const uint8_t version = rd_u8(&r);

	out->max_age_s = rd_le64(&r);
	out->max_bytes = rd_le64(&r);
	out->bytes = rd_le64(&r);
	out->begin_revision = rd_le64(&r);
	out->begin_ns = (int64_t)rd_le64(&r);
	out->jump_from = rd_le64(&r);
	out->jump_to = rd_le64(&r);
	out->jump_from_ns = (int64_t)rd_le64(&r);
	out->jump_to_ns = (int64_t)rd_le64(&r);
	out->changes = rd_le64(&r);
	out->chunk_bytes = rd_le64(&r);
	out->removed = rd_le64(&r);
	out->cut_ns = (int64_t)rd_le64(&r);
	out->shed_ns = (int64_t)rd_le64(&r);
	out->oldest_ns = (int64_t)rd_le64(&r);
	out->aged_ns = (int64_t)rd_le64(&r);
	out->is_behind = rd_le64(&r);
	out->purged_ns = (int64_t)rd_le64(&r);
	return check_end(&r, version);
}

void history_account_encode(
    const struct history_account *a, struct tally_buf *out)
{
	tally_buf_u8(out, HISTORY_VERSION);
	tally_buf_le64(out, a->floor);
	tally_buf_le64(out, (uint64_t)a->floor_ns);
	tally_buf_le64(out, a->changes);
	tally_buf_le64(out, a->record_bytes);
	tally_buf_le64(out, a->chunk_bytes);
	tally_buf_le64(out, a->omitted_revision);
	tally_buf_le64(out, (uint64_t)a->last_ns);
	tally_buf_le64(out, a->step_revision);
	tally_buf_le64(out, (uint64_t)a->step_ns);
	tally_buf_le64(out, (uint64_t)a->ambiguous_ns);
	tally_buf_le64(out, a->cause);
	tally_buf_le64(out, a->first_clear);
	tally_buf_le64(out, a->last_clear);
	tally_buf_le64(out, a->shed_from.revision);
	tally_buf_le32(out, a->shed_from.number);
	tally_buf_le64(out, (uint64_t)a->shed_ns);
}

int history_account_decode(struct tally_bytes in, struct history_account *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	const uint8_t version = rd_u8(&r);

	out->floor = rd_le64(&r);
	out->floor_ns = (int64_t)rd_le64(&r);
	out->changes = rd_le64(&r);
	out->record_bytes = rd_le64(&r);
	out->chunk_bytes = rd_le64(&r);
	out->omitted_revision = rd_le64(&r);
	out->last_ns = (int64_t)rd_le64(&r);
	out->step_revision = rd_le64(&r);
	out->step_ns = (int64_t)rd_le64(&r);
	out->ambiguous_ns = (int64_t)rd_le64(&r);
	out->cause = rd_le64(&r);
	out->first_clear = rd_le64(&r);
	out->last_clear = rd_le64(&r);
	out->shed_from.revision = rd_le64(&r);
	out->shed_from.number = rd_le32(&r);
	out->shed_ns = (int64_t)rd_le64(&r);
	return check_end(&r, version);
}

/* --- gaps */

void history_gap_put(const struct history_gap *g, struct tally_buf *out)
{
	tally_buf_le64(out, g->until);
	tally_buf_u8(out, (uint8_t)g->sweep);
	put_path(out, g->path);
}

bool history_gap_take(struct tally_reader *in, struct history_gap *out)
{
	if (!in->left)
		return false;
	out->until = rd_le64(in);
	out->sweep = (enum history_sweep)rd_u8(in);
	out->path = rd_bytes(in, rd_le16(in));
	return !in->bad;
}

uint64_t history_gaps_until(struct tally_bytes gaps, struct tally_bytes path)
{
	struct tally_reader in = tally_reader(gaps.p, gaps.len);
	struct history_gap g;
	uint64_t until = 0;

	while (history_gap_take(&in, &g))
		if (g.until > until && tally_path_within(path, g.path))
			until = g.until;
	return until;
}
