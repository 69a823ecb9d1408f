/* SPDX-License-Identifier: Apache-2.0
 *
 * A linearizability checker: searches for a sequential order that explains
 * every result and respects real-time order. It uses Wing and Gong's algorithm
 * with Lowe's memoization (Concurrency and Computation 29(4), 2017), like
 * Porcupine, and also requires revisions to increase in that order.
 *
 * An operation is a guarded list of steps on numeric values. One with an
 * unknown outcome may take effect at any time after its invocation,
 * or never. */
#ifndef TALLY_TESTS_CLUSTER_LIN_H
#define TALLY_TESTS_CLUSTER_LIN_H

#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include "base/err.h"

enum {
	LIN_STEPS_MAX = 12, /* per operation */
	LIN_KEY_MAX = 63,
	LIN_KEYS_MAX = 64, /* per partition; bits in a word */
};

#define LIN_MISSING ((int64_t)-1) /* there is no such key */
#define LIN_ANY ((int64_t)-2)     /* unknown value */

enum lin_verb {
	LIN_COMPARE, /* value LIN_MISSING: must not exist */
	LIN_GET,
	LIN_SET,
	LIN_DELETE,
	LIN_BUMP,
};

struct lin_step {
	enum lin_verb verb;
	unsigned key;
	int64_t value; /* argument */
	int64_t seen;  /* result of get and bump */
};

enum lin_outcome {
	LIN_UNKNOWN,
	LIN_YES,     /* compares succeeded; "then" ran */
	LIN_NO,      /* a compare failed; "else" ran */
	LIN_REFUSED, /* a compare failed; nothing ran */
	LIN_NOKEY,   /* cas: there was no such key */
};

struct lin_op {
	int64_t begin_ns;
	int64_t end_ns;    /* INT64_MAX if the outcome is unknown */
	uint64_t revision; /* 0 = not reported */
	enum lin_outcome outcome;
	bool is_cas; /* distinguishes missing from different */
	uint8_t ncompare, nthen, nelse; /* of step[], in this order */
	struct lin_step step[LIN_STEPS_MAX];
	const char *text; /* source line, NUL-terminated */
};

static inline unsigned lin_nsteps(const struct lin_op *op)
{
	return (unsigned)op->ncompare + op->nthen + op->nelse;
}

enum lin_verdict {
	LIN_OK,
	LIN_BROKEN,
	LIN_GAVE_UP, /* LIN_MEMORY_MAX exceeded */
};

/* --- the search (lin.c) */

struct lin_window {
	int64_t from_ns; /* earlier operations are omitted */
	int64_t to_ns;   /* later outcomes count as unknown */
};

/* Check a window of a history. ops are sorted by begin_ns and use keys below
 * LIN_KEYS_MAX. A window from INT64_MIN starts with no keys. A later one starts
 * with unknown values, so it passes whenever the whole history does. */
enum lin_verdict lin_check(
    const struct lin_op *const *ops, size_t n, struct lin_window w);

/* Return true if op cannot modify any key. */
bool lin_is_read(const struct lin_op *op);

/* --- a history in a file (lin_read.c) */

/* An independent partition of the history, with its own key numbering. */
struct lin_part {
	struct lin_op **op;
	size_t nops;
	char (*key)[LIN_KEY_MAX + 1];
	size_t nkeys;
};

struct lin_history {
	char *text; /* owned; lines of ops point into it */
	struct lin_op *op;
	size_t nops;
	size_t nunknown;
	size_t nfailed; /* failed operations, omitted */
	struct lin_part *part;
	size_t nparts;
};

/* Parse a history; msg names an invalid line. Call lin_free() even on
 * failure. */
int lin_read(FILE *f, struct lin_history *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void lin_free(struct lin_history *h);

/* --- counterexamples (lin_report.c) */

/* Store a minimal non-linearizable subset of ops in out (capacity n), sorted by
 * begin_ns, and return its size. */
size_t lin_shrink(const struct lin_op *const *ops, size_t n,
    const struct lin_op **out, struct lin_window *out_window);
/* Print a minimal counterexample. */
void lin_explain(const struct lin_part *part, FILE *out);

#endif
