// SPDX-License-Identifier: Apache-2.0
/* The list of bad records, their repair when calls fail, and the decoding of
 * invalid journals and stubs. */
#include <config.h>

#include "store/store_priv.h"

#include <errno.h>
#include <string.h>

#include "base/log.h"
#include "lib/fail.h"
#include "lib/run.h"
#include "lib/sample.h"
#include "store/journal.h"

static const struct tally_bytes first_piece = {
    (const uint8_t *)"p\0\0\1", SPLIT_KEY_LEN}; /* of "split" */

static struct tfsm f;
static struct store_txn *t; /* a write transaction that is never committed */
static int last_fault;

static void on_fault(enum store_fault fault, const char *reason)
{
	(void)reason;
	last_fault = (int)fault;
}

static void begin(void)
{
	struct store_bad b;

	store_abort(t);
	RUN_MUST(store_begin_write(f.store, &t) == 0);
	while (store_bad_get(f.store, 0, &b))
		store_bad_remove(f.store, &b);
	last_fault = -1;
}

static void on_open(void)
{
	tally_log_setup("critical", TALLY_LOG_TEXT);
	store_on_corruption(on_fault);
	sample_open(&f);
	t = NULL;
	begin();
}

static void on_close(void)
{
	store_abort(t);
	tfsm_close(&f);
}

static struct tally_bytes key_of(const char *path)
{
	static uint8_t key[ENTRY_KEY_MAX];

	return entry_key(key, TALLY_SPACE_KEYS, 1, tally_bytes_str(path));
}

/* Invert bytes of a record, counted from the start of its checksum. */
static void corrupt(
    enum store_db db, struct tally_bytes key, size_t at, size_t len)
{
	uint8_t copy[2 * SPLIT_PIECE];
	struct tally_bytes raw;

	RUN_MUST(store_raw_get(t, db, key, &raw) == 0);
	raw.p = memcpy(copy, raw.p, raw.len);
	while (len--)
		copy[at++] ^= 0xff;
	RUN_MUST(!store_write(t, db, key, store_payload(raw), get_le64(copy)));
}

/* Move a record to another key, without changing its checksum. */
static void corrupt_key(const char *from, const char *to)
{
	uint8_t copy[1024];
	MDB_val key = store_val(key_of(from));
	struct tally_bytes raw;

	RUN_MUST(store_raw_get(t, STORE_ENTRY, key_of(from), &raw) == 0);
	raw.p = memcpy(copy, raw.p, raw.len);
	RUN_MUST(!mdb_del(t->txn, t->env->dbi[STORE_ENTRY], &key, NULL));
	RUN_MUST(!store_write(
	    t, STORE_ENTRY, key_of(to), store_payload(raw), get_le64(copy)));
}

/* Read an entry, which must be bad, and return the last bad record. */
static struct store_bad meet(const char *path)
{
	struct tally_bytes value;

	RUN_MUST(
	    store_get(t, STORE_ENTRY, key_of(path), &value) == TALLY_ECORRUPT);
	store_bad_tolerate(t);
	RUN_MUST(store_bad_last(t));
	return *store_bad_last(t);
}

static bool is_intact(void)
{
	struct store_scrub_result scrub;

	return !t->err && !store_scrub_step(t, UINT64_MAX, &scrub);
}

/* --- the list */

START_TEST(the_summary_counts_states_and_ignores_pieces_in_its_digest)
{
	struct store_bad_summary s;
	struct store_bad brief, split;
	uint64_t digest;

	corrupt(STORE_ENTRY, key_of("brief"), 20, 1);
	corrupt(STORE_USAGE, first_piece, 20, 1);
	brief = meet("brief");
	split = meet("split");
	store_bad_set_state(f.store, &brief, STORE_BAD_LOST);
	store_bad_set_state(f.store, &split, STORE_BAD_CONFIRMED);
	store_bad_summarize(f.store, &s);
	ck_assert(s.count == 3 && s.pending == 2 && s.unexamined == 1);
	digest = s.digest;

	begin();
	store_bad_set_state(f.store, &brief, STORE_BAD_LOST);
	store_bad_remove(f.store, &brief);
	corrupt(STORE_ENTRY, key_of("brief"), 30, 1);
	corrupt(STORE_ENTRY, key_of("split"), 30, 1);
	(void)meet("split");
	(void)meet("brief");
	store_bad_summarize(f.store, &s);
	ck_assert(s.count == 2 && s.unexamined == 2 && s.digest == digest);
}
END_TEST

START_TEST(a_record_that_cannot_be_identified_condemns_the_file)
{
	const struct store_bad b = {.db = STORE_ENTRY, .is_key_bad = true};
	struct tally_bytes value;
	size_t len;

	corrupt_key("brief", "brxyz");
	ck_assert_int_eq(
	    store_get(t, STORE_ENTRY, key_of("brief"), &value), TALLY_ECORRUPT);
	ck_assert_int_eq(last_fault, STORE_FAULT_FILE);
	ck_assert_uint_eq(store_bad_count(f.store), 0);
	ck_assert_int_eq(store_bad_correct(t, &b), TALLY_ECORRUPT);
	ck_assert_int_eq(
	    store_entry_length(t, key_of("brief"), &len), TALLY_ECORRUPT);
	ck_assert_int_eq(
	    store_entry_length(t, key_of("brxyz"), &len), TALLY_ECORRUPT);
}
END_TEST

static int on_progress(void *calls)
{
	++*(unsigned *)calls;
	return 0;
}

START_TEST(too_many_bad_records_condemn_the_file)
{
	unsigned calls = 0;
	bool is_consistent;
	uint8_t key[4];

	for (uint32_t i = 0; i <= STORE_BAD_MAX + SPLIT_SLOTS; i++) {
		const struct tally_bytes k = {key, sizeof(key)};

		put_be32(key, i);
		RUN_MUST(!store_write(t, STORE_STAGE, k, k,
		    store_checksum(STORE_STAGE, k, k) ^ UINT64_C(1) << 63));
	}
	ck_assert_int_eq(
	    store_bad_survey(t, on_progress, &calls, &is_consistent), 0);
	ck_assert_int_eq(last_fault, STORE_FAULT_FILE);
	ck_assert(calls > 0 && !is_consistent);
}
END_TEST

START_TEST(each_code_of_lmdb_is_classified)
{
	static const int corruptions[] = {MDB_BAD_TXN, MDB_MAP_RESIZED, EFAULT,
	    MDB_PAGE_NOTFOUND, MDB_INVALID, STORE_BAD_ORDER};

	for (size_t i = 0; i < sizeof(corruptions) / sizeof(*corruptions);
	     i++) {
		last_fault = -1;
		ck_assert_int_eq(store_err(corruptions[i], ""), TALLY_ECORRUPT);
		ck_assert_int_eq(last_fault, STORE_FAULT_FILE);
	}
	ck_assert_int_eq(store_err(STORE_ROLLED_BACK, ""), TALLY_ECORRUPT);
	ck_assert_int_eq(last_fault, STORE_FAULT_ROLLBACK);
	ck_assert_int_eq(store_err(MDB_VERSION_MISMATCH, ""), TALLY_EVERSION);
	ck_assert_int_eq(store_err(EDQUOT, ""), TALLY_EFULL);
	ck_assert_int_eq(store_err(EACCES, ""), TALLY_EIO);
}
END_TEST

/* --- repairs */

/* With each call failing in turn, a repair succeeds only if it is complete. */
static void try_repair(
    struct store_bad (*spoil)(void), int (*repair)(const struct store_bad *b))
{
	struct fail_loop loop = {.kinds = FAIL_ANY, .code = ENOMEM};

	while (fail_next(&loop)) {
		struct store_bad b;
		int err;

		begin();
		b = spoil();
		fail_begin(&loop);
		err = repair(&b);
		(void)fail_end(&loop);
		RUN_MUST_MSG(err ? err == TALLY_ENOMEM : is_intact(),
		    "failing call %lu (%s) gives %d", loop.nth, loop.call, err);
		if (!loop.call)
			ck_assert_int_eq(repair(&b), TALLY_ENOTFOUND);
	}
}

static int correct(const struct store_bad *b)
{
	return store_bad_correct(t, b);
}

static struct store_bad spoil_keys(void)
{
	corrupt_key("brief", "zrief");
	corrupt_key("split", "aplit");
	return meet("zrief");
}

START_TEST(keys_are_corrected_all_or_not_at_all)
{
	try_repair(spoil_keys, correct);
}
END_TEST

static struct tally_buf original;

static struct store_bad spoil_stub(void)
{
	corrupt(STORE_ENTRY, key_of("split"), STORE_CHECKSUM_LEN, 2);
	return meet("split");
}

static int restore(const struct store_bad *b)
{
	return store_bad_restore(
	    t, b, tally_buf_bytes(&original), store_state(t));
}

START_TEST(a_bad_stub_is_replaced_together_with_its_pieces)
{
	struct tally_bytes value;

	ck_assert_int_eq(store_get(t, STORE_ENTRY, key_of("split"), &value), 0);
	tally_buf_init(&original, SIZE_MAX);
	tally_buf_put(&original, value.p, value.len);
	try_repair(spoil_stub, restore);
	ck_assert_int_eq(
	    store_get(t, STORE_USAGE, first_piece, &value), TALLY_ENOTFOUND);
	tally_buf_fini(&original);
}
END_TEST

/* --- decoding */

START_TEST(a_stub_with_an_impossible_field_is_refused)
{
	const struct split_stub invalid[] = {
	    {.slot = SPLIT_SLOTS, .len = SPLIT_MIN}, {.len = SPLIT_MIN - 1},
	    {.len = SPLIT_MAX + 1}, {.len = SPLIT_MIN, .written_ns = -1}};
	uint8_t raw[SPLIT_STUB_LEN];
	struct split_stub s;

	for (size_t i = 0; i < sizeof(invalid) / sizeof(*invalid); i++) {
		split_stub_encode(&invalid[i], raw);
		ck_assert(
		    !split_stub_decode(tally_bytes(raw, sizeof(raw)), &s));
	}
	split_stub_encode(&(struct split_stub){.len = SPLIT_MIN}, raw);
	ck_assert(split_stub_decode(tally_bytes(raw, sizeof(raw)), &s));
	ck_assert(!split_stub_decode(tally_bytes(raw, sizeof(raw) - 1), &s));
	raw[0]++;
	ck_assert(!split_stub_decode(tally_bytes(raw, sizeof(raw)), &s));
}
END_TEST

static int decode_revision(struct tally_bytes raw)
{
	struct tally_reader in = tally_reader(raw.p, raw.len);
	struct journal_revision r;

	return journal_next_revision(&in, &r);
}

START_TEST(a_revision_that_is_cut_or_has_a_negative_time_is_refused)
{
	struct journal_revision r = {.effects = tally_reader("effects", 7)};
	struct tally_buf b;

	tally_buf_init(&b, 1024);
	journal_encode_revision_head(&b, &r);
	tally_buf_str(&b, "effects");
	ck_assert_int_eq(decode_revision(tally_buf_bytes(&b)), 0);
	for (size_t len = 0; len < b.len; len++)
		RUN_MUST(
		    decode_revision(tally_bytes(b.p, len)) == TALLY_ECORRUPT);
	for (size_t sign = 19; sign <= 27; sign += 8) { /* of the two times */
		b.p[sign] ^= 0x80;
		ck_assert_int_eq(
		    decode_revision(tally_buf_bytes(&b)), TALLY_ECORRUPT);
		b.p[sign] ^= 0x80;
	}
	put_le32(b.p, 1);
	ck_assert_int_eq(decode_revision(tally_buf_bytes(&b)), TALLY_ECORRUPT);
	tally_buf_fini(&b);
}
END_TEST

/* Decode an effect whose key and further fields consist of zeros. */
static int decode_effect(uint8_t kind, uint8_t db, uint16_t key_len)
{
	uint8_t raw[1024] = {kind, db};
	struct tally_reader in = tally_reader(raw, sizeof(raw));
	struct journal_effect e;

	put_le16(raw + 2, key_len);
	return journal_next_effect(&in, &e);
}

START_TEST(an_effect_that_no_store_produces_is_refused)
{
	ck_assert(!decode_effect(JOURNAL_PUT, STORE_TENANT, 1));
	ck_assert(!decode_effect(JOURNAL_CHUNK, STORE_ENTRY, BLOB_HASH_LEN));
	ck_assert(!decode_effect(JOURNAL_EXTEND, STORE_ENTRY, BLOB_HASH_LEN));
	ck_assert(decode_effect(JOURNAL_PUT, STORE_TENANT, 0));
	ck_assert(decode_effect(JOURNAL_PATCH, STORE_TENANT, 1));
	ck_assert(decode_effect(JOURNAL_PUT, STORE_ENTRY, 1));
	ck_assert(decode_effect(JOURNAL_PUT, STORE_ENTRY, STORE_KEY_MAX + 1));
	ck_assert(decode_effect(JOURNAL_PUT, STORE_ENTRY, UINT16_MAX));
	ck_assert(decode_effect(JOURNAL_PUT, STORE_LOCK, 8));
	ck_assert(decode_effect(JOURNAL_CHUNK, STORE_ENTRY, 8));
	ck_assert(decode_effect(0, STORE_ENTRY, 8));
	ck_assert(
	    decode_effect(JOURNAL_EXTEND + 1, STORE_ENTRY, BLOB_HASH_LEN));
}
END_TEST

START_TEST(a_patch_applies_only_to_its_own_record)
{
	uint8_t old[2048] = {0}, new[sizeof(old)] = {[700] = 1};
	const struct tally_bytes was = {old, sizeof(old)};
	struct tally_buf raw, out;
	struct journal_effect e;
	struct tally_reader in;

	tally_buf_init(&raw, SIZE_MAX);
	tally_buf_init(&out, SIZE_MAX);
	journal_encode_put(
	    &raw, STORE_ENTRY, key_of("k"), tally_bytes(new, sizeof(new)), was);
	in = tally_reader(raw.p, raw.len);
	ck_assert(!journal_next_effect(&in, &e) && e.data.len == 1);
	(void)fail_nth(FAIL_ALLOC, 1, 0);
	ck_assert_int_eq(journal_patch(&e, was, &out), TALLY_ENOMEM);
	ck_assert_int_eq(journal_patch(&e, was, &out), 0);
	ck_assert_mem_eq(out.p, new, sizeof(new));
	ck_assert_int_eq(
	    journal_patch(&e, tally_bytes(old, 1000), &out), TALLY_ECORRUPT);
	old[1500] = 1;
	ck_assert_int_eq(journal_patch(&e, was, &out), TALLY_ECORRUPT);
	tally_buf_fini(&raw);
	tally_buf_fini(&out);
}
END_TEST

/* --- the state of the file */

START_TEST(readers_are_counted)
{
	struct store_txn *reader;

	ck_assert_uint_eq(store_readers(f.store), 0);
	ck_assert_int_eq(store_begin_read(f.store, &reader), 0);
	ck_assert_uint_eq(store_readers(f.store), 1);
	store_abort(reader);
}
END_TEST

START_TEST(a_replaced_file_is_noticed)
{
	ck_assert(!store_is_unlinked(f.store));
	sample_write(f.dir, tally_bytes_str("another file"));
	ck_assert(store_is_unlinked(f.store));
}
END_TEST

/* --- split records */

START_TEST(a_piece_of_the_wrong_length_makes_its_entry_bad)
{
	const struct tally_bytes wrong = tally_bytes_str("short");

	ck_assert_int_eq(
	    store_put(t, STORE_USAGE, first_piece, wrong, wrong), 0);
	ck_assert_int_eq(meet("split").db, STORE_ENTRY);
}
END_TEST

START_TEST(a_slot_with_an_unknown_owner_is_reported_and_passed_over)
{
	static uint8_t value[2 * SPLIT_MIN];
	const struct tally_bytes slot = tally_bytes("p\1\0\0", SPLIT_KEY_LEN);
	const struct tally_bytes owners[] = {
	    tally_bytes_str(""), tally_bytes_str("no such entry")};
	const struct tally_bytes none = {NULL, 0}, old = {value, SPLIT_MIN};
	struct tally_bytes got;

	for (size_t i = 0; i < sizeof(owners) / sizeof(*owners); i++) {
		begin();
		RUN_MUST(!store_put(t, STORE_USAGE, slot, owners[i], none));
		RUN_MUST(!store_put(t, STORE_ENTRY, key_of("log"), old, none));
		ck_assert_int_eq(store_put(t, STORE_ENTRY, key_of("log"),
				     tally_bytes(value, sizeof(value)), old),
		    0);
		ck_assert_int_eq(last_fault, STORE_FAULT_FILE);
		ck_assert_int_eq(
		    store_get(t, STORE_ENTRY, key_of("log"), &got), 0);
		ck_assert_uint_eq(got.len, sizeof(value));
	}
}
END_TEST

/* --- the journal */

/* Commit a revision that stores len bytes, and return its number. */
static uint64_t commit_revision(size_t len, bool is_restore)
{
	static uint8_t value[8 << 20];
	const uint64_t revision = ++store_state(t)->revision;

	RUN_MUST(!store_put(t, STORE_TENANT,
	    tally_bytes(&revision, sizeof(revision)), tally_bytes(value, len),
	    tally_bytes(NULL, 0)));
	RUN_MUST(!store_journal_end(
	    t, &(struct journal_revision){.is_restore = is_restore}));
	RUN_MUST(!store_commit(t));
	t = NULL;
	begin();
	return revision;
}

static int journal_first(uint64_t *out)
{
	struct journal_position start = {0};
	struct tally_buf raw;
	int err;

	tally_buf_init(&raw, SIZE_MAX);
	err = store_journal_read(t, &start, 1, &raw);
	*out = start.revision;
	tally_buf_fini(&raw);
	return err;
}

static uint64_t oldest_revision(void)
{
	uint64_t revision;

	ck_assert_int_eq(journal_first(&revision), 0);
	return revision;
}

START_TEST(the_journal_drops_what_is_released_or_exceeds_its_limit)
{
	uint64_t last;

	store_journal_release(f.store, 3);
	(void)commit_revision(600 << 10, false);
	ck_assert_uint_eq(oldest_revision(), 3);
	last = commit_revision(600 << 10, false);
	ck_assert_uint_eq(oldest_revision(), last);
}
END_TEST

START_TEST(a_large_restore_does_not_displace_the_revisions_before_it)
{
	const uint64_t restore = commit_revision(5 << 20, true);

	ck_assert_uint_eq(oldest_revision(), 1);
	store_journal_release(f.store, restore + 1);
	(void)commit_revision(1, false);
	ck_assert_uint_eq(oldest_revision(), restore + 1);
}
END_TEST

/* Invert a byte in the first piece of the journal. */
static void corrupt_journal(size_t at)
{
	uint8_t key[STORE_KEY_MAX], value[4096];
	MDB_cursor *cursor;
	MDB_val k, v;

	RUN_MUST(!mdb_cursor_open(t->txn, t->env->meta, &cursor));
	RUN_MUST(!mdb_cursor_get(cursor, &k, &v, MDB_FIRST));
	mdb_cursor_close(cursor);
	k.mv_data = memcpy(key, k.mv_data, k.mv_size);
	v.mv_data = memcpy(value, v.mv_data, v.mv_size);
	value[at] ^= 0xff;
	RUN_MUST(!mdb_put(t->txn, t->env->meta, &k, &v, 0));
}

START_TEST(more_than_one_wrong_bit_of_the_journal_is_corruption)
{
	uint64_t revision;

	corrupt_journal(0); /* the checksum of the key */
	ck_assert_int_eq(journal_first(&revision), TALLY_ECORRUPT);
	begin();
	corrupt_journal(STORE_CHECKSUM_LEN);
	ck_assert_int_eq(journal_first(&revision), TALLY_ECORRUPT);
	ck_assert_int_eq(last_fault, STORE_FAULT_FILE);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    the_summary_counts_states_and_ignores_pieces_in_its_digest,
	    a_record_that_cannot_be_identified_condemns_the_file,
	    too_many_bad_records_condemn_the_file,
	    each_code_of_lmdb_is_classified,
	    keys_are_corrected_all_or_not_at_all,
	    a_bad_stub_is_replaced_together_with_its_pieces,
	    a_stub_with_an_impossible_field_is_refused,
	    a_revision_that_is_cut_or_has_a_negative_time_is_refused,
	    an_effect_that_no_store_produces_is_refused,
	    a_patch_applies_only_to_its_own_record, readers_are_counted,
	    a_replaced_file_is_noticed,
	    a_piece_of_the_wrong_length_makes_its_entry_bad,
	    a_slot_with_an_unknown_owner_is_reported_and_passed_over,
	    the_journal_drops_what_is_released_or_exceeds_its_limit,
	    a_large_restore_does_not_displace_the_revisions_before_it,
	    more_than_one_wrong_bit_of_the_journal_is_corruption};

	return RUN_TESTS_WITHIN("store_records", on_open, on_close, tests);
}
