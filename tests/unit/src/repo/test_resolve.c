// SPDX-License-Identifier: Apache-2.0
/* Tests of the states that the resolver chooses, and of its refusals. */
#include <config.h>

#include "lib/repo_fix.h"

#include <unistd.h>

#include "repo/snapshot/manifest_priv.h"
#include "repo/journal/segment_priv.h"
#include "wire/api/op.h"

static const uint8_t other_cluster[STORE_CLUSTER_ID_LEN] = {0xcd};

/* An archive of revisions 0 to 5, with a backup after each of 1 to 4. */
static struct manifest backups[5];

static void populate(void)
{
	static const struct snapshot_order orders[] = {{.is_base = true},
	    {.label = "daily"}, {.label = "once"}, {.label = "daily"},
	    {.label = "part", .tenant = "default"}};

	for (size_t i = 0; i < 5; i++) {
		backups[i] = fix_take(one, orders[i]);
		fix_set(one, "a", "1");
		fix_flush(one);
	}
}

static void remove_object(struct repo_name name)
{
	OK(unlink(fix_path(name.s)));
}

enum mishap {
	NONE,
	NO_ARCHIVE,
	HOLE,            /* revision 4 is missing */
	BAD_MANIFEST,    /* of backup 3 */
	BAD_BACKUP,      /* backup 3 is known to be corrupt */
	SECOND_CLUSTER,  /* has a backup with the label "daily" */
	DOWN,            /* a second site, of which nothing is known */
	DOWN_WITH_OLDER, /* its head is backup 2 */
	DOWN_WITH_OWN,   /* its head is older, and in no other site */
	ROLLED_BACK,     /* the head, backup 3, has disappeared */
	DELETED,         /* likewise, but on request */
};

static void prepare(enum mishap mishap)
{
	struct catalog c = {NULL, 0};

	populate();
	OK(catalog_load(one->repo, &c, &fix.msg));
	if (mishap == NO_ARCHIVE) {
		run_rmtree(fix_path("bases"));
		run_rmtree(
		    fix_path(repo_name(&backups->timeline, "journal").s));
	} else if (mishap == HOLE) {
		remove_object(segment_name(&backups->timeline, 0, 4));
	} else if (mishap == BAD_MANIFEST) {
		fix_flip(manifest_name(&backups[3]).s);
	} else if (mishap == BAD_BACKUP) {
		fix_flip(
		    chunk_ref_name(&backups->timeline, backups[3].layers).s);
		FAILS(snapshot_verify(one->repo, &backups[3], &fix.msg),
		    TALLY_ECORRUPT);
	} else if (mishap == SECOND_CLUSTER) {
		fix_take(one, (struct snapshot_order){
				  .cluster = other_cluster, .label = "daily"});
	} else if (mishap == ROLLED_BACK) {
		remove_object(manifest_name(&backups[3]));
	} else if (mishap == DELETED) {
		OK(backup_delete(one->repo, &c, &backups[3], &fix.msg));
	}
	catalog_fini(&c);
}

/* Return the chosen revision or an error. The message includes the warning. */
static int64_t choose(enum mishap mishap, const struct repo_query *query)
{
	struct repo_site sites[2] = {{.name = "first", .repo = two->repo},
	    {.name = "second", .has_head = mishap != DOWN}};
	struct repo_choice choice;
	int err;

	sites[0].has_head = true;
	memcpy(sites[0].head, backups[3].id, sizeof(sites[0].head));
	if (sites[1].has_head)
		memcpy(sites[1].head, backups[2].id, sizeof(sites[1].head));
	if (mishap == DOWN_WITH_OWN)
		backup_id_next("", 0, 0, 1, sites[1].head);
	OK(catalog_load(two->repo, &sites[0].catalog, &fix.msg));
	err = repo_resolve(sites,
	    mishap >= DOWN && mishap <= DOWN_WITH_OWN ? 2 : 1, query, &choice,
	    &fix.msg);
	catalog_fini(&sites[0].catalog);
	if (!err)
		fix.msg = choice.warning;
	return err ? err : (int64_t)choice.revision;
}

static const struct row {
	enum mishap mishap;
	struct repo_query query;
	int64_t answer;
	const char *says; /* NULL if there is no warning */
} rows[] = {
    /* clang-format off */
	{NONE, {.kind = REPO_NEWEST}, 5, NULL},
	{NONE, {.kind = REPO_NEWEST_ARCHIVED}, 5, NULL},
	{NONE, {.kind = REPO_NEWEST_BACKUP}, 3, "only tenant"},
	{NONE, {.kind = REPO_NEWEST_BACKUP, .tenant = "default"}, 4, NULL},
	{NONE, {.kind = REPO_NEWEST_BACKUP, .tenant = "shop"}, 3, NULL},
	{NONE, {.kind = REPO_NAME, .name = backups[1].id}, 1, NULL},
	{NONE, {.kind = REPO_NAME, .name = "once"}, 2, NULL},
	{NONE, {.kind = REPO_NAME, .name = "part"}, 4, NULL},
	{NONE, {.kind = REPO_NAME, .name = "daily"}, 3, "several backups"},
	{NONE, {.kind = REPO_NAME, .name = "part", .tenant = "shop"},
	    TALLY_ENOTFOUND, "not found"},
	{NONE, {.kind = REPO_NAME, .name = ""}, TALLY_ENOTFOUND, "not found"},
	{NONE, {.kind = REPO_NEWEST, .cluster = other_cluster}, TALLY_ENOTFOUND,
	    "no backups of cluster cd"},
	{NONE, {.kind = REPO_NEWEST_BACKUP, .cluster = other_cluster,
	    .tenant = "shop"}, TALLY_ENOTFOUND, "with tenant \"shop\""},
	{NONE, {.kind = REPO_REVISION, .revision = 6}, TALLY_ERANGE,
	    "revisions 0 to 5"},
	{NONE, {.kind = REPO_TIME, .time_ns = 1}, TALLY_ERANGE, "outside"},
	{NONE, {.kind = REPO_TIME, .time_ns = INT64_MAX / 2}, TALLY_ERANGE,
	    "omit the time"},
	{NO_ARCHIVE, {.kind = REPO_NEWEST}, 3, "only tenant"},
	{NO_ARCHIVE, {.kind = REPO_REVISION, .revision = 2}, 2, NULL},
	{NO_ARCHIVE, {.kind = REPO_NEWEST_ARCHIVED}, TALLY_ENOTFOUND,
	    "no archive"},
	{HOLE, {.kind = REPO_NEWEST}, TALLY_ERANGE, "reached revision 5"},
	{HOLE, {.kind = REPO_REVISION, .revision = 3}, 3, NULL},
	{HOLE, {.kind = REPO_REVISION, .revision = 5}, TALLY_ERANGE,
	    "revisions 0 to 3"},
	{BAD_MANIFEST, {.kind = REPO_NEWEST_BACKUP}, TALLY_ECORRUPT,
	    "may be the newest"},
	{BAD_MANIFEST, {.kind = REPO_NAME, .name = "daily"}, TALLY_ECORRUPT,
	    "may be the newest"},
	{BAD_MANIFEST, {.kind = REPO_NAME, .name = backups[2].id}, 2, NULL},
	{BAD_MANIFEST, {.kind = REPO_NAME, .name = "part"}, 4, NULL},
	{BAD_MANIFEST, {.kind = REPO_NEWEST}, 5, NULL},
	{BAD_BACKUP, {.kind = REPO_NEWEST_BACKUP}, 2, "is corrupt"},
	{BAD_BACKUP, {.kind = REPO_NAME, .name = "daily"}, 1, "passed over"},
	{BAD_BACKUP, {.kind = REPO_NEWEST}, 5, NULL},
	{BAD_BACKUP, {.kind = REPO_NAME, .name = backups[3].id}, 3, NULL},
	{SECOND_CLUSTER, {.kind = REPO_NEWEST}, TALLY_EINVAL, "--cluster"},
	{SECOND_CLUSTER, {.kind = REPO_REVISION, .revision = 2}, TALLY_EINVAL,
	    "--cluster"},
	{SECOND_CLUSTER, {.kind = REPO_NAME, .name = "daily"}, TALLY_EINVAL,
	    "--cluster"},
	{SECOND_CLUSTER, {.kind = REPO_NAME, .name = "once"}, 2, NULL},
	{SECOND_CLUSTER, {.kind = REPO_NEWEST_BACKUP,
	    .cluster = backups[0].timeline.cluster}, 3, "only tenant"},
	{SECOND_CLUSTER, {.kind = REPO_NEWEST, .cluster = other_cluster}, 5,
	    NULL},
	{DOWN, {.kind = REPO_NEWEST_BACKUP}, TALLY_EAGAIN, "unreachable"},
	{DOWN, {.kind = REPO_NAME, .name = backups[1].id}, 1, NULL},
	{DOWN, {.kind = REPO_NEWEST}, TALLY_EAGAIN, "unreachable"},
	{DOWN, {.kind = REPO_NEWEST_ARCHIVED}, 5, NULL},
	{DOWN, {.kind = REPO_NAME, .name = "typo"}, TALLY_ENOTFOUND,
	    "a location is unreachable: second"},
	{DOWN_WITH_OLDER, {.kind = REPO_NEWEST_BACKUP}, 3, "only tenant"},
	{DOWN_WITH_OLDER, {.kind = REPO_NEWEST_BACKUP, .tenant = "default"}, 4,
	    NULL},
	{DOWN_WITH_OWN, {.kind = REPO_NEWEST_BACKUP}, 3, "only tenant"},
	{DOWN_WITH_OWN, {.kind = REPO_NEWEST_BACKUP, .tenant = "default"},
	    TALLY_EAGAIN, "a newer backup; bring"},
	{ROLLED_BACK, {.kind = REPO_NEWEST_BACKUP}, TALLY_ESTALE,
	    "disappeared"},
	{ROLLED_BACK, {.kind = REPO_NAME, .name = "daily"}, 1, "disappeared"},
	{DELETED, {.kind = REPO_NEWEST_BACKUP}, 2, "only tenant"},
    /* clang-format on */
};

START_TEST(each_request_gets_its_answer_or_refusal)
{
	for (size_t i = 0; i < sizeof(rows) / sizeof(*rows); i++) {
		const struct row *r = &rows[i];
		int64_t got;

		if (!i || r->mishap != r[-1].mishap) {
			fix_close();
			fix_open();
			prepare(r->mishap);
		}
		got = choose(r->mishap, &r->query);
		ck_assert_msg(
		    got == r->answer &&
			(r->says ? strstr(fix.msg.text, r->says) != NULL
				 : !*fix.msg.text),
		    "row %zu gives %d: %s", i, (int)got, fix.msg.text);
	}
}
END_TEST

START_TEST(an_ancestor_is_searched_up_to_the_fork)
{
	struct store_ancestry ancestry = {0};
	struct repo_query q = {.kind = REPO_REVISION,
	    .revision = 2,
	    .cluster = other_cluster,
	    .ancestry = &ancestry};

	populate();
	store_ancestry_add(&ancestry, backups->timeline.cluster, 2, 0);
	FAILS(fix_resolve(q), 2);
	q.revision = 3;
	ck_assert_int_lt(fix_resolve(q), 0);
	q.kind = REPO_TIME;
	q.time_ns = backups[2].created_ns;
	FAILS(fix_resolve(q), 2);
	q.time_ns = backups[3].created_ns;
	FAILS(fix_resolve(q), TALLY_ERANGE);
}
END_TEST

START_TEST(a_later_base_does_not_hide_the_journal_of_another_key)
{
	fix_use_key(FIX_OTHER_SECRET, NULL);
	fix_set(one, "k", "old");
	fix_base(one);
	fix_use_key(FIX_SECRET, NULL);
	fix_base(one);
	ck_assert_int_eq(fix_resolve(NEWEST), 1);
	fix_use_key(FIX_OTHER_SECRET, NULL);
	fix_set(one, "k", "new");
	fix_flush(one);
	fix_use_key(FIX_SECRET, NULL);
	FAILS(fix_resolve(NEWEST), TALLY_EAUTH);
	fix_use_key(FIX_SECRET, FIX_OTHER_SECRET);
	ck_assert_int_eq(fix_resolve(NEWEST), 2);
}
END_TEST

START_TEST(a_path_can_select_a_backup)
{
	char *const location = fix.location;
	const struct {
		const char *first, *rest;
		int64_t answer;
	} cases[] = {{"latest", "", 5}, {"once", "/", 2},
	    {backups[1].id, "", 1}, {backups[1].id, "/data", 1},
	    {"unknown", "", TALLY_ENOTFOUND}};

	populate();
	for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
		fix.location = tally_format(
		    "%s/%s%s", location, cases[i].first, cases[i].rest);
		FAILS(fix_resolve(NEWEST), cases[i].answer);
		free(fix.location);
	}
	fix.location = location;
}
END_TEST

/* Store a backup of a cluster that was restored from this one's revision 2. */
static void add_descendant(void)
{
	struct manifest m =
	    fix_take(one, (struct snapshot_order){.cluster = other_cluster});
	struct tally_buf raw;

	store_ancestry_add(&m.ancestry, backups->timeline.cluster, 2, 0);
	tally_buf_init(&raw, SIZE_MAX);
	manifest_encode(&m, tally_bytes("", 0), &raw);
	OK(repo_put(one->repo, &m.timeline, manifest_name(&m).s,
	    tally_buf_bytes(&raw), &fix.msg));
	tally_buf_fini(&raw);
}

START_TEST(related_clusters_are_unambiguous_only_before_their_fork)
{
	populate();
	add_descendant();
	FAILS(fix_resolve(AT_REVISION(2)), 2);
	FAILS(fix_resolve(AT_TIME(backups[2].created_ns)), 2);
	FAILS(fix_resolve(AT_REVISION(3)), TALLY_EINVAL);
	SAYS("restored from ab000000");
	FAILS(fix_resolve(NEWEST), TALLY_EINVAL);
	FAILS(fix_resolve(AT_TIME(fix_base(one).created_ns)), TALLY_ERANGE);
	SAYS("beyond revision 2");
}
END_TEST

START_TEST(a_refusal_describes_the_newest_state_of_each_cluster)
{
	fix_take(one, (struct snapshot_order){.cluster = other_cluster});
	fix_base(one);
	fix_set(one, "a", "1");
	fix_set(one, "b", "2");
	fix_flush(one);
	FAILS(fix_resolve(NEWEST), TALLY_EINVAL);
	SAYS(
	    "--cluster: ab000000000000000000000000000000 (archived to revision 2 at ");
	SAYS("(0 entries at ");
}
END_TEST

START_TEST(a_refusal_lists_only_a_few_clusters)
{
	for (uint8_t i = 1; i <= 4; i++)
		fix_take(
		    one, (struct snapshot_order){
			     .cluster = (uint8_t[STORE_CLUSTER_ID_LEN]){i}});
	FAILS(fix_resolve(NEWEST), TALLY_EINVAL);
	SAYS("4 clusters");
	SAYS("), ...");
}
END_TEST

START_TEST(a_label_of_several_tenants_needs_the_tenant)
{
	struct snapshot_order order = {.label = "part", .tenant = "default"};
	struct repo_query query = NAMED("part");

	fix_set(one, "a", "1");
	fix_take(one, order);
	fix_take(one, order);
	FAILS(fix_resolve(query), 1);
	tfsm_tenant(&one->f, order.tenant = "shop");
	fix_take(one, order);
	FAILS(fix_resolve(query), TALLY_EINVAL);
	SAYS("name the tenant or an ID");
	query.tenant = "default";
	FAILS(fix_resolve(query), 1);
}
END_TEST

START_TEST(a_later_backup_of_an_earlier_revision_is_ambiguous)
{
	populate();
	two->f.now_ns = one->f.now_ns;
	fix_set(two, "a", "after a rollback");
	fix_backup(two);
	FAILS(fix_resolve(NEWEST), TALLY_EINVAL);
	SAYS("the cluster was rolled back");
}
END_TEST

START_TEST(of_two_copies_of_a_backup_the_intact_one_is_chosen)
{
	const struct manifest m =
	    fix_take(one, (struct snapshot_order){.label = "label"});
	struct manifest copies[2] = {m, m};
	struct repo_site sites[2] = {
	    {.repo = one->repo, .catalog = {&copies[0], 1}},
	    {.repo = two->repo, .catalog = {&copies[1], 1}}};
	const struct repo_query queries[] = {
	    NAMED(m.id), NAMED("label"), NEWEST};
	struct repo_choice choice;

	for (size_t corrupt = 0; corrupt < 2; corrupt++) {
		copies[corrupt].status = BACKUP_CORRUPT;
		copies[!corrupt].status = BACKUP_COMPLETE;
		for (size_t i = 0; i < 3; i++) {
			OK(repo_resolve(
			    sites, 2, &queries[i], &choice, &fix.msg));
			ck_assert_uint_eq(choice.site, !corrupt);
		}
	}
}
END_TEST

START_TEST(a_point_under_an_earlier_key_is_refused_with_that_reason)
{
	fix_use_key(FIX_OTHER_SECRET, NULL);
	fix_base(one);
	fix_use_key(FIX_SECRET, NULL);
	fix_set(one, "a", "1");
	fix_base(one);
	FAILS(fix_resolve(AT_REVISION(0)), TALLY_ERANGE);
	SAYS("a part cannot be read: wrong key");
}
END_TEST

int main(void)
{
	const TTest *tests[] = {each_request_gets_its_answer_or_refusal,
	    an_ancestor_is_searched_up_to_the_fork,
	    a_later_base_does_not_hide_the_journal_of_another_key,
	    a_path_can_select_a_backup,
	    related_clusters_are_unambiguous_only_before_their_fork,
	    a_refusal_describes_the_newest_state_of_each_cluster,
	    a_refusal_lists_only_a_few_clusters,
	    a_label_of_several_tenants_needs_the_tenant,
	    a_later_backup_of_an_earlier_revision_is_ambiguous,
	    of_two_copies_of_a_backup_the_intact_one_is_chosen,
	    a_point_under_an_earlier_key_is_refused_with_that_reason};

	return RUN_TESTS_WITHIN("repo_resolve", fix_open, fix_close, tests);
}
