// SPDX-License-Identifier: Apache-2.0
/* Creating, clearing and deleting tenants. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include <stdio.h>

#include "fsm/query.h"
#include "wire/record/api_key.h"

static struct tfsm f;

static void on_open(void)
{
	trial_open(&f);
}

static void on_close(void)
{
	tfsm_audit(&f);
	tfsm_close(&f);
}

static struct cmd op_of(const char *tenant, enum cmd_type type, const char *key)
{
	struct cmd op = tfsm_op_value(type, key, type == CMD_SET ? "v" : "");

	op.tenant = tally_bytes_str(tenant);
	return op;
}

static int run(const char *tenant, enum cmd_type type, const char *key)
{
	const struct cmd op = op_of(tenant, type, key);

	return tfsm_run(&f, &op);
}

static struct fsm_tenant record_of(const char *name)
{
	struct fsm_tenant tenant;
	struct store_txn *t;

	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(tenant_get(t, tally_bytes_str(name), &tenant), 0);
	store_abort(t);
	return tenant;
}

/* Delete one record. Returns true if more remain. */
static bool delete_one(const char *tenant, uint64_t created)
{
	struct cmd op = op_of(tenant, CMD_TENANT_DELETE, "");

	op.tenant_delete.created = created;
	op.tenant_delete.max_records = 1;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	return f.r.number;
}

static uint64_t count_records(enum store_db db)
{
	struct tally_bytes key;
	struct store_iter *it;
	struct store_txn *t;
	uint64_t n = 0;

	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(store_iter_open(t, db, &it), 0);
	for (int err = store_iter_first(it, &key, NULL); !err; n++)
		err = store_iter_next(it, &key, NULL);
	store_iter_close(it);
	store_abort(t);
	return n;
}

static void fill(const char *tenant)
{
	uint8_t chunk[CMD_CHUNK_LEN] = {[BLOB_HASH_LEN] = 9};
	struct cmd ops[] = {op_of(tenant, CMD_TENANT_CREATE, ""),
	    op_of(tenant, CMD_MKDIR, "d"), op_of(tenant, CMD_SET, "d/k"),
	    op_of(tenant, CMD_SET, "d/k"), op_of(tenant, CMD_SET, "cached"),
	    op_of(tenant, CMD_SESSION_OPEN, ""), op_of(tenant, CMD_CHUNKS, ""),
	    op_of(tenant, CMD_TREE_STAGE, "t")};

	ops[3].idem = tally_bytes_str("once");
	ops[4].space = TALLY_SPACE_CACHE;
	ops[4].ttl_ms = ops[5].session.lease_ms = ops[6].chunks.grace_ms =
	    60000;
	ops[7].undo.tree.id = tfsm_state(&f).revision + 1;
	ops[6].space = TALLY_SPACE_BLOBS;
	ops[6].chunks.items = tally_bytes(chunk, sizeof(chunk));
	for (size_t i = 0; i < sizeof(ops) / sizeof(*ops); i++)
		ck_assert_int_eq(tfsm_run(&f, &ops[i]), 0);
}

START_TEST(only_created_tenants_can_be_written)
{
	ck_assert_int_eq(run("shop", CMD_SET, "k"), TALLY_ENOTENANT);
	ck_assert_int_eq(run("shop", CMD_LIMITS, ""), TALLY_ENOTENANT);
	ck_assert_int_eq(run("shop", CMD_TENANT_CREATE, ""), 0);
	ck_assert_int_eq(run("shop", CMD_TENANT_CREATE, ""), TALLY_EEXIST);
	ck_assert_int_eq(run("default", CMD_TENANT_CREATE, ""), TALLY_EEXIST);
	ck_assert_int_eq(run("shop", CMD_SET, "k"), 0);
}
END_TEST

START_TEST(the_record_matches_its_golden_file)
{
	struct tally_bytes record;
	struct store_txn *t;

	fill("shop");
	ck_assert(delete_one("shop", record_of("shop").created));
	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(
	    store_get(t, STORE_TENANT, tally_bytes_str("shop"), &record), 0);
	run_golden("tenant-3.bin", record.p, record.len);
	store_abort(t);
}
END_TEST

START_TEST(deletion_is_consistent_at_each_step_and_leaves_nothing)
{
	static const enum store_db dbs[] = {
	    STORE_ENTRY, STORE_TENANT, STORE_LOCK, STORE_IDEM, STORE_STAGE};
	uint64_t before[sizeof(dbs) / sizeof(*dbs)], created;
	int steps = 0;

	fill("shop2");
	for (size_t i = 0; i < sizeof(dbs) / sizeof(*dbs); i++)
		before[i] = count_records(dbs[i]);
	fill("shop");
	created = record_of("shop").created;
	for (; delete_one("shop", created); steps++) {
		tfsm_audit(&f);
		tfsm_reopen(&f);
		ck_assert_int_eq(run("shop", CMD_SET, "k"), TALLY_ENOTENANT);
		ck_assert_int_eq(
		    run("shop", CMD_TENANT_CREATE, ""), TALLY_EEXIST);
	}
	ck_assert_int_gt(steps, 5);
	for (size_t i = 0; i < sizeof(dbs) / sizeof(*dbs); i++)
		ck_assert_uint_eq(count_records(dbs[i]), before[i]);
}
END_TEST

START_TEST(deletion_after_a_restore_leaves_no_jump_of_a_topic)
{
	struct cmd event = op_of("shop", CMD_PUBLISH, "topic");
	struct query_scope scope = {.space = TALLY_SPACE_EVENTS};
	struct store_txn *t;
	uint64_t position = 1;

	fill("shop");
	scope.tenant = record_of("shop").id;
	event.space = TALLY_SPACE_EVENTS;
	event.value = tally_bytes_str("1\n");
	ck_assert_int_eq(tfsm_run(&f, &event), 0);
	ck_assert_int_eq(store_revision_jump_now(f.store), 0);
	while (delete_one("shop", record_of("shop").created))
		continue;
	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert(!query_event_position(t, &scope, event.key, &position));
	store_abort(t);
	ck_assert_uint_eq(position, 1);
}
END_TEST

START_TEST(a_late_command_spares_a_new_tenant_of_the_name)
{
	uint64_t created;

	fill("shop");
	created = record_of("shop").created;
	while (delete_one("shop", created))
		continue;
	fill("shop");
	ck_assert(!delete_one("shop", created));
	ck_assert_int_eq(run("shop", CMD_SET, "k"), 0);
}
END_TEST

START_TEST(ids_are_limited_and_reused)
{
	struct store_txn *t;
	uint32_t id;

	fill("first");
	id = record_of("first").id;
	ck_assert_int_eq(store_begin_write(f.store, &t), 0);
	store_state(t)->next_tenant = STORE_TENANTS_MAX + 1;
	for (uint32_t i = id + 1; i <= STORE_TENANTS_MAX; i++) {
		uint8_t record[24] = {1};
		char name[16];

		put_le32(record + 4, i);
		(void)snprintf(name, sizeof(name), "t%05u", i);
		RUN_MUST(store_put(t, STORE_TENANT, tally_bytes_str(name),
			     tally_bytes(record, sizeof(record)),
			     tally_bytes(NULL, 0)) == 0);
	}
	ck_assert_int_eq(store_commit(t), 0);
	ck_assert_int_eq(run("next", CMD_TENANT_CREATE, ""), TALLY_EQUOTA);
	ck_assert_int_eq(run("default", CMD_SET, "k"), 0);
	while (delete_one("first", record_of("first").created))
		continue;
	ck_assert_int_eq(run("next", CMD_TENANT_CREATE, ""), 0);
	ck_assert_uint_eq(record_of("next").id, id);
	ck_assert_int_eq(run("next", CMD_DELETE, "d/k"), 0);
	ck_assert(!f.r.changed);
}
END_TEST

START_TEST(clearing_removes_a_directory_after_its_contents)
{
	struct cmd clear = tfsm_op(CMD_CLEAR, "");
	uint64_t from;

	ck_assert_int_eq(tfsm_do(&f, CMD_MKDIR, "d"), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_MKDIR, "d/e"), 0);
	ck_assert_int_eq(tfsm_set(&f, "d/e/k", "v"), 0);
	ck_assert_int_eq(tfsm_set(&f, "d-", "v"), 0);
	from = tfsm_state(&f).revision;
	clear.clear.max_entries = 10;
	ck_assert_int_eq(tfsm_run(&f, &clear), 0);
	ck_assert_str_eq(tfsm_changes(&f, from),
	    "delete d/e/k;delete d/e;delete d;delete d-;");
}
END_TEST

/* Store an API key of a tenant, or an alias of the key with this ID. */
static int put_key(const char *name, const char *tenant, uint8_t parent)
{
	struct cmd op = op_of(KEY_STORE_TENANT, CMD_SET, name);
	struct tally_buf record;
	int err;

	tally_buf_init(&record, 4096);
	apikey_record_encode(&(struct apikey_record){.role = APIKEY_READONLY,
				 .tenant = tally_bytes_str(tenant),
				 .parent = {parent}},
	    &record);
	op.space = TALLY_SPACE_AUTH;
	op.value = tally_buf_bytes(&record);
	err = tfsm_run(&f, &op);
	tally_buf_fini(&record);
	return err;
}

START_TEST(a_deletion_removes_only_the_tenants_keys_and_their_aliases)
{
	ck_assert_int_eq(run("shop", CMD_TENANT_CREATE, ""), 0);
	ck_assert_int_eq(put_key("0100000000000000", "shop", 0), 0);
	ck_assert_int_eq(put_key("0200000000000000", "default", 0), 0);
	ck_assert_int_eq(put_key("0000000000000001", "shop", 1), 0);
	ck_assert_int_eq(put_key("0300000000000000", "shop", 1), 0);
	ck_assert_int_eq(put_key("0400000000000000", "default", 2), 0);
	while (delete_one("shop", 1))
		ck_assert_int_eq(put_key("05", "shop", 0), TALLY_ENOTENANT);
	ck_assert_uint_eq(tfsm_state(&f).entries, 2);
}
END_TEST

START_TEST(a_deletion_removes_loose_chunks_and_saved_results)
{
	struct cmd delete = op_of("shop", CMD_TENANT_DELETE, "");

	fill("shop");
	delete.tenant_delete.created = 1;
	delete.tenant_delete.max_records = 1000;
	do
		ck_assert_int_eq(tfsm_run(&f, &delete), 0);
	while (f.r.number);
	ck_assert_uint_eq(count_records(STORE_IDEM), 0);
	ck_assert_uint_eq(record_of("shop").id, 0);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {only_created_tenants_can_be_written,
	    the_record_matches_its_golden_file,
	    deletion_is_consistent_at_each_step_and_leaves_nothing,
	    deletion_after_a_restore_leaves_no_jump_of_a_topic,
	    a_late_command_spares_a_new_tenant_of_the_name,
	    ids_are_limited_and_reused,
	    clearing_removes_a_directory_after_its_contents,
	    a_deletion_removes_only_the_tenants_keys_and_their_aliases,
	    a_deletion_removes_loose_chunks_and_saved_results};

	return RUN_TESTS_WITHIN("fsm_tenant", on_open, on_close, tests);
}
