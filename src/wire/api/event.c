// SPDX-License-Identifier: Apache-2.0
/* Encoding of binary watch events. */
#include <config.h>

#include "wire/api/event.h"

void tally_event_encode(const struct tally_event *e, struct tally_buf *out)
{
	tally_buf_u8(out, TALLY_EVENT_VERSION);
	tally_buf_u8(out, (uint8_t)e->kind);
	tally_buf_le16(out, (uint16_t)e->path.len);
	tally_buf_le16(out, (uint16_t)e->from.len);
	tally_buf_le16(out, 0);
	tally_buf_le64(out, e->revision);
	tally_buf_le64(out, e->version);
	tally_buf_le64(out, e->ino);
	tally_buf_put(out, e->path.p, e->path.len);
	tally_buf_put(out, e->from.p, e->from.len);
}

int tally_event_decode(
    struct tally_bytes in, struct tally_event *out, size_t *out_len)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	size_t path, from;
	uint8_t version, kind;

	*out_len = 0;
	if (in.len < TALLY_EVENT_HEAD_LEN)
		return 0;
	version = rd_u8(&r);
	kind = rd_u8(&r);
	path = rd_le16(&r);
	from = rd_le16(&r);
	if (version > TALLY_EVENT_VERSION)
		return TALLY_EVERSION;
	if (version != TALLY_EVENT_VERSION || rd_le16(&r) != 0 ||
	    (kind > TALLY_EVENT_BELOW && kind != TALLY_EVENT_LOST) ||
	    path > TALLY_PATH_MAX || from > TALLY_PATH_MAX)
		return TALLY_EINVAL;
	if (in.len < TALLY_EVENT_HEAD_LEN + path + from)
		return 0;
	*out = (struct tally_event){
	    .kind = (enum tally_event_kind)kind, .revision = rd_le64(&r)};
	out->version = rd_le64(&r);
	out->ino = rd_le64(&r);
	out->path = rd_bytes(&r, path);
	out->from = rd_bytes(&r, from);
	*out_len = in.len - r.left;
	return 0;
}
