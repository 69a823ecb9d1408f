/* SPDX-License-Identifier: Apache-2.0
 *
 * Encoding of the staging area of an online restore and of `tally apply`; see
 * doc/dev/FORMAT.md, fsm/undo/fsm_restore.c and fsm/undo/fsm_tree.c.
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

enum {
	/* Keys from this byte on belong to trees. It begins the key of a
	 * header, and that of a part once the namespace is added to it. */
	STAGE_TAG_TREE = 0x80,
	STAGE_KEY_MAX = 13,
	STAGE_DIGEST_LEN = 16,
};

/* The uid of an item whose owner the commit chooses. */
static const uint32_t STAGE_NO_OWNER = UINT32_MAX;

/* Describes the parts that one `tally apply` has staged. */
struct stage_tree {
	uint64_t id;
	uint32_t tenant;
	enum tally_space space;
	uint32_t parts;
	uint64_t bytes;  /* of their items */
	uint64_t charge; /* of their entries; see entry_charge */
	int64_t expires_at_ms;
};

void stage_tree_encode(const struct stage_tree *t, struct tally_buf *out);
/* Returns 0, TALLY_EVERSION or TALLY_ECORRUPT. */
int stage_tree_decode(struct tally_bytes in, struct stage_tree *out);
/* Build the key of a header, or of a part, in buf. */
struct tally_bytes stage_tree_key(uint8_t buf[STAGE_KEY_MAX], uint64_t id);
struct tally_bytes stage_part_key(
    uint8_t buf[STAGE_KEY_MAX], const struct stage_tree *t, uint32_t part);

/* Add the next entry of a tree to its digest, which starts as zeros. It covers
 * what identifies a version of the entry, and reveals nothing of the contents.
 */
void stage_digest_add(uint8_t digest[STAGE_DIGEST_LEN], struct tally_bytes path,
    const struct entry *e);

/* What a restore or a revert does to one path. */
enum undo_action { UNDO_KEEP, UNDO_ADD, UNDO_CHANGE, UNDO_REMOVE };

/* Report whether a restore would leave a unchanged in place of b. Revisions,
 * inode numbers, change times and the times of directories do not count. */
bool stage_entry_eq(const struct entry *a, const struct entry *b);

#endif
