// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/http/multipart.h"

#include <stdio.h>

#include "lib/run.h"

/* Forms with a file, in pieces of any length. */

#define TYPE "multipart/form-data; boundary=xYz"
#define PART(head) "--xYz\r\nContent-Disposition: form-data; " head "\r\n\r\n"

#define END "\r\n--xYz--\r\nbehind\r\n--xYz\r\n"

/* Much like the mark, and not it. */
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

START_TEST(a_form_is_read_in_any_pieces)
{
	size_t len = (size_t)snprintf(form, sizeof(form), "%s%s%s%s%s%s%s%s",
	    "before\r\n", PART("name=\"other\""), "no\r\n",
	    PART("name=\"key\""), "a/b\r\n",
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

START_TEST(what_is_no_form_is_refused)
{
	static const char odd[] = "--xYzz";

	ck_assert(!multipart_init(&f, tally_bytes_str("application/json")));
	ck_assert(!multipart_init(&f, tally_bytes_str("multipart/form-data")));
	ck_assert(!multipart_init(&f, tally_bytes(NULL, 0)));
	ck_assert_int_eq(feed(odd, sizeof(odd) - 1, 3), 0); /* not yet */
	ck_assert_int_eq(
	    multipart_feed(&f, tally_bytes_str("z"), on_file, NULL),
	    TALLY_EINVAL);
	multipart_fini(&f);
	tally_buf_fini(&file);
	/* a key that is longer than any */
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

int main(void)
{
	const TTest *const tests[] = {
	    a_form_is_read_in_any_pieces, what_is_no_form_is_refused};

	return RUN_TESTS("form", tests);
}
