// SPDX-License-Identifier: Apache-2.0
/* Tests of keys and sealed messages. */
#include <config.h>

#include "lib/fail.h"
#include "lib/run.h"

#include <stdlib.h>
#include <string.h>

#include "base/file.h"
#include "base/mem.h"
#include "repo/envelope.h"

#define SECRET "0123456789abcdef0123456789abcdef"

enum { SEGMENT = 64 << 10, TAG = 17, LIMIT = 1 << 20 };

static int try_load(
    const char *text, bool is_passphrase, struct crypt_key **out)
{
	char *dir = run_tmpdir(), *path = tally_format("%s/key", dir);
	int rc;

	ck_assert_int_eq(tally_file_put(dir, "key", tally_bytes_str(text)), 0);
	rc = crypt_key_load(is_passphrase ? NULL : path,
	    is_passphrase ? path : NULL, out, NULL);
	run_rmtree(dir);
	free(path);
	free(dir);
	return rc;
}

static struct crypt_key *load(const char *text, bool is_passphrase)
{
	struct crypt_key *key;

	ck_assert_int_eq(try_load(text, is_passphrase, &key), 0);
	return key;
}

static void seal(struct crypt_key *key, size_t len, struct tally_buf *out)
{
	uint8_t *plain = tally_alloc(len + 1);

	for (size_t i = 0; i < len; i++)
		plain[i] = (uint8_t)(i % 251);
	tally_buf_init(out, LIMIT);
	ck_assert_int_eq(
	    crypt_seal(key, "name", tally_bytes(plain, len), out, NULL), 0);
	ck_assert_uint_eq(out->len, crypt_sealed_size(len));
	free(plain);
}

/* Return the length of the contents, or the error. */
static long unseal(
    struct crypt_key *key, const char *context, const uint8_t *p, size_t len)
{
	struct tally_buf plain;
	long rc;

	tally_buf_init(&plain, LIMIT);
	rc = crypt_open(key, context, tally_bytes(p, len), &plain, NULL);
	ck_assert(rc == 0 || plain.len == 0);
	for (size_t i = 0; i < plain.len; i++)
		if (plain.p[i] != i % 251)
			ck_abort_msg("byte %zu differs", i);
	rc = rc ? rc : (long)plain.len;
	tally_buf_fini(&plain);
	return rc;
}

START_TEST(messages_of_any_length_round_trip)
{
	const size_t lengths[] = {
	    0, 1, SEGMENT - 1, SEGMENT, SEGMENT + 1, 3 * SEGMENT};
	struct crypt_key *a = load(SECRET, false),
			 *b = load(SECRET "\n", false);
	struct tally_buf m;

	for (size_t i = 0; i < sizeof(lengths) / sizeof(*lengths); i++) {
		seal(a, lengths[i], &m);
		ck_assert_int_eq(
		    unseal(b, "name", m.p, m.len), (long)lengths[i]);
		tally_buf_fini(&m);
	}
	crypt_key_free(a);
	crypt_key_free(b);
}
END_TEST

START_TEST(modified_messages_are_refused)
{
	struct crypt_key *key = load(SECRET, false);
	struct tally_buf m;

	seal(key, 40, &m);
	ck_assert_int_eq(unseal(key, "other", m.p, m.len), TALLY_ECORRUPT);
	for (size_t i = 0; i < m.len; i++) {
		ck_assert_int_lt(unseal(key, "name", m.p, i), 0);
		m.p[i] ^= 1;
		ck_assert_int_lt(unseal(key, "name", m.p, m.len), 0);
		m.p[i] ^= 1;
	}
	tally_buf_fini(&m);
	seal(key, SEGMENT, &m);
	ck_assert_int_eq(unseal(key, "name", m.p, m.len - TAG), TALLY_ECORRUPT);
	tally_buf_fini(&m);
	crypt_key_free(key);
}
END_TEST

START_TEST(a_wrong_key_differs_from_corruption)
{
	struct crypt_key *key = load("correct horse", true),
			 *same = load("correct horse\n", true);
	struct crypt_key *wrong = load("correct house", true),
			 *file = load(SECRET, false);
	struct tally_buf m;

	seal(key, 10, &m);
	ck_assert_int_eq(unseal(same, "name", m.p, m.len), 10);
	ck_assert_int_eq(unseal(wrong, "name", m.p, m.len), TALLY_EAUTH);
	ck_assert_int_eq(unseal(file, "name", m.p, m.len), TALLY_EAUTH);
	ck_assert_int_eq(unseal(NULL, "name", m.p, m.len), TALLY_EAUTH);
	tally_buf_fini(&m);
	crypt_key_free(key);
	crypt_key_free(same);
	crypt_key_free(wrong);
	crypt_key_free(file);
}
END_TEST

START_TEST(short_secrets_are_refused)
{
	struct crypt_key *key;

	ck_assert_int_eq(try_load("", false, &key), TALLY_EINVAL);
	ck_assert_int_eq(
	    try_load("not enough entropy", false, &key), TALLY_EINVAL);
	ck_assert_int_eq(try_load("1234567\n", true, &key), TALLY_EINVAL);
	ck_assert_int_eq(crypt_key_load("a", "b", &key, NULL), TALLY_EINVAL);
	ck_assert_int_eq(crypt_key_load("", NULL, &key, NULL), 0);
	ck_assert_ptr_null(key);
}
END_TEST

START_TEST(only_trailing_newlines_of_a_key_file_are_ignored)
{
	struct crypt_key *key = load(SECRET, false),
			 *same = load(SECRET "\r\n", false),
			 *other = load(SECRET " \n", false);
	struct tally_buf sealed;

	seal(key, 10, &sealed);
	ck_assert_int_eq(unseal(same, "name", sealed.p, sealed.len), 10);
	ck_assert_int_eq(
	    unseal(other, "name", sealed.p, sealed.len), TALLY_EAUTH);
	tally_buf_fini(&sealed);
	crypt_key_free(key);
	crypt_key_free(same);
	crypt_key_free(other);
}
END_TEST

START_TEST(invalid_combinations_of_key_files_are_refused)
{
	struct crypt_key *key;

	ck_assert_int_eq(crypt_key_load("a", "b", &key, NULL), TALLY_EINVAL);
	ck_assert_int_eq(
	    crypt_key_load("/dev/null/a", "", &key, NULL), TALLY_ENOTDIR);
	ck_assert_int_eq(crypt_key_load("", "", &key, NULL), 0);
	ck_assert_ptr_null(key);
	ck_assert_int_eq(crypt_key_add_old(NULL, NULL, NULL), 0);
	ck_assert_int_eq(crypt_key_add_old(NULL, "", NULL), 0);
	ck_assert_int_eq(crypt_key_add_old(NULL, "a", NULL), TALLY_EINVAL);
}
END_TEST

START_TEST(an_old_key_is_either_added_or_its_failure_is_reported)
{
	char *dir = run_tmpdir(), *files = tally_format("%s/a:%s/b", dir, dir);
	struct fail_loop loop = {.kinds = FAIL_ALLOC};
	struct crypt_key *old = load(SECRET "a", false);
	struct tally_buf sealed;

	seal(old, 10, &sealed);
	ck_assert_int_eq(
	    tally_file_put(dir, "a", tally_bytes_str(SECRET "a")), 0);
	ck_assert_int_eq(
	    tally_file_put(dir, "b", tally_bytes_str("passphrase")), 0);
	while (fail_next(&loop)) {
		struct crypt_key *key = load(SECRET, false);
		int err;

		fail_begin(&loop);
		err = crypt_key_add_old(key, files, NULL);
		(void)fail_end(&loop);
		ck_assert_int_eq(err, loop.call ? TALLY_ENOMEM : 0);
		ck_assert(
		    err || unseal(key, "name", sealed.p, sealed.len) == 10);
		crypt_key_free(key);
	}
	tally_buf_fini(&sealed);
	crypt_key_free(old);
	run_rmtree(dir);
	free(files);
	free(dir);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {messages_of_any_length_round_trip,
	    modified_messages_are_refused, a_wrong_key_differs_from_corruption,
	    short_secrets_are_refused,
	    only_trailing_newlines_of_a_key_file_are_ignored,
	    invalid_combinations_of_key_files_are_refused,
	    an_old_key_is_either_added_or_its_failure_is_reported};

	return RUN_TESTS("crypt", tests);
}
