// SPDX-License-Identifier: Apache-2.0
/* Tests of the listing, description and deletion of backups. */
#include <config.h>

#include "lib/repo_history.h"

#include "repo/retention/describe.h"
#include "repo/snapshot/manifest_priv.h"
#include "repo/journal/segment_priv.h"
#include "repo/tar/tar.h"

#define HAS(part) RUN_MUST_MSG(strstr((char *)json.p, part), "%s", json.p)
#define LACKS(part) RUN_MUST_MSG(!strstr((char *)json.p, part), "%s", json.p)
#define OWN_HEX "ab000000000000000000000000000000"
#define OTHER_HEX "cd000000000000000000000000000000"

static const uint8_t own[STORE_CLUSTER_ID_LEN] = {0xab},
		     other[STORE_CLUSTER_ID_LEN] = {0xcd};
static struct catalog catalog;
static struct tally_buf json;

static void set_up(void)
{
	memory_open();
	tally_buf_init(&json, SIZE_MAX);
}

static void tear_down(void)
{
	catalog_fini(&catalog);
	tally_buf_fini(&json);
	memory_close();
}

/* Reload the catalog, and return a backup or NULL. */
static struct manifest *find(const char *id)
{
	OK(catalog_load(one->repo, &catalog, &fix.msg));
	return catalog_find(&catalog, id);
}

static int delete_backup(const char *id)
{
	const struct manifest *m = find(id);

	return backup_delete(one->repo, &catalog, m, &fix.msg);
}

static void truncate_object(struct repo_name name)
{
	table_find(&memory.objects, name.s)->len--;
}

static void show(const char *id)
{
	struct json_writer w;

	tally_buf_reset(&json);
	json_begin(&w, &json);
	manifest_put_json(find(id), &w);
	OK(json_finish(&w));
	tally_buf_u8(&json, 0);
}

/* --- the catalog */

START_TEST(a_copy_of_a_catalog_outlives_it)
{
	struct catalog copy;

	fix_base(one);
	find(fix_backup(one).id);
	catalog_copy(&catalog, &copy);
	catalog_fini(&catalog);
	ck_assert_uint_eq(copy.count, 2);
	ck_assert_ptr_nonnull(catalog_find(&copy, fix.last_id));
	catalog_fini(&copy);
}
END_TEST

START_TEST(a_corrupt_manifest_shows_only_its_name_and_can_be_deleted)
{
	const struct manifest m = fix_backup(one);

	show(m.id);
	HAS("\"state\":\"complete\"");
	truncate_object(manifest_name(&m));
	show(m.id);
	HAS("\"state\":\"corrupt\",\"error\":");
	LACKS("revision");
	FAILS(snapshot_verify(one->repo, find(m.id), &fix.msg), TALLY_ECORRUPT);
	OK(delete_backup(m.id));
	ck_assert_ptr_null(find(m.id));
}
END_TEST

START_TEST(the_highest_deleted_id_is_remembered)
{
	const struct manifest first = fix_backup(one), second = fix_backup(one);
	char id[BACKUP_ID_LEN + 1];

	OK(catalog_deleted_id(one->repo, own, id, &fix.msg));
	ck_assert_str_eq(id, "");
	OK(delete_backup(second.id));
	OK(delete_backup(first.id));
	OK(catalog_deleted_id(one->repo, own, id, &fix.msg));
	ck_assert_str_eq(id, second.id);
	find("");
	OK(catalog_check_head(one->repo, &catalog, own, second.id, &fix.msg));
}
END_TEST

START_TEST(the_list_of_recent_names_is_bounded)
{
	for (int i = 0; i < 40; i++)
		fix_backup(one);
	ck_assert_uint_le(table_find(&memory.objects, "recent/" OWN_HEX)->len,
	    1024 + FRAME_HEAD_LEN);
	fix.hidden = fix.last_id;
	ck_assert_str_eq(fix_keep(one)->backup.id, fix.last_id);
}
END_TEST

START_TEST(a_node_without_the_key_writes_no_plaintext)
{
	struct manifest m;

	fix_use_key(FIX_SECRET, NULL);
	fix_backup(one);
	fix_use_key(NULL, NULL);
	fix_take(one, (struct snapshot_order){.cluster = other});
	FAILS(fix_try_take(one, (struct snapshot_order){0}, &m), TALLY_EINVAL);
	SAYS("this node has no key");
	FAILS(fix_try_flush(one), TALLY_EINVAL);
	fix.opts.allows_plaintext = true;
	fix_reconnect(one);
	fix_backup(one);
}
END_TEST

START_TEST(a_dry_run_of_a_purge_predicts_its_size)
{
	uint64_t predicted, purged, before, after;

	history_write();
	fix_take(one, (struct snapshot_order){.cluster = other});
	fix_count("", &before);
	OK(repo_purge_cluster(one->repo, own, true, &predicted, &fix.msg));
	fix_count("", &after);
	ck_assert_uint_eq(after, before);
	OK(repo_purge_cluster(one->repo, own, false, &purged, &fix.msg));
	ck_assert_uint_eq(purged, predicted);
	OK(history_read(NEWEST, &history.now));
}
END_TEST

/* --- copied data files */

START_TEST(a_purge_includes_copied_files)
{
	uint64_t bytes, data_bytes;

	history_add_file(SAMPLE_ID, SAMPLE_FILE);
	fix_count("/data", &data_bytes);
	OK(repo_purge_cluster(one->repo, find(SAMPLE_ID)->timeline.cluster,
	    false, &bytes, &fix.msg));
	ck_assert_uint_gt(bytes, data_bytes);
	ck_assert_uint_eq(memory.objects.count, 0);
}
END_TEST

START_TEST(a_copied_file_is_corrupt_once_it_is_missing)
{
	history_add_file(SAMPLE_ID, SAMPLE_FILE);
	show(SAMPLE_ID);
	HAS("\"state\":\"complete\"");
	memory_remove(SAMPLE_ID "/data");
	show(SAMPLE_ID);
	HAS("data is missing or has changed");
}
END_TEST

START_TEST(a_copied_file_under_another_id_is_corrupt)
{
	history_add_file("20200101T000000Z-000001", SAMPLE_FILE);
	show("20200101T000000Z-000001");
	HAS("holds backup " SAMPLE_ID);
}
END_TEST

START_TEST(a_copied_file_is_exported_as_it_is_stored)
{
	const struct object *o;
	struct tar_export *e;

	history_add_file(SAMPLE_ID, SAMPLE_FILE);
	o = table_find(&memory.objects, SAMPLE_ID "/data");
	OK(tar_export_open(one->repo, find(SAMPLE_ID), &e, &fix.msg));
	OK(tar_export_read(e, 0, o->len + 1, &json, &fix.msg));
	ck_assert(tally_bytes_eq(
	    tally_buf_bytes(&json), tally_bytes(o->data, o->len)));
	tar_export_close(e);
}
END_TEST

START_TEST(a_copied_file_is_neither_a_parent_nor_expired)
{
	struct manifest m;

	history_add_file(SAMPLE_ID, SAMPLE_FILE);
	m = *find(SAMPLE_ID);
	OK(store_set_cluster_id(one->f.store, m.timeline.cluster));
	memcpy(fix.last_id, m.id, sizeof(m.id));
	ck_assert_uint_eq(fix_delta(one).layer_count, 1);
	fix.limits.keep = 1;
	fix_keep(one);
	ck_assert_uint_eq(table_count(&memory.objects, "/data"), 1);
}
END_TEST

/* --- what is restorable */

/* Describe the location as it would appear under another name. */
static void describe_as(const char *location, struct describe_opts opts,
    const char *head, bool has_unreachable)
{
	struct repo_site sites[2] = {{.name = location, .has_head = head},
	    {.name = "second", .error = {"no route"}}};
	struct object_store *objects;
	struct json_writer w;

	(void)snprintf(
	    sites->head, sizeof(sites->head), "%s", head ? head : "");
	OK(object_store_open(fix.location, NULL, &objects, &fix.msg));
	sites->repo = repo_adopt(objects, location, &fix.opts);
	OK(catalog_load(sites->repo, &sites->catalog, &fix.msg));
	tally_buf_reset(&json);
	json_begin(&w, &json);
	OK(describe_sites(sites, 1 + has_unreachable, &opts, &w, &fix.msg));
	OK(json_finish(&w));
	tally_buf_u8(&json, 0);
	catalog_fini(&sites->catalog);
	repo_close(sites->repo);
}

static void describe(struct describe_opts opts)
{
	describe_as("/backups", opts, NULL, false);
}

static const struct describe_opts any_cluster,
    as_daemon = {.cluster = own, .is_daemon = true};

START_TEST(an_empty_location_is_not_restorable)
{
	describe(any_cluster);
	HAS("holds no backups");
	HAS("\"restorable\":false,\"damaged\":false");
}
END_TEST

START_TEST(a_description_has_the_newest_backup_of_each_scope_and_the_ranges)
{
	history_write();
	describe((struct describe_opts){.now_ns = (tally_nsec)100 * NS_PER_S});
	HAS(history.promises[DELTA_BACKUP].backup.id);
	HAS(history.promises[TENANT_BACKUP].backup.id);
	LACKS("\"label\":\"full\"");
	HAS("\"backups\":4");
	HAS("\"first_revision\":2,");
	HAS("\"source\":\"archive\"");
	HAS("\"age_s\":97");
	HAS("\"tally restore --from /backups --cluster " OWN_HEX
	    " --data-dir DIR\"");
	HAS("\"restorable\":true,\"damaged\":false");
}
END_TEST

START_TEST(the_command_suits_the_location_and_the_key)
{
	struct describe_opts opts = as_daemon;

	fix_use_key(FIX_SECRET, NULL);
	fix_backup(one);
	opts.key_file = "my key";
	opts.passphrase_file = "";
	fix.opts.store.endpoint = "http://user:secret@minio";
	describe_as("s3://bucket", opts, NULL, false);
	HAS("\"AWS_ENDPOINT_URL=");
	LACKS("secret");
	HAS("key-file 'my key' --data-dir");
	describe_as("node 2", opts, NULL, false);
	HAS("tally backup download");
	fix_set(one, "a", "1");
	fix_base(one);
	describe_as("node 2", opts, NULL, false);
	HAS("--from ITS_BACKUP_DIR --cluster");
}
END_TEST

START_TEST(the_damage_of_another_cluster_counts_only_for_it)
{
	struct manifest m;

	fix_set(one, "a", "1");
	fix_base(one);
	m = fix_take(one, (struct snapshot_order){.cluster = other});
	memory_remove(chunk_ref_name(&m.timeline, m.layers).s);
	describe(any_cluster);
	HAS("\"restorable\":true,\"damaged\":true");
	describe(as_daemon);
	HAS("\"kind\":\"corrupt\",\"cluster_id\":\"" OTHER_HEX);
	HAS("\"restorable\":true,\"damaged\":false");
	describe((struct describe_opts){.cluster = own});
	LACKS(OTHER_HEX);
	describe((struct describe_opts){.cluster = other});
	HAS("\"restorable\":false,\"damaged\":true");
}
END_TEST

START_TEST(each_kind_of_problem_is_described)
{
	const struct manifest *delta = &history.promises[DELTA_BACKUP].backup;

	history_write();
	describe_as("/backups", as_daemon, delta->id, true);
	HAS("{\"kind\":\"unreachable\",\"message\":\"no route\"}");
	HAS("\"restorable\":false,\"damaged\":false");

	memory_remove(delta->id);
	describe_as("/backups", as_daemon, delta->id, false);
	HAS("\"kind\":\"lost\"");
	HAS("\"damaged\":true");

	memory_rewind();
	truncate_object(manifest_name(delta));
	describe(as_daemon);
	HAS("{\"kind\":\"corrupt\",\"message\":");
	HAS("\"damaged\":true");

	memory_rewind();
	find("");
	memory_remove(
	    chunk_ref_name(&delta->timeline, catalog.items->layers).s);
	describe(as_daemon);
	HAS("is missing\"}");
	HAS("\"restorable\":true,\"damaged\":true");
}
END_TEST

START_TEST(a_wrong_key_is_described_as_unreadable_and_not_as_damage)
{
	fix_use_key(FIX_SECRET, NULL);
	fix_base(one);
	fix_use_key(FIX_OTHER_SECRET, NULL);
	describe(as_daemon);
	HAS("\"kind\":\"unreadable\"");
	HAS("\"base\":");
	HAS("\"restorable\":false,\"damaged\":false");
}
END_TEST

START_TEST(a_description_warns_of_a_backup_that_it_passes_over)
{
	const struct manifest older = fix_backup(one);
	struct manifest newer;

	fix_set(one, "a", "1");
	newer = fix_backup(one);
	truncate_object(chunk_ref_name(&newer.timeline, newer.layers));
	describe(any_cluster);
	HAS("\"warning\":\"the newer backup ");
	HAS(older.id);
}
END_TEST

START_TEST(a_new_empty_cluster_does_not_hide_the_one_that_it_replaces)
{
	fix_set(two, "a", "1");
	fix_take(two, (struct snapshot_order){.cluster = other});
	fix_backup(one);
	describe(as_daemon);
	HAS("2 clusters have used this location");
	HAS("\"restorable\":false");
}
END_TEST

int main(void)
{
	const TTest *tests[] = {a_copy_of_a_catalog_outlives_it,
	    a_corrupt_manifest_shows_only_its_name_and_can_be_deleted,
	    the_highest_deleted_id_is_remembered,
	    the_list_of_recent_names_is_bounded,
	    a_node_without_the_key_writes_no_plaintext,
	    a_dry_run_of_a_purge_predicts_its_size,
	    a_purge_includes_copied_files,
	    a_copied_file_is_corrupt_once_it_is_missing,
	    a_copied_file_under_another_id_is_corrupt,
	    a_copied_file_is_exported_as_it_is_stored,
	    a_copied_file_is_neither_a_parent_nor_expired,
	    an_empty_location_is_not_restorable,
	    a_description_has_the_newest_backup_of_each_scope_and_the_ranges,
	    the_command_suits_the_location_and_the_key,
	    the_damage_of_another_cluster_counts_only_for_it,
	    each_kind_of_problem_is_described,
	    a_wrong_key_is_described_as_unreadable_and_not_as_damage,
	    a_description_warns_of_a_backup_that_it_passes_over,
	    a_new_empty_cluster_does_not_hide_the_one_that_it_replaces};

	return RUN_TESTS_WITHIN("repo_catalog", set_up, tear_down, tests);
}
