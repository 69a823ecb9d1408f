// SPDX-License-Identifier: Apache-2.0
/* Linked into tallyd with --wrap, this makes a SET of the key "bad" fail after
 * it has modified the store. The value selects the kind of failure. */
#include <config.h>

#include <errno.h>
#include <signal.h>

#include "base/thread.h"
#include "fsm/fsm_priv.h"

fsm_op_fn __real_fsm_op_set, __wrap_fsm_op_set;
int __real_fsm_history_trim(struct fsm_ctx *c);
int __wrap_fsm_history_trim(struct fsm_ctx *c);
void __real_cmd_entry_end(struct tally_buf *out, uint32_t nops);
void __wrap_cmd_entry_end(struct tally_buf *out, uint32_t nops);

static bool fails_late;

static bool selects(const struct cmd *op, const char *fault)
{
	return tally_bytes_eq(op->key, tally_bytes_str("bad")) &&
	       tally_bytes_eq(op->value, tally_bytes_str(fault));
}

static int overflow(const volatile char *previous)
{
	volatile char frame[1024] = {*previous};

	return *previous ? overflow(frame) + frame[0] : 0;
}

static void *crash(void *arg)
{
	(void)raise(SIGSEGV);
	return arg;
}

int __wrap_fsm_op_set(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	const int err = __real_fsm_op_set(c, op, r);
	pthread_t other;

	fails_late |= selects(op, "late") || selects(op, "late-batch");
	tally_assert(!selects(op, "assert"));
	store_is_in_lmdb = selects(op, "lmdb");
	if (selects(op, "crash") || selects(op, "lmdb"))
		(void)crash(NULL);
	if (selects(op, "overflow"))
		return overflow("x");
	if (selects(op, "thread") &&
	    !tally_thread_start(&other, "other", crash, NULL))
		(void)pthread_join(other, NULL);
	if (selects(op, "alloc")) {
		errno = ENOMEM;
		tally_panic(__FILE__, __LINE__, "out of memory");
	}
	if (selects(op, "error") || selects(op, "batch"))
		return TALLY_EINTERNAL;
	if (selects(op, "inconsistent"))
		return TALLY_ECORRUPT;
	if (selects(op, "enomem"))
		return TALLY_ENOMEM;
	return selects(op, "eio") ? TALLY_EIO : err;
}

/* This runs after the last command of an entry. */
int __wrap_fsm_history_trim(struct fsm_ctx *c)
{
	return fails_late ? TALLY_EINTERNAL : __real_fsm_history_trim(c);
}

/* Batching depends on timing, so put the command between two others here. The
 * entry gets another origin, because it no longer matches its proposals. */
void __wrap_cmd_entry_end(struct tally_buf *out, uint32_t nops)
{
	static const char *const keys[] = {"left", "bad", "right"};
	struct tally_buf old = *out;
	struct tally_reader r = tally_reader(
	    old.p + CMD_ENTRY_HEAD_LEN, old.len - CMD_ENTRY_HEAD_LEN);
	struct cmd op;

	tally_buf_init(out, old.limit);
	tally_buf_put(out, old.p, CMD_ENTRY_HEAD_LEN);
	while (r.left && !cmd_decode(&r, &op)) {
		if (!selects(&op, "batch") && !selects(&op, "late-batch")) {
			cmd_encode(&op, out);
			continue;
		}
		for (size_t i = 0; i < 3; i++) {
			op.key = op.idem = tally_bytes_str(keys[i]);
			cmd_encode(&op, out);
		}
		put_le64(out->p + 16, 1);
		nops += 2;
	}
	tally_buf_fini(&old);
	__real_cmd_entry_end(out, nops);
}
