// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/http/multipart.h"

#include <stdio.h>

#include "lib/run.h"

/* Tests of the multipart/form-data parser. */

#define TYPE "multipart/form-data; boundary=xYz"
#define PART(head) "--xYz\r\nContent-Disposition: form-data; " head "\r\n\r\n"

#define END "\r\n--xYz--\r\nepilogue\r\n--xYz\r\n"

/* Near misses of the delimiter. */
static const char content[] = "\r\n--xY\r\n\r\n--xy\r\n-";
static char form[512];
static struct tally_buf file;
static struct multipart f;

static void on_file(struct tally_bytes part, void *arg)
{
	(void)arg;
	tally_buf_put(&file, part.p, part.len);
}

static int feed(const char *text, size_t len, size_t piece)
{
	int err = 0;

	tally_buf_init(&file, 1000);
	RUN_MUST(multipart_init(&f, tally_bytes_str(TYPE)));
	for (size_t at = 0; !err && at < len; at += piece)
		err = multipart_feed(&f,
		    tally_bytes(text + at, len - at < piece ? len - at : piece),
		    on_file, NULL);
	return err;
}

START_TEST(form_parses_in_any_split)
{
	size_t len = (size_t)snprintf(form, sizeof(form), "%s%s%s%s%s%s",
	    "before\r\n", PART("name=\"key\""), "a/b\r\n",
	    PART("name=\"blob\"; filename=\"key\""), content, END);

	for (size_t piece = 1; piece <= len; piece++) {
		ck_assert_int_eq(feed(form, len, piece), 0);
		ck_assert_int_eq(f.state, MULTIPART_END);
		ck_assert(f.has_file);
		ck_assert(tally_bytes_eq(
		    tally_buf_bytes(&f.key), tally_bytes_str("a/b")));
		ck_assert(tally_bytes_eq(
		    tally_buf_bytes(&file), tally_bytes_str(content)));
		multipart_fini(&f);
		tally_buf_fini(&file);
	}
}
END_TEST

START_TEST(malformed_form_is_refused)
{
	static const char odd[] = "--xYzz";

	ck_assert(!multipart_init(&f, tally_bytes_str("application/json")));
	ck_assert(multipart_init(&f, tally_bytes_str("multipart/form-data")));
	ck_assert_int_eq(
	    multipart_feed(&f, tally_bytes_str("x"), on_file, NULL),
	    TALLY_EINVAL);
	multipart_fini(&f);
	ck_assert(!multipart_init(&f, tally_bytes(NULL, 0)));
	ck_assert_int_eq(feed(odd, sizeof(odd) - 1, 3), 0); /* incomplete */
	ck_assert_int_eq(
	    multipart_feed(&f, tally_bytes_str("z"), on_file, NULL),
	    TALLY_EINVAL);
	multipart_fini(&f);
	tally_buf_fini(&file);
	/* An overlong key. */
	ck_assert_int_eq(
	    feed(PART("name=\"key\""), sizeof(PART("name=\"key\"")) - 1, 1000),
	    0);
	for (int i = 0; i < TALLY_PATH_MAX; i++)
		(void)!multipart_feed(&f, tally_bytes_str("k"), on_file, NULL);
	ck_assert_int_eq(
	    multipart_feed(&f, tally_bytes_str("0123456789"), on_file, NULL),
	    TALLY_EINVAL);
	multipart_fini(&f);
	tally_buf_fini(&file);
}
END_TEST

START_TEST(surplus_fields_are_refused)
{
	static const char *const rows[][2] = {
	    {PART("name=blob"), "\"blob\" is a second file"},
	    {PART("filename=\"a name=key\"; name=f"), "\"f\" is a second file"},
	    {PART("name=\"key\""), "\"key\" is repeated"},
	    {PART("name=\"ttl\""), "\"ttl\" is unknown"},
	    {PART("x=y"), "has no name"},
	};

	for (size_t i = 0; i < sizeof(rows) / sizeof(*rows); i++) {
		(void)snprintf(form, sizeof(form), "%sk\r\n%s1\r\n%s2" END,
		    PART("name=key"), PART("name=blob"), rows[i][0]);
		ck_assert_int_eq(feed(form, strlen(form), 7), TALLY_EINVAL);
		ck_assert_ptr_nonnull(strstr(f.error.text, rows[i][1]));
		ck_assert_uint_eq(file.len, 1);
		multipart_fini(&f);
		tally_buf_fini(&file);
	}
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {form_parses_in_any_split,
	    malformed_form_is_refused, surplus_fields_are_refused};

	return RUN_TESTS("form", tests);
}
