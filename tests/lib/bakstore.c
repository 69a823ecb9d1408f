// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/bakstore.h"

#include "lib/run.h"

#include <stdio.h>

#include "backup/db.h"
#include "wire/entry.h"

struct store *bakstore_open(const char *dir)
{
	struct store_opts opts = {.create = true, .map_bytes = 64 << 20};
	struct tally_errmsg msg;
	struct store *s;

	ck_assert_msg(store_open(dir, &opts, &s, &msg) == 0, "%s", msg.text);
	return s;
}

struct store *bakstore_new(const char *dir)
{
	struct store *s = bakstore_open(dir);
	struct store_txn *t;
	uint8_t tenant[24] = {1};

	ck_assert_int_eq(store_begin_write(s, &t), 0);
	ck_assert_int_eq(
	    store_put(t, STORE_TENANT, tally_bytes_str("default"),
		tally_bytes(tenant, sizeof(tenant)), tally_bytes(NULL, 0)),
	    0);
	ck_assert_int_eq(store_commit(t), 0);
	return s;
}

static void bakstore_set_one(struct store_txn *t, unsigned i, const char *text)
{
	struct store_state *st = store_state(t);
	uint8_t raw[ENTRY_KEY_MAX];
	struct tally_bytes key, old;
	struct entry e = {.kind = TALLY_KIND_FILE,
	    .mode = 0644,
	    .ino = 100 + i,
	    .revision = st->revision,
	    .version = 1,
	    .expires_at_ms = i % 3 ? 0 : 5000000000000 + i,
	    .value = tally_bytes_str(text)};
	struct tally_buf b;
	char path[32];
	int rc;

	(void)snprintf(path, sizeof(path), "k/%08u", i);
	key = entry_key(raw, TALLY_SPACE_KEYS, 1, tally_bytes_str(path));
	rc = store_get(t, STORE_ENTRY, key, &old);
	if (rc == TALLY_ENOTFOUND) {
		old = tally_bytes(NULL, 0);
		st->entries++;
	}
	tally_buf_init(&b, 1 << 20);
	entry_encode(&e, &b);
	ck_assert_int_eq(
	    store_put(t, STORE_ENTRY, key, tally_buf_bytes(&b), old), 0);
	tally_buf_fini(&b);
}

void bakstore_set(struct store *s, unsigned from, unsigned n, const char *text)
{
	struct store_txn *t;

	ck_assert_int_eq(store_begin_write(s, &t), 0);
	store_state(t)->revision++;
	for (unsigned i = 0; i < n; i++)
		bakstore_set_one(t, from + i, text);
	ck_assert_int_eq(store_commit(t), 0);
}

void bakstore_hash(struct store *s, char out[STATE_HASH_HEX_LEN])
{
	struct store_txn *t;

	ck_assert_int_eq(store_begin_read(s, &t), 0);
	state_hash_hex(&store_state(t)->hash, out);
	store_abort(t);
}

void bakstore_hash_records(struct store *s, char out[STATE_HASH_HEX_LEN])
{
	struct state_hash hash = {{0}};
	struct tally_bytes key, value;
	struct store_iter *it;
	struct store_txn *t;
	int rc;

	ck_assert_int_eq(store_begin_read(s, &t), 0);
	for (size_t i = 0; i < BACKUP_DB_COUNT; i++) {
		ck_assert_int_eq(store_iter_open(t, backup_dbs[i].db, &it), 0);
		rc = store_iter_first(it, &key, &value);
		for (; rc == 0; rc = store_iter_next(it, &key, &value))
			state_hash_add(&hash, backup_dbs[i].db, key, value);
		ck_assert_int_eq(rc, TALLY_ENOTFOUND);
		store_iter_close(it);
	}
	store_abort(t);
	state_hash_hex(&hash, out);
}
