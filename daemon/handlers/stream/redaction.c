// SPDX-License-Identifier: Apache-2.0
/* The names that file modes hide from the feed of a mount. */
#include <config.h>

#include "daemon/handlers/stream/redaction.h"

#include <sys/param.h>

#include "base/hash.h"

/* Writers wait while a path is judged, so its cost is bounded. */
enum { DEPTH_MAX = 16 };

bool redaction_may_be_directory(const struct fsm_change *c)
{
	return c->kind != FSM_CHANGE_SET && c->kind != FSM_CHANGE_DELETE &&
	       c->kind != FSM_CHANGE_SYMLINK;
}

static void mark(
    struct redaction *x, struct tally_bytes path, uint64_t revision)
{
	x->floor = MAX(x->floor, x->marks[x->next].revision);
	x->marks[x->next] = (struct redaction_mark){tally_hash(path), revision};
	x->next = (x->next + 1) % REDACTION_MARKS;
}

/* Return the mark that is older than `age` others. */
static const struct redaction_mark *mark_at(
    const struct redaction *x, unsigned age)
{
	return &x->marks[(x->next + REDACTION_MARKS - 1 - age) %
			 REDACTION_MARKS];
}

void redaction_record(
    struct redaction *x, const struct request *r, const struct fsm_change *c)
{
	if (!redaction_may_be_directory(c))
		return;
	mark(x, c->path, c->revision);
	if (c->from.len)
		mark(x, c->from, c->revision);
	/* The snapshot should pass a mark before that is overwritten. */
	if (mark_at(x, REDACTION_MARKS / 2)->revision >
	    store_state(r->view.txn)->revision)
		apply_want_soon(r->host->parts.apply);
}

static bool has_changed_after(
    const struct redaction *x, struct tally_bytes dir, uint64_t revision)
{
	const uint64_t hash = tally_hash(dir);

	for (unsigned age = 0;
	     age < REDACTION_MARKS && mark_at(x, age)->revision > revision;
	     age++)
		if (mark_at(x, age)->hash == hash)
			return true;
	return x->floor > revision;
}

/* Check the rights to a settled directory. */
static int check_directory(
    const struct request *r, struct tally_bytes dir, unsigned want)
{
	struct query_scope scope = r->view.scope;
	struct tally_attr attr;
	int err;

	scope.now_ms = 0; /* it may have expired since the change */
	err = query_stat(r->view.txn, &scope, dir, &attr);
	/* Only an implicit directory comes and goes without a change of its
	 * own, and every user may list that. */
	if (err == TALLY_ENOTFOUND || (!err && attr.kind != TALLY_KIND_DIR))
		return 0;
	return err ? err : query_check_mode(&r->client.caller, &attr, want);
}

enum redaction_result redaction_shorten(struct redaction *x,
    const struct request *r, uint64_t revision, size_t named,
    struct tally_bytes *path)
{
	const uint64_t earlier =
	    MIN(store_state(r->view.txn)->revision, revision - 1);
	struct tally_bytes rest = *path;

	path->len = 0;
	for (unsigned depth = 0; rest.len; depth++) {
		const struct tally_bytes name = tally_bytes_cut(&rest, '/');
		const size_t end = (size_t)(name.p - path->p) + name.len;

		if (has_changed_after(x, *path, earlier)) {
			apply_want_soon(r->host->parts.apply);
			return REDACTION_UNKNOWN;
		}
		if (depth == DEPTH_MAX)
			return REDACTION_UNKNOWN;
		x->lookups++;
		if (check_directory(r, *path,
			QUERY_SEARCH | (end > named ? QUERY_READ : 0)))
			return REDACTION_CLOSED;
		path->len = end;
	}
	return REDACTION_NAMED;
}
