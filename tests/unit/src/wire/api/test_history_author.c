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

/* node is as history_claim_encode leaves it. */
#define CLAIMING(change, node)                                                 \
	claiming(change, tally_bytes(node, sizeof(node) - 1))

static struct history_change claiming(
    struct history_change c, struct tally_bytes node)
{
	c.author.node = node;
	return c;
}

START_TEST(the_text_is_one_word_that_matches)
{
	check_text(by(0, "root", false), "root@n1");
	check_text(by(1001, "", false), "1001@n1");
	check_text(by(1001, "a@corp", false), "a@corp@n1");
	check_text(CLAIMING(by(65534, "192.0.2.7", false), "\0"), "192.0.2.7");
	check_text(by(0, "ci job\n%", true), "key:ci%20job%0A%25");
	check_text(by(0, "", true), "key:0102030405060708");
	check_text(
	    CLAIMING(by(0, "a/b@c", true), "n1\0\7\0\0\0d@e"), "d@e@a%2Fb%40c");
	check_text(
	    CLAIMING(by(0, "", true), "n1\0\7\0\0\0"), "7@0102030405060708");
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

	ck_assert(matches(c, "ci job") && matches(c, "key:ci job"));
	ck_assert(matches(c, "0102030405060708"));
	ck_assert(!matches(c, "user:ci job") && !matches(c, "0"));
}
END_TEST

START_TEST(a_claimed_user_is_a_person_on_the_keys_host)
{
	const struct history_change key = by(0, "ops", true);
	const struct history_change c = CLAIMING(key, "n1\0\7\0\0\0a@b");
	const struct history_change other = CLAIMING(key, "n1\0\7\0\0\0bob");
	const struct history_change unnamed = CLAIMING(key, "n2\0\7\0\0\0");

	check_text(c, "a@b@ops");
	check_text(CLAIMING(key, "n2\0\7\0\0\0a@b"), "a@b@ops");
	check_text(unnamed, "7@ops");
	ck_assert(matches(c, "ops") && matches(c, "key:ops"));
	ck_assert(matches(c, "7@ops") && matches(c, "7@0102030405060708"));
	ck_assert(
	    matches(c, "a@b") && matches(c, "user:a@b") && matches(c, "7"));
	ck_assert(!matches(c, "key:a@b") && !matches(c, "user:ops"));
	ck_assert(!matches(c, "bob@ops") && !matches(c, "a@b@ci"));
	ck_assert(!matches(c, "a@b@n1") && !matches(key, "0@ops"));
	ck_assert(history_claims_agree(&c.author, &unnamed.author));
	ck_assert(!history_claims_agree(&c.author, &other.author));
}
END_TEST

START_TEST(sudo_adds_the_person_and_hides_no_user)
{
	const struct history_change key = by(0, "ops", true);
	const struct history_change root = CLAIMING(key, "n1\0\0\0\0\0root");
	const struct history_change c = CLAIMING(key, "n1\0\0\0\0\0root\0ann");
	const struct history_change local =
	    CLAIMING(by(7, "app", false), "n1\0\7\0\0\0\0ann");

	check_text(c, "ann@ops/root");
	check_text(local, "ann@n1/app");
	ck_assert(
	    matches(c, "ann") && matches(c, "ann@ops") && matches(c, "ops"));
	ck_assert(matches(c, "root") && matches(local, "user:7"));
	ck_assert(matches(local, "app@n1") && !matches(local, "app@n1/app"));
	ck_assert(!matches(c, "root@ops") && !matches(c, "ann@ops/app"));
	ck_assert(!matches(root, "ann@ops/root") && !matches(local, "ann@ops"));
	ck_assert(!history_claims_agree(&c.author, &root.author));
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
	    a_claimed_user_is_a_person_on_the_keys_host,
	    sudo_adds_the_person_and_hides_no_user, expiry_is_not_a_user};

	return RUN_TESTS("history_author", tests);
}
