// SPDX-License-Identifier: Apache-2.0
/* Records of sessions and locks. */
#include <config.h>

#include "wire/record/lock.h"

#include <stdlib.h>
#include <string.h>

#include "lib/run.h"

static struct tally_buf b;

static void on_open(void)
{
	tally_buf_init(&b, 1 << 20);
}

static void on_close(void)
{
	tally_buf_fini(&b);
}

START_TEST(a_session_is_as_documented)
{
	enum { FLAGS_AT = 60 };
	struct lock_session s = {.id = 0x0102030405060708,
	    .ttl_ms = 0x11121314,
	    .uid = 0x21222324,
	    .tenant = 0x31323334,
	    .held = 0x41424344,
	    .renewals = 0x5152535455565758,
	    .grants = 0x6162636465666768,
	    .changes = 0x7172737475767778,
	    .abandoned = 0x8182838485868788,
	    .key_id = 0x9192939495969798,
	    .name = tally_bytes_str("host /mnt")};
	uint8_t key[LOCK_SESSION_KEY_LEN];
	struct tally_bytes k = lock_session_key(key, s.id);
	struct lock_session d;

	lock_session_encode(&s, &b);
	run_golden("session-1.bin", b.p, b.len);
	ck_assert_int_eq(lock_session_decode(k, tally_buf_bytes(&b), &d), 0);
	ck_assert_uint_eq(d.id, s.id);
	ck_assert_uint_eq(d.ttl_ms, s.ttl_ms);
	ck_assert_uint_eq(d.uid, s.uid);
	ck_assert_uint_eq(d.tenant, s.tenant);
	ck_assert_uint_eq(d.held, s.held);
	ck_assert_uint_eq(d.renewals, s.renewals);
	ck_assert_uint_eq(d.grants, s.grants);
	ck_assert_uint_eq(d.changes, s.changes);
	ck_assert_uint_eq(d.abandoned, s.abandoned);
	ck_assert_uint_eq(d.key_id, s.key_id);
	ck_assert(tally_bytes_eq(d.name, s.name));
	for (size_t n = 0; n < b.len; n++)
		ck_assert_int_eq(
		    lock_session_decode(k, tally_bytes(b.p, n), &d),
		    TALLY_ECORRUPT);
	k.len--;
	ck_assert_int_eq(
	    lock_session_decode(k, tally_buf_bytes(&b), &d), TALLY_ECORRUPT);
	k.len++;
	for (int flags = 0; flags < 4; flags++) {
		s.is_revoked = flags & 1;
		s.is_of_user = flags & 2;
		tally_buf_reset(&b);
		lock_session_encode(&s, &b);
		ck_assert_int_eq(b.p[FLAGS_AT], flags);
		ck_assert_int_eq(
		    lock_session_decode(k, tally_buf_bytes(&b), &d), 0);
		ck_assert(d.is_revoked == s.is_revoked);
		ck_assert(d.is_of_user == s.is_of_user);
	}
	b.p[FLAGS_AT] = 4;
	ck_assert_int_eq(
	    lock_session_decode(k, tally_buf_bytes(&b), &d), TALLY_ECORRUPT);
	b.p[0] = LOCK_VERSION + 1;
	ck_assert_int_eq(
	    lock_session_decode(k, tally_buf_bytes(&b), &d), TALLY_EVERSION);
}
END_TEST

static int entries_with(size_t at, uint8_t byte)
{
	struct lock_entry d[4];
	uint8_t was = b.p[at];
	uint32_t n;
	int err;

	b.p[at] = byte;
	err = lock_entries_decode(tally_buf_bytes(&b), d, 4, &n);
	b.p[at] = was;
	return err;
}

START_TEST(locks_are_as_documented)
{
	struct lock_entry e[2] = {{.session = 1,
				      .owner = 0x1112131415161718,
				      .end = LOCK_END,
				      .fence = 0x2122232425262728,
				      .pid = 0x31323334,
				      .type = LOCK_SHARED},
	    {.session = 2,
		.owner = 3,
		.start = 4,
		.end = 5,
		.wait = 0x4142434445464748,
		.user = "ann",
		.command = "flock",
		.type = LOCK_EXCLUSIVE}};
	struct lock_entry d[2];
	uint32_t n = 0;

	lock_entries_encode(e, 2, &b);
	ck_assert_uint_eq(b.len, LOCK_HEAD_LEN + 2 * LOCK_ENTRY_LEN + 3 + 5);
	run_golden("locks-1.bin", b.p, b.len);
	ck_assert_int_eq(lock_entries_decode(tally_buf_bytes(&b), d, 2, &n), 0);
	ck_assert_uint_eq(n, 2);
	ck_assert_int_eq(memcmp(e, d, sizeof(e)), 0);
	for (size_t len = 0; len < b.len; len++)
		ck_assert_int_eq(
		    lock_entries_decode(tally_bytes(b.p, len), d, 2, &n),
		    TALLY_ECORRUPT);
	ck_assert_int_eq(
	    lock_entries_decode(tally_buf_bytes(&b), d, 1, &n), TALLY_ECORRUPT);
	ck_assert_int_eq(entries_with(0, LOCK_VERSION + 1), TALLY_EVERSION);
	ck_assert_int_eq(entries_with(1, 1), TALLY_EVERSION);
	/* A label with a space, and one that is shorter than the record. */
	ck_assert_int_eq(entries_with(b.len - 1, ' '), TALLY_ECORRUPT);
	ck_assert_int_eq(entries_with(b.len - 6, 4), TALLY_ECORRUPT);
	/* A bad type, an inverted range, and a grant after a wait. */
	ck_assert_int_eq(entries_with(LOCK_HEAD_LEN + 52, 3), TALLY_ECORRUPT);
	ck_assert_int_eq(entries_with(LOCK_HEAD_LEN + LOCK_ENTRY_LEN + 16, 6),
	    TALLY_ECORRUPT);
	memset(b.p + LOCK_HEAD_LEN + 32, 0, 8);
	ck_assert_int_eq(entries_with(0, LOCK_VERSION), 0);
	ck_assert_int_eq(entries_with(LOCK_HEAD_LEN + LOCK_ENTRY_LEN + 32, 1),
	    TALLY_ECORRUPT);
}
END_TEST

START_TEST(the_record_of_a_name_reads_back)
{
	const struct tally_bytes name = tally_bytes_str("cron/job");
	const struct lock_entry e = {.session = 1,
	    .end = LOCK_END,
	    .fence = 2,
	    .type = LOCK_SHARED,
	    .partner = lock_name_id(7, name),
	    .is_confirmed = true};
	struct lock_reader r;
	struct lock_entry d;

	lock_entries_encode_named(name, &e, 1, &b);
	run_golden("locks-named-1.bin", b.p, b.len);
	ck_assert_int_eq(lock_reader_open(tally_buf_bytes(&b), &r), 0);
	ck_assert(tally_bytes_eq(r.name, name));
	ck_assert_int_eq(lock_reader_next(&r, &d), 0);
	ck_assert(d.partner == e.partner && d.is_confirmed && !r.left);
	for (size_t len = 0; len < b.len; len++)
		ck_assert_int_eq(lock_reader_open(tally_bytes(b.p, len), &r),
		    TALLY_ECORRUPT);
}
END_TEST

START_TEST(counts_read_back)
{
	struct lock_counts c = {1, 2, 3}, d;

	lock_counts_encode(&c, &b);
	run_golden("lock-counts-1.bin", b.p, b.len);
	ck_assert_int_eq(lock_counts_decode(tally_buf_bytes(&b), &d), 0);
	ck_assert_int_eq(memcmp(&c, &d, sizeof(c)), 0);
	for (size_t n = 0; n < b.len; n++)
		ck_assert_int_eq(lock_counts_decode(tally_bytes(b.p, n), &d),
		    TALLY_ECORRUPT);
}
END_TEST

static struct lock_entry held(
    uint64_t session, uint64_t start, uint64_t end, enum lock_type type)
{
	return (struct lock_entry){
	    .session = session, .start = start, .end = end, .type = type};
}

START_TEST(overlapping_locks_conflict)
{
	struct lock_entry a = held(1, 10, 19, LOCK_EXCLUSIVE);
	struct lock_entry s = held(1, 10, 19, LOCK_SHARED);
	struct lock_entry o;

	o = held(2, 0, 9, LOCK_EXCLUSIVE);
	ck_assert(!lock_conflicts(&a, &o));
	o = held(2, 20, LOCK_END, LOCK_EXCLUSIVE);
	ck_assert(!lock_conflicts(&a, &o));
	o = held(2, 19, 19, LOCK_SHARED);
	ck_assert(lock_conflicts(&a, &o) && lock_conflicts(&o, &a));
	ck_assert(!lock_conflicts(&s, &o));
	o = held(1, 0, LOCK_END, LOCK_EXCLUSIVE);
	ck_assert(!lock_conflicts(&a, &o));
	o.owner = 1;
	ck_assert(lock_conflicts(&a, &o));
}
END_TEST

int main(void)
{
	const TTest *tests[] = {a_session_is_as_documented,
	    locks_are_as_documented, the_record_of_a_name_reads_back,
	    counts_read_back, overlapping_locks_conflict};

	return RUN_TESTS_WITHIN("lock", on_open, on_close, tests);
}
