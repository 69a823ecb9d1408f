// SPDX-License-Identifier: Apache-2.0
/* Incremental recomputation of the state hash while the store is in use.
 *
 * The scrub sums the records up to a cursor, and the writer applies every
 * later modification of those records to that sum. When the cursor reaches the
 * end, the sum must equal the store's own. Cursor and sum are committed with
 * the counters, so a pass needs no long transaction and survives restarts. */
#include <config.h>

#include "store/store_priv.h"

#include <string.h>

bool store_scrub_has_passed(
    const struct store_scrub *s, enum store_db db, struct tally_bytes key)
{
	if (db != s->db)
		return db < s->db;
	return tally_bytes_cmp(key, tally_bytes(s->key, s->key_len)) <= 0;
}

void store_scrub_rewind(struct store_txn *t)
{
	t->integrity.scrub = (struct store_scrub){0};
}

static int scrub_record(
    struct store_txn *t, struct tally_bytes key, struct store_scrub_result *out)
{
	struct store_scrub *s = &t->integrity.scrub;
	struct tally_bytes value;
	/* Unlike the cursor, a lookup exercises the keys in branch pages. */
	int err = store_get(t, s->db, key, &value);

	if (err == TALLY_ENOTFOUND || store_scrub_has_passed(s, s->db, key))
		return store_err(STORE_BAD_ORDER, "scrub");
	if (err)
		return err;
	if (store_db_hashed(s->db))
		state_hash_add(&s->hash, s->db, key, value);
	s->sum += get_le64(value.p - STORE_CHECKSUM_LEN);
	memcpy(s->key, key.p, key.len);
	s->key_len = key.len;
	out->records++;
	out->bytes += key.len + value.len;
	return 0;
}

/* Continue in the cursor's database. Returns TALLY_ENOTFOUND at its end. */
static int scrub_db(
    struct store_txn *t, uint64_t max_bytes, struct store_scrub_result *out)
{
	struct store_scrub *s = &t->integrity.scrub;
	struct tally_bytes last = tally_bytes(s->key, s->key_len), key, value;
	struct store_iter *it;
	int err = store_iter_open(t, s->db, &it);

	if (err)
		return err;
	err = last.len ? store_iter_seek(it, last, &key, &value)
		       : store_iter_first(it, &key, &value);
	if (!err && tally_bytes_eq(key, last))
		err = store_iter_next(it, &key, &value);
	while (!err && out->bytes < max_bytes) {
		err = scrub_record(t, key, out);
		if (!err)
			err = store_iter_next(it, &key, &value);
	}
	store_iter_close(it);
	return err;
}

int store_scrub_step(
    struct store_txn *t, uint64_t max_bytes, struct store_scrub_result *out)
{
	struct store_scrub *s = &t->integrity.scrub;

	*out = (struct store_scrub_result){0};
	for (; s->db < STORE_DB_COUNT; s->db++, s->key_len = 0) {
		int err = scrub_db(t, max_bytes, out);

		if (err != TALLY_ENOTFOUND)
			return err;
	}
	if (s->sum != t->integrity.sum ||
	    !state_hash_eq(&s->hash, &t->state.hash))
		return store_err(STORE_BAD_HASH, "scrub");
	store_scrub_rewind(t);
	out->is_complete = true;
	return 0;
}

uint64_t store_record_count(struct store_txn *t)
{
	uint64_t count = 0;
	MDB_stat st;

	for (int db = 0; db < STORE_DB_COUNT; db++)
		if (!STORE_CALL(mdb_stat(t->txn, t->env->dbi[db], &st), "stat"))
			count += st.ms_entries;
	return count;
}
