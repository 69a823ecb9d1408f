// SPDX-License-Identifier: Apache-2.0
/* Hellos and message headers from an authenticated peer. */
#include <config.h>

#include "wire/replication/peer_stream.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void fuzz_hello(const uint8_t *data)
{
	struct hello self = {
	    .version = HELLO_VERSION, .cluster = "one cluster here", .id = 2};
	uint8_t again[HELLO_LEN];
	struct hello peer;
	const char *why;
	int err;

	hello_decode(data, &peer);
	hello_encode(&peer, again);
	tally_assert(memcmp(again, data, sizeof(again)) == 0);
	tally_assert(hello_check(&self, &peer, &why) == 0 || why);
	err = hello_accept(&self, &peer, &why);
	tally_assert(!err == (self.status == HELLO_OK) && (!err || why));
	/* Both ends reach the same verdict. */
	tally_assert(hello_check(&peer, &self, &why) == err);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	uint8_t again[MESSAGE_HEAD_LEN];
	struct message_head head;

	if (size >= HELLO_LEN)
		fuzz_hello(data);
	if (message_head_decode(tally_bytes(data, size), &head) == 0) {
		message_head_encode(&head, again);
		tally_assert(memcmp(again, data, size) == 0);
	}
	return 0;
}
