// SPDX-License-Identifier: Apache-2.0
/* Parses a history, which has one line per operation:
 *
 *     CLIENT NUMBER BEGIN_NS END_NS ok|fail|unknown REVISION OPERATION
 *
 * REVISION is 0 if not reported. "fail" means definitely not applied. V is a
 * number, - for a missing key, or ? for an unknown result. OPERATION is one of:
 *
 *     get K V, set K V, delete K, bump K N V
 *     setnx K V done|exists
 *     cas K OLD NEW done|differs|missing
 *     txn yes|no|refused if K:V... then STEP... else STEP...
 *
 * STEP is get:K:V, set:K:V, delete:K or bump:K:N:V. */
#include <config.h>

#include <search.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "cluster/lin.h"

enum { LIN_WORDS_MAX = 40, LIN_TEXT_MAX = 1 << 30 };

/* --- Keys and partitions */

struct lin_name {
	char text[LIN_KEY_MAX + 1];
	size_t number;
};

struct lin_names {
	void *tree;
	struct lin_name **name; /* by number */
	size_t *with;           /* union-find parent */
	size_t n, cap;
};

static int lin_name_cmp(const void *a, const void *b)
{
	const struct lin_name *x = a, *y = b;

	return strcmp(x->text, y->text);
}

static int lin_name(struct lin_names *names, const char *text, unsigned *out)
{
	struct lin_name *name, **at;

	if (strlen(text) > LIN_KEY_MAX)
		return TALLY_EINVAL;
	name = tally_new(struct lin_name);
	(void)snprintf(name->text, sizeof(name->text), "%s", text);
	at = tsearch(name, &names->tree, lin_name_cmp);
	tally_assert(at);
	if (*at != name) {
		free(name);
		*out = (unsigned)(*at)->number;
		return 0;
	}
	if (names->n == names->cap) {
		names->cap = 2 * names->cap + 64;
		names->name = tally_realloc(
		    names->name, names->cap * sizeof(struct lin_name *));
		names->with = tally_realloc(
		    names->with, names->cap * sizeof(*names->with));
	}
	name->number = names->n;
	names->name[names->n] = name;
	names->with[names->n] = names->n;
	*out = (unsigned)names->n++;
	return 0;
}

static void lin_names_fini(struct lin_names *names)
{
	for (size_t i = 0; i < names->n; i++) {
		(void)tdelete(names->name[i], &names->tree, lin_name_cmp);
		free(names->name[i]);
	}
	free(names->name);
	free(names->with);
}

static size_t lin_first(const struct lin_names *names, size_t key)
{
	while (names->with[key] != key)
		key = names->with[key];
	return key;
}

static void lin_tie(struct lin_names *names, const struct lin_op *op)
{
	for (unsigned i = 1; i < lin_nsteps(op); i++)
		names->with[lin_first(names, op->step[i].key)] =
		    lin_first(names, op->step[0].key);
}

/* --- one line */

static bool lin_number(const char *word, int64_t *out)
{
	char *end;

	*out = LIN_MISSING;
	if (strcmp(word, "-") == 0 || strcmp(word, "?") == 0)
		return true;
	*out = strtoll(word, &end, 10);
	return end != word && *end == '\0';
}

static struct lin_step *lin_add_step(struct lin_op *op, uint8_t *count)
{
	unsigned n = lin_nsteps(op);

	if (n == LIN_STEPS_MAX)
		return NULL;
	(*count)++;
	return &op->step[n];
}

/* Parse a step such as "get:K:V", or a compare "K:V". */
static int lin_read_step(
    struct lin_names *names, struct lin_op *op, uint8_t *count, char *word)
{
	static const struct {
		const char *name;
		enum lin_verb verb;
		unsigned words;
	} verbs[] = {{"get", LIN_GET, 3}, {"set", LIN_SET, 3},
	    {"delete", LIN_DELETE, 2}, {"bump", LIN_BUMP, 4}};
	struct lin_step *step = lin_add_step(op, count);
	char *w[5] = {NULL}, *rest = NULL;
	unsigned n = 0;

	for (char *part = strtok_r(word, ":", &rest); part && n < 5;
	     part = strtok_r(NULL, ":", &rest))
		w[n++] = part;
	if (!step)
		return TALLY_EINVAL;
	if (count == &op->ncompare)
		return n == 2 && lin_number(w[1], &step->value)
			   ? lin_name(names, w[0], &step->key)
			   : TALLY_EINVAL;
	for (size_t i = 0; i < sizeof(verbs) / sizeof(verbs[0]); i++) {
		if (n != verbs[i].words || strcmp(w[0], verbs[i].name) != 0)
			continue;
		step->verb = verbs[i].verb;
		if ((n > 2 && !lin_number(w[2], &step->value)) ||
		    (n > 2 && !lin_number(w[n - 1], &step->seen)))
			return TALLY_EINVAL;
		return lin_name(names, w[1], &step->key);
	}
	return TALLY_EINVAL;
}

static bool lin_read_outcome(
    const char *word, bool is_known, enum lin_outcome *out)
{
	static const struct {
		const char *name;
		enum lin_outcome outcome;
	} words[] = {{"yes", LIN_YES}, {"done", LIN_YES}, {"no", LIN_NO},
	    {"refused", LIN_REFUSED}, {"exists", LIN_REFUSED},
	    {"differs", LIN_REFUSED}, {"missing", LIN_NOKEY}};

	*out = LIN_UNKNOWN;
	for (size_t i = 0; i < sizeof(words) / sizeof(words[0]); i++)
		if (strcmp(word, words[i].name) == 0)
			*out = words[i].outcome;
	return (*out == LIN_UNKNOWN) != is_known;
}

static int lin_read_txn(
    struct lin_names *names, struct lin_op *op, char **word, size_t n)
{
	uint8_t *count = NULL;
	int err = 0;

	for (size_t i = 2; i < n && !err; i++) {
		if (strcmp(word[i], "if") == 0 && !count)
			count = &op->ncompare;
		else if (strcmp(word[i], "then") == 0 && count == &op->ncompare)
			count = &op->nthen;
		else if (strcmp(word[i], "else") == 0 && count == &op->nthen)
			count = &op->nelse;
		else
			err = count ? lin_read_step(names, op, count, word[i])
				    : TALLY_EINVAL;
	}
	return err;
}

/* Parse a single-step operation with an optional compare. */
static int lin_read_simple(
    struct lin_names *names, struct lin_op *op, char **word, size_t n)
{
	char text[256];
	int err;

	op->is_cas = strcmp(word[0], "cas") == 0;
	if (op->is_cas || strcmp(word[0], "setnx") == 0) {
		if (n != (op->is_cas ? 5u : 4u))
			return TALLY_EINVAL;
		(void)snprintf(text, sizeof(text), "%s:%s", word[1],
		    op->is_cas ? word[2] : "-");
		err = lin_read_step(names, op, &op->ncompare, text);
		if (err)
			return err;
		(void)snprintf(
		    text, sizeof(text), "set:%s:%s", word[1], word[n - 2]);
		return lin_read_step(names, op, &op->nthen, text);
	}
	(void)snprintf(text, sizeof(text), "%s", word[0]);
	for (size_t i = 1; i < n; i++) {
		size_t len = strlen(text);

		(void)snprintf(text + len, sizeof(text) - len, ":%s", word[i]);
	}
	return lin_read_step(names, op, &op->nthen, text);
}

/* Parse OPERATION. */
static int lin_read_operation(struct lin_names *names, struct lin_op *op,
    bool is_known, char **word, size_t n)
{
	bool is_txn = strcmp(word[0], "txn") == 0;
	const char *outcome = "done";
	int err;

	if (n < 2)
		return TALLY_EINVAL;
	if (is_txn)
		outcome = word[1];
	else if (strcmp(word[0], "cas") == 0 || strcmp(word[0], "setnx") == 0)
		outcome = word[n - 1];
	else if (!is_known)
		outcome = "?";
	if (!lin_read_outcome(outcome, is_known, &op->outcome))
		return TALLY_EINVAL;
	err = is_txn ? lin_read_txn(names, op, word, n)
		     : lin_read_simple(names, op, word, n);
	if (!err && lin_nsteps(op) == 0)
		err = TALLY_EINVAL;
	if (!err)
		lin_tie(names, op);
	return err;
}

/* Parse one line. *out_failed marks an operation that was not applied. */
static int lin_read_line(
    struct lin_names *names, struct lin_op *op, char *line, bool *out_failed)
{
	char *word[LIN_WORDS_MAX + 1] = {NULL}, *rest = NULL;
	bool is_known;
	size_t n = 0;
	int64_t revision;

	for (char *w = strtok_r(line, " ", &rest); w && n < LIN_WORDS_MAX;
	     w = strtok_r(NULL, " ", &rest))
		word[n++] = w;
	if (n < 8 || n == LIN_WORDS_MAX)
		return TALLY_EINVAL;
	is_known = strcmp(word[4], "ok") == 0;
	*out_failed = strcmp(word[4], "fail") == 0;
	if (!is_known && !*out_failed && strcmp(word[4], "unknown") != 0)
		return TALLY_EINVAL;
	if (!lin_number(word[2], &op->begin_ns) ||
	    !lin_number(word[3], &op->end_ns) || op->end_ns < op->begin_ns ||
	    !lin_number(word[5], &revision) || revision < 0)
		return TALLY_EINVAL;
	op->revision = (uint64_t)revision;
	if (!is_known)
		op->end_ns = INT64_MAX;
	return *out_failed
		   ? 0
		   : lin_read_operation(names, op, is_known, word + 6, n - 6);
}

/* --- The whole file */

static int lin_read_text(FILE *f, char **out)
{
	size_t len = 0, cap = 1 << 16, n;
	char *p = tally_alloc(cap);

	while ((n = fread(p + len, 1, cap - len - 1, f)) > 0) {
		len += n;
		if (len > LIN_TEXT_MAX)
			break;
		if (len + 1 == cap)
			p = tally_realloc(p, cap *= 2);
	}
	p[len] = '\0';
	*out = p;
	return ferror(f) ? TALLY_EIO : len > LIN_TEXT_MAX ? TALLY_ETOOBIG : 0;
}

static int lin_read_lines(
    struct lin_history *h, struct lin_names *names, struct tally_errmsg *msg)
{
	char *rest = NULL, *copy;
	bool failed;
	size_t cap = 0, n = 0;
	int err;

	for (char *line = strtok_r(h->text, "\n", &rest); line;
	     line = strtok_r(NULL, "\n", &rest)) {
		n++;
		if (h->nops == cap) {
			cap = 2 * cap + 1024;
			h->op = tally_realloc(h->op, cap * sizeof(*h->op));
		}
		h->op[h->nops] = (struct lin_op){.text = line};
		copy = tally_strdup(line);
		err = lin_read_line(names, &h->op[h->nops], copy, &failed);
		free(copy);
		if (err)
			return tally_fail(
			    msg, TALLY_EINVAL, "line %zu: %s", n, line);
		h->nfailed += failed;
		h->nunknown += !failed && h->op[h->nops].outcome == LIN_UNKNOWN;
		h->nops += !failed;
	}
	return 0;
}

static int lin_begin_cmp(const void *a, const void *b)
{
	const struct lin_op *x = *(const struct lin_op *const *)a;
	const struct lin_op *y = *(const struct lin_op *const *)b;

	return (x->begin_ns > y->begin_ns) - (x->begin_ns < y->begin_ns);
}

/* Renumber the keys within each partition. */
static int lin_read_keys(struct lin_history *h, const struct lin_names *names,
    const size_t *part_of, size_t *number, struct tally_errmsg *msg)
{
	for (size_t i = 0; i < names->n; i++) {
		struct lin_part *p = &h->part[part_of[lin_first(names, i)]];

		if (p->nkeys == LIN_KEYS_MAX)
			return tally_fail(msg, TALLY_ETOOBIG,
			    "transactions tie more than %d keys together",
			    LIN_KEYS_MAX);
		if (!p->key)
			p->key = tally_alloc(LIN_KEYS_MAX * sizeof(*p->key));
		memcpy(p->key[p->nkeys], names->name[i]->text, sizeof(*p->key));
		number[i] = p->nkeys++;
	}
	return 0;
}

static int lin_read_parts(struct lin_history *h, const struct lin_names *names,
    struct tally_errmsg *msg)
{
	size_t *part_of = tally_alloc((names->n + 1) * sizeof(*part_of));
	size_t *number = tally_alloc((names->n + 1) * sizeof(*number));
	int err;

	for (size_t i = 0; i < names->n; i++)
		if (names->with[i] == i)
			part_of[i] = h->nparts++;
	h->part = tally_alloc((h->nparts + 1) * sizeof(*h->part));
	err = lin_read_keys(h, names, part_of, number, msg);
	for (size_t i = 0; i < h->nops && !err; i++)
		h->part[part_of[lin_first(names, h->op[i].step[0].key)]].nops++;
	for (size_t i = 0; i < h->nparts && !err; i++) {
		h->part[i].op = tally_alloc(
		    (h->part[i].nops + 1) * sizeof(struct lin_op *));
		h->part[i].nops = 0;
	}
	for (size_t i = 0; i < h->nops && !err; i++) {
		struct lin_op *op = &h->op[i];
		struct lin_part *p =
		    &h->part[part_of[lin_first(names, op->step[0].key)]];
		unsigned nsteps = lin_nsteps(op);

		for (unsigned k = 0; k < nsteps; k++)
			op->step[k].key = (unsigned)number[op->step[k].key];
		p->op[p->nops++] = op;
	}
	for (size_t i = 0; i < h->nparts && !err; i++)
		qsort(h->part[i].op, h->part[i].nops, sizeof(struct lin_op *),
		    lin_begin_cmp);
	free(part_of);
	free(number);
	return err;
}

int lin_read(FILE *f, struct lin_history *out, struct tally_errmsg *msg)
{
	struct lin_names names = {0};
	int err;

	*out = (struct lin_history){0};
	err = lin_read_text(f, &out->text);
	if (err)
		err = tally_fail(msg, err, "cannot read the history");
	else
		err = lin_read_lines(out, &names, msg);
	if (!err)
		err = lin_read_parts(out, &names, msg);
	lin_names_fini(&names);
	return err;
}

void lin_free(struct lin_history *h)
{
	for (size_t i = 0; i < h->nparts; i++) {
		free(h->part[i].op);
		free(h->part[i].key);
	}
	free(h->part);
	free(h->op);
	free(h->text);
}
