/* SPDX-License-Identifier: Apache-2.0
 *
 * Encoding of the staging area of an online restore; see doc/FORMAT.md and
 * fsm/fsm_restore.c.
 */
#ifndef TALLY_WIRE_STAGE_H
#define TALLY_WIRE_STAGE_H

#include "wire/entry.h"

enum { STAGE_VERSION = 1 };

/* The key of the header, which sorts before every entry key. */
static const struct tally_bytes STAGE_HEADER_KEY = {(const uint8_t *)"", 1};

/* Describes the open restore. */
struct stage_header {
	uint32_t tenant; /* 0 = all */
	uint64_t id;
	uint64_t node_id; /* of the node that performs it */
	int64_t begun_ns;
	uint16_t prefix_len;
	uint8_t prefix[TALLY_PATH_MAX];
};

void stage_header_encode(const struct stage_header *h, struct tally_buf *out);
/* Returns 0, TALLY_EVERSION or TALLY_ECORRUPT. */
int stage_header_decode(struct tally_bytes in, struct stage_header *out);

/* Append an item to the value of a CMD_RESTORE_STAGE. record is an encoded
 * entry, or empty if the path must not exist. */
void stage_item_put(
    struct tally_buf *out, struct tally_bytes path, struct tally_bytes record);
/* Consume an item. Returns false unless it is valid for that namespace. */
bool stage_item_take(struct tally_reader *in, enum tally_space space,
    struct tally_bytes *out_path, struct tally_bytes *out_record);

/* What a restore or a revert does to one path. */
enum undo_action { UNDO_KEEP, UNDO_ADD, UNDO_CHANGE, UNDO_REMOVE };

/* Report whether a restore would leave a unchanged in place of b. Revisions,
 * inode numbers, change times and the times of directories do not count. */
bool stage_entry_eq(const struct entry *a, const struct entry *b);

#endif
