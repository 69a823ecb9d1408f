// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "backup/peek.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

enum { PEEK_MAP_MORE = 1 << 30 };

/* Adds up a database. */
static int peek_sum(struct store_txn *t, enum store_db db,
    struct state_hash *hash, uint64_t *entries, uint64_t *bytes)
{
	struct tally_bytes key, value;
	struct store_iter *it;
	int err = store_iter_open(t, db, &it);

	if (err)
		return err;
	err = store_iter_first(it, &key, &value);
	while (!err) {
		state_hash_add(hash, db, key, value);
		*entries += 1;
		*bytes += key.len + value.len;
		err = store_iter_next(it, &key, &value);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int peek_recount(struct store_txn *t, struct peek *out)
{
	static const enum store_db hashed[] = {
	    STORE_TENANT, STORE_LEASE, STORE_LOCK};
	struct state_hash hash = {{0}};
	uint64_t entries = 0, bytes = 0, others = 0;
	int err = peek_sum(t, STORE_ENTRY, &hash, &entries, &bytes);

	for (size_t i = 0; !err && i < sizeof(hashed) / sizeof(*hashed); i++)
		err = peek_sum(t, hashed[i], &hash, &others, &others);
	if (err)
		return err;
	out->is_recounted = true;
	out->hash_is_right = state_hash_eq(&hash, &out->state.hash);
	out->count_is_right =
	    entries == out->state.entries && bytes == out->state.bytes;
	return 0;
}

int peek_store(const char *state_dir, bool recount, struct peek *out,
    struct tally_errmsg *msg)
{
	struct store_opts opts = {.create = false};
	struct store_txn *t;
	struct store *s;
	int err = store_open(state_dir, &opts, &s, msg);

	*out = (struct peek){.is_recounted = false};
	if (err)
		return err;
	err = store_begin_read(s, &t);
	if (!err) {
		out->state = *store_state(t);
		memcpy(out->cluster_id, store_cluster_id(s),
		    sizeof(out->cluster_id));
		state_hash_hex(&out->state.hash, out->state_hash);
		if (recount)
			err = peek_recount(t, out);
		store_abort(t);
	}
	store_close(s);
	return err ? tally_fail(msg, err, "cannot read the store %s: %s",
			 state_dir, tally_err_text(err))
		   : 0;
}

int peek_put_cluster_id(const char *state_dir,
    const uint8_t id[STORE_CLUSTER_ID_LEN], uint64_t after,
    struct tally_errmsg *msg)
{
	struct store_opts opts = {.create = false};
	char path[PATH_MAX];
	struct store *s;
	struct stat st;
	int err;

	(void)snprintf(path, sizeof(path), "%s/data.mdb", state_dir);
	if (stat(path, &st) == 0) /* a large one must be able to grow, too */
		opts.map_bytes = (uint64_t)st.st_size + PEEK_MAP_MORE;
	err = store_open(state_dir, &opts, &s, msg);
	if (err)
		return err;
	err = store_replace_cluster_id(s, id, after);
	store_close(s);
	return err ? tally_fail(msg, err, "cannot write the store %s: %s",
			 state_dir, tally_err_text(err))
		   : 0;
}
