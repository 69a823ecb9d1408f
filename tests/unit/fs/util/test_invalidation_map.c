// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include <errno.h>
#include <pthread.h>
#include <string.h>

#include "base/clock.h"
#include "fs/util/invalidation_map.h"
#include "fs/core/invalidator.h"
#include "fs/core/handle.h"
#include "fs/core/inode.h"
#include "fs/kv/keys.h"
#include "fs/rpc/remote.h"
#include "fs/util/tree.h"

static struct fs fs;
static struct invalidator *feed;
static struct inode *keys;
static const struct caller nobody;

/* A kernel that says which attributes it was told to forget. */
static struct {
	uint64_t ids[64];
	unsigned n;
	int err;
} kernel;

static int on_forget(void *arg, uint64_t id)
{
	(void)arg;
	ck_assert_uint_lt(kernel.n, 64);
	kernel.ids[kernel.n++] = id;
	return kernel.err;
}

static void on_open(void)
{
	const struct tree_row *row = tree_child(tree_root(), "keys");
	struct inode_where where = {
	    .name = "keys", .row = row, .id = tree_id(row)};
	struct remote_opts opts = {.source = "/nowhere"};
	struct tally_errmsg msg;

	memset(&kernel, 0, sizeof(kernel));
	ck_assert_int_eq(remote_new(&opts, &fs.remote, &msg), 0);
	fs.cache = invalidation_map_new();
	fs.inodes = inode_table_new(tree_root(), handle_free_inode);
	feed = invalidator_new(&fs, on_forget, NULL);
	where.parent = inode_get(fs.inodes, INODE_ROOT);
	keys = inode_enter(fs.inodes, &where);
	(void)inode_looked_up(fs.inodes, keys);
	inode_put(fs.inodes, where.parent);
}

static void on_close(void)
{
	inode_put(fs.inodes, keys);
	invalidator_free(feed);
	inode_table_free(fs.inodes);
	invalidation_map_free(fs.cache);
	remote_free(fs.remote);
}

/* --- what is true */

static bool is_true(const char *path, uint64_t revision)
{
	return invalidation_map_is_true(fs.cache, tally_bytes_str(path),
	    revision, tally_clock_mono_ms() + 1);
}

static void note(uint64_t revision, const char *path, bool above)
{
	invalidation_map_note(fs.cache, revision, tally_bytes_str(path), above);
}

START_TEST(without_a_feed_nothing_is_true)
{
	tally_msec before = tally_clock_mono_ms();

	ck_assert(
	    !invalidation_map_is_true(NULL, tally_bytes_str("a"), 100, before));
	ck_assert(!is_true("a", 100));
	invalidation_map_begin(fs.cache, 10);
	ck_assert(is_true("a", 10));
	ck_assert(!is_true("a", 9));
	/* what was asked for before was not watched over */
	ck_assert(!invalidation_map_is_true(
	    fs.cache, tally_bytes_str("a"), 100, before));
	invalidation_map_end(fs.cache);
	ck_assert(!is_true("a", 100));
}
END_TEST

START_TEST(an_answer_is_true_until_its_path_changes)
{
	invalidation_map_begin(fs.cache, 10);
	note(12, "a/b/c", false);
	ck_assert(!is_true("a/b/c", 11));
	ck_assert(is_true("a/b/c", 12));
	ck_assert(is_true("a/b", 11));
	note(13, "a/b/d", true); /* it came or went */
	ck_assert(!is_true("a/b", 12));
	ck_assert(!is_true("a", 12));
	ck_assert(!is_true("", 12));
	ck_assert(is_true("", 13));
	ck_assert(is_true("a/b/c", 12));
	note(11, "a/b/d", true); /* noted late: never back */
	ck_assert(!is_true("a/b/d", 12));
	invalidation_map_raise(fs.cache, 20);
	ck_assert(!is_true("x", 19));
	ck_assert(is_true("x", 20));
}
END_TEST

START_TEST(what_changed_last_is_known_for_each_path)
{
	struct tally_bytes dir = tally_bytes_str("a");
	tally_msec now;

	ck_assert_uint_eq(invalidation_map_last(NULL, dir), 0);
	ck_assert_uint_eq(
	    invalidation_map_last(fs.cache, dir), 0); /* no feed */
	invalidation_map_begin(fs.cache, 10);
	now = tally_clock_mono_ms() + 1;
	ck_assert_uint_eq(invalidation_map_last(fs.cache, dir), 10);
	note(12, "a/b", true);
	ck_assert_uint_eq(invalidation_map_last(fs.cache, dir), 12);
	ck_assert_uint_eq(
	    invalidation_map_last(fs.cache, tally_bytes_str("a/c")), 10);
	ck_assert(!invalidation_map_is_true_but(fs.cache, dir, 11, now, 11));
	ck_assert(invalidation_map_is_true_but(fs.cache, dir, 11, now, 12));
	note(13, "a", false); /* the directory itself */
	ck_assert(!invalidation_map_is_true_but(fs.cache, dir, 12, now, 12));
	ck_assert(invalidation_map_is_true_but(fs.cache, dir, 13, now, 12));
}
END_TEST

static void *on_reach(void *arg)
{
	(void)arg;
	invalidation_map_reach(fs.cache, 5);
	return NULL;
}

static void *on_end(void *arg)
{
	(void)arg;
	invalidation_map_end(fs.cache);
	return NULL;
}

static bool on_interrupted(void *arg)
{
	(void)arg;
	return true;
}

START_TEST(who_waits_is_woken)
{
	struct caller killed = {.interrupted = on_interrupted};
	pthread_t t;

	ck_assert(!invalidation_map_wait(
	    fs.cache, &nobody, 100, 60000)); /* no feed */
	invalidation_map_begin(fs.cache, 1);
	ck_assert(invalidation_map_wait(fs.cache, &nobody, 1, 60000));
	ck_assert(
	    !invalidation_map_wait(fs.cache, &nobody, 2, 1)); /* in vain */
	ck_assert(!invalidation_map_wait(fs.cache, &killed, 2, 60000));
	ck_assert_int_eq(pthread_create(&t, NULL, on_reach, NULL), 0);
	ck_assert(invalidation_map_wait(fs.cache, &nobody, 5, 60000));
	(void)pthread_join(t, NULL);
	ck_assert_int_eq(pthread_create(&t, NULL, on_end, NULL), 0);
	ck_assert(!invalidation_map_wait(fs.cache, &nobody, 6, 60000));
	(void)pthread_join(t, NULL);
}
END_TEST

/* --- what the kernel is told */

static void take(
    enum tally_event_kind kind, uint64_t revision, const char *path)
{
	struct tally_event e = {.kind = kind, .revision = revision};

	e.path = tally_bytes_str(path);
	ck_assert_int_eq(invalidator_take(feed, &e), 0);
}

static void progress(uint64_t revision)
{
	take(TALLY_EVENT_PROGRESS, revision, "");
}

/* An entry that the kernel keeps, as an answer of this revision told it. */
static struct inode *enter(struct inode *dir, const char *name, uint64_t ino,
    enum tally_kind kind, uint64_t revision)
{
	struct inode_where where = {.parent = dir, .name = name, .ino = ino};
	struct tally_attr attr = {.kind = kind, .ino = ino, .revision = 1};
	struct caller_seen seen = {revision, tally_clock_mono_ms() + 1};
	struct inode *n = inode_enter(fs.inodes, &where);

	handle_seen(n, &attr, &seen);
	(void)inode_looked_up(fs.inodes, n);
	ck_assert(handle_tell(&fs, n, &attr));
	return n;
}

static void forgets(const uint64_t *want, unsigned n)
{
	ck_assert_uint_eq(kernel.n, n);
	for (unsigned i = 0; i < n; i++)
		ck_assert_uint_eq(kernel.ids[i], want[i]);
	kernel.n = 0;
}

START_TEST(a_change_is_told_once)
{
	struct tally_attr attr;
	struct inode *n;

	progress(10);
	n = enter(keys, "f", 7, TALLY_KIND_FILE, 11);
	ck_assert(attr_cache_get(&fs, n, &attr));
	take(TALLY_EVENT_SET, 11, "f"); /* the answer was newer */
	take(TALLY_EVENT_SET, 12, "other");
	forgets(NULL, 0);
	take(TALLY_EVENT_SET, 12, "f");
	forgets((const uint64_t[]){7}, 1);
	ck_assert(!attr_cache_get(&fs, n, &attr));
	take(TALLY_EVENT_SET, 13, "f"); /* it keeps nothing now */
	progress(13);
	forgets(NULL, 0);
	/* a late answer is used, but not kept */
	handle_last_attr(n, &attr);
	handle_seen(n, &attr, &(struct caller_seen){12, INT64_MAX});
	ck_assert(!handle_tell(&fs, n, &attr));
	inode_put(fs.inodes, n);
}
END_TEST

START_TEST(who_comes_or_goes_changes_the_directory)
{
	struct inode *a, *b, *n;

	progress(10);
	a = enter(keys, "a", 5, TALLY_KIND_DIR, 10);
	b = enter(a, "b", 6, TALLY_KIND_DIR, 10);
	n = enter(b, "f", 7, TALLY_KIND_FILE, 10);
	take(TALLY_EVENT_DELETE, 11, "a/b/f");
	forgets((const uint64_t[]){7, 6}, 2);
	inode_put(fs.inodes, n);
	inode_put(fs.inodes, b);
	inode_put(fs.inodes, a);
}
END_TEST

START_TEST(a_directory_is_known_when_only_this_mount_made_files_in_it)
{
	struct tally_attr attr;
	struct inode *a;

	progress(10);
	a = enter(keys, "a", 5, TALLY_KIND_DIR, 10);
	note(11, "a/x", true);
	ck_assert(!attr_cache_get(&fs, a, &attr));
	handle_moved(a, 11, 11);
	ck_assert(attr_cache_get(&fs, a, &attr));
	ck_assert_int_eq(attr.mtime_ns, 11);
	handle_moved(a, 12, 12); /* the feed has not told yet */
	ck_assert(attr_cache_get(&fs, a, &attr));
	ck_assert_int_eq(attr.mtime_ns, 12);
	ck_assert_int_eq(attr.ctime_ns, 12);
	take(TALLY_EVENT_SET, 14, "a/x"); /* is none of its business */
	ck_assert(attr_cache_get(&fs, a, &attr));
	take(TALLY_EVENT_DELETE, 15, "a/y");
	ck_assert(!attr_cache_get(&fs, a, &attr));
	handle_moved(a, 16, 16);
	ck_assert(attr_cache_get(&fs, a, &attr));
	take(TALLY_EVENT_ATTR, 17, "a");
	ck_assert(!attr_cache_get(&fs, a, &attr));
	inode_put(fs.inodes, a);
}
END_TEST

START_TEST(who_has_lost_his_name_is_told_about)
{
	struct inode *n;

	progress(10);
	n = enter(keys, "f", 7, TALLY_KIND_FILE, 11);
	inode_put(fs.inodes, enter(keys, "f", 8, TALLY_KIND_FILE, 12));
	forgets(NULL, 0);
	progress(10);
	forgets((const uint64_t[]){7}, 1);
	progress(10);
	forgets(NULL, 0);
	inode_put(fs.inodes, n);
}
END_TEST

START_TEST(a_kernel_that_does_not_know_it_yet_is_told_again)
{
	struct inode *n;

	progress(10);
	n = enter(keys, "f", 7, TALLY_KIND_FILE, 11);
	kernel.err = -ENOENT; /* the answer is on its way */
	take(TALLY_EVENT_SET, 12, "f");
	forgets((const uint64_t[]){7}, 1);
	progress(12);
	forgets((const uint64_t[]){7}, 1);
	kernel.err = 0;
	progress(12);
	forgets((const uint64_t[]){7}, 1);
	progress(12);
	forgets(NULL, 0);
	/* unless the kernel has forgotten it */
	kernel.err = -ENOENT;
	inode_set_stale(fs.inodes, n);
	inode_forget(fs.inodes, 7, 1);
	progress(12);
	forgets((const uint64_t[]){7}, 1);
	progress(12);
	forgets(NULL, 0);
	inode_put(fs.inodes, n);
}
END_TEST

START_TEST(a_renamed_directory_takes_all_with_it)
{
	struct tally_event e = {.kind = TALLY_EVENT_RENAME, .revision = 20};
	struct tally_attr attr;
	struct inode *a, *n;

	progress(10);
	a = enter(keys, "a", 5, TALLY_KIND_DIR, 10);
	n = enter(a, "f", 7, TALLY_KIND_FILE, 10);
	e.from = tally_bytes_str("a");
	e.path = tally_bytes_str("b");
	ck_assert_int_eq(invalidator_take(feed, &e), 0);
	ck_assert_uint_eq(kernel.n, 2);
	ck_assert(!attr_cache_get(&fs, n, &attr));
	inode_put(fs.inodes, n);
	inode_put(fs.inodes, a);
}
END_TEST

/* Somebody has looked at its old name, or its new one, before the feed tells.
 */
START_TEST(so_does_one_that_was_found_moved)
{
	struct tally_event e = {
	    .kind = TALLY_EVENT_RENAME, .revision = 20, .ino = 5};
	struct tally_attr attr;
	struct inode *a, *n;

	progress(10);
	a = enter(keys, "a", 5, TALLY_KIND_DIR, 10);
	n = enter(a, "f", 7, TALLY_KIND_FILE, 10);
	note(15, "a/f", false);
	handle_last_attr(a, &attr);
	ck_assert_ptr_eq(a, keys_enter(&fs, keys, "b", &attr,
				&(struct caller_seen){.revision = 20}));
	inode_put(fs.inodes, a);
	ck_assert(!attr_cache_get(&fs, n, &attr));
	e.from = tally_bytes_str("a");
	e.path = tally_bytes_str("b");
	ck_assert_int_eq(invalidator_take(feed, &e), 0);
	ck_assert_uint_eq(kernel.n, 2);
	inode_put(fs.inodes, n);
	inode_put(fs.inodes, a);
}
END_TEST

START_TEST(a_broken_feed_takes_everything_back)
{
	struct tally_event lost = {.kind = TALLY_EVENT_LOST};
	struct tally_attr attr;
	struct inode *n;

	progress(10);
	n = enter(keys, "f", 7, TALLY_KIND_FILE, 11);
	ck_assert_int_eq(invalidator_take(feed, &lost), TALLY_ERANGE);
	invalidator_break(feed);
	forgets((const uint64_t[]){7}, 1);
	ck_assert(!attr_cache_get(&fs, n, &attr));
	ck_assert(!handle_tell(&fs, n, &attr));
	invalidator_break(feed);
	forgets(NULL, 0);
	inode_put(fs.inodes, n);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {without_a_feed_nothing_is_true,
	    an_answer_is_true_until_its_path_changes,
	    what_changed_last_is_known_for_each_path, who_waits_is_woken,
	    a_change_is_told_once, who_comes_or_goes_changes_the_directory,
	    a_directory_is_known_when_only_this_mount_made_files_in_it,
	    who_has_lost_his_name_is_told_about,
	    a_kernel_that_does_not_know_it_yet_is_told_again,
	    a_renamed_directory_takes_all_with_it,
	    so_does_one_that_was_found_moved,
	    a_broken_feed_takes_everything_back};

	return RUN_TESTS_WITHIN("fs_cache", on_open, on_close, tests);
}
