// SPDX-License-Identifier: Apache-2.0
/* Tests of corruption, keys, data files and the stored format. */
#include <config.h>

#include "lib/repo_fix.h"

#include <sodium.h>
#include <unistd.h>

#include "repo/snapshot/manifest_priv.h"
#include "repo/tar/tar.h"

enum { OBJECTS_MAX = 32 };

static struct object {
	struct repo_name name;
	struct tally_buf data;
} objects[OBJECTS_MAX];
static size_t object_count;

/* Store every kind of object. Returns the delta, which has the last state. */
static struct manifest populate(void)
{
	fix_set(one, "dir/a", "a value, a value, a value, a value");
	fix_set_blob("b", tally_bytes_str("a blob"));
	fix_base(one);
	fix_take(one, (struct snapshot_order){.label = "first"});
	fix_set_blob("b", tally_bytes_str("a blob that grows"));
	fix_flush(one);
	OK(tfsm_rename(&one->f, "dir/a", "c"));
	fix_flush(one);
	return fix_take(
	    one, (struct snapshot_order){.label = "second", .layers_max = 2});
}

static int on_object(const char *name, uint64_t size, void *arg)
{
	struct object *o = &objects[object_count];

	(void)size;
	(void)arg;
	/* Nothing is restored from these. */
	if (strstr(name, "/probe") || strstr(name, "/digest") ||
	    strstr(name, "recent/"))
		return 0;
	RUN_MUST(++object_count < OBJECTS_MAX);
	(void)snprintf(o->name.s, sizeof(o->name.s), "%s", name);
	tally_buf_init(&o->data, SIZE_MAX);
	return tally_file_get(fix_path(name), &o->data, &fix.msg);
}

static void assert_corrupt(const struct object *o, const char *how, size_t at)
{
	const int err = fix_verify();

	RUN_MUST_MSG(err == TALLY_ECORRUPT, "%s %zu of %s gives %d: %s", how,
	    at, o->name.s, err, fix.msg.text);
}

/* The newest state is either refused or correct. */
static void assert_not_misled(void)
{
	struct recovery_result result;

	if (!fix_restore(NEWEST, (struct recovery_opts){0}, &result))
		fix_assert_state(NEWEST, tfsm_state(&one->f));
}

static void corrupt_each_way(struct object *o)
{
	const size_t len = o->data.len;

	tally_buf_u8(&o->data, 0);
	for (size_t i = 0; i <= len; i++) {
		o->data.p[i] ^= 0x10;
		fix_overwrite(
		    o->name.s, tally_bytes(o->data.p, len + (i == len)));
		o->data.p[i] ^= 0x10;
		assert_corrupt(o, "byte", i);
	}
	o->data.len = len;
	for (size_t i = 0; i < len; i += i < len - 4 ? 31 : 1) {
		fix_overwrite(o->name.s, tally_bytes(o->data.p, i));
		assert_corrupt(o, "length", i);
	}
	for (size_t i = 0; i < object_count; i++) {
		if (o == &objects[i])
			continue;
		fix_overwrite(o->name.s, tally_buf_bytes(&objects[i].data));
		assert_corrupt(o, "replacement", i);
	}
	assert_not_misled();
	OK(unlink(fix_path(o->name.s)));
	if (strstr(o->name.s, "/chunks/"))
		assert_corrupt(o, "removal", 0);
	assert_not_misled();
	fix_overwrite(o->name.s, tally_buf_bytes(&o->data));
}

static void corrupt_each_object(void)
{
	populate();
	object_count = 0;
	OK(object_list(
	    one->repo->objects, "", NULL, on_object, NULL, &fix.msg));
	ck_assert_uint_eq(object_count, 11);
	for (size_t i = 0; i < object_count; i++)
		corrupt_each_way(&objects[i]);
	OK(fix_verify());
	for (size_t i = 0; i < object_count; i++) {
		const struct tally_buf *data = &objects[i].data;

		RUN_MUST(
		    !fix.opts.key || !memmem(data->p, data->len, "a blob", 6));
		tally_buf_fini(&objects[i].data);
	}
}

START_TEST(every_change_to_an_object_is_detected)
{
	corrupt_each_object();
}
END_TEST

START_TEST(every_change_to_a_sealed_object_is_detected)
{
	fix_use_key(FIX_SECRET, NULL);
	corrupt_each_object();
}
END_TEST

START_TEST(a_renamed_backup_does_not_become_the_newest)
{
	char *from;

	fix_use_key(FIX_SECRET, NULL);
	fix_backup(one);
	from = tally_strdup(fix_path(fix.last_id));
	fix_set(one, "a", "1");
	fix_backup(one);
	OK(rename(from, fix_path("20990101T000000Z-000001")));
	FAILS(fix_resolve(NEWEST), TALLY_ECORRUPT);
	FAILS(fix_resolve(NAMED("20990101T000000Z-000001")), TALLY_ECORRUPT);
	free(from);
}
END_TEST

/* --- keys */

START_TEST(a_wrong_key_differs_from_corruption)
{
	fix_use_key(FIX_SECRET, NULL);
	populate();
	fix_use_key(NULL, NULL);
	FAILS(fix_resolve(NEWEST), TALLY_EAUTH);
	fix_use_key(FIX_OTHER_SECRET, NULL);
	FAILS(fix_resolve(NEWEST), TALLY_EAUTH);
	FAILS(fix_resolve(AT_REVISION(3)), TALLY_EAUTH);
	FAILS(fix_verify(), TALLY_EAUTH);
	SAYS("wrong key");
	fix.limits.keep = 1;
	ck_assert_str_eq(fix_keep(one)->corrupt.text, "");
	fix_use_key(FIX_SECRET, NULL);
	OK(fix_verify());
	FAILS(fix_resolve(NAMED("first")), 2);
}
END_TEST

START_TEST(a_key_accepts_plaintext_only_on_request)
{
	populate();
	fix_use_key(FIX_SECRET, NULL);
	FAILS(fix_resolve(NEWEST), TALLY_EAUTH);
	SAYS("--allow-plaintext");
	fix.opts.allows_plaintext = true;
	fix_assert_state(NEWEST, tfsm_state(&one->f));
}
END_TEST

START_TEST(a_new_key_begins_a_timeline_and_the_old_one_remains)
{
	struct manifest old;

	fix_use_key(FIX_SECRET, NULL);
	old = populate();
	fix_use_key(FIX_OTHER_SECRET, FIX_SECRET);
	fix_set(one, "d", "1");
	fix_flush(one);
	ck_assert(fix_keep(one)->is_sound);
	ck_assert_uint_eq(fix_delta(one).layer_count, 1);
	fix_assert_state(NAMED(old.id), old.state);
	FAILS(fix_resolve(AT_REVISION(3)), 3);
	OK(fix_verify());

	fix_use_key(FIX_OTHER_SECRET, NULL);
	fix_assert_state(NEWEST, tfsm_state(&one->f));
	FAILS(fix_resolve(NAMED(old.id)), TALLY_EAUTH);

	fix_use_key(FIX_OTHER_SECRET, FIX_SECRET);
	fix.limits.keep = 1;
	fix.limits.archive_max_age_ns = NS_PER_S;
	tfsm_sleep_ms(&one->f, 2000);
	fix_flush(one);
	fix_keep(one);
	fix_assert_state(NAMED(old.id), old.state);
	OK(fix_verify());
}
END_TEST

/* --- data files */

static void shell(char *command)
{
	/* NOLINTNEXTLINE(cert-env33-c) */
	RUN_MUST_MSG(system(command) == 0, "%s", command);
	free(command);
}

static void extract(const char *dir, const char *file)
{
	shell(tally_format(
	    "rm -rf '%s' && mkdir '%s' && tar -xmf '%s/%s' -C '%s'",
	    fix.location, fix.location, dir, file, fix.location));
}

static void export(struct manifest *m, struct tally_buf *out)
{
	uint8_t sha256[BACKUP_HASH_LEN];
	struct tar_export *e;
	struct tally_buf part;

	tally_buf_init(out, SIZE_MAX);
	tally_buf_init(&part, SIZE_MAX);
	OK(tar_export_open(one->repo, m, &e, &fix.msg));
	OK(tar_export_read(e, 0, SIZE_MAX, out, &fix.msg));
	ck_assert_uint_eq(out->len, m->size);
	for (size_t at = out->len + 1; at-- > 0;) {
		const size_t len = at % 700, left = out->len - at;

		tally_buf_reset(&part);
		OK(tar_export_read(e, at, len, &part, &fix.msg));
		RUN_MUST(tally_bytes_eq(tally_buf_bytes(&part),
		    tally_bytes(out->p + at, len < left ? len : left)));
	}
	tar_export_close(e);
	tally_buf_fini(&part);
	OK(snapshot_verify(one->repo, m, &fix.msg));
	OK(crypto_hash_sha256(sha256, out->p, out->len));
	ck_assert_mem_eq(sha256, m->sha256, sizeof(sha256));
}

static int open_file(struct tally_bytes data)
{
	char *path = tally_format("%s/data", fix.dir);
	struct recovery_point *p;
	int err;

	OK(tally_file_store(NULL, path, data, TALLY_FILE_NO_SYNC, &fix.msg));
	err = repo_file_point(NULL, path, &fix.opts, &p, &fix.msg);
	if (!err)
		recovery_close(p);
	free(path);
	return err;
}

START_TEST(the_data_file_of_a_delta_is_a_complete_repository)
{
	for (int is_sealed = 0; is_sealed <= 1; is_sealed++) {
		struct tally_buf file;
		struct manifest m;

		fix_use_key(is_sealed ? FIX_SECRET : NULL, NULL);
		m = populate();
		export(&m, &file);
		for (size_t len = 512; len < file.len; len += 256)
			FAILS(open_file(tally_bytes(file.p, len)),
			    TALLY_ECORRUPT);
		OK(open_file(tally_buf_bytes(&file)));
		tally_buf_fini(&file);
		extract(fix.dir, "data");
		fix_assert_state(NEWEST, tfsm_state(&one->f));
		OK(fix_verify());
		run_rmtree(fix.location);
	}
}
END_TEST

/* --- golden files */

/* Compressed bytes depend on the version of zstd, so these are only read. The
 * stored digest fixes the layout of the data file. */
static void check_golden(const char *file)
{
	const char *mode = getenv("TEST_GOLDEN");
	struct catalog c = {NULL, 0};
	struct manifest first, second;
	struct recovery_result result;

	if (mode && strcmp(mode, "write") == 0) {
		populate();
		shell(tally_format(
		    "tar -cb 1 --format=ustar --owner=:0 --group=:0 "
		    "--numeric-owner -f '%s/%s' -C '%s' .",
		    TEST_DATA, file, fix.location));
	}
	extract(TEST_DATA, file);
	OK(fix_verify());
	OK(catalog_load(one->repo, &c, &fix.msg));
	ck_assert_uint_eq(c.count, 3);
	first = c.items[1];
	second = c.items[2];
	ck_assert(first.has_digest);
	OK(snapshot_verify(one->repo, &first, &fix.msg));
	ck_assert_mem_eq(first.sha256, c.items[1].sha256, BACKUP_HASH_LEN);
	ck_assert_str_eq(second.parent, first.id);
	fix_assert_state(NAMED("first"), first.state);
	fix_assert_state(NAMED("second"), second.state);
	fix_assert_state(
	    (struct repo_query){.kind = REPO_NEWEST_ARCHIVED}, second.state);
	OK(fix_restore(AT_REVISION(3), (struct recovery_opts){0}, &result));
	ck_assert_uint_eq(result.chunks, 1);
	catalog_fini(&c);
}

START_TEST(the_golden_repositories_can_be_restored)
{
	check_golden("repo-2-plain.tar");
	fix_close();
	fix_open();
	fix_use_key(FIX_SECRET, NULL);
	check_golden("repo-2-sealed.tar");
}
END_TEST

START_TEST(an_old_backup_is_checked_against_its_own_hash)
{
	struct catalog c = {NULL, 0};

	extract(TEST_DATA, "backup-0.12.0-plain.tar");
	OK(catalog_load(one->repo, &c, &fix.msg));
	ck_assert(c.items->is_old);
	OK(snapshot_verify(one->repo, c.items, &fix.msg));
	c.items->old_hash[BACKUP_HASH_LEN - 1] ^= 1;
	FAILS(snapshot_verify(one->repo, c.items, &fix.msg), TALLY_ECORRUPT);
	SAYS("state hash");
	catalog_fini(&c);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {every_change_to_an_object_is_detected,
	    every_change_to_a_sealed_object_is_detected,
	    a_renamed_backup_does_not_become_the_newest,
	    a_wrong_key_differs_from_corruption,
	    a_key_accepts_plaintext_only_on_request,
	    a_new_key_begins_a_timeline_and_the_old_one_remains,
	    the_data_file_of_a_delta_is_a_complete_repository,
	    the_golden_repositories_can_be_restored,
	    an_old_backup_is_checked_against_its_own_hash};

	return RUN_TESTS_WITHIN("repo_integrity", fix_open, fix_close, tests);
}
