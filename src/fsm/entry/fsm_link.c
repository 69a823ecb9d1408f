// SPDX-License-Identifier: Apache-2.0
/* The inode index, and hard links.
 *
 * Each name of a file has a complete record of its own, so reads, listings,
 * watches, the history and backups need no indirection. Between commands:
 *
 * 1. The index lists exactly the names that have the inode number, in order.
 *    They belong to one namespace and tenant.
 * 2. Their records are equal byte for byte, and count the other names.
 *
 * The primitives of fsm_entry.c maintain this by repeating each change for the
 * other names. Each name is charged to the quota, and has its own changes in
 * the feed and the history. A revert or restore sets c->defers_links, changes
 * the names one by one, and then calls fsm_links_recount (undo_link.c).
 * Expiry sets it to remove all names at once. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <string.h>

static const struct tally_bytes none = {NULL, 0};

/* --- the index */

int query_names(struct store_txn *t, uint64_t ino, struct tally_bytes *out)
{
	uint8_t buf[ENTRY_INODE_KEY_LEN];
	int err = store_get(t, STORE_INODE, entry_inode_key(buf, ino), out);

	if (err)
		*out = none;
	for (struct tally_bytes rest = *out, key;
	     entry_names_take(&rest, &key);)
		if (key.len < ENTRY_KEY_HEAD_LEN || key.len > ENTRY_KEY_MAX)
			return TALLY_ECORRUPT;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int fsm_check_ino_unused(struct fsm_ctx *c, uint64_t ino)
{
	struct tally_bytes names;
	uint64_t fence;
	int err = query_names(c->txn, ino, &names);

	if (err || names.len)
		return err ? err : TALLY_EEXIST;
	/* A removed file may still be open, and be locked by its number. */
	err = query_fence(c->txn, ino, &fence);
	if (err != TALLY_ENODATA)
		return err ? err : TALLY_EEXIST;
	return fsm_check_not_removed(c, ino);
}

int fsm_index_name(
    struct fsm_ctx *c, struct tally_bytes key, const struct entry *e, bool add)
{
	uint8_t buf[ENTRY_INODE_KEY_LEN];
	const struct tally_bytes number = entry_inode_key(buf, e->ino);
	struct tally_bytes names = add ? key : none;
	struct tally_buf edited = tally_buf(SIZE_MAX);
	int err = 0;

	/* Events cannot be addressed by inode number. */
	if (c->space == TALLY_SPACE_EVENTS)
		return 0;
	if ((e->links || c->defers_links) &&
	    !(err = query_names(c->txn, e->ino, &names))) {
		entry_names_edit(names, key, add, &edited);
		names = tally_buf_bytes(&edited);
		err = edited.err;
	}
	if (!err)
		err = names.len
			  ? store_put(c->txn, STORE_INODE, number, names, none)
			  : store_del(c->txn, STORE_INODE, number, none);
	tally_buf_fini(&edited);
	return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
}

/* --- changes */

/* Count the chunks that are not at the same position in both blobs. */
static uint64_t changed_chunks(const struct entry *was, const struct entry *is)
{
	struct blob_list a, b;
	uint64_t count;

	if (!is->is_blob || blob_list_decode(was->value, &a) ||
	    blob_list_decode(is->value, &b))
		return 0;
	count = (uint64_t)a.n + b.n;
	for (size_t i = 0; i < a.n && i < b.n; i++)
		if (!memcmp(a.hashes + i * BLOB_HASH_LEN,
			b.hashes + i * BLOB_HASH_LEN, BLOB_HASH_LEN))
			count -= 2;
	return count;
}

struct cmd_effect fsm_links_effect(
    const struct entry *was, const struct entry *is)
{
	const uint64_t old = entry_len(was), len = entry_len(is);

	if (!was->links)
		return (struct cmd_effect){0};
	return (struct cmd_effect){
	    .writes =
		was->links * (effect_of_put(ENTRY_KEY_MAX, len) +
				 changed_chunks(was, is) * EFFECT_PUT_BYTES),
	    .grows = len > old ? was->links * (len - old) : 0};
}

int fsm_links_spread(
    struct fsm_ctx *c, struct tally_bytes path, enum fsm_change_kind kind)
{
	struct tally_bytes names, key;
	struct tally_buf copy = tally_buf(SIZE_MAX);
	struct entry e;
	int err = entry_decode(tally_buf_bytes(&c->fsm->record), &e);

	if (err || (err = query_names(c->txn, e.ino, &names)))
		return err;
	tally_buf_put(&copy, names.p, names.len);
	names = tally_buf_bytes(&copy);
	for (err = copy.err; !err && entry_names_take(&names, &key);) {
		const struct tally_bytes other = entry_key_path(key);
		struct fsm_entry cur;

		if (tally_bytes_eq(other, path))
			continue;
		err = fsm_load(c, other, &cur);
		/* A store that is being salvaged may lack the record. */
		if (!err && cur.exists && cur.e.ino == e.ino)
			err = fsm_store_name(c, other, &cur, &e, kind);
	}
	tally_buf_fini(&copy);
	return err;
}

int fsm_links_recount(struct fsm_ctx *c, uint64_t ino)
{
	struct tally_bytes names, key, path = none;
	uint8_t buf[TALLY_PATH_MAX];
	struct cmd_result unused;
	struct fsm_entry cur;
	uint64_t version = 0;
	uint16_t count = 0;
	struct entry e;
	int err = query_names(c->txn, ino, &names);

	/* A name that an undo has just added must not lower the version. */
	while (!err && entry_names_take(&names, &key)) {
		err = fsm_load(c, entry_key_path(key), &cur);
		count++;
		if (cur.e.ino == ino && cur.e.version > version) {
			version = cur.e.version;
			path = entry_key_path(key);
		}
	}
	if (err || !version || (err = fsm_load(c, path, &cur)))
		return err;
	if (count == 1 && !cur.e.links)
		return 0;
	e = cur.e;
	e.links = (uint16_t)(count - 1);
	path.p = memcpy(buf, path.p, path.len);
	return fsm_store(c, path, &cur, &e, FSM_CHANGE_ATTR, &unused);
}

/* --- the command */

static int link_check_source(
    struct fsm_ctx *c, const struct cmd *op, const struct fsm_entry *from)
{
	bool is_dir = from->exists && from->e.kind == TALLY_KIND_DIR;
	int err =
	    op->ino && !from->exists ? TALLY_ESTALE : fsm_check_old(op, from);

	if (!err && !from->exists)
		err = fsm_has_children(c, op->key, &is_dir);
	if (err || is_dir)
		return err ? err : TALLY_EPERM;
	if (!from->exists)
		return TALLY_ENOTFOUND;
	return from->e.links + 1 < ENTRY_NAMES_MAX ? 0 : TALLY_EMLINK;
}

int fsm_op_link(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct tally_buf *copy = &c->fsm->value;
	struct cmd create = *op;
	struct fsm_entry from;
	struct entry e;
	int err = tally_path_check(op->to.key);

	if (c->space != TALLY_SPACE_KEYS && c->space != TALLY_SPACE_BLOBS)
		return TALLY_ENOTSUP;
	create.key = op->to.key;
	create.parent = op->to.parent;
	if (!err)
		err = fsm_load(c, op->key, &from);
	if (!err)
		err = link_check_source(c, op, &from);
	if (!err)
		err = fsm_check_new_name(c, &create);
	if (err)
		return err;
	/* Creating the parents invalidates from. */
	tally_buf_reset(copy);
	tally_buf_put(copy, from.raw.p, from.raw.len);
	err =
	    copy->err ? TALLY_ENOMEM : entry_decode(tally_buf_bytes(copy), &e);
	if (err)
		return err;
	e.links++;
	return fsm_create(c, &create, &e,
	    e.kind == TALLY_KIND_SYMLINK ? FSM_CHANGE_SYMLINK : FSM_CHANGE_SET,
	    r);
}
