// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/fsm.h"

#include <check.h>
#include <stdlib.h>
#include <string.h>

#include "lib/audit.h"
#include "lib/run.h"
#include "wire/path.h"

enum { TFSM_TXN_MAX = 4 << 20, TFSM_MAP_BYTES = 1 << 30 };

static void tfsm_open_store(struct tfsm *f)
{
	struct store_opts opts = {.map_bytes = TFSM_MAP_BYTES,
	    .create = true,
	    .nosync = true,
	    .journal_bytes = f->journal_bytes};
	struct tally_errmsg msg;

	RUN_MUST_MSG(
	    store_open(f->dir, &opts, &f->store, &msg) == 0, "%s", msg.text);
}

void tfsm_open(struct tfsm *f)
{
	*f = (struct tfsm){.now_ns = TFSM_START_NS};
	f->dir = run_tmpdir();
	f->fsm = fsm_new();
	cmd_result_init(&f->r);
	tally_buf_init(&f->buf, 64 << 20);
	tally_buf_init(&f->txn, TFSM_TXN_MAX);
	tfsm_open_store(f);
}

void tfsm_close(struct tfsm *f)
{
	store_close(f->store);
	fsm_free(f->fsm);
	run_rmtree(f->dir);
	free(f->dir);
	cmd_result_fini(&f->r);
	tally_buf_fini(&f->buf);
	tally_buf_fini(&f->txn);
}

void tfsm_reopen(struct tfsm *f)
{
	store_close(f->store);
	tfsm_open_store(f);
}

struct cmd tfsm_op(enum cmd_type type, const char *key)
{
	struct cmd op = {
	    .type = type,
	    .space = TALLY_SPACE_KEYS,
	    .mode = 0644,
	    .max_size = TALLY_VALUE_MAX,
	    .tenant = tally_bytes_str("default"),
	    .key = tally_bytes_str(key),
	};

	if (type == CMD_LIMITS)
		op.limits.mask = 1 << QUOTA_BYTES | 1 << QUOTA_ENTRIES;
	return op;
}

struct cmd tfsm_op_value(enum cmd_type type, const char *key, const char *value)
{
	struct cmd op = tfsm_op(type, key);

	if (type == CMD_SETXATTR)
		op.xattr.value = tally_bytes_str(value);
	else
		op.value = tally_bytes_str(value);
	return op;
}

struct cmd tfsm_op_rename(const char *from, const char *to)
{
	struct cmd op = tfsm_op(CMD_RENAME, from);

	op.to.key = tally_bytes_str(to);
	return op;
}

struct tally_bytes tfsm_pack(struct tfsm *f, const struct cmd *ops, uint32_t n)
{
	tally_buf_reset(&f->buf);
	cmd_entry_begin(&f->buf, 1, f->index + 1, f->now_ns);
	cmd_entry_set_margin(&f->buf, f->margin_ms);
	for (uint32_t i = 0; i < n; i++)
		cmd_encode(&ops[i], &f->buf);
	cmd_entry_end(&f->buf, n);
	RUN_MUST(f->buf.err == 0);
	f->now_ns += TFSM_TICK_NS;
	return tally_buf_bytes(&f->buf);
}

struct tfsm_results {
	struct cmd_result *out;
	uint32_t n;
	uint32_t got;
};

static void tfsm_on_result(uint32_t op, struct cmd_result *r, void *arg)
{
	struct tfsm_results *rs = arg;

	RUN_MUST(op == rs->got && op < rs->n);
	rs->got++;
	if (rs->out)
		rs->out[op] = *r;
	else
		cmd_result_fini(r);
}

int tfsm_apply(struct tfsm *f, struct tally_bytes entry, uint32_t n,
    struct cmd_result *out)
{
	struct tfsm_results rs = {.out = out, .n = n};
	struct store_txn *t;
	int err;

	if (f->on_entry)
		f->on_entry(f, entry);
	RUN_MUST(store_begin_write(f->store, &t) == 0);
	err = fsm_apply(f->fsm, t, entry, tfsm_on_result, &rs);
	if (err) {
		for (uint32_t i = 0; out && i < rs.got; i++)
			cmd_result_fini(&out[i]);
		store_abort(t);
		return err;
	}
	RUN_MUST(rs.got == n);
	store_state(t)->applied_index = ++f->index;
	return store_commit(t);
}

int tfsm_run(struct tfsm *f, const struct cmd *op)
{
	struct tally_bytes entry = tfsm_pack(f, op, 1);

	cmd_result_fini(&f->r);
	cmd_result_init(&f->r);
	RUN_MUST(tfsm_apply(f, entry, 1, &f->r) == 0);
	return f->r.err;
}

int tfsm_set(struct tfsm *f, const char *key, const char *value)
{
	struct cmd op = tfsm_op_value(CMD_SET, key, value);

	return tfsm_run(f, &op);
}

int tfsm_do(struct tfsm *f, enum cmd_type type, const char *key)
{
	struct cmd op = tfsm_op(type, key);

	return tfsm_run(f, &op);
}

int tfsm_rename(struct tfsm *f, const char *from, const char *to)
{
	struct cmd op = tfsm_op_rename(from, to);

	return tfsm_run(f, &op);
}

struct tally_bytes tfsm_tenant(struct tfsm *f, const char *name)
{
	struct cmd op = tfsm_op(CMD_TENANT_CREATE, "");
	struct fsm_tenant tenant;
	struct store_txn *t;
	int err;

	op.tenant = tally_bytes_str(name);
	RUN_MUST(store_begin_read(f->store, &t) == 0);
	err = tenant_get_active(t, op.tenant, &tenant);
	store_abort(t);
	if (err)
		RUN_MUST(tfsm_apply(f, tfsm_pack(f, &op, 1), 1, NULL) == 0);
	return op.tenant;
}

struct cmd tfsm_op_txn(struct tfsm *f, struct tfsm_branch compares,
    struct tfsm_branch thens, struct tfsm_branch elses)
{
	struct cmd op = tfsm_op(CMD_TXN, "");
	struct tfsm_branch all[] = {compares, thens, elses};

	tally_buf_reset(&f->txn);
	cmd_txn_begin(&f->txn, compares.n, thens.n, elses.n);
	for (int b = 0; b < 3; b++)
		for (uint32_t i = 0; i < all[b].n; i++)
			cmd_encode(&all[b].ops[i], &f->txn);
	RUN_MUST(f->txn.err == 0);
	op.txn.steps = tally_buf_bytes(&f->txn);
	op.txn.has_else = elses.ops;
	return op;
}

static struct store_txn *tfsm_read(struct tfsm *f, struct query_scope *scope)
{
	struct store_txn *t;

	RUN_MUST(store_begin_read(f->store, &t) == 0);
	RUN_MUST(query_scope(t, TALLY_SPACE_KEYS, tally_bytes_str("default"),
		     scope) == 0);
	return t;
}

int tfsm_stat(struct tfsm *f, const char *path, struct tally_attr *out)
{
	struct query_scope scope;
	struct store_txn *t = tfsm_read(f, &scope);
	int err = query_stat(t, &scope, tally_bytes_str(path), out);

	store_abort(t);
	return err;
}

bool tfsm_has(struct tfsm *f, const char *path, const char *value)
{
	struct query_scope scope;
	struct store_txn *t = tfsm_read(f, &scope);
	struct entry e;
	bool has = query_entry(t, &scope, tally_bytes_str(path), &e) == 0 &&
		   tally_bytes_eq(e.value, tally_bytes_str(value));

	store_abort(t);
	return has;
}

struct store_state tfsm_state(struct tfsm *f)
{
	struct query_scope scope;
	struct store_txn *t = tfsm_read(f, &scope);
	struct store_state st = *store_state(t);

	store_abort(t);
	return st;
}

struct query_limits tfsm_usage(struct tfsm *f)
{
	struct query_scope scope;
	struct store_txn *t = tfsm_read(f, &scope);
	struct query_limits l;

	RUN_MUST(query_limits(t, tally_bytes_str("default"), &l) == 0);
	store_abort(t);
	return l;
}

static int tfsm_on_change(const struct fsm_change *c, void *arg)
{
	struct tally_buf *out = arg;

	tally_buf_str(out, fsm_change_name(c->kind));
	tally_buf_str(out, " ");
	tally_buf_put(out, c->path.p, c->path.len);
	if (c->from.len) {
		tally_buf_str(out, "<");
		tally_buf_put(out, c->from.p, c->from.len);
	}
	tally_buf_str(out, ";");
	return 0;
}

const char *tfsm_changes(struct tfsm *f, uint64_t from)
{
	struct query_scope scope;
	struct store_txn *t = tfsm_read(f, &scope);
	uint64_t oldest;

	tally_buf_reset(&f->buf);
	RUN_MUST(query_changes(t, from, &oldest, tfsm_on_change, &f->buf) == 0);
	store_abort(t);
	tally_buf_u8(&f->buf, 0);
	RUN_MUST(f->buf.err == 0);
	return (const char *)f->buf.p;
}

void tfsm_sleep_ms(struct tfsm *f, int64_t ms)
{
	f->now_ns += ms * 1000000;
}

void tfsm_audit(struct tfsm *f)
{
	const char *wrong = audit_store(f->store);

	RUN_MUST_MSG(!wrong, "%s", wrong);
}
