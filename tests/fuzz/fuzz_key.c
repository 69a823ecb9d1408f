// SPDX-License-Identifier: Apache-2.0
/* API keys and their records must be rejected or round-trip. */
#include <config.h>

#include "wire/record/api_key.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { FUZZ_MAX = 1 << 20 };

static void fuzz_text(struct tally_bytes in)
{
	uint8_t raw[APIKEY_RAW_LEN], again[APIKEY_RAW_LEN];
	char text[APIKEY_TEXT_MAX];

	if (!apikey_parse(in, raw))
		return;
	apikey_text(raw, text);
	tally_assert(memmem(in.p, in.len, text, strlen(text)) != NULL);
	tally_assert(apikey_parse(tally_bytes_str(text), again) &&
		     memcmp(raw, again, sizeof(raw)) == 0);
}

static void fuzz_record(struct tally_bytes in)
{
	struct apikey_record k;
	struct tally_buf b;

	if (apikey_record_decode(in, &k))
		return;
	tally_buf_init(&b, FUZZ_MAX);
	apikey_record_encode(&k, &b);
	/* A record from an old backup is re-encoded in the current version. */
	tally_assert(tally_bytes_eq(tally_buf_bytes(&b), in) ||
		     in.p[0] < APIKEY_VERSION);
	tally_buf_fini(&b);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	fuzz_text(tally_bytes(data, size));
	fuzz_record(tally_bytes(data, size));
	return 0;
}
