// SPDX-License-Identifier: Apache-2.0
/* The history retains replaced chunks whole or as patches, and either way can
 * reproduce them. */
#include <config.h>

#include "wire/record/chunk_patch.h"

#include <string.h>
#include <sys/param.h>

#include "blob/chunk.h"
#include "fsm/history/history.h"
#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

enum { LEN = 20000, VERSIONS = 400 };

static struct tfsm f;
static struct store_txn *t; /* a read transaction; see window */
static struct tally_buf list, patches;
static uint64_t seed;

/* The contents of a blob of one chunk. */
static struct version {
	uint8_t data[LEN];
	uint32_t len;
	uint8_t hash[BLOB_HASH_LEN];
} versions[VERSIONS];

static void on_open(void)
{
	seed = 1;
	trial_open(&f);
	tally_buf_init(&list, CMD_ENTRY_MAX);
	tally_buf_init(&patches, CMD_ENTRY_MAX);
}

static void on_close(void)
{
	store_abort(t);
	t = NULL;
	tfsm_audit(&f);
	tally_buf_fini(&list);
	tally_buf_fini(&patches);
	tfsm_close(&f);
}

static uint32_t below(uint32_t n)
{
	return (uint32_t)(run_rand(&seed) >> 32) % n;
}

static uint32_t tenant(void)
{
	struct query_scope s;

	store_abort(t);
	RUN_MUST(store_begin_read(f.store, &t) == 0);
	RUN_MUST(query_scope(t, TALLY_SPACE_BLOBS, tally_bytes_str("default"),
		     &s) == 0);
	return s.tenant;
}

static struct history_window window(void)
{
	const uint32_t id = tenant();
	struct history_window w;

	RUN_MUST(history_window(t, id, &w) == 0);
	return w;
}

static void set_budget(uint64_t bytes)
{
	struct history_state s = window().state;
	struct store_txn *w;

	s.max_bytes = bytes;
	tally_buf_reset(&list);
	history_state_encode(&s, &list);
	RUN_MUST(store_begin_write(f.store, &w) == 0);
	RUN_MUST(store_put(w, STORE_HISTORY, HISTORY_STATE_KEY,
		     tally_buf_bytes(&list), tally_bytes(NULL, 0)) == 0);
	RUN_MUST(store_commit(w) == 0);
}

static struct tally_bytes bytes_of(const struct version *v)
{
	return tally_bytes(v->data, v->len);
}

/* Make v from was, which may be NULL, by writing len random bytes. */
static void edit(
    struct version *v, const struct version *was, uint32_t at, uint32_t len)
{
	*v = was ? *was : (struct version){0};
	for (uint32_t i = at; i < at + len; i++)
		v->data[i] = (uint8_t)below(256);
	v->len = at + len > v->len ? at + len : v->len;
	chunk_hash(bytes_of(v), v->hash);
}

/* Describe setting path to v, with a patch for was unless that is NULL. */
static struct cmd set_op(
    const char *path, const struct version *v, const struct version *was)
{
	struct cmd op = tfsm_op(CMD_SET, path);

	tally_buf_reset(&list);
	tally_buf_reset(&patches);
	if (was) {
		RUN_MUST(chunk_patch_make(
		    bytes_of(was), bytes_of(v), SIZE_MAX, &list));
		chunk_patch_put(&(struct chunk_patch){was->hash, v->hash,
				    tally_buf_bytes(&list)},
		    &patches);
		op.set.patches = tally_buf_bytes(&patches);
		tally_buf_reset(&list);
	}
	blob_list_encode(&(struct blob_list){v->len, 1, v->hash}, &list);
	op.value = tally_buf_bytes(&list);
	return op;
}

static uint64_t run(struct cmd op)
{
	op.space = TALLY_SPACE_BLOBS;
	RUN_MUST(tfsm_run(&f, &op) == 0);
	return f.r.revision;
}

/* Check that the patches reproduce v, if it is retained as a patch. Returns the
 * chunk that must be on the disk for reading v. */
static const struct version *whole_of(const struct version *v)
{
	static uint8_t buf[BLOB_CHUNK];
	const struct version *base = versions;
	struct history_chain chain;
	const int err = history_chain(t, v->hash, &chain);

	RUN_MUST(!err || err == TALLY_ENOTFOUND);
	while (memcmp(base->hash, chain.base, BLOB_HASH_LEN) != 0)
		RUN_MUST(++base < versions + VERSIONS);
	memcpy(buf, base->data, base->len);
	RUN_MUST(
	    chunk_patch_apply_chain(tally_buf_bytes(&chain.patches), buf) == 0);
	RUN_MUST(
	    err || tally_bytes_eq(tally_bytes(buf, chain.len), bytes_of(v)));
	tally_buf_fini(&chain.patches);
	return base;
}

static bool is_protected(const struct version *v)
{
	tally_buf_reset(&list);
	RUN_MUST(history_chunks(t, &list) == 0);
	return chunk_among(list.p, list.len / BLOB_HASH_LEN, v->hash);
}

START_TEST(appends_retain_little_and_their_chains_are_bounded)
{
	unsigned whole = 0;

	edit(versions, NULL, 0, LEN - 10 * VERSIONS);
	(void)run(set_op("log", versions, NULL));
	for (struct version *v = versions + 1; v < versions + VERSIONS; v++) {
		edit(v, v - 1, v[-1].len, 10);
		(void)run(set_op("log", v, v - 1));
	}
	ck_assert_uint_lt(window().state.bytes, VERSIONS * 1000);
	for (struct version *v = versions; v < versions + VERSIONS; v++) {
		ck_assert(is_protected(whole_of(v)));
		ck_assert(is_protected(v) == (whole_of(v) == v));
		whole += whole_of(v) == v;
	}
	ck_assert_uint_gt(whole, 2);
	ck_assert_uint_lt(whole, 10);
}
END_TEST

/* Three blobs share contents, return to earlier ones and are trimmed, and some
 * patches come from stale states. */
START_RANDOM_TEST(every_version_in_the_window_can_be_rebuilt, 1)
{
	static const char *const paths[] = {"a", "b", "c"};
	const struct version *now[3], *replaced[VERSIONS] = {0};
	uint64_t revisions[VERSIONS] = {0}, first = 0;

	seed = run_seed();
	edit(versions, NULL, 0, LEN / 2);
	for (int i = 0; i < 3; i++)
		(void)run(set_op(paths[i], now[i] = versions, NULL));
	set_budget(12 * LEN);
	for (uint32_t i = 1; i < VERSIONS; i++) {
		const uint32_t k = below(3), back = 1 + below(i < 8 ? i : 8);
		struct version *v = versions + i;

		edit(v, now[k], below(now[k]->len), below(30));
		if (below(4) == 0)
			*v = *(v - back);
		replaced[i] = now[k];
		revisions[i] =
		    run(set_op(paths[k], v, below(8) ? now[k] : v - back));
		now[k] = v;
		first = MAX(window().first, window().account.omitted_revision);
		for (uint64_t j = i; revisions[j] > first; j--) {
			const struct version *whole = whole_of(replaced[j]);
			bool is_safe = is_protected(whole);

			for (int n = 0; n < 3; n++)
				is_safe |= !memcmp(
				    whole->hash, now[n]->hash, BLOB_HASH_LEN);
			RUN_MUST(is_safe);
		}
	}
	ck_assert_uint_gt(first, 0);
	tfsm_audit(&f);
	set_budget(1);
	(void)run(tfsm_op(CMD_MKDIR, "d"));
	ck_assert_uint_eq(window().state.bytes, 0);
}
END_TEST

START_TEST(a_retry_may_have_other_patches)
{
	struct cmd op;
	uint64_t first = 0;

	edit(versions, NULL, 0, 1000);
	edit(versions + 1, versions, 1000, 10);
	(void)run(set_op("log", versions, NULL));
	for (int i = 0; i < 2; i++) {
		op = set_op("log", versions + 1, i ? NULL : versions);
		op.idem = tally_bytes_str("once");
		first = i ? first : run(op);
	}
	ck_assert_uint_eq(run(op), first);
}
END_TEST

/* rsync renames each file, and backups are often copies of each other. */
START_TEST(a_renamed_or_copied_blob_beyond_the_budget_displaces_nothing)
{
	struct cmd move = tfsm_op(CMD_RENAME, "tmp");

	edit(versions, NULL, 0, LEN);
	(void)run(set_op("tmp", versions, NULL));
	(void)run(set_op("copy", versions, NULL));
	set_budget(LEN / 2);
	move.to.key = tally_bytes_str("big");
	(void)run(move);
	(void)run(tfsm_op(CMD_DELETE, "copy"));
	(void)run(tfsm_op(CMD_DELETE, "big"));
	ck_assert_uint_eq(window().account.floor, 0);
	ck_assert(!is_protected(versions));
}
END_TEST

START_TEST(an_append_fits_a_budget_below_the_chunk)
{
	edit(versions, NULL, 0, LEN - 10);
	edit(versions + 1, versions, LEN - 10, 10);
	(void)run(set_op("log", versions, NULL));
	set_budget(LEN / 2);
	(void)run(set_op("log", versions + 1, versions));
	ck_assert_uint_eq(window().account.omitted_revision, 0);
	ck_assert_ptr_eq(whole_of(versions), versions + 1);
}
END_TEST

static int read_past(enum tally_space space, const char *path, uint64_t at)
{
	const uint32_t id = tenant();
	uint8_t key[ENTRY_KEY_MAX];
	struct history_view view;
	struct entry e;
	int err = history_view_open(t, id, at, &view);

	if (!err)
		err = history_get(t, &view,
		    entry_key(key, space, id, tally_bytes_str(path)),
		    HISTORY_CONTENTS, &e);
	history_view_close(&view);
	return err;
}

START_TEST(old_contents_go_before_the_changes_of_keys)
{
	uint64_t good, uploads[8];

	ck_assert(!tfsm_set(&f, "conf", "good"));
	good = f.r.revision;
	ck_assert(!tfsm_set(&f, "conf", "bad"));
	set_budget(4 * LEN + LEN / 2);
	for (size_t i = 0; i < 8; i++) {
		edit(&versions[i], NULL, 0, LEN);
		uploads[i] = run(set_op("artifact", &versions[i], NULL));
	}
	ck_assert_int_eq(read_past(TALLY_SPACE_KEYS, "conf", good), 0);
	ck_assert_int_eq(
	    read_past(TALLY_SPACE_BLOBS, "artifact", uploads[0]), TALLY_ERANGE);
	ck_assert_int_eq(
	    read_past(TALLY_SPACE_BLOBS, "artifact", uploads[6]), 0);
	ck_assert(window().state.shed_ns && !window().state.cut_ns);
	while (!window().state.cut_ns) {
		ck_assert(!tfsm_set(&f, "conf", "again"));
		ck_assert_uint_le(window().state.bytes, 4 * LEN + LEN / 2);
	}
	ck_assert_uint_eq(window().account.chunk_bytes, 0);
}
END_TEST

START_TEST(a_hash_gives_no_access_to_the_history)
{
	struct query_scope s = {0};

	edit(versions, NULL, 0, LEN);
	(void)run(set_op("x", versions, NULL));
	(void)run(tfsm_op(CMD_DELETE, "x"));
	s.now_ms = INT64_MAX;
	s.tenant = tenant();
	ck_assert(is_protected(versions));
	ck_assert_int_eq(
	    query_chunk(t, &s, versions->hash, 1), TALLY_ENOTFOUND);
}
END_TEST

START_TEST(a_patched_chunk_is_restored_only_after_it_was_stored_again)
{
	struct cmd restore = {.type = CMD_RESTORE,
	    .space = TALLY_SPACE_KEYS,
	    .tenant = tally_bytes_str("default")};
	struct cmd claim = tfsm_op(CMD_CHUNKS, "");
	uint8_t item[CMD_CHUNK_LEN];

	edit(versions, NULL, 0, 1000);
	edit(versions + 1, versions, 1000, 10);
	restore.undo.revision = run(set_op("log", versions, NULL));
	(void)run(set_op("log", versions + 1, versions));
	tfsm_sleep_ms(&f, 2 * 3600 * 1000);
	ck_assert_int_eq(tfsm_run(&f, &restore), TALLY_ECOMPARE);
	memcpy(item, versions->hash, BLOB_HASH_LEN);
	put_le32(item + BLOB_HASH_LEN, versions->len);
	claim.chunks.items = tally_bytes(item, sizeof(item));
	claim.chunks.grace_ms = 1000;
	(void)run(claim);
	ck_assert_int_eq(tfsm_run(&f, &restore), 0);
	(void)tenant();
	ck_assert_ptr_eq(whole_of(versions), versions);
}
END_TEST

START_TEST(a_patch_has_its_documented_encoding)
{
	struct history_chunk in = {.count = 2,
				 .len = 70,
				 .weight = 300,
				 .is_patched = true,
				 .base = {7}},
			     out;
	uint8_t data[70] = {[33] = 1, [69] = 2}, base[64] = {0};

	ck_assert(!chunk_patch_make(
	    tally_bytes(data, 70), tally_bytes(base, 64), 45, &patches));
	ck_assert(chunk_patch_make(
	    tally_bytes(data, 70), tally_bytes(base, 64), 46, &patches));
	in.extents = tally_buf_bytes(&patches);
	history_chunk_encode(&in, &list);
	run_golden("history-chunk-1.bin", list.p, list.len);
	ck_assert_int_eq(history_chunk_decode(tally_buf_bytes(&list), &out), 0);
	ck_assert(tally_bytes_eq(out.extents, in.extents));
	put_le32(patches.p, BLOB_CHUNK - 1);
	ck_assert_int_eq(chunk_patch_apply(in.extents, data), TALLY_ECORRUPT);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {
	    appends_retain_little_and_their_chains_are_bounded,
	    every_version_in_the_window_can_be_rebuilt,
	    a_retry_may_have_other_patches,
	    a_renamed_or_copied_blob_beyond_the_budget_displaces_nothing,
	    an_append_fits_a_budget_below_the_chunk,
	    old_contents_go_before_the_changes_of_keys,
	    a_hash_gives_no_access_to_the_history,
	    a_patched_chunk_is_restored_only_after_it_was_stored_again,
	    a_patch_has_its_documented_encoding};

	return RUN_TESTS_WITHIN("history_chunk", on_open, on_close, tests);
}
