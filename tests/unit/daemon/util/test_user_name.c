// SPDX-License-Identifier: Apache-2.0
/* Authors that were recorded before the name service had responded. */
#include <config.h>

#include "lib/run.h"

#include "daemon/util/user_name.h"
#include "wire/api/history_author.h"

static bool finds(const char *pattern, uint32_t uid, const char *name)
{
	const struct history_change c = {.kind = HISTORY_PUT,
	    .author = {.uid = uid,
		.name = tally_bytes_str(name),
		.node = tally_bytes_str("n1")}};
	struct tally_errmsg msg;
	struct tally_buf wide;
	bool is_found;

	tally_buf_init(&wide, SIZE_MAX);
	ck_assert(!user_name_widen(tally_bytes_str(pattern), &wide, &msg));
	is_found = history_author_matches(&c, tally_buf_bytes(&wide));
	tally_buf_fini(&wide);
	return is_found;
}

START_TEST(a_name_also_finds_changes_that_have_only_the_number)
{
	ck_assert(finds("root", 0, "") && finds("user:root@n1", 0, ""));
	ck_assert(finds("root", 0, "root") && finds("", 1, ""));
	ck_assert(!finds("root", 1, "") && !finds("root@n2", 0, ""));
	ck_assert(!finds("root", 0, "toor") && !finds("key:root", 0, ""));
	ck_assert(!finds("no-such-user", 0, ""));
}
END_TEST

int main(void)
{
	const TTest *tests[] = {
	    a_name_also_finds_changes_that_have_only_the_number};

	return RUN_TESTS("user_name", tests);
}
