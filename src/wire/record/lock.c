// SPDX-License-Identifier: Apache-2.0
/* Encoding of session and lock records. */
#include <config.h>

#include "wire/record/lock.h"

#include <sodium.h>
#include <string.h>

#include "base/mem.h"
#include "wire/path.h"

enum { LOCK_COUNTS_LEN = 28 };

struct tally_bytes lock_session_key(
    uint8_t buf[LOCK_SESSION_KEY_LEN], uint64_t session)
{
	put_be64(buf, session);
	return tally_bytes(buf, LOCK_SESSION_KEY_LEN);
}

struct tally_bytes lock_held_key(uint8_t buf[LOCK_HELD_KEY_LEN],
    uint64_t session, enum lock_kind kind, uint64_t ino)
{
	put_be64(buf, session);
	buf[8] = (uint8_t)kind;
	put_be64(buf + 9, ino);
	return tally_bytes(buf, LOCK_HELD_KEY_LEN);
}

struct tally_bytes lock_key(
    uint8_t buf[LOCK_KEY_LEN], enum lock_kind kind, uint64_t ino)
{
	buf[0] = (uint8_t)kind;
	put_be64(buf + 1, ino);
	return tally_bytes(buf, LOCK_KEY_LEN);
}

/* The hash is cryptographic, so that no client can choose a path that shares
 * its lock with a path of another tenant or prefix. */
uint64_t lock_name_id(uint32_t tenant, struct tally_bytes path)
{
	uint8_t id[4], hash[crypto_generichash_BYTES_MIN];
	crypto_generichash_state state;

	put_be32(id, tenant);
	(void)crypto_generichash_init(&state, NULL, 0, sizeof(hash));
	(void)crypto_generichash_update(&state, id, sizeof(id));
	(void)crypto_generichash_update(&state, path.p, path.len);
	(void)crypto_generichash_final(&state, hash, sizeof(hash));
	return get_le64(hash) | UINT64_C(1) << 63;
}

/* Every record starts with a version byte and three zeros. */
static int lock_read_version(struct tally_reader *r)
{
	const uint32_t version = rd_le32(r);

	if (r->bad || (version & 0xff) < LOCK_VERSION)
		return TALLY_ECORRUPT;
	return version == LOCK_VERSION ? 0 : TALLY_EVERSION;
}

static bool lock_read_bool(struct tally_reader *r)
{
	const uint8_t byte = rd_u8(r);

	r->bad |= byte > 1;
	return byte;
}

enum { SESSION_REVOKED = 1, SESSION_OF_USER = 2 };

void lock_session_encode(const struct lock_session *s, struct tally_buf *out)
{
	tally_buf_le32(out, LOCK_VERSION);
	tally_buf_le32(out, s->ttl_ms);
	tally_buf_le32(out, s->uid);
	tally_buf_le32(out, s->tenant);
	tally_buf_le32(out, s->held);
	tally_buf_le64(out, s->renewals);
	tally_buf_le64(out, s->grants);
	tally_buf_le64(out, s->changes);
	tally_buf_le64(out, s->abandoned);
	tally_buf_le64(out, s->key_id);
	tally_buf_u8(out, (s->is_revoked ? SESSION_REVOKED : 0) |
			      (s->is_of_user ? SESSION_OF_USER : 0));
	tally_buf_le16(out, (uint16_t)s->name.len);
	tally_buf_put(out, s->name.p, s->name.len);
}

int lock_session_decode(
    struct tally_bytes key, struct tally_bytes in, struct lock_session *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	uint8_t flags;
	int err = lock_read_version(&r);

	if (err)
		return err;
	if (key.len != LOCK_SESSION_KEY_LEN)
		return TALLY_ECORRUPT;
	out->id = get_be64(key.p);
	out->ttl_ms = rd_le32(&r);
	out->uid = rd_le32(&r);
	out->tenant = rd_le32(&r);
	out->held = rd_le32(&r);
	out->renewals = rd_le64(&r);
	out->grants = rd_le64(&r);
	out->changes = rd_le64(&r);
	out->abandoned = rd_le64(&r);
	out->key_id = rd_le64(&r);
	flags = rd_u8(&r);
	r.bad |= flags > (SESSION_REVOKED | SESSION_OF_USER);
	out->is_revoked = flags & SESSION_REVOKED;
	out->is_of_user = flags & SESSION_OF_USER;
	out->name = rd_bytes(&r, rd_le16(&r));
	if (r.bad || r.left || out->name.len > LOCK_NAME_MAX)
		return TALLY_ECORRUPT;
	return 0;
}

void lock_set_label(char out[LOCK_LABEL_MAX + 1], struct tally_bytes text)
{
	size_t len = 0;

	for (; len < text.len && len < LOCK_LABEL_MAX && text.p[len] > ' ';
	     len++)
		out[len] = (char)text.p[len];
	out[len] = '\0';
}

static void lock_put_label(const char *label, struct tally_buf *out)
{
	tally_buf_u8(out, (uint8_t)strlen(label));
	tally_buf_str(out, label);
}

static void lock_read_label(
    struct tally_reader *r, char out[LOCK_LABEL_MAX + 1])
{
	const struct tally_bytes text = rd_bytes(r, rd_u8(r));

	lock_set_label(out, text);
	r->bad |= strlen(out) != text.len;
}

void lock_entries_encode_named(struct tally_bytes name,
    const struct lock_entry *e, uint32_t n, struct tally_buf *out)
{
	tally_buf_le32(out, LOCK_VERSION);
	tally_buf_le32(out, n);
	tally_buf_le16(out, (uint16_t)name.len);
	tally_buf_put(out, name.p, name.len);
	for (uint32_t i = 0; i < n; i++) {
		tally_buf_le64(out, e[i].session);
		tally_buf_le64(out, e[i].owner);
		tally_buf_le64(out, e[i].start);
		tally_buf_le64(out, e[i].end);
		tally_buf_le64(out, e[i].fence);
		tally_buf_le64(out, e[i].wait);
		tally_buf_le32(out, e[i].pid);
		tally_buf_le32(out, e[i].type);
		tally_buf_le64(out, e[i].partner);
		tally_buf_u8(out, e[i].is_confirmed);
		lock_put_label(e[i].user, out);
		lock_put_label(e[i].command, out);
	}
}

void lock_entries_encode(
    const struct lock_entry *e, uint32_t n, struct tally_buf *out)
{
	lock_entries_encode_named(tally_bytes("", 0), e, n, out);
}

/* A grant that follows a waiter is corrupt. */
static int lock_entry_decode(
    struct tally_reader *r, bool is_after_wait, struct lock_entry *e)
{
	uint32_t type;

	e->session = rd_le64(r);
	e->owner = rd_le64(r);
	e->start = rd_le64(r);
	e->end = rd_le64(r);
	e->fence = rd_le64(r);
	e->wait = rd_le64(r);
	e->pid = rd_le32(r);
	type = rd_le32(r);
	e->partner = rd_le64(r);
	e->is_confirmed = lock_read_bool(r);
	lock_read_label(r, e->user);
	lock_read_label(r, e->command);
	if (r->bad || e->start > e->end || e->end > LOCK_END)
		return TALLY_ECORRUPT;
	if (type != LOCK_SHARED && type != LOCK_EXCLUSIVE)
		return TALLY_ECORRUPT;
	if (e->fence && is_after_wait)
		return TALLY_ECORRUPT;
	e->type = (enum lock_type)type;
	return 0;
}

int lock_reader_open(struct tally_bytes in, struct lock_reader *out)
{
	struct tally_reader *r = &out->in;
	int err;

	*out = (struct lock_reader){.in = tally_reader(in.p, in.len)};
	err = lock_read_version(r);
	if (err)
		return err;
	out->left = rd_le32(r);
	out->name = rd_bytes(r, rd_le16(r));
	if (r->bad || out->name.len > TALLY_PATH_MAX)
		return TALLY_ECORRUPT;
	if (out->left == 0 || r->left < (uint64_t)out->left * LOCK_ENTRY_LEN)
		return TALLY_ECORRUPT;
	return 0;
}

int lock_reader_next(struct lock_reader *r, struct lock_entry *out)
{
	int err;

	tally_assert(r->left);
	r->left--;
	memset(out, 0, sizeof(*out));
	err = lock_entry_decode(&r->in, r->is_after_wait, out);
	if (err)
		return err;
	r->is_after_wait = !out->fence;
	return !r->left && r->in.left ? TALLY_ECORRUPT : 0;
}

int lock_entries_decode(struct tally_bytes in, struct lock_entry *out,
    uint32_t max, uint32_t *out_n)
{
	struct lock_reader r;
	uint32_t n = 0;
	int err = lock_reader_open(in, &r);

	if (!err && r.left > max)
		err = TALLY_ECORRUPT;
	while (!err && r.left)
		err = lock_reader_next(&r, &out[n++]);
	if (!err)
		*out_n = n;
	return err;
}

void lock_counts_encode(const struct lock_counts *c, struct tally_buf *out)
{
	tally_buf_le32(out, LOCK_VERSION);
	tally_buf_le64(out, c->sessions);
	tally_buf_le64(out, c->locks);
	tally_buf_le64(out, c->waits);
}

int lock_counts_decode(struct tally_bytes in, struct lock_counts *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	int err = lock_read_version(&r);

	if (err)
		return err;
	if (in.len != LOCK_COUNTS_LEN)
		return TALLY_ECORRUPT;
	out->sessions = rd_le64(&r);
	out->locks = rd_le64(&r);
	out->waits = rd_le64(&r);
	return 0;
}
