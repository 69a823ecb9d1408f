// SPDX-License-Identifier: Apache-2.0
/* No step may give up the last valid copy of a chunk. The bucket's requests,
 * the other member and the list of references are test doubles. */
#include <config.h>

#include "lib/run.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "daemon/blob/blob_priv.h"
#include "daemon/blob/bucket_io.h"
#include "daemon/blob/bucket_priv.h"
#include "lib/object_table.h"
#include "lib/test_clock.h"

#define CONTENT tally_bytes_str("content")
#define GARBAGE tally_bytes_str("garbage")

enum { GRACE_MS = 1000 };

static const uint8_t cluster[STORE_CLUSTER_ID_LEN] = {1};
static uint8_t hash[BLOB_HASH_LEN], buf[BLOB_CHUNK];
static char *dir, *chunk_dir;
static struct blob blob;
static struct bucket *bucket;
static struct object_table objects;
static enum { PUTS_WORK, PUTS_FAIL, PUTS_CORRUPT } put_mode;
static struct tally_bytes peer_response;
static bool is_referenced;
static uint64_t epoch;

/* --- test doubles */

#define WRAP(name) typeof(name) __wrap_##name
WRAP(bucket_io_put);
WRAP(bucket_io_get);
WRAP(bucket_io_delete);
WRAP(bucket_io_list);
WRAP(blob_used);
WRAP(blob_list_all);
WRAP(blob_list_unarchived);
WRAP(blob_catch_up);
WRAP(blob_epoch);
WRAP(store_cluster_id);
WRAP(cluster_members);
WRAP(transport_call);

int __wrap_bucket_io_put(
    struct bucket_io *b, const char *name, struct tally_bytes data)
{
	(void)b;
	if (put_mode == PUTS_FAIL)
		return TALLY_EAGAIN;
	table_put(&objects, name, put_mode == PUTS_CORRUPT ? GARBAGE : data);
	return 0;
}

int __wrap_bucket_io_get(
    struct bucket_io *b, const char *name, struct tally_buf *out)
{
	const struct object *o = table_find(&objects, name);

	(void)b;
	if (!o)
		return TALLY_ENOTFOUND;
	tally_buf_put(out, o->data, o->len);
	return out->err;
}

int __wrap_bucket_io_delete(struct bucket_io *b, const char *name)
{
	(void)b;
	table_drop(&objects, table_find(&objects, name));
	return 0;
}

int __wrap_bucket_io_list(struct bucket_io *b, const char *prefix,
    bucket_parse_fn *parse, struct tally_buf *out)
{
	(void)b;
	for (size_t i = 0; i < objects.count; i++) {
		const struct object *o = &objects.items[i];

		if (strncmp(o->name, prefix, strlen(prefix)) == 0)
			parse(strrchr(o->name, '/') + 1, o->len, out);
	}
	return out->err;
}

int __wrap_blob_used(
    struct blob *b, struct tally_buf *out, struct tally_buf *out_current)
{
	(void)b;
	(void)out;
	(void)out_current;
	return 0;
}

int __wrap_blob_list_all(
    struct blob *b, struct tally_buf *out, struct tally_buf *out_current)
{
	return __wrap_blob_used(b, out, out_current);
}

void __wrap_blob_list_unarchived(struct blob *b, struct tally_buf *out)
{
	(void)b;
	(void)out;
}

int __wrap_blob_catch_up(struct blob *b)
{
	(void)b;
	return 0;
}

uint64_t __wrap_blob_epoch(struct blob *b)
{
	(void)b;
	return epoch;
}

const uint8_t *__wrap_store_cluster_id(const struct store *s)
{
	(void)s;
	return cluster;
}

size_t __wrap_cluster_members(
    struct cluster *cl, struct peer_info out[MSG_MEMBERS_MAX])
{
	(void)cl;
	out[0] = (struct peer_info){.id = 2, .state = PEER_HEALTHY};
	return 1;
}

void __wrap_transport_call(struct transport *l, const struct transport_call *c)
{
	(void)l;
	c->cb(0, peer_response, c->arg);
}

static void setup(void)
{
	struct tally_errmsg msg;

	test_clock_freeze();
	dir = run_tmpdir();
	chunk_dir = tally_format("%s/blobs", dir);
	put_mode = PUTS_WORK;
	is_referenced = false;
	epoch = 0;
	chunk_hash(CONTENT, hash);
	blob = (struct blob){.opts = {.directory = {chunk_dir, dir, cluster},
				 .bucket = {.location = "s3://test",
				     .key_file = "",
				     .s3 = {.endpoint = "", .region = ""}}},
	    .lock = PTHREAD_MUTEX_INITIALIZER,
	    .marking = PTHREAD_MUTEX_INITIALIZER,
	    .collecting = PTHREAD_MUTEX_INITIALIZER,
	    .fetching = PTHREAD_MUTEX_INITIALIZER,
	    .replied = PTHREAD_COND_INITIALIZER};
	blob.tracker = tracker_new(&blob);
	ck_assert(!chunks_open(chunk_dir, 0, &blob.chunks, &msg));
	ck_assert(!bucket_open(&blob.opts.bucket, cluster, &bucket, &msg));
}

static void teardown(void)
{
	offload_stop(blob.offload);
	offload_free(blob.offload);
	bucket_close(bucket);
	chunks_close(blob.chunks);
	tracker_free(blob.tracker);
	table_clear(&objects);
	run_rmtree(dir);
	free(chunk_dir);
	free(dir);
}

/* --- the bucket */

static int on_mark(struct tally_buf *out, void *arg)
{
	(void)arg;
	if (is_referenced)
		tally_buf_put(out, hash, sizeof(hash));
	return out->err;
}

static bool on_permission(void *arg)
{
	(void)arg;
	return true;
}

static void on_unlisted(const uint8_t *hashes, size_t n, void *arg)
{
	(void)hashes;
	(void)n;
	(void)arg;
}

static int collect_after(unsigned ms)
{
	const struct bucket_collector c = {.grace_ms = GRACE_MS,
	    .mark = on_mark,
	    .is_sole_user = on_permission,
	    .may_delete = on_permission,
	    .on_unlisted = on_unlisted};
	struct chunk_stats stats = {0};

	test_clock_advance(ms);
	return bucket_collect(bucket, &c, &stats);
}

/* Add a copy that was uploaded long ago. Higher numbers are newer. */
static void add_copy(unsigned number, bool is_valid, bool is_condemned)
{
	struct bucket_copy copy = {0};
	char name[BUCKET_NAME_LEN];

	memcpy(copy.hash, hash, sizeof(hash));
	put_be64(copy.nonce, number);
	bucket_copy_name("01000000000000000000000000000000", &copy, name);
	table_put(&objects, name, is_valid ? CONTENT : GARBAGE);
	if (is_condemned)
		ck_assert(!bucket_view_replace(bucket, &(struct bucket_view){0},
		    tally_bytes(&copy, sizeof(copy))));
}

static size_t count_copies(void)
{
	return table_count(&objects, "/chunks/");
}

/* The masks have a bit for each of three copies. */
static void check_referenced(unsigned valid, unsigned condemned, bool can_put)
{
	uint32_t len;

	table_clear(&objects);
	for (unsigned i = 0; i < 3; i++)
		add_copy(i, valid >> i & 1, condemned >> i & 1);
	put_mode = can_put ? PUTS_WORK : PUTS_FAIL;
	for (int pass = 0; pass < 6; pass++)
		ck_assert(collect_after(GRACE_MS) == 0 || !can_put);
	put_mode = PUTS_WORK;
	if (valid)
		ck_assert(!bucket_get(bucket, hash,
		    can_put ? BUCKET_LIVE : BUCKET_OWN, buf, &len));
	else
		ck_assert_uint_eq(count_copies(), 3);
}

START_TEST(referenced_chunk_retains_a_valid_copy_or_all_remains)
{
	is_referenced = true;
	for (unsigned i = 0; i < 8 * 8 * 2; i++)
		check_referenced(i % 8, i / 8 % 8, i / 64);
}
END_TEST

START_TEST(each_condemned_copy_gets_the_whole_grace_period)
{
	for (unsigned round = 0; round < 2; round++) {
		add_copy(round, true, false);
		ck_assert(!collect_after(0));        /* condemns it */
		ck_assert(!collect_after(GRACE_MS)); /* observes the list */
		ck_assert(!collect_after(GRACE_MS - 1));
		ck_assert_uint_eq(count_copies(), 1);
		ck_assert(!collect_after(1));
		ck_assert_uint_eq(count_copies(), 0);
	}
}
END_TEST

START_TEST(copy_stays_condemned_if_the_next_list_is_not_stored)
{
	uint8_t state;
	int err;

	is_referenced = true;
	add_copy(0, false, true);
	ck_assert(!collect_after(0));
	put_mode = PUTS_FAIL;
	err = collect_after(GRACE_MS);
	ck_assert(!bucket_inventory(bucket, hash, 1, &state));
	ck_assert_int_eq(state, BUCKET_CONDEMNED);
	ck_assert_int_eq(err, TALLY_EAGAIN);
}
END_TEST

/* --- local replicas */

START_TEST(migration_removes_a_replica_only_after_reading_it_back)
{
	struct tally_errmsg msg;

	ck_assert(!chunk_put(blob.chunks, hash, CONTENT));
	ck_assert(!offload_start(&blob, &msg));
	put_mode = PUTS_CORRUPT;
	ck_assert_int_eq(
	    offload_migrate(blob.offload, hash, 1, buf), TALLY_ECORRUPT);
	ck_assert(chunk_exists(blob.chunks, hash));
	put_mode = PUTS_WORK;
	ck_assert(!offload_migrate(blob.offload, hash, 1, buf));
	ck_assert(!chunk_exists(blob.chunks, hash));
}
END_TEST

START_TEST(wrong_bytes_from_a_member_are_not_stored)
{
	uint32_t len;

	peer_response = tally_bytes("garbage", 8); /* with its form */
	ck_assert_int_eq(blob_fetch(&blob, hash, buf, &len), TALLY_ENOTFOUND);
	ck_assert(!chunk_exists(blob.chunks, hash));
	peer_response = tally_bytes("content", 8);
	ck_assert(!blob_fetch(&blob, hash, buf, &len));
	ck_assert(chunk_exists(blob.chunks, hash));
}
END_TEST

START_TEST(nothing_is_collected_until_the_last_hold_ends)
{
	struct chunk_stats stats;

	ck_assert(!chunk_put(blob.chunks, hash, CONTENT));
	blob_hold(&blob, true);
	blob_hold(&blob, true);
	for (int holds = 2; holds >= 0; holds--) {
		for (int pass = 0; pass < 2; pass++) {
			test_clock_advance(GRACE_MS);
			ck_assert_int_eq(blob_collect(&blob, &stats),
			    holds ? TALLY_EBUSY : 0);
		}
		ck_assert_int_eq(chunk_exists(blob.chunks, hash), holds > 0);
		if (holds)
			blob_hold(&blob, false);
	}
}
END_TEST

static bool survives_collection(void)
{
	struct chunk_stats stats;

	ck_assert_int_eq(blob_collect(&blob, &stats), 0);
	test_clock_advance(1);
	return chunk_exists(blob.chunks, hash);
}

START_TEST(an_early_collection_needs_a_new_epoch_and_notice)
{
	blob.opts.grace_s = 3600;
	ck_assert(!chunk_put(blob.chunks, hash, CONTENT));
	ck_assert(survives_collection());
	test_clock_advance(BLOB_NOTICE_MS);
	epoch++;
	ck_assert(survives_collection()); /* this gives notice */
	ck_assert_uint_eq(blob_grace_s(&blob), BLOB_NOTICE_MS / 1000);
	epoch++;
	ck_assert(survives_collection());
	test_clock_advance(BLOB_NOTICE_MS);
	ck_assert(survives_collection()); /* a commit may be under way */
	ck_assert(chunk_touch(blob.chunks, hash));
	epoch++;
	test_clock_advance(1);
	ck_assert(survives_collection());
	test_clock_advance(BLOB_NOTICE_MS);
	epoch++;
	ck_assert(!survives_collection());
	test_clock_advance(2 * BLOB_NOTICE_MS);
	ck_assert_uint_eq(blob_grace_s(&blob), 3600);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {
	    an_early_collection_needs_a_new_epoch_and_notice,
	    referenced_chunk_retains_a_valid_copy_or_all_remains,
	    each_condemned_copy_gets_the_whole_grace_period,
	    copy_stays_condemned_if_the_next_list_is_not_stored,
	    migration_removes_a_replica_only_after_reading_it_back,
	    wrong_bytes_from_a_member_are_not_stored,
	    nothing_is_collected_until_the_last_hold_ends};

	return RUN_TESTS_WITHIN("blob_copies", setup, teardown, tests);
}
