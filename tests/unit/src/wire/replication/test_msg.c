// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "wire/replication/msg.h"

#include <string.h>

#include "lib/run.h"
#include "wire/record/entry.h"

/* Encoding and decoding of the messages between nodes. */

static struct tally_buf b;
static struct tally_buf op;

static void on_open(void)
{
	tally_buf_init(&b, 8 << 20);
	tally_buf_init(&op, 8 << 20);
}

static void on_close(void)
{
	tally_buf_fini(&b);
	tally_buf_fini(&op);
}

static struct tally_bytes bytes(void)
{
	return tally_buf_bytes(&b);
}

/* --- One message of each type, with distinct field values */

static struct msg_status a_status(void)
{
	struct msg_status m = {
	    .id = 0x0102030405060708,
	    .term = 0x11,
	    .leader_id = 0x12,
	    .commit_index = 0x13,
	    .last_index = 0x14,
	    .executed_index = 0x15,
	    .visible_index = 0x16,
	    .revision = 0x17,
	    .format_min = 1,
	    .format_max = 3,
	    .format = 2,
	    .is_ready = true,
	    .is_copying = true,
	    .copy_percent = 99,
	    .has_you = true,
	    .your_role = MSG_ROLE_VOTER,
	    .address = "[::1]:8082",
	    .version = "0.1.0",
	    .nhashes = 2,
	    .nlags = 1,
	    .stamp = 0x34,
	    .nplaces = 2,
	    .clock_ms = -0x39,
	    .cluster_clock_ms = 0x3a,
	    .uptime_ms = 0x3b,
	    .name = "n1",
	    .nalarms = 1,
	    .alarms = {{"lagging", "by 2 s"}},
	    .backup_ns = 0x3c,
	    .backup_bytes = 0x3d,
	    .committed = {0x3e, 0x3f},
	    .relation = LINEAGE_CONFLICTS,
	    .is_candidate = true,
	    .has_chunk_counts = true,
	    .chunks_missing = 0x41,
	    .chunks_lost = 0x40,
	    .disk_allowance = 0x42,
	    .disk_index = 0x43,
	    .blob_free_bytes = 0x44,
	};

	m.hashes[0].index = 0x21;
	memset(m.hashes[0].hash, 0xa0, MSG_STATE_HASH_LEN);
	m.hashes[1].index = 0x22;
	memset(m.hashes[1].hash, 0xa1, MSG_STATE_HASH_LEN);
	m.lags[0] = (struct msg_lag){0x31, 0x32, 0x33, true};
	m.places[0] = (struct msg_place){0x35, 0x36, "b:2"};
	m.places[1] = (struct msg_place){0x37, 0x38, "[::1]:3"};
	return m;
}

static struct msg_member a_member(void)
{
	return (struct msg_member){.verb = MSG_ASSIGN,
	    .role = MSG_ROLE_VOTER,
	    .force = true,
	    .id = 0x41,
	    .replaces = 0x42,
	    .name = "n2",
	    .address = "host:1"};
}

static struct msg_join a_join(void)
{
	return (struct msg_join){.id = 0x51,
	    .name = "n3",
	    .is_name_configured = true,
	    .replaces = 0x52,
	    .uptime_ms = 0x53,
	    .cluster = {0x54},
	    .committed = {0x55, 0x56},
	    .was_member = true,
	    .format_min = 1,
	    .format_max = 2,
	    .address = ":8082",
	    .version = "0.2"};
}

static struct msg_joined a_joined(void)
{
	struct msg_joined m = {.leader_id = 0x61, .index = 0x64, .npeers = 2};

	memset(m.cluster, 0xc0, sizeof(m.cluster));
	m.peers[0] = (struct msg_peer){0x62, MSG_ROLE_SPARE, "a:1"};
	m.peers[1] = (struct msg_peer){0x63, MSG_ROLE_STANDBY, ""};
	return m;
}

static void put_op(void)
{
	struct cmd c = {.type = CMD_SET,
	    .space = TALLY_SPACE_KEYS,
	    .tenant = tally_bytes_str("default"),
	    .key = tally_bytes_str("a/key"),
	    .value = tally_bytes_str("value")};
	struct msg_op m = {.grows = true};

	cmd_encode(&c, &op);
	m.op = tally_buf_bytes(&op);
	msg_op_encode(&m, &b);
}

static void put_done(int err)
{
	struct cmd_result r;

	cmd_result_init(&r);
	r.revision = 0x71;
	r.changed = true;
	msg_done_encode(err, &r, &b);
	cmd_result_fini(&r);
}

static void put_all(void)
{
	struct msg_status status = a_status();
	struct msg_read read = {0x81, 0x82};
	struct msg_member member = a_member();
	struct msg_join join = a_join();
	struct msg_joined joined = a_joined();
	struct msg_snapshot copy = {
	    .index = 0x91, .id = 0x92, .size = 0x93, .is_verified = true};
	struct msg_range range = {0x94, 0x95, 0x96};
	size_t begin;

	msg_status_encode(&status, &b);
	msg_read_encode(&read, &b);
	msg_term_encode(0x83, &b);
	msg_member_encode(&member, &b);
	msg_join_encode(&join, &b);
	msg_joined_encode(&joined, &b);
	msg_discover_encode(&(struct msg_discover){0x65, 0x66}, &b);
	msg_lineage_encode(
	    &(struct msg_lineage){{0x67, 0x68}, LINEAGE_CONFLICTS}, &b);
	msg_snapshot_encode(&copy, &b);
	msg_range_encode(&range, &b);
	begin = b.len;
	msg_list_begin(&b);
	put_op();
	msg_list_end(&b, begin, 1);
	begin = b.len;
	msg_list_begin(&b);
	put_done(0);
	put_done(TALLY_ENOQUORUM);
	msg_list_end(&b, begin, 2);
}

START_TEST(chunks_are_as_documented)
{
	uint8_t hashes[2 * MSG_HASH_LEN];
	struct msg_chunks m = {2, hashes, tally_bytes_str("bytes")}, d;

	memset(hashes, 0xe0, sizeof(hashes));
	msg_chunks_encode(&m, &b);
	run_golden("msg_chunks-1.bin", b.p, b.len);
	ck_assert_int_eq(msg_chunks_decode(tally_buf_bytes(&b), &d), 0);
	ck_assert_uint_eq(d.n, 2);
	ck_assert_mem_eq(d.hashes, hashes, sizeof(hashes));
	ck_assert(tally_bytes_eq(d.data, m.data));
	/* Too large a hash count, a count of zero, and a newer version. */
	put_le32(b.p + 1, 3);
	ck_assert_int_eq(
	    msg_chunks_decode(tally_buf_bytes(&b), &d), TALLY_ECORRUPT);
	put_le32(b.p + 1, 0);
	ck_assert_int_eq(
	    msg_chunks_decode(tally_buf_bytes(&b), &d), TALLY_ECORRUPT);
	b.p[0]++;
	ck_assert_int_eq(
	    msg_chunks_decode(tally_buf_bytes(&b), &d), TALLY_EVERSION);
}
END_TEST

START_TEST(bodies_are_as_documented)
{
	put_all();
	run_golden("msg-1.bin", b.p, b.len);
}
END_TEST

/* --- Each round-trips; truncated and newer messages are rejected */

static int status_decode(struct tally_bytes in)
{
	static struct msg_status m;

	return msg_status_decode(in, &m);
}

static int read_decode(struct tally_bytes in)
{
	struct msg_read m;

	return msg_read_decode(in, &m);
}

static int term_decode(struct tally_bytes in)
{
	uint64_t term;

	return msg_term_decode(in, &term);
}

static int member_decode(struct tally_bytes in)
{
	struct msg_member m;

	return msg_member_decode(in, &m);
}

static int join_decode(struct tally_bytes in)
{
	struct msg_join m;

	return msg_join_decode(in, &m);
}

static int joined_decode(struct tally_bytes in)
{
	static struct msg_joined m;

	return msg_joined_decode(in, &m);
}

static int copy_decode(struct tally_bytes in)
{
	struct msg_snapshot m;

	return msg_snapshot_decode(in, &m);
}

static int range_decode(struct tally_bytes in)
{
	struct msg_range m;

	return msg_range_decode(in, &m);
}

/* more: the expected result for bytes after the last field. */
static void check_edges(int (*decode)(struct tally_bytes in), int more)
{
	uint8_t *p = tally_buf_reserve(&b, 1);

	ck_assert_ptr_nonnull(p);
	ck_assert_int_eq(decode(bytes()), 0);
	for (size_t n = 0; n < b.len; n++)
		RUN_MUST(decode(tally_bytes(b.p, n)) == TALLY_ECORRUPT);
	b.p[b.len] = 0;
	ck_assert_int_eq(decode(tally_bytes(b.p, b.len + 1)), more);
	b.p[0] = MSG_VERSION + 1;
	ck_assert_int_eq(decode(bytes()), TALLY_EVERSION);
	b.p[0] = 0;
	ck_assert_int_eq(decode(bytes()), TALLY_ECORRUPT);
	tally_buf_reset(&b);
}

START_TEST(bodies_are_checked)
{
	struct msg_status status = a_status();
	struct msg_read read = {1, 2};
	struct msg_member member = a_member();
	struct msg_join join = a_join();
	struct msg_joined joined = a_joined();
	struct msg_snapshot copy = {.index = 1};
	struct msg_range range = {1, 2, 3};

	msg_status_encode(&status, &b);
	check_edges(status_decode, 0);
	msg_read_encode(&read, &b);
	check_edges(read_decode, TALLY_ECORRUPT);
	msg_term_encode(7, &b);
	check_edges(term_decode, TALLY_ECORRUPT);
	msg_member_encode(&member, &b);
	check_edges(member_decode, TALLY_ECORRUPT);
	msg_join_encode(&join, &b);
	check_edges(join_decode, 0);
	msg_joined_encode(&joined, &b);
	check_edges(joined_decode, 0);
	msg_snapshot_encode(&copy, &b);
	check_edges(copy_decode, TALLY_ECORRUPT);
	msg_range_encode(&range, &b);
	check_edges(range_decode, TALLY_ECORRUPT);
}
END_TEST

START_TEST(a_status_reads_back)
{
	struct msg_status m = a_status(), out;

	msg_status_encode(&m, &b);
	memset(&out, 0xff, sizeof(out));
	ck_assert_int_eq(msg_status_decode(bytes(), &out), 0);
	ck_assert_uint_eq(out.id, m.id);
	ck_assert_uint_eq(out.term, m.term);
	ck_assert_uint_eq(out.leader_id, m.leader_id);
	ck_assert_uint_eq(out.commit_index, m.commit_index);
	ck_assert_uint_eq(out.last_index, m.last_index);
	ck_assert_uint_eq(out.executed_index, m.executed_index);
	ck_assert_uint_eq(out.visible_index, m.visible_index);
	ck_assert_uint_eq(out.revision, m.revision);
	ck_assert_uint_eq(out.format_min, m.format_min);
	ck_assert_uint_eq(out.format_max, m.format_max);
	ck_assert_uint_eq(out.format, m.format);
	ck_assert(out.is_ready && out.is_copying && !out.is_diverged);
	ck_assert_uint_eq(out.copy_percent, 99);
	ck_assert(out.has_you && out.your_role == MSG_ROLE_VOTER);
	ck_assert_str_eq(out.address, m.address);
	ck_assert_str_eq(out.version, m.version);
	ck_assert_uint_eq(out.nhashes, 2);
	ck_assert_uint_eq(out.hashes[1].index, 0x22);
	ck_assert_mem_eq(
	    out.hashes[1].hash, m.hashes[1].hash, MSG_STATE_HASH_LEN);
	ck_assert_uint_eq(out.nlags, 1);
	ck_assert_uint_eq(out.lags[0].id, 0x31);
	ck_assert_uint_eq(out.lags[0].match_index, 0x32);
	ck_assert_uint_eq(out.lags[0].lag_ms, 0x33);
	ck_assert_uint_eq(out.stamp, 0x34);
	ck_assert_uint_eq(out.nplaces, 2);
	ck_assert_uint_eq(out.places[1].id, 0x37);
	ck_assert_uint_eq(out.places[1].stamp, 0x38);
	ck_assert_str_eq(out.places[1].address, "[::1]:3");
	ck_assert_int_eq(out.clock_ms, -0x39);
	ck_assert_int_eq(out.cluster_clock_ms, 0x3a);
	ck_assert_uint_eq(out.disk_allowance, 0x42);
	ck_assert_uint_eq(out.disk_index, 0x43);
	ck_assert_uint_eq(out.blob_free_bytes, 0x44);
	ck_assert_str_eq(out.name, "n1");
	ck_assert_str_eq(out.alarms[0].message, "by 2 s");
}
END_TEST

START_TEST(a_full_status_reads_back)
{
	struct msg_status m = a_status(), out;

	memset(m.address, 'a', MSG_ADDRESS_MAX);
	memset(m.version, 'v', MSG_PROGRAM_MAX);
	m.nalarms = 0;
	m.nhashes = MSG_HASHES_MAX;
	m.nlags = m.nplaces = MSG_MEMBERS_MAX;
	for (int i = 0; i < MSG_MEMBERS_MAX; i++)
		memset(m.places[i].address, 'p', MSG_ADDRESS_MAX);
	msg_status_encode(&m, &b);
	ck_assert_uint_le(b.len, MSG_STATUS_MAX);
	ck_assert_int_eq(msg_status_decode(bytes(), &out), 0);
	ck_assert_uint_eq(strlen(out.address), MSG_ADDRESS_MAX);
	ck_assert_uint_eq(out.nlags, MSG_MEMBERS_MAX);
	ck_assert_uint_eq(out.nplaces, MSG_MEMBERS_MAX);
	ck_assert_uint_eq(strlen(out.places[63].address), MSG_ADDRESS_MAX);
	/* One member too many, followed by the places and 99 bytes. */
	b.p[b.len - 99 - MSG_MEMBERS_MAX * (17 + MSG_ADDRESS_MAX) - 1]++;
	ck_assert_int_eq(msg_status_decode(bytes(), &out), TALLY_ECORRUPT);
}
END_TEST

START_TEST(a_clock_that_cannot_be_is_refused)
{
	struct msg_status m = a_status(), out;

	m.clock_ms = INT64_MAX;
	msg_status_encode(&m, &b);
	ck_assert_int_eq(msg_status_decode(bytes(), &out), TALLY_ECORRUPT);
	m.clock_ms = INT64_MIN;
	tally_buf_reset(&b);
	msg_status_encode(&m, &b);
	ck_assert_int_eq(msg_status_decode(bytes(), &out), TALLY_ECORRUPT);
}
END_TEST

START_TEST(membership_reads_back)
{
	struct msg_member m = a_member(), out_m;
	struct msg_join j = a_join(), out_j;
	struct msg_joined d = a_joined(), out_d;

	msg_member_encode(&m, &b);
	ck_assert_int_eq(msg_member_decode(bytes(), &out_m), 0);
	ck_assert(out_m.verb == m.verb && out_m.role == m.role && out_m.force);
	ck_assert_uint_eq(out_m.id, m.id);
	ck_assert_str_eq(out_m.address, m.address);
	tally_buf_reset(&b);
	msg_join_encode(&j, &b);
	ck_assert_int_eq(msg_join_decode(bytes(), &out_j), 0);
	ck_assert(out_j.id == j.id && out_j.was_member);
	ck_assert_uint_eq(out_j.format_min, 1);
	ck_assert_uint_eq(out_j.format_max, 2);
	ck_assert_str_eq(out_j.address, j.address);
	ck_assert_str_eq(out_j.version, j.version);
	tally_buf_reset(&b);
	msg_joined_encode(&d, &b);
	ck_assert_int_eq(msg_joined_decode(bytes(), &out_d), 0);
	ck_assert_mem_eq(out_d.cluster, d.cluster, MSG_CLUSTER_LEN);
	ck_assert_uint_eq(out_d.leader_id, d.leader_id);
	ck_assert_uint_eq(out_d.npeers, 2);
	ck_assert_uint_eq(out_d.peers[0].id, 0x62);
	ck_assert_int_eq(out_d.peers[0].role, MSG_ROLE_SPARE);
	ck_assert_str_eq(out_d.peers[0].address, "a:1");
	ck_assert_str_eq(out_d.peers[1].address, "");
}
END_TEST

static int member_with(size_t at, uint8_t byte)
{
	uint8_t was = b.p[at];
	int err;

	b.p[at] = byte;
	err = member_decode(bytes());
	b.p[at] = was;
	return err;
}

START_TEST(what_is_not_known_is_refused)
{
	struct msg_member m = a_member();

	msg_member_encode(&m, &b);
	ck_assert_int_eq(member_with(1, 0), TALLY_ECORRUPT);
	ck_assert_int_eq(member_with(1, MSG_TRANSFER + 1), TALLY_EVERSION);
	ck_assert_int_eq(member_with(2, MSG_ROLE_SPARE + 1), TALLY_ECORRUPT);
	ck_assert_int_eq(member_with(3, 2), TALLY_EVERSION);
}
END_TEST

/* Addresses appear unescaped in logs, metrics and JSON. */
START_TEST(texts_are_printable)
{
	static const uint8_t bad[] = {0, '\n', 27, '"', '\\', 127, 0xc3};
	struct msg_member m = a_member();

	msg_member_encode(&m, &b);
	for (size_t i = 0; i < sizeof(bad); i++)
		ck_assert_int_eq(
		    member_with(b.len - sizeof(m.replaces) - 1, bad[i]),
		    TALLY_ECORRUPT);
}
END_TEST

START_TEST(an_answer_in_words_is_made_harmless)
{
	char text[MSG_TEXT_MAX + 1];
	uint8_t lots[2 * MSG_TEXT_MAX];

	msg_text(tally_bytes("no\x1b[2J\n\xff", 8), text);
	ck_assert_str_eq(text, "no?[2J??");
	msg_text(tally_bytes(NULL, 0), text);
	ck_assert_str_eq(text, "");
	memset(lots, 'x', sizeof(lots));
	msg_text(tally_bytes(lots, sizeof(lots)), text);
	ck_assert_uint_eq(strlen(text), MSG_TEXT_MAX);
}
END_TEST

START_TEST(operations_read_back)
{
	struct tally_reader in;
	struct msg_op m;
	uint32_t count;

	msg_list_begin(&b);
	put_op();
	msg_list_end(&b, 0, 1);
	ck_assert_int_eq(msg_list_decode(bytes(), &count, &in), 0);
	ck_assert_uint_eq(count, 1);
	ck_assert_int_eq(msg_op_decode(&in, &m), 0);
	ck_assert(m.grows);
	ck_assert(tally_bytes_eq(m.op, tally_buf_bytes(&op)));
	ck_assert_uint_eq(in.left, 0);
	put_le32(b.p + 1, MSG_OPS_MAX + 1);
	ck_assert_int_eq(msg_list_decode(bytes(), &count, &in), TALLY_ECORRUPT);
	b.p[0] = MSG_VERSION + 1;
	ck_assert_int_eq(msg_list_decode(bytes(), &count, &in), TALLY_EVERSION);
}
END_TEST

static int op_decode(struct tally_bytes of, uint8_t flags)
{
	struct msg_op m = {.op = of};
	struct tally_reader in;

	tally_buf_reset(&b);
	msg_op_encode(&m, &b);
	if (flags)
		b.p[0] = flags;
	in = tally_reader(b.p, b.len);
	return msg_op_decode(&in, &m);
}

/* A forwarded command enters the log, so it must be valid on every node and
 * within the size limit. */
START_TEST(an_operation_that_no_log_may_hold_is_refused)
{
	static uint8_t large[CMD_ENTRY_MAX];
	struct cmd c = {.type = CMD_SET, .space = 1};
	const enum cmd_type bad[] = {CMD_COMPARE, CMD_GET};
	static const uint8_t one_then[] = {0, 0, 1, 0, 0, 0, CMD_SET};

	c.value = tally_bytes(large,
	    CMD_ENTRY_MAX - CMD_ENTRY_HEAD_LEN - 8 - CMD_OP_HEAD_LEN - 4);
	cmd_encode(&c, &op);
	ck_assert_int_eq(op_decode(tally_buf_bytes(&op), 0), 0);
	ck_assert_int_eq(op_decode(tally_buf_bytes(&op), 0x80), TALLY_EVERSION);
	c.value.len++;
	tally_buf_reset(&op);
	cmd_encode(&c, &op);
	ck_assert_int_eq(op_decode(tally_buf_bytes(&op), 0), TALLY_ECORRUPT);
	for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++) {
		c = (struct cmd){.type = bad[i], .space = 1};
		tally_buf_reset(&op);
		cmd_encode(&c, &op);
		ck_assert_int_eq(
		    op_decode(tally_buf_bytes(&op), 0), TALLY_ECORRUPT);
	}
	/* A transaction whose only command is truncated. */
	c = (struct cmd){.type = CMD_TXN, .space = 1};
	for (c.txn.steps = tally_bytes(one_then, 1);
	     c.txn.steps.len <= sizeof(one_then); c.txn.steps.len++) {
		tally_buf_reset(&op);
		cmd_encode(&c, &op);
		ck_assert_int_eq(
		    op_decode(tally_buf_bytes(&op), 0), TALLY_ECORRUPT);
	}
	c = (struct cmd){.type = CMD_DELETE, .space = 1};
	tally_buf_reset(&op);
	cmd_encode(&c, &op);
	tally_buf_u8(&op, 0);
	ck_assert_int_eq(op_decode(tally_buf_bytes(&op), 0), TALLY_ECORRUPT);
	ck_assert_int_eq(op_decode(tally_bytes(NULL, 0), 0), TALLY_ECORRUPT);
}
END_TEST

START_TEST(results_read_back)
{
	struct tally_reader in;
	struct cmd_result r;
	int err;

	cmd_result_init(&r);
	put_done(0);
	put_done(TALLY_EBUSY);
	in = tally_reader(b.p, b.len);
	ck_assert_int_eq(msg_done_decode(&in, &err, &r), 0);
	ck_assert_int_eq(err, 0);
	ck_assert_uint_eq(r.revision, 0x71);
	ck_assert(r.changed);
	ck_assert_int_eq(msg_done_decode(&in, &err, &r), 0);
	ck_assert_int_eq(err, TALLY_EBUSY);
	ck_assert_int_eq(msg_done_decode(&in, &err, &r), TALLY_ECORRUPT);
	put_le32(b.p, 1); /* errors are negative */
	in = tally_reader(b.p, b.len);
	ck_assert_int_eq(msg_done_decode(&in, &err, &r), TALLY_ECORRUPT);
	cmd_result_fini(&r);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    bodies_are_as_documented,
	    chunks_are_as_documented,
	    bodies_are_checked,
	    a_status_reads_back,
	    a_full_status_reads_back,
	    a_clock_that_cannot_be_is_refused,
	    membership_reads_back,
	    what_is_not_known_is_refused,
	    texts_are_printable,
	    an_answer_in_words_is_made_harmless,
	    operations_read_back,
	    an_operation_that_no_log_may_hold_is_refused,
	    results_read_back,
	};

	return RUN_TESTS_WITHIN("msg", on_open, on_close, tests);
}
