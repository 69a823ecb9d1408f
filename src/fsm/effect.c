// SPDX-License-Identifier: Apache-2.0
/* The estimate of a command's effect. */
#include <config.h>

#include "fsm/effect.h"

#include <sys/param.h>

#include "fsm/fsm_priv.h"
#include "wire/record/head.h"

enum { TYPICAL_KEY_LEN = 64 }; /* of an entry that the command does not name */

/* One entry with a value of len bytes. */
static struct cmd_effect estimate_entry(struct tally_bytes path, uint64_t len)
{
	const uint64_t key_len = ENTRY_KEY_HEAD_LEN + path.len;

	return (struct cmd_effect){
	    .writes = effect_of_put(key_len, ENTRY_HEAD_LEN + len),
	    .grows = key_len + ENTRY_HEAD_LEN + len};
}

/* A value that is too large is refused, and so needs nothing. */
static struct cmd_effect estimate_value(const struct cmd *op, uint64_t len)
{
	if (op->space == TALLY_SPACE_BLOBS) {
		struct cmd_effect e = estimate_entry(op->key, op->value.len);

		e.writes += op->value.len / BLOB_HASH_LEN * EFFECT_PUT_BYTES;
		return e;
	}
	return estimate_entry(op->key, len <= fsm_max_size(op) ? len : 0);
}

static struct cmd_effect estimate_removals(int64_t count)
{
	const uint64_t each = effect_of_del(TYPICAL_KEY_LEN) + EFFECT_PUT_BYTES;

	return (struct cmd_effect){
	    .writes = (uint64_t)MAX(MIN(count, CMD_ENTRY_OPS_MAX), 1) * each};
}

/* The larger of the two branches. */
static struct cmd_effect estimate_txn(const struct cmd *op)
{
	struct cmd_effect branch[2] = {{0}};
	struct cmd_txn txn;
	struct cmd step;

	if (cmd_txn_decode(op->txn.steps, &txn))
		return branch[0];
	for (uint32_t i = 0; txn.ops.left && !cmd_txn_next(&txn.ops, &step);
	     i++) {
		struct cmd_effect *sum = &branch[i >= txn.ncompare + txn.nthen];
		struct cmd_effect e;

		step.space = op->space;
		e = effect_estimate(&step);
		sum->writes += e.writes;
		sum->grows += e.grows;
	}
	return (struct cmd_effect){
	    .writes = MAX(branch[0].writes, branch[1].writes),
	    .grows = MAX(branch[0].grows, branch[1].grows)};
}

/* There is no default case, so that a new command must be classified. */
static struct cmd_effect estimate_type(const struct cmd *op)
{
	switch (op->type) {
	case CMD_SET:
	case CMD_APPEND:
	case CMD_PUBLISH:
		return estimate_value(op, op->value.len);
	case CMD_WRITE_AT:
		return estimate_value(
		    op, (uint64_t)op->write_at.offset + op->value.len);
	case CMD_TRUNCATE:
		return estimate_value(op, op->truncate.size);
	case CMD_SETATTR:
		return estimate_value(
		    op, op->setattr.mask & CMD_M_SIZE ? op->setattr.size : 0);
	case CMD_BUMP:
	case CMD_MKDIR:
	case CMD_MKNOD:
	case CMD_SYMLINK:
	case CMD_LOCK:
	case CMD_SLOTS:
		return estimate_entry(op->key, op->value.len);
	case CMD_SETXATTR:
		return estimate_entry(
		    op->key, op->xattr.name.len + op->xattr.value.len);
	case CMD_RENAME:
	case CMD_LINK:
		return estimate_entry(op->to.key, 0);
	case CMD_TXN:
		return estimate_txn(op);
	case CMD_DELETE:
	case CMD_RMDIR:
		return estimate_removals(1);
	case CMD_EXPIRE:
		return estimate_removals(op->expire.max_entries);
	case CMD_CLEAR:
		return estimate_removals(op->clear.max_entries);
	case CMD_TENANT_DELETE:
		return estimate_removals(op->tenant_delete.max_records);
	case CMD_HISTORY_LIMITS:
	case CMD_HISTORY_TRIM:
	case CMD_HISTORY_GAP:
	case CMD_TREE_DISCARD:
		return estimate_removals(CMD_ENTRY_OPS_MAX);
	case CMD_TREE_STAGE:
	case CMD_TREE_COMMIT: /* deferred if it needs more */
		return (struct cmd_effect){
		    .writes = 4 * (op->undo.tree.items.len + EFFECT_PUT_BYTES)};
	case CMD_CHUNKS:
		return (struct cmd_effect){
		    .writes = (op->chunks.items.len / CMD_CHUNK_LEN + 3) *
			      EFFECT_PUT_BYTES};
	case CMD_ROLLOUT_REPORT:
	case CMD_ROLLOUT_CONTROL:
		return (struct cmd_effect){.writes = 8 * EFFECT_PUT_BYTES};
	case CMD_HEADS:
		return (struct cmd_effect){
		    .writes = EFFECT_PUT_BYTES + HEADS_MAX * HEAD_LEN};
	case CMD_RESTORE_COMMIT: /* deferred if the state has changed much */
	case CMD_RESTORE:
	case CMD_REVERT:
		return (struct cmd_effect){
		    .writes =
			MIN(2 * EFFECT_PUT_BYTES + op->undo.planned_writes,
			    EFFECT_COMMAND_MAX - 2 * EFFECT_PUT_BYTES)};
	case CMD_SESSION_OPEN:
	case CMD_SESSION_RENEW:
	case CMD_LOCK_REVOKE:
	case CMD_SESSION_CLOSE:
	case CMD_SESSION_EXPIRE:
	case CMD_UNLOCK:
	case CMD_LIMITS:
	case CMD_TENANT_CREATE:
	case CMD_VOTERS:
	case CMD_COLLECT:
	case CMD_FORMAT:
		return (struct cmd_effect){.writes = 2 * EFFECT_PUT_BYTES};
	case CMD_COMPARE:
	case CMD_GET:
		break;
	}
	return (struct cmd_effect){0};
}

struct cmd_effect effect_estimate(const struct cmd *op)
{
	struct cmd_effect e = estimate_type(op);

	if (op->idem.len)
		e.writes += 2 * EFFECT_PUT_BYTES;
	return e;
}
