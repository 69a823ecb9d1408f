// SPDX-License-Identifier: Apache-2.0
/* Tests of the linearizability checker on hand-written and random histories. */
#include <config.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "cluster/lin.h"
#include "lib/run.h"

static const struct lin_window all = {INT64_MIN, INT64_MAX};

static struct lin_history read_text(const char *text)
{
	struct tally_errmsg msg = {0};
	struct lin_history h;
	FILE *f = fmemopen((void *)(uintptr_t)text, strlen(text), "r");

	ck_assert_ptr_nonnull(f);
	ck_assert_msg(lin_read(f, &h, &msg) == 0, "%s", msg.text);
	(void)fclose(f);
	return h;
}

static enum lin_verdict verdict_of(const char *text)
{
	struct lin_history h = read_text(text);
	enum lin_verdict worst = LIN_OK, v;

	for (size_t i = 0; i < h.nparts; i++) {
		v = lin_check((const struct lin_op *const *)h.part[i].op,
		    h.part[i].nops, all);
		if (v != LIN_OK)
			worst = v;
	}
	lin_free(&h);
	return worst;
}

#define IS_OK(text) ck_assert_int_eq(verdict_of(text), LIN_OK)
#define IS_BROKEN(text) ck_assert_int_eq(verdict_of(text), LIN_BROKEN)

START_TEST(sequential_history_passes)
{
	IS_OK("1 1 0 1 ok 0 get k -\n1 2 2 3 ok 1 set k 5\n"
	      "2 1 4 5 ok 0 get k 5\n2 2 6 7 ok 2 delete k\n"
	      "1 3 8 9 ok 0 get k -\n");
}
END_TEST

START_TEST(a_stale_read_is_found)
{
	IS_BROKEN("1 1 0 1 ok 0 set k 5\n1 2 2 3 ok 0 set k 6\n"
		  "2 1 4 5 ok 0 get k 5\n");
}
END_TEST

START_TEST(a_concurrent_read_may_see_either)
{
	IS_OK("1 1 0 1 ok 0 set k 5\n1 2 2 9 ok 0 set k 6\n"
	      "2 1 4 5 ok 0 get k 5\n3 1 6 7 ok 0 get k 6\n");
	IS_BROKEN("1 1 0 1 ok 0 set k 5\n1 2 2 9 ok 0 set k 6\n"
		  "2 1 4 5 ok 0 get k 6\n3 1 6 7 ok 0 get k 5\n");
}
END_TEST

START_TEST(a_lost_write_is_found)
{
	IS_BROKEN("1 1 0 1 ok 0 set k 5\n2 1 4 5 ok 0 get k -\n");
}
END_TEST

START_TEST(unwritten_value_is_found)
{
	IS_BROKEN("1 1 0 1 ok 0 set k 5\n2 1 4 5 ok 0 get k 7\n");
}
END_TEST

START_TEST(failed_operation_has_no_effect)
{
	IS_OK("1 1 0 1 fail 0 set k 5\n2 1 4 5 ok 0 get k -\n");
	IS_BROKEN("1 1 0 1 fail 0 set k 5\n2 1 4 5 ok 0 get k 5\n");
}
END_TEST

START_TEST(unknown_outcome_applies_late_or_never)
{
	IS_OK("1 1 0 1 unknown 0 set k 5\n2 1 4 5 ok 0 get k -\n"
	      "2 2 6 7 ok 0 get k -\n");
	IS_OK("1 1 0 1 unknown 0 set k 5\n2 1 4 5 ok 0 get k -\n"
	      "2 2 6 7 ok 0 get k 5\n");
	IS_BROKEN("1 1 0 1 unknown 0 set k 5\n2 1 4 5 ok 0 get k 5\n"
		  "2 2 6 7 ok 0 get k -\n");
	IS_BROKEN("1 1 6 7 unknown 0 set k 5\n2 1 4 5 ok 0 get k 5\n");
}
END_TEST

START_TEST(unknown_outcome_applies_at_most_once)
{
	IS_OK("1 1 0 1 unknown 0 bump k 1 ?\n2 1 4 5 ok 0 get k 1\n");
	IS_BROKEN("1 1 0 1 unknown 0 bump k 1 ?\n2 1 4 5 ok 0 get k 1\n"
		  "2 2 6 7 ok 0 get k 2\n");
}
END_TEST

START_TEST(bumps_count_each)
{
	IS_OK("1 1 0 9 ok 0 bump k 2 5\n2 1 0 9 ok 0 bump k 3 3\n"
	      "3 1 10 11 ok 0 bump k -9 0\n");
	IS_BROKEN("1 1 0 9 ok 0 bump k 2 2\n2 1 0 9 ok 0 bump k 3 3\n");
}
END_TEST

START_TEST(compare_and_swap)
{
	IS_OK("1 1 0 1 ok 0 cas k 1 2 missing\n1 2 2 3 ok 0 set k 1\n"
	      "1 3 4 9 ok 0 cas k 1 2 done\n2 1 4 9 ok 0 cas k 1 3 differs\n"
	      "1 4 10 11 ok 0 get k 2\n");
	IS_BROKEN("1 2 2 3 ok 0 set k 1\n1 3 4 9 ok 0 cas k 1 2 done\n"
		  "2 1 4 9 ok 0 cas k 1 3 done\n");
	IS_BROKEN("1 2 2 3 ok 0 set k 1\n1 3 4 9 ok 0 cas k 1 2 differs\n");
	IS_BROKEN("1 3 4 9 ok 0 cas k 1 2 differs\n");
	IS_BROKEN("1 2 2 3 ok 0 set k 1\n1 3 4 9 ok 0 cas k 1 2 missing\n");
}
END_TEST

START_TEST(only_one_creates)
{
	IS_OK("1 1 0 9 ok 0 setnx k 1 done\n2 1 0 9 ok 0 setnx k 2 exists\n");
	IS_BROKEN("1 1 0 9 ok 0 setnx k 1 done\n2 1 0 9 ok 0 setnx k 2 done\n");
	IS_BROKEN("2 1 0 9 ok 0 setnx k 2 exists\n");
}
END_TEST

START_TEST(a_transaction_is_one_step)
{
	static const char seen_half[] =
	    "1 1 0 9 ok 0 txn yes if a:- then set:a:1 set:b:1 else\n"
	    "2 1 1 2 ok 0 get a 1\n2 2 3 4 ok 0 get b -\n";

	IS_BROKEN(seen_half);
	IS_OK("1 1 0 9 ok 0 txn yes if a:- then set:a:1 set:b:1 get:c:- else\n"
	      "2 1 1 2 ok 0 get b -\n2 2 3 4 ok 0 get a 1\n");
	IS_OK("1 1 0 1 ok 0 txn no if a:3 then set:a:1 else bump:b:4:4\n"
	      "1 2 2 3 ok 0 txn refused if a:3 b:4 then set:a:1 else\n"
	      "1 3 4 5 ok 0 get b 4\n");
	IS_BROKEN("1 1 0 1 ok 0 txn refused if a:- then set:a:1 else\n");
	IS_BROKEN("1 1 0 1 ok 0 txn yes if a:- then set:a:1 get:a:2 else\n");
}
END_TEST

START_TEST(unknown_transaction_is_atomic)
{
	static const char begin[] =
	    "1 1 0 1 unknown 0 txn ? if a:- then set:a:1 set:b:1 else set:b:9\n";
	char text[512];

	(void)snprintf(text, sizeof(text), "%s%s", begin,
	    "2 1 4 5 ok 0 get a 1\n2 2 6 7 ok 0 get b 1\n");
	IS_OK(text);
	(void)snprintf(text, sizeof(text), "%s%s", begin,
	    "2 0 2 3 ok 0 set a 7\n2 1 4 5 ok 0 get a 7\n"
	    "2 2 6 7 ok 0 get b 9\n");
	IS_OK(text);
	(void)snprintf(text, sizeof(text), "%s%s", begin,
	    "2 1 4 5 ok 0 get a 1\n2 2 6 7 ok 0 get b -\n");
	IS_BROKEN(text);
}
END_TEST

START_TEST(revisions_grow_in_the_order_of_changes)
{
	IS_OK("1 1 0 9 ok 8 set k 1\n2 1 0 9 ok 7 set k 2\n"
	      "2 2 10 11 ok 0 get k 1\n");
	IS_BROKEN("1 1 0 9 ok 8 set k 1\n2 1 0 9 ok 7 set k 2\n"
		  "2 2 10 11 ok 0 get k 2\n");
	IS_BROKEN("1 1 0 1 ok 8 set k 1\n2 1 2 3 ok 7 set k 2\n");
}
END_TEST

START_TEST(keys_are_independent_unless_tied)
{
	struct lin_history h =
	    read_text("1 1 0 1 ok 0 set a 1\n"
		      "1 2 0 1 ok 0 set b 1\n"
		      "1 3 0 1 ok 0 set c 1\n"
		      "1 4 0 1 ok 0 txn yes if a:1 then get:c:1 else\n");

	ck_assert_uint_eq(h.nparts, 2);
	ck_assert_uint_eq(h.part[0].nops + h.part[1].nops, 4);
	lin_free(&h);
}
END_TEST

/* Generate a sequential run whose recorded intervals overlap. */
static size_t long_history(char *out, size_t cap, unsigned nops)
{
	uint64_t random = run_seed();
	int64_t value = -1;
	size_t len = 0;

	for (unsigned i = 0; i < nops; i++) {
		unsigned client = (unsigned)(run_rand(&random) % 8);
		/* Operation i takes effect at time 10 * i. */
		long begin = 10l * i - (long)(run_rand(&random) % 40);
		long end = 10l * i + (long)(run_rand(&random) % 40);
		bool is_unknown = run_rand(&random) % 200 == 0;
		bool is_write = run_rand(&random) % 2 == 0;

		if (is_write && (!is_unknown || run_rand(&random) % 2))
			value = i;
		len += (size_t)snprintf(out + len, cap - len,
		    is_write ? "%u %u %ld %ld %s 0 set k %ld\n"
			     : "%u %u %ld %ld %s 0 get k %ld\n",
		    client, i, begin, end, is_unknown ? "unknown" : "ok",
		    is_write ? (long)i : (long)value);
		RUN_MUST(len < cap);
	}
	return len;
}

START_RANDOM_TEST(long_history_is_tractable, 1)
{
	enum { CAP = 1 << 20 };
	char *text = tally_alloc(CAP);
	size_t len = long_history(text, CAP, 6000);

	IS_OK(text);
	(void)snprintf(text + len, CAP - len, "9 1 90000 90001 ok 0 get k 1\n");
	IS_BROKEN(text);
	free(text);
}
END_TEST

START_TEST(the_smallest_part_is_shown)
{
	enum { CAP = 1 << 20 };
	const struct lin_op *kept[512];
	char *text = tally_alloc(CAP), shown[4096] = "";
	struct lin_history h;
	struct lin_window w;
	size_t n, len = 0;
	FILE *f;

	for (unsigned i = 0; i < 400; i++)
		len += (size_t)snprintf(text + len, CAP - len,
		    "1 %u %u %u ok 0 set k %u\n", i, 10 * i, 10 * i + 1, i);
	(void)snprintf(text + len, CAP - len,
	    "2 1 2555 2556 ok 0 get k 254\n2 2 2556 2557 ok 0 get k 255\n");
	h = read_text(text);
	n = lin_shrink((const struct lin_op *const *)h.part[0].op,
	    h.part[0].nops, kept, &w);
	ck_assert_uint_eq(n, 2); /* the write of 255, and the read of 254 */
	ck_assert_ptr_nonnull(strstr(kept[0]->text, "set k 255"));
	ck_assert_ptr_nonnull(strstr(kept[1]->text, "get k 254"));
	f = fmemopen(shown, sizeof(shown), "w");
	lin_explain(&h.part[0], f);
	(void)fclose(f);
	ck_assert_ptr_nonnull(strstr(shown, "2 of 402 operations"));
	ck_assert_ptr_nonnull(strstr(shown, "client 2/1 ok"));
	lin_free(&h);
	free(text);
}
END_TEST

/* Restricting the window never makes a valid history fail. */
START_RANDOM_TEST(windows_of_valid_history_pass, 1)
{
	enum { CAP = 1 << 16 };
	char *text = tally_alloc(CAP);
	struct lin_history h;

	(void)long_history(text, CAP, 150);
	h = read_text(text);
	for (long from = 0; from < 1500; from += 50)
		for (long to = from; to < 1500; to += 50)
			RUN_MUST(lin_check(
				     (const struct lin_op *const *)h.part[0].op,
				     h.part[0].nops,
				     (struct lin_window){from, to}) == LIN_OK);
	lin_free(&h);
	free(text);
}
END_TEST

/* --- Comparison with a brute-force search on an independent model */

enum { SMALL_OPS = 6, SMALL_KEYS = 2 };

/* If the steps are valid, apply them to *v. */
static bool small_steps(
    int64_t *v, const struct lin_step *step, unsigned n, bool is_known)
{
	for (unsigned i = 0; i < n; i++) {
		int64_t *x = &v[step[i].key];

		if (step[i].verb == LIN_SET)
			*x = step[i].value;
		if (step[i].verb == LIN_DELETE)
			*x = LIN_MISSING;
		if (step[i].verb == LIN_BUMP)
			*x = (*x > 0 ? *x : 0) + step[i].value;
		if ((step[i].verb == LIN_BUMP || step[i].verb == LIN_GET) &&
		    is_known && *x != step[i].seen)
			return false;
	}
	return true;
}

static bool small_fits(int64_t *v, const struct lin_op *op)
{
	bool is_known = op->outcome != LIN_UNKNOWN, holds = true;

	if (op->outcome == LIN_NOKEY)
		return v[op->step[0].key] == LIN_MISSING;
	if (op->is_cas && op->outcome == LIN_REFUSED &&
	    v[op->step[0].key] == LIN_MISSING)
		return false;
	for (unsigned i = 0; i < op->ncompare; i++)
		holds = holds && v[op->step[i].key] == op->step[i].value;
	if (is_known && holds != (op->outcome == LIN_YES))
		return false;
	if (op->outcome == LIN_REFUSED)
		return true;
	return holds ? small_steps(
			   v, op->step + op->ncompare, op->nthen, is_known)
		     : small_steps(v, op->step + op->ncompare + op->nthen,
			   op->nelse, is_known);
}

static bool small_search(
    const struct lin_op *const *op, size_t n, unsigned placed, const int64_t *v)
{
	int64_t after[SMALL_KEYS], first_end = INT64_MAX;

	for (size_t i = 0; i < n; i++)
		if (!(placed & 1u << i) && op[i]->end_ns < first_end)
			first_end = op[i]->end_ns;
	if (first_end == INT64_MAX)
		return true;
	for (size_t i = 0; i < n; i++) {
		if (placed & 1u << i || op[i]->begin_ns > first_end)
			continue;
		memcpy(after, v, sizeof(after));
		if (small_fits(after, op[i]) &&
		    small_search(op, n, placed | 1u << i, after))
			return true;
	}
	return false;
}

static const char *small_word(uint64_t *random, const char *const *words)
{
	size_t n = 0;

	while (words[n])
		n++;
	return words[run_rand(random) % n];
}

/* Generate a random operation with a random result. */
static void small_op(uint64_t *random, bool is_known, char out[256])
{
	static const char *const values[] = {"-", "1", "2", NULL};
	static const char *const numbers[] = {"1", "2", NULL};
	static const char *const keys[] = {"a", "b", NULL};
	static const char *const swapped[] = {
	    "done", "done", "differs", "missing", NULL};
	static const char *const created[] = {"done", "exists", NULL};
	static const char *const chosen[] = {
	    "yes", "yes", "no", "refused", NULL};
#define KEY small_word(random, keys)
#define VALUE small_word(random, values)
#define NUMBER small_word(random, numbers)
#define ANSWER(words) is_known ? small_word(random, words) : "?"
	switch (run_rand(random) % 7) {
	case 0:
		(void)snprintf(out, 256, "get %s %s", KEY, VALUE);
		break;
	case 1:
		(void)snprintf(out, 256, "set %s %s", KEY, NUMBER);
		break;
	case 2:
		(void)snprintf(out, 256, "delete %s", KEY);
		break;
	case 3:
		(void)snprintf(
		    out, 256, "bump %s %s %s", KEY, NUMBER, ANSWER(numbers));
		break;
	case 4:
		(void)snprintf(
		    out, 256, "setnx %s %s %s", KEY, NUMBER, ANSWER(created));
		break;
	case 5:
		(void)snprintf(out, 256, "cas %s %s %s %s", KEY, NUMBER, NUMBER,
		    ANSWER(swapped));
		break;
	default:
		(void)snprintf(out, 256,
		    "txn %s if %s:%s then set:%s:%s bump:%s:1:%s else set:%s:%s get:%s:%s",
		    ANSWER(chosen), KEY, VALUE, KEY, NUMBER, KEY,
		    ANSWER(numbers), KEY, NUMBER, KEY, ANSWER(values));
		break;
	}
#undef KEY
#undef VALUE
#undef NUMBER
#undef ANSWER
}

static void small_history(uint64_t *random, char *out, size_t cap)
{
	size_t len = 0;
	char op[256];

	/* ties the keys */
	len += (size_t)snprintf(
	    out, cap, "9 9 -2 -1 ok 0 txn yes if a:- b:- then get:a:- else\n");
	for (unsigned i = 0; i < SMALL_OPS; i++) {
		bool is_known = run_rand(random) % 4 > 0;
		unsigned begin = (unsigned)(run_rand(random) % 20);

		small_op(random, is_known, op);
		len += (size_t)snprintf(out + len, cap - len,
		    "1 %u %u %u %s 0 %s\n", i, begin,
		    begin + (unsigned)(run_rand(random) % 10),
		    is_known ? "ok" : "unknown", op);
	}
	RUN_MUST(len < cap);
}

START_RANDOM_TEST(matches_brute_force, 1)
{
	static const int64_t none[SMALL_KEYS] = {LIN_MISSING, LIN_MISSING};
	uint64_t random = run_seed();
	unsigned ok = 0, broken = 0;
	char text[4096];

	for (unsigned i = 0; i < 20000; i++) {
		const struct lin_op *const *op;
		struct lin_history h;
		enum lin_verdict v;

		small_history(&random, text, sizeof(text));
		h = read_text(text);
		RUN_MUST(h.nparts == 1);
		op = (const struct lin_op *const *)h.part[0].op;
		v = small_search(op, h.nops, 0, none) ? LIN_OK : LIN_BROKEN;
		ok += v == LIN_OK;
		broken += v == LIN_BROKEN;
		RUN_MUST_MSG(lin_check(op, h.nops, all) == v, "%s", text);
		for (int64_t from = 0; v == LIN_OK && from < 28; from += 3)
			RUN_MUST_MSG(
			    lin_check(op, h.nops,
				(struct lin_window){from, from + 9}) == LIN_OK,
			    "from %d: %s", (int)from, text);
		lin_free(&h);
	}
	ck_assert_uint_gt(ok, 500);
	ck_assert_uint_gt(broken, 500);
}
END_TEST

START_TEST(malformed_history_is_refused)
{
	static const char *const bad[] = {"1 1 0 1 ok 0 get k\n",
	    "1 1 0 1 ok 0 set k x\n", "1 1 5 1 ok 0 set k 1\n",
	    "1 1 0 1 maybe 0 set k 1\n", "1 1 0 1 ok 0 cas k 1 2 ?\n",
	    "1 1 0 1 ok 0 txn yes then set:k:1\n",
	    "1 1 0 1 ok 0 txn yes if then else\n", "1 1 0 1 ok 0 put k 1\n",
	    "1 1 0 1 ok -1 set k 1\n", "nothing\n",
	    "1 1 0 1 ok 0 txn yes if k:1:2 then get:k:1 else\n"};
	struct tally_errmsg msg;
	struct lin_history h;

	for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
		FILE *f =
		    fmemopen((void *)(uintptr_t)bad[i], strlen(bad[i]), "r");

		ck_assert_msg(
		    lin_read(f, &h, &msg) == TALLY_EINVAL, "%s", bad[i]);
		lin_free(&h);
		(void)fclose(f);
	}
}
END_TEST

/* Recorded from three nodes while a partitioned one served local reads. */
START_TEST(a_recorded_broken_read_path_is_found)
{
	FILE *f = fopen(TEST_DATA "/history-stale", "re");
	struct lin_history h;
	struct tally_errmsg msg = {0};
	size_t broken = 0;

	ck_assert_ptr_nonnull(f);
	ck_assert_msg(lin_read(f, &h, &msg) == 0, "%s", msg.text);
	(void)fclose(f);
	for (size_t i = 0; i < h.nparts; i++)
		broken += lin_check((const struct lin_op *const *)h.part[i].op,
			      h.part[i].nops, all) == LIN_BROKEN;
	ck_assert_uint_gt(broken, 0);
	lin_free(&h);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    sequential_history_passes,
	    a_stale_read_is_found,
	    a_concurrent_read_may_see_either,
	    a_lost_write_is_found,
	    unwritten_value_is_found,
	    failed_operation_has_no_effect,
	    unknown_outcome_applies_late_or_never,
	    unknown_outcome_applies_at_most_once,
	    bumps_count_each,
	    compare_and_swap,
	    only_one_creates,
	    a_transaction_is_one_step,
	    unknown_transaction_is_atomic,
	    revisions_grow_in_the_order_of_changes,
	    keys_are_independent_unless_tied,
	    long_history_is_tractable,
	    the_smallest_part_is_shown,
	    windows_of_valid_history_pass,
	    matches_brute_force,
	    malformed_history_is_refused,
	    a_recorded_broken_read_path_is_found,
	};

	return RUN_TESTS("lin", tests);
}
