// SPDX-License-Identifier: Apache-2.0
/* Summaries of a revision's changes by path,
 * and batches of paths to compare. */
#include <config.h>

#include "fsm/history/history_paths.h"

#include <stdlib.h>
#include <string.h>

/* --- summaries */

static int summary_add(const struct history_index *x, struct history_summary *s)
{
	struct history_change c;
	int err = history_index_change(x, &c);

	if (err || c.kind == HISTORY_TOUCH)
		return err;
	if (!s->first.revision)
		s->first = c.id;
	s->has_contents |= c.kind != HISTORY_ATTR;
	if (c.kind == HISTORY_MOVE_IN)
		s->moved_from = c.other;
	if (c.kind == HISTORY_MOVE_OUT)
		s->moved_to = c.other;
	return 0;
}

int history_summarize(struct store_txn *t, struct tally_bytes key,
    uint64_t revision, struct history_summary *out)
{
	struct history_index x;
	int err = history_index_get(t, key, &x);

	*out = (struct history_summary){0};
	if (!err)
		err = history_index_find(&x, (struct history_id){revision, 0});
	while (!err && x.at.id.revision == revision &&
	       !(err = summary_add(&x, out)))
		err = history_index_next(&x);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* --- batches */

static struct tally_bytes batch_bytes(const struct batch_path *p)
{
	return tally_bytes(p->bytes, p->len);
}

static int on_compare_paths(const void *a, const void *b)
{
	return tally_bytes_cmp(batch_bytes(a), batch_bytes(b));
}

/* Reduce b to its first PATH_BATCH distinct paths. */
static void batch_settle(struct path_batch *b)
{
	size_t n = 0;

	qsort(b->paths, b->count, sizeof(*b->paths), on_compare_paths);
	for (size_t i = 0; i < b->count && n < PATH_BATCH; i++)
		if (!n || on_compare_paths(&b->paths[n - 1], &b->paths[i]))
			memmove(
			    &b->paths[n++], &b->paths[i], sizeof(*b->paths));
	b->count = n;
}

/* Return true if path belongs to the set, and so was added. */
static bool batch_add(struct path_batch *b, struct tally_bytes path)
{
	if (path.len > TALLY_PATH_MAX || !tally_path_within(path, b->top) ||
	    (b->after.p && tally_bytes_cmp(path, b->after) <= 0))
		return false;
	if (b->count == sizeof(b->paths) / sizeof(*b->paths))
		batch_settle(b);
	b->paths[b->count].len = path.len;
	memcpy(b->paths[b->count++].bytes, path.p, path.len);
	return true;
}

/* Return the key at which a walk in the order of paths begins. */
static struct tally_bytes batch_start(
    const struct path_batch *b, uint32_t tenant, uint8_t buf[ENTRY_KEY_MAX])
{
	return entry_key(buf, b->space, tenant,
	    b->after.p && tally_bytes_cmp(b->after, b->top) > 0 ? b->after
								: b->top);
}

/* Given a key whose path only begins like the top, as "app-old" does with
 * "app", replace it by the first one below the top. prefix is the key of the
 * top, with space for another byte. Returns TALLY_ENOTFOUND if
 * those precede. */
static int skip_sibling(uint8_t *prefix, size_t len, struct tally_bytes *key)
{
	if (key->p[len] > '/')
		return TALLY_ENOTFOUND;
	prefix[len] = '/';
	*key = tally_bytes(prefix, len + 1);
	return 0;
}

int path_batch_add_all(struct path_batch *b, struct store_txn *t,
    uint32_t tenant, struct history_view *view)
{
	uint8_t top[ENTRY_KEY_MAX + 1], buf[ENTRY_KEY_MAX];
	const struct tally_bytes prefix =
	    entry_key(top, b->space, tenant, b->top);
	struct history_iter it;
	struct tally_bytes key;
	size_t added = 0;
	int err = history_iter_open(t, view, prefix, &it);

	if (!err)
		err = history_iter_seek(&it, batch_start(b, tenant, buf), &key);
	while (!err && added < PATH_BATCH) {
		added += batch_add(b, entry_key_path(key));
		if (tally_path_within(entry_key_path(key), b->top))
			err = history_iter_next(&it, &key);
		else if (!(err = skip_sibling(top, prefix.len, &key)))
			err = history_iter_seek(&it, key, &key);
	}
	history_iter_close(&it);
	batch_settle(b);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* --- changed paths
 *
 * The log must be read to its end for each batch, which suits few changes. The
 * index is in the order of paths, which suits many. Both are read in turns, and
 * the first to finish has the result. */

struct changed {
	struct store_txn *txn;
	uint64_t from;

	struct history_search search;
	struct tally_buf ids;

	struct history_index index;
	uint8_t top[ENTRY_KEY_MAX + 1];
	size_t top_len;
	struct tally_bytes seek; /* where the next step begins, unless empty */
	size_t added;
};

/* Both steps add to the same batch, and return TALLY_ENOTFOUND at their end. */

static int log_steps(struct changed *c, struct path_batch *b)
{
	int err = history_find(c->txn, &c->search, &c->ids);
	const struct history_id *ids = (const void *)c->ids.p;
	const size_t n = c->ids.len / sizeof(*ids);

	for (size_t i = 0; !err && i < n; i++) {
		struct history_change change;

		err = history_change_get(
		    c->txn, c->search.tenant, ids[i], &change);
		if (!err && change.space == b->space)
			(void)batch_add(b, change.path);
		c->search.from =
		    (struct history_id){ids[i].revision, ids[i].number + 1};
	}
	if (err)
		return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
	return n < c->search.limit ? TALLY_ENOTFOUND : 0;
}

static int index_step(struct changed *c, struct path_batch *b)
{
	struct history_index *x = &c->index;
	int err = c->seek.len ? history_index_seek(
				    x, tally_bytes(c->top, c->top_len), c->seek)
			      : history_index_next_path(x);

	if (err)
		return err;
	c->seek = x->key;
	if (!tally_path_within(entry_key_path(x->key), b->top))
		return skip_sibling(c->top, c->top_len, &c->seek);
	c->seek.len = 0;
	err = history_index_find(x, (struct history_id){c->from + 1, 0});
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	if (x->at.id.revision <= c->search.until)
		c->added += batch_add(b, entry_key_path(x->key));
	return c->added < PATH_BATCH ? 0 : TALLY_ENOTFOUND;
}

int path_batch_changed(struct path_batch *b, struct store_txn *t,
    uint32_t tenant, uint64_t from, uint64_t to)
{
	struct changed c = {.txn = t,
	    .from = from,
	    .search = {.tenant = tenant,
		.path = b->top,
		.from = {from + 1, 0},
		.until = to,
		.limit = PATH_BATCH}};
	uint8_t start[ENTRY_KEY_MAX];
	int err = history_index_open(t, &c.index);

	b->count = 0;
	if (err)
		return err;
	c.top_len = entry_key(c.top, b->space, tenant, b->top).len;
	c.seek = batch_start(b, tenant, start);
	tally_buf_init(&c.ids, SIZE_MAX);
	while (!err && !(err = log_steps(&c, b)))
		for (unsigned i = 0; !err && i < 2 * PATH_BATCH; i++)
			err = index_step(&c, b);
	tally_buf_fini(&c.ids);
	history_index_close(&c.index);
	batch_settle(b);
	return err == TALLY_ENOTFOUND ? 0 : err;
}
