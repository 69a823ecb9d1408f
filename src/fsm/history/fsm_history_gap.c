// SPDX-License-Identifier: Apache-2.0
/* Excluding and purging paths.
 *
 * CMD_HISTORY_GAP first records the gap, after which no query uses the changes
 * that it covers. It and later CMD_HISTORY_TRIMs then *sweep* them: path by
 * path, oldest first (invariant 2 of history.h). All progress is in the store,
 * so the sweep outlives the client and the leader.
 *
 * A file that was renamed has left its contents under other names. Where a
 * purge sweeps a rename, it stores an *erasure*, which follows that file back
 * to its creation or forward to its removal and omits the contents from each
 * change. Other files that have used those names are not affected. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <string.h>

enum {
	/* The key of an erasure ends with the next change and the direction.
	 * Its value is the le64 revision of the purge. */
	ERASURE_KEY_LEN = HISTORY_CHANGE_KEY_LEN + 1,
	ERASURE_LEN = 8,
};

struct erasure {
	struct history_id id; /* revision 0: the walk has ended */
	bool is_forward;
	uint64_t until;
};

static const struct tally_bytes none = {NULL, 0};

/* --- following a file */

/* Replace change by the next or the previous one of its path. */
static int path_step(
    struct fsm_ctx *c, struct history_change *change, bool is_forward)
{
	const uint32_t tenant = c->fsm->history.tenant;
	const struct history_id id = {
	    change->id.revision, change->id.number + is_forward};
	uint8_t buf[ENTRY_KEY_MAX];
	struct history_index x;
	int err = history_index_get(
	    c->txn, entry_key(buf, change->space, tenant, change->path), &x);

	if (!err)
		err = history_index_find(&x, id);
	if (!err && !is_forward)
		err = history_index_prev(&x);
	return err ? err : history_change_get(c->txn, tenant, x.at.id, change);
}

/* Replace one half of a rename by the other. They are recorded in a row. */
static int rename_step(struct fsm_ctx *c, struct history_change *change)
{
	const struct history_change half = *change;
	const bool is_out = half.kind == HISTORY_MOVE_OUT;
	const struct history_id id = {
	    half.id.revision, is_out ? half.id.number + 1 : half.id.number - 1};
	const int err =
	    history_change_get(c->txn, c->fsm->history.tenant, id, change);

	if (err)
		return err;
	if (change->kind != (is_out ? HISTORY_MOVE_IN : HISTORY_MOVE_OUT))
		return TALLY_ENOTFOUND;
	return tally_bytes_eq(change->path, half.other) ? 0 : TALLY_ENOTFOUND;
}

/* Move e from change to the file's next version in its direction. */
static int erasure_advance(
    struct fsm_ctx *c, struct history_change change, struct erasure *e)
{
	int err = 0;

	if (e->is_forward && change.kind == HISTORY_MOVE_OUT)
		err = rename_step(c, &change);
	else if (e->is_forward && history_has_moved(&change))
		change = (struct history_change){.space = change.space,
		    .path = change.other,
		    .id = {change.id.revision, UINT32_MAX - 1}};
	if (!err && (e->is_forward || change.kind != HISTORY_MOVE_IN))
		err = path_step(c, &change, e->is_forward);
	if (!err && !e->is_forward && change.kind == HISTORY_MOVE_IN)
		err = rename_step(c, &change);
	e->id = change.id;
	if (err || change.id.revision > e->until ||
	    change.image == HISTORY_ABSENT ||
	    change.before.kind != TALLY_KIND_FILE)
		e->id.revision = 0;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int erasure_put(struct fsm_ctx *c, const struct erasure *e)
{
	uint8_t key[ERASURE_KEY_LEN], value[ERASURE_LEN];

	if (!e->id.revision)
		return 0;
	(void)history_change_key(key, c->fsm->history.tenant, e->id);
	key[0] = HISTORY_TAG_ERASURE;
	key[HISTORY_CHANGE_KEY_LEN] = e->is_forward;
	put_le64(value, e->until);
	return store_put(c->txn, STORE_HISTORY, tally_bytes(key, sizeof(key)),
	    tally_bytes(value, sizeof(value)), none);
}

/* Take one step of an erasure, or return TALLY_ENOTFOUND if there is none. */
static int erasure_step(struct fsm_ctx *c, int64_t *work)
{
	const uint32_t tenant = c->fsm->history.tenant;
	uint8_t buf[ERASURE_KEY_LEN];
	struct tally_bytes value,
	    key = history_tenant_key(buf, HISTORY_TAG_ERASURE, tenant);
	struct history_change change;
	struct erasure e;
	int err = store_seek(c->txn, STORE_HISTORY, key, key.len, &key, NULL);

	if (err || (err = store_get(c->txn, STORE_HISTORY, key, &value)))
		return err;
	if (key.len != sizeof(buf) || value.len != ERASURE_LEN)
		return TALLY_ECORRUPT;
	memcpy(buf, key.p, sizeof(buf));
	e = (struct erasure){
	    history_key_id(tally_bytes(buf, HISTORY_CHANGE_KEY_LEN)),
	    buf[HISTORY_CHANGE_KEY_LEN], get_le64(value.p)};
	--*work;
	err = store_remove(
	    c->txn, STORE_HISTORY, tally_bytes(buf, sizeof(buf)), NULL);
	if (err || (err = history_change_get(c->txn, tenant, e.id, &change)))
		return err == TALLY_ENOTFOUND ? 0 : err;
	*work -= fsm_history_work(&change);
	err = erasure_advance(c, change, &e);
	if (!err)
		err = fsm_history_omit(c, &change);
	return err ? err : erasure_put(c, &e);
}

/* --- sweeping */

static int sweep_change(struct fsm_ctx *c, const struct history_gap *g,
    struct tally_bytes key, struct history_id id, int64_t *work)
{
	struct erasure e = {.until = g->until};
	struct history_change change;
	int err =
	    history_change_get(c->txn, c->fsm->history.tenant, id, &change);

	/* Trimming has left the version behind. */
	if (err == TALLY_ENOTFOUND &&
	    id.revision <= c->fsm->history.account.floor) {
		--*work;
		return history_index_remove(c->txn, key, id, false);
	}
	if (err)
		return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
	*work -= fsm_history_work(&change);
	e.is_forward = history_has_moved(&change);
	if (g->sweep == HISTORY_SWEEP_NAMES && change.other.len &&
	    !tally_path_within(change.other, g->path))
		err = erasure_advance(c, change, &e);
	if (!err)
		err = fsm_history_remove(c, &change);
	return err ? err : erasure_put(c, &e);
}

/* Sweep the index keys that continue the gap's path with the separator. */
static int sweep_range(struct fsm_ctx *c, const struct history_gap *g,
    enum tally_space space, uint8_t separator, int64_t *work)
{
	uint8_t top[ENTRY_KEY_MAX + 1], buf[ENTRY_KEY_MAX];
	struct tally_bytes from,
	    prefix = entry_key(top, space, c->fsm->history.tenant, g->path);
	struct history_index x;
	int err = history_index_open(c->txn, &x);

	if (g->path.len)
		top[prefix.len++] = separator;
	if (!err)
		err = history_index_seek(&x, prefix, prefix);
	while (!err && *work > 0 &&
	       !(err = history_index_find(&x, (struct history_id){0, 0}))) {
		if (x.at.id.revision > g->until) {
			err = history_index_next_path(&x);
			continue;
		}
		from = tally_bytes(memcpy(buf, x.key.p, x.key.len), x.key.len);
		err = sweep_change(c, g, from, x.at.id, work);
		if (!err)
			err = history_index_seek(&x, prefix, from);
	}
	history_index_close(&x);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int sweep_gap(struct fsm_ctx *c, struct history_gap *g, int64_t *work)
{
	int err = 0;

	for (unsigned i = 0; !err && i < 4; i++)
		err = sweep_range(c, g,
		    i / 2 ? TALLY_SPACE_BLOBS : TALLY_SPACE_KEYS,
		    i % 2 ? '/' : 0, work);
	if (*work > 0)
		g->sweep = HISTORY_SWEPT;
	return err;
}

/* Replace the selected tenant's gaps. */
static int gaps_store(struct fsm_ctx *c, const struct tally_buf *gaps)
{
	struct fsm_history *h = &c->fsm->history;
	uint8_t buf[HISTORY_TENANT_KEY_LEN];
	const struct tally_bytes key =
	    history_tenant_key(buf, HISTORY_TAG_GAPS, h->tenant);

	if (!gaps->err &&
	    tally_bytes_eq(tally_buf_bytes(gaps), tally_buf_bytes(&h->gaps)))
		return 0;
	tally_buf_reset(&h->gaps);
	tally_buf_put(&h->gaps, gaps->p, gaps->len);
	if (gaps->err || h->gaps.err)
		return TALLY_ENOMEM;
	return gaps->len ? store_put(c->txn, STORE_HISTORY, key,
			       tally_buf_bytes(gaps), none)
			 : store_del(c->txn, STORE_HISTORY, key, none);
}

/* Report whether a gap has ended before the selected tenant's window. */
static bool gap_is_obsolete(
    const struct fsm_history *h, const struct history_gap *g)
{
	return g->sweep == HISTORY_SWEPT &&
	       (g->until <= h->account.floor ||
		   g->until <= h->state.begin_revision);
}

int fsm_history_sweep(struct fsm_ctx *c, int64_t *work)
{
	struct fsm_history *h = &c->fsm->history;
	struct tally_reader in = tally_reader(h->gaps.p, h->gaps.len);
	struct tally_buf *gaps = &c->fsm->record;
	struct history_gap g;
	int err = 0;

	tally_buf_reset(gaps);
	while (!err && history_gap_take(&in, &g)) {
		if (g.sweep != HISTORY_SWEPT)
			err = sweep_gap(c, &g, work);
		if (!gap_is_obsolete(h, &g))
			history_gap_put(&g, gaps);
	}
	if (!err)
		err = gaps_store(c, gaps);
	while (!err && *work > 0)
		err = erasure_step(c, work);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* --- the command */

/* Report whether an old gap is redundant beside a new one. An exclusion never
 * is, since each is ended by its own command. */
static bool gap_is_covered(
    const struct history_gap *old, const struct history_gap *new)
{
	if (old->until == HISTORY_EXCLUDED || new->until == HISTORY_EXCLUDED)
		return old->until ==
		       new->until &&tally_bytes_eq(old->path, new->path);
	return tally_path_within(old->path, new->path) &&
	       old->sweep <= new->sweep;
}

/* Build the gaps as they are after op. */
static int gaps_edit(
    struct fsm_ctx *c, const struct cmd *op, struct tally_buf *out)
{
	const struct fsm_history *h = &c->fsm->history;
	const uint64_t revision = store_state(c->txn)->revision;
	const bool is_purge = op->history_gap.action == HISTORY_PURGE;
	const struct history_gap new = {op->key,
	    is_purge ? revision : HISTORY_EXCLUDED,
	    is_purge ? HISTORY_SWEEP_NAMES : HISTORY_SWEEP_PATH};
	struct tally_reader in = tally_reader(h->gaps.p, h->gaps.len);
	struct history_gap g;
	bool was_covered = false;
	unsigned count = 0;

	tally_buf_reset(out);
	while (history_gap_take(&in, &g)) {
		const bool is_covered = gap_is_covered(&g, &new);

		was_covered |= is_covered;
		if (is_covered && op->history_gap.action == HISTORY_INCLUDE)
			g.until = revision;
		else if (is_covered || gap_is_obsolete(h, &g))
			continue;
		history_gap_put(&g, out);
		count++;
	}
	if (op->history_gap.action == HISTORY_INCLUDE)
		return was_covered ? 0 : TALLY_ENOTFOUND;
	history_gap_put(&new, out);
	/* Exclusions leave space for purges, and a purge of all always fits. */
	if (count >= (is_purge ? HISTORY_GAPS_MAX : HISTORY_GAPS_MAX / 2))
		return TALLY_ETOOBIG;
	return 0;
}

int fsm_op_history_gap(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct fsm_history *h = &c->fsm->history;
	int64_t work = FSM_HISTORY_BATCH;
	int err = op->key.len ? tally_path_check(op->key) : 0;

	if (err || op->history_gap.action > HISTORY_INCLUDE)
		return err ? err : TALLY_EINVAL;
	r->has_number = true;
	if (!c->tenant.id && op->history_gap.action != HISTORY_EXCLUDE)
		return op->history_gap.action == HISTORY_PURGE
			   ? 0
			   : TALLY_ENOTFOUND;
	/* Backups and the archive get a new tenant only with a revision. */
	if (!c->tenant.id)
		err = fsm_op_limits(c, &(struct cmd){.type = CMD_LIMITS}, r);
	if (!err)
		err = fsm_history_select(c, c->tenant.id);
	if (!err)
		err = gaps_edit(c, op, &c->fsm->record);
	if (!err)
		err = gaps_store(c, &c->fsm->record);
	if (err)
		return err;
	/* A purge takes no revision, so the clock tells earlier backups. */
	if (op->history_gap.action == HISTORY_PURGE)
		h->state.purged_ns = store_state(c->txn)->clock_ns = c->now_ns;
	err = fsm_history_sweep(c, &work);
	r->number = work <= 0;
	h->state.is_behind |= work <= 0;
	h->is_state_dirty = h->is_account_dirty = true;
	return err;
}
