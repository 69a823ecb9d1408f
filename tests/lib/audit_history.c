// SPDX-License-Identifier: Apache-2.0
/* Recounts the history: its index, its accounts and its chunk references. */
#include <config.h>

#include "lib/audit.h"

#include <sys/param.h>

#include "fsm/fsm.h"
#include "fsm/history/history.h"
#include "store/chunk_index.h"

/* Each figure is what was counted minus what is recorded, over all tenants. */
struct recount {
	struct store_txn *txn;
	uint64_t changes, index_records, references;
	uint64_t record_bytes, chunk_bytes, total_bytes;
};

enum { RECORD_OVERHEAD = 18, PACK_CHARGE = 15 };

static const char *count_change(
    struct recount *r, struct tally_bytes key, struct tally_bytes value)
{
	const uint32_t tenant = get_be32(key.p + 1);
	uint8_t buf[ENTRY_KEY_MAX];
	struct history_index x;
	struct history_change c;
	struct history_window w;

	if (history_change_decode(key, value, &c) ||
	    history_window(r->txn, tenant, &w))
		return "a change of the history is malformed";
	if (c.id.revision < w.account.floor || c.id.revision > w.last)
		return "a change of the history is outside its window";
	if (history_index_get(
		r->txn, entry_key(buf, c.space, tenant, c.path), &x) ||
	    history_index_find(&x, c.id) || history_id_compare(x.at.id, c.id) ||
	    x.at.kind != c.kind || x.at.image != c.image)
		return "a change of the history is not in its index";
	r->changes++;
	r->index_records++;
	r->references += c.chunks.len / HISTORY_CHUNK_LEN;
	r->record_bytes +=
	    key.len + value.len + x.key.len + PACK_CHARGE + 2 * RECORD_OVERHEAD;
	return NULL;
}

static const char *count_chunk(struct recount *r, struct tally_bytes key)
{
	const bool is_patched = key.p[0] == HISTORY_TAG_PATCH;
	const uint8_t *hash = key.p + (is_patched ? 1 : HISTORY_TENANT_KEY_LEN);
	const uint32_t tenant =
	    get_be32(key.p + 1 + (is_patched ? BLOB_HASH_LEN : 0));
	struct history_chunk retained, base;
	struct chunk_record live;

	if (history_chunk_get(r->txn, tenant, hash, &retained) ||
	    !retained.count || retained.is_patched != is_patched ||
	    chunk_index_get(r->txn, tenant, hash, &live))
		return "a retained chunk is malformed";
	r->references -= retained.count;
	if (!is_patched) {
		r->chunk_bytes +=
		    live.refs ? 0 : MAX(retained.len, FSM_LOOSE_CHUNK_MIN);
		return NULL;
	}
	if (live.refs)
		return "a chunk of a current blob is retained as a patch";
	if (history_chunk_get(r->txn, tenant, retained.base, &base) ||
	    base.weight <= retained.weight)
		return "the base of a patch is missing or too light";
	r->references++;
	r->record_bytes += HISTORY_PATCH_OVERHEAD + retained.extents.len;
	return NULL;
}

static const char *count_record(
    struct recount *r, struct tally_bytes key, struct tally_bytes value)
{
	struct history_account a;
	struct history_state s;

	if (key.p[0] == HISTORY_TAG_CHANGE)
		return count_change(r, key, value);
	if (key.p[0] == HISTORY_TAG_CHUNK || key.p[0] == HISTORY_TAG_PATCH)
		return count_chunk(r, key);
	if (key.p[0] == HISTORY_TAG_STATE) {
		if (history_state_decode(value, &s))
			return "the history's state is malformed";
		r->total_bytes -= s.bytes;
	} else if (key.p[0] == HISTORY_TAG_ACCOUNT) {
		if (history_account_decode(value, &a))
			return "an account of the history is malformed";
		r->changes -= a.changes;
		r->record_bytes -= a.record_bytes;
		r->chunk_bytes -= a.chunk_bytes;
		r->total_bytes += a.record_bytes + a.chunk_bytes;
	}
	return NULL;
}

static const char *count_pack(
    struct recount *r, struct tally_bytes key, struct tally_bytes value)
{
	const uint32_t tenant = get_be32(key.p + 1);
	struct history_change c;
	struct history_window w;
	struct history_pack p;

	if (history_pack_decode(value, &p) ||
	    history_window(r->txn, tenant, &w))
		return "a pack of the history's index is malformed";
	for (unsigned i = 0; i < p.count; i++)
		if (!history_change_get(r->txn, tenant, p.versions[i].id, &c))
			r->index_records--;
		else if (i + 1 == p.count ||
			 p.versions[i].id.revision > w.account.floor)
			return "a version in the history's index has no change";
	return NULL;
}

static const char *count_database(struct recount *r, enum store_db db)
{
	struct tally_bytes key, value;
	const char *wrong = NULL;
	struct store_iter *it;
	int err;

	if (store_iter_open(r->txn, db, &it))
		return "a cursor cannot be opened";
	for (err = store_iter_first(it, &key, &value); !err && !wrong;
	     err = store_iter_next(it, &key, &value))
		if (db == STORE_HISTORY)
			wrong = count_record(r, key, value);
		else
			wrong = count_pack(r, key, value);
	store_iter_close(it);
	return wrong || err == TALLY_ENOTFOUND ? wrong : "a cursor failed";
}

const char *audit_history(struct store_txn *t)
{
	struct recount r = {.txn = t};
	const char *wrong = count_database(&r, STORE_HISTORY);

	if (wrong || (wrong = count_database(&r, STORE_VERSION)))
		return wrong;
	if (r.index_records)
		return "the history's index has more than its changes";
	if (r.references)
		return "the history's chunk references differ from a recount";
	return r.changes || r.record_bytes || r.chunk_bytes || r.total_bytes
		   ? "the history's accounts differ from a recount"
		   : NULL;
}
