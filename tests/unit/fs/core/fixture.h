/* SPDX-License-Identifier: Apache-2.0
 *
 * A mount without a kernel or a daemon.
 */
#ifndef TALLY_TESTS_UNIT_FS_CORE_FIXTURE_H
#define TALLY_TESTS_UNIT_FS_CORE_FIXTURE_H

#include "lib/run.h"

#include "fs/core/inode.h"
#include "fs/util/tree.h"

static struct inode_table *table;
static struct inode *keys;

static const struct inode_ops *select_no_ops(const struct inode *n)
{
	static const struct inode_ops none;

	(void)n;
	return &none;
}

static void table_begin(void)
{
	struct inode_where w = {
	    .name = "keys", .row = tree_child(tree_root(), "keys")};

	table = inode_table_new(select_no_ops);
	w.parent = inode_get(table, INODE_ROOT);
	keys = inode_enter(table, &w);
	inode_put(table, w.parent);
}

static struct inode *enter(struct inode *dir, const char *name,
    enum tally_kind kind, uint64_t ino, uint64_t revision)
{
	return inode_enter(table, &(struct inode_where){.parent = dir,
				      .name = name,
				      .kind = kind,
				      .ino = ino,
				      .revision = revision});
}

#endif
