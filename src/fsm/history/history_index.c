// SPDX-License-Identifier: Apache-2.0
/* Packs of versions, and the cursor over them; see history_index.h. */
#include <config.h>

#include "fsm/history/history.h"

#include <string.h>

static struct history_id pack_last(const struct history_pack *p)
{
	return p->versions[p->count - 1].id;
}

/* --- paths */

int history_index_get(
    struct store_txn *t, struct tally_bytes key, struct history_index *out)
{
	uint8_t buf[HISTORY_INDEX_KEY_MAX];

	*out = (struct history_index){.txn = t, .key = key};
	return store_get(t, STORE_VERSION, history_pack_key(buf, key, NULL),
	    &out->open_pack);
}

int history_index_open(struct store_txn *t, struct history_index *out)
{
	*out = (struct history_index){.txn = t};
	return store_iter_open(t, STORE_VERSION, &out->paths);
}

void history_index_close(struct history_index *x)
{
	store_iter_close(x->paths);
	x->paths = NULL;
}

/* Handle the result of moving x->paths to the record x->key. */
static int path_moved(struct history_index *x, int err)
{
	if (!err && (x->key.len <= ENTRY_KEY_HEAD_LEN ||
			x->key.len > ENTRY_KEY_MAX + 1))
		err = TALLY_ECORRUPT;
	x->key.len = err ? 0 : x->key.len - 1;
	x->pack.count = 0;
	return err;
}

int history_index_seek(
    struct history_index *x, struct tally_bytes prefix, struct tally_bytes from)
{
	store_iter_limit(x->paths, prefix);
	return path_moved(
	    x, store_iter_seek(x->paths, from, &x->key, &x->open_pack));
}

int history_index_next_path(struct history_index *x)
{
	return path_moved(x, store_iter_next(x->paths, &x->key, &x->open_pack));
}

/* --- versions */

static int load_open(struct history_index *x)
{
	x->is_open = true;
	return history_pack_decode(x->open_pack, &x->pack);
}

/* Load the first full pack that ends at or after id or, if is_before, the last
 * one that ends before it. TALLY_ENOTFOUND leaves x unchanged. */
static int load_full(
    struct history_index *x, struct history_id id, bool is_before)
{
	uint8_t buf[HISTORY_INDEX_KEY_MAX];
	struct tally_bytes raw, key = history_pack_key(buf, x->key, &id);
	struct store_iter *it;
	int err = store_iter_open(x->txn, STORE_VERSION, &it);

	if (err)
		return err;
	store_iter_limit(it, tally_bytes(buf, key.len - HISTORY_ID_LEN));
	err = store_iter_seek(it, key, &key, &raw);
	if (is_before && (!err || err == TALLY_ENOTFOUND))
		err = store_iter_prev(it, &key, &raw);
	store_iter_close(it);
	if (err)
		return err;
	x->is_open = false;
	return history_pack_decode(raw, &x->pack);
}

static int move_to(struct history_index *x, unsigned position)
{
	if (position >= x->pack.count)
		return TALLY_ENOTFOUND;
	x->position = position;
	x->at = x->pack.versions[position];
	return 0;
}

int history_index_find(struct history_index *x, struct history_id id)
{
	const struct history_pack *p = &x->pack;
	unsigned i = 0;
	int err = load_open(x);

	if (!err && history_id_compare(id, p->versions[0].id) < 0)
		err = load_full(x, id, false);
	if (err && err != TALLY_ENOTFOUND)
		return err;
	while (i < p->count && history_id_compare(p->versions[i].id, id) < 0)
		i++;
	return move_to(x, i);
}

int history_index_last(struct history_index *x)
{
	const int err = load_open(x);

	return err ? err : move_to(x, x->pack.count - 1);
}

int history_index_next(struct history_index *x)
{
	if (x->is_open || x->position + 1 < x->pack.count)
		return move_to(x, x->position + 1);
	return history_index_find(
	    x, (struct history_id){x->at.id.revision, x->at.id.number + 1});
}

int history_index_prev(struct history_index *x)
{
	int err;

	if (x->position)
		return move_to(x, x->position - 1);
	err = load_full(x, x->at.id, true);
	return err ? err : move_to(x, x->pack.count - 1);
}

int history_index_change(
    const struct history_index *x, struct history_change *out)
{
	const int err =
	    history_change_get(x->txn, get_be32(x->key.p + 1), x->at.id, out);

	return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
}

/* --- writing */

/* Write x->pack as the open pack or a full one. is_new saves a search. */
static int pack_store(const struct history_index *x, bool is_open, bool is_new)
{
	uint8_t key_buf[HISTORY_INDEX_KEY_MAX], buf[HISTORY_PACK_BYTES_MAX];
	const struct history_id last = pack_last(&x->pack);
	const struct tally_bytes key =
	    history_pack_key(key_buf, x->key, is_open ? NULL : &last);
	const struct tally_bytes raw = history_pack_encode(&x->pack, buf);

	return is_new ? store_insert(x->txn, STORE_VERSION, key, raw)
		      : store_put(x->txn, STORE_VERSION, key, raw,
			    tally_bytes(NULL, 0));
}

/* Move to a version that must exist. */
static int find_exactly(struct history_index *x, struct history_id id)
{
	const int err = history_index_find(x, id);

	if (err && err != TALLY_ENOTFOUND)
		return err;
	return err || history_id_compare(x->at.id, id) ? TALLY_ECORRUPT : 0;
}

int history_index_put(
    struct store_txn *t, struct tally_bytes key, struct history_version v)
{
	struct history_index x;
	int err = history_index_get(t, key, &x);
	const bool is_new = err == TALLY_ENOTFOUND;

	if (!is_new && (err || (err = load_open(&x))))
		return err;
	if (!is_new && history_id_compare(v.id, pack_last(&x.pack)) <= 0) {
		err = find_exactly(&x, v.id);
		x.pack.versions[x.position] = v;
		return err ? err : pack_store(&x, x.is_open, false);
	}
	if (x.pack.count == HISTORY_PACK_MAX) {
		err = pack_store(&x, false, true);
		if (err)
			return err;
		x.pack.count = 0;
	}
	x.pack.versions[x.pack.count++] = v;
	return pack_store(&x, true, is_new);
}

int history_index_remove(struct store_txn *t, struct tally_bytes key,
    struct history_id id, bool is_trimmed)
{
	uint8_t buf[HISTORY_INDEX_KEY_MAX];
	struct history_index x;
	int err = history_index_get(t, key, &x);

	if (err || (err = find_exactly(&x, id)))
		return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
	x.pack.count -= x.position + 1;
	if (!x.pack.count) {
		err = store_remove(t, STORE_VERSION,
		    history_pack_key(buf, key, x.is_open ? NULL : &id), NULL);
		return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
	}
	if (is_trimmed)
		return 0;
	memmove(x.pack.versions, x.pack.versions + x.position + 1,
	    x.pack.count * sizeof(x.at));
	return pack_store(&x, x.is_open, false);
}
