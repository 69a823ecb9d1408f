// SPDX-License-Identifier: Apache-2.0
/* The classification of errors, the journal, and the decoding of invalid
 * journals. */
#include <config.h>

#include "store/store_priv.h"

#include <errno.h>
#include <string.h>

#include "base/log.h"
#include "fsm/query.h"
#include "lib/fail.h"
#include "lib/run.h"
#include "lib/sample.h"
#include "store/journal.h"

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
	store_abort(t);
	RUN_MUST(store_begin_write(f.store, &t) == 0);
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

static int on_child(
    struct tally_bytes name, const struct tally_attr *attr, void *arg)
{
	(void)name;
	(void)attr;
	(void)arg;
	return 0;
}

/* Store a long value in which the byte at this offset of the record is wrong.
 * Returns the result of stat, which must equal that of a listing. */
static int stat_corrupt(size_t offset, struct tally_bytes xattrs)
{
	static const uint8_t value[2 * STORE_LONG_LEN];
	const struct query_scope s = {.space = TALLY_SPACE_KEYS, .tenant = 1};
	const struct tally_bytes path = tally_bytes_str("long"), none = {0};
	struct entry e = {.kind = TALLY_KIND_FILE,
	    .xattrs = xattrs,
	    .value = {value, sizeof(value)}};
	struct tally_attr attr;
	struct tally_buf b;
	uint64_t checksum;
	int err;

	begin();
	tally_buf_init(&b, SIZE_MAX);
	entry_encode(&e, &b);
	checksum =
	    store_checksum(STORE_ENTRY, key_of("long"), tally_buf_bytes(&b));
	b.p[offset] ^= 1;
	RUN_MUST(store_write(t, STORE_ENTRY, key_of("long"),
		     tally_buf_bytes(&b), checksum) == 0);
	tally_buf_fini(&b);
	err = query_stat(t, &s, path, &attr);
	ck_assert_int_eq(query_list(t, &s, none, none, on_child, NULL), err);
	ck_assert_int_eq(query_entry(t, &s, path, &e), TALLY_ECORRUPT);
	return err;
}

/* The corrupt byte shows how much is read. */
START_TEST(attributes_are_verified_without_reading_a_long_value)
{
	static const uint8_t value[STORE_HEAD_LEN];
	const struct tally_bytes none = {0};
	struct tally_buf xattrs;

	ck_assert_int_eq(stat_corrupt(STORE_HEAD_LEN, none), 0);
	ck_assert_int_eq(stat_corrupt(4, none), TALLY_ECORRUPT); /* the owner */
	tally_buf_init(&xattrs, SIZE_MAX);
	RUN_MUST(entry_xattr_set(none, tally_bytes_str("user.a"),
		     tally_bytes(value, sizeof(value)), &xattrs) == 0);
	ck_assert_int_eq(stat_corrupt(STORE_HEAD_LEN, tally_buf_bytes(&xattrs)),
	    TALLY_ECORRUPT);
	tally_buf_fini(&xattrs);
}
END_TEST

/* --- decoding */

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
	    decode_effect(JOURNAL_RENAMED + 1, STORE_ENTRY, BLOB_HASH_LEN));
	/* No chunk is empty. */
	ck_assert(decode_effect(JOURNAL_OVERWRITE, STORE_ENTRY, BLOB_HASH_LEN));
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

/* Like commit_revision, and add a blob whose only chunk has this hash. */
static uint64_t commit_blob(const char *hash, size_t len)
{
	struct tally_buf list = tally_buf(SIZE_MAX),
			 record = tally_buf(SIZE_MAX);
	uint8_t key[ENTRY_KEY_MAX];

	blob_list_encode(
	    &(struct blob_list){1, 1, (const uint8_t *)hash}, &list);
	entry_encode(&(struct entry){.kind = TALLY_KIND_FILE,
			 .is_blob = true,
			 .blob_size = 1,
			 .value = tally_buf_bytes(&list)},
	    &record);
	RUN_MUST(!store_put(t, STORE_ENTRY,
	    entry_key(key, TALLY_SPACE_BLOBS, 1, tally_bytes(hash, 4)),
	    tally_buf_bytes(&record), tally_bytes(NULL, 0)));
	tally_buf_fini(&record);
	tally_buf_fini(&list);
	return commit_revision(len, false);
}

START_TEST(the_chunks_of_unreleased_revisions_are_listed)
{
	static const char hashes[3][BLOB_HASH_LEN] = {"old", "large", "small"};
	struct tally_buf listed = tally_buf(SIZE_MAX);

	store_journal_release(f.store, commit_blob(hashes[0], 1));
	(void)commit_blob(hashes[1], 600 << 10);
	(void)commit_blob(hashes[2], 1);
	ck_assert_int_eq(store_journal_chunks(t, &listed), 0);
	ck_assert_uint_eq(listed.len, 2 * BLOB_HASH_LEN);
	ck_assert_mem_eq(listed.p, hashes + 1, listed.len);
	tally_buf_fini(&listed);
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

/* Invert a bit in the first piece of the journal. */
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
	value[at] ^= 1;
	RUN_MUST(!mdb_put(t->txn, t->env->meta, &k, &v, 0));
}

START_TEST(one_wrong_bit_of_the_journal_is_corruption)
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
	const TTest *const tests[] = {each_code_of_lmdb_is_classified,
	    attributes_are_verified_without_reading_a_long_value,
	    a_revision_that_is_cut_or_has_a_negative_time_is_refused,
	    an_effect_that_no_store_produces_is_refused,
	    a_patch_applies_only_to_its_own_record, readers_are_counted,
	    a_replaced_file_is_noticed,
	    the_journal_drops_what_is_released_or_exceeds_its_limit,
	    the_chunks_of_unreleased_revisions_are_listed,
	    a_large_restore_does_not_displace_the_revisions_before_it,
	    one_wrong_bit_of_the_journal_is_corruption};

	return RUN_TESTS_WITHIN("store_records", on_open, on_close, tests);
}
