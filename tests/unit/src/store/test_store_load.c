// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"

#include <lmdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "lib/audit.h"
#include "wire/path.h"

/* Tests of bulk loading and of the golden store file. */

static struct tfsm f;
static char *dir; /* of the new store */
static struct store_load *load;

static void on_open(void)
{
	tfsm_open(&f);
	dir = run_tmpdir();
	ck_assert_int_eq(store_load_begin(dir, &load, NULL), 0);
}

static void on_close(void)
{
	store_load_abort(load);
	tfsm_close(&f);
	run_rmtree(dir);
	free(dir);
}

/* Fill the store deterministically with every kind of record. */
static void fill(void)
{
	struct cmd ops[] = {tfsm_op_value(CMD_SET, "a/b/c", "value"),
	    tfsm_op_value(CMD_SET, "a-b", ""), tfsm_op(CMD_MKDIR, "dir"),
	    tfsm_op_value(CMD_SYMLINK, "link", "a/b/c"),
	    tfsm_op_value(CMD_SET, "ttl", "v"),
	    tfsm_op_value(CMD_SET, "theirs", "v"),
	    tfsm_op_value(CMD_SETXATTR, "a-b", "x"), tfsm_op(CMD_LIMITS, ""),
	    tfsm_op(CMD_SETATTR, "")};

	ops[4].ttl_ms = 5000;
	ops[5].tenant = tfsm_tenant(&f, "other");
	ops[5].ttl_ms = 1000;
	ops[6].xattr.name = tally_bytes_str("user.x");
	ops[6].idem = tally_bytes_str("once");
	ops[7].limits.max[QUOTA_BYTES] = 1 << 20;
	ops[8].setattr.mask = CMD_M_UID;
	ops[8].uid = 9;
	ck_assert_int_eq(tfsm_apply(&f, tfsm_pack(&f, ops, 9), 9, NULL), 0);
}

static int load_db(enum store_db db)
{
	struct tally_bytes key, value;
	struct store_iter *it;
	struct store_txn *t;
	int err;

	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(store_iter_open(t, db, &it), 0);
	err = store_iter_first(it, &key, &value);
	while (!err) {
		err = store_load_put(load, db, key, value);
		if (!err)
			err = store_iter_next(it, &key, &value);
	}
	store_iter_close(it);
	store_abort(t);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static void finish(struct state_hash *out)
{
	struct store_state st = tfsm_state(&f);

	ck_assert_int_eq(store_load_finish(load, &st, out), 0);
	load = NULL;
}

static struct store *open_loaded(void)
{
	struct store_opts opts = {.map_bytes = 256 << 20, .nosync = true};
	struct tally_errmsg msg;
	struct store *s;

	ck_assert_msg(store_open(dir, &opts, &s, &msg) == 0, "%s", msg.text);
	return s;
}

START_TEST(a_loaded_store_has_the_same_hash)
{
	const uint64_t ten_years_us = UINT64_C(3650) * 86400 * 1000000;
	tally_nsec began_ns = tally_clock_real_ns();
	uint64_t us;
	struct store_state was, is;
	struct state_hash h;
	struct store_txn *t;
	struct store *s;
	const char *wrong;

	fill();
	ck_assert_int_eq(load_db(STORE_ENTRY), 0);
	ck_assert_int_eq(load_db(STORE_TENANT), 0);
	finish(&h);
	was = tfsm_state(&f);
	s = open_loaded();
	wrong = audit_store(s);
	ck_assert_msg(!wrong, "%s", wrong);
	ck_assert_int_eq(store_begin_read(s, &t), 0);
	is = *store_state(t);
	store_abort(t);
	ck_assert(state_hash_eq(&h, &was.hash));
	ck_assert(state_hash_eq(&is.hash, &was.hash));
	ck_assert_uint_eq(is.entries, was.entries);
	ck_assert_uint_eq(is.bytes, was.bytes);
	ck_assert_uint_eq(is.next_ino, was.next_ino);
	ck_assert_uint_eq(is.next_tenant, was.next_tenant);
	ck_assert_int_eq(is.clock_ns, was.clock_ns);
	/* Beyond any revision issued since the backup. */
	us = (uint64_t)(began_ns - was.clock_ns) / 1000;
	if (us > ten_years_us)
		us = ten_years_us;
	ck_assert_uint_ge(is.revision, was.revision + us + (UINT64_C(1) << 40));
	ck_assert_uint_lt(is.revision, UINT64_C(1) << 53);
	ck_assert_uint_eq(is.applied_index, 0);
	ck_assert_uint_eq(is.change_count, 0);
	ck_assert_uint_eq(is.idem_count, 0);
	ck_assert_mem_ne(store_cluster_id(s), store_cluster_id(f.store), 16);
	store_close(s);
}
END_TEST

static int publish(const char *topic, const char *lines)
{
	struct cmd op = tfsm_op_value(CMD_PUBLISH, topic, lines);

	op.space = TALLY_SPACE_EVENTS;
	op.ttl_ms = 60000;
	return tfsm_run(&f, &op);
}

static int on_block(uint64_t begin, const struct entry *block, void *arg)
{
	uint64_t *next = arg;

	ck_assert(!*next || *next == begin);
	*next = begin + block->value.len;
	return 0;
}

/* Event positions issued after the backup must not be reused. */
START_TEST(event_positions_are_not_reused)
{
	const struct tally_bytes t1 = tally_bytes_str("t1");
	struct query_scope scope;
	struct query_topic topic;
	struct store_state was;
	struct state_hash h;
	struct store_txn *t;
	struct store *s;
	const char *wrong;
	uint64_t next = 0;

	fill();
	ck_assert_int_eq(publish("t1", "a\n"), 0);
	ck_assert_int_eq(publish("t1", "b\nc\n"), 0);
	ck_assert_int_eq(publish("t2", "d\n"), 0);
	ck_assert_int_eq(load_db(STORE_ENTRY), 0);
	ck_assert_int_eq(load_db(STORE_TENANT), 0);
	finish(&h);
	was = tfsm_state(&f);
	ck_assert(state_hash_eq(&h, &was.hash));
	ck_assert_int_eq(publish("t1", "lost\n"), 0);
	s = open_loaded();
	wrong = audit_store(s);
	ck_assert_msg(!wrong, "%s", wrong);
	ck_assert_int_eq(store_begin_read(s, &t), 0);
	ck_assert_int_eq(query_scope(t, TALLY_SPACE_EVENTS,
			     tally_bytes_str("default"), &scope),
	    0);
	ck_assert_int_eq(query_topic(t, &scope, t1, &topic), 0);
	ck_assert_uint_gt(topic.begin, (uint64_t)f.r.number);
	ck_assert_uint_eq(topic.end, topic.begin + 6);
	ck_assert_uint_eq(topic.events, 3);
	ck_assert_int_eq(query_events(t, &scope, t1, 0, on_block, &next), 0);
	ck_assert_uint_eq(next, topic.end);
	store_abort(t);
	store_close(s);
}
END_TEST

/* A loaded store behaves like the original. */
START_TEST(loaded_store_accepts_writes)
{
	struct cmd expire = tfsm_op(CMD_EXPIRE, "");
	struct query_limits was, is;
	struct state_hash h;
	char *loaded = strdup(dir);

	fill();
	was = tfsm_usage(&f);
	ck_assert_int_eq(load_db(STORE_ENTRY), 0);
	ck_assert_int_eq(load_db(STORE_TENANT), 0);
	finish(&h);
	store_close(f.store);
	run_rmtree(f.dir);
	free(f.dir);
	f.dir = loaded;
	f.store = open_loaded();
	is = tfsm_usage(&f);
	ck_assert_uint_eq(is.used[QUOTA_BYTES], was.used[QUOTA_BYTES]);
	ck_assert_uint_eq(is.used[QUOTA_ENTRIES], was.used[QUOTA_ENTRIES]);
	ck_assert_uint_eq(is.max[QUOTA_BYTES], was.max[QUOTA_BYTES]);
	ck_assert(tfsm_has(&f, "a/b/c", "value"));
	tfsm_sleep_ms(&f, 10000);
	expire.expire.max_entries = 10;
	ck_assert_int_eq(tfsm_run(&f, &expire), 0);
	ck_assert_int_eq(f.r.number, 2);
	ck_assert_int_eq(tfsm_set(&f, "new", "1"), 0);
	tfsm_audit(&f);
}
END_TEST

START_TEST(an_empty_state_loads)
{
	struct state_hash h, zero = {{0}};
	struct store *s;

	finish(&h);
	ck_assert(state_hash_eq(&h, &zero));
	s = open_loaded();
	ck_assert_ptr_null(audit_store(s));
	store_close(s);
}
END_TEST

static int load_node(const char *path, uint32_t tenant, const struct entry *e)
{
	uint8_t buf[ENTRY_KEY_MAX];
	struct tally_buf record;
	int err;

	tally_buf_init(&record, 2 << 20);
	entry_encode(e, &record);
	err = store_load_put(load, STORE_ENTRY,
	    entry_key(buf, TALLY_SPACE_KEYS, tenant, tally_bytes_str(path)),
	    tally_buf_bytes(&record));
	tally_buf_fini(&record);
	return err;
}

/* A large load commits several times. */
START_TEST(a_large_state_loads_in_parts)
{
	static uint8_t big[1 << 20];
	struct entry e = {.kind = TALLY_KIND_FILE, .version = 1};
	const uint64_t n = STORE_TXN_SOFT_MAX / sizeof(big) + 3;
	struct state_hash h;
	struct store_txn *t;
	struct store *s;
	char path[8];

	store_load_abort(load);
	run_rmtree(dir);
	ck_assert_int_eq(store_load_begin(dir, &load, NULL), 0);
	e.value = tally_bytes(big, sizeof(big));
	for (uint64_t i = 0; i < n; i++) {
		(void)snprintf(path, sizeof(path), "k%03u", (unsigned)i);
		e.ino = 16 + i;
		ck_assert_int_eq(load_node(path, 1, &e), 0);
	}
	finish(&h);
	s = open_loaded();
	ck_assert_int_eq(store_begin_read(s, &t), 0);
	ck_assert_uint_eq(store_state(t)->entries, n);
	ck_assert(state_hash_eq(&store_state(t)->hash, &h));
	store_abort(t);
	store_close(s);
}
END_TEST

START_TEST(duplicate_inode_numbers_are_replaced)
{
	struct entry e = {.kind = TALLY_KIND_FILE,
	    .version = 1,
	    .ino = tally_ino_from_seed(1)};
	struct state_hash h;
	struct store *s;

	fill();
	ck_assert_int_eq(load_node("a", 1, &e), 0);
	ck_assert_int_eq(load_node("b", 1, &e), 0);
	ck_assert_int_eq(load_node("a", 2, &e), 0);
	finish(&h);
	s = open_loaded();
	ck_assert_pstr_eq(audit_store(s), NULL);
	store_close(s);
}
END_TEST

/* One of five names is missing, one differs, and one has another tenant. */
START_TEST(only_equal_records_stay_linked)
{
	struct entry e = {.kind = TALLY_KIND_FILE,
	    .version = 1,
	    .links = 4,
	    .ino = tally_ino_from_seed(1)};
	struct tally_bytes names;
	struct state_hash h;
	struct store_txn *t;
	struct store *s;

	fill();
	ck_assert_int_eq(load_node("a", 1, &e), 0);
	ck_assert_int_eq(load_node("b", 1, &e), 0);
	e.version++;
	ck_assert_int_eq(load_node("c", 1, &e), 0);
	e.version--;
	ck_assert_int_eq(load_node("a", 2, &e), 0);
	finish(&h);
	s = open_loaded();
	ck_assert_pstr_eq(audit_store(s), NULL);
	ck_assert_int_eq(store_begin_read(s, &t), 0);
	ck_assert_int_eq(query_names(t, e.ino, &names), 0);
	ck_assert_uint_eq(entry_names_count(names), 2);
	store_abort(t);
	store_close(s);
}
END_TEST

START_TEST(records_must_ascend)
{
	struct entry e = {.kind = TALLY_KIND_FILE, .version = 1};

	ck_assert_int_eq(load_node("b", 1, &e), 0);
	ck_assert_int_eq(load_node("c", 1, &e), 0);
	ck_assert_int_eq(load_node("c", 1, &e), TALLY_ECORRUPT);
	ck_assert_int_eq(load_node("a", 1, &e), TALLY_ECORRUPT);
}
END_TEST

/* Records that the state machine cannot produce are rejected. */
START_TEST(malformed_records_are_refused)
{
	static const char *const bad[] = {"/", "a/", "a//b", "..", "a/../b"};
	struct entry e = {.kind = TALLY_KIND_FILE, .version = 1};
	uint8_t key[] = {2, 0, 0, 0, 1, 'k'};
	uint8_t tenant[24] = {1, 0, 0, 0, 1};
	struct tally_buf record;

	for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++)
		ck_assert_int_eq(load_node(bad[i], 1, &e), TALLY_ECORRUPT);
	ck_assert_int_eq(load_node("", 1, &e), TALLY_ECORRUPT);
	ck_assert_int_eq(load_node("k", 0, &e), TALLY_ECORRUPT);
	tally_buf_init(&record, 1 << 20);
	entry_encode(&e, &record);
	ck_assert_int_eq(
	    store_load_put(load, STORE_ENTRY, tally_bytes(key, sizeof(key)),
		tally_buf_bytes(&record)),
	    TALLY_ECORRUPT);
	for (key[0] = 0; key[0] <= TALLY_SPACE_AUTH + 1; key[0]++)
		if (key[0] == TALLY_SPACE_BLOBS || !key[0] ||
		    key[0] > TALLY_SPACE_AUTH)
			ck_assert_int_eq(store_load_put(load, STORE_ENTRY,
					     tally_bytes(key, sizeof(key)),
					     tally_buf_bytes(&record)),
			    TALLY_ECORRUPT);
	key[0] = TALLY_SPACE_KEYS;
	ck_assert_int_eq(store_load_put(load, STORE_ENTRY, tally_bytes(key, 4),
			     tally_buf_bytes(&record)),
	    TALLY_ECORRUPT);
	ck_assert_int_eq(
	    store_load_put(load, STORE_ENTRY, tally_bytes(key, sizeof(key)),
		tally_bytes(record.p, 5)),
	    TALLY_ECORRUPT);
	ck_assert_int_eq(store_load_put(load, STORE_ENTRY, tally_bytes(key, 0),
			     tally_buf_bytes(&record)),
	    TALLY_ECORRUPT);
	ck_assert_int_eq(
	    store_load_put(load, STORE_TENANT, tally_bytes_str("no/tenant"),
		tally_bytes(tenant, sizeof(tenant))),
	    TALLY_ECORRUPT);
	tally_buf_fini(&record);
}
END_TEST

START_TEST(a_used_directory_is_refused)
{
	struct tally_errmsg msg;
	struct store_load *other;
	char *path = strdup(f.dir);

	ck_assert_int_eq(tfsm_set(&f, "k", "v"), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "k"), 0);
	store_close(f.store);
	f.store = NULL;
	ck_assert_int_eq(store_load_begin(path, &other, &msg), TALLY_EEXIST);
	ck_assert_ptr_nonnull(strstr(msg.text, path));
	free(path);
}
END_TEST

/* --- golden file */

static const char old_store[] = TEST_DATA "/store-10.mdb";

/* With TEST_GOLDEN=write: make the file that later programs must open. */
static void write_old_store(void)
{
	MDB_env *env;

	fill();
	ck_assert_int_eq(store_sync(f.store), 0);
	store_close(f.store);
	f.store = NULL;
	ck_assert_int_eq(mdb_env_create(&env), 0);
	ck_assert_int_eq(mdb_env_open(env, f.dir, 0, 0600), 0);
	(void)remove(TEST_DATA "/data.mdb");
	ck_assert_int_eq(mdb_env_copy2(env, TEST_DATA, MDB_CP_COMPACT), 0);
	ck_assert_int_eq(rename(TEST_DATA "/data.mdb", old_store), 0);
	mdb_env_close(env);
}

static void snapshot_file(const char *from, const char *to)
{
	static char bytes[1 << 20];
	FILE *in = fopen(from, "rb");
	FILE *out = fopen(to, "wb");
	size_t n;

	ck_assert_msg(in && out, "cannot copy %s", from);
	n = fread(bytes, 1, sizeof(bytes), in);
	ck_assert_uint_eq(fwrite(bytes, 1, n, out), n);
	ck_assert_int_eq(fclose(in), 0);
	ck_assert_int_eq(fclose(out), 0);
}

START_TEST(golden_store_is_usable)
{
	const char *mode = getenv("TEST_GOLDEN");
	struct store_state fresh, old;
	char path[600];

	if (mode && strcmp(mode, "write") == 0)
		write_old_store();
	else
		fill();
	if (!f.store)
		tfsm_reopen(&f);
	fresh = tfsm_state(&f);
	store_close(f.store);
	(void)snprintf(path, sizeof(path), "%s/data.mdb", f.dir);
	snapshot_file(old_store, path);
	f.store = NULL;
	tfsm_reopen(&f);
	tfsm_audit(&f);
	old = tfsm_state(&f);
	/* The same operations give the same state as they did then. */
	ck_assert_uint_eq(old.revision, fresh.revision);
	ck_assert_uint_eq(old.entries, fresh.entries);
	ck_assert(state_hash_eq(&old.hash, &fresh.hash));
	ck_assert(tfsm_has(&f, "a/b/c", "value"));
	ck_assert_str_eq(tfsm_changes(&f, 7), "attr a-b;attr ;attr ;");
	ck_assert_int_eq(tfsm_set(&f, "a/b/c", "new"), 0);
	tfsm_audit(&f);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {a_loaded_store_has_the_same_hash,
	    event_positions_are_not_reused, loaded_store_accepts_writes,
	    an_empty_state_loads, a_large_state_loads_in_parts,
	    duplicate_inode_numbers_are_replaced,
	    only_equal_records_stay_linked, records_must_ascend,
	    malformed_records_are_refused, a_used_directory_is_refused,
	    golden_store_is_usable};

	return RUN_TESTS_WITHIN("store_load", on_open, on_close, tests);
}
