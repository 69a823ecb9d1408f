// SPDX-License-Identifier: Apache-2.0
/* Log entries, operations, transactions and results. */
#include <config.h>

#include "wire/cmd.h"

#include <stdlib.h>
#include <string.h>

#include "lib/run.h"
#include "wire/entry.h"

enum { SAMPLES = CMD_MKNOD + 1 };

static struct tally_buf b;
static struct tally_buf txn;

static void on_open(void)
{
	tally_buf_init(&b, 8 << 20);
	tally_buf_init(&txn, 8 << 20);
}

static void on_close(void)
{
	tally_buf_fini(&b);
	tally_buf_fini(&txn);
}

static struct cmd basic(enum cmd_type type, const char *key)
{
	return (struct cmd){.type = type,
	    .space = TALLY_SPACE_KEYS,
	    .tenant = tally_bytes_str("default"),
	    .key = tally_bytes_str(key)};
}

/* Return a command with every field set. */
static struct cmd full(void)
{
	struct cmd c = basic(CMD_SET, "a/key");

	c.flags = CMD_F_CREATE_ONLY | CMD_F_HAS_ELSE;
	c.mask = CMD_M_MODE | CMD_M_TTL;
	c.uid = 0x01020304;
	c.gid = 0x05060708;
	c.mode = 07777;
	c.ttl_ms = 0x1112131415161718;
	c.number = -0x2122232425262728;
	c.size = 0x3132333435363738;
	c.max_size = 0x4142434445464748;
	c.ino = 0x5152535455565758;
	c.revision = 0x6162636465666768;
	c.version = 0x7172737475767778;
	c.mtime_ns = -1;
	c.limit_bytes = 0x8182838485868788;
	c.limit_entries = 0x9192939495969798;
	c.idem = tally_bytes_str("idempotent");
	c.key2 = tally_bytes_str("a/second");
	c.value = tally_bytes("v\0v", 3);
	c.old = tally_bytes_str("old");
	c.session = 0xa1a2a3a4a5a6a7a8;
	c.lock_owner = 0xb1b2b3b4b5b6b7b8;
	c.start = 0xc1c2c3c4c5c6c7c8;
	c.end = 0xd1d2d3d4d5d6d7d8;
	c.wait = 0xe1e2e3e4e5e6e7e8;
	c.parent = 17;
	c.from_parent = 1;
	c.default_ttl_ms = 2;
	c.new_ino = 3;
	c.at = 4;
	c.at2 = 5;
	c.caller.flags = 6;
	c.caller.uid = 7;
	c.caller.gid = 8;
	c.fence.session = 9;
	c.fence.ino = 10;
	c.fence.number = 11;
	c.kind = 12;
	c.rdev = 13;
	c.caller.groups = tally_bytes("\1\0\0\0", 4);
	c.caller.prefix = tally_bytes_str("a/");
	return c;
}

/* Build one command of each type, and one with every field. */
static void samples(struct cmd out[SAMPLES])
{
	int n = 0;

	for (int type = CMD_SET; type <= CMD_MKNOD; type++)
		out[n++] = basic((enum cmd_type)type, "dir/key");
	out[n] = full();
	out[0].value = tally_bytes_str("value");
	out[0].mode = 0644;
	out[0].ttl_ms = 60000;
	out[1].flags = CMD_F_OLD_VALUE;
	out[1].old = tally_bytes_str("old");
	out[2].number = -3;
	out[3].value = tally_bytes_str("more");
	out[4].number = 4096;
	out[5].size = 10;
	out[6].uid = 1000;
	out[7].ino = 77;
	out[8].key2 = tally_bytes_str("other/key");
	out[9].value = tally_bytes_str("../target");
	out[10].mask = CMD_M_MTIME;
	out[10].mtime_ns = 5;
	out[11].key2 = tally_bytes_str("user.name");
	out[12].key.len = 0;
	cmd_txn_begin(&txn, 1, 1, 0);
	out[15] = basic(CMD_COMPARE, "c");
	out[15].flags = CMD_F_MISSING;
	cmd_encode(&out[15], &txn);
	out[16] = basic(CMD_GET, "g");
	cmd_encode(&out[16], &txn);
	out[12].value = tally_buf_bytes(&txn);
	out[13].number = 100;
	out[13].tenant.len = 0;
	out[14].limit_entries = 9;
	out[14].idem = tally_bytes_str("once");
}

static void same(const struct cmd *x, const struct cmd *y)
{
	ck_assert_int_eq(x->type, y->type);
	ck_assert_uint_eq(x->space, y->space);
	ck_assert_uint_eq(x->flags, y->flags);
	ck_assert_uint_eq(x->mask, y->mask);
	ck_assert_uint_eq(x->uid, y->uid);
	ck_assert_uint_eq(x->gid, y->gid);
	ck_assert_uint_eq(x->mode, y->mode);
	ck_assert_uint_eq(x->ttl_ms, y->ttl_ms);
	ck_assert_int_eq(x->number, y->number);
	ck_assert_uint_eq(x->size, y->size);
	ck_assert_uint_eq(x->max_size, y->max_size);
	ck_assert_uint_eq(x->ino, y->ino);
	ck_assert_uint_eq(x->revision, y->revision);
	ck_assert_uint_eq(x->version, y->version);
	ck_assert_int_eq(x->mtime_ns, y->mtime_ns);
	ck_assert_uint_eq(x->limit_bytes, y->limit_bytes);
	ck_assert_uint_eq(x->limit_entries, y->limit_entries);
	ck_assert(tally_bytes_eq(x->tenant, y->tenant));
	ck_assert(tally_bytes_eq(x->idem, y->idem));
	ck_assert(tally_bytes_eq(x->key, y->key));
	ck_assert(tally_bytes_eq(x->key2, y->key2));
	ck_assert(tally_bytes_eq(x->value, y->value));
	ck_assert(tally_bytes_eq(x->old, y->old));
	ck_assert_uint_eq(x->session, y->session);
	ck_assert_uint_eq(x->lock_owner, y->lock_owner);
	ck_assert_uint_eq(x->start, y->start);
	ck_assert_uint_eq(x->end, y->end);
	ck_assert_uint_eq(x->wait, y->wait);
	ck_assert_uint_eq(x->parent, y->parent);
	ck_assert_uint_eq(x->from_parent, y->from_parent);
	ck_assert_uint_eq(x->default_ttl_ms, y->default_ttl_ms);
	ck_assert_uint_eq(x->new_ino, y->new_ino);
	ck_assert_uint_eq(x->at, y->at);
	ck_assert_uint_eq(x->at2, y->at2);
	ck_assert_uint_eq(x->caller.flags, y->caller.flags);
	ck_assert_uint_eq(x->caller.uid, y->caller.uid);
	ck_assert_uint_eq(x->caller.gid, y->caller.gid);
	ck_assert_uint_eq(x->fence.session, y->fence.session);
	ck_assert_uint_eq(x->fence.ino, y->fence.ino);
	ck_assert_uint_eq(x->fence.number, y->fence.number);
	ck_assert_uint_eq(x->kind, y->kind);
	ck_assert_uint_eq(x->rdev, y->rdev);
	ck_assert(tally_bytes_eq(x->caller.groups, y->caller.groups));
	ck_assert(tally_bytes_eq(x->caller.prefix, y->caller.prefix));
}

static int decode(struct cmd *out)
{
	struct tally_reader r = tally_reader(b.p, b.len);
	int err = cmd_decode(&r, out);

	if (!err)
		ck_assert_uint_eq(r.left, 0);
	return err;
}

START_TEST(an_operation_reads_back)
{
	struct cmd c = full(), d;

	cmd_encode(&c, &b);
	ck_assert_int_eq(decode(&d), 0);
	same(&c, &d);
	tally_buf_reset(&b);
	c = (struct cmd){.type = CMD_GET};
	cmd_encode(&c, &b);
	ck_assert_uint_eq(b.len, CMD_OP_HEAD_LEN);
	ck_assert_int_eq(decode(&d), 0);
	same(&c, &d);
}
END_TEST

START_TEST(all_known_flags_are_accepted)
{
	struct cmd c = full(), d;

	c.flags = CMD_F_ALL;
	c.mask = CMD_M_ALL;
	cmd_encode(&c, &b);
	ck_assert_int_eq(decode(&d), 0);
	same(&c, &d);
}
END_TEST

START_TEST(a_short_operation_is_corrupt)
{
	struct cmd c = full(), d;

	cmd_encode(&c, &b);
	for (size_t n = 0; n < b.len; n++) {
		struct tally_reader r = tally_reader(b.p, n);

		ck_assert_int_eq(cmd_decode(&r, &d), TALLY_ECORRUPT);
		/* Also with a matching length field. */
		put_le32(b.p, (uint32_t)n);
		r = tally_reader(b.p, n);
		if (n >= 4)
			ck_assert_int_eq(cmd_decode(&r, &d), TALLY_ECORRUPT);
		put_le32(b.p, (uint32_t)b.len);
	}
	tally_buf_u8(&b, 0);
	put_le32(b.p, (uint32_t)b.len);
	ck_assert_int_eq(decode(&d), TALLY_ECORRUPT);
}
END_TEST

/* The encoding is canonical: zero fields are omitted. */
START_TEST(a_field_that_is_zero_is_corrupt)
{
	struct cmd c = full(), d;

	cmd_encode(&c, &b);
	ck_assert_uint_eq(get_le64(b.p + CMD_OP_HEAD_LEN + 16), c.ttl_ms);
	put_le64(b.p + CMD_OP_HEAD_LEN + 16, 0);
	ck_assert_int_eq(decode(&d), TALLY_ECORRUPT);
	put_le64(b.p + CMD_OP_HEAD_LEN + 16, 1);
	ck_assert_int_eq(decode(&d), 0);
}
END_TEST

static int decode_with(size_t at, uint8_t byte)
{
	uint8_t was = b.p[at];
	struct cmd d;
	int err;

	b.p[at] = byte;
	err = decode(&d);
	b.p[at] = was;
	return err;
}

/* Ignoring them would make nodes diverge. */
START_TEST(an_alias_uses_the_upper_presence_bits)
{
	static const char expected[] = "\41\0\0\0\1\0\1\0\0\0\0\0\0\0\0\0"
				       "\10an alias\7\0\0\0\0\0\0\0";
	struct cmd c = {.type = CMD_SET,
	    .caller = {
		.alias_id = tally_bytes_str("an alias"), .alias_revision = 7}};
	struct tally_reader in;

	cmd_encode(&c, &b);
	ck_assert_uint_eq(b.len, sizeof(expected) - 1);
	ck_assert_mem_eq(b.p, expected, b.len);
	in = tally_reader(b.p, b.len);
	ck_assert_int_eq(cmd_decode(&in, &c), 0);
	ck_assert_uint_eq(c.caller.alias_revision, 7);
}
END_TEST

START_TEST(only_the_types_of_the_table_are_decoded)
{
	static const bool is_assigned[UINT8_MAX + 1] = {
#define X(type, number, name, function, traits) [type] = true,
#include "wire/cmd_table.h"
#undef X
	};
	struct cmd c = full();

	cmd_encode(&c, &b);
	for (int type = 1; type <= UINT8_MAX; type++)
		ck_assert_int_eq(decode_with(4, (uint8_t)type),
		    is_assigned[type] ? 0 : TALLY_EVERSION);
}
END_TEST

START_TEST(newer_types_flags_and_fields_are_refused)
{
	struct cmd c = full();

	cmd_encode(&c, &b);
	ck_assert_int_eq(decode_with(4, 0), TALLY_ECORRUPT);
	ck_assert_int_eq(decode_with(4, 0xff), TALLY_EVERSION);
	ck_assert_int_eq(decode_with(7, 0x80), TALLY_EVERSION);
	ck_assert_int_eq(decode_with(10, 0x80), TALLY_EVERSION);
	ck_assert_int_eq(decode_with(11, 0x80), TALLY_EVERSION);
	/* owner 8 bytes, mode 4, then the mask */
	ck_assert_uint_eq(b.p[CMD_OP_HEAD_LEN + 12], c.mask);
	ck_assert_int_eq(
	    decode_with(CMD_OP_HEAD_LEN + 12, 0x40), TALLY_EVERSION);
	ck_assert_int_eq(
	    decode_with(CMD_OP_HEAD_LEN + 15, 0x80), TALLY_EVERSION);
}
END_TEST

static void encode_samples(uint32_t *out_n)
{
	struct cmd ops[SAMPLES];

	samples(ops);
	cmd_entry_begin(
	    &b, 0x0102030405060708, 0x1112131415161718, 1795260720123456789);
	for (int i = 0; i < SAMPLES; i++)
		cmd_encode(&ops[i], &b);
	cmd_entry_end(&b, SAMPLES);
	*out_n = SAMPLES;
}

START_TEST(a_log_entry_is_as_documented)
{
	struct cmd ops[SAMPLES];
	struct cmd_entry e;
	struct cmd d;
	uint32_t n;

	encode_samples(&n);
	ck_assert_uint_eq(b.len % 8, 0);
	run_golden("log-10.bin", b.p, b.len);
	ck_assert_int_eq(cmd_entry_decode(tally_buf_bytes(&b), &e), 0);
	ck_assert_uint_eq(e.origin, 0x0102030405060708);
	ck_assert_uint_eq(e.seq, 0x1112131415161718);
	ck_assert_int_eq(e.time_ns, 1795260720123456789);
	ck_assert_uint_eq(e.nops, n);
	tally_buf_reset(&txn);
	samples(ops);
	for (uint32_t i = 0; i < n; i++) {
		ck_assert_int_eq(cmd_decode(&e.ops, &d), 0);
		same(&ops[i], &d);
	}
	ck_assert_uint_eq(e.ops.left, 0);
}
END_TEST

START_TEST(an_empty_log_entry_reads_back)
{
	struct cmd_entry e;

	cmd_entry_begin(&b, 1, 2, 0);
	cmd_entry_end(&b, 0);
	ck_assert_uint_eq(b.len, CMD_ENTRY_HEAD_LEN);
	ck_assert_int_eq(cmd_entry_decode(tally_buf_bytes(&b), &e), 0);
	ck_assert_uint_eq(e.nops, 0);
	ck_assert_uint_eq(e.ops.left, 0);
}
END_TEST

static int64_t margin_read_back(int64_t margin_ms)
{
	struct cmd_entry e;

	tally_buf_reset(&b);
	cmd_entry_begin(&b, 1, 2, 0);
	cmd_entry_set_margin(&b, margin_ms);
	cmd_entry_end(&b, 0);
	ck_assert_int_eq(cmd_entry_decode(tally_buf_bytes(&b), &e), 0);
	return e.margin_ms;
}

START_TEST(a_margin_is_rounded_up)
{
	const int64_t max_ms = INT64_C(2047) << 31;

	for (int64_t ms = 0; ms <= max_ms; ms += ms / 7 + 1) {
		ck_assert_int_ge(margin_read_back(ms), ms);
		ck_assert_int_le(margin_read_back(ms), ms + ms / 1000);
	}
	ck_assert_int_eq(margin_read_back(INT64_MAX), max_ms);
}
END_TEST

static int entry_with(size_t at, uint8_t byte)
{
	struct cmd_entry e;
	uint8_t was = b.p[at];
	int err;

	b.p[at] = byte;
	err = cmd_entry_decode(tally_buf_bytes(&b), &e);
	b.p[at] = was;
	return err;
}

START_TEST(a_corrupt_log_entry_is_refused)
{
	struct cmd_entry e;
	uint32_t n;

	encode_samples(&n);
	for (size_t len = 0; len + 8 <= b.len; len++)
		ck_assert_int_eq(cmd_entry_decode(tally_bytes(b.p, len), &e),
		    TALLY_ECORRUPT);
	ck_assert_int_eq(entry_with(0, 0), TALLY_ECORRUPT);
	ck_assert_int_eq(entry_with(4, 0), TALLY_ECORRUPT);
	ck_assert_int_eq(
	    entry_with(4, (uint8_t)(cmd_version_max() + 1)), TALLY_EVERSION);
	ck_assert_int_eq(entry_with(4, CMD_VERSION - 1), TALLY_EVERSION);
	ck_assert_int_eq(entry_with(10, 1), TALLY_ECORRUPT);
	ck_assert_int_eq(entry_with(15, 1), TALLY_ECORRUPT);
	/* Times before 1970 or after 2116 could overflow. */
	ck_assert_int_eq(entry_with(39, 0x80), TALLY_ECORRUPT);
	ck_assert_int_eq(entry_with(39, 0x40), TALLY_ECORRUPT);
	/* padding is less than 8 bytes, and zero */
	tally_buf_put(&b, "\0\0\0\0\0\0\0\0", 8);
	ck_assert_int_eq(
	    cmd_entry_decode(tally_buf_bytes(&b), &e), TALLY_ECORRUPT);
}
END_TEST

START_TEST(commands_per_entry_are_limited)
{
	struct cmd_entry e;

	cmd_entry_begin(&b, 1, 2, 3);
	cmd_entry_end(&b, CMD_ENTRY_OPS_MAX);
	ck_assert_int_eq(cmd_entry_decode(tally_buf_bytes(&b), &e), 0);
	put_le32(b.p + 8, CMD_ENTRY_OPS_MAX + 1);
	ck_assert_int_eq(
	    cmd_entry_decode(tally_buf_bytes(&b), &e), TALLY_ECORRUPT);
}
END_TEST

START_TEST(padding_is_zero)
{
	struct cmd c = basic(CMD_GET, "12345");
	size_t len;

	cmd_entry_begin(&b, 1, 2, 3);
	cmd_encode(&c, &b);
	len = b.len;
	cmd_entry_end(&b, 1);
	ck_assert_uint_gt(b.len, len);
	ck_assert_int_eq(entry_with(len, 0), 0);
	ck_assert_int_eq(entry_with(len, 1), TALLY_ECORRUPT);
	b.len--;
	ck_assert_int_eq(entry_with(0, b.p[0]), TALLY_ECORRUPT);
}
END_TEST

START_TEST(a_transaction_reads_back)
{
	struct cmd_txn t;

	cmd_txn_begin(&b, CMD_TXN_MAX, CMD_TXN_MAX, CMD_TXN_MAX);
	tally_buf_str(&b, "xy");
	ck_assert_int_eq(cmd_txn_decode(tally_buf_bytes(&b), &t), 0);
	ck_assert_uint_eq(t.ncompare, 128);
	ck_assert_uint_eq(t.nthen, 128);
	ck_assert_uint_eq(t.nelse, 128);
	put_le16(b.p + 2, 2);
	put_le16(b.p + 4, 3);
	ck_assert_int_eq(cmd_txn_decode(tally_buf_bytes(&b), &t), 0);
	ck_assert_uint_eq(t.nthen, 2);
	ck_assert_uint_eq(t.nelse, 3);
	ck_assert_uint_eq(t.ops.left, 2);
	for (size_t n = 0; n < 6; n++)
		ck_assert_int_eq(
		    cmd_txn_decode(tally_bytes(b.p, n), &t), TALLY_ECORRUPT);
	for (size_t at = 0; at < 6; at += 2) {
		uint8_t was = b.p[at];

		b.p[at] = CMD_TXN_MAX + 1;
		ck_assert_int_eq(
		    cmd_txn_decode(tally_buf_bytes(&b), &t), TALLY_ECORRUPT);
		b.p[at] = was;
	}
}
END_TEST

static void sample_result(struct cmd_result *r)
{
	struct entry e = {.kind = TALLY_KIND_SYMLINK,
	    .mode = 0777,
	    .ino = 99,
	    .revision = 12,
	    .create_revision = 11,
	    .version = 2,
	    .value = tally_bytes_str("target")};

	cmd_result_init(r);
	r->err = TALLY_EQUOTA;
	r->revision = 0x0102030405060708;
	r->changed = r->has_attr = r->has_number = true;
	r->succeeded = true;
	r->limited = QUOTA_ENTRIES;
	entry_attr(&e, &r->attr);
	r->number = -5;
	r->usage = 0x1112131415161718;
	r->limit = 0x2122232425262728;
	tally_buf_str(&r->data, "data");
}

START_TEST(a_result_is_as_documented)
{
	struct cmd_result r, d;
	struct tally_reader in;

	sample_result(&r);
	cmd_result_encode(&r, &b);
	run_golden("result-1.bin", b.p, b.len);
	cmd_result_init(&d);
	in = tally_reader(b.p, b.len);
	ck_assert_int_eq(cmd_result_decode(&in, &d), 0);
	ck_assert_uint_eq(in.left, 0);
	ck_assert_int_eq(d.err, TALLY_EQUOTA);
	ck_assert_uint_eq(d.revision, r.revision);
	ck_assert(d.changed && d.has_attr && d.has_number);
	ck_assert(d.succeeded);
	ck_assert_int_eq(d.limited, QUOTA_ENTRIES);
	ck_assert_uint_eq(d.attr.ino, 99);
	ck_assert_int_eq(d.number, -5);
	ck_assert_uint_eq(d.usage, r.usage);
	ck_assert_uint_eq(d.limit, r.limit);
	ck_assert(
	    tally_bytes_eq(tally_buf_bytes(&d.data), tally_bytes_str("data")));
	/* Decoding another one into it leaves nothing of the first. */
	tally_buf_reset(&b);
	cmd_result_fini(&r);
	cmd_result_init(&r);
	cmd_result_encode(&r, &b);
	ck_assert_uint_eq(b.len, 12);
	in = tally_reader(b.p, b.len);
	ck_assert_int_eq(cmd_result_decode(&in, &d), 0);
	ck_assert_int_eq(d.err, 0);
	ck_assert(!d.changed && !d.has_attr && !d.has_number && !d.succeeded);
	ck_assert_uint_eq(d.data.len, 0);
	ck_assert_uint_eq(d.usage, 0);
	ck_assert_int_eq(d.number, 0);
	cmd_result_fini(&d);
}
END_TEST

START_TEST(a_corrupt_result_is_refused)
{
	struct cmd_result r, d;
	struct tally_reader in;

	sample_result(&r);
	cmd_result_encode(&r, &b);
	cmd_result_init(&d);
	for (size_t n = 0; n < b.len; n++) {
		in = tally_reader(b.p, n);
		ck_assert_int_eq(cmd_result_decode(&in, &d), TALLY_ECORRUPT);
	}
	b.p[0] = 0;
	in = tally_reader(b.p, b.len);
	ck_assert_int_eq(cmd_result_decode(&in, &d), TALLY_ECORRUPT);
	b.p[0] = CMD_RESULT_VERSION + 1;
	in = tally_reader(b.p, b.len);
	ck_assert_int_eq(cmd_result_decode(&in, &d), TALLY_EVERSION);
	b.p[0] = CMD_RESULT_VERSION;
	b.p[1] |= 0xc0;
	in = tally_reader(b.p, b.len);
	ck_assert_int_eq(cmd_result_decode(&in, &d), TALLY_EVERSION);
	cmd_result_fini(&r);
	cmd_result_fini(&d);
}
END_TEST

START_TEST(a_result_that_is_too_large_is_corrupt)
{
	static uint8_t zero[1 << 20];
	struct cmd_result r;
	struct tally_reader in;

	cmd_result_init(&r);
	tally_buf_put(&r.data, zero, 1);
	cmd_result_encode(&r, &b);
	put_le32(b.p + b.len - 5, CMD_RESULT_DATA_MAX + 1);
	for (int i = 0; i < 4; i++)
		tally_buf_put(&b, zero, sizeof(zero));
	in = tally_reader(b.p, b.len);
	ck_assert_int_eq(cmd_result_decode(&in, &r), TALLY_ECORRUPT);
	put_le32(b.p + b.len - 5 - 4 * sizeof(zero), CMD_RESULT_DATA_MAX);
	in = tally_reader(b.p, b.len);
	ck_assert_int_eq(cmd_result_decode(&in, &r), 0);
	ck_assert_uint_eq(in.left, 1);
	put_le32(b.p + b.len - 5 - 4 * sizeof(zero), 0);
	in = tally_reader(b.p, b.len);
	ck_assert_int_eq(cmd_result_decode(&in, &r), TALLY_ECORRUPT);
	cmd_result_fini(&r);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {an_operation_reads_back,
	    all_known_flags_are_accepted, a_short_operation_is_corrupt,
	    a_field_that_is_zero_is_corrupt,
	    an_alias_uses_the_upper_presence_bits,
	    only_the_types_of_the_table_are_decoded,
	    newer_types_flags_and_fields_are_refused,
	    a_log_entry_is_as_documented,

	    an_empty_log_entry_reads_back, a_margin_is_rounded_up,
	    a_corrupt_log_entry_is_refused, commands_per_entry_are_limited,
	    padding_is_zero, a_transaction_reads_back,
	    a_result_is_as_documented, a_corrupt_result_is_refused,
	    a_result_that_is_too_large_is_corrupt};

	return RUN_TESTS_WITHIN("cmd", on_open, on_close, tests);
}
