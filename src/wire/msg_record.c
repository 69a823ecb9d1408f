// SPDX-License-Identifier: Apache-2.0
/* Encoding of the request for a record and its response. */
#include <config.h>

#include "wire/msg_record.h"

#include <string.h>

void msg_record_query_encode(
    const struct msg_record_query *m, struct tally_buf *out)
{
	tally_buf_u8(out, MSG_VERSION);
	tally_buf_u8(out, m->db);
	tally_buf_put(out, m->key.p, m->key.len);
}

int msg_record_query_decode(struct tally_bytes in, struct msg_record_query *out)
{
	if (in.len < 2)
		return TALLY_ECORRUPT;
	out->db = in.p[1];
	out->key = tally_bytes(in.p + 2, in.len - 2);
	return in.p[0] == MSG_VERSION ? 0 : TALLY_EVERSION;
}

void msg_record_encode(const struct msg_record *m, struct tally_buf *out)
{
	tally_buf_u8(out, MSG_VERSION);
	tally_buf_u8(out, (uint8_t)m->finding);
	tally_buf_u8(out, m->flags);
	tally_buf_le32(out, m->bad_count);
	tally_buf_le64(out, m->bad_digest);
	tally_buf_le64(out, m->applied_index);
	tally_buf_le64(out, m->blocked_index);
	tally_buf_le64(out, m->decided_index);
	tally_buf_le64(out, m->decided_digest);
	tally_buf_put(out, m->hash, sizeof(m->hash));
	tally_buf_put(out, m->value.p, m->value.len);
}

int msg_record_decode(struct tally_bytes in, struct msg_record *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	const uint8_t version = rd_u8(&r), finding = rd_u8(&r);
	struct tally_bytes hash;

	if (!r.bad && version != MSG_VERSION)
		return TALLY_EVERSION;
	out->flags = rd_u8(&r);
	out->bad_count = rd_le32(&r);
	out->bad_digest = rd_le64(&r);
	out->applied_index = rd_le64(&r);
	out->blocked_index = rd_le64(&r);
	out->decided_index = rd_le64(&r);
	out->decided_digest = rd_le64(&r);
	hash = rd_bytes(&r, sizeof(out->hash));
	if (r.bad || finding > MSG_RECORD_BAD || out->flags & ~MSG_RECORD_FLAGS)
		return TALLY_ECORRUPT;
	out->finding = (enum msg_record_finding)finding;
	memcpy(out->hash, hash.p, hash.len);
	out->value = tally_bytes(r.p, r.left);
	return 0;
}
