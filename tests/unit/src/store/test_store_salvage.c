// SPDX-License-Identifier: Apache-2.0
/* Verification and salvage of files with corrupt pages. A salvage never invents
 * an entry, and accounts for what it has lost. */
#include <config.h>

#include "store/salvage.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/log.h"
#include "base/mem.h"
#include "lib/fail.h"
#include "lib/run.h"
#include "lib/sample.h"
#include "store/store_priv.h"

enum { FILLERS = 40, FILLER_LEN = 150, META_LEN = 152 };

static struct tfsm f;
static struct tally_buf file; /* a copy of the store, to be corrupted */
static size_t page_size;
static struct store_file intact; /* the trees of the original */
static char *from, *from_file, *to_dir;
static struct store *to;
static struct store_salvage result;
static unsigned losses[2]; /* by enum store_loss */

static void on_open(void)
{
	char name[16], value[FILLER_LEN + 1] = "", *path;

	tally_log_setup("critical", TALLY_LOG_TEXT);
	sample_open(&f);
	/* Fill several leaves, and leave older versions on free pages. */
	for (unsigned i = 0; i < FILLERS + 2; i++) {
		(void)snprintf(name, sizeof(name), "f%02u", i % FILLERS);
		RUN_MUST(!tfsm_set(
		    &f, name, memset(value, '0' + (int)i, FILLER_LEN)));
	}
	RUN_MUST(!tfsm_do(&f, CMD_DELETE, "f02"));
	sample_save(&f, &file);
	path = tally_format("%s/data.mdb", f.dir);
	RUN_MUST(!store_file_open(&intact, path, false));
	RUN_MUST(!store_file_verify(&intact));
	free(path);
	page_size = intact.reader.page_size;
	from = tally_format("%s/from", f.dir);
	from_file = tally_format("%s/data.mdb", from);
	to_dir = tally_format("%s/to", f.dir);
	to = NULL;
}

static void on_close(void)
{
	page_reader_close(&intact.reader);
	store_close(to);
	tfsm_close(&f);
	tally_buf_fini(&file);
	free(from);
	free(from_file);
	free(to_dir);
}

static void on_loss(
    enum store_loss loss, enum store_db db, struct tally_bytes key, void *arg)
{
	(void)db;
	(void)key;
	(void)arg;
	losses[loss]++;
}

static void prepare(void)
{
	const struct store_opts opts = {.create = true, .nosync = true};

	store_close(to);
	run_rmtree(to_dir);
	RUN_MUST(store_open(to_dir, &opts, &to, NULL) == 0);
	result = (struct store_salvage){.on_loss = on_loss};
	memset(losses, 0, sizeof(losses));
}

static void salvage(void)
{
	sample_write(from, tally_buf_bytes(&file));
	prepare();
	RUN_MUST(store_salvage(from_file, to, &result) == 0);
}

struct comparison {
	struct store_txn *original;
	uint64_t equal, different;
};

static void compare_entries(struct store_txn *copy, struct comparison *c)
{
	struct tally_bytes key, value, original;
	struct store_iter *it;
	int err;

	RUN_MUST(store_iter_open(copy, STORE_ENTRY, &it) == 0);
	while (!(err = store_iter_next(it, &key, &value))) {
		const bool is_equal =
		    !store_get(c->original, STORE_ENTRY, key, &original) &&
		    tally_bytes_eq(value, original);

		c->equal += is_equal;
		c->different += !is_equal;
	}
	RUN_MUST(err == TALLY_ENOTFOUND);
	store_iter_close(it);
}

/* Check the report against the copy, and return the number of lost entries. */
static uint64_t count_lost(void)
{
	const uint64_t entries = tfsm_state(&f).entries;
	struct comparison c = {0};
	struct store_txn *t;

	RUN_MUST(store_begin_read(f.store, &c.original) == 0);
	RUN_MUST(store_begin_read(to, &t) == 0);
	compare_entries(t, &c);
	store_abort(t);
	store_abort(c.original);
	RUN_MUST(c.different <= losses[STORE_UNCERTAIN]);
	RUN_MUST(!result.is_exact || c.equal == entries);
	RUN_MUST(!result.has_state ||
		 c.equal + c.different + result.missing >= entries);
	return entries - c.equal;
}

static void zero_page(size_t number)
{
	memset(file.p + number * page_size, 0, page_size);
}

START_TEST(an_intact_file_is_copied_exactly)
{
	salvage();
	ck_assert(result.is_exact && result.has_state);
	ck_assert_uint_eq(count_lost(), 0);
	ck_assert_mem_eq(result.ancestry.items[0], store_cluster_id(f.store),
	    STORE_CLUSTER_ID_LEN);
}
END_TEST

START_TEST(a_missing_file_has_no_records)
{
	prepare();
	ck_assert_int_eq(store_salvage(from_file, to, &result), 0);
	ck_assert_uint_eq(count_lost(), tfsm_state(&f).entries);
	ck_assert(!result.has_state);
}
END_TEST

START_TEST(a_lost_page_costs_only_its_own_entries)
{
	uint8_t *saved = tally_alloc(page_size);

	for (size_t n = 2; n < file.len / page_size; n++) {
		uint64_t lost;

		if (intact.reader.use[n] != PAGE_LIVE)
			continue;
		memcpy(saved, file.p + n * page_size, page_size);
		zero_page(n);
		salvage();
		lost = count_lost();
		RUN_MUST(lost <= page_size / ENTRY_HEAD_LEN);
		RUN_MUST(!lost || losses[STORE_LOST]);
		memcpy(file.p + n * page_size, saved, page_size);
	}
	free(saved);
}
END_TEST

START_TEST(without_a_free_list_hidden_entries_are_uncertain)
{
	zero_page(intact.trees[STORE_ENTRY].root);
	zero_page(intact.reader.free_list.root);
	salvage();
	/* Two event blocks, their topic and the API key are not trusted. */
	ck_assert_uint_eq(count_lost(), 4);
	ck_assert_uint_ge(losses[STORE_UNCERTAIN], FILLERS);
}
END_TEST

START_TEST(without_meta_pages_the_newest_versions_are_found)
{
	struct store_txn *t;

	zero_page(0);
	zero_page(1);
	salvage();
	ck_assert_uint_le(count_lost(), 5);
	ck_assert(!result.is_exact);
	ck_assert_int_eq(store_begin_read(to, &t), 0);
	ck_assert_uint_eq(store_state(t)->revision, tfsm_state(&f).revision);
	ck_assert_uint_eq(store_state(t)->next_ino, tfsm_state(&f).next_ino);
	store_abort(t);
}
END_TEST

START_TEST(a_failed_call_loses_nothing_silently)
{
	struct fail_loop loop = {
	    .kinds = FAIL_ALLOC | FAIL_FILE_READ | FAIL_LMDB_WRITE,
	    .code = ENOMEM};

	zero_page(intact.trees[STORE_ENTRY].root);
	sample_write(from, tally_buf_bytes(&file));
	while (fail_next(&loop)) {
		int err;

		prepare();
		fail_begin(&loop);
		err = store_salvage(from_file, to, &result);
		(void)fail_end(&loop);
		RUN_MUST_MSG(err ? err == TALLY_ENOMEM : !count_lost(),
		    "failing call %lu (%s) gives %d", loop.nth, loop.call, err);
	}
}
END_TEST

/* --- verification */

/* Change each of these bytes in turn. A file that passes has the same state, or
 * that of the previous commit if its meta page is selected instead. */
static void flip_each(size_t start, size_t len)
{
	const struct store_state want = tfsm_state(&f);
	FILE *out = fopen(from_file, "r+e");

	RUN_MUST(out);
	for (size_t at = start; at < start + len; at++)
		for (int bit = 0; bit < 8; bit += 7) {
			const uint8_t byte = (uint8_t)(file.p[at] ^ 1 << bit);
			struct store_info info;
			int err;

			RUN_MUST(pwrite(fileno(out), &byte, 1, (off_t)at) == 1);
			err = store_verify(from_file, true, &info, NULL);
			RUN_MUST_MSG(
			    err ? err == TALLY_ECORRUPT
				: state_hash_eq(&info.state.hash, &want.hash) ||
				      (at < 2 * page_size &&
					  info.state.revision + 1 ==
					      want.revision),
			    "bit %d of byte %zu gives %d", bit, at, err);
			RUN_MUST(pwrite(fileno(out), file.p + at, 1,
				     (off_t)at) == 1);
		}
	(void)fclose(out);
}

START_TEST(a_wrong_bit_in_the_structure_is_found_or_harmless)
{
	const size_t roots[] = {intact.reader.catalog.root,
	    intact.reader.free_list.root, intact.trees[STORE_ENTRY].root,
	    intact.meta.root};

	sample_write(from, tally_buf_bytes(&file));
	flip_each(0, META_LEN);
	flip_each(page_size, META_LEN);
	for (size_t i = 0; i < sizeof(roots) / sizeof(*roots); i++) {
		const size_t start = roots[i] * page_size;

		flip_each(start, 20);
		flip_each(start + get_le16(file.p + start + 16), 48);
	}
}
END_TEST

START_TEST(only_free_pages_may_be_missing_at_the_end)
{
	for (size_t pages = file.len / page_size; --pages > 2;) {
		struct store_info info;

		sample_write(from, tally_bytes(file.p, pages * page_size));
		if (intact.reader.use[pages] == PAGE_LIVE) {
			ck_assert_int_eq(
			    store_verify(from_file, false, &info, NULL),
			    TALLY_ECORRUPT);
			return;
		}
		ck_assert_int_eq(
		    store_verify(from_file, false, &info, NULL), 0);
	}
	ck_abort_msg("no page is in use");
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {an_intact_file_is_copied_exactly,
	    a_missing_file_has_no_records,
	    a_lost_page_costs_only_its_own_entries,
	    without_a_free_list_hidden_entries_are_uncertain,
	    without_meta_pages_the_newest_versions_are_found,
	    a_failed_call_loses_nothing_silently,
	    a_wrong_bit_in_the_structure_is_found_or_harmless,
	    only_free_pages_may_be_missing_at_the_end};

	return RUN_TESTS_WITHIN("store_salvage", on_open, on_close, tests);
}
