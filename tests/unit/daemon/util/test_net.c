// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"
#include "daemon/util/net.h"

#include <string.h>

static bool has(const char *list, const char *address)
{
	uint8_t a[NET_LEN];

	ck_assert(net_parse(tally_bytes_str(address), a));
	return net_list_has(list, a);
}

START_TEST(ranges_match_addresses)
{
	static const char list[] =
	    "10.0.0.0/8,192.0.2.7,192.0.2.128/25,fd00::/9";

	ck_assert(has(list, "10.255.0.1"));
	ck_assert(!has(list, "11.0.0.0"));
	ck_assert(has(list, "192.0.2.7"));
	ck_assert(!has(list, "192.0.2.8"));
	ck_assert(!has(list, "192.0.2.127"));
	ck_assert(has(list, "192.0.2.255"));
	ck_assert(has(list, "fd7f::1"));
	ck_assert(!has(list, "fd80::1"));
	ck_assert(has(list, "::ffff:10.1.2.3")); /* the same as 10.1.2.3 */
	ck_assert(!has("", "10.1.2.3"));
	ck_assert(has("0.0.0.0/0", "203.0.113.1"));
	ck_assert(!has("0.0.0.0/0", "2001:db8::1"));
	ck_assert(has("::/0", "203.0.113.1"));
}
END_TEST

START_TEST(malformed_lists_are_refused)
{
	static const char *const odd[] = {"10.0.0.0/33", "10.0.0/8", "::/129",
	    "a", "10.0.0.1/", "10.0.0.1/1x", "10.0.0.1/0008", "10.0.0.1 ",
	    "10.0.0.1,,10.0.0.2", "/8", ",",
	    "1111111111111111111111111111111111111111111111111111111111111111"};

	ck_assert(net_list_ok(""));
	ck_assert(net_list_ok("127.0.0.1,::1"));
	ck_assert(net_list_ok("::ffff:10.0.0.0/104"));
	for (size_t i = 0; i < sizeof(odd) / sizeof(odd[0]); i++)
		ck_assert_msg(!net_list_ok(odd[i]), "%s", odd[i]);
}
END_TEST

START_TEST(addresses_are_formatted)
{
	static const char *const texts[] = {"192.0.2.7", "2001:db8::1", "::"};
	char text[NET_TEXT_MAX];
	uint8_t a[NET_LEN];

	for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++) {
		ck_assert(net_parse(tally_bytes_str(texts[i]), a));
		net_text(a, text);
		ck_assert_str_eq(text, texts[i]);
	}
}
END_TEST

int main(void)
{
	const TTest *tests[] = {ranges_match_addresses,
	    malformed_lists_are_refused, addresses_are_formatted};

	return RUN_TESTS("net", tests);
}
