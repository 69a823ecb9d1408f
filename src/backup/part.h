/* SPDX-License-Identifier: Apache-2.0
 *
 * Decoding of one decompressed, untrusted backup part: a tar member that holds
 * a sequence of records.
 */
#ifndef TALLY_BACKUP_PART_H
#define TALLY_BACKUP_PART_H

#include <stdbool.h>

#include "backup/index.h"
#include "base/bytes.h"
#include "base/err.h"

enum {
	BACKUP_TAR_BLOCK = 512,
	BACKUP_RECORD_HEAD = 8, /* u32 length of key, u32 length of value */
	BACKUP_KEY_MAX = 1024,
	BACKUP_VALUE_MAX = 16 << 20,
	/* A new part starts when the records would exceed this size. */
	BACKUP_PART_TARGET = 16 << 20,
};

/* Receives one record, valid only during the call. A nonzero result stops the
 * iteration and is returned to its caller. */
typedef int (*backup_record_fn)(const char *db, struct tally_bytes key,
    struct tally_bytes value, void *arg);

/* Locate the content of the tar member `name` in raw. The last part also holds
 * the tar trailer. Returns 0 or TALLY_ECORRUPT. */
int backup_part_content(struct tally_bytes raw, const char *name, bool last,
    struct tally_bytes *out_content) TALLY_MUST_CHECK;
/* Decode the next record while r->left > 0. Returns 0 or TALLY_ECORRUPT. */
int backup_part_next(struct tally_reader *r, struct tally_bytes *out_key,
    struct tally_bytes *out_value) TALLY_MUST_CHECK;

#endif
