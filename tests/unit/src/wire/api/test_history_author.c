// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include "wire/replication/cmd.h"
#include "wire/api/history_author.h"

static struct history_change by(uint32_t uid, const char *name, bool is_key)
{
	return (struct history_change){.kind = HISTORY_PUT,
	    .command = CMD_SET,
	    .author = {.uid = uid,
		.key_id = tally_bytes_str(is_key ? "\1\2\3\4\5\6\7\10" : ""),
		.name = tally_bytes_str(name),
		.node = tally_bytes_str("n1")}};
}

static bool matches(struct history_change c, const char *pattern)
{
	return history_author_matches(&c, tally_bytes_str(pattern));
}

static void check_text(struct history_change c, const char *want)
{
	struct tally_buf b;

	tally_buf_init(&b, 1024);
	history_author_format(&c, &b);
	tally_buf_u8(&b, 0);
	ck_assert_str_eq((char *)b.p, want);
	ck_assert(matches(c, want));
	tally_buf_fini(&b);
}

START_TEST(the_text_is_one_word_that_matches)
{
	check_text(by(0, "root", false), "root@n1");
	check_text(by(1001, "", false), "1001@n1");
	check_text(by(1001, "a@corp", false), "a@corp@n1");
	check_text(by(0, "ci job\n%", true), "key:ci%20job%0A%25@n1");
	check_text(by(0, "", true), "key:0102030405060708@n1");
}
END_TEST

START_TEST(a_user_matches_by_name_number_and_node)
{
	const struct history_change c = by(1001, "a@corp", false);

	ck_assert(matches(c, "") && matches(c, "a@corp") && matches(c, "1001"));
	ck_assert(matches(c, "user:a@corp") && matches(c, "1001@n1"));
	ck_assert(!matches(c, "a") && !matches(c, "100") && !matches(c, "@n1"));
	ck_assert(!matches(c, "a@corp@n2") && !matches(c, "key:a@corp"));
	ck_assert(!matches(by(1, "", false), "user:"));
}
END_TEST

START_TEST(a_key_is_not_the_user_who_presents_it)
{
	const struct history_change c = by(0, "ci job", true);

	ck_assert(matches(c, "ci job") && matches(c, "key:ci job@n1"));
	ck_assert(matches(c, "0102030405060708"));
	ck_assert(!matches(c, "user:ci job") && !matches(c, "0"));
}
END_TEST

START_TEST(a_claimed_user_does_not_replace_the_key)
{
	struct history_change c = by(0, "ops", true), unnamed = c, other = c;

	c.author.node = tally_bytes("n1\0\7\0\0\0a@b", 10);
	other.author.node = tally_bytes("n1\0\7\0\0\0bob", 10);
	unnamed.author.node = tally_bytes(c.author.node.p, 7);
	check_text(c, "key:ops@n1/a@b");
	check_text(unnamed, "key:ops@n1/7");
	ck_assert(matches(c, "ops") && matches(c, "key:ops@n1"));
	ck_assert(matches(c, "ops/a@b") && matches(c, "key:ops/7"));
	ck_assert(matches(c, "a@b") && matches(c, "a@b@n1") && matches(c, "7"));
	ck_assert(!matches(c, "key:a@b") && !matches(c, "user:a@b"));
	ck_assert(!matches(c, "ops/bob") && !matches(c, "ci/a@b"));
	ck_assert(!matches(by(0, "ops", true), "ops/0"));
	ck_assert(history_claims_agree(&c.author, &unnamed.author));
	ck_assert(!history_claims_agree(&c.author, &other.author));
}
END_TEST

START_TEST(expiry_is_not_a_user)
{
	const struct history_change c = {
	    .kind = HISTORY_DELETE, .command = CMD_EXPIRE};

	check_text(c, "expiry");
	ck_assert(!matches(c, "0") && !matches(c, "root"));
	ck_assert(!matches(by(7, "expiry", false), "expiry"));
	ck_assert(matches(by(7, "expiry", false), "user:expiry"));
}
END_TEST

int main(void)
{
	const TTest *tests[] = {the_text_is_one_word_that_matches,
	    a_user_matches_by_name_number_and_node,
	    a_key_is_not_the_user_who_presents_it,
	    a_claimed_user_does_not_replace_the_key, expiry_is_not_a_user};

	return RUN_TESTS("history_author", tests);
}
