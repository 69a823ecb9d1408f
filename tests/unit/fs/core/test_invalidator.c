// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "unit/fs/core/fixture.h"

#include <errno.h>
#include <string.h>

#include "fs/core/attr_cache.h"
#include "fs/core/invalidator.h"
#include "fs/core/kernel_attr.h"
#include "fs/util/invalidation_map.h"

enum { DIR_INO = 5, FILE_INO, OTHER_INO, INOS };

static struct fs fs;
static struct invalidator *feed;
static struct inode *dir, *file, *other; /* d, d/f and o */
static int recalls[INOS];
static int recall_result;
static uint64_t pruned;

static int on_invalidate(uint64_t id)
{
	struct inode *n = inode_get(table, id);

	if (n && n->ino < INOS)
		recalls[n->ino]++;
	inode_put(table, n);
	return recall_result;
}

static void on_prune(uint64_t *ids, size_t count)
{
	pruned = ids[count - 1];
}

static void report(enum tally_event_kind kind, uint64_t revision, uint64_t ino,
    const char *path, const char *from)
{
	struct tally_event e = {kind, revision, 2, ino, tally_bytes_str(path),
	    tally_bytes_str(from)};

	ck_assert_int_eq(invalidator_apply(feed, &e), 0);
}

static struct inode *lend(
    struct inode *parent, const char *name, enum tally_kind kind, uint64_t ino)
{
	struct tally_attr attr = {.kind = kind, .ino = ino, .revision = 1};
	struct inode *n = enter(parent, name, kind, ino, 10);

	inode_looked_up(table, n);
	attr_cache_set(&fs, n, &attr,
	    &(struct caller_seen){10, tally_clock_mono_ms() + 1}, false);
	ck_assert(attr_cache_lend(&fs, n, &attr));
	kernel_attr_set_lent(n);
	return n;
}

static bool is_valid(struct inode *n)
{
	struct tally_attr attr;

	return attr_cache_get(&fs, n, &attr);
}

static void begin(void)
{
	table_begin();
	fs = (struct fs){.inodes = table,
	    .cache[SPACE_KEYS] = invalidation_map_new(),
	    .invalidate = on_invalidate,
	    .prune = on_prune};
	feed = invalidator_new(&fs, SPACE_KEYS);
	fs.invalidators[SPACE_KEYS] = feed;
	report(TALLY_EVENT_PROGRESS, 10, 0, "", "");
	dir = lend(keys, "d", TALLY_KIND_DIR, DIR_INO);
	file = lend(dir, "f", TALLY_KIND_FILE, FILE_INO);
	other = lend(keys, "o", TALLY_KIND_FILE, OTHER_INO);
	memset(recalls, 0, sizeof(recalls));
	recall_result = 0;
	pruned = 0;
}

static void end(void)
{
	invalidator_free(feed);
	invalidation_map_free(fs.cache[SPACE_KEYS]);
	inode_table_free(table);
}

START_TEST(a_change_is_recalled_once)
{
	begin();
	report(TALLY_EVENT_SET, 11, FILE_INO, "d/f", "");
	report(TALLY_EVENT_SET, 12, FILE_INO, "d/f", "");
	ck_assert_int_eq(recalls[FILE_INO], 1);
	ck_assert_int_eq(recalls[DIR_INO] + recalls[OTHER_INO], 0);
	ck_assert(!is_valid(file) && is_valid(dir) && is_valid(other));
	end();
}
END_TEST

START_TEST(a_removal_detaches_the_entry_and_changes_its_directory)
{
	begin();
	report(TALLY_EVENT_DELETE, 11, FILE_INO, "d/f", "");
	ck_assert(recalls[FILE_INO] && recalls[DIR_INO] && !recalls[OTHER_INO]);
	ck_assert(inode_is_misnamed(table, file) && !is_valid(dir));
	end();
}
END_TEST

START_TEST(the_kernel_forgets_a_removed_entry_but_not_a_renamed_one)
{
	begin();
	report(TALLY_EVENT_RENAME, 11, OTHER_INO, "p", "o");
	ck_assert_uint_eq(pruned, 0);
	report(TALLY_EVENT_EXPIRE, 12, FILE_INO, "d/f", "");
	ck_assert_uint_eq(pruned, file->id);
	end();
}
END_TEST

START_TEST(an_own_change_of_a_name_keeps_the_directory_valid)
{
	struct tally_attr attr;

	begin();
	attr_cache_touch_dir(dir, 11, 777);
	report(TALLY_EVENT_MKDIR, 11, 99, "d/mine", "");
	ck_assert(attr_cache_get(&fs, dir, &attr));
	ck_assert_int_eq(attr.mtime_ns, 777);
	report(TALLY_EVENT_MKDIR, 12, 100, "d/theirs", "");
	ck_assert(!is_valid(dir));
	end();
}
END_TEST

START_TEST(a_renamed_directory_invalidates_what_is_below_it)
{
	begin();
	report(TALLY_EVENT_RENAME, 11, DIR_INO, "e", "d");
	ck_assert(recalls[FILE_INO] && recalls[DIR_INO]);
	ck_assert(inode_is_misnamed(table, file) && !is_valid(file));
	ck_assert(!inode_is_misnamed(table, other));
	end();
}
END_TEST

START_TEST(an_own_rename_is_not_undone_by_its_event)
{
	begin();
	inode_move(table, file, keys, "g", 11);
	report(TALLY_EVENT_RENAME, 11, FILE_INO, "g", "d/f");
	ck_assert(!inode_is_detached(table, file));
	end();
}
END_TEST

START_TEST(a_recall_is_repeated_if_the_kernel_lacks_the_inode)
{
	begin();
	recall_result = -ENOENT;
	report(TALLY_EVENT_SET, 11, FILE_INO, "d/f", "");
	recall_result = 0;
	report(TALLY_EVENT_PROGRESS, 11, 0, "", "");
	report(TALLY_EVENT_PROGRESS, 11, 0, "", "");
	ck_assert_int_eq(recalls[FILE_INO], 2);
	end();
}
END_TEST

START_TEST(a_disconnect_recalls_everything)
{
	begin();
	invalidator_disconnect(feed, TALLY_ECONN);
	ck_assert(recalls[FILE_INO] && recalls[DIR_INO] && recalls[OTHER_INO]);
	report(TALLY_EVENT_PROGRESS, 20, 0, "", "");
	ck_assert(!is_valid(other) && !inode_is_detached(table, other));
	/* After a gap in the feed, any name may be wrong. */
	invalidator_disconnect(feed, TALLY_ERANGE);
	report(TALLY_EVENT_PROGRESS, 30, 0, "", "");
	ck_assert(inode_is_detached(table, other));
	end();
}
END_TEST

int main(void)
{
	const TTest *tests[] = {a_change_is_recalled_once,
	    a_removal_detaches_the_entry_and_changes_its_directory,
	    the_kernel_forgets_a_removed_entry_but_not_a_renamed_one,
	    an_own_change_of_a_name_keeps_the_directory_valid,
	    a_renamed_directory_invalidates_what_is_below_it,
	    an_own_rename_is_not_undone_by_its_event,
	    a_recall_is_repeated_if_the_kernel_lacks_the_inode,
	    a_disconnect_recalls_everything};

	return RUN_TESTS("fs_invalidator", tests);
}
