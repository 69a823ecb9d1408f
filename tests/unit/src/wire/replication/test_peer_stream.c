// SPDX-License-Identifier: Apache-2.0
/* Hellos and message headers of the peer transport. */
#include <config.h>

#include "wire/replication/peer_stream.h"

#include <string.h>

#include "base/file.h"
#include "lib/run.h"

static const struct hello initiator = {.version = HELLO_VERSION,
    .channel = CHANNEL_CONTROL,
    .cluster = "one cluster here",
    .id = 1,
    .peer_id = 2};
static const struct hello responder = {
    .version = HELLO_VERSION, .cluster = "one cluster here", .id = 2};

START_TEST(the_golden_hello_is_reproduced)
{
	uint8_t bytes[HELLO_LEN];
	struct tally_errmsg msg;
	struct tally_buf golden;

	tally_buf_init(&golden, 1024);
	ck_assert_int_eq(
	    tally_file_get(TEST_DATA "/hello-3.bin", &golden, &msg), 0);
	hello_encode(&initiator, bytes);
	ck_assert(tally_bytes_eq(
	    tally_buf_bytes(&golden), tally_bytes(bytes, sizeof(bytes))));
	tally_buf_fini(&golden);
}
END_TEST

/* Return the responder's status, after checking that both ends agree. */
static enum hello_status exchange(
    const struct hello *request, struct hello response)
{
	const char *why;
	int err = hello_accept(&response, request, &why);

	ck_assert(!err == !response.status && !err == !why);
	ck_assert_int_eq(hello_check(request, &response, &why), err);
	return (enum hello_status)response.status;
}

#define EXPECT(status, field, value)                                           \
	do {                                                                   \
		struct hello h = initiator;                                    \
		h.field = value;                                               \
		ck_assert_int_eq(exchange(&h, responder), status);             \
	} while (0)

START_TEST(the_responder_checks_every_field)
{
	EXPECT(HELLO_OK, peer_id, 2);
	EXPECT(HELLO_OK, peer_id, 0);
	EXPECT(HELLO_OTHER_ID, peer_id, 3);
	EXPECT(HELLO_SAME_ID, id, 2);
	EXPECT(HELLO_SAME_ID, id, 0);
	EXPECT(HELLO_OTHER_VERSION, version, HELLO_VERSION + 1);
	EXPECT(HELLO_OTHER_CLUSTER, cluster[15], 0);
	EXPECT(HELLO_NO_CHANNEL, channel, 0);
	EXPECT(HELLO_NO_CHANNEL, channel, CHANNEL_BULK + 1);
}
END_TEST

START_TEST(guests_use_only_the_control_channel)
{
	struct hello guest = initiator, new_node = responder;

	memset(guest.cluster, 0, sizeof(guest.cluster));
	memset(new_node.cluster, 0, sizeof(new_node.cluster));
	ck_assert_int_eq(exchange(&guest, responder), HELLO_OK);
	ck_assert_int_eq(exchange(&guest, new_node), HELLO_OK);
	ck_assert_int_eq(exchange(&initiator, new_node), HELLO_NOT_JOINED);
	guest.channel = CHANNEL_RAFT;
	ck_assert_int_eq(exchange(&guest, responder), HELLO_NO_GUEST);
}
END_TEST

START_TEST(the_initiator_checks_the_response)
{
	struct hello any = initiator, response = responder;
	const char *why;

	any.peer_id = 0;
	ck_assert_int_eq(
	    hello_check(&any, &any, &why), TALLY_EAUTH); /* reflected */
	response.id = 3;
	ck_assert_int_eq(hello_check(&any, &response, &why), 0);
	ck_assert_int_eq(hello_check(&initiator, &response, &why), TALLY_EAUTH);
	response.status = 200;
	ck_assert_int_eq(hello_check(&any, &response, &why), TALLY_EAUTH);
	response.version++;
	ck_assert_int_eq(hello_check(&any, &response, &why), TALLY_EVERSION);
	ck_assert(strstr(why, "a newer release"));
}
END_TEST

START_TEST(heads_are_checked)
{
	struct message_head h = {.kind = MESSAGE_RESPONSE,
	    .id = 0x0102030405060708,
	    .err = TALLY_EMEMBER,
	    .len = MESSAGE_BODY_MAX};
	struct message_head got;
	uint8_t m[MESSAGE_HEAD_LEN + 1] = {0};

	message_head_encode(&h, m);
	ck_assert_int_eq(
	    message_head_decode(tally_bytes(m, MESSAGE_HEAD_LEN), &got), 0);
	ck_assert_int_eq(got.kind, MESSAGE_RESPONSE);
	ck_assert_uint_eq(got.id, h.id);
	ck_assert_int_eq(got.err, h.err);
	ck_assert_uint_eq(got.len, h.len);
	for (size_t len = 0; len <= sizeof(m); len++)
		if (len != MESSAGE_HEAD_LEN)
			ck_assert_int_eq(
			    message_head_decode(tally_bytes(m, len), &got),
			    TALLY_ECORRUPT);
	for (int kind = 0; kind < 256; kind++) {
		m[0] = (uint8_t)kind;
		if (kind != MESSAGE_RESPONSE)
			RUN_MUST(message_head_decode(
				     tally_bytes(m, MESSAGE_HEAD_LEN), &got) ==
				 TALLY_ECORRUPT);
	}
	m[0] = MESSAGE_RESPONSE;
	put_le32(m + 15, MESSAGE_BODY_MAX + 1);
	ck_assert_int_eq(
	    message_head_decode(tally_bytes(m, MESSAGE_HEAD_LEN), &got),
	    TALLY_ECORRUPT);
	put_le32(m + 15, 0);
	put_le32(m + 11, 1); /* errors are negative */
	ck_assert_int_eq(
	    message_head_decode(tally_bytes(m, MESSAGE_HEAD_LEN), &got),
	    TALLY_ECORRUPT);
	put_le32(m + 11, 0);
	put_le16(m + 1, 1); /* a response has no type */
	ck_assert_int_eq(
	    message_head_decode(tally_bytes(m, MESSAGE_HEAD_LEN), &got),
	    TALLY_ECORRUPT);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    the_golden_hello_is_reproduced,
	    the_responder_checks_every_field,
	    guests_use_only_the_control_channel,
	    the_initiator_checks_the_response,
	    heads_are_checked,
	};

	return RUN_TESTS("peer_stream", tests);
}
