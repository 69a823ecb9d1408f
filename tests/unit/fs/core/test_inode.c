// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "unit/fs/core/fixture.h"

#include <stdio.h>
#include <string.h>

#include "fs/core/content_cache.h"

static struct inode *file(struct inode *dir, const char *name, uint64_t ino)
{
	return enter(dir, name, TALLY_KIND_FILE, ino, 1);
}

static struct inode *directory(
    struct inode *dir, const char *name, uint64_t ino)
{
	return enter(dir, name, TALLY_KIND_DIR, ino, 1);
}

static void expect_address(
    struct inode *n, enum inode_route route, uint64_t at, const char *path)
{
	struct remote_at found;

	ck_assert_int_eq(inode_address(table, n, NULL, route, &found), 0);
	ck_assert_uint_eq(found.at, at);
	ck_assert_str_eq(found.path, path);
}

START_TEST(an_inode_lives_while_it_is_referenced)
{
	struct inode *d, *f;
	uint64_t id;

	table_begin();
	d = directory(keys, "d", 5);
	f = file(d, "f", 6);
	id = inode_node_id(f, 3);
	ck_assert_uint_eq(inode_view(id), 3);
	inode_looked_up(table, f);
	inode_put(table, f);
	inode_put(table, d);
	ck_assert_uint_eq(inode_count(table), 4);
	inode_forget(table, id, 99);
	inode_forget(table, id, 1);
	ck_assert_uint_eq(inode_count(table), 2);
	ck_assert_ptr_null(inode_get(table, 5));
	inode_table_free(table);
}
END_TEST

START_TEST(many_inodes_are_found_and_freed)
{
	char name[16];

	table_begin();
	for (unsigned i = 10; i < 5000; i++) {
		(void)snprintf(name, sizeof(name), "%u", i);
		ck_assert_ptr_nonnull(file(keys, name, i));
	}
	for (unsigned i = 10; i < 5000; i++) {
		struct inode *n = inode_by_ino(table, i);

		(void)snprintf(name, sizeof(name), "%u", i);
		ck_assert_ptr_eq(inode_child(table, keys, name), n);
		for (int refs = 0; refs < 3; refs++)
			inode_put(table, n);
	}
	ck_assert_uint_eq(inode_count(table), 2);
	inode_table_free(table);
}
END_TEST

START_TEST(addresses_follow_renames)
{
	struct inode *d, *implicit, *f;
	struct remote_at at;
	bool exact;

	table_begin();
	d = directory(keys, "d", 5);
	implicit = directory(d, "i", INODE_IMPLICIT + 1);
	f = file(implicit, "f", 6);
	expect_address(f, INODE_BY_NUMBER, 6, "");
	expect_address(f, INODE_BY_LAST_NAME, 5, "i/f");
	expect_address(implicit, INODE_BY_NUMBER, 5, "i");
	inode_move(table, d, keys, "e", 2);
	expect_address(f, INODE_BY_PATH, 0, "e/i/f");
	ck_assert_ptr_eq(inode_nearest(table, SPACE_KEYS,
			     tally_bytes_str("e/i/x/y"), &exact),
	    implicit);
	ck_assert(!exact);
	ck_assert(!inode_detach(table, d, 2));
	ck_assert(inode_detach(table, d, 3));
	ck_assert_int_eq(
	    inode_address(table, f, NULL, INODE_BY_PATH, &at), TALLY_ESTALE);
	expect_address(f, INODE_BY_NUMBER, 6, "");
	inode_table_free(table);
}
END_TEST

START_TEST(paths_have_a_limit)
{
	char name[TALLY_NAME_MAX + 1] = "";
	struct remote_at at;
	struct inode *d;

	table_begin();
	memset(name, 'x', TALLY_NAME_MAX);
	d = directory(keys, name, 5);
	name[TALLY_PATH_MAX - TALLY_NAME_MAX] = '\0';
	ck_assert_int_eq(inode_address(table, d, name, INODE_BY_PATH, &at),
	    TALLY_ENAMETOOLONG);
	ck_assert_int_eq(
	    inode_address(table, d, name + 1, INODE_BY_PATH, &at), 0);
	ck_assert_uint_eq(strlen(at.path), TALLY_PATH_MAX);
	inode_table_free(table);
}
END_TEST

START_TEST(an_outdated_response_changes_no_name)
{
	struct inode *old, *new;

	table_begin();
	old = file(keys, "f", 5);
	new = enter(keys, "f", TALLY_KIND_FILE, 6, 3);
	ck_assert(inode_is_detached(table, old));
	ck_assert_ptr_null(enter(keys, "f", TALLY_KIND_FILE, 5, 2));
	ck_assert_ptr_null(enter(keys, "g", TALLY_KIND_FILE, 6, 2));
	ck_assert_ptr_eq(inode_child(table, keys, "f"), new);
	inode_table_free(table);
}
END_TEST

START_TEST(an_outdated_lookup_is_refused_once)
{
	struct inode *d, *f;

	table_begin();
	d = directory(keys, "d", 5);
	f = file(directory(d, "unmoved", 7), "f", 6);
	ck_assert(!inode_is_misnamed(table, f));
	ck_assert(inode_detach(table, d, 2));
	ck_assert(inode_is_misnamed(table, f));
	inode_refuse(table, f);
	ck_assert(!inode_is_misnamed(table, f));
	ck_assert(!inode_is_contended(table, "unmoved"));
	ck_assert(inode_is_contended(table, "f"));
	inode_record_lookup(table, d, "d", true);
	ck_assert(!inode_is_misnamed(table, f));
	inode_record_lookup(table, d, "other", false);
	ck_assert(inode_is_misnamed(table, f));
	inode_table_free(table);
}
END_TEST

START_TEST(a_refusal_extends_to_the_requests_in_progress)
{
	struct inode *d, *f, *twin;
	uint64_t start;

	table_begin();
	d = directory(keys, "d", 5);
	f = file(d, "f", 6);
	inode_looked_up(table, f);
	start = inode_corrections(table);
	ck_assert(inode_detach(table, d, 0));
	inode_refuse(table, f);
	ck_assert(inode_was_corrected(table, f, start));

	twin = directory(directory(keys, "attic", 7), "d", 5);
	ck_assert_ptr_eq(file(twin, "f", 6), f);
	ck_assert(inode_was_corrected(table, f, start));
	ck_assert(!inode_was_corrected(table, f, inode_corrections(table)));
	inode_table_free(table);
}
END_TEST

START_TEST(directories_moved_into_each_other_form_no_cycle)
{
	struct inode *a, *b;

	table_begin();
	a = directory(keys, "a", 5);
	b = directory(a, "b", 6);
	inode_move(table, a, b, "a", 2);
	ck_assert(inode_is_detached(table, b));
	ck_assert_ptr_eq(enter(keys, "b", TALLY_KIND_DIR, 6, 2), b);
	expect_address(a, INODE_BY_PATH, 0, "b/a");
	inode_table_free(table);
}
END_TEST

START_TEST(a_directory_has_an_inode_in_each_parent)
{
	struct inode *a, *b, *twin;

	table_begin();
	a = directory(keys, "a", 5);
	b = directory(a, "b", 6);
	twin = enter(keys, "b", TALLY_KIND_DIR, 6, 3);
	ck_assert_uint_ne(twin->id, b->id);
	ck_assert_uint_eq(inode_st_ino(twin), inode_st_ino(b));
	ck_assert(inode_is_detached(table, b));
	ck_assert_ptr_null(enter(a, "b", TALLY_KIND_DIR, 6, 2));
	ck_assert_ptr_eq(enter(a, "c", TALLY_KIND_DIR, 6, 4), b);
	ck_assert(inode_is_detached(table, twin));
	/* The kernel has moved it, although newer information exists. */
	inode_move(table, b, keys, "d", 3);
	ck_assert_ptr_eq(b->parent, keys);
	ck_assert(inode_is_detached(table, b));
	inode_table_free(table);
}
END_TEST

START_TEST(a_directory_that_becomes_explicit_keeps_its_identity)
{
	struct inode *d;

	table_begin();
	d = directory(keys, "d", INODE_IMPLICIT + 1);
	ck_assert_ptr_eq(enter(keys, "d", TALLY_KIND_DIR, 5, 2), d);
	ck_assert_uint_eq(inode_st_ino(d), INODE_IMPLICIT + 1);
	expect_address(d, INODE_BY_NUMBER, 5, "");
	inode_table_free(table);
}
END_TEST

static void count(const struct inode *n, void *arg)
{
	(void)n;
	++*(int *)arg;
}

START_TEST(a_pending_file_keeps_its_name_until_it_is_stored)
{
	struct inode_where w = {.name = "f",
	    .kind = TALLY_KIND_FILE,
	    .ino = 9,
	    .ino_seed = 1,
	    .is_created = true};
	struct inode *f;
	int pending = 0;

	table_begin();
	w.parent = keys;
	f = inode_enter(table, &w);
	ck_assert_ptr_null(file(keys, "f", 5));
	expect_address(f, INODE_BY_NUMBER, 0, "f");
	inode_each_pending(table, keys, count, &pending);
	ck_assert_int_eq(inode_begin_io(&(struct caller){0}, f), 0);
	inode_set_ino(table, f, 9);
	inode_end_io(f);
	inode_each_pending(table, keys, count, &pending);
	ck_assert_int_eq(pending, 1);
	expect_address(f, INODE_BY_NUMBER, 9, "");
	inode_table_free(table);
}
END_TEST

START_TEST(an_unshared_name_always_gets_a_new_inode)
{
	struct inode_where w = {.name = "README",
	    .row = tree_child(tree_root(), "README"),
	    .is_unshared = true};
	struct inode *first;

	table_begin();
	w.parent = keys->parent;
	first = inode_enter(table, &w);
	ck_assert_uint_eq(first->id, tree_id(w.row));
	ck_assert_ptr_ne(inode_enter(table, &w), first);
	inode_table_free(table);
}
END_TEST

START_TEST(a_rollback_lets_inode_numbers_be_reused)
{
	struct inode *d, *f, *other;

	table_begin();
	d = enter(keys, "d", TALLY_KIND_DIR, 5, 100);
	f = enter(d, "f", TALLY_KIND_FILE, 6, 100);
	inode_table_forget_numbers(table);
	ck_assert(f->is_obsolete);
	expect_address(d, INODE_BY_NUMBER, 0, "d");
	other = file(d, "f", 6);
	ck_assert_ptr_ne(other, f);
	ck_assert_uint_ne(other->id, f->id);
	ck_assert_ptr_eq(directory(keys, "d", 3), d);
	inode_table_free(table);
}
END_TEST

START_TEST(the_content_cache_evicts_the_least_recently_used)
{
	struct shared_buf *buf =
	    shared_buf_copy(tally_bytes_str("x"), &(struct tally_attr){0});
	struct content_cache *k;
	struct inode *n[3];

	table_begin();
	k = content_cache_new(table, 2 * (CONTENT_CACHE_OVERHEAD + 1));
	for (unsigned i = 0; i < 3; i++) {
		n[i] = file(keys, &"abc"[i], 5 + i);
		content_cache_put(k, n[i], buf);
		inode_put(table, n[i]);
		ck_assert_ptr_eq(content_cache_get(k, n[0]), buf);
		shared_buf_unref(buf);
	}
	ck_assert_ptr_null(inode_by_ino(table, 6));
	ck_assert_uint_eq(inode_count(table), 4);
	content_cache_free(k);
	ck_assert_uint_eq(inode_count(table), 2);
	ck_assert_uint_eq(buf->refs, 1);
	shared_buf_unref(buf);
	inode_table_free(table);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {an_inode_lives_while_it_is_referenced,
	    many_inodes_are_found_and_freed, addresses_follow_renames,
	    paths_have_a_limit, an_outdated_response_changes_no_name,
	    an_outdated_lookup_is_refused_once,
	    a_refusal_extends_to_the_requests_in_progress,
	    a_directory_has_an_inode_in_each_parent,
	    directories_moved_into_each_other_form_no_cycle,
	    a_directory_that_becomes_explicit_keeps_its_identity,
	    a_pending_file_keeps_its_name_until_it_is_stored,
	    an_unshared_name_always_gets_a_new_inode,
	    a_rollback_lets_inode_numbers_be_reused,
	    the_content_cache_evicts_the_least_recently_used};

	return RUN_TESTS("fs_inode", tests);
}
