// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include <sodium.h>
#include <stdlib.h>
#include <string.h>

#include "wire/path.h"

static struct tfsm f;

static void on_open(void)
{
	trial_open(&f);
}

static void on_close(void)
{
	tfsm_audit(&f);
	tfsm_close(&f);
}

static int do_set(const char *key, const char *value, uint32_t flags)
{
	struct cmd op = tfsm_op_value(CMD_SET, key, value);

	op.flags = flags;
	return tfsm_run(&f, &op);
}

static int do_cas(const char *key, const char *old, const char *value)
{
	struct cmd op = tfsm_op_value(CMD_SET, key, value);

	op.flags = CMD_F_OLD_VALUE;
	op.set.keeps_ttl = true;
	op.old = tally_bytes_str(old);
	return tfsm_run(&f, &op);
}

static int do_bump(const char *key, int64_t by)
{
	struct cmd op = tfsm_op(CMD_BUMP, key);

	op.bump.increment = by;
	return tfsm_run(&f, &op);
}

static int do_write_at(const char *key, int64_t offset, const char *value)
{
	struct cmd op = tfsm_op_value(CMD_WRITE_AT, key, value);

	op.write_at.offset = offset;
	return tfsm_run(&f, &op);
}

static int do_truncate(const char *key, uint64_t size)
{
	struct cmd op = tfsm_op(CMD_TRUNCATE, key);

	op.truncate.size = size;
	return tfsm_run(&f, &op);
}

static struct tally_attr attr_of(const char *key)
{
	struct tally_attr a;

	ck_assert_int_eq(tfsm_stat(&f, key, &a), 0);
	return a;
}

START_TEST(a_new_value_can_have_a_chosen_number)
{
	const uint64_t mine = (UINT64_C(1) << 61) + 7;
	struct cmd op = tfsm_op(CMD_SET, "mine");

	op.new_ino = mine;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_uint_eq(f.r.attr.ino, mine);
	op.new_ino++; /* ignored for an existing entry */
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_uint_eq(f.r.attr.ino, mine);
	op.key = tally_bytes_str("other");
	op.new_ino = 5; /* outside the range for seeded numbers */
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_uint_ne(f.r.attr.ino, 5);
}
END_TEST

START_TEST(set_creates_and_replaces)
{
	ck_assert_int_eq(tfsm_set(&f, "a/b", "one"), 0);
	ck_assert(f.r.changed && f.r.has_attr);
	ck_assert_uint_eq(f.r.attr.size, 3);
	ck_assert_uint_eq(f.r.attr.mode, 0644);
	ck_assert(tfsm_has(&f, "a/b", "one"));
	ck_assert_int_eq(tfsm_set(&f, "a/b", ""), 0);
	ck_assert(tfsm_has(&f, "a/b", ""));
	ck_assert_str_eq(tfsm_changes(&f, 0), "set a/b;set a/b;");
}
END_TEST

START_TEST(set_preserves_owner_and_mode)
{
	struct cmd op = tfsm_op_value(CMD_SET, "k", "1");
	struct tally_attr a;

	op.mode = 0600;
	op.uid = 7;
	op.gid = 8;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(tfsm_set(&f, "k", "2"), 0);
	a = attr_of("k");
	ck_assert_uint_eq(a.mode, 0600);
	ck_assert_uint_eq(a.uid, 7);
	ck_assert_uint_eq(a.gid, 8);
}
END_TEST

START_TEST(set_accepts_arbitrary_bytes)
{
	static const uint8_t raw[] = {0, 1, 255, '/', 0};
	struct cmd op = tfsm_op(CMD_SET, "\xff\x01 odd \n name");

	op.value = tally_bytes(raw, sizeof(raw));
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_uint_eq(attr_of("\xff\x01 odd \n name").size, sizeof(raw));
}
END_TEST

START_TEST(set_refuses_malformed_paths)
{
	char path[TALLY_PATH_MAX + 2];

	ck_assert_int_eq(tfsm_set(&f, "", "v"), TALLY_EINVAL);
	ck_assert_int_eq(tfsm_set(&f, "a//b", "v"), TALLY_EINVAL);
	ck_assert_int_eq(tfsm_set(&f, "/a", "v"), TALLY_EINVAL);
	ck_assert_int_eq(tfsm_set(&f, "a/", "v"), TALLY_EINVAL);
	ck_assert_int_eq(tfsm_set(&f, "a/../b", "v"), TALLY_EINVAL);
	ck_assert_int_eq(tfsm_set(&f, ".", "v"), TALLY_EINVAL);
	memset(path, 'x', sizeof(path));
	path[TALLY_NAME_MAX + 1] = '\0';
	ck_assert_int_eq(tfsm_set(&f, path, "v"), TALLY_ENAMETOOLONG);
	path[TALLY_NAME_MAX + 1] = 'x';
	path[TALLY_NAME_MAX] = '/';
	path[TALLY_PATH_MAX + 1] = '\0';
	ck_assert_int_eq(tfsm_set(&f, path, "v"), TALLY_ENAMETOOLONG);
	path[TALLY_PATH_MAX] = '\0';
	ck_assert_int_eq(tfsm_set(&f, path, "v"), 0);
	ck_assert_uint_eq(tfsm_state(&f).revision, 1);
}
END_TEST

START_TEST(set_refuses_bad_tenant_or_namespace)
{
	struct cmd op = tfsm_op_value(CMD_SET, "k", "v");

	op.tenant = tally_bytes_str("no/tenant");
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EINVAL);
	op = tfsm_op_value(CMD_SET, "k", "v");
	op.space = 0;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EINVAL);
	ck_assert_uint_eq(tfsm_state(&f).revision, 0);
	ck_assert_uint_eq(tfsm_state(&f).next_tenant, 1);
}
END_TEST

START_TEST(setnx_refuses_what_exists)
{
	ck_assert_int_eq(do_set("k", "1", CMD_F_CREATE_ONLY), 0);
	ck_assert_int_eq(do_set("k", "2", CMD_F_CREATE_ONLY), TALLY_EEXIST);
	ck_assert_int_eq(tfsm_set(&f, "d/x", "1"), 0);
	ck_assert_int_eq(do_set("d", "2", CMD_F_CREATE_ONLY), TALLY_EEXIST);
	ck_assert_int_eq(tfsm_do(&f, CMD_MKDIR, "e"), 0);
	ck_assert_int_eq(do_set("e", "2", CMD_F_CREATE_ONLY), TALLY_EEXIST);
	ck_assert(tfsm_has(&f, "k", "1"));
}
END_TEST

START_TEST(set_can_require_existence)
{
	ck_assert_int_eq(do_set("k", "1", CMD_F_MUST_EXIST), TALLY_ENOTFOUND);
	ck_assert_int_eq(tfsm_set(&f, "k", "1"), 0);
	ck_assert_int_eq(do_set("k", "2", CMD_F_MUST_EXIST), 0);
}
END_TEST

START_TEST(cas_compares_the_value)
{
	ck_assert_int_eq(do_cas("k", "", "1"), TALLY_ENOKEY);
	ck_assert_int_eq(tfsm_set(&f, "k", "1"), 0);
	ck_assert_int_eq(do_cas("k", "2", "3"), TALLY_ECOMPARE);
	ck_assert_int_eq(do_cas("k", "", "3"), TALLY_ECOMPARE);
	ck_assert(tfsm_has(&f, "k", "1"));
	ck_assert_int_eq(do_cas("k", "1", ""), 0);
	ck_assert_int_eq(do_cas("k", "", "3"), 0);
	ck_assert(tfsm_has(&f, "k", "3"));
}
END_TEST

START_TEST(cas_compares_a_hash_of_a_long_value)
{
	struct cmd op = tfsm_op_value(CMD_SET, "k", "new");
	uint8_t hash[CMD_HASH_LEN];

	ck_assert_int_eq(tfsm_set(&f, "k", "a long value"), 0);
	(void)crypto_generichash(hash, sizeof(hash),
	    (const unsigned char *)"a long value", 12, NULL, 0);
	op.flags = CMD_F_OLD_HASH;
	op.old = tally_bytes(hash, sizeof(hash));
	hash[0] ^= 1;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ECOMPARE);
	op.old.len = 5;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ECOMPARE);
	hash[0] ^= 1;
	op.old.len = sizeof(hash);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
}
END_TEST

START_TEST(cas_can_ignore_a_final_newline_and_keep_it)
{
	static const struct {
		const char *stored, *old, *new, *result;
	} cases[] = {{"a\n", "a", "b", "b\n"}, {"a\n", "a", "b\n", "b\n"},
	    {"a", "a", "b", "b"}, {"a\n", "a\n", "b", "b"},
	    {"\n", "", "", "\n"}, {"a\n\n", "a", "b", NULL},
	    {"a", "a\n", "b", NULL}};

	for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
		struct cmd op = tfsm_op_value(CMD_SET, "k", cases[i].new);
		const char *result = cases[i].result;

		op.flags = CMD_F_OLD_VALUE | CMD_F_IGNORE_NEWLINE;
		op.old = tally_bytes_str(cases[i].old);
		ck_assert_int_eq(tfsm_set(&f, "k", cases[i].stored), 0);
		ck_assert_int_eq(
		    tfsm_run(&f, &op), result ? 0 : TALLY_ECOMPARE);
		ck_assert(tfsm_has(&f, "k", result ? result : cases[i].stored));
	}
}
END_TEST

START_TEST(cas_compares_revision_and_version)
{
	struct cmd op = tfsm_op_value(CMD_SET, "k", "v");

	op.flags = CMD_F_OLD_REVISION;
	op.revision = 1;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ENOKEY);
	ck_assert_int_eq(tfsm_set(&f, "k", "1"), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ECOMPARE);
	op.flags = CMD_F_OLD_VERSION;
	op.version = 1;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ECOMPARE);
	op.version = 2;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
}
END_TEST

START_TEST(if_match_has_an_error_of_its_own)
{
	struct cmd op = tfsm_op_value(CMD_SET, "k", "v");

	op.flags = CMD_F_IF_MATCH;
	op.revision = 1;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EPRECOND);
	ck_assert_int_eq(tfsm_set(&f, "k", "1"), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EPRECOND);
}
END_TEST

START_TEST(inode_precondition_is_checked)
{
	struct cmd op = tfsm_op_value(CMD_SET, "k", "v");

	ck_assert_int_eq(tfsm_set(&f, "k", "1"), 0);
	op.ino = attr_of("k").ino;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "k"), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ENOTFOUND);
	ck_assert_int_eq(tfsm_set(&f, "k", "1"), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ESTALE);
	op = cmd_as(&op, CMD_DELETE);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ESTALE);
	op = cmd_as(&op, CMD_RENAME);
	op.to.key = tally_bytes_str("l");
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ESTALE);
	op = cmd_as(&op, CMD_SETATTR);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ESTALE);
	ck_assert(tfsm_has(&f, "k", "1"));
}
END_TEST

START_TEST(delete_returns_old_attributes)
{
	struct cmd op = tfsm_op(CMD_DELETE, "k");
	uint64_t ino;

	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert(!f.r.changed && !f.r.has_attr);
	op.flags = CMD_F_MUST_EXIST;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ENOTFOUND);
	ck_assert_int_eq(tfsm_set(&f, "k", "1"), 0);
	ino = f.r.attr.ino;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert(f.r.changed && f.r.has_attr);
	ck_assert_uint_eq(f.r.attr.ino, ino);
	ck_assert_uint_eq(f.r.revision, 2);
	ck_assert_str_eq(tfsm_changes(&f, 1), "delete k;");
	ck_assert_uint_eq(tfsm_state(&f).entries, 0);
}
END_TEST

START_TEST(cad_deletes_on_a_match_only)
{
	struct cmd op = tfsm_op(CMD_DELETE, "k");

	op.flags = CMD_F_OLD_VALUE;
	op.old = tally_bytes_str("1");
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ENOKEY);
	ck_assert_int_eq(tfsm_set(&f, "k", "2"), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ECOMPARE);
	ck_assert_int_eq(tfsm_set(&f, "k", "1"), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert(!tfsm_has(&f, "k", "1"));
}
END_TEST

START_TEST(bump_counts)
{
	ck_assert_int_eq(do_bump("n", 0), 0);
	ck_assert(tfsm_has(&f, "n", "0"));
	ck_assert_int_eq(do_bump("n", 5), 0);
	ck_assert(f.r.has_number);
	ck_assert_int_eq(f.r.number, 5);
	ck_assert_int_eq(do_bump("n", -2), 0);
	ck_assert(tfsm_has(&f, "n", "3"));
	ck_assert_int_eq(do_bump("n", -9), 0);
	ck_assert_int_eq(f.r.number, 0);
	ck_assert(tfsm_has(&f, "n", "0"));
	ck_assert_int_eq(do_bump("below", -9), 0);
	ck_assert(tfsm_has(&f, "below", "0"));
}
END_TEST

START_TEST(bump_accepts_signs_and_newlines)
{
	static const char *const good[] = {
	    "41\n", "+41", "041", "41", "00000000000000000000041"};
	static const char *const bad[] = {"", "\n", "x", "4 1", "-", "+", "1-",
	    "0x10", "1\n\n", "1.0", " 1", "99999999999999999999",
	    "000000000000000000000041", "000000000000000000000000041",
	    "9223372036854775808", "-9223372036854775809"};

	for (size_t i = 0; i < sizeof(good) / sizeof(good[0]); i++) {
		ck_assert_int_eq(tfsm_set(&f, "n", good[i]), 0);
		ck_assert_int_eq(do_bump("n", 1), 0);
		ck_assert_int_eq(f.r.number, 42);
	}
	for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
		ck_assert_int_eq(tfsm_set(&f, "n", bad[i]), 0);
		ck_assert_int_eq(do_bump("n", 1), TALLY_ENOTINT);
		ck_assert(tfsm_has(&f, "n", bad[i]));
	}
}
END_TEST

START_TEST(bump_works_up_to_the_largest_number)
{
	ck_assert_int_eq(tfsm_set(&f, "n", "9223372036854775806"), 0);
	ck_assert_int_eq(do_bump("n", 2), TALLY_ENOTINT);
	ck_assert_int_eq(do_bump("n", 1), 0);
	ck_assert(tfsm_has(&f, "n", "9223372036854775807"));
	ck_assert_int_eq(do_bump("n", 1), TALLY_ENOTINT);
	ck_assert_int_eq(do_bump("n", -1), 0);
	ck_assert_int_eq(tfsm_set(&f, "n", "-9223372036854775808"), 0);
	ck_assert_int_eq(do_bump("n", -1), TALLY_ENOTINT);
	ck_assert_int_eq(do_bump("n", 0), 0);
	ck_assert(tfsm_has(&f, "n", "0"));
}
END_TEST

START_TEST(append_makes_and_grows)
{
	struct cmd op = tfsm_op_value(CMD_APPEND, "log", "one\n");

	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert(tfsm_has(&f, "log", "one\none\n"));
	op.value = tally_bytes_str("");
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_uint_eq(f.r.attr.size, 8);
	op.value = tally_bytes_str("x");
	op.max_size = 8;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ETOOBIG);
	op.max_size = 9;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
}
END_TEST

START_TEST(write_at_overwrites_extends_and_fills)
{
	ck_assert_int_eq(do_write_at("k", 0, "hello"), 0);
	ck_assert_int_eq(do_write_at("k", 1, "EL"), 0);
	ck_assert(tfsm_has(&f, "k", "hELlo"));
	ck_assert_int_eq(do_write_at("k", 4, "O!"), 0);
	ck_assert(tfsm_has(&f, "k", "hELlO!"));
	ck_assert_int_eq(do_write_at("k", 8, "x"), 0);
	ck_assert_uint_eq(f.r.attr.size, 9);
	ck_assert(!tfsm_has(&f, "k", "hELlO!  x"));
	ck_assert_int_eq(do_write_at("k", -1, "x"), TALLY_EINVAL);
	ck_assert_int_eq(do_write_at("k", TALLY_VALUE_MAX, "x"), TALLY_ETOOBIG);
	ck_assert_int_eq(do_write_at("k", INT64_MAX, "x"), TALLY_ETOOBIG);
	ck_assert_int_eq(do_write_at("k", TALLY_VALUE_MAX - 1, "x"), 0);
	ck_assert_uint_eq(f.r.attr.size, TALLY_VALUE_MAX);
}
END_TEST

START_TEST(truncate_cuts_and_fills_with_zeros)
{
	struct query_scope scope;
	struct store_txn *t;
	struct entry e;

	ck_assert_int_eq(tfsm_set(&f, "k", "hello"), 0);
	ck_assert_int_eq(do_truncate("k", 2), 0);
	ck_assert(tfsm_has(&f, "k", "he"));
	ck_assert_int_eq(do_truncate("k", 4), 0);
	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(query_scope(t, TALLY_SPACE_KEYS,
			     tally_bytes_str("default"), &scope),
	    0);
	ck_assert_int_eq(query_entry(t, &scope, tally_bytes_str("k"), &e), 0);
	ck_assert_uint_eq(e.value.len, 4);
	ck_assert_mem_eq(e.value.p, "he\0\0", 4);
	store_abort(t);
	ck_assert_int_eq(do_truncate("k", TALLY_VALUE_MAX + 1), TALLY_ETOOBIG);
	ck_assert_int_eq(do_truncate("k", UINT64_MAX), TALLY_ETOOBIG);
	ck_assert_int_eq(do_truncate("k", 0), 0);
	ck_assert(tfsm_has(&f, "k", ""));
}
END_TEST

START_TEST(values_have_a_largest_size)
{
	struct cmd op = tfsm_op_value(CMD_SET, "k", "123456");

	op.max_size = 5;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ETOOBIG);
	op.max_size = 6;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
}
END_TEST

/* The hard limit applies even without a configured one, and leaves space for
 * extended attributes. */
START_TEST(values_have_a_hard_limit)
{
	struct cmd grow = tfsm_op(CMD_TRUNCATE, "k");
	struct cmd xattr = tfsm_op(CMD_SETXATTR, "k");
	struct cmd at = tfsm_op_value(CMD_WRITE_AT, "k", "x");
	static const uint8_t fill[TALLY_XATTRS_MAX - 10];

	grow.max_size = 0;
	grow.truncate.size = TALLY_VALUE_HARD_MAX + 1;
	ck_assert_int_eq(tfsm_run(&f, &grow), TALLY_ETOOBIG);
	grow.max_size = UINT64_MAX;
	ck_assert_int_eq(tfsm_run(&f, &grow), TALLY_ETOOBIG);
	grow.truncate.size = TALLY_VALUE_HARD_MAX;
	ck_assert_int_eq(tfsm_run(&f, &grow), 0);
	xattr.xattr.name = tally_bytes_str("user.x");
	xattr.xattr.value = tally_bytes(fill, sizeof(fill));
	ck_assert_int_eq(tfsm_run(&f, &xattr), 0);
	at.max_size = 0;
	at.write_at.offset = TALLY_VALUE_HARD_MAX - 1;
	ck_assert_int_eq(tfsm_run(&f, &at), 0);
	at.write_at.offset++;
	ck_assert_int_eq(tfsm_run(&f, &at), TALLY_ETOOBIG);
	grow.type = CMD_SETATTR;
	grow.setattr.mask = CMD_M_SIZE;
	grow.setattr.size = TALLY_VALUE_HARD_MAX + 1;
	ck_assert_int_eq(tfsm_run(&f, &grow), TALLY_ETOOBIG);
}
END_TEST

START_TEST(ttl_is_set_kept_and_cleared)
{
	struct cmd op = tfsm_op_value(CMD_SET, "k", "v");
	int64_t want = f.now_ns / 1000000 + 5000;

	op.ttl_ms = 5000;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(attr_of("k").expires_at_ms, want);
	op.ttl_ms = 0;
	op.set.keeps_ttl = true;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(attr_of("k").expires_at_ms, want);
	op.type = CMD_APPEND;
	op.flags = 0;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(attr_of("k").expires_at_ms, want);
	ck_assert_int_eq(tfsm_set(&f, "k", "v"), 0);
	ck_assert_int_eq(attr_of("k").expires_at_ms, 0);
	op = tfsm_op_value(CMD_SET, "k", "v");
	op.ttl_ms = UINT64_MAX;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(attr_of("k").expires_at_ms, INT64_MAX);
	op.ttl_ms = INT64_MAX;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(attr_of("k").expires_at_ms, INT64_MAX);
}
END_TEST

START_TEST(revision_and_version_rise_by_one)
{
	ck_assert_int_eq(tfsm_set(&f, "a", "1"), 0);
	ck_assert_uint_eq(f.r.revision, 1);
	ck_assert_int_eq(tfsm_set(&f, "b", "1"), 0);
	ck_assert_int_eq(tfsm_set(&f, "a", "2"), 0);
	ck_assert_uint_eq(f.r.revision, 3);
	ck_assert_uint_eq(f.r.attr.revision, 3);
	ck_assert_uint_eq(f.r.attr.create_revision, 1);
	ck_assert_uint_eq(f.r.attr.version, 2);
	ck_assert_int_eq(do_set("a", "3", CMD_F_CREATE_ONLY), TALLY_EEXIST);
	ck_assert_uint_eq(f.r.revision, 3);
	ck_assert(!f.r.changed);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "a"), 0);
	ck_assert_int_eq(tfsm_set(&f, "a", "4"), 0);
	ck_assert_uint_eq(f.r.attr.version, 1);
	ck_assert_uint_eq(f.r.attr.create_revision, 5);
}
END_TEST

START_TEST(inode_numbers_are_never_used_again)
{
	uint64_t first, second;

	ck_assert_int_eq(tfsm_set(&f, "a", "1"), 0);
	first = f.r.attr.ino;
	ck_assert_int_eq(tfsm_set(&f, "a", "2"), 0);
	ck_assert_uint_eq(f.r.attr.ino, first);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "a"), 0);
	ck_assert_int_eq(tfsm_set(&f, "a", "3"), 0);
	second = f.r.attr.ino;
	ck_assert_uint_gt(second, first);
	ck_assert_uint_lt(second, 1ULL << 62);
}
END_TEST

START_TEST(times_rise_strictly_also_when_the_clock_does_not)
{
	struct tally_attr was, is;

	ck_assert_int_eq(tfsm_set(&f, "a", "1"), 0);
	was = f.r.attr;
	for (int i = 0; i < 3; i++) {
		f.now_ns = TFSM_START_NS - i * 500000000LL;
		ck_assert_int_eq(tfsm_set(&f, "a", "2"), 0);
		is = f.r.attr;
		ck_assert_int_gt(is.mtime_ns, was.mtime_ns);
		ck_assert_int_gt(is.ctime_ns, was.ctime_ns);
		was = is;
	}
	f.now_ns = TFSM_START_NS * 9LL;
	ck_assert_int_eq(tfsm_set(&f, "a", "3"), 0);
	ck_assert_int_eq(f.r.attr.mtime_ns, TFSM_START_NS * 9LL);
}
END_TEST

START_TEST(operations_of_one_entry_see_each_other)
{
	struct cmd ops[] = {tfsm_op_value(CMD_SET, "a", "1"),
	    tfsm_op_value(CMD_APPEND, "a", "2"), tfsm_op(CMD_DELETE, "a"),
	    tfsm_op_value(CMD_APPEND, "a", "3")};
	struct cmd_result r[4];

	ck_assert_int_eq(tfsm_apply(&f, tfsm_pack(&f, ops, 4), 4, r), 0);
	for (int i = 0; i < 4; i++) {
		ck_assert_int_eq(r[i].err, 0);
		ck_assert_uint_eq(r[i].revision, (uint64_t)i + 1);
		cmd_result_fini(&r[i]);
	}
	ck_assert_int_gt(r[1].attr.mtime_ns, r[0].attr.mtime_ns);
	ck_assert(tfsm_has(&f, "a", "3"));
}
END_TEST

START_TEST(a_corrupt_entry_is_a_local_failure)
{
	struct cmd ops[] = {
	    tfsm_op_value(CMD_SET, "a", "1"), tfsm_op_value(CMD_SET, "b", "2")};
	struct tally_bytes entry = tfsm_pack(&f, ops, 2);

	/* A count that is too high, one that is too low, and a newer
	 * version. */
	put_le32(f.buf.p + 8, 3);
	ck_assert_int_eq(tfsm_apply(&f, entry, 3, NULL), TALLY_ECORRUPT);
	put_le32(f.buf.p + 8, 1);
	ck_assert_int_eq(tfsm_apply(&f, entry, 1, NULL), TALLY_ECORRUPT);
	put_le32(f.buf.p + 8, 2);
	f.buf.p[CMD_ENTRY_HEAD_LEN + 4] = 99;
	ck_assert_int_eq(tfsm_apply(&f, entry, 2, NULL), TALLY_EVERSION);
	ck_assert_int_eq(
	    tfsm_apply(&f, tally_bytes(NULL, 0), 0, NULL), TALLY_ECORRUPT);
	ck_assert_uint_eq(tfsm_state(&f).revision, 0);
	f.buf.p[CMD_ENTRY_HEAD_LEN + 4] = CMD_SET;
	ck_assert_int_eq(tfsm_apply(&f, entry, 2, NULL), 0);
	ck_assert(tfsm_has(&f, "b", "2"));
}
END_TEST

int main(void)
{
	const TTest *tests[] = {a_new_value_can_have_a_chosen_number,
	    set_creates_and_replaces, set_preserves_owner_and_mode,
	    set_accepts_arbitrary_bytes, set_refuses_malformed_paths,
	    set_refuses_bad_tenant_or_namespace, setnx_refuses_what_exists,
	    set_can_require_existence, cas_compares_the_value,
	    cas_can_ignore_a_final_newline_and_keep_it,
	    cas_compares_a_hash_of_a_long_value,
	    cas_compares_revision_and_version, if_match_has_an_error_of_its_own,
	    inode_precondition_is_checked, delete_returns_old_attributes,
	    cad_deletes_on_a_match_only, bump_counts,
	    bump_accepts_signs_and_newlines,
	    bump_works_up_to_the_largest_number, append_makes_and_grows,
	    write_at_overwrites_extends_and_fills,
	    truncate_cuts_and_fills_with_zeros, values_have_a_largest_size,
	    values_have_a_hard_limit, ttl_is_set_kept_and_cleared,
	    revision_and_version_rise_by_one,
	    inode_numbers_are_never_used_again,
	    times_rise_strictly_also_when_the_clock_does_not,
	    operations_of_one_entry_see_each_other,
	    a_corrupt_entry_is_a_local_failure};

	return RUN_TESTS_WITHIN("fsm_value", on_open, on_close, tests);
}
