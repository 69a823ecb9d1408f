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
	enum { ALLOWED = 3 + FSM_LOOSE_BYTES_EXTRA / BLOB_CHUNK };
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

static void set_churn_limit(uint64_t bytes)
{
	struct cmd op = tfsm_op(CMD_LIMITS, "");

	op.limits.mask = 1 << QUOTA_CHURN;
	op.limits.max[QUOTA_CHURN] = bytes;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
}

static uint64_t churn(void)
{
	uint64_t used, max;
	struct store_txn *t;

	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(query_churn(t, tally_bytes_str("default"),
			     f.now_ns / 1000000, GRACE_MS, &used, &max),
	    0);
	store_abort(t);
	return used;
}

/* Claim a chunk as a patch, as blob/patch does. */
static int claim_patch(uint8_t id, uint8_t base_id, uint32_t cost)
{
	struct cmd op = blob_op(CMD_CHUNKS, "");
	uint8_t item[CMD_CHUNK_LEN], base[BLOB_HASH_LEN];

	memset(item, id, BLOB_HASH_LEN);
	put_le32(item + BLOB_HASH_LEN, BLOB_CHUNK);
	memset(base, base_id, sizeof(base));
	op.chunks =
	    (struct cmd_chunks){.items = tally_bytes(item, sizeof(item)),
		.grace_ms = GRACE_MS,
		.margin = CMD_MARGIN_OVERWRITE,
		.base = tally_bytes(base, sizeof(base)),
		.patch_cost = cost};
	return tfsm_run(&f, &op);
}

static void set_chunk(const char *key, uint8_t id)
{
	memset(hashes, id, BLOB_HASH_LEN);
	ck_assert_int_eq(set(key, BLOB_CHUNK), 0);
}

START_TEST(patches_cost_their_size_and_one_base)
{
	enum { COST = 64 << 10, PATCHES = 16 };

	set_churn_limit(BLOB_CHUNK);
	set_chunk("a", 1);
	for (uint8_t id = 2; id < 2 + PATCHES; id++) {
		ck_assert_int_eq(claim_patch(id, 1, COST), 0);
		set_chunk("a", id);
	}
	ck_assert_uint_eq(
	    churn(), BLOB_CHUNK + FSM_LOOSE_CHUNK_MIN + (PATCHES - 1) * COST);
	ck_assert_int_eq(claim("default", 100, 1, false), TALLY_EQUOTA);
	ck_assert_uint_eq(f.r.limited, QUOTA_CHURN);
	ck_assert_int_eq(claim_patch(100, 1, COST), 0); /* the margin */
	ck_assert_int_eq(claim_patch(101, 1, COST), TALLY_EQUOTA);
	/* The current chunk, an earlier one, and their base. */
	ck_assert_int_eq(claim_patch(1 + PATCHES, 1, COST), 0);
	ck_assert_int_eq(claim_patch(2, 1, COST), 0);
	ck_assert_int_eq(claim("default", 1, BLOB_CHUNK, false), 0);
	ck_assert(f.r.number); /* none may be stored */
	ck_assert_int_eq(use("default", (uint8_t)~1, 0), TALLY_ENOTFOUND);
	tfsm_sleep_ms(&f, GRACE_MS);
	ck_assert_uint_eq(churn(), 0);
}
END_TEST

enum { IDS = 24 };

/* The files of a node that has stored every claim and collects promptly. */
static struct file {
	bool is_whole;
	uint32_t patch_bytes; /* 0 = none */
	uint8_t base;
} files[IDS];

static bool is_indexed(uint8_t id)
{
	uint8_t hash[BLOB_HASH_LEN];
	struct query_scope s;
	struct store_txn *t;
	int err;

	memset(hash, id, sizeof(hash));
	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	err = query_scope(t, TALLY_SPACE_BLOBS, tally_bytes_str("default"), &s);
	s.now_ms = f.now_ns / 1000000;
	err = err ? err : query_chunk(t, &s, hash, GRACE_MS);
	store_abort(t);
	return !err;
}

static uint64_t collect_files(void)
{
	bool needs_whole[IDS] = {false};
	uint64_t bytes = 0;

	for (uint8_t id = 1; id < IDS; id++)
		if (!is_indexed(id))
			files[id].patch_bytes = 0;
		else
			needs_whole[files[id].patch_bytes ? files[id].base
							  : id] = true;
	for (uint8_t id = 1; id < IDS; id++) {
		files[id].is_whole &= needs_whole[id];
		bytes +=
		    files[id].patch_bytes + files[id].is_whole * BLOB_CHUNK;
	}
	return bytes;
}

START_TEST(no_series_of_claims_takes_more_than_it_is_charged)
{
	const struct file whole = {.is_whole = true};
	uint64_t seed = 1;

	memset(files, 0, sizeof(files));
	ck_assert_int_eq(claim("default", 1, 1, true), TALLY_ENOTFOUND);
	for (int step = 0; step < 4000; step++) {
		const uint32_t n = (uint32_t)(run_rand(&seed) >> 32);
		const uint8_t id = (uint8_t)(1 + n / 16 % (IDS - 1));
		const uint8_t base = (uint8_t)(1 + n / 1024 % 3);
		const uint32_t cost = 4096U << n / 4096 % 8;

		if (n % 16 < 6 && id != base) {
			ck_assert_int_eq(claim_patch(id, base, cost), 0);
			if (!files[base].is_whole)
				files[base] = whole;
			files[id].patch_bytes = cost;
			files[id].base = base;
		} else if (n % 16 == 6) {
			ck_assert_int_eq(
			    claim("default", id, BLOB_CHUNK, false), 0);
			files[id] = whole;
		} else if (n % 16 < 10) {
			(void)use("default", id, BLOB_CHUNK);
		} else if (n % 16 < 13 && is_indexed(id)) {
			set_chunk("a", id);
			ck_assert_int_eq(run(CMD_DELETE, "a"), 0);
		} else {
			tfsm_sleep_ms(&f, n / 16 % (GRACE_MS / 2));
		}
		/* A chunk that is charged in full may be a base and a patch. */
		ck_assert_uint_le(collect_files(), churn() + churn() / 8);
	}
}
END_TEST

/* Another tenant may have had it stored whole meanwhile. */
START_TEST(a_patch_that_is_retained_for_long_counts_in_full)
{
	ck_assert_int_eq(claim_patch(2, 1, 8192), 0);
	for (int i = 0; i < 4; i++) {
		ck_assert_uint_eq(
		    churn(), BLOB_CHUNK + (i < 3 ? 8192 : BLOB_CHUNK));
		tfsm_sleep_ms(&f, GRACE_MS * 2 / 5);
		ck_assert_int_eq(use("default", 2, 0), 0);
	}
}
END_TEST

static int retain(uint8_t id)
{
	return use("default", id, 0);
}

static int patch_again(uint8_t id)
{
	return claim_patch(id, 1, 8192);
}

static int upload_again(uint8_t id)
{
	return claim("default", id, BLOB_CHUNK, false);
}

static int commit_and_delete(uint8_t id)
{
	const int err = use("default", id, BLOB_CHUNK);

	if (err)
		return err;
	set_chunk("a", id);
	return run(CMD_DELETE, "a");
}

/* The collector stores them whole once they are current and their base idle. */
START_TEST(patches_cannot_be_retained_far_beyond_the_limits)
{
	enum { LIMIT = 2 * BLOB_CHUNK, PATCHES = 100 };
	static int (*const renewals[])(uint8_t) = {
	    retain, patch_again, upload_again, commit_and_delete};
	struct cmd limits = tfsm_op(CMD_LIMITS, "");

	limits.limits.max[QUOTA_BYTES] = LIMIT + 1024;
	ck_assert_int_eq(tfsm_run(&f, &limits), 0);
	set_churn_limit(LIMIT);
	set_chunk("current", 200);
	for (size_t how = 0; how < sizeof(renewals) / sizeof(*renewals);
	     how++) {
		for (uint8_t id = 2; id < 2 + PATCHES; id++)
			ck_assert_int_eq(patch_again(id), 0);
		for (int round = 0; round < 8; round++) {
			tfsm_sleep_ms(&f, GRACE_MS * 2 / 5);
			for (uint8_t id = 2; id < 2 + PATCHES; id++)
				(void)renewals[how](id);
			ck_assert_int_eq(retain(200), 0);
		}
		ck_assert_uint_le(churn(), 4 * LIMIT + 2 * BLOB_CHUNK);
		tfsm_sleep_ms(&f, GRACE_MS);
	}
}
END_TEST

/* It has no file, so retaining it would fail after the other chunks' records
 * have been renewed. */
START_TEST(a_grant_is_no_chunk)
{
	ck_assert_int_eq(claim("default", 1, CMD_CHUNK_GRANT, false), 0);
	ck_assert_int_eq(claim("default", 2, 1, false), 0);
	ck_assert_int_eq(use("default", 1, CMD_CHUNK_GRANTED), 0);
	ck_assert_int_eq(use("default", 1, 0), TALLY_ENOTFOUND);
	ck_assert_int_eq(use("default", 2, CMD_CHUNK_GRANTED), TALLY_ENOTFOUND);
}
END_TEST

START_TEST(a_collection_refuses_chunks_that_were_found_before_it)
{
	struct cmd op = blob_op(CMD_MKDIR, "a");

	op.idem = tally_bytes_str("key");
	op.chunk_epoch = 1;
	ck_assert_int_eq(tfsm_do(&f, CMD_COLLECT, ""), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EAGAIN);
	op.chunk_epoch = 2;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_COLLECT, ""), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), 0); /* the saved result */
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {a_blob_has_its_own_size,
	    keys_and_blobs_are_separate, a_blob_is_named_like_a_key,
	    invalid_chunk_list_is_refused, transaction_cannot_edit_a_chunk_list,
	    symlink_has_no_chunk_list, quota_counts_blob_size,
	    a_list_is_checked, a_tenant_has_only_its_own_chunks,
	    unreferenced_chunks_are_limited_by_the_quota,
	    patches_cost_their_size_and_one_base,
	    no_series_of_claims_takes_more_than_it_is_charged,
	    a_patch_that_is_retained_for_long_counts_in_full,
	    patches_cannot_be_retained_far_beyond_the_limits,
	    a_grant_is_no_chunk,
	    a_collection_refuses_chunks_that_were_found_before_it};

	return RUN_TESTS_WITHIN("fsm_blob", on_open, on_close, tests);
}
