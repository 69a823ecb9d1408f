// SPDX-License-Identifier: Apache-2.0
/* JSON request bodies: compaction must be idempotent, and members must be
 * extracted exactly or rejected. */
#include <config.h>

#include "daemon/api/api_priv.h"

#include "wire/json.h"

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

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const char *const names[] = {"key", "value", "id"};
	struct tally_bytes in = tally_bytes(data, size);
	struct tally_errmsg msg = {""};
	struct api_in about = {.limit = 0};
	struct tally_buf value;
	cJSON *json = NULL;
	uint64_t ttl;

	fuzz_text(in);
	if (api_json(in, &json, &msg)) {
		tally_assert(!json && *msg.text);
		return 0;
	}
	for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
		tally_buf_init(&value, FUZZ_VALUE_MAX);
		if (!api_json_bytes(json, names[i], &value, &msg))
			tally_assert(value.len <= FUZZ_VALUE_MAX);
		tally_buf_fini(&value);
	}
	(void)api_json_u64(json, "ttl", &ttl, &msg);
	cJSON_Delete(json);
	if (!api_parse_account(in, &about, &msg))
		tally_assert(about.name.len <= sizeof(about.name.p));
	return 0;
}
