/* SPDX-License-Identifier: Apache-2.0
 *
 * Heads: what the locations of backups and the archive are known to have held.
 * One record of the store holds all of them; see "Heads"
 * in doc/dev/FORMAT.md. */
#ifndef TALLY_WIRE_RECORD_HEAD_H
#define TALLY_WIRE_RECORD_HEAD_H

#include "base/buf.h"
#include "base/bytes.h"

enum {
	HEAD_VERSION = 1,
	HEAD_LOCATION_LEN = 16,
	HEAD_KEY_ID_LEN = 8,
	HEAD_BACKUP_LEN = 23,
	/* Encoded. The node and the location come first and identify a row. */
	HEAD_NAME_LEN = 8 + HEAD_LOCATION_LEN,
	HEAD_LEN = HEAD_NAME_LEN + 8 + HEAD_KEY_ID_LEN + HEAD_BACKUP_LEN + 5,
	HEADS_MAX = 256,
};

/* A row that is absent equals one in which only the first two fields
 * are set. */
struct head {
	uint64_t node; /* 0 if all members share the row */
	uint8_t location[HEAD_LOCATION_LEN]; /* a hash */

	uint64_t revision;                /* archived under key_id */
	uint8_t key_id[HEAD_KEY_ID_LEN];  /* zero without encryption */
	char backup[HEAD_BACKUP_LEN + 1]; /* an ID, or "" */
	bool is_scanned;                  /* so "" means that there is none */

	/* In the cluster's own row. */
	uint32_t branch; /* see repo/repo.h */
	/* The operator has not accepted the rollback that began the branch.
	 * key_id is then that of the timeline which the rollback has ended. */
	bool is_rolled_back;
	bool is_ambiguous; /* other timelines have lost writes too */
};

/* Append one row to out. Failures are recorded in out->err. */
void head_encode(const struct head *h, struct tally_buf *out);
/* Decode the HEAD_LEN bytes of a row. */
void head_decode(const uint8_t *row, struct head *out);
bool head_eq(const struct head *a, const struct head *b);

/* Get the rows of the record. Returns 0, TALLY_EVERSION or TALLY_ECORRUPT. */
int heads_decode(
    struct tally_bytes record, struct tally_bytes *out_rows) TALLY_MUST_CHECK;
/* Fill *h from the row with its node and location. If there is none, clear its
 * other fields and return false. */
bool heads_find(struct tally_bytes rows, struct head *h);

#endif
