// SPDX-License-Identifier: Apache-2.0
/* What three nodes with the packaged settings request from their bucket in
 * simulated days, and how soon they notice a loss.
 * See "Traffic" in doc/S3.md. */
#include <config.h>

#include "lib/repo_fix.h"

#include "base/log.h"
#include "lib/object_table.h"
#include "object/backend.h"
#include "repo/journal/segment_priv.h"
#include "repo/snapshot/manifest_priv.h"

enum {
	STEP_S = 10,
	MINUTE_S = 60,
	HOUR_S = 3600,
	DAY_S = 86400,
	NODES = 3,
	CHUNKS_MAX = 100000,
	CHUNKS_PER_BLOB = 1000,
	TOO_MANY_CHUNKS = 4000, /* for policy_scan_is_cheap */
	TABLES = 1 << 14,
	/* As MinIO sends them. */
	HEADER_BYTES = 550,
	ENTRY_BYTES = 200, /* of a listing, besides the name */
	PAGE_ENTRIES = 1000,
};

/* --- a bucket that counts */

static struct object_table tables[TABLES]; /* the first has all but chunks */
static struct traffic {
	uint64_t requests, bytes, chunk_requests;
} traffic;

static struct object_table *request(const char *name)
{
	const char *chunk = strstr(name, "/chunks/");
	unsigned n = 0;

	traffic.requests++;
	traffic.bytes += HEADER_BYTES;
	if (!chunk)
		return tables;
	traffic.chunk_requests++;
	while (*chunk)
		n = n * 31 + (unsigned char)*chunk++;
	return &tables[1 + n % (TABLES - 1)];
}

static int on_put(struct object_store *s, const char *name,
    struct tally_bytes data, bool exclusive, struct tally_errmsg *msg)
{
	struct object_table *t = request(name);

	(void)s;
	if (exclusive && table_find(t, name))
		return tally_fail(msg, TALLY_EEXIST, "%s exists", name);
	table_put(t, name, data);
	return 0;
}

static int on_remove(
    struct object_store *s, const char *name, struct tally_errmsg *msg)
{
	struct object_table *t = request(name);

	(void)s;
	(void)msg;
	table_drop(t, table_find(t, name));
	return 0;
}

static int on_read(struct object_store *s, const char *name, uint64_t offset,
    size_t len, struct tally_buf *out, struct tally_errmsg *msg)
{
	const size_t before = out->len;
	const int err = table_read(request(name), name, offset, len, out, msg);

	(void)s;
	traffic.bytes += out->len - before;
	return err;
}

static int on_stat(struct object_store *s, const char *name, uint64_t *out_size,
    struct tally_errmsg *msg)
{
	(void)s;
	return table_stat(request(name), name, out_size, msg);
}

static int on_list(
    struct object_store *s, struct object_listing *l, struct tally_errmsg *msg)
{
	const size_t count = request(l->prefix) == tables ? 1 : TABLES;
	size_t n = 0;

	(void)s;
	for (const struct object_table *t = tables; t < tables + count; t++) {
		for (size_t i = 0; i < t->count; i++) {
			const struct object *o = &t->items[i];

			if (strncmp(o->name, l->prefix, strlen(l->prefix)) != 0)
				continue;
			OK(object_listing_add(l, o->name, o->len, msg));
			traffic.bytes += ENTRY_BYTES + strlen(o->name);
			traffic.requests += ++n % PAGE_ENTRIES == 0;
		}
	}
	return 0;
}

static void on_close(struct object_store *s)
{
	(void)s;
}

static const struct object_backend backend = {.close = on_close,
    .put = on_put,
    .stat = on_stat,
    .read = on_read,
    .remove = on_remove,
    .list = on_list};
static struct object_store bucket = {.backend = &backend};

/* --- the cluster, whose nodes share the first replica's store */

static struct chunk {
	uint8_t hash[BLOB_HASH_LEN];
	uint32_t data;
} chunks[CHUNKS_MAX];
static uint32_t chunk_count;

static struct node {
	struct repo *repo;
	struct journal_writer *writer;
	struct retention_worker *retention;
	enum pass_reason reason;
	tally_msec due_ms;
} nodes[NODES];

static struct catalog catalog;
static struct manifest newest;
static bool is_bucket;

static int get_chunk(
    const uint8_t *hash, uint8_t *buf, uint32_t *out_len, void *arg)
{
	const struct chunk *c =
	    bsearch(hash, chunks, chunk_count, sizeof(*c), chunk_ref_compare);

	(void)arg;
	if (!c)
		return TALLY_ECORRUPT;
	memcpy(buf, &c->data, *out_len = sizeof(c->data));
	return 0;
}

/* The repository pays per chunk, so few blobs stand for many. */
static void add_blobs(uint32_t count)
{
	static uint8_t hashes[CHUNKS_PER_BLOB][BLOB_HASH_LEN];

	while (chunk_count < count) {
		char *key = tally_format("%u", chunk_count);
		struct cmd op = tfsm_op(CMD_SET, key);
		struct tally_buf list = tally_buf(SIZE_MAX);

		for (size_t i = 0; i < CHUNKS_PER_BLOB; i++) {
			struct chunk *c = &chunks[chunk_count];

			c->data = chunk_count++;
			chunk_hash(
			    tally_bytes(&c->data, sizeof(c->data)), c->hash);
			memcpy(hashes[i], c->hash, BLOB_HASH_LEN);
		}
		blob_list_encode(
		    &(struct blob_list){(uint64_t)CHUNKS_PER_BLOB * BLOB_CHUNK,
			CHUNKS_PER_BLOB, (const uint8_t *)hashes},
		    &list);
		op.space = TALLY_SPACE_BLOBS;
		op.value = tally_buf_bytes(&list);
		OK(tfsm_run(&one->f, &op));
		tally_buf_fini(&list);
		free(key);
	}
	qsort(chunks, chunk_count, sizeof(*chunks), chunk_ref_compare);
}

static void step(struct node *n, uint64_t revision)
{
	const struct writer_facts w = {.now_ms = fix.now_ms,
	    .time_ns = one->f.now_ns,
	    .revision = revision,
	    .is_current = true,
	    .is_leader = n == nodes};
	struct retention_facts f = {.reason = n->reason,
	    .is_bucket = is_bucket,
	    .revision = revision,
	    .now_ms = fix.now_ms,
	    .time = {one->f.now_ns, true, 0},
	    .limits = fix.limits,
	    .is_leader = n == nodes,
	    .has_archive = true};
	tally_msec wait_ms;
	bool has_more;

	OK(journal_writer_step(n->writer, &w, &has_more, &fix.msg));
	if (n->reason == PASS_ROUTINE && fix.now_ms < n->due_ms)
		return;
	f.writer = *journal_writer_view(n->writer);
	memcpy(f.head, newest.id, sizeof(f.head));
	OK(retention_check(n->retention, &f, &fix.msg));
	OK(retention_act(n->retention, &f, &wait_ms, &fix.msg));
	n->reason = PASS_ROUTINE;
	n->due_ms = fix.now_ms + wait_ms;
}

static void run(int seconds)
{
	const uint64_t revision = tfsm_state(&one->f).revision;

	for (; seconds > 0; seconds -= STEP_S) {
		fix.now_ms += STEP_S * MS_PER_S;
		one->f.now_ns += (tally_nsec)STEP_S * NS_PER_S;
		for (size_t i = 0; i < NODES; i++)
			step(&nodes[i], revision);
	}
}

static void take_scheduled_backup(void)
{
	struct snapshot_order order = {.origin = one->origin,
	    .time_ns = one->f.now_ns,
	    .layers_max = 7,
	    .may_repeat = true};

	backup_id_next(newest.id, order.time_ns, 0, 0, order.id);
	OK(snapshot_take(nodes->repo, &catalog, &order, &newest, &fix.msg));
	for (size_t i = 0; i < NODES; i++)
		nodes[i].reason = PASS_CHANGED;
}

static void beat(int count)
{
	while (count--) {
		fix_set(one, "heartbeat", "alive");
		run(STEP_S);
	}
}

static void populate(uint32_t count, int backups)
{
	add_blobs(count);
	run(MINUTE_S);
	beat(10);
	while (backups--)
		take_scheduled_backup();
	run(2 * MINUTE_S);
	traffic = (struct traffic){0};
}

static const struct retention_report *report(size_t node)
{
	return retention_report(nodes[node].retention);
}

static void lose(struct repo_name name)
{
	struct object_table *t = request(name.s);

	RUN_MUST(table_find(t, name.s));
	table_drop(t, table_find(t, name.s));
}

static void lose_chunk(void)
{
	struct chunk_ref ref;

	OK(chunk_ref_init(
	    nodes->repo, &newest.timeline, chunks->hash, &ref, &fix.msg));
	lose(chunk_ref_name(&newest.timeline, &ref));
}

static void setup(void)
{
	tally_log_setup("critical", TALLY_LOG_TEXT);
	fix_open();
	fix.limits = (struct repo_limits){.keep = 100,
	    .archive_max_age_ns = (tally_nsec)7 * DAY_S * NS_PER_S,
	    .archive_max_bytes = UINT64_C(4) << 30,
	    .base_every_ns = (tally_nsec)DAY_S * NS_PER_S};
	fix.opts.may_record_corruption = is_bucket = true;
	fix.opts.level = 0;
	one->origin.get_chunk = get_chunk;
	newest = (struct manifest){.id = ""};
	chunk_count = 0;
	for (struct node *n = nodes; n < nodes + NODES; n++) {
		fix.opts.node_id++;
		n->repo = repo_adopt(&bucket, "s3://idle", &fix.opts);
		n->writer = journal_writer_new(n->repo, &one->origin);
		n->retention = retention_new(n->repo, &one->origin);
		n->reason = PASS_CHANGED;
	}
}

static void teardown(void)
{
	for (struct node *n = nodes; n < nodes + NODES; n++) {
		retention_free(n->retention);
		journal_writer_free(n->writer);
		repo_close(n->repo);
	}
	for (size_t i = 0; i < TABLES; i++)
		table_clear(&tables[i]);
	catalog_fini(&catalog);
	fix_close();
}

/* --- tests */

/* Periods grow with the size, so a small store shows the same average sooner.
 * TEST_FULL=1 selects the promised size, and takes a minute. */
START_TEST(idle_days_are_within_the_budget)
{
	const bool is_full = run_is_full();
	const uint64_t days = is_full ? 16 : 2;

	populate(is_full ? CHUNKS_MAX : CHUNKS_MAX / 10, 100);
	/* The last changes are followed by one base. */
	one->f.now_ns += fix.limits.base_every_ns;
	run(2 * MINUTE_S);
	traffic = (struct traffic){0};
	for (uint64_t day = 1; day <= days; day++) {
		const uint64_t before = traffic.bytes;

		take_scheduled_backup();
		run(DAY_S);
		printf("# by day %d: %.1f MB in %d requests\n", (int)day,
		    (double)traffic.bytes / 1e6, (int)traffic.requests);
		ck_assert_uint_le(traffic.bytes - before, 50000000);
	}
	(void)fflush(stdout);
	/* The rest is for blobs.s3. */
	ck_assert_uint_le(traffic.bytes, days * 39000000);
	ck_assert_uint_le(traffic.requests, days * 8500);
}
END_TEST

START_TEST(heartbeats_cause_no_request_for_chunks)
{
	populate(TOO_MANY_CHUNKS, 2);
	beat(100);
	ck_assert_uint_eq(traffic.chunk_requests, 0);
	ck_assert_uint_gt(table_count(tables, "/journal/1/"), 0);
}
END_TEST

START_TEST(a_lost_backup_is_reported_within_a_minute)
{
	populate(0, 2);
	lose(manifest_name(&newest));
	run(MINUTE_S);
	ck_assert_str_ne(report(0)->lost.text, "");
	run(7 * MINUTE_S);
	ck_assert_str_ne(report(2)->lost.text, "");
}
END_TEST

START_TEST(a_lost_segment_is_reported_within_a_minute)
{
	populate(0, 1);
	lose(segment_name(&newest.timeline, 0, 5));
	run(MINUTE_S);
	ck_assert_uint_eq(report(0)->holes, 1);
}
END_TEST

START_TEST(a_lost_chunk_is_reported_and_replaced)
{
	populate(TOO_MANY_CHUNKS, 1);
	lose_chunk();
	/* An hour per 500 chunks. The next base stores it again. */
	run(TOO_MANY_CHUNKS / 500 * HOUR_S);
	ck_assert_uint_gt(report(0)->holes, 0);
	take_scheduled_backup();
	OK(snapshot_verify(nodes->repo, &newest, &fix.msg));
}
END_TEST

START_TEST(a_backup_of_few_chunks_repeats_no_loss)
{
	populate(TOO_MANY_CHUNKS, 1);
	lose_chunk();
	take_scheduled_backup();
	OK(snapshot_verify(nodes->repo, &newest, &fix.msg));
}
END_TEST

START_TEST(an_old_listing_withdraws_no_verdict)
{
	populate(CHUNKS_PER_BLOB, 1);
	fix_set(one, "a", "1");
	take_scheduled_backup();
	run(MINUTE_S);
	lose(chunk_ref_name(&newest.timeline, &newest.layers[1]));
	nodes[0].reason = PASS_REQUESTED;
	nodes[2].reason = PASS_CHANGED;
	for (int i = 0; i < 3; i++) {
		run(MINUTE_S);
		ck_assert_str_ne(report(2)->corrupt.text, "");
		ck_assert_uint_eq(table_count(tables, "/corrupt"), 1);
	}
}
END_TEST

START_TEST(nothing_expires_on_the_evidence_of_a_cache)
{
	struct repo_name index;

	populate(TOO_MANY_CHUNKS, 1);
	fix_set(one, "a", "1");
	take_scheduled_backup();
	run(MINUTE_S);
	index = chunk_ref_name(&newest.timeline, &newest.layers[1]);
	table_find(request(index.s), index.s)->data[FRAME_HEAD_LEN] ^= 1;
	fix.limits.backup_max_age_ns = NS_PER_S;
	run(MINUTE_S);
	ck_assert_str_ne(report(0)->corrupt.text, "");
	ck_assert_uint_eq(table_count(tables, "/manifest"), 2);
}
END_TEST

START_TEST(an_idle_cluster_deletes_at_its_next_listing)
{
	populate(TOO_MANY_CHUNKS, 3);
	nodes[0].reason = PASS_REQUESTED;
	run(MINUTE_S);
	fix.limits.backup_max_age_ns = (tally_nsec)HOUR_S * NS_PER_S;
	run(2 * HOUR_S);
	ck_assert_uint_eq(table_count(tables, "/manifest"), 3);
	run(6 * HOUR_S);
	ck_assert_uint_eq(table_count(tables, "/manifest"), 1);
	OK(snapshot_verify(nodes->repo, &newest, &fix.msg));
}
END_TEST

START_TEST(a_directory_is_listed_every_minute_but_not_read)
{
	is_bucket = false;
	populate(CHUNKS_PER_BLOB, 1);
	run(MINUTE_S);
	ck_assert_uint_eq(traffic.chunk_requests, NODES);
	lose_chunk();
	run(MINUTE_S);
	ck_assert_uint_gt(report(0)->holes, 0);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {idle_days_are_within_the_budget,
	    heartbeats_cause_no_request_for_chunks,
	    a_lost_backup_is_reported_within_a_minute,
	    a_lost_segment_is_reported_within_a_minute,
	    a_lost_chunk_is_reported_and_replaced,
	    a_backup_of_few_chunks_repeats_no_loss,
	    an_old_listing_withdraws_no_verdict,
	    nothing_expires_on_the_evidence_of_a_cache,
	    an_idle_cluster_deletes_at_its_next_listing,
	    a_directory_is_listed_every_minute_but_not_read};

	return RUN_TESTS_WITHIN("repo_idle", setup, teardown, tests);
}
