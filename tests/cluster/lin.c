// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "cluster/lin.h"

enum {
	LIN_WORD = 64,
	LIN_MEMORY_MAX = 256 << 20,
};

struct lin_state {
	uint64_t revision; /* last reported revision */
	int64_t value[LIN_KEYS_MAX];
};

bool lin_is_read(const struct lin_op *op)
{
	for (unsigned i = op->ncompare; i < lin_nsteps(op); i++)
		if (op->step[i].verb != LIN_GET)
			return false;
	return true;
}

/* --- The sequential model */

static int64_t lin_bumped(int64_t value, int64_t by)
{
	int64_t sum = (value == LIN_MISSING ? 0 : value) + by;

	return sum < 0 ? 0 : sum;
}

/* Apply steps without checking their results. */
static void lin_do(struct lin_state *s, const struct lin_step *step, unsigned n)
{
	for (unsigned i = 0; i < n; i++) {
		int64_t *v = &s->value[step[i].key];

		if (step[i].verb == LIN_SET)
			*v = step[i].value;
		else if (step[i].verb == LIN_DELETE)
			*v = LIN_MISSING;
		else if (step[i].verb == LIN_BUMP && *v != LIN_ANY)
			*v = lin_bumped(*v, step[i].value);
	}
}

/* Mark the keys that these steps may have changed as unknown. */
static void lin_blur(
    struct lin_state *s, const struct lin_step *step, unsigned n)
{
	for (unsigned i = 0; i < n; i++)
		if (step[i].verb != LIN_GET)
			s->value[step[i].key] = LIN_ANY;
}

/* Apply steps if their results match the recorded ones. */
static bool lin_do_seen(
    struct lin_state *s, const struct lin_step *step, unsigned n)
{
	for (unsigned i = 0; i < n; i++) {
		int64_t *v = &s->value[step[i].key];
		bool is_known = *v != LIN_ANY;

		lin_do(s, &step[i], 1);
		if (step[i].verb != LIN_GET && step[i].verb != LIN_BUMP)
			continue;
		if (is_known && *v != step[i].seen)
			return false;
		*v = step[i].seen;
	}
	return true;
}

enum lin_truth { LIN_FALSE, LIN_MAYBE, LIN_TRUE };

static enum lin_truth lin_compare(
    const struct lin_state *s, const struct lin_op *op)
{
	enum lin_truth truth = LIN_TRUE;

	for (unsigned i = 0; i < op->ncompare; i++) {
		int64_t v = s->value[op->step[i].key];

		if (v == LIN_ANY)
			truth = LIN_MAYBE;
		else if (v != op->step[i].value)
			return LIN_FALSE;
	}
	return truth;
}

static void lin_believe(struct lin_state *s, const struct lin_op *op)
{
	for (unsigned i = 0; i < op->ncompare; i++)
		s->value[op->step[i].key] = op->step[i].value;
}

static void lin_do_unknown(struct lin_state *s, const struct lin_op *op)
{
	const struct lin_step *then = op->step + op->ncompare;
	const struct lin_step * or = then + op->nthen;

	switch (lin_compare(s, op)) {
	case LIN_TRUE:
		lin_do(s, then, op->nthen);
		break;
	case LIN_FALSE:
		lin_do(s, or, op->nelse);
		break;
	case LIN_MAYBE:
		lin_blur(s, then, op->nthen);
		lin_blur(s, or, op->nelse);
		break;
	}
}

/* If op can have this outcome in state *s, update *s and return true. */
static bool lin_step_outcome(struct lin_state *s, const struct lin_op *op)
{
	const struct lin_step *then = op->step + op->ncompare;
	enum lin_truth truth = lin_compare(s, op);
	int64_t *first = &s->value[op->step[0].key];

	switch (op->outcome) {
	case LIN_UNKNOWN:
		lin_do_unknown(s, op);
		return true;
	case LIN_YES:
		if (truth == LIN_FALSE)
			return false;
		lin_believe(s, op);
		return lin_do_seen(s, then, op->nthen);
	case LIN_NO:
		return truth != LIN_TRUE &&
		       lin_do_seen(s, then + op->nthen, op->nelse);
	case LIN_REFUSED:
		return truth != LIN_TRUE &&
		       !(op->is_cas && *first == LIN_MISSING);
	case LIN_NOKEY:
		if (*first != LIN_MISSING && *first != LIN_ANY)
			return false;
		*first = LIN_MISSING;
		return true;
	}
	return false;
}

static bool lin_step(const struct lin_state *before, const struct lin_op *op,
    struct lin_state *after)
{
	bool is_blind = false;

	*after = *before;
	if (!lin_step_outcome(after, op))
		return false;
	for (unsigned i = 0; i < lin_nsteps(op); i++)
		if (before->value[op->step[i].key] == LIN_ANY)
			is_blind = true;
	if (is_blind || op->outcome == LIN_UNKNOWN || op->revision == 0 ||
	    memcmp(before->value, after->value, sizeof(after->value)) == 0)
		return true;
	if (op->revision <= before->revision)
		return false;
	after->revision = op->revision;
	return true;
}

/* --- Memoization */

struct lin_memory {
	uint64_t *slot; /* 0 = free, else 1 + offset in bytes */
	size_t nslots;  /* a power of two */
	size_t used;
	uint8_t *bytes; /* each: u32 length, then the key */
	size_t len;
	size_t cap;
};

static uint64_t lin_hash(const uint8_t *p, size_t len)
{
	uint64_t h = 0xcbf29ce484222325u, w;

	for (; len >= 8; p += 8, len -= 8) {
		memcpy(&w, p, 8);
		h = (h ^ w) * 0x9e3779b97f4a7c15u;
		h ^= h >> 32;
	}
	for (; len; p++, len--)
		h = (h ^ *p) * 0x100000001b3u;
	return h ^ h >> 29;
}

static size_t lin_memory_find(
    const struct lin_memory *m, const uint8_t *key, size_t len)
{
	size_t i = lin_hash(key, len) & (m->nslots - 1);
	uint32_t n;

	for (; m->slot[i]; i = (i + 1) & (m->nslots - 1)) {
		memcpy(&n, m->bytes + m->slot[i] - 1, 4);
		if (n == len &&
		    memcmp(m->bytes + m->slot[i] + 3, key, len) == 0)
			break;
	}
	return i;
}

static void lin_memory_grow(struct lin_memory *m)
{
	struct lin_memory old = *m;
	uint32_t n;

	m->nslots = old.nslots ? 2 * old.nslots : 1024;
	m->slot = tally_alloc(m->nslots * sizeof(*m->slot));
	for (size_t i = 0; i < old.nslots; i++) {
		if (old.slot[i] == 0)
			continue;
		memcpy(&n, m->bytes + old.slot[i] - 1, 4);
		m->slot[lin_memory_find(m, m->bytes + old.slot[i] + 3, n)] =
		    old.slot[i];
	}
	free(old.slot);
}

/* Insert a key; returns false if it is already present. */
static bool lin_memory_add(struct lin_memory *m, const uint8_t *key, size_t len)
{
	uint32_t n = (uint32_t)len;
	size_t i;

	if (2 * m->used >= m->nslots)
		lin_memory_grow(m);
	i = lin_memory_find(m, key, len);
	if (m->slot[i])
		return false;
	if (m->cap - m->len < len + 4) {
		m->cap = 2 * m->cap + len + 4;
		m->bytes = tally_realloc(m->bytes, m->cap);
	}
	memcpy(m->bytes + m->len, &n, 4);
	memcpy(m->bytes + m->len + 4, key, len);
	m->slot[i] = m->len + 1;
	m->len += len + 4;
	m->used++;
	return true;
}

/* --- the search */

/* An invocation or response. Operation i has events 1 + 2i and 2 + 2i. There
 * are two time-ordered lists: completed operations, headed by event 0, and
 * invocations with unknown outcomes, headed by event 2 * nops + 1. */
struct lin_event {
	int64_t at_ns;
	bool is_end;
	bool is_guess; /* in the second list */
	size_t op;
	size_t prev, next; /* next is 0 at the end */
};

struct lin_search {
	const struct lin_op **op;
	size_t nops;
	size_t nknown; /* completed operations not yet linearized */
	size_t nkeys;
	struct lin_event *event;
	size_t *trail;            /* the linearization so far */
	struct lin_state *before; /* state before each trail entry */
	size_t depth;
	struct lin_state now;
	uint64_t *done;         /* bitmap of linearized known operations */
	uint64_t *guessed;      /* likewise for unknown outcomes */
	size_t *bit;            /* each operation's bitmap position */
	size_t ndone, nguessed; /* words */
	struct lin_memory memory;
	uint8_t *key; /* scratch buffer */
};

static int lin_event_cmp(const void *a, const void *b)
{
	const struct lin_event *x = a, *y = b;

	if (x->at_ns != y->at_ns)
		return x->at_ns < y->at_ns ? -1 : 1;
	return x->is_end - y->is_end;
}

/* Select the operations in the window and their outcomes within it. */
static void lin_search_choose(struct lin_search *s,
    const struct lin_op *const *ops, size_t n, struct lin_window w,
    struct lin_op *copies)
{
	for (size_t i = 0; i < n; i++) {
		struct lin_op *op = &copies[s->nops];

		if (ops[i]->end_ns < w.from_ns || ops[i]->begin_ns > w.to_ns)
			continue;
		*op = *ops[i];
		if (op->end_ns > w.to_ns || op->begin_ns < w.from_ns)
			op->outcome = LIN_UNKNOWN;
		if (op->outcome != LIN_UNKNOWN || !lin_is_read(op))
			s->op[s->nops++] = op;
	}
}

static void lin_search_link(struct lin_search *s)
{
	struct lin_event *sorted;
	size_t n = 0, last[2] = {0, 2 * s->nops + 1};

	sorted = tally_alloc((2 * s->nops + 1) * sizeof(*sorted));
	for (size_t i = 0; i < s->nops; i++) {
		bool is_guess = s->op[i]->outcome == LIN_UNKNOWN;

		sorted[n++] = (struct lin_event){
		    .op = i, .at_ns = s->op[i]->begin_ns, .is_guess = is_guess};
		if (!is_guess)
			sorted[n++] = (struct lin_event){
			    .op = i, .at_ns = s->op[i]->end_ns, .is_end = true};
	}
	qsort(sorted, n, sizeof(*sorted), lin_event_cmp);
	s->event[2 * s->nops + 1].is_guess = true;
	for (size_t i = 0; i < n; i++) {
		size_t at = 1 + 2 * sorted[i].op + sorted[i].is_end;
		size_t *before = &last[sorted[i].is_guess];

		s->event[at] = sorted[i];
		s->event[at].prev = *before;
		s->event[*before].next = at;
		*before = at;
	}
	free(sorted);
}

static void lin_search_init(struct lin_search *s,
    const struct lin_op *const *ops, size_t n, struct lin_window w,
    struct lin_op *copies)
{
	size_t unknown = 0;

	*s = (struct lin_search){0};
	s->op = tally_alloc((n + 1) * sizeof(struct lin_op *));
	lin_search_choose(s, ops, n, w, copies);
	s->event = tally_alloc((2 * s->nops + 2) * sizeof(*s->event));
	s->trail = tally_alloc((s->nops + 1) * sizeof(*s->trail));
	s->before = tally_alloc((s->nops + 1) * sizeof(*s->before));
	s->bit = tally_alloc((s->nops + 1) * sizeof(*s->bit));
	for (size_t i = 0; i < s->nops; i++) {
		const struct lin_op *op = s->op[i];
		unsigned nsteps = lin_nsteps(op);

		s->bit[i] =
		    op->outcome == LIN_UNKNOWN ? unknown++ : s->nknown++;
		for (unsigned k = 0; k < nsteps; k++)
			if (op->step[k].key >= s->nkeys)
				s->nkeys = op->step[k].key + 1;
	}
	s->ndone = s->nknown / LIN_WORD + 1;
	s->nguessed = unknown / LIN_WORD + 1;
	s->done = tally_alloc(s->ndone * 8);
	s->guessed = tally_alloc(s->nguessed * 8);
	s->key = tally_alloc((s->nkeys + s->ndone + s->nguessed + 2) * 8);
	for (size_t i = 0; i < LIN_KEYS_MAX; i++)
		s->now.value[i] =
		    w.from_ns == INT64_MIN ? LIN_MISSING : LIN_ANY;
	lin_search_link(s);
}

static void lin_search_fini(struct lin_search *s)
{
	free(s->op);
	free(s->event);
	free(s->trail);
	free(s->before);
	free(s->bit);
	free(s->done);
	free(s->guessed);
	free(s->key);
	free(s->memory.slot);
	free(s->memory.bytes);
}

static void lin_search_mark(struct lin_search *s, size_t op, bool is_placed)
{
	bool is_known = s->op[op]->outcome != LIN_UNKNOWN;
	uint64_t *words = is_known ? s->done : s->guessed;
	uint64_t bit = (uint64_t)1 << s->bit[op] % LIN_WORD;

	if (is_placed)
		words[s->bit[op] / LIN_WORD] |= bit;
	else
		words[s->bit[op] / LIN_WORD] &= ~bit;
	if (is_known)
		s->nknown += is_placed ? (size_t)-1 : 1;
}

/* Encode the state and the linearized set, compressing full and empty words. */
static size_t lin_search_key(struct lin_search *s, const struct lin_state *now)
{
	size_t first = 0, end = s->ndone;
	uint64_t at;
	uint8_t *p = s->key;

	while (first < end && s->done[first] == UINT64_MAX)
		first++;
	while (end > first && s->done[end - 1] == 0)
		end--;
	at = first;
	memcpy(p, &at, 8);
	memcpy(p + 8, &now->revision, 8);
	p += 16;
	memcpy(p, now->value, s->nkeys * 8);
	p += s->nkeys * 8;
	memcpy(p, s->guessed, s->nguessed * 8);
	p += s->nguessed * 8;
	memcpy(p, s->done + first, (end - first) * 8);
	return (size_t)(p - s->key) + (end - first) * 8;
}

static void lin_search_unlink(struct lin_search *s, size_t event)
{
	const struct lin_event *e = &s->event[event];

	s->event[e->prev].next = e->next;
	s->event[e->next].prev = e->prev;
}

static void lin_search_relink(struct lin_search *s, size_t event)
{
	const struct lin_event *e = &s->event[event];

	s->event[e->prev].next = event;
	s->event[e->next].prev = event;
}

static bool lin_shares_key(const struct lin_op *a, const struct lin_op *b)
{
	for (unsigned i = 0; i < lin_nsteps(a); i++)
		for (unsigned k = 0; k < lin_nsteps(b); k++)
			if (a->step[i].key == b->step[k].key)
				return true;
	return false;
}

/* The last linearized operation has an unknown outcome. That choice is
 * redundant if op also fits without it or before it; other branches cover those
 * orders. */
static bool lin_search_is_idle(
    const struct lin_search *s, size_t op, const struct lin_state *after)
{
	const struct lin_op *guess, *next = s->op[op];
	struct lin_state alone;
	size_t last;

	if (s->depth == 0)
		return false;
	last = s->trail[s->depth - 1];
	guess = s->op[last];
	if (guess->outcome != LIN_UNKNOWN ||
	    !lin_step(&s->before[s->depth - 1], next, &alone))
		return false;
	if (memcmp(&alone, after, sizeof(alone)) == 0)
		return true;
	return !lin_shares_key(guess, next) &&
	       (next->outcome != LIN_UNKNOWN || op < last);
}

/* Linearize op next, if it is valid and the result has not been visited. */
static bool lin_search_place(struct lin_search *s, size_t op)
{
	struct lin_state after;

	if (!lin_step(&s->now, s->op[op], &after) ||
	    lin_search_is_idle(s, op, &after))
		return false;
	lin_search_mark(s, op, true);
	if (!lin_memory_add(&s->memory, s->key, lin_search_key(s, &after))) {
		lin_search_mark(s, op, false);
		return false;
	}
	s->trail[s->depth] = op;
	s->before[s->depth++] = s->now;
	s->now = after;
	lin_search_unlink(s, 1 + 2 * op);
	if (s->op[op]->outcome != LIN_UNKNOWN)
		lin_search_unlink(s, 2 + 2 * op);
	return true;
}

/* Backtrack one step and return the removed operation. */
static size_t lin_search_back(struct lin_search *s)
{
	size_t op = s->trail[--s->depth];

	s->now = s->before[s->depth];
	lin_search_mark(s, op, false);
	if (s->op[op]->outcome != LIN_UNKNOWN)
		lin_search_relink(s, 2 + 2 * op);
	lin_search_relink(s, 1 + 2 * op);
	return op;
}

/* Return the next candidate invocation, or 0: first those that no pending
 * response precedes, then those with unknown outcomes. */
static size_t lin_search_after(const struct lin_search *s, size_t at)
{
	size_t next, end = s->event[0].next;

	if (!s->event[at].is_guess) {
		next = s->event[at].next;
		if (!s->event[next].is_end)
			return next;
		at = 2 * s->nops + 1;
	}
	while (!s->event[end].is_end)
		end = s->event[end].next;
	next = s->event[at].next;
	return s->event[next].at_ns > s->event[end].at_ns ? 0 : next;
}

static enum lin_verdict lin_search_run(struct lin_search *s)
{
	size_t at = 0;

	while (s->nknown) {
		if (s->memory.len > LIN_MEMORY_MAX)
			return LIN_GAVE_UP;
		at = lin_search_after(s, at);
		if (at) {
			if (lin_search_place(s, s->event[at].op))
				at = 0;
			continue;
		}
		if (s->depth == 0)
			return LIN_BROKEN;
		at = 1 + 2 * lin_search_back(s);
	}
	return LIN_OK;
}

enum lin_verdict lin_check(
    const struct lin_op *const *ops, size_t n, struct lin_window w)
{
	struct lin_op *copies = tally_alloc((n + 1) * sizeof(*copies));
	enum lin_verdict verdict;
	struct lin_search s;

	lin_search_init(&s, ops, n, w, copies);
	verdict = lin_search_run(&s);
	lin_search_fini(&s);
	free(copies);
	return verdict;
}
