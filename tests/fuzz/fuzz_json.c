// SPDX-License-Identifier: Apache-2.0
/* JSON request bodies: compaction must be idempotent, and arguments must be
 * valid or rejected with a message. */
#include <config.h>

#include "daemon/api/args.h"

#include "wire/api/json.h"
#include "wire/path.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { FUZZ_MAX = 8 << 20, FUZZ_VALUE_MAX = 1000 };

static void fuzz_text(struct tally_bytes in)
{
	struct tally_buf once, twice;
	struct tally_bytes rest = in;

	tally_buf_init(&once, FUZZ_MAX);
	tally_buf_init(&twice, FUZZ_MAX);
	if (tally_json_take(&rest, &once)) {
		struct tally_bytes again = tally_buf_bytes(&once);

		tally_assert(rest.len <= in.len && once.len <= in.len);
		tally_assert(tally_json_take(&again, &twice) && !again.len);
		tally_assert(tally_bytes_eq(
		    tally_buf_bytes(&once), tally_buf_bytes(&twice)));
	}
	tally_buf_reset(&once);
	if (!tally_json_find(in, "data", &once))
		tally_assert(once.len && once.len <= in.len);
	tally_buf_fini(&once);
	tally_buf_fini(&twice);
}

/* Decode the input as the body and as the query of an operation. */
static void fuzz_arguments(const char *name, struct tally_bytes in)
{
	for (int is_query = 0; is_query < 2; is_query++) {
		struct args_input input = {
		    .op = op_find(name), .value_max = FUZZ_VALUE_MAX};
		struct tally_errmsg msg = {""};
		struct arena arena = {0};
		struct args args = {0};

		*(is_query ? &input.query : &input.body) = in;
		if (args_decode(&input, &arena, &args, &msg))
			tally_assert(*msg.text);
		else if (args.has_path && args.path.len)
			tally_assert(!tally_path_check(args.path));
		arena_fini(&arena);
	}
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const char *const names[] = {"set", "cas", "txn", "publish",
	    "key_create", "limits_set", "fs_write"};

	fuzz_text(tally_bytes(data, size));
	for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++)
		fuzz_arguments(names[i], tally_bytes(data, size));
	return 0;
}
