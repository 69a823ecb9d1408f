// SPDX-License-Identifier: Apache-2.0
/* Encodes and decodes requests about another member's backups. */
#include <config.h>

#include "daemon/recovery/remote.h"

#include <stdio.h>
#include <string.h>

#include "backup/catalog.h"
#include "backup/inventory.h"

enum { REMOTE_VERSION = 1 };

void backup_remote_encode(const struct backup_remote *r, struct tally_buf *out)
{
	tally_buf_u8(out, REMOTE_VERSION);
	tally_buf_u8(out, (uint8_t)r->op);
	tally_buf_le64(out, r->offset);
	tally_buf_le32(out, r->length);
	tally_buf_u8(out, (uint8_t)strlen(r->name));
	tally_buf_str(out, r->name);
	tally_buf_put(out, r->text.p, r->text.len);
}

static bool is_valid_name(enum backup_remote_op op, const char *name)
{
	char id[BACKUP_ID_LEN + 1];
	const char *file;

	(void)snprintf(id, sizeof(id), "%.*s", BACKUP_ID_LEN, name);
	if (!backup_id_valid(id))
		return op == BACKUP_REMOTE_LIST && !*name;
	file = name + BACKUP_ID_LEN;
	switch (op) {
	case BACKUP_REMOTE_LIST:
	case BACKUP_REMOTE_DELETE:
		return !*file;
	case BACKUP_REMOTE_STAT:
	case BACKUP_REMOTE_READ:
		return strcmp(file, "/data") == 0 ||
		       strcmp(file, "/" BACKUP_MANIFEST_NAME) == 0;
	case BACKUP_REMOTE_MARK:
		return strcmp(file, "/" BACKUP_MARK_NAME) == 0;
	}
	return false;
}

int backup_remote_decode(struct tally_bytes in, struct backup_remote *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	struct tally_bytes name;
	uint8_t version = rd_u8(&r);

	if (version > REMOTE_VERSION)
		return TALLY_EVERSION;
	*out = (struct backup_remote){.op = (enum backup_remote_op)rd_u8(&r)};
	out->offset = rd_le64(&r);
	out->length = rd_le32(&r);
	name = rd_bytes(&r, rd_u8(&r));
	out->text = rd_bytes(&r, r.left);
	if (r.bad || version != REMOTE_VERSION ||
	    name.len >= sizeof(out->name) ||
	    out->length > BACKUP_REMOTE_READ_MAX)
		return TALLY_ECORRUPT;
	if (name.len)
		memcpy(out->name, name.p, name.len);
	return strlen(out->name) == name.len &&
		       is_valid_name(out->op, out->name)
		   ? 0
		   : TALLY_ECORRUPT;
}
