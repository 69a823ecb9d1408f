// SPDX-License-Identifier: Apache-2.0
/* Tests of restoring bad records, and of commands that meet lost ones. */
#include <config.h>

#include "fsm/fsm_lost.h"

#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/file.h"
#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"
#include "store/journal.h"
#include "store/store_priv.h"
#include "wire/history.h"

enum { BIG = 40000, PLACES_MAX = 200, INLINE_MAX = 1000 };

/* The second store receives the same commands. */
static struct tfsm f, twin;
static char path[PATH_MAX];

static void on_fault(enum store_fault fault, const char *reason)
{
	RUN_MUST_MSG(fault == STORE_FAULT_RECORD, "%s", reason);
}

static void both(struct cmd op)
{
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(tfsm_run(&twin, &op), 0);
}

static struct cmd in_space(enum tally_space space, struct cmd op)
{
	op.space = (uint8_t)space;
	return op;
}

/* The blob has a shared chunk and one of its own. */
static void put_blob(const char *key, uint8_t own)
{
	uint8_t hashes[2 * BLOB_HASH_LEN] = {1, [BLOB_HASH_LEN] = own};
	struct cmd op = in_space(TALLY_SPACE_BLOBS, tfsm_op(CMD_SET, key));
	struct tally_buf list;

	tally_buf_init(&list, 1024);
	blob_list_encode(&(struct blob_list){BLOB_CHUNK + 1, 2, hashes}, &list);
	op.value = tally_buf_bytes(&list);
	both(op);
	tally_buf_fini(&list);
}

/* Put records into every database. */
static void on_open(void)
{
	static char big[BIG + 1];
	struct cmd op;

	store_on_corruption(on_fault);
	tfsm_open(&f);
	tfsm_open(&twin);
	(void)snprintf(path, sizeof(path), "%s/data.mdb", f.dir);
	both(tfsm_op(CMD_MKDIR, "dir"));
	both(tfsm_op(CMD_MKDIR, "empty"));
	both(tfsm_op_value(CMD_SET, "dir/file", "12345"));
	both(tfsm_op_value(CMD_SET, "other", "value"));
	both(in_space(TALLY_SPACE_CACHE, tfsm_op_value(CMD_SET, "hot", "x")));
	both(in_space(
	    TALLY_SPACE_EVENTS, tfsm_op_value(CMD_PUBLISH, "t", "e\n")));
	op = tfsm_op_value(CMD_SET, "dir/implicit/brief", "value");
	op.ttl_ms = 5000;
	op.idem = tally_bytes_str("id");
	both(op);
	both(tfsm_op_value(CMD_SET, "split", memset(big, 'x', BIG)));
	both(tfsm_op_value(CMD_APPEND, "split", "tail"));
	put_blob("blob", 2);
	put_blob("blob2", 3);
	op = tfsm_op(CMD_LOCK, "other");
	op.ttl_ms = 60000;
	both(op);
}

static void on_close(void)
{
	tfsm_close(&f);
	tfsm_close(&twin);
}

/* --- corrupting */

struct place {
	struct store_bad record;
	uint64_t offset; /* of the checksum, which the value follows */
	size_t len;
};

static struct place places[PLACES_MAX];
static size_t nplaces;

static void on_place(const struct page_record *record, void *db)
{
	struct place *p = &places[nplaces++];

	RUN_MUST(nplaces < PLACES_MAX);
	*p = (struct place){
	    {.db = *(enum store_db *)db, .key_len = record->key.len},
	    record->offset, record->value.len};
	memcpy(p->record.key, record->key.p, record->key.len);
}

static void find_places(void)
{
	struct store_file file;

	nplaces = 0;
	RUN_MUST(store_file_open(&file, path, false) == 0);
	for (enum store_db db = 0; db < STORE_DB_COUNT; db++)
		page_reader_walk(&file.reader, &file.trees[db], on_place, &db);
	page_reader_close(&file.reader);
}

static void flip_at(uint64_t offset, uint8_t bits)
{
	int fd = open(path, O_RDWR | O_CLOEXEC);
	uint8_t byte;

	RUN_MUST(pread(fd, &byte, 1, (off_t)offset) == 1);
	byte ^= bits;
	RUN_MUST(pwrite(fd, &byte, 1, (off_t)offset) == 1);
	(void)close(fd);
}

/* Corrupt the first entry whose path begins with name; of "split", a piece. */
static void corrupt(enum tally_space space, const char *name)
{
	const bool is_piece = strcmp(name, "split") == 0;

	find_places();
	for (const struct place *p = places; p < places + nplaces; p++)
		if (is_piece
			? p->len > SPLIT_PIECE
			: p->record.key[0] == space &&
			      tally_bytes_starts(
				  entry_key_path(store_bad_key(&p->record)),
				  tally_bytes_str(name))) {
			flip_at(p->offset + STORE_CHECKSUM_LEN + 20, 1);
			return;
		}
	ck_abort_msg("no entry %s", name);
}

/* --- restoring */

static int on_progress(void *arg)
{
	(void)arg;
	return 0;
}

static void survey(void)
{
	struct store_txn *t;
	bool is_consistent;

	RUN_MUST(store_begin_read(f.store, &t) == 0);
	RUN_MUST(store_bad_survey(t, on_progress, NULL, &is_consistent) == 0);
	store_abort(t);
}

static int attempt(const struct store_bad *b, bool uses_twin)
{
	struct store_txn *t, *from;
	struct tally_bytes value;
	int err;

	RUN_MUST(store_begin_write(f.store, &t) == 0);
	RUN_MUST(store_begin_read(twin.store, &from) == 0);
	err = store_bad_correct(t, b);
	if (err == TALLY_ECORRUPT && uses_twin &&
	    !store_get(from, b->db, store_bad_key(b), &value))
		err = store_bad_restore(t, b, value, store_state(from));
	store_abort(from);
	if (!err)
		return store_commit(t);
	store_abort(t);
	return err;
}

/* Return the number of records that remain bad. */
static size_t repair(bool uses_twin)
{
	struct store_bad b;

	survey();
	RUN_MUST(store_bad_count(f.store) > 0);
	for (int round = 0; round < 2; round++)
		for (size_t i = 0; store_bad_get(f.store, i, &b);)
			if (attempt(&b, uses_twin) == TALLY_ECORRUPT)
				i++;
			else
				store_bad_remove(f.store, &b);
	return store_bad_count(f.store);
}

static void expect_intact(void)
{
	struct store_scrub_result result;
	struct store_info info;
	struct store_txn *t;

	RUN_MUST(store_verify(path, true, &info, NULL) == 0);
	RUN_MUST(store_begin_write(f.store, &t) == 0);
	RUN_MUST(store_scrub_step(t, UINT64_MAX, &result) == 0);
	store_abort(t);
	tfsm_audit(&f);
}

static void expect_like_twin(void)
{
	const struct store_state is = tfsm_state(&f), was = tfsm_state(&twin);

	expect_intact();
	RUN_MUST(state_hash_eq(&is.hash, &was.hash));
}

START_TEST(one_bit_anywhere_needs_a_peer_only_in_an_entry)
{
	enum { KEY, KEY_CHECKSUM, VALUE_CHECKSUM, VALUE, PARTS };

	/* Backwards, because a restored entry loses its pieces. */
	find_places();
	for (int part = KEY; part < PARTS; part++)
		for (size_t i = nplaces; i-- > 0;) {
			struct store_info info;
			struct place p;

			find_places();
			p = places[i];
			if (i >= nplaces ||
			    (part == KEY && p.len > INLINE_MAX) ||
			    (part == VALUE && p.len == STORE_CHECKSUM_LEN))
				continue;
			flip_at(part == KEY              ? p.offset - 1
				: part == KEY_CHECKSUM   ? p.offset + 1
				: part == VALUE_CHECKSUM ? p.offset + 6
							 : p.offset + p.len - 1,
			    (uint8_t)(1 << i % 8));
			RUN_MUST(store_verify(path, true, &info, NULL) &&
				 info.is_usable);
			if (repair(false)) {
				RUN_MUST(part == VALUE);
				RUN_MUST(p.record.db == STORE_ENTRY ||
					 p.len > INLINE_MAX);
				RUN_MUST(repair(true) == 0);
			}
			expect_like_twin();
		}
}
END_TEST

START_TEST(copy_of_another_version_is_refused)
{
	corrupt(TALLY_SPACE_KEYS, "dir/file");
	corrupt(TALLY_SPACE_KEYS, "other");
	ck_assert_int_eq(tfsm_set(&twin, "other", "VALUE"), 0);
	ck_assert_uint_eq(repair(true), 1);
	ck_assert(tfsm_has(&f, "dir/file", "12345"));
}
END_TEST

START_TEST(same_state_proves_a_copy_without_the_checksum)
{
	find_places();
	flip_at(places[0].offset + 5, 0xff);
	flip_at(places[0].offset + 20, 0xff);
	ck_assert_uint_eq(repair(false), 1);
	ck_assert_uint_eq(repair(true), 0);
	expect_like_twin();
}
END_TEST

START_TEST(sum_proves_a_value_without_its_checksum)
{
	find_places();
	flip_at(places[0].offset + 5, 0xff);
	ck_assert_uint_eq(repair(false), 0);
	expect_like_twin();
}
END_TEST

static bool journal_has(const char *text)
{
	struct journal_position start = {0};
	struct store_txn *t;
	struct tally_buf all;
	bool has;

	tally_buf_init(&all, SIZE_MAX);
	RUN_MUST(store_begin_read(f.store, &t) == 0);
	RUN_MUST(store_journal_read(t, &start, SIZE_MAX, &all) == 0);
	store_abort(t);
	has = memmem(all.p, all.len, text, strlen(text));
	tally_buf_fini(&all);
	return has;
}

START_TEST(one_bit_of_the_journal_is_corrected)
{
	struct tally_buf file;

	f.journal_bytes = 1 << 20;
	tfsm_reopen(&f);
	ck_assert_int_eq(tfsm_set(&f, "new", "archived"), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "new"), 0);
	tally_buf_init(&file, SIZE_MAX);
	RUN_MUST(tally_file_get(path, &file, NULL) == 0);
	for (size_t at = 0; at + strlen("archived") <= file.len; at++)
		if (memcmp(file.p + at, "archived", strlen("archived")) == 0)
			flip_at(at, 1);
	tally_buf_fini(&file);
	tfsm_reopen(&f);
	ck_assert_int_eq(tfsm_set(&f, "newer", "value"), 0);
	ck_assert(journal_has("archived"));
}
END_TEST

/* --- lost entries */

static void on_result(uint32_t op, struct cmd_result *r, void *errs)
{
	((int *)errs)[op] = r->err;
	cmd_result_fini(r);
}

/* Apply op between two other writes, which must succeed; return its error. */
static int run_lost(struct cmd op)
{
	const struct cmd ops[] = {tfsm_op_value(CMD_APPEND, "before", "x"), op,
	    tfsm_op_value(CMD_APPEND, "after", "x")};
	const struct tally_bytes entry = tfsm_pack(&f, ops, 3);
	struct store_txn *t = NULL;
	int errs[3], err;

	trial_entry(&f, entry);
	fsm_lost_begin(f.fsm);
	do {
		store_abort(t);
		RUN_MUST(store_begin_write(f.store, &t) == 0);
		err = fsm_apply(f.fsm, t, entry, on_result, errs);
	} while (fsm_lost_has_replanned(f.fsm));
	fsm_lost_end(f.fsm);
	RUN_MUST(!err && !errs[0] && !errs[2] && !store_commit(t));
	return errs[1];
}

START_TEST(every_kind_of_entry_is_cured)
{
	static const struct {
		enum tally_space space;
		enum cmd_type type;
		const char *corrupt, *target;
	} cures[] = {
	    {TALLY_SPACE_KEYS, CMD_SET, "dir/file", "dir/file"},
	    {TALLY_SPACE_KEYS, CMD_TRUNCATE, "dir/file", "dir/file"},
	    {TALLY_SPACE_KEYS, CMD_SETATTR, "dir", "dir"},
	    {TALLY_SPACE_KEYS, CMD_DELETE, "dir/file", "dir/file"},
	    {TALLY_SPACE_KEYS, CMD_RMDIR, "empty", "empty"},
	    {TALLY_SPACE_KEYS, CMD_SET, "split", "split"},
	    {TALLY_SPACE_KEYS, CMD_SET, "dir/impl", "dir/implicit/brief"},
	    {TALLY_SPACE_CACHE, CMD_DELETE, "hot", "hot"},
	    {TALLY_SPACE_BLOBS, CMD_DELETE, "blob", "blob"},
	    {TALLY_SPACE_EVENTS, CMD_DELETE, "t/", "t"},
	};

	for (size_t i = 0; i < sizeof(cures) / sizeof(*cures); i++) {
		corrupt(cures[i].space, cures[i].corrupt);
		ck_assert_msg(
		    run_lost(in_space(cures[i].space,
			tfsm_op(cures[i].type, cures[i].target))) == 0,
		    "cure %zu", i);
		expect_intact();
	}
}
END_TEST

START_TEST(lost_entry_expires)
{
	struct cmd expire = tfsm_op(CMD_EXPIRE, "");
	struct tally_attr attr;

	corrupt(TALLY_SPACE_KEYS, "dir/implicit/brief");
	corrupt(TALLY_SPACE_KEYS, "dir");
	tfsm_sleep_ms(&f, 6000);
	expire.number = 10;
	ck_assert_int_eq(run_lost(expire), 0);
	ck_assert_int_eq(
	    tfsm_stat(&f, "dir/implicit/brief", &attr), TALLY_ENOTFOUND);
	expect_intact();
}
END_TEST

static void link_thrice(void)
{
	struct cmd op = tfsm_op(CMD_LINK, "link1");

	both(tfsm_op_value(CMD_SET, "link1", "value"));
	op.key2 = tally_bytes_str("link2");
	both(op);
	op.key2 = tally_bytes_str("link3");
	both(op);
	corrupt(TALLY_SPACE_KEYS, "link1");
	corrupt(TALLY_SPACE_KEYS, "link3");
}

START_TEST(an_intact_name_cures_the_others)
{
	link_thrice();
	ck_assert_int_eq(run_lost(tfsm_op_value(CMD_APPEND, "link2", "s")), 0);
	ck_assert(tfsm_has(&f, "link1", "values"));
	expect_intact();
}
END_TEST

START_TEST(lost_names_are_cured_separately)
{
	link_thrice();
	corrupt(TALLY_SPACE_KEYS, "link2");
	ck_assert_int_eq(run_lost(tfsm_op(CMD_DELETE, "link1")), 0);
	ck_assert_int_eq(run_lost(tfsm_op_value(CMD_SET, "link2", "new")), 0);
	ck_assert_int_eq(
	    run_lost(tfsm_op_value(CMD_APPEND, "link3", "s")), TALLY_ECORRUPT);
	ck_assert_int_eq(run_lost(tfsm_op(CMD_DELETE, "link3")), 0);
	ck_assert(tfsm_has(&f, "link2", "new"));
	expect_intact();
}
END_TEST

START_TEST(several_lost_entries_are_cured_in_turn)
{
	struct cmd op =
	    in_space(TALLY_SPACE_BLOBS, tfsm_op(CMD_DELETE, "blob"));

	corrupt(TALLY_SPACE_BLOBS, "blob");
	corrupt(TALLY_SPACE_BLOBS, "blob2");
	corrupt(TALLY_SPACE_KEYS, "split");
	ck_assert_int_eq(run_lost(op), 0);
	op.key = tally_bytes_str("blob2");
	ck_assert_int_eq(run_lost(op), 0);
	ck_assert_int_eq(run_lost(tfsm_op_rename("dir/file", "split")), 0);
	ck_assert(tfsm_has(&f, "split", "12345"));
	expect_intact();
}
END_TEST

START_TEST(refusal_leaves_the_record_restorable)
{
	struct cmd cas = tfsm_op(CMD_SET, "dir/file"), setnx = cas;
	struct tally_attr attr;

	cas.flags = CMD_F_OLD_VALUE; /* of the substitute, which is empty */
	setnx.flags = CMD_F_CREATE_ONLY;
	corrupt(TALLY_SPACE_KEYS, "dir/file");
	ck_assert_int_eq(run_lost(cas), TALLY_ECORRUPT);
	ck_assert_int_eq(run_lost(setnx), TALLY_EEXIST);
	ck_assert_int_eq(
	    run_lost(tfsm_op(CMD_BUMP, "dir/file")), TALLY_ECORRUPT);
	ck_assert_int_eq(
	    run_lost(tfsm_op_rename("dir/file", "to")), TALLY_ECORRUPT);
	ck_assert_int_eq(run_lost(tfsm_op_rename("dir", "to")), TALLY_ECORRUPT);
	ck_assert_int_eq(tfsm_stat(&f, "to", &attr), TALLY_ENOTFOUND);
	ck_assert_uint_eq(repair(true), 0);
	expect_intact();
}
END_TEST

START_TEST(new_file_does_not_give_up_its_directory)
{
	corrupt(TALLY_SPACE_KEYS, "dir");
	ck_assert_int_eq(run_lost(tfsm_op(CMD_SET, "dir/new")), TALLY_ECORRUPT);
	ck_assert_int_eq(tfsm_set(&f, "dir/file", "changed"), 0);
}
END_TEST

START_TEST(no_record_of_the_history_blocks_a_write)
{
	both(in_space(TALLY_SPACE_BLOBS, tfsm_op(CMD_DELETE, "blob")));
	for (size_t i = 0; find_places(), i < nplaces; i++) {
		const struct place p = places[i];
		struct cmd op = tfsm_op(CMD_HISTORY_TRIM, "");

		if (!store_bad_is_history(&p.record))
			continue;
		flip_at(p.offset + p.len - 1, 0xff);
		op.key = store_bad_key(&p.record);
		op.number = p.record.db == STORE_VERSION;
		ck_assert_int_eq(run_lost(op), 0);
		expect_intact();
		/* Continue from the original store. */
		on_close();
		on_open();
		both(in_space(TALLY_SPACE_BLOBS, tfsm_op(CMD_DELETE, "blob")));
	}
}
END_TEST

START_TEST(trimming_passes_a_lost_change)
{
	struct cmd op = tfsm_op(CMD_HISTORY_LIMITS, "");
	const struct place *p = places;

	find_places();
	while (p->record.db != STORE_HISTORY ||
	       p->record.key[0] != HISTORY_TAG_CHANGE)
		p++;
	flip_at(p->offset + p->len - 1, 0xff);
	op.mask = HISTORY_SET_BYTES;
	op.limit_bytes = 1000;
	ck_assert_int_eq(run_lost(op), 0);
	expect_intact();
}
END_TEST

int main(void)
{
	const TTest *tests[] = {one_bit_anywhere_needs_a_peer_only_in_an_entry,
	    copy_of_another_version_is_refused,
	    same_state_proves_a_copy_without_the_checksum,
	    sum_proves_a_value_without_its_checksum,
	    one_bit_of_the_journal_is_corrected, every_kind_of_entry_is_cured,
	    lost_entry_expires, several_lost_entries_are_cured_in_turn,
	    an_intact_name_cures_the_others, lost_names_are_cured_separately,
	    refusal_leaves_the_record_restorable,
	    new_file_does_not_give_up_its_directory,
	    no_record_of_the_history_blocks_a_write,
	    trimming_passes_a_lost_change};

	return RUN_TESTS_WITHIN("fsm_lost", on_open, on_close, tests);
}
