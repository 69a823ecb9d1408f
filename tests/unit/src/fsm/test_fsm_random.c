// SPDX-License-Identifier: Apache-2.0
/* Compare results, changes and contents with the reference model over random
 * command sequences. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/model.h"
#include "lib/run.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/audit.h"

enum { SEQUENCES = 200, LENGTH = 300, BATCH_MAX = 4 };
static const int64_t JUMP_NS = 600000000000;
static bool is_ahead;

static struct tfsm f;
static struct model *m;
static struct gen g;
static struct cmd_result want[BATCH_MAX];
static struct tally_buf want_changes;

static void on_result(uint32_t i, struct cmd_result *r, void *arg)
{
	const struct cmd_result *w = &want[i];
	uint8_t got_attr[TALLY_ATTR_LEN], want_attr[TALLY_ATTR_LEN];
	const char *where = arg;

	RUN_MUST_MSG(r->err == w->err, "%s, operation %u: %s, wanted %s", where,
	    i, tally_err_name(r->err), tally_err_name(w->err));
	RUN_MUST_MSG(r->revision == w->revision && r->changed == w->changed &&
			 r->succeeded == w->succeeded &&
			 r->has_attr == w->has_attr,
	    "%s, operation %u: another result", where, i);
	if (w->has_attr) {
		tally_attr_encode(&r->attr, got_attr);
		tally_attr_encode(&w->attr, want_attr);
		RUN_MUST_MSG(memcmp(got_attr, want_attr, TALLY_ATTR_LEN) == 0,
		    "%s, operation %u: other attributes", where, i);
	}
	RUN_MUST_MSG(r->number == w->number && r->usage == w->usage &&
			 r->limit == w->limit && r->limited == w->limited,
	    "%s, operation %u: number %" PRId64 "/%" PRId64 ", usage %" PRIu64
	    "/%" PRIu64 ", limit %" PRIu64 "/%" PRIu64
	    ", quota %d/%d (got/wanted)",
	    where, i, r->number, w->number, r->usage, w->usage, r->limit,
	    w->limit, (int)r->limited, (int)w->limited);
	cmd_result_fini(r);
}

static void apply(struct store_txn *t, struct tally_bytes entry, char *where)
{
	RUN_MUST(fsm_apply(f.fsm, t, entry, on_result, where) == 0);
}

/* Apply one random log entry, sometimes after an aborted first attempt. */
static void run_entry(char *where)
{
	uint32_t n = 1 + gen_below(&g, BATCH_MAX);
	uint8_t first[AUDIT_DIGEST_LEN], again[AUDIT_DIGEST_LEN];
	bool twice = gen_below(&g, 8) == 0;
	uint64_t from = tfsm_state(&f).revision;
	const char *wrong, *got;
	struct store_txn *t;

	tally_buf_reset(&f.buf);
	tally_buf_reset(&want_changes);
	cmd_entry_begin(&f.buf, 1, ++f.index, f.now_ns);
	for (uint32_t i = 0; i < n; i++) {
		struct cmd op;

		gen_op(&g, &op);
		cmd_encode(&op, &f.buf);
		m->nth = (uint32_t)i;
		model_run(m, &op, f.now_ns, &want[i]);
		tally_buf_put(&want_changes, m->changes.p, m->changes.len);
	}
	cmd_entry_end(&f.buf, n);
	RUN_MUST((f.buf.err | want_changes.err) == 0);
	RUN_MUST(store_begin_write(f.store, &t) == 0);
	apply(t, tally_buf_bytes(&f.buf), where);
	if (twice) {
		audit_digest_txn(t, first);
		store_abort(t);
		RUN_MUST(store_begin_write(f.store, &t) == 0);
		apply(t, tally_buf_bytes(&f.buf), where);
		audit_digest_txn(t, again);
		RUN_MUST_MSG(memcmp(first, again, sizeof(first)) == 0,
		    "%s: executed again, it does something else", where);
	}
	wrong = gen_below(&g, 3) ? NULL : audit_txn(t);
	RUN_MUST_MSG(!wrong, "%s: %s", where, wrong);
	RUN_MUST(store_commit(t) == 0);
	f.now_ns += (int64_t)gen_below(&g, 12) * TFSM_TICK_NS;
	f.now_ns -= gen_below(&g, 20) ? 0 : 5 * TFSM_TICK_NS;
	if (gen_below(&g, 50) == 0) { /* step the clock */
		f.now_ns += is_ahead ? -JUMP_NS : JUMP_NS;
		is_ahead = !is_ahead;
	}
	tally_buf_u8(&want_changes, 0);
	got = tfsm_changes(&f, from);
	RUN_MUST_MSG(strcmp(got, (char *)want_changes.p) == 0,
	    "%s: changes %s, wanted %s", where, got, (char *)want_changes.p);
}

static void same_entry(const struct model_node *n, const struct entry *e)
{
	uint8_t got[TALLY_ATTR_LEN], wanted[TALLY_ATTR_LEN];
	struct tally_attr a;

	entry_attr(e, &a);
	tally_attr_encode(&a, got);
	tally_attr_encode(&n->a, wanted);
	RUN_MUST_MSG(memcmp(got, wanted, sizeof(got)) == 0,
	    "attributes of %s differ", n->path);
	RUN_MUST_MSG(tally_bytes_eq(e->value, tally_bytes(n->value, n->a.size)),
	    "the value of %s differs", n->path);
	for (int i = 0; i < MODEL_XATTRS; i++) {
		char name = (char)('x' + i);
		struct tally_bytes v;
		bool has =
		    entry_xattr_get(e->xattrs, tally_bytes(&name, 1), &v) == 0;

		RUN_MUST(has == n->xattr[i].is_set);
		if (has)
			RUN_MUST(tally_bytes_eq(v,
			    tally_bytes(n->xattr[i].value, n->xattr[i].len)));
	}
}

/* Compare the store's entries and counters with the model. */
static void same_content(void)
{
	static const char *const names[] = {"default", "other"};
	struct query_scope scope[2];
	struct store_txn *t;
	struct entry e;
	uint64_t n = 0;

	RUN_MUST(store_begin_read(f.store, &t) == 0);
	for (int i = 0; i < 2; i++) {
		RUN_MUST(query_scope(t, TALLY_SPACE_KEYS,
			     tally_bytes_str(names[i]), &scope[i]) == 0);
		ck_assert_uint_eq(scope[i].tenant, m->s.tenant_id[i]);
	}
	for (int i = 0; i < MODEL_NODES_MAX; i++) {
		const struct model_node *node = &m->s.nodes[i];

		if (!node->used)
			continue;
		n++;
		RUN_MUST_MSG(query_entry(t, &scope[node->tenant],
				 tally_bytes_str(node->path), &e) == 0,
		    "%s is not there", node->path);
		same_entry(node, &e);
	}
	ck_assert_uint_eq(store_state(t)->entries, n);
	ck_assert_uint_eq(store_state(t)->revision, m->s.revision);
	ck_assert_uint_eq(store_state(t)->next_ino, m->s.next_ino);
	ck_assert_int_eq(store_state(t)->clock_ns, m->s.clock_ns);
	store_abort(t);
}

static void run_sequence(uint64_t seed)
{
	char where[64];

	tfsm_open(&f);
	is_ahead = false;
	m = model_new();
	gen_init(&g, seed);
	g.peek = model_peek;
	g.arg = m;
	g.makes_links = true;
	tally_buf_init(&want_changes, 1 << 20);
	for (int i = 0; i < LENGTH; i++) {
		(void)snprintf(where, sizeof(where),
		    "TEST_SEED=%" PRIu64 ", entry %d", seed, i);
		run_entry(where);
		if (i % 30 == 29)
			same_content();
	}
	tally_buf_fini(&want_changes);
	gen_fini(&g);
	model_free(m);
	tfsm_close(&f);
}

/* $TEST_SEED runs that one sequence first. */
START_RANDOM_TEST(random_sequences_do_what_the_model_does, 1798169753)
{
	uint64_t seed = run_seed();

	for (int i = 0; i < SEQUENCES; i++)
		run_sequence(seed + (uint64_t)i);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {random_sequences_do_what_the_model_does};

	return RUN_TESTS("fsm_random", tests);
}
