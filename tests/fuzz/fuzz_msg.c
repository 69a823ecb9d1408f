// SPDX-License-Identifier: Apache-2.0
/*
 * What another node may say: any bytes are refused, or decode to what encodes
 * to the same bytes again (bodies that may grow: to a beginning of them).
 */
#include <config.h>

#include "wire/replication/msg.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { FUZZ_MAX = 8 << 20 };

static struct tally_buf *fuzz_buf(struct tally_buf *b)
{
	tally_buf_init(b, FUZZ_MAX);
	return b;
}

static void fuzz_same(struct tally_buf *b, struct tally_bytes in)
{
	tally_assert(!b->err && b->len == in.len);
	tally_assert(in.len == 0 || memcmp(b->p, in.p, in.len) == 0);
	tally_buf_fini(b);
}

/* Flags that are not known are not kept; everything else is. */
static void fuzz_grows(struct tally_buf *b, struct tally_bytes in)
{
	tally_assert(!b->err && b->len >= 2 && b->len <= in.len);
	tally_assert((b->p[1] & ~in.p[1]) == 0);
	b->p[1] = in.p[1];
	fuzz_same(b, tally_bytes(in.p, b->len));
}

static void fuzz_growing(struct tally_bytes in)
{
	static struct msg_status status;
	static struct msg_joined joined;
	struct msg_join join;
	struct msg_discover discover;
	struct tally_buf b;

	if (msg_status_decode(in, &status) == 0) {
		msg_status_encode(&status, fuzz_buf(&b));
		fuzz_grows(&b, in);
	}
	if (msg_discover_decode(in, &discover) == 0) {
		msg_discover_encode(&discover, fuzz_buf(&b));
		fuzz_same(&b, in);
	}
	if (msg_join_decode(in, &join) == 0) {
		msg_join_encode(&join, fuzz_buf(&b));
		fuzz_grows(&b, in);
	}
	if (msg_joined_decode(in, &joined) == 0) {
		msg_joined_encode(&joined, fuzz_buf(&b));
		tally_assert(b.len <= in.len);
		fuzz_same(&b, tally_bytes(in.p, b.len));
	}
}

static void fuzz_fixed(struct tally_bytes in)
{
	struct msg_lineage lineage;
	struct msg_member member;
	struct msg_range range;
	struct msg_read read;
	struct msg_snapshot copy;
	struct tally_buf b;
	uint64_t term;

	if (msg_read_decode(in, &read) == 0) {
		msg_read_encode(&read, fuzz_buf(&b));
		fuzz_same(&b, in);
	}
	if (msg_term_decode(in, &term) == 0) {
		msg_term_encode(term, fuzz_buf(&b));
		fuzz_same(&b, in);
	}
	if (msg_member_decode(in, &member) == 0) {
		msg_member_encode(&member, fuzz_buf(&b));
		fuzz_same(&b, in);
	}
	if (msg_lineage_decode(in, &lineage) == 0) {
		msg_lineage_encode(&lineage, fuzz_buf(&b));
		fuzz_same(&b, in);
	}
	if (msg_snapshot_decode(in, &copy) == 0) {
		msg_snapshot_encode(&copy, fuzz_buf(&b));
		fuzz_same(&b, in);
	}
	if (msg_range_decode(in, &range) == 0) {
		msg_range_encode(&range, fuzz_buf(&b));
		fuzz_same(&b, in);
	}
}

static void fuzz_ops(struct tally_bytes in)
{
	struct tally_reader r;
	struct tally_buf b;
	struct msg_op op;
	uint32_t count;

	if (msg_list_decode(in, &count, &r))
		return;
	for (uint32_t i = 0; i < count; i++) {
		const uint8_t *start = r.p;

		if (msg_op_decode(&r, &op))
			return;
		msg_op_encode(&op, fuzz_buf(&b));
		fuzz_same(&b, tally_bytes(start, (size_t)(r.p - start)));
	}
}

static void fuzz_done(struct tally_bytes in)
{
	struct cmd_result result;
	struct tally_reader r;
	struct tally_buf b;
	uint32_t count;
	int err;

	if (msg_list_decode(in, &count, &r))
		return;
	cmd_result_init(&result);
	for (uint32_t i = 0; i < count; i++) {
		const uint8_t *start = r.p;

		if (msg_done_decode(&r, &err, &result))
			break;
		msg_done_encode(err, &result, fuzz_buf(&b));
		fuzz_same(&b, tally_bytes(start, (size_t)(r.p - start)));
	}
	cmd_result_fini(&result);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct tally_bytes in = tally_bytes(data, size);
	char text[MSG_TEXT_MAX + 1];

	fuzz_growing(in);
	fuzz_fixed(in);
	fuzz_ops(in);
	fuzz_done(in);
	msg_text(in, text);
	tally_assert(strlen(text) <= MSG_TEXT_MAX);
	return 0;
}
