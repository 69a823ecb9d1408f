// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include <string.h>

#include "daemon/recovery/remote.h"

#define NAME "20261121T113200Z-000001/corrupt"

static int round_trip(int op, const char *name, const char *golden)
{
	struct backup_remote r = {.op = (enum backup_remote_op)op,
	    .offset = 5,
	    .length = 7,
	    .data = tally_bytes_str("data")};
	struct backup_remote again;
	struct tally_buf b;
	int err;

	memcpy(r.name, name, strlen(name) + 1);
	tally_buf_init(&b, 1000);
	backup_remote_encode(&r, &b);
	if (golden)
		run_golden(golden, b.p, b.len);
	err = backup_remote_decode(tally_buf_bytes(&b), &again);
	ck_assert(err || (again.op == r.op && again.offset == 5 &&
			     again.length == 7 && !strcmp(again.name, name) &&
			     tally_bytes_eq(again.data, r.data)));
	tally_buf_fini(&b);
	return err;
}

START_TEST(a_request_round_trips)
{
	ck_assert_int_eq(
	    round_trip(BACKUP_REMOTE_PUT, NAME, "backup-request-2.bin"), 0);
	ck_assert_int_eq(round_trip(BACKUP_REMOTE_LIST, "", NULL), 0);
	ck_assert_int_eq(round_trip(0, NAME, NULL), TALLY_ECORRUPT);
	ck_assert_int_eq(round_trip(99, NAME, NULL), TALLY_ECORRUPT);
}
END_TEST

START_TEST(a_name_cannot_leave_the_directory)
{
	const char *const names[] = {"../secret", "a/../../secret", "/etc/x"};

	for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++)
		ck_assert_int_eq(round_trip(BACKUP_REMOTE_READ, names[i], NULL),
		    TALLY_ECORRUPT);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {
	    a_request_round_trips, a_name_cannot_leave_the_directory};

	return RUN_TESTS("remote", tests);
}
