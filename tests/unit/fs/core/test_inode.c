// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include <stdio.h>
#include <string.h>

#include "fs/core/inode.h"
#include "fs/util/tree.h"
#include "wire/path.h"

static struct inode_table *t;
static struct inode *keys;
static unsigned freed;

static void on_free(struct inode *n)
{
	(void)n;
	freed++;
}

static struct inode *enter(struct inode *dir, const char *name, uint64_t ino)
{
	struct inode_where where = {.parent = dir, .name = name, .ino = ino};

	return inode_enter(t, &where);
}

/* A table with keys in it, which has one reference and one lookup. */
static void table_open(void)
{
	const struct tree_row *row = tree_child(tree_root(), "keys");
	struct inode_where where = {
	    .name = "keys", .row = row, .id = tree_id(row)};

	freed = 0;
	t = inode_table_new(tree_root(), on_free);
	where.parent = inode_get(t, INODE_ROOT);
	keys = inode_enter(t, &where);
	inode_looked_up(t, keys);
	inode_put(t, where.parent);
	ck_assert_uint_eq(keys->id, tree_id(row));
}

static void table_close(void)
{
	inode_put(t, keys);
	inode_table_free(t);
}

static void has_path(const struct inode *n, const char *want)
{
	struct tally_buf path;

	tally_buf_init(&path, 1000);
	ck_assert_int_eq(inode_path(t, n, NULL, &path), 0);
	tally_buf_u8(&path, 0);
	ck_assert_str_eq((const char *)path.p, want);
	tally_buf_fini(&path);
}

static void has_no_path(const struct inode *n)
{
	struct tally_buf path;

	tally_buf_init(&path, 1000);
	ck_assert_int_eq(inode_path(t, n, NULL, &path), TALLY_ESTALE);
	tally_buf_fini(&path);
}

START_TEST(numbers_are_the_daemons_where_they_can_be)
{
	struct inode *a, *b, *c;

	table_open();
	a = enter(keys, "a", 16);
	ck_assert_uint_eq(a->id, 16);
	b = enter(keys, "b", INODE_ROOT);
	ck_assert_uint_ge(b->id, INODE_DYNAMIC);
	c = enter(keys, "c", 0);
	ck_assert_uint_ge(c->id, INODE_DYNAMIC);
	ck_assert_uint_ne(b->id, c->id);
	ck_assert_ptr_eq(inode_get(t, 16), a);
	inode_put(t, a);
	ck_assert_ptr_null(inode_get(t, 4711));
	inode_put(t, a);
	inode_put(t, b);
	inode_put(t, c);
	table_close();
}
END_TEST

START_TEST(nobody_goes_before_everybody_let_go)
{
	struct inode *d, *f;

	table_open();
	d = enter(keys, "d", 10);
	f = enter(d, "f", 11);
	inode_looked_up(t, f);
	inode_looked_up(t, f);
	inode_put(t, d); /* its child keeps it */
	inode_put(t, f);
	ck_assert_uint_eq(freed, 0);
	inode_forget(t, 11, 1);
	ck_assert_uint_eq(freed, 0);
	has_path(f, "d/f");
	inode_forget(t, 11, 1);
	ck_assert_uint_eq(freed, 2); /* and the directory with it */
	ck_assert_ptr_null(inode_get(t, 10));
	inode_forget(t, 11, 1); /* what we do not know is no harm */
	ck_assert_uint_eq(inode_count(t), 2);
	table_close();
}
END_TEST

START_TEST(forget_of_more_than_was_told_is_no_harm)
{
	struct inode *f;

	table_open();
	f = enter(keys, "f", 11);
	inode_looked_up(t, f);
	inode_forget(t, 11, 99);
	ck_assert_uint_eq(freed, 0);
	inode_put(t, f);
	ck_assert_uint_eq(freed, 1);
	table_close();
}
END_TEST

START_TEST(paths_follow_renames)
{
	struct inode *a, *b, *f;

	table_open();
	a = enter(keys, "a", 10);
	b = enter(keys, "b", 11);
	f = enter(a, "f", 12);
	has_path(f, "a/f");
	inode_move(t, keys, "a", b, "c");
	has_path(f, "b/c/f");
	has_path(a, "b/c");
	inode_move(t, a, "f", keys, "g");
	has_path(f, "g");
	ck_assert_ptr_null(inode_child(t, a, "f"));
	inode_move(t, keys, "not known", keys, "g"); /* it lost its name */
	has_no_path(f);
	ck_assert(inode_is_gone(t, f));
	inode_put(t, a);
	inode_put(t, b);
	inode_put(t, f);
	table_close();
}
END_TEST

/* Others turned a/b round to b/a, and we look into b first. */
START_TEST(directories_change_places)
{
	struct inode *a, *b, *in;

	table_open();
	a = enter(keys, "a", 10);
	b = enter(a, "b", 11);
	in = enter(b, "in", 12);
	ck_assert_ptr_eq(enter(b, "a", 10), a);
	has_no_path(a); /* until b is found */
	ck_assert_ptr_eq(enter(keys, "b", 11), b);
	has_path(a, "b/a");
	has_path(in, "b/in");
	ck_assert_ptr_eq(enter(b, "b", 11), b); /* nonsense is no harm */
	has_path(b, "b");
	inode_put(t, a);
	inode_put(t, a);
	inode_put(t, b);
	inode_put(t, b);
	inode_put(t, b);
	inode_put(t, in);
	ck_assert_uint_eq(freed, 3);
	table_close();
}
END_TEST

START_TEST(who_is_replaced_is_gone)
{
	struct inode *old, *new, *in;

	table_open();
	old = enter(keys, "x", 10);
	in = enter(old, "in", 12);
	new = enter(keys, "x", 11);
	ck_assert(inode_is_gone(t, old));
	has_no_path(old);
	has_no_path(in); /* and what lies below */
	has_path(new, "x");
	/* found again under another name: only moved */
	ck_assert_ptr_eq(enter(keys, "y", 10), old);
	has_path(in, "y/in");
	inode_unlinked(t, keys, "x");
	has_no_path(new);
	inode_put(t, old);
	inode_put(t, old);
	inode_put(t, new);
	inode_put(t, in);
	table_close();
}
END_TEST

START_TEST(a_pending_entry_settles)
{
	struct inode *p, *again;

	table_open();
	p = enter(keys, "new", 0);
	ck_assert_ptr_eq(inode_child(t, keys, "new"), p);
	ck_assert_ptr_eq(enter(keys, "new", 0), p); /* created twice */
	inode_settle(t, p, 77);
	ck_assert_uint_eq(inode_ino(t, p), 77);
	again = enter(keys, "new", 77);
	ck_assert_ptr_eq(again, p); /* one node id for good */
	inode_settle(t, p, 78);
	ck_assert_uint_eq(inode_ino(t, p), 77);
	for (int i = 0; i < 4; i++)
		inode_put(t, p);
	ck_assert_uint_eq(freed, 1);
	ck_assert_ptr_null(inode_child(t, keys, "new"));
	table_close();
}
END_TEST

START_TEST(pending_entries_keep_their_directories)
{
	struct inode *a, *b, *p, *q;

	table_open();
	a = enter(keys, "a", 10);
	b = enter(a, "b", 11);
	p = enter(b, "p", 0);
	q = enter(a, "q", 0);
	ck_assert(inode_has_pending(t, keys));
	ck_assert(inode_has_pending(t, a));
	ck_assert(inode_has_pending(t, b));
	ck_assert(!inode_has_pending(t, p)); /* itself does not count */
	inode_settle(t, q, 13);
	ck_assert(inode_has_pending(t, a)); /* by p */
	inode_move(t, b, "p", keys, "p");
	ck_assert(!inode_has_pending(t, a));
	ck_assert(inode_has_pending(t, keys));
	inode_move(t, keys, "p", b, "p");
	inode_unlinked(t, b, "p");
	ck_assert(!inode_has_pending(t, keys));
	inode_put(t, p);
	p = enter(b, "p", 0);
	inode_unlinked(t, a, "b"); /* with all that lies below */
	ck_assert(inode_has_pending(t, b));
	ck_assert(!inode_has_pending(t, a));
	inode_put(t, p);
	ck_assert(!inode_has_pending(t, b));
	inode_put(t, a);
	inode_put(t, b);
	inode_put(t, q);
	table_close();
}
END_TEST

START_TEST(unshared_names_have_an_inode_for_each_user)
{
	const struct tree_row *ctl = tree_child(tree_root(), "ctl");
	struct inode_where where = {
	    .name = "cas", .row = tree_child(ctl, "cas"), .unshared = true};
	struct inode *root, *a, *b, *c;

	table_open();
	root = inode_get(t, INODE_ROOT);
	where.parent = root;
	where.id = tree_id(where.row);
	a = inode_enter(t, &where);
	b = inode_enter(t, &where);
	ck_assert_ptr_eq(a, b); /* nobody has it open */
	inode_opened(t, a, true);
	c = inode_enter(t, &where);
	ck_assert_ptr_ne(a, c);
	ck_assert_uint_ne(a->id, c->id);
	inode_opened(t, a, false);
	inode_put(t, a);
	inode_put(t, b);
	inode_put(t, c);
	inode_put(t, root);
	table_close();
}
END_TEST

START_TEST(paths_have_a_limit)
{
	char name[TALLY_NAME_MAX + 1];
	struct tally_buf path;
	struct inode *d, *e;

	table_open();
	memset(name, 'n', sizeof(name) - 1);
	name[sizeof(name) - 1] = '\0';
	d = enter(keys, name, 10);
	tally_buf_init(&path, TALLY_PATH_MAX + 256);
	name[TALLY_PATH_MAX - TALLY_NAME_MAX - 1] = '\0';
	ck_assert_int_eq(inode_path(t, d, name, &path), 0);
	ck_assert_uint_eq(path.len, TALLY_PATH_MAX);
	tally_buf_reset(&path);
	e = enter(d, name, 11);
	ck_assert_int_eq(inode_path(t, e, "x", &path), TALLY_ENAMETOOLONG);
	tally_buf_fini(&path);
	inode_put(t, d);
	inode_put(t, e);
	table_close();
}
END_TEST

static void on_each(struct inode *n, void *arg)
{
	(void)n;
	++*(unsigned *)arg;
}

START_TEST(many_are_found_and_freed)
{
	enum { MANY = 5000 };
	static struct inode *all[MANY];
	unsigned seen = 0;
	char name[16];

	table_open();
	for (unsigned i = 0; i < MANY; i++) {
		(void)snprintf(name, sizeof(name), "n%u", i);
		all[i] = enter(keys, name, 1000 + i);
	}
	ck_assert_uint_eq(inode_count(t), MANY + 2);
	for (unsigned i = 0; i < MANY; i++) {
		(void)snprintf(name, sizeof(name), "n%u", i);
		ck_assert_ptr_eq(inode_child(t, keys, name), all[i]);
		ck_assert_ptr_eq(inode_get(t, 1000 + i), all[i]);
		inode_put(t, all[i]);
		inode_put(t, all[i]);
	}
	inode_each(t, on_each, &seen);
	ck_assert_uint_eq(seen, MANY + 2);
	for (unsigned i = 0; i < MANY; i++)
		inode_put(t, all[i]);
	ck_assert_uint_eq(freed, MANY);
	table_close();
}
END_TEST

START_TEST(rows_of_the_tree_are_found)
{
	const struct tree_row *dir = tree_child(tree_root(), "cluster");
	const struct tree_row *row;
	struct tally_buf readme;
	size_t at = 0;
	int n = 0;

	ck_assert_ptr_nonnull(dir);
	ck_assert(tree_is_dir(dir));
	ck_assert_ptr_null(tree_child(tree_root(), "nothing"));
	ck_assert_ptr_null(tree_child(tree_root(), "*"));
	ck_assert_ptr_null(tree_child(dir, "role"));
	dir = tree_child(tree_child(dir, "members"), "17");
	ck_assert(tree_is_any(dir));
	ck_assert_str_eq(tree_name(tree_child(dir, "role")), "role");
	tally_buf_init(&readme, 1 << 20);
	tree_readme(&readme);
	tally_buf_u8(&readme, 0);
	while ((row = tree_next(tree_root(), &at))) {
		n++;
		ck_assert_ptr_nonnull(
		    strstr((const char *)readme.p, row->path));
		ck_assert_ptr_eq(tree_child(tree_root(), tree_name(row)), row);
	}
	ck_assert_int_eq(n, 14);
	tally_buf_fini(&readme);
}
END_TEST

START_TEST(a_directory_that_becomes_explicit_is_the_same)
{
	struct inode_where where = {.name = "d", .ino = 70, .is_dir = true};
	struct inode *d, *again;

	table_open();
	where.parent = keys;
	d = enter(keys, "d", INODE_IMPLICIT + 5);
	again = inode_enter(t, &where);
	ck_assert_ptr_eq(again, d);
	ck_assert_uint_eq(inode_ino(t, d), 70);
	inode_put(t, again);
	inode_explicit(t, d, 71); /* it has its number for good */
	ck_assert_uint_eq(inode_ino(t, d), 70);
	inode_put(t, d);
	/* what is no directory is something else */
	d = enter(keys, "e", INODE_IMPLICIT + 6);
	again = enter(keys, "e", 72);
	ck_assert_ptr_ne(again, d);
	ck_assert(inode_is_gone(t, d));
	inode_put(t, again);
	inode_put(t, d);
	table_close();
}
END_TEST

START_TEST(a_pending_name_outlives_an_answer_from_before)
{
	struct inode_where where = {.name = "f"};
	struct inode *old, *n, *again;
	struct tally_buf path;
	uint64_t dir = 1;

	table_open();
	where.parent = keys;
	old = enter(keys, "f", 7);
	inode_unlinked(t, keys, "f");
	n = inode_enter(t, &where); /* created here, not yet written */
	where.ino = 7;
	where.answered = true;
	again = inode_enter(t, &where);
	ck_assert_ptr_eq(again, n);
	ck_assert(!inode_is_gone(t, n));
	ck_assert(inode_is_gone(t, old));
	/* who has lost the name still knows it */
	has_no_path(old);
	tally_buf_init(&path, 100);
	ck_assert_int_eq(inode_last_path(t, old, &dir, &path), 0);
	ck_assert_uint_eq(dir, 0); /* of keys nobody need know it */
	ck_assert_uint_eq(path.len, 1);
	ck_assert_uint_eq(path.p[0], 'f');
	tally_buf_fini(&path);
	inode_put(t, again);
	inode_put(t, n);
	inode_put(t, old);
	table_close();
}
END_TEST

/* Also when who has looked in between has found them at their new names. */
START_TEST(exchanged_once_is_exchanged)
{
	struct inode *a, *d, *f;

	table_open();
	a = enter(keys, "a", 16);
	d = enter(keys, "d", 17);
	f = enter(d, "f", 18);
	inode_exchange(t, a, keys, "a", f, d, "f");
	has_path(a, "d/f");
	has_path(f, "a");
	inode_put(t, enter(keys, "a", 16));
	inode_exchange(t, f, keys, "a", a, d, "f");
	has_path(a, "a");
	has_path(f, "d/f");
	inode_exchange(t, NULL, keys, "b", a, keys, "a");
	has_path(a, "b");
	inode_put(t, f);
	inode_put(t, d);
	inode_put(t, a);
	table_close();
}
END_TEST

START_TEST(the_nearest_of_a_path_is_found)
{
	struct inode *a, *n;
	bool is_it;

	table_open();
	a = enter(keys, "a", 5);
	n = inode_nearest(t, tally_bytes_str("a"), &is_it);
	ck_assert_ptr_eq(n, a);
	ck_assert(is_it);
	inode_put(t, n);
	n = inode_nearest(t, tally_bytes_str("a/b/c"), &is_it);
	ck_assert_ptr_eq(n, a);
	ck_assert(!is_it);
	inode_put(t, n);
	n = inode_nearest(t, tally_bytes_str("b"), &is_it);
	ck_assert_ptr_eq(n, keys);
	ck_assert(!is_it);
	inode_put(t, n);
	n = inode_nearest(t, tally_bytes_str(""), &is_it);
	ck_assert_ptr_eq(n, keys);
	ck_assert(is_it);
	inode_put(t, n);
	inode_put(t, a);
	table_close();
}
END_TEST

START_TEST(of_two_with_one_number_the_right_one_moves)
{
	struct inode_where where = {.name = "a", .ino = 20, .unshared = true};
	struct inode *reads, *writes;

	table_open();
	where.parent = keys;
	reads = inode_enter(t, &where);
	inode_opened(t, reads, true);
	writes = inode_enter(t, &where);
	ck_assert_ptr_ne(writes, reads);
	inode_set_gone(t, writes);
	inode_rename(t, writes, keys, "b");
	has_path(writes, "b");
	has_no_path(reads);
	inode_opened(t, reads, false);
	inode_put(t, reads);
	inode_put(t, writes);
	table_close();
}
END_TEST

int main(void)
{
	const TTest *tests[] = {numbers_are_the_daemons_where_they_can_be,
	    nobody_goes_before_everybody_let_go,
	    forget_of_more_than_was_told_is_no_harm, paths_follow_renames,
	    directories_change_places, who_is_replaced_is_gone,
	    a_pending_entry_settles, pending_entries_keep_their_directories,
	    unshared_names_have_an_inode_for_each_user, paths_have_a_limit,
	    a_directory_that_becomes_explicit_is_the_same,
	    many_are_found_and_freed, rows_of_the_tree_are_found,
	    a_pending_name_outlives_an_answer_from_before,
	    exchanged_once_is_exchanged, the_nearest_of_a_path_is_found,
	    of_two_with_one_number_the_right_one_moves};

	return RUN_TESTS("fs_inode", tests);
}
