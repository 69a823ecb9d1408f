// SPDX-License-Identifier: Apache-2.0
/* Log entries, operations, transactions and results. */
#include <config.h>

#include "wire/replication/cmd.h"

#include <stdlib.h>
#include <string.h>

#include "lib/run.h"
#include "wire/record/entry.h"

static const enum cmd_type types[] = {
#define X(type, number, name, function, traits) type,
#include "wire/replication/cmd_table.h"
#undef X
};

enum { TYPES = sizeof(types) / sizeof(*types), PRESENCE_AT = 8 };

static struct tally_buf b;
static struct tally_buf both;

static void on_open(void)
{
	tally_buf_init(&b, 8 << 20);
	tally_buf_init(&both, 8 << 20);
}

static void on_close(void)
{
	tally_buf_fini(&b);
	tally_buf_fini(&both);
}

static struct cmd basic(enum cmd_type type, const char *key)
{
	return (struct cmd){.type = type,
	    .space = TALLY_SPACE_KEYS,
	    .tenant = tally_bytes_str("default"),
	    .key = tally_bytes_str(key)};
}

#define S(text) tally_bytes_str(text)

/* These three set every member of the type's payload to a value of its own. */
static void fill_entry_payload(struct cmd *c)
{
	const struct cmd_target to = {S("to/key"), 51, 52, false, false};

	switch ((int)c->type) {
	case CMD_SET:
		c->set = (struct cmd_set){true, true, S("patches")};
		break;
	case CMD_DELETE:
		c->unlink.keeps_parents = true;
		break;
	case CMD_BUMP:
		c->bump.increment = -51;
		break;
	case CMD_WRITE_AT:
		c->write_at.offset = 51;
		break;
	case CMD_TRUNCATE:
		c->truncate.size = 51;
		break;
	case CMD_MKDIR:
		c->mkdir.may_exist = true;
		break;
	case CMD_MKNOD:
		c->mknod = (struct cmd_mknod){51, 52};
		break;
	case CMD_RENAME:
		c->to = to;
		c->to.no_replace = c->to.is_exchange = true;
		break;
	case CMD_LINK:
		c->to = to;
		break;
	case CMD_SETATTR:
		c->setattr = (struct cmd_setattr){CMD_M_ALL, 51, -52, 53, true};
		break;
	case CMD_SETXATTR:
		c->xattr = (struct cmd_xattr){
		    S("user.name"), S("xattr"), true, true, true};
		break;
	case CMD_COMPARE:
		c->compare.must_be_missing = true;
		break;
	case CMD_TXN:
		c->txn = (struct cmd_transaction){
		    tally_bytes("\0\0\0\0\0", 6), true};
		break;
	case CMD_PUBLISH:
		c->publish = (struct cmd_publish){51, 52};
		break;
	case CMD_CHUNKS:
		c->chunks = (struct cmd_chunks){
		    S("items"), 51, 52, true, true, S("base"), 53};
		break;
	case CMD_EXPIRE:
		c->expire = (struct cmd_expire){51, 52};
		break;
	}
}

static void fill_undo_payload(struct cmd *c)
{
	const struct cmd_undo undo = {.policy = 2,
	    .omits_keys = true,
	    .omits_blobs = true,
	    .saved_revision = 51,
	    .planned_writes = 52};

	switch ((int)c->type) {
	case CMD_RESTORE:
		c->undo = undo;
		c->undo.points = S("points");
		c->undo.revision = 52;
		break;
	case CMD_REVERT:
		c->undo = undo;
		c->undo.points = S("points");
		c->undo.first = 52;
		c->undo.last = 53;
		c->undo.ranges = S("ranges");
		c->undo.author = S("author");
		c->undo.key_revision = 54;
		c->undo.batch = (struct cmd_batch){.base = 55,
		    .planned = 56,
		    .first = 57,
		    .totals = S("totals"),
		    .items = S("items"),
		    .has_more = true,
		    .request = S("request")};
		break;
	case CMD_RESTORE_COMMIT:
		c->undo = undo;
		c->undo.tree = (struct cmd_tree){
		    .id = 52, .parts = 53, .digest = S("digest")};
		break;
	case CMD_TREE_STAGE:
		c->undo.tree =
		    (struct cmd_tree){51, 52, S("items"), true, true, S("")};
		break;
	case CMD_TREE_COMMIT:
		c->undo.tree = (struct cmd_tree){
		    51, 52, S("items"), true, false, S("digest")};
		c->undo.batch.first = 53;
		break;
	case CMD_TREE_DISCARD:
		c->undo.tree.id = 51;
		break;
	}
}

static void fill_other_payload(struct cmd *c)
{
	const struct cmd_limits limits = {
	    5, {51, 52, 53, 54, 55, 56, 57, 58}, false, 0};
	const struct cmd_lock lock = {.session = {.id = 51, .uid = 52},
	    .owner = 53,
	    .is_posix = true,
	    .start = 54,
	    .end = 55,
	    .wait = 56};

	switch ((int)c->type) {
	case CMD_SESSION_OPEN:
		c->session = (struct cmd_session){
		    .uid = 51, .lease_ms = 52, .holder = S("holder")};
		break;
	case CMD_SESSION_RENEW:
		c->session = (struct cmd_session){
		    .id = 51, .uid = 52, .min_changes = 53};
		break;
	case CMD_SESSION_CLOSE:
		c->session = (struct cmd_session){.id = 51, .uid = 52};
		break;
	case CMD_SESSION_EXPIRE:
		c->session = (struct cmd_session){.id = 51, .renewals = 52};
		break;
	case CMD_LOCK:
		c->lock = lock;
		c->lock.is_shared = true;
		c->lock.pid = 57;
		c->lock.reclaim = 58;
		c->lock.user = S("user");
		c->lock.command = S("command");
		c->lock.session.lease_ms = 59;
		c->lock.session.holder = S("holder");
		break;
	case CMD_LOCK_REVOKE:
		c->lock.session.id = 51;
		break;
	case CMD_UNLOCK:
		c->lock = lock;
		break;
	case CMD_LIMITS:
		c->limits = limits;
		c->limits.revokes = true;
		break;
	case CMD_TENANT_CREATE:
		c->limits = limits;
		c->limits.origin = 59;
		break;
	case CMD_SLOTS:
		c->slots = (struct cmd_slots){51, 52};
		break;
	case CMD_CLEAR:
		c->clear.max_entries = 51;
		break;
	case CMD_TENANT_DELETE:
		c->tenant_delete = (struct cmd_tenant_delete){51, 52};
		break;
	case CMD_HISTORY_LIMITS:
		c->history_limits =
		    (struct cmd_history_limits){true, true, 51, 52};
		break;
	case CMD_HISTORY_TRIM:
		c->history_trim.now_ns = 51;
		break;
	case CMD_HISTORY_GAP:
		c->history_gap.action = 2;
		break;
	case CMD_ROLLOUT_REPORT:
		c->rollout_report =
		    (struct cmd_rollout_report){S("report"), 51, 52};
		break;
	case CMD_ROLLOUT_CONTROL:
		c->rollout_control.verb = 2;
		break;
	case CMD_HEADS:
		c->heads = (struct cmd_heads){S("rows"), S("expected"), 51};
		break;
	case CMD_VOTERS:
		c->voters = (struct cmd_voters){51, true};
		break;
	case CMD_FORMAT:
		c->format.version = 51;
		break;
	}
}

/* Return a command with every field that its type has. */
static struct cmd full(enum cmd_type type)
{
	struct cmd c =
	    basic(type, cmd_has(type, CMD_T_PATH | CMD_T_SCOPE) ? "a/key" : "");

	c.idem = S("idempotent");
	c.caller = (struct cmd_caller){CMD_CALLER_ALL, 1, 2, 0775,
	    tally_bytes("\1\0\0", 4), S("a/"), S("key id"), S("alias id"), 3,
	    S("confined"), 4, S("name"), S("node")};
	c.fence = (struct cmd_fence){5, 6, 7, 8, 9};
	c.chunk_epoch = 10;
	if (cmd_has(type, CMD_T_PATH)) {
		c.flags = CMD_F_ALL;
		c.at = 0x1112131415161718;
		c.ino = 12;
		c.parent = 13;
		c.revision = 14;
		c.version = 15;
		c.old = S("old");
	}
	if (cmd_has(type, CMD_T_ATTRS)) {
		c.uid = 0x21222324;
		c.gid = 22;
		c.mode = 07777;
		c.ttl_ms = 24;
		c.default_ttl_ms = 25;
		c.max_size = 26;
	}
	if (cmd_has(type, CMD_T_CONTENTS)) {
		c.value = tally_bytes("v\0v", 3);
		c.new_ino = 31;
	}
	fill_entry_payload(&c);
	fill_undo_payload(&c);
	fill_other_payload(&c);
	return c;
}

/* Check that two commands have the same encoding. The golden file shows that
 * the encoding includes every field. */
static void same(const struct cmd *c, const struct cmd *d)
{
	size_t len;

	tally_buf_reset(&both);
	cmd_encode(c, &both);
	len = both.len;
	cmd_encode(d, &both);
	ck_assert_uint_eq(both.len, 2 * len);
	ck_assert_mem_eq(both.p, both.p + len, len);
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
	struct cmd c = full(CMD_LOCK), d;

	cmd_encode(&c, &b);
	ck_assert_int_eq(decode(&d), 0);
	same(&c, &d);
	ck_assert(d.lock.is_shared && d.lock.pid == 57 && d.at == c.at);
	ck_assert(tally_bytes_eq(d.lock.session.holder, S("holder")));
	tally_buf_reset(&b);
	c = (struct cmd){.type = CMD_GET};
	cmd_encode(&c, &b);
	ck_assert_uint_eq(b.len, CMD_OP_HEAD_LEN);
	ck_assert_int_eq(decode(&d), 0);
	same(&c, &d);
}
END_TEST

/* The decoder would refuse them, which stops every node. */
START_TEST(members_of_other_commands_are_not_encoded)
{
	struct cmd c = full(CMD_SET), d;

	c = cmd_as(&c, CMD_CLEAR);
	cmd_encode(&c, &b);
	ck_assert_int_eq(decode(&d), 0);
	ck_assert(!d.flags && !d.key.len && !d.mode && !d.value.len);
	ck_assert(tally_bytes_eq(d.idem, c.idem));
}
END_TEST

START_TEST(fields_of_other_commands_are_refused)
{
	for (size_t i = 0; i < TYPES; i++) {
		struct cmd c = full(types[i]), d;
		uint64_t present;

		tally_buf_reset(&b);
		cmd_encode(&c, &b);
		present = get_le64(b.p + PRESENCE_AT);
		for (uint64_t bit = 1; bit; bit <<= 1) {
			put_le64(b.p + PRESENCE_AT, present | bit);
			ck_assert_int_eq(
			    decode(&d), present & bit ? 0 : TALLY_EVERSION);
		}
		put_le64(b.p + PRESENCE_AT, present);
		b.p[6] |= CMD_F_MUST_EXIST;
		ck_assert_int_eq(decode(&d),
		    cmd_has(c.type, CMD_T_PATH) ? 0 : TALLY_EVERSION);
	}
}
END_TEST

START_TEST(a_short_operation_is_corrupt)
{
	struct cmd c = full(CMD_SET), d;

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
	struct cmd c = {.type = CMD_BUMP, .bump.increment = 1}, d;

	cmd_encode(&c, &b);
	ck_assert_int_eq(decode(&d), 0);
	put_le64(b.p + CMD_OP_HEAD_LEN, 0);
	ck_assert_int_eq(decode(&d), TALLY_ECORRUPT);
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

START_TEST(only_the_types_of_the_table_are_decoded)
{
	static const bool is_assigned[UINT8_MAX + 1] = {
#define X(type, number, name, function, traits) [type] = true,
#include "wire/replication/cmd_table.h"
#undef X
	};
	struct cmd c = {.type = CMD_GET};

	cmd_encode(&c, &b);
	for (int type = 1; type <= UINT8_MAX; type++)
		ck_assert_int_eq(decode_with(4, (uint8_t)type),
		    is_assigned[type] ? 0 : TALLY_EVERSION);
}
END_TEST

/* Ignoring them would make nodes diverge. */
START_TEST(newer_types_and_flags_are_refused)
{
	struct cmd c = {.type = CMD_SETATTR,
	    .caller.flags = CMD_CALLER_ALL,
	    .setattr.mask = CMD_M_ALL};

	cmd_encode(&c, &b);
	ck_assert_int_eq(decode_with(4, CMD_SETATTR), 0);
	ck_assert_int_eq(decode_with(4, 0), TALLY_ECORRUPT);
	ck_assert_int_eq(decode_with(4, 0xff), TALLY_EVERSION);
	ck_assert_int_eq(decode_with(7, 0x80), TALLY_EVERSION);
	ck_assert_int_eq(decode_with(CMD_OP_HEAD_LEN + 1, 1), TALLY_EVERSION);
	ck_assert_int_eq(decode_with(CMD_OP_HEAD_LEN + 5, 1), TALLY_EVERSION);
}
END_TEST

static void encode_samples(void)
{
	cmd_entry_begin(
	    &b, 0x0102030405060708, 0x1112131415161718, 1795260720123456789);
	for (size_t i = 0; i < TYPES; i++) {
		const struct cmd c = full(types[i]);

		cmd_encode(&c, &b);
	}
	cmd_entry_end(&b, TYPES);
}

START_TEST(a_log_entry_is_as_documented)
{
	struct cmd_entry e;
	struct cmd d;

	encode_samples();
	ck_assert_uint_eq(b.len % 8, 0);
	run_golden("log-14.bin", b.p, b.len);
	ck_assert_int_eq(cmd_entry_decode(tally_buf_bytes(&b), &e), 0);
	ck_assert_uint_eq(e.origin, 0x0102030405060708);
	ck_assert_uint_eq(e.seq, 0x1112131415161718);
	ck_assert_int_eq(e.time_ns, 1795260720123456789);
	ck_assert_uint_eq(e.nops, TYPES);
	for (size_t i = 0; i < TYPES; i++) {
		const struct cmd c = full(types[i]);

		ck_assert_int_eq(cmd_decode(&e.ops, &d), 0);
		same(&c, &d);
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

	encode_samples();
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
	    members_of_other_commands_are_not_encoded,
	    fields_of_other_commands_are_refused, a_short_operation_is_corrupt,
	    a_field_that_is_zero_is_corrupt,

	    only_the_types_of_the_table_are_decoded,
	    newer_types_and_flags_are_refused, a_log_entry_is_as_documented,

	    an_empty_log_entry_reads_back, a_margin_is_rounded_up,
	    a_corrupt_log_entry_is_refused, commands_per_entry_are_limited,
	    padding_is_zero, a_transaction_reads_back,
	    a_result_is_as_documented, a_corrupt_result_is_refused,
	    a_result_that_is_too_large_is_corrupt};

	return RUN_TESTS_WITHIN("cmd", on_open, on_close, tests);
}
