/* SPDX-License-Identifier: Apache-2.0
 *
 * Encoding of MSG_BACKUP, a request about another member's backup directory.
 * See BACKUP in doc/dev/FORMAT.md.
 */
#ifndef TALLY_DAEMON_RECOVERY_REMOTE_H
#define TALLY_DAEMON_RECOVERY_REMOTE_H

#include "base/buf.h"

enum {
	BACKUP_REMOTE_READ_MAX = 4 << 20, /* also limits a page of a listing */
	BACKUP_REMOTE_NAME_MAX = 255,
};

/* Annotated "request -> response". Never renumber. */
enum backup_remote_op {
	/* The name is a prefix, and data the last name of the previous page
	 * -> u64 size, u8 length and name for each object, and then u8 1 if
	 * there are more, or 0 */
	BACKUP_REMOTE_LIST = 1,
	BACKUP_REMOTE_STAT = 2,   /* name -> u64 size */
	BACKUP_REMOTE_READ = 3,   /* name, offset, length -> bytes */
	BACKUP_REMOTE_PUT = 4,    /* name, data */
	BACKUP_REMOTE_DELETE = 5, /* name */
	BACKUP_REMOTE_CREATE = 6, /* name, data */
	/* -> the running and failed backups, as a JSON array */
	BACKUP_REMOTE_ATTEMPTS = 7,
	BACKUP_REMOTE_FORGET = 8, /* the name is the ID of a failed backup */
};

struct backup_remote {
	enum backup_remote_op op;
	uint64_t offset;
	uint32_t length;
	char name[BACKUP_REMOTE_NAME_MAX + 1];
	struct tally_bytes data;
};

void backup_remote_encode(const struct backup_remote *r, struct tally_buf *out);
/* Decode a request, whose data points into in. Its name cannot lead out of the
 * directory. Returns 0, TALLY_EVERSION or TALLY_ECORRUPT. */
int backup_remote_decode(
    struct tally_bytes in, struct backup_remote *out) TALLY_MUST_CHECK;

#endif
