// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"
#include "base/json_writer.h"

#include <math.h>

#include "base/text.h"
#include "wire/api/json.h"

static struct tally_buf buf;
static struct json_writer w;

static void setup(void)
{
	tally_buf_init(&buf, 4096);
	json_init(&w, &buf);
}

static void teardown(void)
{
	tally_buf_fini(&buf);
}

static void expect(const char *text)
{
	ck_assert_int_eq(json_finish(&w), 0);
	tally_buf_u8(&buf, 0);
	ck_assert_str_eq((const char *)buf.p, text);
}

START_TEST(containers_nest_and_get_commas)
{
	json_object(&w, NULL);
	json_array(&w, "a");
	json_end(&w);
	json_object(&w, "b");
	json_splice(&w, tally_bytes_str("{}"));
	json_splice(&w, tally_bytes_str("{\"x\":1,\"y\":2}"));
	json_raw(&w, "z", tally_bytes_str("[3]"));
	json_end(&w);
	json_array(&w, "c");
	json_bool(&w, NULL, true);
	json_newline(&w);
	json_str(&w, NULL, NULL);
	json_object(&w, NULL);
	expect(
	    "{\"a\":[],\"b\":{\"x\":1,\"y\":2,\"z\":[3]},\"c\":[true,\nnull,{}"
	    "]}");
}
END_TEST

START_TEST(lines_get_no_commas_and_draining_loses_none)
{
	json_array(&w, NULL);
	json_u64(&w, NULL, 1);
	tally_buf_reset(&buf);
	json_u64(&w, NULL, 2);
	ck_assert_int_eq(json_finish_line(&w), 0);
	json_object(&w, NULL);
	expect(",2]\n{}");
}
END_TEST

START_TEST(numbers_are_exact)
{
	json_array(&w, NULL);
	json_u64(&w, NULL, 0);
	json_u64(&w, NULL, UINT64_MAX);
	json_i64(&w, NULL, INT64_MIN);
	json_u64_str(&w, NULL, UINT64_MAX);
	json_i64_str(&w, NULL, INT64_MIN);
	json_double(&w, NULL, 1.26, 1);
	json_double(&w, NULL, NAN, 1);
	expect("[0,18446744073709551615,-9223372036854775808,"
	       "\"18446744073709551615\",\"-9223372036854775808\",1.3,null]");
}
END_TEST

START_TEST(strings_and_keys_are_escaped)
{
	json_object(&w, NULL);
	json_str(&w, "\"", "\\\n\x01\x7f\xc2\x9b\xc2\xa0\xff\xe2\x82");
	json_strf(&w, "f", "%d%s", 1, "\"");
	json_time(&w, "t", NS_PER_MS);
	expect("{\"\\\"\":\"\\\\\\n\\u0001\\u007f\\u009b\xc2\xa0"
	       "\\ufffd\\ufffd\\ufffd\",\"f\":\"1\\\"\","
	       "\"t\":\"1970-01-01T00:00:00.001Z\"}");
}
END_TEST

START_TEST(control_characters_use_short_escapes)
{
	json_text(
	    &w, NULL, tally_bytes("a\"b\\c\n\r\t\b\f\x01\x7f\0 \xc3\xbc/", 17));
	expect("\"a\\\"b\\\\c\\n\\r\\t\\b\\f\\u0001\\u007f\\u0000 "
	       "\xc3\xbc/\"");
}
END_TEST

START_TEST(bytes_lose_nothing)
{
	json_object(&w, NULL);
	json_bytes(&w, "a", tally_bytes(NULL, 0));
	json_bytes(&w, "b", tally_bytes("\0", 1));
	json_bytes(&w, "e", tally_bytes_str("a/b"));
	json_bytes(&w, "f", tally_bytes("\xff\0", 2));
	json_hex(&w, "c", tally_bytes("\x0f\xa0", 2));
	json_array(&w, "d");
	json_bytes(&w, NULL, tally_bytes_str("\xff"));
	expect("{\"a\":\"\",\"b_base64\":\"AA==\",\"e\":\"a/b\","
	       "\"f_base64\":\"/wA=\",\"c\":\"0fa0\","
	       "\"d\":[{\"base64\":\"/w==\"}]}");
}
END_TEST

START_RANDOM_TEST(any_bytes_give_valid_json, 1)
{
	uint64_t seed = run_seed();

	for (int i = 0; i < 20000; i++) {
		const uint64_t noise = run_rand(&seed);
		struct tally_bytes text;

		tally_buf_reset(&buf);
		json_text(&w, NULL, tally_bytes(&noise, sizeof(noise)));
		text = tally_buf_bytes(&buf);
		RUN_MUST(tally_utf8_valid(text));
		RUN_MUST(tally_json_take(&text, NULL) && !text.len);
	}
}
END_TEST

START_TEST(the_limit_is_reported_at_the_end)
{
	tally_buf_init(&buf, 5);
	json_array(&w, NULL);
	json_u64(&w, NULL, 1234);
	ck_assert_int_eq(json_finish(&w), TALLY_ETOOBIG);
	ck_assert_uint_eq(buf.len, 5);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {containers_nest_and_get_commas,
	    lines_get_no_commas_and_draining_loses_none, numbers_are_exact,
	    strings_and_keys_are_escaped, control_characters_use_short_escapes,
	    bytes_lose_nothing, any_bytes_give_valid_json,
	    the_limit_is_reported_at_the_end};

	return RUN_TESTS_WITHIN("json_writer", setup, teardown, tests);
}
