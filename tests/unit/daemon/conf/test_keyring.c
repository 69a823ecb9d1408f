// SPDX-License-Identifier: Apache-2.0
/* The keyring, and its precedence over the configured secret. */
#include <config.h>

#include "daemon/conf/keyring.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"
#include "lib/run.h"

static char *dir;
static struct tally_errmsg msg;

static void on_open(void)
{
	dir = run_tmpdir();
}

static void on_close(void)
{
	run_rmtree(dir);
	free(dir);
}

static struct keyring_state numbered(unsigned n)
{
	struct keyring_state s = {.generation = n};
	char *text = tally_format("%032u", n);

	ck_assert_int_eq(
	    keyring_set_secret(&s, tally_bytes_str(text), &msg), 0);
	free(text);
	return s;
}

/* Load with secret number n in the configuration. */
static int load(unsigned n, struct keyring **out)
{
	const struct keyring_state s = numbered(n);

	return keyring_load(
	    &(struct secret_opts){.text = s.text, .file = "", .data_dir = dir},
	    out, &msg);
}

static void expect(unsigned configured, unsigned current)
{
	const struct keyring_state s = numbered(current);
	struct keyring *k;

	ck_assert_int_eq(load(configured, &k), 0);
	ck_assert_mem_eq(k->state.key, s.key, SECRET_LEN);
	keyring_free(k);
}

static void rotate(unsigned configured, unsigned first, unsigned last)
{
	struct keyring *k;

	ck_assert_int_eq(load(configured, &k), 0);
	for (unsigned n = first; n <= last; n++) {
		const struct keyring_state s = numbered(n);

		ck_assert_int_eq(keyring_update(k, &s, &msg), 0);
	}
	keyring_free(k);
}

START_TEST(only_a_replaced_secret_is_overridden)
{
	rotate(1, 2, 3);
	expect(1, 3);
	expect(2, 3);
	expect(3, 3);
	expect(9, 9);
}
END_TEST

START_TEST(the_configured_secret_is_never_forgotten)
{
	rotate(1, 2, KEYRING_HISTORY_MAX + 3);
	expect(1, KEYRING_HISTORY_MAX + 3);
}
END_TEST

START_TEST(a_replaced_secret_cannot_return)
{
	const struct keyring_state first = numbered(1), second = numbered(2);
	struct keyring *k;

	rotate(1, 2, 2);
	/* Not even from a member that has not been given the next one yet. */
	ck_assert_int_eq(load(9, &k), 0);
	ck_assert_int_eq(keyring_update(k, &first, &msg), TALLY_EINVAL);
	ck_assert_int_eq(keyring_update(k, &second, &msg), TALLY_EINVAL);
	keyring_free(k);
}
END_TEST

START_TEST(a_corrupt_file_does_not_revive_the_old_secret)
{
	char *path = tally_format("%s/keyring", dir);
	char *published = tally_format("%s/secret", dir);
	struct keyring *k;

	rotate(1, 2, 2);
	for (off_t len = 60; len >= 0; len -= 20) {
		ck_assert_int_eq(truncate(path, len), 0);
		expect(1, 2);
	}
	ck_assert_int_eq(unlink(published), 0);
	ck_assert_int_eq(load(1, &k), TALLY_ECORRUPT);
	free(published);
	free(path);
}
END_TEST

START_TEST(a_lost_secret_is_restored_from_the_keyring)
{
	const struct secret_opts opts = {
	    .text = "", .file = "", .data_dir = dir};
	char *published = tally_format("%s/secret", dir);
	const struct keyring_state s = numbered(2);
	struct keyring *k;
	uint8_t *key;

	rotate(1, 2, 2);
	ck_assert_int_eq(truncate(published, 3), 0);
	ck_assert_int_eq(keyring_load(&opts, &k, &msg), 0);
	ck_assert_mem_eq(k->state.key, s.key, SECRET_LEN);
	ck_assert_int_eq(secret_load(&opts, &key, &msg), 0);
	ck_assert_mem_eq(key, s.key, SECRET_LEN);
	secret_free(key);
	keyring_free(k);
	free(published);
}
END_TEST

START_TEST(the_golden_state_is_reproduced)
{
	struct tally_buf golden, again;
	struct keyring_state s;

	tally_buf_init(&golden, KEYRING_BYTES_MAX);
	tally_buf_init(&again, KEYRING_BYTES_MAX);
	ck_assert_int_eq(
	    tally_file_get(TEST_DATA "/keyring-1.bin", &golden, &msg), 0);
	ck_assert_int_eq(keyring_state_decode(tally_buf_bytes(&golden), &s), 0);
	ck_assert(s.is_emergency && s.nold == 1 && s.recipients[1] == 2);
	keyring_state_encode(&s, &again);
	ck_assert(
	    tally_bytes_eq(tally_buf_bytes(&golden), tally_buf_bytes(&again)));
	tally_buf_fini(&golden);
	tally_buf_fini(&again);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {only_a_replaced_secret_is_overridden,
	    the_configured_secret_is_never_forgotten,
	    a_replaced_secret_cannot_return,
	    a_corrupt_file_does_not_revive_the_old_secret,
	    a_lost_secret_is_restored_from_the_keyring,
	    the_golden_state_is_reproduced};

	return RUN_TESTS_WITHIN("keyring", on_open, on_close, tests);
}
