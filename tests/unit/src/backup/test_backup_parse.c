// SPDX-License-Identifier: Apache-2.0
/* Crafted backups with valid hashes and invalid contents. */
#include <config.h>

#include "lib/bak.h"
#include "lib/run.h"

#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <zstd.h>

#include "backup/verify.h"
#include "base/file.h"
#include "base/mem.h"

/* ---- Crafted backup files ---- */

enum { FORGE_PARTS = 2, FORGE_RAW = 64 << 10 };

/* One uncompressed record part and a manifest, for tests to modify. */
struct forge {
	uint8_t raw[FORGE_PARTS][FORGE_RAW];
	size_t len[FORGE_PARTS];
	struct backup_part parts[FORGE_PARTS];
	struct backup_manifest m;
	char *dir;
	struct tally_path path;
};

static void forge_sum(uint8_t *header)
{
	unsigned sum = 0;

	memset(header + 148, ' ', 8);
	for (size_t i = 0; i < BACKUP_TAR_BLOCK; i++)
		sum += header[i];
	(void)snprintf((char *)header + 148, 8, "%06o", sum);
	header[155] = ' ';
}

/* Write content as the one member of a part. */
static void forge_member(
    struct forge *f, size_t i, const char *name, struct tally_bytes content)
{
	uint8_t *p = f->raw[i];
	size_t end = i + 1 == FORGE_PARTS ? 2 * BACKUP_TAR_BLOCK : 0;
	size_t blocks = (content.len + BACKUP_TAR_BLOCK - 1) / BACKUP_TAR_BLOCK;

	f->len[i] = (blocks + 1) * BACKUP_TAR_BLOCK + end;
	ck_assert_uint_le(f->len[i], FORGE_RAW);
	memset(p, 0, FORGE_RAW);
	(void)snprintf((char *)p, 100, "%s", name);
	(void)snprintf((char *)p + 124, 12, "%011o", (unsigned)content.len);
	p[156] = '0';
	memcpy(p + 257, "ustar\00000", 8);
	forge_sum(p);
	memcpy(p + BACKUP_TAR_BLOCK, content.p, content.len);
}

static void forge_record(
    struct tally_buf *b, const char *key, const char *value)
{
	tally_buf_le32(b, (uint32_t)strlen(key));
	tally_buf_le32(b, (uint32_t)strlen(value));
	tally_buf_str(b, key);
	tally_buf_str(b, value);
}

static void forge_records(struct forge *f, const struct tally_buf *records)
{
	forge_member(f, 0, "records/000000", tally_buf_bytes(records));
}

static void forge_init(struct forge *f)
{
	struct bak_set none = {.n = 0};
	struct tally_errmsg msg;
	struct tally_buf b;

	memset(f, 0, sizeof(*f));
	f->dir = run_tmpdir();
	ck_assert_int_eq(tally_file_join(f->dir, "data", &f->path, &msg), 0);
	bak_base(&none, BAK_ID, &f->m);
	f->m.state = BACKUP_COMPLETE;
	f->m.database_count = 1;
	memcpy(f->m.databases[0].name, "node", 5);
	f->m.entries = f->m.databases[0].entries = 2;
	f->m.parts = &f->parts[0];
	f->m.part_count = 1;
	memcpy(f->parts[0].name, "records/000000", 15);
	memcpy(f->parts[0].db, "node", 5);
	f->parts[0].entries = 2;
	memcpy(f->parts[1].name, "manifest.json", 14);
	tally_buf_init(&b, FORGE_RAW);
	forge_record(&b, "a", "one");
	forge_record(&b, "b", "two");
	f->m.bytes = 8;
	forge_records(f, &b);
	tally_buf_fini(&b);
}

static void forge_fini(struct forge *f)
{
	run_rmtree(f->dir);
	free(f->dir);
}

/* Append part i, compressed, and record its position. */
static void forge_pack(struct forge *f, size_t i, struct tally_buf *file)
{
	struct backup_part *p = &f->parts[i];
	uint8_t *room = tally_buf_room(file, ZSTD_compressBound(f->len[i]));
	size_t n;

	ck_assert_ptr_nonnull(room);
	n = ZSTD_compress(
	    room, ZSTD_compressBound(f->len[i]), f->raw[i], f->len[i], 1);
	ck_assert(!ZSTD_isError(n));
	p->offset = file->len;
	p->length = n;
	p->raw_length = f->len[i];
	(void)crypto_generichash(p->hash, sizeof(p->hash), room, n, NULL, 0);
	file->len += n;
}

/* Write and verify the file. If text is NULL, the manifest is f->m. */
static int forge_verify(
    struct forge *f, const char *text, struct tally_errmsg *msg)
{
	struct backup_verify_result v;
	struct tally_buf file, doc;
	int rc;

	tally_buf_init(&file, 1 << 20);
	tally_buf_init(&doc, FORGE_RAW);
	if (f->len[0])
		forge_pack(f, 0, &file);
	if (text)
		tally_buf_str(&doc, text);
	else
		backup_manifest_encode(&f->m, &doc);
	if (f->len[1] == 0)
		forge_member(f, 1, "manifest.json", tally_buf_bytes(&doc));
	forge_pack(f, 1, &file);
	backup_index_encode(f->parts, FORGE_PARTS, &file);
	ck_assert_int_eq(file.err, 0);
	bak_spill(f->path.s, file.p, file.len);
	rc = backup_verify(f->path.s, NULL, NULL, &v, msg);
	tally_buf_fini(&doc);
	tally_buf_fini(&file);
	return rc;
}

static void forge_expect(struct forge *f, const char *text)
{
	struct tally_errmsg msg = {.text = ""};

	ck_assert_int_eq(forge_verify(f, NULL, &msg), TALLY_ECORRUPT);
	ck_assert_msg(
	    strstr(msg.text, text), "\"%s\" is not in \"%s\"", text, msg.text);
	forge_fini(f);
}

START_TEST(crafted_file_is_well_formed)
{
	struct forge f;

	/* Only the state hash, which is checked last, is wrong. */
	forge_init(&f);
	forge_expect(&f, "the records have the state hash");
}
END_TEST

START_TEST(records_out_of_order_are_refused)
{
	struct tally_buf b;
	struct forge f;

	tally_buf_init(&b, FORGE_RAW);
	forge_init(&f);
	forge_record(&b, "b", "one");
	forge_record(&b, "a", "two");
	forge_records(&f, &b);
	forge_expect(&f, "part records/000000 is corrupt: invalid records");
	tally_buf_reset(&b);
	forge_init(&f);
	forge_record(&b, "a", "one");
	forge_record(&b, "a", "two");
	forge_records(&f, &b);
	forge_expect(&f, "part records/000000 is corrupt: invalid records");
	tally_buf_fini(&b);
}
END_TEST

START_TEST(records_that_do_not_fit_are_refused)
{
	static const uint8_t huge[8] = {1, 0, 0, 0, 0xff, 0xff, 0xff, 0xff};
	static const uint8_t no_key[9] = {0, 0, 0, 0, 1, 0, 0, 0, 'x'};
	static const uint8_t cut[7] = {1, 0, 0, 0, 1, 0, 0};
	const struct tally_bytes heads[] = {
	    {huge, sizeof(huge)}, {no_key, sizeof(no_key)}, {cut, sizeof(cut)}};
	struct tally_buf b;
	struct forge f;

	tally_buf_init(&b, FORGE_RAW);
	for (size_t i = 0; i < sizeof(heads) / sizeof(*heads); i++) {
		tally_buf_reset(&b);
		forge_init(&f);
		tally_buf_put(&b, heads[i].p, heads[i].len);
		if (i == 1)
			forge_record(&b, "a", "one");
		forge_records(&f, &b);
		forge_expect(
		    &f, "part records/000000 is corrupt: invalid records");
	}
	tally_buf_fini(&b);
}
END_TEST

START_TEST(wrong_counts_are_refused)
{
	struct forge f;

	forge_init(&f);
	f.parts[0].entries = f.m.databases[0].entries = f.m.entries = 3;
	forge_expect(&f, "part records/000000 is corrupt: invalid records");
	forge_init(&f);
	f.m.bytes = 9;
	forge_expect(&f, "part manifest.json is corrupt: record count");
	forge_init(&f);
	f.m.entries = 3;
	forge_expect(&f, "part manifest.json is corrupt");
	forge_init(&f);
	f.m.bytes = (uint64_t)1 << 50;
	forge_expect(&f, "part manifest.json is corrupt: does not match");
}
END_TEST

START_TEST(an_empty_part_is_refused)
{
	struct tally_buf b;
	struct forge f;

	tally_buf_init(&b, FORGE_RAW);
	forge_init(&f);
	tally_buf_str(&b, "");
	forge_records(&f, &b);
	f.parts[0].entries = f.m.databases[0].entries = f.m.entries = 0;
	f.m.bytes = 0;
	forge_expect(&f, "part records/000000 is corrupt: invalid records");
	tally_buf_fini(&b);
}
END_TEST

START_TEST(a_wrong_tar_header_is_refused)
{
	struct forge f;

	for (int i = 0; i < 6; i++) {
		forge_init(&f);
		if (i == 0)
			f.raw[0][100] ^= 1; /* bad checksum only */
		if (i == 1)
			memcpy(f.raw[0], "../../etc/x", 12);
		if (i == 2)
			f.raw[0][156] = '2'; /* a link */
		if (i == 3)
			memcpy(f.raw[0] + 124, "00000007777", 11);
		if (i == 4)
			memcpy(f.raw[0] + 257, "xxxxx", 5);
		if (i == 5)
			f.len[0] -= 1;
		if (i > 0)
			forge_sum(f.raw[0]);
		forge_expect(
		    &f, "part records/000000 is corrupt: invalid tar header");
	}
}
END_TEST

START_TEST(an_unknown_database_is_refused)
{
	struct tally_errmsg msg = {.text = ""};
	struct forge f;

	forge_init(&f);
	memcpy(f.m.databases[0].name, "nodf", 5);
	memcpy(f.parts[0].db, "nodf", 5);
	f.m.entries = 0;
	ck_assert_int_eq(forge_verify(&f, NULL, &msg), TALLY_EVERSION);
	ck_assert_ptr_nonnull(strstr(msg.text, "unknown database"));
	forge_fini(&f);
}
END_TEST

/* ---- Manifest and status ---- */

#define HASH64                                                                 \
	"0000000000000000000000000000000000000000000000000000000000000000"
#define HEAD                                                                   \
	"{\"id\":\"" BAK_ID "\",\"label\":\"x\",\"state\":\"complete\","       \
	"\"created\":\"2026-11-21T11:32:00.000Z\",\"revision\":1,"             \
	"\"index\":1,\"term\":1,\"bytes\":2,\"state_hash\":\"00\","            \
	"\"cluster_id\":\"c\",\"counters\":\"\",\"format\":1,"                 \
	"\"compression\":\"zstd\","
#define PART                                                                   \
	"{\"name\":\"records/000000\",\"db\":\"node\",\"offset\":0,"           \
	"\"length\":1,\"raw_length\":1,\"entries\":1,\"hash\":\"" HASH64 "\"}"

static int decode_manifest(const char *text)
{
	struct backup_manifest m;
	struct tally_errmsg msg;
	int rc = backup_manifest_decode(tally_bytes_str(text), &m, &msg);

	if (rc == 0)
		backup_manifest_fini(&m);
	return rc;
}

START_TEST(invalid_manifests_are_refused)
{
	const char *bad[] = {
	    "",
	    "[]",
	    "{",
	    HEAD "\"entries\":0,\"databases\":[],\"parts\":[]} x",
	    HEAD "\"entries\":0,\"databases\":[]}",
	    HEAD "\"entries\":0,\"parts\":[]}",
	    HEAD "\"databases\":[],\"parts\":[]}",
	    HEAD "\"entries\":-1,\"databases\":[],\"parts\":[]}",
	    HEAD "\"entries\":0.5,\"databases\":[],\"parts\":[]}",
	    HEAD "\"entries\":1e300,\"databases\":[],\"parts\":[]}",
	    HEAD "\"entries\":\"0\",\"databases\":[],\"parts\":[]}",
	    HEAD "\"entries\":1,\"databases\":[],\"parts\":[]}",
	    HEAD "\"entries\":1,\"databases\":[{\"name\":\"node\","
		 "\"entries\":1}],\"parts\":[]}",
	    HEAD "\"entries\":1,\"databases\":[{\"name\":\"node\","
		 "\"entries\":1},{\"name\":\"node\",\"entries\":0}],"
		 "\"parts\":[" PART "]}",
	    HEAD "\"entries\":0,\"databases\":[{\"name\":\"other\","
		 "\"entries\":1}],\"parts\":[" PART "]}",
	    HEAD "\"entries\":0,\"databases\":[{\"name\":\"no/de\","
		 "\"entries\":0}],\"parts\":[]}",
	    HEAD "\"entries\":0,\"databases\":[7],\"parts\":[]}",
	    HEAD "\"entries\":0,\"databases\":[],\"parts\":[7]}",
	    HEAD "\"entries\":0,\"databases\":[],\"parts\":7}",
	    HEAD "\"entries\":0,\"databases\":[],\"parts\":[],\"size\":1}",
	    HEAD "\"entries\":0,\"databases\":[],\"parts\":[],\"size\":1,"
		 "\"data_hash\":\"00\"}",
	};

	ck_assert_int_eq(decode_manifest(HEAD
			     "\"entries\":0,\"databases\":[],\"parts\":[]}"),
	    0);
	ck_assert_int_eq(
	    decode_manifest(
		HEAD "\"entries\":1,\"databases\":[{\"name\":\"node\","
		     "\"entries\":1}],\"parts\":[" PART "],\"new\":{}}\n"),
	    0);
	for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++)
		ck_assert_msg(decode_manifest(bad[i]) == TALLY_ECORRUPT,
		    "accepted: %s", bad[i]);
	ck_assert_int_eq(decode_manifest("{\"format\":3}"), TALLY_EVERSION);
	ck_assert_int_eq(decode_manifest("{\"format\":0}"), TALLY_ECORRUPT);
}
END_TEST

/* The store and the archive hold the same bytes as the golden file. */
START_TEST(the_ancestry_is_stable)
{
	struct backup_manifest m = {.revision = 4710,
	    .cluster_id = "000102030405060708090a0b0c0d0e0f",
	    .ancestry = "101112131415161718191a1b1c1d1e1f0807060504030201"};
	const uint8_t id[STORE_CLUSTER_ID_LEN] = {0xff};
	struct store_ancestry a;

	backup_manifest_ancestry(&m, &a);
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

START_TEST(manifest_decode_handles_enomem)
{
	const char *text = HEAD "\"entries\":0,\"databases\":[],\"parts\":[]}";

	(void)tally_mem_fail_nth(1);
	ck_assert_int_eq(decode_manifest(text), TALLY_ENOMEM);
	(void)tally_mem_fail_nth(0);
}
END_TEST

START_TEST(corrupt_manifest_part_is_named)
{
	struct tally_errmsg msg = {.text = ""};
	struct forge f;

	forge_init(&f);
	ck_assert_int_eq(
	    forge_verify(&f, "{\"format\":1}", &msg), TALLY_ECORRUPT);
	ck_assert_ptr_nonnull(strstr(msg.text, "part manifest.json is"));
	forge_fini(&f);
	forge_init(&f);
	ck_assert_int_eq(
	    forge_verify(&f, "{\"format\":3}", &msg), TALLY_EVERSION);
	ck_assert_ptr_nonnull(strstr(msg.text, "newer than this program"));
	forge_fini(&f);
}
END_TEST

START_TEST(a_manifest_that_is_too_long_is_refused)
{
	struct tally_errmsg msg = {.text = ""};
	size_t len = BACKUP_MANIFEST_BASE + BACKUP_MANIFEST_PART + 1;
	char *text = tally_alloc(len + 1);
	struct forge f;

	memset(text, ' ', len);
	forge_init(&f);
	ck_assert_int_eq(forge_verify(&f, text, &msg), TALLY_ECORRUPT);
	ck_assert_ptr_nonnull(strstr(msg.text, "too large"));
	forge_fini(&f);
	free(text);
}
END_TEST

START_TEST(a_status_reads_back)
{
	struct backup_status s = {.id = BAK_ID,
	    .state = BACKUP_FAILED,
	    .entries_done = 50,
	    .entries_total = 99,
	    .bytes_written = 1 << 20,
	    .error = "cannot write \"\x01\xff\xc3\xa9\": disk full"};
	struct backup_status back;
	struct tally_errmsg msg;
	struct tally_buf b;

	tally_buf_init(&b, BACKUP_STATUS_MAX);
	backup_status_encode(&s, &b);
	ck_assert_int_eq(b.err, 0);
	ck_assert_int_eq(
	    backup_status_decode(tally_buf_bytes(&b), &back, &msg), 0);
	ck_assert_int_eq(back.state, BACKUP_FAILED);
	ck_assert_uint_eq(back.entries_done, 50);
	ck_assert_uint_eq(back.entries_total, 99);
	ck_assert_uint_eq(back.bytes_written, 1 << 20);
	ck_assert_str_eq(back.error, "cannot write \"\x01???\": disk full");
	tally_buf_put(&b, "", 1);
	ck_assert_ptr_nonnull(strstr((char *)b.p, "\"percent\": 50,"));
	tally_buf_fini(&b);
	ck_assert_int_eq(backup_status_decode(
			     tally_bytes_str("{\"id\":\"x\"}"), &back, &msg),
	    TALLY_ECORRUPT);
}
END_TEST

/* ---- The index ---- */

/* Encode an index, modify one byte, rehash and decode it. */
static int index_with(size_t at, uint8_t xor, size_t n)
{
	struct backup_part parts[3] = {
	    {.name = "records/000000", .length = 100, .raw_length = 1024},
	    {.name = "records/000001",
		.offset = 100,
		.length = 100,
		.raw_length = 1024},
	    {.name = "manifest.json",
		.offset = 200,
		.length = 50,
		.raw_length = 2048},
	};
	struct backup_part *back;
	struct tally_buf b;
	size_t count;
	int rc;

	tally_buf_init(&b, 4096);
	backup_index_encode(parts + 3 - n, n, &b);
	b.p[at] ^= xor;
	(void)crypto_generichash(b.p + b.len - BACKUP_HASH_LEN, BACKUP_HASH_LEN,
	    b.p, b.len - BACKUP_HASH_LEN, NULL, 0);
	rc = backup_index_decode(tally_buf_bytes(&b), 250, &back, &count);
	if (rc == 0)
		free(back);
	tally_buf_fini(&b);
	return rc;
}

START_TEST(invalid_index_is_refused)
{
	ck_assert_int_eq(index_with(0, 0, 3), 0);
	ck_assert_int_eq(index_with(8, 3, 3), TALLY_EVERSION);  /* version 2 */
	ck_assert_int_eq(index_with(8, 1, 3), TALLY_ECORRUPT);  /* version 0 */
	ck_assert_int_eq(index_with(0, 1, 3), TALLY_ECORRUPT);  /* magic */
	ck_assert_int_eq(index_with(4, 1, 3), TALLY_ECORRUPT);  /* length */
	ck_assert_int_eq(index_with(12, 1, 3), TALLY_ECORRUPT); /* count */
	ck_assert_int_eq(index_with(14, 1, 3), TALLY_ECORRUPT);
	ck_assert_int_eq(index_with(16, 1, 3), TALLY_ECORRUPT);  /* offset */
	ck_assert_int_eq(index_with(24, 1, 3), TALLY_ECORRUPT);  /* length */
	ck_assert_int_eq(index_with(35, 64, 3), TALLY_ECORRUPT); /* raw */
	ck_assert_int_eq(index_with(68, 1, 3), TALLY_ECORRUPT);  /* name */
	ck_assert_int_eq(index_with(69, 1, 3), TALLY_ECORRUPT);
	/* parts that do not begin at 0 */
	ck_assert_int_eq(index_with(0, 0, 2), TALLY_ECORRUPT);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {crafted_file_is_well_formed,
	    records_out_of_order_are_refused,
	    records_that_do_not_fit_are_refused, wrong_counts_are_refused,
	    an_empty_part_is_refused, a_wrong_tar_header_is_refused,
	    an_unknown_database_is_refused, invalid_manifests_are_refused,
	    the_ancestry_is_stable, manifest_decode_handles_enomem,
	    corrupt_manifest_part_is_named,
	    a_manifest_that_is_too_long_is_refused, a_status_reads_back,
	    invalid_index_is_refused};

	return RUN_TESTS("backup_parse", tests);
}
