// SPDX-License-Identifier: Apache-2.0
/* The blob namespace, whose values are chunk lists. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include <string.h>

enum { CHUNKS = 3 };

static struct tfsm f;
static struct tally_buf list;
static uint8_t hashes[CHUNKS * BLOB_HASH_LEN];

static void on_open(void)
{
	trial_open(&f);
	tally_buf_init(&list, 1 << 20);
	memset(hashes, 7, sizeof(hashes));
}

static void on_close(void)
{
	tfsm_audit(&f);
	tally_buf_fini(&list);
	tfsm_close(&f);
}

static struct cmd blob_op(enum cmd_type type, const char *key)
{
	struct cmd op = tfsm_op(type, key);

	op.space = TALLY_SPACE_BLOBS;
	return op;
}

static int set(const char *key, uint64_t size)
{
	struct blob_list l = {size, (uint32_t)blob_chunks(size), hashes};
	struct cmd op = blob_op(CMD_SET, key);

	tally_buf_reset(&list);
	blob_list_encode(&l, &list);
	op.value = tally_buf_bytes(&list);
	op.max_size = 1; /* does not apply to blobs */
	return tfsm_run(&f, &op);
}

static int run(enum cmd_type type, const char *key)
{
	struct cmd op = blob_op(type, key);

	return tfsm_run(&f, &op);
}

START_TEST(a_blob_has_its_own_size)
{
	const uint64_t size = 2 * BLOB_CHUNK + 5;

	ck_assert_int_eq(set("a/b", size), 0);
	ck_assert_uint_eq(f.r.attr.size, size);
	ck_assert_uint_eq(f.r.attr.kind, TALLY_KIND_FILE);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_BYTES], 3 + size);
	ck_assert_int_eq(set("a/b", 0), 0);
	ck_assert_uint_eq(f.r.attr.version, 2);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_BYTES], 3);
}
END_TEST

START_TEST(keys_and_blobs_are_separate)
{
	struct tally_attr a;

	ck_assert_int_eq(set("x", 1), 0);
	ck_assert_int_eq(tfsm_stat(&f, "x", &a), TALLY_ENOTFOUND);
	ck_assert_int_eq(tfsm_set(&f, "x/y", "1"), 0);
	ck_assert_int_eq(run(CMD_DELETE, "x"), 0);
	ck_assert(tfsm_has(&f, "x/y", "1"));
}
END_TEST

START_TEST(a_blob_is_named_like_a_key)
{
	struct cmd op = blob_op(CMD_RENAME, "d");

	ck_assert_int_eq(set("d/e/f", 9), 0);
	ck_assert_int_eq(set("d", 9), TALLY_EISDIR);
	ck_assert_int_eq(set("d/e/f/g", 9), TALLY_ENOTDIR);
	op.to.key = tally_bytes_str("n");
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(run(CMD_DELETE, "n/e/f"), 0);
	ck_assert_uint_eq(f.r.attr.size, 9);
	ck_assert_int_eq(run(CMD_MKDIR, "dir"), 0);
	ck_assert_int_eq(run(CMD_RMDIR, "dir"), 0);
}
END_TEST

START_TEST(invalid_chunk_list_is_refused)
{
	struct cmd op = blob_op(CMD_SET, "a");
	struct cmd size = blob_op(CMD_SETATTR, "b");

	op.value = tally_bytes_str("value");
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EINVAL);
	ck_assert_int_eq(run(CMD_APPEND, "a"), TALLY_ENOTSUP);
	ck_assert_int_eq(run(CMD_TRUNCATE, "a"), TALLY_ENOTSUP);
	ck_assert_int_eq(run(CMD_BUMP, "a"), TALLY_ENOTSUP);
	ck_assert_int_eq(set("b", 5), 0);
	size.setattr.mask = CMD_M_SIZE;
	ck_assert_int_eq(tfsm_run(&f, &size), TALLY_ENOTSUP);
	size.setattr.mask = CMD_M_MODE;
	size.mode = 0600;
	ck_assert_int_eq(tfsm_run(&f, &size), 0);
	ck_assert_uint_eq(f.r.attr.size, 5);
}
END_TEST

START_TEST(transaction_cannot_edit_a_chunk_list)
{
	struct cmd txn = blob_op(CMD_TXN, ""), step = blob_op(CMD_APPEND, "b");
	struct tally_buf steps;

	ck_assert_int_eq(set("b", 5), 0);
	tally_buf_init(&steps, CMD_ENTRY_MAX);
	cmd_txn_begin(&steps, 0, 1, 0);
	cmd_encode(&step, &steps);
	txn.txn.steps = tally_buf_bytes(&steps);
	ck_assert_int_eq(tfsm_run(&f, &txn), TALLY_ENOTSUP);
	tally_buf_fini(&steps);
}
END_TEST

START_TEST(symlink_has_no_chunk_list)
{
	struct cmd op = blob_op(CMD_SYMLINK, "link");

	op.value = tally_bytes_str("d/target");
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(f.r.attr.kind, TALLY_KIND_SYMLINK);
	ck_assert_uint_eq(f.r.attr.size, 8);
	ck_assert_int_eq(set("link", 5), TALLY_ENOTREG);
	ck_assert_int_eq(run(CMD_DELETE, "link"), 0);
	ck_assert_int_eq(set("link", 5), 0);
}
END_TEST

START_TEST(quota_counts_blob_size)
{
	struct cmd op = tfsm_op(CMD_LIMITS, "");

	op.limits.max[QUOTA_BYTES] = BLOB_CHUNK;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(set("a", BLOB_CHUNK), TALLY_EQUOTA);
	ck_assert_int_eq(set("a", BLOB_CHUNK - 1), 0);
	ck_assert_int_eq(tfsm_set(&f, "b", "1"), TALLY_EQUOTA);
}
END_TEST

START_TEST(a_list_is_checked)
{
	struct blob_list l = {BLOB_CHUNK + 1, 2, hashes}, d;

	blob_list_encode(&l, &list);
	ck_assert_int_eq(blob_list_decode(tally_buf_bytes(&list), &d), 0);
	ck_assert_uint_eq(d.size, l.size);
	ck_assert_uint_eq(d.n, 2);
	ck_assert_mem_eq(d.hashes, hashes, 2 * BLOB_HASH_LEN);
	for (size_t n = 0; n < list.len; n++)
		ck_assert_int_eq(blob_list_decode(tally_bytes(list.p, n), &d),
		    TALLY_ECORRUPT);
	put_le64(list.p + 8, BLOB_CHUNK); /* one chunk would do */
	ck_assert_int_eq(
	    blob_list_decode(tally_buf_bytes(&list), &d), TALLY_ECORRUPT);
	put_le64(list.p + 8, UINT64_MAX);
	ck_assert_int_eq(
	    blob_list_decode(tally_buf_bytes(&list), &d), TALLY_ECORRUPT);
	list.p[0] = BLOB_LIST_VERSION + 1;
	ck_assert_int_eq(
	    blob_list_decode(tally_buf_bytes(&list), &d), TALLY_EVERSION);
}
END_TEST

enum { GRACE_MS = 60000 };

/* Claim the chunk whose hash consists of the byte id. */
static int claim(const char *tenant, uint8_t id, uint32_t len, bool is_use)
{
	struct cmd op = blob_op(CMD_CHUNKS, "");
	uint8_t item[CMD_CHUNK_LEN];

	memset(item, id, BLOB_HASH_LEN);
	put_le32(item + BLOB_HASH_LEN, len);
	op.tenant = tfsm_tenant(&f, tenant);
	op.chunks.items = tally_bytes(item, sizeof(item));
	op.chunks.must_be_indexed = is_use;
	op.chunks.grace_ms = GRACE_MS;
	return tfsm_run(&f, &op);
}

static int use(const char *tenant, uint8_t id, uint32_t len)
{
	return claim(tenant, id, len, true);
}

START_TEST(a_tenant_has_only_its_own_chunks)
{
	ck_assert_int_eq(use("default", 7, 5), TALLY_ENOTFOUND);
	ck_assert_int_eq(set("a", 5), 0);
	ck_assert_int_eq(set("b", 5), 0);
	ck_assert_int_eq(use("other", 7, 5), TALLY_ENOTFOUND);
	ck_assert_int_eq(use("default", 7, 1), TALLY_EINVAL);
	ck_assert_int_eq(run(CMD_DELETE, "a"), 0);
	tfsm_sleep_ms(&f, 2 * GRACE_MS);
	ck_assert_int_eq(use("default", 7, 5), 0);
	ck_assert_int_eq(run(CMD_DELETE, "b"), 0);
	tfsm_audit(&f);
	for (int i = 0; i < 3; i++) { /* each use restarts the grace period */
		tfsm_sleep_ms(&f, GRACE_MS / 2);
		ck_assert_int_eq(use("default", 7, 0), 0);
	}
	tfsm_sleep_ms(&f, GRACE_MS);
	ck_assert_int_eq(use("default", 7, 0), TALLY_ENOTFOUND);
}
END_TEST

START_TEST(unreferenced_chunks_are_limited_by_the_quota)
{
	enum { ALLOWED = 2 + FSM_LOOSE_BYTES_EXTRA / BLOB_CHUNK };
	struct cmd limits = tfsm_op(CMD_LIMITS, "");

	limits.limits.max[QUOTA_BYTES] = BLOB_CHUNK + 1;
	ck_assert_int_eq(tfsm_run(&f, &limits), 0);
	for (uint8_t i = 0; i < ALLOWED; i++)
		ck_assert_int_eq(claim("default", 7 + i, BLOB_CHUNK, false), 0);
	ck_assert_int_eq(claim("default", 1, 1, false), TALLY_EQUOTA);
	ck_assert_int_eq(
	    claim("default", 7, BLOB_CHUNK, false), 0); /* a repeat */
	ck_assert_int_eq(claim("other", 1, BLOB_CHUNK, false), 0);
	/* A committed chunk stops counting, and a deleted one counts again. */
	ck_assert_int_eq(set("a", BLOB_CHUNK), 0);
	ck_assert_int_eq(claim("default", 1, 1, false), 0);
	ck_assert_int_eq(run(CMD_DELETE, "a"), 0);
	ck_assert_int_eq(claim("default", 2, 1, false), TALLY_EQUOTA);
	tfsm_sleep_ms(&f, GRACE_MS);
	ck_assert_int_eq(claim("default", 2, BLOB_CHUNK, false), 0);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {a_blob_has_its_own_size,
	    keys_and_blobs_are_separate, a_blob_is_named_like_a_key,
	    invalid_chunk_list_is_refused, transaction_cannot_edit_a_chunk_list,
	    symlink_has_no_chunk_list, quota_counts_blob_size,
	    a_list_is_checked, a_tenant_has_only_its_own_chunks,
	    unreferenced_chunks_are_limited_by_the_quota};

	return RUN_TESTS_WITHIN("fsm_blob", on_open, on_close, tests);
}
