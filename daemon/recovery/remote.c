// SPDX-License-Identifier: Apache-2.0
/* Encodes and decodes requests about another member's backups. */
#include <config.h>

#include "daemon/recovery/remote.h"

#include <string.h>

enum { REMOTE_VERSION = 2 };

void backup_remote_encode(const struct backup_remote *r, struct tally_buf *out)
{
	tally_buf_u8(out, REMOTE_VERSION);
	tally_buf_u8(out, (uint8_t)r->op);
	tally_buf_le64(out, r->offset);
	tally_buf_le32(out, r->length);
	tally_buf_u8(out, (uint8_t)strlen(r->name));
	tally_buf_str(out, r->name);
	tally_buf_put(out, r->data.p, r->data.len);
}

int backup_remote_decode(struct tally_bytes in, struct backup_remote *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	const uint8_t version = rd_u8(&r), op = rd_u8(&r);
	struct tally_bytes name;

	if (!r.bad && version != REMOTE_VERSION)
		return TALLY_EVERSION;
	*out = (struct backup_remote){.op = (enum backup_remote_op)op};
	out->offset = rd_le64(&r);
	out->length = rd_le32(&r);
	name = rd_bytes(&r, rd_u8(&r));
	out->data = rd_bytes(&r, r.left);
	if (r.bad || op < BACKUP_REMOTE_LIST || op > BACKUP_REMOTE_FORGET ||
	    out->length > BACKUP_REMOTE_READ_MAX)
		return TALLY_ECORRUPT;
	if (name.len)
		memcpy(out->name, name.p, name.len);
	return strlen(out->name) != name.len || *out->name == '/' ||
		       *out->name == '.' || strstr(out->name, "..")
		   ? TALLY_ECORRUPT
		   : 0;
}
