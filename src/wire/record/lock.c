// SPDX-License-Identifier: Apache-2.0
/* Encoding of session and lock records. */
#include <config.h>

#include "wire/record/lock.h"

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

/* Every record starts with a version byte and three zeros. */
static void lock_put_head(struct tally_buf *out, bool is_extended)
{
	tally_buf_le32(out, is_extended ? LOCK_VERSION_EXTENDED : LOCK_VERSION);
}

static int lock_check_head(struct tally_reader *r, bool *out_is_extended)
{
	uint32_t head = rd_le32(r);

	*out_is_extended = head == LOCK_VERSION_EXTENDED;
	if (r->bad || (head & 0xff) < LOCK_VERSION)
		return TALLY_ECORRUPT;
	return head <= LOCK_VERSION_EXTENDED ? 0 : TALLY_EVERSION;
}

void lock_session_encode(const struct lock_session *s, struct tally_buf *out)
{
	lock_put_head(out, s->is_revoked);
	tally_buf_le32(out, s->ttl_ms);
	tally_buf_le32(out, s->uid);
	tally_buf_le32(out, s->tenant);
	tally_buf_le32(out, s->held);
	tally_buf_le64(out, s->renewals);
	tally_buf_le64(out, s->grants);
	tally_buf_le64(out, s->changes);
	tally_buf_le16(out, (uint16_t)s->name.len);
	tally_buf_put(out, s->name.p, s->name.len);
}

int lock_session_decode(
    struct tally_bytes key, struct tally_bytes in, struct lock_session *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	int err = lock_check_head(&r, &out->is_revoked);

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
	out->name = rd_bytes(&r, rd_le16(&r));
	if (r.bad || r.left || out->name.len > LOCK_NAME_MAX)
		return TALLY_ECORRUPT;
	return 0;
}

void lock_entries_encode(
    const struct lock_entry *e, uint32_t n, struct tally_buf *out)
{
	bool has_names = false;

	for (uint32_t i = 0; i < n; i++)
		has_names |= e[i].name_hash != 0;
	lock_put_head(out, has_names);
	tally_buf_le32(out, n);
	for (uint32_t i = 0; i < n; i++) {
		tally_buf_le64(out, e[i].session);
		tally_buf_le64(out, e[i].owner);
		tally_buf_le64(out, e[i].start);
		tally_buf_le64(out, e[i].end);
		tally_buf_le64(out, e[i].fence);
		tally_buf_le64(out, e[i].wait);
		tally_buf_le32(out, e[i].pid);
		tally_buf_le32(out, e[i].type);
		if (has_names)
			tally_buf_le64(out, e[i].name_hash);
	}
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
	if (r->bad || e->start > e->end || e->end > LOCK_END)
		return TALLY_ECORRUPT;
	if (type != LOCK_SHARED && type != LOCK_EXCLUSIVE)
		return TALLY_ECORRUPT;
	if (e->fence && is_after_wait)
		return TALLY_ECORRUPT;
	e->type = (enum lock_type)type;
	return 0;
}

int lock_entries_decode(struct tally_bytes in, struct lock_entry *out,
    uint32_t max, uint32_t *out_n)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	bool is_after_wait = false;
	bool has_names;
	int err = lock_check_head(&r, &has_names);
	const size_t entry_len =
	    has_names ? LOCK_ENTRY_EXTENDED_LEN : LOCK_ENTRY_LEN;
	uint32_t n = rd_le32(&r);

	if (err)
		return err;
	if (n == 0 || n > max || r.left != n * entry_len)
		return TALLY_ECORRUPT;
	for (uint32_t i = 0; i < n; i++) {
		err = lock_entry_decode(&r, is_after_wait, &out[i]);
		if (err)
			return err;
		out[i].name_hash = has_names ? rd_le64(&r) : 0;
		is_after_wait = !out[i].fence;
	}
	*out_n = n;
	return 0;
}

void lock_counts_encode(const struct lock_counts *c, struct tally_buf *out)
{
	lock_put_head(out, false);
	tally_buf_le64(out, c->sessions);
	tally_buf_le64(out, c->locks);
	tally_buf_le64(out, c->waits);
}

int lock_counts_decode(struct tally_bytes in, struct lock_counts *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	bool is_extended;
	int err = lock_check_head(&r, &is_extended);

	if (err)
		return err;
	if (is_extended)
		return TALLY_EVERSION;
	if (in.len != LOCK_COUNTS_LEN)
		return TALLY_ECORRUPT;
	out->sessions = rd_le64(&r);
	out->locks = rd_le64(&r);
	out->waits = rd_le64(&r);
	return 0;
}
