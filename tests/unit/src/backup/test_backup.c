// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/bak.h"
#include "lib/run.h"

#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "backup/catalog.h"
#include "backup/db.h"
#include "backup/verify.h"
#include "base/mem.h"

/* ---- Round trips ---- */

struct compare {
	const struct bak_set *s;
	size_t at;
};

static int on_compare(
    const char *db, struct tally_bytes key, struct tally_bytes value, void *arg)
{
	struct compare *c = arg;
	const struct bak_rec *r = &c->s->recs[c->at++];

	ck_assert_uint_le(c->at, c->s->n);
	ck_assert_str_eq(db, backup_dbs[r->db].name);
	ck_assert(tally_bytes_eq(key, tally_bytes(r->key, r->key_len)));
	ck_assert(tally_bytes_eq(value, tally_bytes(r->value, r->value_len)));
	return 0;
}

/* Make a backup of s, read it back, compare; returns the number of parts. */
static size_t round_trip(
    const struct bak_set *s, const struct backup_writer_opts *opts)
{
	char *dir = run_tmpdir();
	struct compare c = {.s = s};
	struct backup_reader *r;
	struct tally_errmsg msg;
	struct tally_path p;
	size_t parts;

	ck_assert_msg(
	    bak_make(dir, s, BAK_ID, opts, &msg) == 0, "%s", msg.text);
	ck_assert_int_eq(tally_file_join(dir, BAK_ID "/data", &p, &msg), 0);
	ck_assert_int_eq(backup_reader_open(p.s, &r, &msg), 0);
	ck_assert_int_eq(backup_reader_run(r, NULL, on_compare, &c, &msg), 0);
	ck_assert_uint_eq(c.at, s->n);
	parts = backup_reader_manifest(r)->part_count;
	backup_reader_close(r);
	run_rmtree(dir);
	free(dir);
	return parts;
}

START_TEST(records_round_trip)
{
	struct backup_writer_opts opts = {.part_bytes = 4096, .workers = -1};
	struct bak_set s;

	bak_set_init(&s, run_seed(), 7, 3000, 200);
	ck_assert_uint_gt(round_trip(&s, &opts), 50);
	opts.workers = 2;
	opts.level = 3;
	ck_assert_uint_gt(round_trip(&s, &opts), 50);
	ck_assert_uint_eq(round_trip(&s, NULL), 2);
	bak_set_fini(&s);
}
END_TEST

START_TEST(large_and_empty_values_round_trip)
{
	struct backup_writer_opts opts = {.part_bytes = 64 << 10};
	struct bak_set s;

	bak_set_init(&s, 1, 1, 40, 100);
	bak_set_value(&s, 0, 0);
	bak_set_value(&s, 7, 1 << 20); /* exceeds the target part size */
	bak_set_value(&s, 8, 0);
	bak_set_value(&s, 9, BACKUP_VALUE_MAX);
	bak_set_value(&s, 40, 1 << 20);
	ck_assert_uint_ge(round_trip(&s, &opts), 5);
	bak_set_fini(&s);
}
END_TEST

START_TEST(empty_backup_round_trips)
{
	struct bak_set s;

	bak_set_init(&s, 1, 0, 0, 0);
	ck_assert_uint_eq(round_trip(&s, NULL), 0);
	bak_set_fini(&s);
}
END_TEST

/* ---- Invalid writer input ---- */

static int put_str(struct backup_writer *w, const char *key)
{
	return backup_writer_put(w, tally_bytes_str(key), tally_bytes_str("v"));
}

START_TEST(unsorted_key_error_is_sticky)
{
	struct bak_set none = {.n = 0};
	char *dir = run_tmpdir();
	struct tally_errmsg msg;
	struct backup_writer *w;

	ck_assert_int_eq(bak_fill(dir, &none, BAK_ID, NULL, &w, &msg), 0);
	ck_assert_int_eq(put_str(w, "b"), 0);
	ck_assert_int_eq(put_str(w, "b"), TALLY_ECORRUPT);
	ck_assert_int_eq(put_str(w, "c"), TALLY_ECORRUPT);
	ck_assert_int_eq(backup_writer_finish(w, NULL, &msg), TALLY_ECORRUPT);
	ck_assert_ptr_nonnull(strstr(msg.text, "not in order"));
	backup_writer_abort(w, msg.text);
	run_rmtree(dir);
	free(dir);
}
END_TEST

START_TEST(key_order_is_per_database)
{
	struct backup_writer_opts opts = {.part_bytes = 8 + 2 + 1};
	struct bak_set none = {.n = 0};
	char *dir = run_tmpdir();
	struct tally_errmsg msg;
	struct backup_writer *w;

	ck_assert_int_eq(bak_fill(dir, &none, BAK_ID, &opts, &w, &msg), 0);
	ck_assert_int_eq(put_str(w, "bb"), 0);
	ck_assert_int_eq(put_str(w, "cc"), 0); /* one record per part */
	ck_assert_int_eq(backup_writer_begin_db(w, "other"), 0);
	ck_assert_int_eq(put_str(w, "aa"), 0);
	ck_assert_int_eq(put_str(w, "bb"), 0);
	ck_assert_int_eq(put_str(w, "aa"), TALLY_ECORRUPT);
	backup_writer_abort(w, "test");
	run_rmtree(dir);
	free(dir);
}
END_TEST

START_TEST(writer_rejects_oversized_records)
{
	static uint8_t big[BACKUP_VALUE_MAX + 1];
	const struct tally_bytes sizes[][2] = {
	    {{big, 0}, {big, 1}},
	    {{big, BACKUP_KEY_MAX + 1}, {big, 1}},
	    {{big, 1}, {big, BACKUP_VALUE_MAX + 1}},
	};
	struct bak_set none = {.n = 0};
	char *dir = run_tmpdir();
	struct tally_errmsg msg;
	struct backup_writer *w;

	for (size_t i = 0; i < sizeof(sizes) / sizeof(*sizes); i++) {
		ck_assert_int_eq(
		    bak_fill(dir, &none, BAK_ID, NULL, &w, &msg), 0);
		ck_assert_int_eq(backup_writer_put(w, sizes[i][0], sizes[i][1]),
		    TALLY_ETOOBIG);
		backup_writer_abort(w, "test");
		run_rmtree(dir);
		ck_assert_int_eq(tally_dir_create(NULL, dir, &msg), 0);
	}
	run_rmtree(dir);
	free(dir);
}
END_TEST

START_TEST(writer_refuses_bad_fields)
{
	struct bak_set none = {.n = 0};
	char *dir = run_tmpdir();
	struct backup_manifest good, m;
	struct tally_errmsg msg;
	struct backup_writer *w;

	bak_base(&none, BAK_ID, &good);
	for (int i = 0; i < 6; i++) {
		m = good;
		if (i == 0)
			memcpy(m.label, "a\xff", 3);
		else if (i == 1)
			memcpy(m.label, "a\nb", 4);
		else if (i == 2)
			m.id[0] = '\0';
		else if (i == 3)
			memcpy(m.state_hash, "xyz", 4);
		else if (i == 4)
			m.revision = BACKUP_NUMBER_MAX + 1;
		else
			memcpy(m.cluster_id, "..//", 5);
		ck_assert_int_eq(
		    backup_writer_open(dir, &m, NULL, &w, &msg), TALLY_EINVAL);
	}
	run_rmtree(dir);
	free(dir);
}
END_TEST

START_TEST(an_id_is_used_once)
{
	struct bak_set none = {.n = 0};
	char *dir = run_tmpdir();
	struct tally_errmsg msg;
	struct backup_writer *w;

	ck_assert_int_eq(bak_make(dir, &none, BAK_ID, NULL, &msg), 0);
	ck_assert_int_eq(
	    bak_fill(dir, &none, BAK_ID, NULL, &w, &msg), TALLY_EEXIST);
	run_rmtree(dir);
	free(dir);
}
END_TEST

START_TEST(a_cancelled_backup_leaves_a_status)
{
	atomic_bool cancel = true;
	struct backup_progress progress = {.cancel = &cancel};
	struct backup_writer_opts opts = {
	    .progress = &progress, .entries_total = 100, .part_bytes = 1000};
	char *dir = run_tmpdir();
	struct backup_manifest m;
	struct backup_status st;
	struct tally_errmsg msg;
	struct backup_entry e;
	struct bak_set s;

	bak_set_init(&s, 5, 0, 100, 50);
	ck_assert_int_eq(bak_make(dir, &s, BAK_ID, &opts, &msg), TALLY_EINTR);
	ck_assert_int_eq(
	    backup_catalog_find(dir, "latest", &e, &msg), TALLY_ENOTFOUND);
	ck_assert_int_eq(backup_catalog_find(dir, BAK_ID, &e, &msg), 0);
	ck_assert_int_eq(e.state, BACKUP_FAILED);
	ck_assert_int_eq(backup_catalog_status(dir, &e, &st, &msg), 0);
	ck_assert_ptr_nonnull(strstr(st.error, "cancelled"));
	ck_assert_uint_eq(st.entries_total, 100);
	ck_assert_int_eq(
	    backup_catalog_manifest(dir, &e, &m, &msg), TALLY_ENOTFOUND);
	bak_set_fini(&s);
	run_rmtree(dir);
	free(dir);
}
END_TEST

/* ---- Corruption ---- */

struct small {
	char *dir;
	struct tally_path path; /* scratch copy to corrupt */
	struct backup_part *parts;
	size_t part_count;
	uint8_t *bytes;
	size_t len;
};

static void small_init(struct small *f)
{
	struct backup_writer_opts opts = {.part_bytes = 300, .workers = -1};
	struct tally_errmsg msg;
	struct bak_set s;
	size_t index_len;

	bak_set_init(&s, 99, 1, 8, 60);
	f->dir = run_tmpdir();
	ck_assert_int_eq(bak_make(f->dir, &s, BAK_ID, &opts, &msg), 0);
	bak_set_fini(&s);
	ck_assert_int_eq(
	    tally_file_join(f->dir, BAK_ID "/data", &f->path, &msg), 0);
	f->bytes = bak_slurp(f->path.s, &f->len);
	ck_assert_int_eq(
	    backup_index_find(
		f->bytes + f->len - BACKUP_TRAILER_LEN, f->len, &index_len),
	    0);
	ck_assert_int_eq(
	    backup_index_decode(
		tally_bytes(f->bytes + f->len - index_len, index_len),
		f->len - index_len, &f->parts, &f->part_count),
	    0);
	ck_assert_uint_ge(f->part_count, 4);
	ck_assert_int_eq(tally_file_join(f->dir, "damaged", &f->path, &msg), 0);
}

static void small_fini(struct small *f)
{
	free(f->parts);
	free(f->bytes);
	run_rmtree(f->dir);
	free(f->dir);
}

static void expect_corrupt(
    const struct small *f, const uint8_t *p, size_t len, const char *text)
{
	struct backup_verify_result v;
	struct tally_errmsg msg = {.text = ""};

	bak_spill(f->path.s, p, len);
	ck_assert_int_eq(
	    backup_verify(f->path.s, NULL, NULL, &v, &msg), TALLY_ECORRUPT);
	ck_assert_msg(
	    strstr(msg.text, text), "\"%s\" is not in \"%s\"", text, msg.text);
	ck_assert_ptr_nonnull(strstr(msg.text, f->path.s));
}

static const char index_text[] = "index is corrupt or the file is truncated";

START_TEST(every_flipped_byte_is_refused_by_name)
{
	uint64_t seed = run_seed();
	struct small f;
	char text[100];

	small_init(&f);
	for (size_t i = 0; i < f.len; i++) {
		uint8_t flip = (uint8_t)(1 << run_rand(&seed) % 8);

		memcpy(text, index_text, sizeof(index_text));
		for (size_t k = 0; k < f.part_count; k++)
			if (i >= f.parts[k].offset &&
			    i < f.parts[k].offset + f.parts[k].length)
				(void)snprintf(text, sizeof(text),
				    "part %s is corrupt", f.parts[k].name);
		f.bytes[i] ^= flip;
		expect_corrupt(&f, f.bytes, f.len, text);
		f.bytes[i] ^= flip;
	}
	small_fini(&f);
}
END_TEST

START_TEST(every_truncation_is_refused)
{
	struct small f;

	small_init(&f);
	for (size_t len = 0; len < f.len; len++)
		expect_corrupt(&f, f.bytes, len, index_text);
	small_fini(&f);
}
END_TEST

START_TEST(more_bytes_than_the_index_names_are_refused)
{
	struct small f;
	uint8_t *more;

	small_init(&f);
	more = tally_alloc(2 * f.len);
	memcpy(more, f.bytes, f.len);
	expect_corrupt(&f, more, f.len + 1, index_text);
	expect_corrupt(&f, more, 2 * f.len, index_text);
	memcpy(more + 7, f.bytes, f.len); /* prepended */
	expect_corrupt(&f, more, f.len + 7, index_text);
	memcpy(more + f.len, f.bytes, f.len); /* duplicated */
	expect_corrupt(&f, more, 2 * f.len, index_text);
	free(more);
	small_fini(&f);
}
END_TEST

START_TEST(mismatched_external_manifest_is_refused)
{
	struct backup_verify_result v;
	struct backup_manifest m;
	struct tally_errmsg msg;
	struct backup_entry e;
	struct tally_path p;
	struct small f;

	small_init(&f);
	ck_assert_int_eq(backup_catalog_find(f.dir, BAK_ID, &e, &msg), 0);
	ck_assert_int_eq(backup_catalog_path(f.dir, &e, "data", &p, &msg), 0);
	ck_assert_int_eq(backup_catalog_manifest(f.dir, &e, &m, &msg), 0);
	ck_assert_int_eq(backup_verify(p.s, &m, NULL, &v, &msg), 0);
	ck_assert_uint_eq(v.size, f.len);
	m.data_hash[5] ^= 1;
	ck_assert_int_eq(
	    backup_verify(p.s, &m, NULL, &v, &msg), TALLY_ECORRUPT);
	m.data_hash[5] ^= 1;
	m.revision++;
	ck_assert_int_eq(
	    backup_verify(p.s, &m, NULL, &v, &msg), TALLY_ECORRUPT);
	ck_assert_ptr_nonnull(strstr(msg.text, "external manifest.json"));
	backup_manifest_fini(&m);
	small_fini(&f);
}
END_TEST

START_TEST(other_files_are_refused)
{
	struct backup_reader *r;
	struct tally_errmsg msg;
	char *dir = run_tmpdir();

	ck_assert_int_eq(
	    backup_reader_open("/nonexistent", &r, &msg), TALLY_ENOTFOUND);
	ck_assert_int_eq(backup_reader_open(dir, &r, &msg), TALLY_EINVAL);
	ck_assert_int_eq(
	    backup_reader_open("/dev/zero", &r, &msg), TALLY_EINVAL);
	run_rmtree(dir);
	free(dir);
}
END_TEST

/* ---- Format compatibility ---- */

START_TEST(tar_extracts_backup)
{
	struct small f;
	char cmd[600], list[600] = "";
	size_t n;
	FILE *out;

	if (system("tar --version >/dev/null 2>&1 && zstd -V >/dev/null 2>&1"))
		return;
	small_init(&f);
	(void)snprintf(cmd, sizeof(cmd),
	    "cd '%s' && tar tf " BAK_ID "/data && tar xf " BAK_ID "/data && "
	    "tail -c 2 manifest.json",
	    f.dir);
	out = popen(cmd, "r");
	ck_assert_ptr_nonnull(out);
	n = fread(list, 1, sizeof(list) - 1, out);
	ck_assert_int_eq(pclose(out), 0);
	ck_assert_uint_gt(n, 0);
	ck_assert_int_eq(
	    strncmp(list, "records/000000\nrecords/000001\n", 30), 0);
	ck_assert_str_eq(list + n - 16, "manifest.json\n}\n");
	small_fini(&f);
}
END_TEST

START_TEST(index_matches_golden_file)
{
	struct backup_part parts[3] = {
	    {.name = "records/000000", .length = 1000, .raw_length = 4096},
	    {.name = "records/000001",
		.offset = 1000,
		.length = 70000,
		.raw_length = 1 << 20},
	    {.name = "manifest.json",
		.offset = 71000,
		.length = 333,
		.raw_length = 2048},
	};
	struct backup_part *back;
	struct tally_buf b;
	size_t n;

	for (size_t i = 0; i < 3; i++)
		memset(parts[i].hash, (int)i + 1, BACKUP_HASH_LEN);
	tally_buf_init(&b, 4096);
	backup_index_encode(parts, 3, &b);
	run_golden("backup-index-1", b.p, b.len);
	ck_assert_int_eq(
	    backup_index_decode(tally_buf_bytes(&b), 71333, &back, &n), 0);
	ck_assert_uint_eq(n, 3);
	ck_assert_mem_eq(back, parts, sizeof(parts));
	free(back);
	ck_assert_int_eq(
	    backup_index_decode(tally_buf_bytes(&b), 71334, &back, &n),
	    TALLY_ECORRUPT);
	tally_buf_fini(&b);
}
END_TEST

START_TEST(an_old_file_still_opens)
{
	const char *path = TEST_DATA "/backup-1.data";
	struct backup_verify_result v;
	struct tally_errmsg msg;
	struct small f;
	char *dir;

	small_init(&f); /* The golden file was generated from these records. */
	dir = getenv("TEST_GOLDEN");
	if (dir && strcmp(dir, "write") == 0)
		bak_spill(path, f.bytes, f.len);
	ck_assert_msg(
	    backup_verify(path, NULL, NULL, &v, &msg) == 0, "%s", msg.text);
	ck_assert_uint_eq(v.entries, 8);
	ck_assert_uint_eq(v.parts, f.part_count);
	ck_assert_uint_eq(v.revision, 1234567);
	small_fini(&f);
}
END_TEST

START_TEST(progress_is_readable_concurrently)
{
	struct backup_progress progress = {.cancel = NULL};
	struct backup_writer_opts opts = {
	    .progress = &progress, .part_bytes = 1000, .entries_total = 100};
	char *dir = run_tmpdir();
	struct backup_status st;
	struct tally_errmsg msg;
	struct backup_writer *w;
	struct backup_entry e;
	struct bak_set s;

	bak_set_init(&s, 5, 3, 100, 50);
	ck_assert_int_eq(bak_fill(dir, &s, BAK_ID, &opts, &w, &msg), 0);
	ck_assert_uint_eq(backup_progress_get(&progress.entries_done), 100);
	ck_assert_uint_eq(backup_progress_get(&progress.entries_total), 100);
	ck_assert_uint_gt(backup_progress_get(&progress.bytes_done), 0);
	ck_assert_int_eq(backup_catalog_find(dir, BAK_ID, &e, &msg), 0);
	ck_assert_int_eq(e.state, BACKUP_RUNNING);
	ck_assert_int_eq(backup_catalog_status(dir, &e, &st, &msg), 0);
	ck_assert_uint_gt(st.entries_done, 50);
	ck_assert_uint_gt(st.bytes_written, 0);
	ck_assert_int_eq(backup_writer_finish(w, NULL, &msg), 0);
	ck_assert_int_eq(backup_writer_publish(w, &msg), 0);
	ck_assert_int_eq(backup_catalog_find(dir, "latest", &e, &msg), 0);
	ck_assert_int_eq(e.state, BACKUP_COMPLETE);
	ck_assert_int_eq(backup_catalog_status(dir, &e, &st, &msg), 0);
	ck_assert_int_eq(st.state, BACKUP_COMPLETE);
	ck_assert_uint_eq(st.entries_done, 100);
	bak_set_fini(&s);
	run_rmtree(dir);
	free(dir);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {records_round_trip,
	    large_and_empty_values_round_trip, empty_backup_round_trips,
	    unsorted_key_error_is_sticky, key_order_is_per_database,
	    writer_rejects_oversized_records, writer_refuses_bad_fields,
	    an_id_is_used_once, a_cancelled_backup_leaves_a_status,
	    every_flipped_byte_is_refused_by_name, every_truncation_is_refused,
	    more_bytes_than_the_index_names_are_refused,
	    mismatched_external_manifest_is_refused, other_files_are_refused,
	    tar_extracts_backup, index_matches_golden_file,
	    an_old_file_still_opens, progress_is_readable_concurrently};

	return RUN_TESTS("backup", tests);
}
