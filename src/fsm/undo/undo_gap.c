// SPDX-License-Identifier: Apache-2.0
/* Follows the renames out of a restore's gaps; see undo_find_discarded. Only
 * previews use this, so it does not affect the replicated state. */
#include <config.h>

#include "fsm/undo/undo_priv.h"

#include <stdlib.h>

#include "base/mem.h"

enum { FIND_BATCH = 1024 };

static const struct undo_item *item_at(const struct undo_plan *p,
    uint32_t tenant, enum tally_space space, struct tally_bytes path)
{
	uint8_t buf[ENTRY_KEY_MAX];

	return undo_find(p, entry_key(buf, space, tenant, path));
}

/* is_from_gap has a flag for each item. */
static int follow_change(struct undo_plan *p, uint32_t tenant,
    const struct history_gap *gap, struct history_id id, bool *is_from_gap)
{
	const struct undo_item *from, *to;
	struct history_change c;
	const int err = history_change_get(p->txn, tenant, id, &c);

	if (err || c.kind != HISTORY_MOVE_IN)
		return err;
	from = item_at(p, tenant, c.space, c.other);
	to = item_at(p, tenant, c.space, c.path);
	if (!to)
		return 0;
	if (tally_path_within(c.other, gap->path) ||
	    (from && is_from_gap[from - p->items]))
		is_from_gap[to - p->items] = true;
	return 0;
}

static int follow_gap(struct undo_plan *p, uint32_t tenant,
    const struct history_gap *gap, bool *is_from_gap)
{
	struct history_search search = {.tenant = tenant,
	    .path = p->op.key,
	    .from = {p->op.undo.revision + 1, 0},
	    .until = UINT64_MAX,
	    .limit = FIND_BATCH};
	struct tally_buf found = tally_buf(SIZE_MAX);
	size_t count = FIND_BATCH;
	int err = 0;

	while (!err && count == FIND_BATCH) {
		const struct history_id *ids;

		err = history_find(p->txn, &search, &found);
		ids = (const void *)found.p;
		count = found.len / sizeof(*ids);
		for (size_t i = 0; !err && i < count; i++) {
			err =
			    follow_change(p, tenant, gap, ids[i], is_from_gap);
			search.from = ids[i];
			search.from.number++;
		}
	}
	tally_buf_fini(&found);
	return err;
}

static int check_discarded(
    const struct undo_plan *p, const struct undo_item *i, bool *out)
{
	struct fsm_entry cur;
	int err;

	*out = undo_applies(i) && i->kind_now && i->kind_now != TALLY_KIND_DIR;
	if (!*out || i->action == UNDO_REMOVE)
		return 0;
	/* A newer file in place of an older one is an ordinary save, by way of
	 * a temporary file in the gap. */
	err = undo_current(p, i->key, &cur);
	*out = !err && cur.e.create_revision <= p->op.undo.revision;
	return err;
}

int undo_find_discarded(struct undo_plan *p, const struct undo_item **out)
{
	struct tally_reader in = tally_reader(p->gaps.p, p->gaps.len);
	bool *is_from_gap = tally_alloc(p->count + 1);
	int err = 0;

	while (!err && in.left) {
		const uint32_t tenant = get_be32(rd_bytes(&in, 4).p);
		struct history_gap gap;

		err = history_gap_take(&in, &gap)
			  ? follow_gap(p, tenant, &gap, is_from_gap)
			  : TALLY_ECORRUPT;
	}
	*out = NULL;
	for (size_t n = 0; !err && !*out && n < p->count; n++) {
		bool is_discarded = false;

		if (is_from_gap[n])
			err = check_discarded(p, &p->items[n], &is_discarded);
		if (is_discarded)
			*out = &p->items[n];
	}
	free(is_from_gap);
	return err;
}
