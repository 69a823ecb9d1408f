// SPDX-License-Identifier: Apache-2.0
/* Transactions. The chosen branch is applied atomically, in one revision. */
#include <config.h>

#include "fsm/fsm_priv.h"

/* *out_newline receives the enum cmd_newline of the comparison that failed. */
static int txn_compare(
    struct fsm_ctx *c, struct cmd_txn *t, bool *out_met, int64_t *out_newline)
{
	struct cmd_result one;
	struct cmd op;
	int err = 0;

	cmd_result_init(&one);
	*out_met = true;
	for (uint32_t i = 0; !err && i < t->ncompare; i++) {
		err = cmd_txn_next(&t->ops, &op);
		if (!err && op.type != CMD_COMPARE)
			err = TALLY_ECORRUPT;
		if (!err && *out_met)
			err = fsm_op(c, &op, &one);
		if (err == TALLY_ECOMPARE) {
			*out_met = false;
			err = 0;
		}
	}
	*out_newline = one.number;
	cmd_result_fini(&one);
	return err;
}

/* A read that finds no value does not abort the transaction, but one that is
 * refused does. */
static bool txn_read_aborts(int err)
{
	return fsm_is_local(err) || err == TALLY_ETOOBIG ||
	       err == TALLY_EACCES || err == TALLY_EPERM;
}

static int txn_branch(struct fsm_ctx *c, struct cmd_txn *t, uint32_t skip,
    uint32_t count, struct cmd_result *r)
{
	struct cmd_result one;
	struct cmd op;
	int err = 0;

	for (uint32_t i = 0; !err && i < skip; i++)
		err = cmd_txn_next(&t->ops, &op);
	for (uint32_t i = 0; !err && i < count; i++) {
		err = cmd_txn_next(&t->ops, &op);
		if (!err && i) /* earlier removals may have used the budget */
			err = fsm_afford(c, (struct cmd_effect){0});
		if (err)
			break;
		cmd_result_init(&one);
		err = op.type == CMD_RENAME && op.to.is_exchange
			  ? TALLY_ENOTSUP
			  : fsm_op(c, &op, &one);
		one.err = err;
		one.changed = one.has_attr && op.type != CMD_GET;
		one.revision = store_state(c->txn)->revision;
		if (err == TALLY_EQUOTA) {
			r->usage = one.usage;
			r->limit = one.limit;
			r->limited = one.limited;
		}
		if (op.type == CMD_GET && !txn_read_aborts(err))
			err = 0;
		cmd_result_encode(&one, &r->data);
		cmd_result_fini(&one);
	}
	if (!err && r->data.err)
		err = r->data.err;
	return err;
}

int fsm_op_txn(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct fsm_ctx before = *c;
	struct cmd_txn t;
	int64_t newline;
	bool met;
	int err = cmd_txn_decode(op->txn.steps, &t);

	if (!err)
		err = txn_compare(c, &t, &met, &newline);
	if (!err && !met && !op->txn.has_else) {
		r->number = newline;
		r->has_number = newline != 0;
		err = TALLY_ECOMPARE;
	}
	if (err)
		return err;
	err = fsm_savepoint(c);
	if (err)
		return err;
	r->succeeded = met;
	err = txn_branch(c, &t, met ? 0 : t.nthen, met ? t.nthen : t.nelse, r);
	if (!err)
		return store_release(c->txn);
	fsm_rollback(c, &before);
	tally_buf_reset(&r->data);
	return err;
}
