// SPDX-License-Identifier: Apache-2.0
/* A search for reverts, restores and applies that pass their checks, and then
 * fail or leave a wrong state. It enumerates short histories, and draws longer
 * ones. Both have few names and contents, so that different entries are often
 * equal. A history is one transaction, which is aborted at its end. Reverts are
 * also divided into the smallest batches, which must have the same result. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/clock.h"
#include "fsm/undo/undo_priv.h"
#include "lib/audit.h"
#include "unit/src/fsm/past_model.h"
#include "wire/record/stage.h"

enum {
	HISTORIES = 60,
	STEPS = 120,
	REVISIONS_MAX = 3 * STEPS + 8 * RECORDS_MAX,
	LONG_LEN = 6000, /* of a value whose changes are retained as deltas */
	TTL_MS = 3600 * 1000,
};

static struct tfsm f;
static struct store_txn *t;
static struct state states[REVISIONS_MAX], planned, atomic;
static struct tally_buf trace, items;
static struct undo_summary summary;

/* Like RUN_MUST_MSG, and print the commands that led to the failure. */
#define MUST(cond, ...) RUN_MUST_MSG((cond) || print_trace(), __VA_ARGS__)
#define TEXT(bytes) (int)(bytes).len, (bytes).len ? (const char *)(bytes).p : ""

static bool print_trace(void)
{
	(void)fwrite(trace.p, 1, trace.len, stderr);
	return false;
}

static void on_open(void)
{
	tfsm_open(&f);
	tally_buf_init(&trace, SIZE_MAX);
	tally_buf_init(&items, SIZE_MAX);
	tally_buf_init(&planned.bytes, SIZE_MAX);
	tally_buf_init(&atomic.bytes, SIZE_MAX);
	for (size_t i = 0; i < REVISIONS_MAX; i++)
		tally_buf_init(&states[i].bytes, SIZE_MAX);
}

static void on_close(void)
{
	store_abort(t);
	t = NULL;
	for (size_t i = 0; i < REVISIONS_MAX; i++)
		tally_buf_fini(&states[i].bytes);
	tally_buf_fini(&planned.bytes);
	tally_buf_fini(&atomic.bytes);
	tally_buf_fini(&items);
	tally_buf_fini(&trace);
	tfsm_close(&f);
}

/* --- states */

static uint64_t revision(void)
{
	return store_state(t)->revision;
}

static struct state *now(void)
{
	RUN_MUST(revision() < REVISIONS_MAX);
	return &states[revision()];
}

/* Fill in the records from the items in s->bytes. */
static void state_index(struct state *s)
{
	struct tally_reader in = tally_reader(s->bytes.p, s->bytes.len);

	for (s->count = 0; in.left; s->count++) {
		struct record *r = &s->records[s->count];

		RUN_MUST(s->count < RECORDS_MAX);
		r->key = rd_bytes(&in, rd_le16(&in));
		r->raw = rd_bytes(&in, rd_le32(&in));
		MUST(!entry_decode(r->raw, &r->e), "a record is malformed");
	}
	s->is_known = true;
}

static void state_copy(struct state *s)
{
	struct tally_bytes key, raw;
	struct store_iter *it;

	tally_buf_reset(&s->bytes);
	RUN_MUST(!store_iter_open(t, STORE_ENTRY, &it));
	for (int err = store_iter_first(it, &key, &raw); !err;
	     err = store_iter_next(it, &key, &raw))
		stage_item_put(&s->bytes, key, raw);
	store_iter_close(it);
	state_index(s);
}

static bool is_within(const struct record *r, struct tally_bytes top)
{
	return tally_path_within(entry_key_path(r->key), top);
}

/* Check that b has the entries of a within top, and optionally their links. */
static void must_include(const struct state *a, const struct state *b,
    struct tally_bytes top, bool with_links)
{
	for (const struct record *r = a->records; r < a->records + a->count;
	     r++) {
		const struct tally_bytes path = entry_key_path(r->key);
		const struct entry *e = find(b, r->key);

		if (!is_within(r, top))
			continue;
		MUST(e && stage_entry_eq(e, &r->e), "\"%.*s\" differs from %s",
		    TEXT(path), with_links ? "the past" : "the plan");
		for (const struct record *o = a->records; with_links && o < r;
		     o++)
			MUST(!is_within(o, top) || o->e.ino != r->e.ino ||
				 ino_of(b, o->key) == e->ino,
			    "\"%.*s\" has the wrong links", TEXT(path));
	}
}

static void must_be(
    const struct state *s, struct tally_bytes top, bool with_links)
{
	must_include(s, now(), top, with_links);
	must_include(now(), s, top, with_links);
}

/* --- commands */

static void begin_history(void)
{
	store_abort(t);
	RUN_MUST(!store_begin_write(f.store, &t));
	tally_buf_reset(&trace);
	f.now_ns = TFSM_START_NS;
	for (size_t i = 0; i < REVISIONS_MAX; i++)
		states[i].is_known = false;
	state_copy(now());
}

static void on_result(uint32_t op, struct cmd_result *r, void *arg)
{
	(void)op;
	(void)arg;
	cmd_result_fini(&f.r);
	f.r = *r;
}

static void trace_batch(struct tally_bytes list)
{
	struct tally_reader in = tally_reader(list.p, list.len);
	struct tally_bytes kept;
	struct undo_item i;

	while (in.left && undo_batch_take(&in, &i, &kept))
		tally_buf_printf(&trace, " [%.*s@%" PRIu64 "]",
		    TEXT(entry_key_path(i.key)), i.target);
}

static int run(struct cmd op)
{
	const uint64_t before = revision();
	const size_t trace_len = trace.len;
	const bool is_undo = op.type == CMD_REVERT || op.type == CMD_RESTORE ||
			     op.type == CMD_RESTORE_COMMIT;
	const struct cmd_target to =
	    cmd_has(op.type, CMD_T_TARGET) ? op.to : (struct cmd_target){0};
	int err;

	tally_buf_printf(&trace,
	    "%" PRIu64
	    ": %s %d:%.*s %.*s exchange=%d mask=%#x caller=%#x policy=%" PRIu32
	    " revision=%" PRIu64,
	    before + 1, cmd_name(op.type), op.space, TEXT(op.key), TEXT(to.key),
	    to.is_exchange, op.type == CMD_SETATTR ? op.setattr.mask : 0,
	    op.caller.flags, is_undo ? op.undo.policy : 0,
	    is_undo ? op.undo.revision : 0);
	for (size_t at = 0; op.type == CMD_REVERT && at < op.undo.ranges.len;
	     at += UNDO_RANGE_LEN)
		tally_buf_printf(&trace, " %" PRIu64 "-%" PRIu64,
		    get_le64(op.undo.ranges.p + at),
		    get_le64(op.undo.ranges.p + at + 8));
	if (op.type == CMD_REVERT && op.undo.batch.totals.len)
		trace_batch(op.undo.batch.items);
	tally_buf_str(&trace, "\n");
	err = fsm_apply(f.fsm, t, tfsm_pack(&f, &op, 1), on_result, NULL);
	MUST(
	    !err, "the command would stop every node: %s", tally_err_name(err));
	if (revision() > before + 1) /* an expiry came first */
		now()[-1].is_known = false;
	if (revision() != before)
		state_copy(now());
	else if (f.r.err || cmd_has(op.type, CMD_T_REMOVES))
		trace.len = trace_len;
	return f.r.err;
}

/* Run a command that has a plan. Returns true if that was accepted. */
static bool commit(struct cmd op)
{
	const char *wrong;

	if (run(op))
		return false;
	RUN_MUST(!undo_summary_decode(tally_buf_bytes(&f.r.data), &summary));
	wrong = undo_changes(&summary) ? audit_txn(t) : NULL;
	MUST(!wrong, "%s", wrong);
	return true;
}

/* Compute the state that a plan promises. */
static void predict(struct undo_plan *p)
{
	const struct undo_item *const end = p->items + p->count;

	tally_buf_reset(&planned.bytes);
	for (size_t n = 0; n < now()->count; n++) {
		const struct record *r = &now()->records[n];
		bool stays = true;

		for (const struct undo_item *i = p->items; i < end; i++)
			if (undo_applies(i) && tally_bytes_eq(i->key, r->key))
				stays = false;
		if (stays)
			stage_item_put(&planned.bytes, r->key, r->raw);
	}
	for (const struct undo_item *i = p->items; i < end; i++) {
		struct entry e;

		if (!undo_applies(i) || !i->kind_wanted)
			continue;
		MUST(!undo_target(p, i, &e), "a target cannot be read");
		tally_buf_reset(&items);
		entry_encode(&e, &items);
		stage_item_put(&planned.bytes, i->key, tally_buf_bytes(&items));
	}
	state_index(&planned);
}

static bool is_complete(void)
{
	return !summary.n[UNDO_F_CONFLICTS] && !summary.n[UNDO_F_EXPIRED];
}

static bool has_only_full_directories(const struct undo_plan *p)
{
	for (const struct undo_item *i = p->items; i < p->items + p->count; i++)
		if (i->conflict && i->conflict != UNDO_NOT_EMPTY)
			return false;
	return p->summary.n[UNDO_F_CONFLICTS] && !p->summary.n[UNDO_F_EXPIRED];
}

/* What may happen after a batch. It returns true to interrupt the revert. */
typedef bool between_fn(void);

static bool go_on(void)
{
	return false;
}

static bool run_batches(struct cmd op, const struct undo_plan *p,
    struct undo_summary totals, between_fn *between);

/* Plan op as the daemon does if it is small. */
static void preview(const struct cmd *op, struct undo_plan *out)
{
	const uint32_t entries = op->type == CMD_REVERT ? 10000 : 0;
	const int err =
	    undo_plan_preview(t, op, f.now_ns / NS_PER_MS, UINT64_MAX,
		(struct undo_opts){
		    .atomic_entries = entries, .batch_entries = entries},
		out);

	MUST(!err, "planning fails: %s", tally_err_name(err));
}

/* Like commit, in the form that the preview p has chosen. */
static bool commit_plan(struct cmd op, const struct undo_plan *p)
{
	/* The daemon would send nothing, and the command might be accepted. */
	if (undo_is_refused(p) &&
	    (p->needs_batch || p->views[0].has_withheld)) {
		summary = p->summary;
		f.r.changed = false;
		tally_buf_reset(&f.r.data);
		undo_summary_encode(&summary, &f.r.data);
		return false;
	}
	if (!undo_batches(p))
		return commit(op);
	return run_batches(op, p,
	    (struct undo_summary){
		.n = {[UNDO_F_CONFLICTS] = p->summary.n[UNDO_F_CONFLICTS],
		    [UNDO_F_EXPIRED] = p->summary.n[UNDO_F_EXPIRED]}},
	    go_on);
}

/* Run a revert or restore, which must do what its preview says. Unless it omits
 * something, its scope must then equal goal, which may be NULL. */
static void undo(struct cmd op, const struct state *goal)
{
	const uint64_t before = revision();
	struct undo_plan p;
	bool has_gaps, has_items, is_accepted;

	preview(&op, &p);
	has_gaps = p.gaps.len;
	has_items = p.count;
	MUST(!goal || has_gaps || !has_only_full_directories(&p),
	    "a directory is not empty, although all later changes are undone");
	if (has_items && !p.summary.n[UNDO_F_PROBLEM])
		predict(&p);
	is_accepted = commit_plan(op, &p);
	undo_plan_fini(&p);
	/* An expiry may precede the command and outdate the preview. */
	if (!is_accepted || revision() != before + f.r.changed)
		return;
	MUST(!p.summary.n[UNDO_F_PROBLEM], "only the preview is refused");
	if (has_items)
		must_be(&planned, tally_bytes_str(""), false);
	if (goal && goal->is_known && !has_gaps && is_complete())
		must_be(goal, op.key, true);
}

/* Select the revisions from first on that have a bit in the set. The command is
 * valid until the next call. */
static struct cmd revert_op(const char *top, uint64_t first, uint8_t set)
{
	static uint8_t ranges[8 * UNDO_RANGE_LEN];
	struct cmd op = tfsm_op(CMD_REVERT, top);
	size_t len = 0;

	for (; set && first <= revision(); set >>= 1, first++) {
		if (!(set & 1))
			continue;
		put_le64(ranges + len, first);
		put_le64(ranges + len + 8, first);
		len += UNDO_RANGE_LEN;
	}
	op.undo.ranges = tally_bytes(ranges, len);
	op.undo.last = UINT64_MAX;
	return op;
}

static struct cmd restore_op(const char *top, uint64_t point)
{
	struct cmd op = tfsm_op(CMD_RESTORE, top);

	op.undo.revision = point;
	return op;
}

/* Give an entry a fixed modification time, as "cp -p" or tar would. */
static struct cmd touch_op(const char *path)
{
	struct cmd op = tfsm_op(CMD_SETATTR, path);

	op.setattr.mask = CMD_M_MTIME;
	op.setattr.mtime_ns = 1;
	return op;
}

/* --- changes */

static const char *const names[] = {
    "a", "b", "f", "g", "a/a", "b/a", "a/b", "a/a/a"};

static const struct verb {
	enum cmd_type type;
	bool is_exchange;
} verbs[] = {{CMD_SET, 0}, {CMD_MKDIR, 0}, {CMD_SYMLINK, 0}, {CMD_DELETE, 0},
    {CMD_RMDIR, 0}, {CMD_LINK, 0}, {CMD_RENAME, 0}, {CMD_RENAME, true}};

enum {
	NAMES = sizeof(names) / sizeof(*names),
	VERBS = sizeof(verbs) / sizeof(*verbs)
};

static struct cmd change_op(struct verb verb, const char *path, const char *to)
{
	struct cmd op = tfsm_op(verb.type, path);

	op.mode = 0777;
	if (op.type == CMD_SET || op.type == CMD_SYMLINK)
		op.value = tally_bytes_str("x");
	if (cmd_has(op.type, CMD_T_TARGET))
		op.to = (struct cmd_target){.key = tally_bytes_str(to),
		    .is_exchange = verb.is_exchange};
	return op;
}

/* --- batches */

static bool interrupt(void)
{
	return true;
}

static uint64_t divided_count; /* of plans with several batches */

/* Run the batches of p as the daemon does. Returns true if all have run. */
static bool run_batches(struct cmd op, const struct undo_plan *p,
    struct undo_summary totals, between_fn *between)
{
	const struct undo_batch *all = (const void *)p->batches.p;
	struct tally_buf encoded = tally_buf(SIZE_MAX);
	bool goes_on = true;

	if (!op.undo.batch.base)
		op.undo.batch.base = revision();
	op.undo.batch.planned = revision();
	op.undo.last = MIN(op.undo.last, op.undo.batch.base);
	divided_count += undo_batches(p) > 1;
	for (size_t i = 0, at = 0; goes_on && i < undo_batches(p); i++) {
		tally_buf_reset(&encoded);
		undo_summary_encode(&totals, &encoded);
		op.undo.batch.totals = tally_buf_bytes(&encoded);
		op.undo.batch.first = totals.n[UNDO_F_FIRST_BATCH];
		op.undo.batch.items = tally_bytes(
		    all[i].end ? p->batch_items.p + at : NULL, all[i].end - at);
		op.undo.batch.has_more = i + 1 < undo_batches(p);
		at = all[i].end;
		goes_on = commit(op);
		totals = summary;
		if (goes_on && op.undo.batch.has_more && f.r.changed &&
		    between())
			goes_on = false;
	}
	tally_buf_fini(&encoded);
	return goes_on;
}

/* Revert in batches, resuming as often as necessary. Returns false if it is
 * refused, and the summary then says why. */
static bool revert_in_batches(struct cmd op, between_fn *between)
{
	const struct undo_opts opts = {.atomic_entries = 1, .batch_entries = 1};
	bool is_done = false;

	while (!is_done) {
		struct undo_summary totals = {0};
		struct cmd_result record;
		struct cmd saved;
		struct undo_plan p;

		cmd_result_init(&record);
		if (!undo_unfinished_get(
			t, &op, false, f.now_ns, &record, &saved)) {
			op.undo.last = saved.undo.last;
			op.undo.batch.base = saved.undo.batch.base;
			RUN_MUST(!undo_summary_decode(
			    saved.undo.batch.totals, &totals));
			op.undo.batch.first = totals.n[UNDO_F_FIRST_BATCH];
			tally_buf_str(&trace, "resumed\n");
		}
		cmd_result_fini(&record);
		RUN_MUST(!undo_plan_preview(
		    t, &op, f.now_ns / NS_PER_MS, UINT64_MAX, opts, &p));
		summary = p.summary;
		if (!undo_is_refused(&p))
			is_done = undo_batches(&p)
				      ? run_batches(op, &p, totals, between)
				      : commit(op);
		undo_plan_fini(&p);
		if (summary.n[UNDO_F_PROBLEM])
			return false;
		if (f.r.err) {
			RUN_MUST(!undo_summary_decode(
			    tally_buf_bytes(&f.r.data), &summary));
			return false;
		}
	}
	return true;
}

/* Copy s without its automatic directories. Which of its records such a
 * directory gets, if any, depends on the order in which its entries change. */
static void copy_explicit(const struct state *s, struct state *out)
{
	tally_buf_reset(&out->bytes);
	for (const struct record *r = s->records; r < s->records + s->count;
	     r++)
		if (!r->e.is_automatic)
			stage_item_put(&out->bytes, r->key, r->raw);
	state_index(out);
}

static void must_be_like(const struct state *goal, bool with_links)
{
	struct state a = {.bytes = tally_buf(SIZE_MAX)}, b = a;

	copy_explicit(goal, &a);
	copy_explicit(now(), &b);
	must_include(&a, &b, tally_bytes_str(""), with_links);
	must_include(&b, &a, tally_bytes_str(""), false);
	tally_buf_fini(&a.bytes);
	tally_buf_fini(&b.bytes);
}

/* A resumed revert may find the start of its ranges trimmed from a tiny
 * history, or give an implicit directory a record. */
static bool may_stop_resumed(void)
{
	const uint64_t problem = summary.n[UNDO_F_PROBLEM];

	return problem == UNDO_OUT_OF_RANGE || problem == UNDO_OVER_QUOTA ||
	       problem == UNDO_UNRECOVERABLE;
}

/* A name that was changed later, but is equal to its target, has no conflict. A
 * resumed revert does not know that it has linked it, and may link it anew. */
static bool may_link_twice(const struct cmd *op)
{
	struct undo_plan p;
	bool may = false;

	RUN_MUST(!undo_plan_make(t, op, f.now_ns / NS_PER_MS, UINT64_MAX, &p));
	for (const struct undo_item *i = p.items; i < p.items + p.count; i++)
		may |= i->flags & UNDO_OVERTAKEN && i->flags & UNDO_LINKED;
	undo_plan_fini(&p);
	return may;
}

/* Batches also need room for the states in between. */
static bool lacks_room(void)
{
	return summary.n[UNDO_F_PROBLEM] == UNDO_OVER_QUOTA ||
	       summary.n[UNDO_F_PROBLEM] == UNDO_UNRECOVERABLE;
}

/* Batches must end as the atomic revert does. If that is refused, none runs. */
static void try_batches(
    struct cmd op, const struct state *goal, between_fn *between)
{
	const uint64_t before = revision();
	const size_t trace_len = trace.len;
	const bool knows_links = between == go_on || !may_link_twice(&op);
	bool is_accepted, has_expired, has_skipped, is_whole;
	struct undo_plan p;

	RUN_MUST(!store_savepoint(t));
	preview(&op, &p);
	is_accepted = commit_plan(op, &p);
	is_whole = !p.gaps.len && is_complete();
	undo_plan_fini(&p);
	has_expired = revision() != before + f.r.changed;
	has_skipped = summary.n[UNDO_F_CONFLICTS];
	state_copy(&atomic);
	store_rollback(t);
	trace.len = trace_len;
	if (has_expired)
		return;
	RUN_MUST(!store_savepoint(t));
	f.r.err = 0;
	if (revert_in_batches(op, between)) {
		MUST(is_accepted, "only the atomic revert is refused");
		/* A batch does not know of the names that are skipped. */
		must_be_like(&atomic, knows_links && !has_skipped);
		if (goal && is_whole)
			must_be(goal, op.key, knows_links);
	} else if (between == go_on || !may_stop_resumed()) {
		MUST((!is_accepted || lacks_room()) && revision() == before,
		    "the batches are refused: problem %" PRIu64
		    ", conflict %" PRIu64 " of \"%.*s\"",
		    summary.n[UNDO_F_PROBLEM], summary.n[UNDO_F_CONFLICT],
		    summary.path_len, (const char *)summary.path);
	}
	store_rollback(t);
	trace.len = trace_len;
}

/* --- all short histories */

enum { SHORT_NAMES = 5, SHORT_MAX = 3 };

/* Begin a history with these commands. Returns true if each makes a change. */
static bool replay(const struct cmd *ops, unsigned count)
{
	begin_history();
	for (unsigned i = 0; i < count; i++)
		if (run(ops[i]) || !f.r.changed)
			return false;
	return true;
}

/* Like undo, and discard the changes. */
static void try_undo(struct cmd op, const struct state *goal)
{
	const size_t trace_len = trace.len;

	if (op.type == CMD_REVERT && !op.undo.saved_revision) {
		try_batches(op, goal, go_on);
		try_batches(op, goal, interrupt);
	}
	RUN_MUST(!store_savepoint(t));
	undo(op, goal);
	store_rollback(t);
	trace.len = trace_len;
}

static void try_every_undo(unsigned count)
{
	const uint64_t point = revision() - count;
	const unsigned all = (1U << count) - 1;
	/* Scopes would make the longest histories take minutes. */
	const unsigned scopes = count < SHORT_MAX ? SHORT_NAMES : 0;

	for (unsigned top = 0; top <= scopes; top++) {
		const char *path = top ? names[top - 1] : "";

		try_undo(restore_op(path, point), &states[point]);
		for (unsigned set = 1; set <= all; set++) {
			struct cmd op =
			    revert_op(path, point + 1, (uint8_t)set);

			/* The policies differ only if there is a conflict. */
			try_undo(
			    op, set == all && !top ? &states[point] : NULL);
			RUN_MUST(!undo_summary_decode(
			    tally_buf_bytes(&f.r.data), &summary));
			if (!summary.n[UNDO_F_CONFLICTS])
				continue;
			for (op.undo.policy = UNDO_FORCE;
			     op.undo.policy <= UNDO_SKIP; op.undo.policy++)
				try_undo(op, NULL);
		}
	}
}

static void extend(struct cmd *ops, unsigned count, unsigned max)
{
	for (unsigned n = 0; n < VERBS * SHORT_NAMES * SHORT_NAMES; n++) {
		const struct verb verb = verbs[n % VERBS];
		const unsigned from = n / VERBS % SHORT_NAMES,
			       to = n / VERBS / SHORT_NAMES;

		if ((to && !cmd_has(verb.type, CMD_T_TARGET)) ||
		    (verb.is_exchange && to < from))
			continue;
		ops[count] = change_op(verb, names[from], names[to]);
		ops[count].caller.flags = CMD_CALLER_OWNS_PARENTS;
		if (!replay(ops, count + 1))
			continue;
		try_every_undo(count + 1);
		if (count + 1 < max)
			extend(ops, count + 1, max);
	}
}

/* They all start with two equal directories and two equal files. */
START_TEST(every_undo_of_every_short_history_is_right)
{
	const struct cmd start[] = {tfsm_op(CMD_MKDIR, "a"),
	    tfsm_op(CMD_MKDIR, "b"), tfsm_op(CMD_SET, "f"),
	    tfsm_op(CMD_SET, "g"), touch_op("f"), touch_op("g")};
	struct cmd ops[SHORT_MAX];

	for (size_t i = 0; i < sizeof(start) / sizeof(*start); i++)
		ck_assert_int_eq(tfsm_run(&f, &start[i]), 0);
	extend(ops, 0, run_is_full() ? SHORT_MAX : SHORT_MAX - 1);
	ck_assert_uint_gt(divided_count, 100);
}
END_TEST

/* --- random histories */

/* Each history uses only some features, since they obstruct each other. */
enum feature {
	BLOBS,
	BOTH_SPACES,
	LONG_VALUES,
	CHOSEN_INODES,
	EXPIRY,
	LOCKS,
	USERS,
	LIMITS,
	GAPS,
	SMALL_HISTORY,
	PRIVACY,
	DIRECTORIES, /* few renames, and many attributes of directories */
	FEATURES
};

static uint64_t seed;
static bool uses[FEATURES];
static unsigned first_name, name_count;

static unsigned pick(uint64_t n)
{
	return (unsigned)((run_rand(&seed) >> 32) % n);
}

static bool sometimes(enum feature feature, unsigned one_in)
{
	return uses[feature] && !pick(one_in);
}

static const char *random_name(void)
{
	return names[(first_name + pick(name_count)) % NAMES];
}

static uint8_t random_space(void)
{
	return uses[BLOBS] != sometimes(BOTH_SPACES, 2) ? TALLY_SPACE_BLOBS
							: TALLY_SPACE_KEYS;
}

static void random_caller(struct cmd *op)
{
	op->caller.flags = pick(2) ? CMD_CALLER_OWNS_PARENTS : 0;
	if (!sometimes(USERS, 2))
		return;
	op->uid = op->gid = op->caller.uid = op->caller.gid = USER;
	op->caller.flags |= CMD_CALLER_UNPRIVILEGED | CMD_CALLER_CHECK_MODES |
			    CMD_CALLER_OWNS_STORE;
}

/* A key may hold a list of chunks too, and then looks equal to a blob. */
static struct tally_bytes random_value(uint8_t space)
{
	uint8_t bytes[LONG_LEN] = {0};
	const uint32_t chunks = uses[LONG_VALUES] ? 4 : 1;

	bytes[0] = !pick(3);
	tally_buf_reset(&items);
	if (space == TALLY_SPACE_KEYS && uses[LONG_VALUES])
		tally_buf_put(&items, bytes, sizeof(bytes));
	else
		blob_list_encode(
		    &(struct blob_list){
			chunks > 1 ? (uint64_t)chunks * BLOB_CHUNK : 10, chunks,
			bytes},
		    &items);
	return tally_buf_bytes(&items);
}

/* Returns false if the change is refused. */
static bool try_change(struct verb verb)
{
	const char *path = random_name(), *to = random_name();
	struct cmd op = change_op(verb, path, to), touch = touch_op(path);

	if (verb.type == CMD_SETATTR) {
		op = tfsm_op(CMD_SETATTR, pick(8) ? path : "");
		op.setattr.mask = sometimes(EXPIRY, 2) ? CMD_M_TTL : CMD_M_MODE;
		op.mode = pick(2) ? 0777 : 02755;
		if (sometimes(PRIVACY, 2))
			op.mode = 0700;
		if (sometimes(USERS, 4))
			op.setattr.mask |= CMD_M_UID;
	} else if (verb.type == CMD_SETXATTR) {
		op.xattr = (struct cmd_xattr){.name = tally_bytes_str("user.a"),
		    .value = tally_bytes_str("x"),
		    .removes = !pick(3)};
	}
	/* Files go deep, and attributes to the directories above them. */
	if (uses[DIRECTORIES] && pick(4)) {
		static const char *const files[] = {"a/a/a", "a/a/b", "a/b"};
		const bool is_file =
		    op.type == CMD_SET || op.type == CMD_DELETE;

		touch.key = op.key = tally_bytes_str(
		    is_file ? files[pick(3)] : names[4 * pick(2)]);
	}
	touch.space = op.space = random_space();
	random_caller(&op);
	op.ttl_ms = sometimes(EXPIRY, 3) ? TTL_MS : 0;
	if (op.type == CMD_SET) {
		op.value = random_value(op.space);
		op.new_ino =
		    uses[CHOSEN_INODES] ? tally_ino_from_seed(pick(3)) : 0;
	}
	if (run(op) || !f.r.changed)
		return false;
	if (op.value.len && pick(8))
		(void)run(touch);
	return true;
}

/* Most names do not suit a verb, so insist on it. Otherwise links and renames
 * would be rare. */
static void random_change(void)
{
	static const struct verb more[] = {{CMD_SETATTR, 0}, {CMD_SET, 0},
	    {CMD_MKDIR, 0}, {CMD_LINK, 0}, {CMD_RENAME, 0}, {CMD_RENAME, 0}};
	static const enum cmd_type nested[] = {CMD_SET, CMD_SET, CMD_DELETE,
	    CMD_DELETE, CMD_RMDIR, CMD_SETATTR, CMD_SETXATTR};
	const unsigned n = pick(VERBS + sizeof(more) / sizeof(*more));
	struct verb verb = n < VERBS ? verbs[n] : more[n - VERBS];

	if (uses[DIRECTORIES] && pick(8))
		verb = (struct verb){
		    .type = nested[pick(sizeof(nested) / sizeof(*nested))]};
	for (int i = 0; i < 8; i++)
		if (try_change(verb))
			return;
}

/* Change the conditions under which a plan is made. */
static void random_condition(void)
{
	const uint64_t quota = pick(6);
	struct cmd op = tfsm_op(CMD_EXPIRE, "");

	if (sometimes(EXPIRY, 3)) {
		tfsm_sleep_ms(&f, TTL_MS);
		op.expire.max_entries = 1;
	} else if (sometimes(LOCKS, 3)) {
		op = tfsm_op(CMD_LOCK, random_name());
		op.space = random_space();
		op.lock.session.lease_ms = TTL_MS;
	} else if (sometimes(LIMITS, 3)) {
		op.type = CMD_LIMITS;
		op.limits.mask = 1 << QUOTA_ENTRIES;
		op.limits.max[QUOTA_ENTRIES] = quota;
	} else if (sometimes(GAPS, 3)) {
		op = tfsm_op(CMD_HISTORY_GAP, random_name());
		op.history_gap.action = pick(HISTORY_INCLUDE + 1);
	} else if (uses[SMALL_HISTORY]) {
		op.type = CMD_HISTORY_LIMITS;
		op.history_limits.sets_bytes = true;
		op.history_limits.max_bytes =
		    pick(4) ? 1000 * pick(10) : 1 << 30;
	} else {
		return;
	}
	(void)run(op);
}

static int on_compare_records(const void *a, const void *b)
{
	return tally_bytes_cmp(
	    ((const struct record *)a)->key, ((const struct record *)b)->key);
}

/* Make the items that turn the scope of op into goal. */
static struct tally_bytes items_for(
    const struct cmd *op, const struct state *goal)
{
	struct record all[2 * RECORDS_MAX];
	size_t count = goal->count;

	memcpy(all, goal->records, count * sizeof(*all));
	for (size_t i = 0; i < now()->count; i++)
		if (!find(goal, now()->records[i].key))
			all[count++] =
			    (struct record){.key = now()->records[i].key};
	qsort(all, count, sizeof(*all), on_compare_records);
	tally_buf_reset(&items);
	for (const struct record *r = all; r < all + count; r++)
		/* The client of an apply can omit any item. */
		if (r->key.p[0] == op->space && is_within(r, op->key) &&
		    (op->type != CMD_TREE_COMMIT || pick(5)))
			stage_item_put(&items, entry_key_path(r->key), r->raw);
	return tally_buf_bytes(&items);
}

static void restore_from_backup(struct cmd op, const struct state *goal)
{
	uint8_t digest[STAGE_DIGEST_LEN];

	op.undo.tree.id = 1;
	op.undo.tree.parts = 0;
	for (; op.undo.tree.parts < 2; op.undo.tree.parts++) {
		struct cmd stage = op;

		stage.space =
		    op.undo.tree.parts ? TALLY_SPACE_BLOBS : TALLY_SPACE_KEYS;
		stage.undo.tree.items = items_for(&stage, goal);
		stage.type = CMD_TREE_STAGE;
		stage.undo.tree.is_for_restore = true;
		RUN_MUST(!run(stage));
	}
	RUN_MUST(!undo_scope_digest(t, &op, f.now_ns / NS_PER_MS, digest));
	/* The digest does not cover an expired entry that is moved in. */
	if (pick(2) && !uses[EXPIRY])
		random_change();
	op.type = CMD_RESTORE_COMMIT;
	op.undo.tree.digest = tally_bytes(digest, sizeof(digest));
	if (commit(op) && is_complete())
		must_be(goal, op.key, true);
	op.type = CMD_TREE_DISCARD;
	RUN_MUST(!run(op));
}

static void random_apply(const struct state *goal)
{
	struct cmd op = tfsm_op(CMD_TREE_COMMIT, random_name());
	uint8_t digest[STAGE_DIGEST_LEN] = {0};

	op.space = random_space();
	random_caller(&op);
	for (size_t i = 0; i < now()->count; i++) {
		const struct record *r = &now()->records[i];

		if (r->key.p[0] == op.space && is_within(r, op.key) &&
		    !entry_is_expired(&r->e, f.now_ns / NS_PER_MS))
			stage_digest_add(digest, entry_key_path(r->key), &r->e);
	}
	op.undo.tree.digest = tally_bytes(digest, sizeof(digest));
	op.undo.tree.items = items_for(&op, goal);
	(void)commit(op);
}

/* The paths that others have written since the batches began. */
static struct tally_buf foreign_keys;

static bool has_kept(struct tally_bytes key)
{
	const struct entry *was = find(&atomic, key), *is = find(now(), key);

	/* An automatic directory comes and goes with its entries, and any
	 * returns with one. */
	if (was ? was->is_automatic : is && is->kind == TALLY_KIND_DIR)
		return true;
	return was && is ? stage_entry_eq(was, is) : was == is;
}

static void must_keep_foreign(void)
{
	struct tally_reader in = tally_reader(foreign_keys.p, foreign_keys.len);
	struct tally_bytes key, unused;

	while (in.left && stage_keyed_take(&in, &key, &unused))
		MUST(has_kept(key), "a batch has overwritten \"%.*s\"",
		    TEXT(entry_key_path(key)));
}

/* Note the keys of a that differ from b, unless they are as in base. */
static void note_foreign(
    const struct state *a, const struct state *b, const struct state *base)
{
	for (const struct record *r = a->records; r < a->records + a->count;
	     r++) {
		const struct entry *other = find(b, r->key);
		const struct entry *was = find(base, r->key),
				   *is = find(now(), r->key);

		if ((!other || !stage_entry_eq(other, &r->e)) &&
		    (was && is ? !stage_entry_eq(was, is) : was != is))
			stage_item_put(
			    &foreign_keys, r->key, tally_bytes("", 0));
	}
}

static uint64_t base_revision;

/* Make one change as another client, and sometimes interrupt. */
static bool meddle(void)
{
	const struct state *before = now();

	must_keep_foreign();
	if (!foreign_keys.len && revision() < 3 * STEPS &&
	    now()->count < RECORDS_MAX / 2) {
		random_change();
		f.r.err = 0;
		note_foreign(before, now(), &states[base_revision]);
		note_foreign(now(), before, &states[base_revision]);
		state_copy(&atomic);
	}
	return !pick(3);
}

/* No batch may overwrite what is written meanwhile, even with UNDO_FORCE. */
static void revert_in_company(struct cmd op)
{
	foreign_keys = tally_buf(SIZE_MAX);
	base_revision = revision();
	op.undo.saved_revision = 0;
	f.r.err = 0;
	if (!revert_in_batches(op, meddle)) {
		/* It must not be resumed by the next revert. */
		struct fsm_ctx c = {.fsm = f.fsm, .txn = t};

		RUN_MUST(!undo_unfinished_put(&c, &op, tally_bytes(NULL, 0)));
	}
	must_keep_foreign();
	tally_buf_fini(&foreign_keys);
}

/* --- permissions in the past */

static uint64_t closed_count; /* of versions that the user must not read */

static void must_protect(uint64_t point)
{
	const struct state *s = &states[point];

	for (const struct record *r = s->records;
	     s->is_known && r < s->records + s->count; r++) {
		const struct tally_bytes path = entry_key_path(r->key);
		const enum verdict verdict = judge_path(s, now(), r->key);
		struct history_view view;
		const struct query_scope then = {.space = r->key.p[0],
		    .tenant = get_be32(r->key.p + 1),
		    .past = &view};
		int err = history_view_open(t, then.tenant, point, &view);

		if (!err)
			err = query_access(t, &then, &user, path, QUERY_READ);
		history_view_close(&view);
		closed_count += verdict == MUST_FAIL;
		MUST(verdict != (err ? MUST_PASS : MUST_FAIL) ||
			 err == TALLY_ERANGE,
		    "the user %s read \"%.*s\" at revision %" PRIu64,
		    err ? "cannot" : "can", TEXT(path), point);
	}
}

/* The user's revert must not select a version that the user cannot read. */
static void must_not_select_closed(const struct cmd *op)
{
	struct undo_plan p;

	preview(op, &p);
	for (const struct undo_item *i = p.items; i < p.items + p.count; i++)
		MUST(!(i->flags & UNDO_SELECTED) ||
			 judge_path(&states[i->target], now(), i->key) !=
			     MUST_FAIL,
		    "the user's revert selects \"%.*s\"",
		    TEXT(entry_key_path(i->key)));
	undo_plan_fini(&p);
}

/* --- the histories */

/* An automatic directory may vanish if an interrupted revert had left it
 * empty. */
static bool can_revert_to(uint64_t point)
{
	const struct state *s = &states[point];

	if (!s->is_known)
		return false;
	for (const struct record *r = s->records; r < s->records + s->count;
	     r++)
		if (r->e.is_automatic && !has_entries(s, r->key))
			return false;
	return true;
}

static void random_undo(void)
{
	const unsigned back =
	    1 + pick(revision() > 8 && pick(4) ? 8 : revision());
	const uint64_t point = revision() - back;
	const struct state *goal = &states[point];
	const char *top = pick(3) ? "" : random_name();
	const unsigned kind = pick(goal->is_known && pick(2) ? 8 : 6);
	struct cmd op = restore_op(top, point);

	if (kind < 4) {
		op = revert_op(top, point + 1, (uint8_t)(pick(256) | 1));
		random_caller(&op);
		goal = NULL;
	}
	if (!kind) { /* everything since the point */
		op.undo.first = point + 1;
		op.undo.ranges.len = 0;
	}
	op.undo.policy = pick(UNDO_SKIP + 1);
	if (!kind && !*top && !op.caller.uid && can_revert_to(point))
		goal = &states[point];
	/* With a backup, the history need not retain what is overwritten. */
	op.undo.saved_revision = !op.caller.uid && pick(2) ? revision() : 0;
	/* The model identifies an entry by its inode number. */
	if (!uses[CHOSEN_INODES])
		must_protect(point);
	if (!uses[CHOSEN_INODES] && op.caller.uid)
		must_not_select_closed(&op);
	if (kind < 4 && !uses[EXPIRY] && !pick(4))
		revert_in_company(op);
	else if (kind < 6 && pick(4))
		try_undo(op, goal);
	else if (kind < 6)
		undo(op, goal);
	else if (kind == 6)
		restore_from_backup(op, goal);
	else
		random_apply(goal);
}

START_RANDOM_TEST(every_undo_of_a_random_history_is_right, 2, 4, 16, 45, 100,
    104, 133, 148, 154, 165, 180, 330, 333, 351, 815, 850, 1006, 1028,
    1794962043)
{
	seed = run_seed();
	for (int i = 0; i < HISTORIES; i++) {
		for (size_t k = 0; k < FEATURES; k++)
			uses[k] = !pick(3);
		first_name = 4 * pick(2);
		name_count = first_name ? 5 + pick(4) : 3 + pick(3);
		begin_history();
		for (int step = 0; step < STEPS && revision() < 3 * STEPS &&
				   now()->count < RECORDS_MAX / 3;
		     step++) {
			if (!pick(12))
				random_condition();
			else if (!revision() || pick(2))
				random_change();
			else
				random_undo();
		}
	}
	ck_assert_uint_gt(closed_count, 0);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    every_undo_of_every_short_history_is_right,
	    every_undo_of_a_random_history_is_right};

	return RUN_TESTS_WITHIN("fsm_undo_search", on_open, on_close, tests);
}
