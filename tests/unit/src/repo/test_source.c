// SPDX-License-Identifier: Apache-2.0
/* Tests of the paths with which users name what to restore. */
#include <config.h>

#include "lib/repo_fix.h"

#include <unistd.h>

#include "repo/snapshot/manifest_priv.h"
#include "repo/tar/tar.h"

#define OWN_HEX "ab000000000000000000000000000000"
#define OTHER_HEX "cd000000000000000000000000000000"
#define OTHER_ID "20200101T000000Z-000001"

static const uint8_t other[STORE_CLUSTER_ID_LEN] = {0xcd};
static struct manifest backup;

/* The location is "repo", with a backup of revision 1 and a base of 2. */
static void set_up(void)
{
	fix_open();
	OK(chdir(fix.dir));
	fix_set(one, "a", "1");
	backup = fix_take(one, (struct snapshot_order){.label = "label"});
	fix_set(one, "a", "2");
	fix_base(one);
}

/* Return the revision that a path yields, or an error. */
static int64_t open_with(const char *from, struct repo_query query)
{
	struct recovery_point *p;
	int64_t result = repo_source_point(
	    from, &fix.opts, &query, &fix.scratch, &p, &fix.msg);

	if (result)
		return result;
	result = (int64_t)p->state.revision;
	recovery_close(p);
	return result;
}

static int64_t open_newest(const char *from)
{
	return open_with(from, NEWEST);
}

/* Download the backup to dir/data. */
static void download(const char *dir)
{
	struct tar_export *e;
	struct tally_buf file;

	tally_buf_init(&file, SIZE_MAX);
	OK(tar_export_open(one->repo, &backup, &e, &fix.msg));
	OK(tar_export_read(e, 0, SIZE_MAX, &file, &fix.msg));
	OK(tally_dir_make(NULL, dir, 0700, &fix.msg));
	OK(tally_file_put(dir, "data", tally_buf_bytes(&file)));
	tar_export_close(e);
	tally_buf_fini(&file);
}

START_TEST(a_path_can_select_a_cluster)
{
	fix_set(one, "a", "3");
	fix_take(one, (struct snapshot_order){.cluster = other});
	FAILS(open_newest("repo"), TALLY_EINVAL);
	FAILS(open_newest("repo/" OWN_HEX), 2);
	FAILS(open_newest("repo/cluster-" OTHER_HEX "//"), 3);
	FAILS(open_newest("repo/" OWN_HEX "/label"), 1);
	FAILS(open_newest("repo/" OWN_HEX "/latest/data"), 2);
	FAILS(open_newest("repo/" OTHER_HEX "/label"), TALLY_ENOTFOUND);
	FAILS(open_newest("repo/" OWN_HEX "0"), TALLY_ENOTFOUND);
}
END_TEST

START_TEST(a_label_alone_refers_to_the_working_directory)
{
	OK(chdir("repo"));
	FAILS(open_newest("label"), 1);
}
END_TEST

START_TEST(a_data_directory_stands_for_its_backups)
{
	OK(tally_dir_make(NULL, "node/backups", 0700, &fix.msg));
	FAILS(open_newest("node"), TALLY_ENOTFOUND);
	SAYS("node/backups holds no backups");
	OK(rename("repo", "node/backups"));
	FAILS(open_newest("node"), 2);
}
END_TEST

START_TEST(a_path_that_names_nothing_does_not_yield_its_parent)
{
	static const char *const paths[] = {"repo/typo", "repo/label/typo",
	    "repo/typo/data", "repo/typo/.", "repo/typo/..",
	    "repo/typo/" OWN_HEX, "repo/" OTHER_ID, "/no-such-directory"};

	for (size_t i = 0; i < sizeof(paths) / sizeof(*paths); i++)
		FAILS(open_newest(paths[i]), TALLY_ENOTFOUND);
	SAYS("does not exist");
	OK(tally_dir_make(NULL, "repo/empty", 0700, &fix.msg));
	FAILS(open_newest("repo/empty"), TALLY_ENOTFOUND);
	SAYS("holds no backups");
	FAILS(open_newest("ftp://host/backups"), TALLY_EINVAL);
}
END_TEST

START_TEST(a_label_that_may_be_unreadable_is_not_called_absent)
{
	fix_use_key(FIX_SECRET, NULL);
	FAILS(open_newest("repo/label"), TALLY_ENOTFOUND);
	SAYS("unless it is one that cannot be read");
}
END_TEST

START_TEST(a_copied_manifest_is_not_a_backup)
{
	OK(tally_dir_make(NULL, "copy", 0700, &fix.msg));
	OK(rename(fix_path(manifest_name(&backup).s), "copy/manifest"));
	FAILS(open_newest("copy"), TALLY_ENOTFOUND);
	SAYS("only the manifest");
}
END_TEST

START_TEST(a_data_file_is_named_by_itself_or_its_directory)
{
	download("saved");
	FAILS(open_newest("saved"), 1);
	FAILS(open_newest("saved/data"), 1);
	download(backup.id);
	FAILS(open_newest(backup.id), 1);
	OK(rename("saved/data", "backup.tar"));
	FAILS(open_newest("backup.tar"), 1);
}
END_TEST

START_TEST(a_data_file_does_not_hide_the_location_that_holds_it)
{
	download("repo");
	FAILS(open_newest("repo"), 2);
}
END_TEST

START_TEST(a_data_file_under_another_id_is_refused)
{
	download(OTHER_ID);
	FAILS(open_newest(OTHER_ID), TALLY_ECORRUPT);
	SAYS("holds another backup");
}
END_TEST

START_TEST(a_backup_is_refused_with_a_time_a_revision_or_another_cluster)
{
	struct repo_query query = {.cluster = backup.timeline.cluster};

	download("saved");
	FAILS(open_with("saved", AT_TIME(1)), TALLY_EINVAL);
	SAYS("is one backup");
	FAILS(open_with("repo/label", AT_REVISION(1)), TALLY_EINVAL);
	SAYS("is one backup");
	FAILS(open_with("saved", query), 1);
	query.cluster = other;
	FAILS(open_with("saved", query), TALLY_EINVAL);
	SAYS("is of cluster " OWN_HEX);
}
END_TEST

START_TEST(a_tar_file_of_a_whole_location_is_refused)
{
	/* NOLINTNEXTLINE(cert-env33-c) */
	OK(system("cd repo && tar -cf ../all.tar --format=ustar *"));
	FAILS(open_newest("all.tar"), TALLY_EINVAL);
	SAYS("extract it first");
}
END_TEST

START_TEST(a_data_file_is_a_read_only_store)
{
	const struct repo_name name = manifest_name(&backup);
	struct object_store *s;
	struct tally_buf data;
	uint64_t size;

	download("saved");
	tally_buf_init(&data, SIZE_MAX);
	OK(tar_store_open(NULL, "saved/data", &s, &fix.msg));
	OK(object_stat(s, name.s, &size, &fix.msg));
	OK(object_read(s, name.s, size - 1, 10, &data, &fix.msg));
	OK(object_read(s, name.s, size, 10, &data, &fix.msg));
	ck_assert_uint_eq(data.len, 1);
	FAILS(object_stat(s, "absent", &size, &fix.msg), TALLY_ENOTFOUND);
	FAILS(object_get(s, "absent", &data, &fix.msg), TALLY_ENOTFOUND);
	FAILS(object_delete(s, name.s, &fix.msg), TALLY_EREADONLY);
	FAILS(object_put(s, name.s, tally_bytes_str("x"), &fix.msg),
	    TALLY_EREADONLY);
	object_store_close(s);
	tally_buf_fini(&data);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {a_path_can_select_a_cluster,
	    a_label_alone_refers_to_the_working_directory,
	    a_data_directory_stands_for_its_backups,
	    a_path_that_names_nothing_does_not_yield_its_parent,
	    a_label_that_may_be_unreadable_is_not_called_absent,
	    a_copied_manifest_is_not_a_backup,
	    a_data_file_is_named_by_itself_or_its_directory,
	    a_data_file_does_not_hide_the_location_that_holds_it,
	    a_data_file_under_another_id_is_refused,
	    a_backup_is_refused_with_a_time_a_revision_or_another_cluster,
	    a_tar_file_of_a_whole_location_is_refused,
	    a_data_file_is_a_read_only_store};

	return RUN_TESTS_WITHIN("repo_source", set_up, fix_close, tests);
}
