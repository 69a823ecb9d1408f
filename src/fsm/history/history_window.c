// SPDX-License-Identifier: Apache-2.0
/* What the history covers, its changes in order of time, and its chunks. */
#include <config.h>

#include "fsm/history/history.h"

#include <string.h>
#include <sys/param.h>

#include "fsm/fsm_priv.h"
#include "wire/record/chunk_patch.h"

int history_state_get(struct store_txn *t, struct history_state *out)
{
	struct tally_bytes raw;
	int err = store_get(t, STORE_HISTORY, HISTORY_STATE_KEY, &raw);

	return err ? err : history_state_decode(raw, out);
}

/* Get a record of a tenant, which is empty if it does not exist. */
static int tenant_record(struct store_txn *t, enum history_tag tag,
    uint32_t tenant, struct tally_bytes *out)
{
	uint8_t key[HISTORY_TENANT_KEY_LEN];
	int err = store_get(
	    t, STORE_HISTORY, history_tenant_key(key, tag, tenant), out);

	if (err != TALLY_ENOTFOUND)
		return err;
	*out = tally_bytes(NULL, 0);
	return 0;
}

int history_account_get(
    struct store_txn *t, uint32_t tenant, struct history_account *out)
{
	struct tally_bytes raw;
	int err = tenant_record(t, HISTORY_TAG_ACCOUNT, tenant, &raw);

	*out = (struct history_account){0};
	return err || !raw.len ? err : history_account_decode(raw, out);
}

int history_gaps_get(
    struct store_txn *t, uint32_t tenant, struct tally_bytes *out)
{
	const int err = tenant_record(t, HISTORY_TAG_GAPS, tenant, out);
	struct history_gap gap;
	struct tally_reader in;

	if (err)
		return err;
	/* A gap that is passed over would expose what was purged. */
	in = tally_reader(out->p, out->len);
	while (history_gap_take(&in, &gap))
		continue;
	return in.bad ? TALLY_ECORRUPT : 0;
}

int history_window(
    struct store_txn *t, uint32_t tenant, struct history_window *out)
{
	const struct store_state *st = store_state(t);
	int err = history_state_get(t, &out->state);

	if (err == TALLY_ENOTFOUND) {
		out->state = history_state_new(st->revision, st->clock_ns);
		err = 0;
	}
	if (!err)
		err = history_account_get(t, tenant, &out->account);
	if (!err)
		err = history_gaps_get(t, tenant, &out->gaps);
	if (err)
		return err;
	out->last = st->revision;
	if (!history_is_on(&out->state)) {
		out->first = st->revision;
		out->first_ns = st->clock_ns;
		return 0;
	}
	out->first = MAX(out->state.begin_revision, out->account.floor);
	out->first_ns = out->account.floor > out->state.begin_revision
			    ? out->account.floor_ns
			    : out->state.begin_ns;
	/* Times from a wrong clock do not bound those that followed. */
	if (out->account.step_revision > out->first)
		out->first_ns = MIN(out->first_ns, out->account.step_ns);
	if (out->account.step_revision > out->first)
		out->first_ns = MAX(out->first_ns, out->account.ambiguous_ns);
	return 0;
}

/* --- changes */

int history_change_get(struct store_txn *t, uint32_t tenant,
    struct history_id id, struct history_change *out)
{
	uint8_t buf[HISTORY_CHANGE_KEY_LEN];
	const struct tally_bytes key = history_change_key(buf, tenant, id);
	struct tally_bytes raw;
	int err = store_get(t, STORE_HISTORY, key, &raw);

	return err ? err : history_change_decode(key, raw, out);
}

/* Get the first change at or after id or, if is_before, the last one before. */
static int change_near(struct store_txn *t, uint32_t tenant,
    struct history_id id, bool is_before, struct history_change *out)
{
	uint8_t buf[HISTORY_CHANGE_KEY_LEN];
	const struct tally_bytes from = history_change_key(buf, tenant, id);
	struct tally_bytes key, raw;
	struct store_iter *it;
	int err = store_iter_open(t, STORE_HISTORY, &it);

	if (err)
		return err;
	store_iter_limit(it, tally_bytes(buf, HISTORY_TENANT_KEY_LEN));
	err = store_iter_seek(it, from, &key, is_before ? NULL : &raw);
	if (is_before && (!err || err == TALLY_ENOTFOUND))
		err = store_iter_prev(it, &key, &raw);
	store_iter_close(it);
	return err ? err : history_change_decode(key, raw, out);
}

int history_change_seek(struct store_txn *t, uint32_t tenant,
    struct history_id id, struct history_change *out)
{
	return change_near(t, tenant, id, false, out);
}

int history_window_narrow(struct store_txn *t, uint32_t tenant,
    uint64_t key_revision, struct history_window *w)
{
	const uint64_t first = MIN(key_revision, w->account.last_clear);
	struct history_change c;
	int err;

	if (key_revision <= w->account.first_clear || first <= w->first)
		return 0;
	w->first = first;
	err =
	    change_near(t, tenant, (struct history_id){first + 1, 0}, true, &c);
	if (!err)
		w->first_ns = MAX(w->first_ns, c.time_ns);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* --- points */

/* Raise *low to the last revision up to high with a change that is not later
 * than the time. The times of those changes must ascend. */
static int search_time(struct store_txn *t, uint32_t tenant, int64_t time_ns,
    uint64_t *low, uint64_t high)
{
	while (*low < high) {
		const struct history_id mid = {*low + (high - *low) / 2 + 1, 0};
		struct history_change c;
		int err = history_change_seek(t, tenant, mid, &c);

		if (err && err != TALLY_ENOTFOUND)
			return err;
		if (err || c.id.revision > high || c.time_ns > time_ns)
			high = mid.revision - 1;
		else
			*low = c.id.revision;
	}
	return 0;
}

/* Like search_time, and get the next change. Its time is 0 if there is none. */
static int search_next(struct store_txn *t, uint32_t tenant, int64_t time_ns,
    uint64_t *low, uint64_t high, struct history_change *out)
{
	int err = search_time(t, tenant, time_ns, low, high);

	*out = (struct history_change){0};
	if (!err)
		err = history_change_seek(
		    t, tenant, (struct history_id){*low + 1, 0}, out);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int history_revision_at(struct store_txn *t, uint32_t tenant, int64_t time_ns,
    int64_t now_ns, uint64_t *out)
{
	struct history_window w;
	struct history_change next;
	uint64_t step;
	int err = history_window(t, tenant, &w);

	if (err || time_ns < w.first_ns)
		return err ? err : TALLY_ERANGE;
	*out = w.first;
	step = w.account.step_revision > w.first ? w.account.step_revision : 0;
	err = search_next(
	    t, tenant, time_ns, out, step ? step - 1 : w.last, &next);
	if (!err && step && time_ns >= w.account.step_ns) {
		/* The time occurred both before and after the step. */
		if (next.id.revision < step && next.time_ns <= now_ns)
			return TALLY_ECLOCK;
		*out = step;
		err = search_next(t, tenant, time_ns, out, w.last, &next);
	} else if (step) {
		now_ns = w.account.step_ns;
	}
	/* A change that a fast clock stamped may have preceded the time. */
	return !err && next.time_ns - FSM_CLOCK_BACK_NS > now_ns ? TALLY_ECLOCK
								 : err;
}

int history_view_open(struct store_txn *t, uint32_t tenant, uint64_t revision,
    struct history_view *out)
{
	struct history_window w;
	struct history_change c;
	int err = history_window(t, tenant, &w);

	*out = (struct history_view){.tenant = tenant, .revision = revision};
	tally_buf_init(&out->value, TALLY_VALUE_HARD_MAX);
	tally_buf_init(&out->voids, SIZE_MAX);
	if (err)
		return err;
	if (revision < w.first || revision > w.last ||
	    (revision > w.state.jump_from && revision < w.state.jump_to))
		return TALLY_ERANGE;
	err = change_near(
	    t, tenant, (struct history_id){revision + 1, 0}, true, &c);
	out->has_changes = !err && c.id.revision > w.first;
	out->time_ns = out->has_changes ? c.time_ns : w.first_ns;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

void history_view_close(struct history_view *v)
{
	tally_buf_fini(&v->value);
	tally_buf_fini(&v->voids);
}

/* --- chunks */

static int chunk_record_get(struct store_txn *t, uint32_t tenant,
    const uint8_t *hash, bool is_patched, struct history_chunk *out)
{
	uint8_t key[HISTORY_CHUNK_KEY_LEN];
	struct tally_bytes raw;
	int err = store_get(t, STORE_HISTORY,
	    history_chunk_key(key, tenant, hash, is_patched), &raw);

	if (!err)
		err = history_chunk_decode(raw, out);
	return !err && out->is_patched != is_patched ? TALLY_ECORRUPT : err;
}

int history_chunk_get(struct store_txn *t, uint32_t tenant,
    const uint8_t hash[BLOB_HASH_LEN], struct history_chunk *out)
{
	int err = chunk_record_get(t, tenant, hash, false, out);

	if (err == TALLY_ENOTFOUND)
		err = chunk_record_get(t, tenant, hash, true, out);
	if (err)
		*out = (struct history_chunk){0};
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Find a tenant that retains the chunk as a patch. */
static int patch_tenant(struct store_txn *t, const uint8_t *hash, uint32_t *out)
{
	uint8_t buf[HISTORY_CHUNK_KEY_LEN];
	struct tally_bytes key = history_chunk_key(buf, 0, hash, true);
	int err =
	    store_seek(t, STORE_HISTORY, key, 1 + BLOB_HASH_LEN, &key, NULL);

	if (!err && key.len != sizeof(buf))
		err = TALLY_ECORRUPT;
	if (!err)
		*out = get_be32(key.p + 1 + BLOB_HASH_LEN);
	return err;
}

int history_chain(struct store_txn *t, const uint8_t hash[BLOB_HASH_LEN],
    struct history_chain *out)
{
	struct history_chunk c;
	uint32_t tenant = 0;
	int err = patch_tenant(t, hash, &tenant);

	*out = (struct history_chain){0};
	tally_buf_init(&out->patches, BLOB_CHUNK); /* the weight is less */
	memcpy(out->base, hash, BLOB_HASH_LEN);
	while (!err && !(err = out->patches.err) &&
	       !(err = chunk_record_get(t, tenant, out->base, true, &c))) {
		out->len = out->len ? out->len : c.len;
		memcpy(out->base, c.base, BLOB_HASH_LEN);
		chunk_patch_chain(c.extents, &out->patches);
	}
	return err == TALLY_ENOTFOUND && out->len ? 0 : err;
}

int history_chunks(struct store_txn *t, struct tally_buf *out)
{
	const uint8_t tag = HISTORY_TAG_CHUNK;
	struct tally_bytes key;
	struct store_iter *it;
	int err = store_iter_start(
	    t, STORE_HISTORY, tally_bytes(&tag, 1), &it, &key, NULL);

	for (; !err; err = store_iter_next(it, &key, NULL))
		if (key.len == HISTORY_CHUNK_KEY_LEN)
			tally_buf_put(
			    out, key.p + HISTORY_TENANT_KEY_LEN, BLOB_HASH_LEN);
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? out->err : err;
}
