// SPDX-License-Identifier: Apache-2.0
/* Derives ranges of keys from the change feed. */
#include <config.h>

#include "repo/snapshot/changes.h"

#include <stdlib.h>

#include "base/mem.h"
#include "fsm/history/history.h"
#include "fsm/query.h"

enum { KEYS_BYTES_MAX = 16 << 20 };

static void add_bound(struct tally_buf *keys, struct tally_bytes key,
    const char *suffix, size_t len)
{
	tally_buf_le16(keys, (uint16_t)(key.len + len));
	tally_buf_put(keys, key.p, key.len);
	tally_buf_put(keys, suffix, len);
}

/* Add the entry and what is below it, and each directory above it. */
static void add_path(
    struct key_ranges *k, const struct fsm_change *c, struct tally_bytes path)
{
	uint8_t entry[ENTRY_KEY_MAX], buf[LAYER_KEY_MAX];

	for (bool is_self = true;; is_self = false) {
		const struct tally_bytes key = layer_key(buf, STORE_ENTRY,
		    entry_key(entry, c->space, c->tenant, path));

		add_bound(&k->keys, key, "", 0);
		add_bound(&k->keys, key, "\0", 1);
		k->count++;
		if (!path.len)
			return;
		if (is_self) {
			add_bound(&k->keys, key, "/", 1);
			add_bound(
			    &k->keys, key, "0", 1); /* follows the slash */
			k->count++;
		}
		path.len = tally_path_parent(path);
	}
}

static void add_events(struct key_ranges *k)
{
	for (uint8_t i = 0; i < 2; i++) {
		const uint8_t space = (uint8_t)(TALLY_SPACE_EVENTS + i);
		uint8_t buf[LAYER_KEY_MAX];

		add_bound(&k->keys,
		    layer_key(buf, STORE_ENTRY, tally_bytes(&space, 1)), "", 0);
	}
	k->count++;
}

static int on_change(const struct fsm_change *c, void *arg)
{
	struct key_ranges *k = arg;

	/* The feed omits events unless they are a revision's first change. */
	if (c->space == TALLY_SPACE_EVENTS || c->kind == FSM_CHANGE_EXPIRE)
		add_events(k);
	if (c->space == TALLY_SPACE_CACHE || c->space == TALLY_SPACE_EVENTS)
		return 0;
	add_path(k, c, c->path);
	if (c->from.len)
		add_path(k, c, c->from);
	return k->keys.err ? TALLY_ERANGE : 0;
}

static int compare_ranges(const void *a, const void *b)
{
	return tally_bytes_cmp(((const struct key_range *)a)->low,
	    ((const struct key_range *)b)->low);
}

static void sort_and_join(struct key_ranges *k)
{
	size_t kept = 1;

	qsort(k->items, k->count, sizeof(*k->items), compare_ranges);
	for (size_t i = 1; i < k->count; i++) {
		struct key_range *last = &k->items[kept - 1];

		if (tally_bytes_cmp(k->items[i].low, last->high) > 0)
			k->items[kept++] = k->items[i];
		else if (tally_bytes_cmp(k->items[i].high, last->high) > 0)
			last->high = k->items[i].high;
	}
	k->count = kept;
}

int key_ranges_since(
    struct store_txn *txn, uint64_t revision, struct key_ranges *out)
{
	struct tally_reader in;
	uint64_t oldest;
	int err;

	*out = (struct key_ranges){.count = 1};
	tally_buf_init(&out->keys, KEYS_BYTES_MAX);
	/* All tenants. */
	add_bound(&out->keys, tally_bytes("", 0), "\0", 1);
	add_bound(&out->keys, tally_bytes("", 0), "\1", 1);
	err = query_changes(txn, revision, &oldest, on_change, out);
	if (err || out->keys.err)
		return TALLY_ERANGE;
	out->items = tally_alloc(out->count * sizeof(*out->items));
	in = tally_reader(out->keys.p, out->keys.len);
	for (size_t i = 0; i < out->count; i++) {
		out->items[i].low = rd_bytes(&in, rd_le16(&in));
		out->items[i].high = rd_bytes(&in, rd_le16(&in));
	}
	sort_and_join(out);
	return 0;
}

static int on_any_change(const struct fsm_change *c, void *arg)
{
	(void)arg;
	return c->space == TALLY_SPACE_CACHE ? 0 : TALLY_EEXIST;
}

bool changes_none_since(struct store_txn *txn, uint64_t revision)
{
	uint64_t oldest;

	return !query_changes(txn, revision, &oldest, on_any_change, NULL);
}

int changes_purged_ns(struct store_txn *txn, tally_nsec *out)
{
	struct history_window history;
	const int err = history_window(txn, 0, &history);

	*out = err ? 0 : history.state.purged_ns;
	return err;
}

void key_ranges_fini(struct key_ranges *k)
{
	free(k->items);
	tally_buf_fini(&k->keys);
}
