// SPDX-License-Identifier: Apache-2.0
/* Log entries, commands and results must be rejected or round-trip exactly. */
#include <config.h>

#include "wire/replication/cmd.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { FUZZ_MAX = 8 << 20 };

static void fuzz_same(struct tally_buf *b, const uint8_t *p, size_t len)
{
	tally_assert(!b->err && b->len == len);
	tally_assert(len == 0 || memcmp(b->p, p, len) == 0);
	tally_buf_fini(b);
}

static void fuzz_op(const struct cmd *op, const uint8_t *p, size_t len)
{
	struct tally_buf b;

	tally_buf_init(&b, FUZZ_MAX);
	cmd_encode(op, &b);
	fuzz_same(&b, p, len);
}

/* Check the commands in r and return their number. */
static uint32_t fuzz_ops(struct tally_reader *r, uint32_t most)
{
	struct cmd_txn t;
	uint32_t n = 0;
	struct cmd op;

	while (n < most) {
		const uint8_t *start = r->p;

		if (cmd_decode(r, &op))
			break;
		fuzz_op(&op, start, (size_t)(r->p - start));
		if (op.type == CMD_TXN &&
		    cmd_txn_decode(op.txn.steps, &t) == 0) {
			struct tally_reader in = t.ops;

			while (cmd_decode(&in, &op) == 0)
				continue;
		}
		n++;
	}
	return n;
}

enum { FUZZ_FORMAT_AT = 4 }; /* u16 format, u16 margin */

static void fuzz_entry(struct tally_bytes in)
{
	struct tally_buf b;
	struct cmd_entry e, again;
	struct tally_reader ops;

	if (cmd_entry_decode(in, &e))
		return;
	tally_buf_init(&b, FUZZ_MAX);
	cmd_entry_begin(&b, e.origin, e.seq, e.time_ns);
	tally_buf_put(&b, e.ops.p, e.ops.left);
	cmd_entry_end(&b, e.nops);
	if (b.len < in.len)
		cmd_entry_put_budget(&b, &e.budget);
	/* A margin has several encodings, so compare its value. */
	cmd_entry_set_margin(&b, e.margin_ms);
	tally_assert(cmd_entry_decode(tally_buf_bytes(&b), &again) == 0 &&
		     again.margin_ms == e.margin_ms);
	memcpy(b.p + FUZZ_FORMAT_AT, in.p + FUZZ_FORMAT_AT, 4);
	fuzz_same(&b, in.p, in.len);
	ops = e.ops;
	(void)fuzz_ops(&ops, e.nops);
}

static void fuzz_txn(struct tally_bytes in)
{
	struct tally_buf b;
	struct cmd_txn t;

	if (cmd_txn_decode(in, &t))
		return;
	tally_buf_init(&b, FUZZ_MAX);
	cmd_txn_begin(&b, t.ncompare, t.nthen, t.nelse);
	tally_buf_put(&b, t.ops.p, t.ops.left);
	fuzz_same(&b, in.p, in.len);
	(void)fuzz_ops(&t.ops, t.ncompare + t.nthen + t.nelse);
}

static void fuzz_result(struct tally_bytes in)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	struct cmd_result v;
	struct tally_buf b;

	cmd_result_init(&v);
	if (cmd_result_decode(&r, &v) == 0) {
		tally_buf_init(&b, FUZZ_MAX);
		cmd_result_encode(&v, &b);
		fuzz_same(&b, in.p, in.len - r.left);
	}
	cmd_result_fini(&v);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct tally_bytes in = tally_bytes(data, size);
	struct tally_reader r = tally_reader(data, size);

	fuzz_entry(in);
	fuzz_txn(in);
	fuzz_result(in);
	(void)fuzz_ops(&r, UINT32_MAX);
	return 0;
}
