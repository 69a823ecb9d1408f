// SPDX-License-Identifier: Apache-2.0
/* The journal and the archive, with two replicas that share a directory. */
#include <config.h>

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>

#include "repo/sorter.h"
#include "archive/writer.h"
#include "base/file.h"
#include "base/mem.h"
#include "blob/chunk.h"
#include "lib/fsm.h"
#include "lib/model.h"
#include "lib/run.h"

enum { REPLICAS = 2, JOURNAL_BYTES = 64 << 20, POINTS = 100 };

static struct replica {
	struct tfsm f;
	struct archive_source source;
	struct archive_tail tail;
} replicas[REPLICAS];
static struct replica *const one = &replicas[0], *const two = &replicas[1];
static struct archive all;
static struct tally_errmsg msg;
static char *dir;
static bool has_lost_chunks;
static uint8_t log_data[BLOB_CHUNK]; /* the versions of a blob are prefixes */
static struct {
	uint8_t hash[BLOB_HASH_LEN];
	struct tally_bytes data;
} versions[64];
static size_t version_count;

#define OK(call) RUN_MUST_MSG((call) == 0, "%s: %s", #call, msg.text)

/* Get one of the versions, or a chunk that consists of one byte. */
static int get_chunk(
    const uint8_t *hash, uint8_t *buf, uint32_t *out_len, void *arg)
{
	uint8_t actual[BLOB_HASH_LEN];

	(void)arg;
	for (size_t i = 0; i < version_count; i++) {
		if (memcmp(hash, versions[i].hash, BLOB_HASH_LEN) != 0)
			continue;
		*out_len = (uint32_t)versions[i].data.len;
		memcpy(buf, versions[i].data.p, *out_len);
		return 0;
	}
	*out_len = 1;
	for (*buf = 0; *buf < 10 && !has_lost_chunks; ++*buf) {
		chunk_hash(tally_bytes(buf, 1), actual);
		if (memcmp(hash, actual, sizeof(actual)) == 0)
			return 0;
	}
	return TALLY_ECORRUPT;
}

static void reopen(struct replica *r, uint64_t journal_bytes)
{
	r->f.journal_bytes = journal_bytes;
	tfsm_reopen(&r->f);
	r->source.store = r->f.store;
	r->tail = (struct archive_tail){0};
}

static void setup(void)
{
	static const uint8_t id[STORE_CLUSTER_ID_LEN] = {0xab};

	RUN_MUST(sodium_init() >= 0);
	dir = run_tmpdir();
	all = (struct archive){0};
	has_lost_chunks = false;
	version_count = 0;
	OK(object_store_open(dir, NULL, &all.objects, &msg));
	for (struct replica *r = replicas; r < replicas + REPLICAS; r++) {
		tfsm_open(&r->f);
		OK(store_set_cluster_id(r->f.store, id));
		r->source = (struct archive_source){
		    .archive = all, .get_chunk = get_chunk};
		sodium_bin2hex(r->source.archive.cluster, sizeof(all.cluster),
		    id, sizeof(id));
		reopen(r, JOURNAL_BYTES);
	}
}

static void teardown(void)
{
	for (int i = 0; i < REPLICAS; i++)
		tfsm_close(&replicas[i].f);
	object_store_close(all.objects);
	crypt_key_free(all.key);
	run_rmtree(dir);
	free(dir);
}

static void base(struct replica *r)
{
	struct store_txn *t;

	OK(store_begin_read(r->f.store, &t));
	OK(archive_write_base(&r->source, t, r->f.now_ns, r->tail.next, &msg));
	store_abort(t);
	tfsm_sleep_ms(&r->f, 1);
}

static void gap_and_base(struct replica *r)
{
	const struct store_state st = tfsm_state(&r->f);

	OK(archive_refresh(&r->source, &r->tail, &msg));
	OK(archive_append_gap(&r->source, &r->tail, &st, &msg));
	base(r);
}

static void flush(struct replica *r)
{
	OK(archive_refresh(&r->source, &r->tail, &msg));
	while (r->tail.next <= tfsm_state(&r->f).revision)
		OK(archive_append(&r->source, &r->tail, &msg));
	store_journal_release(r->f.store, r->tail.last.last);
}

static void set(struct replica *r, const char *key, const char *value)
{
	ck_assert_int_eq(tfsm_set(&r->f, key, value), 0);
	tfsm_sleep_ms(&r->f, 10);
}

static void set_chunk(const char *key, struct tally_bytes data)
{
	struct cmd op = tfsm_op(CMD_SET, key);
	uint8_t hash[BLOB_HASH_LEN];
	struct tally_buf list;

	chunk_hash(data, hash);
	tally_buf_init(&list, 4096);
	blob_list_encode(&(struct blob_list){data.len, 1, hash}, &list);
	op.space = TALLY_SPACE_BLOBS;
	op.value = tally_buf_bytes(&list);
	ck_assert_int_eq(tfsm_run(&one->f, &op), 0);
	tally_buf_fini(&list);
}

static void set_blob(const char *key, uint8_t byte)
{
	set_chunk(key, tally_bytes(&byte, 1));
}

static bool has_chunk(uint8_t byte)
{
	uint8_t hash[BLOB_HASH_LEN];
	uint64_t size;

	chunk_hash(tally_bytes(&byte, 1), hash);
	return object_stat(all.objects,
		   archive_chunk_name(&one->source.archive, hash).s, &size,
		   NULL) == 0;
}

static struct archive_target at_revision(uint64_t revision)
{
	return (struct archive_target){ARCHIVE_REVISION, 0, revision};
}

static struct archive_target at_time(tally_nsec time_ns)
{
	return (struct archive_target){ARCHIVE_TIME, time_ns, 0};
}

/* Return the revision of the point, or an error. */
static int64_t resolve(struct archive_target target)
{
	struct recovery_point *p;
	int64_t result = archive_point_open(&all, &target, dir, NULL, &p, &msg);

	if (result)
		return result;
	result = (int64_t)p->state.revision;
	recovery_close(p);
	return result;
}

static void assert_latest_equals(struct replica *r)
{
	const struct store_state st = tfsm_state(&r->f);
	struct recovery_point *p;

	OK(archive_point_open(
	    &all, &(struct archive_target){0}, dir, NULL, &p, &msg));
	ck_assert_uint_eq(p->state.revision, st.revision);
	ck_assert(state_hash_eq(&p->state.hash, &st.hash));
	recovery_close(p);
}

static int add_range(const struct archive_range *r, void *arg)
{
	tally_buf_printf(arg, "%" PRIu64 "-%" PRIu64 " ", r->first, r->last);
	return 0;
}

static void assert_ranges(const char *expected)
{
	struct archive_totals totals;
	struct tally_buf text;

	tally_buf_init(&text, 4096);
	OK(archive_ranges(&all, add_range, &text, &msg));
	tally_buf_u8(&text, 0);
	ck_assert_str_eq((char *)text.p, expected);
	tally_buf_fini(&text);
	OK(archive_verify(&all, NULL, NULL, &totals, &msg));
}

/* --- comparison with the reference model */

static void assert_point_matches(const struct model_state *s)
{
	static const char *const tenants[] = {"default", "other"};
	const struct archive_target target = at_revision(s->revision);
	char *store_dir = run_tmpdir();
	struct recovery_result result;
	struct recovery_point *p;
	struct store *store;
	struct store_txn *t;
	uint64_t count = 0;

	OK(archive_point_open(&all, &target, dir, NULL, &p, &msg));
	OK(recovery_materialize(
	    p, store_dir, &(struct recovery_opts){0}, &result, &msg));
	recovery_close(p);
	OK(store_open(store_dir, &(struct store_opts){0}, &store, &msg));
	OK(store_begin_read(store, &t));
	for (const struct model_node *n = s->nodes;
	     n < s->nodes + MODEL_NODES_MAX; n++) {
		uint8_t got[TALLY_ATTR_LEN], wanted[TALLY_ATTR_LEN];
		struct query_scope scope;
		struct tally_attr attr;
		struct entry e;

		if (!n->used)
			continue;
		count++;
		OK(query_scope(t, TALLY_SPACE_KEYS,
		    tally_bytes_str(tenants[n->tenant]), &scope));
		OK(query_entry(t, &scope, tally_bytes_str(n->path), &e));
		entry_attr(&e, &attr);
		tally_attr_encode(&attr, got);
		tally_attr_encode(&n->a, wanted);
		RUN_MUST(memcmp(got, wanted, sizeof(got)) == 0);
		RUN_MUST(
		    tally_bytes_eq(e.value, tally_bytes(n->value, n->a.size)));
	}
	RUN_MUST(store_state(t)->entries == count);
	RUN_MUST(store_state(t)->revision == s->revision);
	RUN_MUST(store_state(t)->next_ino == s->next_ino);
	store_abort(t);
	store_close(store);
	run_rmtree(store_dir);
	free(store_dir);
}

static void drop_result(uint32_t op, struct cmd_result *r, void *arg)
{
	(void)op;
	(void)arg;
	cmd_result_fini(r);
}

/* Apply an entry, sometimes after an aborted attempt as on a full disk. */
static void apply_with_faults(
    struct replica *r, struct tally_bytes entry, struct gen *g)
{
	struct store_txn *t;
	int err;

	if (gen_below(g, 10) == 0) {
		OK(store_begin_write(r->f.store, &t));
		OK(fsm_apply(r->f.fsm, t, entry, drop_result, NULL));
		store_abort(t);
	}
	OK(tfsm_apply(&r->f, entry, 1, NULL));
	if (gen_below(g, 200) == 0)
		reopen(r, JOURNAL_BYTES);
	if (gen_below(g, 60))
		return;
	/* An outdated tail loses the race for the next segment. */
	err = r->tail.next ? archive_append(&r->source, &r->tail, &msg)
			   : TALLY_EEXIST;
	RUN_MUST_MSG(!err || err == TALLY_EEXIST, "%s", msg.text);
	if (err)
		flush(r);
}

START_TEST(random_revisions_match_the_model)
{
	struct model_state *points = tally_alloc(POINTS * sizeof(*points));
	struct model *m = model_new();
	struct cmd_result result;
	struct gen g;

	gen_init(&g, run_seed());
	g.peek = model_peek;
	g.arg = m;
	gap_and_base(one);
	for (int n = 0; n < POINTS;) {
		const uint64_t before = m->s.revision;
		struct tally_bytes entry;
		struct cmd op;

		gen_op(&g, &op);
		model_run(m, &op, one->f.now_ns, &result);
		entry = tfsm_pack(&one->f, &op, 1);
		apply_with_faults(one, entry, &g);
		apply_with_faults(two, entry, &g);
		tfsm_sleep_ms(&one->f, gen_below(&g, 12));
		if (m->s.revision == before || gen_below(&g, 10))
			continue;
		points[n++] = m->s;
		if (n % 30 == 0) {
			OK(archive_refresh(&one->source, &one->tail, &msg));
			base(one);
		}
	}
	flush(two);
	for (int n = 0; n < POINTS; n++)
		assert_point_matches(&points[n]);
	gen_fini(&g);
	model_free(m);
	free(points);
}
END_TEST

/* --- the journal */

static uint64_t journal_bytes(struct replica *r)
{
	struct store_txn *t;
	uint64_t bytes;

	OK(store_begin_read(r->f.store, &t));
	OK(store_journal_bytes(t, &bytes));
	store_abort(t);
	return bytes;
}

START_TEST(an_append_is_journaled_as_the_appended_bytes)
{
	struct cmd op = tfsm_op(CMD_SET, "log");
	static uint8_t value[500000];
	uint64_t before;

	gap_and_base(one);
	randombytes_buf(value, sizeof(value));
	op.value = tally_bytes(value, sizeof(value));
	OK(tfsm_run(&one->f, &op));
	before = journal_bytes(one);
	op = tfsm_op_value(CMD_APPEND, "log", "one more line\n");
	OK(tfsm_run(&one->f, &op));
	op.type = CMD_WRITE_AT;
	op.number = 1000;
	OK(tfsm_run(&one->f, &op));
	ck_assert_uint_lt(journal_bytes(one) - before, 400);
	flush(one);
	assert_latest_equals(one);
	set(one, "a", "1");
	ck_assert_uint_lt(journal_bytes(one), 1000);
	reopen(one, 0);
	set(one, "a", "2");
	ck_assert_uint_eq(journal_bytes(one), 0);
}
END_TEST

/* Store len bytes of log_data from offset as the next version of a blob. */
static void set_version(size_t offset, size_t len)
{
	const struct tally_bytes data = tally_bytes(log_data + offset, len);

	chunk_hash(data, versions[version_count].hash);
	versions[version_count++].data = data;
	set_chunk("log", data);
}

/* Version i was written by revision i + 1. */
static void assert_versions_from(size_t first)
{
	static uint8_t buf[BLOB_CHUNK];

	for (size_t i = first; i < version_count; i++) {
		const struct archive_target target = at_revision(i + 1);
		struct recovery_point *p;
		uint32_t len;

		OK(archive_point_open(&all, &target, dir, NULL, &p, &msg));
		OK(p->get_chunk(p, versions[i].hash, buf, &len, &msg));
		ck_assert(
		    tally_bytes_eq(tally_bytes(buf, len), versions[i].data));
		recovery_close(p);
	}
}

static int add_size(const char *name, uint64_t size, void *arg)
{
	(void)name;
	*(uint64_t *)arg += size;
	return 0;
}

static uint64_t archive_bytes(void)
{
	uint64_t bytes = 0;

	OK(object_list(all.objects, "", NULL, add_size, &bytes, &msg));
	return bytes;
}

START_TEST(a_blob_append_is_archived_as_the_appended_bytes)
{
	size_t len = 100000;
	uint64_t before;

	randombytes_buf(log_data, sizeof(log_data));
	gap_and_base(one);
	set_version(0, len);
	flush(one);
	before = archive_bytes();
	for (int i = 0; i < 10; i++) {
		set_version(0, len += 1000);
		if (i % 2)
			flush(one);
	}
	ck_assert_uint_lt(archive_bytes() - before, 14000);
	assert_versions_from(0);

	/* Later appends do not depend on anything before their base. */
	base(one);
	set_version(0, len + 1);
	set_version(0, BLOB_CHUNK);
	set_version(1, len);     /* shorter */
	set_version(2, len + 1); /* longer, but not an append */
	set_version(2, len + 2);
	flush(one);
	OK(archive_expire(&one->source, 0, 1, &msg));
	assert_ranges("11-16 ");
	assert_versions_from(10);
}
END_TEST

/* Sort random effects in many runs. Each value holds its sequence number. */
START_TEST(the_sorter_merges_runs_in_the_order_of_arrival)
{
	enum { KEYS = 50, EFFECTS = 5000 };
	struct sorter *s = sorter_new(dir, 1000, NULL);
	uint32_t last[KEYS] = {0}, seen[KEYS] = {0};
	const struct journal_effect *e;
	struct tally_buf encoded;
	uint8_t previous = 0;
	struct gen g;

	gen_init(&g, run_seed());
	tally_buf_init(&encoded, 4096);
	for (uint32_t i = 1; i <= EFFECTS; i++) {
		const uint8_t key = (uint8_t)gen_below(&g, KEYS);
		struct journal_effect added;
		struct tally_reader in;
		uint8_t value[4];

		put_le32(value, last[key] = i);
		tally_buf_reset(&encoded);
		journal_encode_put(&encoded, STORE_TENANT, tally_bytes(&key, 1),
		    tally_bytes(value, sizeof(value)), tally_bytes(NULL, 0));
		in = tally_reader(encoded.p, encoded.len);
		OK(journal_next_effect(&in, &added));
		OK(sorter_add(s, &added, tally_buf_bytes(&encoded)));
	}
	OK(sorter_finish(s));
	while ((e = sorter_peek(s))) {
		RUN_MUST(e->key.p[0] >= previous);
		previous = e->key.p[0];
		RUN_MUST(get_le32(e->data.p) > seen[previous]);
		seen[previous] = get_le32(e->data.p);
		OK(sorter_pop(s));
	}
	ck_assert_mem_eq(seen, last, sizeof(last));
	tally_buf_fini(&encoded);
	sorter_free(s);
	gen_fini(&g);
}
END_TEST

START_TEST(a_replay_leaves_the_reserved_space)
{
	struct backup_progress progress = {.min_free_bytes = INT64_MAX};
	const struct archive_target latest = {0};
	struct sorter *s = sorter_new(dir, 1000, &progress);
	const struct journal_effect e = {.key = tally_bytes_str("key")};
	struct recovery_point *p;

	OK(sorter_add(s, &e, e.key));
	ck_assert_int_eq(sorter_finish(s), TALLY_EFULL);
	sorter_free(s);

	set(one, "a", "1");
	gap_and_base(one);
	ck_assert_int_eq(
	    archive_point_open(&all, &latest, dir, &progress, &p, &msg),
	    TALLY_EFULL);
	ck_assert_ptr_nonnull(strstr(msg.text, dir));
	progress.min_free_bytes = 1;
	OK(archive_point_open(&all, &latest, dir, &progress, &p, &msg));
	recovery_close(p);
}
END_TEST

START_TEST(a_tenant_created_without_a_revision_is_restored)
{
	struct cmd op = tfsm_op(CMD_SESSION_OPEN, "");
	struct recovery_result result;
	char *store_dir = run_tmpdir();
	struct recovery_point *p;

	gap_and_base(one);
	op.ttl_ms = FSM_LEASE_MAX_MS;
	op.session = 7;
	OK(tfsm_run(&one->f, &op));
	ck_assert_uint_eq(tfsm_state(&one->f).revision, 0);
	set(one, "a", "1");
	flush(one);
	OK(archive_point_open(
	    &all, &(struct archive_target){0}, dir, NULL, &p, &msg));
	OK(recovery_materialize(p, store_dir,
	    &(struct recovery_opts){.tenant = "default"}, &result, &msg));
	ck_assert_uint_ge(result.entries, 1);
	recovery_close(p);
	run_rmtree(store_dir);
	free(store_dir);
}
END_TEST

/* --- ranges */

START_TEST(a_time_selects_the_last_revision_before_it)
{
	const tally_nsec start = one->f.now_ns;
	tally_nsec first, second;

	gap_and_base(one);
	set(one, "a", "1");
	first = one->f.r.time_ns;
	set(one, "a", "2");
	second = one->f.r.time_ns;
	flush(one);
	ck_assert_int_eq(resolve(at_time(start - 1)), TALLY_ERANGE);
	ck_assert_ptr_nonnull(strstr(msg.text, "(revisions 0 to 2)"));
	ck_assert_int_eq(resolve(at_time(first - 1)), 0);
	ck_assert_int_eq(resolve(at_time(first)), 1);
	ck_assert_int_eq(resolve(at_time(second - 1)), 1);
	ck_assert_int_eq(resolve(at_time(second)), 2);
	ck_assert_int_eq(resolve(at_time(second + 1)), TALLY_ERANGE);
	ck_assert_int_eq(resolve(at_revision(3)), TALLY_ERANGE);
	OK(archive_mark(&one->source, &one->tail, second + 5, &msg));
	ck_assert_int_eq(resolve(at_time(second + 5)), 2);
	ck_assert_int_eq(resolve(at_time(second + 6)), TALLY_ERANGE);
}
END_TEST

START_TEST(a_spool_overflow_becomes_a_recorded_gap)
{
	tally_nsec during;

	reopen(one, 2000);
	gap_and_base(one);
	set(one, "a", "1");
	flush(one);
	during = one->f.now_ns + 1;
	for (int i = 0; i < 49; i++)
		set(one, "b", "lost");
	ck_assert_uint_le(journal_bytes(one), 2000);
	ck_assert_int_eq(
	    archive_append(&one->source, &one->tail, &msg), TALLY_ENODATA);
	gap_and_base(one);
	set(one, "c", "3");
	flush(one);
	assert_ranges("0-1 50-51 ");
	ck_assert_int_eq(resolve(at_revision(1)), 1);
	ck_assert_int_eq(resolve(at_revision(2)), TALLY_ERANGE);
	ck_assert_int_eq(resolve(at_revision(49)), TALLY_ERANGE);
	ck_assert_int_eq(resolve(at_time(during)), TALLY_ERANGE);
	assert_latest_equals(one);
}
END_TEST

START_TEST(a_lost_chunk_cannot_be_archived)
{
	gap_and_base(one);
	set_blob("b", 1);
	has_lost_chunks = true;
	ck_assert_int_eq(
	    archive_append(&one->source, &one->tail, &msg), TALLY_ENODATA);
	assert_ranges("0-0 ");
}
END_TEST

START_TEST(a_rolled_back_store_does_not_extend_the_archive)
{
	gap_and_base(one);
	set(one, "a", "1");
	set(one, "a", "2");
	flush(one);
	OK(archive_refresh(&two->source, &two->tail, &msg)); /* it only lags */
	two->f.now_ns = one->f.now_ns;
	set(two, "b", "1");
	ck_assert_int_eq(
	    archive_refresh(&two->source, &two->tail, &msg), TALLY_ESTALE);
	set(two, "b", "2");
	set(two, "b", "3");
	ck_assert_int_eq(
	    archive_append(&two->source, &two->tail, &msg), TALLY_ESTALE);

	/* The same if the timeline ends with a base. */
	base(one);
	two->tail = (struct archive_tail){0};
	OK(archive_refresh(&two->source, &two->tail, &msg));
	ck_assert_int_eq(
	    archive_append(&two->source, &two->tail, &msg), TALLY_ESTALE);
	assert_latest_equals(one);
}
END_TEST

START_TEST(retention_deletes_only_what_old_bases_need)
{
	tally_nsec second_base;

	gap_and_base(one);
	set_blob("kept", 1);
	set_blob("replaced", 2);
	set_blob("replaced", 3);
	flush(one);
	second_base = one->f.now_ns;
	base(one);
	set_blob("replaced", 4);
	flush(one);
	base(one);
	set(one, "a", "1");
	flush(one);

	OK(archive_expire(&one->source, second_base - 1, 1 << 20, &msg));
	assert_ranges("0-5 ");
	ck_assert(has_chunk(2));
	OK(archive_expire(&one->source, second_base, 0, &msg));
	assert_ranges("3-5 ");
	ck_assert(has_chunk(1) && !has_chunk(2) && has_chunk(3));
	ck_assert_int_eq(resolve(at_revision(2)), TALLY_ERANGE);
	ck_assert_int_eq(resolve(at_revision(3)), 3);
	OK(archive_expire(&one->source, 0, 1, &msg));
	assert_ranges("4-5 ");
	ck_assert(has_chunk(1) && !has_chunk(3) && has_chunk(4));

	/* A node that was away continues at the end, not at its old tail. */
	two->tail = (struct archive_tail){.next = 1};
	OK(archive_refresh(&two->source, &two->tail, &msg));
	ck_assert_uint_eq(two->tail.next, 6);
}
END_TEST

/* --- corruption and keys */

static int corrupt_each_way(const char *name, uint64_t size, void *arg)
{
	struct archive_totals totals;
	struct tally_buf data;

	/* Skip the initial gap and the objects that only writers read. */
	if (size == ARCHIVE_HEADER_LEN || strstr(name, "/refs/") ||
	    strstr(name, ARCHIVE_CLUSTERS))
		return 0;
	++*(int *)arg;
	tally_buf_init(&data, 1 << 20);
	OK(object_get(all.objects, name, &data, &msg));
	tally_buf_u8(&data, 0);
	for (size_t i = 0; i <= size; i += i < size && size - i < 7 ? 1 : 7) {
		data.p[i] ^= 1;
		OK(tally_file_put(
		    dir, name, tally_bytes(data.p, size + (i == size))));
		data.p[i] ^= 1;
		RUN_MUST_MSG(archive_verify(&all, NULL, NULL, &totals, &msg) ==
				 TALLY_ECORRUPT,
		    "byte %zu of %s", i, name);
	}
	OK(tally_file_put(dir, name, tally_bytes(data.p, size - 1)));
	ck_assert_int_eq(
	    archive_verify(&all, NULL, NULL, &totals, &msg), TALLY_ECORRUPT);
	OK(object_delete(all.objects, name, &msg));
	ck_assert_int_eq(
	    archive_verify(&all, NULL, NULL, &totals, &msg), TALLY_ECORRUPT);
	if (!strstr(name, "/chunks/"))
		ck_assert_int_lt(resolve((struct archive_target){0}), 0);
	OK(object_put(all.objects, name, tally_bytes(data.p, size), &msg));
	tally_buf_fini(&data);
	return 0;
}

START_TEST(corrupt_or_missing_objects_are_detected)
{
	int objects = 0;

	gap_and_base(one);
	set_blob("b", 1);
	flush(one);
	set(one, "a", "1");
	flush(one);
	OK(archive_mark(&one->source, &one->tail, one->f.now_ns, &msg));
	OK(object_list(
	    all.objects, "", NULL, corrupt_each_way, &objects, &msg));
	ck_assert_int_eq(objects, 4);
	assert_latest_equals(one);
}
END_TEST

static struct crypt_key *make_key(const char *secret)
{
	char *path = tally_format("%s/key", one->f.dir);
	struct crypt_key *key;

	OK(tally_file_put(one->f.dir, "key", tally_bytes_str(secret)));
	OK(crypt_key_load(path, NULL, &key, &msg));
	free(path);
	return key;
}

START_TEST(an_encrypted_archive_needs_its_key)
{
	struct crypt_key *key = make_key("0123456789abcdef0123456789abcdef");
	struct crypt_key *wrong = make_key("fedcba9876543210fedcba9876543210");

	one->source.archive.key = key;
	gap_and_base(one);
	set(one, "a", "1");
	flush(one);
	ck_assert_int_eq(resolve(at_revision(1)), TALLY_EAUTH);
	two->source.archive.key = all.key = wrong;
	ck_assert_int_eq(resolve(at_revision(1)), TALLY_EAUTH);
	ck_assert_int_eq(
	    archive_refresh(&two->source, &two->tail, &msg), TALLY_EAUTH);
	crypt_key_free(wrong);
	all.key = key;
	assert_latest_equals(one);
}
END_TEST

/* --- large revisions */

static int add_frame(struct tally_bytes raw, void *arg)
{
	ck_assert_uint_lt(raw.len, 7 << 20);
	++*(unsigned *)arg;
	return 0;
}

START_TEST(a_large_revision_is_split_but_replayed_whole)
{
	static uint8_t value[1000000];
	struct archive_totals totals;
	struct recovery_point *p;
	struct store_state st;
	unsigned frames = 0;
	tally_nsec after_ns;

	one->source.archive.key = all.key =
	    make_key("0123456789abcdef0123456789abcdef");
	gap_and_base(one);
	for (int i = 0; i < 15; i++) {
		const char key[] = {'a', '/', (char)('a' + i), 0};
		struct cmd op = tfsm_op(CMD_SET, key);

		randombytes_buf(value, sizeof(value));
		op.value = tally_bytes(value, sizeof(value));
		OK(tfsm_run(&one->f, &op));
	}
	OK(tfsm_rename(&one->f, "a", "b"));
	st = tfsm_state(&one->f);
	after_ns = one->f.now_ns;
	tfsm_sleep_ms(&one->f, 10);
	set(one, "c", "1");
	flush(one);

	OK(archive_get(&one->source.archive,
	    archive_segment_name(&one->source.archive, st.revision).s,
	    ARCHIVE_SEGMENT, NULL, add_frame, &frames, &msg));
	ck_assert_uint_eq(frames, 3);
	for (int i = 0; i < 2; i++) {
		const struct archive_target target =
		    i ? at_time(after_ns) : at_revision(st.revision);

		OK(archive_point_open(&all, &target, dir, NULL, &p, &msg));
		ck_assert(state_hash_eq(&p->state.hash, &st.hash));
		recovery_close(p);
	}
	ck_assert_int_eq(
	    resolve(at_revision(st.revision - 1)), (int64_t)st.revision - 1);
	assert_latest_equals(one);
	OK(archive_verify(&all, NULL, NULL, &totals, &msg));
	ck_assert_uint_eq(totals.revisions, st.revision + 1);
}
END_TEST

/* --- formats */

static int add_change(const struct archive_change *c, void *arg)
{
	struct tally_bytes path = entry_key_path(c->effect->key);

	if (c->effect->db == STORE_ENTRY && path.len)
		tally_buf_printf(arg, "%" PRIu64 ":%u:%.*s:%" PRIu32 " ",
		    c->revision->revision, c->effect->kind, (int)path.len,
		    path.p, c->revision->uid);
	return 0;
}

/* The compressed bytes depend on the version of zstd, so the golden segment is
 * only decoded. */
START_TEST(the_formats_are_stable)
{
	const struct archive_name name =
	    archive_segment_name(&one->source.archive, 1);
	const char *golden = TEST_DATA "/archive-segment-1.bin";
	struct cmd op = tfsm_op(CMD_APPEND, "a");
	static const uint8_t zeros[200];
	struct tally_buf data;
	struct store_txn *t;

	gap_and_base(one);
	op.value = tally_bytes(zeros, sizeof(zeros));
	op.caller = (struct cmd_caller){.uid = 7, .key_id = {zeros, 8}};
	OK(tfsm_run(&one->f, &op));
	OK(tfsm_run(&one->f, &op));
	OK(tfsm_rename(&one->f, "a", "b"));
	set_blob("c", 1);
	tally_buf_init(&data, 1 << 20);
	OK(store_begin_read(one->f.store, &t));
	OK(store_journal_read(
	    t, &(struct journal_position){1, 0}, data.limit, &data));
	store_abort(t);
	run_golden("journal-1.bin", data.p, data.len);

	flush(one);
	tally_buf_reset(&data);
	if (getenv("TEST_GOLDEN")) {
		OK(object_get(all.objects, name.s, &data, &msg));
		run_golden("archive-segment-1.bin", data.p, data.len);
	} else {
		OK(tally_file_get(golden, &data, &msg));
	}
	OK(object_put(all.objects, name.s, tally_buf_bytes(&data), &msg));
	assert_latest_equals(one);
	tally_buf_reset(&data);
	OK(archive_changes(&all, 2, 3, add_change, &data, &msg));
	tally_buf_u8(&data, 0);
	ck_assert_str_eq((char *)data.p, "2:2:a:7 3:3:a:0 3:1:b:0 ");
	tally_buf_fini(&data);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {random_revisions_match_the_model,
	    an_append_is_journaled_as_the_appended_bytes,
	    a_blob_append_is_archived_as_the_appended_bytes,
	    the_sorter_merges_runs_in_the_order_of_arrival,
	    a_replay_leaves_the_reserved_space,
	    a_tenant_created_without_a_revision_is_restored,
	    a_time_selects_the_last_revision_before_it,
	    a_spool_overflow_becomes_a_recorded_gap,
	    a_lost_chunk_cannot_be_archived,
	    a_rolled_back_store_does_not_extend_the_archive,
	    retention_deletes_only_what_old_bases_need,
	    corrupt_or_missing_objects_are_detected,
	    an_encrypted_archive_needs_its_key,
	    a_large_revision_is_split_but_replayed_whole,
	    the_formats_are_stable};

	return RUN_TESTS_WITHIN("archive", setup, teardown, tests);
}
