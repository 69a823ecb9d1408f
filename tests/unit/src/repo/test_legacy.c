// SPDX-License-Identifier: Apache-2.0
/* The reader of formats 1 and 2, on files that earlier versions wrote and on
 * crafted ones. Never regenerate the former. */
#include <config.h>

#include "lib/fail.h"
#include "lib/forge.h"
#include "lib/run.h"

#include <sodium.h>
#include <stdlib.h>

#include "base/file.h"
#include "base/mem.h"
#include "wire/blob.h"

#define CHAIN TEST_DATA "/backup-plain-chain"
#define THIRD "20261226T160235Z-000003/data"
#define SECRET "0123456789abcdef0123456789abcdef"
#define RECORD(key) "\1\0\0\0\1\0\0\0" key "v"
#define BYTES(literal) tally_bytes(literal, sizeof(literal) - 1)

static struct tally_buf part, file;
static struct tally_errmsg msg;
static char *dir;

static void set_up(void)
{
	tally_buf_init(&part, SIZE_MAX);
	tally_buf_init(&file, SIZE_MAX);
	forge_part(BYTES(RECORD("a") RECORD("b")), &part);
	dir = run_tmpdir();
}

static void tear_down(void)
{
	tally_buf_fini(&part);
	tally_buf_fini(&file);
	run_rmtree(dir);
	free(dir);
}

static struct tally_path put(const char *name, struct tally_bytes data)
{
	struct tally_path path;

	ck_assert_int_eq(tally_file_join(dir, name, &path, NULL), 0);
	ck_assert_int_eq(tally_file_store(NULL, path.s, data, 0, NULL), 0);
	return path;
}

static struct crypt_key *key_of(const char *secret)
{
	struct crypt_key *key;

	ck_assert_int_eq(crypt_key_load(put("key", tally_bytes_str(secret)).s,
			     NULL, &key, NULL),
	    0);
	return key;
}

static void expect(int err, int expected, const char *text)
{
	ck_assert_msg(err == expected && (!err || strstr(msg.text, text)),
	    "got %s, \"%s\", instead of \"%s\"", tally_err_name(err), msg.text,
	    text);
}

static int read_file(struct crypt_key *key)
{
	return forge_read(tally_buf_bytes(&file), key, &msg);
}

/* Read part, under a manifest in which old is replaced. */
static int read_forged(const char *old, const char *new)
{
	const char *text = forge_manifest(), *at = strstr(text, old);
	char *edited;

	ck_assert_ptr_nonnull(at);
	edited = tally_format(
	    "%.*s%s%s", (int)(at - text), text, new, at + strlen(old));
	tally_buf_reset(&file);
	forge_file(tally_buf_bytes(&part), edited, &file);
	free(edited);
	return read_file(NULL);
}

/* --- genuine files */

struct reading {
	struct recovery_point *point;
	struct state_hash hash;
	size_t chunks;
};

static int on_record(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	state_hash_add(&((struct reading *)arg)->hash, db, key, value);
	return 0;
}

static int on_chunk(const uint8_t *hash, struct tally_bytes data, void *arg)
{
	static uint8_t buf[BLOB_CHUNK];
	struct reading *r = arg;
	uint32_t len = 0;

	expect(r->point->get_chunk(r->point, hash, buf, &len, &msg), 0, "");
	ck_assert(tally_bytes_eq(data, tally_bytes(buf, len)));
	r->chunks++;
	return 0;
}

START_TEST(a_chain_yields_its_state_and_every_chunk)
{
	static uint8_t buf[BLOB_CHUNK];
	const uint8_t absent[BLOB_HASH_LEN] = {0x80};
	struct reading r = {.chunks = 0};
	struct object_store *store;
	struct recovery_point *p;
	uint32_t len;

	expect(object_store_open(TEST_DATA, NULL, &store, &msg), 0, "");
	expect(legacy_point_open(store, "backup-plain-chain/" THIRD,
		   &(struct repo_opts){.key = NULL}, &p, &msg),
	    0, "");
	r.point = p;
	expect(p->scan(p, on_record, &r, &msg), 0, "");
	ck_assert_mem_eq(&r.hash, &p->state.hash, sizeof(r.hash));
	expect(p->scan_chunks(p, on_chunk, &r, &msg), 0, "");
	ck_assert_uint_eq(r.chunks, 8);
	expect(p->get_chunk(p, absent, buf, &len, &msg), TALLY_ECORRUPT,
	    "does not contain blob chunk");
	recovery_close(p);
	object_store_close(store);
}
END_TEST

START_TEST(an_incremental_backup_needs_its_parent)
{
	expect(tally_file_get(CHAIN "/" THIRD, &file, &msg), 0, "");
	expect(read_file(NULL), TALLY_ECORRUPT,
	    "its parent 20261226T160235Z-000002 is missing");
}
END_TEST

START_TEST(every_modification_and_truncation_is_noticed)
{
	expect(
	    tally_file_get(CHAIN "/20261226T160235Z-000001/data", &file, &msg),
	    0, "");
	expect(read_file(NULL), 0, "");
	for (size_t i = 0; i < file.len; i++) {
		file.p[i] ^= 1;
		RUN_MUST(read_file(NULL) == TALLY_ECORRUPT);
		file.p[i] ^= 1;
	}
	while (file.len) {
		file.len--;
		RUN_MUST(read_file(NULL) == TALLY_ECORRUPT);
	}
}
END_TEST

START_TEST(an_encrypted_file_needs_a_current_or_old_key)
{
	struct crypt_key *right = key_of(SECRET), *other = key_of(SECRET "x");

	expect(tally_file_get(TEST_DATA "/backup-key-file.data", &file, &msg),
	    0, "");
	expect(read_file(right), 0, "");
	expect(read_file(NULL), TALLY_EAUTH, "its key file is required");
	expect(read_file(other), TALLY_EAUTH, "wrong key file");
	expect(
	    crypt_key_add_old(other, put("old", BYTES(SECRET)).s, &msg), 0, "");
	expect(read_file(other), 0, "");
	crypt_key_free(right);
	crypt_key_free(other);
}
END_TEST

/* --- crafted files */

START_TEST(a_key_does_not_accept_plaintext)
{
	struct repo_opts opts = {.key = key_of(SECRET)};
	struct manifest m;

	expect(read_forged("", ""), 0, "");
	expect(read_file(opts.key), TALLY_EAUTH, "is not encrypted");
	opts.allows_plaintext = true;
	expect(legacy_describe(NULL, put("data", tally_buf_bytes(&file)).s,
		   &opts, &m, &msg),
	    0, "");
	ck_assert(m.is_legacy && !timeline_is_sealed(&m.timeline));
	crypt_key_free(opts.key);
}
END_TEST

START_TEST(invalid_records_are_refused)
{
	const struct tally_bytes bad[] = {BYTES(RECORD("b") RECORD("a")),
	    BYTES(RECORD("a") RECORD("a")), BYTES(RECORD("a")), BYTES(""),
	    BYTES(RECORD("a") RECORD("b") RECORD("c")),
	    BYTES(RECORD("a") "\1\0\0\0\377\377\377\377b"),
	    BYTES("\0\0\0\0\1\0\0\0v" RECORD("b")),
	    BYTES(RECORD("a") "\1\0\0\0\1\0\0")};

	expect(read_forged("node", "chunk"), TALLY_ECORRUPT, "invalid records");
	for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++) {
		tally_buf_reset(&part);
		forge_part(bad[i], &part);
		expect(read_forged("", ""), TALLY_ECORRUPT,
		    "part records/000000 is corrupt: invalid records");
	}
}
END_TEST

START_TEST(a_chunk_must_match_its_hash)
{
	tally_buf_reset(&part);
	forge_part(BYTES("\40\0\0\0\1\0\0\0" SECRET "v"), &part);
	expect(read_forged("node\",\"entries\":2", "chunk\",\"entries\":1"),
	    TALLY_ECORRUPT, "a blob chunk is corrupt");
}
END_TEST

START_TEST(a_wrong_tar_header_is_refused)
{
	static const size_t offsets[] = {0, 14, 124, 130};

	for (size_t i = 0; i < sizeof(offsets) / sizeof(*offsets); i++) {
		part.p[offsets[i]] ^= 1;
		expect(
		    read_forged("", ""), TALLY_ECORRUPT, "invalid tar header");
		part.p[offsets[i]] ^= 1;
	}
	part.len--;
	expect(read_forged("", ""), TALLY_ECORRUPT, "invalid tar header");
}
END_TEST

START_TEST(an_invalid_manifest_is_refused)
{
	static const char *const edits[][2] = {{"{", "["}, {"]}", "]"},
	    {"\"format\":1", "\"format\":3"}, {"\"format\"", "\"other\""},
	    {"Z-000001", "Z-0000011"}, {"\"x\"", "\"\\n\""}, {"\"x\"", "7"},
	    {"\"label\":\"x\"", "\"parent\":\"../../x\""},
	    {"\"label\":\"x\"", "\"tenant\":\"a/b\""}, {"2026-11", "2026-13"},
	    {"0e0f", "0e"}, {"0201\"", "020\""}, {"6612", "66"},
	    {"state_hash", "other"}, {"node", "nodf"}, {":2,", ":-1,"},
	    {":2,", ":1e300,"}, {":2,", ":\"2\","},
	    {"\"HASH", "\"" SECRET SECRET "\",\"x\":\""}, {"[{", "[7,{"},
	    {"\"parts\"", "\"other\""}, {"\"label\":\"x\"", "\"parent\":7"},
	    {"\"label\":\"x\"", "\"tenant\":7"},
	    {"\"created\":", "\"created\":7,\"x\":"},
	    {"\"ancestry\":", "\"ancestry\":7,\"x\":"}, {"\"node\"", "7"}};
	char *padding = tally_alloc(17000);

	for (size_t i = 0; i < sizeof(edits) / sizeof(*edits); i++)
		expect(read_forged(edits[i][0], edits[i][1]), TALLY_ECORRUPT,
		    "part manifest.json is corrupt");
	expect(read_forged("", memset(padding, ' ', 16999)), TALLY_ECORRUPT,
	    "too large");
	free(padding);
}
END_TEST

START_TEST(an_invalid_index_is_refused)
{
	size_t start;

	expect(read_forged("", ""), 0, "");
	start = file.len - get_le32(file.p + file.len - 44);
	for (size_t i = start; i < file.len - BACKUP_HASH_LEN; i++) {
		file.p[i] ^= 2;
		forge_sign(&file);
		RUN_MUST_MSG(
		    read_file(NULL) == TALLY_ECORRUPT, "at %zu", i - start);
		file.p[i] ^= 2;
	}
}
END_TEST

/* Return the hash of the last part, which is the manifest, and its offset. */
static uint8_t *find_manifest(size_t *out_offset, size_t *out_len)
{
	uint8_t *hash = file.p + file.len - 44 - strlen("manifest.json") - 1 -
			BACKUP_HASH_LEN;

	*out_offset = (size_t)get_le64(hash - 20);
	*out_len = (size_t)get_le64(hash - 12);
	return hash;
}

START_TEST(an_encrypted_part_with_a_recomputed_hash_is_refused)
{
	struct crypt_key *key = key_of(SECRET);
	size_t offset, len;
	uint8_t *hash;

	expect(tally_file_get(TEST_DATA "/backup-key-file.data", &file, &msg),
	    0, "");
	hash = find_manifest(&offset, &len);
	for (size_t i = 0; i < 100; i++) {
		/* The salt and its check value select the key. */
		const bool is_key = i >= 10 && i < 42;

		if (i == 9) /* the kind of key, which only messages use */
			continue;
		file.p[offset + i] ^= 1;
		(void)crypto_generichash(
		    hash, BACKUP_HASH_LEN, file.p + offset, len, NULL, 0);
		forge_sign(&file);
		expect(
		    read_file(key), is_key ? TALLY_EAUTH : TALLY_ECORRUPT, "");
		file.p[offset + i] ^= 1;
	}
	crypt_key_free(key);
}
END_TEST

START_TEST(a_backup_that_is_its_own_parent_is_refused)
{
	struct recovery_point *p;
	struct tally_path path;

	(void)read_forged(
	    "\"label\":\"x\"", "\"parent\":\"20261121T113200Z-000001\"");
	expect(tally_file_join(dir, "20261121T113200Z-000001", &path, &msg), 0,
	    "");
	expect(tally_dir_create(NULL, path.s, &msg), 0, "");
	path = put("20261121T113200Z-000001/data", tally_buf_bytes(&file));
	expect(legacy_point_open(
		   NULL, path.s, &(struct repo_opts){.key = NULL}, &p, &msg),
	    TALLY_ECORRUPT, "the chain has more than 32 backups");
}
END_TEST

START_TEST(a_failed_allocation_is_reported)
{
	struct fail_loop loop = {.kinds = FAIL_ALLOC};

	expect(read_forged("", ""), 0, "");
	while (fail_next(&loop)) {
		int err;

		fail_begin(&loop);
		err = read_file(NULL);
		expect(err, fail_end(&loop) ? TALLY_ENOMEM : 0, "");
	}
}
END_TEST

/* The store and the repository hold the same bytes as the golden file. */
START_TEST(the_ancestry_is_stable)
{
	const uint8_t id[STORE_CLUSTER_ID_LEN] = {0xff};
	struct recovery_point *p;
	struct store_ancestry a;

	expect(read_forged("", ""), 0, "");
	expect(legacy_point_open(NULL, put("data", tally_buf_bytes(&file)).s,
		   &(struct repo_opts){.key = NULL}, &p, &msg),
	    0, "");
	a = p->ancestry;
	recovery_close(p);
	ck_assert_uint_eq(a.count, 2);
	ck_assert_uint_eq(store_ancestor_last(&a, 0), 4710);
	ck_assert_uint_eq(store_ancestor_last(&a, 1), 0x0102030405060708);
	run_golden("ancestry-1.bin", a.items, store_ancestry_bytes(&a).len);
	for (uint64_t last = 1; last < STORE_ANCESTORS_MAX; last++)
		store_ancestry_add(&a, id, last);
	ck_assert_uint_eq(a.count, STORE_ANCESTORS_MAX);
	ck_assert_uint_eq(store_ancestor_last(&a, a.count - 1), 4710);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {a_chain_yields_its_state_and_every_chunk,
	    an_incremental_backup_needs_its_parent,
	    every_modification_and_truncation_is_noticed,
	    an_encrypted_file_needs_a_current_or_old_key,
	    a_key_does_not_accept_plaintext, invalid_records_are_refused,
	    a_chunk_must_match_its_hash, a_wrong_tar_header_is_refused,
	    an_invalid_manifest_is_refused, an_invalid_index_is_refused,
	    an_encrypted_part_with_a_recomputed_hash_is_refused,
	    a_backup_that_is_its_own_parent_is_refused,
	    a_failed_allocation_is_reported, the_ancestry_is_stable};

	return RUN_TESTS_WITHIN("legacy", set_up, tear_down, tests);
}
