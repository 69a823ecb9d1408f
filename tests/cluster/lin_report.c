// SPDX-License-Identifier: Apache-2.0
/* Shrinks a non-linearizable history to a readable counterexample by dropping
 * later operations, irrelevant earlier ones, reads and unrelated keys. */
#include <config.h>

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "cluster/lin.h"

enum {
	LIN_DROP_MAX = 200, /* limit for one-by-one shrinking */
};

static int lin_time_cmp(const void *a, const void *b)
{
	const int64_t *x = a, *y = b;

	return (*x > *y) - (*x < *y);
}

static bool lin_is_broken(
    const struct lin_op *const *ops, size_t n, struct lin_window w)
{
	return lin_check(ops, n, w) == LIN_BROKEN;
}

/* Find the shortest non-linearizable window. */
static struct lin_window lin_shrink_window(
    const struct lin_op *const *ops, size_t n)
{
	struct lin_window w = {INT64_MIN, INT64_MAX}, try;
	int64_t *end = tally_alloc((n + 1) * sizeof(*end));
	size_t lo = 0, hi, mid;

	for (size_t i = 0; i < n; i++)
		end[i] = ops[i]->end_ns;
	qsort(end, n, sizeof(*end), lin_time_cmp);
	for (hi = n; lo < hi;) { /* earliest failing end */
		mid = lo + (hi - lo) / 2;
		try = (struct lin_window){INT64_MIN, end[mid]};
		if (lin_is_broken(ops, n, try)) {
			w = try;
			hi = mid;
		} else {
			lo = mid + 1;
		}
	}
	for (lo = 0; lo < hi;) { /* latest failing start */
		mid = lo + (hi - lo) / 2;
		try = (struct lin_window){end[mid] + 1, w.to_ns};
		if (lin_is_broken(ops, n, try)) {
			w = try;
			lo = mid + 1;
		} else {
			hi = mid;
		}
	}
	free(end);
	return w;
}

static bool lin_changes_nothing(const struct lin_op *op)
{
	return op->outcome == LIN_REFUSED || op->outcome == LIN_NOKEY ||
	       lin_is_read(op);
}

/* Drop each read that the violation does not depend on. */
static size_t lin_drop_reads(
    const struct lin_op **op, size_t n, struct lin_window w)
{
	const struct lin_op *dropped;

	for (size_t i = n; i > 0 && n <= LIN_DROP_MAX; i--) {
		dropped = op[i - 1];
		if (!lin_changes_nothing(dropped))
			continue;
		memmove(&op[i - 1], &op[i], (n - i) * sizeof(*op));
		if (lin_is_broken(op, n - 1, w)) {
			n--;
			continue;
		}
		memmove(&op[i], &op[i - 1], (n - i) * sizeof(*op));
		op[i - 1] = dropped;
	}
	return n;
}

static uint64_t lin_keys(const struct lin_op *op)
{
	uint64_t keys = 0;

	for (unsigned i = 0; i < lin_nsteps(op); i++)
		keys |= (uint64_t)1 << op->step[i].key;
	return keys;
}

/* Drop operations unrelated to the one that completed last. */
static size_t lin_drop_keys(
    const struct lin_op **op, size_t n, struct lin_window w)
{
	uint64_t keys = 0, before;
	size_t kept = 0;

	for (size_t i = 0; i < n; i++)
		if (op[i]->end_ns == w.to_ns)
			keys = lin_keys(op[i]);
	do {
		before = keys;
		for (size_t i = 0; i < n; i++)
			if (lin_keys(op[i]) & keys)
				keys |= lin_keys(op[i]);
	} while (keys != before);
	for (size_t i = 0; i < n; i++)
		if (lin_keys(op[i]) & keys)
			op[kept++] = op[i];
	return kept;
}

size_t lin_shrink(const struct lin_op *const *ops, size_t n,
    const struct lin_op **out, struct lin_window *out_window)
{
	struct lin_window w = lin_shrink_window(ops, n);
	size_t kept = 0;

	for (size_t i = 0; i < n; i++)
		if (ops[i]->end_ns >= w.from_ns && ops[i]->begin_ns <= w.to_ns)
			out[kept++] = ops[i];
	*out_window = w;
	kept = lin_drop_reads(out, kept, w);
	return lin_drop_keys(out, kept, w);
}

/* The line without its times: client, number, outcome, revision, operation. */
static void lin_print(
    const struct lin_op *op, struct lin_window w, int64_t first_ns, FILE *out)
{
	char client[32] = "", number[32] = "", status[16] = "", end[32] = "?";
	int at = 0;

	(void)sscanf(
	    op->text, "%31s %31s %*s %*s %15s %n", client, number, status, &at);
	if (op->end_ns <= w.to_ns)
		(void)snprintf(end, sizeof(end), "%.3f",
		    (double)(op->end_ns - first_ns) / 1e6);
	(void)fprintf(out, "%12.3f %12s  client %s/%s %s, revision %s\n",
	    (double)(op->begin_ns - first_ns) / 1e6, end, client, number,
	    status, op->text + at);
}

void lin_explain(const struct lin_part *part, FILE *out)
{
	const struct lin_op **kept;
	struct lin_window w;
	size_t n;

	kept = tally_alloc((part->nops + 1) * sizeof(struct lin_op *));
	n = lin_shrink(
	    (const struct lin_op *const *)part->op, part->nops, kept, &w);
	(void)fprintf(out,
	    "NOT LINEARIZABLE: no order of these %zu of %zu operations gives these results.\n"
	    "%s\n"
	    "    begin ms       end ms\n",
	    n, part->nops,
	    w.from_ns == INT64_MIN
		? "Initially no key exists."
		: "Initial values are arbitrary; "
		  "operations that overlap the window's edges may or may not have taken effect.");
	for (size_t i = 0; i < n; i++)
		lin_print(kept[i], w, kept[0]->begin_ns, out);
	free(kept);
}
