/* SPDX-License-Identifier: Apache-2.0
 *
 * Encoding of MSG_BACKUP, a request about another member's backup directory.
 * See BACKUP in doc/FORMAT.md.
 */
#ifndef TALLY_DAEMON_RECOVERY_REMOTE_H
#define TALLY_DAEMON_RECOVERY_REMOTE_H

#include "base/buf.h"

enum { BACKUP_REMOTE_READ_MAX = 1 << 20 };

/* Annotated "name -> response". Never renumber. */
enum backup_remote_op {
	BACKUP_REMOTE_LIST = 1,   /* ID, or "" for all -> JSON array */
	BACKUP_REMOTE_STAT = 2,   /* ID/FILE -> u64 size */
	BACKUP_REMOTE_READ = 3,   /* ID/FILE -> bytes */
	BACKUP_REMOTE_MARK = 4,   /* ID/corrupt; empty text removes it */
	BACKUP_REMOTE_DELETE = 5, /* ID */
};

struct backup_remote {
	enum backup_remote_op op;
	uint64_t offset;
	uint32_t length;
	char name[64];
	struct tally_bytes text;
};

void backup_remote_encode(const struct backup_remote *r, struct tally_buf *out);
/* Decode a request and check that its name suits the operation. The text points
 * into in. Returns 0, TALLY_EVERSION or TALLY_ECORRUPT. */
int backup_remote_decode(
    struct tally_bytes in, struct backup_remote *out) TALLY_MUST_CHECK;

#endif
