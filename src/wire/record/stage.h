/* SPDX-License-Identifier: Apache-2.0
 *
 * Encoding of the staging area of an online restore and of `tally apply`; see
 * doc/dev/FORMAT.md and fsm/undo/fsm_tree.c.
 */
#ifndef TALLY_WIRE_RECORD_STAGE_H
#define TALLY_WIRE_RECORD_STAGE_H

#include "wire/record/entry.h"

enum { STAGE_VERSION = 1 };

/* Append an item to the value of a CMD_TREE_STAGE. record is an encoded
 * entry, or empty if the path must not exist. */
void stage_item_put(
    struct tally_buf *out, struct tally_bytes path, struct tally_bytes record);
/* Consume an item. Returns false unless it is valid for that namespace. */
bool stage_item_take(struct tally_reader *in, enum tally_space space,
    struct tally_bytes *out_path, struct tally_bytes *out_record);

/* Consume an item of a plan's list, which has an entry key in place of the path
 * and may span tenants and namespaces. Such a list is never stored or sent, so
 * only its framing is checked. Returns false at the end. */
bool stage_keyed_take(struct tally_reader *in, struct tally_bytes *out_key,
    struct tally_bytes *out_record);

enum {
	STAGE_TAG_TREE = 0x80, /* begins the key of a header */
	STAGE_TAG_PART = 0x81,
	STAGE_KEY_MAX = 14 + TALLY_TENANT_MAX,
	STAGE_DIGEST_LEN = 16,
};

/* The uid of an item whose owner the commit chooses. */
static const uint32_t STAGE_NO_OWNER = UINT32_MAX;

/* Describes the parts that one apply or restore has staged. */
struct stage_tree {
	uint64_t id;
	uint32_t tenant; /* this and the next are 0 for a restore */
	enum tally_space space;
	uint32_t parts;
	uint64_t bytes;  /* of their items */
	uint64_t charge; /* of their entries; see entry_charge */
	int64_t expires_at_ms;
};

void stage_tree_encode(const struct stage_tree *t, struct tally_buf *out);
/* Returns 0, TALLY_EVERSION or TALLY_ECORRUPT. */
int stage_tree_decode(struct tally_bytes in, struct stage_tree *out);
/* Build the key of a header in buf. */
struct tally_bytes stage_tree_key(uint8_t buf[STAGE_KEY_MAX], uint64_t id);

/* The key of a part. Its items belong to one tenant and namespace. */
struct stage_part {
	uint64_t id; /* of the tree */
	uint32_t number;
	enum tally_space space;
	struct tally_bytes tenant; /* at most TALLY_TENANT_MAX bytes */
};

/* Build the key of a part in buf. */
struct tally_bytes stage_part_key(
    uint8_t buf[STAGE_KEY_MAX], const struct stage_part *p);
/* The name in *out points into key. Returns 0 or TALLY_ECORRUPT. */
int stage_part_decode(struct tally_bytes key, struct stage_part *out);

/* Add the next entry of a tree to its digest, which starts as zeros. It covers
 * what identifies a version of the entry, and reveals nothing
 * of the contents. */
void stage_digest_add(uint8_t digest[STAGE_DIGEST_LEN], struct tally_bytes path,
    const struct entry *e);

/* The changes that one revert, restore or apply examines. */
enum { UNDO_CHANGES_MAX = 1 << 20 };

/* What a restore or a revert does to one path. */
enum undo_action { UNDO_KEEP, UNDO_ADD, UNDO_CHANGE, UNDO_REMOVE };

/* Report whether a restore would leave a unchanged in place of b. Revisions,
 * inode numbers, change times and the times of directories do not count. */
bool stage_entry_eq(const struct entry *a, const struct entry *b);

#endif
