// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include "daemon/blob/directory.h"

enum { OWNERS = 4, NODES = 3, CASES = OWNERS * NODES * 2 * 2 };

static struct blob_directory_facts facts(unsigned i)
{
	return (struct blob_directory_facts){.owner = i % OWNERS,
	    .node = i / OWNERS % NODES,
	    .has_chunks = i / OWNERS / NODES % 2,
	    .was_volume = i / OWNERS / NODES / 2};
}

START_TEST(chunks_of_another_cluster_are_refused)
{
	for (unsigned i = 0; i < CASES; i++) {
		const struct blob_directory_facts f = facts(i);
		const bool is_other = f.owner == BLOB_OWNER_OTHER ||
				      (f.owner == BLOB_OWNER_FORMER &&
					  f.node != BLOB_NODE_ESTABLISHED) ||
				      (f.owner == BLOB_OWNER_NONE &&
					  f.node == BLOB_NODE_FOUNDING);

		if (f.has_chunks)
			ck_assert_int_eq(
			    blob_directory_decide(&f) == BLOB_DIRECTORY_FOREIGN,
			    is_other);
	}
}
END_TEST

START_TEST(a_mount_point_is_not_claimed)
{
	for (unsigned i = 0; i < CASES; i++) {
		const struct blob_directory_facts f = facts(i);

		if (f.owner == BLOB_OWNER_NONE && !f.has_chunks)
			ck_assert_int_eq(blob_directory_decide(&f),
			    f.was_volume ? BLOB_DIRECTORY_DETACHED
					 : BLOB_DIRECTORY_FREE);
		ck_assert_int_eq(
		    blob_directory_decide(&f) == BLOB_DIRECTORY_OWNED,
		    f.owner == BLOB_OWNER_SELF);
	}
}
END_TEST

int main(void)
{
	const TTest *tests[] = {chunks_of_another_cluster_are_refused,
	    a_mount_point_is_not_claimed};

	return RUN_TESTS("blob_directory", tests);
}
