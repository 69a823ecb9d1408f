// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/gen.h"

#include <stdio.h>
#include <string.h>

#include "lib/run.h"
#include "wire/record/entry.h"

void gen_init(struct gen *g, uint64_t seed)
{
	*g = (struct gen){.state = seed * 2 + 1};
	tally_buf_init(&g->txn, 1 << 20);
}

void gen_fini(struct gen *g)
{
	tally_buf_fini(&g->txn);
}

uint32_t gen_below(struct gen *g, uint32_t n)
{
	return (uint32_t)(run_rand(&g->state) % n);
}

/* "a-" and "a0" sort around "a/". */
static struct tally_bytes gen_path(struct gen *g, char out[GEN_PATH_MAX])
{
	static const char *const names[] = {"a", "b", "a-", "a0"};
	uint32_t depth = 1 + gen_below(g, 3);

	out[0] = '\0';
	for (uint32_t i = 0; i < depth; i++) {
		if (i)
			strcat(out, "/");
		strcat(out, names[gen_below(g, 4)]);
	}
	return tally_bytes_str(out);
}

static struct tally_bytes gen_value(struct gen *g)
{
	static const char *const words[] = {
	    "", "0", "1", "7\n", "-3", "9223372036854775807", "x", "yy"};
	uint32_t n = gen_below(g, 12);

	if (n < 8)
		return tally_bytes_str(words[n]);
	n = gen_below(g, GEN_VALUE_MAX + 3);
	memset(g->value, 'a' + (int)(n % 26), n);
	return tally_bytes(g->value, n);
}

/* Add preconditions, which mostly hold if g->peek is set. */
static void gen_compares(struct gen *g, struct cmd *op)
{
	static const char *const words[] = {"", "0", "1", "x"};
	static const uint32_t flags[] = {CMD_F_CREATE_ONLY, CMD_F_MUST_EXIST,
	    CMD_F_OLD_VALUE, CMD_F_OLD_REVISION, CMD_F_OLD_VERSION,
	    CMD_F_IF_MATCH};
	struct tally_attr a = {.revision = gen_below(g, 50),
	    .version = gen_below(g, 3),
	    .ino = 16 + gen_below(g, 50)};

	if (g->peek && gen_below(g, 4))
		(void)g->peek(op, &a, g->arg);
	if (gen_below(g, 2) == 0)
		op->flags |= flags[gen_below(g, 6)];
	if (op->flags & CMD_F_OLD_VALUE)
		op->old = tally_bytes_str(words[gen_below(g, 4)]);
	if (op->flags & (CMD_F_OLD_REVISION | CMD_F_IF_MATCH))
		op->revision = a.revision;
	if (op->flags & CMD_F_OLD_VERSION)
		op->version = a.version;
	if (gen_below(g, 10) == 0)
		op->ino = a.ino;
}

static void gen_setattr(struct gen *g, struct cmd *op)
{
	op->setattr.mask = gen_below(g, CMD_M_ATIME); /* which is not modeled */
	if (gen_below(g, 2))
		op->setattr.mask &= ~(uint32_t)(CMD_M_SIZE | CMD_M_TTL);
	op->setattr.size = gen_below(g, GEN_VALUE_MAX + 3);
	op->setattr.mtime_ns = gen_below(g, 100);
	op->ttl_ms = gen_below(g, 3) * 20;
	if (gen_below(g, 8) == 0)
		op->key.len = 0;
}

static void gen_setxattr(struct gen *g, struct cmd *op)
{
	static const char *const names[] = {"x", "y", "z"};
	unsigned how;

	op->xattr.name = tally_bytes_str(names[gen_below(g, 3)]);
	how = gen_below(g, 5);
	op->xattr.create_only = how == 2;
	op->xattr.replace_only = how == 3;
	op->xattr.removes = how == 4;
	op->xattr.value = tally_bytes("12345", gen_below(g, 6));
}

static void gen_limits(struct gen *g, struct cmd *op)
{
	op->limits.mask = 1 << QUOTA_BYTES | 1 << QUOTA_ENTRIES;
	op->limits.max[QUOTA_BYTES] =
	    gen_below(g, 2) ? 100 + gen_below(g, 400) : 0;
	op->limits.max[QUOTA_ENTRIES] =
	    gen_below(g, 2) ? 5 + gen_below(g, 20) : 0;
}

/* Fill in the type-specific fields. */
static void gen_details(struct gen *g, struct cmd *op)
{
	switch (op->type) {
	case CMD_SET:
		op->value = gen_value(g);
		op->ttl_ms = gen_below(g, 4) ? 0 : 1 + gen_below(g, 40);
		op->set.keeps_ttl = !gen_below(g, 4);
		gen_compares(g, op);
		break;
	case CMD_APPEND:
		op->value = gen_value(g);
		break;
	case CMD_WRITE_AT:
		op->value = gen_value(g);
		op->write_at.offset = (int64_t)gen_below(g, GEN_VALUE_MAX) - 1;
		break;
	case CMD_BUMP:
		op->bump.increment = (int64_t)gen_below(g, 10) - 4;
		break;
	case CMD_TRUNCATE:
		op->truncate.size = gen_below(g, GEN_VALUE_MAX + 3);
		break;
	case CMD_DELETE:
	case CMD_RMDIR:
	case CMD_GET:
		gen_compares(g, op);
		break;
	case CMD_COMPARE:
		gen_compares(g, op);
		op->flags &= ~(uint32_t)CMD_F_CREATE_ONLY;
		op->compare.must_be_missing = !gen_below(g, 4);
		break;
	case CMD_RENAME:
		op->to.key = gen_path(g, g->key2);
		op->to.no_replace = !gen_below(g, 4);
		op->to.is_exchange = !op->to.no_replace && !gen_below(g, 3);
		break;
	case CMD_LINK:
		op->to.key = gen_path(g, g->key2);
		break;
	case CMD_SYMLINK:
		op->value = tally_bytes("../target", gen_below(g, 10));
		break;
	case CMD_SETATTR:
		gen_setattr(g, op);
		break;
	case CMD_SETXATTR:
		gen_setxattr(g, op);
		break;
	case CMD_EXPIRE:
		op->expire.max_entries = gen_below(g, 6);
		op->tenant.len = 0;
		break;
	case CMD_LIMITS:
		gen_limits(g, op);
		break;
	case CMD_MKNOD:
		op->mknod.kind = TALLY_KIND_FIFO + gen_below(g, 2);
		break;
	case CMD_TENANT_CREATE:
		op->tenant = tally_bytes_str("other");
		break;
	case CMD_MKDIR:
	case CMD_TXN:
		break;
	case CMD_SESSION_OPEN: /* covered by test_fsm_lock.c */
	case CMD_SESSION_RENEW:
	case CMD_SESSION_CLOSE:
	case CMD_SESSION_EXPIRE:
	case CMD_LOCK:
	case CMD_LOCK_REVOKE:
	case CMD_UNLOCK:
	case CMD_PUBLISH: /* covered by test_fsm_event.c */
	case CMD_SLOTS:
	case CMD_CLEAR:
	case CMD_RESTORE: /* covered by test_fsm_undo.c */
	case CMD_REVERT:
	case CMD_RESTORE_COMMIT:
	case CMD_TREE_STAGE: /* covered by test_fsm_tree.c */
	case CMD_TREE_COMMIT:
	case CMD_TREE_DISCARD:
	case CMD_FORMAT: /* covered by tests/integ/upgrade.sh */
	case CMD_CHUNKS: /* covered by test_fsm_blob.c */
	case CMD_COLLECT:
	case CMD_HISTORY_LIMITS: /* covered by test_history_bounds.c */
	case CMD_HISTORY_TRIM:
	case CMD_HISTORY_GAP:
	case CMD_ROLLOUT_REPORT: /* covered by test_fsm_rollout.c */
	case CMD_ROLLOUT_CONTROL:
	case CMD_TENANT_DELETE: /* covered by test_fsm_tenant.c */
	case CMD_VOTERS:        /* covered by tests/integ/voters.sh */
	case CMD_HEADS:         /* covered by test_fsm_head.c */
		break;
	}
}

/* Address the entry by its own inode number or by its directory's. */
static void gen_at(struct gen *g, struct cmd *op)
{
	struct tally_attr a = {.ino = 16 + gen_below(g, 50)};
	struct cmd base = *op;
	size_t skip;

	if (g->has_foreign_keys) /* a guess could hit one of them */
		a.ino += UINT32_MAX;
	if (gen_below(g, 2))
		base.key.len = tally_path_parent(op->key);
	if (g->peek)
		(void)g->peek(&base, &a, g->arg);
	skip = base.key.len + (base.key.len && base.key.len < op->key.len);
	op->at = a.ino;
	op->key = tally_bytes(op->key.p + skip, op->key.len - skip);
}

static void gen_caller(struct gen *g, struct cmd *op)
{
	if (op->type != CMD_SET && op->type != CMD_BUMP &&
	    op->type != CMD_APPEND && op->type != CMD_DELETE)
		return;
	op->caller.flags = CMD_CALLER_CHECK_MODES;
	op->caller.uid = 1 + gen_below(g, 2);
	op->caller.gid = gen_below(g, 3);
}

static void gen_simple(struct gen *g, enum cmd_type type, struct cmd *op)
{
	*op = (struct cmd){
	    .type = type,
	    .space = TALLY_SPACE_KEYS,
	    .tenant = tally_bytes_str(gen_below(g, 8) ? "default" : "other"),
	    .mode = gen_below(g, 01000),
	    .uid = gen_below(g, 3),
	    .gid = gen_below(g, 3),
	    .max_size = GEN_VALUE_MAX,
	};
	op->key = gen_path(g, g->key);
	gen_details(g, op);
	if (cmd_has(type, CMD_T_PATH) && gen_below(g, 6) == 0)
		gen_at(g, op);
}

static void gen_txn(struct gen *g, struct cmd *op)
{
	static const enum cmd_type types[] = {CMD_SET, CMD_SET, CMD_DELETE,
	    CMD_BUMP, CMD_GET, CMD_RENAME, CMD_MKDIR, CMD_SETXATTR};
	uint32_t n[3] = {gen_below(g, 3), gen_below(g, 5), gen_below(g, 3)};
	struct cmd inner;

	tally_buf_reset(&g->txn);
	cmd_txn_begin(&g->txn, n[0], n[1], n[2]);
	for (int b = 0; b < 3; b++) {
		for (uint32_t i = 0; i < n[b]; i++) {
			gen_simple(g, b ? types[gen_below(g, 8)] : CMD_COMPARE,
			    &inner);
			cmd_encode(&inner, &g->txn);
		}
	}
	gen_simple(g, CMD_TXN, op);
	op->txn.steps = tally_buf_bytes(&g->txn);
	op->txn.has_else = gen_below(g, 2);
}

void gen_op(struct gen *g, struct cmd *out)
{
	static const enum cmd_type types[] = {CMD_SET, CMD_SET, CMD_SET,
	    CMD_SET, CMD_SET, CMD_SET, CMD_DELETE, CMD_DELETE, CMD_DELETE,
	    CMD_BUMP, CMD_APPEND, CMD_WRITE_AT, CMD_TRUNCATE, CMD_MKDIR,
	    CMD_MKDIR, CMD_RMDIR, CMD_RENAME, CMD_RENAME, CMD_RENAME,
	    CMD_SYMLINK, CMD_MKNOD, CMD_SETATTR, CMD_SETATTR, CMD_SETXATTR,
	    CMD_SETXATTR, CMD_TXN, CMD_TXN, CMD_EXPIRE, CMD_LIMITS,
	    CMD_TENANT_CREATE};
	enum cmd_type type =
	    types[gen_below(g, sizeof(types) / sizeof(types[0]))];

	if (g->makes_links && gen_below(g, 6) == 0)
		type = CMD_LINK;
	if (type == CMD_TXN)
		gen_txn(g, out);
	else
		gen_simple(g, type, out);
	if (gen_below(g, 5) == 0)
		gen_caller(g, out);
	if (gen_below(g, 16) == 0) {
		(void)snprintf(g->idem, sizeof(g->idem), "%u", gen_below(g, 6));
		out->idem = tally_bytes_str(g->idem);
	}
}
